//! FAILOVER on a primary: it stops writes, waits until a replica has all changes, and then follows that replica.
//!
//! Invariant: while it is unclear whether this server or the target of a failover is the primary, this
//! server accepts no writes.

pub(super) mod command;
pub(crate) mod state;

use super::data_loss::DataLossPolicy;
use super::replicas::Replica;
use super::roles::{self, replica_address};
use crate::NEVER;
use crate::client::{WritePause, resume_writes};
use crate::dispatch::as_server;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_config::Text;
use dovetail_seam::log_event;
use state::Promotion;

/// How often a failover checks whether all delayed replies have been sent.
const CHECK_PERIOD: Micros = Micros::from_millis(1);

/// Notes the offset at which the stream ends, now that writes are stopped, and asks the replicas once to
/// acknowledge it.
pub(super) fn note_final_offset(server: &mut ServerState) {
    debug_assert!(
        server.clients.are_writes_paused(),
        "the stream has no end while clients write"
    );
    // The offset is not final while a MIGRATE runs, because that will still remove keys.
    let is_first = server.replication.sealed_offset.is_none()
        && !server.clients.has_write_pause(WritePause::Migration);
    if is_first {
        server.replication.sealed_offset = Some(server.replication.backlog.end());
    }
    server.replication.wants_acks = is_first;
}

/// Fails over if a suitable replica has all changes. Aborts, or forces it, if the time is up.
pub(super) fn continue_failover(server: &mut ServerState) {
    let Some(pending_failover) = server.replication.pending_failover.clone() else {
        return;
    };
    let is_late = pending_failover.deadline <= server.now.monotonic;
    let (state, (address, port)) = match (synced_failover_target(server), pending_failover.target) {
        // Send the delayed replies before failing over: a replica has now acknowledged their writes.
        (Some(_), _) if !server.outputs.delayed.is_empty() && !is_late => return,
        (Some(target), _) => ("is synced", target),
        (None, Some(target)) if is_late && pending_failover.is_forced => {
            ("time out exceeded", target)
        }
        (None, _) if is_late => {
            let line = "FAILOVER aborted: no replica has caught up before the timeout";
            server.host.log(log_event::FAILOVER_ABORTED, line);
            return as_server(server, |ctx| ctx.server.effects().abort_failover = true);
        }
        (None, _) => return,
    };
    let line = format!("Failover target {address}:{port} {state}, failing over.");
    server.host.log(log_event::FAILOVER_STARTED, &line);
    fail_over_to(server, Text::from(address.as_str()), port);
}

/// A replica that has all changes and may become the primary: its address and port.
fn synced_failover_target(server: &ServerState) -> Option<(String, u16)> {
    let pending_failover = server.replication.pending_failover.as_ref()?;
    let offset = server.replication.sealed_offset?;
    let has_all = |row: &&Replica| row.is_follower() && row.acked_offset >= offset;
    let rows = server.replication.replicas.servers().filter(has_all);
    let mut rows = rows.filter_map(|row| Some((replica_address(row, &server.clients)?, row.port)));
    rows.find(|row| {
        pending_failover
            .target
            .as_ref()
            .is_none_or(|heir| heir == row)
    })
}

fn fail_over_to(server: &mut ServerState, address: Text, port: u16) {
    server.replication.pending_failover = None;
    as_server(server, |ctx| {
        roles::become_replica_of(ctx, address, port, DataLossPolicy::Everything)
    });
    debug_assert!(
        server.replication.is_replica(),
        "writes would stay stopped: there is no new primary"
    );
    if let Some(primary) = &mut server.replication.primary {
        primary.promotion = Promotion::Pending;
    }
    server.update_restriction();
}

/// Completes a failover once the target replies as a primary. From now on, this server refuses writes with READONLY.
pub(super) fn end_promotion(server: &mut ServerState) {
    if let Some(primary) = &mut server.replication.primary
        && std::mem::take(&mut primary.promotion) != Promotion::NotNeeded
    {
        server.update_restriction();
        resume_writes(&mut server.ctx(), WritePause::Failover);
    }
}

/// Handles the target's refusal to become the primary.
pub(super) fn on_promotion_refused(server: &mut ServerState) {
    match &mut server.replication.primary {
        Some(primary) if primary.promotion == Promotion::Requested => {
            primary.promotion = Promotion::Pending;
        }
        // The target got an earlier request before the connection was lost. It refuses this one because it is the
        // primary already.
        _ => end_promotion(server),
    }
}

/// Handles the loss of the connection to the target of a failover. If the target was not yet asked to become the
/// primary, this server stays the primary.
pub(super) fn on_failover_target_lost(server: &mut ServerState) {
    let timeout = server.repl_timeout();
    let Some(primary) = &mut server.replication.primary else {
        return;
    };
    match primary.promotion {
        // The target cannot be reached: an operator or Sentinel must decide which server is the primary.
        Promotion::Unknown if server.now.monotonic.minus(primary.down_since) > timeout => {
            end_promotion(server);
        }
        Promotion::NotNeeded | Promotion::Unknown => {}
        Promotion::Requested => primary.promotion = Promotion::Unknown,
        Promotion::Pending => as_server(server, |ctx| ctx.server.effects().abort_failover = true),
    }
}

/// When [`continue_failover`] must run next, if no event comes before.
pub(super) fn next_failover_step(server: &ServerState) -> Micros {
    match &server.replication.pending_failover {
        // Check again soon: the last delayed replies may have been sent since the last check.
        Some(pending_failover) if synced_failover_target(server).is_some() => pending_failover
            .deadline
            .min(server.now.monotonic.plus(CHECK_PERIOD)),
        Some(pending_failover) => pending_failover.deadline,
        None => NEVER,
    }
}
