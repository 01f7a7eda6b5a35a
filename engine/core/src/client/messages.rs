//! Writes the output that a client has not asked for: pub/sub messages, invalidations and the lines of MONITOR.
//!
//! Invariant: the limits of the receiver apply to each message, so not even a script can make the server buffer more.

use super::connection::OUTPUT_UNCHECKED_BYTES;
use super::eviction::evict_clients;
use super::flags::SessionFlags;
use super::output::{close_after_cut, close_over_hard_limit};
use crate::ctx::ServerCtx;
use dovetail_base::ConnId;
use dovetail_resp::ReplyBuf;

/// Sends a copy of `message` to a connection, or closes the connection if it has no room for it. If that connection is running
/// the current command, the message follows its reply.
pub(crate) fn send_message(ctx: &mut ServerCtx<'_>, to: ConnId, message: &mut ReplyBuf) {
    let clients = &mut *ctx.server.clients;
    clients.lend_pieces(to, message);
    let Some(conn) = clients.get(to).filter(|conn| !conn.drops_output()) else {
        return;
    };

    // `own_messages` is sent only for clients with a `SLOW_PATH` flag. Any other client can cause a message to
    // itself only through CLIENT TRACKING REDIRECT, and gets it after the replies to its whole batch of requests.
    if to == ctx.conn && conn.session.has(SessionFlags::SLOW_PATH) {
        return keep_own_messages(ctx, message);
    }

    let bytes = conn.output.len() + message.len();
    let is_held = conn.session.has(SessionFlags::STREAMING);
    let is_checked = is_held || bytes > OUTPUT_UNCHECKED_BYTES;
    if is_checked && conn.output_bytes() + message.len() >= conn.hard_output_limit(ctx.config) {
        return close_over_hard_limit(ctx, to);
    }

    let takes_memory = is_held || bytes > conn.output.capacity();
    clients.write_message(to, |output| output.append_copy(message));
    if is_checked && takes_memory && clients.count_long_output(to, ctx.config) {
        evict_clients(ctx);
    }
}

/// Keeps `messages` for the running client until its reply is complete. They are limited like a reply.
pub(crate) fn keep_own_messages(ctx: &mut ServerCtx<'_>, messages: &ReplyBuf) {
    let room = ctx.server.clients.output_room(ctx.conn, ctx.config);
    if ctx.server.own_messages.len() + messages.len() > room {
        return close_after_cut(ctx, ctx.conn);
    }
    ctx.server.own_messages.append_copy(messages);
}
