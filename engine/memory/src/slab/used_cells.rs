//! A bitmap that says which cells of a slab page are used.
//!
//! It is kept outside the page, so that freeing a record does not write to the page. While a forked child runs, the kernel
//! would otherwise copy a page of values for each key that is deleted, expires or is evicted.

use std::slice;

const WORD_BITS: usize = u64::BITS as usize;

/// One bit for each cell of a page, which is set while the cell has a record.
#[derive(Debug)]
pub(super) enum UsedCells {
    /// Up to 64 cells, which need no allocation.
    Few(u64),
    Many(Box<[u64]>),
}

impl Default for UsedCells {
    fn default() -> Self {
        Self::Few(0)
    }
}

impl UsedCells {
    /// The bitmap of a page whose `cells` cells are all free.
    pub(super) fn new(cells: usize) -> Self {
        match cells.div_ceil(WORD_BITS) {
            0 | 1 => Self::Few(0),
            words => Self::Many(vec![0; words].into()),
        }
    }

    /// Marks the first free cell as used, and returns its number. There must be one, and none before the cell `from`.
    #[inline]
    pub(super) fn take_first_free(&mut self, from: usize) -> usize {
        let words = self.words_mut();
        let mut at = from / WORD_BITS;
        while words[at] == u64::MAX {
            at += 1;
        }

        let bit = words[at].trailing_ones();
        words[at] |= 1 << bit;
        at * WORD_BITS + bit as usize
    }

    /// Marks a used cell as free.
    #[inline]
    pub(super) fn free(&mut self, cell: usize) {
        let word = &mut self.words_mut()[cell / WORD_BITS];
        let bit = 1 << (cell % WORD_BITS);
        debug_assert_ne!(*word & bit, 0, "the record was freed before");
        *word &= !bit;
    }

    /// The numbers of the used cells, in ascending order.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.words().iter().enumerate().flat_map(|(at, &word)| {
            let mut rest = word;
            std::iter::from_fn(move || {
                let bit = (rest != 0).then(|| rest.trailing_zeros())?;
                rest &= rest - 1;
                Some(at * WORD_BITS + bit as usize)
            })
        })
    }

    #[inline]
    fn words(&self) -> &[u64] {
        match self {
            Self::Few(word) => slice::from_ref(word),
            Self::Many(words) => words,
        }
    }

    #[inline]
    fn words_mut(&mut self) -> &mut [u64] {
        match self {
            Self::Few(word) => slice::from_mut(word),
            Self::Many(words) => words,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::UsedCells;

    #[test]
    fn freed_cells_are_taken_again_in_ascending_order() {
        for cells in [1, 63, 64, 65, 128, 200] {
            let mut used = UsedCells::new(cells);
            for cell in 0..cells {
                assert_eq!(used.take_first_free(cell), cell);
            }

            let freed = (0..cells).step_by(7);
            freed.clone().rev().for_each(|cell| used.free(cell));
            assert!(used.iter().eq((0..cells).filter(|cell| cell % 7 != 0)));

            for cell in freed {
                assert_eq!(used.take_first_free(0), cell);
            }
            assert!(used.iter().eq(0..cells));
        }
    }
}
