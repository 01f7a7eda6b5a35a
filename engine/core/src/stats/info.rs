//! The `stats`, `commandstats`, `errorstats`, `latencystats`, `keyspace` and `debug` sections of INFO.

use super::counters::{Counter, Gauge, SlowCalls};
use super::jobs::Job;
use crate::admin::{InfoFields, View, counter, gauge, ratio};
use crate::pubsub::Topic;
use dovetail_config::ExpiryCycle;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::keyspace::expire::Overdue;

/// Writes the `stats` section of INFO: counters since the start or the last CONFIG RESETSTAT.
pub(crate) fn stats(view: &View<'_, '_>, out: &mut InfoFields) {
    traffic(view, out);
    expiry(view, out);
    eviction(view, out);
    features(view, out);
    replies(view, out);
    event_loop(view, out);
    requests(view, out);
    limits(view, out);
}

/// Writes the counters of connections, commands, network traffic and resyncs.
fn traffic(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    out.export(
        counter("total_connections_received").named("connections_received_total"),
        stats.counter(Counter::Connections),
    );
    out.export(
        counter("total_commands_processed").named("commands_processed_total"),
        stats.counter(Counter::Commands),
    );
    out.put("instantaneous_ops_per_sec", stats.rates.commands.mean());

    out.export(
        counter("total_net_input_bytes").named("net_input_bytes_total"),
        stats.counter(Counter::BytesIn),
    );
    out.export(
        counter("total_net_output_bytes").named("net_output_bytes_total"),
        stats.counter(Counter::BytesOut),
    );
    out.put(
        "total_net_repl_input_bytes",
        stats.counter(Counter::ReplBytesIn),
    );
    out.put(
        "total_net_repl_output_bytes",
        stats.counter(Counter::ReplBytesOut),
    );

    let rates = [
        ("instantaneous_input_kbps", &stats.rates.bytes_in),
        ("instantaneous_output_kbps", &stats.rates.bytes_out),
        ("instantaneous_input_repl_kbps", &stats.rates.repl_bytes_in),
        (
            "instantaneous_output_repl_kbps",
            &stats.rates.repl_bytes_out,
        ),
    ];
    for (name, rate) in rates {
        out.put(name, kilobytes(rate.mean()));
    }

    out.export(
        counter("rejected_connections").named("rejected_connections_total"),
        stats.counter(Counter::RejectedConnections),
    );
    let served = view.ctx.server.replication.resyncs();
    out.export(
        gauge("sync_full").named("replica_resyncs_full"),
        served.full(),
    );
    out.export(
        gauge("sync_partial_ok").named("replica_partial_resync_accepted"),
        served.partial(),
    );
    out.export(
        gauge("sync_partial_err").named("replica_partial_resync_denied"),
        served.refused(),
    );
}

/// Writes the counters of expired keys and elements, and how far active expiry is behind.
fn expiry(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let keyspace = &ctx.keyspace.stats;
    out.put("expired_subkeys", keyspace.expired_elements);
    out.put("expired_subkeys_active", keyspace.elements_expired_actively);
    out.export(
        counter("expired_keys").named("expired_keys_total"),
        keyspace.expired,
    );
    out.put("expired_keys_active", keyspace.expired_actively);

    let backlog = ctx.keyspace.overdue();
    let stats = &ctx.server.stats;
    let stale = stale_percent(view, backlog);
    out.export(
        gauge("expired_stale_perc").named("expired_stale_percentage"),
        format_args!("{stale:.2}"),
    );
    out.export(
        gauge("expired_time_cap_reached_count").named("expired_time_cap_reached_total"),
        stats.counter(Counter::ExpireTimeCapReached),
    );
    out.put(
        "expire_cycle_cpu_milliseconds",
        stats.job_nanos(Job::Expiry) / 1_000_000,
    );
    let metric = gauge("expire_backlog")
        .own("expired_keys_waiting")
        .help("Keys that have expired and still take memory.");
    out.export(metric, backlog.keys);
    out.put("expire_oldest_overdue_ms", backlog.overdue_ms);
}

/// Writes the counters of eviction, and the milliseconds that memory was over `maxmemory`.
fn eviction(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let stats = &ctx.server.stats;
    let keyspace = &ctx.keyspace.stats;
    out.export(
        counter("evicted_keys").named("evicted_keys_total"),
        keyspace.evicted,
    );
    out.put("evicted_clients", stats.counter(Counter::EvictedClients));
    out.put("evicted_scripts", view.ctx.server.scripts.evicted);

    let since = stats.over_limit_since;
    let current = since.map_or(0, |since| ctx.now.monotonic.minus(since).0);
    let total = stats.counter(Counter::OverLimitMicros) + current;
    out.put("total_eviction_exceeded_time", total / 1000);
    out.put("current_eviction_exceeded_time", current / 1000);
}

/// Writes the counters of lookups, pub/sub, forks, MIGRATE, defragmentation and client tracking.
/// Fields with the constant value 0 exist for compatibility with Redis.
fn features(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let stats = &ctx.server.stats;
    let keyspace = &ctx.keyspace.stats;
    out.export(
        counter("keyspace_hits").named("keyspace_hits_total"),
        keyspace.hits,
    );
    out.export(
        counter("keyspace_misses").named("keyspace_misses_total"),
        keyspace.misses,
    );

    out.export(
        gauge("pubsub_channels"),
        ctx.server.pubsub.count(Topic::Channel),
    );
    out.export(
        gauge("pubsub_patterns"),
        ctx.server.pubsub.count(Topic::Pattern),
    );
    out.put(
        "pubsubshard_channels",
        ctx.server.pubsub.count(Topic::Shard),
    );

    let metric = gauge("latest_fork_usec")
        .named("latest_fork_seconds")
        .help("How long the last fork has taken.");
    out.export_micros(metric, ctx.server.persistence.last_fork_us());
    out.put("total_forks", view.ctx.server.persistence.forks());
    out.export(
        gauge("migrate_cached_sockets").named("migrate_cached_sockets_total"),
        stats.gauge(Gauge::MigrateConnections),
    );
    out.export(gauge("slave_expires_tracked_keys"), 0);

    out.export(
        gauge("active_defrag_hits").named("defrag_hits"),
        stats.counter(Counter::DefragHits),
    );
    out.export(gauge("active_defrag_misses").named("defrag_misses"), 0);
    out.export(
        gauge("active_defrag_key_hits").named("defrag_key_hits"),
        stats.counter(Counter::DefragHits),
    );
    out.export(
        gauge("active_defrag_key_misses").named("defrag_key_misses"),
        0,
    );
    out.put(
        "total_active_defrag_time",
        stats.job_nanos(Job::Defrag) / 1_000_000,
    );
    out.put("current_active_defrag_time", 0);

    out.export(
        gauge("tracking_total_keys"),
        ctx.server.tracking.read_keys().len(),
    );
    out.export(
        gauge("tracking_total_items"),
        ctx.server.tracking.read_keys().pairs(),
    );
    out.export(
        gauge("tracking_total_prefixes"),
        ctx.server.tracking.broadcasts().len(),
    );
}

/// Writes the counters of error replies, and of reads and writes on sockets.
fn replies(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    out.export(
        counter("unexpected_error_replies"),
        stats.counter(Counter::FailedChanges),
    );
    out.export(
        counter("total_error_replies"),
        stats.counter(Counter::Errors),
    );
    out.export(counter("dump_payload_sanitizations"), 0);

    out.export(
        counter("total_reads_processed"),
        stats.counter(Counter::Reads),
    );
    out.export(
        counter("total_writes_processed"),
        stats.counter(Counter::Writes),
    );
    let calls = &stats.loop_counters().calls;
    out.export(
        counter("io_threaded_reads_processed"),
        calls.threaded_events,
    );
    out.export(
        counter("io_threaded_writes_processed"),
        calls.threaded_replies,
    );
}

/// Writes the counters of the event loop and the poller. They mean the same for every kind of poller.
fn event_loop(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    let counters = stats.loop_counters();
    let per_wait = counters.events as f64 / counters.waits.max(1) as f64;
    let iterations = stats.iterations() - stats.event_loop.iterations_at_reset;

    out.put("eventloop_cycles", iterations);
    let metric = counter("eventloop_duration_sum")
        .own("loop_busy")
        .help("Time that the event loop has worked, without waiting.");
    out.export_micros(metric, stats.counter(Counter::IterationMicros));
    out.put(
        "eventloop_duration_cmd_sum",
        stats.counter(Counter::CommandNanos) / 1000,
    );

    let cycles = stats.rates.iterations.mean();
    let micros = stats.rates.iteration_us.mean();
    out.put("instantaneous_eventloop_cycles_per_sec", cycles);
    out.put("instantaneous_eventloop_duration_usec", micros);

    let metric = counter("poller_waits")
        .own("poller_waits")
        .help("How many times the event loop has waited.");
    out.export(metric, counters.waits);
    let metric = counter("poller_events")
        .own("poller_events")
        .help("Events that the event loop has handled.");
    out.export(metric, counters.events);
    out.put("poller_events_per_wait", format_args!("{per_wait:.2}"));
    let metric = counter("poller_syscalls")
        .own("poller_syscalls")
        .help("System calls that the event loop has made for sockets.");
    out.export(metric, counters.calls.syscalls);
    out.put("poller_sqes", counters.calls.sqes);
    out.put("poller_cqes", counters.calls.cqes);

    let metric = counter("busy_poll_hits")
        .own("busy_poll_hits")
        .help("How many times busy polling has found an event, and so saved a wakeup.");
    out.export(metric, counters.busy_poll.hits);
    let metric = counter("busy_poll_misses")
        .own("busy_poll_misses")
        .help("How many times busy polling has ended without an event.");
    out.export(metric, counters.busy_poll.misses);
    let metric = counter("busy_poll_usec")
        .own("busy_poll")
        .help("Time that the event loop has polled without finding an event.");
    out.export_micros(metric, counters.busy_poll.spent.0);
}

/// Writes the mean length of pipelines, and the totals of the slow log.
fn requests(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    let sum = stats.counter(Counter::PipelinedRequests);
    let count = stats.counter(Counter::Pipelines);
    out.put("avg_pipeline_length_sum", sum);
    out.put("avg_pipeline_length_cnt", count);
    out.put(
        "avg_pipeline_length",
        format_args!("{:.2}", ratio(sum, count)),
    );

    let millis = |micros| format!("{:.2}", ratio(micros, 1000));
    out.put(
        "slowlog_commands_count",
        stats.counter(Counter::SlowCommands),
    );
    out.put(
        "slowlog_commands_time_ms_max",
        millis(stats.gauge(Gauge::SlowestMicros)),
    );
    out.put(
        "slowlog_commands_time_ms_sum",
        millis(stats.counter(Counter::SlowMicros)),
    );
}

/// Writes the `debug` section of INFO: event loop timings for developers.
pub(crate) fn debug(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    out.put(
        "eventloop_duration_aof_sum",
        stats.counter(Counter::AofNanos) / 1000,
    );
    out.put(
        "eventloop_duration_cron_sum",
        stats.counter(Counter::CronNanos) / 1000,
    );
    for &(job, name) in Job::ALL {
        out.put(name, stats.job_nanos(job) / 1000);
    }
    out.put("eventloop_duration_max", stats.iteration.micros_max);
    out.put("eventloop_cmd_per_cycle_max", stats.iteration.commands_max);
}

/// Writes how often clients were disconnected at a buffer limit, or denied by an ACL.
fn limits(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    let query = stats.counter(Counter::QueryLimitCloses);
    let output = stats.counter(Counter::OutputLimitCloses);
    out.put("client_query_buffer_limit_disconnections", query);
    out.put("client_output_buffer_limit_disconnections", output);
    out.put("reply_buffer_shrinks", 0);
    out.put("reply_buffer_expands", 0);

    out.put(
        "acl_access_denied_auth",
        stats.counter(Counter::AuthFailures),
    );
    out.put(
        "acl_access_denied_cmd",
        stats.counter(Counter::DeniedCommands),
    );
    out.put("acl_access_denied_key", stats.counter(Counter::DeniedKeys));
    out.put(
        "acl_access_denied_channel",
        stats.counter(Counter::DeniedChannels),
    );
    out.put(
        "acl_access_denied_tls_cert",
        stats.counter(Counter::DeniedCertificates),
    );
    out.put(
        "acl_access_denied_db",
        stats.counter(Counter::DeniedDatabases),
    );

    if let Some(commands) = view.ctx.server.stats.incompatible_commands() {
        out.put("cluster_incompatible_ops", commands);
    }
}

/// Writes the `commandstats` section of INFO: a line for each command that was called or rejected.
pub(crate) fn commandstats(view: &View<'_, '_>, out: &mut InfoFields) {
    for (name, stats) in view.used_commands() {
        debug_assert!(
            stats.calls > 0 || stats.nanos == 0,
            "{name} has taken time but was never called"
        );
        let micros = stats.nanos / 1000;
        let each = stats.nanos as f64 / 1000.0 / stats.calls.max(1) as f64;
        let slow = slow_call_fields(&stats.slow);
        out.put(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={},usec={micros},usec_per_call={each:.2},rejected_calls={},failed_calls={}{slow}",
                stats.calls, stats.rejected, stats.failed
            ),
        );
    }
}

/// The end of a command's line in `commandstats`. As in Redis, it is empty until the command was in the slow log.
fn slow_call_fields(slow: &SlowCalls) -> String {
    if slow.count == 0 {
        return String::new();
    }
    format!(
        ",slowlog_count={},slowlog_time_ms_sum={:.2},slowlog_time_ms_max={:.2}",
        slow.count,
        ratio(slow.micros, 1000),
        ratio(slow.micros_max, 1000)
    )
}

/// Writes the state of HOTKEYS tracking, if there is a session, and the milliseconds that the tracking itself has
/// cost.
pub(crate) fn hotkeys(view: &View<'_, '_>, out: &mut InfoFields) {
    if let Some(session) = &view.ctx.server.stats.hot_keys.session {
        out.put("hotkeys-tracking-active", u8::from(session.is_active()));
        let millis = session.counting_nanos / 1_000_000;
        out.put("hotkeys-cmd-cpu-time", millis);
    }
}

/// Writes the `errorstats` section of INFO: the number of error replies for each prefix, such as ERR.
pub(crate) fn errorstats(view: &View<'_, '_>, out: &mut InfoFields) {
    let mut errors: Vec<_> = view.ctx.server.stats.errors_by_prefix().iter().collect();
    errors.sort();
    for (prefix, count) in errors {
        // Errors such as "CMS: key does not exist" have no code. In INFO, `:` ends a name and `#` begins a comment.
        let prefix = prefix.replace([':', '#'], "_");
        out.put(format!("errorstat_{prefix}"), format!("count={count}"));
    }
}

/// Writes the `latencystats` section of INFO: percentiles of each command's duration, in microseconds.
pub(crate) fn latencystats(view: &View<'_, '_>, out: &mut InfoFields) {
    let percentiles = &view.ctx.config.observe.latency_tracking_info_percentiles.0;
    let labels: Vec<String> = percentiles
        .iter()
        .map(|percent| format!("p{percent}"))
        .collect();

    for (id, row) in view.ctx.commands.rows() {
        let Some(times) = &view.ctx.server.stats.commands[usize::from(id)].times else {
            continue;
        };
        let quantiles = std::fmt::from_fn(|text| {
            for (nth, (label, percent)) in labels.iter().zip(percentiles).enumerate() {
                let comma = if nth > 0 { "," } else { "" };
                let nanos = times.quantile(*percent);
                write!(text, "{comma}{label}={}.{:03}", nanos / 1000, nanos % 1000)?;
            }
            Ok(())
        });
        let name = format_args!("latency_percentiles_usec_{}", row.full_name);
        out.put(name, quantiles);
    }
}

/// Writes the `keyspace` section of INFO: a line for each database that has keys.
pub(crate) fn keyspace(view: &View<'_, '_>, out: &mut InfoFields) {
    let all = view.ctx.keyspace.iter().enumerate();
    for (index, db) in all.filter(|(_, db)| !db.is_empty()) {
        debug_assert!(
            db.with_ttl() <= db.len(),
            "more keys of database {index} expire than there are"
        );
        out.put(
            format_args!("db{index}"),
            format_args!(
                "keys={},expires={},avg_ttl={},subexpiry={}",
                db.len(),
                db.with_ttl(),
                db.mean_ttl_ms(),
                db.store().with_ttls_inside()
            ),
        );
    }
}

/// The percentage of keys with an expire time that have expired but are not removed yet. It is an estimate if active
/// expiry samples keys, and exact if it visits them in order of expire time.
fn stale_percent(view: &View<'_, '_>, backlog: Overdue) -> f64 {
    let ctx = view.ctx;
    if ctx.config.memory.expiry_cycle == ExpiryCycle::Sampled {
        return ctx.server.stats.expire_stale_share * 100.0;
    }
    let all: usize = ctx.keyspace.iter().map(Db::with_ttl).sum();
    backlog.keys as f64 * 100.0 / all.max(1) as f64
}
