//! The parts `copy`, `snapshot` and `restart`, which move the whole dataset: their time and their memory.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::dataset::{Filled, check, peak_during, put_peak, system, value_bytes};
use super::disk::Disk;
use crate::load::wait_until;
use crate::record::Row;
use crate::round::Trial;
use crate::server::{Server, save};

/// How long a full copy may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Measures a full copy to a new replica with the same store and the same limit.
pub(super) fn copy(trial: Trial<'_>, primary: &Server, row: &mut Row) -> Result<()> {
    let stage = trial.stage;
    let mut replica = stage.start_in(&system(trial), stage.scratch()?, stage.pinning.client)?;
    replica.watched(|replica| {
        let mut client = replica.client()?;
        let begin = Instant::now();
        let ((), peak) = peak_during(primary.process, || {
            client.follow(primary.addr)?;
            let otherwise = "the replica does not have all keys";
            wait_until(COPY_TIMEOUT, otherwise, || client.has_primary())
        })?;
        row.less("time of a full copy, s", begin.elapsed().as_secs_f64());
        let replica_peak = replica.process.peak_resident_bytes()?;
        for (role, peak) in [("primary", peak), ("replica", replica_peak)] {
            put_peak(trial, row, &format!("of the {role} in a full copy"), peak);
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
    let plain = disk.speeds(trial)?;
    let mut client = server.client()?;
    let begin = Instant::now();
    server.client()?.discard_snapshot()?;
    let speed = value_bytes(trial) / begin.elapsed().as_secs_f64();
    row.more(
        "speed of a sent snapshot / sequential speed of the disk",
        speed / plain.read,
    );
    wait_until(COPY_TIMEOUT, "the sent snapshot does not end", || {
        let info = client.info("persistence")?;
        Ok(info.integer("rdb_bgsave_in_progress")? == 0)
    })?;
    let begin = Instant::now();
    let (took, peak) = peak_during(server.process, || {
        save(&mut client, "BGSAVE")?;
        Ok(begin.elapsed().as_secs_f64())
    })?;
    let speed = value_bytes(trial) / took;
    row.more(
        "speed of a saved snapshot / sequential speed of the disk",
        speed / plain.read,
    );
    row.detail("saved / plain copy", speed / plain.copy);
    put_peak(trial, row, "in a snapshot", peak);
    row.detail("snapshot s", took);
    row.detail("disk MB/s", plain.read / 1e6);
    row.detail("plain copy MB/s", plain.copy / 1e6);
    Ok(())
}

/// Measures a start after SHUTDOWN SAVE, and then one after SIGKILL, which has only the snapshot.
pub(super) fn restart(trial: Trial<'_>, filled: &mut Filled, row: &mut Row) -> Result<()> {
    let mut start = |directory, after: &str| {
        let core = trial.stage.pinning.server;
        let server = trial.stage.start_in(&system(trial), directory, core)?;
        let peak = server.process.peak_resident_bytes()?;
        let what = format!("time to the first answer after {after}, s");
        row.less(&what, server.ready_after.as_secs_f64());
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
    row.detail("shutdown s", shutdown.as_secs_f64());
    Ok(())
}
