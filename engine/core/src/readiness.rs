//! Readiness: whether clients should be sent to this server.
//!
//! This is the only definition. `/readyz` reports it over HTTP, and `HELLO READY` on the client port, where
//! `--check-ready` asks for it.

use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use crate::replication::PrimaryConn;
use dovetail_command::options::is;
use dovetail_resp::Args;

/// Why a server is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Stopping,
    Syncing,
    Stopped,
    Diverged,
    Connecting,
    Loading,
    Electing,
    Cluster,
    Indexing,
    Busy,
}

impl Obstacle {
    /// The answer to a probe. Scripts compare it, so it never changes.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::Syncing => "syncing",
            Self::Stopped => "stopped",
            Self::Diverged => "diverged",
            Self::Connecting => "connecting",
            Self::Loading => "loading",
            Self::Electing => "electing",
            Self::Cluster => "cluster",
            Self::Indexing => "indexing",
            Self::Busy => "busy",
        }
    }

    /// The explanation on the status page. An obstacle that does not pass by itself comes with an alert, which has the remedy.
    pub(crate) const fn sentence(self) -> &'static str {
        match self {
            Self::Stopping => "The server is shutting down",
            Self::Syncing => "This replica is in a full resync with its primary",
            Self::Stopped => {
                "This replica has stopped applying changes, and waits for a full resync"
            }
            Self::Diverged => {
                "This replica keeps its data and does not follow its primary, which has lost data"
            }
            Self::Connecting => {
                "This replica is not connected to its primary, and has no data that it may serve"
            }
            Self::Loading => {
                "The server is loading or recovering its data, and refuses most commands"
            }
            Self::Electing => {
                "This server knows no elected primary. An election needs a majority of the members"
            }
            Self::Cluster => "This cluster node serves no keys",
            Self::Indexing => "The server is building its search indexes, and queries wait",
            Self::Busy => "The server refuses commands until a script or a transaction ends",
        }
    }
}

/// Whether the request is `HELLO READY`. HELLO carries the question because it needs no login, no ACL rule can deny
/// it, and it runs in every state of a server or a sentinel.
pub(crate) fn is_probe(args: &Args<'_>) -> bool {
    args.len() == 2 && is(args.get(0), "hello") && is(args.get(1), "ready")
}

/// Replies to `HELLO READY`. A client on another machine learns the reason only if it has logged in.
pub(crate) fn answer_probe(ctx: &mut ServerCtx<'_>) {
    let session = ctx.session();
    let is_stranger = session.has(SessionFlags::AUTH_REQUIRED) && !session.is_local();

    let word = match obstacle(ctx) {
        None => "ready",
        Some(_) if is_stranger => "unavailable",
        Some(obstacle) => obstacle.word(),
    };
    ctx.reply.simple(word);
}

/// Why clients should not be sent to this server now; `None` if it is ready.
///
/// A replica that has lost its primary stays ready, because clients may still read from it, unless
/// `replica-serve-stale-data` forbids that. A replica that cannot execute a change, or refuses to sync, is not
/// ready, because its primary continues without it. A primary that only refuses writes stays ready: it serves
/// reads, and the replicas that it waits for may need its service to reach it.
pub(crate) fn obstacle(ctx: &ServerCtx<'_>) -> Option<Obstacle> {
    let replication = &ctx.server.replication;
    if ctx.server.shutdown.pending().is_some() {
        return Some(Obstacle::Stopping);
    }

    if let Some(primary) = replication.primary() {
        if primary.is_syncing() {
            return Some(Obstacle::Syncing);
        }
        if primary.stop_reason().is_some() {
            return Some(Obstacle::Stopped);
        }
        if primary.is_refused() {
            return Some(Obstacle::Diverged);
        }
        let is_loading = ctx.server.persistence.is_loading();
        let lacks_data = !primary.was_online() || replication.has_stale_data();
        if !is_loading && !matches!(primary.conn(), PrimaryConn::Online(..)) && lacks_data {
            return Some(Obstacle::Connecting);
        }
    }

    if ctx.server.persistence.is_loading()
        || replication.awaits_log()
        || replication.is_copying_lost_data()
    {
        return Some(Obstacle::Loading);
    }
    if replication.is_electing() {
        return Some(Obstacle::Electing);
    }

    // While no slot has an owner, the cluster is still to be created, by a tool that waits for ready nodes.
    let view = ctx.server.cluster.as_ref().map(|bus| bus.present_view());
    if view.is_some_and(|view| !view.is_ok && view.owners().next().is_some()) {
        return Some(Obstacle::Cluster);
    }
    if !ctx.modules.iter().all(|state| state.borrow().is_ready()) {
        return Some(Obstacle::Indexing);
    }
    ctx.server.is_unit_suspended().then_some(Obstacle::Busy)
}
