//! The value and expire time of a key, detached from its name, for RENAME, MOVE and COPY.

use super::{Db, Entry, ExpireTime, Key, Stored};
use crate::value::string::{TAG_STRING, text_body_of};
use crate::value::{Value, compressed, hash};
use dovetail_memory::{Body, Lookup, NewBody, Store};

/// The value and expire time of a key.
#[derive(Debug)]
pub struct Contents {
    tag: u8,
    body: OwnedBody,
    expire_time: Option<u64>,
}

#[derive(Debug)]
enum OwnedBody {
    Int(i64),
    Bytes(Box<[u8]>),
    Object(Box<Value>),
}

impl OwnedBody {
    /// A tag and a copy of the body of `entry` that are valid in any database.
    fn of(entry: Entry<'_>) -> (u8, Self) {
        if let Some((tag, bytes)) = hash::standalone(entry) {
            return (tag, Self::Bytes(bytes.into()));
        }
        // The copy may outlive the dictionary.
        if let Some(text) = compressed::decompress(entry) {
            return match text_body_of(&text) {
                NewBody::Object(value) => (TAG_STRING, Self::Object(value)),
                _ => (TAG_STRING, Self::Bytes(text.into())),
            };
        }
        let body = match entry.body() {
            Body::Int(number) => Self::Int(number),
            Body::Bytes(bytes) => Self::Bytes(bytes.into()),
            Body::Object(value) => Self::Object(Box::new(value.duplicate())),
        };
        (entry.tag(), body)
    }
}

impl Contents {
    /// Copies the value and the expire time of `entry`.
    #[must_use]
    pub fn copy_of(entry: Entry<'_>) -> Self {
        let (tag, body) = OwnedBody::of(entry);
        Self {
            tag,
            body,
            expire_time: entry.expire_time(),
        }
    }

    /// Calls `with` with a record that has this value. The record is in `scratch`, an empty store, for that time.
    pub(super) fn with_record<R>(
        &mut self,
        scratch: &mut Store<Value>,
        with: impl FnOnce(Entry<'_>) -> R,
    ) -> R {
        // The record is the only one in `scratch`, so any hash and key will do.
        let Lookup::Vacant(vacant) = scratch.entry(0, b"") else {
            unreachable!("each record is removed after its use");
        };

        // The record copies a small body, so that one stays here. An object moves in and out again.
        let mut small = None;
        let body = match std::mem::replace(&mut self.body, OwnedBody::Int(0)) {
            OwnedBody::Object(value) => NewBody::Object(value),
            other => match small.insert(other) {
                OwnedBody::Bytes(bytes) => NewBody::Bytes(bytes),
                OwnedBody::Int(number) => NewBody::Int(*number),
                OwnedBody::Object(_) => unreachable!("an object is moved into the record"),
            },
        };

        let entry = vacant.insert(self.tag, body, None);
        let result = with(entry.as_ref());
        let body = entry.remove().map(OwnedBody::Object).or(small);
        self.body = body.expect("the record gives its object back");
        result
    }
}

impl Db {
    /// Removes a key, signals the clients that watch it, and returns its value and expire time. The change is counted
    /// later, when [`Self::put_contents`] stores them under the new key.
    pub fn take(&mut self, key: &Key<'_>) -> Option<Contents> {
        let entry = self.edit(key)?;
        let tag = entry.tag();
        let expire_time = entry.expire_time();
        // `remove` returns a large value itself. A small one must be copied out of the record first.
        let is_small = !matches!(entry.body(), Body::Object(_));
        let small = is_small.then(|| OwnedBody::of(entry.as_ref()));
        let large = entry.remove().map(|value| (tag, OwnedBody::Object(value)));
        let taken = large.or(small);
        debug_assert!(taken.is_some(), "a large value is lost");
        self.observers.key_changed(key.bytes);

        let (tag, body) = taken?;
        Some(Contents {
            tag,
            body,
            expire_time,
        })
    }

    /// Call it after RENAME from `from` to `to`. Tells the new name to each module value that refers to the old one.
    pub fn update_links(&mut self, from: &Key<'_>, to: &Key<'_>) {
        let Some(Value::Module(renamed)) = self.large(to) else {
            return;
        };
        for name in renamed.linked_keys() {
            if let Some(mut entry) = self.edit(&Key::new(&name, &self.hasher))
                && let Some(Value::Module(value)) = entry.object_mut()
                && value.linked_key_renamed(from.bytes, to.bytes)
            {
                self.changed(&name);
            }
        }
    }

    /// Stores a value and an expire time at a key, replacing what was there.
    pub fn put_contents(&mut self, key: &Key<'_>, contents: Contents) -> Stored {
        debug_assert!(
            contents.expire_time.is_none_or(|at| at > self.now_ms()),
            "an expired key was copied or moved"
        );

        let expire_time = contents
            .expire_time
            .map_or(ExpireTime::Clear, ExpireTime::At);
        let body = match contents.body {
            OwnedBody::Int(number) => NewBody::Int(number),
            OwnedBody::Bytes(ref bytes) => NewBody::Bytes(bytes),
            OwnedBody::Object(value) => NewBody::Object(value),
        };
        self.import(key, contents.tag, body, expire_time)
    }

    /// Like [`Self::put`], for a whole value of any type that comes from a client, or from another key or server. A hash shares
    /// its field names with the others in this database, and a string is compressed if the configuration asks for that.
    pub fn import(
        &mut self,
        key: &Key<'_>,
        tag: u8,
        body: NewBody<'_, Value>,
        expire_time: ExpireTime,
    ) -> Stored {
        let mut buffer = Vec::new();
        let (tag, body) = hash::share(self.store.templates_mut(), tag, body, &mut buffer);

        let mut compressed = self.common.compression.take_buffer();
        let (tag, body) = self.common.compression.compress(tag, body, &mut compressed);
        let stored = self.put(key, tag, body, expire_time);
        self.common.compression.return_buffer(compressed);
        stored
    }
}
