//! An emulated power failure during writes at a fixed rate, and the acknowledged writes that it takes.
//!
//! Each write creates a key of its own. The server is killed, its files are cut to what was synced, and it starts
//! again. A write is lost if it was acknowledged and its key is missing then.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::process::TempDir;

use super::sync_journal;
use crate::benchmarks::common::megabytes;
use crate::load::{Client, ReplyCounts, Request, SET, Worker, key_name};
use crate::record::Row;
use crate::round::Trial;
use crate::server::{Server, System};

pub(crate) const LOST: &str = "acknowledged writes lost in an emulated power failure";
pub(crate) const LOST_MS: &str = "age of the oldest lost write in an emulated power failure, ms";

/// The pause between two pipelines of writes.
const PAUSE: Duration = Duration::from_millis(1);
/// The most writes in a pipeline. Their replies must fit into the socket buffers.
const MAX_PIPELINE: u32 = 10_000;
/// The number of keys that one EXISTS checks.
const CHECKED_TOGETHER: usize = 500;

/// A server that takes writes until its power fails.
#[derive(Debug)]
pub(super) struct PowerFailure {
    /// The system without the journal, for the restart.
    system: System,
    writer: Worker<Vec<Instant>>,
    /// Returns the time of the kill, and the server's files.
    killer: Worker<(Instant, TempDir)>,
}

impl PowerFailure {
    /// Starts the server that is built into this program with the options of `system`, and with `old_keys` keys. Then
    /// starts the writes. `uptime` runs on another thread, and the power fails when it returns.
    pub(super) fn begin(
        trial: Trial<'_>,
        mut system: System,
        old_keys: u32,
        uptime: impl FnOnce(&Server) -> Result<()> + Send + 'static,
    ) -> Result<Self> {
        let scenario = trial.scenario;
        let program = std::env::current_exe()?.to_string_lossy().into_owned();
        system.name += " (power failure)";
        system.command = vec![program, "serve".to_owned()];
        let mut journaled = system.with_options(["--persistence-backend", sync_journal::BACKEND]);
        let journal = format!("--journal-syncs={}", backend_of(&system));
        journaled.command.push(journal);
        let server = trial.testbed.start_empty(&journaled)?;

        let bytes = scenario.usize_of("bytes");
        server
            .client()?
            .repeat_command(old_keys, "SET old:__key__ __data__", bytes)?;
        let request = Request::parse(SET, bytes)?;
        let writer = write_at_rate(server.addr, request, scenario.u32_of("rate"))?;

        let killer = Worker::start(move |_| {
            let mut server = server;
            // A server that has died earlier would show too little loss.
            server.watched(uptime)?;
            Ok((Instant::now(), server.crash()))
        });
        Ok(Self {
            system,
            writer,
            killer,
        })
    }

    /// Waits for the failure, restarts the server, and adds the loss to the row.
    pub(super) fn finish(self, trial: Trial<'_>, row: &mut Row) -> Result<()> {
        let (failure, directory) = self.killer.finish()?;
        let acknowledged = self.writer.finish()?;
        let discarded = sync_journal::discard_unsynced(directory.path())?;
        let testbed = trial.testbed;
        let server = testbed.start_in(&self.system, directory, testbed.pinning.server);
        let server = server.context("restarting after the power failure")?;
        let kept = count_kept(&mut server.client()?, acknowledged.len())?;
        let oldest = acknowledged.get(kept);
        let age = oldest.map_or(Duration::ZERO, |&at| failure.saturating_duration_since(at));
        let lost = (acknowledged.len() - kept) as f64;
        row.lower_is_better(LOST_MS, 1e3 * age.as_secs_f64());
        row.lower_is_better(LOST, lost);
        row.highest("max lost", lost);
        row.detail("acknowledged", acknowledged.len() as f64);
        row.detail("unsynced MB", megabytes(discarded));
        Ok(())
    }
}

/// The persistence backend that the options of `system` select.
fn backend_of(system: &System) -> String {
    let directives = system.directives();
    let value_of = |name: &str| directives.get(name).map(String::as_str);
    let name = match value_of("persistence-backend") {
        Some(name) if name != "auto" => name,
        _ if value_of("appendonly") != Some("yes") => "rdb",
        _ if value_of("aof-use-rdb-preamble") == Some("no") => "aof",
        _ => "hybrid",
    };
    name.to_owned()
}

/// A time below one second. Consecutive seeds spread evenly over the second (multiples of the golden ratio), so that
/// a few rounds already meet all phases of `appendfsync everysec`.
pub(super) fn part_of_second(seed: u64) -> Duration {
    let fraction = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    Duration::from_nanos((fraction * 1_000_000_000) >> 32)
}

/// Writes the keys 0, 1, ... until the connection breaks. Returns once the first write is acknowledged, so that the
/// uptime counts from there. The result of the worker has the time of each acknowledgement.
fn write_at_rate(addr: SocketAddr, request: Request, rate: u32) -> Result<Worker<Vec<Instant>>> {
    let mut client = Client::connect(addr)?;
    client.send_each(1, |number, out| request.write_numbered(number, out))?;
    let begin = Instant::now();

    Ok(Worker::start(move |_| {
        let mut acknowledged = vec![begin];
        let mut counts = ReplyCounts::default();
        let mut sent = 1;
        loop {
            thread::sleep(PAUSE);
            let due = u32::try_from((begin.elapsed() * rate).as_secs())?;
            let due = due.clamp(sent, sent + MAX_PIPELINE);
            let mut requests = Vec::new();
            (sent..due).for_each(|number| request.write_numbered(number, &mut requests));

            let answered = client
                .send_requests(&requests)
                .and_then(|()| client.count_replies((due - sent).into(), &mut counts));
            counts.ensure_accepted()?;
            acknowledged.resize(1 + usize::try_from(counts.replies)?, Instant::now());
            if answered.is_err() {
                return Ok(acknowledged);
            }
            sent = due;
        }
    }))
}

/// Returns how many of the first `written` keys exist. Fails unless these are the oldest ones.
fn count_kept(client: &mut Client, written: usize) -> Result<usize> {
    let keys: Vec<String> = (0..u32::try_from(written)?).map(key_name).collect();
    let mut existing = |keys: &[String]| -> Result<usize> {
        let mut found = 0;
        for chunk in keys.chunks(CHECKED_TOGETHER) {
            let mut args = vec!["EXISTS"];
            args.extend(chunk.iter().map(String::as_str));
            found += client.call_for_number(&args)?;
        }
        Ok(usize::try_from(found)?)
    };
    let kept = existing(&keys)?;
    ensure!(
        existing(&keys[kept..])? == 0,
        "the recovered data have a gap: a write is lost, and a later one is not"
    );
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_rounds_spread_their_failures_over_the_second() {
        let moments = [1, 2, 3, 4, 5].map(|seed| part_of_second(seed).as_millis());
        assert_eq!(moments, [618, 236, 854, 472, 90]);
    }
}
