//! A server with an index of your own: `SCAN` compares a vector with all others, as plainly as possible.
//!
//!     cargo run -p dovetail-server --example index -- --port 7777
//!     redis-cli -p 7777 FT.CREATE items ON JSON SCHEMA $.v AS v VECTOR SCAN 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2
//!     redis-cli -p 7777 JSON.SET item:1 $ '{"v":[12.5]}'
//!     redis-cli -p 7777 FT.SEARCH items '*=>[KNN 3 @v $near]' PARAMS 2 near AAAA DIALECT 2
//!
//! The engine adds the rest: it follows the keys, reads queries, joins the index with those of other fields, and builds it
//! again after a restart. The contract stands in `seam::index`; `tests/conformance/indexes` checks it.
//! Your own crate needs the dependencies `dovetail-engine` and `dovetail-server`.

#[cfg(test)]
mod tests;

use dovetail_engine::seam::index::{
    Component, Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Metric, Nearest, Progress,
    Resume, Sizes, Steps, Value, VectorSettings,
};
use dovetail_server::{Backends, CountingAllocator};
use std::collections::BTreeMap;
use std::process::ExitCode;

/// Its name is the algorithm in FT.CREATE. A member of any other kind would index all fields of that kind.
static SCAN: IndexType = IndexType::new("scan", Kind::Vector, |settings| {
    Box::new(Scan {
        settings: settings.vector.expect("a field of vectors has settings"),
        docs: BTreeMap::new(),
        vectors: 0,
    })
});

#[derive(Debug)]
struct Scan {
    settings: VectorSettings,
    /// The vectors of each document.
    docs: BTreeMap<DocId, Vec<Vec<f64>>>,
    /// The number of all vectors.
    vectors: usize,
}

impl Scan {
    /// Reads the components of a vector. A client can ask for any type, so all are needed.
    fn numbers(&self, vector: &[u8]) -> Vec<f64> {
        let number = |bytes: &[u8]| match (self.settings.component, bytes) {
            (Component::Int8, &[a]) => f64::from(a.cast_signed()),
            (Component::Uint8, &[a]) => f64::from(a),
            (Component::BFloat16, &[a, b]) => f64::from(f32::from_le_bytes([0, 0, a, b])),
            (Component::Float16, &[a, b]) => {
                let bits = u32::from_le_bytes([a, b & 0x7f, 0, 0]) << 13 | u32::from(b >> 7) << 31;
                f64::from(f32::from_bits(bits)) * 2_f64.powi(127 - 15)
            }
            (Component::Float32, &[a, b, c, d]) => f64::from(f32::from_le_bytes([a, b, c, d])),
            _ => bytes.try_into().map_or(f64::NAN, f64::from_le_bytes),
        };
        let size = self.settings.bytes() / self.settings.dimension;
        vector.chunks(size).map(number).collect()
    }

    /// The distance between `wanted` and the nearest of `vectors`.
    fn least(&self, vectors: &[Vec<f64>], wanted: &[f64]) -> f64 {
        let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
        let distances = vectors.iter().map(|own| match self.settings.metric {
            Metric::L2 => own.iter().zip(wanted).map(|(a, b)| (a - b) * (a - b)).sum(),
            Metric::InnerProduct => 1.0 - dot(own, wanted),
            Metric::Cosine => 1.0 - dot(own, wanted) / (dot(own, own) * dot(wanted, wanted)).sqrt(),
        });
        distances.fold(f64::INFINITY, f64::min)
    }

    /// Visits documents with their distances until the steps are used up. Other clients may then change the index, so
    /// `from` keeps the number of the next document, and no position in a collection.
    fn scan(
        &self,
        vector: &[u8],
        from: &mut Resume,
        steps: &mut Steps,
        mut visit: impl FnMut(DocId, f64),
    ) -> Progress {
        let wanted = self.numbers(vector);
        let first: Option<&DocId> = from.as_ref().and_then(|kept| kept.downcast_ref());
        for (&doc, vectors) in self.docs.range(first.copied().unwrap_or(0)..) {
            visit(doc, self.least(vectors, &wanted));
            if !steps.spend(5 + (vectors.len() * wanted.len() / 4) as u64) {
                *from = Some(Box::new(doc + 1));
                return Progress::More;
            }
        }
        Progress::Done
    }
}

impl FieldIndex for Scan {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        for value in values {
            if let Value::Vector(vector) = value {
                let numbers = self.numbers(vector);
                self.docs.entry(doc).or_default().push(numbers);
                self.vectors += 1;
            }
        }
    }

    fn remove(&mut self, doc: DocId) {
        self.vectors -= self.docs.remove(&doc).map_or(0, |vectors| vectors.len());
    }

    fn estimate(&self, _condition: &Condition) -> u64 {
        self.docs.len() as u64
    }

    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        let Condition::Near { vector, radius, .. } = condition else {
            return Progress::Done;
        };
        self.scan(vector, from, steps, |doc, distance| {
            if distance <= *radius {
                found.insert(doc);
            }
        })
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        matches!(condition, Condition::Near { vector, radius, .. }
            if self.distance(doc, vector).is_some_and(|distance| distance <= *radius))
    }

    fn nearest(
        &self,
        search: Nearest<'_>,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        self.scan(search.vector, from, steps, |doc, distance| {
            if search.among.is_none_or(|among| among.contains(doc)) {
                let rank = found.partition_point(|&(_, other)| other <= distance);
                found.insert(rank, (doc, distance));
                found.truncate(search.count);
            }
        })
    }

    fn distance(&self, doc: DocId, vector: &[u8]) -> Option<f64> {
        Some(self.least(self.docs.get(&doc)?, &self.numbers(vector)))
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            terms: 0,
            records: self.vectors as u64,
            bytes: (self.vectors * self.settings.dimension * size_of::<f64>()) as u64,
        }
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        while self.docs.pop_last().is_some() {
            if !steps.spend(10) {
                return Progress::More;
            }
        }
        Progress::Done
    }
}

/// The backends of the usual server, and this index.
fn backends() -> Backends {
    let backends = Backends::default().with_index(&SCAN);
    backends.expect("no other index has this name")
}

/// `maxmemory` and INFO need this allocator, which counts the memory in use.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    dovetail_server::main_with(std::env::args_os(), backends())
}
