//! Random selection of one element, or of several different ones.

use dovetail_memory::listpack::Listpack;

/// A function that returns 64 random bits.
pub type Random<'r> = &'r mut dyn FnMut() -> u64;

/// A random index below `len`; `None` if `len` is 0. The bias is less than `len` / 2^64.
#[must_use]
pub fn random_index(len: usize, random: Random<'_>) -> Option<usize> {
    let wide = u128::from(random()) * len as u128;
    if len == 0 {
        return None;
    }
    usize::try_from(wide >> 64).ok()
}

/// `wanted` different random indexes below `len`, in ascending order. All have the same chance.
///
/// Source: Floyd's algorithm, which needs one random number for each result.
pub(super) fn distinct_indexes(
    wanted: usize,
    len: usize,
    random: Random<'_>,
) -> impl Iterator<Item = usize> + use<> {
    const BITS: usize = u64::BITS as usize;
    let mut chosen = vec![0_u64; len.div_ceil(BITS)];
    for last in len.saturating_sub(wanted)..len {
        let drawn = random_index(last + 1, random).unwrap_or(last);
        let is_repeated = chosen[drawn / BITS] & (1 << (drawn % BITS)) != 0;
        let index = if is_repeated { last } else { drawn };
        chosen[index / BITS] |= 1 << (index % BITS);
    }

    chosen.into_iter().enumerate().flat_map(|(nth, mut word)| {
        (0..word.count_ones()).map(move |_| {
            let lowest = word.trailing_zeros() as usize;
            word &= word - 1;
            nth * BITS + lowest
        })
    })
}

/// The positions of `wanted` different random elements of `pack`, in which each element has `width` items.
pub(super) fn distinct_positions<'a>(
    pack: Listpack<'a>,
    width: usize,
    wanted: usize,
    random: Random<'_>,
) -> impl Iterator<Item = usize> + use<'a> {
    let (mut passed, mut at) = (0, pack.begin());
    distinct_indexes(wanted, pack.len() / width, random).map(move |index| {
        at = (passed..index * width).fold(at, |at, _| pack.next(at));
        passed = index * width;
        at
    })
}

/// Selects a given number of elements during one pass over all of them. All elements have the same chance.
#[derive(Clone, Copy, Debug)]
pub struct SelectionSampler {
    wanted: usize,
    left: usize,
}

impl SelectionSampler {
    /// Creates a sampler that will select `wanted` of `len` elements.
    #[must_use]
    pub fn new(wanted: usize, len: usize) -> Self {
        debug_assert!(
            wanted <= len,
            "{wanted} of {len} elements cannot be selected"
        );
        Self { wanted, left: len }
    }

    /// Decides at random whether the next element is selected. Call it once for each element, in order.
    pub fn selects(&mut self, random: Random<'_>) -> bool {
        debug_assert!(
            self.left > 0,
            "there are more elements than announced: the last ones are never selected"
        );
        let is_taken = random_index(self.left, random).is_some_and(|index| index < self.wanted);
        self.left = self.left.saturating_sub(1);
        self.wanted -= usize::from(is_taken);
        debug_assert!(
            self.wanted <= self.left,
            "too few elements are left for the wanted number"
        );
        is_taken
    }
}

#[cfg(test)]
mod tests {
    use super::{SelectionSampler, distinct_indexes};
    use dovetail_base::rng::Rng;

    #[test]
    fn distinct_indexes_ascend_and_are_equally_frequent() {
        let mut rng = Rng::new(3);
        let mut taken = [0_u32; 100];
        for _ in 0..10_000 {
            let indexes: Vec<_> = distinct_indexes(30, taken.len(), &mut || rng.bits()).collect();
            assert!(indexes.len() == 30 && indexes.is_sorted_by(|a, b| a < b));
            indexes.iter().for_each(|index| taken[*index] += 1);
        }
        // The expected count is 3,000; 275 are six standard deviations.
        assert!(
            taken.iter().all(|count| count.abs_diff(3000) < 275),
            "{taken:?}"
        );
    }

    #[test]
    fn the_wanted_number_is_selected_and_all_elements_equally_often() {
        let mut rng = Rng::new(3);
        let mut taken = [0; 10];
        for _ in 0..10_000 {
            let mut passing = SelectionSampler::new(3, taken.len());
            let mut count = 0;
            for position in &mut taken {
                let takes = passing.selects(&mut || rng.bits());
                *position += u32::from(takes);
                count += u32::from(takes);
            }
            assert_eq!(count, 3);
        }
        // The expected count is 3,000; 275 are six standard deviations.
        assert!(
            taken.iter().all(|count| count.abs_diff(3000) < 275),
            "{taken:?}"
        );
    }
}
