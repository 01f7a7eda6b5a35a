//! Estimates the memory of a value with many parts from a few of them.

/// How many parts are measured. The estimate is exact for a value that has no more.
pub(super) const SAMPLES: usize = 8;

/// The total size of `count` parts, judged by the first [`SAMPLES`] of `sizes`.
pub(super) fn total(count: usize, sizes: impl Iterator<Item = usize>) -> usize {
    let (mut measured, mut bytes) = (0, 0);
    for size in sizes.take(SAMPLES) {
        measured += 1;
        bytes += size;
    }

    if measured == 0 {
        return 0;
    }
    bytes.saturating_mul(count) / measured
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_parts_are_measured_exactly() {
        assert_eq!(total(0, [].into_iter()), 0);
        assert_eq!(total(3, [1, 20, 300].into_iter()), 321);
    }

    #[test]
    fn many_parts_are_not_all_visited() {
        assert_eq!(total(1_000_000, std::iter::repeat(10)), 10_000_000);
    }
}
