//! Tries quantization on the first vectors of a field.
//!
//! It pays only if the error bounds are narrow beside the differences of the distances. That is so for most embeddings. It
//! is not so if all vectors share a large offset or one large component, or if many are equal: reranking would then read
//! most keys.

use super::space::{Bounds, Space};
use super::store::Store;

/// The number of vectors that the trial needs. Comparing so few costs less than a walk.
pub(super) const SAMPLE: u64 = 256;
/// So many of them stand for queries, and each looks for so many neighbours.
const PROBES: usize = 16;
const NEIGHBOURS: usize = 4;
/// At most one in so many vectors may be a candidate of a probe. With more, reading their keys costs what the bytes save.
const CANDIDATE_ONE_IN: usize = 8;

/// A store with the same documents and quantized vectors, if that pays. `links` is that of [`Store::new`].
pub(super) fn quantized(exact: &Store, links: Option<usize>) -> Option<Store> {
    let space = exact.space().quantized();
    let mut store = Store::new(space, links);
    for doc in exact.docs() {
        let vectors: Vec<_> = exact
            .vectors(doc)
            .map(|vector| space.quantize(vector))
            .collect();
        store.add(doc, &vectors);
    }

    let sample: Vec<_> = store
        .docs()
        .iter()
        .flat_map(|doc| store.vectors(doc))
        .collect();
    let probes = sample.iter().step_by(sample.len().div_ceil(PROBES));
    let total: usize = probes.map(|probe| candidates(space, probe, &sample)).sum();
    let pays = total * CANDIDATE_ONE_IN <= PROBES * sample.len();
    pays.then_some(store)
}

/// How many vectors of `sample` may be among the nearest to `probe`, which is one of them.
fn candidates(space: Space, probe: &[u8], sample: &[&[u8]]) -> usize {
    let mut all: Vec<Bounds> = sample
        .iter()
        .map(|vector| space.bounds(probe, vector))
        .collect();
    let by_upper = |one: &Bounds, other: &Bounds| one.upper.total_cmp(&other.upper);
    let limit = all.select_nth_unstable_by(NEIGHBOURS, by_upper).1.upper;
    all.iter()
        .filter(|bounds| bounds.lower.total_cmp(&limit).is_le())
        .count()
}
