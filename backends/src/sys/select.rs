//! select(2): three bit sets of descriptors below [`LIMIT`].

use super::{c_timespec, checked_count};
use dovetail_base::Micros;
use dovetail_seam::poller::SystemError;

/// Sets hold descriptors below this number.
pub const LIMIT: usize = libc::FD_SETSIZE;
/// The same number as `LIMIT`, as the C integer that select(2) takes.
const FD_COUNT: libc::c_int = 1024;
/// Bits of one word of a set.
const WORD: usize = u64::BITS as usize;

/// A set of descriptors, laid out as the kernel reads it: one bit each, in machine words.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(8))]
pub struct Set([u64; LIMIT / WORD]);

const _: () = assert!(size_of::<Set>() == size_of::<libc::fd_set>());
const _: () = assert!(FD_COUNT as usize == LIMIT);

impl Set {
    /// The empty set.
    pub const EMPTY: Self = Self([0; LIMIT / WORD]);

    /// Adds the descriptor `fd` to the set, or removes it.
    ///
    /// # Panics
    /// When `fd` is too high for the set. In C this would corrupt memory.
    pub fn set(&mut self, fd: usize, is_member: bool) {
        assert!(
            fd < LIMIT,
            "descriptors too high for the set are refused earlier"
        );
        let word = &mut self.0[fd / WORD];
        let bit = 1 << (fd % WORD);
        *word = if is_member { *word | bit } else { *word & !bit };
    }

    /// The words of the set, lowest descriptors first.
    #[must_use]
    pub fn words(&self) -> &[u64] {
        &self.0
    }
}

/// Waits at most `timeout` until a descriptor in a set is ready, and removes all others from the sets.
/// Checks only descriptors below `below`.
///
/// # Errors
/// `EINTR` when a signal interrupts the wait; the sets are then unspecified.
pub(crate) fn wait(
    below: usize,
    readable: &mut Set,
    writable: &mut Set,
    timeout: Option<Micros>,
) -> Result<usize, SystemError> {
    let limit = timeout.map(c_timespec);
    let until = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    let below = libc::c_int::try_from(below)
        .unwrap_or(libc::c_int::MAX)
        .min(FD_COUNT);
    let read = std::ptr::from_mut(readable).cast();
    let write = std::ptr::from_mut(writable).cast();
    let none = std::ptr::null_mut();
    let mask = std::ptr::null();
    // SAFETY: the sets have the size and layout of `fd_set`; `until` is null or outlives the call.
    let ready = unsafe { libc::pselect(below, read, write, none, until, mask) };
    checked_count("select", ready)
}
