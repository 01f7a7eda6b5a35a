//! An eviction policy that evicts the largest of a few random keys.

use dovetail_seam::eviction::{
    Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings, Victim,
};

/// `weighs` makes the engine report the size of each key.
pub(crate) const LARGEST: PolicyEntry = PolicyEntry::new("largest", open).weighs();

struct Largest {
    samples: u32,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    let samples = settings.samples;
    Box::new(Largest { samples })
}

impl EvictionPolicy for Largest {
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        // In a sparse table, all samples may fail although there are keys.
        while keys.count() > 0 {
            *steps = steps.saturating_sub(self.samples);
            let samples = (0..self.samples).filter_map(|_| keys.sample());
            if let Some(largest) = samples.max_by_key(|sample| sample.bytes) {
                return Pick::Victim(Victim {
                    key: largest.key,
                    rank: largest.bytes.into(),
                });
            }
            if *steps == 0 {
                return Pick::OutOfSteps;
            }
        }
        Pick::Nothing
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}
