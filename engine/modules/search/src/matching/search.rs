//! A running search, and its stages. It sees the index through a [`View`], so no write disturbs it in a pause.

use super::distances::{Distances, Refine, Rerank};
use super::leaders::Leaders;
use super::plan::{Bounds, Expansion, Part, Precision, Rest};
use super::report;
use super::scorer::DocumentScorer;
use super::sets::Finder;
use super::top::Top;
use crate::catalog::{Data, Index, SharedIndex, View};
use crate::query::{Query, Test};
use dovetail_command::budget::Budget;
use dovetail_command::{CmdError, Outcome};
use dovetail_config::Scorer;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::Reply;
use dovetail_seam::index::{DocId, DocSet, Nearest, Progress, Resume, Steps};
use std::mem::take;
use std::rc::Rc;

/// A document that matches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hit<'h> {
    pub(crate) doc: DocId,
    /// 0 unless scores were asked for.
    pub(crate) score: f64,
    /// One for each of [`Search::distance_names`].
    pub(crate) distances: &'h [Option<f64>],
    /// With KNN: the number of documents that it has found.
    pub(crate) neighbours: usize,
}

/// Gets each hit, and returns the steps that this has cost.
type Visit<'v> = dyn FnMut(&Index, Hit<'_>) -> u64 + 'v;

/// A search. It owns all its state, so a request can be suspended with it.
pub(crate) struct Search {
    view: Rc<View>,
    query: Query,
    bounds: Bounds,
    scorer: DocumentScorer,
    /// Holds the memory of the query and of its sets.
    budget: Budget,
    run: Run,
    /// For BM25STD.NORM the search runs twice: first only for its highest score.
    highest: Option<f64>,
    is_calibrating: bool,
    is_only_counting: bool,
    /// Whether another search needs documents of the view, too.
    is_view_shared: bool,
    /// See [`Self::only_best`].
    top_k: usize,
    /// See [`Self::only_leaders`].
    leaders: Option<Leaders>,
    /// Whether the query asks for terms of a text.
    has_terms: bool,
    /// Whether the caller reads cold values ahead. The search then pauses before a stage that reads keys.
    is_read_ahead: bool,
    is_capped: bool,
    hits: u64,
}

/// One run through the stages.
struct Run {
    stage: Stage,
    plan: Part,
    /// KNN: the documents that pass the filter, and the nearest of them.
    among: DocSet,
    nearest: Vec<(DocId, f64)>,
}

/// The stage that a search runs next.
enum Stage {
    Expand(Expansion),
    /// Finds the candidates.
    Find,
    Refine(Refine),
    Check(Candidates),
    /// Instead of `Check`, if only the best hits are wanted.
    Top(Top),
    Nearest(Resume),
    Rerank(Rerank),
    /// Visits the nearest documents, from this position on.
    Deliver(usize),
    Done,
}

/// The documents that a search has yet to check. Waiting for their memory would take most of its time, so they are
/// prefetched in batches.
struct Candidates {
    rest: Rest,
    /// The next ones, in reverse order.
    batch: Vec<DocId>,
}

impl Candidates {
    const BATCH: usize = 32;

    fn of(docs: DocSet) -> Self {
        Self {
            rest: docs.into_iter(),
            batch: Vec::new(),
        }
    }

    #[inline]
    fn next_doc(&mut self, index: &Index, with_terms: bool) -> Option<DocId> {
        if self.batch.is_empty() {
            self.batch.extend(self.rest.by_ref().take(Self::BATCH));
            index.prefetch_documents(&self.batch);
            if with_terms {
                index.text().prefetch(&self.batch);
            }
            self.batch.reverse();
        }
        self.batch.pop()
    }
}

impl Run {
    fn of(query: &Query) -> Self {
        Self {
            stage: Stage::Expand(Expansion::of(&query.root)),
            plan: Part::nothing(),
            among: DocSet::new(),
            nearest: Vec::new(),
        }
    }
}

impl Search {
    /// A search for `query` that has not begun. Its view of `index` is the present state.
    pub(super) fn new(
        index: SharedIndex,
        query: Query,
        bounds: Bounds,
        mut scorer: DocumentScorer,
        budget: Budget,
    ) -> Self {
        let mut has_terms = false;
        query
            .root
            .each_test(&mut |test| has_terms |= matches!(test, Test::Term(..)));

        let view = Rc::new(View::of(index));
        scorer.distances = Distances::of(&query, &view);
        Self {
            view,
            bounds,
            run: Run::of(&query),
            highest: None,
            // BM25STD.NORM divides by the highest score, so a first run only finds that score.
            is_calibrating: scorer.needs_scores && scorer.scoring.scorer == Scorer::Normalized,
            is_only_counting: false,
            is_view_shared: false,
            top_k: usize::MAX,
            leaders: None,
            has_terms,
            is_read_ahead: false,
            is_capped: false,
            hits: 0,
            query,
            scorer,
            budget,
        }
    }

    pub(crate) const fn query(&self) -> &Query {
        &self.query
    }

    /// The names of [`Hit::distances`]. That of KNN is the first.
    pub(crate) fn distance_names(&self) -> &[Vec<u8>] {
        &self.scorer.distances.names
    }

    /// Says that the caller needs only [`Self::hits`]. Then hits may be counted without being visited.
    pub(crate) const fn only_count(&mut self) {
        self.is_only_counting = true;
    }

    /// Says that the caller needs only the `top_k` hits with the highest scores, and of equal ones those with the lowest
    /// sequences. Then other hits may be counted without being visited.
    pub(crate) const fn only_best(&mut self, top_k: usize) {
        self.top_k = top_k;
    }

    /// Says that the caller needs only these hits. Then others may be counted without being visited.
    pub(crate) const fn only_leaders(&mut self, leaders: Leaders) {
        self.leaders = Some(leaders);
    }

    pub(crate) const fn hits(&self) -> u64 {
        self.hits
    }

    /// Whether `search-max-prefix-expansions` has left out words, so that hits may be missing.
    pub(crate) const fn is_capped(&self) -> bool {
        self.is_capped
    }

    /// The search's view of the index. The caller must pin it before other commands run.
    pub(crate) fn shared_view(&self) -> Rc<View> {
        Rc::clone(&self.view)
    }

    /// Lets it see what `other` sees. Neither may have begun.
    pub(crate) fn share_view(&mut self, other: &mut Self) {
        self.view = other.shared_view();
        if self.reads_keys() {
            self.view.keep_values();
        }
        self.is_view_shared = true;
        other.is_view_shared = true;
    }

    /// The budget that holds its memory.
    pub(crate) const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Whether all hits were visited.
    pub(crate) const fn is_done(&self) -> bool {
        matches!(self.run.stage, Stage::Done)
    }

    /// Whether it reads the keys of documents itself, for their vectors.
    pub(crate) fn reads_keys(&self) -> bool {
        self.scorer.distances.reranks() || self.scorer.distances.refines()
    }

    /// Up to `count` documents whose keys the search will probably read next, so that cold ones can
    /// be read ahead. With `reads_hits`, this includes the hits that it will visit next.
    pub(crate) fn upcoming(&mut self, count: usize, reads_hits: bool) -> Vec<DocId> {
        self.is_read_ahead = true;
        match &mut self.run.stage {
            Stage::Refine(refine) => {
                refine.upcoming(&self.scorer.distances, &self.view.index.borrow(), count)
            }
            Stage::Rerank(rerank) => rerank.upcoming(count),
            _ if !reads_hits => Vec::new(),
            Stage::Check(candidates) if self.query.knn.is_none() && !self.is_calibrating => {
                let lacking = count.saturating_sub(candidates.batch.len());
                let later: Vec<_> = candidates.rest.by_ref().take(lacking).collect();
                candidates.batch.splice(..0, later.into_iter().rev());
                candidates.batch.iter().rev().copied().collect()
            }
            Stage::Deliver(next) => {
                let nearest = self.run.nearest.iter().skip(*next);
                nearest.take(count).map(|(doc, _)| *doc).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The terms and tags by which a hit matches, and the steps that finding them has cost.
    pub(crate) fn matched_terms(
        &mut self,
        index: &Index,
        doc: DocId,
    ) -> Result<(Vec<Vec<u8>>, u64), CmdError> {
        let mut check = self.scorer.check(index, doc);
        let mut terms = Vec::new();
        report::terms(&mut check, &mut self.run.plan, &mut terms);
        check.scratch.verdict()?;
        Ok((terms, check.steps))
    }

    /// Writes how the score of a hit comes about. Adds what this has cost to `steps`.
    pub(crate) fn explain_score(
        &mut self,
        index: &Index,
        doc: DocId,
        steps: &mut u64,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let mut check = self.scorer.check(index, doc);
        report::score(&mut check, &mut self.run.plan, reply);
        *steps += check.steps;
        Ok(check.scratch.verdict()?)
    }

    /// Writes the parts of the query, with the numbers of their documents.
    pub(crate) fn profile(&self, is_limited: bool, reply: &mut Reply<'_>) {
        let plan = &self.run.plan;
        match self.query.knn {
            Some(_) => report::parent("VECTOR", self.hits, plan, is_limited, reply),
            None => report::plan(plan, is_limited, reply),
        }
    }

    /// Continues the search, and visits hits: each at most once, in no particular order. When it is done, further calls
    /// only check that the view still exists.
    pub(crate) fn advance(
        &mut self,
        keyspace: &Keyspace,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Result<Progress, CmdError> {
        let view = self.shared_view();
        let index = view.index.borrow();
        if index.is_dropped() {
            return Err(CmdError::fixed("The index was dropped while the query ran"));
        }
        view.check()?;

        let mut stage = std::mem::replace(&mut self.run.stage, Stage::Done);
        while !matches!(stage, Stage::Done) {
            let next = self.work(&mut stage, &index, keyspace, steps, visit)?;
            // Fail if the check of a document has exceeded its step limit.
            self.scorer.scratch.verdict()?;
            let Some(next) = next else {
                self.run.stage = stage;
                return Ok(Progress::More);
            };
            stage = next;
            // These two stages read keys. End the slice, so that the caller can read them ahead.
            if matches!(stage, Stage::Refine(_) | Stage::Rerank(_)) && take(&mut self.is_read_ahead)
            {
                self.run.stage = stage;
                *steps = Steps(0);
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// Works on a stage. Returns the next one, or `None` if the steps are used up.
    fn work(
        &mut self,
        stage: &mut Stage,
        index: &Index,
        keyspace: &Keyspace,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Stage>, CmdError> {
        let data = Data {
            view: &self.view,
            index,
            keyspace,
        };

        let next = match stage {
            Stage::Expand(expansion) => {
                let counter = self.view.counter(index);
                let progress = expansion.advance(index, &counter, self.bounds, &self.budget, steps);
                if progress.map_err(CmdError::text)? == Progress::More {
                    return Ok(None);
                }
                self.is_capped = expansion.is_capped;
                self.run.plan = expansion.plan(&self.query.root, index, &self.scorer.scoring);
                Stage::Find
            }
            Stage::Find => {
                let keys = self.scorer.keys.as_ref();
                let among = keys.map_or(u64::MAX, DocSet::len);
                let mut finder = Finder {
                    index,
                    all: self.view.docs(index),
                    steps,
                    budget: &self.budget,
                };
                let progress = finder.gather(&mut self.run.plan, among);
                if progress.map_err(CmdError::text)? == Progress::More {
                    return Ok(None);
                }
                self.after_find(index, steps)
            }
            Stage::Refine(refine) => {
                let distances = &mut self.scorer.distances;
                if refine.advance(distances, data, steps, &self.budget)? == Progress::More {
                    return Ok(None);
                }
                Stage::Check(Candidates::of(take(&mut refine.candidates)))
            }
            Stage::Check(candidates) => match self.check(candidates, index, steps, visit) {
                Progress::More => return Ok(None),
                Progress::Done if self.query.knn.is_some() => Stage::Nearest(None),
                Progress::Done => self.after_run(),
            },
            Stage::Top(top) => match self.top(top, index, steps, visit) {
                Progress::More => return Ok(None),
                Progress::Done => Stage::Done,
            },
            Stage::Nearest(from) => match self.nearest(from, index, steps) {
                Progress::More => return Ok(None),
                Progress::Done => self.after_nearest(),
            },
            Stage::Rerank(rerank) => {
                let distances = &mut self.scorer.distances;
                if rerank.advance(distances, data, steps, &mut self.run.nearest)? == Progress::More
                {
                    return Ok(None);
                }
                Stage::Deliver(0)
            }
            Stage::Deliver(next) => match self.deliver(next, index, steps, visit) {
                Progress::More => return Ok(None),
                Progress::Done => self.after_run(),
            },
            Stage::Done => Stage::Done,
        };
        Ok(Some(next))
    }

    /// Restricts the candidates to INKEYS and to the view, and chooses the cheapest stage that can
    /// turn them into hits.
    fn after_find(&mut self, index: &Index, steps: &mut Steps) -> Stage {
        let mut candidates = take(&mut self.run.plan.found);
        let precision = self.run.plan.precision;
        if let Some(keys) = &self.scorer.keys {
            candidates = match precision {
                Precision::Unknown => keys.clone(),
                _ => candidates & keys,
            };
        }
        if !self.view.sees_all(index) {
            candidates &= self.view.docs(index);
        }

        // From now on the index needs to keep old versions only of the candidates, unless a second
        // run or another search will use this view too.
        if !self.is_calibrating && !self.is_view_shared {
            self.view.narrow(&candidates);
        }

        if self.scorer.distances.refines() {
            // A lossy index has answered a vector range, so the original vectors must decide.
            return Stage::Refine(Refine::of(candidates, &mut self.scorer.distances));
        }
        if precision == Precision::Exact && self.query.knn.is_some() {
            self.run.among = candidates;
            return Stage::Nearest(None);
        }
        if precision == Precision::Exact && self.is_only_counting {
            self.hits += candidates.len();
            return self.after_run();
        }
        if precision == Precision::Exact
            && !self.is_calibrating
            && let Some(leaders) = self.leaders
            && let Some(docs) = leaders.among(&candidates, index, steps)
        {
            self.hits += candidates.len() - docs.len();
            return Stage::Check(Candidates::of(docs));
        }

        let (plan, scorer) = (&self.run.plan, &self.scorer);
        if scorer.needs_scores
            && self.query.knn.is_none()
            && Top::serves(plan, &scorer.scoring, self.top_k, scorer.scratch.steps_max)
        {
            return Stage::Top(Top::new(plan, candidates, self.top_k));
        }
        Stage::Check(Candidates::of(candidates))
    }

    /// Ends the search, or starts it again if this run has only measured the highest score.
    fn after_run(&mut self) -> Stage {
        if !take(&mut self.is_calibrating) {
            return Stage::Done;
        }
        self.run = Run::of(&self.query);
        self.hits = 0;
        std::mem::replace(&mut self.run.stage, Stage::Done)
    }

    /// Checks candidates. One that matches is a hit; with KNN it only passes the filter, and may be among the nearest.
    fn check(
        &mut self,
        candidates: &mut Candidates,
        index: &Index,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Progress {
        let is_filter = self.query.knn.is_some();
        let is_scored = self.scorer.needs_scores && !is_filter;
        while let Some(doc) = candidates.next_doc(index, self.has_terms) {
            let plan = &mut self.run.plan;
            let (score, mut cost) = self.scorer.scorer(index, plan, doc, true, is_scored);
            match score {
                None => {}
                Some(score) if !is_filter => cost += self.emit(index, doc, score, None, visit),
                Some(_) => _ = self.run.among.insert(doc),
            }
            if !steps.spend(cost) {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Visits the hits that may be among the best, and counts the others.
    fn top(
        &mut self,
        top: &mut Top,
        index: &Index,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Progress {
        while let Some(others) =
            top.next_block(index, &self.scorer.scoring, &mut self.run.plan, steps)
        {
            self.hits += others;
            for &(doc, score) in &top.entered {
                steps.spend(self.emit(index, doc, score, None, visit));
            }
            if steps.0 == 0 {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Continues the KNN search in the vector index, among the documents that pass the filter.
    fn nearest(&mut self, from: &mut Resume, index: &Index, steps: &mut Steps) -> Progress {
        let Some(knn) = &self.query.knn else {
            return Progress::Done;
        };
        let Some(vectors) = index.field_index(knn.field) else {
            return Progress::Done;
        };

        let has_filter = self.query.root.test != Test::All
            || self.scorer.keys.is_some()
            || !self.view.sees_all(index);
        let search = Nearest {
            vector: &knn.vector,
            count: knn.count,
            effort: knn.ef_runtime,
            among: has_filter.then_some(&self.run.among),
        };
        vectors.nearest(search, from, steps, &mut self.run.nearest)
    }

    /// Reranks the nearest documents if the index knows only bounds of their distances.
    fn after_nearest(&mut self) -> Stage {
        let count = self.query.knn.as_ref().map_or(0, |knn| knn.count);
        if self.scorer.distances.reranks() {
            return Stage::Rerank(Rerank::of(take(&mut self.run.nearest), count));
        }
        self.run.nearest.truncate(count);
        Stage::Deliver(0)
    }

    /// Scores and visits the nearest documents.
    fn deliver(
        &mut self,
        next: &mut usize,
        index: &Index,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Progress {
        let is_scored = self.scorer.needs_scores && self.query.root.test != Test::All;
        while let Some(&(doc, distance)) = self.run.nearest.get(*next) {
            *next += 1;
            let plan = &mut self.run.plan;
            let (score, mut cost) = self.scorer.scorer(index, plan, doc, false, is_scored);
            if let Some(score) = score {
                cost += self.emit(index, doc, score, Some(distance), visit);
            }
            if !steps.spend(cost) {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Visits a hit, and returns the steps that this has cost.
    #[inline]
    fn emit(
        &mut self,
        index: &Index,
        doc: DocId,
        mut score: f64,
        knn_distance: Option<f64>,
        visit: &mut Visit<'_>,
    ) -> u64 {
        // For BM25STD.NORM, a first run finds the highest score, and a second divides by it.
        if self.is_calibrating {
            self.highest = Some(self.highest.map_or(score, |highest| highest.max(score)));
            return 0;
        }
        if let Some(highest) = self.highest.filter(|highest| *highest > 0.0) {
            score = (score / highest).min(1.0);
        }

        self.hits += 1;
        let steps = self.scorer.distances.measure(index, doc, knn_distance);
        let hit = Hit {
            doc,
            score,
            distances: &self.scorer.distances.values,
            neighbours: self.run.nearest.len(),
        };
        steps + visit(index, hit)
    }
}
