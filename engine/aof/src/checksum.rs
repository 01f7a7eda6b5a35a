//! Checksum lines in the AOF, which detect corruption. Each covers the batch of commands before it.
//!
//! Format: `#DT:crc=<16 hex digits> len=<n>` covers the `n` bytes since the previous `#DT:` line. The
//! checksum is CRC-64/XZ over the checksum of the previous checksum line (eight bytes, little-endian; zero at the
//! beginning of a file) and these bytes. So the checksum lines form a chain, and a missing batch makes the next checksum line
//! invalid. `#DT:open crc=<16 hex digits>` begins a new chain after bytes that have no checksum line. It repeats the
//! checksum in the last checksum line. It also announces that the next batch ends with a checksum line.

use crc_fast::CrcAlgorithm;
use crc64fast::Digest;
use dovetail_base::number::write_i64;
use dovetail_memory::crc64_xz;
use std::fmt;

/// The prefix of checksum lines. Other servers ignore them, because every line that begins with `#` is an annotation.
pub(super) const CHECKSUM_PREFIX: &[u8] = b"#DT:";
const CRC: &[u8] = b"crc=";
const OPEN: &[u8] = b"open crc=";
const LEN: &[u8] = b" len=";
const CRC_DIGITS: usize = 16;
/// The length of the shortest checksum line, including its line end.
pub(super) const CHECKSUM_BYTES_MIN: usize = 4 + 4 + CRC_DIGITS + 5 + 1 + 2;
/// No checksum line is longer than this.
pub(super) const LINE_BYTES_MAX: usize = 64;
/// From this length on, the wide registers of `crc_fast` make up for its setup.
const LONG_BATCH_BYTES: usize = 2048;
/// The unit in which disks and file systems lose data.
pub const SECTOR_BYTES: usize = 512;

const _: () = assert!(
    CHECKSUM_BYTES_MIN
        == CHECKSUM_PREFIX.len() + CRC.len() + CRC_DIGITS + LEN.len() + "0\r\n".len(),
    "a reader would not find the shortest checksum line inside a damaged record"
);

/// Writes the checksum lines of one file of the AOF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChecksumWriter {
    /// The checksum in the last checksum line.
    previous: u64,
    /// Set if the file ends with bytes that no checksum covers. A `#DT:open` line must then precede the next batch.
    must_open: bool,
}

impl ChecksumWriter {
    /// A checksum writer for an empty file.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a checksum writer to append to a file that has bytes after its last checksum line. `previous` is the
    /// checksum in that checksum line, or zero if there is none.
    #[must_use]
    pub fn resumed(previous: u64) -> Self {
        Self {
            previous,
            must_open: true,
        }
    }

    /// Creates a checksum writer to append to a file that ends with a checksum line whose checksum is `previous`.
    #[must_use]
    pub fn following(previous: u64) -> Self {
        Self {
            previous,
            must_open: false,
        }
    }

    /// Returns the checksum in the last checksum line, and whether the file ends with that checksum line. Pass the checksum to
    /// [`Self::following`] or [`Self::resumed`] to recreate this checksum writer.
    #[must_use]
    pub const fn state(&self) -> (u64, bool) {
        (self.previous, !self.must_open)
    }

    /// Records that the file gets bytes that no checksum covers, so the next batch must start a new chain of
    /// checksums.
    pub fn skip(&mut self) {
        self.must_open = true;
    }

    /// Call it before appending a batch with about `len` bytes to `out`. Returns whether it has announced the batch with a
    /// `#DT:open` line. It does so if a lost sector could hide in one of its values: a start then knows not to load that value,
    /// even if the checksum line is lost too.
    #[inline]
    pub fn begin_batch(&mut self, out: &mut Vec<u8>, len: usize) -> bool {
        let announces = std::mem::take(&mut self.must_open) || len >= SECTOR_BYTES;
        if announces {
            out.extend_from_slice(&self.line_with(*b"#DT:open crc=0000000000000000\r\n", 13));
        }
        announces
    }

    /// Appends a checksum line that covers `out[from..]`. That range must hold all bytes since the last checksum line.
    #[inline]
    pub fn append_line(&mut self, out: &mut Vec<u8>, mut from: usize) {
        if self.must_open {
            let batch = out.split_off(from);
            self.begin_batch(out, batch.len());
            from = out.len();
            out.extend_from_slice(&batch);
        }
        let batch = &out[from..];
        debug_assert!(!batch.is_empty(), "the checksum line would cover nothing");
        let len = i64::try_from(batch.len()).unwrap_or(i64::MAX);
        self.previous = crc(self.previous, batch);

        // `format!` would take a quarter as many instructions as a whole SET.
        out.extend_from_slice(&self.line_with(*b"#DT:crc=0000000000000000 len=", 8));
        write_i64(out, len);
        out.extend_from_slice(b"\r\n");
    }

    /// Returns `line` with the digits of the last checksum from position `at` on.
    #[inline]
    fn line_with<const N: usize>(&self, mut line: [u8; N], at: usize) -> [u8; N] {
        let pairs = line[at..at + CRC_DIGITS].as_chunks_mut().0;
        for (pair, byte) in pairs.iter_mut().zip(self.previous.to_be_bytes()) {
            *pair = HEX_PAIRS[usize::from(byte)];
        }
        line
    }
}

/// The hexadecimal digits of each byte.
static HEX_PAIRS: [[u8; 2]; 256] = {
    let digits = b"0123456789abcdef";
    let mut pairs = [[0; 2]; 256];
    let mut byte = 0;
    while byte < pairs.len() {
        pairs[byte] = [digits[byte / 16], digits[byte % 16]];
        byte += 1;
    }
    pairs
};

/// Computes the checksum of a batch of commands, chained to `previous`, the checksum of the batch before it.
#[inline]
pub(super) fn crc(previous: u64, bytes: &[u8]) -> u64 {
    if bytes.len() < LONG_BATCH_BYTES
        && let Some(sum) = crc64_xz::with_prefix(previous, bytes)
    {
        return sum;
    }
    crc_by_library(previous, bytes)
}

#[inline(never)]
fn crc_by_library(previous: u64, bytes: &[u8]) -> u64 {
    let mut digest = crc_fast::Digest::new(CrcAlgorithm::Crc64Xz);
    digest.update(&previous.to_le_bytes());
    digest.update(bytes);
    digest.finalize()
}

/// Whether changing a single byte of a batch with `len` bytes, or of its checksum, can turn one of these checksums into the other.
pub(super) fn differ_by_one_byte(stated: u64, found: u64, len: u64) -> bool {
    // The difference is the CRC of the changed bits alone. Running the CRC backwards leads to the byte that had them.
    let mut difference = stated ^ found;
    for _ in 0..=len.saturating_mul(8) {
        if difference.unbounded_shr(difference.trailing_zeros()) <= u64::from(u8::MAX) {
            return true;
        }
        let bit = difference >> 63;
        difference = ((difference ^ (bit * crc64_xz::POLYNOMIAL)) << 1) | bit;
    }
    false
}

fn begin(previous: u64) -> Digest {
    let mut digest = Digest::new();
    digest.write(&previous.to_le_bytes());
    digest
}

/// The CRC-64/XZ of a whole file, which the manifest of a hot backup lists.
#[derive(Clone, Default)]
pub struct FileChecksum(Digest);

impl FileChecksum {
    /// The checksum of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> u64 {
        let mut checksum = Self::default();
        checksum.add(bytes);
        checksum.value()
    }

    /// Adds the next bytes of the file.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    /// The checksum of the bytes so far.
    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.sum64()
    }
}

impl fmt::Debug for FileChecksum {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("FileChecksum")
            .field(&self.value())
            .finish()
    }
}

/// A parsed `#DT:` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Checksum { crc: u64, len: u64 },
    Open { crc: u64 },
}

impl Line {
    /// Parses a line that begins with [`CHECKSUM_PREFIX`], given without its line end. `None` if it is not in the exact
    /// form that this server writes.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let text = line.strip_prefix(CHECKSUM_PREFIX)?;
        if let Some(rest) = text.strip_prefix(OPEN) {
            let crc = hex(rest)?;
            return Some(Self::Open { crc });
        }
        let rest = text.strip_prefix(CRC)?;
        let (digits, rest) = rest.split_at_checked(CRC_DIGITS)?;
        let len = rest.strip_prefix(LEN)?;
        if len.len() > 1 && len[0] == b'0' {
            return None;
        }
        Some(Self::Checksum {
            crc: hex(digits)?,
            len: dovetail_base::number::parse_u64(len)?,
        })
    }
}

pub(super) fn hex(digits: &[u8]) -> Option<u64> {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if digits.len() != CRC_DIGITS || !digits.iter().all(is_digit) {
        return None;
    }
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Why a checksum line is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChecksumError {
    /// The checksum in the line does not match the bytes that it covers.
    Checksum,
    /// The length in the line does not match the number of bytes since the previous checksum line.
    Length,
    /// A `#DT:open` line repeats a checksum that differs from that of the last checksum line before it.
    Chain,
    /// The checksum line is damaged.
    Line,
    /// The checksum line lies inside a record, because a damaged length makes that record extend over it.
    Swallowed,
}

impl fmt::Display for ChecksumError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Checksum => "their checksum is wrong",
            Self::Length => "bytes are missing or were added",
            Self::Chain => "the checksum line before them is not the original one",
            Self::Line => "their checksum line is damaged",
            Self::Swallowed => "their checksum line is inside a record",
        })
    }
}

/// Verifies the bytes of an AOF file against its checksum lines.
#[derive(Clone)]
pub(super) struct ChecksumVerifier {
    digest: Digest,
    /// The checksum in the last checksum line.
    pub(super) previous: u64,
    /// Offset after the last `#DT:` line.
    pub(super) since: u64,
    /// The number of valid checksum lines.
    pub(super) checksums: u64,
    /// Whether the last `#DT:` line was `#DT:open`, so that the bytes after it were written together with a checksum line.
    pub(super) is_announced: bool,
}

impl fmt::Debug for ChecksumVerifier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ChecksumVerifier")
            .field("previous", &self.previous)
            .field("since", &self.since)
            .finish_non_exhaustive()
    }
}

impl ChecksumVerifier {
    /// A checker for the bytes of a file from offset `at` on.
    pub(super) fn new(at: u64) -> Self {
        Self {
            digest: begin(0),
            previous: 0,
            since: at,
            checksums: 0,
            is_announced: false,
        }
    }

    /// Feeds the next bytes of the file into the checksum that the next `#DT:` line must match. Do not pass those
    /// lines.
    #[inline]
    pub(super) fn cover(&mut self, bytes: &[u8]) {
        self.digest.write(bytes);
    }

    /// The checksum of the bytes since the last `#DT:` line.
    pub(super) fn checksum(&self) -> u64 {
        self.digest.sum64()
    }

    /// Verifies a `#DT:` line, given without its line end. Its offsets in the file are `at` to `end`. Returns
    /// the number of bytes that it covers.
    pub(super) fn line(&mut self, line: &[u8], at: u64, end: u64) -> Result<u64, ChecksumError> {
        debug_assert!(
            self.since <= at && at < end,
            "the line is after the last one: {}, {at}, {end}",
            self.since
        );

        // `since` is the end of the last `#DT:` line, and `previous` the last checksum. Each
        // checksum starts from the one before it, so the lines form a chain.
        let line = Line::parse(line).ok_or(ChecksumError::Line)?;
        let covered = match line {
            Line::Open { crc } if crc != self.previous => return Err(ChecksumError::Chain),
            Line::Open { .. } => 0,
            Line::Checksum { len, .. } if len != at - self.since => {
                return Err(ChecksumError::Length);
            }
            Line::Checksum { crc, .. } if crc != self.digest.sum64() => {
                return Err(ChecksumError::Checksum);
            }
            Line::Checksum { crc, len } => {
                self.previous = crc;
                self.checksums += 1;
                len
            }
        };

        self.digest = begin(self.previous);
        self.since = end;
        self.is_announced = matches!(line, Line::Open { .. });
        Ok(covered)
    }

    /// Whether `bytes`, which should be a single record at offset `at`, contain a real checksum line and not just a value
    /// that looks like one. A checksum line is real if its stated length equals its distance from the last checksum line of
    /// the file. If the record has an incomplete argument from position `open_arg` on, bytes may be missing or added. Then a
    /// line is also real if it covers bytes before that argument, which no line of a stored AOF does, and the next one is valid.
    pub(super) fn contains_checksum(&self, bytes: &[u8], at: u64, open_arg: Option<usize>) -> bool {
        debug_assert!(
            at >= self.since,
            "the record at {at} is before the last seal, which ends at {}",
            self.since
        );

        // Setting up the search below costs more than parsing a small record.
        if memchr::memchr(CHECKSUM_PREFIX[0], bytes).is_none() {
            return false;
        }

        // The checksum of the previous candidate line, and the position after that line.
        let mut previous_line: Option<(u64, usize)> = None;
        for start in memchr::memmem::find_iter(bytes, CHECKSUM_PREFIX) {
            let line = &bytes[start..];
            let Some(end) = memchr::memchr(b'\n', &line[..line.len().min(LINE_BYTES_MAX)]) else {
                continue;
            };
            let line = line[..end].strip_suffix(b"\r").unwrap_or(&line[..end]);
            let Some(Line::Checksum { crc: found, len }) = Line::parse(line) else {
                continue;
            };

            if at + start as u64 == self.since.saturating_add(len) {
                return true;
            }
            let follows = previous_line.is_some_and(|(previous, from)| {
                len == (start - from) as u64 && crc(previous, &bytes[from..start]) == found
            });
            if follows {
                return true;
            }

            let in_arg = open_arg.and_then(|arg| start.checked_sub(arg));
            let reaches_out = in_arg.is_some_and(|in_arg| len > in_arg as u64);
            previous_line = reaches_out.then_some((found, start + end + 1));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

    #[test]
    fn checksums_have_the_expected_bytes() {
        let mut out = Vec::new();
        let mut checksum_writer = ChecksumWriter::new();
        for expected in ["c8ee60829512760b", "5541b097f889a633"] {
            let from = out.len();
            out.extend_from_slice(PING);
            checksum_writer.append_line(&mut out, from);
            let line = format!("#DT:crc={expected} len=14\r\n");
            assert_eq!(out[from + PING.len()..], *line.as_bytes());
        }
        checksum_writer.skip();
        let from = out.len();
        out.extend_from_slice(PING);
        checksum_writer.append_line(&mut out, from);
        let open = b"#DT:open crc=5541b097f889a633\r\n*1\r\n";
        assert!(out[from..].starts_with(open));
    }

    #[test]
    fn the_fast_checksum_is_that_of_the_library() {
        let mut rng = Rng::new(1);
        for len in (0..200).chain([1000, 70_001]) {
            let (previous, mut bytes) = (rng.bits(), vec![0; len]);
            rng.fill(&mut bytes);
            let expected = FileChecksum::of(&[&previous.to_le_bytes(), &bytes[..]].concat());
            assert_eq!(crc(previous, &bytes), expected, "{len}");
        }
    }

    #[test]
    fn one_changed_byte_is_told_from_more() {
        let bytes = [7; 100];
        for at in 0..bytes.len() {
            let mut changed = bytes;
            changed[at] ^= 0x81;
            assert!(differ_by_one_byte(crc(1, &bytes), crc(1, &changed), 100));
            changed[(at + 2) % bytes.len()] = 0;
            assert!(!differ_by_one_byte(crc(1, &bytes), crc(1, &changed), 100));
        }
    }

    #[test]
    fn lines_that_no_server_writes_are_not_parsed() {
        let good = b"#DT:crc=0123456789abcdef len=10".as_slice();
        let crc = 0x0123_4567_89ab_cdef;
        let len = 10;
        assert_eq!(Line::parse(good), Some(Line::Checksum { crc, len }));
        let open = b"#DT:open crc=0123456789abcdef";
        assert_eq!(Line::parse(open), Some(Line::Open { crc }));
        let bad: [&[u8]; 9] = [
            b"#DT:",
            b"#DT:crc=0123456789ABCDEF len=10",
            b"#DT:crc=0123456789abcdef",
            b"#DT:crc=0123456789abcde len=10",
            b"#DT:crc=0123456789abcdef len=",
            b"#DT:crc=0123456789abcdef len=010",
            b"#DT:crc=0123456789abcdef len=10 ",
            b"#DT:open crc=0123456789abcde",
            b"#DT:crc=+123456789abcdef len=10",
        ];
        for line in bad {
            assert_eq!(Line::parse(line), None, "{}", line.escape_ascii());
        }
    }
}
