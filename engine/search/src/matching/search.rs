//! A running search: its stages, and what it does about documents that change while it pauses.
//!
//! The first pass skips a document that has changed before its turn, because the sets know only its old values. A
//! second pass expands the query again and checks these documents one by one. So each number of a document has one
//! turn.

use super::judge::{Distances, Judge, Known, distance};
use super::plan::{Bounds, Expansion, Part, Precision, Rest, comparison};
use super::report;
use super::sets::Finder;
use crate::catalog::{Index, SharedIndex};
use crate::query::{Query, Test};
use dovetail_config::Scorer;
use dovetail_resp::Reply;
use dovetail_seam::index::{DocId, DocSet, Nearest, Progress, Resume, Steps};
use std::cell::RefCell;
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
    index: SharedIndex,
    query: Query,
    bounds: Bounds,
    judge: Judge,
    distances: Distances,
    run: Run,
    /// Gets the documents that change, from the first pause on.
    watch: Option<Rc<RefCell<DocSet>>>,
    /// For BM25STD.NORM the search runs twice: first only for its highest score.
    highest: Option<f64>,
    is_calibrating: bool,
    is_only_counting: bool,
    /// Whether the query asks for words of a text.
    has_words: bool,
    hits: u64,
}

/// One run through the stages.
struct Run {
    stage: Stage,
    plan: Part,
    /// In the second pass: the plan of the first one.
    first_plan: Option<Part>,
    /// The documents that the second pass will check.
    postponed: DocSet,
    /// The documents that have changed since this pass began, except those that the first pass had already checked.
    changed: DocSet,
    has_seen_changes: bool,
    /// KNN: whether the index has had hidden documents, so that even `*` is a filter.
    has_seen_hidden: bool,
    /// The first pass has checked the documents with lower numbers than this one.
    turn: DocId,
    /// KNN: the documents that pass the filter, and the nearest of them.
    among: DocSet,
    nearest: Vec<(DocId, f64)>,
}

/// What a search does next.
enum Stage {
    Expand(Expansion),
    /// Finds the candidates. Holds the bytes that their sets take so far.
    Find(u64),
    Check(Candidates),
    Nearest(Resume),
    /// Visits the nearest documents, from this position on.
    Deliver(usize),
    Done,
}

/// The documents that a pass has yet to check. Waiting for their memory would take most of its time, so they are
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
    fn next_doc(&mut self, index: &Index, with_words: bool) -> Option<DocId> {
        if self.batch.is_empty() {
            self.batch.extend(self.rest.by_ref().take(Self::BATCH));
            index.prefetch(&self.batch, with_words);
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
            first_plan: None,
            postponed: DocSet::new(),
            changed: DocSet::new(),
            has_seen_changes: false,
            has_seen_hidden: false,
            turn: 0,
            among: DocSet::new(),
            nearest: Vec::new(),
        }
    }

    /// What the plan knows about a document that is not its next candidate.
    fn known(&self, doc: DocId) -> Known {
        match self.changed.contains(doc) {
            true => Known::Nothing,
            false => Known::Words,
        }
    }
}

impl Search {
    pub(super) fn new(index: SharedIndex, query: Query, bounds: Bounds, judge: Judge) -> Self {
        let mut has_words = false;
        (query.root).each_test(&mut |test| has_words |= matches!(test, Test::Word(..)));
        Self {
            index,
            bounds,
            distances: Distances::of(&query),
            run: Run::of(&query),
            watch: None,
            highest: None,
            is_calibrating: judge.needs_scores && judge.scoring.scorer == Scorer::Normalized,
            is_only_counting: false,
            has_words,
            hits: 0,
            query,
            judge,
        }
    }

    pub(crate) const fn query(&self) -> &Query {
        &self.query
    }

    /// The names of [`Hit::distances`]. That of KNN is the first.
    pub(crate) fn distance_names(&self) -> &[Vec<u8>] {
        &self.distances.names
    }

    /// Says that the caller needs only [`Self::hits`]. Then hits may be counted without being visited.
    pub(crate) const fn only_count(&mut self) {
        self.is_only_counting = true;
    }

    pub(crate) const fn hits(&self) -> u64 {
        self.hits
    }

    /// Must be called before other commands can change the index.
    pub(crate) fn before_pause(&mut self) {
        if self.watch.is_none() && !matches!(self.run.stage, Stage::Done) {
            self.watch = Some(self.index.borrow_mut().watch_changes());
        }
    }

    /// Whether a hit that has changed since its visit still matches.
    pub(crate) fn still_matches(&mut self, index: &Index, doc: DocId) -> bool {
        let (plan, knn) = (&mut self.run.plan, self.query.knn.as_ref());
        let (score, _) = self.judge.judge(index, plan, doc, Known::Nothing, false);
        score.is_some() && knn.is_none_or(|it| distance(index, it, doc).is_some())
    }

    /// The words and tags by which a hit matches, and the steps that finding them has cost.
    pub(crate) fn matched_terms(&mut self, index: &Index, doc: DocId) -> (Vec<Vec<u8>>, u64) {
        let (mut check, mut terms) = (self.judge.check(index, doc, Known::Nothing), Vec::new());
        report::terms(&mut check, &mut self.run.plan, &mut terms);
        (terms, check.steps)
    }

    /// Writes how the score of a hit comes about.
    pub(crate) fn explain_score(&mut self, index: &Index, doc: DocId, reply: &mut Reply<'_>) {
        let check = self.judge.check(index, doc, Known::Nothing);
        report::score(check, &mut self.run.plan, reply);
    }

    /// Writes the parts of the query, with the numbers of their documents.
    pub(crate) fn profile(&self, is_limited: bool, reply: &mut Reply<'_>) {
        let plan = self.run.first_plan.as_ref().unwrap_or(&self.run.plan);
        match self.query.knn {
            Some(_) => report::parent("VECTOR", self.hits, plan, is_limited, reply),
            None => report::plan(plan, is_limited, reply),
        }
    }

    /// Continues the search, and visits hits: each at most once, in no particular order. When it is done, further calls
    /// only check that the index still exists.
    pub(crate) fn advance(
        &mut self,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Result<Progress, String> {
        let index = Rc::clone(&self.index);
        let index = index.borrow();
        if index.is_dropped() {
            return Err("The index was dropped while the query ran".to_owned());
        }
        if let Some(watch) = &self.watch {
            let mut changed = take(&mut *watch.borrow_mut());
            self.run.has_seen_changes |= !changed.is_empty();
            changed.remove_range(..self.run.turn);
            self.run.changed |= changed;
        }
        let mut stage = std::mem::replace(&mut self.run.stage, Stage::Done);
        while !matches!(stage, Stage::Done) {
            let next = self.work(&mut stage, &index, steps, visit)?;
            if self.judge.places.is_exhausted {
                return Err("The words of the query occur too often in a document".to_owned());
            }
            let Some(next) = next else {
                self.run.stage = stage;
                return Ok(Progress::More);
            };
            stage = next;
        }
        self.watch = None;
        Ok(Progress::Done)
    }

    /// Works on a stage. Returns the next one, or `None` if the steps are used up.
    fn work(
        &mut self,
        stage: &mut Stage,
        index: &Index,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Result<Option<Stage>, String> {
        let is_done = |progress| progress == Progress::Done;
        Ok(match stage {
            Stage::Expand(expansion) => is_done(expansion.advance(index, self.bounds, steps)?)
                .then(|| {
                    self.run.plan = expansion.plan(&self.query.root, index, &self.judge.scoring);
                    match self.run.first_plan {
                        Some(_) => Stage::Check(Candidates::of(take(&mut self.run.postponed))),
                        None => Stage::Find(0),
                    }
                }),
            Stage::Find(kept_bytes) => {
                let keys = self.judge.keys.as_ref();
                let among = keys.map_or(u64::MAX, |it| it.len() as u64);
                let mut finder = Finder {
                    index,
                    steps,
                    kept_bytes,
                };
                is_done(finder.gather(&mut self.run.plan, among)?).then(|| self.after_find(index))
            }
            Stage::Check(candidates) => {
                is_done(self.check(candidates, index, steps, visit)).then(|| {
                    match (&self.query.knn, &self.run.first_plan) {
                        (Some(_), None) => Stage::Nearest(None),
                        _ => self.after_pass(),
                    }
                })
            }
            Stage::Nearest(from) => {
                is_done(self.nearest(from, index, steps)).then(|| self.after_pass())
            }
            Stage::Deliver(next) => {
                is_done(self.deliver(next, index, steps, visit)).then(|| self.after_run())
            }
            Stage::Done => Some(Stage::Done),
        })
    }

    fn after_find(&mut self, index: &Index) -> Stage {
        let (mut candidates, precision) = (take(&mut self.run.plan.found), self.run.plan.precision);
        if let Some(keys) = &self.judge.keys {
            let named: DocSet = keys.iter().filter_map(|it| index.doc_of(it)).collect();
            candidates = match precision {
                Precision::Unknown => named,
                _ => candidates & named,
            };
        }
        candidates -= index.hidden();
        if precision == Precision::Exact && self.query.knn.is_some() {
            self.run.among = candidates;
            return Stage::Nearest(None);
        }
        if precision == Precision::Exact && self.is_only_counting {
            self.hits += candidates.difference_len(&self.run.changed);
            return self.after_pass();
        }
        Stage::Check(Candidates::of(candidates))
    }

    fn after_pass(&mut self) -> Stage {
        let run = &mut self.run;
        if run.has_seen_changes && run.first_plan.is_none() {
            run.first_plan = Some(std::mem::replace(&mut run.plan, Part::nothing()));
            (run.postponed, run.turn) = (take(&mut run.changed), 0);
            run.nearest.retain(|it| !run.postponed.contains(it.0));
            return Stage::Expand(Expansion::of(&self.query.root));
        }
        match self.query.knn {
            Some(_) => Stage::Deliver(0),
            None => self.after_run(),
        }
    }

    fn after_run(&mut self) -> Stage {
        if !take(&mut self.is_calibrating) {
            return Stage::Done;
        }
        (self.run, self.hits) = (Run::of(&self.query), 0);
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
        let (is_first, is_filter) = (self.run.first_plan.is_none(), self.query.knn.is_some());
        let is_scored = self.judge.needs_scores && !is_filter;
        while let Some(doc) = candidates.next_doc(index, self.has_words) {
            let known = match self.run.known(doc) {
                Known::Nothing if is_first => continue,
                Known::Words if is_first => Known::Candidate,
                known => known,
            };
            let plan = &mut self.run.plan;
            let (score, mut cost) = self.judge.judge(index, plan, doc, known, is_scored);
            match score {
                None => {}
                Some(score) if !is_filter => cost += self.emit(index, (doc, score), None, visit),
                Some(_) if is_first => _ = self.run.among.insert(doc),
                Some(_) => cost += self.add_to_nearest(index, doc).unwrap_or(0),
            }
            if !steps.spend(cost) {
                if is_first && !is_filter {
                    self.run.turn = doc.saturating_add(1);
                }
                return Progress::More;
            }
        }
        Progress::Done
    }

    fn nearest(&mut self, from: &mut Resume, index: &Index, steps: &mut Steps) -> Progress {
        let knn = self.query.knn.as_ref();
        let Some((knn, vectors)) = knn.and_then(|it| Some((it, index.field_index(it.field)?)))
        else {
            return Progress::Done;
        };
        self.run.has_seen_hidden |= !index.hidden().is_empty();
        let has_filter = self.query.root.test != Test::All
            || self.judge.keys.is_some()
            || self.run.has_seen_hidden;
        let search = Nearest {
            vector: &knn.vector,
            count: knn.count,
            effort: knn.ef_runtime,
            among: has_filter.then_some(&self.run.among),
        };
        vectors.nearest(search, from, steps, &mut self.run.nearest)
    }

    /// Gives a changed document its place among the nearest ones. Returns the steps that this has cost.
    fn add_to_nearest(&mut self, index: &Index, doc: DocId) -> Option<u64> {
        let (knn, nearest) = (self.query.knn.as_ref()?, &mut self.run.nearest);
        let distance = distance(index, knn, doc)?;
        let at = nearest.partition_point(|it| it.1.total_cmp(&distance).is_le());
        let moved = (nearest.len() - at) as u64;
        nearest.insert(at, (doc, distance));
        nearest.truncate(knn.count);
        Some(comparison(index.schema(), knn.field) + moved / 8)
    }

    /// Scores and visits the nearest documents.
    fn deliver(
        &mut self,
        next: &mut usize,
        index: &Index,
        steps: &mut Steps,
        visit: &mut Visit<'_>,
    ) -> Progress {
        let is_scored = self.judge.needs_scores && self.query.root.test != Test::All;
        while let Some(&(doc, found_at)) = self.run.nearest.get(*next) {
            *next += 1;
            let known = self.run.known(doc);
            let plan = &mut self.run.plan;
            let (score, mut cost) = self.judge.judge(index, plan, doc, known, is_scored);
            let distance = match (known, &self.query.knn) {
                (Known::Nothing, Some(knn)) => distance(index, knn, doc),
                _ => Some(found_at),
            };
            if let (Some(score), Some(_)) = (score, distance) {
                cost += self.emit(index, (doc, score), distance, visit);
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
        (doc, mut score): (DocId, f64),
        of_knn: Option<f64>,
        visit: &mut Visit<'_>,
    ) -> u64 {
        if self.is_calibrating {
            self.highest = Some(self.highest.map_or(score, |it| it.max(score)));
            return 0;
        }
        if let Some(highest) = self.highest.filter(|it| *it > 0.0) {
            score = (score / highest).min(1.0);
        }
        self.hits += 1;
        let steps = self.distances.measure(index, doc, of_knn);
        let hit = Hit {
            doc,
            score,
            distances: &self.distances.values,
            neighbours: self.run.nearest.len(),
        };
        steps + visit(index, hit)
    }
}
