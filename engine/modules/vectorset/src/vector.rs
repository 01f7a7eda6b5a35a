//! The stored, perhaps quantized form of a vector, and the cosine distance between two of them.
//!
//! Shape: a vector is divided by its length, and then quantized. Its bytes are the components, then the *range* (the
//! largest absolute component), then the length that it had. Floats are little-endian and have 32 bits.
//! Invariant: sums are taken in a fixed order, so every machine finds the same distances and builds the same graph.

use dovetail_indexes::vectors::hnsw::Measure;

/// The bytes after the components: the range and the length.
const TAIL_BYTES: usize = 8;
/// The number of partial sums. They are independent, so the compiler computes them with vector instructions.
const LANES: usize = 16;
/// The stored value of a component that is as large as the range, with [`Quantization::Q8`].
const Q8_MAX: f32 = 127.0;

/// How exactly the components are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quantization {
    /// A float for each.
    None,
    /// A signed byte for each, relative to the range.
    Q8,
    /// A bit for each, which is set if it is positive. The bits fill whole words of 64, the lowest first.
    Binary,
}

/// The dimension and quantization that all vectors of a set share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VectorFormat {
    /// The number of components: from 1 to 65,536.
    pub(crate) dimension: usize,
    pub(crate) quantization: Quantization,
}

/// A vector in its stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Vector<'b>(pub(crate) &'b [u8]);

impl<'b> Vector<'b> {
    /// The quantized components.
    #[inline]
    pub(crate) fn stored(self) -> &'b [u8] {
        &self.0[..self.0.len() - TAIL_BYTES]
    }

    /// The largest absolute component after the division by the length. Only [`Quantization::Q8`] uses it.
    #[inline]
    pub(crate) fn range(self) -> f32 {
        float(&self.0[self.0.len() - TAIL_BYTES..])
    }

    /// The length of the original vector; 1 if that was 0.
    pub(crate) fn length(self) -> f32 {
        float(&self.0[self.0.len() - TAIL_BYTES / 2..])
    }
}

#[inline]
fn float(bytes: &[u8]) -> f32 {
    f32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

impl VectorFormat {
    /// The length of [`Vector::stored`].
    pub(crate) fn stored_bytes(self) -> usize {
        match self.quantization {
            Quantization::None => 4 * self.dimension,
            Quantization::Q8 => self.dimension,
            Quantization::Binary => 8 * self.dimension.div_ceil(64),
        }
    }

    /// The bytes of the [`Vector`] with these `components`, whose number is the dimension.
    pub(crate) fn encode(self, components: &[f32]) -> Vec<u8> {
        debug_assert_eq!(components.len(), self.dimension);
        let length = length_of(components);
        let length = if length == 0.0 { 1.0 } else { length };
        let unit = components.iter().map(|component| component / length);

        let mut stored = Vec::with_capacity(self.bytes());
        let mut range = 0.0;
        match self.quantization {
            Quantization::None => stored.extend(unit.flat_map(f32::to_le_bytes)),
            Quantization::Q8 => {
                range = unit.clone().map(f32::abs).fold(0.0, f32::max);
                let scale = if range == 0.0 { 0.0 } else { Q8_MAX / range };
                #[expect(clippy::cast_possible_truncation, reason = "it is within the range")]
                stored.extend(
                    unit.map(|component| ((component * scale).round() as i8).cast_unsigned()),
                );
            }
            Quantization::Binary => {
                stored.resize(self.stored_bytes(), 0);
                for (index, component) in unit.enumerate() {
                    stored[index / 8] |= u8::from(component > 0.0) << (index % 8);
                }
            }
        }

        Self::assemble(stored, range, length)
    }

    /// The bytes of the [`Vector`] that has these parts.
    pub(crate) fn assemble(mut stored: Vec<u8>, range: f32, length: f32) -> Vec<u8> {
        stored.extend([range, length].into_iter().flat_map(f32::to_le_bytes));
        stored
    }

    /// The components of `vector`, as far as they are known. Those of a binary vector are 1 or -1.
    pub(crate) fn decode(self, vector: Vector<'_>) -> Vec<f32> {
        let stored = vector.stored();
        let range = vector.range();
        let length = vector.length();
        let component = |index: usize| match self.quantization {
            Quantization::None => float(&stored[4 * index..]) * length,
            Quantization::Q8 => f32::from(stored[index].cast_signed()) * range / Q8_MAX * length,
            Quantization::Binary => f32::from(stored[index / 8] >> (index % 8) & 1) * 2.0 - 1.0,
        };
        (0..self.dimension).map(component).collect()
    }
}

impl Measure for VectorFormat {
    const LINES_AHEAD: usize = 4;

    fn bytes(self) -> usize {
        self.stored_bytes() + TAIL_BYTES
    }

    fn is_same(one: &[u8], other: &[u8]) -> bool {
        Vector(one).stored() == Vector(other).stored()
    }

    /// One minus the cosine of the angle between two vectors: from 0 to 2.
    #[inline]
    fn distance(self, one: &[u8], other: &[u8]) -> f32 {
        let one = Vector(one);
        let other = Vector(other);
        let left = one.stored();
        let right = other.stored();

        let distance = match self.quantization {
            Quantization::None => 1.0 - product_of_floats(left, right),
            Quantization::Q8 => {
                let scale = (one.range() / Q8_MAX) * (other.range() / Q8_MAX);
                1.0 - product_of_bytes(left, right) as f32 * scale
            }
            Quantization::Binary => {
                2.0 * differing_bits(left, right) as f32 / self.dimension as f32
            }
        };

        // Rounding can leave the range. NaN counts as the largest distance.
        match distance {
            ..=0.0 => 0.0,
            ..2.0 => distance,
            _ => 2.0,
        }
    }
}

/// The squares are added in groups of four. That gives the last digits that Redis gives.
fn length_of(components: &[f32]) -> f32 {
    let (groups, rest) = components.as_chunks::<4>();
    let groups = groups
        .iter()
        .map(|group| group.iter().map(|component| component * component).sum());
    let squares: f32 = groups
        .chain(rest.iter().map(|component| component * component))
        .sum();
    squares.sqrt()
}

fn product_of_floats(left: &[u8], right: &[u8]) -> f32 {
    let (left, left_rest) = left.as_chunks::<{ 4 * LANES }>();
    let (right, right_rest) = right.as_chunks::<{ 4 * LANES }>();
    let mut sums = [0.0; LANES];
    for (left, right) in left.iter().zip(right) {
        for (lane, sum) in sums.iter_mut().enumerate() {
            *sum += float(&left[4 * lane..]) * float(&right[4 * lane..]);
        }
    }
    let rest = std::iter::zip(left_rest.as_chunks::<4>().0, right_rest.as_chunks::<4>().0);
    let rest: f32 = rest.map(|(left, right)| float(left) * float(right)).sum();
    sums.iter().sum::<f32>() + rest
}

/// The sum cannot overflow: 65,536 times 128 times 128 is 2 to the power of 30. The compiler vectorizes this plain form
/// best.
fn product_of_bytes(left: &[u8], right: &[u8]) -> i32 {
    let pairs = left.iter().zip(right);
    let products =
        pairs.map(|(left, right)| i32::from(left.cast_signed()) * i32::from(right.cast_signed()));
    products.fold(0, i32::wrapping_add)
}

fn differing_bits(left: &[u8], right: &[u8]) -> u32 {
    let words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    let differing =
        words.map(|(left, right)| u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right));
    differing.map(u64::count_ones).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_those_of_the_angles_in_each_quantization() {
        for quantization in [Quantization::None, Quantization::Q8, Quantization::Binary] {
            let format = VectorFormat {
                dimension: 70,
                quantization,
            };
            let signs =
                |turned: usize| (0..70).map(move |index| if index < turned { -3.0 } else { 3.0 });
            let [same, across, opposite] =
                [0, 35, 70].map(|count| format.encode(&signs(count).collect::<Vec<_>>()));
            for (other, expected) in [(&same, 0.0), (&across, 1.0), (&opposite, 2.0)] {
                let distance = format.distance(&same, other);
                assert!(
                    (distance - expected).abs() < 1e-5,
                    "{quantization:?}: {distance}"
                );
            }
            let scale = if quantization == Quantization::Binary {
                3.0
            } else {
                1.0
            };
            let mut decoded = format.decode(Vector(&across)).into_iter().zip(signs(35));
            assert!(decoded.all(|(got, given)| (got * scale - given).abs() < 1e-4));
        }
    }
}
