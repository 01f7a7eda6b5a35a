//! The memory of the rows of queries. It does not count towards `maxmemory`, so it has a limit of its own.

use super::Catalog;
use bytes::Bytes;
use dovetail_context::module::state;
use dovetail_context::{CmdError, Ctx, Outcome};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// All queries together may use `maxmemory / SHARE` bytes, but at least `SHARE_MIN`.
const SHARE: u64 = 10;
const SHARE_MIN: usize = 8 << 20;
/// A query of at most this many bytes may exceed the common limit by half, so that large queries cannot lock it out.
const SMALL: usize = 1 << 20;

const FULL: CmdError = CmdError::fixed(
    "ERR the rows of all queries and cursors need more than a tenth of maxmemory; \
     ask for fewer rows, groups or fields, use or delete cursors, or raise maxmemory",
);

/// Bytes that are a part of the total until they are dropped.
#[derive(Debug)]
struct Counted {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.bytes);
    }
}

/// Shared pieces of replies. A connection does not count them, because it takes them for values of the dataset. So they
/// are counted here until they are sent.
#[derive(Clone, Debug, Default)]
pub(super) struct Pieces(Rc<RefCell<Vec<(Bytes, Counted)>>>);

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
    own: Counted,
    /// The bytes that this query has added to `pieces`.
    shared: usize,
    pieces: Pieces,
    /// The limit of the total, if there is one.
    most: Option<usize>,
}

impl Claim {
    /// A claim of no bytes.
    pub(crate) fn new(ctx: &Ctx<'_>) -> Self {
        let maxmemory = ctx.config.memory.maxmemory.bytes;
        let share = usize::try_from(maxmemory / SHARE).unwrap_or(usize::MAX);
        let total = Rc::clone(&ctx.clients.unfinished.memory);
        Self {
            own: Counted { total, bytes: 0 },
            shared: 0,
            pieces: state::<Catalog>(ctx).borrow().cursors.pieces.clone(),
            most: (maxmemory > 0).then(|| share.max(SHARE_MIN)),
        }
    }

    /// The bytes that it has now, without pieces of replies.
    pub(crate) const fn bytes(&self) -> usize {
        self.own.bytes
    }

    /// Whether there is a limit, and the query is not [`SMALL`].
    pub(crate) const fn is_large(&self) -> bool {
        self.most.is_some() && self.own.bytes + self.shared > SMALL
    }

    /// Sets the memory of the query to `bytes`. Only growth can fail.
    pub(crate) fn resize(&mut self, bytes: usize) -> Outcome {
        let before = std::mem::replace(&mut self.own.bytes, bytes);
        self.own.total.set(self.own.total.get() - before + bytes);
        let Some(most) = self.most.filter(|_| bytes > before) else {
            return Ok(());
        };
        let most = most + if self.is_large() { 0 } else { most / 2 };
        if self.own.total.get() > most {
            self.pieces.free_sent();
        }
        (self.own.total.get() <= most).then_some(()).ok_or(FULL)
    }

    /// Reduces the memory of the query by `bytes`.
    pub(crate) fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.own.bytes);
        self.own.bytes -= bytes;
        self.own.total.set(self.own.total.get() - bytes);
    }

    /// Turns rows into a piece of a reply.
    pub(crate) fn piece_of(&mut self, rows: Vec<u8>) -> Result<Bytes, CmdError> {
        let (bytes, piece) = (rows.capacity(), Bytes::from(rows));
        if self.most.is_some() {
            self.resize(self.own.bytes + bytes)?;
            self.own.bytes -= bytes;
            self.shared += bytes;
            let total = Rc::clone(&self.own.total);
            let counted = (piece.clone(), Counted { total, bytes });
            self.pieces.0.borrow_mut().push(counted);
        }
        Ok(piece)
    }
}
