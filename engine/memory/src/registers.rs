//! Arrays of HyperLogLog registers: small numbers that take one byte each, or six bits when they are packed.
//!
//! Each function has a portable version and an AVX2 version, which takes half the time or less. For most functions,
//! the compiler generates both from the same code.

/// The number of registers in a group: eight bytes unpacked, or six bytes packed.
const GROUP: usize = 8;
const PACKED_GROUP: usize = 6;
/// The number of groups that one loop iteration converts.
const GROUPS: usize = 8;
/// The number of registers that are counted in one block. Their count must fit into a byte.
const COUNTED: usize = 192;

/// Sets each register to the maximum of its value and its value in `packed`. The number of registers must be a
/// multiple of 64.
pub fn raise(registers: &mut [u8], packed: &[u8]) {
    debug_assert_eq!(
        registers.len() * 6,
        packed.len() * 8,
        "a value for each register"
    );
    debug_assert_eq!(registers.len() % 64, 0, "all registers are raised");
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        // SAFETY: the CPU has the instructions.
        unsafe { avx2::raise(registers, packed) };
        return;
    }
    raise_in_words(registers, packed);
}

/// The portable version of [`raise`].
fn raise_in_words(registers: &mut [u8], packed: &[u8]) {
    let (targets, _) = registers.as_chunks_mut::<{ GROUP * GROUPS }>();
    let (blocks, _) = packed.as_chunks::<{ PACKED_GROUP * GROUPS }>();
    for (target, block) in targets.iter_mut().zip(blocks) {
        let (targets, _) = target.as_chunks_mut::<GROUP>();
        for (target, group) in targets.iter_mut().zip(load(block)) {
            // Unpack by halving: into groups of four registers, then two, then single ones.
            let fours = group & 0x0000_0000_00ff_ffff | group << 8 & 0x00ff_ffff_0000_0000;
            let pairs = fours & 0x0000_0fff_0000_0fff | fours << 4 & 0x0fff_0000_0fff_0000;
            let values = pairs & 0x003f_003f_003f_003f | pairs << 2 & 0x3f00_3f00_3f00_3f00;
            for (register, value) in target.iter_mut().zip(values.to_le_bytes()) {
                *register = value.max(*register);
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        _mm256_and_si256, _mm256_loadu_si256, _mm256_loadu2_m128i, _mm256_max_epu8,
        _mm256_or_si256, _mm256_set1_epi32, _mm256_setr_epi8, _mm256_shuffle_epi8,
        _mm256_slli_epi32, _mm256_storeu_si256,
    };

    /// [`super::raise`], 32 registers at a time. Written by hand, because the compiler does not choose the byte
    /// shuffle instruction itself.
    #[target_feature(enable = "avx2")]
    pub(super) fn raise(registers: &mut [u8], packed: &[u8]) {
        // Puts three packed bytes (four registers) into each word of 32 bits. The second half begins at byte 8.
        let distribute = _mm256_setr_epi8(
            0, 1, 2, -1, 3, 4, 5, -1, 6, 7, 8, -1, 9, 10, 11, -1, //
            4, 5, 6, -1, 7, 8, 9, -1, 10, 11, 12, -1, 13, 14, 15, -1,
        );

        let (targets, _) = registers.as_chunks_mut::<32>();
        let (blocks, _) = packed.as_chunks::<24>();
        for (target, block) in targets.iter_mut().zip(blocks) {
            let first = block.as_ptr();
            let second = block[8..].as_ptr();
            // SAFETY: the block has 24 bytes: 16 from the first one on, and 16 from byte 8 on.
            let bytes = unsafe { _mm256_loadu2_m128i(second.cast(), first.cast()) };

            let words = _mm256_shuffle_epi8(bytes, distribute);
            let register = |shifted, mask| _mm256_and_si256(shifted, _mm256_set1_epi32(mask));
            let values = _mm256_or_si256(
                _mm256_or_si256(
                    register(words, 0x3f),
                    register(_mm256_slli_epi32::<2>(words), 0x3f00),
                ),
                _mm256_or_si256(
                    register(_mm256_slli_epi32::<4>(words), 0x003f_0000),
                    register(_mm256_slli_epi32::<6>(words), 0x3f00_0000),
                ),
            );

            let target = target.as_mut_ptr().cast();
            // SAFETY: the target has 32 bytes.
            let raised = _mm256_max_epu8(values, unsafe { _mm256_loadu_si256(target) });
            // SAFETY: as above.
            unsafe { _mm256_storeu_si256(target, raised) };
        }
    }
}

vectorized! {
    /// How many registers have this value.
    pub fn count(registers: &[u8], value: u8) -> usize {
        let count = |registers: &[u8]| {
            // Sum in single bytes, so that one SIMD vector holds many sums.
            let equal = registers.iter().map(|register| u8::from(*register == value));
            usize::from(equal.fold(0_u8, u8::wrapping_add))
        };
        let (blocks, rest) = registers.as_chunks::<COUNTED>();
        blocks.iter().map(|block| count(block)).sum::<usize>() + count(rest)
    }
}

vectorized! {
    /// Writes the registers, which must be below 64, into `packed`. Their number must be a multiple of 64.
    pub fn pack(registers: &[u8], packed: &mut [u8]) {
        debug_assert_eq!(registers.len() * 6, packed.len() * 8, "a value for each register");
        let (blocks, rest) = registers.as_chunks::<{ GROUP * GROUPS }>();
        let (targets, _) = packed.as_chunks_mut::<{ PACKED_GROUP * GROUPS }>();
        debug_assert!(rest.is_empty(), "all registers are packed");
        for (index, target) in targets.iter_mut().enumerate() {
            let (block, _) = blocks[index].as_chunks();
            let mut groups = [0; GROUPS];
            for (index, group) in groups.iter_mut().enumerate() {
                let bits = u64::from_le_bytes(block[index]);
                // Pack by joining neighbours: first pairs of registers, then groups of four, then all eight.
                let pairs = bits & 0x003f_003f_003f_003f | bits >> 2 & 0x0fc0_0fc0_0fc0_0fc0;
                let fours = pairs & 0x0000_0fff_0000_0fff | pairs >> 4 & 0x00ff_f000_00ff_f000;
                *group = fours & 0x00ff_ffff | fours >> 8 & 0xffff_ff00_0000;
            }
            store(target, groups);
        }
    }
}

/// Loads each packed group into a word. All but the last word get two extra bytes, because loading eight bytes is
/// faster than loading six.
#[inline(always)]
fn load(block: &[u8; PACKED_GROUP * GROUPS]) -> [u64; GROUPS] {
    let mut groups = [0; GROUPS];
    for (index, group) in groups[..GROUPS - 1].iter_mut().enumerate() {
        let bytes = block[PACKED_GROUP * index..].first_chunk().copied();
        *group = u64::from_le_bytes(bytes.unwrap_or_default());
    }
    let last = block[PACKED_GROUP * GROUPS - 8..].first_chunk().copied();
    groups[GROUPS - 1] = u64::from_le_bytes(last.unwrap_or_default()) >> 16;
    groups
}

/// Writes eight packed groups of 48 bits each to `block`, as six 64-bit words.
#[inline(always)]
fn store(block: &mut [u8; PACKED_GROUP * GROUPS], [a, b, c, d, e, f, g, h]: [u64; GROUPS]) {
    let words = [
        a | b << 48,
        b >> 16 | c << 32,
        c >> 32 | d << 16,
        e | f << 48,
        f >> 16 | g << 32,
        g >> 32 | h << 16,
    ];
    let (targets, _) = block.as_chunks_mut();
    for (index, target) in targets.iter_mut().enumerate() {
        *target = words[index].to_le_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Vec<u8> {
        (0..1024_u32).map(|at| (at * at / 7 % 64) as u8).collect()
    }

    #[test]
    fn registers_have_the_values_that_were_packed() {
        let values = values();
        let mut packed = vec![0; 768];
        pack(&values, &mut packed);
        assert_eq!(
            packed[..3],
            [
                values[0] | values[1] << 6,
                values[1] >> 2 | values[2] << 4,
                values[2] >> 4 | values[3] << 2
            ]
        );
        for raise in [raise, raise_in_words] {
            let mut registers = vec![0; 1024];
            raise(&mut registers, &packed);
            assert_eq!(registers, values);
            registers.fill(20);
            raise(&mut registers, &packed);
            let raised: Vec<u8> = values.iter().map(|value| *value.max(&20)).collect();
            assert_eq!(registers, raised);
        }
    }

    #[test]
    fn all_registers_are_counted() {
        let values = values();
        let counts: Vec<usize> = (0..64).map(|value| count(&values, value)).collect();
        assert_eq!(counts.iter().sum::<usize>(), values.len());
        assert_eq!(count(&[3; 1000], 3), 1000);
        assert_eq!(count(&[3; 1000], 4), 0);
    }
}
