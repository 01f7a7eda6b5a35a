//! How a handler spreads long work over several turns; see [`dovetail_connections::unfinished`].

use crate::{Ctx, Wait};
use dovetail_connections::unfinished::Progress;
use std::any::Any;

/// Whether the running command may call [`suspend`]. Those of transactions and scripts may not, nor replayed changes.
#[must_use]
pub fn may_suspend(ctx: &mut Ctx<'_>) -> bool {
    !ctx.replays_records() && ctx.may_block()
}

/// Lets other clients go on. The handler must return `Ok` without a reply; a change is recorded at once. Its request soon runs
/// again from the start, and gets `progress` from [`resume`]. If it cannot run, `progress` is dropped.
pub fn suspend<T: Any>(ctx: &mut Ctx<'_>, progress: T) {
    keep(ctx, progress);
    ctx.wait(Wait::Slice);
}

/// Like [`suspend`], for a request that runs again because [`await_values`](crate::cold::await_values) has
/// returned true, or after [`ask`](super::shards::ask).
pub fn keep<T: Any>(ctx: &mut Ctx<'_>, progress: T) {
    debug_assert!(may_suspend(ctx), "the request would not run again");
    let progress = Progress {
        request: ctx.session().commands,
        nanos: ctx.effects.computed_ns + (ctx.stopwatch)().saturating_sub(ctx.measured_ns),
        value: Box::new(progress),
    };
    ctx.clients.unfinished.keep(ctx.conn, progress);
}

/// Takes what the running request has given to [`suspend`] or [`keep`]. `None` in its first run, and if that is no `T`.
pub fn resume<T: Any>(ctx: &mut Ctx<'_>) -> Option<T> {
    let request = ctx.session().commands;
    let (value, nanos) = ctx.clients.unfinished.take(ctx.conn, request)?;
    ctx.effects().computed_ns = nanos;
    Some(value)
}
