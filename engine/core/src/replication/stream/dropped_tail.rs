//! Remembers that a primary has dropped the damaged end of its AOF, so that replicas which have those writes keep them.
//!
//! Shape: the time of the last such loss is in a file in `dir`, and in INFO. A replica takes it over when it agrees to follow its
//! primary. So a server with an earlier time has data from before the loss, however often either of them has restarted.
//! Not here: the refusal (`trust`).

use crate::persistence::{folder, read_text, replace_text};
use crate::replication::primary::restart::primary_in_cluster;
use crate::server_state::ServerState;
use dovetail_config::Config;
use dovetail_seam::disk::DiskResult;
use dovetail_seam::log_event;
use std::path::PathBuf;

fn path(config: &Config) -> PathBuf {
    let name = format!("{}.dropped", config.persistence.appendfilename);
    folder(config).join(name)
}

/// The time in the file, in unix milliseconds. 0 if there is no file.
pub(in crate::replication) fn stored(server: &ServerState) -> u64 {
    let disk = server.persistence.disk();
    let Ok(text) = read_text(&mut *disk.borrow_mut(), &path(&server.config)) else {
        return 0;
    };

    // A damaged file still says that there was a loss.
    text.trim().parse().unwrap_or(1)
}

fn store(server: &mut ServerState, unix_ms: u64) -> DiskResult<()> {
    server.replication.tail_dropped_at = unix_ms;

    let disk = server.persistence.disk();
    let text = format!("{unix_ms}\n");
    replace_text(&mut *disk.borrow_mut(), &path(&server.config), &text)
}

/// Records that this server is about to drop the damaged end of its AOF.
///
/// # Errors
/// Those of the disk. The AOF must then stay as it is, because the damage is the only trace of the loss.
pub(crate) fn record_dropped_tail(server: &mut ServerState) -> DiskResult<()> {
    // A replica gets the writes back from its primary. A time of its own could hide a loss of that primary.
    let is_replica =
        server.config.replication.replicaof.0.is_some() || primary_in_cluster(server).is_some();
    if is_replica {
        return Ok(());
    }

    // The wall clock may have gone back since the last loss.
    let after_last = stored(server).saturating_add(1);
    store(server, server.now.unix_ms().max(after_last))
}

/// Notes that this replica follows a primary whose last loss was at `unix_ms`, and so accepts that loss.
pub(in crate::replication) fn accept(server: &mut ServerState, unix_ms: u64) {
    if unix_ms <= server.replication.tail_dropped_at {
        return;
    }

    if let Err(error) = store(server, unix_ms) {
        let line = format!(
            "Can't record that MASTER truncated its AOF: {error}. After a restart, this replica may refuse to follow \
             it"
        );
        server.host.log(log_event::LOAD_NOTE, &line);
    }
}
