//! Doubly linked lists of keys with an index by locator, for policies that move a key on each hit.
//!
//! Shape: one array of nodes without gaps. The first `LISTS` nodes are the heads of circular lists. The index is a
//! hash table whose chains run through the nodes. It has one bucket for each node and uses linear hashing, so each
//! insertion splits one bucket and each removal merges two. Nodes and buckets lie in small blocks. So memory follows
//! the number of keys, and no operation takes long.

use super::sized_queue;
use dovetail_seam::eviction::{Candidates, Locator, PolicyMemory, Victim};
use std::ops::{Index, IndexMut};

const BLOCK_ITEMS: usize = 128;
/// Ends a chain of the index. Node 0 is a head, and heads are in no chain.
const END: u32 = 0;
/// The entries of deleted keys are swept when they are more than the keys divided by this.
const STALE_DIVISOR: usize = 16;

/// An array that grows and shrinks by blocks.
#[derive(Debug)]
struct Blocks<T> {
    blocks: Vec<Box<[T; BLOCK_ITEMS]>>,
    len: u32,
}

impl<T: Copy> Blocks<T> {
    const fn new() -> Self {
        Self {
            blocks: Vec::new(),
            len: 0,
        }
    }

    fn push(&mut self, item: T) {
        let at = self.len;
        if at as usize == self.blocks.len() * BLOCK_ITEMS {
            self.blocks.push(Box::new([item; BLOCK_ITEMS]));
        }
        self[at] = item;
        self.len += 1;
    }

    /// Removes the last item. One empty block is kept, so that a push and a pop in turn do not allocate.
    fn pop(&mut self) -> T {
        self.len -= 1;
        let last = self[self.len];
        self.blocks.truncate(self.len as usize / BLOCK_ITEMS + 2);
        if self.blocks.capacity() > 4 * self.blocks.len() {
            self.blocks.shrink_to_fit();
        }
        last
    }

    fn memory(&self) -> usize {
        self.blocks.len() * size_of::<[T; BLOCK_ITEMS]>()
            + self.blocks.capacity() * size_of::<usize>()
    }
}

impl<T> Index<u32> for Blocks<T> {
    type Output = T;

    fn index(&self, at: u32) -> &T {
        &self.blocks[at as usize / BLOCK_ITEMS][at as usize % BLOCK_ITEMS]
    }
}

impl<T> IndexMut<u32> for Blocks<T> {
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.blocks[at as usize / BLOCK_ITEMS][at as usize % BLOCK_ITEMS]
    }
}

#[derive(Clone, Copy, Debug)]
struct Node<T> {
    key: Locator,
    data: T,
    previous: u32,
    next: u32,
    /// The next node in the same bucket.
    chain: u32,
    list: u8,
}

/// Identifies the entry of a key, until any entry is removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Id(u32);

/// `LISTS` lists of keys. A key is in at most one, and has a `T`. The first `RESIDENT` lists are for keys in the
/// database, the others for evicted keys (ghost entries).
#[derive(Debug)]
pub(super) struct Lists<T, const RESIDENT: u8, const LISTS: usize> {
    nodes: Blocks<Node<T>>,
    buckets: Blocks<u32>,
    lens: [usize; LISTS],
    /// The node that the sweep has checked last.
    swept: u32,
}

impl<T: Copy, const RESIDENT: u8, const LISTS: usize> Default for Lists<T, RESIDENT, LISTS> {
    /// Allocates nothing: each database has a policy, and most stay empty.
    fn default() -> Self {
        Self {
            nodes: Blocks::new(),
            buckets: Blocks::new(),
            lens: [0; LISTS],
            swept: 0,
        }
    }
}

impl<T: Copy, const RESIDENT: u8, const LISTS: usize> Lists<T, RESIDENT, LISTS> {
    pub(super) fn len(&self, list: u8) -> usize {
        self.lens[usize::from(list)]
    }

    /// The number of entries that are not ghost entries.
    pub(super) fn residents(&self) -> usize {
        self.lens[..usize::from(RESIDENT)].iter().sum()
    }

    pub(super) fn ghosts(&self) -> usize {
        self.lens[usize::from(RESIDENT)..].iter().sum()
    }

    /// The entry of `key`, and its list.
    pub(super) fn find(&self, key: Locator) -> Option<(Id, u8)> {
        if self.buckets.len == 0 {
            return None;
        }
        let mut at = self.buckets[self.bucket_of(key)];
        while at != END {
            let node = &self.nodes[at];
            if node.key == key {
                return Some((Id(at), node.list));
            }
            at = node.chain;
        }
        None
    }

    /// The entry that has been in `list` the longest.
    pub(super) fn front(&self, list: u8) -> Option<Id> {
        (self.len(list) > 0).then(|| Id(self.nodes[u32::from(list)].next))
    }

    pub(super) fn key(&self, id: Id) -> Locator {
        self.nodes[id.0].key
    }

    pub(super) fn data(&self, id: Id) -> T {
        self.nodes[id.0].data
    }

    pub(super) fn set_data(&mut self, id: Id, data: T) {
        self.nodes[id.0].data = data;
    }

    /// Adds a key that has no entry to the end of `list`. Four billion entries are the limit: further keys are
    /// ignored, and are evicted when the lists are empty.
    pub(super) fn push(&mut self, list: u8, key: Locator, data: T) {
        debug_assert!(self.find(key).is_none(), "the key has an entry");

        // The first nodes are the heads of the lists. Their `key` and `data` are only placeholders.
        if self.nodes.len == 0 {
            for list in (0..=u8::MAX).take(LISTS) {
                let head = list.into();
                self.nodes.push(Node {
                    key,
                    data,
                    previous: head,
                    next: head,
                    chain: END,
                    list,
                });
                self.buckets.push(END);
            }
        }

        let id = self.nodes.len;
        if id == u32::MAX {
            return;
        }
        self.nodes.push(Node {
            key,
            data,
            previous: id,
            next: id,
            chain: END,
            list,
        });
        self.link(id, list);

        self.buckets.push(END);
        // Linear hashing: the new bucket takes its keys from the one whose number lacks the highest bit.
        let split = std::mem::replace(&mut self.buckets[id - (1 << id.ilog2())], END);
        self.add_chain(split);
        self.add_chain(id);
    }

    /// Moves an entry to the end of `list`.
    pub(super) fn move_to(&mut self, list: u8, id: Id) {
        self.unlink(id.0);
        self.link(id.0, list);
    }

    /// Removes an entry. The last node fills the gap.
    pub(super) fn remove(&mut self, Id(at): Id) {
        self.unlink(at);
        self.replace_in_chain(at, self.nodes[at].chain);
        let last = self.nodes.len - 1;
        if at != last {
            self.replace_in_chain(last, at);
            let moved = self.nodes[last];
            self.nodes[moved.previous].next = at;
            self.nodes[moved.next].previous = at;
            self.nodes[at] = moved;
        }
        self.nodes.pop();
        let merged = self.buckets.pop();
        self.add_chain(merged);
    }

    /// The victim for an entry. If its key is gone, removes the entry and returns `None`.
    pub(super) fn victim(&mut self, id: Id, keys: &dyn Candidates) -> Option<Victim> {
        let found = keys.find(self.key(id));
        if found.is_none() {
            self.remove(id);
        }
        found.as_ref().map(sized_queue::victim)
    }

    /// Removes entries of deleted keys while there are many, for at most `steps` steps.
    pub(super) fn sweep(&mut self, keys: &dyn Candidates, steps: &mut u32) {
        while *steps > 0 && self.residents() > keys.count() + keys.count() / STALE_DIVISOR {
            *steps -= 1;
            // Backwards, so that the node which fills a gap has been checked or is new.
            let is_inside = self.swept as usize > LISTS && self.swept <= self.nodes.len;
            self.swept = if is_inside {
                self.swept
            } else {
                self.nodes.len
            } - 1;
            let node = &self.nodes[self.swept];
            if node.list < RESIDENT && keys.find(node.key).is_none() {
                self.remove(Id(self.swept));
            }
        }
    }

    pub(super) fn memory(&self) -> PolicyMemory {
        let ghosts = self.ghosts() * (size_of::<Node<T>>() + size_of::<u32>());
        PolicyMemory {
            residents: self.nodes.memory() + self.buckets.memory() - ghosts,
            ghosts,
            sketch: 0,
        }
    }

    fn bucket_of(&self, key: Locator) -> u32 {
        let hash = (key.bits().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32;
        let mask = u32::MAX >> self.buckets.len.leading_zeros();
        if hash & mask < self.buckets.len {
            hash & mask
        } else {
            hash & (mask >> 1)
        }
    }

    /// Puts each node of the chain that begins with `at` into its bucket.
    fn add_chain(&mut self, mut at: u32) {
        while at != END {
            let bucket = self.bucket_of(self.nodes[at].key);
            let first = std::mem::replace(&mut self.buckets[bucket], at);
            at = std::mem::replace(&mut self.nodes[at].chain, first);
        }
    }

    /// Makes the link of the index that leads to the node `old` lead to `new`.
    fn replace_in_chain(&mut self, old: u32, new: u32) {
        let bucket = self.bucket_of(self.nodes[old].key);
        let mut at = self.buckets[bucket];
        if at == old {
            self.buckets[bucket] = new;
            return;
        }
        while self.nodes[at].chain != old {
            at = self.nodes[at].chain;
        }
        self.nodes[at].chain = new;
    }

    fn link(&mut self, at: u32, list: u8) {
        let head = u32::from(list);
        let previous = std::mem::replace(&mut self.nodes[head].previous, at);
        self.nodes[previous].next = at;
        self.nodes[at] = Node {
            previous,
            next: head,
            list,
            ..self.nodes[at]
        };
        self.lens[usize::from(list)] += 1;
    }

    fn unlink(&mut self, at: u32) {
        let Node {
            previous,
            next,
            list,
            ..
        } = self.nodes[at];
        self.nodes[previous].next = next;
        self.nodes[next].previous = previous;
        self.lens[usize::from(list)] -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_index_survive_growing_and_shrinking() {
        let mut lists = Lists::<u64, 1, 2>::default();
        let key = Locator::from_bits;
        (0..3000).for_each(|n| lists.push(0, key(n), n));
        for n in 0..3000 {
            let (id, _) = lists.find(key(n)).unwrap();
            match n % 3 {
                0 => lists.remove(id),
                1 => lists.move_to(1, id),
                _ => {}
            }
        }
        assert_eq!((lists.residents(), lists.ghosts()), (1000, 1000));
        for (list, first) in [(0, 2), (1, 1)] {
            for n in (first..3000).step_by(3) {
                let id = lists.front(list).unwrap();
                assert_eq!((lists.key(id), lists.data(id)), (key(n), n));
                lists.remove(id);
                assert!(lists.find(key(n)).is_none());
            }
        }
        assert!(lists.memory().sum() < 10_000, "{:?}", lists.memory());
    }
}
