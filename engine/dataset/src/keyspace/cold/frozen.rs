//! A paged value as it was when a snapshot began. It shares its pages with the live value, which may go on changing.

use super::{Tier, new_scratch, paged_value};
use crate::keyspace::Entry;
use crate::value::Value;
use dovetail_memory::{Lookup, Store, heap_bytes};
use dovetail_seam::cold::Handle;
use dovetail_seam::value_type::{Page, PageReader};
use std::cell::Cell;
use std::rc::Rc;

/// At most this many pages are read ahead.
const PAGES_AHEAD: usize = 128;
/// The next part is written when this many pages have arrived. If it needs more, it reads them
/// while all clients wait.
const PAGES_PER_PART: usize = 32;

/// A copy of the record of a paged value, which a snapshot writes in parts.
#[derive(Debug)]
pub struct FrozenValue {
    tier: Rc<Tier>,
    /// Has the one record.
    store: Store<Value>,
    key: Box<[u8]>,
    /// The cold pages, in the order in which they are written.
    pages: Vec<Page>,
    /// The reads of the pages before this one have been started.
    started: usize,
    /// The last page that was read ahead twice. If that fails too, a blocking read gets the reason.
    repeated: Option<usize>,
    memory: usize,
}

/// A reader that reads nothing, and collects the pages that a value asks for.
struct Listing(Vec<Page>);

impl PageReader for Listing {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.0.push(page.clone());
        None
    }

    fn is_full(&self) -> bool {
        false
    }
}

impl FrozenValue {
    /// Copies the directory and the hot elements of `entry`. `None` if it has no cold pages.
    #[must_use]
    pub fn of(tier: &Rc<Tier>, entry: Entry<'_>) -> Option<Self> {
        let mut value = paged_value(entry)?.exact_copy();
        let mut listing = Listing(Vec::new());
        value.page_in(&mut listing);
        let memory = value.memory() + heap_bytes(listing.0.capacity() * size_of::<Page>());

        // The clock of the copy stands still, so that all its parts hide the same expired elements.
        let clock = Rc::new(Cell::new(entry.now_ms()));
        let mut store = new_scratch(&tier.limits.borrow(), clock);
        if let Lookup::Vacant(vacant) = store.entry(0, entry.key()) {
            vacant.insert(entry.tag(), value.into_body(), entry.expire_time());
        }

        Some(Self {
            tier: Rc::clone(tier),
            memory: memory + store.total_memory(),
            store,
            key: entry.key().into(),
            pages: listing.0,
            started: 0,
            repeated: None,
        })
    }

    /// The record.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the store has this one record")]
    pub fn entry(&self) -> Entry<'_> {
        self.store.find(0, &self.key).expect("it was inserted")
    }

    /// The bytes of memory that the copy takes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }

    /// Reads ahead, after `written` pages have been written. Returns false if the next part should wait: the store wakes the
    /// event loop then.
    pub fn read_ahead(&mut self, written: usize) -> bool {
        // The cache drops the pages while the receiver of the value is slow.
        let is_lost =
            |handle: Handle| !self.tier.is_cached(handle) && !self.tier.is_reading(handle);
        if written < self.started
            && self.pages[written].handles().any(is_lost)
            && self.repeated.replace(written) != Some(written)
        {
            self.started = written;
        }

        let end = self.end_of_read_ahead(written);
        let first = self.started.clamp(self.pages.len().min(written), end);
        for page in &self.pages[first..end] {
            self.tier.prefetch_page(page);
        }
        self.started = end;
        self.awaited(written).is_none()
    }

    /// The index of the first page that is too far ahead to be read, after `written` pages have been written.
    fn end_of_read_ahead(&self, written: usize) -> usize {
        let mut bytes = 0;
        for (index, page) in self.pages.iter().enumerate().skip(written) {
            if index - written == PAGES_AHEAD || bytes >= self.tier.ahead_bytes() {
                return index;
            }
            bytes += page.bytes() as u64;
        }
        self.pages.len()
    }

    /// Prepares to write the value once more.
    pub const fn rewind(&mut self) {
        self.started = 0;
        self.repeated = None;
    }

    /// A running read that the next part should wait for, after `written` pages have been written.
    #[must_use]
    pub fn awaited(&self, written: usize) -> Option<Handle> {
        let next = self.pages.get(written..)?.iter().take(PAGES_PER_PART);
        next.rev().find_map(|page| self.tier.running_read(page))
    }

    /// The tier that has the pages.
    #[must_use]
    pub const fn tier(&self) -> &Rc<Tier> {
        &self.tier
    }
}
