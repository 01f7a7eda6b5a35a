//! The names of members: the removal of duplicates from new objects, and the index of a large object.

use super::packed::{self, Entry, Run, Shape};
use super::tree::Piece;
use dovetail_memory::Mover;
use siphasher::sip::SipHasher13;
use std::collections::BTreeSet;

/// Returns the hash of a name in a [`NameIndex`].
///
/// Each name with the same hash slows a lookup down. The key is not secret, but with SipHash it takes billions of
/// attempts to find even two such names, and finding hundreds is out of reach.
pub(super) fn index_hash(name: &[u8]) -> u64 {
    SipHasher13::new().hash(name)
}

/// Returns a fast hash of a name, for [`UniqueNames`]. Collisions are easy to make, and cost only an exact check.
#[inline]
fn fast_hash(name: &[u8]) -> u64 {
    let mix =
        |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, tail) = name.as_chunks::<8>();
    let last = tail
        .iter()
        .fold(1, |word, byte| word << 8 | u64::from(*byte));
    words.iter().fold(mix(0, last), |hash, word| {
        mix(hash, u64::from_le_bytes(*word))
    })
}

/// Removes members with the same name from objects that are being packed. It reuses one buffer for all objects.
#[derive(Debug, Default)]
pub(crate) struct UniqueNames {
    hashes: Vec<u64>,
}

impl UniqueNames {
    /// Ends the object that [`packed::open`] has begun at `start`. Of members with equal names one stays: it has the
    /// place of the first and the value of the last.
    pub(crate) fn close_object(&mut self, out: &mut Vec<u8>, start: usize) {
        let run = Run::members(packed::open_body(out, start));
        self.hashes.clear();
        self.hashes.reserve(16);
        self.hashes.extend(run.map(|entry| fast_hash(entry.name)));
        self.hashes.sort_unstable();
        if self.hashes.windows(2).any(|pair| pair[0] == pair[1]) {
            let unique = without_duplicates(run);
            let old_len = run.bytes.len();
            out.truncate(out.len() - old_len);
            out.extend_from_slice(&unique);
        }
        packed::close(out, start, Shape::Object);
    }

    /// Whether two members in the `pieces` of an object have names with the same hash.
    pub(crate) fn may_repeat_in(pieces: &[Piece]) -> bool {
        let mut postings = Vec::new();
        for piece in pieces {
            piece.postings(&mut postings);
        }
        postings.sort_unstable();
        postings.array_windows().any(|[one, next]| one.0 == next.0)
    }
}

#[cold]
fn without_duplicates(run: Run<'_>) -> Vec<u8> {
    let mut positions = std::collections::BTreeMap::new();
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for entry in run {
        let position = *positions.entry(entry.name).or_insert(entries.len());
        match entries.get_mut(position) {
            Some(earlier) => *earlier = entry,
            None => entries.push(entry),
        }
    }
    let mut unique = Vec::with_capacity(run.bytes.len());
    for entry in entries {
        unique.extend_from_slice(entry.name);
        unique.extend_from_slice(entry.value);
    }
    unique
}

/// The hash of a name, and the label of the piece that has the member.
pub(super) type Posting = (u64, u64);

/// Finds the piece of a large object that has a name. It is a B-tree because a hash table would pause to grow.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NameIndex(BTreeSet<Posting>);

impl NameIndex {
    /// The estimated bytes of memory for one name, with nodes that are two thirds full.
    const BYTES_PER_NAME: usize = 26;

    pub(super) fn new(postings: Vec<Posting>) -> Self {
        Self(postings.into_iter().collect())
    }

    /// Returns the labels of the pieces that may have `name`.
    pub(super) fn labels(&self, name: &[u8]) -> impl Iterator<Item = u64> {
        let hash = index_hash(name);
        let postings = self.0.range((hash, 0)..=(hash, u64::MAX));
        postings.map(|(_, label)| *label)
    }

    /// Replaces the postings `old` of one piece by `new`, those of the pieces that it has become.
    pub(super) fn update(&mut self, old: &[Posting], new: &[Posting]) {
        for gone in old.iter().filter(|posting| !new.contains(posting)) {
            self.0.remove(gone);
        }
        for added in new.iter().filter(|posting| !old.contains(posting)) {
            self.0.insert(*added);
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.0.len() * Self::BYTES_PER_NAME
    }

    /// Removes about as many names as one node has. Returns false if there were none.
    pub(super) fn free_some(&mut self) -> bool {
        (0..8).filter_map(|_| self.0.pop_last()).count() > 0
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.set(&mut self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_made_to_collide_have_different_hashes_in_an_index() {
        // The second word of each name cancels what the first has done to the fast hash.
        let name = |first: u64| {
            let second = fast_hash(&first.to_le_bytes()).rotate_left(29);
            [first.to_le_bytes(), second.to_le_bytes()].concat()
        };
        assert!((0..100).all(|first| fast_hash(&name(first)) == 0));
        let postings = (0..100).map(|label| (index_hash(&name(label)), label));
        let index = NameIndex::new(postings.collect());
        assert_eq!(index.labels(&name(7)).collect::<Vec<_>>(), [7]);
    }
}
