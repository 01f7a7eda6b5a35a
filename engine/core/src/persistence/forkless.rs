//! A forkless snapshot, which the event loop itself writes in time slices between the requests of clients.
//!
//! Shape: [`Slices`] captures the dataset as it is when it begins ([`Keyspace::begin_capture`]), and its [`encoder`] encodes the
//! records in the order of their capture. The bytes go to a file, which a disk thread writes, or to replicas.
//! A snapshot for replicas can begin in memory and continue in a file ([`Route`]).
//! A checkpoint is such a snapshot, in which `CheckpointWriter` takes the records whose values are in the store.
//! Invariants: 1. while many bytes wait for the disk or the replicas, only records that a command is about to change
//! are captured. 2. the file has its final name only when it is complete. 3. writers wait while the buffers, without
//! their largest value, exceed their limit and the `spare_room`. Nothing waits for a stalled disk except writers, and the cancelling of a save.
//! 4. changes that cannot wait fill the buffers only up to a ceiling. Beyond it, the snapshot is lost, and gives way (`give_way`).
//! Not here: when a slice runs, and for how long (`bgsave`); replicas that stop reading (`replication::primary::transfer`).

mod encoder;

use super::caches::Caches;
use super::early_slices::EarlySlices;
use super::sending::Sending;
use super::spare_room::{Buffers, SpareRoom};
use super::write_dataset::{SnapshotOptions, unreadable_value, write_head};
use crate::replication::SavedBacklog;
use crate::server_state::Budget;
use bytes::Bytes;
use dovetail_base::Micros;
use dovetail_dataset::keyspace::cold::CheckpointWriter;
use dovetail_dataset::keyspace::{DatasetCapture, Keyspace};
use dovetail_dataset::rdb::{BlockPosition, ModuleBlock, Writer};
use dovetail_lua::Functions;
use dovetail_seam::cold::{CheckpointEnd, Scanned};
use dovetail_seam::disk::DiskError;
use dovetail_seam::error::SeamError;
use dovetail_seam::host::{ChildEnd, ChildProgress, Claim, Headroom, Host};
use dovetail_seam::persistence::SaveKind;
use dovetail_seam::save_file::{BackgroundSave, Part, Pieces};
use encoder::{Encoded, Encoder};
use std::cell::RefCell;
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
const LIMIT_MIN: usize = BATCHES_IN_BUFFERS * PIECE_BYTES;
/// Writers that wait for room fill the buffers up to this many times their limit, because the last write crosses it.
const LIMITS_IN_FULL_BUFFERS: usize = 2;
/// A snapshot is given up when writers or replicas have waited this long for one write to the disk.
const STALL_MAX: Micros = Micros::from_secs(10);

/// The limit of the buffers, in bytes, for a snapshot that begins now. It is better that writers wait than that they get the
/// server killed, so the buffers take at most half of the free memory.
fn buffer_limit(host: &mut dyn Host) -> usize {
    let usual = (host.used_memory() / BUFFER_SHARE as u64).max(USUAL_LIMIT_MIN);
    let free = Headroom::measure(host).map_or(u64::MAX, |it| it.spare(Claim::SaveBuffers));
    let limit = usize::try_from(usual.min(free / 2)).unwrap_or(usize::MAX);
    limit.max(LIMIT_MIN)
}

/// Whether the values of one write can exceed the `limit`: that takes much memory outside of the records. The margin covers what is only estimated.
fn may_exceed_limit(keyspace: &Keyspace, used_memory: u64, limit: usize) -> bool {
    let in_records: usize = keyspace.iter().map(|db| db.store().total_memory()).sum();
    let outside = used_memory.checked_sub(in_records as u64);
    outside.is_none_or(|outside| outside > limit as u64 / 2)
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
    /// The snapshot is given up, because the disk stalls or memory has run out. It ends when the running write returns.
    Abandoned,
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
    /// Whether its file is on a file system such as tmpfs.
    pub(super) is_file_in_memory: bool,
    /// See [`PersistenceState::copied_bytes_max`](super::state::PersistenceState::copied_bytes_max).
    pub(super) copied_bytes_max: Option<usize>,
    spare_room: SpareRoom,
    /// Whether writers wait for a value that is not captured yet.
    is_value_awaited: bool,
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
        host: &mut dyn Host,
    ) -> Self {
        let limit = buffer_limit(host);
        let copied_bytes_max =
            may_exceed_limit(keyspace, host.used_memory(), limit).then_some(limit);

        let Ok(()) = write_head(&mut writer, purpose, functions, options);
        let checkpoint = options.is_checkpoint.then(|| {
            let Ok(()) = CheckpointWriter::write_head(&mut writer, keyspace);
            CheckpointWriter::begin(keyspace).expect("the store has checkpoints")
        });

        let encoded = Encoded::new(writer, checkpoint, keyspace, options, limit);
        let encoder = Rc::new(Encoder(RefCell::new(encoded)));

        if options.parts.keys {
            let capture: Rc<dyn DatasetCapture> = Rc::<Encoder>::clone(&encoder);
            keyspace.begin_capture(&capture);
        }
        let slices = Self {
            encoder,
            route: Route::File,
            is_file_in_memory: false,
            copied_bytes_max,
            spare_room: SpareRoom::default(),
            is_value_awaited: false,
            file,
            sending: Sending::default(),
            capture_memory: 0,
            module_blocks: Rc::clone(&options.module_blocks),
            module_caches: options.module_caches.clone(),
            backlog: options.backlog.clone(),
            stage: Stage::Capturing,
            waits_for_store: false,
            writing_bytes: 0,
            batch_bytes: QUIET_BATCH_BYTES.min(limit / BATCHES_IN_BUFFERS),
            stalled_since: None,
            peak_bytes: 0,
            key_delay_us: u64::try_from(options.key_delay_us).unwrap_or(0),
            next_slice: Micros(0),
            early: EarlySlices::default(),
            write_error: None,
        };
        if let Some(headroom) = Headroom::measure(host) {
            slices.allow_copies(headroom.spare(Claim::Save));
        }
        slices
    }

    /// Sets the ceiling for changes that cannot wait, when the process has `spare` bytes left. They may grow the dataset as much
    /// as the buffers, so these get half.
    pub(super) fn allow_copies(&self, spare: u64) {
        let encoded = &mut *self.encoder.0.borrow_mut();
        let half = usize::try_from(spare / 2).unwrap_or(usize::MAX);
        let room = half.max(LIMITS_IN_FULL_BUFFERS * LIMIT_MIN);
        encoded.set_room(room);
    }

    /// Whether a change has reached that ceiling, so that its old value is missing.
    pub(super) fn has_overrun(&self) -> bool {
        self.encoder.0.borrow().has_overrun
    }

    /// Whether giving the snapshot up would free more memory than any snapshot needs.
    pub(super) fn holds_much_memory(&self, keyspace: &Keyspace) -> bool {
        // The size of a flushed database is known only in part, until its large values have been weighed.
        let holds_much = self.is_file_in_memory
            || keyspace.flushed_memory() > 0
            || self.buffered_bytes() > LIMITS_IN_FULL_BUFFERS * LIMIT_MIN;
        self.stage == Stage::Capturing && holds_much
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
        let exempt_bytes = self.encoder.0.borrow().exempt_bytes;
        let beyond = exempt_bytes.max(self.spare_room.bytes());
        self.stage == Stage::Capturing && self.buffered_bytes() > self.buffer_limit() + beyond
    }

    /// Whether values for which writers wait may go into the spare room, instead of waiting for the disk.
    fn has_room_for_awaited(&self) -> bool {
        self.is_value_awaited && self.buffered_bytes() < self.spare_room.bytes()
    }

    /// Adapts the spare room of the buffers. Returns for how long writers have waited since the last call.
    pub(super) fn adapt_room(
        &mut self,
        now: Micros,
        keyspace: &Keyspace,
        host: &mut dyn Host,
    ) -> Micros {
        self.is_value_awaited = keyspace.is_capture_awaited();
        let buffers = Buffers {
            bytes: self.buffered_bytes(),
            limit: self.buffer_limit(),
            hold_writes: self.is_full() || self.is_value_awaited,
        };
        self.spare_room.update(now, buffers, host)
    }

    /// Gives the snapshot up and frees its buffers if the disk has held up writers for [`STALL_MAX`], or the replicas
    /// that read its file. `is_awaited` says that either wait for it as a whole. Returns the reason then.
    pub(super) fn abandon_if_stalled(
        &mut self,
        now: Micros,
        keyspace: &mut Keyspace,
        is_awaited: bool,
    ) -> Option<String> {
        let is_writing = self.route == Route::File
            && (self.writing_bytes > 0 || self.stage == Stage::HandedOver);
        let is_awaited = is_awaited || keyspace.is_capture_awaited();
        if !is_writing || !is_awaited {
            self.stalled_since = None;
            return None;
        }
        if now.minus(*self.stalled_since.get_or_insert(now)) < STALL_MAX {
            return None;
        }

        self.abandon(keyspace);
        let secs = STALL_MAX.as_secs();
        Some(format!(
            "the disk has taken no data for {secs} seconds, and clients had to wait for it"
        ))
    }

    /// Gives the snapshot up, and frees its buffers.
    pub(super) fn abandon(&mut self, keyspace: &mut Keyspace) {
        keyspace.end_capture();
        self.encoder.0.borrow_mut().discard();
        self.stage = Stage::Abandoned;
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.stage == Stage::Abandoned
    }

    /// Whether the disk thread has a batch.
    pub(super) const fn is_writing(&self) -> bool {
        self.writing_bytes > 0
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
        (has_work && (has_room || self.has_room_for_awaited())).then_some(self.next_slice)
    }

    /// Runs one slice if it is due: encodes more records of the snapshot, as long as `goes_on` returns true.
    pub(super) fn advance(
        &mut self,
        now: Micros,
        budget: &Budget,
        keyspace: &mut Keyspace,
        goes_on: &mut dyn FnMut() -> bool,
    ) {
        let most = self.buffer_limit() / BATCHES_IN_BUFFERS;
        self.batch_bytes = budget.batch_bytes(QUIET_BATCH_BYTES.min(most), most);
        self.waits_for_store = false;
        if self.next_slice().is_some_and(|due| due <= now) && self.is_capturing() {
            // The scan waits for room by itself. If a single element exceeds the ceiling, another attempt would not help.
            let room = self.encoder.0.borrow_mut().lift_ceiling();

            // `key_delay_us` is a test aid (`rdb-key-save-delay`): it ends the slice after one
            // step, and postpones the next slice.
            let steps = self.steps();
            let mut goes_on = || {
                let is_delayed = self.key_delay_us > 0 && self.steps() > steps;
                let has_room =
                    self.waiting_bytes() < self.waiting_bytes_max() || self.has_room_for_awaited();
                !is_delayed && has_room && goes_on()
            };
            let has_more = self.write_index_and_caches(&mut goes_on);
            let scanned = if has_more {
                Scanned::More
            } else {
                self.write_keys(keyspace, &mut goes_on)
            };

            self.encoder.0.borrow_mut().set_room(room);
            self.waits_for_store = scanned == Scanned::Waiting;
            self.next_slice = now.plus(Micros(self.key_delay_us * (self.steps() - steps)));
            if scanned == Scanned::End {
                self.end();
            }
        }

        keyspace.release_captured();
        self.capture_memory = keyspace.capture_memory();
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
        let encoded = self.encoder.0.borrow();
        self.stage == Stage::Capturing && encoded.failure.is_none() && !encoded.has_overrun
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
