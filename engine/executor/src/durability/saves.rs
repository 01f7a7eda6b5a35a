//! Begins and ends the saves of the dataset: snapshots and AOF rewrites. `dovetail_durability` writes the files.

use crate::monitoring::reply_with_error;
use crate::world::{Slice, World};
use dovetail_connections::SessionFlags;
use dovetail_context::ctx::BackgroundSave;
use dovetail_context::{CmdError, Ctx};
use dovetail_durability::{FinishedSave, RunningSave};
use dovetail_monitoring::jobs::Job;
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::persistence::SaveKind;

/// How long a slice of a snapshot takes, in nanoseconds.
const SLICE_NANOS: u64 = 200_000;
/// The maximum number of steps of a slice, each with a few keys.
const STEPS_MAX: u32 = 1024;

/// Starts to write a snapshot, or a new base file for the append-only log, in the background.
///
/// # Errors
/// Why that was not possible; it was logged.
pub(crate) fn start_save(ctx: &mut Ctx<'_>, purpose: SaveKind) -> Result<(), String> {
    ctx.flush_propagation();
    let (persist, mut context) = ctx.save_context();
    let started = persist.start(purpose, &mut context);
    // The saved file is loaded without the earlier changes, so a SELECT must precede the next change.
    ctx.propagation.force_select();
    if started.is_ok() {
        report_fork(ctx);
    }
    started
}

/// Tells the latency monitor how long the fork of the new background save has blocked the process.
pub(crate) fn report_fork(ctx: &mut Ctx<'_>) {
    let begun = ctx.persist.running_save();
    if begun.is_none_or(RunningSave::is_in_slices) {
        return;
    }
    let (micros, now) = (ctx.persist.last_fork_us, ctx.now.unix_secs());
    ctx.observed.latency.note("fork", micros, now);
}

/// Runs BGSAVE or BGREWRITEAOF, and replies.
pub(crate) fn begin_background(ctx: &mut Ctx<'_>, what: BackgroundSave) {
    let is_executing = ctx.session().flags.intersects(SessionFlags::EXECUTING);
    let under_way = ctx.persist.running_save().map(|save| save.purpose());
    let persist = &mut ctx.persist;
    let answer = match (what, under_way) {
        (BackgroundSave::Save | BackgroundSave::ScheduledSave, Some(SaveKind::Snapshot)) => {
            Err(CmdError::fixed("ERR Background save already in progress"))
        }
        (BackgroundSave::Save, Some(_)) if !is_executing => Err(CmdError::fixed(
            "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE \
                 SCHEDULE in order to schedule a BGSAVE whenever possible.",
        )),
        (BackgroundSave::LogRewrite, Some(SaveKind::Base)) => Err(CmdError::fixed(
            "ERR Background append only file rewriting already in progress",
        )),
        (BackgroundSave::LogRewrite, _) if is_executing || under_way.is_some() => {
            persist.rewrite_scheduled = true;
            Ok("Background append only file rewriting scheduled")
        }
        (BackgroundSave::LogRewrite, _) => match start_save(ctx, SaveKind::Base) {
            Ok(()) => Ok("Background append only file rewriting started"),
            Err(_) => Err(CmdError::fixed(
                "ERR Can't execute an AOF background rewriting. Please check the server logs \
                     for more information.",
            )),
        },
        _ if is_executing || under_way.is_some() => {
            persist.snapshot_scheduled = true;
            Ok("Background saving scheduled")
        }
        _ => match start_save(ctx, SaveKind::Snapshot) {
            Ok(()) => Ok("Background saving started"),
            Err(why) => Err(CmdError::text(format!(
                "ERR Can't save in background: {why}"
            ))),
        },
    };
    match answer {
        Ok(line) => ctx.reply.simple(line),
        Err(error) => reply_with_error(ctx, &error),
    }
}

/// Cancels the background save, if there is one, because the process is about to end and will save newer data
/// itself.
pub(crate) fn cancel_running_save(ctx: &mut Ctx<'_>) {
    let (persist, mut context) = ctx.save_context();
    if let Some(under_way) = persist.running_save() {
        let line = match under_way.purpose() {
            _ if under_way.is_in_slices() => "A save is running in slices. Cancelling it!",
            SaveKind::Snapshot => "There is a child saving an .rdb. Killing it!",
            SaveKind::Base => "There is a child rewriting the AOF. Killing it!",
        };
        let event = log_event::SAVE_KILLED.at(LogLevel::Warning);
        context.host.log(event, line);
        persist.cancel_save(&mut context);
    }
}

/// Begins a save if one is due.
pub(crate) fn begin_due_save(ctx: &mut Ctx<'_>) {
    let changes = ctx.keyspace.change_count();
    if let Some(due) = ctx.persist.due(ctx.now, changes, ctx.config) {
        if let Some(why) = &due.why {
            ctx.host.log(log_event::SAVE_DUE, why);
        }
        // `start_save` logs an error itself. The save is tried again when it is next due.
        drop(start_save(ctx, due.purpose));
    }
}

/// Checks whether the background save has finished, and returns it if so: replicas may wait for its snapshot.
#[must_use]
pub(crate) fn check_save(world: &mut World) -> Option<FinishedSave> {
    let mut ctx = world.ctx();
    let (persist, mut context) = ctx.save_context();
    let ended = persist.poll_save(&mut context)?;
    if (ended.save.as_ref()).is_some_and(|save| save.purpose == SaveKind::Base) {
        let (micros, now) = (ended.taken_over_in.0, ctx.now.unix_secs());
        ctx.observed.latency.note("aof-rename", micros, now);
    }
    Some(ended)
}

/// Writes a slice of the running snapshot, unless a child process writes it. Returns the save if it has finished.
#[must_use]
pub(crate) fn write_snapshot_slice(world: &mut World) -> Option<FinishedSave> {
    (world.persist.running_save()).filter(|save| save.is_in_slices())?;
    let mut slice = Slice::begin(world, Job::Snapshot).limited(SLICE_NANOS, STEPS_MAX);
    let (now, goes_on) = (world.now.monotonic, &mut || slice.goes_on());
    world.persist.write_slice(now, &mut world.keyspace, goes_on);
    slice.finish(world);
    match world.is_loading() {
        true => None,
        false => check_save(world),
    }
}
