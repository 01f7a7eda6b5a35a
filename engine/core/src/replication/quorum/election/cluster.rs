//! The election in a shard of a cluster: the bus lists the members, and the roles on the bus follow the outcome.
//!
//! Shape: the elected node takes over on the bus, and the others replicate it once the bus shows that. The server then gets
//! its role from the view, as after any failover in a cluster.
//!
//! The election is *in charge* only of a shard that exists and has a linearizable primary. Until then, the operator's choice
//! of primary stands, and the primaries of the cluster vote on a failover.

use super::peer::{Listing, Peer};
use super::{Election, role, timeout};
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::roles::{self, Relation, Target};
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::{CheckedMates, Leadership, NodeId, ShardMate};
use dovetail_config::MemberAddress;
use dovetail_quorum::Status;
use dovetail_seam::log_event;
use std::fmt;

/// The node ID and shard ID of a server. Heartbeats carry them, because the bus can be slow to report that a node has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterIdentity {
    pub(super) node: NodeId,
    pub(super) shard: NodeId,
}

impl ClusterIdentity {
    /// The identity of this server. `None` outside a cluster, and while it does not know its shard.
    pub(super) fn of(server: &ServerState) -> Option<Self> {
        let bus = server.cluster.as_deref()?;
        Some(Self {
            node: bus.my_id(),
            shard: bus.known_shard()?,
        })
    }

    /// Finds the word that [`fmt::Display`] writes among the words of a heartbeat.
    pub(super) fn find_in(text: &str) -> Option<Self> {
        let value = text
            .split(' ')
            .find_map(|word| word.strip_prefix("identity="));
        let (node, shard) = value?.split_once('@')?;
        Some(Self {
            node: NodeId::parse(node.as_bytes())?,
            shard: NodeId::parse(shard.as_bytes())?,
        })
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "identity={}@{}", self.node, self.shard)
    }
}

/// The state that the election has only in a cluster.
#[derive(Debug, Default)]
pub(super) struct ClusterElectionState {
    /// The outcome, as the bus is told.
    leadership: Leadership,
    /// Until then, a replica is no candidate. Otherwise, two replicas that find each other first would depose a working
    /// primary. `None` while the election is not in charge.
    defers_until: Option<Micros>,
    /// Without a primary, this node counts as cut off from then on. A process starts out that way.
    cut_off_at: Micros,
}

impl ClusterElectionState {
    /// Whether the election decides who is the primary.
    pub(super) const fn is_in_charge(&self) -> bool {
        self.defers_until.is_some()
    }
}

fn mates(server: &ServerState) -> Vec<ShardMate> {
    let bus = server.cluster.as_deref();
    let uses_tls = server.config.tls.tls_replication;
    bus.map_or_else(Vec::new, |bus| bus.shard_mates(uses_tls))
}

/// The other nodes of this node's shard.
pub(super) fn listings(server: &ServerState) -> Vec<Listing> {
    let listing = |mate: ShardMate| Listing {
        address: MemberAddress {
            host: mate.address.ip().to_string(),
            port: mate.address.port(),
        },
        node: Some(mate.id),
    };
    mates(server).into_iter().map(listing).collect()
}

/// Decides whether the election is in charge, and adapts the `status` of this node to its role on the bus.
pub(super) fn prepare(election: &mut Election, server: &ServerState, status: &mut Status) {
    let now = server.now.monotonic;
    let is_in_charge = has_linearizable_shard(election, server, status);
    let (Some(state), Some(bus)) = (&mut election.in_cluster, &server.cluster) else {
        return;
    };

    if is_in_charge {
        let until = now.plus(timeout(&server.config));
        state.defers_until.get_or_insert(until);
    } else {
        state.defers_until = None;
        // The primary is elected in advance, but only for as long as the bus lets it be the primary.
        status.vote.is_elected = false;
    }

    // Only the primary creates the shard, although its replicas have keys too.
    status.has_keys &= bus.my_primary().is_none();

    let defers = state.defers_until.is_none_or(|until| now < until);
    if bus.my_primary().is_none() {
        status.priority = status.priority.max(1);
    } else if defers || server.config.cluster.cluster_replica_no_failover {
        status.priority = 0;
    }
}

/// Whether this node or a peer has the data of a linearizable shard, and no server of another kind has become its primary.
fn has_linearizable_shard(election: &Election, server: &ServerState, own: &Status) -> bool {
    let mut peers = election.answering(server.now.monotonic);
    let exists = own.members.is_some() || peers.any(|(_, peer)| peer.members.is_some());
    exists && election.own.identity.is_some() && !has_foreign_primary(election, server)
}

/// Whether the shard's primary runs another program or another `replication-mode`.
pub(super) fn has_foreign_primary(election: &Election, server: &ServerState) -> bool {
    let is_leading = |id| {
        mates(server)
            .iter()
            .any(|mate| mate.id == id && mate.is_leading)
    };
    foreigners(election).any(is_leading)
}

/// The nodes with this shard's ID that run another program or another `replication-mode`.
fn foreigners(election: &Election) -> impl Iterator<Item = NodeId> {
    let peers = election.peers.iter().filter(|peer| peer.is_foreign());
    peers.filter_map(Peer::node)
}

/// The nodes that currently answer as members of this shard.
fn members(election: &Election, now: Micros) -> Vec<NodeId> {
    // A node that has keys but no members may be an outsider: a primary that had this shard's ID when it became linearizable.
    let has_separate_data = |status: &Status| status.has_keys && status.members.is_none();
    if has_separate_data(&election.own.status) {
        return Vec::new();
    }

    let peers = election.answering(now);
    let peers = peers.filter(|(_, status)| !has_separate_data(status));
    peers.filter_map(|(peer, _)| peer.node()).collect()
}

/// Gives this node the role on the bus that follows from the election, and notes the outcome for the bus.
pub(super) fn apply_result(election: &mut Election, server: &mut ServerState) {
    let now = server.now.monotonic;
    if let Some(bus) = &mut server.cluster {
        bus.set_checked_mates(CheckedMates {
            members: members(election, now),
            foreign: foreigners(election).collect(),
        });
    }

    let elected = election.elected().and_then(|status| {
        let node = if status.id() == election.own.status.id() {
            election.own.identity?.node
        } else {
            election.peer(status.id())?.node()?
        };
        Some((node, status.id(), status.is_serving))
    });
    let Some(state) = &mut election.in_cluster else {
        return;
    };

    let patience = now.plus(timeout(&server.config));
    if !state.is_in_charge() {
        state.leadership = Leadership::ByPrimaries;
        state.cut_off_at = patience;
        election.accepted_primary = None;
        return;
    }

    let Some((node, id, is_serving)) = elected else {
        // A primary whose replicas acknowledge has its majority, whatever has happened to the heartbeats.
        let is_cut_off = now >= state.cut_off_at && !server.replication.is_confirmed_primary();
        state.leadership = if is_cut_off {
            Leadership::CutOff
        } else {
            Leadership::Searching
        };
        role::note_search(election, server);
        return;
    };

    state.leadership = Leadership::Elected(node);
    state.cut_off_at = patience;
    if is_serving {
        state.defers_until = Some(now);
    }

    let is_new = election.accepted_primary != Some(id);
    let has_role = if id == election.own.status.id() {
        lead(server, is_new)
    } else {
        follow(server, node, is_new)
    };
    if has_role {
        election.accepted_primary = Some(id);
    }
}

/// Makes this node the primary on the bus, or keeps it there. Returns false if that has to wait.
fn lead(server: &mut ServerState, is_new: bool) -> bool {
    if !role::can_change(server) {
        return false;
    }

    if is_new {
        let line = "A majority of the members has elected this server";
        server.host.log(log_event::ROLE_CHANGED, line);
        server.replication.restart_campaign(server.now.monotonic);
    }
    if let Some(bus) = &mut server.cluster {
        bus.lead_shard();
    }
    true
}

/// Helps this node to replicate the `elected` node soon. Returns false until the bus has made it a replica of that node.
fn follow(server: &mut ServerState, elected: NodeId, is_new: bool) -> bool {
    let patience = timeout(&server.config);
    let Some(bus) = &mut server.cluster else {
        return false;
    };
    if bus.my_primary() != Some(elected) {
        bus.probe(elected, patience);
        return false;
    }

    if is_new && bus.present_view().me().primary == Some(elected) {
        renew_connection(server, patience);
    }
    true
}

/// Connects to the primary again if the connection may be dead after a break, or the next attempt is still a while away.
fn renew_connection(server: &mut ServerState, patience: Micros) {
    let now = server.now.monotonic;
    let Some(primary) = server.replication.lasting_primary() else {
        return;
    };
    let is_down = matches!(primary.conn(), PrimaryConn::Down(again) if *again > now);
    let is_silent = now.minus(primary.last_heard()) >= patience;
    if !(is_down || is_silent) || !role::can_change(server) {
        return;
    }

    let address = (primary.host().clone(), primary.port());
    let target = Target::Replica(address, primary.data_loss_policy, Relation::Same);
    roles::change(server, target);
}

/// The interface of the election for the cluster.
impl Replication {
    /// Whether the cluster's primaries or the shard's own members choose this shard's primary, and the outcome.
    pub(crate) fn leadership(&self) -> Leadership {
        let election = self.election.as_deref();
        let state = election.and_then(|election| election.in_cluster.as_ref());
        state.map_or(Leadership::ByPrimaries, |state| state.leadership)
    }

    /// Lets the election look at the bus again, because the nodes or their roles have changed.
    pub(crate) fn wake_election(&mut self) {
        if let Some(election) = &mut self.election {
            election.due = crate::AT_ONCE;
        }
    }
}
