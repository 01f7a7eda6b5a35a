//! The changed elements of a large collection.
//!
//! Shape: each collection is treated as a map from ids to values. The id of a list element is its position, not its index.
//! Invariant: a change that its command does not describe makes the edits *incomplete*. The reader then needs the whole value,
//! so a command that knows nothing of this module is slow but never wrong.

use super::ListPositions;
use crate::keyspace::Entry;
use crate::value::expiring::{expire_time_of, is_expiring_tag};
use crate::value::hash::HashRef;
use crate::value::list::{End, ListRef};
use crate::value::set::SetRef;
use crate::value::stream::StreamId;
use crate::value::zset::ZsetRef;
use crate::value::{Value, object_in_memory, with_text};
use dovetail_base::double::DoubleText;
use dovetail_base::number::Digits;
use std::collections::{BTreeMap, btree_map};

/// A command that removes more elements than this by their positions does not list them, because that would take too long.
pub const EDITS_MAX: usize = 16 << 10;
/// The bytes that an element takes in [`Edits`], not counting its id and value.
const ELEMENT_BYTES: usize = 160;

/// An element of any collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    /// The field, member, list position, array index or stream id, as text.
    pub id: Vec<u8>,
    /// The value.
    pub value: ElementValue,
    /// The expire time of a field or member, in unix milliseconds.
    pub expire_time: Option<u64>,
}

/// The value of an [`Element`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElementValue {
    /// The element no longer exists.
    Removed,
    /// A value or a score. Empty for a member of a set.
    Text(Vec<u8>),
    /// The fields and values of a stream entry, alternating.
    Fields(Vec<Vec<u8>>),
}

impl Element {
    /// The [size](Self::size) of an element whose id and value are empty.
    pub const SIZE_MIN: usize = 4;

    /// An element without a TTL.
    #[must_use]
    pub fn new(id: &[u8], value: ElementValue) -> Self {
        Self {
            id: id.to_vec(),
            value,
            expire_time: None,
        }
    }

    /// The id, and then the strings of the value.
    pub fn strings(&self) -> impl Iterator<Item = &[u8]> {
        let values = match &self.value {
            ElementValue::Removed => &[],
            ElementValue::Text(text) => std::slice::from_ref(text),
            ElementValue::Fields(fields) => fields.as_slice(),
        };
        std::iter::once(&self.id).chain(values).map(Vec::as_slice)
    }

    /// The total length of [`Self::strings`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.strings().map(<[u8]>::len).sum()
    }

    /// The bytes that the element adds to the size of its collection.
    #[must_use]
    pub fn size(&self) -> usize {
        Self::SIZE_MIN + self.bytes()
    }

    /// About the bytes of memory that the element takes in [`Edits`].
    #[must_use]
    pub fn memory(&self) -> usize {
        ELEMENT_BYTES + self.bytes()
    }
}

/// Orders the ids of lists and streams by their numbers.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Name(Box<[u8]>),
    Position(i64),
    Entry(StreamId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// All changes are described.
    #[default]
    Complete,
    /// The latest change is not described yet.
    AwaitsDescription,
    Incomplete,
}

/// The changes to the elements of one key.
#[derive(Debug, Default)]
pub struct Edits {
    state: State,
    /// The latest version of each changed element.
    elements: BTreeMap<Id, Element>,
    /// The stream has lost its entries below this id, before `elements` were added.
    trimmed_before: Option<StreamId>,
    positions: ListPositions,
    bytes: usize,
}

/// The elements that were taken from [`Edits`], in the order of their ids.
#[derive(Debug, Default)]
pub struct ChangedElements {
    elements: btree_map::IntoIter<Id, Element>,
    memory: usize,
}

impl ChangedElements {
    /// Whether no element is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.elements.len() == 0
    }

    /// The total [`Element::memory`] of the elements that are left.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }
}

impl Iterator for ChangedElements {
    type Item = Element;

    fn next(&mut self) -> Option<Element> {
        let (_, element) = self.elements.next()?;
        self.memory -= element.memory();
        Some(element)
    }
}

/// For the reader of the journal.
impl Edits {
    /// Whether the edits describe all changes of the value.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.state == State::Complete
    }

    /// Whether no element has changed.
    #[must_use]
    pub fn is_unchanged(&self) -> bool {
        self.is_complete() && self.elements.is_empty() && self.trimmed_before.is_none()
    }

    /// Takes the id below which a stream was trimmed, and the elements that have changed afterwards.
    ///
    /// # Cost
    /// It does not visit the elements, so the caller can spread that work over several time slices.
    pub fn take(&mut self) -> (Option<StreamId>, ChangedElements) {
        let elements = ChangedElements {
            elements: std::mem::take(&mut self.elements).into_iter(),
            memory: std::mem::take(&mut self.bytes),
        };
        (self.trimmed_before.take(), elements)
    }

    /// The present positions of the elements of a list.
    #[must_use]
    pub const fn positions(&self) -> &ListPositions {
        &self.positions
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn begin_change(&mut self) {
        match self.state {
            State::Complete => self.state = State::AwaitsDescription,
            State::AwaitsDescription | State::Incomplete => self.give_up(),
        }
    }

    /// Returns whether a description of the latest change is of any use.
    pub(super) fn accept_description(&mut self) -> bool {
        debug_assert_ne!(
            self.state,
            State::Complete,
            "there is no change to describe"
        );
        if self.state == State::AwaitsDescription {
            self.state = State::Complete;
        }
        self.is_complete()
    }
}

/// For commands, which describe their changes. `entry` is the record after the change.
impl Edits {
    /// The change cannot be described.
    pub fn give_up(&mut self) {
        *self = Self {
            state: State::Incomplete,
            ..Self::default()
        };
    }

    /// These fields or members may have been added, changed or removed. Their pages must be in memory.
    pub fn wrote<'a>(&mut self, entry: Entry<'_>, names: impl Iterator<Item = &'a [u8]>) {
        for name in names {
            let text = if let Some(hash) = HashRef::of(entry) {
                hash.get(name).map(|value| with_text(value, <[u8]>::to_vec))
            } else if let Some(zset) = ZsetRef::of(entry) {
                zset.score(name)
                    .map(|score| DoubleText::of(score).as_bytes().to_vec())
            } else {
                SetRef::of(entry)
                    .is_some_and(|set| set.contains(name))
                    .then(Vec::new)
            };

            let mut element =
                Element::new(name, text.map_or(ElementValue::Removed, ElementValue::Text));
            if is_expiring_tag(entry.tag()) {
                element.expire_time = expire_time_of(entry, name).flatten();
            }
            self.put(Id::Name(name.into()), element);
        }
    }

    /// These fields or members no longer exist.
    pub fn removed(&mut self, names: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        for name in names {
            let name = name.as_ref();
            self.put(
                Id::Name(name.into()),
                Element::new(name, ElementValue::Removed),
            );
        }
    }

    /// These values were pushed to a list, one after the other.
    pub fn pushed<'a>(
        &mut self,
        entry: Entry<'_>,
        end: End,
        values: impl ExactSizeIterator<Item = &'a [u8]>,
    ) {
        let len_before = list_len(entry) - values.len();
        for (count, value) in values.enumerate() {
            let index = match end {
                End::Head => {
                    self.positions.push_head();
                    0
                }
                End::Tail => len_before + count,
            };
            self.list_set(index, value);
        }
    }

    /// The list has lost `count` elements at one end.
    pub fn popped(&mut self, entry: Entry<'_>, end: End, count: usize) {
        if count > EDITS_MAX {
            return self.give_up();
        }
        let first = match end {
            End::Head => 0,
            End::Tail => list_len(entry),
        };
        for index in first..first + count {
            self.put_at(index, ElementValue::Removed);
        }
        if end == End::Head {
            self.positions.pop_head(count);
        }
    }

    /// The list has lost the elements that had these `indexes`, which can be in any order.
    pub fn list_removed(&mut self, entry: Entry<'_>, mut indexes: Vec<usize>) {
        if !self.positions.has_room_for(indexes.len()) {
            return self.give_up();
        }

        // From the tail to the head, no removal changes the index of a later one.
        indexes.sort();
        for index in indexes.into_iter().rev() {
            self.put_at(index, ElementValue::Removed);
            self.positions.remove(index);
        }
        self.positions.drop_outer_gaps(list_len(entry));
    }

    /// The element of a list at `index` has a new value.
    pub fn list_set(&mut self, index: usize, value: &[u8]) {
        self.put_at(index, ElementValue::Text(value.to_vec()));
    }

    /// The elements of an array at these indexes were set or removed.
    pub fn array_wrote(&mut self, entry: Entry<'_>, indexes: impl Iterator<Item = u64>) {
        let Some(Value::Array(array)) = object_in_memory(entry) else {
            return self.give_up();
        };
        for index in indexes {
            let id = Digits::of_u64(index);
            let text = array.get(index).map(|text| text.as_bytes().to_vec());
            let element = Element::new(
                id.as_bytes(),
                text.map_or(ElementValue::Removed, ElementValue::Text),
            );
            self.put(Id::Name(id.as_bytes().into()), element);
        }
    }

    /// An entry was added to a stream.
    pub fn appended<'a>(&mut self, id: StreamId, fields: impl Iterator<Item = &'a [u8]>) {
        let value = ElementValue::Fields(fields.map(<[u8]>::to_vec).collect());
        self.put(Id::Entry(id), Element::new(id.text().as_bytes(), value));
    }

    /// These entries of a stream no longer exist.
    pub fn deleted(&mut self, ids: &[StreamId]) {
        for id in ids {
            self.put(
                Id::Entry(*id),
                Element::new(id.text().as_bytes(), ElementValue::Removed),
            );
        }
    }

    /// A stream has lost its oldest entries.
    pub fn trimmed(&mut self, entry: Entry<'_>) {
        let first = match object_in_memory(entry) {
            Some(Value::Stream(stream)) if !stream.is_empty() => stream.first_id(),
            _ => return self.give_up(),
        };
        self.trimmed_before = self.trimmed_before.max(Some(first));
        while let Some(oldest) = self.elements.first_entry()
            && *oldest.key() < Id::Entry(first)
        {
            self.bytes -= oldest.remove().memory();
        }
    }

    fn put_at(&mut self, index: usize, value: ElementValue) {
        let position = self.positions.position_of(index);
        self.put(
            Id::Position(position),
            Element::new(Digits::of(position).as_bytes(), value),
        );
    }

    fn put(&mut self, id: Id, element: Element) {
        self.bytes += element.memory();
        if let Some(older) = self.elements.insert(id, element) {
            self.bytes -= older.memory();
        }
    }
}

fn list_len(entry: Entry<'_>) -> usize {
    ListRef::of(entry).map_or(0, ListRef::len)
}
