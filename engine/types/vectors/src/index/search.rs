//! Finds the nearest vectors: approximately along the links, or exactly by comparing all.

use super::links::{Links, Node};
use super::rows::Rows;
use super::vector::{Form, Vector};
use dovetail_memory::prefetch;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The bytes of a line of the processor's cache, and how many lines of a vector are loaded ahead. The processor
/// continues with longer ones by itself.
const LINE_BYTES: usize = 64;
const LINES_AHEAD: usize = 4;

/// A node with its distance from some vector. Nearer ones sort first; of equally near ones, the lower number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Near(u64);

impl Near {
    /// `distance` is not negative, so its bits sort like it.
    #[inline]
    pub(super) fn new(node: Node, distance: f32) -> Self {
        Self(u64::from(distance.to_bits()) << 32 | u64::from(node))
    }

    #[inline]
    pub(crate) fn node(self) -> Node {
        (self.0 & 0xffff_ffff) as Node
    }

    /// See [`Form::distance`].
    #[inline]
    pub(crate) fn distance(self) -> f32 {
        f32::from_bits((self.0 >> 32) as u32)
    }
}

/// Restricts the results of a search. The walk also passes through nodes that are not accepted.
pub(crate) struct Filter<'f> {
    /// Whether a node may be a result.
    pub(crate) accepts: &'f mut dyn FnMut(Node) -> bool,
    /// The walk ends after it has followed the links of this many nodes, even if it has too few results.
    pub(crate) effort: usize,
}

/// The vectors of all nodes.
#[derive(Clone, Debug)]
pub(super) struct Vectors {
    pub(super) form: Form,
    pub(super) rows: Rows<u8>,
}

impl Vectors {
    #[inline]
    pub(super) fn get(&self, node: Node) -> Vector<'_> {
        Vector(self.rows.get(node as usize))
    }

    /// `node` with its distance from `query`.
    #[inline]
    pub(super) fn near(&self, query: Vector<'_>, node: Node) -> Near {
        Near::new(node, self.form.distance(query, self.get(node)))
    }

    #[inline]
    fn prefetch(&self, node: Node) {
        let bytes = self.get(node).0;
        for line in bytes.chunks(LINE_BYTES).take(LINES_AHEAD) {
            prefetch(&line[0]);
        }
        prefetch(&bytes[bytes.len() - 1]);
    }

    /// The `count` nearest nodes that `accepts` allows, the nearest first.
    pub(super) fn compare_all(
        &self,
        query: Vector<'_>,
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

/// A search for the nodes around one vector.
pub(super) struct Walk<'g> {
    pub(super) vectors: &'g Vectors,
    pub(super) links: &'g Links,
    pub(super) query: Vector<'g>,
}

impl Walk<'_> {
    /// Goes down from `entry` to `level`. On each level above it, goes to nearer neighbours as long as there are any.
    pub(super) fn descend(&self, entry: Node, level: usize) -> Near {
        let mut best = self.vectors.near(self.query, entry);
        for above in (level + 1..=self.links.level(entry)).rev() {
            loop {
                let neighbours = self.links.of(best.node(), above);
                neighbours.iter().for_each(|&it| self.vectors.prefetch(it));
                let nearest = neighbours
                    .iter()
                    .map(|&it| self.vectors.near(self.query, it));
                match nearest.min() {
                    Some(near) if near < best => best = near,
                    _ => break,
                }
            }
        }
        best
    }

    /// The `count` nearest nodes that it finds on `level`, the nearest first. It follows the links of the nearest
    /// node that it has seen, until that is farther than all results.
    pub(super) fn explore(
        &self,
        (start, level): (Near, usize),
        count: usize,
        mut filter: Option<Filter<'_>>,
    ) -> Vec<Near> {
        let mut seen = vec![0_u64; self.vectors.rows.len().div_ceil(64)];
        let mut is_new = |node: Node| {
            let (word, bit) = (&mut seen[node as usize / 64], 1 << (node % 64));
            std::mem::replace(word, *word | bit) & bit == 0
        };
        let effort = filter.as_ref().map_or(usize::MAX, |it| it.effort);
        let mut accepts = |node| filter.as_mut().is_none_or(|it| (it.accepts)(node));
        let (mut best, mut open) = (Best::new(count), BinaryHeap::from([Reverse(start)]));
        if is_new(start.node()) && best.has_room_for(start) && accepts(start.node()) {
            best.add(start);
        }
        let mut fresh = vec![0; self.links.capacity(level)];
        for _ in 0..effort {
            let Some(Reverse(next)) = open.pop().filter(|it| it.0 <= best.bound) else {
                break;
            };
            // Whether a node is new cannot be predicted, so this loop has no branch for it.
            let mut len = 0;
            for &node in self.links.of(next.node(), level) {
                fresh[len] = node;
                len += usize::from(is_new(node));
            }
            fresh[..len]
                .iter()
                .for_each(|&it| self.vectors.prefetch(it));
            for &node in &fresh[..len] {
                let near = self.vectors.near(self.query, node);
                if best.has_room_for(near) {
                    self.links.prefetch(node);
                    open.push(Reverse(near));
                    if accepts(node) {
                        best.add(near);
                    }
                }
            }
        }
        best.heap.into_sorted_vec()
    }
}
