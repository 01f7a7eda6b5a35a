//! The query language: the tree of a query, its parser for all dialects, and its text in FT.EXPLAIN.
//!
//! The tree is ready to run: parameters are replaced, escapes and stop words are gone, words are in lower case, names
//! are positions in the schema, and each word is joined with its stem and its synonyms.

mod attributes;
mod explain;
mod lexer;
mod marking;
mod parser;
mod ranges;
#[cfg(test)]
mod tests;
mod vectors;
mod words;

pub(crate) use explain::explain;
pub(crate) use marking::Marking;
pub(crate) use parser::parse;

use crate::schema::Schema;
use crate::text::Language;
use dovetail_seam::index::{Condition, Pattern, TextFields};

/// A parsed query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Query {
    pub(crate) root: Node,
    /// `=>[KNN ...]`, for which `root` is the filter.
    pub(crate) knn: Option<Knn>,
}

/// A part of a query with its attributes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub(crate) test: Test,
    /// `$weight`; 1 without it.
    pub(crate) weight: f64,
}

impl From<Test> for Node {
    fn from(test: Test) -> Self {
        Self { test, weight: 1.0 }
    }
}

impl Node {
    /// The fields of its words, if it has only words and they are all in the same fields.
    fn common_fields(&self) -> Option<TextFields> {
        match &self.test {
            Test::Word { fields, .. } => Some(*fields),
            Test::Not(part) | Test::Optional(part) => part.common_fields(),
            Test::And { all: parts, .. } | Test::Or(parts) => {
                let mut each = parts.iter().map(Self::common_fields);
                each.next()?
                    .filter(|first| each.all(|it| it == Some(*first)))
            }
            _ => None,
        }
    }
}

/// What a part of a query asks of a document. `field` is a position in the schema, and that field is indexed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Test {
    /// `*`.
    All,
    /// An empty query, or a part that nothing can match.
    Nothing,
    /// Words of the text index, in one of `fields`. A stem or a group of synonyms has its mark, as `text` gives it.
    Word {
        pattern: Pattern,
        fields: TextFields,
    },
    /// `@field:{...}`: one of the patterns.
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    /// Numbers, places, shapes, or a range of vectors, whose distance is returned as `distance_as`.
    Field {
        field: usize,
        condition: Condition,
        distance_as: Option<Vec<u8>>,
    },
    /// `ismissing(@field)`.
    Missing { field: usize },
    /// All of them.
    And {
        all: Vec<Node>,
        proximity: Proximity,
    },
    /// At least one of them.
    Or(Vec<Node>),
    /// `-`.
    Not(Box<Node>),
    /// `~`: it only adds to the score.
    Optional(Box<Node>),
}

/// How near the words of an intersection must be to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// At most so many other words may be between them.
    pub(crate) slop: Option<u32>,
    pub(crate) is_in_order: bool,
    /// It was written in quotes; then the slop is 0, and the words are in order.
    pub(crate) is_phrase: bool,
}

/// A search for the nearest vectors.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Knn {
    pub(crate) field: usize,
    pub(crate) count: usize,
    /// Its length fits the field.
    pub(crate) vector: Vec<u8>,
    pub(crate) ef_runtime: Option<usize>,
    /// The name of the distance in replies.
    pub(crate) distance_as: Vec<u8>,
}

/// What a request says about its query, besides the text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading<'r> {
    pub(crate) schema: &'r Schema,
    /// From 1 to 4.
    pub(crate) dialect: u8,
    /// PARAMS: names and values.
    pub(crate) parameters: &'r [(&'r [u8], &'r [u8])],
    pub(crate) language: Language,
    /// VERBATIM: no stems and no synonyms.
    pub(crate) is_verbatim: bool,
    /// NOSTOPWORDS.
    pub(crate) keeps_stop_words: bool,
    /// INFIELDS, or all bits.
    pub(crate) fields: TextFields,
    /// SLOP and INORDER, for intersections that have no attributes of their own.
    pub(crate) proximity: Proximity,
}
