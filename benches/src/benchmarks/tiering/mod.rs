//! More data than memory: what it costs to keep cold values in a store, for each store.
//!
//! The measurement has phases. Each server is filled once, and then goes through all chosen phases. A server without a
//! store is the reference for the reads, and takes part only in `hot`, `cold` and `soak`.

mod dataset;
mod disk;
mod reads;
mod soak;
mod transfers;
mod writes;

use anyhow::{Context as _, Result};

use self::dataset::Filled;
use self::disk::Disk;
use super::common::{BYTES, CORES, KEYS, SECONDS};
use crate::measure::ratio;
use crate::parameters::{Choice as _, Parameter, Role, choice, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use std::time::Duration;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "tiering",
    title: "Tiered storage: more data than memory",
    text: "Incompressible strings under keys of 16 bytes. A server with a cold store gets maxmemory; one without keeps \
        everything in memory. The raw disk is measured with direct I/O, as a baseline.",
    examples: ["", "cold=none,log,memory"],
    params: parameters![
        PHASE,
        KEYS.with_default("500k").within(2e3, 4e9),
        BYTES.with_default("1k").within(64.0, 1e6),
        MAXMEMORY,
        SECONDS
            .only_with(PHASE, &[Phase::Hot, Phase::Cold])
            .with_default("0.5")
            .with_role(Role::Setting),
        PASSES.only_with(PHASE, &[Phase::Hot, Phase::Cold]),
        DEPTH.only_with(PHASE, &[Phase::Cold]),
        REPLACEMENTS.only_with(PHASE, &[Phase::Replace]),
        RATE.only_with(PHASE, &[Phase::Soak]),
        SOAK_TIME.only_with(PHASE, &[Phase::Soak]),
        CORES,
    ],
    rounds: 1,
    measure,
    servers: "cold=none,log server=dovetail",
    over_time: soak::SHOWN,
    ..Benchmark::DEFAULT
};

/// The setting that names the cold store of a server.
const STORE: &str = "cold";

const PHASE: Parameter<Phase> = Parameter::new("phase", "all", "phases to run");
const MAXMEMORY: Parameter<u64> = Parameter::new(
    "maxmemory",
    "50M",
    "maxmemory in bytes, for servers with a cold store",
)
.within(1e6, 1e13)
.with_role(Role::Data);
const PASSES: Parameter<usize> =
    Parameter::new("passes", "3", "repetitions of the phases hot and cold")
        .within(1.0, 1e3)
        .with_role(Role::Setting);
const DEPTH: Parameter<usize> = Parameter::new("depth", "16", "queue depth of cold reads")
    .within(1.0, 1e3)
    .with_role(Role::Setting);
const REPLACEMENTS: Parameter<u32> =
    Parameter::new("replacements", "2", "SETs per key in the phase replace")
        .within(1.0, 1e3)
        .with_role(Role::Setting);
const RATE: Parameter<u32> =
    Parameter::new("rate", "20k", "requests per second in the soak").with_role(Role::Setting);
const SOAK_TIME: Parameter<Duration> = Parameter::new("duration", "5", "seconds of the soak")
    .within(0.1, 1e7)
    .with_role(Role::Setting);

choice! {
    /// The phases, in the order in which they run. This order needs the least space on the disk. Only the last two
    /// write the values of the keys.
    enum Phase {
        Fill = "fill",
        Hot = "hot",
        Cold = "cold",
        Resync = "resync",
        Snapshot = "snapshot",
        Restart = "restart",
        Replace = "replace",
        Soak = "soak",
    }
}

/// Runs the phases on filled servers, and relates the reads to those without a store.
fn measure(round: &mut Round) -> Result<()> {
    order_phases(round);
    let mut disk = Disk::default();
    // A resumed sweep may skip any phase, so none must depend on what an earlier one has written.
    round.measure_reusing(
        Filled::start,
        |trial| !matches!(trial.get(PHASE), Phase::Replace | Phase::Soak),
        |trial, filled, row| measure_phase(trial, filled, &mut disk, row),
    )?;

    for (name, metric) in [
        ("CPU vs cold=none", reads::HOT_CPU),
        ("p99.9 vs cold=none", reads::TAIL),
    ] {
        round.derive(Metric::detail(name, Unit::Number), |row, all| {
            let without_store = all
                .iter()
                .find(|one| one.settings.given(STORE) == Some("none"));
            ratio(row.get(metric)?, without_store?.get(metric)?)
        });
    }
    Ok(())
}

/// Sorts the chosen phases, and repeats the short ones. The servers take turns in each pass, so that a change of the
/// machine's speed affects all of them. The tables show passes like rounds.
fn order_phases(round: &mut Round) {
    let passes = round.scenarios()[0].get(PASSES);
    let chosen = PHASE.all_in(&round.params);
    let mut ordered = Vec::new();
    for phase in Phase::ALL.iter().filter(|phase| chosen.contains(phase)) {
        let is_short = matches!(phase, Phase::Hot | Phase::Cold);
        ordered.extend(vec![
            phase.name().to_owned();
            if is_short { passes } else { 1 }
        ]);
    }
    round.set_values(PHASE.name, ordered);
}

/// Runs the scenario's phase. A server without a store takes part only in `hot`, `cold` and `soak`.
fn measure_phase(
    trial: Trial<'_>,
    filled: &mut Filled,
    disk: &mut Disk,
    row: &mut Row,
) -> Result<()> {
    let phase = trial.get(PHASE);
    // Each pass needs new random keys, because the keys that earlier passes have read are hot now.
    filled.phases += 1;
    let seed = trial.seed.wrapping_add(filled.phases << 40);
    let trial = Trial { seed, ..trial };

    if phase != Phase::Cold {
        disk.remove_file();
    }
    if phase == Phase::Restart && filled.has_store {
        return transfers::restart(trial, filled, row);
    }

    let has_store = filled.has_store;
    let fill = filled.fill;
    let server = filled.server.as_mut();
    let server = server.context("the server is not running")?;
    server.watched(|server| match phase {
        Phase::Hot => reads::hot(trial, server, row),
        Phase::Cold => reads::cold(trial, server, has_store, disk, row),
        Phase::Soak => soak::run(trial, server, row),
        _ if !has_store => Ok(()),
        Phase::Fill => writes::fill(trial, server, fill, row),
        Phase::Resync => transfers::resync(trial, server, row),
        Phase::Snapshot => transfers::snapshot(trial, server, disk, row),
        Phase::Replace => writes::replace(trial, server, row),
        Phase::Restart => unreachable!("a server with a store has restarted above"),
    })
}
