//! The sizes of the values that a load writes: one size, or a range such as `100..4k`.

use rand::RngExt;

use crate::parameters::{Value, Values, number, range, rounded_down};

/// All sizes from `least` to `most` bytes, including both, with equal probability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueSizes {
    least: usize,
    pub(super) most: usize,
}

impl Value for ValueSizes {
    type Read<'a> = Self;
    const VALUES: Values = Values::IntegerOrRange(0.0, 5e8);

    fn parse(text: &str) -> Option<Self> {
        let bounds = range(text).or_else(|| Some([number(text)?; 2]))?;
        let [least, most] = bounds.map(|bytes| rounded_down(bytes) as usize);
        Some(Self { least, most })
    }
}

impl ValueSizes {
    pub(super) const fn is_fixed(self) -> bool {
        self.least == self.most
    }

    pub(crate) const fn mean(self) -> usize {
        self.least.midpoint(self.most)
    }

    pub(super) fn draw(self, rng: &mut impl RngExt) -> usize {
        rng.random_range(self.least..=self.most)
    }
}

impl From<usize> for ValueSizes {
    fn from(bytes: usize) -> Self {
        Self {
            least: bytes,
            most: bytes,
        }
    }
}
