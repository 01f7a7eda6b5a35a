//! When the documents of an index expire, or lose a field.
//!
//! An expired key stays stored until it is removed, which on a replica can take long. Queries count hits without
//! looking at their keys, so the index follows the expiry itself before a query begins.

use crate::schema::Schema;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::expiring::{earliest, expire_times_of, is_expiring_tag, is_hollow};
use dovetail_indexes::Blocks;
use dovetail_seam::index::{DocId, Progress, Steps};
use std::collections::BTreeSet;
use std::num::NonZeroU64;

/// About how much memory an item of [`ExpireTimes::ordered`] takes.
const ORDERED_BYTES: usize = 32;

/// The next expire time of each document that has one, in unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct ExpireTimes {
    by_doc: Blocks<Option<NonZeroU64>>,
    ordered: BTreeSet<(NonZeroU64, DocId)>,
}

impl ExpireTimes {
    pub(super) fn set(&mut self, doc: DocId, time: Option<u64>) {
        let new = time.map(|time| NonZeroU64::new(time).unwrap_or(NonZeroU64::MIN));
        let old = self.by_doc.get(doc).copied().flatten();
        if new == old {
            return;
        }

        if let Some(old) = old {
            self.ordered.remove(&(old, doc));
        }
        *self.by_doc.slot(doc) = new;
        match new {
            Some(new) => _ = self.ordered.insert((new, doc)),
            None => self.by_doc.shrink_at(doc, Option::is_none),
        }
    }

    /// A document whose time is `now_ms` or earlier.
    pub(super) fn first_due(&self, now_ms: u64) -> Option<DocId> {
        let (time, doc) = self.ordered.first()?;
        (time.get() <= now_ms).then_some(*doc)
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_doc.bytes() + self.ordered.len() * ORDERED_BYTES
    }

    /// Frees a part.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> Progress {
        while self.ordered.pop_last().is_some() {
            if !steps.spend(2) {
                return Progress::More;
            }
        }
        self.by_doc.drain(steps, |_| 1)
    }
}

/// Whether readers take the key of `entry` for missing.
pub(super) fn has_expired(entry: Entry<'_>, now_ms: u64) -> bool {
    entry.expire_time().is_some_and(|time| time <= now_ms) || is_hollow(entry)
}

/// When the key of `entry` expires. `now_ms` if it has no field left.
pub(super) fn time_of_key(entry: Entry<'_>, now_ms: u64) -> Option<u64> {
    is_hollow(entry).then_some(now_ms).or(entry.expire_time())
}

/// When the next field of `value` expires that may change its document. `value` may have only the fields of `schema`.
pub(super) fn next_of_fields(value: Entry<'_>, schema: &Schema, now_ms: u64) -> Option<u64> {
    if !is_expiring_tag(value.tag()) {
        return None;
    }

    let first = earliest(value)?;
    if first > now_ms {
        return Some(first);
    }
    // The first one has expired already, and is still stored.
    let mut time_of = expire_times_of(Some(value));
    let paths = schema.paths();
    let times = paths.iter().filter_map(|path| time_of(path).flatten());
    times.filter(|time| *time > now_ms).min()
}
