//! Saves and loads the directory of a sorted set. `docs/formats/cold-values.md` has the format.

use super::{Pages, Zset, kept_bytes, members_of_page};
use crate::value::ElementHasher;
use crate::value::directory::{IMPOSSIBLE, Rehashing, ensure};
use dovetail_base::varint::push_text;
use dovetail_memory::{ColdTreeBuilder, LeafRef};
use dovetail_seam::value_type::{Damaged, DirectoryReader, DirectoryWriter};

/// A slot of the index has 32 bits of a hash, and the number of a leaf.
const SLOT_BYTES: usize = 8;

const fn low_half(number: u64) -> u32 {
    (number & 0xffff_ffff) as u32
}

impl Zset {
    /// Writes the hasher, each leaf with its separator, and then the index by member.
    pub(super) fn save_leaves(&self, pages: &Pages, out: &mut dyn DirectoryWriter) {
        out.bytes().extend(self.hasher.to_bytes());

        // The position of each leaf in the list, by its id.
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

        // A slot of the index has the leaf's position in its upper half, and 32 bits of the
        // member's hash in its lower half.
        let out = out.bytes();
        out.reserve(self.len() * SLOT_BYTES);
        self.ranked.each_slot(|hash, leaf| {
            let slot = u64::from(numbers[leaf as usize]) << 32 | u64::from(hash);
            out.extend_from_slice(&slot.to_le_bytes());
        });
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
