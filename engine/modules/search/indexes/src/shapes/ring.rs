//! Edges and polygon rings, in a plane or on the earth.
//!
//! On the earth an edge is the shorter arc of a great circle, and `y` is the tangent of the latitude. Then the formulas
//! are those of the plane, with the sine of each difference of `x` in place of the difference.

use dovetail_seam::index::Point;
use std::cell::Cell;
use std::cmp::Ordering;

/// How many edges share a bounding box, and how many boxes share one of the next level.
const GROUP: usize = 1 << GROUP_BITS;
const GROUP_BITS: usize = 4;
/// The relative error of rounding up to which a point counts as being on a line.
const TOLERANCE: f64 = 4.0 * f64::EPSILON;

/// Where the points are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Surface {
    Plane,
    Sphere,
}

impl Surface {
    /// The form in which this module takes a point.
    pub(super) fn project(self, point: Point) -> Point {
        match self {
            Self::Plane => point,
            Self::Sphere => Point {
                x: self.wrap(point.x),
                y: point.y.clamp(-90.0, 90.0).to_radians().tan(),
            },
        }
    }

    /// On the earth, the same longitude above -180 and up to 180.
    pub(super) fn wrap(self, x: f64) -> f64 {
        if self == Self::Plane || (x > -180.0 && x <= 180.0) {
            return x;
        }
        180.0 - (180.0 - x).rem_euclid(360.0)
    }

    /// The weight of a difference of `x` in the formulas.
    fn span(self, from: f64, to: f64) -> f64 {
        match self {
            Self::Plane => to - from,
            Self::Sphere => self.wrap(to - from).to_radians().sin(),
        }
    }

    /// The factor by which the middle of a line is further from the equator than its ends.
    fn bulge(self, from: Point, to: Point) -> f64 {
        match self {
            Self::Plane => 1.0,
            Self::Sphere => (self.wrap(to.x - from.x) / 2.0).to_radians().cos().recip(),
        }
    }

    /// A point on the line between two others.
    pub(super) fn between(self, from: Point, to: Point) -> Point {
        Point {
            x: self.wrap(from.x + self.wrap(to.x - from.x) / 2.0),
            y: from.y.midpoint(to.y) * self.bulge(from, to),
        }
    }
}

/// A box with sides along the axes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    low: Point,
    high: Point,
}

impl Bounds {
    pub(super) const fn of(point: Point) -> Self {
        Self {
            low: point,
            high: point,
        }
    }

    const fn join(self, other: Self) -> Self {
        let low = other.low;
        let high = other.high;
        Self {
            low: Point {
                x: self.low.x.min(low.x),
                y: self.low.y.min(low.y),
            },
            high: Point {
                x: self.high.x.max(high.x),
                y: self.high.y.max(high.y),
            },
        }
    }

    #[inline]
    pub(super) fn meets(&self, other: &Self) -> bool {
        let reaches = |high: Point, low: Point| high.x >= low.x && high.y >= low.y;
        reaches(self.high, other.low) && reaches(other.high, self.low)
    }
}

/// The line between two points.
#[derive(Debug)]
pub(super) struct Edge {
    pub(super) from: Point,
    pub(super) to: Point,
    pub(super) bounds: Bounds,
    pub(super) surface: Surface,
}

impl Edge {
    fn new(from: Point, to: Point, surface: Surface) -> Self {
        let mut bounds = Bounds::of(from).join(Bounds::of(to));
        let Bounds { low, high } = &mut bounds;
        let bulge = surface.bulge(from, to);
        low.y = low.y.min(low.y * bulge);
        high.y = high.y.max(high.y * bulge);
        if surface == Surface::Sphere && high.x - low.x > 180.0 {
            low.x = -180.0;
            high.x = 180.0;
        }
        Self {
            from,
            to,
            bounds,
            surface,
        }
    }

    /// `Greater` if `point` is to the left of the line through the edge, `Equal` if it is on it.
    fn side(&self, point: Point) -> Ordering {
        let from = self.from;
        let to = self.to;
        let surface = self.surface;
        let terms = [
            point.y * surface.span(from.x, to.x),
            from.y * surface.span(to.x, point.x),
            to.y * surface.span(point.x, from.x),
        ];

        // An area that is within the rounding error of its terms counts as 0.
        let per_x = match surface {
            Surface::Plane => 1.0,
            Surface::Sphere => 1.0_f64.to_radians(),
        };
        let rounding_of_x = from.x.abs().max(to.x.abs()) * per_x * (from.y.abs() + to.y.abs());
        let size = terms.iter().map(|term| term.abs()).sum::<f64>() + rounding_of_x;
        let area: f64 = terms.iter().sum();
        if area.abs() <= TOLERANCE * size {
            Ordering::Equal
        } else {
            area.total_cmp(&0.0)
        }
    }

    /// How far east of `point` the two ends are, if the edge does not pass on the other side of the earth.
    fn ends_east_of(&self, point: Point) -> Option<[f64; 2]> {
        let [from, to] = [self.from, self.to].map(|end| self.surface.wrap(end.x - point.x));
        (self.surface == Surface::Plane || (to - from).abs() <= 180.0).then_some([from, to])
    }

    /// Whether `point` is on the edge.
    pub(super) fn has(&self, point: Point) -> bool {
        let spans = |[from, to]: [f64; 2]| from.min(to) <= 0.0 && from.max(to) >= 0.0;
        self.bounds.meets(&Bounds::of(point))
            && self.ends_east_of(point).is_some_and(spans)
            && self.side(point).is_eq()
    }

    /// Whether the edge crosses the line from `point` to the north. Of two edges that meet on it, the eastern one does.
    fn passes_above(&self, point: Point) -> bool {
        let is_above = point.y < self.bounds.low.y;
        let ends = self.ends_east_of(point);
        match ends.map(|ends| ends.map(|east| east > 0.0)) {
            Some([false, true]) => is_above || self.side(point).is_lt(),
            Some([true, false]) => is_above || self.side(point).is_gt(),
            _ => false,
        }
    }

    /// Whether the two edges cross at a point that is no end of them.
    pub(super) fn crosses(&self, other: &Self) -> bool {
        // With the other combination of sides, the great circles of the edges would meet on the far side of the earth.
        let side = self.side(other.from);
        side.is_ne()
            && self.side(other.to) == side.reverse()
            && other.side(self.to) == side
            && other.side(self.from) == side.reverse()
    }
}

/// Where a point is in relation to an area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Inside,
    Border,
    Outside,
}

/// A closed line, and the area inside it. On the earth that is the side without a pole, or else with the nearer one.
#[derive(Debug)]
pub(super) struct Ring {
    pub(super) edges: Box<[Edge]>,
    /// A tree of boxes: those of each [`GROUP`] of edges, then those of each group of these, and so on.
    levels: Box<[Box<[Bounds]>]>,
    /// See [`Self::take_work`].
    work: Cell<u64>,
    /// The box of the area.
    pub(super) bounds: Bounds,
    has_north_pole: bool,
}

impl Ring {
    /// The ring through `points`, of which the last is the first; `None` if there is no edge.
    pub(super) fn new(points: &[Point], surface: Surface) -> Option<Self> {
        let points: Vec<Point> = points.iter().map(|&point| surface.project(point)).collect();
        let edge = |ends: &[Point]| Edge::new(ends[0], ends[1], surface);
        let edges: Box<[Edge]> = points.windows(2).map(edge).collect();
        let mut boxes: Box<[Bounds]> = edges.iter().map(|edge| edge.bounds).collect();
        let around = |group: &[Bounds]| group.iter().copied().reduce(Bounds::join);
        let mut levels = Vec::new();
        while boxes.len() > GROUP {
            boxes = boxes.chunks(GROUP).filter_map(around).collect();
            levels.push(boxes.clone());
        }
        let mut bounds = around(&boxes)?;

        // A ring that goes all the way around the earth encloses a pole: the nearer one.
        let eastwards = |edge: &Edge| surface.wrap(edge.to.x - edge.from.x);
        let winding: f64 = edges.iter().map(eastwards).sum();
        let has_pole = surface == Surface::Sphere && winding.abs() > 180.0;
        let has_north_pole = has_pole && bounds.low.y + bounds.high.y >= 0.0;
        if has_north_pole {
            bounds.high.y = f64::INFINITY;
        } else if has_pole {
            bounds.low.y = f64::NEG_INFINITY;
        }

        Some(Self {
            edges,
            levels: levels.into(),
            work: Cell::new(0),
            bounds,
            has_north_pole,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        let boxes: usize = self.levels.iter().map(|level| size_of_val(&**level)).sum();
        size_of::<Self>() + size_of_val(&*self.edges) + boxes
    }

    /// The number of boxes that [`Self::near`] has compared since the last call.
    pub(super) fn take_work(&self) -> u64 {
        self.work.take()
    }

    /// The edges whose boxes meet `bounds`, with their numbers.
    pub(super) fn near(&self, bounds: Bounds) -> impl Iterator<Item = (usize, &Edge)> {
        let mut next = 0;
        std::iter::from_fn(move || {
            loop {
                let (number, edge) = (next, self.edges.get(next)?);
                self.work.update(|work| work.wrapping_add(1));

                // Skip the largest group that begins with this edge, and lies elsewhere.
                let height = (number.trailing_zeros() as usize / GROUP_BITS).min(self.levels.len());
                let is_elsewhere = |level: &usize| {
                    !self.levels[level - 1][number >> (level * GROUP_BITS)].meets(&bounds)
                };
                let skipped = (1..=height).rev().find(is_elsewhere);
                next += 1 << (skipped.unwrap_or(0) * GROUP_BITS);
                if skipped.is_none() && edge.bounds.meets(&bounds) {
                    return Some((number, edge));
                }
            }
        })
    }

    pub(super) fn locate(&self, point: Point) -> Location {
        let mut northwards = Bounds::of(point);
        if !self.bounds.meets(&northwards) {
            return Location::Outside;
        }
        northwards.high.y = f64::INFINITY;
        let mut is_inside = self.has_north_pole;
        for (_, edge) in self.near(northwards) {
            if edge.has(point) {
                return Location::Border;
            }
            is_inside ^= edge.passes_above(point);
        }
        if is_inside {
            Location::Inside
        } else {
            Location::Outside
        }
    }
}
