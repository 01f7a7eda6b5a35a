//! Tiering while a dataset is loaded: spills values as they arrive, and restores cold keys without their values.
//!
//! Shape: in a checkpoint, [`pack_cold_key`] describes each cold record. After a restart each restored record takes its handle out of
//! the list of all values of the store, and [`Tier::release`] removes the values that are left.
//! Invariant: whatever the bytes are, no two records get the same handle, and none gets a handle that the store lacks.

use super::claims::Claims;
use super::spill::{may_spill, spill_wholly, stub_of};
use super::{Spilled, Tier, TieredKeyspace};
use crate::keyspace::compression::SavedDictionaries;
use crate::keyspace::{Entry, Key, Keyspace, LoadCounts};
use crate::rdb::Usage;
use crate::value::expiring::is_expiring_tag;
use crate::value::string::TAG_STRING_COMPRESSED;
use crate::value::{TAG_MODULE, Value};
use dovetail_base::DbIndex;
use dovetail_memory::{InnerSummary, Lookup, NewBody, Store, Stub};
use dovetail_seam::cold::Handle;
use std::fmt;

/// The bits of the first byte of a packed key that hold the tag of its record.
const TAG_BITS: u8 = 0x0f;
/// Set in the first byte of a packed key that has a TTL.
pub(super) const HAS_TTL: u8 = 0x80;
/// The buckets of this many cold keys are prefetched together.
const KEYS_PER_GROUP: usize = 32;

/// Why the cold keys of a checkpoint cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColdKeyError {
    /// The bytes are not a valid cold key.
    Damaged,
    /// The directory of a paged value has this version, which only a later program can read.
    LaterVersion(u8),
    /// The database has the key already.
    Duplicate,
    /// The store has no unclaimed value with the handle of the key.
    NoValue,
    /// The server has fewer databases.
    NoDatabase(DbIndex),
    /// This program lacks the module type with this name.
    NoType(String),
    /// A cold string is compressed, and this program cannot open its dictionary.
    NoDictionary {
        /// The value of `value-compression` when the string was compressed.
        backend: String,
        /// The error of the backend.
        why: String,
    },
    /// The store does not take the elements of a paged value that had no page.
    NoRoom,
    /// A paged value must be read, because this program computes other hashes. One of its pages is damaged.
    Unreadable,
}

impl fmt::Display for ColdKeyError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged => out.write_str("a cold key is damaged"),
            Self::LaterVersion(version) => write!(
                out,
                "the pages of a value have the version {version}, which needs a later Dovetail"
            ),
            Self::Duplicate => out.write_str("a key occurs twice in the same database"),
            Self::NoValue => out.write_str("the store has no value for a cold key"),
            Self::NoRoom => {
                out.write_str("the store takes no more pages; free some space on its disk")
            }
            Self::Unreadable => {
                out.write_str("a page of a value cannot be read; run dovetail-check")
            }
            Self::NoDatabase(DbIndex(db)) => write!(
                out,
                "there are keys in database {db}, but there are not so many databases (see the directive databases)"
            ),
            Self::NoDictionary { backend, why } => write!(
                out,
                "a cold string needs value-compression {backend}, but {why}"
            ),
            Self::NoType(name) => write!(
                out,
                "a cold value has the type {name}, and this program lacks its module"
            ),
        }
    }
}

impl std::error::Error for ColdKeyError {}

/// A set of handles, as a bit for each.
#[derive(Clone, Debug, Default)]
pub struct HandleSet(pub Vec<u8>);

impl HandleSet {
    /// The number of handles.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().map(|byte| u64::from(byte.count_ones())).sum()
    }

    pub(super) fn insert(&mut self, handle: u32) {
        let index = handle as usize / 8;
        self.0.resize(self.0.len().max(index + 1), 0);
        self.0[index] |= 1 << (handle % 8);
    }

    pub(super) fn contains(&self, handle: u32) -> bool {
        let byte = self.0.get(handle as usize / 8);
        byte.is_some_and(|byte| byte & (1 << (handle % 8)) != 0)
    }

    /// Removes `handle`, and returns whether it was in the set.
    pub(super) fn remove(&mut self, handle: u32) -> bool {
        let bit = 1 << (handle % 8);
        let byte = self.0.get_mut(handle as usize / 8);
        byte.is_some_and(|byte| std::mem::replace(byte, *byte & !bit) & bit != 0)
    }
}

/// Appends the record of a key to `out`, for [`TieredKeyspace::load_cold_keys`]. Returns false and does nothing if the store lacks its value.
pub(super) fn pack_cold_key(entry: Entry<'_>, out: &mut Vec<u8>) -> bool {
    // A stub is the handle and summary that a cold record has instead of its value. A hot value
    // can get one too, if the store still has an equal copy of it.
    let copy = || {
        let handle = entry.copy()?;
        may_spill(entry).then(|| stub_of(entry, handle))
    };
    // Only values whose keys are shorter than 4 GiB are spilled.
    let (Some(stub), Ok(len)) = (entry.stub().or_else(copy), u32::try_from(entry.key().len()))
    else {
        return false;
    };

    let expire_time = entry.expire_time();
    let ttl_flag = if expire_time.is_some() { HAS_TTL } else { 0 };
    out.extend([entry.tag() | ttl_flag, stub.note]);
    out.extend(stub.handle.to_le_bytes());
    out.extend(len.to_le_bytes());
    if let Some(expire_time) = expire_time {
        out.extend(expire_time.to_le_bytes());
    }
    // A hash or set whose elements have TTLs also has a summary of their expire times.
    if let Some(summary) = stub.inner {
        out.extend(summary.earliest.to_le_bytes());
        out.extend(summary.latest.to_le_bytes());
        out.extend(summary.elements.to_le_bytes());
    }
    out.extend_from_slice(entry.key());
    true
}

/// The things to which the cold keys of a checkpoint refer by number.
#[derive(Debug, Default)]
pub(super) struct SavedNumbers {
    /// The module types, by their numbers in the file.
    pub(super) types: Vec<SavedType>,
    pub(super) dictionaries: SavedDictionaries,
}

/// A module type that a checkpoint lists.
#[derive(Debug)]
pub(super) struct SavedType {
    pub(super) name: String,
    /// Its number in this program; `None` if this program lacks the type.
    pub(super) number: Option<u8>,
}

/// The record of a cold key, as [`pack_cold_key`] has written it.
struct ColdKey<'b> {
    name: &'b [u8],
    tag: u8,
    stub: Stub,
    expire_time: Option<u64>,
}

impl<'b> ColdKey<'b> {
    /// Gives a module value the number that its type has in this program, which may differ from
    /// the number in the file. Also notes in `keyspace` that the type is in use.
    fn renumber_type(
        &mut self,
        types: &[SavedType],
        keyspace: &Keyspace,
    ) -> Result<(), ColdKeyError> {
        let SavedType { name, number } = &types[usize::from(self.stub.note)];
        self.stub.note = number.ok_or_else(|| ColdKeyError::NoType(name.clone()))?;
        let body = NewBody::Bytes(&[self.stub.note]);
        let mut modules = keyspace.common.modules.borrow_mut();
        modules.note_value(self.tag, &body);
        Ok(())
    }

    /// Takes the first key from `bytes`, as `pack_cold_key` has written it. `None` if it is
    /// incomplete or impossible. `module_types` is the number of module types that the checkpoint
    /// lists.
    fn unpack(bytes: &mut &'b [u8], module_types: usize) -> Option<Self> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let [first, note] = take(bytes)?;
        let handle = u32::from_le_bytes(take(bytes)?);
        let len = u32::from_le_bytes(take(bytes)?);
        let expire_time = match first & HAS_TTL {
            0 => None,
            _ => Some(u64::try_from(i64::from_le_bytes(take(bytes)?)).ok()?),
        };
        let tag = first & TAG_BITS;

        let mut inner = None;
        if is_expiring_tag(tag) {
            let summary = InnerSummary {
                earliest: u64::try_from(i64::from_le_bytes(take(bytes)?)).ok()?,
                latest: u64::from_le_bytes(take(bytes)?),
                elements: u32::from_le_bytes(take(bytes)?),
            };
            if summary.elements == 0 {
                return None;
            }
            inner = Some(summary);
        }

        // `note` is the number of a module value's type, or of a compressed string's dictionary. Other values do not use it.
        let is_possible = match tag {
            TAG_MODULE => usize::from(note) < module_types,
            TAG_STRING_COMPRESSED => note != 0,
            _ => note == 0,
        };
        is_possible.then_some(Self {
            name: bytes.split_off(..len as usize)?,
            tag,
            stub: Stub {
                handle,
                note,
                inner,
            },
            expire_time,
        })
    }
}

/// The keys and their handles in a field `cold-keys`. `packed` is what follows the number of the database. `None` if the bytes are damaged.
#[must_use]
pub fn handles_of_cold_keys(mut packed: &[u8]) -> Option<Vec<(&[u8], Handle)>> {
    let mut keys = Vec::new();
    while !packed.is_empty() {
        let key = ColdKey::unpack(&mut packed, usize::MAX)?;
        keys.push((key.name, Handle(key.stub.handle)));
    }
    Some(keys)
}

impl Tier {
    /// Removes the values with these handles from the store, during the next event loop iterations. No record may have
    /// them.
    pub(super) fn release(&self, handles: &HandleSet) {
        let bytes = (0..=u32::MAX).step_by(8).zip(&handles.0);
        let all = bytes.flat_map(|(first, byte)| {
            let bits = (0..8).filter(move |bit| byte >> bit & 1 == 1);
            bits.map(move |bit| first + bit)
        });
        self.dropped.borrow_mut().extend(all);
    }
}

impl TieredKeyspace<'_> {
    /// Spills the value of the key with `hash` that [`crate::keyspace::Keyspace::load`] has stored in `db`.
    pub fn spill_loaded(&mut self, db: DbIndex, hash: u64) -> Spilled {
        let locator = Store::<Value>::locator(hash);
        let db = self.keyspace.load_target(db);
        spill_wholly(&self.tier, db, locator)
    }

    /// Stores the cold keys in `packed` in the database `db`, with `usage`, and claims their handles. A key whose value
    /// is lost is skipped.
    ///
    /// # Errors
    /// When a key is damaged or exists already, or its handle cannot be claimed. The keys before it stay loaded.
    pub(super) fn load_cold_keys(
        &mut self,
        db: DbIndex,
        mut packed: &[u8],
        claims: &mut Claims,
        numbers: &SavedNumbers,
        usage: Option<Usage>,
    ) -> Result<LoadCounts, ColdKeyError> {
        let keyspace = &mut *self.keyspace;
        let types = &numbers.types;
        let mut counts = LoadCounts::default();
        let mut group = Vec::new();
        while !packed.is_empty() {
            // Prefetch the buckets of a group of keys first, so that their cache misses overlap.
            while !packed.is_empty() && group.len() < KEYS_PER_GROUP {
                let key = ColdKey::unpack(&mut packed, types.len()).ok_or(ColdKeyError::Damaged)?;
                let hash = keyspace.loaded_key(key.name).hash;
                keyspace.peek_db(db).prefetch_bucket(hash);
                group.push((key, hash));
            }

            for (mut key, hash) in group.drain(..) {
                if claims.is_lost(Handle(key.stub.handle)) {
                    claims.note_lost_key(db, key.name);
                    continue;
                }

                if key.tag == TAG_MODULE {
                    key.renumber_type(types, keyspace)?;
                } else if key.tag == TAG_STRING_COMPRESSED {
                    numbers.dictionaries.check(key.stub.note)?;
                }

                let db = keyspace.load_target(db);
                let access_bits = db.access().initial_bits_for(usage);
                let Lookup::Vacant(vacant) = db.store_mut().entry(hash, key.name) else {
                    return Err(ColdKeyError::Duplicate);
                };
                if !claims.unclaimed.remove(key.stub.handle) {
                    return Err(ColdKeyError::NoValue);
                }
                let vacant = vacant.with_access(access_bits);
                vacant.insert_cold(key.tag, key.stub, key.expire_time);
                if key.stub.inner.is_some() {
                    db.note_elements(&Key {
                        bytes: key.name,
                        hash,
                    });
                }
                counts.loaded += 1;
            }
        }
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_can_be_taken_once_and_only_if_it_is_in_the_set() {
        let mut set = HandleSet::default();
        [0, 9, 1000]
            .into_iter()
            .for_each(|handle| set.insert(handle));
        assert_eq!(set.count(), 3);
        assert!(set.remove(9) && !set.remove(9) && !set.remove(8) && !set.remove(u32::MAX));
        assert_eq!(set.count(), 2);
    }

    #[test]
    fn incomplete_and_impossible_cold_keys_are_refused() {
        let packed = |first: u8, note: u8, expire_time: i64| {
            let head = [first | HAS_TTL, note, 7, 0, 0, 0, 1, 0, 0, 0];
            [&head[..], &expire_time.to_le_bytes(), b"k"].concat()
        };
        let is_valid = |mut bytes: &[u8]| ColdKey::unpack(&mut bytes, 2).is_some();
        let whole = packed(TAG_MODULE, 1, 5);
        assert!(is_valid(&whole));
        assert!((0..whole.len()).all(|len| !is_valid(&whole[..len])));
        assert!(!is_valid(&packed(TAG_MODULE, 2, 5)), "an unknown type");
        assert!(!is_valid(&packed(0, 0, -5)), "a negative deadline");
        assert!(!is_valid(&packed(TAG_BITS, 0, 5)), "no summary of the TTLs");
    }
}
