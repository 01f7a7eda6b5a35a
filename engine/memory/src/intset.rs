//! Intsets: sets of integers in one piece of memory, in the format of Redis.
//!
//! Format: `[width, 4 B][count, 4 B]` and the integers in ascending order, all with the same width (2, 4 or 8
//! bytes), little-endian.
//! Cost: O(log n) to find an integer. A change moves all integers after it. An integer that needs a larger
//! width rewrites the whole set.

use crate::splice::Splice;

const HEAD_BYTES: usize = 8;

/// An empty set.
pub const EMPTY: [u8; HEAD_BYTES] = [2, 0, 0, 0, 0, 0, 0, 0];

/// An intset for reading.
#[derive(Clone, Copy, Debug)]
pub struct Intset<'a> {
    bytes: &'a [u8],
}

impl<'a> Intset<'a> {
    /// Reads `bytes`, which must be a valid intset.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        debug_assert!(bytes.len() >= HEAD_BYTES, "an intset has a head");
        Self { bytes }
    }

    #[inline]
    fn width(self) -> usize {
        usize::from(self.bytes[0])
    }

    /// How many integers there are.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        (self.bytes.len() - HEAD_BYTES) / self.width()
    }

    /// Whether there are no integers.
    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.bytes.len() == HEAD_BYTES
    }

    /// The bytes, as they are in a snapshot.
    #[must_use]
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The integer with this index, in ascending order.
    ///
    /// # Panics
    /// When there is no such integer.
    #[must_use]
    #[inline]
    pub fn get(self, index: usize) -> i64 {
        let width = self.width();
        let bytes = &self.bytes[HEAD_BYTES + index * width..][..width];
        match *bytes {
            [a, b] => i64::from(i16::from_le_bytes([a, b])),
            [a, b, c, d] => i64::from(i32::from_le_bytes([a, b, c, d])),
            [a, b, c, d, e, f, g, h] => i64::from_le_bytes([a, b, c, d, e, f, g, h]),
            _ => unreachable!("the width is 2, 4 or 8"),
        }
    }

    /// The index of `value`.
    ///
    /// # Errors
    /// If `value` is not in the set: the index at which to insert it.
    pub fn search(self, value: i64) -> Result<usize, usize> {
        let integers = &self.bytes[HEAD_BYTES..];
        match self.width() {
            2 => search(integers, value, |bytes| i16::from_le_bytes(bytes).into()),
            4 => search(integers, value, |bytes| i32::from_le_bytes(bytes).into()),
            _ => search(integers, value, i64::from_le_bytes),
        }
    }

    /// Whether the set has `value`.
    #[must_use]
    #[inline]
    pub fn contains(self, value: i64) -> bool {
        width_of(value) <= self.width() && self.search(value).is_ok()
    }

    /// All integers, ascending.
    #[inline]
    pub fn iter(
        self,
    ) -> impl ExactSizeIterator<Item = i64> + DoubleEndedIterator + Clone + use<'a> {
        (0..self.len()).map(move |index| self.get(index))
    }
}

/// [`Intset::search`] for one width, so that no step of the search has to ask for the width.
#[inline]
fn search<const WIDTH: usize>(
    integers: &[u8],
    value: i64,
    read: impl Fn([u8; WIDTH]) -> i64,
) -> Result<usize, usize> {
    let (integers, _) = integers.as_chunks::<WIDTH>();
    // Check the end first: most sets are filled in ascending order, so new values usually belong there.
    if integers.last().is_some_and(|last| read(*last) < value) {
        return Err(integers.len());
    }

    // The search of the standard library has no branches, which is slower for the ascending lookups of an intersection.
    let mut low: usize = 0;
    let mut high = integers.len();
    while low < high {
        let middle = low.midpoint(high);
        match read(integers[middle]).cmp(&value) {
            std::cmp::Ordering::Equal => return Ok(middle),
            std::cmp::Ordering::Less => low = middle + 1,
            std::cmp::Ordering::Greater => high = middle,
        }
    }
    Err(low)
}

/// Whether untrusted `bytes` are a valid intset: a known width, the stated number of integers, in strictly ascending
/// order.
#[must_use]
pub fn is_readable(bytes: &[u8]) -> bool {
    let [2 | 4 | 8, 0, 0, 0, rest @ ..] = bytes else {
        return false;
    };
    let Some((count, integers)) = rest.split_first_chunk::<4>() else {
        return false;
    };
    let width = usize::from(bytes[0]);
    let has_all = u32::try_from(integers.len() / width) == Ok(u32::from_le_bytes(*count));
    let set = Intset::new(bytes);
    has_all && integers.len() % width == 0 && set.iter().zip(set.iter().skip(1)).all(|(a, b)| a < b)
}

/// The smallest integer width (2, 4 or 8 bytes) that can hold `value`.
#[inline]
fn width_of(value: i64) -> usize {
    if i16::try_from(value).is_ok() {
        2
    } else if i32::try_from(value).is_ok() {
        4
    } else {
        8
    }
}

#[inline]
fn write(to: &mut [u8], value: i64) {
    let width = to.len();
    debug_assert!(width_of(value) <= width, "the integer has room");
    to.copy_from_slice(&value.to_le_bytes()[..width]);
}

/// Adds `value`. Returns whether it is new.
pub fn add(buffer: &mut impl Splice, value: i64) -> bool {
    if width_of(value) > Intset::new(buffer.bytes()).width() {
        widen(buffer, width_of(value));
    }
    let set = Intset::new(buffer.bytes());
    let width = set.width();
    let Err(index) = set.search(value) else {
        return false;
    };
    write(buffer.splice(HEAD_BYTES + index * width, 0, width), value);
    write_count(buffer);
    debug_assert!(
        is_in_order(Intset::new(buffer.bytes()), index),
        "the integers are in ascending order"
    );
    true
}

/// For assertions: whether the integer at `index` lies strictly between its neighbours.
fn is_in_order(set: Intset<'_>, index: usize) -> bool {
    let value = set.get(index);
    (index == 0 || set.get(index - 1) < value)
        && (index + 1 == set.len() || value < set.get(index + 1))
}

/// Removes `value`. Returns whether the set had it.
pub fn remove(buffer: &mut impl Splice, value: i64) -> bool {
    let set = Intset::new(buffer.bytes());
    if width_of(value) > set.width() {
        return false;
    }
    let Ok(index) = set.search(value) else {
        return false;
    };
    remove_at(buffer, index);
    true
}

/// Removes the integer with this index.
pub fn remove_at(buffer: &mut impl Splice, index: usize) {
    let width = Intset::new(buffer.bytes()).width();
    buffer.splice(HEAD_BYTES + index * width, width, 0);
    write_count(buffer);
}

/// Rewrites all integers with `width` bytes.
fn widen(buffer: &mut impl Splice, width: usize) {
    let old = Intset::new(buffer.bytes());
    let len = old.len();
    let old_width = old.width();
    let end = HEAD_BYTES + len * old_width;
    buffer.splice(end, 0, len * (width - old_width));
    // From the last to the first, so that no integer is overwritten before it has moved.
    for index in (0..len).rev() {
        let value = Intset::new(&buffer.bytes()[..end]).get(index);
        write(
            &mut buffer.bytes_mut()[HEAD_BYTES + index * width..][..width],
            value,
        );
    }
    buffer.bytes_mut()[0] = u8::try_from(width).unwrap_or(8);
}

fn write_count(buffer: &mut impl Splice) {
    debug_assert!(
        (buffer.bytes().len() - HEAD_BYTES).is_multiple_of(Intset::new(buffer.bytes()).width()),
        "the set consists of whole integers"
    );
    let count = u32::try_from(Intset::new(buffer.bytes()).len()).unwrap_or(u32::MAX);
    buffer.bytes_mut()[4..HEAD_BYTES].copy_from_slice(&count.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::{EMPTY, Intset, add, is_readable, remove};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn bytes_are_those_of_the_redis_format() {
        let mut set = EMPTY.to_vec();
        assert!(add(&mut set, 5) && add(&mut set, -1) && !add(&mut set, 5));
        assert_eq!(set, [2, 0, 0, 0, 2, 0, 0, 0, 0xff, 0xff, 5, 0]);
        assert!(add(&mut set, 70_000));
        assert_eq!(set[..12], [4, 0, 0, 0, 3, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]);
    }

    #[test]
    fn invalid_bytes_are_not_readable() {
        assert!(is_readable(&EMPTY));
        assert!(is_readable(&[2, 0, 0, 0, 2, 0, 0, 0, 0xff, 0xff, 5, 0]));
        for bad in [
            &[2, 0, 0, 0, 2, 0, 0][..],
            &[2, 0, 0, 0, 2, 0, 0, 0, 5, 0, 5, 0],
            &[2, 0, 0, 0, 2, 0, 0, 0, 5, 0, 4, 0],
            &[2, 0, 0, 0, 1, 0, 0, 0, 5, 0, 6, 0],
            &[2, 0, 0, 0, 1, 0, 0, 0, 5, 0, 6],
            &[3, 0, 0, 0, 1, 0, 0, 0, 5, 0, 6],
            &[2, 1, 0, 0, 1, 0, 0, 0, 5, 0],
        ] {
            assert!(!is_readable(bad), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn intset_behaves_like_an_ordered_set(
            steps in proptest::collection::vec((any::<bool>(), 0u8..4, any::<i64>()), 1..200)
        ) {
            let mut set = EMPTY.to_vec();
            let mut model = BTreeSet::new();
            for (adds, range, value) in steps {
                let value = match range {
                    0 => value % 50,
                    1 => value % 40_000,
                    2 => value % (1 << 33),
                    _ => value,
                };
                if adds {
                    prop_assert_eq!(add(&mut set, value), model.insert(value));
                } else {
                    prop_assert_eq!(remove(&mut set, value), model.remove(&value));
                }
                prop_assert!(Intset::new(&set).iter().eq(model.iter().copied()));
                prop_assert_eq!(Intset::new(&set).contains(value), model.contains(&value));
                prop_assert_eq!(set[4], u8::try_from(model.len()).unwrap());
            }
        }
    }
}
