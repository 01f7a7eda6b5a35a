//! The checks of the conditions in `table`, except those of tiering. Each says what has happened, if its condition holds.

use super::CheckInput;
use super::words::{counted, size};
use crate::persistence::PersistenceRestriction;
use crate::replication::{LoginRefusal, ReplicationRestriction, replica_address};
use crate::replication::{chained_members, foreign_replicas, why_unconfirmed};
use dovetail_command::opaque::{describe, has_unreadable_format};
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::cold::Refusal;
use dovetail_seam::value_type::ModuleValue as _;

/// The operator is warned about a TLS certificate that expires within this many seconds.
const RENEWAL_SECS: u64 = 14 * 24 * 3600;
/// A replica is reported as silent if it has sent no acknowledgement for longer than this, and a primary if its PING is
/// so much overdue.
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

/// Holds while replication makes this server refuse the requests of clients.
pub(super) fn clients_refused(view: &CheckInput<'_, '_>) -> Option<String> {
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
pub(super) fn not_linearizable(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    if let Some(cluster) = server.cluster.as_deref().map(|bus| bus.present_view())
        && server.replication.is_linearizable()
        && !(cluster.migrating.is_empty() && cluster.importing.is_empty())
    {
        let text = "A key-by-key slot migration is open, and a failover may lose its keys";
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
pub(super) fn history_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let why = status.failure.as_ref()?;
    Some(format!(
        "New writes cannot be restored, because the history is not being written: {why}"
    ))
}

/// Holds while a segment is missing that the server has not removed itself.
pub(super) fn history_damaged(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let name = status.gap_at.as_ref()?;
    Some(format!(
        "The history lacks the segment {name} or the one before it, so the seconds from there to the next base cannot be \
         restored"
    ))
}

/// Holds while the history lacks the space to reach back as far as `history-retention` says.
pub(super) fn history_short(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.persistence.history_status()?;
    let text = "Old history is dropped before its age for lack of space";
    status.lacks_space.then(|| text.to_owned())
}

/// Holds while nobody serves some slots, because the target of their migration has not answered.
pub(super) fn slots_undecided(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    if let Some((node, slots)) = server.migrations.silent_target() {
        return Some(format!(
            "No node serves {} slots: node {node} has not said whether it has taken them",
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

pub(super) fn members_down(view: &CheckInput<'_, '_>) -> Option<String> {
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

pub(super) fn members_chained(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    let members = chained_members(server.replication, server.clients).join(", ");
    (!members.is_empty()).then(|| {
        format!("These members follow this replica, and so do not count for a majority: {members}")
    })
}

/// Holds while persistence or replication refuses writes, and for a minute after a write has timed
/// out waiting for acknowledgements.
pub(super) fn writes_refused(view: &CheckInput<'_, '_>) -> Option<String> {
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
pub(super) fn unreadable_data(view: &CheckInput<'_, '_>) -> Option<String> {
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
        "Some keys or indexes are kept but cannot be used. They have {}",
        describe(modules, first)
    ))
}

/// Holds while writes would be refused for lack of memory, and shortly before that.
pub(super) fn memory_full(view: &CheckInput<'_, '_>) -> Option<String> {
    if let Some(headroom) = view.shortage {
        return Some(format!(
            "Writes get errors, because the container is full: {headroom}"
        ));
    }

    // With tiering it is normal that memory is full, as long as values can be spilled.
    let keyspace = &view.ctx.keyspace;
    let refusal = keyspace.tier().and_then(|tier| tier.refusal());
    let refusal = refusal.filter(|_| view.now.excess_memory > 0);
    if keyspace.cold_counts().movable > 0 && matches!(refusal, None | Some(Refusal::Busy)) {
        return None;
    }

    // A cache in another database gives way to the protected keys.
    let may_evict =
        !view.ctx.config.replication.import_mode && !matches!(refusal, Some(Refusal::Failed(_)));
    let evictable = if may_evict {
        keyspace.evictable_memory()
    } else {
        0
    };
    let used = view.used_memory.saturating_sub(view.ctx.transient_memory());
    let used = used.saturating_sub(evictable);

    // The evictable memory is only an estimate, which must not raise an alert for a cache that works.
    let maxmemory = view.ctx.config.memory.maxmemory.bytes;
    let is_near = (keyspace.protects_keys() || evictable == 0) && used > maxmemory / 20 * 19;
    (maxmemory > 0 && is_near).then(|| {
        let percent = used * 100 / maxmemory;
        let limit = size(maxmemory);
        format!(
            "Memory is at {percent}% of maxmemory ({limit}); when it is full, writes get errors"
        )
    })
}

/// Holds under any policy, also while no client writes: the policy may find no key to evict, or tiering no value to spill.
pub(super) fn memory_exceeded(view: &CheckInput<'_, '_>) -> Option<String> {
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
        "Memory stays at {percent}% of maxmemory ({}), because too little can be evicted or spilled",
        size(maxmemory)
    ))
}

/// Holds while the cluster is down for this node, or some slots or nodes are failing.
pub(super) fn cluster_incomplete(view: &CheckInput<'_, '_>) -> Option<String> {
    let stats = view.ctx.server.cluster.as_ref()?.stats();
    let missing = 16_384 - stats.slots_served();
    let down = stats.nodes_suspected + stats.nodes_failed;
    let slots = counted(missing, "slot has", "slots have");

    if !stats.is_ok {
        let why = match missing {
            0 => "it is cut off, or has only just started".to_owned(),
            _ => format!("{slots} no working primary, or this node is cut off"),
        };
        return Some(format!("This node of the cluster serves no keys: {why}"));
    }
    match (missing, down) {
        (0, 0) => None,
        (0, 1) => Some("1 node of the cluster does not answer".to_owned()),
        (0, _) => Some(format!("{down} nodes of the cluster do not answer")),
        _ => Some(format!("In the cluster, {slots} no working primary")),
    }
}

pub(super) fn replication_log(view: &CheckInput<'_, '_>) -> Option<String> {
    let status = view.ctx.server.replication.link_status();
    let status = status.filter(|status| !status.problem.is_empty())?;
    Some(format!("Replication link: {}", status.problem))
}

pub(super) fn replica_stopped(view: &CheckInput<'_, '_>) -> Option<String> {
    // The reason may quote arguments, which HTTP clients must not see.
    let primary = view.ctx.server.replication.primary()?;
    let text = "This replica cannot execute a change of its primary, and needs a full resync";
    primary.stop_reason().is_some().then(|| text.to_owned())
}

pub(super) fn primary_lost(view: &CheckInput<'_, '_>) -> Option<String> {
    let primary = view.ctx.server.replication.primary()?;
    // The first connection attempt and a full resync take time, so report them only after a failure: then they will
    // probably fail again.
    if (primary.is_syncing() || !primary.was_online()) && !primary.has_failed() {
        return None;
    }
    let now = view.ctx.now.monotonic;
    let down_secs = primary.down_secs(now)?;
    // A frozen primary has been silent for `repl-timeout` before the connection ends.
    let secs = primary.silent_secs(now).unwrap_or(down_secs);
    let host = primary.host().to_text();
    let port = primary.port();
    Some(format!(
        "No changes from the primary {host}:{port} for {secs} s, so the data may be old"
    ))
}

pub(super) fn primary_silent(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    let primary = ctx.server.replication.primary()?;
    let secs = primary.silent_secs(ctx.now.monotonic)?;
    let ping_period = u64::from(ctx.config.replication.repl_ping_replica_period_secs);

    (primary.is_reading_changes() && secs > ping_period + SILENCE_SECS).then(|| {
        let host = primary.host().to_text();
        let port = primary.port();
        format!("The primary {host}:{port} is connected, but has sent nothing for {secs} s, so the data may be old")
    })
}

/// The other server's reply is left to the log: it could quote the password, and HTTP clients see this text.
pub(super) fn primary_login_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let alerts = view.ctx.server.stats.alerts();
    let login = alerts.recent_failed_login(view.ctx.now.monotonic)?;
    let why = match login.refusal {
        LoginRefusal::NoPassword => "it requires a password, and masterauth is not set",
        LoginRefusal::WrongPassword => "it does not accept masterauth or masteruser",
        LoginRefusal::NoPermission => "its ACL rules do not allow the user to replicate",
    };
    Some(format!(
        "This server could not log in to {}: {why}",
        login.server
    ))
}

/// A script or a transaction that waits for its own MIGRATE is suspended too, but only until the timeout of that command.
pub(super) fn script_blocks(view: &CheckInput<'_, '_>) -> Option<String> {
    let server = &view.ctx.server;
    let text = "A slow script is running, and other commands get errors";
    (server.is_unit_suspended() && !server.migrate.holds_unit()).then(|| text.to_owned())
}

/// Holds until an operator has removed the copies, also after a restart.
pub(super) fn data_set_aside(view: &CheckInput<'_, '_>) -> Option<String> {
    let persistence = &view.ctx.server.persistence;
    let path = persistence.newest_set_aside(view.ctx.config)?;
    Some(format!(
        "A primary has lost data, and this server has set its copy aside in {}",
        path.display()
    ))
}

pub(super) fn log_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let failure = view.ctx.server.persistence.progress().failure.as_ref()?;
    Some(format!("The append-only file cannot be written: {failure}"))
}

pub(super) fn save_failed(view: &CheckInput<'_, '_>) -> Option<String> {
    let why = view.ctx.server.persistence.snapshots().failure()?;
    Some(format!("The last snapshot has failed: {why}"))
}

pub(super) fn saves_lack_memory(view: &CheckInput<'_, '_>) -> Option<String> {
    let cancellations = view.ctx.server.persistence.cancellations();
    let count = cancellations.repeated(view.ctx.now.monotonic)?;
    Some(format!(
        "Saves have had to begin again {count} times for lack of memory, so writes may wait for them"
    ))
}

pub(super) fn disk_slow(view: &CheckInput<'_, '_>) -> Option<String> {
    let count = view.growth(|counters| counters.delayed_writes)?;
    Some(format!(
        "The disk is slow: {count} times in the last minute, changes have waited for two seconds or longer"
    ))
}

pub(super) fn cpu_starvation(view: &CheckInput<'_, '_>) -> Option<String> {
    let percent = view.percent(|counters| counters.cpu_wait.0, WITHOUT_CORE_PERCENT)?;
    Some(format!(
        "The machine is busy: for {percent}% of the last minute, the server had work and no CPU"
    ))
}

pub(super) fn busy(view: &CheckInput<'_, '_>) -> Option<String> {
    let percent = view.percent(|counters| counters.busy_us, BUSY_PERCENT)?;
    Some(format!(
        "The event loop was busy for {percent}% of the last minute"
    ))
}

/// Holds for a minute after a connection was rejected, and above 90% of `maxclients`.
pub(super) fn connections_refused(view: &CheckInput<'_, '_>) -> Option<String> {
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

pub(super) fn clients_ended(view: &CheckInput<'_, '_>) -> Option<String> {
    let count = view.growth(|counters| counters.ended_clients)?;
    Some(format!(
        "{count} clients were disconnected in the last minute, because all together use more than maxmemory-clients"
    ))
}

/// Holds while a replica is in a full resync, or has been silent for too long.
pub(super) fn replica_behind(view: &CheckInput<'_, '_>) -> Option<String> {
    let ctx = view.ctx;
    let now = view.ctx.now.monotonic;

    let mut problems = Vec::new();
    let replicas = ctx.server.replication.replicas().servers();
    for replica in replicas.filter(|replica| !replica.is_backup_client()) {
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

pub(super) fn certificate_expires(view: &CheckInput<'_, '_>) -> Option<String> {
    let left = view.certificate?.checked_sub(view.ctx.now.unix_secs());
    match left {
        None => Some("A certificate for TLS has expired".to_owned()),
        Some(secs) if secs < RENEWAL_SECS => {
            let days = counted(secs / (24 * 3600), "day", "days");
            Some(format!("A certificate for TLS expires in {days}"))
        }
        Some(_) => None,
    }
}

pub(super) fn certificates_refused(view: &CheckInput<'_, '_>) -> Option<String> {
    let text = "The new files for TLS were refused, so the old certificates stay in use";
    view.has_refused_certificates.then(|| text.to_owned())
}

/// A warning about the slow log entries of the last minute. `None` if the machine is overloaded: then any command
/// may be slow, because it waits for a CPU core.
pub(super) fn slow_commands(view: &CheckInput<'_, '_>) -> Option<String> {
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
        let commands = counted(count, "slow command", "slow commands");
        format!("{commands} in the last minute, the slowest took {millis} ms")
    })
}
