//! Reads a snapshot and returns its contents as events, with the keys in batches.

use super::error::{RdbError, RdbErrorKind, ReadError, StepError, StepResult};
use super::foreign::unreadable;
use super::input::{Input, Source};
use super::module::{ModuleBlock, read_block};
use super::values::{
    DecodeContext, Dialect, PartialValue, Progress, begin_value, read_string, stream::producers,
};
use super::{PRODUCERS_FIELD, opcodes, value_types};
use crate::value::restore::{BuiltBody, BuiltValue, InvalidValue, Limits};
use crate::value::stream::Producers;
use crate::value::{Value, elements_in_record};
use dovetail_base::crc64::Crc64;
use dovetail_config::RdbVersionCheck;
use dovetail_memory::NewBody;
use std::ops::Range;

/// The reader returns a batch of keys once it has this many bytes, even if it has few keys.
const BATCH_BYTES: usize = 64 << 10;
/// When a batch is cleared for reuse, its buffer keeps at most this many bytes of capacity.
const ROOM_BYTES: usize = 1 << 20;
/// The first RDB version with a checksum.
const VERSION_CHECKSUM: u16 = 5;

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
        /// The number of keys with a deadline.
        with_deadline: u64,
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
    /// The deadline in unix milliseconds.
    pub deadline: Option<u64>,
    /// How recently or how often the key was used, if the file records it.
    pub usage: Option<Usage>,
    /// The type of the value in the file; see [`value_types`].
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
}

#[derive(Debug)]
struct BatchKey {
    key: Range<usize>,
    tag: u8,
    body: BatchBody,
    deadline: Option<u64>,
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

    /// The RDB type byte of the value of the key at `index`; see [`value_types`].
    #[must_use]
    pub fn kind(&self, index: usize) -> u8 {
        self.keys[index].kind
    }

    /// The deadline of key number `index`.
    #[must_use]
    #[inline]
    pub fn deadline(&self, index: usize) -> Option<u64> {
        self.keys[index].deadline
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
            BatchBody::Object(value) => match value.take() {
                Some(value) => NewBody::Object(value),
                None => NewBody::Bytes(&[]),
            },
        };
        LoadedKey {
            key: &self.bytes[entry.key.clone()],
            tag: entry.tag,
            body,
            deadline: entry.deadline,
            usage: entry.usage,
            kind: entry.kind,
            file_bytes: entry.file_bytes,
        }
    }

    fn clear(&mut self) {
        self.keys.clear();
        self.bytes.clear();
        self.bytes.shrink_to(ROOM_BYTES);
    }
}

/// A key whose value is being read.
#[derive(Clone, Debug)]
struct CurrentKey {
    key: Range<usize>,
    kind: u8,
    start: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Begin,
    Between,
    Ended,
}

/// Reads a snapshot.
#[derive(Debug)]
pub struct Reader<S> {
    input: Input<S>,
    context: DecodeContext,
    verify: VerifyChecksum,
    versions: RdbVersionCheck,
    batch_max: usize,
    state: State,
    version: u16,
    batch: Batch,
    /// Set while the caller borrows `batch` through the last event. The batch is emptied before the next event.
    is_batch_lent: bool,
    /// The file offset at which the current key begins, including its deadline, idle time or LFU counter.
    start: Option<u64>,
    deadline: Option<u64>,
    usage: Option<Usage>,
    /// The ids of idempotent XADDs from the last auxiliary field. They belong to the next key, if it is a stream.
    producers: Option<Box<Producers>>,
    current_key: Option<CurrentKey>,
    /// The value of the current key, as far as it has been read.
    partial: Option<PartialValue>,
    skipped: SkippedKeys,
    /// `name` and `value` hold the bytes that the last returned event borrows.
    name: Vec<u8>,
    value: Vec<u8>,
}

/// The maximum number of skipped keys whose names are kept.
const SKIPPED_NAMES_MAX: usize = 64;

/// Keys that were left out because their collections were empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedKeys {
    /// The number of skipped keys.
    pub count: u64,
    /// The names of the first skipped keys.
    pub names: Vec<Box<[u8]>>,
}

/// The result of one step of the reader.
enum Step {
    /// No event for the caller: take the next step.
    Continue,
    Keys,
    Aux,
    Function,
    ModuleBlock(Box<ModuleBlock>),
    Select(u64),
    Resize(u64, u64),
    Progress,
    End(ChecksumStatus),
}

impl<S: Source> Reader<S> {
    /// A reader for the data of `source`.
    pub fn new(source: S, options: ReadOptions) -> Self {
        let crc = (options.verify == VerifyChecksum::Yes).then(Crc64::new);
        Self {
            input: Input::new(source, crc, None),
            context: DecodeContext::new(options.limits, Dialect::Redis),
            verify: options.verify,
            versions: options.versions,
            batch_max: options.batch.max(1),
            state: State::Begin,
            version: 0,
            batch: Batch::default(),
            is_batch_lent: false,
            start: None,
            deadline: None,
            usage: None,
            producers: None,
            current_key: None,
            partial: None,
            skipped: SkippedKeys::default(),
            name: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Makes the reader only check the data: large collections are not kept, so it needs little memory.
    /// Duplicate members of such a collection are not always found.
    #[must_use]
    pub fn for_check(mut self) -> Self {
        debug_assert!(
            self.state == State::Begin,
            "values that were read before are kept"
        );
        self.context.is_check = true;
        self
    }

    /// The number of bytes that have been read.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// The RDB version of the file; 0 before the first event.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The keys that were left out because their collections were empty, as in Redis.
    #[must_use]
    pub const fn empty_keys_skipped(&self) -> &SkippedKeys {
        &self.skipped
    }

    /// Returns the source, and the buffered bytes that have not been read. After [`Event::End`], these are
    /// the first bytes of the data that follows the snapshot.
    pub fn into_rest(self) -> (S, Vec<u8>) {
        self.input.into_rest()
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
        debug_assert!(self.state != State::Ended, "the snapshot has ended");
        if std::mem::take(&mut self.is_batch_lent) {
            self.batch.clear();
        }
        let step = loop {
            match self.step() {
                Ok(Step::Continue) => {}
                Ok(step) => break step,
                Err(error) => return Err(self.with_position(error)),
            }
        };
        Ok(match step {
            Step::Continue | Step::Progress => Event::Progress,
            Step::Keys => {
                self.is_batch_lent = true;
                Event::Keys(&mut self.batch)
            }
            Step::Aux => Event::Aux {
                name: &self.name,
                value: &self.value,
            },
            Step::Function => Event::Function(&self.value),
            Step::ModuleBlock(block) => Event::ModuleBlock(block),
            Step::Select(db) => Event::Select(db),
            Step::Resize(keys, with_deadline) => Event::Resize {
                keys,
                with_deadline,
            },
            Step::End(checksum) => Event::End(checksum),
        })
    }

    fn with_position(&self, error: StepError<S::Error>) -> ReadError<S::Error> {
        let reason = match error {
            StepError::Source(error) => return ReadError::Source(error),
            StepError::Format(reason) => reason,
        };
        let current_key = self.current_key.as_ref();
        ReadError::Rdb(RdbError {
            offset: self.input.element_offset,
            key: current_key.map(|current_key| self.batch.bytes[current_key.key.clone()].into()),
            value_type: current_key.map(|current_key| current_key.kind),
            reason,
        })
    }

    fn step(&mut self) -> StepResult<Step, S::Error> {
        match self.state {
            State::Begin => {
                self.read_header()?;
                self.state = State::Between;
            }
            State::Between => {}
            State::Ended => return Ok(Step::End(ChecksumStatus::Unverified)),
        }
        if self.partial.is_some() {
            return self.continue_value();
        }
        if self.batch.len() >= self.batch_max || self.batch.bytes.len() >= BATCH_BYTES {
            return Ok(Step::Keys);
        }
        let opcode = self.input.peek()?;
        match opcode {
            ..opcodes::KEPT_KEY => self.begin_key(opcode),
            opcodes::IDLE | opcodes::FREQUENCY | opcodes::DEADLINE | opcodes::DEADLINE_MS => {
                self.read_key_attribute(opcode)
            }
            _ if !self.batch.is_empty() => Ok(Step::Keys),
            _ => self.read_opcode(opcode),
        }
    }

    /// Reads the header of the file: the magic bytes and the RDB version.
    fn read_header(&mut self) -> StepResult<(), S::Error> {
        let magic: [u8; 9] = match self.input.array() {
            // Report a file that is shorter than the header as "not a snapshot", not as truncated.
            Err(StepError::Format(_)) => return Err(RdbErrorKind::NotRdb.into()),
            magic => magic?,
        };
        let number = |digits: &[u8]| -> Option<u16> {
            let is_number = digits.iter().all(u8::is_ascii_digit);
            let text = std::str::from_utf8(digits).ok()?;
            text.parse().ok().filter(|_| is_number)
        };
        let (digits, dialect) = if let Some(digits) = magic.strip_prefix(b"REDIS") {
            (digits, Dialect::Redis)
        } else if let Some(digits) = magic.strip_prefix(b"VALKEY") {
            (digits, Dialect::Valkey)
        } else {
            return Err(RdbErrorKind::NotRdb.into());
        };
        self.version = number(digits).ok_or(RdbErrorKind::NotRdb)?;
        self.context.dialect = dialect;
        if self.version == 0 || Dialect::of(self.version, self.versions) != Some(dialect) {
            let name = String::from_utf8_lossy(&magic).into_owned();
            return Err(RdbErrorKind::Version(name.into()).into());
        }
        Ok(())
    }

    fn read_key_attribute(&mut self, opcode: u8) -> StepResult<Step, S::Error> {
        self.start.get_or_insert(self.input.offset());
        self.input.skip_byte();
        match opcode {
            opcodes::IDLE => self.usage = Some(Usage::Idle(self.input.length()?)),
            opcodes::FREQUENCY => self.usage = Some(Usage::Frequency(self.input.byte()?)),
            opcodes::DEADLINE => {
                let secs = i64::from(i32::from_le_bytes(self.input.array()?));
                self.deadline = deadline_of(secs.saturating_mul(1000));
            }
            _ => self.deadline = deadline_of(i64::from_le_bytes(self.input.array()?)),
        }
        Ok(Step::Continue)
    }

    #[inline]
    fn begin_key(&mut self, kind: u8) -> StepResult<Step, S::Error> {
        debug_assert!(
            self.current_key.is_none(),
            "the key before this one has no value yet"
        );
        let start = self.start.take().unwrap_or(self.input.offset());
        if !value_types::is_known(kind) {
            return Err(unreadable(kind, self.context.dialect).into());
        }
        self.input.skip_byte();
        let text = self.input.string()?;
        let from = self.batch.bytes.len();
        self.batch.bytes.extend_from_slice(self.input.bytes(&text));
        self.current_key = Some(CurrentKey {
            key: from..self.batch.bytes.len(),
            kind,
            start,
        });
        if kind == value_types::STRING {
            let made = read_string(&mut self.input, &mut self.batch.bytes)?;
            self.finish(made);
            return Ok(Step::Continue);
        }
        let progress = begin_value(
            kind,
            &mut self.input,
            &mut self.context,
            &mut self.batch.bytes,
        );
        self.handle_progress(progress)
    }

    fn continue_value(&mut self) -> StepResult<Step, S::Error> {
        debug_assert!(self.current_key.is_some(), "the value belongs to no key");
        let Some(partial) = self.partial.take() else {
            return Ok(Step::Continue);
        };
        let progress = partial.read_more(&mut self.input, &mut self.context, &mut self.batch.bytes);
        self.handle_progress(progress)
    }

    fn handle_progress(
        &mut self,
        progress: StepResult<Progress, S::Error>,
    ) -> StepResult<Step, S::Error> {
        match progress {
            Ok(Progress::Done(made)) => {
                self.finish(made);
                Ok(Step::Continue)
            }
            Ok(Progress::Parts(partial)) => {
                // Only the length has been read so far, so go on without reporting progress to the caller.
                let is_new = partial.has_no_elements_yet();
                self.partial = Some(partial);
                Ok(if is_new {
                    Step::Continue
                } else {
                    Step::Progress
                })
            }
            Err(StepError::Format(RdbErrorKind::InvalidValue(InvalidValue::Empty))) => {
                self.skip_empty_key();
                Ok(Step::Continue)
            }
            Err(error) => Err(error),
        }
    }

    #[inline]
    fn finish(&mut self, mut made: BuiltValue) {
        debug_assert!(self.current_key.is_some(), "the value would be lost");
        let Some(current_key) = self.current_key.take() else {
            return;
        };
        debug_assert!(
            current_key.key.end <= self.batch.bytes.len(),
            "the bytes of the key were dropped with those of its value"
        );
        if self.producers.is_some() {
            self.give_producers(&mut made);
        }
        let body = match made.body {
            BuiltBody::Int(number) => BatchBody::Int(number),
            BuiltBody::InBuffer => BatchBody::Bytes(current_key.key.end..self.batch.bytes.len()),
            BuiltBody::Object(value) => BatchBody::Object(Some(value)),
        };
        self.batch.keys.push(BatchKey {
            key: current_key.key,
            tag: made.tag,
            body,
            deadline: self.deadline.take(),
            usage: self.usage.take(),
            kind: current_key.kind,
            file_bytes: self.input.offset() - current_key.start,
        });
    }

    /// If `made` is a stream, gives it the ids of idempotent XADDs from the auxiliary field before its key.
    #[cold]
    fn give_producers(&mut self, made: &mut BuiltValue) {
        let producers = self.producers.take();
        if let BuiltBody::Object(value) = &mut made.body
            && let (Value::Stream(stream), Some(producers)) = (&mut **value, producers)
        {
            stream.set_producers(*producers);
        }
    }

    /// Drops the current key, because its collection is empty.
    fn skip_empty_key(&mut self) {
        debug_assert!(
            self.partial.is_none(),
            "the rest of the skipped value would be read for another key"
        );
        self.skipped.count += 1;
        if let Some(current_key) = self.current_key.take() {
            if self.skipped.names.len() < SKIPPED_NAMES_MAX {
                let name = &self.batch.bytes[current_key.key.clone()];
                self.skipped.names.push(name.into());
            }
            self.batch.bytes.truncate(current_key.key.start);
        }
        (self.deadline, self.usage) = (None, None);
    }

    /// Reads an opcode that is not part of a key, and its data.
    fn read_opcode(&mut self, opcode: u8) -> StepResult<Step, S::Error> {
        debug_assert!(
            self.batch.is_empty(),
            "the keys before a SELECT would get into the wrong database"
        );
        self.input.skip_byte();
        match opcode {
            opcodes::AUX => {
                read_string_into(&mut self.input, &mut self.name)?;
                read_string_into(&mut self.input, &mut self.value)?;
                if self.name == PRODUCERS_FIELD {
                    self.producers = read_producers(&self.value)?;
                    return Ok(Step::Continue);
                }
                Ok(Step::Aux)
            }
            opcodes::FUNCTION => {
                read_string_into(&mut self.input, &mut self.value)?;
                Ok(Step::Function)
            }
            opcodes::SELECT => Ok(Step::Select(self.input.length()?)),
            opcodes::RESIZE => Ok(Step::Resize(self.input.length()?, self.input.length()?)),
            opcodes::SLOT_INFO => {
                for _ in 0..3 {
                    self.input.length()?;
                }
                Ok(Step::Continue)
            }
            opcodes::TEMPLATE if self.context.dialect == Dialect::Redis => {
                self.context.templates.add(&mut self.input)?;
                Ok(Step::Continue)
            }
            opcodes::MODULE_AUX => Ok(match read_block(&mut self.input)? {
                Some(block) => Step::ModuleBlock(Box::new(block)),
                None => Step::Continue,
            }),
            opcodes::FUNCTION_OLD => {
                Err(RdbErrorKind::Unsupported("functions of Redis 7.0's release candidates").into())
            }
            opcodes::END => {
                self.state = State::Ended;
                Ok(Step::End(self.check_checksum()?))
            }
            _ => Err(unreadable(opcode, self.context.dialect).into()),
        }
    }

    fn check_checksum(&mut self) -> StepResult<ChecksumStatus, S::Error> {
        if self.version < VERSION_CHECKSUM {
            return Ok(ChecksumStatus::Absent);
        }
        let computed = self.input.checksum();
        let stored = u64::from_le_bytes(self.input.array()?);
        match computed {
            _ if self.verify == VerifyChecksum::No => Ok(ChecksumStatus::Unverified),
            _ if stored == 0 => Ok(ChecksumStatus::Absent),
            Some(computed) if computed != stored => {
                Err(RdbErrorKind::Checksum { stored, computed }.into())
            }
            _ => Ok(ChecksumStatus::Valid),
        }
    }
}

/// Decodes the auxiliary field that holds the ids of a stream's idempotent XADDs.
fn read_producers(field: &[u8]) -> Result<Option<Box<Producers>>, RdbErrorKind> {
    let mut input = Input::new(field, None, Some(field.len()));
    match producers(&mut input) {
        Ok(_) if input.offset() != field.len() as u64 => Err(RdbErrorKind::TrailingBytes),
        Ok(producers) => Ok(producers.map(Box::new)),
        Err(StepError::Source(never)) => match never {},
        Err(StepError::Format(reason)) => Err(reason),
    }
}

fn read_string_into<S: Source>(
    input: &mut Input<S>,
    into: &mut Vec<u8>,
) -> StepResult<(), S::Error> {
    let text = input.string()?;
    into.clear();
    into.extend_from_slice(input.bytes(&text));
    Ok(())
}

/// Converts a deadline in unix milliseconds: -1 means none, and a time before 1970 becomes 0.
fn deadline_of(millis: i64) -> Option<u64> {
    (millis != -1).then(|| u64::try_from(millis).unwrap_or(0))
}
