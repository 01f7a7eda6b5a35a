//! Compares the bytes and the estimates with those of Redis 7.0, and tries damaged bytes.

use super::*;
use dovetail_test_depth::by_depth;
use proptest::prelude::*;

const LIMIT: usize = 3000;

fn read(bytes: &[u8]) -> HyperLogLog<'_> {
    HyperLogLog::new(bytes).expect("a valid header")
}

/// Adds elements one by one, as separate commands would.
fn add(bytes: &mut Vec<u8>, elements: impl Iterator<Item = Element>) {
    for element in elements {
        let one = std::iter::once(element);
        match read(bytes).encoding() {
            Encoding::Dense => {
                add_to_dense(bytes, one);
            }
            Encoding::Sparse => {
                if let Some(new) = read(bytes).add(one, LIMIT).unwrap() {
                    *bytes = new;
                }
            }
        }
    }
}

fn texts(numbers: std::ops::RangeInclusive<u32>) -> impl Iterator<Item = Element> {
    numbers.map(|number| Element::of(number.to_string().as_bytes()))
}

#[test]
fn the_bytes_are_those_of_redis() {
    let mut bytes = EMPTY.to_vec();
    add(&mut bytes, [Element::of(b"a")].into_iter());
    assert_eq!(bytes[15..], *b"\x80\x71\xa6\x84\x4e\x57");
    add(&mut bytes, [Element::of(b"b")].into_iter());
    assert_eq!(bytes[15..], *b"\x80\x71\xa6\x84\x4b\xfb\x80\x42\x5a");
    let runs: Vec<String> = read(&bytes).runs().map(|run| run.to_string()).collect();
    assert_eq!(runs.join(" "), "Z:12711 v:2,1 Z:3068 v:1,1 Z:603");
}

#[test]
fn estimates_are_those_of_redis() {
    let mut bytes = EMPTY.to_vec();
    let mut from = 1;
    assert_eq!(read(&bytes).estimate(), Ok(0));
    for (count, estimate) in [
        (10, 10),
        (100, 100),
        (1_000, 1_001),
        (2_000, 2_006),
        (5_000, 4_985),
        (10_000, 9_988),
        (50_000, 50_353),
        (100_000, 99_562),
    ] {
        add(&mut bytes, texts(from..=count));
        from = count + 1;
        assert_eq!(read(&bytes).estimate(), Ok(estimate), "{count} elements");
        let mut union = Union::default();
        union.add(read(&bytes)).unwrap();
        assert_eq!(union.estimate(), estimate, "{count} elements");
    }
}

#[test]
fn the_dense_form_begins_when_the_sparse_one_is_too_long() {
    let mut bytes = EMPTY.to_vec();
    add(&mut bytes, texts(1..=1648));
    assert_eq!(
        (read(&bytes).encoding(), bytes.len()),
        (Encoding::Sparse, 3000)
    );
    let mut sparse = Union::default();
    sparse.add(read(&bytes)).unwrap();
    add(&mut bytes, texts(1649..=1649));
    assert_eq!(
        (read(&bytes).encoding(), bytes.len()),
        (Encoding::Dense, 12_304)
    );
    let mut dense = Union::default();
    dense.add(read(&bytes)).unwrap();
    let pairs = sparse.registers().iter().zip(dense.registers());
    assert_eq!(pairs.filter(|(old, new)| old != new).count(), 1);
}

#[test]
fn a_value_over_32_needs_the_dense_encoding() {
    for (value, encoding) in [
        (32, Encoding::Sparse),
        (33, Encoding::Dense),
        (51, Encoding::Dense),
    ] {
        let element = Element { register: 7, value };
        let mut bytes = EMPTY.to_vec();
        add(&mut bytes, [element, element].into_iter());
        assert_eq!(read(&bytes).encoding(), encoding);
        let mut union = Union::default();
        union.add(read(&bytes)).unwrap();
        assert_eq!(union.registers()[6..9], [0, value, 0]);
    }
}

#[test]
fn estimates_beyond_63_bits_are_cut() {
    for value in [50, 51, 52, 63] {
        let bytes = pack(EMPTY, &[value; REGISTERS], true);
        assert_eq!(read(&bytes).estimate(), Ok(1 << 63), "{value}");
    }
}

#[test]
fn a_cached_estimate_is_valid_until_a_register_changes() {
    let mut bytes = EMPTY.to_vec();
    assert_eq!(read(&bytes).cached_estimate(), None);
    set_cached_estimate(&mut bytes, 300);
    assert_eq!(read(&bytes).cached_estimate(), Some(300));
    add(&mut bytes, texts(1..=1));
    assert_eq!(bytes[8..16], *b"\x2c\x01\0\0\0\0\0\x80");
    let mut dense = read(&bytes).to_dense().unwrap();
    set_cached_estimate(&mut dense, 1);
    add(&mut dense, texts(1..=1));
    assert_eq!(read(&dense).cached_estimate(), Some(1));
    add(&mut dense, texts(2..=2));
    assert_eq!(read(&dense).cached_estimate(), None);
}

#[test]
fn other_strings_are_refused() {
    let dense = read(EMPTY).to_dense().unwrap();
    let mut long = dense.clone();
    long.push(0);
    for bytes in [
        &EMPTY[..0],
        b"HYLL",
        &EMPTY[..15],
        &dense[..12_303],
        &long[..],
    ] {
        assert!(HyperLogLog::new(bytes).is_none(), "{} bytes", bytes.len());
    }
    let mut other = EMPTY.to_vec();
    other[4] = 2;
    assert!(HyperLogLog::new(&other).is_none());
}

#[test]
fn the_self_test_passes() {
    assert_eq!(self_test(), Ok(()));
}

/// Registers near each other, so that their runs meet.
fn elements() -> impl Strategy<Value = Vec<Element>> {
    let register = prop_oneof![0_usize..60, 16_370_usize..REGISTERS];
    let element = (register, 1_u8..5).prop_map(|(register, value)| Element { register, value });
    prop::collection::vec(element, 0..300)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(32, 256)))]

    #[test]
    fn both_forms_have_the_same_registers(elements in elements()) {
        let mut sparse = EMPTY.to_vec();
        let mut dense = read(EMPTY).to_dense().unwrap();
        let mut wanted = vec![0; REGISTERS];
        for element in &elements {
            add(&mut sparse, [*element].into_iter());
            add(&mut dense, [*element].into_iter());
            let register: &mut u8 = &mut wanted[element.register];
            *register = element.value.max(*register);
        }
        for bytes in [&sparse, &dense] {
            let mut union = Union::default();
            union.add(read(bytes)).unwrap();
            prop_assert_eq!(union.registers(), &wanted[..]);
        }
        prop_assert_eq!(read(&sparse).estimate(), read(&dense).estimate());
    }

    #[test]
    fn a_merge_is_the_same_as_raising_the_registers_in_order(
        target in elements(),
        source in elements(),
        limit in 16_usize..200,
    ) {
        let mut one = EMPTY.to_vec();
        let mut other = EMPTY.to_vec();
        add(&mut one, target.into_iter());
        add(&mut other, source.into_iter());
        let mut union = Union::default();
        union.add(read(&one)).unwrap();
        union.add(read(&other)).unwrap();
        let registers = union.registers().iter().enumerate();
        let in_order = registers
            .map(|(register, &value)| Element { register, value })
            .filter(|element| element.value > 0);
        let wanted = read(&one).add(in_order, limit).unwrap().unwrap_or(one.clone());
        prop_assert_eq!(read(&one).merge(&union, limit), Ok(wanted));
    }

    #[test]
    fn damaged_bytes_are_an_error_or_a_value(
        elements in elements(),
        positions in prop::collection::vec((0_usize..10_000, any::<u8>()), 1..4),
        len in 0_usize..400,
    ) {
        let mut bytes = EMPTY.to_vec();
        add(&mut bytes, elements.clone().into_iter());
        bytes.truncate(len.max(16));
        for (at, byte) in positions {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        let Some(damaged) = HyperLogLog::new(&bytes) else {
            return Ok(());
        };
        let is_whole = damaged.estimate().is_ok();
        let mut union = Union::default();
        prop_assert_eq!(union.add(damaged).is_ok(), is_whole);
        prop_assert_eq!(damaged.to_dense().is_ok(), is_whole);
        if damaged.encoding() == Encoding::Sparse {
            prop_assert!(damaged.runs().count() <= bytes.len());
            let added = damaged.add(elements.into_iter(), 100);
            prop_assert!(added.is_ok() || !is_whole);
        }
        prop_assert!(damaged.merge(&union, 100).is_ok() || !is_whole);
    }
}
