//! An index for vectors: it chooses candidates by the signs of their components, and compares only those exactly.
//!
//! The benchmark gives each document one `FLOAT32` vector, asks for the cosine by default, and sets no limit of steps. This example
//! relies on that. `server/examples/index` in Dovetail's folder keeps the whole contract, as an index in a server must.

use std::collections::BTreeMap;

use dovetail_bench::seam::index::{
    Condition, DocId, DocSet, FieldIndex, IndexType, Kind, Nearest, Progress, Resume, Sizes, Steps,
    Value,
};

pub(crate) static SIGNS: IndexType =
    IndexType::new(
        "signs",
        Kind::Vector,
        |_settings| Box::new(Signs::default()),
    )
    .approximate();

/// The signs and the vector of each document.
#[derive(Debug, Default)]
struct Signs(BTreeMap<DocId, (u128, Vec<u8>)>);

fn numbers(vector: &[u8]) -> impl Iterator<Item = f32> {
    vector
        .as_chunks()
        .0
        .iter()
        .map(|bytes| f32::from_le_bytes(*bytes))
}

/// A bit for each of the last 128 components.
fn signs_of(vector: &[u8]) -> u128 {
    numbers(vector).fold(0, |bits, number| (bits << 1) | u128::from(number < 0.0))
}

fn cosine_distance(one: &[u8], other: &[u8]) -> f64 {
    let dot = |a, b| numbers(a).zip(numbers(b)).map(|(a, b)| a * b).sum::<f32>();
    f64::from(1.0 - dot(one, other) / (dot(one, one) * dot(other, other)).sqrt())
}

impl FieldIndex for Signs {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        if let [Value::Vector(vector)] = values {
            self.0.insert(doc, (signs_of(vector), vector.to_vec()));
        }
    }

    fn nearest(
        &self,
        search: Nearest<'_>,
        _: &mut Resume,
        _: &mut Steps,
        found: &mut Vec<(DocId, f64)>,
    ) -> Progress {
        let wanted = signs_of(search.vector);
        let mut candidates: Vec<_> = self
            .0
            .iter()
            .filter(|(doc, _)| search.among.is_none_or(|among| among.contains(**doc)))
            .map(|(&doc, (signs, vector))| ((signs ^ wanted).count_ones(), doc, vector))
            .collect();

        // The benchmark raises the effort step by step, which gives the curve of recall against time.
        let effort = search.effort.unwrap_or(0).max(search.count);
        if effort < candidates.len() {
            candidates.select_nth_unstable(effort);
            candidates.truncate(effort);
        }

        for (_, doc, vector) in candidates {
            found.push((doc, cosine_distance(vector, search.vector)));
        }
        found.sort_by(|one, other| one.1.total_cmp(&other.1));
        found.truncate(search.count);
        Progress::Done
    }

    /// The benchmark asks the allocator, so only memory from elsewhere must be counted here.
    fn sizes(&self) -> Sizes {
        Sizes::default()
    }

    // The benchmark does not call the rest.

    fn remove(&mut self, doc: DocId) {
        self.0.remove(&doc);
    }

    fn estimate(&self, _: &Condition) -> u64 {
        self.0.len() as u64
    }

    fn find(
        &self,
        condition: &Condition,
        _: &mut Resume,
        _: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        found.extend(self.0.keys().filter(|&&doc| self.matches(doc, condition)));
        Progress::Done
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        matches!(condition, Condition::Near { vector, radius, .. }
            if self.distance(doc, vector).is_some_and(|distance| distance <= *radius))
    }

    fn distance(&self, doc: DocId, vector: &[u8]) -> Option<f64> {
        Some(cosine_distance(&self.0.get(&doc)?.1, vector))
    }

    fn drain(&mut self, _: &mut Steps) -> Progress {
        Progress::Done
    }
}
