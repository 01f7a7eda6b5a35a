//! The readiness probe `/readyz`: whether the server is ready to serve clients.

use crate::ctx::ServerCtx;
use crate::replication::PrimaryConn;

/// Why clients should not be sent to this server now, in one word; `None` if it is ready.
///
/// A replica that has lost its primary stays ready, because clients may still read from it, unless
/// `replica-serve-stale-data` forbids that. A replica that cannot execute a change is not ready,
/// because its primary continues without it.
pub(super) fn obstacle(ctx: &ServerCtx<'_>) -> Option<&'static str> {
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

    let cluster = ctx.server.cluster.as_ref();
    if cluster.is_some_and(|bus| !bus.present_view().is_ok) {
        return Some("cluster");
    }
    if !ctx.modules.iter().all(|state| state.borrow().is_ready()) {
        return Some("indexing");
    }
    ctx.server.is_unit_suspended().then_some("busy")
}
