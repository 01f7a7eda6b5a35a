//! Compares arrays with a `BTreeMap`.

use super::*;
use dovetail_base::rng::Rng;
use std::collections::BTreeMap;

type Model = BTreeMap<u64, Vec<u8>>;

const USUAL: Limits = Limits {
    slice_bits: 12,
    sparse_max: 10,
    dense_min: 5,
};

fn below(rng: &mut Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).unwrap()
}

/// Texts on both sides of the limits for packing and for an allocation of their own.
fn any_text(rng: &mut Rng) -> Vec<u8> {
    let len = [0, 1, 2, 7, 31, 32, 33, 127, 128, 300][below(rng, 10)];
    let alphabet: &[u8] = [&b"0123456789.-e: "[..], b"01\0", b"ab\x80\xff"][below(rng, 3)];
    let byte = |_| alphabet[below(rng, alphabet.len())];
    (0..len).map(byte).collect()
}

fn listed<'a>(elements: impl Iterator<Item = (u64, Text<'a>)>) -> Vec<(u64, Vec<u8>)> {
    elements
        .map(|(at, text)| (at, text.as_bytes().to_vec()))
        .collect()
}

/// Makes random changes at `places` indexes, `stride` apart, from `base` on.
fn compare_with_model(limits: Limits, (base, stride, places): (u64, u64, u64)) {
    let mut rng = Rng::new(base ^ stride ^ places);
    let (mut array, mut model) = (Array::new(limits), Model::new());
    for step in 0..3000 {
        let index = base + rng.bits() % places * stride;
        let width = rng.bits() % ((stride * places) >> (rng.bits() % 6));
        let high = index.saturating_add(width).min(INDEX_MAX);
        // The array grows and shrinks in turns.
        let writes = if step / 750 % 2 == 0 { 900 } else { 100 };
        match rng.bits() % 1000 {
            choice if choice < writes => {
                let text = any_text(&mut rng);
                assert_eq!(
                    array.set(index, &text, limits),
                    model.insert(index, text).is_none()
                );
            }
            ..980 => assert_eq!(array.remove(index, limits), model.remove(&index).is_some()),
            980..984 => {
                array.remove_range(index, high, limits);
                model.retain(|at, _| !(index..=high).contains(at));
            }
            _ => {
                let expected = model
                    .range(index..=high)
                    .map(|(at, text)| (*at, text.clone()));
                let mut expected: Vec<_> = expected.collect();
                assert_eq!(listed(array.between(index, high)), expected);
                assert_eq!(array.count_in(index, high), expected.len());
                expected.reverse();
                assert_eq!(listed(array.between(high, index)), expected);
                array.check();
                array.clone().check();
            }
        }
        (0..4).for_each(|step| array.prefetch(index, step));
        let found = array.get(index).map(|text| text.as_bytes().to_vec());
        assert_eq!(found.as_ref(), model.get(&index));
        assert_eq!(array.count(), model.len());
        assert_eq!(
            array.end(),
            model.keys().next_back().map_or(0, |last| last + 1)
        );
    }
    assert_eq!(listed(array.range(0, INDEX_MAX)), Vec::from_iter(model));
    array.remove_range(0, INDEX_MAX, limits);
    assert_eq!((array.count(), array.usage), (0, Usage::default()));
}

#[test]
fn an_array_behaves_like_a_sorted_map() {
    let places = [
        (0, 1, 300),
        (0, 37, 2000),
        (5, 1 << 40, 900),
        (INDEX_MAX - 699, 1, 700),
    ];
    for (slice_bits, sparse_max, dense_min) in [(12, 10, 5), (8, 0, 0), (16, 256, 200), (8, 3, 9)] {
        let limits = Limits {
            slice_bits,
            sparse_max,
            dense_min,
        };
        places
            .into_iter()
            .for_each(|shape| compare_with_model(limits, shape));
    }
}

#[test]
fn elements_take_little_more_than_their_bytes() {
    let bytes_each = |stride: u64, text: fn(u64) -> String| {
        let mut array = Array::new(USUAL);
        for number in 0..8192 {
            array.set(number * stride, text(number).as_bytes(), USUAL);
        }
        array.check();
        array.memory() / array.count()
    };
    assert_eq!(bytes_each(1, |number| format!("v{number:06}")), 8);
    assert_eq!(bytes_each(1, |number| format!("1{number:06}.25")), 6);
    assert_eq!(bytes_each(1 << 40, |number| format!("v{number:06}")), 56);
}

#[test]
fn long_texts_stay_in_place_when_their_slice_changes_its_form() {
    let limits = Limits {
        slice_bits: 12,
        sparse_max: 4,
        dense_min: 2,
    };
    let address = |array: &Array| array.get(70).unwrap().as_bytes().as_ptr();
    let mut array = Array::new(limits);
    array.set(70, &[b'x'; 1000], limits);
    let first = address(&array);

    for index in 0..4 {
        array.set(index, b"12", limits);
    }
    assert_eq!(array.slice_forms().dense.slices, 1);
    assert_eq!(address(&array), first);
    array.check();

    array.remove_range(1, 3, limits);
    assert_eq!(array.slice_forms().sparse.slices, 1);
    assert_eq!(address(&array), first);
    assert_eq!(array.get(0).unwrap().as_bytes(), b"12");
    array.check();
}
