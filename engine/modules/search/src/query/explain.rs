//! The tree of a query as FT.EXPLAIN prints it.

use super::ranges::RELATIONS;
use super::terms::is_expansion;
use super::{Knn, Node, Proximity, Query, Test};
use crate::expression::number_text;
use crate::schema::Schema;
use crate::text::utf8_lossy;
use dovetail_seam::index::{Condition, Pattern, Point, Shape, TextFields};
use std::borrow::Cow;
use std::ops::Bound;

/// The lines of FT.EXPLAIN. Each ends with a line break.
pub(crate) fn explain(query: &Query, schema: &Schema) -> String {
    let mut printer = Printer {
        schema,
        text: String::new(),
        depth: 0,
    };
    match &query.knn {
        None => printer.node(&query.root),
        Some(knn) if query.root.test == Test::All => {
            printer.line(&format!("VECTOR {}", printer.knn(knn)))
        }
        Some(knn) => {
            let end = format!(" => {}", printer.knn(knn));
            printer.block("VECTOR {", &end, |printer| printer.node(&query.root));
        }
    }
    printer.text
}

struct Printer<'s> {
    schema: &'s Schema,
    text: String,
    depth: usize,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth));
        self.text.extend([line, "\n"]);
    }

    /// The line `head`, the lines of `inside` with an indent, and a closing brace before `end`.
    fn block(&mut self, head: &str, end: &str, inside: impl FnOnce(&mut Self)) {
        self.line(head);
        self.depth += 1;
        inside(self);
        self.depth -= 1;
        self.line(&format!("}}{end}"));
    }

    fn name(&self, field: usize) -> Cow<'_, str> {
        utf8_lossy(&self.schema.fields[field].name)
    }

    /// Prints `node`: a leaf as one line, and any other node as a block with its parts.
    fn node(&mut self, node: &Node) {
        let end = attributes(node);
        let line = match &node.test {
            Test::All => "<WILDCARD>".to_owned(),
            Test::Nothing => "<empty>".to_owned(),
            Test::Term(pattern, fields) => self.prefix(*fields) + &pattern_text(pattern),
            Test::Missing { field } => format!("ISMISSING{{{}}}", self.name(*field)),
            Test::Field {
                field,
                condition,
                distance_as,
            } => condition_text(&self.name(*field), condition, distance_as.as_deref()),
            Test::Tags { field, patterns } => {
                let head = format!("TAG:@{} {{", self.name(*field));
                return self.block(&head, &end, |printer| {
                    patterns
                        .iter()
                        .for_each(|tag| printer.line(&pattern_text(tag)))
                });
            }
            Test::Not(part) => return self.block("NOT{", &end, |printer| printer.node(part)),
            Test::Optional(part) => {
                return self.block("OPTIONAL{", &end, |printer| printer.node(part));
            }
            Test::And(_, near) if near.is_phrase => return self.group("EXACT", node),
            Test::And(..) => return self.group("INTERSECT", node),
            Test::Or(_) => return self.group("UNION", node),
        };
        self.line(&(line + &end));
    }

    /// Prints an intersection or a union.
    fn group(&mut self, name: &str, node: &Node) {
        let parts = node.parts();
        let prefix = self.prefix(node.common_fields().unwrap_or(TextFields::MAX));
        let is_expanded = matches!(node.test, Test::Or(_)) && is_expansion(parts);
        self.block(
            &format!("{prefix}{name} {{"),
            &attributes(node),
            |printer| {
                for (index, part) in parts.iter().enumerate() {
                    printer.node(part);
                    if is_expanded && index > 0 {
                        printer
                            .text
                            .insert_str(printer.text.len() - 1, "(expanded)");
                    }
                }
            },
        );
    }

    /// `@a|b:` for these text fields; nothing for all.
    fn prefix(&self, fields: TextFields) -> String {
        let all = self.schema.fields.iter();
        let selected = all.filter(|field| field.text_bit() & fields != 0);
        let names: Vec<_> = selected.map(|field| utf8_lossy(&field.name)).collect();
        match fields {
            TextFields::MAX => String::new(),
            0 => "@NULL:".to_owned(),
            _ => format!("@{}:", names.join("|")),
        }
    }

    fn knn(&self, knn: &Knn) -> String {
        let effort = knn
            .ef_runtime
            .map(|effort| format!(", EF_RUNTIME = {effort}"));
        format!(
            "{{K={} nearest vectors in vector index associated with field @{}{}, yields distance as `{}`}}",
            knn.count,
            self.name(knn.field),
            effort.unwrap_or_default(),
            utf8_lossy(&knn.distance_as)
        )
    }
}

/// Formats the attributes of `node`, which follow it in the explanation.
fn attributes(node: &Node) -> String {
    let mut list = String::new();
    if node.weight != 1.0 {
        list = format!(" $weight: {};", number_text(node.weight));
    }
    match &node.test {
        Test::Term(Pattern::Exact(_), _) if !list.is_empty() => {
            return format!(" => {{{}}}", list.trim_start());
        }
        Test::And(_, proximity) if !proximity.is_phrase && *proximity != Proximity::default() => {
            list.extend(proximity.slop.map(|slop| format!(" $slop: {slop};")));
            list += &format!(" $inorder: {};", proximity.is_in_order);
        }
        _ => {}
    }
    if list.is_empty() {
        list
    } else {
        format!(" => {{{list} }}")
    }
}

fn pattern_text(pattern: &Pattern) -> String {
    match pattern {
        Pattern::Exact(term) if term.is_empty() => "\"\"".to_owned(),
        Pattern::Exact(term) => utf8_lossy(term).into_owned(),
        Pattern::Prefix(term) => format!("PREFIX{{{}*}}", utf8_lossy(term)),
        Pattern::Suffix(term) => format!("SUFFIX{{*{}}}", utf8_lossy(term)),
        Pattern::Infix(term) => format!("INFIX{{*{}*}}", utf8_lossy(term)),
        Pattern::Wildcard(term) => format!("WILDCARD{{{}}}", utf8_lossy(term)),
        Pattern::Fuzzy(term, _) => format!("FUZZY{{{}}}", utf8_lossy(term)),
    }
}

/// The line for a condition on `field`.
fn condition_text(field: &str, condition: &Condition, distance_as: Option<&[u8]>) -> String {
    match condition {
        Condition::Term(term) => utf8_lossy(term).into_owned(),
        Condition::Range(lower, upper) => {
            let end = |bound: &Bound<f64>, infinity| match *bound {
                Bound::Included(number) => (number, "<="),
                Bound::Excluded(number) => (number, "<"),
                Bound::Unbounded => (infinity, "<="),
            };
            let (from, left) = end(lower, -f64::INFINITY);
            let (to, right) = end(upper, f64::INFINITY);
            format!("NUMERIC {{{from:.6} {left} @{field} {right} {to:.6}}}")
        }
        Condition::Circle(Point { x, y }, metres) => {
            format!("GEO {field}:{{{x:.6},{y:.6} --> {metres:.6} m}}")
        }
        Condition::Shape(relation, shape) => {
            // A relation is printed as its position in `RELATIONS`, counted from 1.
            let number = 1 + RELATIONS
                .iter()
                .take_while(|(_, other)| other != relation)
                .count();
            format!("GEOSHAPE{{{number} {}}}", shape_text(shape))
        }
        Condition::Near {
            radius, epsilon, ..
        } => {
            let mut text = format!(
                "VECTOR {{Vectors that are within {} distance radius in vector index associated with field @{field}",
                number_text(*radius)
            );
            text.extend(epsilon.map(|epsilon| format!(", epsilon = {}", number_text(epsilon))));
            text.extend(
                distance_as.map(|name| format!(", yields distance as `{}`", utf8_lossy(name))),
            );
            text + "}"
        }
    }
}

/// A shape as well-known text.
fn shape_text(shape: &Shape) -> String {
    let list = |points: &[Point]| {
        let text = |point: &Point| format!("{} {}", point.x, point.y);
        let points: Vec<_> = points.iter().map(text).collect();
        format!("({})", points.join(","))
    };
    match shape {
        Shape::Point(point) => format!("POINT{}", list(&[*point])),
        Shape::Polygon(rings) => {
            let rings: Vec<_> = rings.iter().map(|ring| list(ring)).collect();
            format!("POLYGON({})", rings.join(","))
        }
    }
}
