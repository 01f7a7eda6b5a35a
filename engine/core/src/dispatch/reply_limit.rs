//! Limits the reply of a read by the budget of its command, whatever the handler does.
//!
//! The handler first runs with the limits for a small input, which cost nothing to know. If its reply does not fit, the input
//! is measured. If that allows more, the handler runs once more: a read has changed nothing.
//!
//! A read that writes straight from the dataset, such as LRANGE, has no such budget. It runs once more if `maxmemory-clients auto`
//! has cut its reply and its request is lone (see `client::eviction`). Other reads may hold their result twice, as SORT does.

use crate::client::room_for_lone_reply;
use crate::ctx::{ServerCtx, call_handler};
use dovetail_command::budget::{Limits, OverBudget};
use dovetail_command::spec::{Run, Traits};
use dovetail_command::table::Row;
use dovetail_command::{CmdError, Group, Outcome, Server as _};
use dovetail_resp::{Args, Mark};

/// How many bytes of other replies may come before and after a lone reply in the same turn.
const SHORT_REPLIES_BYTES: usize = 64 << 10;

/// Runs the handler of a read whose reply can be long.
#[inline(never)]
pub(super) fn run_long_read(ctx: &mut ServerCtx<'_>, row: &Row, args: &Args<'_>) -> Outcome {
    let run = row.run;
    if !row.spec.traits.intersects(Traits::BOUNDS_OWN_REPLY) {
        let bytes = ctx.limits().writable_bytes();
        return attempt(ctx, run, args, bytes).unwrap_or_else(|| run_again(ctx, run, args, bytes));
    }

    let (start, client_limit) = (ctx.reply.buf.mark(), ctx.reply.buf.most());
    let outcome = call_handler(ctx, run, args);
    if !ctx.reply.buf.is_cut() {
        return outcome;
    }
    retry_as_lone_request(ctx, row, args, start, client_limit).unwrap_or(outcome)
}

/// Runs a read again, whose reply began at `start` and was cut at `client_limit`. `None` if it stays cut.
#[cold]
fn retry_as_lone_request(
    ctx: &mut ServerCtx<'_>,
    row: &Row,
    args: &Args<'_>,
    start: Mark,
    client_limit: usize,
) -> Option<Outcome> {
    let was_cut_before = client_limit == 0;
    let can_repeat = only_copies(row.spec.group) && !ctx.server.effects.any;
    if was_cut_before || !can_repeat || ctx.server.is_in_script() {
        return None;
    }

    let room = room_for_lone_reply(ctx);
    ctx.reply.buf.take_back(start, room);
    if room <= client_limit || ctx.reply.buf.len() > SHORT_REPLIES_BYTES {
        ctx.reply.buf.cut();
        return None;
    }
    let outcome = call_handler(ctx, row.run, args);

    // The room was for this reply only.
    let buf = &mut *ctx.reply.buf;
    let limit = client_limit.max(buf.mark().copied_bytes() + SHORT_REPLIES_BYTES);
    buf.tail().shrink_to(limit);
    buf.limit(limit.min(room));
    Some(outcome)
}

/// Whether the reads of this group that bound their own reply only copy elements. A search collects its results first, and may
/// advance a cursor.
const fn only_copies(group: Group) -> bool {
    use Group::{Generic, Hash, List, Set, SortedSet, Stream, String};
    matches!(
        group,
        Generic | Hash | List | Set | SortedSet | Stream | String
    )
}

#[cold]
fn run_again(ctx: &mut ServerCtx<'_>, run: Run, args: &Args<'_>, tried: u64) -> Outcome {
    let limits = ctx.limits();
    let input = ctx.input_with_unnamed_keys(args);
    let allowed = Limits::of_input(input).writable_bytes();
    // A handler with effects, such as one that has resumed its progress, would not do the same again.
    if allowed > tried
        && !ctx.server.effects.any
        && let Some(outcome) = attempt(ctx, run, args, allowed)
    {
        return outcome;
    }
    if tried < limits.memory {
        return Err(OverBudget::Steps.into());
    }
    Err(OverBudget::Memory.into())
}

/// Runs a handler whose reply may have `bytes` bytes. Returns `None`, and takes the reply back, if
/// it needs more.
#[inline]
fn attempt(ctx: &mut ServerCtx<'_>, run: Run, args: &Args<'_>, bytes: u64) -> Option<Outcome> {
    let start = ctx.reply.buf.mark();
    // `most` is the size limit of the buffer. A buffer that exceeds it drops its output (`is_cut`).
    let client_limit = ctx.reply.buf.most();
    let limit = start
        .copied_bytes()
        .saturating_add(usize::try_from(bytes).unwrap_or(usize::MAX));
    // The client's own output limit may be lower than the budget. It stays in force then.
    let is_tighter = limit < client_limit;
    if is_tighter {
        ctx.reply.buf.limit(limit);
    }

    let outcome = call_handler(ctx, run, args);
    let has_refused = matches!(&outcome, Err(error) if *error == CmdError::RESULT_TOO_LARGE);
    if is_tighter && (has_refused || ctx.reply.buf.is_cut()) {
        ctx.reply.buf.take_back(start, client_limit);
        return None;
    }

    if outcome.is_err() {
        // A handler may run out of budget after it has begun its reply.
        ctx.reply.buf.take_back(start, client_limit);
    } else if is_tighter {
        ctx.reply.buf.limit(client_limit);
    }
    Some(outcome)
}
