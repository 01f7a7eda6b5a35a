//! The directives that a linearizable shard depends on. The start and CONFIG SET refuse values that contradict it.

use crate::server_state::ServerState;
use dovetail_config::{Changes, Config, ConfigError, SetError, Unsupported};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;

/// Why the data of a replica may differ from those of its primary only by being older.
const INEXACT_REPLICAS: &str = "A replica that may become the primary of a linearizable shard \
    needs replica-read-only and replica-ignore-maxmemory";

/// Why `rdbchecksum` is required. CONFIG SET cannot change it.
const UNCHECKED_SNAPSHOTS: &str = "A linearizable shard needs rdbchecksum yes from the start: a damaged snapshot would \
    replace acknowledged data on the other servers";

/// Why `aof-checksum` is required.
const UNCHECKED_FILES: &str = "In this replication-mode, a damaged file without checksums would replace acknowledged \
    data on the other servers";

/// Checks the directives that a server of a linearizable shard needs, and that only an operator can have turned off.
///
/// # Errors
/// For the first one that is off.
pub(crate) fn check_requirements(config: &Config) -> Result<(), Unsupported> {
    let (directive, why) = if !config.replication.replica_read_only {
        ("replica-read-only", INEXACT_REPLICAS)
    } else if !config.replication.replica_ignore_maxmemory {
        ("replica-ignore-maxmemory", INEXACT_REPLICAS)
    } else if !config.persistence.rdbchecksum {
        ("rdbchecksum", UNCHECKED_SNAPSHOTS)
    } else {
        return Ok(());
    };

    Err(Unsupported {
        directive,
        reason: ConfigError::Invalid(why),
    })
}

/// Turns on the checksums of the AOF. `had_checksums` says that they were required already when the loaded data were written.
pub(super) fn turn_on(server: &mut ServerState, had_checksums: bool) {
    if !server.config.persistence.aof_checksum {
        server.config.persistence.aof_checksum = true;
        server.config.set_derived("aof-checksum", true);
        server.persistence.apply(&server.config);
        let line = format!("{UNCHECKED_FILES}: aof-checksum is on now");
        server.host.log(log_event::QUORUM_CHANGED, &line);
    }

    // An AOF from another mode may lack checksums, so the server rewrites it.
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
    if let Err(refusal) = check_requirements(config) {
        return Err(SetError::refused(
            refusal.directive,
            refusal.reason.to_string(),
        ));
    }
    if changes.is_given("aof-checksum") && !config.persistence.aof_checksum {
        return Err(SetError::refused(
            "aof-checksum",
            UNCHECKED_FILES.to_owned(),
        ));
    }
    Ok(())
}
