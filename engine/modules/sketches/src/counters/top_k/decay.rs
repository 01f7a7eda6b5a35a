//! The decay of a cell: each occurrence of another item lowers its count by 1, with the probability `decay ^ count`.
//!
//! The random numbers depend only on the item and on a counter that is saved with the sketch. So replicas and a replay
//! of the AOF draw the same numbers as the primary did.

/// At most this many decrements of one cell are drawn at random. The effect of the remaining occurrences is computed
/// from its expected value, so that a large increment takes constant time.
const DRAWN_MAX: u32 = 32;
/// The steps for one random number, with its power and its logarithms.
const DRAW_STEPS: u64 = 4;

/// The decay of a sketch, and the state of its random numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Decay {
    /// The base of the probability: above 0 and at most 1.
    pub(super) base: f64,
    /// How many random numbers have been drawn. It wraps around.
    pub(super) draws: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decayed {
    /// The cell keeps its item, with this count.
    Kept(u32),
    /// The count has reached 0. The cell now belongs to the other item, with this count.
    Taken(u32),
}

impl Decay {
    /// The most steps that [`Self::apply`] takes.
    pub(super) fn steps(occurrences: u32) -> u64 {
        u64::from(occurrences.min(DRAWN_MAX)) * DRAW_STEPS
    }

    /// Applies `occurrences` of the item with `fingerprint` to a cell in which another item has a `count` above 0.
    pub(super) fn apply(&mut self, count: u32, occurrences: u32, fingerprint: u32) -> Decayed {
        let mut count = count;
        let mut left = occurrences;

        if self.base == 1.0 {
            return match left.checked_sub(count) {
                Some(rest) => Decayed::Taken(rest + 1),
                None => Decayed::Kept(count - left),
            };
        }

        for _ in 0..DRAWN_MAX {
            let Some(used) = self.next_decrement(count, left, fingerprint) else {
                return Decayed::Kept(count);
            };
            count -= 1;
            left -= used;
            if count == 0 {
                return Decayed::Taken(left + 1);
            }
        }
        self.expected(count, left)
    }

    /// Draws how many occurrences it takes to lower `count` by 1. Returns `None` if it takes more than `left`.
    fn next_decrement(&mut self, count: u32, left: u32, fingerprint: u32) -> Option<u32> {
        if left == 0 {
            return None;
        }
        let chance = self.base.powi(count.try_into().unwrap_or(i32::MAX));
        let random = self.draw(fingerprint);
        if random < chance {
            return Some(1);
        }
        if left == 1 {
            return None;
        }
        // The number of failures before the first success has a geometric distribution.
        let failures = (-random).ln_1p() / (-chance).ln_1p();
        (failures < f64::from(left)).then(|| whole(failures) + 1)
    }

    /// The average result of `left` occurrences. Lowering a count `c` to 0 takes `(base^-c - 1) / (1 - base)` of them.
    fn expected(self, count: u32, left: u32) -> Decayed {
        let rate = -self.base.ln();
        let rest = 1.0 - self.base;
        let missing = (f64::from(count) * rate).exp_m1() / rest - f64::from(left);
        if missing < 0.5 {
            Decayed::Taken(whole(0.5 - missing) + 1)
        } else {
            Decayed::Kept(whole((missing * rest).ln_1p() / rate + 0.5).clamp(1, count))
        }
    }

    /// Returns the next random number, at least 0 and below 1. The mixing function is that of SplitMix64.
    fn draw(&mut self, fingerprint: u32) -> f64 {
        self.draws = self.draws.wrapping_add(1);
        let bits = u64::from(fingerprint) << 32 | u64::from(self.draws);
        let bits = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// Rounds `number` down.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn whole(number: f64) -> u32 {
    number as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The count of the cell as one number: negative if the other item has taken the cell.
    fn signed(decayed: Decayed) -> f64 {
        match decayed {
            Decayed::Kept(count) => count.into(),
            Decayed::Taken(count) => -f64::from(count),
        }
    }

    fn average(mut sample: impl FnMut() -> Decayed) -> f64 {
        (0..2000).map(|_| signed(sample())).sum::<f64>() / 2000.0
    }

    #[test]
    fn one_occurrence_lowers_a_count_with_the_documented_probability() {
        let base = 0.9;
        let draws = 0;
        let mut decay = Decay { base, draws };
        let lowered_by = 10.0 - average(|| decay.apply(10, 1, 7));
        assert!((lowered_by - 0.3487).abs() < 0.03, "{lowered_by}");
    }

    #[test]
    fn a_large_increment_has_the_average_effect_of_single_ones() {
        for (base, count, occurrences) in [(0.9, 20, 30), (0.99, 100, 120), (0.99, 100, 250)] {
            let mut decay = Decay { base, draws: 0 };
            let at_once = average(|| decay.apply(count, occurrences, 7));
            let one_by_one = average(|| {
                (0..occurrences).fold(Decayed::Kept(count), |cell, _| match cell {
                    Decayed::Kept(count) => decay.apply(count, 1, 7),
                    Decayed::Taken(count) => Decayed::Taken(count + 1),
                })
            });
            assert!((at_once - one_by_one).abs() < 1.0, "{at_once} {one_by_one}");
        }
    }

    #[test]
    fn the_largest_increment_draws_few_numbers() {
        let base = 1.0 - f64::EPSILON;
        let draws = 0;
        let mut decay = Decay { base, draws };
        assert_eq!(decay.apply(300_000, 100_000, 7), Decayed::Kept(200_000));
        assert_eq!(decay.apply(60_000, 100_000, 7), Decayed::Taken(40_001));
        assert_eq!(decay.draws, 2 * DRAWN_MAX);
    }
}
