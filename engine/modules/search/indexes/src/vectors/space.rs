//! The types of components, and the distance metrics: L2, inner product and cosine.
//!
//! Shape: a vector is stored as the client has sent it. Only for the cosine, one of floats is first divided by its
//! length and rounded to its type again. Redis does that too, so the distances have the same rounding errors. A
//! quantized space then keeps only 8 bits of each component, and its distances are estimates with [`Bounds`].
//! Invariant: sums are taken in a fixed order, so every machine finds the same distances and builds the same graph.

use super::hnsw::Measure;
use super::quantized::{Quantized, TAIL_BYTES, quantize};
use dovetail_seam::index::{Component, Metric, VectorSettings};
use std::ops::{Add, Mul, Sub};

/// The number of partial sums. They are independent, so the compiler computes them with vector instructions.
const LANES: usize = 16;
/// The smallest positive `Float16`. Numbers below 1,024 times this are multiples of it, and have no exponent.
const HALF_UNIT: f32 = 1.0 / 16_777_216.0;
/// The difference of the exponent biases of `Float32` and `Float16`, in the exponent bits of a
/// `Float32`.
const HALF_BIAS: u32 = (127 - 15) << 23;
/// The bits of an infinite `Float16`.
const HALF_INFINITY: u32 = 0x7c00;

/// Appends `numbers` to `out` as the components of a vector. Floats are rounded; integers are cut to their range.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the numbers are to be rounded"
)]
pub fn encode(component: Component, numbers: impl Iterator<Item = f64>, out: &mut Vec<u8>) {
    let short = |bits: u32| (bits as u16).to_le_bytes();
    for number in numbers {
        let float = number as f32;
        match component {
            Component::Float64 => out.extend(number.to_le_bytes()),
            Component::Float32 => out.extend(float.to_le_bytes()),
            Component::BFloat16 if float.is_nan() => out.extend(short(0x7fc0)),
            Component::BFloat16 => out.extend(short(rounded(float.to_bits(), 16))),
            Component::Float16 => {
                let size = match float.abs() {
                    size if size.is_nan() => HALF_INFINITY | 0x200,
                    size if size < 1024.0 * HALF_UNIT => {
                        (size / HALF_UNIT).round_ties_even() as u32
                    }
                    size => rounded(size.to_bits() - HALF_BIAS, 13).min(HALF_INFINITY),
                };
                out.extend(short(float.to_bits() >> 31 << 15 | size));
            }
            Component::Int8 => out.push((number as i8).cast_unsigned()),
            Component::Uint8 => out.push(number as u8),
        }
    }
}

/// `bits` without the lowest `dropped` ones, rounded to the nearest number; a tie goes to the even one.
fn rounded(bits: u32, dropped: u32) -> u32 {
    (bits + (1 << (dropped - 1)) - 1 + (bits >> dropped & 1)) >> dropped
}

#[inline]
fn from_brain_float(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

#[inline]
fn from_half(bytes: [u8; 2]) -> f32 {
    let bits = (i32::from(i16::from_le_bytes(bytes)) << 13).cast_unsigned() & 0x8fff_e000;
    let is_finite = bits & (HALF_INFINITY << 13) != HALF_INFINITY << 13;
    let bits = if is_finite { bits } else { bits | 0x7000_0000 };
    // A product corrects the exponent also for numbers that have none.
    f32::from_bits(bits) * f32::from_bits(1.0_f32.to_bits() + HALF_BIAS)
}

/// How the distance between two stored vectors is computed.
#[derive(Clone, Copy, Debug)]
enum Formula {
    /// The sum of the squared differences.
    Squares,
    /// One minus the inner product.
    Product,
    /// One minus the cosine, for vectors of any length.
    Angle,
    /// `Squares` after each vector is divided by the square of its length (the Moebius transformation).
    Inverted,
}

/// The term that a distance adds up for each pair of components.
#[derive(Clone, Copy)]
enum Term {
    SquaredDifference,
    Product,
}

/// Where a true distance lies. NaN is above all numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) lower: f64,
    pub(super) upper: f64,
}

/// The exact distances from one vector, as an index without compression gives them.
#[derive(Debug)]
pub struct ExactDistance {
    space: Space,
    query: Vec<u8>,
}

impl ExactDistance {
    /// `None` if `query` does not have [`VectorSettings::bytes`].
    #[must_use]
    pub fn new(settings: &VectorSettings, query: &[u8]) -> Option<Self> {
        let space = Space::of(settings);
        let query = space.stored(query)?;
        Some(Self { space, query })
    }

    /// The distance to the nearest of `vectors`. A NaN has no sign, so that it sorts last. `None` if no vector has the
    /// right length.
    pub fn to_nearest<'v>(&self, vectors: impl Iterator<Item = &'v [u8]>) -> Option<f64> {
        let stored = vectors.filter_map(|vector| self.space.stored(vector));
        let distances = stored.map(|vector| self.space.bounds(&self.query, &vector).lower);
        distances.reduce(f64::min)
    }
}

/// The format and the distance formula that all vectors of a field share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    component: Component,
    formula: Formula,
    /// Whether vectors are stored with the length 1.
    is_unit: bool,
    is_quantized: bool,
    dimension: usize,
    /// The length of a vector as the client sends it.
    bytes: usize,
}

impl Space {
    /// The space in which vectors keep all their bits.
    pub(super) const fn of(settings: &VectorSettings) -> Self {
        let component = settings.component;
        let (formula, is_unit) = match (settings.metric, component) {
            (Metric::L2, _) => (Formula::Squares, false),
            (Metric::InnerProduct, _) => (Formula::Product, false),
            (Metric::Cosine, Component::Int8 | Component::Uint8) => (Formula::Angle, false),
            (Metric::Cosine, _) => (Formula::Product, true),
        };
        Self {
            component,
            formula,
            is_unit,
            is_quantized: false,
            dimension: settings.dimension,
            bytes: settings.bytes(),
        }
    }

    /// The same space with 8 bits for a component. Integers have no more than that already.
    pub(super) const fn quantized(self) -> Self {
        let is_quantized = !matches!(self.component, Component::Int8 | Component::Uint8);
        Self {
            is_quantized,
            ..self
        }
    }

    pub(super) const fn is_quantized(self) -> bool {
        self.is_quantized
    }

    /// The space in which a graph chooses its links. That needs a true distance: by the inner product, all vectors
    /// would be nearest to the few longest ones, which have no room for so many links. The inversion brings the long
    /// vectors close to each other, so that a walk can pass between them. For vectors of length 1 it changes nothing.
    pub(super) fn for_links(self) -> Self {
        let formula = match self.formula {
            Formula::Product if self.is_unit => Formula::Squares,
            Formula::Product => Formula::Inverted,
            other => other,
        };
        Self { formula, ..self }
    }

    /// The stored form of a vector. `None` if it has the wrong length.
    pub(super) fn stored(self, vector: &[u8]) -> Option<Vec<u8>> {
        if vector.len() != self.bytes {
            return None;
        }
        let exact = match (self.is_unit, self.component) {
            (true, Component::Float64) => self.unit(vector, f64::from_le_bytes),
            (true, Component::Float32) => unit_of_floats(vector),
            (true, Component::BFloat16) => self.unit(vector, from_brain_float),
            (true, Component::Float16) => self.unit(vector, from_half),
            _ => vector.to_vec(),
        };
        Some(if self.is_quantized {
            self.quantize(&exact)
        } else {
            exact
        })
    }

    /// The quantized form of a vector that is stored with all its bits.
    pub(super) fn quantize(self, exact: &[u8]) -> Vec<u8> {
        quantize(&self.floats(exact))
    }

    /// The components of a vector that is not quantized.
    #[expect(clippy::cast_possible_truncation, reason = "they are to be rounded")]
    fn floats(self, vector: &[u8]) -> Vec<f32> {
        fn all<const N: usize>(vector: &[u8], read: impl Fn([u8; N]) -> f32) -> Vec<f32> {
            vector
                .as_chunks()
                .0
                .iter()
                .map(|bytes| read(*bytes))
                .collect()
        }
        match self.component {
            Component::Float64 => all(vector, |bytes| f64::from_le_bytes(bytes) as f32),
            Component::Float32 => all(vector, f32::from_le_bytes),
            Component::BFloat16 => all(vector, from_brain_float),
            Component::Float16 => all(vector, from_half),
            Component::Int8 => all(vector, |bytes| i8::from_le_bytes(bytes).into()),
            Component::Uint8 => all(vector, |bytes| u8::from_le_bytes(bytes).into()),
        }
    }

    /// `vector` divided by its length.
    fn unit<const N: usize, T: Into<f64>>(
        self,
        vector: &[u8],
        read: impl Fn([u8; N]) -> T,
    ) -> Vec<u8> {
        let numbers = || vector.as_chunks().0.iter().map(|bytes| read(*bytes).into());
        let length = self.round(
            numbers()
                .map(|number: f64| number * number)
                .sum::<f64>()
                .sqrt(),
        );
        let mut unit = Vec::with_capacity(self.bytes);
        encode(
            self.component,
            numbers().map(|number| number / length),
            &mut unit,
        );
        unit
    }

    /// `number` with the digits that Redis computes with.
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "it is to be rounded")]
    fn round(self, number: f64) -> f64 {
        match self.component {
            Component::Float64 => number,
            _ => f64::from(number as f32),
        }
    }

    /// The distance between two stored vectors. It is NaN for the cosine of a vector of length 0, and can be so for
    /// components that are not finite.
    #[inline(always)]
    fn between(self, one: &[u8], other: &[u8]) -> f64 {
        if self.is_quantized {
            self.estimate(Quantized::of(one), Quantized::of(other))
        } else {
            self.exact(one, other)
        }
    }

    fn exact(self, one: &[u8], other: &[u8]) -> f64 {
        let product = |pair| self.sum(Term::Product, pair);
        let lengths = || product((one, one)) * product((other, other));
        self.round(match self.formula {
            Formula::Squares => self.sum(Term::SquaredDifference, (one, other)),
            Formula::Product => 1.0 - product((one, other)),
            Formula::Angle => 1.0 - product((one, other)) / lengths().sqrt(),
            Formula::Inverted => self.sum(Term::SquaredDifference, (one, other)) / lengths(),
        })
    }

    #[inline(always)]
    fn estimate(self, one: Quantized<'_>, other: Quantized<'_>) -> f64 {
        let product = one.product(other);
        match self.formula {
            Formula::Product => 1.0 - product,
            _ => self.by_lengths(product, one.squared_length(), other.squared_length()),
        }
    }

    /// The distance between two vectors with this product and these squared lengths.
    #[inline]
    fn by_lengths(self, product: f64, one: f64, other: f64) -> f64 {
        let squares = (one + other - 2.0 * product).abs();
        match self.formula {
            Formula::Inverted => squares / (one * other),
            _ => squares,
        }
    }

    /// The distance between two quantized vectors, and how far that of their originals can be from it.
    #[inline(always)]
    fn estimate_with_error(self, one: &[u8], other: &[u8]) -> (f64, f64) {
        let (one, other) = (Quantized::of(one), Quantized::of(other));
        let estimate = self.estimate(one, other);
        let error = match self.formula {
            Formula::Squares => one.difference_error(other, estimate),
            _ => one.product_error(other),
        };
        (estimate, error + estimate.abs() * 4.0 * f64::EPSILON)
    }

    /// The bounds of the distance between the originals of two stored vectors. A NaN has no sign, so that it sorts last.
    #[inline(always)]
    pub(super) fn bounds(self, one: &[u8], other: &[u8]) -> Bounds {
        let (distance, error) = if self.is_quantized {
            self.estimate_with_error(one, other)
        } else {
            (self.exact(one, other), 0.0)
        };
        let (lower, upper) = if distance.is_nan() {
            (distance.abs(), distance.abs())
        } else if error == f64::INFINITY {
            (f64::NEG_INFINITY, f64::NAN)
        } else {
            (self.round(distance - error), self.round(distance + error))
        };
        Bounds { lower, upper }
    }

    /// How far estimates near that of these two vectors usually are from the truth, at most. The errors of the
    /// components mostly cancel each other, so this is far less than the [`Bounds`].
    #[expect(clippy::cast_possible_truncation, reason = "a walk needs few digits")]
    pub(super) fn noise(self, one: &[u8], other: &[u8]) -> f32 {
        if !self.is_quantized {
            return 0.0;
        }
        let share = (4.0 / (self.dimension as f64).sqrt()).min(1.0);
        (self.estimate_with_error(one, other).1 * share).max(0.0) as f32
    }

    fn sum(self, term: Term, pair: Pair<'_>) -> f64 {
        match self.component {
            Component::Float64 => term.of_floats(pair, f64::from_le_bytes),
            Component::Float32 => term.of_floats(pair, f32::from_le_bytes),
            Component::BFloat16 => term.of_floats(pair, from_brain_float),
            Component::Float16 => term.of_floats(pair, from_half),
            Component::Int8 => term.of_integers(pair, |byte| byte.cast_signed().into()),
            Component::Uint8 => term.of_integers(pair, i16::from),
        }
    }
}

/// Normalizes a vector of 32-bit floats like [`Space::unit`], but several times faster: reranking
/// does this for each document.
#[expect(clippy::cast_possible_truncation, reason = "it is to be rounded")]
fn unit_of_floats(vector: &[u8]) -> Vec<u8> {
    let read = |bytes| f64::from(f32::from_le_bytes(bytes));
    let length =
        sum_of_floats((vector, vector), |bytes, _| read(bytes) * read(bytes)).sqrt() as f32;
    let divided = |bytes: &[u8; 4]| (f32::from_le_bytes(*bytes) / length).to_le_bytes();
    let unit: Vec<_> = vector.as_chunks().0.iter().map(divided).collect();
    unit.into_flattened()
}

/// Two vectors of the same length.
type Pair<'v> = (&'v [u8], &'v [u8]);

impl Term {
    fn of_floats<const N: usize, T>(self, pair: Pair<'_>, read: impl Fn([u8; N]) -> T) -> f64
    where
        T: Copy + From<u8> + Into<f64> + Add<Output = T> + Sub<Output = T> + Mul<Output = T>,
    {
        let square = |number: T| number * number;
        let sum = match self {
            Self::SquaredDifference => sum_of_floats(pair, |a, b| square(read(a) - read(b))),
            Self::Product => sum_of_floats(pair, |a, b| read(a) * read(b)),
        };
        sum.into()
    }

    fn of_integers(self, pair: Pair<'_>, read: impl Fn(u8) -> i16) -> f64 {
        let twice = |number| (number, number);
        match self {
            Self::SquaredDifference => sum_of_integers(pair, |a, b| twice(read(a) - read(b))),
            Self::Product => sum_of_integers(pair, |a, b| (read(a), read(b))),
        }
    }
}

/// The sum of `term` for each pair of components. The compiler vectorizes these plain loops best.
#[inline(never)]
fn sum_of_floats<const N: usize, T: Copy + From<u8> + Add<Output = T>>(
    (left, right): Pair<'_>,
    term: impl Fn([u8; N], [u8; N]) -> T,
) -> T {
    let (left, left_rest) = left.as_chunks::<N>().0.as_chunks::<LANES>();
    let (right, right_rest) = right.as_chunks::<N>().0.as_chunks::<LANES>();
    let mut sums = [T::from(0); LANES];
    for (left, right) in left.iter().zip(right) {
        for (lane, sum) in sums.iter_mut().enumerate() {
            *sum = *sum + term(left[lane], right[lane]);
        }
    }

    let mut sum = T::from(0);
    for (left, right) in left_rest.iter().zip(right_rest) {
        sum = sum + term(*left, *right);
    }
    for lane in &sums {
        sum = sum + *lane;
    }
    sum
}

/// The sum of the products of the two `factors` for each pair of components. It cannot overflow: 32,768 times 255
/// times 255 is less than 2 to the power of 31.
fn sum_of_integers((left, right): Pair<'_>, factors: impl Fn(u8, u8) -> (i16, i16)) -> f64 {
    let factors = left.iter().zip(right).map(|(a, b)| factors(*a, *b));
    let products = factors.map(|(one, other)| i32::from(one) * i32::from(other));
    products.fold(0, i32::wrapping_add).into()
}

impl Measure for Space {
    const LINES_AHEAD: usize = 8;

    fn bytes(self) -> usize {
        if self.is_quantized {
            self.dimension + TAIL_BYTES
        } else {
            self.bytes
        }
    }

    fn is_same(one: &[u8], other: &[u8]) -> bool {
        one == other
    }

    /// A vector whose distances are NaN counts as far from all vectors but its copies. So the copies link only to each
    /// other.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "a walk needs few digits")]
    fn distance(self, one: &[u8], other: &[u8]) -> f32 {
        match self.between(one, other) {
            distance if !distance.is_nan() => distance as f32,
            _ if one == other => 0.0,
            _ => f32::INFINITY,
        }
    }
}

#[cfg(test)]
mod tests;
