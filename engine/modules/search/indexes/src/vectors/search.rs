//! A search for near vectors that can pause: a walk collects candidates, and then each of them is compared.
//!
//! Where a walk costs more than it saves, all allowed documents are the candidates, and the result is exact. They are
//! compared in the order of their numbers, which no change of the index moves. As the distances come from that second
//! phase only, a walk during which the graph has changed can miss a document, but cannot give a wrong one.

use super::hnsw::{Measure as _, Node, Trail};
use super::space::{Bounds, Space};
use super::store::Store;
use dovetail_seam::index::{DocId, DocSet, Progress, Steps};
use std::collections::BinaryHeap;

/// How many documents before its comparison the vector of a document is loaded into the CPU cache.
const AHEAD: usize = 4;
/// A scan finds the vectors of so many documents, and then compares them in a tight loop.
const BATCH: usize = 64;
/// The steps of a comparison, besides those for the bytes: in a scan, and in a walk, which jumps about in memory.
const SCAN_STEPS: u64 = 2;
pub(super) const WALK_STEPS: u64 = 6;

/// The inputs that all calls of one search share.
#[derive(Clone, Copy)]
pub(super) struct Question<'q> {
    pub(super) store: &'q Store,
    /// The vector in its stored form.
    pub(super) query: &'q [u8],
    /// Only these documents may be results.
    pub(super) among: Option<&'q DocSet>,
}

impl Question<'_> {
    /// The document of `node`, if it may be a result.
    #[inline]
    fn allowed_doc(self, node: Node) -> Option<DocId> {
        let doc = self.store.doc_of(node);
        self.among
            .is_none_or(|among| among.contains(doc))
            .then_some(doc)
    }

    #[inline]
    fn accepts(self, node: Node) -> bool {
        self.among.is_none() || self.allowed_doc(node).is_some()
    }

    /// The steps for the bytes of a vector.
    fn steps(self) -> u64 {
        self.query.len() as u64 / 32
    }
}

/// The state of a search. The default one compares all allowed documents.
#[derive(Default)]
pub(super) struct Search {
    /// The walk, until it has ended, and the number of comparisons at which it is given up.
    walk: Option<(Trail, u64)>,
    /// The documents to compare; `None` for all that are allowed.
    candidates: Option<DocSet>,
    /// The documents below this one have been compared.
    next: DocId,
}

impl Search {
    /// A search whose walk keeps `ef` documents, and also goes to all within `reach`.
    pub(super) fn new(question: Question<'_>, ef: usize, reach: Option<f32>) -> Self {
        Self::with_walk(question, ef, reach).unwrap_or_default()
    }

    /// A search that walks along the graph; `None` if comparing all allowed vectors is cheaper.
    /// The walk keeps `ef` candidates. For a range query it also goes to all nodes within the
    /// distance `reach`.
    fn with_walk(question: Question<'_>, ef: usize, reach: Option<f32>) -> Option<Self> {
        let Question { store, among, .. } = question;
        let graph = store.graph()?;
        let docs = store.docs().len();
        let allowed = among.map_or(docs, |among| among.len().min(docs));

        // A walk compares about `compared` vectors, times `docs / allowed` if only some documents are allowed. Each
        // comparison costs twice as much as in a scan, which compares `allowed` vectors.
        let compared = (ef as u64).saturating_mul(graph.capacity(0) as u64);
        if allowed * allowed <= compared.saturating_mul(2 * docs) {
            return None;
        }

        let vectors_per_doc = store.sizes().records.div_ceil(docs);
        let walk = graph.walk_by(store.space(), question.query);
        let nodes = usize::try_from(ef as u64 * vectors_per_doc).ok()?;
        let start = walk.descend(0)?;
        let mut trail = walk.begin(start, 0, nodes, &mut |node| question.accepts(node));
        // Widen the walk by the error of quantization. Where that cannot tell vectors apart, the
        // walk then visits all of them, or reaches its limit and is given up.
        let noise = store
            .space()
            .noise(question.query, graph.vector(start.node()));
        trail.tolerate(noise);
        if let Some(distance) = reach {
            trail.reach(distance + noise);
        }

        // No walk can find the vectors that still wait for their links, so they are candidates from
        // the start. The walk is given up when it has cost as much as a scan.
        let waiting = store.waiting();
        Some(Self {
            walk: Some((trail, allowed * vectors_per_doc / 2)),
            candidates: Some(match among {
                Some(among) => waiting & among,
                None => waiting.clone(),
            }),
            next: 0,
        })
    }

    /// Whether it compares all allowed documents.
    fn is_exact(&self) -> bool {
        self.candidates.is_none()
    }

    /// Calls `visit` with the next candidates and their distances. Each comes once.
    pub(super) fn advance(
        &mut self,
        question: Question<'_>,
        steps: &mut Steps,
        mut visit: impl FnMut(DocId, Bounds),
    ) -> Progress {
        if self.walk_on(question, steps) == Progress::More {
            return Progress::More;
        }

        let store = question.store;
        let docs = self
            .candidates
            .as_ref()
            .or(question.among)
            .unwrap_or(store.docs());
        let mut docs = docs.range(self.next..);
        let steps_per_vector = SCAN_STEPS + question.steps();
        let mut batch = Vec::with_capacity(BATCH);

        loop {
            let affordable = usize::try_from(steps.0 / steps_per_vector).unwrap_or(BATCH);
            let (mut last, mut looked_up) = (None, 0);
            batch.clear();
            for doc in docs.by_ref().take(affordable.clamp(1, BATCH)) {
                batch.extend(store.first_vector(doc).map(|vector| (doc, vector)));
                last = Some(doc);
                looked_up += 1;
            }

            let vectors = compare_batch(question, &batch, &mut visit);

            let Some(next) = last.and_then(|last| last.checked_add(1)) else {
                return Progress::Done;
            };
            if !steps.spend((vectors * steps_per_vector).max(looked_up)) {
                self.next = next;
                return Progress::More;
            }
        }
    }

    /// Continues the walk, if there is one.
    fn walk_on(&mut self, question: Question<'_>, steps: &mut Steps) -> Progress {
        let (Some((trail, limit)), Some(candidates), Some(graph)) =
            (&mut self.walk, &mut self.candidates, question.store.graph())
        else {
            return Progress::Done;
        };

        let walk = graph.walk_by(question.store.space(), question.query);
        let mut compared = trail.compared() as u64;
        let mut passed = Vec::new();
        let mut progress = Progress::Done;
        while let Some(node) = walk.step(trail, &mut |node| question.accepts(node)) {
            question.store.prefetch_owner(node);
            passed.push(node);
            let before = std::mem::replace(&mut compared, trail.compared() as u64);
            if compared > *limit {
                break;
            }
            if !steps.spend((1 + compared - before) * (WALK_STEPS + question.steps())) {
                progress = Progress::More;
                break;
            }
        }

        candidates.extend(passed.iter().filter_map(|node| question.allowed_doc(*node)));
        if compared > *limit {
            // The walk has become too expensive: compare all allowed documents instead.
            self.candidates = None;
        }
        if progress == Progress::Done {
            walk.end(trail);
            self.walk = None;
        }
        progress
    }
}

/// The [`sortable`] bits of a distance, and its document. Nearer ones sort first; of equally near ones, the lower
/// number.
type Ranked = (i64, DocId);

/// Calls `visit` with each document of `batch` and its distance from the query. The batch has the
/// first vector of each document. Returns how many vectors were compared.
#[inline]
fn compare_batch(
    question: Question<'_>,
    batch: &[(DocId, &[u8])],
    visit: &mut impl FnMut(DocId, Bounds),
) -> u64 {
    let store = question.store;
    let space = store.space();
    for (_, vector) in batch.iter().take(AHEAD) {
        Space::prefetch(vector);
    }

    let mut vectors = 0;
    for (position, &(doc, vector)) in batch.iter().enumerate() {
        if let Some((_, later)) = batch.get(position + AHEAD) {
            Space::prefetch(later);
        }
        let first = space.bounds(question.query, vector);
        let (distance, count) = store.with_further(doc, question.query, first);
        visit(doc, distance);
        vectors += count;
    }
    vectors
}

/// Changes the bits of a double so that they sort as in [`f64::total_cmp`]. A second call changes them back.
#[inline]
const fn sortable(bits: i64) -> i64 {
    bits ^ ((bits >> 63) & i64::MAX)
}

/// The documents that may be among the nearest. With exact distances, these are the nearest.
#[derive(Default)]
struct Shortlist {
    /// The lowest upper bounds, one for each wanted document.
    uppers: BinaryHeap<Ranked>,
    /// The lower bounds that are not above all of these.
    lowers: BinaryHeap<Ranked>,
}

impl Shortlist {
    #[inline]
    fn offer(&mut self, doc: DocId, bounds: Bounds, count: usize) {
        let rank = |distance: f64| (sortable(distance.to_bits().cast_signed()), doc);
        let (lower, upper) = (rank(bounds.lower), rank(bounds.upper));
        if self.uppers.len() < count {
            self.uppers.push(upper);
        } else if let Some(mut farthest) = self.uppers.peek_mut() {
            if lower > *farthest {
                return;
            }
            if upper < *farthest {
                *farthest = upper;
            }
        }
        self.lowers.push(lower);
        // The rest is left to `pop`, so that no call takes long.
        if self.lowers.peek() > self.uppers.peek() {
            self.lowers.pop();
        }
    }

    /// Takes the farthest document. The inner `None` stands for one that was outdone after it was offered.
    fn pop(&mut self) -> Option<Option<(DocId, f64)>> {
        let (bits, doc) = self.lowers.pop()?;
        let is_listed = Some(&(bits, doc)) <= self.uppers.peek();
        Some(is_listed.then(|| (doc, f64::from_bits(sortable(bits).cast_unsigned()))))
    }
}

/// A search for the nearest documents.
pub(super) struct Ranking {
    /// `None` when `best` is complete.
    search: Option<Search>,
    best: Shortlist,
}

impl Ranking {
    pub(super) fn new(search: Search) -> Self {
        Self {
            search: Some(search),
            best: Shortlist::default(),
        }
    }

    /// When it is done, `found` has the documents that may be among the `count` nearest, by their lower bounds.
    pub(super) fn advance(
        &mut self,
        question: Question<'_>,
        count: usize,
        steps: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        let best = &mut self.best;
        while let Some(search) = &mut self.search {
            let offer = |doc, bounds| best.offer(doc, bounds, count);
            if search.advance(question, steps, offer) == Progress::More {
                return Progress::More;
            }
            // A walk finds too few if its nodes belong to few documents, or if these were removed meanwhile.
            if best.uppers.len() < count && !search.is_exact() {
                *best = Shortlist::default();
                self.search = Some(Search::default());
            } else {
                self.search = None;
            }
        }

        // The shortlist returns the farthest first.
        const POP_STEPS: u64 = 10;
        while let Some(listed) = best.pop() {
            found.extend(listed);
            if !steps.spend(POP_STEPS) {
                return Progress::More;
            }
        }
        found.reverse();
        Progress::Done
    }
}
