//! The stage that puts the elements into the order of the result, and selects a window of them.

use super::scratch::{Scratch, Stop, Stoppable};
use super::sorter::{Record, Sorter};
use crate::value::zset::Direction;
use std::ops::Range;

/// What elements are sorted by. Those with equal keys are sorted by their bytes.
#[derive(Clone, Copy, Debug)]
pub enum SortKey {
    /// Their scores.
    Score,
    /// Only their bytes.
    Bytes,
    /// The numbers that this function parses from them. It must not return NaN.
    Number(fn(&[u8]) -> Option<f64>),
    /// The order in which they were read.
    Arrival,
}

/// The order of a result.
#[derive(Clone, Debug)]
pub struct Order {
    /// What the elements are sorted by.
    pub key: SortKey,
    /// `Descending` reverses the whole order, including that of equal keys.
    pub direction: Direction,
    /// The indexes of the sorted elements that the result has.
    pub window: Range<usize>,
}

impl Order {
    /// The order of a sorted set.
    pub const BY_SCORE: Self = Self {
        key: SortKey::Score,
        direction: Direction::Ascending,
        window: 0..usize::MAX,
    };
}

/// An integer that sorts like `number`.
fn key_of_number(number: f64) -> u64 {
    const SIGN: u64 = 1 << 63;
    // The addition turns -0 into 0, which is equal to it.
    let bits = (number + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// An integer that sorts like the first bytes of `name`.
fn key_of_bytes(name: &[u8]) -> u64 {
    let mut prefix = [0; 8];
    let len = name.len().min(prefix.len());
    prefix[..len].copy_from_slice(&name[..len]);
    u64::from_be_bytes(prefix)
}

#[derive(Debug)]
pub(super) struct Orderer {
    order: Order,
    sorter: Sorter,
    pushed: u64,
    popped: usize,
    has_non_number: bool,
}

impl Orderer {
    pub(super) const fn new(order: Order) -> Self {
        Self {
            sorter: Sorter::new(order.direction, order.window.end),
            order,
            pushed: 0,
            popped: 0,
            has_non_number: false,
        }
    }

    pub(super) fn push(&mut self, name: &[u8], score: f64) {
        let key = match self.order.key {
            SortKey::Score => Some(key_of_number(score)),
            SortKey::Bytes => Some(key_of_bytes(name)),
            SortKey::Number(parse) => parse(name).map(key_of_number),
            SortKey::Arrival => Some(self.pushed),
        };
        let Some(key) = key else {
            self.has_non_number = true;
            return;
        };

        self.pushed += 1;
        self.sorter.push(Record {
            key,
            name,
            input: 0,
            score,
        });
    }

    const fn check_numbers(&self) -> Stoppable<()> {
        if self.has_non_number {
            return Err(Stop::NotANumber);
        }
        Ok(())
    }

    pub(super) fn make_room(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        self.check_numbers()?;
        self.sorter.make_room(scratch)
    }

    /// Takes the next element, and passes it to `emit` if it is in the window. Returns false if no further one is.
    pub(super) fn pop(
        &mut self,
        scratch: &mut Scratch,
        emit: &mut dyn FnMut(&[u8], f64),
    ) -> Stoppable<bool> {
        self.check_numbers()?;
        if self.popped >= self.order.window.end {
            return Ok(false);
        }
        let Some(record) = self.sorter.peek(scratch)? else {
            return Ok(false);
        };

        if self.popped >= self.order.window.start {
            emit(record.name, record.score);
        }
        self.popped += 1;
        self.sorter.advance();
        Ok(true)
    }

    pub(super) fn memory(&self) -> usize {
        self.sorter.memory()
    }
}
