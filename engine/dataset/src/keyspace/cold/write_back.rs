//! Write-back: gives dirty hot values a copy in the store before a checkpoint, which then has only their handles.
//!
//! Shape: one pass over all databases. The values stay hot, and spilling them later writes nothing.
//! Invariant: a checkpoint is right without it. So the pass skips what it cannot write, and ends when the store lacks room.

use super::spill::{may_spill, write};
use super::{Spilled, Tier, Tiering};
use crate::keyspace::Db;
use crate::value::{Value, object_in_memory};
use dovetail_memory::{Among, Locator, Store};
use dovetail_seam::cold::{Refusal, Scanned, VALUE_BYTES_MAX};

/// One step looks at this many buckets of the table.
const BUCKETS_PER_STEP: usize = 16;

/// How far a pass has got.
#[derive(Debug)]
pub struct WriteBack {
    db: usize,
    /// The cursor of the scan of `db`. It is 0 at the beginning, and `None` at the end.
    cursor: Option<u64>,
    /// The values that the scan has found, and that are not written yet.
    found: Vec<Locator>,
}

impl Default for WriteBack {
    fn default() -> Self {
        Self {
            db: 0,
            cursor: Some(0),
            found: Vec::new(),
        }
    }
}

impl WriteBack {
    /// Looks for more values without a copy. Returns false if `db` has no more.
    fn search(&mut self, db: &Db) -> bool {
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
        self.cursor.is_some() || !self.found.is_empty()
    }
}

impl Tiering<'_> {
    /// Writes one value back, or looks for more. No snapshot may run.
    pub fn write_back(&mut self, pass: &mut WriteBack) -> Scanned {
        let Some(db) = self.keyspace.dbs.get_mut(pass.db) else {
            return Scanned::End;
        };
        let Some(&locator) = pass.found.last() else {
            if !pass.search(db) {
                pass.db += 1;
                pass.cursor = Some(0);
            }
            return Scanned::More;
        };
        match write_back_at(&self.tier, db, locator) {
            Err(Refusal::Busy) => Scanned::Waiting,
            Err(_) => Scanned::End,
            Ok(()) => {
                pass.found.pop();
                Scanned::More
            }
        }
    }
}

/// Gives the value at `locator` a copy, unless it has one or does not move as a whole.
fn write_back_at(tier: &Tier, db: &mut Db, locator: Locator) -> Result<(), Refusal> {
    let entry = db.store().find_at(locator, Among::Movable);
    let Some(entry) = entry.filter(|it| it.copy().is_none() && may_spill(*it)) else {
        return Ok(());
    };
    let is_large = |value: &Value| tier.moves_in_pages(value) || value.memory() >= VALUE_BYTES_MAX;
    if object_in_memory(entry).is_some_and(is_large) {
        return Ok(());
    }
    // Copies must not fill the store: keys would be evicted for them.
    let max_disk = tier.max_disk.get();
    if max_disk > 0 && tier.sizes().live_bytes >= max_disk / 2 {
        return Err(Refusal::Full);
    }
    match write(tier, entry) {
        Ok(handle) => db.store_mut().set_copy(locator, handle),
        Err(Spilled::Refused(refusal)) => return Err(refusal),
        Err(_) => {}
    }
    Ok(())
}
