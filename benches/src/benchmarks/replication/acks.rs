//! Measures the latency of writes under each acknowledgement policy, and how many acknowledged writes are lost when
//! the primary dies.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::proxy::Proxy;

use super::group::{Group, offset};
use crate::benchmarks::common::{self, CLIENTS, CORES, SECONDS};
use crate::load::{Acknowledged, Client, WARM_UP, Worker, Writers, wait_until, writer_key};
use crate::parameters::{Parameter, Role};
use crate::plugins::{self, WAIT};
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::Kind;

const ACK: Parameter = Parameter::text(
    "ack",
    "async,wait,quorum,all",
    "when a write counts as acknowledged",
)
.one_of(|| {
    let mut names: Vec<_> = plugins::backends()
        .ack_policies()
        .iter()
        .map(|row| row.name)
        .collect();
    names.insert(1, WAIT);
    names
})
.with_role(Role::List);

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "acknowledgement",
    title: "Write latency by acknowledgement policy",
    text: "A primary with two replicas. async: the primary has the write; wait: a WAIT 1 after it has reported a \
        replica; quorum and all: two or three of the three servers have it.",
    params: &[ACK, CLIENTS, SECONDS.with_default("0.5"), CORES],
    has_servers: true,
    rounds: 5,
    measure: latency_round,
};

pub(crate) static WRITE_LOSS: Benchmark = Benchmark {
    name: "write-loss",
    title: "Acknowledged writes lost in a failover",
    text: "A primary with two replicas is killed during writes, and the replica with the largest offset is promoted. \
        Data in flight to the replicas are lost, as when a whole machine fails.",
    params: &[
        ACK,
        CLIENTS,
        Parameter::text(
            "delay",
            "5",
            "one-way network delay to a replica, in milliseconds",
        )
        .within(0.0, 1e3),
        SECONDS,
        CORES,
    ],
    has_servers: true,
    rounds: 2,
    measure: |round| {
        round.split_systems_by("ack");
        round.measure_each(loss)
    },
};

const LATENCY: &str = "p50 write latency, us";
const REPLICAS: usize = 2;
/// Parts of the error messages with which servers reject an unknown directive.
const UNKNOWN_DIRECTIVE: &[&str] = &["Bad directive", "Module Configuration detected"];

/// How long replicas may take to notice that their primary is gone.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

/// The server options for a value of the parameter `ack`. Values that need no options work on every server.
fn options(ack: &str) -> Vec<&str> {
    match ack {
        "async" | WAIT => Vec::new(),
        mode => vec!["--replication-mode", mode, "--replication-copies", "3"],
    }
}

fn start_primary(trial: Trial<'_>) -> Result<Group> {
    let started = Group::of_primary(trial, &options(&trial.system.variant));
    let text = started.as_ref().err().map(|error| format!("{error:#}"));
    if text.is_some_and(|text| UNKNOWN_DIRECTIVE.iter().any(|it| text.contains(it))) {
        bail!(
            "not supported: this acknowledgement policy needs the directives replication-mode and replication-copies, \
            and the server does not know them"
        );
    }
    started
}

fn connect_writers(trial: Trial<'_>, group: &Group) -> Result<Writers> {
    let acknowledged = match trial.system.variant.as_str() {
        "wait" => Acknowledged::ByWait,
        _ => Acknowledged::ByReply,
    };
    let clients = trial.scenario.usize_of("clients");
    Writers::connect(group.primary.addr, clients, acknowledged)
}

fn latency_round(round: &mut Round) -> Result<()> {
    round.split_systems_by("ack");
    round.measure_each(latency)?;
    // Other servers can wait for replicas only with WAIT, so compare all waiting modes with their `wait` rows.
    round.derive_detail("p50 speedup", |row, all| {
        let comparable = if row.system.ends_with(" async") {
            " async"
        } else {
            " wait"
        };
        let peers = common::values_beside(row, all, LATENCY, |peer| {
            peer.kind == Kind::Peer && peer.system.ends_with(comparable)
        });
        Some(peers.reduce(f64::min)? / row.value_of(LATENCY)?)
    });
    Ok(())
}

fn latency(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let mut group = start_primary(trial)?;
    group.add_replicas(trial, REPLICAS, None)?;
    let mut writers = connect_writers(trial, &group)?;
    let mut write = |span: Duration| {
        let begin = Instant::now();
        writers.write_until(&|| begin.elapsed() >= span)
    };
    write(WARM_UP)?;
    let written = write(trial.scenario.duration_of("seconds"))?;
    let refused = written.refused;
    let closed = written.closed_connections;
    ensure!(closed == 0, "the server closed a connection");
    if let Some(refusal) = written.first_refusal {
        bail!("{refused} writes were not acknowledged: {refusal}");
    }
    let us = written.latencies.percentiles();
    row.lower_is_better(LATENCY, us.p50);
    let per_second = written.count as f64 / written.elapsed.as_secs_f64();
    row.higher_is_better("throughput, acknowledged writes/s", per_second);
    row.latency_details("", us);
    Ok(())
}

/// Measures how many acknowledged writes are lost. The primary dies at the moment the proxy is cut; later replies do
/// not count as acknowledgements. Every writer overwrites its own key with increasing numbers, so its loss is the
/// last acknowledged number minus the stored one.
fn loss(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let mut group = start_primary(trial)?;
    let proxy = Proxy::with_delay(
        group.primary.addr.port(),
        trial.scenario.duration_of("delay") / 1000,
    )?;
    group.add_replicas(trial, REPLICAS, Some(&proxy))?;
    let mut writers = connect_writers(trial, &group)?;
    let writing = Worker::start(move |stop| writers.write_until(&|| stop.load(Ordering::SeqCst)));
    thread::sleep(trial.scenario.duration_of("seconds"));
    writing.ask_to_stop();
    proxy.refuse(true);
    proxy.cut();
    group.primary.kill_now()?;
    let written = writing.finish()?;
    let refusal = written.first_refusal.unwrap_or_default();
    ensure!(written.count > 0, "no write was acknowledged: {refusal}");
    let mut promoted = most_advanced(&group)?;
    if !options(&trial.system.variant).is_empty() {
        // Only two of the three servers are left, so `replication-mode all` would never acknowledge a write.
        promoted.configure("replication-mode", "async")?;
    }
    promoted.call(&["REPLICAOF", "NO", "ONE"])?;
    let mut lost = 0.0;
    for (writer, &last) in written.last.iter().enumerate() {
        let stored = match promoted.call(&["GET", &writer_key(writer)])? {
            Value::NullBulk => 0,
            reply => reply.text().parse()?,
        };
        lost += f64::from(last.saturating_sub(stored));
    }
    row.lower_is_better("acknowledged writes lost", lost);
    row.total("kills", 1.0);
    row.total("kills with loss", f64::from(lost > 0.0));
    row.highest("max lost", lost);
    row.detail("acknowledged", written.count as f64);
    Ok(())
}

/// The replica with the largest offset, after all replicas have noticed that the primary is gone.
fn most_advanced(group: &Group) -> Result<Client> {
    let mut replicas = Vec::new();
    for replica in &group.replicas {
        let mut client = replica.client()?;
        let otherwise = "a replica has not noticed that its primary is gone";
        wait_until(NOTICE_TIMEOUT, otherwise, || Ok(!client.has_primary()?))?;
        replicas.push((offset(&mut client)?, client));
    }
    let best = replicas.into_iter().max_by_key(|(offset, _)| *offset);
    Ok(best.context("there is no replica")?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dovetail_modes_need_options() {
        assert!(options("async").is_empty() && options("wait").is_empty());
        assert_eq!(
            options("all").join(" "),
            "--replication-mode all --replication-copies 3"
        );
    }
}
