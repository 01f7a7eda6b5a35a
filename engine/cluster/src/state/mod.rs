//! The state that all parts of a node share: the time, the table of nodes, the epochs, and the connections to other nodes.
//!
//! `connections` moves bytes and closes connections; `send` writes the messages of this node.

mod connections;
mod send;

use crate::bus::Leadership;
use crate::failover::Failover;
use crate::held::HeldMessages;
use crate::host::ClusterHost;
use crate::links::Links;
use crate::node::NodeKey;
use crate::settings::Settings;
use crate::table::NodeTable;
use crate::traffic::Traffic;
use dovetail_base::node_id::NodeId;
use dovetail_base::rng::Rng;
use dovetail_base::{Micros, Now};
use dovetail_seam::log_event::LogEvent;

/// The server's replication state. The bus reports it to other nodes, and uses it in elections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationStatus {
    /// How much of the replication stream this server has produced, or executed as a replica.
    pub offset: u64,
    /// When this replica last heard from its primary. `None` if it has not synchronized with a primary.
    pub last_contact: Option<Micros>,
    /// The primary to which `last_contact` refers. The server follows a new one only some time after the bus does.
    pub synced_with: Option<NodeId>,
    /// Whether the server is loading a dataset, so that it cannot tell yet which keys it has.
    pub is_loading: bool,
    /// Whether this replica has any keys, however outdated.
    pub has_keys: bool,
    /// Whether this primary has restarted, and may lack data that its replicas have. Then it serves no clients.
    pub may_lack_data: bool,
    /// Whether a majority of the shard must confirm its primary. Then the bus never moves this node to another shard.
    pub is_linearizable: bool,
    /// Whether this node's claim is provisional: it is in a linearizable shard, and may not have the current slot record.
    pub is_provisional: bool,
    /// Whether the cluster's primaries or the shard's own members choose this shard's primary.
    pub leadership: Leadership,
    /// Whether the server has paused writes, as
    /// [`ClusterView::must_pause_writes`](crate::ClusterView::must_pause_writes) demands.
    pub has_paused_writes: bool,
}

/// The state that all parts read and change.
#[derive(Debug)]
pub(crate) struct NodeState {
    pub(crate) host: Box<dyn ClusterHost>,
    pub(crate) rng: Rng,
    pub(crate) now: Now,
    pub(crate) settings: Settings,
    pub(crate) table: NodeTable,
    pub(crate) links: Links,
    pub(crate) held: HeldMessages,
    pub(crate) current_epoch: u64,
    pub(crate) last_vote_epoch: u64,
    pub(crate) replication: ReplicationStatus,
    /// Whether this replica has come from another shard, and has not synced with its new one. Its offset then counts as 0, or
    /// it would rank above the replicas that have the data.
    pub(crate) has_foreign_data: bool,
    /// Whether this node serves clients. Only `Availability` sets it.
    pub(crate) is_ok: bool,
    /// Whether a new node joins only after the server has admitted it.
    pub(crate) requires_admission: bool,
    pub(crate) failover: Failover,
    /// Whether the state has changed since `nodes.conf` was written.
    pub(crate) is_unsaved: bool,
    /// Set when the state changes, so that the end of the iteration rebuilds the view and checks the failover again.
    pub(crate) is_changed: bool,
    /// A node that CLUSTER FORGET has removed, and the length of its ban. While this is set, heartbeats announce the
    /// ban.
    news_of_removal: Option<(NodeId, Micros)>,
    pub(crate) sent: Traffic,
    /// How many connections were closed because too many bytes waited to be sent.
    pub(crate) overfull_links: u64,
}

impl NodeState {
    pub(crate) fn new(
        host: Box<dyn ClusterHost>,
        rng: Rng,
        settings: Settings,
        table: NodeTable,
        links: Links,
        now: Now,
    ) -> Self {
        Self {
            host,
            rng,
            now,
            settings,
            table,
            links,
            held: HeldMessages::default(),
            current_epoch: 0,
            last_vote_epoch: 0,
            replication: ReplicationStatus::default(),
            has_foreign_data: false,
            is_ok: false,
            requires_admission: false,
            failover: Failover::default(),
            is_unsaved: true,
            is_changed: true,
            news_of_removal: None,
            sent: Traffic::default(),
            overfull_links: 0,
        }
    }

    /// The monotonic time of this iteration.
    pub(crate) fn time(&self) -> Micros {
        self.now.monotonic
    }

    /// Converts the earlier monotonic time `at` to unix milliseconds.
    pub(crate) fn unix_ms(&self, at: Micros) -> u64 {
        let age = self.time().minus(at);
        self.now.unix_ms().saturating_sub(age.as_millis())
    }

    /// Notes a change that both `nodes.conf` and the view must show.
    pub(crate) fn note_change(&mut self) {
        self.is_unsaved = true;
        self.is_changed = true;
    }

    /// Writes a line to the server's log: the ID and address of the node `key`, followed by `what`.
    pub(crate) fn log_node(&mut self, event: LogEvent, key: NodeKey, what: &str) {
        if let Some(node) = self.table.get(key) {
            let line = format!("Node {} {what}", node.name_and_address());
            self.host.log(event, &line);
        }
    }

    /// Raises the current epoch to `epoch`, which another node has reported, if that is higher.
    pub(crate) fn learn_epoch(&mut self, epoch: u64) {
        if epoch > self.current_epoch {
            self.current_epoch = epoch;
            self.is_unsaved = true;
        }
    }

    /// Gives the slots of this node a config epoch that is newer than all others.
    pub(crate) fn take_new_epoch(&mut self) -> u64 {
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        self.table.me_mut().config_epoch = epoch;
        self.is_unsaved = true;
        epoch
    }

    /// Gives this node the highest config epoch, unless it has it. Returns the epoch, and whether it is new.
    pub(crate) fn take_highest_epoch(&mut self) -> (u64, bool) {
        let own = self.table.me().config_epoch;
        let others = self.table.others().map(|(_, node)| node.config_epoch);
        let highest = others.max().unwrap_or(0);
        // Keep the epoch only if it is also the current epoch: otherwise an election in a newer epoch may be under
        // way.
        if own > highest && own == self.current_epoch && own != 0 {
            (own, false)
        } else {
            (self.take_new_epoch(), true)
        }
    }

    /// Removes a node and closes its connections.
    pub(crate) fn remove_node(&mut self, key: NodeKey) {
        let Some(node) = self.table.get(key) else {
            return;
        };
        let was_member = node.is_member();
        for link in node.links() {
            self.close_link(link);
        }
        self.table.remove(key);
        self.is_unsaved = self.is_unsaved || was_member;
        self.is_changed = true;
    }

    /// Asserts the invariants of the connections, the table and the epochs.
    pub(crate) fn check(&self) {
        self.links.check();
        self.table.check();
        let epoch = self.current_epoch;
        assert!(
            self.last_vote_epoch <= epoch,
            "this node has voted in epoch {}, but knows only {epoch}",
            self.last_vote_epoch
        );
        let own = self.table.me().config_epoch;
        assert!(
            own <= epoch,
            "the slots of this node have epoch {own}, but it knows only {epoch}"
        );
    }
}
