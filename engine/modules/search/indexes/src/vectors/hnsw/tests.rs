//! The graph finds what comparing all vectors finds, also after many changes.

use super::{Filter, Near, Node};
use crate::vectors::{encode, space::Space};
use dovetail_base::rng::Rng;
use dovetail_seam::index::{Component, Metric, VectorSettings};
use dovetail_test_depth::by_depth;

type Hnsw = super::Hnsw<Space>;

const FORM: Space = Space::of(&VectorSettings::new(Component::Float32, 24, Metric::L2));

/// A vector near one of 20 centres.
fn clustered(rng: &mut Rng) -> Vec<u8> {
    let mut centre = Rng::new(rng.below(20));
    let number = |rng: &mut Rng| rng.below(2001) as f64 / 1000.0 - 1.0;
    let components = (0..24).map(|_| number(&mut centre) + 0.4 * number(rng));
    let mut vector = Vec::new();
    encode(Component::Float32, components, &mut vector);
    vector
}

fn filled(rng: &mut Rng, m: usize, count: usize) -> Hnsw {
    let mut graph = Hnsw::new(FORM, m);
    for _ in 0..count {
        graph.insert(&clustered(rng), rng.bits(), 60);
    }
    graph
}

fn any_node(rng: &mut Rng, graph: &Hnsw) -> Node {
    Node::try_from(rng.below(graph.len() as u64)).unwrap()
}

/// How many of the ten nearest vectors 100 searches find together.
fn found_of_1000(rng: &mut Rng, graph: &Hnsw) -> usize {
    graph.check();
    let found = (0..100).map(|_| {
        let query = clustered(rng);
        let exact = graph.search_exactly(&query, 10, &mut |_| true);
        let found = graph.search(&query, 10, 50, None);
        assert!(found.is_sorted());
        found.iter().filter(|near| exact.contains(near)).count()
    });
    found.sum()
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn nearest_vectors_are_found_after_additions_replacements_and_removals() {
    let rng = &mut Rng::new(1);
    let count = by_depth(400, 3000);
    let mut graph = filled(rng, 16, count);
    assert!(found_of_1000(rng, &graph) >= 990);
    for _ in 0..count {
        graph.replace(any_node(rng, &graph), &clustered(rng), 60);
    }
    assert!(found_of_1000(rng, &graph) >= 980);
    for _ in 0..count * 9 / 10 {
        graph.swap_remove(any_node(rng, &graph));
    }
    assert!(found_of_1000(rng, &graph) >= 970);
}

#[test]
fn links_stay_mutual_while_a_narrow_graph_grows_and_shrinks_to_nothing() {
    let rng = &mut Rng::new(2);
    let mut graph = Hnsw::new(FORM, 2);
    for step in 0..by_depth(800, 4000) {
        match rng.below(if step % 400 < 200 { 3 } else { 12 }) {
            _ if graph.is_empty() => drop(graph.insert(&clustered(rng), rng.bits(), 4)),
            0 => drop(graph.insert(&clustered(rng), rng.bits(), 4)),
            1 => graph.replace(any_node(rng, &graph), &clustered(rng), 4),
            2 => drop(graph.insert(&clustered(rng), rng.bits(), 1)),
            _ => graph.swap_remove(any_node(rng, &graph)),
        }
        graph.check();
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn groups_of_equal_vectors_stay_linked_to_each_other() {
    for (m, ef, groups, copies) in [
        (4, 20, 1, 500),
        (4, 20, 10, 40),
        (16, 200, 6, 60),
        (16, 40, 8, 40),
    ] {
        let rng = &mut Rng::new(3);
        let mut graph = Hnsw::new(FORM, m);
        let count = groups * copies;
        let vectors: Vec<_> = (0..groups).map(|_| clustered(rng)).collect();
        let reached = |graph: &Hnsw| graph.search(&vectors[0], count, count, None).len();
        for index in 0..count {
            graph.insert(&vectors[index / copies], rng.bits(), ef);
        }
        assert_eq!(reached(&graph), count, "{groups} groups");
        for _ in 0..count / 2 {
            graph.swap_remove(any_node(rng, &graph));
        }
        assert_eq!(reached(&graph), count / 2, "{groups} groups");
        graph.check();
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_filter_finds_only_accepted_nodes_within_its_effort() {
    let rng = &mut Rng::new(4);
    let graph = filled(rng, 16, 1000);
    let query = clustered(rng);
    let accepts = &mut |node: Node| node.is_multiple_of(100);
    let exact = graph.search_exactly(&query, 10, accepts);
    let mut search = |effort| graph.search(&query, 10, 10, Some(Filter { accepts, effort }));
    assert_eq!(search(usize::MAX), exact);
    assert!(search(1).len() < 10);
}

#[test]
fn loading_keeps_the_valid_links_and_drops_the_others() {
    let mut graph = Hnsw::new(FORM, 2);
    let vector = clustered(&mut Rng::new(5));
    graph.load(&vector, &[vec![1, 1, 0, 9], vec![1]]);
    graph.load(&vector, &[vec![2, 0]]);
    graph.load(&vector, &[vec![0]]);
    graph.finish_loading();
    graph.check();
    let links = |node, level| {
        graph
            .neighbours(node, level)
            .map(Near::node)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        [links(0, 0), links(0, 1), links(1, 0), links(2, 0)],
        [vec![1, 2], vec![], vec![0], vec![0]]
    );
}

#[test]
fn loading_links_a_node_whose_only_neighbour_has_too_many_links() {
    let mut graph = Hnsw::new(FORM, 2);
    let vector = clustered(&mut Rng::new(6));
    graph.load(&vector, &[(1..=6).collect()]);
    for _ in 1..=6 {
        graph.load(&vector, &[vec![0]]);
    }
    graph.finish_loading();
    graph.check();
    assert_eq!(graph.search(&vector, 10, 10, None).len(), 7);
}
