//! The buffers that a ring receives into ("provided buffers").
//!
//! Shape: one memory mapping: first the ring of free buffers, which the kernel reads, then the buffers.
//! In incremental mode (kernel 6.12), the kernel puts several messages into one buffer, so few buffers serve
//! many connections and stay in the CPU cache. In plain mode each message uses up a buffer.
//! Invariants: `lent` counts the leases of a buffer. A buffer goes back to the kernel's ring when the kernel
//! has used it up and no lease is left.

use crate::sys::{last_error, memory};
use dovetail_seam::poller::{Share, SystemError};
use io_uring::types::BufRingEntry;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

/// A range of received bytes in a buffer, borrowed until [`super::Ring::give_back`].
#[derive(Debug)]
pub(crate) struct Lease {
    buffer: u16,
    at: u32,
    len: u32,
}

impl Lease {
    /// The number of received bytes.
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Buffer {
    /// How many bytes of this buffer the kernel has filled.
    filled: u32,
    lent: u32,
    /// The kernel will not write to this buffer again.
    is_used_up: bool,
}

/// The memory mapping and the state of each buffer.
#[derive(Debug)]
pub(super) struct Pool {
    base: NonNull<u8>,
    bytes: usize,
    /// Whether the kernel puts several messages into one buffer.
    pub(super) is_incremental: bool,
    /// The number of buffers, a power of two.
    pub(super) count: u16,
    buffer_bytes: usize,
    tail: u16,
    buffers: Vec<Buffer>,
}

/// Bytes before the first buffer: the ring of free buffers, rounded up so that the buffers are aligned.
fn header_bytes(count: u16) -> usize {
    (usize::from(count) * size_of::<BufRingEntry>()).next_multiple_of(4096)
}

impl Pool {
    /// Maps a pool with all buffers free. With `is_incremental`, the kernel puts several messages
    /// into one buffer, so the pool has a few large buffers instead of many small ones.
    pub(super) fn new(is_incremental: bool) -> Result<Self, SystemError> {
        let (count, buffer_bytes) = if is_incremental {
            (32, 64 * 1024)
        } else {
            // One receive must be able to bring a whole share. Small messages touch only the first page.
            (512, Share::Client.bytes())
        };

        let bytes = header_bytes(count) + usize::from(count) * buffer_bytes;
        let base = memory::map(bytes).ok_or_else(|| last_error("mmap"))?;
        // Forked children do not need this memory, and sharing it would cost page faults here.
        // SAFETY: the range has just been mapped.
        unsafe { libc::madvise(base.as_ptr().cast(), bytes, libc::MADV_DONTFORK) };
        if is_incremental {
            // The kernel walks through the whole pool, so the first 2 MiB of requests would each wait for page faults.
            // SAFETY: as above.
            unsafe { libc::madvise(base.as_ptr().cast(), bytes, libc::MADV_POPULATE_WRITE) };
        }

        let buffers = vec![Buffer::default(); usize::from(count)];
        let mut pool = Self {
            base,
            bytes,
            is_incremental,
            count,
            buffer_bytes,
            tail: 0,
            buffers,
        };
        (0..count).for_each(|buffer| pool.put_back(buffer));
        Ok(pool)
    }

    /// Address of the ring of free buffers.
    pub(super) fn address(&self) -> u64 {
        self.base.addr().get() as u64
    }

    /// Records that the kernel has written `len` bytes to `buffer`, and lends them. `is_used_up` says
    /// that the kernel writes no more to this buffer.
    pub(super) fn lease(&mut self, buffer: u16, len: u32, is_used_up: bool) -> Lease {
        let size = self.buffer_bytes;
        let state = &mut self.buffers[usize::from(buffer)];
        let at = state.filled;
        assert!(
            !state.is_used_up,
            "the kernel writes only to buffers that it has"
        );
        assert!(
            at as usize + len as usize <= size,
            "the kernel stays within the buffer"
        );
        state.filled += len;
        state.lent += 1;
        state.is_used_up = is_used_up;
        Lease { buffer, at, len }
    }

    /// The received bytes that `lease` refers to.
    pub(super) fn bytes(&mut self, lease: &Lease) -> &mut [u8] {
        let at = self.offset(lease.buffer) + lease.at as usize;
        // SAFETY: `lease` checked that the range lies within its buffer, hence in the mapping.
        let start = unsafe { self.base.add(at) };
        // SAFETY: the kernel has written these bytes and writes no more to them before the buffer
        // is put back, which needs this lease; leases do not overlap.
        unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), lease.len as usize) }
    }

    /// Ends a lease. Returns the buffer to the kernel if it is used up and this was its last lease.
    pub(super) fn give_back(&mut self, lease: Lease) {
        let state = &mut self.buffers[usize::from(lease.buffer)];
        state.lent -= 1;
        if state.lent == 0 && state.is_used_up {
            *state = Buffer::default();
            self.put_back(lease.buffer);
        }
    }

    fn offset(&self, buffer: u16) -> usize {
        header_bytes(self.count) + usize::from(buffer) * self.buffer_bytes
    }

    fn put_back(&mut self, buffer: u16) {
        let place = usize::from(self.tail & (self.count - 1));
        let address = self.address() + self.offset(buffer) as u64;
        let len = u32::try_from(self.buffer_bytes).expect("buffers are small");
        let ring = self.base.cast::<BufRingEntry>();
        // SAFETY: the mask keeps `place` within the ring, which the mapping starts with.
        let entry = unsafe { ring.add(place) };
        // SAFETY: the kernel does not read entries from the tail on; there is no other reference.
        let entry = unsafe { &mut *entry.as_ptr() };
        entry.set_addr(address);
        entry.set_len(len);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the pointer refers to the start of a live ring.
        let tail = unsafe { BufRingEntry::tail(ring.as_ptr()) };
        // SAFETY: the tail is an aligned part of the mapping; the kernel only reads it.
        let tail = unsafe { AtomicU16::from_ptr(tail.cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // SAFETY: the mapping is this pool's own; the ring that used it is gone, see `Ring`.
        unsafe { libc::munmap(self.base.as_ptr().cast(), self.bytes) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_up_buffer_returns_to_the_kernel_with_its_last_lease() {
        let mut pool = Pool::new(true).unwrap();
        let tail = pool.tail;
        let first = pool.lease(3, 10, false);
        let second = pool.lease(3, 20, true);
        pool.bytes(&first).fill(1);
        pool.bytes(&second).fill(2);
        assert_eq!(pool.bytes(&first), [1; 10]);
        pool.give_back(first);
        assert_eq!(pool.tail, tail);
        pool.give_back(second);
        assert_eq!(pool.tail, tail.wrapping_add(1));
    }
}
