//! The budget of the work on one row or document, which cannot pause.
//!
//! A query may run long, because it pauses between rows. So the limits of a command hold for each row, with its document as
//! input. What a query keeps between its slices comes from a pooled [`Budget`] instead.

use dovetail_command::budget::{Budget, Limits, OverBudget, value_input};
use dovetail_dataset::keyspace::Entry;
use dovetail_json::path::PathBudget;
use std::cell::Cell;

/// The steps that a byte of a row allows: it is loaded, computed with, and written.
const STEPS_PER_BYTE: u64 = 4;

/// The steps and the memory for one row.
#[derive(Debug)]
pub(crate) struct RowBudget {
    paths: PathBudget,
    steps_per_byte: u64,
    has_document: Cell<bool>,
}

impl Default for RowBudget {
    /// A budget with fixed limits, for indexing: each server must index the same documents, whatever its directives.
    fn default() -> Self {
        Self {
            paths: PathBudget::default(),
            steps_per_byte: 16 * STEPS_PER_BYTE,
            has_document: Cell::new(false),
        }
    }
}

impl RowBudget {
    /// The budget of a row of a command that has these `limits`.
    pub(crate) const fn new(limits: Limits) -> Self {
        Self::with_rate(limits, STEPS_PER_BYTE)
    }

    /// Like [`Self::new`], for rows of which one pass takes more steps.
    pub(crate) const fn with_rate(limits: Limits, steps_per_byte: u64) -> Self {
        Self {
            paths: PathBudget::new(Budget::new(limits)),
            steps_per_byte,
            has_document: Cell::new(false),
        }
    }

    pub(crate) const fn paths(&self) -> &PathBudget {
        &self.paths
    }

    /// Allows for `bytes` more bytes of input.
    pub(crate) fn allow(&self, bytes: u64) {
        self.paths.budget().raise(Limits {
            steps: bytes.saturating_mul(self.steps_per_byte),
            ..Limits::of_input(bytes)
        });
    }

    /// Allows for the document of the row, unless that was done.
    pub(crate) fn allow_entry(&self, entry: Entry<'_>) {
        self.allow_document(|| value_input(entry));
    }

    /// Like [`Self::allow_entry`], for a document of `bytes` bytes. Returns whether the limits have risen.
    pub(crate) fn allow_document(&self, bytes: impl FnOnce() -> u64) -> bool {
        let is_first = !self.has_document.replace(true);
        if is_first {
            self.allow(bytes());
        }
        is_first
    }

    /// Takes steps.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> Result<(), String> {
        self.paths.budget().spend(steps as u64).map_err(refusal)
    }

    /// Takes memory, and the steps for writing it.
    #[inline]
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), String> {
        self.paths.budget().reserve(bytes as u64).map_err(refusal)
    }

    /// The steps that were taken.
    pub(crate) fn steps(&self) -> u64 {
        self.paths.budget().steps()
    }
}

/// The text of the error reply.
#[cold]
pub(crate) fn refusal(over: OverBudget) -> String {
    over.text().to_owned()
}

/// Whether `error` is a [`refusal`].
pub(crate) fn is_refusal(error: &str) -> bool {
    [OverBudget::Steps, OverBudget::Memory]
        .map(OverBudget::text)
        .contains(&error)
}
