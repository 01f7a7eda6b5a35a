//! A reader for the binary headers of filters, which are little-endian numbers without padding.

use dovetail_seam::value_type::Damaged;

const TOO_SHORT: Damaged = Damaged("a header is too short");

/// The bytes that have not been read yet.
#[derive(Debug)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Damaged> {
        let (field, rest) = self.0.split_first_chunk().ok_or(TOO_SHORT)?;
        self.0 = rest;
        Ok(*field)
    }

    pub(super) fn bytes(&mut self, len: u64) -> Result<&'a [u8], Damaged> {
        let len = usize::try_from(len).map_err(|_| TOO_SHORT)?;
        self.0.split_off(..len).ok_or(TOO_SHORT)
    }

    pub(super) fn u8(&mut self) -> Result<u8, Damaged> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16, Damaged> {
        self.array().map(u16::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32, Damaged> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64, Damaged> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn f64(&mut self) -> Result<f64, Damaged> {
        self.array().map(f64::from_le_bytes)
    }

    /// Checks that all bytes were read.
    pub(super) fn finish(self) -> Result<(), Damaged> {
        require(self.0.is_empty(), "a header is too long")
    }
}

/// Fails with `reason` unless `condition` is true.
pub(super) fn require(condition: bool, reason: &'static str) -> Result<(), Damaged> {
    condition.then_some(()).ok_or(Damaged(reason))
}
