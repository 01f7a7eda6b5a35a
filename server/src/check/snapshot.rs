//! Reads a snapshot and counts its contents.

use super::counts::{Biggest, Count};
use super::modules::{ModuleCounts, ModuleData, known_types};
use super::source::SourceFile;
use super::unusable::Unusable;
use dovetail_aof::names::BaseFormat;
use dovetail_backends::sys::clock;
use dovetail_base::crc64::Crc64;
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_core::SnapshotCheck;
use dovetail_dataset::keyspace::cold::CheckpointField;
use dovetail_dataset::rdb::{
    Batch, CACHE_FIELD_PREFIX, COMPRESSED_MAGIC, ChecksumStatus, Event, RdbError, ReadError,
    ReadOptions, Reader, Source as _, VerifyChecksum, value_types,
};
use dovetail_dataset::value::ElementHasher;
use dovetail_dataset::value::module::ModuleTypes;
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::value_type::TypeName;
use dovetail_server::command_line::check::Arguments;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io;

/// The maximum number of metadata fields, libraries and databases that are kept for the report.
const KEPT_MAX: usize = 1024;
/// The maximum number of bytes that are kept of a name or value.
const SHOWN_BYTES: usize = 256;
/// Length of the magic and the version at the start of the file.
const MAGIC_BYTES: usize = 9;
/// Length of the checksum at the end.
const SUM_BYTES: u64 = 8;

/// One of the largest keys, as the report shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) name: Excerpt,
    pub(crate) db: u64,
    /// The type byte of the value in the file.
    pub(crate) kind: u8,
    /// The number of elements, if the value is a collection.
    pub(crate) elements: Option<usize>,
    /// The name of the type, if the value belongs to a module.
    pub(crate) module_type: Option<TypeName>,
}

impl Key {
    pub(crate) fn type_name(&self) -> &str {
        let of_module = self.module_type.as_ref();
        of_module.map_or(type_name(self.kind), TypeName::as_str)
    }
}

/// The start of a text, and its full length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Excerpt {
    pub(crate) text: Box<[u8]>,
    pub(crate) len: usize,
}

impl Excerpt {
    pub(crate) fn of(text: &[u8]) -> Self {
        Self {
            text: text[..text.len().min(SHOWN_BYTES)].into(),
            len: text.len(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database {
    pub(crate) keys: Count,
    pub(crate) with_ttl: u64,
    /// The number of keys whose expire time has passed.
    pub(crate) past: u64,
}

impl Database {
    fn merge(&mut self, other: Self) {
        self.keys.merge(other.keys);
        self.with_ttl += other.with_ttl;
        self.past += other.past;
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// Magic and version, as in the file, or a remark that the file is compressed.
    pub(crate) magic: String,
    /// Metadata fields, in the order of the file.
    pub(crate) aux: Vec<(Excerpt, Excerpt)>,
    /// Names of the function libraries, in the order of the file.
    pub(crate) libraries: Vec<Excerpt>,
    pub(crate) functions: Count,
    /// Counters by database number.
    pub(crate) databases: BTreeMap<u64, Database>,
    /// Sum of all databases.
    pub(crate) total: Database,
    /// The number and size of the keys, for each RDB type byte that occurs, in ascending order of that byte.
    pub(crate) kinds: Vec<(u8, Count)>,
    pub(crate) modules: ModuleCounts,
    pub(crate) unusable: Unusable,
    /// Keys with an empty collection, which a server does not load.
    pub(crate) skipped: u64,
    pub(crate) biggest: Biggest<Key>,
    /// Offset where the snapshot ends, or where reading stopped.
    pub(crate) end: u64,
    /// The state of the checksum; `None` if the end was not reached.
    pub(crate) checksum: Option<ChecksumStatus>,
    /// The first reason why a server does not load what was read.
    pub(crate) refusal: Option<String>,
}

impl Snapshot {
    pub(crate) fn aux(&self, name: &str) -> Option<&[u8]> {
        let mut aux = self.aux.iter();
        let found = aux.find(|(known, _)| *known.text == *name.as_bytes());
        found.map(|(_, value)| &*value.text)
    }

    pub(crate) fn is_checkpoint(&self) -> bool {
        BaseFormat::of(self.magic.as_bytes()) == BaseFormat::Checkpoint
    }

    /// Whether the snapshot is the base of an AOF, as its field `aof-base` or `aof-preamble` says.
    pub(crate) fn is_base(&self) -> bool {
        ["aof-base", "aof-preamble"]
            .iter()
            .any(|name| self.aux(name) == Some(b"1"))
    }
}

/// The name that TYPE returns for values with the RDB type byte `kind`.
pub(crate) const fn type_name(kind: u8) -> &'static str {
    match value_types::kind(kind) {
        Some(kind) => kind.name(),
        None => match kind {
            value_types::MODULE_OLD | value_types::MODULE => "module",
            _ => value_types::name(kind),
        },
    }
}

/// A seed for hashing. An attacker who knew it could choose keys that make reading slow.
fn secret_seed() -> u64 {
    RandomState::new().hash_one(0)
}

/// Options for reading a snapshot, `batch` keys at a time.
pub(crate) fn read_options(batch: usize) -> ReadOptions {
    let seed = secret_seed();
    ReadOptions {
        limits: Limits::with_modules(
            &Encodings::default(),
            &ElementHasher::new(seed),
            known_types(),
        ),
        adopts_seed: false,
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch,
    }
}

/// Reads the snapshot at the start of a file. Returns its contents, and either the file, positioned after the snapshot,
/// or the error that stopped the reading.
pub(crate) fn read(
    source: SourceFile,
    args: &Arguments,
) -> io::Result<(Snapshot, Result<SourceFile, RdbError>)> {
    let head = source.head();
    let magic = if head.starts_with(COMPRESSED_MAGIC) {
        "compressed by Valkey".to_owned()
    } else {
        head[..head.len().min(MAGIC_BYTES)]
            .escape_ascii()
            .to_string()
    };
    let mut counter = Counter::new(magic, args.top);
    let mut check = SnapshotCheck::new(args.databases as usize, Some(secret_seed()));

    // Read one key at a time, so that all keys before a damaged one are counted.
    let mut reader = Reader::new(source, read_options(1)).accepting_checkpoint();
    let result = loop {
        let at = reader.offset();
        match reader.next() {
            Ok(event) => {
                let refusal = &mut counter.snapshot.refusal;
                if refusal.is_none()
                    && let Err(why) = check.check_event(&event)
                {
                    *refusal = Some(format!("at byte {at}: {why}"));
                }
                if counter.count_event(event) {
                    break Ok(());
                }
                counter.record_large_key(reader.offset());
            }
            Err(ReadError::Source(error)) => return Err(error),
            Err(ReadError::Rdb(error)) => break Err(error),
        }
    };

    counter.leave_database();
    let mut snapshot = counter.snapshot;
    snapshot.skipped = reader.empty_keys_skipped().count;
    snapshot.end = reader.offset();
    let kinds = (0..=u8::MAX).zip(*counter.kinds);
    snapshot.kinds = kinds.filter(|(_, count)| count.number > 0).collect();
    let (mut source, rest) = reader.into_rest();
    source.give_back(rest);
    Ok((snapshot, result.map(|()| source)))
}

/// Counts keys and other contents while the snapshot is read.
struct Counter {
    snapshot: Snapshot,
    now_ms: u64,
    db: u64,
    /// Counters of the current database.
    database: Database,
    /// Counters for each RDB type byte; an array, because this is updated for every key.
    kinds: Box<[Count; 256]>,
    /// The size and details of a large key that was just read. It is recorded once the offset of its end is known.
    unplaced: Option<(u64, Key)>,
    types: ModuleTypes,
}

impl Counter {
    fn new(magic: String, top: usize) -> Self {
        Self {
            snapshot: Snapshot {
                magic,
                biggest: Biggest::new(top),
                ..Snapshot::default()
            },
            now_ms: clock::now().unix_ms(),
            db: 0,
            database: Database::default(),
            kinds: Box::new([Count::default(); 256]),
            unplaced: None,
            types: known_types(),
        }
    }

    /// Counts one event of the RDB reader. Returns whether the snapshot has ended.
    fn count_event(&mut self, event: Event<'_>) -> bool {
        match event {
            Event::Keys(batch) => self.keys(batch),
            Event::Aux { name, value } => {
                let is_data =
                    name.starts_with(CACHE_FIELD_PREFIX) || CheckpointField::of(name).is_some();
                if self.snapshot.aux.len() < KEPT_MAX && !is_data {
                    let field = (Excerpt::of(name), Excerpt::of(value));
                    self.snapshot.aux.push(field);
                }
            }
            Event::Function(source) => {
                self.snapshot.functions.add(source.len() as u64);
                if self.snapshot.libraries.len() < KEPT_MAX {
                    let name = Excerpt::of(library_name(source));
                    self.snapshot.libraries.push(name);
                }
            }
            Event::ModuleBlock(block) => {
                let data = ModuleData::of_block(&block);
                self.snapshot.modules.add(data, block.file_bytes);
                self.snapshot.unusable.check_block(&block);
            }
            Event::Select(db) => {
                self.leave_database();
                self.db = db;
            }
            Event::Seed(_) | Event::Resize { .. } | Event::Progress => {}
            Event::End(checksum) => {
                self.snapshot.checksum = Some(checksum);
                return true;
            }
        }
        false
    }

    /// Counts the keys of a batch by their type and database, and keeps candidates for the biggest.
    #[inline]
    fn keys(&mut self, batch: &mut Batch) {
        for index in 0..batch.len() {
            let key = batch.take(index);
            let bytes = key.file_bytes;
            self.kinds[usize::from(key.kind)].add(bytes);
            self.database.keys.add(bytes);
            if let Some(expire_time) = key.expire_time {
                self.database.with_ttl += 1;
                self.database.past += u64::from(expire_time < self.now_ms);
            }

            let module_type = self.types.type_of(key.tag, &key.body);
            if let Some(of) = module_type {
                let data = ModuleData { of, position: None };
                self.snapshot.modules.add(data, bytes);
                self.snapshot.unusable.check_key(self.db, key.key, of);
            }
            if self.snapshot.biggest.wants(bytes) {
                let candidate = Key {
                    name: Excerpt::of(key.key),
                    db: self.db,
                    kind: key.kind,
                    elements: key.elements(),
                    module_type: module_type.map(|module_type| module_type.name),
                };
                // `record_large_key` takes the key once the offset of its end is known.
                self.unplaced = Some((bytes, candidate));
            }
        }
    }

    /// Records the pending large key, now that the offset `end` of its end is known.
    #[inline]
    fn record_large_key(&mut self, end: u64) {
        if let Some((bytes, key)) = self.unplaced.take() {
            self.snapshot
                .biggest
                .add(bytes, end.saturating_sub(bytes), key);
        }
    }

    /// Adds the counters of the current database to the result.
    fn leave_database(&mut self) {
        let left = std::mem::take(&mut self.database);
        self.snapshot.total.merge(left);
        let databases = &mut self.snapshot.databases;
        if left.keys.number > 0 && (databases.len() < KEPT_MAX || databases.contains_key(&self.db))
        {
            databases.entry(self.db).or_default().merge(left);
        }
    }
}

/// The name of a library, from the first line of its source: `#!lua name=NAME`.
pub(crate) fn library_name(source: &[u8]) -> &[u8] {
    let first = source.split(|byte| *byte == b'\n').next();
    let words = first.unwrap_or_default().split(u8::is_ascii_whitespace);
    let name = words.filter_map(|word| word.strip_prefix(b"name=")).next();
    name.unwrap_or(b"(without a name)")
}

/// Whether the last bytes of a snapshot file are the right checksum of everything before; `None` if there is no
/// checksum. This shows whether a file has changed, even if this version cannot read all of it.
pub(crate) fn is_checksum_right(mut source: SourceFile) -> io::Result<Option<bool>> {
    if BaseFormat::of(source.head()) == BaseFormat::Commands
        || source.head().starts_with(COMPRESSED_MAGIC)
    {
        return Ok(None);
    }
    let Some(mut left) = source.len().checked_sub(SUM_BYTES) else {
        return Ok(None);
    };

    let mut crc = Crc64::new();
    let mut buffer = vec![0; 1 << 20];
    while left > 0 {
        let len = usize::try_from(left).unwrap_or(usize::MAX);
        let len = len.min(buffer.len());
        let got = source.fill(&mut buffer[..len])?;
        if got == 0 {
            return Ok(None);
        }
        crc.update(&buffer[..got]);
        left -= got as u64;
    }

    let mut stored = 0;
    for position in 0..SUM_BYTES {
        let mut byte = [0];
        if source.fill(&mut byte)? == 0 {
            return Ok(None);
        }
        stored |= u64::from(byte[0]) << (8 * position);
    }
    // A stored checksum of 0 means that the file was written without one.
    Ok((stored != 0).then(|| stored == crc.value()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_name_is_read_from_the_first_line() {
        assert_eq!(library_name(b"#!lua name=mine\nname=other"), b"mine");
        assert_eq!(library_name(b"#!lua  engine=x name=a"), b"a");
        assert_eq!(library_name(b"return 1\nname=x"), b"(without a name)");
    }

    #[test]
    fn every_known_type_byte_has_a_name() {
        for kind in (0..=u8::MAX).filter(|kind| value_types::is_known(*kind)) {
            assert_ne!(type_name(kind), value_types::name(u8::MAX), "{kind}");
        }
    }

    #[test]
    fn only_the_start_of_a_long_text_is_kept() {
        let shown = Excerpt::of(&[b'x'; 1000]);
        assert_eq!((shown.text.len(), shown.len), (SHOWN_BYTES, 1000));
    }
}
