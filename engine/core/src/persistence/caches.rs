//! The caches of modules in a snapshot: what a module could compute again from the keys, but only slowly.
//!
//! Each part is an auxiliary field, which other servers skip. A cache need not be of the same moment as the keys, so it
//! is read while the snapshot is written, and a module must check it when it is loaded.

use dovetail_command::module::CacheParts;
use dovetail_dataset::rdb::{CACHE_FIELD_PREFIX, Sink, Writer};
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

/// The parts that a snapshot has not written yet.
#[derive(Clone, Default)]
pub(super) struct Caches(Option<Rc<RefCell<CacheParts>>>);

impl fmt::Debug for Caches {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Caches").finish_non_exhaustive()
    }
}

impl Caches {
    pub(super) fn new(parts: CacheParts) -> Self {
        Self(Some(Rc::new(RefCell::new(Box::new(parts.fuse())))))
    }

    /// Writes the next part. Returns false if none is left.
    pub(super) fn write_next<S: Sink>(&self, writer: &mut Writer<S>) -> Result<bool, S::Error> {
        let Some(part) = self.0.as_ref().and_then(|parts| parts.borrow_mut().next()) else {
            return Ok(false);
        };
        if !part.bytes.is_empty() {
            writer.aux(&[CACHE_FIELD_PREFIX, &part.label].concat(), &part.bytes)?;
        }
        Ok(true)
    }

    pub(super) fn write_all<S: Sink>(&self, writer: &mut Writer<S>) -> Result<(), S::Error> {
        while self.write_next(writer)? {}
        Ok(())
    }
}
