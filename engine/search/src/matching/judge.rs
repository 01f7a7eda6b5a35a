//! Decides about single documents: whether they match, their scores, and their distances.

use super::check::{Check, Needs, Places};
use super::plan::{Part, comparison};
use super::scores::Scoring;
use crate::catalog::Index;
use crate::query::{Knn, Query, Test};
use dovetail_seam::index::{Condition, DocId};
use std::collections::BTreeSet;

/// How much a plan knows about a document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Known {
    /// The document is the plan's next candidate, and has not changed since the plan found it.
    Candidate,
    /// The document has not changed since the patterns were expanded, so the plan's ids of words are valid for it.
    Words,
    Nothing,
}

pub(super) struct Judge {
    pub(super) scoring: Scoring,
    pub(super) needs_scores: bool,
    /// INKEYS.
    pub(super) keys: Option<BTreeSet<Vec<u8>>>,
    pub(super) places: Places,
}

impl Judge {
    /// Begins the check of a document.
    pub(super) fn check<'c>(&'c mut self, index: &'c Index, doc: DocId, known: Known) -> Check<'c> {
        Check {
            index,
            scoring: &self.scoring,
            places: &mut self.places,
            doc,
            is_changed: known == Known::Nothing,
            damping: 1.0,
            slop: 1,
            steps: 1,
            positions_read: 0,
        }
    }

    /// The score of a document if it matches `plan`, and the steps that this has cost.
    #[inline]
    pub(super) fn judge(
        &mut self,
        index: &Index,
        plan: &mut Part,
        doc: DocId,
        known: Known,
        is_scored: bool,
    ) -> (Option<f64>, u64) {
        let is_candidate = known == Known::Candidate;
        let mut document = None;
        if is_scored || !is_candidate {
            let keys = self.keys.as_ref().filter(|_| !is_candidate);
            document = index.document(doc);
            document = document.filter(|it| keys.is_none_or(|keys| keys.contains(it.key)));
            if document.is_none() {
                return (None, 1);
            }
        }
        let mut check = self.check(index, doc, known);
        let Some(document) = document.filter(|_| is_scored) else {
            let matches = check.part(plan, is_candidate, Needs::default());
            return (matches.map(|_| 0.0), check.steps);
        };
        check.damping = check.scoring.damping(document.length);
        let words = check.part(plan, is_candidate, Needs::SCORE);
        let score = words.map(|it| check.scoring.total(it, check.slop, &document));
        (score, check.steps + 2)
    }
}

/// The distances that a query names: first that of KNN, then those of its ranges.
#[derive(Default)]
pub(super) struct Distances {
    pub(super) names: Vec<Vec<u8>>,
    /// The field, vector and radius of each range.
    ranges: Vec<(usize, Vec<u8>, f64)>,
    /// The distances of the present hit.
    pub(super) values: Vec<Option<f64>>,
}

impl Distances {
    pub(super) fn of(query: &Query) -> Self {
        let mut all = Self::default();
        all.names
            .extend(query.knn.iter().map(|it| it.distance_as.clone()));
        query.root.each_test(&mut |test| {
            if let Test::Field {
                field,
                condition: Condition::Near { vector, radius, .. },
                distance_as: Some(name),
            } = test
            {
                all.names.push(name.clone());
                all.ranges.push((*field, vector.clone(), *radius));
            }
        });
        all
    }

    /// Sets the values for a hit, and returns the steps that this has cost.
    pub(super) fn measure(&mut self, index: &Index, doc: DocId, of_knn: Option<f64>) -> u64 {
        self.values.clear();
        self.values.extend(of_knn.map(Some));
        let mut steps = 0;
        for (field, vector, radius) in &self.ranges {
            let vectors = index.field_index(*field);
            let distance = vectors.and_then(|it| it.distance(doc, vector));
            self.values.push(distance.filter(|it| it <= radius));
            steps += comparison(index.schema(), *field);
        }
        steps
    }
}

/// The distance of a document from the vector of KNN.
pub(super) fn distance(index: &Index, knn: &Knn, doc: DocId) -> Option<f64> {
    index.field_index(knn.field)?.distance(doc, &knn.vector)
}
