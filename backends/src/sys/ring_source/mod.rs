//! What differs between pollers over io_uring(7): how the ring is set up, and which request sends a reply.
//!
//! [`Uring`](crate::poller::io_uring::Uring) makes a poller of a [`RingSource`]. It has the sockets, the shares, the
//! receives and their pool, and it owns each reply while the kernel may read it. The poller `io_uring` is [`Source`].
//!
//! This module exists on Linux only. A portable build has it too, so that sources compile, but cannot open their pollers.

mod built_in;
mod outgoing;

pub use built_in::{Minimal, Source};
/// The crate with which a source builds its ring and its requests.
pub use io_uring;
pub use outgoing::{Content, Outgoing};

use super::system_error;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{OpenOptions, RingFeatures, SystemError};
use io_uring::{Builder, IoUring, cqueue, squeue};

/// Entries of the submission queue. When it is full, it is submitted before the wait.
const SUBMISSIONS: u32 = 512;
/// Entries of the completion queue. The kernel keeps completions that do not fit.
const COMPLETIONS: u32 = 16 * 1024;

/// Sets up a ring, and builds the requests that send replies through it. `docs/writing-a-poller.md` has examples.
///
/// A source gets the first attempt to send each reply. The poller sends the following with a system call of its own:
///
/// - what the socket does not take at that attempt, and the replies that are queued behind it;
/// - a reply whose request fails with `EOPNOTSUPP`, `ENOBUFS` or `ENOMEM`, as a zero-copy send does on a unix socket, or
///   when locked memory runs out;
/// - a reply of more than 1 GiB or 64 pieces;
/// - all replies, without [`RingFeatures::has_try_sends`].
///
/// # Safety
/// The poller submits the requests without looking at them, and frees memory and descriptors according to their
/// completions. So a source must keep these rules:
///
/// 1. *The ring is the poller's.* The ring from [`open`](Self::open) has no requests, no completions and no buffer
///    group 0. The source keeps no way to use it, such as a copy of its descriptor.
/// 2. *A request only sends.* It sends the bytes of its reply on [`Outgoing::socket`], and its result is their number.
///    It writes no memory, is not linked to the next request, and lacks the flag `SKIP_SUCCESS`. The poller sets its user data.
/// 3. *It reads only what outlives it:* the [`Content`] of its reply, or memory of the source. The source neither changes
///    nor frees such memory before the request's last completion, and moving the source does not move it.
/// 4. *It never waits.* It has the [`Outgoing::FLAGS`], so a full socket ends it at once.
/// 5. *It completes as its [`Submission`] says.*
///
/// The poller promises the following in return:
///
/// - The socket stays open until the request's result is known, and nothing else is sent on it meanwhile.
/// - The content stays unchanged at its address, and the source lives, until the request's last completion. That also
///   holds if the connection ends or the server switches pollers: a background thread then takes over the ring and the
///   source, and waits for that completion.
///
/// A connection that is closed with unsent output after a zero-copy send is reset, so that the kernel releases its replies.
pub unsafe trait RingSource: Sized + Send + 'static {
    /// The name of the poller.
    const NAME: &'static str;

    /// The optional features that the poller may use with this source.
    const FEATURES: RingFeatures = RingFeatures::ALL;

    /// Opens a source, and a ring from [`build_ring`]. Each I/O thread opens its own. [`OpenOptions::ring`] has those
    /// of [`Self::FEATURES`] that the kernel has and the configuration allows.
    ///
    /// # Errors
    /// When the kernel does not support the ring or its requests.
    fn open(options: OpenOptions) -> Result<(Self, IoUring), SystemError>;

    /// Builds the request that sends a reply.
    fn send(&mut self, reply: &Outgoing<'_>) -> Submission;

    /// Shows the source a completion of the [`Submission::Reported`] that had this [`Outgoing::slot`]. After the last
    /// one, the source may reuse the memory of that request, such as a registered buffer.
    fn on_completion(&mut self, _slot: u32, _completion: &cqueue::Entry) {}

    /// See [`Poller::report_counters`](dovetail_seam::poller::Poller::report_counters).
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// A request that sends a reply, and how the poller learns that the kernel is done with it.
#[derive(Debug)]
pub enum Submission {
    /// The kernel is done with the request when the system call that submits it returns. The poller asks for a
    /// completion only if the socket does not take everything.
    ///
    /// That rules out zero-copy sends, and a ring with `SQPOLL`, on which the poller panics at such a request.
    Silent(squeue::Entry),
    /// The request completes with its result, which releases the socket. That also releases the content, unless the
    /// completion has the flag [`more`](cqueue::more). Then exactly one [notification](cqueue::notif) follows to do so.
    ///
    /// A notification comes only when the peer has acknowledged the bytes. If that may be after a switch of pollers, the ring must not
    /// have [`RingFeatures::is_deferred`]: no other thread can wait on such a ring, so the content would be leaked.
    Reported(squeue::Entry),
}

/// Creates a ring with the queues that the poller needs, and with the flags that `configure` adds.
///
/// # Errors
/// When the kernel has no `io_uring`, forbids it, or does not know a flag.
pub fn build_ring(
    configure: impl FnOnce(&mut Builder) -> &mut Builder,
) -> Result<IoUring, SystemError> {
    let mut builder = IoUring::builder();
    builder.dontfork().setup_clamp().setup_cqsize(COMPLETIONS);
    configure(&mut builder)
        .build(SUBMISSIONS)
        .map_err(|error| system_error("io_uring_setup", &error))
}
