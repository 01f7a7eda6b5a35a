//! The graph finds what comparing all vectors finds: with each metric, with filters, and while it changes.

use super::{BACKLOG_MAX, FLAT, HNSW, encode};
use dovetail_base::crc64::checksum;
use dovetail_base::rng::Rng;
use dovetail_seam::index::{
    Component, Compression, Condition, DocId, DocSet, FieldIndex, Metric, Nearest, Progress,
    Settings, Steps, Value, VectorSettings,
};
use dovetail_test_depth::{by_depth, cases_by_depth};
use std::rc::Rc;

const DOCS: DocId = 3000;
/// The fewest documents for a quick run. With 640 or fewer, a search compares all vectors and does
/// not use the graph.
const FEW_DOCS: DocId = 700;

fn settings(component: Component, metric: Metric) -> Settings {
    let vector = Some(VectorSettings {
        links: 8,
        ef_construction: 40,
        ef_runtime: 20,
        ..VectorSettings::new(component, 16, metric)
    });
    Settings {
        vector,
        ..Settings::default()
    }
}

/// The same documents in both backends.
struct Pair {
    flat: Box<dyn FieldIndex>,
    graph: Box<dyn FieldIndex>,
    component: Component,
    rng: Rng,
}

impl Pair {
    fn new(component: Component, metric: Metric) -> Self {
        let flat = (FLAT.open)(&settings(component, metric));
        let graph = (HNSW.open)(&settings(component, metric));
        Self {
            flat,
            graph,
            component,
            rng: Rng::new(1),
        }
    }

    /// `docs` linked documents with `each` vectors.
    fn filled(docs: DocId, component: Component, metric: Metric, each: usize) -> Self {
        let mut pair = Self::new(component, metric);
        (0..docs).for_each(|doc| pair.put(doc, each));
        pair.link();
        pair
    }

    /// A vector near one of 20 directions. The lengths differ by a factor of two.
    fn vector(&mut self) -> Vec<u8> {
        let mut centre = Rng::new(self.rng.below(20));
        let length = 40 + self.rng.below(40);
        let number = |rng: &mut Rng| rng.below(2001) as f64 / 1000.0 - 1.0;
        let component = |_| length as f64 * (number(&mut centre) + 0.5 * number(&mut self.rng));
        let mut vector = Vec::new();
        encode(self.component, (0..16).map(component), &mut vector);
        vector
    }

    fn put(&mut self, doc: DocId, count: usize) {
        let vectors: Vec<_> = (0..count).map(|_| self.vector()).collect();
        self.put_these(doc, &vectors);
    }

    fn put_these(&mut self, doc: DocId, vectors: &[Vec<u8>]) {
        let values: Vec<_> = vectors.iter().map(|vector| Value::Vector(vector)).collect();
        self.flat.replace(doc, &values);
        self.graph.replace(doc, &values);
    }

    fn remove(&mut self, doc: DocId) {
        self.flat.remove(doc);
        self.graph.remove(doc);
    }

    fn link(&mut self) {
        self.graph.work(&mut Steps(u64::MAX));
    }

    /// How many of the ten nearest documents 100 searches find together, and their steps as a share of the exact ones'.
    fn recall(&mut self, among: Option<&DocSet>) -> (usize, f64) {
        self.flat.check();
        self.graph.check();
        let mut hits = 0;
        let mut walked = 0;
        let mut scanned = 0;
        for _ in 0..100 {
            let vector = self.vector();
            let (exact, all) = nearest(&*self.flat, ten(&vector, among));
            let (found, some) = nearest(&*self.graph, ten(&vector, among));
            assert!(found.len() == 10 && found.is_sorted_by_key(|hit| hit.1));
            hits += found.iter().filter(|hit| exact.contains(hit)).count();
            walked += some;
            scanned += all;
        }
        (hits, walked as f64 / scanned as f64)
    }
}

fn ten<'n>(vector: &'n [u8], among: Option<&'n DocSet>) -> Nearest<'n> {
    Nearest {
        vector,
        count: 10,
        effort: None,
        among,
    }
}

/// The result of a search, and its steps.
fn nearest(index: &dyn FieldIndex, search: Nearest<'_>) -> (Vec<(DocId, f64)>, u64) {
    let mut found = Vec::new();
    let mut steps = Steps::ALL;
    let progress = index.nearest(search, &mut None, &mut steps, &mut found);
    assert_eq!(progress, Progress::Done);
    (found, Steps::ALL.0 - steps.0)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_walk_finds_the_nearest_documents_by_each_metric() {
    let (docs, work_max) = by_depth((FEW_DOCS, 0.8), (DOCS, 0.3));
    for component in cases_by_depth(1, [Component::Float32, Component::Int8]) {
        for metric in [Metric::L2, Metric::InnerProduct, Metric::Cosine] {
            let (hits, work) = Pair::filled(docs, component, metric, 1).recall(None);
            assert!(hits >= 930 && work < work_max, "{metric:?}: {hits}, {work}");
        }
    }
}

/// A pair whose graph has quantized vectors.
fn lossy_pair(metric: Metric) -> Pair {
    let mut lossy = settings(Component::Float32, metric);
    lossy.may_be_lossy = true;
    lossy.vector.as_mut().unwrap().compression = Some(Compression {
        name: "SQ8",
        reduce: None,
        training_threshold: None,
    });
    let graph = (HNSW.open)(&lossy);
    assert!(graph.is_lossy());
    Pair {
        graph,
        ..Pair::new(Component::Float32, metric)
    }
}

/// Of the ten nearest documents of 50 searches: how many the graph names, and how many documents it names in all.
fn named_by_graph(pair: &mut Pair, mut vector: impl FnMut(&mut Pair) -> Vec<u8>) -> (usize, usize) {
    for doc in 0..by_depth(FEW_DOCS, DOCS / 2) {
        let vector = vector(pair);
        pair.put_these(doc, &[vector]);
    }
    pair.link();
    let (mut hits, mut named) = (0, 0);
    for _ in 0..50 {
        let vector = vector(pair);
        let [exact, found] =
            [&pair.flat, &pair.graph].map(|index| nearest(&**index, ten(&vector, None)).0);
        hits += exact
            .iter()
            .filter(|hit| found.iter().any(|other| other.0 == hit.0))
            .count();
        named += found.len();
    }
    (hits, named)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_walk_over_quantized_vectors_names_the_nearest_documents_and_few_others() {
    for metric in [Metric::L2, Metric::InnerProduct, Metric::Cosine] {
        let (hits, named) = named_by_graph(&mut lossy_pair(metric), Pair::vector);
        assert!(hits >= 480 && named < 1200, "{metric:?}: {hits}, {named}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn vectors_that_quantization_cannot_tell_apart_are_all_named() {
    let with_a_huge_component =
        |pair: &mut Pair| [&1e6_f32.to_le_bytes(), &pair.vector()[4..]].concat();
    let (hits, _) = named_by_graph(&mut lossy_pair(Metric::L2), with_a_huge_component);
    assert_eq!(hits, 500);
}

#[test]
fn vectors_are_quantized_by_default_only_if_that_tells_them_apart() {
    type Shape = fn(DocId, usize, f64) -> f64;
    let shapes: [(&str, Shape); 4] = [
        ("plain", |_, _, number| number),
        ("offset", |_, _, number| number + 50.0),
        (
            "one large component",
            |_, at, number| if at == 0 { 100.0 } else { number },
        ),
        (
            "most are equal",
            |doc, _, number| if doc % 3 == 0 { number } else { 0.5 },
        ),
    ];
    for (name, shape) in shapes {
        let mut index = (HNSW.open)(&Settings {
            vector: Some(VectorSettings::new(Component::Float32, 128, Metric::L2)),
            may_be_lossy: true,
            ..Settings::default()
        });
        let rng = &mut Rng::new(1);
        let mut vector = Vec::new();
        for doc in 0..300 {
            assert_eq!(index.has_work(), doc >= 256);
            vector.clear();
            let numbers = (0..128).map(|at| shape(doc, at, rng.below(2001) as f64 / 1000.0 - 1.0));
            encode(Component::Float32, numbers, &mut vector);
            index.insert(doc, &[Value::Vector(&vector)]);
            assert_eq!(
                index.distance(doc, &vector).map(|distance| distance <= 0.0),
                Some(true)
            );
        }
        index.check();
        assert_eq!((name, index.is_lossy()), (name, name == "plain"));
        assert_eq!(index.sizes().records, 300);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_nearest_vector_of_a_document_counts() {
    let (docs, work_max) = by_depth((FEW_DOCS, 0.8), (DOCS, 0.3));
    let (hits, work) = Pair::filled(docs, Component::Float16, Metric::L2, 3).recall(None);
    assert!(hits >= 950 && work < work_max, "{hits}, {work}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_graph_stays_good_while_documents_are_replaced_and_removed() {
    let docs = by_depth(2 * FEW_DOCS, DOCS);
    let mut pair = Pair::filled(docs, Component::Float32, Metric::Cosine, 1);
    for step in 0..by_depth(docs / 2, 2 * docs) {
        pair.put(step * 7 % docs, 1 + usize::from(step % 50 == 0));
        if step % 100 == 0 {
            pair.link();
        }
    }
    (0..docs).step_by(2).for_each(|doc| pair.remove(doc));
    assert!(pair.graph.has_work());
    let (hits, _) = pair.recall(None);
    assert!(hits >= 950, "{hits}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_graph_of_a_fifth_of_the_documents_is_as_good_as_a_fresh_one() {
    // With the effort below, a search uses the graph if there are more than 320 documents.
    let docs = by_depth(1750, DOCS);
    let mut old = Pair::filled(docs, Component::Float32, Metric::L2, 1);
    let mut fresh = Pair::new(Component::Float32, Metric::L2);
    for doc in 0..docs {
        let vector = fresh.vector();
        match doc % 5 {
            0 => fresh.put_these(doc, &[vector]),
            _ => old.remove(doc),
        }
    }
    fresh.link();
    let [old, fresh] = [old, fresh].map(|mut pair| {
        let vectors: Vec<_> = (0..300).map(|_| pair.vector()).collect();
        let hits = vectors.iter().map(|vector| {
            let search = Nearest {
                effort: Some(10),
                ..ten(vector, None)
            };
            let exact = nearest(&*pair.flat, search).0;
            nearest(&*pair.graph, search)
                .0
                .iter()
                .filter(|hit| exact.contains(hit))
                .count()
        });
        hits.sum::<usize>()
    });
    assert!(old * 100 >= fresh * 99, "{old} and {fresh}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn vectors_without_a_direction_come_last_and_do_not_harm_the_graph() {
    let docs = by_depth(FEW_DOCS, DOCS);
    let mut pair = Pair::filled(docs, Component::Float32, Metric::Cosine, 1);
    for doc in docs..2 * docs {
        pair.put_these(doc, &[vec![0; 64]]);
    }
    pair.link();
    let (hits, _) = pair.recall(None);
    assert!(hits >= 930, "{hits}");
    let vector = pair.vector();
    let among = DocSet::from_iter([0, docs]);
    let (found, _) = nearest(&*pair.graph, ten(&vector, Some(&among)));
    assert!(matches!(found[..], [(0, _), (last, distance)] if last == docs && distance.is_nan()));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_filter_is_walked_if_it_allows_many_and_compared_if_few() {
    let mut pair = Pair::filled(DOCS, Component::Float32, Metric::L2, 1);
    let many: DocSet = (0..DOCS).filter(|doc| doc % 4 != 0).collect();
    let (hits, work) = pair.recall(Some(&many));
    assert!(hits >= 950 && work < 0.5, "{hits}, {work}");
    let few: DocSet = (0..2 * DOCS).step_by(50).collect();
    assert_eq!(pair.recall(Some(&few)), (1000, 1.0));
}

#[test]
fn a_walk_that_finds_too_few_documents_is_followed_by_a_comparison_of_all() {
    let docs = by_depth(FEW_DOCS, DOCS);
    let mut pair = Pair::filled(docs, Component::Float32, Metric::L2, 1);
    let vector = pair.vector();
    pair.put_these(0, &vec![vector.clone(); 200]);
    pair.link();
    let [exact, found] =
        [&pair.flat, &pair.graph].map(|index| nearest(&**index, ten(&vector, None)).0);
    assert_eq!(found, exact);
}

#[test]
fn a_walk_finds_the_documents_within_a_radius() {
    let docs = by_depth(2 * FEW_DOCS, DOCS);
    for metric in cases_by_depth(1, [Metric::L2, Metric::InnerProduct]) {
        let mut pair = Pair::filled(docs, Component::Float64, metric, 1);
        for count in [1, 100, by_depth(900, 2000)] {
            let vector = pair.vector();
            let (exact, _) = nearest(
                &*pair.flat,
                Nearest {
                    count,
                    ..ten(&vector, None)
                },
            );
            let radius = exact[count - 1].1;
            let epsilon = None;
            let near = Condition::Near {
                vector,
                radius,
                epsilon,
            };
            let mut from = None;
            let mut found = DocSet::new();
            while pair
                .graph
                .find(&near, &mut from, &mut Steps(50), &mut found)
                == Progress::More
            {}
            assert!(found.is_subset(&exact.iter().map(|hit| hit.0).collect()));
            assert!(found.len() * 100 >= count as u64 * 95, "{}", found.len());
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_search_survives_the_removal_of_most_documents_between_its_calls() {
    let docs = by_depth(FEW_DOCS, DOCS);
    for pause in [1, 5, 20, 30].into_iter().step_by(by_depth(2, 1)) {
        let mut pair = Pair::filled(docs, Component::Float32, Metric::L2, 1);
        let vector = pair.vector();
        let mut from = None;
        let mut found = Vec::new();
        for call in 1.. {
            let search = ten(&vector, None);
            if pair
                .graph
                .nearest(search, &mut from, &mut Steps(1), &mut found)
                == Progress::Done
            {
                break;
            }
            if call == pause {
                (0..docs - 20).for_each(|doc| pair.remove(doc));
            }
        }
        assert_eq!(found.iter().map(|hit| hit.0).collect::<DocSet>().len(), 10);
        let is_true = |hit: &(DocId, f64)| {
            pair.flat
                .distance(hit.0, &vector)
                .is_none_or(|d| d == hit.1)
        };
        assert!(found.iter().all(is_true));
    }
}

#[test]
fn an_unchanged_vector_is_not_linked_again() {
    let mut pair = Pair::new(Component::BFloat16, Metric::Cosine);
    let vectors = [pair.vector(), pair.vector()];
    pair.put_these(7, &vectors);
    pair.link();
    pair.put_these(7, &vectors);
    assert!(!pair.graph.has_work());
    pair.put_these(7, &vectors[..1]);
    assert!(pair.graph.has_work() && !pair.flat.has_work());
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writers_link_vectors_when_too_many_wait() {
    let mut pair = Pair::new(Component::Uint8, Metric::L2);
    (0..)
        .take(BACKLOG_MAX + 100)
        .for_each(|doc| pair.put(doc, 1));
    let mut left = 0;
    while pair.graph.has_work() {
        pair.graph.work(&mut Steps(1));
        left += 1;
    }
    assert_eq!(left, BACKLOG_MAX);
}

/// The saved graph of a pair. `between` runs after each part.
fn saved(pair: &mut Pair, mut between: impl FnMut(&mut Pair)) -> Vec<Rc<[u8]>> {
    let mut from = None;
    let mut parts = Vec::new();
    while let Some(part) = pair.graph.save_cache(&mut from) {
        parts.push(part);
        between(pair);
    }
    parts
}

/// The indexes that a start loads from `parts`, if the keys have those vectors of [`Pair::filled`]
/// that `keeps` allows. The documents have other numbers. Nothing is linked yet.
fn loading(docs: DocId, parts: &[Rc<[u8]>], keeps: impl Fn(DocId) -> bool) -> Pair {
    let mut pair = Pair::new(Component::Float32, Metric::L2);
    pair.graph.defer_work(true);
    parts
        .iter()
        .for_each(|part| pair.graph.load_cache(Rc::clone(part)));
    for doc in 0..docs {
        let vector = pair.vector();
        if keeps(doc) {
            pair.put_these(docs - doc, &[vector]);
        }
    }
    assert!(!pair.graph.has_work());
    pair.graph.defer_work(false);
    pair
}

/// Does all work, and checks that walks find the nearest documents. Returns the number of calls that it has taken.
fn settle(pair: &mut Pair) -> usize {
    let mut calls = 0;
    while pair.graph.has_work() {
        pair.graph.work(&mut Steps(2000));
        calls += 1;
    }
    let (hits, work) = pair.recall(None);
    assert!(hits >= 930 && work < by_depth(0.9, 0.5), "{hits}, {work}");
    calls
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_saved_graph_saves_the_work_of_linking_and_is_repaired_where_it_does_not_fit() {
    let docs = by_depth(2 * FEW_DOCS, DOCS);
    let mut original = Pair::filled(docs, Component::Float32, Metric::L2, 1);
    let parts = saved(&mut original, |_| {});
    let mut loaded = loading(docs, &parts, |_| true);
    assert_eq!(saved(&mut loaded, |_| {}), parts);
    assert_eq!(loaded.recall(None).0, 1000, "all vectors are compared");
    // Linking a vector takes a call of its own.
    assert!(settle(&mut loaded) < docs as usize / 5);

    // Half of the keys have expired, and one part is lost.
    settle(&mut loading(docs, &parts[1..], |doc| doc % 2 == 0));

    // Documents go while the graph is saved, and while it is restored.
    let mut gone = (0..docs).step_by(7);
    let parts = saved(&mut original, |index| {
        gone.by_ref().take(5).for_each(|doc| index.remove(doc))
    });
    let mut loaded = loading(docs, &parts, |_| true);
    for doc in 0..docs / 10 {
        loaded.graph.work(&mut Steps(2000));
        loaded.put(doc * 10, doc as usize % 2);
    }
    assert!(settle(&mut loaded) < docs as usize / 2);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_graph_with_wrong_links_or_damaged_bytes_is_linked_anew() {
    let docs = by_depth(FEW_DOCS, DOCS);
    let mut pair = Pair::new(Component::Float32, Metric::L2);
    let mut part = vec![1];
    // The format is right, but each node is linked to the four before it.
    for node in 0..u64::from(docs) {
        part.extend(
            [node, checksum(&pair.vector())]
                .map(u64::to_le_bytes)
                .concat(),
        );
        part.extend([8, 0, 4].map(u16::to_le_bytes).concat());
        part.extend((1..=4).flat_map(|back| node.wrapping_sub(back).to_le_bytes()));
    }
    settle(&mut loading(docs, &[part.into()], |_| true));

    let parts = saved(
        &mut Pair::filled(docs, Component::Float32, Metric::L2, 1),
        |_| {},
    );
    let damage = |part: Rc<[u8]>| {
        let mut part = part.to_vec();
        for _ in 0..20 {
            let at = usize::try_from(pair.rng.below(part.len() as u64)).unwrap();
            part[at] ^= 1 << pair.rng.below(8);
        }
        part.into()
    };
    let parts: Vec<_> = parts.into_iter().map(damage).chain([[].into()]).collect();
    settle(&mut loading(docs, &parts, |_| true));
}
