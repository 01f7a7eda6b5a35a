//! The two-level directory: it maps the top bits of a hash to a segment.
//!
//! The first bits index the root, whose entries point to nodes. The next bits index a node, which has up to
//! 512 pointers to segments. Both levels grow by extendible hashing: a node doubles until it has 512 slots,
//! then it splits in two. Only such a split can double the root, which stays small.
//! Invariants: 1. a segment of depth d is in exactly those slots whose bits begin with its d bits. 2. A node
//! is no larger than its deepest segment needs. 3. A segment is in one node only.
//! Cost: a lookup needs two dependent loads. A split or merge changes at most two nodes and the root.

use std::ptr::NonNull;

use crate::hash::{PREFIX_BITS, PREFIX_END, Probe, index, low_u32};
use crate::segment::Segment;

const NODE_SLOTS_MAX: usize = 512;
/// Two nodes are joined when each has at most this many slots, which is half the size of a node after a split.
const JOIN_SLOTS_MAX: usize = 128;

type SegmentPtr = NonNull<Segment>;

/// An entry of the directory's root: a pointer to an array of segment pointers, and the hash bits that index it.
#[derive(Clone, Copy, Debug)]
struct Node {
    slots: NonNull<SegmentPtr>,
    shift: u32,
    mask: u32,
}

impl Node {
    fn new(slots: Vec<SegmentPtr>, shift: u32) -> Self {
        let mask = low_u32(slots.len() as u64 - 1);
        debug_assert!(
            slots.len().is_power_of_two(),
            "the size of a node is a power of two"
        );
        debug_assert!(
            64 - shift <= PREFIX_BITS,
            "the directory uses only the prefix of a hash"
        );
        Self {
            slots: NonNull::from(Box::leak(slots.into_boxed_slice())).cast(),
            shift,
            mask,
        }
    }

    #[inline]
    fn index(self, bits: u64) -> usize {
        index(bits.wrapping_shr(self.shift)) & self.mask as usize
    }

    fn len(self) -> usize {
        self.mask as usize + 1
    }

    /// The number of hash bits that select a slot of this node, including those that the root uses.
    fn depth(self) -> u32 {
        64 - self.shift
    }

    /// How many hash bits the root uses to find this node.
    fn root_depth(self) -> u32 {
        self.depth() - self.mask.count_ones()
    }
}

/// The directory of one table. It is empty while there are no segments.
#[derive(Debug)]
pub(crate) struct Directory {
    root: Vec<Node>,
    shift: u32,
    mask: usize,
    segments: usize,
}

impl Directory {
    pub(crate) fn new() -> Self {
        Self {
            root: Vec::new(),
            shift: 64,
            mask: 0,
            segments: 0,
        }
    }

    /// Number of segments.
    pub(crate) fn segments(&self) -> usize {
        self.segments
    }

    /// The largest number of hash bits that root and nodes use.
    pub(crate) fn depth(&self) -> u32 {
        self.root.iter().map(|node| node.depth()).max().unwrap_or(0)
    }

    /// Bytes of root and nodes.
    pub(crate) fn bytes(&self) -> usize {
        let slots: usize = self.nodes().map(|(_, node)| node.len()).sum();
        self.root.capacity() * size_of::<Node>() + slots * size_of::<SegmentPtr>()
    }

    #[inline]
    fn root_index(&self, bits: u64) -> usize {
        index(bits.wrapping_shr(self.shift)) & self.mask
    }

    /// The pointer to the segment that holds keys with the hash `probe`; `None` in an empty directory.
    #[inline]
    pub(crate) fn pointer(&self, probe: Probe) -> Option<SegmentPtr> {
        let node = self.root.get(self.root_index(probe.bits()))?;
        // SAFETY: the mask keeps the index inside the node.
        let slot = unsafe { node.slots.add(node.index(probe.bits())) };
        // SAFETY: a node's slots are initialised, and written only under `&mut self`.
        Some(unsafe { slot.read() })
    }

    /// The segment that holds keys with the hash `probe`; `None` in an empty directory.
    #[inline]
    pub(crate) fn segment(&self, probe: Probe) -> Option<&Segment> {
        // SAFETY: the directory points only to live segments; all their fields are cells.
        self.pointer(probe)
            .map(|segment| unsafe { segment.as_ref() })
    }

    fn slots(&self, at: usize) -> &[SegmentPtr] {
        let node = self.root[at];
        // SAFETY: the node has that many initialised slots, written only under `&mut self`.
        unsafe { std::slice::from_raw_parts(node.slots.as_ptr(), node.len()) }
    }

    fn slots_mut(&mut self, at: usize) -> &mut [SegmentPtr] {
        let node = self.root[at];
        // SAFETY: the node has that many initialised slots, ours alone under `&mut self`.
        unsafe { std::slice::from_raw_parts_mut(node.slots.as_ptr(), node.len()) }
    }

    /// The range of root entries that point to the same node as entry `at`: its first index and its length.
    fn root_range(&self, at: usize) -> (usize, usize) {
        let root_depth = self.mask.count_ones();
        let span = 1 << (root_depth - self.root[at].root_depth());
        (at & !(span - 1), span)
    }

    /// Iterates over the distinct nodes, each with the index of its first entry in the root.
    fn nodes(&self) -> impl Iterator<Item = (usize, Node)> {
        let firsts = (0..self.root.len()).filter(|&at| self.root_range(at).0 == at);
        firsts.map(|at| (at, self.root[at]))
    }

    /// Replaces the node of entry `at` by `node`, and frees the old one.
    fn replace(&mut self, at: usize, node: Node) {
        let (first, span) = self.root_range(at);
        let old = self.root[at];
        self.root[first..first + span].fill(node);
        // SAFETY: no root entry points to the old node any longer.
        unsafe { free_node(old) }
    }

    /// Adds the first segment.
    pub(crate) fn begin(&mut self, segment: SegmentPtr) {
        debug_assert!(self.root.is_empty(), "the directory is empty");
        self.root = vec![Node::new(vec![segment], 64)];
        self.shift = 64;
        self.mask = 0;
        self.segments = 1;
    }

    /// Records that the segment of `probe` was split: `buddy` is its new upper half. Both segments have depth
    /// `depth` now.
    pub(crate) fn split(&mut self, probe: Probe, buddy: SegmentPtr, depth: u32) {
        debug_assert!(
            (1..=PREFIX_BITS).contains(&depth),
            "the segments of a split have a bit of their own"
        );

        let bits = probe.bits();
        // Grow the node until its slots can tell the two halves apart.
        let at = loop {
            let at = self.root_index(bits);
            let node = self.root[at];
            if node.depth() >= depth {
                break at;
            }
            if node.len() < NODE_SLOTS_MAX {
                let slots = self
                    .slots(at)
                    .iter()
                    .flat_map(|&slot| [slot, slot])
                    .collect();
                self.replace(at, Node::new(slots, node.shift - 1));
            } else {
                self.halve_node(at);
            }
        };

        // The upper half of the old segment's slots now points to the buddy.
        let node = self.root[at];
        let span = 1 << (node.depth() - depth);
        let middle = (node.index(bits) & !(2 * span - 1)) + span;
        let slots = self.slots_mut(at);
        debug_assert_eq!(
            slots[middle - span],
            slots[middle],
            "the segment had both halves before the split"
        );
        slots[middle..middle + span].fill(buddy);
        self.segments += 1;
    }

    /// Splits a node in two. The root uses one more bit to find the right one.
    fn halve_node(&mut self, at: usize) {
        let mut at = at;
        // The node has only one root entry, so the root doubles first.
        if self.root_range(at).1 == 1 {
            self.root = self.root.iter().flat_map(|&node| [node, node]).collect();
            self.shift -= 1;
            self.mask = 2 * self.mask + 1;
            at *= 2;
        }

        let (first, span) = self.root_range(at);
        let old = self.root[at];
        debug_assert_eq!(old.len(), NODE_SLOTS_MAX, "only a full node is split");
        let (low, high) = self.slots(at).split_at(old.len() / 2);
        let low = Node::new(low.to_vec(), old.shift);
        let high = Node::new(high.to_vec(), old.shift);
        self.root[first..first + span / 2].fill(low);
        self.root[first + span / 2..first + span].fill(high);

        // SAFETY: no root entry points to the old node any longer.
        unsafe { free_node(old) }
        self.trim_node(first);
        self.trim_node(first + span / 2);
    }

    /// The buddy of the segment of `probe`, which has depth `depth`: the segment whose prefix differs only in the
    /// last bit. `None` if the buddy is in another node or has another depth.
    pub(crate) fn buddy(&self, probe: Probe, depth: u32) -> Option<SegmentPtr> {
        let node = *self.root.get(self.root_index(probe.bits()))?;
        if depth <= node.root_depth() {
            return None;
        }
        let buddy = Probe::of_prefix(probe.prefix() ^ (1 << (PREFIX_BITS - depth)));
        let pointer = self.pointer(buddy)?;
        let is_alike = self.segment(buddy)?.depth() == depth;
        is_alike.then_some(pointer)
    }

    /// Replaces two buddies of depth `depth` by `survivor`, which is one of them, and shrinks the directory
    /// if possible.
    pub(crate) fn merge(&mut self, probe: Probe, survivor: SegmentPtr, depth: u32) {
        let bits = probe.bits();
        let at = self.root_index(bits);
        let node = self.root[at];
        // Each of the two segments has `span` adjacent slots, and the pair begins at `first`.
        let span = 1 << (node.depth() - depth);
        let first = node.index(bits) & !(2 * span - 1);

        let slots = self.slots_mut(at);
        debug_assert_ne!(
            slots[first],
            slots[first + span],
            "buddies are two segments"
        );
        debug_assert!(
            [slots[first], slots[first + span]].contains(&survivor),
            "the surviving segment is one of the buddies"
        );

        slots[first..first + 2 * span].fill(survivor);
        self.segments -= 1;

        self.trim_node(at);
        while self.join_nodes(bits) {}
        self.trim_root();
    }

    /// Records that the segment of `probe`, which has depth `depth`, is at `moved` now.
    pub(crate) fn set_address(&mut self, probe: Probe, moved: SegmentPtr, depth: u32) {
        let at = self.root_index(probe.bits());
        let node = self.root[at];
        let span = 1 << (node.depth() - depth);
        let first = node.index(probe.bits()) & !(span - 1);
        self.slots_mut(at)[first..first + span].fill(moved);
    }

    /// Halves the node at root entry `at` repeatedly, while none of its segments needs the node's last hash bit.
    fn trim_node(&mut self, at: usize) {
        loop {
            let node = self.root[at];
            let slots = self.slots(at);
            if slots.len() == 1
                || slots
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .any(|pair| pair[0] != pair[1])
            {
                return;
            }
            let half = slots.iter().step_by(2).copied().collect();
            self.replace(at, Node::new(half, node.shift + 1));
        }
    }

    /// Joins the node for the hash `bits` with its buddy, the node whose prefix differs only in the
    /// last bit, when both are small. Returns whether it did.
    fn join_nodes(&mut self, bits: u64) -> bool {
        let (first, span) = self.root_range(self.root_index(bits));
        let other = first ^ span;
        let Some(&buddy) = self.root.get(other) else {
            return false;
        };

        let node = self.root[first];
        let is_small = node.len().max(buddy.len()) <= JOIN_SLOTS_MAX;
        if buddy.root_depth() != node.root_depth() || !is_small {
            return false;
        }

        let low = first.min(other);
        let high = first.max(other);
        // The new node has the finer resolution of the two, so the other one's slots are repeated.
        let shift = node.shift.min(buddy.shift);
        let spread = |at: usize| {
            let times = 1_usize << (self.root[at].shift - shift);
            self.slots(at)
                .iter()
                .flat_map(move |&slot| std::iter::repeat_n(slot, times))
        };
        let slots: Vec<SegmentPtr> = spread(low).chain(spread(high)).collect();
        debug_assert_eq!(
            slots.len(),
            2 * node.len().max(buddy.len()),
            "both halves of the new node have the same number of slots"
        );

        self.root[low..low + 2 * span].fill(Node::new(slots, shift));
        // SAFETY: no root entry points to either node any longer.
        unsafe { free_node(node) }
        // SAFETY: as above; the two were different nodes.
        unsafe { free_node(buddy) }
        true
    }

    fn trim_root(&mut self) {
        while self.mask > 0 && (0..self.root.len()).all(|at| self.root_range(at).1 > 1) {
            self.root = self.root.iter().step_by(2).copied().collect();
            self.shift += 1;
            self.mask /= 2;
        }
        debug_assert_eq!(
            self.root.len(),
            self.mask + 1,
            "the mask fits the root's size"
        );
    }

    /// The segment that holds the hash prefix `prefix`, and the prefix at which the next segment begins. `None` if
    /// there are no segments.
    #[inline]
    pub(crate) fn at(&self, prefix: u32) -> Option<(&Segment, u32)> {
        let segment = self.segment(Probe::of_prefix(prefix))?;
        let span = 1 << (PREFIX_BITS - segment.depth());
        Some((segment, (prefix & !(span - 1)) + span))
    }

    /// All segments, each with its first prefix.
    pub(crate) fn all_segments(&self) -> impl Iterator<Item = (u32, &Segment)> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let (segment, end) = self.at(next).filter(|_| next < PREFIX_END)?;
            Some((std::mem::replace(&mut next, end), segment))
        })
    }

    /// Removes all segments from the directory, and frees the nodes.
    pub(crate) fn clear(&mut self) {
        let nodes: Vec<(usize, Node)> = self.nodes().collect();
        self.root = Vec::new();
        self.shift = 64;
        self.mask = 0;
        self.segments = 0;
        for (_, node) in nodes {
            // SAFETY: each node is in the list once, and the root that pointed to it is freed.
            unsafe { free_node(node) }
        }
    }

    /// Asserts the invariants of root and nodes.
    pub(crate) fn check(&self) {
        assert!(
            self.root.is_empty() || self.root.len() == self.mask + 1,
            "the root's size"
        );

        let mut segments = 0;
        for (at, node) in self.nodes() {
            let (first, span) = self.root_range(at);
            let same = self.root[first..first + span]
                .iter()
                .all(|n| n.slots == node.slots);
            assert!(same, "a node's root entries agree");

            let mut deepest = node.root_depth();
            let mut slot = 0;
            while slot < node.len() {
                let pointer = self.slots(at)[slot];
                // SAFETY: the directory points only to live segments.
                let depth = unsafe { pointer.as_ref() }.depth();
                assert!(
                    depth >= node.root_depth() && depth <= node.depth(),
                    "the depth of a segment fits its node"
                );
                let span = 1 << (node.depth() - depth);
                assert_eq!(slot % span, 0, "segments are aligned");
                assert!(
                    self.slots(at)[slot..slot + span]
                        .iter()
                        .all(|&other| other == pointer)
                );
                deepest = deepest.max(depth);
                segments += 1;
                slot += span;
            }
            assert_eq!(deepest, node.depth(), "a node is as large as needed");
        }

        assert_eq!(segments, self.segments, "the number of segments");
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.clear();
    }
}

/// # Safety
///
/// `node` is no longer used.
unsafe fn free_node(node: Node) {
    let slots = NonNull::slice_from_raw_parts(node.slots, node.len());
    // SAFETY: the slots were leaked from a boxed slice of this length.
    drop(unsafe { Box::from_raw(slots.as_ptr()) });
}
