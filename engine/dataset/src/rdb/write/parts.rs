//! Writes long values in parts, so that the server can handle clients between them. The bytes are the same as when a
//! value is written at once.

use super::{
    LongTexts, PACK_END, PLAIN_BYTES_MAX, Sink, WriteOptions, WriteResult, Writer, file_length,
    module, push_compressed, push_length, type_byte,
};
use crate::rdb::Format;
use crate::rdb::read::Usage;
use crate::rdb::values::{NODE_LISTPACK, NODE_PLAIN};
use crate::value::expiring::{Expired, is_expiring_tag};
use crate::value::list::StoredNode;
use crate::value::module::with_value;
use crate::value::parts::PartStart;
use crate::value::{Item, TAG_MODULE, Value, with_text};
use dovetail_base::crc64::Crc64;
use dovetail_base::lzf::{self, Compressor};
use dovetail_memory::listpack::FILE_EXTRA_BYTES;
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::save_file::{LongText, Pieces};
use dovetail_seam::value_type::LONG_STRING_BYTES;

/// The approximate number of bytes of a large collection that are written in one step.
pub(super) const PART_BYTES: u64 = 16 << 10;
/// The number of bytes of a long string that are written in one step.
const STRING_PART_BYTES: usize = 256 << 10;

/// The result of writing one part of a long value: where the next part begins, or `None` after the last part.
pub(super) type Next<S, T = PartStart> = Result<Option<T>, <S as Sink>::Error>;

impl<S: Sink> Writer<S> {
    /// Writes the part of the payload of DUMP that begins at `from`, without version and checksum. Returns where the next one
    /// begins; `None` at the end. The value must not change meanwhile.
    pub(in crate::rdb) fn payload_part(
        &mut self,
        entry: EntryRef<'_, Value>,
        from: PartStart,
    ) -> Next<S> {
        if from == PartStart::BEGINNING {
            debug_assert_eq!(self.written(), 0, "a payload begins with the type");
            self.format = Format::for_value(entry);
            // A DUMP payload goes to a client, so leave out the fields and members that have expired.
            self.expired = Expired::Skipped;
            let byte = match is_expiring_tag(entry.tag()) {
                true => self.elements_type(entry),
                false => type_byte(entry, self.format),
            };
            self.buffer.push(byte);
        }
        self.body_part(entry, from)
    }

    /// Writes the payload of DUMP: type, value, version and checksum.
    pub(in crate::rdb) fn payload(mut self, entry: EntryRef<'_, Value>) -> Result<S, S::Error> {
        let mut from = PartStart::BEGINNING;
        while let Some(next) = self.payload_part(entry, from)? {
            from = next;
        }
        self.end_value_payload()
    }

    /// Like [`Self::payload`], in the format that keeps all that this server knows about the groups of a stream. The
    /// entries and idempotent ids of a stream are left out. The value must have no elements with deadlines.
    pub(in crate::rdb) fn exact_payload(
        mut self,
        entry: EntryRef<'_, Value>,
    ) -> Result<S, S::Error> {
        self.format = Format::Redis8;
        self.buffer.push(type_byte(entry, self.format));
        match entry.body() {
            Body::Object(Value::Stream(stream)) => {
                self.stream_without_entries(stream, entry.now_ms())?;
            }
            _ => self.all_parts(entry)?,
        }
        self.end_value_payload()
    }

    /// Tells the writer that clients are served between the parts of a value. It then does not compress long strings
    /// itself, because compression cannot be interrupted.
    pub(in crate::rdb) fn serve_clients(&mut self) {
        self.serves_clients = true;
    }

    /// Writes all parts of a value.
    pub(super) fn all_parts(&mut self, entry: EntryRef<'_, Value>) -> WriteResult<S> {
        let mut from = PartStart::BEGINNING;
        while let Some(next) = self.body_part(entry, from)? {
            from = next;
        }
        Ok(())
    }

    /// Writes the part of a value that begins at `from`.
    fn body_part(&mut self, entry: EntryRef<'_, Value>, from: PartStart) -> Next<S> {
        if is_expiring_tag(entry.tag()) {
            let next = self.elements_part(entry, from.element())?;
            return Ok(next.map(PartStart::Element));
        }
        if entry.tag() == TAG_MODULE {
            let (key, from) = (entry.key(), from.in_module());
            let next = with_value(entry, |value| module::write_part(self, key, value, from))?;
            return Ok(next.map(PartStart::Module));
        }
        let Body::Object(value) = entry.body() else {
            return self.write_body(entry).map(|()| None);
        };
        if self.format == Format::Redis6 && self.plain(entry)? {
            return Ok(None);
        }
        if let Value::Stream(stream) = value {
            let next = self.stream_part(stream, from.in_stream(), entry.now_ms())?;
            return Ok(next.map(PartStart::Stream));
        }
        let next = self.object_part(value, from.element())?;
        Ok(next.map(PartStart::Element))
    }

    /// Writes about [`PART_BYTES`] of a value, starting at index `from`, which counts bytes, nodes, buckets or
    /// members. Returns the next index; `None` at the end.
    fn object_part(&mut self, value: &Value, from: usize) -> Next<S, usize> {
        let until = self.written() + PART_BYTES;
        let mut next = from;
        let end = match value {
            Value::String(bytes) => return self.string_part(bytes, from),
            Value::Stream(_) | Value::Module(_) => unreachable!("their parts have no index"),
            Value::List(list) => {
                self.length_if_first(from, list.nodes());
                for node in list.stored_nodes(from) {
                    if self.written() >= until {
                        break;
                    }
                    self.node(node)?;
                    next += 1;
                }
                list.nodes()
            }
            Value::Hash(table) | Value::Set(table) => {
                self.length_if_first(from, table.len());
                let has_values = matches!(value, Value::Hash(_));
                while next < table.buckets() && self.written() < until {
                    for (field, value) in table.part(next..next + 1) {
                        self.text(field)?;
                        if has_values {
                            self.text(value)?;
                        }
                    }
                    next += 1;
                }
                table.buckets()
            }
            Value::Zset(zset) => {
                self.length_if_first(from, zset.len());
                // Members are written in descending order, so `from` counts from the highest score.
                let rank = zset.len().saturating_sub(from + 1);
                for (member, score) in zset.rev_iter_from(rank) {
                    if self.written() >= until {
                        break;
                    }
                    self.member(Item::Bytes(member), score)?;
                    next += 1;
                }
                zset.len()
            }
        };
        Ok((next < end).then_some(next))
    }

    /// Writes the part of a long string that begins at byte `from`. Writes the whole string at once if no clients
    /// are served between parts, or if it has at most [`LONG_STRING_BYTES`].
    fn string_part(&mut self, text: &[u8], from: usize) -> Next<S, usize> {
        if !self.serves_clients || text.len() <= LONG_STRING_BYTES {
            return self.text(text).map(|()| None);
        }
        if from == 0 {
            self.begin_long_text(text.len())?;
        }
        let end = text.len().min(from + STRING_PART_BYTES);
        self.raw_long(&text[from..end])?;
        Ok((end < text.len()).then_some(end))
    }

    /// Writes the length of a string whose `len` bytes follow in parts.
    pub(super) fn begin_long_text(&mut self, len: usize) -> WriteResult<S> {
        let at = self.written();
        if let LongTexts::Noted(notes) = &mut self.long_texts
            && len > PLAIN_BYTES_MAX
        {
            notes.push(LongText { at, len });
        }
        push_length(&mut self.buffer, len as u64);
        self.flush()?;
        self.sink.expect_long_text(len);
        Ok(())
    }

    /// Writes the length of a collection in front of its first part.
    fn length_if_first(&mut self, from: usize, len: usize) {
        if from == 0 {
            debug_assert_ne!(len, 0, "a reader skips an empty collection");
            push_length(&mut self.buffer, len as u64);
        }
    }

    pub(super) fn member(&mut self, member: Item<'_>, score: f64) -> WriteResult<S> {
        with_text(member, |text| self.text(text))?;
        self.raw(&score.to_le_bytes())
    }

    fn node(&mut self, node: StoredNode<'_>) -> WriteResult<S> {
        match node {
            StoredNode::Plain(element) => {
                push_length(&mut self.buffer, NODE_PLAIN);
                self.text(element)
            }
            StoredNode::Listpack(pack) => {
                push_length(&mut self.buffer, NODE_LISTPACK);
                self.pack(pack)
            }
            StoredNode::Compressed { bytes, len } => {
                push_length(&mut self.buffer, NODE_LISTPACK);
                self.compressed_listpack(bytes, len)
            }
        }
    }

    /// Writes a compressed listpack from memory without decompressing it. `len`: its length when
    /// decompressed.
    ///
    /// LZF data refers to earlier bytes by distance, not by position. So it stays valid when literal bytes
    /// are added before and after it: here the total length and the end mark of the listpack.
    fn compressed_listpack(&mut self, bytes: &[u8], len: usize) -> WriteResult<S> {
        if matches!(self.long_texts, LongTexts::Plain) {
            let pack = lzf::decompress(bytes, len);
            return self.pack(&pack.expect("the list itself compressed these bytes"));
        }
        let length = file_length(len);
        let [front, back] = [length.len() - 1, 0].map(|more| u8::try_from(more).unwrap_or(0));
        let packed_len = 1 + length.len() + bytes.len() + 2;
        push_compressed(&mut self.buffer, packed_len, len + FILE_EXTRA_BYTES);
        let start = self.written();
        self.buffer.push(front);
        self.buffer.extend_from_slice(&length);
        self.raw(bytes)?;
        self.raw(&[back, PACK_END])?;
        debug_assert_eq!(
            self.written() - start,
            packed_len as u64,
            "the stated length of a compressed string"
        );
        Ok(())
    }
}

/// These methods let a second writer encode a long key in parts while this one goes on with other keys. The long key
/// is appended when it is complete.
impl Writer<Pieces> {
    /// Creates a second writer for one long key. [`Self::append`] adds its output when the key is complete.
    #[must_use]
    pub fn beside(&self) -> Self {
        Self {
            crc: self.crc.as_ref().map(|_| Crc64::new()),
            long_texts: match &self.long_texts {
                LongTexts::Plain => LongTexts::Plain,
                LongTexts::Compressed(_) => LongTexts::Compressed(Compressor::new()),
                LongTexts::Noted(_) => LongTexts::Noted(Vec::new()),
            },
            format: self.format,
            expired: self.expired,
            serves_clients: true,
            ..Self::new(Pieces::default(), WriteOptions::PLAIN)
        }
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
            let Ok(()) = self.key_head(entry, usage);
        }
        let Ok(next) = self.body_part(entry, from);
        next
    }

    /// Adds the key that another writer has written. See [`Self::beside`].
    pub fn append(&mut self, mut other: Self) {
        let (Ok(()), Ok(())) = (self.flush(), other.flush());
        if let (LongTexts::Noted(notes), LongTexts::Noted(more)) =
            (&mut self.long_texts, &other.long_texts)
        {
            let (begin, more) = (self.written, more.iter());
            notes.extend(more.map(|text| LongText {
                at: begin + text.at,
                ..*text
            }));
        }
        if let (Some(crc), Some(more)) = (&mut self.crc, &other.crc) {
            crc.append(more);
        }
        self.written += other.written;
        self.sink.append_all(other.sink);
    }
}
