//! The store itself: it implements the seam, decides when to compact and when to refuse values, and gives each
//! completed request to its part.

use super::appender::{Appender, Stream};
use super::compaction::Compaction;
use super::device::{Device, is_out_of_space};
use super::files::{FILES_MAX, Files};
use super::io::{BLOCK_BYTES, BlockIo, Completion, FileId, Operation};
use super::places::Places;
use super::reads::{self, Contents, EndedRead, Reads};
use super::reserve::Reserve;
use super::scan::Scan;
use super::sizes::LogSizes;
use super::{index, record};
use dovetail_base::Micros;
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdSizes, ColdStore, Handle, ReadVisitor, Refusal, Scanned, Scanner,
    VALUE_BYTES_MAX,
};
use std::collections::BTreeMap;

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
    /// Whether the files are removed when the store is dropped.
    owns_files: bool,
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
            owns_files: false,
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
        is_wasteful || self.lacks_space()
    }

    /// Whether the files are near their limit, or the disk is full.
    fn lacks_space(&self) -> bool {
        let disk = self.disk_bytes() - self.contents.files.obsolete_bytes();
        disk + 2 * self.file_bytes() > self.limit || self.reserve.shortage().is_some()
    }

    /// Whether puts must wait until space is reclaimed.
    fn waits_for_space(&self) -> bool {
        let is_reclaiming = self.compaction.is_running() || self.contents.files.is_removing();
        let is_at_limit = is_reclaiming && self.disk_bytes() >= self.limit;
        // Puts never wait during a scan: it stops compaction, but no value is removed meanwhile, so the files grow by
        // live bytes only.
        self.scan.is_none()
            && (is_at_limit || self.compaction.is_behind(self.sizes.waiting_bytes_max))
    }

    fn take_completions(&mut self) {
        while let Some(completion) = self.device.poll() {
            self.on_completion(completion);
        }
    }

    /// Waits until a request has ended. Returns false if none is in flight.
    fn wait_for_completion(&mut self) -> bool {
        let completion = self.device.wait();
        completion.map(|it| self.on_completion(it)).is_some()
    }

    fn on_completion(&mut self, Completion { request, result }: Completion) {
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let file = request.file;
        let device = &self.device;
        match &request.operation {
            Operation::Read(..) => {
                files[file].users -= 1;
                return EndedRead::of(request, result).map_or((), |read| self.on_read(read));
            }
            operation if file == FileId::RESERVE => {
                self.reserve.on_ended(operation, result, device)
            }
            Operation::Create => appender.on_created(file, result, files, device),
            Operation::Write(offset, _) => appender.on_written(file, *offset, result, device),
            Operation::Remove => files.on_removed(file, result, device.now),
            Operation::Allocate(_) | Operation::Sync | Operation::SyncFolder => {}
        }
        match (request.operation, result) {
            (Operation::Create | Operation::Write(..), Err(fault)) if is_out_of_space(fault) => {
                self.reserve.on_full_disk(device.error(file, fault));
            }
            (Operation::Remove, Ok(())) => {
                appender.end_pause();
                self.reserve.end_pause();
            }
            _ => {}
        }
    }

    fn on_read(&mut self, read: EndedRead) {
        if Reads::owns(read.token) {
            return self.reads.on_read(read, &self.device);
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
        if self.scan.is_none() {
            due = due.min(contents.files.start_removal(device));
        }
        let is_failing = contents.appender.failure().is_some();
        let wanted = self.wanted_reserve();
        due = due.min(self.reserve.adjust(wanted, is_failing, &mut self.device));
        if self.scan.is_none() && !self.compaction.is_running() {
            due = due.min(self.begin_compaction());
        }
        self.device.io.submit();
        due
    }

    fn begin_compaction(&mut self) -> Micros {
        if !self.wants_compaction() {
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
        if self.scan.is_some() || !self.compaction.is_running() {
            return (false, due);
        }
        let next_step = self.compaction.next_step();
        if next_step > self.device.now && !self.lacks_space() && !self.waits_for_space() {
            return (false, due.min(next_step));
        }
        let has_moved = self.compaction.step(&mut self.contents, &mut self.device);
        (has_moved, self.start_requests())
    }

    /// Writes all buffers, and waits until no request is in flight.
    fn flush(&mut self) -> ColdResult<()> {
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        self.scan = None;
        self.compaction.end(files, self.device.now);
        appender.seal_all(files);
        appender.end_pause();
        loop {
            let files = &mut self.contents.files;
            let appender = &mut self.contents.appender;
            appender.start_writes(files, &mut self.device);
            files.start_removal(&mut self.device);
            self.reserve.adjust(0, false, &mut self.device);
            if !self.wait_for_completion() {
                break;
            }
        }
        let appender = &self.contents.appender;
        match (appender.queued(), appender.failure()) {
            (0, _) => Ok(()),
            (_, Some(failure)) => Err(failure.clone()),
            (_, None) => Err(ColdError("some values could not be written".to_owned())),
        }
    }
}

impl ColdStore for LogStore {
    fn start(&mut self, stamp: Option<u64>) -> ColdResult<bool> {
        let mut found = BTreeMap::new();
        found.extend(self.device.io.open()?);
        let buffer_bytes = self.sizes.buffer_bytes;
        let device = &mut self.device;
        let loaded = stamp.and_then(|stamp| index::load(stamp, &found, buffer_bytes, device));
        if found.remove(&FileId::INDEX).is_some() {
            // The removal of the index must be durable before a data file changes.
            device.run(FileId::INDEX, Operation::Remove)?;
            device.run(FileId::INDEX, Operation::SyncFolder)?;
        }
        for (id, _) in loaded.iter().flat_map(|(_, files)| files.iter()) {
            found.remove(&id);
        }
        for id in found.into_keys() {
            device.start(id, Operation::Remove);
        }
        device.finish_all()?;
        let is_restored = loaded.is_some();
        (self.contents.places, self.contents.files) = loaded.unwrap_or_default();
        self.owns_files = true;
        self.adapt_file_bytes();
        Ok(is_restored)
    }

    fn set_limit(&mut self, bytes: u64) {
        self.limit = if bytes == 0 { u64::MAX } else { bytes };
        self.adapt_file_bytes();
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        if self.refusal() == Some(Refusal::Busy) {
            self.take_completions();
            self.start_requests();
        }
        self.refusal().map_or(Ok(()), Err)?;
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let (Ok(value_len), 1..=VALUE_BYTES_MAX) = (u32::try_from(len), len) else {
            let why = format!("a value of {len} bytes cannot be stored");
            return Err(Refusal::Failed(ColdError(why)));
        };
        let files = &mut self.contents.files;
        let appender = &mut self.contents.appender;
        let size = record::size_for(len);
        if files.live_bytes() + size as u64 > self.limit {
            return Err(Refusal::Full);
        }
        let handle = self.contents.places.next_handle().ok_or(Refusal::Full)?;
        let queued = appender.queued();
        let place = appender.append(Stream::Puts, size, files, &mut self.device, |buffer| {
            record::append(buffer, handle, parts, value_len);
        });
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
        self.reads.take(visit, &mut self.device);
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
        if has_moved || self.reads.has_work() {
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

    fn keep(&mut self, stamp: u64) -> ColdResult<()> {
        self.flush()?;
        let Contents { places, files, .. } = &self.contents;
        for (id, _) in files.iter().filter(|(_, file)| file.values > 0) {
            self.device.start(id, Operation::Sync);
        }
        self.device.finish_all()?;
        self.device.run(FileId::INDEX, Operation::SyncFolder)?;
        let buffer_bytes = self.sizes.buffer_bytes;
        index::write(stamp, places, files, buffer_bytes, &mut self.device)?;
        self.owns_files = false;
        Ok(())
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes {
            values: self.contents.places.values().into(),
            live_bytes: self.contents.files.live_bytes(),
            saved_bytes: 0,
            disk_bytes: self.disk_bytes(),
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

impl Drop for LogStore {
    fn drop(&mut self) {
        // Failures do not matter here: the next start removes the files that are left.
        let _ignored = self.device.finish_all();
        if self.owns_files {
            let _ignored = self.device.run(FileId::INDEX, Operation::Remove);
            let data_files = self.contents.files.iter().map(|(id, _)| id);
            for id in data_files.chain([FileId::RESERVE]) {
                self.device.start(id, Operation::Remove);
            }
            let _ignored = self.device.finish_all();
        }
    }
}
