//! Throughput and CPU cost over sockets, in a closed loop.
//!
//! Within a round (one pass over all loads), a server is reused from one load to the next, and restarted when a load
//! needs another dataset. A measurement connects, warms up, reads the CPU time, runs the load, and reads it again.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::proxy::Proxy;

use super::common::{
    self, BYTES_OR_RANGE, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, SYSCALLS, WORKLOAD,
};
use super::replay::{self, Plan, Replay};
use crate::load::{
    Client, Endpoint, Limit, Outcome, ReplyCounts, SET, Times, Traffic, ValueSizes, Workload, Ycsb,
    workload,
};
use crate::measure::{COUNTER, Usage};
use crate::parameters::{Millis, Parameter, Role, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{ACK, Deployment, Kind, NULL, RDB, Setup, ack};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "requests",
    title: "Throughput and CPU time per request",
    text: "Closed loop over TCP: each connection sends its next pipeline when the previous one is answered. All keys \
        are preloaded.",
    params: parameters![
        WORKLOAD,
        CLIENTS,
        IDLE,
        RTT,
        PIPELINE,
        BYTES_OR_RANGE,
        KEYS,
        DISTRIBUTION,
        PRELOAD,
        RDB,
        SECONDS.with_default("0.5"),
        REQUEST_COUNT,
        ACK,
        NULL,
        SYSCALLS,
        CORES,
    ],
    rounds: 5,
    measure: round,
    directives: &[ack::MODE, ack::COPIES],
    need: common::need_of_workloads,
    ..Benchmark::DEFAULT
};

pub(crate) const IDLE: Parameter<Option<u32>> = Parameter::new(
    "idle",
    "",
    "further connections, which are open and send nothing",
)
.within(0.0, 1e5);
pub(crate) const RTT: Parameter<Option<Millis>> =
    Parameter::new("rtt", "", "round-trip time that a proxy adds, in ms").within(0.0, 1e3);
const REQUEST_COUNT: Parameter<Option<u32>> =
    Parameter::new("requests", "", "number of requests per measurement").instead_of(SECONDS);

pub(crate) const CPU: Metric = Metric::lower_is_better("server CPU time per request", Unit::Micros);
pub(crate) const THROUGHPUT: Metric =
    Metric::higher_is_better("throughput", Unit::KiloOpsPerSecond);
const CPU_VS_NULL: Metric = Metric::detail("CPU vs null", Unit::Number);
const SYSCALLS_PER_REQUEST: Metric = Metric::detail("syscalls/op", Unit::Number);
/// The minimum number of batches in a run that counts system calls: in total, and per connection.
const COUNTED_BATCHES: usize = 20_000;
const COUNTED_BATCHES_EACH: usize = 20;

pub(super) const DISTRIBUTION: Parameter<&str> = Parameter::new(
    "distribution",
    "uniform",
    "key distribution: uniform, zipf, or zipf:THETA",
);
pub(super) const PRELOAD: Parameter<Option<&str>> = Parameter::new(
    "preload",
    "",
    "commands of the load phase, sent once per key; separated by ' ; '",
)
.with_role(Role::Setting);

/// A running server, the commands that it was filled with, and its next workload.
pub(super) struct Filled {
    pub(super) server: Deployment,
    written: Vec<(String, Times)>,
    pub(super) workload: Workload,
}

fn round(round: &mut Round) -> Result<()> {
    ack::split_systems(round)?;
    round.plan = Some(workload::fitted(round.scenarios()));
    round.measure_prepared(&mut prepare, &mut |trial, filled, row| {
        if !filled.is_measurable(trial) {
            return Ok(());
        }
        let server = &mut filled.server;
        server.watched(|server| measure(trial, server, &filled.workload, row))
    })?;
    round.derive(CPU_VS_NULL, against_null);
    Ok(())
}

/// Returns a server with the data that the workload needs.
pub(super) fn prepare(trial: Trial<'_>, earlier: Option<Filled>) -> Result<Filled> {
    let workload = common::workload(trial)?;
    // An earlier server that does not fit stops before the new one starts.
    let reusable = earlier.filter(|earlier| workload.can_follow(&earlier.workload));
    let (server, written) = match reusable {
        Some(earlier) => (earlier.server, earlier.written),
        None => (
            Deployment::start(trial.system, trial.testbed, Setup::of(trial))?,
            Vec::new(),
        ),
    };
    let mut filled = Filled {
        server,
        written,
        workload,
    };
    filled.fill(trial)?;
    Ok(filled)
}

impl Filled {
    /// Writes the data that the workload needs, unless they exist already.
    pub(super) fn fill(&mut self, trial: Trial<'_>) -> Result<()> {
        let scenario = trial.scenario;
        if trial.system.kind.is_null() {
            // The null responder stores nothing, but takes the length of its replies from the last SET.
            let mean = ValueSizes::of(scenario).mean();
            return self.server.client()?.repeat_command(1, SET, mean);
        }

        let command = scenario.get(WORKLOAD).split_whitespace();
        self.server.endpoint.configured.note(command);

        let mut times = Times::Keys;
        match self.workload.traffic {
            Traffic::Mix => {}
            Traffic::Ycsb(_) => {
                let load =
                    |server: &Deployment| Ycsb::load(&mut server.client()?, scenario.get(KEYS));
                self.server.watched(load)?;
            }
            Traffic::Recorded(_) => times = Times::Fixed(1),
        }

        let user_preloads = scenario.text(PRELOAD).split_terminator(" ; ");
        let mut preloads = self.workload.preloads.clone();
        preloads.extend(user_preloads.map(|command| (command.to_owned(), times)));
        for preload in preloads {
            if matches!(preload.1, Times::Always(_)) || !self.written.contains(&preload) {
                let write = |server: &Deployment| common::preload(scenario, server, &preload);
                self.server.watched(write)?;
                self.written.push(preload);
            }
        }
        Ok(())
    }

    /// False if the system is the null responder, and does not know the replies of the workload.
    pub(super) fn is_measurable(&self, trial: Trial<'_>) -> bool {
        !trial.system.kind.is_null() || self.workload.suits_null_responder()
    }
}

/// Runs the workload in a closed loop, and adds throughput and CPU time to the row.
fn measure(
    trial: Trial<'_>,
    server: &Deployment,
    workload: &Workload,
    row: &mut Row,
) -> Result<()> {
    let scenario = trial.scenario;
    let clients = trial.get(CLIENTS);
    let limit = match scenario.get(REQUEST_COUNT).unwrap_or_default() {
        0 => Limit::Time(scenario.get(SECONDS)),
        requests => Limit::Requests(requests.into()),
    };
    let is_plain_mix = matches!(workload.traffic, Traffic::Mix) && !workload.has_subscribers;
    ensure!(
        is_plain_mix || !ack::waits(trial.system),
        "ack=wait needs a plain mix of commands"
    );

    let nodes = server.endpoint.each_node();
    let idle = nodes.map(|node| idle_connections(&node, scenario.get(IDLE).unwrap_or_default()));
    let _idle = idle.collect::<Result<Vec<_>>>()?;
    // Each direction gets half of `rtt`.
    let (endpoint, _proxies) =
        delayed(&server.endpoint, scenario.get(RTT).unwrap_or_default() / 2)?;

    if let Some(recording) = workload.recording() {
        let plan = Plan::full_speed(recording, scenario.get(PIPELINE));
        let mut replay = Replay::prepare(recording, endpoint, plan)?;
        let (mut replayed, usage) = server.usage_during(|| replay.run())?;
        replay::judge_and_take_error(&replay, &mut replayed, row)?;
        put_metrics(trial, row, workload, &replayed.outcome, usage);
        return Ok(());
    }

    let mut generator = common::warm_generator(trial, endpoint, workload, clients)?;
    let (mut outcome, usage) = server.usage_during(|| generator.run_until(limit))?;
    if workload.has_unknown_commands {
        outcome.counts.excuse_unknown_commands();
    }
    put_metrics(trial, row, workload, &outcome, usage);

    // System calls are counted in a separate run, because counting slows the server down.
    if trial.is_first
        && scenario.get(SYSCALLS)
        && let Some(counter) = *COUNTER
        && let Some(process) = server.process()
    {
        let batches = COUNTED_BATCHES.max(COUNTED_BATCHES_EACH * clients);
        let run =
            || generator.run_until(Limit::Requests((batches * scenario.get(PIPELINE)) as u64));
        let (outcome, calls) =
            counter.calls_during(process, &[], trial.testbed.scratch()?.path(), run)?;
        row.put(SYSCALLS_PER_REQUEST, calls as f64 / outcome.requests as f64);
    }
    Ok(())
}

/// The way through proxies that delay each direction by `one_way`, and these proxies.
fn delayed(endpoint: &Endpoint, one_way: Duration) -> Result<(Endpoint, Vec<Proxy>)> {
    let mut endpoint = endpoint.clone();
    if one_way.is_zero() {
        return Ok((endpoint, Vec::new()));
    }

    let mut proxies = Vec::new();
    for node in &mut endpoint.nodes {
        let is_local = node.addr.ip() == Ipv4Addr::LOCALHOST;
        ensure!(is_local, "rtt needs a server on 127.0.0.1");
        let proxy = Proxy::with_delay(node.addr.port(), one_way)?;
        node.addr.set_port(proxy.port());
        proxies.push(proxy);
    }
    Ok((endpoint, proxies))
}

/// Opens connections, and waits until the server has accepted them all.
pub(super) fn idle_connections(node: &Endpoint, count: u32) -> Result<Vec<Client>> {
    let mut clients: Vec<Client> = Vec::new();
    // With poll, each wake-up costs time for every connection. So PINGs go out in waves that fit into the listen backlog.
    for wave in Vec::from_iter(0..count).chunks(100) {
        let first = clients.len();
        for _ in wave {
            clients.push(Client::connect(node)?);
        }

        // A connection that the server has refused may fail here already. Its reply says why.
        for client in &mut clients[first..] {
            drop(client.send_requests(b"*1\r\n$4\r\nPING\r\n"));
        }

        for (number, client) in wave.iter().zip(&mut clients[first..]) {
            let mut counts = ReplyCounts::default();
            let accepted = client
                .count_replies(1, &mut counts)
                .and_then(|()| counts.ensure_accepted());
            accepted.with_context(|| format!("the server takes only {number} connections"))?;
        }
    }
    Ok(clients)
}

/// The latencies of a closed loop are details only: they depend on the throughput that each server reaches.
fn put_metrics(
    trial: Trial<'_>,
    row: &mut Row,
    workload: &Workload,
    outcome: &Outcome,
    usage: Usage,
) {
    let cpu_us = common::put_outcome(trial, row, outcome, usage);
    common::put_misses(row, workload, &outcome.counts);
    row.put(CPU, cpu_us);
    row.put(THROUGHPUT, outcome.per_second() / 1e3);
}

/// A row's CPU time relative to the null responder with the same poller. Servers other than Dovetail are compared
/// with the cheapest null responder.
fn against_null(row: &Row, all: &[Row]) -> Option<f64> {
    let is_its_null = |other: &Row| match (&other.kind, &row.kind) {
        (Kind::Null(poller), Kind::Dovetail(own)) => poller == own,
        (Kind::Null(_), Kind::Peer) => true,
        _ => false,
    };
    Some(row.get(CPU)? / common::values_beside(row, all, CPU, is_its_null).reduce(f64::min)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    #[test]
    fn ratio_uses_the_null_responder_with_the_same_poller() {
        let mut rows = [
            ("epoll", 5.0),
            ("redis", 9.0),
            ("epoll", 4.0),
            ("poll", 3.0),
        ]
        .map(|(name, us)| row("w=get", name, CPU, &[us]));
        for null in &mut rows[2..] {
            null.kind = Kind::Null(null.system.clone());
        }
        assert_eq!(
            rows.each_ref().map(|row| against_null(row, &rows)),
            [Some(1.25), Some(3.0), None, None]
        );
    }
}
