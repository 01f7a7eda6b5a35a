//! Changes a hash or set whose elements have deadlines, or sets the first such deadline.
//!
//! A listpack is copied out of its record, changed, and written back once. A hash table is changed in place.

use super::packed::{ELEMENTS_MAX, push_deadlines};
use super::{Packed, earliest, is_expiring_tag, live, tag_for, width_of};
use crate::value::hash::Limits;
use crate::value::table::Table;
use crate::value::{Item, Kind, PACK_BYTES_MAX, Value, item_of, kind_of, with_text};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Listpack};
use dovetail_memory::{Body, EntryMut, NewBody, Shape};

/// Says what happens to the deadline of a field or member when a write sets its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptDeadline {
    /// The deadline stays.
    Yes,
    /// The deadline is removed.
    No,
}

/// A small collection that was copied out of its record for editing.
#[derive(Debug)]
pub(super) struct Small {
    pub(super) pack: Vec<u8>,
    /// Index and deadline of each element that has one, in the order of the elements.
    pub(super) deadlines: Vec<(usize, u64)>,
    /// The number of listpack items for each element: 2 for a field with its value, 1 for a member.
    width: usize,
}

impl Small {
    /// An empty hash or set.
    pub(super) fn new(kind: Kind) -> Self {
        Self::read(tag_for(kind, false), &EMPTY)
    }

    fn read(tag: u8, bytes: &[u8]) -> Self {
        let width = width_of(tag).into();
        if !is_expiring_tag(tag) {
            return Self {
                pack: bytes.to_vec(),
                deadlines: Vec::new(),
                width,
            };
        }
        let packed = Packed::new(bytes);
        Self {
            pack: packed.pack.as_bytes().to_vec(),
            deadlines: packed.deadlines().collect(),
            width,
        }
    }

    fn pack(&self) -> Listpack<'_> {
        Listpack::new(&self.pack)
    }

    pub(super) fn len(&self) -> usize {
        self.pack().len() / self.width
    }

    /// The index of `element` in the collection, and its byte offset in the listpack.
    pub(super) fn find(&self, element: &[u8]) -> Option<(usize, usize)> {
        live::find(self.pack(), element, self.width)
    }

    /// Searches `deadlines` for element `index`. Returns `Ok` with its position there, or `Err` with the position at
    /// which to insert it.
    fn place(&self, index: usize) -> Result<usize, usize> {
        self.deadlines.binary_search_by_key(&index, |(own, _)| *own)
    }

    pub(super) fn set_deadline(&mut self, index: usize, deadline: Option<u64>) {
        match (self.place(index), deadline) {
            (Ok(place), Some(at)) => self.deadlines[place].1 = at,
            (Ok(place), None) => drop(self.deadlines.remove(place)),
            (Err(place), Some(at)) => self.deadlines.insert(place, (index, at)),
            (Err(_), None) => {}
        }
    }

    /// Sets the value of an element, or adds it. Returns false if the limits do not allow that.
    pub(super) fn set(&mut self, element: &[u8], value: &[u8], limits: &Limits) -> bool {
        let found = self.find(element);
        let longest = element.len().max(value.len());
        let fits = longest <= limits.value_bytes
            && (found.is_some() || self.len() < limits.entries.min(ELEMENTS_MAX))
            && self.pack.len() + element.len() + value.len() <= PACK_BYTES_MAX;
        if !fits {
            return false;
        }
        let value = Encoded::new(item_of(value));
        match found {
            Some((_, at)) if self.width == 2 => {
                let at = self.pack().next(at);
                listpack::replace(&mut self.pack, at, &value);
            }
            Some(_) => {}
            None => {
                let (end, element) = (self.pack.len(), Encoded::new(item_of(element)));
                listpack::insert_all(&mut self.pack, end, &[element, value][..self.width]);
            }
        }
        true
    }

    fn remove(&mut self, index: usize, at: usize) {
        let end = (0..self.width).fold(at, |at, _| self.pack().next(at));
        listpack::remove(&mut self.pack, at, end, self.width);
        self.set_deadline(index, None);
        let behind = self.deadlines.iter_mut().filter(|(own, _)| *own > index);
        behind.for_each(|(own, _)| *own -= 1);
    }

    /// Removes the element with the earliest deadline if it has expired at `now_ms`, and passes it to `seen` first.
    /// Returns whether it removed one.
    fn take_due(&mut self, now_ms: u64, seen: &mut dyn FnMut(&[u8])) -> bool {
        let due = self.deadlines.iter().filter(|(_, at)| *at <= now_ms);
        let Some(&(index, _)) = due.min_by_key(|(_, at)| *at) else {
            return false;
        };
        let at = self.pack().seek(index * self.width);
        with_text(self.pack().item(at), seen);
        self.remove(index, at);
        true
    }

    pub(super) fn into_table(self, limits: &Limits) -> Table {
        let shape = match self.width {
            2 => Shape::Pairs,
            _ => Shape::Members,
        };
        let mut table = Table::new(shape, &limits.hasher);
        let mut items = self.pack().iter();
        let mut deadlines = self.deadlines.iter().peekable();
        for index in 0..self.len() {
            let element = items.next().unwrap_or(Item::Bytes(&[]));
            let value = match self.width {
                2 => items.next().unwrap_or(Item::Bytes(&[])),
                _ => Item::Bytes(&[]),
            };
            let deadline = deadlines.next_if(|(own, _)| *own == index);
            with_text(element, |element| {
                with_text(value, |value| table.insert(element, value));
                if let Some((_, at)) = deadline {
                    table.set_deadline(element, Some(*at));
                }
            });
        }
        debug_assert_eq!(table.len(), self.len(), "the listpack has an element twice");
        table
    }
}

/// The form in which the editor holds the collection: a copy outside the record, or the stored table itself.
#[derive(Debug)]
enum Form {
    Small(Small),
    /// The collection has become too large for a listpack.
    New(Box<Table>),
    /// The collection is a hash table, which is changed in place.
    InPlace,
}

/// Changes one collection; see [`edit`]. Expired elements count as missing.
#[derive(Debug)]
pub struct Editor<'e, 's> {
    entry: &'e mut EntryMut<'s, Value>,
    kind: Kind,
    form: Form,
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
    let kind = kind_of(entry.as_ref());
    assert!(
        matches!(kind, Kind::Hash | Kind::Set),
        "only fields and members have deadlines"
    );
    let (noted, now_ms) = (earliest(entry.as_ref()), entry.as_ref().now_ms());
    let form = match entry.body() {
        Body::Bytes(bytes) => Form::Small(Small::read(entry.tag(), bytes)),
        _ => Form::InPlace,
    };
    let mut editor = Editor {
        entry,
        kind,
        form,
        now_ms,
        is_changed: false,
    };
    let result = change(&mut editor);
    if editor.is_changed {
        editor.write_back();
        // Update the store's index of element deadlines only if the earliest deadline has moved earlier. An outdated
        // earlier time is harmless: active expiry just checks the value too soon.
        if let Some(at) = earliest(entry.as_ref())
            && noted.is_none_or(|noted| at < noted)
        {
            entry.note_inner_deadline(at, earliest);
        }
    }
    result
}

impl Editor<'_, '_> {
    fn table(&self) -> &Table {
        match (&self.form, self.entry.body()) {
            (Form::New(table), _) => table,
            (_, Body::Object(Value::Hash(table) | Value::Set(table))) => table,
            _ => unreachable!("a small collection has no hash table"),
        }
    }

    fn table_mut(&mut self) -> &mut Table {
        match (&mut self.form, self.entry.object_mut()) {
            (Form::New(table), _) => table,
            (_, Some(Value::Hash(table) | Value::Set(table))) => table,
            _ => unreachable!("a small collection has no hash table"),
        }
    }

    /// Whether the collection has no elements at all, not even expired ones.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            Form::Small(small) => small.pack().is_empty(),
            _ => self.table().is_empty(),
        }
    }

    /// Like `deadline`, but also finds an `element` that has expired and is still stored.
    fn stored(&self, element: &[u8]) -> Option<Option<u64>> {
        match &self.form {
            Form::Small(small) => {
                let (index, _) = small.find(element)?;
                let place = small.place(index);
                Some(place.ok().map(|place| small.deadlines[place].1))
            }
            _ => {
                let table = self.table();
                table.contains(element).then(|| table.deadline(element))
            }
        }
    }

    fn is_live(&self, stored: Option<Option<u64>>) -> bool {
        stored.is_some_and(|deadline| deadline.is_none_or(|at| at > self.now_ms))
    }

    /// The deadline of `element`; `None` if there is no such element, `Some(None)` if it has no deadline.
    #[must_use]
    pub fn deadline(&self, element: &[u8]) -> Option<Option<u64>> {
        let stored = self.stored(element);
        stored.filter(|_| self.is_live(stored))
    }

    /// Calls `with` with the value of `element`, if it exists. The value of a member is empty.
    pub fn value<R>(&self, element: &[u8], with: impl FnOnce(Item<'_>) -> R) -> Option<R> {
        self.deadline(element)?;
        Some(match &self.form {
            Form::Small(small) if small.width == 2 => {
                let (_, at) = small.find(element)?;
                with(small.pack().item(small.pack().next(at)))
            }
            Form::Small(_) => with(Item::Bytes(&[])),
            _ => with(Item::Bytes(self.table().value_of(element)?)),
        })
    }

    /// Sets the value of `element`, which is empty for a member, or adds the element. Returns whether it is new.
    pub fn set(
        &mut self,
        element: &[u8],
        value: &[u8],
        kept: KeptDeadline,
        limits: &Limits,
    ) -> bool {
        let stored = self.stored(element);
        let was_there = self.is_live(stored);
        if let Form::Small(small) = &mut self.form
            && !small.set(element, value, limits)
        {
            self.make_large(limits);
        }
        if !matches!(self.form, Form::Small(_)) {
            self.table_mut().insert(element, value);
        }
        self.is_changed = true;
        if stored.flatten().is_some() && (kept == KeptDeadline::No || !was_there) {
            self.write_deadline(element, None);
        }
        !was_there
    }

    /// Sets or removes the deadline of `element`, which must exist.
    pub fn set_deadline(&mut self, element: &[u8], deadline: Option<u64>, limits: &Limits) {
        debug_assert!(
            self.deadline(element).is_some(),
            "the reply confirms a deadline that was not set"
        );
        if matches!(&self.form, Form::Small(small) if small.len() > ELEMENTS_MAX) {
            self.make_large(limits);
        }
        self.write_deadline(element, deadline);
    }

    fn write_deadline(&mut self, element: &[u8], deadline: Option<u64>) {
        self.is_changed = true;
        if let Form::Small(small) = &mut self.form {
            if let Some((index, _)) = small.find(element) {
                small.set_deadline(index, deadline);
            }
        } else {
            self.table_mut().set_deadline(element, deadline);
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
        if let Form::Small(small) = &mut self.form {
            if let Some((index, at)) = small.find(element) {
                small.remove(index, at);
            }
        } else {
            self.table_mut().remove(element);
        }
        was_there
    }

    /// Removes `element` if it has expired. Returns whether it did.
    pub(super) fn take_if_due(&mut self, element: &[u8]) -> bool {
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
        if let Form::Small(small) = &mut self.form {
            (0..most).all(|_| small.take_due(now_ms, seen));
        } else {
            self.table_mut().take_due(now_ms, most, seen);
        }
    }

    fn make_large(&mut self, limits: &Limits) {
        if let Form::Small(small) = std::mem::replace(&mut self.form, Form::InPlace) {
            self.form = Form::New(Box::new(small.into_table(limits)));
            self.is_changed = true;
        }
    }

    /// Writes the collection back if it was edited outside its record, and updates the record's tag.
    fn write_back(self) {
        let old = self.entry.tag();
        let has_deadlines = match &self.form {
            Form::Small(small) => !small.deadlines.is_empty(),
            _ => self.table().has_deadlines(),
        };
        let mut tag = tag_for(self.kind, has_deadlines);
        if has_deadlines && is_expiring_tag(old) {
            // Keep the old tag: its lowest bit belongs to the store's index of element deadlines.
            tag = old;
        }
        match self.form {
            Form::Small(mut small) => {
                if has_deadlines {
                    push_deadlines(&mut small.pack, &small.deadlines);
                }
                self.entry.set(tag, NewBody::Bytes(&small.pack));
            }
            Form::New(table) => {
                let value = match self.kind {
                    Kind::Hash => Value::Hash(table),
                    _ => Value::Set(table),
                };
                self.entry.set(tag, NewBody::Object(Box::new(value)));
            }
            Form::InPlace => self.entry.set_tag(tag),
        }
    }
}
