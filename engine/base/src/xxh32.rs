//! The hash function XXH32 with the seed 0, which is the checksum of LZ4 frames.

const PRIME_1: u32 = 0x9e37_79b1;
const PRIME_2: u32 = 0x85eb_ca77;
const PRIME_3: u32 = 0xc2b2_ae3d;
const PRIME_4: u32 = 0x27d4_eb2f;
const PRIME_5: u32 = 0x1656_67b1;
/// A stripe has one word for each lane.
const STRIPE_BYTES: usize = 16;

/// The hash of bytes that arrive in pieces.
#[derive(Debug)]
pub struct Xxh32 {
    lanes: [u32; 4],
    /// The bytes after the last whole stripe.
    tail: Vec<u8>,
    len: u64,
}

impl Default for Xxh32 {
    fn default() -> Self {
        Self {
            lanes: [
                PRIME_1.wrapping_add(PRIME_2),
                PRIME_2,
                0,
                PRIME_1.wrapping_neg(),
            ],
            tail: Vec::new(),
            len: 0,
        }
    }
}

impl Xxh32 {
    /// Adds the next piece.
    pub fn update(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.tail.extend_from_slice(bytes);

        let (stripes, _) = self.tail.as_chunks::<STRIPE_BYTES>();
        for stripe in stripes {
            for (lane, word) in self.lanes.iter_mut().zip(stripe.as_chunks().0) {
                *lane = mix(
                    *lane,
                    u32::from_le_bytes(*word).wrapping_mul(PRIME_2),
                    13,
                    PRIME_1,
                );
            }
        }
        let used = size_of_val(stripes);
        self.tail.drain(..used);
    }

    /// The hash of all pieces so far.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the length counts modulo 2^32"
    )]
    pub fn value(&self) -> u32 {
        let mut hash = if self.len < STRIPE_BYTES as u64 {
            PRIME_5
        } else {
            let lanes = self.lanes.iter().zip([1, 7, 12, 18]);
            lanes
                .map(|(lane, bits)| lane.rotate_left(bits))
                .fold(0, u32::wrapping_add)
        };
        hash = hash.wrapping_add(self.len as u32);

        let (words, bytes) = self.tail.as_chunks();
        for word in words {
            hash = mix(
                hash,
                u32::from_le_bytes(*word).wrapping_mul(PRIME_3),
                17,
                PRIME_4,
            );
        }
        for byte in bytes {
            hash = mix(hash, u32::from(*byte).wrapping_mul(PRIME_5), 11, PRIME_1);
        }

        hash = (hash ^ (hash >> 15)).wrapping_mul(PRIME_2);
        hash = (hash ^ (hash >> 13)).wrapping_mul(PRIME_3);
        hash ^ (hash >> 16)
    }
}

const fn mix(hash: u32, input: u32, rotation: u32, factor: u32) -> u32 {
    hash.wrapping_add(input)
        .rotate_left(rotation)
        .wrapping_mul(factor)
}

/// The hash of `bytes`.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    let mut hash = Xxh32::default();
    hash.update(bytes);
    hash.value()
}
