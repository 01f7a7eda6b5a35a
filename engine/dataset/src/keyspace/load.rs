//! Loading keys from a snapshot: in batches, without the notifications and counts of normal writes.
//!
//! An asynchronous load fills a second set of databases while the old ones are served, and then replaces them.

use super::{Db, Key, KeyHasher, Keyspace};
use crate::rdb::{Batch, ModuleBlock};
use crate::value::expiring::{is_expiring_tag, note_stored};
use crate::value::hash::share;
use crate::value::module::{ModuleTypes, StoredType};
use crate::value::restore::Limits;
use crate::value::{TAG_MODULE, TAG_STREAM, tag_fits};
use dovetail_base::DbIndex;
use dovetail_config::{Config, Encodings};
use dovetail_memory::Lookup;
use std::rc::Rc;

/// Minimum size of a key in a snapshot: type, key and value.
const KEY_BYTES_MIN: u64 = 3;

/// How to treat keys in a snapshot that have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// Skip expired keys. A primary does this.
    Dropped,
    /// Skip expired keys, but list them in [`LoadCounts::announced`]. For a primary whose replicas may have them.
    Announced,
    /// Load expired keys. For a replica, which waits for its primary's DEL, and when the AOF is replayed afterwards.
    Kept,
}

/// How many keys of one batch from a snapshot were loaded, and how many were skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadCounts {
    /// Keys that were loaded.
    pub loaded: u64,
    /// Expired keys that were skipped.
    pub expired: u64,
    /// The names of the expired keys, if [`Expired::Announced`] asks for them.
    pub announced: Vec<Box<[u8]>>,
    /// The type of each loaded value that is opaque because this server cannot read it.
    pub carried: Vec<StoredType>,
}

impl LoadCounts {
    /// Whether `key` is not loaded because its expire time has passed. If so, it is counted.
    #[inline]
    fn skips(
        &mut self,
        key: &[u8],
        expire_time: Option<u64>,
        now_ms: u64,
        expired: Expired,
    ) -> bool {
        let is_skipped = expire_time.is_some_and(|at| at <= now_ms) && expired != Expired::Kept;
        self.expired += u64::from(is_skipped);
        if is_skipped && expired == Expired::Announced {
            self.announced.push(key.into());
        }
        is_skipped
    }
}

/// The error for a key that already exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The key.
    pub key: Box<[u8]>,
}

impl std::fmt::Display for Duplicate {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let key = self.key.escape_ascii();
        write!(out, "the key \"{key}\" occurs twice in the same database")
    }
}

impl std::error::Error for Duplicate {}

impl Keyspace {
    /// Sets the module types whose values this server can read. Call it before any key is stored.
    pub fn set_module_types(&mut self, types: ModuleTypes) {
        for db in &mut self.dbs {
            debug_assert!(db.is_empty(), "packed values would change their types");
            db.store_mut().set_context(types.as_context());
        }
        self.common.modules.borrow_mut().types = types;
    }

    /// The hash seed for a snapshot. `None` if it comes from `hash-seed`, which is a secret of the configuration.
    #[must_use]
    pub fn seed_to_store(&self, config: &Config) -> Option<u64> {
        let is_configured = !config.memory.hash_seed.is_empty();
        (!is_configured).then(|| self.hasher().seed())
    }

    /// Hashes the dataset that is about to be loaded with `seed`, so that scans have the same order as on the server that has
    /// saved it. If that dataset has keys already, it keeps its seed, by which they were placed. So it does while the
    /// journal holds hashes.
    pub fn adopt_seed(&mut self, seed: u64) {
        if self.journal().is_some() {
            return;
        }
        let is_beside = !self.async_load.is_empty();
        let dbs = if is_beside {
            &mut self.async_load
        } else {
            &mut self.dbs
        };
        if dbs.total().has_keys {
            return;
        }

        let hasher = KeyHasher::new(seed, self.hasher.knows_slots());
        for db in dbs {
            db.hasher = hasher.clone();
        }
        self.follow_hasher_of_dbs();
    }

    /// Makes lookups and new collections use the hasher of the databases that are served.
    fn follow_hasher_of_dbs(&mut self) {
        self.hasher = self.dbs[0].hasher.clone();
        if let Some(tier) = &self.tier {
            tier.set_hasher(self.hasher.for_elements());
        }
    }

    /// Like [`Self::key`], for the dataset that is being loaded, which may have another seed than the one that is served.
    #[must_use]
    pub fn loaded_key<'a>(&self, bytes: &'a [u8]) -> Key<'a> {
        Key::new(bytes, self.load_hasher())
    }

    fn load_hasher(&self) -> &KeyHasher {
        self.async_load
            .first()
            .map_or(&self.hasher, |db| &db.hasher)
    }

    /// The module types of the values that were stored since the last [`Self::flush_all`], even if their keys have
    /// been removed since.
    #[must_use]
    pub fn stored_module_types(&self) -> Vec<StoredType> {
        self.common.modules.borrow().stored.clone()
    }

    /// The data of modules beside the keys, such as definitions of indexes: those that no state has taken over since the load.
    #[must_use]
    pub fn module_blocks(&self) -> Rc<[ModuleBlock]> {
        Rc::clone(&self.common.modules.borrow().blocks)
    }

    /// Replaces the data of modules beside the keys.
    pub fn set_module_blocks(&mut self, blocks: Vec<ModuleBlock>) {
        self.common.modules.borrow_mut().blocks = blocks.into();
    }

    /// The rules for reading values into this keyspace: the configured `encodings`, its hasher, module types and compressor.
    #[must_use]
    pub fn limits(&self, encodings: &Encodings) -> Limits {
        let modules = self.common.modules.borrow().types.clone();
        let mut limits = Limits::with_modules(encodings, self.hasher(), modules);
        limits.list.codec = self.node_codec();
        limits.stream_codec = self.node_codec();
        limits
    }

    /// Reserves space for `keys` keys in an empty database. The number comes from a file and may be wrong,
    /// so it is limited by what the remaining `left` bytes can hold.
    ///
    /// # Panics
    /// When `db` is not below [`Self::count`].
    pub fn reserve_keys(&mut self, db: DbIndex, keys: u64, left: u64) {
        let keys = usize::try_from(keys.min(left / KEY_BYTES_MIN)).unwrap_or(usize::MAX);
        self.load_target(db).store_mut().reserve(keys);
    }

    /// Moves the keys of `batch` into a database. Clients that watch or wait for the keys are not
    /// signalled, and no changes are counted.
    ///
    /// # Errors
    /// If a key already exists. The keys before it stay loaded.
    ///
    /// # Panics
    /// When `db` is not below [`Self::count`].
    pub fn load(
        &mut self,
        db: DbIndex,
        batch: &mut Batch,
        expired: Expired,
    ) -> Result<LoadCounts, Duplicate> {
        let hasher = self.load_hasher().clone();
        let now_ms = self.last_past_ms();
        let common = Rc::clone(&self.common);
        let db = self.load_target(db);
        db.observers.note_gap_in_journal();

        // Prefetch all buckets first, so that their cache misses overlap.
        let hashes: Vec<u64> = (0..batch.len())
            .map(|index| {
                let hash = Key::new(batch.key(index), &hasher).hash;
                db.prefetch_bucket(hash);
                hash
            })
            .collect();

        let mut compressed = Vec::new();
        let mut counts = LoadCounts::default();
        let mut has_ttls_inside = false;
        let mut buffer = Vec::new();
        for (index, hash) in hashes.into_iter().enumerate() {
            if counts.skips(batch.key(index), batch.expire_time(index), now_ms, expired) {
                continue;
            }

            let loaded = batch.take(index);
            debug_assert!(
                tag_fits(loaded.tag, &loaded.body),
                "the tag {} names another type than the value has",
                loaded.tag
            );
            debug_assert_ne!(
                loaded.elements(),
                Some(0),
                "no key holds an empty collection"
            );

            // Report the module types that this server cannot read: it keeps their values as opaque
            // data.
            if loaded.tag == TAG_MODULE {
                let mut modules = common.modules.borrow_mut();
                let found = modules.note_value(loaded.tag, &loaded.body);
                let carried = found.filter(|stored| stored.opaque_version.is_some());
                counts.carried.extend(carried);
            }

            let access_bits = db.access().initial_bits_for(loaded.usage);
            let bytes = loaded.key;
            let (tag, body) = share(
                db.store.templates_mut(),
                loaded.tag,
                loaded.body,
                &mut buffer,
            );
            let (tag, body) = common.compression.compress(tag, body, &mut compressed);
            let Lookup::Vacant(vacant) = db.store.entry(hash, bytes) else {
                return Err(Duplicate { key: bytes.into() });
            };
            let vacant = vacant.with_access(access_bits);
            note_stored(&mut vacant.insert(tag, body, loaded.expire_time));
            has_ttls_inside |= is_expiring_tag(tag);
            counts.loaded += 1;
            if tag == TAG_MODULE {
                db.index_labels(&Key { bytes, hash });
            } else if tag == TAG_STREAM {
                db.note_idempotent_ids(&Key { bytes, hash });
            }
        }

        if has_ttls_inside && self.common.now_ms.get() > 0 {
            // Some fields or members may have expired since the snapshot was written. (While expiry is suspended,
            // none counts as expired.)
            self.common.has_expired_elements.set(true);
        }
        debug_assert_eq!(
            counts.loaded + counts.expired,
            batch.len() as u64,
            "each key of the batch is counted"
        );
        Ok(counts)
    }

    /// Begins an asynchronous load: from now on, [`Self::load`] writes to a separate set of databases.
    pub fn begin_async_load(&mut self) {
        debug_assert!(
            self.async_load.is_empty(),
            "the last asynchronous load was neither finished nor aborted"
        );
        let indexes = (0..).map(DbIndex).take(self.dbs.len());
        let new = indexes.map(|index| {
            let pages = Rc::clone(&self.pages);
            let common = Rc::clone(&self.common);
            let mut db = Db::new(index, pages, self.hasher.clone(), common);
            // Set the policy before loading, so that the keys get the access frequencies stored in the snapshot.
            db.set_policy(self.eviction.policy_of(index));
            db
        });
        self.async_load = new.collect();
    }

    /// Replaces the dataset with the loaded one, as if the databases were swapped.
    pub fn finish_async_load(&mut self) {
        debug_assert_eq!(
            self.async_load.len(),
            self.dbs.len(),
            "each database has a successor"
        );
        for (index, mut old) in std::mem::take(&mut self.async_load).into_iter().enumerate() {
            self.dbs[index].swap_contents(&mut old);
            self.discard_contents(old);
        }
        self.follow_hasher_of_dbs();
        self.eviction.has_unregistered_keys = true;
        self.common.compression.note_new_dataset();
        self.update_expired_elements();
        self.common.count_changes(1);
    }

    /// Discards the databases of an asynchronous load.
    pub fn abort_async_load(&mut self) {
        for db in std::mem::take(&mut self.async_load) {
            self.discard_contents(db);
        }
    }

    fn discard_contents(&mut self, mut db: Db) {
        self.common.discard_labels(db.take_labels());
        if let Some(store) = db.take_contents(Rc::clone(&self.pages)) {
            self.flushed.add(None, store);
        }
        self.eviction.install(None, &mut db);
    }

    /// The database that receives loaded keys for `index`: the live one, or its replacement in an asynchronous load.
    pub(super) fn load_target(&mut self, index: DbIndex) -> &mut Db {
        debug_assert!(
            self.async_load.is_empty() || self.async_load.len() == self.dbs.len(),
            "a loaded key would be mixed with those that are served"
        );
        match self.async_load.get_mut(index.index()) {
            Some(db) => db,
            None => &mut self.dbs[index.index()],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::ExpireTime;
    use crate::keyspace::evict::Policy;
    use crate::rdb::Usage;
    use crate::value::string::{TAG_STRING, body_of};
    use dovetail_memory::{HeapPages, Lookup};
    use dovetail_seam::eviction::{
        Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings, Scope, Touch,
    };
    use std::collections::BTreeSet;

    const DB: DbIndex = DbIndex(0);

    /// A policy that only lets the server count accesses.
    struct Counting;

    impl EvictionPolicy for Counting {
        fn pick(&mut self, _keys: &mut dyn Candidates, _steps: &mut u32) -> Pick {
            Pick::Nothing
        }

        fn memory(&self) -> PolicyMemory {
            PolicyMemory::default()
        }
    }

    static COUNTING: PolicyEntry =
        PolicyEntry::new("counting", |_| Box::new(Counting)).touch(Touch::Frequency);

    /// A keyspace that counts accesses.
    fn counting_keyspace() -> Keyspace {
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        keyspace.set_policy(Some(Policy {
            spills: false,
            entry: &COUNTING,
            scope: Scope::AllKeys,
            settings: PolicySettings::new(&COUNTING, 1),
            log_factor: 10,
        }));
        assert!(!keyspace.register_keys(100));
        keyspace
    }

    #[test]
    fn accesses_of_keys_from_an_asynchronous_load_are_counted() {
        let mut keyspace = counting_keyspace();
        keyspace.begin_async_load();
        let key = keyspace.key(b"loaded");
        let target = keyspace.load_target(DB);
        target.put(&key, TAG_STRING, body_of(b"1"), ExpireTime::Clear);
        keyspace.finish_async_load();
        keyspace.check(&[], &BTreeSet::new());
        assert!(!keyspace.register_keys(100));
        let db = keyspace.peek_db(DB);
        let loaded = db.peek(&key).expect("the key was loaded");
        assert!(db.frequency(loaded) > 0);
    }

    #[test]
    fn access_frequencies_of_a_snapshot_survive_an_asynchronous_load() {
        let mut keyspace = counting_keyspace();
        keyspace.begin_async_load();
        let key = keyspace.key(b"popular");
        let target = keyspace.load_target(DB);
        let access = target
            .access()
            .initial_bits_for(Some(Usage::Frequency(200)));
        match target.store_mut().entry(key.hash, key.bytes) {
            Lookup::Vacant(vacant) => {
                let vacant = vacant.with_access(access);
                vacant.insert(TAG_STRING, body_of(b"1"), None);
            }
            Lookup::Occupied(_) => unreachable!("the database is empty"),
        }
        keyspace.finish_async_load();
        while keyspace.register_keys(100) {}
        let db = keyspace.peek_db(DB);
        let loaded = db.peek(&key).expect("the key was loaded");
        assert_eq!(db.frequency(loaded), 200);
    }
}
