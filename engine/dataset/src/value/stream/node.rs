//! A node: consecutive entries of a stream (by default up to a hundred), packed into one piece of memory.
//!
//! Format; numbers and texts are encoded as in `number`:
//! ```text
//! [begin, 4 B]
//! [fields]  [name] per field                       the names of its first entry, which many share
//! [length] per field                               the lengths of their values, which many entries share
//! per entry:
//!   [head]  [ms]  [seq]                            how far the id is from the one before it
//!   [length] per field                             unless the entry has the shared lengths
//!   the values, one after the other
//! per entry with other names:
//!   [head]  [ms]  [seq]  [fields]
//!   ([length of the name]  [length of the value]) per field
//!   the names and values, one after the other
//! ```
//! `begin` is where the first entry that exists begins. [`Node::first`] is its id, so entries can be removed
//! from the front without changing the ones after them. An entry in the middle is replaced by a tombstone: an entry
//! without fields that is marked as deleted, and keeps only the id on which the next one builds.
//! Entries before `begin` are overwritten with zeros, because a node goes to the cold store as it is. So are the
//! shared names once no entry has them.
//!
//! Redis stores a node as a listpack, and starts the next one when this listpack is full. Trimming removes
//! whole nodes, so clients see where a node ends. [`Node`] therefore counts the bytes of that listpack,
//! and nodes are never merged.

pub(super) mod listpack;

use super::StreamId;
use super::measured::Measured;
use super::number::{self, push, push_text, take, take_text, text_len};
use crate::value::{CompressedNode, NodeCodec, item_of};
use dovetail_memory::listpack::{Encoded, Item};
use dovetail_memory::{Mover, heap_bytes};
use std::borrow::Cow;
use std::ops::{Deref, DerefMut, Range};

/// The size of the field at the start of a node that holds the offset of its first entry.
const BEGIN_BYTES: usize = 4;
/// A flag in an entry's header byte: the entry was deleted.
const DELETED: u8 = 1;
/// A flag in an entry's header byte: the entry stores its own field names instead of sharing the node's.
const OWN_NAMES: u8 = 2;
/// A flag in an entry's header byte: the entry shares the node's field names, but stores its own value lengths.
const OWN_LENGTHS: u8 = 1 << 4;
/// The bits of an entry's header byte that say how its id is encoded relative to the previous id.
const STEP: u8 = 3 << 2;
/// The id has the same millisecond as the one before, and the next sequence number.
const STEP_SEQ: u8 = 0;
/// The id has a later millisecond than the previous id, and sequence number 0. The difference in milliseconds is in
/// the upper bits of the entry's header byte, or follows that byte if these bits are 0.
const STEP_MS: u8 = 1 << 2;
/// The shift of the bits in an entry's header byte that hold the milliseconds since the previous id.
const MS_SHIFT: u32 = 5;
/// The id has the same millisecond as the previous id. The difference of the sequence numbers follows the header.
const STEP_FAR_SEQ: u8 = 2 << 2;
/// The id has a later millisecond. The difference in milliseconds follows the header, then the sequence number.
const STEP_BOTH: u8 = 3 << 2;
/// Bytes of an empty listpack in a snapshot.
const LISTPACK_BYTES: usize = 7;

/// The limits of a node. When one is reached, the next entry starts a new node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of bytes of a node (`stream-node-max-bytes`); 0 is no limit.
    pub bytes: u64,
    /// The maximum number of entries of a node, deleted ones included (`stream-node-max-entries`); 0 is no limit.
    pub entries: u64,
    /// The backend that compresses a node when it is full (`value-compression`).
    pub codec: Option<NodeCodec>,
}

/// The bytes of a node. Code that reads or changes entries uses them as a slice, which panics if they are compressed.
#[derive(Clone, Debug)]
enum Data {
    Plain(Box<[u8]>),
    /// It is boxed, so that it makes the other nodes no larger.
    Compressed(Box<CompressedNode>),
}

impl Data {
    /// Takes the uncompressed bytes out, to change their length.
    #[inline]
    fn take(&mut self) -> Vec<u8> {
        match std::mem::take(self) {
            Self::Plain(bytes) => bytes.into_vec(),
            Self::Compressed(bytes) => bytes.decompress(),
        }
    }
}

impl Default for Data {
    fn default() -> Self {
        Self::Plain(Box::default())
    }
}

impl Deref for Data {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Plain(bytes) => bytes,
            Self::Compressed(_) => unreachable!("a compressed node is read through a copy"),
        }
    }
}

impl DerefMut for Data {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Plain(bytes) => bytes,
            Self::Compressed(_) => unreachable!("a node is decompressed before it changes"),
        }
    }
}

/// A run of consecutive stream entries, packed into one allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    /// The id of the first entry that has not been deleted.
    pub(super) first: StreamId,
    data: Data,
    /// The size that this node would have as a listpack in Redis, without its two entry counts.
    listpack_bytes: u32,
    /// The number of entries that have not been deleted.
    live: u16,
    /// The number of entries that were removed, but still count towards the node's limit.
    deleted: u16,
}

impl Measured for Node {
    fn owned_memory(&self) -> usize {
        self.memory()
    }
}

impl Node {
    /// The number of entries.
    pub(super) fn len(&self) -> u64 {
        self.live.into()
    }

    /// Whether the node has no entries. The stream drops such a node.
    pub(super) fn is_empty(&self) -> bool {
        self.live == 0
    }

    /// Whether the entries are only in the cold store. Reading them panics then.
    #[inline]
    pub(super) fn is_cold(&self) -> bool {
        matches!(&self.data, Data::Plain(bytes) if bytes.is_empty()) && self.live > 0
    }

    /// The bytes of the node's page.
    pub(super) fn data(&self) -> Cow<'_, [u8]> {
        match &self.data {
            Data::Plain(bytes) => Cow::Borrowed(bytes),
            Data::Compressed(bytes) => Cow::Owned(bytes.decompress()),
        }
    }

    /// Frees the bytes of the page, or gives them back.
    pub(super) fn replace_data(&mut self, data: Box<[u8]>) {
        self.data = Data::Plain(data);
    }

    pub(super) fn memory(&self) -> usize {
        match &self.data {
            Data::Plain(bytes) if bytes.is_empty() => 0,
            Data::Plain(bytes) => heap_bytes(bytes.len()),
            Data::Compressed(bytes) => heap_bytes(size_of::<CompressedNode>()) + bytes.memory(),
        }
    }

    #[inline]
    pub(super) fn compressed(&self) -> Option<&CompressedNode> {
        match &self.data {
            Data::Plain(_) => None,
            Data::Compressed(bytes) => Some(bytes),
        }
    }

    /// The backend that has compressed this node.
    #[inline]
    pub(super) fn codec(&self) -> Option<NodeCodec> {
        self.compressed().map(CompressedNode::codec)
    }

    /// Compresses the node with `codec` if that saves enough. Otherwise it is uncompressed afterwards.
    #[inline]
    pub(super) fn convert(&mut self, codec: Option<NodeCodec>) {
        if self.codec() == codec {
            return;
        }
        let plain = self.data.take();
        self.data = match codec.and_then(|codec| codec.compress(&plain)) {
            Some(bytes) => Data::Compressed(Box::new(bytes)),
            None => Data::Plain(plain.into()),
        };
    }

    #[inline]
    fn decompress(&mut self) {
        self.convert(None);
    }

    /// This node, or an uncompressed copy of it, whose entries can be read.
    #[inline]
    pub(super) fn readable(&self) -> Cow<'_, Self> {
        match &self.data {
            Data::Plain(_) => Cow::Borrowed(self),
            Data::Compressed(bytes) => Cow::Owned(Self {
                data: Data::Plain(bytes.decompress().into()),
                ..*self
            }),
        }
    }

    /// Whether the entry with the fields and values in `texts` fits into this node. If not, a new node is needed.
    pub(super) fn has_room<'w>(
        &self,
        texts: impl Iterator<Item = &'w [u8]>,
        limits: Limits,
    ) -> bool {
        let entries = u64::from(self.live) + u64::from(self.deleted);
        let most = match limits.entries {
            0 => u64::from(u16::MAX),
            most => most.min(u16::MAX.into()),
        };
        if entries >= most {
            return false;
        }
        let counts = [self.live, self.deleted].map(|count| item_bytes(Item::Int(count.into())));
        let bytes = self.listpack_bytes as usize + counts[0] + counts[1];
        let added: usize = texts.map(<[u8]>::len).sum();
        let bytes = (bytes + added) as u64;
        bytes < u64::from(u32::MAX / 2) && (limits.bytes == 0 || bytes < limits.bytes)
    }

    /// Adds an entry with the id `id` after the last one, which has the id `last`. `texts` are the names and
    /// values of its fields.
    pub(super) fn append<'w>(
        &mut self,
        last: StreamId,
        id: StreamId,
        texts: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    ) {
        debug_assert!(texts.len().is_multiple_of(2), "a field has no value");
        if self.data.is_empty() {
            self.start(texts.clone());
        }
        let is_first = self.live == 0;
        if is_first {
            self.first = id;
        }

        // The entry omits the names, and even the value lengths, if they equal the node's shared
        // ones.
        let shared = self.shared_with(texts.clone());
        let step = if is_first {
            IdStep::NONE
        } else {
            IdStep::between(last, id)
        };
        let fields = texts.len() as u64 / 2;
        let values = values_in(texts.clone());

        let mut data = self.data.take();
        // Reserve the exact size, because many streams have only one entry. The allocator extends most blocks in
        // place.
        let begin = |data: &mut Vec<u8>, flags: u8, bytes: usize| {
            data.reserve_exact(step.len() + bytes);
            step.write(flags, data);
        };
        match shared {
            Shared::NamesAndLengths => {
                begin(&mut data, 0, text_bytes(values.clone()));
                values.for_each(|value| data.extend_from_slice(value));
            }
            Shared::Names => {
                let bytes = length_bytes(values.clone()) + text_bytes(values.clone());
                begin(&mut data, OWN_LENGTHS, bytes);
                push_texts(&mut data, values);
            }
            Shared::Nothing => {
                let lengths = number::len(fields) + length_bytes(texts.clone());
                begin(&mut data, OWN_NAMES, lengths + text_bytes(texts.clone()));
                push(&mut data, fields);
                push_texts(&mut data, texts.clone());
            }
        }

        self.data = Data::Plain(data.into());
        self.live += 1;
        self.count_listpack_bytes(id, texts, shared != Shared::Nothing);
    }

    /// Initialises an empty node. The names and the value lengths in `strings` become the ones that its entries can
    /// share.
    fn start<'w>(&mut self, strings: impl ExactSizeIterator<Item = &'w [u8]> + Clone) {
        let fields = strings.len() as u64 / 2;
        let names = EveryOther(strings.clone());
        let values = values_in(strings);
        let texts: usize = names.clone().map(text_len).sum();
        let bytes = BEGIN_BYTES + number::len(fields) + texts + length_bytes(values.clone());

        let mut data = Vec::with_capacity(bytes);
        data.extend_from_slice(&offset(bytes).to_le_bytes());
        push(&mut data, fields);
        names.clone().for_each(|name| push_text(&mut data, name));
        values.for_each(|value| push(&mut data, value.len() as u64));
        debug_assert_eq!(
            data.len(),
            bytes,
            "the first entry begins after the shared parts"
        );

        // Track the size that the node would have as a listpack of Redis: it decides where nodes
        // end.
        let listpack_names: usize = names.map(|name| item_bytes(item_of(name))).sum();
        let counts = item_bytes(int(fields)) + item_bytes(Item::Int(0));
        *self = Self {
            first: StreamId::MIN,
            data: Data::Plain(data.into()),
            listpack_bytes: offset(LISTPACK_BYTES + counts + listpack_names),
            live: 0,
            deleted: 0,
        };
    }

    /// Adds to `listpack_bytes` the size that this entry would have in a Redis listpack.
    fn count_listpack_bytes<'w>(
        &mut self,
        id: StreamId,
        texts: impl ExactSizeIterator<Item = &'w [u8]>,
        has_shared_names: bool,
    ) {
        let fields = texts.len() as u64 / 2;
        // Besides its texts, an entry has flags, two numbers for its id, and (unless it shares the
        // names) its field count. It ends with the number of these `elements`.
        let text_item_bytes = |text| item_bytes(item_of(text));
        let (count, texts, elements): (usize, usize, u64) = if has_shared_names {
            (0, values_in(texts).map(text_item_bytes).sum(), fields + 3)
        } else {
            let texts = texts.map(text_item_bytes).sum();
            (item_bytes(int(fields)), texts, 2 * fields + 4)
        };

        let flags = item_bytes(Item::Int(0));
        let id = item_bytes(int(id.ms.wrapping_sub(self.first.ms)))
            + item_bytes(int(id.seq.wrapping_sub(self.first.seq)));
        let bytes = flags + id + count + texts + item_bytes(int(elements));
        self.listpack_bytes = self.listpack_bytes.saturating_add(offset(bytes));
    }

    /// Compares the field names and value lengths in `texts` with those that the node stores once for its entries.
    fn shared_with<'w>(&self, texts: impl ExactSizeIterator<Item = &'w [u8]> + Clone) -> Shared {
        let mut shared = &self.data[BEGIN_BYTES..];
        if take(&mut shared) != texts.len() as u64 / 2 {
            return Shared::Nothing;
        }
        let mut names = EveryOther(texts.clone());
        if !names.all(|name| take_text(&mut shared) == name) {
            return Shared::Nothing;
        }
        let mut values = values_in(texts);
        if values.all(|value| take(&mut shared) == value.len() as u64) {
            Shared::NamesAndLengths
        } else {
            Shared::Names
        }
    }

    /// The offset of the first entry that was not deleted.
    fn begin(&self) -> usize {
        let mut begin = [0; BEGIN_BYTES];
        begin.copy_from_slice(&self.data[..BEGIN_BYTES]);
        u32::from_le_bytes(begin) as usize
    }

    /// The field names that the entries of this node can share: those of its first entry.
    pub(super) fn shared_names(&self) -> Vec<&[u8]> {
        let mut rest = &self.data[BEGIN_BYTES..];
        (0..take(&mut rest)).map(|_| take_text(&mut rest)).collect()
    }

    /// All entries in order, deleted ones included.
    #[inline]
    pub(super) fn stored(&self) -> StoredEntries<'_> {
        if self.is_empty() {
            return StoredEntries::default();
        }

        let mut names = &self.data[BEGIN_BYTES..];
        let fields = take(&mut names);
        let mut lengths = names;
        for _ in 0..fields {
            take_text(&mut lengths);
        }

        StoredEntries {
            fields,
            names,
            lengths,
            value_bytes: sum_of_lengths(&mut &*lengths, fields),
            end: self.data.len(),
            rest: &self.data[self.begin()..],
            id: StreamId::MIN,
            first: Some(self.first),
        }
    }

    #[inline]
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let stored = self.stored();
        let live = stored.filter(|stored| !stored.is_deleted);
        live.map(|stored| stored.entry)
    }

    /// The entries with ids from `from` to `to`, both included, highest first.
    pub(super) fn entries_back(
        &self,
        from: StreamId,
        to: StreamId,
    ) -> impl Iterator<Item = Entry<'_>> {
        // Entries can only be found from the front. Most callers want few of them, so note only where each one begins.
        let mut starts = Vec::with_capacity(self.live.into());
        for stored in self.stored() {
            let id = stored.entry.id;
            if id > to {
                break;
            }
            if id >= from && !stored.is_deleted {
                starts.push((id, stored.at));
            }
        }

        let mut reader = self.stored();
        starts.into_iter().rev().filter_map(move |(id, at)| {
            reader.first = Some(id);
            reader.rest = &self.data[at..];
            Some(reader.next()?.entry)
        })
    }

    /// Deletes an entry. Returns whether there was one. Like the other changes, it leaves the node uncompressed.
    pub(super) fn delete(&mut self, id: StreamId) -> bool {
        if id < self.first {
            return false;
        }
        self.decompress();
        let mut stored = self.stored();
        let Some(found) = stored.find(|stored| stored.entry.id >= id) else {
            return false;
        };
        if found.entry.id != id || found.is_deleted {
            return false;
        }

        let bytes = found.at..stored.end - stored.rest.len();
        if id == self.first {
            self.remove_front(1);
        } else {
            self.replace_by_tombstone(bytes);
            self.live -= 1;
            self.deleted = self.deleted.saturating_add(1);
            self.erase_unused_names();
        }
        true
    }

    /// Frees the fields of the entry that takes the bytes `entry`, and the unused bytes before the first entry.
    fn replace_by_tombstone(&mut self, entry: Range<usize>) {
        let head = self.data[entry.start];
        let mut fields = &self.data[entry.start + 1..entry.end];
        take_id(head, StreamId::MIN, &mut fields);
        let id = &self.data[entry.start + 1..entry.end - fields.len()];
        let no_fields = [0];

        let shared_end = self.shared_end();
        let parts: [&[u8]; _] = [
            &offset(shared_end).to_le_bytes(),
            &self.data[BEGIN_BYTES..shared_end],
            &self.data[self.begin()..entry.start],
            &[(head & !OWN_LENGTHS) | DELETED | OWN_NAMES],
            id,
            &no_fields,
            &self.data[entry.end..],
        ];
        self.replace_data(parts.concat().into());
    }

    /// Removes the first `count` entries. There must be that many.
    pub(super) fn remove_front(&mut self, count: u16) {
        debug_assert!(count <= self.live, "{count} of {} entries", self.live);
        self.decompress();
        self.live -= count;
        self.deleted = self.deleted.saturating_add(count);

        let mut stored = self.stored().filter(|stored| !stored.is_deleted);
        let Some(next) = stored.nth(count.into()) else {
            // The node is empty now, and the stream drops it.
            debug_assert_eq!(self.live, 0, "an entry was lost");
            return;
        };

        let first = next.entry.id;
        let begin = next.at;
        let are_names_used = next.entry.has_shared_names();
        let shared_end = self.shared_end();
        self.first = first;

        // Free the memory when half of it is unused, so that each byte is moved once on average.
        let begin = if begin - shared_end > (self.data.len() - shared_end) / 2 {
            let mut data = self.data.take();
            data.drain(shared_end..begin);
            self.data = Data::Plain(data.into());
            shared_end
        } else {
            let old_begin = self.begin();
            self.data[old_begin..begin].fill(0);
            begin
        };
        self.data[..BEGIN_BYTES].copy_from_slice(&offset(begin).to_le_bytes());

        if !are_names_used {
            self.erase_unused_names();
        }
    }

    /// Overwrites the shared names with zeros if only removed entries had them. A name can be as private as a value.
    fn erase_unused_names(&mut self) {
        if self.is_empty() {
            return;
        }
        let mut rest = &self.data[BEGIN_BYTES..];
        let fields = take(&mut rest);

        // Once the names are erased, a removal must not read all entries again.
        let mut names = rest;
        let is_erased = (0..fields).all(|_| take_text(&mut names).iter().all(|byte| *byte == 0));
        if is_erased || self.entries().any(|entry| entry.has_shared_names()) {
            return;
        }

        let mut end = self.data.len() - rest.len();
        for _ in 0..fields {
            let name = take_text(&mut &self.data[end..]);
            let len = name.len();
            end += text_len(name);
            self.data[end - len..end].fill(0);
        }
    }

    /// Cuts off the deleted entries that follow the last live one. Returns the id of the last live entry;
    /// [`StreamId::MIN`] if there is none.
    pub(super) fn forget_deleted_end(&mut self) -> StreamId {
        self.decompress();
        let mut last = StreamId::MIN;
        let mut end = None;
        for stored in self.stored() {
            if stored.is_deleted {
                end = end.or(Some(stored.at))
            } else {
                (last, end) = (stored.entry.id, None)
            }
        }
        if let Some(end) = end {
            let mut data = self.data.take();
            data.truncate(end);
            self.data = Data::Plain(data.into());
        }
        last
    }

    /// The offset at which the node's shared field names and value lengths end, and its entries begin.
    fn shared_end(&self) -> usize {
        let mut rest = &self.data[BEGIN_BYTES..];
        let fields = take(&mut rest);
        for _ in 0..fields {
            take_text(&mut rest);
        }
        sum_of_lengths(&mut rest, fields);
        self.data.len() - rest.len()
    }

    /// Appends this node to `out`, exactly as it is.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        self.pack_cold(out);
        push_text(out, &self.data());
    }

    /// Appends what this node keeps while it is cold.
    pub(super) fn pack_cold(&self, out: &mut Vec<u8>) {
        number::push_id(out, self.first);
        for count in [self.listpack_bytes, self.live.into(), self.deleted.into()] {
            push(out, count.into());
        }
    }

    /// Decodes what [`Self::pack`] has written at the beginning of `packed`, and advances past it.
    pub(super) fn unpack(packed: &mut &[u8]) -> Option<Self> {
        let mut node = Self::unpack_cold(packed)?;
        node.replace_data(number::try_take_text(packed)?.into());
        (!node.is_cold()).then_some(node)
    }

    /// The same for [`Self::pack_cold`].
    pub(super) fn unpack_cold(packed: &mut &[u8]) -> Option<Self> {
        Some(Self {
            first: number::take_id(packed)?,
            listpack_bytes: number::try_take(packed)?,
            live: number::try_take(packed)?,
            deleted: number::try_take(packed)?,
            data: Data::default(),
        })
    }

    /// Asserts that the entries are in order, from the first one to `last`, and that the counts are right.
    pub(super) fn check(&self, last: StreamId) {
        assert!(!self.is_empty(), "a node without entries is left");
        if self.is_cold() {
            return assert!(self.first <= last, "an entry after {last:?}");
        }
        if self.compressed().is_some() {
            return self.readable().check(last);
        }
        assert_eq!(
            self.entries().count() as u64,
            self.len(),
            "the number of entries of a node"
        );
        let first = self.entries().next().map(|entry| entry.id);
        assert_eq!(first, Some(self.first), "the first entry of a node");
        let stored = self.stored();
        let ids: Vec<StreamId> = stored.map(|stored| stored.entry.id).collect();
        assert!(ids.is_sorted_by(|a, b| a < b), "the order of {ids:?}");
        assert!(ids.last() <= Some(&last), "an entry after {last:?}");
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        match &mut self.data {
            Data::Plain(bytes) => mover.slice(bytes),
            Data::Compressed(node) => {
                mover.boxed(node);
                node.defragment(mover);
            }
        }
    }
}

/// `value` as a signed integer element of a listpack. A difference that has wrapped around becomes negative.
fn int(value: u64) -> Item<'static> {
    Item::Int(value.cast_signed())
}

#[inline]
fn item_bytes(item: Item<'_>) -> usize {
    Encoded::new(item).len()
}

/// Converts an offset or size inside a node to `u32`. [`Node::has_room`] limits the size of a node; a single larger
/// entry comes from a request, which has less than 4 GiB.
fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The data that an entry need not store because its node has it: field names and value lengths, names only, or
/// none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shared {
    NamesAndLengths,
    Names,
    Nothing,
}

/// The first, third, fifth and so on of some texts. `step_by` would cost several function calls for each field.
#[derive(Clone, Debug)]
struct EveryOther<I>(I);

impl<I: Iterator> Iterator for EveryOther<I> {
    type Item = I::Item;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let text = self.0.next()?;
        self.0.next();
        Some(text)
    }
}

/// The values among `texts`, in which names and values alternate.
#[inline(always)]
fn values_in<I: Iterator>(mut texts: I) -> EveryOther<I> {
    texts.next();
    EveryOther(texts)
}

fn text_bytes<'w>(texts: impl Iterator<Item = &'w [u8]>) -> usize {
    texts.map(<[u8]>::len).sum()
}

/// The number of bytes needed to encode the lengths of all `texts`.
fn length_bytes<'w>(texts: impl Iterator<Item = &'w [u8]>) -> usize {
    texts.map(|text| number::len(text.len() as u64)).sum()
}

/// Appends the lengths of all `texts`, and then the texts.
fn push_texts<'w>(out: &mut Vec<u8>, texts: impl Iterator<Item = &'w [u8]> + Clone) {
    for text in texts.clone() {
        push(out, text.len() as u64);
    }
    texts.for_each(|text| out.extend_from_slice(text));
}

/// Reads `count` encoded lengths from `bytes`, advances past them, and returns their sum.
#[inline]
fn sum_of_lengths(bytes: &mut &[u8], count: u64) -> usize {
    let sum: u64 = (0..count).map(|_| take(bytes)).sum();
    usize::try_from(sum).unwrap_or(usize::MAX)
}

/// The difference between an entry's id and the previous id, as a node encodes it.
#[derive(Clone, Copy, Debug)]
struct IdStep {
    head: u8,
    ms: Option<u64>,
    seq: Option<u64>,
}

impl IdStep {
    /// No difference. Used for the first entry of a node, whose id is stored in the node itself.
    const NONE: Self = Self {
        head: STEP_SEQ,
        ms: None,
        seq: None,
    };

    #[inline]
    fn between(last: StreamId, id: StreamId) -> Self {
        debug_assert!(last < id, "{id:?} is not above {last:?}");
        let ms = id.ms - last.ms;
        let (head, ms, seq) = match (ms, id.seq) {
            (0, seq) if seq == last.seq + 1 => (STEP_SEQ, None, None),
            (0, seq) => (STEP_FAR_SEQ, None, Some(seq - last.seq - 1)),
            (1..=7, 0) => (STEP_MS | ms.to_le_bytes()[0] << MS_SHIFT, None, None),
            (_, 0) => (STEP_MS, Some(ms), None),
            (_, seq) => (STEP_BOTH, Some(ms), Some(seq)),
        };
        Self { head, ms, seq }
    }

    /// Bytes that [`Self::write`] appends.
    fn len(self) -> usize {
        1 + self.ms.map_or(0, number::len) + self.seq.map_or(0, number::len)
    }

    #[inline]
    fn write(self, flags: u8, out: &mut Vec<u8>) {
        out.push(self.head | flags);
        if let Some(ms) = self.ms {
            push(out, ms);
        }
        if let Some(seq) = self.seq {
            push(out, seq);
        }
    }
}

/// Decodes an entry's id from `bytes` and advances past it. `last`: the id of the previous entry.
#[inline(always)]
fn take_id(head: u8, last: StreamId, bytes: &mut &[u8]) -> StreamId {
    let StreamId { ms, seq } = last;
    // Wrap instead of panicking: for the first entry of a node, the result is meaningless and is ignored.
    match head & STEP {
        STEP_SEQ => StreamId {
            ms,
            seq: seq.wrapping_add(1),
        },
        STEP_MS => {
            let distance = match head >> MS_SHIFT {
                0 => take(bytes),
                distance => distance.into(),
            };
            StreamId {
                ms: ms.wrapping_add(distance),
                seq: 0,
            }
        }
        STEP_FAR_SEQ => StreamId {
            ms,
            seq: seq.wrapping_add(take(bytes)).wrapping_add(1),
        },
        _ => StreamId {
            ms: ms.wrapping_add(take(bytes)),
            seq: take(bytes),
        },
    }
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The id.
    pub id: StreamId,
    fields: u64,
    /// The field names shared within the node; `None` if the entry has its own names in `texts`.
    names: Option<&'a [u8]>,
    /// The encoded lengths of the names and values in `texts`.
    lengths: &'a [u8],
    /// The values. If `names` is `None`, each value is preceded by its field name.
    texts: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The number of fields.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        usize::try_from(self.fields).unwrap_or(usize::MAX)
    }

    /// Whether the entry has no fields. XADD makes no such entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields == 0
    }

    /// Whether the entry uses the field names that its node stores once for all entries.
    pub(super) fn has_shared_names(&self) -> bool {
        self.names.is_some()
    }

    /// The names and values of all fields.
    #[inline]
    pub fn fields(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let mut names = self.names;
        let mut lengths = self.lengths;
        let mut texts = self.texts;
        let mut next_text = move || {
            let len = usize::try_from(take(&mut lengths)).unwrap_or(usize::MAX);
            let (text, rest) = texts.split_at(len);
            texts = rest;
            text
        };
        (0..self.fields).map(move |_| {
            let name = match &mut names {
                Some(names) => take_text(names),
                None => next_text(),
            };
            (name, next_text())
        })
    }

    /// The names and values, one after the other.
    pub fn texts(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.fields().flat_map(|(name, value)| [name, value])
    }
}

/// An entry as a node stores it. It may be marked as deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredEntry<'a> {
    pub(super) entry: Entry<'a>,
    pub(super) is_deleted: bool,
    /// The position of the entry in the node.
    at: usize,
}

/// Iterates over the entries of a node, deleted ones included.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredEntries<'a> {
    fields: u64,
    /// The field names that the node's entries share.
    names: &'a [u8],
    /// The value lengths that the node's entries share. `value_bytes` is their sum.
    lengths: &'a [u8],
    value_bytes: usize,
    /// The length of the node's data in bytes.
    end: usize,
    rest: &'a [u8],
    /// The id of the entry that was decoded last. The next id is relative to it.
    id: StreamId,
    /// The id of the node's first entry, until the iterator has returned that entry.
    first: Option<StreamId>,
}

impl<'a> Iterator for StoredEntries<'a> {
    type Item = StoredEntry<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<StoredEntry<'a>> {
        let at = self.end - self.rest.len();
        let (head, mut rest) = self.rest.split_first()?;
        let id = take_id(*head, self.id, &mut rest);
        // The node stores the first entry's id itself, because the entries before it may be gone.
        self.id = self.first.take().unwrap_or(id);

        let mut entry = Entry {
            id: self.id,
            fields: self.fields,
            names: Some(self.names),
            lengths: self.lengths,
            texts: &[],
        };
        // The flags say what the entry stores instead of using the node's shared names and lengths.
        let bytes = match head & (OWN_NAMES | OWN_LENGTHS) {
            0 => self.value_bytes,
            OWN_LENGTHS => {
                entry.lengths = rest;
                sum_of_lengths(&mut rest, entry.fields)
            }
            _ => {
                entry.fields = take(&mut rest);
                entry.names = None;
                entry.lengths = rest;
                sum_of_lengths(&mut rest, 2 * entry.fields)
            }
        };

        (entry.texts, self.rest) = rest.split_at(bytes);
        Some(StoredEntry {
            entry,
            is_deleted: head & DELETED != 0,
            at,
        })
    }
}
