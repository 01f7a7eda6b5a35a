//! How paths take steps and memory from the budget of their command.
//!
//! A document is input, so it raises the limits. Measuring it takes a pass, which is made only when the limits are reached.

use crate::path::PathError;
use crate::path::node::{Node, View};
use dovetail_command::budget::{Budget, Limits, OverBudget};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The limits of a path outside a command. They are fixed, so that a replica decides as its primary does.
const FIXED: Limits = Limits {
    steps: 2_500_000,
    memory: 32 << 20,
};

/// The steps that one pass of a usual regular expression takes for a byte of text.
const PATTERN_STEPS_PER_BYTE: u64 = 32;

/// The most children of a container in which a lookup may take linear time: see [`Node`].
const MAX_SCANNED: usize = 2048;

/// The bytes that are counted for one match or one value, without its location and its text.
pub(super) const VALUE_BYTES: usize = 64;

/// Returns the bytes that are counted for a match `depth` levels below the root, with its location.
pub(super) fn match_bytes(depth: usize) -> usize {
    VALUE_BYTES + 8 * depth
}

/// The reason why an evaluation ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The receiver of the matches has asked to stop. This is not an error.
    Satisfied,
    OverBudget(OverBudget),
    TooDeep,
    PatternTooLarge,
    InvalidPattern,
}

impl Stop {
    /// Returns the error for the client, or `Ok` if no limit was exceeded.
    pub(super) fn into_result(self) -> Result<(), PathError> {
        Err(match self {
            Self::Satisfied => return Ok(()),
            Self::OverBudget(over) => PathError::OverBudget(over),
            Self::TooDeep => {
                PathError::Limit("has filters that descend too deep into this document")
            }
            Self::PatternTooLarge => {
                PathError::Limit("uses a regular expression that is too large")
            }
            Self::InvalidPattern => PathError::InvalidPattern,
        })
    }
}

/// The kind of work for which a large document raises the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Allowance {
    Values,
    Patterns,
}

/// The budget of one command, for all its paths and documents.
#[derive(Debug)]
pub struct PathBudget {
    budget: Budget,
    /// Identifies the present document.
    document: Cell<u64>,
    has_patterns: Cell<bool>,
    /// The allowances that documents have added. Each counts once, however often the command names its document.
    allowed: RefCell<BTreeSet<(u64, Allowance)>>,
}

impl Default for PathBudget {
    /// A budget with fixed limits, for work outside a command.
    fn default() -> Self {
        Self::new(Budget::new(FIXED))
    }
}

impl PathBudget {
    /// Wraps the budget of a command.
    #[must_use]
    pub const fn new(budget: Budget) -> Self {
        Self {
            budget,
            document: Cell::new(0),
            has_patterns: Cell::new(false),
            allowed: RefCell::new(BTreeSet::new()),
        }
    }

    /// The budget that it wraps.
    #[must_use]
    pub const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Says that the next calls are about another document. `id` is the hash of its key.
    pub fn set_document(&self, id: u64) {
        self.document.set(id);
    }

    /// Takes `steps` steps for work on the document `root`.
    ///
    /// # Errors
    /// When the command is over its budget.
    #[inline]
    pub fn spend<'a>(&self, root: impl Node<'a>, steps: usize) -> Result<(), OverBudget> {
        let take = |budget: &Budget| budget.spend(steps as u64);
        take(&self.budget).or_else(|_| self.raise_and_take(root, &take))
    }

    /// Takes `bytes` bytes for work on the document `root`, and the steps for writing them.
    ///
    /// # Errors
    /// When the command is over its budget.
    #[inline]
    pub fn reserve<'a>(&self, root: impl Node<'a>, bytes: usize) -> Result<(), OverBudget> {
        let take = |budget: &Budget| budget.reserve(bytes as u64);
        take(&self.budget).or_else(|_| self.raise_and_take(root, &take))
    }

    /// Gives back `bytes` bytes.
    pub fn release(&self, bytes: usize) {
        self.budget.release(bytes as u64);
    }

    /// Raises the limits for the document `root` now, unless that was done.
    pub(crate) fn allow_for<'a>(&self, root: impl Node<'a>) {
        self.raise(root, Allowance::Values);
    }

    /// The bytes that are left without raising the limits.
    pub(crate) fn memory_left(&self) -> usize {
        usize::try_from(self.budget.memory_left()).unwrap_or(usize::MAX)
    }

    #[cold]
    fn raise_and_take<'a>(
        &self,
        root: impl Node<'a>,
        take: &dyn Fn(&Budget) -> Result<(), OverBudget>,
    ) -> Result<(), OverBudget> {
        self.raise(root, Allowance::Values);
        if self.has_patterns.get() {
            self.raise(root, Allowance::Patterns);
        }
        take(&self.budget)
    }

    fn raise<'a>(&self, root: impl Node<'a>, allowance: Allowance) {
        let is_new = self
            .allowed
            .borrow_mut()
            .insert((self.document.get(), allowance));
        if !is_new {
            return;
        }
        let size = Size::of(root, 0);
        match allowance {
            Allowance::Values => self.budget.add_input((size.matches + size.text) as u64),
            Allowance::Patterns => self.budget.raise(Limits {
                steps: size.text as u64 * PATTERN_STEPS_PER_BYTE,
                memory: 0,
            }),
        }
    }
}

/// The size of a value with its descendants, in bytes. It does not depend on their encoding.
struct Size {
    /// The memory needed if every value is a match.
    matches: usize,
    /// Strings and names.
    text: usize,
}

impl Size {
    fn of<'a>(node: impl Node<'a>, depth: usize) -> Self {
        let mut size = Self {
            matches: match_bytes(depth),
            text: 0,
        };
        if let View::String(text) = node.view() {
            size.text = text.len();
        }
        for (name, child) in node.children() {
            let inner = Self::of(child, depth + 1);
            size.matches += inner.matches;
            size.text += name.len() + inner.text;
        }
        size
    }
}

/// The share of a [`PathBudget`] that the evaluation of one path in one document uses. Its memory is
/// given back at the end.
pub(super) struct Account<'b, N> {
    budget: &'b PathBudget,
    root: N,
    bytes: usize,
}

impl<'a, 'b, N: Node<'a>> Account<'b, N> {
    pub(super) fn new(budget: &'b PathBudget, root: N) -> Self {
        Self {
            budget,
            root,
            bytes: 0,
        }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.budget
            .spend(self.root, steps)
            .map_err(Stop::OverBudget)
    }

    /// Counts the steps for reading, comparing or hashing `text`.
    pub(super) fn read(&mut self, text: &[u8]) -> Result<(), Stop> {
        self.spend(1 + text.len() / 32)
    }

    /// Counts the steps for a lookup or a count that passes `children` children of a container.
    pub(super) fn scan(&mut self, children: usize) -> Result<(), Stop> {
        self.spend(match children {
            ..=MAX_SCANNED => 2 + children / 4,
            _ => 8,
        })
    }

    /// Counts the steps for matching a regular expression.
    pub(super) fn match_pattern(&mut self, steps: usize) -> Result<(), Stop> {
        self.budget.has_patterns.set(true);
        self.spend(steps)
    }

    /// Counts `bytes` more bytes of memory, and the steps for writing them.
    pub(super) fn hold(&mut self, bytes: usize) -> Result<(), Stop> {
        self.budget
            .reserve(self.root, bytes)
            .map_err(Stop::OverBudget)?;
        self.bytes += bytes;
        Ok(())
    }

    /// The bytes in use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Gives back `bytes` bytes of values that were freed.
    pub(super) fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.release(bytes);
    }
}

impl<N> Drop for Account<'_, N> {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}
