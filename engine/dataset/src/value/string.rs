//! Strings: stored as an integer, as bytes in the record of the key, or as separately allocated bytes.
//!
//! Which of the three forms a string has depends only on its bytes. The tag of the record says whether a command has
//! edited the string in place, because OBJECT ENCODING reports that. With `value-compression`, a string that was set as a
//! whole can also be compressed; see `compressed`. The first edit decompresses it for good.
//! With tiering, a long string can also be split into pages; see `paged`. [`StringRef::of`] joins them again, so only the
//! commands that work on a part of a string, or on one that is larger than memory, need to know about that form.

mod paged;

pub use paged::{PagedString, SPARSE_ZERO_BYTES};
pub(crate) use paged::{Span, SpanBytes};

use super::{INT_TEXT_MAX, Kind, TAG_MODULE, Value, compressed, kind_of};
use bytes::{Bytes, BytesMut};
use dovetail_base::number::{Digits, parse_i64};
use dovetail_memory::{Body, COMPRESSED_TAG, EntryMut, EntryRef, NewBody};
use std::ops::{Deref, DerefMut};

/// Strings up to this length are stored in the record.
pub const INLINE_BYTES_MAX: usize = 2048;
/// OBJECT ENCODING reports `embstr` up to this length.
pub(super) const EMBSTR_BYTES_MAX: usize = 44;

/// When an edited string outgrows its buffer, it gets a capacity of twice its length. Above this length, it gets
/// only an eighth extra.
const DOUBLING_BYTES_MAX: usize = 1 << 20;

/// The tag of a record with a string that was set as a whole.
pub const TAG_STRING: u8 = 0;
/// The tag of a record with a string that a command such as APPEND or SETRANGE has edited.
pub const TAG_STRING_EDITED: u8 = 1;
/// The tag of a record with a compressed string. Uncompressed, it would have [`TAG_STRING`].
pub const TAG_STRING_COMPRESSED: u8 = COMPRESSED_TAG;

const _: () = assert!(TAG_MODULE < TAG_STRING_COMPRESSED, "the tag is free");

/// The message of the assertions that an entry holds a string.
const CHECKED: &str = "the caller has checked the type";

const _: () = assert!(
    INT_TEXT_MAX <= INLINE_BYTES_MAX && EMBSTR_BYTES_MAX <= INLINE_BYTES_MAX,
    "the text of an integer, and a string that is reported as `embstr`, are in the record"
);

/// The separately allocated bytes of a string, which replies share while they are being sent.
#[derive(Clone, Debug, Default)]
pub struct LongString {
    bytes: Bytes,
    /// Shared `Bytes` cannot tell their capacity, so the last edit has noted how much of it is unused.
    spare: usize,
}

impl LongString {
    /// The bytes that a reply keeps in memory if it shares the string: its length, and the room for further edits.
    #[must_use]
    #[inline]
    pub const fn shared_capacity(&self) -> usize {
        self.bytes.len() + self.spare
    }
}

impl From<Bytes> for LongString {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, spare: 0 }
    }
}

impl From<BytesMut> for LongString {
    fn from(edited: BytesMut) -> Self {
        Self {
            spare: edited.capacity() - edited.len(),
            bytes: edited.freeze(),
        }
    }
}

impl Deref for LongString {
    type Target = Bytes;

    #[inline]
    fn deref(&self) -> &Bytes {
        &self.bytes
    }
}

impl DerefMut for LongString {
    fn deref_mut(&mut self) -> &mut Bytes {
        &mut self.bytes
    }
}

/// A read-only view of a string, in any of its forms.
#[derive(Debug)]
pub enum StringRef<'a> {
    /// An integer, as its decimal digits.
    Number(Digits),
    /// Bytes in the record.
    Inline(&'a [u8]),
    /// Separately allocated bytes, which can be shared.
    Shared(&'a Bytes),
    /// A copy of a string that is compressed in its record.
    Decompressed(Bytes),
}

impl<'a> StringRef<'a> {
    /// The string in `entry`; `None` when it holds another type. A compressed string is decompressed, so use [`len_of`] if
    /// only its length matters.
    ///
    /// # Panics
    /// If the string has cold pages.
    #[must_use]
    #[inline(always)]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        match entry.body() {
            Body::Int(number) => Some(Self::Number(Digits::of(number))),
            Body::Bytes(bytes) if entry.tag() <= TAG_STRING_EDITED => Some(Self::Inline(bytes)),
            Body::Object(Value::String(bytes)) => Some(Self::Shared(bytes)),
            Body::Object(Value::PagedString(text)) => Some(Self::Shared(text.whole())),
            Body::Bytes(_) => compressed::read(entry).map(Self::Decompressed),
            Body::Object(_) => None,
        }
    }

    /// The bytes.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Number(digits) => digits.as_bytes(),
            Self::Inline(bytes) => bytes,
            Self::Shared(bytes) => bytes,
            Self::Decompressed(bytes) => bytes,
        }
    }

    /// The bytes as an owned value. They are copied unless they can be shared.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Self::Shared(bytes) => (*bytes).clone(),
            Self::Decompressed(bytes) => bytes.clone(),
            _ => Bytes::copy_from_slice(self.as_bytes()),
        }
    }
}

impl AsRef<[u8]> for StringRef<'_> {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// The length of the string in `entry`, in bytes; `None` when it holds another type. It decompresses nothing.
#[must_use]
#[inline]
pub fn len_of(entry: EntryRef<'_, Value>) -> Option<usize> {
    if let Some(text) = as_paged(entry) {
        return Some(text.len());
    }
    match compressed::head_of(entry) {
        Some(head) => Some(head.plain_len),
        None => StringRef::of(entry).map(|text| text.as_bytes().len()),
    }
}

/// The string in `entry`, if it is split into pages.
#[must_use]
#[inline]
pub fn as_paged(entry: EntryRef<'_, Value>) -> Option<&PagedString> {
    match entry.body() {
        Body::Object(Value::PagedString(text)) => Some(text),
        _ => None,
    }
}

/// Like [`as_paged`], for a change.
#[inline]
pub fn as_paged_mut<'e>(entry: &'e mut EntryMut<'_, Value>) -> Option<&'e mut PagedString> {
    match entry.object_mut() {
        Some(Value::PagedString(text)) => Some(text),
        _ => None,
    }
}

/// The body of a record that stores the string `bytes`.
#[must_use]
#[inline]
pub fn body_of(bytes: &[u8]) -> NewBody<'_, Value> {
    if bytes.len() <= INLINE_BYTES_MAX {
        short_body_of(bytes)
    } else {
        text_body_of(bytes)
    }
}

/// Like [`body_of`], for a string of at most [`INLINE_BYTES_MAX`] bytes.
#[must_use]
#[inline]
pub fn short_body_of(bytes: &[u8]) -> NewBody<'_, Value> {
    debug_assert!(bytes.len() <= INLINE_BYTES_MAX, "the string is short");
    if bytes.len() <= INT_TEXT_MAX
        && let Some(number) = parse_i64(bytes)
    {
        return NewBody::Int(number);
    }
    NewBody::Bytes(bytes)
}

/// The body of a record that stores the concatenation of `parts`, which must be a short string.
#[must_use]
pub fn body_of_parts<'a>(parts: &'a [&'a [u8]]) -> NewBody<'a, Value> {
    debug_assert!(
        parts.iter().map(|part| part.len()).sum::<usize>() <= INLINE_BYTES_MAX,
        "a long string is not in the record"
    );
    NewBody::Parts(parts)
}

/// The body of a record that stores `bytes` as text, even if they are the text of an integer.
#[must_use]
#[inline]
pub fn text_body_of(bytes: &[u8]) -> NewBody<'_, Value> {
    if bytes.len() <= INLINE_BYTES_MAX {
        NewBody::Bytes(bytes)
    } else {
        body_of_shared(Bytes::copy_from_slice(bytes))
    }
}

/// The body of a record that stores a long string without copying it.
#[must_use]
pub fn body_of_shared(bytes: Bytes) -> NewBody<'static, Value> {
    debug_assert!(
        bytes.len() > INLINE_BYTES_MAX,
        "a string of {} bytes belongs into the record",
        bytes.len()
    );
    Value::String(bytes.into()).into_body()
}

/// The body of a record that stores a paged string.
#[must_use]
pub fn body_of_paged(text: PagedString) -> NewBody<'static, Value> {
    Value::PagedString(Box::new(text)).into_body()
}

/// Appends `more` to the string in `entry` and marks it as edited.
///
/// # Panics
/// When `entry` holds no string.
///
/// # Cost
/// O(length of `more`), amortised, unless a reply is being sent from the string.
pub fn append(entry: &mut EntryMut<'_, Value>, more: &[u8]) {
    debug_assert_eq!(kind_of(entry.as_ref()), Kind::String, "{CHECKED}");
    if let Some(text) = as_paged_mut(entry) {
        return text.write(text.len(), more);
    }
    compressed::decompress_in_place(entry);

    let old = match entry.body() {
        Body::Object(_) => {
            edit_large(entry, more.len(), |bytes| bytes.extend_from_slice(more));
            return;
        }
        Body::Int(number) => StringRef::Number(Digits::of(number)),
        Body::Bytes(bytes) => StringRef::Inline(bytes),
    };

    let old_len = old.as_bytes().len();
    let len = old_len + more.len();
    if len > INLINE_BYTES_MAX {
        let mut bytes = copy_with_room(old.as_bytes(), len);
        bytes.extend_from_slice(more);
        entry.set(TAG_STRING_EDITED, Value::String(bytes.into()).into_body());
    } else if let StringRef::Number(digits) = old {
        entry.set(
            TAG_STRING_EDITED,
            NewBody::Parts(&[digits.as_bytes(), more]),
        );
    } else {
        let bytes = entry.resize_bytes(len).expect("the body is bytes");
        bytes[old_len..].copy_from_slice(more);
        entry.set_tag(TAG_STRING_EDITED);
    }
}

/// Extends the string in `entry` with zero bytes to at least `len` bytes, calls `change` to modify it, and
/// marks it as edited. A paged string is joined for good; use [`as_paged_mut`] to change only a part of it.
///
/// # Panics
/// When `entry` holds no string, or one with cold pages.
///
/// # Cost
/// O(1), amortised, plus the cost of `change`, unless a reply is being sent from the string.
pub fn edit<R>(
    entry: &mut EntryMut<'_, Value>,
    len: usize,
    change: impl FnOnce(&mut [u8]) -> R,
) -> R {
    debug_assert_eq!(kind_of(entry.as_ref()), Kind::String, "{CHECKED}");
    compressed::decompress_in_place(entry);
    if let Some(value) = entry.object_mut()
        && let Value::PagedString(text) = value
    {
        *value = Value::String(text.whole().clone().into());
    }

    if len > DOUBLING_BYTES_MAX
        && let Some(old) = StringRef::of(entry.as_ref())
        && old.as_bytes().len() < len / 2
    {
        // Most of the string is padding. The system provides zeroed pages when they are first used, so other clients do not wait.
        let mut bytes = BytesMut::zeroed(len);
        bytes[..old.as_bytes().len()].copy_from_slice(old.as_bytes());
        let result = change(&mut bytes);
        entry.set(TAG_STRING_EDITED, Value::String(bytes.into()).into_body());
        return result;
    }

    let old = match entry.body() {
        Body::Object(Value::String(bytes)) => {
            let more = len.saturating_sub(bytes.len());
            return edit_large(entry, more, |bytes| {
                bytes.resize(bytes.len() + more, 0);
                change(bytes)
            });
        }
        Body::Object(_) => unreachable!("{CHECKED}"),
        Body::Int(number) => StringRef::Number(Digits::of(number)),
        Body::Bytes(bytes) => StringRef::Inline(bytes),
    };

    let len = len.max(old.as_bytes().len());
    if len > INLINE_BYTES_MAX {
        let mut bytes = copy_with_room(old.as_bytes(), len);
        bytes.resize(len, 0);
        let result = change(&mut bytes);
        entry.set(TAG_STRING_EDITED, Value::String(bytes.into()).into_body());
        return result;
    }

    match old {
        StringRef::Number(digits) => {
            entry.set(TAG_STRING_EDITED, NewBody::Bytes(digits.as_bytes()))
        }
        _ => entry.set_tag(TAG_STRING_EDITED),
    }
    change(entry.resize_bytes(len).expect("the body is bytes"))
}

/// Calls `change` with the long string in `entry`, which has capacity for `more` additional bytes.
fn edit_large<R>(
    entry: &mut EntryMut<'_, Value>,
    more: usize,
    change: impl FnOnce(&mut BytesMut) -> R,
) -> R {
    let Some(Value::String(text)) = entry.object_mut() else {
        unreachable!("{CHECKED}")
    };

    let len = text.len() + more;
    let mut owned = match std::mem::take(&mut text.bytes).try_into_mut() {
        Ok(owned) if owned.capacity() >= len => owned,
        Ok(owned) => grow_with_room(owned, len),
        // A reply shares the bytes. The next one may share the copy, and would keep its free space in memory too.
        Err(shared) => {
            let mut copy = BytesMut::with_capacity(len);
            copy.extend_from_slice(&shared);
            copy
        }
    };
    debug_assert!(
        owned.capacity() >= len,
        "the change would copy the string again"
    );

    let result = change(&mut owned);
    debug_assert_eq!(owned.len(), len, "the announced length");
    *text = owned.into();
    entry.set_tag(TAG_STRING_EDITED);
    result
}

/// Copies `bytes` to a buffer for an edited string of `len` bytes, with free space for the next edits.
fn copy_with_room(bytes: &[u8], len: usize) -> BytesMut {
    debug_assert!(bytes.len() <= len, "an edit never shortens a string");
    let mut copy = BytesMut::with_capacity(capacity_for_edits(len));
    copy.extend_from_slice(bytes);
    copy
}

/// Like [`copy_with_room`], but lets the allocator grow the buffer, which needs no second copy of a huge string.
fn grow_with_room(bytes: BytesMut, len: usize) -> BytesMut {
    // `BytesMut::reserve` would double the capacity.
    let mut buffer = Vec::from(bytes);
    buffer.reserve_exact(capacity_for_edits(len) - buffer.len());
    Bytes::from(buffer).into()
}

const fn capacity_for_edits(len: usize) -> usize {
    if len <= DOUBLING_BYTES_MAX {
        2 * len
    } else {
        len + len / 8
    }
}

/// The capacity of the long string in `entry`. `None` if the string is in the record, or if a reply that is
/// being sent shares its bytes.
#[must_use]
pub fn capacity(entry: &mut EntryMut<'_, Value>) -> Option<usize> {
    let Some(Value::String(LongString { bytes, .. })) = entry.object_mut() else {
        return None;
    };
    // Only `BytesMut` knows its capacity, so convert the bytes to it and back.
    match std::mem::take(bytes).try_into_mut() {
        Ok(owned) => {
            let room = owned.capacity();
            *bytes = owned.freeze();
            Some(room)
        }
        Err(shared) => {
            *bytes = shared;
            None
        }
    }
}

#[cfg(test)]
mod tests;
