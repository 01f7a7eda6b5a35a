//! Idempotent XADD: remembers which entries each producer has added lately, so that a resent entry is not added
//! twice.
//!
//! A producer gives each entry an idempotent id. The stream remembers the newest of these ids for a limited time. An
//! id's age counts from the timestamp in its entry's id, so files need not store a second time. If that timestamp is
//! in the future, the age counts from when the stream first notices this.
//! Cost: logarithmic. Producers and ids are sorted by age, so expired ones come first.

use super::measured::{Measured, MeasuredMap};
use super::number::{push, push_id, push_text, take_id, try_take, try_take_text};
use super::{Stream, StreamId};
use dovetail_memory::heap_bytes;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Each new id pays for forgetting this many expired ones, so that they cannot pile up faster than they are freed.
const FORGOTTEN_PER_ID: u32 = 16;
/// The bytes of a name or id in an index by age, which is a B-tree that is two thirds full.
const BY_AGE_BYTES: usize = size_of::<(Added, Arc<[u8]>)>() * 3 / 2;

/// The limits for idempotent XADD: how long a stream remembers a producer's ids, and how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// How many seconds an idempotent id is remembered.
    pub secs: u32,
    /// How many idempotent ids are remembered for each producer.
    pub ids: u32,
}

impl Retention {
    /// The allowed range for how many seconds an idempotent id is remembered.
    pub const SECS: RangeInclusive<u32> = 1..=86_400;
    /// The allowed range for how many idempotent ids are remembered for each producer.
    pub const IDS: RangeInclusive<u32> = 1..=10_000;
    /// The retention if neither XCFGSET nor a directive has changed it.
    pub const DEFAULT: Self = Self {
        secs: 100,
        ids: 100,
    };

    /// Whether the idempotent id of the entry `added` is older than the retention time. Like a key, it lives through its last
    /// millisecond.
    fn has_expired(self, added: Added, now_ms: u64) -> bool {
        added.ms.saturating_add(u64::from(self.secs) * 1000) < now_ms
    }
}

/// The id of an entry that a producer has added, and the unix time in milliseconds from which its age counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Added {
    ms: u64,
    entry: StreamId,
}

impl Measured for Added {}

/// The ids with which a stream detects repeated XADDs (idempotent ids), by producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producers {
    retention: Retention,
    by_name: MeasuredMap<Arc<[u8]>, Producer>,
    /// The names of the producers, ordered by the age of their newest entries.
    by_age: BTreeSet<(Added, Arc<[u8]>)>,
    /// The number of ids of all producers.
    ids: usize,
    /// The number of idempotent ids that were ever added, including those forgotten since.
    pub added: u64,
    /// How many XADDs were recognised as duplicates.
    pub duplicates: u64,
}

/// The idempotent ids that a stream remembers for one producer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Producer {
    entries: MeasuredMap<Arc<[u8]>, Added>,
    by_age: BTreeSet<(Added, Arc<[u8]>)>,
}

/// A producer's name, and its idempotent ids, each with the id of the entry that it added. The oldest comes first.
pub type Remembered<'a> = (&'a [u8], Vec<(&'a [u8], StreamId)>);

impl Measured for Producer {
    fn owned_memory(&self) -> usize {
        self.entries.memory() + self.by_age.len() * BY_AGE_BYTES
    }
}

impl Producer {
    fn newest(&self) -> Option<Added> {
        self.by_age.last().map(|(entry, _)| *entry)
    }

    fn remember(&mut self, id: Arc<[u8]>, entry: Added) {
        if let Some(former) = self.entries.insert(Arc::clone(&id), entry) {
            self.by_age.remove(&(former, Arc::clone(&id)));
        }
        self.by_age.insert((entry, id));
    }

    /// Drops the producer's idempotent ids that are too old or too many for `retention`. Ids with a timestamp in the
    /// future count their age from now on.
    fn shrink(&mut self, retention: Retention, now_ms: u64) {
        while let Some((newest, id)) = self
            .by_age
            .last()
            .filter(|(added, _)| added.ms > now_ms)
            .cloned()
        {
            let ms = now_ms;
            self.remember(id, Added { ms, ..newest });
        }

        while let Some((oldest, _)) = self.by_age.first()
            && (self.by_age.len() > retention.ids as usize
                || retention.has_expired(*oldest, now_ms))
        {
            if let Some((_, id)) = self.by_age.pop_first() {
                self.entries.remove(&id);
            }
        }
    }
}

impl Producers {
    /// Creates the state for a stream that has no producers yet.
    #[must_use]
    pub const fn new(retention: Retention) -> Self {
        Self {
            retention,
            by_name: MeasuredMap::new(),
            by_age: BTreeSet::new(),
            ids: 0,
            added: 0,
            duplicates: 0,
        }
    }

    /// How long idempotent ids are remembered, and how many for each producer.
    #[must_use]
    pub const fn retention(&self) -> Retention {
        self.retention
    }

    /// Sets for how long ids are remembered, and how many. As in Redis, a change forgets all remembered ids. Returns
    /// whether the retention has changed.
    pub fn set_retention(&mut self, retention: Retention) -> bool {
        let is_new = retention != self.retention;
        if is_new {
            *self = Self {
                added: self.added,
                duplicates: self.duplicates,
                ..Self::new(retention)
            };
        }
        is_new
    }

    /// The number of producers that are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether no producer is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of ids that are remembered.
    #[must_use]
    pub const fn ids(&self) -> usize {
        self.ids
    }

    /// The entry that a producer has added with the idempotent id `id`.
    #[must_use]
    pub fn find(&self, producer: &[u8], id: &[u8], now_ms: u64) -> Option<StreamId> {
        let entry = self.by_name.get(producer)?.entries.get(id)?;
        (!self.retention.has_expired(*entry, now_ms)).then_some(entry.entry)
    }

    /// Remembers that a producer has added `entry` with the idempotent id `id`.
    pub fn remember(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now_ms: u64) {
        self.forget_expired(now_ms, &mut FORGOTTEN_PER_ID.clone());
        self.restore(producer, id, entry);
        self.shrink(producer, now_ms);
    }

    /// Adds an idempotent id from a snapshot. It drops no old ids, because the loader does not know the current
    /// time.
    pub fn restore(&mut self, producer: &[u8], id: &[u8], entry: StreamId) {
        let added = Added {
            ms: entry.ms,
            entry,
        };
        self.edit(producer, |producer| producer.remember(id.into(), added));
        self.added += 1;
    }

    fn shrink(&mut self, producer: &[u8], now_ms: u64) {
        let retention = self.retention;
        self.edit(producer, |producer| producer.shrink(retention, now_ms));
    }

    /// Calls `change` on the producer `name`, which is created if needed, and removed if it has no ids afterwards.
    fn edit(&mut self, name: &[u8], change: impl FnOnce(&mut Producer)) {
        let name = match self.by_name.get_key_value(name) {
            Some((name, _)) => Arc::clone(name),
            None => {
                let name: Arc<[u8]> = name.into();
                self.by_name.insert(Arc::clone(&name), Producer::default());
                name
            }
        };

        let mut producer = self.by_name.get_mut(&name).expect("it exists by now");
        self.ids -= producer.entries.len();
        if let Some(newest) = producer.newest() {
            self.by_age.remove(&(newest, Arc::clone(&name)));
        }
        change(&mut producer);
        self.ids += producer.entries.len();
        if let Some(newest) = producer.newest() {
            self.by_age.insert((newest, name));
        } else {
            drop(producer);
            self.by_name.remove(&name);
        }
    }

    /// Whether [`Self::forget_expired`] would change anything.
    #[must_use]
    pub(crate) fn has_work(&self, now_ms: u64) -> bool {
        self.ahead_of_clock(now_ms).is_some() || self.expired(now_ms).is_some()
    }

    /// A producer with an id whose timestamp is in the future.
    fn ahead_of_clock(&self, now_ms: u64) -> Option<Arc<[u8]>> {
        let (newest, name) = self.by_age.last()?;
        (newest.ms > now_ms).then(|| Arc::clone(name))
    }

    /// A producer whose ids have all expired.
    fn expired(&self, now_ms: u64) -> Option<Arc<[u8]>> {
        let (newest, name) = self.by_age.first()?;
        let has_expired = self.retention.has_expired(*newest, now_ms);
        has_expired.then(|| Arc::clone(name))
    }

    /// Removes producers whose idempotent ids have all expired, until `steps` are used up: one for each id. Other
    /// producers drop old ids at their next XADD.
    fn forget_expired(&mut self, now_ms: u64, steps: &mut u32) {
        while let Some(name) = self.ahead_of_clock(now_ms) {
            self.shrink(&name, now_ms);
        }

        while *steps > 0
            && let Some(name) = self.expired(now_ms)
        {
            self.by_age.pop_first();
            let removed = self.by_name.remove(&name);
            let ids = removed.map_or(0, |producer| producer.entries.len());
            self.ids -= ids;
            *steps = steps.saturating_sub(u32::try_from(ids).unwrap_or(u32::MAX));
        }
    }

    /// All producers in the order of their names, with the ids that have not expired.
    #[must_use]
    pub fn remembered(&self, now_ms: u64) -> Vec<Remembered<'_>> {
        let producers = self.by_name.iter().map(|(name, producer)| {
            let by_age = producer.by_age.iter();
            let live = by_age.filter(|(entry, _)| !self.retention.has_expired(*entry, now_ms));
            let ids: Vec<_> = live.map(|(entry, id)| (&**id, entry.entry)).collect();
            (!ids.is_empty()).then_some((&**name, ids))
        });
        producers.flatten().collect()
    }

    /// Whether snapshots and AOF rewrites must save this state: the retention is not the default, or an idempotent
    /// id has not expired.
    #[must_use]
    pub fn matter(&self, now_ms: u64) -> bool {
        let newest = self.by_age.last();
        self.retention != Retention::DEFAULT
            || newest.is_some_and(|(newest, _)| !self.retention.has_expired(*newest, now_ms))
    }

    /// Appends this state to `out`, exactly as it is.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        let Retention { secs, ids } = self.retention;
        for number in [secs.into(), ids.into(), self.added, self.duplicates] {
            push(out, number);
        }
        push(out, self.by_name.len() as u64);
        for (name, producer) in self.by_name.iter() {
            push_text(out, name);
            push(out, producer.entries.len() as u64);
            for (id, added) in producer.entries.iter() {
                push_text(out, id);
                push(out, added.ms);
                push_id(out, added.entry);
            }
        }
    }

    /// Decodes what [`Self::pack`] has written at the beginning of `packed`, and advances past it.
    pub(super) fn unpack(packed: &mut &[u8]) -> Option<Self> {
        let (secs, ids) = (try_take(packed)?, try_take(packed)?);
        let mut all = Self::new(Retention { secs, ids });
        all.added = try_take(packed)?;
        all.duplicates = try_take(packed)?;

        for _ in 0..try_take::<u64>(packed)? {
            let name = try_take_text(packed)?;
            for _ in 0..try_take::<u64>(packed)? {
                let id = try_take_text(packed)?;
                let (ms, entry) = (try_take(packed)?, take_id(packed)?);
                all.edit(name, |producer| {
                    producer.remember(id.into(), Added { ms, entry })
                });
            }
        }
        Some(all)
    }

    pub(super) fn memory(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.by_name.memory() + self.by_age.len() * BY_AGE_BYTES
    }

    /// Frees up to `budget` ids and subtracts their number from `budget`.
    pub(super) fn drain(&mut self, budget: &mut u32) {
        self.by_age.clear();
        while *budget > 0 {
            let Some(mut producer) = self.by_name.first_mut() else {
                break;
            };
            producer.by_age.pop_first();
            if producer.entries.pop_first().is_none() {
                drop(producer);
                self.by_name.pop_first();
                continue;
            }
            self.ids -= 1;
            *budget -= 1;
        }
    }

    pub(super) fn check(&self) {
        let mut ids = 0;
        for (name, producer) in self.by_name.iter() {
            producer.entries.check();
            ids += producer.entries.len();
            let is_known =
                |(entry, id): &(Added, Arc<[u8]>)| producer.entries.get(id) == Some(entry);
            assert!(
                producer.by_age.len() == producer.entries.len()
                    && producer.by_age.iter().all(is_known),
                "the ids of producer {} by age",
                name.escape_ascii()
            );
            let newest = producer.newest().expect("a producer has ids");
            assert!(
                self.by_age.contains(&(newest, Arc::clone(name))),
                "producer {} would never be forgotten",
                name.escape_ascii()
            );
        }

        self.by_name.check();
        assert_eq!(self.by_age.len(), self.by_name.len(), "a lost producer");
        assert_eq!(ids, self.ids, "the number of idempotent ids");
    }
}

impl Stream {
    /// The idempotent ids that this stream remembers; `None` if it was never used with such ids.
    #[must_use]
    pub fn producers(&self) -> Option<&Producers> {
        self.extra.as_ref()?.producers.as_deref()
    }

    /// The stream's idempotent ids, for changing. If the stream has no such state yet, creates it with `retention`.
    pub fn producers_mut(&mut self, retention: Retention) -> &mut Producers {
        let producers = &mut self.extra().producers;
        producers.get_or_insert_with(|| Box::new(Producers::new(retention)))
    }

    /// Sets the stream's idempotent ids to those loaded from a snapshot.
    pub(crate) fn set_producers(&mut self, producers: Producers) {
        self.extra().producers = Some(Box::new(producers));
    }

    /// Removes producers whose idempotent ids have all expired, until `steps` are used up: one for each id.
    pub(crate) fn forget_expired_ids(&mut self, now_ms: u64, steps: &mut u32) {
        if let Some(extra) = &mut self.extra
            && let Some(producers) = &mut extra.producers
        {
            producers.forget_expired(now_ms, steps);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(ms: u64) -> StreamId {
        StreamId { ms, seq: 0 }
    }

    fn producers(secs: u32, ids: u32) -> Producers {
        Producers::new(Retention { secs, ids })
    }

    #[test]
    fn an_id_whose_entry_is_ahead_of_the_clock_is_forgotten_in_time() {
        let mut producers = producers(2, 10);
        producers.restore(b"loaded", b"a", id(90_000));
        producers.remember(b"p", b"a", id(90_001), 5000);
        producers.check();
        for name in [b"loaded".as_slice(), b"p"] {
            assert!(producers.find(name, b"a", 7000).is_some());
            assert_eq!(producers.find(name, b"a", 7001), None);
        }
    }

    #[test]
    fn packed_ids_keep_their_age() {
        let mut producers = producers(2, 10);
        let mut packed = Vec::new();
        producers.remember(b"p", b"a", id(4000), 4000);
        producers.remember(b"p", b"b", id(90_000), 5000);
        producers.remember(b"q", b"a", id(90_001), 5500);
        producers.duplicates = 7;
        producers.pack(&mut packed);
        assert_eq!(Producers::unpack(&mut &packed[..]), Some(producers));
    }

    #[test]
    fn an_id_is_found_until_its_entry_is_too_old() {
        let mut producers = producers(2, 10);
        producers.remember(b"p", b"a", id(5000), 5000);
        producers.remember(b"p", b"b", id(6000), 6000);
        producers.check();
        assert_eq!(producers.find(b"p", b"a", 7000), Some(id(5000)));
        assert_eq!(producers.find(b"p", b"a", 7001), None);
        assert_eq!(producers.find(b"p", b"b", 8000), Some(id(6000)));
        assert_eq!(producers.find(b"q", b"b", 6000), None);
        assert_eq!(
            producers.remembered(7001),
            [(&b"p"[..], vec![(&b"b"[..], id(6000))])]
        );
    }

    #[test]
    fn only_the_newest_ids_of_each_producer_are_kept() {
        let mut producers = producers(100, 2);
        for (at, name) in [b"a", b"b", b"c"].into_iter().enumerate() {
            producers.remember(b"p", name, id(at as u64), 0);
        }
        producers.remember(b"q", b"a", id(9), 0);
        producers.check();
        assert_eq!(
            (producers.len(), producers.ids(), producers.added),
            (2, 3, 4)
        );
        assert_eq!(producers.find(b"p", b"a", 0), None);
        assert_eq!(producers.find(b"p", b"b", 0), Some(id(1)));
        assert_eq!(producers.find(b"q", b"a", 0), Some(id(9)));
    }

    #[test]
    fn a_silent_producer_is_forgotten_when_another_one_goes_on() {
        let mut producers = producers(1, 10);
        producers.remember(b"silent", b"a", id(1000), 1000);
        producers.remember(b"busy", b"a", id(1500), 1500);
        producers.remember(b"busy", b"b", id(2600), 2600);
        producers.check();
        assert_eq!((producers.len(), producers.ids()), (1, 1));
        producers.forget_expired(9000, &mut 1);
        producers.check();
        assert_eq!((producers.len(), producers.ids()), (0, 0));
    }

    #[test]
    fn an_id_that_is_used_again_names_the_later_entry() {
        let mut producers = producers(100, 10);
        producers.remember(b"p", b"a", id(1), 0);
        producers.remember(b"p", b"b", id(2), 0);
        producers.remember(b"p", b"a", id(3), 0);
        producers.check();
        assert_eq!(producers.find(b"p", b"a", 0), Some(id(3)));
        assert_eq!(producers.ids(), 2);
    }

    #[test]
    fn another_retention_forgets_the_ids_and_the_same_one_does_not() {
        let mut producers = producers(100, 10);
        producers.remember(b"p", b"a", id(1), 0);
        assert!(!producers.set_retention(Retention { secs: 100, ids: 10 }));
        assert_eq!(producers.ids(), 1);
        assert!(producers.set_retention(Retention { secs: 100, ids: 11 }));
        producers.check();
        assert_eq!((producers.ids(), producers.added), (0, 1));
    }

    #[test]
    fn draining_frees_everything_in_steps() {
        let mut producers = producers(100, 10);
        for number in 0..25_u8 {
            producers.remember(&[number % 5], &[number], id(1), 0);
        }
        let mut budget = 10;
        let mut steps = 0;
        while !producers.is_empty() {
            producers.drain(&mut budget);
            budget = 10;
            steps += 1;
        }
        assert_eq!((producers.ids(), steps), (0, 3));
    }
}
