//! Warns the operator of a primary when a replica may lack a module or a type that the dataset needs.
//!
//! Shape: a Dovetail replica announces its modules, and keeps the values of all others as opaque. Redis and Valkey announce
//! nothing, so the primary can only say what such a replica needs. Each type is reported once for each connection.

use super::replicas::Replica;
use super::resync::replica_name;
use crate::server_state::ServerState;
use dovetail_command::Module;
use dovetail_command::opaque::{module_name, module_with_type};
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::log_event;

const NEEDS_ARRAYS: &str = "needs Redis 8.8, because keys hold arrays. Older servers and Valkey refuse the snapshot and skip the commands of arrays";

/// Logs a line for each replica that may be unable to hold a type that was not checked for it yet.
pub(in crate::replication) fn warn_of_missing_modules(server: &mut ServerState) {
    if server.replication.replicas.is_empty() {
        return;
    }

    let mut types = server.keyspace.stored_module_types();
    if server.config.persistence.rdb_save_module_data {
        let ids = server.modules.block_ids(&server.keyspace);
        types.extend(ids.into_iter().map(|id| StoredType {
            name: id.name(),
            opaque_version: (!server.modules.reads_block(id)).then(|| id.version()),
        }));
    }

    let modules = server.commands.modules();
    // An `rdb-format` that has arrays says that the operator has chosen such replicas.
    let configured = server
        .keyspace
        .target(server.config.persistence.rdb_format)
        .format;
    let has_arrays = server.keyspace.format_for_types(configured) != configured;

    let replicas = server.replication.replicas.iter_mut();
    let mut warnings = Vec::new();
    for row in replicas.filter(|row| !row.conn.is_link() && !row.wants_snapshot_only) {
        if let Some(text) = warning(row, modules, &types) {
            warnings.push((row.conn, text));
        }
        // Only Dovetail replicas announce their modules.
        let is_dovetail = !row.modules.is_empty();
        if has_arrays && !is_dovetail && !row.is_warned_of_arrays {
            row.is_warned_of_arrays = true;
            warnings.push((row.conn, NEEDS_ARRAYS.to_owned()));
        }
    }

    for (conn, warning) in warnings {
        let line = format!("Replica {} {warning}", replica_name(server, conn));
        server.host.log(log_event::REPLICA_NEEDS_MODULE, &line);
    }
}

/// The warning about those `types` that were not checked for `replica` yet; `None` if it can hold them all.
fn warning(replica: &mut Replica, modules: &[&Module], types: &[StoredType]) -> Option<String> {
    let is_dovetail = !replica.modules.is_empty();
    let mut needed = Vec::new();
    for stored in types {
        let name = stored.name;
        // A value is *opaque* if this server lacks its module. No command changes it, so a Dovetail replica can keep it.
        let is_harmless = is_dovetail && stored.opaque_version.is_some();
        if is_harmless || replica.checked_types.contains(&name) {
            continue;
        }

        replica.checked_types.push(name);
        let is_announced = module_with_type(modules, name).is_some_and(|module| {
            replica
                .modules
                .iter()
                .any(|announced| **announced == *module.name.as_bytes())
        });
        if !is_announced {
            needed.push(match module_name(modules, name) {
                Some(module) => format!("{name} (module '{module}')"),
                None => name.to_string(),
            });
        }
    }

    if needed.is_empty() {
        return None;
    }
    let needed = needed.join(", ");
    Some(if is_dovetail {
        format!(
            "lacks the modules for these types: {needed}. It keeps their values from a snapshot, but needs a new \
             snapshot after each command that changes one"
        )
    } else {
        format!(
            "needs the modules for these types: {needed}. Check its MODULE LIST: without them, Redis and Valkey \
             refuse the snapshot and skip the commands of these modules"
        )
    })
}
