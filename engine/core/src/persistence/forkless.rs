//! A forkless snapshot, which the event loop itself writes in time slices between the requests of clients.
//!
//! Shape: [`Slices`] captures the dataset as it is when it begins ([`Keyspace::begin_capture`]), and encodes the
//! records in the order of their capture. The bytes go to a file, which a disk thread writes, or to replicas. A long
//! value is encoded in parts into a separate buffer, which is appended to the output when the value is complete.
//! For a *huge* value, which is larger than the limit of the buffers, it is the other way round: it goes straight to the output, and the
//! records that are captured meanwhile wait in a separate buffer. Its own writers wait until it is complete (`dispatch::checks::snapshot`).
//! A value with cold pages is written in the same way, but from a frozen copy.
//! A snapshot for replicas can begin in memory and continue in a file ([`Route`]).
//! A checkpoint is such a snapshot, in which `CheckpointWriter` takes the records whose values are in the store.
//! Invariants: 1. while many bytes wait for the disk or the replicas, only records that a command is about to change
//! are captured. 2. the file has its final name only when it is complete. 3. writers wait while the buffers, without
//! their largest value, exceed their limit. Nothing waits for a stalled disk except writers, and the cancelling of a save.
//! Not here: when a slice runs, and for how long (`bgsave`); replicas that stop reading (`replication::primary::transfer`).

use super::caches::Caches;
use super::early_slices::EarlySlices;
use super::sending::Sending;
use super::write_dataset::{SnapshotOptions, unreadable_value, write_head};
use crate::replication::SavedBacklog;
use crate::server_state::Budget;
use bytes::Bytes;
use dovetail_base::{DbIndex, Micros};
use dovetail_dataset::keyspace::cold::{
    CheckpointWriter, ColdSnapshot, DamageSearch, FrozenValue, KeyNames, PagedKeyWriter, Tier,
};
use dovetail_dataset::keyspace::{DatasetCapture, Entry, Keyspace, UsageReader};
use dovetail_dataset::rdb::{BlockPosition, ModuleBlock, Usage, Writer};
use dovetail_dataset::value::object_in_memory;
use dovetail_dataset::value::write_position::PartStart;
use dovetail_lua::Functions;
use dovetail_seam::cold::{CheckpointEnd, ColdError, Scanned, Scanner};
use dovetail_seam::disk::DiskError;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::host::{ChildEnd, ChildProgress, ProcessStats};
use dovetail_seam::persistence::SaveKind;
use dovetail_seam::save_file::{BackgroundSave, Part, Pieces, RawData};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;
use std::task::Poll;

/// The minimum size of a write to the disk, except at the end.
const PIECE_BYTES: usize = 256 << 10;
/// On a quiet server, the disk gets about this many bytes at a time. Writers that wait for room go on after each such write.
const QUIET_BATCH_BYTES: usize = 1 << 20;
/// The buffers have room for at least this many batches: one being written, the next, and the records that writers change.
const BATCHES_IN_BUFFERS: usize = 4;
/// The limit of the buffers is usually the used memory divided by this, and at least [`USUAL_LIMIT_MIN`].
const BUFFER_SHARE: usize = 16;
const USUAL_LIMIT_MIN: u64 = 8 << 20;
/// The limit when no memory is free.
const LIMIT_MIN: u64 = (BATCHES_IN_BUFFERS * QUIET_BATCH_BYTES) as u64;
/// About what the packer and the output of a replica take beside the buffers.
const OTHER_BUFFER_BYTES: u64 = 8 << 20;
/// A snapshot fails when writers or replicas have waited this long for one write to the disk.
const STALL_MAX: Micros = Micros::from_secs(10);

/// The limit of the buffers, in bytes, if memory is not short.
pub(super) fn usual_buffer_limit(stats: &ProcessStats) -> u64 {
    (stats.used_memory / BUFFER_SHARE as u64).max(USUAL_LIMIT_MIN)
}

/// The limit of the buffers, in bytes, for a snapshot that begins now. It is better that writers wait than that they get the
/// server killed, so the buffers take at most half of the free memory.
fn buffer_limit(stats: &ProcessStats) -> usize {
    let mut limit = usual_buffer_limit(stats);
    if stats.available_memory > 0 {
        let free = (stats.available_memory).saturating_sub(stats.rss + OTHER_BUFFER_BYTES);
        limit = limit.min((free / 2).max(LIMIT_MIN));
    }
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// Whether a value can be huge: that takes much memory outside of the records. The margin covers what is only estimated.
fn may_have_huge_values(keyspace: &Keyspace, stats: &ProcessStats) -> bool {
    let in_records: usize = keyspace.iter().map(|db| db.store().total_memory()).sum();
    let outside = stats.used_memory.checked_sub(in_records as u64);
    outside.is_none_or(|outside| outside > buffer_limit(stats) as u64 / 2)
}

/// A value with cold pages that has been captured.
struct Frozen {
    db: DbIndex,
    usage: Option<Usage>,
    value: FrozenValue,
}

/// A value that goes straight to the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Streamed {
    /// The first [`Frozen`] one.
    Frozen,
    /// The huge one that the capture passes in parts.
    Huge,
}

/// The state while such a value is partly encoded.
struct Streaming {
    value: Streamed,
    next_part: PartStart,
    /// The records that are captured meanwhile, and the database of the last one.
    others: Writer<Pieces>,
    db: Option<DbIndex>,
}

/// The encoded bytes of the captured records, until they are passed to the disk or the replicas.
struct Encoded {
    /// The RDB encoder. `None` once the snapshot is completely encoded.
    writer: Option<Writer<Pieces>>,
    /// The encoded data that the disk or the replicas have not taken yet, once `writer` has finished.
    rest: RawData,
    /// The database of the last record.
    db: Option<DbIndex>,
    /// How many keys each database has, and how many of them have an expire time.
    sizes: Vec<(u64, u64)>,
    usage: UsageReader,
    /// The writer of a long value that is partly encoded, and where its next part begins.
    long: Option<(Writer<Pieces>, PartStart)>,
    /// The same for the directory of a paged value in a checkpoint.
    directory: Option<(Writer<Pieces>, PagedKeyWriter)>,
    frozen: VecDeque<Frozen>,
    /// The bytes of memory of the values in `frozen`.
    frozen_memory: usize,
    /// The number of buffered bytes above which writers wait. A value with more memory than this is huge.
    buffer_limit: usize,
    /// The buffers may exceed their limit by this many bytes, which are those of their largest value. Otherwise all writers
    /// would wait until such a value is written.
    exempt_bytes: usize,
    streaming: Option<Streaming>,
    /// The values that are cold when their records are captured. They are encoded after the hot ones.
    cold: Option<Rc<ColdSnapshot>>,
    /// Set instead of `cold` if the snapshot is a checkpoint.
    checkpoint: Option<CheckpointWriter>,
    tier: Option<Rc<Tier>>,
    /// Why a cold value cannot be read, so that the snapshot fails.
    failure: Option<ColdError>,
    /// Looks for the key of that value, before `failure` is set.
    search: Option<DamageSearch>,
    key_names: KeyNames,
    keys: u64,
    /// How many records, or parts of long ones, have been encoded so far.
    steps: u64,
}

impl Encoded {
    /// The encoded data that are ready for the disk or the replicas.
    fn pieces(&mut self) -> &mut Pieces {
        match &mut self.writer {
            Some(writer) => writer.sink(),
            None => &mut self.rest.pieces,
        }
    }

    /// Removes and returns about `bytes` of encoded data for the next write to the file.
    fn take_raw(&mut self, bytes: usize) -> RawData {
        let mut raw = match &mut self.writer {
            Some(writer) => writer.take_raw(),
            None => std::mem::take(&mut self.rest),
        };
        let front = raw.pieces.take_front(bytes);
        *self.pieces() = std::mem::replace(&mut raw.pieces, front);
        raw
    }

    /// The bytes of all captured records that are still here.
    fn buffered_bytes(&mut self) -> usize {
        let streaming = self.streaming.as_mut();
        let others = streaming.map_or(0, |streaming| streaming.others.sink().len());
        self.pieces().len() + self.long_bytes() + others + self.frozen_memory
    }

    /// Runs `encode` for one value, of which `begun_bytes` are encoded already, and exempts that value if it is the largest.
    fn measure<R>(&mut self, begun_bytes: usize, encode: impl FnOnce(&mut Self) -> R) -> R {
        let of_others = self.buffered_bytes() - begun_bytes;
        let result = encode(self);
        let of_value = self.buffered_bytes().saturating_sub(of_others);
        self.exempt_bytes = self.exempt_bytes.max(of_value);
        result
    }

    /// Frees all captured records. The capture must have ended.
    fn discard(&mut self) {
        self.writer = None;
        self.long = None;
        self.directory = None;
        self.streaming = None;
        self.frozen.clear();
        self.frozen_memory = 0;
    }

    fn receive(&mut self, db: DbIndex, entry: Entry<'_>) {
        if self.take_for_checkpoint(db, entry) {
            return;
        }
        if let Some(value) = self
            .tier
            .as_ref()
            .and_then(|tier| FrozenValue::of(tier, entry))
        {
            let usage = self.usage.of(db, entry);
            self.frozen_memory += value.memory();
            self.frozen.push_back(Frozen { db, usage, value });
            return;
        }
        let cold = match &self.cold {
            Some(cold) if entry.is_cold() => Rc::clone(cold),
            _ => {
                self.key(db, entry, self.usage.of(db, entry));
                return;
            }
        };
        let taken = cold.receive(db, entry, &mut |entry| {
            self.key(db, entry, self.usage.of_cold(db))
        });
        let failure = taken
            .err()
            .map(|error| self.key_names.add_to(error, db, entry.key()));
        self.failure = self.failure.take().or(failure);
    }

    /// Returns whether `entry` is encoded without its value, because a checkpoint leaves that in the store.
    fn take_for_checkpoint(&mut self, db: DbIndex, entry: Entry<'_>) -> bool {
        let others = self
            .streaming
            .as_mut()
            .map(|streaming| &mut streaming.others);
        let (Some(checkpoint), Some(writer)) =
            (&mut self.checkpoint, others.or(self.writer.as_mut()))
        else {
            return false;
        };
        let Ok(is_taken) = checkpoint.write_key(writer, db, entry);
        self.keys += u64::from(is_taken);
        self.steps += u64::from(is_taken);
        is_taken
    }

    /// Encodes the next part of the index of a checkpoint. Returns false if none was left.
    fn write_index(&mut self) -> bool {
        let both = self.checkpoint.as_mut().zip(self.writer.as_mut());
        both.is_some_and(|(checkpoint, writer)| checkpoint.write_index(writer) == Ok(true))
    }

    fn streamed(&self) -> Option<Streamed> {
        self.streaming.as_ref().map(|streaming| streaming.value)
    }

    /// Lets a value of the database `db` go straight to the output. Other records wait in a second writer meanwhile.
    fn begin_streaming(&mut self, db: DbIndex, value: Streamed) {
        debug_assert_eq!(self.streamed(), None, "two values would be mixed");
        self.streaming = self.writer_in(db).map(|writer| Streaming {
            value,
            next_part: PartStart::BEGINNING,
            others: writer.beside(),
            db: None,
        });
    }

    /// Encodes the next part of the streamed value in `entry`. Returns whether it was the last one.
    fn stream_part(&mut self, entry: Entry<'_>, usage: Option<Usage>) -> bool {
        let (Some(writer), Some(mut streaming)) = (&mut self.writer, self.streaming.take()) else {
            debug_assert!(false, "{AFTER_THE_END}");
            return true;
        };

        self.steps += 1;
        let bytes_before = writer.sink().len();
        let next = writer.key_part_in_place(entry, usage, streaming.next_part);
        // The other records cannot leave before this value ends, which may take minutes. So writers get some room for each part.
        self.exempt_bytes += (writer.sink().len() - bytes_before) / BUFFER_SHARE;

        if let Some(next) = next {
            streaming.next_part = next;
            self.streaming = Some(streaming);
            return false;
        }
        writer.append(streaming.others);
        self.db = streaming.db.or(self.db);
        self.keys += 1;
        true
    }

    /// Whether a frozen value is the next thing to encode. It must wait for the end of a huge one.
    fn is_frozen_next(&self) -> bool {
        !self.frozen.is_empty() && self.streamed() != Some(Streamed::Huge)
    }

    /// Encodes the next part of the first frozen value, once its pages are read. Returns [`Scanned::End`] if there is none.
    fn write_frozen(&mut self) -> Scanned {
        let Some(mut first) = self.frozen.pop_front() else {
            return Scanned::End;
        };
        if self.streaming.is_none() {
            self.begin_streaming(first.db, Streamed::Frozen);
            if let Some(writer) = &mut self.writer {
                writer.read_pages_from(first.value.tier());
            }
        }

        let pages_read = self.writer.as_ref().map_or(0, Writer::pages_read);
        if !first.value.read_ahead(pages_read) {
            self.frozen.push_front(first);
            return Scanned::Waiting;
        }

        let entry = first.value.entry();
        let is_complete = self.stream_part(entry, first.usage);
        if let Some(Err(error)) = self.writer.as_mut().map(Writer::take_unreadable) {
            self.failure = Some(self.key_names.add_to(error, first.db, entry.key()));
            return Scanned::Waiting;
        }

        if is_complete {
            self.frozen_memory -= first.value.memory();
        } else {
            self.frozen.push_front(first);
        }
        Scanned::More
    }

    /// Encodes the next cold values. Call it after all records have been captured.
    fn scan_cold(&mut self, keyspace: &Keyspace) -> Scanned {
        let Some(cold) = self.cold.clone() else {
            return Scanned::End;
        };
        if let Some(search) = &mut self.search {
            let Poll::Ready(error) = search.step(&cold, keyspace) else {
                return Scanned::More;
            };
            self.failure = Some(error);
            return Scanned::Waiting;
        }

        let scanned = cold.scan(Scanner::Slices, &mut |db, entry| {
            let usage = self.usage.of_cold(db);
            self.measure(0, |encoded| encoded.key(db, entry, usage));
        });
        scanned.unwrap_or_else(|error| {
            self.search = Some(DamageSearch::new(error, self.key_names));
            Scanned::More
        })
    }

    fn key(&mut self, db: DbIndex, entry: Entry<'_>, usage: Option<Usage>) {
        if let Some(writer) = self.writer_in(db) {
            let Ok(()) = writer.key(entry, usage);
            self.keys += 1;
            self.steps += 1;
        }
    }

    /// Whether `entry` is encoded as a directory that takes several steps.
    fn has_long_directory(&self, entry: Entry<'_>) -> bool {
        self.checkpoint.is_some() && PagedKeyWriter::is_long(entry)
    }

    /// Encodes the next part of a long directory. Returns whether it was the last one.
    fn directory_part(&mut self, db: DbIndex, entry: Entry<'_>) -> bool {
        self.steps += 1;
        let Some((mut long, mut key)) = self.directory.take() else {
            self.directory = self.writer.as_ref().and_then(|writer| {
                let mut long = writer.beside();
                let Ok(key) = PagedKeyWriter::begin(&mut long, db, entry);
                Some((long, key?))
            });
            // A value whose directory cannot be saved is written with its elements.
            if self.directory.is_none() {
                self.receive(db, entry);
            }
            return self.directory.is_none();
        };

        let Ok(()) = key.write_part(&mut long, entry);
        if !key.is_finished() {
            self.directory = Some((long, key));
            return false;
        }
        if let Some(writer) = self.writer_in(db) {
            writer.append(long);
            self.keys += 1;
        }
        true
    }

    fn is_huge(&self, entry: Entry<'_>) -> bool {
        object_in_memory(entry).is_some_and(|value| {
            value.estimated_memory() > self.buffer_limit && !value.has_cold_pages()
        })
    }

    /// Encodes the next part of a long value. Returns whether it was the last one.
    fn part(&mut self, db: DbIndex, entry: Entry<'_>) -> bool {
        if self.streamed() == Some(Streamed::Huge) {
            return self.stream_part(entry, self.usage.of(db, entry));
        }
        if self.directory.is_some() || (self.long.is_none() && self.has_long_directory(entry)) {
            return self.directory_part(db, entry);
        }
        if self.long.is_none() && self.take_for_checkpoint(db, entry) {
            return true;
        }
        if self.long.is_none() && self.is_huge(entry) {
            self.begin_streaming(db, Streamed::Huge);
            return self.stream_part(entry, self.usage.of(db, entry));
        }

        let (mut long, from) = match (self.long.take(), &self.writer) {
            (Some(begun), _) => begun,
            (None, Some(writer)) => (writer.beside(), PartStart::BEGINNING),
            (None, None) => {
                debug_assert!(false, "{AFTER_THE_END}");
                return true;
            }
        };

        self.steps += 1;
        let usage = self.usage.of(db, entry);
        if let Some(next) = long.key_part(entry, usage, from) {
            self.long = Some((long, next));
            return false;
        }

        if let Some(writer) = self.writer_in(db) {
            writer.append(long);
            self.keys += 1;
        }
        true
    }

    /// Returns the writer for the next key, after it has selected database `db` in the snapshot if necessary.
    fn writer_in(&mut self, db: DbIndex) -> Option<&mut Writer<Pieces>> {
        let Some(writer) = &mut self.writer else {
            debug_assert!(false, "{AFTER_THE_END}");
            return None;
        };
        let (writer, selected) = match &mut self.streaming {
            Some(streaming) => (&mut streaming.others, &mut streaming.db),
            None => (writer, &mut self.db),
        };
        if selected.replace(db) != Some(db) {
            let (keys, with_ttl) = self.sizes.get(db.index()).copied().unwrap_or_default();
            let Ok(()) = writer.select(u64::from(db.0), keys, with_ttl);
        }
        Some(writer)
    }

    /// The bytes of memory in all buffers.
    fn memory(&mut self) -> usize {
        let long = self.long.iter_mut().map(|long| &mut long.0);
        let long = long.chain(self.directory.iter_mut().map(|directory| &mut directory.0));
        let others = self
            .streaming
            .iter_mut()
            .map(|streaming| &mut streaming.others);
        let writers = self.writer.iter_mut().chain(long).chain(others);
        let of_writers: usize = writers
            .map(|writer| writer.memory() + writer.sink().memory())
            .sum();
        of_writers
            + self.frozen_memory
            + self.rest.memory()
            + self.cold.as_ref().map_or(0, |cold| cold.memory())
            + self.checkpoint.as_ref().map_or(0, CheckpointWriter::memory)
    }

    /// How many bytes of the unfinished long value are encoded so far.
    fn long_bytes(&mut self) -> usize {
        let long = self.long.as_mut().map(|long| &mut long.0);
        let directory = self.directory.as_mut().map(|directory| &mut directory.0);
        long.or(directory).map_or(0, |writer| writer.sink().len())
    }
}

const AFTER_THE_END: &str = "a record is captured after the end of the snapshot";

/// Encodes the captured records.
struct Encoder(RefCell<Encoded>);

impl DatasetCapture for Encoder {
    fn receive(&self, db: DbIndex, entry: Entry<'_>) {
        let mut encoded = self.0.borrow_mut();
        encoded.measure(0, |encoded| encoded.receive(db, entry));
    }

    fn receive_part(&self, db: DbIndex, entry: Entry<'_>) -> bool {
        let mut encoded = self.0.borrow_mut();
        let begun_bytes = match encoded.streamed() {
            Some(Streamed::Huge) => encoded.pieces().len(),
            Some(Streamed::Frozen) | None => encoded.long_bytes(),
        };
        encoded.measure(begun_bytes, |encoded| encoded.part(db, entry))
    }

    fn receives_pages_in_parts(&self, entry: Entry<'_>) -> bool {
        self.0.borrow().has_long_directory(entry)
    }

    fn is_huge(&self, entry: Entry<'_>) -> bool {
        self.0.borrow().is_huge(entry)
    }
}

/// How far a snapshot has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Some records are not encoded yet.
    Capturing,
    /// All records are encoded.
    Captured,
    /// All data have been passed to the disk thread.
    HandedOver,
    /// The snapshot has failed because the disk stalls. It ends when the running write returns.
    Abandoned,
}

/// The error of a snapshot in [`Stage::Abandoned`].
fn stalled_disk() -> SeamError {
    let secs = STALL_MAX.as_secs();
    let why =
        format!("the disk has taken no data for {secs} seconds, and clients had to wait for it");
    SeamError::new(ErrorKind::Io, why)
}

impl Stage {
    /// The kind of the latest batch for the disk thread.
    const fn part(self) -> Part {
        match self {
            Self::HandedOver => Part::Last,
            Self::Capturing | Self::Captured | Self::Abandoned => Part::Some,
        }
    }
}

/// Where the finished bytes of a snapshot go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Replicas take them from memory, with [`Slices::take_piece`].
    Memory,
    /// The next job begins the file, with the bytes that the replicas have not taken.
    Diverted,
    /// Into the file.
    File,
}

/// A snapshot that is written in slices.
pub(super) struct Slices {
    encoder: Rc<Encoder>,
    /// Packs the data and writes the file, in the background.
    file: Box<dyn BackgroundSave>,
    pub(super) route: Route,
    /// If not, requests need not look for huge values.
    pub(super) may_have_huge_values: bool,
    sending: Sending,
    /// The memory of the capture in the keyspace, as of the last slice.
    capture_memory: usize,
    /// The data of modules as they were when the snapshot began. Some are written after the keys.
    module_blocks: Rc<[ModuleBlock]>,
    module_caches: Caches,
    backlog: SavedBacklog,
    stage: Stage,
    /// Set while the next cold values are being read. The store wakes the event loop when they are there.
    waits_for_store: bool,
    /// The bytes of the batch that the disk thread is busy with.
    writing_bytes: usize,
    /// The size of the next write. The disk gets at most one after each slice, so it grows with the time between them.
    batch_bytes: usize,
    /// Since when somebody waits for the running write to the disk.
    stalled_since: Option<Micros>,
    /// The peak number of bytes that waited for the disk or the replicas.
    peak_bytes: usize,
    /// `rdb-key-save-delay`: the pause after each key, or part of a long value, in microseconds. For tests.
    key_delay_us: u64,
    /// When the next slice is due.
    next_slice: Micros,
    pub(super) early: EarlySlices,
    /// The error of a write, until [`Self::poll`] reports it.
    write_error: Option<DiskError>,
}

impl fmt::Debug for Slices {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Slices")
            .field("file", &self.file)
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}

impl Slices {
    /// Begins a snapshot of the current dataset. `file` must be new. Its packer does the compression and the
    /// checksum, not `writer`.
    pub(super) fn begin(
        purpose: SaveKind,
        keyspace: &mut Keyspace,
        functions: &Functions,
        options: &SnapshotOptions,
        mut writer: Writer<Pieces>,
        file: Box<dyn BackgroundSave>,
        stats: &ProcessStats,
    ) -> Self {
        let Ok(()) = write_head(&mut writer, purpose, functions, options);
        let checkpoint = options.is_checkpoint.then(|| {
            let Ok(()) = CheckpointWriter::write_head(&mut writer, keyspace);
            CheckpointWriter::begin(keyspace).expect("the store has checkpoints")
        });

        let sizes = keyspace.iter();
        let sizes = sizes.map(|db| (db.len() as u64, db.with_ttl() as u64));
        let encoder = Rc::new(Encoder(RefCell::new(Encoded {
            writer: Some(writer),
            rest: RawData::default(),
            db: None,
            sizes: sizes.collect(),
            usage: keyspace.usage_reader(),
            long: None,
            directory: None,
            frozen: VecDeque::new(),
            frozen_memory: 0,
            buffer_limit: buffer_limit(stats),
            exempt_bytes: 0,
            streaming: None,
            cold: options.cold.clone(),
            checkpoint,
            tier: keyspace.tier().cloned(),
            failure: None,
            search: None,
            key_names: options.key_names,
            keys: 0,
            steps: 0,
        })));

        if options.parts.keys {
            let capture: Rc<dyn DatasetCapture> = Rc::<Encoder>::clone(&encoder);
            keyspace.begin_capture(&capture);
        }
        Self {
            encoder,
            route: Route::File,
            may_have_huge_values: may_have_huge_values(keyspace, stats),
            file,
            sending: Sending::default(),
            capture_memory: 0,
            module_blocks: Rc::clone(&options.module_blocks),
            module_caches: options.module_caches.clone(),
            backlog: options.backlog.clone(),
            stage: Stage::Capturing,
            waits_for_store: false,
            writing_bytes: 0,
            batch_bytes: QUIET_BATCH_BYTES,
            stalled_since: None,
            peak_bytes: 0,
            key_delay_us: u64::try_from(options.key_delay_us).unwrap_or(0),
            next_slice: Micros(0),
            early: EarlySlices::default(),
            write_error: None,
        }
    }

    /// The bytes that wait for the disk or the replicas.
    fn waiting_bytes(&self) -> usize {
        self.sending.len() + self.encoder.0.borrow_mut().pieces().len()
    }

    /// While this many bytes wait, only records that are about to change are captured.
    fn waiting_bytes_max(&self) -> usize {
        let wanted = self.batch_bytes.max(2 * QUIET_BATCH_BYTES);
        wanted.min(self.buffer_limit() / BATCHES_IN_BUFFERS)
    }

    /// The bytes of all records that are captured, and not yet written or sent.
    fn buffered_bytes(&self) -> usize {
        self.writing_bytes + self.sending.len() + self.encoder.0.borrow_mut().buffered_bytes()
    }

    fn buffer_limit(&self) -> usize {
        self.encoder.0.borrow().buffer_limit
    }

    /// Whether writers must wait, because the buffers have no room for the records that they would change.
    pub(super) fn is_full(&self) -> bool {
        let limit = self.buffer_limit() + self.encoder.0.borrow().exempt_bytes;
        self.stage == Stage::Capturing && self.buffered_bytes() > limit
    }

    /// Gives the snapshot up and frees its buffers if the disk has held up writers for [`STALL_MAX`], or the replicas
    /// that read its file. Returns the error then.
    pub(super) fn abandon_if_stalled(
        &mut self,
        now: Micros,
        keyspace: &mut Keyspace,
        is_for_replicas: bool,
    ) -> Option<SeamError> {
        let is_writing = self.route == Route::File
            && (self.writing_bytes > 0 || self.stage == Stage::HandedOver);
        let is_awaited = is_for_replicas || self.is_full() || keyspace.is_capture_awaited();
        if !is_writing || !is_awaited {
            self.stalled_since = None;
            return None;
        }
        if now.minus(*self.stalled_since.get_or_insert(now)) < STALL_MAX {
            return None;
        }

        keyspace.end_capture();
        self.encoder.0.borrow_mut().discard();
        self.stage = Stage::Abandoned;
        Some(stalled_disk())
    }

    /// Whether [`Self::abandon_if_stalled`] has given the snapshot up.
    pub(super) fn is_abandoned(&self) -> bool {
        self.stage == Stage::Abandoned
    }

    /// The bytes of memory in all buffers, whether they are filled or not. Memory that this sum omits would count
    /// towards `maxmemory`, so keys would be evicted for it.
    pub(super) fn memory(&self) -> usize {
        self.file.memory()
            + self.sending.memory()
            + self.capture_memory
            + self.encoder.0.borrow_mut().memory()
    }

    /// When the next slice is due. `None` while too many bytes wait for the disk or the replicas, whose progress
    /// then wakes the event loop.
    pub(super) fn next_slice(&self) -> Option<Micros> {
        let has_room = self.waiting_bytes() < self.waiting_bytes_max()
            && self.writing_bytes < 2 * self.batch_bytes;
        let has_work = self.stage == Stage::Capturing && !self.waits_for_store;
        (has_work && has_room).then_some(self.next_slice)
    }

    /// Runs one slice if it is due: encodes more records of the snapshot, as long as `goes_on` returns true.
    pub(super) fn advance(
        &mut self,
        now: Micros,
        budget: &Budget,
        keyspace: &mut Keyspace,
        goes_on: &mut dyn FnMut() -> bool,
    ) {
        self.batch_bytes =
            budget.batch_bytes(QUIET_BATCH_BYTES, self.buffer_limit() / BATCHES_IN_BUFFERS);
        self.waits_for_store = false;
        if self.next_slice().is_some_and(|due| due <= now)
            && self.encoder.0.borrow().failure.is_none()
        {
            // `key_delay_us` is a test aid (`rdb-key-save-delay`): it ends the slice after one
            // step, and postpones the next slice.
            let steps = self.steps();
            let mut goes_on = || {
                let is_delayed = self.key_delay_us > 0 && self.steps() > steps;
                !is_delayed && self.waiting_bytes() < self.waiting_bytes_max() && goes_on()
            };
            let has_more = self.write_index_and_caches(&mut goes_on);
            let scanned = if has_more {
                Scanned::More
            } else {
                self.write_keys(keyspace, &mut goes_on)
            };

            self.waits_for_store = scanned == Scanned::Waiting;
            self.next_slice = now.plus(Micros(self.key_delay_us * (self.steps() - steps)));
            if scanned == Scanned::End {
                self.end();
            }
        }

        keyspace.release_captured();
        self.capture_memory = keyspace.iter().map(|db| db.store().capture_memory()).sum();
        let buffered_bytes = self.buffered_bytes();
        self.peak_bytes = self.peak_bytes.max(buffered_bytes);
        // The exemption ends as the buffers drain.
        let mut encoded = self.encoder.0.borrow_mut();
        encoded.exempt_bytes = encoded.exempt_bytes.min(buffered_bytes);
    }

    /// Encodes records while `goes_on` returns true: frozen values as soon as there are some, and cold values last.
    fn write_keys(&self, keyspace: &mut Keyspace, goes_on: &mut dyn FnMut() -> bool) -> Scanned {
        let has_frozen = || self.encoder.0.borrow().is_frozen_next();
        loop {
            while has_frozen() {
                let scanned = self.encoder.0.borrow_mut().write_frozen();
                if scanned == Scanned::Waiting || !goes_on() {
                    return scanned;
                }
            }
            let has_more = keyspace.capture_some(&mut || !has_frozen() && goes_on());
            match (has_frozen(), has_more) {
                (true, _) => {}
                (false, true) => return Scanned::More,
                (false, false) => break,
            }
        }

        let mut scanned = Scanned::More;
        while scanned == Scanned::More && (self.encoder.0.borrow().cold.is_none() || goes_on()) {
            scanned = self.encoder.0.borrow_mut().scan_cold(keyspace);
        }
        scanned
    }

    /// Encodes parts of the index of a checkpoint, of the caches of modules and of the backlog. Returns whether more may follow. They come
    /// first: the store removes no value until its index is written, and a cache is more useful if few keys have changed.
    fn write_index_and_caches(&self, goes_on: &mut dyn FnMut() -> bool) -> bool {
        let write = |writer: &mut _| {
            self.module_caches.write_next(writer) == Ok(true)
                || self.backlog.write_next(writer) == Ok(true)
        };
        loop {
            let has_written = {
                let encoded = &mut *self.encoder.0.borrow_mut();
                encoded.write_index() || encoded.writer.as_mut().is_some_and(write)
            };
            if !has_written || !goes_on() {
                return has_written;
            }
        }
    }

    /// Finishes the encoding, after all records have been captured.
    fn end(&mut self) {
        self.stage = Stage::Captured;
        let mut encoded = self.encoder.0.borrow_mut();
        let Some(mut writer) = encoded.writer.take() else {
            return;
        };

        if let Some(checkpoint) = &mut encoded.checkpoint {
            let Ok(()) = checkpoint.flush(&mut writer);
        }
        let Ok(()) = writer.module_blocks(&self.module_blocks, BlockPosition::AfterKeys);

        encoded.rest = writer.into_raw();
    }

    /// How many records, or parts of long ones, have been encoded so far.
    fn steps(&self) -> u64 {
        self.encoder.0.borrow().steps
    }

    /// The next piece for replicas, if there is one.
    pub(super) fn take_piece(&mut self) -> Option<Bytes> {
        debug_assert_eq!(self.route, Route::Memory, "the file would lack this piece");
        if self.sending.is_empty() {
            self.feed_disk();
        }
        self.sending.take_piece()
    }

    /// Continues the write to disk. Returns the progress and, once the snapshot has ended, its result, in the same
    /// types as for a save by a child process.
    pub(super) fn poll(&mut self) -> (ChildProgress, Option<ChildEnd>) {
        let keys = self.encoder.0.borrow().keys;
        let progress = ChildProgress {
            keys,
            // No memory is copied on write here. Report the encoded data instead: now, and the
            // peak.
            cow_bytes: [self.buffered_bytes() as u64, self.peak_bytes as u64],
            reported_at: Micros(0),
        };

        let is_durable = match self.poll_store() {
            Ok(is_durable) => is_durable,
            Err(why) => {
                // The caller removes the file, so no job may still write it.
                self.file.cancel();
                return (progress, Some(ChildEnd::Failed(why)));
            }
        };

        let is_idle = self.feed_disk() && self.sending.is_empty();
        let end = match (self.write_error.take(), self.stage) {
            (Some(error), _) => Some(ChildEnd::Failed(error.into())),
            (None, Stage::Abandoned) if is_idle => Some(ChildEnd::Failed(stalled_disk())),
            (None, Stage::HandedOver) if is_idle && is_durable => Some(ChildEnd::Done),
            (None, _) => None,
        };
        (progress, end)
    }

    /// Gives the disk thread the next batch once it has finished the last one. Returns true if it is idle and got nothing.
    pub(super) fn feed_disk(&mut self) -> bool {
        if self.write_error.is_some() {
            return false;
        }
        let file = &mut self.file;
        match file.is_ready() {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => {
                self.write_error = Some(error);
                return false;
            }
        }

        match self.route {
            Route::Memory if !self.sending.is_empty() => return false,
            Route::Memory => self.sending = Sending::new(file.take_packed()),
            Route::Diverted => {
                let unsent = [self.sending.take_rest(), file.take_packed()].concat();
                self.writing_bytes = unsent.iter().map(Bytes::len).sum();
                self.route = Route::File;
                file.write_packed(unsent, self.stage.part());
                return false;
            }
            Route::File => self.sending = Sending::default(),
        }
        self.writing_bytes = 0;

        let waiting = self.encoder.0.borrow_mut().pieces().len();
        match self.stage {
            Stage::Abandoned | Stage::HandedOver => return true,
            Stage::Capturing if waiting < PIECE_BYTES => return true,
            Stage::Capturing | Stage::Captured => {}
        }

        let raw = self.encoder.0.borrow_mut().take_raw(self.batch_bytes);
        self.writing_bytes = raw.pieces.len();
        self.stalled_since = None;
        if self.stage == Stage::Captured && self.writing_bytes == waiting {
            self.stage = Stage::HandedOver;
        }
        if self.route == Route::Memory {
            file.pack(raw, self.stage.part());
        } else {
            file.write(raw, self.stage.part());
        }
        false
    }

    /// Whether records are left to capture, and no error has ended the snapshot. Only [`Self::poll`] may complete its file.
    pub(super) fn is_capturing(&self) -> bool {
        self.stage == Stage::Capturing && self.encoder.0.borrow().failure.is_none()
    }

    /// Whether the values that the file names in the store are durable.
    ///
    /// # Errors
    /// Why the snapshot fails because of the store.
    fn poll_store(&self) -> Result<bool, SeamError> {
        let encoded = self.encoder.0.borrow();
        if let Some(error) = &encoded.failure {
            return Err(unreadable_value(error.clone()));
        }
        match encoded
            .checkpoint
            .as_ref()
            .map(CheckpointWriter::poll_durable)
        {
            None | Some(Poll::Ready(Ok(()))) => Ok(true),
            Some(Poll::Pending) => Ok(false),
            Some(Poll::Ready(Err(error))) => {
                Err(error.wrap(format!("the cold values cannot be made durable: {error}")))
            }
        }
    }

    /// Notes what has become of the file, if it is a checkpoint. Returns whether it is one.
    pub(super) fn end_checkpoint_as(&self, end: CheckpointEnd) -> bool {
        let checkpoint = &mut self.encoder.0.borrow_mut().checkpoint;
        let Some(checkpoint) = checkpoint else {
            return false;
        };
        checkpoint.set_end(end);
        true
    }

    /// Ends the snapshot before it is complete. Returns the writer of its file, which may still be busy.
    pub(super) fn cancel(self, keyspace: &mut Keyspace) -> Box<dyn BackgroundSave> {
        keyspace.end_capture();
        self.file
    }
}
