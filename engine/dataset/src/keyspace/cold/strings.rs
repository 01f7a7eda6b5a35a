//! Decides which strings move to the store in pages: those that were fetched as a whole for a command that needs only a part.
//!
//! A string that is only set and read as a whole thus stays one value in the store, and one read fetches it.

use super::TieredKeyspace;
use super::pages::PAGES_MIN;
use crate::keyspace::Key;
use crate::value::string::{PagedString, TAG_STRING_EDITED};
use crate::value::{Value, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_seam::cold::Refusal;

impl TieredKeyspace<'_> {
    /// Splits the string at `key` into pages if it is long and has a copy in the store. That does not count as a change.
    pub fn split_fetched_string(&mut self, db: DbIndex, key: &Key<'_>) {
        let tier = &*self.tier;
        let Some(entry) = self.keyspace.peek_db(db).peek(key) else {
            return;
        };
        let Some(Value::String(text)) = object_in_memory(entry) else {
            return;
        };
        if entry.copy().is_none() {
            return;
        }
        let Some(page_bytes) = tier.size_of_new_pages() else {
            return;
        };

        // Splitting drops the copy in the store. If the store then refused the pages, the string would be stuck in memory.
        let can_write = matches!(tier.refusal(), None | Some(Refusal::Busy));
        if text.len() / PAGES_MIN < page_bytes || !can_write {
            return;
        }

        let paged = Value::PagedString(Box::new(PagedString::split(text, page_bytes)));
        let store = self.keyspace.db(db).store_mut();
        if let Some(mut entry) = store.find_mut(key.hash, key.bytes) {
            // The tag keeps `value-compression` away from the string.
            entry.set(TAG_STRING_EDITED, paged.into_body());
        }
    }
}
