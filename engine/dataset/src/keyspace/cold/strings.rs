//! Decides which strings move to the store in pages, and how large the pages are.
//!
//! Pages make a small change cheap, but each page is one more read for GET. So the more likely a string is to be used as a
//! whole, the later it is split and the larger its pages are. With the default `tiered-page-size`:
//!
//! | the string | is split | from | into pages of |
//! | --- | --- | --- | --- |
//! | was edited in place | when it is spilled | 128 KB | 4 KB |
//! | was set as a whole | when it is spilled | 1 MB | 8 KB, and 16 KB from 2 MB on |
//! | was spilled as a whole | when a command has fetched it for a part | 128 KB | 4 KB |
//! | gets more than 1 MB of padding | at once | | 4 KB |
//! | is padded while memory has no room for its copies | at once | 1 MB | 4 KB |

mod building;
mod reading;

pub use building::{Built, StringBuilder};
pub use reading::{FrozenString, FrozenStrings, Loaded, UnreadableString};

use super::pages::{DirectoryUse, PAGES_MIN};
use super::{PageFetch, ReadMode, Tier, TieredKeyspace};
use crate::keyspace::{Db, Entry, Key};
use crate::value::string::{
    PagedString, SPARSE_ZERO_BYTES, StringRef, TAG_STRING_EDITED, body_of_paged,
};
use crate::value::{Value, object_in_memory};
use bytes::Bytes;
use dovetail_base::DbIndex;
use dovetail_memory::Locator;
use dovetail_seam::cold::{ColdResult, Refusal, VALUE_BYTES_MAX};
use dovetail_seam::value_type::Pageable as _;

/// A string with fewer pages moves as a whole, unless a command has used a part of it.
const WHOLE_PAGES_MIN: usize = 256;

/// The size of the pages of a string of `len` bytes that is written as a whole. `page_bytes` is `tiered-page-size`.
const fn large_page_bytes(len: usize, page_bytes: usize) -> usize {
    match len / WHOLE_PAGES_MIN / page_bytes {
        0 => page_bytes,
        1 => 2 * page_bytes,
        _ => 4 * page_bytes,
    }
}

impl Tier {
    /// Whether a string was ever split. If not, commands need not look for paged strings.
    #[inline]
    pub fn has_split_strings(&self) -> bool {
        self.has_split_strings.get()
    }

    /// The size of the pages into which the value of `entry` is split when it is spilled. `None` if it is no string, has pages
    /// already, or moves as a whole.
    pub(super) fn page_bytes_at_spill(&self, entry: Entry<'_>) -> Option<usize> {
        let Value::String(text) = object_in_memory(entry)? else {
            return None;
        };
        let page_bytes = self.configured_page_bytes()?;
        let pages = text.len() / page_bytes;
        if pages < PAGES_MIN || !self.has_disk_space_for(text.len()) {
            return None;
        }

        if entry.tag() == TAG_STRING_EDITED && self.has_room_for(DirectoryUse::LargeValue) {
            return Some(page_bytes);
        }

        let is_worth_it = pages >= WHOLE_PAGES_MIN && self.has_room_for(DirectoryUse::WholeString);
        let has_no_choice = text.len() + entry.key().len() + page_bytes >= VALUE_BYTES_MAX;
        (is_worth_it || has_no_choice).then(|| large_page_bytes(text.len(), page_bytes))
    }

    /// Whether the store can take `bytes` more, even if they do not compress. A split string frees its memory only after its last
    /// page, so one that does not fit would fill the store in vain.
    fn has_disk_space_for(&self, bytes: usize) -> bool {
        // The store is full at two thirds of its limit.
        let max_disk = self.max_disk.get();
        max_disk == 0 || self.sizes().live_bytes + bytes as u64 <= max_disk / 3 * 2
    }

    /// Splits the movable string at `locator` into pages of `page_bytes`. That does not count as a change.
    pub(super) fn split_string(&self, db: &mut Db, locator: Locator, page_bytes: usize) {
        if let Some(value) = db.store_mut().object_to_page(locator, None)
            && let Value::String(text) = value
        {
            self.has_split_strings.set(true);
            let paged = PagedString::split(std::mem::take(&mut **text), page_bytes);
            *value = Value::PagedString(Box::new(paged));
        }
    }

    /// All bytes of `text`, which keeps its cold pages. All clients wait for the disk.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn read_string(&self, text: &PagedString) -> ColdResult<Bytes> {
        let mut copy = text.clone();
        let mut fetch = PageFetch::new(self, ReadMode::Blocking);
        copy.page_in(&mut fetch);
        match fetch.failure {
            Some(error) => Err(error),
            None => Ok(copy.whole().clone()),
        }
    }

    /// A string of `len` zeros that take no memory. `None` if they are too few for that, or if paging is off.
    pub fn sparse_string(&self, len: usize) -> Option<PagedString> {
        let page_bytes = self.page_bytes_for_padding(len)?;
        self.has_split_strings.set(true);
        Some(PagedString::zeros(len, page_bytes))
    }

    /// The size of the pages of a string that gets this many `zeros` as padding. `None` if it should stay whole.
    pub fn page_bytes_for_padding(&self, zeros: usize) -> Option<usize> {
        self.configured_page_bytes()
            .filter(|_| zeros > SPARSE_ZERO_BYTES)
    }
}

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
        if text.len() / PAGES_MIN >= page_bytes && can_write {
            self.split_for_edit(db, key, page_bytes);
        }
    }

    /// Splits the hot string at `key` into pages of `page_bytes`, and marks it as edited. The string must be long, or the
    /// caller must make it so.
    pub fn split_for_edit(&mut self, db: DbIndex, key: &Key<'_>, page_bytes: usize) {
        let store = self.keyspace.db(db).store_mut();
        let Some(mut entry) = store.find_mut(key.hash, key.bytes) else {
            return;
        };
        let Some(text) = StringRef::of(entry.as_ref()).map(|text| text.to_bytes()) else {
            return;
        };

        self.tier.has_split_strings.set(true);
        let paged = PagedString::split(text, page_bytes);
        entry.set(TAG_STRING_EDITED, body_of_paged(paged));
    }
}
