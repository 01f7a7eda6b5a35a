//! Compares positions with those of Redis, and searches with a look at every geo point.

use super::*;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const fn at(longitude: f64, latitude: f64) -> Point {
    Point {
        longitude,
        latitude,
    }
}

/// Numbers from 0 to 1 that look random and are always the same.
fn numbers() -> impl Iterator<Item = f64> {
    let mut state = 7_u64;
    std::iter::repeat_with(move || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 11) as f64 / (1_u64 << 53) as f64
    })
}

/// Geo points everywhere, and more of them at the edges of the map, around 0, and in a town.
fn points() -> Vec<Point> {
    let mut numbers = numbers();
    let mut next = || numbers.next().unwrap_or_default();
    let mut points = Vec::new();
    for _ in 0..400 {
        let x = next() * 2.0 - 1.0;
        let y = next() * 2.0 - 1.0;
        points.push(at(x * 180.0, y * LATITUDE_MAX));
        points.push(at(x, y));
        points.push(at(13.4 + x / 10.0, 52.5 + y / 10.0));
        points.push(at((180.0 - x.abs()).copysign(x), y * LATITUDE_MAX));
        points.push(at(x * 180.0, (LATITUDE_MAX - y.abs()).copysign(y)));
        points.push(at(180.0, y * LATITUDE_MAX));
        points.push(at(-180.0, y * LATITUDE_MAX));
        points.push(at(x * 180.0, LATITUDE_MAX.copysign(y)));
    }
    points
}

#[test]
fn scores_and_positions_are_those_of_redis() {
    for (point, score, longitude, latitude) in [
        (
            at(13.361_389, 38.115_556),
            3_479_099_956_230_698.0,
            13.361_389_338_970_184,
            38.115_556_395_496_3,
        ),
        (
            at(-180.0, -LATITUDE_MAX),
            0.0,
            -179.999_997_317_790_99,
            -85.051_127_512_639_43,
        ),
        (
            at(180.0, 0.0),
            10_133_099_161_583_616.0,
            180.0,
            1.267_360_580_925_469_5e-6,
        ),
        (
            at(180.0, LATITUDE_MAX),
            13_510_798_882_111_488.0,
            180.0,
            LATITUDE_MAX,
        ),
    ] {
        assert_eq!(point.score(), score);
        assert_eq!(Point::of_score(score), at(longitude, latitude));
    }
}

#[test]
fn any_score_has_a_place() {
    for (score, point) in [
        (-5.0, at(180.0, LATITUDE_MAX)),
        (1.5, at(-179.999_997_317_790_99, -85.051_124_977_918_25)),
        (1e300, at(-179.999_997_317_790_99, -85.051_127_512_639_43)),
        (f64::NEG_INFINITY, at(180.0, -85.051_127_512_639_43)),
    ] {
        assert_eq!(Point::of_score(score), point, "{score}");
    }
}

#[test]
fn geohashes_are_those_of_redis() {
    let hash = |point: Point| {
        let hash = Point::of_score(point.score()).geohash();
        String::from_utf8(hash.to_vec()).unwrap()
    };
    assert_eq!(hash(at(13.361_389, 38.115_556)), "sqc8b49rny0");
    assert_eq!(hash(at(180.0, 0.0)), "80000000000");
    assert_eq!(hash(at(-180.0, LATITUDE_MAX)), "bp05b5048p0");
}

#[test]
fn distances_are_those_of_redis() {
    let palermo = Point::of_score(at(13.361_389, 38.115_556).score());
    let catania = Point::of_score(at(15.087_269, 37.502_669).score());
    assert_eq!(format!("{:.4}", palermo.distance(catania)), "166274.1516");
    assert_eq!(palermo.distance(palermo), 0.0);
    let same_longitude = at(10.0, 20.0).distance(at(10.0, 21.0));
    assert_eq!(format!("{same_longitude:.4}"), "111226.3000");
    let half = at(0.0, 0.0).distance(at(180.0, 0.0));
    assert_eq!(half, std::f64::consts::PI * EARTH_RADIUS_METERS);
}

/// All geo points that a search by ranges of scores finds.
fn found_by_score(points: &[Point], shape: &Shape) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    for area in shape.areas() {
        let ranges: Vec<_> = area.score_ranges().collect();
        assert!(!ranges.is_empty());
        assert!(
            ranges
                .windows(2)
                .all(|pair| pair[0].end() < pair[1].start())
        );
        for (index, point) in points.iter().enumerate() {
            let score = point.score();
            let count = ranges.iter().filter(|range| range.contains(&score)).count();
            if count > 0 && area.has(score) {
                let inside = shape.has(Point::of_score(score));
                assert!(!inside || found.insert(index), "{point:?} is found twice");
            }
        }
    }
    found
}

/// All geo points in the area.
fn found_by_position(points: &[Point], shape: &Shape) -> BTreeSet<usize> {
    let inside = |point: &Point| shape.has(Point::of_score(point.score()));
    let found = points.iter().enumerate().filter(|(_, point)| inside(point));
    found.map(|(index, _)| index).collect()
}

#[test]
fn a_search_finds_every_place_in_the_area() {
    let points = points();
    let mut numbers = numbers().skip(5);
    let mut next = || numbers.next().unwrap_or_default();
    let mut total = 0;
    for (round, center) in points.iter().step_by(3).take(600).enumerate() {
        // From a meter to twice around the globe.
        let size = 10_f64.powf(next() * 7.9);
        let shape = match round % 3 {
            0 => Shape::circle(*center, size),
            1 => Shape::rectangle(*center, size * next(), size * next()),
            _ => {
                let degrees = size / 100_000.0;
                let corner = |x: f64, y: f64| {
                    let longitude = (center.longitude + x * degrees + 540.0).rem_euclid(360.0);
                    let latitude = center.latitude + y * degrees;
                    at(
                        longitude - 180.0,
                        latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
                    )
                };
                Shape::polygon(vec![
                    corner(0.0, next()),
                    corner(next(), -next()),
                    corner(-next(), -next()),
                ])
            }
        };
        let wanted = found_by_position(&points, &shape);
        total += wanted.len();
        assert_eq!(found_by_score(&points, &shape), wanted, "{shape:?}");
    }
    assert!(total > 10_000, "the areas have only {total} places");
}

#[test]
fn a_radius_of_half_the_globe_finds_all_places() {
    let points = points();
    for meters in [20_021_000.0, 1e300, f64::INFINITY] {
        let shape = Shape::circle(at(100.0, 50.0), meters);
        assert_eq!(found_by_score(&points, &shape).len(), points.len());
    }
    let shape = Shape::rectangle(at(100.0, 50.0), f64::INFINITY, f64::INFINITY);
    assert_eq!(found_by_score(&points, &shape).len(), points.len());
}

#[test]
fn areas_go_on_beyond_the_date_line_and_the_poles() {
    let points = [
        at(179.9, 1.0),
        at(180.0, 1.0),
        at(-180.0, 1.0),
        at(-179.9, 1.0),
        at(10.0, 85.0),
        at(-170.0, 85.0),
    ];
    let found = |shape: Shape| {
        found_by_score(&points, &shape)
            .into_iter()
            .collect::<Vec<_>>()
    };
    for center in &points[..4] {
        assert_eq!(found(Shape::circle(*center, 30_000.0)), [0, 1, 2, 3]);
        assert_eq!(
            found(Shape::rectangle(*center, 50_000.0, 2.0)),
            [0, 1, 2, 3]
        );
    }
    let corners = [
        at(179.0, 0.0),
        at(-179.0, 0.0),
        at(-179.0, 2.0),
        at(179.0, 2.0),
    ];
    assert_eq!(found(Shape::polygon(corners.to_vec())), [0, 1, 2, 3]);
    assert_eq!(found(Shape::circle(points[4], 1_200_000.0)), [4, 5]);
    let corners = [
        at(0.0, 80.0),
        at(90.0, 80.0),
        at(180.0, 80.0),
        at(-90.0, 80.0),
    ];
    assert_eq!(found(Shape::polygon(corners.to_vec())), [4, 5]);
}

#[test]
fn a_small_area_has_few_cells_outside_of_it() {
    for latitude in [0.0, 45.0, 80.0] {
        for meters in [10.0, 1000.0, 100_000.0] {
            let shape = Shape::circle(at(11.3, latitude), meters);
            let cells = |range: RangeInclusive<f64>| range.end() - range.start() + 1.0;
            let ranges = shape.areas().flat_map(Area::score_ranges);
            let covered: f64 = ranges.map(cells).sum();
            let area = |area: Area| area.cells() as f64;
            let wanted: f64 = shape.areas().map(area).sum();
            assert!(
                covered < 4.0 * wanted,
                "{covered} cells instead of {wanted}"
            );
        }
    }
}
