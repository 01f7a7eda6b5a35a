//! The syntax tree of a path.

use std::ops::Range;

use super::node::Value;
use super::step::{Index, PathStep};

/// A sequence of segments that selects values: `$.a[*]`, or `@.b` inside a filter.
#[derive(Debug)]
pub(super) struct Query {
    /// True if the query starts at the root, false if at the value that a filter tests.
    pub(super) from_root: bool,
    /// True if each segment is one name or one index, so that there is at most one match.
    pub(super) is_static: bool,
    pub(super) segments: Vec<Segment>,
}

/// One part of a query, such as `.a`, `[1, 2]` or `..*`.
#[derive(Debug)]
pub(super) struct Segment {
    /// True after `..`: the selectors apply to a value and to all of its descendants.
    pub(super) descends: bool,
    pub(super) selectors: Vec<Selector>,
}

impl Segment {
    /// Returns the segment as a step, if it is one name or one index.
    pub(super) fn step(&self) -> Option<PathStep<'_>> {
        match &self.selectors[..] {
            _ if self.descends => None,
            [Selector::Name(name)] => Some(PathStep::Name(name)),
            [Selector::Index(index)] => Some(PathStep::Index(*index)),
            _ => None,
        }
    }
}

/// A rule that selects children of a value.
#[derive(Debug)]
pub(super) enum Selector {
    Name(Vec<u8>),
    Index(Index),
    Wildcard,
    Slice(Slice),
    Filter(Box<Test>),
}

/// The selector `[start:end:step]`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) step: i64,
}

impl Slice {
    /// Returns the range from the lowest to the highest selected position in an array of `length`
    /// elements, and the distance between selected positions. Returns `None` if there are none.
    pub(super) fn positions(self, length: usize) -> Option<(Range<usize>, usize)> {
        let length = length as i128;
        let step = i128::from(self.step);
        // The position at which the slice begins by default, and the one before which it ends.
        let (first, end) = match step {
            1.. => (0, length),
            _ => (length - 1, -1),
        };

        let lowest = first.min(end);
        let highest = first.max(end);
        let bound = |index: i64| {
            let position = i128::from(index) + if index < 0 { length } else { 0 };
            position.clamp(lowest, highest)
        };
        let first = self.start.map_or(first, bound);
        let end = self.end.map_or(end, bound);

        let count = (end - first + step - step.signum())
            .checked_div(step)
            .filter(|&count| count > 0)?;
        let last = first + (count - 1) * step;
        let range = first.min(last).try_into().ok()?..(first.max(last) + 1).try_into().ok()?;
        Some((range, step.abs().min(length).try_into().ok()?))
    }
}

/// A condition, as in a filter.
#[derive(Debug)]
pub(super) enum Test {
    Constant(bool),
    /// True if the query has a match.
    Exists(Query),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Relation(Box<(Expression, Relation, Expression)>),
}

/// An operator or a function that takes two operands and is true or false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches(PatternUse),
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Size,
    Empty,
}

/// The way in which a regular expression is applied to a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PatternUse {
    /// `match()`: an I-Regexp must match the whole string.
    Match,
    /// `search()`: an I-Regexp must match a part of the string.
    Search,
    /// `=~`: a pattern in the syntax of Rust's `regex` must match a part of the string.
    Operator,
}

/// A literal or a query, and the functions that are applied to it from left to right.
///
/// `abs(@.a) + 1` is `@.a` with the calls `abs()` and `add(1)`. A long chain of operators thus
/// makes no deep tree, which would need a deep stack.
#[derive(Debug)]
pub(super) struct Expression {
    pub(super) source: Source,
    pub(super) calls: Vec<Call>,
}

/// The start of an expression.
#[derive(Debug)]
pub(super) enum Source {
    Literal(Value),
    Query(Query),
}

/// A function with its arguments after the first one.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) function: Function,
    pub(super) arguments: Vec<Expression>,
}

/// A function or an operator that yields values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Function {
    Length,
    Count,
    Value,
    Keys,
    First,
    Last,
    Index,
    Append,
    Concat,
    Unary(Unary),
    Binary(Binary),
    Aggregate(Aggregate),
}

/// A function of one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unary {
    Plus,
    Minus,
    Abs,
    Ceiling,
    Floor,
}

/// An operator between two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binary {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// A function of a list of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
    Average,
    StandardDeviation,
}

/// A parsed path or a part of it: either something that yields values, or a condition.
#[derive(Debug)]
pub(super) enum Term {
    Values(Expression),
    Test(Test),
}

impl Term {
    /// Makes the term that yields the values of `source`, without any function.
    pub(super) fn of(source: Source) -> Self {
        let calls = Vec::new();
        Self::Values(Expression { source, calls })
    }

    /// Makes the term that tests `relation` between `left` and `right`.
    pub(super) fn relation(left: Expression, relation: Relation, right: Expression) -> Self {
        Self::Test(Test::Relation(Box::new((left, relation, right))))
    }

    /// Returns the query, if the term is a query and nothing else.
    pub(super) fn as_query(&self) -> Option<&Query> {
        match self {
            Self::Values(Expression {
                source: Source::Query(query),
                calls,
            }) if calls.is_empty() => Some(query),
            _ => None,
        }
    }
}
