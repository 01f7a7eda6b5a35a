//! The index by group, such as a hash slot: it counts and lists the entries of one group without a full scan.
//!
//! The caller decides the group of a key, such as its hash slot in a cluster. The table is ordered by hash, so the
//! entries of a group are all over it. The index therefore has, for each entry, 32 bits that lead to its bucket: its
//! *trace*. They never change while the entry exists. The traces of a group are in a tree. A leaf is a short list without
//! order. A full leaf is replaced by a branch, which distributes its traces to eight leaves by their next three bits.
//! Invariants: 1. a group has the trace of each of its entries; two entries can have the same trace. 2. A branch has more
//! traces than fit into a leaf after a removal, and `len` is their number.
//! Cost: a store that does not need the index pays one test for each insertion and removal. With the index, these cost a
//! search in a leaf, and about five bytes for an entry. Reading and changing entries does not concern the index.

use crate::chunked_vec::heap_bytes;
use crate::entry_ref::EntryRef;
use crate::hash::{GROUPS, HOME_BUCKETS, PREFIX_BITS, Probe, index, low_u32};
use crate::mover::Mover;
use crate::radix_queue::Locator;
use crate::segment::{Segment, SlotPos};
use crate::table::Table;

/// The capacity of a leaf, in traces (32 bits of a key's hash). A removal searches up to this many.
const LEAF_MAX: usize = 128;
/// A branch is replaced by a leaf when it has at most this many traces (32 bits of a key's hash) left.
const JOIN: usize = LEAF_MAX / 4;
const FANOUT_BITS: u32 = 3;
const FANOUT: usize = 1 << FANOUT_BITS;
const BRANCH_BYTES: usize = heap_bytes(size_of::<Branch>());
/// The root nodes of the groups are allocated in blocks of this many.
const BLOCK: usize = 256;

const TRACE_BITS: u32 = 32;
const HOME_BITS: u32 = 6;
/// A trace has only 32 bits, so it omits this many low bits of a key's hash prefix.
const LOST_BITS: u32 = PREFIX_BITS + HOME_BITS - TRACE_BITS;
const _: () = assert!(HOME_BUCKETS <= 1 << HOME_BITS && GROUPS.is_multiple_of(BLOCK));

/// The 32 hash bits that lead to an entry's bucket: the top bits of its prefix, and its home bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Trace(u32);

impl Trace {
    #[inline]
    fn new(locator: Locator) -> Self {
        let prefix = locator.prefix() >> LOST_BITS;
        Self(prefix << HOME_BITS | low_u32(locator.home() as u64))
    }

    fn home(self) -> usize {
        index(u64::from(self.0) % (1 << HOME_BITS))
    }

    /// The hash prefixes that a key with this trace may have: the first one, and the exclusive end.
    fn prefixes(self) -> (u32, u32) {
        let first = self.0 >> HOME_BITS << LOST_BITS;
        (first, first + (1 << LOST_BITS))
    }

    /// Selects the child of a branch that holds this trace. `below` is the number of low bits that deeper levels of
    /// the tree use.
    #[inline]
    fn child(self, below: u32) -> usize {
        index(u64::from(self.0 >> below)) % FANOUT
    }
}

/// A node of the tree that holds the traces of one group.
#[derive(Debug)]
enum Node {
    Leaf(Vec<Trace>),
    Branch(Box<Branch>),
}

#[derive(Debug)]
struct Branch {
    len: usize,
    children: [Node; FANOUT],
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(traces) => traces.len(),
            Self::Branch(branch) => branch.len,
        }
    }

    /// Calls `visit` with this node and all nodes below it, parents first.
    fn each(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        if let Self::Branch(branch) = self {
            branch.children.iter().for_each(|child| child.each(visit));
        }
    }

    /// Asserts the invariants. All traces in this node must equal `path`, except in the lowest `below` bits.
    fn check(&self, path: u64, below: u32) {
        match self {
            Self::Leaf(traces) => {
                let is_here = |trace: &Trace| u64::from(trace.0) >> below == path;
                assert!(traces.iter().all(is_here), "a trace is in a wrong leaf");
            }
            Self::Branch(branch) => {
                let len: usize = branch.children.iter().map(Self::len).sum();
                assert_eq!(len, branch.len, "the number of traces");
                assert!(len > JOIN, "a branch is larger than needed");
                for (child, path) in branch.children.iter().zip(path << FANOUT_BITS..) {
                    child.check(path, below - FANOUT_BITS);
                }
            }
        }
    }

    /// Shows the heap blocks to active defrag.
    fn defragment(&mut self, mover: &mut Mover) {
        match self {
            Self::Leaf(traces) => mover.vec(traces),
            Self::Branch(branch) => {
                mover.boxed(branch);
                mover.items(&mut branch.children, |mover, child| child.defragment(mover));
            }
        }
    }
}

/// The index by group of one store: it lists the keys of a group, such as a hash slot.
#[derive(Debug)]
pub(crate) struct Groups {
    group_of: fn(&[u8]) -> u16,
    /// The root nodes of all groups, in blocks. A block is empty until one of its groups gets an entry.
    blocks: Vec<Vec<Node>>,
    /// Bytes of all blocks and nodes.
    bytes: usize,
}

impl Groups {
    pub(crate) fn new(group_of: fn(&[u8]) -> u16) -> Self {
        Self {
            group_of,
            blocks: Vec::new(),
            bytes: 0,
        }
    }

    /// The number of entries in a group.
    pub(crate) fn len(&self, group: u16) -> usize {
        self.group(group).map_or(0, Node::len)
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }

    fn group(&self, group: u16) -> Option<&Node> {
        let group = usize::from(group);
        self.blocks.get(group / BLOCK)?.get(group % BLOCK)
    }

    /// Adds a new entry to the trie of its group. The trie stores only its trace: the 32 hash bits
    /// that lead to its bucket in the table.
    pub(crate) fn insert(&mut self, probe: Probe, key: &[u8]) {
        let group = probe.group();
        let trace = Trace::new(probe.locator());
        debug_assert_eq!(
            group,
            (self.group_of)(key),
            "the hash has the group of the key"
        );

        // Descend by the bits of the trace, and divide a full leaf on the way.
        let mut below = TRACE_BITS;
        let mut node = make_group(&mut self.blocks, &mut self.bytes, group);
        loop {
            let is_full = matches!(node, Node::Leaf(traces) if traces.len() >= LEAF_MAX);
            if is_full && below >= FANOUT_BITS {
                divide(node, below - FANOUT_BITS, &mut self.bytes);
            }
            match node {
                Node::Branch(branch) => {
                    below -= FANOUT_BITS;
                    branch.len += 1;
                    node = &mut branch.children[trace.child(below)];
                }
                Node::Leaf(traces) => return push(traces, trace, &mut self.bytes),
            }
        }
    }

    /// Removes the entry at `pos` from the trie of its group, which stores only its trace: the 32
    /// hash bits that lead to its bucket. The record must still exist.
    #[inline(never)]
    pub(crate) fn remove<T>(&mut self, table: &Table<T>, segment: &Segment, pos: SlotPos) {
        let group = (self.group_of)(table.record(segment.slot(pos).id()).key());
        let trace = Trace::new(segment.locator(pos));

        // Descend by the bits of the trace, and turn a branch with few entries into a leaf on the way.
        let mut below = TRACE_BITS;
        let mut node = make_group(&mut self.blocks, &mut self.bytes, group);
        loop {
            if matches!(node, Node::Branch(branch) if branch.len <= JOIN + 1) {
                join(node, &mut self.bytes);
            }
            match node {
                Node::Branch(branch) => {
                    below -= FANOUT_BITS;
                    branch.len -= 1;
                    node = &mut branch.children[trace.child(below)];
                }
                Node::Leaf(traces) => {
                    let pos = traces.iter().position(|other| *other == trace);
                    debug_assert!(pos.is_some(), "the group does not have the entry");
                    if let Some(pos) = pos {
                        traces.swap_remove(pos);
                    }
                    return shrink(traces, &mut self.bytes);
                }
            }
        }
    }

    /// Finds the leaf of `group` that covers the trace `from`. Returns its traces, and the trace at which the next
    /// leaf begins, if any.
    fn leaf(&self, group: u16, from: u32) -> (&[Trace], Option<u32>) {
        let mut below = TRACE_BITS;
        let mut node = self.group(group);
        while let Some(Node::Branch(branch)) = node {
            below -= FANOUT_BITS;
            node = Some(&branch.children[Trace(from).child(below)]);
        }
        let next = ((u64::from(from) >> below) + 1) << below;
        match node {
            Some(Node::Leaf(traces)) => (traces, u32::try_from(next).ok()),
            _ => (&[], None),
        }
    }

    /// Frees up to `budget` nodes of the index. Returns whether all are freed.
    pub(crate) fn drain(&mut self, budget: &mut u32) -> bool {
        while let Some(block) = self.blocks.last_mut() {
            while *budget > 0
                && let Some(node) = block.pop()
            {
                *budget -= 1;
                if let Node::Branch(branch) = node {
                    block.extend(branch.children);
                }
            }
            if !block.is_empty() {
                return false;
            }
            self.blocks.pop();
        }
        self.bytes = 0;
        true
    }

    /// Visits the next entries of `group`, about `most` of them, and returns the next cursor; 0 is
    /// both the start and the end. The cursor is a trace: the 32 hash bits that lead to an entry's
    /// bucket. See [`Store::scan_group`](crate::Store::scan_group).
    pub(crate) fn scan<T>(
        &self,
        table: &Table<T>,
        group: u16,
        cursor: u64,
        most: usize,
        visit: &mut dyn FnMut(EntryRef<'_, T>),
    ) -> u64 {
        let from = low_u32(cursor);
        let (leaf, mut next) = self.leaf(group, from);
        let ahead = leaf.iter().copied().filter(|trace| trace.0 >= from);
        let mut traces: Vec<Trace> = ahead.collect();

        // Sort the traces into table order. Entries with the same trace are visited together.
        traces.sort_unstable();
        traces.dedup();
        if let Some(rest) = traces.get(most.max(1)) {
            next = Some(rest.0);
            traces.truncate(most.max(1));
        }

        // Three passes, so that the cache misses of buckets, and then of records, overlap.
        for trace in &traces {
            let probe = Probe::of_prefix(trace.prefixes().0);
            if let Some(segment) = table.directory().segment(probe) {
                segment.prefetch_home(trace.home());
            }
        }

        let mut positions = Vec::with_capacity(traces.len());
        for trace in &traces {
            each_of_trace(table, *trace, &mut |segment, pos| {
                table.prefetch_at(segment, pos);
                positions.push((segment, pos));
            });
        }

        // Entries of other groups may have the same trace.
        for (segment, pos) in positions {
            let entry = table.entry_ref(segment, pos);
            if (self.group_of)(entry.key()) == group {
                visit(entry);
            }
        }
        u64::from(next.unwrap_or(0))
    }

    /// Asserts that the index has all entries. Cost: a pass over all of them.
    pub(crate) fn check<T>(&self, table: &Table<T>) {
        let mut expected = Vec::new();
        let mut found = Vec::new();
        table.each_pos(|segment, pos| {
            let key = table.record(segment.slot(pos).id()).key();
            expected.push(((self.group_of)(key), Trace::new(segment.locator(pos))));
        });

        let mut bytes = 0;
        for (first, block) in (0..).step_by(BLOCK).zip(&self.blocks) {
            bytes += heap_bytes(block.len() * size_of::<Node>());
            for (group, node) in (first..).zip(block) {
                node.check(0, TRACE_BITS);
                node.each(&mut |part| match part {
                    Node::Leaf(traces) => {
                        bytes += leaf_bytes(traces);
                        found.extend(traces.iter().map(|trace| (group, *trace)));
                    }
                    Node::Branch(_) => bytes += BRANCH_BYTES,
                });
            }
        }

        expected.sort_unstable();
        found.sort_unstable();
        assert_eq!(expected, found, "the traces of all groups");
        assert_eq!(bytes, self.bytes, "the bytes of the index");
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.items(&mut self.blocks, |mover, nodes| {
            mover.items(nodes, |mover, node| node.defragment(mover));
        });
    }
}

/// Returns the root node of `group`, and allocates its block if needed.
fn make_group<'a>(blocks: &'a mut Vec<Vec<Node>>, bytes: &mut usize, group: u16) -> &'a mut Node {
    let group = usize::from(group);
    if blocks.is_empty() {
        blocks.resize_with(GROUPS / BLOCK, Vec::new);
    }
    let block = &mut blocks[group / BLOCK];
    if block.is_empty() {
        block.reserve_exact(BLOCK);
        block.resize_with(BLOCK, Node::default);
        *bytes += heap_bytes(BLOCK * size_of::<Node>());
    }
    &mut block[group % BLOCK]
}

fn leaf_bytes(traces: &Vec<Trace>) -> usize {
    heap_bytes(traces.capacity() * size_of::<Trace>())
}

/// Rounds the capacity `needed` of a leaf up, so that it fills a size class of the allocator.
fn room(needed: usize) -> usize {
    heap_bytes(needed * size_of::<Trace>()) / size_of::<Trace>()
}

#[inline]
fn push(traces: &mut Vec<Trace>, trace: Trace, bytes: &mut usize) {
    if traces.len() == traces.capacity() {
        *bytes -= leaf_bytes(traces);
        traces.reserve_exact(room(traces.len() + 1) - traces.len());
        *bytes += leaf_bytes(traces);
    }
    traces.push(trace);
}

/// Frees memory of a leaf that is half empty.
#[inline]
fn shrink(traces: &mut Vec<Trace>, bytes: &mut usize) {
    if 2 * traces.len() <= traces.capacity() {
        *bytes -= leaf_bytes(traces);
        traces.shrink_to(room(traces.len()));
        *bytes += leaf_bytes(traces);
    }
}

/// Replaces a full leaf by a branch. The traces within each new child differ only in the lowest `below` bits.
#[cold]
fn divide(node: &mut Node, below: u32, bytes: &mut usize) {
    let Node::Leaf(traces) = node else { return };
    let mut children: [Vec<Trace>; FANOUT] = Default::default();
    for trace in &*traces {
        push(&mut children[trace.child(below)], *trace, bytes);
    }
    *bytes += BRANCH_BYTES;
    *bytes -= leaf_bytes(traces);
    *node = Node::Branch(Box::new(Branch {
        len: traces.len(),
        children: children.map(Node::Leaf),
    }));
}

/// Replaces a branch with few traces by a leaf.
#[cold]
fn join(node: &mut Node, bytes: &mut usize) {
    let mut all = Vec::new();
    node.each(&mut |part| match part {
        Node::Leaf(traces) => {
            *bytes -= leaf_bytes(traces);
            all.extend_from_slice(traces);
        }
        Node::Branch(_) => *bytes -= BRANCH_BYTES,
    });
    all.shrink_to_fit();
    *bytes += leaf_bytes(&all);
    *node = Node::Leaf(all);
}

/// The position of the key with this `hash` in the order in which [`Store::scan_group`](crate::Store::scan_group)
/// visits a group. When a call returns a cursor, all entries at lower positions have been visited.
#[must_use]
pub fn position_in_group(hash: u64) -> u64 {
    u64::from(Trace::new(Probe::new(hash).locator()).0)
}

/// Calls `visit` with the position of every entry that has this trace, in any group.
fn each_of_trace<'a, T>(
    table: &'a Table<T>,
    trace: Trace,
    visit: &mut impl FnMut(&'a Segment, SlotPos),
) {
    let (mut prefix, end) = trace.prefixes();
    while prefix < end
        && let Some((segment, next)) = table.directory().at(prefix)
    {
        segment.each_of_home(trace.home(), |pos| {
            let locator = segment.locator(pos);
            if Trace::new(locator) == trace {
                visit(segment, pos);
            }
        });
        prefix = next;
    }
}
