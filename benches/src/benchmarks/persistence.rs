//! The cost of writes under each kind of persistence, with group commit for the AOF, and the recovery time.
//!
//! Servers are controlled only with directives, commands and INFO fields of Redis.

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::Value;

use super::common::{
    self, BYTES, CLIENTS, CORES, KEYS, PIPELINE, SECONDS, SYSCALLS, fill_strings, megabytes,
};
use crate::load::{Client, Limit, WARM_UP, key_name, value};
use crate::measure::COUNTER;
use crate::parameters::{Parameter, Role};
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::variants::{PERSISTENCE, aof_options};
use crate::server::{Server, await_idle, save, saves_in, saves_since};

pub(super) static WRITES: Benchmark = Benchmark {
    name: "writes",
    title: "Write cost of RDB and AOF persistence",
    text: "SETs of existing keys. With rdb, a snapshot begins one second after the previous one; with hybrid, an AOF \
        rewrite is running.",
    params: &[
        Parameter::text("mode", "all", "persistence mode")
            .one_of(|| [&PERSISTENCE[..], &["hybrid"]].concat())
            .with_role(Role::Data),
        PIPELINE.with_default("1,16"),
        CLIENTS,
        BYTES,
        KEYS,
        SECONDS.with_default("3"),
        SYSCALLS.with_default("yes"),
        CORES,
    ],
    has_servers: true,
    rounds: 4,
    measure: writes,
};

pub(super) static RECOVERY: Benchmark = Benchmark {
    name: "recovery",
    title: "Recovery time",
    text: "A server restarts from a snapshot (rdb), from an AOF (aof), and from an AOF with an RDB preamble (hybrid). \
        The files are in the page cache.",
    params: &[
        Parameter::text("source", "all", "the files to recover from")
            .one_of(|| vec!["rdb", "aof", "hybrid"]),
        KEYS,
        Parameter::integer(
            "commands",
            "500k",
            "SETs in the AOF, each of a different key",
        ),
        BYTES,
        CORES,
    ],
    has_servers: true,
    rounds: 4,
    measure: |round| round.measure_each(restart),
};

const CPU: &str = "server CPU time per SET, us";
/// An AOF above this size is rewritten before the next measurement, in bytes.
const MAX_AOF_BYTES: u64 = 256 << 20;

/// The number of keys whose values are read back and checked after a restart.
const CHECKED_KEYS: u32 = 100;

/// One in this many keys is written again after the rewrite, so that the AOF has
/// commands after its snapshot.
const REWRITTEN_PART: u32 = 10;

/// Starts a server with a kind of persistence, and writes `keys` keys.
fn start_filled(trial: Trial<'_>, kind: &str, keys: u32) -> Result<Server> {
    let options = aof_options(kind);
    let server = trial.start_server(&options)?;
    let mut client = fill_strings(trial, &server, keys)?;
    client.ensure_keys(keys)?;
    let has_aof = await_idle(&mut client)?.field("aof_enabled") == Some("1");
    ensure!(
        has_aof || options.is_empty(),
        "the server was started with --appendonly yes, but reports aof_enabled:0"
    );
    Ok(server)
}

fn writes(round: &mut Round) -> Result<()> {
    let start = |trial: Trial<'_>| {
        let mode = trial.scenario.text_of("mode");
        start_filled(trial, mode, trial.scenario.u32_of("keys"))
    };
    round.measure_reusing(start, |trial, server, row| {
        server.watched(|server| write(trial, server, row))?;
        server.watched(|server| count_calls(trial, server, row))
    })?;
    round.derive_detail("persistence CPU us", |row, all| {
        Some(row.value_of(CPU)? - common::value_with(row, all, "mode", "none", CPU)?)
    });
    Ok(())
}

/// Measures writes under one kind of persistence. First enables a save point or starts a rewrite, if the kind has
/// one. The snapshot or rewrite ends before the next server is measured.
fn write(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let mut client = server.client()?;
    let process = server.process;
    let mode = trial.scenario.text_of("mode");
    // Rewrite a large AOF, so that it does not fill the disk.
    let aof_bytes = await_idle(&mut client)?.integer("aof_current_size");
    if aof_bytes.is_ok_and(|bytes| bytes > MAX_AOF_BYTES) {
        save(&mut client, "BGREWRITEAOF")?;
    }
    trial.testbed.flush_page_cache();
    let mut generator = common::set_generator(trial, server.addr)?;
    generator.run_until(Limit::Time(WARM_UP))?;
    let saves = saves_in(&await_idle(&mut client)?);
    let before = process.usage()?;
    let io = process.fields_of("io")?;
    match mode {
        "rdb" => client.configure("save", "1 1")?,
        "hybrid" => drop(client.call(&["BGREWRITEAOF"])?),
        _ => {}
    }
    let (outcome, usage) = process
        .usage_during(|| generator.run_until(Limit::Time(trial.scenario.duration_of("seconds"))))?;
    if mode == "rdb" {
        client.configure("save", "")?;
    }
    let made = saves_since(&mut client, saves)?;
    let requests = outcome.requests as f64;
    let io_after = process.fields_of("io")?;
    let cpu_us = common::put_outcome(trial, row, &outcome, usage);
    row.lower_is_better(CPU, cpu_us);
    row.higher_is_better("throughput, k SETs/s", outcome.per_second() / 1e3);
    let children = process.usage()?.since(before).children;
    row.detail("child CPU us", 1e6 * children / requests);
    for (label, field) in [("disk B/op", "write_bytes"), ("write() B/op", "wchar")] {
        let bytes = io_after.integer(field)?.saturating_sub(io.integer(field)?);
        row.detail(label, bytes as f64 / requests);
    }
    row.detail("snapshots and rewrites", made);
    if made == Some(0.0) && ["rdb", "hybrid"].contains(&mode) {
        row.note("a round without a snapshot");
    }
    Ok(())
}

/// Counts the system calls of a server with an AOF, in separate runs.
fn count_calls(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let has_aof = !aof_options(trial.scenario.text_of("mode")).is_empty();
    if has_aof
        && trial.is_first
        && trial.scenario.text_of("syscalls") == "yes"
        && let Some(counter) = *COUNTER
    {
        let mut generator = common::set_generator(trial, server.addr)?;
        let scratch = trial.testbed.scratch()?;
        let mut count = |calls: &[&str]| {
            let run = || generator.run_until(Limit::Time(trial.scenario.duration_of("seconds")));
            counter.calls_during(server.process, calls, scratch.path(), run)
        };
        let (outcome, syncs) = count(&["fsync", "fdatasync"])?;
        row.detail("fsyncs/s", syncs as f64 / outcome.elapsed.as_secs_f64());
        row.detail("ops/fsync", outcome.requests as f64 / syncs as f64);
        let (outcome, writes) = count(&["write", "writev", "pwrite64"])?;
        row.detail("write() calls/op", writes as f64 / outcome.requests as f64);
    }
    Ok(())
}

/// Measures a restart: a server writes its files, and is started again from them.
fn restart(trial: Trial<'_>, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let testbed = trial.testbed;
    let (kind, keys, command) = match scenario.text_of("source") {
        "rdb" => ("none", scenario.u32_of("keys"), Some("BGSAVE")),
        "aof" => ("aof-everysec", scenario.u32_of("commands"), None),
        _ => ("hybrid", scenario.u32_of("commands"), Some("BGREWRITEAOF")),
    };
    let server = start_filled(trial, kind, keys)?;
    if let Some(command) = command {
        save(&mut server.client()?, command)?;
    }
    if kind == "hybrid" {
        fill_strings(trial, &server, keys / REWRITTEN_PART)?;
    }
    let directory = server.shut_down("NOSAVE")?;
    testbed.flush_page_cache();
    let system = trial.system.with_options(aof_options(kind));
    let server = testbed.start_in(&system, directory, testbed.pinning.server)?;
    let cpu = server.process.usage()?.cpu;
    let wall = server.ready_after;
    row.lower_is_better("server CPU time of the recovery, s", cpu);
    row.lower_is_better("recovery time, s", wall.as_secs_f64());
    row.detail("keys", f64::from(keys));
    row.detail("MB", megabytes(server.data_bytes()));
    row.detail("CPU us/key", 1e6 * cpu / f64::from(keys));
    let checked = check(
        &mut server.client()?,
        keys,
        &value(scenario.usize_of("bytes")),
    );
    checked.context("the data after the restart are wrong")
}

/// Checks the number of keys, and the values of some of them.
fn check(client: &mut Client, keys: u32, data: &str) -> Result<()> {
    client.ensure_keys(keys)?;
    for number in (0..keys).step_by(keys.div_ceil(CHECKED_KEYS) as usize) {
        let key = key_name(number);
        let reply = client.ask(&["GET", &key])?;
        ensure!(reply == Value::bulk(data), "{key} holds {reply:?}");
    }
    Ok(())
}
