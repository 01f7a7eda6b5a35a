//! Values and formulas, for `APPLY` and `FILTER` in an aggregation, and for the `FILTER` of an index.
//!
//! | module | task |
//! | --- | --- |
//! | `value` | the values |
//! | `time` | dates, and their texts |
//! | `functions` | the table of functions |
//! | `tree` | the parts of an expression, and what they compute |
//! | `parser` | from text to a tree |

mod functions;
mod parser;
#[cfg(test)]
mod tests;
mod time;
mod tree;
mod value;

pub(crate) use parser::{HIDDEN, MATCHED_TERMS};
pub(crate) use tree::Failure;
pub(crate) use value::{Value, number_text};

use crate::budget::RowBudget;

/// A parsed formula.
#[derive(Clone, Debug)]
pub(crate) struct Expression {
    text: Vec<u8>,
    properties: Vec<Vec<u8>>,
    root: tree::Node,
}

impl Expression {
    /// Parses `text`, or returns the error reply.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        let (root, properties) = parser::parse(text)?;
        Ok(Self {
            text: text.to_vec(),
            properties,
            root,
        })
    }

    /// The formula that only reads the property `name`, which may have any characters.
    pub(crate) fn of_property(name: &[u8]) -> Self {
        Self {
            text: [b"@", name].concat(),
            properties: vec![name.to_vec()],
            root: tree::Node::Property(0),
        }
    }

    /// At most how much memory [`Self::parse`] takes for `text`.
    pub(crate) fn parsed_bytes(text: &[u8]) -> u64 {
        (2 * text.len() + text.len().min(parser::TOKENS_MAX) * size_of::<tree::Node>()) as u64
    }

    /// The text from which it was parsed.
    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    /// The names that it reads, without `@`, each once.
    pub(crate) fn properties(&self) -> &[Vec<u8>] {
        &self.properties
    }

    /// Computes the value. `property` is called with a position in [`Self::properties`].
    pub(crate) fn compute(
        &self,
        budget: &RowBudget,
        property: &mut dyn FnMut(usize) -> Option<Value>,
    ) -> Result<Value, Failure> {
        self.root.compute(&mut tree::Scope { property, budget })
    }
}
