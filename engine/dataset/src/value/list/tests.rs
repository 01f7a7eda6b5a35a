//! Compares lists in both encodings with a plain vector.

use super::{
    End, Limits, List, ListRef, StoredNode, create, insert, pop, push, remove, remove_equal, set,
};
use crate::value::{NodeCodec, Value, encoding_of};
use dovetail_base::number::Digits;
use dovetail_base::rng::Rng;
use dovetail_memory::listpack::Item;
use dovetail_memory::{HeapPages, Lookup, Store};
use dovetail_seam::value_type::ValueType;
use dovetail_test_depth::by_depth;
use proptest::prelude::*;
use std::rc::Rc;

fn text(item: Item<'_>) -> Vec<u8> {
    match item {
        Item::Int(value) => Digits::of(value).as_bytes().to_vec(),
        Item::Bytes(bytes) => bytes.to_vec(),
    }
}

#[derive(Clone, Debug)]
enum Step {
    Push(bool, Vec<Vec<u8>>),
    Pop(bool, usize),
    Set(usize, Vec<u8>),
    Insert(usize, Vec<u8>),
    Remove(usize, usize),
    RemoveEqual(bool, usize, usize),
}

fn element() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => (0u32..40).prop_map(|n| n.to_string().into_bytes()),
        4 => proptest::collection::vec(b'a'..b'd', 0..12),
        2 => (0usize..900).prop_map(|len| vec![b'x'; len]),
        1 => (4000usize..20_000).prop_map(|len| vec![b'y'; len]),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let elements = proptest::collection::vec(element(), 1..30);
    prop_oneof![
        6 => (any::<bool>(), elements).prop_map(|(head, elements)| Step::Push(head, elements)),
        3 => (any::<bool>(), 0usize..40).prop_map(|(head, count)| Step::Pop(head, count)),
        3 => (any::<usize>(), element()).prop_map(|(at, element)| Step::Set(at, element)),
        3 => (any::<usize>(), element()).prop_map(|(at, element)| Step::Insert(at, element)),
        2 => (any::<usize>(), any::<usize>()).prop_map(|(at, count)| Step::Remove(at, count)),
        2 => (any::<bool>(), any::<usize>(), 1usize..9)
            .prop_map(|(head, at, most)| Step::RemoveEqual(head, at, most)),
    ]
}

fn end_of(head: bool) -> End {
    if head { End::Head } else { End::Tail }
}

/// Runs one step on the list and on the model.
fn run(store: &mut Store<Value>, model: &mut Vec<Vec<u8>>, step: Step, limits: Limits) {
    let elements = |elements: &[Vec<u8>]| elements.to_vec();
    let mut entry = match store.entry(1, b"key") {
        Lookup::Occupied(entry) => entry,
        Lookup::Vacant(vacant) => {
            if let Step::Push(head, elements) = step {
                create(
                    vacant,
                    end_of(head),
                    elements.iter().map(Vec::as_slice),
                    limits,
                );
                push_model(model, head, elements);
            }
            return;
        }
    };
    match step {
        Step::Push(head, list) => {
            push(
                &mut entry,
                end_of(head),
                list.iter().map(Vec::as_slice),
                limits,
            );
            push_model(model, head, elements(&list));
        }
        Step::Pop(head, count) => {
            let count = count.min(model.len());
            let mut seen = Vec::new();
            if count > 0 {
                pop(&mut entry, end_of(head), count, limits, |item| {
                    seen.push(text(item))
                });
            }
            let expected: Vec<_> = if head {
                model.drain(..count).collect()
            } else {
                model
                    .split_off(model.len() - count)
                    .into_iter()
                    .rev()
                    .collect()
            };
            assert_eq!(seen, expected);
        }
        Step::Set(at, element) => {
            let at = at % model.len();
            set(&mut entry, at, &element, limits);
            model[at] = element;
        }
        Step::Insert(at, element) => {
            let at = at % (model.len() + 1);
            insert(&mut entry, at, &element, limits);
            model.insert(at, element);
        }
        Step::Remove(at, count) => {
            let at = at % model.len();
            let range = at..at + count % (model.len() - at + 1);
            remove(&mut entry, range.clone(), limits);
            model.drain(range);
        }
        Step::RemoveEqual(head, at, most) => {
            let element = model[at % model.len()].clone();
            let removed = remove_equal(&mut entry, &element, end_of(head), most, limits);
            assert_eq!(removed, remove_from_model(model, &element, head, most));
        }
    }
    if model.is_empty() {
        drop(entry.remove());
    }
}

fn push_model(model: &mut Vec<Vec<u8>>, head: bool, elements: Vec<Vec<u8>>) {
    for element in elements {
        let at = if head { 0 } else { model.len() };
        model.insert(at, element);
    }
}

fn remove_from_model(model: &mut Vec<Vec<u8>>, element: &[u8], head: bool, most: usize) -> usize {
    let mut removed = 0;
    while removed < most {
        let found = if head {
            model.iter().position(|other| other == element)
        } else {
            model.iter().rposition(|other| other == element)
        };
        let Some(at) = found else { break };
        model.remove(at);
        removed += 1;
    }
    removed
}

fn check(store: &Store<Value>, model: &[Vec<u8>]) {
    let Some(entry) = store.find(1, b"key") else {
        assert!(model.is_empty());
        return;
    };
    let list = ListRef::of(entry).unwrap();
    if let ListRef::Large(list) = list {
        list.check();
        list.clone().check();
    }
    assert_eq!(list.len(), model.len());
    let mut seen = Vec::new();
    list.visit_from(End::Head, &mut |item| {
        seen.push(text(item));
        true
    });
    assert_eq!(seen, model);
    seen.clear();
    list.visit_from(End::Tail, &mut |item| {
        seen.push(text(item));
        true
    });
    assert!(seen.iter().eq(model.iter().rev()));
    let range = model.len() / 3..model.len() - model.len() / 4;
    seen.clear();
    list.range(range.clone(), |item| seen.push(text(item)));
    assert_eq!(seen, model[range]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(6, 96)))]
    #[test]
    fn a_list_behaves_like_a_vector(
        steps in proptest::collection::vec(step(), 1..40),
        fill in prop_oneof![Just(-2), Just(-1), Just(1), Just(3), Just(64)],
        depth in 0u32..3,
        has_codec in any::<bool>(),
    ) {
        let codec = has_codec.then(NodeCodec::lzf);
        let limits = Limits { max_listpack_size: fill, compress_depth: depth, codec };
        let mut store = Store::new(Rc::new(HeapPages));
        let mut model = Vec::new();
        for step in steps {
            run(&mut store, &mut model, step, limits);
            check(&store, &model);
        }
        store.check();
    }
}

#[test]
fn a_list_becomes_a_quicklist_above_one_node_and_a_listpack_again_when_short() {
    let limits = Limits {
        max_listpack_size: -2,
        compress_depth: 0,
        codec: None,
    };
    let mut store = Store::new(Rc::new(HeapPages));
    let element = vec![b'w'; 100];
    let Lookup::Vacant(vacant) = store.entry(1, b"key") else {
        panic!("the store is empty")
    };
    create(
        vacant,
        End::Tail,
        std::iter::once(element.as_slice()),
        limits,
    );
    let mut count = 1;
    while encoding_of(store.find(1, b"key").unwrap()) == "listpack" {
        let mut entry = store.find_mut(1, b"key").unwrap();
        push(
            &mut entry,
            End::Tail,
            std::iter::once(element.as_slice()),
            limits,
        );
        count += 1;
    }
    // Each element takes 103 bytes, and the listpack itself seven.
    assert_eq!(count, 80);
    while encoding_of(store.find(1, b"key").unwrap()) == "quicklist" {
        let mut entry = store.find_mut(1, b"key").unwrap();
        pop(&mut entry, End::Head, 1, limits, |_| {});
        count -= 1;
    }
    // Only the last element is left: the others were in the first node.
    assert_eq!(count, 1);
}

const DEFAULTS: Limits = Limits {
    max_listpack_size: -2,
    compress_depth: 0,
    codec: None,
};

fn job(number: usize) -> Vec<u8> {
    format!("{number:x<200}").into_bytes()
}

fn queue_of(jobs: impl Iterator<Item = usize>, limits: Limits) -> List {
    let mut list = List::default();
    jobs.for_each(|number| list.push(End::Tail, &job(number), limits));
    list
}

#[test]
fn nodes_shrink_and_merge_when_most_elements_are_removed() {
    let stays = |number: &usize| number % 20 == 1;
    let fresh = queue_of((0..4000).filter(stays), DEFAULTS);

    let duplicates = (0..4000).map(|number| if stays(&number) { number } else { 0 });
    let mut at_once = queue_of(duplicates, DEFAULTS);
    at_once.remove_equal(&job(0), End::Tail, usize::MAX, DEFAULTS);

    let mut one_by_one = queue_of(0..4000, DEFAULTS);
    for number in (0..4000).filter(|number| !stays(number)) {
        one_by_one.remove_equal(&job(number), End::Head, 1, DEFAULTS);
    }

    for list in [at_once, one_by_one] {
        list.check();
        assert_eq!(list.len(), fresh.len());
        assert!(list.nodes() <= 2 * fresh.nodes(), "{}", list.nodes());
        assert!(list.memory() <= fresh.memory() * 5 / 4, "{}", list.memory());
    }
}

#[test]
fn a_removal_at_one_end_leaves_distant_nodes_alone() {
    // With the default limits, a pass over all nodes would merge them.
    let tiny_nodes = Limits {
        max_listpack_size: 1,
        ..DEFAULTS
    };
    let mut list = queue_of(0..100, tiny_nodes);
    list.remove_equal(&job(0), End::Head, 1, DEFAULTS);
    list.remove_equal(&job(99), End::Tail, 1, DEFAULTS);
    assert_eq!(list.nodes(), 98);
}

#[test]
fn a_trimmed_list_frees_the_slots_of_its_nodes() {
    let mut list = queue_of(0..10_000, DEFAULTS);
    list.remove(40..10_000, DEFAULTS);
    assert!(list.memory() < 10 << 10, "{}", list.memory());
}

#[test]
fn a_queue_within_one_node_does_not_grow() {
    let mut list = queue_of(0..30, DEFAULTS);
    for number in 0..2000 {
        list.push(End::Tail, &job(number), DEFAULTS);
        list.remove(0..1, DEFAULTS);
    }
    assert!(list.memory() < 32 << 10, "{}", list.memory());
}

#[test]
fn exactly_the_inner_nodes_are_compressed_after_any_change() {
    let limits = Limits {
        max_listpack_size: 4,
        compress_depth: 2,
        codec: None,
    };
    let mut rng = Rng::new(1);
    let mut list = queue_of(0..60, limits);
    for step in 0..600 {
        let [index, number, ..] = rng.bits().to_le_bytes().map(usize::from);
        let (index, job) = (index % list.len(), job(number % 60));
        match step % 6 {
            0 => list.push(End::Head, &job, limits),
            1 | 2 => list.insert(index, &job, limits),
            3 => list.set(index, &job, limits),
            4 => list.remove(index..index + 1, limits),
            _ => _ = list.remove_equal(&job, End::Tail, 2, limits),
        }

        list.check();
        for (at, node) in list.stored_nodes(0).enumerate() {
            let is_compressed = matches!(node, StoredNode::Compressed { .. });
            let is_inner = (2..list.nodes() - 2).contains(&at);
            assert_eq!(is_compressed, is_inner, "node {at} after step {step}");
        }
    }
}
