//! Decodes the opcodes and keys of a snapshot, for both `Reader` and `PushReader`.

use super::{
    BatchBody, BatchKey, ChecksumStatus, Event, EventData, EventKind, ReadOptions, Usage,
    VerifyChecksum,
};
use crate::rdb::compressed::{self, COMPRESSED_MAGIC};
use crate::rdb::error::{RdbError, RdbErrorKind, StepResult};
use crate::rdb::foreign::unreadable;
use crate::rdb::input::{Buffered, Input};
use crate::rdb::module::read_block;
use crate::rdb::values::stream::{ActiveTimes, producers};
use crate::rdb::values::{
    DecodeContext, Dialect, PartialValue, Progress, begin_value, read_string,
};
use crate::rdb::{ACTIVE_TIMES_FIELD, Format, Origin, PRODUCERS_FIELD, opcodes, value_types};
use crate::rdb::{CHECKPOINT_FORMAT, CHECKPOINT_MAGIC, SEED_FIELD};
use crate::value::ElementHasher;
use crate::value::restore::{BuiltBody, BuiltValue, InvalidValue};
use crate::value::stream::{Producers, Stream};
use dovetail_base::crc64::Crc64;
use dovetail_base::number::parse_u64;
use dovetail_config::RdbVersionCheck;
use std::ops::Range;

/// The first RDB version with a checksum.
const VERSION_CHECKSUM: u16 = 5;
/// The maximum number of skipped keys whose names are kept.
const SKIPPED_NAMES_MAX: usize = 64;

/// A key whose value is being read.
#[derive(Debug)]
struct CurrentKey {
    /// The position of the key's name in the bytes of the batch.
    name: Range<usize>,
    kind: u8,
    start: u64,
}

/// The state of reading a snapshot, without the source of its bytes.
#[derive(Debug)]
pub(in crate::rdb) struct Decoder {
    pub(in crate::rdb) context: DecodeContext,
    pub(in crate::rdb) data: EventData,
    /// The RDB version; 0 until the header has been read.
    pub(super) version: u16,
    pub(super) accepts_checkpoint: bool,
    adopts_seed: bool,
    verify: VerifyChecksum,
    versions: RdbVersionCheck,
    batch_max: usize,
    has_ended: bool,
    /// Set if the last event was a batch of keys. The batch is emptied before the next event.
    is_batch_lent: bool,
    /// The file offset at which the current key begins, including its expire time, idle time or LFU counter.
    start: Option<u64>,
    expire_time: Option<u64>,
    usage: Option<Usage>,
    /// The ids of idempotent XADDs from the last auxiliary field. They belong to the next stream.
    producers: Option<Box<Producers>>,
    /// Like `producers`, for the active times of consumers.
    active_times: Vec<ActiveTimes>,
    /// Whether a stream so far has had idempotent ids, or settings for them.
    has_idempotent_ids: bool,
    current_key: Option<CurrentKey>,
    /// The value of the current key, as far as it has been read.
    partial: Option<PartialValue>,
}

impl Decoder {
    pub(in crate::rdb) fn new(options: ReadOptions) -> Self {
        Self {
            context: DecodeContext::new(options.limits, Dialect::Redis),
            data: EventData::default(),
            version: 0,
            accepts_checkpoint: false,
            adopts_seed: options.adopts_seed,
            verify: options.verify,
            versions: options.versions,
            batch_max: options.batch.max(1),
            has_ended: false,
            is_batch_lent: false,
            start: None,
            expire_time: None,
            usage: None,
            producers: None,
            active_times: Vec::new(),
            has_idempotent_ids: false,
            current_key: None,
            partial: None,
        }
    }

    /// The checksum that the input must compute; `None` if it is not verified.
    pub(in crate::rdb) fn new_checksum(&self) -> Option<Crc64> {
        (self.verify == VerifyChecksum::Yes).then(Crc64::new)
    }

    pub(in crate::rdb) fn advance(&mut self, input: &mut Input<'_>) -> Result<EventKind, RdbError> {
        debug_assert!(!self.has_ended, "the snapshot has ended");
        if self.is_batch_lent {
            self.data.batch.clear();
        }
        let step = self.next_step(input);
        let is_valkey = self.context.dialect == Dialect::Valkey;
        let reads = |format: &Format| !is_valkey && self.version >= format.version();
        self.data.origin = Origin {
            is_valkey,
            format_with_ids: [Format::Redis88, Format::Redis86].into_iter().find(reads),
            has_idempotent_ids: self.has_idempotent_ids,
            listpacks: input.listpack_form,
        };
        self.is_batch_lent = matches!(step, Ok(EventKind::Keys));
        let key = self.current_key.as_ref();
        step.map_err(|reason| RdbError {
            offset: input.element_offset,
            key: key.map(|key| self.data.batch.bytes[key.name.clone()].into()),
            value_type: key.map(|key| key.kind),
            reason,
        })
    }

    /// Decodes until there is something to report: a full batch of keys, progress within a long
    /// value, or the event of another opcode.
    fn next_step(&mut self, input: &mut Input<'_>) -> StepResult<EventKind> {
        if self.has_ended {
            return Ok(EventKind::Other(Event::End(ChecksumStatus::Unverified)));
        }
        // The version is 0 until the header is read.
        if self.version == 0 {
            self.read_header(input)?;
        }

        loop {
            let batch = &mut self.data.batch;
            // Test before `take`, which would copy the large value of `partial` for every key.
            if self.partial.is_some()
                && let Some(partial) = self.partial.take()
            {
                debug_assert!(self.current_key.is_some(), "the value belongs to no key");
                let progress = partial.read_more(input, &mut self.context, &mut batch.bytes);
                self.handle_progress(progress, input.offset())?;
                if self
                    .partial
                    .as_ref()
                    .is_some_and(|partial| partial.is_started)
                {
                    return Ok(EventKind::Other(Event::Progress));
                }
                continue;
            }

            if batch.len() >= self.batch_max || batch.has_enough_bytes() {
                return Ok(EventKind::Keys);
            }
            let opcode = input.peek()?;
            match opcode {
                // `KEPT_KEY` is the lowest opcode, so any byte below it is the type of a key.
                ..opcodes::KEPT_KEY => self.begin_key(opcode, input)?,
                opcodes::IDLE
                | opcodes::FREQUENCY
                | opcodes::EXPIRE_TIME
                | opcodes::EXPIRE_TIME_MS => {
                    self.read_key_attribute(opcode, input)?;
                }
                // Deliver the keys that precede this opcode first.
                _ if !batch.is_empty() => return Ok(EventKind::Keys),
                _ => {
                    if let Some(step) = self.read_opcode(opcode, input)? {
                        return Ok(step);
                    }
                }
            }
        }
    }

    /// Reads the header of the file: the magic bytes and the RDB version.
    fn read_header(&mut self, input: &mut Input<'_>) -> StepResult<()> {
        // Report a file that is shorter than the header as "not a snapshot", not as truncated.
        let magic: [u8; 9] = input.array().map_err(|_| RdbErrorKind::NotRdb)?;
        if magic[..8] == CHECKPOINT_MAGIC[..8] {
            self.version = CHECKPOINT_FORMAT.version();
            if !self.accepts_checkpoint {
                return Err(RdbErrorKind::Checkpoint);
            }
            if magic != *CHECKPOINT_MAGIC {
                let what = "the format of this checkpoint; save an RDB snapshot with the version that wrote it";
                return Err(RdbErrorKind::Unsupported(what));
            }
            return Ok(());
        }

        let number = |digits: &[u8]| -> Option<u16> {
            if !digits.iter().all(u8::is_ascii_digit) {
                return None;
            }
            std::str::from_utf8(digits).ok()?.parse().ok()
        };
        let (digits, dialect) = if let Some(digits) = magic.strip_prefix(b"REDIS") {
            (digits, Dialect::Redis)
        } else if let Some(digits) = magic.strip_prefix(b"VALKEY") {
            (digits, Dialect::Valkey)
        } else if magic.starts_with(COMPRESSED_MAGIC) {
            return Err(compressed::unsupported(&magic));
        } else {
            return Err(RdbErrorKind::NotRdb);
        };

        self.version = number(digits).ok_or(RdbErrorKind::NotRdb)?;
        self.context.dialect = dialect;
        if self.version == 0 || Dialect::of(self.version, self.versions) != Some(dialect) {
            let name = String::from_utf8_lossy(&magic).into_owned();
            return Err(RdbErrorKind::Version(name.into()));
        }
        Ok(())
    }

    fn read_key_attribute(&mut self, opcode: u8, input: &mut Input<'_>) -> StepResult<()> {
        self.start.get_or_insert(input.offset());
        input.skip_byte();
        match opcode {
            opcodes::IDLE => self.usage = Some(Usage::Idle(input.length()?)),
            opcodes::FREQUENCY => self.usage = Some(Usage::Frequency(input.byte()?)),
            opcodes::EXPIRE_TIME => {
                let secs = i64::from(i32::from_le_bytes(input.array()?));
                self.expire_time = expire_time_of(secs.saturating_mul(1000));
            }
            _ => self.expire_time = expire_time_of(i64::from_le_bytes(input.array()?)),
        }
        Ok(())
    }

    /// Reads the name of a key with the type byte `kind`, and begins to read its value.
    #[inline]
    fn begin_key(&mut self, kind: u8, input: &mut Input<'_>) -> StepResult<()> {
        debug_assert!(
            self.current_key.is_none(),
            "the key before this one has no value yet"
        );
        let start = self.start.take().unwrap_or(input.offset());
        if !value_types::is_known(kind) {
            return Err(unreadable(kind, self.context.dialect));
        }

        input.skip_byte();
        let bytes = &mut self.data.batch.bytes;
        let from = bytes.len();
        bytes.extend_from_slice(input.string()?);
        let name = from..bytes.len();
        self.current_key = Some(CurrentKey { name, kind, start });

        if kind == value_types::STRING {
            let value = read_string(input, bytes)?;
            self.finish_key(value, input.offset());
            return Ok(());
        }
        let progress = begin_value(kind, input, &mut self.context, bytes);
        self.handle_progress(progress, input.offset())
    }

    /// Handles the result of a step of reading a value. The step has ended at the file offset `end`.
    fn handle_progress(&mut self, progress: StepResult<Progress>, end: u64) -> StepResult<()> {
        match progress {
            Ok(Progress::Done(made)) => self.finish_key(made, end),
            Ok(Progress::Parts(partial)) => self.partial = Some(partial),
            Err(RdbErrorKind::InvalidValue(InvalidValue::Empty)) => self.skip_empty_key(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Adds the current key to the batch, with the value `built`, which ends at the file offset
    /// `end`.
    #[inline]
    fn finish_key(&mut self, mut built: BuiltValue, end: u64) {
        let key = self.current_key.take().expect("a value follows its key");
        if let Some(stream) = built.stream_mut() {
            self.complete_stream(stream);
        }

        let batch = &mut self.data.batch;
        debug_assert!(
            key.name.end <= batch.bytes.len(),
            "the bytes of the key were dropped with those of its value"
        );

        let body = match built.body {
            BuiltBody::Int(number) => BatchBody::Int(number),
            BuiltBody::InBuffer => BatchBody::Bytes(key.name.end..batch.bytes.len()),
            BuiltBody::Object(value) => BatchBody::Object(Some(value)),
        };
        batch.file_bytes += end - key.start;
        batch.keys.push(BatchKey {
            key: key.name,
            tag: built.tag,
            body,
            expire_time: self.expire_time.take(),
            usage: self.usage.take(),
            kind: key.kind,
            file_bytes: end - key.start,
        });
    }

    /// Adds what auxiliary fields before its key have said about `stream`.
    #[cold]
    fn complete_stream(&mut self, stream: &mut Stream) {
        if let Some(producers) = self.producers.take() {
            stream.set_producers(*producers);
        }
        self.has_idempotent_ids |= stream.producers().is_some();
        for times in self.active_times.drain(..) {
            times.apply(stream);
        }
    }

    /// Drops the current key, because its collection is empty.
    fn skip_empty_key(&mut self) {
        debug_assert!(
            self.partial.is_none(),
            "the rest of the skipped value would be read for another key"
        );
        let key = self.current_key.take().expect("a value follows its key");
        let EventData { batch, skipped, .. } = &mut self.data;
        skipped.count += 1;
        if skipped.names.len() < SKIPPED_NAMES_MAX {
            skipped.names.push(batch.bytes[key.name.clone()].into());
        }
        batch.bytes.truncate(key.name.start);
        self.expire_time = None;
        self.usage = None;
    }

    /// Reads an opcode that is not part of a key, and its data. Returns `None` if the caller gets no event for it.
    fn read_opcode(&mut self, opcode: u8, input: &mut Input<'_>) -> StepResult<Option<EventKind>> {
        let data = &mut self.data;
        debug_assert!(
            data.batch.is_empty(),
            "the keys before a SELECT would get into the wrong database"
        );

        input.skip_byte();
        let event = match opcode {
            opcodes::AUX => {
                input.string()?.clone_into(&mut data.name);
                input.string()?.clone_into(&mut data.value);
                match data.name.as_slice() {
                    PRODUCERS_FIELD => self.producers = read_producers(&data.value)?,
                    ACTIVE_TIMES_FIELD => self.active_times = read_active_times(&data.value)?,
                    name if name == SEED_FIELD.as_bytes() => {
                        let seed = parse_u64(&data.value).filter(|_| self.adopts_seed);
                        if let Some(seed) = seed {
                            self.context.limits.set_hasher(&ElementHasher::new(seed));
                        }
                        return Ok(seed.map(|seed| EventKind::Other(Event::Seed(seed))));
                    }
                    _ => return Ok(Some(EventKind::Aux)),
                }
                None
            }
            opcodes::FUNCTION => {
                input.string()?.clone_into(&mut data.value);
                return Ok(Some(EventKind::Function));
            }
            opcodes::SELECT => Some(Event::Select(input.length()?)),
            opcodes::RESIZE => Some(Event::Resize {
                keys: input.length()?,
                with_ttl: input.length()?,
            }),
            opcodes::SLOT_INFO => {
                // This server does not need the three numbers of a slot.
                for _ in 0..3 {
                    input.length()?;
                }
                None
            }
            opcodes::TEMPLATE if self.context.dialect == Dialect::Redis => {
                self.context.templates.add(input)?;
                None
            }
            opcodes::MODULE_AUX => {
                read_block(input)?.map(|block| Event::ModuleBlock(Box::new(block)))
            }
            opcodes::FUNCTION_OLD => {
                let what = "functions of Redis 7.0's release candidates";
                return Err(RdbErrorKind::Unsupported(what));
            }
            opcodes::END => {
                self.has_ended = true;
                Some(Event::End(self.check_checksum(input)?))
            }
            _ => return Err(unreadable(opcode, self.context.dialect)),
        };
        Ok(event.map(EventKind::Other))
    }

    fn check_checksum(&self, input: &mut Input<'_>) -> StepResult<ChecksumStatus> {
        if self.version < VERSION_CHECKSUM {
            return Ok(ChecksumStatus::Absent);
        }
        let computed = input.checksum();
        let stored = u64::from_le_bytes(input.array()?);
        match computed {
            None => Ok(ChecksumStatus::Unverified),
            Some(_) if stored == 0 => Ok(ChecksumStatus::Absent),
            Some(computed) if computed == stored => Ok(ChecksumStatus::Valid),
            Some(computed) => Err(RdbErrorKind::Checksum { stored, computed }),
        }
    }
}

/// Decodes the auxiliary field that holds the ids of a stream's idempotent XADDs.
fn read_producers(field: &[u8]) -> StepResult<Option<Box<Producers>>> {
    let mut input = Buffered::of_known_len(field, field.len());
    let producers = producers(&mut input)?;
    if input.offset() != field.len() as u64 {
        return Err(RdbErrorKind::TrailingBytes);
    }
    Ok(producers.map(Box::new))
}

/// Decodes the auxiliary field that holds the active times of a stream's consumers.
fn read_active_times(field: &[u8]) -> StepResult<Vec<ActiveTimes>> {
    let mut input = Buffered::of_known_len(field, field.len());
    let mut groups = Vec::new();
    while input.offset() < field.len() as u64 {
        groups.push(ActiveTimes::read(&mut input)?);
    }
    Ok(groups)
}

/// Converts an expire time in unix milliseconds: -1 means none, and a time before 1970 becomes 0.
fn expire_time_of(millis: i64) -> Option<u64> {
    (millis != -1).then(|| u64::try_from(millis).unwrap_or(0))
}
