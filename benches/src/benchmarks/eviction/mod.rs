//! Hit rates of eviction policies: traces are replayed through all policies in this process.
//!
//! Every request is an access, whether it reads or writes. A missing key is added after other keys
//! were evicted to make room, unless its object is larger than the cache. The cache starts empty,
//! and all requests count.

mod cache;
pub(super) mod check;
pub(crate) mod reference;
pub(super) mod replay;

use anyhow::{Context as _, Result, bail};

use self::reference::REFERENCES;
use self::replay::{Outcome, Settings};
use super::common::{CORES, values_beside};
use crate::parameters::{Load, Role, Word, rounded_down, values_of};
use crate::plugins;
use crate::record::{Row, distinct};
use crate::round::{Round, Subject, Trial};
use crate::server::{Kind, System};
use crate::trace::synthetic::Synthetic;
use crate::trace::{Facts, Trace, TraceSelection};

/// The parameters that choose traces.
pub(super) const TRACE: Word = Word::text(
    "trace",
    "web12",
    "files, traces of the folder, web12, orm-busy, or generated: zipf, scan, shift",
)
.with_role(Role::Data);
pub(super) const TRACES: Word = Word::text(
    "traces",
    "",
    "a folder with traces: CSV, oracleGeneral or dvt",
)
.with_role(Role::Setting)
.instead_of("trace");
pub(super) const COLUMNS: Word = Word::text(
    "columns",
    "",
    "the columns of CSV files, from 1: KEY or KEY:SIZE",
)
.with_role(Role::Setting);
pub(super) const TRACE_KEYS: Word =
    Word::whole("keys", "", "keys of generated traces; otherwise 100k")
        .within(1.0, 1e8)
        .with_role(Role::Setting);
pub(super) const TRACE_REQUESTS: Word =
    Word::whole("requests", "", "requests of generated traces; otherwise 1M")
        .within(1.0, 1e9)
        .with_role(Role::Setting);

pub(super) static SUBJECT: Subject = Subject {
    name: "eviction",
    title: "Hit rates of eviction policies",
    text: "Traces are replayed through the code of the policies, in the process of the lab. fifo evicts the \
        oldest key, and belady knows the future: no policy can be better, unless objects have sizes. cache is the size of \
        the cache, in percent of the size of all keys.",
    words: &[
        Word::text("policy", "all", "policies, in addition to fifo and belady")
            .one_of(policy_names)
            .with_role(Role::List),
        TRACE,
        Word::text("cache", "1,3,10", "percent of the size of all keys").within(0.0001, 100.0),
        Word::whole(
            "rate",
            "10k",
            "requests per second: how fast time passes for access clocks and LFU counters",
        ),
        Word::whole("samples", "5", "maxmemory-samples").within(1.0, 64.0),
        Word::whole("lfu-log-factor", "10", "how slowly LFU counters grow").within(0.0, 1e9),
        Word::whole(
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
pub(crate) const AGAINST_FIFO: &str = "misses, % of FIFO's";
pub(crate) const CPU: &str = "CPU time per request, ns";
pub(crate) const MEMORY: &str = "memory of the policy per key, bytes";
pub(crate) const ABOVE_FIFO: &str = "above FIFO";
pub(crate) const BELOW_BELADY: &str = "below Belady";
pub(crate) const GAP: &str = "gap %";
pub(crate) const MOST_STEPS: &str = "steps";
pub(super) const HITS: &str = "requests that find their key, %";

/// The names of all policies, except those that need keys with a TTL: traces have none.
fn policy_names() -> Vec<&'static str> {
    let served = plugins::backends()
        .eviction_policies()
        .iter()
        .filter(|row| !row.volatile_only);
    let references = REFERENCES.map(|row| row.0);
    served.map(|row| row.name).chain(references).collect()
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
pub(super) fn load_traces(round: &mut Round) -> Result<Vec<Trace>> {
    let load = round.loads().remove(0);
    let usual = Synthetic::default();
    let whole = |word| load.given(word).map(|_| load.whole_of(word));
    let selection = TraceSelection {
        folder: load.given("traces").map(Into::into),
        names: values_of(&round.words, "trace").to_vec(),
        columns: load.given("columns").map(str::parse).transpose()?,
        synthetic: Synthetic {
            keys: whole("keys").unwrap_or(usual.keys),
            requests: whole("requests").map_or(usual.requests, |count| count as usize),
            seed: round.seed,
        },
    };
    let traces = selection.load()?;
    round.set_values("trace", traces.iter().map(|it| it.name.clone()).collect());
    Ok(traces)
}

/// Finds the trace that the measurement's parameter `trace` names.
pub(super) fn trace_of<'a>(trial: Trial<'_>, traces: &'a [Trace]) -> Result<&'a Trace> {
    let name = trial.load.text_of("trace");
    let trace = traces.iter().find(|trace| trace.name == name);
    trace.with_context(|| format!("the trace {name} was not loaded"))
}

/// Replays a trace through the policy with this name.
pub(super) fn replay_named(
    policy: &str,
    trace: &Trace,
    capacity: u64,
    settings: &Settings,
    seed: u64,
) -> Result<Outcome> {
    if let Some(entry) = plugins::backends()
        .eviction_policies()
        .iter()
        .find(|row| row.name == policy)
    {
        return replay::replay(entry, trace, capacity, settings, seed);
    }
    match REFERENCES.iter().find(|row| row.0 == policy) {
        Some((_, replay)) => Ok(replay(trace, capacity)),
        None => bail!("the policy '{policy}' does not exist"),
    }
}

/// The parameter `cache`, in millionths of the size of all keys.
fn millionths(load: &Load) -> u32 {
    rounded_down((load.number_of("cache") * 1e4).round())
}

fn round(round: &mut Round) -> Result<()> {
    let traces = load_traces(round)?;
    round.found.traces = traces.iter().map(Facts::of).collect();
    let sizes: Vec<u32> = round.loads().iter().map(millionths).collect();
    for trace in &traces {
        let too_small = sizes.iter().filter(|&&size| trace.capacity(size).is_none());
        let remark = too_small.max().map(|&size| trace.why_too_small(size));
        round.found.remarks.extend(remark);
    }
    let given = values_of(&round.words, "policy").iter();
    let policies = distinct(given.map(String::as_str).chain(["fifo", "belady"]));
    round.systems = policies.into_iter().map(system_of).collect();
    round.measure_each(|trial, row| measure(trial, trace_of(trial, &traces)?, row))?;
    let of = |row: &Row, all: &[Row], policy: &str, what: &str| {
        values_beside(row, all, what, |other| other.system == policy).next()
    };
    round.derive_detail(ABOVE_FIFO, |row, all| {
        Some(row.value_of(HITS)? - of(row, all, "fifo", HITS)?)
    });
    round.derive_detail(BELOW_BELADY, |row, all| {
        Some(of(row, all, "belady", HITS)? - row.value_of(HITS)?)
    });
    round.derive_detail(GAP, |row, all| {
        Some(100.0 * row.value_of(ABOVE_FIFO)? / of(row, all, "belady", ABOVE_FIFO)?)
    });
    // Add each policy's CPU time above that of the policy `random`, which keeps no metadata.
    round.derive_detail("+ns", |row, all| {
        Some(row.value_of(CPU)? - of(row, all, "random", CPU)?)
    });
    for row in &mut round.found.rows {
        // The ratio to FIFO's misses never divides by zero: the first request is always a miss.
        let both = row.value_of(HITS).zip(row.value_of(ABOVE_FIFO));
        let misses = both.map(|(hits, above)| 100.0 * ((100.0 - hits) / (100.0 - hits + above)));
        row.less(AGAINST_FIFO, misses);
        // The misses are shown right after the hits.
        row.figures[1..].rotate_right(1);
    }
    Ok(())
}

fn measure(trial: Trial<'_>, trace: &Trace, row: &mut Row) -> Result<()> {
    let load = trial.load;
    let policy = trial.system.name.as_str();
    let Some(capacity) = trace.capacity(millionths(load)) else {
        return Ok(());
    };
    let settings = Settings {
        rate: load.whole_of("rate"),
        samples: load.whole_of("samples"),
        log_factor: load.whole_of("lfu-log-factor"),
        decay_minutes: load.whole_of("lfu-decay-time"),
    };
    let outcome = replay_named(policy, trace, capacity, &settings, trial.seed)?;
    let requests = trace.keys.len() as f64;
    row.more(HITS, 100.0 * outcome.hits as f64 / requests);
    if trace.has_sizes() {
        let percent = 100.0 * outcome.hit_bytes as f64 / trace.bytes_asked() as f64;
        row.more("requested bytes that are found, %", percent);
    }
    row.detail("capacity", capacity as f64);
    row.detail("hits", outcome.hits as f64);
    row.detail("evictions", outcome.evictions as f64);
    if let Some(cost) = outcome.cost {
        let has_marks = plugins::backends()
            .eviction_policies()
            .iter()
            .any(|entry| entry.name == policy && entry.marks());
        let per_key = |bytes: u64| {
            bytes as f64 / outcome.residents as f64 + if has_marks { 2.0 } else { 0.0 }
        };
        row.less(CPU, cost.run_ns as f64 / requests);
        row.less(MEMORY, per_key(cost.bytes));
        row.detail("peak B/key", per_key(cost.bytes_peak));
        row.highest("p99.9 steps", cost.steps_p999 as f64);
        row.highest(MOST_STEPS, cost.steps_max as f64);
    }
    Ok(())
}
