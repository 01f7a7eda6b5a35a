//! The stage that computes a union, an intersection or a difference, by a sort-merge join on the hashes of the members.
//!
//! Its output is in the order of the positions in a table, so a set can be built from it page by page.

use super::scratch::{Scratch, Stoppable};
use super::sorter::{Record, Sorter};
use crate::value::ElementHasher;
use crate::value::zset::Direction;

/// Which inputs must have a member for it to be in the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The union.
    Any,
    /// The intersection. It is fastest if the first input is the smallest.
    All,
    /// The difference.
    OnlyFirst,
}

/// Computes the score of a member from the inputs that have it. It gets their indexes in ascending order, each with the score there.
type ScoreOf = dyn Fn(&[(usize, f64)]) -> f64;

/// Says how equal members of several inputs become one.
pub struct Combination {
    membership: Membership,
    score_of: Box<ScoreOf>,
}

impl Combination {
    /// `score_of` gets the indexes of the inputs that have a member in ascending order, each with its score there. A member of
    /// a plain set has the score 1. It must not return NaN.
    pub fn new(
        membership: Membership,
        score_of: impl Fn(&[(usize, f64)]) -> f64 + 'static,
    ) -> Self {
        let score_of = Box::new(score_of);
        Self {
            membership,
            score_of,
        }
    }

    /// For a result without scores.
    #[must_use]
    pub fn unscored(membership: Membership) -> Self {
        Self::new(membership, |_| 0.0)
    }
}

impl std::fmt::Debug for Combination {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.membership.fmt(out)
    }
}

/// A Bloom filter with one hash function.
#[derive(Debug)]
struct Filter(Vec<u8>);

impl Filter {
    /// The byte and the bit for `hash`.
    fn place(&self, hash: u64) -> (usize, u8) {
        let byte = (hash >> 3) % self.0.len() as u64;
        (usize::try_from(byte).unwrap_or(0), 1 << (hash & 7))
    }

    fn insert(&mut self, hash: u64) {
        let (byte, bit) = self.place(hash);
        self.0[byte] |= bit;
    }

    fn may_contain(&self, hash: u64) -> bool {
        let (byte, bit) = self.place(hash);
        self.0[byte] & bit != 0
    }
}

#[derive(Debug)]
pub(super) struct Combiner {
    combination: Combination,
    inputs: usize,
    hasher: ElementHasher,
    sorter: Sorter,
    /// The members of the first input, if the result has no others. It keeps most of the others out of the sort.
    first_members: Option<Filter>,
    /// The member that is being taken out of the sort, and the inputs in which it was found so far.
    name: Vec<u8>,
    found: Vec<(usize, f64)>,
}

impl Combiner {
    pub(super) fn new(
        combination: Combination,
        inputs: usize,
        hasher: &ElementHasher,
        scratch: &Scratch,
    ) -> Self {
        let needs_first = combination.membership != Membership::Any;
        Self {
            combination,
            inputs,
            hasher: hasher.clone(),
            sorter: Sorter::new(Direction::Ascending, usize::MAX),
            first_members: needs_first.then(|| Filter(vec![0; scratch.buffer_bytes])),
            name: Vec::new(),
            found: Vec::new(),
        }
    }

    /// Adds a member of an input. The first input must come first.
    pub(super) fn push(&mut self, input: usize, name: &[u8], score: f64) {
        let hash = self.hasher.hash_one(name);
        match &mut self.first_members {
            Some(filter) if input == 0 => filter.insert(hash),
            Some(filter) if !filter.may_contain(hash) => return,
            _ => {}
        }

        self.sorter.push(Record {
            key: hash.reverse_bits(),
            name,
            input: input as u64,
            score,
        });
    }

    pub(super) fn make_room(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        self.sorter.make_room(scratch)
    }

    /// Takes the next member, and passes it to `emit` if the result has it. Returns false if none is left.
    pub(super) fn pop(
        &mut self,
        scratch: &mut Scratch,
        emit: &mut dyn FnMut(&[u8], f64),
    ) -> Stoppable<bool> {
        self.first_members = None;
        while let Some(record) = self.sorter.peek(scratch)? {
            if self.found.is_empty() {
                record.name.clone_into(&mut self.name);
            } else if record.name != self.name {
                break;
            }
            let input = usize::try_from(record.input).unwrap_or(usize::MAX);
            self.found.push((input, record.score));
            self.sorter.advance();
        }
        if self.found.is_empty() {
            return Ok(false);
        }

        let is_in_result = match self.combination.membership {
            Membership::Any => true,
            Membership::All => self.found.len() == self.inputs,
            Membership::OnlyFirst => matches!(self.found[..], [(0, _)]),
        };
        if is_in_result {
            emit(&self.name, (self.combination.score_of)(&self.found));
        }
        self.found.clear();
        Ok(true)
    }

    pub(super) fn memory(&self) -> usize {
        let filter = self.first_members.as_ref();
        self.sorter.memory() + filter.map_or(0, |filter| filter.0.len())
    }
}
