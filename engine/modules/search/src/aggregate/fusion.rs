//! Rank fusion, the first stage of FT.HYBRID: keeps the best hits of the text search and of the vector search, and
//! gives each document one score.
//!
//! In a cluster, each shard sends its best hits of both searches. They include the best of the cluster, so the
//! coordinator computes the ranks that one server would.

use super::row::{Around, Costs, Next, Row};
use super::sort::Sort;
use crate::catalog::KEY_STEPS;
use crate::expression::Value;
use crate::matching::Hit;
use dovetail_command::{CmdError, Outcome};
use dovetail_seam::index::{DocId, Metric};
use std::collections::BTreeMap;

/// The first columns of a row. Until it leaves the last fusion, the least value is the best: they hold the negated
/// score of the text and the distance of the vector.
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
    /// `None` on a shard, whose rows leave as they came.
    method: Option<Method>,
    metric: Metric,
    /// Whether the rows are documents of this node.
    has_documents: bool,
    /// The best rows by [`TEXT`] and by [`VECTOR`].
    windows: [Sort; 2],
    /// The rows that have left the windows, by their sequences, each with its combined score so far.
    joined: BTreeMap<u64, (Row, f64)>,
    /// The rows by their combined scores; `None` if their order does not matter.
    ranked: Option<Sort>,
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

fn least_first(column: usize, most: usize) -> Sort {
    Sort::new([(column, false)].into(), most)
}

impl Fusion {
    /// A fusion of the best `sizes` hits of the two searches. `metric` is that of the vectors.
    pub(super) fn new(method: Method, metric: Metric, sizes: [usize; 2], is_ranked: bool) -> Self {
        Self {
            method: Some(method),
            metric,
            has_documents: true,
            windows: [TEXT, VECTOR].map(|column| least_first(column, sizes[column])),
            joined: BTreeMap::new(),
            ranked: is_ranked.then(|| least_first(SCORE, usize::MAX)),
            has_given: false,
        }
    }

    /// Divides it for a cluster. Returns the stage of a shard; `self` then takes the rows of all shards.
    pub(super) fn split_off_part(&mut self) -> Self {
        self.has_documents = false;
        Self {
            method: None,
            metric: self.metric,
            has_documents: true,
            windows: self.windows.each_ref().map(Sort::twin),
            joined: BTreeMap::new(),
            ranked: None,
            has_given: false,
        }
    }

    pub(super) fn push(&mut self, row: &Row, around: &mut Around<'_>) -> Outcome {
        for (column, window) in self.windows.iter_mut().enumerate() {
            if row.get(column).is_none() || !window.admits(row) {
                continue;
            }
            if self.has_documents && around.view.may_have_expired(around.keyspace) {
                // An expired key must not take a rank.
                around.costs.steps += KEY_STEPS;
                if !around.view.is_alive(around.index, around.keyspace, row.doc) {
                    break;
                }
            }
            window.push(row, around.costs)?;
        }
        Ok(())
    }

    /// Does a step towards the next row, or gives it.
    pub(super) fn pop(&mut self, row: &mut Row, costs: &mut Costs) -> Result<Next, CmdError> {
        for column in [TEXT, VECTOR] {
            if self.windows[column].pop(row, costs) == Next::Row {
                return self.join(column, row, costs).map(|()| Next::Later);
            }
        }
        if let Some((_, (first, score))) = self.joined.pop_first() {
            costs.release(first.bytes());
            *row = first;
            if let Some(ranked) = &mut self.ranked {
                row.set(SCORE, Some(Value::Number(-score)));
                return ranked.push(row, costs).map(|()| Next::Later);
            }
            row.position = row.sequence;
            return Ok(self.give(row, score));
        }
        let next = self.ranked.as_mut().map(|it| it.pop(row, costs));
        let negated = row.get(SCORE).and_then(Value::number);
        Ok(match next.zip(negated) {
            Some((Next::Row, negated)) => self.give(row, -negated),
            _ => Next::End,
        })
    }

    /// Adds a row that has left the window of `column`. Its position is its rank there.
    fn join(&mut self, column: usize, row: &mut Row, costs: &mut Costs) -> Outcome {
        let mut value = row.get(column).and_then(Value::number).unwrap_or(f64::NAN);
        if self.method.is_some() {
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
            Some(earlier) => {
                costs.release(earlier.0.bytes());
                earlier
            }
            None => {
                // A hit that was among the best of its shard need not be among those of the cluster.
                row.set(TEXT, None);
                row.set(VECTOR, None);
                (std::mem::take(row), 0.0)
            }
        };
        joined.set(column, Some(Value::Number(value)));
        costs.steps += 10 * u64::from((self.joined.len() + 1).ilog2());
        costs.hold(joined.bytes())?;
        self.joined.insert(joined.sequence, (joined, score + share));
        Ok(())
    }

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

    /// Up to `count` documents that it gives soon.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        let mut docs = (self.ranked.as_ref()).map_or_else(Vec::new, |it| it.upcoming(count));
        let lacking = count - docs.len();
        docs.extend(self.joined.values().take(lacking).map(|it| it.0.doc));
        docs
    }

    /// Frees a row. Returns false if there is none.
    pub(super) fn free(&mut self) -> bool {
        let mut sorts = self.windows.iter_mut().chain(&mut self.ranked);
        sorts.any(Sort::free) || self.joined.pop_first().is_some()
    }
}
