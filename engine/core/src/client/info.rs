//! The `clients` section of INFO.

use super::pause::PauseScope;
use crate::admin::{InfoFields, View, gauge};
use crate::stats::Gauge;
use dovetail_cluster::ClusterBus;

/// Writes the `clients` section of INFO.
pub(crate) fn clients(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let stats = &ctx.server.stats;
    let watched: usize = ctx.keyspace.iter().map(|db| db.watched_keys()).sum();
    let blocking: usize = ctx.keyspace.iter().map(|db| db.blocking_keys()).sum();
    let replicas = ctx.server.replication.replicas().count();

    out.export(
        gauge("connected_clients"),
        ctx.server.clients.len() - replicas,
    );
    let bus = ctx.server.cluster.as_deref();
    let connections = bus.map_or(0, ClusterBus::connections);
    out.export(gauge("cluster_connections"), connections);
    out.put("maxclients", ctx.config.limits.maxclients);

    out.export(
        gauge("client_recent_max_input_buffer").named("client_recent_max_input_buffer_bytes"),
        stats.gauge(Gauge::RecentMaxInput),
    );
    out.export(
        gauge("client_recent_max_output_buffer").named("client_recent_max_output_buffer_bytes"),
        stats.gauge(Gauge::RecentMaxOutput),
    );

    out.export(gauge("blocked_clients"), view.blocked_clients());
    out.export(gauge("tracking_clients"), ctx.server.tracking.clients());
    out.put("pubsub_clients", ctx.server.pubsub.clients());
    out.export(
        gauge("clients_in_timeout_table"),
        ctx.server.clients.blocked_with_timeout(),
    );

    out.put("total_watched_keys", watched);
    out.put("total_blocking_keys", blocking);
    let dbs = ctx.keyspace.iter();
    let blocking_on_removal: usize = dbs.map(|db| db.keys_watched_for_removal()).sum();
    out.put("total_blocking_keys_on_nokey", blocking_on_removal);
    pause(view, out);

    out.put("watching_clients", ctx.server.clients.watching);
    let active = ctx.server.clients.active.count(ctx.now.monotonic);
    out.put("active_clients", active);
}

/// Writes the `paused_*` fields of INFO, which describe the current CLIENT PAUSE.
fn pause(view: &View<'_, '_>, out: &mut InfoFields) {
    let now = view.ctx.now.monotonic;
    let running = view
        .ctx
        .server
        .clients
        .pause
        .filter(|pause| pause.until > now);
    let (reason, actions, left) = match running {
        None => ("none", "none", 0),
        Some(pause) => {
            let is_all = pause.scope == PauseScope::All;
            let actions = if is_all { "all" } else { "write" };
            ("client_pause", actions, pause.until.minus(now).as_millis())
        }
    };
    out.put("paused_reason", reason);
    out.put("paused_actions", actions);
    out.put("paused_timeout_milliseconds", left);
}
