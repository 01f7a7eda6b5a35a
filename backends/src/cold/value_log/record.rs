//! The bytes of a record: a checksum, the length and the handle of a value, and the value.

use super::buffer::Buffer;
use super::places::NO_HANDLE;
use dovetail_seam::cold::Handle;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

/// Records begin at multiples of this number of bytes.
pub(super) const ALIGNMENT: usize = 8;
const CHECKSUM_BYTES: usize = 4;
const HEADER_BYTES: usize = 12;

/// The space that a record takes whose value has `value_len` bytes.
pub(super) fn size_for(value_len: usize) -> usize {
    (HEADER_BYTES + value_len).next_multiple_of(ALIGNMENT)
}

/// Tells a data file from all others that have had its id, in any directory. Its first record has the identity, and the checksums
/// of the others depend on it. So an index never gets the values of another file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity(pub(super) u64);

impl Identity {
    /// The space that the first record takes.
    pub(super) const RECORD_BYTES: usize = 24;

    /// The identity of the file with this number among those that a process has created.
    pub(super) fn new(nonce: u64, number: u64) -> Self {
        let bytes = [nonce.to_le_bytes(), number.to_le_bytes()];
        Self(xxh3_64(bytes.as_flattened()))
    }

    /// Appends the first record of a file to `buffer`.
    pub(super) fn append_first_record(self, buffer: &mut Buffer) {
        let value = self.0.to_le_bytes();
        append(buffer, Self::default(), Handle(NO_HANDLE), &[&value], 8);
    }

    /// The identity of the file that begins with `bytes`, unless its first record is damaged.
    pub(super) fn in_first_record(bytes: &[u8]) -> Option<Self> {
        let range = find_value(bytes, 0, Self::default(), Handle(NO_HANDLE))?;
        Some(Self(u64::from_le_bytes(bytes[range].try_into().ok()?)))
    }
}

fn checksum(covered: &[u8], file: Identity) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = (xxh3_64(covered) ^ file.0).to_le_bytes();
    [a, b, c, d]
}

/// Appends the record of a value to `buffer`, which must have room for it. `parts` have `value_len` bytes together.
pub(super) fn append(
    buffer: &mut Buffer,
    file: Identity,
    handle: Handle,
    parts: &[&[u8]],
    value_len: u32,
) {
    let start = buffer.len();
    let mut header = [0; HEADER_BYTES];
    header[4..8].copy_from_slice(&value_len.to_le_bytes());
    header[8..].copy_from_slice(&handle.0.to_le_bytes());
    buffer.push(&header);
    for part in parts {
        buffer.push(part);
    }
    let (sum, covered) = buffer[start..].split_at_mut(CHECKSUM_BYTES);
    sum.copy_from_slice(&checksum(covered, file));
    buffer.pad_to(ALIGNMENT);
}

/// Bytes that look like a record. The checksum is not verified yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'b> {
    pub(super) handle: Handle,
    /// The header and the value, without the padding.
    pub(super) bytes: &'b [u8],
}

impl<'b> Record<'b> {
    /// The record at the start of `bytes`, if its header has a length that fits into them.
    pub(super) fn parse(bytes: &'b [u8]) -> Option<Self> {
        let &[_, _, _, _, l0, l1, l2, l3, h0, h1, h2, h3] = bytes.first_chunk()?;
        let value_len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let bytes = bytes.get(..value_len.checked_add(HEADER_BYTES)?)?;
        let handle = Handle(u32::from_le_bytes([h0, h1, h2, h3]));
        (value_len > 0).then_some(Self { handle, bytes })
    }

    /// Whether the checksum is right.
    pub(super) fn is_intact(self, file: Identity) -> bool {
        let (sum, covered) = self.bytes.split_at(CHECKSUM_BYTES);
        sum == checksum(covered, file)
    }

    /// Appends this record of the file `from` to `buffer`, which belongs to the file `to`.
    pub(super) fn copy(self, from: Identity, to: Identity, buffer: &mut Buffer) {
        let start = buffer.len();
        buffer.push(self.bytes);
        let sum = &mut buffer[start..][..CHECKSUM_BYTES];
        for (byte, change) in sum.iter_mut().zip((from.0 ^ to.0).to_le_bytes()) {
            *byte ^= change;
        }
        buffer.pad_to(ALIGNMENT);
    }

    /// The space that the record takes, with its padding.
    pub(super) fn size(self) -> usize {
        self.bytes.len().next_multiple_of(ALIGNMENT)
    }

    pub(super) fn value(self) -> &'b [u8] {
        &self.bytes[HEADER_BYTES..]
    }
}

/// The range of the value in `bytes`, if an intact record of `handle` begins at `start`.
pub(super) fn find_value(
    bytes: &[u8],
    start: usize,
    file: Identity,
    handle: Handle,
) -> Option<Range<usize>> {
    let record = Record::parse(bytes.get(start..)?)?;
    let is_valid = record.handle == handle && record.is_intact(file);
    is_valid.then(|| start + HEADER_BYTES..start + record.bytes.len())
}
