//! The query language: the tree of a query, its parser for all dialects, and its text in FT.EXPLAIN.
//!
//! The tree is ready to run: parameters are replaced, escapes and stop words are gone, terms are in lower case, names
//! are positions in the schema, and each term is joined with its stem, its synonyms and its phonetic code.

mod attributes;
mod explain;
mod highlight;
mod lexer;
mod parser;
mod ranges;
mod terms;
#[cfg(test)]
mod tests;
mod vectors;

pub(crate) use explain::explain;
pub(crate) use highlight::Highlighter;
pub(crate) use parser::{has_vectors, parse};
pub(crate) use ranges::metres_in;
pub(crate) use vectors::{Reach, Similarity};

use crate::schema::{Field, Schema};
use crate::text::Language;
use dovetail_seam::index::{Condition, Pattern, TextFields};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Query {
    pub(crate) root: Node,
    /// `=>[KNN ...]`, for which `root` is the filter.
    pub(crate) knn: Option<Knn>,
}

impl From<Node> for Query {
    fn from(root: Node) -> Self {
        Self { root, knn: None }
    }
}

impl Query {
    /// Its root; `None` if it asks for vectors anywhere.
    pub(crate) fn without_vectors(self) -> Option<Node> {
        let mut has_vectors = self.knn.is_some();
        self.root.each_test(&mut |test| {
            if let Test::Field { condition, .. } = test {
                has_vectors |= matches!(condition, Condition::Near { .. });
            }
        });
        (!has_vectors).then_some(self.root)
    }
}

/// A part of a query with its attributes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub(crate) test: Test,
    /// `$weight`; 1 without it.
    pub(crate) weight: f64,
    /// Whether `@field:` stands before it.
    is_scoped: bool,
    /// Whether it is a single word in quotes in dialect 1, which is no phrase there.
    is_quoted: bool,
}

impl From<Test> for Node {
    fn from(test: Test) -> Self {
        Self {
            test,
            weight: 1.0,
            is_scoped: false,
            is_quoted: false,
        }
    }
}

impl Node {
    /// The nodes directly below this one.
    pub(crate) fn parts(&self) -> &[Self] {
        match &self.test {
            Test::And(parts, _) | Test::Or(parts) => parts,
            Test::Not(part) | Test::Optional(part) => std::slice::from_ref(part),
            _ => &[],
        }
    }

    /// The words that were written in quotes, each with its fields, if the node is a phrase or such a word.
    pub(crate) fn quoted_words(&self) -> Vec<(&[u8], TextFields)> {
        let words = match &self.test {
            Test::And(parts, proximity) if proximity.is_phrase => &parts[..],
            Test::Term(..) if self.is_quoted => std::slice::from_ref(self),
            _ => &[],
        };
        let words = words.iter().map(|word| match &word.test {
            Test::Term(Pattern::Exact(term), fields) => Some((&term[..], *fields)),
            _ => None,
        });
        words.collect::<Option<_>>().unwrap_or_default()
    }

    /// Calls `visit` with the test of this node and of all nodes below it, in the order of the query.
    pub(crate) fn each_test(&self, visit: &mut dyn FnMut(&Test)) {
        visit(&self.test);
        self.parts().iter().for_each(|part| part.each_test(visit));
    }

    /// Whether its parts may become those of a group of the same kind that begins with it.
    fn is_plain(&self) -> bool {
        self.weight == 1.0 && !self.is_scoped
    }

    /// The number of nodes from this one down to its first leaf.
    fn left_depth(&self) -> usize {
        std::iter::successors(Some(self), |node| node.parts().first()).count()
    }

    /// Lets the tags in and below this node only filter, and add nothing to scores.
    pub(crate) fn unscore_tags(&mut self) {
        match &mut self.test {
            Test::Tags { .. } => self.weight = 0.0,
            Test::And(parts, _) | Test::Or(parts) => parts.iter_mut().for_each(Self::unscore_tags),
            Test::Optional(part) => part.unscore_tags(),
            _ => {}
        }
    }

    /// The text fields in which the node looks, if it asks only for terms, and for all of them in the same fields.
    fn common_fields(&self) -> Option<TextFields> {
        if let Test::Term(_, fields) = self.test {
            return Some(fields);
        }
        let mut each = self.parts().iter().map(Self::common_fields);
        let first = each.next()??;
        each.all(|fields| fields == Some(first)).then_some(first)
    }
}

/// The condition that a part of a query places on a document. `field` is a position in the schema,
/// and that field is indexed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Test {
    /// `*`.
    All,
    /// An empty query, or a part that nothing can match.
    Nothing,
    /// A term that the pattern selects, in one of these text fields. [`crate::text`] has the marks of stems and the like.
    Term(Pattern, TextFields),
    /// `@field:{...}`: one of the patterns.
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    /// Numbers, geo points, geoshapes, or a range of vectors, whose distance is returned as `distance_as`.
    Field {
        field: usize,
        condition: Condition,
        distance_as: Option<Vec<u8>>,
    },
    /// `ismissing(@field)`.
    Missing { field: usize },
    /// All of the parts.
    And(Vec<Node>, Proximity),
    /// At least one of them.
    Or(Vec<Node>),
    /// `-`.
    Not(Box<Node>),
    /// `~`: it only adds to the score.
    Optional(Box<Node>),
}

impl Test {
    /// The test of `condition` in a field that [`Schema::field`] has found. Without a field, nothing matches.
    pub(crate) fn of_field(found: Option<(usize, &Field)>, condition: Condition) -> Self {
        found.map_or(Self::Nothing, |(field, _)| Self::Field {
            field,
            condition,
            distance_as: None,
        })
    }
}

/// How near the terms of an intersection must be to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// The most other terms that may be between the terms of the intersection.
    pub(crate) slop: Option<u32>,
    pub(crate) is_in_order: bool,
    /// Whether the terms were written in quotes. Then the slop is 0, and the terms are in order.
    pub(crate) is_phrase: bool,
}

/// A search for the nearest vectors.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Knn {
    pub(crate) field: usize,
    pub(crate) count: usize,
    /// The bytes of the vector, whose length fits the field.
    pub(crate) vector: Vec<u8>,
    pub(crate) ef_runtime: Option<usize>,
    /// The name of the distance in replies.
    pub(crate) distance_as: Vec<u8>,
}

/// The kinds of related terms that a term of a query also matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Expander {
    /// All that the others find.
    #[default]
    All,
    Stems,
    Synonyms,
    Phonetic,
}

impl Expander {
    /// The expander with this name after EXPANDER, in any case.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        match &name.to_ascii_uppercase()[..] {
            b"DEFAULT" => Some(Self::All),
            b"SBSTEM" => Some(Self::Stems),
            b"SYNONYM" => Some(Self::Synonyms),
            b"PHONETIC" => Some(Self::Phonetic),
            _ => None,
        }
    }

    fn includes(self, other: Self) -> bool {
        self == Self::All || self == other
    }
}

/// The schema and the request's options with which the text of a query is parsed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading<'r> {
    pub(crate) schema: &'r Schema,
    /// From 1 to 4.
    pub(crate) dialect: u8,
    /// PARAMS: names and values, sorted by name.
    pub(crate) parameters: &'r [(&'r [u8], &'r [u8])],
    pub(crate) language: Language,
    /// Whether the index has Chinese documents whose words this build cannot find.
    pub(crate) has_unsplit_texts: bool,
    /// VERBATIM: no stems, synonyms and phonetic codes.
    pub(crate) is_verbatim: bool,
    pub(crate) expander: Expander,
    /// NOSTOPWORDS.
    pub(crate) keeps_stop_words: bool,
    /// INFIELDS, or all bits.
    pub(crate) fields: TextFields,
    /// SLOP and INORDER, for intersections that have no attributes of their own.
    pub(crate) proximity: Proximity,
}
