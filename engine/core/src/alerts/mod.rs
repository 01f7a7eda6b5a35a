//! Alerts: the problems that an operator should look at, shown by the status page, `/metrics`, INFO and the server's log.
//!
//! Shape: [`CHECKS`] has a row for each condition, and [`check_conditions`] checks them all once a
//! second. A condition that counts the events of the last minute stays listed for a minute.
//! The states of modules add conditions of their own.
//! Code that shows the list only reads it.
//! Invariant: the name of a condition never changes, because alerting rules use it. `docs/operations/messages.md` has a row
//! for each.

mod history;
mod tiering;

pub(crate) use history::Alerts;

use crate::cdc;
use crate::ctx::ServerCtx;
use crate::memory::reason_to_stop_replica;
use crate::persistence::PersistenceRestriction;
use crate::replication::{ReplicationRestriction, replica_address};
use crate::replication::{chained_members, foreign_replicas, why_unconfirmed};
use crate::server_state::ServerState;
use crate::stats::{Counter, Job};
use dovetail_base::Micros;
use dovetail_command::module::report::Condition;
use dovetail_command::opaque::{describe, has_unreadable_format};
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::cold::Refusal;
use dovetail_seam::log_event;
use dovetail_seam::value_type::ModuleValue as _;
use history::{Alert, Counters};

/// The operator is warned about a TLS certificate that expires within this many seconds.
const RENEWAL_SECS: u64 = 14 * 24 * 3600;
/// A replica is reported as silent if it has sent no acknowledgement for longer than this.
const SILENCE_SECS: u64 = 5;
/// The event loop counts as overloaded if it was busy for this percentage of the last minute.
const BUSY_PERCENT: u64 = 90;
/// The machine counts as overloaded if the event loop waited for a CPU core for this percentage of the last
/// minute.
const WITHOUT_CORE_PERCENT: u64 = 10;
/// Memory beyond `maxmemory` is reported if it is more than this percentage of it for so many checks in a row. Eviction and
/// spilling begin only beyond the limit, and need time.
const EXCESS_PERCENT: u64 = 1;
const EXCESS_CHECKS: usize = 3;

/// The input of each check: the state of the server and its counters.
struct CheckInput<'a, 'c> {
    ctx: &'a ServerCtx<'c>,
    now: Counters,
    /// The counters of a minute ago, or of the server's start if that was more recent.
    before: Counters,
    used_memory: u64,
    /// The earliest expire time of the server's TLS certificates, in unix seconds.
    certificate: Option<u64>,
    /// See `memory::accounting::reason_to_stop_replica`.
    replica_stop: Option<Refusal>,
}

type Check = fn(&CheckInput<'_, '_>) -> Option<String>;

/// The name and the check function of each condition, the most severe first.
const CHECKS: &[(&str, Check)] = &[
    ("clients-refused", clients_refused),
    ("writes-refused", writes_refused),
    ("not-linearizable", not_linearizable),
    ("slots-undecided", slots_undecided),
    ("members-down", members_down),
    ("members-chained", members_chained),
    ("replica-stopped", replica_stopped),
    ("tiered-replica-stopped", tiering::replica_stopped),
    ("tiered-failed", tiering::failed),
    ("tiered-read-errors", tiering::read_errors),
    ("tiered-full", tiering::full),
    ("unreadable-data", unreadable_data),
    ("memory-full", memory_full),
    ("memory-exceeded", memory_exceeded),
    ("cluster-incomplete", cluster_incomplete),
    ("replication-log", replication_log),
    ("cdc-behind", |view| cdc::lagging(view.ctx)),
    ("cdc-omitted", |view| cdc::omitting(view.ctx)),
    ("primary-lost", primary_lost),
    ("data-set-aside", data_set_aside),
    ("log-failed", log_failed),
    ("save-failed", save_failed),
    ("history-failed", history_failed),
    ("history-damaged", history_damaged),
    ("history-short", history_short),
    ("disk-slow", disk_slow),
    ("tiered-keys-fill-memory", tiering::keys_fill_memory),
    ("tiered-slow", tiering::slow),
    ("tiered-blocking", tiering::blocking),
    ("no-processor", cpu_starvation),
    ("busy", busy),
    ("connections-refused", connections_refused),
    ("clients-ended", clients_ended),
    ("replica-behind", replica_behind),
    ("tiered-without-maxmemory", tiering::without_maxmemory),
    ("tiered-unsaved", tiering::unsaved),
    ("certificate-expires", certificate_expires),
    ("slow-commands", slow_commands),
];

/// Checks which conditions hold, and logs those that have begun or ended. `used_memory` is in bytes.
fn check_conditions(ctx: &mut ServerCtx<'_>, used_memory: u64) {
    let certificate = earliest_certificate_expiry(ctx);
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
        replica_stop,
    };

    let mut present = Vec::new();
    for &(name, check) in CHECKS {
        if let Some(text) = check(&view) {
            present.push(Alert { name, text });
        }
    }
    let mut module_names = Vec::new();
    for state in ctx.modules.iter() {
        for Condition { name, text } in state.borrow_mut().conditions(ctx.keyspace) {
            module_names.push(name);
            if let Some(text) = text {
                present.push(Alert { name, text });
            }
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
        let line = format!("Alert ({}): {}", begun.name, begun.text);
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

/// Holds while replication makes this server refuse the requests of clients.
fn clients_refused(view: &CheckInput<'_, '_>) -> Option<String> {
    let replication = &view.ctx.server.replication;
    let text = match replication.restriction() {
        ReplicationRestriction::NoQuorum { .. } => {
            let why = why_unconfirmed(replication, view.ctx.config)?;
            return Some(format!(
                "Clients get errors: this primary has no quorum, because {why}"
            ));
        }
        ReplicationRestriction::BehindReplica => {
            "Clients get errors: this primary has restarted, and another server has data that it has lost"
        }
        ReplicationRestriction::AwaitsLog => {
            "Clients get errors: this primary has restarted, and its replication log has not confirmed its data"
        }
        ReplicationRestriction::Stale { .. } => {
            "Clients get errors: this replica has lost its primary, and may not show old data"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Holds if a failover could lose acknowledged writes in spite of the quorum: during a key-by-key
/// slot migration, or while there are replicas that do not vote.
fn not_linearizable(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    if let Some(cluster) = server.cluster.as_deref().map(|bus| bus.present_view())
        && server.replication.is_linearizable()
        && !(cluster.migrating.is_empty() && cluster.importing.is_empty())
    {
        let text = "A key-by-key slot migration is open, and a failover may lose its keys. redis-cli --cluster fix ends it";
        return Some(text.to_owned());
    }

    let replicas = foreign_replicas(server.replication, server.clients).join(", ");
    (!replicas.is_empty()).then(|| {
        format!(
            "These replicas are no Dovetail, or have another replication-mode: {replicas}. They do not count for a \
             majority, and acknowledged writes may be lost if one of them is promoted"
        )
    })
}

/// Holds while `history-retention` is set, and new changes do not reach the history.
fn history_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let why = status.failure.as_ref()?;
    Some(format!(
        "New writes cannot be restored, because the history is not being written: {why}"
    ))
}

/// Holds while a segment is missing that the server has not removed itself.
fn history_damaged(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let name = status.gap_at.as_ref()?;
    Some(format!(
        "The history lacks the segment {name} or the one before it, so the seconds from there to the next base cannot be \
         restored. Check what removes files from history-dir"
    ))
}

/// Holds while the history lacks the space to reach back as far as `history-retention` says.
fn history_short(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let text = "Old history is dropped before its age for lack of space. Raise the size in history-retention, lower the age, \
                or free disk space";
    status.lacks_space.then(|| text.to_owned())
}

/// Holds while nobody serves some slots, because the target of their migration has not answered.
fn slots_undecided(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    if let Some((node, slots)) = server.migrations.silent_target() {
        return Some(format!(
            "No node serves {} slots: node {node} has not said whether it has taken them. Start that node, or make sure that it \
             stays down and send CLUSTER FORGET",
            slots.len()
        ));
    }

    let (node, slots) = server.migrations.unanswered_offer()?;
    let bus = server.cluster.as_deref()?;
    let first = slots.iter().find(|slot| bus.owns(*slot))?;
    Some(format!(
        "No shard serves {} slots, the first of which is {first}: the shard of node {node} has not said whether it has taken them",
        slots.len()
    ))
}

fn members_down(view: &CheckInput<'_, '_>) -> Option<String> {
    let members = view
        .ctx
        .server
        .replication
        .absent_members(view.ctx.now.monotonic);
    (!members.is_empty()).then(|| {
        format!(
            "These members cannot help to elect a primary: {}",
            members.join(", ")
        )
    })
}

fn members_chained(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    let members = chained_members(server.replication, server.clients).join(", ");
    (!members.is_empty()).then(|| {
        format!("These members follow this replica, and so do not count for a majority: {members}. Point them at the primary")
    })
}

/// Holds while persistence or replication refuses writes, and for a minute after a write has timed
/// out waiting for acknowledgements.
fn writes_refused(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    if ctx.server.persistence.restriction() == PersistenceRestriction::ReadOnly {
        return Some("Writes get errors, because changes cannot be stored on the disk".to_owned());
    }

    let why = match ctx.server.replication.restriction() {
        ReplicationRestriction::TooFewReplicas => {
            let config = &ctx.config.replication;
            let lag = config.min_replicas_max_lag_secs;
            let good = ctx.server.replication.good_replicas(ctx.now.monotonic, lag);
            let least = config.min_replicas_to_write;
            return Some(format!(
                "Writes get errors: {good} replicas are connected, and min-replicas-to-write is {least}"
            ));
        }
        ReplicationRestriction::Stalled => {
            "the process stood still, and another server may be the primary now"
        }
        _ if view.growth(|counters| counters.ack_timeouts).is_some() => {
            "in the last minute, too few replicas have acknowledged them for replication-mode"
        }
        _ => return None,
    };
    Some(format!("Writes get errors: {why}"))
}

/// Holds once the dataset has got values or blocks of a built-in module in a format that the module cannot read.
fn unreadable_data(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    let blocks = ctx.keyspace.module_blocks();
    let ids = blocks.iter().map(|block| block.data.id());
    let unread = ids.filter(|id| !ctx.modules.reads_block(*id));
    let mut types = unread
        .map(StoredType::carried)
        .chain(ctx.keyspace.stored_module_types());

    let modules = ctx.commands.modules();
    let first = types.find(|stored| has_unreadable_format(modules, *stored))?;
    Some(format!(
        "Some keys or indexes are kept but cannot be used. They have {}. Run dovetail-check on a snapshot to list them",
        describe(modules, first)
    ))
}

/// Holds for a minute after an OOM error, and above 95% of `maxmemory` if nothing can be evicted or
/// spilled.
fn memory_full(view: &CheckInput<'_, '_>) -> Option<String> {
    let memory = &view.ctx.config.memory;
    if let Some(count) = view.growth(|counters| counters.out_of_memory) {
        return Some(format!(
            "{count} writes got errors in the last minute, because the data have reached maxmemory"
        ));
    }

    // With tiering it is normal that memory is full, as long as there are values to spill.
    if view.ctx.keyspace.cold_counts().movable > 0 {
        return None;
    }

    let used = view.used_memory.saturating_sub(view.ctx.transient_memory());
    let maxmemory = memory.maxmemory.bytes;
    // A cache in another database gives way to the protected keys.
    let used = used.saturating_sub(view.ctx.keyspace.evictable_memory());
    let is_near = view.ctx.keyspace.protects_keys() && used > maxmemory / 20 * 19;
    (maxmemory > 0 && is_near).then(|| {
        let percent = used * 100 / maxmemory;
        format!("Memory is at {percent}% of maxmemory; when it is full, writes get errors")
    })
}

/// Holds under any policy, also while no client writes: the policy may find no key to evict, or tiering no value to spill.
fn memory_exceeded(view: &CheckInput<'_, '_>) -> Option<String> {
    let maxmemory = view.ctx.config.memory.maxmemory.bytes;
    let alerts = view.ctx.server.stats.alerts();
    let recent = alerts.newest_counters().take(EXCESS_CHECKS);
    let beyond =
        recent.filter(|counters| counters.excess_memory > maxmemory / 100 * EXCESS_PERCENT);
    if beyond.count() < EXCESS_CHECKS || memory_full(view).is_some() {
        return None;
    }

    let percent = 100 + (view.now.excess_memory * 100 + maxmemory / 2).checked_div(maxmemory)?;
    Some(format!(
        "Memory stays at {percent}% of maxmemory, because too little can be evicted or spilled. Raise maxmemory, delete \
         data, or choose another maxmemory-policy"
    ))
}

/// Holds while the cluster is down for this node, or some slots or nodes are failing.
fn cluster_incomplete(view: &CheckInput<'_, '_>) -> Option<String> {
    let stats = view.ctx.server.cluster.as_ref()?.stats();
    let missing = 16_384 - stats.slots_served();
    let down = stats.nodes_suspected + stats.nodes_failed;

    if !stats.is_ok {
        let why = match missing {
            0 => "it is cut off, or has only just started".to_owned(),
            _ => format!("{missing} slots have no working primary, or this node is cut off"),
        };
        return Some(format!("This node of the cluster serves no keys: {why}"));
    }
    match (missing, down) {
        (0, 0) => None,
        (0, _) => Some(format!("{down} nodes of the cluster do not answer")),
        _ => Some(format!(
            "{missing} slots of the cluster have no working primary"
        )),
    }
}

fn replication_log(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.replication.link_status();
    let status = status.filter(|status| !status.problem.is_empty())?;
    Some(format!("Replication link: {}", status.problem))
}

fn replica_stopped(view: &CheckInput<'_, '_>) -> Option<String> {
    // The reason may quote arguments, which HTTP clients must not see.
    let primary = view.ctx.server.replication.primary()?;
    let text = "This replica cannot execute a change of its primary, and needs a full resync. INFO and the log say why";
    primary.stop_reason().is_some().then(|| text.to_owned())
}

fn primary_lost(view: &CheckInput<'_, '_>) -> Option<String> {
    let primary = view.ctx.server.replication.primary()?;
    // The first connection attempt and a full resync take time, so report them only after a failure: then they will
    // probably fail again.
    if (primary.is_syncing() || !primary.was_online()) && !primary.has_failed() {
        return None;
    }
    let secs = primary.down_secs(view.ctx.now.monotonic)?;
    let host = primary.host().to_text();
    let port = primary.port();
    Some(format!(
        "No changes from the primary {host}:{port} for {secs} s, so the data may be old. The log says why"
    ))
}

/// Holds until an operator has removed the copies, also after a restart.
fn data_set_aside(view: &CheckInput<'_, '_>) -> Option<String> {
    let persistence = &view.ctx.server.persistence;
    let path = persistence.newest_set_aside(view.ctx.config)?;
    Some(format!(
        "A primary has lost data, and this server has set its copy aside in {}. Restore the copy, or remove it",
        path.display()
    ))
}

fn log_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let failure = view.ctx.server.persistence.progress().failure.as_ref()?;
    Some(format!("The append-only file cannot be written: {failure}"))
}

fn save_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let why = view.ctx.server.persistence.snapshots().failure()?;
    Some(format!("The last snapshot has failed: {why}"))
}

fn disk_slow(view: &CheckInput<'_, '_>) -> Option<String> {
    let count = view.growth(|counters| counters.delayed_writes)?;
    Some(format!(
        "The disk is slow: {count} times in the last minute, changes have waited for two seconds or longer"
    ))
}

fn cpu_starvation(view: &CheckInput<'_, '_>) -> Option<String> {
    let percent = view.percent(|counters| counters.cpu_wait.0, WITHOUT_CORE_PERCENT)?;
    Some(format!(
        "The machine is busy: for {percent}% of the last minute, the server had work and no CPU"
    ))
}

fn busy(view: &CheckInput<'_, '_>) -> Option<String> {
    let percent = view.percent(|counters| counters.busy_us, BUSY_PERCENT)?;
    Some(format!(
        "The event loop was busy for {percent}% of the last minute"
    ))
}

/// Holds for a minute after a connection was rejected, and above 90% of `maxclients`.
fn connections_refused(view: &CheckInput<'_, '_>) -> Option<String> {
    let most = view.ctx.config.limits.maxclients;
    if let Some(count) = view.growth(|counters| counters.rejected_connections) {
        return Some(format!(
            "{count} connections were refused in the last minute; maxclients is {most}"
        ));
    }

    let connected = view.ctx.server.clients.counted();
    let is_near = connected as u64 * 10 > u64::from(most) * 9;
    is_near.then(|| format!("{connected} of at most {most} clients are connected"))
}

fn clients_ended(view: &CheckInput<'_, '_>) -> Option<String> {
    let count = view.growth(|counters| counters.ended_clients)?;
    Some(format!(
        "{count} clients were disconnected in the last minute, because all together use more than maxmemory-clients"
    ))
}

/// Holds while a replica is in a full resync, or has been silent for too long.
fn replica_behind(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    let now = view.ctx.now.monotonic;

    let mut problems = Vec::new();
    for replica in ctx.server.replication.replicas().servers() {
        let address = replica_address(replica, ctx.server.clients).unwrap_or_default();
        let port = replica.port();
        let secs = replica.lag_secs(now);
        if replica.stage().reads_from_disk() {
            problems.push(format!("{address}:{port} is catching up from disk"));
        } else if !replica.is_follower() {
            problems.push(format!("{address}:{port} is receiving a full copy"));
        } else if secs > SILENCE_SECS {
            problems.push(format!("{address}:{port} has been silent for {secs} s"));
        }
    }

    (!problems.is_empty()).then(|| format!("Replicas: {}", problems.join(", ")))
}

fn certificate_expires(view: &CheckInput<'_, '_>) -> Option<String> {
    let left = view.certificate?.checked_sub(view.ctx.now.unix_secs());
    match left {
        None => Some("A certificate for TLS has expired".to_owned()),
        Some(secs) if secs < RENEWAL_SECS => {
            let days = secs / (24 * 3600);
            Some(format!("A certificate for TLS expires in {days} days"))
        }
        Some(_) => None,
    }
}

/// A warning about the slow log entries of the last minute. `None` if the machine is overloaded: then any command
/// may be slow, because it waits for a CPU core.
fn slow_commands(view: &CheckInput<'_, '_>) -> Option<String> {
    if cpu_starvation(view).is_some() {
        return None;
    }
    let now = view.ctx.now.unix_secs();
    let entries = view.ctx.server.stats.slowlog().iter();
    let recent = entries.take_while(|entry| now.saturating_sub(entry.unix_secs) < 60);

    let (count, slowest) = recent.fold((0, 0), |(count, slowest), entry| {
        (count + 1, entry.amount.max(slowest))
    });
    (count > 0).then(|| {
        let millis = slowest / 1000;
        format!("{count} slow commands in the last minute, the slowest took {millis} ms: see SLOWLOG GET")
    })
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
        check_conditions(&mut server.ctx(), used);
        server.host.cron();
    }
}
