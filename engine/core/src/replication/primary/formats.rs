//! Chooses the RDB format of a full resync.
//!
//! Invariant: the snapshot has all keys and all TTLs. A replica that cannot read such a format refuses it, and the log says why.

use super::replicas::Replica;
use super::resync::replica_name;
use crate::server_state::ServerState;
use dovetail_config::RdbFormat;
use dovetail_dataset::rdb::{Format, ListpackForm, Target};
use dovetail_seam::log_event;
use std::collections::VecDeque;

/// The first version of Valkey that has TTLs on hash fields.
const VALKEY_WITH_FIELD_TTLS: (u64, u64) = (9, 0);
/// The first version of Valkey that has the current form of listpacks.
const VALKEY_WITH_CURRENT_LISTPACKS: (u64, u64) = (9, 1);
/// How many lines [`FormatNotices`] remembers.
const NOTICES_MAX: usize = 32;

/// Chooses the target of the next snapshot for replicas. `file` is that of a snapshot on disk. Replicas that need another
/// target are removed from `waiting`, and get the next snapshot.
pub(super) fn choose_target(
    server: &ServerState,
    waiting: &mut Vec<Replica>,
    file: Target,
) -> Target {
    let oldest = server.keyspace.snapshot_format(Format::Redis7);
    // Redis does not announce its version, so only the operator can say that it reads the format of 8.8.
    let for_redis = match server.config.persistence.rdb_format {
        RdbFormat::Redis88 => file.format,
        _ => oldest,
    };
    let for_valkey = |version: (u64, u64)| Target {
        format: match oldest {
            _ if version < VALKEY_WITH_FIELD_TTLS => for_redis,
            Format::Redis8 => Format::Valkey9,
            _ => oldest,
        },
        listpacks: if version < VALKEY_WITH_CURRENT_LISTPACKS {
            ListpackForm::Old
        } else {
            ListpackForm::Current
        },
    };
    let needed_by = |row: &Replica| {
        // Dovetail keeps saving in the format that it has loaded, and a client such as `redis-cli --rdb` makes a backup.
        // So both get the same as the server's own file.
        if row.is_dovetail || row.wants_snapshot_only {
            file
        } else if let Some(version) = row.version {
            for_valkey(version)
        } else {
            Target {
                format: for_redis,
                ..file
            }
        }
    };

    // The longest wait decides, so that a replica that fails again and again cannot keep others waiting.
    let first = waiting.iter().min_by_key(|row| row.sync_since);
    let target = first.map_or(file, needed_by);
    waiting.retain(|row| needed_by(row) == target);
    target
}

/// The latest log lines about the version that a replica needs. One that is too old asks again and again.
#[derive(Debug, Default)]
pub(super) struct FormatNotices(VecDeque<String>);

impl FormatNotices {
    /// Logs once which version `replica` needs, if TTLs have required this `format`. That is no warning, because a
    /// Redis replica does not announce its version, and is usually new enough. Also logs if it misses idempotent ids.
    pub(super) fn report(&mut self, server: &mut ServerState, replica: &Replica, format: Format) {
        if replica.is_dovetail || replica.wants_snapshot_only {
            return;
        }
        let is_chosen = server.config.persistence.rdb_format == RdbFormat::Redis8;
        let is_valkey = replica.version.is_some();
        if !is_valkey && !format.has_idempotent_ids() && server.keyspace.has_idempotent_ids() {
            let line = format!(
                "Replica {} does not get the idempotent IDs of streams from this snapshot ({}). If it runs Redis 8.8 or \
                 later, set rdb-format redis88 before its full resync",
                replica_name(server, replica.conn),
                format.magic()
            );
            self.log_once(server, line);
        }

        let (elements, readers) = match format {
            Format::Redis8 if is_valkey || !is_chosen => ("hash fields", "Redis 7.4 or Valkey 9"),
            Format::Redis812 => ("set members", "Redis 8.12"),
            _ => return,
        };

        let line = format!(
            "Replica {} needs at least {readers}, because {elements} have TTLs. If it is older, it refuses this \
             snapshot ({}): upgrade it, remove the TTLs, or make a file for it with dovetail-check --convert",
            replica_name(server, replica.conn),
            format.magic()
        );
        self.log_once(server, line);
    }

    fn log_once(&mut self, server: &mut ServerState, line: String) {
        if self.0.contains(&line) {
            return;
        }
        server.host.log(log_event::SNAPSHOT_FORMAT, &line);
        self.0.push_front(line);
        self.0.truncate(NOTICES_MAX);
    }
}
