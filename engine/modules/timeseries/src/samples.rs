//! The samples of a series, as a list of chunks.
//!
//! Invariant: the chunks are in ascending order of time, and do not overlap.
//! Cost: appending a sample, or replacing the one that was just appended, is O(1). Any other change encodes a chunk
//! again.
//! Paging: a change at some time needs the chunk whose samples span that time. Beside a cold chunk, a sample begins a new one.

use crate::chunk::{Chunk, Sample, Tail};
use crate::pages::ColdReads;
use dovetail_config::ChunkEncoding;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{Damaged, Page, PageReader, PageWriter};
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// Receives some samples of a scan, which it may change, and says whether the scan goes on.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(&mut Vec<Sample>) -> ControlFlow<()>;

/// The samples of one series. No two of them have the same timestamp.
#[derive(Clone, Debug)]
pub(crate) struct Samples {
    chunks: VecDeque<Chunk>,
    len: usize,
    /// The sum of [`Chunk::memory`] of all chunks.
    chunk_memory: usize,
    /// The number of cold chunks.
    cold_chunks: usize,
    /// The search for chunks to page out goes on at this index.
    hand: usize,
    /// The tail of the last chunk before its last sample, if that is known. It makes replacing the newest sample
    /// cheap, which counters do all the time.
    before_newest: Option<Tail>,
    /// The size of new chunks, in bytes.
    pub(crate) chunk_size: u32,
    encoding: ChunkEncoding,
}

impl Samples {
    pub(crate) const fn new(chunk_size: u32, encoding: ChunkEncoding) -> Self {
        Self {
            chunks: VecDeque::new(),
            len: 0,
            chunk_memory: 0,
            cold_chunks: 0,
            hand: 0,
            before_newest: None,
            chunk_size,
            encoding,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn encoding(&self) -> ChunkEncoding {
        self.encoding
    }

    pub(crate) const fn chunks(&self) -> &VecDeque<Chunk> {
        &self.chunks
    }

    pub(crate) fn newest(&self) -> Option<Sample> {
        self.chunks.back().map(Chunk::last)
    }

    pub(crate) fn memory(&self) -> usize {
        heap_bytes(self.chunks.capacity() * size_of::<Chunk>())
            + self.chunk_memory
            + self.cold_chunks * Page::MEMORY_BYTES
    }

    pub(crate) const fn has_cold_chunks(&self) -> bool {
        self.cold_chunks > 0
    }

    /// Whether any encoded samples are in memory.
    pub(crate) const fn has_hot_chunks(&self) -> bool {
        self.chunk_memory > 0
    }

    /// Makes chunks cold while `out` wants them. Returns whether it has freed any.
    pub(crate) fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let before = self.cold_chunks;
        // Go around once from `hand`, where the last search has stopped. `suits` skips the chunks
        // that are too small to be worth a page, or not of the kind that `out` wants.
        let start = self.hand.min(self.chunks.len());
        for index in (start..self.chunks.len()).chain(0..start) {
            let chunk = &mut self.chunks[index];
            if self.chunk_memory == 0 {
                break;
            }
            if !chunk.suits(out) {
                continue;
            }
            self.hand = index;
            if !out.wants_page() {
                break;
            }

            let memory = chunk.memory();
            chunk.page_out(out);
            if chunk.is_cold() {
                self.chunk_memory -= memory;
                self.cold_chunks += 1;
            }
        }
        self.cold_chunks > before
    }

    /// Asks for the cold chunks among `indexes`, until `from` is full.
    pub(crate) fn page_in(&mut self, indexes: Range<usize>, from: &mut dyn PageReader) {
        for chunk in self.chunks.range_mut(indexes) {
            if from.is_full() {
                return;
            }
            if let Some(bytes) = chunk.cold_page().and_then(|page| from.read(page)) {
                chunk.page_in(&bytes);
                self.chunk_memory += chunk.memory();
                self.cold_chunks -= 1;
            }
        }
    }

    /// A copy whose memory is counted anew, because copies of chunks have no spare capacity.
    pub(crate) fn duplicate(&self) -> Self {
        let mut copy = self.clone();
        copy.chunk_memory = copy.chunks.iter().map(Chunk::memory).sum();
        copy
    }

    pub(crate) fn push_chunk(&mut self, chunk: Chunk) -> Result<(), Damaged> {
        let first = chunk.first();
        if self
            .newest()
            .is_some_and(|newest| newest.time >= first.time)
        {
            return Err(Damaged("the chunks are not in order"));
        }
        self.insert_chunk(self.chunks.len(), chunk);
        Ok(())
    }

    fn insert_chunk(&mut self, index: usize, chunk: Chunk) {
        if self.chunks.is_empty() {
            // Many series never get a second chunk.
            self.chunks.reserve_exact(1);
        }
        self.len += chunk.len();
        self.chunk_memory += chunk.memory();
        self.cold_chunks += usize::from(chunk.is_cold());
        self.before_newest = None;
        self.chunks.insert(index, chunk);
    }

    /// Removes whole chunks, by their indexes.
    pub(crate) fn remove_chunks(&mut self, indexes: Range<usize>) {
        if indexes.end == self.chunks.len() {
            self.before_newest = None;
        }
        for chunk in self.chunks.drain(indexes) {
            self.len -= chunk.len();
            self.chunk_memory -= chunk.memory();
            self.cold_chunks -= usize::from(chunk.is_cold());
        }
    }

    /// The index of the first chunk that has a sample at `time` or later; the number of chunks if there is none.
    pub(crate) fn chunk_from(&self, time: u64) -> usize {
        self.chunks
            .partition_point(|chunk| chunk.last().time < time)
    }

    /// The indexes of the chunks that may have samples from `from` to `to`.
    pub(crate) fn chunks_between(&self, from: u64, to: u64) -> Range<usize> {
        let start = self.chunk_from(from);
        let end = self
            .chunks
            .partition_point(|chunk| chunk.first().time <= to);
        start..end.max(start)
    }

    /// The number of samples in the chunks that reach into the times from `from` to `to`, or follow next.
    pub(crate) fn len_around(&self, from: u64, to: u64) -> usize {
        let between = self.chunks_between(from, to);
        let end = between.end.max(between.start + 1).min(self.chunks.len());
        self.chunks
            .range(between.start.min(end)..end)
            .map(Chunk::len)
            .sum()
    }

    /// The number of samples in the chunks after the one at `index`. It counts from the nearer end, because TS.INFO
    /// asks about the oldest chunks and TS.READ about the newest.
    pub(crate) fn len_after(&self, index: usize) -> usize {
        if index < self.chunks.len() / 2 {
            self.len - self.chunks.range(..=index).map(Chunk::len).sum::<usize>()
        } else {
            self.chunks.range(index + 1..).map(Chunk::len).sum()
        }
    }

    /// Appends a sample that is later than all others. Returns whether it has begun a new chunk.
    pub(crate) fn push(&mut self, sample: Sample) -> bool {
        if let Some(chunk) = self.chunks.back_mut().filter(|chunk| !chunk.is_cold()) {
            let before = chunk.tail();
            let memory = chunk.memory();
            if chunk.push(sample, self.encoding) {
                self.chunk_memory += chunk.memory() - memory;
                self.len += 1;
                self.before_newest = Some(before);
                return false;
            }
        }
        let chunk = Chunk::new(sample, self.chunk_size, self.encoding);
        self.insert_chunk(self.chunks.len(), chunk);
        true
    }

    pub(crate) fn get(&self, time: u64) -> Option<f64> {
        match self.newest()? {
            newest if newest.time == time => Some(newest.value),
            _ => Some(self.first_of(time, time, Order::OldestFirst)?.value),
        }
    }

    /// Inserts a sample that is not later than the newest one, or replaces the sample with the same timestamp.
    pub(crate) fn upsert(&mut self, sample: Sample) {
        if let (Some(chunk), Some(before)) = (self.chunks.back_mut(), self.before_newest)
            && chunk.last().time == sample.time
        {
            chunk.pop(before);
            self.len -= 1;
            self.push(sample);
            return;
        }

        let index = self.chunk_from(sample.time);
        if self.chunks[index].is_cold() && sample.time < self.chunks[index].first().time {
            let chunk = Chunk::new(sample, self.chunk_size, self.encoding);
            self.insert_chunk(index, chunk);
            return;
        }

        let mut all = self.decoded(index);
        match all.binary_search_by_key(&sample.time, |stored| stored.time) {
            Ok(position) => all[position] = sample,
            Err(position) => all.insert(position, sample),
        }
        self.rewrite(index, &all);
    }

    /// Removes the samples from `from` to `to`, and returns their number.
    pub(crate) fn remove(&mut self, from: u64, to: u64) -> usize {
        let before = self.len;
        let start = self
            .chunks
            .partition_point(|chunk| chunk.first().time < from);
        let end = self.chunks.partition_point(|chunk| chunk.last().time <= to);
        self.remove_chunks(start..end.max(start));

        // At most two chunks are left that reach into the range.
        for index in self.chunks_between(from, to).rev() {
            let mut kept = self.decoded(index);
            kept.retain(|sample| !(from..=to).contains(&sample.time));
            if kept.len() < self.chunks[index].len() {
                self.rewrite(index, &kept);
            }
        }
        before - self.len
    }

    fn decoded(&self, index: usize) -> Vec<Sample> {
        let mut all = Vec::with_capacity(self.chunks[index].len() + 1);
        self.chunks[index].decode(0, u64::MAX, self.encoding, &mut all);
        all
    }

    /// Replaces the chunk at `index` by as many chunks as `samples` need.
    fn rewrite(&mut self, index: usize, samples: &[Sample]) {
        let size = self.chunks[index].size();
        let mut chunks = self.encoded(samples, size);
        if chunks.len() > 1 && index + 1 < self.chunks.len() {
            // Split it in the middle. Otherwise each further late sample would split off another tiny chunk.
            let (older, newer) = samples.split_at(samples.len() / 2);
            chunks = self.encoded(older, size);
            chunks.append(&mut self.encoded(newer, size));
        }

        let mut chunks = chunks.into_iter();
        let Some(first) = chunks.next() else {
            self.remove_chunks(index..index + 1);
            return;
        };
        let old = &mut self.chunks[index];
        self.len = self.len - old.len() + first.len();
        self.chunk_memory = self.chunk_memory - old.memory() + first.memory();
        self.before_newest = None;
        *old = first;

        for (chunk, index) in chunks.zip(index + 1..) {
            self.insert_chunk(index, chunk);
        }
    }

    /// Fills chunks with `samples`. The first chunk has `first_size` bytes.
    fn encoded(&self, samples: &[Sample], first_size: u32) -> Vec<Chunk> {
        let mut chunks: Vec<Chunk> = Vec::new();
        for &sample in samples {
            let size = match chunks
                .last_mut()
                .map(|chunk| chunk.push(sample, self.encoding))
            {
                Some(true) => continue,
                Some(false) => self.chunk_size,
                None => first_size,
            };
            chunks.push(Chunk::new(sample, size, self.encoding));
        }
        chunks
    }

    /// Passes `visit` the samples from `from` to `to`, one chunk at a time.
    pub(crate) fn scan(&self, from: u64, to: u64, order: Order, visit: Visit<'_>) {
        self.scan_with(None, from, to, order, visit);
    }

    /// Like [`Self::scan`]. `cold` reads the cold chunks, and the scan ends if that fails.
    pub(crate) fn scan_with(
        &self,
        cold: Option<&ColdReads>,
        from: u64,
        to: u64,
        order: Order,
        visit: Visit<'_>,
    ) {
        let mut indexes = self.chunks_between(from, to);
        let mut batch = Vec::new();
        while let Some(index) = match order {
            Order::OldestFirst => indexes.next(),
            Order::NewestFirst => indexes.next_back(),
        } {
            batch.clear();
            let chunk = &self.chunks[index];
            batch.reserve(chunk.len());
            if let Some((page, cold)) = chunk.cold_page().zip(cold) {
                let Some(bytes) = cold.read(page) else { return };
                let copy = chunk.with_bytes(&bytes);
                copy.decode(from, to, self.encoding, &mut batch);
            } else {
                chunk.decode(from, to, self.encoding, &mut batch);
            }

            if order == Order::NewestFirst {
                batch.reverse();
            }
            if visit(&mut batch).is_break() {
                return;
            }
        }
    }

    /// The first sample from `from` to `to`, in this order.
    pub(crate) fn first_of(&self, from: u64, to: u64, order: Order) -> Option<Sample> {
        let mut found = None;
        self.scan(from, to, order, &mut |batch| {
            found = batch.first().copied();
            found.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
        });
        found
    }

    pub(crate) fn check(&self) {
        let mut all = Vec::new();
        let mut cold_chunks = 0;
        let mut cold_len = 0;
        for (index, chunk) in self.chunks.iter().enumerate() {
            if chunk.is_cold() {
                cold_chunks += 1;
                cold_len += chunk.len();
                continue;
            }
            all.append(&mut self.decoded(index));
            assert_eq!(
                all.last().map(|sample| sample.time),
                Some(chunk.last().time)
            );
        }

        assert!(all.is_sorted_by(|one, next| one.time < next.time));
        assert_eq!(all.len() + cold_len, self.len);
        assert_eq!(cold_chunks, self.cold_chunks);
        let memory: usize = self.chunks.iter().map(Chunk::memory).sum();
        assert_eq!(memory, self.chunk_memory);
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.deque(&mut self.chunks);
        mover.each(self.chunks.len(), |mover, index| {
            self.chunks[index].defragment(mover);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;
    use std::collections::BTreeMap;

    #[test]
    fn random_changes_give_the_same_samples_as_a_sorted_map() {
        let mut rng = Rng::new(1);
        for encoding in [ChunkEncoding::Compressed, ChunkEncoding::Uncompressed] {
            let mut samples = Samples::new(48, encoding);
            let mut model = BTreeMap::new();
            for _ in 0..3000 {
                let newest = samples.newest().map_or(0, |sample| sample.time);
                let time = rng.bits() % (newest + 1);
                let span = rng.bits() % 60;
                let value = (rng.bits() % 40) as f64 / 10.0;
                let time = match rng.bits() % 10 {
                    0 => {
                        let before = model.len();
                        model.retain(|at, _| !(time..=time + span).contains(at));
                        assert_eq!(samples.remove(time, time + span), before - model.len());
                        continue;
                    }
                    1..=3 => time,
                    4 | 5 => newest,
                    _ => newest + 1 + span % 9,
                };
                assert_eq!(samples.get(time), model.insert(time, value));
                if samples.len() == 0 || time > newest {
                    samples.push(Sample { time, value });
                } else {
                    samples.upsert(Sample { time, value });
                }
            }
            samples.check();
            samples.duplicate().check();
            for (index, chunk) in samples.chunks().iter().enumerate() {
                let later = model.range(chunk.last().time + 1..);
                assert_eq!(samples.len_after(index), later.count());
            }
            let mut read = Vec::new();
            samples.scan(0, u64::MAX, Order::NewestFirst, &mut |batch| {
                read.extend(batch.iter().map(|sample| (sample.time, sample.value)));
                ControlFlow::Continue(())
            });
            assert_eq!(read, model.into_iter().rev().collect::<Vec<_>>());
        }
    }
}
