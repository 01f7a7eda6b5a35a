//! Tests of t-digests.

use super::*;
use dovetail_base::rng::Rng;
use dovetail_seam::value_type::ModuleItem::{Double, Unsigned};
use dovetail_seam::value_type::collect_items;
use dovetail_seam::value_type::{Damaged, ItemReader, ModuleItem};

fn add(digest: &mut Digest, values: &[f64]) {
    let values = values.iter().map(|&mean| Centroid { mean, weight: 1.0 });
    digest.add(&values.collect::<Vec<_>>()).unwrap();
    digest.check();
}

fn load(items: Vec<ModuleItem>) -> Result<Digest, Damaged> {
    Digest::load(&mut ItemReader::new(items))
}

/// The items of a digest of the compression 100 that was compressed once, and has `buffered` values in its buffer.
fn saved(min: f64, max: f64, buffered: u32, means: &[f64], weights: &[f64]) -> Vec<ModuleItem> {
    let mut items = vec![Double(100.0), Double(min), Double(max)];
    items.extend([610, means.len() as u64, buffered.into(), 1].map(Unsigned));
    items.extend([weights.iter().sum(), buffered.into()].map(Double));
    items.extend(means.iter().chain(weights).copied().map(Double));
    items
}

#[test]
fn the_saved_form_is_that_of_redis() {
    let mut digest = Digest::new(100);
    add(&mut digest, &[2.5, -1.0]);
    let expected = saved(-1.0, 2.5, 0, &[-1.0, 2.5], &[1.0, 1.0]);
    assert_eq!(collect_items(&digest, true), (expected, 4));
}

#[test]
fn the_single_value_that_redis_leaves_in_its_buffer_is_recovered() {
    let digest = load(saved(7.0, 7.0, 1, &[], &[])).unwrap();
    assert_eq!(
        collect_items(&digest, true).0,
        saved(7.0, 7.0, 0, &[7.0], &[1.0])
    );
}

#[test]
fn empty_centroids_and_overflowed_means_are_repaired() {
    let means = [0.0, 1.0, f64::INFINITY, f64::NAN];
    let digest = load(saved(1.0, 9.0, 0, &means, &[0.0, 1.0, 2.0, 3.0])).unwrap();
    let expected = saved(1.0, 9.0, 0, &[1.0, 1.0, 9.0], &[1.0, 3.0, 2.0]);
    assert_eq!(collect_items(&digest, true).0, expected);
}

#[test]
fn damaged_items_are_refused() {
    for (index, wrong) in [
        (0, Double(0.0)),
        (0, Double(f64::NAN)),
        (1, Double(3.0)),
        (2, Double(f64::NAN)),
        (4, Unsigned(3)),
        (11, Double(-1.0)),
        (11, Double(0.5)),
        (11, Double(WEIGHT_MAX)),
    ] {
        let mut items = saved(1.0, 2.0, 0, &[1.0, 2.0], &[1.0, 1.0]);
        items[index] = wrong;
        assert!(load(items.clone()).is_err(), "{items:?}");
    }
}

#[test]
fn a_loaded_digest_goes_on_like_the_original() {
    let mut rng = Rng::new(1);
    let mut original = Digest::new(20);
    for len in [1, 1, 3, 17, 400].repeat(20) {
        let mut loaded = load(collect_items(&original, true).0).unwrap();
        let values: Vec<_> = (0..len).map(|_| rng.below(50) as f64).collect();
        add(&mut loaded, &values);
        add(&mut original, &values);
        assert_eq!(loaded, original);
    }
}

#[test]
fn values_added_one_by_one_give_good_estimates_in_little_memory() {
    let mut rng = Rng::new(1);
    let mut digest = Digest::new(100);
    for _ in 0..10_000 {
        add(
            &mut digest,
            &[rng.below(1 << 20) as f64 / f64::from(1 << 20)],
        );
    }
    for (q, tolerance) in [(0.001, 0.001), (0.5, 0.02), (0.99, 0.003)] {
        assert!((digest.quantile(q) - q).abs() < tolerance, "{q}");
        assert!((digest.cdf(q) - q).abs() < tolerance, "{q}");
    }
    add(&mut digest, &[0.5; 2000]);
    assert!(digest.memory() < 1500, "{}", digest.memory());
}

#[test]
fn huge_values_give_finite_estimates() {
    let mut digest = Digest::new(1);
    add(&mut digest, &[f64::MAX, f64::MIN].repeat(50));
    for step in 0..=20 {
        let q = f64::from(step) / 20.0;
        assert!(digest.quantile(q).is_finite(), "{q}");
        assert!((0.0..=1.0).contains(&digest.cdf((2.0 * q - 1.0) * f64::MAX)));
    }
}

#[test]
fn the_trimmed_mean_of_huge_values_or_of_a_tiny_range_is_a_number() {
    let mut digest = Digest::new(100);
    let huge = 2_f64.powi(1023);
    assert!(digest.trimmed_mean(0.0, 1.0).is_nan());
    add(&mut digest, &[huge, huge, 1.5 * huge, 1.5 * huge]);
    assert_eq!(digest.trimmed_mean(0.0, 1.0), 1.25 * huge);

    let mut digest = Digest::new(100);
    add(&mut digest, &[1.0, 2.0, 3.0]);
    let third = 1.0_f64 / 3.0;
    assert_eq!(digest.trimmed_mean(third, third.next_up()), 1.0);
}

#[test]
fn a_digest_that_is_doubled_again_and_again_stays_within_its_limits() {
    let mut digest = Digest::new(1);
    add(&mut digest, &[1.0, 2.0, 3.0, 4.0]);
    while digest.add(&digest.centroids.clone()).is_ok() {
        digest.check();
    }
    assert_eq!(digest.weight, 2_f64.powi(52));
}
