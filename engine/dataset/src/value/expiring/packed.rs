//! The expire times of a small hash or set, stored after the listpack in its record.
//!
//! Format: `[listpack] [a word for each expire_time, 8 B] [seed, 0 or 8 B] [the number of words minus 1, 2 B]`. The upper
//! 48 bits of a word are the expire time in unix milliseconds, the lower 16 bits the index of the element. All numbers
//! are little-endian, and the words are in the order of the elements.
//!
//! The highest bit of the number says that there is a seed. The collection is then a *packed table*: one that has
//! outgrown the limits of a listpack, but is so small that a hash table and a tree would multiply its memory. Clients see
//! the encoding `hashtable`. When it loses its last TTL, it becomes a hash table with this seed, unless it is a hash with
//! few fields (`hash::compact`).
//! Invariant: there is at least one word, and no two words refer to the same element.

use super::EXPIRE_TIME_MAX;
use dovetail_memory::listpack::Listpack;

/// The size of one stored expire time, including the index of its element.
const WORD_BYTES: usize = 8;
/// The size of the count of expire times at the end of the record.
const COUNT_BYTES: usize = 2;
const INDEX_BITS: u32 = 16;
/// The bit of the count that marks a packed table.
const HAS_SEED: u16 = 1 << 15;

/// A listpack with more elements than this is converted to a hash table when an element gets a TTL.
pub(super) const ELEMENTS_MAX: usize = HAS_SEED as usize;

const _: () = assert!(
    EXPIRE_TIME_MAX < 1 << (u64::BITS - INDEX_BITS),
    "a word has no room for the latest deadline"
);

/// The body of a record, split into its listpack and the expire times of its elements.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packed<'a> {
    pub(super) pack: Listpack<'a>,
    words: &'a [[u8; WORD_BYTES]],
    /// The seed of the hasher, if this is a packed table.
    pub(super) table_seed: Option<u64>,
}

impl<'a> Packed<'a> {
    /// Reads the body of a record.
    ///
    /// # Panics
    /// When `bytes` is too short for the number of expire times that it declares.
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let (mut rest, count) = bytes.split_at(bytes.len() - COUNT_BYTES);
        let count = u16::from_le_bytes([count[0], count[1]]);

        let mut table_seed = None;
        if count & HAS_SEED != 0
            && let Some((front, seed)) = rest.split_last_chunk()
        {
            table_seed = Some(u64::from_le_bytes(*seed));
            rest = front;
        }

        let count = usize::from(count & !HAS_SEED) + 1;
        let (pack, words) = rest.split_at(rest.len() - count * WORD_BYTES);
        let (words, _) = words.as_chunks();
        Self {
            pack: Listpack::new(pack),
            words,
            table_seed,
        }
    }

    /// The index and the expire time of each element that has a TTL.
    pub(super) fn expire_times(self) -> impl Iterator<Item = (usize, u64)> + Clone + use<'a> {
        self.words.iter().map(|word| read_word(*word))
    }

    pub(super) fn earliest(self) -> Option<u64> {
        self.expire_times().map(|(_, at)| at).min()
    }

    pub(super) fn expire_time(self, index: usize) -> Option<u64> {
        let position = self
            .words
            .binary_search_by_key(&index, |word| read_word(*word).0);
        Some(read_word(self.words[position.ok()?]).1)
    }
}

/// The index of an element, and its expire time.
#[inline]
fn read_word(word: [u8; WORD_BYTES]) -> (usize, u64) {
    let word = u64::from_le_bytes(word);
    let index = usize::try_from(word & ((1 << INDEX_BITS) - 1));
    (index.unwrap_or(0), word >> INDEX_BITS)
}

/// The listpack in the body of a record with TTLs.
pub(in crate::value) fn packed(bytes: &[u8]) -> &[u8] {
    Packed::new(bytes).pack.as_bytes()
}

/// Appends the trailer to the listpack in `out`: a word for each (element index, expire time) of
/// `expire_times`, the hasher's seed if there is one, and the number of words minus 1. Only a
/// collection that clients see as `hashtable` has a `table_seed`.
pub(super) fn push_expire_times(
    out: &mut Vec<u8>,
    expire_times: &[(usize, u64)],
    table_seed: Option<u64>,
) {
    debug_assert!(
        !expire_times.is_empty(),
        "a record without deadlines has another tag"
    );
    debug_assert!(
        expire_times.is_sorted_by(|left, right| left.0 < right.0),
        "the words are in the order of the elements"
    );
    for &(index, at) in expire_times {
        debug_assert!(
            index < ELEMENTS_MAX && at <= EXPIRE_TIME_MAX,
            "a word is too small"
        );
        let word = at << INDEX_BITS | index as u64;
        out.extend_from_slice(&word.to_le_bytes());
    }

    let count = u16::try_from(expire_times.len() - 1);
    let mut count = count.expect("a small collection has at most 32,768 elements");
    if let Some(seed) = table_seed {
        out.extend_from_slice(&seed.to_le_bytes());
        count |= HAS_SEED;
    }
    out.extend_from_slice(&count.to_le_bytes());
}

/// Asserts that the stored expire times refer to elements of the listpack, in order. `width`: the number of listpack
/// items for each element (2 for a hash, 1 for a set).
pub(super) fn check_packed(bytes: &[u8], width: usize) {
    let packed = Packed::new(bytes);
    let elements = packed.pack.len() / width;
    let indexes: Vec<usize> = packed.expire_times().map(|(index, _)| index).collect();
    assert!(
        indexes.is_sorted_by(|left, right| left < right)
            && indexes.last().is_some_and(|last| *last < elements),
        "the deadlines of {elements} elements belong to {indexes:?}"
    );
}
