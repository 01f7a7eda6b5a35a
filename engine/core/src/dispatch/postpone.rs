//! Postpones a request that cannot finish yet. Other clients are served meanwhile, and later it runs from the start.

use super::Flow;
use crate::client::{Awaited, WritePause};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::ids::PRIMARY;
use dovetail_command::computation::Computation;

/// Makes the current request wait for `awaited`, and undoes what the start of the request has changed in the session.
pub(super) fn postpone(ctx: &mut ServerCtx<'_>, awaited: Awaited) -> Flow {
    // A paused external operation gives up its turn, or large reads would also wait for the end of a pause of writes. It has
    // changed nothing yet, and starts again afterwards. The pauses of MIGRATE are short and can follow each other closely, so
    // the operation would never end if it started again after each.
    let is_long_pause = awaited == Awaited::EndOfPause
        && !ctx.server.clients.has_write_pause(WritePause::Migration);
    let tier = ctx.keyspace.tier();
    if is_long_pause && tier.is_some_and(|tier| tier.has_turn(ctx.conn)) {
        let continuations = ctx.server.clients.continuations_mut();
        continuations.drop_ended(ctx.conn, u64::MAX);
    }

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
