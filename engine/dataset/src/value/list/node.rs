//! A node of a large list: a listpack with free space at both ends, or a single large element.
//!
//! Either may be compressed. With tiering, a node may be a page in the cold store.

use super::Limits;
use crate::value::{CompressedNode, NodeCodec, item_of};
use bytes::Bytes;
use dovetail_base::varint;
use dovetail_memory::listpack::{self, EMPTY, Encoded, FILE_EXTRA_BYTES, Item, Listpack};
use dovetail_memory::{Mover, Splice, heap_bytes};
use dovetail_seam::value_type::{DirectoryWriter, Page, PageReader, PageWriter, ValueType as _};
use std::borrow::Cow;

const IS_COLD: &str = "this node is cold: the row of the command must name its page";
/// The memory of a cold node.
const KEPT_BYTES: usize = size_of::<Node>() + Page::MEMORY_BYTES;
/// When a node has no free space left at its front, at least this many bytes are allocated there.
const FRONT_ROOM_BYTES_MIN: usize = 64;
/// [`Slack::Loose`] always allows this many unused bytes.
const LOOSE_SLACK_BYTES_MIN: usize = 2 << 10;

/// How much unused space a node may keep.
#[derive(Clone, Copy, Debug)]
pub(super) enum Slack {
    /// For a node that is unlikely to grow again.
    Tight,
    /// More than a growing buffer reserves, so that alternating pushes and pops rarely copy the node.
    Loose,
}

/// What a node has in memory, with the length of its heap block. Comparing two is cheaper than computing their memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Footprint {
    Block(usize),
    BlockAndPage(usize),
    Cold,
}

impl Footprint {
    pub(super) const fn memory(self) -> usize {
        match self {
            Self::Block(len) => heap_bytes(len),
            Self::BlockAndPage(len) => heap_bytes(len) + Page::MEMORY_BYTES,
            Self::Cold => Page::MEMORY_BYTES,
        }
    }
}

/// The data of a node as it is in memory, for writing a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum StoredNode<'a> {
    /// A listpack.
    Listpack(&'a [u8]),
    /// A single large element.
    Plain(&'a [u8]),
    /// A compressed listpack or single large element.
    Compressed {
        /// The compressed bytes.
        bytes: &'a CompressedNode,
        /// Whether they are a single large element.
        is_plain: bool,
    },
    /// A page with a listpack, or with a single large element.
    Cold {
        /// Where the bytes are.
        page: &'a Page,
        /// Whether they are a single large element.
        is_plain: bool,
    },
}

/// A node of a large list.
#[derive(Clone, Debug)]
pub(super) struct Node {
    data: Data,
    count: usize,
}

#[derive(Clone, Debug)]
enum Data {
    Packed(DoubleEndedBuffer),
    /// A single large element.
    Plain(Bytes),
    /// A compressed listpack or single large element.
    Compressed {
        bytes: CompressedNode,
        is_plain: bool,
    },
    /// A listpack or a single large element that has not changed since it was written to the cold store. `bytes` is `None` while
    /// it is only there.
    Paged {
        page: Page,
        bytes: Option<Box<[u8]>>,
        is_plain: bool,
    },
}

impl Node {
    pub(super) fn packed(pack: &[u8]) -> Self {
        Self {
            count: Listpack::new(pack).len(),
            data: Data::Packed(DoubleEndedBuffer {
                bytes: pack.to_vec(),
                start: 0,
            }),
        }
    }

    /// A node with a single element that is too large for a listpack.
    pub(super) fn plain(element: &[u8]) -> Self {
        Self {
            data: Data::Plain(Bytes::copy_from_slice(element)),
            count: 1,
        }
    }

    /// Asserts that the stored element count and lengths match the node's data. It does not decompress a compressed
    /// listpack, so it does not count the elements of one.
    pub(super) fn check(&self) {
        match &self.data {
            Data::Packed(buffer) => assert_eq!(
                Listpack::new(buffer.bytes()).len(),
                self.count,
                "the number of elements of a node"
            ),
            Data::Paged { page, bytes, .. } => {
                assert!(
                    bytes
                        .as_ref()
                        .is_none_or(|bytes| bytes.len() == page.bytes())
                );
            }
            Data::Plain(_) => assert_eq!(self.count, 1, "a large element is alone in its node"),
            Data::Compressed { bytes, .. } => assert!(
                bytes.saved_bytes() > 0,
                "the compression of a node saves nothing"
            ),
        }
    }

    /// The number of elements.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Whether the node holds a single large element.
    pub(super) fn is_plain(&self) -> bool {
        matches!(
            self.data,
            Data::Plain(_)
                | Data::Compressed { is_plain: true, .. }
                | Data::Paged { is_plain: true, .. }
        )
    }

    /// Whether the elements are only in the cold store.
    #[inline]
    pub(super) const fn is_cold(&self) -> bool {
        matches!(self.data, Data::Paged { bytes: None, .. })
    }

    pub(super) const fn has_page(&self) -> bool {
        matches!(self.data, Data::Paged { .. })
    }

    /// Frees the elements, unless they cannot be stored.
    pub(super) fn page_out(&mut self, out: &mut dyn PageWriter) {
        let page = match &self.data {
            Data::Paged { page, .. } => Some(page.clone()),
            _ => out.write(&self.bytes(), KEPT_BYTES),
        };
        let Some(page) = page else { return };
        self.data = Data::Paged {
            page,
            bytes: None,
            is_plain: self.is_plain(),
        };
    }

    /// Adds this node to the directory of its list. A single large element has the count 0 there.
    pub(super) fn save(&self, out: &mut dyn DirectoryWriter) {
        match &self.data {
            Data::Paged { page, .. } => out.page(page),
            _ => out.elements(&self.bytes(), KEPT_BYTES),
        }
        let count = if self.is_plain() { 0 } else { self.count };
        varint::push(out.bytes(), count as u64);
    }

    /// The cold node for which [`Self::save`] has written `count`.
    pub(super) fn cold(page: Page, count: usize) -> Self {
        Self {
            data: Data::Paged {
                page,
                bytes: None,
                is_plain: count == 0,
            },
            count: count.max(1),
        }
    }

    /// Gives this cold node its elements back, if `from` has them.
    pub(super) fn page_in(&mut self, from: &mut dyn PageReader) {
        if let Data::Paged { page, bytes, .. } = &mut self.data {
            *bytes = from.read(page).map(Vec::into_boxed_slice);
        }
    }

    #[inline]
    pub(super) fn footprint(&self) -> Footprint {
        match &self.data {
            Data::Packed(buffer) => Footprint::Block(buffer.bytes.capacity()),
            Data::Plain(element) => Footprint::Block(element.len()),
            Data::Compressed { bytes, .. } => Footprint::Block(bytes.stored_len()),
            Data::Paged {
                bytes: Some(bytes), ..
            } => Footprint::BlockAndPage(bytes.len()),
            Data::Paged { bytes: None, .. } => Footprint::Cold,
        }
    }

    /// The size of the node's uncompressed listpack in a snapshot, or the length of its single large element.
    pub(super) fn file_bytes(&self) -> usize {
        match &self.data {
            Data::Packed(buffer) => buffer.bytes().len() + FILE_EXTRA_BYTES,
            Data::Plain(element) => element.len(),
            Data::Compressed { bytes, is_plain } => {
                bytes.plain_len() + if *is_plain { 0 } else { FILE_EXTRA_BYTES }
            }
            Data::Paged { page, is_plain, .. } => {
                page.bytes() + if *is_plain { 0 } else { FILE_EXTRA_BYTES }
            }
        }
    }

    /// The listpack or the single large element, decompressed if needed.
    #[inline]
    pub(super) fn bytes(&self) -> Cow<'_, [u8]> {
        match &self.data {
            Data::Packed(buffer) => Cow::Borrowed(buffer.bytes()),
            Data::Plain(element) => Cow::Borrowed(element),
            Data::Paged { bytes, .. } => Cow::Borrowed(bytes.as_ref().expect(IS_COLD)),
            Data::Compressed { bytes, .. } => Cow::Owned(bytes.decompress()),
        }
    }

    /// The listpack of the node, decompressed if needed; `None` for a single large element.
    pub(super) fn pack(&self) -> Option<Cow<'_, [u8]>> {
        (!self.is_plain()).then(|| self.bytes())
    }

    /// The data of the node, as they are in memory.
    pub(super) fn stored(&self) -> StoredNode<'_> {
        match &self.data {
            Data::Packed(buffer) => StoredNode::Listpack(buffer.bytes()),
            Data::Plain(element) => StoredNode::Plain(element),
            Data::Compressed { bytes, is_plain } => StoredNode::Compressed {
                bytes,
                is_plain: *is_plain,
            },
            Data::Paged {
                page,
                bytes,
                is_plain,
            } => match (bytes, *is_plain) {
                (Some(element), true) => StoredNode::Plain(element),
                (Some(pack), false) => StoredNode::Listpack(pack),
                (None, is_plain) => StoredNode::Cold { page, is_plain },
            },
        }
    }

    /// Encodes `text` if this node has room for it. `count` is the number of elements that the node would then have.
    #[inline]
    pub(super) fn room_for<'w>(
        &self,
        text: &'w [u8],
        count: usize,
        limits: Limits,
    ) -> Option<Encoded<'w>> {
        if !self.is_editable() || limits.is_large(text) {
            return None;
        }
        let element = Encoded::new(item_of(text));
        limits
            .allows(self.file_bytes() + element.len(), count)
            .then_some(element)
    }

    /// Whether the node has a listpack in memory.
    #[inline]
    fn is_editable(&self) -> bool {
        matches!(self.data, Data::Packed(_)) || !(self.is_plain() || self.is_cold())
    }

    /// Gives the node its own uncompressed bytes, so that a listpack can be changed.
    #[cold]
    fn open(&mut self) {
        let bytes = self.bytes().into_owned();
        self.data = if self.is_plain() {
            Data::Plain(bytes.into())
        } else {
            Data::Packed(DoubleEndedBuffer { bytes, start: 0 })
        };
    }

    /// Calls `change` to modify the listpack, and returns its result. The node must not be a single large element.
    /// It is uncompressed afterwards.
    pub(super) fn edit<R>(&mut self, change: impl FnOnce(&mut DoubleEndedBuffer) -> R) -> R {
        if !matches!(self.data, Data::Packed(_)) {
            self.open();
        }
        let Data::Packed(buffer) = &mut self.data else {
            unreachable!("a single large element is replaced, not edited");
        };
        let result = change(buffer);
        self.count = Listpack::new(buffer.bytes()).len();
        result
    }

    /// Skips `skip` elements and visits the rest. Stops and returns false as soon as `visit` returns false.
    pub(super) fn visit(&self, skip: usize, visit: &mut dyn FnMut(Item<'_>) -> bool) -> bool {
        debug_assert!(skip <= self.count, "there are not {skip} elements to skip");
        let Some(pack) = self.pack() else {
            return skip > 0 || visit(Item::Bytes(&self.bytes()));
        };
        let pack = Listpack::new(&pack);
        pack.between(pack.seek(skip), pack.end()).all(visit)
    }

    /// Like [`Self::visit`], for all elements from the last to the first.
    pub(super) fn visit_back(&self, visit: &mut dyn FnMut(Item<'_>) -> bool) -> bool {
        match self.pack() {
            Some(pack) => Listpack::new(&pack).iter().rev().all(visit),
            None => self.visit(0, visit),
        }
    }

    /// Whether this node and `other` fit into one listpack within `limits`, so that they can be merged.
    pub(super) fn can_join(&self, other: &Self, limits: Limits) -> bool {
        let bytes = self.file_bytes() + other.file_bytes();
        self.is_editable() && other.is_editable() && limits.allows(bytes, self.count + other.count)
    }

    /// Appends the elements of `other`. Neither node may be a single large element.
    pub(super) fn join(&mut self, other: &Self) {
        debug_assert!(!other.is_plain(), "the large element would be lost");
        let Some(pack) = other.pack() else { return };
        let elements = &pack[listpack::HEAD_BYTES..];
        let count = self.count + other.count;
        self.edit(|buffer| {
            let end = buffer.bytes().len();
            buffer
                .splice(end, 0, elements.len())
                .copy_from_slice(elements);
            listpack::set_count(buffer, count);
        });
        debug_assert_eq!(self.count, count, "the elements of both nodes");
    }

    /// Keeps the first `index` elements and returns a new node with the rest. This node must not be a single large
    /// element.
    pub(super) fn split_off(&mut self, index: usize) -> Self {
        debug_assert!(
            0 < index && index < self.count,
            "one of the two nodes would be empty"
        );
        let count = self.count - index;
        let rest = self.edit(|buffer| {
            let pack = Listpack::new(buffer.bytes());
            let at = pack.seek(index);
            let end = pack.end();
            let mut rest = EMPTY.to_vec();
            rest.extend_from_slice(&buffer.bytes()[at..end]);
            listpack::set_count(&mut rest, count);
            listpack::remove(buffer, at, end, count);
            rest
        });
        Self::packed(&rest)
    }

    /// Frees unused space. Call it when the node is no longer at an end of its list, where elements are
    /// pushed.
    pub(super) fn shrink_to_fit(&mut self) {
        if let Data::Packed(buffer) = &mut self.data {
            buffer.shrink_to_fit();
        }
    }

    /// Frees the unused space if there is more of it than `slack` allows.
    #[inline]
    pub(super) fn limit_slack(&mut self, slack: Slack) {
        let Data::Packed(buffer) = &mut self.data else {
            return;
        };
        let len = buffer.bytes().len();
        let allowed = match slack {
            Slack::Tight => len / 8,
            Slack::Loose => (3 * len).max(LOOSE_SLACK_BYTES_MIN),
        };
        if buffer.bytes.capacity() - len > allowed {
            // Make a copy, because an allocator may shrink a block in place without freeing any of it.
            buffer.bytes = buffer.bytes().to_vec();
            buffer.start = 0;
        }
    }

    pub(super) const fn compressed(&self) -> Option<&CompressedNode> {
        match &self.data {
            Data::Compressed { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    /// The backend that has compressed this node.
    pub(super) fn codec(&self) -> Option<NodeCodec> {
        self.compressed().map(CompressedNode::codec)
    }

    /// Compresses the node if that saves enough. A node with a page stays as it is, because tiering can free it at no cost.
    pub(super) fn compress(&mut self, codec: NodeCodec) {
        let compressed = match &self.data {
            Data::Packed(buffer) => codec.compress(buffer.bytes()),
            Data::Plain(element) => codec.compress(element),
            Data::Compressed { .. } | Data::Paged { .. } => None,
        };
        if let Some(bytes) = compressed {
            let is_plain = self.is_plain();
            self.data = Data::Compressed { bytes, is_plain };
        }
    }

    pub(super) fn decompress(&mut self) {
        if matches!(self.data, Data::Compressed { .. }) {
            self.open();
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.data {
            Data::Packed(buffer) => mover.vec(&mut buffer.bytes),
            Data::Plain(bytes) => bytes.defragment(mover),
            Data::Compressed { bytes, .. } => bytes.defragment(mover),
            Data::Paged {
                bytes: Some(bytes), ..
            } => mover.slice(bytes),
            Data::Paged { bytes: None, .. } => {}
        }
    }
}

/// A byte buffer with free space at both ends, so that pushing at the head does not move all bytes.
#[derive(Clone, Debug)]
pub(super) struct DoubleEndedBuffer {
    bytes: Vec<u8>,
    start: usize,
}

impl DoubleEndedBuffer {
    fn shrink_to_fit(&mut self) {
        self.bytes.drain(..self.start);
        self.start = 0;
        self.bytes.shrink_to_fit();
    }

    /// Allocates free space for at least `more` bytes at the front.
    #[cold]
    fn widen(&mut self, more: usize) {
        let len = self.bytes.len() - self.start;
        let gap = more + (len / 2).max(FRONT_ROOM_BYTES_MIN);
        let mut wider = Vec::with_capacity(gap + len);
        wider.resize(gap, 0);
        wider.extend_from_slice(&self.bytes[self.start..]);
        self.bytes = wider;
        self.start = gap;
    }
}

impl Splice for DoubleEndedBuffer {
    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..]
    }

    #[inline]
    fn splice(&mut self, at: usize, remove: usize, insert: usize) -> &mut [u8] {
        let len = self.bytes.len() - self.start;
        debug_assert!(at + remove <= len, "there are no {remove} bytes at {at}");
        // If the position is in the first half, move the bytes before it instead of those after it. For a
        // push at the head, that is only the header of the listpack.
        if at <= len / 2 {
            if self.start + remove < insert {
                self.widen(insert - remove);
            }
            let old = self.start;
            self.start = old + remove - insert;
            self.bytes.copy_within(old..old + at, self.start);
            return &mut self.bytes[self.start + at..][..insert];
        }
        Splice::splice(&mut self.bytes, self.start + at, remove, insert)
    }
}
