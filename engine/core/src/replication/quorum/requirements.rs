//! The directives that a linearizable shard depends on. The server turns them on when it joins, and refuses to turn them off.

use crate::server_state::ServerState;
use dovetail_config::{Apply, Changes, Config, SetError};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;

/// Why [`are_replicas_exact`] is required.
const INEXACT_REPLICAS: &str = "A replica that may become the primary of a linearizable shard \
    needs replica-read-only and replica-ignore-maxmemory";

/// Why checksums are required.
const UNCHECKED_FILES: &str = "In this replication-mode, a damaged file without checksums would replace acknowledged \
    data on the other servers";

/// Whether the data of a replica can differ from those of its primary only by being older.
const fn are_replicas_exact(config: &Config) -> bool {
    config.replication.replica_read_only && config.replication.replica_ignore_maxmemory
}

/// Turns on what is missing. `had_checksums` says that they were required already when the loaded data were written.
pub(super) fn turn_on(server: &mut ServerState, had_checksums: bool) {
    if !are_replicas_exact(&server.config) {
        server.config.replication.replica_read_only = true;
        server.config.replication.replica_ignore_maxmemory = true;
        let line = format!("{INEXACT_REPLICAS}: both are on now");
        server.host.log(log_event::QUORUM_PROBLEM, &line);
    }

    if !server.config.persistence.rdbchecksum {
        server.config.persistence.rdbchecksum = true;
        let line = format!("{UNCHECKED_FILES}: rdbchecksum is on now");
        server.host.log(log_event::QUORUM_PROBLEM, &line);
    }

    // This one is off by default, so it is no mistake of the operator.
    if !server.config.persistence.aof_checksum {
        server.config.persistence.aof_checksum = true;
        server.persistence.apply(&server.config);
        let line = format!("{UNCHECKED_FILES}: aof-checksum is on now");
        server.host.log(log_event::QUORUM_CHANGED, &line);
    }

    // An AOF from another mode or an older version may lack checksums, so the server rewrites it.
    let has_older_data = !had_checksums && !server.keyspace.iter().all(Db::is_empty);
    if has_older_data && server.persistence.keeps_aof() {
        server.persistence.schedule_rewrite();
    }
}

/// Checks the `changes` of CONFIG SET on a server of a linearizable shard.
///
/// # Errors
/// When they contradict the mode.
pub(in crate::replication) fn check_changes(
    config: &Config,
    changes: &Changes,
) -> Result<(), SetError> {
    if !are_replicas_exact(config) {
        return Err(changes.failure(Apply::ReplicaBuffers, INEXACT_REPLICAS.to_owned()));
    }
    if changes.is_given("aof-checksum") && !config.persistence.aof_checksum {
        return Err(SetError::refused(
            "aof-checksum",
            UNCHECKED_FILES.to_owned(),
        ));
    }
    Ok(())
}
