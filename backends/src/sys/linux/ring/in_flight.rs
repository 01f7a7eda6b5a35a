//! The memory of requests in flight, and the decoding of their completions.

use super::pool::{Lease, Pool};
use super::reported::ReportedSends;
use super::slots::Slots;
use super::{ACCEPT, CANCELLATION, HELD, REPORTED, TRY_SEND};
use crate::sys::Fd;
use crate::sys::ring_source::RingSource;
use dovetail_resp::{ReplyBuf, SpareBuffers};
use io_uring::cqueue;
use std::io::IoSlice;
use std::os::fd::FromRawFd as _;

/// The maximum number of buffers in one vectored send.
pub(super) const PIECES: usize = 64;
/// Reply buffers larger than this are freed instead of reused.
const REPLY_KEPT_BYTES_MAX: usize = 64 * 1024;

/// A decoded entry of the completion queue: the kernel's result for one request.
#[derive(Debug)]
pub(crate) struct Completion {
    /// The token of the request.
    pub(crate) token: u64,
    /// The request stays active and will complete again.
    pub(crate) has_more: bool,
    /// The result.
    pub(crate) outcome: Outcome,
}

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The kernel's result code; a negative one is an error number.
    Result(i32),
    /// A client was accepted.
    Accepted(Fd),
    /// Bytes were received into the pool.
    Bytes(Lease),
    /// A receive into the caller's buffer has ended.
    Filled(Box<Filled>),
}

/// The result of a reported send, or of a silent one that could not send everything.
#[derive(Debug)]
pub(crate) struct FinishedSend {
    /// The token of the request.
    pub(crate) token: u64,
    /// The reply. It is empty if all of it was sent.
    pub(crate) reply: ReplyBuf,
    /// How many bytes of `reply` were sent.
    pub(crate) sent: usize,
    /// The error number, if the send failed.
    pub(crate) errno: Option<i32>,
    /// The socket refers to the reply's memory until the peer has acknowledged the bytes that were sent.
    pub(crate) is_lent: bool,
}

/// A receive into the caller's buffer that has ended.
#[derive(Debug)]
pub(crate) struct Filled {
    /// The buffer, with the received bytes appended.
    pub(crate) buffer: Vec<u8>,
    /// Number of received bytes; 0 without an error is the end of the stream.
    pub(crate) got: usize,
    /// The error number, if the receive failed.
    pub(crate) errno: Option<i32>,
}

/// The message header of a vectored send, at a fixed address for the kernel.
pub(super) struct Header {
    message: libc::msghdr,
    pieces: Vec<libc::iovec>,
}

// SAFETY: the pointers lead to the header's own vector and to the reply, which moves to another thread with it.
unsafe impl Send for Header {}

impl Header {
    /// Returns the pointer to the message header, to pass to the kernel.
    pub(super) fn message(&self) -> *const libc::msghdr {
        &raw const self.message
    }

    /// Builds the header that sends `reply`, unless that has too many pieces.
    pub(super) fn new(reply: &ReplyBuf) -> Option<Box<Self>> {
        let mut slices = [IoSlice::new(&[]); PIECES];
        let used = reply.slices(0, &mut slices);
        let described: usize = slices[..used].iter().map(|slice| slice.len()).sum();
        if described != reply.len() {
            return None;
        }

        let pieces = slices[..used]
            .iter()
            .map(|slice| libc::iovec {
                iov_base: slice.as_ptr().cast_mut().cast(),
                iov_len: slice.len(),
            })
            .collect();

        // SAFETY: an all-zero message header is a valid one without address, data or control.
        let message: libc::msghdr = unsafe { std::mem::zeroed() };
        let mut header = Box::new(Self { message, pieces });
        header.message.msg_iov = header.pieces.as_mut_ptr();
        // The type of this field depends on the C library.
        header.message.msg_iovlen = u16::try_from(header.pieces.len())
            .unwrap_or(u16::MAX)
            .into();
        Some(header)
    }
}

/// A non-blocking send, with the memory that the kernel reads for it.
pub(super) struct TrySend {
    pub(super) token: u64,
    pub(super) reply: ReplyBuf,
    /// The message header of a vectored send. It is stored only to keep it alive while the kernel reads it.
    pub(super) _header: Option<Box<Header>>,
}

/// The buffer of a large value, kept alive until the kernel completes the receive into it.
pub(super) struct HeldFill {
    pub(super) token: u64,
    pub(super) buffer: Vec<u8>,
}

/// All memory that the kernel may read or write, and the number of requests that use it.
pub(super) struct InFlight<S> {
    pub(super) pool: Pool,
    /// The silent sends of the current batch.
    pub(super) try_sends: Vec<TrySend>,
    pub(super) reported: ReportedSends<S>,
    pub(super) held: Slots<HeldFill>,
    /// The buffers of replies that the kernel has released.
    pub(super) spare: SpareBuffers,
    /// Number of requests whose last completion is still to come, unless that is a notification.
    pub(super) requests_in_flight: usize,
}

impl<S: RingSource> InFlight<S> {
    pub(super) fn new(pool: Pool, source: S) -> Self {
        Self {
            pool,
            try_sends: Vec::new(),
            reported: ReportedSends::new(source),
            held: Slots::new(),
            spare: SpareBuffers::default(),
            requests_in_flight: 0,
        }
    }

    /// Keeps the buffer of a sent reply for reuse.
    pub(super) fn recycle(&mut self, mut reply: ReplyBuf) {
        reply.clear(REPLY_KEPT_BYTES_MAX);
        if self.spare.has_room() && reply.capacity() > 0 {
            self.spare.put(reply);
        }
    }

    /// The indexes of the memory that requests with this token use.
    pub(super) fn held_for(&self, token: u64) -> Vec<u32> {
        self.held
            .iter()
            .filter(|(_, held)| held.token == token)
            .map(|(at, _)| at)
            .collect()
    }

    /// Decodes a completion. Sends go to `sent`; cancellations are ignored.
    #[inline]
    pub(super) fn decode(
        &mut self,
        entry: &cqueue::Entry,
        sent: &mut Vec<FinishedSend>,
    ) -> Option<Completion> {
        let data = entry.user_data();
        let result = entry.result();
        let has_more = cqueue::more(entry.flags());

        // The high bits of the user data give the kind of request. Below `TRY_SEND` (a non-blocking
        // send) and `HELD` (a request that owns memory) is an index; otherwise the caller's token.
        if data == CANCELLATION {
            return None;
        }
        if data & TRY_SEND != 0 {
            sent.extend(self.complete_send(entry));
            return None;
        }

        if !has_more {
            self.requests_in_flight -= 1;
        }
        if data & HELD != 0 {
            return Some(self.complete_fill(data & !HELD, result));
        }

        let outcome = match cqueue::buffer_select(entry.flags()) {
            _ if data & ACCEPT != 0 && result >= 0 => {
                // SAFETY: the kernel has just created the descriptor, and returns it only once.
                Outcome::Accepted(unsafe { Fd::from_raw_fd(result) })
            }
            // The end of a stream (result 0) can take a buffer too.
            Some(buffer) if result >= 0 => {
                let lease = self.pool.lease(buffer, result.cast_unsigned());
                if result == 0 {
                    self.pool.give_back(lease);
                    Outcome::Result(0)
                } else {
                    Outcome::Bytes(lease)
                }
            }
            _ => Outcome::Result(result),
        };
        Some(Completion {
            token: data & !ACCEPT,
            has_more,
            outcome,
        })
    }

    /// Processes a completion of a send. Returns its result, unless the completion is a notification.
    #[inline(never)]
    fn complete_send(&mut self, entry: &cqueue::Entry) -> Option<FinishedSend> {
        let data = entry.user_data();
        if data & REPORTED != REPORTED {
            return Some(self.incomplete_try_send(data & !TRY_SEND, entry.result()));
        }

        let (finished, released) = self.reported.complete(entry);
        self.requests_in_flight -= usize::from(finished.is_some());
        if let Some(reply) = released {
            self.recycle(reply);
        }
        finished
    }

    #[cold]
    fn incomplete_try_send(&mut self, at: u64, result: i32) -> FinishedSend {
        let at = usize::try_from(at).expect("a batch is a vector");
        let over = &mut self.try_sends[at];
        let reply = std::mem::take(&mut over.reply);
        let (sent, errno) = split_result(result);
        FinishedSend {
            token: over.token,
            reply,
            sent,
            errno,
            is_lent: false,
        }
    }

    /// Processes the completion of a receive into the buffer of a large value, and frees its `slot`.
    fn complete_fill(&mut self, slot: u64, result: i32) -> Completion {
        let place = u32::try_from(slot).expect("places are counted with 32 bits");
        let HeldFill { token, mut buffer } = self.held.remove(place);

        let (got, errno) = split_result(result);
        assert!(
            got <= buffer.capacity() - buffer.len(),
            "the kernel stays within the buffer"
        );
        // SAFETY: the kernel has written `got` bytes after the old length.
        unsafe { buffer.set_len(buffer.len() + got) };
        Completion {
            token,
            has_more: false,
            outcome: Outcome::Filled(Box::new(Filled { buffer, got, errno })),
        }
    }
}

/// Splits a result code of the kernel into a length and an error number.
pub(super) fn split_result(result: i32) -> (usize, Option<i32>) {
    (
        usize::try_from(result).unwrap_or(0),
        (result < 0).then(|| -result),
    )
}
