//! Sorts the keys of a recording into cache entries and others: as the user says, or else by a guess that serves only to rank policies.
//!
//! Shape: first each key's own requests give [`Evidence`]. For the guess, each family then decides on those of its keys that
//! have shown nothing, such as idle sessions.
//! Invariant: a key that `record` has not copied is unknown, not absent.

use anyhow::{Result, bail};

use super::{Key, Recorded, Version, key_of};
use crate::trace::Op;

/// A cache refills at least this many keys, and reuses as many. A queue also looks for keys before it creates them, such as results.
const CACHE_KEYS_MIN: usize = 20;
/// A value that is read this often counts as reused.
const REUSED_READS: u32 = 3;
/// Clients that miss a key together all store it within this many microseconds.
const STAMPEDE_MICROS: u64 = 100_000;
/// A new session looks like a refill. So a family looks like state if it has one permanent key for this many refilled ones.
const REFILLS_PER_PERMANENT_MAX: usize = 10;

/// What the recording shows about a key. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    #[default]
    NeverWritten,
    /// It was read and then written, but it may have existed: it was not copied, or the server was evicting keys.
    PerhapsRefilled,
    Refilled,
    /// It was written without a miss, or changed in place.
    Permanent,
}

/// The keys of a family, by their own evidence.
#[derive(Clone, Copy, Debug, Default)]
struct Members {
    all: usize,
    refilled: usize,
    permanent: usize,
}

impl Members {
    const fn are_written_like_state(self) -> bool {
        self.permanent * REFILLS_PER_PERMANENT_MAX > self.refilled
    }

    /// What the family's keys are. `None` if it is too small to tell.
    fn evidence(self) -> Option<Evidence> {
        if self.are_written_like_state() {
            Some(Evidence::Permanent)
        } else if self.refilled > 0 {
            Some(Evidence::Refilled)
        } else {
            // Nothing shows that the application could recompute any of these many keys.
            (self.all >= CACHE_KEYS_MIN).then_some(Evidence::Permanent)
        }
    }
}

impl Recorded {
    /// Makes each key that has existed either `Refilled` or `Permanent`.
    pub(super) fn classify(&mut self) -> Result<()> {
        self.gather_evidence();
        if self.count(Evidence::NeverWritten) == self.keys.len() {
            bail!(
                "no verdict: the recording has no writes, so it does not show what the application can recompute"
            );
        }

        if self.keys.iter().any(|key| key.is_evictable) {
            self.follow_user();
            return Ok(());
        }

        self.settle_doubtful_refills()?;
        if self.is_cache() {
            self.decide_by_family();
            return Ok(());
        }

        let has_existed =
            |key: &&mut Key| key.copy.is_some() || key.evidence != Evidence::NeverWritten;
        for key in self.keys.iter_mut().filter(has_existed) {
            key.evidence = Evidence::Permanent;
        }
        Ok(())
    }

    /// MONITOR shows no replies, so a read with a write after it counts as a miss, unless the key must still exist, as
    /// when a session is updated.
    fn gather_evidence(&mut self) {
        let was_evicting = self.totals.is_some_and(|totals| totals.evicted > 0);
        let has_all_keys = self.left_out == Some(0);
        let state_of = |key: &Key| (key.copy, has_all_keys || key.copy.is_some(), 0);
        let mut states = Vec::from_iter(self.keys.iter().map(state_of));

        for request in &self.requests {
            let index = key_of(request) as usize;
            let (key, (current, is_known, reads)) = (&mut self.keys[index], &mut states[index]);
            match (request.op, Version::after(request)) {
                (Op::Delete, _) => (*current, *is_known) = (None, true),
                (Op::Replace, changed) => *current = changed,
                (_, None) => {
                    *reads += 1;
                    key.is_reused |= *reads >= REUSED_READS;
                }
                (_, Some(new)) => {
                    let old = current
                        .replace(new)
                        .filter(|old| old.expire_time.is_none_or(|end| end > new.written));
                    let is_repeated = old.is_some_and(|old| {
                        old.bytes == new.bytes && new.written <= old.written + STAMPEDE_MICROS
                    });
                    let evidence = match old {
                        Some(_) if is_repeated => Evidence::NeverWritten,
                        _ if !request.is_recomputed() => Evidence::Permanent,
                        None if *is_known => Evidence::Refilled,
                        Some(_) if !was_evicting => Evidence::Permanent,
                        _ => Evidence::PerhapsRefilled,
                    };
                    key.evidence = key.evidence.max(evidence);

                    // The reads so far may have been polls for a key that did not exist yet.
                    key.is_reused &= key.copy.or(key.first_write).is_some();
                    key.first_write.get_or_insert(new);
                    (*is_known, *reads) = (true, 0);
                }
            }
        }
    }

    /// Uses the recorded server's count of misses to tell whether the reads before these writes can have missed.
    fn settle_doubtful_refills(&mut self) -> Result<()> {
        let (certain, doubtful) = (
            self.count(Evidence::Refilled),
            self.count(Evidence::PerhapsRefilled),
        );
        let have_missed = match self.totals.and_then(|totals| totals.misses) {
            Some(misses) => 2 * misses.saturating_sub(certain as u64) >= doubtful as u64,
            None if certain >= CACHE_KEYS_MIN => true,
            None if doubtful < CACHE_KEYS_MIN => false,
            None => bail!(
                "no verdict: the file does not show whether the keys that are read and then written had existed, as sessions \
                 do, or were missing from a cache. Make a new one with `dovetail-bench record`"
            ),
        };

        for key in &mut self.keys {
            if key.evidence == Evidence::PerhapsRefilled {
                key.evidence = if have_missed {
                    Evidence::Refilled
                } else {
                    Evidence::Permanent
                };
            }
        }
        Ok(())
    }

    fn is_cache(&self) -> bool {
        let reused = self
            .keys
            .iter()
            .filter(|key| key.is_reused && key.evidence != Evidence::Permanent);
        self.count(Evidence::Refilled).min(reused.count()) >= CACHE_KEYS_MIN
    }

    /// For each family, the evidence of its keys that `counts` selects.
    fn members(&self, counts: impl Fn(&Key) -> bool) -> Vec<Members> {
        let mut families = vec![Members::default(); self.families.len()];
        for key in self.keys.iter().filter(|key| counts(key)) {
            let members = &mut families[key.family];
            members.all += 1;
            members.refilled += usize::from(matches!(
                key.evidence,
                Evidence::Refilled | Evidence::PerhapsRefilled
            ));
            members.permanent += usize::from(key.evidence == Evidence::Permanent);
        }
        families
    }

    /// Makes the evictable keys the cache entries. Evidence to the contrary gives only a warning.
    fn follow_user(&mut self) {
        let evictable = self.members(|key| key.is_evictable);
        for (family, members) in self.families.iter_mut().zip(evictable) {
            family.looks_like_state = members.are_written_like_state();
        }

        let entries = self.keys.iter().filter(|key| key.is_evictable);
        let versions = Vec::from_iter(entries.filter_map(|key| key.first_write.or(key.copy)));
        let mut examples = versions.into_iter().cycle();
        let has_all_keys = self.left_out == Some(0);
        for key in &mut self.keys {
            // An entry that is only read may be a popular one that was not copied.
            if key.is_evictable && !has_all_keys && key.copy.or(key.first_write).is_none() {
                key.first_write = examples.next();
            }
            key.evidence = match key.copy.or(key.first_write) {
                Some(_) if key.is_evictable => Evidence::Refilled,
                None if key.is_evictable || key.bytes == 0 => Evidence::NeverWritten,
                _ => Evidence::Permanent,
            };
        }
    }

    fn decide_by_family(&mut self) {
        let families = self.members(|_| true);
        let refilled = self
            .keys
            .iter()
            .filter(|key| key.evidence == Evidence::Refilled);
        let refills = Vec::from_iter(refilled.filter_map(|key| key.first_write));
        let ttls = Vec::from_iter(refills.iter().filter_map(|refill| refill.ttl_micros()));
        let entries_have_ttls = 2 * ttls.len() > refills.len();
        let ttl_max = 2 * ttls.into_iter().max().unwrap_or(0);
        let by_ttl = |copy: Version| {
            let outlives_entries = copy.ttl_micros().is_none_or(|ttl| ttl > ttl_max);
            (entries_have_ttls && outlives_entries).then_some(Evidence::Permanent)
        };

        let has_all_keys = self.left_out == Some(0);
        let mut examples = refills.iter().copied().cycle();
        for key in &mut self.keys {
            let of_family = families[key.family].evidence();
            key.evidence = match (key.evidence, key.copy) {
                (Evidence::Permanent, _) => Evidence::Permanent,
                (Evidence::NeverWritten, Some(copy)) => {
                    by_ttl(copy).or(of_family).unwrap_or(Evidence::Refilled)
                }
                // It is only read, so it is missing, or it is a popular entry that was not copied.
                (Evidence::NeverWritten, None)
                    if has_all_keys || of_family == Some(Evidence::Permanent) =>
                {
                    Evidence::NeverWritten
                }
                (Evidence::NeverWritten, None) => {
                    key.first_write = examples.next();
                    Evidence::Refilled
                }
                (own, _) => of_family.unwrap_or(own),
            };
        }
    }
}
