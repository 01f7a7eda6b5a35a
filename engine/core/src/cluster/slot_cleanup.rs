//! Slot cleanup: updates the `SlotTable` for each new view, and deletes the keys of hash slots that belong to other nodes.

use super::redirect::{end_shard_subscriptions, redirect_blocked_clients};
use super::slot_migration::handover::may_delete;
use super::slot_migration::jobs::{TICK, hide_arriving_keys};
use super::slot_migration::table::SlotEvent;
use crate::blocking::finish_blocked_command;
use crate::client::Clients;
use crate::cluster::SlotMigrations;
use crate::dispatch::flush_propagation;
use crate::pubsub::{Topic, pass_on_changes};
use crate::replication::roles::close_unconfirmed_writers;
use crate::server_state::{Pace, ServerState, TimeSlice};
use crate::stats::Job;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{DbIndex, Micros};
use dovetail_cluster::{ClusterView, SLOTS, SlotChange, SlotSet};
use dovetail_command::ctx::BlockedOn;
use dovetail_seam::log_event;

/// Keys that are deleted between two readings of the monotonic clock.
const BATCH_KEYS: usize = 64;

/// Deletes the keys that this node still stores in hash slots of other nodes.
#[derive(Debug, Default)]
pub(super) struct SlotCleanup {
    pace: Pace,
    /// When this node became a primary. Keys left by an interrupted slot migration may be the only copies, so they
    /// are kept until the slots' owner announces its ownership after this time.
    orphaned_since: Micros,
    /// When to check next whether the keys kept from interrupted migrations can be deleted, because their slots' owner
    /// has them.
    next_check: Micros,
}

impl SlotCleanup {
    /// Applies a new view, in which this node may have lost slots or the cluster may be down. `before` is the
    /// previous view, if there was one since the start.
    pub(super) fn leave_slots(
        &mut self,
        server: &mut ServerState,
        before: Option<&ClusterView>,
        view: &ClusterView,
    ) {
        if server.pubsub.count(Topic::Shard) > 0 {
            end_shard_subscriptions(server);
        }
        release_orphaned(server, view);

        let lost_by = |slots: fn(&ClusterView) -> &SlotSet| {
            before.map_or_else(SlotSet::default, |before| {
                slots(before).without(slots(view))
            })
        };
        // At the start, this node was neither.
        let was_primary = before.is_some_and(|before| before.me().primary.is_none());
        let was_replica = before.is_some_and(|before| before.me().primary.is_some());
        // A primary that has become a replica still has the keys of its slots, but does not serve them.
        let is_unserved = !lost_by(ClusterView::slots_of_me).is_empty();
        if was_primary && (is_unserved || !view.is_ok) {
            redirect_blocked_clients(server);
        }

        if server.replication.is_linearizable() {
            // The slot record says which keys belong to other nodes. But the view may have ended an import.
            hide_arriving_keys(server);
            return;
        }

        let is_primary = view.me().primary.is_none();
        if is_primary && loses_writes(server, &lost_by(ClusterView::slots_of_me)) {
            close_unconfirmed_writers(&mut server.clients);
        }

        // Schedule the deletion of keys in slots that this shard has lost to a known owner.
        let has_same_primary =
            before.is_some_and(|before| before.me().primary == view.me().primary);
        if is_primary || has_same_primary {
            let lost = lost_by(ClusterView::slots_of_shard);
            let lost = lost.iter().filter(|slot| view.owner(*slot).is_some());
            server.migrations.slots.apply(SlotEvent::Lost, lost);
        }

        empty_returning_slots(server, was_replica, view);
        let is_new_primary = is_primary && !was_primary;
        if is_new_primary {
            self.orphaned_since = server.now.monotonic;
            note_interrupted_migrations(server, view, before.is_none());
        }
        hide_arriving_keys(server);
        if is_new_primary {
            keep_foreign_keys(server, view);
        }
    }

    /// Deletes the keys kept from interrupted migrations (orphaned slots) once the owner has claimed their slots again.
    /// Such a claim proves that the owner has the keys: an owner stops claiming a slot before it deletes the keys.
    pub(super) fn release_superseded(&mut self, server: &mut ServerState) {
        let orphaned = server.migrations.slots.orphaned();
        if orphaned.is_empty() || is_replica_node(server) || self.next_check > server.now.monotonic
        {
            return;
        }
        let Some(bus) = server.cluster.as_deref() else {
            return;
        };
        self.next_check = server.now.monotonic.plus(TICK);
        let claimed = bus.claimed_since(orphaned, self.orphaned_since);
        if server
            .migrations
            .slots
            .apply(SlotEvent::Superseded, claimed.iter())
        {
            hide_arriving_keys(server);
        }
    }

    /// When to delete the next keys of slots that this node no longer owns. Not before `nodes.conf` is saved: after
    /// a restart, this node must know that it has lost the slots.
    pub(super) fn due(&self, server: &ServerState, is_view_current: bool) -> Micros {
        if server.migrations.slots.emptying().is_empty()
            || is_replica_node(server)
            // The view is out of date, so this node may own some of these slots again.
            || !is_view_current
            || server.clients.are_writes_paused()
            || !server.is_cluster_settled()
        {
            NEVER
        } else {
            self.pace.next()
        }
    }

    /// Deletes some keys of the slots that this node no longer owns, if a deletion is due.
    pub(super) fn delete_lost_keys(&mut self, server: &mut ServerState, is_view_current: bool) {
        let slots = &server.migrations.slots;
        let has_foreign_keys = !slots.emptying().is_empty() || !slots.orphaned().is_empty();
        if slots.emptying().is_empty() {
            server.migrations.trims.cancel();
        }
        if has_foreign_keys && is_replica_node(server) {
            return forget_emptied_slots(server);
        }
        if self.due(server, is_view_current) > server.now.monotonic {
            return;
        }
        let mut slice = TimeSlice::begin(server, Job::SlotDeletion);
        delete_some_lost_keys(server, &mut slice);
        let taken = slice.finish(server);
        self.pace.rest(server.now, taken);
    }
}

/// Deletes the old keys of slots that this node gets back, before new keys arrive. A replica, even one that was just
/// promoted, skips this: its primary has sent it the deletions.
fn empty_returning_slots(server: &mut ServerState, was_replica: bool, view: &ClusterView) {
    let waiting = server.migrations.slots.emptying().iter();
    let returning = |slot: &u16| view.is_in_my_shard(*slot) || view.importing.contains_key(slot);
    let returning: Vec<u16> = waiting.filter(returning).collect();
    if returning.is_empty() {
        return;
    }
    let has_deletions = was_replica || view.me().primary.is_some();
    for slot in returning {
        if has_deletions {
            server.migrations.slots.apply(SlotEvent::Emptied, [slot]);
        } else {
            empty_slot_now(server, slot);
        }
    }
    // Pass these deletions to the AOF and the replicas now: this iteration's other changes were passed on already.
    flush_propagation(&mut server.ctx());
    hide_arriving_keys(server);
}

/// Whether replies that wait for replicas may confirm writes to the `lost` slots, whose new owner has not got the keys from this node.
fn loses_writes(server: &ServerState, lost: &SlotSet) -> bool {
    let exports = server.migrations.iter().filter(|job| job.has_handed_over());
    let is_exported = |slot| exports.clone().any(|job| job.slots.has(slot));
    server.replication.waits_for_acks()
        && lost
            .iter()
            .any(|slot| server.has_keys_in(slot) && !is_exported(slot))
}

/// If old keys of `slot` still wait for deletion, deletes them all at once, because new keys are about to arrive.
pub(super) fn empty_slot_now(server: &mut ServerState, slot: u16) {
    let was_waiting = server.migrations.slots.apply(SlotEvent::Emptied, [slot]);
    if was_waiting && server.has_keys_in(slot) && may_delete(server, slot) {
        delete_foreign_slot(server, slot, usize::MAX);
    }
}

/// Finds the keys of interrupted migrations after a start or a promotion. `nodes.conf` tells which slots hold only copies
/// of another node's keys.
///
/// After a start the copies are deleted, because this node would know if it had taken the slots over. A promoted
/// replica may not know yet that its former primary took them over: then it has the only copies. So it keeps them
/// (the slots are *orphaned*) until the owner shows that it has the keys.
fn note_interrupted_migrations(server: &mut ServerState, view: &ClusterView, is_start: bool) {
    let Some(bus) = server.cluster.as_deref() else {
        return;
    };
    // Leave out the slots whose keys already wait for deletion.
    let copied = bus
        .copied_slots()
        .without(server.migrations.slots.emptying());
    let copied = copied.iter();
    let copied = copied.filter(|slot| !view.is_mine(*slot) && view.owner(*slot).is_some());
    let copied: SlotSet = copied.filter(|slot| server.has_keys_in(*slot)).collect();

    if copied.is_empty() {
        return;
    }

    let (plan, event) = if is_start {
        ("deletes", SlotEvent::Lost)
    } else {
        ("does not show", SlotEvent::Interrupted)
    };
    let line = format!(
        "A move of {} hash slots was interrupted. This node {plan} its copies of their keys, which belong to other \
             nodes",
        copied.len()
    );
    server.host.log(log_event::FOREIGN_KEYS, &line);
    server.migrations.slots.apply(event, copied.iter());
}

/// Resolves orphaned slots (keys kept from an interrupted migration). If this node or its primary owns such a slot now,
/// its keys become visible. If SETSLOT IMPORTING names it, they are deleted: the owner sends them again.
fn release_orphaned(server: &mut ServerState, view: &ClusterView) {
    let slots = &mut server.migrations.slots;
    let orphaned = slots.orphaned().clone();
    slots.apply(SlotEvent::Superseded, view.importing.keys().copied());
    let owned = orphaned.iter().filter(|slot| view.is_in_my_shard(*slot));
    if slots.apply(SlotEvent::Owned, owned) {
        hide_arriving_keys(server);
    }
}

/// Keeps the keys that this node has in other nodes' slots after a start or a promotion, and marks those slots as
/// importing, as Redis does. The keys may exist nowhere else: a migration was interrupted, or the dataset is older than
/// the cluster. Operators see the mark in CLUSTER NODES, and `redis-cli --cluster fix` finishes the migration.
fn keep_foreign_keys(server: &mut ServerState, view: &ClusterView) {
    let is_kept =
        |slot: &u16| !server.migrations.slots.is_foreign(*slot) && server.has_keys_in(*slot);
    let foreign = (0..SLOTS).filter(|slot| !view.is_mine(*slot) && is_kept(slot));
    let foreign = foreign.filter(|slot| !view.importing.contains_key(slot));
    let foreign: Vec<_> = foreign
        .filter_map(|slot| Some((slot, view.owner(slot)?.id)))
        .collect();

    if foreign.is_empty() {
        return;
    }
    let Some(bus) = server.cluster.as_deref_mut() else {
        return;
    };

    let has_keys = true;
    for (slot, owner) in &foreign {
        // Ignore the result: the owner comes from the bus's own view, so the bus knows that node.
        let _ignored = bus.set_slot(*slot, SlotChange::Importing(*owner), has_keys);
    }

    let line = format!(
        "This node has keys in {} hash slots that belong to other nodes. It keeps the keys, and marks the slots as \
         importing. Run 'redis-cli --cluster fix' to move the keys to their owners",
        foreign.len()
    );
    server.host.log(log_event::FOREIGN_KEYS, &line);
}

/// On a replica, stops tracking other nodes' slots once the primary has deleted all their keys. Until then the
/// replica must remember that these keys are only copies, in case it is promoted.
fn forget_emptied_slots(server: &mut ServerState) {
    let is_empty = |slot: &u16| !server.has_keys_in(*slot);
    let slots = &server.migrations.slots;
    let emptying = slots.emptying().iter().take_while(is_empty);
    let emptied: Vec<u16> = emptying
        .chain(slots.orphaned().iter().take_while(is_empty))
        .collect();
    if server.migrations.slots.apply(SlotEvent::Emptied, emptied) {
        hide_arriving_keys(server);
    }
}

/// Deletes some keys of slots that belong to other nodes: this node has given them away, or a migration to it has failed.
fn delete_some_lost_keys(server: &mut ServerState, slice: &mut TimeSlice) {
    server.migrations.trims.begin();

    let slots = server.migrations.slots.emptying().clone();
    for slot in slots.iter() {
        while server.has_keys_in(slot) && may_delete(server, slot) {
            let deleted = delete_foreign_slot(server, slot, BATCH_KEYS);
            server.migrations.trims.count_deleted(deleted);
            if !slice.goes_on_after(deleted as u64) {
                return;
            }
        }
        server.migrations.slots.apply(SlotEvent::Emptied, [slot]);
    }

    server.migrations.trims.complete();
    hide_arriving_keys(server);
}

/// When the next keys of a running CLUSTER FLUSHSLOT must be deleted.
pub(super) fn next_slot_flush(migrations: &SlotMigrations, clients: &Clients) -> Micros {
    if migrations.flushes.is_empty() || clients.are_writes_paused() {
        NEVER
    } else {
        AT_ONCE
    }
}

/// Deletes some keys of a slot for CLUSTER FLUSHSLOT. Writes to the slot wait, so that it is empty when the client
/// gets its reply.
pub(super) fn continue_slot_flush(server: &mut ServerState) {
    if server.replication.is_replica() {
        // The FLUSHSLOT callers already got an error when this node became a replica.
        server.migrations.flushes.clear();
    }

    let Some(slot) = server.migrations.flushes.front().copied() else {
        return;
    };

    let mut slice = TimeSlice::begin(server, Job::SlotDeletion);
    while delete_slot(server, slot, BATCH_KEYS) > 0 && slice.goes_on_after(BATCH_KEYS as u64) {}
    slice.finish(server);
    if server.has_keys_in(slot) {
        return;
    }

    server.migrations.flushes.pop_front();
    let end = server.propagation.last_record_end();
    let flush = BlockedOn::SlotFlush { slot };
    for conn in server.blocked.waiting_for(&|on| *on == flush) {
        finish_blocked_command(server, conn, Ok(()), Some(end));
    }
}

/// Whether the cluster says that this node is a replica.
fn is_replica_node(server: &ServerState) -> bool {
    let me = server
        .cluster
        .as_deref()
        .and_then(|bus| bus.present_view().nodes.first());
    me.is_some_and(|me| me.primary.is_some())
}

/// Like [`delete_slot`], for keys that live on at another node.
fn delete_foreign_slot(server: &mut ServerState, slot: u16, most: usize) -> usize {
    let propagation = &mut server.propagation;
    server.replication.begin_migrated(propagation, DbIndex(0));
    let deleted = delete_slot(server, slot, most);
    server.replication.end_migrated(&mut server.propagation);
    deleted
}

/// Deletes up to `most` keys of a slot in all databases. Returns how many there were.
fn delete_slot(server: &mut ServerState, slot: u16, most: usize) -> usize {
    let mut deleted = 0;
    for db in (0..).map(DbIndex).take(server.keyspace.count()) {
        deleted += server.keyspace.remove_in_slot(db, slot, most - deleted);
    }
    pass_on_changes(&mut server.ctx());
    deleted
}
