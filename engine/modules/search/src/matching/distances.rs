//! The distances of a query: those that it names, and those that a lossy index knows only by their lower bounds.
//!
//! Such an index finds a few documents too many. Their exact distances come from their keys (filter and refine), so a
//! query gives the same distances with and without compression.

use super::plan::comparison;
use super::sets;
use crate::catalog::{Data, Index, Originals, View};
use crate::query::{Query, Test};
use dovetail_command::CmdError;
use dovetail_command::budget::Budget;
use dovetail_seam::index::{Condition, DocId, DocSet, Progress, Steps};
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// How many keys are prefetched together. A search for the nearest ten seldom reads more.
const PREFETCHED: usize = 14;

/// A `VECTOR_RANGE` of a query.
struct VectorRange {
    field: usize,
    vector: Vec<u8>,
    radius: f64,
    is_named: bool,
    /// For a lossy index: the source of the exact distances, and the candidates that are within the radius by them.
    originals: Option<Originals>,
    within: DocSet,
    /// If it is named: the distances of these candidates, in their order.
    distances: Vec<f64>,
}

/// Whether a document is within a [`VectorRange`], as far as the index can tell.
#[derive(PartialEq, Eq)]
enum Verdict {
    Outside,
    Within,
    /// Its key must be read.
    Undecided,
}

impl VectorRange {
    /// The distance that the index gives, if it is within the radius. Adds what it has cost to `steps`.
    fn by_index(&self, index: &Index, doc: DocId, steps: &mut u64) -> Option<f64> {
        *steps += comparison(index.schema(), self.field);
        let distance = index.field_index(self.field)?.distance(doc, &self.vector);
        distance.filter(|distance| *distance <= self.radius)
    }

    /// Decides by the bounds that the index has whether `doc` is within the radius.
    fn verdict(&self, index: &Index, doc: DocId, steps: &mut u64) -> Verdict {
        if self.by_index(index, doc, steps).is_none() {
            return Verdict::Outside;
        }
        // A named distance must be exact, so it always needs the original vector.
        if self.is_named {
            return Verdict::Undecided;
        }
        let vectors = index.field_index(self.field);
        match vectors.and_then(|vectors| vectors.max_distance(doc, &self.vector)) {
            Some(upper) if upper <= self.radius => Verdict::Within,
            _ => Verdict::Undecided,
        }
    }

    /// Adds those of `docs` to `within` that are within the radius. Their ids must be higher than
    /// those of earlier calls. Returns the steps that this has cost.
    fn refine(&mut self, data: Data<'_>, docs: &[DocId]) -> Result<u64, CmdError> {
        let mut steps = 0;
        let mut undecided = Vec::new();
        for &doc in docs {
            match self.verdict(data.index, doc, &mut steps) {
                Verdict::Outside => {}
                Verdict::Within => _ = self.within.insert(doc),
                Verdict::Undecided => undecided.push(doc),
            }
        }

        if undecided.is_empty() {
            return Ok(steps);
        }
        let Some(originals) = &mut self.originals else {
            return Ok(steps);
        };
        originals.prefetch(data, &undecided);
        for doc in undecided {
            let distance = originals.distance(data, doc, &mut steps)?;
            if let Some(distance) = distance
                && distance <= self.radius
            {
                self.within.insert(doc);
                if self.is_named {
                    self.distances.push(distance);
                }
            }
        }
        Ok(steps)
    }

    /// After [`Self::refine`]: the distance of a document that is within a named range.
    fn refined(&self, doc: DocId) -> Option<f64> {
        let rank = self.within.contains(doc).then(|| self.within.rank(doc))?;
        self.distances.get(usize::try_from(rank - 1).ok()?).copied()
    }
}

/// The distances of the documents from all vectors of a query.
#[derive(Default)]
pub(super) struct Distances {
    /// First that of KNN, then those of the ranges that have one.
    pub(super) names: Vec<Vec<u8>>,
    /// The distances of the present hit, one for each name.
    pub(super) values: Vec<Option<f64>>,
    /// In the order of the query.
    ranges: Vec<VectorRange>,
    /// For KNN in a lossy index.
    nearest: Option<Originals>,
}

impl Distances {
    /// Collects the KNN clause and the vector ranges of `query`.
    pub(super) fn of(query: &Query, view: &View) -> Self {
        let mut all = Self::default();
        if let Some(knn) = &query.knn {
            all.names.push(knn.distance_as.clone());
            all.nearest = Originals::of(view, knn.field, &knn.vector);
        }

        query.root.each_test(&mut |test| {
            if let Test::Field {
                field,
                condition: Condition::Near { vector, radius, .. },
                distance_as,
            } = test
            {
                all.names.extend(distance_as.clone());
                all.ranges.push(VectorRange {
                    field: *field,
                    vector: vector.clone(),
                    radius: *radius,
                    is_named: distance_as.is_some(),
                    originals: Originals::of(view, *field, vector),
                    within: DocSet::new(),
                    distances: Vec::new(),
                });
            }
        });
        all
    }

    /// Whether the candidates of KNN need a [`Rerank`].
    pub(super) const fn reranks(&self) -> bool {
        self.nearest.is_some()
    }

    /// Whether the candidates of the query need a [`Refine`].
    pub(super) fn refines(&self) -> bool {
        self.ranges.iter().any(|range| range.originals.is_some())
    }

    /// After a [`Refine`]: whether a candidate is within the range that has this position in the query.
    pub(super) fn is_within(&self, range: usize, doc: DocId) -> bool {
        self.ranges[range].within.contains(doc)
    }

    /// Sets the values for a hit, and returns the steps that this has cost.
    pub(super) fn measure(&mut self, index: &Index, doc: DocId, knn_distance: Option<f64>) -> u64 {
        self.values.clear();
        self.values.extend(knn_distance.map(Some));
        let mut steps = 0;
        for range in self.ranges.iter().filter(|range| range.is_named) {
            self.values.push(match range.originals {
                Some(_) => range.refined(doc),
                None => range.by_index(index, doc, &mut steps),
            });
        }
        steps
    }
}

/// Finds out which candidates of a query are within its ranges, for one range after the other.
pub(super) struct Refine {
    pub(super) candidates: DocSet,
    /// The position of the range, and the first candidate that it has yet to look at.
    range: usize,
    next: DocId,
}

impl Refine {
    /// Forgets what an earlier run has put into `distances`.
    pub(super) fn of(candidates: DocSet, distances: &mut Distances) -> Self {
        for range in &mut distances.ranges {
            range.within.clear();
            range.distances.clear();
        }
        Self {
            candidates,
            range: 0,
            next: 0,
        }
    }

    /// The documents among the next `count` candidates whose keys it will read.
    pub(super) fn upcoming(
        &self,
        distances: &Distances,
        index: &Index,
        count: usize,
    ) -> Vec<DocId> {
        let range = distances
            .ranges
            .get(self.range)
            .filter(|range| range.originals.is_some());
        let is_read = |doc: &DocId| {
            range.is_some_and(|range| range.verdict(index, *doc, &mut 0) == Verdict::Undecided)
        };
        self.candidates
            .range(self.next..)
            .take(count)
            .filter(is_read)
            .collect()
    }

    /// Continues to check the candidates against each range of a lossy index, with their original
    /// vectors. The memory for the results is taken from `budget`.
    pub(super) fn advance(
        &mut self,
        distances: &mut Distances,
        data: Data<'_>,
        steps: &mut Steps,
        budget: &Budget,
    ) -> Result<Progress, CmdError> {
        // A cold key may take a read of the disk.
        let at_once = if data.keyspace.tier().is_some() {
            1
        } else {
            PREFETCHED
        };
        while let Some(range) = distances.ranges.get_mut(self.range) {
            // A range without originals is exact already, so it ends at once.
            let docs: Vec<_> = if range.originals.is_some() {
                self.candidates.range(self.next..).take(at_once).collect()
            } else {
                Vec::new()
            };

            let before = range.distances.len();
            let cost = range.refine(data, &docs)?;
            budget.hold(size_of_val(&range.distances[before..]) as u64)?;

            let next = docs.last().and_then(|last| last.checked_add(1));
            self.next = next.unwrap_or(0);
            if next.is_none() {
                budget.hold(sets::bytes(&range.within))?;
                self.range += 1;
            }
            if !steps.spend(1 + cost) {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }
}

/// A document with its distance. Nearer ones sort first; of equally near ones, the lower number.
#[derive(Clone, Copy)]
struct Neighbour {
    doc: DocId,
    distance: f64,
}

impl Ord for Neighbour {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_distance = self.distance.total_cmp(&other.distance);
        by_distance.then(self.doc.cmp(&other.doc))
    }
}

impl PartialOrd for Neighbour {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Neighbour {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Neighbour {}

/// Finds the nearest among the candidates of KNN. It reads their keys in the order of their lower bounds, until the next
/// one cannot be among the nearest.
pub(super) struct Rerank {
    candidates: std::vec::IntoIter<(DocId, f64)>,
    count: usize,
    best: BinaryHeap<Neighbour>,
    /// How many of the next candidates are prefetched.
    prefetched: usize,
}

impl Rerank {
    /// `candidates` is what the index has found, and `count` of them are wanted.
    pub(super) fn of(candidates: Vec<(DocId, f64)>, count: usize) -> Self {
        Self {
            candidates: candidates.into_iter(),
            count,
            best: BinaryHeap::new(),
            prefetched: 0,
        }
    }

    /// Up to `count` documents whose keys it will probably read next.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        let docs = self.candidates.as_slice().iter().map(|(doc, _)| *doc);
        docs.take(count).collect()
    }

    /// Continues to rerank the KNN candidates of a lossy index by the exact distances of their
    /// original vectors. When it is done, `found` has the nearest documents with their distances,
    /// the nearest first.
    pub(super) fn advance(
        &mut self,
        distances: &mut Distances,
        data: Data<'_>,
        steps: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Result<Progress, CmdError> {
        while let (Some((doc, lower)), Some(originals)) =
            (self.candidates.next(), &mut distances.nearest)
        {
            let at_best = Neighbour {
                doc,
                distance: lower,
            };
            if self.best.len() == self.count && self.best.peek() < Some(&at_best) {
                // The candidates are sorted by their lower bounds, so no later one can be nearer.
                self.candidates = Vec::new().into_iter();
                break;
            }

            if self.prefetched == 0 {
                let rest = self.candidates.as_slice().iter().map(|(doc, _)| *doc);
                let docs: Vec<_> = [doc].into_iter().chain(rest).take(PREFETCHED).collect();
                originals.prefetch(data, &docs);
                self.prefetched = docs.len();
            }
            self.prefetched -= 1;

            let mut cost = 0;
            if let Some(distance) = originals.distance(data, doc, &mut cost)? {
                self.best.push(Neighbour { doc, distance });
            }
            if self.best.len() > self.count {
                self.best.pop();
            }
            if !steps.spend(cost) {
                return Ok(Progress::More);
            }
        }

        while let Some(Neighbour { doc, distance }) = self.best.pop() {
            found.push((doc, distance));
            if !steps.spend(10) {
                return Ok(Progress::More);
            }
        }
        found.reverse();
        Ok(Progress::Done)
    }
}
