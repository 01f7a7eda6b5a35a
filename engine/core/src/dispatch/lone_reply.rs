//! Gives a read a second attempt if its reply was cut by `maxmemory-clients auto`, and its request is lone (`client::eviction`).
//!
//! The first attempt cannot get that room: scripts and some commands take the limit of the buffer for what they may hold twice.

use super::reply_limit::run_handler;
use crate::client::room_for_lone_reply;
use crate::ctx::ServerCtx;
use dovetail_command::table::Row;
use dovetail_command::{CommandInfo, Flags, Group, Outcome, Server as _};
use dovetail_resp::{Args, Mark};

/// How many bytes of other replies may come before and after a lone reply in the same turn.
const SHORT_REPLIES_BYTES: usize = 64 << 10;

/// Runs the current command again, whose reply began at `start` and was cut at `client_limit`. `None` if it stays cut.
#[cold]
pub(super) fn retry_as_lone_request(
    ctx: &mut ServerCtx<'_>,
    row: &Row,
    args: &Args<'_>,
    start: Mark,
    client_limit: usize,
) -> Option<Outcome> {
    let was_cut_before = client_limit == 0;
    let can_repeat = is_plain_read(row.spec) && !ctx.server.effects.any;
    if was_cut_before || !can_repeat || ctx.server.is_in_script() {
        return None;
    }

    let room = room_for_lone_reply(ctx);
    ctx.reply.buf.take_back(start, room);
    if room <= client_limit || ctx.reply.buf.len() > SHORT_REPLIES_BYTES {
        ctx.reply.buf.cut();
        return None;
    }
    let outcome = run_handler(ctx, row, args);

    let buf = &mut *ctx.reply.buf;
    let limit = client_limit.max(buf.mark().copied_bytes() + SHORT_REPLIES_BYTES);
    buf.tail().shrink_to(limit);
    buf.limit(limit.min(room));
    Some(outcome)
}

/// Whether the command changes nothing at all. A read of a module may, for example, advance a cursor.
fn is_plain_read(spec: &CommandInfo) -> bool {
    use Group::{Array, Generic, Geo, Hash, List, Set, SortedSet, Stream, String};
    spec.flags.intersects(Flags::READONLY)
        && matches!(
            spec.group,
            Array | Generic | Geo | Hash | List | Set | SortedSet | Stream | String
        )
}
