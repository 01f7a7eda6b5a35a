//! Measures for how long a snapshot in slices has held back the writes of clients.

use dovetail_base::Micros;

/// Time in which writes go on makes up for this many times as much waiting. It must not end the count at once, because even
/// the slowest disk or replica makes room for a moment whenever it takes some bytes.
const RECOVERY_FACTOR: u64 = 9;

/// How long writes have lately waited.
#[derive(Debug, Default)]
pub(crate) struct HeldWrites {
    waited: Micros,
    updated_at: Micros,
    are_held: bool,
}

impl HeldWrites {
    /// Notes whether writes are held from `now` on. Returns for how long they were held since the last call.
    pub(crate) fn update(&mut self, now: Micros, are_held: bool) -> Micros {
        let passed = now.minus(self.updated_at);
        let held = if self.are_held { passed } else { Micros(0) };
        self.waited = if self.are_held {
            self.waited.plus(passed)
        } else {
            self.waited
                .minus(Micros(passed.0.saturating_mul(RECOVERY_FACTOR)))
        };
        self.updated_at = now;
        self.are_held = are_held;
        held
    }

    /// Whether writes are held, and have lately waited for `time`.
    pub(crate) fn have_waited(&self, time: Micros) -> bool {
        self.are_held && self.waited >= time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_add_up_unless_writes_get_a_tenth_of_the_time() {
        for (held_percent, is_too_long) in [(100, true), (99, true), (90, false), (0, false)] {
            let mut writes = HeldWrites::default();
            for millis in 0..=10_000 {
                writes.update(Micros(millis * 1000), millis % 100 < held_percent);
            }
            assert_eq!(
                writes.have_waited(Micros::from_secs(2)),
                is_too_long,
                "{held_percent}%"
            );
        }
    }
}
