//! Compares the parser and the relations with what the real engine has answered.

use super::*;

const GEOMETRIES: [(&str, &str); 13] = [
    ("in", "POINT(2 2)"),
    ("edge", "POINT(0 2)"),
    ("top", "POINT(2 4)"),
    ("corner", "POINT(0 0)"),
    ("out", "POINT(9 9)"),
    ("same", "POLYGON((0 0,0 4,4 4,4 0,0 0))"),
    ("inner", "POLYGON((1 1,1 3,3 3,3 1,1 1))"),
    ("quarter", "POLYGON((0 0,0 2,2 2,2 0,0 0))"),
    ("side", "POLYGON((4 0,4 4,8 4,8 0,4 0))"),
    ("kiss", "POLYGON((4 4,4 8,8 8,8 4,4 4))"),
    ("big", "POLYGON((-1 -1,-1 5,5 5,5 -1,-1 -1))"),
    (
        "ring",
        "POLYGON((0 0,0 4,4 4,4 0,0 0),(1 1,1 3,3 3,3 1,1 1))",
    ),
    ("far", "POLYGON((3 6,6 3,6 6,3 6))"),
];

fn lies(stored: &str, relation: Relation, given: &str, surface: Surface) -> bool {
    let geometry = |wkt: &str| Geometry::new(&parse(wkt.as_bytes()).unwrap(), surface);
    geometry(stored).lies(relation, &geometry(given), &mut Steps(0))
}

/// The names of the geometries that lie so to the one with the name `given`.
fn found(relation: Relation, given: &str, surface: Surface) -> String {
    let (_, given) = GEOMETRIES.iter().find(|(name, _)| *name == given).unwrap();
    let found = GEOMETRIES
        .iter()
        .filter(|(_, wkt)| lies(wkt, relation, given, surface));
    found.map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

#[test]
fn borders_and_holes_count_as_in_the_real_engine() {
    use Relation::{Contains, Disjoint, Intersects, Within};
    for surface in [Surface::Plane, Surface::Sphere] {
        for (relation, given, names) in [
            (Within, "in", ""),
            (Contains, "in", "same inner big"),
            (Intersects, "in", "in same inner quarter big"),
            (Contains, "edge", "big"),
            (Intersects, "edge", "edge same quarter big ring"),
            (Intersects, "corner", "corner same quarter big ring"),
            (Contains, "same", "same big"),
            (Disjoint, "same", "out far"),
            (Within, "inner", "in inner"),
            (Contains, "inner", "same inner big"),
            (Intersects, "inner", "in same inner quarter big ring"),
            (Contains, "ring", "same big ring"),
            (Disjoint, "ring", "in out far"),
        ] {
            assert_eq!(
                found(relation, given, surface),
                names,
                "{relation:?} {given}"
            );
        }
    }
    assert_eq!(found(Within, "ring", Surface::Plane), "ring");
    assert_eq!(found(Within, "ring", Surface::Sphere), "top ring");
}

#[test]
fn edges_on_the_earth_are_the_shorter_arcs_of_great_circles() {
    let wide = "POLYGON((-40 40,-40 60,40 60,40 40,-40 40))";
    let date_line = "POLYGON((170 -5,170 5,-170 5,-170 -5,170 -5))";
    let arctic = "POLYGON((0 70,120 70,-120 70,0 70))";
    let antarctic = "POLYGON((0 -70,120 -70,-120 -70,0 -70))";
    for (polygon, inside, outside) in [
        (wide, "POINT(0 62)", "POINT(0 41)"),
        (date_line, "POINT(-180 0)", "POINT(0 0)"),
        (arctic, "POINT(0 89)", "POINT(60 75)"),
        (antarctic, "POINT(179 -89)", "POINT(0 0)"),
    ] {
        let is_within = |point| lies(point, Relation::Within, polygon, Surface::Sphere);
        assert!(is_within(inside) && !is_within(outside), "{polygon}");
    }
}

#[test]
fn rings_are_closed_and_repeated_points_are_dropped() {
    let closed = parse(b"POLYGON((0 0,0 4,4 4,0 0))");
    assert!(closed.is_ok());
    assert_eq!(parse(b"POLYGON (( 0 0, 0 4,\n0 4 4e0 +4 )) "), closed);
}

#[test]
fn invalid_figures_are_refused_with_their_reason() {
    for (wkt, reason) in [
        ("", "unknown geometry type"),
        ("point(1 2)", "unknown geometry type"),
        ("POINT(1 2 3)", "Expected ')' at '3' in 'POINT(1 2 3)'"),
        ("POINT(1 2", "Expected ')' in 'POINT(1 2'"),
        ("POINT(1 2) x", "Too many tokens at 'x' in 'POINT(1 2) x'"),
        ("POINT(a b)", "as target at 'a' in 'POINT(a b)'"),
        ("POINT(nan 1)", "has point(s) with invalid coordinate(s)"),
        ("POLYGON(0 0)", "Expected '(' at '0' in 'POLYGON(0 0)'"),
        ("POLYGON EMPTY", "has too few points"),
        ("POLYGON((0 0,0 4,0 0))", "has too few points"),
        ("POLYGON((0 0,0 1,0 2,0 0))", "has spikes"),
        ("POLYGON((0 0,5 5,0 4,4 0))", "invalid self-intersections"),
        ("POLYGON((0 0,0 4,4 4),(5 5,6 5,6 6))", "outer boundary"),
    ] {
        let error = parse(wkt.as_bytes()).unwrap_err();
        assert!(error.ends_with(reason), "{error}");
    }
}

#[test]
fn the_tree_of_boxes_finds_the_same_edges_as_a_scan() {
    use dovetail_seam::index::Point;
    for count in [3, 16, 17, 256, 257, 700] {
        let corner = |number: u32| {
            let (y, x) = (f64::from(number) / f64::from(count) * std::f64::consts::TAU).sin_cos();
            let radius = f64::from(20 + number % count * 7 % 5);
            Point {
                x: x * radius,
                y: y * radius,
            }
        };
        let points: Vec<_> = (0..=count).map(corner).collect();
        let ring = ring::Ring::new(&points, Surface::Plane).unwrap();
        for bounds in ring.edges.iter().map(|edge| edge.bounds) {
            let found: Vec<_> = ring.near(bounds).map(|(number, _)| number).collect();
            let meets = |number: &usize| ring.edges[*number].bounds.meets(&bounds);
            let scanned: Vec<_> = (0..ring.edges.len()).filter(meets).collect();
            assert_eq!(found, scanned, "{count} edges");
        }
    }
}
