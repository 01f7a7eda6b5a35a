//! Builds a [`PackedTable`] in bulk and in steps, from fields in any order.

use super::block::{Block, Element, PackedString};
use super::{PackedTable, Shape, tag};
use crate::chunked_vec::heap_bytes;
use crate::hash::low_u32;
use crate::partitions::{DuplicateElement, Partitions};

const HASH_BYTES: usize = size_of::<u32>();
const RECENT_HASHES: usize = 256;

/// Builds the same table as insertions would, several times as fast. Push all fields, then advance until it is done.
#[derive(Debug)]
pub struct PackedTableBuilder {
    table: PackedTable,
    /// For each element, the low bits of its hash, and then the bytes that it will have in its block.
    partitions: Partitions<u8>,
    /// A direct-mapped cache of the hashes of the last fields.
    recent: [u64; RECENT_HASHES],
    has_repeated_hash: bool,
}

impl PackedTableBuilder {
    /// A builder for about `announced` fields. That number may be false.
    pub fn new(shape: Shape, announced: usize) -> Self {
        Self {
            table: PackedTable::new(shape),
            partitions: Partitions::new(announced),
            recent: [0; RECENT_HASHES],
            has_repeated_hash: false,
        }
    }

    /// Heap bytes for the fields so far.
    pub const fn memory(&self) -> usize {
        self.table.memory() + self.partitions.bytes()
    }

    /// Whether a field was almost certainly pushed twice. Advance then, to get the error: a few fields that repeat would
    /// crowd into a few partitions, and take many times the memory of their input.
    pub const fn has_repeated_hash(&self) -> bool {
        self.has_repeated_hash
    }

    /// Adds a field. A set ignores the value.
    pub fn push(&mut self, hash: u64, field: &[u8], value: &[u8]) {
        let recent = &mut self.recent[low_u32(hash) as usize % RECENT_HASHES];
        self.has_repeated_hash |= std::mem::replace(recent, hash) == hash;

        let PackedTable { longs, shape, .. } = &mut self.table;
        let field = PackedString::new(field, longs);
        let value = (*shape == Shape::Pairs).then(|| PackedString::new(value, longs));
        let size = field.size() + value.map_or(0, PackedString::size);

        let partition = self.partitions.add(low_u32(hash), HASH_BYTES + 1 + size);
        partition.extend_from_slice(&low_u32(hash).to_le_bytes());
        partition.push(tag(hash));

        let start = partition.len();
        partition.resize(start + size, 0);
        let rest = field.write(&mut partition[start..]);
        if let Some(value) = value {
            value.write(rest);
        }
    }

    /// Does one step of the work. The last one returns the table.
    ///
    /// # Errors
    /// When a field was pushed twice.
    pub fn advance(&mut self) -> Result<Option<PackedTable>, DuplicateElement> {
        let shape = self.table.shape;
        let PackedTable {
            table,
            longs,
            block_bytes,
            ..
        } = &mut self.table;
        let Some(partition) = self.partitions.take_next(table) else {
            return Ok(None);
        };

        let mut rest = partition.as_slice();
        let elements = std::iter::from_fn(|| {
            let (hash, after) = rest.split_first_chunk::<HASH_BYTES>()?;
            let element;
            (element, rest) = after.split_at(Element::at(after, 0, shape).end());
            Some((u32::from_le_bytes(*hash), element))
        });
        let field_of = |element| Element::at(element, 0, shape).field.bytes(element, longs);
        let is_same = |_, one, other| field_of(one) == field_of(other);

        self.partitions
            .fill_buckets(table, elements, is_same, |group| {
                let size = group.iter().map(|(_, element)| element.len()).sum();
                let mut bytes = Vec::with_capacity(size);
                for (_, element) in group {
                    bytes.extend_from_slice(element);
                }
                *block_bytes += heap_bytes(size);
                Block::new(bytes)
            })?;

        let is_done = self.partitions.are_taken();
        Ok(is_done.then(|| std::mem::replace(&mut self.table, PackedTable::new(shape))))
    }
}
