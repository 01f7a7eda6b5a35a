//! The store itself: it implements the seam, decides when to compact and when to refuse values, and gives each
//! completed request to its part.

mod checkpoints;
mod erasure;
mod inspect;

pub use inspect::{DamagedFile, Inspection};

use super::appender::{Appender, Stream};
use super::checkpoint::Checkpoint;
use super::compaction::Compaction;
use super::device::{Device, is_out_of_space};
use super::files::{FILES_MAX, Files};
use super::io::{BLOCK_BYTES, BlockIo, Completion, FileId, Operation};
use super::marker::Marker;
use super::places::Places;
use super::reads::{self, Contents, EndedRead, Reads};
use super::record;
use super::reserve::Reserve;
use super::scan::Scan;
use super::sizes::LogSizes;
use dovetail_base::Micros;
use dovetail_seam::cold::{
    Checkpoints, ColdError, ColdResult, ColdSizes, ColdStore, Erasing, Handle, ReadVisitor,
    Refusal, Scanned, Scanner, StartFrom, VALUE_BYTES_MAX,
};

/// Compaction begins when the files take this much space, in percent of the live bytes. A lower number saves space,
/// and causes more writes.
const DISK_PERCENT: u64 = 143;
/// The store is full when the live bytes are this share of the limit, in percent.
const LIVE_PERCENT_OF_LIMIT: u64 = 65;
/// A file has at most `1 / FILES_IN_LIVE_BYTES` of the live bytes and `1 / FILES_IN_LIMIT` of the limit, so that one
/// file more or less matters little.
const FILES_IN_LIVE_BYTES: u64 = 128;
const FILES_IN_LIMIT: u64 = 64;
/// The number of file ids that only compaction may use.
const SPARE_FILES: usize = 16;

/// Keeps values in append-only files.
#[derive(Debug)]
pub struct LogStore {
    sizes: LogSizes,
    /// The limit for the space on the disk; `u64::MAX` if there is none.
    limit: u64,
    device: Device,
    contents: Contents,
    reads: Reads,
    compaction: Compaction,
    reserve: Reserve,
    /// While a scan runs, no record moves and no file is removed.
    scan: Option<Scan>,
    /// The token for the reads of the next walk.
    next_token: u64,
    checkpoint: Option<Checkpoint>,
    marker: Marker,
    /// Set if the event loop must run once more, because the state of the checkpoint has changed.
    has_news: bool,
    /// Until this is set, dropping the store changes no file.
    is_started: bool,
    /// False if the store is read-only: its copies would fill the memory.
    compacts: bool,
    /// Set if an erasure has lacked the room for its next file, and has asked for a checkpoint.
    has_asked_for_checkpoint: bool,
}

impl LogStore {
    /// Makes a store on `io`. It touches no file before [`ColdStore::start`].
    #[must_use]
    pub fn new(io: Box<dyn BlockIo>, sizes: LogSizes) -> Self {
        let sizes = sizes.corrected();
        Self {
            sizes,
            limit: u64::MAX,
            device: Device::new(io, sizes.buffer_bytes),
            contents: Contents {
                places: Places::default(),
                files: Files::default(),
                appender: Appender::new(sizes),
            },
            reads: Reads::new(sizes.reading_bytes_max),
            compaction: Compaction::new(2 * sizes.buffer_bytes),
            reserve: Reserve::default(),
            scan: None,
            next_token: 0,
            checkpoint: None,
            marker: Marker::default(),
            has_news: false,
            is_started: false,
            compacts: true,
            has_asked_for_checkpoint: false,
        }
    }

    fn disk_bytes(&self) -> u64 {
        self.contents.files.bytes() + self.reserve.bytes()
    }

    /// The length at which a file is closed.
    fn file_bytes(&self) -> u64 {
        self.contents.appender.file_bytes() as u64
    }

    /// Adapts the length of new files to the live bytes and to the limit.
    fn adapt_file_bytes(&mut self) {
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let most = self.sizes.file_bytes as u64;
        let bytes = (files.live_bytes() / FILES_IN_LIVE_BYTES).clamp(most / 16, most);
        let bytes = usize::try_from(bytes.min(self.limit / FILES_IN_LIMIT));
        appender.set_file_bytes(bytes.unwrap_or(0).max(BLOCK_BYTES), files);
    }

    /// The size that the reserve file should have: room to write the waiting buffers, and to compact one file. A store
    /// that is smaller than one file needs no reserve.
    fn wanted_reserve(&self) -> u64 {
        let file_bytes = self.file_bytes();
        let waiting = (self.sizes.waiting_bytes_max as u64).min(self.limit / FILES_IN_LIMIT);
        // Create the reserve at the size of two files and remove it below one, so that it does not come and go.
        let files_needed = if self.reserve.bytes() > 0 { 1 } else { 2 };
        if self.contents.files.bytes() < files_needed * file_bytes {
            0
        } else {
            file_bytes + waiting
        }
    }

    fn wants_compaction(&self) -> bool {
        let files = &self.contents.files;
        let live = files.live_bytes();
        let file_bytes = self.file_bytes();
        let disk = self.disk_bytes() - files.obsolete_bytes();
        let dead = files.bytes() - files.obsolete_bytes() - live;
        // In a small store, the reserve and the open files alone would exceed the percentage.
        let is_wasteful = disk * 100 > live * DISK_PERCENT && dead > live / 3 + file_bytes;
        // On a full disk, a checkpoint frees space without copies, and it may need the rest of the space for its own file.
        let awaits_checkpoint = self.reserve.shortage().is_some() && files.checkpoint_bytes() > 0;
        files.has_unsyncable() || (!awaits_checkpoint && (is_wasteful || self.lacks_space()))
    }

    /// Whether compaction may run. It must not during a scan, or while an index is written.
    fn may_move_records(&self) -> bool {
        let checkpoint = self.checkpoint.as_ref();
        self.scan.is_none() && checkpoint.is_none_or(|checkpoint| checkpoint.index.is_none())
    }

    /// Whether the files are near their limit, or the disk is full.
    fn lacks_space(&self) -> bool {
        let disk = self.disk_bytes() - self.contents.files.obsolete_bytes();
        disk + 2 * self.file_bytes() > self.limit || self.reserve.shortage().is_some()
    }

    /// Whether puts must wait until space is reclaimed.
    fn waits_for_space(&self) -> bool {
        let is_reclaiming = self.compaction.is_running() || self.contents.files.is_removing();
        let disk = self.disk_bytes() - self.contents.files.checkpoint_bytes();
        let is_at_limit = is_reclaiming && disk >= self.limit;
        // Puts never wait while compaction is stopped: no value is removed meanwhile, so the files grow by live bytes only.
        self.may_move_records()
            && (is_at_limit || self.compaction.is_behind(self.sizes.waiting_bytes_max))
    }

    fn take_completions(&mut self) {
        while let Some(completion) = self.device.poll() {
            self.on_completion(completion);
        }
    }

    /// Waits until a request has ended. Returns false if none is in flight.
    fn wait_for_completion(&mut self) -> bool {
        let Some(completion) = self.device.wait() else {
            return false;
        };
        self.on_completion(completion);
        true
    }

    /// Passes the result of a request to the part of the store that has started it.
    fn on_completion(&mut self, Completion { request, result }: Completion) {
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let file = request.file;
        let device = &self.device;

        match &request.operation {
            Operation::Read(..) => {
                files[file].users -= 1;
                if let Some(read) = EndedRead::of(request, result) {
                    self.on_read(read);
                }
                return;
            }
            operation if file == FileId::RESERVE => {
                self.reserve.on_ended(operation, result, device)
            }
            operation if file == FileId::MARKER => {
                self.marker.on_ended(operation, result, device.now);
            }
            Operation::Create => appender.on_created(file, result, files, device),
            Operation::Write(offset, _) => appender.on_written(file, *offset, result, device),
            Operation::Remove => files.on_removed(file, result, device.now),
            Operation::Sync | Operation::SyncFolder => {
                files.on_synced(file, &request.operation, result);
            }
            Operation::Allocate(_) => {}
        }

        // Some results also concern other parts: a full disk, freed space, and a failed sync.
        match (&request.operation, result) {
            (Operation::Create | Operation::Write(..), Err(fault)) if is_out_of_space(fault) => {
                self.reserve.on_full_disk(device.error(file, fault));
            }
            (Operation::Remove, Ok(())) => {
                appender.end_pause();
                self.reserve.end_pause();
            }
            (Operation::Sync | Operation::SyncFolder, Err(fault)) => {
                // The system may have dropped the unwritten data: compaction copies these records.
                self.distrust(file, &request.operation, fault);
            }
            _ => {}
        }
    }

    fn on_read(&mut self, read: EndedRead) {
        if Reads::owns(read.token) {
            return self.reads.on_read(read, &self.contents.files, &self.device);
        }
        let scan = self.scan.as_mut().map(|scan| &mut scan.walk);
        let mut walks = scan.into_iter().chain(self.compaction.walk());
        match walks.find(|walk| walk.owns(read.token)) {
            Some(walk) => walk.on_read(read, &self.device),
            None => self.device.pool.recycle(read.buffer),
        }
    }

    /// Starts all requests that can run now. Returns when to call this again if no request ends before.
    fn start_requests(&mut self) -> Micros {
        self.adapt_file_bytes();
        let contents = &mut self.contents;
        let device = &mut self.device;
        let mut due = contents.appender.start_writes(&mut contents.files, device);
        if self.scan.is_none() && !self.marker.is_leaving() {
            due = due.min(contents.files.start_removal(device));
        }
        let is_failing = contents.appender.failure().is_some();
        let wanted = self.wanted_reserve();
        due = due.min(self.reserve.adjust(wanted, is_failing, &mut self.device));
        due = due.min(self.start_syncs());
        if self.may_move_records() && !self.compaction.is_running() {
            due = due.min(self.begin_compaction());
        }
        self.device.io.submit();
        due
    }

    fn begin_compaction(&mut self) -> Micros {
        if self.begin_erasing_file() {
            return Micros::NEVER;
        }
        if !self.compacts || !self.wants_compaction() {
            self.compaction.forget_debt();
            return Micros::NEVER;
        }
        self.next_token += 1;
        self.compaction
            .begin(self.next_token, &mut self.contents, self.device.now)
    }

    /// Takes the requests that have ended, starts new ones, and does a step of compaction if one is due. Returns whether
    /// compaction has made progress, and when to call this again if no request ends before.
    fn work(&mut self) -> (bool, Micros) {
        self.take_completions();
        let due = self.start_requests();
        if !self.may_move_records() || !self.compaction.is_running() {
            return (false, due);
        }
        let next_step = self.compaction.next_step();
        if next_step > self.device.now && !self.lacks_space() && !self.waits_for_space() {
            return (false, due.min(next_step));
        }
        let has_moved = self.compaction.step(&mut self.contents, &mut self.device);
        (has_moved, self.start_requests())
    }
}

impl ColdStore for LogStore {
    fn start(&mut self, nonce: u64, from: StartFrom<'_>) -> ColdResult<()> {
        self.start_from(nonce, from)
    }

    fn set_limit(&mut self, bytes: u64) {
        self.limit = if bytes == 0 { u64::MAX } else { bytes };
        self.adapt_file_bytes();
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        // A write may have ended since the last iteration.
        if self.refusal() == Some(Refusal::Busy) {
            self.take_completions();
            self.start_requests();
        }
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }

        let len: usize = parts.iter().map(|part| part.len()).sum();
        let value_len = match u32::try_from(len) {
            Ok(value_len) if (1..=VALUE_BYTES_MAX).contains(&len) => value_len,
            _ => {
                let why = format!("a value of {len} bytes cannot be stored");
                return Err(Refusal::Failed(ColdError::invalid(why)));
            }
        };

        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let size = record::size_for(len);
        if files.live_bytes() + size as u64 > self.limit {
            return Err(Refusal::Full);
        }
        let handle = self.contents.places.next_handle().ok_or(Refusal::Full)?;

        let queued = appender.queued();
        let place = appender.append(
            Stream::Puts,
            size,
            files,
            &mut self.device,
            |buffer, file| {
                record::append(buffer, file, handle, parts, value_len);
            },
        );
        self.contents.places.add(place);
        self.compaction.on_put(size);

        // The disk gets a full buffer at once: loading a snapshot puts many values in one iteration.
        if appender.queued() > queued {
            self.take_completions();
            self.start_requests();
        }
        Ok(handle)
    }

    fn remove(&mut self, handle: Handle) {
        if let Some(place) = self.contents.places.remove(handle) {
            self.contents.files.remove_record(place);
        }
    }

    fn value_bytes(&self, handle: Handle) -> u64 {
        let place = self.contents.places.get(handle);
        place.map_or(0, |place| place.rounded_size() as u64)
    }

    fn start_read(&mut self, handle: Handle) {
        self.reads.ask(handle);
    }

    fn take_reads(&mut self, visit: &mut ReadVisitor<'_>) {
        self.take_completions();
        self.reads.visit_finished(visit, &mut self.device);
    }

    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()> {
        reads::read_now(handle, into, &self.contents, &mut self.device)
    }

    fn tick(&mut self, now: Micros) -> Micros {
        self.device.now = now;
        self.reads
            .start_queued(&mut self.contents, &mut self.device);
        let (has_moved, mut due) = self.work();
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let queued = appender.queued();
        due = due.min(appender.seal_old(files, now));
        if appender.queued() > queued {
            due = due.min(self.start_requests());
        }
        if std::mem::take(&mut self.has_news) || has_moved || self.reads.has_work() {
            now
        } else {
            due
        }
    }

    fn refusal(&self) -> Option<Refusal> {
        let files = &self.contents.files;
        let appender = &self.contents.appender;
        if let Some(failure) = appender.failure().or(self.reserve.shortage()) {
            return Some(Refusal::Failed(failure.clone()));
        }
        let is_full = files.live_bytes() * 100 / LIVE_PERCENT_OF_LIMIT >= self.limit
            || files.count() + SPARE_FILES >= FILES_MAX
            || self.contents.places.next_handle().is_none();
        if is_full {
            return Some(Refusal::Full);
        }
        (appender.is_busy(Stream::Puts) || self.waits_for_space()).then_some(Refusal::Busy)
    }

    fn wait_until_ready(&mut self) {
        while self.refusal() == Some(Refusal::Busy) {
            let (has_moved, _) = self.work();
            let must_wait = !has_moved && self.refusal() == Some(Refusal::Busy);
            if must_wait && !self.wait_for_completion() {
                // Only the pause after a failure can leave buffers queued while no request is in flight.
                self.contents.appender.end_pause();
            }
        }
    }

    fn begin_scan(&mut self) {
        self.next_token += 1;
        let ahead_bytes = 8 * self.sizes.buffer_bytes;
        let scan = Scan::begin(self.next_token, ahead_bytes, &mut self.contents);
        self.scan = Some(scan);
    }

    fn scan(&mut self, by: Scanner, visit: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        // The requests in flight belong to the parent process.
        if by != Scanner::Child {
            self.take_completions();
        }

        loop {
            let Some(scan) = &mut self.scan else {
                return Ok(Scanned::End);
            };
            if by == Scanner::Child {
                scan.read_in_child(&self.contents, &mut self.device);
            } else {
                scan.walk.read_ahead(&mut self.contents, &mut self.device);
                self.device.io.submit();
            }

            let scanned = scan.step(&self.contents, &mut self.device, visit)?;
            if scanned != Scanned::Waiting || by != Scanner::Blocking {
                return Ok(scanned);
            }
            self.wait_for_completion();
        }
    }

    fn end_scan(&mut self) {
        self.scan = None;
    }

    fn allows_child(&self) -> bool {
        true
    }

    fn begin_erasure(&mut self) -> bool {
        self.mark_files_to_erase();
        true
    }

    fn poll_erasure(&mut self) -> ColdResult<Erasing> {
        self.continue_erasure()
    }

    fn checkpoints(&mut self) -> Option<&mut dyn Checkpoints> {
        Some(self)
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes {
            values: self.contents.places.values().into(),
            live_bytes: self.contents.files.live_bytes(),
            saved_bytes: 0,
            disk_bytes: self.disk_bytes(),
            checkpoint_bytes: self.contents.files.checkpoint_bytes(),
            waiting_bytes: self.contents.appender.waiting_bytes(),
            written_bytes: self.contents.appender.written_bytes(),
            copied_bytes: self.compaction.copied_bytes(),
            index_memory: self.contents.places.memory() as u64,
        }
    }

    fn buffer_memory(&self) -> usize {
        self.device.pool.memory()
    }
}
