//! The parameters and the loads that several benchmarks share.

use std::net::SocketAddr;

use anyhow::Result;

use crate::load::client::{Client, SET};
use crate::load::generator::{Generator, Outcome};
use crate::load::keys::{Distribution, KeyStream};
use crate::load::replies::ReplyCounts;
use crate::load::request::Requests;
use crate::load::workload::{CHANNEL, SUBSCRIBERS, Times, Workload};
use crate::measure::process::Usage;
use crate::record::row::{Row, Shown};
use crate::round::Trial;
use crate::server::process::Server;
use crate::words::{Role, Word};

pub(super) const WORKLOAD: Word = Word::text(
    "workload",
    "get",
    "a name, a mix such as get:80+set:20, a command, or a recording",
);
pub(super) const CLIENTS: Word = Word::whole("clients", "50", "connections").within(1.0, 1e5);
pub(super) const PIPELINE: Word = Word::whole(
    "pipeline",
    "1",
    "requests that a client sends before it waits for the replies",
)
.within(1.0, 1e4);
pub(super) const BYTES: Word = Word::whole("bytes", "16", "bytes of a value")
    .within(0.0, 5e8)
    .with_role(Role::Data);
pub(super) const KEYS: Word =
    Word::whole("keys", "1M", "keys of the dataset").with_role(Role::Data);
pub(super) const SECONDS: Word =
    Word::text("seconds", "1", "length of a measurement").within(0.001, 1e6);
pub(super) const RATE: Word = Word::whole("rate", "60k", "SETs per second");
pub(super) const SYSCALLS: Word = Word::switch(
    "syscalls",
    "count system calls, in a separate run of the first round",
);
pub(super) const PROGRAM: Word =
    Word::text("program", "redis-benchmark", "the path of redis-benchmark")
        .with_role(Role::Setting);
pub(super) const CORES: Word = Word::text("cores", "apart", "where servers and clients run")
    .one_of(|| vec!["apart", "shared", "free"])
    .with_role(Role::Setting);

/// A process counts as saturated above the first share of a core, and as not saturated below the second.
const SATURATED: f64 = 0.95;
const NOT_SATURATED: f64 = 0.90;

/// Writes `keys` strings whose length is the parameter `bytes`. Returns the client that has written them.
pub(super) fn fill_strings(trial: Trial<'_>, server: &Server, keys: u32) -> Result<Client> {
    let mut client = server.client()?;
    client.repeat_command(keys, SET, trial.load.size_of("bytes"))?;
    Ok(client)
}

/// Makes SET requests that overwrite the keys of [`fill_strings`], `depth` in each batch.
pub(super) fn sets(trial: Trial<'_>, keys: u32, depth: usize) -> Result<Requests> {
    Requests::of_command(SET, trial.load.size_of("bytes"), depth, keys, trial.seed)
}

/// A generator of SETs, configured by the parameters `clients`, `pipeline` and `keys`.
pub(super) fn set_generator(trial: Trial<'_>, addr: SocketAddr) -> Result<Generator> {
    let requests = sets(
        trial,
        trial.load.whole_of("keys"),
        trial.load.size_of("pipeline"),
    )?;
    Generator::connect(addr, trial.load.size_of("clients"), requests)
}

/// Parses the parameter `workload` of a measurement.
pub(super) fn workload(trial: Trial<'_>) -> Result<Workload> {
    Workload::parse(trial.load.text_of("workload"), trial.load.size_of("bytes"))
}

/// The requests of a workload, configured by the parameters `pipeline`, `keys` and `distribution`.
pub(super) fn requests_of(trial: Trial<'_>, workload: &Workload) -> Result<Requests> {
    let given = trial
        .load
        .given("distribution")
        .map_or(Ok(Distribution::Uniform), str::parse);
    let distribution = workload
        .distribution
        .unwrap_or(given.map_err(anyhow::Error::msg)?);
    let keys = KeyStream::new(distribution, trial.load.whole_of("keys"), trial.seed);
    Ok(Requests::new(
        &workload.mix,
        workload.order,
        trial.load.size_of("pipeline"),
        keys,
        trial.seed,
    ))
}

/// Writes data that a workload needs before its load starts.
pub(super) fn preload(
    trial: Trial<'_>,
    server: &Server,
    (command, times): &(String, Times),
) -> Result<()> {
    let times = times.with_keys(trial.load.whole_of("keys"));
    server
        .client()?
        .repeat_command(times, command, trial.load.size_of("bytes"))
}

/// Connects the clients of a workload, and lets them warm up.
pub(super) fn warm_generator(
    trial: Trial<'_>,
    addr: SocketAddr,
    workload: &Workload,
    clients: usize,
) -> Result<Generator> {
    let clients = if workload.has_subscribers {
        1 + SUBSCRIBERS
    } else {
        clients
    };
    let mut generator = Generator::connect(addr, clients, requests_of(trial, workload)?)?;
    if workload.has_subscribers {
        generator.subscribe(CHANNEL)?;
    }
    generator.run_until(workload.warm_up)?;
    Ok(generator)
}

/// Adds the details of a closed-loop run to the row. `usage` is what the server used during the run. Returns the
/// server's CPU time per request in microseconds.
pub(super) fn put_outcome(trial: Trial<'_>, row: &mut Row, outcome: &Outcome, usage: Usage) -> f64 {
    let (requests, seconds) = (outcome.requests as f64, outcome.elapsed.as_secs_f64());
    let (cpu_us, generator_s) = (
        1e6 * usage.cpu / requests,
        outcome.generator_cpu_ns as f64 / 1e9,
    );
    row.latency_details("", outcome.latencies.percentiles());
    row.detail("user us", cpu_us * usage.user / (usage.user + usage.system));
    row.detail(
        "system us",
        cpu_us * usage.system / (usage.user + usage.system),
    );
    row.detail("per sleep", requests / usage.sleeps);
    row.detail("client us", 1e6 * generator_s / requests);
    put_errors(row, &outcome.counts);
    row.put(
        Shown::Sum,
        "nils",
        (outcome.counts.nils > 0).then_some(outcome.counts.nils as f64),
    );
    let is_bound = generator_s / seconds > SATURATED && usage.cpu / seconds < NOT_SATURATED;
    if is_bound && !trial.stage.pinning.is_shared() {
        row.note("generator-bound");
    }
    cpu_us
}

/// If the server has replied with errors, adds their number to the row and marks the row as invalid.
pub(super) fn put_errors(row: &mut Row, counts: &ReplyCounts) {
    if let Some(first) = &counts.first_error {
        row.put(Shown::Sum, "errors", counts.errors as f64);
        row.note(format!("INVALID: {first}"));
    }
}

/// Returns the bytes per item: `after` minus `before`, divided by `count`. `None` if a reading is missing.
pub(super) fn growth_of_each(
    before: impl Into<Option<u64>>,
    after: impl Into<Option<u64>>,
    count: u32,
) -> Option<f64> {
    Some(after.into()?.saturating_sub(before.into()?) as f64 / f64::from(count))
}

/// The figure `what` from the row with the same system and load as `row`, but with the parameter `word` set to
/// `value`.
pub(super) fn value_with(
    row: &Row,
    all: &[Row],
    (word, value): (&str, &str),
    what: &str,
) -> Option<f64> {
    let rest = |row: &Row| row.load.only(|other| other != word);
    let mut others = all
        .iter()
        .filter(|other| other.system == row.system && rest(other) == rest(row));
    others
        .find(|other| other.load.text_of(word) == value)?
        .value_of(what)
}

/// The figure `what` of each row that has the same load as `row` and that `is_wanted` accepts.
pub(super) fn values_beside<'a>(
    row: &'a Row,
    all: &'a [Row],
    what: &'a str,
    is_wanted: impl Fn(&Row) -> bool + 'a,
) -> impl Iterator<Item = f64> + 'a {
    let others = all
        .iter()
        .filter(move |other| other.load == row.load && is_wanted(other));
    others.filter_map(move |other| other.value_of(what))
}
