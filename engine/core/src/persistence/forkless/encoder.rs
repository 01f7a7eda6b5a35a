//! Encodes the records that a snapshot in slices captures, and buffers their bytes.
//!
//! Shape: a long value is encoded in parts into a separate buffer, which is appended to the output when the value is complete.
//! For a *huge* value, which is larger than the limit of the buffers, it is the other way round: it goes straight to the output, and the
//! records that are captured meanwhile wait in a separate buffer. Its own writers wait until it is complete (`dispatch::checks::snapshot`).
//! A value with cold pages is written in the same way, but from a frozen copy.

use super::BUFFER_SHARE;
use crate::persistence::write_dataset::SnapshotOptions;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::cold::{
    CheckpointWriter, ColdSnapshot, DamageSearch, FrozenValue, KeyNames, PagedKeyWriter, Tier,
};
use dovetail_dataset::keyspace::{DatasetCapture, Entry, Keyspace, UsageReader};
use dovetail_dataset::rdb::{Usage, Writer};
use dovetail_dataset::value::write_position::PartStart;
use dovetail_dataset::value::{Value, object_in_memory};
use dovetail_seam::cold::{ColdError, Scanned, Scanner};
use dovetail_seam::save_file::{Pieces, RawData};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Poll;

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
pub(super) struct Encoded {
    /// The RDB encoder. `None` once the snapshot is completely encoded.
    pub(super) writer: Option<Writer<Pieces>>,
    /// The encoded data that the disk or the replicas have not taken yet, once `writer` has finished.
    pub(super) rest: RawData,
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
    pub(super) buffer_limit: usize,
    /// The buffers may exceed their limit by this many bytes, which are those of their largest value. Otherwise all writers
    /// would wait until such a value is written.
    pub(super) exempt_bytes: usize,
    /// No record is encoded that would take the buffers beyond this many bytes.
    ceiling: usize,
    /// Set once a record was left out for that reason. The snapshot is then useless, and takes no more.
    pub(super) has_overrun: bool,
    streaming: Option<Streaming>,
    /// The values that are cold when their records are captured. They are encoded after the hot ones.
    pub(super) cold: Option<Rc<ColdSnapshot>>,
    /// Set instead of `cold` if the snapshot is a checkpoint.
    pub(super) checkpoint: Option<CheckpointWriter>,
    tier: Option<Rc<Tier>>,
    /// Why a cold value cannot be read, so that the snapshot fails.
    pub(super) failure: Option<ColdError>,
    /// Looks for the key of that value, before `failure` is set.
    search: Option<DamageSearch>,
    key_names: KeyNames,
    pub(super) keys: u64,
    /// How many records, or parts of long ones, have been encoded so far.
    pub(super) steps: u64,
}

impl Encoded {
    /// The state before the first record. `writer` has the head of the snapshot.
    pub(super) fn new(
        writer: Writer<Pieces>,
        checkpoint: Option<CheckpointWriter>,
        keyspace: &Keyspace,
        options: &SnapshotOptions,
        buffer_limit: usize,
    ) -> Self {
        let sizes = keyspace
            .iter()
            .map(|db| (db.len() as u64, db.with_ttl() as u64));
        Self {
            writer: Some(writer),
            rest: RawData::default(),
            db: None,
            sizes: sizes.collect(),
            usage: keyspace.usage_reader(),
            long: None,
            directory: None,
            frozen: VecDeque::new(),
            frozen_memory: 0,
            buffer_limit,
            exempt_bytes: 0,
            ceiling: usize::MAX,
            has_overrun: false,
            streaming: None,
            cold: options.cold.clone(),
            checkpoint,
            tier: keyspace.tier().cloned(),
            failure: None,
            search: None,
            key_names: options.key_names,
            keys: 0,
            steps: 0,
        }
    }

    /// The encoded data that are ready for the disk or the replicas.
    pub(super) fn pieces(&mut self) -> &mut Pieces {
        match &mut self.writer {
            Some(writer) => writer.sink(),
            None => &mut self.rest.pieces,
        }
    }

    /// Removes and returns about `bytes` of encoded data for the next write to the file.
    pub(super) fn take_raw(&mut self, bytes: usize) -> RawData {
        let mut raw = match &mut self.writer {
            Some(writer) => writer.take_raw(),
            None => std::mem::take(&mut self.rest),
        };
        let front = raw.pieces.take_front(bytes);
        *self.pieces() = std::mem::replace(&mut raw.pieces, front);
        raw
    }

    /// The bytes of all captured records that are still here.
    pub(super) fn buffered_bytes(&mut self) -> usize {
        let streaming = self.streaming.as_mut();
        let others = streaming.map_or(0, |streaming| streaming.others.sink().len());
        self.pieces().len() + self.long_bytes() + others + self.frozen_memory
    }

    /// Lets the buffers grow by `bytes`.
    pub(super) fn set_room(&mut self, bytes: usize) {
        self.ceiling = self.buffered_bytes().saturating_add(bytes);
    }

    /// Lets the buffers grow without a limit. Returns the room that they had.
    pub(super) fn lift_ceiling(&mut self) -> usize {
        std::mem::replace(&mut self.ceiling, usize::MAX).saturating_sub(self.buffered_bytes())
    }

    /// Whether about `bytes` more may be encoded. If not, the snapshot has overrun.
    fn admit(&mut self, bytes: usize) -> bool {
        self.has_overrun |= self.buffered_bytes() + bytes > self.ceiling;
        !self.has_overrun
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
    pub(super) fn discard(&mut self) {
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
    pub(super) fn write_index(&mut self) -> bool {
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
    pub(super) fn is_frozen_next(&self) -> bool {
        !self.frozen.is_empty() && self.streamed() != Some(Streamed::Huge)
    }

    /// Encodes the next part of the first frozen value, once its pages are read. Returns [`Scanned::End`] if there is none.
    pub(super) fn write_frozen(&mut self) -> Scanned {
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
    pub(super) fn scan_cold(&mut self, keyspace: &Keyspace) -> Scanned {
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
    pub(super) fn memory(&mut self) -> usize {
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
pub(super) struct Encoder(pub(super) RefCell<Encoded>);

impl DatasetCapture for Encoder {
    fn receive(&self, db: DbIndex, entry: Entry<'_>) {
        let mut encoded = self.0.borrow_mut();
        if encoded.admit(object_in_memory(entry).map_or(0, Value::estimated_memory)) {
            encoded.measure(0, |encoded| encoded.receive(db, entry));
        }
    }

    fn receive_part(&self, db: DbIndex, entry: Entry<'_>) -> bool {
        let mut encoded = self.0.borrow_mut();
        if !encoded.admit(0) {
            return true;
        }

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
