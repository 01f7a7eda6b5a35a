//! Arrays: texts at indexes from 0 to 2^64 - 2, with holes between them, and a cursor for inserting.
//!
//! Shape: the indexes are cut into slices of equal size (`slice`). A `directory` has those with elements, and `cells` has the bytes.
//! `docs/internals/decisions/0043-arrays.md` has the reasons.

mod cells;
mod directory;
mod slice;
#[cfg(test)]
mod tests;

pub use cells::Text;

use super::Item;
use super::rebuild::{AddCommand, Arg, CommandSink, Order};
use directory::Directory;
use dovetail_base::double::DoubleText;
use dovetail_base::number::{Digits, parse_double};
use dovetail_config::Encodings;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::ValueType;
use slice::Slice;
use std::ops::{Add, AddAssign, SubAssign};

/// The highest index.
pub const INDEX_MAX: u64 = u64::MAX - 1;
/// The number of elements in one part of the commands that build an array.
const PART_ELEMENTS: usize = 64;

/// The directives `array-*`.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The slices of a new array have 2 to this power indexes; at most 16.
    pub slice_bits: u32,
    /// A sparse slice with more elements becomes dense; at most 256.
    pub sparse_max: usize,
    /// A dense slice that shrinks to this many elements becomes sparse.
    pub dense_min: usize,
}

impl Limits {
    /// The configured limits.
    #[must_use]
    #[inline]
    pub const fn of(encodings: &Encodings) -> Self {
        Self {
            slice_bits: encodings.array_slice_size.exponent(),
            sparse_max: encodings.array_sparse_kmax as usize,
            dense_min: encodings.array_sparse_kmin as usize,
        }
    }
}

/// Some allocations, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    bytes: usize,
    allocations: usize,
}

impl Usage {
    /// One allocation of `len` bytes, or none.
    fn of(len: usize) -> Self {
        Self {
            bytes: heap_bytes(len),
            allocations: usize::from(len > 0),
        }
    }

    fn of_vec<T>(list: &Vec<T>) -> Self {
        Self::of(list.capacity() * size_of::<T>())
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(mut self, other: Self) -> Self {
        self += other;
        self
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.allocations += other.allocations;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        self.bytes -= other.bytes;
        self.allocations -= other.allocations;
    }
}

/// The size of the directory of an array, for ARINFO.
#[derive(Clone, Copy, Debug)]
pub struct DirectorySize {
    /// The number of slices.
    pub slices: usize,
    /// The number of slices for which it has room.
    pub capacity: usize,
    /// The number of chunks.
    pub chunks: usize,
}

/// The slices of an array by their form, for ARINFO FULL.
#[derive(Clone, Copy, Debug, Default)]
pub struct SliceForms {
    /// The dense slices.
    pub dense: SliceCounts,
    /// The sparse slices.
    pub sparse: SliceCounts,
}

/// The slices of one form.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SliceCounts {
    /// The number of slices.
    pub slices: usize,
    /// The number of elements for which they have room.
    pub size: usize,
    /// The sum of the shares of this room that they use.
    pub fill: f64,
}

/// An array. It is empty only while a command or a loader fills it.
#[derive(Debug)]
pub struct Array {
    directory: Directory,
    usage: Usage,
    count: usize,
    /// The index behind the one that was inserted last. 0 stands for no cursor, and `u64::MAX` for one that is exhausted.
    pub cursor: u64,
    slice_bits: u32,
}

impl Clone for Array {
    fn clone(&self) -> Self {
        let directory = self.directory.clone();
        Self {
            // The copies of lists have no spare capacity.
            usage: directory.usage(),
            directory,
            ..*self
        }
    }
}

impl Array {
    /// An empty array.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            directory: Directory::default(),
            usage: Usage::default(),
            count: 0,
            cursor: 0,
            slice_bits: limits.slice_bits,
        }
    }

    /// The number of elements.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }

    /// The index behind the last element.
    #[must_use]
    #[inline]
    pub fn end(&self) -> u64 {
        let last = self.directory.last();
        let last = last.and_then(|slice| Some(self.index(slice, slice.last()?)));
        last.map_or(0, |last| last + 1)
    }

    /// The number of indexes of a slice.
    #[must_use]
    pub const fn slice_size(&self) -> u64 {
        1 << self.slice_bits
    }

    /// The id of the slice of `index`, and the offset in it.
    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a slice has at most 2^16 indexes"
    )]
    const fn split(&self, index: u64) -> (u64, u16) {
        (
            index >> self.slice_bits,
            (index & (self.slice_size() - 1)) as u16,
        )
    }

    #[inline]
    fn index(&self, slice: &Slice, offset: u16) -> u64 {
        slice.id << self.slice_bits | u64::from(offset)
    }

    /// The element at `index`.
    #[must_use]
    #[inline]
    pub fn get(&self, index: u64) -> Option<Text<'_>> {
        let (id, offset) = self.split(index);
        self.directory.get(id)?.get(offset)
    }

    /// Prefetches memory that a lookup of `index` will read; see [`super::Value::prefetch_element`].
    #[inline]
    pub(super) fn prefetch(&self, index: u64, step: usize) {
        // The memory of a small array is in the cache anyway.
        if step < 3 && self.usage.bytes > 256 << 10 {
            let (id, offset) = self.split(index);
            if let Some(slice) = self.directory.get(id) {
                slice.prefetch(offset, step);
            }
        }
    }

    /// Writes `text` at `index`. Returns whether that was a hole.
    #[inline]
    pub fn set(&mut self, index: u64, text: &[u8], limits: Limits) -> bool {
        debug_assert!(index <= INDEX_MAX, "the end of the array is no number");
        let (id, offset) = self.split(index);
        let mut added = None;
        let slice = match self.directory.get_mut(id) {
            Some(slice) => slice,
            None => added.insert(Slice::new(id)),
        };
        let is_new = slice.set(offset, text, limits, &mut self.usage);
        if let Some(slice) = added {
            self.directory.add(slice, &mut self.usage);
        }
        self.count += usize::from(is_new);
        is_new
    }

    /// Makes `index` a hole. Returns whether it had an element.
    pub fn remove(&mut self, index: u64, limits: Limits) -> bool {
        let (id, offset) = self.split(index);
        let Some(slice) = self.directory.get_mut(id) else {
            return false;
        };
        let is_removed = slice.remove(offset, limits, &mut self.usage);
        if slice.count() == 0 {
            self.directory.remove(id..id + 1, &mut self.usage);
        }
        self.count -= usize::from(is_removed);
        is_removed
    }

    /// Removes the elements from `low` to `high`, both included. The cost does not depend on the holes.
    pub fn remove_range(&mut self, low: u64, high: u64, limits: Limits) {
        let whole = low.div_ceil(self.slice_size())..(high + 1) >> self.slice_bits;
        if !whole.is_empty() {
            self.count -= self.directory.remove(whole, &mut self.usage);
        }
        // Two slices at most are left. Removing from the end moves no bytes.
        let left: Vec<u64> = self.range(low, high).map(|(index, _)| index).collect();
        for index in left.into_iter().rev() {
            self.remove(index, limits);
        }
    }

    /// The slices from index `low` to `high`, each with the first and the last of its offsets in that range.
    fn slices_in(
        &self,
        low: u64,
        high: u64,
    ) -> impl DoubleEndedIterator<Item = (&Slice, u16, u16)> {
        debug_assert!(low <= high, "the range is reversed");
        let (low_id, low_offset) = self.split(low);
        let (high_id, high_offset) = self.split(high);
        self.directory.range(low_id..high_id + 1).map(move |slice| {
            let first = if slice.id == low_id { low_offset } else { 0 };
            let last = if slice.id == high_id {
                high_offset
            } else {
                u16::MAX
            };
            (slice, first, last)
        })
    }

    /// The number of elements from `low` to `high`, both included. Cost: O(slices in the range).
    #[must_use]
    pub fn count_in(&self, low: u64, high: u64) -> usize {
        self.slices_in(low, high)
            .map(|(slice, first, last)| slice.count_in(first, last))
            .sum()
    }

    /// The elements from `low` to `high`, both included, with their indexes.
    pub fn range(&self, low: u64, high: u64) -> impl DoubleEndedIterator<Item = (u64, Text<'_>)> {
        self.slices_in(low, high)
            .flat_map(move |(slice, first, last)| {
                let elements = slice.range(first, last);
                elements.map(move |(offset, text)| (self.index(slice, offset), text))
            })
    }

    /// Like [`Self::range`], but backwards if `from` is above `to`.
    pub fn between(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, Text<'_>)> {
        let mut range = self.range(from.min(to), from.max(to));
        std::iter::from_fn(move || {
            if from <= to {
                range.next()
            } else {
                range.next_back()
            }
        })
    }

    /// The index that was inserted last; without a cursor the highest one.
    #[must_use]
    pub fn newest(&self) -> u64 {
        let behind = if self.cursor == 0 {
            self.end()
        } else {
            self.cursor
        };
        behind.saturating_sub(1)
    }

    /// Whether [`Self::fit_to_ring`] would leave the array as it is.
    #[must_use]
    pub fn fits_ring(&self, size: u64) -> bool {
        let end = self.end();
        let has_wrapped = (1..end).contains(&self.cursor);
        size == end || (size > end && !has_wrapped)
    }

    /// Prepares the array for a ring of `size` indexes. If it is longer, or is shorter and has wrapped around, its newest elements move to
    /// the front, oldest first. Elements behind a hole are dropped.
    pub fn fit_to_ring(&mut self, size: u64, limits: Limits) {
        if self.fits_ring(size) {
            return;
        }
        let end = self.end();
        let newest = self.newest() % end;
        let at_age = |age| index_before(newest, age, end);
        let hole = (0..size.min(end)).find(|age| self.get(at_age(*age)).is_none());
        let mut ring = Self::new(limits);
        let oldest_first = (0..hole.unwrap_or(size.min(end))).rev();
        for text in oldest_first.filter_map(|age| self.get(at_age(age))) {
            ring.set(ring.cursor, text.as_bytes(), limits);
            ring.cursor += 1;
        }
        *self = ring;
    }

    /// The size of the directory. Cost: a pass over its chunks.
    #[must_use]
    pub fn directory_size(&self) -> DirectorySize {
        let chunks = self.directory.chunks();
        DirectorySize {
            slices: chunks.iter().map(Vec::len).sum(),
            capacity: chunks.iter().map(Vec::capacity).sum(),
            chunks: chunks.len(),
        }
    }

    /// Counts the dense slices and the sparse ones. Cost: a pass over the slices.
    #[must_use]
    pub fn slice_forms(&self) -> SliceForms {
        let mut forms = SliceForms::default();
        for slice in self.directory.chunks().iter().flatten() {
            let (counts, size) = match slice.dense_size() {
                Some(size) => (&mut forms.dense, size),
                None => (&mut forms.sparse, slice.count()),
            };
            counts.slices += 1;
            counts.size += size;
            counts.fill += slice.count() as f64 / size as f64;
        }
        forms
    }

    /// Writes the commands that build the part of the array from the index `from` on. Returns where the next part begins.
    pub(super) fn commands_from(&self, from: u64, out: &mut dyn CommandSink) -> Option<u64> {
        fn arg(text: &[u8]) -> Arg<'_> {
            Arg::Item(Item::Bytes(text))
        }

        let mut elements = self.range(from, INDEX_MAX);
        let part: Vec<_> = elements.by_ref().take(PART_ELEMENTS).collect();
        out.begin(AddCommand {
            name: "ARMSET",
            elements: part.len(),
            order: Order::Kept,
        });
        for (index, text) in part {
            out.element(&[arg(Digits::of_u64(index).as_bytes()), arg(text.as_bytes())]);
        }

        let next = elements.next().map(|(index, _)| index);
        if next.is_none() && self.cursor > 0 {
            let cursor = Digits::of_u64(self.cursor);
            out.command(&[arg(b"ARSEEK"), Arg::Key, arg(cursor.as_bytes())]);
        }
        next
    }
}

/// The text of an element that Redis keeps as the finite double `number`. A whole number has `.0`: otherwise it would be an integer.
pub(crate) fn text_of_double(number: f64) -> Vec<u8> {
    let text = DoubleText::by_grisu2(number);
    let is_whole = memchr::memchr2(b'.', b'e', text.as_bytes()).is_none();
    let fraction: &[u8] = if is_whole { b".0" } else { b"" };
    [text.as_bytes(), fraction].concat()
}

/// The double as which Redis keeps the element `text`, if it does so: the two lowest bits must be free, and the text must come back.
#[must_use]
pub fn as_double(text: &[u8]) -> Option<f64> {
    if text.len() > 32 || !text.contains(&b'.') || text.contains(&b'e') {
        return None;
    }
    parse_double(text).filter(|number| number.to_bits() & 3 == 0 && text_of_double(*number) == text)
}

/// The index that lies `steps` before `index` in an array with this `end`, whose last index comes before 0. `steps` is below `end`.
#[must_use]
pub const fn index_before(index: u64, steps: u64, end: u64) -> u64 {
    match index.checked_sub(steps) {
        Some(before) => before,
        None => end - (steps - index),
    }
}

impl ValueType for Array {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.usage.bytes
    }

    fn free_effort(&self) -> usize {
        self.usage.allocations
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0
            && let Some(id) = self.directory.last().map(|slice| slice.id)
        {
            let before = self.usage.allocations;
            self.count -= self.directory.remove(id..id + 1, &mut self.usage);
            let freed = u32::try_from(before - self.usage.allocations);
            *budget = budget.saturating_sub(freed.unwrap_or(u32::MAX));
        }
    }

    fn elements(&self) -> Option<usize> {
        Some(self.count)
    }

    fn check(&self) {
        self.directory.check();
        let slices = self.directory.chunks().iter().flatten();
        assert_eq!(self.count, slices.map(Slice::count).sum(), "the count");
        assert_eq!(self.usage, self.directory.usage(), "the memory");
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.directory.defragment(mover);
    }
}
