//! `/overview.json`: the data for the status page. The page requests it once a second, and computes rates from the
//! differences.

use super::{readiness, reports};
use crate::admin::{InfoFields, SampleValue, View};
use crate::ctx::ServerCtx;
use crate::memory::Usage;
use crate::replication::replica_address;
use crate::stats::{Counter, SlowEntry};
use crate::tiering::{info::tiered, state};
use dovetail_base::json::JsonText;
use dovetail_command::module::report::{Report, Unit};
use dovetail_resp::OwnedArgs;

/// The page shows this many of the newest entries of the slow log.
const SLOW_ENTRIES: usize = 20;
/// The overview shows this many of the databases that have keys.
const DATABASES: usize = 16;

/// Returns the text of `/overview.json`: one object, to which each function here adds fields.
pub(super) fn write(ctx: &mut ServerCtx<'_>) -> String {
    let excess = ctx.excess_memory();
    let view = View::of(ctx);
    let mut json = JsonText::default();

    json.open('{');
    server(&view, &mut json);
    conditions(&view, &mut json);
    event_loop(&view, &mut json);
    totals(&view, &mut json);
    clients(&view, &mut json);
    memory(&view, excess, &mut json);
    tiering(&view, &mut json);
    modules(view.ctx, &mut json);
    databases(&view, &mut json);
    commands(&view, &mut json);
    slow_log(&view, &mut json);
    replication(&view, &mut json);
    cluster(&view, &mut json);
    persistence(&view, &mut json);
    json.close('}');

    json.finish()
}

/// Writes the version, the readiness, the port and the clocks of the server.
fn server(view: &View<'_, '_>, json: &mut JsonText) {
    let ctx = view.ctx;
    let stats = &view.ctx.server.stats;
    let state = readiness::obstacle(ctx).unwrap_or("ready");

    json.name("version").text(env!("CARGO_PKG_VERSION"));
    json.name("state").text(state);
    json.name("poller").text(stats.poller());
    json.numbers(&[
        ("port", u64::from(ctx.config.network.port)),
        ("unix_us", ctx.now.unix_us),
        (
            "uptime_us",
            ctx.now.monotonic.minus(stats.started().monotonic).0,
        ),
    ]);

    if let Some(certificate) = &view.certificates.server {
        let expires = certificate.expires_unix_secs;
        json.name("certificate_expires").value(expires);
    }
}

/// Writes the current problems that need an operator's attention, the worst first.
fn conditions(view: &View<'_, '_>, json: &mut JsonText) {
    json.name("conditions").open('[');
    for condition in view.ctx.server.stats.alerts().present() {
        json.text(&condition.text);
    }
    json.close(']');
}

fn event_loop(view: &View<'_, '_>, json: &mut JsonText) {
    let stats = &view.ctx.server.stats;
    let counters = stats.loop_counters();
    json.name("loop").open('{').numbers(&[
        ("turns", stats.iterations()),
        ("busy_us", stats.counter(Counter::IterationMicros)),
        ("commands_us", stats.counter(Counter::CommandNanos) / 1000),
        ("log_us", stats.counter(Counter::AofNanos) / 1000),
        ("cron_us", stats.counter(Counter::CronNanos) / 1000),
        ("waits", counters.waits),
        ("events", counters.events),
        ("syscalls", counters.calls.syscalls),
    ]);
    json.close('}');
}

/// Writes the counters from which the page computes rates. `requests` includes rejected commands.
fn totals(view: &View<'_, '_>, json: &mut JsonText) {
    let stats = &view.ctx.server.stats;
    let keys = &view.ctx.keyspace.stats;
    let commands = view.ctx.server.stats.commands().iter();
    let refused: u64 = commands.map(|command| command.rejected).sum();

    json.name("totals").open('{').numbers(&[
        ("requests", stats.counter(Counter::Commands) + refused),
        ("errors", stats.counter(Counter::Errors)),
        ("bytes_in", stats.counter(Counter::BytesIn)),
        ("bytes_out", stats.counter(Counter::BytesOut)),
        ("hits", keys.hits),
        ("misses", keys.misses),
        ("expired", keys.expired),
        ("evicted", keys.evicted),
        ("connections", stats.counter(Counter::Connections)),
        (
            "rejected_connections",
            stats.counter(Counter::RejectedConnections),
        ),
        ("evicted_clients", stats.counter(Counter::EvictedClients)),
    ]);
    json.close('}');
}

fn clients(view: &View<'_, '_>, json: &mut JsonText) {
    let ctx = view.ctx;
    let connected = ctx.server.clients.len() - ctx.server.replication.replicas().count();
    json.name("clients").open('{').numbers(&[
        ("connected", connected as u64),
        ("max", u64::from(ctx.config.limits.maxclients)),
        ("blocked", view.blocked_clients() as u64),
        ("subscribed", ctx.server.pubsub.clients() as u64),
        ("tracking", ctx.server.tracking.clients() as u64),
    ]);
    json.close('}');
}

/// `excess` is the memory beyond `maxmemory`, without the buffers that do not count towards it.
fn memory(view: &View<'_, '_>, excess: u64, json: &mut JsonText) {
    let memory = &view.ctx.config.memory;
    json.name("memory").open('{').numbers(&[
        ("used", view.facts.used_memory),
        ("resident", view.facts.rss),
        ("max", memory.maxmemory.bytes),
        ("excess", excess),
    ]);
    json.name("is_max_ignored")
        .value(view.ctx.ignores_maxmemory());
    json.name("policy").text(memory.maxmemory_policy.as_str());
    let purposes = Usage::of(view.ctx, &view.facts).purposes();
    json.name("purposes").open('{').numbers(&purposes);
    json.close('}').close('}');
}

/// Writes the metrics of tiering; nothing if the server has no store for cold values.
fn tiering(view: &View<'_, '_>, json: &mut JsonText) {
    let ctx = view.ctx;
    let Some(tier) = ctx.keyspace.tier() else {
        return;
    };
    json.name("tiered").open('{');
    json.name("store").text(ctx.config.tiered.store.as_str());
    json.name("state").text(state(tier));
    for sample in InfoFields::samples_of(|out| tiered(view, out)).metrics {
        let name = sample.name.trim_start_matches("tiered_");
        match sample.value {
            SampleValue::Number(digits) => json.name(name).value(digits),
            SampleValue::Micros(micros) => json.name(&format!("{name}_us")).value(micros),
        };
    }
    json.close('}');
}

/// Writes the report of each module that has items, as a table.
fn modules(ctx: &ServerCtx<'_>, json: &mut JsonText) {
    json.name("modules").open('[');
    for report in reports(ctx).iter().filter(|report| report.count > 0) {
        module(report, json);
    }
    json.close(']');
}

/// Writes the report of one module: its metrics, their totals, and their values for each item.
fn module(report: &Report, json: &mut JsonText) {
    let [singular, plural] = report.item_words;
    json.open('{').name("name").text(report.name);
    json.name("item").text(singular);
    json.name("plural").text(plural);
    json.name("count").value(report.count);

    json.name("metrics").open('[');
    for metric in report.metrics {
        json.open('{').name("name").text(metric.name);
        json.name("help").text(metric.help);
        json.name("unit").text(unit_name(metric.unit));
        json.close('}');
    }
    json.close(']');
    number_array(json, "totals", &report.totals);

    json.name("items").open('[');
    for item in &report.items {
        json.open('{').name("name").text(item.name());
        number_array(json, "values", &item.values);
        if let Some(error) = &item.last_error {
            json.name("last_error").text(error);
        }
        json.close('}');
    }
    json.close(']').close('}');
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

fn number_array(json: &mut JsonText, name: &str, numbers: &[u64]) {
    json.name(name).open('[');
    for number in numbers {
        json.value(number);
    }
    json.close(']');
}

fn databases(view: &View<'_, '_>, json: &mut JsonText) {
    let all = view.ctx.keyspace.iter().enumerate();
    json.name("databases").open('[');
    for (number, db) in all.filter(|(_, db)| !db.is_empty()).take(DATABASES) {
        json.open('{').numbers(&[
            ("number", number as u64),
            ("keys", db.len() as u64),
            ("expiring", db.with_ttl() as u64),
        ]);
        json.close('}');
    }
    json.close(']');
    // Do not show the name of the hottest key, because `metrics-port` needs no password.
    let percent = view.ctx.server.stats.hot_keys().hottest_percent();
    json.name("hottest_key_percent").value(percent);
}

/// Writes each command with a histogram of its durations: pairs of an upper limit in nanoseconds and a count.
fn commands(view: &View<'_, '_>, json: &mut JsonText) {
    json.name("commands").open('[');
    for (name, stats) in view.used_commands() {
        json.open('{').name("name").text(name);
        json.numbers(&[
            ("calls", stats.calls),
            ("ns", stats.nanos),
            ("failed", stats.failed + stats.rejected),
        ]);
        json.name("times").open('[');
        for (limit, count) in stats.times.iter().flat_map(|times| times.buckets()) {
            json.value(limit).value(count);
        }
        json.close(']').close('}');
    }
    json.close(']');
}

/// Writes the newest SLOWLOG entries, but not their arguments, which contain keys and values.
fn slow_log(view: &View<'_, '_>, json: &mut JsonText) {
    let ctx = view.ctx;
    let threshold = ctx.config.observe.slowlog_log_slower_than_us;
    json.name("slow_threshold_us").value(threshold);
    json.name("slow").open('[');
    for entry in ctx.server.stats.slowlog().iter().take(SLOW_ENTRIES) {
        json.open('{')
            .name("command")
            .text(command_name(ctx, entry));
        json.numbers(&[
            ("id", entry.id),
            ("unix_secs", entry.unix_secs),
            ("us", entry.amount),
        ]);
        json.close('}');
    }
    json.close(']');
}

/// The name of a logged command, with its subcommand if it has one.
fn command_name<'c>(ctx: &'c ServerCtx<'_>, entry: &SlowEntry) -> &'c str {
    let argv: Vec<&[u8]> = entry.args.iter().take(2).map(|arg| &**arg).collect();
    let command = ctx.commands.resolve(&OwnedArgs::from_argv(&argv).args());
    command.map_or("unknown", |id| &ctx.commands.row(id).full_name)
}

/// Writes the link to the primary, if this server is a replica, and a list of its own replicas.
fn replication(view: &View<'_, '_>, json: &mut JsonText) {
    let ctx = view.ctx;
    let now = view.ctx.now.monotonic;
    let replication = &ctx.server.replication;
    let end = replication.backlog().end();

    if let Some(primary) = replication.primary() {
        json.name("primary").open('{');
        json.name("host").text(&primary.host().to_text());
        json.name("link").text(primary.conn().name());
        json.numbers(&[
            ("port", u64::from(primary.port())),
            ("silent_secs", now.minus(primary.last_heard()).as_secs()),
        ]);
        json.close('}');
    }

    json.name("replicas").open('[');
    for replica in replication.replicas().servers() {
        let address = replica_address(replica, ctx.server.clients).unwrap_or_default();
        json.open('{').name("address").text(&address);
        json.name("state")
            .text(replica.stage().name().unwrap_or_default());
        json.numbers(&[
            ("port", u64::from(replica.port())),
            ("lag_secs", replica.lag_secs(now)),
            ("behind_bytes", end.saturating_sub(replica.acked_offset())),
        ]);
        json.close('}');
    }
    json.close(']');
}

/// Writes the state of the cluster; nothing if cluster mode is off.
fn cluster(view: &View<'_, '_>, json: &mut JsonText) {
    let Some(bus) = view.ctx.server.cluster.as_deref() else {
        return;
    };
    let figures = bus.stats();
    let down_nodes = figures.nodes_suspected + figures.nodes_failed;
    json.name("cluster").open('{');
    json.name("ok").value(figures.is_ok);
    json.numbers(&[
        ("nodes", figures.nodes as u64),
        ("down_nodes", down_nodes as u64),
        ("shards", figures.voters as u64),
        ("own_slots", figures.own_slots as u64),
        ("served_slots", figures.slots_served() as u64),
    ]);
    json.close('}');
}

/// Writes the state of the AOF and of snapshots, and the progress of a running load.
fn persistence(view: &View<'_, '_>, json: &mut JsonText) {
    let persistence = &*view.ctx.server.persistence;
    let snapshots = persistence.snapshots();
    let has_log_failed = persistence.progress().failure.is_some();
    let unsaved = persistence.unsaved(view.ctx.keyspace.change_count());

    json.name("persistence").open('{');
    json.name("log").value(persistence.keeps_aof());
    json.name("log_failed").value(has_log_failed);
    json.name("saving")
        .value(persistence.running_save().is_some());
    json.name("save_failed")
        .value(snapshots.failure().is_some());
    json.numbers(&[
        ("saved_unix_secs", snapshots.last_good_unix_secs()),
        ("unsaved_changes", unsaved),
    ]);

    if let Some(load) = persistence.load() {
        json.numbers(&[("load_bytes", load.loaded()), ("load_total", load.total())]);
    }
    json.close('}');
}
