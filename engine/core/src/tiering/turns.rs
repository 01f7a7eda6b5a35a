//! Holds back the requests that would change an input of another client's external operation, which would have to start again.

use crate::ctx::ServerCtx;
use crate::dispatch::commands_of_exec;
use dovetail_command::keys::find_key;
use dovetail_command::{CommandId, Flags, KeyFlags};
use dovetail_resp::Args;

/// Queues the running request if it may change a protected input. Returns whether it has: the caller must then postpone it
/// until the tier wakes its client.
#[cold]
pub(crate) fn await_inputs(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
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
