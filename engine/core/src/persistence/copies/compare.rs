//! Compares a snapshot with an AOF, without loading either. What cannot be read counts as unknown.

use super::mark::{Header, Lead, MARK_FIELD, Mark, Stamp};
use crate::admin::digest;
use crate::persistence::load::source::FileSource;
use dovetail_aof::names::BaseFormat;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_config::{Config, REDIS_VERSION};
use dovetail_dataset::keyspace::{Db, Entry, Expired, Keyspace};
use dovetail_dataset::rdb::{self, Batch, Event, ReadOptions, Source as _, VerifyChecksum};
use dovetail_dataset::value::restore::Limits;
use dovetail_memory::HeapPages;
use dovetail_seam::persistence::{FileRole, SharedDisk, StoredFile};
use std::cmp::Ordering;
use std::rc::Rc;

/// The annotations at the beginning of a base file of commands have the mark within this many bytes.
const ANNOTATION_BYTES: usize = 512;
/// The last bytes of a snapshot, which have its checksum.
const CHECKSUM_BYTES: usize = 8;
/// The checksum line of a batch is no longer than this.
const CHECKSUM_LINE_BYTES: usize = 64;
/// How many keys are read at once to compare their values.
const COMPARED_KEYS: usize = 1024;
/// The commands in an AOF that change no data.
const NO_WRITES: [&[u8]; 4] = [b"select", b"ping", b"multi", b"exec"];

/// Whether a copy of the dataset has writes that the other one lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnWrites {
    No,
    Yes,
    Maybe,
}

/// The program that has written a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Dovetail,
    /// Redis or Valkey, whose files do not name each other.
    Other,
    /// The same, and the snapshot is empty.
    OtherWithoutData,
}

/// What follows the header of an RDB file.
enum AfterHeader {
    Data,
    /// The end of the snapshot, at this offset.
    End(u64),
}

/// The result of a comparison, for each copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    pub(super) snapshot: OwnWrites,
    pub(super) aof: OwnWrites,
}

impl Comparison {
    pub(super) const UNKNOWN: Self = Self {
        snapshot: OwnWrites::Maybe,
        aof: OwnWrites::Maybe,
    };
    pub(super) const EQUAL: Self = Self {
        snapshot: OwnWrites::No,
        aof: OwnWrites::No,
    };
}

/// Reads the few parts of stored files that a comparison needs.
pub(in crate::persistence) struct Inspector {
    pub(super) disk: SharedDisk,
    options: ReadOptions,
}

impl Inspector {
    pub(in crate::persistence) fn new(disk: SharedDisk, limits: Limits, config: &Config) -> Self {
        let options = ReadOptions {
            limits,
            adopts_seed: false,
            verify: VerifyChecksum::No,
            versions: config.persistence.rdb_version_check,
            batch: 1,
        };
        Self { disk, options }
    }

    /// `None` if a copy is missing, or neither names the other.
    pub(super) fn compare(
        &self,
        snapshot: &[StoredFile],
        aof: &[StoredFile],
    ) -> Option<Comparison> {
        let (snapshot, base) = snapshot.first().zip(aof.first())?;
        let snapshot_header = self.header(snapshot)?;
        let base_header = self.header(base)?;

        // The AOF was begun or rewritten after the snapshot.
        let stamp = snapshot_header.stamp();
        let is_copied = base_header.stamp() == stamp && base.len == snapshot.len;
        let base_mark = base_header.mark.filter(|mark| mark.stamp == stamp);
        if is_copied || base_mark.is_some() {
            let aof = match (
                base_mark.map(|mark| mark.lead),
                self.writes_after(aof, base.len),
            ) {
                (Some(Lead::Ahead), _) => OwnWrites::Yes,
                (Some(_), OwnWrites::No) => OwnWrites::Maybe,
                (_, appended) => appended,
            };
            return Some(Comparison {
                snapshot: OwnWrites::No,
                aof,
            });
        }

        // The snapshot was written after the base file.
        let mark = snapshot_header
            .mark
            .filter(|mark| mark.stamp == base_header.stamp())?;
        let (snapshot, aof) = match (total_len(aof).cmp(&mark.aof_bytes), mark.lead) {
            // A power failure or an operator has cut off the end of the AOF. Neither may prevent a start.
            (Ordering::Less, _) => (OwnWrites::Maybe, OwnWrites::Maybe),
            (Ordering::Equal, Lead::Unknown) => (OwnWrites::Maybe, OwnWrites::No),
            (Ordering::Equal, Lead::Ahead) => (OwnWrites::Yes, OwnWrites::No),
            (Ordering::Equal, Lead::Level | Lead::Pending) => (OwnWrites::No, OwnWrites::No),
            (Ordering::Greater, Lead::Level) => {
                (OwnWrites::No, self.writes_after(aof, mark.aof_bytes))
            }
            (Ordering::Greater, Lead::Pending) => (OwnWrites::No, OwnWrites::Maybe),
            // A server has continued the AOF that was turned off.
            (Ordering::Greater, Lead::Ahead | Lead::Unknown) => return None,
        };
        Some(Comparison { snapshot, aof })
    }

    /// The header of a snapshot, or of the first file of an AOF.
    pub(super) fn header(&self, file: &StoredFile) -> Option<Header> {
        let mut source = FileSource::open(self.disk.clone(), &file.path).ok()?;
        if file.role != FileRole::Snapshot && source.format().ok()? == BaseFormat::Commands {
            return header_of_commands(source);
        }

        let mut reader = rdb::Reader::new(source, self.options.clone()).accepting_checkpoint();
        let mut header = Header::default();
        while let Event::Aux { name, value } = reader.next().ok()? {
            match name {
                b"ctime" => header.unix_secs = parse_u64(value)?,
                b"used-mem" => header.used_memory = parse_u64(value)?,
                // The fields after this one can be large.
                b"aof-base" => break,
                _ if name == MARK_FIELD.as_bytes() => header.mark = Mark::parse(value),
                _ => {}
            }
        }
        Some(header)
    }

    /// Which program has written `snapshot`. `None` if it cannot be read.
    pub(super) fn origin(&self, snapshot: &StoredFile) -> Option<Origin> {
        let source = FileSource::open(self.disk.clone(), &snapshot.path).ok()?;
        let mut reader = rdb::Reader::new(source, self.options.clone());
        loop {
            match reader.next().ok()? {
                Event::Aux { name, value } => {
                    let has_own_version = name == b"redis-ver" && value == REDIS_VERSION.as_bytes();
                    if has_own_version || name == MARK_FIELD.as_bytes() {
                        return Some(Origin::Dovetail);
                    }
                }
                Event::End(_) => return Some(Origin::OtherWithoutData),
                _ => return Some(Origin::Other),
            }
        }
    }

    /// The fingerprint and the mark of a snapshot. Unlike the stamp, the fingerprint depends on the data too.
    pub(super) fn identify(&self, snapshot: &StoredFile) -> Option<(Stamp, Option<Mark>)> {
        let header = self.header(snapshot)?;
        let start = format!("{} {} ", header.stamp(), snapshot.len).into_bytes();
        let end = self.last_bytes(snapshot, CHECKSUM_BYTES)?;
        Some((Stamp::of(&[start, end].concat()), header.mark))
    }

    /// Whether the last bytes that were appended to `aof` are a checksum line, which Redis never writes. `None` if there are none.
    pub(super) fn ends_with_checksum(&self, aof: &[StoredFile]) -> Option<bool> {
        let is_filled = |file: &&StoredFile| file.role == FileRole::Increment && file.len > 0;
        let end = self.last_bytes(aof.iter().rfind(is_filled)?, CHECKSUM_LINE_BYTES)?;
        let line = end.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
        Some(line.starts_with(b"#DT:"))
    }

    fn last_bytes(&self, file: &StoredFile, most: usize) -> Option<Vec<u8>> {
        let mut source = FileSource::open(self.disk.clone(), &file.path).ok()?;
        source.seek(file.len.saturating_sub(most as u64));
        let mut bytes = vec![0; most];
        let len = source.fill(&mut bytes).ok()?;
        bytes.truncate(len);
        Some(bytes)
    }

    fn format(&self, file: &StoredFile) -> Option<BaseFormat> {
        let source = FileSource::open(self.disk.clone(), &file.path);
        source.and_then(|mut source| source.format()).ok()
    }

    pub(super) fn is_checkpoint(&self, base: &StoredFile) -> bool {
        self.format(base) == Some(BaseFormat::Checkpoint)
    }

    /// Whether `aof` has any data or writes.
    pub(super) fn writes_in(&self, aof: &[StoredFile]) -> OwnWrites {
        let Some(base) = aof.first() else {
            return OwnWrites::No;
        };
        match self.format(base) {
            Some(BaseFormat::Commands) => self.writes_after(aof, 0),
            Some(BaseFormat::Checkpoint) => OwnWrites::Yes,
            Some(BaseFormat::Rdb) => match self.end_of_header(base) {
                Some(AfterHeader::Data) => OwnWrites::Yes,
                Some(AfterHeader::End(offset)) => self.writes_after(aof, offset),
                None => OwnWrites::Maybe,
            },
            None => OwnWrites::Maybe,
        }
    }

    fn end_of_header(&self, base: &StoredFile) -> Option<AfterHeader> {
        let source = FileSource::open(self.disk.clone(), &base.path).ok()?;
        let mut reader = rdb::Reader::new(source, self.options.clone());
        loop {
            match reader.next().ok()? {
                Event::Aux { .. } => {}
                Event::End(_) => return Some(AfterHeader::End(reader.offset())),
                _ => return Some(AfterHeader::Data),
            }
        }
    }

    /// Whether `snapshot` has just the keys and values of `keyspace`. It reads up to the first difference.
    pub(super) fn has_same_keys(&self, snapshot: &StoredFile, keyspace: &Keyspace) -> bool {
        let Ok(source) = FileSource::open(self.disk.clone(), &snapshot.path) else {
            return false;
        };
        let options = ReadOptions {
            batch: COMPARED_KEYS,
            ..self.options.clone()
        };
        let mut reader = rdb::Reader::new(source, options);

        let (mut db, mut keys) = (DbIndex(0), 0);
        while let Ok(event) = reader.next() {
            match event {
                Event::Select(index) => match u32::try_from(index) {
                    Ok(index) if (index as usize) < keyspace.count() => db = DbIndex(index),
                    _ => return false,
                },
                Event::Keys(batch) => {
                    keys += batch.len();
                    if !has_batch(keyspace, db, batch) {
                        return false;
                    }
                }
                Event::End(_) => return keys == keyspace.iter().map(Db::len).sum::<usize>(),
                _ => {}
            }
        }
        false
    }

    /// Whether `aof` has a write after its first `skipped` bytes.
    fn writes_after(&self, aof: &[StoredFile], mut skipped: u64) -> OwnWrites {
        for file in aof {
            if skipped < file.len {
                match self.has_write(file, skipped) {
                    Some(false) => {}
                    Some(true) => return OwnWrites::Yes,
                    None => return OwnWrites::Maybe,
                }
            }
            skipped = skipped.saturating_sub(file.len);
        }
        OwnWrites::No
    }

    fn has_write(&self, file: &StoredFile, offset: u64) -> Option<bool> {
        let mut source = FileSource::open(self.disk.clone(), &file.path).ok()?;
        source.seek(offset);
        let mut reader = Reader::for_stream(offset).with_file_len(file.len);
        while let read @ 1.. = source.fill(reader.room()).ok()? {
            reader.mark_filled(read);
            while let Some(item) = reader.next_item().ok()? {
                if let AofItem::Command { args, .. } = item
                    && !NO_WRITES
                        .iter()
                        .any(|name| name.eq_ignore_ascii_case(args.get(0)))
                {
                    return Some(true);
                }
            }
        }
        Some(false)
    }
}

/// Whether the database `db` has all keys of `batch`, with the same values and TTLs.
fn has_batch(keyspace: &Keyspace, db: DbIndex, batch: &mut Batch) -> bool {
    let mut scratch = Keyspace::new(1, 0, Rc::new(HeapPages));
    if scratch.load(DbIndex(0), batch, Expired::Kept).is_err() {
        return false;
    }

    let mut has_all = true;
    let mut compare = |stored: Entry<'_>| {
        let loaded = keyspace.peek_db(db).peek(&keyspace.key(stored.key()));
        let loaded = loaded.and_then(|entry| digest::of_value(keyspace, &[], entry).ok());
        has_all &= loaded.is_some() && loaded == digest::of_value(&scratch, &[], stored).ok();
    };
    let mut cursor = 0;
    while let next @ 1.. = scratch.peek_db(DbIndex(0)).scan(cursor, &mut compare) {
        cursor = next;
    }
    has_all
}

fn header_of_commands(mut source: FileSource) -> Option<Header> {
    let mut start = [0; ANNOTATION_BYTES];
    let len = source.fill(&mut start).ok()?;
    let lines = start[..len].split(|byte| *byte == b'\n');
    let mut annotations = lines.map_while(|line| line.strip_prefix(b"#"));
    let mark = annotations.find_map(|text| text.strip_prefix(MARK_FIELD.as_bytes()));
    Some(Header {
        mark: mark.and_then(Mark::parse),
        ..Header::default()
    })
}

pub(super) fn total_len(files: &[StoredFile]) -> u64 {
    files.iter().map(|file| file.len).sum()
}
