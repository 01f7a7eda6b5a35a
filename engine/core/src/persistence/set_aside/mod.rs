//! Sets the dataset aside: keeps a durable copy that no later save replaces. A replica does this before it follows a primary
//! that has lost data.
//!
//! Shape: a copy is a directory from which a server can start. With an AOF, it is a hot backup. Otherwise, or if that fails,
//! it has the snapshot, which is saved first unless it is current. There is only one attempt.
//! Not here: the names of the copies, and which of them stay (`shelf`); removing them from a full disk (`room`).

mod room;
mod shelf;

pub(crate) use room::keep_room_for_aof;

use super::backup::PendingBackup;
use super::bgsave::save_context;
use super::state::{PersistenceState, folder};
use crate::server_state::ServerState;
use dovetail_config::Config;
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use shelf::{CopyName, Shelf};
use std::path::PathBuf;
use std::task::Poll;

/// The copies, and the one that is being made.
#[derive(Debug, Default)]
pub(super) struct SetAsideState {
    job: Option<Job>,
    /// The newest complete copy when the directory was last read.
    newest: Option<CopyName>,
    /// A generous estimate of the next snapshot. It is kept current only while there are copies.
    snapshot_bytes: u64,
}

#[derive(Debug)]
struct Job {
    name: CopyName,
    /// The text of the note beside the copy.
    reason: String,
    /// The dataset's change counter when the job began.
    changes: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The copy begins as soon as no other backup runs.
    Due,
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
        stage: Stage::Due,
    });
}

/// Takes the steps that are possible now. Ready once the copy is durable, or has failed.
#[cold]
pub(crate) fn continue_set_aside(server: &mut ServerState) -> Poll<()> {
    let Some(mut job) = server.persistence.set_aside.job.take() else {
        return Poll::Pending;
    };

    let shelf = server.persistence.shelf(&server.config);
    let line = match advance(server, &shelf, &mut job) {
        Ok(Poll::Pending) => {
            server.persistence.set_aside.job = Some(job);
            return Poll::Pending;
        }
        Ok(Poll::Ready(())) => {
            server.persistence.set_aside.newest = Some(job.name);
            remove_displaced(server, &shelf, job.name);
            let path = shelf.path_of(job.name);
            format!(
                "The data of this replica are set aside in {}",
                path.display()
            )
        }
        Err(why) => {
            // If this fails too, the next job tries again.
            drop(shelf.remove_unfinished());
            format!(
                "Can't set the data of this replica aside, so it follows its primary without a copy: {why}"
            )
        }
    };
    server.host.log(log_event::DATA_SET_ASIDE, &line);
    Poll::Ready(())
}

fn remove_displaced(server: &mut ServerState, shelf: &Shelf, newest: CopyName) {
    let report = |name| {
        let line = format!(
            "Removing the data that were set aside in {}, because a replica keeps only its newest copy and the largest of \
             the others",
            shelf.path_of(name).display()
        );
        server.host.log(log_event::DATA_SET_ASIDE, &line);
    };
    // A copy too many is no reason to keep the replica from its primary. The next copy tries again.
    drop(shelf.remove_displaced_by(newest, report));
}

fn advance(server: &mut ServerState, shelf: &Shelf, job: &mut Job) -> Result<Poll<()>, SeamError> {
    if job.stage == Stage::Due {
        let persistence = &mut server.persistence;
        if persistence.backup.is_some() {
            return Ok(Poll::Pending);
        }

        shelf.begin_copy(job.name, &job.reason)?;
        job.stage = if persistence.keeps_aof() && persistence.aof_mismatch.is_none() {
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

    /// The directories of all copies.
    pub(super) fn all_set_aside(&self, config: &Config) -> Vec<PathBuf> {
        let shelf = self.shelf(config);
        let copies = shelf.copies().unwrap_or_default();
        copies.into_iter().map(|name| shelf.path_of(name)).collect()
    }

    /// The directory of the newest copy that was set aside.
    pub(crate) fn newest_set_aside(&self, config: &Config) -> Option<PathBuf> {
        let name = self.set_aside.newest?;
        Some(self.shelf(config).path_of(name))
    }
}
