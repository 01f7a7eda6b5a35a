//! Reads expired hash fields and set members from the cold store, so that active expiry can remove them.
//!
//! The reads block, but each one ends a step of active expiry, whose slices are limited in time.

use super::{PageFetch, ReadMode, TieredKeyspace};
use crate::keyspace::Key;
use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_seam::cold::ColdResult;
use std::rc::Rc;

/// The pages of this many expired elements are read in the background, so that the next steps find them in the cache.
const ELEMENTS_AHEAD: usize = 32;

impl TieredKeyspace<'_> {
    /// Brings the first expired element of `key` into memory: its page, or else the whole value.
    ///
    /// # Errors
    /// When that cannot be read.
    pub(in crate::keyspace) fn fetch_first_expired(
        &mut self,
        db: DbIndex,
        key: &Key<'_>,
    ) -> ColdResult<()> {
        let tier = Rc::clone(&self.tier);
        let now_ms = self.keyspace.peek_db(db).now_ms();
        let Some(Value::Hash(table) | Value::Set(table)) = self.paged_value(db, key) else {
            return self.fetch_now(db, key);
        };

        let mut fetch = PageFetch::new(&tier, ReadMode::Blocking);
        table.page_in_due(now_ms, 1, &mut fetch);
        if let Some(failure) = fetch.failure {
            return Err(failure);
        }

        let mut ahead = PageFetch::new(&tier, ReadMode::Ahead);
        table.page_in_due(now_ms, ELEMENTS_AHEAD, &mut ahead);
        Ok(())
    }
}
