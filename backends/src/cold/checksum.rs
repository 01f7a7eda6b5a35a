//! The checksum at the end of each part of a checkpoint's index: XXH3-64 with seed 0, little-endian.

use std::fmt;
use std::io::{self, Read};
use xxhash_rust::xxh3::Xxh3Default;

/// The checksum of the bytes so far.
#[derive(Default)]
pub(super) struct Checksum(Box<Xxh3Default>);

impl fmt::Debug for Checksum {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Checksum").field(&self.bytes()).finish()
    }
}

impl Checksum {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn bytes(&self) -> [u8; 8] {
        self.0.digest().to_le_bytes()
    }
}

/// Reads bytes that end with their checksum. It never reads ahead.
pub(super) struct CheckedReader<'r> {
    from: &'r mut dyn Read,
    checksum: Checksum,
}

impl<'r> CheckedReader<'r> {
    pub(super) fn new(from: &'r mut dyn Read) -> Self {
        let checksum = Checksum::default();
        Self { from, checksum }
    }

    pub(super) fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes).map(|()| bytes)
    }

    pub(super) fn number(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads the checksum, and compares it.
    pub(super) fn finish(mut self) -> io::Result<()> {
        let expected = self.checksum.bytes();
        let is_right = self.array()? == expected;
        let wrong = || io::Error::other("its checksum is wrong");
        is_right.then_some(()).ok_or_else(wrong)
    }
}

impl Read for CheckedReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = self.from.read(into)?;
        self.checksum.add(&into[..len]);
        Ok(len)
    }
}
