//! Exponential backoff for incompressible values, so that they cost almost no CPU time.

use super::codec::BLOCK_BYTES;

/// The backoff begins after this many values in a row have not shrunk.
const FAILURES_FREE: u8 = 8;
/// In the end, one of two to the power of this many values is tried.
const DOUBLINGS_MAX: u8 = 6;

/// Decides which values are not even tried. Values of different lengths often are different kinds of data, so each
/// power of two has its own state. A value of several blocks is always tried, because the first block is a cheap probe.
#[derive(Debug, Default)]
pub(super) struct Backoff([State; BLOCK_BYTES.ilog2() as usize]);

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// The attempts in a row that have failed.
    failures: u8,
    /// The values to skip before the next attempt.
    skips: u8,
}

impl Backoff {
    fn state(&mut self, len: usize) -> Option<&mut State> {
        self.0.get_mut(len.checked_ilog2()? as usize)
    }

    /// Whether the next value, which has `len` bytes, is stored without an attempt.
    pub(super) fn skips(&mut self, len: usize) -> bool {
        let waiting = self.state(len).filter(|state| state.skips > 0);
        waiting.map(|state| state.skips -= 1).is_some()
    }

    /// Notes the result of an attempt with a value of `len` bytes.
    pub(super) fn record(&mut self, len: usize, has_shrunk: bool) {
        if let Some(state) = self.state(len) {
            let failures = state.failures.saturating_add(1);
            state.failures = if has_shrunk { 0 } else { failures };
            let doublings = state.failures.saturating_sub(FAILURES_FREE);
            state.skips = (1 << doublings.min(DOUBLINGS_MAX)) - 1;
        }
    }
}
