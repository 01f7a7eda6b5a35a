//! Write-back: puts dirty values and pages into the store before a checkpoint, which then has only their handles.
//!
//! Shape: one pass over all databases, in steps. A value gets a copy and stays hot. The dirty elements of a paged collection become cold
//! pages. Clients may dirty those faster than the pass writes them, so its last step writes the rest. Otherwise the checkpoint would
//! copy them into memory, also in one step.
//! Invariant: a checkpoint is right without it. So the pass skips what it cannot write, and ends when the store lacks room.

use super::pages::{PageSpill, page_out};
use super::spill::{PAGES_PER_ATTEMPT, may_spill, write};
use super::{Spilled, Tier, TieredKeyspace, paged_value};
use crate::keyspace::databases::Databases;
use crate::keyspace::{Db, Entry};
use crate::value::Value;
use dovetail_memory::{Among, Body, Locator, Store};
use dovetail_seam::cold::{Refusal, Scanned};

/// One step looks at this many buckets of the table.
const BUCKETS_PER_STEP: usize = 16;
/// A larger value would take too long for one step. The checkpoint writes it in parts, as it does a collection without a cold page.
const VALUE_BYTES_MAX: usize = 1 << 20;
/// The pass ends when the store has used this many eighths of its limit.
const USED_EIGHTHS_MAX: u64 = 5;

/// The progress of a write-back pass.
#[derive(Debug)]
pub struct WriteBack {
    db: usize,
    /// The cursor of the scan of `db`. It is 0 at the beginning, and `None` at the end.
    cursor: Option<u64>,
    /// The values that the scan has found, and that are not written yet.
    found: Vec<Locator>,
    /// The paged collections that the pass has met, with their databases.
    collections: Vec<(usize, Locator)>,
    /// The value of `written` at which the pass leaves the last of them, because it has had all its memory written.
    leave_at: u64,
    written: u64,
}

impl Default for WriteBack {
    fn default() -> Self {
        Self {
            db: 0,
            cursor: Some(0),
            found: Vec::new(),
            collections: Vec::new(),
            leave_at: 0,
            written: 0,
        }
    }
}

impl WriteBack {
    /// The bytes that the pass has given to the store.
    #[must_use]
    pub const fn written_bytes(&self) -> u64 {
        self.written
    }

    /// Looks for more values without a copy, and goes on to the next database if there are none.
    fn search(&mut self, db: &Db) {
        let counts = db.store().cold_counts();
        if counts.movable <= counts.copied {
            self.cursor = None;
        }

        for _ in 0..BUCKETS_PER_STEP {
            let Some(cursor) = self.cursor else { break };
            let next = db.store().scan(cursor, &mut |entry| {
                if !entry.is_cold() && entry.copy().is_none() {
                    let hash = db.hasher.hash(entry.key());
                    self.found.push(Store::<Value>::locator(hash));
                }
            });
            self.cursor = (next != 0).then_some(next);
        }

        if self.cursor.is_none() && self.found.is_empty() {
            self.db += 1;
            self.cursor = Some(0);
        }
    }

    /// Writes the dirty elements that are left in the paged collections that the pass has met.
    fn finish_collections(&mut self, tier: &Tier, dbs: &mut Databases) {
        for (index, locator) in self.collections.drain(..) {
            let db = &mut dbs[index];
            if dirty_at(tier, db, locator).and_then(paged_value).is_some() {
                page_out(db, locator, PageSpill::waiting(tier).for_write_back());
            }
        }
    }

    /// Writes the value at `locator`, or some of its pages. Returns [`Spilled::NotYet`] if it has more.
    fn write(&mut self, tier: &Tier, db: &mut Db, locator: Locator) -> Spilled {
        let Some(entry) = dirty_at(tier, db, locator) else {
            return Spilled::Nothing;
        };

        if let Some(value) = paged_value(entry) {
            // Leave a collection once as many bytes are written as it had in memory at the start.
            // `write_back_step` writes the rest at the end of the pass.
            if self.collections.last() != Some(&(self.db, locator)) {
                self.collections.push((self.db, locator));
                self.leave_at = self.written + value.memory() as u64;
            }
            let out = PageSpill::new(tier, PAGES_PER_ATTEMPT).for_write_back();
            return match page_out(db, locator, out) {
                Spilled::Value if self.written < self.leave_at => Spilled::NotYet,
                other => other,
            };
        }

        let is_large = match entry.body() {
            Body::Object(value) => value.memory() > VALUE_BYTES_MAX || tier.moves_in_pages(value),
            Body::Bytes(bytes) => bytes.len() > VALUE_BYTES_MAX,
            Body::Int(_) => false,
        };
        if is_large {
            return Spilled::Nothing;
        }
        match write(tier, entry) {
            Ok(handle) => {
                db.store_mut().set_copy(locator, handle);
                Spilled::Value
            }
            Err(failure) => failure,
        }
    }
}

impl TieredKeyspace<'_> {
    /// Takes the next step of `pass`. No snapshot may run.
    pub fn write_back(&mut self, pass: &mut WriteBack) -> Scanned {
        let before = self.tier.stats().written_bytes;
        let scanned = self.write_back_step(pass);
        pass.written += self.tier.stats().written_bytes - before;
        scanned
    }

    /// Scans for dirty values, or writes one. After the last database, writes the rest of the paged
    /// collections, and ends.
    fn write_back_step(&mut self, pass: &mut WriteBack) -> Scanned {
        let tier = &*self.tier;
        // The store is full at two thirds of its limit, and keys are evicted then. So the pass ends
        // a little earlier.
        let max_disk = tier.max_disk.get();
        let is_nearly_full =
            max_disk > 0 && tier.sizes().live_bytes >= max_disk / 8 * USED_EIGHTHS_MAX;
        if is_nearly_full {
            return Scanned::End;
        }

        let Some(db) = self.keyspace.dbs.get_mut(pass.db) else {
            pass.finish_collections(tier, &mut self.keyspace.dbs);
            return Scanned::End;
        };

        let Some(&locator) = pass.found.last() else {
            pass.search(db);
            return Scanned::More;
        };
        match pass.write(tier, db, locator) {
            Spilled::Refused(Refusal::Busy) => return Scanned::Waiting,
            Spilled::Refused(_) => return Scanned::End,
            Spilled::NotYet => {}
            Spilled::Value | Spilled::Nothing => pass.found.truncate(pass.found.len() - 1),
        }
        Scanned::More
    }
}

/// The record at `locator`, if its value has no copy and may go to the store now.
fn dirty_at<'d>(tier: &Tier, db: &'d Db, locator: Locator) -> Option<Entry<'d>> {
    let entry = db.store().find_at(locator, Among::Movable)?;
    // A request that gathers pages is no obstacle: those are clean, and stay.
    let is_free = !tier.pins.borrow().contains(&db.hasher.hash(entry.key()));
    (entry.copy().is_none() && may_spill(entry) && is_free).then_some(entry)
}
