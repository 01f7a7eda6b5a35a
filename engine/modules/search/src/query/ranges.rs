//! The parts of a query that ask for numbers, geo points and geoshapes.

use super::Test;
use super::lexer::{Kind, Token};
use super::parser::Parser;
use super::terms::TERMS;
use crate::text::utf8_lossy;
use dovetail_base::double::parse_bound;
use dovetail_command::options::is;
use dovetail_seam::index::{Condition, Point, Relation};
use std::ops::Bound;

/// The tokens that can stand for a number.
pub(super) const NUMBERS: &[Kind] = &[Kind::Number, Kind::Parameter];

/// The steps for reading and checking a point of a polygon.
const POINT_STEPS: u64 = 50;

/// The relations of shapes, in the order of their numbers in FT.EXPLAIN.
pub(super) const RELATIONS: [(&str, Relation); 4] = [
    ("CONTAINS", Relation::Contains),
    ("WITHIN", Relation::Within),
    ("DISJOINT", Relation::Disjoint),
    ("INTERSECTS", Relation::Intersects),
];

/// The length in metres of the unit of a radius.
pub(crate) fn metres_in(unit: &[u8]) -> Option<f64> {
    let units = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];
    units
        .iter()
        .find(|(name, _)| is(unit, name))
        .map(|(_, metres)| *metres)
}

/// A number with the `(` and `-` before it. Only the following tokens show whether it is a bound or a coordinate.
#[derive(Clone, Copy, Debug)]
struct Operand<'q> {
    token: Token<'q>,
    sign: f64,
    is_exclusive: bool,
}

/// The error for a parameter that should be a number.
pub(super) fn invalid_number(token: Token<'_>, value: &[u8]) -> String {
    let value = utf8_lossy(value);
    let name = utf8_lossy(token.text);
    format!("Invalid numeric value ({value}) for parameter `{name}`")
}

impl<'q> Parser<'q> {
    /// Parses what follows `@name:[`: a shape, a vector range, a numeric range, or a geo circle.
    pub(super) fn range(&mut self, name: Token<'q>) -> Result<Test, String> {
        if !self.is_dialect_1() && matches!(self.kind(), Kind::Word | Kind::Quoted) {
            let keyword = self.lexer.advance();
            let first = self.take(NUMBERS)?;
            if first.is_parameter && self.eat(b']') {
                return self.shape(name, keyword, first);
            }
            return self.vector_range(name, keyword, first);
        }

        let first = self.number_with_marks()?;
        // From dialect 2 on, `[5]` means `[5 5]`.
        let second =
            if !self.is_dialect_1() && !first.is_exclusive && self.kind() == Kind::Mark(b']') {
                first
            } else {
                self.number_with_marks()?
            };
        if self.eat(b']') {
            let range = Condition::Range(self.bound(first, "lower")?, self.bound(second, "upper")?);
            return self.condition(name, "NUMERIC", range);
        }

        if !self.is_dialect_1() && (first.is_exclusive || second.is_exclusive) {
            return Err(self.unexpected());
        }
        let circle = self.circle(first, second)?;
        self.condition(name, "GEO", circle)
    }

    /// Parses an operator such as `>=` after `@name`, and its operand.
    pub(super) fn comparison(&mut self, name: Token<'q>) -> Result<Test, String> {
        let operator = self.lexer.advance().text;
        let operand = self.number_with_marks()?;
        let number = self.signed(operand)?;
        let bound = match operator {
            b"<" | b">" => Bound::Excluded(number),
            _ => Bound::Included(number),
        };
        let range = match operator {
            [b'<', ..] => Condition::Range(Bound::Included(f64::NEG_INFINITY), bound),
            [b'>', ..] => Condition::Range(bound, Bound::Included(f64::INFINITY)),
            _ => Condition::Range(bound, bound),
        };
        let test = self.condition(name, "NUMERIC", range)?;
        Ok(match operator {
            b"!=" => Test::Not(Box::new(test.into())),
            _ => test,
        })
    }

    /// The value of one of [`NUMBERS`].
    pub(super) fn number(&mut self, token: Token<'q>) -> Result<f64, String> {
        let value = self.value(token)?;
        parse_bound(value).ok_or_else(|| invalid_number(token, value))
    }

    /// Asks a field of the type `kind` for `condition`.
    fn condition(&self, name: Token<'_>, kind: &str, condition: Condition) -> Result<Test, String> {
        Ok(Test::of_field(self.field(name, Some(kind))?, condition))
    }

    /// A number after `(` and `-`, which dialect 1 takes in any order.
    fn number_with_marks(&mut self) -> Result<Operand<'q>, String> {
        let mut is_exclusive = self.eat(b'(');
        let mut sign = 1.0;
        loop {
            if self.eat(b'-') {
                sign = -sign;
            } else if self.is_dialect_1() && self.eat(b'(') {
                is_exclusive = true;
            } else {
                let token = self.take(NUMBERS)?;
                return Ok(Operand {
                    token,
                    sign,
                    is_exclusive,
                });
            }
        }
    }

    fn signed(&mut self, operand: Operand<'q>) -> Result<f64, String> {
        Ok(self.number(operand.token)? * operand.sign)
    }

    /// One end of a range. A parameter may have the `(` in its value.
    fn bound(&mut self, operand: Operand<'q>, end: &str) -> Result<Bound<f64>, String> {
        let value = self.value(operand.token)?;
        let after_mark = value.strip_prefix(b"(");
        let number = parse_bound(after_mark.unwrap_or(value));
        let number = number.ok_or_else(|| format!("Bad {end} range: {}", utf8_lossy(value)))?;
        Ok(if operand.is_exclusive || after_mark.is_some() {
            Bound::Excluded(number * operand.sign)
        } else {
            Bound::Included(number * operand.sign)
        })
    }

    /// Parses the radius and the unit after the longitude and the latitude of a centre.
    fn circle(&mut self, x: Operand<'q>, y: Operand<'q>) -> Result<Condition, String> {
        let radius = self.number_with_marks()?;
        let unit = if self.is_dialect_1() {
            self.take(&[Kind::Word])?
        } else {
            self.take(TERMS)?
        };
        self.require(b']')?;
        let x = self.signed(x)?;
        let y = self.signed(y)?;
        let radius = self.signed(radius)?;
        let problem = match metres_in(self.value(unit)?) {
            None => "unit",
            _ if x.abs() > 180.0 || y.abs() > 90.0 => "lat/lon",
            _ if radius <= 0.0 => "radius",
            Some(metres) => return Ok(Condition::Circle(Point { x, y }, radius * metres)),
        };
        Err(format!("Invalid GeoFilter {problem}"))
    }

    /// `@name:[relation $shape]`.
    fn shape(
        &mut self,
        name: Token<'q>,
        relation: Token<'q>,
        shape: Token<'q>,
    ) -> Result<Test, String> {
        let Some(&(_, relation)) = RELATIONS.iter().find(|(word, _)| relation.is_word(word)) else {
            let at = shape.at;
            return Err(format!(
                "Syntax error: Expecting a geoshape predicate at offset {at}"
            ));
        };

        let text = self.value(shape)?;
        self.spend(POINT_STEPS * memchr::memchr_iter(b',', text).count() as u64)?;
        let shape = dovetail_indexes::shapes::parse(text)
            .map_err(|problem| format!("Error querying geoshape index: {problem}"))?;
        self.condition(name, "GEOSHAPE", Condition::Shape(relation, shape))
    }
}
