//! Writes RDB files: encodes values directly from their in-memory encoding and passes on the data in chunks.
//!
//! Shape: [`Writer`] is generic over its [`Sink`], but only reports the errors of the sink. The `Encoder` does the
//! work. It calls the sink through `dyn` once for each chunk, so it is compiled only once.
//! Cost: strings are copied once; values in a compact encoding are copied without decoding them.

mod array;
mod encoder;
mod expire_times;
mod module;
mod packer;
mod pages;
mod parts;
mod stream;

pub use packer::FilePacker;
pub(super) use stream::{idle_consumers, producers_to_save};

use super::read::Usage;
use super::{
    BlockPosition, CHECKPOINT_FORMAT, CHECKPOINT_MAGIC, Format, ListpackForm, ModuleBlock,
    SEED_FIELD, Target, opcodes,
};
use crate::value::Value;
use crate::value::expiring::Expired;
use crate::value::stream::StreamId;
use bytes::Bytes;
use dovetail_base::Now;
use dovetail_base::crc64::Crc64;
use dovetail_base::lzf::Compressor;
use dovetail_config::REDIS_VERSION;
use dovetail_memory::EntryRef;
use dovetail_seam::save_file::LongText;

/// The approximate size of a chunk.
const CHUNK_BYTES: usize = 64 << 10;

/// Where the writer sends its data.
///
/// ```
/// use dovetail_dataset::rdb::Sink;
/// use std::convert::Infallible;
///
/// /// Measures a snapshot without storing it.
/// struct Length(usize);
///
/// impl Sink for Length {
///     type Error = Infallible;
///
///     fn chunk(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
///         self.0 += bytes.len();
///         Ok(())
///     }
/// }
///
/// let mut length = Length(0);
/// let Ok(()) = length.long_text(&vec![b'x'; 100_000]);
/// assert_eq!(length.0, 100_000);
/// ```
pub trait Sink {
    /// The error of the sink.
    type Error: std::fmt::Debug;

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

    /// Tells the sink that the next `len` bytes are a string that a [`FilePacker`] needs in one piece.
    fn expect_long_text(&mut self, _len: usize) {}
}

impl Sink for Vec<u8> {
    type Error = std::convert::Infallible;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn long_text(&mut self, text: &[u8]) -> Result<(), Self::Error> {
        Sink::chunk(self, text)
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

    pub(in crate::rdb) const fn with_checksum(compression: Compression) -> Self {
        Self {
            compression,
            checksum: WriteChecksum::On,
        }
    }
}

/// How the writer treats strings that are long enough for compression.
#[derive(Debug)]
enum LongTexts {
    Plain,
    Compressed(Compressor),
    /// The writer only records the positions of long strings; a [`FilePacker`] compresses them later.
    Noted(Vec<LongText>),
}

/// A [`Sink`] whose methods return no errors.
pub(super) trait Output {
    fn chunk(&mut self, bytes: &[u8]);
    fn long_text(&mut self, text: &[u8]);
    fn expect_long_text(&mut self, len: usize);
    fn has_failed(&self) -> bool;
    /// `None` unless values may have cold pages.
    fn cold_pages(&mut self) -> Option<&mut pages::ColdPages>;
}

/// Keeps the first error of a sink for [`Writer`], and drops the bytes that follow the error.
#[derive(Debug)]
struct CheckedSink<S: Sink> {
    sink: S,
    error: Option<S::Error>,
    pages: Option<pages::ColdPages>,
}

impl<S: Sink> Output for CheckedSink<S> {
    fn chunk(&mut self, bytes: &[u8]) {
        if self.error.is_none() {
            self.error = self.sink.chunk(bytes).err();
        }
    }

    fn long_text(&mut self, text: &[u8]) {
        if self.error.is_none() {
            self.error = self.sink.long_text(text).err();
        }
    }

    fn expect_long_text(&mut self, len: usize) {
        if self.error.is_none() {
            self.sink.expect_long_text(len);
        }
    }

    fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    fn cold_pages(&mut self) -> Option<&mut pages::ColdPages> {
        self.pages.as_mut()
    }
}

/// The state of a [`Writer`].
#[derive(Debug)]
pub(super) struct State<O: ?Sized> {
    buffer: Vec<u8>,
    crc: Option<Crc64>,
    long_texts: LongTexts,
    /// Scratch buffer for a compressed string.
    packed: Vec<u8>,
    /// Scratch buffer for a listpack with its length and end mark.
    blob: Vec<u8>,
    /// The number of bytes that were passed to `output`.
    flushed: u64,
    format: Format,
    listpacks: ListpackForm,
    /// Whether hashes and sets are written with their expired elements.
    expired: Expired,
    /// Fields or members of the current value are omitted if their expire time is at or before this unix time in ms.
    hidden_until: u64,
    /// The ids of the pending entries of each consumer in the group that is being written.
    pending_ids: Vec<Vec<StreamId>>,
    /// Set if the server handles clients between the parts of a long value. Each part must then be quick to write.
    serves_clients: bool,
    /// Set if the output is taken away between the parts of a long value.
    is_streamed: bool,
    output: O,
}

/// The [`State`] of a writer with any type of sink. Its methods encode the data.
pub(super) type Encoder<'s> = State<dyn Output + 's>;

impl<O> State<O> {
    fn new(output: O, options: WriteOptions) -> Self {
        Self {
            buffer: Vec::new(),
            crc: (options.checksum == WriteChecksum::On).then(Crc64::new),
            long_texts: match options.compression {
                Compression::On => LongTexts::Compressed(Compressor::new()),
                Compression::Off => LongTexts::Plain,
            },
            packed: Vec::new(),
            blob: Vec::new(),
            flushed: 0,
            format: Target::DEFAULT.format,
            listpacks: Target::DEFAULT.listpacks,
            expired: Expired::Included,
            hidden_until: 0,
            pending_ids: Vec::new(),
            serves_clients: false,
            is_streamed: false,
            output,
        }
    }
}

impl<O: ?Sized> State<O> {
    fn memory(&self) -> usize {
        let long_texts = match &self.long_texts {
            LongTexts::Plain => 0,
            LongTexts::Compressed(_) => Compressor::MEMORY_BYTES,
            LongTexts::Noted(notes) => notes.capacity() * size_of::<LongText>(),
        };
        self.buffer.capacity() + self.packed.capacity() + self.blob.capacity() + long_texts
    }

    fn written(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }
}

/// Writes a snapshot.
///
/// After an error the output is incomplete: delete it and do not call the writer again.
#[derive(Debug)]
pub struct Writer<S: Sink>(State<CheckedSink<S>>);

type WriteResult<S> = Result<(), <S as Sink>::Error>;

impl<S: Sink> Writer<S> {
    /// A writer that sends its data to `sink`.
    pub fn new(sink: S, options: WriteOptions) -> Self {
        let output = CheckedSink {
            sink,
            error: None,
            pages: None,
        };
        Self(State::new(output, options))
    }

    pub(super) fn encoder(&mut self) -> &mut Encoder<'_> {
        &mut self.0
    }

    pub(super) fn into_sink(self) -> S {
        self.0.output.sink
    }

    /// Calls `write`, and returns the error that the sink has reported during the call.
    #[inline]
    fn write(&mut self, write: impl FnOnce(&mut Encoder<'_>)) -> WriteResult<S> {
        write(self.encoder());
        self.0.output.error.take().map_or(Ok(()), Err)
    }

    /// A writer of one DUMP payload for `target`.
    pub(super) fn for_payload(sink: S, compression: Compression, target: Target) -> Self {
        let mut writer = Self::new(sink, WriteOptions::with_checksum(compression));
        writer.0.format = target.format;
        writer.set_listpack_form(target.listpacks);
        writer
    }

    /// Chooses the form of listpacks; see [`Target::listpacks`].
    pub const fn set_listpack_form(&mut self, form: ListpackForm) {
        self.0.listpacks = form;
    }

    /// Makes the writer omit expired fields and members. Needed if the format cannot store their expire times and no
    /// primary will delete them after loading: they would otherwise never expire.
    pub fn leave_out_expired_elements(&mut self) {
        self.0.expired = Expired::Skipped;
    }

    /// The number of bytes written, including those that are still in the buffer.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.0.written()
    }

    /// The bytes of memory in the writer's buffers, without the sink.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.0.memory()
    }

    /// The sink.
    pub fn sink(&mut self) -> &mut S {
        &mut self.0.output.sink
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
        self.begin_with(format, format.magic().as_bytes())
    }

    /// Writes the header of a checkpoint: see [`crate::keyspace::cold::CheckpointWriter`].
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn begin_checkpoint(&mut self) -> WriteResult<S> {
        self.begin_with(CHECKPOINT_FORMAT, CHECKPOINT_MAGIC)
    }

    fn begin_with(&mut self, format: Format, magic: &[u8]) -> WriteResult<S> {
        debug_assert_eq!(self.written(), 0, "a file begins with the magic bytes");
        self.0.format = format;
        self.0.buffer.reserve(CHUNK_BYTES + CHUNK_BYTES / 8);
        self.write(|out| out.raw(magic))
    }

    /// Writes information about the file, such as the version of the server.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn aux(&mut self, name: &[u8], value: &[u8]) -> WriteResult<S> {
        self.write(|out| out.aux(name, value))
    }

    /// Like [`Self::aux`], and never compresses `value`.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub(crate) fn plain_aux(&mut self, name: &[u8], value: &[u8]) -> WriteResult<S> {
        self.begin_plain_aux(name, value.len())?;
        self.aux_part(value)
    }

    /// Like [`Self::plain_aux`], for a value of `len` bytes that follow in calls of [`Self::aux_part`].
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub(crate) fn begin_plain_aux(&mut self, name: &[u8], len: usize) -> WriteResult<S> {
        self.0.buffer.push(opcodes::AUX);
        self.write(|out| {
            out.text(name);
            out.length(len as u64);
        })
    }

    /// Writes the next bytes of the value that [`Self::begin_plain_aux`] has begun.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub(crate) fn aux_part(&mut self, part: &[u8]) -> WriteResult<S> {
        self.write(|out| out.raw(part))
    }

    /// Writes the source of a function library.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn function(&mut self, source: &[u8]) -> WriteResult<S> {
        self.0.buffer.push(opcodes::FUNCTION);
        self.write(|out| out.text(source))
    }

    /// Writes those of `blocks` that belong at `position`.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn module_blocks(
        &mut self,
        blocks: &[ModuleBlock],
        position: BlockPosition,
    ) -> WriteResult<S> {
        let mut here = blocks.iter().filter(|block| block.position == position);
        here.try_for_each(|block| self.write(|out| module::write_block(out, block)))
    }

    /// Begins the database number `db`. The reader uses the numbers of keys to size its hash tables.
    ///
    /// # Errors
    /// See [`Self::begin`].
    pub fn select(&mut self, db: u64, keys: u64, with_ttl: u64) -> WriteResult<S> {
        debug_assert!(
            with_ttl <= keys,
            "{with_ttl} of {keys} keys have an expire time"
        );
        self.write(|out| {
            out.buffer.push(opcodes::SELECT);
            out.length(db);
            out.buffer.push(opcodes::RESIZE);
            out.length(keys);
            out.length(with_ttl);
            out.flush_if_full();
        })
    }

    /// Writes a key with its expire time, its value, and its `usage` if given.
    ///
    /// # Errors
    /// See [`Self::begin`].
    #[inline]
    pub fn key(&mut self, entry: EntryRef<'_, Value>, usage: Option<Usage>) -> WriteResult<S> {
        debug_assert!(self.written() > 0, "`begin` was not called");
        self.write(|out| out.key(entry, usage))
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
        self.write(|out| out.end())?;
        Ok((self.0.output.sink, self.0.flushed))
    }
}

/// Builds an RDB file without keys, for use as the base file of the append-only log. `field` is the name and the value of a
/// further aux field, and `seed` goes into [`SEED_FIELD`].
#[must_use]
pub fn empty_snapshot(now: Now, field: (&str, &str), seed: Option<u64>) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), WriteOptions::with_checksum(Compression::Off));
    let Ok(()) = writer.begin();
    let bits = usize::BITS.to_string();
    let created = now.unix_secs().to_string();
    for (name, value) in [
        ("redis-ver", REDIS_VERSION),
        ("redis-bits", &bits),
        ("ctime", &created),
        field,
        ("aof-base", "1"),
    ] {
        let Ok(()) = writer.aux(name.as_bytes(), value.as_bytes());
    }
    if let Some(seed) = seed {
        let Ok(()) = writer.aux(SEED_FIELD.as_bytes(), seed.to_string().as_bytes());
    }
    let Ok((bytes, _)) = writer.finish();
    bytes
}
