//! The arguments of a request: slices of the received bytes, which are copied only when a command stores
//! them.
//!
//! Each argument has a span, its position in the received bytes. Arguments of 16 KiB and more that were received with
//! `fill` have their own buffers, and can be stored without a copy.

use bytes::Bytes;
use std::ops::Range;

/// The offset and length of one argument of a request in the received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    start: u32,
    len: u32,
}

/// Marks an argument that has its own buffer. If `start` has this value, `len` is the index of that buffer.
const LARGE: u32 = u32::MAX;

/// The maximum RESP overhead of an argument, or of the array header: `$` or `*`, ten digits and two line ends.
const FRAMING_BYTES_MAX: usize = 15;

impl Span {
    /// The span of an argument that lies inside the received bytes.
    #[must_use]
    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "no connection may hold 4 GiB of input"
    )]
    pub fn inline(start: usize, len: usize) -> Self {
        debug_assert!(start < LARGE as usize && u32::try_from(len).is_ok());
        Self {
            start: start as u32,
            len: len as u32,
        }
    }

    /// The span of a large argument: it refers to the argument's own buffer by `index`.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "there are fewer words than bytes"
    )]
    pub fn large(index: usize) -> Self {
        debug_assert!(u32::try_from(index).is_ok(), "the index fits into a span");
        Self {
            start: LARGE,
            len: index as u32,
        }
    }

    /// The span of the same argument after the first `by` bytes were removed from the input buffer.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "`by` is at most the start")]
    pub(super) fn shifted_back(self, by: usize) -> Self {
        if self.start == LARGE {
            self
        } else {
            debug_assert!(by <= self.start as usize, "the word is not removed");
            Self {
                start: self.start - by as u32,
                ..self
            }
        }
    }
}

/// The arguments of one request. Argument 0 is the name of the command.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    bytes: &'a [u8],
    spans: &'a [Span],
    large: &'a [Bytes],
}

impl<'a> Args<'a> {
    /// A request whose `spans` point into the received `bytes`, or to the separate buffers in `large`.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8], spans: &'a [Span], large: &'a [Bytes]) -> Self {
        Self {
            bytes,
            spans,
            large,
        }
    }

    /// The number of arguments.
    #[must_use]
    #[inline]
    #[expect(clippy::len_without_is_empty, reason = "a request always has its name")]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Argument `index`.
    ///
    /// # Panics
    /// When there is no such argument.
    #[must_use]
    #[inline]
    pub fn get(&self, index: usize) -> &'a [u8] {
        // No input is long enough to contain the span of a large argument.
        let span = self.spans.get(index);
        let range = span.map(|span| span.start as usize..span.start as usize + span.len as usize);
        match range.and_then(|range| self.bytes.get(range)) {
            Some(arg) => arg,
            None => self.get_large(index),
        }
    }

    /// The rare cases of [`Self::get`], including its panics. They would double the size of its thousand copies.
    #[cold]
    #[inline(never)]
    fn get_large(&self, index: usize) -> &'a [u8] {
        let span = self.spans[index];
        assert_eq!(span.start, LARGE, "the argument lies outside the input");
        &self.large[span.len as usize]
    }

    /// Argument `index`, if it exists.
    #[must_use]
    #[inline]
    pub fn try_get(&self, index: usize) -> Option<&'a [u8]> {
        (index < self.spans.len()).then(|| self.get(index))
    }

    /// The arguments from `from` on.
    pub fn iter_from(self, from: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        (from..self.spans.len().max(from)).map(move |i| self.get(i))
    }

    /// The arguments from `from` on, as a request that is nested in this one. `None` if there are none.
    #[must_use]
    pub fn nested(self, from: usize) -> Option<Self> {
        let spans = self.spans.get(from..).filter(|spans| !spans.is_empty())?;
        Some(Self { spans, ..self })
    }

    /// The request exactly as it was received, so that it can be copied in one piece to replicas and the append-only
    /// file. `None` unless it is a plain RESP array of at most nine arguments, with a command name of at most nine
    /// bytes.
    #[must_use]
    #[inline]
    pub fn framed(&self) -> Option<&'a [u8]> {
        let count = self.spans.len() as u64;
        let name = self.spans[0];
        let from = name.start as usize;
        // Read the 8 bytes before the command name. The `?` returns early if the name is in a separate buffer.
        let head = self.bytes.get(from.checked_sub(8)?..from)?.first_chunk()?;
        // Build the expected 8 bytes of array and bulk header: adding a number to an ASCII `0` gives its digit.
        let usual =
            u64::from_le_bytes(*b"*0\r\n$0\r\n") + (count << 8) + (u64::from(name.len) << 40);
        if count > 9 || name.len > 9 || u64::from_le_bytes(*head) != usual {
            return None;
        }

        let mut end = from + name.len as usize;
        for span in &self.spans[1..] {
            // Check the bytes between two arguments. The parser has checked the length, but not the line ends; an inline
            // request fails here.
            let [b'\r', b'\n', b'$', .., b'\r', b'\n'] =
                self.bytes.get(end..span.start as usize)?
            else {
                return None;
            };
            end = span.start as usize + span.len as usize;
        }

        let framed = self.bytes.get(from - 8..end + 2)?;
        framed.ends_with(b"\r\n").then_some(framed)
    }

    /// Returns argument `index` as owned bytes. A large argument shares its buffer; any other argument is copied.
    #[must_use]
    pub fn keep(&self, index: usize) -> Bytes {
        let span = self.spans[index];
        if span.start == LARGE {
            return self.large[span.len as usize].clone();
        }
        Bytes::copy_from_slice(self.get(index))
    }

    /// Whether argument `index` is so large that it has its own buffer, which [`Self::keep`] shares instead of copying.
    #[must_use]
    #[inline]
    pub fn is_large(&self, index: usize) -> bool {
        self.spans[index].start == LARGE
    }

    /// The total length of the arguments that are not large.
    #[must_use]
    #[inline]
    pub fn copied_bytes(&self) -> usize {
        let inline = self.spans.iter().filter(|span| span.start != LARGE);
        inline.map(|span| span.len as usize).sum()
    }

    /// A close upper bound of the request's size in RESP ([`Self::wire_bytes`]). O(1) unless there are large arguments.
    #[must_use]
    #[inline]
    pub fn extent(&self) -> usize {
        if !self.large.is_empty() {
            return self.wire_bytes();
        }
        let last = self.spans[self.spans.len() - 1];
        let argv = (last.start + last.len - self.spans[0].start) as usize;
        argv + (self.spans.len() + 1) * FRAMING_BYTES_MAX
    }

    /// The size of the request as an array of bulk strings, in bytes.
    #[must_use]
    pub fn wire_bytes(&self) -> usize {
        let framed = |len: usize| "$\r\n".len() + decimal_digits(len);
        let argv = self
            .iter_from(0)
            .map(|arg| framed(arg.len()) + arg.len() + "\r\n".len());
        framed(self.len()) + argv.sum::<usize>()
    }
}

fn decimal_digits(number: usize) -> usize {
    number.checked_ilog10().unwrap_or(0) as usize + 1
}

/// A request that owns its arguments, so that it outlives the received bytes. With [`Self::append`], several requests can
/// share its buffers.
#[derive(Clone, Debug, Default)]
pub struct OwnedArgs {
    bytes: Vec<u8>,
    spans: Vec<Span>,
    large: Vec<Bytes>,
}

impl OwnedArgs {
    /// Copies the arguments of `args`. Shares the buffers of large ones.
    #[must_use]
    pub fn copy_of(args: &Args<'_>) -> Self {
        let mut owned = Self::with_capacity(args.len(), args.copied_bytes());
        owned.append(args);
        owned
    }

    /// No arguments yet, but room for `count` of them with `bytes` together.
    #[must_use]
    #[inline]
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            spans: Vec::with_capacity(count),
            large: Vec::new(),
        }
    }

    /// Adds the arguments of `args` as [`Self::copy_of`] does. Returns their indexes, for [`Self::part`].
    pub fn append(&mut self, args: &Args<'_>) -> Range<usize> {
        let first = self.spans.len();
        for index in 0..args.len() {
            if args.is_large(index) {
                self.spans.push(Span::large(self.large.len()));
                self.large.push(args.keep(index));
            } else {
                self.push(args.get(index));
            }
        }
        first..self.spans.len()
    }

    /// The request for which [`Self::append`] has returned `indexes`.
    #[must_use]
    #[inline]
    pub fn part(&self, indexes: Range<usize>) -> Args<'_> {
        Args::new(&self.bytes, &self.spans[indexes], &self.large)
    }

    /// Frees the room for further arguments.
    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.spans.shrink_to_fit();
    }

    /// A request with these arguments.
    #[must_use]
    pub fn from_argv(argv: &[&[u8]]) -> Self {
        let mut owned = Self::default();
        for arg in argv {
            owned.push(arg);
        }
        owned
    }

    #[inline]
    fn push(&mut self, arg: &[u8]) {
        self.spans.push(Span::inline(self.bytes.len(), arg.len()));
        self.bytes.extend_from_slice(arg);
    }

    /// The arguments.
    #[must_use]
    pub fn args(&self) -> Args<'_> {
        Args::new(&self.bytes, &self.spans, &self.large)
    }

    /// The memory of the request, in bytes.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> usize {
        let large: usize = self.large.iter().map(Bytes::len).sum();
        self.bytes.capacity() + self.spans.capacity() * size_of::<Span>() + large
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extent_is_at_least_the_size_on_the_wire() {
        let argv = |count: usize, len: usize| {
            let arg = vec![b'x'; len];
            OwnedArgs::from_argv(&vec![arg.as_slice(); count])
        };
        for (count, len, wire) in [(1, 4, 14), (3, 3, 31), (12, 10, 209), (200, 0, 1206)] {
            let owned = argv(count, len);
            let args = owned.args();
            assert_eq!(args.wire_bytes(), wire);
            assert!(args.extent() >= wire, "{count} words of {len}");
        }
    }
}
