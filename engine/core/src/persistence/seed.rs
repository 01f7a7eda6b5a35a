//! The files of a seed: keeps those of a checkpoint for a new replica, and gives those of a primary to the store.
//!
//! Shape: the files of a *pinned* checkpoint stay in place until the next rewrite begins. Replication postpones that while it needs them.
//! A replica receives the files in the store's directory, under names that the store ignores.
//! Not here: the transfer (`replication::seeding`), and loading the keys (`load`).

use super::bgsave::{WriteBackProgress, run_write_back};
use super::checkpoint::{index_reader, may_shorten_replay};
use super::load::source::FileSource;
use super::state::{PersistenceState, snapshot_file};
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::WriteBack;
use dovetail_seam::backup::BackupFile;
use dovetail_seam::cold::{ColdStore, FileLayout, ImportedFile};
use dovetail_seam::disk::Disk;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::persistence::{SharedDisk, StoredFile};
use std::path::{Path, PathBuf};

/// The beginning of the name of each file that is being received.
const INCOMING: &str = "incoming.";
/// More files than any store has. It limits the memory that a faulty primary can take.
const FILES_MAX: usize = 1 << 17;

/// The files of a pinned checkpoint.
#[derive(Debug)]
pub(crate) struct Seed {
    /// The base file of the AOF.
    pub(crate) checkpoint: PathBuf,
    /// The files of the store that it refers to.
    pub(crate) cold_files: Vec<BackupFile>,
}

/// The format of the seeds that this server can send and receive. `None` if it is not configured for seeding.
///
/// It includes the version of the program: a replica decodes no cold value, so it would not notice a newer encoding.
pub(crate) fn seed_format(server: &ServerState) -> Option<String> {
    let is_wanted = server.config.replication.repl_seed_from_checkpoint
        && server.persistence.store.writes_checkpoints();
    let layout = layout(&server.keyspace).filter(|_| is_wanted)?;
    Some(format!("{}/{}", env!("CARGO_PKG_VERSION"), layout.format))
}

fn layout(keyspace: &Keyspace) -> Option<FileLayout> {
    keyspace.tier()?.store().checkpoints()?.file_layout()
}

/// Why this server cannot seed a replica that imports `format`, if there is a reason.
pub(crate) fn obstacle_to_seeding(server: &ServerState, format: &[u8]) -> Option<&'static str> {
    let Some(own_format) = seed_format(server) else {
        return Some(
            "this server needs repl-seed-from-checkpoint yes, tiered-store log and persistence-backend checkpoint",
        );
    };

    let tier = server.keyspace.tier();
    if own_format.as_bytes() != format {
        Some("it runs another version of Dovetail, or has another store or other codecs")
    } else if tier.is_none_or(|tier| tier.sizes().values == 0) {
        Some("there are no cold values")
    } else if !may_shorten_replay(&server.config) {
        Some("auto-aof-rewrite-percentage 0 forbids the checkpoint")
    } else if server.persistence.progress.failure.is_some() {
        Some("the AOF cannot be written")
    } else {
        None
    }
}

/// Runs a slice of the write-back before the checkpoint of a seed. No save may be running.
pub(crate) fn write_back_for_seed(
    server: &mut ServerState,
    pass: &mut WriteBack,
) -> WriteBackProgress {
    // Writes would wait for the job of the backup, whose end wakes the event loop.
    if server.persistence.backup.is_some() {
        return WriteBackProgress::Waiting;
    }
    run_write_back(server, pass)
}

impl PersistenceState {
    /// The files of the checkpoint that has just been committed. They are valid while [`Self::is_checkpoint_pinned`] holds.
    ///
    /// # Errors
    /// When the backend or the store cannot name them.
    pub(crate) fn pin_checkpoint(&mut self, keyspace: &Keyspace) -> Result<Seed, SeamError> {
        let is_committed = self.checkpoint.is_committed();
        let base = self.store.with_backups(|backups| backups.base_file());
        let base = base.flatten().filter(|_| is_committed);
        let cold_files = keyspace
            .tier()
            .and_then(|tier| Some(tier.store().checkpoints()?.held_files()));
        let Some((checkpoint, cold_files)) = base.zip(cold_files) else {
            return Err(SeamError::invalid("the AOF has no checkpoint"));
        };

        let cold_files = cold_files?;
        self.checkpoint.pin();
        Ok(Seed {
            checkpoint,
            cold_files,
        })
    }

    /// Removes what an earlier process has received of a seed. `store` has started, so it has locked its directory.
    pub(crate) fn remove_unfinished_seed(&self, store: &mut dyn ColdStore) {
        if let Some(layout) = store.checkpoints().and_then(|store| store.file_layout()) {
            remove_incoming(&mut *self.disk.borrow_mut(), &layout.folder);
        }
    }
}

fn remove_incoming(disk: &mut dyn Disk, folder: &Path) {
    for name in disk.file_names(folder).unwrap_or_default() {
        if name.starts_with(INCOMING) {
            disk.start_removal(&folder.join(name));
        }
    }
}

/// The files of a seed on the replica. Dropping it removes those that the store has not taken.
#[derive(Debug)]
pub(crate) struct ReceivedSeed {
    disk: SharedDisk,
    folder: PathBuf,
    /// The bytes that `tiered-max-disk` leaves for further files of the store.
    room: u64,
    cold_files: Vec<ImportedFile>,
    checkpoint: Option<StoredFile>,
}

impl ReceivedSeed {
    /// A seed without files, for the store of `server`.
    ///
    /// # Errors
    /// When that store imports no files.
    pub(crate) fn begin(server: &ServerState) -> Result<Self, SeamError> {
        let Some(layout) = layout(&server.keyspace) else {
            return Err(SeamError::unsupported("this tiered-store imports no files"));
        };
        Ok(Self {
            disk: server.persistence.disk(),
            folder: layout.folder,
            room: match server.config.tiered.max_disk {
                0 => u64::MAX,
                limit => limit,
            },
            cold_files: Vec::new(),
            checkpoint: None,
        })
    }

    /// Adds a file of the primary's store, which has `len` bytes. Returns the path at which to create it.
    ///
    /// # Errors
    /// When its `name` could lead out of the directory, or the files are too many or too large.
    pub(crate) fn add_cold_file(&mut self, name: &[u8], len: u64) -> Result<PathBuf, SeamError> {
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        if !name.iter().all(is_allowed) || self.cold_files.len() == FILES_MAX {
            let why = format!("it has the unexpected file '{}'", name.escape_ascii());
            return Err(SeamError::damaged(why));
        }
        let too_large = || SeamError::new(ErrorKind::NoSpace, "its files exceed tiered-max-disk");
        self.room = self.room.checked_sub(len).ok_or_else(too_large)?;

        let name = String::from_utf8_lossy(name).into_owned();
        let path = self.folder.join(format!("{INCOMING}{name}"));
        self.cold_files.push(ImportedFile {
            name,
            path: path.clone(),
        });
        Ok(path)
    }

    /// Adds the checkpoint, which has `len` bytes. Returns the path at which to create it.
    pub(crate) fn add_checkpoint(&mut self, len: u64) -> PathBuf {
        let path = self.folder.join(format!("{INCOMING}checkpoint"));
        self.checkpoint = Some(snapshot_file(path.clone(), len));
        path
    }

    /// Whether [`Self::add_checkpoint`] has been called.
    pub(crate) const fn has_checkpoint(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// Gives the files to the store of `server`. Returns the checkpoint, from which the keys must be loaded next.
    ///
    /// # Errors
    /// When the store refuses them. It is unchanged then.
    pub(super) fn import(
        &self,
        server: &ServerState,
    ) -> Result<(StoredFile, FileSource), SeamError> {
        let Some((file, tier)) = self.checkpoint.as_ref().zip(server.keyspace.tier()) else {
            return Err(SeamError::invalid("it has no checkpoint"));
        };
        let open = || {
            let source = FileSource::open(self.disk.clone(), &file.path);
            source.map_err(|why| SeamError::new(ErrorKind::Io, why))
        };
        let (for_index, for_keys) = (open()?, open()?);

        let limits = server.keyspace.limits(&server.config.encodings);
        let mut index = index_reader(for_index, limits, &server.config);
        let imported = tier.import(&self.cold_files, &mut index);
        imported.map_err(|error| index.failure().map_or(error, SeamError::damaged))?;
        Ok((file.clone(), for_keys))
    }
}

impl Drop for ReceivedSeed {
    fn drop(&mut self) {
        remove_incoming(&mut *self.disk.borrow_mut(), &self.folder);
    }
}
