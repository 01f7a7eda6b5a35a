//! TEST.CLOCK, TEST.FAULT and TEST.RESET. Only a server with `enable-test-commands` has them.

use super::clock::Change;
use super::faults::{Effect, Fault, close_waiting_clients};
use super::{is_test_command, testing};
use crate::admin::row;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help};
use crate::dispatch::runs_queue;
use dovetail_base::Micros;
use dovetail_command::options::{Options, integer_within};
use dovetail_command::rows::ADMIN;
use dovetail_command::{CmdError, CommandId, Flags, Group, Outcome, module, refuse};
use dovetail_resp::Args;

const SINCE: &str = "8.8.0";
const FLAGS: Flags = ADMIN.union(Flags::NO_MULTI);
/// The last millisecond of the year 9999, where the calendars of most languages end.
pub(super) const UNIX_MS_MAX: i64 = 253_402_300_799_999;
/// The commands with which a replica connects.
const REPLICA_HANDSHAKE: [&str; 3] = ["psync", "sync", "replconf"];

const fn clock_row(name: &'static str, arity: i16, run: ServerHandler) -> ServerSpec {
    row(name, arity, SINCE, FLAGS, run).cost("O(N) where N is the number of keys that expire")
}

/// The row of a command that also runs while a script is busy.
const fn busy_row(name: &'static str, arity: i16, run: ServerHandler) -> ServerSpec {
    row(name, arity, SINCE, FLAGS.union(Flags::ALLOW_BUSY), run)
}

/// The syntax of a fault: its own arguments, and then the filters.
macro_rules! with_filters {
    ($arguments:literal) => {
        concat!(
            $arguments,
            "[COMMAND name] [KEY pattern] [SKIP count] [TIMES count | ALWAYS]"
        )
    };
}

pub(crate) const SPECS: &[ServerSpec] = &[
    container("test.clock", Group::Server, SINCE)
        .doc("", "Controls the clock of a server under test.")
        .subcommands(&[
            clock_row("advance", 3, advance).doc("milliseconds", "Moves the clock forward."),
            clock_row("freeze", -2, freeze).doc(
                "[unix-time-milliseconds]",
                "Stops the clock, at the given time or where it is.",
            ),
            busy_row("get", 2, get).doc("", "Returns the time, and whether the clock is frozen."),
            help(Group::Server, SINCE),
            clock_row("reset", 2, |ctx, _| change_clock(ctx, Change::Reset))
                .doc("", "Returns to the time of the machine."),
            clock_row("resume", 2, |ctx, _| change_clock(ctx, Change::Resume))
                .doc("", "Lets the clock run on from where it is."),
            clock_row("set", 3, set).doc("unix-time-milliseconds", "Sets the clock."),
        ]),
    container("test.fault", Group::Server, SINCE)
        .doc("", "Makes requests to a server under test fail.")
        .subcommands(&[
            busy_row("clear", 2, clear)
                .doc("", "Removes all faults, and ends all delays and an outage."),
            busy_row("delay", -3, delay).doc(
                with_filters!("milliseconds "),
                "Makes a request wait before it runs.",
            ),
            busy_row("disconnect", -2, disconnect).doc(
                with_filters!(""),
                "Closes the connection instead of running a request.",
            ),
            busy_row("error", -3, error).doc(
                with_filters!("message "),
                "Replies with an error instead of running a request.",
            ),
            help(Group::Server, SINCE),
            busy_row("list", 2, list).doc("", "Returns the faults that are not used up."),
            busy_row("lose-reply", -2, lose_reply).doc(
                with_filters!(""),
                "Runs a request, and closes the connection instead of replying.",
            ),
            busy_row("outage", 3, outage).doc(
                "ON|OFF",
                "Closes the connection of every request, and keeps the data.",
            ),
        ]),
    busy_row("test.reset", 1, reset)
        .cost("O(N) where N is the number of keys")
        .doc(
            "",
            "Returns the server to its state at startup, and keeps the connections open.",
        ),
];

fn advance(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    await_clock(ctx, |unix_us| {
        // A running clock can pass the limit by itself.
        let left = UNIX_MS_MAX.saturating_sub_unsigned(unix_us / 1000).max(0);
        let jump = millis(args.get(2), left)?;
        Ok(Change::Advance(jump))
    })
}

fn freeze(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    let at = args.try_get(2).map(|arg| millis(arg, UNIX_MS_MAX));
    change_clock(ctx, Change::Freeze(at.transpose()?.map(|at| at.0)))
}

fn set(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    change_clock(ctx, Change::Set(millis(args.get(2), UNIX_MS_MAX)?.0))
}

/// Parses a number of milliseconds from 0 to `most`.
fn millis(arg: &[u8], most: i64) -> Result<Micros, CmdError> {
    let millis = integer_within(arg, 0, most)?;
    Ok(Micros::from_millis(millis.unsigned_abs()))
}

fn change_clock(ctx: &mut ServerCtx<'_>, change: Change) -> Outcome {
    await_clock(ctx, |_| Ok(change))
}

/// Changes the clock in the first run of a request, and replies in a later run, when the keys and the timeouts have caught
/// up. `choose` gets the wall time in unix microseconds.
fn await_clock(
    ctx: &mut ServerCtx<'_>,
    choose: impl FnOnce(u64) -> Result<Change, CmdError>,
) -> Outcome {
    let is_first_run = module::resume::<()>(ctx).is_none();
    let clock = &mut testing(ctx.server.clients).clock;
    if is_first_run {
        let change = choose(clock.unix_us())?;
        if clock.is_used_up() && !matches!(change, Change::Reset) {
            return refuse(
                "ERR The clock has moved forward by 500,000 years in total. Reset or restart the server",
            );
        }
        clock.change(change);
    }
    if !clock.is_settled() {
        return Err(module::suspend(ctx, ()).into());
    }
    ctx.reply.ok();
    Ok(())
}

/// Replies: a map with `unix-ms` and `frozen`.
fn get(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let clock = &testing(ctx.server.clients).clock;
    let reply = &mut ctx.reply;
    reply.map(2);
    reply.field("unix-ms").unsigned(clock.unix_us() / 1000);
    reply.field("frozen").integer(i64::from(clock.is_frozen()));
    Ok(())
}

fn error(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let text = str::from_utf8(args.get(2)).unwrap_or_default();
    if text.trim().is_empty() || text.contains(['\r', '\n']) {
        return refuse("ERR The error message must be one line of text");
    }

    // Clients take the first word for the error code.
    let code = text.split(' ').next().unwrap_or_default();
    let has_code = code.starts_with(char::is_uppercase) && !code.contains(char::is_lowercase);
    let prefix = if has_code { "" } else { "ERR " };
    let effect = Effect::Error(format!("{prefix}{text}"));
    add_fault(ctx, effect, Options::from(args, 3))
}

fn delay(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let effect = Effect::Delay(millis(args.get(2), i32::MAX.into())?);
    add_fault(ctx, effect, Options::from(args, 3))
}

fn disconnect(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    add_fault(ctx, Effect::Disconnect, Options::from(args, 2))
}

fn lose_reply(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    add_fault(ctx, Effect::LoseReply, Options::from(args, 2))
}

fn add_fault(ctx: &mut ServerCtx<'_>, effect: Effect, filters: Options<'_>) -> Outcome {
    let fault = parse_filters(ctx, effect, filters)?;
    if fault.key.is_some() && fault.command.is_some_and(|id| !can_have_keys(ctx, id)) {
        return refuse("ERR This command has no keys, so the filter KEY would never match");
    }

    testing(ctx.server.clients).faults.add(fault);
    ctx.reply.ok();
    Ok(())
}

/// Parses the filters of a fault with `effect`. Each may appear once, and TIMES excludes ALWAYS.
fn parse_filters(
    ctx: &ServerCtx<'_>,
    effect: Effect,
    mut filters: Options<'_>,
) -> Result<Fault, CmdError> {
    let mut fault = Fault {
        effect,
        command: None,
        key: None,
        skip: 0,
        times: Some(1),
        hits: 0,
    };
    let mut has_skip = false;
    let mut has_times = false;

    let count = |arg, least| integer_within(arg, least, i64::MAX).map(i64::unsigned_abs);
    while filters.left() > 0 {
        if fault.command.is_none() && filters.take("command") {
            fault.command = Some(find_target(ctx, filters.value()?)?);
        } else if fault.key.is_none() && filters.take("key") {
            fault.key = Some(filters.value()?.to_vec());
        } else if !has_skip && filters.take("skip") {
            fault.skip = count(filters.value()?, 0)?;
            has_skip = true;
        } else if !has_times && filters.take("times") {
            fault.times = Some(count(filters.value()?, 1)?);
            has_times = true;
        } else if !has_times && filters.take("always") {
            fault.times = None;
            has_times = true;
        } else {
            return Err(CmdError::Syntax);
        }
    }
    Ok(fault)
}

/// Whether `command` or one of its subcommands can have keys. EXEC has those of the queued commands.
fn can_have_keys(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    let row = ctx.commands.row(command);
    !row.spec.keys.is_empty()
        || runs_queue(ctx, command)
        || row.subcommands.iter().any(|&id| can_have_keys(ctx, id))
}

/// The command that the filter COMMAND names, such as `get` or `config|get`.
fn find_target(ctx: &ServerCtx<'_>, name: &[u8]) -> Result<CommandId, CmdError> {
    let full_name = |id| &*ctx.commands.row(id).full_name;
    let mut ids = (0..CommandId::MAX).take(ctx.commands.len());
    let Some(id) = ids.find(|&id| full_name(id).as_bytes().eq_ignore_ascii_case(name)) else {
        return Err(CmdError::quoting("ERR There is no command '", name, "'"));
    };

    if is_test_command(ctx, id) || REPLICA_HANDSHAKE.contains(&full_name(id)) {
        return refuse("ERR Faults never hit test commands or replication links");
    }
    Ok(id)
}

fn outage(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut state = Options::from(args, 2);
    let is_on = state.take("on");
    if !is_on && !state.take("off") {
        return Err(CmdError::Syntax);
    }

    testing(ctx.server.clients).faults.has_outage = is_on;
    close_waiting_clients(ctx);
    ctx.reply.ok();
    Ok(())
}

fn clear(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    testing(ctx.server.clients).faults.clear();
    ctx.reply.ok();
    Ok(())
}

/// Replies: a map for each fault, oldest first.
fn list(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let faults = testing(ctx.server.clients).faults.pending();
    let reply = &mut ctx.reply;
    reply.array(faults.len());

    for fault in faults {
        let (kind, argument) = match &fault.effect {
            Effect::Error(text) => ("error", Some(text.clone())),
            Effect::Delay(delay) => ("delay", Some(delay.as_millis().to_string())),
            Effect::Disconnect => ("disconnect", None),
            Effect::LoseReply => ("lose-reply", None),
        };
        let command = fault.command.map(|id| &*ctx.commands.row(id).full_name);

        reply.map(7);
        reply.field("kind").bulk(kind.as_bytes());
        reply.field("argument").bulk_or_null(argument);
        reply.field("command").bulk_or_null(command);
        reply.field("key").bulk_or_null(fault.key.as_ref());
        reply.field("skip").unsigned(fault.skip);
        match fault.times {
            Some(times) => reply.field("times").unsigned(times),
            None => reply.field("times").null(),
        }
        reply.field("hits").unsigned(fault.hits);
    }
    Ok(())
}

/// Blocks the client. [`TestEngine`](super::TestEngine) replaces the engine, and replies from the new one.
fn reset(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let testing = testing(ctx.server.clients);
    if let Some(refusal) = testing.reset_refusal {
        return refuse(refusal);
    }
    // A replica keeps the data that its primary has lost, so it would not follow the empty server.
    if !ctx.server.replication.replicas().is_empty() {
        return refuse(
            "ERR TEST.RESET does not work on a primary with replicas. Start new servers",
        );
    }

    // A second caller is disconnected, like every client whose request is unfinished.
    testing.reset_caller.get_or_insert(ctx.conn);
    ctx.server.clients.block(ctx.conn);
    ctx.server.effects.recheck_client();
    Ok(())
}
