//! Keys and their hashes.

use crate::value::ElementHasher;
use ahash::RandomState;
use dovetail_base::hash_slot::slot_of;
use dovetail_memory::{group_in, hash_with_group, position_in_group};

/// Computes the hashes of keys. In a cluster, it puts the key's hash slot into bits that lookups do not use.
#[derive(Clone, Debug)]
pub struct KeyHasher {
    state: ElementHasher,
    knows_slots: bool,
}

impl KeyHasher {
    /// Creates a hasher from `seed`. Set `knows_slots` on a cluster node, so that each hash contains the key's slot.
    #[must_use]
    pub fn new(seed: u64, knows_slots: bool) -> Self {
        Self {
            state: ElementHasher::new(seed),
            knows_slots,
        }
    }

    /// The hash of a key. It has hundreds of callers, so it is not inlined.
    #[inline(never)]
    #[must_use]
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hash_inline(key)
    }

    /// Like [`Self::hash`], without the cost of a call.
    #[inline(always)]
    pub(super) fn hash_inline(&self, key: &[u8]) -> u64 {
        let hash = self.state.hash_one(key);
        if self.knows_slots {
            hash_with_group(hash, slot_of(key))
        } else {
            hash
        }
    }

    /// The underlying hasher, which does not add the hash slot. Use it for maps.
    #[must_use]
    pub fn state(&self) -> &RandomState {
        self.state.state()
    }

    /// The same hasher, for hash fields and set members.
    pub(super) const fn for_elements(&self) -> &ElementHasher {
        &self.state
    }

    pub(super) fn knows_slots(&self) -> bool {
        self.knows_slots
    }
}

/// A key with its hash.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The bytes.
    pub bytes: &'a [u8],
    /// The hash, computed by the keyspace's hasher.
    pub hash: u64,
}

impl<'a> Key<'a> {
    /// Hashes `bytes`.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8], hasher: &KeyHasher) -> Self {
        Self {
            bytes,
            hash: hasher.hash(bytes),
        }
    }

    /// The key's hash slot. Valid only on a cluster node: elsewhere the hash does not contain the slot.
    #[must_use]
    #[inline]
    pub fn slot(&self) -> u16 {
        debug_assert_eq!(
            group_in(self.hash),
            slot_of(self.bytes),
            "the keyspace has hashed the key without its slot"
        );
        Self::slot_in(self.hash)
    }

    /// Extracts the hash slot from the hash of a key. Valid only on a cluster node.
    #[must_use]
    #[inline]
    pub fn slot_in(hash: u64) -> u16 {
        group_in(hash)
    }

    /// The key's position in a scan of its hash slot with [`super::Db::scan_slot`]. Once the scan returns a cursor
    /// above this position, it has visited the key.
    #[must_use]
    pub fn position_in_slot(&self) -> u64 {
        position_in_group(self.hash)
    }
}
