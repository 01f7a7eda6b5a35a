//! A JSON document in memory.
//!
//! Shape: a small document is one value in the form of `packed`, stored in the record of its key. A large one is a
//! [`Document`] with a `tree`. Code that reads sees both as a [`ValueRef`]; code that changes them lists `edit`s.
//!
//! Invariant: no document has more than [`LOADED_DEPTH_MAX`] levels, so functions may recurse over its levels.

pub(crate) mod edit;
mod names;
pub(crate) mod packed;
mod read;
pub(crate) mod tree;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use names::UniqueNames;
pub(crate) use read::Storage;
pub use read::ValueRef;

use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::ValueType;
use edit::Edit;
use tree::{Body, Container, Content, Large, PACKED_MAX};

/// The most levels of arrays and objects that a client can give a document. Redis cannot load deeper JSON text.
pub(crate) const DEPTH_MAX: usize = 127;
/// The most levels of a document from a snapshot, the AOF or a primary. Valkey allows one more than Redis.
pub(crate) const LOADED_DEPTH_MAX: usize = 128;

/// A document outside the record of a key.
#[derive(Debug)]
pub(crate) struct Document(Body);

impl Document {
    pub(crate) fn new(value: &[u8]) -> Self {
        Self(if value.len() <= PACKED_MAX {
            Body::Packed(value.into())
        } else {
            Body::Large(Box::new(Large::new(&[], value)))
        })
    }

    pub(crate) fn of_tree(root: Large) -> Self {
        Self(Body::Large(Box::new(root)))
    }

    pub(crate) fn root(&self) -> ValueRef<'_> {
        match &self.0 {
            Body::Packed(bytes) => ValueRef::packed(bytes),
            Body::Large(large) => ValueRef::large(large),
        }
    }

    /// Applies the sorted `edits`. If nodes were cut out, returns them as a value that can be freed in slices.
    pub(crate) fn apply(&mut self, edits: &[Edit<'_>]) -> Option<Self> {
        let mut garbage = Vec::new();
        let new = match &mut self.0 {
            Body::Large(large) => edit::edit_large(large, edits, 0, &mut garbage),
            Body::Packed(bytes) => {
                let mut new = Vec::new();
                edit::rewrite(bytes, edits, 0, &mut new);
                Some(new.into())
            }
        };

        if let Some(new) = new {
            let old = std::mem::replace(self, Self::new(&new));
            garbage.push(tree::Piece::new(1, old.0));
        }

        if garbage.is_empty() {
            return None;
        }
        let content = Content::Container(Container::of_pieces(garbage, false));
        let name = Box::default();
        Some(Self::of_tree(Large { name, content }))
    }
}

impl ValueType for Document {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.0.memory()
    }

    fn free_effort(&self) -> usize {
        /// The assumed size of one allocation of a tree.
        const ALLOCATION_BYTES: usize = 512;
        match &self.0 {
            Body::Packed(_) => 0,
            Body::Large(large) => large.memory().div_ceil(ALLOCATION_BYTES),
        }
    }

    fn drain(&mut self, budget: &mut u32) {
        if let Body::Large(large) = &mut self.0
            && large.drain(budget)
        {
            self.0 = Body::default();
        }
    }

    fn check(&self) {
        match &self.0 {
            Body::Packed(bytes) => assert!(packed::split_value(bytes).1.is_empty()),
            Body::Large(large) => large.container().into_iter().for_each(Container::check),
        }
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.0.defragment(mover);
    }
}
