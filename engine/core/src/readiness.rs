//! Readiness: whether clients should be sent to this server.
//!
//! This is the only definition. `/readyz` reports it over HTTP, and `HELLO READY` on the client port, where
//! `--check-ready` asks for it.

use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use crate::replication::PrimaryConn;
use dovetail_command::options::is;
use dovetail_resp::Args;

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
        Some(reason) => reason,
    };
    ctx.reply.simple(word);
}

/// Why clients should not be sent to this server now, in one word; `None` if it is ready.
///
/// A replica that has lost its primary stays ready, because clients may still read from it, unless
/// `replica-serve-stale-data` forbids that. A replica that cannot execute a change, or refuses to sync, is not
/// ready, because its primary continues without it. A primary that only refuses writes stays ready: it serves
/// reads, and the replicas that it waits for may need its service to reach it.
pub(crate) fn obstacle(ctx: &ServerCtx<'_>) -> Option<&'static str> {
    let replication = &ctx.server.replication;
    if ctx.server.shutdown.pending().is_some() {
        return Some("stopping");
    }

    if let Some(primary) = replication.primary() {
        if primary.is_syncing() {
            return Some("syncing");
        }
        if primary.stop_reason().is_some() {
            return Some("stopped");
        }
        if primary.is_refused() {
            return Some("diverged");
        }
        let is_loading = ctx.server.persistence.is_loading();
        let lacks_data = !primary.was_online() || replication.has_stale_data();
        if !is_loading && !matches!(primary.conn(), PrimaryConn::Online(..)) && lacks_data {
            return Some("connecting");
        }
    }

    if ctx.server.persistence.is_loading()
        || replication.awaits_log()
        || replication.is_copying_lost_data()
    {
        return Some("loading");
    }
    if replication.is_electing() {
        return Some("electing");
    }

    // While no slot has an owner, the cluster is still to be created, by a tool that waits for ready nodes.
    let view = ctx.server.cluster.as_ref().map(|bus| bus.present_view());
    if view.is_some_and(|view| !view.is_ok && view.owners().next().is_some()) {
        return Some("cluster");
    }
    if !ctx.modules.iter().all(|state| state.borrow().is_ready()) {
        return Some("indexing");
    }
    ctx.server.is_unit_suspended().then_some("busy")
}
