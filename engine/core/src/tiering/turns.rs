//! Decides who waits for an external operation, such as a sort on disk, and when that gives up its turn.
//!
//! Requests that would change one of its inputs wait, because the operation would have to start again.

use crate::client::{Awaited, WritePause};
use crate::ctx::ServerCtx;
use crate::dispatch::commands_of_exec;
use dovetail_command::keys::find_key;
use dovetail_command::{CommandId, Flags, KeyFlags};
use dovetail_resp::Args;

/// Ends the turn of the running request if that must now wait for a long pause of writes. Otherwise, large reads would wait
/// for the end of the pause too. The operation has changed nothing yet, and starts again afterwards.
pub(crate) fn on_postponed(ctx: &mut ServerCtx<'_>, awaited: Awaited) {
    // The pauses of MIGRATE are short and can follow each other closely, so the operation would never end if it started
    // again after each.
    let is_long_pause = awaited == Awaited::EndOfPause
        && !ctx.server.clients.has_write_pause(WritePause::Migration);
    let tier = ctx.keyspace.tier();
    if is_long_pause && tier.is_some_and(|tier| tier.has_turn(ctx.conn)) {
        let continuations = ctx.server.clients.continuations_mut();
        continuations.drop_ended(ctx.conn, u64::MAX);
    }
}

/// Queues the running request if it may change a protected input. Returns whether it has: the caller must then postpone it
/// until the tier wakes its client.
#[cold]
pub(super) fn await_inputs(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    let Some(tier) = ctx.keyspace.tier() else {
        return false;
    };

    let changes_input = |command, args: &Args<'_>| {
        let row = ctx.commands.row(command);
        if !row
            .flags
            .intersects(Flags::WRITE.union(Flags::MAY_REPLICATE))
        {
            return false;
        }
        let found = find_key(row.spec, args, |key| {
            !key.flags.intersects(KeyFlags::RO.union(KeyFlags::NOT_KEY))
                && tier.is_guarded_from(ctx.conn, ctx.db, args.get(key.index))
        });
        found.is_ok_and(|key| key.is_some())
    };
    let mut queue = commands_of_exec(ctx, command).iter();
    if !changes_input(command, args)
        && !queue.any(|queued| changes_input(queued.command, &queued.args.args()))
    {
        return false;
    }

    tier.await_turn(ctx.conn);
    let stats = ctx.server.stats.tiered_mut();
    stats.readers.begin(ctx.now.monotonic);
    true
}
