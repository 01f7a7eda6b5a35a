//! Replays propagated changes: those of the primary, of the AOF, and of the source of a slot migration.

use super::Dispatcher;
use super::checks::{Source, admit};
use super::effects::Effects;
use crate::ctx::{ServerCtx, call_handler};
use crate::pubsub::pass_on_changes;
use crate::scripting::ScriptEnd;
use crate::tiering::fetch_now;
use dovetail_command::table::LookupError;
use dovetail_command::{CmdError, CmdErrorKind, CommandId, Group};
use dovetail_resp::Args;

/// Replayed commands write their replies to a scratch buffer, which is freed if it grows larger than this.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// Log lines show at most this many bytes of an argument.
const ARG_LOGGED_MAX: usize = 64;

/// Why a propagated change was not made.
#[derive(Debug)]
pub(crate) enum ReplayError {
    /// This server does not run such a command.
    Refused(CmdError),
    /// The command or its script has ended with this error.
    Failed(CmdError),
    /// The command or its script has ended with this error, because a cold value cannot be read.
    Unreadable(CmdError),
}

/// Runs a change that another server has sent, and discards the reply.
pub(crate) fn replay_change(
    dispatcher: &mut Dispatcher<'_>,
    source: Source<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), ReplayError> {
    let failures = |ctx: &ServerCtx<'_>| ctx.server.stats.commands()[usize::from(command)].failed;
    blaming_store(dispatcher, |dispatcher| {
        let before = failures(&dispatcher.ctx);
        dispatcher
            .run(source, command, args)
            .map_err(ReplayError::Refused)?;
        let has_failed = failures(&dispatcher.ctx) > before;
        discard_reply(&mut dispatcher.ctx, has_failed)
    })
}

/// Calls `replay`. If a cold value cannot be read meanwhile, the result says so, even if a script has caught the error.
#[inline]
fn blaming_store(
    dispatcher: &mut Dispatcher<'_>,
    replay: impl FnOnce(&mut Dispatcher<'_>) -> Result<(), ReplayError>,
) -> Result<(), ReplayError> {
    let read_errors =
        |ctx: &ServerCtx<'_>| ctx.keyspace.tier().map(|tier| tier.stats().read_errors);
    let before = read_errors(&dispatcher.ctx);
    // Forget the error of an earlier command, so that `discard_reply` does not take its kind.
    dispatcher.ctx.server.stats.take_error_kind();
    let outcome = replay(dispatcher);

    if before.is_none() || read_errors(&dispatcher.ctx) == before {
        return outcome;
    }

    Err(ReplayError::Unreadable(match outcome {
        Err(
            ReplayError::Refused(error)
            | ReplayError::Failed(error)
            | ReplayError::Unreadable(error),
        ) => error,
        Ok(()) => CmdError::fixed("IOERR a cold value cannot be read from disk"),
    }))
}

/// Runs a command of the AOF. Skips statistics and propagation, which were done when it first ran. It never waits.
pub(crate) fn replay_aof_command(
    dispatcher: &mut Dispatcher<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), ReplayError> {
    blaming_store(dispatcher, |dispatcher| {
        run_logged(dispatcher, command, args)
    })
}

/// Runs one command of the AOF, without statistics or propagation, and discards its reply.
fn run_logged(
    dispatcher: &mut Dispatcher<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), ReplayError> {
    let ctx = &mut dispatcher.ctx;
    ctx.command = command;
    ctx.first_key_hash = None;
    admit(ctx, Source::Aof, command, args).map_err(ReplayError::Refused)?;
    if ctx.keyspace.tier().is_some() {
        fetch_now(ctx, dispatcher.eviction, command, args).map_err(ReplayError::Refused)?;
    }

    let spec = ctx.commands.row(command).spec;
    let mut outcome = match call_handler(ctx, ctx.commands.row(command).run, args) {
        // Nothing waits while the AOF loads: the wait is dropped below, with the other effects.
        Ok(()) | Err(CmdError::Waits) => Ok(()),
        // The script is unknown, or does not compile.
        Err(error) if spec.group == Group::Scripting => Err(ReplayError::Refused(error)),
        Err(error) => Err(ReplayError::Failed(error)),
    };

    let mut has_script_failed = false;
    // Redis 6 and older propagate a script itself, not its changes.
    if ctx.server.effects.run_script {
        ctx.server.effects.run_script = false;
        let begun = ctx.measured_ns;
        match dispatcher.run_script(command, args, begun) {
            ScriptEnd::Over(ended) => outcome = ended.map_err(ReplayError::Failed),
            ScriptEnd::Suspended => {
                debug_assert!(false, "later commands would overtake the script")
            }
        }
        has_script_failed = dispatcher.ctx.reply.buf.to_vec().starts_with(b"-");
    }

    // A replayed command never waits, so its other effects are dropped.
    let ctx = &mut dispatcher.ctx;
    if ctx.server.effects.any {
        *ctx.server.effects = Effects::default();
    }
    if ctx.keyspace.has_changes() {
        pass_on_changes(ctx);
    }

    outcome.and(discard_reply(ctx, has_script_failed))
}

/// Empties the buffer of replies. If the command `has_failed`, returns the error that is in the buffer.
fn discard_reply(ctx: &mut ServerCtx<'_>, has_failed: bool) -> Result<(), ReplayError> {
    let reply = has_failed.then(|| ctx.reply.buf.to_vec());
    ctx.reply.buf.clear(REPLY_BYTES_MAX);
    let Some(reply) = reply else {
        return Ok(());
    };
    let line = reply
        .strip_prefix(b"-")
        .unwrap_or_default()
        .trim_ascii_end();
    let error = match ctx.server.stats.take_error_kind() {
        Some(CmdErrorKind::DependsOnData) => CmdError::ConflictBytes(line.into()),
        Some(CmdErrorKind::Other) | None => CmdError::Bytes(line.into()),
    };
    Err(ReplayError::Failed(error))
}

/// An argument of a propagated command, for a log line.
pub(crate) fn shown(arg: &[u8]) -> String {
    arg[..arg.len().min(ARG_LOGGED_MAX)]
        .escape_ascii()
        .to_string()
}

/// Looks up a request's command. Clients must use the configured name; the primary and the AOF may use any name.
pub(crate) fn find_command(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<CommandId, LookupError> {
    if ctx.replays_records() {
        ctx.commands.resolve_record(args)
    } else {
        ctx.commands.resolve(args)
    }
}
