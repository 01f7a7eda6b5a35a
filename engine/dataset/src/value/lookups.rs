//! Looks up the members of one set or sorted set in others, for intersections and differences.
//!
//! The members go through the other sets in batches. Each member is then hashed only once, and the cache misses of
//! several lookups overlap.

use super::scored_members::{PLAIN, ScoredMembers};
use super::set::SetRef;
use super::zset::ZsetRef;
use super::{Item, with_text};
use dovetail_base::number::Digits;
use dovetail_memory::{PackedTable, RankTree};

/// The largest number of members in a batch.
const BATCH_MAX: usize = 32;
/// A set with fewer members soon is in the CPU cache, so prefetching would only add work.
const PREFETCHED_LEN_MIN: usize = 8192;

/// Some members of a set or sorted set, in their order there.
#[derive(Debug)]
pub struct Batch<'a> {
    lookups: Vec<Lookup<'a>>,
    /// The seed of the hasher that has computed the hashes; `None` until they are needed.
    seed: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Lookup<'a> {
    member: Item<'a>,
    score: f64,
    hash: u64,
}

impl<'a> Batch<'a> {
    /// Calls `visit` with all of `members` in batches, until it returns false.
    ///
    /// The first batch has one member, and each further one twice as many. So a command with a small LIMIT does at most
    /// twice the necessary lookups.
    pub fn each(members: ScoredMembers<'a>, visit: &mut dyn FnMut(&mut Self) -> bool) {
        let mut batch = Self {
            lookups: Vec::with_capacity(members.len().min(BATCH_MAX)),
            seed: None,
        };
        let mut size = 1;

        members.visit(&mut |member, score| {
            batch.lookups.push(Lookup {
                member,
                score,
                hash: 0,
            });
            if batch.lookups.len() < size {
                return true;
            }

            let goes_on = visit(&mut batch);
            batch.lookups.clear();
            batch.seed = None;
            size = BATCH_MAX.min(2 * size);
            goes_on
        });

        if !batch.is_empty() {
            visit(&mut batch);
        }
    }

    /// Whether no member is left.
    #[must_use]
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.lookups.is_empty()
    }

    /// The members that are left, with their scores.
    #[inline]
    pub fn members(&self) -> impl Iterator<Item = (Item<'a>, f64)> {
        let lookups = self.lookups.iter();
        lookups.map(|lookup| (lookup.member, lookup.score))
    }

    /// Replaces the score of each member by the result of `change`.
    #[inline]
    pub fn map_scores(&mut self, change: impl Fn(f64) -> f64) {
        for lookup in &mut self.lookups {
            lookup.score = change(lookup.score);
        }
    }

    /// Keeps the members that are in `other`. `combine` computes the new score from the present one and the one in
    /// `other`.
    pub fn intersect(&mut self, other: ScoredMembers<'_>, combine: impl Fn(f64, f64) -> f64) {
        let found = self.scores_in(other);
        self.retain(|nth, score| Some(combine(score, found[nth]?)));
    }

    /// Keeps the members that are in none of `others`.
    pub fn subtract_all<'o>(&mut self, others: impl Iterator<Item = ScoredMembers<'o>>) {
        for other in others {
            let found = self.scores_in(other);
            self.retain(|nth, score| found[nth].is_none().then_some(score));
            if self.is_empty() {
                return;
            }
        }
    }

    /// Keeps the members for which `new_score` returns one. It gets the position and the score of a member.
    #[inline(always)]
    fn retain(&mut self, new_score: impl Fn(usize, f64) -> Option<f64>) {
        let mut kept = 0;
        for nth in 0..self.lookups.len() {
            let lookup = self.lookups[nth];
            if let Some(score) = new_score(nth, lookup.score) {
                self.lookups[kept] = Lookup { score, ..lookup };
                kept += 1;
            }
        }
        self.lookups.truncate(kept);
    }

    /// For each member, its score in `other`.
    fn scores_in(&mut self, other: ScoredMembers<'_>) -> [Option<f64>; BATCH_MAX] {
        let mut found = [None; BATCH_MAX];
        let is_prefetched = other.len() >= PREFETCHED_LEN_MIN;

        match other {
            ScoredMembers::Zset(ZsetRef::Large(zset)) => {
                self.compute_hashes(zset.seed(), |member| zset.hash(member));
                if is_prefetched {
                    let prefetch = |hash, step| zset.ranked.prefetch(hash, step);
                    self.prefetch(RankTree::PREFETCH_STEPS, prefetch);
                }
                self.look_up(&mut found, zset.ranked.scorer());
            }
            ScoredMembers::Set(SetRef::Large(table)) => {
                self.compute_hashes(table.seed(), |member| table.hash(member));
                if is_prefetched {
                    let prefetch = |hash, step| table.prefetch(hash, step);
                    self.prefetch(PackedTable::PREFETCH_STEPS, prefetch);
                }
                self.look_up(&mut found, |hash, member| {
                    table.contains_hashed(hash, member).then_some(PLAIN)
                });
            }
            _ => {
                for (nth, lookup) in self.lookups.iter().enumerate() {
                    found[nth] = other.score(lookup.member);
                }
            }
        }
        found
    }

    /// Hashes the members, unless that was done with the same `seed`. Most values have the hasher of their keyspace.
    #[inline(always)]
    fn compute_hashes(&mut self, seed: u64, hash: impl Fn(&[u8]) -> u64) {
        if self.seed.replace(seed) == Some(seed) {
            return;
        }
        for lookup in &mut self.lookups {
            lookup.hash = match lookup.member {
                Item::Bytes(text) => hash(text),
                number => with_text(number, &hash),
            };
        }
    }

    #[inline(always)]
    fn prefetch(&self, steps: usize, prefetch: impl Fn(u64, usize)) {
        for step in 0..steps {
            for lookup in &self.lookups {
                prefetch(lookup.hash, step);
            }
        }
    }

    /// Stores in `found` what `score` returns for the hash and the text of each member.
    #[inline(always)]
    fn look_up(&self, found: &mut [Option<f64>], mut score: impl FnMut(u64, &[u8]) -> Option<f64>) {
        for (nth, lookup) in self.lookups.iter().enumerate() {
            let digits;
            let text = match lookup.member {
                Item::Bytes(text) => text,
                Item::Int(number) => {
                    digits = Digits::of(number);
                    digits.as_bytes()
                }
            };
            found[nth] = score(lookup.hash, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::table::Table;
    use crate::value::zset::Zset;
    use crate::value::{ElementHasher, Kind};
    use dovetail_memory::intset::{self, Intset};

    /// The multiples of `factor` up to `end`. The score of each is its value.
    fn zset(factor: usize, end: u16, seed: u64) -> Zset {
        let mut zset = Zset::new(ElementHasher::new(seed));
        for number in (0..end).step_by(factor) {
            zset.insert(number.to_string().as_bytes(), number.into());
        }
        zset
    }

    fn table(factor: usize, end: u16, seed: u64) -> Box<Table> {
        let mut table = Table::new(Kind::Set, &ElementHasher::new(seed));
        for number in (0..end).step_by(factor) {
            table.insert(number.to_string().as_bytes(), b"");
        }
        table
    }

    #[test]
    fn members_are_found_in_values_with_different_hashers_and_sizes() {
        let mut ints = intset::EMPTY.to_vec();
        for number in 0..200 {
            intset::add(&mut ints, number);
        }
        let (all, evens) = (zset(1, 9000, 1), zset(2, 200, 2));
        let (large, thirds, fifths) = (table(1, 9000, 2), table(3, 200, 3), table(5, 200, 1));
        let common = [
            ScoredMembers::Zset(ZsetRef::Large(&all)),
            ScoredMembers::Zset(ZsetRef::Large(&evens)),
            ScoredMembers::Set(SetRef::Large(&large)),
            ScoredMembers::Set(SetRef::Large(&thirds)),
        ];

        let mut result = Vec::new();
        let first = ScoredMembers::Set(SetRef::Ints(Intset::new(&ints)));
        Batch::each(first, &mut |batch| {
            for other in common {
                batch.intersect(other, |total, score| total + score);
            }
            batch.subtract_all([ScoredMembers::Set(SetRef::Large(&fifths))].into_iter());
            result.extend(batch.members());
            true
        });

        let wanted = (0..200_u8).filter(|number| number % 6 == 0 && number % 5 != 0);
        let wanted = wanted.map(|number| (Item::Int(number.into()), 2.0 * f64::from(number) + 3.0));
        assert_eq!(result, wanted.collect::<Vec<_>>());
    }

    #[test]
    fn batches_grow_and_end_when_the_visitor_stops() {
        let zset = zset(1, 200, 1);
        let mut sizes = Vec::new();
        Batch::each(ScoredMembers::Zset(ZsetRef::Large(&zset)), &mut |batch| {
            sizes.push(batch.members().count());
            sizes.len() < 7
        });
        assert_eq!(sizes, [1, 2, 4, 8, 16, 32, 32]);
    }
}
