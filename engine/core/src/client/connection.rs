//! Client connections: their input, output and session state.
//!
//! Shape: the client table (`table`) is indexed by the poller's slots. A row is a boxed [`Conn`], with frequently
//! used fields first. An idle connection has no buffers.

use super::active::Period;
use super::delayed_replies::DelayedReplies;
use super::flags::SessionFlags;
use super::input::Input;
use super::memory::{ClientMemory, EvictionClass};
use super::session::Session;
use super::streamed_reply::Streaming;

use dovetail_base::{ConnId, Endpoint, Micros};
use dovetail_resp::{OutputAccount, OutputMemory, ReplyBuf};
use dovetail_seam::poller::SocketInfo;

/// Output shorter than this is checked against limits only if it cannot be sent at once.
pub(crate) const OUTPUT_UNCHECKED_BYTES: usize = 16 * 1024;

/// One client connection. The field order matters: those that every request uses, from the end of `delayed` to the
/// start of `session`, fit in three cache lines, which `Clients::prefetch` loads together.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Conn {
    /// Replies that wait for the append-only file or for replicas.
    pub(super) delayed: DelayedReplies,
    /// The poller's identifier of the connection.
    pub(super) id: ConnId,
    /// Bytes of an incomplete request.
    pub(super) input: Input,
    /// The bytes of output that were passed to the poller, but are not written to the socket yet.
    pub(super) unsent: usize,
    /// Whether the connection is listed in `Clients::with_replies`, because it got replies in this iteration.
    pub(super) has_replies: bool,
    /// Whether the poller was told to close it.
    pub(super) closing: bool,
    /// The period in which `INFO` counts the client as active.
    pub(super) counted_in: Period,
    /// Replies that were not passed to the poller yet.
    pub(super) output: ReplyBuf,
    /// The settings and statistics of the client.
    pub(super) session: Session,
    /// Counts the buffers that the poller keeps for this connection.
    pub(super) account: OutputAccount,
    /// What `account` showed when the poller last reported `unsent` bytes.
    pub(super) queued: OutputMemory,
    /// Since when the output has exceeded the soft limit of `client-output-buffer-limit`; `NEVER` if it does not.
    pub(super) over_soft_limit_since: Micros,
    /// The memory of this connection as it is currently included in `MemoryTotals`.
    pub(super) counted_memory: ClientMemory,
    /// The total that includes it.
    pub(super) counted_as: EvictionClass,
    /// Set in the middle of a streamed reply.
    pub(super) streaming: Option<Box<Streaming>>,
    /// The capacity of the input buffer while its requests run, and `input` does not have it.
    pub(super) running_input_bytes: usize,
    /// Its place among the parked clients; see `waiting`.
    pub(super) ticket: u64,
    /// The number of the request that has got the ticket.
    pub(super) ticket_request: u64,
    /// From when the client counts as not reading, unless its socket takes output before; see `turn`.
    pub(super) read_deadline: Micros,
}

impl Conn {
    /// A new connection with the given CLIENT ID.
    #[must_use]
    pub(crate) fn new(id: ConnId, client_id: u64, socket_info: SocketInfo, now: Micros) -> Self {
        Self {
            id,
            session: Session::new(client_id, socket_info, now),
            input: Input::default(),
            output: ReplyBuf::new(),
            delayed: DelayedReplies::default(),
            unsent: 0,
            account: OutputAccount::default(),
            queued: OutputMemory::default(),
            over_soft_limit_since: Micros::NEVER,
            has_replies: false,
            closing: false,
            counted_in: Period::default(),
            counted_memory: ClientMemory::default(),
            counted_as: EvictionClass::default(),
            streaming: None,
            running_input_bytes: 0,
            ticket: 0,
            ticket_request: 0,
            read_deadline: Micros::NEVER,
        }
    }

    /// Creates an internal connection without a socket, on which the server replays changes.
    #[must_use]
    pub(crate) fn internal(id: ConnId, now: Micros) -> Box<Self> {
        Box::new(Self::new(id, 0, no_socket(""), now))
    }

    /// The poller's identifier of the connection.
    #[inline]
    pub(crate) const fn id(&self) -> ConnId {
        self.id
    }

    /// The settings and statistics of the client.
    #[inline]
    pub(crate) const fn session(&self) -> &Session {
        &self.session
    }

    /// The received bytes that have not run yet.
    #[inline]
    pub(crate) const fn input(&self) -> &Input {
        &self.input
    }

    /// The session, to change it.
    #[inline]
    pub(crate) const fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    /// The output, to write to. The caller has got this connection from `Clients::conn_to_write_to`, so it will be sent.
    pub(crate) const fn output_mut(&mut self) -> &mut ReplyBuf {
        &mut self.output
    }

    /// The delayed replies, to note what the newest reply waits for.
    #[inline]
    pub(crate) const fn delayed_mut(&mut self) -> &mut DelayedReplies {
        &mut self.delayed
    }

    /// The unread input, for the script debugger, which reads its own commands.
    pub(crate) const fn input_mut(&mut self) -> &mut Input {
        &mut self.input
    }

    /// Whether the connection is closed without sending the rest of its output.
    pub(crate) const fn drops_output(&self) -> bool {
        self.closing || self.session.flags.intersects(SessionFlags::NO_OUTPUT)
    }

    /// Length of all output that was not sent: new, delayed, behind a streamed reply, or held by the poller.
    #[must_use]
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.len() + self.delayed.bytes() + self.held_bytes() + self.unsent
    }

    /// Length of the messages that wait for the end of a streamed reply.
    pub(super) fn held_bytes(&self) -> usize {
        self.streaming.as_deref().map_or(0, Streaming::held_bytes)
    }

    /// Replies that wait for the append-only file or for replicas.
    pub(crate) const fn delayed(&self) -> &DelayedReplies {
        &self.delayed
    }

    /// The bytes of output that were passed to the poller, but are not written to the socket yet.
    pub(crate) const fn unsent(&self) -> usize {
        self.unsent
    }
}

/// Placeholder addresses for an internal connection, which has no socket. CLIENT LIST shows `name` as the address.
#[must_use]
pub(crate) fn no_socket(name: &str) -> SocketInfo {
    let here = Endpoint::Unix(name.to_owned());
    SocketInfo {
        peer: here.clone(),
        local: here,
        descriptor: -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::mem::offset_of;

    /// A request costs the executor one cache miss for each further line.
    #[test]
    fn fields_of_every_request_share_three_cache_lines() {
        let first = offset_of!(Conn, id);
        let last = offset_of!(Conn, session) + offset_of!(Session, transaction);
        assert_eq!(last / 64 - first / 64, 2);
        // `Clients::prefetch` names a field in each of them.
        let output = offset_of!(Conn, output);
        assert_eq!(
            [first, output, offset_of!(Conn, session)].map(|at| at / 64),
            [1, 2, 3]
        );
    }
}
