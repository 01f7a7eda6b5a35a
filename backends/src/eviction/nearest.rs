//! The policy `ttl`: evicts the key that expires next. The keyspace's expiry index finds it exactly.

use super::kit::victim;
use dovetail_seam::eviction::{Candidates, EvictionPolicy, Pick, PolicyMemory};

/// The policy `ttl`.
#[derive(Debug)]
pub(super) struct NearestExpireTime;

impl EvictionPolicy for NearestExpireTime {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        if keys.count() == 0 {
            return Pick::Nothing;
        }
        let nearest = keys.nearest_expire_time(steps);
        nearest.map_or(Pick::OutOfSteps, |candidate| {
            Pick::Victim(victim(&candidate))
        })
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}
