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

/// How long a member listens for the primary before it says that it knows none: after its start, and again after the start of
/// its election. The other members try to connect several times meanwhile.
const PATIENCE: Micros = Micros::from_secs(1);
/// A heartbeat counts for this many election timeouts. A server that is loading reads its connections less often.
const TIMEOUTS_PER_HEARTBEAT: u64 = 4;

/// Notes a heartbeat that has arrived before the election has begun.
pub(super) fn record_heartbeat(ctx: &mut ServerCtx<'_>, heartbeat: Heartbeat) {
    let mut listed = ctx.config.replication.quorum_members.0.iter();
    let sender = listed.find(|address| Some(address.to_string()) == heartbeat.entry);
    let Some(address) = sender.cloned() else {
        return;
    };

    let lifetime = Micros(timeout(ctx.config).0 * TIMEOUTS_PER_HEARTBEAT);
    let up_until = ctx.now.monotonic.plus(lifetime);
    let members = &mut ctx.server.replication.discovery.heartbeat_senders;
    members.retain(|peer| *peer.address() != address);
    let listing = Listing {
        address,
        node: None,
    };
    members.push(Peer::from_heartbeat(listing, heartbeat, up_until));
    discovery::announce_primary(ctx);
}

/// Whether `command` asks about the shard, and must wait for news of the primary.
pub(crate) fn awaits_members(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    if !ctx.config.has_members() || ctx.commands.row(command).spec.group != Group::Sentinel {
        return false;
    }

    let now = ctx.now.monotonic;
    let replication = &ctx.server.replication;
    let started = ctx.server.stats.started().monotonic;
    now < end_of_patience(replication, started) && !discovery::knows_primary(replication, now)
}

/// Lets the waiting questions go on, once they have an answer or have waited long enough.
pub(super) fn release_questions(server: &mut ServerState) {
    if server.now.monotonic >= next_release(server) {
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

    end_of_patience(replication, server.stats.started().monotonic)
}

/// Until when questions wait. Nothing extends this during the load, because a member whose steps are slow may never get
/// news: with a password, the others give up before they have logged in.
fn end_of_patience(replication: &Replication, started: Micros) -> Micros {
    let election = replication.election.as_deref();
    let since = election.map_or(started, |election| election.since);
    since.plus(PATIENCE)
}
