//! The limits of coordinates and the haversine formula, which the GEO commands and the geo index share.

/// The highest longitude, in degrees.
pub const LONGITUDE_MAX: f64 = 180.0;
/// The highest latitude that Redis accepts. Up to this latitude the map is a square.
pub const LATITUDE_MAX: f64 = 85.051_128_78;
/// The radius of the earth with which Redis computes.
pub const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;

/// The haversine of the angle between two points: the square of the sine of half the angle. It grows with the distance.
///
/// `north` and `east` are the sines of half the differences in latitude and longitude. `cosines` is the product of the
/// cosines of both latitudes. Reordering the arithmetic would change the last digit of replies.
#[inline]
#[must_use]
pub fn haversine(north: f64, east: f64, cosines: f64) -> f64 {
    north * north + cosines * east * east
}

/// The distance in meters for a [`haversine`].
#[inline]
#[must_use]
pub fn meters(haversine: f64) -> f64 {
    2.0 * EARTH_RADIUS_METERS * haversine.sqrt().min(1.0).asin()
}
