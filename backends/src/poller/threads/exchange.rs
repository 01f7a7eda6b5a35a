//! Hands batches from one thread to another, and wakes the receiver only if it sleeps.
//!
//! Shape: a mailbox holds one batch. The sender appends its own batch and gets an empty one back, usually with
//! reused memory. The receiver takes everything at once. So each holds the lock for a moment, once per iteration.
//! Invariants: a receiver announces that it will sleep, and then checks its mailboxes once more. The lock then
//! guarantees that either the receiver finds the batch, or the sender sees that it sleeps. `tests/model` checks this
//! for all interleavings.

use super::sync::{AtomicBool, Mutex, MutexGuard, Ordering};
use std::sync::PoisonError;

/// A collection that one thread appends to and another thread takes.
pub(super) trait Batch: Default {
    /// Whether the batch is empty.
    fn is_empty(&self) -> bool;
    /// Moves all content of `later` to the end of this batch, and leaves `later` empty.
    fn append(&mut self, later: &mut Self);
    /// The bytes of input or replies that the batch holds.
    fn bytes(&self) -> usize;
}

/// Holds a batch of messages that one thread has sent and another has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Mailbox<B> {
    batch: Mutex<B>,
    /// Set while the mailbox has content, so that the receiver usually need not lock an empty one.
    has_some: AtomicBool,
    /// Set each time the receiver empties the mailbox. [`Self::is_receiver_stalled`] clears it, to detect a hung receiver.
    was_seen: AtomicBool,
}

impl<B: Batch> Mailbox<B> {
    fn lock(&self) -> MutexGuard<'_, B> {
        // Ignore poisoning: a thread that has panicked is detected in another way.
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves all content of `batch` into the mailbox, and leaves `batch` empty.
    pub(super) fn put(&self, batch: &mut B) {
        self.put_up_to(usize::MAX, batch);
    }

    /// Like [`Self::put`], unless `max` bytes or more wait in the mailbox. Returns whether the batch was added.
    pub(super) fn put_up_to(&self, max: usize, batch: &mut B) -> bool {
        let mut waiting = self.lock();
        if waiting.bytes() >= max {
            return false;
        }
        if waiting.is_empty() {
            std::mem::swap(&mut *waiting, batch);
        } else {
            waiting.append(batch);
        }
        self.has_some.store(true, Ordering::Relaxed);
        true
    }

    /// Whether fewer than `max` bytes wait in the mailbox.
    pub(super) fn has_room(&self, max: usize) -> bool {
        self.lock().bytes() < max
    }

    /// Moves the content of the mailbox into the empty `batch`. May miss what was added a moment ago.
    pub(super) fn take(&self, batch: &mut B) -> bool {
        self.has_some.load(Ordering::Relaxed) && self.take_surely(batch)
    }

    /// Like [`Self::take`], but never misses anything.
    pub(super) fn take_surely(&self, batch: &mut B) -> bool {
        debug_assert!(batch.is_empty(), "a batch is dealt with before the next");
        let mut waiting = self.lock();
        std::mem::swap(&mut *waiting, batch);
        self.has_some.store(false, Ordering::Relaxed);
        self.was_seen.store(true, Ordering::Relaxed);
        !batch.is_empty()
    }

    /// Detects a hung receiver: returns true if a batch waits, and the mailbox was not emptied since the last call.
    pub(super) fn is_receiver_stalled(&self) -> bool {
        !self.was_seen.swap(false, Ordering::Relaxed) && self.has_some.load(Ordering::Relaxed)
    }
}

/// Records whether a thread sleeps, so that senders know when to wake it.
#[derive(Debug, Default)]
pub(super) struct Sleeper {
    is_asleep: AtomicBool,
}

impl Sleeper {
    /// Announces that the thread is about to sleep. The thread must check its mailboxes once more after this.
    pub(super) fn begin_sleep(&self) {
        // A `store` would be correct, but the model checker (`tests/model`) lets a concurrent `swap` miss a `store`.
        self.is_asleep.swap(true, Ordering::Relaxed);
    }

    /// Announces that the thread is awake.
    pub(super) fn end_sleep(&self) {
        self.is_asleep.store(false, Ordering::Relaxed);
    }

    /// Whether the caller must wake the thread, after putting something into its mailbox. Only one caller gets true
    /// for each sleep.
    pub(super) fn needs_waking(&self) -> bool {
        self.is_asleep.load(Ordering::Relaxed) && self.is_asleep.swap(false, Ordering::Relaxed)
    }
}
