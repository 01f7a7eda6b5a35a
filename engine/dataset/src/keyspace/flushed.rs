//! The contents of flushed databases, until lazy free has released them.
//!
//! A running snapshot may still need these contents. While it does, they do not count towards `maxmemory`: evicting
//! other keys would not free this memory sooner.

use crate::value::Value;
use dovetail_base::DbIndex;
use dovetail_memory::{Body, Store};

/// The event loop frees this many flushed records itself: that is quicker than waking another thread.
const FEW_RECORDS: usize = 256;
/// The same holds for the values of these records only if they have at most this many allocations,
const FEW_ALLOCATIONS: usize = 1024;
/// and at most this many bytes.
const FEW_BYTES: usize = 4 << 20;

/// The records that a database had when it was flushed.
struct Flushed {
    /// The database whose keys were all added after this flush. `None` if these records were replaced by a loaded dataset.
    db: Option<DbIndex>,
    store: Store<Value>,
    /// Bytes of the large values measured so far. The store's own memory count does not include them.
    weighed_bytes: u64,
    /// The scan cursor at which measuring the memory of large values continues. `None` if all are measured.
    next: Option<u64>,
}

impl Flushed {
    /// Whether a running snapshot still has to read some of these records, so that they cannot be freed yet.
    fn is_needed(&self) -> bool {
        self.store.is_capturing()
    }

    /// Whether freeing all records at once is too short to delay other clients.
    fn is_small(&self) -> bool {
        let mut bytes = self.store.total_memory();
        if self.store.len() > FEW_RECORDS || bytes > FEW_BYTES {
            return false;
        }

        let mut allocations = 0;
        let walk = self.store.each_in_memory_order(&mut |entry| {
            if !entry.is_cold()
                && let Body::Object(value) = entry.body()
            {
                // The allocations come first, because measuring the memory of a long list takes long.
                allocations += value.free_effort();
                if allocations > FEW_ALLOCATIONS {
                    return Err(());
                }
                bytes += value.memory();
            }
            Ok(())
        });
        walk.is_ok() && bytes <= FEW_BYTES
    }

    /// Whether another thread should free the records. Only the event loop can release the handles of cold values.
    fn suits_thread(&self) -> bool {
        !self.is_needed() && self.store.handles() == 0 && !self.is_small()
    }

    /// Adds the memory of more large values to `weighed_bytes`. Does up to `steps` scan steps, and subtracts them.
    fn weigh(&mut self, steps: &mut u32) {
        while *steps > 0
            && let Some(cursor) = self.next
        {
            *steps -= 1;
            let mut bytes = 0;
            let next = self.store.scan(cursor, &mut |entry| {
                if !entry.is_cold()
                    && let Body::Object(value) = entry.body()
                {
                    bytes += value.memory() as u64;
                }
            });
            self.weighed_bytes += bytes;
            self.next = (next != 0).then_some(next);
        }
    }
}

/// The former contents of flushed databases, which wait to be freed. None of these stores is empty.
#[derive(Default)]
pub(super) struct FlushedStores(Vec<Flushed>);

impl FlushedStores {
    pub(super) fn add(&mut self, db: Option<DbIndex>, store: Store<Value>) {
        self.0.push(Flushed {
            db,
            next: (store.objects() > 0).then_some(0),
            weighed_bytes: 0,
            store,
        });
    }

    pub(super) fn stores(&mut self) -> impl Iterator<Item = &mut Store<Value>> {
        self.0.iter_mut().map(|flushed| &mut flushed.store)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Store<Value>> {
        self.0.iter().map(|flushed| &flushed.store)
    }

    /// The bytes of flushed data that cannot be freed yet, because a running snapshot needs it.
    pub(super) fn needed_memory(&self) -> u64 {
        let needed = self.0.iter().filter(|flushed| flushed.is_needed());
        let bytes = |flushed: &Flushed| flushed.store.total_memory() as u64 + flushed.weighed_bytes;
        needed.map(bytes).sum()
    }

    /// Measures the memory of large values in flushed databases that a snapshot still needs, in up to `steps` steps.
    /// Returns false if all were measured already.
    pub(super) fn weigh_needed(&mut self, steps: &mut u32) -> bool {
        let is_unweighed = |flushed: &&mut Flushed| flushed.is_needed() && flushed.next.is_some();
        let found = self.0.iter_mut().find(is_unweighed);
        found.map(|flushed| flushed.weigh(steps)).is_some()
    }

    /// The number of flushed records that can be freed, because no snapshot needs them.
    #[inline]
    pub(super) fn unneeded_records(&self) -> usize {
        let unneeded = self.0.iter().filter(|flushed| !flushed.is_needed());
        unneeded.map(|flushed| flushed.store.len()).sum()
    }

    /// Whether former contents of `db` wait only to be freed.
    pub(super) fn has_unneeded_of(&self, db: DbIndex) -> bool {
        let mut unneeded = self.0.iter().filter(|flushed| !flushed.is_needed());
        unneeded.any(|flushed| flushed.db == Some(db))
    }

    /// Notes that two databases have swapped their contents.
    pub(super) fn note_swap(&mut self, a: DbIndex, b: DbIndex) {
        for flushed in &mut self.0 {
            if flushed.db == Some(a) {
                flushed.db = Some(b);
            } else if flushed.db == Some(b) {
                flushed.db = Some(a);
            }
        }
    }

    /// Whether the stores that no snapshot needs are all small enough to be freed at once.
    pub(super) fn are_small(&self) -> bool {
        let mut unneeded = self.0.iter().filter(|flushed| !flushed.is_needed());
        unneeded.all(Flushed::is_small)
    }

    /// Passes the large stores that any thread can free to `take`. Returns the number of their records.
    pub(super) fn offload(&mut self, take: &mut dyn FnMut(Box<dyn Send>)) -> u64 {
        let mut records = 0;
        for flushed in self.0.extract_if(.., |flushed| flushed.suits_thread()) {
            records += flushed.store.len() as u64;
            take(flushed.store.into_garbage());
        }
        records
    }

    /// Frees up to `budget` records that no snapshot needs, and gives their boxed values to `discard`. Returns the
    /// number of freed records.
    pub(super) fn free_unneeded(
        &mut self,
        budget: &mut u32,
        discard: &mut dyn FnMut(Box<Value>),
    ) -> u64 {
        let mut freed = 0;
        while let Some(index) = self.0.iter().rposition(|flushed| !flushed.is_needed()) {
            let store = &mut self.0[index].store;
            let before = store.len();
            store.drain(budget, discard);
            freed += (before - store.len()) as u64;
            if !store.is_empty() {
                break;
            }
            self.0.swap_remove(index);
        }
        freed
    }

    /// The number of flushed records that have a cold value or a copy.
    pub(super) fn handles(&self) -> usize {
        self.0.iter().map(|flushed| flushed.store.handles()).sum()
    }

    pub(super) fn check(&self) {
        assert!(
            self.0.iter().all(|flushed| !flushed.store.is_empty()),
            "an empty store waits to be destroyed"
        );
    }
}
