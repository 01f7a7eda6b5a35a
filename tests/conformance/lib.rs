//! The conformance suites of Dovetail's seams. Each macro makes the tests of one backend, in any crate.
//!
//! | trait | macro |
//! | --- | --- |
//! | `EvictionPolicy` | [`eviction_policy!`] |
//! | `ReplicationLink` | [`replication_link!`]; with an `Upstream`, [`followed_link!`] |
//! | `AckPolicy` | [`ack_policy!`] |
//! | `Persistence` | [`persistence!`](macro@persistence) |
//! | `Disk` | [`disk!`](macro@disk) |
//! | `ColdStore` | [`cold_store!`] |
//! | `Compressor` | [`compressor!`] |
//! | `FieldIndex` | [`index!`] |
//! | `ValueType` | [`value_type!`] |
//! | `Poller` | [`poller!`] |
//!
//! Add this package to your `dev-dependencies`, and write one line into a file of tests:
//!
//! ```
//! use dovetail_seam::replication::ASYNCHRONOUS;
//!
//! dovetail_conformance::ack_policy!(asynchronous: ASYNCHRONOUS => |_copies| 1);
//! # fn main() {}
//! ```
//!
//! The name before the colon becomes a module with one test per case. Several entries are separated by `;`.
//! The unit tests of this package run the same macros for the built-in backends.
//!
//! A case that fails quotes the rules of the contract that it checks. No case hangs: one that waits in vain fails, and says
//! what it has waited for.

// The unit tests include the example rings of `benches/plugins`.
#![cfg_attr(not(test), forbid(unsafe_code))]
#![cfg_attr(
    not(test),
    expect(
        dead_code,
        reason = "the fixtures also serve the cases that only the built-in backends have"
    )
)]

// The example rings reach the backends and the seams through the package of the benchmarks.
#[cfg(all(test, target_os = "linux", feature = "slow-tests"))]
extern crate self as dovetail_bench;
#[cfg(all(test, target_os = "linux", feature = "slow-tests"))]
use {dovetail_backends as backends, dovetail_seam as seam};

// The macros expand to calls into these modules.
#[doc(hidden)]
pub mod acks;
#[doc(hidden)]
pub mod cold;
#[doc(hidden)]
pub mod compressors;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod eviction;
#[doc(hidden)]
pub mod indexes;
#[doc(hidden)]
pub mod links;
#[doc(hidden)]
pub mod persistence;
#[doc(hidden)]
pub mod pollers;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod value_types;

mod wait;

pub use value_types::Sample;
