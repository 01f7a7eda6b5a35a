//! Writes snapshots: encodes values directly from their form in memory and passes on the data in chunks.
//!
//! Cost: strings are copied once; values in a compact encoding are copied without decoding them.

mod deadlines;
mod module;
mod packer;
mod parts;
mod plain;
mod stream;

pub use packer::FilePacker;
pub(super) use stream::with_producers;

use super::read::Usage;
use super::values::NODE_LISTPACK;
use super::{BlockPlace, Format, ModuleBlock, opcodes, value_types};
use crate::value::expiring::{Expired, is_expiring_tag};
use crate::value::stream::StreamId;
use crate::value::{Item, Kind, TAG_SET_INTSET, TAG_STREAM, Value, kind_of, kind_of_tag};
use bytes::Bytes;
use dovetail_base::Now;
use dovetail_base::crc64::Crc64;
use dovetail_base::lzf::Compressor;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_config::REDIS_VERSION;
use dovetail_memory::listpack::{FILE_EXTRA_BYTES, Listpack};
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::save_file::LongText;

/// The approximate size of a chunk.
const CHUNK_BYTES: usize = 64 << 10;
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

/// Where the writer sends its data.
pub trait Sink {
    /// The error of the sink.
    type Error;

    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// Any error of the sink. The writer does not call it again after an error.
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Self::Error>;

    /// Writes a string that is longer than a chunk, or the next part of it. Its length was written just before it.
    ///
    /// # Errors
    /// See [`Self::chunk`].
    fn long_text(&mut self, text: &[u8]) -> Result<(), Self::Error> {
        text.chunks(CHUNK_BYTES)
            .try_for_each(|chunk| self.chunk(chunk))
    }

    /// Tells the sink that a string of `len` bytes will follow in several calls of `long_text`.
    fn expect_long_text(&mut self, _len: usize) {}
}

impl Sink for Vec<u8> {
    type Error = std::convert::Infallible;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn long_text(&mut self, text: &[u8]) -> Result<(), Self::Error> {
        self.chunk(text)
    }
}

impl Sink for Vec<Bytes> {
    type Error = std::convert::Infallible;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.push(Bytes::copy_from_slice(bytes));
        Ok(())
    }
}

/// Whether the writer compresses long strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// The writer compresses a string if that makes it shorter.
    On,
    /// The writer compresses nothing.
    Off,
}

/// Whether the writer adds a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteChecksum {
    /// The writer adds a checksum.
    On,
    /// The writer does not even compute the checksum, which saves time.
    Off,
}

/// Options for writing a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether the writer compresses long strings.
    pub compression: Compression,
    /// Whether the writer adds a checksum.
    pub checksum: WriteChecksum,
}

impl WriteOptions {
    /// Neither compression nor a checksum.
    pub(in crate::rdb) const PLAIN: Self = Self {
        compression: Compression::Off,
        checksum: WriteChecksum::Off,
    };
}

/// How the writer treats strings that are long enough for compression.
#[derive(Debug)]
enum LongTexts {
    Plain,
    Compressed(Compressor),
    /// The writer only records the positions of long strings; a [`FilePacker`] compresses them later.
    Noted(Vec<LongText>),
}

/// Writes a snapshot.
///
/// After an error the output is incomplete: delete it and do not call the writer again.
#[derive(Debug)]
pub struct Writer<S> {
    sink: S,
    buffer: Vec<u8>,
    crc: Option<Crc64>,
    long_texts: LongTexts,
    /// Scratch buffer for a compressed string.
    packed: Vec<u8>,
    /// Scratch buffer for a listpack with its length and end mark.
    blob: Vec<u8>,
    written: u64,
    format: Format,
    /// Whether hashes and sets are written with their expired elements.
    expired: Expired,
    /// Fields or members of the current value are omitted if their deadline is at or before this unix time in ms.
    hidden_until: u64,
    /// The ids of the pending entries of each consumer in the group that is being written.
    pending_ids: Vec<Vec<StreamId>>,
    /// Set if the server handles clients between the parts of a long value. Each part must then be quick to write.
    serves_clients: bool,
}

type WriteResult<S> = Result<(), <S as Sink>::Error>;

impl<S: Sink> Writer<S> {
    /// A writer that sends its data to `sink`.
    pub fn new(sink: S, options: WriteOptions) -> Self {
        Self {
            sink,
            buffer: Vec::new(),
            crc: (options.checksum == WriteChecksum::On).then(Crc64::new),
            long_texts: match options.compression {
                Compression::On => LongTexts::Compressed(Compressor::new()),
                Compression::Off => LongTexts::Plain,
            },
            packed: Vec::new(),
            blob: Vec::new(),
            written: 0,
            format: Format::Redis7,
            expired: Expired::Included,
            hidden_until: 0,
            pending_ids: Vec::new(),
            serves_clients: false,
        }
    }

    /// Makes the writer omit expired fields and members. Needed if the format cannot store their deadlines and no
    /// primary will delete them after loading: they would otherwise never expire.
    pub fn leave_out_expired_elements(&mut self) {
        self.expired = Expired::Skipped;
    }

    /// The number of bytes written, including those that are still in the buffer.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// The bytes of memory in the writer's buffers, without the sink.
    #[must_use]
    pub fn memory(&self) -> usize {
        let long_texts = match &self.long_texts {
            LongTexts::Plain => 0,
            LongTexts::Compressed(_) => Compressor::MEMORY_BYTES,
            LongTexts::Noted(notes) => notes.capacity() * size_of::<LongText>(),
        };
        self.buffer.capacity() + self.packed.capacity() + self.blob.capacity() + long_texts
    }

    /// The sink.
    pub fn sink(&mut self) -> &mut S {
        &mut self.sink
    }

    /// Writes the header (magic bytes and version) of a snapshot in the default format. Call it first.
    ///
    /// # Errors
    /// Any error of the sink. The same holds for the other methods that write.
    pub fn begin(&mut self) -> WriteResult<S> {
        self.begin_format(Format::Redis7)
    }

    /// Writes the header of a snapshot in `format`. Data that this format cannot store will be left out: see
    /// [`Format::omission`] and [`crate::keyspace::Keyspace::snapshot_format`].
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn begin_format(&mut self, format: Format) -> WriteResult<S> {
        debug_assert_eq!(self.written(), 0, "a file begins with the magic bytes");
        self.format = format;
        self.buffer.reserve(CHUNK_BYTES + CHUNK_BYTES / 8);
        self.raw(format.magic().as_bytes())
    }

    /// Writes information about the file, such as the version of the server.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn aux(&mut self, name: &[u8], value: &[u8]) -> WriteResult<S> {
        debug_assert!(
            self.written() > 0 || self.serves_clients,
            "`begin` was not called"
        );
        self.buffer.push(opcodes::AUX);
        self.text(name)?;
        self.text(value)
    }

    /// Writes the source of a function library.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn function(&mut self, source: &[u8]) -> WriteResult<S> {
        self.buffer.push(opcodes::FUNCTION);
        self.text(source)
    }

    /// Writes those of `blocks` that belong at `place`.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn module_blocks(&mut self, blocks: &[ModuleBlock], place: BlockPlace) -> WriteResult<S> {
        let mut here = blocks.iter().filter(|block| block.place == place);
        here.try_for_each(|block| module::write_block(self, block))
    }

    /// Begins the database number `db`. The reader uses the numbers of keys to size its hash tables.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn select(&mut self, db: u64, keys: u64, with_deadline: u64) -> WriteResult<S> {
        debug_assert!(
            with_deadline <= keys,
            "{with_deadline} of {keys} keys have a deadline"
        );
        self.buffer.push(opcodes::SELECT);
        push_length(&mut self.buffer, db);
        self.buffer.push(opcodes::RESIZE);
        push_length(&mut self.buffer, keys);
        push_length(&mut self.buffer, with_deadline);
        self.flush_if_full()
    }

    /// Writes a key with its deadline, its value, and its `usage` if given.
    ///
    /// # Errors
    /// See [`Self::begin`].
    #[inline]
    pub fn key(&mut self, entry: EntryRef<'_, Value>, usage: Option<Usage>) -> WriteResult<S> {
        debug_assert!(self.written() > 0, "`begin` was not called");
        self.key_head(entry, usage)?;
        self.write_body(entry)
    }

    /// Writes what precedes a key's value in a snapshot: its deadline, its usage, its type and its name.
    #[inline]
    fn key_head(&mut self, entry: EntryRef<'_, Value>, usage: Option<Usage>) -> WriteResult<S> {
        if entry.tag() == TAG_STREAM {
            self.producers_field(entry)?;
        }
        if let Some(deadline) = entry.deadline() {
            let deadline = i64::try_from(deadline).unwrap_or(i64::MAX);
            self.buffer.push(opcodes::DEADLINE_MS);
            self.buffer.extend_from_slice(&deadline.to_le_bytes());
        }
        match usage {
            Some(Usage::Idle(secs)) => {
                self.buffer.push(opcodes::IDLE);
                push_length(&mut self.buffer, secs);
            }
            Some(Usage::Frequency(frequency)) => {
                self.buffer
                    .extend_from_slice(&[opcodes::FREQUENCY, frequency]);
            }
            None => {}
        }
        let byte = match is_expiring_tag(entry.tag()) {
            true => self.elements_type(entry),
            false => type_byte(entry, self.format),
        };
        self.buffer.push(byte);
        self.text(entry.key())
    }

    /// Writes the end mark and the checksum. Returns the sink and the number of bytes written to it.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn finish(mut self) -> Result<(S, u64), S::Error> {
        debug_assert!(
            self.written() > 0,
            "a file without magic bytes cannot be read"
        );
        self.end()?;
        Ok((self.sink, self.written))
    }

    fn end(&mut self) -> WriteResult<S> {
        self.buffer.push(opcodes::END);
        self.flush()?;
        self.checksum()
    }

    fn checksum(&mut self) -> WriteResult<S> {
        let checksum = self.crc.take().map_or(0, |crc| crc.value());
        self.buffer.extend_from_slice(&checksum.to_le_bytes());
        self.flush()
    }

    /// Ends a DUMP payload with the RDB version of the writer's format and the checksum.
    pub(crate) fn end_value_payload(self) -> Result<S, S::Error> {
        let version = self.format.version();
        self.end_payload(version)
    }

    /// Ends the payload of DUMP or FUNCTION DUMP with the version and the checksum.
    pub(crate) fn end_payload(mut self, version: u16) -> Result<S, S::Error> {
        self.buffer.extend_from_slice(&version.to_le_bytes());
        self.flush()?;
        self.checksum()?;
        Ok(self.sink)
    }

    fn flush(&mut self) -> WriteResult<S> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        if let Some(crc) = &mut self.crc {
            crc.update(&self.buffer);
        }
        self.sink.chunk(&self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Sends the buffer to the sink if it has reached the size of a chunk.
    #[inline]
    fn flush_if_full(&mut self) -> WriteResult<S> {
        if self.buffer.len() >= CHUNK_BYTES {
            return self.flush();
        }
        Ok(())
    }

    /// Writes bytes without an encoding.
    #[inline]
    fn raw(&mut self, bytes: &[u8]) -> WriteResult<S> {
        if bytes.len() > CHUNK_BYTES {
            return self.raw_long(bytes);
        }
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full()
    }

    #[cold]
    fn raw_long(&mut self, bytes: &[u8]) -> WriteResult<S> {
        self.flush()?;
        if let Some(crc) = &mut self.crc {
            crc.update(bytes);
        }
        self.written += bytes.len() as u64;
        self.sink.long_text(bytes)
    }

    /// Writes a string as an integer if possible, else as in [`Self::long_text`].
    #[inline]
    fn text(&mut self, text: &[u8]) -> WriteResult<S> {
        if text.len() <= INT_TEXT_MAX
            && let Some(number) = parse_i64(text)
            && push_integer(&mut self.buffer, number)
        {
            return self.flush_if_full();
        }
        self.long_text(text)
    }

    /// Writes a string that is not an integer, compressed if that makes it shorter.
    #[inline]
    fn long_text(&mut self, text: &[u8]) -> WriteResult<S> {
        if text.len() > PLAIN_BYTES_MAX
            && !matches!(self.long_texts, LongTexts::Plain)
            && self.compressed(text)?
        {
            return Ok(());
        }
        push_length(&mut self.buffer, text.len() as u64);
        self.raw(text)
    }

    /// Writes a string in compressed form if that makes it shorter. Returns whether it did.
    fn compressed(&mut self, text: &[u8]) -> Result<bool, S::Error> {
        let at = self.written();
        let compressor = match &mut self.long_texts {
            LongTexts::Plain => return Ok(false),
            LongTexts::Compressed(compressor) => compressor,
            LongTexts::Noted(notes) => {
                let len = text.len();
                notes.push(LongText { at, len });
                return Ok(false);
            }
        };
        self.packed.clear();
        self.packed.shrink_to(ROOM_BYTES);
        let room = text.len() - SAVED_BYTES_MIN + 1;
        if !compressor.append(text, room, &mut self.packed) {
            return Ok(false);
        }
        debug_assert!(
            self.packed.len() + SAVED_BYTES_MIN <= text.len(),
            "compression does not save enough"
        );
        push_compressed(&mut self.buffer, self.packed.len(), text.len());
        let packed = std::mem::take(&mut self.packed);
        let written = self.raw(&packed);
        self.packed = packed;
        written.map(|()| true)
    }

    /// Writes a listpack as a string. In memory it has no total length and no end mark; they are added here.
    fn pack(&mut self, pack: &[u8]) -> WriteResult<S> {
        let mut blob = std::mem::take(&mut self.blob);
        blob.clear();
        blob.shrink_to(ROOM_BYTES);
        blob.extend_from_slice(&file_length(pack.len()));
        blob.extend_from_slice(pack);
        blob.push(PACK_END);
        let written = self.long_text(&blob);
        self.blob = blob;
        written
    }

    #[inline]
    fn write_item(&mut self, item: Item<'_>) -> WriteResult<S> {
        match item {
            Item::Bytes(text) => self.text(text),
            Item::Int(number) if push_integer(&mut self.buffer, number) => self.flush_if_full(),
            Item::Int(number) => self.long_text(Digits::of(number).as_bytes()),
        }
    }

    #[inline]
    fn write_body(&mut self, entry: EntryRef<'_, Value>) -> WriteResult<S> {
        if is_expiring_tag(entry.tag()) {
            return self.all_parts(entry);
        }
        if self.format == Format::Redis6 && self.plain(entry)? {
            return Ok(());
        }
        match entry.body() {
            Body::Int(number) => self.write_item(Item::Int(number)),
            Body::Bytes(bytes) => match kind_of_tag(entry.tag()) {
                Kind::String => self.text(bytes),
                Kind::List => {
                    push_length(&mut self.buffer, 1);
                    push_length(&mut self.buffer, NODE_LISTPACK);
                    self.pack(bytes)
                }
                Kind::Hash | Kind::SortedSet => {
                    debug_assert!(
                        !Listpack::new(bytes).is_empty(),
                        "a reader skips an empty hash or sorted set"
                    );
                    self.pack(bytes)
                }
                Kind::Set if entry.tag() == TAG_SET_INTSET => self.long_text(bytes),
                Kind::Set => self.members(Listpack::new(bytes)),
                Kind::Module => self.all_parts(entry),
                Kind::Stream => unreachable!("{STREAM_IS_OBJECT}"),
            },
            Body::Object(_) => self.all_parts(entry),
        }
    }

    fn members(&mut self, pack: Listpack<'_>) -> WriteResult<S> {
        debug_assert!(!pack.is_empty(), "a reader skips an empty set");
        push_length(&mut self.buffer, pack.len() as u64);
        for member in pack.iter() {
            self.write_item(member)?;
        }
        Ok(())
    }
}

/// The panic message for a stream that is stored inside its record: streams are always boxed.
const STREAM_IS_OBJECT: &str = "a stream is never in the record of its key";
/// The last byte of a listpack in a file.
const PACK_END: u8 = 0xff;

/// The four-byte total length that begins a listpack in a snapshot, for a listpack of `len` bytes in memory.
fn file_length(len: usize) -> [u8; 4] {
    let len = u32::try_from(len + FILE_EXTRA_BYTES);
    len.expect("a listpack has less than 4 GiB").to_le_bytes()
}

/// The type byte with which the value of `entry` is written.
#[inline]
fn type_byte(entry: EntryRef<'_, Value>, format: Format) -> u8 {
    debug_assert!(!is_expiring_tag(entry.tag()), "the deadlines would be lost");
    if format == Format::Redis6
        && let Some(byte) = plain::type_byte(kind_of(entry))
    {
        return byte;
    }
    match entry.body() {
        Body::Int(_) => value_types::STRING,
        Body::Bytes(_) => match kind_of_tag(entry.tag()) {
            Kind::String => value_types::STRING,
            Kind::List => value_types::LIST_LISTPACKS,
            Kind::Hash => value_types::HASH_LISTPACK,
            Kind::Set if entry.tag() == TAG_SET_INTSET => value_types::SET_INTSET,
            Kind::Set => value_types::SET,
            Kind::SortedSet => value_types::ZSET_LISTPACK,
            Kind::Module => value_types::MODULE,
            Kind::Stream => unreachable!("{STREAM_IS_OBJECT}"),
        },
        Body::Object(value) => match value {
            Value::String(_) => value_types::STRING,
            Value::List(_) => value_types::LIST_LISTPACKS,
            Value::Hash(_) => value_types::HASH,
            Value::Set(_) => value_types::SET,
            Value::Zset(_) => value_types::ZSET,
            Value::Stream(_) if format.has_idempotent_ids() => value_types::STREAM_4,
            Value::Stream(_) if format.has_consumer_activity() => value_types::STREAM_3,
            Value::Stream(_) => value_types::STREAM_2,
            Value::Module(_) => value_types::MODULE,
        },
    }
}

/// Writes a length in its shortest encoding.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the match arms limit the length to the width of each encoding"
)]
#[inline]
fn push_length(out: &mut Vec<u8>, length: u64) {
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
fn push_compressed(out: &mut Vec<u8>, packed: usize, len: usize) {
    out.push(0xc3);
    push_length(out, packed as u64);
    push_length(out, len as u64);
}

/// Builds an RDB file without keys, for use as the base file of the append-only log.
#[must_use]
pub fn empty_snapshot(now: Now) -> Vec<u8> {
    let options = WriteOptions {
        compression: Compression::Off,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    let Ok(()) = writer.begin();
    let (bits, created) = (usize::BITS.to_string(), now.unix_secs().to_string());
    for (name, value) in [
        ("redis-ver", REDIS_VERSION),
        ("redis-bits", &bits),
        ("ctime", &created),
        ("aof-base", "1"),
    ] {
        let Ok(()) = writer.aux(name.as_bytes(), value.as_bytes());
    }
    let Ok((bytes, _)) = writer.finish();
    bytes
}
