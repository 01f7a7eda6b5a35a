//! Input that a poller has received, but cannot deliver yet.

use crate::sys::alloc::uncounted;
use bytes::{Buf as _, BytesMut};
use std::ops::{Deref, DerefMut};

/// A buffer that is no part of `used_memory`, like that of the socket from which its bytes came.
///
/// A multishot receive empties a socket, which may hold megabytes. If those counted as data, a deep pipeline would evict keys.
/// Pieces share their allocation, so each operation that can allocate or free goes through [`uncounted`].
#[derive(Debug, Default)]
pub(super) struct Input(BytesMut);

impl Input {
    pub(super) fn extend_from_slice(&mut self, bytes: &[u8]) {
        uncounted(|| self.0.extend_from_slice(bytes));
    }

    /// Takes up to `most` bytes from the front, without a copy.
    pub(super) fn take(&mut self, most: usize) -> Self {
        if most >= self.len() {
            return std::mem::take(self);
        }
        Self(uncounted(|| self.0.split_to(most)))
    }

    /// Drops `len` bytes from the front. An empty buffer keeps no memory.
    pub(super) fn skip(&mut self, len: usize) {
        uncounted(|| self.0.advance(len));
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

impl Deref for Input {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl DerefMut for Input {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        uncounted(|| drop(std::mem::take(&mut self.0)));
    }
}
