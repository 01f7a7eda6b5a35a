//! Finds the ranges of scores that cover an area on the globe.
//!
//! Shape: a rectangle of geohash cells is covered by a few blocks. The cells of a block have consecutive scores, so
//! one range query on the sorted set finds them. The blocks also contain cells outside of the rectangle; these are
//! filtered out by their column and row.

use super::shape::Bounds;
use super::{
    CELLS, LATITUDE_MAX, LONGITUDE_MAX, bits_of, cell, columns_and_rows, interleave, score_of_bits,
};
use std::ops::RangeInclusive;

/// How many blocks (ranges of scores) may cover a rectangle. More blocks fit more closely, but each costs a range
/// query.
const BLOCKS_MAX: usize = 16;
/// The number of bits in the number of a geohash cell: 27 for the column, and 27 for the row.
const BITS: u32 = 54;

/// A rectangle of cells. It covers the part of an area that lies on one side of the date line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::geo) struct Area {
    west: u32,
    east: u32,
    south: u32,
    north: u32,
}

impl Area {
    /// The rectangles that cover `bounds`: one, or two if the bounds cross the date line.
    pub(super) fn all_within(bounds: Bounds) -> impl Iterator<Item = Self> {
        // Widen the area by one cell on each side, because rounding may put a point into the neighbouring cell.
        let row = |latitude: f64| cell(latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX), LATITUDE_MAX);
        let south = row(bounds.south);
        let north = row(bounds.north);
        let area = |west: f64, east: f64| Self {
            west: cell(west, LONGITUDE_MAX).saturating_sub(1),
            east: (cell(east, LONGITUDE_MAX) + 1).min(CELLS),
            south: south.saturating_sub(1),
            north: (north + 1).min(CELLS),
        };

        let west = bounds.west;
        let east = bounds.east;
        let min = -LONGITUDE_MAX;
        let max = LONGITUDE_MAX;
        let full_circle = 2.0 * LONGITUDE_MAX;
        let whole = area(min, max);
        let across_date_line = |west, east| match (area(west, max), area(min, east)) {
            // The parts on both sides of the date line overlap, so use one rectangle around the whole globe.
            (left, right) if left.west <= right.east => [Some(whole), None],
            (left, right) => [Some(left), Some(right)],
        };

        let areas = if east - west >= full_circle {
            [Some(whole), None]
        } else if west <= min {
            across_date_line((west + full_circle).min(max), east.max(min))
        } else if east >= max {
            across_date_line(west.min(max), (east - full_circle).max(min))
        } else {
            [Some(area(west, east)), None]
        };
        areas.into_iter().flatten()
    }

    pub(super) fn cells(self) -> u64 {
        u64::from(self.east - self.west + 1) * u64::from(self.north - self.south + 1)
    }

    /// Whether the cell of a score is in the rectangle.
    #[inline]
    pub(in crate::geo) fn has(self, score: f64) -> bool {
        let (column, row) = columns_and_rows(bits_of(score));
        (self.west..=self.east).contains(&column) && (self.south..=self.north).contains(&row)
    }

    /// The range of all scores that a valid position can have.
    pub(in crate::geo) fn all_scores() -> RangeInclusive<f64> {
        0.0..=score_of_bits(interleave(CELLS, CELLS))
    }

    /// Ranges of scores that cover all cells of the rectangle, and some cells outside of it. They are in ascending
    /// order and do not overlap.
    pub(in crate::geo) fn score_ranges(self) -> impl Iterator<Item = RangeInclusive<f64>> {
        let mut blocks = [0; BLOCKS_MAX];
        let (count, bits) = self.blocks(&mut blocks);
        let blocks = &mut blocks[..count];
        blocks.sort();
        let mut ranges = [(0, 0); BLOCKS_MAX];
        let mut len = 0;
        for &block in &*blocks {
            if len > 0 && ranges[len - 1].1 == block {
                ranges[len - 1].1 = block + 1;
            } else {
                ranges[len] = (block, block + 1);
                len += 1;
            }
        }
        ranges.into_iter().take(len).map(move |(first, end)| {
            score_of_bits(first << bits)..=score_of_bits((end << bits) - 1)
        })
    }

    /// Fills `blocks` with the blocks of cells that cover the rectangle. Returns their count, and the shift that
    /// turns a block number into the number of its first cell.
    fn blocks(self, blocks: &mut [u64; BLOCKS_MAX]) -> (usize, u32) {
        // Start with the smallest block size that could cover the rectangle with at most `BLOCKS_MAX` blocks.
        let mut bits = self.cells().ilog2().saturating_sub(BLOCKS_MAX.ilog2());
        loop {
            debug_assert!(bits <= BITS, "one block has all cells");
            // Split `bits` between column and row. The row gets the odd bit, because it has the lowest bit of a cell
            // number.
            let wide = bits / 2;
            let high = bits.div_ceil(2);
            let columns = self.west >> wide..=self.east >> wide;
            let rows = self.south >> high..=self.north >> high;
            let count = (columns.end() - columns.start() + 1) * (rows.end() - rows.start() + 1);
            if count as usize > BLOCKS_MAX {
                bits += 1;
                continue;
            }

            let mut len = 0;
            for column in columns {
                for row in rows.clone() {
                    blocks[len] = interleave(column << wide, row << high) >> bits;
                    len += 1;
                }
            }
            return (len, bits);
        }
    }
}
