//! A vector that consists of chunks, so that growing and shrinking never copy more than one chunk.
//!
//! Each chunk has [`CHUNK`] items, except the last one, whose capacity grows by the size classes of the
//! allocator.
//! Cost: an access reads the list of chunks and the item.

use crate::mover::Mover;

/// Items in a full chunk.
const CHUNK: usize = 2048;

/// The largest allocation, in bytes, that is rounded up to a size class and not to whole pages.
const SMALL_MAX: usize = 14 << 10;
/// Allocations larger than `SMALL_MAX` are rounded up to a multiple of this many bytes.
const PAGE: usize = 4 << 10;

/// The size that a typical allocator (jemalloc) uses for a block of `len` bytes: multiples of 16 up to 128,
/// then four size classes for each doubling up to 14 KiB, and whole pages above.
#[inline(never)]
#[must_use]
pub const fn heap_bytes(len: usize) -> usize {
    match len {
        0 => 0,
        1..=128 => rounded(len, 16),
        129..=SMALL_MAX => rounded(len, 1 << ((len - 1).ilog2() - 2)),
        _ => rounded(len, PAGE),
    }
}

/// Rounds up to a multiple of `step`, which is a power of two.
const fn rounded(len: usize, step: usize) -> usize {
    (len + (step - 1)) & !(step - 1)
}

/// A vector stored in chunks, so that growing never copies more than one chunk.
#[derive(Debug)]
pub(crate) struct ChunkedVec<T> {
    chunks: Vec<Vec<T>>,
    len: usize,
    bytes: usize,
}

impl<T> ChunkedVec<T> {
    pub(crate) const fn new() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
            bytes: 0,
        }
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Heap bytes of the chunks and of the list of chunks, not counting memory that the items own.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn at(&self, index: usize) -> &T {
        &self.chunks[index / CHUNK][index % CHUNK]
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, index: usize) -> &mut T {
        &mut self.chunks[index / CHUNK][index % CHUNK]
    }

    /// Appends an item. `bytes` follows each change of a capacity.
    pub(crate) fn push(&mut self, item: T) {
        if self.len.is_multiple_of(CHUNK) {
            let before = room_bytes(&self.chunks);
            // Most vectors never get a second chunk.
            self.chunks.reserve_exact(usize::from(self.len == 0));
            self.chunks.push(Vec::new());
            self.bytes = self.bytes - before + room_bytes(&self.chunks);
        }

        let chunk = self.chunks.last_mut().expect("there is a chunk");
        if chunk.len() == chunk.capacity() {
            self.bytes -= room_bytes(chunk);
            chunk.reserve_exact(room::<T>(chunk.len() + 1) - chunk.len());
            self.bytes += room_bytes(chunk);
        }

        chunk.push(item);
        debug_assert_eq!(
            chunk.len(),
            self.len % CHUNK + 1,
            "all chunks except the last are full"
        );
        self.len += 1;
    }

    /// Removes the last item, and gives memory back when a chunk, or the list of chunks, is mostly unused.
    pub(crate) fn pop(&mut self) -> Option<T> {
        let chunk = self.chunks.last_mut()?;
        let item = chunk.pop();
        self.len -= 1;

        self.bytes -= room_bytes(chunk);
        if chunk.is_empty() {
            *chunk = Vec::new();
        } else if chunk.len() + chunk.len() / 2 + 8 < chunk.capacity() {
            chunk.shrink_to(room::<T>(chunk.len() + 1));
        }
        self.bytes += room_bytes(chunk);

        if chunk.is_empty() {
            self.bytes -= room_bytes(&self.chunks);
            self.chunks.pop();
            if self.chunks.len() <= self.chunks.capacity() / 4 {
                self.chunks.shrink_to(2 * self.chunks.len());
            }
            self.bytes += room_bytes(&self.chunks);
        }
        item
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    /// Asserts that the counted length and bytes are correct.
    pub(crate) fn check(&self) {
        let full = self.chunks.len().saturating_sub(1) * CHUNK;
        assert_eq!(
            self.len,
            full + self.chunks.last().map_or(0, Vec::len),
            "all chunks except the last are full"
        );
        let chunks: usize = self.chunks.iter().map(room_bytes).sum();
        assert_eq!(
            self.bytes,
            room_bytes(&self.chunks) + chunks,
            "bytes of the chunks"
        );
    }

    /// Shows the heap blocks to active defrag. `show` shows those of an item.
    pub(crate) fn defragment(
        &mut self,
        mover: &mut Mover,
        mut show: impl FnMut(&mut Mover, &mut T),
    ) {
        mover.vec(&mut self.chunks);
        mover.items(&mut self.chunks, |mover, chunk| {
            mover.vec(chunk);
            mover.items(chunk, &mut show);
        });
    }
}

impl<T: Clone> Clone for ChunkedVec<T> {
    fn clone(&self) -> Self {
        let copy_of = |chunk: &Vec<T>| {
            let mut copy = Vec::with_capacity(room::<T>(chunk.len()));
            copy.extend_from_slice(chunk);
            copy
        };
        let chunks: Vec<_> = self.chunks.iter().map(copy_of).collect();
        Self {
            bytes: room_bytes(&chunks) + chunks.iter().map(room_bytes).sum::<usize>(),
            chunks,
            len: self.len,
        }
    }
}

fn room_bytes<T>(items: &Vec<T>) -> usize {
    heap_bytes(items.capacity() * size_of::<T>())
}

/// Rounds the capacity `needed` up so that the items fill a size class of the allocator; at most one chunk.
fn room<T>(needed: usize) -> usize {
    (heap_bytes(needed * size_of::<T>()) / size_of::<T>()).min(CHUNK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_stay_the_same_while_the_vector_grows_and_shrinks() {
        let mut steps = ChunkedVec::new();
        for round in [100_usize, 10_000, 3] {
            (0..round).for_each(|n| steps.push([n, n + 1]));
            steps.check();
            assert!((0..round).all(|n| *steps.at(n) == [n, n + 1]));
            assert_eq!(steps.iter().count(), round);

            let mut copy = steps.clone();
            assert!(copy.iter().eq(steps.iter()));
            copy.push([0, 0]);
            copy.check();

            for n in (0..round).rev() {
                steps.at_mut(n)[1] += 1;
                assert_eq!(steps.pop(), Some([n, n + 2]));
                if n % 97 == 0 {
                    steps.check();
                }
            }
        }
        assert_eq!((steps.pop(), steps.bytes()), (None, heap_bytes(0)));
    }

    #[test]
    fn heap_bytes_returns_the_size_classes_of_jemalloc() {
        let sizes = [
            1, 16, 17, 128, 129, 160, 161, 257, 1024, 1025, 14_336, 14_337,
        ];
        let classes = [
            16, 16, 32, 128, 160, 160, 192, 320, 1024, 1280, 14_336, 16_384,
        ];
        assert_eq!(sizes.map(heap_bytes), classes);
    }
}
