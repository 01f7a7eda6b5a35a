//! Sends clients away from a server that cannot serve them, so that they look for the current primary.
//!
//! An error alone is not enough. A blocked client or a subscriber sends no request that could fail, and some libraries,
//! such as ioredis, ask for the primary again only when their connection closes.
//!
//! | client | primary that is cut off | former primary, if the client connected before the demotion |
//! | --- | --- | --- |
//! | uses data, or publishes | gets an error, and is disconnected | the same, if a replica refuses the request |
//! | blocked, or in WAIT | gets an error, and is disconnected | see `roles` |
//! | subscribes, or caches keys | is disconnected | is disconnected |
//!
//! With `quorum-members`, it does not matter when the client connected. A pool reconnects to the former primary before it
//! hears of the new one, and keeps every connection that stays open.
//!
//! A shard that elects its primary leaves out the error if a client is blocked or its write is unconfirmed
//! ([`Replication::hangs_up`]). Job workers reconnect after a crash, but take an error for a bug, and stop.
//!
//! In a cluster, `CLUSTERDOWN` and `MOVED` make clients reload the slots, so a client that gets an error stays connected.
//!
//! Invariant: only what a client asks for gets it disconnected. Connections that use no data, such as those of operators
//! and other servers, stay open. An idle client stays too: if its connection closed while a write was on its
//! way, it could not know that the write was never run. The exception is a client that has written to one of the
//! `quorum-members` that hangs up, and has begun no transaction.

use super::{Stage, is_discovery_channel};
use crate::NEVER;
use crate::blocking::UnblockReason;
use crate::client::{Session, SessionFlags};
use crate::ctx::ServerCtx;
use crate::pubsub::Topic;
use crate::replication::state::Replication;
use crate::replication::{ReplicationRestriction, no_quorum_error};
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_command::CmdError;
use dovetail_command::ctx::BlockedOn;
use dovetail_config::Config;
use std::collections::BTreeSet;

/// How often a primary that is cut off looks for clients that have begun to wait or to listen since the last time.
const SWEEP_PERIOD: Micros = Micros::from_millis(100);
/// A new shard gets at least this long to form, because an operator may still be starting its servers.
const FOUNDING_PATIENCE: Micros = Micros::from_secs(10);

/// What this server can do for the clients that take it for the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ServiceState {
    /// It is a confirmed primary.
    Serving,
    /// It was made a primary, and a majority may still confirm it in a moment.
    Unconfirmed { since: Micros },
    /// It acts as a primary without a majority. Another server may have replaced it.
    CutOff { next_sweep: Micros },
    /// It is a replica.
    #[default]
    Following,
}

/// Decides which clients must look for another server.
#[derive(Debug, Default)]
pub(super) struct Dismissal {
    state: ServiceState,
    /// The clients with a lower CLIENT ID connected before this server last became a replica.
    first_client_of_replica: u64,
    /// Whether this server has `quorum-members`, so that its clients can ask for the primary again.
    is_member: bool,
    /// The clients that got a refusal, and may have to be disconnected at the end of the iteration.
    refused: BTreeSet<ConnId>,
}

impl Dismissal {
    /// Whether this client takes this server for a working primary, which it is not.
    fn misleads(&self, session: &Session) -> bool {
        let is_server = session.has(SessionFlags::REPLICA | SessionFlags::SLOT_PEER);
        if is_server || session.is_primary() {
            return false;
        }
        match self.state {
            _ if session.has(SessionFlags::DISCOVERY) => false,
            ServiceState::Serving | ServiceState::Unconfirmed { .. } => false,
            ServiceState::CutOff { .. } => true,
            ServiceState::Following => {
                self.is_member || session.client_id() < self.first_client_of_replica
            }
        }
    }

    /// When [`advance`] must run next, if no event comes before.
    pub(super) const fn due(&self) -> Micros {
        match self.state {
            ServiceState::CutOff { next_sweep } => next_sweep,
            _ => NEVER,
        }
    }
}

impl Replication {
    /// Whether a client whose request is interrupted by a failover loses its connection instead of getting an error.
    pub(crate) const fn hangs_up(&self, config: &Config) -> bool {
        self.has_election() && !config.replication.quorum_uncertain_errors
    }

    /// Notes that the client `conn` was refused because this server is not a confirmed primary.
    pub(crate) fn note_refused_client(&mut self, conn: ConnId) {
        if let Some(quorum) = &mut self.quorum {
            quorum.dismissal.refused.insert(conn);
        }
    }
}

/// Refuses a message that would not reach the subscribers, because they have moved to the current primary.
///
/// # Errors
/// With the error for the publisher.
pub(crate) fn check_publisher(ctx: &mut ServerCtx<'_>) -> Result<(), CmdError> {
    let quorum = ctx.server.replication.quorum.as_deref();
    let session = ctx.server.clients.session(ctx.conn);
    let (Some(quorum), Some(session)) = (quorum, session) else {
        return Ok(());
    };
    // The replicas of a cluster forward messages over the bus.
    let is_in_cluster = ctx.config.cluster.cluster_enabled;
    let is_forwarded = is_in_cluster && ctx.server.replication.is_replica();
    if is_forwarded || !quorum.dismissal.misleads(session) {
        return Ok(());
    }

    ctx.server.replication.note_refused_client(ctx.conn);
    Err(CmdError::fixed(no_quorum_error(is_in_cluster)))
}

/// Follows the state of this server, and sends away the clients that it cannot serve.
pub(super) fn advance(server: &mut ServerState) {
    let now = server.now.monotonic;
    let Some(mut state) = next_state(server) else {
        return;
    };
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return;
    };
    let dismissal = &mut quorum.dismissal;

    let is_demoted = state == ServiceState::Following && dismissal.state != state;
    if is_demoted {
        dismissal.first_client_of_replica = server.clients.next_client_id();
    }
    let mut is_sweep_due = false;
    if let ServiceState::CutOff { next_sweep } = &mut state
        && now >= *next_sweep
    {
        *next_sweep = now.plus(SWEEP_PERIOD);
        is_sweep_due = true;
    }
    dismissal.state = state;
    dismissal.is_member = server.config.has_members();
    let refused = std::mem::take(&mut dismissal.refused);

    let is_in_cluster = server.cluster.is_some();
    if is_sweep_due {
        end_waits(server);
    }
    if is_sweep_due || (is_demoted && !is_in_cluster) {
        disconnect_listeners(server);
        if !is_in_cluster && server.replication.hangs_up(&server.config) {
            disconnect_idle_writers(server);
        }
    }
    if !is_in_cluster {
        for conn in refused {
            disconnect_refused(server, conn);
        }
    }
}

/// The state that follows from the present role and the previous state. `None` outside a linearizable shard.
fn next_state(server: &ServerState) -> Option<ServiceState> {
    let now = server.now.monotonic;
    let replication = &server.replication;
    let quorum = replication.quorum.as_deref()?;
    let cut_off = ServiceState::CutOff { next_sweep: now };

    let is_refusing = matches!(
        replication.restriction(),
        ReplicationRestriction::NoQuorum { .. }
    );
    Some(match (&quorum.stage, quorum.dismissal.state) {
        (Stage::Following(_), _) => ServiceState::Following,
        _ if !is_refusing => ServiceState::Serving,
        (_, state @ ServiceState::CutOff { .. }) => state,
        // Its last round has already waited for `repl-ack-timeout-ms`.
        (Stage::Leading(_), _) => cut_off,
        (_, ServiceState::Unconfirmed { since }) if now.minus(since) > patience(server) => cut_off,
        (_, state @ ServiceState::Unconfirmed { .. }) => state,
        (_, ServiceState::Serving | ServiceState::Following) => {
            ServiceState::Unconfirmed { since: now }
        }
    })
}

/// How long a nominee keeps its clients while it waits for a majority.
fn patience(server: &ServerState) -> Micros {
    let settings = &server.config.replication;
    let millis = u64::from(settings.repl_ack_timeout_ms) + u64::from(settings.quorum_lease_ms);
    let election = Micros::from_millis(millis);
    match (server.replication.is_without_shard(), &server.cluster) {
        (false, _) => election,
        (true, None) => election.max(FOUNDING_PATIENCE),
        // A new node of a cluster serves no slots, and its pub/sub works over the bus.
        (true, Some(_)) => NEVER,
    }
}

/// Ends the waits that only a majority could end.
fn end_waits(server: &mut ServerState) {
    let needs_majority = |on: &BlockedOn| {
        matches!(
            on,
            BlockedOn::Keys { .. }
                | BlockedOn::Replicas { .. }
                | BlockedOn::Durability { replicas: 1.., .. }
        )
    };
    for conn in server.blocked.waiting_for(&needs_majority) {
        server.blocked.unblock(conn, UnblockReason::NoMajority);
    }
}

/// Disconnects subscribers and clients that cache keys. They would take silence to mean that nothing has happened.
///
/// A new subscriber is disconnected too, rather than refused: ioredis ends the process if it cannot subscribe again.
fn disconnect_listeners(server: &mut ServerState) {
    disconnect_misled(server, |session| {
        let mut channels = session.subscriptions().names(Topic::Channel);
        let subscriptions = session.subscriptions();
        // Clients need the discovery channels most while a primary is cut off. They are no excuse for other subscriptions.
        let needs_primary = session.has(SessionFlags::TRACKING)
            || subscriptions.count(Topic::Pattern) + subscriptions.count(Topic::Shard) > 0
            || !channels.all(|channel| is_discovery_channel(channel));
        needs_primary && !session.has(SessionFlags::CLOSING)
    });
}

/// Disconnects the idle clients that have written. A pool replaces a closed connection before it uses it, whereas a refusal
/// reaches the application: RQ would stop after each job during which the primary has changed.
///
/// A client in a transaction stays until that is refused. Lettuce would reconnect, and send EXEC without its WATCH.
fn disconnect_idle_writers(server: &mut ServerState) {
    let busy = SessionFlags::MULTI | SessionFlags::WAITING | SessionFlags::CLOSING;
    disconnect_misled(server, |session| {
        session.last_write_offset() > 0 && !session.has(busy) && !session.is_watching()
    });
}

/// Disconnects the clients that take this server for a working primary, and for which `is_affected` holds.
fn disconnect_misled(server: &mut ServerState, is_affected: impl Fn(&Session) -> bool) {
    let Some(quorum) = server.replication.quorum.as_deref() else {
        return;
    };

    let conns = (0..server.clients.slots()).filter_map(|slot| server.clients.at(slot));
    let misled: Vec<ConnId> = conns
        .filter(|conn| is_affected(conn.session()) && quorum.dismissal.misleads(conn.session()))
        .map(|conn| conn.id())
        .collect();
    for conn in misled {
        server.clients.close_after_reply(conn);
    }
}

/// Disconnects a client that was refused, once it has a reply to each request that has arrived.
fn disconnect_refused(server: &mut ServerState, conn: ConnId) {
    let quorum = server.replication.quorum.as_deref_mut();
    let (Some(quorum), Some(session)) = (quorum, server.clients.session(conn)) else {
        return;
    };
    if !quorum.dismissal.misleads(session) {
        return;
    }

    // A client that reconnects in the middle of MULTI might send the rest of its commands outside the transaction.
    if session.has(SessionFlags::MULTI | SessionFlags::WAITING) {
        quorum.dismissal.refused.insert(conn);
    } else {
        server.clients.close_after_reply(conn);
    }
}
