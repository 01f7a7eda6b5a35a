//! Postpones a request that cannot finish yet. Other clients are served meanwhile, and later it runs from the start.

use super::Flow;
use crate::client::Awaited;
use crate::ctx::{Caller as _, ServerCtx};
use crate::tiering;
use dovetail_base::ids::PRIMARY;
use dovetail_command::computation::Computation;

/// Makes the current request wait for `awaited`, and undoes what the start of the request has changed in the session.
pub(super) fn postpone(ctx: &mut ServerCtx<'_>, awaited: Awaited) -> Flow {
    tiering::on_postponed(ctx, awaited);
    ctx.server.clients.postpone(ctx.conn, awaited);
    ctx.session().rewind_request();
    if let Some(client) = ctx.server.tracking.get_mut(ctx.conn) {
        client.postpone_request();
    }
    Flow::Postponed
}

/// Begins the long computation that the running command needs, unless other computations come first. The client
/// waits, and its request runs again later.
pub(super) fn wait_for_computation(ctx: &mut ServerCtx<'_>, computation: Box<Computation>) -> Flow {
    let has_begun = ctx.server.clients.begin_computation(computation);
    if ctx.conn == PRIMARY {
        // The primary's change is not postponed like a request: it stays in the stream and is executed later.
        debug_assert!(has_begun, "the change would never be executed");
        return Flow::Postponed;
    }
    if has_begun {
        postpone(ctx, Awaited::Result)
    } else {
        postpone(ctx, Awaited::Turn)
    }
}
