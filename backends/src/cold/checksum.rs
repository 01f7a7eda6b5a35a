//! The checksum at the end of each part of a checkpoint's index: XXH3-64 with seed 0, little-endian.

use dovetail_seam::cold::ColdError;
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

    /// Reads the first bytes of a part, which must be `magic`. Its last byte is the version.
    pub(super) fn expect_magic(&mut self, magic: [u8; 8]) -> io::Result<()> {
        let found = self.array()?;
        if found == magic {
            return Ok(());
        }

        let ([name @ .., version], [found_name @ .., found_version]) = (magic, found);
        if found_name == name && found_version > version && found_version.is_ascii_digit() {
            let found = found.escape_ascii().to_string();
            return Err(io::Error::new(io::ErrorKind::Unsupported, found));
        }
        Err(io::Error::other("its version is not valid"))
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

/// The error of a [`CheckedReader`] that has failed to read the index of the `values`.
pub(super) fn index_error(values: &str, why: io::Error) -> ColdError {
    // One flipped bit can raise the version too, and the checksum of an unknown layout cannot be verified.
    let message = if why.kind() == io::ErrorKind::Unsupported {
        format!(
            "the index of the {values} has the version {why}: it needs a later Dovetail, or is damaged"
        )
    } else {
        format!("the index of the {values} is damaged: {why}")
    };
    ColdError::damaged(message).with_source(why)
}
