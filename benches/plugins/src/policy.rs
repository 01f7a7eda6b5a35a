//! An eviction policy: which key is removed when the memory is full.

use dovetail_bench::seam::eviction::{
    Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, Touch, Victim,
};

/// The name of the policy, and what the engine records for it. With `Touch::Call`, the engine calls `hit` for each
/// read or write. With `enters`, it calls `enter` for each new key; with `admits` too, `admit` may refuse the key.
pub(crate) const ENTRY: PolicyEntry =
    PolicyEntry::new("two-choices", |_settings| Box::new(TwoChoices)).touch(Touch::FineClock);

/// Picks two random keys, and evicts the one that has been unused for longer.
struct TwoChoices;

impl EvictionPolicy for TwoChoices {
    /// Chooses a key to evict, in about `steps` operations at most. Among the picks of all databases, the key with
    /// the highest rank is evicted.
    fn pick(&mut self, keys: &mut dyn Candidates, _steps: &mut u32) -> Pick {
        let two = [keys.sample(), keys.sample()];
        let oldest = two.into_iter().flatten().min_by_key(|key| key.clock);
        oldest.map_or(Pick::Nothing, |oldest| {
            let key = oldest.key;
            Pick::Victim(Victim { key, rank: 0 })
        })
    }

    /// Reports the policy's own memory, which counts as memory of the dataset. This policy uses none.
    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}
