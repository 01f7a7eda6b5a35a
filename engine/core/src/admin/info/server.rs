//! The `server`, `threads`, `tls` and `cpu` sections of INFO.

use super::{InfoFields, SampleValue, View, counter, gauge};
use crate::client::SessionFlags;
use crate::stats::Counter;

const SECONDS_PER_DAY: u64 = 86_400;
/// The LRU clock of Redis has 24 bits.
const LRU_CLOCK_MASK: u64 = (1 << 24) - 1;

/// Writes the `server` section of INFO: version, process, uptime and listeners.
pub(super) fn server(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let stats = &ctx.server.stats;
    let network = &ctx.config.network;
    let identity = &*ctx.server.identity;
    let uptime = ctx.now.monotonic.minus(stats.started().monotonic).as_secs();

    out.export_label("redis_version", ctx.config.process.redis_version);
    out.put("server_name", "dovetail");
    out.put("dovetail_version", env!("CARGO_PKG_VERSION"));
    out.put("redis_git_sha1", "00000000");
    out.put("redis_git_dirty", 0);
    out.export_label("redis_build_id", "0");

    let mode = if ctx.server.cluster.is_some() {
        "cluster"
    } else if ctx.host.sentinel().is_some()
        || ctx
            .server
            .clients
            .has_flag(ctx.conn, SessionFlags::DISCOVERY)
    {
        "sentinel"
    } else {
        "standalone"
    };
    out.export_label("redis_mode", mode);
    out.put("server_mode", mode);
    out.export_label("os", &identity.os);
    out.put("arch_bits", usize::BITS);
    out.put("monotonic_clock", "POSIX clock_gettime");
    out.put("multiplexing_api", stats.poller());

    out.export_label("process_id", identity.pid);
    out.export_only(gauge("process_id"), SampleValue::number(identity.pid));
    out.put("process_supervised", &identity.supervised);
    out.export_label("run_id", &identity.run_id);
    let tls = &ctx.config.tls;
    let port = match network.port {
        0 => tls.tls_port,
        port => port,
    };
    out.export_label("tcp_port", port);

    out.put("server_time_usec", ctx.now.unix_us);
    out.export(gauge("uptime_in_seconds"), uptime);
    out.put("uptime_in_days", uptime / SECONDS_PER_DAY);
    out.put("hz", network.hz);
    out.put("configured_hz", network.hz);
    out.put("clients_hz", network.hz);
    out.put("lru_clock", ctx.now.unix_secs() & LRU_CLOCK_MASK);

    out.put("executable", &identity.executable);
    out.put("config_file", &identity.config_file);
    let io_threads = stats.loop_counters().calls.io_threads;
    out.export(gauge("io_threads_active"), u8::from(io_threads > 0));
    if let Some(shutdown) = ctx.server.shutdown.pending() {
        let left = shutdown.deadline().minus(ctx.now.monotonic);
        out.put("shutdown_in_milliseconds", left.as_millis());
    }
    out.put("availability_zone", network.availability_zone.to_text());
    listeners(view, out);
}

/// Writes a line `listener<N>` for each of TCP, the Unix socket and TLS that is configured.
fn listeners(view: &View<'_, '_>, out: &mut InfoFields) {
    let network = &view.ctx.config.network;
    let tls = &view.ctx.config.tls;

    let mut lines = Vec::new();
    let binds = network.bind.0.iter();
    let binds: String = binds
        .map(|address| format!(",bind={}", address.to_text()))
        .collect();
    if network.port != 0 {
        lines.push(format!("name=tcp{binds},port={}", network.port));
    }
    if !network.unixsocket.is_empty() {
        lines.push(format!("name=unix,bind={}", network.unixsocket.to_text()));
    }
    if tls.tls_port != 0 {
        lines.push(format!("name=tls{binds},port={}", tls.tls_port));
    }

    for (index, line) in lines.iter().enumerate() {
        out.put(format_args!("listener{index}"), line);
    }
}

/// Writes an `io_thread_N` field of INFO for each I/O thread. Thread 0 also runs the commands.
pub(super) fn threads(view: &View<'_, '_>, out: &mut InfoFields) {
    let stats = &view.ctx.server.stats;
    if stats.thread_loads().is_empty() {
        let clients = view.ctx.server.clients.len();
        let reads = stats.counter(Counter::Reads);
        let writes = stats.counter(Counter::Writes);
        let line = format!("clients={clients},reads={reads},writes={writes}");
        out.put("io_thread_0", line);
    }
    for (index, load) in stats.thread_loads().iter().enumerate() {
        out.put(
            format_args!("io_thread_{index}"),
            format_args!(
                "clients={},reads={},writes={},busy_percent={}",
                load.connections, load.reads, load.writes, load.busy_percent
            ),
        );
    }
}

/// Writes the INFO fields with the serial number and the remaining lifetime of each TLS certificate.
pub(super) fn tls(view: &View<'_, '_>, out: &mut InfoFields) {
    let now = view.ctx.now.unix_secs();
    let all = &view.certificates;
    for (name, certificate) in [
        ("server", &all.server),
        ("client", &all.client),
        ("ca", &all.authority),
    ] {
        let (serial, expires) = match certificate {
            Some(certificate) => (
                certificate.serial.as_str(),
                certificate.expires_unix_secs.saturating_sub(now),
            ),
            None => ("none", 0),
        };
        out.put(format_args!("tls_{name}_cert_serial"), serial);
        out.put(format_args!("tls_{name}_cert_expires_in_seconds"), expires);
    }
}

/// Writes the `cpu` section of INFO: CPU time, in seconds.
pub(super) fn cpu(view: &View<'_, '_>, out: &mut InfoFields) {
    let facts = &view.facts;
    for (suffix, [system, user]) in [
        ("", facts.cpu),
        ("_children", facts.cpu_children),
        ("_main_thread", facts.cpu_main_thread),
    ] {
        for (mode, seconds) in [("sys", system), ("user", user)] {
            let field = format!("used_cpu_{mode}{suffix}");
            let name = format!("cpu_{mode}{suffix}_seconds_total");
            out.export(counter(&field).named(&name), format_args!("{seconds:.6}"));
        }
    }
}
