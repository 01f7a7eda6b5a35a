//! Postpones a request that cannot finish yet. Other clients are served meanwhile, and later it runs from the start.

use super::Flow;
use crate::client::{Awaited, Clients, SessionFlags, WritePause};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::ids::PRIMARY;

/// Makes the current request wait for `awaited`, and undoes what the start of the request has changed in the session.
pub(super) fn postpone(ctx: &mut ServerCtx<'_>, awaited: Awaited) -> Flow {
    // Long reads would wait for the end of the pause too, if the request kept its input lock. It has changed nothing yet.
    let clients = &mut *ctx.server.clients;
    if awaited == Awaited::EndOfPause
        && has_long_pause(clients)
        && ctx.keyspace.input_locks().is_held_by(ctx.conn)
    {
        clients.continuations_mut().drop_ended(ctx.conn, u64::MAX);
    }

    clients.park(ctx.conn, awaited);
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

/// Flow control and the pauses of MIGRATE do not count. They are short and can follow each other closely, so a command would
/// never end if it started again after each.
fn has_long_pause(clients: &Clients) -> bool {
    clients.pause().is_some()
        || clients.has_other_write_pause(WritePause::Migration)
        || clients.held_slots().is_some()
}
