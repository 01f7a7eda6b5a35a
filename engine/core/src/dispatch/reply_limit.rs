//! Limits the reply of a read by the budget of its command, whatever the handler does.
//!
//! The handler first runs with the limits for a small input, which cost nothing to know. If its reply does not fit, the input
//! is measured. If that allows more, the handler runs once more: a read has changed nothing.

use crate::ctx::{ServerCtx, call_handler};
use dovetail_command::budget::{Limits, OverBudget};
use dovetail_command::spec::Run;
use dovetail_command::table::Row;
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::Args;

/// Runs the handler of any command.
#[inline(always)]
pub(super) fn run_handler(ctx: &mut ServerCtx<'_>, row: &Row, args: &Args<'_>) -> Outcome {
    if row.limits_reply {
        run_with_reply_limit(ctx, row.run, args)
    } else {
        call_handler(ctx, row.run, args)
    }
}

/// Runs the handler of a read. A reply that is over the budget is replaced by an error.
#[inline(never)]
fn run_with_reply_limit(ctx: &mut ServerCtx<'_>, run: Run, args: &Args<'_>) -> Outcome {
    let bytes = ctx.limits().writable_bytes();
    attempt(ctx, run, args, bytes).unwrap_or_else(|| run_again(ctx, run, args, bytes))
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
