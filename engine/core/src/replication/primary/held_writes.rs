//! Decides when a diskless snapshot has held back the writes of clients for too long.

use dovetail_base::Micros;

/// A diskless snapshot is given up when it has held back writes for this long.
const WAITED_MAX: Micros = Micros::from_secs(2);
/// Time in which writes go on makes up for this many times as much waiting. It must not end the count at once, because even
/// the slowest replica makes room for a moment whenever it reads.
const RECOVERY_FACTOR: u64 = 9;

/// How long writes have lately waited.
#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    waited: Micros,
    updated_at: Micros,
    are_held: bool,
}

impl HeldWrites {
    /// Notes whether writes are held from `now` on.
    pub(super) fn update(&mut self, now: Micros, are_held: bool) {
        let passed = now.minus(self.updated_at);
        self.waited = if self.are_held {
            self.waited.plus(passed)
        } else {
            self.waited
                .minus(Micros(passed.0.saturating_mul(RECOVERY_FACTOR)))
        };
        self.updated_at = now;
        self.are_held = are_held;
    }

    pub(super) fn have_waited_too_long(&self) -> bool {
        self.are_held && self.waited >= WAITED_MAX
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
                writes.have_waited_too_long(),
                is_too_long,
                "{held_percent}%"
            );
        }
    }
}
