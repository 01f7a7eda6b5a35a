//! Reads a collection in slices, while clients change it.
//!
//! As with SCAN, each element that stays unchanged from the first slice to the last is read at least once. The [`Edits`](super::Edits)
//! of the key have all other elements. Each slice shows the present state, so the two together give the whole value without a copy
//! of it. Andreakis and Papapanagiotou use the same idea for tables in "DBLog: A Watermark Based Change-Data-Capture Framework" (2020).

use super::{Element, ElementValue, ListPositions};
use crate::keyspace::{Entry, Keyspace};
use crate::value::array::Array;
use crate::value::expiring::{self, Expired, is_expiring_tag};
use crate::value::hash::HashRef;
use crate::value::list::ListRef;
use crate::value::pieces::{self, Content, Piece};
use crate::value::set::SetRef;
use crate::value::stream::{Stream, StreamId};
use crate::value::table::Table;
use crate::value::zset::{Direction, Separator, ZsetRef};
use crate::value::{Item, Kind, Value, kind_of, object_in_memory, with_text};
use dovetail_base::double::DoubleText;
use dovetail_base::number::Digits;
use dovetail_seam::value_type::Page;
use std::ops::Range;

/// At a page that is not available, a slice looks this many pieces or nodes ahead for further cold pages.
const LOOKAHEAD: usize = 32;

/// Returns the bytes of a cold page, or `None` if they are not available now.
pub type ReadPage<'a> = &'a mut dyn FnMut(&Page) -> Option<Vec<u8>>;

/// The part of a collection that has not been read. A cursor stays valid whatever happens to the collection, and never has to read
/// a page to find its place. Lists, streams and arrays end where they ended at first, so that appending cannot prolong a scan.
#[derive(Debug)]
enum Cursor {
    /// The elements of a hash or a set from this position on, in the order of the hasher with this seed.
    Table { position: u64, seed: u64 },
    /// The members of a sorted set below this bound, or all of them. Scores usually grow, so the scan goes down.
    SortedSet(Option<Separator>),
    /// The elements of a list at these positions.
    List(Range<i64>),
    /// The entries of a stream from `first` to `last`.
    Stream { first: StreamId, last: StreamId },
    /// The elements of an array at these indexes.
    Array(Range<u64>),
}

/// A pass over the elements of a collection.
#[derive(Debug)]
pub struct Scan {
    kind: Kind,
    /// `None` at the end.
    cursor: Option<Cursor>,
    /// For a sorted set, the number of members that it had at first, less those that were read.
    members_left: Option<usize>,
    /// If it is set, the scan reads this copy instead of the live value.
    copy: Option<Box<Value>>,
}

/// The result of one step of a [`Scan`].
#[derive(Debug, Default)]
pub struct Slice {
    /// The elements, without those that have expired. The members of a sorted set are in descending order.
    pub elements: Vec<Element>,
    /// If the slice has ended at a page that was not available: that page, and the cold pages soon after it.
    pub wanted_pages: Vec<Page>,
}

impl Scan {
    /// Begins a pass over the value of `entry`, which must not be cold as a whole. `None` unless it is a collection.
    #[must_use]
    pub fn of(entry: Entry<'_>) -> Option<Self> {
        let kind = kind_of(entry);
        let cursor = match (kind, object_in_memory(entry)) {
            (Kind::Hash | Kind::Set, _) => Cursor::Table {
                position: 0,
                seed: 0,
            },
            (Kind::SortedSet, _) => Cursor::SortedSet(None),
            (Kind::List, _) => Cursor::List(0..i64::try_from(ListRef::of(entry)?.len()).ok()?),
            (_, Some(Value::Stream(stream))) => Cursor::Stream {
                first: StreamId::MIN,
                last: stream.last_id(),
            },
            (_, Some(Value::Array(array))) => Cursor::Array(0..array.end()),
            _ => return None,
        };
        Some(Self {
            kind,
            cursor: Some(cursor),
            members_left: ZsetRef::of(entry).map(|zset| zset.len()),
            copy: None,
        })
    }

    /// Lets the scan read a copy of the value of `entry`, unless that would take more than `bytes_max` of memory. The copy shares
    /// the cold pages. Call it before the first slice.
    ///
    /// # Cost
    /// O(N) in the part of the value that is in memory.
    pub fn copy_value(&mut self, entry: Entry<'_>, bytes_max: usize) {
        let value = object_in_memory(entry).filter(|value| value.estimated_memory() <= bytes_max);
        self.copy = value.map(|value| Box::new(value.duplicate()));
    }

    /// The copy that the scan reads, if it has one. The slices then add up to the value at the beginning, without any edits.
    #[must_use]
    pub fn copy(&self) -> Option<&Value> {
        self.copy.as_deref()
    }

    /// Frees the copy, in the background if it is large. No slice can be read afterwards.
    pub fn discard_copy(&mut self, keyspace: &Keyspace) {
        self.cursor = None;
        keyspace.common.discard(self.copy.take());
    }

    /// The type of the collection.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Whether the last slice has been read.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.cursor.is_none()
    }

    /// Whether the scan has read as many members as the sorted set had at first. If the set keeps growing at its low end, the scan
    /// then ends only if it is faster than the clients.
    #[must_use]
    pub const fn is_chasing(&self) -> bool {
        matches!(self.members_left, Some(0))
    }

    /// Reads on until the elements have a [size](Element::size) of at least `bytes`, a page is not available, or the collection ends.
    ///
    /// `entry` is the present record of the key, which must have the same [`Self::kind`] and not be cold as a whole. For a list,
    /// `positions` must have been the default when the scan began.
    pub fn read(
        &mut self,
        entry: Entry<'_>,
        positions: &ListPositions,
        bytes: usize,
        read_page: ReadPage<'_>,
    ) -> Slice {
        let Some(cursor) = self.cursor.take() else {
            return Slice::default();
        };
        let mut out = Collector {
            slice: Slice::default(),
            bytes_left: bytes,
            read_page,
        };

        let unchanged = ListPositions::default();
        let (value, positions) = match self.copy.as_deref() {
            Some(copy) => (Some(copy), &unchanged),
            None => (object_in_memory(entry), positions),
        };

        self.cursor = match (cursor, value) {
            (Cursor::Table { position, seed }, Some(Value::Hash(table) | Value::Set(table))) => {
                // A table can come back from the cold store with another hasher, and then has another order.
                let position = if seed == table.seed() { position } else { 0 };
                let seed = table.seed();
                let next = out.read_table(table, position, entry.now_ms());
                next.map(|position| Cursor::Table { position, seed })
            }
            (Cursor::SortedSet(bound), Some(Value::Zset(zset))) => {
                let pieces = zset.pieces_below(bound.clone());
                let pieces = pieces.map(|(piece, bound)| (piece, bound.map(Some)));
                let next = out.read_pieces(bound, pieces, |member| {
                    Some(scored(member.name, member.score))
                });
                next.map(Cursor::SortedSet)
            }
            (Cursor::List(range), Some(Value::List(list))) => out
                .read_list(ListRef::Large(list), range, positions)
                .map(Cursor::List),
            (Cursor::List(range), _) => ListRef::of(entry)
                .and_then(|list| out.read_list(list, range, positions))
                .map(Cursor::List),
            (Cursor::Stream { first, last }, Some(Value::Stream(stream))) => {
                let next = out.read_stream(stream, first, last);
                next.map(|first| Cursor::Stream { first, last })
            }
            (Cursor::Array(range), Some(Value::Array(array))) => {
                out.read_array(array, range).map(Cursor::Array)
            }
            _ => {
                out.slice.elements = elements_in_record(entry);
                None
            }
        };

        if let Some(left) = &mut self.members_left {
            *left = left.saturating_sub(out.slice.elements.len());
        }
        out.slice
    }
}

/// Fills a slice. Its `read_` methods return where the next slice begins, or `None` at the end.
struct Collector<'p> {
    slice: Slice,
    bytes_left: usize,
    read_page: ReadPage<'p>,
}

impl Collector<'_> {
    fn add(&mut self, element: Element) {
        self.bytes_left = self.bytes_left.saturating_sub(element.size());
        self.slice.elements.push(element);
    }

    /// Each of `pieces` comes with the place after it, if there is one. `convert` returns `None` for an element to skip.
    fn read_pieces<P>(
        &mut self,
        mut place: P,
        mut pieces: impl Iterator<Item = (Piece, Option<P>)>,
        mut convert: impl FnMut(pieces::Element<'_>) -> Option<Element>,
    ) -> Option<P> {
        while self.bytes_left > 0 {
            let (piece, next) = pieces.next()?;
            let page_bytes;
            let bytes = match &piece.content {
                Content::Hot(bytes) => &**bytes,
                Content::Cold(page) => {
                    let Some(read) = (self.read_page)(page) else {
                        let later = pieces.take(LOOKAHEAD);
                        let wanted = &mut self.slice.wanted_pages;
                        wanted.push(page.clone());
                        wanted.extend(later.filter_map(|(piece, _)| piece.page().cloned()));
                        break;
                    };
                    page_bytes = read;
                    &page_bytes
                }
            };

            piece.visit(bytes, &mut |element| match convert(element) {
                Some(element) => self.add(element),
                // Skipping takes time too.
                None => self.bytes_left = self.bytes_left.saturating_sub(Element::SIZE_MIN),
            });
            place = next?;
        }
        Some(place)
    }

    fn read_table(&mut self, table: &Table, position: u64, now_ms: u64) -> Option<u64> {
        self.read_pieces(position, table.pieces(position), |field| {
            let mut element = text_element(field.name, Item::Bytes(field.value));
            element.expire_time = table.expire_time(&element.id);
            let is_live = element.expire_time.is_none_or(|at| at > now_ms);
            is_live.then_some(element)
        })
    }

    fn read_list(
        &mut self,
        list: ListRef<'_>,
        range: Range<i64>,
        positions: &ListPositions,
    ) -> Option<Range<i64>> {
        let [first, end] = [range.start, range.end].map(|at| positions.count_below(at, list.len()));
        let mut index = first;
        let mut convert = |value: Item<'_>| {
            let position = positions.position_of(index);
            index += 1;
            text_element(Item::Int(position), value)
        };

        let ListRef::Large(list) = list else {
            list.range(first..end, |value| self.add(convert(value)));
            return None;
        };
        let pieces = list.pieces(first..end).scan(first, |next, piece| {
            *next += piece.len();
            Some((piece, (*next < end).then_some(*next)))
        });
        let next = self.read_pieces(first, pieces, |element| Some(convert(element.name)))?;
        Some(positions.position_of(next)..range.end)
    }

    fn read_stream(
        &mut self,
        stream: &Stream,
        mut first: StreamId,
        last: StreamId,
    ) -> Option<StreamId> {
        while self.bytes_left > 0 {
            let mut elements = Vec::new();
            let node_end = stream.visit_node(first, self.read_page, &mut |entry| {
                let fields = ElementValue::Fields(entry.texts().map(<[u8]>::to_vec).collect());
                elements.push(Element::new(entry.id.text().as_bytes(), fields));
            });
            let Some(node_end) = node_end else {
                self.slice.wanted_pages = stream.cold_pages_from(first, LOOKAHEAD);
                break;
            };

            elements.into_iter().for_each(|element| self.add(element));
            first = node_end.next().filter(|next| *next <= last)?;
        }
        Some(first)
    }

    fn read_array(&mut self, array: &Array, range: Range<u64>) -> Option<Range<u64>> {
        for (index, text) in array.range(range.start, range.end.checked_sub(1)?) {
            if self.bytes_left == 0 {
                return Some(index..range.end);
            }
            let value = ElementValue::Text(text.as_bytes().to_vec());
            self.add(Element::new(Digits::of_u64(index).as_bytes(), value));
        }
        None
    }
}

/// All elements of a hash, a set or a sorted set that is small enough for its record.
fn elements_in_record(entry: Entry<'_>) -> Vec<Element> {
    let mut elements = Vec::new();
    if is_expiring_tag(entry.tag()) {
        expiring::each(entry, Expired::Skipped, |name, value, at| {
            elements.push(Element {
                expire_time: (at > 0).then_some(at),
                ..text_element(name, value)
            });
        });
    } else if let Some(hash) = HashRef::of(entry) {
        hash.for_each(|field, value| elements.push(text_element(field, value)));
    } else if let Some(set) = SetRef::of(entry) {
        set.visit(|member| {
            elements.push(text_element(member, Item::Bytes(b"")));
            true
        });
    } else if let Some(zset) = ZsetRef::of(entry) {
        zset.range(0..zset.len(), Direction::Descending, |member, score| {
            elements.push(scored(member, score));
        });
    }
    elements
}

fn text_element(id: Item<'_>, value: Item<'_>) -> Element {
    let value = ElementValue::Text(with_text(value, <[u8]>::to_vec));
    with_text(id, |id| Element::new(id, value))
}

fn scored(member: Item<'_>, score: f64) -> Element {
    text_element(member, Item::Bytes(DoubleText::of(score).as_bytes()))
}
