//! Decodes the commands and annotations of an AOF from chunks of the file.
//!
//! Usage: the caller reads from the file into [`Reader::room`], calls [`Reader::mark_filled`] with the number
//! of bytes, and takes items until there is none. At the end of the file, [`Reader::end`] says whether the
//! last record is complete. The reader does not parse the arguments of an incomplete record again when more bytes
//! arrive.
//! Limits: the reader allocates memory for bytes that have arrived, not for a length that the file states.
//! Not here: repairing a truncated file, and executing the commands.

mod last_file;
mod replication;

use super::checksum::{
    CHECKSUM_BYTES_MIN, CHECKSUM_PREFIX, ChecksumError, ChecksumVerifier, ChecksumWriter,
    SECTOR_BYTES,
};
use super::names::BaseFormat;
use super::write::is_optional;
use bytes::Bytes;
use dovetail_base::number::parse_i64;
use dovetail_resp::{Args, LARGE_ARG_BYTES, Span, split_header};
use last_file::Lookahead;
use replication::Separate;
use std::fmt;
use std::ops::Range;

/// The default limit for the bytes of an argument.
pub const ARG_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The maximum number of arguments of a command.
const ARGS_MAX: u64 = i32::MAX as u64;
/// The maximum number of digits of a count or a length. Each number with so many digits fits into a `u64`.
const DIGITS_MAX: usize = 19;
/// The maximum number of bytes of an annotation, including its newline.
const ANNOTATION_BYTES_MAX: usize = 1024;
/// The minimum free space in the buffer that the reader offers for each read from the file.
const ROOM_BYTES: usize = 256 * 1024;
/// Initial size of the buffer. It returns to this size after a very large record.
const BUFFER_BYTES: usize = 4 * ROOM_BYTES;
/// An argument of this length is not copied out of the buffer: it takes the buffer with it.
const HUGE_ARG_BYTES: usize = 8 * BUFFER_BYTES;

const _: () = assert!(
    CHECKSUM_BYTES_MIN < ANNOTATION_BYTES_MAX && ANNOTATION_BYTES_MAX <= ROOM_BYTES,
    "a checksum line is an annotation, and an annotation fits into the buffer"
);

/// A complete element of the AOF.
#[derive(Clone, Copy, Debug)]
pub enum AofItem<'a> {
    /// A command.
    Command {
        /// The arguments of the command.
        args: Args<'a>,
        /// Offset of its first byte.
        start: u64,
        /// Offset after its last byte.
        end: u64,
    },
    /// The unix time in seconds when the server wrote the next commands.
    Timestamp(i64),
    /// A checksum line that is valid, with the number of bytes that it covers. The number is 0 for the line
    /// that begins a new chain of checksum lines.
    Verified(u64),
    /// Any other annotation, without `#` and newline.
    Annotation(&'a [u8]),
}

/// Why the AOF has an invalid format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FormatError {
    /// A command or annotation was expected.
    Record,
    /// A snapshot begins here, which is allowed only in a base file.
    Snapshot,
    /// An argument of a command was expected.
    Argument,
    /// A digit or the end of a number was expected.
    Number,
    /// A count or length is 0 or too large.
    Limit,
    /// The argument does not end after its stated length.
    ArgEnd,
    /// The argument reaches beyond the end of the file, although complete commands follow it.
    Length,
    /// An annotation is too long or contains a zero byte.
    Annotation,
}

impl fmt::Display for FormatError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Record => "a command was expected",
            Self::Snapshot => {
                "this is the beginning of a snapshot, which only a base file may contain"
            }
            Self::Argument => "a word of a command was expected",
            Self::Number => "a digit or the end of a number was expected",
            Self::Limit => "a count or length is out of range",
            Self::ArgEnd => "the end of a word was expected",
            Self::Length => "the length before it is wrong, because complete commands follow",
            Self::Annotation => "an annotation is damaged",
        })
    }
}

/// Why the reader cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AofError {
    /// The data does not have the format of an AOF.
    Format {
        /// Offset of the first invalid byte.
        at: u64,
        /// The offset of the record that contains the invalid byte.
        record: u64,
        /// The reason.
        reason: FormatError,
    },
    /// A checksum line shows that the data was damaged after it was written.
    Corrupt {
        /// Offset of the first byte that the checksum line covers.
        from: u64,
        /// Offset after the last byte that the checksum line covers.
        to: u64,
        /// How the checksum line failed to verify.
        reason: ChecksumError,
    },
}

impl fmt::Display for AofError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Format { at, record, reason } => {
                write!(out, "Bad file format at offset {at}: {reason}")?;
                if record != at {
                    write!(out, " (in the record at offset {record})")?;
                }
                Ok(())
            }
            Self::Corrupt { from, to, reason } => {
                write!(out, "Corrupt bytes from offset {from} to {to}: {reason}")
            }
        }
    }
}

impl std::error::Error for AofError {}

/// How an AOF ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// The file ends with a complete record, outside of any transaction.
    Complete,
    /// The file ends in the middle of a record.
    Record {
        /// The length of the valid part, to which the file can be truncated.
        cut: u64,
    },
    /// The file ends with a complete record, but inside a transaction without its EXEC.
    Transaction {
        /// The length of the part before MULTI, to which the file can be truncated.
        cut: u64,
    },
    /// The file ends with zero bytes instead of the last writes. Some file systems leave them after a power loss.
    /// Redis refuses such a file.
    Zeros {
        /// The length of the valid part, to which the file can be truncated.
        cut: u64,
        /// Offset of the first zero.
        zeros: u64,
    },
    /// A value lacks sectors that a power failure has kept from the disk. Nothing shows that it was ever synced.
    Hole {
        /// The length of the valid part, to which the file can be truncated.
        cut: u64,
        /// Whether no later batch has reached the disk.
        is_last_batch: bool,
    },
    /// Records were removed from the last batch of commands, but not its checksum line.
    Edited {
        /// The length of the part before that line, to which the file can be truncated.
        cut: u64,
    },
}

impl Tail {
    /// The length to which the file can be truncated; `None` if the AOF is complete.
    #[must_use]
    pub fn cut(self) -> Option<u64> {
        match self {
            Self::Complete => None,
            Self::Record { cut }
            | Self::Transaction { cut }
            | Self::Zeros { cut, .. }
            | Self::Hole { cut, .. }
            | Self::Edited { cut } => Some(cut),
        }
    }
}

/// The element that the reader expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Record,
    /// The reader expects this many more arguments of the command.
    Arguments(u64),
    /// The reader expects an argument of this length, and then this many more arguments.
    Argument(usize, u64),
    /// The reader expects only zero bytes up to the end of the file. If another byte follows, it returns the stored
    /// error.
    Zeros(AofError),
    /// The file has this tail, unless its remaining bytes show that the stored error is right.
    Rest(Tail, AofError),
    Failed(AofError),
}

/// A [`AofItem`] without the bytes that it borrows from the buffer.
enum Found {
    Command,
    Timestamp(i64),
    Verified(u64),
    Annotation,
}

/// Why the reader has found no complete item.
enum Stop {
    NeedsBytes,
    Failed(AofError),
}

/// Reads one file of an AOF.
#[derive(Debug)]
pub struct Reader {
    /// The first `filled` bytes are data of the file; the rest is free space.
    buf: Vec<u8>,
    filled: usize,
    /// The offset in the file of the buffer's first byte.
    base: u64,
    /// Position of the current record in the buffer.
    start: usize,
    /// Position of the next byte to parse in the buffer.
    at: usize,
    stage: Stage,
    /// The arguments of the current record.
    spans: Vec<Span>,
    large: Vec<Bytes>,
    /// A huge argument that is still missing from `large`: its index there, and its position in the record.
    huge: Option<(usize, Range<usize>)>,
    /// The current record, if it has taken the buffer with it.
    detached: Option<Bytes>,
    /// Bytes of the longest argument of the current record.
    longest: usize,
    arg_bytes_max: u64,
    /// The length of the file; 0 if the bytes come from a connection.
    file_len: u64,
    checker: ChecksumVerifier,
    /// Whether checksum lines are verified, which needs all the commands of a file.
    has_checksums: bool,
    /// Set if a record seems to contain a checksum line. A later line that is valid proves that it is only a value.
    swallowed: Option<AofError>,
    /// `Some` for the last file of an AOF.
    lookahead: Option<Lookahead>,
    /// Offset of a MULTI whose EXEC has not been read.
    multi: Option<u64>,
    /// The offset after the last complete item outside of a transaction. The file can safely be truncated there.
    cut: u64,
    /// The checksum in the last checksum line before the offset `cut`.
    last_checksum: u64,
    /// What `cut` was after the last `#DT:` line.
    verified_cut: u64,
    /// The bytes from this position on stay in the buffer after they were parsed.
    retained_from: Option<u64>,
    /// The large arguments of a replication stream that are not in the buffer.
    separate: Separate,
}

impl Reader {
    /// A reader for the data of a file from offset `at` on: 0, or the end of the snapshot in a base file.
    #[must_use]
    pub fn new(at: u64) -> Self {
        Self {
            buf: Vec::new(),
            filled: 0,
            base: at,
            start: 0,
            at: 0,
            stage: Stage::Record,
            spans: Vec::new(),
            large: Vec::new(),
            huge: None,
            detached: None,
            longest: 0,
            arg_bytes_max: ARG_BYTES_MAX,
            file_len: 0,
            checker: ChecksumVerifier::new(at),
            has_checksums: true,
            swallowed: None,
            lookahead: None,
            multi: None,
            cut: at,
            last_checksum: 0,
            verified_cut: at,
            retained_from: None,
            separate: Separate::default(),
        }
    }

    /// A reader that verifies no checksums: for changes that arrive on a connection from offset `at` on, or for the middle of a file.
    #[must_use]
    pub fn for_stream(at: u64) -> Self {
        Self {
            has_checksums: false,
            ..Self::new(at)
        }
    }

    /// The bytes of memory in the reader's buffers.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.buf.capacity() + self.separate.memory()
    }

    /// Frees the buffer if all of it was parsed, and it is much larger than `needed` bytes.
    pub fn trim(&mut self, needed: usize) {
        let is_drained = self.stage == Stage::Record && self.first_needed() == self.filled;
        if !is_drained || self.buf.len() <= needed.saturating_mul(2).max(BUFFER_BYTES) {
            return;
        }

        self.base += self.start as u64;
        self.start = 0;
        self.at = 0;
        self.filled = 0;
        self.buf = Vec::new();
        self.spans = Vec::new();
        self.large = Vec::new();
    }

    /// The position of the first byte that must stay in the buffer.
    fn first_needed(&self) -> usize {
        match self.retained_from {
            Some(position) => self.index_of(position),
            None => self.start,
        }
    }

    /// Raises the limit for arguments to `bytes`. The reader must accept every argument that `proto-max-bulk-len`
    /// lets clients send.
    #[must_use]
    pub fn with_arg_limit(mut self, bytes: u64) -> Self {
        self.arg_bytes_max = bytes.max(ARG_BYTES_MAX);
        self
    }

    /// Sets the length of the file. An argument above the limit is accepted if it fits into the file, because
    /// `proto-max-bulk-len` may have been larger when it was written. If it reaches beyond the end, its length is
    /// damaged.
    #[must_use]
    pub fn with_file_len(mut self, bytes: u64) -> Self {
        self.file_len = bytes;
        self
    }

    /// Says whether this is the last file of an AOF. Only that can end with [`Tail::Hole`] or [`Tail::Edited`]. It needs
    /// [`Self::with_file_len`] too.
    #[must_use]
    pub fn with_last_file(mut self, is_last: bool) -> Self {
        self.lookahead = is_last.then(Lookahead::default);
        self
    }

    /// Returns the free part of the buffer, into which the caller reads the next bytes of the file. It is never
    /// empty.
    pub fn room(&mut self) -> &mut [u8] {
        // Returning to the front while little has to move keeps a stream within the CPU's cache.
        let is_mostly_parsed = self.first_needed() > self.filled - self.filled / 8;
        if is_mostly_parsed || self.buf.len() - self.filled < ROOM_BYTES {
            self.make_room();
        }
        debug_assert!(
            self.buf.len() - self.filled >= ROOM_BYTES,
            "the caller reads the file in small pieces"
        );
        &mut self.buf[self.filled..]
    }

    /// Moves the bytes that are still needed to the front of the buffer, and makes sure that more fit behind them.
    fn make_room(&mut self) {
        debug_assert!(
            self.start <= self.at && self.at <= self.filled,
            "the positions in the buffer are in order: {}, {}, {}",
            self.start,
            self.at,
            self.filled
        );

        let dropped = self.first_needed();
        if dropped > 0 {
            self.buf.copy_within(dropped..self.filled, 0);
        }
        self.base += dropped as u64;
        self.filled -= dropped;
        self.at -= dropped;
        self.start -= dropped;

        // A large record has ended: give its memory back.
        if self.buf.len() > 8 * BUFFER_BYTES && self.filled < ROOM_BYTES {
            self.buf.truncate(BUFFER_BYTES);
            self.buf.shrink_to_fit();
        }
        if self.buf.len() - self.filled < ROOM_BYTES {
            // The buffer grows with the data that has arrived, not with a stated length.
            let more = match self.retained_from {
                // Each call may move all retained bytes, so the calls must become rarer.
                Some(_) => self.filled,
                // The zeros take memory, unlike the spare capacity.
                None => self.filled.min(BUFFER_BYTES),
            };
            self.buf.resize((self.filled + more).max(BUFFER_BYTES), 0);
        }
    }

    /// Tells the reader that the caller has read `len` bytes into the free space.
    ///
    /// # Panics
    /// When `len` is larger than the free space.
    pub fn mark_filled(&mut self, len: usize) {
        assert!(len <= self.buf.len() - self.filled, "room is filled");
        self.filled += len;
    }

    /// Copies `bytes` into the reader's buffer, to be parsed by later calls.
    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.room();
            let len = room.len().min(bytes.len());
            debug_assert!(len > 0, "without room this loop never ends");
            let (now, later) = bytes.split_at(len);
            room[..len].copy_from_slice(now);
            self.mark_filled(len);
            bytes = later;
        }
    }

    /// Offset after the last complete item.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.base + self.start as u64 + self.separate.earlier_bytes
    }

    /// Offset of a MULTI whose EXEC has not been read.
    #[must_use]
    pub fn open_multi_offset(&self) -> Option<u64> {
        self.multi
    }

    /// The length to which the file could be truncated now: the end of the last complete item outside of a
    /// transaction.
    #[must_use]
    pub fn cut_at(&self) -> u64 {
        self.cut
    }

    /// The length to which the file must be truncated so that no damaged command stays. It is less than [`Self::cut_at`] if the
    /// error may lie in an earlier record of the same batch.
    #[must_use]
    pub fn intact_len(&self) -> u64 {
        let is_in_batch = match self.end() {
            Ok(_) => false,
            Err(AofError::Corrupt { reason, .. }) => {
                !matches!(reason, ChecksumError::Line | ChecksumError::Chain)
            }
            Err(AofError::Format { .. }) => {
                self.checker.is_announced || self.has_line_ahead() || self.line_may_follow()
            }
        };
        if is_in_batch {
            self.verified_cut
        } else {
            self.cut
        }
    }

    /// Whether the bytes that are not parsed yet have the checksum line of the current batch.
    fn has_line_ahead(&self) -> bool {
        let rest = &self.buf[self.start..self.filled];
        let open_arg = matches!(self.stage, Stage::Argument(..)).then(|| self.at - self.start);
        self.checker
            .contains_checksum(rest, self.offset(), open_arg)
    }

    /// Whether the checksum line of a batch that was too short to be announced may be among the bytes that have not arrived.
    fn line_may_follow(&self) -> bool {
        let arrived = self.base + self.filled as u64;
        arrived < self.file_len && arrived - self.checker.since < 2 * SECTOR_BYTES as u64
    }

    /// The number of checksum lines that have been read and verified.
    #[must_use]
    pub fn checksums(&self) -> u64 {
        self.checker.checksums
    }

    /// Returns a `ChecksumWriter` to append to this file with valid checksums, after it is truncated as [`Self::end`]
    /// says.
    #[must_use]
    pub fn checksum_writer(&self) -> ChecksumWriter {
        if self.cut == self.checker.since {
            ChecksumWriter::following(self.last_checksum)
        } else {
            ChecksumWriter::resumed(self.last_checksum)
        }
    }

    /// The next complete item, or `None` if the reader needs more bytes.
    ///
    /// # Errors
    /// At the first invalid byte. All later calls return the same error.
    pub fn next_item(&mut self) -> Result<Option<AofItem<'_>>, AofError> {
        if self.stage == Stage::Record {
            self.spans.clear();
            self.large.clear();
            self.detached = None;
            self.longest = 0;
        }

        let from = self.start;
        let start = self.offset();
        let found = match self.advance() {
            Ok(found) => found,
            Err(Stop::NeedsBytes) => return Ok(None),
            Err(Stop::Failed(error)) => {
                let error = self.swallowed.unwrap_or(error);
                self.stage = Stage::Failed(error);
                return Err(error);
            }
        };

        debug_assert!(
            self.at > from && self.at <= self.filled,
            "an item has no bytes, or bytes that have not arrived"
        );

        self.start = self.at;
        self.separate.earlier_bytes = self.separate.parsed_bytes;
        self.stage = Stage::Record;
        self.update_boundary(&found, from, start);
        if matches!(found, Found::Command) {
            // If the record is a script that only wraps an optional command, return that command.
            self.unwrap_optional(from);
        }

        if self.huge.is_some() {
            self.add_huge_arg(from);
        }

        let bytes = match &self.detached {
            Some(record) => record,
            None => &self.buf[from..self.at],
        };
        Ok(Some(match found {
            Found::Command => AofItem::Command {
                args: Args::new(bytes, &self.spans, &self.large),
                start,
                end: self.offset(),
            },
            Found::Timestamp(at) => AofItem::Timestamp(at),
            Found::Verified(len) => AofItem::Verified(len),
            Found::Annotation => AofItem::Annotation(annotation_text(bytes)),
        }))
    }

    /// Puts the huge argument into `large`. Its record is complete, and begins at position `from` of the buffer.
    #[cold]
    fn add_huge_arg(&mut self, from: usize) {
        let Some((index, arg)) = self.huge.take() else {
            return;
        };
        // A stored value would keep all other bytes of the buffer in memory.
        if self.at - arg.len() > BUFFER_BYTES {
            self.large[index] = Bytes::copy_from_slice(&self.buf[from..][arg]);
            return;
        }

        let unparsed = self.buf[self.at..self.filled].to_vec();
        let mut parsed = std::mem::replace(&mut self.buf, unparsed);
        parsed.truncate(self.at);
        parsed.shrink_to_fit();
        self.base = self.offset();
        self.filled = self.buf.len();
        self.start = 0;
        self.at = 0;

        let record = Bytes::from(parsed).slice(from..);
        self.large[index] = record.slice(arg);
        self.detached = Some(record);
    }

    /// Shows `visit` the next complete commands without taking them, until it returns false or they would have more
    /// than `count` arguments in all. Returns the offset after the last one. It checks little, and stops at what it does
    /// not understand: use it only for hints.
    pub fn peek_commands(&self, mut count: usize, visit: &mut dyn FnMut(&Args<'_>) -> bool) -> u64 {
        let bytes = &self.buf[self.start..self.filled];
        let bytes = &bytes[..bytes.len().min(BUFFER_BYTES)];
        let mut separate = self.unparsed_separate_args().peekable();
        let mut end = self.offset();
        let mut at = 0;
        let mut spans = Vec::new();
        loop {
            let mut large = Vec::new();
            let mut separate_at = |body| {
                let (_, arg) = separate.next_if(|(index, _)| *index == body)?;
                large.push(arg.clone());
                Some(Span::large(large.len() - 1))
            };
            let Some(next) = peek_record(bytes, at, count, &mut spans, &mut separate_at) else {
                return end;
            };

            end += (next - at + large.iter().map(Bytes::len).sum::<usize>()) as u64;
            at = next;
            count -= spans.len();
            if !spans.is_empty() && !visit(&Args::new(bytes, &spans, &large)) {
                return end;
            }
        }
    }

    /// If the record is a script that [`optional`](crate::write::optional) has wrapped around a command, replaces its
    /// arguments with that command. `from` is the position of the record in the buffer.
    fn unwrap_optional(&mut self, from: usize) {
        let args = Args::new(&self.buf[from..], &self.spans, &self.large);
        if is_optional(&args) {
            self.spans.drain(..3);
            self.spans.swap(0, 1);
        }
    }

    /// Updates the open transaction and the truncation length after a complete item. `from` is the position
    /// of the item in the buffer, `start` its offset in the file.
    fn update_boundary(&mut self, found: &Found, from: usize, start: u64) {
        if matches!(found, Found::Command) && self.spans.len() == 1 {
            let args = Args::new(&self.buf[from..], &self.spans, &self.large);
            let name = args.get(0);
            if name.eq_ignore_ascii_case(b"MULTI") {
                // A server that was interrupted inside a transaction may write another MULTI. Keep the first.
                self.multi = self.multi.or(Some(start));
            } else if name.eq_ignore_ascii_case(b"EXEC") {
                self.multi = None;
            }
        }

        debug_assert!(
            self.cut <= self.offset(),
            "the valid part of a file grows while it is read"
        );
        debug_assert!(
            self.multi.is_none_or(|multi| multi >= self.cut),
            "the file would be cut inside a transaction"
        );

        // The file may be truncated after any item that is outside a transaction.
        if self.multi.is_none() {
            self.cut = self.offset();
            self.last_checksum = self.checker.previous;
        }
        if matches!(found, Found::Verified(_)) {
            self.verified_cut = self.cut;
        }
    }

    /// Returns how the file ends. Call it after all bytes of the file have been read.
    ///
    /// # Errors
    /// Repeats the error of an earlier call. Also fails if a record has a wrong length, and so extends over a checksum line or
    /// over the last commands: then the file is damaged, not truncated.
    pub fn end(&self) -> Result<Tail, AofError> {
        // `cut` is the length of the valid part, to which the file can be truncated.
        let cut = self.cut;
        debug_assert!(
            cut <= self.offset(),
            "the file would get longer, not shorter"
        );

        if let Some(error) = self.swallowed {
            return Err(error);
        }
        match self.stage {
            Stage::Failed(error) => return Err(error),
            Stage::Rest(tail, _) => return Ok(tail),
            Stage::Record if self.start == self.filled => {
                return Ok(match self.multi {
                    None => Tail::Complete,
                    Some(_) => Tail::Transaction { cut },
                });
            }
            _ => {}
        }

        if self.has_line_ahead() {
            return Err(self.swallowed_checksum(self.base + self.filled as u64));
        }
        if let Some(error) = self.lookahead.and_then(|_| self.find_changed_length()) {
            return Err(error);
        }

        Ok(match self.stage {
            Stage::Zeros(_) => Tail::Zeros {
                cut,
                zeros: self.base + self.filled as u64,
            },
            _ => Tail::Record { cut },
        })
    }

    fn swallowed_checksum(&self, to: u64) -> AofError {
        debug_assert!(
            self.checker.since < to,
            "the error would name an empty range up to {to}"
        );
        self.corrupt(to, ChecksumError::Swallowed)
    }

    fn format_error(&self, at: usize, reason: FormatError) -> AofError {
        AofError::Format {
            at: self.base + at as u64 + self.separate.parsed_bytes,
            record: self.offset(),
            reason,
        }
    }

    fn out_of_range(&self, at: usize) -> Stop {
        Stop::Failed(self.format_error(at, FormatError::Limit))
    }

    /// Handles the invalid byte at `at`. Zero bytes are no error if only zeros follow up to the end of the file.
    fn invalid_byte(&mut self, at: usize, reason: FormatError) -> Stop {
        debug_assert!(at < self.filled, "the byte has not arrived");
        let error = self.format_error(at, reason);
        if self.buf[at] != 0 {
            return Stop::Failed(error);
        }
        self.at = at;
        self.stage = Stage::Zeros(error);
        self.skip_zeros(error)
    }

    fn skip_zeros(&mut self, error: AofError) -> Stop {
        if self.buf[self.at..self.filled].iter().any(|byte| *byte != 0) {
            return Stop::Failed(error);
        }
        // Drop the zeros from the buffer, so that a long run of them needs no memory.
        self.filled = self.at;
        Stop::NeedsBytes
    }

    /// The byte at position `at` of the buffer, if it has arrived.
    #[inline]
    fn byte(&self, at: usize) -> Result<u8, Stop> {
        if at < self.filled {
            Ok(self.buf[at])
        } else {
            Err(Stop::NeedsBytes)
        }
    }

    /// Checks that the byte at position `at` is `wanted`.
    #[inline]
    fn expect(&mut self, at: usize, wanted: u8, reason: FormatError) -> Result<(), Stop> {
        if self.byte(at)? == wanted {
            Ok(())
        } else {
            Err(self.invalid_byte(at, reason))
        }
    }

    /// Parses until a record is complete. If bytes are missing, `stage` and `at` say where to continue.
    fn advance(&mut self) -> Result<Found, Stop> {
        loop {
            (self.at, self.stage) = match self.stage {
                Stage::Record => {
                    match self.byte(self.start)? {
                        b'*' => {}
                        b'#' => return self.annotation(),
                        _ => return Err(self.unknown_record()),
                    }
                    let (count, end) = self.number(self.start + 1)?;
                    if count == 0 || count > ARGS_MAX {
                        return Err(self.out_of_range(self.start + 1));
                    }
                    (end, Stage::Arguments(count))
                }
                Stage::Arguments(0) => return self.command(),
                Stage::Arguments(left) => {
                    self.expect(self.at, b'$', FormatError::Argument)?;
                    let (len, end) = self.number(self.at + 1)?;
                    // A file may have an argument above the usual limit, but none that is longer than the file.
                    let left_in_file = self.file_len.saturating_sub(self.base + end as u64);
                    let limit = self.arg_bytes_max.max(left_in_file);
                    if len > limit {
                        return Err(self.out_of_range(self.at + 1));
                    }
                    let Ok(len) = usize::try_from(len) else {
                        return Err(self.out_of_range(self.at + 1));
                    };
                    (end, Stage::Argument(len, left - 1))
                }
                Stage::Argument(len, left) => (self.arg(len)?, Stage::Arguments(left)),
                Stage::Zeros(error) => return Err(self.skip_zeros(error)),
                Stage::Rest(tail, error) => return Err(self.skip_rest(tail, error)),
                Stage::Failed(error) => return Err(Stop::Failed(error)),
            };
        }
    }

    fn unknown_record(&mut self) -> Stop {
        let reason = match BaseFormat::of(&self.buf[self.start..self.filled]) {
            BaseFormat::Rdb | BaseFormat::Checkpoint => FormatError::Snapshot,
            BaseFormat::Commands => FormatError::Record,
        };
        self.invalid_byte(self.start, reason)
    }

    /// Parses the number at `from`, which may have leading zeros. Returns it, and the position after its line.
    fn number(&mut self, from: usize) -> Result<(u64, usize), Stop> {
        debug_assert!(
            from <= self.filled,
            "bytes of an earlier record would be read"
        );

        let mut at = from;
        let mut value = 0;
        while let digit @ b'0'..=b'9' = self.byte(at)? {
            if at - from == DIGITS_MAX {
                return Err(self.out_of_range(from));
            }
            at += 1;
            value = value * 10 + u64::from(digit - b'0');
        }

        if at == from {
            return Err(self.invalid_byte(at, FormatError::Number));
        }
        self.expect(at, b'\r', FormatError::Number)?;
        self.expect(at + 1, b'\n', FormatError::Number)?;
        Ok((value, at + 2))
    }

    /// Reads an argument of length `len`. Returns the position after its line.
    fn arg(&mut self, len: usize) -> Result<usize, Stop> {
        if len >= LARGE_ARG_BYTES
            && let Some(end) = self.separate_arg(len)?
        {
            return Ok(end);
        }

        // Check each byte of the line end as soon as it arrives, to find a wrong length early.
        let end = self.at.saturating_add(len);
        self.expect(end, b'\r', FormatError::ArgEnd)?;
        self.expect(end + 1, b'\n', FormatError::ArgEnd)?;
        let from = self.at - self.start;
        let is_large = len >= LARGE_ARG_BYTES || u32::try_from(from + len + 2).is_err();
        self.spans.push(if is_large {
            let index = self.large.len();
            if len >= HUGE_ARG_BYTES && self.huge.is_none() && self.retained_from.is_none() {
                self.huge = Some((index, from..from + len));
                self.large.push(Bytes::new());
            } else {
                self.large
                    .push(Bytes::copy_from_slice(&self.buf[self.at..end]));
            }
            Span::large(index)
        } else {
            Span::inline(from, len)
        });
        self.longest = self.longest.max(len);
        Ok(end + 2)
    }

    fn command(&mut self) -> Result<Found, Stop> {
        debug_assert!(!self.spans.is_empty(), "a command has a name");
        if self.has_checksums {
            if let Some(ahead) = self.lookahead {
                self.check_ahead(ahead)?;
            }

            let bytes = &self.buf[self.start..self.at];
            let at = self.offset();
            if self.longest >= CHECKSUM_BYTES_MIN && self.checker.contains_checksum(bytes, at, None)
            {
                self.swallowed = Some(self.swallowed_checksum(at + bytes.len() as u64));
            }
            self.checker.cover(bytes);
        }
        Ok(Found::Command)
    }

    /// Reads an annotation, which is a line that begins with `#`.
    fn annotation(&mut self) -> Result<Found, Stop> {
        let search_end = self.filled.min(self.start + ANNOTATION_BYTES_MAX);
        let line = &self.buf[self.start..search_end];
        let end = match memchr::memchr2(b'\n', 0, line) {
            Some(len) => self.start + len,
            None if line.len() < ANNOTATION_BYTES_MAX => return Err(Stop::NeedsBytes),
            None => return Err(self.invalid_byte(self.start, FormatError::Annotation)),
        };
        self.expect(end, b'\n', FormatError::Annotation)?;
        self.at = end + 1;

        let line = &self.buf[self.start..self.at];
        let at = self.offset();
        if self.has_checksums && line.starts_with(CHECKSUM_PREFIX) {
            let text = line.strip_suffix(b"\r\n").ok_or(ChecksumError::Line);
            let covered = text.and_then(|text| self.checker.line(text, at, at + line.len() as u64));
            return match covered.map_err(|reason| self.corrupt(at, reason)) {
                Ok(covered) => {
                    self.swallowed = None;
                    self.lookahead = self.lookahead.map(|_| Lookahead::default());
                    Ok(Found::Verified(covered))
                }
                Err(error) if self.lookahead.is_some() => Err(self.on_wrong_line(error)),
                Err(error) => Err(Stop::Failed(error)),
            };
        }

        // Other annotations count towards the next checksum. `#TS:` gives a timestamp.
        self.checker.cover(line);
        let time = annotation_text(line).strip_prefix(b"TS:");
        let time = time.and_then(parse_i64);
        self.note_annotation();
        Ok(time.map_or(Found::Annotation, Found::Timestamp))
    }

    fn corrupt(&self, to: u64, reason: ChecksumError) -> AofError {
        let from = self.checker.since;
        AofError::Corrupt { from, to, reason }
    }
}

fn annotation_text(line: &[u8]) -> &[u8] {
    let line = line.strip_prefix(b"#").unwrap_or(line);
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Finds the arguments of the record at position `at` of `bytes`, and returns the position after it. An annotation has no
/// arguments. `None` if the record is incomplete or invalid, or has more than `args_max` arguments. `separate_at` returns the span
/// of the argument at a position if `bytes` has only its line end.
pub(super) fn peek_record(
    bytes: &[u8],
    at: usize,
    args_max: usize,
    spans: &mut Vec<Span>,
    separate_at: &mut dyn FnMut(usize) -> Option<Span>,
) -> Option<usize> {
    spans.clear();
    if *bytes.get(at)? == b'#' {
        let mut line = bytes[at..].iter().take(ANNOTATION_BYTES_MAX);
        return line.position(|byte| *byte == b'\n').map(|len| at + len + 1);
    }

    let (arg_count, mut rest) = split_header(&bytes[at..], b'*').ok()?;
    if arg_count > args_max {
        return None;
    }
    for _ in 0..arg_count {
        let (len, body) = split_header(rest, b'$').ok()?;
        let position = bytes.len() - body.len();
        if let Some(span) = separate_at(position) {
            rest = body.get(2..)?;
            spans.push(span);
        } else {
            rest = body.get(len.checked_add(2)?..)?;
            spans.push(Span::inline(position, len));
        }
    }
    (arg_count > 0).then_some(bytes.len() - rest.len())
}
