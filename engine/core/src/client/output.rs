//! The output of connections: the buffers that replies are written to, and closing a connection with a reason.

use super::eviction::ClientLimit;
use super::flags::SessionFlags;
use crate::server_state::ServerState;
use crate::stats::Counter;
use dovetail_base::ConnId;
use dovetail_resp::{ReplyBuf, SpareBuffers};
use dovetail_seam::log_event::{self, LogEvent, LogLevel, LogValue};

/// Empty output buffers larger than this are freed.
const SPARE_BYTES_MAX: usize = 64 * 1024;

/// The state of output that all connections share.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    /// Empty buffers, for the next connections that get a reply.
    pub(super) spare: SpareBuffers,
    /// The connections whose replies wait for the AOF or for replicas.
    pub(super) delayed: Vec<ConnId>,
    pub(super) limit: ClientLimit,
}

impl Outputs {
    /// Whether a reply waits for the AOF or for replicas.
    pub(crate) const fn has_delayed_replies(&self) -> bool {
        !self.delayed.is_empty()
    }
}

impl ServerState {
    /// How many bytes of replies a connection may get in this iteration.
    pub(crate) fn output_room(&self, id: ConnId) -> usize {
        self.outputs
            .limit
            .output_room(id, &self.clients, &self.config)
            .bytes
    }

    /// Closes a connection whose replies were truncated because they exceeded the output limit.
    #[cold]
    fn close_after_cut(&mut self, id: ConnId, output: ReplyBuf) {
        drop(output);
        // Otherwise the allocator would keep the pages of this buffer, and use new pages for the next buffer.
        self.host.purge_memory();
        self.stats.add(Counter::OutputLimitCloses, 1);
        let limit = &self.outputs.limit;
        let room = limit.output_room(id, &self.clients, &self.config);
        let reason = format!(
            "output of more than {} bytes is over {}",
            room.bytes, room.directive
        );
        self.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
    }

    /// Logs why and closes a connection at the end of the iteration, without sending its replies.
    pub(super) fn log_and_close(&mut self, id: ConnId, event: LogEvent, reason: &str) {
        let Some(conn) = self.clients.get(id) else {
            return;
        };

        let is_rate_limited =
            event.level == LogLevel::Warning && conn.session.has(SessionFlags::UNAUTHENTICATED);
        if self.is_level_logged(event.level)
            && (!is_rate_limited || self.clients.may_warn(event, self.now))
        {
            let peer = self.clients.peer_text(id);
            let line = format!("Closing client addr={peer}: {reason}");
            let fields = [
                ("client", LogValue::Text(&peer)),
                ("reason", LogValue::Text(reason)),
            ];
            self.host.log_with(event, &line, &fields);
        }
        self.clients.close_now(id);
    }

    /// Adds bytes to the output of a connection, if it exists.
    pub(crate) fn append_output(&mut self, id: ConnId, bytes: &[u8]) {
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            conn.output.tail().extend_from_slice(bytes);
        }
    }

    /// The same without a copy.
    pub(crate) fn splice_output(&mut self, id: ConnId, bytes: Vec<u8>) {
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            conn.output.splice(bytes.into());
        }
    }

    /// Whether a connection has less than `most` bytes of unsent output, so that it can be given more.
    pub(crate) fn has_output_room(&self, id: ConnId, most: usize) -> bool {
        let conn = self.clients.get(id);
        conn.is_some_and(|conn| {
            conn.output_bytes() < most && !conn.session.flags.intersects(SessionFlags::NO_OUTPUT)
        })
    }

    /// Takes the connection's output buffer, or a spare one if that is empty, to write replies to.
    pub(crate) fn take_output(&mut self, id: ConnId) -> ReplyBuf {
        let mut output = self.take_unlimited_output(id);
        output.limit(self.output_room(id));
        output
    }

    /// The buffer for a client's next replies: its own if it has replies in this iteration already, else
    /// the spare one or a new one.
    #[inline]
    fn take_unlimited_output(&mut self, id: ConnId) -> ReplyBuf {
        let own = self
            .clients
            .get_mut(id)
            .map(|conn| std::mem::take(&mut conn.output));

        match own {
            Some(output) if !output.is_empty() => {
                self.clients.note_replies(output.capacity(), 0);
                output
            }
            _ => match self.outputs.spare.take() {
                Some(output) => {
                    debug_assert!(
                        output.is_empty(),
                        "{id:?} would get the reply of another client"
                    );
                    self.clients.note_spare_used(output.capacity());
                    output
                }
                None => ReplyBuf::new(),
            },
        }
    }

    /// Gives the output buffer back. What it contains is sent at the end of the iteration.
    pub(crate) fn return_output(&mut self, id: ConnId, mut output: ReplyBuf) {
        if output.is_cut() {
            return self.close_after_cut(id, output);
        }
        if output.is_empty() {
            self.keep_spare_buffer(output);
            return;
        }

        self.clients.lend_pieces(id, &mut output);
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            // Messages may have been written to the connection while its buffer was taken: they follow the replies.
            let before = conn.output.capacity();
            output.append(&mut conn.output);
            let now = output.capacity();
            conn.output = output;
            self.clients.note_replies(before, now);
        }
    }

    /// Keeps an output buffer for reuse, unless it is large or enough are kept.
    pub(super) fn keep_spare_buffer(&mut self, mut output: ReplyBuf) {
        if self.outputs.spare.has_room() {
            output.clear(SPARE_BYTES_MAX);
            debug_assert!(
                output.capacity() <= SPARE_BYTES_MAX,
                "idle buffers would use much memory"
            );
            self.clients.note_spare(output.capacity());
            self.outputs.spare.put(output);
        }
    }

    /// Gives a spare buffer to a connection that has none. The caller then writes to its output directly. Without this,
    /// each write would allocate a buffer, and add it to the spare ones after it is sent.
    pub(crate) fn provide_output_buffer(&mut self, id: ConnId) {
        if let Some(conn) = self.clients.get_mut(id)
            && conn.output.memory() == 0
            && !conn.output.is_cut()
            && let Some(buffer) = self.outputs.spare.take()
        {
            let bytes = buffer.capacity();
            conn.output = buffer;
            self.clients.note_spare_used(bytes);
            self.clients.note_replies(0, bytes);
        }
    }

    /// Frees the spare buffers that were not used since the last call.
    pub(crate) fn free_unused_buffers(&mut self) {
        let freed = self.outputs.spare.age();
        self.clients.note_spare_used(freed);
    }
}
