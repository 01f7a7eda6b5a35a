//! A pool of empty output buffers, which frees those that stay unused.
//!
//! The pool has two generations. A buffer is returned to the young one, and [`SpareBuffers::age`] drops the old one. So a
//! busy server keeps all the buffers that it needs, an idle one keeps none, and a request pays nothing for that.

use crate::ReplyBuf;

/// Empty buffers that are kept for the next replies.
#[derive(Debug, Default)]
pub struct SpareBuffers {
    /// The buffers that were returned since the last [`Self::age`].
    young: Vec<ReplyBuf>,
    /// The buffers that were not needed since then.
    old: Vec<ReplyBuf>,
}

impl SpareBuffers {
    /// The number of buffers that a generation holds at most.
    const GENERATION_MAX: usize = 1024;

    /// Whether [`Self::put`] may be called.
    #[must_use]
    #[inline]
    pub const fn has_room(&self) -> bool {
        self.young.len() < Self::GENERATION_MAX
    }

    /// The number of buffers in the pool.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.young.len() + self.old.len()
    }

    /// Keeps an empty buffer.
    #[inline]
    pub fn put(&mut self, buffer: ReplyBuf) {
        debug_assert!(buffer.is_empty(), "another client would get this reply");
        self.young.push(buffer);
    }

    /// Takes the buffer that was used last, which is most likely in the CPU cache.
    #[inline]
    pub fn take(&mut self) -> Option<ReplyBuf> {
        if self.young.is_empty() {
            return self.take_old();
        }
        self.young.pop()
    }

    #[cold]
    fn take_old(&mut self) -> Option<ReplyBuf> {
        self.old.pop()
    }

    /// Frees the buffers that were not used since the last call. Returns the sum of their capacities.
    pub fn age(&mut self) -> usize {
        let unused = std::mem::replace(&mut self.old, std::mem::take(&mut self.young));
        unused.iter().map(ReplyBuf::capacity).sum()
    }

    /// All buffers of the pool.
    pub fn iter(&self) -> impl Iterator<Item = &ReplyBuf> {
        self.young.iter().chain(&self.old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_in_use_are_kept_and_the_others_are_freed() {
        let mut pool = SpareBuffers::default();
        for _ in 0..10 {
            let mut buffer = ReplyBuf::new();
            buffer.tail().reserve_exact(100);
            pool.put(buffer);
        }
        assert_eq!(pool.age(), 0);

        for freed in [700, 0, 0] {
            let in_use: Vec<_> = (0..3).map(|_| pool.take().unwrap()).collect();
            for buffer in in_use {
                pool.put(buffer);
            }
            assert_eq!(pool.age(), freed);
        }

        assert_eq!(pool.age(), 300);
        assert!(pool.take().is_none());
    }
}
