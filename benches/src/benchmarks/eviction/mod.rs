//! Miss-ratio curves of eviction policies: traces are replayed through all policies in this process.
//!
//! The cache starts empty, and all reads count. After a miss, the object is stored, as a look-aside client would.

#[cfg(test)]
mod agreement;
mod cache;
mod expiry;
#[cfg(test)]
mod libcachesim;
pub(crate) mod reference;
pub(super) mod replay;
mod served;

use std::sync::LazyLock;

use anyhow::{Context as _, Result};
use dovetail_seam::eviction::{Scope, maxmemory_policies};

use self::reference::REFERENCES;
use self::replay::{Policy, Settings};
use super::common::{CORES, values_beside};
use crate::parameters::{Parameter, Role, Scenario, owned, rounded_down, values_of};
use crate::plugins;
use crate::record::{Row, distinct};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, System};
use crate::trace::synthetic::Synthetic;
use crate::trace::{Trace, TraceSelection};

/// The parameters that choose traces.
pub(super) const TRACE: Parameter = Parameter::text(
    "trace",
    "web12",
    "files, traces in the directory, web12, orm-busy, or synthetic: zipf, scan, shift",
)
.with_role(Role::Data);
pub(super) const TRACES: Parameter = Parameter::text(
    "traces",
    "",
    "a directory with traces: CSV (also of Twitter and Meta), oracleGeneral or dvt",
)
.with_role(Role::Setting)
.instead_of("trace");
pub(super) const COLUMNS: Parameter = Parameter::text(
    "columns",
    "",
    "the columns of CSV files, from 1: KEY or KEY:SIZE",
)
.with_role(Role::Setting);
pub(super) const TRACE_KEYS: Parameter =
    Parameter::integer("keys", "", "keys of synthetic traces; default 100k")
        .within(1.0, 1e8)
        .with_role(Role::Setting);
pub(super) const TRACE_REQUESTS: Parameter = Parameter::integer(
    "requests",
    "",
    "the most requests of each trace; default: all, and 1M of synthetic ones",
)
.with_role(Role::Setting);

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "miss-ratio",
    title: "Miss-ratio curves of eviction policies",
    text: "Trace-driven simulation, in-process, with the policy code of the server. fifo and belady are baselines; \
        belady is the offline optimum, unless objects have sizes or TTLs. cache is the cache size in percent of the \
        working set.",
    params: &[
        Parameter::text(
            "policy",
            "",
            "policies, in addition to fifo and belady; default: all for all keys",
        )
        .one_of(policy_names)
        .with_role(Role::List),
        TRACE,
        Parameter::text(
            "cache",
            "0.3,1,3,10,30",
            "cache size, in percent of the working set",
        )
        .within(0.0001, 100.0),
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
        COLUMNS,
        TRACE_KEYS,
        TRACE_REQUESTS,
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
const MISS_RATIO: &str = "miss ratio, %";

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

/// Describes a policy as a system to measure. Reference policies are not ranked, because some of them cannot be
/// beaten.
fn system_of(policy: &str) -> System {
    let kind = if REFERENCES.iter().any(|row| row.0 == policy) {
        Kind::Null(policy.to_owned())
    } else {
        Kind::Dovetail(policy.to_owned())
    };
    System::new(policy, kind, [])
}

/// Loads the traces that the round's parameters choose, and sets the parameter `trace` to their names.
/// `limit` is the most requests to take from a file, unless the parameter `requests` allows fewer.
pub(super) fn load_traces(round: &mut Round, limit: Option<u32>) -> Result<Vec<Trace>> {
    let scenario = round.scenarios().remove(0);
    let default = Synthetic::default();
    let whole = |param| scenario.given(param).map(|_| scenario.u32_of(param));
    let selection = TraceSelection {
        folder: scenario.given("traces").map(Into::into),
        names: values_of(&round.params, "trace").to_vec(),
        columns: scenario.given("columns").map(str::parse).transpose()?,
        limit: whole("requests")
            .into_iter()
            .chain(limit)
            .min()
            .map(u64::from),
        synthetic: Synthetic {
            keys: whole("keys").unwrap_or(default.keys),
            requests: whole("requests").map_or(default.requests, |count| count as usize),
            seed: round.seed,
        },
    };

    let traces = selection.load()?;
    round.set_values(
        "trace",
        traces.iter().map(|trace| trace.name().to_owned()).collect(),
    );
    Ok(traces)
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
    let traces = load_traces(round, None)?;
    round.results.traces = traces.iter().map(|trace| trace.stats.clone()).collect();
    let sizes: Vec<u32> = round.scenarios().iter().map(millionths).collect();
    for trace in &traces {
        let too_small = sizes.iter().filter(|&&size| trace.capacity(size).is_none());
        let remark = too_small.max().map(|&size| trace.why_too_small(size));
        round.results.remarks.extend(remark);
    }

    if values_of(&round.params, "policy").is_empty() {
        round.set_values("policy", owned(&policies_for_all_keys()));
    }
    let given = values_of(&round.params, "policy").iter();
    let policies = distinct(given.map(String::as_str).chain(["fifo", "belady"]));
    round.systems = policies.into_iter().map(system_of).collect();

    round.measure_each(|trial, row| measure(trial, trace_of(trial, &traces)?, row))?;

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
    Ok(())
}

/// Replays the trace through the trial's policy. The row stays empty if the cache is too small.
fn measure(trial: Trial<'_>, trace: &Trace, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let policy = Policy::named(&trial.system.name)?;
    let Some(capacity) = trace.capacity(millionths(scenario)) else {
        return Ok(());
    };

    let settings = Settings {
        rate: scenario.u32_of("rate"),
        samples: scenario.u32_of("samples"),
        log_factor: scenario.u32_of("lfu-log-factor"),
        decay_minutes: scenario.u32_of("lfu-decay-time"),
    };
    let outcome = policy.replay(trace, capacity, &settings, trial.seed)?;

    let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole as f64;
    row.lower_is_better(
        MISS_RATIO,
        percent(outcome.reads - outcome.hits, outcome.reads),
    );
    if trace.has_sizes() {
        let missed = outcome.read_bytes - outcome.hit_bytes;
        row.lower_is_better("byte miss ratio, %", percent(missed, outcome.read_bytes));
    }
    row.detail(HIT_RATIO, percent(outcome.hits, outcome.reads));
    row.detail("capacity", capacity as f64);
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

    if trial.system.name == "belady" && (trace.has_sizes() || trace.has_ttls()) {
        row.note("no bound: objects have sizes or TTLs");
    }
    if let (Policy::Served(entry, scope), Some(cost)) = (policy, outcome.cost) {
        if scope == Scope::Volatile && !trace.has_ttls() {
            row.note("no key has a TTL, so none is evicted");
        }
        if scope == Scope::Volatile && unknown > 0 {
            row.note(
                "keys that are read before their first write get no TTL, and cannot be evicted",
            );
        }

        let has_marks = entry.marks();
        let per_key = |bytes: u64| {
            bytes as f64 / outcome.cached_keys as f64 + if has_marks { 2.0 } else { 0.0 }
        };
        row.lower_is_better(CPU, outcome.run_ns as f64 / trace.stats.requests as f64);
        row.lower_is_better(MEMORY, per_key(cost.bytes));
        row.detail("peak B/key", per_key(cost.bytes_peak));
        row.highest("p99.9 steps", cost.steps_p999 as f64);
        row.highest(MOST_STEPS, cost.steps_max as f64);
    }
    Ok(())
}
