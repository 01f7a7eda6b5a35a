//! Paging: a large value moves its elements to the cold store a page at a time, and keeps a directory in memory.
//!
//! A page is *cold* if its elements are only in the store. The value decides what a page is, and how it is encoded. The engine
//! decides when pages leave memory. Before a command runs, its row says which pages it needs (`Spec::pages`).
//!
//! Contract:
//! 1. Paging is no change: replies, the digest and the saved items are the same with any pages cold.
//! 2. A value keeps the [`Page`] of elements that it has paged in, until they change. So reading writes nothing.
//! 3. A value never treats a cold element as missing. It panics if a handler touches one.
//! 4. [`Pageable::page_in`] asks for the pages in the order in which the value saves them.
//! 5. A checkpoint keeps pages across restarts and upgrades. So their format is as durable as that of the saved items, and
//!    must not depend on the process or the CPU.

use super::{DirectoryWriter, Draft};
use crate::cold::Handle;
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// Some bytes in the cold store. They never change, and are removed when the last clone is dropped.
///
/// The store has either the bytes themselves, or a delta that turns another page into them; see [`Draft`].
#[derive(Clone, Debug)]
pub struct Page(Arc<Stored>);

/// The handle and the sizes of a page, for the engine's accounting.
#[derive(Clone, Copy, Debug)]
pub struct PageInfo {
    /// The name of the bytes in the store.
    pub handle: Handle,
    /// The number of these bytes. For a delta, that is less than [`Page::bytes`].
    pub bytes: u32,
    /// See [`PageWriter::write`].
    pub kept_bytes: u32,
}

#[derive(Debug)]
struct Stored {
    info: PageInfo,
    /// The length of the page.
    len: u32,
    /// Set if the store has a delta, which refers to this page.
    base: Option<Page>,
    /// A channel, because lazy freeing drops values on another thread.
    released: Arc<Sender<PageInfo>>,
}

impl Drop for Stored {
    fn drop(&mut self) {
        // This fails only if the store is gone.
        let _ignored = self.released.send(self.info);
    }
}

impl Page {
    /// The bytes of memory that a page takes besides its place in a directory.
    pub const MEMORY_BYTES: usize = 48;

    /// For the engine: a page that sends its `info` to `released` when it is dropped.
    #[must_use]
    pub fn new(info: PageInfo, released: Arc<Sender<PageInfo>>) -> Self {
        Self(Arc::new(Stored {
            info,
            len: info.bytes,
            base: None,
            released,
        }))
    }

    /// For the engine: a page of `len` bytes, which the delta with `info` makes from this page.
    #[must_use]
    pub fn with_delta(&self, info: PageInfo, len: u32) -> Self {
        debug_assert!(self.base().is_none(), "a base is never a delta");
        Self(Arc::new(Stored {
            info,
            len,
            base: Some(self.clone()),
            released: Arc::clone(&self.0.released),
        }))
    }

    /// For the engine: the page that this one is made from, if the store has only a delta.
    #[must_use]
    pub fn base(&self) -> Option<&Self> {
        self.0.base.as_ref()
    }

    /// For the engine: the handles to read for this page. The base comes first, if there is one.
    pub fn handles(&self) -> impl Iterator<Item = Handle> + use<> {
        let base = self.base().map(Self::handle);
        base.into_iter().chain([self.handle()])
    }

    /// The name of the bytes in the store, or of the delta. No other page has the same one.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.0.info.handle
    }

    /// For the engine: what it counts of this page.
    #[must_use]
    pub fn info(&self) -> PageInfo {
        self.0.info
    }

    /// Whether the page has a clone, as after COPY.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// The length of the page in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len as usize
    }
}

/// Takes the pages that a value moves out of memory.
pub trait PageWriter {
    /// The size that pages should have, in bytes (`tiered-page-size`).
    fn page_bytes(&self) -> usize;

    /// Whether the value should free one more page. Call it once for each page.
    fn wants_page(&mut self) -> bool;

    /// Whether the value should consider elements whose [`Page`] it still has, or those without one. A full store wants only the
    /// former, and the write-back before a checkpoint only the latter.
    fn wants_kind(&self, has_page: bool) -> bool;

    /// Stores `bytes`, which are not empty. `None` if the store refuses them: the elements must stay in memory then.
    ///
    /// `kept_bytes` is about the memory that the value keeps for the page while it is cold. When the directories of all values
    /// have used up their share of `maxmemory`, further values are spilled as a whole.
    fn write(&mut self, bytes: &[u8], kept_bytes: usize) -> Option<Page>;

    /// Like [`Self::write`], for the concatenation of `parts`. It saves the caller a copy of a long element.
    fn write_parts(&mut self, parts: &[&[u8]], kept_bytes: usize) -> Option<Page> {
        self.write(&parts.concat(), kept_bytes)
    }

    /// Like [`Self::write`], for a page whose changes `draft` has tracked. It stores only a delta if that is cheaper.
    fn write_changed(&mut self, _draft: &Draft, bytes: &[u8], kept_bytes: usize) -> Option<Page> {
        self.write(bytes, kept_bytes)
    }
}

/// Gives a value the bytes of its cold pages.
pub trait PageReader {
    /// The bytes that were written. `None` if they are not here yet, or cannot be read. The value then goes on to ask for the
    /// other pages that it needs, so that their reads overlap. The engine calls it again, or gives the client an error.
    fn read(&mut self, page: &Page) -> Option<Vec<u8>>;

    /// Like [`Self::read`], for a value that can track the changes of the page. A reader need not offer a draft.
    fn read_with_draft(&mut self, page: &Page) -> Option<(Vec<u8>, Option<Draft>)> {
        Some((self.read(page)?, None))
    }

    /// Whether it is no use to ask for further pages now.
    fn is_full(&self) -> bool;
}

/// A value that can have cold pages. `server/examples/paged_type.rs` shows a type from outside.
pub trait Pageable {
    /// Whether the value should move in pages, because it has about `min_bytes` or more. Otherwise it is spilled as a whole.
    /// Should cost O(1).
    fn is_worth_paging(&self, min_bytes: usize) -> bool;

    /// Whether any page is cold. Must cost O(1).
    fn has_cold_pages(&self) -> bool;

    /// False if [`Self::page_out`] has nothing left to free. That shortens the search for a value to spill. Must cost O(1).
    fn has_hot_pages(&self) -> bool {
        true
    }

    /// Frees pages while `out` wants them. Returns whether it has freed any.
    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool;

    /// Asks for all cold pages, until `from` is full, and takes in those that it gets.
    fn page_in(&mut self, from: &mut dyn PageReader);

    /// Saves the value for a checkpoint without reading a page; [`ModuleType::load_directory`](super::ModuleType) loads it. All
    /// clients wait meanwhile. Returns false if the type cannot do that: each checkpoint then reads and saves all its elements.
    fn save_directory(&self, _out: &mut dyn DirectoryWriter) -> bool {
        false
    }

    /// For the erasure of deleted elements: drops all [`Draft`]s, and shows the pages that the value has, hot or cold, from
    /// `position` on. The first position is 0. `visit` may replace a page by one with the same bytes. If it returns false, the
    /// value may stop, and returns the position of the next page. `None` if no page is left.
    ///
    /// The default shows copies of the pages in the directory, or else of the cold pages. So a type must implement this if it uses
    /// drafts, or keeps hot pages without a directory. Otherwise erasures fail.
    fn visit_pages(
        &mut self,
        _position: u64,
        visit: &mut dyn FnMut(&mut Page) -> bool,
    ) -> Option<u64> {
        let mut shown = ShownPages(visit, Vec::new());
        if !self.save_directory(&mut shown) {
            self.page_in(&mut shown);
        }
        None
    }
}

/// Shows each page to a visitor, and discards the other bytes of a directory.
struct ShownPages<'v>(&'v mut dyn FnMut(&mut Page) -> bool, Vec<u8>);

impl DirectoryWriter for ShownPages<'_> {
    fn page(&mut self, page: &Page) {
        self.0(&mut page.clone());
    }

    fn elements(&mut self, _: &[u8], _: usize) {}

    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.1
    }
}

impl PageReader for ShownPages<'_> {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.page(page);
        None
    }

    fn is_full(&self) -> bool {
        false
    }
}
