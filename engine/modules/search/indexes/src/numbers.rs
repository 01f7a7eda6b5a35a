//! The numeric index: its keys have the order of the numbers, so a condition is one range of keys.

use crate::keyed::{self, Cover};
use dovetail_seam::index::{Condition, IndexType, Kind, Value};
use std::ops::{Bound, RangeBounds as _};

pub(crate) static NUMBERS: IndexType =
    IndexType::new("numbers", Kind::Number, keyed::open::<Interval>);

const SIGN: u64 = 1 << 63;

/// The keys from `first` to `last`.
#[derive(Debug)]
struct Interval {
    first: u64,
    last: u64,
}

/// The key of a number; `None` for NaN. No key is the lowest or the highest `u64`.
fn key_of(number: f64) -> Option<u64> {
    // Adding zero turns -0 into 0.
    let bits = (number + 0.0).to_bits();
    (!number.is_nan()).then_some(if bits & SIGN == 0 { bits | SIGN } else { !bits })
}

const fn number_of(key: u64) -> f64 {
    f64::from_bits(if key & SIGN == 0 { !key } else { key ^ SIGN })
}

impl Cover for Interval {
    const TEST_STEPS: Option<u64> = None;
    const NUMBER_OF: Option<fn(u64) -> f64> = Some(number_of);

    fn key(value: &Value<'_>) -> Option<u64> {
        match *value {
            Value::Number(number) => key_of(number),
            _ => None,
        }
    }

    fn meets(key: u64, condition: &Condition) -> bool {
        let number = number_of(key);
        matches!(*condition, Condition::Range(low, high) if (low, high).contains(&number))
    }

    fn of(condition: &Condition) -> Option<Self> {
        let Condition::Range(low, high) = *condition else {
            return None;
        };
        let end = |bound, inwards, unbounded| match bound {
            Bound::Included(number) => key_of(number),
            Bound::Excluded(number) => key_of(number)?.checked_add_signed(inwards),
            Bound::Unbounded => Some(unbounded),
        };
        let first = end(low, 1, 0)?;
        let last = end(high, -1, u64::MAX)?;
        (first <= last).then_some(Self { first, last })
    }

    fn range_from(&self, key: u64) -> Option<(u64, u64)> {
        (key <= self.last).then_some((self.first, self.last))
    }

    fn last(&self) -> u64 {
        self.last
    }
}
