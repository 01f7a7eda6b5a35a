//! The geo index: geo points, their text form, and the haversine distance between two.
//!
//! As in `GEOADD`, a geo point counts as the middle of its cell in a grid of 2^26 columns and rows. The rows form bands
//! of 4.6 km. A key has the band, then the column, then the row within the band. So a circle covers one range of keys
//! in each of its bands, or two if it crosses the date line.

use crate::keyed::{self, Cover};
use dovetail_base::double::{after_space, parse_score};
use dovetail_base::geo::{EARTH_RADIUS_METERS, LATITUDE_MAX, LONGITUDE_MAX, haversine, meters};
use dovetail_seam::index::{Condition, IndexType, Kind, Point, Value};

pub(crate) static GEO: IndexType = IndexType::new("geo", Kind::Geo, keyed::open::<Bands>);

/// The number of columns and of rows. The upper limit, such as longitude 180, gets one more.
const CELLS: f64 = (1 << 26) as f64;
const COLUMN_BITS: u32 = 27;
/// The bits for the row within its band.
const ROW_BITS: u32 = 14;
const ROW_MASK: u64 = (1 << ROW_BITS) - 1;
/// The ranges of a circle are this many degrees wider than the circle, because of rounding.
const MARGIN: f64 = 1e-6;

/// Reads a longitude and a latitude, with a comma or a space between them. `None` also if `GEOADD` would refuse them.
#[must_use]
pub fn parse(text: &[u8]) -> Option<Point> {
    let gap = memchr::memchr2(b',', b' ', text)?;
    let x = parse_score(&text[..gap])?;
    let y = parse_score(after_space(&text[gap + 1..]))?;
    Some(Point { x, y }).filter(|&point| is_on_map(point))
}

/// The distance along the surface of the earth, in meters.
#[must_use]
pub fn distance(from: Point, to: Point) -> f64 {
    let half_sine = |from: f64, to: f64| ((to.to_radians() - from.to_radians()) / 2.0).sin();
    let north = half_sine(from.y, to.y);
    let east = half_sine(from.x, to.x);
    let cosines = from.y.to_radians().cos() * to.y.to_radians().cos();
    meters(haversine(north, east, cosines))
}

/// Whether `GEOADD` would accept this longitude and latitude.
#[must_use]
pub fn is_on_map(point: Point) -> bool {
    point.x.abs() <= LONGITUDE_MAX && point.y.abs() <= LATITUDE_MAX
}

/// The column or row of `degrees`, on an axis from `-max` to `max`.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a number from 0 to CELLS; the fraction is the place in the cell"
)]
fn cell(degrees: f64, max: f64) -> u64 {
    ((degrees.clamp(-max, max) + max) / (2.0 * max) * CELLS) as u64
}

/// The degrees of the middle of a column or row.
fn middle(cell: u64, max: f64) -> f64 {
    ((cell as f64 + 0.5) / CELLS * (2.0 * max) - max).min(max)
}

/// The lowest key of a column in a band.
const fn corner(band: u64, column: u64) -> u64 {
    (band << COLUMN_BITS | column) << ROW_BITS
}

/// The centre and the radius, if `condition` is a circle that can have geo points.
fn circle(condition: &Condition) -> Option<(Point, f64)> {
    match *condition {
        Condition::Circle(centre, radius) if is_on_map(centre) && radius >= 0.0 => {
            Some((centre, radius))
        }
        _ => None,
    }
}

/// The same columns in each band from `south` to `north`.
#[derive(Debug)]
struct Bands {
    south: u64,
    north: u64,
    /// The first and last column on both sides of the date line, or the same ones twice.
    columns: [(u64, u64); 2],
}

impl Cover for Bands {
    const TEST_STEPS: Option<u64> = Some(8);

    fn key(value: &Value<'_>) -> Option<u64> {
        let Value::GeoPoint(point) = *value else {
            return None;
        };
        let row = cell(point.y, LATITUDE_MAX);
        Some(corner(row >> ROW_BITS, cell(point.x, LONGITUDE_MAX)) | row & ROW_MASK)
    }

    fn meets(key: u64, condition: &Condition) -> bool {
        let band = key / corner(1, 0);
        let column = (key % corner(1, 0)) >> ROW_BITS;
        let point = Point {
            x: middle(column, LONGITUDE_MAX),
            y: middle(band << ROW_BITS | key & ROW_MASK, LATITUDE_MAX),
        };
        circle(condition).is_some_and(|(centre, radius)| distance(centre, point) <= radius)
    }

    /// The cells of a bounding box around the circle of `condition`. A box that crosses the 180th
    /// meridian has two different spans of columns.
    fn of(condition: &Condition) -> Option<Self> {
        let (centre, radius) = circle(condition)?;
        let angle = radius / EARTH_RADIUS_METERS;
        let height = angle.to_degrees() + MARGIN;
        let band = |latitude| cell(latitude, LATITUDE_MAX) >> ROW_BITS;
        let span = |west, east| (cell(west, LONGITUDE_MAX), cell(east, LONGITUDE_MAX));

        // A circle that comes close to a pole has all longitudes.
        let columns = if centre.y.abs() + height > 89.0 {
            [span(-180.0, 180.0); 2]
        } else {
            let sine = angle.sin() / centre.y.to_radians().cos();
            let width = sine.asin().to_degrees() + MARGIN;
            match (centre.x - width, centre.x + width) {
                (west @ ..-180.0, east) => [span(-180.0, east), span(west + 360.0, 180.0)],
                (west, east @ 180.0..) => [span(-180.0, east - 360.0), span(west, 180.0)],
                (west, east) => [span(west, east); 2],
            }
        };

        Some(Self {
            south: band(centre.y - height),
            north: band(centre.y + height),
            columns,
        })
    }

    fn range_from(&self, key: u64) -> Option<(u64, u64)> {
        let ranges = |band| {
            let range = |(west, east)| (corner(band, west), corner(band, east) | ROW_MASK);
            self.columns.map(range)
        };
        let bands = (key / corner(1, 0)).max(self.south)..=self.north;
        bands.flat_map(ranges).find(|&(_, last)| key <= last)
    }

    fn last(&self) -> u64 {
        corner(self.north, self.columns[1].1) | ROW_MASK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_two_numbers_on_the_map() {
        for text in ["1,2", "1 2", "1, 2", "1  2", "+1,0x2"] {
            assert_eq!(parse(text.as_bytes()), Some(Point { x: 1.0, y: 2.0 }));
        }
        for text in [
            "", "1", "1 ,2", " 1,2", "1,2 ", "1,2,3", "181,0", "0,85.06", "nan,1",
        ] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn a_stored_place_is_as_far_away_as_in_redis() {
        let palermo = parse(b"13.361389,38.115556").unwrap();
        let centre = parse(b"15,37").unwrap();
        assert_eq!(format!("{:.2}", distance(palermo, centre)), "190442.42");
        let key = Bands::key(&Value::GeoPoint(palermo)).unwrap();
        let is_within = |radius| Bands::meets(key, &Condition::Circle(centre, radius));
        assert!(is_within(190_442.429_848) && !is_within(190_442.429_847));
    }
}
