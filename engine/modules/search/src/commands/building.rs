//! No command reads an index that lacks documents: it waits until the index is built, or gets an error.
//!
//! A request that waits does slices of the build itself. So it needs no wakeup, and it takes no time from the build.

use super::{common, time_limit};
use crate::catalog::Catalog;
use dovetail_base::Micros;
use dovetail_command::cold::await_batch;
use dovetail_command::module::resumable::{Continuation, SliceResult, pause, resumed};
use dovetail_command::module::{may_suspend, state};
use dovetail_command::{CmdError, Ctx};
use dovetail_seam::index::Progress;

/// How long a request waits if neither TIMEOUT nor `search-timeout` limits it.
const WAIT_DEFAULT: Micros = Micros::from_secs(60);

const LOADING: CmdError =
    CmdError::fixed("LOADING the index is being built; FT.INFO shows the progress");

/// The progress of a request that waits: the time at which it gives up.
struct Deadline(Micros);

/// Whether the request has found its index built, and has begun its own work.
pub(super) fn has_begun(continuation: &Continuation) -> bool {
    continuation
        .as_ref()
        .is_some_and(|state| !state.is::<Deadline>())
}

/// Returns `Ok` when the request may open the index with this name or alias. Call it first in each time slice.
/// `timeout_ms` reads the TIMEOUT of the request, and is called only if the request must wait.
pub(super) fn await_index(
    ctx: &mut Ctx<'_>,
    name: &[u8],
    continuation: &mut Continuation,
    timeout_ms: impl FnOnce(&Ctx<'_>) -> Option<u64>,
) -> SliceResult {
    if has_begun(continuation) {
        return Ok(());
    }

    let catalog = state::<Catalog>(ctx);
    let deadline = resumed::<Deadline>(continuation);
    let index = catalog.borrow().resolve(name);
    // The caller has its own error for an index that does not exist.
    let Some(index) = index.filter(|index| !index.borrow().is_whole(ctx.keyspace)) else {
        return Ok(());
    };
    common::check_use(ctx, index.borrow().schema())?;
    if catalog.borrow_mut().build_some(ctx, &index)? == Progress::Done {
        return Ok(());
    }

    let now = ctx.now.monotonic;
    let deadline = deadline.unwrap_or_else(|| {
        let limit_ms = timeout_ms(ctx).or_else(|| time_limit::configured_ms(ctx));
        Deadline(match limit_ms {
            None => now.plus(WAIT_DEFAULT),
            Some(0) => Micros::NEVER,
            Some(ms) => now.plus(Micros::from_millis(ms)),
        })
    });
    if now >= deadline.0 || !may_suspend(ctx) {
        return Err(LOADING.into());
    }

    // If the scan waits for values from disk, sleep until they arrive. Otherwise only yield.
    if let Some(batch) = index.borrow().awaited_batch()
        && let Err(waiting) = await_batch(ctx, batch)
    {
        *continuation = Some(Box::new(deadline));
        return Err(waiting.into());
    }
    pause(continuation, deadline)
}
