//! Counting bits (popcount).

vectorized! {
    /// How many bits of `bytes` are set.
    pub fn count_ones(bytes: &[u8]) -> usize {
        let (words, rest) = bytes.as_chunks::<8>();
        let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones() as usize);
        let rest = rest.iter().map(|byte| byte.count_ones() as usize);
        words.sum::<usize>() + rest.sum::<usize>()
    }
}
