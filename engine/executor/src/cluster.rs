//! This server as a node of a cluster.
//!
//! Shape: the bus is a machine inside the engine. It gets the events of the connections between nodes, and its turn ends
//! before the replies of this turn are sent. When it has a new view of the cluster, the engine follows it: it changes its
//! role, holds back writes for a replica that takes over, and redirects clients.
//! Invariant: no reply but that of INFO shows anything of the cluster that `nodes.conf` does not have, except for what other
//! nodes say about themselves, and repeat. While another thread writes the file, replies to CLUSTER commands wait, and the
//! engine serves all other clients.

use super::turn::Shutdown;
use super::{CommandRunner, Engine, NEVER};
use dovetail_base::{Micros, Now};
use dovetail_cluster::{
    ClusterBus, ClusterView, NodeId, NodeView, PublishedText, ReplicationStatus,
};
use dovetail_config::{ShutdownOptions, Text};
use dovetail_context::command::ctx::Publication;
use dovetail_context::command::roles;
use dovetail_context::pubsub::Topic;
use dovetail_context::replication::Sacrifice;
use dovetail_seam::log_event;
use dovetail_seam::machine::{Machine as _, Outbox};
use dovetail_seam::poller::Event;
use std::rc::Rc;

/// What the engine has taken over from the bus.
#[derive(Debug, Default)]
pub(super) struct ClusterTasks {
    /// The view that the engine follows. `None` until the dataset was loaded.
    view: Option<Rc<ClusterView>>,
    /// Writes are held back, because a replica takes over.
    pub(super) has_paused_writes: bool,
    /// The node that this one copies.
    primary: Option<NodeId>,
}

impl Engine {
    /// Whether an event concerns a connection between nodes.
    pub(super) fn is_for_bus(&self, event: &Event<'_>) -> bool {
        let Some(bus) = &self.cluster else {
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
                self.clients.get(*conn).is_none() && bus.has_connection(*conn)
            }
            Event::Woken => false,
        }
    }

    /// Ends the turn of the bus.
    pub(super) fn run_bus(&mut self, now: Now, out: &mut Outbox) {
        if self.cluster.is_none() {
            return;
        }
        let status = self.replication_status(now);
        if let Some(bus) = &mut self.cluster {
            bus.set_replication(status);
            let saved = bus.saved_version();
            bus.end_turn(now, out);
            if bus.saved_version() != saved {
                // Moves of slots may wait for the file.
                self.slot_moves.look_now();
            }
            if let Some(why) = bus.failure()
                && !matches!(self.shutdown, Shutdown::Failed(_))
            {
                self.end_without_bus(now, why);
            }
        }
    }

    /// The bus cannot keep its state. Saves the data if the configuration asks for that and the disk allows it, and ends
    /// the process.
    fn end_without_bus(&mut self, now: Now, why: String) {
        let options = ShutdownOptions {
            now: true,
            force: true,
            // A suspended script has made only some of its changes.
            nosave: self.suspended_script.is_some(),
            ..ShutdownOptions::default()
        };
        self.shut_down_now(now, options);
        self.shutdown = Shutdown::Failed(why);
    }

    /// What the other nodes are told about the data of this one.
    fn replication_status(&mut self, now: Now) -> ReplicationStatus {
        let replication = &mut self.replication;
        let is_complete = self.migrating.is_none()
            && self.suspended_script.is_none()
            && replication.replica_only.is_empty();
        if self.cluster_tasks.has_paused_writes && is_complete {
            replication
                .sealed_offset
                .get_or_insert(replication.backlog.end());
        }
        let primary = replication.primary.as_deref();
        let last_contact = primary.and_then(|primary| primary.last_contact(now.monotonic));
        let is_loading = self.loading.is_some();
        ReplicationStatus {
            // Any replica has more than a primary that has lost data.
            offset: match replication.gives_way() {
                true => 0,
                false => replication.backlog.end(),
            },
            last_contact,
            has_keys: !is_loading && self.keyspace.iter().any(|db| !db.is_empty()),
            may_lack_data: replication.restart_check.is_some(),
            has_paused_writes: self.cluster_tasks.has_paused_writes
                && replication.sealed_offset.is_some(),
        }
    }

    /// Whether `nodes.conf` has everything that it must have.
    #[inline]
    pub(super) fn is_cluster_settled(&self) -> bool {
        let bus = self.cluster.as_deref();
        bus.is_none_or(ClusterBus::is_settled)
    }

    /// The version of `nodes.conf` that is on disk.
    pub(super) fn saved_cluster_version(&self) -> u64 {
        let bus = self.cluster.as_deref();
        bus.map_or(u64::MAX, ClusterBus::saved_version)
    }

    /// When the bus has a new view that the engine can follow now.
    pub(super) fn next_view(&self) -> Micros {
        let Some(bus) = self.cluster.as_deref().filter(|_| !self.is_loading()) else {
            return NEVER;
        };
        let is_followed = self.cluster_tasks.view.as_deref();
        match is_followed.is_some_and(|view| std::ptr::eq(view, bus.present_view())) {
            true => NEVER,
            false => Micros(0),
        }
    }

    /// Passes on what other nodes have published, and follows the newest view of the cluster.
    pub(super) fn follow_cluster(&mut self, now: Now, out: &mut Outbox) {
        let Some(bus) = &mut self.cluster else {
            return;
        };
        let texts = bus.take_texts();
        let view = bus.view();
        if !texts.is_empty() {
            self.as_internal(now, |runner| {
                texts.into_iter().for_each(|it| runner.pass_on(it))
            });
        }
        self.show_adopted_slots(now, &view);
        if self.next_view() == NEVER {
            return self.delete_needless_copies(now);
        }
        let before = self.cluster_tasks.view.replace(Rc::clone(&view));
        self.follow_slot_owners(now);
        self.follow_role(now, before.as_deref(), &view, out);
        self.follow_pause(now, &view);
        self.leave_slots(now, before.as_deref(), &view);
    }

    /// The address of the primary that this node copies, if it is a replica and knows the address.
    pub(super) fn primary_in_cluster(&self) -> Option<(Text, u16)> {
        let view = self.cluster.as_deref()?.present_view();
        let node = view.my_primary()?;
        let port = node.port(self.config.tls.tls_replication);
        Some((Text::from(node.address.ip?.to_string().as_str()), port))
    }

    /// Becomes what the cluster says: a primary, or the replica of another node.
    fn follow_role(
        &mut self,
        now: Now,
        before: Option<&ClusterView>,
        view: &ClusterView,
        out: &mut Outbox,
    ) {
        let primary = self.primary_in_cluster();
        let present = self.replication.primary.as_deref();
        let was_online = present.is_some_and(|present| present.was_online);
        let id = view.me().primary;
        let is_successor = before.is_some_and(|before| {
            let is_sibling = |node: &&NodeView| node.primary == before.me().primary;
            before
                .nodes
                .iter()
                .filter(is_sibling)
                .any(|node| Some(node.id) == id)
        });
        let contact = present.filter(|_| is_successor || self.cluster_tasks.primary == id);
        let contact = contact.and_then(|present| present.last_contact(now.monotonic));
        let is_known = self
            .cluster_tasks
            .primary
            .is_none_or(|known| id == Some(known));
        let line = match (&primary, present) {
            (Some((host, port)), Some(present)) if is_known && present.is_at(host, *port) => {
                self.cluster_tasks.primary = id;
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
        self.host.log(log_event::ROLE_CHANGED, &line);
        let has_moved = std::mem::replace(&mut self.cluster_tasks.primary, id) == id;
        let had_data = has_moved && was_online;
        if !has_moved && id.is_some() {
            self.migrations.leave_imports(now.unix_ms());
        }
        self.as_internal(now, |runner| {
            match primary {
                Some((host, port)) => {
                    // At another address, it may be another process.
                    let sacrifice = match has_moved {
                        true => Sacrifice::Nothing,
                        false => Sacrifice::Everything,
                    };
                    roles::become_replica_of(&mut runner.ctx, host, port, sacrifice);
                }
                None => roles::become_primary(&mut runner.ctx),
            }
            runner.apply_own_role_change(out);
        });
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            // The same node at another address.
            primary.was_online |= had_data;
            primary.predecessor_contact = contact;
        }
    }

    /// Holds back writes while a replica takes over.
    fn follow_pause(&mut self, now: Now, view: &ClusterView) {
        let is_wanted = view.must_pause_writes;
        if std::mem::replace(&mut self.cluster_tasks.has_paused_writes, is_wanted) != is_wanted {
            self.as_internal(now, |runner| match is_wanted {
                true => runner.ctx.pause_writes(),
                false => runner.resume_writes(),
            });
        }
    }
}

impl CommandRunner<'_> {
    /// Gives a text from another node to the subscribers of this one.
    fn pass_on(&mut self, text: PublishedText) {
        let topic = match text.is_sharded {
            true => Topic::Shard,
            false => Topic::Channel,
        };
        self.deliver(&Publication {
            topic,
            channel: text.channel.into(),
            message: text.message.into(),
        });
    }
}
