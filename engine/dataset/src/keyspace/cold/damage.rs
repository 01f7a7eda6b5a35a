//! Finds the key of a damaged value after a snapshot has failed to read it.
//!
//! Shape: the store knows only handles, and the key in a damaged record cannot be trusted. So the search scans the
//! databases for a value that the snapshot is missing, and reads it once more to confirm the damage.

use super::ColdSnapshot;
use crate::keyspace::Keyspace;
use dovetail_base::DbIndex;
use dovetail_seam::cold::{ColdError, Handle};
use std::task::Poll;

/// One step looks at this many buckets of a table.
const BUCKETS_PER_STEP: usize = 16;
/// The search gives up after so many intact values, because each read blocks. The store `log` scans on after damage, so
/// only damaged values are missing. Another store may have stopped at the first.
const READS_MAX: u32 = 16;
/// An error shows at most this many bytes of a key.
const KEY_SHOWN_MAX: usize = 128;

/// Whether errors for the server's log may contain keys (`hide-user-data-from-log`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyNames {
    /// They may.
    Shown,
    /// They must not.
    Hidden,
}

impl KeyNames {
    /// Says in `error` that it concerns `key` in the database `db`, unless keys are hidden.
    #[must_use]
    pub fn add_to(self, error: ColdError, DbIndex(db): DbIndex, key: &[u8]) -> ColdError {
        if self == Self::Hidden {
            return error;
        }
        let shown = key[..key.len().min(KEY_SHOWN_MAX)].escape_ascii();
        let more = if key.len() > KEY_SHOWN_MAX { "..." } else { "" };
        error.wrap(format!("the key '{shown}'{more} in database {db}: {error}"))
    }
}

/// The search for the key of a value that [`ColdSnapshot::scan`] could not read.
#[derive(Debug)]
pub struct DamageSearch {
    error: ColdError,
    key_names: KeyNames,
    db: DbIndex,
    cursor: u64,
    reads: u32,
}

impl DamageSearch {
    /// Begins a search after the scan has failed with `error`.
    #[must_use]
    pub const fn new(error: ColdError, key_names: KeyNames) -> Self {
        Self {
            error,
            key_names,
            db: DbIndex(0),
            cursor: 0,
            reads: 0,
        }
    }

    /// Looks at some more keys. At the end, returns the error of `snapshot`, which names the first damaged key if one was found.
    pub fn step(&mut self, snapshot: &ColdSnapshot, keyspace: &Keyspace) -> Poll<ColdError> {
        for _ in 0..BUCKETS_PER_STEP {
            let is_over = self.db.index() == keyspace.count() || self.reads >= READS_MAX;
            if is_over || self.key_names == KeyNames::Hidden {
                return Poll::Ready(self.error.clone());
            }

            let mut suspects = Vec::new();
            let store = keyspace.peek_db(self.db).store();
            self.cursor = store.scan(self.cursor, &mut |entry| {
                if let Some(stub) = entry.stub()
                    && snapshot.is_missing(Handle(stub.handle))
                {
                    suspects.push((Handle(stub.handle), entry.key().to_vec()));
                }
            });

            for (handle, key) in suspects {
                self.reads += 1;
                if let Err(error) = verify(snapshot, handle) {
                    return Poll::Ready(self.key_names.add_to(error, self.db, &key));
                }
            }
            if self.cursor == 0 {
                self.db.0 += 1;
            }
        }
        Poll::Pending
    }

    /// Runs all remaining steps.
    #[must_use]
    pub fn finish(mut self, snapshot: &ColdSnapshot, keyspace: &Keyspace) -> ColdError {
        loop {
            if let Poll::Ready(error) = self.step(snapshot, keyspace) {
                return error;
            }
        }
    }
}

/// Reads and decodes the value with `handle`. Unlike a fetch, this does not count in the statistics.
fn verify(snapshot: &ColdSnapshot, handle: Handle) -> Result<(), ColdError> {
    let tier = snapshot.tier();
    let mut stored = Vec::new();
    tier.store().read_now(handle, &mut stored)?;
    tier.decode(&stored).map(drop)
}
