//! Kills a primary, lets three sentinels promote a replica, and records when each step of the failover ends.
//!
//! The steps are the events that the sentinels publish. A
//! client asks the sentinels for the primary's address, sends a write there, and repeats this until it is accepted.
//!
//! Sentinel cannot find the followers of an outside link. There, the benchmark waits for `down-after`, and promotes one.

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::node::logs;
use dovetail_testkit::process::TempDir;
use dovetail_testkit::{Node, Replicated, Sentinels};

use super::sentinels::{self, DOWN_AFTER, NAME, SENTINELS, down_after};
use super::{PARALLEL, measure_in_steps};
use crate::benchmarks::common::CORES;
use crate::load::{Client, texts, wait_until};
use crate::parameters::choice;
use crate::parameters::{Only, Parameter, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::ack::{self, ACK, REPLICAS};
use crate::server::followers;
use crate::server::replicas::{await_writes, is_linearizable};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "failover",
    title: "Failover time",
    text: "A primary with two replicas is killed or paused, and all times count from then. The downtime ends when a \
        write succeeds for a client that asks three sentinels for the address. An outside link has no sentinels: after \
        `down-after`, the benchmark promotes a follower and writes to it.",
    examples: ["", "down-after=500,1k,2k parallel=yes"],
    params: parameters![DOWN_AFTER, FAULT, ACK, PARALLEL, CORES],
    rounds: 5,
    measure: |round| {
        ack::split_systems(round)?;
        measure_in_steps(round, start, |shard, row| match shard {
            Shard::Watched(shard) => fail_over(shard, row),
            Shard::Linked { mut group, _folder } => promote_follower(&mut group, row),
        })
    },
    directives: &[
        ack::MODE,
        ack::COPIES,
        ("repl-diskless-sync-delay", Only::Never),
    ],
    ..Benchmark::DEFAULT
};

choice! {
    /// SIGKILL or SIGSTOP.
    enum Fault {
        Kill = "kill",
        Pause = "pause",
    }
}

const FAULT: Parameter<Option<Fault>> = Parameter::new(
    "fault",
    "",
    "what happens to the primary; unless given, it is killed",
);

pub(crate) const DOWNTIME: Metric = Metric::lower_is_better("write downtime", Unit::Millis);
const AFTER_SUSPICION: Metric =
    Metric::lower_is_better("write downtime after the first suspicion", Unit::Millis);
pub(crate) const AFTER_DETECTION: Metric = Metric::detail("downtime after detection", Unit::Millis);
pub(crate) const SUSPECTED: Metric = Metric::detail("suspected", Unit::Millis);
pub(crate) const DETECTED: Metric = Metric::detail("detected", Unit::Millis);
pub(crate) const ELECTED: Metric = Metric::detail("elected", Unit::Millis);
pub(crate) const PROMOTED: Metric = Metric::detail("promoted", Unit::Millis);

/// The events that end the steps of a failover, with the labels of their metrics.
const STEPS: [(&str, Metric); 4] = [
    ("+sdown", SUSPECTED),
    ("+odown", DETECTED),
    ("+elected-leader", ELECTED),
    ("+promoted-slave", PROMOTED),
];

/// A sentinel sends PING this often, or once in `down-after-milliseconds` if that is shorter.
const PING_PERIOD: Duration = Duration::from_secs(1);
/// How long the sentinels may take to finish the failover.
const TIMEOUT: Duration = Duration::from_secs(60);

enum Shard {
    Watched(WatchedShard),
    Linked { group: Replicated, _folder: TempDir },
}

/// A shard with sentinels.
struct WatchedShard {
    group: Replicated,
    sentinels: Sentinels,
    /// The share of a PING period to wait before the kill. The time until detection depends on when in this period the
    /// primary dies, so a kill right after the start would always hit the same case.
    phase: f64,
    /// Whether a write needs WAIT.
    waits: bool,
}

/// The metric of a step, and when a sentinel has reported its end.
type Event = (Metric, Instant);

fn start(trial: Trial<'_>, row: &mut Row) -> Result<Shard> {
    if ack::link_and_mode(trial.system).is_some() {
        let (group, _folder) = followers::start_for_failover(trial.system, trial.testbed, row)?;
        return Ok(Shard::Linked { group, _folder });
    }

    let system = &ack::configured(trial.system, REPLICAS)?;
    let group = trial.testbed.replicated(system, REPLICAS)?;
    await_writes(&group)?;
    ensure!(
        !is_linearizable(&group.primary)?,
        "not supported: Sentinel does not fail over a linearizable shard. Use ack=async or ack=wait"
    );
    let sentinels = sentinels::start(trial, &group, SENTINELS)?;
    // The seed grows by one with each round. Multiples of the golden ratio cover the period evenly, even in few rounds.
    let phase = trial.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) as f64 / u64::MAX as f64;
    Ok(Shard::Watched(WatchedShard {
        group,
        sentinels,
        phase,
        waits: ack::waits(trial.system),
    }))
}

/// Kills or pauses the primary, and returns when.
fn fail(primary: &mut Node, row: &Row) -> Result<Instant> {
    let begin = Instant::now();
    match row.scenario.get(FAULT) {
        Some(Fault::Pause) => primary.pause()?,
        Some(Fault::Kill) | None => primary.send_kill()?,
    }
    Ok(begin)
}

/// Fails the primary of a link, and reports the time until a promoted follower has acknowledged a write.
fn promote_follower(group: &mut Replicated, row: &mut Row) -> Result<()> {
    Client::connect(&group.primary)?.call(&["SET", "before", "failover"])?;
    let begin = fail(&mut group.primary, row)?;
    let millis = || begin.elapsed().as_secs_f64() * 1e3;

    thread::sleep(down_after(&row.scenario));
    let detected = millis();
    let successor = followers::promote(&group.replicas)?;
    let promoted = millis();

    let mut client = Client::connect(successor)?;
    let written = wait_until(TIMEOUT, "the new primary accepts no write", || {
        Ok(!client.ask(&["SET", "after", "failover"])?.is_error())
    });
    let downtime = millis();
    written.with_context(|| logs([successor]))?;

    row.put(DOWNTIME, downtime);
    row.put(DETECTED, detected);
    row.put(PROMOTED, promoted);
    row.put(AFTER_DETECTION, downtime - detected);
    Ok(())
}

/// Fails the primary, and reports the time until a new one accepts writes, step by step.
fn fail_over(mut shard: WatchedShard, row: &mut Row) -> Result<()> {
    let down_after = down_after(&row.scenario);
    let (sender, events) = channel();
    let mut clients = Vec::new();
    for sentinel in &shard.sentinels.nodes {
        clients.push(Client::connect(sentinel)?);
        subscribe(sentinel, sender.clone())?;
    }

    thread::sleep(PING_PERIOD.min(down_after).mul_f64(shard.phase));
    let old = shard.group.primary.public_address();
    let begin = fail(&mut shard.group.primary, row)?;
    wait_until(
        TIMEOUT + down_after,
        "no new primary accepts writes",
        || new_primary_accepts_write(&mut clients, old, shard.waits),
    )?;

    let millis = |end: Instant| end.duration_since(begin).as_secs_f64() * 1e3;
    let downtime = millis(Instant::now());
    row.put(DOWNTIME, downtime);

    let events = until_all_steps(&events)?;
    if events
        .iter()
        .any(|&(step, time)| step == DETECTED && time < begin)
    {
        row.invalidate("a failover began before the kill: raise `down-after`");
    }
    for (_, metric) in STEPS {
        let ends = events
            .iter()
            .filter(|&&(step, time)| step == metric && time >= begin);
        row.put(metric, ends.map(|&(_, time)| time).min().map(millis));
    }

    let [after_suspicion, after_detection] =
        [SUSPECTED, DETECTED].map(|step| row.get(step).map(|time| downtime - time));
    row.put(AFTER_SUSPICION, after_suspicion);
    row.put(AFTER_DETECTION, after_detection);
    Ok(())
}

/// Starts a thread that reports the steps of a failover until the sentinel ends.
fn subscribe(sentinel: &Node, events: Sender<Event>) -> Result<()> {
    let mut client = Client::connect(sentinel)?;
    client.call(&["PSUBSCRIBE", "+*"])?;
    thread::spawn(move || {
        while let Ok(message) = client.answer() {
            if let Some(step) = step_of(&texts(&message)) {
                // Nobody listens any more after the trial.
                events.send((step, Instant::now())).ok();
            }
        }
    });
    Ok(())
}

/// The metric of the step whose end a `pmessage` reports. Replicas and sentinels can be down too, which is no step.
fn step_of(message: &[String]) -> Option<Metric> {
    let [_, _, channel, about] = message else {
        return None;
    };
    let (_, metric) = STEPS.into_iter().find(|(event, _)| event == channel)?;
    (metric == PROMOTED || about.starts_with("master ")).then_some(metric)
}

/// The events so far, once each step has one.
fn until_all_steps(events: &Receiver<Event>) -> Result<Vec<Event>> {
    let mut all: Vec<Event> = events.try_iter().collect();
    for (event, metric) in STEPS {
        while all.iter().all(|&(step, _)| step != metric) {
            let next = events.recv_timeout(TIMEOUT);
            all.push(next.with_context(|| format!("no sentinel has published {event}"))?);
        }
    }
    Ok(all)
}

/// Asks each sentinel for the primary. Returns true if one names a server other than `old` that accepts a SET.
fn new_primary_accepts_write(
    sentinels: &mut [Client],
    old: SocketAddr,
    waits: bool,
) -> Result<bool> {
    for sentinel in sentinels {
        let reply = sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME])?;
        // The new primary may not be ready yet, or the sentinels may have closed its connections.
        if let Ok(addr) = texts(&reply).join(":").parse::<SocketAddr>()
            && addr != old
            && let Ok(mut client) = Client::connect(addr)
            && client.call(&["SET", "after", "failover"]).is_ok()
            && (!waits
                || client
                    .call_for_number(&["WAIT", "1", "1000"])
                    .is_ok_and(|replicas| replicas > 0))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::owned;

    #[test]
    fn only_events_about_the_primary_are_steps() {
        for (channel, about, step) in [
            ("+sdown", "master lab 127.0.0.1 1", Some(SUSPECTED)),
            ("+sdown", "slave 127.0.0.1:2 127.0.0.1 2 @ lab", None),
            ("+promoted-slave", "slave 127.0.0.1:2", Some(PROMOTED)),
            ("+try-failover", "master lab 127.0.0.1 1", None),
        ] {
            assert_eq!(step_of(&owned(&["pmessage", "+*", channel, about])), step);
        }
    }
}
