//! The layout of one record: header, key and body in one allocation.
//!
//! Format: `[tag, 1 B] [kind and forms, 1 B] [key length] [body length, bytes only] [expire time, 8 B, if any]
//! [key] [body]`. A length has 1, 2, 4 or 8 bytes, as its form says. An integer has the smallest sufficient
//! size of 1, 2, 4 and 8 bytes. An object is the pointer of its box. Nothing is aligned, and numbers are in
//! the byte order of the host. A cold record has a [`Stub`] of 4, 5 or 24 bytes as its body, and a record with a copy has
//! the 4 bytes of a handle after its body.

use std::marker::PhantomData;
use std::ptr::NonNull;

use crate::templates::{TEMPLATE_TAG, TemplateHead, TemplateId};

/// The value of a record, for reading.
#[derive(Debug)]
pub enum Body<'a, T> {
    /// An integer, stored in as few bytes as it needs.
    Int(i64),
    /// Bytes, stored in the record itself.
    Bytes(&'a [u8]),
    /// An object in a separate heap allocation.
    Object(&'a T),
}

impl<T> Clone for Body<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Body<'_, T> {}

/// The value for a new or changed record.
#[derive(Debug)]
pub enum NewBody<'a, T> {
    /// An integer.
    Int(i64),
    /// These bytes.
    Bytes(&'a [u8]),
    /// The concatenation of these pieces.
    Parts(&'a [&'a [u8]]),
    /// An object. The store takes ownership.
    Object(Box<T>),
}

/// The data that a cold record has instead of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stub {
    /// The owner's name for the body, which it keeps somewhere else.
    pub handle: u32,
    /// Eight bits whose meaning the owner defines. They take no space if they are 0.
    pub note: u8,
    /// Set for a value whose elements have TTLs. Such a stub has no `note`.
    pub inner: Option<InnerSummary>,
}

/// A summary of the elements' TTLs, which a cold record keeps so that they expire on time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InnerSummary {
    /// When the first element expires, in unix milliseconds.
    pub earliest: u64,
    /// When the last element expires; `u64::MAX` if one has no TTL.
    pub latest: u64,
    /// The number of elements.
    pub elements: u32,
}

impl Stub {
    /// The index in [`STUB_BYTES`], which a record has in place of the width of its body length.
    const fn form(self) -> u8 {
        match (self.inner, self.note) {
            (Some(_), _) => STUB_WITH_SUMMARY,
            (None, 0) => 0,
            (None, _) => STUB_WITH_NOTE,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Int,
    Bytes,
    Object,
    Cold,
}

const TAG_MASK: u8 = 0x0f;
const HAS_TTL: u8 = 1;
const BODY_SHIFT: u8 = 1;
const KEY_SHIFT: u8 = 3;
const FORM_MASK: u8 = 3;
const KIND_SHIFT: u8 = 5;
const HAS_COPY: u8 = 1 << 7;
const HEAD_BYTES: usize = 2;
const HANDLE_BYTES: usize = 4;
const EXPIRE_TIME_BYTES: usize = 8;
const STUB_WITH_NOTE: u8 = 1;
const STUB_WITH_SUMMARY: u8 = 2;
/// The length of a stub in each form: a handle, a handle with a note, a handle with an [`InnerSummary`], and none.
const STUB_BYTES: [u8; 4] = [4, 5, 24, 0];
/// The bit in a record's expire time word that says which of the two expiry queues has the record; see `expire_times`.
pub(crate) const EXPIRE_TIME_MARK: u64 = 1 << 63;

/// The offset of the key in a record, for each value of the record's second byte, which describes its layout.
const KEY_AT: [u8; 128] = {
    let mut table = [0; 128];
    let mut forms = 0;
    while forms < 128 {
        let body = if forms >> KIND_SHIFT == Kind::Bytes as u8 {
            forms >> BODY_SHIFT
        } else {
            8
        };
        let body_width = if body == 8 {
            0
        } else {
            1 << (body & FORM_MASK)
        };
        let key_width = 1 << (forms >> KEY_SHIFT & FORM_MASK);
        table[forms as usize] = 2 + key_width + body_width + 8 * (forms & HAS_TTL);
        forms += 1;
    }
    table
};

/// The two-bit code for the smallest length field that holds `len`: 0 to 3 mean 1, 2, 4 or 8 bytes.
#[inline]
fn form_of_len(len: usize) -> u8 {
    match len {
        0..=0xff => 0,
        0x100..=0xffff => 1,
        0x1_0000..=0xffff_ffff => 2,
        _ => 3,
    }
}

#[inline]
fn form_of_int(value: i64) -> u8 {
    if i8::try_from(value).is_ok() {
        0
    } else if i16::try_from(value).is_ok() {
        1
    } else if i32::try_from(value).is_ok() {
        2
    } else {
        3
    }
}

#[inline]
fn width(form: u8) -> usize {
    1 << form
}

/// The layout of a record: which fields it has and how long they are. All offsets follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The layout byte. From the lowest bit: whether there is an expire time (1 bit), the width of the body length (2
    /// bits), the width of the key length (2 bits), the kind of body (2 bits), whether a copy exists (1 bit).
    forms: u8,
    pub(crate) key_len: usize,
    pub(crate) body_len: usize,
}

impl Plan {
    /// The layout of a record with this key length, TTL and body. Each length gets the shortest field.
    #[inline]
    pub(crate) fn new<T>(key_len: usize, has_ttl: bool, body: &NewBody<'_, T>) -> Self {
        let (kind, body_form, body_len) = match body {
            NewBody::Int(value) => {
                let form = form_of_int(*value);
                (Kind::Int, form, width(form))
            }
            NewBody::Bytes(bytes) => (Kind::Bytes, form_of_len(bytes.len()), bytes.len()),
            NewBody::Parts(parts) => {
                let len = parts.iter().map(|part| part.len()).sum();
                (Kind::Bytes, form_of_len(len), len)
            }
            NewBody::Object(_) => (Kind::Object, 0, size_of::<NonNull<T>>()),
        };

        let lengths = body_form << BODY_SHIFT | form_of_len(key_len) << KEY_SHIFT;
        let forms = u8::from(has_ttl) | lengths | (kind as u8) << KIND_SHIFT;
        Self {
            forms,
            key_len,
            body_len,
        }
    }

    /// Returns this layout with the expire time field added or removed, as `has_ttl` says.
    pub(crate) fn with_ttl(self, has_ttl: bool) -> Self {
        Self {
            forms: self.forms & !HAS_TTL | u8::from(has_ttl),
            ..self
        }
    }

    /// This layout, changed to a body of `body_len` bytes.
    pub(crate) fn with_body_len(self, body_len: usize) -> Self {
        debug_assert_eq!(
            self.kind(),
            Kind::Bytes,
            "only bytes have a length of their own"
        );
        let others = self.forms & !(FORM_MASK << BODY_SHIFT);
        Self {
            forms: others | form_of_len(body_len) << BODY_SHIFT,
            body_len,
            ..self
        }
    }

    #[inline]
    pub(crate) fn kind(&self) -> Kind {
        match self.forms >> KIND_SHIFT & FORM_MASK {
            0 => Kind::Int,
            1 => Kind::Bytes,
            2 => Kind::Object,
            _ => Kind::Cold,
        }
    }

    /// This layout, with `stub` instead of the body and without a copy.
    pub(crate) fn as_cold(self, stub: Stub) -> Self {
        let form = stub.form();
        let kept = self.forms & (HAS_TTL | FORM_MASK << KEY_SHIFT);
        Self {
            forms: kept | form << BODY_SHIFT | (Kind::Cold as u8) << KIND_SHIFT,
            body_len: STUB_BYTES[usize::from(form)].into(),
            ..self
        }
    }

    /// This layout, with the handle of a copy.
    pub(crate) fn with_copy(self) -> Self {
        Self {
            forms: self.forms | HAS_COPY,
            ..self
        }
    }

    /// This layout, without the handle of a copy.
    pub(crate) fn without_copy(self) -> Self {
        Self {
            forms: self.forms & !HAS_COPY,
            ..self
        }
    }

    #[inline]
    pub(crate) fn has_copy(&self) -> bool {
        self.forms & HAS_COPY != 0
    }

    #[inline]
    pub(crate) fn has_ttl(&self) -> bool {
        self.forms & HAS_TTL != 0
    }

    #[inline]
    fn key_form(&self) -> u8 {
        self.forms >> KEY_SHIFT & FORM_MASK
    }

    #[inline]
    fn body_form(&self) -> u8 {
        self.forms >> BODY_SHIFT & FORM_MASK
    }

    #[inline]
    pub(crate) fn key_at(&self) -> usize {
        key_at(self.forms)
    }

    #[inline]
    pub(crate) fn body_at(&self) -> usize {
        self.key_at() + self.key_len
    }

    /// Bytes of the whole record.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.body_at() + self.body_len + usize::from(self.has_copy()) * HANDLE_BYTES
    }
}

#[inline]
fn key_at(forms: u8) -> usize {
    usize::from(KEY_AT[usize::from(forms & 0x7f)])
}

/// A reference to a valid record, which is not moved or freed during `'a`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    at: NonNull<u8>,
    life: PhantomData<&'a [u8]>,
}

impl<'a> Record<'a> {
    /// # Safety
    ///
    /// `at` points to a record that `RecordMut` has written. The record is not freed during `'a`, and not
    /// written while anything that was read from it is in use.
    #[inline]
    pub(crate) unsafe fn new(at: NonNull<u8>) -> Self {
        Self {
            at,
            life: PhantomData,
        }
    }

    #[inline]
    pub(crate) fn address(self) -> *const u8 {
        self.at.as_ptr()
    }

    #[inline]
    fn offset(self, bytes: usize) -> NonNull<u8> {
        // SAFETY: all callers stay within the record, by its own head.
        unsafe { self.at.add(bytes) }
    }

    #[inline]
    fn byte(self, at: usize) -> u8 {
        // SAFETY: `at` is inside the record, and all of a record's bytes are initialised.
        unsafe { self.offset(at).read() }
    }

    /// Reads `N` bytes at offset `at` of the record.
    #[inline]
    fn array<const N: usize>(self, at: usize) -> [u8; N] {
        // SAFETY: the bytes are inside the record; an array of bytes needs no alignment.
        unsafe { self.offset(at).cast::<[u8; N]>().read() }
    }

    #[inline]
    fn slice(self, at: usize, len: usize) -> &'a [u8] {
        // SAFETY: the bytes are inside the record, which lives unchanged for 'a.
        unsafe { std::slice::from_raw_parts(self.offset(at).as_ptr(), len) }
    }

    #[inline]
    fn length(self, at: usize, form: u8) -> usize {
        if form == 0 {
            usize::from(self.byte(at))
        } else {
            self.long_length(at, form)
        }
    }

    /// Reads a length of more than one byte. This is a separate function, so that the usual case stays a
    /// single load.
    #[cold]
    fn long_length(self, at: usize, form: u8) -> usize {
        match form {
            1 => usize::from(u16::from_ne_bytes(self.array(at))),
            2 => u32::from_ne_bytes(self.array(at)) as usize,
            _ => usize::from_ne_bytes(self.array(at)),
        }
    }

    #[inline]
    pub(crate) fn tag(self) -> u8 {
        self.byte(0) & TAG_MASK
    }

    #[inline]
    pub(crate) fn plan(self) -> Plan {
        let plan = Plan {
            forms: self.byte(1),
            key_len: 0,
            body_len: 0,
        };
        let key_len = self.length(HEAD_BYTES, plan.key_form());
        let body_len = match plan.kind() {
            Kind::Bytes => self.length(HEAD_BYTES + width(plan.key_form()), plan.body_form()),
            Kind::Int => width(plan.body_form()),
            Kind::Object => size_of::<NonNull<u8>>(),
            Kind::Cold => STUB_BYTES[usize::from(plan.body_form())].into(),
        };
        Plan {
            key_len,
            body_len,
            ..plan
        }
    }

    /// The key. Decodes only the parts of the header that are needed to find it.
    #[inline]
    pub(crate) fn key(self) -> &'a [u8] {
        let forms = self.byte(1);
        let key_len = self.length(HEAD_BYTES, forms >> KEY_SHIFT & FORM_MASK);
        self.slice(key_at(forms), key_len)
    }

    /// Whether the key of this record equals `key`.
    #[inline]
    pub(crate) fn has_key(self, key: &[u8]) -> bool {
        let own = self.key();
        if own.len() != key.len() {
            return false;
        }
        // Comparing two overlapping halves saves a call of `memcmp` for most short keys.
        if let (8..=16, Some(low), Some(high)) = (key.len(), key.first_chunk(), key.last_chunk()) {
            return own.first_chunk::<8>() == Some(low) && own.last_chunk::<8>() == Some(high);
        }
        own == key
    }

    #[inline]
    pub(crate) fn expire_time(self) -> Option<u64> {
        Some(self.expire_time_word()? & !EXPIRE_TIME_MARK)
    }

    /// The stored expire time word, including the bit [`EXPIRE_TIME_MARK`].
    #[inline]
    pub(crate) fn expire_time_word(self) -> Option<u64> {
        let forms = self.byte(1);
        if forms & HAS_TTL == 0 {
            return None;
        }
        Some(u64::from_ne_bytes(
            self.array(key_at(forms) - EXPIRE_TIME_BYTES),
        ))
    }

    /// The body.
    ///
    /// # Safety
    ///
    /// Objects of this record are boxes of `T`, not mutated during `'a`.
    #[inline]
    pub(crate) unsafe fn body<T>(self) -> Body<'a, T> {
        let plan = self.plan();
        match plan.kind() {
            Kind::Bytes => Body::Bytes(self.slice(plan.body_at(), plan.body_len)),
            Kind::Int => Body::Int(self.int(&plan)),
            Kind::Object => {
                // SAFETY: the kind says that there is an object, a T by the caller's promise.
                let object = unsafe { self.object::<T>(&plan) };
                // SAFETY: the box is live as long as its record, and not mutated.
                Body::Object(unsafe { object.as_ref() })
            }
            Kind::Cold => body_is_elsewhere(),
        }
    }

    /// The body, if it is bytes.
    pub(crate) fn bytes(self) -> Option<&'a [u8]> {
        let plan = self.plan();
        (plan.kind() == Kind::Bytes).then(|| self.slice(plan.body_at(), plan.body_len))
    }

    #[inline]
    pub(crate) fn is_cold(self) -> bool {
        self.byte(1) >> KIND_SHIFT == Kind::Cold as u8
    }

    #[inline]
    pub(crate) fn has_copy(self) -> bool {
        self.byte(1) & HAS_COPY != 0
    }

    /// The stub of a cold record; `None` for other records.
    #[inline]
    pub(crate) fn stub(self) -> Option<Stub> {
        let plan = self.is_cold().then(|| self.plan())?;
        let at = plan.body_at();
        let rest = at + HANDLE_BYTES;

        let mut stub = Stub {
            handle: u32::from_ne_bytes(self.array(at)),
            note: 0,
            inner: None,
        };
        match plan.body_form() {
            STUB_WITH_NOTE => stub.note = self.byte(rest),
            STUB_WITH_SUMMARY => {
                stub.inner = Some(InnerSummary {
                    earliest: u64::from_ne_bytes(self.array(rest)),
                    latest: u64::from_ne_bytes(self.array(rest + EXPIRE_TIME_BYTES)),
                    elements: u32::from_ne_bytes(self.array(rest + 2 * EXPIRE_TIME_BYTES)),
                });
            }
            _ => {}
        }
        Some(stub)
    }

    /// The template that the record uses.
    #[inline]
    pub(crate) fn template(self) -> Option<TemplateId> {
        if self.tag() != TEMPLATE_TAG {
            return None;
        }
        let plan = self.plan();
        if plan.kind() != Kind::Bytes {
            return None;
        }
        let (head, _) = TemplateHead::split(self.slice(plan.body_at(), plan.body_len))?;
        head.template
    }

    /// The handle of the copy, if the record has one.
    pub(crate) fn copy(self) -> Option<u32> {
        let plan = self.has_copy().then(|| self.plan())?;
        Some(u32::from_ne_bytes(
            self.array(plan.body_at() + plan.body_len),
        ))
    }

    #[inline]
    fn int(self, plan: &Plan) -> i64 {
        let at = plan.body_at();
        match plan.body_form() {
            0 => i64::from(i8::from_ne_bytes(self.array(at))),
            1 => i64::from(i16::from_ne_bytes(self.array(at))),
            2 => i64::from(i32::from_ne_bytes(self.array(at))),
            _ => i64::from_ne_bytes(self.array(at)),
        }
    }

    /// The pointer of the object's box.
    ///
    /// # Safety
    ///
    /// The record is of kind object, and its object is a `T`.
    #[inline]
    pub(crate) unsafe fn object<T>(self, plan: &Plan) -> NonNull<T> {
        debug_assert_eq!(plan.kind(), Kind::Object, "the body is an object");
        let at = self.offset(plan.body_at()).cast::<NonNull<T>>();
        // SAFETY: the body of an object is a pointer, at no particular alignment.
        unsafe { at.read_unaligned() }
    }
}

#[cold]
fn body_is_elsewhere() -> ! {
    panic!("the body of a cold record is read: the caller must fetch it first")
}

/// Exclusive access to the memory of a record, for writing.
#[derive(Debug)]
pub(crate) struct RecordMut<'a> {
    at: NonNull<u8>,
    life: PhantomData<&'a mut [u8]>,
}

impl<'a> RecordMut<'a> {
    /// # Safety
    ///
    /// `at` points to enough memory for every `Plan` that is later passed to this `RecordMut`. Nothing else
    /// accesses that memory during `'a`.
    #[inline]
    pub(crate) unsafe fn new(at: NonNull<u8>) -> Self {
        Self {
            at,
            life: PhantomData,
        }
    }

    #[inline]
    fn put<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        // SAFETY: the plan in hand puts these bytes inside the record.
        let to = unsafe { self.at.add(at) };
        // SAFETY: the memory is ours; an array of bytes needs no alignment.
        unsafe { to.cast::<[u8; N]>().write(bytes) }
    }

    #[inline]
    fn put_slice(&mut self, at: usize, bytes: &[u8]) {
        // SAFETY: the plan in hand puts these bytes inside the record.
        let to = unsafe { self.at.add(at) };
        // SAFETY: the memory is exclusively ours, so the source is elsewhere.
        unsafe { to.copy_from_nonoverlapping(NonNull::from(bytes).cast(), bytes.len()) }
    }

    #[inline]
    fn put_length(&mut self, at: usize, form: u8, len: usize) {
        debug_assert!(form_of_len(len) <= form, "the length fits its field");
        let bytes = len.to_le_bytes();
        match form {
            0 => self.put(at, [bytes[0]]),
            1 => self.put(at, u16::from_le_bytes([bytes[0], bytes[1]]).to_ne_bytes()),
            2 => {
                let short = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
                self.put(at, short.to_ne_bytes());
            }
            _ => self.put(at, len.to_ne_bytes()),
        }
    }

    /// Writes everything before the key.
    #[inline]
    pub(crate) fn write_head(&mut self, plan: &Plan, tag: u8, expire_time_word: Option<u64>) {
        debug_assert_eq!(
            plan.has_ttl(),
            expire_time_word.is_some(),
            "the layout matches"
        );
        self.put(0, [tag & TAG_MASK, plan.forms]);
        self.put_length(HEAD_BYTES, plan.key_form(), plan.key_len);
        if plan.kind() == Kind::Bytes {
            let at = HEAD_BYTES + width(plan.key_form());
            self.put_length(at, plan.body_form(), plan.body_len);
        }
        if let Some(word) = expire_time_word {
            self.write_expire_time(plan, word);
        }
    }

    /// Writes the expire time word, including the bit [`EXPIRE_TIME_MARK`]. The layout must have a TTL.
    #[inline]
    pub(crate) fn write_expire_time(&mut self, plan: &Plan, word: u64) {
        debug_assert!(plan.has_ttl(), "the layout has a deadline");
        self.put(plan.key_at() - EXPIRE_TIME_BYTES, word.to_ne_bytes());
    }

    /// Flips the [`EXPIRE_TIME_MARK`] of a written record, if it has a TTL.
    #[inline]
    pub(crate) fn flip_expire_time_mark(&mut self) {
        // SAFETY: the record was written, and the reference ends before the write below.
        let record = unsafe { Record::new(self.at) };
        if let Some(word) = record.expire_time_word() {
            let at = key_at(record.byte(1)) - EXPIRE_TIME_BYTES;
            self.put(at, (word ^ EXPIRE_TIME_MARK).to_ne_bytes());
        }
    }

    #[inline]
    pub(crate) fn write_key(&mut self, plan: &Plan, key: &[u8]) {
        debug_assert_eq!(plan.key_len, key.len(), "the layout matches");
        self.put_slice(plan.key_at(), key);
    }

    /// Writes the body at the position that `plan` gives it. The record takes ownership of an object.
    #[inline]
    pub(crate) fn write_body<T>(&mut self, plan: &Plan, body: NewBody<'_, T>) {
        let mut at = plan.body_at();
        match body {
            NewBody::Int(value) => {
                debug_assert!(
                    form_of_int(value) <= plan.body_form(),
                    "the integer fits its field"
                );
                let bytes = value.to_le_bytes();
                // The forms 0 to 3 are integers of 1, 2, 4 and 8 bytes.
                match plan.body_form() {
                    0 => self.put(at, [bytes[0]]),
                    1 => self.put(at, i16::from_le_bytes([bytes[0], bytes[1]]).to_ne_bytes()),
                    2 => {
                        let short = [bytes[0], bytes[1], bytes[2], bytes[3]];
                        self.put(at, i32::from_le_bytes(short).to_ne_bytes());
                    }
                    _ => self.put(at, value.to_ne_bytes()),
                }
            }
            NewBody::Bytes(bytes) => {
                debug_assert_eq!(plan.body_len, bytes.len(), "the layout matches");
                self.put_slice(at, bytes);
            }
            NewBody::Parts(parts) => {
                for part in parts {
                    self.put_slice(at, part);
                    at += part.len();
                }
                debug_assert_eq!(at, plan.body_at() + plan.body_len, "the layout matches");
            }
            NewBody::Object(object) => {
                debug_assert_eq!(plan.kind(), Kind::Object, "the layout matches");
                // SAFETY: the plan puts the pointer inside the record.
                let to = unsafe { self.at.add(at) };
                let object = NonNull::from(Box::leak(object));
                // SAFETY: the memory is ours; no alignment is asked for.
                unsafe { to.cast::<NonNull<T>>().write_unaligned(object) }
            }
        }
    }

    #[inline]
    pub(crate) fn set_tag(&mut self, tag: u8) {
        self.put(0, [tag & TAG_MASK]);
    }

    pub(crate) fn write_stub(&mut self, plan: &Plan, stub: Stub) {
        debug_assert_eq!(*plan, plan.as_cold(stub), "the layout matches");
        self.put(plan.body_at(), stub.handle.to_ne_bytes());

        let rest = plan.body_at() + HANDLE_BYTES;
        if let Some(inner) = stub.inner {
            debug_assert_eq!(stub.note, 0, "the note would be lost");
            self.put(rest, inner.earliest.to_ne_bytes());
            self.put(rest + EXPIRE_TIME_BYTES, inner.latest.to_ne_bytes());
            self.put(rest + 2 * EXPIRE_TIME_BYTES, inner.elements.to_ne_bytes());
        } else if stub.note != 0 {
            self.put(rest, [stub.note]);
        }
    }

    pub(crate) fn write_copy(&mut self, plan: &Plan, handle: u32) {
        debug_assert!(plan.has_copy(), "the layout matches");
        self.put(plan.body_at() + plan.body_len, handle.to_ne_bytes());
    }

    /// Moves `len` bytes within the record.
    #[inline]
    fn slide(&mut self, from: usize, to: usize, len: usize) {
        if from == to {
            return;
        }
        // SAFETY: one plan has these bytes at `from`, inside the record.
        let from = unsafe { self.at.add(from) };
        // SAFETY: the other plan has them at `to`, inside the same memory.
        let to = unsafe { self.at.add(to) };
        // SAFETY: the memory is ours and the regions may overlap.
        unsafe { to.copy_from(from, len) }
    }

    /// Moves the key from its offset in `old` to its offset in `new`.
    #[inline]
    pub(crate) fn slide_key(&mut self, old: &Plan, new: &Plan) {
        debug_assert_eq!(old.key_len, new.key_len, "the key stays the same");
        self.slide(old.key_at(), new.key_at(), new.key_len);
    }

    /// Moves key and body from layout `old` to `new`. If the body lengths differ, moves only as many bytes as the
    /// shorter one has.
    pub(crate) fn slide_all(&mut self, old: &Plan, new: &Plan) {
        debug_assert_eq!(
            (old.key_len, old.kind()),
            (new.key_len, new.kind()),
            "only lengths of the body and the deadline change"
        );
        let len = new.key_len + old.body_len.min(new.body_len);
        self.slide(old.key_at(), new.key_at(), len);
    }

    /// Copies key and body of another record, whose layout is `old`. If the body lengths differ, copies only as many
    /// bytes as the shorter one has.
    pub(crate) fn copy_all(&mut self, new: &Plan, other: Record<'_>, old: &Plan) {
        debug_assert_eq!(other.plan(), *old, "the other record has this layout");
        let len = new.key_len + old.body_len.min(new.body_len);
        // SAFETY: the plan puts these bytes inside the record.
        let to = unsafe { self.at.add(new.key_at()) };
        // SAFETY: both are that long, and distinct because this one is exclusive. Copying without
        // type keeps the provenance of an object's pointer.
        unsafe { to.copy_from_nonoverlapping(other.offset(old.key_at()), len) }
    }

    /// Sets the bytes of the body from `from` on to zero.
    pub(crate) fn zero_body(&mut self, plan: &Plan, from: usize) {
        debug_assert!(from <= plan.body_len, "the bytes are in the body");
        // SAFETY: the body is inside the record.
        let at = unsafe { self.at.add(plan.body_at() + from) };
        // SAFETY: the memory is ours.
        unsafe { at.write_bytes(0, plan.body_len - from) }
    }

    /// The body for writing. The record must hold bytes, not an integer or an object.
    pub(crate) fn into_bytes(self, plan: &Plan) -> &'a mut [u8] {
        debug_assert_eq!(plan.kind(), Kind::Bytes, "the body is bytes");
        // SAFETY: the body is inside the record.
        let at = unsafe { self.at.add(plan.body_at()) };
        // SAFETY: the bytes are initialised and exclusively ours for 'a.
        unsafe { std::slice::from_raw_parts_mut(at.as_ptr(), plan.body_len) }
    }
}
