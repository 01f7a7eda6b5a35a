//! The phases `resync`, `snapshot` and `restart`, which move the whole dataset: their time and their memory.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::dataset::{Filled, check, peak_during, put_peak, system, value_bytes};
use super::disk::Disk;
use crate::load::wait_until;
use crate::record::{Metric, Row, Unit};
use crate::round::Trial;
use crate::server::{Server, save};

const RESYNC_TIME: Metric =
    Metric::lower_is_better("full resync time with cold values", Unit::Seconds);
const DISKLESS_BANDWIDTH: Metric = Metric::higher_is_better(
    "diskless snapshot bandwidth / sequential read bandwidth",
    Unit::Number,
);
const SAVE_BANDWIDTH: Metric =
    Metric::higher_is_better("BGSAVE bandwidth / sequential read bandwidth", Unit::Number);
const SAVE_VS_COPY: Metric = Metric::detail("BGSAVE / file copy", Unit::Number);
const SNAPSHOT_TIME: Metric = Metric::detail("snapshot", Unit::Seconds);
const DISK_BANDWIDTH: Metric = Metric::detail("disk", Unit::MegabytesPerSecond);
const COPY_BANDWIDTH: Metric = Metric::detail("file copy", Unit::MegabytesPerSecond);
const SHUTDOWN_TIME: Metric = Metric::detail("shutdown", Unit::Seconds);

/// How long a full resync may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

/// Measures a full resync to a new replica with the same store and the same limit.
pub(super) fn resync(trial: Trial<'_>, primary: &Server, row: &mut Row) -> Result<()> {
    let testbed = trial.testbed;
    let mut replica =
        testbed.start_in(&system(trial), testbed.scratch()?, testbed.pinning.client)?;

    replica.watched(|replica| {
        let mut client = replica.client()?;
        let begin = Instant::now();
        let ((), peak) = peak_during(primary.process, || {
            client.follow(primary.addr)?;
            let otherwise = "the replica does not have all keys";
            wait_until(TRANSFER_TIMEOUT, otherwise, || client.has_primary())
        })?;
        row.put(RESYNC_TIME, begin.elapsed().as_secs_f64());

        let replica_peak = replica.process.peak_resident_bytes()?;
        for (role, peak) in [("primary", peak), ("replica", replica_peak)] {
            put_peak(trial, row, &format!("of the {role} in a full resync"), peak);
        }
        check(trial, replica).context("in the replica")
    })
}

/// Measures a snapshot that is sent over the network and one that is saved, beside the speeds of the disk.
pub(super) fn snapshot(
    trial: Trial<'_>,
    server: &Server,
    disk: &mut Disk,
    row: &mut Row,
) -> Result<()> {
    let raw = disk.speeds(trial)?;
    let mut client = server.client()?;

    let begin = Instant::now();
    server.client()?.discard_snapshot()?;
    let speed = value_bytes(trial) / begin.elapsed().as_secs_f64();
    row.put(DISKLESS_BANDWIDTH, speed / raw.read);

    wait_until(TRANSFER_TIMEOUT, "the sent snapshot does not end", || {
        let info = client.info("persistence")?;
        Ok(info.integer("rdb_bgsave_in_progress")? == 0)
    })?;

    let begin = Instant::now();
    let (took, peak) = peak_during(server.process, || {
        save(&mut client, "BGSAVE")?;
        Ok(begin.elapsed().as_secs_f64())
    })?;
    let speed = value_bytes(trial) / took;
    row.put(SAVE_BANDWIDTH, speed / raw.read);
    row.put(SAVE_VS_COPY, speed / raw.copy);
    put_peak(trial, row, "in a snapshot", peak);
    row.put(SNAPSHOT_TIME, took);
    row.put(DISK_BANDWIDTH, raw.read / 1e6);
    row.put(COPY_BANDWIDTH, raw.copy / 1e6);
    Ok(())
}

/// Measures a start after SHUTDOWN SAVE, and then one after SIGKILL. Without checkpoints, both load the snapshot.
pub(super) fn restart(trial: Trial<'_>, filled: &mut Filled, row: &mut Row) -> Result<()> {
    let mut start = |directory, after: &str| {
        let core = trial.testbed.pinning.server;
        let server = trial.testbed.start_in(&system(trial), directory, core)?;
        let peak = server.process.peak_resident_bytes()?;
        let time = Metric::lower_is_better(format!("recovery time after {after}"), Unit::Seconds);
        row.put(time, server.ready_after.as_secs_f64());
        put_peak(trial, row, &format!("of a start after {after}"), peak);
        check(trial, &server).with_context(|| format!("after {after}"))?;
        anyhow::Ok(server)
    };

    let server = filled.server.take().context("the server is not running")?;
    let begin = Instant::now();
    let directory = server.shut_down("SAVE")?;
    let shutdown = begin.elapsed();
    let directory = start(directory, "a shutdown")?.crash();
    filled.server = Some(start(directory, "kill -9")?);
    row.put(SHUTDOWN_TIME, shutdown.as_secs_f64());
    Ok(())
}
