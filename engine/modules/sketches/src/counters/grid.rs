//! The table of count-min and top-k sketches: rows of cells, in which each item hashes to one cell of every row.

use crate::table::{Limit, TooLarge};
use dovetail_base::murmur::murmur32;
use dovetail_memory::Mover;
use dovetail_seam::value_type::Damaged;

/// A table of cells of `CELL` bytes. Its bytes are those that a snapshot stores: row after row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grid<const CELL: usize> {
    width: u32,
    depth: u32,
    bytes: Box<[u8]>,
}

impl<const CELL: usize> Grid<CELL> {
    /// Allocates `depth` rows of `width` cells, all zero. Both numbers must be above 0.
    pub(crate) fn new(width: u64, depth: u64, limit: Limit) -> Result<Self, TooLarge> {
        let (Ok(width), Ok(depth)) = (width.try_into(), depth.try_into()) else {
            return Err(TooLarge);
        };
        let bytes = limit.zeroed(Self::size(width, depth))?;
        Ok(Self {
            width,
            depth,
            bytes,
        })
    }

    pub(crate) fn load(width: u32, depth: u32, bytes: Vec<u8>) -> Result<Self, Damaged> {
        if bytes.is_empty() || bytes.len() as u64 != Self::size(width, depth) {
            return Err(Damaged("a table has the wrong size"));
        }
        Ok(Self {
            width,
            depth,
            bytes: bytes.into(),
        })
    }

    fn size(width: u32, depth: u32) -> u64 {
        (u64::from(width) * u64::from(depth)).saturating_mul(CELL as u64)
    }

    /// The steps for hashing `item` and visiting its cell in each row.
    pub(crate) fn item_steps(&self, item: &[u8]) -> u64 {
        self.depth() * (1 + item.len() as u64 / 32)
    }

    /// The number of cells in a row.
    pub(crate) fn width(&self) -> u64 {
        self.width.into()
    }

    /// The number of rows.
    pub(crate) fn depth(&self) -> u64 {
        self.depth.into()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn cells(&self) -> &[[u8; CELL]] {
        self.bytes.as_chunks().0
    }

    pub(crate) fn cells_mut(&mut self) -> &mut [[u8; CELL]] {
        self.bytes.as_chunks_mut().0
    }

    /// The indexes of the cells of `item`, one for each row.
    pub(crate) fn indexes<'i>(
        &self,
        item: &'i [u8],
    ) -> impl Iterator<Item = usize> + use<'i, CELL> {
        let width = self.width;
        (0..self.depth)
            .map(move |row| row as usize * width as usize + (murmur32(item, row) % width) as usize)
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.bytes);
    }
}
