//! Tests of saving and loading: the items of each version, parts, and damage.

use super::*;
use crate::samples::Order;
use dovetail_seam::value_type::{ModuleItem, collect_items};
use std::any::Any;

fn saved(series: &Series, is_sliced: bool) -> Vec<ModuleItem> {
    collect_items(series, is_sliced).0
}

fn loaded(version: u16, items: Vec<ModuleItem>) -> Result<Box<Series>, Damaged> {
    let mut items = ItemReader::new(items);
    let value: Box<dyn Any> = load(version, &mut items)?;
    match items.left() {
        0 => Ok(value.downcast().unwrap()),
        _ => Err(Damaged("items are left")),
    }
}

/// Parses items: integers, doubles with a point, `zeros` for 48 zero bytes, and other words as strings.
fn items(text: &str) -> Vec<ModuleItem> {
    let item = |arg: &str| match (arg.parse(), arg.parse()) {
        (Ok(number), _) => ModuleItem::Unsigned(number),
        (_, Ok(number)) => ModuleItem::Double(number),
        _ if arg == "zeros" => ModuleItem::Text(vec![0; 48]),
        _ => ModuleItem::Text(arg.into()),
    };
    text.split_whitespace().map(item).collect()
}

fn add(series: &mut Series, time: u64, value: f64) -> crate::series::Updates {
    let mut updates = Vec::new();
    let _added = series.add(
        Sample { time, value },
        DuplicatePolicy::Last,
        &[],
        &mut updates,
    );
    updates
}

/// A series of several chunks, with a rule for each of `aggregators`.
fn series_with(aggregators: &[Aggregator], encoding: ChunkEncoding) -> Series {
    let mut series = Series::new(Samples::new(48, encoding));
    series.labels = Labels::new(&[(b"a", b"b"), (b"c", b"d")]);
    for &aggregator in aggregators {
        let duration = 10;
        let align = 0;
        series.rules.push(Rule::new(
            b"d",
            Aggregation {
                aggregator,
                duration,
                align,
            },
        ));
    }
    for time in 1..16 {
        add(&mut series, time, 1.0 / time as f64);
    }
    series
}

/// The compressed chunk with the one sample (12, 2.0).
const CHUNK: &str = "1  48 1 0 4611686018427387904 12 12 0 4611686018427387904 32 32 zeros";

#[test]
fn the_items_of_version_8_are_those_of_redis() {
    let rule = "d 10 0 13 10  0.0 12 2.0 10 20 12 12 1 1 0";
    let items = items(&format!(
        "k 500 48 2 12 2.0 1 2 1 s 5 0.5  1 a b  1 {rule} {CHUNK}"
    ));
    let series = loaded(8, items.clone()).unwrap();
    assert_eq!(
        (series.retention, series.policy),
        (500, Some(DuplicatePolicy::Last))
    );
    assert_eq!(saved(&series, false), items);
}

#[test]
fn all_versions_are_read() {
    let head = "k 0 48 2 12 2.0 1";
    let ignore = "0 0.0";
    for (version, text) in [
        (0, "k 0 3  0  1 d 10 3 10 2.0  1 12 2.0".to_owned()),
        (1, "k 0 3 0  0  1 d 10 4 10 2.0 1.0  1 12 2.0".to_owned()),
        (2, format!("{head} 0  0  1 d 10 6 10 2.0  {CHUNK}")),
        (3, format!("{head} 0 0  0  1 d 10 6 10 2.0 0  {CHUNK}")),
        (4, format!("{head} 0 0  0  1 d 10 4 10 2.0 1.0 0  {CHUNK}")),
        (
            5,
            format!("{head} 0 0  0  1 d 10 2 10 2.0 2.0 flag  {CHUNK}"),
        ),
        (6, format!("{head} 0 0  0  1 d 10 0 3 10 2.0 0  {CHUNK}")),
        (7, format!("{head} 0 0  0  1 d 10 0 3 10 2.0  {CHUNK}")),
        (
            9,
            format!("{head} 0 0 {ignore}  0  1 d 10 0 15 10 1 2.0  {CHUNK}"),
        ),
    ] {
        let series = loaded(version, items(&text)).unwrap();
        let sample = |time| Some(Sample { time, value: 2.0 });
        assert_eq!(series.samples.newest(), sample(12), "{version}");
        assert_eq!(series.rules[0].latest(), sample(10), "{version}");
    }
}

#[test]
fn a_loaded_series_goes_on_like_the_one_that_was_saved() {
    for encoding in [ChunkEncoding::Compressed, ChunkEncoding::Uncompressed] {
        for aggregator in Aggregator::ALL {
            let mut series = series_with(&[aggregator], encoding);
            assert_eq!(saved(&series, true), saved(&series, false));
            let mut copy = loaded(series.id().version(), saved(&series, false)).unwrap();
            for (time, value) in [(15, 7.0), (16, 3.0), (31, 4.0)] {
                assert_eq!(add(&mut copy, time, value), add(&mut series, time, value));
            }
            assert_eq!(saved(&copy, false), saved(&series, false));
        }
    }
}

#[test]
fn version_9_is_written_only_for_rules_that_need_it() {
    let version_with = |aggregator, samples: &[(u64, f64)]| {
        let mut series = series_with(&[aggregator], ChunkEncoding::Compressed);
        for &(time, value) in samples {
            add(&mut series, time, value);
        }
        series.id().version()
    };
    assert_eq!(version_with(Aggregator::Sum, &[(16, f64::NAN)]), 8);
    assert_eq!(version_with(Aggregator::Sum, &[(20, f64::NAN)]), 9);
    assert_eq!(version_with(Aggregator::CountNan, &[]), 9);
}

#[test]
fn damaged_items_are_refused_or_give_a_series_that_works() {
    for encoding in [ChunkEncoding::Compressed, ChunkEncoding::Uncompressed] {
        let whole = saved(&series_with(&Aggregator::ALL, encoding), false);
        for index in 0..whole.len() {
            assert!(loaded(9, whole[..index].to_vec()).is_err());
            for wrong in
                items("0 1 9 4294967295 18446744073709551614 18446744073709551615 inf zeros x")
            {
                let mut damaged = whole.clone();
                damaged[index] = wrong;
                let Ok(mut series) = loaded(9, damaged) else {
                    continue;
                };
                for time in [16, 3, 25, 1 << 62] {
                    add(&mut series, time, 0.1);
                }
                series.remove(2, 5, &mut Vec::new());
                series.samples.check();
                assert!(
                    series
                        .samples
                        .first_of(0, u64::MAX, Order::NewestFirst)
                        .is_some()
                );
            }
        }
    }
}
