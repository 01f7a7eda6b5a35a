//! Makes a write wait until a snapshot in slices has written the huge value that it would change.
//!
//! Otherwise the snapshot would have to encode the rest of that value at once, and hold it in memory a second time.
//! Only the keys that a command names can be checked. Decision 0016 lists the changes that do not wait.

use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::request_info::{commands_of_exec, effective_flags};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_command::keys::find_key;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CommandId, KeyFlags};
use dovetail_resp::Args;

/// Whether the request of a client must wait for a huge value.
#[inline]
pub(super) fn request_awaits_snapshot(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> bool {
    ctx.server.persistence.may_save_huge_values() && await_request(ctx, command, args)
}

#[inline(never)]
fn await_request(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    // Inside MULTI only EXEC can change a value, because other commands are just queued.
    if ctx.multi().is_none() {
        return await_keys(ctx, ctx.db, command, args);
    }
    let queue = commands_of_exec(ctx, command);
    unit_awaits_snapshot(ctx, queue.map(|it| (it.command, it.args)))
}

/// Whether `commands`, which run together, must wait for huge values. The snapshot writes all of those values next.
pub(crate) fn unit_awaits_snapshot<'a>(
    ctx: &ServerCtx<'_>,
    commands: impl Iterator<Item = (CommandId, Args<'a>)>,
) -> bool {
    let mut db = ctx.db;
    let mut must_wait = false;
    for (command, args) in commands {
        let traits = ctx.commands.row(command).spec.traits;
        if traits.intersects(Traits::SELECTS_DATABASE) {
            db = selected_db(ctx, &args).unwrap_or(db);
        } else {
            must_wait |= await_keys(ctx, db, command, &args);
        }
    }
    must_wait
}

fn selected_db(ctx: &ServerCtx<'_>, select: &Args<'_>) -> Option<DbIndex> {
    let number = parse_u64(select.try_get(1)?)?;
    let db = DbIndex(number.try_into().ok()?);
    (db.index() < ctx.keyspace.count()).then_some(db)
}

/// Asks the snapshot for the huge values that one command would change. Returns whether there are any.
fn await_keys(ctx: &ServerCtx<'_>, db: DbIndex, command: CommandId, args: &Args<'_>) -> bool {
    let keyspace = &*ctx.keyspace;
    let writes =
        effective_flags(ctx, command, args).intersects(Flags::WRITE | Flags::MAY_REPLICATE);
    // A write first removes the expired elements of all its keys. With expiry by removal, so does a read.
    let expires = keyspace.has_expired_elements() && (writes || keyspace.expires_by_removal());
    if !writes && !expires {
        return false;
    }

    let mut must_wait = false;
    // The command itself reports an invalid number of keys.
    let _invalid = find_key(ctx.commands.row(command).spec, args, |found| {
        if !found.flags.intersects(KeyFlags::NOT_KEY) {
            let key = keyspace.key(args.get(found.index));
            let changes = (writes && !found.flags.intersects(KeyFlags::RO))
                || (expires && keyspace.has_due_elements(db, &key));
            must_wait |= changes && keyspace.await_capture(db, &key);
        }
        false
    });
    must_wait
}
