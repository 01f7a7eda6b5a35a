//! The stages' access to the store: it reads and writes their pages, and ends the slice when its work is used up.

use crate::keyspace::cold::{PageSpill, Pause, Slices, Tier};
use dovetail_seam::cold::{ColdError, Refusal};
use dovetail_seam::value_type::{Page, PageWriter as _};
use std::rc::Rc;

/// The bounds for the buffer of a sort. Sorting the largest takes a few milliseconds, in one step.
const BUFFER_BYTES_MIN: usize = 16 << 10;
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// A buffer has this many blocks, and a merge reads this many runs at once.
const BLOCKS_PER_BUFFER: usize = 128;
/// Each page takes memory in the index of the store, so a small buffer has fewer blocks instead of smaller ones.
const BLOCK_BYTES_MIN: usize = 2 << 10;
/// A step counts as at least this many bytes, so that many tiny ones end a slice too.
const STEP_BYTES_MIN: usize = 256;

/// Why an external operation has no result yet, or none at all.
#[derive(Debug)]
pub enum Stop {
    /// The slice is over.
    Pause(Pause),
    /// The store must first write the pages that it has.
    StoreIsBusy,
    /// The store is full or has failed.
    NoRoom,
    /// A page cannot be read.
    Unreadable {
        /// The index of its input. `None` for a temporary page.
        input: Option<usize>,
        /// The error of the store.
        error: ColdError,
    },
    /// An element has no [number](super::SortKey::Number) to sort by.
    NotANumber,
    /// The result must stay [in memory](super::Target::Memory), and does not fit.
    TooLarge,
}

/// The result of a piece of work that can be stopped.
pub(super) type Stoppable<T> = Result<T, Stop>;

/// The store and the time of the present slice.
#[derive(Debug)]
pub(super) struct Scratch {
    tier: Rc<Tier>,
    slices: Slices,
    /// How many bytes a sort collects before it writes them.
    pub(super) buffer_bytes: usize,
    /// The size of a temporary page.
    pub(super) block_bytes: usize,
}

impl Scratch {
    pub(super) fn new(tier: &Rc<Tier>) -> Self {
        let buffer_bytes = usize::try_from(tier.work_bytes())
            .unwrap_or(usize::MAX)
            .clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        Self {
            tier: Rc::clone(tier),
            slices: Slices::new(tier),
            buffer_bytes,
            block_bytes: (buffer_bytes / BLOCKS_PER_BUFFER).max(BLOCK_BYTES_MIN),
        }
    }

    pub(super) fn begin_slice(&mut self, may_pause: bool) {
        self.slices.begin(may_pause);
    }

    /// Reports the memory of all buffers, which does not count towards `maxmemory`.
    pub(super) fn set_memory(&mut self, bytes: usize) {
        self.slices.set_memory(bytes);
    }

    /// The size of the pages of a new value.
    pub(super) fn page_bytes(&self) -> usize {
        PageSpill::waiting(&self.tier).page_bytes()
    }

    /// Counts the work on `bytes` that follows, unless the slice is over.
    pub(super) fn spend(&mut self, bytes: usize) -> Stoppable<()> {
        if self.slices.spend(bytes.max(STEP_BYTES_MIN)) {
            Ok(())
        } else {
            Err(Stop::Pause(Pause::Turn))
        }
    }

    /// The bytes of `page`. If the slice ends first, starts to read the `upcoming` pages, which begin with this one.
    pub(super) fn read<'p>(
        &mut self,
        page: &Page,
        input: Option<usize>,
        upcoming: impl Iterator<Item = &'p Page>,
    ) -> Stoppable<Vec<u8>> {
        match self.slices.read(page) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => Err(Stop::Pause(self.slices.pause(upcoming))),
            Err(error) => Err(Stop::Unreadable { input, error }),
        }
    }

    /// Starts to read a page that is needed soon. Work that cannot pause would never see the end of that read.
    pub(super) fn prefetch(&self, page: &Page) {
        if self.slices.may_pause() {
            self.tier.prefetch_page(page);
        }
    }

    /// A writer for pages of about `bytes`, unless the slice is over or the store is busy.
    pub(super) fn writer(&mut self, bytes: usize) -> Stoppable<PageSpill<'_>> {
        // In a child forked for SCRIPT DEBUG, the store belongs to the parent.
        if self.tier.is_debug_child.get() {
            return Err(Stop::NoRoom);
        }
        if self.slices.may_pause() && self.tier.refusal() == Some(Refusal::Busy) {
            return Err(Stop::StoreIsBusy);
        }
        self.spend(bytes)?;
        Ok(PageSpill::waiting(&self.tier))
    }

    /// Stores a temporary page.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Stoppable<Page> {
        let page = self.writer(bytes.len())?.write(bytes, 0);
        page.ok_or(Stop::NoRoom)
    }
}
