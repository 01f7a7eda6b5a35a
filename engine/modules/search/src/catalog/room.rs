//! Whether there is memory for building indexes.

use dovetail_base::Micros;
use dovetail_command::Ctx;

/// Indexes may exceed `maxmemory` by `maxmemory / EXCESS_SHARE` bytes, and at least by `EXCESS_MIN`. Eviction and
/// spilling begin only beyond the limit, and need time to make room.
const EXCESS_SHARE: u64 = 100;
const EXCESS_MIN: u64 = 1 << 20;
/// How often the memory is checked again while it is full.
const RETRY: Micros = Micros::from_millis(20);
/// A shorter wait for memory is not reported to clients: it is normal while keys are evicted.
const SHOWN_AFTER: Micros = Micros::from_secs(1);

/// Whether the building of indexes waits for memory, and since when.
#[derive(Debug, Default)]
pub(crate) struct Room {
    full_since: Option<Micros>,
    /// The work in the background rests until then.
    pub(super) retry_at: Micros,
}

impl Room {
    /// Looks whether indexes may grow.
    pub(super) fn allows_growth(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let tolerated = (ctx.config.memory.maxmemory.bytes / EXCESS_SHARE).max(EXCESS_MIN);
        let is_full = ctx.excess_memory() > tolerated && !ctx.ignores_maxmemory();
        self.full_since = is_full.then(|| self.full_since.unwrap_or(ctx.now.monotonic));
        !is_full
    }

    /// Lets the work in the background rest for a moment.
    pub(super) fn rest(&mut self, now: Micros) {
        self.retry_at = now.plus(RETRY);
    }

    /// Whether scans have been waiting for a while.
    pub(crate) fn blocks_scans(&self, now: Micros) -> bool {
        self.full_since
            .is_some_and(|since| since.plus(SHOWN_AFTER) <= now)
    }
}
