//! Writes the dataset to a file: as an RDB snapshot (`rdbSave` in Redis), or as commands (`rewriteAppendOnlyFile`).
//!
//! Shape: [`write_file`] writes to a temporary file, syncs it and renames it, so that the target is
//! complete even after a power failure. It runs in a forked child, or blocking in the server's process.

use super::caches::Caches;
use super::copies::{MARK_FIELD, Mark};
use super::load::author::VERSION_FIELD;
use super::save::{BlockingReporter, SaveContext};
use crate::replication::{Ancestors, SavedBacklog, SnapshotParts, StreamPosition};
use dovetail_aof::{ChecksumWriter, write as log};
use dovetail_base::DbIndex;
use dovetail_command::key_commands::{CommandOutput, write_key};
use dovetail_command::module::ModuleStates;
use dovetail_config::REDIS_VERSION;
use dovetail_dataset::keyspace::cold::{
    CheckpointWriter, ColdSnapshot, DamageSearch, KeyNames, paged_value,
};
use dovetail_dataset::keyspace::{AfterVisit, Entry, Keyspace};
use dovetail_dataset::rdb::{
    BlockPosition, Format as RdbFormat, ListpackForm, ModuleBlock, SEED_FIELD, Sink, WriteOptions,
    Writer,
};
use dovetail_lua::Functions;
use dovetail_seam::cold::{ColdError, Scanned, Scanner};
use dovetail_seam::disk::Disk;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::host::ProgressReporter;
use dovetail_seam::persistence::{Format, Save, SaveKind};
use dovetail_seam::save_file::SaveFile;
use dovetail_seam::value_type::ModuleValue as _;
use std::cell::RefCell;
use std::rc::Rc;

/// Commands are written to the file in chunks of about this size.
const CHUNK_BYTES: usize = 256 << 10;

/// The aux field, or the annotation, of a base file or a snapshot that is empty because its keys were deleted.
pub(super) const EMPTIED: &str = "aof-emptied";

/// How to write a snapshot, and the metadata to put in it.
#[derive(Clone, Debug)]
pub(super) struct SnapshotOptions {
    /// Compression and checksum of an RDB file.
    pub(super) encoding: WriteOptions,
    /// The time of the snapshot, in unix seconds.
    pub(super) unix_secs: u64,
    /// Memory in use, in bytes.
    pub(super) used_memory: u64,
    /// `aof-timestamp-enabled`: whether an AOF base file made of commands begins with a timestamp.
    pub(super) timestamps: bool,
    /// `aof-checksum`: whether such a file has checksum lines.
    pub(super) checksum_lines: bool,
    /// `rdb-key-save-delay`: slows the save down by a pause between keys, for tests.
    pub(super) key_delay_us: i32,
    /// The position of this dataset in the replication stream, if there is one.
    pub(super) position: Option<StreamPosition>,
    /// The earlier streams whose changes the dataset has.
    pub(super) ancestors: Ancestors,
    /// The stream before the position, as far as a replication log can still need it.
    pub(super) backlog: SavedBacklog,
    /// The text of the last marker of a linearizable shard.
    pub(super) marker: Option<String>,
    /// The file has no keys because clients have deleted them. A start must not take that for a loss of the data.
    pub(super) is_emptied: bool,
    /// The version of the Redis whose commands follow this snapshot, if it is that of a replica.
    pub(super) origin: Option<(u64, u64)>,
    /// The hash seed, if it may be stored.
    pub(super) seed: Option<u64>,
    /// How the file relates to the other copy of the dataset in its directory.
    pub(super) mark: Option<Mark>,
    /// The format of an RDB file. What it cannot store is left out.
    pub(super) format: RdbFormat,
    /// The form of the listpacks in an RDB file.
    pub(super) listpacks: ListpackForm,
    /// Whether the snapshot includes the function libraries, the keys, or both.
    pub(super) parts: SnapshotParts,
    /// The data of modules that are written beside the keys.
    pub(super) module_blocks: Rc<[ModuleBlock]>,
    /// The caches of modules, which come before the keys.
    pub(super) module_caches: Caches,
    /// The records that a base file of commands has instead of some blocks.
    pub(super) module_commands: Vec<u8>,
    /// The cold values of the snapshot; `None` if tiering is off.
    pub(super) cold: Option<Rc<ColdSnapshot>>,
    /// Whether the error for an unreadable cold value names its key.
    pub(super) key_names: KeyNames,
    /// The file is a checkpoint: the cold values stay in their store.
    pub(super) is_checkpoint: bool,
}

impl SnapshotOptions {
    /// Whether a forked child can read all values of the snapshot.
    pub(super) fn allows_child(&self) -> bool {
        self.cold.as_ref().is_none_or(|cold| cold.allows_child())
    }

    /// Replaces the blocks that the states of `modules` read by commands.
    pub(super) fn prefer_commands(&mut self, modules: &ModuleStates) {
        let mut blocks = self.module_blocks.to_vec();
        blocks.retain(|block| !modules.reads_block(block.data.id()));
        if blocks.len() < self.module_blocks.len() {
            self.module_blocks = blocks.into();
            modules.commands(&mut |words| log::command(&mut self.module_commands, words));
        }
    }
}

/// Sends the dataset as an RDB snapshot through the child's output pipe.
///
/// # Errors
/// When the parent has closed the pipe.
pub(super) fn send_snapshot(
    keyspace: &mut Keyspace,
    functions: &Functions,
    options: &SnapshotOptions,
    reporter: &mut dyn ProgressReporter,
) -> Result<(), SeamError> {
    let reporter = RefCell::new(reporter);
    let mut dataset = Dataset::new(keyspace, functions, options, &reporter);
    let sent = write_snapshot(PipeSink(&reporter), SaveKind::Snapshot, &mut dataset, None);
    dataset.counter.finish();
    sent
}

/// Sends each chunk through the child's output pipe.
struct PipeSink<'s, 't>(&'s RefCell<&'t mut dyn ProgressReporter>);

impl Sink for PipeSink<'_, '_> {
    type Error = SeamError;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), SeamError> {
        self.0.borrow_mut().send(bytes)
    }
}

/// Writes the dataset to the file that `save` describes. Returns its length. In a forked child, this may free the
/// records, so the keyspace must not be used afterwards.
///
/// # Errors
/// Those of the disk, or an unreadable cold value. The temporary file is removed then, and an older
/// target file stays as it was.
pub(super) fn write_file(
    disk: &mut dyn Disk,
    save: &Save,
    keyspace: &mut Keyspace,
    functions: &Functions,
    options: &SnapshotOptions,
    reporter: &mut dyn ProgressReporter,
) -> Result<u64, SeamError> {
    let mut file = SaveFile::create(disk, save)?;
    let sink = FileSink(disk, &mut file);
    let reporter = RefCell::new(reporter);
    let mut dataset = Dataset::new(keyspace, functions, options, &reporter);

    let written = match save.format {
        Format::Rdb => write_snapshot(sink, save.purpose, &mut dataset, None),
        Format::Commands => write_commands(sink, &mut dataset),
        Format::Checkpoint => unreachable!("a checkpoint needs the store to be durable first"),
    };
    dataset.counter.finish();
    file.complete(disk, save, written)
}

/// Makes the store durable, and writes a checkpoint to the file that `save` describes, while everything else waits. The
/// caller must report the fate of the file with [`CheckpointWriter::set_end`].
///
/// # Errors
/// Those of the store, and as for [`write_file`].
pub(super) fn write_checkpoint(
    disk: &mut dyn Disk,
    save: &Save,
    options: &SnapshotOptions,
    context: &mut SaveContext<'_>,
) -> Result<CheckpointWriter, SeamError> {
    let Some(mut checkpoint) = CheckpointWriter::begin(context.keyspace) else {
        return Err(SeamError::unsupported("the store has no checkpoints"));
    };
    checkpoint.wait_until_durable()?;

    let mut file = SaveFile::create(disk, save)?;
    let sink = FileSink(disk, &mut file);
    let reporter: &mut dyn ProgressReporter = &mut BlockingReporter(context.host);
    let reporter = RefCell::new(reporter);
    let mut dataset = Dataset::new(context.keyspace, context.functions, options, &reporter);
    let written = write_snapshot(sink, save.purpose, &mut dataset, Some(&mut checkpoint));
    file.complete(disk, save, written)?;
    Ok(checkpoint)
}

/// Writes chunks to a file.
struct FileSink<'d>(&'d mut dyn Disk, &'d mut SaveFile);

impl Sink for FileSink<'_> {
    type Error = SeamError;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), SeamError> {
        Ok(self.1.write(self.0, bytes)?)
    }
}

/// Counts written keys, reports progress, and delays each key if `rdb-key-save-delay` is set.
struct KeyCounter<'s, 't> {
    reporter: &'s RefCell<&'t mut dyn ProgressReporter>,
    keys: u64,
    /// If positive, the pause after each key in microseconds. If negative, a pause of one microsecond follows every
    /// `-delay_us` keys.
    delay_us: i32,
}

/// Progress is reported after this many keys.
const KEYS_PER_REPORT: u64 = 1024;

impl KeyCounter<'_, '_> {
    #[inline]
    fn key(&mut self) {
        self.keys += 1;
        if self.keys.is_multiple_of(KEYS_PER_REPORT) || self.delay_us != 0 {
            self.slow();
        }
    }

    #[cold]
    fn slow(&mut self) {
        let mut reporter = self.reporter.borrow_mut();
        reporter.report_keys(self.keys);
        let amount = u64::from(self.delay_us.unsigned_abs());
        match self.delay_us {
            0 => {}
            1.. => reporter.pause(amount),
            _ if self.keys.is_multiple_of(amount) => reporter.pause(1),
            _ => {}
        }
    }

    fn finish(self) {
        self.reporter.borrow_mut().report_keys(self.keys);
    }
}

/// The dataset that is being written.
struct Dataset<'k, 't> {
    keyspace: &'k mut Keyspace,
    functions: &'k Functions,
    options: &'k SnapshotOptions,
    /// Whether records are freed as they are saved: only in a forked child, which has its own copy of the memory.
    after_visit: AfterVisit,
    scanner: Scanner,
    counter: KeyCounter<'k, 't>,
}

/// Whether the visited records have their access clocks, for the LRU or LFU data of a snapshot.
#[derive(Clone, Copy, Debug)]
enum AccessClocks {
    Included,
    Omitted,
}

impl<'k, 't> Dataset<'k, 't> {
    fn new(
        keyspace: &'k mut Keyspace,
        functions: &'k Functions,
        options: &'k SnapshotOptions,
        reporter: &'k RefCell<&'t mut dyn ProgressReporter>,
    ) -> Self {
        let is_child = reporter.borrow().owns_memory();
        // Only the records can tell which key a damaged value belongs to.
        let needs_records = (options.cold.as_ref()).is_some_and(|cold| cold.has_cold_values());
        Self {
            keyspace,
            functions,
            options,
            after_visit: if is_child && !needs_records {
                AfterVisit::Free
            } else {
                AfterVisit::Keep
            },
            scanner: if is_child {
                Scanner::Child
            } else {
                Scanner::Blocking
            },
            counter: KeyCounter {
                reporter,
                keys: 0,
                delay_us: options.key_delay_us,
            },
        }
    }

    /// The databases that are not empty.
    fn databases(&self) -> Vec<DbIndex> {
        let all = (0..).map(DbIndex).zip(self.keyspace.iter());
        let filled = all.filter(|(_, db)| !db.is_empty());
        filled.map(|(index, _)| index).collect()
    }

    fn keys_in(&self, databases: &[DbIndex]) -> u64 {
        let keys_of = |index: &DbIndex| self.keyspace.peek_db(*index).len() as u64;
        databases.iter().map(keys_of).sum()
    }

    /// Calls `visit` with every hot record of one database, expired ones included, until `visit` fails.
    /// Most cold records are left to [`Self::each_cold`].
    fn each(
        &mut self,
        index: DbIndex,
        clocks: AccessClocks,
        visit: &mut dyn FnMut(Entry<'_>) -> Result<(), SeamError>,
    ) -> Result<(), SeamError> {
        let cold = self.options.cold.as_deref();
        let key_names = self.options.key_names;
        let mut count_and_visit = |entry: Entry<'_>| {
            self.counter.key();
            visit(entry)
        };
        let mut visit = |entry: Entry<'_>| match cold {
            Some(cold) if entry.is_cold() => {
                let mut result = Ok(());
                cold.receive(index, entry, &mut |entry| result = count_and_visit(entry))
                    .map_err(|error| {
                        unreadable_value(key_names.add_to(error, index, entry.key()))
                    })?;
                result
            }
            _ => count_and_visit(entry),
        };

        match clocks {
            AccessClocks::Included => self.keyspace.walk_with_clocks(index, &mut visit),
            AccessClocks::Omitted => self.keyspace.walk(index, self.after_visit, &mut visit),
        }
    }

    /// Calls `visit` with the records that [`Self::each`] has left out, now with their values, until `visit` fails.
    /// `visit` also gets the database of a record, if the record before was in another database.
    fn each_cold(
        &mut self,
        visit: &mut impl FnMut(Option<DbIndex>, Entry<'_>) -> Result<(), SeamError>,
    ) -> Result<(), SeamError> {
        let Some(cold) = self.options.cold.as_deref() else {
            return Ok(());
        };

        let mut selected = None;
        let mut result = Ok(());
        loop {
            let scanned = cold.scan(self.scanner, &mut |db, entry| {
                if result.is_ok() {
                    self.counter.key();
                    let is_other_db = selected.replace(db) != Some(db);
                    result = visit(is_other_db.then_some(db), entry);
                }
            });
            let scanned = scanned.map_err(|error| {
                let search = DamageSearch::new(error, self.options.key_names);
                unreadable_value(search.finish(cold, self.keyspace))
            });
            if scanned? == Scanned::End || result.is_err() {
                return result;
            }
        }
    }
}

/// The error of a save that cannot read a cold value.
pub(super) fn unreadable_value(error: ColdError) -> SeamError {
    let message = format!(
        "a cold value cannot be read: {error}. Check the disk. To save the other keys, DEL each key for which DUMP replies \
         IOERR; docs/operations/tiering-operation.md has a command that lists them"
    );
    SeamError::new(ErrorKind::UnreadableValue, message).with_source(error)
}

/// Writes everything that comes before the keys.
pub(super) fn write_head<S: Sink>(
    writer: &mut Writer<S>,
    purpose: SaveKind,
    functions: &Functions,
    options: &SnapshotOptions,
) -> Result<(), S::Error> {
    if options.is_checkpoint {
        writer.begin_checkpoint()?;
    } else {
        writer.set_listpack_form(options.listpacks);
        writer.begin_format(options.format)?;
    }

    for (name, value) in aux_fields(purpose, options) {
        writer.aux(name.as_bytes(), value.as_bytes())?;
    }

    writer.module_blocks(&options.module_blocks, BlockPosition::BeforeKeys)?;
    if options.parts.functions {
        for library in functions.libraries() {
            writer.function(&library.source)?;
        }
    }
    Ok(())
}

/// The names and values of the auxiliary fields at the beginning of an RDB file.
fn aux_fields(purpose: SaveKind, options: &SnapshotOptions) -> Vec<(&'static str, String)> {
    let is_base = u8::from(purpose == SaveKind::Base);
    let mut fields = vec![
        ("redis-ver", REDIS_VERSION.to_owned()),
        ("redis-bits", usize::BITS.to_string()),
        ("ctime", options.unix_secs.to_string()),
        ("used-mem", options.used_memory.to_string()),
    ];
    // The search for the mark ends at `aof-base`.
    fields.extend(options.mark.map(|mark| (MARK_FIELD, mark.to_string())));
    fields.push(("aof-base", is_base.to_string()));
    fields.extend(options.seed.map(|seed| (SEED_FIELD, seed.to_string())));
    if purpose == SaveKind::Base {
        fields.push((VERSION_FIELD, env!("CARGO_PKG_VERSION").to_owned()));
    }

    if let Some(position) = &options.position {
        fields.push(("repl-stream-db", position.db.0.to_string()));
        fields.push(("repl-id", position.id.to_string()));
        fields.push(("repl-offset", position.offset.to_string()));
        if position.last_change < position.offset {
            fields.push(("repl-last-change", position.last_change.to_string()));
        }
        if position.has_own_changes {
            fields.push(("repl-own-changes", "1".to_owned()));
        }
    }
    if let Some((major, minor)) = options.origin {
        fields.push(("repl-redis-ver", format!("{major}.{minor}")));
    }
    if !options.ancestors.is_empty() {
        fields.push(("repl-ancestors", options.ancestors.to_string()));
    }
    if let Some(marker) = &options.marker {
        fields.push(("quorum-marker", marker.clone()));
    }
    if options.is_emptied {
        fields.push((EMPTIED, "1".to_owned()));
    }
    fields
}

/// Writes the dataset to `sink` as an RDB snapshot: the head, the hot keys of each database, and
/// then the cold keys of all databases. A `checkpoint` takes the keys whose values are in the store.
fn write_snapshot<S: Sink<Error = SeamError>>(
    sink: S,
    purpose: SaveKind,
    dataset: &mut Dataset<'_, '_>,
    mut checkpoint: Option<&mut CheckpointWriter>,
) -> Result<(), S::Error> {
    let options = dataset.options;
    let mut writer = Writer::new(sink, options.encoding);
    if let Some(tier) = dataset.keyspace.tier() {
        writer.read_pages_from(tier);
    }

    write_head(&mut writer, purpose, dataset.functions, options)?;
    if let Some(checkpoint) = &mut checkpoint {
        CheckpointWriter::write_head(&mut writer, dataset.keyspace)?;
        while checkpoint.write_index(&mut writer)? {}
    }
    options.module_caches.write_all(&mut writer)?;
    options.backlog.write_all(&mut writer)?;

    let databases = if options.parts.keys {
        dataset.databases()
    } else {
        Vec::new()
    };
    let keys = dataset.keys_in(&databases);
    let usage = dataset.keyspace.usage_reader();
    for index in databases {
        let clocks = if usage.is_recorded(index) {
            AccessClocks::Included
        } else {
            AccessClocks::Omitted
        };
        let db = dataset.keyspace.peek_db(index);
        writer.select(index.0.into(), db.len() as u64, db.with_ttl() as u64)?;
        let mut write = |entry: Entry<'_>| {
            if let Some(checkpoint) = &mut checkpoint
                && checkpoint.write_key(&mut writer, index, entry)?
            {
                return Ok(());
            }
            writer.key(entry, usage.of(index, entry))?;
            // The value may have cold pages.
            let read = writer.take_unreadable();
            read.map_err(|error| {
                unreadable_value(options.key_names.add_to(error, index, entry.key()))
            })
        };
        dataset.each(index, clocks, &mut write)?;
    }

    let mut cold_usage = None;
    dataset.each_cold(&mut |select, entry| {
        if let Some(index) = select {
            // The zeros stand for the numbers of keys and of TTLs, which were given above.
            writer.select(u64::from(index.0), 0, 0)?;
            cold_usage = usage.of_cold(index);
        }
        writer.key(entry, cold_usage)
    })?;

    debug_assert_eq!(
        dataset.counter.keys, keys,
        "the number of keys in the snapshot"
    );
    if let Some(checkpoint) = checkpoint {
        checkpoint.flush(&mut writer)?;
    }
    writer.module_blocks(&options.module_blocks, BlockPosition::AfterKeys)?;
    writer.finish().map(drop)
}

/// A snapshot with the opaque data of modules and no keys, as the beginning of a base file of commands. No command could
/// bring these data back, and all servers accept a snapshot before the commands of a base file.
fn module_preamble(options: &SnapshotOptions) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), options.encoding);
    let Ok(()) = writer.begin();
    let Ok(()) = writer.aux(b"aof-base", b"1");
    for place in [BlockPosition::BeforeKeys, BlockPosition::AfterKeys] {
        let Ok(()) = writer.module_blocks(&options.module_blocks, place);
    }
    let Ok((bytes, _)) = writer.finish();
    bytes
}

/// Writes the dataset to `sink` as the commands that rebuild it, for the base file of an AOF.
fn write_commands(sink: FileSink<'_>, dataset: &mut Dataset<'_, '_>) -> Result<(), SeamError> {
    let options = dataset.options;
    let mut out = CommandStream {
        sink,
        bytes: Vec::new(),
        checksums: options.checksum_lines.then(ChecksumWriter::new),
        failure: None,
    };

    write_head_as_commands(&mut out, dataset.functions, options)?;

    let databases = dataset.databases();
    let keys = dataset.keys_in(&databases);
    let mut write = |select: Option<DbIndex>, entry: Entry<'_>| {
        if let Some(index) = select {
            log::select(&mut out.bytes, index.0);
        }
        match &options.cold {
            // A sparse string counts as paged even if the store has none of it. It is written in parts then.
            Some(cold) if cold.tier().has_pages() && paged_value(entry).is_some() => {
                let written = cold
                    .tier()
                    .with_value(entry, |entry| write_key(&mut out, entry));
                written.map_err(unreadable_value)?;
            }
            _ => write_key(&mut out, entry),
        }
        out.failure.take().map_or(Ok(()), Err)
    };

    for index in databases {
        let mut select = Some(index);
        // Only the first key is preceded by a SELECT.
        dataset.each(index, AccessClocks::Omitted, &mut |entry| {
            write(select.take(), entry)
        })?;
    }
    dataset.each_cold(&mut write)?;

    debug_assert_eq!(
        dataset.counter.keys, keys,
        "the number of keys in the commands"
    );

    // The position comes last, because it is that of the complete dataset.
    while options.backlog.annotate_next(&mut out.bytes) {
        out.flush_if_full();
    }
    out.flush();
    out.failure.map_or(Ok(()), Err)
}

/// Writes everything that comes before the keys in a base file of commands.
fn write_head_as_commands(
    out: &mut CommandStream<'_>,
    functions: &Functions,
    options: &SnapshotOptions,
) -> Result<(), SeamError> {
    if !options.module_blocks.is_empty() {
        out.sink.chunk(&module_preamble(options))?;
    }
    if options.timestamps {
        let time = i64::try_from(options.unix_secs).unwrap_or(i64::MAX);
        log::timestamp(&mut out.bytes, time);
    }
    if let Some(mark) = options.mark {
        log::annotation(&mut out.bytes, &format!("{MARK_FIELD} {mark}"));
    }
    if options.is_emptied {
        log::annotation(&mut out.bytes, EMPTIED);
    }
    if let Some(marker) = &options.marker {
        log::command(&mut out.bytes, ["PING", marker]);
    }

    out.bytes.extend_from_slice(&options.module_commands);
    for library in functions.libraries() {
        let argv = [b"FUNCTION".as_slice(), b"LOAD", &library.source];
        log::command(&mut out.bytes, argv);
        out.flush_if_full();
    }
    Ok(())
}

/// Buffers commands for the file. After a write error it discards them, so that memory use stays small
/// until the caller sees the error.
struct CommandStream<'d> {
    sink: FileSink<'d>,
    bytes: Vec<u8>,
    /// Set if each chunk ends with a checksum line.
    checksums: Option<ChecksumWriter>,
    failure: Option<SeamError>,
}

impl CommandOutput for CommandStream<'_> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Writes the buffer to the file when it has reached the size of a chunk.
    #[inline]
    fn flush_if_full(&mut self) {
        if self.bytes.len() >= CHUNK_BYTES {
            self.flush();
        }
    }
}

impl CommandStream<'_> {
    #[cold]
    fn flush(&mut self) {
        if let Some(checksums) = &mut self.checksums
            && !self.bytes.is_empty()
        {
            checksums.append_line(&mut self.bytes, 0);
        }

        if self.failure.is_none() {
            self.failure = self.sink.chunk(&self.bytes).err();
        }
        self.bytes.clear();
        self.bytes.shrink_to(2 * CHUNK_BYTES);
    }
}
