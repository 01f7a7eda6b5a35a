//! The replies that wait for room in a socket, and how every poller sends them.

use super::sockets::{Conn, REPLY_KEPT_BYTES, Sockets};
use crate::sys::{is_interrupted, socket, would_block};
use dovetail_base::ConnId;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{CATCH_UP_BYTES, CallCounts, Event, SystemError};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::os::fd::AsFd;

/// Replies that wait to be sent are merged into one buffer up to this size.
const MERGED_BYTES: usize = 16 * 1024;
/// The maximum number of buffers in one vectored send.
const PIECES: usize = 64;
/// The unused slots that a queue may always keep.
const SPARE_SLOTS: usize = 8;

/// Replies that wait to be sent, in order.
#[derive(Debug, Default)]
pub(super) struct Output {
    queue: VecDeque<ReplyBuf>,
    /// How many bytes of the first reply have been sent already.
    sent: usize,
    /// Unsent bytes of all replies.
    pub(super) unsent: usize,
    /// The bytes that were queued since the last attempt to send.
    untried: usize,
}

/// Prepares a reply for waiting. A short one without a charge counts only with its length, but may be in a large buffer.
fn fitted(mut reply: ReplyBuf) -> ReplyBuf {
    if !reply.is_charged() && reply.len() <= MERGED_BYTES {
        reply.tail().shrink_to_fit();
    }
    reply
}

impl Output {
    /// Queues `reply`, of which `sent` bytes were sent already.
    pub(super) fn push(&mut self, reply: &mut ReplyBuf, sent: usize) {
        let len = reply.len();
        assert!(sent <= len, "no more bytes can be sent than there were");
        if len == sent {
            reply.clear(REPLY_KEPT_BYTES);
            return;
        }

        self.unsent += len - sent;
        self.untried += len - sent;
        match self.queue.back_mut() {
            Some(last) if last.len() + len <= MERGED_BYTES => {
                assert_eq!(sent, 0, "only the first reply can be partly sent");
                last.append(reply);
            }
            Some(_) => self.queue.push_back(fitted(std::mem::take(reply))),
            None => {
                self.sent = sent;
                self.queue.push_back(fitted(std::mem::take(reply)));
            }
        }
    }

    /// How many bytes may be sent in this iteration.
    pub(super) fn take_share(&mut self) -> usize {
        let share = std::mem::take(&mut self.untried) + CATCH_UP_BYTES;
        share.min(self.unsent)
    }

    /// Fills `out` with the next buffers to send, of at most `bytes_max` together. Returns how many there are.
    pub(super) fn pieces<'a>(&'a self, bytes_max: usize, out: &mut [IoSlice<'a>; PIECES]) -> usize {
        let mut used = 0;
        let mut skip = self.sent;
        let mut left = bytes_max;
        for reply in &self.queue {
            let len = left.min(reply.len() - skip);
            used += reply.slices_of(skip..skip + len, &mut out[used..]);
            skip = 0;
            left -= len;
            if used == PIECES || left == 0 {
                break;
            }
        }
        used
    }

    /// Charges `derived`, which was made from the queued replies, to their connection.
    pub(super) fn charge(&self, derived: &mut ReplyBuf) {
        if let Some(reply) = self.queue.iter().find(|reply| reply.is_charged()) {
            derived.charge_like(reply);
        }
    }

    /// Removes the next `len` bytes, which were sent.
    pub(super) fn advance(&mut self, len: usize) {
        assert!(
            len <= self.unsent,
            "no more bytes can be sent than there were"
        );
        self.unsent -= len;
        self.sent += len;
        while let Some(first) = self.queue.front() {
            if self.sent < first.len() {
                return;
            }
            self.sent -= first.len();
            self.queue.pop_front();

            // The charge of each reply covers two slots. Any others would count as data.
            let replies = self.queue.len();
            if self.queue.capacity() > 2 * replies + SPARE_SLOTS {
                self.queue.shrink_to(replies + replies / 2);
            }
        }
        assert_eq!(self.sent, 0, "an empty queue has no partly sent reply");
    }

    /// Puts a reply back at the front. `sent` of its bytes were sent already.
    #[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
    pub(super) fn push_front(&mut self, reply: ReplyBuf, sent: usize) {
        assert_eq!(self.sent, 0, "only the first reply can be partly sent");
        if sent < reply.len() {
            self.unsent += reply.len() - sent;
            self.sent = sent;
            self.queue.push_front(fitted(reply));
        }
    }

    /// Drops all replies.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns an array of empty slices, for [`Self::pieces`] to fill.
    pub(super) fn empty_pieces<'a>() -> [IoSlice<'a>; PIECES] {
        [IoSlice::new(&[]); PIECES]
    }
}

impl Conn {
    /// Sends a reply on a connection that has no queued replies. Bytes that the kernel does not take are queued.
    ///
    /// # Errors
    /// When the send fails. Pass the error to [`Sockets::outlive_peer`].
    #[inline]
    pub(super) fn send_first(
        &mut self,
        reply: &mut ReplyBuf,
        calls: &mut CallCounts,
    ) -> Result<(), SystemError> {
        let Some(bytes) = reply.as_contiguous() else {
            self.output.push(reply, 0);
            return self.send_share(calls);
        };

        calls.syscalls += 1;
        let sent = match socket::send(self.fd.as_fd(), bytes) {
            Ok(sent) => sent,
            Err(fault) if would_block(fault) || is_interrupted(fault) => 0,
            Err(fault) => {
                reply.clear(REPLY_KEPT_BYTES);
                return Err(fault);
            }
        };
        self.output.push(reply, sent);
        self.output.untried = 0;
        Ok(())
    }

    /// Sends queued replies, now that the socket has room. Returns the event that reports the progress, if there is any.
    ///
    /// # Errors
    /// When the send fails. Pass the error to [`Sockets::outlive_peer`].
    pub(super) fn send_queued(
        &mut self,
        calls: &mut CallCounts,
    ) -> Result<Option<Event<'static>>, SystemError> {
        let before = self.output.unsent;
        self.send_share(calls)?;

        let conn = self.id;
        Ok(match self.output.unsent {
            unsent if unsent == before => None,
            0 => Some(Event::Drained { conn }),
            unsent => Some(Event::Stalled { conn, unsent }),
        })
    }

    /// Sends this iteration's share of the queued replies, or as much as the kernel takes.
    fn send_share(&mut self, calls: &mut CallCounts) -> Result<(), SystemError> {
        let mut left = self.output.take_share();
        while left > 0 {
            let mut pieces = Output::empty_pieces();
            let used = self.output.pieces(left, &mut pieces);
            let offered: usize = pieces[..used].iter().map(|piece| piece.len()).sum();

            calls.syscalls += 1;
            let sent = match socket::send_vectored(self.fd.as_fd(), &pieces[..used]) {
                Ok(sent) => sent,
                Err(fault) if would_block(fault) || is_interrupted(fault) => break,
                Err(fault) => return Err(fault),
            };
            self.output.advance(sent);
            if sent < offered {
                break;
            }
            left -= sent;
        }
        Ok(())
    }
}

impl Sockets {
    /// Handles a failed send. If the peer has gone, the kernel may still have its last input. The output is dropped then,
    /// and the connection ends when that input is read. Returns false if the connection must end now.
    pub(super) fn outlive_peer(&mut self, id: ConnId, fault: SystemError) -> bool {
        let is_gone = matches!(fault.errno, libc::EPIPE | libc::ECONNRESET);
        let Some(conn) = self.table.get_open(id).filter(|_| is_gone) else {
            return false;
        };

        conn.note_fault(fault);
        conn.output.clear();
        self.report(Event::OutputLost { conn: id });
        self.report(Event::Drained { conn: id });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_gives_its_slots_back_while_it_drains() {
        let mut output = Output::default();
        for _ in 0..200 {
            let mut reply = ReplyBuf::new();
            reply.tail().resize(MERGED_BYTES, 0);
            output.push(&mut reply, 0);
        }

        while output.unsent > 0 {
            output.advance(MERGED_BYTES);
            assert!(output.queue.capacity() <= 2 * output.queue.len() + SPARE_SLOTS);
        }
    }
}
