//! Numbers the keys that do not fit into memory, as a database runs a hash aggregation that spills to disk.
//!
//! Each request for such a key goes to one of many partitions in a temporary file, chosen by the key's hash. When the
//! trace has ended, one partition at a time is numbered, with a table that is small enough for the CPU cache. The
//! numbers replace the hashes in the file, so that they can be read in the order of the requests.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result, ensure};

use super::numbering::{Hash, Numbering};
use super::spool::{NO_ROOM, temporary_file};
use super::stats::Popularity;

/// The number of requests of a partition that are written and read at a time.
const BLOCK_REQUESTS: usize = 1024;
const PARTITION_BITS: u32 = 8;

/// Consecutive requests of a partition in the file.
#[derive(Clone, Copy)]
struct Block {
    offset: u64,
    len: usize,
}

#[derive(Default)]
struct Partition {
    blocks: Vec<Block>,
    /// The hashes that are not in the file yet.
    pending: Vec<[u8; 8]>,
}

pub(super) struct Overflow {
    file: File,
    file_bytes: u64,
    partitions: Vec<Partition>,
    /// The lowest number that these keys get.
    first: u32,
}

impl Overflow {
    pub(super) fn new(first: u32) -> Result<Self> {
        Ok(Self {
            file: temporary_file()?,
            file_bytes: 0,
            partitions: Vec::from_iter((0..1 << PARTITION_BITS).map(|_| Partition::default())),
            first,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        let has_none = |partition: &Partition| partition.pending.is_empty();
        self.file_bytes == 0 && self.partitions.iter().all(has_none)
    }

    /// Adds a request. Returns a placeholder for the number of its key, which [`Numbers::resolve`] replaces.
    #[inline]
    pub(super) fn push(&mut self, hash: Hash) -> Result<u32> {
        let index = hash.partition(PARTITION_BITS);
        let pending = &mut self.partitions[index as usize].pending;
        pending.push(hash.bits().to_le_bytes());
        if pending.len() == BLOCK_REQUESTS {
            self.write_block(index as usize)?;
        }
        Ok(self.first + index)
    }

    #[cold]
    fn write_block(&mut self, index: usize) -> Result<()> {
        let Partition { blocks, pending } = &mut self.partitions[index];
        let (offset, len) = (self.file_bytes, pending.len());
        let bytes = pending.as_flattened();
        self.file.write_all_at(bytes, offset).context(NO_ROOM)?;

        blocks.push(Block { offset, len });
        self.file_bytes += bytes.len() as u64;
        pending.clear();
        Ok(())
    }

    /// Numbers all keys, and adds them to `popularity`.
    pub(super) fn finish(mut self, popularity: &mut Popularity) -> Result<Numbers> {
        for index in 0..self.partitions.len() {
            self.write_block(index)?;
        }

        let mut numbering = Numbering::new(u32::MAX);
        let (mut bytes, mut hashes, mut numbers) = (Vec::new(), Vec::new(), Vec::new());
        let mut first = self.first;
        let mut readers = Vec::new();
        for Partition { blocks, .. } in self.partitions {
            for block in &blocks {
                bytes.resize(block.len, [0; 8]);
                self.file
                    .read_exact_at(bytes.as_flattened_mut(), block.offset)?;
                hashes.clear();
                hashes.extend(bytes.iter().copied().map(Hash::from_bytes));

                numbers.resize(block.len, 0);
                numbering.count_all(&hashes, &mut numbers);
                ensure!(
                    numbering.keys() < (u32::MAX - first) as usize,
                    "has more than 4 billion keys: read a part of it with sample=1% or requests=N"
                );

                let words = bytes.as_flattened_mut().as_chunks_mut().0;
                for (word, number) in words.iter_mut().zip(&numbers) {
                    *word = (first + number).to_le_bytes();
                }
                let words = words[..block.len].as_flattened();
                self.file
                    .write_all_at(words, block.offset)
                    .context(NO_ROOM)?;
            }

            first += u32::try_from(numbering.keys())?;
            numbering.drain_into(popularity);
            readers.push(Reader {
                blocks: blocks.into_iter(),
                numbers: Vec::new(),
            });
        }

        Ok(Numbers {
            file: self.file,
            readers,
            first: self.first,
        })
    }
}

/// The numbers of a partition that have not been used yet.
struct Reader {
    blocks: std::vec::IntoIter<Block>,
    /// Those of the current block, the next one last.
    numbers: Vec<[u8; 4]>,
}

impl Reader {
    #[cold]
    fn read_block(&mut self, file: &File) -> Result<()> {
        let block = self.blocks.next().context("a partition ends early")?;
        self.numbers.resize(block.len, [0; 4]);
        file.read_exact_at(self.numbers.as_flattened_mut(), block.offset)?;
        self.numbers.reverse();
        Ok(())
    }
}

/// The numbers of the keys for all requests of an [`Overflow`].
pub(super) struct Numbers {
    file: File,
    readers: Vec<Reader>,
    first: u32,
}

impl Numbers {
    /// Replaces the placeholders among `keys`. It must get the keys of all requests, in order.
    pub(super) fn resolve(&mut self, keys: &mut [u32]) -> Result<()> {
        for index in positions_from(self.first, keys) {
            let reader = &mut self.readers[(keys[index] - self.first) as usize];
            if reader.numbers.is_empty() {
                reader.read_block(&self.file)?;
            }
            let number = reader.numbers.pop().context("a block is empty")?;
            keys[index] = u32::from_le_bytes(number);
        }
        Ok(())
    }
}

/// The positions of the numbers that are at least `least`. They come at random, so a branch would often be mispredicted.
pub(super) fn positions_from(least: u32, numbers: &[u32]) -> Vec<usize> {
    let mut positions = vec![0; numbers.len()];
    let mut count = 0;
    for (position, &number) in numbers.iter().enumerate() {
        positions[count] = position;
        count += usize::from(number >= least);
    }
    positions.truncate(count);
    positions
}
