//! Chooses the RDB format of a full resync.
//!
//! Invariant: the snapshot has all keys and all TTLs. A replica that cannot read such a format refuses it, and the log says why.

use super::replicas::Replica;
use super::resync::replica_name;
use crate::server_state::ServerState;
use dovetail_config::RdbFormat;
use dovetail_dataset::rdb::Format;
use dovetail_seam::log_event;

/// The first major version of Valkey that has TTLs on hash fields.
const VALKEY_WITH_FIELD_TTLS: u64 = 9;

/// Whether `replica` announces that it is Valkey, and can read [`Format::Valkey9`].
fn reads_valkey_format(replica: &Replica) -> bool {
    replica.major_version >= Some(VALKEY_WITH_FIELD_TTLS)
}

/// Chooses the format of the next snapshot for replicas. `file_format` is the format on disk. Replicas that need another
/// format are removed from `waiting`, and get the next snapshot.
pub(super) fn choose_format(
    server: &ServerState,
    waiting: &mut Vec<Replica>,
    file_format: Format,
) -> Format {
    let oldest = server.keyspace.snapshot_format(Format::Redis7);
    // Redis does not announce its version, so only the operator can say that it reads the format of 8.8.
    let for_redis = match server.config.persistence.rdb_format {
        RdbFormat::Redis88 => file_format,
        _ => oldest,
    };
    let needed_by = |row: &Replica| {
        if row.is_dovetail {
            None
        } else if row.wants_snapshot_only {
            // A client such as `redis-cli --rdb` makes a backup, which should equal the server's own file.
            Some(file_format)
        } else if !reads_valkey_format(row) {
            Some(for_redis)
        } else if oldest == Format::Redis8 {
            Some(Format::Valkey9)
        } else {
            Some(oldest)
        }
    };

    // The longest wait decides, so that a replica that fails again and again cannot keep others waiting.
    let others = waiting.iter().filter(|row| !row.is_dovetail);
    let first = others.min_by_key(|row| row.sync_since);
    let format = first.and_then(needed_by).unwrap_or(file_format);
    waiting.retain(|row| needed_by(row).is_none_or(|needed| needed == format));
    format
}

/// Warns if `replica` may be unable to load its snapshot, because TTLs have required this `format`.
pub(super) fn warn_of_format(server: &mut ServerState, replica: &Replica, format: Format) {
    if replica.is_dovetail || replica.wants_snapshot_only {
        return;
    }
    let is_chosen = server.config.persistence.rdb_format == RdbFormat::Redis8;
    let is_valkey = replica.major_version.is_some();
    let (elements, readers) = match format {
        Format::Redis8 if is_valkey || !is_chosen => ("hash fields", "Redis 7.4 or Valkey 9"),
        Format::Redis812 => ("set members", "Redis 8.12"),
        _ => return,
    };

    let line = format!(
        "Replica {} needs at least {readers}, because {elements} have TTLs. An older server refuses this \
         snapshot ({}). Upgrade it, remove the TTLs, or make a file for it with dovetail-check --convert",
        replica_name(server, replica.conn),
        format.magic()
    );
    server.host.log(log_event::REPLICA_NEEDS_MODULE, &line);
}
