//! The slices of an array, in the order of their ids.
//!
//! Shape: a list of *chunks*, each a list of at most 128 slices. So a new slice moves few others, and an array needs no memory
//! for the ids that it does not use. Invariant: no chunk is empty.

use super::Usage;
use super::slice::Slice;
use dovetail_memory::Mover;
use std::ops::Range;

/// The largest number of slices in a chunk.
const CHUNK_MAX: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct Directory(Vec<Vec<Slice>>);

/// Inserts `item`. The list grows by an eighth instead of doubling.
fn insert<T>(list: &mut Vec<T>, at: usize, item: T, usage: &mut Usage) {
    if list.len() == list.capacity() {
        *usage -= Usage::of_vec(list);
        list.reserve_exact((list.len() / 8).max(1));
        *usage += Usage::of_vec(list);
    }
    list.insert(at, item);
}

/// Gives memory back once half of it is unused.
fn shrink<T>(list: &mut Vec<T>, usage: &mut Usage) {
    if 2 * list.len() <= list.capacity() {
        *usage -= Usage::of_vec(list);
        list.shrink_to_fit();
        *usage += Usage::of_vec(list);
    }
}

/// The position of `id` in `chunk`, or the position that it would get.
#[inline]
fn search(chunk: &[Slice], id: u64) -> Result<usize, usize> {
    // Ids without gaps need no search.
    let guess = chunk
        .first()
        .and_then(|first| usize::try_from(id.checked_sub(first.id)?).ok());
    match guess {
        Some(at) if chunk.get(at).is_some_and(|slice| slice.id == id) => Ok(at),
        _ => chunk.binary_search_by_key(&id, |slice| slice.id),
    }
}

/// The positions in `chunk` of the slices with these `ids`.
fn positions(chunk: &[Slice], ids: &Range<u64>) -> Range<usize> {
    let (Ok(start) | Err(start)) = search(chunk, ids.start);
    let (Ok(end) | Err(end)) = search(chunk, ids.end);
    start..end
}

impl Directory {
    /// The position of the chunk to which `id` belongs.
    #[inline]
    fn chunk_of(&self, id: u64) -> usize {
        let later = self.0.get(1..).unwrap_or_default();
        later.partition_point(|chunk| chunk[0].id <= id)
    }

    /// The positions of the chunks that may have some of these `ids`.
    fn chunks_of(&self, ids: &Range<u64>) -> Range<usize> {
        self.chunk_of(ids.start)..self.0.len().min(self.chunk_of(ids.end) + 1)
    }

    #[inline]
    pub(super) fn get(&self, id: u64) -> Option<&Slice> {
        let chunk = self.0.get(self.chunk_of(id))?;
        chunk.get(search(chunk, id).ok()?)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Slice> {
        let at = self.chunk_of(id);
        let chunk = self.0.get_mut(at)?;
        let at = search(chunk, id).ok()?;
        chunk.get_mut(at)
    }

    #[inline]
    pub(super) fn last(&self) -> Option<&Slice> {
        self.0.last()?.last()
    }

    /// Adds a slice with a new id.
    pub(super) fn add(&mut self, slice: Slice, usage: &mut Usage) {
        if self.0.is_empty() {
            insert(&mut self.0, 0, Vec::new(), usage);
        }

        let mut number = self.chunk_of(slice.id);
        let (Ok(mut at) | Err(mut at)) = search(&self.0[number], slice.id);
        if self.0[number].len() == CHUNK_MAX {
            // An array that grows at its end leaves full chunks behind.
            let is_last = at == CHUNK_MAX && number + 1 == self.0.len();
            let kept = if is_last { CHUNK_MAX } else { CHUNK_MAX / 2 };
            let chunk = &mut self.0[number];
            *usage -= Usage::of_vec(chunk);
            let rest = chunk.split_off(kept);
            chunk.shrink_to_fit();
            *usage += Usage::of_vec(chunk) + Usage::of_vec(&rest);
            insert(&mut self.0, number + 1, rest, usage);
            if at >= kept {
                (number, at) = (number + 1, at - kept);
            }
        }

        insert(&mut self.0[number], at, slice, usage);
    }

    /// Removes the slices with these `ids`, and returns the number of their elements.
    pub(super) fn remove(&mut self, ids: Range<u64>, usage: &mut Usage) -> usize {
        let chunks = self.chunks_of(&ids);
        let mut elements = 0;
        for chunk in &mut self.0[chunks.clone()] {
            for slice in chunk.drain(positions(chunk, &ids)) {
                elements += slice.count();
                *usage -= slice.usage();
            }
            shrink(chunk, usage);
        }
        self.0
            .extract_if(chunks, |chunk| chunk.is_empty())
            .for_each(drop);
        shrink(&mut self.0, usage);
        elements
    }

    /// The slices with these `ids`.
    pub(super) fn range(&self, ids: Range<u64>) -> impl DoubleEndedIterator<Item = &Slice> {
        let chunks = self.0[self.chunks_of(&ids)].iter();
        chunks.flat_map(move |chunk| &chunk[positions(chunk, &ids)])
    }

    pub(super) fn chunks(&self) -> &[Vec<Slice>] {
        &self.0
    }

    /// All allocations. Cost: a pass over all groups and long texts.
    pub(super) fn usage(&self) -> Usage {
        let lists = self.0.iter().map(Usage::of_vec);
        let slices = self.0.iter().flatten().map(Slice::usage);
        lists
            .chain(slices)
            .fold(Usage::of_vec(&self.0), |sum, usage| sum + usage)
    }

    pub(super) fn check(&self) {
        let is_fit = |chunk: &Vec<Slice>| (1..=CHUNK_MAX).contains(&chunk.len());
        assert!(self.0.iter().all(is_fit), "the length of a chunk");
        let slices = self.0.iter().flatten();
        assert!(
            slices.clone().is_sorted_by(|a, b| a.id < b.id),
            "the order of slices"
        );
        slices.for_each(Slice::check);
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.0);
        mover.items(&mut self.0, |mover, chunk| {
            mover.vec(chunk);
            mover.items(chunk, |mover, slice| slice.defragment(mover));
        });
    }
}
