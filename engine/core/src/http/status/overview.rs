//! `/overview.json`: the data for the status page. The page requests it once a second, and computes rates from the
//! differences.

use super::reports;
use crate::admin::{InfoFields, SampleValue, View};
use crate::ctx::ServerCtx;
use crate::memory::Usage;
use crate::readiness::{self, Obstacle};
use crate::replication::{PrimaryConn, replica_address};
use crate::stats::{Counter, SlowEntry};
use crate::tiering::{info::tiered, state};
use dovetail_command::module::report::{Report, Unit};
use dovetail_resp::OwnedArgs;
use serde_json::{Value, json};

/// The page shows this many of the newest entries of the slow log.
const SLOW_ENTRIES: usize = 20;
/// The overview shows this many of the databases that have keys.
const DATABASES: usize = 16;

/// Returns the text of `/overview.json`. It never has keys or arguments, because `metrics-port` needs no password.
pub(super) fn write(ctx: &mut ServerCtx<'_>) -> String {
    let excess = ctx.excess_memory();
    let view = &View::of(ctx);
    let ctx = view.ctx;
    let stats = &ctx.server.stats;
    let certificate = view.certificates.server.as_ref();
    let obstacle = readiness::obstacle(ctx);

    let overview = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "state": obstacle.map_or("ready", Obstacle::word),
        "why_not_ready": obstacle.map(Obstacle::sentence),
        "poller": stats.poller(),
        "port": ctx.config.network.port,
        "unix_us": ctx.now.unix_us,
        "started_unix_us": stats.started().unix_us,
        "uptime_us": ctx.now.monotonic.minus(stats.started().monotonic).0,
        "certificate_expires": certificate.map(|certificate| certificate.expires_unix_secs),
        "conditions": conditions(view),
        "loop": event_loop(view),
        "totals": totals(view),
        "clients": clients(view),
        "memory": memory(view, excess),
        "tiered": tiering(view),
        "modules": modules(ctx),
        "keys": keys(view),
        "databases": databases(view),
        "hottest_key_percent": stats.hot_keys().hottest_percent(),
        "commands": commands(view),
        "slow_threshold_us": ctx.config.observe.slowlog_log_slower_than_us,
        "slow": slow_log(view),
        "primary": primary(view),
        "replicas": replicas(view),
        "cluster": cluster(view),
        "persistence": persistence(view),
    });
    without_nulls(overview).to_string()
}

/// Leaves out the fields of `object` that do not apply to this server.
fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// The current problems that need an operator's attention, the worst first.
fn conditions(view: &View<'_, '_>) -> Value {
    let present = view.ctx.server.stats.alerts().present();
    present
        .iter()
        .map(|alert| json!({ "name": alert.name, "text": alert.text, "remedy": alert.remedy }))
        .collect()
}

fn event_loop(view: &View<'_, '_>) -> Value {
    let stats = &view.ctx.server.stats;
    let counters = stats.loop_counters();
    json!({
        "turns": stats.iterations(),
        "busy_us": stats.counter(Counter::IterationMicros),
        "commands_us": stats.counter(Counter::CommandNanos) / 1000,
        "log_us": stats.counter(Counter::AofNanos) / 1000,
        "cron_us": stats.counter(Counter::CronNanos) / 1000,
        "waits": counters.waits,
        "events": counters.events,
        "syscalls": counters.calls.syscalls,
    })
}

/// The counters from which the page computes rates. `requests` includes rejected commands.
fn totals(view: &View<'_, '_>) -> Value {
    let stats = &view.ctx.server.stats;
    let keys = &view.ctx.keyspace.stats;
    let refused: u64 = stats
        .commands()
        .iter()
        .map(|command| command.rejected)
        .sum();

    json!({
        "requests": stats.counter(Counter::Commands) + refused,
        "errors": stats.counter(Counter::Errors),
        "bytes_in": stats.counter(Counter::BytesIn),
        "bytes_out": stats.counter(Counter::BytesOut),
        "hits": keys.hits,
        "misses": keys.misses,
        "expired": keys.expired,
        "evicted": keys.evicted,
        "connections": stats.counter(Counter::Connections),
        "rejected_connections": stats.counter(Counter::RejectedConnections),
        "evicted_clients": stats.counter(Counter::EvictedClients),
    })
}

fn clients(view: &View<'_, '_>) -> Value {
    let ctx = view.ctx;
    json!({
        "connected": ctx.server.clients.len() - ctx.server.replication.replicas().count(),
        "max": ctx.config.limits.maxclients,
        "blocked": view.blocked_clients(),
        "subscribed": ctx.server.pubsub.clients(),
        "tracking": ctx.server.tracking.clients(),
    })
}

/// `excess` is the memory beyond `maxmemory`, without the buffers that do not count towards it.
fn memory(view: &View<'_, '_>, excess: u64) -> Value {
    let memory = &view.ctx.config.memory;
    json!({
        "used": view.facts.used_memory,
        "resident": view.facts.rss,
        "max": memory.maxmemory.bytes,
        "excess": excess,
        "is_max_ignored": view.ctx.ignores_maxmemory(),
        "policy": memory.maxmemory_policy.as_str(),
        "purposes": Value::from_iter(Usage::of(view.ctx, &view.facts).purposes()),
    })
}

/// The metrics of tiering, if the server has a store for cold values.
fn tiering(view: &View<'_, '_>) -> Option<Value> {
    let tier = view.ctx.keyspace.tier()?;
    let mut object = json!({
        "store": view.ctx.config.tiered.store.as_str(),
        "state": state(tier),
    });

    for sample in InfoFields::samples_of(|out| tiered(view, out)).metrics {
        let name = sample.name.trim_start_matches("tiered_");
        match sample.value {
            SampleValue::Number(digits) => object[name] = digits.parse().unwrap_or_default(),
            SampleValue::Micros(micros) => object[format!("{name}_us")] = json!(micros),
        }
    }
    Some(object)
}

/// The report of each module that has items.
fn modules(ctx: &ServerCtx<'_>) -> Value {
    reports(ctx)
        .iter()
        .filter(|report| report.count > 0)
        .map(module)
        .collect()
}

/// The report of one module: its metrics, their totals, and their values for each item.
fn module(report: &Report) -> Value {
    let [singular, plural] = report.item_words;
    let metrics = report.metrics.iter().map(|metric| {
        json!({
            "name": metric.name,
            "help": metric.help,
            "unit": unit_name(metric.unit),
        })
    });
    let items = report.items.iter().map(|item| {
        without_nulls(json!({
            "name": item.name(),
            "values": item.values,
            "last_error": item.last_error,
        }))
    });

    json!({
        "name": report.name,
        "item": singular,
        "plural": plural,
        "count": report.count,
        "metrics": Value::from_iter(metrics),
        "totals": report.totals,
        "items": Value::from_iter(items),
    })
}

const fn unit_name(unit: Unit) -> &'static str {
    match unit {
        Unit::Things => "things",
        Unit::Bytes => "bytes",
        Unit::Percent => "percent",
        Unit::Events => "events",
        Unit::Micros => "us",
    }
}

/// The totals of all databases, also those that [`databases`] leaves out.
fn keys(view: &View<'_, '_>) -> Value {
    let used = || view.ctx.keyspace.iter().filter(|db| !db.is_empty());
    json!({
        "databases": used().count(),
        "total": used().map(|db| db.len()).sum::<usize>(),
        "expiring": used().map(|db| db.with_ttl()).sum::<usize>(),
    })
}

fn databases(view: &View<'_, '_>) -> Value {
    let all = view.ctx.keyspace.iter().enumerate();
    all.filter(|(_, db)| !db.is_empty())
        .take(DATABASES)
        .map(
            |(number, db)| json!({ "number": number, "keys": db.len(), "expiring": db.with_ttl() }),
        )
        .collect()
}

/// Each command with a histogram of its durations: pairs of an upper limit in nanoseconds and a count.
fn commands(view: &View<'_, '_>) -> Vec<Value> {
    let mut commands = Vec::new();
    for (name, stats) in view.used_commands() {
        let buckets = stats.times.iter().flat_map(|times| times.buckets());
        let times = buckets.flat_map(|(limit, count)| [json!(limit), json!(count)]);
        commands.push(json!({
            "name": name,
            "calls": stats.calls,
            "rejected": stats.rejected,
            "ns": stats.nanos,
            "failed": stats.failed + stats.rejected,
            "times": Value::from_iter(times),
        }));
    }
    commands
}

/// The newest SLOWLOG entries, without their arguments.
fn slow_log(view: &View<'_, '_>) -> Value {
    let newest = view.ctx.server.stats.slowlog().iter().take(SLOW_ENTRIES);
    Value::from_iter(newest.map(|entry| {
        json!({
            "command": command_name(view.ctx, entry),
            "id": entry.id,
            "unix_secs": entry.unix_secs,
            "us": entry.amount,
        })
    }))
}

/// The name of a logged command, with its subcommand if it has one.
fn command_name<'c>(ctx: &'c ServerCtx<'_>, entry: &SlowEntry) -> &'c str {
    let argv: Vec<&[u8]> = entry.args.iter().take(2).map(|arg| &**arg).collect();
    let command = ctx.commands.resolve(&OwnedArgs::from_argv(&argv).args());
    command.map_or("unknown", |id| &ctx.commands.row(id).full_name)
}

/// The link to the primary, if this server is a replica.
fn primary(view: &View<'_, '_>) -> Option<Value> {
    let primary = view.ctx.server.replication.primary()?;
    let link = match primary.conn() {
        PrimaryConn::Online(..) => "connected",
        _ if primary.is_syncing() => "in a full resync",
        _ => "not connected",
    };
    Some(json!({
        "host": primary.host().to_text(),
        "link": link,
        "port": primary.port(),
        "silent_secs": primary.silent_secs(view.ctx.now.monotonic),
    }))
}

fn replicas(view: &View<'_, '_>) -> Value {
    let ctx = view.ctx;
    let replication = &ctx.server.replication;
    let end = replication.backlog().end();
    Value::from_iter(replication.replicas().servers().map(|replica| {
        let state = if replica.is_follower() {
            "online"
        } else if replica.stage().reads_from_disk() {
            "catching up"
        } else {
            "full resync"
        };
        json!({
            "address": replica_address(replica, ctx.server.clients).unwrap_or_default(),
            "state": state,
            "port": replica.port(),
            "lag_secs": replica.lag_secs(ctx.now.monotonic),
            "behind_bytes": end.saturating_sub(replica.acked_offset()),
        })
    }))
}

/// The state of the cluster, if cluster mode is on.
fn cluster(view: &View<'_, '_>) -> Option<Value> {
    let figures = view.ctx.server.cluster.as_deref()?.stats();
    Some(json!({
        "ok": figures.is_ok,
        "nodes": figures.nodes,
        "down_nodes": figures.nodes_suspected + figures.nodes_failed,
        "shards": figures.voters,
        "own_slots": figures.own_slots,
        "served_slots": figures.slots_served(),
    }))
}

/// The state of the AOF and of snapshots, and the progress of a running load.
fn persistence(view: &View<'_, '_>) -> Value {
    let persistence = &*view.ctx.server.persistence;
    let snapshots = persistence.snapshots();
    without_nulls(json!({
        "log": persistence.keeps_aof(),
        "log_failed": persistence.progress().failure.is_some(),
        "saving": persistence.running_save().is_some(),
        "save_failed": snapshots.failure().is_some(),
        "saved_unix_secs": snapshots.last_good_unix_secs(),
        "unsaved_changes": persistence.unsaved(view.ctx.keyspace.change_count()),
        "load_bytes": persistence.load().map(|load| load.loaded()),
        "load_total": persistence.load().map(|load| load.total()),
    }))
}
