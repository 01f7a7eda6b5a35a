//! Alerts: the problems that an operator should look at, shown by the status page, `/metrics`, INFO and the server's log.
//!
//! Shape: `table` has a row for each condition, with its check and its remedy, and [`check_conditions`] checks them all
//! once a second. A condition that counts the events of the last minute stays listed for a minute.
//! The states of modules add conditions of their own.
//! Code that shows the list only reads it, and `guide` turns the table into `docs/reference/alerts.md`.
//! Invariant: the name of a condition never changes, because alerting rules use it.

mod checks;
mod guide;
mod history;
mod table;
mod tiering;
mod words;

pub use guide::render_alerts;
pub(crate) use history::Alerts;

use crate::ctx::ServerCtx;
use crate::memory::reason_to_stop_replica;
use crate::server_state::ServerState;
use crate::stats::{Counter, Job};
use dovetail_base::Micros;
use dovetail_command::module::report::Condition;
use dovetail_seam::cold::Refusal;
use dovetail_seam::host::Headroom;
use dovetail_seam::log_event;
use history::{Alert, Counters};
use table::ALERTS;

/// The input of each check: the state of the server and its counters.
struct CheckInput<'a, 'c> {
    ctx: &'a ServerCtx<'c>,
    now: Counters,
    /// The counters of a minute ago, or of the server's start if that was more recent.
    before: Counters,
    used_memory: u64,
    /// The earliest expire time of the server's TLS certificates, in unix seconds.
    certificate: Option<u64>,
    has_refused_certificates: bool,
    /// See `memory::accounting::reason_to_stop_replica`.
    replica_stop: Option<Refusal>,
    /// See `memory::HardLimit::shortage`.
    shortage: Option<Headroom>,
}

/// Checks which conditions hold, and logs those that have begun or ended. `used_memory` is in bytes.
fn check_conditions(server: &mut ServerState, used_memory: u64) {
    let mut dispatcher = server.own_dispatcher();
    let ctx = &mut dispatcher.ctx;
    let shortage = dispatcher.eviction.hard_limit.shortage(ctx);
    let certificate = earliest_certificate_expiry(ctx);
    let has_refused_certificates =
        ctx.config.tls.is_used() && ctx.host.tls_certificates().has_refused_files;
    let now = read_counters(ctx);
    let replica_stop = reason_to_stop_replica(ctx);
    ctx.server.persistence.recheck_copies_set_aside(ctx.config);
    // `before` has the counters of a minute ago, so that the checks can see their growth.
    let before = ctx.server.stats.alerts_mut().begin_check(now);
    let view = CheckInput {
        ctx,
        now,
        before,
        used_memory,
        certificate,
        has_refused_certificates,
        replica_stop,
        shortage,
    };

    let mut present = Vec::new();
    for row in ALERTS {
        present.extend((row.check)(&view).map(|text| Alert::new(&row.alert, &text)));
    }
    let mut module_names = Vec::new();
    for state in ctx.modules.iter() {
        for Condition { alert, text } in state.borrow_mut().conditions(ctx.keyspace) {
            module_names.push(alert.name);
            present.extend(text.map(|text| Alert::new(alert, &text)));
        }
    }

    let alerts = ctx.server.stats.alerts_mut();
    let previous = alerts.end_check(present.clone(), module_names);
    log_changed_alerts(ctx, &previous, &present);
}

/// When the first of the TLS certificates expires, in Unix seconds. `None` without TLS.
fn earliest_certificate_expiry(ctx: &mut ServerCtx<'_>) -> Option<u64> {
    if ctx.config.tls.tls_port == 0 {
        return None;
    }
    let certificates = ctx.host.tls_certificates();
    [
        certificates.server,
        certificates.client,
        certificates.authority,
    ]
    .into_iter()
    .flatten()
    .map(|certificate| certificate.expires_unix_secs)
    .min()
}

/// Logs the alerts that have begun or ended since the previous check.
fn log_changed_alerts(ctx: &mut ServerCtx<'_>, previous: &[Alert], present: &[Alert]) {
    let lacks = |all: &[Alert], one: &Alert| all.iter().all(|other| other.name != one.name);
    for begun in present.iter().filter(|alert| lacks(previous, alert)) {
        let line = format!("Alert ({}): {begun}", begun.name);
        ctx.host.log(log_event::CONDITION_BEGAN, &line);
    }
    for ended in previous.iter().filter(|alert| lacks(present, alert)) {
        let line = format!("Over ({}): {}", ended.name, ended.text);
        ctx.host.log(log_event::CONDITION_ENDED, &line);
    }
}

/// Takes a sample of the counters whose growth the checks look at.
fn read_counters(ctx: &mut ServerCtx<'_>) -> Counters {
    let excess_memory = ctx.excess_memory();
    let stats = &ctx.server.stats;
    let mut errors = stats.errors_by_prefix().iter();
    let out_of_memory = errors.find(|(prefix, _)| **prefix == *"OOM");
    let readers = ctx.server.stats.tiered().readers();
    let writers = ctx.server.stats.tiered().writers();
    let tier = ctx.keyspace.tier();
    let now = ctx.now.monotonic;

    Counters {
        at: now,
        excess_memory,
        out_of_memory: out_of_memory.map_or(0, |(_, count)| *count),
        rejected_connections: stats.counter(Counter::RejectedConnections),
        ack_timeouts: stats.counter(Counter::AckTimeouts),
        ended_clients: stats.counter(Counter::EvictedClients),
        delayed_writes: ctx.server.persistence.progress().delayed_fsyncs,
        busy_us: stats.counter(Counter::IterationMicros),
        cold_read_errors: tier.map_or(0, |tier| tier.stats().read_errors),
        cold_write_failures: ctx.server.stats.tiered().write_failures(),
        cold_waits: readers.begun() + writers.begun(),
        cold_waits_running: readers.running() + writers.running(),
        cold_wait_us: readers.micros(now) + writers.micros(now),
        blocking_read_us: stats.job_nanos(Job::BlockingRead) / 1000,
        cpu_wait: ctx.host.cpu_wait_time(),
    }
}

impl CheckInput<'_, '_> {
    /// How much `counter` has grown in the last minute. `None` if it has not grown.
    fn growth(&self, counter: fn(&Counters) -> u64) -> Option<u64> {
        // CONFIG RESETSTAT sets counters to 0.
        let growth = counter(&self.now).saturating_sub(counter(&self.before));
        (growth > 0).then_some(growth)
    }

    /// The growth of `time`, a counter of microseconds, as a percentage of the last minute. `None` if it is below
    /// `least`.
    fn percent(&self, time: fn(&Counters) -> u64, least: u64) -> Option<u64> {
        let period = self.now.at.minus(self.before.at);
        let percent = self.growth(time)? * 100 / period.0.max(1);
        (period >= Micros::from_secs(5) && percent >= least).then_some(percent)
    }
}

/// Notes the peak of memory. About once a second, checks the alerts and lets the host do its own periodic work.
pub(crate) fn on_cron(server: &mut ServerState) {
    let is_due = server.stats.alerts().is_due(server.now.monotonic);
    if !is_due && !server.cron.visits_databases() {
        return;
    }

    let used = server.used_memory();
    server.stats.note_memory(used, server.now);
    if is_due {
        check_conditions(server, used);
        server.host.cron();
    }
}

/// Keeps the alerts current while a slow script holds up the periodic work.
pub(crate) fn check_during_suspension(server: &mut ServerState) {
    if server.stats.alerts().is_due(server.now.monotonic) {
        let used = server.used_memory();
        check_conditions(server, used);
    }
}
