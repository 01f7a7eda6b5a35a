//! The scorer of single documents: whether they match, and their scores.

use super::check::{Check, Needs, Positions};
use super::distances::Distances;
use super::plan::Part;
use super::scores::Scoring;
use crate::catalog::Index;
use dovetail_seam::index::{DocId, DocSet};

pub(super) struct DocumentScorer {
    pub(super) scoring: Scoring,
    pub(super) needs_scores: bool,
    /// The documents of INKEYS.
    pub(super) keys: Option<DocSet>,
    pub(super) scratch: Positions,
    pub(super) distances: Distances,
}

impl DocumentScorer {
    /// Begins the check of a document.
    pub(super) fn check<'c>(&'c mut self, index: &'c Index, doc: DocId) -> Check<'c> {
        Check {
            index,
            scoring: &self.scoring,
            distances: &self.distances,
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
        let document = if is_scored { index.document(doc) } else { None };
        let mut check = self.check(index, doc);
        let Some(document) = document else {
            let matches = check.part(plan, is_candidate, Needs::default());
            return (matches.map(|_| 0.0), check.steps);
        };

        check.damping = check.scoring.damping(document.length);
        let terms = check.part(plan, is_candidate, Needs::SCORE);
        let score = terms.map(|terms| check.scoring.total(terms, check.slop, &document));
        (score, check.steps + 2)
    }
}
