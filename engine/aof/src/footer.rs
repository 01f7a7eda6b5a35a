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
//!
//! Version 1 has its key in an extended attribute, which copies lose, and the key of a later version can be anywhere. Such a
//! footer counts only if it lies outside every record, which takes a pass over the file.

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
/// The digit is the version.
const MAGIC: [u8; 8] = *b"DVTLEND2";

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
        let magic = u64::from_le_bytes(MAGIC);
        let fields = [magic, self.start, self.len, self.checksum, self.synced_len];
        let fields = fields.map(u64::to_le_bytes);
        let fields = fields.as_flattened();

        let mut bytes = [0; Self::BYTES];
        bytes[..fields.len()].copy_from_slice(fields);
        bytes[fields.len()..].copy_from_slice(&xxh3_64_with_seed(fields, key).to_le_bytes());
        bytes
    }

    /// `None` unless `block` begins with an intact footer that was signed with `key`, or has the layout of version 1.
    fn parse(block: &[u8], key: Option<u64>) -> Option<Self> {
        const VERSION_1_BYTES: usize = 5 * size_of::<u64>();

        let bytes = block.first_chunk::<{ Self::BYTES }>()?;
        let field = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        let footer = Self {
            start: field(1),
            len: field(2),
            checksum: field(3),
            synced_len: field(4),
        };

        if version_of(block)? == 1 {
            let padding = block.get(VERSION_1_BYTES..BLOCK_LEN)?;
            // It has its signature in place of the synced length.
            return without_zeros(padding).is_empty().then_some(Self {
                synced_len: 0,
                ..footer
            });
        }
        (footer.to_bytes(key?) == *bytes).then_some(footer)
    }
}

/// The version of the footer with which `block` seems to begin.
fn version_of(block: &[u8]) -> Option<u8> {
    let digit = block.strip_prefix(&MAGIC[..MAGIC.len() - 1])?.first()?;
    digit.is_ascii_digit().then(|| digit - b'0')
}

/// The offset of the block that would have the footer in a file of `size` bytes.
fn footer_offset(size: u64) -> Option<u64> {
    (size > BLOCK_BYTES && size.is_multiple_of(BLOCK_BYTES)).then(|| size - BLOCK_BYTES)
}

/// Finds the end of the data in a file of `size` bytes. `key` is that of its manifest. `None` for an ordinary file, which has no
/// valid footer. `read` fills a buffer from an offset, as far as the file goes. A server may be writing the file meanwhile.
///
/// # Errors
/// Those of `read`.
pub fn find_end<E>(
    size: u64,
    key: Option<u64>,
    mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Option<DataEnd>, E> {
    let Some(footer_at) = footer_offset(size) else {
        return Ok(None);
    };
    let mut block = [0; BLOCK_LEN];
    read(footer_at, &mut block)?;

    let is_in_range = |footer: &Footer| {
        let space = footer_at.saturating_sub(footer.start);
        footer.len < space && space <= GROWTH_BYTES_MAX + BLOCK_BYTES
    };
    let Some(footer) = Footer::parse(&block, key).filter(is_in_range) else {
        return Ok(None);
    };
    if version_of(&block) == Some(1) && skip_records(size, &mut read)?.is_some() {
        return Ok(None);
    }

    let mut read_range = |from: u64, to: u64| {
        let mut bytes = vec![0; usize::try_from(to - from).unwrap_or(usize::MAX)];
        read(from, &mut bytes).map(|()| bytes)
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

/// The version of the footer in a file of `size` bytes, if it is too new for this program. `read` is as for [`find_end`].
///
/// # Errors
/// Those of `read`.
pub fn later_version<E>(
    size: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Option<u8>, E> {
    let Some(footer_at) = footer_offset(size) else {
        return Ok(None);
    };
    let mut magic = [0; MAGIC.len()];
    read(footer_at, &mut magic)?;

    let version = version_of(&magic);
    let is_later = version > version_of(&MAGIC) && skip_records(size, read)?.is_none();
    Ok(version.filter(|_| is_later))
}

/// Parses the first `len` bytes of a file, of which the last record may be incomplete. `None` if they have anything but records,
/// such as a footer. `read` is as for [`find_end`].
///
/// # Errors
/// Those of `read`.
pub fn skip_records<E>(
    len: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Option<Reader>, E> {
    // No limit may hide a changed length that the loader would take for a torn record.
    let mut reader = Reader::new(0).with_arg_limit(u64::MAX);
    let mut at = 0;
    loop {
        match reader.next_item() {
            Ok(Some(_)) => continue,
            Ok(None) if at == len => return Ok(Some(reader)),
            Ok(None) => {}
            Err(_) => return Ok(None),
        }

        let room = reader.room();
        let wanted = room
            .len()
            .min(usize::try_from(len - at).unwrap_or(usize::MAX));
        read(at, &mut room[..wanted])?;
        reader.mark_filled(wanted);
        at += wanted as u64;
    }
}

/// Whether `block`, the last one of a file, begins like a footer. Without the key, that proves nothing.
#[must_use]
pub fn resembles_footer(block: &[u8]) -> bool {
    version_of(block).is_some()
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
fn without_padding(space: &[u8], key: Option<u64>) -> &[u8] {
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
    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
    /// The beginning of a record that goes on beyond the end of the file.
    const LONG_VALUE: &[u8] = b"*1\r\n$99999\r\n";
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

    /// Gives the footer of `file` another version. From version 1, it drops the last field.
    fn with_version(version: u8, mut file: Vec<u8>) -> Vec<u8> {
        file[SPACE + 7] = b'0' + version;
        if version == 1 {
            file[SPACE + 32..][..16].copy_from_slice(b"signed..\0\0\0\0\0\0\0\0");
        }
        file
    }

    fn reading(file: &[u8]) -> impl FnMut(u64, &mut [u8]) -> Result<(), Infallible> {
        |at, into| {
            into.copy_from_slice(&file[usize::try_from(at).unwrap()..][..into.len()]);
            Ok(())
        }
    }

    fn end_with(key: u64, file: &[u8]) -> Option<DataEnd> {
        let Ok(end) = find_end(file.len() as u64, Some(key), reading(file));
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

    #[test]
    fn version_1_needs_no_key() {
        let binary =
            b"*1\r\n$32\r\n\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\r\n";
        let end_without_key = |file: &[u8]| {
            let Ok(end) = find_end(file.len() as u64, None, reading(file));
            end.map(|end| (end.later, end.is_damaged))
        };

        let mut whole = with_version(1, file(&[PING, binary, PING], 1));
        assert_eq!(end_without_key(&whole), Some((71..71, false)));
        whole[30] = 1;
        assert_eq!(end_without_key(&whole), Some((14..71, true)));

        // The binary write has arrived, but its update of the footer has not.
        let torn = with_version(1, file(&[PING, binary], 0));
        assert_eq!(end_without_key(&torn), Some((23..57, false)));

        let mut growing = with_version(1, file(&[PING, b""], 1));
        growing.copy_within(SPACE.., BLOCK_LEN);
        assert_eq!(end_without_key(&growing), Some((14..14, false)));

        assert_eq!(end_without_key(&file(&[PING], 0)), None);
    }

    #[test]
    fn a_footer_of_another_version_inside_a_value_is_data() {
        let [old, new] = [1, 3].map(|version| with_version(version, file(&[PING, LONG_VALUE], 0)));
        assert_eq!(end_with(KEY, &old), None);
        assert_eq!(later_version(new.len() as u64, reading(&new)), Ok(None));
    }

    #[test]
    fn only_a_version_above_2_is_later() {
        for (version, expected) in [(1, None), (2, None), (3, Some(3))] {
            let file = with_version(version, file(&[PING], 0));
            assert_eq!(
                later_version(file.len() as u64, reading(&file)),
                Ok(expected)
            );
        }
    }
}
