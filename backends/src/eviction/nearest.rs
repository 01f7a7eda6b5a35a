//! The policy `ttl`: evicts the key that expires next. The keyspace's expiry index finds it exactly.

use super::sized_queue::victim;
use dovetail_seam::eviction::{EvictionPolicy, Pick, PolicyMemory, Residents};

/// The policy `ttl`.
#[derive(Debug)]
pub(super) struct NearestDeadline;

impl EvictionPolicy for NearestDeadline {
    fn pick(&mut self, keys: &mut dyn Residents, steps: &mut u32) -> Pick {
        if keys.count() == 0 {
            return Pick::Nothing;
        }
        let nearest = keys.nearest_deadline(steps);
        nearest.map_or(Pick::OutOfSteps, |resident| Pick::Victim(victim(&resident)))
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}
