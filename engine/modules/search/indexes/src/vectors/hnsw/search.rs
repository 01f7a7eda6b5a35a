//! KNN search: finds the nearest vectors, approximately along the links, or exactly by comparing all.

use super::links::{Links, Node};
use crate::vectors::Rows;
use dovetail_memory::prefetch;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The bytes of a line of the CPU cache.
const LINE_BYTES: usize = 64;
/// The sign of a float.
const SIGN: u32 = 1 << 31;

/// How the vectors of a graph are stored and compared.
///
/// The Hamming distance between codes of 16 bits:
///
/// ```
/// use dovetail_indexes::vectors::hnsw::Measure;
///
/// #[derive(Clone, Copy)]
/// struct Hamming;
///
/// impl Measure for Hamming {
///     const LINES_AHEAD: usize = 1;
///
///     fn bytes(self) -> usize {
///         2
///     }
///     fn distance(self, one: &[u8], other: &[u8]) -> f32 {
///         one.iter().zip(other).map(|(a, b)| (a ^ b).count_ones() as f32).sum()
///     }
///     fn is_same(one: &[u8], other: &[u8]) -> bool {
///         one == other
///     }
/// }
///
/// assert_eq!(Hamming.distance(&[0b101, 0], &[0b110, 1]), 3.0);
/// ```
pub trait Measure: Copy {
    /// How many lines of a vector are loaded ahead. The CPU continues with longer ones by itself.
    const LINES_AHEAD: usize;

    /// The length of a vector; at least 1.
    fn bytes(self) -> usize;

    /// The distance between two vectors. It may be negative, and is never NaN.
    fn distance(self, one: &[u8], other: &[u8]) -> f32;

    /// Whether two vectors are the same point.
    fn is_same(one: &[u8], other: &[u8]) -> bool;

    /// Loads a vector into the CPU cache.
    #[inline]
    fn prefetch(vector: &[u8]) {
        for line in vector.chunks(LINE_BYTES).take(Self::LINES_AHEAD) {
            prefetch(&line[0]);
        }
        prefetch(&vector[vector.len() - 1]);
    }
}

/// A node with its distance from some vector. Nearer ones sort first; of equally near ones, the lower number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Near(u64);

impl Near {
    #[inline]
    fn new(node: Node, distance: f32) -> Self {
        let bits = distance.to_bits();
        let rank = if bits < SIGN { bits | SIGN } else { !bits };
        Self(u64::from(rank) << 32 | u64::from(node))
    }

    /// The node.
    #[inline]
    pub fn node(self) -> Node {
        (self.0 & 0xffff_ffff) as Node
    }

    /// The bits of the distance, changed so that they sort like it.
    #[inline]
    pub(super) fn rank(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// See [`Measure::distance`].
    #[inline]
    pub fn distance(self) -> f32 {
        let rank = self.rank();
        f32::from_bits(if rank < SIGN { !rank } else { rank - SIGN })
    }
}

/// Restricts the results of a search. The walk also passes through nodes that are not accepted.
#[expect(missing_debug_implementations, reason = "a closure cannot be shown")]
pub struct Filter<'f> {
    /// Whether a node may be a result.
    pub accepts: &'f mut dyn FnMut(Node) -> bool,
    /// The walk ends after it has followed the links of this many nodes, even if it has too few results.
    pub effort: usize,
}

/// The vectors of all nodes.
#[derive(Clone, Debug)]
pub(super) struct Vectors<F> {
    pub(super) measure: F,
    pub(super) rows: Rows<u8>,
}

impl<F: Measure> Vectors<F> {
    #[inline]
    pub(super) fn get(&self, node: Node) -> &[u8] {
        self.rows.get(node as usize)
    }

    /// `node` with its distance from `query`.
    #[inline]
    pub(super) fn near(&self, query: &[u8], node: Node) -> Near {
        Near::new(node, self.measure.distance(query, self.get(node)))
    }

    /// The `count` nearest nodes that `accepts` allows, the nearest first.
    pub(super) fn compare_all(
        &self,
        query: &[u8],
        count: usize,
        accepts: &mut dyn FnMut(Node) -> bool,
    ) -> Vec<Near> {
        let mut best = Best::new(count);
        for node in (0..).take(self.rows.len()) {
            let near = self.near(query, node);
            if best.has_room_for(near) && accepts(node) {
                best.add(near);
            }
        }
        best.heap.into_sorted_vec()
    }
}

/// The nearest nodes so far.
struct Best {
    heap: BinaryHeap<Near>,
    count: usize,
    /// The farthest of them, once there are `count`.
    bound: Near,
}

impl Best {
    fn new(count: usize) -> Self {
        Self {
            heap: BinaryHeap::with_capacity(count.min(1024)),
            count,
            bound: Near(if count == 0 { 0 } else { u64::MAX }),
        }
    }

    #[inline]
    fn has_room_for(&self, near: Near) -> bool {
        near < self.bound
    }

    #[inline]
    fn add(&mut self, near: Near) {
        if self.heap.len() < self.count {
            self.heap.push(near);
        } else if let Some(mut farthest) = self.heap.peek_mut() {
            *farthest = near;
        }
        if self.heap.len() == self.count {
            self.bound = self.heap.peek().copied().unwrap_or(near);
        }
    }
}

/// How far a walk on one level has come. On level 0 the graph may change between its steps: a number may then stand for
/// another node, so that the walk misses one, or for none.
pub(crate) struct Trail {
    level: usize,
    /// A bit for each node, which is set if it is in `seen`.
    marks: Vec<u64>,
    seen: Vec<Node>,
    /// The nodes whose links may be worth following.
    open: BinaryHeap<Reverse<Near>>,
    best: Best,
    /// The links of nodes up to this distance are followed even if `best` has no room for them.
    reach: Near,
    /// So are those of nodes that are only this much farther than the last of `best`.
    slack: f32,
    /// The farthest node whose links are followed, for any of these reasons.
    limit: Near,
}

impl Trail {
    /// Makes the walk go to all nodes within `distance` that it can find.
    pub(crate) fn reach(&mut self, distance: f32) {
        self.reach = Near::new(Node::MAX, distance);
        self.update_limit();
    }

    /// Makes the walk go on beyond its results by `slack`, because smaller differences of distances mean nothing.
    pub(crate) fn tolerate(&mut self, slack: f32) {
        self.slack = slack;
        self.update_limit();
    }

    #[inline]
    fn update_limit(&mut self) {
        let bound = self.best.bound;
        self.limit = bound.max(self.reach);
        if self.slack > 0.0 && bound.distance().is_finite() {
            self.limit = self
                .limit
                .max(Near::new(Node::MAX, bound.distance() + self.slack));
        }
    }

    /// The number of vectors that the walk has compared.
    pub(crate) fn compared(&self) -> usize {
        self.seen.len()
    }

    /// Appends those of `nodes` to `seen` that are not there yet. All are below `limit`.
    #[inline]
    fn see(&mut self, nodes: &[Node], limit: usize) {
        if self.marks.len() < limit.div_ceil(64) {
            self.marks.resize(limit.div_ceil(64), 0);
        }
        let mut len = self.seen.len();
        self.seen.resize(len + nodes.len(), 0);
        let marks = &mut self.marks[..];
        let seen = &mut self.seen[..];
        // Whether a node is new cannot be predicted, so this loop has no branch for it.
        for &node in nodes {
            let word = &mut marks[node as usize / 64];
            let bit = 1 << (node % 64);
            seen[len] = node;
            len += usize::from(std::mem::replace(word, *word | bit) & bit == 0);
        }
        self.seen.truncate(len);
    }
}

/// A search for the nodes around one vector.
pub(crate) struct Walk<'g, F> {
    pub(super) vectors: &'g Vectors<F>,
    pub(super) links: &'g Links,
    pub(super) entry: Option<Node>,
    pub(super) marks: &'g RefCell<Vec<u64>>,
    pub(super) measure: F,
    pub(super) query: &'g [u8],
}

impl<F: Measure> Walk<'_, F> {
    #[inline]
    fn near(&self, node: Node) -> Near {
        Near::new(
            node,
            self.measure.distance(self.query, self.vectors.get(node)),
        )
    }

    #[inline]
    fn prefetch(&self, nodes: &[Node]) {
        for &node in nodes {
            F::prefetch(self.vectors.get(node));
        }
    }

    /// Goes down from the entry, if there is one, to `level`. On each level above it, goes to nearer neighbours as long
    /// as there are any.
    pub(crate) fn descend(&self, level: usize) -> Option<Near> {
        let mut best = self.near(self.entry?);
        for above in (level + 1..=self.links.level(best.node())).rev() {
            loop {
                let neighbours = self.links.of(best.node(), above);
                self.prefetch(neighbours);
                match neighbours.iter().map(|&node| self.near(node)).min() {
                    Some(near) if near < best => best = near,
                    _ => break,
                }
            }
        }
        Some(best)
    }

    /// The `count` nearest nodes that it finds on a level, the nearest first.
    pub(super) fn explore(
        &self,
        start: Near,
        level: usize,
        count: usize,
        mut filter: Option<Filter<'_>>,
    ) -> Vec<Near> {
        let effort = filter.as_ref().map_or(usize::MAX, |filter| filter.effort);
        let mut accepts = |node| filter.as_mut().is_none_or(|filter| (filter.accepts)(node));
        let mut trail = self.begin(start, level, count, &mut accepts);
        for _ in 0..effort {
            if self.step(&mut trail, &mut accepts).is_none() {
                break;
            }
        }
        self.end(&mut trail);
        trail.best.heap.into_sorted_vec()
    }

    /// Begins to look for the `count` nearest nodes on `level` that `accepts` allows.
    pub(crate) fn begin(
        &self,
        start: Near,
        level: usize,
        count: usize,
        accepts: &mut impl FnMut(Node) -> bool,
    ) -> Trail {
        let mut trail = Trail {
            level,
            marks: self.marks.take(),
            seen: Vec::with_capacity(512),
            open: BinaryHeap::with_capacity(128),
            best: Best::new(count),
            reach: Near(0),
            slack: 0.0,
            limit: Near(0),
        };

        trail.see(&[start.node()], self.vectors.rows.len());
        trail.open.push(Reverse(start));
        if trail.best.has_room_for(start) && accepts(start.node()) {
            trail.best.add(start);
        }
        trail.update_limit();
        trail
    }

    /// Follows the links of the nearest open node, and returns it. `None` if that is farther than all results: each
    /// result has then been returned.
    #[inline]
    pub(crate) fn step(
        &self,
        trail: &mut Trail,
        accepts: &mut impl FnMut(Node) -> bool,
    ) -> Option<Node> {
        let limit = self.vectors.rows.len();
        let old = trail.seen.len();
        // Nodes that were removed during a pause may have numbers beyond the end.
        let mut open = std::iter::from_fn(|| trail.open.pop());
        let Reverse(next) = open.find(|Reverse(near)| (near.node() as usize) < limit)?;
        if next > trail.limit {
            return None;
        }

        trail.see(self.links.of(next.node(), trail.level), limit);
        self.prefetch(&trail.seen[old..]);
        for index in old..trail.seen.len() {
            let node = trail.seen[index];
            let near = self.near(node);
            if near < trail.limit {
                self.links.prefetch(node);
                trail.open.push(Reverse(near));
                if trail.best.has_room_for(near) && accepts(node) {
                    trail.best.add(near);
                    trail.update_limit();
                }
            }
        }
        Some(next.node())
    }

    /// Leaves the marks to the next walk, which then need not clear a bit for each node of a large graph.
    pub(crate) fn end(&self, trail: &mut Trail) {
        let mut marks = std::mem::take(&mut trail.marks);
        if marks.len() <= trail.seen.len() {
            marks.fill(0);
        } else {
            trail
                .seen
                .iter()
                .for_each(|&node| marks[node as usize / 64] = 0);
        }
        self.marks.replace(marks);
    }
}
