//! The cost of replicas: a full resync, a steady stream of writes, and a reconnect.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::proxy::Proxy;

use super::group::{Group, SYNC_TIMEOUT, follow, offset};
use crate::benchmarks::common::{
    self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, RATE, SECONDS, megabytes,
};
use crate::load::{Client, Generator, Limit, OpenLoop, WARM_UP, Worker, wait_until};
use crate::measure::Stats;
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Server, await_idle};

pub(crate) static FULL_RESYNC: Benchmark = Benchmark {
    name: "full-resync",
    title: "Full resync of a new replica",
    text: "From REPLICAOF until the replica is connected and has all keys.",
    params: &[KEYS.with_default("200k,2M"), BYTES, CORES],
    has_servers: true,
    rounds: 2,
    measure: |round| round.measure_each(sync),
};

pub(crate) static REPLICA_LAG: Benchmark = Benchmark {
    name: "replica-lag",
    title: "Replica lag and the cost of replication",
    text: "First the primary gets SETs at a fixed rate, in bursts of one pipeline per client, so that all servers do \
        the same work. Then a closed loop measures its peak throughput.",
    params: &[
        Parameter::integer("replicas", "0,1,2", "replicas of the primary").within(0.0, 100.0),
        RATE.with_default("100k"),
        CLIENTS,
        PIPELINE.with_default("16"),
        BYTES,
        KEYS.with_default("100k"),
        SECONDS,
        CORES,
    ],
    has_servers: true,
    rounds: 2,
    measure: steady_round,
};

pub(crate) static RECONNECT: Benchmark = Benchmark {
    name: "reconnect",
    title: "Partial and full resyncs after a link outage",
    text: "The link between a primary and its replica is interrupted during writes.",
    params: &[
        RATE.with_default("5k,50k"),
        Parameter::text(
            "outage",
            "1",
            "seconds for which the replication link is down",
        )
        .within(0.0, 60.0),
        BYTES,
        KEYS.with_default("100k"),
        CORES,
    ],
    has_servers: true,
    rounds: 2,
    measure: |round| round.measure_each(cut),
};

const CPU: &str = "CPU time of the primary per SET, us";
/// The pause between two measurements of the lag, and between two checks whether the replica has
/// caught up.
const SAMPLING: Duration = Duration::from_millis(25);
const LOOKING: Duration = Duration::from_micros(100);

/// How long writes run before the connection to the replica is cut.
const BEFORE_CUT: Duration = Duration::from_millis(200);

fn sync(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let group = Group::of_primary(trial, &[])?;
    let replica = group.start_replica(trial)?;
    let mut client = replica.client()?;
    let mut source = group.primary.client()?;
    let resync = || {
        let begin = Instant::now();
        follow(trial, &mut client, group.primary.addr)?;
        let wall_s = begin.elapsed().as_secs_f64();
        let idle = await_idle(&mut source).and_then(|_| await_idle(&mut client));
        idle.context("after the full resync")?;
        Ok(wall_s)
    };
    let watched = || replica.process.usage_during(resync);
    let ((wall_s, taken), given) = group.primary.process.usage_during(watched)?;
    row.lower_is_better("full resync time, s", wall_s);
    for (role, usage) in [("primary", given), ("replica", taken)] {
        let label = format!("CPU time of the {role} and its children, s");
        row.lower_is_better(&label, usage.cpu + usage.children);
    }
    row.detail("child CPU s", given.children);
    Ok(())
}

fn steady_round(round: &mut Round) -> Result<()> {
    round.measure_each(steady)?;
    let alone = |row: &Row, all: &[Row]| common::value_with(row, all, "replicas", "0", CPU);
    round.derive_detail("CPU us/replica", |row, all| {
        Some((row.value_of(CPU)? - alone(row, all)?) / row.scenario.number_of("replicas"))
    });
    round.derive_detail("CPU %/replica", |row, all| {
        Some(100.0 * row.value_of("CPU us/replica")? / alone(row, all)?)
    });
    Ok(())
}

fn steady(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let mut group = Group::of_primary(trial, &[])?;
    group.add_replicas(trial, trial.scenario.usize_of("replicas"), None)?;
    let mut generator = common::set_generator(trial, group.primary.addr)?;
    generator.run_until(Limit::Time(WARM_UP))?;
    await_all(&group)?;
    let sampler = sample_lag(&group)?;
    let begin = Instant::now();
    let bursts = || write_bursts(trial, &mut generator);
    let (written, usage) = group.primary.process.usage_during(bursts)?;
    row.lower_is_better(CPU, 1e6 * usage.cpu / written);
    row.detail(
        "fixed rate k ops/s",
        written / begin.elapsed().as_secs_f64() / 1e3,
    );
    let lags = sampler.finish()?;
    if !lags.is_empty() {
        for (unit, at) in [("KB", 0), ("ms", 1)] {
            let lag = Stats::of(lags.iter().map(|lag| lag[at]));
            row.detail(&format!("lag {unit}"), lag.median);
            row.highest(&format!("max lag {unit}"), lag.high);
        }
    }
    let outcome = generator.run_until(Limit::Time(trial.scenario.duration_of("seconds")))?;
    let end = Instant::now();
    await_all(&group)?;
    let then_ms = end.elapsed().as_secs_f64() * 1e3;
    let thousands = outcome.per_second() / 1e3;
    row.higher_is_better("peak throughput, k SETs/s", thousands);
    row.detail("catch-up ms", group.replicas.first().map(|_| then_ms));
    outcome.counts.ensure_accepted()
}

/// Sends SETs in bursts at the rate of the load. Returns their number.
fn write_bursts(trial: Trial<'_>, generator: &mut Generator) -> Result<f64> {
    let scenario = trial.scenario;
    let begin = Instant::now();
    let mut written = 0.0;
    while begin.elapsed() < scenario.duration_of("seconds") {
        // A limit of one request makes every client send exactly one batch.
        let outcome = generator.run_until(Limit::Requests(1))?;
        outcome.counts.ensure_accepted()?;
        written += outcome.requests as f64;
        let due = Duration::from_secs_f64(written / scenario.number_of("rate"));
        thread::sleep(due.saturating_sub(begin.elapsed()));
    }
    Ok(written)
}

/// Waits until every replica has applied the current offset of the primary.
fn await_all(group: &Group) -> Result<()> {
    let target = offset(&mut group.primary.client()?)?;
    for replica in &group.replicas {
        let mut client = replica.client()?;
        wait_until(SYNC_TIMEOUT, "the replica is still behind", || {
            Ok(offset(&mut client)? >= target)
        })?;
    }
    Ok(())
}

/// Samples the lag of the first replica: the KB that it has yet to apply, and the milliseconds until it has applied
/// them. A primary without replicas gets just as many INFO commands, so that the costs are comparable.
fn sample_lag(group: &Group) -> Result<Worker<Vec<[f64; 2]>>> {
    let mut primary = group.primary.client()?;
    let mut replica = group.replicas.first().map(Server::client).transpose()?;
    Ok(Worker::start(move |stop| {
        let mut lags = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let target = offset(&mut primary)?;
            let begin = Instant::now();
            if let Some(replica) = &mut replica {
                let first = offset(replica)?;
                let mut applied = first;
                while applied < target {
                    let is_in_time = begin.elapsed() < SYNC_TIMEOUT;
                    ensure!(is_in_time, "the replica is still behind");
                    thread::sleep(LOOKING);
                    applied = offset(replica)?;
                }
                let behind = target.saturating_sub(first) as f64;
                lags.push([behind / 1e3, begin.elapsed().as_secs_f64() * 1e3]);
            }
            thread::sleep(SAMPLING);
        }
        Ok(lags)
    }))
}

fn cut(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let mut group = Group::of_primary(trial, &[])?;
    let proxy = Proxy::with_delay(group.primary.addr.port(), Duration::ZERO)?;
    group.add_replicas(trial, 1, Some(&proxy))?;
    let mut primary = group.primary.client()?;
    let mut replica = group.replicas[0].client()?;
    let sets = common::sets(trial, trial.scenario.u32_of("keys"), 1)?;
    let writer =
        OpenLoop::of_one_writer(trial.scenario.u32_of("rate")).send_to(group.primary.addr, sets)?;
    thread::sleep(BEFORE_CUT);
    let before = resyncs(&mut primary)?;
    let from = offset(&mut primary)?;
    proxy.refuse(true);
    proxy.cut();
    thread::sleep(trial.scenario.duration_of("outage"));
    let until = offset(&mut primary)?;
    proxy.refuse(false);
    let begin = Instant::now();
    wait_until(SYNC_TIMEOUT, "the replica has not caught up", || {
        Ok(replica.has_primary()? && offset(&mut replica)? >= until)
    })?;
    row.lower_is_better(
        "catch-up time after the outage, s",
        begin.elapsed().as_secs_f64(),
    );
    writer.finish()?.ensure_accepted()?;
    let after = resyncs(&mut primary)?;
    for (label, at) in [("partial resyncs", 0), ("full resyncs", 1)] {
        let both = after[at].zip(before[at]);
        row.total(label, both.map(|(now, then)| (now - then) as f64));
    }
    row.detail("missed MB", megabytes(until.saturating_sub(from)));
    let backlog = primary.info("replication")?.integer("repl_backlog_size");
    row.detail("backlog MB", backlog.ok().map(megabytes));
    Ok(())
}

/// The numbers of partial and of full resyncs that a primary has made, if it counts them.
fn resyncs(primary: &mut Client) -> Result<[Option<u64>; 2]> {
    let info = primary.info("stats")?;
    Ok(["sync_partial_ok", "sync_full"].map(|name| info.integer(name).ok()))
}
