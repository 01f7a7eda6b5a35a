//! Loading the dataset at the start, for DEBUG RELOAD, and from a primary; some of it in every turn.
//!
//! Shape: [`Loading`] goes through the stored files in order. A snapshot is loaded in batches of keys
//! ([`snapshot`]), a log command by command ([`log`]). No key expires meanwhile, so that the commands of
//! the log find the same keys as when they were recorded. Clients get LOADING errors.
//! Invariant: a dataset that cannot be loaded completely is not served: the engine ends with the reason.

mod log;
mod snapshot;
mod source;

use super::persist::INTERNAL;
use super::turn::Shutdown;
use super::{CommandRunner, Engine};
use dovetail_base::{DbIndex, Now};
use dovetail_cluster::OpenSlot;
use dovetail_context::command::CmdError;
use dovetail_context::command::ctx::Reload;
use dovetail_context::command::propagation::RemovalCommand;
use dovetail_context::conn::{Conn, LOADER, SessionFlags};
use dovetail_context::persist::LoadProgress;
use dovetail_context::replication::{Ancestors, Link, Primary, ReplicationId, StreamPosition};
use dovetail_context::script::Functions;
use dovetail_dataset::keyspace::{EventClasses, KeyName, LoadCounts};
use dovetail_dataset::rdb;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::persistence::{FileRole, LogEnd, LogStart, StoredFile};
use dovetail_seam::poller::{Endpoint, SocketInfo};
use log::LogPart;
use snapshot::SnapshotPart;
pub(super) use snapshot::check_snapshot;
use source::FileSource;
use std::path::{Path, PathBuf};

/// The file that is being loaded.
enum OpenPart {
    Snapshot(Box<SnapshotPart>),
    Log(Box<LogPart>),
}

/// What follows after a slice of loading.
enum SliceEnd {
    /// The file has more data.
    More,
    /// The snapshot is complete, and the same file continues with commands.
    Then(OpenPart),
    /// The file is complete.
    Done,
}

/// The state of loading, from the first to the last file.
pub(super) struct Loading {
    parts: Vec<StoredFile>,
    /// The index of the current part, and its reader.
    index: usize,
    reading: Option<OpenPart>,
    /// Bytes of the parts that are complete.
    before: u64,
    begun: Now,
    notify: EventClasses,
    keys: u64,
    expired: u64,
    /// Expired keys that were not loaded, but that replicas may still have.
    expired_names: Vec<KeyName>,
    /// The libraries of the new dataset, if the old one is still served.
    functions: Option<Functions>,
    skipped: u64,
    commands: u64,
    failed: u64,
    /// How the last log file ends, which continues there.
    end: LogEnd,
    /// The position in a replication stream that the snapshot names.
    place: SnapshotPosition,
    /// The slots that the snapshot names as open. Only those of Valkey do.
    open_slots: Vec<OpenSlot>,
    reason: LoadReason,
    /// Loading waits for more bytes from the primary.
    needs_input: bool,
}

impl Loading {
    fn new(parts: Vec<StoredFile>, begun: Now, reason: LoadReason) -> Self {
        Self {
            parts,
            index: 0,
            reading: None,
            before: 0,
            begun,
            notify: EventClasses::default(),
            keys: 0,
            expired: 0,
            expired_names: Vec::new(),
            functions: None,
            skipped: 0,
            commands: 0,
            failed: 0,
            end: LogEnd::default(),
            place: SnapshotPosition::default(),
            open_slots: Vec::new(),
            reason,
            needs_input: false,
        }
    }

    /// Whether there is no other dataset meanwhile.
    pub(super) fn replaces_dataset(&self) -> bool {
        self.reason != LoadReason::PrimaryStream
    }

    /// Adds bytes that the primary has sent; an empty piece means that the snapshot is complete.
    pub(super) fn add_bytes(&mut self, piece: &[u8]) {
        if let Some(OpenPart::Snapshot(part)) = &mut self.reading {
            part.add_bytes(piece);
            self.needs_input = false;
        }
    }
}

/// The position in a replication stream, as far as the snapshot's header was read.
#[derive(Clone, Copy, Debug, Default)]
struct SnapshotPosition {
    id: Option<ReplicationId>,
    offset: Option<u64>,
    db: Option<u32>,
    ancestors: Ancestors,
}

impl SnapshotPosition {
    /// The position, if all its parts are known.
    fn place(self) -> Option<StreamPosition> {
        Some(StreamPosition {
            id: self.id?,
            offset: self.offset?,
            db: DbIndex(self.db?),
            ancestors: self.ancestors,
        })
    }
}

/// Why a dataset is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoadReason {
    /// The server starts. The log continues after the loaded data.
    Start,
    /// A client called DEBUG RELOAD or DEBUG LOADAOF.
    Reload,
    /// Full resync: the primary's snapshot is complete in a file, and replaces the dataset.
    PrimaryFile,
    /// Full resync: the primary's snapshot is loaded while it is received. The old dataset is replaced only
    /// when the new one is complete.
    PrimaryStream,
}

impl std::fmt::Debug for Loading {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Loading")
            .field("parts", &self.parts)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}

/// The error is a sentence for the log: why loading has failed.
type LoadResult<T> = Result<T, String>;

impl Engine {
    /// The error that ended the engine, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match &self.shutdown {
            Shutdown::Failed(why) => Some(why),
            _ => None,
        }
    }

    /// Begins to load the stored dataset when the server starts.
    pub(super) fn begin_loading(&mut self, now: Now, out: &mut Outbox) {
        let stored = match self.persist.stored() {
            Ok(stored) => stored,
            Err(error) => return self.fail_loading(error.to_string()),
        };
        for note in &stored.notes {
            self.host.log(log_event::LOAD_NOTE, note);
        }
        let mut loading = self.new_loading(now, stored.files, LoadReason::Start);
        if loading.parts.is_empty() {
            self.finish_loading(now, &mut loading, out);
            return;
        }
        match self.open_part(&mut loading) {
            Ok(()) => self.loading = Some(loading),
            Err(why) => self.fail_loading(why),
        }
    }

    /// Deletes the dataset and begins to load the primary's snapshot from a file.
    pub(super) fn begin_loading_from_primary(&mut self, now: Now, path: &Path, len: u64) {
        debug_assert!(
            self.loading.is_none(),
            "the dataset that is being loaded would be lost"
        );
        self.cancel_obsolete_save(now);
        self.flush_all();
        self.record(false);
        let part = StoredFile {
            path: path.to_path_buf(),
            name: path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            role: FileRole::Snapshot,
            len,
        };
        let mut loading = self.new_loading(now, vec![part], LoadReason::PrimaryFile);
        // If the file cannot be opened, loading the first slice tries again and reports the error.
        drop(self.open_part(&mut loading));
        self.persist.disk().borrow_mut().start_removal(path);
        self.loading = Some(loading);
    }

    /// Ends a running save, because the primary's dataset replaces that of this server. A save in slices would keep the
    /// old one in memory, beside the new one.
    fn cancel_obsolete_save(&mut self, now: Now) {
        self.as_internal(now, |runner| {
            let (persist, mut context) = runner.ctx.save_context();
            persist.kill_snapshot(&mut context);
            persist.kill_rewrite(&mut context);
        });
    }

    /// The options for reading the primary's snapshot while it is received. The receiver verifies its checksum
    /// when it is complete.
    pub(super) fn receiving_options(&self) -> rdb::ReadOptions {
        rdb::ReadOptions {
            verify: rdb::VerifyChecksum::No,
            ..self.rules()
        }
    }

    /// Begins to load the primary's snapshot while it is received, beside the old dataset. Returns false if
    /// that is not possible.
    pub(super) fn begin_async_loading(&mut self, now: Now, len: u64) -> bool {
        let Some(reader) = rdb::PushReader::new(self.receiving_options()) else {
            return false;
        };
        debug_assert!(
            self.loading.is_none(),
            "two datasets would be loaded into the same place"
        );
        self.keyspace.begin_async_load();
        let part = StoredFile {
            path: PathBuf::new(),
            name: "the snapshot of MASTER".to_owned(),
            role: FileRole::Snapshot,
            len,
        };
        let mut loading = Loading::new(vec![part], now, LoadReason::PrimaryStream);
        loading.functions = Some(self.scripts.functions.successor());
        let part = SnapshotPart::arriving(reader);
        loading.reading = Some(OpenPart::Snapshot(Box::new(part)));
        self.loading = Some(Box::new(loading));
        true
    }

    /// Whether there is no dataset to serve because it is being loaded.
    pub(super) fn is_loading(&self) -> bool {
        self.loading
            .as_deref()
            .is_some_and(Loading::replaces_dataset)
    }

    /// Whether loading can continue at once, without more bytes from the primary.
    pub(super) fn has_data_to_load(&self) -> bool {
        let loading = self.loading.as_deref();
        loading.is_some_and(|loading| !loading.needs_input)
    }

    /// Whether the primary's snapshot was received completely.
    fn has_whole_snapshot(&self) -> bool {
        let primary = self.replication.primary.as_deref();
        primary.is_some_and(|primary| matches!(primary.link, Link::Loading(..)))
    }

    /// Drops a half-loaded snapshot of the primary. The old dataset stays.
    fn cancel_async_loading(&mut self) {
        if self.loading.is_some() && !self.is_loading() {
            self.loading = None;
            self.keyspace.abort_async_load();
            self.persist.set_async_loading(false, &self.config);
        }
    }

    fn flush_all(&mut self) {
        for db in 0..self.keyspace.count() {
            self.keyspace.flush(DbIndex(u32::try_from(db).unwrap_or(0)));
        }
        self.scripts.functions.flush();
    }

    fn new_loading(
        &mut self,
        now: Now,
        parts: Vec<StoredFile>,
        reason: LoadReason,
    ) -> Box<Loading> {
        let total = parts.iter().map(|part| part.len).sum();
        let load = LoadProgress {
            since_unix_secs: now.unix_secs(),
            since: now.monotonic,
            total,
            loaded: 0,
        };
        self.persist.set_loading(Some(load), &self.config);
        self.keyspace.suspend_expiry(true);
        let notify = self.keyspace.set_notify(EventClasses::NONE);
        let here = Endpoint::Unix(String::new());
        let socket_info = SocketInfo {
            peer: here.clone(),
            local: here,
            descriptor: -1,
        };
        debug_assert!(
            self.clients.get(LOADER).is_none(),
            "one dataset is loaded at a time"
        );
        let conn = Conn::new(LOADER, 0, socket_info, now.monotonic);
        self.clients.add_detached(Box::new(conn));
        let mut loading = Loading::new(parts, now, reason);
        loading.notify = notify;
        Box::new(loading)
    }

    /// Opens the current part.
    fn open_part(&mut self, loading: &mut Loading) -> LoadResult<()> {
        let part = &loading.parts[loading.index];
        if part.role == FileRole::Base && part.len == 0 && part.name.ends_with(".rdb") {
            return Err(format!(
                "{} is damaged at byte 0: it is empty, but must contain a snapshot",
                part.name
            ));
        }
        let mut source = FileSource::open(self.persist.disk(), &part.path)?;
        let is_snapshot = match part.role {
            FileRole::Snapshot => true,
            FileRole::Increment => false,
            FileRole::Base => source.begins_with_snapshot()?,
        };
        loading.reading = Some(if is_snapshot {
            let rules = self.rules();
            OpenPart::Snapshot(Box::new(SnapshotPart::new(source, rules)))
        } else {
            let limit = self.config.limits.proto_max_bulk_len;
            let reader = log::reader_of(part, 0, limit);
            OpenPart::Log(Box::new(LogPart::new(source, reader, &[])))
        });
        Ok(())
    }

    fn rules(&self) -> rdb::ReadOptions {
        rdb::ReadOptions {
            limits: dovetail_dataset::value::restore::Limits::of(
                &self.config.encodings,
                self.keyspace.hasher(),
            ),
            verify: match self.config.persistence.rdbchecksum {
                true => self.persist.verify_checksums,
                false => rdb::VerifyChecksum::No,
            },
            versions: self.config.persistence.rdb_version_check,
            batch: match self.config.test_aids.key_load_delay_us {
                0 => snapshot::KEYS_PER_BATCH,
                // One key at a time, so that clients get replies between the delays.
                _ => 1,
            },
        }
    }

    /// Loads some more of the dataset in this turn.
    pub(super) fn continue_loading(&mut self, now: Now, out: &mut Outbox) {
        self.load_received_file(now);
        if self.loading.is_none() {
            return;
        }
        let primary = self.replication.primary.as_deref();
        if !primary.is_some_and(Primary::is_syncing) {
            self.cancel_async_loading();
        }
        let Some(mut loading) = self.loading.take() else {
            return;
        };
        let done = self.load_slice(now, &mut loading);
        let is_early = loading.reason == LoadReason::PrimaryStream && !self.has_whole_snapshot();
        match done {
            Ok(true) if is_early => {
                self.loading = Some(loading);
                self.fail_loading_from_primary(now, "it has more data after its end", out);
            }
            Ok(true) => self.finish_loading(now, &mut loading, out),
            Ok(false) => self.loading = Some(loading),
            Err(why) if loading.reason == LoadReason::PrimaryFile => {
                self.reset_after_loading(&loading);
                self.flush_all();
                self.fail_loading_from_primary(now, &why, out);
            }
            Err(why) if loading.reason == LoadReason::PrimaryStream => {
                self.loading = Some(loading);
                self.fail_loading_from_primary(now, &why, out);
            }
            Err(why) => self.fail_loading(why),
        }
    }

    /// Loads some of the current part, and opens the next part when that is complete. Returns whether all
    /// parts are loaded.
    fn load_slice(&mut self, now: Now, loading: &mut Loading) -> LoadResult<bool> {
        let budget = u64::from(self.config.test_aids.loading_process_events_interval_bytes);
        if loading.reading.is_none() {
            self.open_part(loading)?;
        }
        let Some(mut reading) = loading.reading.take() else {
            return Ok(true);
        };
        let (slice, offset) = match &mut reading {
            OpenPart::Snapshot(part) => (self.load_keys(loading, part, budget)?, part.offset()),
            OpenPart::Log(part) => (
                self.load_commands(now, loading, part, budget)?,
                part.offset(),
            ),
        };
        if let Some(load) = &mut self.persist.load {
            debug_assert!(
                load.loaded <= loading.before + offset,
                "loading goes back in {}",
                loading.parts[loading.index].name
            );
            load.loaded = loading.before + offset;
            if loading.reason == LoadReason::Start {
                self.host.on_loading(load.loaded, load.total);
            }
        }
        match slice {
            SliceEnd::More => loading.reading = Some(reading),
            SliceEnd::Then(next) => loading.reading = Some(next),
            SliceEnd::Done => {
                self.log_loaded_part(now, loading);
                loading.before += loading.parts[loading.index].len;
                loading.index += 1;
                if loading.index == loading.parts.len() {
                    return Ok(true);
                }
                self.open_part(loading)?;
            }
        }
        Ok(false)
    }

    fn log_loaded_part(&mut self, now: Now, loading: &Loading) {
        let part = &loading.parts[loading.index];
        let what = match part.role {
            FileRole::Snapshot => return,
            FileRole::Base => "base",
            FileRole::Increment => "incr",
        };
        let secs = seconds(now, loading.begun);
        let line = format!("DB loaded from {what} file {}: {secs} seconds", part.name);
        self.host.log(log_event::LOAD_PROGRESS, &line);
    }

    fn finish_loading(&mut self, now: Now, loading: &mut Loading, out: &mut Outbox) {
        self.end_loading(now, loading);
        let db = DbIndex(loading.place.db.unwrap_or(0));
        match loading.reason {
            LoadReason::Start => {}
            LoadReason::Reload => return,
            LoadReason::PrimaryFile => {
                return self.end_loading_from_primary(now, db, &loading.open_slots, out);
            }
            LoadReason::PrimaryStream => {
                self.cancel_obsolete_save(now);
                self.keyspace.finish_async_load();
                if let Some(functions) = loading.functions.take() {
                    self.scripts.functions = functions;
                }
                self.persist.set_async_loading(false, &self.config);
                return self.end_loading_from_primary(now, db, &loading.open_slots, out);
            }
        }
        let log_place = self.persist.take_log_position(&loading.parts, &self.config);
        let log_place = log_place.filter(|_| loading.failed == 0);
        let begun = self.persist.begin(
            now,
            self.propagation.end_offset(),
            LogStart::Loaded(loading.end),
            self.keyspace.change_count(),
        );
        if let Err(error) = begun {
            return self.fail_loading(error.to_string());
        }
        // The position that a snapshot names is valid only if no log follows it: the log's changes are not
        // in that replication stream.
        let is_alone =
            matches!(loading.parts.as_slice(), [part] if part.role == FileRole::Snapshot);
        let place = loading.place.place().filter(|_| is_alone).or(log_place);
        let has_log = !is_alone && !loading.parts.is_empty();
        self.begin_role(now, place, has_log, out);
        self.record_expired(loading);
        self.host.on_ready(&self.config);
    }

    /// Records a DEL for each expired key that was not loaded. Only now changes are recorded again.
    fn record_expired(&mut self, loading: &Loading) {
        if self.propagation.is_recording() {
            let by = RemovalCommand::of(self.config.memory.lazyfree_lazy_expire);
            for (db, key) in &loading.expired_names {
                self.propagation.record_removal(*db, key, by);
            }
        }
    }

    /// Logs what was loaded, and returns to normal operation.
    fn end_loading(&mut self, now: Now, loading: &Loading) {
        debug_assert_eq!(
            loading.index,
            loading.parts.len(),
            "a part of the dataset was not loaded"
        );
        let secs = seconds(now, loading.begun);
        let mut lines = Vec::new();
        if loading.failed > 0 {
            let (failed, commands) = (loading.failed, loading.commands);
            lines.push((
                log_event::LOAD_COMMAND_FAILED,
                format!(
                    "{failed} of {commands} commands of the append only file ended with an error. They may \
                     have failed in the same way before, or a script has kept earlier changes out of the \
                     file (redis.set_repl)"
                ),
            ));
        }
        if loading.skipped > 0 {
            let line = format!("empty keys skipped: {}", loading.skipped);
            lines.push((log_event::LOAD_PART_SKIPPED, line));
        }
        let is_log = |part: &StoredFile| part.role != FileRole::Snapshot;
        if let Some(first) = loading.parts.first()
            && loading.reason != LoadReason::PrimaryStream
        {
            let from = if is_log(first) {
                "append only file"
            } else {
                "disk"
            };
            let line = format!("DB loaded from {from}: {secs} seconds");
            lines.push((log_event::LOADED, line));
        }
        for (event, line) in lines {
            self.host.log(event, &line);
        }
        self.persist.last_load = LoadCounts {
            loaded: loading.keys,
            expired: loading.expired,
            ..LoadCounts::default()
        };
        self.reset_after_loading(loading);
    }

    fn reset_after_loading(&mut self, loading: &Loading) {
        self.loading = None;
        if loading.reason == LoadReason::PrimaryStream {
            return;
        }
        drop(self.clients.remove(LOADER));
        self.keyspace.reset_lookup_counts();
        self.keyspace.set_notify(loading.notify);
        self.keyspace.suspend_expiry(false);
        self.persist.set_loading(None, &self.config);
    }

    fn fail_loading(&mut self, why: String) {
        self.loading = None;
        let why = format!("Fatal error loading the DB, exiting: {why}");
        self.shutdown = Shutdown::Failed(why);
    }

    /// Whether DEBUG RELOAD or DEBUG LOADAOF waits to be run, and may run now.
    pub(super) fn may_reload(&self) -> bool {
        self.reload.is_some() && !self.clients.are_writes_paused()
    }

    /// Runs DEBUG RELOAD or DEBUG LOADAOF at the end of the turn, and replies.
    pub(super) fn run_requested_reload(&mut self, now: Now, out: &mut Outbox) {
        if !self.may_reload() {
            return;
        }
        let Some((reload, conn)) = self.reload.take() else {
            return;
        };
        self.propagate_changes(now, out);
        let done = self.try_reload(now, reload);
        if self.failure().is_some() {
            return;
        }
        if self.clients.conn_to_write_to(conn).is_some() {
            let mut output = self.take_output(conn);
            let mut runner = self.runner_for(now, conn, &mut output);
            match done {
                Ok(()) => runner.ctx.reply.ok(),
                Err(why) => runner.reply_with_error(&CmdError::text(format!("ERR {why}"))),
            }
            self.return_output(conn, output);
        }
        self.clients.unblock(conn, now.monotonic);
        self.resume_client(now, conn, out);
    }

    /// Loads the whole dataset again, at once. The changes are not recorded, because they were before.
    fn try_reload(&mut self, now: Now, reload: Reload) -> Result<(), String> {
        if self.loading.is_some() {
            return Err("the dataset of the master is being loaded".to_owned());
        }
        if reload.save_first {
            let mut unused = ReplyBuf::new();
            let mut runner = self.runner_for(now, INTERNAL, &mut unused);
            let (persist, mut context) = runner.ctx.save_context();
            // A child that saves now would write into the same file.
            persist.kill_snapshot(&mut context);
            persist.save_blocking(&mut context)?;
        }
        let parts = if reload.from_log {
            let stored = self.persist.stored_log(&self.config);
            let stored = stored.map_err(|error| error.to_string())?;
            stored.files
        } else {
            self.persist.snapshot_part(&self.config)?
        };
        self.flush_all();
        let is_recording = self.propagation.is_recording();
        self.record(false);
        let mut loading = self.new_loading(now, parts, LoadReason::Reload);
        if !loading.parts.is_empty() {
            let mut done = self.open_part(&mut loading).map(|()| false);
            while done == Ok(false) {
                done = self.load_slice(now, &mut loading);
            }
            if let Err(why) = done {
                self.fail_loading(why.clone());
                return Err(why);
            }
        }
        self.end_loading(now, &loading);
        self.persist.mark_saved(self.keyspace.change_count());
        self.record(is_recording);
        self.record_expired(&loading);
        Ok(())
    }
}

impl CommandRunner<'_> {
    /// Blocks the client until the dataset was loaded again, at the end of this turn.
    pub(super) fn request_reload(&mut self, reload: Reload) {
        if self.reload.is_some() || !self.ctx.may_block() {
            let text = "ERR the dataset cannot be reloaded inside a transaction or script, or twice at once";
            self.reply_with_error(&CmdError::fixed(text));
            return;
        }
        let conn = self.ctx.conn;
        let session = self.ctx.session();
        debug_assert!(
            !session.flags.intersects(SessionFlags::WAITING),
            "a client that waits already would be counted as blocked twice"
        );
        session.flags.set(SessionFlags::BLOCKED);
        self.ctx.clients.blocked += 1;
        *self.reload = Some((reload, conn));
    }
}

/// The seconds since `begun`, for log lines.
fn seconds(now: Now, begun: Now) -> String {
    let millis = now.monotonic.minus(begun.monotonic).as_millis();
    format!("{}.{:03}", millis / 1000, millis % 1000)
}
