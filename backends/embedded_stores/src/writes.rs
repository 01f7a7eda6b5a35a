//! The values and removals that the library does not have yet, and the decision when to write them.
//!
//! There are two batches of values: the thread writes one while the other one fills. A batch whose write has failed
//! stays in memory, and is written again.

use crate::records::Records;
use crate::table::Place;
use crate::threads::Write;
use dovetail_base::Micros;
use dovetail_seam::cold::{ColdError, ColdResult};
use std::collections::VecDeque;
use std::sync::Arc;

/// A batch is full at this size, or at `1 / BATCHES_PER_LIMIT` of the limit for the disk if that is less.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// The file needs room for a few batches beside the values, so a batch is a small part of the limit for the disk.
const BATCHES_PER_LIMIT: u64 = 32;
/// A write includes this many removals, and two more for each of its values. So removals keep up with new values, and
/// many removals do not delay them for long.
const REMOVALS_PER_WRITE: usize = 1024;
/// How long a batch that is not full waits for more values. Each write also rewrites a path of the tree.
const DELAY: Micros = Micros::from_millis(20);
/// The pause after a failed write.
const RETRY: Micros = Micros::from_millis(500);

/// The changes on their way to the library.
#[derive(Debug)]
pub(crate) struct Writes {
    /// The batch that takes new values.
    pub(crate) filling: Records,
    /// The batch that is being written, or whose write has failed.
    sealed: Option<Arc<Records>>,
    /// The values that were removed and are still in the library, in the order in which they are removed there.
    removed: VecDeque<Place>,
    /// While the thread writes: how many of `removed` it removes.
    running: Option<usize>,
    /// Why the last write has failed.
    pub(crate) failure: Option<ColdError>,
    /// When the next write starts, even if its batch is not full.
    due: Micros,
    batch_bytes: usize,
    /// The key of the next value.
    pub(crate) next_key: u64,
    /// The library has all values whose keys are below this one. Later values are in `sealed` and `filling`.
    pub(crate) written_end: u64,
}

impl Writes {
    pub(crate) fn new() -> Self {
        Self {
            filling: Records::default(),
            sealed: None,
            removed: VecDeque::new(),
            running: None,
            failure: None,
            due: Micros::NEVER,
            batch_bytes: BATCH_BYTES_MAX,
            next_key: 0,
            written_end: 0,
        }
    }

    /// Adapts the size of batches to the limit for the disk.
    pub(crate) fn set_limit(&mut self, bytes: u64) {
        let share = usize::try_from(bytes / BATCHES_PER_LIMIT).unwrap_or(usize::MAX);
        self.batch_bytes = match bytes {
            0 => BATCH_BYTES_MAX,
            _ => share.clamp(1, BATCH_BYTES_MAX),
        };
    }

    pub(crate) fn is_batch_full(&self) -> bool {
        self.filling.size() >= self.batch_bytes
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.filling.size() + self.sealed.as_deref().map_or(0, Records::size)
    }

    /// The record of `key`, if it is not written yet.
    pub(crate) fn get(&self, key: u64) -> Option<&[u8]> {
        let sealed = || self.sealed.as_ref()?.get(key);
        (key >= self.written_end).then(|| self.filling.get(key).or_else(sealed))?
    }

    /// The records that are not written yet, from the key `from` on.
    pub(crate) fn iter_from(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let batches = self.sealed.as_deref().into_iter().chain([&self.filling]);
        batches.flat_map(move |batch| batch.iter_from(from))
    }

    /// Notes that a value was removed. Returns false if it never reaches the library.
    pub(crate) fn remove(&mut self, place: Place) -> bool {
        let is_in_library = !self.filling.forget(place.key);
        if is_in_library {
            self.removed.push_back(place);
        }
        is_in_library
    }

    /// When [`Self::start`] should be called. `is_urgent` says that the store is busy until then.
    pub(crate) fn due(&mut self, now: Micros, is_urgent: bool) -> Micros {
        let is_empty = self.waiting_bytes() == 0 && self.removed.is_empty();
        if self.running.is_some() || is_empty {
            return Micros::NEVER;
        }
        let pause = match self.failure {
            Some(_) => RETRY,
            None if is_urgent || self.removed.len() > REMOVALS_PER_WRITE => Micros(0),
            None => DELAY,
        };
        self.due = self.due.min(now.plus(pause));
        self.due
    }

    /// The next write for the thread; `None` while one is running.
    pub(crate) fn start(&mut self) -> Option<Write> {
        if self.running.is_some() {
            return None;
        }

        let filling = &mut self.filling;
        let batch = self
            .sealed
            .get_or_insert_with(|| Arc::new(std::mem::take(filling)));

        // Two more removals per new value let the removals keep up with the puts.
        let mut removals_max = REMOVALS_PER_WRITE + 2 * batch.count();
        if self.failure.is_some() {
            // The disk may be full, so the batch may need the space of all removed values. The removals come before
            // the batch: those of values in the batch must wait, and go to the end of the queue.
            removals_max = usize::MAX;
            self.removed
                .make_contiguous()
                .sort_by_key(|place| place.key >= self.written_end);
        }

        // Remove only values that the library has already: those with keys below `written_end`.
        let written = self.removed.iter().map(|place| place.key);
        let written = written.take_while(|&key| key < self.written_end);
        let removals: Vec<u64> = written.take(removals_max).collect();
        self.running = Some(removals.len());
        // The write starts now, so clear its deadline.
        self.due = Micros::NEVER;
        let batch = Arc::clone(batch);
        Some(Write { removals, batch })
    }

    /// Takes the result of the running write. Calls `freed` for each value that it has removed from the library.
    pub(crate) fn finish(&mut self, result: ColdResult<()>, freed: impl FnMut(Place)) {
        let removals = self.running.take().unwrap_or(0);
        self.failure = result.err();
        if self.failure.is_some() {
            return;
        }
        self.written_end += self.sealed.take().map_or(0, |batch| batch.count() as u64);
        self.removed.drain(..removals).for_each(freed);
        if self.removed.is_empty() {
            self.removed.shrink_to(REMOVALS_PER_WRITE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::TRAILER_BYTES;
    use dovetail_seam::cold::Handle;

    #[test]
    fn write_after_a_failure_removes_all_that_the_library_has() {
        const WRITTEN: u64 = 3 * REMOVALS_PER_WRITE as u64;
        let mut writes = Writes::new();
        writes.written_end = WRITTEN;
        writes.next_key = WRITTEN + 1;
        writes
            .filling
            .push_value(WRITTEN, TRAILER_BYTES + 1, Handle(0), &[b"x"]);
        writes.start().unwrap();
        writes.finish(
            Err(ColdError::new(
                dovetail_seam::error::ErrorKind::NoSpace,
                "the disk is full",
            )),
            |_| {},
        );
        // The value in the failed batch is removed first.
        for key in (0..=WRITTEN).rev() {
            writes.remove(Place { key, len: 1 });
        }
        let removals = writes.start().unwrap().removals;
        assert!(removals.into_iter().eq((0..WRITTEN).rev()));
        writes.finish(Ok(()), |place| assert!(place.key < WRITTEN));
        assert_eq!(writes.start().unwrap().removals, [WRITTEN]);
    }
}
