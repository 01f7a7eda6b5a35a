//! The sends that always complete: first with their result, and then with a notification if they are zero-copy.
//!
//! Invariant: a reply is neither changed nor freed before the last completion of its request. The kernel sends from
//! its pages until then, so the peer would get whatever the allocator had put there next.

use super::REPORTED;
use super::in_flight::{FinishedSend, TrySend, split_result};
use super::slots::Slots;
use crate::sys::cpus::spawn_background;
use crate::sys::ring_source::RingSource;
use dovetail_resp::ReplyBuf;
use io_uring::{IoUring, cqueue};
use std::io::ErrorKind;
use std::mem::ManuallyDrop;

/// The reported sends whose last completion is still to come.
pub(super) struct ReportedSends<S> {
    /// It lives as long as the sends, because they may read its memory.
    pub(super) source: S,
    pub(super) sends: Slots<TrySend>,
}

impl<S: RingSource> ReportedSends<S> {
    pub(super) const fn new(source: S) -> Self {
        Self {
            source,
            sends: Slots::new(),
        }
    }

    /// Processes a completion. Returns the result of the send, unless this is its notification, and the reply, if the
    /// kernel has released it and nothing of it is left to send.
    pub(super) fn complete(
        &mut self,
        entry: &cqueue::Entry,
    ) -> (Option<FinishedSend>, Option<ReplyBuf>) {
        let slot = u32::try_from(entry.user_data() & !REPORTED).expect("slots have 32 bits");
        self.source.on_completion(slot, entry);
        if cqueue::notif(entry.flags()) {
            return (None, Some(self.sends.remove(slot).reply));
        }

        let TrySend { token, reply, .. } = self.sends.get(slot);
        let (sent, errno) = split_result(entry.result());
        let is_whole = sent == reply.len();
        let token = *token;
        let (unfinished, released) = match (is_whole, cqueue::more(entry.flags())) {
            (true, true) => (ReplyBuf::new(), None),
            (true, false) => (ReplyBuf::new(), Some(self.sends.remove(slot).reply)),
            (false, true) => (copy_of(reply), None),
            (false, false) => (self.sends.remove(slot).reply, None),
        };
        let finished = FinishedSend {
            token,
            reply: unfinished,
            sent: if is_whole { 0 } else { sent },
            errno,
        };
        (Some(finished), released)
    }

    /// Closes `ring`, on which only notifications may be still to come. Those cannot be cancelled, and a peer that does
    /// not read delays them without limit. So a thread waits for them.
    pub(super) fn close(self, ring: IoUring) {
        if self.sends.is_empty() {
            return drop(ring);
        }

        // If the thread cannot start or wait, the replies must be leaked.
        let mut this = ManuallyDrop::new(self);
        let free_when_released = move || {
            if this.await_notifications(ring).is_ok() {
                drop(ManuallyDrop::into_inner(this));
            }
        };
        let _detached = spawn_background("ring-close", Box::new(free_when_released));
    }

    fn await_notifications(&mut self, mut ring: IoUring) -> std::io::Result<()> {
        while !self.sends.is_empty() {
            if let Err(error) = ring.submit_and_wait(1)
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error);
            }
            for entry in ring.completion() {
                if entry.user_data() & REPORTED == REPORTED {
                    self.complete(&entry);
                }
            }
        }
        Ok(())
    }
}

/// A reply that the poller may queue and free while the kernel still reads `reply`. Shared values are not copied.
#[cold]
fn copy_of(reply: &ReplyBuf) -> ReplyBuf {
    let mut copy = ReplyBuf::new();
    copy.append_copy(reply);
    copy.charge_like(reply);
    copy
}
