//! Cluster mode: this server as a node of a cluster.
//!
//! Shape: the bus is a machine inside the engine. It gets the events of the connections between nodes, and its iteration
//! ends before the replies of this iteration are sent. When the bus has a new view of the cluster, the engine applies it:
//! it changes its role, holds back writes for a replica that takes over, and redirects clients.
//!
//! Invariants (decision 0018):
//! - A node saves its state to `nodes.conf` before it sends a message or reply that depends on it. The exceptions are
//!   INFO, and what other nodes announce about themselves, because they repeat it. While another thread writes the
//!   file, replies to CLUSTER commands wait, and the engine serves all other clients.
//! - `nodes.conf` is locked, so a second process cannot run as the same node.
//! - A linearizable shard elects its own primary, and the roles on the bus follow that election (decision 0038). The
//!   elected node takes only slots that are known to belong to its shard.
//! - A linearizable shard never serves a slot that its slot record marks as closed, and deletes a slot's keys only if
//!   the record allows it.
//! - A search, or a time series query by label, either covers every hash slot exactly once or fails. All shards in a
//!   search use the same index definition (decision 0029).
//! - A node with `masterauth` sends nothing to an address that it learned from the bus until the node at that address
//!   has proved that it knows the password. This check is skipped if the address is trusted or the bus uses TLS
//!   (decision 0031). With a password, a new node must give the same proof before it joins.

mod admission;
pub(crate) mod commands;
mod fanout;
pub(crate) mod info;
mod redirect;
pub(crate) mod shards;
mod slot_cleanup;
pub(crate) mod slot_migration;
mod trim_stats;

pub(crate) use commands::{
    NO_MIGRATION_WITH_REDIS, SlotStates, await_cluster, cluster_state, follow_snapshot,
};
pub(crate) use fanout::{FanoutQueue, Fanouts};
pub(crate) use redirect::client_side;
#[cfg(feature = "cdc")]
pub(crate) use slot_migration::jobs::settled_slots;
pub(crate) use slot_migration::state::SlotMigrations;
pub(crate) use trim_stats::migration_fields;

use crate::client::WritePause;
use crate::ctx::ServerCtx;
use crate::outbound::ConnectionEvent;
use crate::pubsub::{Publication, Topic, deliver_forwarded};
use crate::replication::roles::{self, Relation, Target};
use crate::replication::{DataLossPolicy, primary_in_cluster};
use crate::server_state::ServerState;
use crate::shutdown::shut_down_now;
use crate::{AT_ONCE, NEVER};
use admission::{Admissions, may_need_proof};
use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, Leadership, NodeId, PublishedText, ReplicationStatus};
use dovetail_config::{Apply, Changes, SetError, ShutdownOptions};
use dovetail_seam::log_event;
use dovetail_seam::machine::{ConnectTicket, Machine as _};
use dovetail_seam::poller::Event;
use slot_cleanup::{SlotCleanup, continue_slot_flush, next_slot_flush};
use slot_migration::export::Exports;
use slot_migration::handover::Handovers;
use slot_migration::import::Imports;
use slot_migration::requests::SlotRequests;
use slot_migration::{fail_overtaken_imports, show_adopted_slots};
use std::rc::Rc;

/// This server as a node of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Node {
    /// The view of the cluster that the engine has applied last. `None` until the dataset is loaded.
    view: Option<Rc<ClusterView>>,
    /// The primary of this node, if this node is a replica.
    primary: Option<NodeId>,
    admissions: Admissions,
    exports: Exports,
    imports: Imports,
    requests: SlotRequests,
    handovers: Handovers,
    /// When the timers of the migrations are checked next.
    next_tick: Micros,
    slot_cleanup: SlotCleanup,
}

impl Node {
    /// Deletes some keys of the slots that this node has lost, and of a slot that CLUSTER FLUSHSLOT empties.
    pub(crate) fn delete_keys(&mut self, server: &mut ServerState) {
        let is_view_current = !self.has_new_view(server);
        self.slot_cleanup.delete_lost_keys(server, is_view_current);
        if next_slot_flush(&server.migrations, &server.clients) != NEVER {
            continue_slot_flush(server);
            self.hold_slots(server);
        }
    }

    /// When [`Self::delete_keys`] must run next.
    pub(crate) fn next_deletion(&self, server: &ServerState) -> Micros {
        let is_view_current = !self.has_new_view(server);
        self.slot_cleanup
            .due(server, is_view_current)
            .min(next_slot_flush(&server.migrations, &server.clients))
    }

    /// Lets the cluster bus do its work at the end of an iteration.
    pub(crate) fn run_bus(&mut self, server: &mut ServerState) {
        note_offset_for_takeover(server);
        if let Some(why) = self.tick_bus(server) {
            end_without_bus(server, why, ShutdownOptions::default());
        }
    }

    /// Like [`Self::run_bus`], while a script is suspended. It has made only some of its changes, so the stream has no final
    /// offset yet, and the data must not be saved.
    pub(crate) fn run_bus_during_script(&mut self, server: &mut ServerState) {
        if let Some(why) = self.tick_bus(server) {
            let options = ShutdownOptions {
                nosave: true,
                ..ShutdownOptions::default()
            };
            end_without_bus(server, why, options);
        }
    }

    /// Runs the bus. Returns the reason if it has just failed.
    fn tick_bus(&mut self, server: &mut ServerState) -> Option<String> {
        self.admissions.tick(server);
        let status = replication_status(server, self.primary, &self.handovers);
        let bus = server.cluster.as_mut()?;
        bus.set_replication(status);

        let saved = bus.saved_version();
        bus.end_iteration(server.now, &mut server.out);
        if bus.saved_version() != saved {
            // Slot migrations may have been waiting for `nodes.conf` to be saved.
            self.next_tick = AT_ONCE;
        }
        if let Some(until) = bus.take_claim() {
            server.replication.claim_election_until(until);
        }
        bus.failure()
            .filter(|_| server.shutdown.failure().is_none())
    }

    /// Handles an event of the connection to a node that wants to join.
    pub(crate) fn on_admission_event(
        &mut self,
        server: &mut ServerState,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        self.admissions.on_event(server, ticket, event);
    }

    /// When a view of the cluster must be applied next: at once if there is a new one, otherwise
    /// never.
    pub(crate) fn next_view(&self, server: &ServerState) -> Micros {
        if self.has_new_view(server) {
            AT_ONCE
        } else {
            NEVER
        }
    }

    /// Whether the bus has a view that the engine can apply now. None is applied while a dataset is
    /// loading.
    fn has_new_view(&self, server: &ServerState) -> bool {
        let Some(bus) = server.cluster.as_deref() else {
            return false;
        };
        let is_newest = |view: &ClusterView| std::ptr::eq(view, bus.present_view());
        !server.is_loading() && !self.view.as_deref().is_some_and(is_newest)
    }

    /// Reacts to what the cluster bus has learned: delivers the Pub/Sub messages from other nodes,
    /// and applies the newest view of the cluster (its nodes, their roles and their slots).
    pub(crate) fn follow_cluster(&mut self, server: &mut ServerState) {
        let Some(bus) = &mut server.cluster else {
            return;
        };
        let messages = bus.take_texts();
        let view = bus.view();
        for message in messages {
            deliver_remote_message(server, message);
        }

        // These do not depend on a new view. A linearizable shard replicates a record of the slots
        // that it has given away and taken, and the keys of an imported slot become visible as soon
        // as `nodes.conf` has the takeover.
        self.handovers.follow_record(server);
        show_adopted_slots(server, &view);

        if self.has_new_view(server) {
            self.apply_view(server, &view);
        } else {
            // Delete the keys of interrupted migrations whose slots the owner has claimed again.
            self.slot_cleanup.release_superseded(server);
        }
    }

    /// Adapts this server to a new `view` of the cluster: its role, its slot migrations, and the
    /// keys of the slots that it has lost.
    fn apply_view(&mut self, server: &mut ServerState, view: &Rc<ClusterView>) {
        let previous = self.view.replace(Rc::clone(view));
        let previous = previous.as_deref();
        if let Some(previous) = previous {
            // A shard that has received its first slot from this node needs the modules' state too.
            server.fanouts.new_owners.extend(new_shards(previous, view));

            let owner = |view: &ClusterView, slot| view.owner(slot).map(|node| node.id);
            let has_moved = |slot| owner(previous, slot) != owner(view, slot);
            server.stats.reset_slot_usages(&has_moved);
        }

        self.follow_slot_owners(server);
        self.follow_role(server, previous, view);
        server.replication.wake_election();
        server.set_write_pause(WritePause::Takeover, view.must_pause_writes);

        fail_overtaken_imports(server, view);
        if previous.is_none() {
            // This is the first view since the start. The target of an interrupted export may have
            // taken the slots meanwhile.
            self.exports.restore_grants(server, view);
        }
        self.slot_cleanup.leave_slots(server, previous, view);

        // The record of a linearizable shard must be applied again after a change of the role.
        self.handovers.follow_record(server);
        self.handovers.compare_with_bus(server);
    }

    /// Gives this server the role that the view shows: a primary, or the replica of another node.
    fn follow_role(
        &mut self,
        server: &mut ServerState,
        before: Option<&ClusterView>,
        view: &ClusterView,
    ) {
        let wanted_primary = primary_in_cluster(server);
        // For the cluster, a node that only catches up is a primary.
        let current = server.replication.lasting_primary();
        let primary_id = view.me().primary;
        let is_same_node = self.primary.is_none() || self.primary == primary_id;

        // Return if the role does not change.
        let line = match (&wanted_primary, current) {
            (Some((host, port)), Some(current)) if is_same_node && current.is_at(host, *port) => {
                self.primary = primary_id;
                return;
            }
            (Some((host, port)), _) => {
                let host = String::from_utf8_lossy(host.as_bytes());
                format!("The cluster makes this node a replica of {host}:{port}")
            }
            // The address of the primary is not known yet.
            (None, _) if primary_id.is_some() => return,
            (None, None) => return,
            (None, Some(_)) => "The cluster makes this node a primary".to_owned(),
        };

        server.host.log(log_event::ROLE_CHANGED, &line);
        // The same node at another address.
        let has_moved = self.primary == primary_id;
        self.primary = primary_id;
        if !has_moved && primary_id.is_some() {
            server.migrations.leave_imports(server.now.unix_ms());
        }

        let Some(address) = wanted_primary else {
            return roles::change(server, Target::Primary);
        };
        let policy = if has_moved {
            // A primary with a new address may have restarted and lost data.
            DataLossPolicy::Nothing
        } else if stays_in_linearizable_shard(server, before, view) {
            // After a failover, the new primary may need the data of this node.
            DataLossPolicy::LastWrites
        } else {
            DataLossPolicy::Everything
        };
        let relation = if has_moved {
            Relation::Same
        } else if before.is_some_and(|before| follows_former_sibling(before, view)) {
            Relation::Successor
        } else {
            Relation::Unknown
        };
        roles::change(server, Target::Replica(address, policy, relation));
    }
}

/// Whether this node's primary in `view` followed the same primary as this node `before`.
fn follows_former_sibling(before: &ClusterView, view: &ClusterView) -> bool {
    let mut nodes = before.nodes.iter();
    nodes.any(|node| Some(node.id) == view.me().primary && node.primary == before.me().primary)
}

/// Whether this node has data of a linearizable shard, and its primary in `view` is elected by that shard, or has some of
/// the slots that the shard had `before`.
fn stays_in_linearizable_shard(
    server: &ServerState,
    before: Option<&ClusterView>,
    view: &ClusterView,
) -> bool {
    let keeps_slots = |before: &ClusterView| {
        let common = before.slots_of_shard().common(view.slots_of_shard());
        !common.is_empty()
    };
    let is_elected =
        view.me().primary.map(Leadership::Elected) == Some(server.replication.leadership());
    server.replication.marker().is_some() && (is_elected || before.is_some_and(keeps_slots))
}

/// The nodes that had no slot `before`, and now have one that this node has sent them key by key. Ordered by id.
fn new_shards(before: &ClusterView, view: &ClusterView) -> Vec<NodeId> {
    let is_shard = |view: &ClusterView, id| view.owners().any(|(node, _)| node.id == id);
    let mut shards = Vec::new();
    for &id in before.migrating.values() {
        if let Err(at) = shards.binary_search(&id)
            && is_shard(view, id)
            && !is_shard(before, id)
        {
            shards.insert(at, id);
        }
    }
    shards
}

/// When the cluster bus must run next.
pub(crate) fn next_bus_tick(server: &ServerState) -> Micros {
    server.cluster.as_ref().map_or(NEVER, |bus| bus.next_tick())
}

/// Whether an event concerns a connection between nodes.
#[inline]
pub(crate) fn is_for_bus(server: &ServerState, event: &Event<'_>) -> bool {
    let Some(bus) = &server.cluster else {
        return false;
    };
    match event {
        Event::Accepted { listener, .. } | Event::AcceptFailed { listener, .. } => {
            listener.purpose.is_for_nodes()
        }
        Event::Received { conn, .. }
        | Event::Filling { conn }
        | Event::Filled { conn, .. }
        | Event::EndOfInput { conn }
        | Event::Stalled { conn, .. }
        | Event::Drained { conn }
        | Event::OutputLost { conn }
        | Event::Closed { conn, .. }
        | Event::Connected { conn, .. } => {
            server.clients.get(*conn).is_none() && bus.has_connection(*conn)
        }
        Event::Woken => false,
    }
}

/// Gives the bus an event of a connection between nodes.
pub(crate) fn pass_to_bus(server: &mut ServerState, event: Event<'_>) {
    if let Some(bus) = &mut server.cluster {
        // Many commands can change the passwords, and only an event can add a node.
        bus.require_admission(may_need_proof(&server.config, &server.acl));
        bus.on_event(server.now, event, &mut server.out);
    }
}

/// Ends the process, because the bus cannot write `nodes.conf`. Saves the data first, if the configuration asks for
/// that and the disk allows it.
fn end_without_bus(server: &mut ServerState, why: String, options: ShutdownOptions) {
    let options = ShutdownOptions {
        now: true,
        force: true,
        ..options
    };
    shut_down_now(server, options);
    server.shutdown.fail(why);
}

/// Once writes are paused for a takeover and nothing more can enter the stream, its end is the offset that the replica must reach.
fn note_offset_for_takeover(server: &mut ServerState) {
    let is_complete = !server.clients.has_write_pause(WritePause::Migration)
        && !server.replication.has_commands_for_replicas();
    if server.clients.has_write_pause(WritePause::Takeover) && is_complete {
        server.replication.set_final_offset();
    }
}

/// The replication state of this node, which the bus reports to the other nodes.
fn replication_status(
    server: &ServerState,
    primary_id: Option<NodeId>,
    handovers: &Handovers,
) -> ReplicationStatus {
    let is_loading = server.is_loading_any();
    let replication = &server.replication;
    let primary = replication.primary();
    let last_contact = primary.and_then(|primary| primary.last_contact(server.now.monotonic));

    ReplicationStatus {
        // A primary that has lost data reports offset 0, so that any replica can take over.
        offset: if replication.steps_down() {
            0
        } else {
            replication.backlog().end()
        },
        last_contact,
        synced_with: primary_id.filter(|_| last_contact.is_some()),
        is_loading,
        has_keys: !is_loading && server.keyspace.filled().next().is_some(),
        may_lack_data: replication.may_lack_data(),
        is_linearizable: replication.is_linearizable(),
        is_provisional: handovers.is_provisional(replication),
        leadership: replication.leadership(),
        // With an open grant, a migration's target may take slots to which the promoted replica
        // would accept writes. So the takeover waits.
        has_paused_writes: server.clients.has_write_pause(WritePause::Takeover)
            && replication.final_offset().is_some()
            && (replication.steps_down() || !server.migrations.has_open_grant()),
    }
}

/// Delivers a message that another node has published to the subscribers on this node.
fn deliver_remote_message(server: &mut ServerState, text: PublishedText) {
    let topic = if text.is_sharded {
        Topic::Shard
    } else {
        Topic::Channel
    };
    let publication = Publication {
        topic,
        channel: text.channel.into(),
        message: text.message.into(),
    };
    deliver_forwarded(&mut server.ctx(), &publication);
}

/// Applies CONFIG SET to the bus. The reply waits until `nodes.conf` has the change.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    if changes.affect(Apply::ClusterBus) {
        await_cluster(ctx);
        if let Some(bus) = &mut ctx.server.cluster {
            bus.configure(ctx.config);
        }
    }
    Ok(())
}
