//! Keeps the vectors of each document: in a list, or in the graph once they are linked.
//!
//! Shape: list and graph have no gaps, so a removal moves their last vector. Each vector therefore knows its owner, and
//! each owner the slot of its vector.

use super::Rows;
use super::hnsw::{Hnsw, Measure as _, Node};
use super::space::{Bounds, Space};
use crate::Blocks;
use dovetail_base::rng::Rng;
use dovetail_seam::index::{DocId, DocSet, Progress, Sizes, Steps};
use std::collections::BTreeMap;

/// The estimated bytes of an entry of [`Store::further`].
const ENTRY_BYTES: usize = 28;
/// The steps for freeing an allocation. Most are small, and a few are large blocks.
const FREE_STEPS: u64 = 100;

/// Where a vector is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    Listed(u32),
    Linked(Node),
}

/// A document, and the position of a vector among those of the document.
pub(super) type Owner = (DocId, u32);

/// The vectors of a field, in their stored form.
#[derive(Debug)]
pub(super) struct Store {
    space: Space,
    /// Without a graph, all vectors stay in the list.
    graph: Option<Hnsw<Space>>,
    linked_owners: Rows<Owner>,
    list: Rows<u8>,
    listed_owners: Rows<Owner>,
    /// The slot of each document's first vector.
    first: Blocks<Option<Slot>>,
    /// The slots of all other vectors.
    further: BTreeMap<Owner, Slot>,
    docs: DocSet,
    /// The documents with a vector that waits for its links.
    waiting: DocSet,
    /// Chooses the levels of nodes. Its seed is fixed, so the same changes build the same graph.
    levels: Rng,
}

impl Store {
    /// An empty store. It has a graph if the `links` of a node are given.
    pub(super) fn new(space: Space, links: Option<usize>) -> Self {
        Self {
            space,
            graph: links.map(|m| Hnsw::new(space.for_links(), m)),
            linked_owners: Rows::new(1),
            list: Rows::new(space.bytes()),
            listed_owners: Rows::new(1),
            first: Blocks::default(),
            further: BTreeMap::new(),
            docs: DocSet::new(),
            waiting: DocSet::new(),
            levels: Rng::new(0),
        }
    }

    pub(super) fn space(&self) -> Space {
        self.space
    }

    pub(super) fn graph(&self) -> Option<&Hnsw<Space>> {
        self.graph.as_ref()
    }

    /// All documents that have a vector.
    pub(super) fn docs(&self) -> &DocSet {
        &self.docs
    }

    /// The documents with a vector that no walk can find yet.
    pub(super) fn waiting(&self) -> &DocSet {
        &self.waiting
    }

    /// The number of vectors that wait for their links.
    pub(super) fn backlog(&self) -> usize {
        self.graph.as_ref().map_or(0, |_| self.list.len())
    }

    /// The document of a node of the graph.
    #[inline]
    pub(super) fn doc_of(&self, node: Node) -> DocId {
        self.linked_owners.get(node as usize)[0].0
    }

    /// Loads what [`Self::doc_of`] reads into the CPU cache.
    #[inline]
    pub(super) fn prefetch_owner(&self, node: Node) {
        dovetail_memory::prefetch(&self.linked_owners.get(node as usize)[0]);
    }

    pub(super) fn owner_of(&self, node: Node) -> Owner {
        self.linked_owners.get(node as usize)[0]
    }

    fn slot(&self, owner: Owner) -> Option<Slot> {
        match owner {
            (doc, 0) => self.first_slot(doc),
            _ => self.further.get(&owner).copied(),
        }
    }

    /// The node of a vector that is in the graph.
    pub(super) fn node_of(&self, owner: Owner) -> Option<Node> {
        match self.slot(owner)? {
            Slot::Linked(node) => Some(node),
            Slot::Listed(_) => None,
        }
    }

    /// A vector that is in the list.
    pub(super) fn waiting_vector(&self, owner: Owner) -> Option<&[u8]> {
        match self.slot(owner)? {
            Slot::Listed(row) => Some(self.list.get(row as usize)),
            Slot::Linked(_) => None,
        }
    }

    #[inline]
    fn first_slot(&self, doc: DocId) -> Option<Slot> {
        *self.first.get(doc)?
    }

    #[inline]
    fn slots(&self, doc: DocId) -> impl Iterator<Item = Slot> {
        let further = self.further.range((doc, 1)..=(doc, u32::MAX));
        let further = further.map(|(_, slot)| *slot);
        self.first_slot(doc).into_iter().chain(further)
    }

    #[inline]
    fn vector(&self, slot: Slot) -> &[u8] {
        match (slot, &self.graph) {
            (Slot::Linked(node), Some(graph)) => graph.vector(node),
            (Slot::Listed(row) | Slot::Linked(row), _) => self.list.get(row as usize),
        }
    }

    /// The vectors of a document, in the order in which they were added.
    pub(super) fn vectors(&self, doc: DocId) -> impl Iterator<Item = &[u8]> {
        self.slots(doc).map(|slot| self.vector(slot))
    }

    /// The first vector of a document.
    #[inline]
    pub(super) fn first_vector(&self, doc: DocId) -> Option<&[u8]> {
        Some(self.vector(self.first_slot(doc)?))
    }

    /// The bounds of the distance from `query` to the nearest vector of a document.
    pub(super) fn distance(&self, doc: DocId, query: &[u8]) -> Option<Bounds> {
        let first = self.space.bounds(query, self.first_vector(doc)?);
        Some(self.with_further(doc, query, first).0)
    }

    /// Like [`Self::distance`], if that of the `first` vector is known. Also returns the number of the vectors.
    #[inline]
    pub(super) fn with_further(&self, doc: DocId, query: &[u8], first: Bounds) -> (Bounds, u64) {
        if self.further.is_empty() {
            return (first, 1);
        }
        self.vectors(doc)
            .skip(1)
            .fold((first, 1), |(nearest, count), vector| {
                let other = self.space.bounds(query, vector);
                let (lower, upper) = (
                    nearest.lower.min(other.lower),
                    nearest.upper.min(other.upper),
                );
                (Bounds { lower, upper }, count + 1)
            })
    }

    /// Replaces the slot of `owner`, and returns the old one.
    fn set_slot(&mut self, owner: Owner, slot: Option<Slot>) -> Option<Slot> {
        match (owner, slot) {
            ((doc, 0), Some(slot)) => self.first.slot(doc).replace(slot),
            ((doc, 0), None) => {
                let old = self.first.take(doc);
                self.first.shrink_at(doc, Option::is_none);
                old
            }
            (_, Some(slot)) => self.further.insert(owner, slot),
            (_, None) => self.further.remove(&owner),
        }
    }

    /// Appends the vectors of a document that has none to the list.
    pub(super) fn add(&mut self, doc: DocId, vectors: &[Vec<u8>]) {
        for (vector, position) in vectors.iter().zip(0..) {
            self.add_to_list((doc, position), vector);
            self.docs.insert(doc);
        }
    }

    fn add_to_list(&mut self, owner: Owner, vector: &[u8]) {
        let row = u32::try_from(self.list.len()).expect("no memory holds so many vectors");
        self.list.push().copy_from_slice(vector);
        self.listed_owners.push()[0] = owner;
        if self.graph.is_some() {
            self.waiting.insert(owner.0);
        }
        self.set_slot(owner, Some(Slot::Listed(row)));
    }

    /// Removes all vectors of a document.
    pub(super) fn remove(&mut self, doc: DocId) {
        if !self.docs.remove(doc) {
            return;
        }
        self.waiting.remove(doc);
        let mut position = 0;
        while let Some(slot) = self.set_slot((doc, position), None) {
            self.free(slot);
            position += 1;
        }
    }

    /// Removes the vector in `slot`, and tells the owner of the one that takes its place.
    fn free(&mut self, slot: Slot) {
        let (owners, index) = match (slot, &mut self.graph) {
            (Slot::Linked(node), Some(graph)) => {
                graph.swap_remove(node);
                (&mut self.linked_owners, node as usize)
            }
            (Slot::Listed(row) | Slot::Linked(row), _) => {
                self.list.swap_remove(row as usize);
                (&mut self.listed_owners, row as usize)
            }
        };
        owners.swap_remove(index);
        if index < owners.len() {
            let moved = owners.get(index)[0];
            self.set_slot(moved, Some(slot));
        }
    }

    /// Moves the last vector of the list into the graph. `ef` is the number of candidates for its links.
    pub(super) fn link_one(&mut self, ef: usize) {
        let (Some(graph), Some(last)) = (&mut self.graph, self.list.len().checked_sub(1)) else {
            return;
        };
        let node = graph.insert(self.list.get(last), self.levels.bits(), ef);
        self.give_node(self.listed_owners.get(last)[0], node);
    }

    /// Moves a vector of the list into the graph, as a node without links whose highest level is `level`.
    pub(super) fn add_to_graph(&mut self, owner: Owner, level: usize) {
        if let (Some(Slot::Listed(row)), Some(graph)) = (self.slot(owner), &mut self.graph) {
            let node = graph.load(self.list.get(row as usize), &vec![Vec::new(); level + 1]);
            self.give_node(owner, node);
        }
    }

    /// Links the nodes of two vectors, if that is possible. Returns whether it did.
    pub(super) fn connect(&mut self, one: Owner, other: Owner, level: usize) -> bool {
        match (self.node_of(one), self.node_of(other), &mut self.graph) {
            (Some(one), Some(other), Some(graph)) => graph.try_connect(one, other, level),
            _ => false,
        }
    }

    /// Moves a vector back to the list, if it is in the graph.
    pub(super) fn take_from_graph(&mut self, owner: Owner) {
        if let Some(node) = self.node_of(owner) {
            let vector = self.vector(Slot::Linked(node)).to_vec();
            self.add_to_list(owner, &vector);
            self.free(Slot::Linked(node));
        }
    }

    /// Gives `owner` the new `node`, instead of its row in the list.
    fn give_node(&mut self, owner: Owner, node: Node) {
        self.linked_owners.push()[0] = owner;
        if let Some(old) = self.set_slot(owner, Some(Slot::Linked(node))) {
            self.free(old);
        }
        if !self
            .slots(owner.0)
            .any(|slot| matches!(slot, Slot::Listed(_)))
        {
            self.waiting.remove(owner.0);
        }
    }

    pub(super) fn sizes(&self) -> Sizes {
        let vectors = self.list.memory() + self.graph().map_or(0, Hnsw::memory);
        let owners = self.listed_owners.memory() + self.linked_owners.memory();
        let slots = self.first.bytes() + self.further.len() * ENTRY_BYTES;
        Sizes {
            terms: 0,
            records: (self.listed_owners.len() + self.linked_owners.len()) as u64,
            bytes: (vectors + owners + slots) as u64,
        }
    }

    /// Frees a part of the store, after which it can only be freed further.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> Progress {
        while self.graph.as_mut().is_some_and(Hnsw::free_one)
            || self.list.drop_block()
            || self.listed_owners.drop_block()
            || self.linked_owners.drop_block()
            || self.further.pop_last().is_some()
        {
            if !steps.spend(FREE_STEPS) {
                return Progress::More;
            }
        }
        self.first.drain(steps, |_| 1)
    }

    /// Asserts that owners and slots refer to each other.
    pub(super) fn check(&self) {
        self.graph.iter().for_each(Hnsw::check);
        assert_eq!(self.graph().map_or(0, Hnsw::len), self.linked_owners.len());
        assert_eq!(self.list.len(), self.listed_owners.len());

        let mut records = 0;
        let mut waiting = DocSet::new();
        for doc in &self.docs {
            assert!(self.first_slot(doc).is_some(), "{doc} has no vector");
            for (slot, position) in self.slots(doc).zip(0..) {
                let owner = match slot {
                    Slot::Listed(row) => self.listed_owners.get(row as usize),
                    Slot::Linked(node) => self.linked_owners.get(node as usize),
                };
                assert_eq!(owner, [(doc, position)]);
                records += 1;
                if self.graph.is_some() && matches!(slot, Slot::Listed(_)) {
                    waiting.insert(doc);
                }
            }
        }
        assert_eq!((records, &waiting), (self.sizes().records, &self.waiting));
    }
}
