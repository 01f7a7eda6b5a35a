//! The table of the compressed values: the uncompressed length of each, in two bytes for each handle.
//!
//! The engine must know the memory that a value needs before it reads the value.
//! Shape: an entry is 0 if the value is not compressed. Else it is like a floating-point number with twelve significant
//! bits, rounded up. Chunks without a compressed value are not allocated, so incompressible values cost no memory.

use crate::cold::checksum::{CheckedReader, Checksum};
use dovetail_seam::cold::{Handle, VALUE_BYTES_MAX};
use std::io::{self, Read};
use std::ops::Range;

const CHUNK_ENTRIES: usize = 2048;
const FRACTION_BITS: u32 = 11;
/// The start of the table in an index. The digit is the version of the table and of the compressed values.
const MAGIC: [u8; 8] = *b"DVTCOMP2";
/// A part of an index ends with the chunk that gives it this length.
const PART_BYTES: usize = 56 << 10;

/// The entries of consecutive handles, little-endian.
type Chunk = [[u8; 2]; CHUNK_ENTRIES];
const EMPTY: Chunk = [[0; 2]; CHUNK_ENTRIES];

fn entry_of(len: usize) -> u16 {
    let exponent = len.max(1).ilog2().saturating_sub(FRACTION_BITS) as usize;
    let entry = (exponent << FRACTION_BITS) + len.div_ceil(1 << exponent);
    u16::try_from(entry).unwrap_or(u16::MAX)
}

fn len_of(entry: u16) -> usize {
    let entry = usize::from(entry);
    let exponent = (entry >> FRACTION_BITS).saturating_sub(1);
    ((entry - (exponent << FRACTION_BITS)) << exponent).min(VALUE_BYTES_MAX)
}

/// `len` as the table has it: exact up to 4096, and else rounded up by 1/2048 at most.
pub(super) fn rounded(len: usize) -> usize {
    len_of(entry_of(len))
}

/// The uncompressed lengths of all compressed values.
#[derive(Debug, Default)]
pub(super) struct Lengths {
    chunks: Vec<Option<Box<Chunk>>>,
    /// The numbers of allocated chunks and of compressed values.
    allocated: usize,
    values: usize,
}

impl Lengths {
    /// The [`rounded`] length of a value in bytes, or `None` if it is not compressed.
    pub(super) fn get(&self, handle: Handle) -> Option<usize> {
        let index = handle.0 as usize;
        let chunk = self.chunks.get(index / CHUNK_ENTRIES)?.as_ref()?;
        let entry = u16::from_le_bytes(chunk[index % CHUNK_ENTRIES]);
        (entry != 0).then(|| len_of(entry))
    }

    /// Notes that a new value is compressed, and had `len` bytes.
    pub(super) fn insert(&mut self, handle: Handle, len: usize) {
        *self.entry_mut(handle) = entry_of(len).to_le_bytes();
        self.values += 1;
    }

    /// Forgets a value, if it is compressed. A large table gives its memory back with its last value.
    pub(super) fn remove(&mut self, handle: Handle) {
        if self.get(handle).is_some() {
            *self.entry_mut(handle) = [0; 2];
            self.values -= 1;
            if self.values == 0 && self.allocated > 1 {
                *self = Self::default();
            }
        }
    }

    fn entry_mut(&mut self, handle: Handle) -> &mut [u8; 2] {
        let index = handle.0 as usize;
        let number = index / CHUNK_ENTRIES;
        if self.chunks.len() <= number {
            self.chunks.resize(number + 1, None);
        }
        let chunk = self.chunks[number].get_or_insert_with(|| {
            self.allocated += 1;
            Box::new(EMPTY)
        });
        &mut chunk[index % CHUNK_ENTRIES]
    }

    /// The handles of all compressed values.
    pub(super) fn handles(&self) -> impl Iterator<Item = Handle> {
        let all = (0..=u32::MAX).take(self.chunks.len() * CHUNK_ENTRIES);
        all.map(Handle).filter(|handle| self.get(*handle).is_some())
    }

    /// The bytes of memory of the table.
    pub(super) fn memory(&self) -> usize {
        self.allocated * size_of::<Chunk>() + self.chunks.capacity() * size_of::<Box<Chunk>>()
    }

    /// Reads what a [`LengthsWriter`] has written, and no byte after it. The result is only for [`Self::get`].
    pub(super) fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut input = CheckedReader::new(from);
        input.expect_magic(MAGIC)?;
        let mut table = Self::default();
        for _ in 0..input.number()? {
            let mut chunk = None;
            if input.array()? != [0] {
                input.read_exact(chunk.insert(Box::new(EMPTY)).as_flattened_mut())?;
            }
            table.chunks.push(chunk);
        }
        input.finish().map(|()| table)
    }
}

/// Writes the table in parts. It also writes the lengths of values that are put meanwhile.
#[derive(Debug)]
pub(super) struct LengthsWriter {
    /// The chunks that are not written yet.
    chunks: Range<usize>,
    checksum: Checksum,
}

impl LengthsWriter {
    pub(super) fn new(table: &Lengths) -> Self {
        Self {
            chunks: 0..table.chunks.len(),
            checksum: Checksum::default(),
        }
    }

    /// Appends the next part to `out`. Returns whether more follows.
    pub(super) fn write(&mut self, table: &Lengths, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        if self.chunks.start == 0 {
            out.extend(MAGIC);
            out.extend((self.chunks.end as u64).to_le_bytes());
        }
        while out.len() - start < PART_BYTES
            && let Some(number) = self.chunks.next()
        {
            let chunk = table.chunks.get(number).and_then(Option::as_deref);
            out.push(chunk.is_some().into());
            out.extend_from_slice(chunk.map_or(&[], |chunk| chunk.as_flattened()));
        }
        self.checksum.add(&out[start..]);
        if self.chunks.is_empty() {
            out.extend(self.checksum.bytes());
        }
        !self.chunks.is_empty()
    }
}
