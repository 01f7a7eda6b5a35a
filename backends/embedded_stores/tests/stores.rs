//! Checks that the store in redb keeps the contract of the `ColdStore` trait.

#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use dovetail_backends::sys::alloc::Counting;
use dovetail_embedded_stores::STORES;
use dovetail_seam::cold::ColdStoreEntry;

/// With this allocator, the cases see the memory of the library, too.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn row(name: &str) -> ColdStoreEntry {
    *STORES.iter().find(|row| row.name == name).unwrap()
}

dovetail_conformance::cold_store! {
    redb: row("redb") => values, scans, files, no_child, no_checkpoints;
}
