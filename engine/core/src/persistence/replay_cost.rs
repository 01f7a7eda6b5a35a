//! Estimates how much I/O on the cold store a start would need to replay the AOF.
//!
//! The length of the AOF says little about that: an HINCRBY of 50 bytes can fetch a large hash and spill it again.

use dovetail_dataset::keyspace::Keyspace;

/// A replay waits for each fetch, so a fetch costs at least as much as writing this many bytes.
const FETCH_BYTES: u64 = 4096;

/// The counters from which the cost follows.
#[derive(Clone, Copy, Debug, Default)]
struct Work {
    changes: u64,
    fetches: u64,
    spilled_bytes: u64,
}

impl Work {
    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            changes: with(self.changes, other.changes),
            fetches: with(self.fetches, other.fetches),
            spilled_bytes: with(self.spilled_bytes, other.spilled_bytes),
        }
    }
}

/// The work that the server has done since its base file was begun.
#[derive(Debug, Default)]
pub(super) struct ReplayCost {
    /// The counters at the last [`Self::update`].
    seen: Work,
    since_base: Work,
    /// The part of `since_base` that the running rewrite makes unnecessary.
    before_rewrite: Work,
}

impl ReplayCost {
    /// Adds the work since the last call.
    pub(super) fn update(&mut self, keyspace: &Keyspace) {
        let Some(tier) = keyspace.tier() else { return };
        let stats = tier.stats();
        let counters = Work {
            changes: keyspace.change_count(),
            fetches: stats.fetched,
            spilled_bytes: stats.written_bytes,
        };

        // A counter that has fallen was cleared by CONFIG RESETSTAT.
        let added = counters.combine(self.seen, |now, seen| now.checked_sub(seen).unwrap_or(now));
        self.since_base = self.since_base.combine(added, u64::saturating_add);
        self.seen = counters;
    }

    pub(super) fn on_rewrite_begun(&mut self, keyspace: &Keyspace) {
        self.update(keyspace);
        self.before_rewrite = self.since_base;
    }

    pub(super) fn on_base_installed(&mut self) {
        let covered = std::mem::take(&mut self.before_rewrite);
        self.since_base = self.since_base.combine(covered, u64::saturating_sub);
    }

    /// The estimate, in bytes of I/O. Reads are not replayed, so there are no more fetches than changes.
    pub(super) fn bytes(&self) -> u64 {
        let work = self.since_base;
        if work.changes == 0 {
            return 0;
        }
        let fetched_bytes = work.fetches.min(work.changes).saturating_mul(FETCH_BYTES);
        work.spilled_bytes.saturating_add(fetched_bytes)
    }
}
