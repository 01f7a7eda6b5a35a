//! Buffers that are aligned for direct I/O, and the pool that counts and reuses them.

use super::io::BLOCK_BYTES;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of unused buffers that a pool keeps.
const SPARE_MAX: usize = 8;

/// Bytes that begin at a block boundary in memory. They never move, and share no block with other data.
pub struct Buffer {
    memory: Box<[u8]>,
    /// The index of the first aligned byte in `memory`.
    start: usize,
    len: usize,
    /// The bytes in all buffers of the pool that has made this one.
    pool_bytes: Arc<AtomicUsize>,
}

impl Buffer {
    /// The largest length that this buffer can have. It is a multiple of [`BLOCK_BYTES`].
    pub(super) fn capacity(&self) -> usize {
        (self.memory.len() - self.start) / BLOCK_BYTES * BLOCK_BYTES
    }

    /// Sets the length, which must not exceed the capacity. New bytes are arbitrary.
    pub(super) fn set_len(&mut self, len: usize) {
        self.len = len;
    }

    /// Appends `bytes`, which must fit into the capacity.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.memory[self.start + self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Appends zeros until the length is a multiple of `unit`, which must divide [`BLOCK_BYTES`].
    pub(super) fn pad_to(&mut self, unit: usize) {
        let old_len = self.len;
        self.len = old_len.next_multiple_of(unit);
        self[old_len..].fill(0);
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..][..self.len]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][..self.len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool_bytes
            .fetch_sub(self.memory.len(), Ordering::Relaxed);
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Buffer({} bytes)", self.len)
    }
}

/// Makes buffers, counts their memory, and reuses those of the usual capacity.
#[derive(Debug)]
pub(super) struct Pool {
    usual_capacity: usize,
    spare: Vec<Buffer>,
    bytes: Arc<AtomicUsize>,
}

impl Pool {
    pub(super) fn new(usual_capacity: usize) -> Self {
        Self {
            usual_capacity,
            spare: Vec::new(),
            bytes: Arc::default(),
        }
    }

    /// The memory of all buffers that this pool has made and that still exist.
    pub(super) fn memory(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// An empty buffer with room for at least `capacity` bytes.
    pub(super) fn empty(&mut self, capacity: usize) -> Buffer {
        let mut capacity = capacity.next_multiple_of(BLOCK_BYTES);
        if (self.usual_capacity / 2..=self.usual_capacity).contains(&capacity) {
            capacity = self.usual_capacity;
            if let Some(buffer) = self.spare.pop() {
                return buffer;
            }
        }
        // jemalloc aligns most allocations of whole blocks by itself.
        let mut memory = vec![0; capacity].into_boxed_slice();
        if !memory.as_ptr().addr().is_multiple_of(BLOCK_BYTES) {
            memory = vec![0; capacity + BLOCK_BYTES - 1].into_boxed_slice();
        }
        self.bytes.fetch_add(memory.len(), Ordering::Relaxed);
        Buffer {
            start: memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES,
            memory,
            len: 0,
            pool_bytes: Arc::clone(&self.bytes),
        }
    }

    /// A buffer of `len` arbitrary bytes, to read into.
    pub(super) fn of_len(&mut self, len: usize) -> Buffer {
        let mut buffer = self.empty(len);
        buffer.len = len;
        buffer
    }

    /// Keeps `buffer` for reuse, or frees it.
    pub(super) fn recycle(&mut self, mut buffer: Buffer) {
        if buffer.capacity() == self.usual_capacity && self.spare.len() < SPARE_MAX {
            buffer.len = 0;
            self.spare.push(buffer);
        }
    }

    /// Like [`Self::recycle`], if `buffer` has no other owner.
    pub(super) fn recycle_shared(&mut self, buffer: Arc<Buffer>) {
        if let Some(buffer) = Arc::into_inner(buffer) {
            self.recycle(buffer);
        }
    }
}
