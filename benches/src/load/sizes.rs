//! The values that a load writes: one size or a range such as `100..4k`, and how well they compress.

use rand::RngExt;

use crate::parameters::{Value, Values, number, range, rounded_down};

/// All sizes from `least` to `most` bytes, including both, with equal probability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueSizes {
    least: usize,
    pub(super) most: usize,
    /// The percentage of each value that is a run of one byte, while the rest is random. With `None`, all values are alike.
    pub(crate) compressibility: Option<usize>,
}

impl Value for ValueSizes {
    type Read<'a> = Self;
    const VALUES: Values = Values::IntegerOrRange(0.0, 5e8);

    fn parse(text: &str) -> Option<Self> {
        let bounds = range(text).or_else(|| Some([number(text)?; 2]))?;
        let [least, most] = bounds.map(|bytes| rounded_down(bytes) as usize);
        Some(Self {
            least,
            ..most.into()
        })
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

/// Appends a value of `size` bytes that differs from all others, and that a compressor can shrink by about `percent`.
pub(super) fn write_random(size: usize, percent: usize, rng: &mut impl RngExt, out: &mut Vec<u8>) {
    /// A run must be much longer than the few bytes that a compressor needs for it.
    const BLOCK: usize = 256;

    let start = out.len();
    out.resize(start + size, b'x');
    for block in out[start..].chunks_mut(BLOCK) {
        let random = block.len() - block.len() * percent / 100;
        rng.fill(&mut block[..random]);
    }
}

impl From<usize> for ValueSizes {
    fn from(bytes: usize) -> Self {
        Self {
            least: bytes,
            most: bytes,
            compressibility: None,
        }
    }
}
