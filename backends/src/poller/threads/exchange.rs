//! Hands batches from one thread to another, and wakes the other one only if it sleeps.
//!
//! Shape: a mailbox has one batch. The sender adds its own to it and gets an empty one back, mostly with memory that
//! was used before. The receiver takes all of it at once. So both hold the lock for a moment, once a turn.
//! Invariants: a receiver that sleeps has looked into its mailboxes after it said so. Then the lock makes sure that
//! either it has found the batch, or the sender sees that it sleeps. `tests/model` checks it for all orders in which
//! the processors may do that.

use super::sync::{AtomicBool, Mutex, MutexGuard, Ordering};
use std::sync::PoisonError;

/// Something that one thread adds to, and another one takes.
pub(super) trait Batch: Default {
    /// Whether there is nothing to tell.
    fn is_empty(&self) -> bool;
    /// Moves everything of `later` to the end, and leaves it empty.
    fn append(&mut self, later: &mut Self);
    /// The bytes of connections in the batch.
    fn bytes(&self) -> usize;
}

/// A batch on its way to another thread.
#[derive(Debug, Default)]
pub(super) struct Mailbox<B> {
    batch: Mutex<B>,
    /// Saves the receiver the lock of most empty mailboxes.
    has_some: AtomicBool,
    /// The receiver has looked into the mailbox since the last [`Self::is_left`].
    was_seen: AtomicBool,
}

impl<B: Batch> Mailbox<B> {
    fn lock(&self) -> MutexGuard<'_, B> {
        // A sender that has failed says so in another way.
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds everything of `batch`, and leaves it empty.
    pub(super) fn put(&self, batch: &mut B) {
        self.put_up_to(usize::MAX, batch);
    }

    /// Like [`Self::put`], unless the receiver has left `max` bytes or more. Returns whether the batch was taken.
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

    /// Whether the receiver has left less than `max` bytes.
    pub(super) fn has_room(&self, max: usize) -> bool {
        self.lock().bytes() < max
    }

    /// Takes everything into `batch`, which is empty. May overlook what was put in a moment ago.
    pub(super) fn take(&self, batch: &mut B) -> bool {
        self.has_some.load(Ordering::Relaxed) && self.take_surely(batch)
    }

    /// Like [`Self::take`], but overlooks nothing.
    pub(super) fn take_surely(&self, batch: &mut B) -> bool {
        debug_assert!(batch.is_empty(), "a batch is dealt with before the next");
        let mut waiting = self.lock();
        std::mem::swap(&mut *waiting, batch);
        self.has_some.store(false, Ordering::Relaxed);
        self.was_seen.store(true, Ordering::Relaxed);
        !batch.is_empty()
    }

    /// Whether there is a batch, and the receiver has taken nothing since the last call.
    pub(super) fn is_left(&self) -> bool {
        !self.was_seen.swap(false, Ordering::Relaxed) && self.has_some.load(Ordering::Relaxed)
    }
}

/// Tells whether a thread sleeps, and wakes it.
#[derive(Debug, Default)]
pub(super) struct Sleeper {
    is_asleep: AtomicBool,
}

impl Sleeper {
    /// The thread will sleep, unless it now finds something in its mailboxes.
    pub(super) fn begin_sleep(&self) {
        // A `store` would do too, but `tests/model` takes it for possible that a `swap` overwrites it unseen.
        self.is_asleep.swap(true, Ordering::Relaxed);
    }

    /// The thread has woken up, or has found something to do.
    pub(super) fn end_sleep(&self) {
        self.is_asleep.store(false, Ordering::Relaxed);
    }

    /// Whether the caller must wake the thread, after it has put something into a mailbox. One caller is told so.
    pub(super) fn needs_waking(&self) -> bool {
        self.is_asleep.load(Ordering::Relaxed) && self.is_asleep.swap(false, Ordering::Relaxed)
    }
}
