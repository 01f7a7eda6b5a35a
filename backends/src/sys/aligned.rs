//! Memory that is aligned for direct I/O.

use std::fmt;
use std::ops::{Deref, DerefMut};

/// The alignment of [`AlignedBytes`], and the unit of its length.
pub const ALIGNMENT: usize = 4096;

#[repr(C, align(4096))]
struct Block([u8; ALIGNMENT]);

/// Bytes from the global allocator that begin and end at multiples of [`ALIGNMENT`].
pub struct AlignedBytes(Box<[Block]>);

impl AlignedBytes {
    /// At least `len` zeros.
    #[must_use]
    pub fn zeroed(len: usize) -> Self {
        let blocks = Box::new_zeroed_slice(len.div_ceil(ALIGNMENT));
        // SAFETY: zeros are a valid value of a block.
        Self(unsafe { blocks.assume_init() })
    }
}

impl Deref for AlignedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the blocks are initialized bytes without padding, and the result borrows them.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), size_of_val(&*self.0)) }
    }
}

impl DerefMut for AlignedBytes {
    fn deref_mut(&mut self) -> &mut [u8] {
        let len = size_of_val(&*self.0);
        // SAFETY: as in `deref`; the borrow is exclusive, and all bytes are valid in a block.
        unsafe { std::slice::from_raw_parts_mut(self.0.as_mut_ptr().cast(), len) }
    }
}

impl fmt::Debug for AlignedBytes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "AlignedBytes({})", self.len())
    }
}
