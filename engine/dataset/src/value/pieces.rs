//! Pieces: the elements of a paged list, hash, set or sorted set, for work that goes through them without paging them in.
//!
//! A piece is a cold page, or a copy of some elements in memory in the format of a page. So it stays valid when its value changes.

use super::Item;
use super::table::elements_of_page;
use super::zset::members_of_page;
use dovetail_memory::listpack::Listpack;
use dovetail_seam::value_type::Page;
use std::ops::Range;

/// An element of any collection.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The element, the field or the member.
    pub name: Item<'a>,
    /// The value of a field; otherwise empty.
    pub value: &'a [u8],
    /// The score in a sorted set; otherwise 0.
    pub score: f64,
}

impl<'a> Element<'a> {
    const fn plain(name: Item<'a>) -> Self {
        Self {
            name,
            value: &[],
            score: 0.0,
        }
    }

    pub(super) const fn field((name, value): (&'a [u8], &'a [u8])) -> Self {
        Self {
            value,
            ..Self::plain(Item::Bytes(name))
        }
    }

    pub(super) const fn scored((name, score): (&'a [u8], f64)) -> Self {
        Self {
            score,
            ..Self::plain(Item::Bytes(name))
        }
    }
}

/// The format of a piece.
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    Table,
    Leaf,
    /// A leaf whose members are wanted from the highest down.
    ReversedLeaf,
    Listpack,
    /// A single large element of a list.
    Plain,
}

/// Where the bytes of a piece are.
#[derive(Debug)]
pub(crate) enum Content {
    Hot(Box<[u8]>),
    Cold(Page),
}

impl Content {
    /// The page, if the bytes are cold.
    pub(crate) const fn page(&self) -> Option<&Page> {
        match self {
            Self::Hot(_) => None,
            Self::Cold(page) => Some(page),
        }
    }

    /// The number of bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.page().map_or_else(|| self.memory(), Page::bytes)
    }

    /// The number of bytes that are in memory.
    pub(crate) fn memory(&self) -> usize {
        match self {
            Self::Hot(bytes) => bytes.len(),
            Self::Cold(_) => 0,
        }
    }
}

/// Some consecutive elements of a collection.
#[derive(Debug)]
pub struct Piece {
    pub(super) layout: Layout,
    pub(crate) content: Content,
    /// The indexes of the wanted elements among those in the bytes.
    pub(super) wanted: Range<usize>,
}

impl Piece {
    /// The `len` members and scores in `page`, which has the format of a sorted set.
    pub(crate) const fn of_members(page: Page, len: usize) -> Self {
        Self {
            layout: Layout::Leaf,
            content: Content::Cold(page),
            wanted: 0..len,
        }
    }

    /// The page, if the piece is cold.
    pub(crate) const fn page(&self) -> Option<&Page> {
        self.content.page()
    }

    /// The number of its elements.
    pub(crate) fn len(&self) -> usize {
        self.wanted.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.content.memory()
    }

    /// Visits the elements in `bytes`, which are the content of this piece.
    pub(crate) fn visit(&self, bytes: &[u8], visit: &mut dyn FnMut(Element<'_>)) {
        let (skipped, len) = (self.wanted.start, self.len());
        match self.layout {
            Layout::Table => elements_of_page(bytes).map(Element::field).for_each(visit),
            Layout::Leaf | Layout::ReversedLeaf => {
                let members = members_of_page(bytes);
                let members = members[self.wanted.clone()]
                    .iter()
                    .copied()
                    .map(Element::scored);
                match self.layout {
                    Layout::ReversedLeaf => members.rev().for_each(visit),
                    _ => members.for_each(visit),
                }
            }
            Layout::Listpack => {
                let items = Listpack::new(bytes).iter().skip(skipped).take(len);
                items.map(Element::plain).for_each(visit);
            }
            Layout::Plain => visit(Element::plain(Item::Bytes(bytes))),
        }
    }
}
