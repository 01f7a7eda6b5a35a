//! Keeps the best hits of a search, and sorts them.

use super::columns::{Columns, Found};
use super::options::Options;
use crate::catalog::{Claim, Data, Index};
use crate::expression::Value;
use crate::matching::{Hit, Leaders};
use dovetail_command::CmdError;
use dovetail_seam::index::{Direction, DocId, Progress, Steps};
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::rc::Rc;

/// How many cold values are fetched together.
const FETCHED_MAX: usize = 1024;
/// When the heap reaches this many rows, it reserves all the room that it can need, because each growth would copy it
/// in one piece.
const GROWN_MAX: usize = 8192;

/// Rows that point to at most so many bytes are claimed together, at the end of a slice.
const SMALL_ROW: usize = 256;

/// By what hits are sorted: the least comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The bits of a number, changed so that they have its order.
    Number(i64),
    Ascending(Rc<[u8]>),
    Descending(Reverse<Rc<[u8]>>),
    Missing,
}

impl Rank {
    #[inline]
    fn number(number: f64, direction: Direction) -> Self {
        let directed = match direction {
            Direction::Ascending => number,
            Direction::Descending => -number,
        };
        // Adding 0 makes 0 of -0.
        let bits = (directed + 0.0).to_bits().cast_signed();
        if number.is_nan() {
            Self::Missing
        } else {
            Self::Number(if bits < 0 { bits ^ i64::MAX } else { bits })
        }
    }

    #[inline]
    fn of(value: Option<Value>, direction: Direction) -> Self {
        match value {
            Some(Value::Number(number)) => Self::number(number, direction),
            Some(Value::Text(text)) if direction == Direction::Descending => {
                Self::Descending(Reverse(text))
            }
            Some(Value::Text(text)) => Self::Ascending(text),
            _ => Self::Missing,
        }
    }
}

/// Where a row belongs among those of all shards. The number decides ties.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OrderKey(Rank, u64);

impl OrderKey {
    /// Reads [`Row::order_keys`]: the position in the asked order, and that in the order of the distances.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<(Self, Self)> {
        let (tie, bytes) = bytes.split_first_chunk()?;
        let (distance, bytes) = bytes.split_first_chunk()?;
        let rank = match bytes.split_first()? {
            (b'#', bits) => Rank::Number(i64::from_le_bytes(bits.try_into().ok()?)),
            (b'<', text) => Rank::Ascending(text.into()),
            (b'>', text) => Rank::Descending(Reverse(text.into())),
            _ => Rank::Missing,
        };
        let tie = u64::from_le_bytes(*tie);
        let near = Rank::number(f64::from_le_bytes(*distance), Direction::Ascending);
        Some((Self(rank, tie), Self(near, tie)))
    }
}

/// Whether a page without SORTBY is ordered by distance instead of by score. That is so if it cannot show all
/// `neighbours` of KNN, because the order of scores could then leave out the nearest ones.
pub(super) const fn is_by_distance(neighbours: usize, offset: usize, count: usize) -> bool {
    neighbours > count || neighbours > 0 && offset > 0
}

/// A hit that may be in the reply.
pub(super) struct Row {
    /// The second number decides ties.
    order: (Rank, u64),
    pub(super) doc: DocId,
    pub(super) score: f64,
    pub(super) distances: Box<[Option<f64>]>,
}

impl Row {
    /// Encodes the values from which a coordinator finds the [`OrderKey`] of the row.
    pub(super) fn order_keys(&self) -> Vec<u8> {
        let (kind, rank): (_, &[u8]) = match &self.order.0 {
            Rank::Number(bits) => (b"#", &bits.to_le_bytes()),
            Rank::Ascending(text) => (b"<", text),
            Rank::Descending(Reverse(text)) => (b">", text),
            Rank::Missing => (b"-", &[]),
        };
        let distance = self.distances.first().copied().flatten();
        let distance = distance.unwrap_or(f64::NAN).to_le_bytes();
        [&self.order.1.to_le_bytes()[..], &distance, kind, rank].concat()
    }

    /// About how much memory it points to.
    fn boxed_bytes(&self) -> usize {
        size_of_val(&*self.distances)
            + match &self.order.0 {
                Rank::Ascending(text) | Rank::Descending(Reverse(text)) => 24 + text.len(),
                Rank::Number(_) | Rank::Missing => 0,
            }
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order.cmp(&other.order)
    }
}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Row {}

/// The best `offset + count` hits.
pub(super) struct Ranking {
    offset: usize,
    count: usize,
    direction: Direction,
    /// The worst is on top.
    best: BinaryHeap<Row>,
    /// The rows after the offset, the best last.
    sorted: Vec<Row>,
    /// How many of the next rows [`Self::keys_to_fetch`] has returned already.
    fetched: usize,
    /// The memory that the rows in `best` and `sorted` point to.
    boxed: usize,
}

impl Ranking {
    pub(super) const fn new(options: &Options<'_>) -> Self {
        Self {
            offset: options.offset,
            count: options.count,
            direction: if options.is_descending {
                Direction::Descending
            } else {
                Direction::Ascending
            },
            best: BinaryHeap::new(),
            sorted: Vec::new(),
            fetched: 0,
            boxed: 0,
        }
    }

    /// The hits that it will keep if it sorts by `field`.
    pub(super) const fn leaders(&self, field: usize) -> Leaders {
        Leaders {
            field,
            direction: self.direction,
            count: self.offset.saturating_add(self.count),
        }
    }

    /// Keeps a hit if it is among the best so far. Returns the steps that this has cost.
    #[inline]
    pub(super) fn offer(
        &mut self,
        data: Data<'_>,
        columns: &Columns,
        hit: Hit<'_>,
        claim: &mut Claim,
    ) -> Result<u64, CmdError> {
        if self.count == 0 {
            return Ok(0);
        }

        let Data { view, index, .. } = data;
        let mut steps = 1;
        // Rank by the SORTBY value, by ascending KNN distance, or by descending score.
        let rank = if columns.is_sorted() {
            let found = Found {
                doc: hit.doc,
                distances: hit.distances,
            };
            let value = columns.sort_value(data, found, &mut steps)?;
            Rank::of(value, self.direction)
        } else if is_by_distance(hit.neighbours, self.offset, self.count) {
            let distance = hit.distances.first().copied().flatten();
            Rank::of(distance.map(Value::Number), Direction::Ascending)
        } else {
            Rank::number(hit.score, Direction::Descending)
        };
        // Ties go by document order, in the direction of the sort.
        let sequence = index.sequence_of(hit.doc);
        let order = match self.direction {
            Direction::Ascending => (rank, sequence),
            Direction::Descending => (rank, !sequence),
        };

        let wanted = self.offset.saturating_add(self.count);
        if self.best.len() >= wanted {
            if self.best.peek().is_some_and(|worst| worst.order <= order) {
                return Ok(steps);
            }
            self.boxed -= self.best.pop().map_or(0, |worst| worst.boxed_bytes());
        } else if self.best.len() == GROWN_MAX {
            // Allocate all further room at once, so that the heap is not copied again when it is
            // large.
            let documents = usize::try_from(view.docs(index).len()).unwrap_or(usize::MAX);
            let more = wanted.min(documents).saturating_sub(GROWN_MAX);
            claim.resize(self.bytes() + more * size_of::<Row>())?;
            self.best.reserve_exact(more);
        }

        let row = Row {
            order,
            doc: hit.doc,
            score: hit.score,
            distances: hit.distances.into(),
        };
        self.boxed += row.boxed_bytes();
        if row.boxed_bytes() > SMALL_ROW {
            claim.resize(self.bytes())?;
        }
        self.best.push(row);
        Ok(steps + self.heap_steps())
    }

    /// The steps for changing the heap. The lower levels of a large one are not in the CPU cache.
    fn heap_steps(&self) -> u64 {
        let levels = u64::from((self.best.len() + 1).ilog2());
        6 + levels * levels / 4
    }

    /// Continues to sort the hits, when there will be no more.
    pub(super) fn sort(
        &mut self,
        steps: &mut Steps,
        claim: &mut Claim,
    ) -> Result<Progress, CmdError> {
        let wanted = self.best.len().saturating_sub(self.offset);
        if wanted > self.sorted.capacity() {
            claim.resize(self.bytes() + wanted * size_of::<Row>())?;
            self.sorted.reserve_exact(wanted);
        }

        // The heap returns the worst row first. The last `offset` rows come before the page.
        while let Some(row) = self.best.pop() {
            if self.best.len() >= self.offset {
                self.sorted.push(row);
            }
            if !steps.spend(self.heap_steps()) {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// The keys of the next [`FETCHED_MAX`] rows. Returns no keys until the rows of the previous call are all taken.
    pub(super) fn keys_to_fetch<'r>(
        &'r mut self,
        index: &'r Index,
    ) -> impl Iterator<Item = Vec<u8>> + 'r {
        let count = if self.fetched == 0 { FETCHED_MAX } else { 0 };
        self.fetched += count;
        let rows = self.sorted.iter().rev().take(count);
        rows.filter_map(|row| Some(index.document(row.doc)?.key.to_vec()))
    }

    /// Removes the next row of the reply.
    pub(super) fn take_best(&mut self) -> Option<Row> {
        self.fetched = self.fetched.saturating_sub(1);
        self.sorted.pop()
    }

    /// About how much memory it has taken.
    pub(super) fn bytes(&self) -> usize {
        (self.best.capacity() + self.sorted.capacity()) * size_of::<Row>() + self.boxed
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.sorted.is_empty()
    }
}
