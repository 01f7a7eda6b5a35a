//! Tiered storage: spills values to the cold store, and fetches them for the commands that need them.
//!
//! Invariants (decision 0027):
//! - By the time a handler runs, the values of its keys are hot.
//! - Reads in flight use at most a sixteenth of `maxmemory`, and the cold values of one client command use at most
//!   half, not counting one value. These limits apply to sizes before `tiered-compression`, whereas `tiered-max-disk`
//!   applies to sizes after it.
//! - As long as a value can be spilled, the server neither evicts keys nor rejects writes. Buffers do not count towards
//!   `maxmemory`.
//! - If a replica's store stops accepting values, the replica falls behind rather than using more memory.
//! - A disk failure never causes an eviction. An unreadable value produces an error, and is never reported as a missing
//!   key.

mod fetch;
mod held_value;
pub(crate) mod info;
mod pages;
mod read_ahead;
mod stats;
mod store;
mod strings;

pub(crate) use fetch::{Fetching, Values, fetch_ahead, fetch_now};
pub(crate) use held_value::{ColdPageReader, HeldValue, fetch_soon};
pub(crate) use info::{STATES, state};
pub(crate) use read_ahead::{ReadAhead, is_store_behind, is_store_refusing};
pub(crate) use stats::TieredRequests;
pub(crate) use store::{StoreDriver, apply_config};
