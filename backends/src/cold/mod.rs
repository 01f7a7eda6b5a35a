//! The stores for cold values: where values lie that the engine has moved out of memory.

mod in_memory;
pub mod log;

pub use in_memory::InMemory;

use dovetail_seam::cold::ColdStoreEntry;

/// The stores that every build of the server has.
pub static COLD_STORES: &[ColdStoreEntry] = &[
    ColdStoreEntry {
        name: "log",
        open: log::open,
    },
    ColdStoreEntry {
        name: "memory",
        open: |_| Ok(Box::new(InMemory::default())),
    },
];
