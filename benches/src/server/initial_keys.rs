//! The keys with which a recording begins: they are restored once, and each measured server starts from a copy of the files.
//!
//! A server of the same kind has written those files, so this works with any backend that can restart.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_testkit::process::TempDir;

use super::process::Server;
use super::saves::{save, save_command};
use super::setup::Files;
use super::systems::System;
use super::testbed::Testbed;
use crate::load::Client;
use crate::load::recorded::{Initial, Plan, Recording, Replay};

/// Systems that differ only in these directives write the same files.
const SAME_FILES: [&str; 3] = ["poller", "appendfsync", "save"];

/// Adds a day to the TTLs in one page of a SCAN, and returns the next cursor.
const POSTPONE_EXPIRY: &str = "\
    local page = redis.call('SCAN', ARGV[1], 'COUNT', 10000) \
    for _, key in ipairs(page[2]) do \
        local ttl = redis.call('PTTL', key) \
        if ttl >= 0 and ttl < 86400000 then redis.call('PEXPIRE', key, ttl + 86400000) end \
    end \
    return page[1]";

/// The files from which a deployment of `system` loads the initial keys, for [`Initial::WithoutPlainCopies`].
pub(crate) fn files(
    system: &System,
    testbed: &Testbed,
    recording: &Arc<Recording>,
) -> Result<Files> {
    directory(system, testbed, recording).map(Files::Folder)
}

fn directory(system: &System, testbed: &Testbed, recording: &Arc<Recording>) -> Result<TempDir> {
    if !recording.has_plain_copies() {
        return testbed.scratch();
    }
    let mut directives = system.directives();
    directives.retain(|name, _| !SAME_FILES.contains(&name.as_str()));
    let name = format!("{:?} {directives:?}", system.command);
    testbed.copy_of(name, || write_files(system, testbed, recording))
}

fn write_files(system: &System, testbed: &Testbed, recording: &Arc<Recording>) -> Result<TempDir> {
    let system = system
        .plain()
        .with_options(["--save", "", "--appendfsync", "no"]);
    let server = Server::start(&system, testbed.scratch()?, testbed.pinning.server)?;
    Replay::restore_keys(recording, server.addr)?;

    let mut client = server.client()?;
    postpone_expiry(&mut client)?;
    let command = save_command(&mut client)?;
    save(&mut client, command)?;
    server.shut_down("NOSAVE")
}

/// Files have absolute expire times, so later rounds would find fewer keys. The replay expires each key at its recorded time.
fn postpone_expiry(client: &mut Client) -> Result<()> {
    let keyspace = client.info("keyspace")?;
    let with_ttls = keyspace
        .0
        .lines()
        .filter(|line| !line.contains(",expires=0,"));
    for (db, _) in with_ttls.filter_map(|line| line.strip_prefix("db")?.split_once(':')) {
        client.call(&["SELECT", db])?;
        let mut cursor = "0".to_owned();
        loop {
            cursor = client
                .call(&["EVAL", POSTPONE_EXPIRY, "0", &cursor])?
                .text();
            if cursor == "0" {
                break;
            }
        }
    }
    Ok(())
}

/// The seconds that the initial keys add to a measurement on this machine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SetupTimes {
    /// From copying the files until the sample can begin.
    pub(crate) start: f64,
    pub(crate) save: f64,
}

impl SetupTimes {
    /// Writes the files, which the rounds then use, and times one server that starts from them.
    pub(crate) fn measure(
        system: &System,
        testbed: &Testbed,
        recording: &Arc<Recording>,
        sample: Duration,
    ) -> Result<Self> {
        let system = &system.plain().with_options(["--save", ""]);
        directory(system, testbed, recording)?;

        let begin = Instant::now();
        let server = Server::start(
            system,
            directory(system, testbed, recording)?,
            testbed.pinning.server,
        )?;
        let plan = Plan::sample(recording, sample);
        Replay::connect(recording, server.addr, plan, Initial::WithoutPlainCopies)?;
        let start = begin.elapsed().as_secs_f64();

        let mut client = server.client()?;
        let command = save_command(&mut client)?;
        save(&mut client, command)?;
        let save = begin.elapsed().as_secs_f64() - start;
        Ok(Self { start, save })
    }
}
