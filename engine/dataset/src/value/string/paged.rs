//! A long string that moves to the cold store in pages, so that commands such as SETBIT need only a few KB of it.
//!
//! Shape: page `n` has the bytes from `n * page_bytes` on. A page is hot, stored, or both. A page that is neither consists of
//! zeros, and costs nothing. A string that was whole before keeps its one allocation, the *block*, until all pages in it are
//! stored. So splitting a string copies nothing. Long reads go through [`PagedString::spans`], and the few commands that need
//! contiguous bytes get them from [`PagedString::whole`].
//! Format of a page: its bytes, without the zeros at its end.
//! Invariants: 1. a page that is both in memory and stored has the same bytes in both places. 2. All bytes from `len` on are zeros.
//! 3. While there is a block, no page is cold. A page that has changed since then is hot, and overrides its bytes in the block.

use crate::value::directory::ensure;
use crate::value::pieces::Content;
use bytes::{Bytes, BytesMut};
use dovetail_base::varint::push;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::cold::VALUE_BYTES_MAX;
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, Draft, LONG_STRING_BYTES, Page, PageReader,
    PageWriter, Pageable, ValueType,
};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;

/// The memory that stays for a stored page, in a B-tree that is two thirds full.
const DIRECTORY_BYTES: usize = size_of::<(usize, Page)>() * 3 / 2 + Page::MEMORY_BYTES;
/// The memory of a hot page in its B-tree, without its bytes.
const HOT_ENTRY_BYTES: usize = size_of::<(usize, HotPage)>() * 3 / 2;
/// Smaller pages would take more memory in the directory than they free.
const PAGE_BYTES_MIN: usize = 128;
/// Snapshots and slot migrations write this many pages in one part.
const PAGES_PER_PART: usize = 16;
/// Changes to a page of more bytes are stored as deltas. For a smaller one, that does not pay for the second read.
const REWRITTEN_BYTES_MAX: usize = 4096;
/// A string is *sparse* if its absent pages add up to more bytes. Joining it then takes far more memory than it has.
pub const SPARSE_ZERO_BYTES: usize = 1 << 20;
const IS_COLD: &str = "this part of the string is cold: the row of the command must name it";

/// A string whose pages can be in memory, in the cold store, or absent.
#[derive(Clone, Debug)]
pub struct PagedString {
    len: usize,
    page_bytes: usize,
    block: Option<Block>,
    /// The pages that have their own memory, by their numbers.
    hot: BTreeMap<usize, HotPage>,
    /// The pages in the store, by their numbers.
    stored: BTreeMap<usize, Page>,
    /// The number of stored pages that are not in memory.
    cold_pages: usize,
    /// The search for pages to free goes on at this number.
    hand: usize,
    /// The result of [`Self::whole`], until the string changes or memory is needed.
    whole: OnceCell<Bytes>,
}

/// The first bytes of a string, in one allocation.
#[derive(Clone, Debug)]
struct Block {
    bytes: Bytes,
    /// The pages before this number are stored, are zeros, or have changed.
    next_to_store: usize,
}

/// A page in memory.
#[derive(Clone, Debug)]
struct HotPage {
    /// Always `page_bytes` bytes. Copies of the string and running reads share them.
    bytes: Bytes,
    draft: Option<Box<Draft>>,
}

/// Some consecutive bytes of a string. The bytes between two spans are zeros.
#[derive(Debug)]
pub(crate) struct Span {
    /// The offset of its first byte in the string.
    pub(crate) start: usize,
    pub(crate) bytes: SpanBytes,
}

/// Where the bytes of a [`Span`] are.
#[derive(Debug)]
pub(crate) enum SpanBytes {
    Hot(Bytes),
    Cold(Page),
}

impl Span {
    /// The offset after its last byte.
    pub(crate) fn end(&self) -> usize {
        match &self.bytes {
            SpanBytes::Hot(bytes) => self.start + bytes.len(),
            SpanBytes::Cold(page) => self.start + page.bytes(),
        }
    }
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

impl HotPage {
    /// A page that begins with `bytes`.
    fn new(mut bytes: Vec<u8>, page_bytes: usize, draft: Option<Draft>) -> Self {
        let is_worth_deltas = bytes.len() > REWRITTEN_BYTES_MAX;
        bytes.reserve_exact(page_bytes.saturating_sub(bytes.len()));
        bytes.resize(page_bytes, 0);
        Self {
            bytes: bytes.into_boxed_slice().into(),
            draft: draft.filter(|_| is_worth_deltas).map(Box::new),
        }
    }

    /// Overwrites the bytes from `offset` on.
    fn write(&mut self, offset: usize, new: &[u8]) {
        let end = offset + new.len();
        let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
        bytes[offset..end].copy_from_slice(new);
        self.bytes = bytes.freeze();

        // The draft describes the page without its last zeros, so the write may be after its end.
        self.draft.take_if(|draft| {
            let len = draft.page_bytes();
            let start = offset.min(len);
            !draft.splice(start..end.min(len), end - start)
        });
    }

    /// Stores the page, which is not all zeros. `None` if the store refuses it.
    fn store(&mut self, out: &mut dyn PageWriter) -> Option<Page> {
        let bytes = trimmed(&self.bytes);
        self.draft.take_if(|draft| {
            let new_zeros = bytes.len()..draft.page_bytes();
            !new_zeros.is_empty() && !draft.splice(new_zeros, 0)
        });
        match &self.draft {
            Some(draft) => out.write_changed(draft, bytes, DIRECTORY_BYTES),
            None => out.write(bytes, DIRECTORY_BYTES),
        }
    }
}

impl Block {
    /// The bytes of page `number`. They are fewer than `page_bytes` at the end of the block, and none after it.
    fn page(&self, number: usize, page_bytes: usize) -> &[u8] {
        let rest = self.bytes.get(number * page_bytes..).unwrap_or_default();
        &rest[..rest.len().min(page_bytes)]
    }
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
    /// A string of `len` zeros, with pages of about `page_bytes`.
    pub(crate) fn zeros(len: usize, page_bytes: usize) -> Self {
        Self {
            len,
            page_bytes: page_bytes.clamp(PAGE_BYTES_MIN, VALUE_BYTES_MAX),
            block: None,
            hot: BTreeMap::new(),
            stored: BTreeMap::new(),
            cold_pages: 0,
            hand: 0,
            whole: OnceCell::new(),
        }
    }

    /// Splits `text` into pages of about `page_bytes`. That costs O(1).
    pub(crate) fn split(text: Bytes, page_bytes: usize) -> Self {
        let mut paged = Self::zeros(text.len(), page_bytes);
        paged.set_block(text);
        paged
    }

    /// Replaces the hot pages by `bytes`, which are the whole string.
    fn set_block(&mut self, bytes: Bytes) {
        self.hot.clear();
        self.block = Some(Block {
            bytes,
            next_to_store: 0,
        });
    }

    fn block_len(&self) -> usize {
        self.block.as_ref().map_or(0, |block| block.bytes.len())
    }

    /// The bytes of page `number` if it is in memory. Zeros at its end may be missing.
    fn page_in_memory(&self, number: usize) -> Option<&[u8]> {
        match self.hot.get(&number) {
            Some(page) => Some(&page.bytes),
            None => Some(self.block.as_ref()?.page(number, self.page_bytes)),
        }
    }

    /// Whether the absent pages add up to more than [`SPARSE_ZERO_BYTES`].
    fn is_sparse(&self) -> bool {
        let present = self.block_len() + (self.hot.len() + self.cold_pages) * self.page_bytes;
        self.len.saturating_sub(present) > SPARSE_ZERO_BYTES
    }

    /// The memory of the hot pages, in bytes.
    pub(crate) fn hot_bytes(&self) -> usize {
        let has_drafts = self.page_bytes > REWRITTEN_BYTES_MAX;
        let draft_bytes = if has_drafts { Draft::MEMORY_BYTES } else { 0 };
        self.hot.len() * (HOT_ENTRY_BYTES + heap_bytes(self.page_bytes) + draft_bytes)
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
        if let Some(block) = &self.block {
            copy_overlap(&block.bytes, 0, out, offset);
        } else {
            for (number, _) in self.stored.range(numbers.clone()) {
                assert!(self.hot.contains_key(number), "{IS_COLD}");
            }
        }
        for (number, page) in self.hot.range(numbers) {
            copy_overlap(&page.bytes, number * self.page_bytes, out, offset);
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

    /// The whole string. Later calls return the same copy.
    ///
    /// # Panics
    /// If a page is cold.
    #[cold]
    pub(crate) fn whole(&self) -> &Bytes {
        let join = || self.whole.get_or_init(|| self.read(0..self.len));
        self.in_one_piece().unwrap_or_else(join)
    }

    /// The whole string, if it is in one allocation already, which a reply can share.
    #[must_use]
    pub fn in_one_piece(&self) -> Option<&Bytes> {
        let block = self.block.as_ref()?;
        (self.hot.is_empty() && block.bytes.len() == self.len).then_some(&block.bytes)
    }

    /// The spans that cover `range`, in order. They share their bytes with the string, and keep them when it changes.
    pub(crate) fn spans(&self, range: Range<usize>) -> Vec<Span> {
        let numbers = self.pages_of(range);
        let hot_span = |start, bytes| Span {
            start,
            bytes: SpanBytes::Hot(bytes),
        };

        let mut spans = Vec::new();
        for (number, page) in self.hot.range(numbers.clone()) {
            spans.push(hot_span(number * self.page_bytes, page.bytes.clone()));
        }

        if let Some(block) = &self.block {
            // The block fills the gaps between the hot pages.
            let mut gap_start = numbers.start;
            let hot_numbers = self.hot.range(numbers.clone()).map(|(number, _)| *number);
            for gap_end in hot_numbers.chain([numbers.end]) {
                let start = gap_start * self.page_bytes;
                let end = (gap_end * self.page_bytes).min(block.bytes.len());
                if start < end {
                    spans.push(hot_span(start, block.bytes.slice(start..end)));
                }
                gap_start = gap_end + 1;
            }
        } else {
            for (number, page) in self.stored.range(numbers) {
                if !self.hot.contains_key(number) {
                    spans.push(Span {
                        start: number * self.page_bytes,
                        bytes: SpanBytes::Cold(page.clone()),
                    });
                }
            }
        }

        // A stable sort merges two sorted runs in linear time.
        spans.sort_by_key(|span| span.start);
        spans
    }

    /// The next few pages from byte `from` on, which is 0 or the end of an earlier part. Cold pages come from `read_page`, and
    /// stay cold. `None` if one cannot be read.
    pub fn read_part(
        &self,
        from: usize,
        read_page: &mut dyn FnMut(&Page) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let end = self.len.min(from + PAGES_PER_PART * self.page_bytes);
        let mut part = vec![0; end - from];
        for number in self.pages_of(from..end) {
            let start = number * self.page_bytes;
            if let Some(bytes) = self.page_in_memory(number) {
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
        self.cold_pages > 0 && stored.any(|(number, _)| !self.hot.contains_key(number))
    }

    /// The pages that have the bytes in `range`, with their offsets, in order. Hot pages are copied.
    pub(crate) fn contents(&self, range: Range<usize>) -> impl Iterator<Item = (usize, Content)> {
        let mut contents = Vec::new();
        for Span { start, bytes } in self.spans(range) {
            match bytes {
                SpanBytes::Cold(page) => contents.push((start, Content::Cold(page))),
                SpanBytes::Hot(bytes) => {
                    let starts = (start..).step_by(self.page_bytes);
                    for (start, page) in starts.zip(bytes.chunks(self.page_bytes)) {
                        contents.push((start, Content::Hot(trimmed(page).into())));
                    }
                }
            }
        }
        contents.into_iter()
    }

    /// Pads the string with zeros to at least `len` bytes.
    pub fn grow(&mut self, len: usize) {
        if len > self.len {
            self.len = len;
            self.note_change();
        }
    }

    fn note_change(&mut self) {
        self.whole.take();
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
        let old_page = self.page_in_memory(number).unwrap_or_else(|| {
            assert!(!self.stored.contains_key(&number), "{IS_COLD}");
            &[]
        });
        let old = old_page.get(offset..).unwrap_or_default();
        let (compared, over_zeros) = new.split_at(old.len().min(new.len()));
        if old.starts_with(compared) && trimmed(over_zeros).is_empty() {
            return;
        }

        let (block, page_bytes) = (&self.block, self.page_bytes);
        let page = self.hot.entry(number).or_insert_with(|| {
            let bytes = block.as_ref().map(|block| block.page(number, page_bytes));
            HotPage::new(bytes.unwrap_or_default().to_vec(), page_bytes, None)
        });
        page.write(offset, new);
        self.stored.remove(&number);
        self.note_change();
    }

    /// Pages in the bytes in `range`, which can end after the string.
    pub fn page_in_range(&mut self, range: Range<usize>, from: &mut dyn PageReader) {
        if self.cold_pages == 0 {
            return;
        }
        for (number, page) in self.stored.range(self.pages_of(range)) {
            if from.is_full() {
                break;
            }
            if !self.hot.contains_key(number)
                && let Some((bytes, draft)) = from.read_with_draft(page)
            {
                let page = HotPage::new(bytes, self.page_bytes, draft);
                self.hot.insert(*number, page);
                self.cold_pages -= 1;
            }
        }
    }

    /// Frees the hot page `number`. Returns false if the store refuses it.
    fn free_page(&mut self, number: usize, out: &mut dyn PageWriter) -> bool {
        if let Some(hot) = self.hot.get_mut(&number)
            && !self.stored.contains_key(&number)
            && !trimmed(&hot.bytes).is_empty()
        {
            let Some(page) = hot.store(out) else {
                return false;
            };
            self.stored.insert(number, page);
        }
        self.hot.remove(&number);
        self.cold_pages += usize::from(self.stored.contains_key(&number));
        true
    }

    /// For a string that is being built from front to end: frees its first hot page if that ends at or before `offset`. Returns
    /// whether it has freed one.
    pub(crate) fn free_page_before(&mut self, offset: usize, out: &mut dyn PageWriter) -> bool {
        debug_assert!(self.block.is_none(), "the block would hide a cold page");
        let first = self.hot.range(..offset / self.page_bytes).next();
        let Some((&number, _)) = first else {
            return false;
        };
        self.free_page(number, out)
    }

    /// Stores the next pages of the block, and frees it after the last one. Returns whether it has made progress.
    fn page_out_block(&mut self, out: &mut dyn PageWriter) -> bool {
        let Some(block) = &mut self.block else {
            return false;
        };

        let first = block.next_to_store;
        for number in first..block.bytes.len().div_ceil(self.page_bytes) {
            if !self.stored.contains_key(&number) && !self.hot.contains_key(&number) {
                if !out.wants_page() {
                    return number > first;
                }
                let bytes = trimmed(block.page(number, self.page_bytes));
                if !bytes.is_empty() {
                    if !out.wants_kind(false) {
                        return number > first;
                    }
                    let Some(page) = out.write(bytes, DIRECTORY_BYTES) else {
                        return number > first;
                    };
                    self.stored.insert(number, page);
                }
            }
            block.next_to_store = number + 1;
        }

        self.block = None;
        self.cold_pages = self.stored.len();
        true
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

    /// The zeros of a sparse string count as cold, because they are not in memory either. Snapshots and commands then go through
    /// the string in parts.
    fn has_cold_pages(&self) -> bool {
        self.cold_pages > 0 || self.is_sparse()
    }

    fn has_hot_pages(&self) -> bool {
        !self.hot.is_empty() || self.block.is_some() || self.whole.get().is_some()
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let had_copy = self.whole.take().is_some();
        if self.block.is_some() {
            return self.page_out_block(out) || had_copy;
        }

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
        let had_cold_pages = self.cold_pages > 0;
        self.page_in_range(0..self.len, from);

        // The caller needs the whole string. With a block, it does not stay in memory twice.
        if had_cold_pages && !self.has_cold_pages() {
            self.set_block(self.read(0..self.len));
        }
    }

    fn visit_pages(
        &mut self,
        position: u64,
        visit: &mut dyn FnMut(&mut Page) -> bool,
    ) -> Option<u64> {
        self.hot.values_mut().for_each(|hot| hot.draft = None);
        let mut rest = self.stored.range_mut(usize::try_from(position).ok()?..);
        rest.find_map(|(number, page)| (!visit(page)).then_some(*number as u64 + 1))
    }

    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        push(out.bytes(), self.len as u64);
        push(out.bytes(), self.page_bytes as u64);

        let mut numbers: Vec<_> = self.pages_of(0..self.block_len()).collect();
        numbers.extend(self.stored.keys().chain(self.hot.keys()));
        numbers.sort();
        numbers.dedup();
        for number in numbers {
            match self.stored.get(&number) {
                Some(page) => out.page(page),
                None => match trimmed(self.page_in_memory(number).unwrap_or_default()) {
                    [] => continue,
                    bytes => out.elements(bytes, DIRECTORY_BYTES),
                },
            }
            push(out.bytes(), number as u64);
        }
        true
    }
}

impl ValueType for PagedString {
    fn memory(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |block| block.bytes.memory());
        let hot = block + self.hot_bytes();
        let whole = self.whole.get().map_or(0, Bytes::memory);
        heap_bytes(size_of::<Self>()) + hot + self.stored.len() * DIRECTORY_BYTES + whole
    }

    fn free_effort(&self) -> usize {
        self.hot.len() + self.stored.len() + usize::from(self.block.is_some())
    }

    fn drain(&mut self, budget: &mut u32) {
        if self.block.take().is_some() {
            *budget -= 1;
        }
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
        let is_cold = |number: &&usize| self.page_in_memory(**number).is_none();
        let cold_pages = self.stored.keys().filter(is_cold).count();
        assert_eq!(cold_pages, self.cold_pages, "the number of cold pages");

        for (number, HotPage { bytes, .. }) in &self.hot {
            let used = trimmed(bytes).len();
            assert_eq!(bytes.len(), self.page_bytes, "the size of a hot page");
            assert!(
                number * self.page_bytes + used <= self.len,
                "bytes after the end"
            );
            let page = self.stored.get(number);
            assert!(page.is_none_or(|page| page.bytes() == used), "a stale page");
            assert!(page.is_none() || self.block.is_none(), "a stored change");
        }
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.walk(|mover, position| {
            let first = usize::try_from(position).ok()?;
            let (&number, page) = self.hot.range_mut(first..).next()?;
            page.bytes.defragment(mover);
            Some(number as u128 + 1)
        });
    }
}
