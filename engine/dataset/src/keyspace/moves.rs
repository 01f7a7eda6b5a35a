//! Reports where collections with element TTLs move, so that a scan for them misses none.
//!
//! A scan sees each key that keeps its name. `RENAME`, `MOVE`, `COPY` and `SWAPDB` can put a value behind its cursor.

use super::common::Common;
use super::{KeyName, Keyspace};
use dovetail_base::DbIndex;

/// A change that a scan over all databases could miss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Move {
    /// A collection whose elements have TTLs was moved or copied to this key.
    ToKey(KeyName),
    /// Two databases have exchanged their keys.
    Swap(DbIndex, DbIndex),
}

impl Common {
    pub(super) fn note_move(&self, describe: impl FnOnce() -> Move) {
        if let Some(moves) = &mut *self.moves.borrow_mut() {
            moves.push(describe());
        }
    }
}

impl Keyspace {
    /// Returns the moves since the last call, oldest first, and records further ones until [`Self::ignore_moves`].
    pub fn follow_moves(&mut self) -> Vec<Move> {
        self.common
            .moves
            .replace(Some(Vec::new()))
            .unwrap_or_default()
    }

    /// Stops recording moves.
    pub fn ignore_moves(&mut self) {
        self.common.moves.take();
    }
}
