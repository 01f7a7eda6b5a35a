//! The positions of list elements. Unlike its index, the position of an element stays the same when others are pushed or removed.

/// A list has at most this many gaps, because each new gap takes time in proportion to their number.
pub const GAPS_MAX: usize = 4 << 10;

/// Maps the indexes of a list to ascending positions. The default maps each index to itself.
///
/// The *offset* of an element is `start` plus its index. Its position is its offset plus the number of gaps before it.
#[derive(Clone, Debug, Default)]
pub struct ListPositions {
    start: i64,
    /// For each position that has lost its element, the offset of the next element. They are in ascending order.
    gaps: Vec<i64>,
}

impl ListPositions {
    /// The position of the element at `index`.
    pub(super) fn position_of(&self, index: usize) -> i64 {
        let offset = self.offset_of(index);
        offset.saturating_add_unsigned(self.gaps_before(offset) as u64)
    }

    /// The number of elements below `position`, in a list with `len` elements.
    #[cfg(feature = "cdc")]
    pub(super) fn count_below(&self, position: i64, len: usize) -> usize {
        let (mut low, mut high) = (0, len);
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.position_of(middle) < position {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    pub(super) const fn push_head(&mut self) {
        self.start -= 1;
    }

    pub(super) const fn pop_head(&mut self, count: usize) {
        self.start = self.offset_of(count);
    }

    /// Whether [`Self::remove`] can be called `count` more times.
    pub(super) const fn has_room_for(&self, count: usize) -> bool {
        self.gaps.len() + count <= GAPS_MAX
    }

    /// Leaves a gap in place of the element at `index`.
    pub(super) fn remove(&mut self, index: usize) {
        let offset = self.offset_of(index);
        let before = self.gaps_before(offset);
        for gap in &mut self.gaps[before..] {
            *gap -= 1;
        }
        self.gaps.insert(before, offset);
    }

    /// Forgets the gaps that are not between two of the `len` elements. Otherwise a queue would soon reach [`GAPS_MAX`].
    pub(super) fn drop_outer_gaps(&mut self, len: usize) {
        let (start, end) = (self.start, self.offset_of(len));
        let first = self.position_of(0);
        self.gaps.retain(|gap| start < *gap && *gap < end);

        // Add the gaps before the first element to all offsets, so that no position changes.
        for gap in &mut self.gaps {
            *gap += first - start;
        }
        self.start = first;
    }

    const fn offset_of(&self, index: usize) -> i64 {
        self.start.saturating_add_unsigned(index as u64)
    }

    fn gaps_before(&self, offset: i64) -> usize {
        self.gaps.partition_point(|gap| *gap <= offset)
    }
}
