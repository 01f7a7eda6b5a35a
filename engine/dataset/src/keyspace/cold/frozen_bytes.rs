//! A range of a paged string as it was at one moment, for a reply that goes through it in slices.

use super::slices::{PAGES_AHEAD_MAX, Pause, Slices};
use crate::value::pieces::Content;
use crate::value::string::PagedString;
use dovetail_seam::cold::ColdResult;
use std::collections::VecDeque;
use std::ops::Range;

/// The gaps between pages are visited in runs of this length.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// Some bytes of a string. The string can go on changing.
#[derive(Debug)]
pub struct FrozenBytes {
    /// The offsets of the bytes that have not been visited.
    range: Range<usize>,
    /// The pages with their offsets, in order. All bytes outside them are zeros.
    pages: VecDeque<(usize, Content)>,
    hot_bytes: usize,
}

impl FrozenBytes {
    /// Shares the cold pages that have the bytes of `text` in `range`, and copies the hot ones.
    #[must_use]
    pub fn new(text: &PagedString, range: Range<usize>) -> Self {
        let pages: VecDeque<_> = text.contents(range.clone()).collect();
        Self {
            range,
            hot_bytes: pages.iter().map(|(_, content)| content.memory()).sum(),
            pages,
        }
    }

    /// The number of bytes that have not been visited.
    #[must_use]
    pub fn left(&self) -> usize {
        self.range.len()
    }

    /// The bytes of memory that it takes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.hot_bytes + self.pages.capacity() * size_of::<(usize, Content)>()
    }

    /// Visits the next page or run of zeros. If the slice ends first, returns the reason for the pause.
    ///
    /// # Errors
    /// When the page cannot be read.
    pub fn visit_some(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(&[u8]),
    ) -> ColdResult<Option<Pause>> {
        let Range { start, end } = self.range;
        let (offset, content) = match self.pages.front() {
            Some((offset, content)) if *offset <= start => (*offset, content),
            next => {
                let gap_end = next.map_or(end, |(offset, _)| *offset);
                let zeros = &ZEROS[..ZEROS.len().min(gap_end - start)];
                visit(zeros);
                self.range.start += zeros.len();
                return Ok(None);
            }
        };

        let Some(bytes) = slices.take(content)? else {
            let near = self.pages.iter().take(PAGES_AHEAD_MAX);
            let pause = slices.pause(near.filter_map(|(_, content)| content.page()));
            return Ok(Some(pause));
        };
        // A stored page has no zeros at its end, so it can end before the range begins.
        let wanted = bytes.get(start - offset..bytes.len().min(end - offset));
        let wanted = wanted.unwrap_or_default();
        visit(wanted);

        self.range.start += wanted.len();
        self.hot_bytes -= content.memory();
        self.pages.pop_front();
        Ok(None)
    }
}
