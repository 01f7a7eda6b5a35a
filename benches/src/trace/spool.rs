//! Keeps the requests of a trace in a temporary file, so that memory does not grow with their number.
//!
//! A trace is parsed once, and replayed for each policy and each cache size. Records have a fixed size, so the file can
//! also be read backwards, which finds the next read of each key. Only Belady's algorithm needs that, so the positions
//! of the next reads are appended to the file when they are first asked for.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use anyhow::{Context as _, Result};

use super::binary::{u32_at, u64_at};
use super::{Lookahead, NEVER, Op, Request};

/// The record of a trace that only reads: key and size.
const ACCESS_BYTES: usize = 8;
/// The record of a trace with operations: key, size, time, TTL and operation.
const OPERATION_BYTES: usize = 17;
const NEXT_READ_BYTES: usize = 8;
/// The number of requests that are read at a time. They fit into the L2 cache.
const CHUNK: u64 = 4096;
const OPS: [Op; 6] = [
    Op::Get,
    Op::Set,
    Op::Add,
    Op::Replace,
    Op::Append,
    Op::Delete,
];
const NO_ROOM: &str =
    "writing a temporary file of 8 to 25 bytes per request; TMPDIR names its directory";

#[inline]
fn decode_access(record: &[u8]) -> Request {
    Request {
        key: u32_at(record, 0),
        size: u32_at(record, 4),
        op: Op::Get,
        time: 0,
        ttl: 0,
        next_read: NEVER,
    }
}

#[inline]
fn decode_operation(record: &[u8]) -> Request {
    Request {
        time: u32_at(record, 8),
        ttl: u32_at(record, 12),
        op: OPS[usize::from(record[16])],
        ..decode_access(record)
    }
}

/// A spool that is being written. It takes either accesses or operations, never both.
pub(super) struct Writer {
    file: BufWriter<File>,
    len: u64,
    record_bytes: usize,
}

impl Writer {
    pub(super) fn new() -> Result<Self> {
        static FILES: AtomicU32 = AtomicU32::new(0);
        let number = FILES.fetch_add(1, Ordering::Relaxed);
        let name = format!("dovetail-trace-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let file = File::create_new(&path).context(NO_ROOM)?;
        // Without a name, the file disappears with the process, however that ends.
        fs::remove_file(&path)?;
        Ok(Self {
            file: BufWriter::with_capacity(1 << 17, file),
            len: 0,
            record_bytes: ACCESS_BYTES,
        })
    }

    #[inline]
    pub(super) fn push_access(&mut self, key: u32, size: u32) -> Result<()> {
        debug_assert_eq!(self.record_bytes, ACCESS_BYTES);
        self.len += 1;
        let record = u64::from(size) << 32 | u64::from(key);
        self.file.write_all(&record.to_le_bytes()).context(NO_ROOM)
    }

    pub(super) fn push_operation(&mut self, request: &Request) -> Result<()> {
        debug_assert!(self.len == 0 || self.record_bytes == OPERATION_BYTES);
        self.record_bytes = OPERATION_BYTES;
        self.len += 1;

        let numbers = [request.key, request.size, request.time, request.ttl];
        let mut record = [request.op as u8; OPERATION_BYTES];
        record[..16].copy_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
        self.file.write_all(&record).context(NO_ROOM)
    }

    /// `keys` is the number of different keys.
    pub(super) fn finish(self, keys: usize) -> Result<Spool> {
        Ok(Spool {
            file: self.file.into_inner().context(NO_ROOM)?,
            len: self.len,
            record_bytes: self.record_bytes,
            keys,
            has_next_reads: AtomicBool::new(false),
        })
    }
}

/// The requests of a trace.
#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    len: u64,
    record_bytes: usize,
    keys: usize,
    has_next_reads: AtomicBool,
}

impl Spool {
    /// Calls `visit` with all requests in order, some thousands at a time.
    pub(super) fn each_chunk(
        &self,
        lookahead: Lookahead,
        mut visit: impl FnMut(&[Request]) -> Result<()>,
    ) -> Result<()> {
        if lookahead == Lookahead::NextRead && !self.has_next_reads.load(Ordering::Acquire) {
            self.append_next_reads()?;
        }

        let mut bytes = Vec::new();
        let mut requests = Vec::new();
        for positions in self.chunks() {
            self.read(&positions, &mut bytes, &mut requests)?;
            if lookahead == Lookahead::NextRead {
                bytes.resize(requests.len() * NEXT_READ_BYTES, 0);
                let offset = self.offset_of_next_read(positions.start);
                self.file.read_exact_at(&mut bytes, offset)?;
                for (request, next) in requests.iter_mut().zip(bytes.chunks_exact(NEXT_READ_BYTES))
                {
                    request.next_read = u64_at(next, 0);
                }
            }
            visit(&requests)?;
        }
        Ok(())
    }

    /// The positions of the requests of each chunk.
    fn chunks(&self) -> impl DoubleEndedIterator<Item = Range<u64>> {
        let len = self.len;
        (0..len.div_ceil(CHUNK)).map(move |chunk| chunk * CHUNK..len.min((chunk + 1) * CHUNK))
    }

    fn offset_of_next_read(&self, position: u64) -> u64 {
        self.len * self.record_bytes as u64 + position * NEXT_READ_BYTES as u64
    }

    /// Replaces `requests` by those at `positions`. `bytes` is scratch space.
    fn read(
        &self,
        positions: &Range<u64>,
        bytes: &mut Vec<u8>,
        requests: &mut Vec<Request>,
    ) -> Result<()> {
        let count = usize::try_from(positions.end - positions.start)?;
        bytes.resize(count * self.record_bytes, 0);
        let offset = positions.start * self.record_bytes as u64;
        self.file.read_exact_at(bytes, offset)?;

        requests.clear();
        if self.record_bytes == ACCESS_BYTES {
            requests.extend(bytes.chunks_exact(ACCESS_BYTES).map(decode_access));
        } else {
            requests.extend(bytes.chunks_exact(OPERATION_BYTES).map(decode_operation));
        }
        Ok(())
    }

    /// Going backwards, the next read of a key is the last one seen.
    fn append_next_reads(&self) -> Result<()> {
        let mut next_reads = vec![NEVER; self.keys];
        let mut bytes = Vec::new();
        let mut requests = Vec::new();
        for positions in self.chunks().rev() {
            self.read(&positions, &mut bytes, &mut requests)?;
            let offset = self.offset_of_next_read(positions.start);

            let mut found = vec![[0; NEXT_READ_BYTES]; requests.len()];
            let backwards = requests.iter().zip(&mut found).rev().zip(positions.rev());
            for ((request, found), position) in backwards {
                let next = &mut next_reads[request.key as usize];
                *found = next.to_le_bytes();
                match request.op {
                    Op::Get => *next = position,
                    // Before these, a cached object is of no further use.
                    Op::Set | Op::Add | Op::Delete => *next = NEVER,
                    Op::Replace | Op::Append => {}
                }
            }

            let written = self.file.write_all_at(found.as_flattened(), offset);
            written.context(NO_ROOM)?;
        }
        self.has_next_reads.store(true, Ordering::Release);
        Ok(())
    }
}
