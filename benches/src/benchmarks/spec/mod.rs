//! The scenarios of `redis-benchmarks-specification`, read from its files and run by our load generator.
//!
//! All servers run side by side, and take turns within each scenario. Scenarios with the same dataset share the
//! servers until one of them changes the data.

mod measure;
mod memtier;
mod stream;
mod suite;
mod summary;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use dovetail_base::glob::{self, CaseFold};

use self::measure::{Runner, Sample, calibrate, ensure_declared_keys, start_filled};
use self::suite::Test;
use super::common::{CORES, SECONDS};
use crate::experiment::metrics::put_replies;
use crate::parameters::{Parameter, Role, Scenario, parameters, values_of};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, order, progress};
use crate::server::{Deployment, System};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "spec",
    title: "The scenarios of redis-benchmarks-specification",
    text: "Each scenario is read from its file and sent by our load generator, in a closed loop. All servers get the same \
        data and the same requests. A measurement is much shorter than the minutes that the specification asks for, \
        and large datasets are scaled down, so the values are not those of memtier_benchmark.",
    examples: ["suites=FOLDER", "suites=FOLDER group=hash,set --rounds 5"],
    params: parameters![
        SUITES,
        TEST,
        GROUP,
        SECONDS.with_default("0.1").with_role(Role::Setting),
        REPEATS,
        DATASET_MB,
        MEMORY_GB,
        CORES,
    ],
    rounds: 1,
    measure: round,
    summary: Some(summary::of),
    ..Benchmark::DEFAULT
};

const SUITES: Parameter<Option<&str>> = Parameter::new(
    "suites",
    "",
    "the folder of the unpacked package, or its test-suites",
)
.with_role(Role::Setting);
const TEST: Parameter<&str> = Parameter::list("test", "*", "names of scenarios, with * and ?");
const GROUP: Parameter<&str> =
    Parameter::list("group", "*", "command groups, such as string or hash");
const REPEATS: Parameter<u32> = Parameter::new(
            "repeats",
            "1",
            "measurements of each scenario in a round, on the same servers; much faster than further rounds",
        )
        .within(1.0, 1e3)
        .with_role(Role::Setting);
const DATASET_MB: Parameter<u32> = Parameter::new(
    "dataset-mb",
    "16",
    "datasets whose preload has more MB of requests are scaled down; 1M scales none",
)
.with_role(Role::Setting);
const MEMORY_GB: Parameter<u32> = Parameter::new(
    "memory-gb",
    "10",
    "scenarios whose data may need more GB in all servers together are not run",
)
.with_role(Role::Setting);

pub(crate) const CPU: Metric = Metric::lower_is_better("server CPU time per request", Unit::Micros);
pub(crate) const REPLY_BYTES: Metric = Metric::detail("reply", Unit::Bytes);
pub(crate) const DIVISOR: Metric = Metric::detail("dataset divided by", Unit::Number);
pub(crate) const HIT_RATIO: Metric = Metric::detail("hit ratio", Unit::Number);
const THROUGHPUT: Metric = Metric::detail("throughput", Unit::KiloOpsPerSecond).labeled("k ops/s");
const P99: Metric = Metric::detail("p99", Unit::Micros);
const REQUEST_COUNT: Metric = Metric::detail("requests", Unit::Number);

/// The memory that a server is assumed to need for each byte of the preload's requests.
const BYTES_PER_BYTE: f64 = 3.0;

/// In a measurement of fewer seconds of CPU time, a single timer or page fault matters.
const SHORT: f64 = 0.005;

/// A running server for each system, or the reason why there is none.
type Servers = Vec<Result<Deployment, String>>;

/// Runs all selected scenarios. Those with the same dataset share their filled servers if they can.
fn round(round: &mut Round) -> Result<()> {
    ensure!(
        !round.systems.is_empty(),
        "nothing to measure: no server was found"
    );

    let settings = round.scenarios().remove(0);
    let families = families(round, &settings)?;
    let families = missing_part(round, &settings, families);
    let bar = progress(families.iter().map(|(tests, _)| tests.len()).sum());
    let seed = round.seed.wrapping_add(round.number.into());

    for (mut family, systems) in families {
        round.systems = systems;
        let mut servers = Servers::new();
        let mut is_sorted = family.len() == 1;
        while let Some(next) = family.last() {
            if round.deadline.is_some_and(|end| Instant::now() > end) {
                skip(round, &next.name, "no time was left");
                family.pop();
                continue;
            }

            bar.set_message(next.name.clone());
            // The reply to INFO grows with the commands that a server has seen.
            if servers.is_empty()
                || next
                    .load
                    .commands
                    .iter()
                    .any(|command| command.name() == "INFO")
            {
                servers.clear();
                let start = |system| start_filled(&round.testbed, system, &next.dataset, seed);
                let started = round.systems.iter().map(start);
                servers = started
                    .map(|result| result.map_err(|error| error.to_string()))
                    .collect();
            }

            if !is_sorted {
                is_sorted = true;
                family.sort_by_cached_key(|test| rank(test, &servers));
            }
            if let Some(test) = family.pop()
                && !run_test(round, &settings, &test, &servers)
            {
                servers.clear();
            }
            round.commit()?;
            bar.inc(1);
        }
    }

    bar.finish_and_clear();
    Ok(())
}

fn scenario_of(test: &Test, settings: &Scenario) -> Scenario {
    let mut names = Scenario::default();
    names.push(TEST.name, &test.name);
    names.push(GROUP.name, &test.group);
    names.and(settings)
}

/// The tests that this job still lacks, in their families. Each family has the systems that lack one of its tests.
fn missing_part(
    round: &mut Round,
    settings: &Scenario,
    mut families: Vec<Vec<Test>>,
) -> Vec<(Vec<Test>, Vec<System>)> {
    round.take_share(&mut families, |tests| {
        (tests[0].name.clone(), tests.len() as u64)
    });

    // The rows get the order in which they are asked for.
    let scenarios = BTreeSet::from_iter(
        families
            .iter()
            .flatten()
            .map(|test| scenario_of(test, settings)),
    );
    let missing = HashMap::<_, _>::from_iter(
        scenarios
            .into_iter()
            .map(|one| (one.clone(), round.missing_systems(&one))),
    );

    let lacking = |test: &Test| &missing[&scenario_of(test, settings)];
    let with_systems = |mut tests: Vec<Test>| {
        tests.retain(|test| !lacking(test).is_empty());
        let mut systems = round.systems.clone();
        systems.retain(|system| tests.iter().any(|test| lacking(test).contains(system)));
        (tests, systems)
    };
    families.into_iter().map(with_systems).collect()
}

/// Records why a scenario has no result. The report splits the remark at its first colon.
fn skip(round: &mut Round, test: &str, reason: &str) {
    round.results.remarks.push(format!("{test}: {reason}"));
}

/// The selected scenarios that can be run, in families with the same dataset.
fn families(round: &mut Round, settings: &Scenario) -> Result<Vec<Vec<Test>>> {
    let folder = settings.text(SUITES);
    ensure!(
        !folder.is_empty(),
        "give suites=FOLDER; `pip install --no-deps --target FOLDER redis-benchmarks-specification==0.3.47` fills it"
    );

    let params = round.params.clone();
    let matches = |pattern: &str, name: &str| {
        glob::matches(pattern.as_bytes(), name.as_bytes(), CaseFold::Sensitive)
    };
    let is_selected = |param, name: &str| {
        let mut patterns = values_of(&params, param).iter();
        patterns.any(|pattern| matches(pattern, name))
    };

    let mut families: Vec<Vec<Test>> = Vec::new();
    let mut selected = Vec::new();
    for (name, path) in suite::files_in(Path::new(folder))? {
        if !is_selected("test", &name) {
            continue;
        }
        let yaml = suite::read_yaml(&path)?;
        if !is_selected("group", suite::group_of(&yaml)) {
            continue;
        }

        selected.push([name.clone(), suite::group_of(&yaml).to_owned()]);
        let test = Test::new(&name, &yaml).and_then(|mut test| {
            let limit = 1e6 * f64::from(settings.get(DATASET_MB));
            let pending = test.dataset.pending_bytes();
            ensure!(
                pending <= limit,
                "its pending entries exceed dataset-mb, and cannot be scaled down"
            );
            test.limit_to(limit);
            let each = BYTES_PER_BYTE * (test.dataset.preload_bytes() + pending);
            let fits =
                each * round.systems.len() as f64 <= 1e9 * f64::from(settings.get(MEMORY_GB));
            ensure!(fits, "its data may need more than memory-gb");
            Ok(test)
        });

        match test {
            Err(error) => skip(round, &name, &format!("{error:#}")),
            Ok(test) => match families
                .iter_mut()
                .find(|family| family[0].dataset == test.dataset)
            {
                Some(family) => family.push(test),
                None => families.push(vec![test]),
            },
        }
    }

    for (index, param) in ["test", "group"].into_iter().enumerate() {
        for pattern in values_of(&params, param) {
            ensure!(
                selected.iter().any(|names| matches(pattern, &names[index])),
                "{param}={pattern} would have no effect: it selects no scenario in {folder} that matches both test and group"
            );
        }
    }
    Ok(families)
}

/// Scenarios of a higher rank run earlier: those that write run last, because the data must be loaded again after them.
fn rank(test: &Test, servers: &Servers) -> bool {
    let writes = |name: String| {
        let mut client = servers.iter().flatten().next()?.client().ok()?;
        let reply = client.call(&["COMMAND", "INFO", &name]).ok()?;
        let flags = reply.elements().first()?.elements().get(2)?.elements();
        Some(flags.iter().any(|flag| flag.text() == "write"))
    };
    let mut names = test.load.commands.iter().map(memtier::Command::name);
    names.all(|name| writes(name) == Some(false))
}

/// Measures a scenario on all servers. Returns whether the next scenario can use them.
fn run_test(round: &mut Round, settings: &Scenario, test: &Test, servers: &Servers) -> bool {
    let seed = round.seed.wrapping_add(round.number.into());
    // Each scenario has its own keys, so that none finds its data in the CPU caches, and its own order of servers.
    let test_seed = xxhash_rust::xxh3::xxh3_64(test.name.as_bytes());
    let order_of = |number| order(servers.len(), number, round.seed ^ test_seed);
    let repeats = settings.get(REPEATS);
    let changes_before = changes(servers);
    let mut runners = Vec::from_iter(servers.iter().map(|server| {
        let server = server.as_ref().map_err(String::clone)?;
        Runner::connect(server, &test.load, seed ^ test_seed).map_err(|error| format!("{error:#}"))
    }));

    let plan = calibrate(
        &test.load,
        settings.get(SECONDS).as_secs_f64(),
        repeats,
        |turns| {
            let order = order_of(round.number).into_iter();
            let samples = order.flat_map(|index| run_turns(&mut runners[index], turns));
            mean_cpu_seconds(&Vec::from_iter(samples))
        },
    );

    let scenario = scenario_of(test, settings);
    let rows = round
        .systems
        .iter()
        .map(|system| Ok(Row::new(&scenario, system)));
    let mut results: Vec<Result<Row, String>> = rows.collect();
    for repeat in 0..plan.repeats {
        for index in order_of(round.number * repeats + repeat) {
            let Ok(row) = &mut results[index] else {
                continue;
            };
            let measured = match &servers[index] {
                // Two INFO commands take a good part of the time of a short measurement.
                Ok(server) if repeat == 0 => with_hit_ratio(server, row, |row| {
                    measure_once(server, &mut runners[index], test, plan.turns, row)
                }),
                Ok(server) => measure_once(server, &mut runners[index], test, plan.turns, row),
                Err(reason) => Err(reason.clone()),
            };
            if let Err(reason) = measured {
                results[index] = Err(reason);
            }
        }
    }

    let is_same_failure = results
        .iter()
        .all(|result| result.is_err() && *result == results[0]);
    let mut has_failed = false;
    for (index, result) in results.into_iter().enumerate() {
        has_failed |= result.is_err() && servers[index].is_ok();
        match result {
            Ok(row) => round.results.rows.push(row),
            Err(reason) if is_same_failure => skip(round, &test.name, &reason),
            Err(reason) => {
                let reason = format!("{}: {reason}", round.systems[index].name);
                skip(round, &test.name, &reason);
            }
        }
    }

    let is_unchanged = changes_before.is_some() && changes_before == changes(servers);
    is_unchanged && !has_failed && !test.load.commands.iter().any(is_admin)
}

/// Runs `turns` of a load. After an error, the runner is replaced by the reason, and sends nothing more.
fn run_turns(runner: &mut Result<Runner<'_>, String>, turns: u64) -> Result<Sample, String> {
    let running = runner.as_mut().map_err(|reason| reason.clone())?;
    let sample = running
        .run_turns(turns)
        .map_err(|error| format!("{error:#}"));
    sample.inspect_err(|reason| *runner = Err(reason.clone()))
}

/// The mean CPU time of server and load generator together. Infinite without samples.
fn mean_cpu_seconds(samples: &[Sample]) -> f64 {
    if samples.is_empty() {
        return f64::INFINITY;
    }
    let seconds = samples
        .iter()
        .map(|sample| sample.cpu + sample.recorder.busy.as_secs_f64());
    seconds.sum::<f64>() / samples.len() as f64
}

/// Measures a scenario once on one server, and adds the result to `row`.
fn measure_once(
    server: &Deployment,
    runner: &mut Result<Runner<'_>, String>,
    test: &Test,
    turns: u64,
    row: &mut Row,
) -> Result<(), String> {
    let sample = run_turns(runner, turns)?;
    put_sample(row, test, turns, &sample);
    check_loaded_file(server, test, &sample).map_err(|error| error.to_string())
}

/// Runs `measure`, and adds the hit ratio of the server during that time to `row`.
fn with_hit_ratio(
    server: &Deployment,
    row: &mut Row,
    measure: impl FnOnce(&mut Row) -> Result<(), String>,
) -> Result<(), String> {
    let before = lookups(server);
    measure(row)?;
    if let Some(before) = before
        && let Some(after) = lookups(server)
    {
        row.put(HIT_RATIO, (after.0 - before.0) / (after.1 - before.1));
    }
    Ok(())
}

fn is_admin(command: &memtier::Command) -> bool {
    ["CONFIG", "DEBUG", "SAVE"].contains(&command.name().as_str())
}

/// Fails if a load that reads an RDB file has not brought its keys back.
fn check_loaded_file(server: &Deployment, test: &Test, sample: &Sample) -> Result<()> {
    if test.dataset.is_in_file && sample.recorder.counts.errors == 0 {
        ensure_declared_keys(&mut server.client()?, &test.dataset)?;
    }
    Ok(())
}

/// How many changes each server has made to its data; `None` if one does not tell.
fn changes(servers: &Servers) -> Option<Vec<u64>> {
    let count = |server: &Deployment| {
        let info = server.client()?.info("persistence")?;
        info.integer("rdb_changes_since_last_save")
    };
    servers
        .iter()
        .flatten()
        .map(|server| count(server).ok())
        .collect()
}

/// How many reads of a server have found their key, and how many there were.
fn lookups(server: &Deployment) -> Option<(f64, f64)> {
    let info = server.client().ok()?.info("stats").ok()?;
    let hits = info.integer("keyspace_hits").ok()?;
    let misses = info.integer("keyspace_misses").ok()?;
    Some((hits as f64, (hits + misses) as f64))
}

/// Adds a sample to the row, with notes on anything that makes it less reliable.
fn put_sample(row: &mut Row, test: &Test, turns: u64, sample: &Sample) {
    let outcome = &sample.recorder;
    let requests = outcome.requests as f64;
    row.put(CPU, 1e6 * sample.cpu / requests);
    row.put(THROUGHPUT, outcome.per_second() / 1e3);
    row.put(P99, outcome.latencies().percentiles().p99);
    row.put(REQUEST_COUNT, requests);
    row.put(REPLY_BYTES, outcome.counts.bytes as f64 / requests);
    row.put(DIVISOR, test.divisor as f64);
    put_replies(row, &outcome.counts);

    if turns < test.load.connections {
        row.note("the requests are so slow that only some of the connections sent any");
    }
    if sample.cpu < SHORT {
        row.note("less than 5 ms of CPU time were measured");
    }
    let seconds = outcome.elapsed.as_secs_f64();
    if test
        .load
        .shortest_ttl()
        .is_some_and(|ttl| (seconds..=60.0).contains(&ttl))
    {
        row.note("its TTLs elapse in the specified time, but not in this measurement");
    }
    if test.is_for_io_threads {
        row.note("the specification runs it only with I/O threads");
    }
}
