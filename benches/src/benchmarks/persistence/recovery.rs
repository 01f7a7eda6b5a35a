//! The recovery time from a snapshot, an AOF, and an AOF with an RDB preamble, before and after a rewrite.
//!
//! Every server gets the same writes, so all rows recover the same data. Every key is checked after the restart.

use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::value::write_request;

use crate::benchmarks::common::{BYTES, CORES, KEYS, megabytes};
use crate::load::{Client, key_name, value};
use crate::parameters::choice;
use crate::parameters::{Only, Parameter, Role, Scenario, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::variants::aof_options;
use crate::server::{Server, await_idle, save};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "recovery",
    title: "Recovery time",
    text: "Each key is written several times. Then the server restarts from a snapshot (rdb), from an AOF of commands \
        (aof), or from an AOF that is rewritten with an RDB preamble (hybrid): before its first rewrite, and right \
        after it. A snapshot is the same in both cases. All rows have the same data, and every key is checked. The \
        files are in the page cache.",
    examples: ["", "persistence=aof,hybrid restart=after-rewrite"],
    params: parameters![
        PERSISTENCE,
        RESTART,
        KEYS,
        WRITES,
        // A value begins with the numbers of its key and its write.
        BYTES.within(16.0, 5e8),
        CORES,
    ],
    rounds: 5,
    measure: round,
    directives: &[
        ("appendonly", Only::Never),
        ("aof-use-rdb-preamble", Only::Never),
        ("auto-aof-rewrite-percentage", Only::Never),
        ("appendfsync", Only::Never),
    ],
    ..Benchmark::DEFAULT
};

const PERSISTENCE: Parameter<&str> =
    Parameter::list("persistence", "all", "the files to recover from")
        .one_of(|| vec!["rdb", "aof", "hybrid"]);
pub(crate) const RESTART: Parameter<Restart> =
    Parameter::new("restart", "all", "when the server restarts");
const WRITES: Parameter<u32> = Parameter::new("writes", "5", "SETs of each key")
    .within(1.0, 1e3)
    .with_role(Role::Data);

pub(crate) const TIME: Metric = Metric::lower_is_better("recovery time", Unit::Seconds);
pub(crate) const CPU: Metric =
    Metric::lower_is_better("server CPU time of the recovery", Unit::Seconds);
pub(crate) const SIZE: Metric = Metric::lower_is_better("size of the files", Unit::Megabytes);
const EMPTY_START: Metric = Metric::detail("start without data", Unit::Seconds);

/// The number of keys that one MGET checks.
const CHECKED_TOGETHER: usize = 200;

choice! {
    pub(crate) enum Restart {
        BeforeRewrite = "before-rewrite",
        AfterRewrite = "after-rewrite",
    }
}

/// A server with all data.
#[derive(Debug)]
struct Filled {
    /// `None` during a restart.
    server: Option<Server>,
    is_rewritten: bool,
    /// How long the server took to start without data, in seconds.
    empty_start_s: f64,
}

fn round(round: &mut Round) -> Result<()> {
    round.split_systems_by(PERSISTENCE.name)?;
    let mut prepare = |trial: Trial<'_>, earlier: Option<Filled>| {
        let usable = earlier.filter(|filled| !filled.is_rewritten);
        usable.map_or_else(|| fill(trial), Ok)
    };
    round.measure_prepared(&mut prepare, &mut restart)
}

/// Starts a server, and writes each key `writes` times.
fn fill(trial: Trial<'_>) -> Result<Filled> {
    let scenario = trial.scenario;
    let server = start_with(trial, &trial.system.variant)?;
    let mut client = server.client()?;
    let mut values = Values::of(scenario);
    for write in 1..=scenario.get(WRITES) {
        client.send_each(scenario.get(KEYS), |key, out| {
            write_request(
                &[b"SET", key_name(key).as_bytes(), values.get(key, write)],
                out,
            );
        })?;
    }

    // Otherwise the AOF would be written to the disk while another server is measured.
    server.sync_files("appendonlydir");
    Ok(Filled {
        empty_start_s: server.ready_after.as_secs_f64(),
        server: Some(server),
        is_rewritten: false,
    })
}

/// Starts an empty server with a persistence mode of [`aof_options`].
fn start_with(trial: Trial<'_>, mode: &str) -> Result<Server> {
    let options = aof_options(mode);
    let server = trial.start_server(&options)?;
    let info = await_idle(&mut server.client()?)?;
    let enabled = info.field("aof_enabled").unwrap_or("0");
    ensure!(
        (enabled == "0") == options.is_empty(),
        "the server was started for {mode}, but reports aof_enabled:{enabled}"
    );
    Ok(server)
}

/// Saves or rewrites as the scenario says, restarts the server, and measures its recovery.
fn restart(trial: Trial<'_>, filled: &mut Filled, row: &mut Row) -> Result<()> {
    let testbed = trial.testbed;
    let mode = &trial.system.variant;
    let server = filled.server.take().context("the server has stopped")?;
    if mode == "rdb" {
        save(&mut server.client()?, "BGSAVE")?;
    } else if trial.get(RESTART) == Restart::AfterRewrite {
        save(&mut server.client()?, "BGREWRITEAOF")?;
        filled.is_rewritten = true;
    }

    let directory = server.shut_down("NOSAVE")?;
    let system = trial.system.with_options(aof_options(mode));
    let server = testbed.start_in(&system, directory, testbed.pinning.server)?;

    row.put(TIME, server.ready_after.as_secs_f64());
    row.put(CPU, server.process.usage()?.cpu);
    row.put(SIZE, megabytes(server.data_bytes()));
    row.put(EMPTY_START, filled.empty_start_s);
    check(&mut server.client()?, trial.scenario).context("the data after the restart are wrong")?;
    filled.server = Some(server);
    Ok(())
}

/// Checks that the server has exactly the written keys, each with the value of its last write.
fn check(client: &mut Client, scenario: &Scenario) -> Result<()> {
    let keys = scenario.get(KEYS);
    let last = scenario.get(WRITES);
    let mut values = Values::of(scenario);
    client.ensure_keys(keys)?;

    for first in (0..keys).step_by(CHECKED_TOGETHER) {
        let numbers = (first..keys).take(CHECKED_TOGETHER);
        let names: Vec<String> = numbers.clone().map(key_name).collect();
        let mut args = vec!["MGET"];
        args.extend(names.iter().map(String::as_str));
        let reply = client.call(&args)?;

        for (index, key) in numbers.enumerate() {
            let found = reply.elements().get(index);
            let is_right = found.and_then(|value| value.bytes()) == Some(values.get(key, last));
            ensure!(is_right, "{} holds {found:?}", names[index]);
        }
    }
    Ok(())
}

/// Makes values of one length that differ for each key and each write, so that a stale or misplaced one shows.
#[derive(Debug)]
struct Values(Vec<u8>);

impl Values {
    fn of(scenario: &Scenario) -> Self {
        Self(value(scenario.get(BYTES)).into_bytes())
    }

    fn get(&mut self, key: u32, write: u32) -> &[u8] {
        let written = write!(&mut self.0[..], "{key:08x}:{write:03x}:");
        written.expect("a value has at least 16 bytes");
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;

    #[test]
    fn values_have_one_length_and_name_their_key_and_write() {
        let mut values = Values::of(&scenario("bytes=16"));
        assert!(values.get(u32::MAX, 1000).starts_with(b"ffffffff:3e8:"));
        assert!(values.get(1, 2).starts_with(b"00000001:002:"));
        assert_eq!(values.get(1, 2).len(), 16);
    }
}
