//! The scorer of single documents: whether they match, their scores, and their distances.

use super::check::{Check, Needs, Positions};
use super::plan::{Part, comparison};
use super::scores::Scoring;
use crate::catalog::Index;
use crate::query::{Query, Test};
use dovetail_seam::index::{Condition, DocId, DocSet};

pub(super) struct DocumentScorer {
    pub(super) scoring: Scoring,
    pub(super) needs_scores: bool,
    /// The documents of INKEYS.
    pub(super) keys: Option<DocSet>,
    pub(super) scratch: Positions,
}

impl DocumentScorer {
    /// Begins the check of a document.
    pub(super) fn check<'c>(&'c mut self, index: &'c Index, doc: DocId) -> Check<'c> {
        Check {
            index,
            scoring: &self.scoring,
            scratch: &mut self.scratch,
            doc,
            damping: 1.0,
            slop: 1,
            steps: 1,
        }
    }

    /// The score of a document if it matches `plan`, and the steps that this has cost. See [`Check::part`] for
    /// `is_candidate`.
    #[inline]
    pub(super) fn scorer(
        &mut self,
        index: &Index,
        plan: &mut Part,
        doc: DocId,
        is_candidate: bool,
        is_scored: bool,
    ) -> (Option<f64>, u64) {
        let document = is_scored.then(|| index.document(doc)).flatten();
        let mut check = self.check(index, doc);
        let Some(document) = document else {
            let matches = check.part(plan, is_candidate, Needs::default());
            return (matches.map(|_| 0.0), check.steps);
        };
        check.damping = check.scoring.damping(document.length);
        let terms = check.part(plan, is_candidate, Needs::SCORE);
        let score = terms.map(|it| check.scoring.total(it, check.slop, &document));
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
