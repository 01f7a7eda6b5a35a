//! The directory of a paged value in a checkpoint: a list of pages, and bytes that say what is in them.
//!
//! Contract:
//! 1. A value that is loaded from its directory has the same digest as before. All its pages are cold.
//! 2. The bytes are not trusted. Loading never panics, and allocates no more than a fixed multiple of their number.
//! 3. If a page is lost, the value lacks exactly its elements.

use super::{Damaged, Page};
use dovetail_base::varint::{try_take, try_take_text};

/// Takes the directory of a value.
pub trait DirectoryWriter {
    /// Adds a page to the list. Its elements are cold, or have not changed since they were.
    fn page(&mut self, page: &Page);

    /// Adds elements that have no page to the list, with the arguments of [`PageWriter::write`](super::PageWriter::write). They
    /// become a page when the value is loaded.
    fn elements(&mut self, bytes: &[u8], kept_bytes: usize);

    /// The type's own bytes, to which it appends, for example with [`dovetail_base::varint`].
    fn bytes(&mut self) -> &mut Vec<u8>;
}

/// Gives a type what it has written to a [`DirectoryWriter`].
#[derive(Debug)]
pub struct DirectoryReader<'a> {
    pages: std::vec::IntoIter<Option<Page>>,
    /// The rest of the type's own bytes.
    pub bytes: &'a [u8],
}

const CUT: Damaged = Damaged("its directory is incomplete");

impl<'a> DirectoryReader<'a> {
    /// A reader of `pages`, of which lost ones are `None`, and of `bytes`.
    #[must_use]
    pub fn new(pages: Vec<Option<Page>>, bytes: &'a [u8]) -> Self {
        let pages = pages.into_iter();
        Self { pages, bytes }
    }

    /// The next page of the list. The inner `None` stands for a page that `dovetail-check` has declared lost.
    pub fn next_page(&mut self) -> Option<Option<Page>> {
        self.pages.next()
    }

    /// Whether all pages and bytes were taken.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.pages.len() == 0 && self.bytes.is_empty()
    }

    /// Takes a varint.
    ///
    /// # Errors
    /// When it is incomplete, or does not fit into a `T`.
    pub fn number<T: TryFrom<u64>>(&mut self) -> Result<T, Damaged> {
        try_take(&mut self.bytes).ok_or(CUT)
    }

    /// Takes a string with its length.
    ///
    /// # Errors
    /// When it is incomplete.
    pub fn text(&mut self) -> Result<&'a [u8], Damaged> {
        try_take_text(&mut self.bytes).ok_or(CUT)
    }

    /// Takes `N` bytes.
    ///
    /// # Errors
    /// When fewer are left.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Damaged> {
        let (array, rest) = self.bytes.split_first_chunk().ok_or(CUT)?;
        self.bytes = rest;
        Ok(*array)
    }
}
