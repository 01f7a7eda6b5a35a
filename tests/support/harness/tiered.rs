//! The switch `cargo x test --tiered STORE`, with which each Dovetail of the tests spills all its values.
//!
//! A server then moves a value to the store as soon as no command uses it, so each command finds its values cold. The
//! tests stay as they are: clients must notice nothing. `xtask/src/suites/tiered.rs` lists the tests that are left out.

use std::env;

use dovetail_backends::cold::InMemory;
use dovetail_engine::EngineOptions;
use dovetail_testkit::process::TIERED;

/// Whether all servers spill all their values.
#[must_use]
pub fn is_on() -> bool {
    env::var_os(TIERED).is_some()
}

/// If the switch is on, makes an engine inside the test's process spill all values to the store `memory`. An engine
/// that has a store already stays as it is.
#[must_use]
pub fn apply(mut parts: EngineOptions) -> EngineOptions {
    if is_on() && parts.cold.is_none() {
        let tiered = &mut parts.config.tiered;
        tiered.store = "memory".into();
        tiered.spill_all = true;
        tiered.min_value_size = 0;
        parts.cold = Some(Box::new(InMemory::default()));
    }
    parts
}
