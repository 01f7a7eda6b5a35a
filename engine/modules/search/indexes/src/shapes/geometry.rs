//! The spatial relations of two shapes, such as within, contains and intersects.

use super::ring::{Bounds, Edge, Location, Ring, Surface};
use dovetail_seam::index::{Point, Relation, Shape, Steps};

/// A shape that is prepared for comparisons.
#[derive(Debug)]
pub(super) struct Geometry {
    bounds: Bounds,
    kind: GeometryKind,
}

#[derive(Debug)]
enum GeometryKind {
    Point(Point),
    /// The outer ring, then the holes.
    Polygon(Box<[Ring]>),
}

impl Geometry {
    pub(super) fn new(shape: &Shape, surface: Surface) -> Self {
        match shape {
            Shape::Point(point) => {
                let point = surface.project(*point);
                let bounds = Bounds::of(point);
                let kind = GeometryKind::Point(point);
                Self { bounds, kind }
            }
            Shape::Polygon(rings) => {
                let rings = rings.iter().filter_map(|ring| Ring::new(ring, surface));
                let rings: Box<[Ring]> = rings.collect();
                let bounds = rings.first().expect("a polygon has an outer ring").bounds;
                let kind = GeometryKind::Polygon(rings);
                Self { bounds, kind }
            }
        }
    }

    fn rings(&self) -> &[Ring] {
        match &self.kind {
            GeometryKind::Point(_) => &[],
            GeometryKind::Polygon(rings) => rings,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.rings().iter().map(Ring::bytes).sum::<usize>()
    }

    /// Whether this geometry has `relation` to the `given` one.
    #[inline]
    pub(super) fn lies(&self, relation: Relation, given: &Self, steps: &mut Steps) -> bool {
        if !self.bounds.meets(&given.bounds) {
            return relation == Relation::Disjoint;
        }
        let count = |rings: &[Ring]| {
            rings
                .iter()
                .map(|ring| ring.edges.len() as u64)
                .sum::<u64>()
        };
        let own = count(self.rings());
        let other = count(given.rings());
        steps.spend(10 + (own + other) * (1 + own.min(other).min(30)) + own * other / 32);
        match relation {
            Relation::Within => given.contains(self),
            Relation::Contains => self.contains(given),
            Relation::Intersects => self.intersects(given),
            Relation::Disjoint => !self.intersects(given),
        }
    }

    /// As in Redis, a point contains no other point, and a polygon does not contain a point on its border.
    fn contains(&self, inner: &Self) -> bool {
        match (&self.kind, &inner.kind) {
            (GeometryKind::Point(_), _) => false,
            (GeometryKind::Polygon(rings), GeometryKind::Point(point)) => {
                locate(rings, *point) == Location::Inside
            }
            (GeometryKind::Polygon(outer), GeometryKind::Polygon(inner)) => covers(outer, inner),
        }
    }

    fn intersects(&self, other: &Self) -> bool {
        match (&self.kind, &other.kind) {
            (GeometryKind::Point(point), GeometryKind::Point(other)) => point == other,
            (GeometryKind::Point(point), GeometryKind::Polygon(rings))
            | (GeometryKind::Polygon(rings), GeometryKind::Point(point)) => {
                locate(rings, *point) != Location::Outside
            }
            (GeometryKind::Polygon(one), GeometryKind::Polygon(other)) => {
                let has_corner =
                    |of, area| edges(of).any(|edge| locate(area, edge.from) != Location::Outside);
                has_corner(one, other) || has_corner(other, one) || cross(one, other)
            }
        }
    }
}

fn edges(rings: &[Ring]) -> impl Iterator<Item = &Edge> {
    rings.iter().flat_map(|ring| &ring.edges)
}

/// The edges of `rings` that may meet `edge`.
fn near<'r>(rings: &'r [Ring], edge: &Edge) -> impl Iterator<Item = &'r Edge> {
    let rings = rings.iter().filter(|ring| ring.bounds.meets(&edge.bounds));
    rings.flat_map(|ring| ring.near(edge.bounds).map(|(_, edge)| edge))
}

/// Where `point` is in relation to the polygon with these rings.
fn locate(rings: &[Ring], point: Point) -> Location {
    let mut locations = rings.iter().map(|ring| ring.locate(point));
    match locations.next() {
        Some(Location::Inside) => match locations.find(|&hole| hole != Location::Outside) {
            Some(Location::Inside) => Location::Outside,
            in_hole => in_hole.unwrap_or(Location::Inside),
        },
        outer => outer.unwrap_or(Location::Outside),
    }
}

/// Whether an edge of one polygon crosses an edge of the other.
fn cross(one: &[Ring], other: &[Ring]) -> bool {
    edges(one).any(|edge| near(other, edge).any(|other| edge.crosses(other)))
}

/// Where the parts of `lines` are in relation to `area`, whose edges they do not cross.
pub(super) fn parts(lines: &[Ring], area: &[Ring]) -> impl Iterator<Item = Location> {
    edges(lines).flat_map(move |edge| {
        // An edge can change its side only at a corner of the area.
        let corners = near(area, edge).map(|other| other.from);
        let mut cuts: Vec<Point> = corners.filter(|&corner| edge.has(corner)).collect();
        cuts.extend([edge.from, edge.to]);
        let distance = |cut: &Point| {
            [edge.surface.wrap(cut.x - edge.from.x), cut.y - edge.from.y]
                .map(|way| way.abs().to_bits())
        };
        cuts.sort_unstable_by_key(distance);
        cuts.dedup();
        (1..cuts.len()).map(move |at| locate(area, edge.surface.between(cuts[at - 1], cuts[at])))
    })
}

/// Whether no point of the polygon `inner` is outside of `outer`.
fn covers(outer: &[Ring], inner: &[Ring]) -> bool {
    let fills = |hole: &[Ring]| parts(&inner[..1], hole).all(|part| part == Location::Border);
    !parts(inner, outer).any(|part| part == Location::Outside)
        && !cross(inner, outer)
        && !parts(&outer[1..], inner).any(|part| part == Location::Inside)
        && !outer[1..].chunks(1).any(fills)
}
