//! The limits on the time and the memory that one evaluation of a path may use.
//!
//! A write command must succeed on a replica exactly if it did on the primary. So the limits count
//! steps instead of time, and depend only on the content of the document, not on its encoding.

use crate::path::PathError;
use crate::path::node::{Node, View};

/// The steps that a path may take on any document. A step is about as much work as visiting a value.
const BASE_STEPS: usize = 10_000_000;

/// The further steps that a path may take for each value, and for each byte of a string or a name.
const STEPS_PER_UNIT: usize = 32;

/// The bytes that matches and intermediate results may need with any document.
const BASE_BYTES: usize = 32 << 20;

/// The further memory that a path may use, as a multiple of what a copy of the document needs.
const COPIES: usize = 4;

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
    TooManySteps,
    TooMuchMemory,
    TooDeep,
    PatternTooLarge,
}

impl Stop {
    /// Returns the error for the client, or `Ok` if no limit was exceeded.
    pub(super) fn into_result(self) -> Result<(), PathError> {
        Err(PathError::Limit(match self {
            Self::Satisfied => return Ok(()),
            Self::TooManySteps => "takes too many steps for this document",
            Self::TooMuchMemory => "yields too many or too large values for this document",
            Self::TooDeep => "has filters that descend too deep into this document",
            Self::PatternTooLarge => "uses a regular expression that is too large",
        }))
    }
}

/// The steps and the memory that an evaluation has used, and their limits.
pub(super) struct Budget<N> {
    /// The document, until its size has been added to the limits. Few paths need that.
    unmeasured: Option<N>,
    steps: usize,
    max_steps: usize,
    /// The bytes in use. A caller that frees its values lowers the figure again.
    pub(super) bytes: usize,
    max_bytes: usize,
}

impl<'a, N: Node<'a>> Budget<N> {
    pub(super) fn new(root: N) -> Self {
        Self {
            unmeasured: Some(root),
            steps: 0,
            max_steps: BASE_STEPS,
            bytes: 0,
            max_bytes: BASE_BYTES,
        }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps <= self.max_steps {
            Ok(())
        } else {
            self.extend()
        }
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

    /// Counts `bytes` more bytes of memory, and the steps for writing them.
    pub(super) fn hold(&mut self, bytes: usize) -> Result<(), Stop> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.max_bytes {
            self.extend()?;
        }
        self.spend(bytes / VALUE_BYTES)
    }

    /// Raises the limits by the size of the document, once, and checks them again.
    #[cold]
    fn extend(&mut self) -> Result<(), Stop> {
        if let Some(root) = self.unmeasured.take() {
            self.allow_for(b"", root, 0);
        }
        if self.steps > self.max_steps {
            Err(Stop::TooManySteps)
        } else if self.bytes > self.max_bytes {
            Err(Stop::TooMuchMemory)
        } else {
            Ok(())
        }
    }

    /// Raises the limits by the size of `node` with its name and its descendants.
    fn allow_for(&mut self, name: &[u8], node: N, depth: usize) {
        let text = match node.view() {
            View::String(text) => name.len() + text.len(),
            _ => name.len(),
        };
        let bytes = COPIES * (match_bytes(depth) + text);
        self.max_steps = self.max_steps.saturating_add(STEPS_PER_UNIT * (1 + text));
        self.max_bytes = self.max_bytes.saturating_add(bytes);
        for (name, child) in node.children() {
            self.allow_for(name, child, depth + 1);
        }
    }
}
