//! Starts background saves, in a forked child or in time slices of the event loop.
//!
//! Not here: how `snapshot-method auto` chooses between the two (`save_method`).

use super::caches::Caches;
use super::forkless::{Route, Slices};
use super::give_way::Standing;
use super::save::SaveContext;
use super::save_method::Alternative;
use super::state::{PersistenceState, RunningSave, SavedBy, folder};
use super::transfer_file::{Attempt, TransferFile, check_room_for_transfer, transfer_save};
use super::write_dataset::{SnapshotOptions, send_snapshot, write_file};
use crate::replication::SnapshotParts;
use crate::server_state::Budget;
use bytes::Bytes;
use dovetail_base::Micros;
use dovetail_config::{Permission, SnapshotMethod};
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::{Compression, Target, WriteChecksum, Writer};
use dovetail_seam::disk::Disk;
use dovetail_seam::error::SeamError;
use dovetail_seam::host::{ChildProgress, Headroom, Host, Output, ProgressReporter};
use dovetail_seam::log_event;
use dovetail_seam::persistence::{self, Save, SaveKind};
use std::rc::Rc;

/// What the snapshot for a diskless full resync must be like.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSnapshot {
    /// Data that its format cannot store are left out.
    pub(crate) target: Target,
    pub(crate) parts: SnapshotParts,
    pub(crate) skips_compression: bool,
    pub(crate) skips_checksum: bool,
    /// Its estimated size in bytes.
    pub(crate) bytes: u64,
    pub(crate) attempt: Attempt,
}

/// Where a background save goes.
#[derive(Clone, Copy, Debug)]
enum Destination<'s> {
    /// Into a file that the backend then installs.
    Backend(&'s Save),
    /// Into a file from which replicas read. Slices use it only once the replicas fall behind.
    TransferFile(&'s Save),
    /// Straight to replicas, at the pace of the slowest. The job that packs it never creates this file.
    Replicas(&'s Save),
}

impl<'s> Destination<'s> {
    const fn file(self) -> Option<&'s Save> {
        match self {
            Self::Backend(save) | Self::TransferFile(save) => Some(save),
            Self::Replicas(_) => None,
        }
    }
}

impl PersistenceState {
    /// Starts to write a snapshot or a base file. For [`SaveKind::Base`] the caller must have passed all propagated changes to
    /// [`Self::append`], and the next propagated change must begin with SELECT.
    ///
    /// # Errors
    /// Why that is not possible. The error is also logged.
    pub(crate) fn start(
        &mut self,
        purpose: SaveKind,
        context: &mut SaveContext<'_>,
    ) -> Result<(), String> {
        self.history_mut(purpose).last_try = Some(context.now.monotonic);
        if purpose == SaveKind::Base && self.has_useless_increment() && !self.has_outdated_aof() {
            let line = "Removing the temp incr aof file: the first rewrite has failed, and the next one \
                        contains its changes";
            context.log(log_event::AOF_FILE_REMOVED, line);
        }

        let started = self.try_start(purpose, context);
        let (activity, failure_text) = match purpose {
            SaveKind::Snapshot => ("Background saving", "Can't save in background"),
            SaveKind::Base => (
                "Background append only file rewriting",
                "Can't rewrite append only file in background",
            ),
        };
        match &started {
            Ok(how) => context.log(
                log_event::SAVE_STARTED,
                &format!("{activity} started {how}"),
            ),
            Err(why) => {
                context.log_failure(failure_text, why.message());
                self.record_failure(purpose, why.clone());
            }
        }

        // Starting the save may have revealed a write error of the append-only file. Refuse writes at once, even in
        // this iteration.
        if let Some((event, line)) = self.advance(context.now, context.config) {
            context.log(event, &line);
        }
        started.map(drop).map_err(|error| error.to_string())
    }

    /// Whether the dataset is empty because of changes, and not because this server has started without data.
    pub(super) fn is_emptied(&self, context: &SaveContext<'_>) -> bool {
        let position = context.replication.position();
        let has_replicated = position.is_some_and(|position| position.offset > 0);
        let has_history =
            self.load.has_loaded_history() || has_replicated || context.keyspace.change_count() > 0;

        has_history && context.keyspace.iter().all(Db::is_empty)
    }

    /// The version of the Redis that this server follows. Some of its commands have another effect than a client's.
    pub(super) fn origin(&self, context: &SaveContext<'_>) -> Option<(u64, u64)> {
        let version = self.redis_of_snapshot();
        version.filter(|_| context.replication.is_replica())
    }

    /// Starts the save. Returns a text for the server's log that says who writes it: a child or the event loop.
    fn try_start(
        &mut self,
        purpose: SaveKind,
        context: &mut SaveContext<'_>,
    ) -> Result<String, SeamError> {
        self.schedule.take_request(purpose);

        if let (SaveKind::Base, Some(error)) = (purpose, self.obstacle_to_rewrite()) {
            return Err(error.clone().into());
        }
        self.make_room_for_save(purpose, context.config, context.host);
        let save = self.begin_file(purpose, context);
        let mut save: Save = save?;
        debug_assert_eq!(
            save.purpose, purpose,
            "the result would count for the other kind of save"
        );

        if purpose == SaveKind::Base {
            self.unpin_checkpoint();
            self.replay_cost.on_rewrite_begun(context.keyspace);
        }
        let options = self.choose_options(&mut save, context);

        let begun = self.begin_background(
            Destination::Backend(&save),
            Alternative::File,
            context,
            &options,
        );
        if begun.is_err() {
            self.store.abort_save(context.now, save);
        }
        begun
    }

    /// Returns the options with which `save` is written. Changes its format to RDB if the one that
    /// the backend has asked for is not possible.
    pub(super) fn choose_options(
        &mut self,
        save: &mut Save,
        context: &mut SaveContext<'_>,
    ) -> SnapshotOptions {
        // A checkpoint leaves the cold values in their store, so it needs a store that can keep them.
        if save.format == persistence::Format::Checkpoint {
            let tier = context.keyspace.tier();
            if !tier.is_some_and(|tier| tier.has_checkpoints()) {
                save.format = persistence::Format::Rdb;
            }
        }

        let mut options = match save.format {
            persistence::Format::Checkpoint => context.checkpoint_options(),
            _ => context.snapshot_options(),
        };
        options.is_emptied = self.is_emptied(context);
        options.origin = self.origin(context);
        options.backlog = match save.purpose {
            SaveKind::Base => context.replication.save_backlog(),
            SaveKind::Snapshot => context.replication.save_backlog_for_replicas(),
        };
        if save.format == persistence::Format::Commands && !options.allows_child() {
            // All servers recognize a snapshot in a base file by its first bytes, whatever the name of the file is.
            save.format = persistence::Format::Rdb;
            let line = "The base file is written as a snapshot despite aof-use-rdb-preamble no: commands need a \
                        child process, which cannot read this tiered-store";
            context.log(log_event::SNAPSHOT_FORMAT, line);
        }

        match save.format {
            persistence::Format::Rdb => self.report_format(context, options.format),
            persistence::Format::Commands => options.prefer_commands(context.modules),
            persistence::Format::Checkpoint => {}
        }
        self.mark_file(save, &mut options, context);
        options
    }

    /// Starts a snapshot for a diskless full resync. Replicas get it from [`RunningSave::transfer_file`], or else from
    /// [`Self::take_replica_snapshot`]. Returns who writes it, for the server's log.
    ///
    /// # Errors
    /// Why the snapshot cannot be started.
    pub(crate) fn start_replica_snapshot(
        &mut self,
        context: &mut SaveContext<'_>,
        wanted: ReplicaSnapshot,
    ) -> Result<String, String> {
        let mut options = SnapshotOptions {
            format: wanted.target.format,
            listpacks: wanted.target.listpacks,
            parts: wanted.parts,
            origin: self.origin(context),
            backlog: context.replication.save_backlog_for_replicas(),
            ..context.snapshot_options()
        };
        if !wanted.parts.keys {
            options.module_blocks = Rc::default();
            options.module_caches = Caches::default();
        }
        if wanted.skips_compression {
            options.encoding.compression = Compression::Off;
        }
        if wanted.skips_checksum {
            options.encoding.checksum = WriteChecksum::Off;
        }

        self.begin_for_replicas(wanted, context, &options)
            .map_err(|error| error.to_string())
    }

    /// Starts a snapshot for replicas in such a way that no writer waits for them, if there is such a way.
    fn begin_for_replicas(
        &mut self,
        wanted: ReplicaSnapshot,
        context: &mut SaveContext<'_>,
        options: &SnapshotOptions,
    ) -> Result<String, SeamError> {
        let save = transfer_save(self, context.config, context.now);
        let streamed = Destination::Replicas(&save);

        // A child can wait for replicas without harm, unless writers wait for it, or it keeps replaced values in the cold store.
        let standing = self.cancellations.next_standing(context.now.monotonic);
        if standing == Standing::Watched && options.cold.is_none() {
            let method = context.config.persistence.snapshot_method;
            if method == SnapshotMethod::Fork {
                return self.begin_in_child(streamed, context, options);
            }
            if method == SnapshotMethod::Auto
                && self.obstacle_to_fork(Alternative::File, context).is_none()
                && let Ok(writer) = self.begin_in_child(streamed, context, options)
            {
                return Ok(writer);
            }
        }

        if let Err(why) = check_room_for_transfer(self, context, wanted.attempt, wanted.bytes) {
            let line = format!("The snapshot for replicas cannot go through a file: {why}");
            context.log(log_event::SAVE_STARTED, &line);
            // One pause is better than writers that wait for the network. Once they have had to, so is the risk for the memory.
            let alternative = if wanted.attempt.follows_held_writes() {
                Alternative::StreamThatHeldWrites
            } else {
                Alternative::Stream
            };
            return self.begin_background(streamed, alternative, context, options);
        }

        let file = TransferFile::new(self, save);
        let to = Destination::TransferFile(file.save());
        let writer = self.begin_background(to, Alternative::File, context, options)?;
        if let Some(running) = &mut self.running {
            running.transfer_file = Some(file);
        }
        if self.slices_mut().is_some() {
            return Ok(writer);
        }
        Ok(format!("{writer}, through a temporary file"))
    }

    /// Whether the running snapshot for replicas goes through a transfer file, or can continue in one.
    pub(crate) fn may_use_transfer_file(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.transfer_file.is_some())
    }

    /// Continues the snapshot in its transfer file, which begins with the first byte that replicas have not taken. `reason` is for
    /// the log. Does nothing if there is no such file, or if it is in use already.
    pub(crate) fn divert_to_file(&mut self, host: &mut dyn Host, reason: &str) {
        if self.may_use_transfer_file()
            && let Some(slices) = self.slices_mut()
            && slices.route == Route::Memory
        {
            slices.route = Route::Diverted;
            slices.feed_disk();
            let line = format!(
                "The snapshot for replicas continues through a temporary file, because {reason}"
            );
            host.log(log_event::SAVE_STARTED, &line);
        }
    }

    /// Starts to write a file or a snapshot for replicas, in a child or in slices as `snapshot-method` says. Returns who
    /// writes it, for the server's log.
    fn begin_background(
        &mut self,
        to: Destination<'_>,
        alternative: Alternative,
        context: &mut SaveContext<'_>,
        options: &SnapshotOptions,
    ) -> Result<String, SeamError> {
        let method = match to.file().map(|save| save.format) {
            None | Some(persistence::Format::Rdb) => context.config.persistence.snapshot_method,
            // An AOF base file made of commands, not RDB, can only be written by a child process.
            Some(persistence::Format::Commands) => SnapshotMethod::Fork,
            // Spilling and fetching would make a child copy most of the memory.
            Some(persistence::Format::Checkpoint) => SnapshotMethod::Slices,
        };

        if method == SnapshotMethod::Slices || !options.allows_child() {
            return self.begin_in_slices(to, context, options);
        }
        if method != SnapshotMethod::Auto {
            return self.begin_in_child(to, context, options);
        }

        let reason = match self.obstacle_to_fork(alternative, context) {
            Some(obstacle) => obstacle,
            None => match self.begin_in_child(to, context, options) {
                Ok(writer) => return Ok(writer),
                Err(refusal) => {
                    if let Some(cold) = &options.cold {
                        cold.end_scan();
                    }
                    refusal.to_string()
                }
            },
        };
        let line = format!("snapshot-method auto: no child process is used, because {reason}");
        context.log(log_event::SAVE_STARTED, &line);
        self.begin_in_slices(to, context, options)
    }

    /// Like [`Self::begin_background`], but always in a child process.
    fn begin_in_child(
        &mut self,
        to: Destination<'_>,
        context: &mut SaveContext<'_>,
        options: &SnapshotOptions,
    ) -> Result<String, SeamError> {
        // Pages that the allocator keeps cannot be returned once a child shares them. This purges them if memory is short.
        let _headroom = Headroom::measure(context.host);
        let (stopped_us, pid) = fork(to, context, options)?;
        self.note_fork(stopped_us);
        context.keyspace.set_forked(true);
        if self.cancellations.next_standing(context.now.monotonic) == Standing::Watched {
            context.host.watch_child();
        }
        Ok(self.track(SavedBy::Child(pid), to, context, options))
    }

    /// Like [`Self::begin_background`], but always in time slices of the event loop.
    fn begin_in_slices(
        &mut self,
        to: Destination<'_>,
        context: &mut SaveContext<'_>,
        options: &SnapshotOptions,
    ) -> Result<String, SeamError> {
        let (save, route) = match to {
            Destination::Backend(save) => (save, Route::File),
            Destination::TransferFile(save) | Destination::Replicas(save) => (save, Route::Memory),
        };
        let (writer, packer) = Writer::in_two_steps(options.encoding);
        let file = self
            .disk
            .borrow()
            .write_in_background(save, Box::new(packer))?;

        let keyspace = &mut *context.keyspace;
        let functions = context.functions;
        let mut slices = Slices::begin(
            save.purpose,
            keyspace,
            functions,
            options,
            writer,
            file,
            context.host,
        );
        slices.route = route;
        let space = self.disk.borrow_mut().space(&folder(context.config));
        slices.is_file_in_memory = route == Route::File && space.is_ok_and(|it| it.is_in_memory);
        Ok(self.track(SavedBy::Slices(Box::new(slices)), to, context, options))
    }

    /// Stores the new save as the running one. Returns who writes it, for the server's log.
    fn track(
        &mut self,
        by: SavedBy,
        to: Destination<'_>,
        context: &SaveContext<'_>,
        options: &SnapshotOptions,
    ) -> String {
        debug_assert!(
            self.running.is_none(),
            "the file of the first save would never be taken over"
        );

        let name = match &by {
            SavedBy::Child(pid) => format!("by pid {pid}"),
            SavedBy::Slices(_) => "in slices, without a child process".to_owned(),
        };

        self.cancellations.on_save_begun(context.now.monotonic);
        self.saves_begun += 1;
        self.running = Some(RunningSave {
            save: match to {
                Destination::Backend(save) => Some(save.clone()),
                Destination::TransferFile(_) | Destination::Replicas(_) => None,
            },
            by,
            transfer_file: None,
            since: context.now.monotonic,
            changes: context.keyspace.change_count(),
            keys: context.keyspace.iter().map(|db| db.len() as u64).sum(),
            facts: ChildProgress::default(),
            standing: self.cancellations.next_standing(context.now.monotonic),
            written_at: None,
            _cold: options.cold.clone(),
        });
        name
    }

    /// Counts a fork, which has stopped this process for `stopped_us` microseconds.
    pub(crate) const fn note_fork(&mut self, stopped_us: u64) {
        self.forks += 1;
        self.last_fork_us = stopped_us;
    }

    /// When the next slice of the running save is due. `None` if no save runs in slices, or if it waits for the disk
    /// or replicas.
    #[must_use]
    pub(crate) fn next_slice(&self) -> Option<Micros> {
        match &self.running.as_ref()?.by {
            SavedBy::Slices(slices) => slices.next_slice(),
            SavedBy::Child(_) => None,
        }
    }

    /// The bytes that one command or transaction may make a save in slices copy. `None` if no write can exceed them.
    #[inline]
    #[must_use]
    pub(crate) fn copied_bytes_max(&self) -> Option<usize> {
        match &self.running.as_ref()?.by {
            SavedBy::Slices(slices) => slices.copied_bytes_max,
            SavedBy::Child(_) => None,
        }
    }

    /// Whether writes must wait, because the running save has no room for the values that they would change.
    #[inline]
    #[must_use]
    pub(crate) fn is_save_full(&self) -> bool {
        self.running.as_ref().is_some_and(RunningSave::is_full)
    }

    /// Whether writes wait until the running save has ended, because it has had to give way to them too often.
    #[must_use]
    pub(crate) fn is_save_last_resort(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.standing == Standing::HoldsWriters)
    }

    /// The running save, if the event loop writes it in slices.
    #[inline]
    pub(super) fn slices_mut(&mut self) -> Option<&mut Slices> {
        match &mut self.running.as_mut()?.by {
            SavedBy::Slices(slices) => Some(slices),
            SavedBy::Child(_) => None,
        }
    }

    /// Continues a save that runs without a child process, for as long as `goes_on` returns true.
    pub(super) fn write_slice(
        &mut self,
        now: Micros,
        budget: &Budget,
        keyspace: &mut Keyspace,
        goes_on: &mut dyn FnMut() -> bool,
    ) {
        if let Some(slices) = self.slices_mut() {
            slices.advance(now, budget, keyspace, goes_on);
        }
    }

    /// Takes the next piece of a snapshot that [`Self::start_replica_snapshot`] has started.
    pub(crate) fn take_replica_snapshot(&mut self, host: &mut dyn Host) -> Option<Bytes> {
        match &mut self.running.as_mut()?.by {
            SavedBy::Slices(slices) => slices.take_piece(),
            SavedBy::Child(_) => host.take_child_output().map(Bytes::from),
        }
    }

    /// The bytes that do not count towards `maxmemory`: the buffers of the AOF and of the running save, and the flushed
    /// databases that the save still needs.
    #[must_use]
    pub(crate) fn buffer_memory(&self, keyspace: &Keyspace) -> u64 {
        (self.progress().buffer_memory + self.save_memory() + self.cancelled_files.memory()) as u64
            + keyspace.flushed_memory()
    }

    /// The memory in bytes that the running save uses for its buffers.
    #[must_use]
    pub(crate) fn save_memory(&self) -> usize {
        match self.running.as_ref().map(|running| &running.by) {
            Some(SavedBy::Slices(slices)) => slices.memory(),
            Some(SavedBy::Child(_)) | None => 0,
        }
    }
}

/// Starts a child process that writes a file, or sends a snapshot for replicas. Returns how long the fork has stopped this
/// process, and the id of the child.
fn fork(
    to: Destination<'_>,
    context: &mut SaveContext<'_>,
    options: &SnapshotOptions,
) -> Result<(u64, u32), SeamError> {
    let keyspace = &mut *context.keyspace;
    let functions = context.functions;
    let is_tested = context.config.security.enable_test_commands != Permission::No;
    let mut job = |disk: &mut dyn Disk, reporter: &mut dyn ProgressReporter| {
        let Some(save) = to.file() else {
            return send_snapshot(keyspace, functions, options, reporter);
        };
        match save.purpose {
            // A server under test leaves no process behind.
            SaveKind::Snapshot if is_tested => {}
            SaveKind::Snapshot if matches!(to, Destination::TransferFile(_)) => {}
            // The child finishes a snapshot even if the server is killed, because the next start needs it. It does
            // not finish an AOF base file: only the server could add that file to the AOF.
            SaveKind::Snapshot => reporter.outlive_parent(),
            SaveKind::Base => reporter.begin_rewrite(),
        }
        let written = write_file(disk, save, keyspace, functions, options, reporter);
        written.map(drop)
    };

    let output = match to.file() {
        Some(_) => Output::None,
        None => Output::Piped,
    };
    if let Some(cold) = &options.cold {
        cold.before_fork();
    }
    context.host.fork(&mut job, output)
}
