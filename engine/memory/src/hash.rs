//! How the table uses the bits of a key's hash, and the word that a slot stores.
//!
//! After [`spread`], bits 36..64 of the hash are the prefix, which the directory uses. A slot stores the top 20 of
//! them, and its bucket the other eight as a fingerprint. Bits 0..16 choose the home bucket. Bits 16..30 have the
//! group of the key if the store has an index by group; the table does not use them.

use crate::radix_queue::Locator;
use crate::slab::EntryId;

/// The number of home buckets in a segment: those that a hash can select. The remaining buckets are the stash, for
/// overflow.
pub(crate) const HOME_BUCKETS: usize = 60;
/// The largest number of hash bits that a directory can use.
pub(crate) const PREFIX_BITS: u32 = 28;
/// Number of distinct prefixes.
pub(crate) const PREFIX_END: u32 = 1 << PREFIX_BITS;

/// The maximum number of groups of keys, such as the hash slots of a cluster, that a store can index.
pub const GROUPS: usize = 1 << GROUP_BITS;

const GROUP_BITS: u32 = 14;
const GROUP_SHIFT: u32 = 16;
const GROUP_MASK: u64 = (GROUPS as u64 - 1) << GROUP_SHIFT;

const ID_BITS: u32 = EntryId::BITS;
const ID_MASK: u64 = (1 << ID_BITS) - 1;
const HOME_BITS: u32 = 6;
const HOME_MASK: u64 = (1 << HOME_BITS) - 1;
const _: () = assert!(PREFIX_BITS + HOME_BITS == Locator::BITS);
/// 0.3431 in 32-bit fixed point. With this coefficient, the quadratic function in `spread` equals 2^u - 1 at u =
/// 0.5.
const BEND: u64 = 0x57d5_66cf;

/// Stores `group` in those bits of `hash` that the table does not use.
#[inline]
#[must_use]
pub fn hash_with_group(hash: u64, group: u16) -> u64 {
    debug_assert!(usize::from(group) < GROUPS, "there is no such group");
    (hash & !GROUP_MASK) | u64::from(group) << GROUP_SHIFT
}

/// Extracts the group that [`hash_with_group`] has stored in `hash`.
#[inline]
#[must_use]
pub fn group_in(hash: u64) -> u16 {
    low_u16(index((hash & GROUP_MASK) >> GROUP_SHIFT))
}

/// Skews the top half of a uniform hash, so that keys are twice as dense at one end of the directory as at the
/// other.
///
/// With a uniform distribution, all segments would become full at about the same number of keys, and would be split
/// in one burst. With the skew they are split one after the other. The function is monotone and close to u -> 2^u -
/// 1.
#[inline]
pub(crate) fn spread(hash: u64) -> u64 {
    let u = hash >> 32;
    let t = (u * (u ^ 0xffff_ffff)) >> 32;
    let bent = u - ((t * BEND) >> 32);
    (bent << 32) | (hash & 0xffff_ffff)
}

/// The hash of a key after [`spread`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe(u64);

impl Probe {
    #[inline]
    pub(crate) fn new(hash: u64) -> Self {
        Self(spread(hash))
    }

    /// Builds a hash that has only the bits of `prefix`, to look up a segment without a key.
    #[inline]
    pub(crate) fn of_prefix(prefix: u32) -> Self {
        Self(u64::from(prefix) << (64 - PREFIX_BITS))
    }

    /// A probe that finds the keys with this locator.
    #[inline]
    pub(crate) fn of_locator(locator: Locator) -> Self {
        let low = ((locator.home() as u64) << 16).div_ceil(HOME_BUCKETS as u64);
        let probe = Self(u64::from(locator.prefix()) << (64 - PREFIX_BITS) | low);
        debug_assert_eq!(
            probe.locator(),
            locator,
            "the probe has the prefix and the home of the locator"
        );
        probe
    }

    #[inline]
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    #[inline]
    pub(crate) fn home(self) -> usize {
        index(((self.0 & 0xffff) * 60) >> 16)
    }

    /// The group of the key, if the store has an index by group.
    #[inline]
    pub(crate) fn group(self) -> u16 {
        group_in(self.0)
    }

    /// The key's fingerprint: the byte of the hash (bits 36..44) that its bucket stores to filter lookups.
    #[inline]
    pub(crate) fn tag(self) -> u8 {
        low_byte(self.0 >> 36)
    }

    #[inline]
    pub(crate) fn prefix(self) -> u32 {
        low_u32(self.0 >> (64 - PREFIX_BITS))
    }

    /// The key's locator: the hash bits that find its entry again without the key itself.
    #[inline]
    pub(crate) fn locator(self) -> Locator {
        locator(self.prefix(), self.home())
    }

    /// The hash bits that this key's slot stores above the record id. A lookup compares them before it reads the
    /// record.
    #[inline]
    pub(crate) fn check(self) -> u64 {
        ((self.0 >> 44) << 6) | (((self.0 & 0xffff) * 60) >> 16)
    }
}

/// The word of a slot: the record id in bits 0..38, the home bucket in 38..44, the top 20 hash bits in
/// 44..64. An empty slot is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot(pub(crate) u64);

impl Slot {
    pub(crate) const EMPTY: Self = Self(0);

    #[inline]
    pub(crate) fn new(probe: Probe, id: EntryId) -> Self {
        debug_assert!(
            (1..=ID_MASK).contains(&id.get()),
            "a record id fits into a slot and is not 0"
        );
        Self((probe.check() << ID_BITS) | id.get())
    }

    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(crate) fn id(self) -> EntryId {
        debug_assert!(!self.is_empty(), "an empty slot has no record");
        EntryId::from_bits(self.0 & ID_MASK)
    }

    /// Whether the slot is in use and may hold the wanted key: its stored hash bits equal `check`.
    #[inline]
    pub(crate) fn agrees(self, check: u64) -> bool {
        self.0 >> ID_BITS == check && self.0 & ID_MASK != 0
    }

    #[inline]
    pub(crate) fn home(self) -> usize {
        index((self.0 >> ID_BITS) & HOME_MASK)
    }

    /// The 28-bit hash prefix of the key: 20 bits from the slot, followed by the fingerprint `tag` from the bucket.
    #[inline]
    pub(crate) fn prefix(self, tag: u8) -> u32 {
        (low_u32(self.0 >> 44) << 8) | u32::from(tag)
    }

    /// The locator of the key.
    #[inline]
    pub(crate) fn locator(self, tag: u8) -> Locator {
        locator(self.prefix(tag), self.home())
    }

    #[inline]
    pub(crate) fn with_id(self, id: EntryId) -> Self {
        debug_assert!(!self.is_empty(), "an empty slot has no record");
        debug_assert!(id.get() <= ID_MASK, "a record id fits into a slot");
        Self((self.0 & !ID_MASK) | id.get())
    }
}

#[inline]
fn locator(prefix: u32, home: usize) -> Locator {
    debug_assert!(home < HOME_BUCKETS, "the stash is home to no key");
    Locator(u64::from(prefix) << HOME_BITS | home as u64)
}

impl Locator {
    #[inline]
    pub(crate) fn prefix(self) -> u32 {
        low_u32(self.bits() >> HOME_BITS)
    }

    #[inline]
    pub(crate) fn home(self) -> usize {
        index(self.bits() & HOME_MASK)
    }
}

/// Converts a number to an index. The number must fit.
#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "callers pass at most 38 bits on 64-bit hosts"
)]
pub(crate) fn index(x: u64) -> usize {
    x as usize
}

#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low 32 bits are needed"
)]
pub(crate) fn low_u32(x: u64) -> u32 {
    x as u32
}

#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low 16 bits are needed"
)]
pub(crate) fn low_u16(x: usize) -> u16 {
    x as u16
}

#[inline]
#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low 8 bits are needed"
)]
pub(crate) fn low_byte(x: u64) -> u8 {
    x as u8
}

/// The fraction of all hashes that [`spread`] maps to a prefix in `from..to`, in 32-bit fixed point.
pub(crate) fn share(from: u32, to: u32) -> u64 {
    unspread(to) - unspread(from)
}

/// The inverse of [`spread`]: the smallest upper 32 bits of a hash that map to `prefix` or above.
fn unspread(prefix: u32) -> u64 {
    let wanted = u64::from(prefix) << 4;
    let mut low = 0_u64;
    let mut high = 1 << 32;
    while low < high {
        let middle = (low + high) / 2;
        if spread(middle << 32) >> 32 < wanted {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Multiplies `keys` by `share`, a fraction in 32-bit fixed point.
pub(crate) fn scale(keys: usize, share: u64) -> usize {
    usize::try_from((keys as u128 * u128::from(share)) >> 32).unwrap_or(usize::MAX)
}

/// Scales a random number to `0..len`.
#[inline]
pub(crate) fn scaled(random: u64, len: usize) -> usize {
    let wide = (u128::from(random) * len as u128) >> 64;
    usize::try_from(wide).unwrap_or(0)
}

/// The `draw`th number of the pseudo-random sequence for `seed` (`SplitMix64`).
pub(crate) fn mix(seed: u64, draw: u64) -> u64 {
    let x = seed.wrapping_add(draw.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
