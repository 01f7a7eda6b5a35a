//! Builds a string that can be larger than memory: its first pages go to the store while the later ones are computed.

use super::large_page_bytes;
use crate::keyspace::cold::{PageSpill, Slices, Tier};
use crate::value::string::PagedString;
use dovetail_config::Tiered;
use dovetail_seam::cold::Refusal;
use std::rc::Rc;

/// The state of a [`StringBuilder`] after it has tried to free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Built {
    /// It can take more bytes.
    Ready,
    /// The disk is behind. The store wakes the event loop when it has caught up.
    Waiting,
    /// The store takes no pages, and those in memory exceed [`Tier::whole_bytes_max`].
    Overfull,
}

/// A string that is written from front to end. It belongs to no key yet, and its pages leave the store if it is dropped.
#[derive(Debug)]
pub struct StringBuilder {
    text: PagedString,
    tier: Rc<Tier>,
    /// The offset after the last byte that was written.
    written: usize,
    hot_bytes_max: usize,
    /// Counts the string as a buffer, so that no key is evicted for memory that cannot be spilled yet.
    memory: Slices,
}

impl StringBuilder {
    /// Begins a string of `len` zeros, of which about `hot_bytes_max` bytes may stay in memory.
    #[must_use]
    pub fn new(tier: &Rc<Tier>, len: usize, hot_bytes_max: usize) -> Self {
        let page_bytes = tier.configured_page_bytes();
        let page_bytes = page_bytes.unwrap_or_else(|| Tiered::default().page_size as usize);
        tier.has_split_strings.set(true);

        // In a child forked for SCRIPT DEBUG, the store belongs to the parent.
        let may_store = !tier.is_debug_child.get();
        Self {
            text: PagedString::zeros(len, large_page_bytes(len, page_bytes)),
            tier: Rc::clone(tier),
            written: 0,
            hot_bytes_max: if may_store { hot_bytes_max } else { usize::MAX },
            memory: Slices::new(tier),
        }
    }

    /// Writes `bytes` at `offset`, which is not before the end of the last write.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        debug_assert!(offset >= self.written, "the page may be cold");
        self.text.write(offset, bytes);
        self.written = offset + bytes.len();
    }

    /// Stores finished pages while too many are in memory. Unless the caller `may_pause`, all clients wait if the disk is behind.
    pub fn make_room(&mut self, may_pause: bool) -> Built {
        let out = &mut if may_pause {
            PageSpill::new(&self.tier, usize::MAX)
        } else {
            PageSpill::waiting(&self.tier)
        };
        while self.text.hot_bytes() > self.hot_bytes_max
            && self.text.free_page_before(self.written, out)
        {}
        self.memory.set_memory(self.text.hot_bytes());

        if may_pause && self.is_waiting() {
            Built::Waiting
        } else if self.is_too_hot() && self.text.hot_bytes() as u64 > self.tier.whole_bytes_max() {
            Built::Overfull
        } else {
            Built::Ready
        }
    }

    fn is_too_hot(&self) -> bool {
        self.text.hot_bytes() > self.hot_bytes_max && self.tier.refusal().is_some()
    }

    /// Whether pages should leave memory, and the disk is behind.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.is_too_hot() && self.tier.refusal() == Some(Refusal::Busy)
    }

    /// The finished string.
    #[must_use]
    pub fn finish(self) -> PagedString {
        self.text
    }
}
