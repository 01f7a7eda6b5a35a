//! Saving the dataset: blocking, or in the background, and how a save ends.
//!
//! Not here: how a save in the background begins (`begin_save`).

use super::caches::Caches;
use super::give_way::Standing;
use super::state::{PersistenceState, RunningSave, SYNC_BYTES, SaveHistory, SavedBy};
use super::transfer_file::TransferFile;
use super::write_dataset::{SnapshotOptions, write_file};
use crate::replication::{Replication, SavedBacklog, SnapshotParts};
use crate::server_state::ServerState;
use dovetail_base::{Micros, Now};
use dovetail_command::module::ModuleStates;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::cold::{ColdSnapshot, KeyNames};
use dovetail_dataset::rdb::{Compression, Format, ListpackForm, WriteChecksum, WriteOptions};
use dovetail_lua::Functions;
use dovetail_seam::cold::CheckpointEnd;
use dovetail_seam::error::SeamError;
use dovetail_seam::host::{ChildEnd, Headroom, Host, ProgressReporter};
use dovetail_seam::log_event::{self, LogEvent, LogValue};
use dovetail_seam::persistence::{Save, SaveKind};
use std::rc::Rc;
use std::task::Poll;

/// The name of a background save in the log lines about its end.
const fn activity_name(purpose: SaveKind) -> &'static str {
    match purpose {
        SaveKind::Snapshot => "Background saving",
        SaveKind::Base => "Background AOF rewrite",
    }
}

/// The parts of the engine that a save uses.
pub(crate) struct SaveContext<'w> {
    /// The dataset.
    pub(super) keyspace: &'w mut Keyspace,
    /// The libraries of functions, which are a part of the dataset.
    pub(super) functions: &'w Functions,
    /// The states of modules.
    pub(super) modules: &'w ModuleStates,
    /// The configuration.
    pub(super) config: &'w Config,
    /// The host process.
    pub(super) host: &'w mut dyn Host,
    /// The current time.
    pub(super) now: Now,
    /// The position of the dataset in the replication stream, and the backlog before it.
    pub(super) replication: &'w Replication,
    /// The offset at which the propagated changes end. `None` if the running command has a change to add.
    pub(super) propagated: Option<u64>,
}

/// The result of a save in the background.
#[derive(Debug)]
pub(crate) struct FinishedSave {
    /// The file that was written for the backend. `None` for a snapshot that only replicas get.
    pub(super) save: Option<Save>,
    transfer_file: Option<TransferFile>,
    /// The error, if the save failed.
    pub(super) failure: Option<String>,
    /// How long it took to put the finished file in place under its final name.
    pub(super) taken_over_in: Micros,
}

impl FinishedSave {
    /// The file that was written for the backend. `None` for a snapshot that only replicas get.
    pub(crate) const fn save(&self) -> Option<&Save> {
        self.save.as_ref()
    }

    /// The file that was written for replicas. They can open it until this result is dropped.
    pub(crate) fn transfer_file(&self) -> Option<&Save> {
        self.transfer_file.as_ref().map(TransferFile::save)
    }

    /// The error, if the save failed.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }
}

impl std::fmt::Debug for SaveContext<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SaveContext")
            .field("now", &self.now)
            .finish_non_exhaustive()
    }
}

impl SaveContext<'_> {
    /// The options of a snapshot that begins now, with all values.
    pub(super) fn snapshot_options(&mut self) -> SnapshotOptions {
        SnapshotOptions {
            cold: ColdSnapshot::begin(self.keyspace).map(Rc::new),
            ..self.options_without_cold_values()
        }
    }

    /// The options of a checkpoint that begins now.
    pub(super) fn checkpoint_options(&mut self) -> SnapshotOptions {
        let mut options = self.options_without_cold_values();
        options.is_checkpoint = true;
        // A damaged handle would give a key another value.
        options.encoding.checksum = WriteChecksum::On;
        options
    }

    /// The options for a snapshot that begins now, as configured. The caller adds the cold values.
    fn options_without_cold_values(&mut self) -> SnapshotOptions {
        let settings = &self.config.persistence;
        let target = self.keyspace.snapshot_target(settings.rdb_format);
        SnapshotOptions {
            encoding: WriteOptions {
                compression: if settings.rdbcompression {
                    Compression::On
                } else {
                    Compression::Off
                },
                checksum: if settings.rdbchecksum {
                    WriteChecksum::On
                } else {
                    WriteChecksum::Off
                },
            },
            unix_secs: self.now.unix_secs(),
            used_memory: self
                .host
                .used_memory()
                .saturating_sub(self.keyspace.idle_memory()),
            timestamps: settings.aof_timestamp_enabled,
            checksum_lines: settings.aof_checksum,
            key_delay_us: self.config.test_aids.rdb_key_save_delay_us,
            position: self.replication.position_of(self.keyspace),
            ancestors: self.replication.known_ancestors(),
            backlog: SavedBacklog::default(),
            marker: self.replication.marker().map(ToString::to_string),
            is_emptied: false,
            origin: None,
            seed: self.keyspace.seed_to_store(self.config),
            mark: None,
            cold: None,
            key_names: if self.config.logging.hide_user_data_from_log {
                KeyNames::Hidden
            } else {
                KeyNames::Shown
            },
            is_checkpoint: false,
            format: self.keyspace.snapshot_format(target.format),
            listpacks: target.listpacks,
            parts: SnapshotParts::ALL,
            module_blocks: if settings.rdb_save_module_data {
                self.modules.blocks(self.keyspace).into()
            } else {
                Rc::default()
            },
            module_caches: if settings.rdb_save_module_data {
                Caches::new(self.modules.caches())
            } else {
                Caches::default()
            },
            module_commands: Vec::new(),
        }
    }

    pub(super) fn log(&mut self, event: LogEvent, line: &str) {
        self.host.log(event, line);
    }

    /// Logs the line `what: why` about a save that has failed.
    pub(super) fn log_failure(&mut self, what: &str, why: &str) {
        let line = format!("{what}: {why}");
        let fields = [("reason", LogValue::Text(why))];
        self.host.log_with(log_event::SAVE_FAILED, &line, &fields);
    }
}

/// The progress reporter of a blocking save. It reports nothing, and only sleeps for `rdb-key-save-delay`.
pub(super) struct BlockingReporter<'h>(pub(super) &'h mut dyn Host);

impl ProgressReporter for BlockingReporter<'_> {
    fn report_keys(&mut self, _keys: u64) {}

    fn pause(&mut self, micros: u64) {
        self.0.sleep(micros);
    }
}

impl RunningSave {
    /// Notes what has become of the file, if it is a checkpoint. Returns whether it is one.
    fn end_checkpoint_as(&self, end: CheckpointEnd) -> bool {
        matches!(&self.by, SavedBy::Slices(slices) if slices.end_checkpoint_as(end))
    }
}

impl PersistenceState {
    pub(super) fn history_mut(&mut self, purpose: SaveKind) -> &mut SaveHistory {
        match purpose {
            SaveKind::Snapshot => &mut self.snapshots,
            SaveKind::Base => &mut self.rewrites,
        }
    }

    /// Writes a snapshot and blocks the server until it is complete.
    ///
    /// # Errors
    /// Why the save failed. The error is also logged, and the previous snapshot file remains. Unlike a failed
    /// background save, this does not make the server refuse writes, because the caller gets the error.
    pub(super) fn save_blocking(&mut self, context: &mut SaveContext<'_>) -> Result<(), String> {
        debug_assert!(
            !self.is_saving_snapshot(),
            "a child is writing into the same file"
        );
        if self.is_debug_child {
            return Ok(());
        }

        let done = self.try_save_blocking(context);
        match &done {
            Ok(()) => {
                context.log(log_event::SAVE_ENDED, "DB saved on disk");
                let changes = context.keyspace.change_count();
                self.schedule.on_snapshot_saved(changes, None);
                self.record_success(SaveKind::Snapshot, context, 0);
                self.release_obsolete_checkpoint(context.keyspace);
            }
            Err(why) => {
                let line = format!("Error saving the DB: {why}");
                context.log(log_event::SAVE_FAILED, &line);
            }
        }

        self.update_restriction(context.config);
        done
    }

    /// Writes the snapshot file in this process, and lets the backend install it.
    fn try_save_blocking(&mut self, context: &mut SaveContext<'_>) -> Result<(), String> {
        self.make_room_for_save(SaveKind::Snapshot, context.config, context.host);
        // A file on a tmpfs cannot use the pages that the allocator keeps. This purges them if memory is short.
        let _headroom = Headroom::measure(context.host);
        let save = self.begin_file(SaveKind::Snapshot, context);
        let mut save = save.map_err(|error| error.to_string())?;
        // The other members would take one long sync of the whole file for a stalled disk.
        if context.replication.has_election() {
            save.sync_bytes.get_or_insert(SYNC_BYTES);
        }

        let mut options = context.snapshot_options();
        options.is_emptied = self.is_emptied(context);
        options.origin = self.origin(context);
        self.mark_file(&save, &mut options, context);
        self.report_format(context, options.format);
        let mut reporter = BlockingReporter(context.host);
        let keyspace = &mut *context.keyspace;
        let functions = context.functions;
        let written = {
            let disk = &mut *self.disk.borrow_mut();
            write_file(disk, &save, keyspace, functions, &options, &mut reporter)
        };

        if let Err(error) = written {
            self.store.abort_save(context.now, save);
            return Err(error.to_string());
        }
        match self.store.finish_save(context.now, save) {
            Poll::Ready(taken_over) => taken_over.map_err(|error| error.to_string()),
            Poll::Pending => Ok(()),
        }
    }

    /// Updates the progress of the save in the background. Returns the result once it has ended.
    pub(super) fn poll_save(&mut self, context: &mut SaveContext<'_>) -> Option<FinishedSave> {
        self.cancelled_files.remove_written();
        let Some(end) = self.poll_end(context) else {
            self.relieve_writers(context);
            return None;
        };
        let running = self.running.take()?;
        context.keyspace.set_forked(false);
        self.cancellations.on_save_ended();
        if running.standing == Standing::HoldsWriters {
            let held = context.now.monotonic.minus(running.since);
            self.writes_held_for = self.writes_held_for.plus(held);
        }

        if end == ChildEnd::Done && running.purpose() == SaveKind::Base {
            self.replay_cost.on_base_installed();
            self.note_installed_base(context);
            let is_checkpoint = running.end_checkpoint_as(CheckpointEnd::Committed);
            self.checkpoint.on_base_installed(is_checkpoint);
        }

        if running.is_in_slices() {
            // After a disk error, the remaining keys need not be captured.
            context.keyspace.end_capture();
        }

        let failure = end.failure().map(|error| error.to_string());
        if !running.is_for_replicas() {
            self.record_end(&running, &end, context);
            self.release_obsolete_checkpoint(context.keyspace);
        }
        let now = context.now.monotonic;
        let has_used_file = running.transfer_file().is_some();
        Some(FinishedSave {
            save: running.save,
            transfer_file: running.transfer_file.filter(|_| has_used_file),
            failure,
            taken_over_in: now.minus(running.written_at.unwrap_or(now)),
        })
    }

    /// Gives the writers that wait for a save in slices more room. If there is none and the disk has stalled, abandons the save. That
    /// counts as running until the disk answers, because its file is in use, and then begins again.
    fn relieve_writers(&mut self, context: &mut SaveContext<'_>) {
        let Some(running) = &mut self.running else {
            return;
        };
        let (purpose, is_for_replicas) = (running.purpose(), running.is_for_replicas());
        let is_awaited = is_for_replicas || running.is_full();
        let SavedBy::Slices(slices) = &mut running.by else {
            return;
        };

        let now = context.now.monotonic;
        let waited = slices.adapt_room(now, context.keyspace, context.host);
        self.writes_held_for = self.writes_held_for.plus(waited);

        let Some(why) = slices.abandon_if_stalled(now, context.keyspace, is_awaited) else {
            return;
        };
        if is_for_replicas {
            let line = format!("The snapshot for replicas is given up: {why}");
            context.log(log_event::REPLICA_SNAPSHOT_FAILED, &line);
            self.cancel_save(context);
        } else {
            let activity = activity_name(purpose);
            let line =
                format!("{activity} is given up, and begins again when the disk answers: {why}");
            context.log(log_event::SAVE_BEGUN_AGAIN, &line);
        }
    }

    /// Returns the result of the background save once its file has been installed or removed. `None` until then.
    fn poll_end(&mut self, context: &mut SaveContext<'_>) -> Option<ChildEnd> {
        let running = self.running.as_mut()?;
        // Two phases: the writer finishes the file (`written_at`), then the backend installs it.
        let installed = if running.written_at.is_some() {
            self.store.poll_save()
        } else {
            let (facts, end) = match &mut running.by {
                SavedBy::Child(_) => context.host.poll_child(),
                SavedBy::Slices(slices) => slices.poll(),
            };
            running.facts = facts;
            let end = end?;
            if running.standing == Standing::Ending {
                running.standing = Standing::Cancelled;
                return None;
            }
            if let ChildEnd::OutOfMemory(headroom) = end
                && running.standing == Standing::Watched
            {
                self.give_way(
                    headroom,
                    context.keyspace,
                    context.host,
                    context.now.monotonic,
                );
                return None;
            }
            let Some(save) = running.save.clone() else {
                return Some(end);
            };
            if end != ChildEnd::Done {
                self.store.abort_save(context.now, save);
                return Some(end);
            }
            running.written_at = Some(context.now.monotonic);
            // While the manifest is being replaced, a restart may or may not find this checkpoint.
            if running.end_checkpoint_as(CheckpointEnd::Possible) {
                self.checkpoint.on_installing();
            }
            self.store.finish_save(context.now, save)
        };

        match installed {
            Poll::Pending => None,
            Poll::Ready(Ok(())) => Some(ChildEnd::Done),
            Poll::Ready(Err(error)) => Some(ChildEnd::Failed(error.into())),
        }
    }

    /// Records and logs how the save of a file has ended.
    fn record_end(&mut self, running: &RunningSave, end: &ChildEnd, context: &mut SaveContext<'_>) {
        let purpose = running.purpose();
        let [_, peak_cow_bytes] = running.facts.cow_bytes;
        let history = self.history_mut(purpose);
        history.last_secs = Some(context.now.monotonic.minus(running.since).as_secs());
        history.cow_bytes = peak_cow_bytes;

        if let ChildEnd::Killed(signal) | ChildEnd::Cancelled(signal) = end {
            let line = format!("{} terminated by signal {signal}", activity_name(purpose));
            context.log(log_event::SAVE_FAILED, &line);
        }

        let failure = end.failure();
        debug_assert!(
            failure.is_some() || running.written_at.is_some(),
            "a file that the store has not taken over counts as saved"
        );
        match &failure {
            Some(why) => self.note_failed_child(purpose, end, why, context),
            None => self.note_completed_save(running, peak_cow_bytes, context),
        }

        if let Some((event, line)) = self.advance(context.now, context.config) {
            context.log(event, &line);
        }
    }

    /// Records and logs the success of a save in the background.
    fn note_completed_save(
        &mut self,
        running: &RunningSave,
        peak_cow_bytes: u64,
        context: &mut SaveContext<'_>,
    ) {
        let purpose = running.purpose();
        if purpose == SaveKind::Snapshot {
            self.schedule
                .on_snapshot_saved(running.changes, Some(self.saves_begun));
            context.log(log_event::SAVE_ENDED, "DB saved on disk");
        }

        let activity = activity_name(purpose);
        let megabytes = peak_cow_bytes >> 20;
        let used_by = match running.by {
            SavedBy::Child(_) => "by copy-on-write",
            SavedBy::Slices(_) => "for data that waited for the disk",
        };
        let line = format!("{activity}: {megabytes} MB of memory used {used_by}");
        context.log(log_event::SAVE_ENDED, &line);
        let line = format!("{activity} terminated with success");
        context.log(log_event::SAVE_ENDED, &line);
        if purpose == SaveKind::Base {
            self.note_rewrite_for_erasure(context);
            self.aof_mismatch = None;
            let line = "Background AOF rewrite finished successfully";
            context.log(log_event::SAVE_ENDED, line);
        }

        self.record_success(purpose, context, peak_cow_bytes);
    }

    /// Records and logs the failure of a save in the background. A child that SIGUSR1 has ended does not count as failed.
    fn note_failed_child(
        &mut self,
        purpose: SaveKind,
        end: &ChildEnd,
        why: &SeamError,
        context: &mut SaveContext<'_>,
    ) {
        if matches!(end, ChildEnd::Cancelled(_)) {
            return;
        }

        if !matches!(end, ChildEnd::Killed(_)) {
            let what = match purpose {
                SaveKind::Snapshot => "Background saving error",
                SaveKind::Base => "Background AOF rewrite terminated with error",
            };
            context.log_failure(what, why.message());
        }

        self.record_failure(purpose, why.clone());
        if let Some(minutes) = self.minutes_until_next_rewrite(purpose) {
            let line = format!(
                "Background AOF rewrite has repeatedly failed and triggered the limit, will retry in \
                 {minutes} minutes"
            );
            context.log(log_event::SAVE_FAILED, &line);
        }
    }

    fn record_success(&mut self, purpose: SaveKind, context: &mut SaveContext<'_>, cow_bytes: u64) {
        self.record_save(purpose, context);
        let record = self.history_mut(purpose);
        record.last_good_unix_secs = context.now.unix_secs();
        record.used_memory = context.host.used_memory();
        record.failure = None;
        record.failures_in_a_row = 0;
        record.count += 1;
        record.cow_bytes = cow_bytes;
    }

    pub(super) fn record_failure(&mut self, purpose: SaveKind, why: SeamError) {
        if purpose == SaveKind::Base {
            // A protection that has failed must not hold up replies.
            self.missing_base = None;
        }

        let record = self.history_mut(purpose);
        record.failure = Some(why);
        record.failures_in_a_row = record.failures_in_a_row.saturating_add(1);
    }

    /// Marks this process as the child forked for SCRIPT DEBUG. The files and the running save belong to the parent,
    /// so the child neither starts nor ends a save.
    pub(crate) fn become_debug_child(&mut self, keyspace: &mut Keyspace) {
        self.is_debug_child = true;
        if let Some(tier) = keyspace.tier() {
            tier.become_debug_child();
        }
        keyspace.end_capture();
        // The disk threads do not exist in the forked child, and dropping the save could wait for them. So leak it.
        std::mem::forget(self.running.take());
        std::mem::forget(std::mem::take(&mut self.cancelled_files));
    }

    /// Whether this process was forked for SCRIPT DEBUG. Its changes are discarded.
    #[must_use]
    pub(crate) const fn is_debug_child(&self) -> bool {
        self.is_debug_child
    }

    /// Warns in the server's log if the snapshot is not written in the configured `rdb-format`, because that format
    /// would lose data. Warns again only when the format changes.
    pub(super) fn report_format(&mut self, context: &mut SaveContext<'_>, format: Format) {
        self.report_idempotent_ids(context, format);

        let configured = context.config.persistence.rdb_format;
        let preferred = context.keyspace.snapshot_target(configured).format;
        let has_changed = self.reported_format.replace(format) != Some(format);
        if !has_changed || format == preferred {
            return;
        }

        let (magic, preferred_magic) = (format.magic(), preferred.magic());
        let keyword = configured.keyword();
        let what = if context.keyspace.format_for_types(preferred) == preferred {
            "the expiry times of all hash fields and set members"
        } else {
            "arrays"
        };
        let line = format!(
            "The snapshot is written as {magic}, because {preferred_magic} (rdb-format {keyword}) cannot store \
             {what}. To make a file without them for an older server, \
             use dovetail-check --convert"
        );
        context.log(log_event::SNAPSHOT_FORMAT, &line);
    }

    /// Says once that a snapshot in this `format` has idempotent ids that only Dovetail reads.
    fn report_idempotent_ids(&mut self, context: &mut SaveContext<'_>, format: Format) {
        let are_hidden = !format.has_idempotent_ids() && context.keyspace.has_idempotent_ids();
        let was_reported = std::mem::replace(&mut self.has_reported_idempotent_ids, are_hidden);
        if are_hidden && !was_reported {
            let line = format!(
                "The snapshot is written as {}, from which only Dovetail loads the idempotent IDs of streams. To keep them \
                 in Redis 8.8, set rdb-format redis88 and save again",
                format.magic()
            );
            context.log(log_event::SNAPSHOT_FORMAT, &line);
        }
    }

    /// Cancels the background save, if there is one, and removes its file.
    pub(crate) fn cancel_save(&mut self, context: &mut SaveContext<'_>) {
        if let Some(running) = self.running.take() {
            context.keyspace.set_forked(false);
            match running.by {
                SavedBy::Child(_) => context.host.kill_child(),
                SavedBy::Slices(slices) => {
                    let mut writer = slices.cancel(context.keyspace);
                    match running.transfer_file {
                        Some(file) => self
                            .cancelled_files
                            .add(writer, file, context.now.monotonic),
                        // The next save uses the same name, so the last write must have ended.
                        None => writer.cancel(),
                    }
                }
            }
            if let Some(save) = running.save {
                self.store.abort_save(context.now, save);
            }
        }
    }

    /// Kills a running snapshot because its data is obsolete, even one that is streamed to replicas.
    pub(super) fn kill_snapshot(&mut self, context: &mut SaveContext<'_>) {
        if self.is_saving_snapshot() {
            let line = "Cancelling the running snapshot, because its data are obsolete";
            context.log(log_event::SAVE_KILLED, line);
            self.cancel_save(context);
        }
    }

    /// Kills a running rewrite, because its append-only file is switched off, or belongs to a dataset that is replaced.
    pub(super) fn kill_rewrite(&mut self, context: &mut SaveContext<'_>) {
        self.schedule.take_request(SaveKind::Base);
        self.checkpoint.cancel_write_back();
        self.cancel_erasure();
        if self.is_rewriting()
            && let Some(running) = &self.running
        {
            let line = match running.by {
                SavedBy::Child(pid) => format!("Killing running AOF rewrite child: {pid}"),
                SavedBy::Slices(_) => "Cancelling the running AOF rewrite".to_owned(),
            };
            context.log(log_event::SAVE_KILLED, &line);
            self.cancel_save(context);
        }
    }
}

/// Warns once that the data can be written only for one generation of other servers.
pub(crate) fn report_listpack_form(server: &mut ServerState) {
    if server.persistence.has_reported_listpack_form || !server.keyspace.depends_on_listpack_form {
        return;
    }
    server.persistence.has_reported_listpack_form = true;

    let configured = server.config.persistence.rdb_format;
    let (readers, remedy) = match server.keyspace.target(configured).listpacks {
        ListpackForm::Current => (
            "Redis 8.8 and Valkey 9.1",
            "an older server, set rdb-format to redis7 or redis8",
        ),
        ListpackForm::Old => (
            "servers before Redis 8.8 and Valkey 9.1",
            "a newer server, set rdb-format to redis88 or valkey9",
        ),
    };
    let line = format!(
        "A value has an element of a length that old and new versions of Redis and Valkey store differently. \
         Snapshots and DUMP payloads are written for {readers}. Before you give them to {remedy}. Dovetail \
         reads both forms"
    );
    server.host.log(log_event::LISTPACK_FORM, &line);
}
