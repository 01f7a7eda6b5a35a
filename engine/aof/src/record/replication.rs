//! Reads a replication stream, whose bytes are retained until the replica has executed them and passes them on.
//!
//! Shape: a large argument that is *separate* is copied from the connection into an allocation of its own, which the dataset can
//! keep. The reader's buffer has only its length line and its line end. So a *position* counts the bytes of the buffer, from
//! `base` on, and an *offset* also counts the separate arguments before it.
//!
//! Commands are parsed only when they run, which is long after they have arrived. So a scan of their length lines finds the large
//! arguments earlier. It would slow down small commands, and therefore runs only for a short way after each large argument. An
//! argument that it misses goes through the buffer, and gives the same result.

use super::{FormatError, HUGE_ARG_BYTES, Reader, Stop};
use bytes::Bytes;
use dovetail_resp::{LARGE_ARG_BYTES, Span, split_header};
use std::collections::VecDeque;

/// The scan continues for this many bytes after a large argument.
const SCANNED_BYTES: u64 = 4096;
/// The scan gets this many bytes at a time. So no more of a separate argument is copied twice.
const STEP_BYTES: usize = 512;

/// The separate arguments of a reader.
#[derive(Debug, Default)]
pub(super) struct Separate {
    /// The complete ones that are not released yet, each with its offset.
    args: VecDeque<(u64, Bytes)>,
    /// How many of `args` the parser has passed.
    parsed: usize,
    /// The incomplete one, and its full length. It follows the last byte of the buffer.
    arriving: Option<(Vec<u8>, usize)>,
    /// The length of all that were ever completed.
    complete_bytes: u64,
    /// The length of all that the parser has passed.
    pub(super) parsed_bytes: u64,
    /// The length of all before the current record.
    pub(super) earlier_bytes: u64,
    /// The length of all that were released.
    released_bytes: u64,
    /// The position of the next line to scan. It can be beyond the bytes that have arrived.
    next_line: u64,
    /// The position from which received bytes are not scanned.
    scan_end: u64,
}

impl Separate {
    /// The bytes of memory in the arguments.
    pub(super) fn memory(&self) -> usize {
        let arriving = self.arriving.as_ref().map_or(0, |(arg, _)| arg.capacity());
        self.retained_bytes() + arriving
    }

    /// The length of `args`.
    fn retained_bytes(&self) -> usize {
        usize::try_from(self.complete_bytes - self.released_bytes).unwrap_or(usize::MAX)
    }
}

impl Reader {
    /// A reader for a replication stream from offset `at` on. It retains all bytes until [`Self::release`].
    #[must_use]
    pub fn for_replica(at: u64) -> Self {
        Self {
            retained_from: Some(at),
            // The primary has accepted each argument, whatever limit it has.
            arg_bytes_max: u64::MAX,
            ..Self::for_stream(at)
        }
    }

    /// Like [`Self::push`], for a reader from [`Self::for_replica`]. Most large arguments are copied only once.
    pub fn receive(&mut self, mut bytes: &[u8]) {
        debug_assert!(self.retained_from.is_some(), "nothing would be released");
        while !bytes.is_empty() {
            let end = self.base + self.filled as u64;
            let taken = if self.separate.arriving.is_some() {
                self.continue_separate_arg(bytes)
            } else if end < self.separate.scan_end {
                let skipped = self.index_of(self.separate.next_line.max(end)) - self.filled;
                let len = bytes.len().min(skipped.saturating_add(STEP_BYTES));
                self.push(&bytes[..len]);
                self.scan();
                len
            } else {
                self.push(bytes);
                bytes.len()
            };
            bytes = &bytes[taken..];
        }
    }

    /// Follows the length lines up to the end of the buffer. If that is inside a large argument, it becomes a separate one.
    fn scan(&mut self) {
        let record = self.base + self.start as u64;
        let mut at = self.index_of(self.separate.next_line.max(record));

        // At any other line, the scan waits until the parser has passed it.
        while let Some(line @ [kind @ (b'*' | b'$'), ..]) = self.buf[..self.filled].get(at..)
            && let Ok((len, rest)) = split_header(line, *kind)
        {
            let body = self.filled - rest.len();
            if *kind == b'*' {
                at = body;
            } else if len < LARGE_ARG_BYTES || len <= rest.len() {
                at = body + len + 2;
            } else {
                // Beyond this capacity, the memory grows with the bytes that arrive, and not with a stated length.
                let mut arg = Vec::with_capacity(len.min(HUGE_ARG_BYTES));
                arg.extend_from_slice(rest);
                self.separate.arriving = Some((arg, len));
                self.separate.scan_end = self.base + body as u64 + SCANNED_BYTES;
                self.filled = body;
                at = body + 2;
            }
        }
        self.separate.next_line = self.base + at as u64;
    }

    /// Adds the first of `bytes` to the incomplete separate argument, and returns their number.
    fn continue_separate_arg(&mut self, bytes: &[u8]) -> usize {
        let separate = &mut self.separate;
        let Some((mut arg, len)) = separate.arriving.take() else {
            return 0;
        };

        let missing = len - arg.len();
        let taken = bytes.len().min(missing);
        if arg.capacity() - arg.len() < taken {
            arg.reserve_exact(arg.len().max(taken).min(missing));
        }
        arg.extend_from_slice(&bytes[..taken]);

        if taken < missing {
            separate.arriving = Some((arg, len));
        } else {
            let offset = self.base + self.filled as u64 + separate.complete_bytes;
            separate.args.push_back((offset, arg.into()));
            separate.complete_bytes += len as u64;
        }
        taken
    }

    /// Reads the large argument of length `len` if it is a separate one, and returns the index in the buffer after its line.
    pub(super) fn separate_arg(&mut self, len: usize) -> Result<Option<usize>, Stop> {
        let position = self.base + self.at as u64;
        let offset = position + self.separate.parsed_bytes;
        let next = self.separate.args.get(self.separate.parsed);
        let Some((_, arg)) = next.filter(|(start, _)| *start == offset) else {
            if self.separate.arriving.is_none() {
                let end = position.saturating_add(len as u64);
                let scan_end = &mut self.separate.scan_end;
                *scan_end = end.saturating_add(SCANNED_BYTES).max(*scan_end);
            }
            return Ok(None);
        };
        assert_eq!(arg.len(), len, "the scan has read the same length line");
        self.byte(self.at + 1)?;

        self.spans.push(Span::large(self.large.len()));
        self.large.push(arg.clone());
        self.separate.parsed += 1;
        self.separate.parsed_bytes += len as u64;
        self.expect(self.at, b'\r', FormatError::ArgEnd)?;
        self.expect(self.at + 1, b'\n', FormatError::ArgEnd)?;
        Ok(Some(self.at + 2))
    }

    /// The number of bytes that have arrived and are not released.
    #[must_use]
    pub fn retained_bytes(&self) -> usize {
        let arriving = self.separate.arriving.as_ref();
        let separate = self.separate.retained_bytes() + arriving.map_or(0, |(arg, _)| arg.len());
        self.filled - self.first_needed() + separate
    }

    /// Passes the retained bytes before offset `until` to `take`, in order, and releases them. `until` must be between two items.
    ///
    /// # Panics
    /// When `until` was released before, or is not parsed yet.
    pub fn release(&mut self, until: u64, mut take: impl FnMut(&[u8])) {
        assert!(until <= self.offset(), "offset {until} is not parsed yet");
        while let Some((start, arg)) = self.separate.args.pop_front_if(|(at, _)| *at < until) {
            take(self.release_buffered(start));
            take(&arg);
            self.separate.parsed -= 1;
            self.separate.released_bytes += arg.len() as u64;
        }
        take(self.release_buffered(until));
    }

    /// Releases and returns the bytes before offset `until`, among which is no separate argument.
    fn release_buffered(&mut self, until: u64) -> &[u8] {
        let from = self.first_needed();
        let position = until - self.separate.released_bytes;
        self.retained_from = Some(position);
        &self.buf[from..self.index_of(position)]
    }

    /// The complete separate arguments from the current record on, each with the number of buffered bytes between that record and it.
    pub(super) fn unparsed_separate_args(&self) -> impl Iterator<Item = (usize, &Bytes)> {
        let record = self.offset();
        let args = &self.separate.args;
        let first = args.partition_point(|(start, _)| *start < record);

        let mut passed_bytes = self.separate.earlier_bytes;
        args.range(first..).map(move |(start, arg)| {
            let index = self.index_of(start - passed_bytes) - self.start;
            passed_bytes += arg.len() as u64;
            (index, arg)
        })
    }

    /// The index of `position` in the buffer.
    pub(super) fn index_of(&self, position: u64) -> usize {
        usize::try_from(position - self.base).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests;
