//! HyperLogLogs: strings that estimate how many different elements were added to them.
//!
//! Clients, snapshots and replicas see the bytes, so they are exactly those of Redis: a header of 16 bytes, then
//! 16384 registers. The low 14 bits of an element's hash select a register. The other 50 bits give a value, and the
//! register keeps the largest one. The dense encoding packs each register into 6 bits. The sparse encoding describes
//! runs of equal registers; it is used while few elements were added.
//!
//! | bytes | header |
//! | --- | --- |
//! | 0 to 3 | `HYLL` |
//! | 4 | 0: dense, 1: sparse |
//! | 5 to 7 | unused |
//! | 8 to 15 | the last estimate, little-endian; the top bit says that a register has changed since |
//!
//! Any client can write such a string with SET. **Invariant:** damaged bytes give an error, never a panic.
//!
//! Source: Flajolet, Fusy, Gandouet and Meunier, "HyperLogLog: the analysis of a near-optimal cardinality estimation
//! algorithm", 2007.

mod dense;
mod estimate;
mod self_test;
mod sparse;

use dovetail_base::murmur::murmur64;
use dovetail_memory::registers;
use estimate::Histogram;
pub use self_test::self_test;
pub use sparse::Run;
use sparse::{Cursor, Raised};
use std::borrow::Cow;

/// The seed with which Redis hashes the elements.
const SEED: u64 = 0xadc8_3b19;
/// The number of registers.
pub(crate) const REGISTERS: usize = 1 << 14;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
/// The offset of the header byte that says whether the encoding is dense or sparse.
const FORM_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const ESTIMATE_AT: usize = 8;
/// This bit of the last byte of the header is set when the estimate there is out of date.
const STALE: u8 = 0x80;

/// The bytes of an empty HyperLogLog: the header of the sparse encoding, and one run that sets all registers to 0.
pub const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff";

/// How the registers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Six bits for each register.
    Dense,
    /// Runs of equal registers.
    Sparse,
}

/// The error for a sparse HyperLogLog whose runs do not add up to exactly the number of registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupted;

/// A hashed element: the register that it selects, and its value for that register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element {
    register: usize,
    /// 1 to 51.
    value: u8,
}

impl Element {
    /// Hashes an element.
    #[must_use]
    #[inline]
    pub fn of(element: &[u8]) -> Self {
        let hash = murmur64(element, SEED);
        let [low, high, ..] = hash.to_le_bytes();
        // The value is 1 plus the number of trailing zeros in the remaining 50 bits of the hash.
        let zeros = (hash >> 14 | 1 << 50).trailing_zeros().to_le_bytes()[0];
        Self {
            register: usize::from(u16::from_le_bytes([low, high & 0x3f])),
            value: zeros + 1,
        }
    }
}

/// A read-only view of a HyperLogLog.
#[derive(Clone, Copy, Debug)]
pub struct HyperLogLog<'a> {
    bytes: &'a [u8],
    encoding: Encoding,
}

impl<'a> HyperLogLog<'a> {
    /// The HyperLogLog in `bytes`; `None` if they do not begin with a valid header.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        if bytes.len() < HEADER_BYTES || !bytes.starts_with(MAGIC) {
            return None;
        }
        let encoding = match bytes[FORM_AT] {
            DENSE if bytes.len() == DENSE_BYTES => Encoding::Dense,
            SPARSE => Encoding::Sparse,
            _ => return None,
        };
        Some(Self { bytes, encoding })
    }

    /// How the registers are stored.
    #[must_use]
    pub const fn encoding(self) -> Encoding {
        self.encoding
    }

    /// The estimate that is cached in the header; `None` if a register has changed since it was computed.
    #[must_use]
    #[inline]
    pub fn cached_estimate(self) -> Option<u64> {
        let estimate = self.bytes[ESTIMATE_AT..].first_chunk().copied();
        let estimate = u64::from_le_bytes(estimate.unwrap_or_default());
        (estimate >> 63 == 0).then_some(estimate)
    }

    /// Estimates how many different elements were added, capped at 2^63.
    ///
    /// # Errors
    /// When the registers are corrupted.
    pub fn estimate(self) -> Result<u64, Corrupted> {
        if self.encoding == Encoding::Dense {
            let mut union = Union::default();
            union.add(self)?;
            return Ok(union.estimate());
        }
        let mut histogram = Histogram::default();
        sparse::each_run(self.registers(), |registers, value| {
            histogram.add(value, registers.len());
        })?;
        Ok(histogram.estimate())
    }

    /// The runs of the sparse encoding, as far as they are readable.
    pub fn runs(self) -> impl Iterator<Item = Run> {
        debug_assert_eq!(
            self.encoding,
            Encoding::Sparse,
            "the dense encoding has no runs"
        );
        sparse::runs(self.registers())
    }

    /// Adds elements to the sparse encoding. It becomes dense if it would be longer than `sparse_bytes_max`. Returns
    /// the new bytes, or `None` if nothing changes.
    ///
    /// # Errors
    /// When the registers are corrupted.
    pub fn add(
        self,
        elements: impl Iterator<Item = Element>,
        sparse_bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, Corrupted> {
        debug_assert_eq!(
            self.encoding,
            Encoding::Sparse,
            "the dense encoding changes in place"
        );
        let mut target = Target::new(self, sparse_bytes_max);
        for element in elements {
            target.cursor = Cursor::FIRST;
            target.raise(element)?;
        }
        Ok(match target.bytes {
            Cow::Borrowed(_) => None,
            Cow::Owned(bytes) => Some(bytes),
        })
    }

    /// Returns a copy of this HyperLogLog with the registers of `union`, and with its estimate marked as out of
    /// date. The copy is dense if any input of the union is, or if it would be longer than `sparse_bytes_max`.
    ///
    /// # Errors
    /// When the registers are corrupted.
    pub fn merge(self, union: &Union, sparse_bytes_max: usize) -> Result<Vec<u8>, Corrupted> {
        if union.has_dense {
            return Ok(pack(self.bytes, &union.registers, true));
        }
        let mut target = Target::new(self, sparse_bytes_max);
        for (register, &value) in union.registers.iter().enumerate() {
            if value > 0 {
                target.raise(Element { register, value })?;
            }
        }
        let mut bytes = target.bytes.into_owned();
        bytes[HEADER_BYTES - 1] |= STALE;
        Ok(bytes)
    }

    /// Returns a copy in the dense encoding, with the same cached estimate.
    ///
    /// # Errors
    /// When the registers are corrupted.
    pub fn to_dense(self) -> Result<Vec<u8>, Corrupted> {
        let mut union = Union::default();
        union.add(self)?;
        Ok(pack(self.bytes, &union.registers, false))
    }

    /// The bytes after the header.
    fn registers(self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }
}

/// The union of several HyperLogLogs: each register has its maximum over all of them.
#[derive(Debug)]
pub struct Union {
    registers: Box<[u8]>,
    has_dense: bool,
}

impl Default for Union {
    fn default() -> Self {
        Self {
            registers: vec![0; REGISTERS].into(),
            has_dense: false,
        }
    }
}

impl Union {
    /// Adds a HyperLogLog.
    ///
    /// # Errors
    /// When its registers are corrupted.
    pub fn add(&mut self, other: HyperLogLog<'_>) -> Result<(), Corrupted> {
        match other.encoding {
            Encoding::Dense => {
                self.has_dense = true;
                registers::raise(&mut self.registers, other.registers());
                Ok(())
            }
            Encoding::Sparse => sparse::each_run(other.registers(), |registers, value| {
                // Most registers are in runs of zeros, which change nothing.
                if value > 0 {
                    for register in &mut self.registers[registers] {
                        *register = value.max(*register);
                    }
                }
            }),
        }
    }

    /// Adds an element.
    #[inline]
    pub fn insert(&mut self, element: Element) {
        let register = &mut self.registers[element.register];
        *register = element.value.max(*register);
    }

    /// Estimates the number of distinct elements in the union.
    #[must_use]
    pub fn estimate(&self) -> u64 {
        Histogram::of(&self.registers).estimate()
    }

    /// All registers.
    #[must_use]
    pub fn registers(&self) -> &[u8] {
        &self.registers
    }
}

/// Adds elements to a dense HyperLogLog in place. Returns whether anything has changed.
#[inline]
pub fn add_to_dense(bytes: &mut [u8], elements: impl Iterator<Item = Element>) -> bool {
    debug_assert_eq!(bytes.len(), DENSE_BYTES, "the caller has checked the form");
    let (header, registers) = bytes.split_at_mut(HEADER_BYTES);
    let mut has_changed = false;
    for element in elements {
        has_changed |= dense::raise(registers, element);
    }
    if has_changed {
        header[HEADER_BYTES - 1] |= STALE;
    }
    has_changed
}

/// Writes an estimate into the header.
pub fn set_cached_estimate(bytes: &mut [u8], estimate: u64) {
    bytes[ESTIMATE_AT..HEADER_BYTES].copy_from_slice(&estimate.to_le_bytes());
}

/// Builds a dense HyperLogLog from the register `values` and the header of `old`.
fn pack(old: &[u8], values: &[u8], is_stale: bool) -> Vec<u8> {
    let mut bytes = vec![0; DENSE_BYTES];
    bytes[..HEADER_BYTES].copy_from_slice(&old[..HEADER_BYTES]);
    bytes[FORM_AT] = DENSE;
    if is_stale {
        bytes[HEADER_BYTES - 1] |= STALE;
    }
    registers::pack(values, &mut bytes[HEADER_BYTES..]);
    bytes
}

/// A sparse HyperLogLog that is being changed, and may become dense. Its bytes are copied at the first change.
struct Target<'a> {
    bytes: Cow<'a, [u8]>,
    encoding: Encoding,
    sparse_bytes_max: usize,
    /// The run at which the next search for a register starts. Reset it unless registers are set in ascending order.
    cursor: Cursor,
}

impl<'a> Target<'a> {
    fn new(from: HyperLogLog<'a>, sparse_bytes_max: usize) -> Self {
        Self {
            bytes: Cow::Borrowed(from.bytes),
            encoding: from.encoding,
            sparse_bytes_max,
            cursor: Cursor::FIRST,
        }
    }

    /// Raises a register to at least the value of `element`.
    fn raise(&mut self, element: Element) -> Result<(), Corrupted> {
        if self.encoding == Encoding::Sparse {
            let limit = self.sparse_bytes_max;
            match sparse::raise(&mut self.bytes, &mut self.cursor, element, limit)? {
                Raised::No => return Ok(()),
                Raised::Yes => {
                    self.bytes.to_mut()[HEADER_BYTES - 1] |= STALE;
                    return Ok(());
                }
                Raised::NeedsDenseEncoding => {}
            }

            let sparse = HyperLogLog {
                bytes: &self.bytes,
                encoding: Encoding::Sparse,
            };
            self.bytes = Cow::Owned(sparse.to_dense()?);
            self.encoding = Encoding::Dense;
        }

        add_to_dense(self.bytes.to_mut(), std::iter::once(element));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
