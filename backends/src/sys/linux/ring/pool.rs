//! The buffers that a ring receives into ("provided buffers").
//!
//! Shape: one memory mapping: first the ring of free buffers, which the kernel reads, then the buffers.
//! Each receive takes a whole buffer. The kernel could also put several into one ("incremental buffers"), but the end of that
//! buffer would cut a short pipeline in two, and other clients would run between its requests.
//! Invariant: a buffer belongs either to the kernel or to one lease.

use crate::sys::{last_error, memory};
use dovetail_seam::poller::{Share, SystemError};
use io_uring::types::BufRingEntry;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

/// The most buffers, a power of two. If more connections have input at once, the others get theirs in the next iteration.
pub(super) const BUFFERS: u16 = 256;
/// The kernel uses its buffers in turn, so large messages make them all resident. It gets more only for more connections.
const FIRST_BUFFERS: usize = 8;
/// One receive must be able to bring a whole share. Small messages touch only the first page.
const BUFFER_BYTES: usize = Share::Client.bytes();
/// Bytes before the first buffer: the ring of free buffers, rounded up so that the buffers are aligned.
const HEADER_BYTES: usize = (BUFFERS as usize * size_of::<BufRingEntry>()).next_multiple_of(4096);
const MAPPING_BYTES: usize = offset(BUFFERS);

/// A buffer with received bytes, borrowed until [`super::Ring::give_back`].
#[derive(Debug)]
pub(crate) struct Lease {
    buffer: u16,
    len: u32,
}

impl Lease {
    /// The number of received bytes.
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }
}

/// The memory mapping, and which of its buffers are lent.
#[derive(Debug)]
pub(super) struct Pool {
    base: NonNull<u8>,
    tail: u16,
    /// The number of buffers that are in use. They are the first ones.
    provided: u16,
    is_lent: [bool; BUFFERS as usize],
}

/// Where a buffer begins in the mapping.
const fn offset(buffer: u16) -> usize {
    HEADER_BYTES + buffer as usize * BUFFER_BYTES
}

impl Pool {
    /// Maps a pool with all buffers free.
    pub(super) fn new() -> Result<Self, SystemError> {
        let base = memory::map(MAPPING_BYTES).ok_or_else(|| last_error("mmap"))?;
        // Forked children do not need this memory, and sharing it would cost page faults here.
        // SAFETY: the range has just been mapped.
        unsafe { libc::madvise(base.as_ptr().cast(), MAPPING_BYTES, libc::MADV_DONTFORK) };

        let mut pool = Self {
            base,
            tail: 0,
            provided: 0,
            is_lent: [false; BUFFERS as usize],
        };
        pool.grow_to(FIRST_BUFFERS);
        Ok(pool)
    }

    /// Gives the kernel further buffers until `count` are in use, or all.
    #[inline]
    pub(super) fn grow_to(&mut self, count: usize) {
        while usize::from(self.provided) < count.min(BUFFERS.into()) {
            self.put_back(self.provided);
            self.provided += 1;
        }
    }

    /// Address of the ring of free buffers.
    pub(super) fn address(&self) -> u64 {
        self.base.addr().get() as u64
    }

    /// Records that the kernel has written `len` bytes to `buffer`, and lends them.
    pub(super) fn lease(&mut self, buffer: u16, len: u32) -> Lease {
        let was_lent = std::mem::replace(&mut self.is_lent[usize::from(buffer)], true);
        assert!(!was_lent, "the kernel writes only to buffers that it has");
        assert!(
            len as usize <= BUFFER_BYTES,
            "the kernel stays within the buffer"
        );
        Lease { buffer, len }
    }

    /// The received bytes that `lease` refers to.
    pub(super) fn bytes(&mut self, lease: &Lease) -> &mut [u8] {
        // SAFETY: `lease` checked that the buffer is one of the mapping.
        let start = unsafe { self.base.add(offset(lease.buffer)) };
        // SAFETY: the kernel has written these bytes and writes no more to them before the buffer
        // is put back, which needs this lease; a buffer has only one.
        unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), lease.len()) }
    }

    /// Ends a lease, and returns its buffer to the kernel.
    pub(super) fn give_back(&mut self, lease: Lease) {
        self.is_lent[usize::from(lease.buffer)] = false;
        self.put_back(lease.buffer);
    }

    fn put_back(&mut self, buffer: u16) {
        let place = usize::from(self.tail & (BUFFERS - 1));
        let address = self.address() + offset(buffer) as u64;
        let len = u32::try_from(BUFFER_BYTES).expect("buffers are small");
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
        unsafe { libc::munmap(self.base.as_ptr().cast(), MAPPING_BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_buffer_is_provided_once() {
        let mut pool = Pool::new().unwrap();
        for (count, provided) in [(1, 8), (100, 100), (70, 100), (5000, BUFFERS)] {
            pool.grow_to(count);
            assert_eq!(pool.tail, provided);
        }
    }

    #[test]
    fn buffer_returns_to_the_kernel_with_its_lease() {
        let mut pool = Pool::new().unwrap();
        let tail = pool.tail;
        let first = pool.lease(3, 10);
        let second = pool.lease(BUFFERS - 1, 20);
        pool.bytes(&first).fill(1);
        pool.bytes(&second).fill(2);
        assert_eq!(pool.bytes(&first), [1; 10]);

        assert_eq!(pool.tail, tail);
        pool.give_back(first);
        assert_eq!(pool.tail, tail.wrapping_add(1));
    }
}
