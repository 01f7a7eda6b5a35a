//! Reads strings that can be larger than memory, from front to end and a slice at a time.
//!
//! Shape: the strings are frozen as lists of spans, which share their bytes and pages with the live values. The reader asks for
//! ascending offsets. Only the span at the present offset of each string is read from the store, and earlier ones are dropped.

use crate::keyspace::cold::{PAGES_AHEAD_MAX, Pause, Slices, Tier};
use crate::value::string::{PagedString, Span, SpanBytes};
use bytes::Bytes;
use dovetail_seam::cold::{ColdError, Handle};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

/// A string, or a part of it, as it was at one moment.
#[derive(Debug)]
pub struct FrozenString {
    len: usize,
    spans: VecDeque<Span>,
}

impl FrozenString {
    /// Freezes the bytes of `text` in `range`. That costs O(number of pages), and copies none of them.
    #[must_use]
    pub fn of_pages(text: &PagedString, range: Range<usize>) -> Self {
        Self {
            len: text.len(),
            spans: text.spans(range).into(),
        }
    }

    /// Freezes a string that has no pages.
    #[must_use]
    pub fn of_bytes(text: Bytes) -> Self {
        Self {
            len: text.len(),
            spans: VecDeque::from([Span {
                start: 0,
                bytes: SpanBytes::Hot(text),
            }]),
        }
    }

    /// The memory of the list of spans. Their bytes belong to the live string, unless that has changed or was spilled since.
    fn memory(&self) -> usize {
        self.spans.capacity() * size_of::<Span>()
    }
}

/// The result of [`FrozenStrings::load`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loaded {
    /// The bytes of all strings are in memory up to this offset.
    Until(usize),
    /// The slice is over.
    Paused(Pause),
}

/// A page of a frozen string cannot be read.
#[derive(Debug)]
pub struct UnreadableString {
    /// The index of the string.
    pub index: usize,
    /// The reason.
    pub error: ColdError,
}

/// Some strings that are read side by side.
#[derive(Debug)]
pub struct FrozenStrings {
    strings: Vec<FrozenString>,
    tier: Rc<Tier>,
    slices: Slices,
    last_pause: Pause,
}

impl FrozenStrings {
    /// Prepares to read `strings`, whose cold pages are in `tier`.
    #[must_use]
    pub fn new(tier: &Rc<Tier>, strings: Vec<FrozenString>) -> Self {
        Self {
            strings,
            tier: Rc::clone(tier),
            slices: Slices::new(tier),
            last_pause: Pause::Turn,
        }
    }

    /// The sum of the lengths of the strings, in bytes.
    #[must_use]
    pub fn total_len(&self) -> usize {
        self.strings.iter().map(|string| string.len).sum()
    }

    /// Begins a slice; see [`Slices::begin`].
    pub fn begin_slice(&mut self, may_pause: bool) {
        self.slices.begin(may_pause);
    }

    /// The read because of which the last slice has ended, if it is still running.
    #[must_use]
    pub fn awaited_read(&self) -> Option<Handle> {
        match self.last_pause {
            Pause::Read(handle) if self.tier.is_reading(handle) => Some(handle),
            Pause::Read(_) | Pause::Turn => None,
        }
    }

    /// Counts work on this many `bytes` towards the slice.
    pub fn spend(&mut self, bytes: usize) {
        self.slices.spend(bytes);
    }

    /// Brings the bytes at `offset` into memory for [`Self::bytes_at`], and drops those before it.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn load(&mut self, offset: usize) -> Result<Loaded, UnreadableString> {
        if !self.slices.spend(0) {
            return Ok(Loaded::Paused(self.pause(offset)));
        }

        let mut until = usize::MAX;
        for (index, FrozenString { spans, .. }) in self.strings.iter_mut().enumerate() {
            while spans.front().is_some_and(|span| span.end() <= offset) {
                spans.pop_front();
            }

            if let Some(span) = spans.front_mut().filter(|span| span.start <= offset)
                && let SpanBytes::Cold(page) = &span.bytes
            {
                match self.slices.read(page) {
                    Ok(Some(bytes)) => span.bytes = SpanBytes::Hot(bytes.into()),
                    Ok(None) => return Ok(Loaded::Paused(self.pause(offset))),
                    Err(error) => return Err(UnreadableString { index, error }),
                }
            }

            if let Some(next) = spans.iter().find(|span| span.start > offset) {
                until = until.min(next.start);
            }
        }
        Ok(Loaded::Until(until))
    }

    /// The bytes of string `index` in `range`, for which [`Self::load`] has been called last. They can be fewer than `range` has,
    /// or none: the rest are zeros.
    #[must_use]
    pub fn bytes_at(&self, index: usize, range: Range<usize>) -> &[u8] {
        match self.strings[index].spans.front() {
            Some(Span {
                start,
                bytes: SpanBytes::Hot(bytes),
            }) if *start <= range.start => {
                let rest = &bytes[range.start - start..];
                &rest[..rest.len().min(range.len())]
            }
            _ => &[],
        }
    }

    /// Ends the slice, and starts to read the next pages in the order in which they are needed from `offset` on.
    fn pause(&mut self, offset: usize) -> Pause {
        let spans_each = (PAGES_AHEAD_MAX / self.strings.len()).max(2);
        let mut pages = Vec::new();
        for string in &self.strings {
            for span in string.spans.iter().take(spans_each) {
                if let SpanBytes::Cold(page) = &span.bytes {
                    pages.push((span.start.max(offset), page));
                }
            }
        }
        pages.sort_by_key(|(needed_at, _)| *needed_at);

        let memory = self.strings.iter().map(FrozenString::memory).sum();
        self.slices.set_memory(memory);
        self.last_pause = self.slices.pause(pages.into_iter().map(|(_, page)| page));
        self.last_pause
    }
}
