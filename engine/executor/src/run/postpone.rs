//! Postpones a request that cannot run yet. Other clients are served meanwhile, and later it runs from the start.

use super::Flow;
use dovetail_connections::computation::Computation;
use dovetail_connections::{PRIMARY, SessionFlags};
use dovetail_context::Ctx;

/// Postpones the current request, which has changed nothing yet. It runs again after `Postponed::wake`.
pub(super) fn postpone_request(ctx: &mut Ctx<'_>) -> Flow {
    ctx.clients.postponed.push(ctx.conn);
    hold_request(ctx, SessionFlags::PAUSED)
}

/// Like [`postpone_request`], for a request that runs again when `Fetching::take_ready` names its client.
pub(super) fn wait_for_store(ctx: &mut Ctx<'_>) -> Flow {
    hold_request(
        ctx,
        SessionFlags(SessionFlags::PAUSED.0 | SessionFlags::AWAITS_STORE.0),
    )
}

/// Like [`postpone_request`], for a request that has done a slice of its work, and queues for the next one.
pub(super) fn wait_for_next_slice(ctx: &mut Ctx<'_>) -> Flow {
    ctx.clients.unfinished.queue.push_back(ctx.conn);
    hold_request(ctx, SessionFlags::PAUSED)
}

/// Like [`postpone_request`], for a request that runs again when other nodes have answered its inquiry.
pub(super) fn wait_for_nodes(ctx: &mut Ctx<'_>) -> Flow {
    ctx.clients.unfinished.asking.insert(ctx.conn);
    hold_request(ctx, SessionFlags::PAUSED)
}

/// Makes the client wait with the flags `how`, and undoes what the start of its request has changed in its session.
fn hold_request(ctx: &mut Ctx<'_>, how: SessionFlags) -> Flow {
    ctx.clients.begin_wait(ctx.conn, how);
    let session = ctx.session();
    if session.flags.take(SessionFlags::ASKED) {
        session.flags.set(SessionFlags::ASKING);
    }
    session.commands -= 1;
    if let Some(client) = ctx.tracking.get_mut(ctx.conn) {
        client.postpone_request();
    }
    Flow::Postponed
}

/// Begins the long computation that the running command needs, unless other computations come first. The client
/// waits, and its request runs again later.
pub(super) fn wait_for_computation(ctx: &mut Ctx<'_>, computation: Box<Computation>) {
    let has_begun = ctx.clients.begin_computation(computation);
    if ctx.conn == PRIMARY {
        // The primary's change is not postponed like a request: it stays in the stream and is executed later.
        debug_assert!(has_begun, "the change would never be executed");
        return;
    }
    if !has_begun && ctx.clients.computation().is_none() {
        // Wake the client here: no other computation is running whose end would resume it.
        ctx.clients.postponed.wake();
    }
    postpone_request(ctx);
}
