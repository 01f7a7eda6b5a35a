//! The queue of lazy free: large values that were deleted or overwritten, and wait to be freed.
//!
//! Only the end of an iteration empties the queue, but a replay or a script runs thousands of commands in one. So the queue
//! is bounded where it is filled: whoever makes garbage faster than it is freed pays for it.
//!
//! Values for the background thread have a queue of their own, which is emptied in every iteration. So a huge `UNLINK` stays
//! lazy however many smaller values wait.
//!
//! Invariant: a queue exceeds its bound only by a value that is larger than all others together, and by one run of
//! deletions with no write between them. Such a run takes no new memory, so `UNLINK` of several huge keys is lazy too.

use crate::value::Value;

/// A deleted value with more allocations than this is freed by a background thread, not by the event loop.
pub const FREED_ON_LOOP_PIECES_MAX: usize = 4096;
/// So is one with more bytes than this, because that thread also returns the memory to the system.
const FREED_ON_LOOP_BYTES_MAX: usize = 16 << 20;
/// A queue is full if its values have more bytes than this.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
struct Waiting {
    value: Value,
    /// The memory of the value when it was queued.
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Discarded {
    for_event_loop: Queue,
    /// Without a background thread, the event loop frees these too.
    for_thread: Queue,
}

impl Discarded {
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.for_event_loop.values.len() + self.for_thread.values.len()
    }

    /// Queues a value, or frees it at once if its queue is full. `writes` counts all changes that can take memory.
    pub(super) fn add_or_free(&mut self, value: Value, writes: u64) {
        self.queue_of(&value).add_or_free(value, writes);
    }

    /// Queues a value, whether or not its queue is full.
    pub(super) fn add(&mut self, value: Value) {
        self.queue_of(&value).add(value);
    }

    /// Frees up to `budget` allocations. Returns how many values it finished.
    pub(super) fn free_some(&mut self, budget: &mut u32) -> u64 {
        self.for_event_loop.free_some(budget) + self.for_thread.free_some(budget)
    }

    /// Hands the huge values, and those with more than `allocations` allocations, to `take`. Returns their number.
    pub(super) fn offload(&mut self, allocations: usize, take: &mut dyn FnMut(Box<Value>)) -> u64 {
        let mut given = self.for_thread.offload(allocations, take);
        if allocations < FREED_ON_LOOP_PIECES_MAX {
            given += self.for_event_loop.offload(allocations, take);
        }
        given
    }

    fn queue_of(&mut self, value: &Value) -> &mut Queue {
        if value.free_effort() > FREED_ON_LOOP_PIECES_MAX
            || value.estimated_memory() > FREED_ON_LOOP_BYTES_MAX
        {
            &mut self.for_thread
        } else {
            &mut self.for_event_loop
        }
    }
}

#[derive(Debug, Default)]
struct Queue {
    values: Vec<Waiting>,
    bytes: usize,
    /// The number of writes at the beginning of the current run of deletions.
    writes_before_run: u64,
    /// Whether the queue has been full since then.
    has_stayed_full: bool,
}

impl Queue {
    fn add_or_free(&mut self, value: Value, writes: u64) {
        let is_new_run = std::mem::replace(&mut self.writes_before_run, writes) != writes;
        self.has_stayed_full = self.bytes > BYTES_MAX && (is_new_run || self.has_stayed_full);

        // The client that unlinks a huge value must not stall the server because others have filled the queue.
        if self.has_stayed_full && value.estimated_memory() <= self.bytes {
            drop(value);
        } else {
            self.add(value);
        }
    }

    fn add(&mut self, value: Value) {
        let bytes = value.estimated_memory();
        self.bytes += bytes;
        self.values.push(Waiting { value, bytes });
    }

    fn free_some(&mut self, budget: &mut u32) -> u64 {
        let mut gone = 0;
        while *budget > 0
            && let Some(Waiting { value, bytes }) = self.values.last_mut()
        {
            value.drain(budget);
            debug_assert!(
                *budget == 0 || value.free_effort() == 0,
                "a value can neither be destroyed nor uses up the budget: this would never end"
            );
            if value.free_effort() == 0 {
                self.bytes -= *bytes;
                self.values.pop();
                gone += 1;
            }
        }
        self.release_slots();
        gone
    }

    fn offload(&mut self, allocations: usize, take: &mut dyn FnMut(Box<Value>)) -> u64 {
        let is_large = |waiting: &mut Waiting| {
            waiting.value.free_effort() > allocations || waiting.bytes > FREED_ON_LOOP_BYTES_MAX
        };
        let mut given = 0;
        for Waiting { value, bytes } in self.values.extract_if(.., is_large) {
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
            self.values = Vec::new();
        }
    }
}
