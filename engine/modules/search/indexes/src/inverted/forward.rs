//! The forward index: the terms of one document, in a single allocation.
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 4 | the number of terms |
//! | 1 | the bytes of a cell, from 2 to 8 |
//! | 1 | the low bits of a cell that hold an offset |
//! | a cell for each term, in rising order | the number of the term, and the offset of its details |
//! | details for each term, not for tags | twice the frequency, plus 1 if the fields follow; the fields, unless it is only the first; the gaps between the positions |
//!
//! The numbers of the details are varints (LEB128).

use dovetail_memory::prefetch;
use dovetail_seam::index::{Occurrences, TextFields};

/// The bytes before the cells. With the shortest cell they are eight, so each cell is the end of a `u64`.
const HEADER: usize = 6;

/// A term at one position.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Occurrence {
    pub(super) term: u32,
    pub(super) position: u32,
    pub(super) weight: u32,
    pub(super) field: u8,
}

/// The bytes that the table above describes; none for a document without terms.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record(Box<[u8]>);

#[inline]
fn push(out: &mut Vec<u8>, mut number: u128) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Reads a number that [`push`] has written, and advances past it.
#[inline]
fn take(bytes: &mut &[u8]) -> u128 {
    let mut number = 0;
    let mut shift = 0;
    while let Some(&byte) = bytes.split_off_first() {
        number |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}

/// A number of a record that was a `u32` when it was written.
fn narrow(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

/// Appends the details of one term.
#[inline]
fn push_details<'o>(out: &mut Vec<u8>, all: impl Iterator<Item = &'o Occurrence> + Clone) {
    let (mut frequency, mut fields): (u32, TextFields) = (0, 0);
    for one in all.clone() {
        frequency = frequency.saturating_add(one.weight);
        fields |= 1 << (one.field % 128);
    }
    push(out, u128::from(frequency) << 1 | u128::from(fields != 1));
    if fields != 1 {
        push(out, fields);
    }
    let mut previous = 0;
    for one in all {
        push(out, u128::from(one.position - previous));
        previous = one.position;
    }
}

impl Record {
    /// The record of `all` occurrences, which are in the order of their positions.
    pub(super) fn new(all: &[Occurrence], has_details: bool) -> Self {
        // Plain numbers are sorted fastest: each has a term, and the index of its occurrence.
        let key = |(index, occurrence): (usize, &Occurrence)| {
            u64::from(occurrence.term) << 32 | index as u64
        };
        let mut keys: Vec<_> = all.iter().enumerate().map(key).collect();
        keys.sort_unstable();
        let occurrence = |key: &u64| &all[narrow(key & 0xffff_ffff) as usize];

        let mut details = Vec::with_capacity(if has_details { 4 * all.len() } else { 0 });
        let mut cells = Vec::with_capacity(all.len());
        for same in keys.chunk_by(|a, b| a >> 32 == b >> 32) {
            cells.push((narrow(same[0] >> 32), narrow(details.len())));
            if has_details {
                push_details(&mut details, same.iter().map(occurrence));
            }
        }
        let Some(&(last_term, last_offset)) = cells.last() else {
            return Self::default();
        };

        // A cell has a term above the offset of its details, in as few bytes as the largest needs.
        let bits = |number: u32| (u32::BITS - number.leading_zeros()).to_le_bytes()[0];
        let offset_bits = bits(last_offset);
        let width = (bits(last_term) + offset_bits).div_ceil(8).max(2);

        let len = HEADER + cells.len() * usize::from(width) + details.len();
        let mut bytes = vec![0; len];
        let mut end = len - details.len();
        bytes[end..].copy_from_slice(&details);
        // Each cell is written as the end of a `u64`, which is quicker than a copy of any length. So the last is first.
        for &(term, offset) in cells.iter().rev() {
            let cell = u64::from(term) << offset_bits | u64::from(offset);
            bytes[end - 8..end].copy_from_slice(&(cell << (64 - 8 * width)).to_le_bytes());
            end -= usize::from(width);
        }

        bytes[..4].copy_from_slice(&narrow(cells.len()).to_le_bytes());
        bytes[4..HEADER].copy_from_slice(&[width, offset_bits]);
        Self(bytes.into())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Loads the first lines into the CPU cache. They are all of a short document.
    pub(super) fn prefetch_cells(&self) {
        self.0.iter().step_by(64).take(3).for_each(prefetch);
    }

    /// The number of different terms.
    #[inline]
    pub(super) fn len(&self) -> usize {
        let count = self.0.first_chunk();
        count.map_or(0, |&count| u32::from_le_bytes(count) as usize)
    }

    /// The offset of the cell `at`. That after the last cell is where the details begin.
    #[inline]
    fn start(&self, at: usize) -> usize {
        HEADER + at * usize::from(self.0[4])
    }

    /// The term of a cell, and the offset of its details.
    #[inline]
    fn cell(&self, at: usize) -> (u32, usize) {
        let width = self.0[4];
        let offset_bits = self.0[5];
        let bytes = self.0[..self.start(at + 1)].last_chunk();
        let cell = bytes.map_or(0, |&bytes| u64::from_le_bytes(bytes)) >> (64 - 8 * width);
        let offset = cell & ((1 << offset_bits) - 1);
        (narrow(cell >> offset_bits), narrow(offset) as usize)
    }

    pub(super) fn terms(&self) -> impl Iterator<Item = u32> {
        (0..self.len()).map(|at| self.cell(at).0)
    }

    /// The terms that `other` does not have.
    pub(super) fn terms_without(&self, other: &Self) -> impl Iterator<Item = u32> {
        let mut others = other.terms().peekable();
        self.terms().filter(move |term| {
            while others.next_if(|other| other < term).is_some() {}
            others.peek() != Some(term)
        })
    }

    /// The cell of a term.
    #[inline]
    pub(super) fn find(&self, term: u32) -> Option<usize> {
        let mut at = 0;
        let mut left = self.len();
        while left > 1 {
            let middle = at + left / 2;
            at = std::hint::select_unpredictable(self.cell(middle).0 <= term, middle, at);
            left -= left / 2;
        }
        (left == 1 && self.cell(at).0 == term).then_some(at)
    }

    /// Reads the details of the cell `at`.
    #[inline]
    pub(super) fn occurrences(&self, at: usize, positions: Option<&mut Vec<u32>>) -> Occurrences {
        let mut details = &self.0[self.start(self.len())..];
        if positions.is_some() && at + 1 < self.len() {
            details = &details[..self.cell(at + 1).1];
        }
        details = &details[self.cell(at).1..];
        let head = take(&mut details);
        let fields = if head & 1 == 0 { 1 } else { take(&mut details) };
        if let Some(positions) = positions {
            let mut position = 0;
            while !details.is_empty() {
                position += narrow(take(&mut details));
                positions.push(position);
            }
        }
        let frequency = narrow(head >> 1);
        Occurrences { frequency, fields }
    }
}
