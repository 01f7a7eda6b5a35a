//! A hierarchical navigable small world graph (HNSW): adds, replaces and removes vectors, and chooses their links.
//!
//! It knows vectors only by their numbers, and compares them with a [`Measure`]. `links` stores the links, and `search`
//! walks along them.
//!
//! A node is linked to near nodes in different directions: a candidate is left out if it is nearer to a node that is
//! linked already. Such links lead out of clusters, which links to the nearest nodes alone would not.
//! Cost: adding takes a search; removing compares the neighbours of the node with each other.
//! Invariants: 1. the same changes in the same order give the same graph. 2. adding a node never splits the graph.
//!
//! Source: Malkov and Yashunin, "Efficient and Robust Approximate Nearest Neighbor Search Using Hierarchical Navigable
//! Small World Graphs", 2016 (arXiv:1603.09320).

mod links;
mod search;
#[cfg(test)]
mod tests;

pub use links::{LEVEL_MAX, Node};
pub(super) use search::Trail;
pub use search::{Filter, Measure, Near};

use super::Rows;
use dovetail_memory::Mover;
use links::Links;
use search::{Vectors, Walk};
use std::cell::RefCell;
use std::cmp::Reverse;

/// A graph uses no higher `m` than this. Each node has room for all its links, so with more a small payload could
/// claim gigabytes; and more links find no more.
const M_MAX: usize = 128;
/// The neighbours of a removed node are linked to each other in groups of this many, which bounds the cost.
const REPAIR_GROUP: usize = 64;
/// A new node gets no more links after this many candidates have refused one. Each refusal has compared many vectors.
const REFUSALS_MAX: usize = 16;

/// Vectors of one form, with links between near ones.
#[derive(Clone, Debug)]
pub struct Hnsw<F> {
    vectors: Vectors<F>,
    links: Links,
    /// The node at which all searches begin: the first of those on the highest level. So it need not be saved. `None`
    /// if there is no other node to be found.
    entry: Option<Node>,
    /// Cleared bits, which each walk borrows to mark the nodes that it has seen.
    marks: RefCell<Vec<u64>>,
}

impl<F: Measure> Hnsw<F> {
    /// An empty graph. A new node gets up to `m` links on each of its levels.
    pub fn new(measure: F, m: usize) -> Self {
        let rows = Rows::new(measure.bytes());
        Self {
            vectors: Vectors { measure, rows },
            links: Links::new(m.clamp(2, M_MAX)),
            entry: None,
            marks: RefCell::default(),
        }
    }

    /// The format that all vectors of the graph share.
    pub fn measure(&self) -> F {
        self.vectors.measure
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.vectors.rows.len()
    }

    /// Whether it has no nodes.
    pub fn is_empty(&self) -> bool {
        self.vectors.rows.is_empty()
    }

    /// The most links that a node can have on `level`: twice `m` on level 0, and `m` above.
    pub fn capacity(&self, level: usize) -> usize {
        self.links.capacity(level)
    }

    /// The vector of `node`.
    pub fn vector(&self, node: Node) -> &[u8] {
        self.vectors.get(node)
    }

    /// The highest level that `node` is on.
    pub fn level(&self, node: Node) -> usize {
        self.links.level(node)
    }

    /// The level on which searches begin.
    pub fn top_level(&self) -> usize {
        self.entry.map_or(0, |entry| self.level(entry))
    }

    /// The nodes that `node` is linked to on `level`, which it must be on.
    pub(super) fn links(&self, node: Node, level: usize) -> &[Node] {
        self.links.of(node, level)
    }

    /// The nodes that `node` is linked to on `level`, which it must be on, with their distances from it.
    pub fn neighbours(&self, node: Node, level: usize) -> impl ExactSizeIterator<Item = Near> {
        let vector = self.vector(node);
        let links = self.links.of(node, level);
        links
            .iter()
            .map(move |&other| self.vectors.near(vector, other))
    }

    /// The `count` nearest nodes that a walk finds, the nearest first. It keeps `ef` candidates, or `count` if that
    /// is more: a higher number finds more of the truly nearest ones, and takes longer.
    pub fn search(
        &self,
        query: &[u8],
        count: usize,
        ef: usize,
        filter: Option<Filter<'_>>,
    ) -> Vec<Near> {
        let walk = self.walk(query);
        let Some(start) = walk.descend(0) else {
            return Vec::new();
        };
        let mut found = walk.explore(start, 0, ef.max(count), filter);
        found.truncate(count);
        found
    }

    /// The `count` nearest nodes that `accepts` allows, the nearest first. It compares all vectors.
    pub fn search_exactly(
        &self,
        query: &[u8],
        count: usize,
        accepts: &mut dyn FnMut(Node) -> bool,
    ) -> Vec<Near> {
        self.vectors.compare_all(query, count, accepts)
    }

    fn walk<'g>(&'g self, query: &'g [u8]) -> Walk<'g, F> {
        self.walk_by(self.measure(), query)
    }

    /// A search that compares with `measure`, which may have another distance than the one that has chosen the links.
    pub(super) fn walk_by<'g>(&'g self, measure: F, query: &'g [u8]) -> Walk<'g, F> {
        Walk {
            vectors: &self.vectors,
            links: &self.links,
            entry: self.entry,
            marks: &self.marks,
            measure,
            query,
        }
    }

    /// Adds a vector, and returns its node. There must be fewer nodes than [`Node::MAX`]. `random` chooses the level,
    /// and `ef` is the number of candidates for links.
    pub fn insert(&mut self, vector: &[u8], random: u64, ef: usize) -> Node {
        // Each level has one in `m` of the nodes of the level below.
        let level = (u64::MAX / random.max(1)).ilog(self.capacity(1) as u64) as usize;
        let node = self.push(vector, level.min(LEVEL_MAX));
        self.link(node, vector, ef);
        node
    }

    /// Gives `node` another vector.
    pub fn replace(&mut self, node: Node, vector: &[u8], ef: usize) {
        self.unlink(node);
        self.vectors
            .rows
            .get_mut(node as usize)
            .copy_from_slice(vector);
        self.link(node, vector, ef);
    }

    /// Removes `node`. The node with the highest number then has the number `node`.
    pub fn swap_remove(&mut self, node: Node) {
        self.unlink(node);
        self.vectors.rows.swap_remove(node as usize);
        let last = Node::try_from(self.len()).unwrap_or(Node::MAX);
        self.links.swap_remove(node, last);
        self.entry = self
            .entry
            .map(|entry| if entry == last { node } else { entry });
        if node != last {
            self.offer_entry(node);
        }
    }

    /// Makes `node` the entry, if it is on a higher level than that, or on the same one with a lower number.
    fn offer_entry(&mut self, node: Node) {
        let rank = |node| (Reverse(self.level(node)), node);
        if self.entry.is_none_or(|entry| rank(node) < rank(entry)) {
            self.entry = Some(node);
        }
    }

    fn push(&mut self, vector: &[u8], level: usize) -> Node {
        self.vectors.rows.push().copy_from_slice(vector);
        self.links.push(level)
    }

    /// Links a node that has no links to the nodes around it. `ef` is the number of candidates
    /// that the search keeps on each level.
    fn link(&mut self, node: Node, vector: &[u8], ef: usize) {
        let level = self.level(node);
        let top = self.top_level();
        // HNSW's `M`: the most links that a node may have on a level above 0.
        let m = self.capacity(1);
        let Some(mut start) = self.walk(vector).descend(level) else {
            self.entry = Some(node);
            return;
        };

        for level in (0..=level.min(top)).rev() {
            let candidates = self.walk(vector).explore(start, level, ef.max(m), None);
            start = candidates[0];
            let mut refusals = 0;
            for &candidate in &candidates {
                let linked = self.links.of(node, level);
                if linked.len() >= m || refusals == REFUSALS_MAX {
                    break;
                }
                // Skip a candidate that is nearer to a linked node than to this one. A candidate
                // refuses the link if it is full and cannot give up another one.
                let is_useful =
                    !linked.contains(&candidate.node()) && !self.is_covered(candidate, linked);
                if is_useful && !self.offer(node, candidate, level) {
                    refusals += 1;
                }
            }

            // Without any link the node could never be found, so the nearest one must take it.
            if self.links.of(node, level).is_empty() {
                self.force(node, start.node(), level);
            }
        }
        // The node becomes the entry point of all searches if it is now the highest.
        self.offer_entry(node);
    }

    /// Whether one of `others` is equal to `candidate`, or nearer to it than the node from which its distance is
    /// measured.
    fn is_covered(&self, candidate: Near, others: &[Node]) -> bool {
        let vector = self.vector(candidate.node());
        let covers = |other| {
            self.vectors.near(vector, other).distance() < candidate.distance()
                || F::is_same(self.vector(other), vector)
        };
        others
            .iter()
            .any(|&other| other != candidate.node() && covers(other))
    }

    /// Links `node` to `to`, if that has room or can give up a link. Returns whether it did.
    fn offer(&mut self, node: Node, to: Near, level: usize) -> bool {
        if !self.links.has_room(to.node(), level) {
            let Some(spare) = self.spare_link(to.node(), level, to.distance()) else {
                return false;
            };
            // If no other short path leads to `spare`, the new node takes it over.
            let takes_over = !self.has_detour(to.node(), spare, level)
                && !self.links.is_linked(node, spare, level);
            if takes_over && self.links.of(node, level).len() + 2 > self.capacity(level) {
                return false;
            }
            self.links.disconnect(to.node(), spare, level);
            if takes_over {
                self.links.connect(node, spare, level);
            }
        }
        self.links.connect(node, to.node(), level);
        true
    }

    /// Whether two nodes have a common neighbour, so that the graph stays in one piece without their link.
    fn has_detour(&self, one: Node, other: Node, level: usize) -> bool {
        let others = self.links.of(other, level);
        self.links
            .of(one, level)
            .iter()
            .any(|neighbour| others.contains(neighbour))
    }

    /// The neighbour that `node` needs least, in favour of a new one at `distance`: the farthest that another one
    /// covers, or else one that is farther than the new one. Neighbours with few links are spared.
    fn spare_link(&self, node: Node, level: usize, distance: f32) -> Option<Node> {
        let links = self.links.of(node, level);
        let few = self.capacity(level) / 4;
        let mut neighbours: Vec<Near> = self.neighbours(node, level).collect();
        neighbours.sort_unstable();
        let is_well_linked = |near: &&Near| self.links.of(near.node(), level).len() > few.max(1);
        let farthest = neighbours.iter().rev().take(REPAIR_GROUP);
        let mut spare = farthest.filter(is_well_linked);
        let covered = spare.clone().find(|near| self.is_covered(**near, links));
        let found = covered.or_else(|| spare.next().filter(|near| near.distance() > distance));
        found.map(|near| near.node())
    }

    /// Links `node`, which has no links, to `to`, which has no room: `node` is put into the middle of a link.
    fn force(&mut self, node: Node, to: Node, level: usize) {
        let vector = self.vector(node);
        let neighbours = self.links.of(to, level).iter();
        if let Some(other) = neighbours
            .map(|&neighbour| self.vectors.near(vector, neighbour))
            .min()
        {
            self.links.disconnect(to, other.node(), level);
            self.links.connect(node, other.node(), level);
        }
        self.links.connect(node, to, level);
    }

    /// Removes all links of `node`, so that no search finds it.
    fn unlink(&mut self, node: Node) {
        for level in 0..=self.level(node) {
            let neighbours = self.links.of(node, level).to_vec();
            for &other in &neighbours {
                self.links.disconnect(node, other, level);
            }
            // The groups overlap by one node, which joins them.
            for start in (0..neighbours.len()).step_by(REPAIR_GROUP - 1) {
                let end = neighbours.len().min(start + REPAIR_GROUP);
                self.join(&neighbours[start..end], level);
            }
        }
        if self.entry == Some(node) {
            self.entry = self.links.highest(Some(node));
        }
    }

    /// Adds short links between `nodes`, until a path leads from each of them to each other one. That fails only if
    /// nodes are full, and none of their links has a detour. Those that have got no link then get one to each other.
    fn join(&mut self, nodes: &[Node], level: usize) {
        let mut pairs = Vec::new();
        for (one, &node) in nodes.iter().enumerate() {
            for (other, &earlier) in nodes[..one].iter().enumerate() {
                let is_linked = self.links.is_linked(node, earlier, level);
                let near = (!is_linked).then(|| self.vectors.near(self.vector(node), earlier));
                pairs.push((near.map(Near::rank), one, other));
            }
        }
        // The links that exist come first, and then the others by their length.
        pairs.sort();

        // Kruskal's algorithm. `parts` has the connected component of each node.
        let mut parts: Vec<usize> = (0..nodes.len()).collect();
        let mut is_mended = vec![false; nodes.len()];
        for may_drop_links in [false, true] {
            for &(length, one, other) in &pairs {
                let kept = parts[one];
                let merged = parts[other];
                if kept == merged {
                    continue;
                }
                if length.is_some() {
                    let mut has_room = |index: usize| {
                        self.links.has_room(nodes[index], level)
                            || (may_drop_links && self.make_room(nodes[index], level))
                    };
                    if !(has_room(one) && has_room(other)) {
                        continue;
                    }
                    self.links.connect(nodes[one], nodes[other], level);
                    (is_mended[one], is_mended[other]) = (true, true);
                }
                for part in parts.iter_mut().filter(|part| **part == merged) {
                    *part = kept;
                }
            }
        }

        // Without this each removal would leave fewer links, and walks would miss more.
        for &(_, one, other) in pairs.iter().filter(|(length, ..)| length.is_some()) {
            if !is_mended[one]
                && !is_mended[other]
                && self.try_connect(nodes[one], nodes[other], level)
            {
                (is_mended[one], is_mended[other]) = (true, true);
            }
        }
    }

    /// Removes a link of `node` that has a detour. Returns false if it finds none.
    fn make_room(&mut self, node: Node, level: usize) -> bool {
        let mut links = self.links.of(node, level).iter().rev().take(REPAIR_GROUP);
        let spare = links
            .find(|other| self.has_detour(node, **other, level))
            .copied();
        let Some(spare) = spare else { return false };
        self.links.disconnect(node, spare, level);
        true
    }

    /// Adds a vector of a saved graph, with its links on each of its 1 to `LEVEL_MAX + 1` levels, the lowest first.
    /// Returns its node. Call [`Self::finish_loading`] after the last one.
    pub fn load(&mut self, vector: &[u8], levels: &[Vec<Node>]) -> Node {
        let node = self.push(vector, levels.len() - 1);
        for (level, links) in levels.iter().enumerate() {
            for &other in links.iter().take(self.capacity(level)) {
                self.links.add(node, other, level);
            }
        }
        self.offer_entry(node);
        node
    }

    /// Replaces each number that [`Self::load`] was given for a link by the node that it stands for. So a loader need not
    /// know all nodes before it adds the first.
    ///
    /// # Errors
    /// The first error of `node_of`.
    pub fn resolve_links<E>(&mut self, node_of: impl Fn(u32) -> Result<Node, E>) -> Result<(), E> {
        for node in (0..).take(self.len()) {
            for level in 0..=self.level(node) {
                for link in self.links.of_mut(node, level) {
                    *link = node_of(*link)?;
                }
            }
        }
        Ok(())
    }

    /// Links two nodes, unless that would damage the graph. Returns whether it did.
    pub(super) fn try_connect(&mut self, one: Node, other: Node, level: usize) -> bool {
        let fits =
            |node| (level == 0 || level <= self.level(node)) && self.links.has_room(node, level);
        let is_valid =
            one != other && fits(one) && fits(other) && !self.links.is_linked(one, other, level);
        if is_valid {
            self.links.connect(one, other, level);
        }
        is_valid
    }

    /// Drops the loaded links that are invalid, or whose other half has found no room.
    pub fn finish_loading(&mut self) {
        let mut cut_off = Vec::new();
        for node in (0..).take(self.len()) {
            let first = self.links.of(node, 0).first().copied();
            self.links.keep_mutual(node);
            if let Some(to) = first
                && self.links.of(node, 0).is_empty()
            {
                cut_off.push((node, to));
            }
        }

        // Redis gives a node more than its share of links if another one would have none. That one must stay linked.
        for (node, to) in cut_off {
            if to == node || to as usize >= self.len() || !self.links.of(node, 0).is_empty() {
                continue;
            }
            if self.links.has_room(to, 0) {
                self.links.connect(node, to, 0)
            } else {
                self.force(node, to, 0)
            }
        }
    }

    /// The bytes that the graph has allocated.
    pub fn memory(&self) -> usize {
        self.vectors.rows.memory() + self.links.memory()
    }

    /// The number of calls of [`Self::free_one`] that succeed.
    pub fn allocations(&self) -> usize {
        self.vectors.rows.blocks() + self.links.allocations()
    }

    /// Frees an allocation, after which the graph can only be freed further. Returns false if none is left.
    pub fn free_one(&mut self) -> bool {
        self.vectors.rows.drop_block() || self.links.free_one()
    }

    /// Asserts that all links are mutual and none is repeated.
    ///
    /// # Panics
    /// If the graph is damaged.
    pub fn check(&self) {
        assert_eq!(self.entry, self.links.highest(None), "the entry");
        for node in (0..).take(self.len()) {
            for level in 0..=self.level(node) {
                let links = self.links.of(node, level);
                for (index, &other) in links.iter().enumerate() {
                    let is_new = other != node && !links[..index].contains(&other);
                    let is_mutual = self.links.is_linked(other, node, level);
                    assert!(is_new && is_mutual, "{node} to {other} on level {level}");
                }
            }
        }
    }

    /// Shows the heap blocks to active defrag.
    pub fn defragment(&mut self, mover: &mut Mover) {
        self.vectors.rows.defragment(mover);
        self.links.defragment(mover);
        mover.vec(self.marks.get_mut());
    }
}
