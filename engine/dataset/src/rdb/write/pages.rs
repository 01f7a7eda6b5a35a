//! Writes values that have cold pages. Each page is read, written and dropped, so the value may be larger than memory.

use super::parts::PART_BYTES;
use super::{Encoder, Sink, Writer};
use crate::keyspace::cold::Tier;
use crate::value::list::{List, StoredNode};
use crate::value::string::PagedString;
use crate::value::table::{Table, elements_of_page};
use crate::value::zset::{Zset, members_of_page};
use dovetail_memory::listpack::Listpack;
use dovetail_seam::cold::ColdError;
use dovetail_seam::value_type::Page;
use std::rc::Rc;

/// Where a writer gets cold pages.
#[derive(Debug)]
pub(in crate::rdb) struct ColdPages {
    tier: Rc<Tier>,
    read: usize,
    failure: Option<ColdError>,
}

impl<S: Sink> Writer<S> {
    /// Lets this writer save values with cold pages. Call [`Self::take_unreadable`] after each such value.
    pub fn read_pages_from(&mut self, tier: &Rc<Tier>) {
        self.0.output.pages = Some(ColdPages {
            tier: Rc::clone(tier),
            read: 0,
            failure: None,
        });
    }

    /// How many cold pages this writer has read since [`Self::read_pages_from`].
    #[must_use]
    pub fn pages_read(&self) -> usize {
        self.0.output.pages.as_ref().map_or(0, |pages| pages.read)
    }

    /// Why a page of the last value could not be read. The output is useless then.
    ///
    /// # Errors
    /// That reason. It does not name the key.
    pub fn take_unreadable(&mut self) -> Result<(), ColdError> {
        let pages = self.0.output.pages.as_mut();
        let failure = pages.and_then(|pages| pages.failure.take());
        failure.map_or(Ok(()), Err)
    }
}

impl Encoder<'_> {
    pub(super) fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        let pages = self
            .output
            .cold_pages()
            .expect("this writer gets no value with cold pages");
        if pages.failure.is_some() {
            return None;
        }
        pages.read += 1;
        let read = pages.tier.read_page(page);
        read.map_err(|error| pages.failure = Some(error)).ok()
    }

    /// Writes about [`PART_BYTES`] of the cold pages of a hash or a set. Returns the position of the next part.
    pub(super) fn table_pages(
        &mut self,
        table: &Table,
        has_values: bool,
        from: u64,
    ) -> Option<u64> {
        let until = self.written() + PART_BYTES;
        let mut position = from;
        while self.written() < until {
            let (page, next) = table.cold_page_from(position)?;
            for (field, value) in elements_of_page(&self.read_page(page)?) {
                self.text(field);
                if has_values {
                    self.text(value);
                }
            }
            position = next?;
        }
        Some(position)
    }

    /// Writes about [`PART_BYTES`] of a sorted set in whole leaves, after the `from` highest members. Returns the next `from`.
    pub(super) fn zset_leaves(&mut self, zset: &Zset, mut from: usize) -> Option<usize> {
        if from == 0 {
            self.length(zset.len() as u64);
        }

        let until = self.written() + PART_BYTES;
        while self.written() < until {
            let rank = zset.len().checked_sub(from + 1)?;
            let (leaf, page) = zset.leaf_at(rank);
            let page = page.map(|page| self.read_page(page));
            let write = |(member, score): (&[u8], f64)| {
                self.text(member);
                self.raw(&score.to_le_bytes());
            };
            match page {
                Some(page) => members_of_page(&page?).into_iter().rev().for_each(write),
                None => zset.rev_iter_from(rank).take(leaf.len).for_each(write),
            }
            from += leaf.len;
        }
        (from < zset.len()).then_some(from)
    }

    /// Writes the part of a paged string that begins at byte `from`. Returns where the next part begins.
    pub(super) fn paged_string_part(&mut self, text: &PagedString, from: usize) -> Option<usize> {
        // Compression would need the whole string in memory.
        if from == 0 {
            self.length(text.len() as u64);
        }
        let part = text.read_part(from, &mut |page| self.read_page(page))?;
        self.raw(&part);
        let end = from + part.len();
        (end < text.len()).then_some(end)
    }

    /// Calls `write` with a node whose bytes are in memory and not compressed.
    pub(super) fn with_hot_node(
        &mut self,
        node: StoredNode<'_>,
        write: impl FnOnce(&mut Self, StoredNode<'_>),
    ) {
        let (bytes, is_plain) = match node {
            StoredNode::Cold { page, is_plain } => (self.read_page(page), is_plain),
            StoredNode::Compressed { bytes, is_plain } => (Some(bytes.decompress()), is_plain),
            StoredNode::Listpack(_) | StoredNode::Plain(_) => return write(self, node),
        };
        match bytes {
            Some(element) if is_plain => write(self, StoredNode::Plain(&element)),
            Some(pack) => write(self, StoredNode::Listpack(&pack)),
            None => {}
        }
    }

    /// Writes a part of a list element by element, for servers that do not know the listpacks of Redis 7. Returns the next node.
    pub(super) fn list_elements(&mut self, list: &List, from: usize) -> Option<usize> {
        if from == 0 {
            self.length(list.len() as u64);
        }
        self.with_hot_node(list.stored_nodes(from).next()?, |out, node| match node {
            StoredNode::Listpack(pack) => Listpack::new(pack)
                .iter()
                .for_each(|item| out.write_item(item)),
            StoredNode::Plain(element) => out.text(element),
            StoredNode::Compressed { .. } | StoredNode::Cold { .. } => unreachable!("it was read"),
        });
        (from + 1 < list.nodes()).then_some(from + 1)
    }
}
