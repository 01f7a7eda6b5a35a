//! The sends that always complete: first with their result, and then with a notification if they are zero-copy.
//!
//! Invariant: a reply is neither changed nor freed before the last completion of its request. The kernel sends from
//! its pages until then, so the peer would get whatever the allocator had put there next.

use super::REPORTED;
use super::in_flight::{FinishedSend, PIECES, TrySend, split_result};
use super::slots::Slots;
use crate::sys::cpus::spawn_background;
use crate::sys::ring_source::RingSource;
use bytes::Bytes;
use dovetail_resp::ReplyBuf;
use io_uring::{IoUring, cqueue};
use std::io::{ErrorKind, IoSlice};
use std::mem::ManuallyDrop;
use std::sync::Arc;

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

        let TrySend { token, reply, .. } = self.sends.get_mut(slot);
        let (sent, errno) = split_result(entry.result());
        let is_whole = sent == reply.len();
        let is_lent = cqueue::more(entry.flags());
        let token = *token;
        let (unfinished, released) = match (is_whole, is_lent) {
            (true, true) => (ReplyBuf::new(), None),
            (true, false) => (ReplyBuf::new(), Some(self.sends.remove(slot).reply)),
            (false, true) => (share(reply), None),
            (false, false) => (self.sends.remove(slot).reply, None),
        };
        let finished = FinishedSend {
            token,
            reply: unfinished,
            sent: if is_whole { 0 } else { sent },
            errno,
            is_lent,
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

/// Returns a second reply with the same bytes at the same addresses, which the poller may queue and free while the kernel
/// still reads `reply`. The memory and its charge last as long as either.
#[cold]
fn share(reply: &mut ReplyBuf) -> ReplyBuf {
    let whole = Arc::new(std::mem::take(reply));
    let pieces = whole.slices(0, &mut [IoSlice::new(&[]); PIECES]);

    let mut second = ReplyBuf::new();
    for index in 0..pieces {
        let whole = Arc::clone(&whole);
        let piece = Bytes::from_owner(Piece { whole, index });
        reply.splice(piece.clone());
        second.splice(piece);
    }
    second
}

/// One of the slices of a reply that no longer changes.
struct Piece {
    whole: Arc<ReplyBuf>,
    index: usize,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        let mut slices = [IoSlice::new(&[]); PIECES];
        self.whole.slices(0, &mut slices);
        let slice = slices[self.index];
        // SAFETY: the bytes belong to `whole`, which `self` keeps alive. `IoSlice` only cannot lend them for that long.
        unsafe { std::slice::from_raw_parts(slice.as_ptr(), slice.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(reply: &ReplyBuf) -> Vec<*const u8> {
        let mut slices = [IoSlice::new(&[]); PIECES];
        let used = reply.slices(0, &mut slices);
        slices[..used].iter().map(|slice| slice.as_ptr()).collect()
    }

    #[test]
    fn shared_reply_is_not_copied_and_lasts_as_long_as_either_half() {
        let value = Bytes::from(b"value".to_vec());
        let mut reply = ReplyBuf::new();
        reply.tail().extend_from_slice(b"before ");
        reply.splice(value.clone());
        reply.tail().extend_from_slice(b" after");
        let original = addresses(&reply);

        let second = share(&mut reply);
        assert_eq!(addresses(&reply), original);
        assert_eq!(addresses(&second), original);

        drop(second);
        assert_eq!(reply.to_vec(), b"before value after");
        assert!(!value.is_unique());
        drop(reply);
        assert!(value.is_unique());
    }
}
