//! Whether the server is ready to serve clients, for `/readyz`.

use dovetail_context::Ctx;
use dovetail_replication::PrimaryConn;

/// Why clients should not be sent to this server now, in one word; `None` if it is ready.
///
/// A replica that has lost its primary stays ready, because clients may still read from it, unless
/// `replica-serve-stale-data` forbids that. One that cannot execute a change is not ready: its primary goes on without it.
pub(super) fn obstacle(ctx: &Ctx<'_>) -> Option<&'static str> {
    let replication = &ctx.replication;
    if replication.pending_shutdown.is_some() {
        return Some("stopping");
    }
    if let Some(primary) = &replication.primary {
        if primary.is_syncing() {
            return Some("syncing");
        }
        if primary.stop_reason.is_some() {
            return Some("stopped");
        }
        let is_loading = ctx.persist.load.is_some();
        let lacks_data = !primary.was_online || replication.has_stale_data();
        if !is_loading && !matches!(primary.conn, PrimaryConn::Online(..)) && lacks_data {
            return Some("connecting");
        }
    }
    if ctx.persist.load.is_some() {
        return Some("loading");
    }
    if (ctx.cluster.as_ref()).is_some_and(|bus| !bus.present_view().is_ok) {
        return Some("cluster");
    }
    if !ctx.modules.iter().all(|state| state.borrow().is_ready()) {
        return Some("indexing");
    }
    ctx.scripts.busy.is_some().then_some("busy")
}
