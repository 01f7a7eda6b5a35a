//! Inserts, changes and removes one entry of a store, and keeps the indexes up to date.

use std::fmt;
use std::ptr::NonNull;

use super::{EntryMut, Store};
use crate::compressed::COMPRESSED_TAG;
use crate::hash::Probe;
use crate::inner_expire_times::Earliest;
use crate::record::{Kind, NewBody, Plan, RecordMut, Stub};
use crate::segment::{Segment, SlotPos};
use crate::slab::{EntryId, Room};
use crate::table::{AccessBits, Mobility, NewKeys};
use crate::templates::{TEMPLATE_TAG, TemplateHead, TemplateId, Templates, template_in};

/// The result of looking up a key for writing.
#[derive(Debug)]
pub enum Lookup<'a, T> {
    /// The key exists.
    Occupied(EntryMut<'a, T>),
    /// The key does not exist.
    Vacant(VacantEntry<'a, T>),
}

/// A handle for inserting a key that a lookup has not found.
pub struct VacantEntry<'a, T> {
    store: &'a mut Store<T>,
    probe: Probe,
    key: &'a [u8],
    access: AccessBits,
}

impl<'a, T> VacantEntry<'a, T> {
    #[inline]
    pub(super) fn new(store: &'a mut Store<T>, probe: Probe, key: &'a [u8]) -> Self {
        Self {
            store,
            probe,
            key,
            access: AccessBits::default(),
        }
    }

    /// Sets the initial access clock and eviction mark of the new entry.
    #[inline]
    #[must_use]
    pub fn with_access(self, access: AccessBits) -> Self {
        Self { access, ..self }
    }

    /// The templates of the store, to find one for the new record.
    #[inline]
    pub fn templates_mut(&mut self) -> &mut Templates {
        self.store.templates_mut()
    }

    /// Inserts the key. Only the low four bits of `tag` are stored.
    #[inline]
    pub fn insert(
        self,
        tag: u8,
        body: NewBody<'_, T>,
        expire_time: Option<u64>,
    ) -> EntryMut<'a, T> {
        let (segment, pos) = self
            .store
            .insert(self.probe, self.key, tag, body, expire_time);
        // SAFETY: the store just placed the item there.
        let entry = unsafe { EntryMut::new(self.store, segment, pos) };
        entry.touch(self.access.clock);
        if entry.store.table.has_marks() {
            entry.as_ref().set_mark(self.access.mark);
        }
        entry
    }

    /// Inserts the key as a cold record.
    pub fn insert_cold(self, tag: u8, stub: Stub, expire_time: Option<u64>) {
        // This integer is as long as a handle, so the record usually stays where it is.
        let mut entry = self.insert(tag, NewBody::Int(i32::MAX.into()), expire_time);
        let old = entry.record().plan();
        let new = old.as_cold(stub);
        entry.move_body(&old, &new, tag, |record| record.write_stub(&new, stub));
    }
}

impl<T> fmt::Debug for VacantEntry<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VacantEntry")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl<'a, T> EntryMut<'a, T> {
    /// Opens an entry for a change. It loses its copy, which may no longer be equal.
    ///
    /// # Safety
    ///
    /// `segment` is in the store's directory, and there is an item at `pos`.
    #[inline]
    pub(super) unsafe fn new(
        store: &'a mut Store<T>,
        segment: NonNull<Segment>,
        pos: SlotPos,
    ) -> Self {
        // SAFETY: by the caller's promise.
        let locator = || unsafe { segment.as_ref() }.locator(pos);
        store.table.note_unchecked(locator);
        // SAFETY: by the caller's promise.
        let mut entry = unsafe { Self::with_copy(store, segment, pos) };
        if entry.record().has_copy() {
            entry.drop_copy();
        }
        entry
    }

    /// Updates the users of templates. Call it before the record gets a body that refers to `new`.
    pub(super) fn count_template(&mut self, new: Option<TemplateId>) {
        let old = self.record().template();
        self.store.templates_mut().count(old, new);
    }

    /// The templates of the store, to find one for this record.
    #[inline]
    pub fn templates_mut(&mut self) -> &mut Templates {
        self.store.templates_mut()
    }

    /// Replaces the first bytes of the body. They must not be changed in any other way, because the store counts the users of
    /// each template.
    ///
    /// # Panics
    /// If the record does not begin with a head.
    pub fn set_template_head(&mut self, head: TemplateHead) {
        assert_eq!(self.tag(), TEMPLATE_TAG, "the record has a head");
        self.count_template(head.template);
        let bytes = self.bytes_mut().expect("the body is bytes");
        bytes[..TemplateHead::BYTES].copy_from_slice(&head.to_bytes());
    }

    #[inline]
    fn record_mut(&mut self) -> RecordMut<'_> {
        // SAFETY: the store is exclusively ours and so are its records.
        unsafe { RecordMut::new(self.at) }
    }

    /// Sets the record's tag. Only the low four bits of `tag` are stored.
    ///
    /// # Panics
    /// If the old or the new tag is [`COMPRESSED_TAG`], which changes only together with the body.
    #[inline]
    pub fn set_tag(&mut self, tag: u8) {
        debug_assert!(
            self.record().template().is_none(),
            "the template would keep its user"
        );
        let old_tag = self.tag();
        if old_tag.max(tag) >= COMPRESSED_TAG {
            assert!(
                old_tag != COMPRESSED_TAG && tag != COMPRESSED_TAG,
                "the body would be misread"
            );
            self.store.inner_expire_times.count(old_tag, tag);
        }
        self.record_mut().set_tag(tag);
    }

    /// Replaces the stub of a cold record by one of the same form.
    ///
    /// # Panics
    /// If the record is not cold, or its stub has another form.
    pub fn set_stub(&mut self, stub: Stub) {
        let plan = self.record().plan();
        assert_eq!(plan, plan.as_cold(stub), "the stub fits the record");
        self.record_mut().write_stub(&plan, stub);
    }

    /// Replaces tag and body and drops the old body. The expire time stays.
    #[inline]
    pub fn set(&mut self, tag: u8, body: NewBody<'_, T>) {
        drop(self.replace(tag, body));
    }

    /// Replaces tag and body, and keeps the TTL. Returns the old body if it was an object.
    #[inline]
    pub fn replace(&mut self, tag: u8, body: NewBody<'_, T>) -> Option<Box<T>> {
        let old_tag = self.tag();
        if old_tag.max(tag) >= COMPRESSED_TAG {
            if old_tag == COMPRESSED_TAG {
                self.store.table.uncount_compressed(self.id);
            }
            self.store.count_body(old_tag, tag, &body);
            self.count_template(template_in(tag, &body));
        }

        let old = self.record().plan();
        let new = Plan::new(old.key_len, old.has_ttl(), &body);
        if old == new && old.kind() != Kind::Object {
            let mut record = self.record_mut();
            record.set_tag(tag);
            record.write_body(&new, body);
            return None;
        }
        if old.kind() == Kind::Cold {
            self.store.table.drop_handle(self.record());
        }
        self.rewrite(&old, &new, tag, |record| record.write_body(&new, body))
    }

    /// Changes the layout of the record from `old` to `new`. Key and expire time stay, and `write` writes the body.
    /// Returns the old body if it was an object.
    #[inline]
    pub(super) fn rewrite(
        &mut self,
        old: &Plan,
        new: &Plan,
        tag: u8,
        write: impl FnOnce(&mut RecordMut<'_>),
    ) -> Option<Box<T>> {
        let expire_time = self.record().expire_time_word();
        let object = self.take_object();

        let table = &self.store.table;
        let bytes = table.cell_bytes(new);
        if table.slab.stays(self.id, table.cell_bytes(old), bytes) {
            let mut record = self.record_mut();
            record.slide_key(old, new);
            record.write_head(new, tag, expire_time);
            write(&mut record);
        } else {
            let (id, at) = self.store.table.slab.allocate(bytes, Room::Exact);
            // SAFETY: the cell is fresh, ours alone, and has room for the plan.
            let mut record = unsafe { RecordMut::new(at) };
            record.write_head(new, tag, expire_time);
            record.write_key(new, self.record().key());
            write(&mut record);
            self.move_to(id, at);
        }

        self.count_reshaped(old, new);
        if object.is_some() || new.kind() == Kind::Object {
            self.note_object();
        }
        debug_assert_eq!(
            self.record().expire_time_word(),
            expire_time,
            "the deadline stays"
        );
        object
    }

    /// Like [`Self::rewrite`], for a record that becomes cold or hot.
    pub(super) fn move_body(
        &mut self,
        old: &Plan,
        new: &Plan,
        tag: u8,
        write: impl FnOnce(&mut RecordMut<'_>),
    ) -> Option<Box<T>> {
        let is_compressed = tag == COMPRESSED_TAG;
        if is_compressed {
            self.store.table.uncount_compressed(self.id);
        }
        let object = self.rewrite(old, new, tag, write);
        if is_compressed {
            self.store.table.count_compressed(self.id);
        }
        object
    }

    /// Adds the handle of a copy to the record.
    pub(super) fn add_copy(&mut self, handle: u32) {
        let old = self.record().plan();
        assert!(!old.has_copy(), "the handle of the copy would be lost");
        let (new, id) = (old.with_copy(), self.id);
        self.reshape(&old, &new, self.record().expire_time_word(), Room::Exact);
        debug_assert_eq!(self.id, id, "the cell has room for the handle");
        self.record_mut().write_copy(&new, handle);
    }

    /// Removes the handle of the copy from the record.
    #[cold]
    fn drop_copy(&mut self) {
        self.store.table.drop_handle(self.record());
        let old = self.record().plan();
        let expire_time = self.record().expire_time_word();
        self.reshape(&old, &old.without_copy(), expire_time, Room::Exact);
    }

    /// Updates the counters and the queues of the eviction policy after the record has changed its layout.
    #[inline]
    fn count_reshaped(&mut self, old: &Plan, new: &Plan) {
        match self.store.table.count_reshaped(old, new) {
            Mobility::Unchanged => {}
            Mobility::Gained => {
                let locator = self.segment().locator(self.pos);
                self.store.table.note_new_key(NewKeys::Movable, locator);
            }
            Mobility::Lost => {
                let locator = self.segment().locator(self.pos);
                self.store.table.note_departure(NewKeys::Movable, locator);
            }
        }
    }

    /// Sets or clears the TTL, in unix milliseconds, below 2^63.
    pub fn set_expire_time(&mut self, expire_time: Option<u64>) {
        let locator = self.segment().locator(self.pos);
        let old = self.record().plan();
        let old_word = self.record().expire_time_word();

        let Store {
            table,
            expire_times,
            ..
        } = self.store;
        // The word is the expire time as the record stores it, with a bit for the expiry index.
        let word = expire_times.note_change(table, locator, old_word, expire_time);
        match word {
            Some(word) if old_word.is_some() => self.record_mut().write_expire_time(&old, word),
            None if old_word.is_none() => {}
            // The record gains or loses the field for the expire time.
            _ => {
                let new = old.with_ttl(word.is_some());
                self.reshape(&old, &new, word, Room::Exact);
                if word.is_none() {
                    self.store.table.note_departure(NewKeys::WithTtl, locator);
                }
            }
        }

        debug_assert_eq!(
            self.expire_time(),
            expire_time,
            "the record has the deadline"
        );
    }

    /// Notes that the earliest expire time inside the value is `at`, so that [`Store::due_inside`] finds the entry.
    /// Call it when the entry gets a tag of [`INNER_TAGS`](crate::INNER_TAGS) or higher, and when its earliest
    /// expire time moves earlier.
    pub fn note_inner_expire_time(&mut self, at: u64, earliest: Earliest<T>) {
        debug_assert_eq!(
            earliest(self.as_ref()),
            Some(at),
            "the entry would be found too late"
        );
        let locator = self.segment().locator(self.pos);
        let tag = self.store.inner_expire_times.marked_tag(self.tag());
        self.set_tag(tag);
        let store = &mut *self.store;
        store
            .inner_expire_times
            .note_earliest(&mut store.table, locator, at, earliest);
    }

    /// The body, for changing it in place; `None` if the body is not bytes.
    #[inline]
    pub fn bytes_mut(&mut self) -> Option<&mut [u8]> {
        let plan = self.record().plan();
        (plan.kind() == Kind::Bytes).then(|| self.record_mut().into_bytes(&plan))
    }

    /// Changes the length of the bytes. New bytes at the end are zero. `None` if the body is not bytes. A
    /// large body that grows gets spare capacity, because it will probably grow again.
    pub fn resize_bytes(&mut self, len: usize) -> Option<&mut [u8]> {
        debug_assert_ne!(self.tag(), COMPRESSED_TAG, "the body is compressed");
        let old = self.record().plan();
        if old.kind() != Kind::Bytes {
            return None;
        }
        let new = old.with_body_len(len);
        let room = if len > old.body_len {
            Room::ToGrow
        } else {
            Room::Exact
        };
        let expire_time = self.record().expire_time_word();
        self.reshape(&old, &new, expire_time, room);
        let mut record = self.record_mut();
        record.zero_body(&new, old.body_len.min(len));
        Some(record.into_bytes(&new))
    }

    /// Removes the entry and returns the object it held, if any.
    #[inline]
    pub fn remove(self) -> Option<Box<T>> {
        // SAFETY: the entry is at this position, and `self` is not used again.
        unsafe { self.store.remove_at(self.segment, self.pos) }
    }

    /// Changes the layout of the record. Key and body stay.
    fn reshape(&mut self, old: &Plan, new: &Plan, expire_time_word: Option<u64>, room: Room) {
        let tag = self.record().tag();
        let table = &self.store.table;
        let bytes = table.cell_bytes(new);
        if table.slab.stays(self.id, table.cell_bytes(old), bytes) {
            let mut record = self.record_mut();
            record.slide_all(old, new);
            record.write_head(new, tag, expire_time_word);
        } else {
            let (id, at) = self.store.table.slab.allocate(bytes, room);
            // SAFETY: the cell is fresh, ours alone, and has room for the plan.
            let mut record = unsafe { RecordMut::new(at) };
            record.write_head(new, tag, expire_time_word);
            record.copy_all(new, self.record(), old);
            self.move_to(id, at);
        }
        debug_assert_eq!(self.record().plan(), *new, "the record has the new layout");
        self.count_reshaped(old, new);
    }

    /// Takes the object out of a record that is about to be overwritten.
    #[inline]
    fn take_object(&mut self) -> Option<Box<T>> {
        let object = self.object_pointer()?;
        // SAFETY: it was leaked from a box; the record that names it is overwritten next.
        Some(unsafe { Box::from_raw(object.as_ptr()) })
    }

    /// Frees the old record and puts the id of the new one into the slot.
    fn move_to(&mut self, id: EntryId, at: NonNull<u8>) {
        debug_assert_ne!(id, self.id, "the record gets another cell");
        // SAFETY: the old record is live, and nothing refers to it after this.
        unsafe { self.store.table.slab.free(self.id) }
        self.segment().set_id(self.pos, id);
        self.id = id;
        self.at = at;
    }
}
