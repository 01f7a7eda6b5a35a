//! The state of the election for operators: INFO, and the reasons in health conditions.

use super::{Election, Peer};
use crate::admin::InfoFields;
use crate::replication::state::Replication;
use dovetail_base::Micros;

/// Adds the fields of the election to the `replication` section of INFO.
pub(in crate::replication::quorum) fn info(
    replication: &Replication,
    now: Micros,
    out: &mut InfoFields,
) {
    let Some(election) = replication.election.as_deref() else {
        return;
    };

    let state = match election.elected() {
        _ if !election.is_in_charge() => "off",
        None => "searching",
        Some(elected) if elected.id() == election.own.status.id() => "elected",
        Some(_) => "following",
    };
    out.put("quorum_election", state);
    // A cluster has its own commands to find the primary.
    if election.in_cluster.is_none()
        && let Some(primary) = election.serving_primary()
    {
        out.put("quorum_primary", primary.address());
    }

    for (index, peer) in election.peers.iter().enumerate() {
        let state = election.state_of(peer, now);
        let line = format_args!("address={},state={state}", peer.address());
        out.put(format_args!("quorum_member{index}"), line);
    }
}

impl Election {
    /// One word for the state of a member, as this server sees it.
    fn state_of(&self, peer: &Peer, now: Micros) -> &'static str {
        let own = &self.own.status;
        match peer.status().filter(|_| peer.is_up(now)) {
            None => "down",
            Some(status) if status.id() == own.id() => "myself",
            Some(status) if !own.is_connected_to(status) => "one-way",
            Some(status) => status.health.name(),
        }
    }
}

impl Replication {
    /// Whether this server is a member that knows no elected primary.
    pub(crate) fn is_electing(&self) -> bool {
        let election = self.election.as_deref();
        election.is_some_and(|election| election.is_in_charge() && election.elected().is_none())
    }

    /// The members that cannot take part in an election, each with the reason.
    pub(crate) fn absent_members(&self, now: Micros) -> Vec<String> {
        let Some(election) = self.election.as_deref() else {
            return Vec::new();
        };

        let describe = |peer: &Peer| {
            let why = match election.state_of(peer, now) {
                "down" => peer.problem()?,
                "one-way" if election.in_cluster.is_some() => "it cannot connect to this node",
                "one-way" => {
                    "it cannot connect to this server, or does not have it in quorum-members"
                }
                "disk-failed" => "its disk has failed",
                _ => return None,
            };
            Some(format!("{} ({why})", peer.address()))
        };
        election.peers.iter().filter_map(describe).collect()
    }
}
