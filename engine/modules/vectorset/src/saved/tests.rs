//! A loaded set is the saved one, with the same graph.

use super::*;
use dovetail_base::rng::Rng;
use dovetail_seam::value_type::ModuleItem::{self, Text, Unsigned};
use dovetail_seam::value_type::{ValueType, collect_items};

fn save(set: &VectorSet, is_sliced: bool) -> Vec<ModuleItem> {
    collect_items(set, is_sliced).0
}

fn loaded(items: Vec<ModuleItem>) -> Result<VectorSet, Damaged> {
    load(&mut ItemReader::new(items))
}

const FORM: VectorFormat = VectorFormat {
    dimension: 3,
    quantization: Quantization::Q8,
};

/// Adds, replaces or removes one of 60 elements.
fn change(set: &mut VectorSet, seed: u64) {
    let mut rng = Rng::new(seed);
    let name = rng.below(60).to_string();
    let vector = FORM.encode(&[(); 3].map(|()| rng.below(9) as f32 - 4.0));
    if rng.below(3) > 0 || !set.remove(name.as_bytes()) {
        set.put(name.as_bytes(), Vector(&vector), 4);
    }
}

#[test]
fn a_set_that_is_loaded_before_each_change_keeps_the_graph_of_one_that_is_not() {
    let mut kept = VectorSet::new(FORM, 4, None);
    kept.put(b"never removed", Vector(&FORM.encode(&[1.0; 3])), 4);
    let mut reloaded = kept.clone();
    for seed in 0..2000 {
        reloaded = loaded(save(&reloaded, false)).unwrap();
        change(&mut kept, seed);
        change(&mut reloaded, seed);
        assert!(save(&kept, false) == save(&reloaded, false), "seed {seed}");
        kept.check();
    }
}

#[test]
fn a_set_without_elements_is_damaged() {
    assert!(loaded(save(&VectorSet::new(FORM, 4, None), false)).is_err());
}

#[test]
fn long_names_attributes_and_matrices_are_saved_in_parts() {
    let mut set = VectorSet::new(FORM, 4, Some(Projection::new(30_000, 3)));
    let (node, _) = set.put(&vec![1; 600_000], Vector(&FORM.encode(&[1.0; 3])), 1);
    set.set_attributes(node, &vec![2; 300_000]);
    change(&mut set, 1);
    let items = save(&set, false);
    assert!(save(&set, true) == items);
    assert!(save(&loaded(items.clone()).unwrap(), false) == items);
}

#[test]
fn the_digest_does_not_depend_on_the_order_of_additions() {
    let digest = |numbers: &mut dyn Iterator<Item = u8>| {
        let mut set = VectorSet::new(FORM, 4, None);
        let mut bytes = Vec::new();
        for number in numbers {
            set.put(
                &[number],
                Vector(&FORM.encode(&[number.into(), 9.0, 1.0])),
                4,
            );
        }
        set.digest(&mut |part| bytes.extend_from_slice(part));
        bytes
    };
    assert_eq!(digest(&mut (0..50)), digest(&mut (0..50).rev()));
}

/// The items of a set as Redis 8.0 wrote it, without M and the farthest links. Each element has a name, an id and a
/// link.
fn old_items(elements: [(&str, u64, u64); 2]) -> Vec<ModuleItem> {
    let mut items = [3, 2, 1, 0].map(Unsigned).to_vec();
    for (name, id, link) in elements {
        items.extend([Text(name.into()), Text(vec![127, 0, 0])]);
        items.extend([6, id, 0, 1, 32, link, 0x3f80_0000_3f80_0000].map(Unsigned));
    }
    items
}

#[test]
fn the_oldest_form_is_loaded_with_ids_of_any_size() {
    for (a, b) in [(9, 4), (0, 1 << 31), (1 << 32 | 1, 1), (u64::MAX, 1 << 31)] {
        let set = loaded(old_items([("a", a, b), ("b", b, a)])).unwrap();
        set.check();
        let links: Vec<_> = set
            .graph()
            .neighbours(0, 0)
            .map(|near| set.name(near.node()))
            .collect();
        assert_eq!((set.m(), links), (16, vec![&b"b"[..]]), "{a} and {b}");
    }
}

#[test]
fn elements_that_contradict_each_other_are_refused() {
    for (elements, reason) in [
        (
            [("a", 1, 2), ("a", 2, 1)],
            "two elements have the same name",
        ),
        ([("a", 1, 1), ("b", 1, 1)], "two elements have the same id"),
        ([("a", 1, 2), ("b", 2, 0)], "a link leads to no element"),
    ] {
        assert_eq!(loaded(old_items(elements)).unwrap_err(), Damaged(reason));
    }
}
