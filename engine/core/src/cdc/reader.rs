//! Reads values for records: a small value at once, and a large one as a series of elements.

use super::envelope::{Header, Records, Subject};
use bytes::Bytes;
use dovetail_base::number::Digits;
use dovetail_dataset::keyspace::cold::{Tier, paged_value};
use dovetail_dataset::keyspace::journal::{Element, ElementValue, ListPositions, Scan};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump;
use dovetail_dataset::value::string::StringRef;
use dovetail_dataset::value::{Kind, Value, kind_of, module, object_in_memory};
use dovetail_seam::cold::ColdResult;
use dovetail_seam::value_type::Page;
use std::rc::Rc;

/// One step reads about this many bytes of a collection.
pub(super) const STEP_BYTES: usize = 16 << 10;
/// One step reads at most this many bytes of a string.
const CHUNK_BYTES: usize = 128 << 10;

/// Adds one record with the whole value of `entry`, which must be hot. Returns false if the value is too large for that.
pub(super) fn add_whole(out: &mut Records, subject: Subject<'_>, entry: Entry<'_>) -> bool {
    let header = Header::of(entry);
    if paged_value(entry).is_some() {
        return false;
    }
    if let Some(text) = StringRef::of(entry) {
        return out.add_text(subject, header, text.as_bytes());
    }

    let Some(mut scan) = Scan::of(entry) else {
        let memory = object_in_memory(entry).map_or(0, |value| value.estimated_memory());
        return memory <= out.room(subject)
            && out.add_text(subject, header, &text_of_module(entry));
    };
    let positions = ListPositions::default();
    let slice = scan.read(entry, &positions, out.max_whole + 1, &mut |_| None);
    let mut elements = slice.elements;
    if !scan.is_done() || elements.iter().map(Element::size).sum::<usize>() > out.max_whole {
        return false;
    }

    match scan.kind() {
        // The order in memory differs between servers, but equal values need equal fingerprints.
        Kind::Hash | Kind::Set => elements.sort_by(|one, other| one.id.cmp(&other.id)),
        Kind::SortedSet => elements.reverse(),
        _ => {}
    }
    out.add_collection(subject, header, &elements)
}

fn text_of_module(entry: Entry<'_>) -> Vec<u8> {
    module::with_value(entry, |value| value.to_text())
        .unwrap_or_else(|| dump(entry, Compression::Off))
}

/// Reads a string, or the text of a module value, as it was at the start. Its elements are chunks, and their ids are byte offsets.
#[derive(Debug)]
pub(super) struct TextReader {
    text: Bytes,
    offset: usize,
}

impl TextReader {
    /// Begins to read `entry`, which must be hot and must not be a collection.
    pub(super) fn new(entry: Entry<'_>) -> Self {
        let text = match StringRef::of(entry) {
            Some(text) => text.to_bytes(),
            None => text_of_module(entry).into(),
        };
        Self { text, offset: 0 }
    }

    /// Reads the next chunk. `room` is the number of bytes that a record can take.
    pub(super) fn step(&mut self, room: usize) -> Element {
        // A quote is escaped twice, and then takes four bytes.
        let chunk = next_chunk(&self.text[self.offset..], CHUNK_BYTES.min(room / 5));
        let id = Digits::of_u64(self.offset as u64);
        self.offset += chunk.len();
        Element::new(id.as_bytes(), ElementValue::Text(chunk.to_vec()))
    }

    pub(super) fn is_done(&self) -> bool {
        self.offset == self.text.len()
    }

    /// The bytes of memory that the reader does not share with the dataset.
    pub(super) fn memory(&self) -> usize {
        if self.text.is_unique() {
            self.text.len()
        } else {
            0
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

/// Reads a collection while it changes. Its cold pages are read in the background, and stay cold.
#[derive(Debug)]
pub(super) struct CollectionReader {
    scan: Scan,
    tier: Option<Rc<Tier>>,
    /// The pages whose reads the last step has started.
    requested: Vec<Page>,
}

impl CollectionReader {
    /// Begins to read `entry`, which must not be cold as a whole. `None` unless it is a collection.
    pub(super) fn of(keyspace: &Keyspace, entry: Entry<'_>) -> Option<Self> {
        Some(Self {
            scan: Scan::of(entry)?,
            tier: keyspace.tier().map(Rc::clone),
            requested: Vec::new(),
        })
    }

    /// Reads a copy of `entry` instead of the live value, unless that takes more than `bytes_max`. Call it before the first step.
    pub(super) fn copy_value(&mut self, entry: Entry<'_>, bytes_max: usize) {
        self.scan.copy_value(entry, bytes_max);
    }

    pub(super) fn has_copy(&self) -> bool {
        self.scan.copy().is_some()
    }

    /// The bytes of memory that the copy takes.
    pub(super) fn memory(&self) -> usize {
        self.scan.copy().map_or(0, Value::estimated_memory)
    }

    /// Ends the reading, and frees the copy without holding up clients.
    pub(super) fn close(&mut self, keyspace: &Keyspace) {
        self.scan.discard_copy(keyspace);
    }

    /// Whether `entry` still has the type of the value that is being read.
    pub(super) fn can_read(&self, entry: Entry<'_>) -> bool {
        kind_of(entry) == self.scan.kind()
    }

    /// Reads the next elements of `entry`, the present record of the key. There can be none, for example at a cold page.
    ///
    /// # Errors
    /// When the cold store cannot read a page.
    pub(super) fn step(
        &mut self,
        entry: Entry<'_>,
        positions: &ListPositions,
    ) -> ColdResult<Vec<Element>> {
        // The page that was awaited can be missing, for example because its read has failed or a client has taken it. Only a
        // blocking read then makes sure that the scan goes on.
        let mut is_overdue = !self.requested.is_empty();
        let mut failure = None;
        let slice = self.scan.read(entry, positions, STEP_BYTES, &mut |page| {
            let tier = self.tier.as_ref()?;
            if !std::mem::take(&mut is_overdue) && !tier.is_page_cached(page) {
                return None;
            }
            let read = tier.read_page(page);
            read.map_err(|error| failure = Some(error)).ok()
        });
        if let Some(error) = failure {
            return Err(error);
        }

        self.requested = slice.wanted_pages;
        if let Some(tier) = &self.tier {
            for page in &self.requested {
                tier.prefetch_page(page);
            }
        }
        Ok(slice.elements)
    }

    pub(super) const fn is_done(&self) -> bool {
        self.scan.is_done()
    }

    pub(super) const fn is_chasing(&self) -> bool {
        self.scan.is_chasing()
    }

    /// Whether the next step waits for the cold store, which wakes the event loop.
    pub(super) fn is_awaited(&self) -> bool {
        let mut pages = self.requested.iter();
        self.tier
            .as_ref()
            .is_some_and(|tier| pages.any(|page| tier.running_read(page).is_some()))
    }
}
