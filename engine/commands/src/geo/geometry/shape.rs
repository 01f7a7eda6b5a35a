//! Areas on the globe: circles, rectangles and polygons.

use super::cover::Area;
use super::neighbours::Neighbours;
use super::{
    Center, EARTH_RADIUS_METERS, LATITUDE_MAX, LONGITUDE_MAX, POLE, Point, Sines, haversine_of,
    meters,
};

/// A full circle, in degrees.
const TURN: f64 = 360.0;

/// The area of a search, with the center from which distances are measured.
#[derive(Clone, Debug)]
pub(in crate::geo) struct Shape {
    center: Center,
    outline: Outline,
}

#[derive(Clone, Debug)]
enum Outline {
    /// A circle. Its radius is given both as a haversine and in meters.
    Circle { haversine: f64, meters: f64 },
    /// A rectangle around the center (BYBOX).
    Rectangle {
        /// Half the height, in meters.
        north: f64,
        /// Half the width, converted from meters to a haversine (see `haversine_of`).
        east: f64,
    },
    /// A polygon. Neighbouring corners differ by at most 180 degrees, so a longitude may be beyond 180 or -180.
    Polygon { corners: Vec<Point>, bounds: Bounds },
}

/// The bounding box of an area, in degrees. West or east is beyond 180 or -180 if the area crosses the date line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Bounds {
    pub(super) west: f64,
    pub(super) east: f64,
    pub(super) south: f64,
    pub(super) north: f64,
}

impl Shape {
    /// Creates a circle with a radius of `meters` around `center`.
    pub(in crate::geo) fn circle(center: Point, meters: f64) -> Self {
        let center = Center::new(center);
        let haversine = haversine_of(meters);
        let outline = Outline::Circle { haversine, meters };
        Self { center, outline }
    }

    /// Creates a rectangle of `width` and `height` meters around `center`. The width is measured at the latitude of
    /// each point that is tested.
    pub(in crate::geo) fn rectangle(center: Point, width: f64, height: f64) -> Self {
        let north = height / 2.0;
        let east = haversine_of(width / 2.0);
        let center = Center::new(center);
        let outline = Outline::Rectangle { north, east };
        Self { center, outline }
    }

    /// A polygon. Its edges are straight lines on the map, and take the shorter way around the globe.
    pub(in crate::geo) fn polygon(mut corners: Vec<Point>) -> Self {
        debug_assert!(corners.len() >= 3, "a polygon has an area");
        let center = Center::new(middle_of(&corners));

        // Shift the longitudes by whole circles, so that no edge jumps at the date line.
        let mut last = corners[0].longitude;
        for corner in &mut corners {
            corner.longitude = nearest_turn(corner.longitude, last);
            last = corner.longitude;
        }

        let turned = nearest_turn(corners[0].longitude, last) - corners[0].longitude;
        if turned != 0.0 {
            // The polygon encircles a pole. Close it along the top or bottom edge of the map, beyond which no point
            // can lie.
            let pole = POLE.copysign(corners.iter().map(|corner| corner.latitude).sum::<f64>());
            let first = corners[0];
            let start = corners[0].longitude;
            let corner = |longitude, latitude| Point {
                longitude,
                latitude,
            };
            corners.extend([
                corner(start + turned, first.latitude),
                corner(start + turned, pole),
                corner(start, pole),
            ]);
        }

        let bounds = bounds_of(&corners);
        let outline = Outline::Polygon { corners, bounds };
        Self { center, outline }
    }

    /// Whether `point` lies in the area.
    #[inline]
    pub(in crate::geo) fn has(&self, point: Point) -> bool {
        let center = &self.center;
        match &self.outline {
            Outline::Circle { haversine, .. } => {
                center.is_within(*haversine, point, |sines| center.haversine(sines))
            }
            Outline::Rectangle { north, east } => {
                let to_north = (point.latitude.to_radians() - center.latitude).abs();
                // Measure the east-west distance at the latitude of the point, not at that of the center.
                let to_east = |sines: Sines| (sines.cos_latitude * sines.east).powi(2);
                to_north * EARTH_RADIUS_METERS <= *north && center.is_within(*east, point, to_east)
            }
            Outline::Polygon { corners, bounds } => has(corners, *bounds, point),
        }
    }

    /// The steps that [`Self::has`] takes beyond those for a circle.
    pub(in crate::geo) fn test_steps(&self) -> u64 {
        let Outline::Polygon { corners, bounds } = &self.outline else {
            return 0;
        };
        // A point is tested once for each time that the polygon winds around the globe.
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "east is not west of west"
        )]
        let turns = ((bounds.east - bounds.west) / TURN) as u64 + 1;
        turns * corners.len() as u64 / 4
    }

    /// The distance of `point` from the center, in meters.
    pub(in crate::geo) fn distance(&self, point: Point) -> f64 {
        self.center.distance(point)
    }

    /// Rectangles of cells that together cover the area.
    pub(in crate::geo) fn areas(&self) -> impl Iterator<Item = Area> {
        Area::all_within(self.bounds())
    }

    /// The cells that give the order of the results, if the request has no other order.
    pub(in crate::geo) fn neighbours(&self) -> Neighbours {
        let center = self.center.point;
        match &self.outline {
            Outline::Circle { meters, .. } => Neighbours::around(center, *meters, *meters, *meters),
            Outline::Rectangle { north, east } => {
                let east = meters(*east);
                Neighbours::around(center, east, *north, east.hypot(*north))
            }
            Outline::Polygon { corners, .. } => {
                let distances = corners.iter().map(|corner| self.center.distance(*corner));
                let radius = distances.fold(0.0, f64::max);
                Neighbours::around(center, radius, radius, radius)
            }
        }
    }

    /// A bounding box of the area. It may be larger than necessary.
    pub(super) fn bounds(&self) -> Bounds {
        let longitude = self.center.point.longitude;
        let latitude = self.center.point.latitude;
        // The distances from the center to the edges: `up` in degrees, `across` in radians.
        let (up, across) = match &self.outline {
            Outline::Polygon { bounds, .. } => return *bounds,
            Outline::Circle { meters, .. } => {
                let angle = meters / EARTH_RADIUS_METERS;
                let up = angle.to_degrees();
                // The widest part of a circle is nearer to the pole than its center.
                let across = if latitude.abs() + up < POLE {
                    (angle.sin() / self.center.cos_latitude).min(1.0).asin()
                } else {
                    f64::INFINITY
                };
                (up, across)
            }
            Outline::Rectangle { north, east } => {
                // `north` is half the height in meters, and `east` the haversine of half the width.
                let up = (north / EARTH_RADIUS_METERS).to_degrees();
                // A degree of longitude is shortest at the rectangle's edge nearest to a pole, so that edge spans
                // the most degrees.
                let nearest = (latitude.abs() + up).min(LATITUDE_MAX).to_radians();
                let sine = east.sqrt() / nearest.cos();
                let across = if sine < 1.0 {
                    2.0 * sine.asin()
                } else {
                    f64::INFINITY
                };
                (up, across)
            }
        };

        let across = across.to_degrees();
        Bounds {
            west: longitude - across,
            east: longitude + across,
            south: latitude - up,
            north: latitude + up,
        }
    }
}

/// `longitude`, or `longitude` plus or minus 360 degrees, whichever is nearest to `other`.
fn nearest_turn(longitude: f64, other: f64) -> f64 {
    let mut nearest = longitude;
    while nearest - other > LONGITUDE_MAX {
        nearest -= TURN;
    }
    while other - nearest > LONGITUDE_MAX {
        nearest += TURN;
    }
    nearest
}

/// The center of a polygon: the average direction of its corners, seen from the center of the earth.
fn middle_of(corners: &[Point]) -> Point {
    let mut x = 0.0;
    let mut y = 0.0;
    let mut z = 0.0;
    for corner in corners {
        let longitude = corner.longitude.to_radians();
        let latitude = corner.latitude.to_radians();
        x += latitude.cos() * longitude.cos();
        y += latitude.cos() * longitude.sin();
        z += latitude.sin();
    }
    Point {
        longitude: y.atan2(x).to_degrees(),
        latitude: z.atan2(x.hypot(y)).to_degrees(),
    }
}

fn bounds_of(corners: &[Point]) -> Bounds {
    let longitudes = || corners.iter().map(|corner| corner.longitude);
    let latitudes = || corners.iter().map(|corner| corner.latitude);
    Bounds {
        west: longitudes().fold(f64::INFINITY, f64::min),
        east: longitudes().fold(f64::NEG_INFINITY, f64::max),
        south: latitudes().fold(f64::INFINITY, f64::min),
        north: latitudes().fold(f64::NEG_INFINITY, f64::max),
    }
}

/// Whether a polygon contains `point`. The longitudes of the corners may be shifted by multiples of 360 degrees.
fn has(corners: &[Point], Bounds { west, east, .. }: Bounds, point: Point) -> bool {
    let turns = ((west - point.longitude) / TURN).ceil();
    let mut longitude = point.longitude + turns * TURN;
    while longitude <= east {
        if surrounds(corners, longitude, point.latitude) {
            return true;
        }
        longitude += TURN;
    }
    false
}

/// Whether the polygon contains the point, by ray casting: a ray to the east crosses an odd number of edges.
fn surrounds(corners: &[Point], longitude: f64, latitude: f64) -> bool {
    let mut is_inside = false;
    let mut from = corners[corners.len() - 1];
    for &to in corners {
        if (from.latitude > latitude) != (to.latitude > latitude) {
            let share = (latitude - from.latitude) / (to.latitude - from.latitude);
            let crossing = from.longitude + share * (to.longitude - from.longitude);
            is_inside ^= longitude < crossing;
        }
        from = to;
    }
    is_inside
}
