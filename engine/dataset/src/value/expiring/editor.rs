//! Changes a hash or set whose elements have TTLs, or sets the first such TTL.
//!
//! A listpack is copied out of its record, changed, and written back once. A hash table is changed in place.

use super::packed::{ELEMENTS_MAX, push_expire_times};
use super::{Packed, earliest, is_expiring_tag, tag_for, tag_without_ttls, width_of};
use crate::value::hash::{self, Encoding, Layout, Limits, TABLE_BYTES_MAX, TABLE_FIELDS_MAX};
use crate::value::table::Table;
use crate::value::{ElementHasher, Item, Kind, PACK_BYTES_MAX, Value, item_of, kind_of, with_text};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Finder, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef};
use std::cell::Cell;

/// A collection with more TTLs than this leaves its record. With 100 of them, a write takes three times as long there as in
/// a table, and with 500 five times.
pub(super) const RECORD_TTLS_MAX: usize = 32;

/// Says what happens to the expire time of a field or member when a write sets its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptExpireTime {
    /// The expire time stays.
    Yes,
    /// The expire time is removed.
    No,
}

/// A small collection that was copied out of its record for editing.
#[derive(Debug)]
pub(super) struct Small {
    pack: Vec<u8>,
    /// Index and expire time of each element that has one, in the order of the elements.
    pub(super) expire_times: Vec<(usize, u64)>,
    /// The number of listpack items for each element: 2 for a field with its value, 1 for a member.
    width: usize,
    encoding: Encoding,
    /// The seed of a packed table; see the module `packed`. A hash without TTLs stores none, and gets it before it needs it.
    table_seed: Option<u64>,
    finder: Cell<Finder>,
}

impl Small {
    /// An empty hash or set.
    pub(super) fn new(kind: Kind) -> Self {
        Self::of_listpack(tag_without_ttls(kind), EMPTY.to_vec())
    }

    fn of_listpack(tag: u8, pack: Vec<u8>) -> Self {
        Self {
            pack,
            expire_times: Vec::new(),
            width: width_of(tag).into(),
            encoding: Encoding::Listpack,
            table_seed: None,
            finder: Cell::default(),
        }
    }

    /// Copies the collection out of `entry`; `None` if it is a hash table.
    fn read(entry: EntryRef<'_, Value>) -> Option<Self> {
        let tag = entry.tag();
        let Body::Bytes(bytes) = entry.body() else {
            return None;
        };
        if let Some(layout) = Layout::new(tag, bytes) {
            let mut small = Self::of_listpack(tag, layout.to_pairs(entry.templates()));
            small.encoding = layout.encoding;
            return Some(small);
        }
        if !is_expiring_tag(tag) {
            return Some(Self::of_listpack(tag, bytes.to_vec()));
        }

        let packed = Packed::new(bytes);
        // Leave room for the expire times, which `into_record` appends again.
        let mut pack = Vec::with_capacity(bytes.len());
        pack.extend_from_slice(packed.pack.as_bytes());
        let mut small = Self::of_listpack(tag, pack);
        small.expire_times = packed.expire_times().collect();
        if let Some(seed) = packed.table_seed {
            small.mark_as_table(seed);
        }
        Some(small)
    }

    /// Makes this a packed table. It gets `seed` unless it has one.
    fn mark_as_table(&mut self, seed: u64) {
        self.encoding = Encoding::Table;
        self.table_seed.get_or_insert(seed);
    }

    /// The elements of `table`, which has no TTLs, as a packed table. `None` if it is too large for that.
    fn of_table(kind: Kind, table: &Table, limits: &Limits) -> Option<Self> {
        if table.len() > limits.entries.min(ELEMENTS_MAX)
            || table.bytes_if_whole()? > TABLE_BYTES_MAX
        {
            return None;
        }

        let mut small = Self::with_elements_of(kind, table);
        small.mark_as_table(table.seed());
        Some(small)
    }

    fn with_elements_of(kind: Kind, table: &Table) -> Self {
        let mut small = Self::new(kind);
        for (element, value) in table.iter() {
            small.push(element, value);
        }
        small
    }

    /// Appends an element that the collection lacks.
    fn push(&mut self, element: &[u8], value: &[u8]) {
        let end = self.pack.len();
        let items = [element, value].map(|text| Encoded::new(item_of(text)));
        listpack::insert_all(&mut self.pack, end, &items[..self.width]);
    }

    fn pack(&self) -> Listpack<'_> {
        Listpack::new(&self.pack)
    }

    pub(super) fn len(&self) -> usize {
        self.pack().len() / self.width
    }

    /// The index of `element` in the collection, and its byte offset in the listpack.
    pub(super) fn find(&self, element: &[u8]) -> Option<(usize, usize)> {
        let mut finder = self.finder.get();
        let found = finder.find(self.pack(), &Encoded::new(item_of(element)), self.width);
        self.finder.set(finder);
        found
    }

    /// Searches `expire_times` for element `index`. Returns `Ok` with its position there, or `Err` with the position at
    /// which to insert it.
    fn position(&self, index: usize) -> Result<usize, usize> {
        // Often all elements have a TTL.
        if self
            .expire_times
            .get(index)
            .is_some_and(|(own, _)| *own == index)
        {
            return Ok(index);
        }
        self.expire_times
            .binary_search_by_key(&index, |(own, _)| *own)
    }

    fn expire_time(&self, index: usize) -> Option<u64> {
        Some(self.expire_times[self.position(index).ok()?].1)
    }

    pub(super) fn set_expire_time(&mut self, index: usize, expire_time: Option<u64>) {
        match (self.position(index), expire_time) {
            (Ok(position), Some(at)) => self.expire_times[position].1 = at,
            (Ok(position), None) => drop(self.expire_times.remove(position)),
            (Err(position), Some(at)) => self.expire_times.insert(position, (index, at)),
            (Err(_), None) => {}
        }
    }

    /// Sets the value of an element, or adds it. Returns false if the limits do not allow that.
    pub(super) fn set(&mut self, element: &[u8], value: &[u8], limits: &Limits) -> bool {
        let found = self.find(element);
        if found.is_none() && self.len() >= limits.entries.min(ELEMENTS_MAX) {
            return false;
        }

        // A long element makes this a packed table: still a listpack, but clients see the encoding
        // `hashtable`. It keeps the seed for the hash table that it may become.
        let longest = element.len().max(value.len());
        let is_table = limits.encoding_for(self.encoding, longest) == Encoding::Table;
        let bytes_max = if is_table {
            TABLE_BYTES_MAX
        } else {
            PACK_BYTES_MAX
        };
        if self.pack.len() + element.len() + value.len() > bytes_max {
            return false;
        }
        if is_table {
            self.mark_as_table(limits.hasher.seed());
        }

        match found {
            // A width of 2 means a hash, whose value follows the field. A member has no value.
            Some((_, at)) if self.width == 2 => {
                let at = self.pack().next(at);
                listpack::replace(&mut self.pack, at, &Encoded::new(item_of(value)));
            }
            Some(_) => {}
            None => self.push(element, value),
        }
        true
    }

    fn remove(&mut self, index: usize, at: usize) {
        let end = (0..self.width).fold(at, |at, _| self.pack().next(at));
        listpack::remove(&mut self.pack, at, end, self.width);
        self.finder = Cell::default();
        self.set_expire_time(index, None);
        let behind = self.expire_times.iter_mut().filter(|(own, _)| *own > index);
        behind.for_each(|(own, _)| *own -= 1);
    }

    /// Removes the element with the earliest expire time if it has expired at `now_ms`, and passes it to `seen` first.
    /// Returns whether it removed one.
    fn take_due(&mut self, now_ms: u64, seen: &mut dyn FnMut(&[u8])) -> bool {
        let due = self.expire_times.iter().filter(|(_, at)| *at <= now_ms);
        let Some(&(index, _)) = due.min_by_key(|(_, at)| *at) else {
            return false;
        };
        let at = self.pack().seek(index * self.width);
        with_text(self.pack().item(at), seen);
        self.remove(index, at);
        true
    }

    /// Copies the elements and their expire times to a hash table.
    pub(super) fn to_table(&self, kind: Kind, hasher: &ElementHasher) -> Box<Table> {
        let mut table = Table::from_listpack(kind, self.pack(), hasher);
        debug_assert_eq!(table.len(), self.len(), "the listpack has an element twice");
        for (index, element) in self.pack().iter().step_by(self.width).enumerate() {
            if let Some(at) = self.expire_time(index) {
                with_text(element, |element| table.set_expire_time(element, Some(at)));
            }
        }
        table
    }

    /// The hash table for a collection with more than [`RECORD_TTLS_MAX`] TTLs. `None` for other collections.
    pub(super) fn table_for_many_ttls(&self, kind: Kind, limits: &Limits) -> Option<Box<Table>> {
        if self.expire_times.len() <= RECORD_TTLS_MAX {
            return None;
        }
        let mut table = self.to_table(kind, &limits.hasher);
        table.replaces_listpack = self.encoding == Encoding::Listpack;
        Some(table)
    }

    /// The hash table for a packed table that has no TTLs and cannot stay in its record without them. `None` for other
    /// collections.
    pub(super) fn unpacked(&self, kind: Kind) -> Option<Box<Table>> {
        let seed = self.table_seed?;
        let is_small_hash = kind == Kind::Hash && self.len() <= TABLE_FIELDS_MAX;
        if is_small_hash || !self.expire_times.is_empty() {
            return None;
        }
        Some(self.to_table(kind, &ElementHasher::new(seed)))
    }

    /// The tag and the body of a record, for a collection that is not [`Self::unpacked`].
    pub(super) fn into_record(mut self, kind: Kind) -> (u8, Vec<u8>) {
        let has_ttls = !self.expire_times.is_empty();
        if has_ttls {
            push_expire_times(&mut self.pack, &self.expire_times, self.table_seed);
        } else if self.encoding == Encoding::Table {
            debug_assert_eq!(kind, Kind::Hash, "a set becomes a real hash table");
            let mut body = Vec::new();
            let tag = hash::begin_body(self.encoding, &mut body);
            body.extend_from_slice(&self.pack);
            return (tag, body);
        }
        (tag_for(kind, has_ttls), self.pack)
    }
}

/// Sets the value of an element of `table`, or adds it. Returns whether it is new.
pub(super) fn set_in_table(
    table: &mut Table,
    element: &[u8],
    value: &[u8],
    limits: &Limits,
) -> bool {
    let is_new = table.insert(element, value);
    table.replaces_listpack &= limits.allows(table.len(), element.len().max(value.len()));
    is_new
}

/// Changes one collection; see [`edit`]. Expired elements count as missing.
#[derive(Debug)]
pub struct Editor<'e, 's> {
    entry: &'e mut EntryMut<'s, Value>,
    kind: Kind,
    /// A copy of the collection while it is a listpack. `None` for a hash table, which is changed in place.
    small: Option<Small>,
    /// The earliest expire time before the edit.
    earliest_before: Option<u64>,
    now_ms: u64,
    is_changed: bool,
}

/// Lets `change` edit the hash or set in `entry`. Afterwards the collection may be empty; the caller then removes the
/// key. A set must not be an intset.
///
/// # Panics
/// When `entry` holds another type.
pub fn edit<R>(
    entry: &mut EntryMut<'_, Value>,
    change: impl FnOnce(&mut Editor<'_, '_>) -> R,
) -> R {
    let mut editor = Editor::new(entry);
    let result = change(&mut editor);
    if editor.is_changed {
        editor.write_back();
    }
    result
}

impl<'e, 's> Editor<'e, 's> {
    fn new(entry: &'e mut EntryMut<'s, Value>) -> Self {
        let kind = kind_of(entry.as_ref());
        assert!(
            matches!(kind, Kind::Hash | Kind::Set),
            "only fields and members have deadlines"
        );
        Self {
            kind,
            small: Small::read(entry.as_ref()),
            earliest_before: earliest(entry.as_ref()),
            now_ms: entry.as_ref().now_ms(),
            is_changed: false,
            entry,
        }
    }

    fn table(&self) -> &Table {
        match self.entry.body() {
            Body::Object(Value::Hash(table) | Value::Set(table)) => table,
            _ => unreachable!("a small collection has no hash table"),
        }
    }

    fn table_mut(&mut self) -> &mut Table {
        match self.entry.object_mut() {
            Some(Value::Hash(table) | Value::Set(table)) => table,
            _ => unreachable!("a small collection has no hash table"),
        }
    }

    /// Whether the collection has no elements at all, not even expired ones.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match &self.small {
            Some(small) => small.pack().is_empty(),
            _ => self.table().is_empty(),
        }
    }

    /// Like `expire_time`, but also finds an `element` that has expired and is still stored.
    fn stored(&self, element: &[u8]) -> Option<Option<u64>> {
        match &self.small {
            Some(small) => Some(small.expire_time(small.find(element)?.0)),
            _ => self.table().stored_expire_time(element),
        }
    }

    fn is_live(&self, stored: Option<Option<u64>>) -> bool {
        stored.is_some_and(|expire_time| expire_time.is_none_or(|at| at > self.now_ms))
    }

    /// The expire time of `element`; `None` if there is no such element, `Some(None)` if it has no TTL.
    #[must_use]
    pub fn expire_time(&self, element: &[u8]) -> Option<Option<u64>> {
        let stored = self.stored(element);
        if self.is_live(stored) { stored } else { None }
    }

    /// Calls `with` with the value of `element`, if it exists. The value of a member is empty.
    pub fn value<R>(&self, element: &[u8], with: impl FnOnce(Item<'_>) -> R) -> Option<R> {
        self.expire_time(element)?;
        Some(match &self.small {
            Some(small) if small.width == 2 => {
                let (_, at) = small.find(element)?;
                with(small.pack().item(small.pack().next(at)))
            }
            Some(_) => with(Item::Bytes(&[])),
            _ => with(Item::Bytes(self.table().value_of(element)?)),
        })
    }

    /// Sets the value of `element`, which is empty for a member, or adds the element. Returns
    /// whether it is new. `kept` says whether an existing element keeps its TTL.
    pub fn set(
        &mut self,
        element: &[u8],
        value: &[u8],
        kept: KeptExpireTime,
        limits: &Limits,
    ) -> bool {
        self.is_changed = true;
        if self.small.is_none() && kept == KeptExpireTime::No {
            // The two changes tell what was there, so neither structure is searched twice.
            let now_ms = self.now_ms;
            let table = self.table_mut();
            let is_new = set_in_table(table, element, value, limits);
            return is_new
                || table
                    .take_expire_time(element)
                    .is_some_and(|at| at <= now_ms);
        }

        // `stored` also finds an expired element. The inner option is its expire time.
        let stored = self.stored(element);
        let existed = self.is_live(stored);

        if let Some(small) = &mut self.small
            && !small.set(element, value, limits)
        {
            self.make_large(limits);
        }
        if self.small.is_none() {
            set_in_table(self.table_mut(), element, value, limits);
        }

        // An expired element counts as new, so it never keeps its old TTL.
        if stored.flatten().is_some() && (kept == KeptExpireTime::No || !existed) {
            self.write_expire_time(element, None);
        }
        !existed
    }

    /// Sets or removes the TTL of `element`, which must exist.
    pub fn set_expire_time(&mut self, element: &[u8], expire_time: Option<u64>, limits: &Limits) {
        debug_assert!(
            self.expire_time(element).is_some(),
            "the reply confirms a deadline that was not set"
        );
        if matches!(&self.small, Some(small) if small.len() > ELEMENTS_MAX) {
            self.make_large(limits);
        }
        if expire_time.is_some()
            && self.small.is_none()
            && !self.table().has_ttls()
            && !self.table().replaces_listpack
        {
            self.small = Small::of_table(self.kind, self.table(), limits);
        }
        if let Some(small) = &mut self.small
            && small.encoding == Encoding::Table
        {
            small.mark_as_table(limits.hasher.seed());
        }
        self.write_expire_time(element, expire_time);

        if let Some(small) = &self.small
            && let Some(table) = small.table_for_many_ttls(self.kind, limits)
        {
            self.store_table(table);
        }
    }

    fn write_expire_time(&mut self, element: &[u8], expire_time: Option<u64>) {
        self.is_changed = true;
        if let Some(small) = &mut self.small {
            if let Some((index, _)) = small.find(element) {
                small.set_expire_time(index, expire_time);
            }
        } else {
            self.table_mut().set_expire_time(element, expire_time);
        }
    }

    /// Removes `element`. Returns whether it existed.
    pub fn remove(&mut self, element: &[u8]) -> bool {
        let stored = self.stored(element);
        if stored.is_none() {
            return false;
        }
        let was_there = self.is_live(stored);
        self.is_changed = true;
        if let Some(small) = &mut self.small {
            if let Some((index, at)) = small.find(element) {
                small.remove(index, at);
            }
        } else {
            self.table_mut().remove(element);
        }
        was_there
    }

    /// Removes `element` if it has expired and is in memory. Returns whether it did.
    pub(super) fn take_if_due(&mut self, element: &[u8]) -> bool {
        // The caller passes all arguments of a request. The pages of those that the command uses are in memory.
        if self.small.is_none() && self.table().is_cold(element) {
            return false;
        }

        let stored = self.stored(element);
        let is_due = stored.is_some() && !self.is_live(stored);
        if is_due {
            self.remove(element);
        }
        is_due
    }

    /// Removes up to `most` expired elements, the earliest first, after calling `seen` with each.
    pub(super) fn take_due(&mut self, most: usize, seen: &mut dyn FnMut(&[u8])) {
        let now_ms = self.now_ms;
        self.is_changed = true;
        if let Some(small) = &mut self.small {
            (0..most).all(|_| small.take_due(now_ms, seen));
        } else {
            self.table_mut().take_due(now_ms, most, seen);
        }
    }

    /// Stores the collection in its record as a hash table, if it is a listpack.
    fn make_large(&mut self, limits: &Limits) {
        if let Some(small) = &self.small {
            self.store_table(small.to_table(self.kind, &limits.hasher));
        }
    }

    fn store_table(&mut self, table: Box<Table>) {
        let value = Value::of_table(self.kind, table);
        let tag = match self.entry.tag() {
            tag if is_expiring_tag(tag) => tag,
            _ => tag_without_ttls(self.kind),
        };
        self.entry.set(tag, value.into_body());
        self.small = None;
        self.is_changed = true;
    }

    /// Converts a table without TTLs back to the listpack that it replaces, if any. With cold pages, it stays a table.
    fn restore_listpack(&mut self) {
        if self.small.is_none()
            && std::mem::take(&mut self.table_mut().replaces_listpack)
            && self
                .table()
                .bytes_if_whole()
                .is_some_and(|bytes| bytes <= PACK_BYTES_MAX)
        {
            self.small = Some(Small::with_elements_of(self.kind, self.table()));
        }
    }

    /// Writes a listpack back to its record, and updates the record's tag and the store's expiry index.
    fn write_back(mut self) {
        let has_ttls = match &self.small {
            Some(small) => !small.expire_times.is_empty(),
            None => self.table().has_ttls(),
        };
        if !has_ttls {
            self.restore_listpack();
        }
        let tag = match self.entry.tag() {
            // Keep the old tag: its lowest bit belongs to the store's index of element expire times.
            old if has_ttls && is_expiring_tag(old) => old,
            _ => tag_for(self.kind, has_ttls),
        };

        match self.small {
            Some(small) => match small.unpacked(self.kind) {
                Some(table) => self
                    .entry
                    .set(tag, Value::of_table(self.kind, table).into_body()),
                None => {
                    let (own_tag, body) = small.into_record(self.kind);
                    hash::store(self.entry, if has_ttls { tag } else { own_tag }, &body);
                }
            },
            None => self.entry.set_tag(tag),
        }

        // Update the index only if the earliest expire time has moved earlier. An outdated earlier time is harmless:
        // active expiry just checks the value too soon.
        if let Some(at) = earliest(self.entry.as_ref())
            && self.earliest_before.is_none_or(|before| at < before)
        {
            self.entry.note_inner_expire_time(at, earliest);
        }
    }
}
