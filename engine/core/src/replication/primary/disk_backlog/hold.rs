//! Postpones AOF rewrites while a full resync needs the files that they would replace.
//!
//! Shape: the changes made during a full resync wait in memory until they reach `client-output-buffer-limit`. From then on,
//! only the AOF has them, and the replica catches up from there once it has loaded its snapshot. A seed needs the hold from the
//! start, because its files belong to the AOF's checkpoint.
//!
//! Invariant: a slow replica cannot make the AOF grow without a limit. See [`AofHold::end_offset`].

use crate::replication::primary::replicas::{Replica, Stage};
use crate::replication::primary::resync::replica_name;
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::log_event;

/// How long rewrites wait for a replica that has lost its connection. It tries to reconnect at least every eight seconds.
const RETURN_TIME: Micros = Micros::from_secs(60);

/// The limits of the time for which rewrites are postponed.
#[derive(Clone, Copy, Debug)]
pub(in crate::replication) struct AofHold {
    /// When the stream passes this offset, replaying it has become more work than another full resync.
    end_offset: u64,
    /// A replica that has lost its connection can come back until then.
    awaited_until: Micros,
}

/// Whether the changes that this server makes from now on can be read from its AOF.
fn has_disk_backlog(server: &ServerState) -> bool {
    server.persistence.keeps_aof()
        && server.config.replication.repl_backlog_disk_size > 0
        && server.replication.describes_stream()
}

/// The [`AofHold::end_offset`] for a snapshot at `offset`.
fn end_offset(server: &mut ServerState, offset: u64) -> u64 {
    let tier = server.keyspace.tier();
    let cold_bytes = tier.map_or(0, |tier| tier.sizes().live_bytes + tier.sizes().saved_bytes);
    let dataset_bytes = server.used_memory() + cold_bytes;
    offset.saturating_add(dataset_bytes.max(server.config.replication.repl_backlog_disk_size))
}

/// Whether the AOF can supply the changes after a snapshot at `offset`.
pub(in crate::replication) fn can_use_aof(server: &mut ServerState, offset: u64) -> bool {
    has_disk_backlog(server) && server.replication.backlog.end() <= end_offset(server, offset)
}

/// Begins to postpone rewrites for a snapshot at `offset`.
pub(in crate::replication) fn hold_aof(server: &mut ServerState, offset: u64) {
    let earlier_end = (server.replication.aof_hold).map_or(0, |hold| hold.end_offset);
    server.replication.aof_hold = Some(AofHold {
        end_offset: end_offset(server, offset).max(earlier_end),
        awaited_until: Micros(0),
    });
    server.persistence.hold_aof(true);
}

/// Frees the changes that wait in memory for the client `id`, if it is a replica that can get them from the AOF instead.
/// Returns whether it is.
pub(crate) fn leave_changes_to_aof(server: &mut ServerState, id: ConnId) -> bool {
    // A replica that is online may have been sent a part of a published message, whose rest the AOF does not have. It
    // reconnects instead. A replication log needs all messages.
    let row = server.replication.replicas.get_mut(id);
    let row = row.filter(|row| row.stage != Stage::Online && !id.is_link());
    let Some(mut resync) = row.and_then(|row| row.full_resync) else {
        return false;
    };
    if !can_use_aof(server, resync.offset) {
        return false;
    }

    resync.uses_aof = true;
    let mut is_seeded = false;
    if let Some(row) = server.replication.replicas.get_mut(id) {
        row.full_resync = Some(resync);
        is_seeded = row.seed_format.is_some();
    }
    // Each RDB snapshot has a later offset, so a replica that keeps failing would extend the hold forever. A new seed comes
    // with a rewrite.
    if is_seeded || server.replication.aof_hold.is_none() {
        hold_aof(server, resync.offset);
    }

    let line = format!(
        "The writes during the full resync of replica {} have reached client-output-buffer-limit or filled the memory, \
         so it will get them from the AOF",
        replica_name(server, id)
    );
    server.host.log(log_event::REPLICA_FULL_RESYNC, &line);
    true
}

/// Gives the replica `id`, whose connection has ended, [`RETURN_TIME`] to come back for the files that it has needed.
pub(in crate::replication) fn await_return(server: &mut ServerState, id: ConnId) {
    let deadline = server.now.monotonic.plus(RETURN_TIME);
    let row = server.replication.replicas.get_mut(id);
    if row.is_some_and(|row| row.needs_aof())
        && let Some(hold) = &mut server.replication.aof_hold
    {
        hold.awaited_until = deadline;
    }
}

/// Whether rewrites are postponed for a replica that is connected.
pub(in crate::replication) fn is_held_for_replica(server: &ServerState) -> bool {
    let replication = &server.replication;
    replication.aof_hold.is_some() && replication.replicas.iter().any(Replica::needs_aof)
}

/// Lets rewrites begin again if the hold is over.
#[cold]
pub(super) fn release_if_over(server: &mut ServerState) {
    let is_needed = is_held_for_replica(server);
    let replication = &mut server.replication;
    let Some(hold) = &mut replication.aof_hold else {
        return;
    };
    if is_needed {
        hold.awaited_until = Micros(0);
    }

    let continues = if replication.backlog.end() <= hold.end_offset {
        is_needed || server.now.monotonic < hold.awaited_until
    } else {
        // The output limit ends a seed whose changes wait in memory.
        let mut replicas = replication.replicas.iter();
        replicas.any(|row| row.needs_aof() && row.needed_offset().is_some())
    };
    if !continues {
        replication.aof_hold = None;
        server.persistence.hold_aof(false);
    }
}
