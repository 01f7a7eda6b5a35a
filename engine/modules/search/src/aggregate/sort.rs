//! The stages that sort rows. They use trees, so that no single insertion or removal takes long.

use super::row::{Costs, Next, Row};
use dovetail_command::Outcome;
use dovetail_seam::index::DocId;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The rows that [`Order`] sorts in one piece.
const RUN: usize = 1024;

/// Puts rows that have no values yet in document order: it sorts short runs, and merges them as rows are wanted. It
/// needs far less time and memory than [`Sort`].
#[derive(Debug, Default)]
pub(super) struct Order {
    /// Sequences with their documents.
    unsorted: Vec<(u64, DocId)>,
    /// Sorted runs in descending order, by their lowest sequence.
    runs: BTreeMap<u64, Vec<(u64, DocId)>>,
    /// How many of the first rows are wanted.
    limit: usize,
    /// At least `limit` rows have this sequence or a lower one, so rows with a higher one are
    /// dropped.
    last: u64,
}

impl Order {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            last: u64::MAX,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, row: &Row, costs: &mut Costs) -> Outcome {
        if row.sequence > self.last {
            return Ok(());
        }
        costs.steps += 2;
        self.unsorted.push((row.sequence, row.doc));
        if self.unsorted.len() == RUN {
            self.close_run();
            costs.charge_memory(RUN.min(self.limit) * size_of::<(u64, DocId)>())?;
        }
        Ok(())
    }

    /// Makes a run of the unsorted rows.
    fn close_run(&mut self) {
        self.unsorted.sort_unstable();
        self.unsorted.truncate(self.limit);
        let run: Vec<_> = self.unsorted.drain(..).rev().collect();
        if run.len() == self.limit
            && let Some(&(highest, _)) = run.first()
        {
            self.last = highest;
        }
        self.keep(run);
    }

    /// Adds a run, unless it is empty.
    fn keep(&mut self, run: Vec<(u64, DocId)>) {
        if let Some(&(lowest, _)) = run.last() {
            self.runs.insert(lowest, run);
        }
    }

    /// Returns the row with the lowest sequence.
    pub(super) fn pop(&mut self, row: &mut Row, costs: &mut Costs) -> Next {
        self.close_run();
        let mut run = self.runs.pop_first().unwrap_or_default().1;
        let Some((sequence, doc)) = run.pop() else {
            return Next::End;
        };
        self.keep(run);
        row.reset(doc, sequence);
        costs.steps += 8;
        Next::Row
    }

    /// The documents of the next `count` rows.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        let mut next: Vec<(u64, DocId)> = Vec::new();
        for (lowest, run) in &self.runs {
            if next.len() == count && next.last().is_some_and(|last| last.0 < *lowest) {
                break;
            }
            next.extend(run.iter().rev().take(count));
            next.sort();
            next.truncate(count);
        }
        next.into_iter().map(|(_, doc)| doc).collect()
    }

    /// Frees a run. Returns false if there is none.
    pub(super) fn free(&mut self) -> bool {
        self.runs.pop_first().is_some()
    }
}

/// The columns by which rows are sorted, each with whether it is `DESC`.
pub(super) type SortKeys = Rc<[(usize, bool)]>;

/// Compares two rows. Missing values come last; ties go by the direction of the last column.
fn compare(keys: &[(usize, bool)], a: &Row, b: &Row) -> Ordering {
    let directed = |order: Ordering, is_descending| {
        if is_descending {
            order.reverse()
        } else {
            order
        }
    };

    for &(column, is_descending) in keys {
        let order = match (a.get(column), b.get(column)) {
            (Some(a), Some(b)) => directed(a.cmp(b), is_descending),
            (a, b) => a.is_none().cmp(&b.is_none()),
        };
        if order.is_ne() {
            return order;
        }
    }

    let is_descending = keys.last().is_some_and(|key| key.1);
    directed(a.sequence.cmp(&b.sequence), is_descending)
}

/// A row with the columns by which it is compared.
#[derive(Debug)]
struct Ranked {
    row: Row,
    keys: SortKeys,
}

impl Ord for Ranked {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&self.keys, &self.row, &other.row)
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}

/// `SORTBY`.
#[derive(Debug)]
pub(super) struct Sort {
    keys: SortKeys,
    rows: BTreeSet<Ranked>,
    /// How many of the first rows are kept.
    limit: usize,
    /// The number of rows that [`Self::pop`] has returned.
    given: u64,
}

impl Sort {
    pub(super) const fn new(keys: SortKeys, limit: usize) -> Self {
        let rows = BTreeSet::new();
        Self {
            keys,
            rows,
            limit,
            given: 0,
        }
    }

    /// A sorting by one column, the least value first.
    pub(super) fn ascending_by(column: usize, limit: usize) -> Self {
        let is_descending = false;
        Self::new([(column, is_descending)].into(), limit)
    }

    /// An empty sorting with the same columns and limit.
    pub(super) fn empty_copy(&self) -> Self {
        Self::new(Rc::clone(&self.keys), self.limit)
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether `row` would be among the rows that it keeps.
    pub(super) fn admits(&self, row: &Row) -> bool {
        let is_after_row = |last: &Ranked| compare(&self.keys, row, &last.row).is_le();
        self.rows.len() < self.limit || self.rows.last().is_some_and(is_after_row)
    }

    /// Keeps a copy of `row` if it is among the first rows, and then drops the last one if needed.
    pub(super) fn push(&mut self, row: &Row, costs: &mut Costs) -> Outcome {
        if !self.admits(row) {
            return Ok(());
        }
        if self.rows.len() >= self.limit
            && let Some(last) = self.rows.pop_last()
        {
            costs.release(last.row.bytes());
        }
        self.rows.insert(Ranked {
            row: row.clone(),
            keys: Rc::clone(&self.keys),
        });
        // In a large tree, most comparisons wait for memory.
        costs.steps += 10 * u64::from(self.rows.len().ilog2() + 1);
        costs.charge_memory(row.bytes())
    }

    /// Returns the first row, with its rank (from 1) as its position.
    pub(super) fn pop(&mut self, row: &mut Row, costs: &mut Costs) -> Next {
        let Some(first) = self.rows.pop_first() else {
            return Next::End;
        };
        self.given += 1;
        costs.steps += 20;
        costs.release(first.row.bytes());
        *row = first.row;
        row.position = self.given;
        Next::Row
    }

    /// The documents of the next `count` rows.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        self.rows
            .iter()
            .take(count)
            .map(|ranked| ranked.row.doc)
            .collect()
    }

    /// Frees a row. Returns false if there is none.
    pub(super) fn free(&mut self) -> bool {
        self.rows.pop_first().is_some()
    }
}
