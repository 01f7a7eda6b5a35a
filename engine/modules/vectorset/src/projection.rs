//! The option REDUCE, a random projection: a matrix by which each vector is multiplied, so that it has fewer
//! components.

use dovetail_memory::{Mover, heap_bytes};

/// The most entries of a new matrix. They take 64 MB.
pub(crate) const ENTRIES_MAX: usize = 1 << 24;

/// A matrix with a row for each component of the result.
#[derive(Clone, Debug)]
pub(crate) struct Projection {
    /// The number of components of the vectors that it accepts; at least 1.
    input: usize,
    /// The rows one after the other, as little-endian floats of 32 bits. Old files have random matrices, so the
    /// entries cannot be computed when they are needed.
    matrix: Box<[u8]>,
}

impl Projection {
    /// The matrix that Redis uses: the first rows of a Hadamard matrix, scaled so that each has the length 1.
    pub(crate) fn new(input: usize, output: usize) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "Redis rounds only the result"
        )]
        let scale = (1.0 / (input as f64).sqrt()) as f32;
        let mut matrix = Vec::with_capacity(4 * input * output);
        for row in 0..output {
            for column in 0..input {
                let is_even = (row & column).count_ones().is_multiple_of(2);
                matrix.extend(if is_even { scale } else { -scale }.to_le_bytes());
            }
        }
        let matrix = matrix.into();
        Self { input, matrix }
    }

    /// The projection with the bytes of [`Self::matrix`]; `None` if their number is wrong. `output` is at least 1.
    pub(crate) fn load(input: usize, output: usize, matrix: Vec<u8>) -> Option<Self> {
        let is_valid = input > 0 && input.checked_mul(4 * output) == Some(matrix.len());
        let matrix = matrix.into();
        is_valid.then_some(Self { input, matrix })
    }

    /// The number of components of the vectors that it accepts.
    pub(crate) fn input(&self) -> usize {
        self.input
    }

    /// The entries, as they are saved.
    pub(crate) fn matrix(&self) -> &[u8] {
        &self.matrix
    }

    /// The product with a vector of [`Self::input`] components.
    pub(crate) fn apply(&self, components: &[f32]) -> Vec<f32> {
        let product = |row: &[[u8; 4]]| {
            let pairs = row.iter().zip(components);
            pairs.fold(0.0, |sum, (entry, component)| {
                sum + f32::from_le_bytes(*entry) * component
            })
        };
        let rows = self.matrix.as_chunks().0.chunks(self.input);
        rows.map(product).collect()
    }

    /// The bytes that the matrix has allocated.
    pub(crate) fn memory(&self) -> usize {
        heap_bytes(self.matrix.len())
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.matrix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_the_last_digits_of_redis() {
        assert_eq!(
            Projection::new(6, 1).matrix()[..4],
            0.408_248_3_f32.to_le_bytes()
        );
    }

    #[test]
    fn the_product_is_that_of_redis() {
        assert_eq!(
            Projection::new(4, 2).apply(&[1.0, 2.0, 3.0, 4.0]),
            [5.0, -1.0]
        );
    }
}
