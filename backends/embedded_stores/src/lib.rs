//! Cold stores for tiering that use an embedded database. `tiered-store redb` is the example.
//!
//! Such a library waits for the disk in each call, so [`open`] runs it on threads and makes a `ColdStore` of it. To add
//! a library, implement [`Library`] and describe it in a [`Kind`].
//!
//! | file | what it holds |
//! | --- | --- |
//! | `store` | the `ColdStore`, which runs on the event loop |
//! | `table` | the key of each handle |
//! | `records` | the format of a value in the library, with its checksum |
//! | `writes` | the values and removals that the library does not have yet |
//! | `scan` | the position of a scan |
//! | `threads` | the threads that call the library |
//! | `redb` | the library, behind the feature of its name |
//!
//! Keys are numbers that only grow, because B-trees append several times faster than they insert at random. Nothing is
//! synced. A library need not check what it reads, so each value has a checksum. That does not cover the pages of the
//! tree: damage there can crash the process. For this reason a store never opens the files of an earlier process, and
//! keeps no values across a restart. A forked child cannot use a library either, so snapshots are written in slices.

#![forbid(unsafe_code)]

mod error;
mod records;
#[cfg(feature = "redb")]
pub mod redb;
mod scan;
mod store;
mod table;
mod threads;
mod writes;

pub use store::open;

use dovetail_seam::cold::ColdStoreEntry;
use std::ops::{ControlFlow, Range};
use std::path::Path;

/// The stores whose features are on.
pub static STORES: &[ColdStoreEntry] = &[
    #[cfg(feature = "redb")]
    redb::STORE,
];

/// The result of a call to a library. The store adds the name of the file to an error.
///
/// The store takes the kind of the error from the first `io::Error` or `ColdError` among its sources. So a
/// library passes on the errors of its file with `?`, and reports corrupt data with `ColdError::damaged`.
pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Receives a key and its record, and says whether it wants the next one.
pub type RecordVisitor<'a> = dyn FnMut(u64, &[u8]) -> ControlFlow<()> + 'a;

/// An ordered map from numbers to byte strings, which are called records. All methods may wait for the disk.
///
/// One thread writes while several others read. A failed write must leave the earlier records readable. It is repeated
/// later with the same arguments, so it does no harm if it took effect in part.
///
/// ```
/// use dovetail_embedded_stores::{Library, Outcome, RecordVisitor};
/// use std::{collections::BTreeMap, ops::Range, sync::RwLock};
///
/// #[derive(Default)]
/// struct InMemory(RwLock<BTreeMap<u64, Vec<u8>>>);
///
/// impl Library for InMemory {
///     fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome {
///         self.0.write().unwrap().extend(records.map(|(key, record)| (key, record.to_vec())));
///         Ok(())
///     }
///
///     fn remove(&self, keys: &[u64]) -> Outcome {
///         self.0.write().unwrap().retain(|key, _| keys.binary_search(key).is_err());
///         Ok(())
///     }
///
///     fn range(&self, keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome {
///         let _ = self.0.read().unwrap().range(keys).try_for_each(|(key, record)| visit(*key, record));
///         Ok(())
///     }
/// }
///
/// let library = InMemory::default();
/// library.append(&mut [(1, &b"one"[..]), (2, b"two")].into_iter())?;
/// let mut found = Vec::new();
/// library.get(2, &mut |record| found = record.to_vec())?;
/// assert_eq!(found, b"two");
/// # Outcome::Ok(())
/// ```
pub trait Library: Send + Sync {
    /// Adds records. Their keys ascend, and are above those of all earlier successful calls.
    ///
    /// # Errors
    /// When the records are not all in the file.
    fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome;

    /// Removes the records with these ascending keys, as far as they exist.
    ///
    /// # Errors
    /// When the file cannot be changed.
    fn remove(&self, keys: &[u64]) -> Outcome;

    /// Calls `visit` with the record of `key`, if there is one.
    ///
    /// # Errors
    /// When the file cannot be read.
    fn get(&self, key: u64, visit: &mut dyn FnMut(&[u8])) -> Outcome {
        self.range(key..key + 1, &mut |_, record| {
            visit(record);
            ControlFlow::Break(())
        })
    }

    /// Calls `visit` with the records in a range of keys, in ascending order. If a record is removed during
    /// the call, its bytes do not matter.
    ///
    /// # Errors
    /// When the file cannot be read.
    fn range(&self, keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome;
}

/// Describes a library.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The name of the file with the records, in the directory of the store.
    pub file: &'static str,
    /// The names of the other files that the library makes there.
    pub other_files: &'static [&'static str],
    /// Makes an empty database. The directory is locked, and has none of the library's files.
    pub create: fn(file: &Path) -> Outcome<Box<dyn Library>>,
    /// The bytes that a record of this length takes in the file, with its share of the unused space in its page.
    /// The limit for the disk is kept by this estimate.
    pub space: fn(len: u64) -> u64,
}
