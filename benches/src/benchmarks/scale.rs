//! How the throughput grows with the number of threads that receive and send, and which part is the limit.
//!
//! Each server is started with each number of threads, and more and more clients send requests, as long as the replies come
//! in time. The CPU time of single threads gives the cost of a request: in the executor, which is the thread that runs the
//! commands, and in all others. From these costs follows what a server could do if each thread had a core to itself. That
//! is computed, not measured, and every table and chart says so.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::common::{self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, WORKLOAD};
use crate::load::{Limit, Workload};
use crate::measure::{ThreadClock, ThreadTimes};
use crate::parameters::{Role, Word, number, rounded_down, values_of};
use crate::record::{Plot, Row};
use crate::round::{Round, Subject, Trial};
use crate::server::{Kind, Server};

pub(super) static SUBJECT: Subject = Subject {
    name: "scale",
    title: "Throughput by number of threads",
    text: "More and more clients send requests, as long as 99 % of the replies come within the latency. Dashed lines are \
        computed from the CPU time per request: as if each thread had a core to itself and the clients ran on other \
        machines. Locks and caches that many cores share can make the real values lower. The threads of Valkey wait \
        actively, so their CPU time says little about the cost of a request.",
    words: &[
        Word::whole(
            "threads",
            "1,2,3,4",
            "threads that receive and send, with the executor",
        )
        .within(1.0, 128.0),
        WORKLOAD,
        CLIENTS.usually("8,50,200").with_role(Role::List),
        PIPELINE,
        BYTES,
        KEYS.usually("100k"),
        Word::text(
            "latency",
            "5",
            "milliseconds in which 99 % of the replies must come",
        )
        .within(0.0, 1e6),
        Word::whole(
            "up-to",
            "16",
            "the most threads for which the throughput is computed",
        )
        .within(1.0, 128.0)
        .with_role(Role::Setting),
        SECONDS.usually("0.5"),
        CORES.usually("free"),
    ],
    has_servers: true,
    rounds: 4,
    measure: round,
};

/// A thread that uses more than this share of a core is saturated.
const FULL: f64 = 0.9;

/// The machine is saturated if a thread waits for a core for more than this share of the time.
const CROWDED: f64 = 0.15;

/// The throughput and CPU cost that were measured with one particular number of clients.
#[derive(Clone, Copy, Debug, Default)]
struct Step {
    clients: u32,
    rate: f64,
    p99_us: f64,
    /// CPU time per request in the thread that runs the commands, and in all other threads together.
    executor_us: f64,
    others_us: f64,
    limit: &'static str,
}

impl Step {
    /// The computed requests per second if each of `threads` threads had its own core, and the clients ran on other
    /// machines.
    fn capacity(&self, threads: u32) -> f64 {
        let each_other = self.others_us / f64::from(threads.max(2) - 1);
        1e6 / self.executor_us.max(each_other).max(f64::MIN_POSITIVE)
    }
}

fn round(round: &mut Round) -> Result<()> {
    let sorted = |word| {
        let numbers = values_of(&round.words, word)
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
    let mut options = vec!["--io-threads", trial.load.text_of("threads")];
    if matches!(trial.system.kind, Kind::Dovetail(_)) && trial.load.whole_of("threads") > 1 {
        // Without this option, the I/O threads would not start on a machine with too few cores.
        options.extend(["--io-threads-always-active", "yes"]);
    }
    let mut server = trial.start_server(&options)?;
    let workload = common::workload(trial)?;
    for preload in &workload.preloads {
        common::preload(trial.load, &server, preload)?;
    }
    let mut best: Option<Step> = None;
    for &clients in clients {
        let step = server.watched(|server| step(trial, server, &workload, clients))?;
        if best.is_some() && step.p99_us > 1e3 * trial.load.number_of("latency") {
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
    let outcome = generator.run_until(Limit::Time(trial.load.time_of("seconds")))?;
    let mut threads = process.threads()?;
    for (id, times) in &mut threads {
        *times = times.since(before.get(id).copied().unwrap_or_default());
    }
    // The first thread of a process has the id of the process.
    let executor = threads.remove(&process.0).unwrap_or_default();
    let others: Vec<ThreadTimes> = threads.into_values().collect();
    let generator = own.times()?.since(own_before);
    let per_request = |ns: u64| ns as f64 / 1e3 / outcome.requests as f64;
    Ok(Step {
        clients,
        rate: outcome.per_second(),
        p99_us: outcome.latencies.percentiles().p99,
        executor_us: per_request(executor.run_ns),
        others_us: per_request(others.iter().map(|used| used.run_ns).sum()),
        limit: limit(executor, &others, generator, outcome.elapsed),
    })
}

/// Names the bottleneck: the part that was saturated during the measurement.
fn limit(
    executor: ThreadTimes,
    others: &[ThreadTimes],
    generator: ThreadTimes,
    time: Duration,
) -> &'static str {
    let share = |ns: u64| ns as f64 / time.as_nanos().max(1) as f64;
    let is_full = |used: &ThreadTimes| share(used.run_ns) > FULL;
    let is_crowded = |used: &ThreadTimes| share(used.wait_ns) > CROWDED;
    if others.iter().chain([&executor, &generator]).any(is_crowded) {
        "machine"
    } else if is_full(&executor) {
        "executor"
    } else if others.iter().any(is_full) {
        "threads"
    } else if is_full(&generator) {
        "generator"
    } else {
        "latency"
    }
}

fn put_step(trial: Trial<'_>, row: &mut Row, step: Step, all_threads: &[u32]) {
    let threads = trial.load.whole_of("threads");
    row.more("thousand requests per second", step.rate / 1e3);
    row.less("CPU time of the executor per request, us", step.executor_us);
    let all_us = step.executor_us + step.others_us;
    row.less("CPU time of all threads per request, us", all_us);
    row.detail("clients", f64::from(step.clients));
    row.detail("p99 us", step.p99_us);
    row.detail("others us", step.others_us);
    row.detail("computed krps", step.capacity(threads) / 1e3);
    row.note(format!("limit: {}", step.limit));
    let title = "throughput, measured and computed";
    let plot = Plot::new(title, "threads", "thousand requests per second");
    let computed = stands_for(threads, all_threads, trial.load.whole_of("up-to"));
    let points = computed.map(|more| (f64::from(more), step.capacity(more) / 1e3));
    row.draw_curve(&plot, true, points.collect());
    row.draw_curve(&plot, false, vec![(f64::from(threads), step.rate / 1e3)]);
}

/// The thread counts whose throughput is computed from the costs measured with `threads`: from `threads` to just
/// below the next measured count. Costs with 1 or 2 threads are not extrapolated, because only with these counts
/// does Dovetail's executor also serve clients itself.
fn stands_for(threads: u32, measured: &[u32], up_to: u32) -> impl Iterator<Item = u32> {
    (threads..=up_to)
        .take_while(move |&more| more == threads || (threads > 2 && !measured.contains(&more)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_that_of_the_slower_part() {
        let step = |executor_us, others_us| Step {
            executor_us,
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
    fn computed_lines_go_on_where_nothing_was_measured() {
        let measured = [2, 4, 6];
        let computed =
            measured.map(|threads| stands_for(threads, &measured, 8).collect::<Vec<_>>());
        assert_eq!(computed, [vec![2], vec![4, 5], vec![6, 7, 8]]);
    }

    #[test]
    fn limit_is_the_part_that_is_full() {
        let used = |run_ns, wait_ns| ThreadTimes { run_ns, wait_ns };
        let idle = used(50, 1);
        let full = used(95, 1);
        for (executor, other, generator, expected) in [
            (full, idle, idle, "executor"),
            (idle, full, full, "threads"),
            (idle, idle, full, "generator"),
            (idle, idle, idle, "latency"),
            (full, used(50, 40), idle, "machine"),
        ] {
            assert_eq!(
                limit(executor, &[other], generator, Duration::from_nanos(100)),
                expected
            );
        }
    }
}
