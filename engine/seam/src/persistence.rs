//! The seam for persistence backends: RDB snapshots, an AOF, or both.
//!
//! Every backend implements [`Persistence`]. One with an AOF adds [`AppendLog`], and may then add [`Backlog`], [`HotBackup`]
//! and [`History`].

mod backlog;
mod cut_off;
mod error;
mod files;
mod history;
mod hot_backup;
mod log;
mod settings;

pub use backlog::{Backlog, BacklogFile};
pub use cut_off::{keep_cut_off, keep_torn_end};
pub use error::{PersistError, PersistResult, drop_damaged_command, shell_word};
pub use files::{
    FileRole, Format, Save, SaveKind, StoredFile, StoredFiles, own_aof_folder, unfinished_stem,
};
pub use history::{ColdFiles, History, HistoryRequest, HistoryStatus};
pub use hot_backup::HotBackup;
pub use log::{AofEnd, AofFailure, AofStart, AppendLog, Progress};
pub use settings::{Fsync, Settings};

use crate::counters::Counters;
use crate::disk::Disk;
use crate::parameters::{self, Parameter, Seam, Tunable};
use dovetail_base::Now;
use dovetail_config::BackendName;
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::task::Poll;

/// Decides which files hold the dataset.
///
/// # Contract
///
/// The backend names the files, and the engine reads and writes the dataset in them.
///
/// 1. *Loading.* At the start, the engine loads the files of [`find_files`](Self::find_files) in their order. Even after a crash,
///    they give the dataset of the last finished save, or with a [`log`](Self::log) all changes that it has released.
/// 2. *Saving.* [`begin_save`](Self::begin_save) names two paths. The engine writes the whole dataset to [`Save::temporary`], with
///    or without a fork, syncs it, and renames it to [`Save::target`]. It then calls [`finish_save`](Self::finish_save), or
///    [`abort_save`](Self::abort_save) if the save has failed or was cancelled. An aborted save leaves the older files valid.
/// 3. *Snapshots.* The target of a [`SaveKind::Snapshot`] is an RDB file with the name [`Settings::snapshot`] in
///    [`Settings::dir`], where operators and `DEBUG RELOAD` expect it.
/// 4. *Switching.* `CONFIG SET` can replace the backend while the server runs. The new one loads nothing, and may have to finish
///    or abort a snapshot that the old one has begun. Two AOFs can be open meanwhile, so each needs file names of its own.
/// 5. *No side effects.* A backend reaches files only through its [`Disk`], so that tests can crash it at any call. It does
///    not log, count commands or refuse clients.
///
/// # A complete backend
///
/// This is `engine/seam/src/persistence/example.rs`. For a backend with an AOF, read on at [`AppendLog`] in `persistence/log.rs`.
///
#[doc = concat!("```\n", include_str!("persistence/example.rs"), "# fn main() {}\n```")]
///
/// To run it, depend on `dovetail-base`, `dovetail-seam` and `dovetail-server`, and start this program with
/// `--persistence-backend snapshots`:
///
/// ```text
/// #[global_allocator]
/// static ALLOCATOR: dovetail_server::CountingAllocator = dovetail_server::CountingAllocator;
///
/// fn main() -> Result<std::process::ExitCode, dovetail_server::BackendError> {
///     let backends = dovetail_server::Backends::default().with_persistence(ENTRY)?;
///     Ok(dovetail_server::main_with(std::env::args_os(), backends))
/// }
/// ```
///
/// To test it, add `dovetail-conformance` to your `dev-dependencies`, and run `cargo test` with these lines:
///
/// ```text
/// #[cfg(test)]
/// dovetail_conformance::persistence!(mine: ENTRY => snapshots);
/// ```
pub trait Persistence: fmt::Debug {
    /// Applies a changed configuration. An AOF that has begun keeps its directory and file names.
    fn apply(&mut self, settings: &Settings);

    /// Finds the files to load, if there are any. The engine may ask again while it runs.
    ///
    /// # Errors
    /// When files are damaged or missing, or cannot be read.
    fn find_files(&mut self) -> PersistResult<StoredFiles>;

    /// Finds the copy of the dataset that [`Self::find_files`] passes over, without changing any file: the snapshot beside an
    /// AOF, or the AOF in [`Settings::aof_folder`] for a backend without a log. The engine refuses to start if that copy is newer.
    ///
    /// # Errors
    /// As [`Self::find_files`].
    fn find_ignored(&mut self) -> PersistResult<Vec<StoredFile>> {
        Ok(Vec::new())
    }

    /// Keeps the copy of [`Self::find_ignored`] durably under a second name, which is its own followed by `suffix`. An earlier
    /// start may have done so already.
    ///
    /// # Errors
    /// Those of the disk. The default always fails.
    fn keep_ignored(&mut self, _suffix: &str) -> PersistResult<()> {
        Err(PersistError::NoPersistence)
    }

    /// Gives up the AOF of [`Self::find_ignored`] atomically, so that a new one can begin in its place. The engine has kept it.
    ///
    /// # Errors
    /// Those of the disk. The default always fails.
    fn discard_ignored(&mut self) -> PersistResult<()> {
        Err(PersistError::NoPersistence)
    }

    /// Names the file for the present dataset: a snapshot (`SAVE`, `BGSAVE`), or the base file of an AOF (`BGREWRITEAOF`).
    ///
    /// # Errors
    /// When the files cannot be prepared. An AOF continues as before. A backend without one may refuse a base file with
    /// [`PersistError::NoLog`].
    fn begin_save(&mut self, now: Now, purpose: SaveKind) -> PersistResult<Save>;

    /// Removes the incomplete file of a save that has not succeeded. The file may not exist.
    fn abort_save(&mut self, now: Now, save: Save);

    /// Puts the complete file of a save to use, if it takes more than the rename to its target. A backend that does so in a job
    /// of the disk returns `Pending`, and has the result in [`Self::poll_save`].
    ///
    /// # Errors
    /// When the new file cannot be put to use. It is removed, and the older files stay valid.
    fn finish_save(&mut self, _now: Now, _save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(Ok(()))
    }

    /// The result of the last [`Self::finish_save`], if that was pending. It is returned once.
    ///
    /// # Errors
    /// As [`Self::finish_save`].
    fn poll_save(&mut self) -> Poll<PersistResult<()>> {
        Poll::Ready(Ok(()))
    }

    /// Removes the temporary files of earlier processes. The engine calls it after loading at the start, when no save runs.
    fn remove_leftovers(&mut self) {}

    /// Whether this version of the server has begun or rewritten the log that was found at the start. A write that fails
    /// while such a log loads stops the start.
    fn has_found_own_files(&self) -> bool {
        false
    }

    /// The backend's AOF, which stores the changes between saves. A backend has one always or never.
    fn log(&mut self) -> Option<&mut dyn AppendLog> {
        None
    }

    /// Reports the counters of the backend and of its [log](Self::log). Only `INFO backends` calls it.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// A disk that the engine and its persistence share. The engine does not borrow it during a call to the backend.
pub type SharedDisk = Rc<RefCell<dyn Disk>>;

/// An entry in the table of the kinds of persistence.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PersistenceEntry {
    /// The value of `persistence-backend` that selects it.
    pub name: &'static str,
    /// Makes an instance, without touching the disk. Its AOF has not begun yet.
    pub open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
    /// Whether its base files have [`Format::Checkpoint`].
    pub writes_checkpoints: bool,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
}

impl PersistenceEntry {
    /// The backend that `persistence-backend NAME` selects.
    #[must_use]
    pub const fn new(
        name: &'static str,
        open: fn(SharedDisk, &Settings) -> Box<dyn Persistence>,
    ) -> Self {
        Self {
            name,
            open,
            writes_checkpoints: false,
            parameters: &[],
        }
    }

    /// Declares the numbers that tune the backend. Their values arrive in [`Settings::parameters`], and after a change through
    /// [`Persistence::apply`].
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::Persistence,
            name: self.name,
            parameters: self.parameters,
        }
    }

    /// Declares that the backend's base files have [`Format::Checkpoint`].
    #[must_use]
    pub const fn with_checkpoints(mut self) -> Self {
        self.writes_checkpoints = true;
        self
    }
}

/// The values of `persistence-backend` that select one of `backends`.
#[must_use]
pub fn backend_names(backends: &[PersistenceEntry]) -> Vec<String> {
    let names = backends.iter().map(|row| row.name);
    [BackendName::AUTO]
        .into_iter()
        .chain(names)
        .map(String::from)
        .collect()
}
