//! Saves and loads the directory of a sorted set. `docs/internals/formats/cold-values.md` has the format.

use super::{Pages, Zset, kept_bytes, members_of_page};
use crate::value::ElementHasher;
use crate::value::directory::{IMPOSSIBLE, Rehashing, ensure};
use dovetail_base::varint::push_text;
use dovetail_memory::{ColdTreeBuilder, LeafRef};
use dovetail_seam::value_type::{Damaged, DirectoryReader, DirectoryWriter};

/// A slot of the index has 32 bits of a hash, and the number of a leaf.
const SLOT_BYTES: usize = 8;
/// One part of a saved index has the slots of this many buckets, about 36 KB.
const BUCKETS_PER_PART: usize = 512;

/// The part of a directory that is not saved yet: the end of the index by member.
#[derive(Debug)]
pub(crate) struct UnsavedIndex {
    /// The position of each leaf in the list, by its id.
    numbers: Vec<u32>,
    next_bucket: usize,
    bytes: usize,
}

impl UnsavedIndex {
    /// The bytes that are still to come.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next part to `out`. The members and scores of `zset` must not have changed since the first one.
    pub(crate) fn save_part(&mut self, zset: &Zset, out: &mut Vec<u8>) {
        let buckets = self.next_bucket..self.next_bucket + BUCKETS_PER_PART;
        self.next_bucket = buckets.end;

        // A slot of the index has the leaf's position in its upper half, and 32 bits of the
        // member's hash in its lower half.
        let start = out.len();
        let has_more = zset.ranked.each_slot(buckets, |hash, leaf| {
            let slot = u64::from(self.numbers[leaf as usize]) << 32 | u64::from(hash);
            out.extend_from_slice(&slot.to_le_bytes());
        });

        // The length is in the file already, so a wrong one would make the checkpoint unreadable.
        let left = self.bytes.checked_sub(out.len() - start);
        let left = left.filter(|left| has_more || *left == 0);
        self.bytes = left.expect("a sorted set does not change while it is saved");
    }
}

const fn low_half(number: u64) -> u32 {
    (number & 0xffff_ffff) as u32
}

impl Zset {
    /// Writes the hasher, each leaf with its separator, and then the index by member.
    pub(super) fn save_leaves(&self, pages: &Pages, out: &mut dyn DirectoryWriter) {
        let mut index = self.save_tree(pages, out);
        while index.bytes() > 0 {
            index.save_part(self, out.bytes());
        }
    }

    /// Like `save_directory`, but leaves the index to the caller, because it has a slot for each member. `None` if the
    /// sorted set has no pages.
    pub(crate) fn begin_directory(&self, out: &mut dyn DirectoryWriter) -> Option<UnsavedIndex> {
        Some(self.save_tree(self.pages.as_deref()?, out))
    }

    fn save_tree(&self, pages: &Pages, out: &mut dyn DirectoryWriter) -> UnsavedIndex {
        out.bytes().extend(self.hasher.to_bytes());

        let (mut numbers, mut next) = (Vec::new(), 0_u32);
        self.ranked.each_leaf(&mut |leaf, (score, prefix)| {
            match pages.get(leaf) {
                Some(page) => out.page(page),
                None => out.elements(&self.encode(leaf), kept_bytes(leaf)),
            }
            let out = out.bytes();
            out.push(leaf.len.to_le_bytes()[0]);
            out.extend_from_slice(&score.to_le_bytes());
            push_text(out, prefix);
            numbers.resize(numbers.len().max(leaf.id as usize + 1), 0);
            numbers[leaf.id as usize] = next;
            next += 1;
        });

        UnsavedIndex {
            numbers,
            next_bucket: 0,
            bytes: self.len() * SLOT_BYTES,
        }
    }

    /// Loads what `save_directory` has written.
    pub(crate) fn load_directory(
        from: &mut DirectoryReader<'_>,
        rehashing: &mut Rehashing<'_>,
    ) -> Result<Self, Damaged> {
        // `None` if this program computes other hashes. The index must then be rebuilt from the
        // pages.
        let hasher = ElementHasher::from_bytes(from.array()?);
        let (mut tree, mut pages) = (ColdTreeBuilder::default(), Box::<Pages>::default());
        // `None` for a lost leaf.
        let mut leaves = Vec::new();
        let mut members = 0;
        while let Some(page) = from.next_page() {
            let [len] = from.array()?;
            let separator = (f64::from_le_bytes(from.array()?), from.text()?);
            members += usize::from(len);
            let Some(page) = page else {
                leaves.push(None);
                continue;
            };
            let leaf = tree.push(len, separator).ok_or(IMPOSSIBLE)?;
            pages.insert(leaf, page);
            leaves.push(Some(leaf));
        }

        // The index by member: a slot has the leaf's position in its upper half, and 32 bits of the
        // member's hash in its lower half.
        let slots = from.bytes.split_off(..members * SLOT_BYTES);
        let slots = slots.ok_or(IMPOSSIBLE)?.as_chunks().0.iter();
        let ranked = if hasher.is_some() {
            tree.finish(slots.filter_map(|slot| {
                let slot = u64::from_le_bytes(*slot);
                let leaf = (*leaves.get((slot >> 32) as usize)?)?;
                Some((low_half(slot), leaf.id))
            }))
        } else {
            let slots = rehashed(&pages, leaves.into_iter().flatten(), rehashing)?;
            tree.finish(slots.iter().copied())
        };

        Ok(Self {
            ranked: ranked.ok_or(IMPOSSIBLE)?,
            hasher: hasher.unwrap_or_else(|| rehashing.hasher.clone()),
            pages: Some(pages),
        })
    }
}

/// The slots for the members of `leaves`. The pages stay as they are, because they have no hashes.
fn rehashed(
    pages: &Pages,
    leaves: impl Iterator<Item = LeafRef>,
    with: &mut Rehashing<'_>,
) -> Result<Vec<(u32, u32)>, Damaged> {
    let mut slots = Vec::new();
    for leaf in leaves {
        let page = pages.get(leaf).ok_or(IMPOSSIBLE)?;
        let page = with.read(page, |rest| rest.split_off(..size_of::<f64>()).is_some())?;
        let members = members_of_page(&page);
        ensure(members.len() == leaf.len)?;
        let hashes = members
            .iter()
            .map(|(member, _)| with.hasher.hash_one(*member));
        slots.extend(hashes.map(|hash| (low_half(hash), leaf.id)));
    }
    Ok(slots)
}
