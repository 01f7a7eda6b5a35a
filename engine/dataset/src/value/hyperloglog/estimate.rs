//! Estimates the number of elements from how many registers have each value.
//!
//! Source: Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", 2017, algorithm 6.

use super::REGISTERS;
use dovetail_memory::registers;

/// The largest value that an element can give a register: the upper 50 bits of its hash are all zero.
const VALUE_MAX: usize = 51;
/// 1 / (2 ln 2)
const ALPHA: f64 = 0.721_347_520_444_481_7;
/// The cap on estimates: any larger estimate is reported as 2^63.
const TOO_LARGE: u64 = 1 << 63;

/// How many registers have each value. Damaged dense bytes may have values up to 63.
#[derive(Debug)]
pub(super) struct Histogram([u32; 64]);

impl Default for Histogram {
    fn default() -> Self {
        Self([0; 64])
    }
}

impl Histogram {
    /// Counts `registers` registers with this value.
    pub(super) fn add(&mut self, value: u8, registers: usize) {
        debug_assert!(registers <= REGISTERS, "there are not so many registers");
        self.0[usize::from(value)] += u32::try_from(registers).unwrap_or(u32::MAX);
    }

    /// Counts the registers with each value.
    pub(super) fn of(values: &[u8]) -> Self {
        let mut histogram = Self::default();
        let mut left = values.len();
        // One pass for each value is fast, because SIMD instructions compare many registers at once.
        for value in 0..64 {
            let count = registers::count(values, value);
            histogram.add(value, count);
            left -= count;
            if left == 0 {
                break;
            }
        }
        debug_assert_eq!(left, 0, "no register has more than six bits");
        histogram
    }

    /// Estimates the number of distinct elements, capped at 2^63.
    pub(super) fn estimate(&self) -> u64 {
        let count = |value: usize| f64::from(self.0[value]);
        // Converting `REGISTERS` to a float loses no precision.
        let all = f64::from(u32::try_from(REGISTERS).unwrap_or_default());
        let mut sum = all * tau((all - count(VALUE_MAX)) / all);
        for value in (1..VALUE_MAX).rev() {
            sum = (sum + count(value)) * 0.5;
        }
        sum += all * sigma(count(0) / all);
        let estimate = (ALPHA * all * all / sum).round();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a whole number from 0 on; the cast gives the nearest one that fits"
        )]
        let estimate = estimate as u64;
        estimate.min(TOO_LARGE)
    }
}

/// Ertl's sigma function, which corrects the estimate for registers that are 0. `x` is the fraction of these.
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let mut factor = 1.0;
    let mut sum = x;
    loop {
        x *= x;
        let before = sum;
        sum += x * factor;
        factor += factor;
        if sum <= before {
            return sum;
        }
    }
}

/// Ertl's tau function, which corrects the estimate for registers that have the maximum value. `x` is the fraction
/// of registers below the maximum.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let mut factor = 1.0;
    let mut sum = 1.0 - x;
    loop {
        x = x.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - x).powi(2) * factor;
        if sum >= before {
            return sum / 3.0;
        }
    }
}
