//! The output buffer of a connection. Large values are shared with the dataset and not copied.
//!
//! `bytes` has all small pieces one after another. A splice is a shared piece that belongs before `bytes[at]`. Cost:
//! appending is amortised O(1). Shared pieces are reference-counted.
//!
//! A buffer can have a limit, which is checked only when the buffer must grow. A buffer that would exceed it is
//! *cut*: it drops all further output, and its connection must be closed. So a command can write a reply of any
//! length without using up memory.

use crate::meter::{CHARGED_BUFFER_BYTES, Charge, Loan, OutputMemory};
use bytes::Bytes;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

/// Rounds a capacity up to a size class of jemalloc, which has four for each doubling, until they are a page apart.
fn size_class(capacity: usize) -> usize {
    const PAGE_BYTES: usize = 4096;

    let step = PAGE_BYTES.min(1 << (capacity.max(64).ilog2() - 2));
    capacity.checked_next_multiple_of(step).unwrap_or(capacity)
}

/// The unsent replies of one connection, in order.
#[derive(Debug)]
pub struct ReplyBuf {
    bytes: Vec<u8>,
    splices: Vec<Splice>,
    spliced: usize,
    /// The size limit in bytes; 0 once the output has exceeded the limit, after which all output is dropped.
    most: usize,
    /// Set while a meter counts this buffer.
    charge: Option<Box<Charge>>,
}

#[derive(Debug)]
struct Splice {
    at: usize,
    piece: Bytes,
    /// The size of the allocation that the piece keeps in memory.
    capacity: usize,
    /// Set once a meter counts the piece.
    loan: Option<Arc<Loan>>,
}

impl Default for ReplyBuf {
    fn default() -> Self {
        Self::new()
    }
}

impl ReplyBuf {
    /// An empty buffer without an allocation, and without a limit.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            bytes: Vec::new(),
            splices: Vec::new(),
            spliced: 0,
            most: usize::MAX,
            charge: None,
        }
    }

    /// Sets the size limit until the next [`Self::clear`]. Large values shared with the dataset do not count.
    #[inline]
    pub fn limit(&mut self, bytes: usize) {
        debug_assert!(bytes > 0, "not even an error fits");
        if !self.is_cut() {
            self.most = bytes;
        }
    }

    /// Takes back a reply that began at `mark`, also one that was cut, and sets the size limit to `bytes`.
    pub fn take_back(&mut self, mark: Mark, bytes: usize) {
        self.truncate(mark);
        self.most = bytes;
    }

    /// The size limit of the buffer, in bytes.
    #[must_use]
    pub fn most(&self) -> usize {
        self.most
    }

    /// Whether the buffer has exceeded its size limit and dropped output. The connection must then be closed.
    #[must_use]
    #[inline]
    pub fn is_cut(&self) -> bool {
        self.most == 0
    }

    /// Drops all further output, as if the buffer had exceeded its size limit.
    pub fn cut(&mut self) {
        self.most = 0;
    }

    /// Reserves `bytes` more bytes and returns the vector to append to; `None` if the buffer has exceeded its limit.
    #[inline]
    pub(super) fn room(&mut self, bytes: usize) -> Option<&mut Vec<u8>> {
        if self.bytes.capacity() - self.bytes.len() < bytes && !self.grow(bytes) {
            return None;
        }
        Some(&mut self.bytes)
    }

    /// Makes room for about `bytes` more bytes at once, unless that would exceed the limit. Doubling a large buffer step
    /// by step copies it, and touches twice as many fresh pages.
    pub fn reserve(&mut self, bytes: usize) {
        if self.bytes.len().saturating_add(bytes) <= self.most {
            self.room(bytes);
        }
    }

    #[cold]
    #[inline(never)]
    fn grow(&mut self, bytes: usize) -> bool {
        let needed = self.bytes.len().saturating_add(bytes);
        if needed > self.most {
            self.most = 0;
            return false;
        }
        // Double the capacity, as any vector does, and fill the allocator's block, but stay within the limit.
        let capacity = size_class(needed.max(2 * self.bytes.capacity())).min(self.most);
        self.bytes.reserve_exact(capacity - self.bytes.len());
        true
    }

    /// Asserts that the last shared piece is not empty, and that its offset is within `bytes` or at their end.
    #[inline]
    fn check_end(&self) {
        debug_assert_eq!(
            self.splices.is_empty(),
            self.spliced == 0,
            "shared pieces have bytes"
        );
        debug_assert!(
            self.splices
                .last()
                .is_none_or(|last| last.at <= self.bytes.len()),
            "the bytes before a shared piece were removed"
        );
    }

    /// The number of bytes to send.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.spliced
    }

    /// Whether there is nothing to send.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.splices.is_empty()
    }

    /// The total size in bytes of the values that the buffer shares instead of copying them.
    #[must_use]
    #[inline]
    pub fn spliced(&self) -> usize {
        self.spliced
    }

    /// The memory of the buffer in bytes, including the large values that it shares.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.bytes.capacity() + self.splices.capacity() * size_of::<Splice>() + self.spliced
    }

    /// The allocated capacity in bytes, without the large values that the buffer shares.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the buffer's own byte vector, so that the caller can append output to it directly.
    #[inline]
    pub fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends a shared piece without copying it.
    pub fn splice(&mut self, piece: Bytes) {
        let capacity = piece.len();
        self.splice_with_capacity(piece, capacity);
    }

    /// Like [`Self::splice`], for a piece that is the start of an allocation of `capacity` bytes.
    pub(super) fn splice_with_capacity(&mut self, piece: Bytes, capacity: usize) {
        self.check_end();
        if self.is_cut() || self.splices.len() * size_of::<Splice>() > self.most {
            return self.cut();
        }
        if !piece.is_empty() {
            self.spliced += piece.len();
            self.splices.push(Splice {
                at: self.bytes.len(),
                piece,
                capacity,
                loan: None,
            });
        }
    }

    /// Inserts `piece` at offset `at` of the copied bytes. No shared value may have been appended after that offset.
    pub(super) fn insert(&mut self, at: usize, piece: &[u8]) {
        debug_assert!(
            self.splices.last().is_none_or(|last| last.at <= at),
            "a shared piece would come too early"
        );
        self.bytes.splice(at..at, piece.iter().copied());
    }

    /// Appends all of `other` and leaves it empty. This buffer gets the smaller of the two size limits.
    #[inline]
    pub fn append(&mut self, other: &mut Self) {
        self.most = self.most.min(other.most);
        if self.bytes.len() + other.bytes.len() > self.most {
            // The output is over its limit. A limit of 0 marks the buffer as cut.
            self.most = 0;
            other.clear(0);
            return;
        }

        if self.is_empty() {
            other.most = self.most;
            std::mem::swap(self, other);
            return;
        }

        self.check_end();
        let base = self.bytes.len();
        self.bytes.append(&mut other.bytes);
        self.spliced += std::mem::take(&mut other.spliced);
        self.splices
            .extend(other.splices.drain(..).map(|splice| Splice {
                at: splice.at + base,
                ..splice
            }));

        if let Some(charge) = other.charge.take().or_else(|| self.charge.take()) {
            self.set_charge(charge);
        }
    }

    /// Lets `charge` count this buffer at its present size, in place of any earlier charge.
    pub(crate) fn set_charge(&mut self, mut charge: Box<Charge>) {
        let splices = match self.splices.capacity() {
            0 => 0,
            capacity => charge.block_bytes(capacity * size_of::<Splice>()),
        };
        charge.set(OutputMemory {
            own: charge.block_bytes(self.capacity()) + splices + CHARGED_BUFFER_BYTES,
            shared: self.spliced,
        });
        self.charge = Some(charge);
    }

    /// Whether a meter counts this buffer. Otherwise it counts only with its unsent bytes.
    #[must_use]
    #[inline]
    pub fn is_charged(&self) -> bool {
        self.charge.is_some()
    }

    /// Charges this buffer to the same connection as `source`, if that is charged. A layer that turns output into other
    /// bytes, such as TLS, calls this before it passes them on.
    #[inline]
    pub fn charge_like(&mut self, source: &Self) {
        if let Some(charge) = &source.charge {
            self.set_charge(Box::new(charge.sibling()));
        }
    }

    /// Gives a loan to each shared piece after the last one that has a loan.
    pub(crate) fn add_loans(&mut self, mut loan_of: impl FnMut(&Bytes, usize) -> Arc<Loan>) {
        let newest_first = self.splices.iter_mut().rev();
        for splice in newest_first.take_while(|splice| splice.loan.is_none()) {
            splice.loan = Some(loan_of(&splice.piece, splice.capacity));
        }
    }

    /// Appends all of `other`, and leaves it unchanged.
    pub fn append_copy(&mut self, other: &Self) {
        self.check_end();
        let base = self.bytes.len();
        self.reserve(other.bytes.len());
        self.bytes.extend_from_slice(&other.bytes);
        if other.splices.is_empty() {
            return;
        }

        self.spliced += other.spliced;
        self.splices.extend(other.splices.iter().map(|s| Splice {
            at: s.at + base,
            piece: s.piece.clone(),
            capacity: s.capacity,
            loan: s.loan.clone(),
        }));
    }

    /// Empties the buffer and removes its size limit. Keeps its allocation if that is at most `keep` bytes.
    #[inline]
    pub fn clear(&mut self, keep: usize) {
        self.most = usize::MAX;
        self.bytes.clear();
        if self.bytes.capacity() > keep {
            self.bytes = Vec::new();
        }
        self.splices.clear();
        self.spliced = 0;
        self.charge = None;
    }

    /// Removes everything that was appended after `mark`, to take a reply back.
    pub fn truncate(&mut self, mark: Mark) {
        debug_assert!(
            mark.bytes <= self.bytes.len(),
            "the mark is an earlier end of this buffer"
        );
        self.bytes.truncate(mark.bytes);
        for splice in self.splices.drain(mark.splices..) {
            self.spliced -= splice.piece.len();
        }
        self.check_end();
    }

    /// Takes away everything that was appended after `mark`, and returns it.
    #[must_use]
    pub fn split_off(&mut self, mark: Mark) -> Self {
        let mut splices = self.splices.split_off(mark.splices);
        for splice in &mut splices {
            splice.at -= mark.bytes;
        }
        let spliced = splices.iter().map(|splice| splice.piece.len()).sum();
        self.spliced -= spliced;
        let rest = Self {
            bytes: self.bytes.split_off(mark.bytes),
            splices,
            spliced,
            most: self.most,
            charge: None,
        };
        self.check_end();
        rest
    }

    /// Returns the current end position, to pass to [`Self::truncate`] or [`Self::split_off`] later.
    #[must_use]
    #[inline]
    pub fn mark(&self) -> Mark {
        Mark {
            bytes: self.bytes.len(),
            splices: self.splices.len(),
        }
    }

    /// The whole content as one slice, if there are no shared pieces.
    #[must_use]
    #[inline]
    pub fn as_contiguous(&self) -> Option<&[u8]> {
        self.splices.is_empty().then_some(&self.bytes)
    }

    /// Puts everything after the first `skip` bytes into `out`, as slices for a vectored write. Returns how
    /// many slices were filled.
    pub fn slices<'a>(&'a self, skip: usize, out: &mut [IoSlice<'a>]) -> usize {
        self.slices_of(skip..self.len(), out)
    }

    /// Like [`Self::slices`], for the bytes in `range`.
    pub fn slices_of<'a>(&'a self, range: Range<usize>, out: &mut [IoSlice<'a>]) -> usize {
        debug_assert!(range.start <= self.len(), "no more is sent than there is");
        let mut skip = range.start;
        let mut left = range.len();
        let mut used = 0;
        self.for_each_slice(&mut |slice| {
            if skip >= slice.len() {
                skip -= slice.len();
                return true;
            }
            let Some(slot) = out.get_mut(used) else {
                return false;
            };
            let len = left.min(slice.len() - skip);
            *slot = IoSlice::new(&slice[skip..][..len]);
            skip = 0;
            left -= len;
            used += 1;
            left > 0
        });
        used
    }

    /// Copies the whole content into one vector.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.len());
        self.append_to(&mut all);
        debug_assert_eq!(all.len(), self.len(), "all pieces were copied");
        all
    }

    /// Copies the whole content to the end of `out`.
    pub fn append_to(&self, out: &mut Vec<u8>) {
        out.reserve(self.len());
        self.for_each_slice(&mut |slice| {
            out.extend_from_slice(slice);
            true
        });
    }

    /// A copy of the content in which each range of `edits` is replaced by its text. The ranges must be in order.
    #[must_use]
    pub fn replaced(&self, edits: &[(Range<usize>, &[u8])]) -> Self {
        debug_assert!(
            edits.is_sorted_by(|one, next| one.0.end <= next.0.start),
            "the ranges are in order"
        );
        let all = self.to_vec();
        let mut from = 0;
        let mut other = Self::new();
        for (range, text) in edits {
            let start = range.start.min(all.len());
            let end = range.end.min(all.len());
            other.bytes.extend_from_slice(&all[from..start.max(from)]);
            other.bytes.extend_from_slice(text);
            from = end.max(from);
        }
        other.bytes.extend_from_slice(&all[from..]);
        other
    }

    /// Calls `each` with every non-empty piece in order, until it returns false.
    fn for_each_slice<'a>(&'a self, each: &mut dyn FnMut(&'a [u8]) -> bool) {
        let mut from = 0;
        for splice in &self.splices {
            debug_assert!(splice.at >= from, "shared pieces are in order");
            if splice.at > from && !each(&self.bytes[from..splice.at]) {
                return;
            }
            from = splice.at;
            if !each(&splice.piece) {
                return;
            }
        }
        if from < self.bytes.len() {
            each(&self.bytes[from..]);
        }
    }
}

/// A saved end position of the buffer; see [`ReplyBuf::mark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    bytes: usize,
    splices: usize,
}

impl Mark {
    /// The bytes before the mark that count towards the limit of the buffer.
    #[must_use]
    pub const fn copied_bytes(self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> ReplyBuf {
        let mut buf = ReplyBuf::new();
        buf.tail().extend_from_slice(b"ab");
        buf.splice(Bytes::from_static(b"CDE"));
        buf.tail().extend_from_slice(b"fg");
        buf.splice(Bytes::from_static(b"H"));
        buf
    }

    #[test]
    fn pieces_keep_their_order() {
        assert_eq!(sample().to_vec(), b"abCDEfgH");
        assert_eq!(sample().len(), 8);
    }

    #[test]
    fn slices_have_everything_after_the_skipped_bytes() {
        let buf = sample();
        for skip in 0..=8 {
            let mut slices = [IoSlice::new(&[]); 8];
            let used = buf.slices(skip, &mut slices);
            let rest: Vec<u8> = slices[..used].iter().flat_map(|s| s.to_vec()).collect();
            assert_eq!(rest, &b"abCDEfgH"[skip..]);
        }
    }

    #[test]
    fn append_moves_all_pieces_in_order() {
        let mut a = sample();
        let mut b = sample();
        a.append(&mut b);
        assert!(b.is_empty());
        assert_eq!(a.to_vec(), b"abCDEfgHabCDEfgH");
    }

    #[test]
    fn a_buffer_takes_nothing_beyond_its_limit() {
        let mut buf = ReplyBuf::new();
        buf.limit(1000);
        let write = |buf: &mut ReplyBuf, bytes: usize| {
            if let Some(out) = buf.room(bytes) {
                out.extend(std::iter::repeat_n(b'x', bytes));
            }
        };
        write(&mut buf, 900);
        assert!(!buf.is_cut());
        write(&mut buf, 1 << 20);
        assert!(buf.is_cut() && buf.len() == 900 && buf.capacity() < 2000);
        for _ in 0..10_000 {
            write(&mut buf, 10);
        }
        assert!(buf.capacity() < 2000);
        let mut other = ReplyBuf::new();
        other.append(&mut buf);
        assert!(other.is_cut(), "it lacks what the first one has lost");
        other.clear(0);
        write(&mut other, 5000);
        assert_eq!(other.len(), 5000);
    }

    #[test]
    fn truncate_removes_everything_after_the_mark() {
        let mut buf = sample();
        let mark = buf.mark();
        buf.tail().extend_from_slice(b"more");
        buf.splice(Bytes::from_static(b"piece"));
        buf.truncate(mark);
        assert_eq!(buf.to_vec(), b"abCDEfgH");
        assert_eq!(buf.len(), 8);
    }

    #[test]
    fn split_off_returns_everything_after_the_mark() {
        let mut buf = sample();
        let mark = buf.mark();
        buf.append(&mut sample());
        let rest = buf.split_off(mark);
        for part in [buf, rest] {
            assert_eq!(part.to_vec(), b"abCDEfgH");
            assert_eq!((part.len(), part.spliced()), (8, 4));
        }
    }
}
