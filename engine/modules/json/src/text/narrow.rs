//! Floats of less than 64 bits, in which Redis 8.8 and newer can store arrays.
//!
//! Redis prints such a float with the fewest digits that give the same narrow value. A document here has only 64-bit
//! floats, so it gets the float that these digits stand for, and prints the same text.

use crate::document::packed::{self, Run, Shape};
use crate::path::{Number, View};

/// A binary format of floats.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Narrow {
    exponent_bits: u32,
    fraction_bits: u32,
}

impl Narrow {
    /// IEEE 754 half precision.
    pub(crate) const F16: Self = Self::new(5, 10);
    /// The upper half of a single-precision float, known as bfloat16.
    pub(crate) const BF16: Self = Self::new(8, 7);
    /// IEEE 754 single precision.
    pub(crate) const F32: Self = Self::new(8, 23);

    const fn new(exponent_bits: u32, fraction_bits: u32) -> Self {
        Self {
            exponent_bits,
            fraction_bits,
        }
    }

    /// Returns the highest exponent of a finite value, which is also the bias of stored exponents.
    fn bias(self) -> i32 {
        (1 << (self.exponent_bits - 1)) - 1
    }

    /// Returns the distance between two neighbouring values that have the exponent `exponent`.
    fn spacing(self, exponent: i32) -> f64 {
        let power = exponent.max(1 - self.bias()) - self.fraction_bits.cast_signed();
        f64::from_bits(u64::from((power + 1023).cast_unsigned()) << 52)
    }

    /// Returns the exact value of the float with these `bits`, or `None` if it is not finite.
    pub(crate) fn exact(self, bits: u32) -> Option<f64> {
        let fraction = bits & ((1 << self.fraction_bits) - 1);
        let stored = (bits >> self.fraction_bits) & ((1 << self.exponent_bits) - 1);
        let exponent = stored.cast_signed() - self.bias();
        let steps = fraction | u32::from(stored > 0) << self.fraction_bits;
        let is_negative = bits >> (self.exponent_bits + self.fraction_bits) != 0;
        let value = f64::from(steps) * self.spacing(exponent);
        (exponent <= self.bias()).then_some(if is_negative { -value } else { value })
    }

    /// Returns the value of this format that is nearest to `value`, or `None` if `value` is too large.
    fn round(self, value: f64) -> Option<f64> {
        let exponent_of =
            |float: f64| i32::try_from(float.abs().to_bits() >> 52).unwrap_or(0) - 1023;
        let spacing = self.spacing(exponent_of(value));
        let rounded = (value / spacing).round_ties_even() * spacing;
        (exponent_of(rounded) <= self.bias()).then_some(rounded)
    }

    /// Rounds `value` to this format, and returns the number with the fewest digits that is rounded to the same.
    /// Returns `None` if `value` is too large.
    #[expect(clippy::cast_possible_truncation, reason = "the value is rounded")]
    pub(crate) fn shorten(self, value: f64) -> Option<f64> {
        let rounded = self.round(value)?;
        if self.fraction_bits == Self::F32.fraction_bits {
            let mut buffer = zmij::Buffer::new();
            return buffer.format_finite(rounded as f32).parse().ok();
        }
        let mut candidates =
            (0..17).filter_map(|digits| format!("{rounded:.digits$e}").parse().ok());
        candidates.find(|candidate| self.round(*candidate) == Some(rounded))
    }

    /// Appends a copy of the packed `value` in which all arrays that have only floats are rounded to this format.
    /// Returns `None` if one of these floats is too large.
    pub(crate) fn round_arrays(self, value: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let Some(shape @ (Shape::Array | Shape::Object)) = packed::shape(value) else {
            out.extend_from_slice(value);
            return Some(());
        };

        let float_of = |value| match packed::view(value) {
            View::Number(Number::Float(float)) => Some(float),
            _ => None,
        };
        let is_rounded =
            shape == Shape::Array && Run::of(value).all(|entry| float_of(entry.value).is_some());

        let start = packed::open(out);
        for entry in Run::of(value) {
            out.extend_from_slice(entry.name);
            if let Some(float) = float_of(entry.value)
                && is_rounded
            {
                packed::push_number(out, Number::Float(self.shorten(float)?));
            } else {
                self.round_arrays(entry.value, out)?;
            }
        }
        packed::close(out, start, shape);
        Some(())
    }
}
