//! Turns: how long the requests of one client may run before the other clients are served.
//!
//! A pipeline of 500 LRANGEs with replies of 100 KB runs three at a time. In between, the replies are sent and the other clients
//! have their turns. If the client reads more slowly than that, the rest of its pipeline waits, so its output stays small.
//!
//! Invariants:
//! - A turn ends only between two requests, so transactions and scripts stay whole.
//! - Up to eight requests run in one turn if they are all that has arrived. Redis does that too, and applications rely on it,
//!   as with LRANGE and DEL in one packet. Only a request that must wait, or a limit that closes the client, separates them.
//! - A client waits for its output only while it reads. Many clients send a whole pipeline before they read anything, and some
//!   never read. Their requests run on in turns, under the output limits.
//! - A replica waits for neither a turn nor its output. Subscribers and the like do not wait for their output.

use super::connection::Conn;
use super::flags::SessionFlags;
use super::table::Clients;
use super::waiting::Awaited;
use crate::NEVER;
use crate::ctx::ServerCtx;
use dovetail_base::{ConnId, Micros};
use dovetail_config::Config;
use dovetail_resp::Parser;

/// A pipeline of at most this many requests is short, and runs in one turn.
const SHORT_PIPELINE: usize = 8;
/// A turn ends after this many bytes of replies. The next one waits while as many are unsent.
const OUTPUT_BYTES: usize = 256 << 10;
/// A turn lasts for this many ticks. A request uses at most one of them, because the clock also runs while the process is
/// descheduled. So a pipeline of fast commands is answered in one piece.
const TICKS: u8 = 4;
/// The length of a tick. A client's share of input takes less than a turn if its commands are fast, and so is never copied.
const TICK_NANOS: u64 = 250_000;
/// About the time of one send. A tick is longer by this for each connection that the turn has written to. Otherwise a pipeline
/// of PUBLISH to many subscribers would spend most of its time on sending a few messages to each.
const SEND_NANOS: u64 = 5_000;
/// A client whose socket takes no output for this long is not reading. Linux reports room only when a third of the send buffer
/// is free, which takes this long at a little over 5 MB/s.
const READ_TIMEOUT: Micros = Micros::from_millis(250);

/// The output of these connections does not come from their requests, and may never drain.
const GETS_MESSAGES: SessionFlags = SessionFlags::REPLICA
    .union(SessionFlags::PUBSUB)
    .union(SessionFlags::MONITOR)
    .union(SessionFlags::TRACKING_BROADCAST);

/// The time and output that a client may still use before the executor serves the others.
#[derive(Debug)]
pub(super) struct Turn {
    /// The length of the output buffer at which the turn ends.
    output_end: usize,
    /// The reading of the monotonic clock at which the present tick ends.
    tick_end_ns: u64,
    ticks_left: u8,
    /// The number of requests that have asked to run in this turn.
    requests: usize,
    /// The number of connections that had output to send when the turn began.
    earlier_receivers: usize,
}

impl Turn {
    /// A turn of a client whose output buffer has `output_len` bytes already.
    #[inline]
    pub(super) const fn new(clients: &Clients, output_len: usize) -> Self {
        Self {
            output_end: output_len + OUTPUT_BYTES,
            tick_end_ns: 0,
            ticks_left: TICKS,
            requests: 0,
            earlier_receivers: clients.with_replies.len(),
        }
    }

    /// Whether the next request fits into this turn. The first one always does. If not, call [`Self::end_unless_exempt`].
    #[inline]
    pub(super) fn has_room(&mut self, ctx: &ServerCtx<'_>) -> bool {
        self.requests += 1;
        self.has_time(ctx.server.clients, ctx.measured_ns) && ctx.reply.buf.len() < self.output_end
    }

    /// Parks the client until its next turn, unless the request that does not fit must run all the same. `behind` is the input
    /// after that request. Returns whether the turn has ended.
    #[cold]
    pub(super) fn end_unless_exempt(&self, ctx: &mut ServerCtx<'_>, behind: &[u8]) -> bool {
        let Some(conn) = ctx.server.clients.get_mut(ctx.conn) else {
            return true;
        };

        let is_short = !conn.session.has(SessionFlags::LONG_PIPELINE)
            && self.requests <= SHORT_PIPELINE
            && Parser::has_at_most(SHORT_PIPELINE - self.requests, behind);
        // A client that is closed for its output never gets the reply to its LRANGE, so its DEL must not run.
        let is_within_limits =
            !ctx.reply.buf.is_cut() && ctx.reply.buf.len() < conn.hard_output_limit(ctx.config);
        if (is_short && is_within_limits) || conn.session.has(SessionFlags::REPLICA) {
            return false;
        }

        conn.session.set_flags(SessionFlags::LONG_PIPELINE);
        ctx.server.clients.park(ctx.conn, Awaited::Turn);
        true
    }

    #[inline]
    const fn has_time(&mut self, clients: &Clients, now_ns: u64) -> bool {
        if now_ns < self.tick_end_ns {
            return true;
        }
        if self.ticks_left == 0 {
            return false;
        }

        let receivers = clients
            .with_replies
            .len()
            .saturating_sub(self.earlier_receivers);
        self.ticks_left -= 1;
        self.tick_end_ns = now_ns + TICK_NANOS + receivers as u64 * SEND_NANOS;
        true
    }
}

impl Conn {
    /// Whether the replies of a whole turn wait for room in the socket.
    #[inline]
    pub(super) const fn is_behind_with_reading(&self) -> bool {
        self.unsent >= OUTPUT_BYTES && !self.session.has(GETS_MESSAGES)
    }
}

impl Clients {
    /// Parks a client before its turn if it is behind with reading its replies, unless it has stopped reading, or only sends.
    pub(super) fn await_output(&mut self, id: ConnId, now: Micros, config: &Config) {
        let Some(conn) = self.get_mut(id) else {
            return;
        };
        if !conn.is_behind_with_reading() {
            return;
        }

        // Start the timer, unless it has run since the last progress.
        conn.read_deadline = conn.read_deadline.min(now.plus(READ_TIMEOUT));
        if conn.input.len() > Awaited::Output.input_bytes_max(config) {
            conn.read_deadline = now;
        }
        if now < conn.read_deadline {
            self.park(id, Awaited::Output);
        }
    }

    /// Notes that a client's socket has taken more of its output.
    pub(super) fn note_output_progress(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id) {
            conn.read_deadline = NEVER;
            self.wake(id, Awaited::Output);
        }
    }

    /// Lets the requests of the clients run on that have stopped reading.
    #[inline]
    pub(crate) fn wake_stalled_readers(&mut self, now: Micros) {
        while self.next_output_timeout() <= now && self.wake_first(Awaited::Output).is_some() {}
    }

    /// When the first wait for output times out. Each progress starts a new wait, so the oldest one ends first.
    #[inline]
    pub(super) fn next_output_timeout(&self) -> Micros {
        let first = self.first_awaiting(Awaited::Output);
        first
            .and_then(|id| self.get(id))
            .map_or(NEVER, |conn| conn.read_deadline)
    }
}
