//! Eviction policies over sockets: servers are used as a cache, all with the same `maxmemory` and
//! at the same request rate.
//!
//! A server is started for each measurement; one that the user runs is emptied instead.

mod load;
pub(crate) mod session;

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use indicatif::ProgressBar;
use serde::Serialize;

use self::load::{CacheCounts, Load};
use self::session::{Flush, Session, Target};
use super::reference::{NextUses, ReferencePolicy};
use super::replay::{Settings, replay};
use super::row;
use crate::load::workload::value;
use crate::matrix::order;
use crate::measure::comparison::Comparison;
use crate::measure::cpu::CpuUsage;
use crate::report::wire_policy::{page, table};
use crate::report::{print_text, write_text};
use crate::scenario::{Head, Results, Setup, SystemRounds, SystemVersion, build_of, progress};
use crate::server::process::ScratchDir;
use crate::server::systems::Kind;
use crate::trace::facts::Facts;
use crate::trace::{ATTRIBUTION, Trace, TraceSelection};

/// The most requests in the run that finds the speed of a server.
const TRIAL_REQUESTS: usize = 100_000;
/// The request rate for all servers, as a share of the slowest server's speed.
const RATE_SHARE: f64 = 0.9;

/// The options of this benchmark.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The options that every benchmark has.
    pub(crate) setup: Setup,
    /// The traces to replay.
    pub(crate) traces: TraceSelection,
    /// Whether to start the servers of the selection.
    pub(crate) starts_servers: bool,
    /// Servers that are already running.
    pub(crate) live: Vec<Target>,
    /// Whether the keys of running servers may be deleted.
    pub(crate) flush: Flush,
    /// The values of `maxmemory-policy` to measure.
    pub(crate) policies: Vec<String>,
    /// `maxmemory` in bytes, if the user gave it.
    pub(crate) maxmemory: Option<u64>,
    /// If `maxmemory` is `None`: its value, as a share of the memory that all keys take in the best
    /// peer.
    pub(crate) share: f64,
    /// Bytes of a value.
    pub(crate) value_bytes: usize,
    /// The most requests that are sent together.
    pub(crate) depth: usize,
    /// Requests per second, if the user gave them.
    pub(crate) rate: Option<u32>,
    /// The most requests of each trace.
    pub(crate) requests: usize,
    /// Settings of the policies in this process, for comparison.
    pub(crate) settings: Settings,
    /// The file for the HTML page.
    pub(crate) html: Option<PathBuf>,
}

/// One measurement.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Round {
    /// GETs that hit.
    pub(crate) hits: u64,
    /// GETs that missed.
    pub(crate) misses: u64,
    /// Error replies.
    pub(crate) errors: u64,
    /// The first error.
    pub(crate) first_error: Option<String>,
    /// GETs per second.
    pub(crate) rate: f64,
    /// Keys that the server evicted.
    pub(crate) evicted: u64,
    /// Keys at the end.
    pub(crate) keys: u64,
    /// `used_memory` at the end, in bytes.
    pub(crate) used: u64,
    /// Server CPU time per GET with the SETs of missing keys, in microseconds; only for servers on
    /// this machine.
    pub(crate) cpu_us: Option<f64>,
    /// The hit ratio of exact LRU with the same number of keys.
    pub(crate) lru_hit_ratio: f64,
    /// The hit ratio of Belady with the same number of keys.
    pub(crate) belady_hit_ratio: f64,
}

impl Round {
    /// The hit ratio.
    pub(crate) fn hit_ratio(&self) -> f64 {
        self.hits as f64 / (self.hits + self.misses + self.errors).max(1) as f64
    }
}

/// One policy and the results of all servers.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PolicyRecord {
    /// `maxmemory-policy`.
    pub(crate) policy: String,
    /// The results of each server.
    pub(crate) entries: Vec<SystemRounds<Round>>,
}

/// One trace and its results.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TraceRecord {
    /// The name.
    pub(crate) trace: String,
    /// The number of requests sent.
    pub(crate) requests: u64,
    /// The number of different keys.
    pub(crate) keys: u64,
    /// `maxmemory` of every server.
    pub(crate) maxmemory: u64,
    /// The intended number of GETs per second.
    pub(crate) rate: f64,
    /// For each server its name, and `used_memory` per key without a limit, in bytes.
    pub(crate) bytes_per_key: Vec<(String, f64)>,
    /// The results of each policy.
    pub(crate) policies: Vec<PolicyRecord>,
}

/// The JSON record.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Record {
    /// The machine, the cores and the servers.
    #[serde(flatten)]
    pub(crate) head: Head,
    /// The notice that the licence of the built-in traces requires.
    pub(crate) attribution: &'static str,
    /// Bytes of a value.
    pub(crate) value_bytes: usize,
    /// The most requests that are sent together.
    pub(crate) depth: usize,
    /// The results of each trace.
    pub(crate) traces: Vec<TraceRecord>,
}

/// Replays all traces, prints their tables, and writes the files.
///
/// # Errors
/// If a trace cannot be read, a server cannot be started, reached or filled, or a file cannot be
/// written. A server that does not have a policy is listed below the table.
pub(crate) fn run(plan: &Plan) -> Result<Results> {
    let mut traces = plan.traces.load()?;
    let bench = Bench {
        plan,
        targets: targets(plan)?,
        scratch: plan.setup.scratch()?,
        value: String::from_utf8(value(plan.value_bytes))?,
    };
    let mut record = Record {
        head: Head::begin("policy-wire", &plan.setup)?,
        attribution: ATTRIBUTION,
        value_bytes: plan.value_bytes,
        depth: plan.depth,
        traces: Vec::new(),
    };
    for target in &bench.targets {
        let mut session = bench.open(target)?;
        let system_version = SystemVersion {
            name: target.system.name.clone(),
            version: session.version(),
            build: session.pid.map_or_else(String::new, build_of),
        };
        session
            .close()
            .with_context(|| system_version.name.clone())?;
        record.head.add(system_version);
    }
    for trace in &mut traces {
        truncate_trace(trace, plan.requests);
        let measured = bench.measure(trace)?;
        print_text(&table(&measured));
        record.traces.push(measured);
        plan.setup.save(&record)?;
        if let Some(path) = &plan.html {
            write_text(path, &page(&record))?;
        }
    }
    let comparisons = comparisons(&record.traces);
    let policies = record.traces.iter().flat_map(|trace| &trace.policies);
    let errors = policies.flat_map(|policy| {
        let entries = policy.entries.iter();
        entries.filter_map(|entry| {
            let error = entry.error.as_ref()?;
            Some(format!("{} with {}: {error}", entry.system, policy.policy))
        })
    });
    let remarks: Vec<String> = errors.collect();
    let mut results = record.head.results(comparisons);
    results.remarks = remarks;
    results.traces = traces.iter().map(Facts::of).collect();
    Ok(results)
}

fn comparisons(traces: &[TraceRecord]) -> Vec<Comparison> {
    let mut hits = Comparison::more("requests that find their key, %");
    let mut cpu = Comparison::less("server CPU time per GET with the SETs of missing keys, us");
    for trace in traces {
        let has_several = trace.policies.len() > 1;
        for policy in &trace.policies {
            // Several policies are compared with each other, so each is a column.
            let row = match has_several {
                true => trace.trace.clone(),
                false => format!("{}, {}", trace.trace, policy.policy),
            };
            let entries = policy.entries.iter().cloned().map(|mut entry| {
                if has_several {
                    entry.system = format!("{} {}", entry.system, policy.policy);
                }
                entry
            });
            let entries: Vec<SystemRounds<Round>> = entries.collect();
            hits.add_entries(&row, &entries, |round| Some(100.0 * round.hit_ratio()));
            cpu.add_entries(&row, &entries, |round| round.cpu_us);
            for comparison in [&mut hits, &mut cpu] {
                comparison.describe(&row, [("trace", trace.trace.clone())]);
            }
        }
    }
    vec![hits, cpu]
}

fn targets(plan: &Plan) -> Result<Vec<Target>> {
    let mut targets = plan.live.clone();
    if plan.starts_servers {
        let systems = plan.setup.selection.systems()?.into_iter();
        targets.extend(systems.map(|system| Target { system, live: None }));
    }
    if targets.is_empty() {
        bail!("there is no server to measure");
    }
    Ok(targets)
}

/// Keeps only the first requests. Sizes are ignored, because over sockets all values have the same
/// length.
fn truncate_trace(trace: &mut Trace, requests: usize) {
    trace.keys.truncate(requests.max(1));
    let keys = trace.keys.iter().max().map_or(0, |&most| most as usize + 1);
    trace.sizes = vec![1; keys];
}

/// The plan, the servers and the value, for all measurements.
#[derive(Debug)]
struct Bench<'a> {
    plan: &'a Plan,
    targets: Vec<Target>,
    scratch: ScratchDir,
    value: String,
}

impl Bench<'_> {
    fn open(&self, target: &Target) -> Result<Session> {
        let plan = self.plan;
        let session = Session::open(target, &plan.setup.pinning, &self.scratch, plan.flush);
        session.with_context(|| target.system.name.clone())
    }

    fn load<'a>(&'a self, keys: &'a [u32], rate: Option<f64>) -> Load<'a> {
        Load {
            keys,
            value: &self.value,
            depth: self.plan.depth,
            rate,
        }
    }

    fn measure(&self, trace: &Trace) -> Result<TraceRecord> {
        let plan = self.plan;
        let keys = u32::try_from(trace.distinct())?;
        let (maxmemory, bytes_per_key) = self.choose_maxmemory(keys)?;
        let runs = plan.policies.len() * self.targets.len() * plan.setup.rounds;
        let bar = progress((runs * trace.keys.len()) as u64);
        let rate = match plan.rate {
            Some(rate) => f64::from(rate),
            None => RATE_SHARE * self.slowest(trace, maxmemory)?,
        };
        let mut record = TraceRecord {
            trace: trace.name.clone(),
            requests: trace.keys.len() as u64,
            keys: u64::from(keys),
            maxmemory,
            rate,
            bytes_per_key,
            policies: Vec::new(),
        };
        let next_uses = NextUses::of(trace);
        for policy in &plan.policies {
            let entries = self
                .targets
                .iter()
                .map(|target| SystemRounds::of(&target.system));
            let mut entries: Vec<SystemRounds<Round>> = entries.collect();
            for round in 0..plan.setup.rounds {
                for index in order(self.targets.len(), round, plan.setup.seed) {
                    let target = &self.targets[index];
                    bar.set_message(format!("{}: {policy}, {}", trace.name, target.system.name));
                    if entries[index].error.is_none() {
                        let mut outcome = self.once(target, policy, trace, &record, &bar);
                        if let Ok(round) = &mut outcome {
                            self.compare(trace, &next_uses, round)?;
                        }
                        entries[index].record(outcome);
                    }
                }
            }
            record.policies.push(PolicyRecord {
                policy: policy.clone(),
                entries,
            });
        }
        bar.finish_and_clear();
        Ok(record)
    }

    /// Fills every server. Returns `maxmemory`, and the memory per key of every server.
    fn choose_maxmemory(&self, keys: u32) -> Result<(u64, Vec<(String, f64)>)> {
        let (mut all, mut best): (_, Option<(bool, u64, u64)>) = (Vec::new(), None);
        for target in &self.targets {
            let mut session = self.open(target)?;
            let name = target.system.name.clone();
            let filled = session.fill(keys, &self.value);
            let closed = session.close();
            let (base, growth) = filled.with_context(|| name.clone())?;
            closed.with_context(|| name.clone())?;
            all.push((name, growth as f64 / f64::from(keys.max(1))));
            // Prefer peers, then the smallest memory.
            let is_other = target.system.kind != Kind::Peer;
            let own = (is_other, growth, base);
            best = Some(best.map_or(own, |best| best.min(own)));
        }
        let (_, growth, base) = best.unwrap_or_default();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a part of a number of bytes"
        )]
        let share = (growth as f64 * self.plan.share) as u64;
        Ok((self.plan.maxmemory.unwrap_or(base + share), all))
    }

    /// GETs per second of the slowest server, measured under the first policy that each server has.
    fn slowest(&self, trace: &Trace, maxmemory: u64) -> Result<f64> {
        let keys = &trace.keys[..trace.keys.len().min(TRIAL_REQUESTS)];
        let mut slowest = f64::INFINITY;
        for target in &self.targets {
            let mut session = self.open(target)?;
            let has = |policy: &&String| session.limit(maxmemory, policy).is_ok();
            let outcome = match self.plan.policies.iter().find(has) {
                Some(_) => {
                    let load = self.load(keys, None);
                    Some(load.run(&mut session.client, &ProgressBar::hidden()))
                }
                None => None,
            };
            let closed = session.close();
            let name = || target.system.name.clone();
            let outcome = outcome.transpose().with_context(name)?;
            closed.with_context(name)?;
            if let Some(counts) = outcome {
                slowest = slowest.min(keys.len() as f64 / counts.seconds.max(1e-6));
            }
        }
        if slowest.is_infinite() {
            bail!(
                "no server has any of the policies {}",
                self.plan.policies.join(", ")
            );
        }
        Ok(slowest)
    }

    /// Runs one measurement. The settings of a running server are restored even after an error.
    fn once(
        &self,
        target: &Target,
        policy: &str,
        trace: &Trace,
        record: &TraceRecord,
        bar: &ProgressBar,
    ) -> Result<Round> {
        let mut session = self.open(target)?;
        let load = self.load(&trace.keys, Some(record.rate));
        let round = session
            .limit(record.maxmemory, policy)
            .and_then(|()| drive(&mut session, &load, bar));
        let closed = session.close();
        let round = round?;
        closed?;
        Ok(round)
    }

    /// Computes the hits of exact LRU and Belady with the same number of keys.
    fn compare(&self, trace: &Trace, next_uses: &NextUses, round: &mut Round) -> Result<()> {
        let requests = trace.keys.len().max(1) as f64;
        let keys = round.keys.max(1);
        let lru = replay(
            row("exact-lru")?,
            trace,
            keys,
            &self.plan.settings,
            self.plan.setup.seed,
        )?;
        round.lru_hit_ratio = lru.hits as f64 / requests;
        round.belady_hit_ratio =
            ReferencePolicy::Belady.replay(trace, keys, next_uses).hits as f64 / requests;
        Ok(())
    }
}

fn drive(session: &mut Session, load: &Load<'_>, bar: &ProgressBar) -> Result<Round> {
    let evicted = session.info("stats", "evicted_keys")?;
    let account = |pid: Option<u32>| pid.map(CpuUsage::read).transpose();
    let before = account(session.pid)?;
    let CacheCounts {
        hits,
        misses,
        errors,
        first_error,
        seconds,
    } = load.run(&mut session.client, bar)?;
    let after = account(session.pid)?;
    let requests = load.keys.len().max(1) as f64;
    let spent = before
        .zip(after)
        .map(|(before, after)| after.since(&before).run_ns);
    Ok(Round {
        hits,
        misses,
        errors,
        first_error,
        rate: requests / seconds.max(1e-6),
        evicted: session
            .info("stats", "evicted_keys")?
            .saturating_sub(evicted),
        keys: session.keys()?,
        used: session.info("memory", "used_memory")?,
        cpu_us: spent.map(|nanos| nanos as f64 / 1e3 / requests),
        lru_hit_ratio: 0.0,
        belady_hit_ratio: 0.0,
    })
}
