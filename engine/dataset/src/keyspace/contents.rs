//! The value and deadline of a key, detached from its name, for RENAME, MOVE and COPY.

use super::{Db, Deadline, Entry, Key, Stored};
use crate::value::Value;
use dovetail_memory::{Body, NewBody};

/// The value and deadline of a key.
#[derive(Debug)]
pub struct Contents {
    tag: u8,
    body: OwnedBody,
    deadline: Option<u64>,
}

#[derive(Debug)]
enum OwnedBody {
    Int(i64),
    Bytes(Box<[u8]>),
    Object(Box<Value>),
}

impl Contents {
    /// Copies the value and the deadline of `entry`.
    #[must_use]
    pub fn copy_of(entry: Entry<'_>) -> Self {
        let body = match entry.body() {
            Body::Int(number) => OwnedBody::Int(number),
            Body::Bytes(bytes) => OwnedBody::Bytes(bytes.into()),
            Body::Object(value) => OwnedBody::Object(Box::new(value.duplicate())),
        };
        Self {
            tag: entry.tag(),
            body,
            deadline: entry.deadline(),
        }
    }
}

impl Db {
    /// Removes a key, signals the clients that watch it, and returns its value and deadline. The change is counted
    /// later, when [`Self::place`] stores them under the new key.
    pub fn take(&mut self, key: &Key<'_>) -> Option<Contents> {
        let entry = self.edit(key)?;
        let (tag, deadline) = (entry.tag(), entry.deadline());
        let is_object = matches!(entry.body(), Body::Object(_));
        let plain = match entry.body() {
            Body::Int(number) => OwnedBody::Int(number),
            Body::Bytes(bytes) => OwnedBody::Bytes(bytes.into()),
            // A placeholder: `remove` below returns the value itself.
            Body::Object(_) => OwnedBody::Int(0),
        };
        let body = entry.remove().map_or(plain, OwnedBody::Object);
        debug_assert_eq!(
            matches!(body, OwnedBody::Object(_)),
            is_object,
            "a large value is lost, and a placeholder would be stored instead"
        );
        self.observers.key_changed(key.bytes);
        Some(Contents {
            tag,
            body,
            deadline,
        })
    }

    /// Tells the module values that the value at `to` is linked with that its key was renamed from `from`.
    pub fn update_links(&mut self, from: &Key<'_>, to: &Key<'_>) {
        let Some(Value::Module(renamed)) = self.large(to) else {
            return;
        };
        for name in renamed.linked_keys() {
            let has_changed =
                self.edit(&Key::new(&name, self.hasher()))
                    .is_some_and(|mut entry| match entry.object_mut() {
                        Some(Value::Module(value)) => {
                            value.linked_key_renamed(from.bytes, to.bytes)
                        }
                        _ => false,
                    });
            if has_changed {
                self.changed(&name);
            }
        }
    }

    /// Stores a value and a deadline at a key, replacing what was there.
    pub fn place(&mut self, key: &Key<'_>, contents: Contents) -> Stored {
        debug_assert!(
            contents.deadline.is_none_or(|at| at > self.now_ms()),
            "an expired key was copied or moved"
        );
        let deadline = contents.deadline.map_or(Deadline::Clear, Deadline::At);
        match contents.body {
            OwnedBody::Int(number) => self.put(key, contents.tag, NewBody::Int(number), deadline),
            OwnedBody::Bytes(bytes) => {
                self.put(key, contents.tag, NewBody::Bytes(&bytes), deadline)
            }
            OwnedBody::Object(value) => {
                self.put(key, contents.tag, NewBody::Object(value), deadline)
            }
        }
    }
}
