//! Loading the dataset at the start, for DEBUG RELOAD, and from a primary; some of it in every iteration.
//!
//! Shape: [`Loading`] goes through the stored files in order. A snapshot is loaded in batches of keys
//! ([`snapshot`]), an AOF command by command ([`aof`]). No key expires meanwhile, so that the commands of
//! the AOF find the same keys as when they were propagated. Clients get LOADING errors.
//! Invariant: a dataset that cannot be loaded completely is not served: the engine ends with the reason.

mod aof;
mod aof_tail;
pub(super) mod author;
pub(crate) mod end;
mod failures;
mod opaque;
pub(super) mod reload;
pub(crate) mod snapshot;
pub(super) mod source;
mod spilling;

use super::bgsave::save_context;
use super::received_snapshot::ReceivedSnapshot;
use super::seed::ReceivedSeed;
use super::state::{LoadProgress, PersistenceState, snapshot_file};
use crate::admin::InfoFields;
use crate::before_sleep::{Due, Trigger};
use crate::client::Conn;
use crate::cluster::SlotStates;
use crate::memory::{free_all_now, has_memory_to_free, is_worth_waiting_for};
use crate::replication::{
    Ancestors, PrimaryConn, Replication, ReplicationId, StreamLoader, StreamPosition, Upstream,
};
use crate::server_state::ServerState;
use crate::tiering::{ReadAhead, is_store_refusing};
use crate::{AT_ONCE, NEVER};
use aof::{AofPart, load_commands};
use author::Evidence;
use dovetail_aof::names::BaseFormat;
use dovetail_base::ids::LOADER;
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_command::module;
use dovetail_config::Config;
use dovetail_dataset::keyspace::cold::CheckpointLoad;
use dovetail_dataset::keyspace::{EventClasses, KeyName, LoadCounts};
use dovetail_dataset::rdb;
use dovetail_dataset::value::module::StoredType;
use dovetail_lua::Functions;
use dovetail_quorum::Marker;
use dovetail_seam::error::SeamError;
use dovetail_seam::host::Headroom;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{AofEnd, FileRole, StoredFile};
use end::{abandon_resync, drop_second_dataset, fail_loading, finish_loading};
use failures::Failures;
use reload::{Reload, may_reload};
use snapshot::{KEYS_PER_BATCH, SnapshotPart, end_snapshot, load_keys};
use source::FileSource;
use spilling::Spilling;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// What commands can see of the running load, and of earlier ones.
#[derive(Debug, Default)]
pub(super) struct LoadState {
    /// Progress of loading, while the server loads its dataset.
    progress: Option<LoadProgress>,
    /// Whether another dataset is being loaded while the old one is served.
    is_async_loading: bool,
    /// A DEBUG RELOAD or DEBUG LOADAOF that runs at the end of the iteration, and its client.
    requested_reload: Option<(Reload, ConnId)>,
    /// How many keys the last load has stored, and how many it found expired, for INFO.
    last_load: LoadCounts,
    has_loaded_history: bool,
    redis_of_snapshot: Option<(u64, u64)>,
    /// Who may have written the commands of the AOF that is being loaded.
    evidence: Evidence,
}

impl LoadState {
    /// Whether the files at the start had keys or changes, or said that all keys were deleted.
    pub(super) const fn has_loaded_history(&self) -> bool {
        self.has_loaded_history
    }

    /// Writes the fields of INFO about the last load.
    pub(super) fn write_info(&self, out: &mut InfoFields) {
        out.put("rdb_last_load_keys_expired", self.last_load.expired);
        out.put("rdb_last_load_keys_loaded", self.last_load.loaded);
    }
}

impl PersistenceState {
    /// What the AOF that is being loaded has shown about its authors.
    const fn evidence(&mut self) -> &mut Evidence {
        &mut self.load.evidence
    }

    /// Sets the progress of loading. `None` when it has ended.
    fn set_loading(&mut self, load: Option<LoadProgress>, config: &Config) {
        self.load.progress = load;
        self.update_restriction(config);
    }

    /// Sets whether a dataset is being loaded while the old one is served.
    pub(crate) fn set_async_loading(&mut self, is_loading: bool, config: &Config) {
        self.load.is_async_loading = is_loading;
        self.update_restriction(config);
    }

    /// Whether the dataset is being loaded, so that there is none to serve.
    #[inline]
    pub(crate) const fn is_loading(&self) -> bool {
        self.load.progress.is_some()
    }

    /// The progress of that load.
    pub(crate) const fn load(&self) -> Option<&LoadProgress> {
        self.load.progress.as_ref()
    }

    /// Whether another dataset is being loaded while the old one is served.
    pub(crate) const fn is_async_loading(&self) -> bool {
        self.load.is_async_loading
    }

    /// The major and minor version of Redis, if it has written the last snapshot that was loaded.
    pub(crate) const fn redis_of_snapshot(&self) -> Option<(u64, u64)> {
        self.load.redis_of_snapshot
    }

    /// The client that waits for DEBUG RELOAD or DEBUG LOADAOF.
    pub(crate) fn reloading_client(&self) -> Option<ConnId> {
        self.load.requested_reload.map(|(_, conn)| conn)
    }
}

/// The file that is being loaded.
enum OpenPart {
    Snapshot(SnapshotPart),
    Log(Box<AofPart>),
}

/// The state of loading, from the first to the last file.
#[derive(Default)]
struct Loading {
    parts: Vec<StoredFile>,
    /// The index of the file that is being loaded, and its reader.
    index: usize,
    reading: Option<OpenPart>,
    /// The total bytes of the files that are loaded completely.
    before: u64,
    begun: Micros,
    /// The classes of keyspace notifications that are turned on again after loading.
    notify: EventClasses,
    keys: u64,
    expired: u64,
    /// Expired keys that were not loaded, but that replicas may still have.
    expired_names: Vec<KeyName>,
    /// The function libraries of the new dataset, kept apart while the old dataset is still served.
    functions: Option<Functions>,
    /// The data that modules have written beside the keys, until the snapshot is complete.
    module_blocks: Vec<rdb::ModuleBlock>,
    module_caches: Vec<module::CachePart>,
    /// The number of keys for each type that this server keeps as opaque bytes.
    carried: BTreeMap<StoredType, u64>,
    /// The number of empty keys that were skipped.
    skipped: u64,
    /// How many commands of the AOF have run.
    commands: u64,
    failures: Failures,
    /// Whether a repair has discarded values of the checkpoint.
    has_losses: bool,
    /// Set if `aof-load-corrupt-tail-max-size` has dropped the end of the AOF.
    has_dropped_tail: bool,
    /// Set if the base file or the snapshot says that it is empty because its keys were deleted.
    is_emptied: bool,
    /// The end of the last AOF file, where new records are appended.
    end: AofEnd,
    /// The replication id and offset that the snapshot's header states.
    position: SnapshotPosition,
    /// The last marker of a linearizable shard that was read.
    marker: Option<Marker>,
    /// The replication position and the backlog, if the files describe them.
    stream: StreamLoader,
    slot_states: SlotStates,
    reason: LoadReason,
    /// Loading has not begun, because the memory of deleted data is not free yet.
    awaits_lazy_free: bool,
    /// Loading waits for more bytes from the primary.
    needs_input: bool,
    /// Loading waits until the store for cold values takes values again.
    needs_room: bool,
    spilling: Spilling,
    /// Fetches the cold values for the commands of the AOF.
    ahead: ReadAhead,
    /// Set while a checkpoint is loaded.
    checkpoint: Option<CheckpointLoad>,
    /// The primary's snapshot, if the AOF needs it as its base.
    base: Option<ReceivedSnapshot>,
}

impl Loading {
    /// The file that is being loaded.
    fn file(&self) -> &StoredFile {
        &self.parts[self.index]
    }

    /// Whether no file follows the one that is being loaded.
    const fn is_at_last_file(&self) -> bool {
        self.index + 1 == self.parts.len()
    }

    /// Whether the data come from this server's own files, and not from its primary.
    const fn is_own(&self) -> bool {
        matches!(self.reason, LoadReason::Start | LoadReason::Reload)
    }

    /// Whether the snapshot is loaded while the primary sends it.
    fn is_arriving(&self) -> bool {
        matches!(&self.reading, Some(OpenPart::Snapshot(part)) if part.is_arriving())
    }
}

/// The fields of a snapshot's header that give its position in a replication stream, as far as they have been read.
#[derive(Clone, Copy, Debug, Default)]
struct SnapshotPosition {
    id: Option<ReplicationId>,
    offset: Option<u64>,
    last_change: Option<u64>,
    db: Option<u32>,
    ancestors: Ancestors,
    has_own_changes: bool,
}

impl SnapshotPosition {
    /// The position in the replication stream, if the header had all its fields.
    fn in_stream(self) -> Option<StreamPosition> {
        let offset = self.offset?;
        Some(StreamPosition {
            id: self.id?,
            offset,
            last_change: self.last_change.map_or(offset, |last| last.min(offset)),
            db: DbIndex(self.db?),
            ancestors: self.ancestors,
            has_own_changes: self.has_own_changes,
        })
    }
}

/// Why a dataset is loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LoadReason {
    /// The server starts. The AOF continues after the loaded data.
    #[default]
    Start,
    /// A client called DEBUG RELOAD or DEBUG LOADAOF.
    Reload,
    /// Full resync: the old dataset is deleted first. The primary's snapshot is complete in a file, or is loaded while it
    /// is received (`repl-diskless-load flushdb`).
    ResyncInPlace,
    /// Full resync: the primary's snapshot is loaded while it is received. The old dataset is replaced only
    /// when the new one is complete.
    ResyncBeside,
}

/// The result of a step of loading. An error is a sentence for the server's log.
type LoadResult<T> = Result<T, String>;

/// The result of loading. Replication uses it to decide how to continue.
#[derive(Debug)]
pub(crate) enum Loaded {
    /// The server has loaded its stored dataset.
    Stored {
        /// The position in a replication stream that the dataset belongs to, if that is known.
        position: Option<Box<StreamPosition>>,
        /// The dataset was loaded from the AOF, not only from a snapshot.
        has_aof: bool,
        /// The files may lack writes that a replica has: they were blank, or their damaged end was dropped.
        may_lack_writes: bool,
        /// The data may come from a primary, even if their position is unknown.
        may_have_followed: bool,
        /// Expired keys that were not loaded, but that replicas may still have.
        expired: Vec<KeyName>,
        /// The last marker, if the dataset is that of a linearizable shard.
        marker: Option<Marker>,
    },
    /// The snapshot of the primary is the dataset now.
    Snapshot {
        /// The database that is selected in the replication stream after the snapshot.
        db: DbIndex,
        /// The slot migrations that the snapshot lists: the open slots, and the running task.
        slot_states: SlotStates,
        /// The marker, if the snapshot is that of a linearizable shard.
        marker: Option<Marker>,
        /// The part of the primary's backlog that the snapshot contains.
        stream: Box<StreamLoader>,
        /// The snapshot, if it was kept for the AOF.
        base: Option<ReceivedSnapshot>,
    },
    /// The snapshot of the primary cannot be loaded.
    BadSnapshot {
        why: String,
        /// The old dataset is still there.
        keeps_dataset: bool,
    },
}

/// Loads one dataset at a time.
#[derive(Default)]
pub(crate) struct Loader {
    loading: Option<Box<Loading>>,
}

impl Loader {
    /// Begins to load the stored dataset when the server starts. If nothing is stored, loading ends at once.
    pub(crate) fn begin_loading(&mut self, server: &mut ServerState) -> Option<Loaded> {
        let limits = server.keyspace.limits(&server.config.encodings);
        let stored = server.persistence.stored_at_start(limits, &server.config);
        let stored = match stored {
            Ok(stored) => stored,
            Err(why) => {
                fail_loading(&mut server.shutdown, &why);
                return None;
            }
        };
        for note in &stored.notes {
            server.host.log(log_event::LOAD_NOTE, note);
        }

        let mut loading = new_loading(server, stored.files, LoadReason::Start);
        if loading.parts.is_empty() {
            return finish_loading(server, *loading);
        }
        match open_part(server, &mut loading) {
            Ok(()) => self.loading = Some(loading),
            Err(why) => fail_loading(&mut server.shutdown, &why),
        }
        None
    }

    /// Deletes the dataset and begins to load the primary's snapshot from a file.
    pub(crate) fn begin_loading_from_primary(
        &mut self,
        server: &mut ServerState,
        file: ReceivedSnapshot,
        len: u64,
    ) {
        cancel_obsolete_save(server);
        let part = snapshot_file(file.path().to_path_buf(), len);
        let mut loading = self.replace_dataset(server, part);
        // If the file cannot be opened, loading the first slice tries again and reports the error.
        drop(open_part(server, &mut loading));
        loading.base = ReceivedSnapshot::is_wanted_as_base(server).then_some(file);
        self.loading = Some(loading);
    }

    /// Gives the files of the primary's `seed` to the store, deletes the dataset, and begins to load the keys.
    ///
    /// # Errors
    /// When the store refuses the files. The dataset stays.
    pub(crate) fn begin_loading_seed(
        &mut self,
        server: &mut ServerState,
        seed: &ReceivedSeed,
    ) -> Result<(), SeamError> {
        cancel_obsolete_save(server);
        let (file, source) = seed.import(server)?;

        let mut loading = self.replace_dataset(server, file);
        loading.checkpoint = CheckpointLoad::begin(&server.keyspace);
        let part = SnapshotPart::of_checkpoint(source, server);
        loading.reading = Some(OpenPart::Snapshot(part));
        self.loading = Some(loading);
        Ok(())
    }

    /// Deletes the dataset, and prepares to load the primary's `file` in its place.
    fn replace_dataset(&self, server: &mut ServerState, file: StoredFile) -> Box<Loading> {
        debug_assert!(
            self.loading.is_none(),
            "the dataset that is being loaded would be lost"
        );
        flush_all(server);
        server.set_recording(false);

        let mut loading = new_loading(server, vec![file], LoadReason::ResyncInPlace);
        loading.awaits_lazy_free = is_worth_waiting_for(&server.keyspace, &*server.host);
        if !loading.awaits_lazy_free {
            free_all_now(&mut server.keyspace, &mut *server.host);
        }
        loading
    }

    /// Deletes the dataset, so that the snapshot of [`Self::begin_async_loading`] is loaded in its place and not beside it.
    /// Call it before the first [`Self::tick`].
    pub(crate) fn continue_in_place(&mut self, server: &mut ServerState) {
        let Some(beside) = self.loading.take() else {
            return;
        };
        drop_second_dataset(server);
        cancel_obsolete_save(server);

        let mut loading = self.replace_dataset(server, beside.file().clone());
        loading.reading = beside.reading;
        loading.base = beside.base;
        self.loading = Some(loading);
    }

    /// Begins to load the primary's snapshot while it is received, beside the old dataset. Returns false if
    /// that is not possible.
    pub(crate) fn begin_async_loading(&mut self, server: &mut ServerState, len: u64) -> bool {
        let Some(reader) =
            rdb::PushReader::paging_to(server.keyspace.tier(), receiving_options(server))
        else {
            return false;
        };
        debug_assert!(
            self.loading.is_none(),
            "two datasets would be loaded into the same place"
        );

        server.keyspace.begin_async_load();
        server.is_loading_beside = true;
        let part = StoredFile {
            name: "the snapshot of MASTER".to_owned(),
            ..snapshot_file(PathBuf::new(), len)
        };
        // The resync does not depend on this file. If the disk has a fault, the rewrite after the resync reports it.
        let base = ReceivedSnapshot::is_wanted_as_base(server)
            .then(|| ReceivedSnapshot::create(server).ok())
            .flatten();
        self.loading = Some(Box::new(Loading {
            parts: vec![part],
            reading: Some(OpenPart::Snapshot(SnapshotPart::arriving(reader))),
            begun: server.now.monotonic,
            functions: Some(server.scripts.functions.successor()),
            stream: StreamLoader::new(&server.replication),
            reason: LoadReason::ResyncBeside,
            base,
            ..Loading::default()
        }));
        true
    }

    /// Adds bytes that the primary has sent; an empty piece means that the snapshot is complete.
    pub(crate) fn add_bytes(&mut self, piece: &[u8]) {
        if let Some(loading) = &mut self.loading
            && let Some(OpenPart::Snapshot(part)) = &mut loading.reading
        {
            part.add_bytes(piece);
            loading.needs_input = false;
            let has_failed =
                |file: &mut ReceivedSnapshot| file.append(piece, &mut || false).is_err();
            loading.base.take_if(has_failed);
        }
    }

    /// When [`Self::tick`] must run next. Not while loading waits for bytes from the primary, for the cold store, or for
    /// the lazyfree thread.
    pub(crate) fn due(&self, server: &ServerState) -> Due {
        let can_go_on = self.loading.as_ref().is_some_and(|loading| {
            let lacks_room = loading.needs_room && is_store_refusing(&server.keyspace);
            let awaits_thread = loading.awaits_lazy_free && server.host.lazy_free_pending() > 0;
            let awaits_values = loading.ahead.is_waiting(&server.keyspace);
            !(loading.needs_input || lacks_room || awaits_thread || awaits_values)
        });
        let deadline = if can_go_on || may_reload(&server.persistence, &server.clients) {
            AT_ONCE
        } else {
            NEVER
        };
        // The lazyfree thread can finish at any time.
        Due::only_at(deadline).and_after(Trigger::Request, server.is_loading())
    }

    /// Whether bytes of the primary's snapshot have arrived that are not loaded yet.
    pub(crate) fn is_behind(&self) -> bool {
        self.loading
            .as_ref()
            .is_some_and(|loading| !loading.needs_input)
    }

    /// Asserts that the loading flags of the `ServerState` match the state of this loader.
    pub(crate) fn check(&self, server: &ServerState) {
        let is_beside = self
            .loading
            .as_ref()
            .map(|loading| loading.reason == LoadReason::ResyncBeside);
        assert_eq!(
            server.is_loading(),
            is_beside == Some(false),
            "whether clients get the error LOADING"
        );
        assert_eq!(
            server.is_loading_beside,
            is_beside == Some(true),
            "whether a second dataset is being loaded"
        );
    }

    /// Loads some more of the dataset. Returns the result if loading is over and the server goes on.
    pub(crate) fn tick(&mut self, server: &mut ServerState) -> Option<Loaded> {
        let mut loading = self.loading.take()?;
        let is_arriving = loading.is_arriving();
        if is_arriving && !(server.replication.primary()).is_some_and(Upstream::is_syncing) {
            abandon_resync(server, &mut loading);
            return None;
        }

        // Tables and values that grow while they are loaded leave their old blocks behind. This purges them if memory is short.
        let _headroom = Headroom::measure(&mut *server.host);
        let why = match load_slice(server, &mut loading) {
            Ok(false) => {
                self.loading = Some(loading);
                return None;
            }
            Ok(true) if is_arriving && !has_whole_snapshot(&server.replication) => {
                "it has more data after its end".to_owned()
            }
            Ok(true) => return finish_loading(server, *loading),
            Err(why) => why,
        };

        // Loading has failed. A replica can ask for another snapshot, but bad local files end the
        // process.
        if loading.is_own() {
            fail_loading(&mut server.shutdown, &why);
            return None;
        }
        abandon_resync(server, &mut loading);
        Some(Loaded::BadSnapshot {
            why,
            keeps_dataset: loading.reason == LoadReason::ResyncBeside,
        })
    }
}

/// Cancels a running save, because the primary's dataset is about to replace this one. A save without a child would
/// keep the old dataset in memory beside the new one.
fn cancel_obsolete_save(server: &mut ServerState) {
    let mut ctx = server.ctx();
    let (persistence, mut context) = save_context(&mut ctx);
    persistence.kill_snapshot(&mut context);
    persistence.kill_rewrite(&mut context);
}

/// The options for reading the primary's snapshot while it is received. The receiver verifies its checksum
/// when it is complete.
pub(crate) fn receiving_options(server: &ServerState) -> rdb::ReadOptions {
    rdb::ReadOptions {
        verify: rdb::VerifyChecksum::No,
        ..rules(server)
    }
}

/// Whether the primary's snapshot was received completely.
fn has_whole_snapshot(replication: &Replication) -> bool {
    let conn = replication.primary_conn();
    matches!(conn, Some(PrimaryConn::Loading(..)))
}

fn flush_all(server: &mut ServerState) {
    server.keyspace.flush_all();
    module::dataset_replaced(&mut server.ctx());
    server.scripts.functions.flush();
}

/// Puts the server into the loading state for `parts`: suspends expiry and keyspace notifications,
/// and adds the pseudo-client that replays commands.
fn new_loading(
    server: &mut ServerState,
    parts: Vec<StoredFile>,
    reason: LoadReason,
) -> Box<Loading> {
    let now = server.now;
    let total = parts.iter().map(|part| part.len).sum();
    let load = LoadProgress {
        since_unix_secs: now.unix_secs(),
        since: now.monotonic,
        total,
        loaded: 0,
    };
    server.persistence.set_loading(Some(load), &server.config);
    server.persistence.load.evidence = Evidence::new(&parts);

    server.keyspace.suspend_expiry(true);
    let notify = server.keyspace.set_notify(EventClasses::empty());

    debug_assert!(
        server.clients.get(LOADER).is_none(),
        "one dataset is loaded at a time"
    );
    let loader = Conn::internal(LOADER, now.monotonic);
    server.clients.add_detached(loader);

    Box::new(Loading {
        parts,
        begun: now.monotonic,
        stream: StreamLoader::new(&server.replication),
        notify,
        reason,
        ..Loading::default()
    })
}

/// Opens the next file to load.
fn open_part(server: &mut ServerState, loading: &mut Loading) -> LoadResult<()> {
    let part = loading.file();
    if part.role == FileRole::Base && part.len == 0 && part.name.ends_with(".rdb") {
        return Err(format!(
            "{} is damaged at byte 0: it is empty, but must contain a snapshot",
            part.name
        ));
    }

    server.persistence.load.evidence.begin_file(part);
    let mut source = FileSource::open(server.persistence.disk(), &part.path)?;
    let format = match part.role {
        FileRole::Snapshot => BaseFormat::Rdb,
        FileRole::Increment => BaseFormat::Commands,
        FileRole::Base => source.format()?,
    };

    // Without tiering, the reader of snapshots refuses a checkpoint, and says why.
    let is_checkpoint = format == BaseFormat::Checkpoint && server.keyspace.tier().is_some();
    loading.reading = Some(if format == BaseFormat::Commands {
        OpenPart::Log(Box::new(AofPart::new(server, loading, source, 0, &[])))
    } else if is_checkpoint {
        loading.checkpoint = CheckpointLoad::begin(&server.keyspace);
        OpenPart::Snapshot(SnapshotPart::of_checkpoint(source, server))
    } else {
        OpenPart::Snapshot(SnapshotPart::new(source, rules(server), &server.keyspace))
    });
    loading.ahead = ReadAhead::default();
    Ok(())
}

fn rules(server: &ServerState) -> rdb::ReadOptions {
    // A linearizable shard turns `rdbchecksum` on, but only after the first load.
    let verifies = server.config.persistence.rdbchecksum || server.replication.is_linearizable();

    rdb::ReadOptions {
        limits: server.keyspace.limits(&server.config.encodings),
        adopts_seed: server.config.memory.hash_seed.is_empty(),
        verify: if verifies {
            server.persistence.verify_checksums
        } else {
            rdb::VerifyChecksum::No
        },
        versions: server.config.persistence.rdb_version_check,
        batch: match server.config.test_aids.key_load_delay_us {
            0 => KEYS_PER_BATCH,
            // With `key-load-delay`, load one key at a time, so that clients get replies between the delays.
            _ => 1,
        },
    }
}

/// Loads a slice of the current file, and opens the next file at its end. Returns whether all files are loaded.
fn load_slice(server: &mut ServerState, loading: &mut Loading) -> LoadResult<bool> {
    let budget = u64::from(
        server
            .config
            .test_aids
            .loading_process_events_interval_bytes,
    );

    if loading.reading.is_none() && loading.index < loading.parts.len() {
        open_part(server, loading)?;
    }
    if must_pause(server, loading)? {
        return Ok(false);
    }
    let Some(mut reading) = loading.reading.take() else {
        return Ok(true);
    };

    let (is_done, offset) = match &mut reading {
        OpenPart::Snapshot(part) => {
            server.host.set_decoding(true);
            let loaded = load_keys(server, loading, part, budget);
            server.host.set_decoding(false);
            (loaded?, part.offset())
        }
        OpenPart::Log(part) => (load_commands(server, loading, part, budget)?, part.offset()),
    };
    loading.reading = match reading {
        unfinished if !is_done => Some(unfinished),
        OpenPart::Snapshot(part) => end_snapshot(server, loading, part),
        OpenPart::Log(_) => None,
    };

    report_progress(server, loading, offset);

    if loading.reading.is_none() {
        log_loaded_part(server, loading);
        loading.before += loading.file().len;
        loading.index += 1;
        if loading.index == loading.parts.len() {
            return Ok(true);
        }
        open_part(server, loading)?;
    }
    Ok(false)
}

/// Updates the progress that INFO and the host show. `offset` is the position in the current file.
fn report_progress(server: &mut ServerState, loading: &Loading, offset: u64) {
    let Some(load) = &mut server.persistence.load.progress else {
        return;
    };
    debug_assert!(
        load.loaded <= loading.before + offset,
        "loading goes back in {}",
        loading.file().name
    );

    load.loaded = loading.before + offset;
    if loading.reason == LoadReason::Start {
        server.host.on_loading(load.loaded, load.total);
    }
}

/// Spills values if memory is full. Returns whether loading must pause until the old dataset is freed, or until the store
/// takes values again.
fn must_pause(server: &mut ServerState, loading: &mut Loading) -> LoadResult<bool> {
    if loading.awaits_lazy_free {
        if has_memory_to_free(&server.keyspace) || server.host.lazy_free_pending() > 0 {
            return Ok(true);
        }
        // The lazyfree thread has not returned what the event loop has freed.
        server.host.purge_memory();
        loading.awaits_lazy_free = false;
    }

    if server.keyspace.tier().is_some() {
        let mut dispatcher = server.own_dispatcher();
        let is_from_primary = !loading.is_own();
        loading.needs_room = loading.spilling.make_room(
            &mut dispatcher.ctx,
            dispatcher.eviction,
            is_from_primary,
        )?;
    }
    Ok(loading.needs_room)
}

fn log_loaded_part(server: &mut ServerState, loading: &Loading) {
    let part = loading.file();
    let what = match part.role {
        FileRole::Snapshot => return,
        FileRole::Base => "base",
        FileRole::Increment => "incr",
    };
    let secs = seconds(server, loading);
    let line = format!("DB loaded from {what} file {}: {secs} seconds", part.name);
    server.host.log(log_event::LOAD_PROGRESS, &line);
}

/// The seconds since loading began, for the server's log.
fn seconds(server: &ServerState, loading: &Loading) -> String {
    let millis = server.now.monotonic.minus(loading.begun).as_millis();
    format!("{}.{:03}", millis / 1000, millis % 1000)
}
