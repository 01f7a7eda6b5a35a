//! The RDB encoding of a top-k sketch, which is that of Redis.
//!
//! Items: k, width, depth, decay, the cells as one string, the heap as one string of records, and then the k items,
//! each with a zero byte at its end. A record consists of six little-endian `u32`: the fingerprint, the length of the
//! item, two unused ones, the count, and another unused one. Dovetail stores [`Decay::draws`] in the last `u32` of the
//! first record, which Redis ignores.

use super::{Decay, Grid, Slot, Tally, TopK, fingerprint_of};
use dovetail_memory::heap_bytes;
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
};

const NAME: TypeName = TypeName::new("TopK-TYPE");

pub(crate) static TYPE: ModuleType =
    ModuleType::new(NAME, 0..=0, |_, items| Ok(Box::new(TopK::load(items)?)));

const RECORD_BYTES: usize = 24;
/// The maximum number of records in one part of a save.
const RECORDS_PER_PART: usize = 8192;
/// An item longer than this is saved in parts of this length.
const ITEM_PART_BYTES: usize = 256 << 10;

/// The first number of a [`Position`] in the cells. The second number is the next byte.
const CELLS: usize = 0;
/// The first number of a [`Position`] in the records. The second number is the next record.
const RECORDS: usize = 1;
/// The first number of a [`Position`] in the first item; each further item adds 1. The second number is the next byte.
const ITEMS: usize = 2;

/// The field of a record that has the item's fingerprint.
const FINGERPRINT: usize = 0;
/// The field of a record that has the item's count.
const COUNT: usize = 4;
/// The field of the first record that has the number of random draws so far.
const DRAWS: usize = 5;

/// Reads field number `index` of a record of the heap.
fn field(record: &[u8; RECORD_BYTES], index: usize) -> u32 {
    u32::from_le_bytes(record.as_chunks().0[index])
}

impl TopK {
    /// Reads a sketch from its RDB items: the parameters, the cells, the heap, and the heap's items.
    pub(super) fn load(items: &mut ItemReader) -> Result<Self, Damaged> {
        let k: u32 = items.number()?;
        let width = items.number()?;
        let depth = items.number()?;
        let base = items.double()?;
        if !(base > 0.0 && base <= 1.0) {
            return Err(Damaged("the decay is out of range"));
        }

        let cells = Grid::load(width, depth, items.text()?)?;
        let records = items.text()?;
        let (records, rest) = records.as_chunks::<RECORD_BYTES>();
        if k == 0 || records.len() != k as usize || !rest.is_empty() {
            return Err(Damaged("the heap has the wrong size"));
        }

        let mut heap = Vec::with_capacity(records.len());
        let mut item_bytes = 0;
        for record in records {
            let fingerprint = field(record, FINGERPRINT);
            let count = field(record, COUNT);
            let mut item = items.text()?;
            if item.pop() != Some(0) {
                return Err(Damaged("an item does not end with a zero byte"));
            }
            item_bytes += heap_bytes(item.len());
            // Only the fingerprint tells the empty item from an unused slot.
            let is_used = !item.is_empty() || fingerprint == fingerprint_of(b"");
            heap.push(Slot {
                tally: Tally { fingerprint, count },
                item: is_used.then(|| item.into()),
            });
        }

        // The first record also carries how many random numbers the decay has drawn.
        let draws = field(&records[0], DRAWS);
        Ok(Self {
            cells,
            decay: Decay { base, draws },
            heap,
            item_bytes,
        })
    }

    /// Writes some records, beginning with the one at `from`. Returns the index of the next one, if any is left.
    fn save_records(&self, from: usize, out: &mut dyn ItemWriter) -> Option<usize> {
        let end = self.heap.len().min(from + RECORDS_PER_PART);
        let mut part = Vec::with_capacity((end - from) * RECORD_BYTES);
        for (index, slot) in (from..).zip(&self.heap[from..end]) {
            let len = u32::try_from(slot.item().len()).unwrap_or(u32::MAX);
            let draws = if index == 0 { self.decay.draws } else { 0 };
            let fields = [slot.tally.fingerprint, len, 0, 0, slot.tally.count, draws];
            part.extend_from_slice(fields.map(u32::to_le_bytes).as_flattened());
        }
        if self.heap.len() <= RECORDS_PER_PART {
            out.text(&part);
            return None;
        }
        if from == 0 {
            out.begin_text(self.heap.len() * RECORD_BYTES);
        }
        out.text_part(&part);
        (end < self.heap.len()).then_some(end)
    }
}

/// Writes `item` and a zero byte, or the part that begins at byte `from`. Returns the next byte, if any is left.
fn save_item(item: &[u8], from: usize, out: &mut dyn ItemWriter) -> Option<usize> {
    if from == 0 {
        out.begin_text(item.len() + 1);
    }
    let end = item.len().min(from + ITEM_PART_BYTES);
    out.text_part(&item[from..end]);
    if end < item.len() {
        return Some(end);
    }
    out.text_part(&[0]);
    None
}

impl ModuleValue for TopK {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 0) }
    }

    /// A position has the section (the cells, the records, or one of the items) and an offset in it.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if from == Position::START {
            out.unsigned(self.heap.len() as u64);
            out.unsigned(self.cells.width());
            out.unsigned(self.cells.depth());
            out.double(self.decay.base);
        }

        let mut position = from;
        loop {
            let Position(section, offset) = position;
            let next = match section {
                CELLS => out.text_from(self.cells.bytes(), offset),
                RECORDS => self.save_records(offset, out),
                _ => save_item(self.heap[section - ITEMS].item(), offset, out),
            };
            position = next.map_or(Position(section + 1, 0), |next| Position(section, next));

            if position.0 == ITEMS + self.heap.len() {
                return None;
            }
            if out.is_full() {
                return Some(position);
            }
        }
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}
