//! The parameters and the loads that several benchmarks share.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail};

use super::requests::DISTRIBUTION;
use crate::load::{
    CHANNEL, Client, Endpoint, Generator, KeyStream, Limit, Outcome, ReplyCounts, Requests, SET,
    SUBSCRIBERS, Source, Times, Traffic, ValueSizes, WARM_UP, Workload, Ycsb,
};
use crate::measure::Usage;
use crate::parameters::{Parameter, Parameters, Role, Scenario, values_of};
use crate::record::row::{ALL_MISSED, GENERATOR_BOUND};
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::ack;
use std::time::Duration;

const PER_WAKEUP: Metric = Metric::detail("ops/wakeup", Unit::Number);
const CLIENT_CPU: Metric = Metric::detail("client CPU", Unit::Micros);
const USER_CPU: Metric = Metric::detail("user CPU", Unit::Micros);
const SYSTEM_CPU: Metric = Metric::detail("system CPU", Unit::Micros);
const SPLIT_MARGIN: Metric = Metric::detail("user/system +/-", Unit::Micros);
const MAIN_THREAD_CPU: Metric = Metric::detail("main thread CPU", Unit::Micros);
const OTHER_THREADS_CPU: Metric = Metric::detail("other threads CPU", Unit::Micros);
const CHILDREN_CPU: Metric = Metric::detail("children CPU", Unit::Micros);
const NIL_REPLIES: Metric = Metric::total("nil replies", Unit::Number);
const ERRORS: Metric = Metric::total("errors", Unit::Number);

pub(crate) const WORKLOAD: Parameter<&str> = Parameter::new(
    "workload",
    "get",
    "a name such as get or ycsb-a, a mix such as get:80+set:20, a command, or a file with MONITOR output",
);
pub(crate) const CLIENTS: Parameter<usize> =
    Parameter::new("clients", "50", "connections").within(1.0, 1e5);
pub(crate) const PIPELINE: Parameter<usize> = Parameter::new(
    "pipeline",
    "1",
    "pipeline depth: requests in flight per connection",
)
.within(1.0, 1e4);
pub(crate) const BYTES: Parameter<usize> = Parameter::new("bytes", "16", "value size in bytes")
    .within(0.0, 5e8)
    .with_role(Role::Data);
/// For benchmarks that read it with [`ValueSizes::of`].
pub(crate) const BYTES_OR_RANGE: Parameter<&str> = Parameter::new(
    "bytes",
    "16",
    "value size in bytes, or a range of sizes such as 100..4k",
)
.ranges_within(0.0, 5e8)
.with_role(Role::Data);
pub(crate) const KEYS: Parameter<u32> =
    Parameter::new("keys", "1M", "number of keys").with_role(Role::Data);
pub(crate) const SECONDS: Parameter<Duration> =
    Parameter::new("seconds", "1", "duration of a measurement").within(0.001, 1e6);
pub(crate) const RATE: Parameter<u32> = Parameter::new("rate", "60k", "SETs per second");
pub(crate) const SYSCALLS: Parameter<bool> = Parameter::switch(
    "syscalls",
    "count system calls, in a separate run of the first round",
);
pub(crate) const CORES: Parameter<&str> = Parameter::new(
    "cores",
    "separate",
    "CPU pinning of server and load generator",
)
.one_of(|| vec!["separate", "shared", "free"])
.with_role(Role::Setting);

/// Shares of a core: a process counts as saturated above `SATURATED`, and as not saturated below `NOT_SATURATED`.
const SATURATED: f64 = 0.95;
const NOT_SATURATED: f64 = 0.90;

/// Writes `keys` strings whose lengths follow the parameter `bytes`. Returns the client that has written them.
pub(super) fn fill_strings(
    trial: Trial<'_>,
    server: impl Into<Endpoint>,
    keys: u32,
) -> Result<Client> {
    let mut client = Client::connect(server)?;
    client.repeat_command(keys, SET, ValueSizes::of(trial.scenario))?;
    Ok(client)
}

/// Makes SET requests that overwrite the keys of [`fill_strings`], `depth` in each batch.
pub(super) fn sets(trial: Trial<'_>, keys: u32, depth: usize) -> Result<Requests> {
    Requests::of_command(SET, ValueSizes::of(trial.scenario), depth, keys, trial.seed)
}

/// A generator of SETs, configured by the parameters `clients`, `pipeline` and `keys`.
pub(super) fn set_generator(trial: Trial<'_>, addr: SocketAddr) -> Result<Generator> {
    let scenario = trial.scenario;
    let requests = sets(trial, scenario.get(KEYS), scenario.get(PIPELINE))?;
    Generator::connect(addr, scenario.get(CLIENTS), requests)
}

/// Parses the parameter `workload` of a measurement.
pub(super) fn workload(trial: Trial<'_>) -> Result<Workload> {
    Workload::parse(trial.get(WORKLOAD), ValueSizes::of(trial.scenario))
}

/// The requests of a workload, configured by the parameters `pipeline`, `keys` and `distribution`.
pub(super) fn requests_of(trial: Trial<'_>, workload: &Workload) -> Result<Requests> {
    let scenario = trial.scenario;
    let seed = trial.seed;
    let given = scenario.get(DISTRIBUTION).parse()?;
    let distribution = workload.distribution.unwrap_or(given);
    let keys = KeyStream::new(distribution, scenario.get(KEYS), seed);
    let mix = &workload.mix;
    let depth = scenario.get(PIPELINE);
    Ok(Requests::new(mix, workload.order, depth, keys, seed))
}

/// Writes data that a workload needs before its load starts.
pub(super) fn preload(
    scenario: &Scenario,
    server: impl Into<Endpoint>,
    data: &(String, Times),
) -> Result<()> {
    let (command, times) = data;
    let mut client = Client::connect(server)?;
    let times = times.with_keys(scenario.get(KEYS));
    client.repeat_command(times, command, ValueSizes::of(scenario))
}

/// Connects the clients of a workload, and lets them warm up.
pub(super) fn warm_generator(
    trial: Trial<'_>,
    addr: impl Into<Endpoint>,
    workload: &Workload,
    clients: usize,
) -> Result<Generator> {
    let mut generator = generator(trial, addr, workload, clients)?;
    let measured = trial.scenario.find(SECONDS);
    generator.run_until(Limit::Time(WARM_UP.min(measured.unwrap_or(WARM_UP))))?;
    Ok(generator)
}

/// Connects the clients of a workload.
pub(super) fn generator(
    trial: Trial<'_>,
    addr: impl Into<Endpoint>,
    workload: &Workload,
    clients: usize,
) -> Result<Generator> {
    let clients = if workload.has_subscribers {
        1 + SUBSCRIBERS
    } else {
        clients
    };
    let source = match workload.traffic {
        Traffic::Mix => requests_of(trial, workload)?.into(),
        Traffic::Ycsb(core) => Source::Ycsb(Ycsb::new(core, trial.get(KEYS), trial.seed).into()),
        Traffic::Recorded(_) => bail!("this benchmark cannot replay a recording"),
    };

    let mut generator = Generator::connect(addr, clients, source)?;
    generator.waits = ack::waits(trial.system);
    if workload.has_subscribers {
        generator.subscribe(CHANNEL)?;
    }
    Ok(generator)
}

/// Adds the details of a closed-loop run to the row. `usage` is what the server used during the run. Returns the
/// server's CPU time per request in microseconds.
pub(super) fn put_outcome(trial: Trial<'_>, row: &mut Row, outcome: &Outcome, usage: Usage) -> f64 {
    let requests = outcome.requests as f64;
    let seconds = outcome.elapsed.as_secs_f64();
    let cpu_us = 1e6 * usage.cpu / requests;
    let generator_s = outcome.generator_cpu_ns as f64 / 1e9;

    row.latency_details(outcome.latencies.percentiles());
    put_cpu_parts(row, usage, requests);
    row.put(PER_WAKEUP, requests / usage.sleeps);
    row.put(CLIENT_CPU, 1e6 * generator_s / requests);

    put_replies(row, &outcome.counts);
    if is_generator_bound(trial, generator_s, usage, seconds) && !trial.testbed.pinning.is_shared()
    {
        row.note(GENERATOR_BOUND);
    }
    cpu_us
}

/// Adds the parts of the server's CPU time per request: by mode, and by who has used it.
fn put_cpu_parts(row: &mut Row, usage: Usage, requests: f64) {
    let us_each = |seconds: f64| 1e6 * seconds.clamp(0.0, f64::MAX) / requests;
    if let Some(split) = usage.split() {
        row.put(USER_CPU, us_each(split.user));
        row.put(SYSTEM_CPU, us_each(split.system));
        row.put(SPLIT_MARGIN, us_each(split.margin));
    } else if usage.user.is_finite() {
        row.note("a round was too short to split user and system time");
    }

    let other_threads = usage.cpu - usage.main_thread - usage.children;
    row.put(MAIN_THREAD_CPU, us_each(usage.main_thread));
    row.put(OTHER_THREADS_CPU, us_each(other_threads));
    row.put(CHILDREN_CPU, us_each(usage.children));
}

/// Whether the generator was saturated during a run of `seconds`, while the server may have had room for more.
pub(super) fn is_generator_bound(
    trial: Trial<'_>,
    generator_s: f64,
    usage: Usage,
    seconds: f64,
) -> bool {
    let may_have_room = usage.cpu / seconds < NOT_SATURATED || !trial.system.is_one_process();
    generator_s / seconds > SATURATED && may_have_room
}

/// Adds the numbers of error replies and of nil replies to the row.
pub(super) fn put_replies(row: &mut Row, counts: &ReplyCounts) {
    put_errors(row, counts);
    row.put(NIL_REPLIES, (counts.nils > 0).then_some(counts.nils as f64));
}

/// Notes if a workload reads values and has found none. A miss is cheaper than a hit, so the results would mislead.
pub(super) fn put_misses(row: &mut Row, workload: &Workload, counts: &ReplyCounts) {
    if workload.has_gets() && counts.nils > 0 && counts.strings == 0 {
        row.note(ALL_MISSED);
    }
}

/// If the server has replied with errors, adds their number to the row and marks the row as invalid.
pub(super) fn put_errors(row: &mut Row, counts: &ReplyCounts) {
    if let Some(first) = &counts.first_error {
        row.put(ERRORS, counts.errors as f64);
        row.invalidate(format!("the server replied {first}"));
    }
}

pub(super) fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// The row of `table` whose name is the value of the parameter `param`.
pub(super) fn chosen<T>(
    trial: Trial<'_>,
    param: Parameter<&str>,
    table: &'static [(&str, T)],
) -> Result<&'static T> {
    let name = trial.get(param);
    let row = table.iter().find(|row| row.0 == name);
    Ok(&row
        .with_context(|| format!("unknown {} '{name}'", param.name))?
        .1)
}

/// Returns the bytes per item: `after` minus `before`, divided by `count`. `None` if a reading is missing.
pub(super) fn growth_of_each(
    before: impl Into<Option<u64>>,
    after: impl Into<Option<u64>>,
    count: u32,
) -> Option<f64> {
    Some(after.into()?.saturating_sub(before.into()?) as f64 / f64::from(count))
}

/// The `metric` of each row that has the same load as `row` and that `is_wanted` accepts.
pub(super) fn values_beside<'a>(
    row: &'a Row,
    all: &'a [Row],
    metric: Metric,
    is_wanted: impl Fn(&Row) -> bool + 'a,
) -> impl Iterator<Item = f64> + 'a {
    let is_beside = move |other: &&Row| other.scenario == row.scenario && is_wanted(other);
    let others = all.iter().filter(is_beside);
    others.filter_map(move |other| other.get(metric))
}

/// The workload that `param=value` needs to have an effect, if `params` have none that uses it.
pub(super) fn need_of_workloads(params: &Parameters, param: &str, value: &str) -> Option<String> {
    let workloads = WORKLOAD.all_in(params);
    let is_obeyed = |workload: &&str| {
        let mut pairs = vec![format!("{param}={value}"), format!("workload={workload}")];
        for other in ["preload", "speed"] {
            let first = values_of(params, other).first();
            pairs.extend(first.map(|value| format!("{other}={value}")));
        }
        crate::load::workload::obeys(&Scenario::from(pairs), param)
    };
    let is_used = param == WORKLOAD.name || workloads.iter().any(is_obeyed);
    (!is_used).then(|| {
        format!(
            "a workload that uses it, unlike {}",
            workloads.join(" and ")
        )
    })
}
