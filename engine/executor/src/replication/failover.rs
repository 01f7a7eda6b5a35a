//! FAILOVER on a primary: it stops writes, waits until a replica has all changes, and then follows that replica.
//!
//! Invariant: while it is unclear whether this server or the target of a failover is the primary, this
//! server accepts no writes.

use crate::NEVER;
use crate::run::as_server;
use crate::world::World;
use dovetail_base::Micros;
use dovetail_config::Text;
use dovetail_connections::WritePause;
use dovetail_context::roles::{self, replica_address};
use dovetail_replication::{Promotion, Replica, Sacrifice};
use dovetail_seam::log_event;

/// How often a failover checks whether all delayed replies have been sent.
const CHECK_PERIOD: Micros = Micros::from_millis(1);

/// Notes the offset at which the stream ends, now that writes are stopped, and asks the replicas once to
/// acknowledge it.
pub(super) fn note_final_offset(world: &mut World) {
    debug_assert!(
        world.clients.are_writes_paused(),
        "the stream has no end while clients write"
    );
    // The offset is not final while a MIGRATE runs, because that will still remove keys.
    let is_first = world.replication.sealed_offset.is_none()
        && !world.clients.has_write_pause(WritePause::Migration);
    if is_first {
        world.replication.sealed_offset = Some(world.replication.backlog.end());
    }
    world.replication.wants_acks = is_first;
}

/// Fails over if a suitable replica has all changes. Aborts, or forces it, if the time is up.
pub(super) fn continue_failover(world: &mut World) {
    let Some(handover) = world.replication.handover.clone() else {
        return;
    };
    let is_late = handover.deadline <= world.now.monotonic;
    let (state, (address, port)) = match (synced_failover_target(world), handover.target) {
        // Send the delayed replies before failing over: a replica has now acknowledged their writes.
        (Some(_), _) if !world.outputs.delayed.is_empty() && !is_late => return,
        (Some(target), _) => ("is synced", target),
        (None, Some(target)) if is_late && handover.is_forced => ("time out exceeded", target),
        (None, _) if is_late => {
            let line = "FAILOVER aborted: no replica has caught up before the timeout";
            world.host.log(log_event::FAILOVER_ABORTED, line);
            return as_server(world, |ctx| ctx.effects().abort_failover = true);
        }
        (None, _) => return,
    };
    let line = format!("Failover target {address}:{port} {state}, failing over.");
    world.host.log(log_event::FAILOVER_STARTED, &line);
    fail_over_to(world, Text::from(address.as_str()), port);
}

/// A replica that has all changes and may become the primary: its address and port.
fn synced_failover_target(world: &World) -> Option<(String, u16)> {
    let handover = world.replication.handover.as_ref()?;
    let offset = world.replication.sealed_offset?;
    let has_all = |row: &&Replica| row.is_follower() && row.acked_offset >= offset;
    let rows = world.replication.replicas.servers().filter(has_all);
    let mut rows = rows.filter_map(|row| Some((replica_address(row, &world.clients)?, row.port)));
    rows.find(|row| handover.target.as_ref().is_none_or(|heir| heir == row))
}

fn fail_over_to(world: &mut World, address: Text, port: u16) {
    world.replication.handover = None;
    as_server(world, |ctx| {
        roles::become_replica_of(ctx, address, port, Sacrifice::Everything)
    });
    debug_assert!(
        world.replication.is_replica(),
        "writes would stay stopped: there is no new primary"
    );
    if let Some(primary) = &mut world.replication.primary {
        primary.promotion = Promotion::Pending;
    }
    world.update_restriction();
}

/// Completes a failover once the target replies as a primary. From now on, this server refuses writes with READONLY.
pub(super) fn end_promotion(world: &mut World) {
    if let Some(primary) = &mut world.replication.primary
        && std::mem::take(&mut primary.promotion) != Promotion::NotNeeded
    {
        world.update_restriction();
        world.ctx().resume_writes(WritePause::Failover);
    }
}

/// Handles the target's refusal to become the primary.
pub(super) fn on_promotion_refused(world: &mut World) {
    match &mut world.replication.primary {
        Some(primary) if primary.promotion == Promotion::Requested => {
            primary.promotion = Promotion::Pending;
        }
        // The target got an earlier request before the connection was lost. It refuses this one because it is the
        // primary already.
        _ => end_promotion(world),
    }
}

/// Handles the loss of the connection to the target of a failover. If the target was not yet asked to become the
/// primary, this server stays the primary.
pub(super) fn on_failover_target_lost(world: &mut World) {
    let timeout = world.repl_timeout();
    let Some(primary) = &mut world.replication.primary else {
        return;
    };
    match primary.promotion {
        // The target cannot be reached: an operator or Sentinel must decide which server is the primary.
        Promotion::Unknown if world.now.monotonic.minus(primary.down_since) > timeout => {
            end_promotion(world);
        }
        Promotion::NotNeeded | Promotion::Unknown => {}
        Promotion::Requested => primary.promotion = Promotion::Unknown,
        Promotion::Pending => as_server(world, |ctx| ctx.effects().abort_failover = true),
    }
}

/// When [`continue_failover`] must run next, if no event comes before.
pub(super) fn next_failover_step(world: &World) -> Micros {
    match &world.replication.handover {
        // Check again soon: the last delayed replies may have been sent since the last check.
        Some(handover) if synced_failover_target(world).is_some() => handover
            .deadline
            .min(world.now.monotonic.plus(CHECK_PERIOD)),
        Some(handover) => handover.deadline,
        None => NEVER,
    }
}
