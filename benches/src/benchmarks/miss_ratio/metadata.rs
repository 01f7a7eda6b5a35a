//! Compares policies at equal memory: what a policy needs for its metadata is taken from the room for objects.

use anyhow::{Result, ensure};

use super::replay::{Outcome, Policy};
use crate::parameters::choice;
use crate::parameters::{Parameter, Scenario};
use crate::trace::Trace;
use crate::trace::timeline::scaled;

pub(crate) const METADATA: Parameter<Option<Metadata>> = Parameter::new(
    "metadata",
    "",
    "whether the memory of a policy counts towards the cache size; default: free",
);

choice! {
    pub(crate) enum Metadata {
        Free = "free",
        Charged = "charged",
    }
}

pub(super) const BYTES: Parameter<Option<u32>> = Parameter::new(
    "bytes",
    "",
    "for metadata=charged, the value size of objects without sizes; default 200",
)
.within(0.0, 5e8);
const DEFAULT_BYTES: u32 = 200;

/// What the server needs for a string besides its value, if the key has 16 bytes. `memory shape=str100` measures it.
const KEY_OVERHEAD: u64 = 37;
/// The size of the mark that some policies keep in each key.
const MARK_BYTES: u64 = 2;
/// Objects and metadata may exceed the memory by one part in this many. A closer fit would take more replays.
const TOLERANCE: u64 = 200;

/// The bytes that one unit of a cache's capacity stands for.
pub(super) fn unit_bytes(scenario: &Scenario, trace: &Trace) -> u64 {
    if trace.has_sizes() {
        return 1;
    }
    let value = scenario.get(BYTES).unwrap_or(DEFAULT_BYTES);
    KEY_OVERHEAD + u64::from(value)
}

/// The bytes of all marks at the end of a replay. They are in the keys, so the policy has not allocated them.
pub(super) fn mark_bytes(policy: Policy, outcome: &Outcome) -> u64 {
    match policy {
        Policy::Served(entry, _) if entry.marks() => MARK_BYTES * outcome.cached_keys,
        _ => 0,
    }
}

/// Calls `replay` with smaller and smaller capacities, until the objects and the metadata together fit into the memory
/// that `capacity` stands for. Returns the last outcome.
pub(super) fn replay_charged(
    policy: Policy,
    mut capacity: u64,
    unit_bytes: u64,
    replay: impl Fn(u64) -> Result<Outcome>,
) -> Result<Outcome> {
    let memory = capacity.saturating_mul(unit_bytes);
    loop {
        let outcome = replay(capacity)?;
        let metadata = outcome.cost.map_or(0, |cost| cost.bytes) + mark_bytes(policy, &outcome);
        let needed = capacity.saturating_mul(unit_bytes).saturating_add(metadata);
        if needed.saturating_sub(memory) <= memory / TOLERANCE {
            return Ok(outcome);
        }

        // Most metadata is in proportion to the keys, so the next replay usually fits.
        capacity = scaled(capacity, memory, needed).min(capacity - 1);
        ensure!(
            capacity > 0,
            "its metadata of {metadata} bytes leaves no room in a cache of {memory} bytes"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::replay::Settings;
    use super::*;

    fn charged(name: &str, capacity: u64, unit_bytes: u64) -> Result<Outcome> {
        let trace = Trace::of(&Vec::from_iter(0..5000), &vec![1; 5000]);
        let policy = Policy::named(name)?;
        let replay = |capacity| policy.replay(&trace, capacity, &Settings::DEFAULT, 1);
        replay_charged(policy, capacity, unit_bytes, replay)
    }

    #[test]
    fn objects_and_metadata_share_the_memory() {
        let [random, lirs] = ["random", "lirs"].map(|name| charged(name, 2000, 100).unwrap());
        assert_eq!(random.cached_keys, 2000);
        assert!(lirs.cached_keys < 1900, "{lirs:?}");
        let used = 100 * lirs.cached_keys + lirs.cost.unwrap().bytes;
        assert!((150_000..=201_000).contains(&used), "{lirs:?}");
    }

    #[test]
    fn cache_that_is_smaller_than_the_metadata_is_refused() {
        let error = charged("lirs", 40, 1).unwrap_err().to_string();
        assert!(error.contains("leaves no room"), "{error}");
    }
}
