//! Postpones a request that cannot finish yet. Other clients are served meanwhile, and later it runs from the start.

use super::Flow;
use crate::client::{Awaited, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::ids::PRIMARY;

/// Makes the current request wait for `awaited`, and undoes what the start of the request has changed in the session.
pub(super) fn postpone(ctx: &mut ServerCtx<'_>, awaited: Awaited) -> Flow {
    ctx.server.clients.park(ctx.conn, awaited);
    if ctx.conn == PRIMARY {
        // The change stays in the replication stream, which goes on when this wait has ended.
        ctx.session().set_flags(SessionFlags::UNFINISHED_CHANGE);
    }

    ctx.session().rewind_request();
    if let Some(client) = ctx.server.tracking.get_mut(ctx.conn) {
        client.postpone_request();
    }
    Flow::Postponed
}
