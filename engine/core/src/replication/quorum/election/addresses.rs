//! Connects the peers with the roster: their last known addresses survive a restart, and replication uses them too.

use super::{Election, Peer};
use crate::replication::quorum::roster::{self, Roster};
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use dovetail_base::Endpoint;
use std::net::{IpAddr, SocketAddr};

/// Stores the addresses that the peers have resolved, and gives the other peers their stored ones.
pub(super) fn remember(election: &mut Election, server: &mut ServerState) {
    let Some(mut roster) = roster::update(server) else {
        return;
    };

    for (peer, stored) in election.peers.iter_mut().zip(&mut roster.ips) {
        let port = peer.address().port;
        let is_name = peer.address().host.parse::<IpAddr>().is_err();
        match &peer.resolved {
            Some(Endpoint::Ip(address)) if is_name => *stored = Some(address.ip()),
            Some(_) => {}
            None => peer.resolved = stored.map(|ip| Endpoint::Ip(SocketAddr::new(ip, port))),
        }
    }

    election.own.roster = Some(roster.clone()).filter(Roster::is_changed);
    roster::store(server, roster);
}

impl Replication {
    /// Where the heartbeats for the primary of this member go. Replication needs no lookup of its own, which could fail.
    pub(in crate::replication) fn endpoint_of_primary(&self) -> Option<Endpoint> {
        let primary = self.primary()?;
        let election = self.election.as_deref();
        let election = election.filter(|election| election.in_cluster.is_none())?;
        let is_primary = |peer: &&Peer| {
            let address = peer.address();
            primary.is_at(&address.host.as_str().into(), address.port)
        };
        election.peers.iter().find(is_primary)?.resolved.clone()
    }
}
