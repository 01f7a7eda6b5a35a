//! Checks that the stores in LMDB and redb keep the contract of the `ColdStore` trait.

#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[macro_use]
#[path = "../../../tests/conformance/cold/suite/mod.rs"]
mod suite;

use dovetail_backends::sys::alloc::Counting;
use dovetail_libraries::STORES;

/// With this allocator, the cases see the memory of the libraries, too.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

conforms! {
    lmdb: suite::member(STORES, "lmdb") => values, scans, files, no_child, no_keep;
    redb: suite::member(STORES, "redb") => values, scans, files, no_child, no_keep;
}
