//! An ordered list in short leaves, so that a change moves little and a range is read from a few arrays.
//!
//! The owner decides the order: it finds a [`Position`] with [`Sorted::seek`], and inserts or removes there.

use dovetail_seam::index::{Progress, Steps};

/// The most entries of a leaf.
const LEAF: usize = 512;
/// The room of a leaf grows by this many entries.
const GROWTH: usize = 64;

/// A key, and the number of a document or a term that has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub(crate) struct Entry {
    pub(crate) key: u64,
    pub(crate) id: u32,
}

/// The position of an entry, or the end of the list. It is valid until the list changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    leaf: usize,
    at: usize,
}

/// At least one entry.
#[derive(Debug)]
struct Leaf {
    /// A copy of the last entry, so that a search reads only the entries of one leaf.
    last: Entry,
    entries: Vec<Entry>,
}

#[derive(Debug, Default)]
pub(crate) struct Sorted {
    leaves: Vec<Leaf>,
    len: usize,
}

impl Sorted {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// About how much memory it takes.
    pub(crate) const fn bytes(&self) -> usize {
        (self.len + self.leaves.len() * GROWTH) * size_of::<Entry>()
    }

    /// The position of the first entry for which `is_before` is false.
    #[inline]
    pub(crate) fn seek(&self, is_before: impl Fn(Entry) -> bool) -> Position {
        let leaf = self.leaves.partition_point(|leaf| is_before(leaf.last));
        let entries = self.run(Position { leaf, at: 0 });
        let at = entries.partition_point(|&entry| is_before(entry));
        Position { leaf, at }
    }

    /// The entries from `from` to the end of its leaf. Only the end of the list has none.
    #[inline]
    pub(crate) fn run(&self, from: Position) -> &[Entry] {
        let leaf = self.leaves.get(from.leaf);
        leaf.map_or(&[], |leaf| &leaf.entries[from.at..])
    }

    /// All entries from `from` on.
    pub(crate) fn iter_from(&self, from: Position) -> impl DoubleEndedIterator<Item = &Entry> {
        let later = self.leaves.iter().skip(from.leaf + 1);
        let later = later.flat_map(|leaf| &leaf.entries);
        self.run(from).iter().chain(later)
    }

    /// About how many entries lie between two positions. It is exact for those in the same leaf, or in neighbours.
    pub(crate) fn between(&self, from: Position, to: Position) -> usize {
        if to <= from {
            return 0;
        }
        if to.leaf == from.leaf {
            return to.at - from.at;
        }
        let whole = (to.leaf - from.leaf - 1) * self.len / self.leaves.len();
        (self.run(from).len() + whole + to.at).min(self.len)
    }

    /// Inserts `entry` before the one at `position`.
    pub(crate) fn insert(&mut self, position: Position, entry: Entry) {
        let Position { mut leaf, mut at } = position;
        self.len += 1;
        if leaf == self.leaves.len() {
            match self.leaves.last() {
                Some(last) if last.entries.len() < LEAF => {
                    leaf -= 1;
                    at = last.entries.len();
                }
                // Rising keys, such as times, leave full leaves behind.
                _ => {
                    let last = entry;
                    let entries = vec![entry];
                    self.leaves.push(Leaf { last, entries });
                    return;
                }
            }
        }

        let Leaf { last, entries } = &mut self.leaves[leaf];
        if entries.len() == entries.capacity() {
            entries.reserve_exact(entries.len().min(GROWTH));
        }
        entries.insert(at, entry);
        *last = entries[entries.len() - 1];

        // Split a leaf that has overflowed.
        if entries.len() > LEAF {
            let upper = Leaf {
                last: *last,
                entries: entries.split_off(LEAF / 2),
            };
            *last = entries[LEAF / 2 - 1];
            entries.shrink_to_fit();
            self.leaves.insert(leaf + 1, upper);
        }
    }

    /// Removes the entry at `position`.
    pub(crate) fn remove(&mut self, position: Position) {
        let Position { leaf, at } = position;
        self.len -= 1;
        let Leaf { last, entries } = &mut self.leaves[leaf];
        entries.remove(at);
        let Some(&new_last) = entries.last() else {
            self.leaves.remove(leaf);
            return;
        };
        *last = new_last;

        if entries.len() + 2 * GROWTH <= entries.capacity() {
            entries.shrink_to(entries.len() + GROWTH);
        }

        // Merge two neighbours that together fill at most half a leaf.
        if let [lower, upper, ..] = &mut self.leaves[leaf..]
            && lower.entries.len() + upper.entries.len() <= LEAF / 2
        {
            lower.entries.append(&mut upper.entries);
            lower.last = upper.last;
            self.leaves.remove(leaf + 1);
        }
    }

    /// Frees leaves.
    pub(crate) fn drain(&mut self, steps: &mut Steps) -> Progress {
        while let Some(leaf) = self.leaves.pop() {
            self.len -= leaf.entries.len();
            if !steps.spend(20) {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Asserts that the list is consistent, and that the values of `order` rise.
    pub(crate) fn check<K: Ord>(&self, order: impl Fn(Entry) -> K) {
        for leaf in &self.leaves {
            assert_eq!(leaf.entries.last(), Some(&leaf.last));
            assert!(leaf.entries.len() <= LEAF);
        }
        let all = || self.iter_from(Position::default());
        assert_eq!(all().count(), self.len);
        assert!(all().map(|&entry| order(entry)).is_sorted_by(|a, b| a < b));
    }
}
