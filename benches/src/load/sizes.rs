//! The sizes of the values that a load writes: one size, or a range such as `100..4k`.

use rand::RngExt;

use crate::parameters::{Scenario, number, range, rounded_down};

/// All sizes from `least` to `most` bytes, including both, with equal probability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueSizes {
    least: usize,
    pub(super) most: usize,
}

impl ValueSizes {
    /// The sizes that the parameter `bytes` names.
    pub(crate) fn of(scenario: &Scenario) -> Self {
        let text = scenario.given("bytes").unwrap_or_default();
        match range(text) {
            Some([least, most]) => Self {
                least: rounded_down(least) as usize,
                most: rounded_down(most) as usize,
            },
            None => (number(text).map_or(0, rounded_down) as usize).into(),
        }
    }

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
