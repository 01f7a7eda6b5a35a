//! A long string that moves to the cold store in pages, so that commands such as SETBIT need only a few KB of it.
//!
//! Shape: page `n` has the bytes from `n * page_bytes` on. A page is hot, stored, or both. A page that is neither consists of
//! zeros, and costs nothing. Commands that need the whole string get a contiguous copy from [`PagedString::whole`].
//! Format of a page: its bytes, without the zeros at its end.
//! Invariants: 1. a page that is both hot and stored has the same bytes in both places. 2. All bytes from `len` on are zeros.

use crate::value::directory::ensure;
use crate::value::pieces::Content;
use bytes::Bytes;
use dovetail_base::varint::push;
use dovetail_memory::heap_bytes;
use dovetail_seam::cold::VALUE_BYTES_MAX;
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, LONG_STRING_BYTES, Page, PageReader, PageWriter,
    Pageable, ValueType,
};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;

/// The memory that stays for a stored page, in a B-tree that is two thirds full.
const DIRECTORY_BYTES: usize = size_of::<(usize, Page)>() * 3 / 2 + Page::MEMORY_BYTES;
/// The memory of a hot page in its B-tree, without its bytes.
const HOT_ENTRY_BYTES: usize = size_of::<(usize, Box<[u8]>)>() * 3 / 2;
/// Smaller pages would take more memory in the directory than they free.
const PAGE_BYTES_MIN: usize = 128;
/// Snapshots and slot migrations write this many pages in one part.
const PAGES_PER_PART: usize = 16;
const IS_COLD: &str = "this part of the string is cold: the row of the command must name it";

/// A string whose pages can be in memory, in the cold store, or absent.
#[derive(Clone, Debug)]
pub struct PagedString {
    len: usize,
    page_bytes: usize,
    /// The pages in memory, by their numbers. Each has `page_bytes` bytes.
    hot: BTreeMap<usize, Box<[u8]>>,
    /// The pages in the store, by their numbers.
    stored: BTreeMap<usize, Page>,
    /// The number of stored pages that are not hot.
    cold_pages: usize,
    /// The search for pages to free goes on at this number.
    hand: usize,
    /// The result of [`Self::whole`], until the string changes or memory is needed.
    whole: OnceCell<Bytes>,
}

/// `bytes` without the zeros at their end.
fn trimmed(bytes: &[u8]) -> &[u8] {
    static ZEROS: [u8; 256] = [0; 256];
    // Comparing whole blocks is many times faster than looking at each byte.
    let zero_blocks = bytes.rchunks_exact(ZEROS.len());
    let zero_blocks = zero_blocks.take_while(|block| *block == ZEROS).count();
    let rest = &bytes[..bytes.len() - zero_blocks * ZEROS.len()];
    let last = rest.iter().rposition(|byte| *byte != 0);
    &rest[..last.map_or(0, |last| last + 1)]
}

/// A hot page that begins with `bytes`.
fn padded(mut bytes: Vec<u8>, page_bytes: usize) -> Box<[u8]> {
    bytes.reserve_exact(page_bytes.saturating_sub(bytes.len()));
    bytes.resize(page_bytes, 0);
    bytes.into_boxed_slice()
}

/// Copies the bytes that `source` and `target` have in common. They begin at the given offsets of the string.
fn copy_overlap(source: &[u8], source_start: usize, target: &mut [u8], target_start: usize) {
    let start = source_start.max(target_start);
    let end = (source_start + source.len()).min(target_start + target.len());
    if start < end {
        target[start - target_start..end - target_start]
            .copy_from_slice(&source[start - source_start..end - source_start]);
    }
}

impl PagedString {
    const fn zeros(len: usize, page_bytes: usize) -> Self {
        Self {
            len,
            page_bytes,
            hot: BTreeMap::new(),
            stored: BTreeMap::new(),
            cold_pages: 0,
            hand: 0,
            whole: OnceCell::new(),
        }
    }

    /// Splits `text` into hot pages of about `page_bytes`.
    pub(crate) fn split(text: &[u8], page_bytes: usize) -> Self {
        let page_bytes = page_bytes.clamp(PAGE_BYTES_MIN, VALUE_BYTES_MAX);
        let mut paged = Self::zeros(text.len(), page_bytes);
        paged.write(0, text);
        paged
    }

    /// The length of the string, in bytes.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a paged string is never empty")]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// The numbers of the pages that have the bytes in `range`.
    fn pages_of(&self, range: Range<usize>) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        range.start / self.page_bytes..range.end.div_ceil(self.page_bytes)
    }

    /// Copies the bytes from `offset` on to `out`. Bytes after the end of the string are zeros.
    ///
    /// # Panics
    /// If one of the bytes is cold.
    pub fn read_into(&self, offset: usize, out: &mut [u8]) {
        out.fill(0);
        self.copy_to_zeros(offset, out);
    }

    /// Like [`Self::read_into`], for a buffer of zeros. It does not touch the memory for absent pages.
    fn copy_to_zeros(&self, offset: usize, out: &mut [u8]) {
        let numbers = self.pages_of(offset..offset + out.len());
        for (number, _) in self.stored.range(numbers.clone()) {
            assert!(self.hot.contains_key(number), "{IS_COLD}");
        }
        for (number, bytes) in self.hot.range(numbers) {
            copy_overlap(bytes, number * self.page_bytes, out, offset);
        }
    }

    /// A copy of the bytes in `range`.
    ///
    /// # Panics
    /// If one of them is cold.
    #[must_use]
    pub fn read(&self, range: Range<usize>) -> Bytes {
        let mut bytes = vec![0; range.len()];
        self.copy_to_zeros(range.start, &mut bytes);
        bytes.into()
    }

    /// The whole string. Later calls return the same copy, by which a long computation sees that its input has not changed.
    ///
    /// # Panics
    /// If a page is cold.
    #[cold]
    pub(crate) fn whole(&self) -> &Bytes {
        self.whole.get_or_init(|| self.read(0..self.len))
    }

    /// The next few pages from byte `from` on, which is 0 or the end of an earlier part. Cold pages come from `read_page`, and
    /// stay cold. `None` if one cannot be read.
    pub(crate) fn read_part(
        &self,
        from: usize,
        read_page: &mut dyn FnMut(&Page) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let end = self.len.min(from + PAGES_PER_PART * self.page_bytes);
        let mut part = vec![0; end - from];
        for number in self.pages_of(from..end) {
            let start = number * self.page_bytes;
            if let Some(bytes) = self.hot.get(&number) {
                copy_overlap(bytes, start, &mut part, from);
            } else if let Some(page) = self.stored.get(&number) {
                copy_overlap(&read_page(page)?, start, &mut part, from);
            }
        }
        Some(part)
    }

    /// Whether one of the bytes in `range` is cold.
    #[must_use]
    pub fn has_cold_bytes(&self, range: Range<usize>) -> bool {
        let mut stored = self.stored.range(self.pages_of(range));
        stored.any(|(number, _)| !self.hot.contains_key(number))
    }

    /// The pages that have the bytes in `range`, with their offsets, in no order. Hot pages are copied.
    pub(crate) fn contents(&self, range: Range<usize>) -> impl Iterator<Item = (usize, Content)> {
        let numbers = self.pages_of(range);
        let hot = self.hot.range(numbers.clone());
        let hot = hot.map(|(number, bytes)| (number, Content::Hot(trimmed(bytes).into())));
        let cold = self.stored.range(numbers);
        let cold = cold
            .filter(|(number, _)| !self.hot.contains_key(number))
            .map(|(number, page)| (number, Content::Cold(page.clone())));
        hot.chain(cold)
            .map(|(number, content)| (number * self.page_bytes, content))
    }

    /// Pads the string with zeros to at least `len` bytes.
    pub fn grow(&mut self, len: usize) {
        if len > self.len {
            self.len = len;
            self.whole.take();
        }
    }

    /// Overwrites the bytes from `offset` on. The string grows if necessary.
    ///
    /// # Panics
    /// If one of the old bytes is cold.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.grow(end);

        for number in self.pages_of(offset..end) {
            let page_start = number * self.page_bytes;
            let start = offset.max(page_start);
            let new = &bytes[start - offset..end.min(page_start + self.page_bytes) - offset];
            self.write_in_page(number, start - page_start, new);
        }
    }

    /// Overwrites the bytes of one page from `offset` on. If they are equal already, the page need not be stored again.
    fn write_in_page(&mut self, number: usize, offset: usize, new: &[u8]) {
        if !self.hot.contains_key(&number) {
            assert!(!self.stored.contains_key(&number), "{IS_COLD}");
            if trimmed(new).is_empty() {
                return;
            }
        }

        let zeros = || vec![0; self.page_bytes].into_boxed_slice();
        let old = &mut self.hot.entry(number).or_insert_with(zeros)[offset..offset + new.len()];
        if old != new {
            old.copy_from_slice(new);
            self.stored.remove(&number);
            self.whole.take();
        }
    }

    /// Pages in the bytes in `range`, which can end after the string.
    pub fn page_in_range(&mut self, range: Range<usize>, from: &mut dyn PageReader) {
        for (number, page) in self.stored.range(self.pages_of(range)) {
            if from.is_full() {
                break;
            }
            if !self.hot.contains_key(number)
                && let Some(bytes) = from.read(page)
            {
                self.hot.insert(*number, padded(bytes, self.page_bytes));
                self.cold_pages -= 1;
            }
        }
    }

    /// Frees the hot page `number`, unless the store refuses it.
    fn free_page(&mut self, number: usize, out: &mut dyn PageWriter) {
        let bytes = trimmed(&self.hot[&number]);
        if !self.stored.contains_key(&number) && !bytes.is_empty() {
            let Some(page) = out.write(bytes, DIRECTORY_BYTES) else {
                return;
            };
            self.stored.insert(number, page);
        }
        self.hot.remove(&number);
        self.cold_pages += usize::from(self.stored.contains_key(&number));
    }

    /// Loads what [`Pageable::save_directory`] has written. A lost page becomes zeros.
    pub(crate) fn load_directory(from: &mut DirectoryReader<'_>) -> Result<Self, Damaged> {
        let (len, page_bytes): (usize, usize) = (from.number()?, from.number()?);
        ensure(len > super::INLINE_BYTES_MAX && isize::try_from(len).is_ok())?;
        ensure((PAGE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&page_bytes))?;

        let mut text = Self::zeros(len, page_bytes);
        let mut previous = None;
        while let Some(page) = from.next_page() {
            let number: usize = from.number()?;
            ensure(previous < Some(number) && number < len.div_ceil(page_bytes))?;
            previous = Some(number);
            if let Some(page) = page {
                ensure(page.bytes() <= page_bytes.min(len - number * page_bytes))?;
                text.stored.insert(number, page);
            }
        }
        text.cold_pages = text.stored.len();
        Ok(text)
    }
}

impl Pageable for PagedString {
    fn is_worth_paging(&self, _: usize) -> bool {
        true
    }

    fn has_cold_pages(&self) -> bool {
        self.cold_pages > 0
    }

    fn has_hot_pages(&self) -> bool {
        !self.hot.is_empty() || self.whole.get().is_some()
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let had_copy = self.whole.take().is_some();
        let hot_pages = self.hot.len();

        for _ in 0..hot_pages {
            let next = self.hot.range(self.hand..).next();
            let Some((&number, _)) = next.or_else(|| self.hot.first_key_value()) else {
                break;
            };
            if out.wants_kind(self.stored.contains_key(&number)) {
                if !out.wants_page() {
                    break;
                }
                self.free_page(number, out);
            }
            self.hand = number + 1;
        }
        had_copy || self.hot.len() < hot_pages
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        self.page_in_range(0..self.len, from);
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        push(out.bytes(), self.len as u64);
        push(out.bytes(), self.page_bytes as u64);

        let mut numbers: Vec<_> = self.stored.keys().chain(self.hot.keys()).collect();
        numbers.sort();
        numbers.dedup();
        for number in numbers {
            match self.stored.get(number) {
                Some(page) => out.page(page),
                None => match trimmed(&self.hot[number]) {
                    [] => continue,
                    bytes => out.elements(bytes, DIRECTORY_BYTES),
                },
            }
            push(out.bytes(), *number as u64);
        }
        true
    }
}

impl ValueType for PagedString {
    fn memory(&self) -> usize {
        let hot = self.hot.len() * (HOT_ENTRY_BYTES + heap_bytes(self.page_bytes));
        let whole = self.whole.get().map_or(0, Bytes::memory);
        heap_bytes(size_of::<Self>()) + hot + self.stored.len() * DIRECTORY_BYTES + whole
    }

    fn free_effort(&self) -> usize {
        self.hot.len() + self.stored.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && (self.hot.pop_last().is_some() || self.stored.pop_last().is_some()) {
            *budget -= 1;
        }
    }

    fn is_long(&self) -> bool {
        self.len > LONG_STRING_BYTES
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }

    fn check(&self) {
        let is_cold = |number: &&usize| !self.hot.contains_key(number);
        let cold_pages = self.stored.keys().filter(is_cold).count();
        assert_eq!(cold_pages, self.cold_pages, "the number of cold pages");

        for (number, bytes) in &self.hot {
            let used = trimmed(bytes).len();
            assert_eq!(bytes.len(), self.page_bytes, "the size of a hot page");
            assert!(
                number * self.page_bytes + used <= self.len,
                "bytes after the end"
            );
            let page = self.stored.get(number);
            assert!(page.is_none_or(|page| page.bytes() == used), "a stale page");
        }
    }
}
