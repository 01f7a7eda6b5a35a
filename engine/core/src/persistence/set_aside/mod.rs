//! Sets the dataset aside: keeps a durable copy that no later save replaces. A replica does this before it follows a primary
//! that has lost data.
//!
//! Shape: a copy is a directory from which a server can start. With an AOF, it is a hot backup. Otherwise, or if that fails,
//! it has the snapshot, which is saved first unless it is current. A failed attempt is repeated.
//! Not here: the names of the copies, and which of them stay (`shelf`).

mod shelf;

use super::backup::PendingBackup;
use super::bgsave::save_context;
use super::state::{PersistenceState, folder};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_config::Config;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use shelf::{CopyName, Shelf};
use std::path::PathBuf;
use std::task::Poll;

/// The time from a failed attempt to the next.
const RETRY: Micros = Micros::from_secs(5);

/// The copies, and the one that is being made.
#[derive(Debug, Default)]
pub(super) struct SetAsideState {
    job: Option<Job>,
    /// The newest complete copy when the directory was last read.
    newest: Option<CopyName>,
}

#[derive(Debug)]
struct Job {
    name: CopyName,
    /// The text of the note beside the copy.
    reason: String,
    /// The dataset's change counter when the job began.
    changes: u64,
    stage: Stage,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The next attempt begins at this time.
    Due(Micros),
    /// A hot backup is being made.
    LinkingAof,
    /// The snapshot is linked if it is current, and saved if it is not.
    CheckingSnapshot,
    /// A save was requested.
    Saving,
    /// The directory of the copy has all its files.
    Filled,
}

/// Begins to set aside the present dataset, which has this many `keys`. `reason` is kept with the copy.
pub(crate) fn begin_set_aside(server: &mut ServerState, keys: u64, reason: String) {
    let unix_ms = server.now.unix_ms();
    server.persistence.set_aside.job = Some(Job {
        name: CopyName { unix_ms, keys },
        reason,
        changes: server.keyspace.change_count(),
        stage: Stage::Due(server.now.monotonic),
        failure: None,
    });
}

/// Takes the steps that are possible now. Ready once the copy is durable.
#[cold]
pub(crate) fn continue_set_aside(server: &mut ServerState) -> Poll<()> {
    let Some(mut job) = server.persistence.set_aside.job.take() else {
        return Poll::Pending;
    };

    let shelf = server.persistence.shelf(&server.config);
    match advance(server, &shelf, &mut job) {
        Ok(Poll::Ready(())) => {
            let path = shelf.path_of(job.name);
            let line = format!(
                "The data of this replica are set aside in {}",
                path.display()
            );
            server.host.log(log_event::DATA_SET_ASIDE, &line);
            server.persistence.set_aside.newest = Some(job.name);
            return Poll::Ready(());
        }
        Ok(Poll::Pending) => {}
        Err(error) => {
            let why = error.to_string();
            if job.failure.as_ref() != Some(&why) {
                let line = format!("Can't set the data of this replica aside: {why}");
                server.host.log(log_event::DATA_SET_ASIDE, &line);
            }
            job.failure = Some(why);
            job.stage = Stage::Due(server.now.monotonic.plus(RETRY));
        }
    }

    server.persistence.set_aside.job = Some(job);
    Poll::Pending
}

fn advance(server: &mut ServerState, shelf: &Shelf, job: &mut Job) -> Result<Poll<()>, SeamError> {
    if let Stage::Due(time) = job.stage {
        let persistence = &mut server.persistence;
        if server.now.monotonic < time || persistence.backup.is_some() {
            return Ok(Poll::Pending);
        }

        shelf.begin_copy(job.name, &job.reason)?;
        job.stage = if persistence.keeps_aof() && !persistence.is_aof_mixed {
            let backup = PendingBackup::to_set_aside(shelf.root(), shelf.text_of(job.name));
            persistence.backup = Some(backup);
            Stage::LinkingAof
        } else {
            Stage::CheckingSnapshot
        };
    }

    if matches!(job.stage, Stage::CheckingSnapshot | Stage::Saving) {
        continue_with_snapshot(server, shelf, job)?;
    }

    if job.stage != Stage::Filled {
        return Ok(Poll::Pending);
    }
    shelf.finish_copy(job.name)?;
    Ok(Poll::Ready(()))
}

/// Puts the snapshot into the copy if it has all changes, and otherwise asks for a new one.
fn continue_with_snapshot(
    server: &mut ServerState,
    shelf: &Shelf,
    job: &mut Job,
) -> Result<(), SeamError> {
    let mut ctx = server.ctx();
    let (persistence, context) = save_context(&mut ctx);
    if persistence.schedule.has_snapshot() || persistence.is_saving_snapshot() {
        return Ok(());
    }

    let name = context.config.persistence.dbfilename.to_text();
    let path = folder(context.config).join(name);
    let failure = persistence.snapshots.failure.clone();
    if failure.is_none() && persistence.has_snapshot_at(&path, job.changes, &context) {
        shelf.add_snapshot(job.name, &path)?;
        job.stage = Stage::Filled;
    } else if job.stage == Stage::Saving {
        let cancelled = || SeamError::invalid("the snapshot was cancelled or removed");
        return Err(failure.unwrap_or_else(cancelled));
    } else {
        persistence.schedule.request_snapshot();
        job.stage = Stage::Saving;
    }
    Ok(())
}

/// Handles the end of the hot backup with this `name`.
pub(super) fn on_aof_linked(server: &mut ServerState, name: &str, result: Result<(), SeamError>) {
    let shelf = server.persistence.shelf(&server.config);
    let job = server.persistence.set_aside.job.as_mut();
    let Some(job) = job.filter(|job| shelf.text_of(job.name) == name) else {
        // The job was cancelled. If this fails, the next job tries again.
        drop(shelf.remove_unfinished());
        return;
    };

    job.stage = match result {
        Ok(()) => Stage::Filled,
        Err(why) => {
            let line = format!("Can't link the AOF, so a snapshot is set aside instead: {why}");
            server.host.log(log_event::DATA_SET_ASIDE, &line);
            Stage::CheckingSnapshot
        }
    };
}

impl PersistenceState {
    fn shelf(&self, config: &Config) -> Shelf {
        Shelf::new(self.disk(), config)
    }

    /// Gives up the copy that is being made.
    pub(crate) fn cancel_set_aside(&mut self, config: &Config) {
        // A backup that is still running cleans up when it ends. After a failure, the next job does.
        if let Some(job) = self.set_aside.job.take()
            && job.stage != Stage::LinkingAof
        {
            drop(self.shelf(config).remove_unfinished());
        }
    }

    /// Looks for the copies of earlier processes.
    pub(crate) fn find_copies_set_aside(&mut self, config: &Config) {
        let copies = self.shelf(config).copies().unwrap_or_default();
        self.set_aside.newest = copies.into_iter().max_by_key(|copy| copy.unix_ms);
    }

    /// Notices if an operator has removed the copies. It reads the disk only while there are some.
    pub(crate) fn recheck_copies_set_aside(&mut self, config: &Config) {
        if self.set_aside.newest.is_some() {
            self.find_copies_set_aside(config);
        }
    }

    /// The directory of the newest copy that was set aside.
    pub(crate) fn newest_set_aside(&self, config: &Config) -> Option<PathBuf> {
        let name = self.set_aside.newest?;
        Some(self.shelf(config).path_of(name))
    }

    /// Why the dataset could not be set aside so far.
    pub(crate) fn set_aside_failure(&self) -> Option<&str> {
        self.set_aside.job.as_ref()?.failure.as_deref()
    }
}
