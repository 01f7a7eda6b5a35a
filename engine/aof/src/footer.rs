//! The footer of an incremental file with preallocated space, and how the end of its data is found after a crash.
//!
//! ```text
//! | data | zeros, at least one | footer (4096 bytes) |
//! ```
//!
//! A write only replaces zeros, so whatever has arrived of it is right, and the data end at the first hole. A write with zeros
//! of its own also updates the footer with its range and its checksum, and the search for a hole begins behind it. Other writes
//! may do so too: everything before that range was durable, so a hole there is damage, and not the end.
//!
//! A crash can also leave an ordinary file that ends in the middle of a client's value. So that no value can pass for a footer,
//! the footer's own checksum depends on a random key, which is in the manifest.

use super::Reader;
use std::ops::Range;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The length of the block that begins with the footer. The length of the file is a multiple of it.
pub const BLOCK_BYTES: u64 = BLOCK_LEN as u64;
/// The same, as the length of a slice.
pub const BLOCK_LEN: usize = 4096;
/// The most bytes by which a file may grow at a time.
pub const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// A power failure does not tear an aligned unit of this size. Real devices promise that for a whole sector.
const ATOMIC_BYTES: u64 = 16;
const MAGIC: u64 = u64::from_le_bytes(*b"DVTLEND2");

/// Describes one of the latest writes to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footer {
    /// All bytes before this offset were durable when the write began.
    start: u64,
    len: u64,
    checksum: u64,
    /// The length of the file at the last sync before the write. No record or transaction is open there.
    synced_len: u64,
}

/// The end of the data in a file with a footer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataEnd {
    /// The bytes that were written, but cannot be loaded. The intact data end where they begin, even if there are none.
    pub later: Range<u64>,
    /// Whether the footer proves that confirmed writes are among them. Otherwise they are taken for a torn write.
    pub is_damaged: bool,
    /// The length of the file at an earlier sync.
    synced_len: u64,
}

impl DataEnd {
    /// Notes how `reader` has ended, after it has read all the intact data. A record or a transaction that was synced cannot be
    /// torn, so if it seems incomplete, a length has changed or its end was zeroed.
    pub fn note_last_record(&mut self, reader: &Reader) {
        if reader.end().is_ok() && reader.cut_at() < self.synced_len {
            self.later.start = reader.cut_at();
            self.is_damaged = true;
        }
    }
}

impl Footer {
    /// The length of an encoded footer.
    pub const BYTES: usize = 6 * size_of::<u64>();

    /// The footer for a write of `bytes` at the offset `start`. The last sync before it has covered `synced_len` bytes.
    #[must_use]
    pub fn of_write(start: u64, bytes: &[u8], synced_len: u64) -> Self {
        Self {
            start,
            len: bytes.len() as u64,
            checksum: xxh3_64(bytes),
            synced_len,
        }
    }

    /// Encodes the footer, and signs it with `key`.
    #[must_use]
    pub fn to_bytes(self, key: u64) -> [u8; Self::BYTES] {
        let fields = [MAGIC, self.start, self.len, self.checksum, self.synced_len];
        let fields = fields.map(u64::to_le_bytes);
        let fields = fields.as_flattened();

        let mut bytes = [0; Self::BYTES];
        bytes[..fields.len()].copy_from_slice(fields);
        bytes[fields.len()..].copy_from_slice(&xxh3_64_with_seed(fields, key).to_le_bytes());
        bytes
    }

    /// `None` unless `block` begins with an intact footer that was signed with `key`.
    fn parse(block: &[u8], key: u64) -> Option<Self> {
        let bytes = block.first_chunk::<{ Self::BYTES }>()?;
        let field = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        let footer = Self {
            start: field(1),
            len: field(2),
            checksum: field(3),
            synced_len: field(4),
        };
        (footer.to_bytes(key) == *bytes).then_some(footer)
    }
}

/// Finds the end of the data in a file of `size` bytes. `None` for an ordinary file, which has no footer with this `key`.
/// `read` fills a buffer from an offset, as far as the file goes. A server may be writing the file meanwhile.
///
/// # Errors
/// Those of `read`.
pub fn find_end<E>(
    size: u64,
    key: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Option<DataEnd>, E> {
    if size <= BLOCK_BYTES || !size.is_multiple_of(BLOCK_BYTES) {
        return Ok(None);
    }
    let mut read_range = |from: u64, to: u64| {
        let mut bytes = vec![0; usize::try_from(to - from).unwrap_or(usize::MAX)];
        read(from, &mut bytes).map(|()| bytes)
    };

    let footer_at = size - BLOCK_BYTES;
    let is_in_range = |footer: &Footer| {
        let space = footer_at.saturating_sub(footer.start);
        footer.len < space && space <= GROWTH_BYTES_MAX + BLOCK_BYTES
    };
    let footer = Footer::parse(&read_range(footer_at, size)?, key);
    let Some(footer) = footer.filter(is_in_range) else {
        return Ok(None);
    };

    // In this order, a write of a running server is complete if we have seen a later one.
    let write_end = footer.start + footer.len;
    let later = read_range(write_end, footer_at)?;
    let write = read_range(footer.start, write_end)?;
    let later = without_padding(&later, key);

    let is_complete = xxh3_64(&write) == footer.checksum;
    let is_last = later.is_empty();
    let written_end = if is_last && !is_complete {
        footer.start + without_zeros(&write).len() as u64
    } else {
        write_end + later.len() as u64
    };

    let intact_end = if is_complete {
        first_hole(write_end, later)
    } else {
        footer.start
    };
    Ok(Some(DataEnd {
        later: intact_end..written_end,
        is_damaged: !is_complete && !is_last,
        synced_len: footer.synced_len,
    }))
}

/// Whether `block`, the last one of a file, begins like a footer. Without the key, that proves nothing.
#[must_use]
pub fn resembles_footer(block: &[u8]) -> bool {
    block.starts_with(&MAGIC.to_le_bytes())
}

/// The offset of the first zero that a torn write can have left in `bytes`, which begin at the offset `start`. Zeros follow them.
///
/// A zero before other bytes of its unit has arrived with them. It is data, or a flipped bit, but not the end.
fn first_hole(start: u64, bytes: &[u8]) -> u64 {
    let ends_unit = |index: usize| (start + index as u64 + 1).is_multiple_of(ATOMIC_BYTES);
    let hole = (0..bytes.len()).find(|&index| bytes[index] == 0 && ends_unit(index));
    start + without_zeros(&bytes[..hole.unwrap_or(bytes.len())]).len() as u64
}

fn without_zeros(bytes: &[u8]) -> &[u8] {
    let last = bytes.iter().rposition(|&byte| byte != 0);
    &bytes[..last.map_or(0, |last| last + 1)]
}

/// Removes the zeros at the end of `space`, which ends with a block, and the previous footer if the file was growing.
fn without_padding(space: &[u8], key: u64) -> &[u8] {
    let written = without_zeros(space);
    let blocks_after = (space.len() - written.len()) / BLOCK_LEN;
    let last_block = space.len().checked_sub((blocks_after + 1) * BLOCK_LEN);
    match last_block {
        Some(at) if Footer::parse(&space[at..], key).is_some() => without_zeros(&space[..at]),
        _ => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    const KEY: u64 = 7;
    const SPACE: usize = 4 * BLOCK_LEN;

    /// A file with these writes, whose footer describes the one with the index `described`.
    fn file(writes: &[&[u8]], described: usize) -> Vec<u8> {
        let start = writes[..described].concat().len() as u64;
        let footer = Footer::of_write(start, writes[described], start);

        let mut file = writes.concat();
        file.resize(SPACE, 0);
        file.extend(footer.to_bytes(KEY));
        file.resize(SPACE + BLOCK_LEN, 0);
        file
    }

    fn end_with(key: u64, file: &[u8]) -> Option<DataEnd> {
        let Ok(end) = find_end::<Infallible>(file.len() as u64, key, |at, into| {
            into.copy_from_slice(&file[usize::try_from(at).unwrap()..][..into.len()]);
            Ok(())
        });
        end
    }

    /// The bytes that cannot be loaded, and whether that is due to damage.
    fn end_of(file: &[u8]) -> (Range<u64>, bool) {
        let end = end_with(KEY, file).unwrap();
        (end.later, end.is_damaged)
    }

    #[test]
    fn the_data_end_after_the_described_write_and_all_later_ones() {
        assert_eq!(end_of(&file(&[b"a", &[0; 99]], 1)), (100..100, false));
        assert_eq!(end_of(&file(&[&[0; 99], b"a"], 0)), (100..100, false));
        assert_eq!(end_of(&file(&[&[0; 99], b"a"], 1)), (100..100, false));
    }

    #[test]
    fn a_footer_with_another_key_is_data() {
        assert_eq!(end_with(KEY + 1, &file(&[b"a"], 0)), None);
        assert_eq!(end_with(KEY, &[0; SPACE]), None);
    }

    #[test]
    fn a_torn_last_write_ends_at_its_hole_or_is_dropped_whole() {
        for (described, len) in [(0, 512), (1, 5)] {
            let mut torn = file(&[b"first", &[b'x'; 1995]], described);
            torn[512..1024].fill(0);
            assert_eq!(end_of(&torn), (len..2000, false));
        }
    }

    #[test]
    fn a_changed_write_before_a_later_one_is_damage() {
        let mut changed = file(&[b"first", b"\0second", &[b'x'; 500]], 1);
        changed[8] ^= 1;
        assert_eq!(end_of(&changed), (5..512, true));
    }

    #[test]
    fn a_synced_record_that_seems_incomplete_is_damage() {
        const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
        let after_reading = |second: &[u8], last: &[u8]| {
            let file = file(&[PING, second, last], 2);
            let mut end = end_with(KEY, &file).unwrap();
            let data = &file[..usize::try_from(end.later.start).unwrap()];

            let mut reader = Reader::new(0);
            reader.push(data);
            while reader.next_item().unwrap().is_some() {}
            end.note_last_record(&reader);
            (end.later, end.is_damaged)
        };

        assert_eq!(after_reading(PING, &PING[..9]), (37..37, false));
        assert_eq!(
            after_reading(b"*1\r\n$99\r\nPING\r\n", PING),
            (14..43, true)
        );
        assert_eq!(after_reading(&[0; 14], b""), (14..28, true));
        assert_eq!(
            after_reading(b"*1\r\n$5\r\nMULTI\r\n", PING),
            (14..43, true)
        );
    }

    #[test]
    fn a_bit_that_flips_a_byte_to_zero_is_not_the_end() {
        let mut flipped = file(&[b"first", &[b' '; 995]], 0);
        flipped[100] = 0;
        assert_eq!(end_of(&flipped), (1000..1000, false));
    }

    #[test]
    fn the_previous_footer_of_a_growing_file_is_no_torn_write() {
        let mut growing = file(&[b"data", b""], 1);
        let previous = Footer::of_write(0, b"data", 0).to_bytes(KEY);
        growing[BLOCK_LEN..][..Footer::BYTES].copy_from_slice(&previous);
        assert_eq!(end_of(&growing), (4..4, false));
    }
}
