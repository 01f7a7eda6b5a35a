//! An empty eviction policy to copy: it evicts any key.
//!
//!     cargo run -p dovetail-backends --example eviction_policy
//!
//! To add a policy, copy this file to `backends/src/eviction/<name>.rs`, add a row to `POLICIES`, and add the
//! name to `MaxmemoryPolicy` in `engine/config/src/choice.rs`. `dovetail-bench policy` then compares it
//! with the others on real traces.

use dovetail_engine::seam::eviction::{
    EvictionPolicy, Locator, Pick, PolicyEntry, PolicyMemory, PolicySettings, Resident, Residents,
    Touch, Victim,
};

/// The row for the table. This example takes the place of `random`, whose name the configuration knows.
static POLICIES: &[PolicyEntry] = &[PolicyEntry {
    name: "random",
    volatile_only: false,
    // How a read or write of a key marks it. `Clock` costs least.
    touch: Touch::Clock,
    // Set it if the policy must see each new key, in `enter`.
    enters: false,
    // Set it if the policy needs the size of each key.
    weighs: false,
    open: |_: PolicySettings| Box::new(AnyKey),
}];

struct AnyKey;

impl EvictionPolicy for AnyKey {
    /// Required: choose a key, with about `steps` operations at most.
    fn pick(&mut self, keys: &mut dyn Residents, steps: &mut u32) -> Pick {
        *steps = steps.saturating_sub(1);
        keys.sample().map_or(Pick::Nothing, |resident| {
            Pick::Victim(Victim {
                key: resident.key,
                // With several databases, the victim with the highest rank is evicted.
                rank: 0,
            })
        })
    }

    /// Required: the memory of the policy itself, which counts as memory of the dataset.
    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }

    // `enter` and `tidy` may stay as they are, unless the policy keeps data about keys.
}

/// Three keys, as the keyspace shows them to a policy.
struct ThreeKeys(Vec<Resident>);

impl Residents for ThreeKeys {
    fn now(&self) -> u64 {
        0
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn find(&self, key: Locator) -> Option<Resident> {
        self.0.iter().copied().find(|known| known.key == key)
    }

    fn set_mark(&mut self, _key: Locator, _mark: u16) {}

    fn sample(&mut self) -> Option<Resident> {
        self.0.first().copied()
    }

    fn nearest_deadline(&mut self, _steps: &mut u32) -> Option<Resident> {
        None
    }
}

/// Evicts keys until there are none, and returns how many there were.
fn evict_all() -> usize {
    let resident = |number: u64| Resident {
        key: Locator::from_bits(number),
        mark: 0,
        clock: 0,
        bytes: 0,
    };
    let mut keys = ThreeKeys((1..=3).map(resident).collect());
    let mut policy = (POLICIES[0].open)(PolicySettings {
        samples: 5,
        decay_minutes: 1,
        seed: 1,
    });
    let mut evicted = 0;
    while let Pick::Victim(victim) = policy.pick(&mut keys, &mut 100) {
        keys.0.retain(|known| known.key != victim.key);
        evicted += 1;
    }
    evicted
}

fn main() -> std::io::Result<()> {
    use std::io::Write as _;
    writeln!(std::io::stdout(), "{} keys evicted", evict_all())
}

#[test]
fn the_empty_policy_finds_every_key() {
    assert_eq!(evict_all(), 3);
}
