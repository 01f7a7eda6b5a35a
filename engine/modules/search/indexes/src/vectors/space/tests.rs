//! The types of components give the same distances, and quantized vectors bound them.

use super::*;
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;

fn encoded(component: Component, numbers: &[f64]) -> Vec<u8> {
    let mut vector = Vec::new();
    encode(component, numbers.iter().copied(), &mut vector);
    vector
}

#[test]
fn each_float_of_16_bits_is_written_as_it_was_read() {
    for bytes in (0..=u16::MAX).map(u16::to_le_bytes) {
        for (component, number) in [
            (Component::Float16, from_half(bytes)),
            (Component::BFloat16, from_brain_float(bytes)),
        ] {
            assert!(number.is_nan() || encoded(component, &[number.into()]) == bytes);
        }
    }
}

#[test]
fn numbers_are_rounded_to_the_nearest_component() {
    let half = |number| {
        let bytes = encoded(Component::Float16, &[number]);
        from_half([bytes[0], bytes[1]])
    };
    let numbers = [-1.5, 2049.0, 2051.0, 65519.0, 1e9, 4e-8, 2e-8];
    let expected = [-1.5, 2048.0, 2052.0, 65504.0, f32::INFINITY, HALF_UNIT, 0.0];
    assert_eq!(numbers.map(half), expected);
    assert!(half(f64::NAN).is_nan());
    assert_eq!(encoded(Component::Int8, &[-2.0, 300.0]), [0xfe, 127]);
    assert_eq!(encoded(Component::Uint8, &[-2.0, 300.0]), [0, 255]);
}

#[test]
fn each_type_has_the_distances_of_each_metric() {
    use Component::{BFloat16, Float16, Float32, Float64, Int8, Uint8};
    // 18 components, so that there are whole lanes and a rest. The lengths are 15 and 39.
    let one = [3.0, 4.0].repeat(9);
    let other = [12.0, 5.0].repeat(9);
    for component in [Float64, Float32, BFloat16, Float16, Int8, Uint8] {
        let one = encoded(component, &one);
        let other = encoded(component, &other);
        let distance = |metric| {
            let space = Space::of(&VectorSettings::new(component, 18, metric));
            space
                .bounds(&space.stored(&one).unwrap(), &space.stored(&other).unwrap())
                .lower
        };
        assert_eq!(distance(Metric::L2), 738.0);
        assert_eq!(distance(Metric::InnerProduct), -503.0);
        let error = match component {
            Float64 => 1e-15,
            BFloat16 | Float16 => 4e-3,
            _ => 2e-7,
        };
        assert!((distance(Metric::Cosine) - 9.0 / 65.0).abs() < error);
    }
}

/// Numbers of any magnitude: with an offset, with few large components, or with some that are not finite.
fn strange_numbers(rng: &mut Rng, dimension: usize, magnitude: f64) -> Vec<f64> {
    let shape = rng.below(12);
    let number = |_| {
        let plain = (rng.below(2_000_001) as f64 / 1e6 - 1.0) * magnitude;
        match (shape, rng.below(20)) {
            (0, _) => 0.0,
            (1 | 2, _) => magnitude + plain / 1e5,
            (3, 0) => plain * 1e4,
            (4, 0) => f64::INFINITY,
            (5, 0) => f64::NAN,
            (6, _) => (plain / magnitude * 127.0).round() * magnitude,
            _ => plain,
        }
    };
    (0..dimension).map(number).collect()
}

#[test]
fn the_true_distance_lies_between_the_bounds_of_quantized_vectors() {
    use Component::{BFloat16, Float16, Float32, Float64};
    let rng = &mut Rng::new(1);
    for round in 0..by_depth(1_560, 12_000_usize) {
        let component = [Float32, Float64, BFloat16, Float16][round % 4];
        let metric = [Metric::L2, Metric::InnerProduct, Metric::Cosine][round % 3];
        let dimension = [1, 2, 17, 64, 384][round % 5];
        let magnitude = [
            1.0, 1e-3, 300.0, 1e-22, 1e-41, 1e17, 1e37, 1e-8, 1e-9, 3e-9, 1e5, 1e10, 0.1,
        ][round % 13];
        let [one, other] =
            [(); 2].map(|()| encoded(component, &strange_numbers(rng, dimension, magnitude)));
        let other = if round % 11 == 0 { &one } else { &other };
        let exact = Space::of(&VectorSettings::new(component, dimension, metric));
        let [truth, bounds] = [exact, exact.quantized()]
            .map(|space| space.bounds(&space.stored(&one).unwrap(), &space.stored(other).unwrap()));
        let (truth, Bounds { lower, upper }) = (truth.lower, bounds);
        let is_inside = (lower <= truth || truth.is_nan()) && (truth <= upper || upper.is_nan());
        assert!(is_inside, "{round}: {truth} and {bounds:?}");
    }
}

#[test]
fn the_bounds_of_ordinary_vectors_are_close() {
    let rng = &mut Rng::new(1);
    let space = Space::of(&VectorSettings::new(
        Component::Float32,
        384,
        Metric::Cosine,
    ))
    .quantized();
    let [one, other] = [(); 2].map(|()| {
        let numbers: Vec<_> = (0..384).map(|_| rng.below(2001) as f64 - 1000.0).collect();
        space
            .stored(&encoded(Component::Float32, &numbers))
            .unwrap()
    });
    let Bounds { lower, upper } = space.bounds(&one, &other);
    assert!(
        upper - lower < 0.02 && one.len() == 400,
        "{lower} to {upper}"
    );
}
