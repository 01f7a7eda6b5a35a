//! An arena: each item gets an index that stays the same until the item is removed.
//!
//! The free cells are in a doubly linked list, so that those at the end can be freed a few at a time. The arena
//! shrinks only from the end, so a free cell before the last item stays allocated.

use crate::chunked_vec::ChunkedVec;
use crate::mover::Mover;

/// An index that no item has. It marks the end of a list.
pub(crate) const NONE: u32 = u32::MAX;
/// One removal releases at most this many free cells from the end of the arena.
const TRIMMED: usize = 4;

#[derive(Clone, Debug)]
enum Cell<T> {
    Occupied(T),
    /// A free cell, with the next and the previous one in the list of free cells.
    Free {
        next: u32,
        prev: u32,
    },
}

/// A vector whose items keep their index until they are removed.
#[derive(Clone, Debug)]
pub(crate) struct Arena<T> {
    cells: ChunkedVec<Cell<T>>,
    free: u32,
    len: usize,
}

impl<T> Arena<T> {
    pub(crate) const fn new() -> Self {
        Self {
            cells: ChunkedVec::new(),
            free: NONE,
            len: 0,
        }
    }

    /// Heap bytes of the arena, not counting memory that the items own.
    pub(crate) const fn bytes(&self) -> usize {
        self.cells.bytes()
    }

    /// Number of items.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, index: u32) -> &T {
        match self.cells.at(index as usize) {
            Cell::Occupied(item) => item,
            Cell::Free { .. } => unreachable!("an index in use has an item"),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: u32) -> &mut T {
        match self.cells.at_mut(index as usize) {
            Cell::Occupied(item) => item,
            Cell::Free { .. } => unreachable!("an index in use has an item"),
        }
    }

    /// Adds `item` and returns its index.
    pub(crate) fn add(&mut self, item: T) -> u32 {
        self.len += 1;
        let cell = Cell::Occupied(item);
        if self.free == NONE {
            self.cells.push(cell);
            return u32::try_from(self.cells.len() - 1).expect("the index fits into 32 bits");
        }
        let index = self.free;
        self.unchain(index);
        *self.cells.at_mut(index as usize) = cell;
        index
    }

    /// Removes and returns the item with this index.
    pub(crate) fn remove(&mut self, index: u32) -> T {
        let next = self.free;
        let prev = NONE;
        let cell = self.cells.at_mut(index as usize);
        let Cell::Occupied(item) = std::mem::replace(cell, Cell::Free { next, prev }) else {
            unreachable!("an index in use has an item");
        };

        if let Some(Cell::Free { prev, .. }) = self.cell_mut(next) {
            *prev = index;
        }
        self.free = index;
        self.len -= 1;
        debug_assert!(self.len < self.cells.len(), "the freed cell exists");

        // Give back a few free cells at the end, so that the arena shrinks without a pause.
        for _ in 0..TRIMMED {
            let Some(last) = self.cells.len().checked_sub(1) else {
                break;
            };
            if matches!(self.cells.at(last), Cell::Occupied(_)) {
                break;
            }
            self.unchain(u32::try_from(last).expect("the index fits into 32 bits"));
            self.cells.pop();
        }

        item
    }

    /// Removes the last cell and returns its item, if it has one; `None` if there is no cell.
    pub(crate) fn take_last(&mut self) -> Option<Option<T>> {
        let last = self.cells.len().checked_sub(1)?;
        if matches!(self.cells.at(last), Cell::Free { .. }) {
            self.unchain(u32::try_from(last).expect("the index fits into 32 bits"));
        }
        Some(match self.cells.pop()? {
            Cell::Occupied(item) => {
                self.len -= 1;
                Some(item)
            }
            Cell::Free { .. } => None,
        })
    }

    fn cell_mut(&mut self, index: u32) -> Option<&mut Cell<T>> {
        (index != NONE).then(|| self.cells.at_mut(index as usize))
    }

    /// Removes a cell from the list of free cells.
    fn unchain(&mut self, index: u32) {
        let Cell::Free { next, prev } = *self.cells.at(index as usize) else {
            unreachable!("the list has free cells only");
        };
        if let Some(Cell::Free { prev: back, .. }) = self.cell_mut(next) {
            *back = prev;
        }
        debug_assert_eq!(
            prev == NONE,
            self.free == index,
            "only the first free cell has none before it"
        );
        match self.cell_mut(prev) {
            Some(Cell::Free { next: forth, .. }) => *forth = next,
            _ => self.free = next,
        }
    }

    /// All items with their indices.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..)
            .zip(self.cells.iter())
            .filter_map(|(index, cell)| match cell {
                Cell::Occupied(item) => Some((index, item)),
                Cell::Free { .. } => None,
            })
    }

    /// Asserts the invariants.
    pub(crate) fn check(&self) {
        self.cells.check();
        let mut free = 0;
        let mut next = self.free;
        let mut before = NONE;
        while next != NONE {
            let Cell::Free { next: after, prev } = *self.cells.at(next as usize) else {
                panic!("the list has free cells only");
            };
            assert_eq!(prev, before, "the list is linked in both directions");
            before = next;
            next = after;
            free += 1;
        }
        assert_eq!(self.iter().count(), self.len, "number of items");
        assert_eq!(
            free + self.len,
            self.cells.len(),
            "cells are occupied or free"
        );
    }

    /// Shows the heap blocks to active defrag. `show` shows those of an item.
    pub(crate) fn defragment(
        &mut self,
        mover: &mut Mover,
        mut show: impl FnMut(&mut Mover, &mut T),
    ) {
        self.cells.defragment(mover, |mover, cell| {
            if let Cell::Occupied(item) = cell {
                show(mover, item);
            }
        });
    }
}
