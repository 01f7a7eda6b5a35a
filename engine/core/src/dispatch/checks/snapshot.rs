//! Makes a write wait until a snapshot in slices has written the values that it would change, if these are too large for its buffers.
//!
//! Otherwise the snapshot would have to encode them at once, and hold them in memory a second time.
//! Only the keys among the arguments of a command can be checked. If other changes take too much memory, the snapshot gives way.

use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::request_info::{commands_of_exec, effective_flags};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_command::keys::find_key;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CommandId, KeyFlags};
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Args;
use std::collections::BTreeSet;

/// The command, the script and the number of keys.
const SCRIPT_HEAD_ARGS: usize = 3;

/// Whether the request of a client must wait for the values that it would change.
#[inline]
pub(super) fn request_awaits_snapshot(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> bool {
    ctx.server.persistence.copied_bytes_max().is_some() && await_request(ctx, command, args)
}

#[inline(never)]
fn await_request(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    // Inside MULTI only EXEC can change a value, because other commands are just queued.
    if ctx.multi().is_none() {
        return unit_awaits_snapshot(ctx, std::iter::once((command, *args)));
    }
    let queue = commands_of_exec(ctx, command);
    unit_awaits_snapshot(ctx, queue.map(|it| (it.command, it.args)))
}

/// Whether `commands`, which run together, must wait for the values that they would change. The snapshot writes all of those next.
pub(crate) fn unit_awaits_snapshot<'a>(
    ctx: &ServerCtx<'_>,
    commands: impl Iterator<Item = (CommandId, Args<'a>)>,
) -> bool {
    let Some(copied_bytes_max) = ctx.server.persistence.copied_bytes_max() else {
        return false;
    };

    let mut db = ctx.db;
    let mut uncaptured = Vec::new();
    let mut copied_bytes = 0;
    for (command, args) in commands {
        let traits = ctx.commands.row(command).spec.traits;
        if traits.intersects(Traits::SELECTS_DATABASE) {
            db = selected_db(ctx, &args).unwrap_or(db);
            continue;
        }
        each_changed_key(ctx, db, command, &args, |key| {
            let bytes = ctx.keyspace.uncaptured_bytes(db, &key);
            if bytes > 0 {
                copied_bytes += bytes;
                uncaptured.push((db, key));
            }
        });
    }
    if copied_bytes <= copied_bytes_max {
        return false;
    }

    let mut must_wait = false;
    for (db, key) in uncaptured {
        must_wait |= ctx.keyspace.await_capture(db, &key);
    }
    must_wait
}

fn selected_db(ctx: &ServerCtx<'_>, select: &Args<'_>) -> Option<DbIndex> {
    let number = parse_u64(select.try_get(1)?)?;
    let db = DbIndex(number.try_into().ok()?);
    (db.index() < ctx.keyspace.count()).then_some(db)
}

/// Calls `visit` with each key whose value one command would change.
fn each_changed_key<'a>(
    ctx: &ServerCtx<'_>,
    db: DbIndex,
    command: CommandId,
    args: &Args<'a>,
    mut visit: impl FnMut(Key<'a>),
) {
    let keyspace = &*ctx.keyspace;
    let writes =
        effective_flags(ctx, command, args).intersects(Flags::WRITE | Flags::MAY_REPLICATE);
    // A write first removes the expired elements of all its keys. With expiry by removal, so does a read.
    let expires = keyspace.has_expired_elements() && (writes || keyspace.expires_by_removal());
    if !writes && !expires {
        return;
    }

    // Many scripts get the names of their keys in ARGV. SKIP_MONITOR marks exactly the commands that run scripts.
    if writes
        && ctx
            .commands
            .row(command)
            .flags
            .intersects(Flags::SKIP_MONITOR)
    {
        let names: BTreeSet<&[u8]> = args.iter_from(SCRIPT_HEAD_ARGS).collect();
        return names.into_iter().for_each(|name| visit(keyspace.key(name)));
    }

    // The command itself reports an invalid number of keys.
    let _invalid = find_key(ctx.commands.row(command).spec, args, |found| {
        if !found.flags.intersects(KeyFlags::NOT_KEY) {
            let key = keyspace.key(args.get(found.index));
            let changes = (writes && !found.flags.intersects(KeyFlags::RO))
                || (expires && keyspace.has_due_elements(db, &key));
            if changes {
                visit(key);
            }
        }
        false
    });
}
