//! Collects records in buffers, and writes the buffers to the ends of files.
//!
//! Shape: each [`Stream`] has a file that it appends to, and an open buffer. A full or old buffer is *sealed*: it is
//! padded to whole blocks, and queued. Invariants: a record lies in one buffer. A buffer stays readable in the queue
//! until it and all earlier ones are written, however often its write fails.

use super::buffer::Buffer;
use super::device::{Device, RETRY_AFTER};
use super::files::{Creation, Files};
use super::io::{BLOCK_BYTES, FileId, IoResult, Operation};
use super::places::Place;
use super::record::Identity;
use super::sizes::LogSizes;
use dovetail_base::Micros;
use dovetail_seam::cold::ColdError;
use std::collections::VecDeque;
use std::sync::Arc;

/// The age at which a buffer is sealed although it is not full.
const SEAL_AFTER: Micros = Micros::from_millis(250);
/// The number of writes in flight. More would make reads wait longer for the disk.
const WRITES_MAX: usize = 2;

/// The source of records. A value that compaction has moved is likely to live long, so such values get their own files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    /// Values from the engine.
    Puts,
    /// Records that compaction moves.
    Copies,
}

const STREAMS: [Stream; 2] = [Stream::Puts, Stream::Copies];

/// The file to which a [`Stream`] appends, and the buffer that collects its next records.
#[derive(Debug, Default)]
struct Head {
    file: Option<FileId>,
    /// The buffer with the last records of `file`. It has at least one record.
    open: Option<Buffer>,
    /// When `open` is sealed at the latest. It is set in the first iteration that sees the buffer.
    seal_at: Option<Micros>,
    /// The capacity of this stream's sealed buffers.
    sealed_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Queued,
    Writing,
    Done,
}

/// A buffer that takes no more records.
#[derive(Debug)]
struct Sealed {
    stream: Stream,
    file: FileId,
    offset: usize,
    buffer: Arc<Buffer>,
    progress: Progress,
    /// Why the last attempt to write it has failed, until one succeeds.
    failure: Option<ColdError>,
}

/// Holds the records that are not on the disk yet, and writes them.
#[derive(Debug)]
pub(super) struct Appender {
    sizes: LogSizes,
    /// A file is closed when it has this length. The store adapts the number to its size.
    file_bytes: usize,
    heads: [Head; 2],
    queue: VecDeque<Sealed>,
    writes_in_flight: usize,
    /// The error of a buffer in `queue` whose write has failed.
    failure: Option<ColdError>,
    /// The earliest time for the next write, after one has failed.
    write_from: Micros,
    waiting_bytes: u64,
    written_bytes: u64,
}

impl Appender {
    pub(super) fn new(sizes: LogSizes) -> Self {
        Self {
            sizes,
            file_bytes: sizes.file_bytes,
            heads: Default::default(),
            queue: VecDeque::new(),
            writes_in_flight: 0,
            failure: None,
            write_from: Micros(0),
            waiting_bytes: 0,
            written_bytes: 0,
        }
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    pub(super) fn file_bytes(&self) -> usize {
        self.file_bytes
    }

    /// Why a buffer could not be written, if one still waits for its next attempt.
    pub(super) fn failure(&self) -> Option<&ColdError> {
        self.failure.as_ref()
    }

    /// The number of sealed buffers.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Whether `stream` must wait for the disk. Each stream has its own share of the memory, so that one stream cannot
    /// hold up the other.
    pub(super) fn is_busy(&self, stream: Stream) -> bool {
        let quarter = self.sizes.waiting_bytes_max / 4;
        let share = match stream {
            Stream::Puts => 3 * quarter,
            Stream::Copies => quarter,
        };
        self.heads[stream as usize].sealed_bytes + self.sizes.buffer_bytes > share
    }

    /// Appends a record of `size` bytes, and returns its place. `write` pushes the record to the
    /// buffer that it gets, with the identity of the buffer's file.
    ///
    /// `stream` keeps new values and the copies of compaction in separate files. A full buffer is
    /// sealed, which means that it is queued for writing.
    ///
    /// This may need a new file, so the caller must have checked that a file id is free.
    pub(super) fn append(
        &mut self,
        stream: Stream,
        size: usize,
        files: &mut Files,
        device: &mut Device,
        write: impl FnOnce(&mut Buffer, Identity),
    ) -> Place {
        let open = self.heads[stream as usize].open.as_ref();
        if open.is_some_and(|open| open.len() + size > open.capacity()) {
            self.seal(stream, files);
        }

        let head = &mut self.heads[stream as usize];
        let usual = self.sizes.buffer_bytes;
        let file = *head.file.get_or_insert_with(|| files.add());
        let identity = files[file].identity;
        // A new file begins with a record that has its identity.
        let is_new_file = files[file].len == 0;
        let identity_bytes = if is_new_file {
            Identity::RECORD_BYTES
        } else {
            0
        };
        let open = head
            .open
            .get_or_insert_with(|| device.pool.empty((identity_bytes + size).max(usual)));
        if is_new_file {
            identity.append_first_record(open);
            files.lengthen(file, identity_bytes);
        }

        write(open, identity);
        let place = files.add_record(file, size);
        self.waiting_bytes += (identity_bytes + size) as u64;

        if open.len() >= usual || files[file].len >= self.file_bytes {
            self.seal(stream, files);
        }
        place
    }

    /// Queues the open buffer of `stream`, and closes its file if that is long enough.
    fn seal(&mut self, stream: Stream, files: &mut Files) {
        let head = &mut self.heads[stream as usize];
        let Some(file) = head.file else { return };
        if let Some(mut buffer) = head.open.take() {
            let records_len = buffer.len();
            let offset = files[file].len - records_len;
            buffer.pad_to(BLOCK_BYTES);
            files.lengthen(file, buffer.len() - records_len);
            self.waiting_bytes += (buffer.len() - records_len) as u64;
            head.seal_at = None;
            self.enqueue(stream, (file, offset), buffer, files);
        }
        if files[file].len >= self.file_bytes {
            self.heads[stream as usize].file = None;
            files.close(file);
        }
    }

    fn enqueue(&mut self, stream: Stream, at: (FileId, usize), buffer: Buffer, files: &mut Files) {
        let (file, offset) = at;
        files[file].users += 1;
        self.heads[stream as usize].sealed_bytes += buffer.capacity();
        self.queue.push_back(Sealed {
            stream,
            file,
            offset,
            buffer: Arc::new(buffer),
            progress: Progress::Queued,
            failure: None,
        });
    }

    /// Queues a buffer that an earlier process could not write.
    pub(super) fn resume(
        &mut self,
        file: FileId,
        offset: usize,
        buffer: Buffer,
        files: &mut Files,
    ) {
        self.waiting_bytes += buffer.len() as u64;
        self.enqueue(Stream::Puts, (file, offset), buffer, files);
    }

    /// Appends no more records to `file`.
    pub(super) fn close(&mut self, file: FileId, files: &mut Files) {
        for stream in STREAMS {
            if self.heads[stream as usize].file == Some(file) {
                self.seal(stream, files);
                if self.heads[stream as usize].file.take().is_some() {
                    files.close(file);
                }
            }
        }
    }

    /// The sealed buffers in the order of their queue, each with its file and its offset.
    pub(super) fn sealed(&self) -> impl Iterator<Item = (FileId, usize, &Arc<Buffer>)> {
        self.queue
            .iter()
            .map(|sealed| (sealed.file, sealed.offset, &sealed.buffer))
    }

    /// Queues all open buffers.
    pub(super) fn seal_all(&mut self, files: &mut Files) {
        for stream in STREAMS {
            self.seal(stream, files);
        }
    }

    /// Sets the length at which files are closed, and closes those that have it already.
    pub(super) fn set_file_bytes(&mut self, file_bytes: usize, files: &mut Files) {
        self.file_bytes = file_bytes;
        for stream in STREAMS {
            let file = self.heads[stream as usize].file;
            if file.is_some_and(|file| files[file].len >= file_bytes) {
                self.seal(stream, files);
            }
        }
    }

    /// Queues the open buffers that have reached the age [`SEAL_AFTER`]. Returns when the next buffer reaches that age.
    pub(super) fn seal_old(&mut self, files: &mut Files, now: Micros) -> Micros {
        let mut due = Micros::NEVER;
        for stream in STREAMS {
            let head = &mut self.heads[stream as usize];
            // While earlier buffers of the stream wait for the disk, this one could not be written yet: let it fill.
            if head.open.is_none() || head.sealed_bytes > 0 {
                continue;
            }
            match *head.seal_at.get_or_insert(now.plus(SEAL_AFTER)) {
                seal_at if seal_at <= now => self.seal(stream, files),
                seal_at => due = due.min(seal_at),
            }
        }
        due
    }

    /// The bytes from `place` to the end of its buffer, if the record is not on the disk yet.
    pub(super) fn unwritten(&self, place: Place, files: &Files) -> Option<&[u8]> {
        let file = place.file();
        let offset = place.offset();
        if offset < files[file].written() {
            return None;
        }
        if let Some((start, buffer)) = self.sealed_at(file, offset) {
            return Some(&buffer[offset - start..]);
        }
        let head = self.heads.iter().find(|head| head.file == Some(file))?;
        let open = head.open.as_ref()?;
        Some(&open[open.len() - (files[file].len - offset)..])
    }

    /// The sealed buffer that contains `offset` of `file`, with the offset at which it starts.
    pub(super) fn sealed_at(&self, file: FileId, offset: usize) -> Option<(usize, &Arc<Buffer>)> {
        let sealed = self.queue.iter().find(|sealed| {
            sealed.file == file
                && (sealed.offset..sealed.offset + sealed.buffer.len()).contains(&offset)
        })?;
        Some((sealed.offset, &sealed.buffer))
    }

    /// Starts the next writes, and creates their files. Returns when to call this again if no
    /// request ends before; `Micros::NEVER` if no timer is needed.
    pub(super) fn start_writes(&mut self, files: &mut Files, device: &mut Device) -> Micros {
        if self.queue.is_empty() {
            return Micros::NEVER;
        }

        // After a failed write, the next attempt waits for a while.
        let is_paused = device.now < self.write_from;
        for sealed in &mut self.queue {
            let file = &mut files[sealed.file];
            if sealed.progress != Progress::Queued {
                continue;
            }
            // An obsolete file only waits for its removal, so its buffer need not be written unless
            // the running checkpoint holds the file. A checkpoint that has ended needs no buffer:
            // its bytes are in the file, or in its index.
            if file.is_obsolete() && !file.holds.by_running {
                sealed.progress = Progress::Done;
                sealed.failure = None;
            } else if is_paused {
                continue;
            } else if file.creation == Creation::Needed {
                file.creation = Creation::Running;
                file.users += 1;
                device.start(sealed.file, Operation::Create);
            } else if file.creation >= Creation::Done && self.writes_in_flight < WRITES_MAX {
                sealed.progress = Progress::Writing;
                self.writes_in_flight += 1;
                let write = Operation::Write(sealed.offset as u64, Arc::clone(&sealed.buffer));
                device.start(sealed.file, write);
            }
        }

        self.release_written(files, device);
        if is_paused {
            self.write_from
        } else {
            Micros::NEVER
        }
    }

    /// Lets failed writes be tried again at once.
    pub(super) fn end_pause(&mut self) {
        self.write_from = Micros(0);
    }

    /// Takes the result of creating `file`. A failure counts as one of the file's first queued buffer.
    pub(super) fn on_created(
        &mut self,
        file: FileId,
        result: IoResult,
        files: &mut Files,
        device: &Device,
    ) {
        files[file].users -= 1;
        files[file].creation = result.map_or(Creation::Needed, |()| Creation::Done);
        let mut waiting = self.queue.iter();
        let first =
            waiting.position(|sealed| sealed.file == file && sealed.progress == Progress::Queued);
        if let (Some(first), Err(fault)) = (first, result) {
            self.fail(first, device.error(file, fault), device.now);
        }
    }

    /// Takes the result of writing the buffer that belongs at `offset` of `file`.
    pub(super) fn on_written(
        &mut self,
        file: FileId,
        offset: u64,
        result: IoResult,
        device: &Device,
    ) {
        self.writes_in_flight -= 1;
        let index = self
            .queue
            .iter()
            .position(|sealed| sealed.file == file && sealed.offset as u64 == offset);
        let index = index.expect("a buffer stays in the queue while it is being written");
        if let Err(fault) = result {
            self.fail(index, device.error(file, fault), device.now);
            return;
        }

        let sealed = &mut self.queue[index];
        sealed.progress = Progress::Done;
        sealed.failure = None;
        self.written_bytes += sealed.buffer.len() as u64;
    }

    fn fail(&mut self, index: usize, error: ColdError, now: Micros) {
        self.queue[index].progress = Progress::Queued;
        self.queue[index].failure = Some(error.clone());
        self.failure = Some(error);
        self.write_from = now.plus(RETRY_AFTER);
    }

    /// Frees the written buffers at the front of the queue. Their records are read from the disk from now on.
    fn release_written(&mut self, files: &mut Files, device: &mut Device) {
        while let Some(sealed) = self
            .queue
            .pop_front_if(|sealed| sealed.progress == Progress::Done)
        {
            let file = &mut files[sealed.file];
            file.set_written(sealed.offset + sealed.buffer.len(), self.sizes.buffer_bytes);
            file.users -= 1;
            self.waiting_bytes -= sealed.buffer.len() as u64;
            self.heads[sealed.stream as usize].sealed_bytes -= sealed.buffer.capacity();
            device.pool.recycle_shared(sealed.buffer);
        }

        if self.failure.is_some() {
            self.failure = self.queue.iter().find_map(|sealed| sealed.failure.clone());
        }
    }
}
