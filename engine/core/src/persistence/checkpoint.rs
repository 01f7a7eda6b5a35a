//! `persistence-backend checkpoint`: the base file of the AOF leaves the cold values in their store, which then has the only copy.
//!
//! Shape: a checkpoint is an AOF rewrite in slices (`forkless`), whose file is put to use when the store is durable (`save`). This
//! file starts the store from one, decides when the next one is due, and lets the store release the last one.
//! Not here: the contents of the file (`dovetail_dataset::keyspace::cold`).
//!
//! Invariants (decision 0027):
//! - The cold store is durable before the manifest lists the checkpoint.
//! - The store holds each checkpoint that a start may load, until the whole dataset is in newer files.

use super::backend;
use super::bgsave::{WriteBackProgress, due_save, run_write_back, start_save};
use super::load::source::FileSource;
use super::save::SaveContext;
use super::schedule::DueSave;
use super::state::PersistenceState;
use super::write_dataset::write_checkpoint;
use crate::server_state::ServerState;
use dovetail_aof::names::BaseFormat;
use dovetail_base::Now;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::{IndexReader, WriteBack};
use dovetail_dataset::rdb::{ReadOptions, Reader, VerifyChecksum};
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::cold::{CheckpointEnd, ColdError, ColdResult, ColdStore, Refusal, StartFrom};
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::persistence::{FileRole, SaveKind, StoredFile};
use std::task::Poll;

/// A checkpoint is due when the space that only the last one needs is this fraction of the live bytes in the store.
const RECLAIMABLE_SHARE: u64 = 8;
/// A checkpoint is due when a replay would cost this many times as much I/O as the checkpoint. Checkpoints for this reason
/// therefore add little to the server's own I/O.
const REPLAY_COST_FACTOR: u64 = 8;
/// A shutdown writes no checkpoint if a replay would cost fewer bytes of I/O than this.
const SHUTDOWN_REPLAY_BYTES_MIN: u64 = 1 << 20;

/// Whether the stored AOF begins with a checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum StoredCheckpoint {
    /// It does not, and the store holds none.
    #[default]
    None,
    /// It may: the manifest is being replaced, or that has failed.
    Possible,
    /// It does.
    Committed,
    /// A base file with all values has replaced it. The store still holds it.
    Replaced,
}

/// The stored checkpoint, and the preparation of the next one.
#[derive(Debug, Default)]
pub(super) struct CheckpointState {
    stored: StoredCheckpoint,
    /// Set from when that checkpoint becomes a seed until the next rewrite begins.
    is_pinned: bool,
    /// Set while rewrites wait for a replica.
    is_aof_held: bool,
    /// The write-back before the checkpoint that is due.
    write_back: Option<WriteBack>,
    /// The bytes that the last one has written.
    written_back: u64,
}

impl CheckpointState {
    pub(super) fn is_held_by_store(&self) -> bool {
        self.stored != StoredCheckpoint::None
    }

    pub(super) fn is_committed(&self) -> bool {
        self.stored == StoredCheckpoint::Committed
    }

    /// Whether a restart may find a checkpoint at the beginning of the AOF.
    pub(super) fn may_be_loaded(&self) -> bool {
        self.is_committed() || self.stored == StoredCheckpoint::Possible
    }

    /// Notes that the manifest is being replaced with one that lists a new checkpoint.
    pub(super) const fn on_installing(&mut self) {
        self.stored = StoredCheckpoint::Possible;
    }

    /// Notes a new base file, which either is a checkpoint, or replaces the previous checkpoint.
    pub(super) fn on_base_installed(&mut self, is_checkpoint: bool) {
        if is_checkpoint {
            self.stored = StoredCheckpoint::Committed;
        } else if self.is_held_by_store() {
            self.stored = StoredCheckpoint::Replaced;
        }
    }

    pub(super) const fn pin(&mut self) {
        self.is_pinned = true;
    }

    pub(super) const fn is_writing_back(&self) -> bool {
        self.write_back.is_some()
    }

    /// Begins a write-back, unless one is running.
    pub(super) fn begin_write_back(&mut self) {
        self.write_back.get_or_insert_default();
    }

    pub(super) fn cancel_write_back(&mut self) {
        self.write_back = None;
    }
}

/// Starts `store` from the `index` of a checkpoint. Returns the hash seed of that checkpoint.
fn start_from_index(
    store: &mut dyn ColdStore,
    mut index: IndexReader<FileSource>,
    config: &Config,
    nonce: u64,
) -> ColdResult<Option<u64>> {
    if store.checkpoints().is_none() {
        return Err(ColdError::unsupported(no_checkpoints(config)));
    }
    let started = store.start(nonce, StartFrom::Index(&mut index));
    started.map_err(|error| index.failure().map_or(error, ColdError::damaged))?;
    Ok(index.seed())
}

/// A reader of the store's index in the checkpoint that `source` reads.
pub(super) fn index_reader(
    source: FileSource,
    limits: Limits,
    config: &Config,
) -> IndexReader<FileSource> {
    let options = ReadOptions {
        limits,
        adopts_seed: false,
        verify: VerifyChecksum::No,
        versions: config.persistence.rdb_version_check,
        batch: 1,
    };
    IndexReader::new(Reader::new(source, options))
}

/// Whether the server may write a checkpoint just to speed up a start or a full resync. It may not if the operator has turned automatic
/// rewrites off.
pub(super) const fn may_shorten_replay(config: &Config) -> bool {
    config.persistence.auto_aof_rewrite_percentage > 0
}

fn no_checkpoints(config: &Config) -> String {
    let store = &config.tiered.store;
    format!("tiered-store {store} has no checkpoints; log has")
}

impl PersistenceState {
    /// Sets whether rewrites wait, because a replica needs the present files of the AOF. An urgent one begins anyway.
    pub(crate) const fn hold_aof(&mut self, is_held: bool) {
        self.checkpoint.is_aof_held = is_held;
    }

    /// Notes that a rewrite begins.
    pub(super) const fn unpin_checkpoint(&mut self) {
        self.checkpoint.is_pinned = false;
    }

    /// Whether the files of [`Self::pin_checkpoint`] are still in place.
    pub(crate) fn is_checkpoint_pinned(&self) -> bool {
        self.checkpoint.is_pinned && self.checkpoint.is_committed()
    }

    /// Starts the store for cold values: from the checkpoint of the AOF, or else empty. Returns the hash seed of that checkpoint.
    /// `nonce` is a random number, with which the store tells its files from those of other
    /// processes.
    ///
    /// # Errors
    /// When the store cannot start, or the stored files need values that it lacks.
    pub(crate) fn start_cold_store(
        &mut self,
        store: &mut dyn ColdStore,
        config: &Config,
        limits: &Limits,
        nonce: u64,
    ) -> ColdResult<Option<u64>> {
        self.check_store(config, store)
            .map_err(ColdError::unsupported)?;
        self.check_store_of_backup(config)?;

        let stored = self.peek_stored_at_start(limits.clone(), config);
        let first = stored.as_ref().ok().and_then(|stored| stored.files.first());
        let base = first.filter(|file| file.role == FileRole::Base).cloned();
        let problem = stored.as_ref().err().cloned();

        if let Some(base) = &base
            && let Some(source) = self.open_checkpoint(base)?
        {
            let index = index_reader(source, limits.clone(), config);
            let hash_seed = start_from_index(store, index, config, nonce).map_err(|why| {
                let name = &base.name;
                why.wrap(format!("the checkpoint {name} cannot be used: {why}"))
            })?;
            self.checkpoint.stored = StoredCheckpoint::Committed;
            return Ok(hash_seed);
        }

        let from = if base.is_some() {
            StartFrom::Replaced
        } else {
            StartFrom::Empty
        };
        let started = store.start(nonce, from);
        // The store may refuse only because the checkpoint was not found.
        started.map_err(|error| match problem {
            Some(problem) => error.wrap(problem),
            None => error,
        })?;
        Ok(None)
    }

    /// Opens `base` if it is a checkpoint.
    fn open_checkpoint(&self, base: &StoredFile) -> ColdResult<Option<FileSource>> {
        let unreadable = |why: String| ColdError::new(ErrorKind::Io, why);
        let mut source = FileSource::open(self.disk(), &base.path).map_err(unreadable)?;
        let format = source.format().map_err(unreadable)?;
        Ok((format == BaseFormat::Checkpoint).then_some(source))
    }

    /// Checks that `store` can do what the backend that `config` selects needs.
    ///
    /// # Errors
    /// Why it cannot.
    pub(super) fn check_store(
        &self,
        config: &Config,
        store: &mut dyn ColdStore,
    ) -> Result<(), String> {
        if let Some(entry) = backend::selected(self.backends, config)
            && entry.writes_checkpoints
            && store.checkpoints().is_none()
        {
            let why = no_checkpoints(config);
            return Err(format!(
                "persistence-backend {} cannot be used: {why}",
                entry.name
            ));
        }
        Ok(())
    }

    /// The AOF rewrite that must start now because of the store, if any. Growth of the AOF starts checkpoints, too.
    pub(super) fn checkpoint_due(
        &self,
        now: Now,
        keyspace: &Keyspace,
        config: &Config,
    ) -> Option<DueSave> {
        let tier = keyspace.tier()?;
        if !self.may_start_rewrite(now) {
            return None;
        }

        let sizes = tier.sizes();
        // Disk space of deleted values that only the last checkpoint still needs.
        let reclaimable_bytes = sizes.checkpoint_bytes;
        // A checkpoint that frees less than it writes is not worth it.
        let cost = self.progress.base_size + self.checkpoint.written_back.min(sizes.live_bytes);
        let is_worthwhile = reclaimable_bytes > (sizes.live_bytes / RECLAIMABLE_SHARE).max(cost);
        let is_needed = reclaimable_bytes > 0 && matches!(tier.refusal(), Some(Refusal::Failed(_)));
        let replay_bytes_max = cost
            .max(config.persistence.auto_aof_rewrite_min_size)
            .saturating_mul(REPLAY_COST_FACTOR);
        let is_replay_slow =
            may_shorten_replay(config) && self.replay_cost.bytes() > replay_bytes_max;

        let why = match (self.store.writes_checkpoints(), self.checkpoint.stored) {
            (true, StoredCheckpoint::Committed) if is_worthwhile || is_needed => format!(
                "Starting a checkpoint, which frees {} MB in tiered-dir",
                reclaimable_bytes >> 20
            ),
            (true, StoredCheckpoint::Committed) if is_replay_slow => format!(
                "Starting a checkpoint, because replaying the AOF would take about {} MB of I/O in tiered-dir",
                self.replay_cost.bytes() >> 20
            ),
            (true, StoredCheckpoint::Committed) => return None,
            (true, _) if sizes.values > 0 => {
                "Starting the first checkpoint of the cold values".to_owned()
            }
            (false, StoredCheckpoint::Committed | StoredCheckpoint::Possible) => format!(
                "Starting to rewrite the AOF with all cold values, for persistence-backend {}",
                self.name()
            ),
            _ => return None,
        };
        Some(DueSave {
            purpose: SaveKind::Base,
            why: Some(why),
        })
    }

    /// Whether a rewrite has yet to replace the checkpoint, after a switch to an AOF that contains the cold values.
    pub(super) fn must_replace_checkpoint(&self) -> bool {
        self.checkpoint.may_be_loaded() && self.keeps_aof() && !self.store.writes_checkpoints()
    }

    /// Whether AOF rewrites must wait for the end of a hot backup or of a full resync.
    pub(super) fn postpones_rewrites(&self, keyspace: &Keyspace) -> bool {
        // A rewrite holds back writes until its first job has run, and that would queue behind the job of a backup.
        if self.backup.is_some() {
            return true;
        }
        if !self.checkpoint.is_aof_held {
            return false;
        }

        // If writes may fail until the next rewrite, it begins anyway and cancels the seed.
        let refusal = keyspace.tier().and_then(|tier| tier.refusal());
        !self.progress.needs_base && !matches!(refusal, Some(Refusal::Failed(_)))
    }

    /// Whether a checkpoint at shutdown would save the next start more I/O than it costs.
    pub(super) fn wants_final_checkpoint(&mut self, keyspace: &Keyspace, config: &Config) -> bool {
        self.replay_cost.update(keyspace);
        let cost = self.progress.base_size.max(SHUTDOWN_REPLAY_BYTES_MIN);
        let is_settled = !self.progress.needs_base && !self.backend.is_in_transition();

        self.writes_back(keyspace)
            && is_settled
            && !self.is_debug_child
            && may_shorten_replay(config)
            && self.replay_cost.bytes() > cost
    }

    /// Writes and installs a checkpoint while everything else waits. No save may be running, and the caller must have passed all
    /// changes to the AOF.
    ///
    /// # Errors
    /// Why there is no new checkpoint. The AOF still has all changes.
    pub(super) fn write_final_checkpoint(
        &mut self,
        context: &mut SaveContext<'_>,
    ) -> Result<(), SeamError> {
        let mut save = self.store.begin_save(context.now, SaveKind::Base)?;
        self.unpin_checkpoint();
        self.replay_cost.on_rewrite_begun(context.keyspace);
        let mut options = self.choose_options(&mut save, context);
        // `rdb-key-save-delay` lets tests watch a running save, and nobody can watch this one.
        options.key_delay_us = 0;

        let written = write_checkpoint(&mut *self.disk.borrow_mut(), &save, &options, context);
        let mut checkpoint = match written {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                self.store.abort_save(context.now, save);
                return Err(error);
            }
        };

        // While the manifest is being replaced, a restart may or may not find this checkpoint.
        checkpoint.set_end(CheckpointEnd::Possible);
        self.checkpoint.on_installing();
        let mut installed = self.store.finish_save(context.now, save);
        if installed.is_pending() {
            // Closing waits for the installation. The shutdown closes the AOF once more, and reports any error then.
            let _reported_later = self.store.close(context.now);
            installed = self.store.poll_save();
        }
        let Poll::Ready(installed) = installed else {
            return Err(SeamError::invalid("the backend has not installed it"));
        };
        installed?;

        checkpoint.set_end(CheckpointEnd::Committed);
        self.checkpoint.stored = StoredCheckpoint::Committed;
        self.replay_cost.on_base_installed();
        self.note_installed_base(context);
        self.record_save(SaveKind::Base, context);
        Ok(())
    }

    /// Whether a write-back precedes the next AOF rewrite: if that is a checkpoint, the AOF works, and the store is in use. A dataset
    /// that fits into memory stays in the checkpoint, and so is hot after a start.
    pub(super) fn writes_back(&self, keyspace: &Keyspace) -> bool {
        let is_in_use = keyspace.tier().is_some_and(|tier| tier.sizes().values > 0);
        is_in_use && self.store.writes_checkpoints() && self.progress.failure.is_none()
    }

    /// Lets the store release its checkpoint if newer files have the whole dataset.
    pub(super) fn release_obsolete_checkpoint(&mut self, keyspace: &Keyspace) {
        let is_obsolete = match self.checkpoint.stored {
            StoredCheckpoint::None => false,
            _ if !self.keeps_aof() => !self.schedule.owes_snapshot(),
            // During a switch, a start still loads the AOF of the old backend.
            StoredCheckpoint::Replaced => !self.backend.is_in_transition(),
            StoredCheckpoint::Possible | StoredCheckpoint::Committed => false,
        };
        if is_obsolete && let Some(tier) = keyspace.tier() {
            tier.release_checkpoints();
            self.checkpoint.stored = StoredCheckpoint::None;
        }
    }
}

/// Runs a slice of the write-back, if there is one, and begins the checkpoint after the last. Returns whether the next iteration is
/// due at once. Otherwise the store wakes the event loop.
pub(crate) fn write_back_slice(server: &mut ServerState) -> bool {
    // It pauses while a replica gets a snapshot, or a dataset is loaded.
    if server.persistence.running.is_some() || server.is_loading() {
        return false;
    }
    let Some(mut pass) = server.persistence.checkpoint.write_back.take() else {
        return false;
    };

    let progress = run_write_back(server, &mut pass);
    if progress != WriteBackProgress::Done {
        server.persistence.checkpoint.write_back = Some(pass);
    } else if due_save(&server.ctx()).is_some_and(|due| due.purpose == SaveKind::Base) {
        server.persistence.checkpoint.written_back = pass.written_bytes();
        drop(start_save(&mut server.ctx(), SaveKind::Base));
    }
    progress != WriteBackProgress::Waiting
}
