//! The state of each data file, and the removal of files that hold no value any more.
//!
//! Invariant: a file is removed only when it is closed, has no value, no checkpoint holds it, and no request or write buffer
//! uses it. Its id is used again only after the removal has succeeded.

use super::device::{Device, RETRY_AFTER};
use super::io::{FileId, IoResult, Operation};
use super::places::Place;
use super::record::Identity;
use dovetail_base::Micros;
use dovetail_seam::cold::ColdError;
use std::ops::{Index, IndexMut};

/// The number of ids for data files.
pub(super) const FILES_MAX: usize = FileId::RESERVE.0 as usize;
/// The number of removals in flight. More would delay the writes that are queued behind them.
const REMOVALS_MAX: usize = 1;

/// Whether a file exists on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Creation {
    #[default]
    Needed,
    Running,
    Done,
    /// A sync of the directory is in flight that has begun after the creation.
    Syncing,
    Durable,
}

/// Which checkpoints have values in a file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holds {
    pub(super) by_running: bool,
    pub(super) by_ended: bool,
}

/// A file of records.
#[derive(Debug, Default)]
pub(super) struct DataFile {
    pub(super) identity: Identity,
    /// The length, including the bytes that are not written yet.
    pub(super) len: usize,
    /// The bytes at the end that an earlier process has written after its last checkpoint. They only take space.
    pub(super) tail: usize,
    /// The length that survives a power failure.
    pub(super) synced: usize,
    /// Why the bytes after `synced`, or the name, may be lost. Such a file is never synced again.
    pub(super) failed_sync: Option<ColdError>,
    pub(super) holds: Holds,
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
    /// Whether the index of a checkpoint has included buffers of this file. A start from that index writes them to the file.
    pub(super) has_carried: bool,
    /// How often compaction could not read all records of this file.
    pub(super) failed_compactions: u32,
    /// The earliest time for the next attempt of compaction.
    pub(super) compact_from: Micros,
    /// Whether it had dead records when an erasure began.
    pub(super) must_be_erased: bool,
}

impl DataFile {
    /// The sizes of the live records. A [`Place`] has only a rounded size, so this scales the sum of the rounded sizes
    /// down by the average rounding in this file.
    pub(super) fn live_bytes(&self) -> u64 {
        (self.rounded_live_bytes * self.record_bytes)
            .checked_div(self.rounded_bytes)
            .unwrap_or(0)
    }

    /// Whether it has any bytes of values that were removed or moved.
    pub(super) const fn has_dead_records(&self) -> bool {
        self.rounded_live_bytes < self.rounded_bytes || self.tail > 0
    }

    /// The offset at which the records end.
    pub(super) fn end(&self) -> usize {
        self.len - self.tail
    }

    /// Whether the file survives a power failure with `len` bytes.
    pub(super) fn is_durable(&self, len: usize) -> bool {
        self.creation == Creation::Durable && self.synced >= len
    }

    pub(super) fn is_held(&self) -> bool {
        self.holds.by_running || self.holds.by_ended
    }

    /// Whether no store writes to the file again, neither this one nor one that starts from a checkpoint.
    pub(super) fn is_immutable(&self) -> bool {
        self.is_closed && self.written() == self.end() && !self.has_carried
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

    /// Whether the file only waits for its removal, or for the end of the checkpoints that hold it.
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
    /// The obsolete files that are not held, and whose removal is not in flight.
    obsolete: Vec<FileId>,
    /// The lengths of all obsolete files.
    obsolete_bytes: u64,
    /// The lengths of the obsolete files that are held.
    checkpoint_bytes: u64,
    /// The number of files that have values and a failed sync.
    unsyncable: usize,
    /// While a sync is in flight: the length of its file that was written when it began.
    syncing: Option<usize>,
    /// The random number of this process, and the number of files that it has added.
    nonce: u64,
    added: u64,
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

    pub(super) fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint_bytes
    }

    pub(super) fn has_unsyncable(&self) -> bool {
        self.unsyncable > 0
    }

    pub(super) fn is_syncing(&self) -> bool {
        self.syncing.is_some()
    }

    pub(super) fn set_nonce(&mut self, nonce: u64) {
        self.nonce = nonce;
    }

    pub(super) fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    pub(super) fn is_removing(&self) -> bool {
        self.removals_in_flight > 0
    }

    /// Whether files are about to be removed, and the last attempt has not failed.
    pub(super) fn has_removals(&self, now: Micros) -> bool {
        self.obsolete_bytes > self.checkpoint_bytes && now >= self.remove_from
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
        self.added += 1;
        self[id].identity = Identity::new(self.nonce, self.added);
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
        if !self[id].is_obsolete() {
            return;
        }
        self.unsyncable -= usize::from(self[id].failed_sync.is_some());
        self.obsolete_bytes += self[id].len as u64;
        if self[id].is_held() {
            self.checkpoint_bytes += self[id].len as u64;
        } else {
            self.obsolete.push(id);
        }
    }

    /// Lets `change` set the holds of each file. It must not begin to hold an obsolete one.
    pub(super) fn change_holds(&mut self, change: impl Fn(&mut DataFile)) {
        for (file, id) in self.files.iter_mut().zip(0..=u16::MAX) {
            let Some(file) = file else { continue };
            let was_held = file.is_held();
            change(file);
            if was_held && !file.is_held() && file.is_obsolete() {
                self.checkpoint_bytes -= file.len as u64;
                self.obsolete.push(FileId(id));
            }
        }
    }

    /// Starts a sync of a file, or of the directory for the sake of that file. No other sync may be in flight.
    pub(super) fn start_sync(&mut self, id: FileId, operation: Operation, device: &mut Device) {
        if matches!(operation, Operation::SyncFolder) {
            self.change_creations(Creation::Done, Creation::Syncing);
        }
        self[id].users += 1;
        self.syncing = Some(self[id].written());
        device.start(id, operation);
    }

    pub(super) fn on_synced(&mut self, id: FileId, operation: &Operation, result: IoResult) {
        self[id].users -= 1;
        let written = self.syncing.take().unwrap_or(0);
        match (operation, result) {
            (Operation::Sync, Ok(())) => self[id].synced = written,
            (_, Ok(())) => self.change_creations(Creation::Syncing, Creation::Durable),
            (_, Err(_)) => self.change_creations(Creation::Syncing, Creation::Done),
        }
    }

    fn change_creations(&mut self, from: Creation, to: Creation) {
        for file in self.files.iter_mut().flatten() {
            if file.creation == from && file.failed_sync.is_none() {
                file.creation = to;
            }
        }
    }

    /// The files whose creation a failed sync of the directory may have lost.
    pub(super) fn with_unsynced_names(&self) -> impl Iterator<Item = FileId> {
        let is_new =
            |file: &DataFile| (Creation::Running..Creation::Durable).contains(&file.creation);
        self.iter()
            .filter(move |(_, file)| is_new(file))
            .map(|(id, _)| id)
    }

    /// Notes that a sync has failed for a closed file.
    pub(super) fn on_failed_sync(&mut self, id: FileId, error: ColdError) {
        if self[id].failed_sync.replace(error).is_none() && !self[id].is_obsolete() {
            self.unsyncable += 1;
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
