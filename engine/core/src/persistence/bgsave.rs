//! BGSAVE and BGREWRITEAOF: begins and ends RDB snapshots and AOF rewrites. `persistence::write_dataset` writes the files.

use super::save::{FinishedSave, SaveContext};
use super::schedule::DueSave;
use super::state::{PersistenceState, RunningSave};
use crate::before_sleep::{Due, Trigger};
use crate::client::Throttle;
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::server_state::{ServerState, Share, TimeSlice};
use crate::stats::Job;
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_dataset::keyspace::cold::{TieredKeyspace, WriteBack};
use dovetail_seam::cold::Scanned;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::persistence::SaveKind;

/// In an iteration up to this length, the slice at its end is enough for a snapshot. More would only delay the replies.
const LONG_ITERATION: Micros = Micros::from_millis(50);
/// In the rest of a longer iteration, a snapshot gets a slice this often.
const FEED_PERIOD: Micros = Micros::from_millis(12);

/// Starts to write a snapshot, or a new base file for the AOF, in the background.
///
/// # Errors
/// Why that was not possible; it was logged.
pub(crate) fn start_save(ctx: &mut ServerCtx<'_>, purpose: SaveKind) -> Result<(), String> {
    flush_propagation(ctx);
    if purpose == SaveKind::Base && ctx.server.persistence.erasure.awaits_rewrite() {
        ctx.server.replication.note_erasure();
    }

    let (persistence, mut context) = save_context(ctx);
    let started = persistence.start(purpose, &mut context);
    // The saved file is loaded without the earlier changes, so a SELECT must precede the next change.
    ctx.propagation.force_select();
    if started.is_ok() {
        report_fork(ctx);
    }
    started
}

/// Cancels the running save, which has not failed, and begins a new one of the same kind. Replicas that have waited for the old one
/// are disconnected, and ask again.
#[cold]
fn begin_save_again(server: &mut ServerState) {
    let mut ctx = server.ctx();
    let (persistence, mut context) = save_context(&mut ctx);
    let running = persistence.running_save();
    let purpose = running.and_then(|running| Some(running.save.as_ref()?.purpose));
    persistence.cancel_save(&mut context);
    persistence
        .cancellations
        .on_attempt_ended(context.now.monotonic);

    // At once, or a script that waits for the end of BGSAVE would take the old file for the new one. An error is logged already.
    if let Some(purpose) = purpose {
        drop(start_save(&mut ctx, purpose));
    }
}

/// Tells the latency monitor how long the fork of the new background save has blocked the process.
pub(crate) fn report_fork(ctx: &mut ServerCtx<'_>) {
    let begun = ctx.server.persistence.running_save();
    if begun.is_none_or(RunningSave::is_in_slices) {
        return;
    }
    let micros = ctx.server.persistence.last_fork_us;
    ctx.server.stats.note_latency("fork", micros, ctx.now);
}

/// Cancels the background save, if there is one, because the process is about to end and will save newer data
/// itself.
pub(crate) fn cancel_running_save(ctx: &mut ServerCtx<'_>) {
    let (persistence, mut context) = save_context(ctx);
    if let Some(under_way) = persistence.running_save() {
        let line = match under_way.purpose() {
            _ if under_way.is_in_slices() => "A save is running in slices. Cancelling it!",
            SaveKind::Snapshot => "There is a child saving an .rdb. Killing it!",
            SaveKind::Base => "There is a child rewriting the AOF. Killing it!",
        };
        let event = log_event::SAVE_KILLED.at(LogLevel::Warning);
        context.host.log(event, line);
        persistence.cancel_save(&mut context);
    }
    persistence.cancelled_files.remove_all();
}

/// Starts an AOF rewrite, or the write-back that precedes it.
///
/// # Errors
/// See [`start_save`].
pub(super) fn start_rewrite(ctx: &mut ServerCtx<'_>) -> Result<(), String> {
    let persistence = &mut *ctx.server.persistence;
    if !persistence.writes_back(ctx.keyspace) {
        persistence.checkpoint.cancel_write_back();
        return start_save(ctx, SaveKind::Base);
    }
    // The rewrite stays due, whatever the write-back does to the reasons for it.
    persistence.schedule_rewrite();
    persistence.checkpoint.begin_write_back();
    Ok(())
}

/// Begins a save if one is due, or the write-back that precedes it.
pub(crate) fn begin_due_save(ctx: &mut ServerCtx<'_>) {
    ctx.server.persistence.replay_cost.update(ctx.keyspace);
    let Some(due) = due_save(ctx) else { return };
    if let Some(why) = &due.why {
        ctx.host.log(log_event::SAVE_DUE, why);
    }
    // An error is logged already. The save is tried again when it is next due.
    drop(match due.purpose {
        SaveKind::Base => start_rewrite(ctx),
        SaveKind::Snapshot => start_save(ctx, SaveKind::Snapshot),
    });
}

pub(super) fn due_save(ctx: &ServerCtx<'_>) -> Option<DueSave> {
    let persistence = &*ctx.server.persistence;
    let due = persistence.due(ctx.now, ctx.keyspace.change_count(), ctx.config);
    let due = due.or_else(|| persistence.checkpoint_due(ctx.now, ctx.keyspace, ctx.config));
    let due = due.or_else(|| persistence.history_base_due(ctx.now));
    due.filter(|due| match due.purpose {
        SaveKind::Base => !persistence.postpones_rewrites(ctx.keyspace),
        // During a repair, a snapshot would mix discarded writes with newer ones.
        SaveKind::Snapshot => !ctx.server.replication.has_diverged_keys(),
    })
}

/// The state of a write-back after a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteBackProgress {
    /// The next slice is due at once.
    CanContinue,
    /// The slice could do nothing. The event loop is woken when that changes.
    Waiting,
    /// The checkpoint can begin.
    Done,
}

/// Writes some values to the cold store ahead of a checkpoint, which then only refers to them.
pub(super) fn run_write_back(server: &mut ServerState, pass: &mut WriteBack) -> WriteBackProgress {
    let mut slice = TimeSlice::begin(server, Job::WriteBack);
    let mut tiering = TieredKeyspace::of(&mut server.keyspace).expect("a write-back has a store");
    let first = tiering.write_back(pass);
    let mut last = first;
    while last == Scanned::More && slice.goes_on_after(1) {
        last = tiering.write_back(pass);
    }
    slice.finish(server);

    match (first, last) {
        (_, Scanned::End) => WriteBackProgress::Done,
        (Scanned::Waiting, _) => WriteBackProgress::Waiting,
        _ => WriteBackProgress::CanContinue,
    }
}

/// Checks whether the background save has finished, and returns it if so: replicas may wait for its snapshot.
#[must_use]
pub(crate) fn check_save(server: &mut ServerState) -> Option<FinishedSave> {
    let mut ctx = server.ctx();
    let (persistence, mut context) = save_context(&mut ctx);
    let ended = persistence.poll_save(&mut context)?;
    if ended
        .save
        .as_ref()
        .is_some_and(|save| save.purpose == SaveKind::Base)
    {
        let micros = ended.taken_over_in.0;
        ctx.server.stats.note_latency("aof-rename", micros, ctx.now);
    }
    Some(ended)
}

/// Watches the memory of the running snapshot, and gives it a part of its share early if the clients have kept it waiting for
/// long. Call it between turns.
///
/// Its buffers hold only a little of the dataset. With one slice in each iteration, the disk would be idle for most of a long one.
#[inline]
pub(crate) fn feed_snapshot(server: &mut ServerState) {
    watch_memory(server);
    let Some(last_slice) = server.persistence.slices_mut().map(|it| it.early.last()) else {
        return;
    };
    let now = server.latest_time().monotonic;
    if now.minus(server.now.monotonic) >= LONG_ITERATION && now.minus(last_slice) >= FEED_PERIOD {
        run_early_slice(server, now);
    }
}

#[inline]
fn watch_memory(server: &mut ServerState) {
    let (keyspace, host) = (&mut server.keyspace, &mut *server.host);
    server
        .persistence
        .watch_save(keyspace, host, server.now.monotonic);
}

fn may_begin_again(server: &ServerState) -> bool {
    let running = server.persistence.running_save();
    running.is_some_and(RunningSave::may_begin_again)
}

#[cold]
fn run_early_slice(server: &mut ServerState, now: Micros) {
    // As at the end of an iteration, the clients keep two thirds of the time.
    let share = Share {
        quiet_nanos: FEED_PERIOD.0 * 1000 / 3,
        percent: 0,
        command_percent: 0,
    };
    let mut slice = TimeSlice::with_share(server, Job::Snapshot, share);
    if let Some(slices) = server.persistence.slices_mut() {
        let goes_on = &mut || slice.goes_on_after(1);
        slices.advance(
            server.now.monotonic,
            &server.budget,
            &mut server.keyspace,
            goes_on,
        );
        if slices.is_capturing() {
            slices.feed_disk();
        }
    }

    let nanos = slice.finish(server);
    if let Some(slices) = server.persistence.slices_mut() {
        slices.early.count(now, nanos);
    }
}

/// Writes a slice of the running snapshot, unless a child process writes it. Returns the save if it has finished.
#[must_use]
pub(crate) fn write_snapshot_slice(server: &mut ServerState) -> Option<FinishedSave> {
    watch_memory(server);
    if may_begin_again(server) {
        begin_save_again(server);
    }

    let early_nanos = server.persistence.slices_mut()?.early.end_iteration();
    let mut slice = TimeSlice::begin(server, Job::Snapshot);
    slice.shorten(early_nanos);
    let now = server.now.monotonic;
    let goes_on = &mut || slice.goes_on_after(1);
    server
        .persistence
        .write_slice(now, &server.budget, &mut server.keyspace, goes_on);
    slice.finish(server);
    if server.is_loading() {
        None
    } else {
        check_save(server)
    }
}

/// Whether writers still wait for the buffers of a snapshot, although these have room again or are gone.
fn may_release_writers(server: &ServerState) -> bool {
    server.clients.is_throttled_by(Throttle::Snapshot) && !server.persistence.is_save_full()
}

/// Lets the writers that wait for the buffers of a snapshot go on, if there is room.
#[inline]
pub(crate) fn release_writers(server: &mut ServerState) {
    if may_release_writers(server) {
        server.clients.set_throttled(Throttle::Snapshot, false);
    }
}

/// When [`write_snapshot_slice`] or [`release_writers`] has work next.
#[inline]
pub(crate) fn next_snapshot_step(server: &ServerState) -> Due {
    let deadline = if may_release_writers(server) || may_begin_again(server) {
        AT_ONCE
    } else {
        server.persistence.next_slice().unwrap_or(NEVER)
    };
    // A snapshot captures the old values of all writes, also of those that are not propagated.
    let is_saving = server.persistence.running_save().is_some();
    Due::only_at(deadline).and_after(Trigger::Request, is_saving)
}

/// The persistence state, and the context that a save needs.
pub(crate) fn save_context<'c>(
    ctx: &'c mut ServerCtx<'_>,
) -> (&'c mut PersistenceState, SaveContext<'c>) {
    let context = SaveContext {
        keyspace: ctx.keyspace,
        functions: &ctx.server.scripts.functions,
        modules: ctx.modules,
        config: ctx.config,
        host: ctx.host,
        now: ctx.now,
        replication: ctx.server.replication,
        propagated: Some(ctx.propagation.end_offset()),
    };
    (ctx.server.persistence, context)
}

/// Makes the snapshot follow FLUSHALL.
pub(crate) fn save_empty_snapshot(ctx: &mut ServerCtx<'_>) {
    // Stop a running snapshot, because it still has the removed keys. Replicas that wait for it will ask again.
    let (persistence, mut context) = save_context(ctx);
    persistence.kill_snapshot(&mut context);
    // Save an empty snapshot over the old one, but not while the append-only file is being loaded: the
    // existing snapshot may have later changes.
    if !persistence.is_loading() && !persistence.save_points(context.config).is_empty() {
        context.propagated = None;
        drop(persistence.save_blocking(&mut context));
    }
}
