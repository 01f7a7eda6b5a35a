//! Counts the records whose bodies are compressed, by the dictionary that they need.
//!
//! The owner compresses a body, puts a [`CompressedHead`] before it, and stores it with [`COMPRESSED_TAG`]. While such a
//! record is cold, the note of its stub is the number of the dictionary. The counts tell the owner when no record needs a
//! dictionary any longer. Each store has its own counts, so it can be dropped without a visit to its records.
//! Invariant: a compressed body is only replaced as a whole, never edited in place.

use crate::inner_expire_times::COUNTED_TAG;
use crate::record::Record;
use std::ops::AddAssign;

/// The tag of records with a compressed body. It is the lowest tag that the store looks at, so records with lower tags pay
/// one comparison for all counts.
pub const COMPRESSED_TAG: u8 = COUNTED_TAG - 2;

/// The first four bytes of a compressed body: the dictionary, and the length in three bytes, little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompressedHead {
    /// The owner's number for the dictionary.
    pub dictionary: u8,
    /// The length of the body before compression, below 2^24.
    pub plain_len: usize,
}

impl CompressedHead {
    /// The head as it is stored.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 4] {
        debug_assert!(self.plain_len < 1 << 24, "the length fits its field");
        let [low, middle, high, ..] = self.plain_len.to_le_bytes();
        [self.dictionary, low, middle, high]
    }

    /// Splits a compressed body into its head and the rest.
    ///
    /// # Panics
    /// If `body` is shorter than a head.
    #[must_use]
    #[inline]
    pub fn split(body: &[u8]) -> (Self, &[u8]) {
        let (&[dictionary, low, middle, high], rest) = body
            .split_first_chunk()
            .expect("a compressed body has a head");
        let plain_len = u32::from_le_bytes([low, middle, high, 0]) as usize;
        let head = Self {
            dictionary,
            plain_len,
        };
        (head, rest)
    }
}

/// How many records are compressed, and how much that saves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressedCounts {
    /// Records whose compressed body is in memory.
    pub hot: usize,
    /// Records whose compressed body is somewhere else.
    pub cold: usize,
    /// The bytes of the bodies in memory.
    pub stored_bytes: usize,
    /// The bytes that these bodies had before compression.
    pub plain_bytes: usize,
}

impl AddAssign for CompressedCounts {
    fn add_assign(&mut self, other: Self) {
        self.hot += other.hot;
        self.cold += other.cold;
        self.stored_bytes += other.stored_bytes;
        self.plain_bytes += other.plain_bytes;
    }
}

/// The counts of one store, indexed by the number of the dictionary.
#[derive(Debug, Default)]
pub(crate) struct Compressed(Vec<CompressedCounts>);

impl Compressed {
    pub(crate) fn of(&self, dictionary: u8) -> CompressedCounts {
        let counts = self.0.get(usize::from(dictionary));
        counts.copied().unwrap_or_default()
    }

    /// Counts `record` if it is compressed.
    pub(crate) fn count(&mut self, record: Record<'_>) {
        if let Some((dictionary, counts)) = share_of(record) {
            *self.counts_mut(dictionary) += counts;
        }
    }

    /// Counts a compressed body that is about to be written into a record.
    pub(crate) fn count_body(&mut self, body: &[u8]) {
        let (dictionary, counts) = share_of_body(body);
        *self.counts_mut(dictionary) += counts;
    }

    /// Stops counting `record` if it is compressed. Call it before the record loses its body or its stub.
    pub(crate) fn uncount(&mut self, record: Record<'_>) {
        if let Some((dictionary, share)) = share_of(record) {
            let counts = self.counts_mut(dictionary);
            counts.hot -= share.hot;
            counts.cold -= share.cold;
            counts.stored_bytes -= share.stored_bytes;
            counts.plain_bytes -= share.plain_bytes;
        }
    }

    /// Asserts that the counts equal those that the caller has `found` in the records.
    pub(crate) fn check(&self, found: &Self) {
        for dictionary in (0..=u8::MAX).take(self.0.len().max(found.0.len())) {
            assert_eq!(
                self.of(dictionary),
                found.of(dictionary),
                "the records with dictionary {dictionary}"
            );
        }
    }

    fn counts_mut(&mut self, dictionary: u8) -> &mut CompressedCounts {
        let index = usize::from(dictionary);
        if index >= self.0.len() {
            self.0.resize(index + 1, CompressedCounts::default());
        }
        &mut self.0[index]
    }
}

/// The dictionary of `record`, and what the record adds to its counts. `None` if it is not compressed.
fn share_of(record: Record<'_>) -> Option<(u8, CompressedCounts)> {
    if record.tag() != COMPRESSED_TAG {
        return None;
    }
    let Some(stub) = record.stub() else {
        return record.bytes().map(share_of_body);
    };
    let counts = CompressedCounts {
        cold: 1,
        ..CompressedCounts::default()
    };
    Some((stub.note, counts))
}

fn share_of_body(body: &[u8]) -> (u8, CompressedCounts) {
    let (head, _) = CompressedHead::split(body);
    let counts = CompressedCounts {
        hot: 1,
        cold: 0,
        stored_bytes: body.len(),
        plain_bytes: head.plain_len,
    };
    (head.dictionary, counts)
}
