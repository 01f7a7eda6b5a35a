//! The vector indexes: [`FLAT`] compares all vectors, and [`HNSW`] walks along a graph.
//!
//! Both are the same type, with or without a graph. Linking a vector costs as much as several searches, so a new one
//! first waits in a list, which searches compare as a whole. Where the server allows it and it pays, they keep only 8 bits of each
//! component, and the server reranks what they find.
//!
//! | module | task |
//! | --- | --- |
//! | `search` | a search that can pause; it chooses between a walk and comparing all |
//! | `saved` | the links of the graph in snapshots |
//! | `store` | the vectors of each document, in the list or in the graph |
//! | [`hnsw`] | the graph, which vector sets use too |
//! | `space` | the types of components, and the distances |
//! | `quantized` | vectors with 8 bits for a component |
//! | `trial` | whether quantization pays for the vectors of a field |
//! | `rows` | an array that grows without a pause |

pub mod hnsw;
mod quantized;
mod rows;
mod saved;
mod search;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod trial;

pub use rows::Rows;
pub use space::{ExactDistance, encode};

use crate::search::{pause, resume};
use dovetail_seam::index::{
    Component, Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Nearest, Progress, Resume,
    Settings, Sizes, Steps, Value, VectorSettings,
};
use hnsw::{Hnsw, Measure as _};
use saved::Restore;
use search::{Question, Ranking, Search, WALK_STEPS};
use space::{Bounds, Space};
use std::cell::RefCell;
use std::rc::Rc;
use store::Store;

/// Compares the vector of a search with all others.
pub static FLAT: IndexType = IndexType::new("flat", Kind::Vector, |settings| open(settings, false));

/// Compares the vector of a search with those that a walk along a [`hnsw`] meets.
pub static HNSW: IndexType =
    IndexType::new("hnsw", Kind::Vector, |settings| open(settings, true)).approximate();

/// If more vectors wait for their links, a write links as many as it adds. Otherwise searches would get ever slower.
const BACKLOG_MAX: usize = 4096;
/// The most candidates for the links of a node, which are chosen in one piece.
const EF_CONSTRUCTION_MAX: usize = 1024;
/// A walk to the vectors within a radius keeps at least this many candidates, so that it finds its way there.
const RANGE_EF_MIN: usize = 32;
/// A walk under a filter keeps this many times more candidates, unless the query gives their number. The allowed
/// documents are farther from the query, where the graph leads to them less surely.
const FILTER_EF_FACTOR: usize = 3;
/// Shorter vectors are quantized only if the schema asks for it: reranking would cost more than it saves.
const QUANTIZED_BYTES_MIN: usize = 256;

/// The vector of a question: as it was given, and in its stored form.
type Query = (Vec<u8>, Rc<[u8]>);

/// How far the graph is saved.
enum Saving {
    /// The next document; `None` after the last one.
    From(Option<DocId>),
    Loaded(std::vec::IntoIter<Rc<[u8]>>),
}

/// The index of a field of vectors.
#[derive(Debug)]
struct VectorIndex {
    settings: VectorSettings,
    store: Store,
    /// Whether the vectors may yet be quantized. None is linked until the [`trial`] has decided that.
    is_on_trial: bool,
    /// See [`FieldIndex::defer_work`].
    defers: bool,
    /// A saved graph that is not in place and checked yet. Searches compare all vectors until then.
    restore: Option<Box<Restore>>,
    /// The vector of the last question. A query may ask for its distance from many documents.
    last_query: RefCell<Option<Query>>,
}

fn open(settings: &Settings, has_graph: bool) -> Box<dyn FieldIndex> {
    let may_be_lossy = settings.may_be_lossy;
    let settings = settings.vector.expect("a field of vectors has settings");
    let may_pay = matches!(settings.component, Component::Float32 | Component::Float64)
        && settings.bytes() >= QUANTIZED_BYTES_MIN;
    let mut space = Space::of(&settings);
    if may_be_lossy && settings.compression.is_some() {
        space = space.quantized();
    }
    Box::new(VectorIndex {
        settings,
        store: Store::new(space, has_graph.then_some(settings.links)),
        is_on_trial: may_be_lossy && may_pay && !space.is_quantized(),
        defers: false,
        restore: None,
        last_query: RefCell::default(),
    })
}

impl VectorIndex {
    /// The stored form of a question's vector. `None` if it has the wrong length.
    fn query(&self, vector: &[u8]) -> Option<Rc<[u8]>> {
        let mut last = self.last_query.borrow_mut();
        if last.as_ref().is_none_or(|(cached, _)| cached != vector) {
            let stored = self.store.space().stored(vector)?;
            *last = Some((vector.to_vec(), stored.into()));
        }
        last.as_ref().map(|(_, stored)| Rc::clone(stored))
    }

    /// A search whose walk keeps `ef` documents, and also goes to all within `reach`.
    fn search(&self, question: Question<'_>, ef: usize, reach: Option<f32>) -> Search {
        match self.restore {
            Some(_) => Search::default(),
            None => Search::new(question, ef, reach),
        }
    }

    /// The number of candidates that the walk of `search` keeps.
    fn ef_of(&self, search: Nearest<'_>) -> usize {
        let is_filtered = search
            .among
            .is_some_and(|among| among.len() < self.store.docs().len());
        let least = if is_filtered && search.effort.is_none() {
            search.count.saturating_mul(FILTER_EF_FACTOR)
        } else {
            search.count
        };
        search.effort.unwrap_or(self.settings.ef_runtime).max(least)
    }

    fn end_trial(&mut self) {
        self.is_on_trial = false;
        let links = self.store.graph().map(|_| self.settings.links);
        if let Some(quantized) = trial::quantized(&self.store, links) {
            self.store = quantized;
            self.last_query.take();
        }
    }

    /// Links a waiting vector, and returns about how many steps that has taken.
    fn link_one(&mut self) -> u64 {
        let ef = self.settings.ef_construction.min(EF_CONSTRUCTION_MAX);
        self.store.link_one(ef);
        let graph = self.store.graph();
        let compared = graph.map_or(0, |graph| graph.len().min(ef * graph.capacity(1)));
        compared as u64 * (WALK_STEPS + self.store.space().bytes() as u64 / 32)
    }
}

impl FieldIndex for VectorIndex {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        self.replace(doc, values);
    }

    fn remove(&mut self, doc: DocId) {
        self.store.remove(doc);
    }

    /// Replaces the vectors of `doc` by `values`. Most new vectors are linked into the graph later,
    /// in the background.
    fn replace(&mut self, doc: DocId, values: &[Value<'_>]) {
        let stored = |value: &Value<'_>| match value {
            Value::Vector(vector) => self.store.space().stored(vector),
            _ => None,
        };
        let vectors: Vec<_> = values.iter().filter_map(stored).collect();
        if self
            .store
            .vectors(doc)
            .eq(vectors.iter().map(Vec::as_slice))
        {
            return;
        }

        self.store.remove(doc);
        self.store.add(doc, &vectors);
        // Once there is a sample of vectors, decide whether the index stores them quantized.
        if self.is_on_trial && self.store.sizes().records >= trial::SAMPLE {
            self.end_trial();
        }

        // If too many vectors wait to be linked, each write links as many as it adds.
        if !self.defers && self.restore.is_none() {
            let excess = self.store.backlog().saturating_sub(BACKLOG_MAX);
            for _ in 0..excess.min(vectors.len()) {
                self.link_one();
            }
        }
    }

    /// Nothing is known about a radius. As any other condition is cheaper, it should be asked last.
    fn estimate(&self, condition: &Condition) -> u64 {
        match condition {
            Condition::Near { .. } => self.store.docs().len(),
            _ => 0,
        }
    }

    /// Adds the documents within the radius of a range query to `found`. If `steps` run out, it
    /// saves the search in `from`, and the next call continues it.
    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        let Condition::Near {
            vector,
            radius,
            epsilon,
        } = condition
        else {
            return Progress::Done;
        };
        let Some(query) = self.query(vector) else {
            return Progress::Done;
        };

        let question = Question {
            store: &self.store,
            query: &query,
            among: None,
        };
        // The graph walk goes the fraction `epsilon` beyond the radius, so that it misses fewer
        // vectors. `ef` is the number of candidates that it keeps.
        let beyond = radius.abs() * epsilon.unwrap_or(self.settings.epsilon);
        #[expect(clippy::cast_possible_truncation, reason = "a walk needs few digits")]
        let reach = radius.max(radius + beyond) as f32;
        let ef = self.settings.ef_runtime.max(RANGE_EF_MIN);

        let mut search =
            resume::<Option<_>>(from).unwrap_or_else(|| self.search(question, ef, Some(reach)));
        let visit = |doc, distance: Bounds| {
            if distance.lower <= *radius {
                found.insert(doc);
            }
        };
        match search.advance(question, steps, visit) {
            Progress::Done => Progress::Done,
            Progress::More => pause(from, Some(search)),
        }
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        matches!(condition, Condition::Near { vector, radius, .. }
            if self.distance(doc, vector).is_some_and(|distance| distance <= *radius))
    }

    fn is_lossy(&self) -> bool {
        self.is_on_trial || self.store.space().is_quantized()
    }

    /// KNN search: fills `found` with the nearest documents and their distances (lower bounds, if
    /// the vectors are quantized). If `steps` run out, it saves its state in `from`.
    fn nearest(
        &self,
        search: Nearest<'_>,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        let Some(query) = self.query(search.vector) else {
            return Progress::Done;
        };
        if search.count == 0 {
            return Progress::Done;
        }

        let question = Question {
            store: &self.store,
            query: &query,
            among: search.among,
        };

        let mut ranking = resume::<Option<_>>(from)
            .unwrap_or_else(|| Ranking::new(self.search(question, self.ef_of(search), None)));
        match ranking.advance(question, search.count, steps, found) {
            Progress::Done => Progress::Done,
            Progress::More => pause(from, Some(ranking)),
        }
    }

    fn distance(&self, doc: DocId, vector: &[u8]) -> Option<f64> {
        Some(self.store.distance(doc, &self.query(vector)?)?.lower)
    }

    fn max_distance(&self, doc: DocId, vector: &[u8]) -> Option<f64> {
        Some(self.store.distance(doc, &self.query(vector)?)?.upper)
    }

    fn has_work(&self) -> bool {
        !self.defers && !self.is_on_trial && (self.restore.is_some() || self.store.backlog() > 0)
    }

    fn work(&mut self, steps: &mut Steps) {
        match &mut self.restore {
            Some(restore) if !self.defers && !self.is_on_trial => {
                if restore.advance(&mut self.store, steps) == Progress::Done {
                    self.restore = None;
                }
            }
            _ => while self.has_work() && steps.spend(self.link_one()) {},
        }
    }

    fn defer_work(&mut self, defers: bool) {
        self.defers = defers;
    }

    fn save_cache(&self, from: &mut Resume) -> Option<Rc<[u8]>> {
        // A snapshot soon after a load gets the loaded graph, which would be lost otherwise.
        let saving = from.get_or_insert_with(|| {
            let loaded = self
                .restore
                .as_ref()
                .and_then(|restore| restore.pending_parts());
            Box::new(loaded.map_or(Saving::From(Some(0)), |parts| {
                Saving::Loaded(parts.into_iter())
            }))
        });
        match saving.downcast_mut()? {
            Saving::Loaded(parts) => parts.next(),
            Saving::From(doc) => {
                let mut part = Vec::new();
                *doc = saved::save(&self.store, (*doc)?, &mut part);
                (!part.is_empty()).then(|| part.into())
            }
        }
    }

    fn load_cache(&mut self, part: Rc<[u8]>) {
        if self.store.graph().is_some_and(Hnsw::is_empty) {
            let restore = self.restore.get_or_insert_with(|| Box::new(Restore::new()));
            restore.add_part(part);
        }
    }

    fn sizes(&self) -> Sizes {
        self.store.sizes()
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        match self.restore.as_mut().map(|restore| restore.drain(steps)) {
            Some(Progress::More) => Progress::More,
            _ => self.store.drain(steps),
        }
    }

    fn check(&self) {
        self.store.check();
    }
}
