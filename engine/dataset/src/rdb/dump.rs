//! The payload of DUMP and RESTORE: the type and the data of one value, then RDB version and checksum. The payload
//! of FUNCTION DUMP and FUNCTION RESTORE has the sources of libraries instead of a value.

use super::error::StepResult;
use super::input::{Buffered, Input};
use super::values::{DecodeContext, Dialect, PartialValue, Progress, begin_value};
use super::{
    Compression, RdbError, RdbErrorKind, Sink, Source, Target, VERSION, VerifyChecksum,
    WriteOptions, Writer, opcodes, value_types,
};
use crate::keyspace::cold::{FrozenValue, Pause};
use crate::value::restore::{BuiltBody, BuiltValue, Limits, string_from_bytes};
use crate::value::stream::Stream;
use crate::value::string::INLINE_BYTES_MAX;
use crate::value::write_position::PartStart;
use crate::value::{Value, elements_in_record};
use bytes::Bytes;
use dovetail_base::crc64::{Crc64, checksum};
use dovetail_config::RdbVersionCheck;
use dovetail_memory::{EntryRef, NewBody};
use dovetail_seam::cold::{ColdResult, Handle};
use dovetail_seam::value_type::ModuleId;
use std::borrow::Cow;
use std::convert::Infallible;
use std::fmt;

/// Bytes of the version and the checksum at the end of a payload.
const FOOTER_BYTES: usize = 10;
/// Bytes of the checksum, which is the last part of a payload.
const CHECKSUM_BYTES: usize = size_of::<u64>();
/// The checksum of a payload that has none. Redis sends such payloads while slots migrate.
const NO_CHECKSUM: [u8; CHECKSUM_BYTES] = [0; CHECKSUM_BYTES];
/// Bytes of the type at the beginning of a payload.
const TYPE_BYTES: usize = 1;
/// Bytes that precede a very long string in a DUMP payload: its type byte and its encoded length.
const LONG_HEAD_BYTES: usize = TYPE_BYTES + 1 + size_of::<u64>();
/// One step of a [`PartialDump`] writes about this many bytes.
const STEP_BYTES: u64 = 64 << 10;

const _: () = assert!(FOOTER_BYTES == size_of::<u16>() + CHECKSUM_BYTES);

/// Like [`dump_for`], for the default target.
#[must_use]
pub fn dump(entry: EntryRef<'_, Value>, compression: Compression) -> Vec<u8> {
    dump_for(entry, compression, Target::DEFAULT)
}

/// Serializes the value of `entry` into the payload that DUMP returns.
#[must_use]
pub fn dump_for(entry: EntryRef<'_, Value>, compression: Compression, target: Target) -> Vec<u8> {
    let mut writer = Writer::for_payload(Vec::new(), compression, target);
    writer.encoder().payload(entry);
    writer.into_sink()
}

/// Serializes a large value for this server's own use: without compression and checksum, and without any loss. Of a
/// stream, it has only the counters and the groups: [`Stream::pack`] writes the rest.
pub(crate) fn dump_exactly(entry: EntryRef<'_, Value>) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), WriteOptions::PLAIN);
    writer.encoder().exact_payload(entry);
    writer.into_sink()
}

/// Whether Redis 7.0 knows the type of the value in `payload`, which this server has accepted.
#[must_use]
pub fn has_older_type(payload: &[u8]) -> bool {
    let content = &payload[..payload.len() - FOOTER_BYTES];
    let is_known = |kind: &u8| *kind <= value_types::STREAM_2 || *kind == opcodes::FUNCTION;
    content.first().is_none_or(is_known)
}

/// Converts `payload`, which this server has accepted, to a version that Redis 7.0 accepts. `None` if Redis 7.0 does
/// not know the type of its value.
#[must_use]
pub fn for_older_servers(payload: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !has_older_type(payload) {
        return None;
    }
    let (content, footer) = payload.split_at(payload.len() - FOOTER_BYTES);
    if u16::from_le_bytes([footer[0], footer[1]]) <= VERSION && !payload.ends_with(&NO_CHECKSUM) {
        return Some(Cow::Borrowed(payload));
    }
    let mut older = [content, &VERSION.to_le_bytes()].concat();
    let checksum = checksum(&older);
    older.extend(checksum.to_le_bytes());
    Some(Cow::Owned(older))
}

/// A payload that is written in parts, so that the server can handle clients between them.
#[derive(Debug)]
pub struct PartialDump {
    writer: Writer<Vec<Bytes>>,
    from: PartStart,
}

impl PartialDump {
    /// Starts an empty DUMP payload.
    #[must_use]
    pub fn new(compression: Compression, target: Target) -> Self {
        let mut writer = Writer::for_payload(Vec::new(), compression, target);
        writer.encoder().serve_clients();
        let from = PartStart::BEGINNING;
        Self { writer, from }
    }

    /// Writes the next part of the value of `entry`, and returns whether the payload is complete. The value must not
    /// change until then.
    pub fn advance(&mut self, entry: EntryRef<'_, Value>) -> bool {
        let until = self.writer.written() + STEP_BYTES;
        while self.writer.written() < until {
            match self.writer.encoder().payload_part(entry, self.from) {
                Some(next) => self.from = next,
                None => return true,
            }
        }
        false
    }

    /// The complete payload, in pieces.
    #[must_use]
    pub fn finish(mut self) -> Vec<Bytes> {
        self.writer.encoder().end_payload();
        self.writer.into_sink()
    }
}

/// The payload of a value that has cold pages. It is handed out in pieces, so it may be larger than memory.
#[derive(Debug)]
pub struct PagedDump {
    value: FrozenValue,
    dump: PartialDump,
    compression: Compression,
    target: Target,
}

impl PagedDump {
    /// Starts the payload of `value`.
    #[must_use]
    pub fn new(value: FrozenValue, compression: Compression, target: Target) -> Self {
        let mut dump = PartialDump::new(compression, target);
        dump.writer.read_pages_from(value.tier());
        Self {
            value,
            dump,
            compression,
            target,
        }
    }

    /// Starts the same payload again.
    #[must_use]
    pub fn restarted(mut self) -> Self {
        self.value.rewind();
        Self::new(self.value, self.compression, self.target)
    }

    /// The bytes of memory that it keeps.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.value.memory() + self.dump.writer.memory()
    }

    /// The running read that the next part waits for.
    #[must_use]
    pub fn awaited(&self) -> Option<Handle> {
        self.value.awaited(self.dump.writer.pages_read())
    }

    /// Appends the next pieces to `out`. Returns `None` when the payload is complete. Unless it `may_wait`, all clients wait
    /// for the reads.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn advance(&mut self, out: &mut Vec<Bytes>, may_wait: bool) -> ColdResult<Option<Pause>> {
        /// One step writes this many parts.
        const PARTS: usize = 8;

        let PartialDump { writer, from } = &mut self.dump;
        for _ in 0..PARTS {
            if may_wait && !self.value.read_ahead(writer.pages_read()) {
                break;
            }

            let entry = self.value.entry();
            let next = writer.encoder().payload_part(entry, *from);
            writer.take_unreadable()?;
            if next.is_none() {
                writer.encoder().end_payload();
            }
            out.append(writer.sink());
            let Some(next) = next else { return Ok(None) };
            *from = next;
        }
        Ok(Some(self.awaited().map_or(Pause::Turn, Pause::Read)))
    }
}

/// The FUNCTION DUMP payload for the libraries with this source code.
#[must_use]
pub fn dump_functions<'s>(
    sources: impl Iterator<Item = &'s [u8]>,
    compression: Compression,
) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), WriteOptions::with_checksum(compression));
    for source in sources {
        let Ok(()) = writer.function(source);
    }
    writer.encoder().end_payload();
    writer.into_sink()
}

/// A sink that only counts the bytes.
struct ByteCounter(usize);

impl Sink for ByteCounter {
    type Error = Infallible;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0 += bytes.len();
        Ok(())
    }
}

/// How many bytes the value of `entry` takes in a snapshot, without its type.
#[must_use]
pub fn serialized_length(entry: EntryRef<'_, Value>, compression: Compression) -> usize {
    let options = WriteOptions {
        compression,
        ..WriteOptions::PLAIN
    };
    let mut writer = Writer::new(ByteCounter(0), options);
    writer.encoder().payload(entry);
    writer.into_sink().0 - TYPE_BYTES - FOOTER_BYTES
}

/// Why a payload is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PayloadError {
    /// The payload is too short, has an unsupported version, or has a wrong checksum.
    Footer,
    /// The value is damaged or has an unsupported type.
    Value(RdbError),
}

impl fmt::Display for PayloadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Footer => out.write_str("the version or checksum of the payload is wrong"),
            Self::Value(error) => error.fmt(out),
        }
    }
}

impl std::error::Error for PayloadError {}

/// A value that was decoded from a payload.
#[derive(Debug)]
pub struct Restored {
    made: BuiltValue,
    bytes: Vec<u8>,
    depends_on_listpack_form: bool,
}

impl Restored {
    /// Whether the payload is valid only for the servers that have its form of listpacks.
    #[must_use]
    pub const fn depends_on_listpack_form(&self) -> bool {
        self.depends_on_listpack_form
    }

    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.made.stream_mut()
    }

    /// For a stream that Redis 7.0 can get only as commands, about how many bytes these spend on repeating its names and its
    /// key, which has `key_len` bytes. 0 for any other value.
    pub fn repeated_name_bytes(&mut self, key_len: usize, now_ms: u64) -> u64 {
        let stream = self
            .stream_mut()
            .filter(|stream| stream.needs_newer_format(now_ms));
        stream.map_or(0, |stream| stream.repeated_name_bytes(key_len, now_ms))
    }

    /// Calls `put` with the type tag and the body of a record for the restored value.
    pub fn put<R>(self, put: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        let body = match self.made.body {
            BuiltBody::Int(number) => NewBody::Int(number),
            BuiltBody::InBuffer => {
                debug_assert_ne!(
                    elements_in_record(self.made.tag, &self.bytes),
                    Some(0),
                    "no key holds an empty collection"
                );
                NewBody::Bytes(&self.bytes)
            }
            BuiltBody::Object(value) => NewBody::Object(value),
        };
        put(self.made.tag, body)
    }
}

/// The checks that a payload must pass before its value is decoded.
#[derive(Clone, Copy, Debug)]
pub struct FooterCheck {
    /// Says whether a payload with a wrong checksum is refused.
    pub checksum: VerifyChecksum,
    /// Says whether a payload with an RDB version newer than this server supports is refused.
    pub versions: RdbVersionCheck,
}

impl FooterCheck {
    /// Requires a correct checksum, and a version that is not newer than this server.
    pub const STRICT: Self = Self {
        checksum: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
    };
}

/// Decodes and validates `payload`. `check` says how strictly its checksum and version are verified.
///
/// # Errors
/// When the payload or its value is invalid.
pub fn restore(
    payload: &[u8],
    limits: Limits,
    check: FooterCheck,
) -> Result<Restored, PayloadError> {
    restore_within(payload, limits, check, None)
}

/// Like [`restore`], with an `expansion` for a payload from a client: its compressed strings may grow by that many bytes,
/// and a stream must not multiply its field names.
///
/// # Errors
/// Also [`RdbErrorKind::ExpandsTooFar`] and [`RdbErrorKind::RepeatsFieldNames`].
pub fn restore_within(
    payload: &[u8],
    limits: Limits,
    check: FooterCheck,
    expansion: Option<u64>,
) -> Result<Restored, PayloadError> {
    let (content, dialect) = without_footer(payload, check).ok_or(PayloadError::Footer)?;
    let mut reader = ValueReader::new(content, content.len(), limits, dialect);
    reader.input.expansion_left = expansion;
    loop {
        if let Some(made) = reader.advance()? {
            return Ok(reader.finish(made));
        }
    }
}

/// A long payload that is decoded in steps, so that the server can handle clients between them.
#[derive(Debug)]
pub struct PartialRestore {
    payload: Bytes,
    /// The checksum so far: it covers the first `summed` bytes of the payload.
    crc: Crc64,
    summed: usize,
    reader: ValueReader<Bytes>,
    result: Option<Result<BuiltValue, PayloadError>>,
}

impl PartialRestore {
    /// Begins to decode `payload`.
    ///
    /// # Errors
    /// When its version is not supported.
    pub fn new(payload: Bytes, limits: Limits, check: FooterCheck) -> Result<Self, PayloadError> {
        let checksum = VerifyChecksum::No;
        let version = without_footer(&payload, FooterCheck { checksum, ..check });
        let (content, dialect) = version.ok_or(PayloadError::Footer)?;
        let len = content.len();
        let content = payload.slice(..content.len());
        Ok(Self {
            crc: Crc64::new(),
            summed: match check.checksum {
                VerifyChecksum::Yes if !payload.ends_with(&NO_CHECKSUM) => 0,
                _ => payload.len(),
            },
            reader: ValueReader::new(content, len, limits, dialect),
            payload,
            result: None,
        })
    }

    /// Limits how much the payload may grow; see [`restore_within`].
    pub const fn limit_expansion(&mut self, expansion: Option<u64>) {
        self.reader.input.expansion_left = expansion;
    }

    /// Does the next step: either checksums about `bytes` more bytes, or decodes some elements. Returns true after
    /// the last step.
    pub fn advance(&mut self, bytes: usize) -> bool {
        let (summed, stored) = self.payload.split_at(self.payload.len() - CHECKSUM_BYTES);
        if self.summed < summed.len() {
            let end = summed.len().min(self.summed + bytes);
            self.crc.update(&summed[self.summed..end]);
            self.summed = end;
            if end == summed.len() && self.crc.value().to_le_bytes() != stored {
                self.result = Some(Err(PayloadError::Footer));
            }
        } else if let Some(text) = plain_string(&self.payload) {
            self.result = Some(Ok(string_from_bytes(text)));
        } else {
            self.result = self.reader.advance().transpose();
        }
        self.result.is_some()
    }

    /// Returns the decoded value. Call it after [`Self::advance`] has returned true.
    ///
    /// # Errors
    /// When the payload or its value is invalid.
    pub fn finish(self) -> Result<Restored, PayloadError> {
        let made = self.result.unwrap_or(Err(PayloadError::Footer))?;
        Ok(self.reader.finish(made))
    }
}

/// If the payload holds a long uncompressed string, returns that string without copying it.
fn plain_string(payload: &Bytes) -> Option<Bytes> {
    let content = &payload[..payload.len() - FOOTER_BYTES];
    let (len, start) = match *content.get(..LONG_HEAD_BYTES)? {
        [value_types::STRING, 0x80, a, b, c, d, ..] => (u32::from_be_bytes([a, b, c, d]).into(), 6),
        [value_types::STRING, 0x81, ref len @ ..] => {
            (u64::from_be_bytes(*len.first_chunk()?), LONG_HEAD_BYTES)
        }
        _ => return None,
    };
    let text = payload.slice(start..content.len());
    (text.len() as u64 == len && text.len() > INLINE_BYTES_MAX).then_some(text)
}

/// Why FUNCTION RESTORE refuses a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionPayloadError {
    /// The payload is too short, has an unsupported version, or has a wrong checksum.
    Footer,
    /// The payload contains something other than libraries.
    OtherType,
    /// The source of a library is damaged.
    Damaged,
}

/// The sources of the libraries in `payload`.
///
/// # Errors
/// When the payload is invalid.
pub fn restore_functions(
    payload: &[u8],
    check: FooterCheck,
) -> Result<Vec<Vec<u8>>, FunctionPayloadError> {
    let content = without_footer(payload, check);
    let (content, _) = content.ok_or(FunctionPayloadError::Footer)?;
    let input: &mut Input<'_> = &mut Buffered::of_known_len(content, content.len());
    let mut sources = Vec::new();
    while input.offset() < content.len() as u64 {
        if !matches!(input.byte(), Ok(opcodes::FUNCTION)) {
            return Err(FunctionPayloadError::OtherType);
        }
        let source = input.string().map_err(|_| FunctionPayloadError::Damaged)?;
        sources.push(source.to_vec());
    }
    Ok(sources)
}

/// The type and version of the value in `payload`, if that is a module value. The payload is not validated.
#[must_use]
pub fn module_id(payload: &[u8]) -> Option<ModuleId> {
    let value = payload.strip_prefix(&[value_types::MODULE])?;
    let input: &mut Input<'_> = &mut Buffered::of_known_len(value, value.len());
    input.length().ok().map(ModuleId)
}

/// Strips the version and checksum from a payload. Returns the rest, and whether Redis or Valkey wrote it; `None` if
/// the version is unsupported or the checksum is wrong.
fn without_footer(payload: &[u8], check: FooterCheck) -> Option<(&[u8], Dialect)> {
    let (content, footer) = payload.split_at(payload.len().checked_sub(FOOTER_BYTES)?);
    let (version, stored) = footer.split_first_chunk()?;
    let dialect = Dialect::of_payload(content, u16::from_le_bytes(*version), check.versions)?;
    let summed = &payload[..content.len() + size_of::<u16>()];
    let is_checked = check.checksum == VerifyChecksum::Yes && stored != NO_CHECKSUM;
    if is_checked && checksum(summed).to_le_bytes() != stored {
        return None;
    }
    Some((content, dialect))
}

/// Reads the value of a payload in steps.
#[derive(Debug)]
struct ValueReader<S> {
    input: Buffered<S>,
    /// The length of the serialized value in bytes. The value must end exactly there.
    len: usize,
    context: DecodeContext,
    /// The buffer for a value that is small enough to be stored in the record of its key.
    bytes: Vec<u8>,
    kind: Option<u8>,
    partial: Option<PartialValue>,
}

impl<S: Source<Error = Infallible>> ValueReader<S> {
    fn new(content: S, len: usize, limits: Limits, dialect: Dialect) -> Self {
        Self {
            input: Buffered::of_known_len(content, len),
            len,
            context: DecodeContext::new(limits, dialect),
            bytes: Vec::new(),
            kind: None,
            partial: None,
        }
    }

    /// Reads the next elements. Returns the value when it is complete.
    fn advance(&mut self) -> Result<Option<BuiltValue>, PayloadError> {
        self.decode_part().map_err(|reason| {
            PayloadError::Value(RdbError {
                offset: self.input.offset(),
                key: None,
                value_type: self.kind,
                reason,
            })
        })
    }

    /// Decodes the next part of the payload. Returns the value once it is complete.
    fn decode_part(&mut self) -> StepResult<Option<BuiltValue>> {
        let input: &mut Input<'_> = &mut self.input;
        let context = &mut self.context;
        let bytes = &mut self.bytes;
        let progress = match self.partial.take() {
            Some(partial) => partial.read_more(input, context, bytes)?,
            None => {
                let kind = input.byte()?;
                self.kind = Some(kind);
                begin_value(kind, input, context, bytes)?
            }
        };

        match progress {
            Progress::Parts(partial) => {
                self.partial = Some(partial);
                Ok(None)
            }
            Progress::Done(_) if self.input.offset() != self.len as u64 => {
                Err(RdbErrorKind::TrailingBytes)
            }
            Progress::Done(value) => Ok(Some(value)),
        }
    }

    fn finish(self, made: BuiltValue) -> Restored {
        Restored {
            made,
            bytes: self.bytes,
            depends_on_listpack_form: self.input.listpack_form.is_some(),
        }
    }
}
