//! The count-min sketch: it estimates how often each item was counted, and never estimates too low.
//!
//! Source: Cormode and Muthukrishnan, "An Improved Data Stream Summary: The Count-Min Sketch and its Applications",
//! 2005.

mod commands;

pub(crate) use commands::SPECS;

use crate::counters::grid::Grid;
use crate::table::{Limit, TooLarge};
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
    ValueType,
};

const NAME: TypeName = TypeName::new("CMSk-TYPE");

pub(crate) static TYPE: ModuleType =
    ModuleType::new(NAME, 0..=0, |_, items| Ok(Box::new(CountMin::load(items)?)));

#[derive(Clone, Debug, PartialEq, Eq)]
struct CountMin {
    /// Each cell is a little-endian `u32` that stops at its maximum.
    counters: Grid<4>,
    /// The sum of all increments. It wraps around, as in Redis.
    total: u64,
}

impl CountMin {
    fn new(width: u64, depth: u64, limit: Limit) -> Result<Self, TooLarge> {
        let counters = Grid::new(width, depth, limit)?;
        Ok(Self { counters, total: 0 })
    }

    fn load(items: &mut ItemReader) -> Result<Self, Damaged> {
        let width = items.number()?;
        let depth = items.number()?;
        let total = items.unsigned()?;
        let counters = Grid::load(width, depth, items.text()?)?;
        Ok(Self { counters, total })
    }

    fn shape(&self) -> (u64, u64) {
        (self.counters.width(), self.counters.depth())
    }

    /// Counts `item` `increment` times, and returns its new estimate.
    fn add(&mut self, item: &[u8], increment: u64) -> u32 {
        self.total = self.total.wrapping_add(increment);
        let increment = u32::try_from(increment).unwrap_or(u32::MAX);
        let indexes = self.counters.indexes(item);
        let cells = self.counters.cells_mut();
        indexes.fold(u32::MAX, |least, index| {
            let count = u32::from_le_bytes(cells[index]).saturating_add(increment);
            cells[index] = count.to_le_bytes();
            least.min(count)
        })
    }

    /// Estimates how often `item` was counted.
    fn estimate(&self, item: &[u8]) -> u32 {
        let cells = self.counters.cells();
        let indexes = self.counters.indexes(item);
        indexes.fold(u32::MAX, |least, index| {
            least.min(u32::from_le_bytes(cells[index]))
        })
    }
}

/// A weighted sum of sketches of one shape, for CMS.MERGE. Its counters may be out of range until the last is added.
#[derive(Debug)]
struct Sum {
    counters: Box<[i64]>,
    total: i64,
    has_overflowed: bool,
}

impl Sum {
    /// An empty sum for sketches of `cells` counters.
    fn new(cells: u64) -> Result<Self, TooLarge> {
        Ok(Self {
            counters: Limit::NONE.zeroed(cells)?,
            total: 0,
            has_overflowed: false,
        })
    }

    fn add(&mut self, sketch: &CountMin, weight: i64) {
        let mut add = |sum: &mut i64, count: i64| {
            let new = count
                .checked_mul(weight)
                .and_then(|weighted| sum.checked_add(weighted));
            self.has_overflowed |= new.is_none();
            *sum = new.unwrap_or(0);
        };
        add(&mut self.total, sketch.total.cast_signed());
        for (sum, cell) in self.counters.iter_mut().zip(sketch.counters.cells()) {
            add(sum, u32::from_le_bytes(*cell).into());
        }
    }

    /// Replaces the counters of `sketch` by the sum, and returns whether that has changed it. Returns `None`, and
    /// changes nothing, if a number of the sum is out of range.
    fn write_to(&self, sketch: &mut CountMin) -> Option<bool> {
        let total = u64::try_from(self.total).ok()?;
        if self.has_overflowed || self.counters.iter().any(|sum| u32::try_from(*sum).is_err()) {
            return None;
        }
        let mut has_changed = std::mem::replace(&mut sketch.total, total) != total;
        for (cell, sum) in sketch.counters.cells_mut().iter_mut().zip(&self.counters) {
            let [low @ .., _, _, _, _] = sum.to_le_bytes();
            has_changed |= std::mem::replace(cell, low) != low;
        }
        Some(has_changed)
    }
}

impl ValueType for CountMin {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + heap_bytes(self.counters.bytes().len())
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.counters.defragment(mover);
    }
}

impl ModuleValue for CountMin {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 0) }
    }

    /// The second number of a position is the next byte of the table.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if from == Position::START {
            out.unsigned(self.counters.width());
            out.unsigned(self.counters.depth());
            out.unsigned(self.total);
        }
        let next = out.text_from(self.counters.bytes(), from.1)?;
        Some(Position(0, next))
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::value_type::ModuleItem::{Text, Unsigned};
    use dovetail_seam::value_type::collect_items;

    fn load(width: u64, depth: u64, table: &[u8]) -> Result<CountMin, Damaged> {
        let items = vec![
            Unsigned(width),
            Unsigned(depth),
            Unsigned(0),
            Text(table.to_vec()),
        ];
        CountMin::load(&mut ItemReader::new(items))
    }

    #[test]
    fn the_saved_form_is_that_of_redis() {
        let mut sketch = CountMin::new(3, 2, Limit::NONE).unwrap();
        sketch.add(b"a", 5);
        sketch.add(b"hello world", 258);
        let table = [0_u32, 5, 258, 258, 0, 5].map(u32::to_le_bytes).concat();
        let expected = [Unsigned(3), Unsigned(2), Unsigned(263), Text(table)];
        assert_eq!(collect_items(&sketch, true).0, expected);
    }

    #[test]
    fn a_large_sketch_is_saved_in_parts_and_loaded_unchanged() {
        let mut sketch = CountMin::new(50_000, 3, Limit::NONE).unwrap();
        sketch.add(b"a", 7);
        let (items, parts) = collect_items(&sketch, true);
        assert_eq!(parts, 3);
        assert_eq!(CountMin::load(&mut ItemReader::new(items)), Ok(sketch));
    }

    #[test]
    fn a_table_that_does_not_fit_its_width_and_depth_is_refused() {
        assert!(load(2, 1, &[0; 8]).is_ok());
        for (width, depth, len) in [(2, 1, 7), (2, 1, 12), (0, 1, 0), (1, 0, 0)] {
            assert!(load(width, depth, &vec![0; len]).is_err());
        }
    }
}
