//! The sections `cluster` and `cluster_info` of INFO.

use super::migration_fields;
use crate::admin::{InfoFields, View, counter, gauge};

/// Writes the `cluster` section of INFO, which has only one field in Redis and Valkey.
pub(crate) fn cluster(view: &View<'_, '_>, out: &mut InfoFields) {
    let is_enabled = view.ctx.server.cluster.is_some();
    out.export(gauge("cluster_enabled"), u8::from(is_enabled));
}

/// Writes Valkey's `cluster_info` section of INFO: the fields of CLUSTER INFO.
pub(crate) fn cluster_info(view: &View<'_, '_>, out: &mut InfoFields) {
    let Some(bus) = view.ctx.server.cluster.as_deref() else {
        return;
    };

    for (name, value) in bus.info_fields() {
        match name.as_str() {
            "cluster_state" => out.export_status(gauge(&name), &value, value == "ok"),
            "cluster_stats_messages_sent" => {
                out.export(counter(&name).named("cluster_messages_sent_total"), value);
            }
            "cluster_stats_messages_received" => {
                out.export(
                    counter(&name).named("cluster_messages_received_total"),
                    value,
                );
            }
            "total_cluster_links_buffer_limit_exceeded" => out.put(name, value),
            // Only INFO has the counts for each type of message.
            _ if name.starts_with("cluster_stats_messages_") => out.put(name, value),
            _ => out.export(gauge(&name), value),
        }
    }

    for (name, value) in migration_fields(view.ctx) {
        out.export(gauge(&format!("cluster_slot_migration_{name}")), value);
    }
}
