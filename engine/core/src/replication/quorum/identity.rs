//! Decides which clients are other servers of this shard, and which channels only the election publishes on (decision 0031).
//!
//! The right to run PSYNC and REPLCONF is not enough, because backup tools have it. Such a client can be a replica, but it
//! has no ballot, and only a replica with a ballot counts in a linearizable shard.

use crate::client::{Session, SessionFlags};
use crate::ctx::ServerCtx;
use crate::outbound::server_user;
use crate::replication::primary::replicas::Replica;
use crate::replication::state::Replication;
use dovetail_acl::Acl;
use dovetail_command::{Outcome, refuse};
use dovetail_config::Config;
use dovetail_quorum::{Report, ServerId};

/// The events of Sentinel on which client libraries act.
const DISCOVERY_CHANNELS: [&[u8]; 12] = [
    b"+switch-master",
    b"+sdown",
    b"-sdown",
    b"+odown",
    b"-odown",
    b"+slave",
    b"+sentinel",
    b"+slave-reconf-done",
    b"+replica-reconf-done",
    b"+convert-to-slave",
    b"+failover-end",
    b"+reset-master",
];

/// Whether clients trust the messages on `channel` to come from the election.
pub(crate) fn is_discovery_channel(channel: &[u8]) -> bool {
    DISCOVERY_CHANNELS.contains(&channel)
}

/// Whether the client has logged in as the servers of this shard do: as the user that this server uses itself. A user who
/// may run REPLICAOF counts too. It can change roles anyway, and lets an operator replace `masteruser` one server at a time.
pub(crate) fn has_member_login(session: &Session, acl: &Acl, config: &Config) -> bool {
    !session.has(SessionFlags::AUTH_REQUIRED)
        && session.may_run(acl, "psync")
        && (session.user_name() == server_user(config) || session.may_run(acl, "replicaof"))
}

/// Checks that the client may vote, send heartbeats, and ask this server to take over.
///
/// # Errors
/// If it has not logged in as a member.
pub(in crate::replication) fn check_member_login(ctx: &ServerCtx<'_>) -> Outcome {
    let session = ctx.server.clients.session(ctx.conn);
    if session.is_none_or(|session| has_member_login(session, ctx.acl, ctx.config)) {
        return Ok(());
    }
    refuse(
        "NOPERM Only the servers of this shard can do this. They need the same masteruser, who may run PSYNC",
    )
}

impl Replication {
    /// The ID of this server in its linearizable shard.
    pub(crate) fn quorum_id(&self) -> Option<ServerId> {
        Some(self.quorum.as_ref()?.voter.id())
    }

    /// Whether a replica votes with the ID of a member, but is not the process at that member's address. It then has a copy
    /// of the member's files, or has restarted so recently that it has answered no heartbeat yet.
    pub(super) fn is_copy(&self, row: &Replica) -> bool {
        let (Some(election), Some(ballot)) = (&self.election, &row.ballot) else {
            return false;
        };
        let runs = ballot.run.zip(election.run_of(ballot.id()));
        runs.is_some_and(|(voting, listed)| voting != listed)
    }

    /// Decides whose votes and acknowledgements count. Call it when a ballot or the election has changed.
    ///
    /// With `quorum-members`, a replica's process must have answered a heartbeat at a listed address. Its ID proves
    /// nothing, because every copy of a member's files has it.
    pub(super) fn identify_replicas(&mut self) {
        let election = self.election.as_deref();
        let mut has_changed = false;
        for ballot in self.replicas.ballots_mut() {
            let is_identified = election.is_none_or(|election| election.has_met(ballot));
            has_changed |= ballot.is_identified != is_identified;
            ballot.is_identified = is_identified;
        }

        if has_changed {
            self.recount_acks();
        }
    }

    /// Whether `report` may start or decide a campaign. With `quorum-members`, its sender must have answered at a listed
    /// address. A server that was taken off the list votes until it is replaced, but only if there is nothing to copy from it.
    pub(super) fn counts_report(&self, report: &Report, config: &Config) -> bool {
        let is_leaving = self.marker().is_some_and(|marker| {
            marker.members.contains(report.id) && report.position() <= Some(marker.position)
        });
        !config.has_members() || self.is_eligible(report.id) || is_leaving
    }
}
