//! Buffers that are aligned for direct I/O, and the pool that counts and reuses them.

use super::io::BLOCK_BYTES;
use crate::sys::aligned::AlignedBytes;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of unused buffers of the usual capacity that a pool keeps.
const SPARE_MAX: usize = 8;
/// The number of unused buffers of one block that a pool keeps.
const SPARE_BLOCKS_MAX: usize = 128;

/// Bytes that begin at a block boundary in memory. They never move, and share no block with other data.
#[derive(Debug)]
pub struct Buffer {
    memory: AlignedBytes,
    len: usize,
    /// The bytes in all buffers of the pool that has made this one.
    pool_bytes: Arc<AtomicUsize>,
}

impl Buffer {
    /// The largest length that this buffer can have. It is a multiple of [`BLOCK_BYTES`].
    pub(super) fn capacity(&self) -> usize {
        self.memory.len()
    }

    /// Appends `bytes`, which must fit into the capacity.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.memory[self.len..][..bytes.len()].copy_from_slice(bytes);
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
        &self.memory[..self.len]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool_bytes
            .fetch_sub(self.capacity(), Ordering::Relaxed);
    }
}

/// Makes buffers, counts their memory, and reuses those of the usual capacity and those of one block.
#[derive(Debug)]
pub(super) struct Pool {
    usual_capacity: usize,
    spare: Vec<Buffer>,
    /// Unused buffers of one block, which is enough for most reads of single values.
    spare_blocks: Vec<Buffer>,
    bytes: Arc<AtomicUsize>,
}

impl Pool {
    pub(super) fn new(usual_capacity: usize) -> Self {
        Self {
            usual_capacity,
            spare: Vec::new(),
            spare_blocks: Vec::new(),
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
        if capacity == BLOCK_BYTES
            && let Some(buffer) = self.spare_blocks.pop()
        {
            return buffer;
        }

        // Round up to the usual size, so that the buffer can be reused.
        if (self.usual_capacity / 2..=self.usual_capacity).contains(&capacity) {
            capacity = self.usual_capacity;
            if let Some(buffer) = self.spare.pop() {
                return buffer;
            }
        }

        let memory = AlignedBytes::zeroed(capacity);
        self.bytes.fetch_add(capacity, Ordering::Relaxed);
        Buffer {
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
        buffer.len = 0;
        if buffer.capacity() == BLOCK_BYTES && self.spare_blocks.len() < SPARE_BLOCKS_MAX {
            self.spare_blocks.push(buffer);
        } else if buffer.capacity() == self.usual_capacity && self.spare.len() < SPARE_MAX {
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
