//! Sets the dataset aside: keeps a durable copy that no later save replaces. A replica does this before it follows a primary
//! that has lost data.
//!
//! Shape: a copy is a directory from which a server can start. With an AOF, it is a hot backup. Otherwise, or if that fails,
//! it is a hard link to the snapshot, which is saved first unless it is current. A failed attempt is repeated.
//! Not here: the names of the copies, and which of them stay (`shelf`).

mod shelf;

use super::backup::PendingBackup;
use super::bgsave::save_context;
use super::state::{PersistenceState, folder};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_config::Config;
use dovetail_seam::disk::DiskResult;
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
    /// The snapshot is linked as soon as it is current.
    AwaitingSnapshot,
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

fn advance(server: &mut ServerState, shelf: &Shelf, job: &mut Job) -> DiskResult<Poll<()>> {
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
            Stage::AwaitingSnapshot
        };
    }

    if job.stage == Stage::AwaitingSnapshot
        && let Some(snapshot) = current_snapshot(server, job.changes)
    {
        if shelf.link_snapshot(job.name, &snapshot).is_err() {
            // The file system has no hard links. Another snapshot takes the place of this one.
            shelf.move_snapshot(job.name, &snapshot)?;
            server.persistence.save_again();
        }
        job.stage = Stage::Filled;
    }

    if job.stage != Stage::Filled {
        return Ok(Poll::Pending);
    }
    shelf.finish_copy(job.name).map(Poll::Ready)
}

/// The path of the snapshot, if it has the first `changes` changes. Otherwise sees to it that one is saved.
fn current_snapshot(server: &mut ServerState, changes: u64) -> Option<PathBuf> {
    let mut ctx = server.ctx();
    let (persistence, context) = save_context(&mut ctx);
    if persistence.schedule.owes_snapshot() || persistence.is_saving_snapshot() {
        return None;
    }

    let name = context.config.persistence.dbfilename.to_text();
    let path = folder(context.config).join(name);
    let has_failed = persistence.snapshots.failure().is_some();
    if has_failed || !persistence.has_snapshot_at(&path, changes, &context) {
        persistence.save_again();
        return None;
    }
    Some(path)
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
            Stage::AwaitingSnapshot
        }
    };
}

impl PersistenceState {
    fn shelf(&self, config: &Config) -> Shelf {
        Shelf::new(self.disk(), config)
    }

    const fn save_again(&mut self) {
        self.schedule.owe_snapshot(self.saves_begun);
    }

    /// Gives up the copy that is being made. The next job removes its files.
    pub(crate) fn cancel_set_aside(&mut self) {
        self.set_aside.job = None;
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
        let job = self.set_aside.job.as_ref()?;
        let awaits_snapshot = job.stage == Stage::AwaitingSnapshot;
        let of_snapshot = self.snapshots.failure().filter(|_| awaits_snapshot);
        of_snapshot.or(job.failure.as_deref())
    }
}
