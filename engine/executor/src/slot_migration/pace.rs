//! Short pauses between slices of work for moves.
//!
//! A thread that never sleeps gets the processor late when it needs it at once, and so do the threads that share the
//! processor with it. Clients would wait some milliseconds for their replies while slots move.

use dovetail_base::{Micros, Now};

/// The pause after a slice.
const REST: Micros = Micros(100);

/// When the next slice may begin.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Pace {
    next: Micros,
}

impl Pace {
    /// When the next slice may begin.
    pub(in super::super) const fn next(self) -> Micros {
        self.next
    }

    pub(in super::super) fn is_due(self, now: Now) -> bool {
        now.monotonic >= self.next
    }

    /// A slice of this turn has taken so many nanoseconds, and there is more to do.
    pub(in super::super) fn rest(&mut self, now: Now, nanos: u64) {
        let taken = Micros(nanos / 1_000);
        self.next = now.monotonic.plus(taken).plus(REST);
    }
}
