//! Saves the links of a graph, and gives them back to the vectors after a restart. `docs/internals/formats/rdb.md` has the format.
//!
//! Shape: a saved node has the checksum of its vector, not the vector or a key. It goes to any waiting vector with that
//! checksum, and is linked to those of its neighbours that have found theirs.
//! Invariant: the saved bytes are not trusted. They can only choose links, and the graph is valid after each step. No
//! search walks along it before it is checked, and a node that fails the check is linked anew.

use super::Rows;
use super::hnsw::{Hnsw, LEVEL_MAX, Measure as _, Node};
use super::search::WALK_STEPS;
use super::space::Space;
use super::store::{Owner, Store};
use dovetail_base::crc64::checksum;
use dovetail_base::rng::Rng;
use dovetail_seam::index::{DocId, Progress, Steps};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The first byte of each part.
const VERSION: u8 = 1;
/// The work for one saved part.
const PART_STEPS: Steps = Steps(20_000);
/// The steps for an entry of a map, or for a link.
const ENTRY_STEPS: u64 = 10;
/// The number of nodes whose links are tested, and of random nodes that each is compared with.
const PROBES: usize = 32;
const STRANGERS: usize = 128;

/// Appends the nodes of the documents from `from` on to `out`, until a part is full. Returns the next document.
pub(super) fn save(store: &Store, from: DocId, out: &mut Vec<u8>) -> Option<DocId> {
    let graph = store.graph().filter(|graph| !graph.is_empty())?;
    let mut steps = PART_STEPS;
    out.push(VERSION);
    for doc in store.docs().range(from..) {
        if !steps.spend(ENTRY_STEPS) {
            return Some(doc);
        }
        let owners = (0..)
            .take(store.vectors(doc).count())
            .map(|position| (doc, position));
        for node in owners.filter_map(|owner| store.node_of(owner)) {
            let links = save_node(store, graph, node, out);
            steps.spend(vector_steps(store) + links * ENTRY_STEPS);
        }
    }
    None
}

/// Appends `node` to `out`, and returns the number of its links. Each link is saved once, with the
/// later of its two nodes. Nodes are named by their owners, because a removal between two parts
/// changes their numbers.
fn save_node(store: &Store, graph: &Hnsw<Space>, node: Node, out: &mut Vec<u8>) -> u64 {
    let count = |number: usize| u16::try_from(number).unwrap_or(u16::MAX).to_le_bytes();
    let name = |(doc, position): Owner| (u64::from(position) << 32 | u64::from(doc)).to_le_bytes();
    let owner = store.owner_of(node);
    let levels = 0..=graph.level(node);
    let links = levels
        .clone()
        .map(|level| graph.links(node, level).len())
        .sum();

    out.extend(name(owner));
    out.extend(checksum(graph.vector(node)).to_le_bytes());
    out.extend(count(links));
    out.extend(count(graph.level(node)));

    for level in levels {
        let others = graph.links(node, level).iter();
        let others = others.map(|&other| store.owner_of(other));
        let earlier: Vec<_> = others.filter(|&other| other < owner).collect();
        out.extend(count(earlier.len()));
        earlier
            .into_iter()
            .for_each(|other| out.extend(name(other)));
    }
    links as u64
}

fn vector_steps(store: &Store) -> u64 {
    WALK_STEPS + store.space().bytes() as u64 / 32
}

/// A node as [`save_node`] has written it.
struct SavedNode<'p> {
    name: [u8; 8],
    checksum: u64,
    links: u16,
    /// For each of its levels, the names of the earlier neighbours.
    levels: Vec<&'p [[u8; 8]]>,
}

impl<'p> SavedNode<'p> {
    /// Reads the node at the start of `bytes`, and advances past it. `None` if there is no valid one.
    fn read(bytes: &mut &'p [u8]) -> Option<Self> {
        let name = take(bytes)?;
        let checksum = u64::from_le_bytes(take(bytes)?);
        let links = u16::from_le_bytes(take(bytes)?);
        let top = usize::from(u16::from_le_bytes(take(bytes)?));
        let level = |_| {
            let count = usize::from(u16::from_le_bytes(take(bytes)?));
            Some(bytes.split_off(..8 * count)?.as_chunks().0)
        };
        let levels = (top <= LEVEL_MAX).then(|| (0..=top).map(level).collect::<Option<_>>());
        Some(Self {
            name,
            checksum,
            links,
            levels: levels??,
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// A saved node that has found its vector.
#[derive(Clone, Copy, Debug, Default)]
struct Restored {
    owner: Owner,
    /// The links that it had, and how many of them it has again.
    saved_links: u16,
    links: u16,
    /// Union-find for the connected components on level 0: a node of the same one, and for a root the size.
    parent: usize,
    size: usize,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Takes the checksums of the waiting vectors, from this document on.
    Checksums(DocId),
    /// Restores the saved node at this offset of this part.
    Nodes(usize, usize),
    /// Tests random nodes, and has so many to go.
    Probes(usize),
    /// Takes the badly linked nodes out again, and has so many to look at.
    Repair(usize),
    Drain,
}

/// A saved graph on its way into a store. Nothing else links vectors meanwhile.
#[derive(Debug)]
pub(super) struct Restore {
    parts: Vec<Rc<[u8]>>,
    phase: Phase,
    waiting: BTreeSet<(u64, Owner)>,
    nodes: Rows<Restored>,
    /// For the saved name of a node, its index in `nodes`.
    names: BTreeMap<[u8; 8], usize>,
    /// The root of the largest component.
    largest: usize,
    failed_probes: usize,
    rng: Rng,
}

impl Restore {
    pub(super) fn new() -> Self {
        Self {
            parts: Vec::new(),
            phase: Phase::Checksums(0),
            waiting: BTreeSet::new(),
            nodes: Rows::new(1),
            names: BTreeMap::new(),
            largest: 0,
            failed_probes: 0,
            rng: Rng::new(0),
        }
    }

    pub(super) fn add_part(&mut self, part: Rc<[u8]>) {
        self.parts.push(part);
    }

    /// Continues. When it is done, the vectors that are not in the graph wait for their links as new ones do.
    pub(super) fn advance(&mut self, store: &mut Store, steps: &mut Steps) -> Progress {
        loop {
            let cost = match self.phase {
                Phase::Checksums(from) => self.take_checksums(store, from),
                Phase::Nodes(part, offset) => self.restore_next(store, part, offset),
                Phase::Probes(left) => self.probe(store, left),
                Phase::Repair(left) => self.repair(store, left),
                Phase::Drain => return self.drain(steps),
            };
            if !steps.spend(ENTRY_STEPS + cost) {
                return Progress::More;
            }
        }
    }

    /// Does one document. Like the other phases, it returns its steps.
    fn take_checksums(&mut self, store: &Store, from: DocId) -> u64 {
        let doc = store.docs().range(from..).next();
        let next = doc.and_then(|doc| doc.checked_add(1));
        self.phase = next.map_or(Phase::Nodes(0, 1), Phase::Checksums);
        let Some(doc) = doc else { return 0 };
        let mut cost = 0;
        for (vector, at) in store.vectors(doc).zip(0..) {
            self.waiting.insert((checksum(vector), (doc, at)));
            cost += vector_steps(store);
        }
        cost
    }

    /// Restores the saved node at `offset` of `part`, or moves on to the next part or phase.
    /// Returns the steps that this has cost.
    fn restore_next(&mut self, store: &mut Store, part: usize, offset: usize) -> u64 {
        let Some(bytes) = self.parts.get(part).cloned() else {
            self.phase = Phase::Probes(PROBES);
            return 0;
        };
        let is_known = bytes.first() == Some(&VERSION);
        let mut rest = if is_known { &bytes[offset..] } else { &[] };
        let Some(saved) = SavedNode::read(&mut rest) else {
            self.phase = Phase::Nodes(part + 1, 1);
            return 0;
        };

        self.phase = Phase::Nodes(part, bytes.len() - rest.len());
        self.restore(store, &saved);
        let links: usize = saved.levels.iter().map(|names| names.len()).sum();
        2 * vector_steps(store) + links as u64 * 2 * ENTRY_STEPS
    }

    /// Gives the links of `saved` to a waiting vector with the same checksum, if there is one.
    fn restore(&mut self, store: &mut Store, saved: &SavedNode<'_>) {
        let found = self.waiting.range((saved.checksum, (0, 0))..).next();
        let Some(&(_, owner)) = found.filter(|(checksum, _)| *checksum == saved.checksum) else {
            return;
        };
        self.waiting.remove(&(saved.checksum, owner));
        // A client may have changed the document since its checksum was taken.
        if store.waiting_vector(owner).map(checksum) != Some(saved.checksum) {
            return;
        }

        store.add_to_graph(owner, saved.levels.len() - 1);
        // The node begins as a connected component of its own, in a union-find structure.
        let index = self.nodes.len();
        self.nodes.push()[0] = Restored {
            owner,
            saved_links: saved.links,
            links: 0,
            parent: index,
            size: 1,
        };

        // Restore the links to the nodes that are back already. Links on level 0 merge components.
        for (level, names) in saved.levels.iter().enumerate() {
            for name in *names {
                if let Some(&other) = self.names.get(name)
                    && store.connect(owner, self.node(other).owner, level)
                {
                    self.node(index).links += 1;
                    self.node(other).links = self.node(other).links.saturating_add(1);
                    if level == 0 {
                        self.unite(index, other);
                    }
                }
            }
        }
        self.names.insert(saved.name, index);
    }

    fn node(&mut self, index: usize) -> &mut Restored {
        &mut self.nodes.get_mut(index)[0]
    }

    fn root(&mut self, mut index: usize) -> usize {
        while self.node(index).parent != index {
            index = self.node(index).parent;
        }
        index
    }

    /// Joins the smaller one of two components to the larger one, which keeps the paths to the roots short.
    fn unite(&mut self, one: usize, other: usize) {
        let mut roots = [self.root(one), self.root(other)];
        roots.sort_by_key(|&root| self.nodes.get(root)[0].size);
        let [small, large] = roots;
        if small != large {
            self.node(small).parent = large;
            self.node(large).size += self.node(small).size;
            if self.node(large).size > self.node(self.largest).size {
                self.largest = large;
            }
        }
    }

    /// Tests whether the links of a random node fit the vectors: no random node may be nearer than all neighbours.
    fn probe(&mut self, store: &Store, left: usize) -> u64 {
        let Some(graph) = store.graph().filter(|graph| left > 0 && !graph.is_empty()) else {
            self.phase = Phase::Repair(self.nodes.len());
            return 0;
        };
        self.phase = Phase::Probes(left - 1);

        let mut random = || Node::try_from(self.rng.below(graph.len() as u64)).unwrap_or(0);
        let node = random();
        let neighbours = graph
            .neighbours(node, 0)
            .map(|neighbour| neighbour.distance());
        let nearest = neighbours.fold(f32::INFINITY, f32::min);

        let distance = |other| {
            graph
                .measure()
                .distance(graph.vector(node), graph.vector(other))
        };
        let mut strangers = (0..STRANGERS).map(|_| random());
        self.failed_probes +=
            usize::from(strangers.any(|other| other != node && distance(other) < nearest));
        STRANGERS as u64 * vector_steps(store)
    }

    /// Keeps a node if the graph has passed the probes, and the node is in its largest component and has at least three
    /// quarters of its links.
    fn repair(&mut self, store: &mut Store, left: usize) -> u64 {
        let Some(index) = left.checked_sub(1) else {
            self.phase = Phase::Drain;
            return 0;
        };
        self.phase = Phase::Repair(index);
        let node = *self.node(index);
        if self.failed_probes <= PROBES / 2
            && self.root(index) == self.largest
            && node.links >= node.saved_links - node.saved_links / 4
        {
            return 0;
        }
        store.take_from_graph(node.owner);
        // The removal compares the neighbours with each other.
        u64::from(node.links).pow(2) / 2 * vector_steps(store)
    }

    /// The saved parts, as long as the graph does not have all that they can give.
    pub(super) fn pending_parts(&self) -> Option<Vec<Rc<[u8]>>> {
        (!matches!(self.phase, Phase::Drain)).then(|| self.parts.clone())
    }

    /// Frees a part.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> Progress {
        while self.waiting.pop_first().is_some()
            || self.names.pop_first().is_some()
            || self.nodes.drop_block()
            || self.parts.pop().is_some()
        {
            if !steps.spend(ENTRY_STEPS) {
                return Progress::More;
            }
        }
        Progress::Done
    }
}
