//! Snapshots that the event loop writes itself: how long a slice takes.
//!
//! Not here: what a slice does (`context::persist`).

use super::Engine;
use dovetail_base::Now;
use dovetail_context::persist::RunningSave;

/// How long a slice takes, in nanoseconds. So long other clients wait in each turn.
const SLICE_NANOS: u64 = 200_000;
/// The maximum number of steps of a slice, each with a few keys. This bounds a turn in simulations, where the
/// stopwatch does not move.
const STEPS_MAX: u32 = 1024;

impl Engine {
    /// Writes a slice of the running snapshot, if it has none in a child process.
    pub(super) fn write_snapshot_slice(&mut self, now: Now) {
        let is_in_slices = |save: &RunningSave| save.is_in_slices();
        if !self.persist.running_save().is_some_and(is_in_slices) {
            return;
        }
        let (stopwatch, mut steps) = (self.stopwatch, 0);
        let begun = stopwatch();
        let mut goes_on = || {
            steps += 1;
            steps <= STEPS_MAX && stopwatch().saturating_sub(begun) < SLICE_NANOS
        };
        (self.persist).write_slice(now.monotonic, &mut self.keyspace, &mut goes_on);
        if !self.is_loading() {
            self.check_save(now);
        }
    }
}
