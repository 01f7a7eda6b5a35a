//! Sorted sets: small ones are a listpack in the record of the key, large ones a tree with an index.
//!
//! A sorted set is converted to a tree when it gets too many members, or one that is too long. It is not
//! converted back when it shrinks. Commands that store a whole sorted set, such as ZUNIONSTORE, choose the
//! encoding anew.

mod large;
mod pages;
mod small;
#[cfg(test)]
mod tests;

pub use super::hash::Limits;
pub use large::Zset;
#[cfg(feature = "cdc")]
pub(crate) use pages::Separator;
pub(crate) use pages::{UnsavedIndex, members_of_page, page_of_members};
pub use small::Pairs;
pub(super) use small::push as push_pair;

use super::{TAG_ZSET, Value};
use dovetail_memory::listpack::{EMPTY, Item};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody, VacantEntry};
use std::cmp::Ordering;
use std::ops::Range;

/// The order in which members are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Lowest score first.
    Ascending,
    /// Highest score first.
    Descending,
}

/// A read-only view of a sorted set, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum ZsetRef<'a> {
    /// A listpack in the record.
    Small(Pairs<'a>),
    /// A tree with an index.
    Large(&'a Zset),
}

impl<'a> ZsetRef<'a> {
    /// The sorted set in `entry`; `None` when it holds another type.
    #[must_use]
    #[inline]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        match entry.body() {
            Body::Bytes(bytes) if entry.tag() == TAG_ZSET => Some(Self::Small(Pairs::new(bytes))),
            Body::Object(Value::Zset(zset)) => Some(Self::Large(zset)),
            _ => None,
        }
    }

    /// The number of members.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Small(pairs) => pairs.len(),
            Self::Large(zset) => zset.len(),
        }
    }

    /// Whether the sorted set has no members. No key holds an empty sorted set.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The score of `member`.
    #[must_use]
    #[inline]
    pub fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Small(pairs) => pairs.score(member),
            Self::Large(zset) => zset.score(member),
        }
    }

    /// Calls `visit` with the score of each of `members`.
    pub fn scores<'m>(
        self,
        members: impl Iterator<Item = &'m [u8]>,
        visit: impl FnMut(Option<f64>),
    ) {
        match self {
            Self::Small(pairs) => members.map(pairs.scorer()).for_each(visit),
            Self::Large(zset) => zset.scores(members, visit),
        }
    }

    /// The rank of `member` and its score. Rank 0 is the lowest score.
    #[must_use]
    #[inline]
    pub fn rank(self, member: &[u8]) -> Option<(usize, f64)> {
        match self {
            Self::Small(pairs) => pairs.rank(member),
            Self::Large(zset) => zset.rank(member),
        }
    }

    /// The rank of the first member for which `holds` is false, or the length if there is none. `holds` must also be
    /// false for all later members.
    ///
    /// `holds` may be called with a pair that is not in the set: a score with a prefix of a member, or with no
    /// bytes.
    #[must_use]
    pub fn partition_point(self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        match self {
            Self::Small(pairs) => pairs.partition_point(holds),
            Self::Large(zset) => zset.ranked.partition_point(holds),
        }
    }

    /// Like [`Self::partition_point`], and faster, if `holds` ignores the member.
    #[must_use]
    pub fn partition_by_score(self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        match self {
            Self::Small(pairs) => pairs.search(|(_, score)| holds(score, &[])).0,
            Self::Large(zset) => zset.ranked.partition_point(holds),
        }
    }

    /// The member with rank `rank`, and its score.
    #[must_use]
    pub fn at(self, rank: usize) -> Option<(Item<'a>, f64)> {
        match self {
            Self::Small(pairs) => pairs.iter_from(rank).next(),
            Self::Large(zset) => {
                let (member, score) = zset.ranked.at(rank)?;
                Some((Item::Bytes(member), score))
            }
        }
    }

    /// Visits the members with these ranks, which must exist, and their scores.
    #[inline]
    pub fn range(
        self,
        ranks: Range<usize>,
        direction: Direction,
        mut visit: impl FnMut(Item<'a>, f64),
    ) {
        debug_assert!(ranks.end <= self.len(), "there is no rank {}", ranks.end);
        let count = ranks.len();
        if count == 0 {
            return;
        }

        match (self, direction) {
            (Self::Small(pairs), Direction::Ascending) => {
                pairs
                    .iter_from(ranks.start)
                    .take(count)
                    .for_each(|(member, score)| visit(member, score));
            }
            (Self::Small(pairs), Direction::Descending) => {
                pairs
                    .rev_iter_before(ranks.end)
                    .take(count)
                    .for_each(|(member, score)| visit(member, score));
            }
            (Self::Large(zset), Direction::Ascending) => {
                zset.ranked
                    .visit(ranks, |member, score| visit(Item::Bytes(member), score));
            }
            (Self::Large(zset), Direction::Descending) => {
                let pairs = zset.rev_iter_from(ranks.end - 1).take(count);
                pairs.for_each(|(member, score)| visit(Item::Bytes(member), score));
            }
        }
    }

    /// Visits all members with their scores, lowest score first, until `visit` returns false.
    pub fn visit(self, visit: &mut dyn FnMut(Item<'a>, f64) -> bool) {
        let _stopped = match self {
            Self::Small(pairs) => pairs.iter().all(|(member, score)| visit(member, score)),
            Self::Large(zset) => zset
                .iter_from(0)
                .all(|(member, score)| visit(Item::Bytes(member), score)),
        };
    }

    /// Visits the members whose score is at least `score`, lowest first, until `visit` returns false.
    #[inline]
    pub fn visit_from(self, score: f64, mut visit: impl FnMut(Item<'a>, f64) -> bool) {
        let _stopped = match self {
            Self::Small(pairs) => {
                let mut found = pairs.iter().skip_while(|(_, held)| *held < score);
                found.all(|(member, score)| visit(member, score))
            }
            Self::Large(zset) => {
                let mut found = zset.ranked.iter_from_score(score);
                found.all(|(member, score)| visit(Item::Bytes(member), score))
            }
        };
    }

    /// Visits the members of one scan step. Returns the next cursor, 0 at the end. A listpack is visited in
    /// one step.
    pub fn scan(self, cursor: u64, visit: &mut dyn FnMut(Item<'_>, f64)) -> u64 {
        match self {
            Self::Small(pairs) => {
                for (member, score) in pairs.iter() {
                    visit(member, score);
                }
                0
            }
            Self::Large(zset) => zset.scan(cursor, &mut |member, score| {
                visit(Item::Bytes(member), score);
            }),
        }
    }
}

/// The count and size of the members that the caller is about to add to a sorted set. They decide its encoding.
#[derive(Clone, Copy, Debug)]
pub struct NewMembers {
    /// The number of members to add; some may already be in the sorted set.
    pub count: usize,
    /// Bytes of the longest member.
    pub longest_bytes: usize,
}

/// Creates a sorted set with one member, in the encoding that fits `expected`.
pub fn create<'a>(
    vacant: VacantEntry<'a, Value>,
    member: &[u8],
    score: f64,
    expected: NewMembers,
    limits: &Limits,
) -> EntryMut<'a, Value> {
    debug_assert!(
        expected.count > 0 && expected.longest_bytes >= member.len(),
        "the first member is one of the expected ones"
    );
    debug_assert!(!score.is_nan(), "the caller has checked the score");

    if limits.allows(expected.count, expected.longest_bytes) {
        let mut pack = Vec::with_capacity(EMPTY.len() + member.len() + 40);
        pack.extend_from_slice(&EMPTY);
        small::push(&mut pack, member, score);
        return vacant.insert(TAG_ZSET, NewBody::Bytes(&pack), None);
    }

    let mut zset = Zset::new(limits.hasher.clone());
    zset.insert(member, score);
    vacant.insert(TAG_ZSET, Value::Zset(Box::new(zset)).into_body(), None)
}

/// Creates a sorted set of distinct `members`, which are in the order of [`sort`], in the encoding that fits `expected`.
pub fn create_sorted(
    vacant: VacantEntry<'_, Value>,
    members: &[(&[u8], f64)],
    expected: NewMembers,
    limits: &Limits,
) {
    debug_assert!(!members.is_empty(), "no key holds an empty sorted set");
    if limits.allows(expected.count, expected.longest_bytes) {
        let bytes = members.iter().map(|(member, _)| member.len() + 32);
        let mut pack = Vec::with_capacity(bytes.sum());
        pack.extend_from_slice(&EMPTY);
        for &(member, score) in members {
            small::push(&mut pack, member, score);
        }
        vacant.insert(TAG_ZSET, NewBody::Bytes(&pack), None);
    } else {
        let zset = Zset::from_sorted(members, limits.hasher.clone());
        vacant.insert(TAG_ZSET, Value::Zset(Box::new(zset)).into_body(), None);
    }
}

/// Sorts `members` by score, then by bytes. Runs that are in order already are only merged.
pub fn sort(members: &mut [(impl AsRef<[u8]>, f64)]) {
    members.sort_by(|(left, left_score), (right, right_score)| {
        let by_score = left_score
            .partial_cmp(right_score)
            .unwrap_or(Ordering::Equal);
        by_score.then_with(|| left.as_ref().cmp(right.as_ref()))
    });
}

/// Converts the sorted set in `entry` to a tree if the `expected` members would exceed the limits of a listpack.
///
/// # Panics
/// When `entry` holds no sorted set. This also applies to the other functions that change a sorted set.
#[inline]
pub fn expect_members(entry: &mut EntryMut<'_, Value>, expected: NewMembers, limits: &Limits) {
    if !limits.allows(expected.count, expected.longest_bytes) {
        convert_to_large(entry, limits);
    }
}

/// Sets the score of `member`, which must not be NaN. Returns its previous score, if it had one.
#[inline]
pub fn insert(
    entry: &mut EntryMut<'_, Value>,
    member: &[u8],
    score: f64,
    limits: &Limits,
) -> Option<f64> {
    debug_assert_eq!(entry.tag(), TAG_ZSET, "the caller has checked the type");
    debug_assert!(!score.is_nan(), "the caller has checked the score");
    if let Body::Bytes(bytes) = entry.body() {
        let pairs = Pairs::new(bytes);
        if limits.allows(pairs.len() + 1, member.len()) || pairs.score(member).is_some() {
            return small::insert(entry, member, score);
        }
        convert_to_large(entry, limits);
    }
    large(entry).insert(member, score)
}

/// Removes `member` and returns its score. The sorted set may be empty afterwards; the caller then removes the key.
#[inline]
pub fn remove(entry: &mut EntryMut<'_, Value>, member: &[u8]) -> Option<f64> {
    debug_assert_eq!(entry.tag(), TAG_ZSET, "the caller has checked the type");
    match entry.body() {
        Body::Bytes(_) => small::remove(entry, member),
        _ => large(entry).remove(member),
    }
}

/// Removes the members with these ranks, which must exist. If none is left, the caller removes the key.
pub fn remove_range(entry: &mut EntryMut<'_, Value>, ranks: Range<usize>) {
    debug_assert_eq!(entry.tag(), TAG_ZSET, "the caller has checked the type");
    if ranks.is_empty() {
        return;
    }
    match entry.body() {
        Body::Bytes(_) => small::remove_range(entry, ranks),
        _ => large(entry).remove_range(ranks),
    }
}

/// Chooses the encoding for `zset`, and calls `put` with the tag and the body of the record that stores it.
pub fn store<R>(zset: Zset, limits: &Limits, put: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
    debug_assert!(!zset.is_empty(), "no key holds an empty sorted set");
    let is_short = |(member, _): (&[u8], f64)| member.len() <= limits.value_bytes;
    if zset.len() > limits.entries || !zset.iter_from(0).all(is_short) {
        return put(TAG_ZSET, Value::Zset(Box::new(zset)).into_body());
    }
    let mut pack = EMPTY.to_vec();
    for (member, score) in zset.iter_from(0) {
        small::push(&mut pack, member, score);
    }
    put(TAG_ZSET, NewBody::Bytes(&pack))
}

fn large<'a>(entry: &'a mut EntryMut<'_, Value>) -> &'a mut Zset {
    match entry.object_mut() {
        Some(Value::Zset(zset)) => zset,
        _ => unreachable!("the caller has checked the type"),
    }
}

/// Converts a listpack in the record to a tree.
#[cold]
fn convert_to_large(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Body::Bytes(bytes) = entry.body() {
        let mut zset = Zset::new(limits.hasher.clone());
        let pairs = Pairs::new(bytes);
        for (member, score) in pairs.iter() {
            super::with_text(member, |member| zset.insert(member, score));
        }
        debug_assert_eq!(zset.len(), pairs.len(), "the listpack has a member twice");
        entry.set(TAG_ZSET, Value::Zset(Box::new(zset)).into_body());
    }
}
