//! The queue of lazy free: large values that were deleted or overwritten, and wait to be freed.
//!
//! Only the end of an iteration empties the queue, but a replay or a script runs thousands of commands in one. So the queue
//! is bounded where it is filled: whoever makes garbage faster than it is freed pays for it.
//!
//! Invariant: the queue exceeds its bound only by a value that is larger than all others together, and by one run of
//! deletions with no write between them. Such a run takes no new memory, so `UNLINK` of several huge keys is lazy too.

use crate::value::Value;
use std::collections::VecDeque;

/// A deleted value with more allocations than this is freed by a background thread, not by the event loop.
pub const FREED_ON_LOOP_PIECES_MAX: usize = 4096;
/// The queue is full if its values have more bytes than this.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
struct Waiting {
    value: Value,
    /// The memory of the value when it was queued.
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Discarded {
    /// The values for the background thread are at the front, and the event loop frees from the back.
    values: VecDeque<Waiting>,
    bytes: usize,
    /// The number of writes at the beginning of the current run of deletions.
    writes_before_run: u64,
    /// Whether the queue was full then.
    was_full: bool,
}

impl Discarded {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Queues a value, or frees it at once if the queue is full. `writes` counts all changes that can take memory.
    pub(super) fn add_or_free(&mut self, value: Value, writes: u64) {
        let is_full = self.bytes > BYTES_MAX;
        if writes != self.writes_before_run {
            self.writes_before_run = writes;
            self.was_full = is_full;
        }

        // The client that unlinks a huge value must not stall the server because others have filled the queue.
        if is_full && self.was_full && value.estimated_memory() <= self.bytes {
            drop(value);
        } else {
            self.add(value);
        }
    }

    /// Queues a value, whether or not the queue is full.
    pub(super) fn add(&mut self, value: Value) {
        let bytes = value.estimated_memory();
        self.bytes += bytes;
        if value.free_effort() > FREED_ON_LOOP_PIECES_MAX {
            self.values.push_front(Waiting { value, bytes });
        } else {
            self.values.push_back(Waiting { value, bytes });
        }
    }

    /// Frees up to `budget` allocations. Returns how many values it finished.
    pub(super) fn free_some(&mut self, budget: &mut u32) -> u64 {
        let mut gone = 0;
        while *budget > 0
            && let Some(Waiting { value, bytes }) = self.values.back_mut()
        {
            value.drain(budget);
            debug_assert!(
                *budget == 0 || value.free_effort() == 0,
                "a value can neither be destroyed nor uses up the budget: this would never end"
            );
            if value.free_effort() == 0 {
                self.bytes -= *bytes;
                self.values.pop_back();
                gone += 1;
            }
        }
        self.release_slots();
        gone
    }

    /// Hands the values at the front that have more than `allocations` allocations to `take`. Returns their number.
    pub(super) fn offload(&mut self, allocations: usize, take: &mut dyn FnMut(Box<Value>)) -> u64 {
        let is_large = |waiting: &mut Waiting| waiting.value.free_effort() > allocations;
        let mut given = 0;
        while let Some(Waiting { value, bytes }) = self.values.pop_front_if(is_large) {
            self.bytes -= bytes;
            take(Box::new(value));
            given += 1;
        }
        self.release_slots();
        given
    }

    /// A long run of deletions must not leave its capacity behind.
    fn release_slots(&mut self) {
        if self.values.is_empty() {
            self.values = VecDeque::new();
        }
    }
}
