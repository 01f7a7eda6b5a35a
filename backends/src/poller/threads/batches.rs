//! The batches of messages between the event loop and an I/O thread. Their memory is reused.

use super::exchange::Batch;
use crate::poller::sockets::{Conn, Fill, REPLY_KEPT_BYTES};
use crate::poller::tls::Session;
use dovetail_base::ConnId;
use dovetail_resp::ReplyBuf;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{CallCounts, Close, Event, Reading, Share};

/// The most capacity that a batch's byte buffer keeps when it is emptied for reuse.
const KEPT_BYTES: usize = 256 * 1024;
/// Replies longer than this are moved to the thread with their buffer. Shorter ones are copied, which costs less
/// than a new buffer for each.
const COPIED_BYTES: usize = 2 * 1024;

/// A request from the event loop to an I/O thread, about one of its connections. The ids are the engine's ids.
#[derive(Debug)]
pub(super) enum IoRequest {
    /// Serve this connection from now on. An encrypted connection comes with its TLS session.
    Serve(Box<Conn>, Option<Box<Session>>),
    /// Send this many bytes, taken next from [`Requests::copied`].
    Send(ConnId, usize),
    /// Send the next reply of [`Requests::replies`].
    SendWhole(ConnId),
    Pause(ConnId, Reading),
    /// Stop receiving and confirm with [`IoCompletion::Held`], because the event loop wants to pass a buffer for a large
    /// value.
    Hold(ConnId),
    /// Resume receiving after [`IoCompletion::Held`]. If a large value follows, receive it into this buffer.
    GoOn(ConnId, Option<Box<Fill>>),
    SetShare(ConnId, Share),
    Close(ConnId, Close),
    /// Disconnect a client that has not finished its TLS handshake, to make room for new clients.
    MakeRoom,
}

/// All requests from one iteration of the event loop to one thread, in order.
#[derive(Debug, Default)]
pub(super) struct Requests {
    pub(super) list: Vec<IoRequest>,
    /// All short replies, one after the other.
    pub(super) copied: Vec<u8>,
    /// All other replies.
    pub(super) replies: Vec<ReplyBuf>,
    /// If set, the thread must end. The value says what happens to its connections.
    pub(super) ending: Option<Ending>,
}

/// Tells an I/O thread that must end whether to return its connections or to close them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The thread returns its connections to the event loop.
    Return,
    /// The thread closes its connections.
    Close,
}

impl Requests {
    /// Adds a request to send `reply` on `conn`. Leaves `reply` empty.
    pub(super) fn send(&mut self, conn: ConnId, reply: &mut ReplyBuf) {
        match reply.as_contiguous() {
            // A short reply has a charge only if its client is behind. A copy would wait without being counted.
            Some(bytes) if bytes.len() <= COPIED_BYTES && !reply.is_charged() => {
                self.copied.extend_from_slice(bytes);
                self.list.push(IoRequest::Send(conn, bytes.len()));
                reply.clear(REPLY_KEPT_BYTES);
            }
            _ => {
                self.replies.push(std::mem::take(reply));
                self.list.push(IoRequest::SendWhole(conn));
            }
        }
    }

    /// Empties the batch, and keeps its memory.
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.copied.clear();
        self.copied.shrink_to(KEPT_BYTES);
        self.replies.clear();
    }
}

impl Batch for Requests {
    fn is_empty(&self) -> bool {
        self.list.is_empty() && self.ending.is_none()
    }

    fn append(&mut self, later: &mut Self) {
        self.list.append(&mut later.list);
        self.copied.append(&mut later.copied);
        self.replies.append(&mut later.replies);
        self.ending = later.ending.take().or(self.ending);
    }

    fn bytes(&self) -> usize {
        self.copied.len()
    }
}

/// A completion of an I/O thread about one of its connections. It is small, because each cache line that another
/// CPU has written is a cache miss for the event loop.
#[derive(Debug)]
pub(super) enum IoCompletion {
    /// The connection has received this many bytes. They come next in [`Completions::received`].
    Received(ConnId, u32),
    /// The thread has stopped receiving from the connection until it gets [`IoRequest::GoOn`].
    Held(ConnId),
    Stalled(Box<Stalled>),
    Event(Box<Event<'static>>),
    /// A placeholder for a completion that the event loop has processed already.
    Done,
}

const _: () = assert!(
    size_of::<IoCompletion>() == 16,
    "four completions share a cache line"
);

/// Reports a full send buffer: the thread has got `taken` reply bytes so far, and `unsent` of them still wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stalled {
    pub(super) conn: ConnId,
    pub(super) unsent: usize,
    pub(super) taken: u64,
}

/// A batch of completions from an I/O thread to the event loop: the events of its connections, in order, and the bytes
/// that they received.
#[derive(Debug, Default)]
pub(super) struct Completions {
    pub(super) list: Vec<IoCompletion>,
    /// All received bytes, one after the other.
    pub(super) received: Vec<u8>,
    /// The bytes of the complete large values in `list`.
    pub(super) filled: usize,
    /// The system calls of the thread so far.
    pub(super) calls: CallCounts,
    /// What the thread's poller has last reported.
    pub(super) counters: Counters,
    /// Set in the last batch of an I/O thread, which has ended.
    pub(super) is_last: bool,
}

impl Completions {
    pub(super) fn add_received(&mut self, conn: ConnId, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
        let len = u32::try_from(bytes.len()).expect("pollers have smaller buffers");
        self.list.push(IoCompletion::Received(conn, len));
    }

    pub(super) fn add_event(&mut self, event: Event<'static>) {
        if let Event::Filled { buffer, .. } = &event {
            self.filled += buffer.len();
        }
        self.list.push(IoCompletion::Event(Box::new(event)));
    }

    /// Reports that `unsent` bytes of `conn` wait for the kernel, after the thread has got `taken` bytes in total.
    pub(super) fn add_stalled(&mut self, conn: ConnId, unsent: usize, taken: u64) {
        let stalled = Stalled {
            conn,
            unsent,
            taken,
        };
        self.list.push(IoCompletion::Stalled(Box::new(stalled)));
    }

    /// Empties the batch, and keeps its memory.
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.filled = 0;
        self.received.clear();
        self.received.shrink_to(KEPT_BYTES);
    }
}

impl Batch for Completions {
    fn is_empty(&self) -> bool {
        self.list.is_empty() && !self.is_last
    }

    fn append(&mut self, later: &mut Self) {
        self.list.append(&mut later.list);
        self.received.append(&mut later.received);
        self.filled += std::mem::take(&mut later.filled);
        self.calls = later.calls;
        std::mem::swap(&mut self.counters, &mut later.counters);
        self.is_last |= later.is_last;
    }

    fn bytes(&self) -> usize {
        self.received.len() + self.filled
    }
}
