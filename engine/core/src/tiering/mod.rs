//! Tiered storage: spills values to the cold store, and fetches them for the commands that need them.

mod fetch;
mod held_value;
pub(crate) mod info;
mod pages;
mod read_ahead;
mod stats;
mod store;
mod strings;
mod turns;

pub(crate) use fetch::{Fetching, Values, fetch_ahead, fetch_now};
pub(crate) use held_value::{ColdPageReader, HeldValue, fetch_soon};
pub(crate) use info::{STATES, state};
pub(crate) use read_ahead::{ReadAhead, is_store_behind, is_store_refusing};
pub(crate) use stats::TieredRequests;
pub(crate) use store::{StoreDriver, apply_config};
pub(crate) use turns::await_inputs;
