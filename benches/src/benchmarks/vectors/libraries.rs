//! The graphs of the libraries `hnsw_rs` and `usearch`, as far as the benchmark needs them.
//!
//! They take one vector of 32 bits for each document, and find the nearest by their cosine, without a filter and in one
//! step. The seam has no errors, so any other use panics. That is why no server has them.

use std::fmt;

use dovetail_seam::index::{
    Component, Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Metric, Nearest, Progress,
    Resume, Settings, Sizes, Steps, Value, VectorSettings,
};
use hnsw_rs::prelude::{DistDot, Hnsw};
use usearch::{IndexOptions, MetricKind, ScalarKind};

pub(super) static HNSW_RS: IndexType = index_type::<Hnsw<'static, f32, DistDot>>("hnsw_rs");
pub(super) static USEARCH: IndexType = index_type::<usearch::Index>("usearch");

const LIMITS: &str = "the index of a library only adds single FLOAT32 vectors, and finds the nearest of all by their cosine";

/// The graph of a library. All vectors have length 1, so it can use the inner product, which is its fastest distance.
trait Graph: 'static {
    fn open(settings: &VectorSettings) -> Self;
    fn store(&self, doc: DocId, vector: &[f32]);
    fn closest(&self, vector: &[f32], count: usize, ef: usize) -> Vec<(u64, f32)>;
    /// The memory that it does not get from Rust's allocator.
    fn foreign_bytes(&self) -> usize;
}

impl Graph for Hnsw<'static, f32, DistDot> {
    fn open(settings: &VectorSettings) -> Self {
        // The number of vectors is not known, and 16 layers are the most.
        Self::new(settings.links, 0, 16, settings.ef_construction, DistDot)
    }

    fn store(&self, doc: DocId, vector: &[f32]) {
        self.insert_slice((vector, doc as usize));
    }

    fn closest(&self, vector: &[f32], count: usize, ef: usize) -> Vec<(u64, f32)> {
        let found = self.search(vector, count, ef);
        found
            .iter()
            .map(|neighbour| (neighbour.d_id as u64, neighbour.distance))
            .collect()
    }

    fn foreign_bytes(&self) -> usize {
        0
    }
}

impl Graph for usearch::Index {
    fn open(settings: &VectorSettings) -> Self {
        let options = IndexOptions {
            dimensions: settings.dimension,
            metric: MetricKind::IP,
            quantization: ScalarKind::F32,
            connectivity: settings.links,
            expansion_add: settings.ef_construction,
            ..IndexOptions::default()
        };
        Self::new(&options).expect("USearch accepts the settings")
    }

    fn store(&self, doc: DocId, vector: &[f32]) {
        if self.size() == self.capacity() {
            let grown = self.reserve(64 + self.size() * 5 / 4);
            grown.expect("USearch gets memory");
        }
        self.add(doc.into(), vector).expect("USearch adds a vector");
    }

    fn closest(&self, vector: &[f32], count: usize, ef: usize) -> Vec<(u64, f32)> {
        self.change_expansion_search(ef);
        let found = self.search(vector, count).expect("USearch searches");
        found.keys.into_iter().zip(found.distances).collect()
    }

    fn foreign_bytes(&self) -> usize {
        // It maps many megabytes ahead, which take no memory until they are used.
        let stats = self.memory_stats();
        self.memory_usage() - stats.graph_reserved - stats.vectors_reserved
    }
}

const fn index_type<G: Graph>(name: &'static str) -> IndexType {
    IndexType::new(name, Kind::Vector, open::<G>).approximate()
}

fn open<G: Graph>(settings: &Settings) -> Box<dyn FieldIndex> {
    let fits = |vector: &VectorSettings| {
        vector.component == Component::Float32 && vector.metric == Metric::Cosine
    };
    let settings = settings.vector.filter(fits).expect(LIMITS);
    Box::new(Adapter {
        graph: G::open(&settings),
        ef: settings.ef_runtime,
        records: 0,
    })
}

/// A [`Graph`] as a backend of the seam.
struct Adapter<G> {
    graph: G,
    /// The candidates of a search that names no effort.
    ef: usize,
    records: u64,
}

impl<G> fmt::Debug for Adapter<G> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Adapter").finish_non_exhaustive()
    }
}

/// Reads a vector, and scales it to length 1.
fn unit(bytes: &[u8]) -> Vec<f32> {
    let numbers = bytes
        .as_chunks()
        .0
        .iter()
        .map(|chunk| f32::from_le_bytes(*chunk));
    let length = numbers
        .clone()
        .map(|number| number * number)
        .sum::<f32>()
        .sqrt();
    numbers.map(|number| number / length).collect()
}

impl<G: Graph> FieldIndex for Adapter<G> {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        let [Value::Vector(vector)] = values else {
            panic!("{LIMITS}")
        };
        self.graph.store(doc, &unit(vector));
        self.records += 1;
    }

    fn nearest(
        &self,
        search: Nearest<'_>,
        _: &mut Resume,
        _: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        assert!(search.among.is_none(), "{LIMITS}");
        let ef = search.effort.unwrap_or(self.ef);
        for (key, distance) in self.graph.closest(&unit(search.vector), search.count, ef) {
            found.push((
                key.try_into().expect("a key is a document"),
                distance.into(),
            ));
        }
        Progress::Done
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            terms: 0,
            records: self.records,
            bytes: self.graph.foreign_bytes() as u64,
        }
    }

    fn estimate(&self, _: &Condition) -> u64 {
        self.records
    }

    fn drain(&mut self, _: &mut Steps) -> Progress {
        Progress::Done
    }

    fn remove(&mut self, _: DocId) {
        panic!("{LIMITS}")
    }

    fn find(&self, _: &Condition, _: &mut Resume, _: &mut Steps, _: &mut DocSet) -> Progress {
        panic!("{LIMITS}")
    }

    fn matches(&self, _: DocId, _: &Condition) -> bool {
        panic!("{LIMITS}")
    }

    fn distance(&self, _: DocId, _: &[u8]) -> Option<f64> {
        panic!("{LIMITS}")
    }
}
