//! Approximated LRU, LFU and other policies that sample a few keys and keep an eviction pool, as Redis does.
//!
//! The pool holds sixteen candidates. A candidate keeps the score that it had when it was sampled.

use super::kit;
use dovetail_seam::eviction::{
    Candidate, Candidates, EvictionPolicy, Locator, Pick, PolicyMemory, PolicySettings, Victim,
};

const POOL: usize = 16;

/// The policy `random`.
#[derive(Debug)]
pub(super) struct Random;

impl EvictionPolicy for Random {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        match kit::any_key(keys, steps) {
            Pick::Victim(victim) => Pick::Victim(Victim { rank: 0, ..victim }),
            none => none,
        }
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}

/// Scores a key, given the time since its last use; the key with the highest score is evicted.
pub(super) type Score = fn(&Candidate, u64, &PolicySettings) -> u64;

/// The LRU score: highest for the key that has been idle the longest.
pub(super) fn idlest(_resident: &Candidate, since: u64, _settings: &PolicySettings) -> u64 {
    since
}

/// The LFU score: highest for the least frequently used key. The longer idle time breaks ties.
pub(super) fn least_frequent(candidate: &Candidate, since: u64, settings: &PolicySettings) -> u64 {
    let minutes = (since >> 16) / 60;
    let falls = minutes.checked_div(u64::from(settings.decay_minutes));
    let counter = u64::from(candidate.mark & 0xff).saturating_sub(falls.unwrap_or(0));
    (255 - counter) << 48 | since.min((1 << 48) - 1)
}

/// The score of the policy `hyperbolic`: highest for the key with the fewest hits for its age and size.
pub(super) fn least_per_age(candidate: &Candidate, since: u64, _settings: &PolicySettings) -> u64 {
    // The low six bits of the key's mark store `4 * log2(hits)`: convert them back to a number of hits.
    let hits = (f64::from(candidate.mark & 0x3f) / 4.0).exp2();
    #[expect(clippy::cast_precision_loss, reason = "a score")]
    let cost = (since + 1) as f64 * f64::from(candidate.bytes.max(1));
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive score, limited to the largest u64"
    )]
    let score = (cost / hits) as u64;
    score
}

/// A policy that evicts by score.
#[derive(Debug)]
struct Sampled {
    settings: PolicySettings,
    score: Score,
    /// Candidates with their scores, lowest first.
    pool: Vec<(u64, Locator)>,
}

/// Makes a policy that evicts the keys with the highest `score`.
pub(super) fn open(settings: PolicySettings, score: Score) -> Box<dyn EvictionPolicy> {
    let pool = Vec::with_capacity(POOL + 1);
    Box::new(Sampled {
        settings,
        score,
        pool,
    })
}

impl Sampled {
    /// Samples keys, and keeps those with the highest scores in the pool.
    fn fill(&mut self, keys: &mut dyn Candidates, steps: &mut u32) {
        let now = keys.now();
        let settings = &self.settings;
        let pool = &mut self.pool;
        *steps = steps.saturating_sub(settings.samples);
        keys.sample_run(settings.samples, &mut |candidate| {
            let since = now.saturating_sub(candidate.clock);
            let score = (self.score)(&candidate, since, settings);
            if pool.iter().any(|(_, key)| *key == candidate.key) {
                return;
            }
            let at = pool.partition_point(|(known, _)| *known < score);
            pool.insert(at, (score, candidate.key));
            if pool.len() > POOL {
                pool.remove(0);
            }
        });
    }
}

impl EvictionPolicy for Sampled {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        while *steps > 0 {
            if keys.count() == 0 {
                return Pick::Nothing;
            }
            self.fill(keys, steps);
            while let Some((rank, key)) = self.pool.pop() {
                if keys.find(key).is_some() {
                    return Pick::Victim(Victim { key, rank });
                }
            }
        }
        Pick::OutOfSteps
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}
