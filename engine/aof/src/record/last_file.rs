//! Tells what a crash or an operator has done to the end of the AOF's last file from damage that must stop the start.
//!
//! A power failure can lose a sector in the middle of a write. If that hole lies inside a value, the format is intact, and only the
//! checksum line shows it. So the reader holds back a record that may have a hole until it has seen that line.

use super::{AofError, FormatError, Reader, Stage, Stop, Tail, peek_record};
use crate::checksum::{
    CHECKSUM_PREFIX, ChecksumError, ChecksumVerifier, LINE_BYTES_MAX, Line, SECTOR_BYTES,
    differ_by_one_byte, hex,
};
use crate::write::SYNCED;
use dovetail_base::number::parse_u64;
use dovetail_resp::{Args, split_header};

/// The reader looks no further than this for the checksum line of a record, because it buffers the bytes in between.
const AHEAD_BYTES_MAX: usize = 16 << 20;

/// What the reader knows about the current batch of the last file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lookahead {
    /// Whether the batch has had a command other than SELECT.
    has_write: bool,
    /// Whether the batch has no command, and a `#SYNCED:` line with more bytes than there are before it.
    lacks_synced_bytes: bool,
    /// Set once looking further ahead cannot tell more.
    is_done: bool,
    /// The length of the complete items after the record that is held back.
    peeked: usize,
}

impl Reader {
    /// Holds back the current record, which is complete, if a power failure may have torn it.
    pub(super) fn check_ahead(&mut self, mut ahead: Lookahead) -> Result<(), Stop> {
        ahead.lacks_synced_bytes = false;
        if ahead.is_done || !self.checker.is_announced {
            self.lookahead = Some(ahead);
            return Ok(());
        }

        let record = &self.buf[self.start..self.at];
        let left_in_file = self.file_len.saturating_sub(self.base + self.at as u64);
        let is_only_write = !ahead.has_write && left_in_file <= LINE_BYTES_MAX as u64;
        let has_hole = self.longest >= SECTOR_BYTES && has_hole(record);
        if !has_hole && !is_only_write {
            let name = Args::new(record, &self.spans, &self.large).get(0);
            ahead.has_write |= !name.eq_ignore_ascii_case(b"SELECT");
            self.lookahead = Some(ahead);
            return Ok(());
        }

        let line = self.find_line(&mut ahead.peeked);
        let is_all_here = self.base + self.filled as u64 >= self.file_len;
        ahead.is_done = line.is_some() || is_all_here || self.filled - self.at >= AHEAD_BYTES_MAX;
        self.lookahead = Some(ahead);

        match line {
            Some((at, end)) => self.check_line(at, end),
            None if !ahead.is_done => Err(Stop::NeedsBytes),
            None if is_all_here && has_hole && self.ends_like_a_crash() => {
                let error = self.corrupt(self.file_len, ChecksumError::Checksum);
                Err(self.expect_tail(self.torn_tail(true), error))
            }
            None => Ok(()),
        }
    }

    /// Where the next checksum line begins and ends in the buffer, if it has arrived. The search goes on after `peeked` bytes.
    fn find_line(&self, peeked: &mut usize) -> Option<(usize, usize)> {
        let later = &self.buf[self.at..self.filled.min(self.at + AHEAD_BYTES_MAX)];
        let mut spans = Vec::new();
        loop {
            let end = peek_record(later, *peeked, usize::MAX, &mut spans, &mut |_| None)?;
            if later[*peeked..].starts_with(CHECKSUM_PREFIX) {
                return Some((self.at + *peeked, self.at + end));
            }
            *peeked = end;
        }
    }

    /// The verifier as it will be at the position `end` of the buffer.
    fn verifier_at(&self, end: usize) -> ChecksumVerifier {
        let mut verifier = self.checker.clone();
        verifier.cover(&self.buf[self.start..end]);
        verifier
    }

    /// Compares the current batch with the line from position `at` to `end`. Other errors than a wrong checksum are left for
    /// when the reader gets there.
    fn check_line(&mut self, at: usize, end: usize) -> Result<(), Stop> {
        let line = self.buf[at..end].strip_suffix(b"\r\n");
        let Some(Line::Checksum { crc, len }) = line.and_then(Line::parse) else {
            return Ok(());
        };
        let offset = self.base + at as u64;
        let found = self.verifier_at(at).checksum();
        if len != offset - self.checker.since || crc == found {
            return Ok(());
        }

        let error = self.corrupt(offset, ChecksumError::Checksum);
        // The zeros may be those of a bitmap, and a bit may have flipped elsewhere.
        if differ_by_one_byte(crc, found, len) {
            return Err(Stop::Failed(error));
        }
        let is_last_batch = self.base + end as u64 >= self.file_len;
        Err(self.expect_tail(self.torn_tail(is_last_batch), error))
    }

    /// Whether a crash has taken the checksum line of the current batch. All of the file has arrived.
    fn ends_like_a_crash(&self) -> bool {
        let later = &self.buf[self.at..self.filled];

        // A damaged line may still have the right checksum.
        let is_confirmed = memchr::memrchr(b'#', later).is_some_and(|at| {
            let digits = later[at..].get(b"#DT:crc=".len()..);
            let stated = digits.and_then(<[u8]>::first_chunk::<16>);
            stated.and_then(|it| hex(it)) == Some(self.verifier_at(self.at + at).checksum())
        });
        if is_confirmed {
            return false;
        }

        let mut rest = Self::new(self.base + self.at as u64).with_file_len(self.file_len);
        rest.checker = self.verifier_at(self.at);
        rest.push(later);
        while let Ok(Some(_)) = rest.next_item() {}
        let is_whole_sectors = self.file_len.is_multiple_of(SECTOR_BYTES as u64);
        rest.end()
            .is_ok_and(|tail| tail != Tail::Complete || is_whole_sectors)
    }

    const fn torn_tail(&self, is_last_batch: bool) -> Tail {
        Tail::Hole {
            cut: self.cut,
            is_last_batch,
        }
    }

    /// Looks at the annotation that ends at the current position, if this is the last file.
    pub(super) fn note_annotation(&mut self) {
        let offset = self.offset();
        if let Some(ahead) = &mut self.lookahead
            && self.buf[self.start..self.at].starts_with(SYNCED)
        {
            let mut lengths = synced_lengths(&self.buf[self.start..self.at]);
            ahead.lacks_synced_bytes |= lengths.any(|len| len > offset);
        }
    }

    /// Handles a checksum line of the last file that has failed with `error`. It ends at the current position.
    pub(super) fn on_wrong_line(&mut self, error: AofError) -> Stop {
        let line = self.buf[self.start..self.at].strip_suffix(b"\r\n");
        let covered = self.offset() - self.checker.since;
        let lacks_synced_bytes = self.lookahead.is_some_and(|it| it.lacks_synced_bytes);
        match line.and_then(Line::parse) {
            // Damage leaves no valid records that are too short. Removing one by hand does, as after a mistaken FLUSHALL.
            Some(Line::Checksum { len, .. })
                if (len > covered || lacks_synced_bytes) && self.swallowed.is_none() =>
            {
                self.at = self.start;
                self.expect_tail(Tail::Edited { cut: self.cut }, error)
            }
            _ => Stop::Failed(error),
        }
    }

    /// Ends the file with `tail`, unless its remaining bytes contradict that. Then it fails with `error`.
    fn expect_tail(&mut self, tail: Tail, error: AofError) -> Stop {
        self.stage = Stage::Rest(tail, error);
        self.skip_rest(tail, error)
    }

    /// Checks the bytes that have arrived behind the beginning of `tail`, and drops them from the buffer.
    pub(super) fn skip_rest(&mut self, tail: Tail, error: AofError) -> Stop {
        let rest = &self.buf[self.at..self.filled];
        let is_damage = if matches!(tail, Tail::Edited { .. }) {
            rest.windows(2).any(|it| it[0] == b'\n' && it[1] != b'#')
        } else {
            synced_lengths(rest).any(|len| self.offset() < len && len < self.file_len)
        };
        if is_damage {
            return Stop::Failed(error);
        }

        // The last line may be incomplete.
        let kept = rest.len().min(LINE_BYTES_MAX);
        self.buf
            .copy_within(self.filled - kept..self.filled, self.at);
        self.filled = self.at + kept;
        Stop::NeedsBytes
    }

    /// In a file without checksums, recognizes an incomplete last record whose length has one wrong digit: with the right one,
    /// more commands follow up to the very end of the file.
    pub(super) fn find_changed_length(&self) -> Option<AofError> {
        let Stage::Argument(len, left) = self.stage else {
            return None;
        };
        // A torn value can consist of commands too, but a crash ends the file after a sector.
        let bytes = &self.buf[self.at..self.filled];
        let is_whole_sectors = self.file_len.is_multiple_of(SECTOR_BYTES as u64);
        if self.checker.is_announced || is_whole_sectors || bytes.len() >= len {
            return None;
        }

        let places = (0..=len.ilog10()).map(|exponent| 10_usize.pow(exponent));
        let mut shorter =
            places.flat_map(|place| (1..=len / place % 10).map(move |by| len - by * place));
        shorter
            .any(|len| commands_follow(bytes, len, left).is_some())
            .then(|| self.format_error(self.at, FormatError::Length))
    }
}

/// Whether `record` has a run of zeros that can be a lost sector. Each such run includes a whole chunk of half its length.
fn has_hole(record: &[u8]) -> bool {
    let chunks = record.as_chunks::<{ SECTOR_BYTES / 2 }>().0;
    chunks.iter().any(|it| it.iter().all(|byte| *byte == 0))
}

/// The lengths in the `#SYNCED:` lines among `bytes`.
fn synced_lengths(bytes: &[u8]) -> impl Iterator<Item = u64> {
    memchr::memmem::find_iter(bytes, SYNCED).filter_map(|at| {
        let rest = &bytes[at + SYNCED.len()..];
        let digits = rest.iter().position(|byte| !byte.is_ascii_digit())?;
        parse_u64(&rest[..digits])
    })
}

/// `Some` if `bytes` are an argument of length `len`, `left` more arguments, and then complete records with at least one command.
fn commands_follow(bytes: &[u8], len: usize, left: u64) -> Option<()> {
    let mut rest = bytes.get(len..)?.strip_prefix(b"\r\n")?;
    for _ in 0..left {
        let (len, arg) = split_header(rest, b'$').ok()?;
        rest = arg.get(len..)?.strip_prefix(b"\r\n")?;
    }

    let mut spans = Vec::new();
    let mut has_command = false;
    while !rest.is_empty() {
        // The positions of arguments have only 31 bits.
        let window = &rest[..rest.len().min(1 << 30)];
        rest = &rest[peek_record(window, 0, usize::MAX, &mut spans, &mut |_| None)?..];
        has_command |= !spans.is_empty();
    }
    has_command.then_some(())
}
