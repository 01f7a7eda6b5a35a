//! Fills the servers with a dataset, and gives each of them the same requests of one scenario.
//!
//! A warm-up of growing steps runs on all servers alike. Its cost decides how many requests are measured. So a load
//! that drains or grows its data does the same work on a fast server as on a slow one.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::value::write_request;

use super::memtier::Load;
use super::stream::{Streams, is_staggered};
use super::suite::Dataset;
use crate::load::{Client, Generator, gcd};
use crate::measure::Recorder;
use crate::parameters::rounded_down;
use crate::server::{Deployment, System, Testbed};

/// The share of the declared number of keys by which a dataset may differ. Scripts add a few keys of their own.
const KEYS_TOLERANCE: f64 = 0.001;
/// The length of the warm-up, as a share of the measurement.
const WARM_UP: f64 = 0.25;
/// A measurement may take this many times longer than asked for, if it can then use more of its connections.
const STRETCH: f64 = 3.0;
/// The pause after which a server has gone to sleep, so that its CPU time is exact.
const PAUSE: Duration = Duration::from_millis(1);
/// A server that is nearly idle for this long has finished its deferred work. It is longer than a tick of the scheduler.
const SETTLING: Duration = Duration::from_millis(5);
const OVERWRITES_RDB: &str = "it would overwrite the RDB file of a remote server";

/// Starts a server, and writes the dataset.
pub(super) fn start_filled(
    testbed: &Testbed,
    system: &System,
    dataset: &Dataset,
    seed: u64,
) -> Result<Deployment> {
    ensure!(
        !dataset.is_in_file || system.remote.is_none(),
        OVERWRITES_RDB
    );

    let directives = dataset.directives.iter();
    let options = directives.flat_map(|(name, value)| [format!("--{name}"), value.clone()]);
    let server = Deployment::empty(&system.with_options(options), testbed);
    let server = server.or_else(|error| {
        ensure_directives(testbed, system, dataset)?;
        Err(error)
    })?;

    let mut client = server.client()?;
    if let Some(load) = &dataset.preload {
        let mut streams = Streams::new(load, !seed);
        let connections = usize::try_from(load.connections)?;
        let requests = load.requests.unwrap_or(0).saturating_mul(load.connections);
        let write = |number, out: &mut _| streams.write_next(number as usize % connections, out);
        client.send_each(u32::try_from(requests)?, write)?;
    }
    for command in &dataset.init {
        server.endpoint.configured.note(command);
    }
    let write = |number, out: &mut _| write_request(&dataset.init[number as usize], out);
    client.send_each(u32::try_from(dataset.init.len())?, write)?;

    ensure_declared_keys(&mut client, dataset)?;
    if dataset.is_in_file {
        client.call(&["SAVE"])?;
        client.call(&["FLUSHALL", "SYNC"])?;
    }
    Ok(server)
}

/// Fails if the server lacks a directive of the dataset, or does not even start without them.
fn ensure_directives(testbed: &Testbed, system: &System, dataset: &Dataset) -> Result<()> {
    let server = Deployment::empty(system, testbed)?;
    let mut client = server.client()?;
    for (name, _) in &dataset.directives {
        let is_known = !client.call(&["CONFIG", "GET", name])?.elements().is_empty();
        ensure!(is_known, "the server lacks the directive {name}");
    }
    Ok(())
}

pub(super) fn ensure_declared_keys(client: &mut Client, dataset: &Dataset) -> Result<()> {
    let keys = client.call_for_number(&["DBSIZE"])?;
    let declared = dataset.keys.unwrap_or(keys);
    ensure!(
        keys.abs_diff(declared) as f64 <= KEYS_TOLERANCE * declared as f64,
        "the dataset has {keys} keys instead of the declared {declared}"
    );
    Ok(())
}

/// The result of some requests on one server.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) recorder: Recorder,
    /// The CPU time of all threads of the server, in seconds.
    pub(super) cpu: f64,
}

/// The load of a scenario on one server.
///
/// It runs in turns. In a turn, one connection sends the fewest requests that are whole pipelines and whole sequences of
/// commands. The turns go round the connections.
#[derive(Debug)]
pub(super) struct Runner<'a> {
    server: &'a Deployment,
    load: &'a Load,
    connections: Generator,
    streams: Streams<'a>,
    turns_done: u64,
}

/// The requests in a pipeline, and the pipelines in a turn.
fn turn_of(load: &Load) -> (u64, u64) {
    let depth = load.pipeline.min(load.requests.unwrap_or(u64::MAX));
    let is_sequence = !is_staggered(load) && load.cycle() <= 1000;
    let cycle = if is_sequence { load.cycle() } else { 1 };
    let [small, other] = [cycle, depth].map(|count| usize::try_from(count).unwrap_or(1));
    (depth, cycle / gcd(small, other) as u64)
}

impl<'a> Runner<'a> {
    pub(super) fn connect(server: &'a Deployment, load: &'a Load, seed: u64) -> Result<Self> {
        let saves = load
            .commands
            .iter()
            .any(|command| command.name().ends_with("SAVE"));
        ensure!(!(saves && server.is_remote()), OVERWRITES_RDB);
        ensure!(
            !load.follows_cursor || server.endpoint.nodes.len() == 1,
            "a cursor is not valid on all nodes of a cluster"
        );
        for command in &load.commands {
            server.endpoint.configured.note(&command.args);
        }
        Ok(Self {
            server,
            load,
            connections: Generator::connect(server, usize::try_from(load.connections)?)?,
            streams: Streams::new(load, seed),
            turns_done: 0,
        })
    }

    /// Sends `turns` more turns, spread evenly over the connections, and measures their CPU time.
    pub(super) fn run_turns(&mut self, turns: u64) -> Result<Sample> {
        let count = self.load.connections;
        let (depth, batches) = turn_of(self.load);
        let before = self.turns_done;
        self.turns_done += turns;
        let share = |turns: u64, index: u64| (turns + count - 1 - index) / count;
        let quota = |index| batches * (share(before + turns, index) - share(before, index));
        let quotas = (0..count).map(quota).collect();
        if self.load.follows_cursor {
            self.find_cursors(usize::try_from(share(self.turns_done, 0))?)?;
        }

        thread::sleep(PAUSE);
        let (recorder, usage) = self.server.usage_during(|| {
            let write = |index, out: &mut Vec<u8>| {
                (0..depth).for_each(|_| self.streams.write_next(index, out));
                depth
            };
            let recorder = self.connections.run_script(quotas, write, |_, _| {});
            thread::sleep(PAUSE);
            recorder
        })?;

        let mut cpu = usage.cpu;
        if recorder.elapsed > 4 * SETTLING {
            cpu += self.deferred_cpu()?;
        }
        Ok(Sample { recorder, cpu })
    }

    /// The CPU time of work that goes on after the last reply, such as lazy freeing, for a second at most.
    fn deferred_cpu(&self) -> Result<f64> {
        let mut cpu = 0.0;
        for _ in 0..200 {
            let wait = || {
                thread::sleep(SETTLING);
                Ok(())
            };
            let ((), usage) = self.server.usage_during(wait)?;
            if usage.cpu < SETTLING.as_secs_f64() / 4.0 {
                break;
            }
            cpu += usage.cpu;
        }
        Ok(cpu)
    }

    /// Iterates ahead of the load until it knows `count` cursors. They stay valid, because a SCAN changes nothing.
    fn find_cursors(&mut self, count: usize) -> Result<()> {
        let command = &self.load.commands[0];
        let position = command.cursor_position().context("no cursor")?;
        let args = command.args.iter().map(|arg| str::from_utf8(arg));
        let args = args.collect::<Result<Vec<_>, _>>()?;
        let mut client = self.server.client()?;
        let cursors = &mut self.streams.cursors;
        while cursors.len() < count {
            let mut args = args.clone();
            args[position] = &cursors[cursors.len() - 1];
            let reply = client.call(&args)?;
            let next = reply.elements().first().context("SCAN has no cursor")?;
            cursors.push(next.text());
        }
        Ok(())
    }
}

/// The measurements of a scenario in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The turns of each measurement.
    pub(super) turns: u64,
    /// The number of measurements. It is lower than requested if the scenario allows too few requests.
    pub(super) repeats: u32,
}

/// Warms the servers up, and plans `repeats` measurements that each take `seconds` of CPU time, of server and generator.
/// `step` runs some turns on each server, and returns their mean cost in seconds.
pub(super) fn calibrate(
    load: &Load,
    seconds: f64,
    repeats: u32,
    mut step: impl FnMut(u64) -> f64,
) -> Plan {
    let (depth, batches) = turn_of(load);
    let each = |requests: u64| (requests / (depth * batches)).max(1);
    let max_turns = load.requests.map_or(u64::MAX, |requests| {
        each(requests).saturating_mul(load.connections)
    });

    let mut done = 0;
    let mut spent = 0.0;
    let mut cost = f64::INFINITY;
    let fitting = |seconds: f64, cost: f64| u64::from(rounded_down(seconds / cost)).max(1);
    // The last step comes near the end of the warm-up. A further one would be too short to tell the cost.
    while done < max_turns / 4 && spent < 0.6 * WARM_UP * seconds {
        let turns = fitting(WARM_UP * seconds - spent, cost).min(8 * done + 1);
        let turns = turns.min(max_turns / 4 - done);
        let took = step(turns);
        done += turns;
        spent += took;
        cost = took / turns as f64;
    }

    let turns = match fitting(seconds, cost) {
        turns if turns >= load.connections => turns - turns % load.connections,
        _ => fitting(STRETCH * seconds, cost).min(load.connections),
    };

    let turns_left = max_turns - done;
    let repeats = repeats.min(u32::try_from(turns_left).unwrap_or(u32::MAX));
    Plan {
        turns: turns.min(turns_left / u64::from(repeats)),
        repeats,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The turns of the warm-up and of the measurement of one second, if a turn costs `cost` seconds.
    fn turns(line: &str, cost: f64) -> (u64, u64) {
        let mut warm_up = 0;
        let plan = calibrate(&Load::parse(line).unwrap(), 1.0, 1, |turns| {
            warm_up += turns;
            turns as f64 * cost
        });
        (warm_up, plan.turns)
    }

    #[test]
    fn measurement_has_the_same_turns_on_each_connection_if_they_fit() {
        assert_eq!(turns("--test-time 9", 1.0 / 1024.0), (256, 1000));
        assert_eq!(turns("--test-time 9", 1.0 / 128.0).1, 200);
        assert_eq!(turns("--test-time 9", 0.5), (1, 6));
    }

    #[test]
    fn load_never_exceeds_its_specified_requests() {
        assert_eq!(turns("--command PING -n 60 -c 1 -t 1", 1e-6), (15, 45));
        assert_eq!(turns("--command SAVE -n 1 -c 1 -t 1", 1e-6), (0, 1));
    }

    #[test]
    fn repeats_share_the_specified_requests() {
        let plan = |line| {
            let plan = calibrate(&Load::parse(line).unwrap(), 1.0, 5, |turns| {
                turns as f64 * 1e-6
            });
            (plan.repeats, plan.turns)
        };
        assert_eq!(plan("--command PING -n 60 -c 1 -t 1"), (5, 9));
        assert_eq!(plan("--command SAVE -n 1 -c 1 -t 1"), (1, 1));
    }

    #[test]
    fn turn_has_whole_pipelines_and_whole_transactions() {
        let line = "--command MULTI --command PING --command EXEC --pipeline 10 --test-time 9";
        assert_eq!(turn_of(&Load::parse(line).unwrap()), (10, 3));
    }
}
