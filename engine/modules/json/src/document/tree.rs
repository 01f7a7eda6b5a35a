//! The form of values that are too large to be packed: a tree whose leaves are runs of packed entries.
//!
//! Only large strings and large containers are nodes. A container is a list of *pieces*, each of which is either a run
//! of small entries or one large child. So a change copies one run, and a lookup scans one run for each level.

use super::names::{self, NameIndex, Posting};
use super::packed::{self, Run, Shape};
use dovetail_memory::{Mover, heap_bytes};

/// A value stays packed up to this many bytes. A longer one becomes a [`Large`].
pub(crate) const PACKED_MAX: usize = 2048;
/// A run is ended when it has this many bytes.
const RUN_BYTES: usize = 1024;
/// A run of an array is ended when it has this many elements.
const RUN_ELEMENTS: usize = 128;
/// A run of an object is ended when it has this many members.
const RUN_MEMBERS: usize = 32;
/// An object gets an index of its names when it has more members than this.
const UNINDEXED_MAX: usize = 64;

/// A large string or a large container.
#[derive(Debug)]
pub(crate) struct Large {
    /// The packed name of the value if it is a member of an object, otherwise empty.
    pub(crate) name: Box<[u8]>,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    /// The UTF-8 of a string.
    String(Vec<u8>),
    Container(Container),
}

impl Large {
    /// Makes the tree for a packed string or container.
    pub(super) fn new(name: &[u8], value: &[u8]) -> Self {
        let content = match packed::shape(value) {
            Some(Shape::Array | Shape::Object) => {
                Content::Container(Container::new(Run::of(value)))
            }
            _ => Content::String(packed::body(value).to_vec()),
        };
        Self {
            name: name.into(),
            content,
        }
    }

    /// Appends the packed form of the value, without its name.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        let container = match &self.content {
            Content::String(text) => return packed::push_string(out, text),
            Content::Container(container) => container,
        };
        let start = packed::open(out);
        for piece in &container.pieces {
            match &piece.body {
                Body::Packed(bytes) => out.extend_from_slice(bytes),
                Body::Large(child) => {
                    out.extend_from_slice(&child.name);
                    child.pack(out);
                }
            }
        }
        packed::close(out, start, Shape::container(container.has_names));
    }

    /// Returns the array or object, or `None` for a string.
    pub(crate) fn container(&self) -> Option<&Container> {
        match &self.content {
            Content::String(_) => None,
            Content::Container(container) => Some(container),
        }
    }

    /// Returns the bytes of memory of the node, its box and all its descendants, in O(1).
    pub(crate) fn memory(&self) -> usize {
        let content = match &self.content {
            Content::String(text) => heap_bytes(text.capacity()),
            Content::Container(container) => {
                let index = container.index.as_ref().map_or(0, NameIndex::memory);
                let list = heap_bytes(container.pieces.capacity() * size_of::<Piece>());
                list + index + container.piece_memory
            }
        };
        heap_bytes(size_of::<Self>()) + heap_bytes(self.name.len()) + content
    }

    /// Frees descendants until `budget` is used up. Returns true if none are left.
    pub(super) fn drain(&mut self, budget: &mut u32) -> bool {
        let Content::Container(container) = &mut self.content else {
            return true;
        };

        while *budget > 0 {
            if container.index.as_mut().is_some_and(NameIndex::free_some) {
                *budget -= 1;
                continue;
            }

            let Some(piece) = container.pieces.last_mut() else {
                return true;
            };
            if let Body::Large(child) = &mut piece.body
                && !child.drain(budget)
            {
                return false;
            }
            container.pieces.pop();
            *budget = budget.saturating_sub(1);
        }
        false
    }

    /// Shows the heap blocks to active defrag.
    fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.name);
        let container = match &mut self.content {
            Content::String(text) => return mover.vec(text),
            Content::Container(container) => container,
        };

        if let Some(index) = &mut container.index {
            index.defragment(mover);
        }
        mover.vec(&mut container.pieces);
        mover.items(&mut container.pieces, |mover, piece| {
            piece.body.defragment(mover);
        });
    }
}

/// Either packed bytes or a node.
#[derive(Debug)]
pub(crate) enum Body {
    /// A run of entries.
    Packed(Box<[u8]>),
    /// A single entry that is large.
    Large(Box<Large>),
}

impl Default for Body {
    fn default() -> Self {
        Self::Packed(Box::default())
    }
}

impl Body {
    pub(crate) fn memory(&self) -> usize {
        match self {
            Self::Packed(bytes) => heap_bytes(bytes.len()),
            Self::Large(large) => large.memory(),
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        match self {
            Self::Packed(bytes) => mover.slice(bytes),
            Self::Large(large) => {
                mover.boxed(large);
                large.defragment(mover);
            }
        }
    }
}

/// Some consecutive entries of a [`Container`].
#[derive(Debug, Default)]
pub(crate) struct Piece {
    /// The position of the first entry in the container.
    pub(crate) first: usize,
    /// The number of entries, at least 1.
    pub(super) count: usize,
    /// The number by which the index of names refers to the piece. Unlike `first` it stays when earlier members are
    /// removed. The label of the next piece is higher by at least `count`, which leaves room to split this piece.
    pub(super) label: u64,
    pub(crate) body: Body,
}

impl Piece {
    /// Makes a piece that has no place in a container yet.
    pub(crate) fn new(count: usize, body: Body) -> Self {
        Self {
            count,
            body,
            ..Self::default()
        }
    }

    /// Appends to `out` what the index of names has for this piece of an object.
    pub(super) fn postings(&self, out: &mut Vec<Posting>) {
        let posting = |name| (names::index_hash(packed::body(name)), self.label);
        match &self.body {
            Body::Large(large) => out.push(posting(&large.name)),
            Body::Packed(bytes) => {
                out.extend(Run::members(bytes).map(|entry| posting(entry.name)));
            }
        }
    }
}

/// Cuts `run` into pieces, and appends them to `out`.
pub(crate) fn cut(mut run: Run<'_>, out: &mut Vec<Piece>) {
    let count_max = if run.has_names {
        RUN_MEMBERS
    } else {
        RUN_ELEMENTS
    };
    let mut push = |count, body| out.push(Piece::new(count, body));

    // The first `len` bytes of `pending` are the `count` entries that were read but are in no piece yet.
    let mut pending = run.bytes;
    let mut len = 0;
    let mut count = 0;
    while let Some(entry) = run.next() {
        let is_large = entry.value.len() > PACKED_MAX;
        if !is_large {
            len += entry.name.len() + entry.value.len();
            count += 1;
        }

        // A short rest joins the run. Otherwise each insertion into a full run would split off a single entry.
        let is_rest_short = run.bytes.len() < len.min(RUN_BYTES) / 2;
        let is_full = (count >= count_max || len >= RUN_BYTES) && !is_rest_short;
        if !(is_large || is_full || run.bytes.is_empty()) {
            continue;
        }

        if count > 0 {
            push(count, Body::Packed(pending[..len].into()));
        }
        if is_large {
            let large = Large::new(entry.name, entry.value);
            push(1, Body::Large(Box::new(large)));
        }
        pending = run.bytes;
        len = 0;
        count = 0;
    }
}

/// Gives `pieces` their labels, beginning with `label`.
pub(super) fn set_labels(pieces: &mut [Piece], mut label: u64) {
    for piece in pieces {
        piece.label = label;
        label += piece.count as u64;
    }
}

/// A large array or object.
#[derive(Debug)]
pub(crate) struct Container {
    /// True for an object.
    pub(crate) has_names: bool,
    /// The entries, in order.
    pub(crate) pieces: Vec<Piece>,
    /// The sum of [`Body::memory`] over all pieces.
    pub(super) piece_memory: usize,
    /// The index of the names of an object with many members.
    pub(super) index: Option<NameIndex>,
}

impl Container {
    fn new(run: Run<'_>) -> Self {
        let mut pieces = Vec::new();
        cut(run, &mut pieces);
        pieces.shrink_to_fit();
        Self::of_pieces(pieces, run.has_names)
    }

    /// Makes a container of `pieces`, whatever their positions and labels are.
    pub(crate) fn of_pieces(mut pieces: Vec<Piece>, has_names: bool) -> Self {
        set_labels(&mut pieces, 0);
        let mut container = Self {
            has_names,
            piece_memory: pieces.iter().map(|piece| piece.body.memory()).sum(),
            pieces,
            index: None,
        };
        container.renumber(0, usize::MAX);
        container.index_if_long();
        container
    }

    /// Corrects `first` of the pieces from `from` on. Those from `intact` on are correct relative to each other.
    pub(super) fn renumber(&mut self, from: usize, intact: usize) {
        let before = self.pieces[..from].last();
        let mut first = before.map_or(0, |piece| piece.first + piece.count);
        for (index, piece) in self.pieces.iter_mut().enumerate().skip(from) {
            if index >= intact && piece.first == first {
                break;
            }
            piece.first = first;
            first += piece.count;
        }
    }

    /// Creates the index of names if this is an object with many members that has none yet.
    pub(super) fn index_if_long(&mut self) {
        if self.has_names && self.index.is_none() && self.len() > UNINDEXED_MAX {
            self.index = Some(self.new_index());
        }
    }

    fn new_index(&self) -> NameIndex {
        let mut postings = Vec::with_capacity(self.len());
        for piece in &self.pieces {
            piece.postings(&mut postings);
        }
        NameIndex::new(postings)
    }

    pub(crate) fn len(&self) -> usize {
        let last = self.pieces.last();
        last.map_or(0, |piece| piece.first + piece.count)
    }

    /// Returns the index of the piece that has the entry at `position`; of the last piece for a position beyond it.
    pub(super) fn piece_at(&self, position: usize) -> usize {
        self.pieces.partition_point(|piece| piece.first <= position) - 1
    }

    /// Returns the first result of `search` over the pieces that may have the member `name`.
    pub(super) fn search_for<'a, T>(
        &'a self,
        name: &[u8],
        search: impl FnMut(&'a Piece) -> Option<T>,
    ) -> Option<T> {
        let Some(index) = &self.index else {
            return self.pieces.iter().find_map(search);
        };
        let piece_of =
            |label| &self.pieces[self.pieces.partition_point(|piece| piece.label < label)];
        index.labels(name).map(piece_of).find_map(search)
    }

    /// Asserts that the container and its descendants are consistent.
    pub(super) fn check(&self) {
        assert!(!self.pieces.is_empty(), "an empty container is packed");

        let mut first = 0;
        let mut label = 0;
        let mut memory = 0;
        for piece in &self.pieces {
            let has_names = self.has_names;
            let count = match &piece.body {
                Body::Packed(bytes) => Run { bytes, has_names }
                    .inspect(|entry| assert!(entry.value.len() <= PACKED_MAX))
                    .count(),
                Body::Large(large) => {
                    assert_eq!(large.name.is_empty(), !has_names);
                    if let Some(child) = large.container() {
                        child.check();
                    }
                    1
                }
            };

            assert_eq!((piece.first, piece.count), (first, count));
            assert!((1..RUN_BYTES).contains(&count) && (piece.label >= label || !has_names));
            first += count;
            label = piece.label + count as u64;
            memory += piece.body.memory();
        }

        assert_eq!(self.piece_memory, memory);
        assert!(self.index.iter().all(|index| *index == self.new_index()));
    }
}
