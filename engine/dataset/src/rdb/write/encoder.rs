//! Encodes keys, strings and numbers into the buffer of a writer, and passes full chunks to its sink.

use super::{CHUNK_BYTES, Encoder, LongTexts};
use crate::rdb::read::Usage;
use crate::rdb::values::NODE_LISTPACK;
use crate::rdb::{Format, ListpackForm, opcodes, value_types};
use crate::value::compressed::decompress;
use crate::value::expiring::is_expiring_tag;
use crate::value::hash::{HashRef, is_packed_table};
use crate::value::list::ListRef;
use crate::value::string::TAG_STRING_COMPRESSED;
use crate::value::zset::{Direction, ZsetRef};
use crate::value::{Item, Kind, TAG_SET_INTSET, TAG_STREAM, Value, kind_of, with_text};
use dovetail_base::lzf::BlockCompressor;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_memory::listpack::{FILE_EXTRA_BYTES, Listpack};
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::save_file::LongText;
use dovetail_seam::value_type::{ProduceText, WHOLE_TEXT_BYTES_MAX};

/// The maximum number of digits (and sign) of a string that may be stored as an integer.
const INT_TEXT_MAX: usize = 11;
/// Strings up to this length are not compressed.
const PLAIN_BYTES_MAX: usize = 20;
/// A string is written uncompressed unless compression saves at least this many bytes.
const SAVED_BYTES_MIN: usize = 4;
/// The maximum memory that an unused scratch buffer keeps.
const ROOM_BYTES: usize = 1 << 20;

const _: () = assert!(
    SAVED_BYTES_MIN <= PLAIN_BYTES_MAX,
    "a string that is compressed is longer than what compression must save"
);
/// The last byte of a listpack in a file.
pub(super) const PACK_END: u8 = 0xff;

impl Encoder<'_> {
    pub(super) fn aux(&mut self, name: &[u8], value: &[u8]) {
        debug_assert!(
            self.written() > 0 || self.serves_clients,
            "`begin` was not called"
        );
        self.buffer.push(opcodes::AUX);
        self.text(name);
        self.text(value);
    }

    pub(super) fn key(&mut self, entry: EntryRef<'_, Value>, usage: Option<Usage>) {
        self.key_head(entry, usage);
        self.write_body(entry);
    }

    /// Writes what precedes a key's value in a snapshot: its expire time, its usage, its type and its name.
    #[inline]
    pub(super) fn key_head(&mut self, entry: EntryRef<'_, Value>, usage: Option<Usage>) {
        if entry.tag() == TAG_STREAM && !self.format.has_idempotent_ids() {
            self.producers_field(entry);
            self.active_times_field(entry);
        }
        if let Some(expire_time) = entry.expire_time() {
            let expire_time = i64::try_from(expire_time).unwrap_or(i64::MAX);
            self.buffer.push(opcodes::EXPIRE_TIME_MS);
            self.buffer.extend_from_slice(&expire_time.to_le_bytes());
        }
        match usage {
            Some(Usage::Idle(secs)) => {
                self.buffer.push(opcodes::IDLE);
                self.length(secs);
            }
            Some(Usage::Frequency(count)) => self.buffer.extend([opcodes::FREQUENCY, count]),
            None => {}
        }

        self.value_type(entry);
        self.text(entry.key());
    }

    /// Writes the byte that names the type and the encoding of the value of `entry`.
    #[inline]
    pub(super) fn value_type(&mut self, entry: EntryRef<'_, Value>) {
        let is_old = self.format == Format::Redis6;
        let is_listpack = !is_old && matches!(entry.body(), Body::Bytes(_));
        let byte = match kind_of(entry) {
            Kind::String => value_types::STRING,
            _ if is_expiring_tag(entry.tag()) => self.elements_type(entry),
            Kind::List if is_old => value_types::LIST,
            Kind::List => value_types::LIST_LISTPACKS,
            Kind::Hash if is_listpack && !is_packed_table(entry) => value_types::HASH_LISTPACK,
            Kind::Hash => value_types::HASH,
            Kind::Set if entry.tag() == TAG_SET_INTSET => value_types::SET_INTSET,
            Kind::Set => value_types::SET,
            Kind::SortedSet if is_listpack => value_types::ZSET_LISTPACK,
            Kind::SortedSet => value_types::ZSET,
            Kind::Stream if is_old => value_types::STREAM,
            Kind::Stream if self.format.has_released_entries() => value_types::STREAM_5,
            Kind::Stream if self.format.has_idempotent_ids() => value_types::STREAM_4,
            Kind::Stream if self.format.has_consumer_activity() => value_types::STREAM_3,
            Kind::Stream => value_types::STREAM_2,
            Kind::Array => value_types::ARRAY,
            Kind::Module => value_types::MODULE,
        };
        self.buffer.push(byte);
    }

    /// Ends a snapshot with the end mark and the checksum.
    pub(super) fn end(&mut self) {
        self.end_with(&[opcodes::END]);
    }

    /// Ends the payload of DUMP or FUNCTION DUMP with the RDB version of the format and the checksum.
    pub(in crate::rdb) fn end_payload(&mut self) {
        self.end_with(&self.format.version().to_le_bytes());
    }

    fn end_with(&mut self, last: &[u8]) {
        self.buffer.extend_from_slice(last);
        self.flush();
        let checksum = self.crc.take().map_or(0, |crc| crc.value());
        self.buffer.extend_from_slice(&checksum.to_le_bytes());
        self.flush();
    }

    /// Sends the buffer to the sink.
    pub(super) fn flush(&mut self) {
        if self.buffer.is_empty() {
            return;
        }
        if let Some(crc) = &mut self.crc {
            crc.update(&self.buffer);
        }
        self.output.chunk(&self.buffer);
        self.flushed += self.buffer.len() as u64;
        self.buffer.clear();
    }

    #[inline]
    pub(super) fn flush_if_full(&mut self) {
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    /// Writes a length, a count or another unsigned number.
    #[inline]
    pub(super) fn length(&mut self, length: u64) {
        push_length(&mut self.buffer, length);
    }

    /// Writes a time in unix milliseconds. `None` means never, and is written as -1.
    pub(super) fn time(&mut self, ms: Option<u64>) {
        let ms = ms.map_or(-1, |ms| i64::try_from(ms).unwrap_or(i64::MAX));
        self.raw(&ms.to_le_bytes());
    }

    /// Writes bytes without an encoding.
    #[inline]
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        if bytes.len() > CHUNK_BYTES {
            return self.raw_long(bytes);
        }
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full();
    }

    /// Sends `bytes` to the sink without copying them into the buffer.
    #[cold]
    pub(super) fn raw_long(&mut self, bytes: &[u8]) {
        self.flush();
        if let Some(crc) = &mut self.crc {
            crc.update(bytes);
        }
        self.flushed += bytes.len() as u64;
        self.output.long_text(bytes);
    }

    /// Writes a string as an integer if possible, else as in [`Self::long_text`].
    #[inline]
    pub(super) fn text(&mut self, text: &[u8]) {
        if text.len() <= INT_TEXT_MAX
            && let Some(number) = parse_i64(text)
            && push_integer(&mut self.buffer, number)
        {
            return self.flush_if_full();
        }
        self.long_text(text);
    }

    /// Writes a string that is not an integer, compressed if that makes it shorter.
    #[inline]
    pub(super) fn long_text(&mut self, text: &[u8]) {
        let may_shrink =
            text.len() > PLAIN_BYTES_MAX && !matches!(self.long_texts, LongTexts::Plain);
        if !(may_shrink && self.compressed(text)) {
            self.length(text.len() as u64);
            self.raw(text);
        }
    }

    /// Writes a string in compressed form if that makes it shorter, or for a `FilePacker` to compress. Returns whether it is written.
    fn compressed(&mut self, text: &[u8]) -> bool {
        let compressor = match &mut self.long_texts {
            LongTexts::Plain => return false,
            LongTexts::Noted(_) => {
                self.begin_noted_text(text.len());
                self.raw(text);
                return true;
            }
            LongTexts::Compressed(_) if text.len() > WHOLE_TEXT_BYTES_MAX => {
                self.produced_text(&|take| take(text));
                return true;
            }
            LongTexts::Compressed(compressor) => compressor,
        };

        self.packed.clear();
        self.packed.shrink_to(ROOM_BYTES);
        let room = text.len() - SAVED_BYTES_MIN + 1;
        if !compressor.append(text, room, &mut self.packed) {
            return false;
        }
        debug_assert!(
            self.packed.len() + SAVED_BYTES_MIN <= text.len(),
            "compression does not save enough"
        );

        push_compressed(&mut self.buffer, self.packed.len(), text.len());
        let packed = std::mem::take(&mut self.packed);
        self.raw(&packed);
        self.packed = packed;
        true
    }

    /// Like [`Self::long_text`], without a copy of the string. Its lengths come first, so this takes two passes.
    #[cold]
    pub(super) fn produced_text(&mut self, produce: ProduceText<'_>) {
        let compresses = matches!(self.long_texts, LongTexts::Compressed(_));
        let mut blocks = BlockCompressor::default();
        let (mut len, mut packed_len) = (0, 0);
        produce(&mut |part| {
            len += part.len();
            if compresses {
                blocks.compress(part, |block| packed_len += block.len());
            }
        });

        if compresses && packed_len + SAVED_BYTES_MIN <= len {
            push_compressed(&mut self.buffer, packed_len, len);
            let mut blocks = BlockCompressor::default();
            produce(&mut |part| blocks.compress(part, |block| self.raw(block)));
        } else {
            self.begin_long_text(len);
            produce(&mut |part| self.raw_long(part));
        }
    }

    /// Writes the length of a string whose `len` bytes follow, and notes its position if a `FilePacker` may compress it.
    #[inline]
    pub(super) fn begin_noted_text(&mut self, len: usize) {
        let at = self.written();
        self.length(len as u64);
        if let LongTexts::Noted(notes) = &mut self.long_texts
            && (PLAIN_BYTES_MAX + 1..=WHOLE_TEXT_BYTES_MAX).contains(&len)
        {
            notes.push(LongText { at, len });
            // A shorter string goes to the sink in one chunk with its length.
            if len > CHUNK_BYTES {
                self.flush();
                self.output.expect_long_text(len);
            }
        }
    }

    /// Writes a listpack as a string. In memory it has no total length and no end mark; they are added here.
    pub(super) fn pack(&mut self, pack: &[u8]) {
        self.pack_with(pack.len(), |blob| blob.extend_from_slice(pack));
    }

    /// Like [`Self::pack`], for a listpack of `len` bytes that `write` appends to a buffer.
    fn pack_with(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let mut blob = std::mem::take(&mut self.blob);
        blob.clear();
        blob.shrink_to(ROOM_BYTES);
        blob.extend_from_slice(&file_length(len));
        let start = blob.len();
        write(&mut blob);
        if self.may_need_old_form(len) {
            let old = ListpackForm::Old.convert(&blob[start..]);
            blob = [file_length(old.len()).as_slice(), &old].concat();
        }
        blob.push(PACK_END);
        self.long_text(&blob);
        self.blob = blob;
    }

    /// Whether a listpack of `len` bytes may have to be written in another form than it has in memory.
    pub(super) fn may_need_old_form(&self, len: usize) -> bool {
        ListpackForm::may_matter_in(len)
            && self.listpacks == ListpackForm::Old
            && self.format.may_have_old_listpacks()
    }

    #[inline]
    pub(super) fn write_item(&mut self, item: Item<'_>) {
        match item {
            Item::Bytes(text) => self.text(text),
            Item::Int(number) if push_integer(&mut self.buffer, number) => self.flush_if_full(),
            Item::Int(number) => self.long_text(Digits::of(number).as_bytes()),
        }
    }

    /// Writes the whole value of `entry`, without its type byte.
    #[inline]
    pub(super) fn write_body(&mut self, entry: EntryRef<'_, Value>) {
        if is_expiring_tag(entry.tag()) {
            self.all_parts(entry);
            return;
        }
        let bytes = match entry.body() {
            Body::Int(number) => return self.write_item(Item::Int(number)),
            Body::Object(_) => return self.all_parts(entry),
            // Redis 6 lacks listpacks, so `plain` writes a list, hash or sorted set element by
            // element.
            Body::Bytes(_) if self.format == Format::Redis6 && self.plain(entry) => return,
            Body::Bytes(bytes) => bytes,
        };

        match kind_of(entry) {
            Kind::String if entry.tag() == TAG_STRING_COMPRESSED => self.compressed_text(entry),
            Kind::String => self.text(bytes),
            Kind::List => {
                // A list with one node, which is a listpack.
                self.length(1);
                self.length(NODE_LISTPACK);
                self.pack(bytes);
            }
            Kind::Hash => self.small_hash(entry),
            Kind::SortedSet => {
                debug_assert!(
                    !Listpack::new(bytes).is_empty(),
                    "a reader skips an empty sorted set"
                );
                self.pack(bytes);
            }
            Kind::Set if entry.tag() == TAG_SET_INTSET => self.long_text(bytes),
            Kind::Set => self.members(Listpack::new(bytes)),
            Kind::Module => self.all_parts(entry),
            Kind::Stream | Kind::Array => unreachable!("they are never in the record of a key"),
        }
    }

    /// Writes a hash that is stored in its record, in the form that Redis would give it: with its field names, and as a listpack
    /// only if it has that encoding.
    fn small_hash(&mut self, entry: EntryRef<'_, Value>) {
        let hash = HashRef::of(entry).expect("the caller has checked the type");
        debug_assert!(!hash.is_empty(), "a reader skips an empty hash");
        match hash {
            _ if is_packed_table(entry) => self.pairs(hash),
            HashRef::Small(pack) => self.pack(pack.as_bytes()),
            HashRef::Shared(view) => {
                self.pack_with(view.pairs_bytes(), |blob| view.write_pairs(blob));
            }
            HashRef::Large(_) | HashRef::Live(_) => unreachable!("they are written in parts"),
        }
    }

    fn pairs(&mut self, hash: HashRef<'_>) {
        self.length(hash.len() as u64);
        hash.for_each(|field, value| {
            self.write_item(field);
            self.write_item(value);
        });
    }

    fn members(&mut self, pack: Listpack<'_>) {
        debug_assert!(!pack.is_empty(), "a reader skips an empty set");
        self.length(pack.len() as u64);
        pack.iter().for_each(|member| self.write_item(member));
    }

    /// Writes a string that is compressed in memory as any other string: files know nothing of dictionaries.
    #[inline(never)]
    fn compressed_text(&mut self, entry: EntryRef<'_, Value>) {
        self.text(&decompress(entry).expect("the caller has checked the tag"));
    }

    /// Writes a list, a hash or a sorted set element by element, for servers that do not know the listpacks of
    /// Redis 7. Returns false, and writes nothing, for another type of value.
    pub(super) fn plain(&mut self, entry: EntryRef<'_, Value>) -> bool {
        if let Some(list) = ListRef::of(entry) {
            self.length(list.len() as u64);
            list.range(0..list.len(), |element| self.write_item(element));
        } else if let Some(hash) = HashRef::of(entry) {
            self.pairs(hash);
        } else if let Some(zset) = ZsetRef::of(entry) {
            self.length(zset.len() as u64);
            zset.range(0..zset.len(), Direction::Descending, |member, score| {
                with_text(member, |text| self.text(text));
                self.raw(&score.to_le_bytes());
            });
        } else {
            return false;
        }
        true
    }
}

/// The four-byte total length that begins a listpack in a snapshot, for a listpack of `len` bytes in memory.
pub(super) fn file_length(len: usize) -> [u8; 4] {
    let len = u32::try_from(len + FILE_EXTRA_BYTES);
    len.expect("a listpack has less than 4 GiB").to_le_bytes()
}

/// Writes a length in its shortest encoding.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the match arms limit the length to the width of each encoding"
)]
#[inline]
pub(super) fn push_length(out: &mut Vec<u8>, length: u64) {
    match length {
        0..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend_from_slice(&(0x4000 | length as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.extend_from_slice(&(length as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend_from_slice(&length.to_be_bytes());
        }
    }
}

/// Writes an integer of up to 32 bits. Returns false and writes nothing if `number` is larger.
#[inline]
fn push_integer(out: &mut Vec<u8>, number: i64) -> bool {
    if let Ok(number) = i8::try_from(number) {
        out.push(0xc0);
        out.extend_from_slice(&number.to_le_bytes());
    } else if let Ok(number) = i16::try_from(number) {
        out.push(0xc1);
        out.extend_from_slice(&number.to_le_bytes());
    } else if let Ok(number) = i32::try_from(number) {
        out.push(0xc2);
        out.extend_from_slice(&number.to_le_bytes());
    } else {
        return false;
    }
    true
}

/// Writes the header of a compressed string. `packed`: compressed length; `len`: original length.
pub(super) fn push_compressed(out: &mut Vec<u8>, packed: usize, len: usize) {
    out.push(0xc3);
    push_length(out, packed as u64);
    push_length(out, len as u64);
}
