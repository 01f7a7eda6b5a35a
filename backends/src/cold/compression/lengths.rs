//! The table of the compressed values: the uncompressed length of each, in two bytes for each handle.
//!
//! The engine must know the memory that a value needs before it reads the value.
//! Shape: an entry is 0 if the value is not compressed. Else it is like a floating-point number with twelve significant
//! bits, rounded up. Chunks without a compressed value are not allocated, so incompressible values cost no memory.

use dovetail_seam::cold::{Handle, VALUE_BYTES_MAX};
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

const CHUNK_ENTRIES: usize = 2048;
const FRACTION_BITS: u32 = 11;
/// The start of the file. The digit is the version of the file and of the compressed values.
const MAGIC: [u8; 8] = *b"DVTCOMP1";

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

    /// Writes the table to the file `path`, and syncs it.
    pub(super) fn save(&self, path: &Path, stamp: u64) -> io::Result<()> {
        let folder = path.parent().unwrap_or(path);
        fs::create_dir_all(folder)?;
        let mut file = BufWriter::new(File::create(path)?);
        let mut checksum = Xxh3::new();
        let head = [MAGIC, stamp.to_le_bytes()];
        let chunks = self.chunks.iter();
        let chunks = chunks.map(|chunk| chunk.as_deref().unwrap_or(&EMPTY).as_flattened());
        for bytes in [head.as_flattened()].into_iter().chain(chunks) {
            checksum.update(bytes);
            file.write_all(bytes)?;
        }
        file.write_all(&checksum.digest().to_le_bytes())?;
        file.into_inner()?.sync_all()?;
        File::open(folder)?.sync_all()
    }

    /// Reads what [`Self::save`] has written. `None` if the file is missing or damaged, or has another stamp.
    pub(super) fn load(path: &Path, stamp: u64) -> Option<Self> {
        let file = File::open(path).ok()?;
        let count = file.metadata().ok()?.len() / size_of::<Chunk>() as u64;
        let mut file = BufReader::new(file);
        let mut head = [[0; 8]; 2];
        file.read_exact(head.as_flattened_mut()).ok()?;
        if head != [MAGIC, stamp.to_le_bytes()] {
            return None;
        }
        let mut checksum = Xxh3::new();
        checksum.update(head.as_flattened());
        let mut table = Self::default();
        let mut chunk = EMPTY;
        for _ in 0..count {
            file.read_exact(chunk.as_flattened_mut()).ok()?;
            checksum.update(chunk.as_flattened());
            let values = chunk.iter().filter(|entry| **entry != [0; 2]).count();
            table.chunks.push((values > 0).then(|| Box::new(chunk)));
            table.allocated += usize::from(values > 0);
            table.values += values;
        }
        let mut stored = [0; 8];
        file.read_exact(&mut stored).ok()?;
        (stored == checksum.digest().to_le_bytes()).then_some(table)
    }
}
