//! An external merge sort that can stop after any page.
//!
//! Shape: records collect in a buffer. A full buffer is sorted, and written to the store as a *run*. The runs are merged
//! while the records are taken out, after some were merged into longer ones if there are too many to read at once.
//! Format of a record: its key and its score in 8 bytes each, its input as a varint, and its name with a length.

use super::scratch::{Scratch, Stoppable};
use crate::value::zset::Direction;
use dovetail_base::varint::{self, push_text, take_text};
use dovetail_seam::value_type::Page;
use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

/// An element on its way through a sort. Records are ordered by key, then by name, and then by input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) key: u64,
    pub(super) name: &'a [u8],
    pub(super) input: u64,
    pub(super) score: f64,
}

impl<'a> Record<'a> {
    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.key.to_le_bytes());
        out.extend_from_slice(&self.score.to_le_bytes());
        varint::push(out, self.input);
        push_text(out, self.name);
    }

    /// The first record in `bytes`, and the bytes after it.
    fn decode(bytes: &'a [u8]) -> (Self, &'a [u8]) {
        let (key, rest) = bytes.split_first_chunk().expect("a record has a key");
        let (score, mut rest) = rest.split_first_chunk().expect("a score follows");
        let record = Self {
            key: u64::from_le_bytes(*key),
            score: f64::from_le_bytes(*score),
            input: varint::take(&mut rest),
            name: take_text(&mut rest),
        };
        (record, rest)
    }
}

/// Where a record is in some bytes. Its key decides most comparisons without a look at them.
#[derive(Clone, Copy, Debug)]
struct Slot {
    key: u64,
    offset: usize,
}

impl Slot {
    fn at(bytes: &[u8], offset: usize) -> Self {
        let key = Record::decode(&bytes[offset..]).0.key;
        Self { key, offset }
    }

    fn record(self, bytes: &[u8]) -> Record<'_> {
        Record::decode(&bytes[self.offset..]).0
    }
}

/// Compares two records, each given by its slot and the bytes that it is in.
fn compare(direction: Direction, one: (Slot, &[u8]), other: (Slot, &[u8])) -> Ordering {
    let ascending = one.0.key.cmp(&other.0.key).then_with(|| {
        let (one, other) = (one.0.record(one.1), other.0.record(other.1));
        (one.name, one.input).cmp(&(other.name, other.input))
    });
    match direction {
        Direction::Ascending => ascending,
        Direction::Descending => ascending.reverse(),
    }
}

/// Sorted records in blocks: first those in the store, then those in memory.
#[derive(Debug, Default)]
struct Run {
    pages: VecDeque<Page>,
    blocks: VecDeque<Vec<u8>>,
}

impl Run {
    fn push(&mut self, record: Record<'_>, block_bytes: usize) {
        let has_room = |block: &&mut Vec<u8>| block.len() + record.name.len() < block_bytes;
        if let Some(block) = self.blocks.back_mut().filter(has_room) {
            return record.encode(block);
        }
        let mut block = Vec::with_capacity(block_bytes + size_of::<Record<'_>>());
        record.encode(&mut block);
        self.blocks.push_back(block);
    }

    /// Moves blocks to the store until only `kept` of them are in memory.
    fn write(&mut self, kept: usize, scratch: &mut Scratch) -> Stoppable<()> {
        while self.blocks.len() > kept {
            self.pages.push_back(scratch.write(&self.blocks[0])?);
            self.blocks.pop_front();
        }
        Ok(())
    }

    /// Takes the first block. Its page leaves the store, so a merge needs little more space than its runs.
    fn take_block(&mut self, scratch: &mut Scratch) -> Stoppable<Option<Vec<u8>>> {
        let Some(page) = self.pages.front() else {
            scratch.spend(self.blocks.front().map_or(0, Vec::len))?;
            return Ok(self.blocks.pop_front());
        };

        let block = scratch.read(page, None, std::iter::once(page))?;
        self.pages.pop_front();
        self.prefetch(scratch);
        Ok(Some(block))
    }

    fn prefetch(&self, scratch: &Scratch) {
        if let Some(page) = self.pages.front() {
            scratch.prefetch(page);
        }
    }

    fn memory(&self) -> usize {
        let blocks: usize = self.blocks.iter().map(Vec::capacity).sum();
        blocks + self.pages.len() * (size_of::<Page>() + Page::MEMORY_BYTES)
    }
}

/// The next record of a run. The greatest cursor has the record that comes first, as a heap needs it.
#[derive(Debug)]
struct Cursor {
    direction: Direction,
    block: Vec<u8>,
    slot: Slot,
    rest: Run,
}

impl Ord for Cursor {
    fn cmp(&self, other: &Self) -> Ordering {
        let (one, other) = ((self.slot, &*self.block), (other.slot, &*other.block));
        compare(self.direction, one, other).reverse()
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor {}

/// Merges runs, with one block of each in memory.
#[derive(Debug)]
struct Merge {
    direction: Direction,
    cursors: BinaryHeap<Cursor>,
    /// The runs that need their next block before any record is known to come first.
    unloaded: Vec<Run>,
}

impl Merge {
    fn new(direction: Direction, runs: Vec<Run>, scratch: &Scratch) -> Self {
        runs.iter().for_each(|run| run.prefetch(scratch));
        Self {
            direction,
            cursors: BinaryHeap::with_capacity(runs.len()),
            unloaded: runs,
        }
    }

    fn peek(&mut self, scratch: &mut Scratch) -> Stoppable<Option<Record<'_>>> {
        while let Some(run) = self.unloaded.last_mut() {
            if let Some(block) = run.take_block(scratch)? {
                self.cursors.push(Cursor {
                    direction: self.direction,
                    slot: Slot::at(&block, 0),
                    block,
                    rest: std::mem::take(run),
                });
            }
            self.unloaded.pop();
        }

        let first = self.cursors.peek();
        Ok(first.map(|cursor| cursor.slot.record(&cursor.block)))
    }

    fn advance(&mut self) {
        let Some(mut cursor) = self.cursors.peek_mut() else {
            return;
        };
        let (_, rest) = Record::decode(&cursor.block[cursor.slot.offset..]);
        if rest.is_empty() {
            self.unloaded.push(PeekMut::pop(cursor).rest);
        } else {
            cursor.slot = Slot::at(&cursor.block, cursor.block.len() - rest.len());
        }
    }

    fn memory(&self) -> usize {
        let cursors = self.cursors.iter();
        let loaded = cursors.map(|cursor| cursor.block.capacity() + cursor.rest.memory());
        loaded.chain(self.unloaded.iter().map(Run::memory)).sum()
    }
}

/// Sorts any number of records. Push all of them before the first call of [`Self::peek`].
#[derive(Debug)]
pub(super) struct Sorter {
    direction: Direction,
    /// The caller reads at most this many records, so the sorter cuts each run off there.
    wanted: usize,
    buffer: Vec<u8>,
    slots: Vec<Slot>,
    longest_name: usize,
    runs: VecDeque<Run>,
    /// The run that is being written: a full buffer, or the output of a merge that is not the last one.
    unwritten: Option<Run>,
    merge: Option<Merge>,
}

impl Sorter {
    pub(super) const fn new(direction: Direction, wanted: usize) -> Self {
        Self {
            direction,
            wanted,
            buffer: Vec::new(),
            slots: Vec::new(),
            longest_name: 0,
            runs: VecDeque::new(),
            unwritten: None,
            merge: None,
        }
    }

    pub(super) fn push(&mut self, record: Record<'_>) {
        debug_assert!(self.merge.is_none(), "the record would be lost");
        self.longest_name = self.longest_name.max(record.name.len());
        self.slots.push(Slot {
            key: record.key,
            offset: self.buffer.len(),
        });
        record.encode(&mut self.buffer);
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.len() + size_of_val(self.slots.as_slice())
    }

    /// Writes the buffer to the store if it is full.
    pub(super) fn make_room(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        self.finish_run(scratch)?;
        if self.buffered_bytes() < scratch.buffer_bytes {
            return Ok(());
        }

        // If only the first few records are wanted, they stay in the buffer and nothing is ever written.
        if self.slots.len() / 2 >= self.wanted {
            self.sort_buffer();
            let buffer = std::mem::take(&mut self.buffer);
            for slot in std::mem::take(&mut self.slots) {
                self.push(slot.record(&buffer));
            }
            return scratch.spend(buffer.len());
        }

        self.unwritten = Some(self.take_buffer(scratch));
        self.finish_run(scratch)
    }

    fn sort_buffer(&mut self) {
        let (direction, buffer) = (self.direction, self.buffer.as_slice());
        self.slots
            .sort_unstable_by(|one, other| compare(direction, (*one, buffer), (*other, buffer)));
        self.slots.truncate(self.wanted);
    }

    /// Turns the buffer into a run in memory.
    fn take_buffer(&mut self, scratch: &Scratch) -> Run {
        self.sort_buffer();
        let buffer = std::mem::take(&mut self.buffer);
        let mut run = Run::default();
        for slot in std::mem::take(&mut self.slots) {
            run.push(slot.record(&buffer), scratch.block_bytes);
        }
        run
    }

    /// Writes the rest of the unwritten run, if there is one.
    fn finish_run(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        if let Some(run) = &mut self.unwritten {
            run.write(0, scratch)?;
            self.runs.extend(self.unwritten.take());
        }
        Ok(())
    }

    /// The first record that [`Self::advance`] has not passed.
    pub(super) fn peek(&mut self, scratch: &mut Scratch) -> Stoppable<Option<Record<'_>>> {
        while self.merge.is_none() || self.unwritten.is_some() {
            self.reduce_runs(scratch)?;
        }
        match &mut self.merge {
            Some(merge) => merge.peek(scratch),
            None => Ok(None),
        }
    }

    /// Passes the record that [`Self::peek`] has returned.
    pub(super) fn advance(&mut self) {
        if let Some(merge) = &mut self.merge {
            merge.advance();
        }
    }

    /// Completes the merge into a longer run if one is under way, and begins the next merge.
    fn reduce_runs(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        if let (Some(merge), Some(longer)) = (&mut self.merge, &mut self.unwritten) {
            while let Some(record) = merge.peek(scratch)? {
                longer.push(record, scratch.block_bytes);
                merge.advance();
                longer.write(1, scratch)?;
            }
        }
        self.finish_run(scratch)?;

        // The last buffer is merged straight from memory.
        if !self.slots.is_empty() {
            let run = self.take_buffer(scratch);
            self.runs.push_back(run);
        }

        // A merge has a block of each run in memory. An intermediate merge takes as few runs as possible.
        let fan_in = (scratch.buffer_bytes / scratch.block_bytes.max(self.longest_name)).max(2);
        let mut count = self.runs.len();
        if count > fan_in {
            count = fan_in.min(count - fan_in + 1);
            self.unwritten = Some(Run::default());
        }
        let runs = self.runs.drain(..count).collect();
        self.merge = Some(Merge::new(self.direction, runs, scratch));
        Ok(())
    }

    pub(super) fn memory(&self) -> usize {
        let runs: usize = self
            .runs
            .iter()
            .chain(&self.unwritten)
            .map(Run::memory)
            .sum();
        let buffer = self.buffer.capacity() + self.slots.capacity() * size_of::<Slot>();
        runs + buffer + self.merge.as_ref().map_or(0, Merge::memory)
    }
}
