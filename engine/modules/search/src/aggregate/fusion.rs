//! Rank fusion, the first stage of FT.HYBRID: keeps the best hits of the text search and of the vector search, and
//! gives each document one score.
//!
//! In a cluster, each shard sends its best hits of both searches. They include the best of the cluster, so the
//! coordinator computes the ranks that one server would.

use super::row::{Costs, Next, Row, StageContext};
use super::sort::Sort;
use crate::expression::Value;
use crate::matching::Hit;
use dovetail_command::{CmdError, Outcome};
use dovetail_seam::index::{DocId, Metric};
use std::collections::BTreeMap;

/// The first columns of a row. Until the row leaves the last fusion, they hold the negated text
/// score and the vector distance, so that the lowest value is the best in both.
pub(super) const TEXT: usize = 0;
pub(super) const VECTOR: usize = 1;
/// The combined score, under the name that the client has chosen and as `__score`.
pub(super) const COMBINED: usize = 2;
pub(super) const SCORE: usize = 3;

/// How two rankings become one score.
#[derive(Clone, Copy, Debug)]
pub(super) enum Method {
    /// Reciprocal rank fusion (RRF): the sum of `1 / (constant + rank)`.
    Reciprocal { constant: f64 },
    /// The sum of the two scores, with these weights.
    Linear([f64; 2]),
}

#[derive(Debug)]
pub(super) struct Fusion {
    /// `None` on a shard, which passes on the values of its rows unchanged.
    method: Option<Method>,
    metric: Metric,
    /// The best rows by [`TEXT`] and by [`VECTOR`].
    windows: [Sort; 2],
    /// The rows that have left the windows, by sequence, each with its combined score so far.
    joined: BTreeMap<u64, (Row, f64)>,
    /// The rows by their combined scores; `None` if their order does not matter.
    ranked: Option<Sort>,
    /// Whether [`Self::pop`] has returned a row.
    has_given: bool,
}

/// Sets the column of the search that has found `hit`. Only the vector search has distances.
pub(super) fn set_hit(row: &mut Row, hit: Hit<'_>) {
    match hit.distances.first() {
        Some(distance) => row.set(VECTOR, distance.map(Value::Number)),
        None => row.set(TEXT, Some(Value::Number(-hit.score))),
    }
}

/// The score of a vector at this distance: 1 for an equal one, and less for others. It is at least 0, except for inner
/// products of vectors that are longer than 1.
fn similarity(metric: Metric, distance: f64) -> f64 {
    match metric {
        _ if distance.is_nan() => 0.0,
        Metric::L2 => 1.0 / (1.0 + distance),
        Metric::Cosine | Metric::InnerProduct => 1.0 - distance / 2.0,
    }
}

/// A sort that keeps the `limit` rows with the lowest values in `column`.
fn least_first(column: usize, limit: usize) -> Sort {
    Sort::ascending_by(column, limit)
}

impl Fusion {
    /// A fusion of the best `sizes` hits of the two searches. `metric` is that of the vectors.
    pub(super) fn new(method: Method, metric: Metric, sizes: [usize; 2], is_ranked: bool) -> Self {
        Self {
            method: Some(method),
            metric,
            windows: [TEXT, VECTOR].map(|column| least_first(column, sizes[column])),
            joined: BTreeMap::new(),
            ranked: is_ranked.then(|| least_first(SCORE, usize::MAX)),
            has_given: false,
        }
    }

    /// Divides it for a cluster. Returns the stage of a shard; `self` then takes the rows of all shards.
    pub(super) fn split_off_part(&self) -> Self {
        Self {
            method: None,
            metric: self.metric,
            windows: self.windows.each_ref().map(Sort::empty_copy),
            joined: BTreeMap::new(),
            ranked: None,
            has_given: false,
        }
    }

    /// Offers a hit to the window of each search that has found it.
    pub(super) fn push(&mut self, row: &Row, context: &mut StageContext<'_>) -> Outcome {
        for (column, window) in self.windows.iter_mut().enumerate() {
            if row.get(column).is_some() && window.admits(row) {
                window.push(row, context.costs)?;
            }
        }
        Ok(())
    }

    /// Returns the next row, or does one step towards it. It first joins the two windows, then
    /// sorts the joined rows by their combined scores (unless `NOSORT` is given), and then returns
    /// them.
    pub(super) fn pop(&mut self, row: &mut Row, costs: &mut Costs) -> Result<Next, CmdError> {
        for column in [TEXT, VECTOR] {
            if self.windows[column].pop(row, costs) == Next::Row {
                self.join(column, row, costs)?;
                return Ok(Next::Later);
            }
        }

        if let Some((_, (first, score))) = self.joined.pop_first() {
            costs.release(first.bytes());
            *row = first;
            if let Some(ranked) = &mut self.ranked {
                // The sort is ascending, and the best score must come first.
                row.set(SCORE, Some(Value::Number(-score)));
                ranked.push(row, costs)?;
                return Ok(Next::Later);
            }
            row.position = row.sequence;
            return Ok(self.give(row, score));
        }

        if let Some(ranked) = &mut self.ranked
            && ranked.pop(row, costs) == Next::Row
            && let Some(negated) = row.get(SCORE).and_then(Value::number)
        {
            return Ok(self.give(row, -negated));
        }
        Ok(Next::End)
    }

    /// Adds a row that has left the window of `column` to `joined`, and adds its share to the
    /// combined score of its document. The position of the row is its rank in that window.
    fn join(&mut self, column: usize, row: &mut Row, costs: &mut Costs) -> Outcome {
        let mut value = row.get(column).and_then(Value::number).unwrap_or(f64::NAN);
        if self.method.is_some() {
            // Turn the sort key into the score that the client sees.
            value = match column {
                TEXT => -value,
                _ => similarity(self.metric, value),
            };
        }

        let share = match self.method {
            Some(Method::Reciprocal { constant }) => 1.0 / (constant + row.position as f64),
            Some(Method::Linear(weights)) => weights[column] * value,
            None => 0.0,
        };

        let (mut joined, score) = match self.joined.remove(&row.sequence) {
            Some((earlier, score)) => {
                costs.release(earlier.bytes());
                (earlier, score)
            }
            None => {
                // A hit that was among the best of its shard need not be among those of the cluster.
                row.set(TEXT, None);
                row.set(VECTOR, None);
                (std::mem::take(row), 0.0)
            }
        };

        joined.set(column, Some(Value::Number(value)));
        // Charge the time slice for the tree operations, and count the row's memory.
        costs.steps += 10 * u64::from((self.joined.len() + 1).ilog2());
        costs.charge_memory(joined.bytes())?;
        self.joined.insert(joined.sequence, (joined, score + share));
        Ok(())
    }

    /// Writes the combined score into a row that leaves the stage. A shard has no such score.
    fn give(&mut self, row: &mut Row, score: f64) -> Next {
        self.has_given = true;
        for column in [COMBINED, SCORE] {
            row.set(column, self.method.map(|_| Value::Number(score)));
        }
        Next::Row
    }

    /// The number of documents, right before [`Self::pop`] gives the first; `None` after that.
    pub(super) fn len_before_first(&self) -> Option<usize> {
        (!self.has_given).then(|| self.joined.len() + self.ranked.as_ref().map_or(0, Sort::len))
    }

    /// Up to `count` documents that [`Self::pop`] returns soon.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        let mut docs = match &self.ranked {
            Some(ranked) => ranked.upcoming(count),
            None => Vec::new(),
        };
        let lacking = count - docs.len();
        docs.extend(self.joined.values().take(lacking).map(|(row, _)| row.doc));
        docs
    }

    /// Frees a row. Returns false if there is none.
    pub(super) fn free(&mut self) -> bool {
        let mut sorts = self.windows.iter_mut().chain(&mut self.ranked);
        sorts.any(Sort::free) || self.joined.pop_first().is_some()
    }
}
