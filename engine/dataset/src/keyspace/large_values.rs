//! Says how much memory is in *large* values: those that a snapshot in slices would copy whole, or make their writers wait for,
//! where a forked child copies a few pages.

use super::{Entry, Keyspace};
use crate::value::string::TAG_STRING;
use crate::value::{Value, object_in_memory};

/// A change to a value of this size copies no more than it would with a child process.
const LARGE_BYTES: usize = 16 << 10;
/// A string that was set as a whole is usually replaced as a whole, so a child would save nothing. It counts only if it may
/// not fit into the buffers of a snapshot.
const LARGE_WHOLE_STRING_BYTES: usize = 4 << 20;

/// The memory of the value in `entry` if it is large, and else 0.
pub(super) fn weigh(entry: Entry<'_>) -> usize {
    let bytes = object_in_memory(entry).map_or(0, Value::estimated_memory);
    let least = match entry.tag() {
        TAG_STRING => LARGE_WHOLE_STRING_BYTES,
        _ => LARGE_BYTES,
    };
    if bytes > least { bytes } else { 0 }
}

impl Keyspace {
    /// The memory of all large values, in bytes. Cost: O(number of databases).
    pub fn large_value_bytes(&mut self) -> usize {
        let stores = self.dbs.iter_mut().map(|db| db.store_mut());
        stores.map(|store| store.large_object_bytes()).sum()
    }
}
