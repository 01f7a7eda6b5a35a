//! A slice of an array: the elements of `array-slice-size` consecutive indexes, found by their *offset* in it.
//!
//! Shape: a *sparse* slice has its few texts in one [`Cells`], each behind its offset. A *dense* one has a *group* for every 64
//! offsets from its first element to its last one: a bitmap of the offsets that have an element, and their texts. So a hole costs
//! five bits.

use super::cells::{Cells, NewText, Text};
use super::{Limits, Usage};
use dovetail_memory::{Mover, prefetch};
use std::iter::repeat_with;

/// The number of offsets of a group.
const GROUP: u16 = 64;

#[derive(Clone, Debug, Default)]
struct Group {
    present: u64,
    cells: Cells<0>,
}

impl Group {
    #[inline]
    const fn has(&self, offset: u16) -> bool {
        self.present & bit(offset) != 0
    }

    #[inline]
    const fn rank(&self, offset: u16) -> usize {
        (self.present & (bit(offset) - 1)).count_ones() as usize
    }
}

/// The bit of `offset` in its group.
#[inline]
const fn bit(offset: u16) -> u64 {
    1 << (offset % GROUP)
}

/// The positions of the bits that are set.
struct Bits(u64);

impl Bits {
    #[inline]
    fn take_at(&mut self, position: u32) -> Option<u16> {
        self.0 ^= 1_u64.checked_shl(position)?;
        u16::try_from(position).ok()
    }
}

impl Iterator for Bits {
    type Item = u16;

    #[inline]
    fn next(&mut self) -> Option<u16> {
        self.take_at(self.0.trailing_zeros())
    }
}

impl DoubleEndedIterator for Bits {
    #[inline]
    fn next_back(&mut self) -> Option<u16> {
        self.take_at(self.0.checked_ilog2()?)
    }
}

/// Invariant: the first and the last group have elements.
#[derive(Clone, Debug, Default)]
struct Dense {
    groups: Box<[Group]>,
    count: u32,
    /// The number of the first group in the slice.
    first: u16,
}

impl Dense {
    #[inline]
    fn position(&self, offset: u16) -> usize {
        usize::from((offset / GROUP).wrapping_sub(self.first))
    }

    #[inline]
    fn group(&self, offset: u16) -> Option<&Group> {
        self.groups.get(self.position(offset))
    }

    #[inline]
    fn set(&mut self, offset: u16, text: impl NewText, usage: &mut Usage) -> bool {
        if self.group(offset).is_none() {
            self.widen(offset / GROUP, usage);
        }
        let group = &mut self.groups[self.position(offset)];
        let rank = group.rank(offset);
        if group.has(offset) {
            group.cells.replace(rank, text, usage);
            return false;
        }
        group.cells.insert(rank, [], text, usage);
        group.present |= bit(offset);
        self.count += 1;
        true
    }

    /// Adds the groups up to the one with `number`.
    fn widen(&mut self, number: u16, usage: &mut Usage) {
        if self.groups.is_empty() {
            self.first = number;
        }
        let (at, more) = match number.checked_sub(self.first) {
            Some(position) => (
                self.groups.len(),
                usize::from(position) + 1 - self.groups.len(),
            ),
            None => (0, usize::from(self.first - number)),
        };
        self.first = self.first.min(number);
        self.edit_groups(usage, |groups| {
            groups.reserve_exact(more);
            groups.splice(at..at, repeat_with(Group::default).take(more));
        });
    }

    fn edit_groups(&mut self, usage: &mut Usage, edit: impl FnOnce(&mut Vec<Group>)) {
        *usage -= Usage::of(size_of_val(&*self.groups));
        let mut groups = std::mem::take(&mut self.groups).into_vec();
        edit(&mut groups);
        self.groups = groups.into();
        *usage += Usage::of(size_of_val(&*self.groups));
    }

    fn remove(&mut self, offset: u16, usage: &mut Usage) -> bool {
        let group = self.groups.get_mut(self.position(offset));
        let Some(group) = group.filter(|group| group.has(offset)) else {
            return false;
        };
        group.cells.remove(group.rank(offset), usage);
        group.present ^= bit(offset);
        self.count -= 1;
        if group.present == 0 {
            self.trim(usage);
        }
        true
    }

    /// Removes the empty groups at both ends.
    fn trim(&mut self, usage: &mut Usage) {
        let is_used = |group: &Group| group.present != 0;
        let start = self.groups.iter().position(is_used).unwrap_or(0);
        let end = self.groups.iter().rposition(is_used).map_or(0, |at| at + 1);
        self.first += u16::try_from(start).expect("a slice has at most 1024 groups");
        self.edit_groups(usage, |groups| {
            groups.truncate(end);
            groups.drain(..start);
        });
    }

    /// The groups from offset `low` to `high`, each with its first offset and the bits of its elements in that range.
    fn groups_in(
        &self,
        low: u16,
        high: u16,
    ) -> impl DoubleEndedIterator<Item = (&Group, u16, Bits)> {
        let end = u16::try_from(self.groups.len()).map_or(0, |len| self.first + len);
        let numbers = (low / GROUP).max(self.first)..(high / GROUP + 1).min(end);
        numbers.map(move |number| {
            let base = number * GROUP;
            let group = &self.groups[self.position(base)];
            let from_low = u64::MAX << low.saturating_sub(base);
            let to_high = u64::MAX >> (base + (GROUP - 1)).saturating_sub(high);
            (group, base, Bits(group.present & from_low & to_high))
        })
    }

    fn range(&self, low: u16, high: u16) -> impl DoubleEndedIterator<Item = (u16, Text<'_>)> {
        self.groups_in(low, high)
            .flat_map(|(group, base, offsets)| {
                offsets.map(move |at| (base + at, group.cells.get(group.rank(at))))
            })
    }
}

/// The texts in the order of their offsets.
#[derive(Clone, Debug, Default)]
struct Sparse(Cells<2>);

impl Sparse {
    fn offset(&self, rank: usize) -> u16 {
        u16::from_le_bytes(self.0.prefix(rank))
    }

    /// The rank of `offset`, or the rank that it would get.
    fn search(&self, offset: u16) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.0.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.offset(middle) {
                found if found == offset => return Ok(middle),
                found if found < offset => low = middle + 1,
                _ => high = middle,
            }
        }
        Err(low)
    }

    fn set(&mut self, offset: u16, text: impl NewText, usage: &mut Usage) -> bool {
        let found = self.search(offset);
        match found {
            Ok(rank) => self.0.replace(rank, text, usage),
            Err(rank) => self.0.insert(rank, offset.to_le_bytes(), text, usage),
        }
        found.is_err()
    }

    fn range(&self, low: u16, high: u16) -> impl DoubleEndedIterator<Item = (u16, Text<'_>)> {
        let (Ok(start) | Err(start)) = self.search(low);
        let (Ok(end) | Err(end)) = self.search(high).map(|rank| rank + 1);
        (start..end).map(|rank| (self.offset(rank), self.0.get(rank)))
    }
}

#[derive(Clone, Debug)]
enum SliceEncoding {
    Sparse(Sparse),
    Dense(Dense),
}

#[derive(Clone, Debug)]
pub(super) struct Slice {
    /// The index of its first offset, divided by the size of a slice.
    pub(super) id: u64,
    encoding: SliceEncoding,
}

impl Slice {
    pub(super) fn new(id: u64) -> Self {
        let encoding = SliceEncoding::Sparse(Sparse::default());
        Self { id, encoding }
    }

    #[inline]
    pub(super) fn count(&self) -> usize {
        match &self.encoding {
            SliceEncoding::Sparse(sparse) => sparse.0.len(),
            SliceEncoding::Dense(dense) => dense.count as usize,
        }
    }

    /// The number of elements from the offset `low` to `high`, both included.
    pub(super) fn count_in(&self, low: u16, high: u16) -> usize {
        if (low, high) == (0, u16::MAX) {
            return self.count();
        }

        match &self.encoding {
            SliceEncoding::Sparse(sparse) => sparse.range(low, high).count(),
            SliceEncoding::Dense(dense) => {
                let groups = dense.groups_in(low, high);
                groups.map(|(.., bits)| bits.0.count_ones() as usize).sum()
            }
        }
    }

    /// The number of offsets that the groups cover; `None` for a sparse slice.
    pub(super) fn dense_size(&self) -> Option<usize> {
        match &self.encoding {
            SliceEncoding::Sparse(_) => None,
            SliceEncoding::Dense(dense) => Some(dense.groups.len() * usize::from(GROUP)),
        }
    }

    /// The highest offset that has an element.
    #[inline]
    pub(super) fn last(&self) -> Option<u16> {
        match &self.encoding {
            SliceEncoding::Sparse(sparse) => Some(sparse.offset(sparse.0.len().checked_sub(1)?)),
            SliceEncoding::Dense(dense) => {
                let (last, others) = dense.groups.split_last()?;
                let number = dense.first + u16::try_from(others.len()).ok()?;
                Some(number * GROUP + Bits(last.present).next_back()?)
            }
        }
    }

    #[inline]
    pub(super) fn get(&self, offset: u16) -> Option<Text<'_>> {
        match &self.encoding {
            SliceEncoding::Sparse(sparse) => Some(sparse.0.get(sparse.search(offset).ok()?)),
            SliceEncoding::Dense(dense) => {
                let group = dense.group(offset).filter(|group| group.has(offset))?;
                Some(group.cells.get(group.rank(offset)))
            }
        }
    }

    /// Prefetches what a lookup of `offset` reads. Each `step` reads what the one before has prefetched.
    #[inline]
    pub(super) fn prefetch(&self, offset: u16, step: usize) {
        match &self.encoding {
            SliceEncoding::Sparse(sparse) if step == 0 => sparse.0.prefetch_heads(sparse.0.len()),
            SliceEncoding::Sparse(_) => {}
            SliceEncoding::Dense(dense) => match (dense.group(offset), step) {
                (None, _) => {}
                (Some(group), 0) => prefetch(group),
                (Some(group), 1) => group.cells.prefetch_heads(group.rank(offset)),
                (Some(group), _) => group.cells.prefetch_body(group.rank(offset)),
            },
        }
    }

    /// Returns whether the offset had no element.
    #[inline]
    pub(super) fn set(
        &mut self,
        offset: u16,
        text: &[u8],
        limits: Limits,
        usage: &mut Usage,
    ) -> bool {
        match &mut self.encoding {
            SliceEncoding::Dense(dense) => dense.set(offset, text, usage),
            SliceEncoding::Sparse(sparse) => {
                let is_new = sparse.set(offset, text, usage);
                if sparse.0.len() > limits.sparse_max {
                    self.convert(SliceEncoding::Dense(Dense::default()), usage);
                }
                is_new
            }
        }
    }

    /// Returns whether the offset had an element.
    pub(super) fn remove(&mut self, offset: u16, limits: Limits, usage: &mut Usage) -> bool {
        match &mut self.encoding {
            SliceEncoding::Sparse(sparse) => {
                let found = sparse.search(offset);
                found.map(|rank| sparse.0.remove(rank, usage)).is_ok()
            }
            SliceEncoding::Dense(dense) => {
                let is_removed = dense.remove(offset, usage);
                if is_removed && self.count() <= limits.dense_min.min(limits.sparse_max) {
                    self.convert(SliceEncoding::Sparse(Sparse::default()), usage);
                }
                is_removed
            }
        }
    }

    /// Moves the elements into the empty `encoding`. A copy of the long ones could double the memory beside a forked child.
    #[cold]
    fn convert(&mut self, encoding: SliceEncoding, usage: &mut Usage) {
        *usage -= self.usage();
        let offsets: Vec<u16> = self.range(0, u16::MAX).map(|(offset, _)| offset).collect();
        let texts: Vec<_> = match std::mem::replace(&mut self.encoding, encoding) {
            SliceEncoding::Sparse(sparse) => sparse.0.into_texts().collect(),
            SliceEncoding::Dense(dense) => (dense.groups.into_iter())
                .flat_map(|group| group.cells.into_texts())
                .collect(),
        };

        for (offset, text) in offsets.into_iter().zip(texts) {
            match &mut self.encoding {
                SliceEncoding::Sparse(sparse) => sparse.set(offset, text, usage),
                SliceEncoding::Dense(dense) => dense.set(offset, text, usage),
            };
        }
    }

    /// The elements from the offset `low` to `high`, both included.
    pub(super) fn range(
        &self,
        low: u16,
        high: u16,
    ) -> impl DoubleEndedIterator<Item = (u16, Text<'_>)> {
        let (sparse, dense) = match &self.encoding {
            SliceEncoding::Sparse(sparse) => (Some(sparse.range(low, high)), None),
            SliceEncoding::Dense(dense) => (None, Some(dense.range(low, high))),
        };
        sparse
            .into_iter()
            .flatten()
            .chain(dense.into_iter().flatten())
    }

    /// All allocations. Cost: a pass over the groups and the long texts.
    pub(super) fn usage(&self) -> Usage {
        match &self.encoding {
            SliceEncoding::Sparse(sparse) => sparse.0.usage(),
            SliceEncoding::Dense(Dense { groups, .. }) => {
                let own = Usage::of(size_of_val(&**groups));
                groups
                    .iter()
                    .fold(own, |sum, group| sum + group.cells.usage())
            }
        }
    }

    pub(super) fn check(&self) {
        assert!(self.count() > 0, "a slice is empty");
        let offsets: Vec<_> = self.range(0, u16::MAX).map(|(offset, _)| offset).collect();
        assert_eq!(offsets.len(), self.count(), "the count of a slice");
        assert!(offsets.is_sorted_by(|a, b| a < b), "the order of offsets");
        assert_eq!(self.last(), offsets.last().copied(), "the last offset");
        match &self.encoding {
            SliceEncoding::Sparse(sparse) => sparse.0.check(),
            SliceEncoding::Dense(dense) => {
                assert_eq!(offsets[0] / GROUP, dense.first, "the first group is empty");
                for group in &dense.groups {
                    group.cells.check();
                    assert_eq!(group.cells.len(), group.present.count_ones() as usize);
                }
            }
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.encoding {
            SliceEncoding::Sparse(Sparse(cells)) => cells.defragment(mover),
            SliceEncoding::Dense(Dense { groups, .. }) => {
                mover.slice(groups);
                mover.items(groups, |mover, group| group.cells.defragment(mover));
            }
        }
    }
}
