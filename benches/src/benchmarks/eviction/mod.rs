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
pub(crate) mod reference;
pub(super) mod replay;
mod sampling;
mod served;
pub(crate) mod sweep;

use std::sync::LazyLock;

use anyhow::{Context as _, Result, ensure};
use dovetail_seam::eviction::{Scope, maxmemory_policies};

use self::loaded::Loaded;
use self::reference::REFERENCES;
use self::replay::{Outcome, Policy, Settings};
use self::sweep::Variant;
use super::common::{CORES, values_beside};
use crate::parameters::{Parameter, Role, Scenario, owned, rounded_down, seconds, values_of};
use crate::plugins;
use crate::record::{Row, distinct};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, System};
use crate::trace::{Format, Trace};

/// The parameters that choose traces.
pub(super) const TRACE: Parameter = Parameter::text(
    "trace",
    "web12",
    "files, traces in the directory, web12, orm-busy, cloudphysics, or synthetic: zipf, scan, shift",
)
.with_role(Role::Data);
pub(super) const TRACES: Parameter = Parameter::text("traces", "", "a directory with trace files")
    .with_role(Role::Setting)
    .instead_of("trace");
pub(super) const FORMAT: Parameter = Parameter::text(
    "format",
    "",
    "the format of trace files whose names do not tell it",
)
.one_of(Format::names)
.with_role(Role::Setting);
pub(super) const HEADER: Parameter = Parameter::switch(
    "header",
    "whether text files begin with a header; default: detected",
);
pub(super) const COLUMNS: Parameter = Parameter::text(
    "columns",
    "",
    "the columns of text files, from 1: KEY or KEY:SIZE",
)
.with_role(Role::Setting);
pub(super) const TRACE_KEYS: Parameter =
    Parameter::integer("keys", "", "keys of synthetic traces; default 100k")
        .within(1.0, 1e8)
        .with_role(Role::Setting);
pub(super) const SKEW: Parameter = Parameter::text(
    "skew",
    "",
    "the Zipf exponent of the traces zipf and scan; default 0.99",
)
.within(0.0, 3.0)
.with_role(Role::Setting);
const SAMPLE: Parameter = Parameter::text(
    "sample",
    "",
    "replay only this percentage of the keys, in a cache that is as much smaller; default: all",
)
.percent_within(0.0001, 100.0)
.with_role(Role::Setting);
pub(super) const TRACE_REQUESTS: Parameter = Parameter::integer(
    "requests",
    "",
    "the most requests of each trace; default: all, and 1M of synthetic ones",
)
.with_role(Role::Setting);

pub(super) const WARM_UP: Parameter = Parameter::count_or_percent(
    "warm-up",
    "requests that fill the cache but do not count, such as 100k, 20% or 10min of the trace; default: none",
);

/// A trace with more requests than this is long: by default it gets no `belady`, which is slow, and deterministic policies
/// replay it only once.
const LONG_TRACE: usize = 5_000_000;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "miss-ratio",
    title: "Miss-ratio curves of eviction policies",
    text: "Trace-driven simulation, in-process, with the policy code of the server. belady is the offline optimum, \
        unless objects have sizes or TTLs. cache is the cache size in percent of the \
        working set.",
    params: &[
        Parameter::text(
            "policy",
            "",
            "policies to compare; default: all that can evict any key",
        )
        .one_of(policy_names)
        .with_role(Role::List),
        Parameter::text(
            "baselines",
            "",
            "policies to add for comparison; default: fifo, and belady unless a trace has over 5M requests",
        )
        .one_of(|| vec!["fifo", "belady", "none"])
        .with_role(Role::List),
        TRACE,
        Parameter::text(
            "cache",
            "0.3,1,3,10,30",
            "cache size, in percent of the working set",
        )
        .percent_within(0.0001, 100.0),
        WARM_UP,
        Parameter::integer(
            "rate",
            "10k",
            "simulated requests per second, for the LRU clock, the LFU decay, and TTLs if a trace has no times",
        ),
        Parameter::integer("samples", "5", "maxmemory-samples").within(1.0, 64.0),
        Parameter::integer("lfu-log-factor", "10", "how slowly LFU counters grow").within(0.0, 1e9),
        Parameter::integer(
            "lfu-decay-time",
            "1",
            "minutes after which LFU counters decrease; 0 for never",
        )
        .within(0.0, 1e9),
        TRACES,
        FORMAT,
        COLUMNS,
        HEADER,
        TRACE_KEYS,
        SKEW,
        TRACE_REQUESTS,
        SAMPLE,
        CORES,
    ],
    has_servers: false,
    rounds: 5,
    measure: round,
};

/// The labels of the results that the report also summarizes over all traces.
pub(crate) const AGAINST_FIFO: &str = "miss ratio, % of FIFO";
pub(crate) const CPU: &str = "CPU time per request, ns";
pub(crate) const MEMORY: &str = "metadata per key, bytes";
pub(crate) const ABOVE_FIFO: &str = "points above FIFO";
pub(crate) const BELOW_BELADY: &str = "points below Belady";
pub(crate) const GAP: &str = "gap closed %";
pub(crate) const MOST_STEPS: &str = "max steps";
pub(crate) const HIT_RATIO: &str = "hit ratio, %";
pub(crate) const MISS_RATIO: &str = "miss ratio, %";
pub(crate) const BYTE_MISS_RATIO: &str = "byte miss ratio, %";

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
    let mut system = System::new(&name, kind, []);
    system.settings.clone_from(&variant.settings);
    system
}

/// The policies that the user has asked for, or else all. `belady` is left to [`baselines_of`].
fn policies_of(round: &Round) -> Vec<String> {
    let given = values_of(&round.params, "policy");
    if !given.is_empty() {
        return given.to_vec();
    }
    let mut all = policies_for_all_keys();
    all.retain(|&name| name != "belady");
    owned(&all)
}

/// The policies that are added to those of the user.
fn baselines_of(round: &Round, traces: &[Trace]) -> Vec<String> {
    match values_of(&round.params, "baselines") {
        [] if traces.iter().any(is_long) => owned(&["fifo"]),
        [] => owned(&["fifo", "belady"]),
        given => given
            .iter()
            .filter(|name| *name != "none")
            .cloned()
            .collect(),
    }
}

fn is_long(trace: &Trace) -> bool {
    trace.stats.requests > LONG_TRACE
}

/// The number of requests that the parameter `warm-up` stands for. Fails if none would be left.
pub(super) fn warm_up_of(scenario: &Scenario, trace: &Trace) -> Result<u64> {
    let requests = trace.timeline.end().requests;
    let warm_up = match seconds(scenario.text_of(WARM_UP.name)) {
        Some(seconds) => trace
            .timeline
            .requests_within(seconds)
            .context(trace.name().to_owned())?,
        None => scenario.part_of(WARM_UP.name, requests),
    };
    ensure!(
        warm_up < requests,
        "warm-up={} leaves none of the {requests} requests of {}: choose a shorter one, such as warm-up=20%",
        scenario.text_of(WARM_UP.name),
        trace.name()
    );
    Ok(warm_up)
}

/// Finds the trace that the measurement's parameter `trace` names.
pub(super) fn trace_of<'a>(trial: Trial<'_>, traces: &'a [Trace]) -> Result<&'a Trace> {
    let name = trial.scenario.text_of("trace");
    let trace = traces.iter().find(|trace| trace.name() == name);
    trace.with_context(|| format!("the trace {name} was not loaded"))
}

/// The parameter `cache`, in millionths of the working set.
fn millionths(scenario: &Scenario) -> u32 {
    rounded_down((scenario.number_of("cache") * 1e4).round())
}

/// Replays each trace through each policy, and relates the results to FIFO and to Belady's optimum.
fn round(round: &mut Round) -> Result<()> {
    // A typing error should show before a large trace is read.
    let policies = policies_of(round);
    let mut variants = sweep::variants_of(round.benchmark, &round.params, &policies)?;

    let loaded = Loaded::for_round(round, None)?;
    let traces = &loaded.traces;
    round.results.traces = traces.iter().map(|trace| trace.stats.clone()).collect();
    let sizes: Vec<u32> = round.scenarios().iter().map(millionths).collect();
    for trace in traces {
        let too_small = sizes.iter().filter(|&&size| trace.capacity(size).is_none());
        let remark = too_small.max().map(|&size| trace.why_too_small(size));
        round.results.remarks.extend(remark);
    }

    variants.extend(
        baselines_of(round, traces)
            .iter()
            .map(|name| Variant::plain(name)),
    );
    let variants = distinct(variants);
    round.systems = variants.iter().map(system_of).collect();
    round.measure_each(|trial, row| {
        let variant = variants
            .iter()
            .find(|variant| variant.name() == trial.system.name);
        measure(
            trial,
            variant.context("the policy is unknown")?,
            &loaded,
            row,
        )
    })?;
    relate_to_baselines(round);
    Ok(())
}

/// Adds the results that compare a policy with `fifo`, `belady` and `random`, as far as those have run.
fn relate_to_baselines(round: &mut Round) {
    let value_of_policy = |row: &Row, all: &[Row], policy: &str, label: &str| {
        values_beside(row, all, label, |other| other.system == policy).next()
    };
    round.derive_detail(ABOVE_FIFO, |row, all| {
        Some(row.value_of(HIT_RATIO)? - value_of_policy(row, all, "fifo", HIT_RATIO)?)
    });
    round.derive_detail(BELOW_BELADY, |row, all| {
        Some(value_of_policy(row, all, "belady", HIT_RATIO)? - row.value_of(HIT_RATIO)?)
    });
    round.derive_detail(GAP, |row, all| {
        Some(100.0 * row.value_of(ABOVE_FIFO)? / value_of_policy(row, all, "belady", ABOVE_FIFO)?)
    });
    // Add each policy's CPU time above that of the policy `random`, which keeps no metadata.
    round.derive_detail("ns over random", |row, all| {
        Some(row.value_of(CPU)? - value_of_policy(row, all, "random", CPU)?)
    });

    for row in &mut round.results.rows {
        let both = row.value_of(MISS_RATIO).zip(row.value_of(ABOVE_FIFO));
        row.lower_is_better(
            AGAINST_FIFO,
            both.map(|(misses, above)| 100.0 * (misses / (misses + above))),
        );
        // It is shown right after the miss ratio.
        if row.value_of(AGAINST_FIFO).is_some() {
            row.metrics[1..].rotate_right(1);
        }
    }
}

/// Replays the trace through the trial's policy. The row stays empty if the cache is too small.
fn measure(trial: Trial<'_>, variant: &Variant, loaded: &Loaded, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let trace = trace_of(trial, &loaded.traces)?;
    let policy = Policy::named(&variant.policy)?;
    let Some(capacity) = trace.capacity(millionths(scenario)) else {
        return Ok(());
    };
    let settings = Settings {
        rate: scenario.u32_of("rate"),
        samples: scenario.u32_of("samples"),
        log_factor: scenario.u32_of("lfu-log-factor"),
        decay_minutes: scenario.u32_of("lfu-decay-time"),
        parameters: variant.values,
        warm_up: warm_up_of(scenario, trace)?,
    };

    let system = &trial.system.name;
    let remembered = loaded.remembered(system, scenario);
    let outcome = match remembered {
        Some(outcome) => outcome,
        None => policy.replay(trace, capacity, &settings, trial.seed)?,
    };
    ensure!(
        outcome.reads > 0,
        "no read follows the warm-up: choose a shorter one"
    );

    // Another round would only measure the CPU time again. That is not reported for the reference policies.
    let is_worth_repeating = outcome.cost.is_some() && !is_long(trace);
    if trial.is_first && !is_worth_repeating && policy.is_deterministic(&settings)? {
        loaded.remember(system, scenario, outcome);
    }

    put_counts(row, trace, capacity, &outcome);
    if remembered.is_none()
        && let Some(cost) = outcome.cost
    {
        row.lower_is_better(CPU, cost.run_ns as f64 / trace.stats.requests as f64);
    }
    put_cost(row, trace, policy, &outcome);
    if variant.policy == "belady" && (trace.has_sizes() || trace.has_ttls()) {
        row.note("no bound: objects have sizes or TTLs");
    }
    Ok(())
}

/// Adds the miss ratios, and the counts behind them.
fn put_counts(row: &mut Row, trace: &Trace, capacity: u64, outcome: &Outcome) {
    let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole as f64;
    row.lower_is_better(
        MISS_RATIO,
        percent(outcome.reads - outcome.hits, outcome.reads),
    );
    if trace.has_sizes() {
        let missed = outcome.read_bytes - outcome.hit_bytes;
        row.lower_is_better(BYTE_MISS_RATIO, percent(missed, outcome.read_bytes));
    }
    row.detail(HIT_RATIO, percent(outcome.hits, outcome.reads));
    row.detail("capacity", capacity as f64);
    if trace.sampled_share() < 1.0 {
        row.note("estimated from a sample of the keys");
    }
    row.detail("hits", outcome.hits as f64);
    row.detail("evictions", outcome.evictions as f64);
    row.detail(
        "expired",
        trace.has_ttls().then_some(outcome.expired as f64),
    );
    row.detail(
        "refused writes",
        (outcome.refused > 0).then_some(outcome.refused as f64),
    );
    let unknown = outcome.fills_of_unknown_ttl;
    row.detail(
        "fills of unknown TTL, %",
        (unknown > 0).then(|| percent(unknown, outcome.fills)),
    );
}

/// Adds the memory and the steps of a policy of the server, and notes on keys that it could not evict.
fn put_cost(row: &mut Row, trace: &Trace, policy: Policy, outcome: &Outcome) {
    let (Policy::Served(entry, scope), Some(cost)) = (policy, outcome.cost) else {
        return;
    };
    if scope == Scope::Volatile && !trace.has_ttls() {
        row.note("no key has a TTL, so none is evicted");
    }
    if scope == Scope::Volatile && outcome.fills_of_unknown_ttl > 0 {
        row.note("keys that are read before their first write get no TTL, and cannot be evicted");
    }

    let has_marks = entry.marks();
    let per_key =
        |bytes: u64| bytes as f64 / outcome.cached_keys as f64 + if has_marks { 2.0 } else { 0.0 };
    row.lower_is_better(MEMORY, per_key(cost.bytes));
    row.detail("peak B/key", per_key(cost.bytes_peak));
    row.highest("p99.9 steps", cost.steps_p999 as f64);
    row.highest(MOST_STEPS, cost.steps_max as f64);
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
