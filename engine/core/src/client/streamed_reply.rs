//! Sends a reply that can be larger than memory, one slice at a time (`dovetail_command::paged::StreamedReply`).
//!
//! The command has ended, and has written the *head* of its reply as ordinary output. The head waits for the AOF and for
//! replicas like any reply. The client then waits in turn for one of three things, until the reply is complete:
//!
//! | it waits for | while |
//! | --- | --- |
//! | [`Awaited::Drain`] | its earlier output is delayed, or does not fit into the socket |
//! | [`Awaited::Store`] | the next pages are being read |
//! | [`Awaited::Slice`] | other clients run |
//!
//! Invariants: 1. A slice is produced only when all earlier output has left the server, so a client that does not read has
//! one slice in memory. 2. Nothing else is written to the connection meanwhile: its requests wait, and its messages are held.
//! 3. A reply that has begun is completed, or the connection is closed.
//! Not here: the limit on the disk space of unread results (`temporary_pages`).

use super::connection::Conn;
use super::flags::SessionFlags;
use super::limits::check_output_limit;
use super::table::Clients;
use super::waiting::Awaited;
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_command::CmdError;
use dovetail_command::paged::{ReplyProgress, StreamedReply};
use dovetail_dataset::keyspace::cold::Pause;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event;

/// The state of a connection in the middle of a streamed reply.
#[derive(Debug)]
pub(super) struct Streaming {
    /// The rest of the reply. `None` if nobody wants it: an error has replaced the head, or the client is gone.
    rest: Option<StreamedReply>,
    /// The memory of `rest` in bytes, as of the last slice.
    rest_memory: usize,
    /// The pub/sub, invalidation and MONITOR messages that follow the reply.
    held: ReplyBuf,
    /// Since when the next slice has waited for earlier output; [`Micros::NEVER`] if it does not.
    pub(super) waiting_since: Micros,
}

impl Streaming {
    /// The bytes of memory that it keeps, apart from the slice that the poller has.
    pub(super) fn memory(&self) -> usize {
        self.rest_memory + self.held.memory()
    }

    /// The part of [`Self::memory`] that consists of shared pieces.
    pub(super) fn spliced(&self) -> usize {
        self.held.spliced()
    }

    /// The bytes of the temporary pages that it keeps in the cold store.
    pub(super) fn temporary_bytes(&self) -> u64 {
        self.rest.as_ref().map_or(0, StreamedReply::temporary_bytes)
    }

    /// The length of the held messages in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.held.len()
    }
}

impl Conn {
    /// Drops the rest of a streamed reply, if there is one. The caller must end the wait for [`Awaited::Drain`].
    pub(super) fn cancel_streamed_reply(&mut self) {
        if let Some(streaming) = &mut self.streaming {
            streaming.rest = None;
            streaming.rest_memory = 0;
        }
    }

    /// Calls `refuse`, which can replace delayed replies by errors. If that hits the head of a streamed reply, the error is
    /// the whole reply.
    pub(super) fn refuse_replies(&mut self, refuse: impl FnOnce(&mut Self)) {
        // The head is the last output until it is sent, and an error never replaces a slice.
        let has_head = |conn: &Self| conn.delayed.can_refuse_last_reply(&conn.output);
        let had_head = self.streaming.is_some() && has_head(self);
        refuse(self);
        if had_head && !has_head(self) {
            self.cancel_streamed_reply();
        }
    }
}

impl Clients {
    /// Takes the `rest` of the reply whose head the running command of `id` has just written.
    pub(crate) fn begin_streamed_reply(&mut self, id: ConnId, rest: StreamedReply) {
        // The dispatcher takes the head back for these clients.
        let gets_no_reply = SessionFlags::SILENT | SessionFlags::REPLICA;
        let Some(conn) = self.get_mut(id) else {
            return;
        };
        if conn.session.has(gets_no_reply) {
            return;
        }

        debug_assert!(conn.streaming.is_none(), "two replies would be mixed");
        let has_temporary_pages = rest.temporary_bytes() > 0;
        conn.session.flags.insert(SessionFlags::STREAMING);
        conn.streaming = Some(Box::new(Streaming {
            rest_memory: rest.memory(),
            rest: Some(rest),
            // The command writes to a buffer that was taken from the connection. These messages have arrived since.
            held: std::mem::take(&mut conn.output),
            waiting_since: Micros::NEVER,
        }));
        self.update_memory(id);
        if has_temporary_pages {
            self.with_temporary_pages.insert(id);
        }

        // A blocked client goes on when it is unblocked.
        if !self.has_flag(id, SessionFlags::BLOCKED) {
            self.park(id, Awaited::Slice);
        }
    }

    /// Whether a client is in the middle of a streamed reply.
    #[inline]
    pub(crate) fn is_streaming(&self, id: ConnId) -> bool {
        self.has_flag(id, SessionFlags::STREAMING)
    }

    /// Keeps a message until the streamed reply of `id` is complete.
    #[cold]
    pub(crate) fn hold_message(&mut self, id: ConnId, write: impl FnOnce(&mut ReplyBuf)) {
        if let Some(streaming) = self.streaming_mut(id) {
            write(&mut streaming.held);
        }
        self.update_memory(id);
        // The next turn of the client checks its output limit.
        self.wake(id, Awaited::Drain);
    }

    fn streaming_mut(&mut self, id: ConnId) -> Option<&mut Streaming> {
        self.get_mut(id)?.streaming.as_deref_mut()
    }

    /// Asserts that each streamed reply will go on.
    pub(super) fn check_streaming(&self) {
        for conn in self.all() {
            let is_streaming = conn.streaming.is_some();
            assert_eq!(is_streaming, conn.session.has(SessionFlags::STREAMING));

            let has_output = !conn.delayed.is_empty() || conn.unsent > 0 || conn.drops_output();
            let goes_on = match conn.session.awaited {
                Some(Awaited::Drain) => {
                    is_streaming && (has_output || !self.awaits(conn.id, Awaited::Drain))
                }
                Some(Awaited::Turn | Awaited::Slice | Awaited::Store) => true,
                _ => !is_streaming,
            };
            assert!(goes_on, "the reply to {:?} would never end", conn.id);
        }
    }
}

/// Gives a turn to a streaming client whose wait has just ended. Afterwards the client waits again, unless its reply is
/// complete.
#[cold]
pub(super) fn continue_streaming(server: &mut ServerState, id: ConnId) {
    check_output_limit(server, id);
    match next_wait(server, id) {
        Some(awaited) => server.clients.park(id, awaited),
        None => end_streaming(&mut server.clients, id),
    }
    server.clients.update_memory(id);
}

/// Writes a slice if the client is ready for it. Returns what the rest of the reply waits for; `None` if there is no rest.
fn next_wait(server: &mut ServerState, id: ConnId) -> Option<Awaited> {
    let conn = server.clients.get_mut(id)?;
    if conn.session.has(SessionFlags::GONE) {
        return None;
    }
    if conn.drops_output() {
        return Some(Awaited::Drain);
    }

    let streaming = conn.streaming.as_deref_mut()?;
    let rest = streaming.rest.as_mut()?;
    if !conn.output.is_empty() {
        // The end of this iteration shows whether that output must wait.
        return Some(Awaited::Slice);
    }
    if !conn.delayed.is_empty() || conn.unsent > 0 {
        rest.note_long_pause();
        streaming.waiting_since = streaming.waiting_since.min(server.now.monotonic);
        return Some(Awaited::Drain);
    }
    streaming.waiting_since = Micros::NEVER;

    let mut slice = ReplyBuf::new();
    let step = rest.write_slice(&mut slice);
    // The buffer has grown by doubling, and a slow client can keep it for a long time.
    slice.tail().shrink_to_fit();
    streaming.rest_memory = rest.memory();
    let step = match step {
        Ok(step) => step,
        Err(error) => {
            close_after_error(server, id, &error);
            return Some(Awaited::Drain);
        }
    };
    send_slice(&mut server.clients, id, slice);

    match step {
        ReplyProgress::Done => None,
        ReplyProgress::More | ReplyProgress::Paused(Pause::Turn) => Some(Awaited::Slice),
        ReplyProgress::Paused(Pause::Read(handle)) => {
            server.keyspace.tier()?.wait_for(handle, id);
            let now = server.now.monotonic;
            server.stats.tiered_mut().begin_read_wait(now);
            Some(Awaited::Store)
        }
    }
}

/// Makes `slice` the output of this iteration.
fn send_slice(clients: &mut Clients, id: ConnId, slice: ReplyBuf) {
    if slice.is_empty() {
        return;
    }
    let Some(conn) = clients.conn_to_write_to(id) else {
        return;
    };

    // The head has waited for all changes that the reply shows, and later ones do not matter to it.
    conn.delayed.note_unrelated(slice.len());
    conn.delayed.note_durable(slice.len());
    let memory = slice.capacity();
    conn.output = slice;
    clients.note_replies(0, memory);
}

/// Closes a connection whose reply cannot be completed. RESP has no way to report an error inside a reply.
fn close_after_error(server: &mut ServerState, id: ConnId, error: &CmdError) {
    let reason = if server.config.logging.hide_user_data_from_log {
        "a cold page of its reply cannot be read. Check the disk".to_owned()
    } else {
        format!("its reply cannot be completed: {error}. Check the disk")
    };
    server.log_and_close(id, log_event::TIERED_READ_FAILED, &reason);
}

/// Lets the held messages follow the reply.
fn end_streaming(clients: &mut Clients, id: ConnId) {
    let Some(conn) = clients.get_mut(id) else {
        return;
    };
    conn.session.flags.remove(SessionFlags::STREAMING);
    let streaming = conn.streaming.take();
    if conn.session.has(SessionFlags::CLOSE_AFTER_REPLY) {
        clients.to_close.push(id);
    }

    if let Some(mut streaming) = streaming
        && !streaming.held.is_empty()
    {
        clients.write_message(id, |output| output.append(&mut streaming.held));
    }
}
