//! `/metrics`: the Prometheus exporter, which writes the text exposition format.
//!
//! Metrics with the prefix `redis_` have the names, types and labels of redis_exporter, so that dashboards for it show
//! this server. Metrics that redis_exporter lacks have the prefix `dovetail_`.
//! Source: prometheus.io/docs/instrumenting/exposition_formats

use super::reports;
use crate::admin::{MetricKind, Sample, SampleValue, View, samples};
use crate::ctx::ServerCtx;
use crate::memory::Usage;
use crate::persistence::folder;
use crate::readiness;
use crate::replication::{Replica, replica_address};
use crate::stats::{CommandStats, Histogram};
use crate::tiering::{STATES, state};
use dovetail_base::Micros;
use dovetail_command::module::report::{Report, Unit};
use std::fmt::{Display, Write as _};

/// The text of `/metrics` while it is being written.
#[derive(Debug, Default)]
struct MetricText {
    text: String,
    /// The name of the metric that the next samples belong to.
    name: String,
}

type Label<'a> = (&'a str, &'a str);

impl MetricText {
    /// Begins a metric. All its samples follow.
    fn metric(&mut self, name: &str, kind: &str, help: &str) {
        for (start, text) in [("# HELP ", help), ("# TYPE ", kind)] {
            self.text.extend([start, name, " ", text, "\n"]);
        }
        name.clone_into(&mut self.name);
    }

    fn sample(&mut self, labels: &[Label<'_>], value: impl Display) {
        self.part("", labels, value);
    }

    /// Writes one sample of a summary or a histogram. `suffix` is appended to the name of the metric.
    fn part(&mut self, suffix: &str, labels: &[Label<'_>], value: impl Display) {
        self.text.extend([&self.name, suffix]);
        for (index, (label, text)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(label);
            self.text.push_str("=\"");
            self.escaped(text);
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, " {value}");
    }

    fn escaped(&mut self, text: &str) {
        if !text.contains(['\n', '"', '\\']) {
            self.text.push_str(text);
            return;
        }
        for letter in text.chars() {
            match letter {
                '\n' => self.text.push_str("\\n"),
                '"' | '\\' => self.text.extend(['\\', letter]),
                _ => self.text.push(letter),
            }
        }
    }

    /// Writes a gauge with one sample and no labels.
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.metric(name, "gauge", help);
        self.sample(&[], value);
    }
}

/// The initial capacity of the document: enough for a server whose clients use thirty different commands.
const USUAL_BYTES: usize = 48 << 10;

/// Returns the text of `/metrics`.
pub(super) fn write(ctx: &mut ServerCtx<'_>) -> String {
    let view = View::of(ctx);
    let mut out = MetricText::default();
    out.text.reserve(USUAL_BYTES);
    out.gauge("redis_up", "Whether the server answers.", 1);

    let declared = samples(&view);
    for sample in &declared.metrics {
        declared_metric(sample, &mut out);
    }
    identity(&view, declared.instance_labels, &mut out);

    // INFO has no single field for each of the remaining metrics.
    databases(&view, &mut out);
    commands(&view, &mut out);
    errors(&view, &mut out);
    slow_events(&view, &mut out);
    replicas(&view, &mut out);
    own(&view, &mut out);
    disks(view.ctx, &mut out);
    tiering(view.ctx, &mut out);
    for report in reports(view.ctx) {
        module(&report, &mut out);
    }
    out.text
}

/// Writes a metric that a section of INFO has declared.
fn declared_metric(sample: &Sample, out: &mut MetricText) {
    let (unit, value) = match &sample.value {
        SampleValue::Number(digits) => ("", digits.clone()),
        SampleValue::Micros(micros) => ("_seconds", seconds(*micros)),
    };
    let (kind, suffix) = match sample.kind {
        MetricKind::Counter => ("counter", "_total"),
        MetricKind::Gauge => ("gauge", ""),
    };
    // The names of redis_exporter follow no rule, so their declarations spell them out.
    let name = if sample.is_own {
        format!("dovetail_{}{unit}{suffix}", sample.name)
    } else {
        format!("redis_{}", sample.name)
    };

    out.metric(&name, kind, &sample.help);
    out.sample(&borrowed(&sample.labels), value);
}

fn borrowed<'a>(labels: &'a [(&str, String)]) -> Vec<Label<'a>> {
    labels.iter().map(|(name, text)| (*name, &**text)).collect()
}

/// Writes `redis_instance_info` with `labels`, the start time and a few directives.
fn identity(view: &View<'_, '_>, mut labels: Vec<(&str, String)>, out: &mut MetricText) {
    let ctx = view.ctx;
    labels.sort();
    let help = "The version, the role and the process of this server.";
    out.metric("redis_instance_info", "gauge", help);
    out.sample(&borrowed(&labels), 1);

    let started = ctx.server.stats.started().unix_secs();
    let help = "When the server started, in unix time.";
    out.gauge("redis_start_time_seconds", help, started);

    let config = &ctx.config;
    let help = "The value of the directive with this name.";
    let threads = ctx.host.socket_options(config).io_threads;
    out.gauge("redis_config_maxclients", help, config.limits.maxclients);
    out.gauge(
        "redis_config_maxmemory",
        help,
        config.memory.maxmemory.bytes,
    );
    out.gauge("redis_config_io_threads", help, threads);
}

/// Microseconds as seconds, without rounding.
fn seconds(micros: u64) -> String {
    format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

/// `/metrics` always shows the databases with a number below this. It shows a later database only if that has keys.
const ALWAYS_SHOWN_DATABASES: u32 = 16;

/// Writes the number of keys, the number of keys with a TTL, the mean TTL and the eviction policy of each database.
fn databases(view: &View<'_, '_>, out: &mut MetricText) {
    let all = (0..).zip(view.ctx.keyspace.iter());
    let databases = all.filter(|(index, db)| *index < ALWAYS_SHOWN_DATABASES || !db.is_empty());
    let databases: Vec<_> = databases
        .map(|(index, db)| (index, format!("db{index}"), db))
        .collect();

    out.metric("redis_db_keys", "gauge", "Number of keys.");
    for (_, name, db) in &databases {
        out.sample(&[("db", name)], db.len());
    }

    let help = "Number of keys with an expire time.";
    out.metric("redis_db_keys_expiring", "gauge", help);
    for (_, name, db) in &databases {
        out.sample(&[("db", name)], db.with_ttl());
    }

    let help = "The average time to live of the keys that expire.";
    out.metric("redis_db_avg_ttl_seconds", "gauge", help);
    for (_, name, db) in databases.iter().filter(|(.., db)| !db.is_empty()) {
        let ttl = seconds(db.mean_ttl_ms() * 1000);
        out.sample(&[("db", name)], ttl);
    }

    let help = "The eviction policy of each database.";
    out.metric("dovetail_db_info", "gauge", help);
    for (index, name, _) in &databases {
        let policy = view.ctx.config.memory.policy_of_database(*index);
        out.sample(&[("db", name), ("maxmemory_policy", policy)], 1);
    }
}

/// Writes the counters and the latencies of each command that was called or rejected.
fn commands(view: &View<'_, '_>, out: &mut MetricText) {
    let used: Vec<_> = view.used_commands().collect();
    let mut counter = |name, help, value_of: fn(&CommandStats) -> String| {
        out.metric(name, "counter", help);
        for (command, stats) in &used {
            out.sample(&[("cmd", command)], value_of(stats));
        }
    };

    counter("redis_commands_total", "Number of calls.", |stats| {
        stats.calls.to_string()
    });
    let help = "The time that the calls have taken.";
    counter("redis_commands_duration_seconds_total", help, |stats| {
        seconds(stats.nanos / 1000)
    });
    let help = "Number of calls that were refused before they ran.";
    counter("redis_commands_rejected_calls_total", help, |stats| {
        stats.rejected.to_string()
    });
    let help = "Number of calls that ran and failed.";
    counter("redis_commands_failed_calls_total", help, |stats| {
        stats.failed.to_string()
    });

    let timed = used.iter();
    let timed = timed.filter_map(|(name, stats)| Some((*name, *stats, stats.times.as_deref()?)));
    let timed: Vec<_> = timed.collect();
    percentiles(view, &timed, out);
    histograms(&timed, out);
}

/// A command's name, its statistics, and the histogram of its durations.
type Timed<'a> = (&'a str, &'a CommandStats, &'a Histogram);

/// Writes a summary for each command, with the percentiles of `latency-tracking-info-percentiles`.
fn percentiles(view: &View<'_, '_>, timed: &[Timed<'_>], out: &mut MetricText) {
    let wanted = &view.ctx.config.observe.latency_tracking_info_percentiles.0;
    let wanted: Vec<_> = wanted
        .iter()
        .map(|percent| (*percent, percent.to_string()))
        .collect();

    let help =
        "Durations of the calls in microseconds, since the start or the last CONFIG RESETSTAT.";
    out.metric("redis_latency_percentiles_usec", "summary", help);
    for (command, stats, times) in timed {
        for (percent, text) in &wanted {
            let micros = times.quantile(*percent) as f64 / 1000.0;
            out.sample(&[("cmd", command), ("quantile", text)], micros);
        }
        let labels = [("cmd", *command)];
        out.part("_sum", &labels, stats.nanos / 1000);
        out.part("_count", &labels, times.total());
    }
}

/// The upper limits of the histogram buckets are 4^n microseconds, for each n in this range. As in LATENCY HISTOGRAM,
/// 1024 ns count as one microsecond.
const LIMITS: std::ops::RangeInclusive<u32> = 0..=10;

/// Writes a cumulative histogram of the durations of each command.
fn histograms(timed: &[Timed<'_>], out: &mut MetricText) {
    let help = "Durations of the calls in microseconds.";
    out.metric("redis_commands_latencies_usec", "histogram", help);
    let limits: Vec<u64> = LIMITS.map(|power| 1 << (2 * power)).collect();
    let texts: Vec<_> = limits.iter().map(u64::to_string).collect();
    let limits: Vec<_> = limits.iter().map(|micros| micros * 1024).collect();

    for (command, stats, times) in timed {
        let mut bucket = |limit: &str, count: u64| {
            let labels = [("cmd", *command), ("le", limit)];
            out.part("_bucket", &labels, count);
        };
        for (text, count) in texts.iter().zip(times.counts_up_to(&limits)) {
            bucket(text, count);
        }
        bucket("+Inf", times.total());
        let labels = [("cmd", *command)];
        out.part("_sum", &labels, stats.nanos / 1000);
        out.part("_count", &labels, times.total());
    }
}

/// The well-known error prefixes, which metrics may show. A script can use any other word as a prefix, such as the
/// name of a key, and HTTP clients of `metrics-port` must not see that.
const ERROR_CODES: &[&str] = &[
    "ASK",
    "BUSY",
    "BUSYGROUP",
    "BUSYKEY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "ERR",
    "EXECABORT",
    "INPROG",
    "IOERR",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOGOODSLAVE",
    "NOGROUP",
    "NOMASTERLINK",
    "NOPERM",
    "NOPROTO",
    "NOREPLICAS",
    "NOSCRIPT",
    "NOTBUSY",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "UNBLOCKED",
    "UNKILLABLE",
    "WRONGPASS",
    "WRONGTYPE",
];

/// Writes the number of error replies for each of [`ERROR_CODES`], and the rest as `other`.
fn errors(view: &View<'_, '_>, out: &mut MetricText) {
    let help = "Number of error replies by their first word.";
    out.metric("redis_errors_total", "counter", help);
    let mut others = 0;
    for (prefix, count) in view.ctx.server.stats.errors_by_prefix() {
        match ERROR_CODES.binary_search(&&**prefix) {
            Ok(_) => out.sample(&[("err", prefix)], count),
            Err(_) => others += count,
        }
    }
    if others > 0 {
        out.sample(&[("err", "other")], others);
    }
}

/// Writes the metrics of SLOWLOG and of the latency monitor.
fn slow_events(view: &View<'_, '_>, out: &mut MetricText) {
    let stats = &view.ctx.server.stats;
    let newest = stats.slowlog().iter().next();
    let help = "Number of entries in the slow log.";
    out.gauge("redis_slowlog_length", help, stats.slowlog().len());
    let help = "The number of its newest entry.";
    out.gauge(
        "redis_slowlog_last_id",
        help,
        newest.map_or(0, |entry| entry.id),
    );
    let help = "The duration of its newest entry.";
    out.gauge(
        "redis_last_slow_execution_duration_seconds",
        help,
        seconds(newest.map_or(0, |entry| entry.amount)),
    );

    let events = stats.latency().events().iter();
    let events = events.filter_map(|times| Some((times.event, times.samples.last()?)));
    let events: Vec<_> = events.collect();
    let help = "When the latency monitor last recorded this event, in unix time.";
    out.metric("redis_latency_spike_last", "gauge", help);
    for (event, (second, _)) in &events {
        out.sample(&[("event_name", event)], second);
    }

    let help = "How long the event took when it was last recorded.";
    out.metric("redis_latency_spike_duration_seconds", "gauge", help);
    for (event, (_, millis)) in &events {
        let duration = seconds(u64::from(*millis) * 1000);
        out.sample(&[("event_name", event)], duration);
    }
}

/// Writes the lag and the acknowledged offset of each replica.
fn replicas(view: &View<'_, '_>, out: &mut MetricText) {
    let ctx = view.ctx;
    let now = view.ctx.now.monotonic;
    let mut gauge = |name, help, value_of: fn(&Replica, Micros) -> u64| {
        out.metric(name, "gauge", help);
        for replica in ctx.server.replication.replicas().servers() {
            let ip = replica_address(replica, ctx.server.clients).unwrap_or_default();
            let port = replica.port().to_string();
            let state = replica.stage().name().unwrap_or_default();
            let labels = [
                ("slave_ip", &*ip),
                ("slave_port", &port),
                ("slave_state", state),
            ];
            out.sample(&labels, value_of(replica, now));
        }
    };

    let help = "Time since the last acknowledgement of a replica.";
    gauge("redis_connected_slave_lag_seconds", help, Replica::lag_secs);
    let help = "The offset that a replica has acknowledged.";
    gauge("redis_connected_slave_offset_bytes", help, |replica, _| {
        replica.acked_offset()
    });
}

/// Writes the metrics with the prefix `dovetail_` that no section of INFO declares.
fn own(view: &View<'_, '_>, out: &mut MetricText) {
    let ctx = view.ctx;
    let stats = &view.ctx.server.stats;
    let labels = [
        ("version", env!("CARGO_PKG_VERSION")),
        ("poller", stats.poller()),
    ];
    let help = "The version, and how the server waits for sockets.";
    out.metric("dovetail_info", "gauge", help);
    out.sample(&labels, 1);

    let is_ready = readiness::obstacle(ctx).is_none();
    let help = "Whether the server is ready for clients, as /readyz reports it.";
    out.gauge("dovetail_ready", help, u8::from(is_ready));

    let help = "1 for each condition at which an operator should look.";
    out.metric("dovetail_condition", "gauge", help);
    let present = ctx.server.stats.alerts().present();
    for name in ctx.server.stats.alerts().names() {
        let holds = present.iter().any(|alert| alert.name == name);
        out.sample(&[("name", name)], u8::from(holds));
    }

    let help = "Used memory by its purpose.";
    out.metric("dovetail_memory_bytes", "gauge", help);
    for (purpose, bytes) in Usage::of(ctx, &view.facts).purposes() {
        out.sample(&[("purpose", purpose)], bytes);
    }

    let help = "The memory that the process may use: the limit of its container, or else the machine's memory.";
    out.gauge(
        "dovetail_memory_limit_bytes",
        help,
        view.facts.available_memory,
    );

    let percent = ctx.server.stats.hot_keys().hottest_percent();
    let help = "The part of all uses of keys that the hottest key gets. HOTKEYS LIST names it.";
    let ratio = format!("{}.{:02}", percent / 100, percent % 100);
    out.gauge("dovetail_hottest_key_ratio", help, ratio);

    certificates(view, out);
}

/// Writes the free space and the size of the file systems that the server writes to.
fn disks(ctx: &ServerCtx<'_>, out: &mut MetricText) {
    let dir = folder(ctx.config);
    let tiered_dir = ctx
        .keyspace
        .tier()
        .map(|_| dir.join(ctx.config.tiered.dir.to_string()));
    let disk = ctx.server.persistence.disk();
    let spaces: Vec<_> = [("dir", Some(dir)), ("tiered-dir", tiered_dir)]
        .into_iter()
        .filter_map(|(directive, path)| Some((directive, disk.borrow_mut().space(&path?).ok()?)))
        .collect();

    let help = "Free space in the file system of the directory that this directive names.";
    out.metric("dovetail_disk_free_bytes", "gauge", help);
    for (directive, space) in &spaces {
        out.sample(&[("directive", directive)], space.free_bytes);
    }

    let help = "The size of that file system.";
    out.metric("dovetail_disk_size_bytes", "gauge", help);
    for (directive, space) in &spaces {
        out.sample(&[("directive", directive)], space.total_bytes);
    }
}

/// Writes the name and the state of the store for cold values, if the server has one.
fn tiering(ctx: &ServerCtx<'_>, out: &mut MetricText) {
    let Some(tier) = ctx.keyspace.tier() else {
        return;
    };
    let store = ctx.config.tiered.store.to_string();
    let policy = ctx.keyspace.policy_name().unwrap_or("none");
    let help = "The store for cold values, and the policy that chooses them.";
    out.metric("dovetail_tiered_info", "gauge", help);
    out.sample(&[("store", &store), ("policy", policy)], 1);
    let help = "1 for the state of the store. It takes values only in the state ok.";
    out.metric("dovetail_tiered_state", "gauge", help);
    for name in STATES {
        out.sample(&[("state", name)], u8::from(name == state(tier)));
    }
}

/// Writes the report of a module: for each metric its total, and under another name its value for each listed item.
fn module(report: &Report, out: &mut MetricText) {
    let prefix = format!("dovetail_{}", report.name);
    let [singular, plural] = report.item_words;
    out.gauge(
        &format!("{prefix}_{plural}"),
        &format!("Number of {plural}."),
        report.count,
    );

    for (index, (metric, total)) in report.metrics.iter().zip(&report.totals).enumerate() {
        let (suffix, kind) = match metric.unit {
            Unit::Things => ("", "gauge"),
            Unit::Bytes => ("_bytes", "gauge"),
            Unit::Percent => ("_ratio", "gauge"),
            Unit::Events => ("_total", "counter"),
            Unit::Micros => ("_seconds_total", "counter"),
        };
        let in_base_unit = |value: u64| match metric.unit {
            Unit::Percent => format!("{}.{:02}", value / 100, value % 100),
            Unit::Micros => seconds(value),
            _ => value.to_string(),
        };

        let name = metric.name;
        out.metric(&format!("{prefix}_{name}{suffix}"), kind, metric.help);
        out.sample(&[], in_base_unit(*total));
        // The samples of the items get a name of their own, so that a sum does not count the total.
        out.metric(
            &format!("{prefix}_{singular}_{name}{suffix}"),
            kind,
            metric.help,
        );
        for item in &report.items {
            if let Some(value) = item.values.get(index) {
                out.sample(&[(singular, item.name())], in_base_unit(*value));
            }
        }
    }
}

/// Writes the expiry time of each configured TLS certificate.
fn certificates(view: &View<'_, '_>, out: &mut MetricText) {
    let all = &view.certificates;
    let all = [
        ("server", &all.server),
        ("client", &all.client),
        ("ca", &all.authority),
    ];
    let help = "When a TLS certificate expires, in unix time.";
    out.metric(
        "dovetail_certificate_expires_timestamp_seconds",
        "gauge",
        help,
    );
    for (name, certificate) in all {
        if let Some(certificate) = certificate {
            out.sample(&[("certificate", name)], certificate.expires_unix_secs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut out = MetricText::default();
        out.metric("a", "gauge", "Help.");
        out.text.clear();
        out.sample(&[("b", "x\"\\\ny"), ("c", "")], 1);
        out.sample(&[], seconds(1_000_002));
        assert_eq!(out.text, "a{b=\"x\\\"\\\\\\ny\",c=\"\"} 1\na 1.000002\n");
    }
}
