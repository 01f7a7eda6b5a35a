//! Paths into JSON documents: JSONPath (RFC 9535), its extensions in Redis, and the legacy dialect.
//!
//! A path is one of three kinds:
//!
//! - A *static* path has only single names and indexes, such as `$.a.b[3]`. It has at most one
//!   match, and [`Path::steps`] leads to it without allocating.
//! - Any other *query*, such as `$..a[?@.b > 1]`, has any number of matches: see [`Path::select`].
//! - A *computed* path, such as `$.a + 1`, yields new values: see [`Path::compute`].

mod evaluate;
mod node;
mod number;
mod parse;
mod rules;
mod step;
mod syntax;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fmt;
use std::ops::ControlFlow;

use dovetail_command::budget::OverBudget;
pub use evaluate::PathBudget;
pub use node::{Node, Number, Value, View};
pub(crate) use rules::{Rules, is_portable, may_depend_on_rules};
use step::PlainSteps;
pub use step::{Index, PathStep};
use syntax::{Segment, Term};

/// The reason why a path cannot be parsed or evaluated. `Display` gives the whole error reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathError {
    /// The text is not a path.
    Syntax {
        /// The offset in the text at which the parser stopped.
        position: usize,
        /// A description of the problem.
        problem: &'static str,
    },
    /// The path exceeds a limit. The text completes the sentence "the path ...".
    Limit(&'static str),
    /// A filter has a regular expression that is invalid.
    InvalidPattern,
    /// The command is over its budget.
    OverBudget(OverBudget),
    /// A computed path was given where the locations of matches are needed.
    Computed,
}

impl fmt::Display for PathError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax { position, problem } => write!(out, "Error at position {position}: {problem}"),
            Self::Limit(limit) => write!(out, "ERR the path {limit}"),
            Self::InvalidPattern => out.write_str("ERR the path uses an invalid regular expression"),
            Self::OverBudget(over) => over.fmt(out),
            Self::Computed => out.write_str(
                "ERR computed/projection expressions are only supported by JSON.GET/JSON.MGET/JSON.RESP",
            ),
        }
    }
}

/// A function that is called with each match and its location, and can stop the search.
///
/// The location has the position of one child for each level, from the root down to the match.
pub type Visit<'v, N> = &'v mut dyn FnMut(N, &[usize]) -> ControlFlow<()>;

/// A parsed path. It borrows its text.
#[derive(Debug)]
pub struct Path<'p> {
    is_legacy: bool,
    parsed: ParsedPath<'p>,
    rules: Rules,
    /// See [`Self::is_disputed`].
    is_disputed: Cell<bool>,
}

#[derive(Debug)]
enum ParsedPath<'p> {
    /// The text of a static path without white space and escapes.
    Plain(PlainSteps<'p>),
    /// The syntax tree of any other path.
    Tree(Box<Term>),
}

/// The steps of a static path, in either form.
#[derive(Clone)]
enum Steps<'p> {
    Plain(PlainSteps<'p>),
    Tree(std::slice::Iter<'p, Segment>),
}

impl<'p> Iterator for Steps<'p> {
    type Item = PathStep<'p>;

    fn next(&mut self) -> Option<PathStep<'p>> {
        match self {
            Self::Plain(steps) => steps.next(),
            Self::Tree(segments) => segments.next()?.step(),
        }
    }
}

impl<'p> Path<'p> {
    /// Parses a path of either dialect. Paths such as `$`, `.`, `a.b` and `$.a["b"][3]` are parsed
    /// without allocating.
    ///
    /// # Errors
    /// The text is not a path, or exceeds a limit.
    pub fn parse(text: &'p str) -> Result<Self, PathError> {
        Self::with_rules(text, Rules::Client)
    }

    /// Like [`Self::parse`], for a path that is evaluated by `rules`.
    pub(crate) fn with_rules(text: &'p str, rules: Rules) -> Result<Self, PathError> {
        let is_legacy = !parse::starts_as_jsonpath(text.as_bytes());
        let is_disputed = rules.is_replay() && rules::is_spelling_disputed(text);
        // Only trees follow the rules for spellings and for negative indexes.
        let needs_tree = rules.is_replay() && (is_disputed || text.contains("[-"));
        let plain = PlainSteps::of(text.as_bytes(), is_legacy).filter(|_| !needs_tree);
        let (parsed, is_legacy) = match plain {
            Some(steps) => (ParsedPath::Plain(steps), is_legacy),
            None => {
                let (term, is_legacy) = parse::parse(text, rules)?;
                (ParsedPath::Tree(Box::new(term)), is_legacy)
            }
        };

        Ok(Self {
            is_legacy,
            parsed,
            rules,
            is_disputed: Cell::new(is_disputed),
        })
    }

    /// Returns true if the module and the RFC may disagree about the evaluations so far. Only a replay notices that.
    pub(crate) fn is_disputed(&self) -> bool {
        self.is_disputed.get()
    }

    /// Returns true for the legacy dialect, for which commands reply with one value instead of an
    /// array of matches. A computed path is never legacy.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Returns true if the path selects the whole document: `$` or `.`.
    pub fn is_root(&self) -> bool {
        self.steps().is_some_and(|mut steps| steps.next().is_none())
    }

    /// Returns true if the path computes new values instead of selecting parts of the document.
    pub fn is_computed(&self) -> bool {
        matches!(&self.parsed, ParsedPath::Tree(term) if term.as_query().is_none())
    }

    /// Returns the steps from the root to the only possible match, or `None` if the path is not
    /// static. `JSON.SET` can add a member only at a static path: the last step is the new name,
    /// and the steps before it lead to the parent.
    pub fn steps(&self) -> Option<impl Iterator<Item = PathStep<'_>> + Clone> {
        match &self.parsed {
            ParsedPath::Plain(steps) => Some(Steps::Plain(*steps)),
            ParsedPath::Tree(term) => {
                let query = term.as_query().filter(|query| query.is_static)?;
                Some(Steps::Tree(query.segments.iter()))
            }
        }
    }

    /// Does what [`Path::select`] does, for any kind of [`Node`].
    pub(crate) fn select_in<'a, N: Node<'a>>(
        &self,
        root: N,
        budget: &PathBudget,
        visit: Visit<'_, N>,
    ) -> Result<(), PathError> {
        let steps = match &self.parsed {
            ParsedPath::Plain(steps) => *steps,
            ParsedPath::Tree(term) => {
                let query = term.as_query().ok_or(PathError::Computed)?;
                return evaluate::select(self, query, root, budget, visit);
            }
        };

        let mut location = Vec::new();
        let mut node = root;
        for step in steps {
            let Some((position, child)) = step.follow(node) else {
                return Ok(());
            };
            location.push(position);
            node = child;
        }
        let _: ControlFlow<()> = visit(node, &location);
        Ok(())
    }

    /// Returns the values that a computed path yields. Commands reply with them as with the matches
    /// of a JSONPath. For any other path the result is empty: use [`Path::select`].
    ///
    /// # Errors
    /// The path exceeds a limit.
    pub fn compute<'a, N: Node<'a>>(
        &self,
        root: N,
        budget: &PathBudget,
    ) -> Result<Vec<Value>, PathError> {
        match &self.parsed {
            ParsedPath::Tree(term) if self.is_computed() => {
                evaluate::compute(self, term, root, budget)
            }
            _ => Ok(Vec::new()),
        }
    }
}
