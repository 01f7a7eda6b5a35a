//! MIGRATE inside a unit: a transaction or a script.
//!
//! Shape: the handler runs twice. The first run starts the transfer, and the unit is suspended like a slow script. When the
//! target has replied, the second run removes the keys and replies. So the removals are propagated with the unit's other changes.
//! Invariant: between the two runs no other client sees or changes data.

use super::remove_key;
use crate::client::{SessionFlags, WritePause, resume_writes};
use crate::ctx::{Caller as _, ServerCtx};
use bytes::Bytes;
use dovetail_command::{Outcome, refuse};

/// The progress of a MIGRATE inside a unit.
#[derive(Debug, Default)]
pub(super) enum UnitMigration {
    /// No unit is suspended for MIGRATE.
    #[default]
    None,
    /// The keys are being sent.
    Sending,
    /// The transfer has ended, and the handler must run again.
    Ended(Box<Transfer>),
}

/// The result of a transfer.
#[derive(Debug)]
pub(super) struct Transfer {
    /// The keys to remove here, because the target has them.
    pub(super) moved: Vec<Bytes>,
    pub(super) outcome: Outcome,
}

/// Refuses MIGRATE for a unit of a linearizable shard. A majority must confirm the values before they leave, and cannot
/// do that for a unit that has not ended.
pub(crate) fn check_shard_for_unit(ctx: &ServerCtx<'_>) -> Outcome {
    if ctx.server.replication.is_linearizable() {
        return refuse(
            "ERR In this replication-mode, MIGRATE is not allowed in a transaction or a script",
        );
    }
    Ok(())
}

/// Checks that the running unit can be suspended for a transfer.
pub(super) fn check_unit(ctx: &mut ServerCtx<'_>) -> Outcome {
    check_shard_for_unit(ctx)?;

    // A unit that may write waits for the end of a migration, except for a script on the connection of a replica.
    if ctx.server.clients.has_write_pause(WritePause::Migration) {
        return refuse("ERR another MIGRATE is running");
    }

    // The debugger's child process has no event loop, and its changes are meant to be lost.
    if ctx.server.scripts.is_running && ctx.session().has(SessionFlags::DEBUGGER) {
        return refuse("ERR MIGRATE is not allowed in a script that is being debugged");
    }
    Ok(())
}

/// The second run of the handler: removes the keys that have moved, and replies.
pub(super) fn complete(ctx: &mut ServerCtx<'_>, transfer: Transfer) -> Outcome {
    for name in &transfer.moved {
        if remove_key(ctx.keyspace, ctx.db, name) {
            ctx.propagate_as(&[b"DEL", name]);
        }
    }
    resume_writes(ctx, WritePause::Migration);

    transfer.outcome?;
    ctx.reply.ok();
    Ok(())
}
