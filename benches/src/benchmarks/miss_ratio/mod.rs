//! Miss-ratio curves of eviction policies: traces are replayed through all policies in this process.
//!
//! The cache starts empty, and all reads after the warm-up count. After a miss, the object is stored, as a look-aside client would.

#[cfg(test)]
mod agreement;
mod cache;
mod expiry;
mod fifo;
mod key_map;
#[cfg(test)]
mod libcachesim;
pub(super) mod loaded;
mod metadata;
mod over_traces;
pub(crate) mod reference;
pub(crate) mod replay;
mod report;
mod runner;
mod sampling;
mod served;
mod size;
mod workers;

use std::sync::LazyLock;

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::eviction::POLICIES;
use dovetail_seam::eviction::{Scope, maxmemory_policies};

pub(crate) use self::metadata::METADATA;
use self::metadata::Metadata;
use self::reference::REFERENCES;
use self::replay::{Outcome, Policy, Settings};

use self::size::CacheSize;
use self::workers::{Plan, Setup};
use super::common::CORES;
use crate::parameters::{
    Choice as _, Only, Parameter, Parameters, Role, Scenario, choice, number, owned, parameters,
    seconds, values_of,
};
use crate::plugins;
use crate::record::{Metric, Row, Section, Unit, distinct};
use crate::round::{Benchmark, Round};
use crate::server::{Counters, DOVETAIL, Kind, System};
use crate::sweep::{self, Variant};
use crate::trace::{Format, Separator, TimeUnit, Trace, TraceStats};

/// The parameters that choose traces.
pub(super) const TRACE: Parameter<&str> = Parameter::new(
    "trace",
    "web12",
    "files, web12, orm-busy, cloudphysics, or synthetic: zipf, scan, shift",
)
.with_role(Role::Data);
pub(super) const TRACES: Parameter<Option<&str>> =
    Parameter::new("traces", "", "a directory with trace files")
        .with_role(Role::Setting)
        .instead_of(TRACE);
pub(super) const FORMAT: Parameter<Option<Format>> = Parameter::new(
    "format",
    "",
    "the format of trace files whose names do not tell it",
)
.with_role(Role::Setting);
pub(super) const HEADER: Parameter<Option<bool>> = Parameter::new(
    "header",
    "",
    "whether text files begin with a header; default: detected",
)
.with_role(Role::Setting);
pub(super) const SEPARATOR: Parameter<Option<Separator>> = Parameter::new(
    "separator",
    "",
    "what separates the columns of text files; default: detected",
)
.with_role(Role::Setting);
pub(super) const TIME_UNIT: Parameter<Option<TimeUnit>> = Parameter::new(
    "time-unit",
    "",
    "the unit of the times in text files; default: seconds, or that of a Unix time",
)
.with_role(Role::Setting);
pub(super) const COLUMNS: Parameter<Option<&str>> = Parameter::new(
    "columns",
    "",
    "the columns of text files, from 1: KEY or KEY:SIZE",
)
.with_role(Role::Setting);
pub(super) const TRACE_KEYS: Parameter<Option<u32>> =
    Parameter::new("keys", "", "keys of synthetic traces; default 100k")
        .within(1.0, 1e8)
        .with_role(Role::Setting);
pub(super) const SKEW: Parameter<Option<f64>> = Parameter::new(
    "skew",
    "",
    "the Zipf exponent of the traces zipf and scan; default 0.99",
)
.within(0.0, 3.0)
.with_role(Role::Setting);
const SAMPLE: Parameter<Option<f64>> = Parameter::new(
    "sample",
    "",
    "replay only this percentage of the keys, in a cache that is as much smaller; default: all",
)
.percent_within(0.0001, 100.0)
.with_role(Role::Setting);
pub(super) const TRACE_REQUESTS: Parameter<Option<u32>> = Parameter::new(
    "requests",
    "",
    "the most requests of each trace; default: all, and 1M of synthetic ones",
)
.with_role(Role::Setting);

pub(super) const WARM_UP: Parameter<Option<&str>> = Parameter::count_or_percent(
    "warm-up",
    "requests that fill the cache but do not count, such as 100k, 20% or 10min of the trace; default: none",
);

/// A trace with more requests than this is long: by default it gets no `belady`, which is slow, and deterministic policies
/// replay it only once.
const LONG_TRACE: usize = 5_000_000;

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "miss-ratio",
    title: "Miss-ratio curves of eviction policies",
    text: "Trace-driven simulation, in-process, with the policy code of the server. belady is the offline optimum, \
        unless objects have sizes or TTLs. cache is the cache size: a percentage of the working set, a number of \
        objects, or bytes.",
    examples: ["", "policy=lru,arc,s3fifo trace=web12 cache=1%,3%,10%"],
    params: parameters![
        POLICY,
        BASELINES,
        TRACE,
        CACHE,
        METADATA,
        metadata::BYTES.only_with(METADATA, &[Metadata::Charged]),
        WARM_UP,
        RATE,
        SAMPLES,
        LFU_LOG_FACTOR,
        LFU_DECAY_TIME,
        TRACES,
        FORMAT,
        COLUMNS,
        SEPARATOR,
        HEADER,
        TIME_UNIT,
        TRACE_KEYS,
        SKEW,
        TRACE_REQUESTS,
        SAMPLE,
        THREADS,
    ],
    uses_servers: Only::Never,
    rounds: 5,
    measure: round,
    need: |params, param, value| {
        need_of_traces(params, param, value).or_else(|| need_of_policies(params, param))
    },
    is_sweep: true,
    limit: |params| METADATA.first_in(params).is_none().then_some(FREE_METADATA),
    blocks: report::blocks,
    exported: report::exported,
    upgrade,
    ..Benchmark::DEFAULT
};

const POLICY: Parameter<&str> = Parameter::list(
    "policy",
    "",
    "policies to compare; default: all, which stands for those that can evict any key",
)
.one_of(policy_names);
const BASELINES: Parameter<Baseline> = Parameter::list(
    "baselines",
    "",
    "policies to add for comparison; default: fifo, and belady for traces of up to 5M requests",
);
const CACHE: Parameter<&str> = Parameter::new("cache",
            "0.3%,1%,3%,10%,30%",
            "cache size: of the working set (10%), in objects, ignoring their sizes (1000), or in bytes (64mb)",
        )
        .checked_by(CacheSize::normalized);
const RATE: Parameter<u32> = Parameter::new(
    "rate",
    "10k",
    "simulated requests per second, for the LRU clock, the LFU decay, and TTLs if a trace has no times",
);
const SAMPLES: Parameter<u32> =
    Parameter::new("samples", "5", "maxmemory-samples").within(1.0, 64.0);
const LFU_LOG_FACTOR: Parameter<u32> =
    Parameter::new("lfu-log-factor", "10", "how slowly LFU counters grow").within(0.0, 1e9);
const LFU_DECAY_TIME: Parameter<u32> = Parameter::new(
    "lfu-decay-time",
    "1",
    "minutes after which LFU counters decrease; 0 for never",
)
.within(0.0, 1e9);
const THREADS: Parameter<Option<u32>> = Parameter::new(
    "threads",
    "",
    "replays at a time, each of which needs memory; default: one for each core",
)
.within(1.0, runner::MAX_THREADS as f64)
.with_role(Role::Execution);

/// The labels of the results that the report also summarizes over all traces.
pub(crate) const AGAINST_FIFO: Metric =
    Metric::lower_is_better("miss ratio against FIFO", Unit::Percent)
        .labeled("miss ratio, % of FIFO");
pub(crate) const CPU: Metric = Metric::lower_is_better("CPU time per request", Unit::Nanos);
pub(crate) const CPU_OVER_RANDOM: Metric =
    Metric::detail("CPU time over random", Unit::Nanos).labeled("ns over random");
pub(crate) const MEMORY: Metric = Metric::lower_is_better("metadata per key", Unit::Bytes);
pub(crate) const ABOVE_FIFO: Metric = Metric::detail("points above FIFO", Unit::Number);
pub(crate) const BELOW_BELADY: Metric = Metric::detail("points below Belady", Unit::Number);
pub(crate) const GAP: Metric = Metric::detail("gap closed", Unit::Percent);
pub(crate) const MOST_STEPS: Metric = Metric::highest("max steps", Unit::Number);
pub(crate) const HIT_RATIO: Metric =
    Metric::detail("hit ratio", Unit::Percent).labeled("hit ratio, %");
pub(crate) const MISS_RATIO: Metric = Metric::lower_is_better("miss ratio", Unit::Percent);
pub(crate) const BYTE_MISS_RATIO: Metric =
    Metric::lower_is_better("byte miss ratio", Unit::Percent);
const CACHED_KEYS: Metric = Metric::detail("cached keys", Unit::Number);
const CAPACITY: Metric = Metric::detail("capacity", Unit::Number);
const HITS: Metric = Metric::detail("hits", Unit::Number);
const EVICTIONS: Metric = Metric::detail("evictions", Unit::Number);
const EXPIRED: Metric = Metric::detail("expired", Unit::Number);
const REFUSED_WRITES: Metric = Metric::detail("refused writes", Unit::Number);
const UNKNOWN_TTLS: Metric =
    Metric::detail("fills of unknown TTL", Unit::Percent).labeled("fills of unknown TTL, %");
const PEAK_PER_KEY: Metric =
    Metric::detail("peak memory per key", Unit::Bytes).labeled("peak B/key");
const P999_STEPS: Metric = Metric::highest("p99.9 steps", Unit::Number);

/// The policies that may evict any key, by their names without `allkeys-`, and the reference policies.
fn policies_for_all_keys() -> Vec<&'static str> {
    let rows = plugins::backends().eviction_policies().iter();
    let served = rows.filter(|row| !row.volatile_only).map(|row| row.name);
    served.chain(REFERENCES.map(|row| row.0)).collect()
}

/// The values of the parameter `policy`: also those of `maxmemory-policy`.
fn policy_names() -> Vec<&'static str> {
    static FULL: LazyLock<Vec<String>> =
        LazyLock::new(|| maxmemory_policies(plugins::backends().eviction_policies()));
    let mut names = policies_for_all_keys();
    names.extend(FULL.iter().map(String::as_str));
    names.push("all");
    names
}

/// Describes a policy as a system to measure. Belady's algorithm is not ranked, because no real cache can run it.
fn system_of(variant: &Variant) -> System {
    let name = variant.name();
    let kind = if variant.policy == "belady" {
        Kind::Null(name.clone())
    } else {
        Kind::Dovetail(name.clone())
    };
    let policy = Scenario(vec![(POLICY.name.to_owned(), variant.policy.clone())]);
    System::in_process(&name, kind, policy.and(&variant.columns()))
}

/// The policies that the user has asked for, or else all. `belady` is left to [`baselines_of`].
fn policies_of(round: &Round) -> Vec<String> {
    let mut all = policies_for_all_keys();
    all.retain(|&name| name != "belady");
    match values_of(&round.params, POLICY.name) {
        [] => owned(&all),
        given => distinct(given.iter().flat_map(|name| match name.as_str() {
            "all" => owned(&all),
            name => owned(&[name]),
        })),
    }
}

choice! {
    enum Baseline {
        Fifo = "fifo",
        Belady = "belady",
        None = "none",
    }
}

/// The policies that are added to those of the user.
fn baselines_of(round: &Round) -> Vec<&'static str> {
    let mut given = BASELINES.all_in(&round.params);
    if given.is_empty() {
        given = vec![Baseline::Fifo, Baseline::Belady];
    }
    given.retain(|&baseline| baseline != Baseline::None);
    given.into_iter().map(Baseline::name).collect()
}

fn is_long(trace: &TraceStats) -> bool {
    trace.requests > LONG_TRACE
}

/// The number of requests that the parameter `warm-up` stands for. Fails if none would be left.
pub(super) fn warm_up_of(scenario: &Scenario, trace: &Trace) -> Result<u64> {
    let requests = trace.timeline.end().requests;
    let warm_up = match seconds(scenario.text(WARM_UP)) {
        Some(seconds) => trace
            .timeline
            .requests_within(seconds)
            .context(trace.name().to_owned())?,
        None => part_of(scenario.text(WARM_UP), requests),
    };

    ensure!(
        warm_up < requests,
        "warm-up={} leaves none of the {requests} requests of {}: choose a shorter one, such as warm-up=20%",
        scenario.text(WARM_UP),
        trace.name()
    );
    Ok(warm_up)
}

/// The number in `text`, which is a count or a percentage of `total`; 0 if it is empty.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn part_of(text: &str, total: u64) -> u64 {
    let of_total = text
        .strip_suffix('%')
        .and_then(number)
        .map(|percent| total as f64 * percent / 100.0);
    of_total.or(number(text)).unwrap_or(0.0) as u64
}

/// Replays each trace through each policy, in all rounds that the run allows at once.
fn round(round: &mut Round) -> Result<()> {
    // A typing error should show before a large trace is read.
    let policies = policies_of(round);
    let mut variants = sweep::variants_of(round, &policies)?;
    let baselines = baselines_of(round);
    variants.extend(baselines.iter().map(|name| Variant::plain(name)));
    let variants = distinct(variants);

    let is_belady_optional = values_of(&round.params, BASELINES.name).is_empty()
        && !policies.iter().any(|name| name == "belady");
    let is_slow_baseline = |variant: &Variant| is_belady_optional && variant.policy == "belady";
    let selection = loaded::selection(round, None)?;

    // The scenarios are the same for all traces, so one name stands for all.
    let params = round.params.clone();
    round.set_values(TRACE.name, vec![String::new()]);
    let scenarios = round.scenarios();
    round.params = params;

    let plan = Plan {
        selection,
        scenarios,
        slow_baseline: variants.iter().position(is_slow_baseline),
        variants,
        seed: round.seed,
        deadline: round.deadline,
    };
    runner::run(round, &plan)?;
    let relations = [AGAINST_FIFO, ABOVE_FIFO, BELOW_BELADY, GAP, CPU_OVER_RANDOM];
    round.notebook.derive(&relations, relate_to_baselines);
    Ok(())
}

/// Adds the results that compare a policy with `fifo`, `belady` and `random`, as far as those have run. The rows are those
/// of one scenario in one round.
fn relate_to_baselines(rows: &mut [Row]) {
    let value_of_policy = |policy: &str, metric: Metric| {
        let row = rows
            .iter()
            .find(|row| row.settings.text(POLICY) == policy)?;
        row.get(metric)
    };
    let fifo = value_of_policy("fifo", HIT_RATIO);
    let belady = value_of_policy("belady", HIT_RATIO);
    // The policy `random` keeps no metadata.
    let random = value_of_policy("random", CPU);
    let minus = |one: Option<f64>, other: Option<f64>| Some(one? - other?);

    for row in rows {
        let hits = row.get(HIT_RATIO);
        let above_fifo = minus(hits, fifo);
        row.put(ABOVE_FIFO, above_fifo);
        row.put(BELOW_BELADY, minus(belady, hits));
        let gap = above_fifo.zip(minus(belady, fifo));
        row.put(GAP, gap.map(|(closed, whole)| 100.0 * closed / whole));
        row.put(CPU_OVER_RANDOM, minus(row.get(CPU), random));

        let both = row.get(MISS_RATIO).zip(above_fifo);
        row.put(
            AGAINST_FIFO,
            both.map(|(misses, above)| 100.0 * (misses / (misses + above))),
        );
        row.round_for_json();
    }
}

fn settings_of(setup: &Setup, variant: &Variant) -> Settings {
    let scenario = &setup.scenario;
    Settings {
        rate: scenario.get(RATE),
        samples: scenario.get(SAMPLES),
        log_factor: scenario.get(LFU_LOG_FACTOR),
        decay_minutes: scenario.get(LFU_DECAY_TIME),
        parameters: variant.values,
        warm_up: setup.warm_up,
    }
}

/// Whether each round needs its own replay. For a deterministic policy, that only measures the CPU time again, which is not
/// reported for the reference policies, and not worth the time of a long trace.
fn is_worth_repeating(setup: &Setup, variant: &Variant) -> Result<bool> {
    let policy = Policy::named(&variant.policy)?;
    let is_timed = matches!(policy, Policy::Served(..)) && !is_long(&setup.trace.stats);
    Ok(is_timed || !policy.is_deterministic(&settings_of(setup, variant))?)
}

/// Replays a trace through a policy.
fn replay_of(setup: &Setup, variant: &Variant, seed: u64) -> Result<(Policy, Outcome)> {
    let policy = Policy::named(&variant.policy)?;
    let settings = settings_of(setup, variant);
    let replay = |capacity| policy.replay(&setup.trace, capacity, &settings, seed);

    let outcome = if setup.scenario.get(METADATA) == Some(Metadata::Charged) {
        let unit_bytes = metadata::unit_bytes(&setup.scenario, &setup.trace);
        metadata::replay_charged(policy, setup.capacity, unit_bytes, replay)?
    } else {
        replay(setup.capacity)?
    };

    ensure!(
        outcome.reads > 0,
        "no read follows the warm-up: choose a shorter one"
    );
    Ok((policy, outcome))
}

/// The results of one round. It has no CPU time if it reuses the outcome of an earlier round.
fn row_of(
    setup: &Setup,
    variant: &Variant,
    policy: Policy,
    outcome: &Outcome,
    is_timed: bool,
) -> Row {
    let trace = &*setup.trace;
    let mut row = Row::new(&setup.scenario, &system_of(variant));
    put_counts(&mut row, trace, setup.capacity, outcome);
    if is_timed && let Some(cost) = outcome.cost {
        row.put(CPU, cost.run_ns as f64 / trace.stats.requests as f64);
    }
    put_cost(&mut row, trace, policy, outcome);
    Counters::of_policy(&outcome.counters).put_backends(&mut row, trace.stats.requests as f64);

    if variant.policy == "belady" && (trace.has_sizes() || trace.has_ttls()) {
        row.note("no bound: objects have sizes or TTLs");
    }
    if setup.scenario.get(METADATA) == Some(Metadata::Charged) {
        row.put(CACHED_KEYS, outcome.cached_keys as f64);
        if matches!(policy, Policy::Reference(_)) {
            row.note("not charged: only the simulator has this policy");
        }
    }
    if setup.ignores_sizes {
        row.note("sizes are ignored: each object counts as 1");
    }
    if setup.capacity > trace.footprint() {
        row.note("the cache is larger than the working set");
    }

    row.round_for_json();
    row
}

/// Adds the miss ratios, and the counts behind them.
fn put_counts(row: &mut Row, trace: &Trace, capacity: u64, outcome: &Outcome) {
    let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole as f64;
    row.put(
        MISS_RATIO,
        percent(outcome.reads - outcome.hits, outcome.reads),
    );
    if trace.has_sizes() {
        let missed = outcome.read_bytes - outcome.hit_bytes;
        row.put(BYTE_MISS_RATIO, percent(missed, outcome.read_bytes));
    }

    row.put(HIT_RATIO, percent(outcome.hits, outcome.reads));
    row.put(CAPACITY, capacity as f64);
    if trace.sampled_share() < 1.0 {
        row.note("estimated from a sample of the keys");
    }

    row.put(HITS, outcome.hits as f64);
    row.put(EVICTIONS, outcome.evictions as f64);
    row.put(EXPIRED, trace.has_ttls().then_some(outcome.expired as f64));
    row.put(
        REFUSED_WRITES,
        (outcome.refused > 0).then_some(outcome.refused as f64),
    );

    let unknown = outcome.fills_of_unknown_ttl;
    row.put(
        UNKNOWN_TTLS,
        (unknown > 0).then(|| percent(unknown, outcome.fills)),
    );
}

/// Adds the memory and the steps of a policy of the server, and notes on keys that it could not evict.
fn put_cost(row: &mut Row, trace: &Trace, policy: Policy, outcome: &Outcome) {
    let (Policy::Served(_, scope), Some(cost)) = (policy, outcome.cost) else {
        return;
    };
    if scope == Scope::Volatile && !trace.has_ttls() {
        row.note("no key has a TTL, so none is evicted");
    }
    if scope == Scope::Volatile && outcome.fills_of_unknown_ttl > 0 {
        row.note("keys that are read before their first write get no TTL, and cannot be evicted");
    }

    let marks = metadata::mark_bytes(policy, outcome);
    let per_key = |bytes: u64| (bytes + marks) as f64 / outcome.cached_keys as f64;
    row.put(MEMORY, per_key(cost.bytes));
    row.put(PEAK_PER_KEY, per_key(cost.bytes_peak));
    row.put(P999_STEPS, cost.steps_p999 as f64);
    row.put(MOST_STEPS, cost.steps_max as f64);
}

const FREE_METADATA: &str = "The metadata of a policy does not count towards the cache size, although it does in a \
    server. To compare at equal memory, add metadata=charged.";

/// The trace that a parameter needs, if `params` lack it.
pub(super) fn need_of_traces(params: &Parameters, param: &str, _value: &str) -> Option<String> {
    const BUILT_IN: [&str; 6] = ["web12", "orm-busy", "cloudphysics", "zipf", "scan", "shift"];

    let only = if param == TRACE_KEYS.name {
        Only::With(TRACE.name, &["zipf", "scan", "shift"])
    } else if param == SKEW.name {
        Only::With(TRACE.name, &["zipf", "scan"])
    } else if [
        FORMAT.name,
        COLUMNS.name,
        SEPARATOR.name,
        HEADER.name,
        TIME_UNIT.name,
    ]
    .contains(&param)
    {
        Only::Unless(TRACE.name, &BUILT_IN)
    } else {
        Only::Always
    };
    only.need(params)
}

/// The policy that a parameter needs, if `params` lack it. No policies stand for all.
fn need_of_policies(params: &Parameters, param: &str) -> Option<String> {
    let users: &[&str] = if param == SAMPLES.name {
        &["lru", "lrm", "lfu", "hyperbolic"]
    } else if [LFU_LOG_FACTOR.name, LFU_DECAY_TIME.name].contains(&param) {
        &["lfu"]
    } else {
        return None;
    };
    let may_use = |name: &&str| match Policy::named(name) {
        Ok(Policy::Served(entry, _)) => {
            let is_of_plugin = POLICIES.iter().all(|known| known.name != entry.name);
            is_of_plugin || users.contains(&entry.name)
        }
        _ => *name == "all",
    };
    let policies = POLICY.all_in(params);
    let is_used = policies.is_empty() || policies.iter().any(may_use);
    (!is_used).then(|| format!("policy={}", users.join(" or ")))
}

/// In results of version 1, the policy was only the name of its row. In the oldest, which have the parameter `cores`, each
/// cache size was a percentage.
fn upgrade(section: &mut Section) {
    for row in &mut section.rows {
        let policy = row.system.split(' ').next().unwrap_or_default();
        row.settings
            .0
            .insert(0, (POLICY.name.to_owned(), policy.to_owned()));
        DOVETAIL.clone_into(&mut row.server);

        let scenario = &mut row.scenario;
        if scenario.has(CORES) {
            *scenario = scenario.only(|param| param != CORES.name);
            scenario.set(CACHE.name, &format!("{}%", scenario.text(CACHE)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::suite;
    use crate::parameters::parse_parameters;

    #[test]
    fn only_belady_is_left_out_of_the_ranking() {
        let is_ranked = |name| !system_of(&Variant::plain(name)).kind.is_null();
        assert_eq!(
            ["fifo", "exact-lfu", "lru", "belady"].map(is_ranked),
            [true, true, true, false]
        );
    }

    #[test]
    fn memory_of_a_policy_is_measured_on_more_threads_than_the_allocator_has_counters() {
        let trace = Trace::of(&Vec::from_iter(0..20), &[1; 20]);
        let policy = Policy::named("sieve").unwrap();
        let bytes = || {
            let outcome = policy.replay(&trace, 10, &Settings::DEFAULT, 1).unwrap();
            outcome.cost.unwrap().bytes
        };

        let expected = bytes();
        assert!(expected > 0);
        for _ in 0..75 {
            std::thread::scope(|scope| {
                let threads = [(); 4].map(|()| scope.spawn(bytes));
                assert_eq!(threads.map(|thread| thread.join().unwrap()), [expected; 4]);
            });
        }
    }

    #[test]
    fn burst_of_evictions_does_not_move_the_whole_window_of_wtinylfu() {
        // The small keys fill the cache, and the last key displaces most of them.
        let mut sizes = vec![1; 60_000];
        sizes.push(50_000);
        let trace = Trace::of(&Vec::from_iter(0..=60_000), &sizes);
        let policy = Policy::named("wtinylfu").unwrap();
        let outcome = policy
            .replay(&trace, 60_000, &Settings::DEFAULT, 1)
            .unwrap();
        let steps = outcome.cost.unwrap().steps_p999;
        assert_eq!(outcome.evictions, 50_000);
        assert!(steps < 4, "{steps}");
    }

    #[test]
    fn warm_up_is_a_count_or_a_percentage_and_leaves_some_requests() {
        let trace = Trace::of(&[0; 2000], &[1]);
        let warm_up = |text: &str| {
            let params = parse_parameters([format!("warm-up={text}").as_str()])?;
            let invocation = suite::invocations(suite::named("miss-ratio")?, &params)?.remove(0);
            let value = values_of(&invocation.params, "warm-up").concat();
            warm_up_of(&Scenario(vec![("warm-up".to_owned(), value)]), &trace)
        };
        let valid = ["0", "1.5k", "12.5%"].map(|text| warm_up(text).unwrap());
        assert_eq!(valid, [0, 1500, 250]);
        for wrong in ["2k", "100%", "0.2", "-1%", "half"] {
            assert!(warm_up(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn warm_up_in_time_needs_a_trace_with_times() {
        let line = |at: u32| format!("{},a,1,1,0,get,0\n", 30 * at);
        let timed = Trace::of_csv(&(0..1000).map(line).collect::<String>());
        let warm_up = |text: &str, trace: &Trace| {
            let value = WARM_UP.checked(&owned(&[text]))?.concat();
            warm_up_of(&Scenario(vec![("warm-up".to_owned(), value)]), trace)
        };
        let valid = ["45s", "10min", "1.5h"].map(|text| warm_up(text, &timed).unwrap());
        assert_eq!(valid, [2, 20, 180]);

        let untimed = Trace::of(&[0; 2000], &[1]);
        for (text, trace, part) in [
            ("1d", &timed, "leaves none of the 1000 requests"),
            ("10m", &timed, "10M for requests, or 10min"),
            ("10M", &timed, "leaves none"),
            ("3601s", &timed, "whole minutes"),
            ("0.5s", &timed, "neither"),
            ("10min", &untimed, "t: has no times"),
        ] {
            let error = format!("{:#}", warm_up(text, trace).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }
}
