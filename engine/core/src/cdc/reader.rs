//! Reads values for records: a small value at once, and a large one as a series of elements.
//!
//! Collections are read through the commands that would rebuild them, which work for every encoding and for cold pages.

use super::envelope::{Header, Records, Subject};
use crate::tiering::ColdPageReader;
use bytes::Bytes;
use dovetail_base::number::Digits;
use dovetail_dataset::keyspace::cold::{FrozenValue, paged_value};
use dovetail_dataset::keyspace::journal::{Element, ElementValue, ValueCopy};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump;
use dovetail_dataset::value::rebuild::{
    AddCommand, Arg, CommandSink, ExpireTimeCommand, commands_from,
};
use dovetail_dataset::value::stream::StreamId;
use dovetail_dataset::value::string::StringRef;
use dovetail_dataset::value::write_position::{PartStart, StreamPart};
use dovetail_dataset::value::{Item, Kind, kind_of, module, object_in_memory, with_text};
use dovetail_seam::value_type::Page;
use std::collections::BTreeMap;

/// One step reads about this many bytes of a collection.
const STEP_BYTES: usize = 16 << 10;
/// One step reads at most this many bytes of a string.
const CHUNK_BYTES: usize = 128 << 10;
/// The size of a collection counts this many bytes for each element, in addition to its id and value.
const ELEMENT_BYTES: usize = 4;

/// Adds one record with the whole value of `entry`, which must be hot. Returns false if the value is too large for that.
pub(super) fn add_whole(out: &mut Records, subject: Subject<'_>, entry: Entry<'_>) -> bool {
    let header = Header::of(entry);
    if let Some(text) = StringRef::of(entry) {
        return out.add_text(subject, header, text.as_bytes());
    }
    if paged_value(entry).is_some() {
        return false;
    }

    let kind = kind_of(entry);
    if kind == Kind::Module {
        let memory = object_in_memory(entry).map_or(0, |value| value.estimated_memory());
        return memory <= out.room(subject)
            && out.add_text(subject, header, &text_of_module(entry));
    }

    let mut cursor = Cursor::new(kind);
    let mut elements = cursor.read(entry, None, out.max_whole + 1);
    if cursor.next.is_some() || size_of_all(&elements) > out.max_whole {
        return false;
    }
    // The order in memory differs between servers, but equal values need equal fingerprints.
    if matches!(kind, Kind::Hash | Kind::Set) {
        elements.sort_unstable_by(|one, other| one.id.cmp(&other.id));
    }
    out.add_collection(subject, header, &elements)
}

fn text_of_module(entry: Entry<'_>) -> Vec<u8> {
    module::with_value(entry, |value| value.to_text())
        .unwrap_or_else(|| dump(entry, Compression::Off))
}

fn size_of_all(elements: &[Element]) -> usize {
    elements
        .iter()
        .map(|element| element.bytes() + ELEMENT_BYTES)
        .sum()
}

/// How a [`Reader`] treats a collection in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// It reads the original, which must not change meanwhile.
    InPlace,
    /// It makes a copy first, while all clients wait.
    Copy,
}

/// The result of a step of a [`Reader`].
#[derive(Debug)]
pub(super) enum Read {
    More(Vec<Element>),
    Last(Vec<Element>),
    /// The cold store cannot read a page.
    Failed,
}

/// Reads a large value in steps.
#[derive(Debug)]
pub(super) enum Reader {
    /// A string, or the text of a module value. Its elements are chunks, and their ids are byte offsets.
    Text {
        text: Bytes,
        offset: usize,
    },
    InPlace(Cursor),
    Copy(Cursor, Box<ValueCopy>),
    Paged(Cursor, Box<FrozenValue>, ColdPageReader),
}

impl Reader {
    /// Begins to read `entry`. Only a collection can have cold pages.
    pub(super) fn new(keyspace: &Keyspace, entry: Entry<'_>, access: Access) -> Self {
        let kind = kind_of(entry);
        let text = match kind {
            Kind::Module => Some(text_of_module(entry).into()),
            _ => StringRef::of(entry).map(|text| text.to_bytes()),
        };
        if let Some(text) = text {
            return Self::Text { text, offset: 0 };
        }

        let cursor = Cursor::new(kind);
        if let Some(tier) = keyspace.tier()
            && let Some(frozen) = FrozenValue::of(tier, entry)
        {
            return Self::Paged(cursor, Box::new(frozen), ColdPageReader::new(tier));
        }
        if access == Access::Copy
            && let Some(copy) = ValueCopy::of(keyspace, entry)
        {
            return Self::Copy(cursor, Box::new(copy));
        }
        Self::InPlace(cursor)
    }

    /// Starts to read the next cold pages. Returns whether [`Self::step`] can go on without waiting for the disk.
    pub(super) fn read_ahead(&mut self) -> bool {
        match self {
            Self::Paged(_, frozen, pages) => frozen.read_ahead(pages.read),
            _ => true,
        }
    }

    /// Whether the next step waits for the cold store, which wakes the event loop.
    pub(super) fn is_awaited(&self) -> bool {
        matches!(self, Self::Paged(_, frozen, pages) if frozen.awaited(pages.read).is_some())
    }

    /// Reads the next elements. `original` is the present record of the key, and `room` the bytes that a record can take.
    pub(super) fn step(&mut self, original: Option<Entry<'_>>, room: usize) -> Read {
        let (elements, is_last) = match self {
            Self::Text { text, offset } => {
                let chunk = next_chunk(&text[*offset..], CHUNK_BYTES.min(room / 3));
                let id = Digits::of_u64(*offset as u64);
                *offset += chunk.len();
                let element = Element::new(id.as_bytes(), ElementValue::Text(chunk.to_vec()));
                (vec![element], *offset == text.len())
            }
            Self::InPlace(cursor) => {
                let Some(entry) = original else {
                    return Read::Failed;
                };
                (cursor.read(entry, None, STEP_BYTES), cursor.next.is_none())
            }
            Self::Copy(cursor, copy) => (
                cursor.read(copy.entry(), None, STEP_BYTES),
                cursor.next.is_none(),
            ),
            Self::Paged(cursor, frozen, pages) => {
                let elements = cursor.read(frozen.entry(), Some(&mut *pages), STEP_BYTES);
                if pages.outcome(b"").is_err() {
                    return Read::Failed;
                }
                (elements, cursor.next.is_none())
            }
        };

        if is_last {
            Read::Last(elements)
        } else {
            Read::More(elements)
        }
    }

    /// The bytes of memory that the reader holds.
    pub(super) fn memory(&self) -> usize {
        match self {
            Self::Text { text, .. } if text.is_unique() => text.len(),
            Self::Text { .. } | Self::InPlace(_) => 0,
            Self::Copy(_, copy) => copy.memory(),
            Self::Paged(_, frozen, _) => frozen.memory(),
        }
    }
}

/// The first `most` bytes of `rest`, or a few less so that the chunk does not end inside a UTF-8 character.
fn next_chunk(rest: &[u8], most: usize) -> &[u8] {
    if rest.len() <= most {
        return rest;
    }
    let is_start = |end: &usize| rest[*end] & 0xc0 != 0x80;
    &rest[..(most - 3..=most).rfind(is_start).unwrap_or(most)]
}

/// A position in a collection.
#[derive(Debug)]
pub(super) struct Cursor {
    kind: Kind,
    /// `None` at the end.
    next: Option<PartStart>,
    /// The number of elements that were read.
    count: u64,
}

impl Cursor {
    fn new(kind: Kind) -> Self {
        let start = match kind {
            // Starting at the lowest possible id skips the consumer groups.
            Kind::Stream => PartStart::Stream(StreamPart::Entries(StreamId { ms: 0, seq: 1 })),
            _ => PartStart::BEGINNING,
        };
        Self {
            kind,
            next: Some(start),
            count: 0,
        }
    }

    /// Reads on until it has at least `bytes`, or the collection ends.
    fn read(
        &mut self,
        entry: Entry<'_>,
        pages: Option<&mut ColdPageReader>,
        bytes: usize,
    ) -> Vec<Element> {
        let mut collector = Collector {
            kind: self.kind,
            count: self.count,
            elements: Vec::new(),
            expire_times: BTreeMap::new(),
            pages,
        };
        let mut size = 0;
        while size < bytes
            && let Some(from) = self.next
        {
            let known = collector.elements.len();
            self.next = commands_from(entry, from, &mut collector);
            size += size_of_all(&collector.elements[known..]);
        }

        self.count = collector.count;
        for element in &mut collector.elements {
            element.expire_time = collector.expire_times.remove(&element.id);
        }
        collector.elements
    }
}

/// Picks the elements out of the commands that would rebuild a collection.
struct Collector<'p> {
    kind: Kind,
    count: u64,
    elements: Vec<Element>,
    expire_times: BTreeMap<Vec<u8>, u64>,
    pages: Option<&'p mut ColdPageReader>,
}

fn text_of(arg: &Arg<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    arg.with_text(b"", |bytes| text.extend_from_slice(bytes));
    text
}

impl Collector<'_> {
    fn add(&mut self, id: Vec<u8>, value: ElementValue) {
        self.count += 1;
        self.elements.push(Element {
            id,
            value,
            expire_time: None,
        });
    }
}

impl CommandSink for Collector<'_> {
    fn begin(&mut self, _command: AddCommand) {}

    fn element(&mut self, argv: &[Arg<'_>]) {
        let (id, value) = match (self.kind, argv) {
            (Kind::List, [value]) => (
                Digits::of_u64(self.count).as_bytes().to_vec(),
                text_of(value),
            ),
            (Kind::Set, [member]) => (text_of(member), Vec::new()),
            (Kind::SortedSet, [score, member]) => (text_of(member), text_of(score)),
            (_, [id, value]) => (text_of(id), text_of(value)),
            _ => unreachable!("an element has one or two arguments"),
        };
        self.add(id, ElementValue::Text(value));
    }

    fn command(&mut self, argv: &[Arg<'_>]) {
        // The other commands set counters and cursors. `XADD key MAXLEN 0` creates an empty stream.
        if let [Arg::Item(Item::Bytes(b"XADD")), _key, id, fields @ ..] = argv
            && !matches!(id, Arg::Item(Item::Bytes(b"MAXLEN")))
        {
            self.add(
                text_of(id),
                ElementValue::Fields(fields.iter().map(text_of).collect()),
            );
        }
    }

    fn expire_time(&mut self, _command: ExpireTimeCommand, at: u64, element: Item<'_>) {
        self.expire_times
            .insert(with_text(element, <[u8]>::to_vec), at);
    }

    fn restore(&mut self, _entry: Entry<'_>) {
        unreachable!("module values are read as text");
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.pages.as_mut()?.read(page)
    }
}
