//! Records, which are values as a library gets them, and a buffer for many of them.
//!
//! A record is the value, its handle, and a checksum of both and of the key. Both numbers have four bytes,
//! little-endian. The handle tells a scan whose value it has found.

use dovetail_seam::cold::Handle;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The bytes of a record after its value.
pub(crate) const TRAILER_BYTES: usize = 8;

fn checksum(key: u64, bytes: &[u8]) -> [u8; 4] {
    let [low @ .., _, _, _, _] = xxh3_64_with_seed(bytes, key).to_le_bytes();
    low
}

/// The handle in a record. It may be wrong if the record is damaged.
pub(crate) fn handle_of(record: &[u8]) -> Option<Handle> {
    let trailer = record.last_chunk::<TRAILER_BYTES>()?;
    Some(Handle(u32::from_le_bytes(*trailer.first_chunk()?)))
}

/// The value in the record of `key`; `None` if the record is damaged.
pub(crate) fn value_of(key: u64, record: &[u8]) -> Option<&[u8]> {
    let (checked, sum) = record.split_last_chunk()?;
    let (value, _handle) = checked.split_last_chunk::<4>()?;
    (checksum(key, checked) == *sum).then_some(value)
}

/// Records with ascending keys, in one buffer.
#[derive(Debug, Default)]
pub(crate) struct Records {
    bytes: Vec<u8>,
    /// Each key, and where its record is in `bytes`. The range of a forgotten record is empty.
    index: Vec<(u64, Range<usize>)>,
}

impl Records {
    /// Adds a record that was read from a library.
    pub(crate) fn push(&mut self, key: u64, record: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(record);
        self.index.push((key, start..self.bytes.len()));
    }

    /// Adds a record of `len` bytes for the value that consists of `parts`.
    pub(crate) fn push_value(&mut self, key: u64, len: usize, handle: Handle, parts: &[&[u8]]) {
        let start = self.bytes.len();
        self.bytes.reserve(len);
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        self.bytes.extend_from_slice(&handle.0.to_le_bytes());
        let sum = checksum(key, &self.bytes[start..]);
        self.bytes.extend_from_slice(&sum);
        self.index.push((key, start..self.bytes.len()));
    }

    /// Hides the record of `key`. Returns false if this buffer never had it.
    pub(crate) fn forget(&mut self, key: u64) -> bool {
        let position = self.position(key);
        position.map(|at| self.index[at].1 = 0..0).is_some()
    }

    pub(crate) fn get(&self, key: u64) -> Option<&[u8]> {
        let (_, range) = &self.index[self.position(key)?];
        (!range.is_empty()).then(|| &self.bytes[range.clone()])
    }

    /// The records from the key `from` on.
    pub(crate) fn iter_from(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let first = self.index.partition_point(|(key, _)| *key < from);
        let kept = self.index[first..].iter().filter(|(_, at)| !at.is_empty());
        kept.map(|(key, at)| (*key, &self.bytes[at.clone()]))
    }

    /// The number of records, including the forgotten ones.
    pub(crate) fn count(&self) -> usize {
        self.index.len()
    }

    /// The bytes of the records and of their index.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&self.index[..])
    }

    fn position(&self, key: u64) -> Option<usize> {
        self.index.binary_search_by_key(&key, |(key, _)| *key).ok()
    }
}
