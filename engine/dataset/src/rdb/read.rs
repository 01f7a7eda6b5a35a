//! Reads an RDB file and returns its contents as events, with the keys in batches.

mod decoder;

pub(super) use decoder::Decoder;

use super::Origin;
use super::compressed::Expanding;
use super::error::{RdbError, ReadError, StepResult};
use super::input::{Buffered, Source};
use super::module::ModuleBlock;
use crate::keyspace::cold::Tier;
use crate::value::restore::Limits;
use crate::value::{Value, elements_in_record};
use dovetail_config::RdbVersionCheck;
use dovetail_memory::NewBody;
use std::convert::Infallible;
use std::ops::Range;
use std::rc::Rc;

/// The reader returns a batch of keys once it has this many bytes, even if it has few keys.
const BATCH_BYTES: usize = 64 << 10;
/// When a batch is cleared for reuse, its buffer keeps at most this many bytes of capacity.
const ROOM_BYTES: usize = 1 << 20;

const _: () = assert!(
    BATCH_BYTES <= ROOM_BYTES,
    "the buffer of a normal batch is used again"
);

/// Whether the reader verifies the checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyChecksum {
    /// The reader verifies the checksum.
    Yes,
    /// The reader does not even compute the checksum, which saves time.
    No,
}

/// Options for reading a snapshot.
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// The sizes up to which values get a compact encoding.
    pub limits: Limits,
    /// Whether collections get the hash seed of the snapshot, if it has one, in place of the one in `limits`.
    pub adopts_seed: bool,
    /// Whether the reader verifies the checksum.
    pub verify: VerifyChecksum,
    /// Whether the reader refuses versions that are newer than this server.
    pub versions: RdbVersionCheck,
    /// The maximum number of keys in a batch.
    pub batch: usize,
}

/// The result of verifying the checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumStatus {
    /// The checksum is correct.
    Valid,
    /// The file has no checksum.
    Absent,
    /// The reader did not verify the checksum.
    Unverified,
}

/// How recently or how often a key was used, as the snapshot records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Seconds since the last access.
    Idle(u64),
    /// The LFU access counter, which is logarithmic.
    Frequency(u8),
}

/// An item that the reader has found in a snapshot. Items come in the order of the file.
#[derive(Debug)]
pub enum Event<'r> {
    /// Information about the file, such as the version of the server that wrote it.
    Aux {
        /// The name of the field.
        name: &'r [u8],
        /// The value of the field.
        value: &'r [u8],
    },
    /// The hash seed of the server that wrote the snapshot. Only with [`ReadOptions::adopts_seed`].
    Seed(u64),
    /// The source of a library of functions.
    Function(&'r [u8]),
    /// Data that a module has written beside the keys. Empty blocks are skipped.
    ModuleBlock(Box<ModuleBlock>),
    /// The next keys belong to this database.
    Select(u64),
    /// The number of keys of the database. It is a hint and may be wrong.
    Resize {
        /// The number of all keys.
        keys: u64,
        /// The number of keys with a TTL.
        with_ttl: u64,
    },
    /// A batch of keys. They belong to the database of the last [`Event::Select`], or to database 0 without one.
    Keys(&'r mut Batch),
    /// The reader has read a part of a large value. The caller can do other work before it continues.
    Progress,
    /// The end of the snapshot. The source may contain other data after it.
    End(ChecksumStatus),
}

/// One key of a batch.
#[derive(Debug)]
pub struct LoadedKey<'r> {
    /// The key.
    pub key: &'r [u8],
    /// The type tag for the key's record.
    pub tag: u8,
    /// The value, in the form in which the key's record stores it.
    pub body: NewBody<'r, Value>,
    /// The expire time in unix milliseconds.
    pub expire_time: Option<u64>,
    /// How recently or how often the key was used, if the file records it.
    pub usage: Option<Usage>,
    /// The type of the value in the file; see [`value_types`](super::value_types).
    pub kind: u8,
    /// Bytes that the key, its value and their opcodes take in the file.
    pub file_bytes: u64,
}

impl LoadedKey<'_> {
    /// The number of elements, members or fields; `None` for a string.
    #[must_use]
    pub fn elements(&self) -> Option<usize> {
        match &self.body {
            NewBody::Bytes(bytes) => elements_in_record(self.tag, bytes),
            NewBody::Object(value) => value.elements(),
            NewBody::Int(_) | NewBody::Parts(_) => None,
        }
    }
}

/// Keys with their values, ready to store in the keyspace.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    keys: Vec<BatchKey>,
    /// What the keys take in the file. Unlike `bytes`, it includes the values that have their own allocations.
    file_bytes: u64,
}

#[derive(Debug)]
struct BatchKey {
    key: Range<usize>,
    tag: u8,
    body: BatchBody,
    expire_time: Option<u64>,
    usage: Option<Usage>,
    kind: u8,
    file_bytes: u64,
}

#[derive(Debug)]
enum BatchBody {
    Int(i64),
    Bytes(Range<usize>),
    Object(Option<Box<Value>>),
}

impl Batch {
    /// The number of keys.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether the batch has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The name of the key at `index`, so that the caller can prefetch memory before it takes the key.
    ///
    /// # Panics
    /// When `index` is out of range. This also applies to the other methods that take an index.
    #[must_use]
    #[inline]
    pub fn key(&self, index: usize) -> &[u8] {
        &self.bytes[self.keys[index].key.clone()]
    }

    /// The RDB type byte of the value of the key at `index`; see [`value_types`](super::value_types).
    #[must_use]
    pub fn kind(&self, index: usize) -> u8 {
        self.keys[index].kind
    }

    /// The expire time of key number `index`.
    #[must_use]
    #[inline]
    pub fn expire_time(&self, index: usize) -> Option<u64> {
        self.keys[index].expire_time
    }

    /// Takes key number `index` out of the batch. A large value is moved, so take each key only once.
    #[inline]
    pub fn take(&mut self, index: usize) -> LoadedKey<'_> {
        let entry = &mut self.keys[index];
        debug_assert!(
            !matches!(entry.body, BatchBody::Object(None)),
            "the key was taken before: its value would be empty now"
        );

        let body = match &mut entry.body {
            BatchBody::Int(number) => NewBody::Int(*number),
            BatchBody::Bytes(range) => NewBody::Bytes(&self.bytes[range.clone()]),
            BatchBody::Object(value) => value.take().map_or(NewBody::Bytes(&[]), NewBody::Object),
        };
        LoadedKey {
            key: &self.bytes[entry.key.clone()],
            tag: entry.tag,
            body,
            expire_time: entry.expire_time,
            usage: entry.usage,
            kind: entry.kind,
            file_bytes: entry.file_bytes,
        }
    }

    fn has_enough_bytes(&self) -> bool {
        self.bytes.len() >= BATCH_BYTES || self.file_bytes >= BATCH_BYTES as u64
    }

    fn clear(&mut self) {
        self.file_bytes = 0;
        self.keys.clear();
        self.bytes.clear();
        self.bytes.shrink_to(ROOM_BYTES);
    }
}

/// Keys that were left out because their collections were empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedKeys {
    /// The number of skipped keys.
    pub count: u64,
    /// The names of the first skipped keys.
    pub names: Vec<Box<[u8]>>,
}

/// An [`Event`] without the data that it borrows from [`EventData`].
pub(super) enum EventKind {
    Keys,
    Aux,
    Function,
    /// An event that borrows nothing.
    Other(Event<'static>),
}

/// The data that the caller borrows from a reader until it asks for the next event.
#[derive(Debug, Default)]
pub(super) struct EventData {
    batch: Batch,
    /// The name of an auxiliary field.
    name: Vec<u8>,
    /// The value of an auxiliary field, or the source of a library.
    value: Vec<u8>,
    pub(super) skipped: SkippedKeys,
    pub(super) origin: Origin,
}

impl EventData {
    pub(super) fn event(&mut self, step: EventKind) -> Event<'_> {
        match step {
            EventKind::Keys => Event::Keys(&mut self.batch),
            EventKind::Aux => Event::Aux {
                name: &self.name,
                value: &self.value,
            },
            EventKind::Function => Event::Function(&self.value),
            EventKind::Other(event) => event,
        }
    }
}

/// Makes an error of the source look like the end of the data to the decoder, and keeps the error for [`Reader`].
#[derive(Debug)]
struct CheckedSource<S: Source> {
    source: S,
    error: Option<S::Error>,
}

impl<S: Source> Source for CheckedSource<S> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        Ok(self.source.fill(into).unwrap_or_else(|error| {
            self.error = Some(error);
            0
        }))
    }
}

/// Reads a snapshot.
#[derive(Debug)]
pub struct Reader<S: Source> {
    input: Buffered<Expanding<CheckedSource<S>>>,
    decoder: Decoder,
}

impl<S: Source> Reader<S> {
    /// A reader for the data of `source`.
    pub fn new(source: S, options: ReadOptions) -> Self {
        let decoder = Decoder::new(options);
        let error = None;
        let source = Expanding::new(CheckedSource { source, error });
        let input = Buffered::new(source, decoder.new_checksum());
        Self { input, decoder }
    }

    /// Lets this reader move the pages of large collections to `tier` while it reads them.
    #[must_use]
    pub fn paging_to(mut self, tier: Option<&Rc<Tier>>) -> Self {
        self.decoder.context.tier = tier.cloned();
        self
    }

    /// Tells this reader how many bytes of memory are left. If they are few, it builds large collections in a slower way that needs less.
    pub const fn set_spare_memory(&mut self, bytes: u64) {
        self.decoder.context.spare_memory = bytes;
    }

    /// Lets this reader accept a checkpoint. The caller must then handle its auxiliary fields, which have the cold keys.
    #[must_use]
    pub const fn accepting_checkpoint(mut self) -> Self {
        self.decoder.accepts_checkpoint = true;
        self
    }

    /// The number of bytes that have been read from the source. In a compressed file, it grows by whole blocks.
    #[must_use]
    pub fn offset(&self) -> u64 {
        let compressed = self.input.source.compressed_offset();
        compressed.unwrap_or_else(|| self.input.offset())
    }

    /// The RDB version of the file; 0 before the first event.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.decoder.version
    }

    /// The keys that were left out because their collections were empty, as in Redis.
    #[must_use]
    pub const fn empty_keys_skipped(&self) -> &SkippedKeys {
        &self.decoder.data.skipped
    }

    /// What the snapshot shows of the server that wrote it. Valid once it has ended.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        self.decoder.data.origin
    }

    /// Returns the source, and the buffered bytes that have not been read. After [`Event::End`], these are
    /// the first bytes of the data that follows the snapshot.
    pub fn into_rest(self) -> (S, Vec<u8>) {
        let rest = [self.input.unread(), &self.input.source.file.unread].concat();
        (self.input.source.file.source.source, rest)
    }

    /// Reads up to the next event. Do not call it again after [`Event::End`] or an error.
    ///
    /// # Errors
    /// When the source fails or the data is not a valid snapshot. The keys that were read since the last
    /// event are lost then.
    #[expect(
        clippy::should_implement_trait,
        reason = "an event borrows from the reader"
    )]
    pub fn next(&mut self) -> Result<Event<'_>, ReadError<S::Error>> {
        let mut step = self.decoder.advance(&mut self.input);
        let frame = match &mut step {
            Ok(EventKind::Other(Event::End(checksum))) => self.finish_frame(checksum),
            Ok(_) => Ok(()),
            Err(_) => self.input.source.check(),
        };

        // The first failure on the way from the source to the decoder is the cause of the others.
        if let Some(error) = self.input.source.file.source.error.take() {
            return Err(ReadError::Source(error));
        }
        if let Err(reason) = frame {
            return Err(ReadError::Rdb(RdbError {
                offset: self.offset(),
                key: None,
                value_type: None,
                reason,
            }));
        }
        Ok(self.decoder.data.event(step.map_err(ReadError::Rdb)?))
    }

    /// In a compressed file, the checksums of the frame take the place of that of the snapshot.
    fn finish_frame(&mut self, checksum: &mut ChecksumStatus) -> StepResult<()> {
        let unused = self.input.unread().len();
        if self.input.source.finish(unused)? {
            *checksum = ChecksumStatus::Valid;
        }
        Ok(())
    }
}
