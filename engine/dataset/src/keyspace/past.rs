//! Snapshot isolation: reads values as they were at an earlier time, for a command that runs over several event loop
//! iterations.
//!
//! The reader keeps copies of the values that change; see [`Keyspace::set_key_hook`]. What is left to do here is
//! expiry: keys and elements that were alive at that time stay visible.

use super::common::Common;
use super::db::is_alive;
use super::{Contents, Entry, Keyspace};
use crate::value::Value;
use dovetail_memory::{HeapPages, Store};
use std::cell::RefCell;
use std::rc::Rc;

/// A time at which values are read.
#[derive(Debug)]
pub struct ReadTime {
    unix_ms: u64,
    common: Rc<Common>,
    /// Holds a copied value while it is read, because all code reads values from records.
    scratch: RefCell<Option<Box<Store<Value>>>>,
}

impl ReadTime {
    /// The present time of `keyspace`.
    #[must_use]
    pub fn now(keyspace: &Keyspace) -> Self {
        Self {
            unix_ms: keyspace.common.now_ms.get(),
            common: Rc::clone(&keyspace.common),
            scratch: RefCell::default(),
        }
    }

    /// Calls `with`. Meanwhile, elements of values expire by this time instead of the present one.
    pub fn read<R>(&self, with: impl FnOnce() -> R) -> R {
        let now_ms = self.common.clock.replace(self.unix_ms);
        let result = with();
        self.common.clock.set(now_ms);
        result
    }

    /// Whether neither the key of `entry` nor all its elements had expired.
    #[must_use]
    pub fn was_alive(&self, entry: Entry<'_>) -> bool {
        self.read(|| is_alive(entry, self.unix_ms))
    }

    /// Like [`Self::read`], with a record that has the value of `copy`, but no key and no TTL.
    pub fn read_copy<R>(&self, copy: &mut Contents, with: impl FnOnce(Entry<'_>) -> R) -> R {
        let mut scratch = self.scratch.borrow_mut();
        let scratch = scratch.get_or_insert_with(|| Box::new(Store::new(Rc::new(HeapPages))));
        scratch.set_clock(Rc::clone(&self.common.clock));
        scratch.set_context(self.common.modules.borrow().types.as_context());
        self.read(|| copy.with_record(scratch, with))
    }
}
