//! Lets a member that is starting name the primary, because Lettuce takes the first answer that it gets for final.
//!
//! Shape: a member has no election until it has loaded its data, but the others keep sending it heartbeats. It answers
//! clients from those. Questions that come before any news of the primary wait for a moment.

use super::peer::{Heartbeat, Listing, Peer};
use super::{discovery, timeout};
use crate::AT_ONCE;
use crate::client::Awaited;
use crate::ctx::ServerCtx;
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_command::{CommandId, Group};
use dovetail_config::MemberAddress;

/// How long a member listens for the primary before it says that it knows none: after its start, and again after the start of
/// its election. The other members try to connect several times meanwhile.
const PATIENCE: Micros = Micros::from_secs(1);
/// A longer step of the load, such as a large transaction, has kept the member from listening.
const STEP_MAX: Micros = Micros::from_millis(250);
/// A heartbeat counts for this many election timeouts. A server that is loading reads its connections less often.
const TIMEOUTS_PER_HEARTBEAT: u64 = 4;

/// The members that have sent heartbeats while this server had no election. Only clients are told about them.
#[derive(Debug, Default)]
pub(crate) struct Overheard {
    members: Vec<Peer>,
    /// The primary that the last `+switch-master` has named.
    announced: Option<MemberAddress>,
    listening: Listening,
}

/// Since when a member that is starting has read its connections without a long break.
#[derive(Debug, Default)]
struct Listening {
    /// `None` before the first iteration.
    since: Option<Micros>,
    /// When the last iteration began, if the member had no election then.
    last_step: Option<Micros>,
}

impl Listening {
    fn since(&self, now: Micros) -> Micros {
        let has_stalled = self.last_step.is_some_and(|at| now.minus(at) > STEP_MAX);
        self.since.filter(|_| !has_stalled).unwrap_or(now)
    }

    fn count_iteration(&mut self, now: Micros, has_election: bool) {
        self.since = Some(self.since(now));
        self.last_step = (!has_election).then_some(now);
    }
}

impl Overheard {
    pub(super) fn members(&self) -> &[Peer] {
        &self.members
    }

    /// The member that has most recently said that it serves.
    pub(super) fn serving_primary(&self, now: Micros) -> Option<&Peer> {
        let serves = |peer: &&Peer| peer.status().is_some_and(|status| status.is_serving);
        let members = self.members.iter().filter(|peer| peer.is_up(now));
        members.filter(serves).max_by_key(|peer| peer.up_until())
    }
}

/// Notes a heartbeat that has arrived before the election has begun.
pub(super) fn overhear(ctx: &mut ServerCtx<'_>, heartbeat: Heartbeat) {
    let mut listed = ctx.config.replication.quorum_members.0.iter();
    let sender = listed.find(|address| Some(address.to_string()) == heartbeat.entry);
    let Some(address) = sender.cloned() else {
        return;
    };

    let lifetime = Micros(timeout(ctx.config).0 * TIMEOUTS_PER_HEARTBEAT);
    let up_until = ctx.now.monotonic.plus(lifetime);
    let members = &mut ctx.server.replication.overheard.members;
    members.retain(|peer| *peer.address() != address);
    let listing = Listing {
        address,
        node: None,
    };
    members.push(Peer::overheard(listing, heartbeat, up_until));
    announce_primary(ctx);
}

/// Publishes `+switch-master` when another member has begun to serve. A client may listen only to the member that it has asked.
fn announce_primary(ctx: &mut ServerCtx<'_>) {
    let overheard = &mut ctx.server.replication.overheard;
    let Some(primary) = overheard.serving_primary(ctx.now.monotonic) else {
        return;
    };

    let new = primary.address().clone();
    let old = overheard.announced.replace(new.clone());
    if old.as_ref() != Some(&new) {
        discovery::publish_switch(ctx, old.as_ref(), &new);
    }
}

/// Whether `command` asks about the shard, and must wait for news of the primary.
pub(crate) fn awaits_members(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    if !ctx.config.has_members() || ctx.commands.row(command).spec.group != Group::Sentinel {
        return false;
    }

    let now = ctx.now.monotonic;
    let replication = &ctx.server.replication;
    now < end_of_patience(replication, now) && !discovery::knows_primary(replication, now)
}

/// Lets the waiting questions go on, once they have an answer or have waited long enough.
pub(super) fn release_questions(server: &mut ServerState) {
    let now = server.now.monotonic;
    if server.config.has_members() {
        let has_election = server.replication.has_election();
        let listening = &mut server.replication.overheard.listening;
        listening.count_iteration(now, has_election);
    }

    if now >= next_release(server) {
        server.clients.wake_all(Awaited::Members);
    }
}

/// When [`release_questions`] must run next, if no event comes before.
pub(super) fn next_release(server: &ServerState) -> Micros {
    let replication = &server.replication;
    if server.clients.first_awaiting(Awaited::Members).is_none() {
        return Micros::NEVER;
    }
    if discovery::knows_primary(replication, server.now.monotonic) {
        return AT_ONCE;
    }

    end_of_patience(replication, server.now.monotonic)
}

/// Until when questions wait.
fn end_of_patience(replication: &Replication, now: Micros) -> Micros {
    let listening = replication.overheard.listening.since(now);
    let election = replication.election.as_deref();
    let since = election.map_or(listening, |election| election.since.max(listening));
    since.plus(PATIENCE)
}

#[cfg(test)]
mod tests {
    use super::{Listening, Micros};

    #[test]
    fn a_long_step_of_the_load_does_not_count_as_listening() {
        let at = Micros::from_millis;
        let mut listening = Listening::default();
        listening.count_iteration(at(1000), false);
        listening.count_iteration(at(1100), false);
        assert_eq!(listening.since(at(1200)), at(1000));
        assert_eq!(listening.since(at(5000)), at(5000));

        // Once there is an election, a slow command makes no question wait.
        listening.count_iteration(at(5000), true);
        assert_eq!(listening.since(at(9000)), at(5000));
    }
}
