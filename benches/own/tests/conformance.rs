//! The store of this crate keeps the contract of the `ColdStore` trait. This also checks the code of
//! `dovetail-libraries` that all libraries share.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../src/cold.rs"]
mod cold;
#[macro_use]
#[path = "../../../tests/conformance/cold/suite/mod.rs"]
mod suite;

conforms! {
    slots: cold::STORE => values, scans, files, no_child, no_keep;
}
