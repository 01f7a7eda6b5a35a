//! Lets the dataset and the replication backlog share a large argument, and counts it as the one or the other.
//!
//! Shape: the command gets one handle to the argument, and the stream another. While the dataset keeps the command's handle, the
//! argument is data. Once that is dropped, as when the key is overwritten or evicted, a meter counts the argument until the stream
//! has dropped it too. Neither handle can change the bytes, so `APPEND` works on a copy.

#![expect(
    clippy::disallowed_types,
    reason = "lazy freeing and I/O threads can drop a handle, so the count is atomic, like the reference counts"
)]

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Longer arguments are not shared. The backlog frees an argument only as a whole, and the first edit of a value copies it.
const SHARED_BYTES_MAX: usize = 2 << 20;

/// Shares arguments, and counts those that only the stream still has.
#[derive(Clone, Debug)]
pub struct SharedArgs {
    stream_only_bytes: Arc<AtomicUsize>,
    block_bytes: fn(usize) -> usize,
    is_paused: bool,
}

impl Default for SharedArgs {
    fn default() -> Self {
        Self::new(std::convert::identity)
    }
}

/// The stream's handle to an argument.
#[derive(Debug)]
pub enum StreamArg {
    /// The stream may keep it. [`SharedArgs::memory`] counts it when that is needed.
    Shared(Bytes),
    /// The stream must copy it.
    Lent(Bytes),
}

impl StreamArg {
    /// The argument.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        let (Self::Shared(bytes) | Self::Lent(bytes)) = self;
        bytes
    }
}

/// An argument, which ends when both handles are dropped.
struct Allocation {
    bytes: Vec<u8>,
    memory: usize,
    stream_only_bytes: Arc<AtomicUsize>,
}

impl Drop for Allocation {
    fn drop(&mut self) {
        self.stream_only_bytes.fetch_sub(self.memory, Relaxed);
    }
}

struct StreamHandle(Arc<Allocation>);

impl AsRef<[u8]> for StreamHandle {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

struct CommandHandle(Arc<Allocation>);

impl AsRef<[u8]> for CommandHandle {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl Drop for CommandHandle {
    fn drop(&mut self) {
        self.0.stream_only_bytes.fetch_add(self.0.memory, Relaxed);
    }
}

impl SharedArgs {
    /// `block_bytes` returns the bytes that the allocator counts for a buffer of a given capacity.
    #[must_use]
    pub fn new(block_bytes: fn(usize) -> usize) -> Self {
        Self {
            stream_only_bytes: Arc::default(),
            block_bytes,
            is_paused: false,
        }
    }

    /// While sharing is paused, the stream must copy all new arguments.
    pub const fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Returns the handles to `arg` for the command and for the stream.
    #[must_use]
    pub fn share(&self, arg: Vec<u8>) -> (Bytes, StreamArg) {
        if self.is_paused || arg.len() > SHARED_BYTES_MAX {
            let arg = Bytes::from(arg);
            return (arg.clone(), StreamArg::Lent(arg));
        }

        let allocation = Arc::new(Allocation {
            memory: (self.block_bytes)(arg.capacity()),
            bytes: arg,
            stream_only_bytes: Arc::clone(&self.stream_only_bytes),
        });
        let for_command = Bytes::from_owner(CommandHandle(Arc::clone(&allocation)));
        let for_stream = Bytes::from_owner(StreamHandle(allocation));
        (for_command, StreamArg::Shared(for_stream))
    }

    /// The bytes of memory in the shared arguments that only the stream still has.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> usize {
        self.stream_only_bytes.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_counts_only_while_the_stream_alone_has_it() {
        let args = SharedArgs::new(usize::next_power_of_two);
        let (request, stream) = args.share(vec![1; 1000]);
        let value = request.clone();
        drop(request);
        assert_eq!(args.memory(), 0);
        drop(value);
        assert_eq!(args.memory(), 1024);
        drop(stream);
        assert_eq!(args.memory(), 0);

        let (value, stream) = args.share(vec![1; 1000]);
        drop(stream);
        assert_eq!(args.memory(), 0);
        drop(value);
        assert_eq!(args.memory(), 0);
    }

    #[test]
    fn only_a_value_that_is_too_long_to_share_can_be_edited_in_place() {
        for len in [SHARED_BYTES_MAX, SHARED_BYTES_MAX + 1] {
            let (value, stream) = SharedArgs::default().share(vec![1; len]);
            let is_lent = matches!(stream, StreamArg::Lent(_));
            drop(stream);
            assert_eq!(is_lent, len > SHARED_BYTES_MAX);
            assert_eq!(value.try_into_mut().is_ok(), is_lent);
        }
    }
}
