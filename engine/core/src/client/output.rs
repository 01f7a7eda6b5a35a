//! The output of connections: the buffers that replies are written to, their limits, and closing a connection with a reason.

use super::connection::{Conn, OUTPUT_UNCHECKED_BYTES};
use super::eviction::{evict_client, evict_clients, has_memory_to_spare};
use super::flags::SessionFlags;
use super::table::Clients;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use crate::stats::Counter;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_config::Config;
use dovetail_resp::{ReplyBuf, SpareBuffers};
use dovetail_seam::log_event::{self, LogEvent, LogLevel, LogValue};

/// Empty output buffers larger than this are freed.
const SPARE_BYTES_MAX: usize = 64 * 1024;
/// Replies up to this many bytes are never cut. The limits apply once they are written.
const REPLIES_MIN: usize = 1 << 20;

/// The state of output that all connections share.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    /// Empty buffers, for the next connections that get a reply.
    pub(super) spare: SpareBuffers,
    /// The connections whose replies wait for the AOF or for replicas.
    pub(super) delayed: Vec<ConnId>,
}

impl Outputs {
    /// Whether a reply waits for the AOF or for replicas.
    pub(crate) const fn has_delayed_replies(&self) -> bool {
        !self.delayed.is_empty()
    }
}

impl Conn {
    /// The hard limit of `client-output-buffer-limit` for this connection, in bytes.
    #[inline]
    pub(super) fn hard_output_limit(&self, config: &Config) -> usize {
        match config.limits.output_limit(self.session.class()).hard_bytes {
            0 => usize::MAX,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        }
    }
}

impl Clients {
    /// The size at which the replies that a connection gets in this iteration are cut, because a limit would close it anyway.
    #[inline]
    pub(crate) fn output_room(&self, id: ConnId, config: &Config) -> usize {
        let room = self.get(id).map_or(0, |conn| {
            conn.hard_output_limit(config)
                .min(self.room_before_eviction(conn, config))
        });
        room.max(REPLIES_MIN)
    }

    /// Like [`Self::close_now`], and frees this iteration's output at once, because other clients may need the memory.
    pub(super) fn close_and_free_output(&mut self, id: ConnId) {
        if let Some(conn) = self.get_mut(id) {
            let output = std::mem::take(&mut conn.output);
            self.note_replies(output.capacity(), 0);
        }
        self.close_now(id);
    }
}

/// Logs why and closes a connection at the end of the iteration, without sending its replies.
fn log_and_close(ctx: &mut ServerCtx<'_>, id: ConnId, event: LogEvent, reason: &str) {
    let clients = &mut *ctx.server.clients;
    let Some(conn) = clients.get(id) else {
        return;
    };

    let is_rate_limited =
        event.level == LogLevel::Warning && conn.session.has(SessionFlags::AUTH_REQUIRED);
    if event.level.is_logged_at(ctx.config.logging.loglevel)
        && (!is_rate_limited || clients.may_warn(event, ctx.now))
    {
        let peer = clients.peer_text(id);
        let line = format!("Closing client addr={peer}: {reason}");
        let fields = [
            ("client", LogValue::Text(&peer)),
            ("reason", LogValue::Text(reason)),
        ];
        ctx.host.log_with(event, &line, &fields);
    }
    clients.close_and_free_output(id);
}

/// Closes a connection whose new output does not fit into `client-output-buffer-limit`.
#[cold]
pub(super) fn close_over_hard_limit(ctx: &mut ServerCtx<'_>, id: ConnId) {
    let conn = ctx.server.clients.get(id);
    let limit = conn.map_or(0, |conn| conn.hard_output_limit(ctx.config));
    let reason = format!("output of more than {limit} bytes is over client-output-buffer-limit");
    ctx.server.stats.add(Counter::OutputLimitCloses, 1);
    log_and_close(ctx, id, log_event::CLIENT_DROPPED, &reason);
}

/// Closes a connection whose output has exceeded [`Clients::output_room`], in the name of the tighter limit.
#[cold]
pub(super) fn close_after_cut(ctx: &mut ServerCtx<'_>, id: ConnId) {
    let clients = &*ctx.server.clients;
    let Some(conn) = clients
        .get(id)
        .filter(|conn| !conn.session.has(SessionFlags::CLOSE_ASAP))
    else {
        return;
    };

    if conn.hard_output_limit(ctx.config) <= clients.room_before_eviction(conn, ctx.config) {
        close_over_hard_limit(ctx, id);
    } else {
        // The output is freed already, so the description of the client does not show it.
        let room = clients.output_room(id, ctx.config);
        evict_client(ctx, id, &format!(" (its reply has more than {room} bytes)"));
    }
}

/// Counts and limits the large values that the unfinished reply of a transaction shares. Sharing takes no memory at first, so
/// the buffer does not limit it. But each later command may leave the reply with an old copy of a value.
#[inline]
pub(crate) fn limit_shared_values(ctx: &mut ServerCtx<'_>) {
    if ctx.reply.buf.spliced() == 0 {
        return;
    }
    ctx.server.clients.lend_pieces(ctx.conn, ctx.reply.buf);

    let bytes = ctx.reply.buf.len();
    if bytes > ctx.reply.buf.most()
        && let Some(conn) = ctx.server.clients.get(ctx.conn)
        && (bytes > conn.hard_output_limit(ctx.config) || !has_memory_to_spare(ctx))
    {
        ctx.reply.buf.cut();
    }
}

/// Counts and limits the reply that a blocked client has got during the command of another client. Its output buffer had a
/// capacity of `before` bytes.
pub(crate) fn limit_late_reply(ctx: &mut ServerCtx<'_>, id: ConnId, before: usize) {
    let clients = &mut *ctx.server.clients;
    let Some(conn) = clients.get(id) else {
        return;
    };

    let is_long = conn.has_long_output();
    clients.note_replies(before, conn.output.capacity());
    if is_long && clients.count_long_output(id, ctx.config) {
        evict_clients(ctx);
    }
}

impl ServerState {
    /// Closes a connection whose replies were truncated.
    #[cold]
    fn discard_cut_output(&mut self, id: ConnId, output: ReplyBuf) {
        drop(output);
        // Otherwise the allocator would keep the pages of this buffer, and use new pages for the next buffer.
        self.host.purge_memory();
        close_after_cut(&mut self.ctx(), id);
    }

    /// See [`log_and_close`].
    pub(super) fn log_and_close(&mut self, id: ConnId, event: LogEvent, reason: &str) {
        log_and_close(&mut self.ctx(), id, event, reason);
    }

    /// Adds bytes to the output of a connection, if it exists.
    pub(crate) fn append_output(&mut self, id: ConnId, bytes: &[u8]) {
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            conn.output.tail().extend_from_slice(bytes);
        }
    }

    /// The same without a copy. The piece counts as client memory until all its receivers have it.
    pub(crate) fn splice_output(&mut self, id: ConnId, piece: impl Into<Bytes>) {
        let mut output = ReplyBuf::new();
        output.splice(piece.into());
        self.clients.totals.output.lend(&mut output);

        if let Some(conn) = self.clients.conn_to_write_to(id) {
            conn.output.append_copy(&output);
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
        output.limit(self.clients.output_room(id, &self.config));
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
                if output.len() > OUTPUT_UNCHECKED_BYTES {
                    self.clients.update_memory(id);
                }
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
            return self.discard_cut_output(id, output);
        }
        if output.is_empty() {
            self.keep_spare_buffer(output);
            return;
        }

        self.clients.lend_pieces(id, &mut output);
        let Some(conn) = self.clients.conn_to_write_to(id) else {
            return;
        };

        // Messages may have been written to the connection while its buffer was taken: they follow the replies. Nobody would
        // notice a cut from here on, so the buffer loses its limit.
        let before = conn.output.capacity();
        output.limit(usize::MAX);
        output.append(&mut conn.output);
        let now = output.capacity();
        conn.output = output;

        let is_long = conn.has_long_output();
        self.clients.note_replies(before, now);
        if is_long && self.clients.count_long_output(id, &self.config) {
            evict_clients(&mut self.ctx());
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
