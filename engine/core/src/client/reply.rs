//! Sends the replies of an iteration (`handleClientsWithPendingWrites` in Redis). A reply is delayed until the AOF and the
//! replicas have the changes that it shows: those of its own keys if it is a plain read (`command::unsynced`), and otherwise
//! all changes so far. In a linearizable shard, a read also waits for a round, unless the primary still has its lease.

use super::connection::{Conn, OUTPUT_UNCHECKED_BYTES};
use super::delayed_replies::{Errors, Offsets};
use super::flags::SessionFlags;
use super::limits::check_output_limit;
use super::waiting::Awaited;
use crate::replication::{has_lease, no_quorum_error};
use crate::server_state::ServerState;
use crate::stats::{Counter, Gauge, RequestTimes};
use dovetail_base::{ConnId, Micros};
use dovetail_quorum::Rule;
use dovetail_resp::{OutputAccount, ReplyBuf};
use dovetail_seam::machine::Machine as _;

/// The error for a write that too few replicas have acknowledged.
const UNCERTAIN: &[u8] =
    b"-UNCERTAIN Too few replicas have acknowledged this write in time. It may or may not take effect.\r\n";

/// Whether a majority must confirm this primary before the linearizable reads of an iteration are
/// answered.
#[derive(Clone, Copy, Debug)]
enum ReadRound {
    NotNeeded,
    /// The reads are confirmed once the replicas have acknowledged this offset.
    ConfirmedAt(u64),
}

/// The error line for a read that has waited in vain.
fn unconfirmed_read(is_linearizable: bool, is_in_cluster: bool) -> String {
    let error = if is_linearizable {
        no_quorum_error(is_in_cluster)
    } else {
        "UNCERTAIN The reply could show a write that is not acknowledged. The command has changed no data."
    };
    format!("-{error}\r\n")
}

/// Replaces the replies that wait for acknowledgements by errors, because this server will get none.
#[cold]
fn abandon_replies(server: &mut ServerState) {
    let read = unconfirmed_read(
        server.replication.is_linearizable(),
        server.cluster.is_some(),
    );
    let errors = Errors {
        write: UNCERTAIN,
        read: read.as_bytes(),
    };
    for id in [&server.outputs.delayed[..], &server.clients.with_replies].concat() {
        if let Some(conn) = server.clients.get_mut(id) {
            let is_uncertain = conn.delayed.has_changes();
            conn.refuse_replies(|conn| conn.delayed.abandon(&mut conn.output, errors));
            server.clients.update_memory(id);
            if is_uncertain && server.replication.hangs_up(&server.config) {
                server.clients.hang_up(id);
            }
        }
    }
}

/// Sends the delayed replies whose changes are now on disk or on replicas, as the configuration requires.
fn send_delayed_replies(
    server: &mut ServerState,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let progress = server.persistence.progress();
    let has_write_error = progress.failure.is_some();
    let reached = Offsets {
        logged: progress.released,
        replicated: server.replication.released(),
    };
    let timeout = u64::from(server.config.replication.repl_ack_timeout_ms);
    // The primary of a linearizable shard waits for as long as its replicas make progress.
    let overdue_before = if server.replication.is_confirmed_primary() {
        Micros(0)
    } else {
        server.now.monotonic.minus(Micros::from_millis(timeout))
    };
    let aof_error = server.persistence.error_for_unlogged_writes();
    let saved_version = server.saved_cluster_version();

    // A connection stays in the list while it has delayed replies.
    let mut delayed_conns = std::mem::take(&mut server.outputs.delayed);
    delayed_conns.retain(|id| {
        let Some(conn) = server.clients.get_mut(*id) else {
            return false;
        };
        // Replies that have waited too long for replicas, or whose write the AOF has lost, become errors.
        let may_fail = aof_error.is_some() || conn.delayed.is_older_than(overdue_before);
        if may_fail {
            let read = unconfirmed_read(
                server.replication.is_linearizable(),
                server.cluster.is_some(),
            );
            let errors = Errors {
                write: UNCERTAIN,
                read: read.as_bytes(),
            };
            let mut is_uncertain = false;
            conn.refuse_replies(|conn| {
                is_uncertain = conn.delayed.time_out(overdue_before, reached, errors);
                if let Some(error) = &aof_error {
                    let write = error.as_bytes();
                    conn.delayed
                        .refuse_unlogged(reached.logged, Errors { write, ..errors });
                }
            });

            if is_uncertain {
                server.stats.add(Counter::AckTimeouts, 1);
                if server.replication.hangs_up(&server.config) {
                    server.clients.hang_up(*id);
                    return false;
                }
            }
        }

        let ready = conn
            .delayed
            .release(reached, has_write_error, saved_version);
        let is_empty = conn.delayed.is_empty();
        let flags = conn.session.flags;
        if may_fail || is_empty || !ready.is_empty() {
            server.clients.update_memory(*id);
        }

        if flags.intersects(SessionFlags::NO_OUTPUT) {
            return false;
        }
        if !ready.is_empty() {
            send_replies(server, *id, ready, send);
        }
        if is_empty && flags.intersects(SessionFlags::CLOSE_AFTER_REPLY) {
            server.clients.to_close.push(*id);
        }
        if is_empty && flags.intersects(SessionFlags::STREAMING) {
            server.clients.wake(*id, Awaited::Drain);
        }
        !is_empty
    });
    server.outputs.delayed = delayed_conns;
}

/// Lets the timeouts of the replies that this iteration has delayed begin at its end, `now`. Otherwise a slow command would
/// fail before any replica could answer.
pub(crate) fn start_reply_timeouts(server: &mut ServerState, began: Micros, now: Micros) {
    server.replication.start_round_timeout(began, now);
    for id in &server.outputs.delayed {
        if let Some(conn) = server.clients.get_mut(*id) {
            conn.delayed.start_timeout(began, now);
        }
    }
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

/// The offsets that the AOF and replicas must reach before this connection's replies may be sent; `None` if they may
/// be sent now. Both are 0 if they wait only for earlier delayed replies or for `nodes.conf`.
fn delay_until(server: &ServerState, id: ConnId, round: ReadRound) -> Option<Offsets> {
    let conn = server.clients.get(id)?;
    // A client may have sent other requests just before PSYNC.
    let has_data = conn.delayed.has_new_read_replies() || conn.delayed.has_new_write_replies();
    let needs_acks = has_data && server.replication.would_wait_for_acks();
    let until = if conn.session.has(SessionFlags::REPLICA) && !needs_acks {
        Offsets::default()
    } else {
        required_offsets(server, conn, round)
    };
    // Replies keep their order: after a delayed reply the next ones are delayed too.
    let must_wait =
        !conn.delayed.is_empty() || conn.delayed.awaits_cluster(server.saved_cluster_version());
    (must_wait || until != Offsets::default()).then_some(until)
}

/// The offsets that the AOF and the replicas must reach before this iteration's replies to `conn`
/// may be sent; 0 means no wait.
fn required_offsets(server: &ServerState, conn: &Conn, round: ReadRound) -> Offsets {
    let end = server.propagation.last_record_end();
    let is_answered =
        server.persistence.has_aof_given_up() && !conn.delayed.has_new_write_replies();
    let last_write = if is_answered {
        // The AOF has failed and the client was told so: do not wait for its last write.
        0
    } else {
        conn.session.last_write_offset
    };

    // Replies that show nothing unsynced wait only for the client's own writes.
    let is_durable = conn.delayed.is_durable(conn.output.len());
    let shown = if is_durable { last_write } else { end };
    let logged = server
        .persistence
        .delays_until(shown, last_write)
        .unwrap_or(0);

    // Changes that no replica has would be lost in a crash, so replies that show data wait for replicas. Other
    // replies must not wait: the handshake of a new replica would then wait for that same replica.
    let replication = &server.replication;
    let has_data = conn.delayed.has_new_read_replies() || conn.delayed.has_new_write_replies();
    // These sessions are sent what other clients have changed.
    let observers = SessionFlags::PUBSUB | SessionFlags::TRACKING | SessionFlags::SLOT_PEER;
    let may_show_data = !replication.is_linearizable() || conn.session.has(observers);
    let waits_for_replicas = replication.waits_for_acks()
        && replication.released() < shown
        && (has_data || (may_show_data && !conn.delayed.is_unrelated(conn.output.len())));
    let mut replicated = if waits_for_replicas { shown } else { 0 };

    // Without a lease, even durable data may be stale: another primary may have changed them.
    if has_data && let ReadRound::ConfirmedAt(offset) = round {
        replicated = replicated.max(offset);
    }
    Offsets { logged, replicated }
}

/// Delays this iteration's replies to a connection until the AOF and the replicas have reached `until`.
fn delay_replies(server: &mut ServerState, id: ConnId, until: Offsets) {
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

/// Prepares the replies of this iteration for [`delay_until`], and returns its `round`. `None` if no reply can be delayed.
#[inline]
fn prepare_delays(server: &mut ServerState) -> Option<ReadRound> {
    let is_abandoned = server.replication.take_abandoned_replies();
    let needs_round = server.clients.has_read_replies()
        && server.replication.is_linearizable()
        && !has_lease(server)
        && Rule::ReadsWaitForRound.holds();

    if !(is_abandoned || needs_round || may_delay_replies(server)) {
        server.clients.forget_write_replies();
        return None;
    }

    server.clients.assign_write_replies();
    server.clients.assign_read_replies();
    if is_abandoned {
        abandon_replies(server);
    }

    if needs_round {
        Some(ReadRound::ConfirmedAt(
            server.replication.confirm(&server.propagation),
        ))
    } else {
        Some(ReadRound::NotNeeded)
    }
}

/// Whether this connection has delayed or streamed replies, which must be sent before it is closed.
pub(super) fn is_close_delayed(server: &ServerState, id: ConnId) -> bool {
    let conn = server.clients.get(id);
    let conn = conn.filter(|conn| !conn.session.has(SessionFlags::HUNG_UP));
    // In a linearizable shard, only `send_all_replies` knows. It marks the connection again if nothing is delayed.
    let may_be_delayed = || {
        server.replication.is_linearizable()
            || delay_until(server, id, ReadRound::NotNeeded).is_some()
    };
    conn.is_some_and(|conn| {
        conn.streaming.is_some()
            || !conn.delayed.is_empty()
            || (!conn.output.is_empty() && may_be_delayed())
    })
}

/// Gives the replies of all connections to the poller, except for those that must wait. `send`
/// takes the output of a connection, and returns how many of its bytes are still unsent.
pub(crate) fn send_all_replies(
    server: &mut ServerState,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    // `None` if no reply of this iteration can be delayed.
    let round = prepare_delays(server);
    send_to_servers(server, send);

    if !server.outputs.delayed.is_empty() {
        send_delayed_replies(server, send);
    }
    let mut ids = std::mem::take(&mut server.clients.with_replies);
    for id in ids.drain(..) {
        send_or_delay_replies(server, id, round, send);
    }
    debug_assert!(
        server.clients.with_replies.is_empty(),
        "replies that were written meanwhile would never be sent"
    );
    server.clients.with_replies = ids;
    server.clients.forget_replies();
}

/// Gives the output of outbound connections and of the cluster bus to the poller.
#[inline]
fn send_to_servers(server: &mut ServerState, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
    let meter = &mut server.clients.totals.server_output;
    // Each of these features limits its own output, so nobody reads the account.
    let mut account = OutputAccount::default();
    let mut send_metered = |id, output: &mut ReplyBuf| {
        meter.lend(output);
        meter.charge(output, &mut account);
        send(id, output)
    };

    server.outbound.send_output(&mut send_metered);
    if let Some(bus) = &mut server.cluster {
        bus.drain_replies(&mut send_metered);
    }
}

/// Gives this iteration's replies of one connection to the poller, or delays them. `round` is the
/// result of [`prepare_delays`].
#[inline(always)]
fn send_or_delay_replies(
    server: &mut ServerState,
    id: ConnId,
    round: Option<ReadRound>,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };
    conn.has_replies = false;
    if let Some(round) = round
        && !conn.session.has(SessionFlags::CLOSE_ASAP)
        && let Some(until) = delay_until(server, id, round)
    {
        delay_replies(server, id, until);
        check_output_limit(server, id);
        return;
    }

    let conn = server.clients.get(id);
    if conn.is_some_and(Conn::has_long_output) {
        check_output_limit(server, id);
    }
    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };
    if conn.session.flags.intersects(SessionFlags::NO_OUTPUT) {
        return server.clients.update_memory(id);
    }

    conn.delayed.clear_iteration();
    let output = std::mem::take(&mut conn.output);
    if conn.session.has(SessionFlags::CLOSE_AFTER_REPLY) && !conn.closing {
        server.clients.to_close.push(id);
    }
    send_replies(server, id, output, send);
}

/// Gives the replies of one connection to the poller. `send` returns how many bytes of the
/// connection are still unsent.
#[inline]
fn send_replies(
    server: &mut ServerState,
    id: ConnId,
    mut output: ReplyBuf,
    send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
) {
    let Some(mut conn) = server.clients.get_mut(id) else {
        return;
    };

    // The socket nearly always takes a short reply at once. If not, it counts by its length.
    let bytes = output.len();
    let may_be_kept = conn.unsent > 0 || bytes > OUTPUT_UNCHECKED_BYTES;
    if may_be_kept {
        conn = server.clients.charge_output(id, &mut output);
    }

    conn.session.bytes_out += bytes as u64;
    let is_replica = conn.session.flags.intersects(SessionFlags::REPLICA);
    if is_replica {
        server.stats.add(Counter::ReplBytesOut, bytes as u64);
    }
    server.stats.add(Counter::BytesOut, bytes as u64);
    server.stats.add(Counter::Writes, 1);
    server.stats.raise(Gauge::RecentMaxOutput, bytes as u64);

    let was_unsent = conn.unsent;
    conn.unsent = send(id, &mut output);
    debug_assert!(
        conn.unsent <= was_unsent + bytes,
        "the poller has more unsent bytes of {id:?} than it was given"
    );

    if conn.unsent == 0 {
        if may_be_kept {
            // All output is sent: reset the timer of the soft output limit. Short output never starts that timer.
            conn.over_soft_limit_since = Micros::NEVER;
            server.clients.update_memory(id);
        }
    } else {
        conn.queued = conn.account.memory();
        server.clients.update_memory(id);
        check_output_limit(server, id);
    }

    server.keep_spare_buffer(output);
}
