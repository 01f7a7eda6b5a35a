//! Hit rates of eviction policies: traces are replayed through all policies in this process.
//!
//! Every request is an access, whether it reads or writes. A missing key is added after other keys
//! were evicted to make room, unless its object is larger than the cache. The cache starts empty,
//! and all requests count.

mod cache;
pub(crate) mod check;
pub(crate) mod reference;
pub(crate) mod replay;
pub(crate) mod wire;

use anyhow::{Context as _, Result, bail};
use dovetail_seam::eviction::PolicyEntry;
use serde::Serialize;

use self::reference::{NextUses, ReferencePolicy};
use self::replay::{Outcome, Settings};
use super::{Head, Results, Setup, SystemVersion, progress};
use crate::matrix::order;
use crate::measure::comparison::Comparison;
use crate::measure::stats::Stats;
use crate::own;
use crate::report::policy::{summary_table, table};
use crate::report::print_text;
use crate::server::systems::Kind;
use crate::trace::facts::Facts;
use crate::trace::{ATTRIBUTION, Trace, TraceSelection};

/// The name of the comparison of each policy's misses with those of FIFO.
pub(crate) const AGAINST_FIFO: &str = "misses, % of FIFO's";

/// The options of this benchmark.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The options that every benchmark has.
    pub(crate) setup: Setup,
    /// The traces to replay.
    pub(crate) traces: TraceSelection,
    /// Names of the policies; empty for all.
    pub(crate) policies: Vec<String>,
    /// Cache sizes, in millionths of the size of all objects.
    pub(crate) sizes: Vec<u32>,
    /// Settings of the policies.
    pub(crate) settings: Settings,
}

/// A policy that is measured.
#[derive(Clone, Copy, Debug)]
enum Participant {
    /// A policy that a server can use.
    Server(&'static PolicyEntry),
    Reference(ReferencePolicy),
}

impl Participant {
    fn name(self) -> &'static str {
        match self {
            Self::Server(entry) => entry.name,
            Self::Reference(reference) => reference.name(),
        }
    }
}

/// The results of one policy at one cache size.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PolicyRounds {
    /// The name.
    pub(crate) policy: &'static str,
    /// Whether it is a reference policy that no server can use.
    pub(crate) is_reference: bool,
    /// Bytes of the mark that each key has under this policy.
    pub(crate) mark_bytes: u32,
    /// The result of each round.
    pub(crate) rounds: Vec<Outcome>,
}

impl PolicyRounds {
    /// The hit ratio, over the rounds.
    pub(crate) fn hit_ratio(&self, requests: u64) -> Stats {
        let ratio = |round: &Outcome| round.hits as f64 / requests.max(1) as f64;
        Stats::of(self.rounds.iter().map(ratio))
    }

    /// The byte hit ratio, over the rounds.
    pub(crate) fn byte_hit_ratio(&self, bytes: u64) -> Stats {
        let ratio = |round: &Outcome| round.hit_bytes as f64 / bytes.max(1) as f64;
        Stats::of(self.rounds.iter().map(ratio))
    }

    /// The statistics of a cost value over the rounds; `None` for reference policies.
    pub(crate) fn cost(&self, of: impl Fn(&Outcome, &replay::Cost) -> f64) -> Option<Stats> {
        let costs = self
            .rounds
            .iter()
            .filter_map(|round| Some((round, round.cost.as_ref()?)));
        let values: Vec<f64> = costs.map(|(round, cost)| of(round, cost)).collect();
        (!values.is_empty()).then(|| Stats::of(values))
    }

    /// Bytes of metadata per key: the mark, and the policy's own memory as selected by `of`.
    pub(crate) fn bytes_per_key(&self, of: impl Fn(&replay::Cost) -> u64) -> Option<f64> {
        let own = self.cost(|round, cost| of(cost) as f64 / round.residents.max(1) as f64);
        own.map(|own| own.median + f64::from(self.mark_bytes))
    }
}

/// One cache size and the results of all policies.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Cell {
    /// The size in millionths of the size of all objects.
    pub(crate) millionths: u32,
    /// The size in bytes, or in objects if they have no sizes.
    pub(crate) capacity: u64,
    /// The results of each policy.
    pub(crate) entries: Vec<PolicyRounds>,
}

impl Cell {
    /// The results of the policy with this name.
    pub(crate) fn entry(&self, policy: &str) -> Option<&PolicyRounds> {
        self.entries.iter().find(|entry| entry.policy == policy)
    }
}

/// One trace and the results for all cache sizes.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TraceRecord {
    /// The name.
    pub(crate) trace: String,
    /// The number of requests.
    pub(crate) requests: u64,
    /// The number of keys.
    pub(crate) keys: u64,
    /// The size of all objects.
    pub(crate) footprint: u64,
    /// The size of the objects in all requests, in bytes.
    pub(crate) bytes_asked: u64,
    /// Whether objects have sizes.
    pub(crate) has_sizes: bool,
    /// The results for each cache size that is large enough.
    pub(crate) cells: Vec<Cell>,
}

/// The JSON record.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Record {
    /// The machine, the cores and the servers.
    #[serde(flatten)]
    pub(crate) head: Head,
    /// The notice that the licence of the built-in traces requires.
    pub(crate) attribution: &'static str,
    /// Settings of the policies.
    pub(crate) settings: Settings,
    /// The results of each trace.
    pub(crate) traces: Vec<TraceRecord>,
}

/// Replays all traces, prints their tables, and writes the files.
///
/// # Errors
/// If a trace cannot be read, a policy is unknown or behaves incorrectly, or a file cannot be
/// written.
pub(crate) fn run(plan: &Plan) -> Result<Results> {
    let participants = participants(&plan.policies)?;
    let traces = plan.traces.load()?;
    let mut record = Record {
        head: Head::begin("policy", &plan.setup)?,
        attribution: ATTRIBUTION,
        settings: plan.settings,
        traces: Vec::new(),
    };
    record.head.add(SystemVersion::of_lab());
    print_text(&format!(
        "{} requests per second, {} samples\n{ATTRIBUTION}",
        plan.settings.rate, plan.settings.samples
    ));
    let bar = progress(
        traces
            .iter()
            .map(|trace| steps(plan, trace, &participants))
            .sum(),
    );
    for trace in &traces {
        let next_uses = NextUses::of(trace);
        let mut measured = TraceRecord {
            trace: trace.name.clone(),
            requests: trace.keys.len() as u64,
            keys: trace.distinct() as u64,
            footprint: trace.footprint(),
            bytes_asked: trace.bytes_asked(),
            has_sizes: trace.has_sizes(),
            cells: Vec::new(),
        };
        for (millionths, capacity) in capacities(plan, trace) {
            let mut entries: Vec<PolicyRounds> = participants.iter().map(entry_of).collect();
            for round in 0..plan.setup.rounds {
                for index in order(participants.len(), round, plan.setup.seed) {
                    let participant = participants[index];
                    let seed = plan.setup.seed.wrapping_add(round as u64);
                    let outcome = match participant {
                        Participant::Server(entry) => {
                            replay::replay(entry, trace, capacity, &plan.settings, seed)?
                        }
                        Participant::Reference(_) if round > 0 => continue,
                        Participant::Reference(reference) => {
                            reference.replay(trace, capacity, &next_uses)
                        }
                    };
                    entries[index].rounds.push(outcome);
                    bar.inc(trace.keys.len() as u64);
                    bar.set_message(format!("{}: {}", trace.name, participant.name()));
                }
            }
            measured.cells.push(Cell {
                millionths,
                capacity,
                entries,
            });
        }
        bar.suspend(|| print_text(&table(&measured)));
        record.traces.push(measured);
        plan.setup.save(&record)?;
    }
    bar.finish_and_clear();
    print_text(&summary_table(&record));
    let mut results = record.head.results(comparisons(&record.traces));
    results.traces = traces.iter().map(Facts::of).collect();
    results.remarks = left_out(plan, &traces);
    results.remarks.iter().for_each(|remark| print_text(remark));
    Ok(results)
}

/// Why some sizes were not measured: for each trace, the reason for the largest of them.
fn left_out(plan: &Plan, traces: &[Trace]) -> Vec<String> {
    let reason = |trace: &Trace| {
        let sizes = plan
            .sizes
            .iter()
            .filter(|&&size| trace.capacity(size).is_none());
        Some(trace.why_too_small(*sizes.max()?))
    };
    traces.iter().filter_map(reason).collect()
}

/// The number of requests that will be replayed for a trace, for the progress bar.
fn steps(plan: &Plan, trace: &Trace, participants: &[Participant]) -> u64 {
    let rounds = |participant: &Participant| match participant {
        Participant::Server(_) => plan.setup.rounds,
        Participant::Reference(_) => 1,
    };
    let rounds: usize = participants.iter().map(rounds).sum();
    (capacities(plan, trace).count() * rounds * trace.keys.len()) as u64
}

/// The cache sizes that are large enough for a trace: in millionths, and in bytes or objects.
fn capacities<'a>(plan: &'a Plan, trace: &'a Trace) -> impl Iterator<Item = (u32, u64)> + 'a {
    let sizes = plan.sizes.iter();
    sizes.filter_map(|&millionths| Some((millionths, trace.capacity(millionths)?)))
}

fn entry_of(participant: &Participant) -> PolicyRounds {
    let mark_bytes = match participant {
        Participant::Server(entry) if entry.marks() => 2,
        _ => 0,
    };
    PolicyRounds {
        policy: participant.name(),
        is_reference: matches!(participant, Participant::Reference(_)),
        mark_bytes,
        rounds: Vec::new(),
    }
}

/// The policies to measure. `fifo` and `belady` are always included, because the `gap` column needs
/// them.
fn participants(names: &[String]) -> Result<Vec<Participant>> {
    let served = own::policies().filter(|row| !row.volatile_only);
    let mut all: Vec<Participant> = served.map(Participant::Server).collect();
    all.extend(ReferencePolicy::ALL.map(Participant::Reference));
    for name in names {
        if own::policies().any(|row| row.volatile_only && row.name == name) {
            bail!("policy '{name}' needs deadlines, and no trace has any");
        }
        let known = || all.iter().map(|participant| participant.name());
        if !known().any(|known| known == name) {
            let known: Vec<&str> = known().collect();
            bail!("unknown policy '{name}'; known are {}", known.join(", "));
        }
    }
    let is_end =
        |name: &str| name == ReferencePolicy::Fifo.name() || name == ReferencePolicy::Belady.name();
    let wants =
        |name: &str| names.is_empty() || is_end(name) || names.iter().any(|own| own == name);
    all.retain(|participant| wants(participant.name()));
    Ok(all)
}

/// Finds a server policy by its name.
fn row(name: &str) -> Result<&'static PolicyEntry> {
    let found = own::policies().find(|row| row.name == name);
    found.with_context(|| format!("the policy '{name}' does not exist"))
}

fn comparisons(traces: &[TraceRecord]) -> Vec<Comparison> {
    let mut hits = Comparison::more("requests that find their key, %");
    let mut misses = Comparison::less(AGAINST_FIFO);
    let mut bytes = Comparison::more("requested bytes that are found, %");
    let mut cpu = Comparison::less("CPU time per request, ns");
    let mut memory = Comparison::less("memory of the policy per key, bytes");
    for trace in traces {
        for cell in &trace.cells {
            let percent = f64::from(cell.millionths) / 1e4;
            let row = format!("{}, {percent} %", trace.trace);
            // Never 0, because the first request misses.
            let missed = |entry: &PolicyRounds| 1.0 - entry.hit_ratio(trace.requests).median;
            let fifo = cell.entry(ReferencePolicy::Fifo.name()).map(missed);
            for entry in &cell.entries {
                // Nothing can be better than some references, so they do not take part in the comparison.
                let kind = if entry.is_reference {
                    Kind::Null(entry.policy.to_owned())
                } else {
                    Kind::Dovetail(entry.policy.to_owned())
                };
                let ratio = 100.0 * entry.hit_ratio(trace.requests).median;
                hits.add(&row, entry.policy, &kind, [ratio]);
                misses.add(
                    &row,
                    entry.policy,
                    &kind,
                    fifo.map(|fifo| 100.0 * (missed(entry) / fifo)),
                );
                let ratio = 100.0 * entry.byte_hit_ratio(trace.bytes_asked).median;
                bytes.add(&row, entry.policy, &kind, trace.has_sizes.then_some(ratio));
                memory.add(
                    &row,
                    entry.policy,
                    &kind,
                    entry.bytes_per_key(|cost| cost.bytes),
                );
                let nanos = entry.cost(|_, cost| cost.run_ns as f64);
                let each = nanos.map(|nanos| nanos.median / trace.requests.max(1) as f64);
                cpu.add(&row, entry.policy, &kind, each);
            }
            for comparison in [&mut hits, &mut misses, &mut bytes, &mut cpu, &mut memory] {
                let load = [
                    ("trace", trace.trace.clone()),
                    ("cache", percent.to_string()),
                ];
                comparison.describe(&row, load);
            }
        }
    }
    vec![hits, misses, bytes, cpu, memory]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifo_and_belady_are_always_measured() {
        let names = |names: &[&str]| -> Result<Vec<&str>> {
            let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
            Ok(participants(&names)?
                .iter()
                .map(|found| found.name())
                .collect())
        };
        assert_eq!(names(&["sieve"]).unwrap(), ["sieve", "fifo", "belady"]);
        assert!(names(&[]).unwrap().contains(&"exact-lfu"));
        assert!(!names(&[]).unwrap().contains(&"ttl"));
        let error = names(&["ttl"]).unwrap_err();
        assert!(error.to_string().contains("deadlines"));
        let error = names(&["arc"]).unwrap_err();
        assert!(error.to_string().contains("s3fifo"), "{error}");
    }
}
