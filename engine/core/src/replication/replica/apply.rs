//! Applies the replication stream of the primary, and passes it on to this server's own replicas.
//!
//! Shape: the commands run like those of a client, but without the checks before a client's command. A
//! transaction runs when it was received completely. Executed changes are appended to this server's own
//! stream, byte for byte, so that offsets are the same on all servers.
//! Invariants: 1. no key expires while a command of the primary runs: it finds the same keys as on the
//! primary; 2. no change is skipped: if this server cannot execute one, it stops before it, unless the operator
//! lets its data differ, or a repair replaces the key; 3. a change that was received is executed, even if the connection ends or this server leaves its primary while the change waits.

use super::connection::{BEHIND_BYTES_MAX, Follower};
use super::disconnect::{PrimaryLost, on_primary_lost};
use super::primary_state::{PrimaryConn, Upstream};
use super::received_stream::Stream;
use crate::client::{Awaited, STEPS_PER_SLICE, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{
    Dispatcher, ReplayError, Source, find_command, replay_change, shown, unit_awaits_snapshot,
};
use crate::memory::reason_to_stop_replica;
use crate::replication::quorum::{read_marker, repair};
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::{Counter, Job, error_text};
use crate::tiering::{ReadAhead, is_store_refusing};
use dovetail_aof::{AofItem, Reader};
use dovetail_base::Micros;
use dovetail_base::ids::PRIMARY;
use dovetail_base::number::parse_u64;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, CmdErrorKind, CommandId, Flags, Group, opaque};
use dovetail_config::PropagationError;
use dovetail_dataset::keyspace::Lane;
use dovetail_quorum::Marker;
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::host::{Claim, Headroom};
use dovetail_seam::log_event;
use dovetail_seam::poller::Reading;
use dovetail_seam::replication::Boundary;

/// The shortest time between two lines in the server's log about skipped changes.
const SKIP_LOG_PAUSE: Micros = Micros::from_secs(10);
/// The commands in a stream that leave the data as they are, whatever their arguments.
const WITHOUT_DATA: [&[u8]; 4] = [b"ping", b"publish", b"spublish", b"select"];

/// Why no more changes of the primary can be executed.
#[derive(Debug)]
struct StreamError {
    /// The offset at which the change begins that cannot be executed.
    start: u64,
    why: String,
    /// Whether the dataset is as it was at `start`. It is not after a part of a transaction or script.
    keeps_history: bool,
}

impl StreamError {
    /// The change at `start` was not begun.
    const fn before(start: u64, why: String) -> Self {
        Self {
            start,
            why,
            keeps_history: true,
        }
    }
}

impl Follower {
    /// Whether changes of the primary have waited, and can be executed now.
    #[inline]
    pub(in crate::replication) fn can_continue_stream(&self, server: &ServerState) -> bool {
        let waits_for_store = || {
            self.ahead.is_waiting(&server.keyspace)
                || (self.lacks_room && is_store_refusing(&server.keyspace))
        };
        let has_work = self.has_stopped() || server.replication.has_unexecuted_changes();
        has_work && !waits_for_store() && !server.must_stream_wait()
    }

    /// Whether received changes are not executed yet, because they wait for room or for cold values.
    pub(in crate::replication) fn has_stopped(&self) -> bool {
        self.lacks_room || self.ahead.has_stopped()
    }

    /// Whether the next change of `reader` must wait for room or for cold values.
    fn must_wait(&mut self, ctx: &mut ServerCtx<'_>, reader: &Reader) -> bool {
        // Check for each change, because a few of them can make a snapshot capture any number of bytes.
        self.lacks_room =
            ctx.server.persistence.is_save_full() || reason_to_stop_replica(ctx).is_some();
        if self.lacks_room {
            self.ahead = ReadAhead::default();
        }
        self.lacks_room || self.ahead.must_wait(ctx, reader)
    }

    /// Executes the changes that were received from the primary, as far as they need not wait.
    #[inline]
    pub(in crate::replication) fn apply_stream(&mut self, server: &mut ServerState) {
        self.apply_until_wait(server);
        if server.keyspace.input_locks().holder(Lane::Strings) == Some(PRIMARY) {
            self.continue_computations(server);
        }
    }

    /// Gives the long computations of the primary the share of a job. With one slice in each iteration, a replica with busy
    /// readers would fall behind.
    #[cold]
    fn continue_computations(&mut self, server: &mut ServerState) {
        let mut slice = TimeSlice::begin(server, Job::Computation);
        while slice.goes_on_after(STEPS_PER_SLICE) && server.clients.end_slice_wait_of_primary() {
            self.apply_until_wait(server);
        }
        slice.finish(server);
    }

    #[inline]
    fn apply_until_wait(&mut self, server: &mut ServerState) {
        if server.keyspace.input_locks().is_any_held() {
            cancel_unusable_computation(server);
        }
        if server.must_stream_wait() {
            return;
        }
        let Some(stream) = server.replication.received() else {
            self.ahead = ReadAhead::default();
            self.lacks_room = false;
            return;
        };
        if !stream.has_news() && !self.has_stopped() || self.ahead.is_waiting(&server.keyspace) {
            return;
        }
        run_stream(server, Some(self));
        if server.persistence.keeps_aof() && server.replication.repair().is_none() {
            let offset = server.replication.backlog.end();
            self.logged.add(server.propagation.end_offset(), offset);
        }
    }
}

/// Drops the long computation of the primary's change if that was discarded, or must wait for a long pause while clients need
/// its input lock.
#[cold]
fn cancel_unusable_computation(server: &mut ServerState) {
    let change = server.replication.received().and_then(Stream::postponed);
    let is_lock_needed = server.clients.any_awaits(Awaited::Lock(Lane::Strings));
    let waits_long =
        server.is_stream_paused() && server.clients.has_long_pause(server.now.monotonic);
    if change.is_none() || (waits_long && is_lock_needed) {
        server.clients.cancel_wait(PRIMARY);
    }
}

/// Executes all received changes now, because this server is about to leave its primary. They wait for nothing: not for a
/// pause or for room, and cold values are read while all clients wait. Do not call it while a script is suspended.
pub(crate) fn execute_received(server: &mut ServerState) {
    debug_assert!(
        !server.is_unit_suspended(),
        "the dataset of a suspended script must not change"
    );
    if server.replication.has_unexecuted_changes() {
        server.clients.cancel_wait(PRIMARY);
        run_stream(server, None);
    }
}

/// Executes the changes received from the primary, and passes them on to this server's replicas.
/// With a `follower`, a change may wait for a long computation or for values on disk; without one,
/// all changes run now.
fn run_stream(server: &mut ServerState, follower: Option<&mut Follower>) {
    let primary = server.replication.primary_mut();
    // Take the stream out of `server`, which the commands borrow. `return_stream` puts it back.
    let Some(mut stream) = primary.and_then(Upstream::stream_mut).map(Stream::lend) else {
        return;
    };
    debug_assert!(
        !server.is_loading_any(),
        "these changes belong to the snapshot that is being loaded"
    );

    server.replication.detect_own_records(&server.propagation);
    server.replication.look_for_own_changes(&server.keyspace);
    // Each change must find the same keys as on the primary, which sends the deletions itself.
    server.keyspace.suspend_expiry(true);
    let mut replies = ReplyBuf::new();
    let done = apply_commands(
        &mut server.dispatcher(PRIMARY, &mut replies),
        &mut stream,
        follower,
    );
    server.keyspace.suspend_expiry(false);
    server
        .replication
        .aof_stream
        .on_execution_ended(&server.propagation);
    server.replication.note_replicated_changes(&server.keyspace);

    // The offset stops before a change that has failed or must run again.
    let executed = if let Err(error) = &done {
        error.start
    } else if let Some((start, _)) = &stream.postponed {
        *start
    } else if let Some((start, _)) = &stream.held {
        *start
    } else {
        stream.reader.cut_at()
    };
    stream.pass_on(executed, &mut server.replication.backlog);
    debug_assert_eq!(
        server.replication.backlog.end(),
        executed,
        "offsets differ from those of the primary"
    );

    if let Some(conn) = server.clients.get(PRIMARY) {
        server.replication.db = conn.session().db();
    }

    match done {
        Ok(()) => return_stream(server, stream),
        Err(error) => stop_following(server, error),
    }
    if server.replication.repair().is_some() {
        repair::continue_repair(server);
    }
}

/// Puts a lent stream back, and reads from the primary again if that was paused and there is room.
fn return_stream(server: &mut ServerState, mut stream: Stream) {
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };
    let PrimaryConn::Online(ticket, lender) = &mut primary.conn else {
        primary.leftover = stream.has_unexecuted().then(|| Box::new(stream));
        return;
    };
    let is_behind = stream.has_stopped && stream.pending_bytes() > BEHIND_BYTES_MAX;
    if !is_behind && std::mem::take(&mut stream.is_paused) {
        server
            .outbound
            .read(*ticket, Reading::On, &mut server.out.actions);
    }
    **lender = stream;
}

/// Closes the connection to a primary whose changes cannot be executed. Only a snapshot can help.
fn stop_following(server: &mut ServerState, error: StreamError) {
    let StreamError {
        why, keeps_history, ..
    } = error;
    let dataset = if keeps_history {
        "keeps the dataset as it was before that"
    } else {
        "may have a part of that change"
    };

    let line = format!(
        "{why}. This replica {dataset}, and asks for a snapshot less and less often. REPLICAOF with the same \
         address makes it ask at once"
    );
    if let Some(primary) = server.replication.primary_mut() {
        primary.stop_reason = Some(why);
        primary.leftover = None;
    }
    server.replication.abandon_repair(&mut server.rng);

    let lost = PrimaryLost {
        keeps_history,
        ..PrimaryLost::unsupported(line)
    };
    on_primary_lost(server, &lost);
}

/// Executes all complete commands that were received. With a `follower`, it stops at one that must wait for a computation,
/// for a snapshot or for cold values.
///
/// # Errors
/// Why the connection must be closed.
fn apply_commands(
    dispatcher: &mut Dispatcher<'_>,
    stream: &mut Stream,
    mut follower: Option<&mut Follower>,
) -> Result<(), StreamError> {
    let may_wait = follower.is_some();
    // First finish the change that the last call has left unfinished.
    if let Some((start, args)) = stream.postponed.take() {
        dispatcher
            .ctx
            .session()
            .set_flags(SessionFlags::REPEATED_CHANGE);
        let must_run_again = apply_lone_change(dispatcher, start, &args.args(), may_wait)?;
        if must_run_again {
            stream.postponed = Some((start, args));
            return Ok(());
        }
        // Its last run may not have needed the progress of the earlier ones.
        dispatcher.ctx.server.clients.cancel_wait(PRIMARY);
        note_change(&mut dispatcher.ctx, &stream.reader);
    }
    if let Some((start, queue)) = stream.held.take() {
        apply_or_hold(dispatcher, stream, start, queue, may_wait)?;
    }

    let server = &dispatcher.ctx.server;
    let is_described = server.replication.wants_description() && server.persistence.keeps_aof();
    while stream.held.is_none() {
        if is_described {
            note_executed(&mut dispatcher.ctx, stream.reader.cut_at());
        }

        stream.has_stopped = follower
            .as_mut()
            .is_some_and(|follower| follower.must_wait(&mut dispatcher.ctx, &stream.reader));
        if stream.has_stopped {
            return Ok(());
        }

        let start = stream.reader.cut_at();
        let item = stream.reader.next_item().map_err(|error| StreamError {
            start,
            why: format!("Protocol error from MASTER: {error}"),
            keeps_history: false,
        })?;
        let Some(item) = item else {
            return Ok(());
        };
        let AofItem::Command { args, start, .. } = item else {
            continue;
        };

        let name = args.get(0);
        if name.eq_ignore_ascii_case(b"replconf") {
            if has_arg(&args, 1, b"getack") {
                stream.ack_requested_at = Some(start);
            }
        } else if name.eq_ignore_ascii_case(b"multi") {
            stream.queue = Some((start, Vec::new()));
        } else if name.eq_ignore_ascii_case(b"exec")
            && let Some((start, queue)) = stream.queue.take()
        {
            apply_or_hold(dispatcher, stream, start, queue, may_wait)?;
        } else if let Some((_, queue)) = &mut stream.queue {
            queue.push(OwnedArgs::copy_of(&args));
        } else if name.eq_ignore_ascii_case(b"ping") && args.try_get(1).is_some_and(Marker::is_one)
        {
            // In a linearizable shard, a PING carries a marker: the quorum position of the data.
            let text = args.get(1).to_vec();
            read_marker(&mut dispatcher.ctx, &text, stream.reader.cut_at());
        } else if let Some(commands) = repair::take_restatement(&mut dispatcher.ctx, &args) {
            apply_transaction(dispatcher, start, &commands)?;
        } else if may_wait && awaits_snapshot(&mut dispatcher.ctx, [args].into_iter()) {
            stream.held = Some((start, vec![OwnedArgs::copy_of(&args)]));
        } else if !repair::skips(&mut dispatcher.ctx, &args) {
            let must_run_again = apply_lone_change(dispatcher, start, &args, may_wait)?;
            if must_run_again {
                stream.postponed = Some((start, OwnedArgs::copy_of(&args)));
                return Ok(());
            }
            if may_change_data(&args) {
                note_change(&mut dispatcher.ctx, &stream.reader);
            }
        }
    }
    Ok(())
}

/// Whether `changes`, which run together, must wait until a snapshot in slices has written the values that they would change.
#[inline]
fn awaits_snapshot<'a>(ctx: &mut ServerCtx<'_>, changes: impl Iterator<Item = Args<'a>>) -> bool {
    let known = changes.filter_map(|args| Some((find_command(ctx, &args).ok()?, args)));
    if !unit_awaits_snapshot(ctx, known) {
        return false;
    }

    // In a linearizable shard even reads wait for the replicas, so these rather copy the value, if they have the memory.
    if ctx.server.replication.is_linearizable() {
        let free = Headroom::measure(ctx.host).map(|it| it.spare(Claim::SaveBuffers));
        return free.is_some_and(|free| free < ctx.host.used_memory());
    }
    true
}

/// Executes the changes in `queue` together, or leaves them in `stream.held`. They begin at offset `start`.
fn apply_or_hold(
    dispatcher: &mut Dispatcher<'_>,
    stream: &mut Stream,
    start: u64,
    mut queue: Vec<OwnedArgs>,
    may_wait: bool,
) -> Result<(), StreamError> {
    if may_wait && awaits_snapshot(&mut dispatcher.ctx, queue.iter().map(OwnedArgs::args)) {
        stream.held = Some((start, queue));
        return Ok(());
    }

    queue.retain(|args| !repair::skips(&mut dispatcher.ctx, &args.args()));
    apply_transaction(dispatcher, start, &queue)?;
    if queue.iter().any(|args| may_change_data(&args.args())) {
        note_change(&mut dispatcher.ctx, &stream.reader);
    }
    Ok(())
}

fn may_change_data(args: &Args<'_>) -> bool {
    // Other subcommands can delete keys: Valkey propagates CLUSTER FLUSHSLOT as it is.
    let is_setslot = has_arg(args, 0, b"cluster") && has_arg(args, 1, b"setslot");
    !is_setslot && !WITHOUT_DATA.iter().any(|known| has_arg(args, 0, known))
}

/// Notes that the command or transaction that `reader` has just read was a change of the data.
fn note_change(ctx: &mut ServerCtx<'_>, reader: &Reader) {
    ctx.server.replication.last_change = Some(reader.cut_at());
}

/// Notes which records the stream up to `offset` has caused, so that the AOF can describe where the two differ.
fn note_executed(ctx: &mut ServerCtx<'_>, offset: u64) {
    let db = ctx.session().db();
    let writer = &mut ctx.server.replication.aof_stream;
    writer.on_executed(Boundary { offset, db }, ctx.propagation);
}

/// Executes a change outside a transaction, at offset `start`. Returns whether it must run again: it waits for a long
/// computation, or works in slices.
fn apply_lone_change(
    dispatcher: &mut Dispatcher<'_>,
    start: u64,
    args: &Args<'_>,
    may_wait: bool,
) -> Result<bool, StreamError> {
    let command =
        find_change(&dispatcher.ctx, args).map_err(|why| StreamError::before(start, why))?;
    let is_script = dispatcher.ctx.commands.row(command).spec.group == Group::Scripting;

    // `LONE_CHANGE` allows the command to stop early and run again in a later iteration.
    if may_wait && !is_script {
        dispatcher
            .ctx
            .session()
            .set_flags(SessionFlags::LONE_CHANGE);
    }

    let changes = dispatcher.ctx.keyspace.change_count();
    let done = apply_command(dispatcher, command, args);
    let mut is_unfinished = false;
    if let Some(conn) = dispatcher.ctx.server.clients.get_mut(PRIMARY) {
        conn.session_mut()
            .clear_flags(SessionFlags::LONE_CHANGE | SessionFlags::REPEATED_CHANGE);
        is_unfinished = conn
            .session_mut()
            .take_flags(SessionFlags::UNFINISHED_CHANGE);
    }

    done.map_err(|why| StreamError {
        start,
        why,
        keeps_history: dispatcher.ctx.keyspace.change_count() == changes,
    })?;
    Ok(is_unfinished)
}

/// Executes a transaction whose MULTI is at offset `start`, unless this server lacks one of its commands.
fn apply_transaction(
    dispatcher: &mut Dispatcher<'_>,
    start: u64,
    queue: &[OwnedArgs],
) -> Result<(), StreamError> {
    let mut changes = Vec::with_capacity(queue.len());
    for args in queue {
        let command = find_change(&dispatcher.ctx, &args.args());
        let command = command.map_err(|why| StreamError::before(start, why))?;
        changes.push((command, args));
        if let Some(source) = sent_script(&args.args()) {
            // Load the script before the transaction runs, or `find_change` would refuse a later EVALSHA of it in this
            // loop. A compile error is reported when the script's own command runs.
            let _ignored = dispatcher.ctx.server.scripts.load(source);
        }
    }

    dispatcher.ctx.propagation.begin_unit();
    // All commands run, even after one has failed. The first error is reported.
    let mut done = Ok(());
    for (command, args) in changes {
        done = done.and(apply_command(dispatcher, command, &args.args()));
    }
    dispatcher.ctx.propagation.end_unit();
    done.map_err(|why| StreamError {
        start,
        why,
        keeps_history: false,
    })
}

/// Looks up the command of a change from the primary.
///
/// # Errors
/// Why this server cannot execute it.
fn find_change(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<CommandId, String> {
    let Ok(command) = find_command(ctx, args) else {
        let name = shown(args.get(0));
        let why = match opaque::module_of_command(ctx.commands.modules(), args.get(0)) {
            Some(module) => format!(" of {module}"),
            None => ", which this version does not support".to_owned(),
        };
        return Err(format!("MASTER has sent the command '{name}'{why}"));
    };

    let traits = ctx.commands.row(command).spec.traits;
    let detail = args.try_get(1).unwrap_or_default();
    if traits.intersects(Traits::SELECTS_DATABASE) {
        let db = parse_u64(detail).and_then(|db| usize::try_from(db).ok());
        if db.is_none_or(|db| db >= ctx.keyspace.count()) {
            // Skipping this SELECT would apply the next changes to the wrong database.
            return Err(format!(
                "MASTER uses database {}, which does not exist here (see the directive databases)",
                shown(detail)
            ));
        }
    }

    if traits.intersects(Traits::RUNS_CACHED_SCRIPT) && ctx.server.scripts.find(detail).is_none() {
        return Err(format!(
            "MASTER runs the script {}, which it has not sent to this replica",
            shown(detail)
        ));
    }
    Ok(command)
}

/// Runs one command of the primary.
///
/// # Errors
/// Why a change was not made. A primary sends only the writes that have succeeded there.
fn apply_command(
    dispatcher: &mut Dispatcher<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), String> {
    let session = dispatcher.ctx.session();
    session.begin_request();
    session.note_command(command);
    let done = replay_change(dispatcher, Source::Primary, command, args);

    if let Some(name) = dispatcher.ctx.server.scripts.unknown_command.take() {
        return Err(format!(
            "MASTER runs a script that calls '{}', which this version does not support",
            shown(&name)
        ));
    }

    let error = match done {
        Ok(()) => return Ok(()),
        Err(ReplayError::Failed(error)) if may_skip(&dispatcher.ctx, command, args, &error) => {
            report_skipped_change(&mut dispatcher.ctx, args, &error);
            return Ok(());
        }
        Err(ReplayError::Failed(error)) => error,
        Err(ReplayError::Unreadable(error)) => {
            let name = shown(args.get(0));
            return Err(format!(
                "MASTER has sent the command '{name}', which needs a cold value that cannot be read: {error}"
            ));
        }
        Err(ReplayError::Refused(error)) => {
            dispatcher.ctx.server.stats.count_failed(command, 1);
            dispatcher.ctx.server.stats.count_error(&error.to_string());
            error
        }
    };
    report_failed_command(dispatcher, command, args, &error)
}

/// Whether a failed change may be skipped: the operator lets this replica write or evict keys, and that can explain the
/// error. A full resync would delete the local writes, and the next change of an evicted key would fail again.
#[cold]
fn may_skip(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>, error: &CmdError) -> bool {
    let settings = &ctx.config.replication;
    let may_differ = !settings.replica_read_only || !settings.replica_ignore_maxmemory;

    may_differ
        && settings.propagation_error_behavior == PropagationError::Ignore
        && error.kind() == CmdErrorKind::DependsOnData
        && opaque::reason_for_error(ctx, command, args, error).is_none()
}

/// Counts a change that [`may_skip`] allows to skip, and logs it unless another one was logged a moment ago.
#[cold]
fn report_skipped_change(ctx: &mut ServerCtx<'_>, args: &Args<'_>, error: &CmdError) {
    ctx.server.stats.add(Counter::FailedChanges, 1);
    let primary = ctx.server.replication.primary_mut();
    let Some(primary) = primary.filter(|it| it.next_skip_log <= ctx.now.monotonic) else {
        return;
    };
    primary.next_skip_log = ctx.now.monotonic.plus(SKIP_LOG_PAUSE);
    let line = format!(
        "Skipping the command '{}' from MASTER, which fails here: {}. This replica's data may differ from the \
         primary's, because replica-read-only or replica-ignore-maxmemory is off. unexpected_error_replies in INFO \
         counts all such commands",
        shown(args.get(0)),
        error_text(&error.line())
    );
    ctx.host.log(log_event::PRIMARY_COMMAND_FAILED, &line);
}

/// Counts and logs a command of the primary that has failed.
///
/// # Errors
/// If it would have changed the dataset. Others do no harm: CLUSTER SETSLOT, for example, may name a node that this
/// server does not know yet.
#[cold]
fn report_failed_command(
    dispatcher: &mut Dispatcher<'_>,
    command: CommandId,
    args: &Args<'_>,
    error: &CmdError,
) -> Result<(), String> {
    dispatcher.ctx.server.stats.add(Counter::FailedChanges, 1);
    let name = shown(args.get(0));
    if let Some(reason) = opaque::reason_for_error(&dispatcher.ctx, command, args, error) {
        return Err(format!(
            "MASTER has sent the command '{name}', but {reason}"
        ));
    }

    let error_line = error.line();
    let error = error_text(&error_line);
    let line = format!(
        "== CRITICAL == This replica is sending an error to its master: '{error}' after processing the \
             command '{name}'"
    );
    dispatcher
        .ctx
        .host
        .log(log_event::PRIMARY_COMMAND_FAILED, &line);

    let behavior = dispatcher.ctx.config.replication.propagation_error_behavior;
    if behavior != PropagationError::Ignore {
        dispatcher.ctx.server.shutdown.fail(line);
    }

    let row = dispatcher.ctx.commands.row(command);
    let changes_data = row.flags.intersects(Flags::WRITE)
        || row.spec.group == Group::Scripting
        || row.spec.traits.intersects(Traits::SELECTS_DATABASE);
    if changes_data {
        Err(format!(
            "MASTER has sent the command '{name}', which fails here: {error}"
        ))
    } else {
        Ok(())
    }
}

/// The source of the script that this command adds to the script cache, if it adds one.
fn sent_script<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    if has_arg(args, 0, b"script") && has_arg(args, 1, b"load") {
        return args.try_get(2);
    }
    if has_arg(args, 0, b"eval") {
        return args.try_get(1);
    }
    None
}

/// Whether the argument at `index` is `arg`, in upper or lower case.
pub(crate) fn has_arg(args: &Args<'_>, index: usize, arg: &[u8]) -> bool {
    args.try_get(index)
        .is_some_and(|given| given.eq_ignore_ascii_case(arg))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushslot_is_a_change_of_the_data_and_setslot_is_none() {
        let is_change = |line: &str| {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            may_change_data(&OwnedArgs::from_argv(&argv).args())
        };
        assert!(is_change("CLUSTER FLUSHSLOT 7"));
        assert!(!is_change("CLUSTER SETSLOT 7 STABLE"));
        assert!(!is_change("PUBLISH news text"));
    }
}
