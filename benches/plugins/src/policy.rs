//! An eviction policy: which key is removed when the memory is full.
//!
//! This one only compares random keys. `docs/writing-a-policy.md` shows how to write one with queues or lists.

use dovetail_bench::backends::eviction::kit;
use dovetail_bench::seam::counters::Counters;
use dovetail_bench::seam::eviction::{
    Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, PolicySettings, Touch,
};
use dovetail_bench::seam::parameters::Parameter;

/// A benchmark can sweep this number: `miss-ratio policy=two-choices choices=1,2,8 trace=web12`.
const CHOICES: Parameter = Parameter::integer(
    "choices",
    2,
    1..=64,
    "the number of random keys that are compared",
);

/// The name of the policy, and what the engine records for it. With `Touch::Call`, the engine calls `hit` for each
/// read or write. With `enters`, it calls `enter` for each new key; with `removes`, `remove` for each deleted key.
pub(crate) const ENTRY: PolicyEntry = PolicyEntry::new("two-choices", open)
    .touch(Touch::FineClock)
    .with_parameters(&[CHOICES]);

/// Picks a few random keys, and evicts the one that has been unused the longest.
struct TwoChoices {
    choices: u32,
    picks: u64,
}

fn open(settings: PolicySettings) -> Box<dyn EvictionPolicy> {
    let choices = settings.parameters.get_integer(CHOICES);
    Box::new(TwoChoices { choices, picks: 0 })
}

impl EvictionPolicy for TwoChoices {
    /// Chooses a key to evict, and subtracts its work from the budget `steps`.
    fn pick(&mut self, keys: &mut dyn Candidates, steps: &mut u32) -> Pick {
        self.picks += 1;
        *steps = steps.saturating_sub(self.choices);
        let samples = (0..self.choices).filter_map(|_| keys.sample());
        match samples.min_by_key(|key| key.clock) {
            Some(oldest) => Pick::Victim(kit::victim(&oldest)),
            None => kit::any_key(keys, steps),
        }
    }

    /// Reports the policy's own memory, which counts as memory of the dataset. This policy uses none.
    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }

    /// Reports numbers for `INFO backends`. Each becomes a column in the results of the benchmarks.
    fn report_counters(&self, counters: &mut Counters) {
        counters.total("picks", self.picks);
    }
}
