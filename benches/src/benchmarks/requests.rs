//! Throughput, latency and CPU cost over sockets.
//!
//! Within a round (one pass over all loads), a server is reused from one load to the next, and restarted when a load
//! needs another dataset. A measurement connects, warms up, reads the CPU time, runs the load, and reads it again.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::proxy::Proxy;

use super::common::{self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, SYSCALLS, WORKLOAD};
use crate::load::{Client, Endpoint, Limit, ReplyCounts, Times, Workload};
use crate::measure::COUNTER;
use crate::null::can_answer;
use crate::parameters::{Parameter, Role};
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, Target};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "requests",
    title: "Throughput, latency and CPU time per request",
    text: "Closed loop over TCP: each connection sends its next pipeline when the previous one is answered. All keys \
        are preloaded.",
    params: &[
        WORKLOAD,
        CLIENTS,
        Parameter::integer(
            "idle",
            "",
            "further connections, which are open and send nothing",
        )
        .within(0.0, 1e5),
        Parameter::text("rtt", "", "round-trip time that a proxy adds, in ms").within(0.0, 1e3),
        PIPELINE,
        BYTES,
        KEYS,
        Parameter::text(
            "distribution",
            "uniform",
            "key distribution: uniform, zipf, or zipf:THETA",
        ),
        Parameter::text(
            "preload",
            "",
            "commands of the load phase, sent once per key; separated by ' ; '",
        )
        .with_role(Role::Setting),
        SECONDS.with_default("0.5"),
        Parameter::integer("requests", "", "number of requests per measurement")
            .instead_of("seconds"),
        Parameter::switch(
            "null",
            "also measure the null responder, a server that stores nothing",
        ),
        SYSCALLS,
        CORES,
    ],
    has_servers: true,
    rounds: 5,
    measure: round,
};

pub(crate) const CPU: &str = "server CPU time per request, us";
pub(crate) const THROUGHPUT: &str = "throughput, k ops/s";
/// The minimum number of batches in a run that counts system calls: in total, and per connection.
const COUNTED_BATCHES: usize = 20_000;
const COUNTED_BATCHES_EACH: usize = 20;

/// A running server, the commands that it was filled with, and its next workload.
struct Filled {
    server: Target,
    written: Vec<(String, Times)>,
    workload: Workload,
}

fn round(round: &mut Round) -> Result<()> {
    round.measure_prepared(&mut prepare, &mut |trial, filled, row| {
        let server = &mut filled.server;
        let workload = &filled.workload;
        let mut names = workload.mix.iter().map(|share| share.0.command_name());
        if trial.system.kind.is_null() && (workload.has_subscribers || !names.all(can_answer)) {
            return Ok(());
        }
        server.watched(|server| measure(trial, server, workload, row))
    })?;
    round.derive_detail("CPU vs null", against_null);
    Ok(())
}

/// Writes the data that the workload needs, unless they exist already.
fn prepare(trial: Trial<'_>, earlier: Option<Filled>) -> Result<Filled> {
    let workload = common::workload(trial)?;
    let (mut server, mut written) = match earlier {
        Some(earlier) => (earlier.server, earlier.written),
        None => (trial.start_target(&[])?, Vec::new()),
    };
    let of_user = trial.scenario.text_of("preload").split_terminator(" ; ");
    let mut preloads = workload.preloads.clone();
    preloads.extend(of_user.map(|command| (command.to_owned(), Times::Keys)));
    if trial.system.kind.is_null() {
        // The null responder stores nothing, but takes the length of its replies from the last SET.
        preloads.clear();
        common::fill_strings(trial, &server, 1)?;
    }
    for preload in preloads {
        if matches!(preload.1, Times::Always(_)) || !written.contains(&preload) {
            server.watched(|server| common::preload(trial.scenario, server, &preload))?;
            written.push(preload);
        }
    }
    Ok(Filled {
        server,
        written,
        workload,
    })
}

fn measure(trial: Trial<'_>, server: &Target, workload: &Workload, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let clients = trial.scenario.usize_of("clients");
    let limit = match scenario.u32_of("requests") {
        0 => Limit::Time(scenario.duration_of("seconds")),
        requests => Limit::Requests(requests.into()),
    };
    let nodes = server.endpoint.each_node();
    let idle = nodes.map(|node| idle_connections(&node, scenario.u32_of("idle")));
    let _idle = idle.collect::<Result<Vec<_>>>()?;
    let (endpoint, _proxies) = delayed(&server.endpoint, scenario.duration_of("rtt") / 2000)?;
    let mut generator = common::warm_generator(trial, endpoint, workload, clients)?;
    let (outcome, usage) = server.usage_during(|| generator.run_until(limit))?;
    let cpu_us = common::put_outcome(trial, row, &outcome, usage);
    row.lower_is_better(CPU, cpu_us);
    row.higher_is_better(THROUGHPUT, outcome.per_second() / 1e3);
    let p99 = outcome.latencies.percentiles().p99;
    row.lower_is_better("p99 latency, us", p99);
    if trial.is_first
        && scenario.text_of("syscalls") == "yes"
        && let Some(counter) = *COUNTER
        && let Some(process) = server.process()
    {
        let batches = COUNTED_BATCHES.max(COUNTED_BATCHES_EACH * clients);
        let run = || {
            generator.run_until(Limit::Requests(
                (batches * scenario.usize_of("pipeline")) as u64,
            ))
        };
        let (outcome, calls) =
            counter.calls_during(process, &[], trial.testbed.scratch()?.path(), run)?;
        row.detail("syscalls/op", calls as f64 / outcome.requests as f64);
    }
    Ok(())
}

/// The way through proxies that delay each direction by `one_way`, and these proxies.
fn delayed(endpoint: &Endpoint, one_way: Duration) -> Result<(Endpoint, Vec<Proxy>)> {
    let mut endpoint = endpoint.clone();
    let mut proxies = Vec::new();
    for node in endpoint.nodes.iter_mut().filter(|_| !one_way.is_zero()) {
        let is_local = node.addr.ip() == Ipv4Addr::LOCALHOST;
        ensure!(is_local, "rtt needs a server on 127.0.0.1");
        let proxy = Proxy::with_delay(node.addr.port(), one_way)?;
        node.addr.set_port(proxy.port());
        proxies.push(proxy);
    }
    Ok((endpoint, proxies))
}

/// Opens connections, and waits until the server has accepted them all.
fn idle_connections(node: &Endpoint, count: u32) -> Result<Vec<Client>> {
    let mut all: Vec<Client> = Vec::new();
    // With poll, each wake-up costs time for every connection. So PINGs go out in waves that fit into the listen backlog.
    for wave in Vec::from_iter(0..count).chunks(100) {
        let first = all.len();
        for _ in wave {
            all.push(Client::connect(node)?);
        }
        // A connection that the server has refused may fail here already. Its reply says why.
        all[first..]
            .iter_mut()
            .for_each(|it| drop(it.send_requests(b"PING\r\n")));
        for (number, client) in wave.iter().zip(&mut all[first..]) {
            let mut counts = ReplyCounts::default();
            let accepted = client
                .count_replies(1, &mut counts)
                .and_then(|()| counts.ensure_accepted());
            accepted.with_context(|| format!("the server takes only {number} connections"))?;
        }
    }
    Ok(all)
}

/// A row's CPU time relative to the null responder with the same poller. Servers other than Dovetail are compared
/// with the cheapest null responder.
fn against_null(row: &Row, all: &[Row]) -> Option<f64> {
    let is_its_null = |other: &Row| match (&other.kind, &row.kind) {
        (Kind::Null(poller), Kind::Dovetail(own)) => poller == own,
        (Kind::Null(_), Kind::Peer) => true,
        _ => false,
    };
    Some(row.value_of(CPU)? / common::values_beside(row, all, CPU, is_its_null).reduce(f64::min)?)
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
