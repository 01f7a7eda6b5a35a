//! Geometry for the GEO commands: converts between positions and scores, and computes distances.
//!
//! A score is the number of a cell in a grid of 2^26 columns (longitude) and 2^26 rows (latitude). The bits of
//! column and row alternate, so cells near each other mostly have scores near each other. Not here: whether a point
//! lies in an area (`shape`), and which scores cover an area (`cover`).

mod cover;
mod neighbours;
mod shape;
#[cfg(test)]
mod tests;

pub(super) use cover::Area;
pub(super) use shape::Shape;

use dovetail_base::geo::{EARTH_RADIUS_METERS, LATITUDE_MAX, LONGITUDE_MAX, haversine, meters};

/// The latitude of a pole.
const POLE: f64 = 90.0;
/// The number of columns, and of rows, in the geohash grid. The upper limit, such as longitude 180, gets one extra
/// column.
const CELLS: u32 = 1 << 26;
const CELLS_F64: f64 = CELLS as f64;
const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// A position on the globe: longitude and latitude in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    /// Whether the longitude and the latitude are within the limits that GEOADD accepts.
    pub(super) fn is_on_map(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// Encodes this position as the score of a sorted set.
    pub(super) fn score(self) -> f64 {
        debug_assert!(self.is_on_map(), "{self:?} has no score");
        let column = cell(self.longitude, LONGITUDE_MAX);
        let bits = interleave(column, cell(self.latitude, LATITUDE_MAX));
        score_of_bits(bits)
    }

    /// The middle of the cell with this score.
    #[inline]
    pub(super) fn of_score(score: f64) -> Self {
        let (column, row) = columns_and_rows(bits_of(score));
        Self {
            longitude: middle(column, LONGITUDE_MAX),
            latitude: middle(row, LATITUDE_MAX),
        }
    }

    /// The standard Geohash string, as GEOHASH returns it. Unlike a score, it covers latitudes up to the poles. As
    /// in Redis, the bits fill only ten characters, and the eleventh is always 0.
    pub(super) fn geohash(self) -> [u8; 11] {
        let column = cell(self.longitude, LONGITUDE_MAX);
        let bits = interleave(column, cell(self.latitude, POLE));
        let mut text = [b'0'; 11];
        for (letter, shift) in text.iter_mut().zip((2..=47).rev().step_by(5)) {
            let [index, ..] = (bits >> shift & 31).to_le_bytes();
            *letter = LETTERS[usize::from(index)];
        }
        text
    }

    /// The distance to another geo point in meters.
    pub(super) fn distance(self, other: Self) -> f64 {
        Center::new(self).distance(other)
    }
}

/// Converts the number of a cell to a score.
fn score_of_bits(bits: u64) -> f64 {
    // The conversion is exact below 2^53. Only geo points at longitude 180 exceed that. They lose their last bit, as in
    // Redis.
    bits as f64
}

/// The cell number of a score. ZADD can store any number as a score; such scores map to the same cell as in Redis.
#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "a fraction is no part of the cell"
)]
pub(super) fn bits_of(score: f64) -> u64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if score < LIMIT {
        (score as i64).cast_unsigned()
    } else {
        0
    }
}

/// The column of a longitude or the row of a latitude, for degrees from `-max` to `max`.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a number from 0 to CELLS; the fraction is the place in the cell"
)]
fn cell(degrees: f64, max: f64) -> u32 {
    debug_assert!(degrees.abs() <= max, "{degrees} is not on the map");
    ((degrees + max) / (2.0 * max) * CELLS_F64) as u32
}

/// The coordinate of the middle of a column or row, in degrees. Reordering the arithmetic would change the last
/// digit.
#[inline]
fn middle(cell: u32, max: f64) -> f64 {
    let edge = |cell: f64| cell / CELLS_F64 * (2.0 * max) - max;
    let cell = f64::from(cell);
    ((edge(cell) + edge(cell + 1.0)) / 2.0).clamp(-max, max)
}

/// The number of a cell: the bits of `row` go to the even positions, and the bits of `column` to the odd ones.
fn interleave(column: u32, row: u32) -> u64 {
    spread(row) | spread(column) << 1
}

#[inline]
fn columns_and_rows(bits: u64) -> (u32, u32) {
    (gather(bits >> 1), gather(bits))
}

/// Moves bit n to bit 2n.
fn spread(bits: u32) -> u64 {
    let bits = u64::from(bits);
    let bits = (bits | bits << 16) & 0x0000_ffff_0000_ffff;
    let bits = (bits | bits << 8) & 0x00ff_00ff_00ff_00ff;
    let bits = (bits | bits << 4) & 0x0f0f_0f0f_0f0f_0f0f;
    let bits = (bits | bits << 2) & 0x3333_3333_3333_3333;
    (bits | bits << 1) & 0x5555_5555_5555_5555
}

/// Moves bit 2n to bit n, and drops the others.
#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "the upper half has parts of numbers that are complete in the lower half"
)]
fn gather(bits: u64) -> u32 {
    let bits = bits & 0x5555_5555_5555_5555;
    let bits = (bits | bits >> 1) & 0x3333_3333_3333_3333;
    let bits = (bits | bits >> 2) & 0x0f0f_0f0f_0f0f_0f0f;
    let bits = (bits | bits >> 4) & 0x00ff_00ff_00ff_00ff;
    let bits = (bits | bits >> 8) & 0x0000_ffff_0000_ffff;
    (bits | bits >> 16) as u32
}

/// The center of a search, from which distances are measured.
#[derive(Clone, Copy, Debug)]
struct Center {
    point: Point,
    /// The longitude of the center, in radians.
    longitude: f64,
    latitude: f64,
    sin_latitude: f64,
    cos_latitude: f64,
}

/// The inputs of the haversine formula for a point: the sines of half its differences in latitude and longitude from
/// the center, and the cosine of its latitude.
#[derive(Clone, Copy, Debug)]
struct Sines {
    north: f64,
    east: f64,
    cos_latitude: f64,
}

impl Center {
    fn new(point: Point) -> Self {
        let latitude = point.latitude.to_radians();
        Self {
            point,
            longitude: point.longitude.to_radians(),
            latitude,
            sin_latitude: latitude.sin(),
            cos_latitude: latitude.cos(),
        }
    }

    /// The distance to `other` in meters.
    fn distance(&self, other: Point) -> f64 {
        if other.longitude == self.point.longitude {
            // Redis uses this formula for equal longitudes. The haversine formula may give another last digit.
            return (other.latitude.to_radians() - self.latitude).abs() * EARTH_RADIUS_METERS;
        }
        meters(self.haversine(self.sines(other)))
    }

    fn sines(&self, other: Point) -> Sines {
        let latitude = other.latitude.to_radians();
        Sines {
            north: ((latitude - self.latitude) / 2.0).sin(),
            east: ((other.longitude.to_radians() - self.longitude) / 2.0).sin(),
            cos_latitude: latitude.cos(),
        }
    }

    /// A close approximation of [`Self::sines`]; `None` if `other` is too far away for it.
    #[inline]
    fn sines_nearby(&self, other: Point) -> Option<Sines> {
        let north = (other.latitude.to_radians() - self.latitude) / 2.0;
        let east = (other.longitude.to_radians() - self.longitude) / 2.0;
        if north.abs().max(east.abs()) > SMALL_ANGLE {
            return None;
        }
        let north = small_sine(north);
        let east = small_sine(east);
        // Get the cosine of the point's latitude from cos(a + b), with a the center's latitude and b the difference.
        let sine = 2.0 * north * (1.0 - north * north).sqrt();
        let cosine = 1.0 - 2.0 * north * north;
        Some(Sines {
            north,
            east,
            cos_latitude: self.cos_latitude * cosine - self.sin_latitude * sine,
        })
    }

    /// The [`haversine`] of the angle between the center and a geo point.
    #[inline]
    fn haversine(&self, sines: Sines) -> f64 {
        haversine(
            sines.north,
            sines.east,
            self.cos_latitude * sines.cos_latitude,
        )
    }

    /// Whether the point `other` is within `limit`, as measured by the function `haversine`. Tries a fast
    /// approximation first, and computes exact sines only if the result is too close to `limit` to decide.
    #[inline]
    fn is_within(&self, limit: f64, other: Point, haversine: impl Fn(Sines) -> f64) -> bool {
        if limit >= 1.0 {
            return true;
        }
        let nearby = self.sines_nearby(other).map(&haversine);
        match nearby {
            Some(found) if (found - limit).abs() > SINES_ERROR * limit => found < limit,
            _ => haversine(self.sines(other)) <= limit,
        }
    }
}

/// Up to this angle, [`small_sine`] is nearly exact.
const SMALL_ANGLE: f64 = 0.3;
/// The relative error of a haversine that [`Center::sines_nearby`] computes is less than this.
const SINES_ERROR: f64 = 1e-12;

/// Approximates the sine of a small angle by the first terms of its Taylor series.
#[inline]
fn small_sine(angle: f64) -> f64 {
    let square = angle * angle;
    let series = 1.0 / 362_880.0 - square / 39_916_800.0;
    let series = 1.0 / 120.0 - square * (1.0 / 5_040.0 - square * series);
    angle * (1.0 - square * (1.0 / 6.0 - square * series))
}

/// Converts a distance in meters to a haversine; infinite from half the earth's circumference on.
fn haversine_of(meters: f64) -> f64 {
    let half_angle = meters / (2.0 * EARTH_RADIUS_METERS);
    debug_assert!(half_angle >= 0.0, "no distance is negative");
    if half_angle >= std::f64::consts::FRAC_PI_2 {
        return f64::INFINITY;
    }
    half_angle.sin().powi(2)
}
