//! Scalar quantization (SQ8): a vector with a signed byte for each component, and a bound of its error.
//!
//! Shape: the bytes, and then four numbers of 32 bits: the scale by which the bytes are multiplied, the sum of their
//! squares, the length, and the error. Each vector has its own scale, so nothing is trained.
//! Invariant: the Euclidean distance from the original is less than the error. So the triangle and Cauchy-Schwarz
//! inequalities give bounds for each true distance.

use dovetail_memory::dot_product;

/// The bytes behind the components.
pub(super) const TAIL_BYTES: usize = 16;
/// The byte of the largest component.
const BYTE_MAX: f32 = 127.0;
/// The squares of longer vectors overflow in 32 bits, and those of shorter ones underflow.
const LENGTH_MAX: f64 = 1e18;
const LENGTH_MIN: f64 = 1e-18;

/// A quantized vector.
#[derive(Clone, Copy)]
pub(super) struct Quantized<'b> {
    bytes: &'b [u8],
    tail: &'b [u8; TAIL_BYTES],
}

/// The quantized form of a vector. If a component is NaN, so is each product with it.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the numbers are to be rounded"
)]
pub(super) fn quantize(numbers: &[f32]) -> Vec<u8> {
    // The bits of positive floats sort like them, and NaN comes last.
    let largest = numbers.iter().map(|number| number.abs().to_bits()).max();
    let largest = f32::from_bits(largest.unwrap_or(0));
    let scale = if largest.is_infinite() {
        0.0
    } else {
        largest / BYTE_MAX
    };
    let factor = if scale.is_normal() {
        scale.recip()
    } else {
        0.0
    };

    let mut bytes = Vec::with_capacity(numbers.len() + TAIL_BYTES);
    let rounded = |number: &f32| (number * factor + 0.5_f32.copysign(*number)) as i8;
    bytes.extend(numbers.iter().map(|number| rounded(number).cast_unsigned()));

    // The tail behind the components has the scale, the sum of the squared bytes, and upper bounds
    // of the vector's length and of its distance from the original.
    let squares = dot_product::of_bytes(&bytes, &bytes).cast_unsigned();
    let restored = |byte: &u8| f64::from(scale) * f64::from(byte.cast_signed());
    let errors = numbers.iter().zip(&bytes);
    let errors = errors.map(|(number, byte)| f64::from(*number) - restored(byte));
    let error = errors.map(|error| error * error).sum::<f64>().sqrt();
    let length = f64::from(scale) * f64::from(squares).sqrt() + error;

    // The true distance is summed in floats, too. The error covers their rounding, and its own.
    let rounding = (numbers.len() / 16 + 40) as f64 * f64::from(f32::EPSILON);
    let (length, error) = match length {
        ..=LENGTH_MAX => (
            length + LENGTH_MIN,
            (error + length * rounding + LENGTH_MIN) as f32,
        ),
        _ => (f64::INFINITY, f32::INFINITY),
    };

    let tail = [
        scale.to_bits(),
        squares,
        (length as f32).to_bits(),
        error.to_bits(),
    ];
    bytes.extend(tail.map(u32::to_le_bytes).as_flattened());
    bytes
}

impl<'b> Quantized<'b> {
    /// Reads what [`quantize`] has returned.
    #[inline]
    pub(super) fn of(stored: &'b [u8]) -> Self {
        let (bytes, tail) = stored.split_last_chunk().expect("it has a tail");
        Self { bytes, tail }
    }

    #[inline]
    fn word(self, position: usize) -> u32 {
        u32::from_le_bytes(self.tail.as_chunks().0[position])
    }

    #[inline]
    fn scale(self) -> f64 {
        f32::from_bits(self.word(0)).into()
    }

    /// At least the length of the original, and that of the quantized vector.
    #[inline]
    fn length(self) -> f64 {
        f32::from_bits(self.word(2)).into()
    }

    /// Infinite if nothing is known about the vector.
    #[inline]
    fn error(self) -> f64 {
        f32::from_bits(self.word(3)).into()
    }

    #[inline]
    pub(super) fn product(self, other: Self) -> f64 {
        self.scale() * other.scale() * f64::from(dot_product::of_bytes(self.bytes, other.bytes))
    }

    #[inline]
    pub(super) fn squared_length(self) -> f64 {
        self.scale() * self.scale() * f64::from(self.word(1))
    }

    /// How far [`Self::product`] can be from that of the originals.
    #[inline]
    pub(super) fn product_error(self, other: Self) -> f64 {
        self.length() * other.error() + other.length() * self.error()
    }

    /// How far `estimate`, their squared Euclidean distance, can be from that of the originals.
    #[inline]
    pub(super) fn difference_error(self, other: Self, estimate: f64) -> f64 {
        let error = self.error() + other.error();
        error * (2.0 * estimate.sqrt() + error)
    }
}
