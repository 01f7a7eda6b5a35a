//! The memory of the rows of queries. All queries take it from one pooled budget.

use super::Catalog;
use bytes::Bytes;
use dovetail_command::budget::Budget;
use dovetail_command::module::state;
use dovetail_command::{CmdError, Ctx, Outcome};
use std::cell::RefCell;
use std::rc::Rc;

/// A query with more bytes than this is large.
const SMALL: u64 = 1 << 20;

const FULL: CmdError = CmdError::fixed(
    "ERR the rows of all queries and cursors need more memory than command-max-memory allows; \
     ask for fewer rows, groups or fields, use or delete cursors, or raise the limit",
);

/// Shared pieces of replies. They count against the budget of all queries until they are sent.
#[derive(Clone, Debug, Default)]
pub(super) struct Pieces(Rc<RefCell<Vec<(Bytes, Budget)>>>);

impl Pieces {
    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Frees those that no reply has any more.
    pub(super) fn free_sent(&self) {
        self.0.borrow_mut().retain(|piece| !piece.0.is_unique());
    }
}

/// The memory of one query.
#[derive(Debug)]
pub(crate) struct Claim {
    budget: Budget,
    /// The bytes that this query has added to `pieces`.
    shared: u64,
    pieces: Pieces,
    has_maxmemory: bool,
}

impl Claim {
    /// A claim of no bytes.
    pub(crate) fn new(ctx: &Ctx<'_>) -> Self {
        Self {
            budget: ctx.pooled_budget(),
            shared: 0,
            pieces: state::<Catalog>(ctx).borrow().cursors.pieces.clone(),
            has_maxmemory: ctx.config.memory.maxmemory.bytes > 0,
        }
    }

    /// The bytes that it has now, without pieces of replies.
    pub(crate) fn bytes(&self) -> usize {
        usize::try_from(self.budget.memory()).unwrap_or(usize::MAX)
    }

    /// Whether memory is scarce, and the query is not [`SMALL`].
    pub(crate) fn is_large(&self) -> bool {
        self.has_maxmemory && self.budget.memory() + self.shared > SMALL
    }

    /// Sets the memory of the query to `bytes`. Only growth can fail.
    pub(crate) fn resize(&mut self, bytes: usize) -> Outcome {
        let Some(more) = bytes.checked_sub(self.bytes()).filter(|more| *more > 0) else {
            self.release(self.bytes() - bytes);
            return Ok(());
        };
        // The query counts its steps itself, to end its slices.
        if self.budget.hold(more as u64).is_err() {
            self.pieces.free_sent();
            self.budget.hold(more as u64).map_err(|_| FULL)?;
        }
        Ok(())
    }

    /// Reduces the memory of the query by `bytes`.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.budget.release(bytes as u64);
    }

    /// Turns rows into a piece of a reply.
    pub(crate) fn piece_of(&mut self, rows: Vec<u8>) -> Result<Bytes, CmdError> {
        let bytes = rows.capacity();
        let piece = Bytes::from(rows);
        if self.has_maxmemory {
            self.resize(self.bytes() + bytes)?;
            self.shared += bytes as u64;
            let counted = (piece.clone(), self.budget.split_off(bytes as u64));
            self.pieces.0.borrow_mut().push(counted);
        }
        Ok(piece)
    }
}
