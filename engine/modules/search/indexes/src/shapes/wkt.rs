//! Reads points and polygons in the Well-Known Text (WKT) format.

use super::geometry::parts;
use super::ring::{Location, Ring, Surface};
use dovetail_seam::index::{Point, Shape};

/// How many boxes the check of a polygon may compare: this many for any polygon, and more for each of its points. The
/// work grows with the square of the points if most edges are long, so the rest of such a polygon is taken on trust.
const CHECK_WORK: u64 = 4_000_000;
const CHECK_WORK_PER_POINT: u64 = 100;

/// Reads a `POINT` or a `POLYGON`. A ring need not repeat its first point, and may run in either direction.
///
/// # Errors
/// The reason why it is no valid geometry, without the words that say whether a document or a query has it.
pub fn parse(wkt: &[u8]) -> Result<Shape, String> {
    let mut reader = Reader { wkt, rest: wkt };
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

/// Why the polygon with these rings is invalid, if [`CHECK_WORK`] suffices to find out. The first ring is the outer boundary.
fn fault(rings: &[Vec<Point>], surface: Surface) -> Option<&'static str> {
    const CROSSING: &str = "invalid self-intersections";
    let points: usize = rings.iter().map(Vec::len).sum();
    let mut work_left = CHECK_WORK + CHECK_WORK_PER_POINT * points as u64;
    let mut count_work = |ring: &Ring| {
        work_left = work_left.checked_sub(1 + ring.take_work())?;
        Some(())
    };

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
            count_work(ring)?;
        }
    }

    // No ring may cross an earlier one.
    for (index, ring) in rings.iter().enumerate() {
        for earlier in &rings[..index] {
            let is_near = earlier.bounds.meets(&ring.bounds);
            for edge in if is_near { &*ring.edges } else { &[] } {
                if earlier
                    .near(edge.bounds)
                    .any(|(_, other)| edge.crosses(other))
                {
                    return Some(CROSSING);
                }
                count_work(earlier)?;
            }
            count_work(earlier)?;
        }
    }

    // Every part of each hole must lie inside the outer ring.
    let (outer, holes) = rings.split_at(1);
    for part in parts(holes, outer) {
        match part {
            Location::Inside => count_work(&outer[0])?,
            Location::Border => return Some(CROSSING),
            Location::Outside => return Some("interior rings defined outside the outer boundary"),
        }
    }
    None
}
