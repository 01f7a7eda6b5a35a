//! Shows a snapshot the cold values, in the order in which they lie in the store.
//!
//! Shape: a snapshot has two passes. The first goes through the records, writes the hot ones, and only notes the
//! handle, the database and the expire time of each cold one. The second scans the store, and writes the noted values.
//! Cost: a bit for each cold value; four bytes more where keys are not in database 0, and eight more where they have
//! TTLs.

use super::Tier;
use crate::keyspace::{Entry, Keyspace};
use dovetail_base::DbIndex;
use dovetail_seam::cold::{ColdError, ColdResult, Handle, Scanned, Scanner};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The number of items in a block of a [`Sparse`] array.
const BLOCK_ITEMS: usize = 1024;

/// An array in which blocks of default values take no memory.
#[derive(Debug, Default)]
struct Sparse<T> {
    blocks: Vec<Option<Box<[T; BLOCK_ITEMS]>>>,
    /// The number of blocks that take memory.
    allocated: usize,
}

impl<T: Copy + Default + PartialEq> Sparse<T> {
    fn get(&self, index: usize) -> T {
        let block = self.blocks.get(index / BLOCK_ITEMS);
        let item = block.and_then(|block| Some(block.as_ref()?[index % BLOCK_ITEMS]));
        item.unwrap_or_default()
    }

    fn set(&mut self, index: usize, item: T) {
        if self.get(index) != item {
            let number = index / BLOCK_ITEMS;
            self.blocks
                .resize_with(self.blocks.len().max(number + 1), || None);
            self.allocated += usize::from(self.blocks[number].is_none());
            let block =
                self.blocks[number].get_or_insert_with(|| Box::new([T::default(); BLOCK_ITEMS]));
            block[index % BLOCK_ITEMS] = item;
        }
    }

    fn memory(&self) -> usize {
        self.allocated * size_of::<[T; BLOCK_ITEMS]>() + self.blocks.capacity() * size_of::<usize>()
    }
}

/// The cold records that the first pass has met and the second has not written yet, by their handles.
#[derive(Debug, Default)]
struct Noted {
    /// A bit for each handle.
    bits: Sparse<u64>,
    count: u64,
    dbs: Sparse<u32>,
    /// Each expire time plus one; 0 stands for none.
    expire_times: Sparse<u64>,
}

impl Noted {
    fn add(&mut self, handle: Handle, db: DbIndex, expire_time: Option<u64>) {
        let index = handle.0 as usize;
        let word = self.bits.get(index / 64) | 1 << (index % 64);
        self.bits.set(index / 64, word);
        self.count += 1;
        self.dbs.set(index, db.0);
        self.expire_times
            .set(index, expire_time.map_or(0, |time| time + 1));
    }

    fn take(&mut self, handle: Handle) -> Option<(DbIndex, Option<u64>)> {
        let index = handle.0 as usize;
        let word = self.bits.get(index / 64);
        let bit = 1 << (index % 64);
        if word & bit == 0 {
            return None;
        }
        self.bits.set(index / 64, word & !bit);
        self.count -= 1;
        let expire_time = self.expire_times.get(index).checked_sub(1);
        Some((DbIndex(self.dbs.get(index)), expire_time))
    }
}

/// The cold values of the dataset at one moment. The store keeps all of them until this is dropped.
#[derive(Debug)]
pub struct ColdSnapshot {
    tier: Rc<Tier>,
    /// `None` if another snapshot scans the store. This one then reads each value when it meets its record.
    noted: Option<RefCell<Noted>>,
    /// Whether any value was cold when the snapshot began.
    had_cold_values: bool,
    /// Set once the scan of the store has begun.
    has_scan: Cell<bool>,
}

impl ColdSnapshot {
    /// Begins a snapshot of the cold values of `keyspace`; `None` if it has no tier. While another one exists, the
    /// dataset must not change until the new one is complete.
    pub fn begin(keyspace: &Keyspace) -> Option<Self> {
        let tier = Rc::clone(keyspace.tier()?);
        // The key of a damaged value may have been deleted in this event loop iteration, so that this snapshot can
        // succeed.
        tier.remove_dropped(super::REMOVALS_PER_ITERATION);
        let is_first = !tier.is_scanning.replace(true);
        Some(Self {
            tier,
            noted: is_first.then(RefCell::default),
            had_cold_values: keyspace.cold_counts().cold > 0,
            has_scan: Cell::new(false),
        })
    }

    /// The bytes of memory for the cold records that are noted.
    pub fn memory(&self) -> usize {
        let noted = self.noted.as_ref().map(RefCell::borrow);
        noted.map_or(0, |noted| {
            noted.bits.memory() + noted.dbs.memory() + noted.expire_times.memory()
        })
    }

    /// Whether any value was cold when the snapshot began.
    pub const fn has_cold_values(&self) -> bool {
        self.had_cold_values
    }

    /// Whether the snapshot needs the value with `handle`, and [`Self::scan`] has not written it.
    pub(super) fn is_missing(&self, handle: Handle) -> bool {
        let index = handle.0 as usize;
        let is_noted =
            |noted: &RefCell<Noted>| noted.borrow().bits.get(index / 64) >> (index % 64) & 1 == 1;
        self.noted.as_ref().is_some_and(is_noted)
    }

    /// Whether a forked child can write this snapshot. It could only scan the store, and pages are needed in their order.
    pub fn allows_child(&self) -> bool {
        !self.tier.has_pages() && (!self.had_cold_values || self.tier.store().allows_child())
    }

    /// The tier, from which a writer reads cold pages.
    pub const fn tier(&self) -> &Rc<Tier> {
        &self.tier
    }

    /// Prepares the store for a child that writes this snapshot. Call it just before the fork.
    pub fn before_fork(&self) {
        if self.had_cold_values {
            self.begin_scan();
        }
    }

    /// Begins the scan of the store, unless it has begun. A snapshot in slices does that only after its first pass,
    /// because it also notes the values that are spilled meanwhile.
    fn begin_scan(&self) {
        if self.noted.is_some() && !self.has_scan.replace(true) {
            self.tier.store().begin_scan();
        }
    }

    /// Ends the scan of the store if it has begun. Call it if the fork has failed.
    pub fn end_scan(&self) {
        if self.has_scan.take() {
            self.tier.store().end_scan();
        }
    }

    /// Handles a cold record of the database `db` in the first pass. Calls `write` only if the value cannot be left
    /// to the second pass.
    ///
    /// # Errors
    /// When the value is needed now and cannot be read.
    pub fn receive(
        &self,
        db: DbIndex,
        entry: Entry<'_>,
        write: &mut dyn FnMut(Entry<'_>),
    ) -> ColdResult<()> {
        let (Some(noted), Some(stub)) = (&self.noted, entry.stub()) else {
            return self.tier.with_value(entry, write);
        };
        let handle = Handle(stub.handle);
        noted.borrow_mut().add(handle, db, entry.expire_time());
        Ok(())
    }

    /// Does a step of the second pass: calls `write` with some of the records that [`Self::receive`] has noted, now with
    /// their values.
    ///
    /// # Errors
    /// When a value cannot be read. The snapshot is then incomplete.
    pub fn scan(
        &self,
        scanner: Scanner,
        write: &mut dyn FnMut(DbIndex, Entry<'_>),
    ) -> ColdResult<Scanned> {
        let noted = self.noted.as_ref().map(RefCell::borrow_mut);
        let Some(mut noted) = noted.filter(|noted| noted.count > 0) else {
            return Ok(Scanned::End);
        };

        self.begin_scan();
        let mut failure = None;
        let scanned = self.tier.store().scan(scanner, &mut |handle, stored| {
            if let Some((db, expire_time)) = noted.take(handle) {
                match self.tier.decode(stored) {
                    // At time 0 no element has expired. Their removals follow the snapshot.
                    Ok(value) => self
                        .tier
                        .with_record(value, expire_time, 0, |entry| write(db, entry)),
                    Err(error) => failure = Some((handle, db, error)),
                }
            }
        });

        // The store may fail for values that this snapshot does not need, such as the copies of hot ones.
        let scanned = match noted.count {
            0 => Scanned::End,
            _ => scanned?,
        };
        if scanned == Scanned::End && noted.count > 0 {
            let text = format!("{} values are missing in the store", noted.count);
            return Err(ColdError::damaged(text));
        }
        let Some((handle, db, error)) = failure else {
            return Ok(scanned);
        };

        // The snapshot has failed. Leave only this value for the search for its key.
        *noted = Noted::default();
        noted.add(handle, db, None);
        Err(error)
    }
}

impl Drop for ColdSnapshot {
    fn drop(&mut self) {
        self.end_scan();
        if self.noted.is_some() {
            self.tier.is_scanning.set(false);
            self.tier.retained.take();
            self.tier.apply_limit();
        }
    }
}
