//! `BGREWRITEAOF`: erases deleted values from the cold store and the dictionaries, rewrites the AOF, and empties the backlog on disk.
//!
//! Shape: an erasure pauses for each save. Checkpoints thus go on, and release the files that it has emptied so far.
//! Without tiering, it begins with the rewrite. The backlog goes with the files that the rewrite replaces, or as soon as no connected
//! replica needs it.
//! Not here: the steps themselves (`dovetail_dataset::keyspace::cold::Erasure`).
//!
//! Invariants:
//! - After an *erasure* has succeeded, neither the AOF, its backlog, the cold store nor a dictionary has a value that was
//!   deleted before it. Only an explicit `BGREWRITEAOF` without `FAST` starts one.
//! - The status is `ok` only if a rewrite has begun after the preparation, and the emptied files are gone.

use super::bgsave::start_rewrite;
use super::history::history_dir;
use super::save::SaveContext;
use super::save_context;
use super::state::PersistenceState;
use crate::ctx::ServerCtx;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::{Erased, Erasure};
use dovetail_seam::disk::Open;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use std::path::PathBuf;
use std::task::Poll;

/// The command itself takes this many steps. They are enough to begin the rewrite if there is nothing to erase.
const FIRST_STEPS: u32 = 8;
/// How often a waiting erasure looks at what it waits for.
const POLL_PERIOD: Micros = Micros::from_millis(1);

/// The result of an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErasureStatus {
    Ok,
    /// The store cannot erase, the operator keeps replaced files, or the rewrite has failed or was cancelled.
    Incomplete,
    /// A step of the erasure itself has failed.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It waits for the end of a save or of a transaction.
    Scheduled,
    Preparing,
    Rewriting,
    /// The rewrite has succeeded, and the store removes its emptied files.
    Rewritten,
}

/// An erasure that has not ended.
#[derive(Debug)]
struct RunningErasure {
    steps: Erasure,
    stage: Stage,
    /// The status if all further stages succeed.
    status: ErasureStatus,
    next_step: Micros,
}

/// The erasure that `BGREWRITEAOF` has asked for last.
#[derive(Debug)]
enum Latest {
    Running(RunningErasure),
    /// Without tiering: it ends when the next rewrite has succeeded.
    AwaitsRewrite,
    Ended(ErasureStatus),
}

/// The latest erasure, and what it has left behind.
#[derive(Debug, Default)]
pub(super) struct ErasureState {
    latest: Option<Latest>,
    /// The history has values from before the last erasure for as long as one of these files exists.
    unerased_history: Vec<PathBuf>,
    /// The backlog on disk still has files that the rewrite of an erasure has replaced.
    has_unerased_backlog: bool,
}

impl ErasureState {
    const fn running(&self) -> Option<&RunningErasure> {
        match &self.latest {
            Some(Latest::Running(erasure)) => Some(erasure),
            _ => None,
        }
    }

    /// Whether an erasure of the cold store is scheduled or has begun.
    pub(super) const fn is_pending(&self) -> bool {
        self.running().is_some()
    }

    /// Whether the running AOF rewrite, or else the next one, belongs to an erasure.
    pub(super) fn awaits_rewrite(&self) -> bool {
        match &self.latest {
            Some(Latest::Running(erasure)) => erasure.stage == Stage::Rewriting,
            Some(Latest::AwaitsRewrite) => true,
            Some(Latest::Ended(_)) | None => false,
        }
    }

    pub(super) const fn has_failed(&self) -> bool {
        matches!(self.latest, Some(Latest::Ended(ErasureStatus::Failed)))
    }
}

impl PersistenceState {
    /// Whether an erasure has begun and not ended. For clients, that is a running AOF rewrite.
    pub(super) fn is_erasing(&self) -> bool {
        let erasure = self.erasure.running();
        erasure.is_some_and(|erasure| erasure.stage != Stage::Scheduled)
    }

    /// Whether an erasure wants the backlog on disk to be empty.
    pub(crate) fn erases_backlog(&self) -> bool {
        self.erasure.has_unerased_backlog || (self.erasure.awaits_rewrite() && self.is_rewriting())
    }

    /// Notices when the last file that an erasure has replaced is gone.
    pub(super) fn recheck_unerased_backlog(&mut self) {
        if self.erasure.has_unerased_backlog {
            // The last file is the one that the AOF continues in.
            let is_empty = matches!(self.backlog_files(), Poll::Ready(files) if files.len() <= 1);
            self.erasure.has_unerased_backlog = !is_empty;
        }
    }

    /// Notes that an AOF rewrite has succeeded.
    pub(super) fn note_rewrite_for_erasure(&mut self, context: &mut SaveContext<'_>) {
        match &mut self.erasure.latest {
            Some(Latest::Running(erasure)) if erasure.stage == Stage::Rewriting => {
                erasure.stage = Stage::Rewritten;
            }
            Some(Latest::AwaitsRewrite) => self.end_erasure(ErasureStatus::Ok, context),
            Some(Latest::Running(_) | Latest::Ended(_)) | None => return,
        }

        let may_keep_files = context.replication.has_stream() || self.history.is_some();
        self.erasure.has_unerased_backlog =
            may_keep_files && !context.config.persistence.aof_disable_auto_gc;
        self.recheck_unerased_backlog();
        if self.erasure.has_unerased_backlog && context.replication.has_reader_of_disk_backlog() {
            let line = "The backlog on disk keeps deleted values until the connected replicas have caught up";
            context.log(log_event::SAVE_ENDED, line);
        }
    }

    /// Records the `status` of an erasure, and logs the copies that it has spared.
    fn end_erasure(&mut self, mut status: ErasureStatus, context: &mut SaveContext<'_>) {
        let config = context.config;
        let mut spared = self.spared_copies(config);
        self.erasure.unerased_history = self.history_bases(config);
        if !self.erasure.unerased_history.is_empty() {
            spared.push(history_dir(config));
        }
        for path in spared {
            let line = format!(
                "Deleted values may remain in {}, which BGREWRITEAOF never changes. Remove it to erase them",
                path.display()
            );
            context.log(log_event::SAVE_ENDED, &line);
        }

        if status == ErasureStatus::Ok && config.persistence.aof_disable_auto_gc {
            status = ErasureStatus::Incomplete;
            let line =
                "Deleted values remain in the replaced AOF files, because of aof-disable-auto-gc";
            context.log(log_event::SAVE_ENDED, line);
        }
        self.erasure.latest = Some(Latest::Ended(status));
    }

    /// The value of `aof_last_erasure_status`, if there is a cold store, a history or an unerased backlog. An erasure is
    /// incomplete until the history from before it has expired or was purged.
    pub(super) fn erasure_status(&self, keyspace: &Keyspace) -> Option<&'static str> {
        let unerased = &self.erasure.unerased_history;
        let waits = self.erasure.has_unerased_backlog;
        if self.history.is_none() && unerased.is_empty() && keyspace.tier().is_none() && !waits {
            return None;
        }
        let Some(Latest::Ended(status)) = self.erasure.latest else {
            return Some("none");
        };

        let exists = |path: &PathBuf| {
            let mut disk = self.disk.borrow_mut();
            disk.open(path, Open::Read)
                .map(|file| disk.close(file))
                .is_ok()
        };
        Some(match status {
            ErasureStatus::Ok if waits => "waiting",
            ErasureStatus::Ok if !unerased.iter().any(exists) => "ok",
            ErasureStatus::Ok | ErasureStatus::Incomplete => "incomplete",
            ErasureStatus::Failed => "err",
        })
    }

    pub(super) fn cancel_erasure(&mut self) {
        if self.erasure.is_pending() {
            self.erasure.latest = Some(Latest::Ended(ErasureStatus::Incomplete));
        }
    }
}

/// Schedules an erasure with its rewrite. Returns false if there is no cold store, so that the caller only has to rewrite.
pub(super) fn schedule_erasure(ctx: &mut ServerCtx<'_>) -> bool {
    let erasure = Erasure::begin(ctx.keyspace).map(|steps| RunningErasure {
        steps,
        stage: Stage::Scheduled,
        status: ErasureStatus::Ok,
        next_step: AT_ONCE,
    });

    let state = &mut ctx.server.persistence.erasure;
    state.latest = Some(erasure.map_or(Latest::AwaitsRewrite, Latest::Running));
    state.is_pending()
}

/// Takes the first steps of the scheduled erasure. No save may be running.
///
/// # Errors
/// When its rewrite is due already, and cannot start.
pub(super) fn start_erasure(ctx: &mut ServerCtx<'_>) -> Result<(), String> {
    let mut steps = 1..FIRST_STEPS;
    advance(ctx, &mut || steps.next().is_some())
}

/// Runs a slice of the erasure, if there is one. Returns when the next is due.
pub(crate) fn erase_slice(server: &mut ServerState) -> Micros {
    let persistence = &server.persistence;
    let Some(erasure) = persistence.erasure.running() else {
        return NEVER;
    };
    let is_paused = persistence.running.is_some()
        || persistence.schedule.has_rewrite()
        || persistence.is_debug_child
        || persistence.postpones_rewrites(&server.keyspace)
        || server.is_loading_any();
    if is_paused {
        return NEVER;
    }

    if server.now.monotonic >= erasure.next_step {
        let mut slice = TimeSlice::begin(server, Job::Snapshot);
        // A rewrite that cannot start is logged and counted already.
        drop(advance(&mut server.ctx(), &mut || slice.goes_on_after(1)));
        slice.finish(server);
    }
    let erasure = server.persistence.erasure.running();
    erasure.map_or(NEVER, |erasure| erasure.next_step)
}

/// Takes steps as long as `goes_on` returns true, and then moves on to the next stage if this one is over.
fn advance(ctx: &mut ServerCtx<'_>, goes_on: &mut dyn FnMut() -> bool) -> Result<(), String> {
    let latest = &mut ctx.server.persistence.erasure.latest;
    let running = latest.take_if(|latest| matches!(latest, Latest::Running(_)));
    let Some(Latest::Running(mut erasure)) = running else {
        return Ok(());
    };
    let erased = match erasure.stage {
        Stage::Scheduled | Stage::Preparing => {
            erasure.stage = Stage::Preparing;
            let mut erased = erasure.steps.prepare(ctx.keyspace);
            while erased == Ok(Erased::More) && goes_on() {
                erased = erasure.steps.prepare(ctx.keyspace);
            }
            erased
        }
        // No rewrite is running or scheduled, so it has failed or was cancelled.
        Stage::Rewriting if erasure.status == ErasureStatus::Ok => {
            erasure.status = ErasureStatus::Incomplete;
            Ok(Erased::Done)
        }
        Stage::Rewritten if erasure.status == ErasureStatus::Ok => {
            erasure.steps.finish(ctx.keyspace)
        }
        Stage::Rewriting | Stage::Rewritten => Ok(Erased::Done),
    };

    erasure.next_step = AT_ONCE;
    match &erased {
        Ok(Erased::Waiting) => erasure.next_step = ctx.now.monotonic.plus(POLL_PERIOD),
        Ok(Erased::NeedsCheckpoint) => ctx.server.persistence.schedule_rewrite(),
        Ok(Erased::Unsupported) => {
            erasure.status = ErasureStatus::Incomplete;
            let line = "This tiered-store cannot erase deleted values from its files. A restart removes them";
            ctx.host.log(log_event::TIERED_NOTE, line);
        }
        Ok(Erased::More | Erased::Done) => {}
        Err(why) => {
            erasure.status = ErasureStatus::Failed;
            log_failure(ctx, why);
        }
    }

    let is_over = matches!(erased, Ok(Erased::Done | Erased::Unsupported) | Err(_));
    if is_over && erasure.stage != Stage::Preparing {
        let (persistence, mut context) = save_context(ctx);
        persistence.end_erasure(erasure.status, &mut context);
        return Ok(());
    }
    if is_over {
        erasure.stage = Stage::Rewriting;
    }
    ctx.server.persistence.erasure.latest = Some(Latest::Running(erasure));
    // The rewrite follows a failure too: the client has asked for it, and on a full disk it frees the emptied files.
    if is_over { start_rewrite(ctx) } else { Ok(()) }
}

fn log_failure(ctx: &mut ServerCtx<'_>, why: &SeamError) {
    let line = format!(
        "Can't erase deleted values from disk: {why}. No data is lost. Remove the cause, and run BGREWRITEAOF again"
    );
    ctx.host.log(log_event::SAVE_FAILED, &line);
}
