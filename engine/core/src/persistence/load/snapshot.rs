//! Loads an RDB snapshot into an empty keyspace, in batches of keys (`rdbLoad` in Redis).

use super::aof::AofPart;
use super::opaque::{install_blocks, log_carried};
use super::source::FileSource;
use super::spilling::keys_that_fit;
use super::{LoadReason, LoadResult, Loading, OpenPart, SnapshotPosition, must_pause, rules};
use crate::persistence::aof_position::STORED_OFFSET_LIMIT;
use crate::persistence::write_dataset::EMPTIED;
use crate::replication::{Ancestors, ReplicationId, StreamLoader};
use crate::server_state::ServerState;
use bytes::Bytes;
use dovetail_base::map::{self, Set};
use dovetail_base::number::parse_u64;
use dovetail_base::{DbIndex, Now};
use dovetail_cluster::{NodeId, OpenSlot};
use dovetail_command::module::CachePart;
use dovetail_dataset::keyspace::cold::CheckpointField;
use dovetail_dataset::keyspace::{Duplicate, Expired, Keyspace, LoadCounts};
use dovetail_dataset::rdb::{
    Batch, CACHE_FIELD_PREFIX, Event, PushReader, ReadOptions, Reader, VerifyChecksum,
};
use dovetail_lua::{ApiSettings, Functions, Loader, Scripts};
use dovetail_quorum::Marker;
use dovetail_seam::host::{Claim, Headroom, Host};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::persistence::FileRole;

/// Keys that are prefetched together.
pub(super) const KEYS_PER_BATCH: usize = 32;
/// For a snapshot of unknown length, a table gets room for as many keys as these bytes could hold, about two million. That
/// limits the memory that a wrong number of keys can waste. The table grows if more keys arrive.
const STREAMED_BYTES_ASSUMED: u64 = 6 << 20;

/// Reads a snapshot from a file, or from the primary as it is received.
enum SnapshotReader {
    File(Box<Reader<FileSource>>),
    Primary(Box<PushReader>),
}

/// A snapshot that is being loaded.
pub(super) struct SnapshotPart {
    reader: SnapshotReader,
    /// The database of the next keys.
    db: DbIndex,
}

impl SnapshotPart {
    /// Reads a snapshot from a file.
    pub(super) fn new(source: FileSource, rules: ReadOptions, keyspace: &Keyspace) -> Self {
        Self {
            reader: SnapshotReader::File(Box::new(
                Reader::new(source, rules).paging_to(keyspace.tier()),
            )),
            db: DbIndex(0),
        }
    }

    /// Reads a checkpoint from a file.
    pub(super) fn of_checkpoint(source: FileSource, server: &ServerState) -> Self {
        let rules = ReadOptions {
            verify: VerifyChecksum::Yes,
            ..rules(server)
        };
        let reader = Reader::new(source, rules).accepting_checkpoint();
        Self {
            reader: SnapshotReader::File(Box::new(reader.paging_to(server.keyspace.tier()))),
            db: DbIndex(0),
        }
    }

    /// Reads a snapshot while the primary sends it.
    pub(super) fn arriving(reader: PushReader) -> Self {
        Self {
            reader: SnapshotReader::Primary(Box::new(reader)),
            db: DbIndex(0),
        }
    }

    pub(super) const fn is_arriving(&self) -> bool {
        matches!(self.reader, SnapshotReader::Primary(_))
    }

    /// Adds received bytes; an empty piece means that the snapshot is complete.
    pub(super) fn add_bytes(&mut self, piece: &[u8]) {
        match (&mut self.reader, piece) {
            (SnapshotReader::File(_), _) => {}
            (SnapshotReader::Primary(reader), []) => reader.finish(),
            (SnapshotReader::Primary(reader), _) => reader.push(Bytes::copy_from_slice(piece)),
        }
    }

    /// Bytes that were loaded so far.
    pub(super) fn offset(&self) -> u64 {
        match &self.reader {
            SnapshotReader::File(reader) => reader.offset(),
            SnapshotReader::Primary(reader) => reader.offset(),
        }
    }
}

/// Loads keys until about `budget` bytes have been read. Returns whether the snapshot is complete. [`SnapshotCheck`]
/// must know each reason for which it refuses a snapshot.
pub(super) fn load_keys(
    server: &mut ServerState,
    loading: &mut Loading,
    part: &mut SnapshotPart,
    budget: u64,
) -> LoadResult<bool> {
    if let SnapshotReader::File(reader) = &mut part.reader
        && let Some(headroom) = Headroom::measure(&mut *server.host)
    {
        reader.set_spare_memory(headroom.spare(Claim::LargeRequest));
    }

    let file = loading.file().clone();
    let mut offset = 0;
    let until = part.offset().saturating_add(budget);
    loop {
        debug_assert!(
            offset <= part.offset(),
            "the same part of the snapshot is read again"
        );
        offset = part.offset();
        if offset >= until || must_pause(server, loading)? {
            return Ok(false);
        }

        let event = match &mut part.reader {
            SnapshotReader::File(reader) => {
                reader.next().map(Some).map_err(|error| error.to_string())
            }
            SnapshotReader::Primary(reader) => reader.next().map_err(|error| error.to_string()),
        };
        let Some(event) = event.map_err(|error| format!("{} {error}", file.name))? else {
            loading.needs_input = true;
            return Ok(false);
        };

        let located = |why: String| format!("{} at byte {offset}: {why}", file.name);
        match event {
            Event::Aux { name, value } => {
                load_aux_field(server, loading, name, value).map_err(located)?
            }
            Event::Seed(seed) => server.keyspace.adopt_seed(seed),
            Event::Function(source) => {
                let functions = loading.functions.as_mut();
                let functions = functions.unwrap_or(&mut server.scripts.functions);
                let settings = ApiSettings::of(&server.config);
                load_library(functions, source, settings, &mut |level, line| {
                    server.host.log(log_event::SCRIPT_LINE.at(level), line)
                })
                .map_err(located)?;
            }
            Event::Select(index) => {
                part.db = database(index, server.keyspace.count()).map_err(located)?;
            }
            Event::Resize { keys, .. } => {
                // A diskless resync does not announce its length.
                let left = match file.len {
                    0 => STREAMED_BYTES_ASSUMED,
                    len => len.saturating_sub(offset),
                };
                let reserved = keys_that_fit(&server.keyspace, &server.config, keys);
                server.keyspace.reserve_keys(part.db, reserved, left);
                if loading.checkpoint.is_none() {
                    loading.spilling.announce(part.db, keys);
                }
            }
            Event::Keys(batch) => load_batch(server, loading, part.db, batch)
                .map_err(|why| located(why.to_string()))?,
            Event::ModuleBlock(block) => loading.module_blocks.push(*block),
            Event::Progress => {}
            Event::End(_) => return Ok(true),
        }
    }
}

/// Takes over an auxiliary field of the snapshot.
fn load_aux_field(
    server: &mut ServerState,
    loading: &mut Loading,
    name: &[u8],
    value: &[u8],
) -> LoadResult<()> {
    match name {
        b"cluster-slot-states" => loading.slot_states.open = read_open_slots(value),
        b"cluster-asm-task" => loading.slot_states.task = value.to_vec(),
        _ if let Some(field) = CheckpointField::of(name) => {
            load_cold_keys(server, loading, field, value)?;
        }
        _ if let Some(label) = name.strip_prefix(CACHE_FIELD_PREFIX) => {
            loading.module_caches.push(CachePart {
                label: label.to_vec(),
                bytes: value.into(),
            });
        }
        _ if StreamLoader::reads_field(name) => loading.stream.add_field(name, value),
        b"quorum-marker" => loading.marker = Marker::read(value, None),
        _ if name == EMPTIED.as_bytes() => loading.is_emptied = true,
        _ => read_aux_field(server, &mut loading.position, name, value),
    }
    Ok(())
}

/// Moves a batch of keys into the database `db`, and counts them.
fn load_batch(
    server: &mut ServerState,
    loading: &mut Loading,
    db: DbIndex,
    batch: &mut Batch,
) -> Result<(), Duplicate> {
    let expired = rule_for_expired_keys(server, loading);
    let counts = server.keyspace.load(db, batch, expired)?;
    if server.keyspace.tier().is_some() {
        loading.spilling.on_loaded(server, db, batch);
    }
    count_keys(server, loading, db, counts);
    Ok(())
}

/// Stores the cold keys of an auxiliary field, and counts them. Outside of a checkpoint, the field is ignored.
fn load_cold_keys(
    server: &mut ServerState,
    loading: &mut Loading,
    field: CheckpointField,
    value: &[u8],
) -> LoadResult<()> {
    if let Some(checkpoint) = &mut loading.checkpoint {
        let loaded = checkpoint.load(&mut server.keyspace, field, value);
        let loaded = loaded.map_err(|error| error.to_string())?;
        for loss in checkpoint.take_losses() {
            loading.has_losses = true;
            server
                .host
                .log(log_event::LOAD_PART_SKIPPED, &loss.to_string());
        }
        if let Some(keys) = loaded {
            count_keys(server, loading, keys.db, keys.counts);
        }
    }
    Ok(())
}

/// Adds the keys that were loaded into `db`, or skipped, to the totals.
fn count_keys(server: &mut ServerState, loading: &mut Loading, db: DbIndex, counts: LoadCounts) {
    loading.keys += counts.loaded;
    loading.expired += counts.expired;
    let names = counts.announced.into_iter().map(|key| (db, key));
    loading.expired_names.extend(names);
    for carried in counts.carried {
        *loading.carried.entry(carried).or_default() += 1;
    }
    let delay_us = server.config.test_aids.key_load_delay_us;
    apply_key_load_delay(&mut *server.host, delay_us, counts.loaded);
}

/// Decides whether keys that have expired since the snapshot was written are loaded, skipped, or skipped with a DEL
/// for replicas.
fn rule_for_expired_keys(server: &ServerState, loading: &Loading) -> Expired {
    let is_snapshot = loading.file().role == FileRole::Snapshot;
    let is_replica =
        server.replication.is_replica() || server.config.replication.replicaof.0.is_some();
    // In a linearizable shard, a primary that has restarted may first have to copy from a replica.
    let may_follow = is_replica || server.replication.is_linearizable();

    // Commands that follow in the AOF or from the primary may need these keys.
    if !loading.is_own() || !is_snapshot || may_follow || server.persistence.keeps_aof() {
        return Expired::Kept;
    }
    // The source of an import may yet extend their TTL.
    if server.config.replication.import_mode {
        return Expired::Kept;
    }

    match loading.position.id {
        // Replicas that resume from the snapshot's offset get a DEL for each expired key.
        Some(_) => Expired::Announced,
        None => Expired::Dropped,
    }
}

/// Reads a field of the snapshot's header: its position in the replication stream, or information that
/// is logged.
fn read_aux_field(
    server: &mut ServerState,
    position: &mut SnapshotPosition,
    name: &[u8],
    value: &[u8],
) {
    server.persistence.load.evidence.add_field(name, value);

    let number = || parse_u64(value);
    match name {
        b"repl-id" => position.id = ReplicationId::parse(value),
        b"repl-ancestors" => position.ancestors = Ancestors::read(value),
        b"repl-last-change" => position.last_change = number(),
        b"repl-own-changes" => position.has_own_changes = true,
        b"repl-offset" => position.offset = number().filter(|offset| *offset < STORED_OFFSET_LIMIT),
        b"repl-stream-db" => {
            let db = number().and_then(|db| u32::try_from(db).ok());
            position.db = db.filter(|db| (*db as usize) < server.keyspace.count());
        }
        b"redis-ver" | b"repl-redis-ver" => {
            server.persistence.load.redis_of_snapshot = redis_version(value);
        }
        b"valkey-ver" => server.persistence.load.redis_of_snapshot = None,
        b"lua" => load_stored_script(&mut server.scripts, &mut *server.host, value),
        _ => {}
    }

    if let Some(line) = aux_line(name, value, server.keyspace.now()) {
        server.host.log(log_event::LOAD_PROGRESS, &line);
    }
}

/// The major and minor version in the field `redis-ver`, unless it is the one that Dovetail always writes.
fn redis_version(field: &[u8]) -> Option<(u64, u64)> {
    if field == dovetail_config::REDIS_VERSION.as_bytes() {
        return None;
    }
    let mut numbers = field.split(|byte| *byte == b'.').map(parse_u64);
    Some((numbers.next()??, numbers.next()??))
}

/// Redis 6 and older store their scripts in snapshots: the commands that follow may call them.
fn load_stored_script(scripts: &mut Scripts, host: &mut dyn Host, source: &[u8]) {
    if let Err(error) = scripts.load(source) {
        let error = String::from_utf8_lossy(&error).into_owned();
        let line = format!("Skipped a script in the snapshot: {error}");
        host.log(log_event::LOAD_PART_SKIPPED, &line);
    }
}

/// Finishes a snapshot that was read completely. Returns the rest of its file if commands follow there.
pub(super) fn end_snapshot(
    server: &mut ServerState,
    loading: &mut Loading,
    part: SnapshotPart,
) -> Option<OpenPart> {
    debug_assert!(
        loading.expired_names.len() as u64 <= loading.expired,
        "replicas would delete keys that have not expired"
    );

    if let Some(checkpoint) = loading.checkpoint.take() {
        checkpoint.end();
    } else {
        server.keyspace.set_origin(match &part.reader {
            SnapshotReader::File(reader) => reader.origin(),
            SnapshotReader::Primary(reader) => reader.origin(),
        });
    }
    log_carried(&server.commands, &mut *server.host, loading);
    // During an asynchronous load, the old dataset keeps its blocks until it is replaced.
    if loading.reason != LoadReason::ResyncBeside {
        install_blocks(server, loading);
    }

    note_skipped_keys(server, loading, &part.reader);

    let line = format!(
        "Done loading RDB, keys loaded: {}, keys expired: {}.",
        loading.keys, loading.expired
    );
    server.host.log(log_event::LOAD_PROGRESS, &line);
    loading.end.len = part.offset();

    let file = loading.file();
    let offset = part.offset();
    match part.reader {
        SnapshotReader::File(reader) if file.role != FileRole::Snapshot && offset < file.len => {
            let line = "Reading the remaining AOF tail...";
            server.host.log(log_event::LOAD_PROGRESS, line);
            let (source, rest) = reader.into_rest();
            let tail = AofPart::new(server, loading, source, offset, &rest);
            Some(OpenPart::Log(Box::new(tail)))
        }
        _ => None,
    }
}

/// Counts and logs the empty keys that `reader` has skipped.
fn note_skipped_keys(server: &mut ServerState, loading: &mut Loading, reader: &SnapshotReader) {
    let skipped = match reader {
        SnapshotReader::File(reader) => reader.empty_keys_skipped(),
        SnapshotReader::Primary(reader) => reader.empty_keys_skipped(),
    };
    loading.skipped += skipped.count;

    for name in &skipped.names {
        let line = if server.config.logging.hide_user_data_from_log {
            "skipping empty key: *redacted*".to_owned()
        } else {
            format!("skipping empty key: {}", name.escape_ascii())
        };
        server.host.log(log_event::LOAD_PART_SKIPPED, &line);
    }
}

/// Checks the database number `index` from a snapshot against the `count` databases of this server.
fn database(index: u64, count: usize) -> LoadResult<DbIndex> {
    let db = u32::try_from(index).ok().map(DbIndex);
    db.filter(|db| db.index() < count).ok_or_else(|| {
        format!(
            "the snapshot has keys in database {index}, but there are only {count} databases (see the \
             directive databases)"
        )
    })
}

/// Refuses what loading refuses in a snapshot that the reader accepts, without keeping any value.
#[derive(Debug)]
pub struct SnapshotCheck {
    databases: usize,
    db: DbIndex,
    functions: Functions,
    /// A hash of 128 bits for each key, with its database. `None` if duplicate keys are not looked for.
    seen: Option<Set<[u64; 2]>>,
}

impl SnapshotCheck {
    /// Checks for a server with `databases` databases. With a `seed` for hashing, it also finds duplicate keys, which
    /// takes up to 60 bytes for each key.
    #[must_use]
    pub fn new(databases: usize, seed: Option<u64>) -> Self {
        Self {
            databases,
            db: DbIndex(0),
            functions: Functions::new(0),
            seen: seed.map(map::set),
        }
    }

    /// Checks the next event of the snapshot.
    ///
    /// # Errors
    /// Why a server does not load the snapshot.
    pub fn check_event(&mut self, event: &Event<'_>) -> Result<(), String> {
        match event {
            Event::Select(index) => self.db = database(*index, self.databases)?,
            Event::Function(source) => {
                let settings = ApiSettings::default();
                load_library(&mut self.functions, source, settings, &mut |_, _| {})?;
            }
            Event::Keys(batch) => self.note_keys(batch).map_err(|why| why.to_string())?,
            Event::Aux { .. }
            | Event::Seed(_)
            | Event::ModuleBlock(_)
            | Event::Resize { .. }
            | Event::Progress
            | Event::End(_) => {}
        }
        Ok(())
    }

    fn note_keys(&mut self, batch: &Batch) -> Result<(), Duplicate> {
        let Some(seen) = &mut self.seen else {
            return Ok(());
        };
        for key in (0..batch.len()).map(|index| batch.key(index)) {
            let hash = [0_u8, 1].map(|half| seen.hasher().hash_one((half, self.db.0, key)));
            if !seen.insert(hash) {
                return Err(Duplicate { key: key.into() });
            }
        }
        Ok(())
    }
}

/// Parses the received part of a snapshot to check that a server with `databases` databases can load it. Returns the
/// number of keys.
pub(crate) fn check_snapshot(reader: &mut PushReader, databases: usize) -> LoadResult<u64> {
    let mut check = SnapshotCheck::new(databases, None);
    let mut keys = 0;
    while let Some(event) = reader.next().map_err(|error| error.to_string())? {
        check.check_event(&event)?;
        match event {
            Event::Keys(batch) => keys += batch.len() as u64,
            Event::End(_) => break,
            _ => {}
        }
    }
    Ok(keys)
}

/// Loads a function library from the snapshot. Lines that the library logs go to `log`.
fn load_library(
    functions: &mut Functions,
    source: &[u8],
    settings: ApiSettings,
    log: &mut dyn FnMut(LogLevel, &str),
) -> LoadResult<()> {
    let mut loader = Loader {
        is_replay: true,
        budget_bytes: None,
        spare_bytes: None,
        settings,
        log,
    };
    let loaded = functions.load(source, false, &mut loader);
    loaded.map(drop).map_err(|error| {
        let error = String::from_utf8_lossy(&error);
        format!("a library of functions cannot be loaded: {error}")
    })
}

/// Parses a list such as `9000<node,5>node`: slot 9000 is importing from a node, and slot 5 is migrating to one.
fn read_open_slots(text: &[u8]) -> Vec<OpenSlot> {
    let open = text.split(|byte| *byte == b',').filter_map(|open| {
        let at = open.iter().position(|byte| matches!(byte, b'<' | b'>'))?;
        Some(OpenSlot {
            slot: u16::try_from(parse_u64(&open[..at])?).ok()?,
            other: NodeId::parse(&open[at + 1..])?,
            is_importing: open[at] == b'<',
        })
    });
    open.collect()
}

/// The log line for a field of the snapshot's header, if there is one.
fn aux_line(name: &[u8], value: &[u8], now: Now) -> Option<String> {
    let value = String::from_utf8_lossy(value);
    match name {
        b"redis-ver" | b"valkey-ver" => Some(format!("Loading RDB produced by version {value}")),
        b"ctime" => {
            let created: u64 = value.parse().ok()?;
            let age = now.unix_secs().saturating_sub(created);
            Some(format!("RDB age {age} seconds"))
        }
        b"used-mem" => {
            let bytes: u64 = value.parse().ok()?;
            let hundredths = bytes.saturating_mul(100) >> 20;
            let whole = hundredths / 100;
            let fraction = hundredths % 100;
            Some(format!(
                "RDB memory usage when created {whole}.{fraction:02} Mb"
            ))
        }
        b"aof-base" if value == "1" => Some("RDB is base AOF".to_owned()),
        _ => None,
    }
}

/// Sleeps after `keys` loaded keys as `key-load-delay` says, which tests use to slow loading down.
pub(super) fn apply_key_load_delay(host: &mut dyn Host, delay_us: i32, keys: u64) {
    if delay_us == 0 {
        return;
    }
    let amount = u64::from(delay_us.unsigned_abs());
    let micros = if delay_us > 0 {
        amount.saturating_mul(keys)
    } else {
        keys / amount
    };
    host.sleep(micros);
}
