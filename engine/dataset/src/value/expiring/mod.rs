//! Hash field expiration, or TTLs inside a value: the fields of a hash and the members of a set expire one by one.
//!
//! Both are called elements here. A small collection stays in the record of its key, with the expire times appended to
//! its listpack (`packed`), and so does a hash table of a few kilobytes. A larger one gets a tree of the elements with a
//! TTL, ordered by time ([`super::table`]). A collection without TTLs has neither.
//!
//! Each command reads all expire times in a record, so a collection with many of them becomes a table at any size. Clients
//! still see the encoding `listpackex` ([`replaces_listpack`]), and the listpack comes back when the last TTL is gone.
//!
//! An expired element stays stored until the keyspace removes it ([`take_due`]), or until the primary deletes it.
//! Meanwhile [`LiveView`] hides it; `HashRef` and `SetRef` use that view for all reads. If all elements have
//! expired, the key itself counts as missing ([`is_hollow`]). All changes go through [`Editor`].
//!
//! With tiering, a table keeps its tree while its pages are cold. A value that is cold as a whole leaves an
//! [`InnerSummary`] in its record.
//!
//! Invariants: 1. the record has the tag [`TAG_HASH_EXPIRING`] or [`TAG_SET_EXPIRING`] if and only if an element has a
//! TTL. 2. The index of the store knows the earliest expire time of each value. Cost: while no element has expired,
//! expire times add one comparison to a read. Changing a small collection copies it.

mod editor;
mod live;
mod loader;
mod packed;
#[cfg(test)]
mod tests;

pub use editor::{Editor, KeptExpireTime, edit};
pub use live::LiveView;
pub use loader::ElementLoader;
use packed::Packed;
pub(super) use packed::packed;

use super::hash::HashRef;
use super::set::SetRef;
use super::table::Table;
use super::{Item, Kind, TAG_HASH_EXPIRING, TAG_SET_EXPIRING, Value, kind_of, kind_of_tag};
use dovetail_memory::listpack::Finder;
use dovetail_memory::{Body, EntryMut, EntryRef, INNER_TAGS, InnerSummary};

/// The highest expire time that a field or member may have, in unix milliseconds. Redis has the same limit.
pub const EXPIRE_TIME_MAX: u64 = (1 << 46) - 1;

/// Whether a record with this tag holds a collection whose elements have TTLs.
#[must_use]
#[inline]
pub const fn is_expiring_tag(tag: u8) -> bool {
    tag >= INNER_TAGS
}

/// A hash or set whose elements have TTLs, as a listpack or as a hash table.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    /// A listpack with TTLs, and its number of items for each element: 2 for a field with its value, else 1.
    Packed(&'a [u8], u8),
    Table(&'a Table),
}

impl<'a> Source<'a> {
    /// The collection in `entry`; `None` if no element has a TTL.
    fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        let tag = entry.tag();
        if !is_expiring_tag(tag) {
            return None;
        }
        match entry.body() {
            Body::Bytes(bytes) => Some(Self::Packed(bytes, width_of(tag))),
            Body::Object(Value::Hash(table) | Value::Set(table)) => Some(Self::Table(table)),
            _ => None,
        }
    }

    /// The number of stored elements, including the expired ones.
    fn stored_len(self) -> usize {
        match self {
            Self::Packed(bytes, width) => Packed::new(bytes).pack.len() / usize::from(width),
            Self::Table(table) => table.len(),
        }
    }

    /// The number of buckets of the hash table. A listpack counts as one bucket.
    fn buckets(self) -> usize {
        match self {
            Self::Packed(..) => 1,
            Self::Table(table) => table.buckets(),
        }
    }

    /// How many elements have expired at `now_ms`.
    fn due_len(self, now_ms: u64) -> usize {
        match self {
            Self::Packed(bytes, _) => {
                let expire_times = Packed::new(bytes).expire_times();
                expire_times.filter(|(_, at)| *at <= now_ms).count()
            }
            Self::Table(table) => table.due_len(now_ms),
        }
    }

    fn earliest_after(self, now_ms: u64) -> Option<u64> {
        match self {
            Self::Packed(bytes, _) => {
                let expire_times = Packed::new(bytes).expire_times().map(|(_, at)| at);
                expire_times.filter(|at| *at > now_ms).min()
            }
            Self::Table(table) => table.expire_time_at(table.due_len(now_ms)),
        }
    }

    /// The latest expire time that has passed at `now_ms`.
    fn latest_due(self, now_ms: u64) -> Option<u64> {
        match self {
            Self::Packed(bytes, _) => {
                let expire_times = Packed::new(bytes).expire_times().map(|(_, at)| at);
                expire_times.filter(|at| *at <= now_ms).max()
            }
            Self::Table(table) => table.expire_time_at(table.due_len(now_ms).checked_sub(1)?),
        }
    }

    /// The expire time that is cheapest to read.
    fn any_expire_time(self) -> Option<u64> {
        match self {
            Self::Packed(bytes, _) => Packed::new(bytes).expire_times().next().map(|(_, at)| at),
            Self::Table(table) => table.first_expire_time(),
        }
    }

    fn earliest(self) -> Option<u64> {
        match self {
            Self::Packed(bytes, _) => Packed::new(bytes).earliest(),
            Self::Table(table) => table.first_expire_time(),
        }
    }
}

/// The number of listpack items for each element in a record with this tag: 2 for a hash, 1 for a set.
fn width_of(tag: u8) -> u8 {
    match kind_of_tag(tag) {
        Kind::Hash => 2,
        _ => 1,
    }
}

/// The tag for a hash or a set in which no element has a TTL.
pub(crate) fn tag_without_ttls(kind: Kind) -> u8 {
    match kind {
        Kind::Hash => super::TAG_HASH,
        _ => super::TAG_SET,
    }
}

/// The tag for a collection of this kind, depending on whether an element has a TTL.
pub(crate) fn tag_for(kind: Kind, has_ttls: bool) -> u8 {
    match kind {
        _ if !has_ttls => tag_without_ttls(kind),
        Kind::Hash => TAG_HASH_EXPIRING,
        _ => TAG_SET_EXPIRING,
    }
}

/// The collection in `entry` without its expired elements; `None` unless it is a collection of this `kind` with TTLs.
/// For a set, the caller converts the result to the same variant of `SetRef`.
#[cold]
pub(super) fn shown(entry: EntryRef<'_, Value>, kind: Kind) -> Option<HashRef<'_>> {
    let source = Source::of(entry)?;
    if kind_of(entry) != kind {
        return None;
    }

    let now_ms = entry.now_ms();
    Some(match source {
        _ if source.earliest().is_some_and(|at| at <= now_ms) => {
            HashRef::Live(LiveView::new(source, now_ms))
        }
        Source::Packed(bytes, _) => HashRef::Small(Packed::new(bytes).pack),
        Source::Table(table) => HashRef::Large(table),
    })
}

/// Whether `entry` holds a table with TTLs that clients see as a listpack.
pub(crate) fn replaces_listpack(entry: EntryRef<'_, Value>) -> bool {
    matches!(Source::of(entry), Some(Source::Table(table)) if table.replaces_listpack)
}

/// Whether snapshots encode the collection with TTLs in `entry` as a listpack, and not as a hash table.
pub(crate) fn is_listpack(entry: EntryRef<'_, Value>) -> bool {
    match Source::of(entry) {
        Some(Source::Packed(bytes, _)) => Packed::new(bytes).table_seed.is_none(),
        _ => false,
    }
}

/// The earliest expire time of an element in `entry`, in unix milliseconds; `None` if none has one. After
/// `postpone_expiry`, it is the time of the next attempt instead.
#[must_use]
pub fn earliest(entry: EntryRef<'_, Value>) -> Option<u64> {
    if entry.is_cold() {
        return Some(cold_summary(entry)?.earliest);
    }
    match Source::of(entry)? {
        source @ Source::Table(table) => Some(source.earliest()?.max(table.next_expiry())),
        source @ Source::Packed(..) => source.earliest(),
    }
}

/// The summary of the elements that the record keeps if its value is cold as a whole.
fn cold_summary(entry: EntryRef<'_, Value>) -> Option<InnerSummary> {
    entry.stub()?.inner
}

/// The summary that the record of the hot `entry` keeps when its value becomes cold; `None` if no
/// element has a TTL.
pub(crate) fn summarize(entry: EntryRef<'_, Value>) -> Option<InnerSummary> {
    let source = Source::of(entry)?;
    let elements = source.stored_len();
    let latest = match source {
        Source::Table(table) => table.last_expire_time(),
        Source::Packed(..) if source.due_len(EXPIRE_TIME_MAX) < elements => None,
        Source::Packed(..) => source.latest_due(EXPIRE_TIME_MAX),
    };
    Some(InnerSummary {
        earliest: source.earliest()?,
        latest: latest.unwrap_or(u64::MAX),
        elements: u32::try_from(elements).unwrap_or(u32::MAX),
    })
}

/// Keeps active expiry away from `entry` until `until_ms`, because its expired elements cannot be read from the cold
/// store. They stay hidden. A value whose elements have all expired needs no read, so the delay ends then.
pub(crate) fn postpone_expiry(entry: &mut EntryMut<'_, Value>, until_ms: u64) {
    if let Some(mut stub) = entry.as_ref().stub() {
        if let Some(summary) = &mut stub.inner {
            summary.earliest = until_ms.min(summary.latest);
        }
        entry.set_stub(stub);
    } else if let Some(Value::Hash(table) | Value::Set(table)) = entry.object_mut() {
        let latest = table.last_expire_time().unwrap_or(u64::MAX);
        table.postpone_expiry(until_ms.min(latest));
    }
}

/// The expire time of `element` in the hash or set in `entry`, in unix milliseconds. `None` if there is no such
/// element, `Some(None)` if it has no TTL.
#[must_use]
pub fn expire_time_of(entry: EntryRef<'_, Value>, element: &[u8]) -> Option<Option<u64>> {
    next_expire_time(entry, &mut Finder::default(), element)
}

/// Like [`expire_time_of`], as a function for several elements. Without an `entry`, all elements are missing.
pub fn expire_times_of(
    entry: Option<EntryRef<'_, Value>>,
) -> impl FnMut(&[u8]) -> Option<Option<u64>> {
    let mut finder = Finder::default();
    move |element| next_expire_time(entry?, &mut finder, element)
}

fn next_expire_time(
    entry: EntryRef<'_, Value>,
    finder: &mut Finder,
    element: &[u8],
) -> Option<Option<u64>> {
    if let Some(source) = Source::of(entry) {
        if let Source::Table(table) = source {
            let stored = table.stored_expire_time(element);
            return stored.filter(|time| time.is_none_or(|at| at > entry.now_ms()));
        }
        let view = LiveView::new(source, entry.now_ms());
        return Some(view.look_up_next(finder, element)?.1);
    }
    let is_there = match kind_of(entry) {
        Kind::Hash => HashRef::of(entry)?.contains_next(finder, element),
        _ => SetRef::of(entry)?.contains(element),
    };
    is_there.then_some(None)
}

/// How many elements of `entry` have not expired. `entry` must be a collection with TTLs.
#[must_use]
pub(super) fn live_len(entry: EntryRef<'_, Value>) -> usize {
    Source::of(entry).map_or(0, |source| LiveView::new(source, entry.now_ms()).len())
}

/// Asserts that the tag of `entry` matches whether its elements have TTLs, and that the expire times are
/// consistent.
pub(super) fn check(entry: EntryRef<'_, Value>) {
    let has_ttls = match entry.body() {
        Body::Object(Value::Hash(table) | Value::Set(table)) => table.has_ttls(),
        _ => is_expiring_tag(entry.tag()),
    };
    assert_eq!(
        has_ttls,
        is_expiring_tag(entry.tag()),
        "whether the tag says that elements have deadlines"
    );
    if let Some(Source::Packed(bytes, width)) = Source::of(entry) {
        packed::check_packed(bytes, width.into());
    }
}

/// How many elements of `entry` have expired, but are still stored. For a cold value of which only some have
/// expired, the number is not known, and the result is 1.
#[must_use]
pub fn hidden_len(entry: EntryRef<'_, Value>) -> usize {
    if let Some(summary) = cold_summary(entry) {
        if summary.latest <= entry.now_ms() {
            return summary.elements as usize;
        }
        return usize::from(summary.earliest <= entry.now_ms());
    }
    Source::of(entry).map_or(0, |source| source.due_len(entry.now_ms()))
}

/// The latest expire time among the expired elements of `entry`, in unix milliseconds; `None` if none has expired.
#[must_use]
pub(crate) fn latest_due(entry: EntryRef<'_, Value>) -> Option<u64> {
    if let Some(summary) = cold_summary(entry) {
        return (summary.latest <= entry.now_ms()).then_some(summary.latest);
    }
    Source::of(entry)?.latest_due(entry.now_ms())
}

/// Whether `entry` is a hash or set all of whose elements have expired. Commands treat such a key as missing.
#[must_use]
#[inline]
pub fn is_hollow(entry: EntryRef<'_, Value>) -> bool {
    is_expiring_tag(entry.tag()) && has_only_expired(entry)
}

#[cold]
fn has_only_expired(entry: EntryRef<'_, Value>) -> bool {
    if let Some(summary) = cold_summary(entry) {
        return summary.latest <= entry.now_ms();
    }
    Source::of(entry).is_some_and(|source| {
        let now_ms = entry.now_ms();
        // Each lookup of the key comes here, and any one element that lives settles it.
        source.any_expire_time().is_some_and(|at| at <= now_ms)
            && source.due_len(now_ms) == source.stored_len()
    })
}

/// Adds the earliest element expire time of `entry` to the store's index. Call it whenever a record gets a whole value
/// that may have TTLs.
#[inline]
pub(crate) fn note_stored(entry: &mut EntryMut<'_, Value>) {
    if is_expiring_tag(entry.tag())
        && let Some(at) = earliest(entry.as_ref())
    {
        entry.note_inner_expire_time(at, earliest);
    }
}

/// Removes up to `most` expired elements, the earliest first, after calling `seen` with each. Returns whether
/// elements are left in the collection.
pub fn take_due(entry: &mut EntryMut<'_, Value>, most: usize, seen: &mut dyn FnMut(&[u8])) -> bool {
    edit(entry, |editor| {
        editor.take_due(most, seen);
        !editor.is_empty()
    })
}

/// Removes the expired elements that `argv` names, after calling `seen` with each. Returns whether elements are
/// left in the collection.
pub(crate) fn take_due_among<'w>(
    entry: &mut EntryMut<'_, Value>,
    argv: &mut dyn Iterator<Item = &'w [u8]>,
    seen: &mut dyn FnMut(&[u8]),
) -> bool {
    edit(entry, |editor| {
        for arg in argv {
            if editor.take_if_due(arg) {
                seen(arg);
            }
        }
        !editor.is_empty()
    })
}

/// Calls `visit` with each element of `entry`, its value (empty for a member) and its expire time (0: none). `expired`
/// says whether expired elements are included.
pub fn each<'a>(
    entry: EntryRef<'a, Value>,
    expired: Expired,
    mut visit: impl FnMut(Item<'a>, Item<'a>, u64),
) {
    if let Some(Source::Table(table)) = Source::of(entry) {
        table.expect_whole();
    }
    let hidden_until = expired.hidden_until(entry);
    for bucket in 0..buckets_of(entry) {
        each_in_bucket(entry, bucket, hidden_until, &mut visit);
    }
}

/// The number of hash table buckets of the collection in `entry`. A listpack counts as one bucket.
pub(crate) fn buckets_of(entry: EntryRef<'_, Value>) -> usize {
    Source::of(entry).map_or(0, Source::buckets)
}

/// Like [`each`], for one bucket. Elements in cold pages, and those with an expire time up to `hidden_until`, are
/// left out.
pub(crate) fn each_in_bucket<'a>(
    entry: EntryRef<'a, Value>,
    bucket: usize,
    hidden_until: u64,
    mut visit: impl FnMut(Item<'a>, Item<'a>, u64),
) {
    if let Some(source) = Source::of(entry) {
        let view = LiveView::new(source, hidden_until);
        view.each_with_ttl(bucket..bucket + 1, &mut |element, value, at| {
            visit(element, value, at);
            true
        });
    }
}

/// Returns the number of elements of `entry`, and their earliest expire time. Ignores the elements whose expire time is
/// `hidden_until` or earlier. `entry` must be a collection with TTLs.
pub(crate) fn len_and_earliest(
    entry: EntryRef<'_, Value>,
    hidden_until: u64,
) -> (usize, Option<u64>) {
    let source = Source::of(entry).expect("the caller has checked the tag");
    let hidden = match hidden_until {
        0 => 0,
        until => source.due_len(until),
    };
    let earliest = match hidden {
        0 => source.earliest(),
        _ => source.earliest_after(hidden_until),
    };
    (source.stored_len() - hidden, earliest)
}

/// Whether [`each`] also visits elements that have expired but are still stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// Expired elements are included. Snapshots use this, because the AOF and the replicas get the removals later.
    Included,
    /// Expired elements are left out: for clients.
    Skipped,
}

impl Expired {
    /// The cutoff time in unix milliseconds: elements of `entry` with an expire time up to this time are left out.
    pub(crate) fn hidden_until(self, entry: EntryRef<'_, Value>) -> u64 {
        match self {
            Self::Included => 0,
            Self::Skipped => entry.now_ms(),
        }
    }
}
