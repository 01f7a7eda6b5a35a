//! Tests of top-k sketches.

use super::*;
use dovetail_seam::value_type::ModuleItem::{Double, Text, Unsigned};
use dovetail_seam::value_type::collect_items;
use dovetail_seam::value_type::{Damaged, ItemReader, ModuleItem};

/// The fingerprint of the item `a`.
const A: u32 = 0xf23c_f517;

fn sketch(k: u64, width: u64, depth: u64, decay: f64) -> TopK {
    TopK::new(k, width, depth, decay, Limit::NONE).unwrap()
}

fn load(items: Vec<ModuleItem>) -> Result<TopK, Damaged> {
    TopK::load(&mut ItemReader::new(items))
}

fn numbers(numbers: &[u32]) -> ModuleItem {
    Text(
        numbers
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect(),
    )
}

/// The items that Redis saves after `TOPK.RESERVE k 2 2 1 1` and `TOPK.INCRBY k a 3`, with `address` for the item.
fn saved_by_redis(address: u32) -> Vec<ModuleItem> {
    vec![
        Unsigned(2),
        Unsigned(2),
        Unsigned(1),
        Double(1.0),
        numbers(&[A, 3, 0, 0]),
        numbers(&[0, 0, 0, 0, 0, 0, A, 1, address, address, 3, 0]),
        Text(b"\0".to_vec()),
        Text(b"a\0".to_vec()),
    ]
}

#[test]
fn the_saved_form_is_that_of_redis_without_addresses() {
    let mut sketch = sketch(2, 2, 1, 1.0);
    sketch.add(b"a", 3);
    assert_eq!(collect_items(&sketch, true).0, saved_by_redis(0));
    assert_eq!(load(saved_by_redis(0x7f12)), Ok(sketch));
}

#[test]
fn damaged_items_are_refused() {
    for (index, wrong) in [
        (0, Unsigned(0)),
        (0, Unsigned(3)),
        (1, Unsigned(3)),
        (3, Double(0.0)),
        (3, Double(f64::NAN)),
        (5, numbers(&[0; 13])),
        (7, Text(b"a".to_vec())),
    ] {
        let mut items = saved_by_redis(0);
        items[index] = wrong;
        assert!(load(items.clone()).is_err(), "{items:?}");
    }
}

#[test]
fn a_loaded_sketch_goes_on_like_the_original() {
    let mut original = sketch(5, 4, 3, 0.9);
    for step in 0..500_u32 {
        let mut loaded = load(collect_items(&original, true).0).unwrap();
        // The items include the empty one, and they consist of zero bytes.
        let item = vec![0; (step * step % 23) as usize];
        assert_eq!(loaded.add(&item, step % 4), original.add(&item, step % 4));
        assert_eq!(loaded, original);
        original.check();
    }
    assert!(original.decay.draws > 0);
}

#[test]
fn large_tables_heaps_and_items_are_saved_in_parts() {
    let mut sketch = sketch(9_000, 20_000, 2, 0.9);
    sketch.add(&vec![b'x'; 300_000], 1);
    let (items, parts) = collect_items(&sketch, true);
    assert_eq!(parts, 2 + 2 + 9_000 + 1);
    assert_eq!(load(items), Ok(sketch));
}

#[test]
fn a_repeated_item_takes_a_cell_although_its_first_attempts_fail() {
    let mut sketch = sketch(1, 1, 1, 0.9);
    sketch.add(b"old", 30);
    let expelled = (0..1000).find_map(|_| sketch.add(b"new", 1).expelled);
    assert_eq!(expelled.as_deref(), Some(&b"old"[..]));
}

#[test]
fn a_change_is_reported_exactly_if_the_sketch_differs() {
    let mut sketch = sketch(3, 3, 2, 0.5);
    for step in 0..300_u32 {
        let before = sketch.clone();
        let added = sketch.add(&(step * step % 11).to_le_bytes(), step % 5 / 3);
        assert_eq!(added.has_changed, sketch != before, "step {step}");
    }
}
