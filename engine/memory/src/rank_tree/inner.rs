//! An inner node of the tree: its children, the number of members below each, and the separators between
//! them.
//!
//! These are parallel arrays, so that each kind of search reads only one of them. The separator of a child is
//! a score and a string. It is greater than all members of the previous child, and not greater than the first
//! member of this child. It is as short as possible and need not be a member itself. The separator of the
//! first child is not used.

use super::leaf::{compare, first_false};
use crate::chunked_vec::heap_bytes;
use crate::mover::Mover;

/// The capacity of an inner node grows by this many children.
const STEP: usize = 8;

/// The boundary between a child and the previous child: a score and a prefix of a member.
pub(super) type Separator = (f64, Box<[u8]>);

/// The shortest separator between two neighbouring members, which are given with their scores.
pub(super) fn separator(left: (f64, &[u8]), right: (f64, &[u8])) -> Separator {
    debug_assert!(compare(left, right).is_lt(), "the members are in order");
    if left.0 < right.0 {
        return (right.0, Box::default());
    }
    let pairs = left.1.iter().zip(right.1);
    let common = pairs.take_while(|(left, right)| left == right).count();
    (right.0, right.1[..=common].into())
}

/// A separator that can replace `old`, and is a prefix of `first`, the first member after it. `old` can be a prefix of a member
/// that was removed since.
pub(super) fn renewed<'m>(old: (f64, &[u8]), first: (f64, &'m [u8])) -> (f64, &'m [u8]) {
    if old.0 < first.0 {
        return (first.0, &[]);
    }
    let pairs = old.1.iter().zip(first.1);
    let common = pairs.take_while(|(old, first)| old == first).count();
    (first.0, &first.1[..old.1.len().min(common + 1)])
}

/// An inner node of the tree: its children, their member counts, and the separators between them.
#[derive(Debug)]
pub(super) struct InnerNode {
    pub(super) parent: u32,
    /// The height above the leaves: 0 if the children are leaves.
    pub(super) level: u16,
    /// The last known position of this node in its parent. Only a hint: it may be outdated.
    pub(super) position_hint: u8,
    children: Vec<u32>,
    counts: Vec<u64>,
    scores: Vec<f64>,
    members: Vec<Box<[u8]>>,
}

/// Copies a vector with its capacity, so that the counted bytes stay correct.
fn copy<T: Clone>(items: &Vec<T>) -> Vec<T> {
    let mut copy = Vec::with_capacity(items.capacity());
    copy.extend_from_slice(items);
    copy
}

impl Clone for InnerNode {
    fn clone(&self) -> Self {
        Self {
            parent: self.parent,
            level: self.level,
            position_hint: self.position_hint,
            children: copy(&self.children),
            counts: copy(&self.counts),
            scores: copy(&self.scores),
            members: copy(&self.members),
        }
    }
}

impl InnerNode {
    pub(super) const fn new(parent: u32, level: u16) -> Self {
        Self {
            parent,
            level,
            position_hint: 0,
            children: Vec::new(),
            counts: Vec::new(),
            scores: Vec::new(),
            members: Vec::new(),
        }
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.children.len()
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        heap_bytes(self.children.capacity() * size_of::<u32>())
            + heap_bytes(self.counts.capacity() * size_of::<u64>())
            + heap_bytes(self.scores.capacity() * size_of::<f64>())
            + heap_bytes(self.members.capacity() * size_of::<Box<[u8]>>())
            + self
                .members
                .iter()
                .map(|member| heap_bytes(member.len()))
                .sum::<usize>()
    }

    #[inline]
    pub(super) fn children(&self) -> &[u32] {
        &self.children
    }

    pub(super) fn counts(&self) -> &[u64] {
        &self.counts
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub(super) fn separator(&self, at: usize) -> (f64, &[u8]) {
        (self.scores[at], &self.members[at])
    }

    /// The position of `child`. `hint` is the position to check first.
    #[inline]
    pub(super) fn position(&self, child: u32, hint: u8) -> usize {
        let hint = usize::from(hint);
        if self.children.get(hint) == Some(&child) {
            return hint;
        }
        let found = self.children.iter().position(|&other| other == child);
        found.expect("a node is a child of its parent")
    }

    /// The position of the child that contains `(score, member)`, or into which it would be inserted.
    pub(super) fn child_for(&self, score: f64, member: &[u8]) -> usize {
        let scores = &self.scores[1..];
        let low = scores.partition_point(|&other| other < score);
        if scores.get(low).is_none_or(|&other| other != score) {
            return low;
        }
        let ties = scores[low..].partition_point(|&other| other == score);
        low + first_false(ties, |at| *self.members[1 + low + at] <= *member)
    }

    /// Binary search: the position of the child in which the predicate `holds` turns from true to false.
    pub(super) fn partition(&self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        first_false(self.len() - 1, |at| {
            holds(self.scores[at + 1], &self.members[at + 1])
        })
    }

    /// Finds the member with this rank. Returns the position of the child that contains it, and its rank within that
    /// child.
    pub(super) fn ranked(&self, rank: u64) -> (usize, u64) {
        let mut rest = rank;
        let last = self.len() - 1;
        for (at, &count) in self.counts[..last].iter().enumerate() {
            if rest < count {
                return (at, rest);
            }
            rest -= count;
        }
        debug_assert!(rest <= self.counts[last], "the node has this rank");
        (last, rest)
    }

    /// The number of members in the children before `at`.
    #[inline]
    pub(super) fn before(&self, at: usize) -> u64 {
        self.counts[..at].iter().sum()
    }

    #[inline]
    pub(super) fn count_mut(&mut self, at: usize) -> &mut u64 {
        &mut self.counts[at]
    }

    /// Adds `change` to the count of `child`, and returns its position. `hint` is the position to check
    /// first.
    #[inline]
    pub(super) fn count(&mut self, child: u32, hint: u8, change: isize) -> u8 {
        let at = self.position(child, hint);
        debug_assert!(
            self.counts[at].checked_add_signed(change as i64).is_some(),
            "a child loses only members that it has"
        );
        self.counts[at] = self.counts[at].wrapping_add_signed(change as i64);
        u8::try_from(at).expect("the position fits into 8 bits")
    }

    pub(super) fn rename(&mut self, at: usize, child: u32) {
        self.children[at] = child;
    }

    /// Replaces the separator of the child at `at` and returns the old one.
    pub(super) fn set_separator(&mut self, at: usize, separator: Separator) -> Separator {
        let score = std::mem::replace(&mut self.scores[at], separator.0);
        (score, std::mem::replace(&mut self.members[at], separator.1))
    }

    pub(super) fn insert(&mut self, at: usize, child: u32, count: u64, separator: Separator) {
        debug_assert!(
            at < 2 || compare(self.separator(at - 1), (separator.0, &separator.1)).is_lt(),
            "the separators are in order"
        );
        if self.len() == self.children.capacity() {
            self.children.reserve_exact(STEP);
            self.counts.reserve_exact(STEP);
            self.scores.reserve_exact(STEP);
            self.members.reserve_exact(STEP);
        }
        self.children.insert(at, child);
        self.counts.insert(at, count);
        self.scores.insert(at, separator.0);
        self.members.insert(at, separator.1);
    }

    pub(super) fn remove(&mut self, at: usize) -> Separator {
        self.children.remove(at);
        self.counts.remove(at);
        (self.scores.remove(at), self.members.remove(at))
    }

    /// Moves the children from `at` on to a new node with the same level and parent.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        debug_assert!((1..self.len()).contains(&at), "both nodes have children");
        let right = Self {
            parent: self.parent,
            level: self.level,
            position_hint: self.position_hint,
            children: self.children.split_off(at),
            counts: self.counts.split_off(at),
            scores: self.scores.split_off(at),
            members: self.members.split_off(at),
        };
        self.children.shrink_to_fit();
        self.counts.shrink_to_fit();
        self.scores.shrink_to_fit();
        self.members.shrink_to_fit();
        right
    }

    /// Appends the children of `right`.
    pub(super) fn append(&mut self, mut right: Self) {
        debug_assert_eq!(self.level, right.level, "the children have the same height");
        self.children.append(&mut right.children);
        self.counts.append(&mut right.counts);
        self.scores.append(&mut right.scores);
        self.members.append(&mut right.members);
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.children);
        mover.vec(&mut self.counts);
        mover.vec(&mut self.scores);
        mover.vec(&mut self.members);
        mover.items(&mut self.members, Mover::slice);
    }
}
