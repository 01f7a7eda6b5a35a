//! Writes long values in parts, so that the server can handle clients between them. The bytes are the same as when a
//! value is written at once.

use super::encoder::{PACK_END, file_length, push_compressed};
use super::{CHUNK_BYTES, Encoder, LongTexts, WriteOptions, Writer, module};
use crate::rdb::Format;
use crate::rdb::read::Usage;
use crate::rdb::values::{NODE_LISTPACK, NODE_PLAIN};
use crate::value::expiring::{Expired, is_expiring_tag};
use crate::value::list::StoredNode;
use crate::value::module::with_value;
use crate::value::table::Table;
use crate::value::write_position::PartStart;
use crate::value::{TAG_MODULE, Value};
use dovetail_memory::listpack::FILE_EXTRA_BYTES;
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::save_file::{LongText, Pieces};
use dovetail_seam::value_type::{LONG_STRING_BYTES, Position};

/// The approximate number of bytes of a large collection that are written in one step.
pub(super) const PART_BYTES: u64 = 16 << 10;
/// A part of a hash or a set has at most this many buckets.
const PART_BUCKETS: usize = 1 << 16;
/// The number of bytes of a long string that are written in one step.
const STRING_PART_BYTES: usize = 256 << 10;

/// Selects the elements of one bucket that belong to the current part. A whole bucket of long elements could take many megabytes.
pub(super) struct BucketVisit {
    seen: usize,
    /// Includes the elements of earlier parts.
    written: usize,
    /// The length of the output at which the part is full.
    until: u64,
}

impl BucketVisit {
    /// Whether the next element is to be written, now that the output has `bytes`.
    pub(super) fn admits(&mut self, bytes: u64) -> bool {
        let is_admitted = self.seen == self.written && bytes < self.until;
        self.seen += 1;
        self.written += usize::from(is_admitted);
        is_admitted
    }
}

impl Encoder<'_> {
    /// Writes the part of a DUMP payload that begins at `from`, without version and checksum. Returns where the next
    /// part begins; `None` at the end. The value must not change between the parts.
    pub(in crate::rdb) fn payload_part(
        &mut self,
        entry: EntryRef<'_, Value>,
        from: PartStart,
    ) -> Option<PartStart> {
        if from == PartStart::BEGINNING {
            debug_assert_eq!(self.written(), 0, "a payload begins with the type");
            self.format = self.format.for_payload(entry);
            // A DUMP payload goes to a client, so leave out the fields and members that have expired.
            self.expired = Expired::Skipped;
            self.value_type(entry);
        }
        self.body_part(entry, from)
    }

    /// Writes the payload of DUMP: type, value, version and checksum.
    pub(in crate::rdb) fn payload(&mut self, entry: EntryRef<'_, Value>) {
        let mut from = PartStart::BEGINNING;
        while let Some(next) = self.payload_part(entry, from) {
            from = next;
        }
        self.end_payload();
    }

    /// Like [`Self::payload`], in the format that keeps all that this server knows about the groups of a stream. The
    /// entries and idempotent ids of a stream are left out. Expired elements are included.
    pub(in crate::rdb) fn exact_payload(&mut self, entry: EntryRef<'_, Value>) {
        let has_ttls = is_expiring_tag(entry.tag());
        self.format = if has_ttls {
            Format::Redis812
        } else {
            Format::Redis8
        };
        self.expired = Expired::Included;
        self.value_type(entry);
        match entry.body() {
            Body::Object(Value::Stream(stream)) => {
                self.stream_without_entries(stream, entry.now_ms());
            }
            _ => self.all_parts(entry),
        }
        self.end_payload();
    }

    /// Tells the encoder that clients are served between the parts of a value. It then does not compress long strings
    /// itself, because compression cannot be interrupted.
    pub(in crate::rdb) fn serve_clients(&mut self) {
        self.serves_clients = true;
    }

    /// Writes all parts of a value, unless the sink fails.
    pub(super) fn all_parts(&mut self, entry: EntryRef<'_, Value>) {
        let mut from = PartStart::BEGINNING;
        while let Some(next) = self.body_part(entry, from)
            && !self.output.has_failed()
        {
            from = next;
        }
    }

    /// Writes the part of a value that begins at `from`. Returns where the next part begins; `None` at the end.
    fn body_part(&mut self, entry: EntryRef<'_, Value>, from: PartStart) -> Option<PartStart> {
        if is_expiring_tag(entry.tag()) {
            return self.expiring_part(entry, from);
        }
        if entry.tag() == TAG_MODULE {
            let from = from.in_module();
            return with_value(entry, |value| {
                if from == Position::START {
                    self.length(value.id().0);
                }
                module::write_items(self, entry.key(), value, from).map(PartStart::Module)
            });
        }

        let Body::Object(value) = entry.body() else {
            self.write_body(entry);
            return None;
        };

        if value.has_cold_pages() {
            match (value, from) {
                (Value::Hash(table) | Value::Set(table), PartStart::Page(position)) => {
                    let has_values = matches!(value, Value::Hash(_));
                    return self
                        .table_pages(table, has_values, position)
                        .map(PartStart::Page);
                }
                // A table's elements in memory come first, and then its cold pages.
                (Value::Hash(table) | Value::Set(table), _) => {
                    let next = self.table_part(table, matches!(value, Value::Hash(_)), from);
                    return next.or(Some(PartStart::Page(0)));
                }
                (Value::Zset(zset), _) => {
                    return self
                        .zset_leaves(zset, from.element())
                        .map(PartStart::Element);
                }
                (Value::List(list), _) if self.format == Format::Redis6 => {
                    return self
                        .list_elements(list, from.element())
                        .map(PartStart::Element);
                }
                _ => {}
            }
        } else if self.format == Format::Redis6 && self.plain(entry) {
            // Redis 6 lacks listpacks, so `plain` has written the value element by element.
            return None;
        }

        match value {
            Value::Hash(table) => self.table_part(table, true, from),
            Value::Set(table) => self.table_part(table, false, from),
            Value::Stream(stream) => self
                .stream_part(stream, from.in_stream(), entry.now_ms())
                .map(PartStart::Stream),
            Value::Array(array) => self
                .array_part(array, from.in_array())
                .map(PartStart::Index),
            _ => self
                .object_part(value, from.element())
                .map(PartStart::Element),
        }
    }

    /// Writes about [`PART_BYTES`] of the elements that a hash or a set has in memory.
    fn table_part(
        &mut self,
        table: &Table,
        has_values: bool,
        from: PartStart,
    ) -> Option<PartStart> {
        if from == PartStart::BEGINNING {
            self.length_if_first(0, table.len());
        }
        self.buckets_part(table.buckets(), from, |out, bucket, visit| {
            for (field, value) in table.hot_part(bucket..bucket + 1) {
                if visit.admits(out.written()) {
                    out.text(field);
                    if has_values {
                        out.text(value);
                    }
                }
            }
        })
    }

    /// Writes about [`PART_BYTES`] of a table with so many `buckets`. Returns where the next part begins; `None` at the end.
    pub(super) fn buckets_part(
        &mut self,
        buckets: usize,
        from: PartStart,
        mut write_bucket: impl FnMut(&mut Self, usize, &mut BucketVisit),
    ) -> Option<PartStart> {
        let until = self.written() + PART_BYTES;
        let (mut bucket, mut written) = from.in_table();
        // The buckets of cold pages are empty, and there may be millions.
        let end = buckets.min(bucket + PART_BUCKETS);

        while bucket < end && self.written() < until {
            let mut visit = BucketVisit {
                seen: 0,
                written,
                until,
            };
            write_bucket(self, bucket, &mut visit);
            if visit.written < visit.seen {
                return Some(PartStart::InBucket(bucket, visit.written));
            }
            (bucket, written) = (bucket + 1, 0);
        }
        (bucket < buckets).then_some(PartStart::Element(bucket))
    }

    /// Writes about [`PART_BYTES`] of a value, starting at index `from`, which counts bytes, nodes or
    /// members. Returns the next index; `None` at the end.
    fn object_part(&mut self, value: &Value, from: usize) -> Option<usize> {
        let until = self.written() + PART_BYTES;
        let mut next = from;
        let end = match value {
            Value::String(bytes) => return self.string_part(bytes, from),
            Value::PagedString(text) => return self.paged_string_part(text, from),
            Value::Hash(_)
            | Value::Set(_)
            | Value::Stream(_)
            | Value::Array(_)
            | Value::Module(_) => {
                unreachable!("they write their parts")
            }
            Value::List(list) => {
                self.length_if_first(from, list.nodes());
                for node in list.stored_nodes(from) {
                    if self.written() >= until {
                        break;
                    }
                    self.node(node);
                    next += 1;
                }
                list.nodes()
            }
            Value::Zset(zset) => {
                self.length_if_first(from, zset.len());
                // Members are written in descending order, so `from` counts from the highest score.
                let rank = zset.len().saturating_sub(from + 1);
                for (member, score) in zset.rev_iter_from(rank) {
                    if self.written() >= until {
                        break;
                    }
                    self.text(member);
                    self.raw(&score.to_le_bytes());
                    next += 1;
                }
                zset.len()
            }
        };

        (next < end).then_some(next)
    }

    /// Writes the part of a long string that begins at byte `from`. Writes the whole string at once if no clients
    /// are served between parts, or if it has at most [`LONG_STRING_BYTES`].
    fn string_part(&mut self, text: &[u8], from: usize) -> Option<usize> {
        if !self.serves_clients || text.len() <= LONG_STRING_BYTES {
            self.text(text);
            return None;
        }
        if from == 0 {
            self.begin_long_text(text.len());
        }
        let end = text.len().min(from + STRING_PART_BYTES);
        self.raw_long(&text[from..end]);
        (end < text.len()).then_some(end)
    }

    /// Writes the length of a string whose `len` bytes follow in parts.
    pub(super) fn begin_long_text(&mut self, len: usize) {
        if self.is_streamed {
            // A packer could not compress it, because it would get the first parts before the last one is written.
            self.length(len as u64);
            return;
        }
        self.begin_noted_text(len);
        // Each part bypasses the buffer, however short the string is.
        if len <= CHUNK_BYTES {
            self.flush();
            self.output.expect_long_text(len);
        }
    }

    /// Writes the length of a collection in front of its first part.
    fn length_if_first(&mut self, from: usize, len: usize) {
        if from == 0 {
            debug_assert_ne!(len, 0, "a reader skips an empty collection");
            self.length(len as u64);
        }
    }

    fn node(&mut self, node: StoredNode<'_>) {
        if let StoredNode::Compressed { bytes, is_plain } = node
            && let Some(lzf) = bytes.as_lzf()
            && !is_plain
            && !self.may_need_old_form(bytes.plain_len())
            && !matches!(self.long_texts, LongTexts::Plain)
        {
            self.length(NODE_LISTPACK);
            self.lzf_listpack(lzf, bytes.plain_len());
        } else {
            self.with_hot_node(node, Self::hot_node);
        }
    }

    /// Writes a compressed listpack of `plain_len` bytes without decompressing it.
    ///
    /// LZF data refers to earlier bytes by distance, not by position. So it stays valid when literal bytes
    /// are added before and after it: here the total length and the end mark of the listpack.
    fn lzf_listpack(&mut self, lzf: &[u8], plain_len: usize) {
        // A run of literals begins with its length minus 1.
        let mut front = [3, 0, 0, 0, 0];
        front[1..].copy_from_slice(&file_length(plain_len));
        let back = [0, PACK_END];

        let packed_len = front.len() + lzf.len() + back.len();
        push_compressed(&mut self.buffer, packed_len, plain_len + FILE_EXTRA_BYTES);
        self.raw(&front);
        self.raw(lzf);
        self.raw(&back);
    }

    fn hot_node(&mut self, node: StoredNode<'_>) {
        let is_plain = matches!(node, StoredNode::Plain(_));
        self.length(if is_plain { NODE_PLAIN } else { NODE_LISTPACK });
        match node {
            StoredNode::Plain(element) => self.text(element),
            StoredNode::Listpack(pack) => self.pack(pack),
            StoredNode::Compressed { .. } | StoredNode::Cold { .. } => unreachable!("it was read"),
        }
    }
}

/// These methods let a second writer encode a long key in parts while this one goes on with other keys. The long key
/// is appended when it is complete. They are for a writer from [`Writer::in_two_steps`].
impl Writer<Pieces> {
    /// Creates a second writer for one long key. [`Self::append`] adds its output when the key is complete.
    #[must_use]
    pub fn beside(&self) -> Self {
        debug_assert!(self.0.crc.is_none(), "only a packer can add the checksum");
        let mut other = Self::new(Pieces::default(), WriteOptions::PLAIN);
        if matches!(self.0.long_texts, LongTexts::Noted(_)) {
            other.0.long_texts = LongTexts::Noted(Vec::new());
        }
        other.0.format = self.0.format;
        other.0.listpacks = self.0.listpacks;
        other.0.expired = self.0.expired;
        other.0.serves_clients = true;
        other
    }

    /// Writes the part of a key that begins at `from`; the first part includes what [`Self::key`] writes before the
    /// value. Returns where the next part begins; `None` at the end. The key must not change meanwhile.
    pub fn key_part(
        &mut self,
        entry: EntryRef<'_, Value>,
        usage: Option<Usage>,
        from: PartStart,
    ) -> Option<PartStart> {
        if from == PartStart::BEGINNING {
            self.encoder().key_head(entry, usage);
        }
        self.encoder().body_part(entry, from)
    }

    /// Like [`Self::key_part`], for the writer of the whole snapshot. No other key may be written until the last part,
    /// but the output may be taken at any time.
    pub fn key_part_in_place(
        &mut self,
        entry: EntryRef<'_, Value>,
        usage: Option<Usage>,
        from: PartStart,
    ) -> Option<PartStart> {
        (self.0.serves_clients, self.0.is_streamed) = (true, true);
        let next = self.key_part(entry, usage, from);
        (self.0.serves_clients, self.0.is_streamed) = (false, false);
        next
    }

    /// Adds the keys that another writer has written. See [`Self::beside`].
    pub fn append(&mut self, mut other: Self) {
        self.encoder().flush();
        other.encoder().flush();
        let own = &mut self.0;
        let other = other.0;
        if let (LongTexts::Noted(notes), LongTexts::Noted(more)) =
            (&mut own.long_texts, &other.long_texts)
        {
            notes.extend(more.iter().map(|text| LongText {
                at: own.flushed + text.at,
                ..*text
            }));
        }
        own.flushed += other.flushed;
        own.output.sink.append_all(other.output.sink);
    }
}
