//! The tables of a filter: their growth within limits, their memory, and saving them in parts.

use crate::table::{Limit, TooLarge};
use dovetail_command::budget::value_input;
use dovetail_command::{CmdError, Ctx};
use dovetail_dataset::keyspace::Key;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{ItemWriter, Position};
use std::ops::{Deref, DerefMut};

/// Clients cannot grow a filter beyond this many tables, because each lookup visits all of them.
pub(super) const TABLES_MAX: usize = 2048;

/// The reason why a filter does not accept an item. The filter is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The filter is full, and was created not to grow.
    Full,
    /// Another table would exceed [`Bounds::bytes`].
    TooLarge,
    /// Another table would exceed [`Bounds::tables`], or would have an error rate or a capacity of 0.
    TooManyTables,
}

impl From<TooLarge> for Refused {
    fn from(_: TooLarge) -> Self {
        Self::TooLarge
    }
}

pub(super) const TOO_MANY_TABLES: CmdError = CmdError::Conflict("Maximum expansions reached");

/// The limits for the growth of a filter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The maximum size of all tables together.
    pub(super) bytes: Limit,
    pub(super) tables: usize,
}

impl Bounds {
    /// Allows all growth for which the system has memory.
    pub(super) const NONE: Self = Self {
        bytes: Limit::NONE,
        tables: usize::MAX,
    };

    /// The limits for the running command. Commands from the AOF or the primary have none.
    pub(super) fn of(ctx: &Ctx<'_>, bytes: u64, tables: usize) -> Self {
        if ctx.replays_records() {
            Self::NONE
        } else {
            Self {
                bytes: Limit(bytes),
                tables,
            }
        }
    }

    /// Lowers the limits to what the running command may add to the filter at `key`.
    pub(super) fn within_budget(self, ctx: &mut Ctx<'_>, key: &Key<'_>) -> Self {
        let growth = ctx.allocation_limit(self.bytes.0);
        if growth == self.bytes.0 {
            return self;
        }
        let filter = ctx.keyspace.peek_db(ctx.db).peek(key);
        let bytes = growth.saturating_add(filter.map_or(0, value_input));
        Self {
            bytes: Limit(bytes.min(self.bytes.0)),
            ..self
        }
    }
}

/// The tables of a filter, oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tables(Vec<Box<[u8]>>);

impl Tables {
    /// Allocates empty tables with these `sizes` in bytes. `limit` applies to their sum.
    pub(super) fn zeroed(sizes: &[u64], limit: Limit) -> Result<Self, TooLarge> {
        let mut total = 0_u64;
        for size in sizes {
            total = total.checked_add(*size).ok_or(TooLarge)?;
        }
        limit.check(total)?;
        let tables = sizes.iter().map(|size| limit.zeroed(*size));
        tables.collect::<Result<_, _>>().map(Self)
    }

    /// Adds an empty table of `size` bytes, and returns it.
    pub(super) fn grow(&mut self, size: u64, bounds: Bounds) -> Result<&mut [u8], Refused> {
        if self.len() >= bounds.tables {
            return Err(Refused::TooManyTables);
        }
        let table = Limit(bounds.bytes.0.saturating_sub(self.bytes())).zeroed(size)?;
        // Most filters keep few tables, so spare places in the list would be wasted.
        self.0.reserve_exact(1);
        Ok(self.0.push_mut(table))
    }

    /// Adds a table that was loaded.
    pub(super) fn push(&mut self, table: Vec<u8>) {
        self.0.push(table.into_boxed_slice());
    }

    pub(super) fn pop(&mut self) {
        self.0.pop();
    }

    /// The sum of the sizes of all tables.
    pub(super) fn bytes(&self) -> u64 {
        self.iter().map(|table| table.len() as u64).sum()
    }

    /// Bytes of memory that the tables and their list have allocated.
    pub(super) fn memory(&self) -> usize {
        let tables: usize = self.iter().map(|table| heap_bytes(table.len())).sum();
        tables + heap_bytes(self.0.capacity() * size_of::<Box<[u8]>>())
    }

    /// Frees up to `budget` tables, and subtracts their number from `budget`.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.0.pop().is_some() {
            *budget -= 1;
        }
    }

    /// Saves the tables, or their part that begins at `from`: the index of a table and a byte in it. `before` and
    /// `after` write the items that surround the table with the given index. Returns where the next part begins.
    pub(super) fn save(
        &self,
        from: Position,
        out: &mut dyn ItemWriter,
        before: &dyn Fn(usize, &mut dyn ItemWriter),
        after: &dyn Fn(usize, &mut dyn ItemWriter),
    ) -> Option<Position> {
        let Position(first, mut byte) = from;
        for (index, table) in self.iter().enumerate().skip(first) {
            if index > first && out.is_full() {
                return Some(Position(index, 0));
            }

            if byte == 0 {
                before(index, out);
            }
            if let Some(next) = out.text_from(table, std::mem::take(&mut byte)) {
                return Some(Position(index, next));
            }
            after(index, out);
        }
        None
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.0);
        mover.items(&mut self.0, Mover::slice);
    }
}

impl Deref for Tables {
    type Target = [Box<[u8]>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Tables {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
