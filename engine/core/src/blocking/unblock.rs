//! Unblocks clients whose wait ends without a change of their keys, such as by a timeout.

use super::acks::Demand;
use super::blocked::BlockedClient;
use super::reply_kind::{end_late_reply, note_reply_start};
use crate::blocking::UnblockReason;
use crate::cluster::cluster_state;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::redirection;
use crate::replication::no_quorum_error;
use crate::replication::wait::WAITAOF_NEEDS_AOF;
use crate::server_state::ServerState;
use crate::shutdown::SHUTDOWN_FAILED;
use crate::stats::{CommandStart, finish_command};
use dovetail_base::ConnId;
use dovetail_command::ctx::{BlockedOn, WakeOn};
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::OwnedArgs;

const FLUSH_GOES_ON: CmdError =
    CmdError::fixed("ERR CLUSTER FLUSHSLOT goes on, but this client does not wait for it any more");
const IMPORT_GOES_ON: CmdError = CmdError::fixed(
    "ERR The slot migration goes on, but this client does not wait for it any more",
);
const MIGRATE_INTERRUPTED: CmdError =
    CmdError::fixed("IOERR MIGRATE was interrupted before the target instance had replied");
const ROLE_CHANGED: CmdError = CmdError::fixed(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);
const WAIT_WITHOUT_MAJORITY: CmdError = CmdError::fixed(
    "UNCERTAIN This master has lost contact with its replicas, so it cannot tell how many have the writes",
);
const TOO_FEW_REPLICAS: CmdError = CmdError::fixed("NOREPLICAS Not enough good replicas to write.");

/// Why a client is unblocked.
#[derive(Debug)]
enum WaitEnd {
    /// The client did not get what it waited for.
    Unblocked(UnblockReason),
    /// The command has finished.
    Finished {
        outcome: Outcome,
        /// The offset where the changes of the command end, if it has made any.
        written_to: Option<u64>,
    },
}

/// Unblocks `id` because its command has finished, and replies OK or the error. `written_to` is the offset
/// where its changes end, if it has made any. Requests that the client sent meanwhile run at the end of this
/// iteration.
pub(crate) fn finish_blocked_command(
    server: &mut ServerState,
    id: ConnId,
    outcome: Outcome,
    written_to: Option<u64>,
) {
    let Some(waiting) = server.blocked.remove(id, &mut server.keyspace) else {
        return;
    };
    let how = WaitEnd::Finished {
        outcome,
        written_to,
    };
    answer_blocked_command(server, id, &waiting, how);
}

/// Replies to the clients that have timed out or were unblocked. Returns whether one of them was blocked in MIGRATE.
pub(crate) fn answer_unblocked_clients(server: &mut ServerState) -> bool {
    let mut ends_migration = false;
    for (conn, waiting, how) in server
        .blocked
        .take_unblocked(server.now, &mut server.keyspace)
    {
        answer_blocked_command(server, conn, &waiting, WaitEnd::Unblocked(how));
        ends_migration |= waiting.on == BlockedOn::Migration;
    }
    ends_migration
}

/// Sends a blocked client the reply for the way its wait has ended, and lets its next requests run.
fn answer_blocked_command(
    server: &mut ServerState,
    id: ConnId,
    waiting: &BlockedClient,
    how: WaitEnd,
) {
    if server.clients.conn_to_write_to(id).is_some() {
        server.as_client(id, |dispatcher| match (waiting.wake(), how) {
            (Some(WakeOn::Batch { plain_args }), WaitEnd::Unblocked(UnblockReason::Timeout)) => {
                // At the timeout, a smaller batch will do: run the command without its blocking options.
                let args = waiting.args.args();
                let argv: Vec<_> = args.iter_from(0).take(plain_args).collect();
                let has_replied =
                    dispatcher.run_late(waiting.command, &OwnedArgs::from_argv(&argv).args());
                debug_assert!(has_replied, "the client would wait beyond its timeout");
            }
            (_, how) => end_blocked_command(&mut dispatcher.ctx, waiting, how),
        });
    }

    server.clients.unblock(id);
}

/// Unblocks the clients whose WAIT or WAITAOF is satisfied.
pub(crate) fn unblock_satisfied_waits(server: &mut ServerState) {
    if server.blocked.ack_waits.is_empty() {
        return;
    }

    let persistence = &server.persistence;
    let replication = &server.replication;
    let replicas = replication.replicas();
    // `offset` is the end of the client's writes among the propagated changes.
    let is_met = |demand, offset| match demand {
        Demand::Replicas(wanted) => replicas.count_acked(offset) as u64 >= wanted,
        Demand::AllReplicas => {
            let stream_offset = replication.stream_offset(offset);
            replication.lagging(stream_offset).next().is_none()
        }
        Demand::Disks {
            local,
            replicas: wanted,
        } => {
            // If the AOF was turned off meanwhile, waiting for it would never end.
            let is_on_local_disk =
                local == 0 || !persistence.keeps_aof() || persistence.is_in_aof(offset);
            let stream_offset = replication.stream_offset(offset);
            is_on_local_disk && replicas.count_durable(stream_offset) as u64 >= wanted
        }
    };

    let done = server.blocked.ack_waits.satisfied(is_met);
    for conn in done {
        server.blocked.unblock(conn, UnblockReason::Satisfied);
    }
}

/// Replies to a command that was blocked, and counts it in the statistics.
fn end_blocked_command(ctx: &mut ServerCtx<'_>, waiting: &BlockedClient, how: WaitEnd) {
    let mark = ctx.reply.buf.mark();
    let start = CommandStart::now(ctx);
    ctx.command = waiting.command;
    let mut reply_start = note_reply_start(ctx);
    if waiting.on == BlockedOn::Flush {
        // The write was made before the wait. Its reply must still become an error if the AOF or the replicas fail.
        // An earlier write offset of 0 makes the reply count as that of a write.
        reply_start = reply_start.map(|start| start.with_last_write(0));
    }
    if let (WaitEnd::Unblocked(UnblockReason::NoMajority), Some(start)) = (&how, &mut reply_start) {
        // Otherwise the error would wait for the majority whose loss it reports.
        start.shows_no_data = true;
    }

    if let WaitEnd::Finished {
        written_to: Some(end),
        ..
    } = how
    {
        ctx.session().note_write(end);
    }

    // If a role change has ended a wait for keys, redirect the client if possible.
    let flags = ctx.session().flags();
    let is_demoted = matches!(how, WaitEnd::Unblocked(UnblockReason::RoleChange));
    let outcome = if is_demoted
        && matches!(waiting.on, BlockedOn::Keys { .. })
        && let Some(error) = redirection(ctx, flags)
    {
        Err(error)
    } else {
        reply_to_waiting(ctx, &waiting.on, how)
    };

    let args = waiting.args.args();
    finish_command(ctx, waiting.command, &args, outcome, start);
    debug_assert!(
        ctx.reply.buf.len() > start.reply_bytes,
        "a client that was blocked gets no reply"
    );
    end_late_reply(ctx, waiting.command, mark, reply_start);
}

/// Writes the reply of a command that was blocked.
///
/// # Errors
/// With the error that the client gets instead.
fn reply_to_waiting(ctx: &mut ServerCtx<'_>, on: &BlockedOn, how: WaitEnd) -> Outcome {
    let reply = &mut ctx.reply;
    let is_satisfied = matches!(how, WaitEnd::Unblocked(UnblockReason::Satisfied));
    if on.completes_import() && !is_satisfied {
        ctx.server.migrations.note_abandoned_import();
    }

    match (how, on) {
        (
            WaitEnd::Finished {
                outcome: Ok(()), ..
            },
            _,
        ) => reply.ok(),
        (WaitEnd::Finished { outcome: error, .. }, _) => return error,
        (
            WaitEnd::Unblocked(UnblockReason::Satisfied),
            BlockedOn::SlotChange {
                arrived: Some(slot),
                ..
            },
        ) => return complete_import(ctx, *slot),
        // A role change is no error here: a node that gives away its last slot becomes a replica of the new owner.
        (
            WaitEnd::Unblocked(UnblockReason::Satisfied | UnblockReason::RoleChange),
            BlockedOn::SlotChange { arrived: None, .. },
        ) => reply.ok(),
        // The keys are gone even after a role change, unless replicas had to confirm that.
        (_, BlockedOn::Flush) if is_satisfied || !ctx.server.replication.would_wait_for_acks() => {
            reply.ok();
        }
        (WaitEnd::Unblocked(UnblockReason::Error), _) => {
            let text = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
            return Err(CmdError::fixed(text));
        }
        (WaitEnd::Unblocked(UnblockReason::NoMajority), _) => return Err(dismiss(ctx, on)),
        (WaitEnd::Unblocked(UnblockReason::RoleChange), _) | (_, BlockedOn::Flush) => {
            // Close the connection, so that a client with a connection pool searches for the new primary.
            if ctx.server.replication.hangs_up(ctx.config) {
                ctx.server.clients.hang_up(ctx.conn);
            } else {
                ctx.server.clients.close_after_reply(ctx.conn);
            }
            return Err(ROLE_CHANGED);
        }
        (_, BlockedOn::Keys { .. }) => reply.null_array(),
        (_, BlockedOn::Shutdown) => return Err(CmdError::fixed(SHUTDOWN_FAILED)),
        (_, BlockedOn::Replicas { offset, .. }) => {
            reply.count(ctx.server.replication.replicas().count_acked(*offset));
        }
        (_, BlockedOn::SlotChange { .. }) => return Err(TOO_FEW_REPLICAS),
        (_, BlockedOn::Durability { local: 1.., .. }) if !ctx.server.persistence.keeps_aof() => {
            return Err(CmdError::fixed(WAITAOF_NEEDS_AOF));
        }
        (_, BlockedOn::SlotFlush { .. }) => return Err(FLUSH_GOES_ON),
        (_, BlockedOn::SlotImport { .. }) => return Err(IMPORT_GOES_ON),
        (_, BlockedOn::Migration) => return Err(MIGRATE_INTERRUPTED),
        (_, BlockedOn::Durability { offset, .. }) => reply_to_waitaof(ctx, *offset),
    }
    Ok(())
}

/// Sends away a client that waits on a primary without a majority, and returns its error.
fn dismiss(ctx: &mut ServerCtx<'_>, on: &BlockedOn) -> CmdError {
    ctx.server.replication.note_refused_client(ctx.conn);

    // The clients of a cluster know CLUSTERDOWN, and retry by themselves.
    let is_in_cluster = ctx.server.cluster.is_some();
    let is_retried = is_in_cluster && matches!(on, BlockedOn::Keys { .. });
    if !is_retried && ctx.server.replication.hangs_up(ctx.config) {
        ctx.server.clients.hang_up(ctx.conn);
    }

    match on {
        BlockedOn::Keys { .. } => CmdError::fixed(no_quorum_error(is_in_cluster)),
        // After READONLY, a library might repeat the whole pipeline, with the write before the WAIT.
        _ => WAIT_WITHOUT_MAJORITY,
    }
}

/// Writes the reply of WAITAOF: whether the local disk has the changes up to `offset`, and how many
/// replicas have them on disk.
fn reply_to_waitaof(ctx: &mut ServerCtx<'_>, offset: u64) {
    let persistence = &ctx.server.persistence;
    let is_durable = persistence.is_in_aof(offset);
    let replication = &ctx.server.replication;
    let stream_offset = replication.stream_offset(offset);

    ctx.reply.array(2);
    ctx.reply.integer(i64::from(is_durable));
    ctx.reply
        .count(replication.replicas().count_durable(stream_offset));
}

/// Makes this node the owner of an imported slot, now that all its replicas know of the change.
fn complete_import(ctx: &mut ServerCtx<'_>, slot: u16) -> Outcome {
    if let Some(bus) = cluster_state(ctx) {
        let done = bus.complete_import(slot);
        done.map_err(|why| CmdError::text(format!("ERR {why}")))?;
    }
    ctx.reply.ok();
    Ok(())
}
