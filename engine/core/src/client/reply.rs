//! Sends the replies of an iteration (`handleClientsWithPendingWrites` in Redis). A reply is delayed until the AOF and the
//! replicas have the changes that it shows.

use super::connection::{Conn, OUTPUT_UNCHECKED_BYTES};
use super::limits::check_output_limit;
use super::session::SessionFlags;
use crate::replication::Replication;
use crate::server_state::ServerState;
use crate::stats::{Counter, Gauge, RequestTimes};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::Machine as _;

/// The error for a write that too few replicas have acknowledged within `repl-ack-timeout-ms`.
const TOO_FEW_REPLICAS: &[u8] =
    b"-NOREPLICAS The write is stored on this server, but too few replicas have acknowledged it \
    within repl-ack-timeout-ms: it may be lost if this server fails.\r\n";

/// Sends the delayed replies whose changes are now on disk or on replicas, as the configuration requires.
fn send_delayed_replies(
    server: &mut ServerState,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let progress = server.persistence.progress();
    let logged = progress.released;
    let has_trouble = progress.failure.is_some();
    let released = logged.min(server.replication.released());
    let timeout = u64::from(server.config.replication.repl_ack_timeout_ms);
    let overdue = server.now.monotonic.minus(Micros::from_millis(timeout));
    let unlogged = server.persistence.error_for_unlogged_writes();
    let saved = server.saved_cluster_version();
    let mut delayed_conns = std::mem::take(&mut server.outputs.delayed);
    delayed_conns.retain(|id| {
        let Some(conn) = server.clients.get_mut(*id) else {
            return false;
        };
        if server.replication.waits_for_acks()
            && conn
                .delayed
                .time_out(overdue, logged, released, TOO_FEW_REPLICAS)
        {
            server.stats.add(Counter::AckTimeouts, 1);
        }
        if let Some(error) = &unlogged {
            conn.delayed.refuse_unlogged(logged, error.as_bytes());
        }
        let ready = conn.delayed.release(released, has_trouble, saved);
        let is_over = conn.delayed.is_empty();
        let flags = conn.session.flags;
        server.clients.update_memory(*id);
        if flags.intersects(SessionFlags::CLOSE_ASAP) {
            return false;
        }
        if !ready.is_empty() {
            send_replies(server, *id, ready, send);
        }
        if is_over && flags.intersects(SessionFlags::CLOSE_AFTER_REPLY) {
            server.clients.to_close.push(*id);
        }
        !is_over
    });
    server.outputs.delayed = delayed_conns;
}

/// Whether replies of this iteration may have to wait: for the AOF, for replicas, or for `nodes.conf`.
#[inline]
fn may_delay_replies(server: &ServerState) -> bool {
    !server.outputs.delayed.is_empty()
        || server.persistence.progress().released < server.propagation.last_record_end()
        || (server.replication.waits_for_acks()
            && server.replication.released() < server.propagation.last_record_end())
        || !server.is_cluster_settled()
}

/// The offset that the AOF and replicas must reach before this connection's replies may be sent; `None` if they may
/// be sent now. 0 if they wait only for earlier delayed replies or for `nodes.conf`.
fn delay_until(server: &ServerState, id: ConnId) -> Option<u64> {
    let conn = server.clients.get(id)?;
    let until = if conn.session.flags.intersects(SessionFlags::REPLICA) {
        None
    } else {
        required_offset(server, conn)
    };
    // Replies keep their order: after a delayed reply the next ones are delayed too.
    let must_wait =
        !conn.delayed.is_empty() || conn.delayed.awaits_cluster(server.saved_cluster_version());
    until.or_else(|| must_wait.then_some(0))
}

/// The offset that the AOF and the replicas must reach before this iteration's replies to `conn` may be sent.
fn required_offset(server: &ServerState, conn: &Conn) -> Option<u64> {
    let end = server.propagation.last_record_end();
    let is_answered =
        server.persistence.has_aof_given_up() && !conn.delayed.has_new_write_replies();
    let last_write = if is_answered {
        // The AOF has failed and the client was told so: do not wait for its last write.
        0
    } else {
        conn.session.last_write_offset
    };
    let until = server.persistence.delays_until(end, last_write);
    // Changes that no replica has would be lost in a crash, so replies that show data wait for replicas. Other
    // replies must not wait: the handshake of a new replica would then wait for that same replica.
    let is_alone = server.replication.waits_for_acks()
        && server.replication.released() < end
        && !conn.delayed.is_unrelated(conn.output.len());
    until.max(is_alone.then_some(end))
}

/// Delays this iteration's replies to a connection until the AOF and the replicas have reached offset `until`.
fn delay_replies(server: &mut ServerState, id: ConnId, until: u64) {
    let now = server.now.monotonic;
    if let Some(conn) = server.clients.get_mut(id) {
        let replies = std::mem::take(&mut conn.output);
        if conn.delayed.is_empty() {
            server.outputs.delayed.push(id);
        }
        let own = conn.session.last_write_offset;
        conn.delayed.push(now, until, own, replies);
        server.clients.update_memory(id);
        server
            .stats
            .slow_replies()
            .sample(id, RequestTimes::default());
    }
}

/// Whether this connection has delayed replies, which must be sent before it is closed.
pub(super) fn is_close_delayed(server: &ServerState, id: ConnId) -> bool {
    let conn = server.clients.get(id);
    conn.is_some_and(|conn| {
        !conn.delayed.is_empty() || (!conn.output.is_empty() && delay_until(server, id).is_some())
    })
}

/// Whether `id` is a replica that is still in its resync, so that its output is a snapshot and not the stream.
fn is_sending_snapshot_to(replication: &Replication, id: ConnId) -> bool {
    let mut rows = replication.replicas().iter();
    let row = rows.find(|row| row.conn() == id);
    row.is_some_and(|row| !row.is_follower())
}

/// Gives the replies of all connections to the poller, except for those that must wait.
pub(crate) fn send_all_replies(
    server: &mut ServerState,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let may_delay = may_delay_replies(server);
    if may_delay {
        server.clients.assign_write_replies();
    } else {
        server.clients.forget_write_replies();
    }
    server.outbound.send_output(send);
    if let Some(bus) = &mut server.cluster {
        bus.drain_replies(send);
    }

    if !server.outputs.delayed.is_empty() {
        send_delayed_replies(server, send);
    }
    let mut ids = std::mem::take(&mut server.clients.with_replies);
    for id in ids.drain(..) {
        let Some(conn) = server.clients.get_mut(id) else {
            continue;
        };
        conn.has_replies = false;
        if may_delay && let Some(until) = delay_until(server, id) {
            delay_replies(server, id, until);
            check_output_limit(server, id);
            continue;
        }
        let Some(conn) = server.clients.get_mut(id) else {
            continue;
        };
        if conn.output.len() > OUTPUT_UNCHECKED_BYTES {
            check_output_limit(server, id);
        }
        let Some(conn) = server.clients.get_mut(id) else {
            continue;
        };
        if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
            continue;
        }
        conn.delayed.clear_iteration();
        let output = std::mem::take(&mut conn.output);
        send_replies(server, id, output, send);
    }
    debug_assert!(
        server.clients.with_replies.is_empty(),
        "replies that were written meanwhile would never be sent"
    );
    server.clients.with_replies = ids;
    server.clients.forget_replies();
}

/// Gives the replies of one connection to the poller.
#[inline]
fn send_replies(
    server: &mut ServerState,
    id: ConnId,
    mut output: ReplyBuf,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };
    let bytes = output.len();
    conn.session.bytes_out += bytes as u64;
    let is_replica = conn.session.flags.intersects(SessionFlags::REPLICA);
    if is_replica {
        server.stats.add(Counter::ReplBytesOut, bytes as u64);
    }
    server.stats.add(Counter::BytesOut, bytes as u64);
    server.stats.add(Counter::Writes, 1);
    server.stats.raise(Gauge::RecentMaxOutput, bytes as u64);
    let was_unsent = conn.unsent;
    let shared = output.spliced();
    conn.unsent = send(id, &mut output);
    debug_assert!(
        conn.unsent <= was_unsent + bytes,
        "the poller has more unsent bytes of {id:?} than it was given"
    );
    if conn.unsent == 0 {
        if was_unsent > 0 || bytes > OUTPUT_UNCHECKED_BYTES {
            // All output is sent: reset the timer of the soft output limit. Short output never starts that timer.
            conn.over_soft_limit_since = Micros::NEVER;
        }
        if was_unsent > 0 {
            server.clients.update_memory(id);
        }
    } else {
        let before = if was_unsent > 0 {
            conn.unsent_shared
        } else {
            0
        };
        conn.unsent_shared = before + shared;
        if is_replica
            && is_sending_snapshot_to(&server.replication, id)
            && let Some(conn) = server.clients.get_mut(id)
        {
            // A snapshot shares no memory with the dataset.
            conn.unsent_shared = 0;
        }
        server.clients.update_memory(id);
        check_output_limit(server, id);
    }
    server.keep_spare_buffer(output);
}
