//! A cuckoo filter in the format of Redis, the type `MBbloomCF`.

use super::buckets::{Buckets, FREE, Item};
use crate::filters::chunks;
use crate::filters::fields::{Fields, require};
use crate::filters::stored::{Filter, Open};
use crate::filters::tables::{Bounds, Refused, Tables};
use crate::table::{Limit, TooLarge};
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, Rebuilt,
    TypeName, ValueType,
};

const NAME: TypeName = TypeName::new("MBbloomCF");
const VERSION: u16 = 4;

pub(crate) static TYPE: ModuleType = ModuleType::new(NAME, 0..=VERSION, |version, items| {
    Ok(Cuckoo::load(version, items)?.into_value())
})
.unpack(|bytes| Box::new(Cuckoo::unpack(bytes)));

/// The maximum number of tables that the format allows.
const FORMAT_TABLES_MAX: usize = u16::MAX as usize;

/// How far [`Cuckoo::compact`] goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compaction {
    AllTables,
    /// It stops after the first table that keeps an item.
    NewestTables,
}

/// The cost of adding one item.
#[derive(Clone, Copy)]
pub(super) struct AddSteps {
    /// The steps for an item that finds a free slot.
    pub(super) lookup: u64,
    /// The further steps for an item that finds none.
    pub(super) relocation: u64,
}

/// The parameters of a filter, which never change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Shape {
    /// The number of buckets in the first table, a power of two.
    pub(super) buckets: u64,
    /// The number of slots in each bucket.
    pub(super) bucket_size: u16,
    /// The number of items that an insertion may move before the filter grows.
    pub(super) moves_max: u16,
    /// The factor by which each table is larger than the one before: a power of two, or 0 if the filter does not grow.
    pub(super) expansion: u16,
}

impl Shape {
    /// The layout of the table with this index, which exists.
    #[inline]
    fn layout(self, index: usize) -> Buckets {
        Buckets {
            count: self.buckets << (index * self.expansion.trailing_zeros() as usize),
            size: self.bucket_size.into(),
        }
    }

    /// The steps for looking at the two buckets of an item in one table, or for moving one item.
    fn bucket_steps(self) -> u64 {
        1 + u64::from(self.bucket_size) / 8
    }

    /// The number of bytes of the table with this index; `None` if no such table can exist.
    fn table_bytes(self, index: usize) -> Option<u64> {
        let factor = u64::from(self.expansion).checked_pow(u32::try_from(index).ok()?)?;
        let buckets = self.buckets.checked_mul(factor)?;
        let bytes = buckets.checked_mul(self.bucket_size.into())?;
        (bytes > 0).then_some(bytes)
    }

    /// Checks a shape from outside, for a filter with this number of `tables`. Returns the sizes of the tables.
    fn check(self, tables: u64) -> Result<Vec<u64>, Damaged> {
        if !self.buckets.is_power_of_two() {
            return Err(Damaged("the number of buckets is no power of two"));
        }
        if self.expansion.count_ones() > 1 {
            return Err(Damaged("the expansion is no power of two"));
        }
        if !(1..=255).contains(&self.bucket_size) {
            return Err(Damaged("the size of buckets is out of range"));
        }
        let Ok(tables @ 1..=FORMAT_TABLES_MAX) = usize::try_from(tables) else {
            return Err(Damaged("the number of tables is out of range"));
        };
        let sizes: Option<_> = (0..tables).map(|index| self.table_bytes(index)).collect();
        sizes.ok_or(Damaged("a table has the wrong size"))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Cuckoo {
    pub(super) shape: Shape,
    /// The number of items that were added and not deleted.
    pub(super) items: u64,
    /// The number of items that were deleted since the last compaction.
    pub(super) deletes: u64,
    /// There is at least one table.
    tables: Tables,
}

impl Cuckoo {
    pub(super) fn new(shape: Shape, limit: Limit) -> Result<Self, TooLarge> {
        Self::without_tables(shape, 0, 0)
            .with_tables(&[shape.table_bytes(0).ok_or(TooLarge)?], limit)
    }

    fn without_tables(shape: Shape, items: u64, deletes: u64) -> Self {
        let tables = Tables::default();
        Self {
            shape,
            items,
            deletes,
            tables,
        }
    }

    /// Reads all fields of a header. Returns the filter, still without tables, and the number of its tables.
    #[inline]
    fn read(header: &[u8]) -> Result<(Self, u64), Damaged> {
        let mut fields = Fields(header);
        let items = fields.u64()?;
        let buckets = fields.u64()?;
        let deletes = fields.u64()?;
        let tables = fields.u64()?;
        let shape = Shape {
            buckets,
            bucket_size: fields.u16()?,
            moves_max: fields.u16()?,
            expansion: fields.u16()?,
        };
        fields.finish()?;
        Ok((Self::without_tables(shape, items, deletes), tables))
    }

    /// Reads a filter from its RDB items, which have the encoding `version`.
    fn load(version: u16, items: &mut ItemReader) -> Result<Self, Damaged> {
        let tables = items.unsigned()?;
        let buckets = items.unsigned()?;
        let count = items.unsigned()?;
        require(tables <= items.left() as u64, "a table is missing")?;

        // Versions before 4 store neither these parameters nor the number of deletions.
        let mut shape = Shape {
            buckets,
            bucket_size: 2,
            moves_max: 20,
            expansion: 1,
        };
        let mut deletes = 0;
        if version == VERSION {
            deletes = items.unsigned()?;
            shape.bucket_size = items.number()?;
            shape.moves_max = items.number()?;
            shape.expansion = items.number()?;
        }

        let mut filter = Self::without_tables(shape, count, deletes);
        for (index, bytes) in shape.check(tables)?.into_iter().enumerate() {
            let has_buckets = version < VERSION || items.unsigned()? == shape.layout(index).count;
            let table = items.text()?;
            let is_right = has_buckets && table.len() as u64 == bytes;
            require(is_right, "a table has the wrong size")?;
            filter.tables.push(table);
        }
        Ok(filter)
    }

    /// The steps for looking for an item or a free slot in all tables.
    pub(super) fn lookup_steps(&self) -> u64 {
        self.tables.len() as u64 * self.shape.bucket_steps()
    }

    /// The number of slots that may hold `item`, for each table from the newest to the oldest.
    pub(super) fn counts(&self, item: Item) -> impl Iterator<Item = usize> {
        let tables = self.tables.iter().enumerate().rev();
        tables.map(move |(index, table)| self.shape.layout(index).count(table, item))
    }

    /// Stores `item` in the newest table with a free slot for it. If there is none, relocates items in
    /// the newest table, and if that fails too, adds a table.
    pub(super) fn add(&mut self, item: Item, bounds: Bounds) -> Result<(), Refused> {
        let shape = self.shape;
        let newest = self.tables.len() - 1;
        let mut tables = self.tables.iter_mut().enumerate().rev();
        let layout = shape.layout(newest);
        let has_room = tables.any(|(index, table)| shape.layout(index).insert(table, item))
            || layout.displace(&mut self.tables[newest], item, shape.moves_max);

        if !has_room {
            if shape.expansion == 0 {
                return Err(Refused::Full);
            }
            let bounds = Bounds {
                tables: bounds.tables.min(FORMAT_TABLES_MAX),
                ..bounds
            };
            let bytes = shape.table_bytes(newest + 1).ok_or(TooLarge)?;
            let table = self.tables.grow(bytes, bounds)?;
            shape.layout(newest + 1).insert(table, item);
        }

        self.items = self.items.wrapping_add(1);
        Ok(())
    }

    /// Removes one copy of `item`. Returns false if there is none. After many removals it compacts the filter.
    pub(super) fn remove(&mut self, item: Item) -> bool {
        let mut tables = self.tables.iter_mut().enumerate().rev();
        if !tables.any(|(index, table)| self.shape.layout(index).remove(table, item)) {
            return false;
        }
        self.items = self.items.wrapping_sub(1);
        self.deletes = self.deletes.wrapping_add(1);
        if self.tables.len() > 1 && self.deletes as f64 > self.items as f64 * 0.1 {
            self.compact(Compaction::NewestTables);
        }
        true
    }

    /// Moves items from newer tables into free slots of older ones, and removes the newest tables if they become
    /// empty. Returns whether anything has changed.
    pub(super) fn compact(&mut self, compaction: Compaction) -> bool {
        let mut has_changed = std::mem::take(&mut self.deletes) > 0;
        for index in (1..self.tables.len()).rev() {
            let (moved, kept) = self.move_to_older(index);
            has_changed |= moved > 0;
            if kept == 0 && index + 1 == self.tables.len() {
                self.tables.pop();
                has_changed = true;
            } else if compaction == Compaction::NewestTables {
                break;
            }
        }
        has_changed
    }

    /// Moves each item of the table `index` to the oldest table that has room for it. Returns how many items have
    /// moved, and how many have stayed.
    fn move_to_older(&mut self, index: usize) -> (usize, usize) {
        let (older, newer) = self.tables.split_at_mut(index);
        let shape = self.shape;
        let mut moved = 0;
        let mut kept = 0;

        for (hash, bucket) in (0..).zip(newer[0].chunks_exact_mut(shape.bucket_size.into())) {
            for slot in bucket.iter_mut().filter(|slot| **slot != FREE) {
                // No older table has more buckets, so the index of this bucket has all bits of the hash that it needs.
                let item = Item {
                    fingerprint: *slot,
                    hash,
                };
                let mut tables = older.iter_mut().enumerate();
                if tables.any(|(index, table)| shape.layout(index).insert(table, item)) {
                    *slot = FREE;
                    moved += 1;
                } else {
                    kept += 1;
                }
            }
        }
        (moved, kept)
    }
}

#[inline]
fn read_packed(header: &[u8]) -> Cuckoo {
    Cuckoo::read(header).expect("a packed header is valid").0
}

/// The number of slots that may hold `item` in a packed filter.
pub(super) fn packed_count(bytes: &[u8], item: Item) -> usize {
    let (header, table) = bytes.split_at(Cuckoo::PACKED_HEADER_BYTES);
    read_packed(header).shape.layout(0).count(table, item)
}

impl Open<'_, Cuckoo> {
    pub(super) fn table_count(&mut self) -> usize {
        match self {
            Self::Packed(_) => 1,
            _ => self.whole().tables.len(),
        }
    }

    pub(super) fn add_steps(&mut self) -> AddSteps {
        let shape = match self {
            Self::Packed(bytes) => read_packed(&bytes[..Cuckoo::PACKED_HEADER_BYTES]).shape,
            _ => self.whole().shape,
        };
        AddSteps {
            lookup: self.table_count() as u64 * shape.bucket_steps(),
            // The moves that have found no place are taken back.
            relocation: 2 * u64::from(shape.moves_max) * shape.bucket_steps(),
        }
    }

    pub(super) fn contains(&mut self, item: Item) -> bool {
        match self {
            Self::Packed(bytes) => packed_count(bytes, item) > 0,
            _ => self.whole().counts(item).any(|count| count > 0),
        }
    }

    /// Like [`Cuckoo::add`]. A packed filter is changed in place until it must grow.
    pub(super) fn add(&mut self, item: Item, bounds: Bounds) -> Result<(), Refused> {
        if let Self::Packed(bytes) = self {
            let (header, table) = bytes.split_at_mut(Cuckoo::PACKED_HEADER_BYTES);
            let old = read_packed(header);
            let layout = old.shape.layout(0);
            if layout.insert(table, item) || layout.displace(table, item, old.shape.moves_max) {
                write_counters(header, old.items.wrapping_add(1), old.deletes);
                return Ok(());
            }
        }
        self.whole().add(item, bounds)
    }

    /// Like [`Cuckoo::remove`]. A packed filter is changed in place.
    pub(super) fn remove(&mut self, item: Item) -> bool {
        let Self::Packed(bytes) = self else {
            return self.whole().remove(item);
        };
        let (header, table) = bytes.split_at_mut(Cuckoo::PACKED_HEADER_BYTES);
        let old = read_packed(header);
        let is_found = old.shape.layout(0).remove(table, item);
        if is_found {
            let items = old.items.wrapping_sub(1);
            let deletes = old.deletes.wrapping_add(1);
            write_counters(header, items, deletes);
        }
        is_found
    }
}

/// Changes the two counters in a header.
fn write_counters(header: &mut [u8], items: u64, deletes: u64) {
    header[..8].copy_from_slice(&items.to_le_bytes());
    header[16..24].copy_from_slice(&deletes.to_le_bytes());
}

impl Filter for Cuckoo {
    const TYPE: &'static ModuleType = &TYPE;
    const LOADCHUNK: &'static [u8] = b"CF.LOADCHUNK";
    const PACKED_HEADER_BYTES: usize = 38;

    fn header(&self) -> Vec<u8> {
        let shape = self.shape;
        let mut header = Vec::with_capacity(Self::PACKED_HEADER_BYTES);
        let tables = self.tables.len() as u64;
        for number in [self.items, shape.buckets, self.deletes, tables] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        for number in [shape.bucket_size, shape.moves_max, shape.expansion] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        header
    }

    fn from_header(header: &[u8]) -> Result<(Self, Vec<u64>), Damaged> {
        let (filter, tables) = Self::read(header)?;
        let sizes = filter.shape.check(tables)?;
        Ok((filter, sizes))
    }

    fn tables(&self) -> &Tables {
        &self.tables
    }

    fn tables_mut(&mut self) -> &mut Tables {
        &mut self.tables
    }
}

impl ValueType for Cuckoo {
    fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.tables.memory()
    }

    fn free_effort(&self) -> usize {
        self.tables.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        self.tables.drain(budget);
    }

    fn check(&self) {
        let sizes = self.tables.iter().map(|table| table.len() as u64).collect();
        assert_eq!(self.shape.check(self.tables.len() as u64), Ok(sizes));
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.tables.defragment(mover);
    }
}

impl ModuleValue for Cuckoo {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, VERSION) }
    }

    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        let shape = self.shape;
        let tables = self.tables.len() as u64;
        if from == Position::START {
            for number in [tables, shape.buckets, self.items, self.deletes] {
                out.unsigned(number);
            }
            for number in [shape.bucket_size, shape.moves_max, shape.expansion] {
                out.unsigned(number.into());
            }
        }
        let before = |index, out: &mut dyn ItemWriter| out.unsigned(shape.layout(index).count);
        self.tables.save(from, out, &before, &|_, _| {})
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn commands(&self, key: &[u8], from: Position, out: &mut dyn FnMut(&[&[u8]])) -> Rebuilt {
        chunks::rebuild(self, key, from, out)
    }
}
