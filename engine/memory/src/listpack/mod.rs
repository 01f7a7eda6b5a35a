//! Listpacks: short sequences of elements in one piece of memory, in the format of Redis.
//!
//! Format: `[count, 2 B, little-endian]` and the elements, each `[head][text][length of both]`. The length
//! after an element allows iteration backwards. In a snapshot, a listpack also has its total length before
//! the count and a byte 0xff at the end, which are not kept in memory.
//! Invariants: 1. text that is the decimal form of an integer is stored as an integer, in the shortest
//! encoding. 2. The count is correct, or `COUNT_UNKNOWN` if it does not fit into two bytes.
//! Cost: finding an element reads all elements before it. A change moves all bytes after it.
//!
//! Source: the listpack specification, <https://github.com/antirez/listpack/blob/master/listpack.md>.

pub mod foreign;
mod form;
mod item;
#[cfg(test)]
mod tests;

use crate::splice::Splice;
pub use form::Form;
pub use item::{Encoded, Item};
use item::{back_width, decode, head_and_text, length_behind, step};
use std::ops::Range;

/// Bytes before the first element.
pub const HEAD_BYTES: usize = 2;
/// Bytes that a listpack has only in a snapshot: the total length (4) and the end mark (1).
pub const FILE_EXTRA_BYTES: usize = 5;
/// The size of the smallest element: one byte of header and one of back-length.
const ITEM_BYTES_MIN: usize = 2;
/// The count in the header saturates at this value: the real number of elements is this or more.
const COUNT_UNKNOWN: u16 = u16::MAX;

/// An empty listpack.
pub const EMPTY: [u8; HEAD_BYTES] = [0; HEAD_BYTES];

/// A listpack for reading. A position is the offset of an element in bytes, or the end.
#[derive(Clone, Copy, Debug)]
pub struct Listpack<'a> {
    bytes: &'a [u8],
}

impl<'a> Listpack<'a> {
    /// Reads `bytes`, which must be a valid listpack; [`foreign`] checks listpacks from outside.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        debug_assert!(bytes.len() >= HEAD_BYTES, "a listpack has a head");
        Self { bytes }
    }

    /// The number of elements. Cost: with 65,535 or more, this counts them one by one.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match u16::from_le_bytes([self.bytes[0], self.bytes[1]]) {
            COUNT_UNKNOWN => self.iter().count(),
            count => usize::from(count),
        }
    }

    /// Whether there are no elements.
    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.bytes.len() == HEAD_BYTES
    }

    /// The size of the listpack in a snapshot, in bytes.
    #[must_use]
    #[inline]
    pub fn file_bytes(self) -> usize {
        self.bytes.len() + FILE_EXTRA_BYTES
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Position of the first element.
    #[must_use]
    #[inline]
    pub fn begin(self) -> usize {
        HEAD_BYTES
    }

    /// Position after the last element.
    #[must_use]
    #[inline]
    pub fn end(self) -> usize {
        self.bytes.len()
    }

    /// The element at `at`, which is not the end.
    #[must_use]
    #[inline]
    pub fn item(self, at: usize) -> Item<'a> {
        debug_assert!(at >= HEAD_BYTES, "the count is not an element");
        decode(&self.bytes[at..])
    }

    /// The element at `at`, which is not the end, and the position of the next one.
    #[must_use]
    #[inline]
    pub fn step(self, at: usize) -> (Item<'a>, usize) {
        let (item, len) = step(&self.bytes[at..]);
        (item, at + len)
    }

    /// Position of the element after the one at `at`.
    #[must_use]
    #[inline]
    pub fn next(self, at: usize) -> usize {
        match self.bytes[at] {
            head @ 0x80..=0xbf => at + 2 + usize::from(head & 0x3f),
            0..=0x7f => at + 2,
            _ => self.next_wide(at),
        }
    }

    /// Like [`Self::next`], for an element whose head has several bytes. It is apart so that `next` is inlined.
    #[inline(never)]
    fn next_wide(self, at: usize) -> usize {
        let len = head_and_text(&self.bytes[at..]);
        at + len + back_width(len)
    }

    /// Position of the element before `at`, which is not the beginning.
    #[must_use]
    #[inline]
    pub fn before(self, at: usize) -> usize {
        debug_assert!(at > HEAD_BYTES, "the first element has none before it");
        let (len, width) = length_behind(&self.bytes[..at]);
        debug_assert_eq!(width, back_width(len), "a length has the shortest form");
        at - len - width
    }

    /// Position of element `index`; the end if there is no such element. Searches from the nearer end.
    #[must_use]
    pub fn seek(self, index: usize) -> usize {
        let len = self.len();
        if index >= len {
            return self.end();
        }
        if index <= len / 2 {
            (0..index).fold(self.begin(), |at, _| self.next(at))
        } else {
            (index..len).fold(self.end(), |at, _| self.before(at))
        }
    }

    /// Position of the first element that equals `wanted`. Compares only every `step`th element, starting
    /// with the one at `from`: with a step of 2, only the fields of a hash.
    #[must_use]
    #[inline]
    pub fn find(self, from: usize, wanted: &Encoded<'_>, step: usize) -> Option<usize> {
        let (_, at) = self.search(from..self.end(), wanted, step)?;
        Some(at)
    }

    /// Like [`Self::find`], between two positions. Also returns how many steps it has taken.
    fn search(
        self,
        range: Range<usize>,
        wanted: &Encoded<'_>,
        step: usize,
    ) -> Option<(usize, usize)> {
        debug_assert!(step > 0, "the search goes on");

        let mut at = range.start;
        let mut steps = 0;
        while at < range.end {
            if wanted.is_at(&self.bytes[at..]) {
                return Some((steps, at));
            }
            at = self.next(at);
            for _ in 1..step {
                at = self.next(at);
            }
            steps += 1;
        }
        None
    }

    /// All elements in order.
    #[must_use]
    #[inline]
    pub fn iter(self) -> Iter<'a> {
        self.between(self.begin(), self.end())
    }

    /// The elements from position `from` to position `to`.
    #[must_use]
    #[inline]
    pub fn between(self, from: usize, to: usize) -> Iter<'a> {
        debug_assert!(
            HEAD_BYTES <= from && from <= to && to <= self.end(),
            "the positions are in order"
        );
        Iter {
            pack: self,
            front: from,
            back: to,
        }
    }
}

/// Searches one listpack several times, each time from where the last search has ended. Clients mostly name fields
/// in the order in which they were added: all searches together then read the listpack once.
///
/// The compared elements must be distinct, and no byte before the last found element may be added or removed.
#[derive(Clone, Copy, Debug)]
pub struct Finder {
    /// How many steps from the beginning the last found element is.
    index: usize,
    at: usize,
}

impl Default for Finder {
    fn default() -> Self {
        Self {
            index: 0,
            at: HEAD_BYTES,
        }
    }
}

impl Finder {
    /// Like [`Listpack::find`] in all of `pack`. Returns the index of the element divided by `step`, and its position.
    #[inline]
    pub fn find(
        &mut self,
        pack: Listpack<'_>,
        wanted: &Encoded<'_>,
        step: usize,
    ) -> Option<(usize, usize)> {
        debug_assert_eq!(
            pack.seek(self.index * step),
            self.at,
            "the last found element has moved"
        );
        (self.index, self.at) = match pack.search(self.at..pack.end(), wanted, step) {
            Some((steps, at)) => (self.index + steps, at),
            None => pack.search(pack.begin()..self.at, wanted, step)?,
        };
        Some((self.index, self.at))
    }
}

/// An iterator over the elements of a listpack.
#[derive(Clone, Copy, Debug)]
pub struct Iter<'a> {
    pack: Listpack<'a>,
    front: usize,
    back: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        if self.front >= self.back {
            return None;
        }
        let (item, len) = step(&self.pack.bytes[self.front..]);
        self.front += len;
        Some(item)
    }
}

impl DoubleEndedIterator for Iter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.front >= self.back {
            return None;
        }
        self.back = self.pack.before(self.back);
        Some(self.pack.item(self.back))
    }
}

/// Inserts `element` at position `at` of the listpack in `buffer`.
#[inline]
pub fn insert(buffer: &mut impl Splice, at: usize, element: &Encoded<'_>) {
    element.write(buffer.splice(at, 0, element.len()));
    count_changed(buffer, 1, 0);
}

/// Inserts `elements` at position `at`, in their order.
pub fn insert_all(buffer: &mut impl Splice, at: usize, elements: &[Encoded<'_>]) {
    let len = elements.iter().map(Encoded::len).sum();
    let mut room = buffer.splice(at, 0, len);
    for element in elements {
        let (here, rest) = room.split_at_mut(element.len());
        element.write(here);
        room = rest;
    }
    count_changed(buffer, elements.len(), 0);
}

/// Appends `element`.
#[inline]
pub fn push(buffer: &mut impl Splice, element: &Encoded<'_>) {
    let end = buffer.bytes().len();
    insert(buffer, end, element);
}

/// Replaces the element at position `at` by `element`.
#[inline]
pub fn replace(buffer: &mut impl Splice, at: usize, element: &Encoded<'_>) {
    let old = Listpack::new(buffer.bytes()).next(at) - at;
    element.write(buffer.splice(at, old, element.len()));
}

/// Removes the `count` elements between positions `from` and `to`.
#[inline]
pub fn remove(buffer: &mut impl Splice, from: usize, to: usize, count: usize) {
    debug_assert!(
        HEAD_BYTES <= from && from + count * ITEM_BYTES_MIN <= to,
        "there are `count` elements between the positions"
    );
    buffer.splice(from, to - from, 0);
    count_changed(buffer, 0, count);
}

/// Updates the stored count after elements were added or removed.
#[inline]
fn count_changed(buffer: &mut impl Splice, added: usize, removed: usize) {
    let bytes = buffer.bytes();
    let count = match u16::from_le_bytes([bytes[0], bytes[1]]) {
        // An unknown count stays unknown when elements are added. After a removal, the real count may fit into the
        // header again.
        COUNT_UNKNOWN if removed == 0 => return,
        COUNT_UNKNOWN => Listpack::new(bytes).iter().count(),
        count => usize::from(count) + added - removed,
    };
    set_count(buffer, count);
}

/// Writes the stored count. For callers that have written the elements themselves.
#[inline]
pub fn set_count(buffer: &mut impl Splice, count: usize) {
    debug_assert!(
        HEAD_BYTES + count * ITEM_BYTES_MIN <= buffer.bytes().len(),
        "the elements were written before"
    );
    let count = u16::try_from(count).unwrap_or(COUNT_UNKNOWN);
    buffer.bytes_mut()[..HEAD_BYTES].copy_from_slice(&count.to_le_bytes());
}
