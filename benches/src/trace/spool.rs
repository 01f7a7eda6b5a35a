//! Keeps the requests of a trace in a temporary file, so that memory does not grow with their number.
//!
//! A trace is parsed once, and replayed for each policy and each cache size. The file consists of chunks. If the trace
//! only reads, a request takes four to eight bytes, depending on the largest key and size in its chunk.
//!
//! The chunks can also be read backwards, which finds the next read of each key. Only Belady's algorithm needs that, so
//! the positions of the next reads are appended to the file when they are first asked for.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};

use super::binary::u32_at;
use super::{Accesses, Lookahead, NEVER, Op, Request};

/// The number of requests that are written and read at a time. They fit into the L2 cache.
pub(super) const CHUNK_REQUESTS: usize = 4096;
/// The record of a trace with operations: key, size, time, TTL and operation.
const OPERATION_BYTES: usize = 17;
const NEXT_READ_BYTES: usize = 8;
const WORD_BYTES: usize = 4;
const OPS: [Op; 6] = [
    Op::Get,
    Op::Set,
    Op::Add,
    Op::Replace,
    Op::Append,
    Op::Delete,
];
pub(super) const NO_ROOM: &str =
    "writing temporary files of up to 42 bytes per request; TMPDIR names their directory";

/// The layout of a chunk of accesses. It begins with a word for each access, which has the key in its low bits and as
/// much of the size as fits above. If sizes need more bits, further columns follow, each with one byte per access.
/// Columns are packed and unpacked with vector instructions, unlike records of odd lengths.
#[derive(Clone, Copy, Debug)]
struct Packing {
    /// From 1 to 32.
    key_bits: u32,
    size_bits: u32,
}

impl Packing {
    fn fitting(accesses: Accesses<'_>) -> Self {
        let bits = |numbers: &[u32]| numbers.iter().fold(1, |all, number| all | number).ilog2() + 1;
        Self {
            key_bits: bits(accesses.keys),
            size_bits: bits(accesses.sizes),
        }
    }

    /// For each column of bytes, the lowest bit of the size that it holds.
    fn column_shifts(self) -> impl Iterator<Item = u32> {
        (u32::BITS - self.key_bits..self.size_bits).step_by(8)
    }

    fn bytes_per_access(self) -> usize {
        WORD_BYTES + self.column_shifts().count()
    }

    /// Fills `bytes`, which has [`Self::bytes_per_access`] for each access.
    fn pack(self, Accesses { keys, sizes }: Accesses<'_>, bytes: &mut [u8]) {
        let (words, columns) = bytes.split_at_mut(keys.len() * WORD_BYTES);
        for ((word, key), size) in words.as_chunks_mut().0.iter_mut().zip(keys).zip(sizes) {
            *word = (size.unbounded_shl(self.key_bits) | key).to_le_bytes();
        }
        for (column, shift) in columns
            .chunks_exact_mut(keys.len())
            .zip(self.column_shifts())
        {
            for (byte, size) in column.iter_mut().zip(sizes) {
                *byte = (size >> shift).to_le_bytes()[0];
            }
        }
    }

    /// The inverse of [`Self::pack`].
    fn unpack(self, bytes: &[u8], keys: &mut [u32], sizes: &mut [u32]) {
        let (words, columns) = bytes.split_at(keys.len() * WORD_BYTES);
        let key_mask = u32::MAX >> (u32::BITS - self.key_bits);
        for ((&word, key), size) in words.as_chunks().0.iter().zip(keys).zip(&mut *sizes) {
            let word = u32::from_le_bytes(word);
            *key = word & key_mask;
            *size = word.unbounded_shr(self.key_bits);
        }
        for (column, shift) in columns.chunks_exact(sizes.len()).zip(self.column_shifts()) {
            for (&byte, size) in column.iter().zip(&mut *sizes) {
                *size |= u32::from(byte) << shift;
            }
        }
    }
}

/// Up to [`CHUNK_REQUESTS`] consecutive records.
#[derive(Clone, Copy, Debug)]
struct Chunk {
    /// The position of the first request in the trace.
    position: u64,
    /// The offset of the first record in the file.
    offset: u64,
    len: usize,
    /// `None` for records with operations.
    packing: Option<Packing>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        self.len
            * self
                .packing
                .map_or(OPERATION_BYTES, Packing::bytes_per_access)
    }

    /// An empty chunk that follows all `chunks`.
    fn after(chunks: &[Self]) -> Self {
        let last = chunks.last();
        Self {
            position: last.map_or(0, |last| last.position + last.len as u64),
            offset: last.map_or(0, |last| last.offset + last.bytes() as u64),
            len: 0,
            packing: None,
        }
    }
}

/// The memory into which chunks are read.
#[derive(Default)]
struct Buffers {
    bytes: Vec<u8>,
    keys: Vec<u32>,
    sizes: Vec<u32>,
}

impl Buffers {
    /// Unpacks the accesses in `bytes`.
    fn accesses(&mut self, len: usize, packing: Packing) -> Accesses<'_> {
        self.keys.resize(len, 0);
        self.sizes.resize(len, 0);
        packing.unpack(&self.bytes, &mut self.keys, &mut self.sizes);
        Accesses {
            keys: &self.keys,
            sizes: &self.sizes,
        }
    }
}

#[inline]
fn decode_operation(record: &[u8]) -> Request {
    Request {
        key: u32_at(record, 0),
        size: u32_at(record, 4),
        time: u32_at(record, 8),
        ttl: u32_at(record, 12),
        op: OPS[usize::from(record[16])],
        next_read: NEVER,
    }
}

/// A file without a name. It disappears with the process, however that ends.
pub(super) fn temporary_file() -> Result<File> {
    tempfile::tempfile().context(NO_ROOM)
}

/// A spool that is being written. It takes either accesses or operations, never both.
pub(super) struct Writer {
    file: BufWriter<File>,
    chunks: Vec<Chunk>,
    /// Scratch space for packing accesses.
    bytes: Vec<u8>,
}

impl Writer {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            file: BufWriter::with_capacity(1 << 17, temporary_file()?),
            chunks: Vec::new(),
            bytes: Vec::new(),
        })
    }

    /// Adds a chunk of at least one access.
    pub(super) fn push_accesses(&mut self, accesses: Accesses<'_>) -> Result<()> {
        let packing = Packing::fitting(accesses);
        let chunk = Chunk {
            len: accesses.keys.len(),
            packing: Some(packing),
            ..Chunk::after(&self.chunks)
        };
        self.chunks.push(chunk);

        self.bytes.resize(chunk.bytes(), 0);
        packing.pack(accesses, &mut self.bytes);
        self.file.write_all(&self.bytes).context(NO_ROOM)
    }

    pub(super) fn push_operation(&mut self, request: &Request) -> Result<()> {
        match self.chunks.last_mut() {
            Some(last) if last.len < CHUNK_REQUESTS => last.len += 1,
            _ => self.chunks.push(Chunk {
                len: 1,
                ..Chunk::after(&self.chunks)
            }),
        }

        let numbers = [request.key, request.size, request.time, request.ttl];
        let mut record = [request.op as u8; OPERATION_BYTES];
        record[..16].copy_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
        self.file.write_all(&record).context(NO_ROOM)
    }

    /// `keys` is the number of different keys.
    pub(super) fn finish(self, keys: usize) -> Result<Spool> {
        Ok(Spool {
            file: self.file.into_inner().context(NO_ROOM)?,
            chunks: self.chunks,
            keys,
            has_next_reads: AtomicBool::new(false),
        })
    }
}

/// The requests of a trace.
#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    chunks: Vec<Chunk>,
    keys: usize,
    has_next_reads: AtomicBool,
}

impl Spool {
    /// Calls `visit` with all requests in order, a chunk at a time.
    pub(super) fn each_chunk(
        &self,
        lookahead: Lookahead,
        mut visit: impl FnMut(&[Request]) -> Result<()>,
    ) -> Result<()> {
        if lookahead == Lookahead::NextRead && !self.has_next_reads.load(Ordering::Acquire) {
            self.append_next_reads()?;
        }

        let mut buffers = Buffers::default();
        let mut requests = Vec::new();
        for chunk in &self.chunks {
            self.read_requests(chunk, &mut buffers, &mut requests)?;
            if lookahead == Lookahead::NextRead {
                let bytes = &mut buffers.bytes;
                bytes.resize(chunk.len * NEXT_READ_BYTES, 0);
                self.file
                    .read_exact_at(bytes, self.offset_of_next_reads(chunk))?;
                for (request, &next) in requests.iter_mut().zip(bytes.as_chunks().0) {
                    request.next_read = u64::from_le_bytes(next);
                }
            }
            visit(&requests)?;
        }
        Ok(())
    }

    /// Like [`Self::each_chunk`]. Fails if the trace has operations.
    pub(super) fn each_chunk_of_accesses(
        &self,
        mut visit: impl FnMut(Accesses<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut buffers = Buffers::default();
        for chunk in &self.chunks {
            let packing = chunk.packing.context("the trace has operations")?;
            self.read(chunk, &mut buffers.bytes)?;
            visit(buffers.accesses(chunk.len, packing))?;
        }
        Ok(())
    }

    fn offset_of_next_reads(&self, chunk: &Chunk) -> u64 {
        Chunk::after(&self.chunks).offset + chunk.position * NEXT_READ_BYTES as u64
    }

    /// Replaces `bytes` by those of a chunk.
    fn read(&self, chunk: &Chunk, bytes: &mut Vec<u8>) -> Result<()> {
        bytes.resize(chunk.bytes(), 0);
        Ok(self.file.read_exact_at(bytes, chunk.offset)?)
    }

    /// Replaces `requests` by those of a chunk.
    fn read_requests(
        &self,
        chunk: &Chunk,
        buffers: &mut Buffers,
        requests: &mut Vec<Request>,
    ) -> Result<()> {
        self.read(chunk, &mut buffers.bytes)?;
        requests.clear();
        if let Some(packing) = chunk.packing {
            let Accesses { keys, sizes } = buffers.accesses(chunk.len, packing);
            requests.extend(
                keys.iter()
                    .zip(sizes)
                    .map(|(&key, &size)| Request::read(key, size)),
            );
        } else {
            let records = buffers.bytes.as_chunks::<OPERATION_BYTES>().0;
            requests.extend(records.iter().map(|record| decode_operation(record)));
        }
        Ok(())
    }

    /// Going backwards, the next read of a key is the last one seen.
    fn append_next_reads(&self) -> Result<()> {
        let mut next_reads = vec![NEVER; self.keys];
        let mut buffers = Buffers::default();
        let mut requests = Vec::new();
        for chunk in self.chunks.iter().rev() {
            self.read_requests(chunk, &mut buffers, &mut requests)?;

            let mut found = vec![[0; NEXT_READ_BYTES]; chunk.len];
            for (index, request) in requests.iter().enumerate().rev() {
                let next = &mut next_reads[request.key as usize];
                found[index] = next.to_le_bytes();
                match request.op {
                    Op::Get => *next = chunk.position + index as u64,
                    // Before these, a cached object is of no further use.
                    Op::Set | Op::Add | Op::Delete => *next = NEVER,
                    Op::Replace | Op::Append => {}
                }
            }

            let offset = self.offset_of_next_reads(chunk);
            let written = self.file.write_all_at(found.as_flattened(), offset);
            written.context(NO_ROOM)?;
        }
        self.has_next_reads.store(true, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accesses_of_any_width_are_read_back() {
        let mut writer = Writer::new().unwrap();
        let mut expected = Vec::new();
        for key in [0, 255, 256, 1 << 20, u32::MAX] {
            for size in [1, 4095, 4096, u32::MAX] {
                let (keys, sizes) = ([key, 0, key], [1, size, size]);
                writer
                    .push_accesses(Accesses {
                        keys: &keys,
                        sizes: &sizes,
                    })
                    .unwrap();
                expected.extend(keys.into_iter().zip(sizes));
            }
        }

        let mut found = Vec::new();
        let read = writer
            .finish(0)
            .unwrap()
            .each_chunk_of_accesses(|accesses| {
                let pairs = accesses.keys.iter().zip(accesses.sizes);
                found.extend(pairs.map(|(&key, &size)| (key, size)));
                Ok(())
            });
        read.unwrap();
        assert_eq!(found, expected);
    }
}
