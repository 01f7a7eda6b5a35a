//! The cold stores for tiering, which keep the values that the engine has spilled.

mod checksum;
mod compression;
mod in_memory;
pub mod value_log;

pub use compression::Compressed;
pub use in_memory::InMemory;

use dovetail_seam::cold::ColdStoreEntry;

/// The stores that every build of the server has.
pub static COLD_STORES: &[ColdStoreEntry] = &[
    ColdStoreEntry {
        name: "log",
        open: value_log::open,
    },
    ColdStoreEntry {
        name: "memory",
        open: |_| Ok(Box::new(InMemory::default())),
    },
];
