//! The number of active connections. It decides whether the event loop waits for more events before it handles the first ones.

use dovetail_base::Micros;
use dovetail_config::Config;

/// Active connections are counted over periods of this length.
const ACTIVITY_TICK: Micros = Micros(2_000);

/// Counts the distinct connections that have sent something recently.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// The number of iterations of the event loop so far.
    iterations: u64,
    /// The number of the last iteration before the current counting period.
    tick_began: u64,
    ends: Micros,
    /// Active connections in the current period so far.
    count: u32,
    /// Active connections in the period before.
    last: u32,
}

impl Activity {
    /// Counts a connection as active, at most once per period. `last_iteration` is the connection's own record of the
    /// iteration in which it was last counted.
    #[inline]
    pub(super) fn note_activity(&mut self, last_iteration: &mut u64) {
        debug_assert!(
            *last_iteration <= self.iterations + 1,
            "the connection was active in a later iteration"
        );
        self.count += u32::from(*last_iteration <= self.tick_began);
        *last_iteration = self.iterations + 1;
    }

    /// Counts an iteration, and begins a new period when the current one is over.
    pub(super) fn end_iteration(&mut self, now: Micros) {
        self.iterations += 1;
        if now >= self.ends {
            self.last = self.count;
            self.count = 0;
            self.tick_began = self.iterations;
            self.ends = now.plus(ACTIVITY_TICK);
        }
    }

    /// How many events the event loop should collect after the first one, and how long it may wait for them.
    pub(super) fn batch_options(&self, config: &Config) -> (u32, Micros) {
        let active = self.last.max(self.count);
        let least = config.network.io_batch_connections;
        if least == 0 || active < least {
            return (0, Micros(0));
        }
        // Wait for half of the active connections: while these are served, requests from the other half arrive.
        (
            active.div_ceil(2).max(2),
            Micros(u64::from(config.network.io_batch_grace_us)),
        )
    }
}
