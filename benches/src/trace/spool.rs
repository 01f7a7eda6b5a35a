//! Keeps the requests of a trace in a temporary file, so that memory does not grow with their number.
//!
//! A trace is parsed once, and replayed for each policy and each cache size. Records have a fixed size, so the file
//! can also be read backwards, which finds the next read of each key for Belady's algorithm.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result};

use super::format::field;
use super::{NEVER, Op, Request};

const RECORD: usize = 24;
/// The number of requests that are read at a time.
const CHUNK: u64 = 16 * 1024;
const OPS: [Op; 6] = [
    Op::Get,
    Op::Set,
    Op::Add,
    Op::Replace,
    Op::Append,
    Op::Delete,
];
const NO_ROOM: &str =
    "writing a temporary file of 24 bytes per request; TMPDIR names its directory";

fn encode(request: &Request) -> [[u8; 8]; 3] {
    let pair = |low: u32, high: u32| u64::from(high) << 32 | u64::from(low);
    let words = [
        pair(request.key, request.size),
        pair(request.time, request.ttl),
        request.next_read << 8 | request.op as u64,
    ];
    words.map(u64::to_le_bytes)
}

fn decode(record: &[u8]) -> Request {
    let half = |at: usize| {
        u32::from_le_bytes([record[at], record[at + 1], record[at + 2], record[at + 3]])
    };
    Request {
        key: half(0),
        size: half(4),
        time: half(8),
        ttl: half(12),
        op: OPS[usize::from(record[16])],
        next_read: field(record, 16) >> 8,
    }
}

/// A spool that is being written.
pub(super) struct Writer {
    file: BufWriter<File>,
    len: u64,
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
            file: BufWriter::with_capacity(1 << 16, file),
            len: 0,
        })
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn push(&mut self, request: &Request) -> Result<()> {
        self.len += 1;
        self.file
            .write_all(encode(request).as_flattened())
            .context(NO_ROOM)
    }

    /// Fills in [`Request::next_read`]. `keys` is the number of different keys.
    pub(super) fn finish(self, keys: usize) -> Result<Spool> {
        let file = self.file.into_inner().context(NO_ROOM)?;
        let spool = Spool {
            file,
            len: self.len,
        };

        // Going backwards, the next read of a key is the last one seen.
        let mut next_reads = vec![NEVER; keys];
        let mut bytes = Vec::new();
        for chunk in (0..spool.len.div_ceil(CHUNK)).rev() {
            let positions = spool.read(chunk, &mut bytes)?;
            for (record, position) in bytes.rchunks_exact_mut(RECORD).zip(positions.clone().rev()) {
                let mut request = decode(record);
                let next = &mut next_reads[request.key as usize];
                request.next_read = *next;
                match request.op {
                    Op::Get => *next = position,
                    // Before these, a cached object is of no further use.
                    Op::Set | Op::Add | Op::Delete => *next = NEVER,
                    Op::Replace | Op::Append => {}
                }
                record.copy_from_slice(encode(&request).as_flattened());
            }

            spool
                .file
                .write_all_at(&bytes, positions.start * RECORD as u64)
                .context(NO_ROOM)?;
        }
        Ok(spool)
    }
}

/// The requests of a trace.
#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    len: u64,
}

impl Spool {
    /// Reads the records of a chunk into `bytes`. Returns their positions.
    fn read(&self, chunk: u64, bytes: &mut Vec<u8>) -> Result<Range<u64>> {
        let positions = chunk * CHUNK..self.len.min((chunk + 1) * CHUNK);
        bytes.resize(
            usize::try_from(positions.end - positions.start)? * RECORD,
            0,
        );
        self.file
            .read_exact_at(bytes, positions.start * RECORD as u64)?;
        Ok(positions)
    }

    /// Calls `visit` with all requests in order, some thousands at a time.
    pub(super) fn each_chunk(&self, mut visit: impl FnMut(&[Request]) -> Result<()>) -> Result<()> {
        let mut bytes = Vec::new();
        let mut requests = Vec::new();
        for chunk in 0..self.len.div_ceil(CHUNK) {
            self.read(chunk, &mut bytes)?;
            requests.clear();
            requests.extend(bytes.chunks_exact(RECORD).map(decode));
            visit(&requests)?;
        }
        Ok(())
    }
}
