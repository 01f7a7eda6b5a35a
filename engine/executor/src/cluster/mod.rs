//! This server as a node of a cluster.
//!
//! Shape: the bus is a machine inside the engine. It gets the events of the connections between nodes, and its turn
//! ends before the replies of this turn are sent. When the bus has a new view of the cluster, the engine applies it:
//! it changes its role, holds back writes for a replica that takes over, and redirects clients.
//! Invariant: only INFO can show cluster state that `nodes.conf` does not have yet. The exception is what other
//! nodes announce about themselves, because they repeat it. While another thread writes the file, replies to CLUSTER
//! commands wait, and the engine serves all other clients.

mod inquiries;
mod leftovers;
mod moves;
mod redirect;

pub(crate) use inquiries::Inquiries;
pub(crate) use moves::on_slot_source_closed;

use crate::messages::deliver;
use crate::replication::{execute_received, primary_in_cluster};
use crate::run::as_server;
use crate::shutdown::shut_down_now;
use crate::world::{Shutdown, World};
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, NodeId, PublishedText, ReplicationStatus};
use dovetail_config::ShutdownOptions;
use dovetail_connections::WritePause;
use dovetail_context::ctx::Publication;
use dovetail_context::roles;
use dovetail_messages::pubsub::Topic;
use dovetail_replication::Sacrifice;
use dovetail_seam::log_event;
use dovetail_seam::machine::Machine as _;
use dovetail_seam::poller::Event;
use leftovers::{Leftovers, continue_slot_flush, next_slot_flush};
use moves::{Exports, Imports, SlotRequests, fail_overtaken_imports, show_adopted_slots};
use std::rc::Rc;

/// This server as a node of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Node {
    /// The view of the cluster that the engine has applied last. `None` until the dataset is loaded.
    view: Option<Rc<ClusterView>>,
    /// The primary of this node, if this node is a replica.
    primary: Option<NodeId>,
    exports: Exports,
    imports: Imports,
    requests: SlotRequests,
    /// When the timers of the moves are checked next.
    next_tick: Micros,
    leftovers: Leftovers,
}

impl Node {
    /// Deletes some keys of the slots that this node has lost, and of a slot that CLUSTER FLUSHSLOT empties.
    pub(crate) fn delete_keys(&mut self, world: &mut World) {
        let is_view_current = self.next_view(world) == NEVER;
        self.leftovers.delete_lost_keys(world, is_view_current);
        if next_slot_flush(world) != NEVER {
            continue_slot_flush(world);
            self.hold_slots(world);
        }
    }

    /// When [`Self::delete_keys`] must run next.
    pub(crate) fn next_deletion(&self, world: &World) -> Micros {
        let is_view_current = self.next_view(world) == NEVER;
        (self.leftovers.due(world, is_view_current)).min(next_slot_flush(world))
    }

    /// Lets the cluster bus do its work at the end of a turn.
    pub(crate) fn run_bus(&mut self, world: &mut World) {
        let status = replication_status(world);
        if let Some(bus) = &mut world.cluster {
            bus.set_replication(status);
            let saved = bus.saved_version();
            bus.end_turn(world.now, &mut world.out);
            if bus.saved_version() != saved {
                // Moves of slots may have been waiting for `nodes.conf` to be saved.
                self.next_tick = AT_ONCE;
            }
            if let Some(why) = bus.failure()
                && !matches!(world.orders.shutdown, Shutdown::Failed(_))
            {
                end_without_bus(world, why);
            }
        }
    }

    /// When a view of the cluster must be applied next: at once if the bus has a new one and no dataset is loading,
    /// otherwise never.
    pub(crate) fn next_view(&self, world: &World) -> Micros {
        let Some(bus) = world.cluster.as_deref().filter(|_| !world.is_loading()) else {
            return NEVER;
        };
        let is_followed = self.view.as_deref();
        match is_followed.is_some_and(|view| std::ptr::eq(view, bus.present_view())) {
            true => NEVER,
            false => AT_ONCE,
        }
    }

    /// Delivers the Pub/Sub messages from other nodes, and applies the newest view of the cluster.
    pub(crate) fn follow_cluster(&mut self, world: &mut World) {
        let Some(bus) = &mut world.cluster else {
            return;
        };
        let texts = bus.take_texts();
        let view = bus.view();
        for text in texts {
            pass_on(world, text);
        }
        show_adopted_slots(world, &view);
        if self.next_view(world) == NEVER {
            return self.leftovers.release_superseded(world);
        }
        let before = self.view.replace(Rc::clone(&view));
        if let Some(before) = &before {
            world.orders.heirs.extend(new_shards(before, &view));
        }
        self.follow_slot_owners(world);
        self.follow_role(world, before.as_deref(), &view);
        world.set_write_pause(WritePause::Takeover, view.must_pause_writes);
        fail_overtaken_imports(world, &view);
        self.leftovers.leave_slots(world, before.as_deref(), &view);
    }

    /// Gives this server the role that the view shows: a primary, or the replica of another node.
    fn follow_role(&mut self, world: &mut World, before: Option<&ClusterView>, view: &ClusterView) {
        let primary = primary_in_cluster(world);
        let present = world.replication.primary.as_deref();
        let was_online = present.is_some_and(|present| present.was_online);
        let id = view.me().primary;
        let is_successor = before.is_some_and(|before| {
            (before.nodes.iter())
                .any(|node| Some(node.id) == id && node.primary == before.me().primary)
        });
        let contact = present.filter(|_| is_successor || self.primary == id);
        let contact = contact.and_then(|present| present.last_contact(world.now.monotonic));
        let is_known = self.primary.is_none_or(|known| id == Some(known));
        let line = match (&primary, present) {
            (Some((host, port)), Some(present)) if is_known && present.is_at(host, *port) => {
                self.primary = id;
                return;
            }
            (Some((host, port)), _) => {
                let host = String::from_utf8_lossy(host.as_bytes());
                format!("The cluster makes this node a replica of {host}:{port}")
            }
            // The address of the primary is not known yet.
            (None, _) if view.me().primary.is_some() => return,
            (None, None) => return,
            (None, Some(_)) => "The cluster makes this node a primary".to_owned(),
        };
        execute_received(world);
        world.host.log(log_event::ROLE_CHANGED, &line);
        let has_moved = std::mem::replace(&mut self.primary, id) == id;
        let had_data = has_moved && was_online;
        if !has_moved && id.is_some() {
            world.migrations.leave_imports(world.now.unix_ms());
        }
        as_server(world, |ctx| match primary {
            Some((host, port)) => {
                // A primary with a new address may have restarted and lost data, so do not discard data to follow
                // it.
                let sacrifice = match has_moved {
                    true => Sacrifice::Nothing,
                    false => Sacrifice::Everything,
                };
                roles::become_replica_of(ctx, host, port, sacrifice);
            }
            None => roles::become_primary(ctx),
        });
        if let Some(primary) = world.replication.primary.as_deref_mut() {
            // If only the primary's address has changed, remember that this replica has synced with it before.
            primary.was_online |= had_data;
            primary.predecessor_contact = contact;
        }
    }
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
pub(crate) fn next_bus_turn(world: &World) -> Micros {
    world.cluster.as_ref().map_or(NEVER, |bus| bus.next_turn())
}

/// Whether an event concerns a connection between nodes.
pub(crate) fn is_for_bus(world: &World, event: &Event<'_>) -> bool {
    let Some(bus) = &world.cluster else {
        return false;
    };
    match event {
        Event::Accepted { listener, .. } | Event::AcceptFailed { listener, .. } => {
            listener.purpose.is_for_nodes()
        }
        Event::Received { conn, .. }
        | Event::Filled { conn, .. }
        | Event::EndOfInput { conn }
        | Event::Stalled { conn, .. }
        | Event::Drained { conn }
        | Event::Closed { conn, .. }
        | Event::Connected { conn, .. } => {
            world.clients.get(*conn).is_none() && bus.has_connection(*conn)
        }
        Event::Woken => false,
    }
}

/// Ends the process, because the bus cannot write `nodes.conf`. Saves the data first, if the configuration asks for
/// that and the disk allows it.
fn end_without_bus(world: &mut World, why: String) {
    let options = ShutdownOptions {
        now: true,
        force: true,
        // Do not save while a script is suspended: it has made only some of its changes.
        nosave: world.scripts.busy.is_some(),
        ..ShutdownOptions::default()
    };
    shut_down_now(world, options);
    world.orders.shutdown = Shutdown::Failed(why);
}

/// The replication state of this node, which the bus reports to the other nodes.
fn replication_status(world: &mut World) -> ReplicationStatus {
    let is_loading = world.is_loading_any();
    let replication = &mut world.replication;
    let is_complete = !world.clients.has_write_pause(WritePause::Migration)
        && world.scripts.busy.is_none()
        && replication.replica_only.is_empty();
    if world.clients.has_write_pause(WritePause::Takeover) && is_complete {
        (replication.sealed_offset).get_or_insert(replication.backlog.end());
    }
    let primary = replication.primary.as_deref();
    let last_contact = primary.and_then(|primary| primary.last_contact(world.now.monotonic));

    ReplicationStatus {
        // A primary that has lost data reports offset 0, so that any replica can take over.
        offset: match replication.gives_way() {
            true => 0,
            false => replication.backlog.end(),
        },
        last_contact,
        has_keys: !is_loading && world.keyspace.iter().any(|db| !db.is_empty()),
        may_lack_data: replication.restart_check.is_some(),
        has_paused_writes: world.clients.has_write_pause(WritePause::Takeover)
            && replication.sealed_offset.is_some(),
    }
}

/// Delivers a message that another node has published to the subscribers on this node.
fn pass_on(world: &mut World, text: PublishedText) {
    let topic = match text.is_sharded {
        true => Topic::Shard,
        false => Topic::Channel,
    };
    let publication = Publication {
        topic,
        channel: text.channel.into(),
        message: text.message.into(),
    };
    deliver(&mut world.ctx(), &publication);
}
