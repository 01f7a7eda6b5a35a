//! Random values and conditions of each kind, and the plainest way to say which meet which.

use dovetail_base::rng::Rng;
use dovetail_seam::index::{Condition, Kind, Pattern, Point, Relation, Shape, Value};
use std::ops::{Bound, RangeBounds as _};

/// The components of a vector: small integers as `f32`, so that distances are exact.
pub(super) const DIMENSION: usize = 4;

/// A [`Value`] that owns its parts.
#[derive(Clone, Debug)]
pub(super) enum OwnedValue {
    /// The term, its field, its position and its weight.
    Term(String, u8, u32, u32),
    Tag(String),
    Number(f64),
    GeoPoint(Point),
    Shape(Shape),
    Vector(Vec<u8>),
}

impl OwnedValue {
    pub(super) fn value(&self) -> Value<'_> {
        match self {
            &Self::Term(ref term, field, position, weight) => Value::Term {
                term: term.as_bytes(),
                field,
                position,
                weight,
            },
            Self::Tag(tag) => Value::Tag(tag.as_bytes()),
            Self::Number(number) => Value::Number(*number),
            Self::GeoPoint(geo_point) => Value::GeoPoint(*geo_point),
            Self::Shape(shape) => Value::Shape(shape),
            Self::Vector(vector) => Value::Vector(vector),
        }
    }

    pub(super) fn term(&self) -> Option<&str> {
        match self {
            Self::Term(term, ..) | Self::Tag(term) => Some(term),
            _ => None,
        }
    }

    /// The squared distance of a vector to another.
    pub(super) fn distance(&self, other: &[u8]) -> Option<f64> {
        let Self::Vector(own) = self else { return None };
        let pairs = own.as_chunks().0.iter().zip(other.as_chunks().0);
        let gaps = pairs.map(|(&a, &b)| f32::from_le_bytes(a) - f32::from_le_bytes(b));
        Some(gaps.map(|gap| f64::from(gap * gap)).sum())
    }

    pub(super) fn meets(&self, condition: &Condition) -> bool {
        match (self, condition) {
            (_, Condition::Term(wanted)) => {
                self.term().is_some_and(|term| term.as_bytes() == wanted)
            }
            (Self::Number(number), &Condition::Range(low, high)) => (low, high).contains(number),
            (&Self::GeoPoint(geo_point), &Condition::Circle(centre, radius)) => {
                arc(geo_point, centre) <= radius
            }
            (Self::Shape(own), Condition::Shape(relation, given)) => lies(own, *relation, given),
            (_, Condition::Near { vector, radius, .. }) => {
                self.distance(vector).is_some_and(|found| found <= *radius)
            }
            _ => false,
        }
    }
}

/// The metres between two geo points, from the straight line through the earth.
fn arc(from: Point, to: Point) -> f64 {
    let [from, to] = [from, to].map(|geo_point| {
        let x = geo_point.x.to_radians();
        let y = geo_point.y.to_radians();
        [y.cos() * x.cos(), y.cos() * x.sin(), y.sin()]
    });
    let squares = from.iter().zip(to).map(|(from, to)| (from - to).powi(2));
    2.0 * (squares.sum::<f64>().sqrt() / 2.0).min(1.0).asin() * 6_372_797.560_856
}

/// The relations of points and of upright rectangles.
fn lies(own: &Shape, relation: Relation, given: &Shape) -> bool {
    let corners = |shape: &Shape| match shape {
        Shape::Point(point) => (*point, *point),
        Shape::Polygon(rings) => (rings[0][0], rings[0][2]),
    };
    let (low, high) = corners(own);
    let (given_low, given_high) = corners(given);
    let up_to = |a: Point, b: Point| a.x <= b.x && a.y <= b.y;
    let below = |a: Point, b: Point| a.x < b.x && a.y < b.y;
    match relation {
        Relation::Within if low == high => below(given_low, low) && below(high, given_high),
        Relation::Within => up_to(given_low, low) && up_to(high, given_high),
        Relation::Contains => lies(given, Relation::Within, own),
        Relation::Intersects => up_to(low, given_high) && up_to(given_low, high),
        Relation::Disjoint => !lies(own, Relation::Intersects, given),
    }
}

pub(super) fn selects(pattern: &Pattern, term: &str) -> bool {
    let text = |bytes| str::from_utf8(bytes).unwrap();
    let letters = |text: &str| text.chars().collect::<Vec<_>>();
    match pattern {
        Pattern::Exact(part) => term == text(part),
        Pattern::Prefix(part) => term.starts_with(text(part)),
        Pattern::Suffix(part) => term.ends_with(text(part)),
        Pattern::Infix(part) => term.contains(text(part)),
        Pattern::Wildcard(part) => fits(&letters(text(part)), &letters(term)),
        Pattern::Fuzzy(part, edits) => is_near(&letters(text(part)), &letters(term), *edits),
    }
}

fn fits(pattern: &[char], term: &[char]) -> bool {
    match pattern {
        [] => term.is_empty(),
        ['*', rest @ ..] => (0..=term.len()).any(|at| fits(rest, &term[at..])),
        ['?', rest @ ..] => !term.is_empty() && fits(rest, &term[1..]),
        ['\\', plain, rest @ ..] | [plain, rest @ ..] => {
            term.first() == Some(plain) && fits(rest, &term[1..])
        }
    }
}

fn is_near(one: &[char], other: &[char], edits: u8) -> bool {
    match (one, other) {
        ([], rest) | (rest, []) => rest.len() <= usize::from(edits),
        ([a, one @ ..], [b, other @ ..]) if a == b => is_near(one, other, edits),
        _ => {
            let ways = [
                (&one[1..], other),
                (one, &other[1..]),
                (&one[1..], &other[1..]),
            ];
            edits > 0
                && ways
                    .iter()
                    .any(|(one, other)| is_near(one, other, edits - 1))
        }
    }
}

/// Draws values and conditions from few enough, so that they often meet.
pub(super) struct Random(pub(super) Rng);

impl Random {
    pub(super) fn below(&mut self, bound: u32) -> u32 {
        u32::try_from(self.0.below(u64::from(bound))).unwrap()
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(u32::try_from(all.len()).unwrap()) as usize]
    }

    /// Short terms are frequent and long ones rare; some share a long beginning.
    fn term(&mut self) -> String {
        let letters = [
            "a", "b", "\0", "\u{e8}", "\u{e9}", "\u{20ac}", "*", "?", "\\",
        ];
        let start = self.pick(&["", "", "", "", "abababab"]);
        let len = self.pick(&[0, 0, 0, 1, 2, 3, 4, 5]);
        (0..len).fold(start.to_owned(), |term, _| term + self.pick(&letters))
    }

    fn number(&mut self) -> f64 {
        match self.below(4) {
            0 => self.pick(&[
                0.0,
                -0.0,
                1.0,
                5e-324,
                -5e-324,
                f64::MAX,
                f64::INFINITY,
                f64::NEG_INFINITY,
            ]),
            _ => f64::from(self.below(2000)) / 4.0 - 250.0,
        }
    }

    /// The middle of a cell of `GEOADD`. Many are near the date line, or near the ends of the map.
    fn geo_point(&mut self) -> Point {
        const CELLS: u32 = 1 << 26;
        let spread = self.pick(&[1 << 10, 1 << 17, CELLS]);
        let [x, y] = [180.0, 85.051_128_78].map(|max| {
            let cell = (self.pick(&[CELLS, CELLS / 2]) - spread / 2 + self.below(spread)) % CELLS;
            ((f64::from(cell) + 0.5) / f64::from(CELLS) * 2.0 - 1.0) * max
        });
        Point { x, y }
    }

    fn shape(&mut self) -> Shape {
        let [x, y, width, height] = [20, 20, 9, 9].map(|bound| f64::from(self.below(bound)));
        if width == 0.0 || height == 0.0 {
            return Shape::Point(Point { x, y });
        }
        let east = x + width;
        let north = y + height;
        let corners = [(x, y), (east, y), (east, north), (x, north), (x, y)];
        Shape::Polygon(vec![corners.map(|(x, y)| Point { x, y }).to_vec()])
    }

    pub(super) fn vector(&mut self) -> Vec<u8> {
        let mut component = |_| f32::from(u8::try_from(self.below(30)).unwrap());
        (0..DIMENSION)
            .flat_map(|at| component(at).to_le_bytes())
            .collect()
    }

    /// The values of a document.
    pub(super) fn values(&mut self, kind: Kind) -> Vec<OwnedValue> {
        let most = if kind == Kind::Text {
            self.pick(&[6, 6, 6, 6, 6, 6, 6, 80])
        } else {
            self.pick(&[1, 1, 5])
        };
        let count = 1 + self.below(most);
        let mut position = 0;
        let value = |_| match kind {
            Kind::Text => {
                position += self.pick(&[1, 1, 1, 200, 100_000]);
                let field = self.pick(&[0, 0, 1, 127]);
                let weight = self.pick(&[0, 1, 1, 70_000]);
                OwnedValue::Term(self.term(), field, position, weight)
            }
            Kind::Tag => OwnedValue::Tag(self.term()),
            Kind::Number => OwnedValue::Number(self.number()),
            Kind::Geo => OwnedValue::GeoPoint(self.geo_point()),
            Kind::Shape => OwnedValue::Shape(self.shape()),
            Kind::Vector => OwnedValue::Vector(self.vector()),
        };
        (0..count).map(value).collect()
    }

    pub(super) fn condition(&mut self, kind: Kind) -> Condition {
        use Relation::{Contains, Disjoint, Intersects, Within};
        match kind {
            Kind::Text | Kind::Tag => Condition::Term(self.term().into()),
            Kind::Number => {
                let [low, high] = [(); 2].map(|()| {
                    let number = self.number();
                    self.pick(&[
                        Bound::Included(number),
                        Bound::Excluded(number),
                        Bound::Unbounded,
                    ])
                });
                Condition::Range(low, high)
            }
            Kind::Geo => {
                Condition::Circle(self.geo_point(), 1.01_f64.powf(f64::from(self.below(1750))))
            }
            Kind::Shape => Condition::Shape(
                self.pick(&[Within, Contains, Intersects, Disjoint]),
                self.shape(),
            ),
            Kind::Vector => Condition::Near {
                vector: self.vector(),
                radius: f64::from(self.below(200)),
                epsilon: None,
            },
        }
    }

    pub(super) fn pattern(&mut self) -> Pattern {
        let text = self.term().into_bytes();
        match self.below(8) {
            0 => Pattern::Exact(text),
            1 => Pattern::Prefix(text),
            2 => Pattern::Suffix(text),
            3 => Pattern::Infix(text),
            4 | 5 => Pattern::Wildcard(
                [
                    text,
                    self.pick(&["*", "?", "*?a*"]).into(),
                    self.term().into(),
                ]
                .concat(),
            ),
            _ => Pattern::Fuzzy(text, self.pick(&[1, 1, 2, 3, 4])),
        }
    }
}
