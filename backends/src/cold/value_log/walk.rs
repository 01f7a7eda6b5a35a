//! Reads files sequentially, and finds their live records. Scans and compaction use it.
//!
//! A record is live if [`Places`](super::places::Places) has its position for its handle. The walk skips a dead record
//! by its length only if its checksum is right. After anything else (padding or damage), the walk tries each aligned
//! offset until it finds a live record. So damage hides no other record, and bytes inside a value are never mistaken
//! for a record.

use super::buffer::Buffer;
use super::device::Device;
use super::io::{FileId, Operation, Request};
use super::places::Place;
use super::reads::{Contents, EndedRead};
use super::record::{ALIGNMENT, Record};
use dovetail_seam::cold::{ColdError, ColdResult};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The result of one step of a walk.
#[derive(Debug)]
pub(super) enum WalkEvent<'b> {
    /// A live and intact record, with its location.
    Live(Record<'b>, Place),
    /// Bytes that belong to no live and intact record.
    Skipped,
    /// The end of a file, with the number of its records that were found.
    FileEnd(FileId, u32),
    /// The next chunk is not read yet.
    Waiting,
    /// The end of the last file.
    End,
}

/// A part of a file that no record crosses.
#[derive(Debug)]
struct Chunk {
    file: FileId,
    range: Range<usize>,
    is_last_of_file: bool,
    /// `None` while the read is in flight.
    bytes: Option<ColdResult<Arc<Buffer>>>,
}

/// A pass over some files.
#[derive(Debug)]
pub(super) struct Walk {
    /// The token of this walk's reads. No other walk has it.
    token: u64,
    /// The parts of files for which no read was started yet.
    unread: VecDeque<(FileId, Range<usize>)>,
    /// The chunk that is being walked, and those that are read ahead.
    chunks: VecDeque<Chunk>,
    /// No further chunk is read while `chunks` have this many bytes.
    ahead_bytes: usize,
    cursor: Cursor,
    /// The last failed read or damaged live record in the current file.
    failure: Option<ReadFailure>,
}

#[derive(Debug, Default)]
struct Cursor {
    /// The position in the first chunk.
    at: usize,
    /// Whether `at` may be in the middle of a record.
    is_searching: bool,
    /// The number of live records that were found in the current file.
    found: u32,
    /// The bytes that the walk has passed in all files.
    walked: usize,
}

#[derive(Debug)]
enum ReadFailure {
    Unreadable(ColdError),
    DamagedAt(usize),
}

impl Walk {
    /// A walk over `files`, each with the length up to which its buffers are sealed. It reads about `ahead_bytes` ahead.
    pub(super) fn new(
        token: u64,
        files: impl IntoIterator<Item = (FileId, usize)>,
        ahead_bytes: usize,
    ) -> Self {
        Self {
            token,
            unread: files.into_iter().map(|(id, len)| (id, 0..len)).collect(),
            chunks: VecDeque::new(),
            ahead_bytes,
            cursor: Cursor::default(),
            failure: None,
        }
    }

    /// The bytes that the walk has passed so far.
    pub(super) fn walked(&self) -> usize {
        self.cursor.walked
    }

    /// The next read that the caller should start, if the walk has room for another chunk.
    pub(super) fn next_read(
        &mut self,
        contents: &Contents,
        device: &mut Device,
    ) -> Option<Request> {
        while self.has_room() {
            let (file, Range { start, end }) = self.unread.pop_front()?;
            // The last value of a file may be removed during the walk. Its queued buffers are then never written.
            if contents.files[file].is_obsolete() {
                self.chunks.push_back(Chunk {
                    file,
                    range: end..end,
                    is_last_of_file: true,
                    bytes: Some(Ok(Arc::new(device.pool.empty(1)))),
                });
                continue;
            }

            // A chunk that is still in a write buffer needs no read.
            let sealed = contents.appender.sealed_at(file, start);
            let ends = &contents.files[file].chunk_ends;
            let chunk_end = match sealed {
                Some((_, buffer)) => start + buffer.len(),
                None => ends[ends.partition_point(|&chunk_end| chunk_end <= start)].min(end),
            };
            if chunk_end < end {
                self.unread.push_front((file, chunk_end..end));
            }
            self.chunks.push_back(Chunk {
                file,
                range: start..chunk_end,
                is_last_of_file: chunk_end == end,
                bytes: sealed.map(|(_, buffer)| Ok(Arc::clone(buffer))),
            });

            if sealed.is_none() {
                return Some(Request {
                    token: self.token,
                    file,
                    operation: Operation::Read(start as u64, device.pool.of_len(chunk_end - start)),
                });
            }
        }
        None
    }

    fn has_room(&self) -> bool {
        self.chunks
            .iter()
            .map(|chunk| chunk.range.len())
            .sum::<usize>()
            < self.ahead_bytes
    }

    /// Starts all reads that the walk has room for.
    pub(super) fn read_ahead(&mut self, contents: &mut Contents, device: &mut Device) {
        while let Some(request) = self.next_read(contents, device) {
            contents.files[request.file].users += 1;
            device.start_request(request);
        }
    }

    pub(super) fn owns(&self, token: u64) -> bool {
        token == self.token
    }

    pub(super) fn on_read(&mut self, read: EndedRead, device: &Device) {
        let mut chunks = self.chunks.iter_mut();
        if let Some(chunk) =
            chunks.find(|chunk| (chunk.file, chunk.range.start) == (read.file, read.offset))
        {
            chunk.bytes = Some(match read.result {
                Ok(()) => Ok(Arc::new(read.buffer)),
                Err(fault) => Err(device.error(read.file, fault)),
            });
        }
    }

    /// Whether the next step would be [`WalkEvent::Waiting`] although all possible reads were started.
    pub(super) fn is_waiting(&self) -> bool {
        self.chunks
            .front()
            .is_some_and(|chunk| chunk.bytes.is_none())
    }

    /// Passes one record, or a few bytes that are not a record.
    pub(super) fn step(&mut self, contents: &Contents, device: &mut Device) -> WalkEvent<'_> {
        let Some(chunk) = self.chunks.front() else {
            return if self.unread.is_empty() {
                WalkEvent::End
            } else {
                WalkEvent::Waiting
            };
        };
        match &chunk.bytes {
            None => WalkEvent::Waiting,
            Some(Ok(bytes)) if self.cursor.at < bytes.len() => self.step_in_chunk(contents),
            Some(_) => self.leave_chunk(device),
        }
    }

    /// Looks at the record at the cursor in the first chunk, and moves the cursor on.
    ///
    /// A record is live if the table of places points to it. If there is no intact record, the walk
    /// searches for the next live one, in steps of [`ALIGNMENT`].
    fn step_in_chunk(&mut self, contents: &Contents) -> WalkEvent<'_> {
        let chunk = &self.chunks[0];
        let cursor = &mut self.cursor;
        let Some(Ok(bytes)) = &chunk.bytes else {
            return WalkEvent::Waiting;
        };

        let offset = chunk.range.start + cursor.at;
        if let Some(record) = Record::parse(&bytes[cursor.at..]) {
            let place = contents.places.get(record.handle);
            let place =
                place.filter(|place| (place.file(), place.offset()) == (chunk.file, offset));
            let is_live = place.is_some();
            let identity = contents.files[chunk.file].identity;
            if (is_live || !cursor.is_searching) && record.is_intact(identity) {
                cursor.pass_record(record.size());
                let Some(place) = place else {
                    return WalkEvent::Skipped;
                };
                cursor.found += 1;
                return WalkEvent::Live(record, place);
            }
            if is_live {
                self.failure = Some(ReadFailure::DamagedAt(offset));
            }
        }

        cursor.search_on();
        WalkEvent::Skipped
    }

    fn leave_chunk(&mut self, device: &mut Device) -> WalkEvent<'static> {
        let Some(chunk) = self.chunks.pop_front() else {
            return WalkEvent::Waiting;
        };
        match chunk.bytes {
            Some(Ok(bytes)) => device.pool.recycle_shared(bytes),
            Some(Err(error)) => self.failure = Some(ReadFailure::Unreadable(error)),
            None => {}
        }
        self.cursor.at = 0;
        self.cursor.is_searching = false;
        if chunk.is_last_of_file {
            WalkEvent::FileEnd(chunk.file, std::mem::take(&mut self.cursor.found))
        } else {
            WalkEvent::Skipped
        }
    }

    /// Call this after [`WalkEvent::FileEnd`]. If records are `missing` from `file`, returns an error that says why.
    pub(super) fn check_file(
        &mut self,
        file: FileId,
        missing: u32,
        device: &Device,
    ) -> ColdResult<()> {
        match self.failure.take() {
            _ if missing == 0 => Ok(()),
            Some(ReadFailure::Unreadable(error)) => Err(error),
            Some(ReadFailure::DamagedAt(offset)) => Err(device.damage(file, offset)),
            None => Err(ColdError::damaged(format!(
                "{}: the headers of {missing} records are damaged",
                device.io.name(file)
            ))),
        }
    }
}

impl Cursor {
    /// Moves past an intact record of `bytes` bytes, which ends a search.
    fn pass_record(&mut self, bytes: usize) {
        self.advance(bytes);
        self.is_searching = false;
    }

    /// Moves to the next position at which a record could begin.
    fn search_on(&mut self) {
        self.advance(ALIGNMENT);
        self.is_searching = true;
    }

    fn advance(&mut self, bytes: usize) {
        self.at += bytes;
        self.walked += bytes;
    }
}
