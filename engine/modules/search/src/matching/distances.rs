//! The distances of a query: those that it names, and those that a lossy index knows only by their lower bounds.
//!
//! Such an index finds a few documents too many. Their exact distances come from their keys (filter and refine), so a
//! query gives the same distances with and without compression.

use super::plan::comparison;
use crate::catalog::{Index, Originals, View};
use crate::query::{Query, Test};
use dovetail_command::CmdError;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::index::{Condition, DocId, DocSet, Progress, Steps};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};

/// What a search reads.
pub(super) type Data<'d> = (&'d View, &'d Index, &'d Keyspace);

/// The memory of an entry of [`Range::within`].
const ENTRY_BYTES: u64 = 24;
/// How many keys are prefetched together. A search for the nearest ten seldom reads more.
const PREFETCHED: usize = 14;

/// A `VECTOR_RANGE` of a query.
struct Range {
    field: usize,
    vector: Vec<u8>,
    radius: f64,
    is_named: bool,
    /// For a lossy index: the source of the exact distances, and the candidates that are within the radius by them.
    originals: Option<Originals>,
    within: BTreeMap<DocId, f64>,
}

impl Range {
    /// The distance that the index gives, if it is within the radius. Adds what it has cost to `steps`.
    fn by_index(&self, index: &Index, doc: DocId, steps: &mut u64) -> Option<f64> {
        *steps += comparison(index.schema(), self.field);
        let distance = index.field_index(self.field)?.distance(doc, &self.vector);
        distance.filter(|it| *it <= self.radius)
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
    ranges: Vec<Range>,
    /// For KNN in a lossy index.
    nearest: Option<Originals>,
}

impl Distances {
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
                all.ranges.push(Range {
                    field: *field,
                    vector: vector.clone(),
                    radius: *radius,
                    is_named: distance_as.is_some(),
                    originals: Originals::of(view, *field, vector),
                    within: BTreeMap::new(),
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
        self.ranges.iter().any(|it| it.originals.is_some())
    }

    /// After a [`Refine`]: whether a candidate is within the range that has this position in the query.
    pub(super) fn is_within(&self, range: usize, doc: DocId) -> bool {
        self.ranges[range].within.contains_key(&doc)
    }

    /// Sets the values for a hit, and returns the steps that this has cost.
    pub(super) fn measure(&mut self, index: &Index, doc: DocId, of_knn: Option<f64>) -> u64 {
        self.values.clear();
        self.values.extend(of_knn.map(Some));
        let mut steps = 0;
        for range in self.ranges.iter().filter(|it| it.is_named) {
            self.values.push(match range.originals {
                Some(_) => range.within.get(&doc).copied(),
                None => range.by_index(index, doc, &mut steps),
            });
        }
        steps
    }
}

/// Finds out which candidates of a query are within its ranges.
pub(super) struct Refine {
    pub(super) candidates: DocSet,
    /// The candidates below this one are done.
    next: DocId,
}

impl Refine {
    pub(super) const fn of(candidates: DocSet) -> Self {
        Self {
            candidates,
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
        let lossy = || distances.ranges.iter().filter(|it| it.originals.is_some());
        let is_read = |doc: &DocId| lossy().any(|it| it.by_index(index, *doc, &mut 0).is_some());
        self.candidates
            .range(self.next..)
            .take(count)
            .filter(is_read)
            .collect()
    }

    /// Continues. Adds the memory that `distances` takes for it to `bytes`.
    pub(super) fn advance(
        &mut self,
        distances: &mut Distances,
        data: Data<'_>,
        (steps, bytes): (&mut Steps, &mut u64),
    ) -> Result<Progress, CmdError> {
        for doc in self.candidates.range(self.next..) {
            let mut cost = 0;
            for range in &mut distances.ranges {
                if range.originals.is_some()
                    && range.by_index(data.1, doc, &mut cost).is_some()
                    && let Some(originals) = &mut range.originals
                    && let Some(distance) = originals.distance(data, doc, &mut cost)?
                    && distance <= range.radius
                    && range.within.insert(doc, distance).is_none()
                {
                    *bytes += ENTRY_BYTES;
                }
            }
            if let (false, Some(next)) = (steps.spend(cost), doc.checked_add(1)) {
                self.next = next;
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }
}

/// A document with its distance. Nearer ones sort first; of equally near ones, the lower number.
#[derive(Clone, Copy)]
struct Neighbour(DocId, f64);

impl Ord for Neighbour {
    fn cmp(&self, other: &Self) -> Ordering {
        self.1.total_cmp(&other.1).then(self.0.cmp(&other.0))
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
    /// The number of candidates whose keys or vectors had expired.
    pub(super) expired: usize,
}

impl Rerank {
    /// `candidates` is what the index has found, and `count` of them are wanted.
    pub(super) fn of(candidates: Vec<(DocId, f64)>, count: usize) -> Self {
        Self {
            candidates: candidates.into_iter(),
            count,
            best: BinaryHeap::new(),
            prefetched: 0,
            expired: 0,
        }
    }

    /// Up to `count` documents whose keys it will probably read next.
    pub(super) fn upcoming(&self, count: usize) -> Vec<DocId> {
        let docs = self.candidates.as_slice().iter().map(|it| it.0);
        docs.take(count).collect()
    }

    /// Continues. When it is done, `found` has the nearest documents with their distances, the nearest first.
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
            if self.best.len() == self.count && self.best.peek() < Some(&Neighbour(doc, lower)) {
                self.candidates = Vec::new().into_iter();
                break;
            }
            if self.prefetched == 0 {
                let rest = self.candidates.as_slice().iter().map(|it| it.0);
                let docs: Vec<_> = [doc].into_iter().chain(rest).take(PREFETCHED).collect();
                originals.prefetch(data.1, data.2, &docs);
                self.prefetched = docs.len();
            }
            self.prefetched -= 1;
            let mut cost = 0;
            match originals.distance(data, doc, &mut cost)? {
                Some(distance) => self.best.push(Neighbour(doc, distance)),
                None => self.expired += 1,
            }
            if self.best.len() > self.count {
                self.best.pop();
            }
            if !steps.spend(cost) {
                return Ok(Progress::More);
            }
        }
        while let Some(Neighbour(doc, distance)) = self.best.pop() {
            found.push((doc, distance));
            if !steps.spend(10) {
                return Ok(Progress::More);
            }
        }
        found.reverse();
        Ok(Progress::Done)
    }
}
