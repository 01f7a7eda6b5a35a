//! An index of values that are turned into keys of 64 bits, so that a condition is a few ranges of keys.

use crate::blocks::Blocks;
use crate::search::{add_all, pause, resume};
use crate::sorted::{Entry, Position, Sorted};
use dovetail_seam::index::{
    Condition, Direction, DocId, DocSet, FieldIndex, Numbers, Progress, Resume, Settings, Sizes,
    Steps, Value,
};
use std::fmt::Debug;
use std::marker::PhantomData;

/// The steps for finding a key in the list.
const SEEK_STEPS: u64 = 15;
/// How many ranges an estimate counts exactly.
const SAMPLED_RANGES: usize = 8;

/// The ranges of keys in which the values lie that meet a condition.
pub(crate) trait Cover: Debug + Sized + 'static {
    /// The steps of [`Self::meets`]; `None` if all keys in the ranges meet the condition.
    const TEST_STEPS: Option<u64>;
    /// Turns a key back into its number; `None` if the values are not numbers.
    const NUMBER_OF: Option<fn(u64) -> f64> = None;

    /// The key of a value; `None` for one of another kind.
    fn key(value: &Value<'_>) -> Option<u64>;

    /// Whether the value with this key meets `condition`.
    fn meets(key: u64, condition: &Condition) -> bool;

    /// The cover of `condition`; `None` if no value can meet it.
    fn of(condition: &Condition) -> Option<Self>;

    /// The first and last key of the first range that does not end before `key`.
    fn range_from(&self, key: u64) -> Option<(u64, u64)>;

    /// The end of the last range.
    fn last(&self) -> u64;
}

/// The different keys of a document, in rising order.
#[derive(Debug)]
enum Keys {
    One(u64),
    Other(Box<[u64]>),
}

impl Default for Keys {
    fn default() -> Self {
        Self::Other(Box::default())
    }
}

impl Keys {
    fn as_slice(&self) -> &[u64] {
        match self {
            Self::One(key) => std::slice::from_ref(key),
            Self::Other(keys) => keys,
        }
    }
}

/// The documents in the order of their keys, and the keys of each document.
#[derive(Debug)]
struct Keyed<C> {
    entries: Sorted,
    keys: Blocks<Keys>,
    cover: PhantomData<C>,
}

/// Makes an empty index.
pub(crate) fn open<C: Cover>(_: &Settings) -> Box<dyn FieldIndex> {
    Box::new(Keyed::<C> {
        entries: Sorted::default(),
        keys: Blocks::default(),
        cover: PhantomData,
    })
}

impl<C: Cover> Keyed<C> {
    fn keys_of(&self, doc: DocId) -> &[u64] {
        self.keys.get(doc).map_or(&[], Keys::as_slice)
    }

    /// Adds to `docs` those that meet `condition`, from `next` on. Returns the entry at which it has paused.
    fn collect(
        &self,
        condition: &Condition,
        mut next: Entry,
        steps: &mut Steps,
        docs: &mut Vec<DocId>,
    ) -> Option<Entry> {
        // The cover is the set of key ranges in which the matching values lie. `TEST_STEPS` is the
        // cost of testing one key, or `None` if all keys in these ranges match.
        let cover = C::of(condition)?;
        let cost = C::TEST_STEPS.unwrap_or(1);
        loop {
            let (key, last) = cover.range_from(next.key)?;
            let start = next.max(Entry { key, id: 0 });
            let position = self.entries.seek(|entry| entry < start);
            let run = self.entries.run(position);

            let allowed = usize::try_from(steps.0 / cost).unwrap_or(usize::MAX).max(1);
            let taken = &run[..run.partition_point(|entry| entry.key <= last).min(allowed)];
            if C::TEST_STEPS.is_some() {
                let hits = taken.iter().filter(|entry| C::meets(entry.key, condition));
                docs.extend(hits.map(|entry| entry.id));
            } else {
                docs.extend(taken.iter().map(|entry| entry.id));
            }

            let may_go_on = steps.spend(SEEK_STEPS + taken.len() as u64 * cost);
            next = *self.entries.iter_from(position).nth(taken.len())?;
            if !may_go_on {
                return Some(next);
            }
        }
    }
}

impl<C: Cover> FieldIndex for Keyed<C> {
    fn insert(&mut self, doc: DocId, values: &[Value<'_>]) {
        self.replace(doc, values);
    }

    fn remove(&mut self, doc: DocId) {
        self.replace(doc, &[]);
    }

    fn replace(&mut self, id: DocId, values: &[Value<'_>]) {
        let mut keys: Vec<u64> = values.iter().filter_map(C::key).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys == self.keys_of(id) {
            return;
        }

        let slot = self.keys.slot(id);
        for &key in slot.as_slice() {
            let position = self.entries.seek(|entry| entry < Entry { key, id });
            self.entries.remove(position);
        }
        for &key in &keys {
            let position = self.entries.seek(|entry| entry < Entry { key, id });
            self.entries.insert(position, Entry { key, id });
        }

        *slot = match keys[..] {
            [key] => Keys::One(key),
            _ => Keys::Other(keys.into()),
        };
        if values.is_empty() {
            // The document is removed. Free its block of slots if all of them are empty now.
            self.keys.shrink_at(id, |keys| keys.as_slice().is_empty());
        }
    }

    /// Estimates how many entries lie in the key ranges of `condition`.
    fn estimate(&self, condition: &Condition) -> u64 {
        let Some(cover) = C::of(condition) else {
            return 0;
        };

        // Count the entries in the first few ranges exactly.
        let mut key = 0;
        let mut inside = 0;
        let mut span = None;
        for _ in 0..SAMPLED_RANGES {
            let Some((first, last)) = cover.range_from(key) else {
                return inside as u64;
            };
            let from = self.entries.seek(|entry| entry.key < first);
            let to = self.entries.seek(|entry| entry.key <= last);
            inside += self.entries.between(from, to);
            let Some(next) = self.entries.run(to).first() else {
                return inside as u64;
            };
            key = next.key;
            span = Some((span.map_or(from, |(start, _)| start), to));
        }

        // Extrapolate: assume that the remaining ranges contain the same share of the entries between their first and
        // last key.
        let (start, seen) = span.unwrap_or_default();
        let end = self.entries.seek(|entry| entry.key <= cover.last());
        let [seen, all] = [seen, end].map(|to| self.entries.between(start, to) as u64);
        ((inside as u64 + 1).saturating_mul(all) / seen.max(1)).min(all)
    }

    fn find(
        &self,
        condition: &Condition,
        from: &mut Resume,
        steps: &mut Steps,
        found: &mut DocSet,
    ) -> Progress {
        let mut docs = Vec::new();
        let next = self.collect(condition, resume(from), steps, &mut docs);
        add_all(found, &docs);
        next.map_or(Progress::Done, |next| pause(from, next))
    }

    fn matches(&self, doc: DocId, condition: &Condition) -> bool {
        let keys = self.keys_of(doc);
        keys.iter().any(|&key| C::meets(key, condition))
    }

    fn numbers(&self, direction: Direction) -> Option<Numbers<'_>> {
        let number_of = C::NUMBER_OF?;
        let entries = self.entries.iter_from(Position::default());
        let numbers = entries.map(move |entry| (number_of(entry.key), entry.id));
        Some(match direction {
            Direction::Ascending => Box::new(numbers),
            Direction::Descending => Box::new(numbers.rev()),
        })
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            terms: 0,
            records: self.entries.len() as u64,
            bytes: (self.entries.bytes() + self.keys.bytes()) as u64,
        }
    }

    fn drain(&mut self, steps: &mut Steps) -> Progress {
        match self.entries.drain(steps) {
            Progress::Done => self.keys.drain(steps, |_| 1),
            Progress::More => Progress::More,
        }
    }

    fn check(&self) {
        self.entries.check(|entry| entry);
        for &Entry { key, id } in self.entries.iter_from(Position::default()) {
            assert!(self.keys_of(id).contains(&key));
        }
        let counts = self.keys.iter().map(|(_, keys)| keys.as_slice().len());
        assert_eq!(counts.sum::<usize>(), self.entries.len());
    }
}
