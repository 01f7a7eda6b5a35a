//! The comparison `eviction`: policies in real servers, all with the same `maxmemory` and at the same request rate.
//!
//! A new server is started for each measurement. A server that the user has started is emptied instead.

mod application;
mod family_table;
mod load;
mod recorded;
mod screen;
mod setup;

use std::collections::HashMap;
use std::net::ToSocketAddrs as _;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_backends::eviction::POLICIES;
use dovetail_seam::eviction::{NO_EVICTION, Scope, maxmemory_policies};

use self::application::{Application, CacheDatabase, OtherKeys, Step, Ttls};
use self::load::{Answered, CacheLoad};
pub(crate) use self::recorded::Family;
pub(crate) use self::setup::{POLICY_OF_DATABASES, Setup};
use super::common::{CORES, PIPELINE, megabytes, values_beside};
use super::miss_ratio::loaded::selection;
use super::miss_ratio::replay::{Policy, Settings};
use super::miss_ratio::{
    COLUMNS, FORMAT, HEADER, SEPARATOR, SKEW, TIME_UNIT, TRACE, TRACE_KEYS, TRACE_REQUESTS, TRACES,
    WARM_UP, need_of_traces, warm_up_of,
};
use crate::experiment::metrics::put_errors;
use crate::experiment::replay;
use crate::load::{Client, Endpoint};
use crate::measure::{IntervalLog, Process};
use crate::parameters::{
    Only, Parameter, Parameters, Role, Scenario, owned, parameters, values_of,
};
use crate::plugins;
use crate::record::row::ALL_MISSED;
use crate::record::{Metric, Row, Unit, add_new, distinct};
use crate::round::{Benchmark, Outline, Round, Trial};
use crate::server::{Counters, Kind, Lease, System, TAKEOVER};
use crate::sweep::{self, Variant};
use crate::trace::Trace;

pub(crate) const NAME: &str = "eviction";

const WORKLOAD: Parameter<Option<&str>> = Parameter::new(
    "workload",
    "",
    "a file from `dovetail-bench record` or from MONITOR, replayed instead of the built-in load",
)
.with_role(Role::Setting)
.private("FILE");

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: NAME,
    title: "Which eviction policy for which need",
    text: "A client reads cache entries, and stores each one that it misses. It also has permanent keys, which it cannot \
        recompute. All servers get the same request rate and the same maxmemory.",
    examples: ["", "workload=app.txt 'evictable=page:*'"],
    params: parameters![
        POLICY,
        WORKLOAD.instead_of(TRACE),
        EVICTABLE.only_beside(WORKLOAD),
        TRACE,
        SHARE,
        LIMIT,
    ],
    shared: &[parameters![
        WITH_TTL.only_without(WORKLOAD),
        TTLS.only_without(WORKLOAD),
        PERMANENT.only_without(WORKLOAD),
        BYTES.only_without(WORKLOAD),
        PIPELINE.with_default("16"),
        RATE,
        GETS_MAX,
        LIVE,
        FLUSH.only_beside(LIVE),
        WARM_UP.only_without(WORKLOAD),
        TRACES.only_without(WORKLOAD),
        FORMAT.only_without(WORKLOAD),
        COLUMNS.only_without(WORKLOAD),
        SEPARATOR.only_without(WORKLOAD),
        HEADER.only_without(WORKLOAD),
        TIME_UNIT.only_without(WORKLOAD),
        TRACE_KEYS,
        SKEW,
        TRACE_REQUESTS.only_without(WORKLOAD),
        CORES,
    ]],
    rounds: 6,
    measure: round,
    servers: "server=dovetail",
    directives: &[("maxmemory-policy", Only::Never)],
    need: need_of_traces,
    screen: Some(|section| Some(replay::with_warnings(section, screen::screen(section)?))),
    expected_seconds: Some(expected_seconds),
    ..Benchmark::DEFAULT
};

const POLICY: Parameter<&str> = Parameter::list(
    "policy",
    "",
    "values of maxmemory-policy, with or without allkeys-, or all; default: six classic ones, three modern ones, and yours",
)
.checked_by(|text| match text {
    "all" => Ok(text.to_owned()),
    _ if is_directive_value(text) => checked_policy(text, ""),
    _ => checked_policy(text, Scope::AllKeys.prefix()),
});
const SHARE: Parameter<Option<f64>> = Parameter::new(
            "share",
            "",
            "the cache entries that fit into maxmemory beside the permanent keys, in percent; default: 10, or 30 of a recording",
        )
        .percent_within(0.0001, 1e4);
const LIMIT: Parameter<Option<u64>> = Parameter::new("maxmemory", "", "the memory limit in bytes")
    .within(1.0, 1e13)
    .instead_of(SHARE);
pub(crate) const WITH_TTL: Parameter<u32> = Parameter::new(
    "with-ttl",
    "100",
    "the cache entries that are written with a TTL, in percent",
)
.within(0.0, 100.0);
const TTLS: Parameter<Ttls> = Parameter::new(
    "ttls",
    "different",
    "whether those TTLs are from one to seven days, or all one day",
);
const PERMANENT: Parameter<f64> = Parameter::new(
    "permanent",
    "2",
    "keys without a TTL that are written once, per 100 cache entries",
)
.percent_within(0.0, 100.0);
const BYTES: Parameter<Option<u32>> = Parameter::new(
    "bytes",
    "",
    "one size for all values; default: the sizes of the trace, or 1k if it has none",
)
.within(0.0, 5e8)
.with_role(Role::Data);
const RATE: Parameter<Option<u32>> = Parameter::new(
    "rate",
    "",
    "requests per second; default: 90 % of the slowest server's throughput",
);
const GETS_MAX: Parameter<Option<u32>> = Parameter::new(
    "gets",
    "",
    "the most requests to replay; default: 1M of a trace, 60k of a recording",
)
.with_role(Role::Setting);
const LIVE: Parameter<&str> = Parameter::list(
    "live",
    "",
    "running servers, as [NAME=]HOST:PORT; they need flush=yes",
);
const FLUSH: Parameter<bool> = Parameter::switch(
    "flush",
    "allow deleting all keys of the running servers, and changing their settings",
);

pub(crate) const EVICTABLE: Parameter<Option<&str>> = Parameter::patterns(
    "evictable",
    "the keys of the recording that may be lost, as patterns such as 'page:*'; without it, there is no advice to evict",
)
.private("PATTERN");

/// The labels of the results.
pub(crate) const MISSES: Metric = Metric::detail("misses", Unit::Percent).labeled("misses, %");
pub(crate) const HIT_RATIO: Metric = Metric::higher_is_better("hit ratio", Unit::Percent);
pub(crate) const LOST: Metric = Metric::highest("permanent keys lost", Unit::Number);
pub(crate) const PERMANENT_KEYS: Metric = Metric::detail("permanent keys", Unit::Number);
/// The note of a row whose setup can evict only cache entries.
pub(crate) const PROTECTS: &str = "cannot evict the other keys";
/// The notes that say what the other keys are like. Without one of them, they have no TTL.
pub(crate) const NO_OTHER_KEYS: &str = "all keys may be evicted";
pub(crate) const OTHERS_WITH_TTL: &str = "some of the other keys have a TTL";
pub(crate) const UNSEEN_KEYS: &str = "not all keys are known";
/// The note of a row whose cache entries have a database for themselves already.
pub(crate) const OWN_DATABASE: &str = "the cache has its own database";
/// The note of a row whose database may hold other keys too, which the recording lacks.
pub(crate) const UNCHECKED_DATABASE: &str = "only a sample of the cache's database is known";
/// The beginning of the note of a row whose misses are no basis for a ranking.
pub(crate) const TOO_SHORT: &str = "The replay is too short to rank the policies";
pub(crate) const CPU: Metric = Metric::lower_is_better(
    "server CPU time per request, including refills",
    Unit::Micros,
);
pub(crate) const MAXMEMORY: Metric = Metric::detail("maxmemory", Unit::Number);
pub(crate) const REFUSED: Metric =
    Metric::detail("refused writes", Unit::Percent).labeled("refused writes, %");
pub(crate) const EVICTED_WITH_TTL: Metric = Metric::detail("evicted with TTL", Unit::Number);
pub(crate) const EVICTED_WITHOUT_TTL: Metric = Metric::detail("evicted without TTL", Unit::Number);
pub(crate) const KEYS_AT_END: Metric = Metric::detail("keys", Unit::Number);

/// The policies that are compared by default: the six strategies of the notes, and modern algorithms with both scopes.
#[rustfmt::skip]
const CLASSIC: [&str; 6] = [NO_EVICTION, "volatile-ttl", "volatile-random", "allkeys-random", "volatile-lru", "allkeys-lru"];
const MODERN: [&str; 3] = ["sieve", "s3fifo", "wtinylfu"];
/// Without cache entries, only the scope of a policy matters.
const SCOPES: [&str; 3] = [NO_EVICTION, "volatile-lru", "allkeys-lru"];

/// The defaults of the parameter `share`. A recording is short, so it has seen only the more popular keys.
const TRACE_SHARE: f64 = 10.0;
const RECORDING_SHARE: f64 = 30.0;
/// The default of the parameter `gets` for a trace.
const TRACE_GETS: u32 = 1_000_000;
/// The most requests of the preparatory run that measures how many a server can answer per second.
const TRIAL_REQUESTS: usize = 100_000;

/// The request rate for all servers, as a share of the slowest server's speed.
const RATE_SHARE: f64 = 0.9;

/// The labels of the preparatory measurements: `used_memory` without the cache entries, its growth when they are
/// written, and requests per second.
const FIXED: Metric = Metric::detail("fixed", Unit::Number);
const GROWTH: Metric = Metric::detail("growth", Unit::Number);
const SPEED: Metric = Metric::detail("speed", Unit::Number);
const PER_KEY: Metric = Metric::detail("memory per key", Unit::Bytes).labeled("B/key");
const ABOVE_PEERS: Metric = Metric::detail("points above best peer", Unit::Number);
const EVICTED: Metric = Metric::detail("evicted", Unit::Number);
const USED: Metric = Metric::detail("used", Unit::Megabytes);
const THROUGHPUT: Metric = Metric::detail("throughput", Unit::KiloOpsPerSecond).labeled("k ops/s");

/// Measures in three passes: the memory that the keys need without a limit, the highest rate of
/// each server, and then each policy, with one `maxmemory` and rate for all.
fn round(round: &mut Round) -> Result<()> {
    let live = running_servers(round)?;
    let traces = load_reads(round)?;
    let trace_of = |scenario: &Scenario| {
        traces
            .iter()
            .find(|trace| trace.name() == scenario.get(TRACE))
    };
    let mut applications = HashMap::new();
    for scenario in round.scenarios() {
        let application = match trace_of(&scenario) {
            Some(trace) => Application::of_trace(trace, &scenario)?,
            None => recorded::application(&scenario)?,
        };
        applications.insert(scenario, application);
    }

    let first = &applications[&round.scenarios()[0]];
    put_recording(round, first);
    round.systems.extend(live);
    let contenders = contenders_for(round, first)?;

    let systems = contenders.iter().map(|one| one.system.clone()).collect();
    let servers = std::mem::replace(&mut round.systems, systems);
    round.each_scenario(|round, scenario| {
        let application = &applications[scenario];
        let missing = std::mem::replace(&mut round.systems, servers.clone());
        let (sizes, rate) = calibrate(round, scenario, application)?;
        if sizes.is_empty() {
            return Ok(());
        }

        round.systems = missing;
        round.measure_each(|trial, row| {
            let contender = contenders.iter().find(|one| one.system == *trial.system);
            let contender = contender.context("the system is unknown")?;
            let rate = rate.context("no server's speed could be measured")?;
            let maxmemory = maxmemory(trial, &sizes)?;

            with_cache(trial, |client, process| {
                limit(
                    client,
                    maxmemory,
                    &Setup::of_settings(&trial.system.settings),
                )?;
                measure(trial, client, process, application, rate, row)
            })?;
            row.put(MAXMEMORY, maxmemory);

            let is_same = |other: &Row| other.system == contender.server;
            let size = |name| values_beside(row, &sizes, name, is_same).next();
            if trial.is_first
                && let Some(trace) = trace_of(scenario)
                && let Some((growth, fixed)) = size(GROWTH).zip(size(FIXED))
            {
                simulate(
                    trial,
                    &contender.variant,
                    trace,
                    (maxmemory - fixed) / growth,
                    row,
                )?;
                row.put(PER_KEY, growth / trace.distinct() as f64);
            }
            Ok(())
        })
    })?;

    round.derive(ABOVE_PEERS, |row, all| {
        let is_same_policy_peer = |peer: &Row| {
            peer.kind == Kind::Peer
                && peer.settings.given(POLICY.name) == row.settings.given(POLICY.name)
        };
        Some(
            row.get(HIT_RATIO)?
                - values_beside(row, all, HIT_RATIO, is_same_policy_peer).reduce(f64::max)?,
        )
    });
    Ok(())
}

/// Returns a row with the memory that each server needs without a limit, and the request rate for all of them.
fn calibrate(
    round: &mut Round,
    scenario: &Scenario,
    application: &Application,
) -> Result<(Vec<Row>, Option<f64>)> {
    round.measure_each(|trial, row| {
        with_cache(trial, |client, _| fill(trial, client, application, row))
    })?;
    let sizes = std::mem::take(&mut round.results.rows);
    if sizes.is_empty() || scenario.has(RATE) {
        return Ok((sizes, scenario.get(RATE).map(f64::from)));
    }

    round.measure_each(|trial, row| {
        with_cache(trial, |client, _| {
            limit(
                client,
                maxmemory(trial, &sizes)?,
                &Setup::of_policy("allkeys-lru"),
            )?;
            row.put(SPEED, speed(trial, client, application)?);
            Ok(())
        })
    })?;
    let speeds = round
        .results
        .rows
        .drain(..)
        .filter_map(|row| row.get(SPEED));
    Ok((
        sizes,
        speeds.reduce(f64::min).map(|slowest| RATE_SHARE * slowest),
    ))
}

/// The servers that `live=` names. It fails without the consent to empty them.
fn running_servers(round: &Round) -> Result<Vec<System>> {
    let live = values_of(&round.params, LIVE.name);
    ensure!(
        live.is_empty() || values_of(&round.params, FLUSH.name) == ["yes"],
        "live= {TAKEOVER}. If nothing else uses that server, add flush=yes"
    );
    Ok(live.iter().map(|text| running_server(text)).collect())
}

/// Adds what the screen shows of the recorded server, if the `application` comes from a recording.
fn put_recording(round: &mut Round, application: &Application) {
    if let Some(path) = values_of(&round.params, WORKLOAD.name).first() {
        round.results.recorded_directives = application.directives.clone();
        round.results.private_text = Some(family_table::text(path, &application.families));
    }
}

/// A server with a setup.
struct Contender {
    system: System,
    /// The name of the server without the policy.
    server: String,
    variant: Variant,
}

/// The contenders that the parameters ask for. By default, they include the present setup and those that can be advised.
fn contenders_for(round: &Round, application: &Application) -> Result<Vec<Contender>> {
    let given = values_of(&round.params, POLICY.name);
    let mut policies = match given {
        [] if !application.is_cache() => owned(&SCOPES),
        given => policies(given),
    };
    let known = maxmemory_policies(plugins::backends().eviction_policies());
    let present = Setup::present(&application.directives);
    let present = present.filter(|present| known.contains(&present.policy));
    if given.is_empty() {
        add_new(
            &mut policies,
            present.iter().map(|present| present.policy.clone()),
        );
    }

    let in_use = present.as_ref().and_then(|present| present.database);
    let in_use = in_use.filter(|&db| application.cache_database == Some(CacheDatabase::Own(db)));
    let database = application.needed_database().or(in_use);
    let mut all = contenders(
        &round.systems,
        &sweep::variants_of(round, &policies)?,
        database,
    )?;

    // If only a separate database is safe, the classic policies are enough to show why.
    let is_unsafe = |others| matches!(others, OtherKeys::WithTtl | OtherKeys::Unseen);
    if given.is_empty() && database.is_some() && application.other_keys.is_some_and(is_unsafe) {
        all.retain(|contender| {
            let setup = Setup::of_settings(&contender.system.settings);
            setup.database.is_some()
                || CLASSIC.contains(&setup.policy.as_str())
                || Some(setup) == present
        });
    }
    Ok(all)
}

/// Pairs each server with each variant of the policies, and each allkeys policy also with the `database` of the cache, if that
/// is given. Only Dovetail has parameters and a policy per database, so a peer runs each policy once.
fn contenders(
    servers: &[System],
    variants: &[Variant],
    database: Option<u32>,
) -> Result<Vec<Contender>> {
    let is_swept = variants.iter().any(|variant| variant.values.is_some());
    ensure!(
        !is_swept || servers.iter().any(|server| server.kind != Kind::Peer),
        "the parameters of policies apply only to a Dovetail server that the benchmark starts: add server=dovetail"
    );

    let plain = distinct(
        variants
            .iter()
            .map(|variant| Variant::plain(&variant.policy)),
    );
    let mut all = Vec::new();
    for server in servers {
        let own = if server.kind == Kind::Peer {
            &plain
        } else {
            variants
        };
        let in_database = own.iter().filter(|variant| {
            database.is_some()
                && server.kind != Kind::Peer
                && variant.policy.starts_with(Scope::AllKeys.prefix())
        });
        let in_server = own.iter().map(|variant| (variant, None));
        for (variant, database) in in_server.chain(in_database.map(|variant| (variant, database))) {
            let policy = variant.policy.clone();
            let mut system = variant.applied_to(server);
            system.name = format!("{} {}", server.name, variant.name());
            system
                .name
                .extend(database.map(|db| format!(" in database {db}")));
            // The screen names a row by its settings.
            let setup = Setup { policy, database }.settings();
            system.settings = setup.and(&variant.columns()).and(&system.settings);
            all.push(Contender {
                system,
                server: server.name.clone(),
                variant: variant.clone(),
            });
        }
    }
    Ok(all)
}

/// Loads the reads of the traces. They keep their sizes unless the parameter `bytes` replaces them.
fn load_reads(round: &mut Round) -> Result<Vec<Trace>> {
    let scenario = round.scenarios().remove(0);
    if scenario.get(WORKLOAD).is_some() {
        return Ok(Vec::new());
    }
    let gets = scenario.get(GETS_MAX).unwrap_or(TRACE_GETS);
    let has_one_size = !values_of(&round.params, BYTES.name).is_empty();

    let selection = selection(round, Some(gets))?;
    let sources = selection.sources()?;
    let names = sources.iter().map(|source| source.name.clone());
    round.set_values(TRACE.name, names.collect());

    let mut all = Vec::new();
    for source in &sources {
        round.note_file(TRACE.name, &source.name, source.stamp);
        let trace = selection.load_one(source)?;
        if trace.stats.operations.is_some() {
            let remark = format!(
                "{}: only its reads are sent; miss-ratio replays all operations",
                trace.name()
            );
            round.results.remarks.push(remark);
        }
        let mut reads = if trace.has_sizes() && !has_one_size {
            trace.reads_with_sizes(gets as usize)?
        } else {
            let mut keys = trace.read_keys()?;
            keys.truncate(gets as usize);
            Trace::of_keys(trace.name(), &keys)?
        };
        reads.stats.read_as.clone_from(&trace.stats.read_as);
        reads.timeline.copy_times_of_reads(&trace.timeline);
        all.push(reads);
    }

    round.results.traces = all.iter().map(|trace| trace.stats.clone()).collect();
    Ok(all)
}

/// Whether `policy` is a whole value of `maxmemory-policy`, and not only the name of an algorithm.
pub(crate) fn is_directive_value(policy: &str) -> bool {
    let prefixes = ["allkeys-", "volatile-", "noeviction"];
    prefixes.iter().any(|prefix| policy.starts_with(prefix))
}

/// Returns `text` if `prefix` and it make a value of `maxmemory-policy`.
pub(super) fn checked_policy(text: &str, prefix: &str) -> Result<String> {
    let all = maxmemory_policies(plugins::backends().eviction_policies());
    let whole = format!("{prefix}{text}");
    if all.iter().any(|name| name.eq_ignore_ascii_case(&whole)) {
        return Ok(text.to_owned());
    }

    let [for_all, volatile] = [Scope::AllKeys, Scope::Volatile].map(Scope::prefix);
    let algorithms = all.iter().filter_map(|name| name.strip_prefix(for_all));
    bail!(
        "unknown policy '{text}'; known are {NO_EVICTION}, volatile-ttl, and {for_all} or {volatile} with {}",
        Vec::from_iter(algorithms).join(", ")
    );
}

/// How many policies a run with these parameters compares, at most.
pub(super) fn policy_count(params: &Parameters) -> usize {
    policies(values_of(params, POLICY.name)).len()
}

/// Converts the values of the parameter `policy` to values of `maxmemory-policy`.
fn policies(given: &[String]) -> Vec<String> {
    let entries = plugins::backends().eviction_policies();
    let all = maxmemory_policies(entries);
    if given.is_empty() {
        let added = entries[POLICIES.len()..].iter().map(|entry| entry.name);
        let scoped = MODERN.into_iter().chain(added).flat_map(|name| {
            [Scope::Volatile, Scope::AllKeys].map(|scope| format!("{}{name}", scope.prefix()))
        });
        let existing = scoped.filter(|name| all.contains(name));
        return owned(&CLASSIC).into_iter().chain(existing).collect();
    }

    distinct(given.iter().flat_map(|name| match name.as_str() {
        "all" => all.clone(),
        name if is_directive_value(name) => vec![name.to_owned()],
        name => vec![format!("allkeys-{name}")],
    }))
}

/// Describes a server that the user has started, given as `ADDR` or `NAME=ADDR`.
fn running_server(text: &str) -> System {
    let (name, addr) = text.split_once('=').unwrap_or((text, text));
    let mut system = System::new(name, Kind::Peer, []);
    system.running_at = Some(addr.to_owned());
    system
}

/// Runs `work` with an empty server, and with its process if that is on this machine.
fn with_cache(
    trial: Trial<'_>,
    work: impl FnOnce(&mut Client, Option<Process>) -> Result<()>,
) -> Result<()> {
    let Some(addr) = &trial.system.running_at else {
        let mut server = trial.start_server(&[])?;
        return server.watched(|server| work(&mut server.client()?, Some(server.process)));
    };

    let found = addr.to_socket_addrs().into_iter().flatten().next();
    let addr = found.with_context(|| format!("'{addr}' is not the HOST:PORT of a server"))?;
    let endpoint = Endpoint::from(addr);
    let _lease = Lease::acquire(&endpoint, &[])?;
    let mut client = Client::connect(&endpoint)?;

    // A process ID means something only on this machine.
    let process = match client.info("server")?.integer("process_id") {
        Ok(id) if addr.ip().is_loopback() => Some(Process(u32::try_from(id)?)),
        _ => None,
    };
    let name = &trial.system.name;
    let version = client.product_version();
    trial.testbed.note_version(name, &version, process);
    work(&mut client, process)
}

/// Writes the working set with `maxmemory 0`, and records how much `used_memory` grows.
fn fill(
    trial: Trial<'_>,
    client: &mut Client,
    application: &Application,
    row: &mut Row,
) -> Result<()> {
    client.configure("maxmemory", "0")?;
    let mut memory_after = |writes: &[Step]| {
        cache_load(trial, client, application).send(writes, f64::INFINITY)?;
        client.info("memory")?.integer("used_memory")
    };

    let keys = application.working_set();
    let empty = memory_after(&[])?;
    let with_permanent = memory_after(&keys.permanent)?;
    let full = memory_after(&keys.entries)?;

    // Without a cache, the policies differ only if the permanent keys do not fit.
    let fixed = if keys.entries.is_empty() {
        empty
    } else {
        with_permanent
    };
    row.put(FIXED, fixed as f64);
    row.put(GROWTH, full.saturating_sub(fixed) as f64);
    Ok(())
}

/// The default `maxmemory` for all servers: the fixed memory of the reference server, plus a share of what the cache entries
/// take in it. The reference is the other server that needs the least memory, or Dovetail if there is none.
fn maxmemory(trial: Trial<'_>, sizes: &[Row]) -> Result<f64> {
    if let Some(limit) = trial.get(LIMIT) {
        return Ok(limit as f64);
    }
    let rows = sizes.iter().filter(|row| row.scenario == *trial.scenario);
    let sizes = rows.filter_map(|row| {
        let is_dovetail = row.kind != Kind::Peer;
        Some((is_dovetail, row.get(GROWTH)?, row.get(FIXED)?))
    });
    let best = sizes.reduce(|one, other| if other < one { other } else { one });
    let (_, growth, fixed) = best.context("no server could be filled")?;

    let default = match trial.get(WORKLOAD) {
        Some(_) => RECORDING_SHARE,
        None => TRACE_SHARE,
    };
    let share = trial.get(SHARE).unwrap_or(default);
    Ok((fixed + growth * share / 100.0).floor())
}

fn limit(client: &mut Client, maxmemory: f64, setup: &Setup) -> Result<()> {
    for (name, value) in setup.directives() {
        let reply = client.ask(&["CONFIG", "SET", name, &value])?;
        if reply.is_error() {
            // Cut off the list of all valid names that some servers append to the error.
            bail!("{}", reply.text().split(" - ").next().unwrap_or_default());
        }
    }
    client.configure("maxmemory", &maxmemory.to_string())
}

fn cache_load<'a>(
    trial: Trial<'_>,
    client: &'a mut Client,
    application: &Application,
) -> CacheLoad<'a> {
    CacheLoad::new(client, application, trial.get(PIPELINE))
}

/// The most steps per second that the server takes.
fn speed(trial: Trial<'_>, client: &mut Client, application: &Application) -> Result<f64> {
    let steps = &application.steps[..application.steps.len().min(TRIAL_REQUESTS)];
    let mut load = cache_load(trial, client, application);
    let begin = Instant::now();
    load.send(steps, f64::INFINITY)?;
    Ok(steps.len() as f64 / begin.elapsed().as_secs_f64())
}

/// Adds the hit ratios that the simulator gets with a cache as large as the server's. `share` is the part of all objects
/// that fits into the server's `maxmemory`.
fn simulate(
    trial: Trial<'_>,
    variant: &Variant,
    trace: &Trace,
    share: f64,
    row: &mut Row,
) -> Result<()> {
    let capacity = if trace.has_sizes() {
        Some(share * trace.footprint() as f64)
    } else {
        row.get(KEYS_AT_END)
    };
    let Some(capacity) = capacity else {
        return Ok(());
    };
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive size"
    )]
    let capacity = capacity.max(1.0) as u64;

    let mut columns = vec![
        ("LRU hit", "exact-lru", None),
        ("Belady hit", "belady", None),
    ];
    // A peer's policy of the same name is other code, and the simulated keys have no TTLs.
    let own = variant.policy.as_str();
    if trial.system.kind != Kind::Peer && own.starts_with(Scope::AllKeys.prefix()) {
        columns.insert(0, ("simulated hit", own, variant.values));
    }
    for (name, policy, parameters) in columns {
        let settings = Settings {
            parameters,
            warm_up: warm_up_of(trial.scenario, trace)?,
            ..Settings::DEFAULT
        };
        let outcome = Policy::named(policy)?.replay(trace, capacity, &settings, trial.seed)?;
        row.put(
            Metric::detail(name, Unit::Percent),
            100.0 * outcome.hits as f64 / outcome.reads as f64,
        );
    }
    Ok(())
}

/// Sends the steps of the application at `rate`, and adds the misses, the losses and the costs to the row.
fn measure(
    trial: Trial<'_>,
    client: &mut Client,
    process: Option<Process>,
    application: &Application,
    rate: f64,
    row: &mut Row,
) -> Result<()> {
    let evicted = |client: &mut Client| client.info("stats")?.integer("evicted_keys");
    let usage = || process.map(Process::usage).transpose();
    let steps = &application.steps;
    let (warm_up, counted) = steps.split_at(application.warm_up);

    let evicted_before = evicted(client)?;
    let counted_before = client.info_of_each("everything")?;
    let setup = Setup::of_settings(&trial.system.settings);
    let mut load = cache_load(trial, client, application);
    if let Some(db) = setup.database {
        load.separate_cache(application, db);
    }
    load.log = trial.is_first.then(IntervalLog::of_unknown_length);
    let (begin, before) = (Instant::now(), usage()?);
    load.send(warm_up, rate)?;
    (load.answered.lookups, load.answered.hits) = (0, 0);
    let warmed_up = [(Instant::now(), "misses count from here")];
    load.send(counted, rate)?;
    let cpu = usage()?
        .zip(before)
        .map(|(after, before)| after.cpu - before.cpu);
    let seconds = begin.elapsed().as_secs_f64();
    let events = if warm_up.is_empty() {
        &[][..]
    } else {
        &warmed_up
    };
    row.over_time.extend(
        load.log
            .take()
            .map(|log| log.finish(Instant::now(), events)),
    );
    let answered = load.finish()?;

    let hit_ratio = 100.0 * answered.hits as f64 / answered.lookups as f64;
    put_application(row, application, &setup);
    row.put(HIT_RATIO, hit_ratio);
    row.put(CPU, cpu.map(|cpu| 1e6 * cpu / steps.len() as f64));
    row.put(MISSES, 100.0 - hit_ratio);
    row.put(
        REFUSED,
        100.0 * answered.refused as f64 / answered.writes as f64,
    );
    // A guess at the cache entries must not look like a promise for the other keys.
    let is_guess = application.other_keys.is_none() && application.is_cache();
    row.put(LOST, (!is_guess).then_some(answered.lost.len() as f64));

    if trial.get(WORKLOAD).is_none() {
        put_entries(client, &answered, row)?;
    }
    row.put(
        EVICTED,
        evicted(client)?.saturating_sub(evicted_before) as f64,
    );
    row.put(USED, client.used_memory()?.map(megabytes));
    row.put(THROUGHPUT, steps.len() as f64 / seconds / 1e3);
    Counters::between(&counted_before, &client.info_of_each("everything")?)
        .put_backends(row, steps.len() as f64);
    put_errors(row, &answered.failed);
    if answered.hits == 0 && answered.lookups > 0 {
        row.note(ALL_MISSED);
    }
    Ok(())
}

/// Adds what the advice must know about the application's keys.
fn put_application(row: &mut Row, application: &Application, setup: &Setup) {
    row.note(&application.description);
    if let Some(text) = &application.too_short {
        row.note(text);
    }
    row.put(PERMANENT_KEYS, application.permanent_keys().len() as f64);

    let Some(others) = application.other_keys else {
        return;
    };
    match others {
        OtherKeys::None => row.note(NO_OTHER_KEYS),
        OtherKeys::WithoutTtl => {}
        OtherKeys::WithTtl => row.note(OTHERS_WITH_TTL),
        OtherKeys::Unseen => row.note(UNSEEN_KEYS),
    }
    if setup.protects(others) {
        row.note(PROTECTS);
    }
    if matches!(application.cache_database, Some(CacheDatabase::Own(_))) {
        row.note(OWN_DATABASE);
        if application.lacks_keys && setup.database.is_some() && others != OtherKeys::None {
            row.note(UNCHECKED_DATABASE);
        }
    }
}

/// Adds how many cache entries of a trace were evicted, and how many remain.
fn put_entries(client: &mut Client, answered: &Answered, row: &mut Row) -> Result<()> {
    let info = client.info("keyspace")?;
    let count = |name: &str| {
        let fields = info.0.split([':', ',', '\r']);
        let counts = fields.filter_map(|field| field.strip_prefix(name));
        counts.map(str::parse::<u64>).sum::<Result<u64, _>>()
    };
    let keys = count("keys=")?.saturating_sub(answered.entrusted.len() as u64);
    let expiring = count("expires=")?;

    let [without_ttl, with_ttl] = answered.refilled;
    // No key expires or is deleted, so each key that was created and is gone was evicted.
    row.put(EVICTED_WITH_TTL, with_ttl.saturating_sub(expiring) as f64);
    row.put(
        EVICTED_WITHOUT_TTL,
        (without_ttl + expiring).saturating_sub(keys) as f64,
    );
    row.put(KEYS_AT_END, keys as f64);
    Ok(())
}

fn expected_seconds(run: Outline<'_>) -> f64 {
    /// How fast a server gets the keys of a recording.
    const RESTORED_BYTES_PER_SECOND: f64 = 100e6;

    let file = WORKLOAD
        .first_in(run.params)
        .and_then(|path| std::fs::metadata(path).ok());
    let restoring = file.map_or(0.0, |file| file.len() as f64 / RESTORED_BYTES_PER_SECOND);
    run.trials() * policy_count(run.params) as f64 * (restoring + 0.8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Testbed;

    fn error_with(text: &str) -> String {
        let system = &running_server(text);
        let scenario = &Scenario::default();
        let testbed = &Testbed::default();
        let trial = Trial {
            system,
            scenario,
            testbed,
            seed: 1,
            is_first: true,
        };
        with_cache(trial, |_, _| Ok(())).unwrap_err().to_string()
    }

    #[test]
    fn all_stands_for_every_value_of_the_directive() {
        let all = policies(&owned(&["lru", "all"]));
        assert_eq!(all.len(), maxmemory_policies(POLICIES).len());
        assert!(policies(&[]).iter().all(|name| all.contains(name)));
    }

    #[test]
    fn only_dovetail_runs_each_variant_of_a_policy() {
        let params = vec![("kin".to_owned(), owned(&["0.1", "0.2"]))];
        let sweep = sweep::Sweep::new(&BENCHMARK, &params);
        let variants = sweep.of_policies(&owned(&["allkeys-2q"]), &[]).unwrap();
        let servers = [
            System::new("dovetail", Kind::Dovetail(String::new()), []),
            System::new("redis", Kind::Peer, []),
        ];
        let all = contenders(&servers, &variants, None).unwrap();
        let names = Vec::from_iter(all.iter().map(|one| one.system.name.as_str()));
        assert_eq!(
            names,
            [
                "dovetail allkeys-2q kin=0.1",
                "dovetail allkeys-2q kin=0.2",
                "redis allkeys-2q"
            ]
        );
        let options = r#"["--backend-parameters", "2q.kin=0.2"]"#;
        assert!(format!("{:?}", all[1].system).contains(options));
        assert!(contenders(&servers[1..], &variants, None).is_err());
    }

    #[test]
    fn running_server_is_given_as_address_with_an_optional_name() {
        assert_eq!(running_server("old=127.0.0.1:7").name, "old");
        assert_eq!(running_server("127.0.0.1:8").name, "127.0.0.1:8");
        for bad in ["x=", "127.0.0.1", "x=127.0.0.1:port"] {
            assert!(error_with(bad).contains("HOST:PORT"), "{bad}");
        }
    }
}
