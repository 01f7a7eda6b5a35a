//! Doubly linked lists of keys with an index by locator, for policies that move a key on each hit.
//!
//! Shape: one array of nodes without gaps. The first nodes are the heads of circular lists. The index is a
//! hash table whose chains run through the nodes. It has one bucket for each node and uses linear hashing, so each
//! insertion splits one bucket and each removal merges two. Nodes and buckets are stored in small blocks. So memory follows
//! the number of keys, and no operation takes long.

use super::capacity::ghosts_max;
use dovetail_seam::eviction::{Candidate, Candidates, Locator, PolicyMemory, Victim};
use std::ops::{Index, IndexMut};

const LISTS_MAX: usize = 16;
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

    #[inline]
    fn index(&self, at: u32) -> &T {
        &self.blocks[at as usize / BLOCK_ITEMS][at as usize % BLOCK_ITEMS]
    }
}

impl<T> IndexMut<u32> for Blocks<T> {
    #[inline]
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.blocks[at as usize / BLOCK_ITEMS][at as usize % BLOCK_ITEMS]
    }
}

#[derive(Clone, Copy, Debug)]
struct Node<T> {
    /// The locator, and above its bits the number of the list.
    key_and_list: u64,
    data: T,
    bytes: u32,
    previous: u32,
    next: u32,
    /// The next node in the same bucket.
    chain: u32,
}

impl<T> Node<T> {
    #[inline]
    fn key(&self) -> Locator {
        Locator::from_bits(self.key_and_list)
    }

    #[inline]
    fn list(&self) -> usize {
        (self.key_and_list >> Locator::BITS) as usize
    }
}

/// Identifies an entry of [`Lists`]. It is valid only until any entry is removed, so do not store it.
#[derive(Clone, Copy, Debug)]
pub struct Id(u32);

/// Linked lists of keys with their sizes, in which a key is found, moved and removed in constant time.
///
/// The lists are numbered from 0. The first `RESIDENT` lists hold cached keys, and the next `GHOST` lists remember
/// evicted keys. There can be 16 in all. A key is in one list at most, and has a value of the policy's own type `T`.
/// Keys join a list at the back, so the front of an LRU list is its least recently used key.
///
/// A key counts with the size that it had when it was inserted. If the policy's entry does not say `.weighs()`, each
/// key counts as one byte.
///
/// ```
/// use dovetail_backends::eviction::kit::Lists;
/// use dovetail_seam::eviction::{Candidate, Locator};
///
/// const CACHED: usize = 0;
/// const EVICTED: usize = 1;
///
/// let mut lists = Lists::<1, 1>::default();
/// let [old, new] = [1, 2].map(Locator::from_bits);
/// for key in [old, new] {
///     lists.insert(CACHED, &Candidate { key, mark: 0, clock: 0, bytes: 100 }, ());
/// }
///
/// let oldest = lists.front(CACHED).unwrap();
/// lists.move_to(EVICTED, oldest);
/// assert!(matches!(lists.find(old), Some((_, EVICTED))));
/// assert_eq!((lists.bytes(CACHED), lists.bytes(EVICTED)), (100, 100));
/// ```
#[derive(Debug)]
pub struct Lists<const RESIDENT: usize, const GHOST: usize = 0, T = ()> {
    nodes: Blocks<Node<T>>,
    buckets: Blocks<u32>,
    lens: [usize; LISTS_MAX],
    bytes: [u64; LISTS_MAX],
    /// The node that the sweep has checked last.
    swept: u32,
}

impl<const RESIDENT: usize, const GHOST: usize, T: Copy> Default for Lists<RESIDENT, GHOST, T> {
    /// Allocates nothing: each database has a policy, and most stay empty.
    fn default() -> Self {
        const {
            assert!(
                RESIDENT + GHOST <= LISTS_MAX,
                "there can be at most 16 lists"
            )
        };
        Self {
            nodes: Blocks::new(),
            buckets: Blocks::new(),
            lens: [0; LISTS_MAX],
            bytes: [0; LISTS_MAX],
            swept: 0,
        }
    }
}

impl<const RESIDENT: usize, const GHOST: usize, T: Copy> Lists<RESIDENT, GHOST, T> {
    /// The memory of an entry: its node and its bucket.
    const ENTRY_BYTES: usize = size_of::<Node<T>>() + size_of::<u32>();

    /// The number of keys in a list.
    #[inline]
    #[must_use]
    pub fn len(&self, list: usize) -> usize {
        self.lens[list]
    }

    /// The size of the keys in a list.
    #[inline]
    #[must_use]
    pub fn bytes(&self, list: usize) -> u64 {
        self.bytes[list]
    }

    /// The number of cached keys.
    #[inline]
    #[must_use]
    pub fn residents(&self) -> usize {
        self.lens[..RESIDENT].iter().sum()
    }

    /// The size of the cached keys.
    #[inline]
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        self.bytes[..RESIDENT].iter().sum()
    }

    /// The number of keys in the ghost lists.
    #[must_use]
    pub fn ghosts(&self) -> usize {
        self.lens[RESIDENT..RESIDENT + GHOST].iter().sum()
    }

    /// The size that the keys in the ghost lists had.
    #[must_use]
    pub fn ghost_bytes(&self) -> u64 {
        self.bytes[RESIDENT..RESIDENT + GHOST].iter().sum()
    }

    /// The entry of `key`, and its list.
    #[inline]
    #[must_use]
    pub fn find(&self, key: Locator) -> Option<(Id, usize)> {
        if self.buckets.len == 0 {
            return None;
        }
        let mut at = self.buckets[self.bucket_of(key)];
        while at != END {
            let node = &self.nodes[at];
            if node.key() == key {
                return Some((Id(at), node.list()));
            }
            at = node.chain;
        }
        None
    }

    /// The entry that has been in `list` the longest.
    #[inline]
    #[must_use]
    pub fn front(&self, list: usize) -> Option<Id> {
        (self.len(list) > 0).then(|| Id(self.nodes[Self::head(list)].next))
    }

    /// The entry that the number `random` selects among those of all lists, and its list. `None` if all are empty.
    #[must_use]
    pub fn sample(&self, random: u32) -> Option<(Id, usize)> {
        let heads = u32::try_from(RESIDENT + GHOST).ok()?;
        let entries = self.nodes.len.checked_sub(heads)?;
        let at = heads + random.checked_rem(entries)?;
        Some((Id(at), self.nodes[at].list()))
    }

    /// The key of an entry.
    #[inline]
    #[must_use]
    pub fn key(&self, id: Id) -> Locator {
        self.nodes[id.0].key()
    }

    /// The size of an entry's key in bytes, at least 1.
    #[inline]
    #[must_use]
    pub fn size(&self, id: Id) -> u32 {
        self.nodes[id.0].bytes
    }

    /// The policy's data in an entry.
    #[inline]
    #[must_use]
    pub fn data(&self, id: Id) -> T {
        self.nodes[id.0].data
    }

    /// Replaces the policy's data in an entry.
    #[inline]
    pub fn set_data(&mut self, id: Id, data: T) {
        self.nodes[id.0].data = data;
    }

    /// Adds a key to the back of `list`. If it has an entry in any list, that entry is replaced.
    ///
    /// Four billion entries are the limit. Further keys are ignored, and [`any_key`](super::any_key) finds them.
    pub fn insert(&mut self, list: usize, new: &Candidate, data: T) {
        let bytes = new.bytes.max(1);
        if let Some((Id(at), _)) = self.find(new.key) {
            self.unlink(at);
            self.nodes[at].bytes = bytes;
            self.nodes[at].data = data;
            self.link(at, list);
            return;
        }

        let unlinked = |at| Node {
            key_and_list: new.key.bits(),
            data,
            bytes,
            previous: at,
            next: at,
            chain: END,
        };
        // The first nodes are the heads of the lists. Only their links have a meaning.
        while (self.nodes.len as usize) < RESIDENT + GHOST {
            self.nodes.push(unlinked(self.nodes.len));
            self.buckets.push(END);
        }

        let id = self.nodes.len;
        if id == u32::MAX {
            return;
        }
        self.nodes.push(unlinked(id));
        self.link(id, list);

        self.buckets.push(END);
        // Linear hashing: the new bucket takes its keys from the one with the same number but for the highest bit.
        let split = std::mem::replace(&mut self.buckets[id - (1 << id.ilog2())], END);
        self.add_chain(split);
        self.add_chain(id);
    }

    /// Moves an entry to the back of `list`, which can be the list that it is in.
    #[inline]
    pub fn move_to(&mut self, list: usize, id: Id) {
        self.unlink(id.0);
        self.link(id.0, list);
    }

    /// Removes the entry of `key`, unless it is a ghost entry. Call it from `EvictionPolicy::remove`.
    pub fn remove_resident(&mut self, key: Locator) {
        if let Some((id, list)) = self.find(key)
            && list < RESIDENT
        {
            self.remove(id);
        }
    }

    /// Removes an entry. All other [`Id`]s become invalid.
    pub fn remove(&mut self, Id(at): Id) {
        self.unlink(at);
        self.replace_in_chain(at, self.nodes[at].chain);

        // The last node fills the gap.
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

    /// Removes the oldest entries of a ghost list until it has at most `limit` bytes, or `steps` are used up.
    pub fn trim(&mut self, list: usize, limit: u64, steps: &mut u32) {
        while self.bytes(list) > limit
            && let Some(oldest) = self.front(list)
            && super::take_step(steps)
        {
            self.remove(oldest);
        }
    }

    /// Removes the oldest entries of the longest ghost list while the ghost entries take too much memory, or until
    /// `steps` are used up. Call it after [`Self::trim`], whose limit allows very many entries if their keys were tiny.
    ///
    /// Four entries per cached key and 1,024 more may stay, or as many as fit into a 16th of the cached bytes.
    pub fn limit_ghost_memory(&mut self, steps: &mut u32) {
        self.limit_ghosts(self.ghosts_max(), steps);
    }

    /// The number of ghost entries that [`Self::limit_ghost_memory`] allows.
    pub(in crate::eviction) fn ghosts_max(&self) -> usize {
        ghosts_max(self.residents(), self.resident_bytes(), Self::ENTRY_BYTES)
    }

    /// Like [`Self::limit_ghost_memory`], but allows `most` entries.
    pub(in crate::eviction) fn limit_ghosts(&mut self, most: usize, steps: &mut u32) {
        while self.ghosts() > most
            && let Some(longest) = (RESIDENT..RESIDENT + GHOST).max_by_key(|&list| self.len(list))
            && let Some(oldest) = self.front(longest)
            && super::take_step(steps)
        {
            self.remove(oldest);
        }
    }

    /// Makes the victim for an entry, which the caller then removes or moves to a ghost list.
    /// If its key is gone, removes the entry and returns `None`.
    pub fn victim(&mut self, id: Id, keys: &dyn Candidates) -> Option<Victim> {
        let found = keys.find(self.key(id));
        if found.is_none() {
            self.remove(id);
        }
        found.as_ref().map(super::victim)
    }

    /// Removes the entries of deleted keys while there are many. Call it from `EvictionPolicy::tidy`, unless the
    /// policy hears of deletions.
    pub fn tidy(&mut self, keys: &dyn Candidates, steps: &mut u32) {
        while let Some(stale) = self.next_stale(keys, steps) {
            self.remove(stale);
        }
    }

    /// Like [`Self::tidy`], but returns the next entry of a deleted key, for the caller to remove.
    pub fn next_stale(&mut self, keys: &dyn Candidates, steps: &mut u32) -> Option<Id> {
        while self.residents() > keys.count() + keys.count() / STALE_DIVISOR
            && super::take_step(steps)
        {
            // Backwards, so that the node which fills a gap has been checked or is new.
            let is_inside = self.swept as usize > RESIDENT + GHOST && self.swept <= self.nodes.len;
            if !is_inside {
                self.swept = self.nodes.len;
            }
            self.swept -= 1;

            let node = &self.nodes[self.swept];
            if node.list() < RESIDENT && keys.find(node.key()).is_none() {
                return Some(Id(self.swept));
            }
        }
        None
    }

    /// The memory of the lists and their index.
    #[must_use]
    pub fn memory(&self) -> PolicyMemory {
        let ghosts = self.ghosts() * Self::ENTRY_BYTES;
        PolicyMemory {
            residents: self.nodes.memory() + self.buckets.memory() - ghosts,
            ghosts,
            sketch: 0,
        }
    }

    /// The node that is the head of `list`.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "there are at most 16 lists"
    )]
    #[inline]
    fn head(list: usize) -> u32 {
        assert!(list < RESIDENT + GHOST, "there is no list {list}");
        list as u32
    }

    #[inline]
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
            let bucket = self.bucket_of(self.nodes[at].key());
            let first = std::mem::replace(&mut self.buckets[bucket], at);
            at = std::mem::replace(&mut self.nodes[at].chain, first);
        }
    }

    /// Makes the link of the index that leads to the node `old` lead to `new`.
    fn replace_in_chain(&mut self, old: u32, new: u32) {
        let bucket = self.bucket_of(self.nodes[old].key());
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

    #[inline]
    fn link(&mut self, at: u32, list: usize) {
        let head = Self::head(list);
        let previous = std::mem::replace(&mut self.nodes[head].previous, at);
        self.nodes[previous].next = at;

        let node = &mut self.nodes[at];
        node.previous = previous;
        node.next = head;
        node.key_and_list = u64::from(head) << Locator::BITS | node.key().bits();
        self.lens[list] += 1;
        self.bytes[list] += u64::from(node.bytes);
    }

    #[inline]
    fn unlink(&mut self, at: u32) {
        let node = self.nodes[at];
        self.nodes[node.previous].next = node.next;
        self.nodes[node.next].previous = node.previous;
        self.lens[node.list()] -= 1;
        self.bytes[node.list()] -= u64::from(node.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_index_survive_growing_and_shrinking() {
        let mut lists = Lists::<1, 1, u64>::default();
        let key = Locator::from_bits;
        // The second insertion replaces the first.
        for (list, bytes) in [(1, 99), (0, 7)] {
            for n in 0..3000 {
                lists.insert(
                    list,
                    &Candidate {
                        key: key(n),
                        mark: 0,
                        clock: 0,
                        bytes,
                    },
                    n,
                );
            }
        }
        for n in 0..3000 {
            let (id, _) = lists.find(key(n)).unwrap();
            match n % 3 {
                0 => lists.remove(id),
                1 => lists.move_to(1, id),
                _ => {}
            }
        }
        assert_eq!((lists.residents(), lists.ghosts()), (1000, 1000));
        assert_eq!((lists.resident_bytes(), lists.ghost_bytes()), (7000, 7000));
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
