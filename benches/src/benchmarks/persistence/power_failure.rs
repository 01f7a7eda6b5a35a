//! An emulated power failure during writes at a fixed rate, and the acknowledged writes that it takes.
//!
//! Each write creates a key of its own. The server is killed, its files are cut to what was synced, and it starts
//! again. A write is lost if it was acknowledged and its key is missing then.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::disk::SYSTEM;
use dovetail_seam::disk::DiskEntry;
use dovetail_testkit::process::TempDir;

use super::period::SAVE_TIME;
use super::sync_journal::{self, FileStates};
use super::{PERIOD, UPTIME, WRITE_RATE, begin_period, is_persistent};
use crate::benchmarks::common::{BYTES_OR_RANGE, megabytes};
use crate::load::{Client, ReplyCounts, Request, SET, Worker, key_name};
use crate::plugins;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::System;

pub(crate) const LOST: Metric = Metric::lower_is_better(
    "acknowledged writes lost in an emulated power failure",
    Unit::Number,
);
pub(crate) const LOST_MS: Metric = Metric::lower_is_better(
    "age of the oldest lost write in an emulated power failure",
    Unit::Millis,
);
pub(crate) const KEPT: Metric = Metric::highest("max kept", Unit::Number);
const UNSYNCED: Metric = Metric::detail("unsynced", Unit::Megabytes);
const MAX_LOST: Metric = Metric::highest("max lost", Unit::Number);
const ACKNOWLEDGED: Metric = Metric::detail("acknowledged", Unit::Number);
/// The note of a row whose loss is unknown.
pub(crate) const UNSEEN_WRITES: &str = "writes files without the trait Disk, so the emulated power failure cannot tell what it would lose";
/// The note of a row whose disk [syncs by itself](DiskEntry::with_own_syncs).
pub(crate) const TRUSTED_SYNCS: &str =
    "makes its own system calls, so the emulation trusts the syncs that it reports";
/// The note of a row that can lose everything.
pub(crate) const UNSYNCED_SAVE: &str =
    "does not sync its saves, so a power failure soon after one destroys older data too";

/// Linux writes a dirty page back by itself after about this many seconds (`vm.dirty_expire_centisecs`).
const WRITEBACK_S: f64 = 30.0;
/// A key that is written before the save, so every backend must keep it.
const SAVED_KEY: &str = "saved";

/// The pause between two pipelines of writes.
const PAUSE: Duration = Duration::from_millis(1);
/// The most writes in a pipeline. Their replies must fit into the socket buffers.
const MAX_PIPELINE: u32 = 10_000;
/// The number of keys that one EXISTS checks.
const CHECKED_TOGETHER: usize = 500;

/// What a power failure takes at the worst moment of a period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Loss {
    Nothing,
    /// The backend or the kernel syncs between saves. The writes of so many seconds are lost at worst.
    SinceSync(f64),
    /// No write after the save has survived in any round, so the loss grows with the period, to so many seconds.
    SinceSave(f64),
    Everything,
}

impl Loss {
    /// Judges all rounds of a row. `None` if it has had no power failure, or one that has missed some of its files.
    pub(crate) fn of(row: &Row) -> Option<Self> {
        let worst = |metric| row.series(metric)?.values.iter().copied().reduce(f64::max);
        if !is_persistent(&row.settings) || row.has_note(UNSYNCED_SAVE) {
            return Some(Self::Everything);
        }
        if row.has_note(UNSEEN_WRITES) {
            return None;
        }
        if worst(LOST)? == 0.0 {
            return Some(Self::Nothing);
        }
        if worst(KEPT)? > 0.0 {
            return Some(Self::SinceSync(worst(LOST_MS)? / 1e3));
        }

        // An AOF that is never synced is rewritten too rarely for that to help.
        if worst(UNSYNCED).is_some_and(|size| size > 0.0) {
            return Some(Self::SinceSync(WRITEBACK_S));
        }

        // A save protects nothing until it has ended, and the next one cannot begin earlier.
        let save = row.get(SAVE_TIME).unwrap_or_default();
        Some(Self::SinceSave(row.scenario.get(PERIOD).max(save) + save))
    }

    /// The age of the oldest lost write. `None` if it has no limit.
    pub(crate) const fn seconds(self) -> Option<f64> {
        match self {
            Self::Nothing => Some(0.0),
            Self::SinceSync(seconds) | Self::SinceSave(seconds) => Some(seconds),
            Self::Everything => None,
        }
    }
}

/// A server that takes writes until its power fails.
#[derive(Debug)]
pub(super) struct PowerFailure {
    /// The system without the journal, for the restart.
    system: System,
    /// Its files before the writes.
    saved: FileStates,
    writer: Worker<Vec<Instant>>,
    /// Returns the time of the kill, and the server's files.
    killer: Worker<(Instant, TempDir)>,
}

impl PowerFailure {
    /// Starts the server that is built into this program, lets it save, and starts the writes. The power fails after the `uptime`.
    pub(super) fn begin(trial: Trial<'_>) -> Result<Self> {
        let scenario = trial.scenario;
        let mut system = trial.system.plain();
        let program = std::env::current_exe()?.to_string_lossy().into_owned();
        system.name += " (power failure)";
        system.command = vec![program, "serve".to_owned()];
        let mut journaled = system.clone();
        let disk = disk_of(&system).name;
        journaled.command.push(format!("--journal-syncs={disk}"));
        let server = trial.testbed.start_empty(&journaled)?;

        server.client()?.call(&["SET", SAVED_KEY, "1"])?;
        begin_period(trial, &server)?;
        let saved = FileStates::of(server.directory())?;
        let request = Request::parse(SET, scenario.get(BYTES_OR_RANGE))?;
        let writer = write_at_rate(server.addr, request, scenario.get(WRITE_RATE))?;

        let uptime = scenario.get(UPTIME) + part_of_second(trial.seed);
        let killer = Worker::start(move |_| {
            let mut server = server;
            // A server that has died earlier would show too little loss.
            server.watched(|_| {
                thread::sleep(uptime);
                Ok(())
            })?;
            Ok((Instant::now(), server.crash()))
        });
        Ok(Self {
            system,
            saved,
            writer,
            killer,
        })
    }

    /// Waits for the failure, restarts the server, and adds the loss to the row.
    pub(super) fn finish(self, trial: Trial<'_>, row: &mut Row) -> Result<()> {
        let (failure, directory) = self.killer.finish()?;
        let acknowledged = self.writer.finish()?;
        let damage = sync_journal::discard_unsynced(directory.path(), &self.saved)?;
        if damage.has_unseen_writes {
            row.note(UNSEEN_WRITES);
            return Ok(());
        }
        if disk_of(&self.system).has_own_syncs {
            row.note(TRUSTED_SYNCS);
        }

        let testbed = trial.testbed;
        let server = testbed.start_in(&self.system, directory, testbed.pinning.server);
        let has_saved_key = match &server {
            Ok(server) => server.client()?.call_for_number(&["EXISTS", SAVED_KEY])? == 1,
            Err(_) => false,
        };
        if damage.has_cut_save && !has_saved_key {
            row.note(UNSYNCED_SAVE);
            return Ok(());
        }

        let server = server.context("restarting after the power failure")?;
        ensure!(
            has_saved_key || !is_persistent(&self.system.settings),
            "the power failure has taken a key that was saved"
        );

        let kept = count_kept(&mut server.client()?, acknowledged.len())?;
        let oldest = acknowledged.get(kept);
        let age = oldest.map_or(Duration::ZERO, |&at| failure.saturating_duration_since(at));
        let lost = (acknowledged.len() - kept) as f64;
        row.put(LOST_MS, 1e3 * age.as_secs_f64());
        row.put(LOST, lost);
        row.put(MAX_LOST, lost);
        row.put(ACKNOWLEDGED, acknowledged.len() as f64);
        row.put(KEPT, kept as f64);
        row.put(UNSYNCED, megabytes(damage.discarded_bytes));
        Ok(())
    }
}

/// The disk that the options of `system` select.
fn disk_of(system: &System) -> DiskEntry {
    let directives = system.directives();
    let name = directives.get("disk").map_or(SYSTEM.name, String::as_str);
    let mut disks = plugins::backends().disks().iter().copied();
    disks
        .find(|disk| disk.name.eq_ignore_ascii_case(name))
        .unwrap_or(SYSTEM)
}

/// A time below one second. Consecutive seeds spread evenly over the second (multiples of the golden ratio), so that
/// a few rounds already meet all phases of `appendfsync everysec`.
fn part_of_second(seed: u64) -> Duration {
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
    use crate::record::row::row;

    #[test]
    fn loss_without_syncs_grows_with_the_period_and_with_a_slower_save() {
        for (scenario, kept, unsynced, save, expected) in [
            ("period=60", 0.0, 0.0, 1.0, Loss::SinceSave(61.0)),
            ("period=2", 0.0, 0.0, 1.0, Loss::SinceSave(3.0)),
            ("period=2", 0.0, 0.0, 5.0, Loss::SinceSave(10.0)),
            ("period=2", 0.0, 0.1, 1.0, Loss::SinceSync(WRITEBACK_S)),
            ("period=60", 7.0, 0.1, 1.0, Loss::SinceSync(0.75)),
        ] {
            let mut row = row(scenario, "backend", LOST_MS, &[250.0, 750.0, 500.0]);
            for (metric, value) in [
                (LOST, 9.0),
                (KEPT, kept),
                (UNSYNCED, unsynced),
                (SAVE_TIME, save),
            ] {
                row.put(metric, value);
            }
            assert_eq!(Loss::of(&row), Some(expected));
        }
    }

    #[test]
    fn five_rounds_spread_their_failures_over_the_second() {
        let moments = [1, 2, 3, 4, 5].map(|seed| part_of_second(seed).as_millis());
        assert_eq!(moments, [618, 236, 854, 472, 90]);
    }
}
