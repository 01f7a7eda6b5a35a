//! How the throughput grows with the number of I/O threads, and where the bottleneck is.
//!
//! Each server is started with each number of threads, and more and more clients send requests, as long as the replies come
//! in time. The CPU time of single threads gives the cost of a request: in the main thread, which runs the
//! commands, and in all others. From these costs follows what a server could do if each thread had a core to itself. That
//! is projected, not measured, and every table and chart says so.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::common::{self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, WORKLOAD};
use crate::load::{Limit, Workload};
use crate::measure::{ThreadClock, ThreadTimes};
use crate::parameters::{Parameter, Role, number, rounded_down, values_of};
use crate::record::{Plot, Row};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, Server};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "scale",
    title: "Throughput by number of I/O threads",
    text: "The number of clients grows while the p99 latency stays within its limit. Dashed lines are not measured: \
        they are projected from the CPU time per request, as if each thread had its own core and the clients ran on \
        other machines. Contention for locks and CPU caches can make the real values lower. The I/O threads of \
        Valkey busy-poll, so their CPU time says little about the cost of a request.",
    params: &[
        Parameter::integer(
            "threads",
            "1,2,3,4",
            "io-threads, including the main thread",
        )
        .within(1.0, 128.0),
        WORKLOAD,
        CLIENTS.with_default("8,50,200").with_role(Role::List),
        PIPELINE,
        BYTES,
        KEYS.with_default("100k"),
        Parameter::text("latency", "5", "limit for the p99 latency, in milliseconds")
            .within(0.0, 1e6),
        Parameter::integer(
            "up-to",
            "16",
            "project the throughput up to this many threads",
        )
        .within(1.0, 128.0)
        .with_role(Role::Setting),
        SECONDS.with_default("0.5"),
        CORES.with_default("free"),
    ],
    has_servers: true,
    rounds: 4,
    measure: round,
};

/// A thread that uses more than this share of a core is saturated.
const SATURATED: f64 = 0.9;

/// The machine is saturated if a thread waits for a core for more than this share of the time.
const CONTENDED: f64 = 0.15;

/// The throughput and CPU cost that were measured with one particular number of clients.
#[derive(Clone, Copy, Debug, Default)]
struct Step {
    clients: u32,
    rate: f64,
    p99_us: f64,
    /// CPU time per request in the thread that runs the commands, and in all other threads together.
    main_us: f64,
    others_us: f64,
    bottleneck: &'static str,
}

impl Step {
    /// The projected requests per second if each of `threads` threads had its own core, and the clients ran on other
    /// machines.
    fn capacity(&self, threads: u32) -> f64 {
        let each_other = self.others_us / f64::from(threads.max(2) - 1);
        1e6 / self.main_us.max(each_other).max(f64::MIN_POSITIVE)
    }
}

fn round(round: &mut Round) -> Result<()> {
    let sorted = |param| {
        let numbers = values_of(&round.params, param)
            .iter()
            .filter_map(|it| number(it));
        let mut numbers: Vec<u32> = numbers.map(rounded_down).collect();
        numbers.sort_unstable();
        numbers
    };
    let clients = sorted("clients");
    let all_threads = sorted("threads");
    round.measure_each(|trial, row| {
        let best = best_step(trial, &clients)?;
        put_step(trial, row, best, &all_threads);
        Ok(())
    })
}

/// Measures with each number of `clients` until the p99 latency exceeds its limit. Returns the fastest earlier
/// result.
fn best_step(trial: Trial<'_>, clients: &[u32]) -> Result<Step> {
    let mut options = vec!["--io-threads", trial.scenario.text_of("threads")];
    if matches!(trial.system.kind, Kind::Dovetail(_)) && trial.scenario.u32_of("threads") > 1 {
        // Without this option, the I/O threads would not start on a machine with too few cores.
        options.extend(["--io-threads-always-active", "yes"]);
    }
    let mut server = trial.start_server(&options)?;
    let workload = common::workload(trial)?;
    for preload in &workload.preloads {
        common::preload(trial.scenario, &server, preload)?;
    }
    let mut best: Option<Step> = None;
    for &clients in clients {
        let step = server.watched(|server| step(trial, server, &workload, clients))?;
        if best.is_some() && step.p99_us > 1e3 * trial.scenario.number_of("latency") {
            break;
        }
        best = best.filter(|best| best.rate >= step.rate).or(Some(step));
    }
    best.context("there are no clients")
}

fn step(trial: Trial<'_>, server: &Server, workload: &Workload, clients: u32) -> Result<Step> {
    let mut generator = common::warm_generator(trial, server.addr, workload, clients as usize)?;
    let process = server.process;
    let own = ThreadClock::of_this_thread()?;
    let before = process.threads()?;
    let own_before = own.times()?;
    let outcome = generator.run_until(Limit::Time(trial.scenario.duration_of("seconds")))?;
    let mut threads = process.threads()?;
    for (id, times) in &mut threads {
        *times = times.since(before.get(id).copied().unwrap_or_default());
    }
    // The first thread of a process has the id of the process.
    let main = threads.remove(&process.0).unwrap_or_default();
    let others: Vec<ThreadTimes> = threads.into_values().collect();
    let generator = own.times()?.since(own_before);
    let per_request = |ns: u64| ns as f64 / 1e3 / outcome.requests as f64;
    Ok(Step {
        clients,
        rate: outcome.per_second(),
        p99_us: outcome.latencies.percentiles().p99,
        main_us: per_request(main.run_ns),
        others_us: per_request(others.iter().map(|used| used.run_ns).sum()),
        bottleneck: bottleneck(main, &others, generator, outcome.elapsed),
    })
}

/// Names the bottleneck: the part that was saturated during the measurement.
fn bottleneck(
    main: ThreadTimes,
    others: &[ThreadTimes],
    generator: ThreadTimes,
    time: Duration,
) -> &'static str {
    let share = |ns: u64| ns as f64 / time.as_nanos().max(1) as f64;
    let is_saturated = |used: &ThreadTimes| share(used.run_ns) > SATURATED;
    let is_contended = |used: &ThreadTimes| share(used.wait_ns) > CONTENDED;
    if others.iter().chain([&main, &generator]).any(is_contended) {
        "CPU contention"
    } else if is_saturated(&main) {
        "main thread"
    } else if others.iter().any(is_saturated) {
        "I/O threads"
    } else if is_saturated(&generator) {
        "load generator"
    } else {
        "none"
    }
}

fn put_step(trial: Trial<'_>, row: &mut Row, step: Step, all_threads: &[u32]) {
    let threads = trial.scenario.u32_of("threads");
    row.higher_is_better("throughput, k ops/s", step.rate / 1e3);
    row.lower_is_better("main thread CPU time per request, us", step.main_us);
    let all_us = step.main_us + step.others_us;
    row.lower_is_better("total CPU time per request, us", all_us);
    row.detail("clients", f64::from(step.clients));
    row.detail("p99 us", step.p99_us);
    row.detail("I/O threads CPU us", step.others_us);
    row.detail("projected k ops/s", step.capacity(threads) / 1e3);
    row.note(format!("bottleneck: {}", step.bottleneck));
    let title = "throughput, measured and projected";
    let plot = Plot::new(title, "threads", "throughput, k ops/s");
    let projected = extrapolated_to(threads, all_threads, trial.scenario.u32_of("up-to"));
    let points = projected.map(|more| (f64::from(more), step.capacity(more) / 1e3));
    row.draw_curve(&plot, true, points.collect());
    row.draw_curve(&plot, false, vec![(f64::from(threads), step.rate / 1e3)]);
}

/// The thread counts whose throughput is projected from the costs measured with `threads`: from `threads` to just
/// below the next measured count. Costs with 1 or 2 threads are not extrapolated, because only with these counts
/// does Dovetail's main thread also serve clients itself.
fn extrapolated_to(threads: u32, measured: &[u32], up_to: u32) -> impl Iterator<Item = u32> {
    (threads..=up_to)
        .take_while(move |&more| more == threads || (threads > 2 && !measured.contains(&more)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_that_of_the_slower_part() {
        let step = |main_us, others_us| Step {
            main_us,
            others_us,
            ..Step::default()
        };
        assert_eq!(
            [2, 5, 100].map(|threads| step(1.0, 8.0).capacity(threads)),
            [125e3, 500e3, 1e6]
        );
        assert_eq!(step(10.0, 0.0).capacity(1), 100e3);
    }

    #[test]
    fn projected_lines_go_on_where_nothing_was_measured() {
        let measured = [2, 4, 6];
        let projected =
            measured.map(|threads| extrapolated_to(threads, &measured, 8).collect::<Vec<_>>());
        assert_eq!(projected, [vec![2], vec![4, 5], vec![6, 7, 8]]);
    }

    #[test]
    fn bottleneck_is_the_saturated_thread() {
        let used = |run_ns, wait_ns| ThreadTimes { run_ns, wait_ns };
        let idle = used(50, 1);
        let full = used(95, 1);
        for (main, other, generator, expected) in [
            (full, idle, idle, "main thread"),
            (idle, full, full, "I/O threads"),
            (idle, idle, full, "load generator"),
            (idle, idle, idle, "none"),
            (full, used(50, 40), idle, "CPU contention"),
        ] {
            assert_eq!(
                bottleneck(main, &[other], generator, Duration::from_nanos(100)),
                expected
            );
        }
    }
}
