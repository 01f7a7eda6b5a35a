//! Counts the time that a snapshot in slices gets in the middle of a long iteration.

use dovetail_base::Micros;

/// The slices that a snapshot has had between the turns of clients.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EarlySlices {
    /// When the last one began.
    last: Micros,
    /// Their time in this iteration.
    nanos: u64,
    /// Their time in the previous iteration.
    previous_nanos: u64,
}

impl EarlySlices {
    pub(super) const fn last(&self) -> Micros {
        self.last
    }

    pub(super) const fn count(&mut self, begun: Micros, nanos: u64) {
        self.last = begun;
        self.nanos += nanos;
    }

    /// Returns how much of its share the snapshot has had already. A slice at the end of an iteration is earned by the
    /// previous iteration, so the early slices of that one count.
    pub(super) fn end_iteration(&mut self) -> u64 {
        std::mem::replace(&mut self.previous_nanos, std::mem::take(&mut self.nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::{EarlySlices, Micros};

    #[test]
    fn early_slices_shorten_the_slice_that_their_iteration_earns() {
        let mut early = EarlySlices::default();
        early.count(Micros(12_000), 4_000_000);
        early.count(Micros(24_000), 4_000_000);

        let after_each_iteration = [(); 3].map(|()| early.end_iteration());
        assert_eq!(after_each_iteration, [0, 8_000_000, 0]);
    }
}
