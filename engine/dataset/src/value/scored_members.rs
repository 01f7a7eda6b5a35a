//! The operands of ZUNION, ZINTER and ZDIFF: a sorted set, or a set whose members all have the score 1.

use super::set::SetRef;
use super::zset::ZsetRef;
use super::{Item, Kind, Value, kind_of, with_text};
use dovetail_memory::EntryRef;

/// The score of every member of a plain set.
pub(crate) const PLAIN: f64 = 1.0;

/// The members of a sorted set or a set, with their scores.
#[derive(Clone, Copy, Debug)]
pub enum ScoredMembers<'a> {
    /// A sorted set.
    Zset(ZsetRef<'a>),
    /// A set.
    Set(SetRef<'a>),
}

impl<'a> ScoredMembers<'a> {
    /// The members of the value in `entry`; `None` if it is neither a sorted set nor a set.
    #[must_use]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        match kind_of(entry) {
            Kind::SortedSet => ZsetRef::of(entry).map(Self::Zset),
            Kind::Set => SetRef::of(entry).map(Self::Set),
            _ => None,
        }
    }

    /// The number of members.
    #[must_use]
    pub fn len(self) -> usize {
        match self {
            Self::Zset(zset) => zset.len(),
            Self::Set(set) => set.len(),
        }
    }

    /// Whether there are no members. No key holds an empty set.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Like [`SetRef::is_same_table`], also for large sorted sets.
    #[must_use]
    pub fn is_same_table(self, other: ScoredMembers<'_>) -> bool {
        match (self, other) {
            (Self::Zset(ZsetRef::Large(one)), ScoredMembers::Zset(ZsetRef::Large(other))) => {
                std::ptr::eq(one, other)
            }
            (Self::Set(one), ScoredMembers::Set(other)) => one.is_same_table(other),
            _ => false,
        }
    }

    /// The score of `member`.
    #[must_use]
    pub fn score(self, member: Item<'_>) -> Option<f64> {
        match self {
            Self::Zset(zset) => with_text(member, |member| zset.score(member)),
            Self::Set(set) => set.contains_item(member).then_some(PLAIN),
        }
    }

    /// Visits all members until `visit` returns false.
    pub fn visit(self, visit: &mut dyn FnMut(Item<'a>, f64) -> bool) {
        match self {
            Self::Zset(zset) => zset.visit(visit),
            Self::Set(set) => set.visit(|member| visit(member, PLAIN)),
        }
    }
}
