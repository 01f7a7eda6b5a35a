//! Checks that every store for cold values keeps the contract of the `ColdStore` trait.
//!
//! The stores that need a library have their rows in `backends/libraries/tests`, so that only a long run builds them.

#[macro_use]
mod suite;

use dovetail_backends::cold::COLD_STORES;

conforms! {
    memory: suite::member(COLD_STORES, "memory") => values, scans, child, no_keep;
}

#[test]
fn no_store_is_left_out() {
    let mut rows: Vec<&str> = COLD_STORES.iter().map(|row| row.name).collect();
    rows.sort_unstable();
    assert_eq!(rows, ["memory"]);
}
