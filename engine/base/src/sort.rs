//! A stable sort whose machine code is shared by all element types and comparisons.
//!
//! The sorts of the standard library are compiled again for each element type and each closure, at about 6 KB a copy.
//! [`SharedSort`] compiles only the comparison and the swap for each caller, and calls them through a trait object,
//! like `sort.Interface` in Go. It is still O(n log n), but slower by a constant factor, and it allocates a list of
//! positions unless the slice is short. Use the standard sorts only where a request spends much of its time sorting.

use std::cmp::Ordering;

/// Slices up to this length are sorted by insertion, which does not allocate.
const SHORT_LEN: usize = 12;

/// Stable sorts that add almost no machine code. They give the same results as `sort`, `sort_by` and `sort_by_key`.
///
/// ```
/// use dovetail_base::SharedSort;
///
/// let mut names = ["Carol", "Bob", "Ann"];
/// names.shared_sort_by_key(|name| name.len());
/// assert_eq!(names, ["Bob", "Ann", "Carol"]);
/// ```
pub trait SharedSort<T> {
    /// Sorts by a comparison, which must be a total order.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key, which is computed again for each comparison.
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts in ascending order.
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        let len = self.len();
        if len > 1 {
            let items = self;
            sort(&mut Compared { items, compare }, len);
        }
    }
}

/// A slice whose element type is hidden.
trait Sortable {
    fn compare(&mut self, one: usize, other: usize) -> Ordering;
    fn swap(&mut self, one: usize, other: usize);
}

/// A slice with its comparison.
struct Compared<'a, T, F> {
    items: &'a mut [T],
    compare: F,
}

impl<T, F: FnMut(&T, &T) -> Ordering> Sortable for Compared<'_, T, F> {
    fn compare(&mut self, one: usize, other: usize) -> Ordering {
        (self.compare)(&self.items[one], &self.items[other])
    }

    fn swap(&mut self, one: usize, other: usize) {
        self.items.swap(one, other);
    }
}

fn sort(items: &mut dyn Sortable, len: usize) {
    if len <= SHORT_LEN {
        for mut position in 1..len {
            while position > 0 && items.compare(position, position - 1).is_lt() {
                items.swap(position, position - 1);
                position -= 1;
            }
        }
        return;
    }

    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|&one, &other| items.compare(one, other));
    permute(order, &mut |one, other| items.swap(one, other));
}

/// Moves the item at `order[n]` to position `n`, for each `n`, with fewer swaps than there are items.
pub(crate) fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        // Follow one cycle of the permutation. A position that has its item points to itself.
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut order[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cmp::Reverse;

    #[test]
    fn the_result_is_that_of_the_standard_stable_sort() {
        for len in (0..3 * SHORT_LEN).chain([1000]) {
            for distinct_keys in [1, 3, 1009] {
                let item = |n: usize| ((n * n * 7919 + len) % distinct_keys, n);
                let mut items: Vec<_> = (0..len).map(item).collect();
                let mut expected = items.clone();

                items.shared_sort_by_key(|(key, _)| Reverse(*key));
                expected.sort_by_key(|(key, _)| Reverse(*key));
                assert_eq!(items, expected);

                items.shared_sort();
                expected.sort_unstable();
                assert_eq!(items, expected);
            }
        }
    }

    #[test]
    fn a_long_slice_takes_n_log_n_comparisons() {
        let mut items: Vec<usize> = (0..4096).map(|n| n * 7919 % 4096).collect();
        let mut comparisons = 0;
        items.shared_sort_by(|one, other| {
            comparisons += 1;
            one.cmp(other)
        });
        assert!(items.is_sorted());
        assert!(comparisons < 2 * 4096 * 12, "{comparisons} comparisons");
    }
}
