//! Updates commandstats, errorstats and the slow log after each command.

use super::counters::Counter;
use super::hotkeys::sample::count_keys;
use super::key_trace::trace_keys;
use super::redact::redacted;
use super::slowlog::log::{EntryLimits, LoggedRun, RunCost};
use crate::ctx::ServerCtx;
use crate::dispatch::ACCESSES_KEYS;
use dovetail_base::DbIndex;
use dovetail_command::spec::Flags;
use dovetail_command::{CmdError, CommandId, Outcome, opaque};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event::{self, LogValue};

/// Log lines show at most this many bytes of an error.
const ERROR_LOGGED_MAX: usize = 256;

/// Values noted before a command runs. Its statistics are computed from them afterwards.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandStart {
    /// The monotonic time when the command began, in nanoseconds.
    pub(crate) began_ns: u64,
    /// The length of the connection's replies, in bytes.
    pub(crate) reply_bytes: usize,
    /// The selected database.
    pub(crate) db: DbIndex,
}

impl CommandStart {
    /// Notes the current values, just before a command runs.
    #[inline]
    pub(crate) fn now(ctx: &ServerCtx<'_>) -> Self {
        Self {
            began_ns: ctx.measured_ns,
            reply_bytes: ctx.reply.buf.len(),
            db: ctx.db,
        }
    }
}

/// Finishes a command after its handler: updates the statistics and the slow log, and writes any error reply.
#[inline(always)]
pub(crate) fn finish_command(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    result: Outcome,
    start: CommandStart,
) {
    let spec = ctx.commands.row(command).spec;
    let measured_ns = (ctx.clock_ns)();
    let nanos = measured_ns.saturating_sub(start.began_ns);
    ctx.measured_ns = measured_ns;
    ctx.server.stats.record(command, nanos);
    if ctx.commands.row(command).flags.intersects(Flags::WRITE) {
        ctx.server.replication.note_write();
    }
    if let Err(error) = result {
        ctx.server.stats.count_failed(command, 1);
        reply_with_failure(ctx, command, args, &error);
    }

    debug_assert!(
        !spec.flags.intersects(ACCESSES_KEYS)
            || ctx.server.effects.any()
            || ctx.reply.buf.is_cut()
            || ctx.reply.buf.len() > start.reply_bytes,
        "{} has no reply: the client would take the next one for it",
        spec.name
    );

    let cost = RunCost {
        nanos,
        request_bytes: args.extent(),
        reply_bytes: ctx.reply.buf.len().saturating_sub(start.reply_bytes),
    };
    let stats = &*ctx.server.stats;
    // Only a sample of the commands is examined for hot keys.
    if stats.hot_keys.is_observed(stats.counter(Counter::Commands)) {
        observe_keys(ctx, command, args, &cost);
    }
    if ctx.server.stats.exceeds_threshold(cost) && !spec.flags.intersects(Flags::SKIP_SLOWLOG) {
        report_run(ctx, command, args, cost);
    }
}

/// Shows the keys of a command to MEMORY TRACE and to the statistics of keys, which share one check on the hot path.
#[cold]
#[inline(never)]
fn observe_keys(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>, cost: &RunCost) {
    trace_keys(ctx, command, args);
    let stats = &*ctx.server.stats;
    if stats.hot_keys.is_counted(stats.counter(Counter::Commands)) {
        count_keys(ctx, command, args, *cost);
    }
}

/// Values noted when a transaction begins, for the statistics of its EXEC.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExecCall {
    command: CommandId,
    /// The monotonic time, in nanoseconds.
    began_ns: u64,
    /// The total duration of all earlier entries of the slow log.
    slow_micros: u64,
}

impl ExecCall {
    /// Notes the current values, just before the first queued command runs.
    pub(crate) fn begin(ctx: &ServerCtx<'_>, command: CommandId) -> Self {
        Self {
            command,
            began_ns: ctx.measured_ns,
            slow_micros: ctx.server.stats.counter(Counter::SlowMicros),
        }
    }
}

/// Counts an EXEC with the time of all its commands. The slow log gets it if the commands that have no entry of their
/// own are slow together.
pub(crate) fn finish_transaction(ctx: &mut ServerCtx<'_>, exec: ExecCall) {
    restart_timing(ctx);
    let nanos = ctx.measured_ns.saturating_sub(exec.began_ns);
    let stats = &mut *ctx.server.stats;

    // The queued commands have added their time to the total already.
    let total = stats.counter(Counter::CommandNanos);
    stats.record(exec.command, nanos);
    stats.restore(Counter::CommandNanos, total);
    stats.note_latency("command", nanos / 1000, ctx.now);

    let slow_micros = stats.counter(Counter::SlowMicros);
    let logged_micros = slow_micros.saturating_sub(exec.slow_micros);
    if stats.is_missing_from_slowlog((nanos / 1000).saturating_sub(logged_micros)) {
        let cost = RunCost {
            nanos,
            request_bytes: 0,
            reply_bytes: 0,
        };
        let request = OwnedArgs::from_argv(&[b"EXEC".as_slice()]);
        report_run(ctx, exec.command, &request.args(), cost);
    }
}

/// Makes the time of the next command begin now. To save reads of the clock, it otherwise begins at the end of the last
/// command: call this after other work between the two that can take long.
#[inline]
pub(crate) fn restart_timing(ctx: &mut ServerCtx<'_>) {
    ctx.measured_ns = (ctx.clock_ns)();
}

/// Replies with the error of a handler. If a key holds a value of a missing module, the reply says so too.
#[cold]
fn reply_with_failure(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    error: &CmdError,
) {
    match opaque::reason_for_error(ctx, command, args, error) {
        Some(reason) => {
            let line = [&*error.line(), b" (", reason.as_bytes(), b")"].concat();
            reply_with_error(ctx, &CmdError::Bytes(line.into()));
        }
        None => reply_with_error(ctx, error),
    }
}

/// Replies with an error and counts it.
#[cold]
pub(crate) fn reply_with_error(ctx: &mut ServerCtx<'_>, error: &CmdError) {
    let line = error.line();
    ctx.server
        .stats
        .count_error(&String::from_utf8_lossy(&line));
    ctx.server.stats.last_error_kind = Some(error.kind());
    ctx.reply.error(&line);
}

/// Reports a command that has exceeded a threshold to the slow log and similar logs. If the watchdog is on and the
/// command took too long, also writes to the server's log.
#[cold]
fn report_run(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>, cost: RunCost) {
    let Some(conn) = ctx.server.clients.get(ctx.conn) else {
        return;
    };

    let redacted = redacted(ctx.commands.row(command), args);
    let request = LoggedRun {
        args: &redacted.as_ref().map_or(*args, OwnedArgs::args),
        limits: EntryLimits::of(ctx.config),
        cost: RunCost {
            request_bytes: args.wire_bytes(),
            ..cost
        },
        unix_secs: ctx.now.unix_secs(),
        client: conn.session().peer_text(),
        name: conn.session().name(),
        is_fast: ctx.commands.row(command).flags.intersects(Flags::FAST),
        stalled_ns: cost.nanos.saturating_sub(ctx.server.effects.computed_ns()),
    };
    let client = (!ctx.replays_records()).then_some(ctx.conn);
    ctx.server.stats.note(command, &request, client);

    let watchdog_ms = u64::from(ctx.config.test_aids.watchdog_period_ms);
    let millis = request.stalled_ns / 1_000_000;
    if watchdog_ms > 0 && millis >= watchdog_ms {
        let client = request.client;
        log_watchdog_expiry(ctx, command, &client, millis);
    }
}

/// Logs that a command of the client with the address `client` has blocked the server.
fn log_watchdog_expiry(ctx: &mut ServerCtx<'_>, command: CommandId, client: &str, millis: u64) {
    let name = &ctx.commands.row(command).full_name;
    let line = format!(
        "WATCHDOG TIMER EXPIRED: the command '{name}' of the client {client} has blocked the server for \
         {millis} ms"
    );
    let fields = [
        ("command", LogValue::Text(name)),
        ("client", LogValue::Text(client)),
        ("millis", LogValue::Number(millis)),
    ];
    ctx.host.log_with(log_event::SERVER_BLOCKED, &line, &fields);
}

/// The line of an error for the log: shortened, and without the generic prefix `ERR`.
pub(crate) fn error_text(line: &[u8]) -> String {
    let line = line.strip_prefix(b"ERR ").unwrap_or(line);
    let line = line[..line.len().min(ERROR_LOGGED_MAX)].trim_ascii_end();
    String::from_utf8_lossy(line).into_owned()
}
