//! What each data file holds, and the removal of files that hold no value any more.
//!
//! Invariant: a file is removed only when it is closed, has no value, and no request or write buffer uses it. Its id is
//! used again only after the removal has succeeded.

use super::device::{Device, RETRY_AFTER};
use super::io::{FileId, IoResult, Operation};
use super::places::Place;
use dovetail_base::Micros;
use std::ops::{Index, IndexMut};

/// The number of ids for data files.
pub(super) const FILES_MAX: usize = FileId::RESERVE.0 as usize;
/// The number of removals in flight. More would delay the writes that are queued behind them.
const REMOVALS_MAX: usize = 1;

/// Whether a file exists on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Creation {
    #[default]
    Needed,
    Running,
    Done,
}

/// A file of records.
#[derive(Debug, Default)]
pub(super) struct DataFile {
    /// The length, including the bytes that are not written yet.
    pub(super) len: usize,
    /// The offsets at which the written chunks end. A chunk is one or more whole write buffers, so no record
    /// crosses its end.
    pub(super) chunk_ends: Vec<usize>,
    /// The number of live records.
    pub(super) values: u32,
    /// The sizes of all records, live or dead.
    pub(super) record_bytes: u64,
    /// Like `record_bytes`, but each size is rounded as in a [`Place`].
    pub(super) rounded_bytes: u64,
    /// The rounded sizes of the live records.
    pub(super) rounded_live_bytes: u64,
    /// The number of requests in flight and of write buffers that need this file.
    pub(super) users: u32,
    pub(super) creation: Creation,
    /// Whether no more records are appended.
    pub(super) is_closed: bool,
    /// How often compaction could not read all records of this file.
    pub(super) failed_compactions: u32,
    /// The earliest time for the next attempt of compaction.
    pub(super) compact_from: Micros,
}

impl DataFile {
    /// The sizes of the live records. A [`Place`] has only a rounded size, so this scales the sum of the rounded sizes
    /// down by the average rounding in this file.
    pub(super) fn live_bytes(&self) -> u64 {
        (self.rounded_live_bytes * self.record_bytes)
            .checked_div(self.rounded_bytes)
            .unwrap_or(0)
    }

    /// The offset up to which the file is on the disk.
    pub(super) fn written(&self) -> usize {
        self.chunk_ends.last().copied().unwrap_or(0)
    }

    /// Notes that the file is written up to `end`. Short writes are joined to chunks of up to `chunk_bytes`.
    pub(super) fn set_written(&mut self, end: usize, chunk_bytes: usize) {
        let last_start = self.chunk_ends.iter().rev().nth(1).copied().unwrap_or(0);
        if end - last_start <= chunk_bytes {
            self.chunk_ends.pop();
        }
        self.chunk_ends.push(end);
    }

    /// Whether the file only waits for its removal.
    pub(super) fn is_obsolete(&self) -> bool {
        self.is_closed && self.values == 0
    }
}

/// All data files, by their ids.
#[derive(Debug, Default)]
pub(super) struct Files {
    files: Vec<Option<DataFile>>,
    count: usize,
    /// The lengths of all files.
    bytes: u64,
    live_bytes: u64,
    /// The obsolete files whose removal is not in flight.
    obsolete: Vec<FileId>,
    /// The lengths of all obsolete files.
    obsolete_bytes: u64,
    removals_in_flight: usize,
    /// The earliest time for the next removal, after one has failed.
    remove_from: Micros,
    /// Grows by the size of each record that dies, and of each file that is closed.
    changed_bytes: u64,
}

impl Files {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    pub(super) fn obsolete_bytes(&self) -> u64 {
        self.obsolete_bytes
    }

    pub(super) fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    pub(super) fn is_removing(&self) -> bool {
        self.removals_in_flight > 0
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (FileId, &DataFile)> {
        let files = self.files.iter().zip(0..=u16::MAX);
        files.filter_map(|(file, id)| Some((FileId(id), file.as_ref()?)))
    }

    /// Adds an empty file under the lowest free id. There must be fewer than [`FILES_MAX`] files.
    pub(super) fn add(&mut self) -> FileId {
        let free = self.files.iter().position(Option::is_none);
        let id = u16::try_from(free.unwrap_or(self.files.len()));
        let id = FileId(id.expect("there are fewer files than ids"));
        self.insert(id, DataFile::default());
        id
    }

    /// Adds a file that is not obsolete under a free id.
    pub(super) fn insert(&mut self, id: FileId, file: DataFile) {
        let index = usize::from(id.0);
        if self.files.len() <= index {
            self.files.resize_with(index + 1, || None);
        }
        self.count += 1;
        self.bytes += file.len as u64;
        self.live_bytes += file.live_bytes();
        self.changed_bytes += file.len as u64;
        self.files[index] = Some(file);
    }

    /// Counts a record of `size` bytes at the end of a file, and returns its location.
    pub(super) fn add_record(&mut self, id: FileId, size: usize) -> Place {
        let file = &mut self[id];
        let place = Place::new(id, file.len, size);
        let before = file.live_bytes();
        file.values += 1;
        file.record_bytes += size as u64;
        file.rounded_bytes += place.rounded_size() as u64;
        file.rounded_live_bytes += place.rounded_size() as u64;
        let after = file.live_bytes();
        self.live_bytes = self.live_bytes - before + after;
        self.lengthen(id, size);
        place
    }

    /// Counts `bytes` more at the end of a file.
    pub(super) fn lengthen(&mut self, id: FileId, bytes: usize) {
        self[id].len += bytes;
        self.bytes += bytes as u64;
    }

    /// Counts the record at `place` as dead.
    pub(super) fn remove_record(&mut self, place: Place) {
        let file = &mut self[place.file()];
        let before = file.live_bytes();
        file.values -= 1;
        file.rounded_live_bytes -= place.rounded_size() as u64;
        let after = file.live_bytes();
        self.live_bytes -= before - after;
        self.changed_bytes += place.rounded_size() as u64;
        self.note_if_obsolete(place.file());
    }

    /// Notes that no more records are appended to a file.
    pub(super) fn close(&mut self, id: FileId) {
        self[id].is_closed = true;
        self.changed_bytes += self[id].len as u64;
        self.note_if_obsolete(id);
    }

    fn note_if_obsolete(&mut self, id: FileId) {
        if self[id].is_obsolete() {
            self.obsolete_bytes += self[id].len as u64;
            self.obsolete.push(id);
        }
    }

    /// Starts to remove an obsolete file that nothing uses. Returns when to call this again if no request ends before.
    pub(super) fn start_removal(&mut self, device: &mut Device) -> Micros {
        if self.obsolete.is_empty() || self.removals_in_flight >= REMOVALS_MAX {
            return Micros::NEVER;
        }
        if device.now < self.remove_from {
            return self.remove_from;
        }
        if let Some(at) = self.obsolete.iter().position(|&id| self[id].users == 0) {
            self.removals_in_flight += 1;
            device.start(self.obsolete.remove(at), Operation::Remove);
        }
        Micros::NEVER
    }

    pub(super) fn on_removed(&mut self, id: FileId, result: IoResult, now: Micros) {
        self.removals_in_flight -= 1;
        if result.is_err() {
            self.remove_from = now.plus(RETRY_AFTER);
            return self.obsolete.push(id);
        }
        let len = self[id].len as u64;
        self.files[usize::from(id.0)] = None;
        self.count -= 1;
        self.bytes -= len;
        self.obsolete_bytes -= len;
    }
}

impl Index<FileId> for Files {
    type Output = DataFile;

    fn index(&self, id: FileId) -> &DataFile {
        let file = self.files[usize::from(id.0)].as_ref();
        file.expect("a file stays while a place or a request names it")
    }
}

impl IndexMut<FileId> for Files {
    fn index_mut(&mut self, id: FileId) -> &mut DataFile {
        let file = self.files[usize::from(id.0)].as_mut();
        file.expect("a file stays while a place or a request names it")
    }
}
