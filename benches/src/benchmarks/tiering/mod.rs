//! More data than memory: what it costs to keep cold values in a store, for each store.
//!
//! The measurement has parts. Each server is filled once, and then goes through all chosen parts. A server without a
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
use super::common::{BYTES, CORES, KEYS, SECONDS, values_beside};
use crate::measure::{Stats, ratio};
use crate::parameters::{Role, Word, values_of};
use crate::record::Row;
use crate::round::{Round, Subject, Trial};

pub(super) static SUBJECT: Subject = Subject {
    name: "tiering",
    title: "More data than memory",
    text: "Strings that cannot be compressed, under keys of 16 bytes. A server with a store for cold values gets \
        maxmemory; one without keeps everything in memory. The disk is measured by a plain reader with direct I/O.",
    words: &[
        Word::text("part", "all", "what is measured").one_of(|| PARTS.to_vec()),
        KEYS.usually("500k").within(2e3, 4e9),
        BYTES.usually("1k").within(64.0, 1e6),
        Word::whole(
            "maxmemory",
            "50M",
            "bytes of memory for a server with a store",
        )
        .within(1e6, 1e13)
        .with_role(Role::Data),
        SECONDS.usually("0.5").with_role(Role::Setting),
        setting("passes", "3", "how often hot and cold are measured").within(1.0, 1e3),
        setting("depth", "16", "cold reads in flight").within(1.0, 1e3),
        setting("replacements", "2", "SETs for each key in the part replace").within(1.0, 1e3),
        setting("rate", "20k", "requests per second in the soak"),
        Word::text("duration", "5", "seconds of the soak")
            .within(0.1, 1e7)
            .with_role(Role::Setting),
        CORES,
    ],
    has_servers: true,
    rounds: 1,
    measure,
};

/// The parts, in the order in which they run. This order needs the least space on the disk. Only the last part
/// changes the values of the keys.
const PARTS: [&str; 8] = [
    "fill", "hot", "cold", "copy", "snapshot", "restart", "replace", "soak",
];

const fn setting(name: &'static str, usual: &'static str, help: &'static str) -> Word {
    Word::whole(name, usual, help).with_role(Role::Setting)
}

fn measure(round: &mut Round) -> Result<()> {
    order_parts(round);
    let mut disk = Disk::default();
    round.measure_reusing(Filled::start, |trial, filled, row| {
        measure_part(trial, filled, &mut disk, row)
    })?;
    for (detail, what) in [
        ("CPU / none", reads::HOT_CPU),
        ("p99.9 / none", reads::TAIL),
    ] {
        round.derive_detail(detail, |row, all| {
            let median = |system: &str| {
                let values = values_beside(row, all, what, |one| one.system == system);
                let values: Vec<f64> = values.collect();
                (!values.is_empty()).then(|| Stats::of(values).median)
            };
            let none = all.iter().find(|one| one.system.ends_with("-none"))?;
            ratio(median(&row.system)?, median(&none.system)?)
        });
    }
    Ok(())
}

/// Sorts the chosen parts, and repeats the short ones. The servers take turns in each pass, so that a change of the
/// machine's speed affects all of them. The tables show passes like rounds.
fn order_parts(round: &mut Round) {
    let passes = round.loads()[0].size_of("passes");
    let chosen = values_of(&round.words, "part");
    let mut ordered = Vec::new();
    for part in PARTS.map(str::to_owned) {
        let is_short = part == "hot" || part == "cold";
        if chosen.contains(&part) {
            ordered.extend(vec![part; if is_short { passes } else { 1 }]);
        }
    }
    round.set_values("part", ordered);
}

fn measure_part(
    trial: Trial<'_>,
    filled: &mut Filled,
    disk: &mut Disk,
    row: &mut Row,
) -> Result<()> {
    let part = trial.load.text_of("part");
    // Each pass needs new random keys, because the keys that earlier passes have read are hot now.
    filled.parts += 1;
    let seed = trial.seed.wrapping_add(filled.parts << 40);
    let trial = Trial { seed, ..trial };
    if part != "cold" {
        disk.remove_file();
    }
    if part == "restart" && filled.has_store {
        return transfers::restart(trial, filled, row);
    }
    let has_store = filled.has_store;
    let fill = filled.fill;
    let server = filled.server.as_mut();
    let server = server.context("the server is not running")?;
    server.watched(|server| match part {
        "hot" => reads::hot(trial, server, row),
        "cold" => reads::cold(trial, server, has_store, disk, row),
        "soak" => soak::run(trial, server, row),
        _ if !has_store => Ok(()),
        "fill" => writes::fill(trial, server, fill, row),
        "copy" => transfers::copy(trial, server, row),
        "snapshot" => transfers::snapshot(trial, server, disk, row),
        _ => writes::replace(trial, server, row),
    })
}
