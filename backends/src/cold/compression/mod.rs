//! Compression of cold values: a wrapper around any cold store, for the directive `tiered-compression`.
//!
//! Shape: [`Compressed`] compresses a value in `put`, and decompresses it in each read. So the inner store sees only the
//! compressed bytes, and its compaction copies them as they are. `codec` has their format, `backoff` skips values that
//! are unlikely to shrink, and `lengths` knows which values are compressed.
//! Invariants: 1. a value that is not compressed reaches the inner store unchanged. 2. a read allocates what `lengths`
//! says, never what the stored bytes say.
//! Format: `docs/internals/formats/cold-compression.md`.

mod backoff;
mod codec;
mod lengths;
#[cfg(test)]
mod tests;

use super::checksum::index_error;
use crate::compression::{HAS_ZSTD, NO_ZSTD};
use backoff::Backoff;
use codec::Codecs;
use dovetail_base::Micros;
use dovetail_config::Compression;
use dovetail_seam::backup::BackupFile;
use dovetail_seam::cold::{
    CheckpointEnd, Checkpoints, ColdError, ColdResult, ColdSizes, ColdStore, Erasing, FileLayout,
    Handle, ImportedFile, ReadVisitor, Refusal, Scanned, Scanner, StartFrom, VALUE_BYTES_MAX,
};
use dovetail_seam::counters::Counters;
use lengths::{Lengths, LengthsWriter};
use std::collections::VecDeque;
use std::io::Read;
use std::task::Poll;

/// Shorter values are not compressed: they have too few repetitions.
const VALUE_BYTES_MIN: usize = 128;
/// One step of a scan shows no further value after this many uncompressed bytes.
const SCAN_STEP_BYTES: usize = 64 << 10;
/// The buffer keeps at most this many bytes between two uses.
const BUFFER_BYTES_KEPT: usize = 128 << 10;

/// A store that compresses the values of another one.
#[derive(Debug)]
pub struct Compressed {
    inner: Box<dyn ColdStore>,
    /// Set while the running checkpoint has not written the whole table of lengths.
    lengths_writer: Option<LengthsWriter>,
    compression: Compression,
    backoff: Backoff,
    coder: Coder,
    /// The sum of [`Self::saving`] for all values.
    saved_bytes: u64,
    backlog: Backlog,
}

/// The state that a read needs while the inner store is borrowed.
#[derive(Debug, Default)]
struct Coder {
    codecs: Codecs,
    lengths: Lengths,
    buffer: Vec<u8>,
}

/// A scan keeps here the values that the inner store has given it, and shows them in later steps. It cannot show them all at
/// once, because they can be thousands of times longer when decompressed.
#[derive(Debug, Default)]
struct Backlog {
    /// The values that were not shown yet, as they are stored, and their bytes.
    values: VecDeque<(Handle, Box<[u8]>)>,
    bytes: usize,
    /// The error that ends the scan after these values.
    failure: Option<ColdError>,
    /// Set if the inner store has no further values.
    has_ended: bool,
}

impl Backlog {
    /// The result of a step in which the inner store has returned `scanned`. The end and errors wait for the values.
    fn outcome(&mut self, scanned: ColdResult<Scanned>) -> ColdResult<Scanned> {
        self.has_ended |= scanned == Ok(Scanned::End);
        if let Err(error) = &scanned {
            self.failure.get_or_insert_with(|| error.clone());
        }
        match &self.failure {
            _ if !self.values.is_empty() => Ok(Scanned::More),
            Some(error) => Err(error.clone()),
            None if self.has_ended => Ok(Scanned::End),
            None => scanned,
        }
    }
}

impl Coder {
    /// The value that was put, from the bytes that the inner store has for it.
    fn decode<'b>(&'b mut self, handle: Handle, stored: &'b [u8]) -> ColdResult<&'b [u8]> {
        let Some(len) = self.lengths.get(handle) else {
            return Ok(stored);
        };
        let damaged = |why: &str| {
            let number = handle.0;
            ColdError::damaged(format!("the compressed value {number} is damaged: {why}"))
        };
        let decoded = self.codecs.decompress(stored, len, &mut self.buffer);
        decoded.map_err(|why| damaged(&why))?;
        if lengths::rounded(self.buffer.len()) != len {
            return Err(damaged("it is too short"));
        }
        Ok(&self.buffer)
    }

    /// Frees the memory that a long value has needed.
    fn trim(&mut self) {
        if self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer = Vec::new();
        }
    }
}

/// Reads the part of an index that precedes the part of the inner store.
fn read_table(index: &mut dyn Read) -> ColdResult<Lengths> {
    Lengths::read(index).map_err(|why| index_error("compressed values", why))
}

/// Like [`read_table`], for a caller that decompresses nothing.
pub(super) fn skip_table(index: &mut dyn Read) -> ColdResult<()> {
    read_table(index).map(drop)
}

impl Compressed {
    /// Wraps `inner`, which is not started yet. Values are not compressed until
    /// [`ColdStore::set_compression`] chooses a codec.
    #[must_use]
    pub fn new(inner: Box<dyn ColdStore>) -> Self {
        Self {
            inner,
            lengths_writer: None,
            compression: Compression::None,
            backoff: Backoff::default(),
            coder: Coder::default(),
            saved_bytes: 0,
            backlog: Backlog::default(),
        }
    }

    fn inner_checkpoints(&mut self) -> &mut dyn Checkpoints {
        let checkpoints = self.inner.checkpoints();
        checkpoints.expect("this store has checkpoints only if the inner one has")
    }

    /// Takes the lengths from the `table` of the checkpoint whose values the inner store has just got.
    fn adopt_table(&mut self, table: &Lengths) {
        // The table also has values that were put after the checkpoint had begun.
        let mut lengths = Lengths::default();
        self.handles(&mut |handle| {
            if let Some(len) = table.get(handle) {
                lengths.insert(handle, len);
            }
        });
        self.coder.lengths = lengths;
        let handles = self.coder.lengths.handles();
        self.saved_bytes = handles.map(|handle| self.saving(handle)).sum();
    }

    /// About the bytes that compression saves for one value.
    fn saving(&self, handle: Handle) -> u64 {
        self.coder.lengths.get(handle).map_or(0, |len| {
            (len as u64).saturating_sub(self.inner.value_bytes(handle))
        })
    }

    /// Compresses a value of `len` bytes into the buffer. Returns false if it is to be stored as it is.
    fn compress(&mut self, parts: &[&[u8]], len: usize) -> bool {
        if self.compression == Compression::None
            || !(VALUE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&len)
            || self.backoff.skips(len)
        {
            return false;
        }
        let Coder { codecs, buffer, .. } = &mut self.coder;
        let has_shrunk = codecs.compress(self.compression, parts, buffer);
        self.backoff.record(len, has_shrunk);
        has_shrunk
    }
}

impl ColdStore for Compressed {
    fn start(&mut self, nonce: u64, from: StartFrom<'_>) -> ColdResult<()> {
        let has_checkpoints = self.inner.checkpoints().is_some();
        let index = match from {
            StartFrom::Index(index) if has_checkpoints => index,
            _ => return self.inner.start(nonce, from),
        };

        // The table comes first, because the inner store removes files as soon as it has accepted its part.
        let table = read_table(index)?;
        self.inner.start(nonce, StartFrom::Index(index))?;
        self.adopt_table(&table);
        Ok(())
    }

    fn set_limit(&mut self, bytes: u64) {
        self.inner.set_limit(bytes);
    }

    fn set_compression(&mut self, compression: Compression) -> ColdResult<()> {
        if compression == Compression::Zstd && !HAS_ZSTD {
            return Err(ColdError::unsupported(NO_ZSTD));
        }
        if compression != self.compression {
            self.compression = compression;
            self.backoff = Backoff::default();
        }
        Ok(())
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        let len = parts.iter().map(|part| part.len()).sum();
        let put = if self.compress(parts, len) {
            self.inner.put(&[&self.coder.buffer]).inspect(|&handle| {
                self.coder.lengths.insert(handle, len);
                self.saved_bytes += self.saving(handle);
            })
        } else {
            self.inner.put(parts)
        };
        self.coder.trim();
        put
    }

    fn remove(&mut self, handle: Handle) {
        self.saved_bytes = self.saved_bytes.saturating_sub(self.saving(handle));
        self.coder.lengths.remove(handle);
        self.inner.remove(handle);
    }

    fn value_bytes(&self, handle: Handle) -> u64 {
        self.inner.value_bytes(handle)
    }

    fn raw_bytes(&self, handle: Handle) -> u64 {
        self.inner.raw_bytes(handle) + self.saving(handle)
    }

    fn start_read(&mut self, handle: Handle) {
        self.inner.start_read(handle);
    }

    fn take_reads(&mut self, visit: &mut ReadVisitor<'_>) {
        let coder = &mut self.coder;
        self.inner.take_reads(&mut |handle, read| {
            visit(handle, read.and_then(|stored| coder.decode(handle, stored)));
        });
        coder.trim();
    }

    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()> {
        self.inner.read_now(handle, into)?;
        if self.coder.lengths.get(handle).is_none() {
            return Ok(());
        }
        let decoded = self.coder.decode(handle, into).map(drop);
        std::mem::swap(into, &mut self.coder.buffer);
        self.coder.trim();
        decoded
    }

    fn tick(&mut self, now: Micros) -> Micros {
        self.inner.tick(now)
    }

    fn refusal(&self) -> Option<Refusal> {
        self.inner.refusal()
    }

    fn wait_until_ready(&mut self) {
        self.inner.wait_until_ready();
    }

    fn begin_erasure(&mut self) -> bool {
        self.inner.begin_erasure()
    }

    fn poll_erasure(&mut self) -> ColdResult<Erasing> {
        self.inner.poll_erasure()
    }

    fn begin_scan(&mut self) {
        self.backlog = Backlog::default();
        self.inner.begin_scan();
    }

    fn scan(&mut self, by: Scanner, visit: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        let coder = &mut self.coder;
        let Backlog {
            values,
            bytes,
            failure,
            ..
        } = &mut self.backlog;
        // Decompresses a value and passes it to `visit`. Returns its decompressed length.
        let mut deliver = |handle, stored: &[u8]| match coder.decode(handle, stored) {
            Ok(value) => {
                visit(handle, value);
                value.len()
            }
            Err(error) => {
                failure.get_or_insert(error);
                0
            }
        };

        // Values grow when they are decompressed, so a step of the inner store may be too much for one
        // step here. The rest waits in the backlog.
        let mut delivered_bytes = 0;
        let mut scanned = Ok(Scanned::More);
        if values.is_empty() {
            scanned = self.inner.scan(by, &mut |handle, stored| {
                if delivered_bytes < SCAN_STEP_BYTES {
                    delivered_bytes += deliver(handle, stored);
                } else {
                    *bytes += stored.len();
                    values.push_back((handle, stored.into()));
                }
            });
        }

        while delivered_bytes < SCAN_STEP_BYTES
            && let Some((handle, stored)) = values.pop_front()
        {
            *bytes -= stored.len();
            delivered_bytes += deliver(handle, &stored);
        }

        coder.trim();
        self.backlog.outcome(scanned)
    }

    fn end_scan(&mut self) {
        self.backlog = Backlog::default();
        self.inner.end_scan();
    }

    fn allows_child(&self) -> bool {
        self.inner.allows_child()
    }

    fn checkpoints(&mut self) -> Option<&mut dyn Checkpoints> {
        self.inner.checkpoints()?;
        Some(self)
    }

    fn sizes(&self) -> ColdSizes {
        let mut sizes = self.inner.sizes();
        sizes.saved_bytes += self.saved_bytes;
        sizes.index_memory += self.coder.lengths.memory() as u64;
        sizes
    }

    fn buffer_memory(&self) -> usize {
        let own = self.coder.buffer.capacity() + self.coder.codecs.memory() + self.backlog.bytes;
        self.inner.buffer_memory() + own
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.inner.report_counters(counters);
    }
}

impl Checkpoints for Compressed {
    fn begin(&mut self) {
        self.lengths_writer = Some(LengthsWriter::new(&self.coder.lengths));
        self.inner_checkpoints().begin();
    }

    fn write_index(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(writer) = &mut self.lengths_writer else {
            return self.inner_checkpoints().write_index(out);
        };
        if !writer.write(&self.coder.lengths, out) {
            self.lengths_writer = None;
        }
        true
    }

    fn poll_durable(&mut self) -> Poll<ColdResult<()>> {
        self.inner_checkpoints().poll_durable()
    }

    fn wait_until_durable(&mut self) -> ColdResult<()> {
        self.inner_checkpoints().wait_until_durable()
    }

    fn end(&mut self, end: CheckpointEnd) {
        self.lengths_writer = None;
        self.inner_checkpoints().end(end);
    }

    fn release(&mut self) {
        self.inner_checkpoints().release();
    }

    fn held_files(&mut self) -> ColdResult<Vec<BackupFile>> {
        self.inner_checkpoints().held_files()
    }

    fn file_layout(&mut self) -> Option<FileLayout> {
        let mut layout = self.inner_checkpoints().file_layout()?;
        // An import reads no value, so a missing codec would show only when a client needs one.
        layout.format += if cfg!(feature = "zstd") {
            "+lz4+zstd"
        } else {
            "+lz4"
        };
        Some(layout)
    }

    fn can_import(&mut self) -> bool {
        self.inner_checkpoints().can_import()
    }

    fn import(&mut self, files: &[ImportedFile], index: &mut dyn Read) -> ColdResult<()> {
        let table = read_table(index)?;
        self.inner_checkpoints().import(files, index)?;
        self.adopt_table(&table);
        Ok(())
    }

    fn handles(&mut self, visit: &mut dyn FnMut(Handle)) {
        self.inner_checkpoints().handles(visit);
    }
}
