//! Quorum status for operators: INFO, conditions, and why a primary does not serve.

use super::{Election, Quorum, Stage};
use crate::admin::InfoFields;
use crate::client::Clients;
use crate::replication::roles::replica_name;
use crate::replication::state::Replication;
use dovetail_base::Micros;
use dovetail_config::Config;

/// Adds the fields of the quorum to the `replication` section of INFO.
pub(crate) fn info(replication: &Replication, now: Micros, out: &mut InfoFields) {
    let Some(quorum) = replication.quorum.as_deref() else {
        return;
    };
    let state = match &quorum.stage {
        Stage::Following(_) => "replica",
        Stage::Nominated(_) => "nominee",
        Stage::Copying => "copying",
        Stage::Leading(term) if term.is_overdue() => "unconfirmed",
        Stage::Leading(_) => "primary",
    };

    out.put("quorum_state", state);
    out.put("quorum_id", quorum.voter.id());
    out.put("quorum_epoch", quorum.voter.promise().number);
    out.put("quorum_has_vote", u8::from(has_vote(replication, quorum)));
    out.put("quorum_complete", u8::from(quorum.voter.is_complete()));
    out.put("quorum_durable", u8::from(quorum.file.says_durable()));
    out.put("quorum_diverged", u8::from(replication.has_diverged_keys()));
    out.put("quorum_repairs", replication.resyncs.repairs);
    if let Some(marker) = quorum.voter.marker() {
        out.put("quorum_shard", marker.shard);
        out.put("quorum_position", marker.position);
        out.put("quorum_members", &marker.members);
    }
    super::election::info(replication, now, out);
}

/// Whether the shard could count on this server if another one failed now: it is a member with an ID of its own, has
/// forgotten nothing, and leads or follows.
fn has_vote(replication: &Replication, quorum: &Quorum) -> bool {
    let is_connected = match quorum.stage {
        Stage::Following(_) => replication
            .primary()
            .is_some_and(|primary| primary.is_online()),
        Stage::Nominated(_) | Stage::Copying => false,
        Stage::Leading(_) => true,
    };
    let members = quorum.voter.marker().map(|marker| &marker.members);
    let is_member =
        members.is_some_and(|members| members.is_settled() && members.contains(quorum.voter.id()));
    let election = replication.election.as_deref();
    let has_own_id = !election.is_some_and(Election::has_twin);
    let has_all_data = quorum.voter.is_complete() && !replication.has_diverged_keys();
    is_connected && is_member && has_own_id && has_all_data
}

/// The members that follow this replica, as after FAILOVER. Their acknowledgements do not reach the primary.
pub(crate) fn chained_members(replication: &Replication, clients: &Clients) -> Vec<String> {
    if !replication.is_replica() {
        return Vec::new();
    }

    let marker = replication.marker();
    let is_member = |id| marker.is_some_and(|marker| marker.members.contains(id));
    let rows = replication.replicas.servers();
    let rows = rows.filter(|row| {
        row.ballot
            .is_some_and(|ballot| !ballot.is_of_nominee() && is_member(ballot.report.id))
    });
    rows.map(|row| replica_name(row, clients)).collect()
}

/// Why this server was made a primary, and does not serve. `None` if it serves, or is a replica.
pub(crate) fn why_unconfirmed(replication: &Replication, config: &Config) -> Option<String> {
    let quorum = replication.quorum.as_deref()?;
    if let Some(why) = quorum.file.failure() {
        return Some(why.to_owned());
    }

    let copies = config.replication.replication_copies;
    let ballots = replication.replicas.in_handshake();
    let reports: Vec<_> = ballots.filter_map(|row| Some(row.ballot?.report)).collect();
    let count = reports.len() + 1;

    Some(match &quorum.stage {
        Stage::Following(_) => return None,
        Stage::Nominated(_) if replication.has_data_conflict() => {
            "the members have different data, and an operator must choose. See members-down on each member".to_owned()
        }
        Stage::Nominated(_) if !replication.may_campaign() => {
            "the members have not elected it".to_owned()
        }
        Stage::Leading(term) if !term.is_overdue() => return None,
        Stage::Leading(_) => "too few replicas acknowledge within repl-ack-timeout-ms".to_owned(),
        Stage::Copying => "it copies the data of a replica that is ahead".to_owned(),
        Stage::Nominated(_) if quorum.voter.marker().is_some() => {
            let incomplete = reports.iter().filter(|report| !report.is_complete).count();
            let incomplete = incomplete + usize::from(!quorum.voter.is_complete());
            format!(
                "no majority has confirmed it: {count} of {copies} copies are here, of which {incomplete} may have \
                 lost writes in a restart"
            )
        }
        Stage::Nominated(_) if reports.iter().any(|report| report.data.is_some()) => {
            "its replicas have the data of a shard, and it has other data".to_owned()
        }
        Stage::Nominated(_) if count >= copies as usize && replication.awaits_log() => {
            "the replication log has not confirmed that this shard is new".to_owned()
        }
        Stage::Nominated(_) if count >= copies as usize && quorum.file.members().is_some() => {
            "it has lost its data, and waits for the members that may still have them".to_owned()
        }
        Stage::Nominated(_) => format!(
            "a new shard needs all of replication-copies, and {count} of {copies} are here with this \
             replication-mode"
        ),
    })
}

/// The replicas that do not vote. If one of them is promoted, it serves without a majority.
pub(crate) fn foreign_replicas(replication: &Replication, clients: &Clients) -> Vec<String> {
    if !replication.is_linearizable() {
        return Vec::new();
    }

    let rows = replication.replicas.servers();
    let rows = rows.filter(|row| row.ballot.is_none() && row.port != 0 && !row.wants_snapshot_only);
    rows.map(|row| replica_name(row, clients)).collect()
}

impl Replication {
    /// Whether this server is one of the `quorum-members`, follows nobody, and does not serve either. It then tells clients
    /// that it is a replica without a link, because load balancers and libraries use any server that says `master`.
    ///
    /// A cluster node keeps its role: clients find it by its slots, and the tools that build a cluster expect primaries.
    pub(crate) fn is_unconfirmed_member(&self, config: &Config) -> bool {
        config.has_members() && !self.is_replica() && !self.is_confirmed_primary()
    }

    /// Whether this primary has no majority, and no resync is running that could give it one. The election then prefers
    /// another member.
    pub(super) fn lacks_majority(&self, now: Micros, config: &Config) -> bool {
        let settings = &config.replication;
        let patience =
            u64::from(settings.repl_ack_timeout_ms) + u64::from(settings.quorum_lease_ms);
        let is_stuck = match self.quorum.as_deref().map(|quorum| &quorum.stage) {
            Some(Stage::Nominated(campaign)) => {
                now.minus(campaign.since) > Micros::from_millis(patience)
            }
            Some(Stage::Leading(term)) => term.has_lost_majority(),
            _ => false,
        };
        is_stuck && self.replicas.counted().all(|row| row.full_resync.is_none())
    }
}
