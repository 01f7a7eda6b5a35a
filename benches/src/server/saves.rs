//! Starts snapshots and rewrites, and waits until they end. Uses only commands and INFO fields that Redis has.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::load::{Client, Fields, wait_until};

pub(crate) const REWRITE: &str = "BGREWRITEAOF";

/// How long a snapshot or a rewrite may take.
const SAVE_TIMEOUT: Duration = Duration::from_secs(600);

/// An extra pause between two INFO requests, because they cost the server CPU time during a measurement.
const PAUSE: Duration = Duration::from_millis(5);

/// The number of successful snapshots and rewrites in `INFO persistence`, if the server counts them.
pub(crate) fn saves_in(info: &Fields) -> Option<u64> {
    Some(info.integer("rdb_saves").ok()? + info.integer("aof_rewrites").ok()?)
}

/// Sends `BGSAVE` or `BGREWRITEAOF`, waits until the save ends, and returns `INFO persistence` at that time. Fails if
/// the save has failed.
pub(crate) fn save(client: &mut Client, command: &str) -> Result<Fields> {
    let saves = saves_in(&client.info("persistence")?);
    client.call(&[command])?;
    // The server may reply before it starts the child, so it must also have counted one more save.
    await_saves(client, saves.map(|saves| saves + 1))
}

/// The command that renews the files from which the server would restart. Waits until no save is running.
pub(crate) fn save_command(client: &mut Client) -> Result<&'static str> {
    let has_aof = await_idle(client)?.field("aof_enabled") == Some("1");
    Ok(if has_aof { REWRITE } else { "BGSAVE" })
}

/// Waits until no snapshot or rewrite is running, and returns `INFO persistence` at that time.
pub(crate) fn await_idle(client: &mut Client) -> Result<Fields> {
    await_saves(client, None)
}

fn await_saves(client: &mut Client, least: Option<u64>) -> Result<Fields> {
    let mut info = Fields::default();
    let otherwise = "the snapshot or rewrite has not ended";
    wait_until(SAVE_TIMEOUT, otherwise, || {
        thread::sleep(PAUSE);
        info = client.info("persistence")?;
        Ok(is_idle(&info)? && least <= saves_in(&info))
    })?;
    Ok(info)
}

/// Whether no snapshot or rewrite is running or scheduled. Fails if the last one has failed.
fn is_idle(info: &Fields) -> Result<bool> {
    let busy = [
        "rdb_bgsave_in_progress",
        "aof_rewrite_in_progress",
        "aof_rewrite_scheduled",
    ];
    let is_set = |name| info.integer(name).is_ok_and(|flag| flag > 0);
    if busy.into_iter().any(is_set) {
        return Ok(false);
    }
    for name in ["rdb_last_bgsave_status", "aof_last_bgrewrite_status"] {
        let status = info.field(name).unwrap_or("ok");
        ensure!(status == "ok", "the server reports {name}:{status}");
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_idle_without_running_scheduled_or_failed_saves() {
        let info = |text: &str| Fields(text.to_owned());
        assert!(is_idle(&info("rdb_bgsave_in_progress:0\nrdb_last_bgsave_status:ok")).unwrap());
        assert!(!is_idle(&info("aof_rewrite_scheduled:1\nrdb_last_bgsave_status:err")).unwrap());
        assert!(is_idle(&info("aof_last_bgrewrite_status:err")).is_err());
        assert_eq!(saves_in(&info("rdb_saves:2\naof_rewrites:3")), Some(5));
        assert_eq!(saves_in(&info("rdb_saves:2")), None);
    }
}
