//! A copy of a collection, for a reader that needs several time slices while clients change the original.

use crate::keyspace::common::Common;
use crate::keyspace::{Entry, Keyspace};
use crate::value::{Value, object_in_memory};
use dovetail_memory::{HeapPages, Lookup, Store};
use std::cell::Cell;
use std::rc::Rc;

/// A record that belongs to no database.
#[derive(Debug)]
pub struct ValueCopy {
    /// Has the one record, with an empty key.
    store: Store<Value>,
    common: Rc<Common>,
    memory: usize,
}

impl ValueCopy {
    /// Copies the value of `entry`, which must have no cold pages. `None` if the value is so small that it lies in its record.
    #[must_use]
    pub fn of(keyspace: &Keyspace, entry: Entry<'_>) -> Option<Self> {
        let value = object_in_memory(entry)?.exact_copy();
        let memory = value.estimated_memory();

        let mut store = Store::new(Rc::new(HeapPages));
        store.set_clock(Rc::new(Cell::new(entry.now_ms())));
        if let Lookup::Vacant(vacant) = store.entry(0, b"") {
            vacant.insert(entry.tag(), value.into_body(), None);
        }
        Some(Self {
            store,
            common: Rc::clone(&keyspace.common),
            memory,
        })
    }

    /// The record, without its key and its TTL.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the store has this one record")]
    pub fn entry(&self) -> Entry<'_> {
        self.store.find(0, b"").expect("it was inserted")
    }

    /// The approximate bytes of memory that the copy takes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }
}

impl Drop for ValueCopy {
    /// Leaves the value to lazy freeing.
    fn drop(&mut self) {
        let value = self.store.find_mut(0, b"").and_then(|entry| entry.remove());
        self.common.discard(value);
    }
}
