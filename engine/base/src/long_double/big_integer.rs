//! Integers with thousands of bits, with the operations that parsing and formatting of
//! [`LongDouble`](super::LongDouble) need.

use super::Exact;
use std::cmp::Ordering;

/// A non-negative integer in 64-bit limbs, the lowest first. The last limb is not zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BigInteger(Vec<u64>);

impl From<u64> for BigInteger {
    fn from(value: u64) -> Self {
        Self(if value == 0 { Vec::new() } else { vec![value] })
    }
}

impl BigInteger {
    /// Multiplies by `factor` and adds `addend`.
    pub(super) fn multiply_add(&mut self, factor: u64, addend: u64) {
        let mut carry = addend;
        for limb in &mut self.0 {
            let product = u128::from(*limb) * u128::from(factor) + u128::from(carry);
            (*limb, carry) = halves(product);
        }
        if carry > 0 {
            self.0.push(carry);
        }
        self.check();
    }

    /// Asserts that the highest limb is not zero. `bit_count` and comparisons rely on that.
    fn check(&self) {
        debug_assert_ne!(self.0.last(), Some(&0), "the last limb is not zero");
    }

    /// The integer shifted left by `by` bits.
    pub(super) fn shifted_left(&self, by: u32) -> Self {
        if self.0.is_empty() {
            return self.clone();
        }

        let limbs = (by / 64) as usize;
        let bits = by % 64;
        let mut shifted = vec![0; limbs];
        let mut carry = 0;

        for limb in &self.0 {
            let (low, high) = halves(u128::from(*limb) << bits);
            shifted.push(low | carry);
            carry = high;
        }
        if carry > 0 {
            shifted.push(carry);
        }

        let shifted = Self(shifted);
        debug_assert_eq!(
            shifted.bit_count(),
            self.bit_count() + by,
            "a shift adds zero bits"
        );
        shifted
    }

    /// The length of the integer in bits, without leading zeros.
    pub(super) fn bit_count(&self) -> u32 {
        let Some(top) = self.0.last() else { return 0 };
        let limbs = u32::try_from(self.0.len()).expect("there are thousands of bits, not billions");
        limbs * 64 - top.leading_zeros()
    }

    /// Approximates the integer by its highest 128 bits times a power of two.
    pub(super) fn top(&self) -> Exact {
        let bits = self.bit_count();
        let Some(below) = bits.checked_sub(128).filter(|below| *below > 0) else {
            let limb = |at: usize| u128::from(self.0.get(at).copied().unwrap_or(0));
            return Exact::new(limb(1) << 64 | limb(0), 0, false);
        };

        let limbs = (below / 64) as usize;
        let shift = below % 64;
        let limb = |at: usize| u128::from(self.0.get(limbs + at).copied().unwrap_or(0));
        let low = limb(1) << 64 | limb(0);
        let top = if shift == 0 {
            low
        } else {
            low >> shift | limb(2) << (128 - shift)
        };
        debug_assert!(top >> 127 == 1, "the upper bits begin with the first one");

        let has_rest = self.0[..limbs].iter().any(|limb| *limb != 0)
            || self.0[limbs] & ((1 << shift) - 1) != 0;
        Exact::new(top, exponent_of(below), has_rest)
    }

    /// The decimal digits.
    pub(super) fn to_decimal(&self) -> String {
        const CHUNK: u64 = 10_u64.pow(19);
        let mut rest = self.clone();
        let mut chunks = Vec::new();

        // Divide by 10^19 repeatedly. The remainders are groups of 19 digits, the lowest first.
        while !rest.0.is_empty() {
            let mut remainder = 0;
            for limb in rest.0.iter_mut().rev() {
                let dividend = u128::from(remainder) << 64 | u128::from(*limb);
                (*limb, _) = halves(dividend / u128::from(CHUNK));
                (remainder, _) = halves(dividend % u128::from(CHUNK));
            }
            rest.trim();
            chunks.push(remainder);
        }

        let mut text = chunks.pop().unwrap_or(0).to_string();
        for chunk in chunks.iter().rev() {
            text.push_str(&format!("{chunk:019}"));
        }
        text
    }

    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.check();
        other.check();
        let by_length = self.0.len().cmp(&other.0.len());
        by_length.then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Subtracts `other`, which must not be larger.
    fn subtract(&mut self, other: &Self) {
        let mut borrow = false;
        for (at, limb) in self.0.iter_mut().enumerate() {
            let (once, under) = limb.overflowing_sub(other.0.get(at).copied().unwrap_or(0));
            let (twice, under_again) = once.overflowing_sub(u64::from(borrow));
            *limb = twice;
            borrow = under || under_again;
        }
        assert!(!borrow, "the subtrahend is not larger");
        self.trim();
    }
}

/// Divides two positive integers. The result has at least 67 significant bits.
pub(super) fn quotient(dividend: BigInteger, divisor: BigInteger) -> Exact {
    const STEPS: u32 = 68;
    debug_assert!(
        !dividend.0.is_empty() && !divisor.0.is_empty(),
        "both integers are positive"
    );

    // Align the top bits, and then divide bit by bit.
    let dividend_bits = dividend.bit_count();
    let divisor_bits = divisor.bit_count();
    let mut rest = dividend.shifted_left(divisor_bits.saturating_sub(dividend_bits));
    let divisor = divisor.shifted_left(dividend_bits.saturating_sub(divisor_bits));

    let mut bits = 0_u128;
    for step in 0..STEPS {
        if step > 0 {
            rest.multiply_add(2, 0);
        }
        bits <<= 1;
        if rest.compare(&divisor) != Ordering::Less {
            rest.subtract(&divisor);
            bits |= 1;
        }
    }

    debug_assert!(bits >> 66 != 0, "the quotient has at least 67 bits");
    let exponent = exponent_of(dividend_bits) - exponent_of(divisor_bits) - exponent_of(STEPS - 1);
    Exact::new(bits, exponent, !rest.0.is_empty())
}

/// The lower and the upper 64 bits.
fn halves(value: u128) -> (u64, u64) {
    let low = u64::try_from(value & u128::from(u64::MAX)).expect("masked to 64 bits");
    let high = u64::try_from(value >> 64).expect("the upper half of 128 bits");
    (low, high)
}

fn exponent_of(bits: u32) -> i32 {
    i32::try_from(bits).expect("there are thousands of bits, not billions")
}
