//! Checkpoints: snapshots that have the index of the store and the handles of the cold values, instead of these values.
//!
//! Shape: the data that an ordinary snapshot lacks are in auxiliary fields ([`CheckpointField`]),
//! which [`CheckpointWriter`] writes. At startup the server first gives the index to the store
//! ([`IndexReader`]), and then loads the keys ([`CheckpointLoad`]). `docs/internals/formats/checkpoint.md`
//! has the format.
//! Invariant: a checkpoint names only handles that the store had when it began. So while one is written, a record is captured
//! before it, or any of its pages, is spilled.

use super::claims::{Claims, Loss};
use super::directory::{Packed, large_zset, pack_paged_key};
use super::loading::{ColdKeyError, HandleSet, SavedNumbers, SavedType, pack_cold_key};
use super::{ColdSnapshot, Tier, TieredKeyspace, paged_value};
use crate::keyspace::compression::saved_dictionaries;
use crate::keyspace::{Entry, Keyspace, LoadCounts};
use crate::rdb::{Event, Reader, Sink, Source, Writer};
use crate::value::zset::UnsavedIndex;
use crate::value::{Value, object_in_memory};
use dovetail_base::DbIndex;
use dovetail_seam::cold::{CheckpointEnd, Checkpoints, ColdError, ColdResult, ImportedFile};
use std::rc::Rc;
use std::task::Poll;
use std::{fmt, io};

/// A field of cold keys is written when it has this many bytes.
const KEYS_BYTES: usize = 32 << 10;

/// An auxiliary field that only checkpoints have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointField {
    /// A part of the index of the store.
    Index,
    /// The names of the module types, in the order of their numbers.
    Types,
    /// A dictionary with which strings are compressed.
    Dictionary,
    /// The seed of the hashes of the keys. With the same seed, loading fills the table in order.
    Seed,
    /// The handles of values that `dovetail-check` has found damaged. Their keys or pages are not loaded.
    Lost,
    /// The number of a database, and keys with their handles.
    Keys,
    /// The number of a database, and one key with the directory of its pages.
    PagedKey,
}

impl CheckpointField {
    const ALL: [Self; 7] = [
        Self::Keys,
        Self::PagedKey,
        Self::Index,
        Self::Types,
        Self::Dictionary,
        Self::Seed,
        Self::Lost,
    ];

    /// The name of the field in the file.
    #[must_use]
    pub const fn name(self) -> &'static [u8] {
        match self {
            Self::Index => b"cold-index",
            Self::Types => b"cold-types",
            Self::Dictionary => b"cold-dictionary",
            Self::Seed => b"cold-seed",
            Self::Lost => b"cold-lost",
            Self::Keys => b"cold-keys",
            Self::PagedKey => b"cold-paged-key",
        }
    }

    /// The field with this name, if there is one.
    #[must_use]
    pub fn of(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|field| field.name() == name)
    }
}

/// A checkpoint of the store, from its beginning until its file is in use or given up. Dropping it ends it.
#[derive(Debug)]
pub struct CheckpointWriter {
    tier: Rc<Tier>,
    /// Keeps the engine from removing values until the index is written.
    retention: Option<ColdSnapshot>,
    /// The field of the cold keys that are not written yet. It is empty, or begins with `keys_db`.
    keys: Vec<u8>,
    keys_db: DbIndex,
    end: CheckpointEnd,
}

impl CheckpointWriter {
    /// Begins a checkpoint of `keyspace` as it is now. Its records must be captured from now on, or not change. `None` if it has
    /// no store with checkpoints.
    pub fn begin(keyspace: &Keyspace) -> Option<Self> {
        let tier = keyspace.tier().filter(|tier| tier.has_checkpoints())?;
        let retention = ColdSnapshot::begin(keyspace);
        tier.with_checkpoints(|store| store.begin());
        tier.is_checkpointing.set(true);
        Some(Self {
            tier: Rc::clone(tier),
            retention,
            keys: Vec::new(),
            keys_db: DbIndex(0),
            end: CheckpointEnd::Discarded,
        })
    }

    /// The bytes of memory in its buffer.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.keys.capacity()
    }

    /// Writes what loading must know before the first key: the hash seed, the module types, the dictionaries, and the sizes
    /// of the databases.
    ///
    /// # Errors
    /// Those of the sink. The same holds for the other methods that write.
    pub fn write_head<S: Sink>(
        writer: &mut Writer<S>,
        keyspace: &Keyspace,
    ) -> Result<(), S::Error> {
        let seed = keyspace.hasher.for_elements().seed();
        writer.aux(CheckpointField::Seed.name(), &seed.to_le_bytes())?;
        writer.aux(
            CheckpointField::Types.name(),
            type_names(keyspace).join(" ").as_bytes(),
        )?;
        for field in saved_dictionaries(keyspace) {
            writer.plain_aux(CheckpointField::Dictionary.name(), &field)?;
        }

        for (index, db) in (0..).zip(keyspace.iter()) {
            if !db.is_empty() {
                writer.select(index, db.len() as u64, db.with_ttl() as u64)?;
            }
        }
        Ok(())
    }

    /// Writes the next part of the index. Returns false if none was left.
    ///
    /// # Errors
    /// See [`Self::write_head`].
    pub fn write_index<S: Sink>(&mut self, writer: &mut Writer<S>) -> Result<bool, S::Error> {
        if self.retention.is_none() {
            return Ok(false);
        }

        let mut part = Vec::new();
        let has_more = self
            .tier
            .with_checkpoints(|store| store.write_index(&mut part));
        if has_more != Some(true) {
            self.retention = None;
        }
        writer.plain_aux(CheckpointField::Index.name(), &part)?;
        Ok(true)
    }

    /// Writes `entry` of the database `db` if the store has its value, or pages of it. Returns false if the caller must write it as
    /// any other key.
    ///
    /// # Errors
    /// See [`Self::write_head`].
    pub fn write_key<S: Sink>(
        &mut self,
        writer: &mut Writer<S>,
        db: DbIndex,
        entry: Entry<'_>,
    ) -> Result<bool, S::Error> {
        if paged_value(entry).is_some() {
            let Some(mut key) = PagedKeyWriter::begin(writer, db, entry)? else {
                return Ok(false);
            };
            while !key.is_finished() {
                key.write_part(writer, entry)?;
            }
            return Ok(true);
        }

        // The store also has a hot value that is unchanged since it was fetched: that is its copy.
        if !entry.is_cold() && entry.copy().is_none() {
            return Ok(false);
        }

        // Cold keys are collected into fields, each of which has the keys of one database.
        if db != self.keys_db || self.keys.len() >= KEYS_BYTES {
            self.flush(writer)?;
        }
        if self.keys.is_empty() {
            self.keys_db = db;
            self.keys.extend(db.0.to_le_bytes());
        }
        Ok(pack_cold_key(entry, &mut self.keys))
    }

    /// Writes the keys that [`Self::write_key`] has collected. Call it after the last key.
    ///
    /// # Errors
    /// See [`Self::write_head`].
    pub fn flush<S: Sink>(&mut self, writer: &mut Writer<S>) -> Result<(), S::Error> {
        if !self.keys.is_empty() {
            // LZF would save a third, and make both a checkpoint and a start slower by as much.
            writer.plain_aux(CheckpointField::Keys.name(), &self.keys)?;
            self.keys.clear();
        }
        Ok(())
    }

    /// Whether the values are durable. Until then, the file must not be put to use.
    ///
    /// # Errors
    /// When the store cannot write or sync them.
    pub fn poll_durable(&self) -> Poll<ColdResult<()>> {
        let durable = self.tier.with_checkpoints(|store| store.poll_durable());
        durable.unwrap_or(Poll::Ready(Ok(())))
    }

    /// Waits until the values are durable.
    ///
    /// # Errors
    /// See [`Self::poll_durable`].
    pub fn wait_until_durable(&self) -> ColdResult<()> {
        let durable = self
            .tier
            .with_checkpoints(|store| store.wait_until_durable());
        durable.unwrap_or(Ok(()))
    }

    /// Notes what has become of the file so far. The store learns of it when this writer is dropped.
    pub const fn set_end(&mut self, end: CheckpointEnd) {
        self.end = end;
    }
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        self.tier.is_checkpointing.set(false);
        self.tier.with_checkpoints(|store| store.end(self.end));
    }
}

/// Writes a [`CheckpointField::PagedKey`]. That takes several steps for a large sorted set, because its directory has an
/// entry for each member. The other types have one for each page.
#[derive(Debug)]
pub struct PagedKeyWriter {
    index: Option<UnsavedIndex>,
    part: Vec<u8>,
}

impl PagedKeyWriter {
    /// Whether the field of `entry` takes several steps.
    #[must_use]
    pub fn is_long(entry: Entry<'_>) -> bool {
        large_zset(entry).is_some()
    }

    /// Writes the first part of the field for `entry` of the database `db`. `None` if the caller must write it as any other
    /// key. `writer` must get nothing else until [`Self::is_finished`].
    ///
    /// # Errors
    /// Those of the sink.
    pub fn begin<S: Sink>(
        writer: &mut Writer<S>,
        db: DbIndex,
        entry: Entry<'_>,
    ) -> Result<Option<Self>, S::Error> {
        let name = CheckpointField::PagedKey.name();
        let mut field = db.0.to_le_bytes().to_vec();
        let index = match pack_paged_key(entry, &mut field) {
            Packed::Nothing => return Ok(None),
            Packed::Whole => {
                writer.aux(name, &field)?;
                None
            }
            Packed::AllBut(index) => {
                writer.begin_plain_aux(name, field.len() + index.bytes())?;
                writer.aux_part(&field)?;
                Some(index)
            }
        };
        let part = Vec::new();
        Ok(Some(Self { index, part }))
    }

    /// Whether the whole field is written.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.index.as_ref().is_none_or(|index| index.bytes() == 0)
    }

    /// Writes the next part.
    ///
    /// # Errors
    /// Those of the sink.
    ///
    /// # Panics
    /// If the field is finished, or `entry` has changed since [`Self::begin`]. Its pages may have moved.
    pub fn write_part<S: Sink>(
        &mut self,
        writer: &mut Writer<S>,
        entry: Entry<'_>,
    ) -> Result<(), S::Error> {
        let (Some(index), Some(Value::Zset(zset))) = (&mut self.index, object_in_memory(entry))
        else {
            panic!("only the field of a sorted set has further parts");
        };
        self.part.clear();
        index.save_part(zset, &mut self.part);
        writer.aux_part(&self.part)
    }
}

impl Tier {
    /// Whether the store can make checkpoints.
    pub fn has_checkpoints(&self) -> bool {
        self.store().checkpoints().is_some()
    }

    /// Lets the store reclaim the space of its checkpoints, because no start will use them.
    pub fn release_checkpoints(&self) {
        self.with_checkpoints(|store| store.release());
    }

    /// Whether the store can take over the files of another one.
    pub fn can_import(&self) -> bool {
        self.with_checkpoints(|store| store.can_import()) == Some(true)
    }

    /// Gives the store the values of another one; see [`Checkpoints::import`]. A [`CheckpointLoad`] must follow.
    ///
    /// # Errors
    /// Those of the store.
    pub fn import(&self, files: &[ImportedFile], index: &mut dyn io::Read) -> ColdResult<()> {
        // The imported values can have the handles of former ones.
        if let Some(cache) = self.batch_cache() {
            cache.borrow_mut().clear();
        }

        let imported = self.with_checkpoints(|store| store.import(files, index));
        imported.unwrap_or_else(|| Err(ColdError::unsupported("the store has no checkpoints")))
    }

    fn with_checkpoints<R>(&self, with: impl FnOnce(&mut dyn Checkpoints) -> R) -> Option<R> {
        self.store().checkpoints().map(with)
    }
}

fn type_names(keyspace: &Keyspace) -> Vec<String> {
    let modules = keyspace.common.modules.borrow();
    modules.types.names().map(|name| name.to_string()).collect()
}

/// Reads the index of the store out of a checkpoint, and skips everything else.
#[derive(Debug)]
pub struct IndexReader<S: Source> {
    /// `None` after the end of the file, or an error.
    reader: Option<Reader<S>>,
    part: io::Cursor<Vec<u8>>,
    seed: Option<u64>,
    failure: Option<String>,
}

impl<S: Source> IndexReader<S> {
    /// Takes a reader that is at the beginning of the checkpoint.
    pub fn new(reader: Reader<S>) -> Self {
        Self {
            reader: Some(reader.accepting_checkpoint()),
            part: io::Cursor::default(),
            seed: None,
            failure: None,
        }
    }

    /// The value of [`CheckpointField::Seed`], once the index has been read.
    pub const fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Why the file could not be read, if the index has ended for that reason.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }
}

impl<S: Source<Error: fmt::Display>> io::Read for IndexReader<S> {
    /// Reads the bytes of the index, which the checkpoint splits over several fields. An error of
    /// the file ends the data, and is kept for `failure`.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.part.read(into)?;
            if read > 0 || into.is_empty() {
                return Ok(read);
            }
            let Some(reader) = &mut self.reader else {
                return Ok(0);
            };

            // The current part is used up: advance to the next part of the index.
            match reader.next() {
                Ok(Event::Aux { name, value }) if name == CheckpointField::Index.name() => {
                    self.part = io::Cursor::new(value.to_vec());
                }
                Ok(Event::Aux { name, value }) if name == CheckpointField::Seed.name() => {
                    self.seed = value.try_into().ok().map(u64::from_le_bytes);
                }
                Ok(Event::End(_)) => self.reader = None,
                Ok(_) => {}
                Err(error) => {
                    self.failure = Some(error.to_string());
                    self.reader = None;
                }
            }
        }
    }
}

/// The keys that one field of a checkpoint has added to a database.
#[derive(Debug)]
pub struct LoadedKeys {
    /// The database of the keys.
    pub db: DbIndex,
    /// How many keys were loaded, and how many were skipped.
    pub counts: LoadCounts,
}

/// Loads the cold keys of the checkpoint from which the store has started.
#[derive(Debug)]
pub struct CheckpointLoad {
    tier: Rc<Tier>,
    claims: Claims,
    numbers: SavedNumbers,
}

impl CheckpointLoad {
    /// Call it before anything is put into the store. `None` without tiering.
    #[must_use]
    pub fn begin(keyspace: &Keyspace) -> Option<Self> {
        let tier = Rc::clone(keyspace.tier()?);
        let mut unclaimed = HandleSet::default();
        tier.with_checkpoints(|store| store.handles(&mut |handle| unclaimed.insert(handle.0)))?;
        Some(Self {
            tier,
            claims: Claims::new(unclaimed),
            numbers: SavedNumbers::default(),
        })
    }

    /// Loads one auxiliary `field` of a checkpoint, whose data is `value`. Returns `None` for a
    /// field that has no keys. Expired keys are loaded too, because the commands that follow a checkpoint may need them.
    ///
    /// # Errors
    /// When the field is damaged, or does not fit the store or this program.
    pub fn load(
        &mut self,
        keyspace: &mut Keyspace,
        field: CheckpointField,
        value: &[u8],
    ) -> Result<Option<LoadedKeys>, ColdKeyError> {
        match field {
            // `IndexReader` reads these two.
            CheckpointField::Index | CheckpointField::Seed => {}
            CheckpointField::Lost => self.claims.declare_lost(value)?,
            CheckpointField::Types => self.numbers.types = saved_types(keyspace, value),
            CheckpointField::Dictionary => self.numbers.dictionaries.load(keyspace, value)?,
            CheckpointField::Keys => {
                return self.load_cold_keys(keyspace, value).map(Some);
            }
            CheckpointField::PagedKey => {
                return self.load_paged_key(keyspace, value).map(Some);
            }
        }
        Ok(None)
    }

    /// Loads the `value` of a [`CheckpointField::Keys`].
    fn load_cold_keys(
        &mut self,
        keyspace: &mut Keyspace,
        value: &[u8],
    ) -> Result<LoadedKeys, ColdKeyError> {
        let (db, packed) = split_db(keyspace, value)?;
        let usage = keyspace.usage_reader().of_cold(db);
        let tier = Rc::clone(&self.tier);
        let mut tiering = TieredKeyspace { keyspace, tier };
        let counts = tiering.load_cold_keys(db, packed, &mut self.claims, &self.numbers, usage)?;
        Ok(LoadedKeys { db, counts })
    }

    /// Loads the `value` of a [`CheckpointField::PagedKey`].
    fn load_paged_key(
        &mut self,
        keyspace: &mut Keyspace,
        value: &[u8],
    ) -> Result<LoadedKeys, ColdKeyError> {
        let (db, packed) = split_db(keyspace, value)?;
        let usage = keyspace.usage_reader().of_cold(db);
        let tier = Rc::clone(&self.tier);
        let mut tiering = TieredKeyspace { keyspace, tier };
        let counts = tiering.load_paged_key(db, packed, &mut self.claims, usage)?;
        Ok(LoadedKeys { db, counts })
    }

    /// Takes the keys that [`Self::load`] has skipped, or loaded without some pages, because of [`CheckpointField::Lost`].
    pub fn take_losses(&mut self) -> Vec<Loss> {
        std::mem::take(&mut self.claims.losses)
    }

    /// Removes the values that no key has named from the store.
    pub fn end(self) {
        self.tier.release(&self.claims.unclaimed);
    }
}

/// Parses the `value` of a [`CheckpointField::Types`], and finds each type in this program.
fn saved_types(keyspace: &Keyspace, value: &[u8]) -> Vec<SavedType> {
    let present_names = type_names(keyspace);
    let number_of = |name: &str| {
        (0..=u8::MAX)
            .zip(&present_names)
            .find(|(_, present)| *present == name)
            .map(|(number, _)| number)
    };
    String::from_utf8_lossy(value)
        .split_whitespace()
        .map(|name| SavedType {
            name: name.to_owned(),
            number: number_of(name),
        })
        .collect()
}

/// Splits the `value` of a field with keys into their database and the packed keys.
fn split_db<'v>(keyspace: &Keyspace, value: &'v [u8]) -> Result<(DbIndex, &'v [u8]), ColdKeyError> {
    let (db, packed) = value.split_first_chunk().ok_or(ColdKeyError::Damaged)?;
    let db = DbIndex(u32::from_le_bytes(*db));
    if db.index() >= keyspace.count() {
        return Err(ColdKeyError::NoDatabase(db));
    }
    Ok((db, packed))
}
