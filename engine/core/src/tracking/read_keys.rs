//! The keys that clients have read, and which clients.
//!
//! Shape: a [`Store`] for each database, as for the keys themselves. A record has the name of a key and the numbers
//! of its readers, sorted, four bytes each. A name of 14 bytes with one reader takes about 40 bytes, a fraction
//! of its size in the `NameTable` of subscribers and watchers. That matters, because clients cache millions of keys.
//! Numbers of clients that have disconnected stay until the key changes or the list of its readers grows.

use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::{Key, KeyName};
use dovetail_memory::{Body, Lookup, NewBody, PageSource, Store};
use std::convert::Infallible;
use std::fmt;
use std::rc::Rc;

/// A short id for a tracking client: usually the lower 32 bits of its CLIENT ID.
pub(crate) type ReaderNumber = u32;

const NUMBER_BYTES: usize = size_of::<ReaderNumber>();
/// The type tag of all records. Their value is the list of the readers' numbers.
const READERS_TAG: u8 = 0;
/// The memory of a key besides its name and its readers, in bytes: the header of its record and its place in the table.
const KEY_BYTES: usize = 24;
/// Once a key has this many readers, disconnected ones are removed each time its list has doubled.
const READERS_CHECKED_MIN: usize = 16;
/// [`ReadKeys::check`] inspects each key only if there are at most this many, because tests call it after each iteration.
const CHECKED_KEYS_MAX: usize = 256;

/// The keys of one database that tracking clients have read.
struct DbKeys {
    store: Store<()>,
    /// The number of pairs of a key and a reader.
    pairs: usize,
    /// The length of all names of keys.
    name_bytes: usize,
}

/// A position in a scan of all tracked keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScanPosition {
    db: DbIndex,
    cursor: u64,
}

/// The tracking table: the keys that clients have read, and the readers of each.
pub(crate) struct ReadKeys {
    /// The tracked keys, indexed by database. `None` if no key of that database was read.
    dbs: Vec<Option<DbKeys>>,
    pages: Rc<dyn PageSource>,
}

impl fmt::Debug for ReadKeys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ReadKeys")
            .field("keys", &self.len())
            .field("pairs", &self.pairs())
            .finish_non_exhaustive()
    }
}

/// The encoded numbers of a record's readers, in ascending order.
fn numbers(body: Body<'_, ()>) -> &[[u8; NUMBER_BYTES]] {
    let bytes = match body {
        Body::Bytes(bytes) => bytes,
        Body::Int(_) | Body::Object(()) => &[],
    };
    let (numbers, rest) = bytes.as_chunks();
    debug_assert!(rest.is_empty(), "the number of a reader is incomplete");
    numbers
}

fn readers(body: Body<'_, ()>) -> impl ExactSizeIterator<Item = ReaderNumber> {
    numbers(body)
        .iter()
        .copied()
        .map(ReaderNumber::from_le_bytes)
}

impl ReadKeys {
    /// An empty table, which takes its memory from `pages`.
    #[must_use]
    pub(crate) fn new(pages: Rc<dyn PageSource>) -> Self {
        Self {
            dbs: Vec::new(),
            pages,
        }
    }

    fn all(&self) -> impl Iterator<Item = &DbKeys> {
        self.dbs.iter().flatten()
    }

    /// The number of keys.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.all().map(|db| db.store.len()).sum()
    }

    /// Whether there are no keys.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.all().all(|db| db.store.is_empty())
    }

    /// The number of pairs of a key and a reader.
    #[must_use]
    pub(crate) fn pairs(&self) -> usize {
        self.all().map(|db| db.pairs).sum()
    }

    /// Memory in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.all().map(|db| db.store.memory()).sum()
    }

    /// The bytes that the keys and their readers need. Unlike [`Self::memory`], this falls with each removed key.
    #[must_use]
    pub(super) fn needed_bytes(&self) -> usize {
        let of_db =
            |db: &DbKeys| db.name_bytes + db.store.len() * KEY_BYTES + db.pairs * NUMBER_BYTES;
        self.all().map(of_db).sum()
    }

    /// Scans one bucket, and adds the keys without a connected reader to `found`. Returns the next position, or `None`
    /// after the last one.
    pub(super) fn find_abandoned(
        &self,
        at: ScanPosition,
        is_connected: &dyn Fn(ReaderNumber) -> bool,
        found: &mut Vec<KeyName>,
    ) -> Option<ScanPosition> {
        let cursor = match self.dbs.get(at.db.index())? {
            Some(keys) => keys.store.scan(at.cursor, &mut |entry| {
                if !readers(entry.body()).any(is_connected) {
                    found.push((at.db, entry.key().into()));
                }
            }),
            None => 0,
        };

        let db = if cursor == 0 {
            DbIndex(at.db.0 + 1)
        } else {
            at.db
        };
        Some(ScanPosition { db, cursor })
    }

    /// Prefetches the key's entry in the table into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self, db: DbIndex, key: &Key<'_>) {
        if let Some(Some(db)) = self.dbs.get(db.index()) {
            db.store.prefetch_bucket(key.hash);
        }
    }

    /// Notes that `reader` has read `key`. `is_connected` tells whether a number still stands for a client.
    pub(crate) fn add(
        &mut self,
        db: DbIndex,
        key: &Key<'_>,
        reader: ReaderNumber,
        is_connected: &dyn Fn(ReaderNumber) -> bool,
    ) {
        if self.dbs.len() <= db.index() {
            self.dbs.resize_with(db.index() + 1, || None);
        }

        let pages = &self.pages;
        let DbKeys {
            store,
            pairs,
            name_bytes,
        } = self.dbs[db.index()].get_or_insert_with(|| DbKeys {
            store: Store::new(Rc::clone(pages)),
            pairs: 0,
            name_bytes: 0,
        });

        let number = reader.to_le_bytes();
        let mut entry = match store.entry(key.hash, key.bytes) {
            Lookup::Occupied(entry) => entry,
            Lookup::Vacant(place) => {
                place.insert(READERS_TAG, NewBody::Bytes(&number), None);
                *pairs += 1;
                *name_bytes += key.bytes.len();
                return;
            }
        };

        let listed = numbers(entry.body());
        let count = listed.len();
        let Err(index) =
            listed.binary_search_by_key(&reader, |it| ReaderNumber::from_le_bytes(*it))
        else {
            return;
        };

        if let Some(bytes) = entry.resize_bytes((count + 1) * NUMBER_BYTES) {
            let (numbers, _) = bytes.as_chunks_mut();
            numbers.copy_within(index..count, index + 1);
            numbers[index] = number;
            *pairs += 1;
        }

        // Disconnected clients leave their numbers behind. Look for those each time the list has doubled.
        if count >= READERS_CHECKED_MIN && count.is_power_of_two() {
            let connected = readers(entry.body()).filter(|listed| is_connected(*listed));
            let kept: Vec<_> = connected.map(ReaderNumber::to_le_bytes).collect();
            let gone = count + 1 - kept.len();
            // After dropping only a few, the list would soon have this length again, and be searched again.
            if gone >= count / 4 {
                entry.set(READERS_TAG, NewBody::Bytes(kept.as_flattened()));
                *pairs -= gone;
            }
        }
    }

    /// Removes all readers of a key except `staying`, and returns the removed ones.
    pub(crate) fn take(
        &mut self,
        db: DbIndex,
        key: &Key<'_>,
        staying: Option<ReaderNumber>,
    ) -> Vec<ReaderNumber> {
        let Some(Some(db)) = self.dbs.get_mut(db.index()) else {
            return Vec::new();
        };
        let Some(mut entry) = db.store.find_mut(key.hash, key.bytes) else {
            return Vec::new();
        };

        let mut taken: Vec<ReaderNumber> = readers(entry.body()).collect();
        let before = taken.len();
        taken.retain(|reader| Some(*reader) != staying);
        db.pairs -= taken.len();

        match staying {
            Some(staying) if taken.len() < before => {
                entry.set(READERS_TAG, NewBody::Bytes(&staying.to_le_bytes()));
            }
            _ => {
                entry.remove();
                db.name_bytes -= key.bytes.len();
            }
        }
        taken
    }

    /// Picks a random tracked key, using the random number `random`. `None` if there are no keys.
    #[must_use]
    pub(crate) fn sample(&self, random: u64) -> Option<KeyName> {
        let len = u64::try_from(self.len()).ok().filter(|len| *len > 0)?;
        // Choose a database with a probability proportional to its number of keys.
        let mut place = random % len;
        for (index, db) in (0..).map(DbIndex).zip(&self.dbs) {
            let Some(db) = db else { continue };
            let keys = db.store.len() as u64;
            if place < keys {
                let entry = db.store.sample(random.rotate_left(32))?;
                return Some((index, entry.key().into()));
            }
            place -= keys;
        }
        None
    }

    /// Forgets all keys of a database.
    pub(super) fn clear_db(&mut self, db: DbIndex) {
        if let Some(db) = self.dbs.get_mut(db.index()) {
            *db = None;
        }
    }

    /// Frees the stores that have no keys, with the pages that they keep for reuse.
    pub(super) fn trim(&mut self) {
        for db in &mut self.dbs {
            db.take_if(|keys| keys.store.is_empty());
        }
    }

    /// Forgets all keys.
    pub(crate) fn clear(&mut self) {
        self.dbs.clear();
    }

    /// Asserts that each key has a reader and that the counts of pairs are right. Skips this if there are many keys.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(crate) fn check(&self) {
        for db in self.all().filter(|db| db.store.len() <= CHECKED_KEYS_MAX) {
            db.store.check();
            let mut pairs = 0;
            let done = db.store.each_in_memory_order(&mut |entry| {
                let count = readers(entry.body()).len();
                assert!(count > 0, "a key is remembered that no client has read");
                assert!(
                    readers(entry.body()).is_sorted_by(|one, next| one < next),
                    "the order of the readers"
                );
                pairs += count;
                Ok::<(), Infallible>(())
            });
            let Ok(()) = done;
            assert_eq!(db.pairs, pairs, "the number of pairs of a key and a reader");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_dataset::keyspace::KeyHasher;
    use dovetail_memory::HeapPages;

    const DB: DbIndex = DbIndex(2);

    fn table() -> ReadKeys {
        ReadKeys::new(Rc::new(HeapPages))
    }

    fn key(bytes: &[u8]) -> Key<'_> {
        Key::new(bytes, &KeyHasher::new(1, false))
    }

    #[test]
    fn a_key_is_forgotten_for_all_readers_but_one_that_stays() {
        let mut table = table();
        for reader in [7, 1 << 20, 9, 7] {
            table.add(DB, &key(b"a"), reader, &|_| true);
        }
        table.add(DB, &key(b"b"), 7, &|_| true);
        assert_eq!((table.len(), table.pairs()), (2, 4));
        assert!(table.take(DbIndex(0), &key(b"a"), None).is_empty());
        assert_eq!(table.take(DB, &key(b"a"), Some(9)), [7, 1 << 20]);
        assert_eq!((table.len(), table.pairs()), (2, 2));
        assert_eq!(table.take(DB, &key(b"a"), Some(8)), [9]);
        assert_eq!((table.len(), table.pairs()), (1, 1));
        table.check();
        table.clear_db(DB);
        assert!(table.is_empty());
    }

    #[test]
    fn readers_that_have_disconnected_do_not_pile_up() {
        let mut table = table();
        for reader in 0..10_000 {
            // Three clients are connected at a time.
            let is_connected = |known| known + 3 >= reader;
            table.add(DB, &key(b"a"), reader, &is_connected);
            table.check();
        }
        assert!(table.pairs() <= READERS_CHECKED_MIN, "{table:?}");
        let readers = table.take(DB, &key(b"a"), None);
        assert!([9997, 9998, 9999].iter().all(|it| readers.contains(it)));
    }

    #[test]
    fn a_reader_is_listed_once_in_whichever_order_the_readers_come() {
        let mut table = table();
        for step in 0..2000 {
            table.add(DB, &key(b"a"), step * 387 % 1000, &|_| true);
        }
        table.check();
        assert!(table.take(DB, &key(b"a"), None).into_iter().eq(0..1000));
    }

    #[test]
    fn a_pool_that_replaces_its_clients_does_not_check_all_readers_each_time() {
        const POOL: u32 = 256;
        const READERS: u32 = 20 * POOL;
        let mut table = table();
        let checks = std::cell::Cell::new(0);
        for reader in 0..READERS {
            let is_connected = |known| {
                checks.update(|count| count + 1);
                known + POOL > reader
            };
            table.add(DB, &key(b"a"), reader, &is_connected);
        }
        assert!(checks.get() <= 5 * READERS, "{checks:?}");
        assert!(table.pairs() <= 2 * POOL as usize, "{table:?}");
    }

    #[test]
    fn every_key_can_be_drawn() {
        let mut table = table();
        for (db, word) in [(0, b"a"), (0, b"b"), (5, b"c")] {
            table.add(DbIndex(db), &key(word), 1, &|_| true);
        }
        let mut seen = std::collections::BTreeSet::new();
        for random in 0..1000_u64 {
            let random = random.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            seen.extend(table.sample(random));
        }
        let names = seen.into_iter().map(|(db, key)| (db.0, key.to_vec()));
        let wanted = [(0, b"a".to_vec()), (0, b"b".to_vec()), (5, b"c".to_vec())];
        assert_eq!(names.collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn keys_of_ten_readers_take_less_than_half_the_memory_of_redis() {
        const KEYS: usize = 20_000;
        // Redis 7 takes 99 bytes for a name of 14 bytes, and 72 for each further client.
        const REDIS_BYTES: usize = 99 + 9 * 72;
        let mut table = table();
        for reader in 1..=10 {
            for number in 0..KEYS {
                let name = format!("key:{number:010}");
                table.add(DB, &key(name.as_bytes()), reader, &|_| true);
            }
        }
        assert_eq!(table.pairs(), 10 * KEYS);
        let bytes = table.memory() / KEYS;
        assert!(bytes * 2 < REDIS_BYTES, "{bytes} bytes for each key");
    }
}
