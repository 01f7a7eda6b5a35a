//! How a handler yields, to spread long work over several iterations of the event loop; see [`crate::continuation`].

use crate::continuation::Progress;
use crate::{Ctx, Wait, Waiting};
use std::any::Any;

/// Whether the running command may call [`suspend`]. Those of transactions and scripts may not, nor replayed changes.
#[must_use]
pub fn may_suspend(ctx: &mut Ctx<'_>) -> bool {
    !ctx.replays_records() && ctx.may_block()
}

/// Lets other clients run. The request soon runs again from its start, and gets `progress` from
/// [`resume`]. If it cannot run, `progress` is dropped. The changes so far are propagated at once.
pub fn suspend<T: Any>(ctx: &mut Ctx<'_>, progress: T) -> Waiting {
    keep(ctx, progress);
    ctx.server.wait(Wait::Slice)
}

/// Keeps `progress` for the next run of a request that is already [`Waiting`], for example for cold
/// values or for other nodes.
pub fn keep<T: Any>(ctx: &mut Ctx<'_>, progress: T) {
    debug_assert!(
        may_suspend(ctx) || ctx.server.is_lone_change(ctx.conn),
        "the request would not run again"
    );
    let progress = Progress {
        request: ctx.server.request_number(ctx.conn),
        nanos: elapsed_nanos(ctx),
        value: Box::new(progress),
    };
    ctx.server.continuations_mut().keep(ctx.conn, progress);
}

/// The time of all slices of the running request so far.
#[must_use]
pub fn elapsed_nanos(ctx: &Ctx<'_>) -> u64 {
    ctx.server.earlier_ns() + (ctx.clock_ns)().saturating_sub(ctx.measured_ns)
}

/// Takes what the running request has given to [`suspend`] or [`keep`]. `None` in its first run, and if that is no `T`.
pub fn resume<T: Any>(ctx: &mut Ctx<'_>) -> Option<T> {
    let request = ctx.server.request_number(ctx.conn);
    let (value, nanos) = ctx.server.continuations_mut().take(ctx.conn, request)?;
    ctx.server.set_earlier_ns(nanos);
    Some(value)
}
