//! Compaction (active defrag): returns memory that removed and resized records have left in partly used pages.
//!
//! Shape: a pass in slices. It counts the cells of each size class, chooses sparse pages, walks over the table
//! and moves the records of these pages, and at last moves whole pages and segments out of sparse chunks. Between two slices
//! the store can be used without limits.
//! Cost: a step takes a few nanoseconds. Moving costs [`RECORD_STEPS`] for a record, plus [`copy_steps`].

use super::Table;
use crate::directory::Directory;
use crate::hash::{PREFIX_END, Probe};
use crate::mover::copy_steps;
use crate::record::Record;
use crate::slab::{Census, Slab};

/// The number of pages that one slice examines.
const PAGES_PER_SLICE: usize = 512;
/// The cost of examining `PAGES_PER_SLICE` pages, in steps of the work budget.
const PAGES_STEPS: u32 = 512;
/// The cost of checking all records of a segment, or of moving it, in steps of the work budget.
const SEGMENT_STEPS: u32 = 256;
/// The cost of moving one record, in steps of the work budget. The record is rarely in the CPU cache.
const RECORD_STEPS: u32 = 32;
/// Bytes of pages that one slice moves.
const MOVED_BYTES_PER_SLICE: usize = 64 << 10;

/// The phase of a compaction pass, with the position at which it continues.
#[derive(Debug)]
pub(super) enum Stage {
    /// Counts the cells of each size class, continuing at this page number.
    Counting(usize, Box<Census>),
    /// Chooses the pages to be emptied, continuing at this page number.
    Choosing(usize, Box<Census>),
    /// Moves the records out of the chosen pages, continuing at the segment with this hash prefix.
    MovingRecords(u32),
    /// Moves the pages out of the chosen chunks, continuing at this page number.
    MovingPages(usize),
    /// Moves segments and their marks out of the chosen chunks, continuing at this hash prefix.
    MovingSegments(u32),
}

impl<T> Table<T> {
    /// See [`Store::compact`](crate::Store::compact).
    pub(crate) fn compact(&mut self, steps: &mut u32) -> usize {
        let mut moved = 0;
        let begun = || Stage::Counting(1, Box::new(Census::new()));
        self.compaction.get_or_insert_with(begun);
        while let Some(stage) = self.compaction.take_if(|_| *steps > 0) {
            self.compaction = self.compact_slice(stage, steps, &mut moved);
        }
        moved
    }

    /// Does one slice of the compaction pass. Returns the next stage, or `None` at the end of the pass.
    /// Subtracts the work from `steps`, and adds the number of moved records to `moved`.
    fn compact_slice(&mut self, stage: Stage, steps: &mut u32, moved: &mut usize) -> Option<Stage> {
        let mut spend = |cost: u32| *steps = steps.saturating_sub(cost);
        match stage {
            Stage::Counting(first, mut census) => {
                spend(PAGES_STEPS);
                match self.slab.count_cells(first, PAGES_PER_SLICE, &mut census) {
                    Some(next) => Some(Stage::Counting(next, census)),
                    // No page has the number 0.
                    None => Some(Stage::Choosing(1, census)),
                }
            }
            Stage::Choosing(first, mut census) => {
                spend(PAGES_STEPS);
                match self.slab.choose_pages(first, PAGES_PER_SLICE, &mut census) {
                    Some(next) => Some(Stage::Choosing(next, census)),
                    // Leaving pages are those chosen to be emptied. The scan starts at hash prefix 0.
                    None if self.slab.has_leaving_pages() => Some(Stage::MovingRecords(0)),
                    None => self.choose_chunks(),
                }
            }
            Stage::MovingRecords(prefix) => {
                let (count, bytes, next) = move_records(&self.directory, &mut self.slab, prefix);
                *moved += count as usize;
                spend(SEGMENT_STEPS + RECORD_STEPS * count + copy_steps(bytes));
                match next {
                    Some(next) if self.slab.has_leaving_pages() => Some(Stage::MovingRecords(next)),
                    _ => self.choose_chunks(),
                }
            }
            Stage::MovingPages(first) => {
                let (bytes, next) =
                    self.slab
                        .move_pages(first, PAGES_PER_SLICE, MOVED_BYTES_PER_SLICE);
                spend(PAGES_STEPS + copy_steps(bytes));
                match next {
                    Some(next) => Some(Stage::MovingPages(next)),
                    // Only a limited number of chunks is chosen at a time, so try to choose more.
                    None => self.choose_chunks(),
                }
            }
            Stage::MovingSegments(prefix) => {
                spend(SEGMENT_STEPS);
                match self.move_segment(prefix) {
                    Some(next) => Some(Stage::MovingSegments(next)),
                    None => self.choose_chunks(),
                }
            }
        }
    }

    /// Chooses chunks to be emptied, and returns the stage that does it; `None` if there are none.
    fn choose_chunks(&mut self) -> Option<Stage> {
        if self.slab.choose_chunks() {
            return Some(Stage::MovingPages(1));
        }
        let has_segments = self.cells.choose_chunks();
        let has_marks = self.marking.choose_chunks();
        (has_segments || has_marks).then_some(Stage::MovingSegments(0))
    }

    /// Moves a segment and its marks out of the chunks that are being emptied. Returns the prefix of the next segment.
    fn move_segment(&mut self, prefix: u32) -> Option<u32> {
        let (segment, end) = self.directory.at(prefix)?;
        let depth = segment.depth();
        self.marking.move_marks(segment);

        let probe = Probe::of_prefix(prefix);
        let old = self.directory.pointer(probe)?.cast();
        if self.cells.is_leaving(old) {
            // SAFETY: the segment came from this pool. The table is borrowed exclusively, so only the directory refers to it.
            let new = unsafe { self.cells.move_cell(old) };
            self.directory.set_address(probe, new.cast(), depth);
        }
        (end < PREFIX_END).then_some(end)
    }
}

/// Moves the records of one segment out of the pages that are being emptied. Returns the number of moved records,
/// their size in bytes, and the prefix of the next segment.
fn move_records(directory: &Directory, slab: &mut Slab, prefix: u32) -> (u32, usize, Option<u32>) {
    let Some((segment, end)) = directory.at(prefix) else {
        return (0, 0, None);
    };

    let mut moved = 0;
    let mut moved_bytes = 0;
    segment.each(|pos| {
        let id = segment.slot(pos).id();
        if slab.is_leaving(id) {
            // SAFETY: the id in a slot is that of a live record.
            let at = unsafe { slab.address(id) };
            // SAFETY: a live record was written.
            let bytes = unsafe { Record::new(at) }.plan().bytes();
            // SAFETY: the slot names a live record of this size, and the slab is borrowed exclusively.
            let id = unsafe { slab.move_record(id, bytes) };
            segment.set_id(pos, id);
            moved += 1;
            moved_bytes += bytes;
        }
    });

    (moved, moved_bytes, (end < PREFIX_END).then_some(end))
}
