//! Reads points and polygons in the Well-Known Text (WKT) format.

use super::geometry::{cross, parts};
use super::ring::{Location, Ring, Surface};
use dovetail_seam::index::{Point, Shape};

/// The most points of a polygon. Two polygons are compared in one piece, in a time that can grow with their product.
const MAX_POINTS: usize = 10_000;

/// Reads a `POINT` or a `POLYGON`. A ring need not repeat its first point, and may run in either direction.
///
/// # Errors
/// The reason why it is no valid geometry, without the words that say whether a document or a query has it.
pub fn parse(wkt: &[u8]) -> Result<Shape, String> {
    let mut reader = Reader {
        wkt,
        rest: wkt,
        points: 0,
    };
    let shape = match reader.token() {
        b"POINT" if wkt.starts_with(b"P") => {
            reader.expect("(")?;
            let point = reader.point()?;
            reader.expect(")")?;
            Shape::Point(point)
        }
        b"POLYGON" if wkt.starts_with(b"P") => Shape::Polygon(reader.list(Reader::ring)?),
        _ => return Err("unknown geometry type".to_owned()),
    };

    match (reader.token(), &shape) {
        ([], Shape::Point(_)) => {}
        ([], Shape::Polygon(rings)) => validate(rings)?,
        (token, _) => return Err(reader.error("Too many tokens", token)),
    }
    Ok(shape)
}

fn invalid(fault: &str) -> String {
    format!("invalid geometry: Geometry has {fault}")
}

struct Reader<'w> {
    wkt: &'w [u8],
    rest: &'w [u8],
    /// The number of points that were read.
    points: usize,
}

impl<'w> Reader<'w> {
    /// Takes a parenthesis, a comma or a word; nothing at the end.
    fn token(&mut self) -> &'w [u8] {
        let rest = self.rest.trim_ascii_start();
        let ends = |byte: &u8| byte.is_ascii_whitespace() || b"(),".contains(byte);
        let len = rest.iter().position(ends);
        let (token, rest) = rest.split_at(len.map_or(rest.len(), |at| at.max(1)));
        self.rest = rest;
        token
    }

    /// Takes the next token if it is `sign`.
    fn skip(&mut self, sign: &[u8]) -> bool {
        let rest = self.rest.trim_ascii_start().strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn error(&self, what: &str, token: &[u8]) -> String {
        let [token, wkt] =
            [token, self.wkt].map(|text| String::from_utf8_lossy(&text[..text.len().min(100)]));
        let error = match &*token {
            "" => format!("{what} in '{wkt}'"),
            _ => format!("{what} at '{token}' in '{wkt}'"),
        };
        error.replace(['\r', '\n'], " ")
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        match self.token() {
            token if token == sign.as_bytes() => Ok(()),
            token => Err(self.error(&format!("Expected '{sign}'"), token)),
        }
    }

    fn number(&mut self) -> Result<f64, String> {
        const NO_NUMBER: &str =
            "bad lexical cast: source type value could not be interpreted as target";
        let token = self.token();
        let text = str::from_utf8(token).ok();
        match text.and_then(|text| text.parse::<f64>().ok()) {
            Some(number) if number.is_finite() => Ok(number),
            Some(_) => Err(invalid("point(s) with invalid coordinate(s)")),
            None => Err(self.error(NO_NUMBER, token)),
        }
    }

    fn point(&mut self) -> Result<Point, String> {
        self.points += 1;
        if self.points > MAX_POINTS {
            return Err(invalid(&format!("more than {MAX_POINTS} points")));
        }
        Ok(Point {
            x: self.number()?,
            y: self.number()?,
        })
    }

    /// Reads items between parentheses. The commas between them may be left out.
    fn list<T>(&mut self, item: fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let mut items = Vec::new();
        if !self.skip(b"EMPTY") {
            self.expect("(")?;
            while !self.skip(b")") {
                if self.rest.is_empty() {
                    self.expect(")")?;
                }
                items.push(item(self)?);
                self.skip(b",");
            }
        }
        if items.is_empty() {
            return Err(invalid("too few points"));
        }
        Ok(items)
    }

    fn ring(&mut self) -> Result<Vec<Point>, String> {
        let mut points = self.list(Self::point)?;
        points.push(points[0]);
        points.dedup();
        if points.len() < 4 {
            return Err(invalid("too few points"));
        }
        Ok(points)
    }
}

/// Refuses a polygon that has no clear inside, neither in a plane nor on the earth.
fn validate(rings: &[Vec<Point>]) -> Result<(), String> {
    match fault(rings, Surface::Plane) {
        Some(found) if fault(rings, Surface::Sphere).is_some() => Err(invalid(found)),
        _ => Ok(()),
    }
}

/// Why the polygon with these rings is invalid, if it is. The first ring is the outer boundary.
fn fault(rings: &[Vec<Point>], surface: Surface) -> Option<&'static str> {
    const CROSSING: &str = "invalid self-intersections";
    let rings = rings.iter().filter_map(|ring| Ring::new(ring, surface));
    let rings: Vec<Ring> = rings.collect();

    // Check each ring alone: no edge may double back on the next one, or meet any other edge.
    for ring in &rings {
        let count = ring.edges.len();
        for (index, edge) in ring.edges.iter().enumerate() {
            let next = &ring.edges[(index + 1) % count];
            if edge.has(next.to) || next.has(edge.from) {
                return Some("spikes");
            }
        }
        for (index, edge) in ring.edges.iter().enumerate() {
            let mut others = ring
                .near(edge.bounds)
                .filter(|&(other, _)| other != index && other != (index + 1) % count);
            if others.any(|(_, other)| other.has(edge.to) || other.crosses(edge)) {
                return Some(CROSSING);
            }
        }
    }

    // No ring may cross an earlier one.
    if (1..rings.len()).any(|index| cross(&rings[index..=index], &rings[..index])) {
        return Some(CROSSING);
    }

    // Every part of each hole must lie inside the outer ring.
    let (outer, holes) = rings.split_at(1);
    parts(holes, outer).find_map(|part| match part {
        Location::Inside => None,
        Location::Border => Some(CROSSING),
        Location::Outside => Some("interior rings defined outside the outer boundary"),
    })
}
