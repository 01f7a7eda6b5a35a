//! The cold stores for tiering, which keep the values that the engine has spilled.

mod checksum;
mod compression;
mod in_memory;
pub mod value_log;

pub use compression::Compressed;
pub use in_memory::InMemory;

use dovetail_seam::cold::{ColdResult, ColdStoreEntry};
use std::io::Read;
use std::path::Path;
use value_log::{Inspection, LogStore};

/// The stores that every build of the server has.
pub static COLD_STORES: &[ColdStoreEntry] = &[
    ColdStoreEntry::new("log", value_log::open),
    ColdStoreEntry::new("memory", |_| Ok(Box::new(InMemory::default()))),
];

/// Verifies the checksum of each value that the `index` of a server's checkpoint names in `folder`. It changes no file.
///
/// # Errors
/// When the index is damaged, the files cannot be opened, or a server uses them.
pub fn inspect(folder: &Path, index: &mut dyn Read) -> ColdResult<Inspection> {
    compression::skip_table(index)?;
    LogStore::inspect(folder, index)
}
