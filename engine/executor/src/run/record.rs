//! Records the changes of a command for the log and the replicas.

use dovetail_base::DbIndex;
use dovetail_context::keys::keys_of;
use dovetail_context::spec::Flags;
use dovetail_context::{CommandId, Ctx, KeyFlags};
use dovetail_dataset::keyspace::ElementUse;
use dovetail_resp::Args;

/// Begins to record the changes of a command. Returns the number of changes before it, or `None` if
/// neither the log nor a replica wants changes.
#[inline]
pub(super) fn begin_record(ctx: &mut Ctx<'_>) -> Option<u64> {
    ctx.propagation.is_recording().then(|| {
        ctx.propagation.begin_unit();
        ctx.propagation.begin_command();
        ctx.keyspace.change_count()
    })
}

/// Records a command if it has changed something. `changes` is the number of changes before the command,
/// `db` the database that was selected then.
#[inline(never)]
pub(super) fn end_record(
    ctx: &mut Ctx<'_>,
    command: CommandId,
    args: &Args<'_>,
    changes: u64,
    db: DbIndex,
) {
    let commands = ctx.commands;
    let row = commands.row(command);
    let writes = row.flags.intersects(Flags::WRITE);
    debug_assert!(
        !row.flags.intersects(Flags::READONLY)
            || ctx.propagation.is_forced()
            || ctx.keyspace.change_count() == changes,
        "{} has changed data, but neither the log nor a replica will know",
        row.full_name
    );
    let has_changed = writes && ctx.keyspace.change_count() != changes;
    let is_needed = has_changed || ctx.propagation.is_forced();
    if is_needed && (row.is_renamed || row.is_newer) && ctx.propagation.is_as_sent() {
        choose_record(ctx, command, args);
    }
    ctx.propagation.end_command(db, args, is_needed);
    if is_needed {
        let end = ctx.propagation.end_offset();
        ctx.session().last_write_offset = end;
    }
    if !writes && row.spec.keys.is_empty() {
        ctx.propagation.end_unit_of_removals();
    } else {
        ctx.propagation.end_unit();
    }
}

/// Chooses how to record a command that replicas or readers of the log may not know. For a command newer than Redis
/// 7.0, it records the values of its keys, unless the handler has recorded older commands in its place.
#[cold]
fn choose_record(ctx: &mut Ctx<'_>, command: CommandId, args: &Args<'_>) {
    let row = ctx.commands.row(command);
    if !row.is_newer {
        return ctx.propagation.rename_command(row.spec.name, args);
    }
    let words = keys_of(row.spec, args).unwrap_or_default();
    for word in words
        .iter()
        .filter(|word| !word.flags.intersects(KeyFlags::RO))
    {
        let key = ctx.keyspace.key(args.get(word.index));
        let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
        // A value that the command has changed is hot.
        if !entry.is_some_and(|entry| entry.is_cold()) {
            ctx.propagation.replace_with_value(key.bytes, entry);
        }
    }
}

/// Removes expired elements from the keys of a command that writes.
#[cold]
pub(super) fn expire_elements_before(ctx: &mut Ctx<'_>, command: CommandId, args: &Args<'_>) {
    let row = ctx.commands.row(command);
    if !row.flags.intersects(Flags::WRITE) {
        return;
    }
    let Ok(keys) = keys_of(row.spec, args) else {
        return;
    };
    for word in keys {
        // A write command may copy any element of a key that it only reads, so remove all expired elements of that
        // key.
        let used = match word.flags.intersects(KeyFlags::RO) {
            true => ElementUse::Any,
            false => ElementUse::Named,
        };
        let key = ctx.keyspace.key(args.get(word.index));
        let words = &mut args.iter_from(1);
        ctx.keyspace
            .expire_elements_before(ctx.db, &key, used, words);
    }
}
