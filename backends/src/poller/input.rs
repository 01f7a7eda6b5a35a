//! Input that a poller has received, but cannot deliver yet.

use crate::sys::alloc::uncounted;
use bytes::{Buf as _, Bytes, BytesMut};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes that all pollers of this process have read ahead from clients, and still keep in memory.
static READ_AHEAD_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A buffer that is no part of `used_memory`, like that of the socket from which its bytes came.
///
/// A multishot receive empties a socket, which may hold megabytes. If those counted as data, a deep pipeline would evict keys.
/// Pieces share their allocation, so each operation that can allocate or free goes through [`uncounted`].
#[derive(Debug, Default)]
pub(super) struct Input {
    bytes: BytesMut,
    /// This buffer's part of [`READ_AHEAD_BYTES`]. It stays with the last piece, which frees the allocation.
    read_ahead: usize,
}

#[cfg_attr(portable, expect(dead_code, reason = "only io_uring needs it"))]
impl Input {
    /// Lets `fill` write up to `len` bytes into a new buffer. Returns that, and the result of `fill`.
    pub(super) fn with_room<T>(len: usize, fill: impl FnOnce(&mut Vec<u8>) -> T) -> (Self, T) {
        uncounted(|| {
            let mut buffer = Vec::with_capacity(len);
            let result = fill(&mut buffer);
            // Neither conversion copies.
            let bytes = Bytes::from(buffer).into();
            (
                Self {
                    bytes,
                    read_ahead: 0,
                },
                result,
            )
        })
    }

    /// The sum of [`Self::count_as_read_ahead`] over all buffers of this process.
    pub(super) fn all_read_ahead() -> usize {
        READ_AHEAD_BYTES.load(Ordering::Relaxed)
    }

    /// Counts `len` bytes until this buffer is empty.
    pub(super) fn count_as_read_ahead(&mut self, len: usize) {
        self.read_ahead += len;
        READ_AHEAD_BYTES.fetch_add(len, Ordering::Relaxed);
    }
}

impl Input {
    pub(super) fn extend_from_slice(&mut self, bytes: &[u8]) {
        uncounted(|| self.bytes.extend_from_slice(bytes));
    }

    /// Takes up to `most` bytes from the front, without a copy.
    pub(super) fn take(&mut self, most: usize) -> Self {
        if most >= self.len() {
            return std::mem::take(self);
        }
        Self {
            bytes: uncounted(|| self.bytes.split_to(most)),
            read_ahead: 0,
        }
    }

    /// Drops `len` bytes from the front. An empty buffer keeps no memory.
    pub(super) fn skip(&mut self, len: usize) {
        uncounted(|| self.bytes.advance(len));
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

impl Deref for Input {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Input {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        uncounted(|| drop(std::mem::take(&mut self.bytes)));
        if self.read_ahead > 0 {
            READ_AHEAD_BYTES.fetch_sub(self.read_ahead, Ordering::Relaxed);
        }
    }
}
