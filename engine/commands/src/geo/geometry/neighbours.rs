//! The order of search results without ASC or DESC: the center's geohash cell first, then its eight neighbours.
//!
//! Redis does not document this order, but tests of clients rely on it, and it decides what `COUNT n ANY` returns.

use super::shape::Bounds;
use super::{
    Area, CELLS, EARTH_RADIUS_METERS, LATITUDE_MAX, LONGITUDE_MAX, Point, bits_of, cell,
    interleave, score_of_bits,
};
use std::ops::RangeInclusive;

/// The steps east and north from the center's cell to each cell, in the order of the results.
const STEPS: [(i32, i32); 9] = [
    (0, 0),
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];
/// The precision of a score: the number of bits in its column, and in its row.
const PRECISION_MAX: u32 = CELLS.ilog2();
/// Half the width of the map, in meters.
const HALF_MAP_METERS: f64 = 20_037_726.37;

/// Nine geohash cells around the center of a search, each large enough for its radius.
#[derive(Clone, Copy, Debug)]
pub(in crate::geo) struct Neighbours {
    /// The numbers of the cells, in the order of the results.
    cells: [u64; 9],
    /// The shift that turns the number of a cell into its first score.
    shift: u32,
}

impl Neighbours {
    /// The cells for an area that reaches `east` and `north` meters from `center`, and `radius` meters at most.
    pub(super) fn around(center: Point, east: f64, north: f64, radius: f64) -> Self {
        let mut precision = precision_for(radius, center.latitude);
        if precision > 1 && !covers(center, precision, rough_bounds(center, east, north)) {
            precision -= 1;
        }

        // The grid wraps around at its edges.
        let last = (1 << precision) - 1;
        let (column, row) = place_of(center, precision);
        let cells = STEPS.map(|(east, north)| {
            interleave(
                column.wrapping_add_signed(east) & last,
                row.wrapping_add_signed(north) & last,
            )
        });
        let shift = 2 * (PRECISION_MAX - precision);
        Self { cells, shift }
    }

    /// Members with a lower rank come first. Those outside of the nine cells, which Redis misses, come last.
    pub(in crate::geo) fn rank(&self, score: f64) -> usize {
        let number = bits_of(score) >> self.shift;
        let position = self.cells.iter().position(|cell| *cell == number);
        position.unwrap_or(self.cells.len())
    }

    /// The ranges of scores that cover `areas`, cut at the borders of the cells, in the order of the results.
    pub(in crate::geo) fn score_ranges(&self, areas: &[Area]) -> Vec<RangeInclusive<f64>> {
        let covered = areas.iter().flat_map(|area| area.score_ranges());
        let covered: Vec<_> = covered
            .map(|scores| bits_of(*scores.start())..bits_of(*scores.end()) + 1)
            .collect();

        let mut cuts = Vec::with_capacity(2 * (covered.len() + self.cells.len()));
        for range in &covered {
            cuts.extend([range.start, range.end]);
        }
        for cell in self.cells {
            cuts.extend([cell << self.shift, (cell + 1) << self.shift]);
        }
        cuts.sort();
        cuts.dedup();

        let mut ranges: Vec<_> = cuts
            .windows(2)
            .filter(|piece| covered.iter().any(|range| range.contains(&piece[0])))
            .map(|piece| score_of_bits(piece[0])..=score_of_bits(piece[1] - 1))
            .collect();
        ranges.sort_by_key(|scores| self.rank(*scores.start()));
        ranges
    }
}

/// The precision at which a cell is about as large as a circle of `radius` meters.
fn precision_for(radius: f64, latitude: f64) -> u32 {
    if radius == 0.0 {
        return PRECISION_MAX;
    }
    let doublings = (HALF_MAP_METERS / radius).log2().ceil();
    // Cells get narrower towards the poles, so they must be larger there.
    let coarser = match latitude.abs() {
        degrees if degrees > 80.0 => 3.0,
        degrees if degrees > 66.0 => 2.0,
        _ => 1.0,
    };
    let mut precisions = (1..=PRECISION_MAX).rev();
    let fitting = precisions.find(|precision| f64::from(*precision) <= doublings - coarser);
    fitting.unwrap_or(1)
}

/// The column and the row of the cell that contains `point`.
fn place_of(point: Point, precision: u32) -> (u32, u32) {
    let shift = PRECISION_MAX - precision;
    // The center of a polygon may be beyond the highest latitude.
    let latitude = point.latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX);
    (
        cell(point.longitude, LONGITUDE_MAX) >> shift,
        cell(latitude, LATITUDE_MAX) >> shift,
    )
}

/// The bounding box by which Redis chooses the precision. It is wrong near the poles, so it is only good for that.
fn rough_bounds(center: Point, east: f64, north: f64) -> Bounds {
    let up = (north / EARTH_RADIUS_METERS).to_degrees();
    let narrowest = (center.latitude.abs() + up).to_radians().cos();
    let across = (east / EARTH_RADIUS_METERS / narrowest).to_degrees();
    Bounds {
        west: center.longitude - across,
        east: center.longitude + across,
        south: center.latitude - up,
        north: center.latitude + up,
    }
}

/// Whether the neighbours of the center's cell reach all four edges of `bounds`.
fn covers(center: Point, precision: u32, bounds: Bounds) -> bool {
    let count = 1_u32 << precision;
    let reaches = |cell: u32, max: f64, low: f64, high: f64| {
        let edge = |cell: u32| f64::from(cell) / f64::from(count) * (2.0 * max) - max;
        let before = (cell + count - 1) % count;
        let after = (cell + 1) % count;
        edge(before) <= low && edge(after + 1) >= high
    };
    let (column, row) = place_of(center, precision);
    reaches(column, LONGITUDE_MAX, bounds.west, bounds.east)
        && reaches(row, LATITUDE_MAX, bounds.south, bounds.north)
}
