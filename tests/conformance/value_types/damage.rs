//! The case for payloads that are damaged and have a correct checksum, as an attacker would make them.

use super::Sample;
use super::fixture::{Fixture, KEY, restore};
use super::items::{Saved, payload, with_checksum};
use dovetail_dataset::rdb::Compression;
use dovetail_dataset::rdb::dump::dump;
use dovetail_dataset::value::{Kind, kind_of, module};
use dovetail_seam::value_type::{ModuleId, ModuleItem};
use dovetail_tests::setup::{by_depth, is_long};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Integers at which checks of sizes tend to be wrong.
const INTEGERS: [u64; 14] = [
    0,
    1,
    2,
    3,
    8,
    63,
    64,
    255,
    1 << 16,
    1 << 31,
    (1 << 32) - 1,
    1 << 32,
    (1 << 63) - 1,
    u64::MAX,
];
const DOUBLES: [f64; 10] = [
    0.0,
    -1.0,
    0.5,
    1.0,
    5e-324,
    1e18,
    f64::MAX,
    f64::MIN,
    f64::INFINITY,
    f64::NAN,
];

fn damage_bytes(bytes: &mut Vec<u8>, rng: &mut SmallRng) {
    if bytes.is_empty() {
        return bytes.push(rng.random());
    }
    let at = rng.random_range(0..bytes.len());
    match rng.random_range(0..8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, rng.random()),
        2 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 0xff),
        3 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 0),
        4 => bytes[at] = rng.random(),
        _ => bytes[at] ^= 1 << rng.random_range(0..8),
    }
}

fn damage_items(items: &mut Vec<ModuleItem>, rng: &mut SmallRng) {
    if items.is_empty() {
        return;
    }
    let at = rng.random_range(0..items.len());
    let other = rng.random_range(0..items.len());
    match (rng.random_range(0..20), &mut items[at]) {
        (0, _) => drop(items.remove(at)),
        (1, _) => items.insert(at, items[other].clone()),
        (2, _) => items.swap(at, other),
        (_, ModuleItem::Text(text)) => damage_bytes(text, rng),
        (_, ModuleItem::Double(number)) => *number = *DOUBLES.choose(rng).unwrap(),
        (_, ModuleItem::Float(number)) => *number = f32::NAN,
        (choice, ModuleItem::Signed(number) | ModuleItem::Unsigned(number)) => {
            *number = match choice {
                ..6 => number.wrapping_add(1),
                6..9 => number.wrapping_sub(1),
                _ => *INTEGERS.choose(rng).unwrap(),
            };
        }
    }
}

/// A damaged payload of the value in `fixture`. That of a module value has valid items, so that its type must find the damage.
fn damaged_payload(fixture: &Fixture, rng: &mut SmallRng) -> Vec<u8> {
    let entry = fixture.entry(KEY).unwrap();
    if kind_of(entry) != Kind::Module {
        let mut bytes = dump(entry, Compression::Off);
        let footer = bytes.split_off(bytes.len() - 10);
        damage_bytes(&mut bytes, rng);
        return with_checksum([&bytes, &footer[..2]].concat());
    }
    let (mut id, mut items) =
        module::with_value(entry, |value| (value.id(), Saved::of(value, None).items));
    for _ in 0..rng.random_range(1..=2) {
        damage_items(&mut items, rng);
    }
    if rng.random_bool(0.05) {
        id = ModuleId::new(id.name(), rng.random_range(0..10));
    }
    payload(id, &items)
}

/// Asserts that the value in `fixture` is consistent, and that a snapshot with it could be loaded again.
fn assert_sound(fixture: &mut Fixture) {
    if fixture.entry(KEY).is_some() {
        fixture.check(KEY);
        let digest = fixture.digest(KEY);
        let payload = fixture.dump();
        fixture.must(&restore(payload));
        assert_eq!(
            fixture.digest(KEY),
            digest,
            "saving and loading changes the value"
        );
    }
}

pub fn a_damaged_payload_is_refused_or_gives_a_usable_value(sample: &Sample) {
    let source = Fixture::with(sample);
    let mut fixture = Fixture::empty(sample, 2);
    // A damaged growth factor must not make the changes allocate much.
    fixture.say("CONFIG SET proto-max-bulk-len 4mb command-max-memory 4mb");
    let rounds = if sample.is_long {
        by_depth(1, 2)
    } else {
        by_depth(20, 300)
    } * if is_long() { 10 } else { 1 };
    for seed in 0..rounds {
        let payload = damaged_payload(&source, &mut SmallRng::seed_from_u64(seed));
        let ended = catch_unwind(AssertUnwindSafe(|| {
            if !fixture.call(&restore(payload.clone())).is_error() {
                assert_sound(&mut fixture);
                for command in sample
                    .reads
                    .iter()
                    .chain(&sample.changes)
                    .chain(&sample.reads)
                {
                    fixture.call(command);
                }
                assert_sound(&mut fixture);
            }
        }));
        assert!(
            ended.is_ok(),
            "seed {seed}: {:.3000}",
            payload.escape_ascii().to_string()
        );
    }
}
