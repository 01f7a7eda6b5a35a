//! The flags and the keys of a request: those of its command, of the script that it runs, or of its whole transaction.

use crate::ctx::{Caller as _, ServerCtx};
use crate::transaction::QueuedCommands;
use dovetail_base::hash_slot::slot_of;
use dovetail_command::keys::keys_of;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CommandId, Group, KeyFlags};
use dovetail_lua::shebang;
use dovetail_resp::Args;

/// Flags of commands on keys, which a MONITOR connection may not run.
pub(crate) const ACCESSES_KEYS: Flags = Flags::READONLY
    .union(Flags::WRITE)
    .union(Flags::MAY_REPLICATE);
/// A command with one of these flags reads or writes the dataset, or runs a script that may.
pub(crate) const USES_DATA: Flags = Flags::READONLY
    .union(Flags::WRITE)
    .union(Flags::SKIP_MONITOR);
/// The flags of EVAL that are decided by the script's `#!lua flags=` line.
const DECLARED: Flags = Flags::WRITE
    .union(Flags::MAY_REPLICATE)
    .union(Flags::DENYOOM)
    .union(Flags::STALE);

/// The command flags of a request. For EXEC, they combine the flags of all queued commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestFlags {
    /// The flags that at least one of the commands has.
    pub(super) any: Flags,
    /// The flags that all commands have.
    pub(super) all: Flags,
}

impl RequestFlags {
    const fn of_one(flags: Flags) -> Self {
        Self {
            any: flags,
            all: flags,
        }
    }

    const fn join(self, other: Self) -> Self {
        Self {
            any: self.any.union(other.any),
            all: self.all.intersection(other.all),
        }
    }

    /// The flags that at least one of the commands has.
    pub(crate) const fn any(&self) -> Flags {
        self.any
    }
}

/// The flags of a request. For EXEC, they include those of the queued commands.
pub(crate) fn request_flags(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> RequestFlags {
    let own = RequestFlags::of_one(effective_flags(ctx, command, args));
    own.join(flags_of_all(ctx, commands_of_exec(ctx, command)))
}

/// The combined flags of the queued commands.
pub(crate) fn flags_of_all(ctx: &ServerCtx<'_>, queue: QueuedCommands<'_>) -> RequestFlags {
    let flags = queue.map(|queued| {
        let flags = effective_flags(ctx, queued.command, &queued.args);
        RequestFlags::of_one(flags)
    });
    let neutral = RequestFlags {
        any: Flags::empty(),
        all: Flags::all(),
    };
    flags.fold(neutral, RequestFlags::join)
}

/// Whether a request runs a script, itself or as a part of its transaction.
pub(crate) fn runs_script(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    let is_script = |id| ctx.commands.row(id).spec.group == Group::Scripting;
    let mut queue = commands_of_exec(ctx, command);
    is_script(command) || queue.any(|queued| is_script(queued.command))
}

/// The queued commands that a request will run: those of the client's transaction if `command` is EXEC, otherwise none.
pub(crate) fn commands_of_exec<'c>(
    ctx: &'c ServerCtx<'_>,
    command: CommandId,
) -> QueuedCommands<'c> {
    let multi = runs_queue(ctx, command).then(|| ctx.multi()).flatten();
    multi.map_or_else(QueuedCommands::default, |multi| multi.queue().iter())
}

/// Whether the command is EXEC.
pub(crate) fn runs_queue(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    let spec = ctx.commands.row(command).spec;
    spec.traits.intersects(Traits::RUNS_QUEUE)
}

/// The flags that apply to a command. For EVAL, FCALL and their variants they depend on what the script
/// declares.
#[inline]
pub(crate) fn effective_flags(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> Flags {
    let flags = ctx.commands.row(command).flags;
    // SKIP_MONITOR marks exactly the commands that run scripts.
    if flags.intersects(Flags::SKIP_MONITOR) {
        declared_flags(ctx, command, args)
    } else {
        flags
    }
}

/// The flags of EVAL, EVALSHA or FCALL, adjusted by those that the script or function declares.
#[cold]
fn declared_flags(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> Flags {
    let row = ctx.commands.row(command);
    let arg = args.get(1);

    let declared = if row.spec.traits.intersects(Traits::RUNS_FUNCTION) {
        let Some(function) = ctx.server.scripts.functions.find(arg) else {
            // FCALL itself reports that there is no such function.
            return row.flags;
        };
        Some(function.flags)
    } else if row.spec.traits.intersects(Traits::RUNS_CACHED_SCRIPT) {
        let script = ctx.server.scripts.find(arg);
        script.map(|script| ctx.server.scripts.declared(script))
    } else {
        // EVAL itself reports errors in the declaration.
        shebang::read(arg).ok().map(|(declared, _)| declared)
    };

    let Some(declared) = declared.filter(|declared| declared.any) else {
        // A script without a `#!` line may call any command, so it must not run on stale data.
        return row.flags.difference(Flags::STALE);
    };

    let mut flags = row.flags.difference(DECLARED);
    if !declared.no_writes {
        flags |= Flags::WRITE | Flags::MAY_REPLICATE;
        if !declared.allow_oom {
            flags |= Flags::DENYOOM;
        }
    }
    if declared.allow_stale {
        flags |= Flags::STALE;
    }
    flags
}

/// The hash slots of a request's keys.
pub(crate) struct RequestSlots {
    /// The slot of the first key; `None` without keys.
    pub(crate) first: Option<u16>,
    /// Whether any other key is in a different slot.
    pub(crate) is_cross_slot: bool,
}

/// Computes the hash slots of a request's keys.
pub(crate) fn request_slots(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> RequestSlots {
    let mut first = None;
    let mut is_cross_slot = false;
    each_key(ctx, command, args, &mut |key| {
        let slot = slot_of(key);
        is_cross_slot |= *first.get_or_insert(slot) != slot;
    });
    RequestSlots {
        first,
        is_cross_slot,
    }
}

/// Calls `visit` with each key of a request; for EXEC, also with those of all queued commands. Shard channels count
/// as keys.
pub(crate) fn each_key(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    visit: &mut dyn FnMut(&[u8]),
) {
    each_arg_with_slot(ctx, command, args, &mut |arg, _| visit(arg));
}

/// Like [`each_key`], but also passes the flags of each key. Shard channels have [`KeyFlags::NOT_KEY`].
pub(crate) fn each_arg_with_slot(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    visit: &mut dyn FnMut(&[u8], KeyFlags),
) {
    let mut visit_all = |command, args: &Args<'_>| {
        // Ignore an invalid number of keys here: the command itself replies with the error.
        let keys = keys_of(ctx.commands.row(command).spec, args).unwrap_or_default();
        for key in keys {
            visit(args.get(key.index), key.flags);
        }
    };
    visit_all(command, args);
    for queued in commands_of_exec(ctx, command) {
        visit_all(queued.command, &queued.args);
    }
}
