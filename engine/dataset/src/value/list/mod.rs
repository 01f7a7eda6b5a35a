//! Lists: small ones are a listpack in the record of the key, large ones a sequence of nodes.
//!
//! A list is converted to nodes when it exceeds the size of one node, and back when it has shrunk to half of
//! that size. The gap avoids repeated conversions when the length changes around one limit.

mod large;
mod node;
#[cfg(test)]
mod tests;

pub use large::{List, ListLoader};
pub use node::StoredNode;

use super::{NodeCodec, TAG_LIST, Value, item_of};
use dovetail_config::Encodings;
use dovetail_memory::listpack::{self, EMPTY, Encoded, FILE_EXTRA_BYTES, Item, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody, Splice, VacantEntry};
use large::{remove_at, remove_elements};
use std::ops::Range;

/// One end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The left end, as in LPUSH.
    Head,
    /// The right end, as in RPUSH.
    Tail,
}

/// The settings for lists: the maximum size of a node, and which nodes are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The value of `list-max-listpack-size`: a number of elements, or -1 to -5 for 4 to 64 KiB.
    pub max_listpack_size: i32,
    /// The value of `list-compress-depth`: the number of uncompressed nodes at each end.
    pub compress_depth: u32,
    /// The backend of `value-compression`. With one, inner nodes are compressed even if the depth is 0.
    pub codec: Option<NodeCodec>,
}

/// The maximum number of bytes of a node when `list-max-listpack-size` is a number of elements.
const COUNTED_BYTES_MAX: usize = 8 << 10;

impl Limits {
    /// The configured settings.
    #[must_use]
    #[inline]
    pub const fn of(encodings: &Encodings, codec: Option<NodeCodec>) -> Self {
        Self {
            max_listpack_size: encodings.list_max_listpack_size,
            compress_depth: encodings.list_compress_depth,
            codec,
        }
    }

    /// The backend for inner nodes; `None` if they are not compressed.
    fn inner_codec(self) -> Option<NodeCodec> {
        self.codec
            .or_else(|| (self.compress_depth > 0).then(NodeCodec::lzf))
    }

    /// The number of nodes at each end that are not inner nodes.
    fn outer_nodes(self) -> usize {
        self.compress_depth.max(1) as usize
    }

    /// The maximum number of bytes of the listpack of a node, as a snapshot stores it.
    fn bytes_max(self) -> usize {
        match self.max_listpack_size {
            0.. => COUNTED_BYTES_MAX,
            -1 => 4 << 10,
            -2 => 8 << 10,
            -3 => 16 << 10,
            -4 => 32 << 10,
            _ => 64 << 10,
        }
    }

    /// The maximum number of elements of a node.
    fn count_max(self) -> usize {
        usize::try_from(self.max_listpack_size).map_or(usize::MAX, |count| count.max(1))
    }

    /// Whether a node with this many bytes and elements is within `list-max-listpack-size`.
    pub(crate) fn allows(self, bytes: usize, count: usize) -> bool {
        bytes <= self.bytes_max() && count <= self.count_max()
    }

    /// Whether a list of this size fills at most half a node, so that it is converted back to a single listpack.
    fn allows_shrunk(self, bytes: usize, count: usize) -> bool {
        bytes <= self.bytes_max() / 2 && count <= self.count_max() / 2
    }

    /// Whether `element` is stored in a node of its own, because it exceeds the size of a node.
    fn is_large(self, element: &[u8]) -> bool {
        element.len() > self.bytes_max()
    }
}

/// A read-only view of a list, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum ListRef<'a> {
    /// A listpack in the record.
    Small(Listpack<'a>),
    /// A sequence of nodes.
    Large(&'a List),
}

impl<'a> ListRef<'a> {
    /// The list in `entry`; `None` when it holds another type.
    #[must_use]
    #[inline]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        match entry.body() {
            Body::Bytes(bytes) if entry.tag() == TAG_LIST => {
                Some(Self::Small(Listpack::new(bytes)))
            }
            Body::Object(Value::List(list)) => Some(Self::Large(list)),
            _ => None,
        }
    }

    /// The number of elements.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Small(pack) => pack.len(),
            Self::Large(list) => list.len(),
        }
    }

    /// Whether the list has no elements. No key holds an empty list.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Visits the elements with these indexes, in order. All of them must exist.
    #[inline]
    pub fn range(self, range: Range<usize>, mut visit: impl FnMut(Item<'_>)) {
        debug_assert!(range.end <= self.len(), "there is no element {}", range.end);
        if range.is_empty() {
            return;
        }

        match self {
            Self::Small(pack) => {
                let elements = pack.between(pack.seek(range.start), pack.end());
                elements.take(range.len()).for_each(visit);
            }
            Self::Large(list) => {
                let mut left = range.len();
                list.visit(range.start, &mut |item| {
                    visit(item);
                    left -= 1;
                    left > 0
                });
                debug_assert_eq!(left, 0, "a reply announces more elements than there are");
            }
        }
    }

    /// The indexes of the first `most` elements from `end` that are equal to `element`, in ascending order.
    #[must_use]
    pub fn indexes_of(self, element: &[u8], end: End, most: usize) -> Vec<usize> {
        positions_equal(element, end, most, self.len(), |visit| {
            self.visit_from(end, visit);
        })
    }

    /// Visits the elements beginning at `end`, until `visit` returns false.
    pub fn visit_from(self, end: End, visit: &mut dyn FnMut(Item<'_>) -> bool) {
        match (self, end) {
            (Self::Small(pack), End::Head) => _ = pack.iter().all(visit),
            (Self::Small(pack), End::Tail) => _ = pack.iter().rev().all(visit),
            (Self::Large(list), End::Head) => list.visit(0, visit),
            (Self::Large(list), End::Tail) => list.visit_back(visit),
        }
    }
}

/// Creates a list by pushing `elements` one after the other at `end`.
pub fn create<'w>(
    vacant: VacantEntry<'_, Value>,
    end: End,
    elements: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    limits: Limits,
) {
    debug_assert!(elements.len() > 0, "no key holds an empty list");
    let bytes: usize = elements.clone().map(<[u8]>::len).sum();
    if limits.allows(EMPTY.len() + FILE_EXTRA_BYTES + bytes, elements.len()) {
        let mut pack = Vec::with_capacity(EMPTY.len() + bytes + 11 * elements.len());
        pack.extend_from_slice(&EMPTY);
        push_args(&mut pack, end, elements);
        vacant.insert(TAG_LIST, NewBody::Bytes(&pack), None);
        return;
    }

    let mut list = List::default();
    for element in elements {
        list.push(end, element, limits);
    }
    debug_assert!(!list.is_empty(), "the words are in the list");
    vacant.insert(TAG_LIST, Value::List(Box::new(list)).into_body(), None);
}

fn push_args<'w>(
    buffer: &mut impl Splice,
    end: End,
    elements: impl ExactSizeIterator<Item = &'w [u8]>,
) {
    for element in elements {
        push_element(buffer, end, &Encoded::new(item_of(element)));
    }
}

#[inline]
fn push_element(buffer: &mut impl Splice, end: End, element: &Encoded<'_>) {
    match end {
        End::Head => listpack::insert(buffer, listpack::HEAD_BYTES, element),
        End::Tail => listpack::push(buffer, element),
    }
}

/// Pushes `elements` one after the other at `end` of the list in `entry`.
///
/// # Panics
/// When `entry` holds no list. This also applies to the other functions that change a list.
#[inline]
pub fn push<'w>(
    entry: &mut EntryMut<'_, Value>,
    end: End,
    elements: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    limits: Limits,
) {
    debug_assert_eq!(entry.tag(), TAG_LIST, "the caller has checked the type");
    if let Body::Bytes(bytes) = entry.body() {
        let pack = Listpack::new(bytes);
        let more: usize = elements.clone().map(<[u8]>::len).sum();
        if limits.allows(pack.file_bytes() + more, pack.len() + elements.len()) {
            push_args(entry, end, elements);
            return;
        }
        convert_to_large(entry);
    }

    let list = large(entry);
    for element in elements {
        list.push(end, element, limits);
    }
}

/// Removes `count` elements at `end`, after calling `visit` for each. The list must have that many.
pub fn pop(
    entry: &mut EntryMut<'_, Value>,
    end: End,
    count: usize,
    limits: Limits,
    mut visit: impl FnMut(Item<'_>),
) {
    let list = of(entry);
    let len = list.len();
    debug_assert!(
        (1..=len).contains(&count),
        "{count} of {len} elements cannot be removed"
    );

    let mut left = count;
    list.visit_from(end, &mut |item| {
        visit(item);
        left -= 1;
        left > 0
    });

    let range = match end {
        End::Head => 0..count,
        End::Tail => len - count..len,
    };
    remove(entry, range, limits);
}

/// Replaces element `index`, which must exist, by `element`.
pub fn set(entry: &mut EntryMut<'_, Value>, index: usize, element: &[u8], limits: Limits) {
    debug_assert!(index < of(entry).len(), "there is no element {index}");
    if let Body::Bytes(bytes) = entry.body() {
        let pack = Listpack::new(bytes);
        if limits.allows(pack.file_bytes() + element.len(), pack.len()) {
            let at = pack.seek(index);
            listpack::replace(entry, at, &Encoded::new(item_of(element)));
            return;
        }
        convert_to_large(entry);
    }
    large(entry).set(index, element, limits);
    convert_back_if_short(entry, limits);
}

/// Inserts `element` before element `index`. An index equal to the length appends it.
pub fn insert(entry: &mut EntryMut<'_, Value>, index: usize, element: &[u8], limits: Limits) {
    debug_assert!(
        index <= of(entry).len(),
        "element {index} would leave a gap"
    );
    if let Body::Bytes(bytes) = entry.body() {
        let pack = Listpack::new(bytes);
        if limits.allows(pack.file_bytes() + element.len(), pack.len() + 1) {
            let at = pack.seek(index);
            listpack::insert(entry, at, &Encoded::new(item_of(element)));
            return;
        }
        convert_to_large(entry);
    }
    large(entry).insert(index, element, limits);
}

/// Removes the elements with these indexes, which must exist. The list may be empty afterwards; the caller
/// then removes the key.
pub fn remove(entry: &mut EntryMut<'_, Value>, range: Range<usize>, limits: Limits) {
    debug_assert!(
        range.start <= range.end && range.end <= of(entry).len(),
        "there are no elements {range:?}"
    );
    if matches!(entry.body(), Body::Bytes(_)) {
        remove_elements(entry, range);
        return;
    }
    large(entry).remove(range, limits);
    convert_back_if_short(entry, limits);
}

/// Removes up to `most` elements that are equal to `element`, beginning at `end`. Returns their number. The list
/// may be empty afterwards, as with [`remove`].
pub fn remove_equal(
    entry: &mut EntryMut<'_, Value>,
    element: &[u8],
    end: End,
    most: usize,
    limits: Limits,
) -> usize {
    debug_assert!(most > 0, "the search ends only after a match");
    if matches!(entry.body(), Body::Object(_)) {
        let removed = large(entry).remove_equal(element, end, most, limits);
        convert_back_if_short(entry, limits);
        return removed;
    }

    let list = of(entry);
    let matching = positions_equal(element, end, most, list.len(), |visit| {
        list.visit_from(end, visit)
    });
    if !matching.is_empty() {
        remove_at(entry, &matching);
    }
    matching.len()
}

/// The indexes of up to `most` elements that are equal to `element`, in ascending order. `walk` must visit the `len`
/// elements of a list or a node, beginning at `end`.
fn positions_equal(
    element: &[u8],
    end: End,
    most: usize,
    len: usize,
    walk: impl FnOnce(&mut dyn FnMut(Item<'_>) -> bool),
) -> Vec<usize> {
    let wanted = item_of(element);
    let mut found = Vec::new();
    let mut step = 0;
    walk(&mut |item| {
        step += 1;
        if item == wanted {
            found.push(if end == End::Head {
                step - 1
            } else {
                len - step
            });
        }
        found.len() < most
    });

    if end == End::Tail {
        found.reverse();
    }
    found
}

fn of<'a>(entry: &'a EntryMut<'_, Value>) -> ListRef<'a> {
    ListRef::of(entry.as_ref()).expect("the caller has checked the type")
}

fn large<'a>(entry: &'a mut EntryMut<'_, Value>) -> &'a mut List {
    match entry.object_mut() {
        Some(Value::List(list)) => list,
        _ => unreachable!("the caller has checked the type"),
    }
}

/// Converts a listpack in the record to nodes.
fn convert_to_large(entry: &mut EntryMut<'_, Value>) {
    if let Body::Bytes(bytes) = entry.body() {
        let list = Value::List(Box::new(List::from_pack(bytes)));
        entry.set(TAG_LIST, list.into_body());
    }
}

/// Converts a list that has become short back to a listpack in the record.
fn convert_back_if_short(entry: &mut EntryMut<'_, Value>, limits: Limits) {
    if let Some(pack) = large(entry).as_pack(limits) {
        debug_assert_eq!(
            Listpack::new(&pack).len(),
            of(entry).len(),
            "the conversion keeps all elements"
        );
        entry.set(TAG_LIST, NewBody::Bytes(&pack));
    }
}
