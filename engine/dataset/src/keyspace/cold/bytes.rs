//! The serialized form of a value in the cold store.
//!
//! Format: `[form, 1 B] [tag of the record, 1 B] [length of the key, 4 B, little-endian] [key] [value]`. The key is
//! there for snapshots, which read the store from front to end. The store detects damage. Checkpoints keep these bytes across
//! upgrades, so a changed format needs a new form: see `docs/internals/formats/cold-values.md`.

use crate::keyspace::Entry;
use crate::rdb::VerifyChecksum;
use crate::rdb::dump::{FooterCheck, Restored, dump_exactly, restore};
use crate::value::expiring::replaces_listpack;
use crate::value::restore::Limits;
use crate::value::string::body_of_shared;
use crate::value::{TAG_MODULE, Value, hash};
use bytes::Bytes;
use dovetail_memory::{Body, NewBody};
use dovetail_seam::cold::{ColdError, ColdResult, VALUE_BYTES_MAX};

/// The forms of a value: an integer, the bytes of a record, a long string, the payload of DUMP, and a stream.
const INT: u8 = 0;
const IN_RECORD: u8 = 1;
const LONG_STRING: u8 = 2;
const PAYLOAD: u8 = 3;
const STREAM: u8 = 4;
/// The payload of a table that clients see as a listpack.
const LISTPACK_PAYLOAD: u8 = 5;

/// The check of a payload from [`dump_exactly`].
pub(super) const NO_CHECKSUM: FooterCheck = FooterCheck {
    checksum: VerifyChecksum::No,
    ..FooterCheck::STRICT
};

/// Calls `put` with the pieces of the stored form of `entry`, and with its length. `None` if it is too long.
pub(super) fn encode<R>(entry: Entry<'_>, put: impl FnOnce(&[&[u8]], usize) -> R) -> Option<R> {
    // A template may be gone by the time the value is read, so a hash takes its field names along.
    let standalone = hash::standalone(entry);
    let (tag, body) = match &standalone {
        Some((tag, bytes)) => (*tag, Body::Bytes(bytes)),
        None => (entry.tag(), entry.body()),
    };

    let (number, joined, mut payload);
    let (form, value): (u8, &[u8]) = match body {
        Body::Int(value) => {
            number = value.to_le_bytes();
            (INT, &number)
        }
        // A packed module value begins with the number of its type, which another server may give to another type.
        Body::Bytes(bytes) if tag != TAG_MODULE => (IN_RECORD, bytes),
        Body::Object(Value::String(text)) => (LONG_STRING, text),
        Body::Object(Value::PagedString(text)) if text.len() > VALUE_BYTES_MAX => return None,
        Body::Object(Value::PagedString(text)) => {
            joined = text.read(0..text.len());
            (LONG_STRING, &joined)
        }
        // A stream is its DUMP payload, the output of `pack`, and the length of the payload.
        Body::Object(Value::Stream(stream)) => {
            payload = dump_exactly(entry);
            let len = payload.len() as u64;
            stream.pack(&mut payload);
            payload.extend(len.to_le_bytes());
            (STREAM, &payload)
        }
        Body::Object(_) if replaces_listpack(entry) => {
            payload = dump_exactly(entry);
            (LISTPACK_PAYLOAD, &payload)
        }
        Body::Bytes(_) | Body::Object(_) => {
            payload = dump_exactly(entry);
            (PAYLOAD, &payload)
        }
    };

    // The stored form: the form byte, the type tag, the key's length (4 bytes), the key, the value.
    let key = entry.key();
    let [a, b, c, d] = u32::try_from(key.len()).ok()?.to_le_bytes();
    let head = [form, tag, a, b, c, d];
    let len = head.len() + key.len() + value.len();
    (len <= VALUE_BYTES_MAX).then(|| put(&[&head, key, value], len))
}

/// Changes `limits` so that a large hash, set or sorted set stays large when it is decoded, even if it has shrunk.
pub(super) fn keeping_large(mut limits: Limits) -> Limits {
    limits.hash.entries = 0;
    limits.zset.entries = 0;
    limits.set.entries = 0;
    limits.set.ints = 0;
    limits
}

/// Changes `limits` so that a hash or set of any size is decoded as a listpack, or as the table that replaces one.
fn keeping_listpack(mut limits: Limits) -> Limits {
    limits.hash.entries = usize::MAX;
    limits.hash.value_bytes = usize::MAX;
    limits.set.entries = usize::MAX;
    limits.set.value_bytes = usize::MAX;
    limits
}

/// A value that was read from the store, with its key.
pub(super) struct Decoded<'b> {
    pub(super) key: &'b [u8],
    body: DecodedBody<'b>,
}

enum DecodedBody<'b> {
    Plain(u8, NewBody<'b, Value>),
    Restored(Restored),
}

impl<'b> Decoded<'b> {
    pub(super) const fn plain(key: &'b [u8], tag: u8, body: NewBody<'b, Value>) -> Self {
        let body = DecodedBody::Plain(tag, body);
        Self { key, body }
    }

    /// Calls `put` with the tag and the body of a record for the value.
    pub(super) fn put<R>(self, put: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        match self.body {
            DecodedBody::Plain(tag, body) => put(tag, body),
            DecodedBody::Restored(restored) => restored.put(put),
        }
    }
}

/// Reads the bytes that [`encode`] has made.
pub(super) fn decode<'b>(stored: &'b [u8], limits: &Limits) -> ColdResult<Decoded<'b>> {
    let damaged = |why: &dyn std::fmt::Display| {
        ColdError::damaged(format!("a stored value is damaged: {why}"))
    };
    let too_short = || damaged(&"it is too short");
    let (&[form, tag, a, b, c, d], rest) = stored.split_first_chunk().ok_or_else(too_short)?;
    let key_len = u32::from_le_bytes([a, b, c, d]) as usize;
    let (key, value) = rest.split_at_checked(key_len).ok_or_else(too_short)?;

    let body = match form {
        INT => NewBody::Int(i64::from_le_bytes(
            *value.first_chunk().ok_or_else(too_short)?,
        )),
        IN_RECORD => NewBody::Bytes(value),
        LONG_STRING => body_of_shared(Bytes::copy_from_slice(value)),
        LISTPACK_PAYLOAD => {
            let restored = restore(value, keeping_listpack(limits.clone()), NO_CHECKSUM);
            let body = DecodedBody::Restored(restored.map_err(|why| damaged(&why))?);
            return Ok(Decoded { key, body });
        }
        PAYLOAD | STREAM => {
            let (payload, packed) = match form {
                STREAM => split_stream(value).ok_or_else(too_short)?,
                _ => (value, &[][..]),
            };
            let restored = restore(payload, limits.clone(), NO_CHECKSUM);
            let mut restored = restored.map_err(|why| damaged(&why))?;
            if let Some(stream) = restored.stream_mut() {
                stream
                    .unpack(packed, limits.stream_codec)
                    .ok_or_else(too_short)?;
            }
            let body = DecodedBody::Restored(restored);
            return Ok(Decoded { key, body });
        }
        _ => return Err(damaged(&"its form is unknown")),
    };
    let body = DecodedBody::Plain(tag, body);
    Ok(Decoded { key, body })
}

/// The payload and the packed rest of a stored stream.
fn split_stream(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let (both, len) = value.split_last_chunk()?;
    both.split_at_checked(usize::try_from(u64::from_le_bytes(*len)).ok()?)
}
