//! The accesses to a sample of the keys, and the totals of all keys.

use dovetail_engine::core::KeyAccess;

use super::idle::Resident;
use crate::trace::monitor::Misses;

/// The sample is thinned out as long as the cache has at least this many of its keys.
const ENOUGH_KEYS: u64 = 8192;
/// The same, once there are [`ACCESSES_MAX`] accesses.
const FEWEST_KEYS: u64 = 1024;
/// Bounds the memory and the time of the simulation.
const ACCESSES_MAX: usize = 4_000_000;

/// The totals of all keys, whether they are in the sample or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    /// The time of the last sampled access that the totals include.
    pub(super) micros: u64,
    pub(super) reads: u64,
    /// The reads that have missed; `None` for a recording.
    pub(super) misses: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Observation {
    pub(super) accesses: Vec<KeyAccess>,
    pub(super) misses: Misses,
    /// One in this many keys is in the sample. It is a power of two.
    pub(super) one_in: u64,
    /// The totals at intervals, from the beginning to the end.
    pub(super) totals: Vec<Totals>,
    /// Random keys that were cached at the beginning, from the most recently used; empty if their order is unknown.
    pub(super) residents: Vec<Resident>,
    /// The share of the keys that may be state although nobody has written them; see [`super::survivors`].
    pub(super) spared_share: f64,
    /// What the user should know about the observation.
    pub(super) notes: Vec<String>,
}

impl Observation {
    pub(super) const fn new(misses: Misses) -> Self {
        Self {
            accesses: Vec::new(),
            misses,
            one_in: 1,
            totals: Vec::new(),
            residents: Vec::new(),
            spared_share: 0.0,
            notes: Vec::new(),
        }
    }

    pub(super) const fn highest_id(&self) -> u64 {
        KeyAccess::highest_id(self.one_in)
    }

    /// Adds an access, unless its key has left the sample.
    pub(super) fn add(&mut self, access: KeyAccess) {
        if access.id <= self.highest_id() {
            self.accesses.push(access);
        }
    }

    /// Notes the totals up to the last access.
    pub(super) fn add_totals(&mut self, reads: u64, misses: Option<u64>) {
        let micros = self.accesses.last().map_or(0, |last| last.micros);
        if self.totals.last().is_none_or(|last| last.reads != reads) {
            self.totals.push(Totals {
                micros,
                reads,
                misses,
            });
        }
    }

    /// Notes that the effect of some commands is missing.
    pub(super) fn note_ignored(&mut self, commands: u64) {
        if commands > 0 {
            self.notes.push(format!(
                "The simulation ignores {commands} commands that are unknown or affect a whole database."
            ));
        }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.accesses.len() >= ACCESSES_MAX
    }

    /// Drops keys from the sample if a cache of `cached_keys` needs fewer. Returns false if the observation must end,
    /// because it is full and cannot spare any key.
    pub(super) fn fit_to(&mut self, cached_keys: u64) -> bool {
        loop {
            let needed = if self.is_full() {
                FEWEST_KEYS
            } else {
                ENOUGH_KEYS
            };
            if cached_keys / self.one_in < 2 * needed {
                break;
            }
            self.one_in *= 2;
            let highest_id = self.highest_id();
            self.accesses.retain(|access| access.id <= highest_id);
        }

        if self.is_full() {
            self.notes.push(format!(
                "The observation ended early, after {ACCESSES_MAX} sampled requests."
            ));
        }
        !self.is_full()
    }
}

#[cfg(test)]
mod tests {
    use dovetail_engine::core::KeyUse;

    use super::*;

    #[test]
    fn sample_shrinks_as_the_cache_grows_and_keeps_whole_keys() {
        let mut observation = Observation::new(Misses::Reported);
        let access = |sixteenth: u64| KeyAccess {
            id: sixteenth << 60,
            micros: 0,
            bytes: 1,
            ttl_ms: 0,
            kind: KeyUse::Read,
        };
        (0..16).for_each(|key| observation.add(access(key)));
        assert!(observation.fit_to(16_000));
        assert_eq!((observation.one_in, observation.accesses.len()), (1, 16));

        assert!(observation.fit_to(40_000) && observation.fit_to(0));
        (0..16).for_each(|key| observation.add(access(key)));
        assert_eq!((observation.one_in, observation.accesses.len()), (4, 8));
    }
}
