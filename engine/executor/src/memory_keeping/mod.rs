//! Gives memory back: expiry, eviction, tiering, compaction, freeing in steps, and the limit on the memory of clients.

mod client_limit;
mod defrag;
mod eviction;
mod expiry;
mod fetching;
mod freeing;
mod held_value;
mod read_ahead;
mod tiering;

pub(crate) use client_limit::{ClientLimit, limit_clients};
pub(crate) use defrag::Defrag;
pub(crate) use eviction::{
    Eviction, OUT_OF_MEMORY, check_memory_limit, evict_in_background, has_eviction_work,
};
pub(crate) use expiry::Expiry;
pub(crate) use fetching::{Fetching, Values, fetch_ahead, fetch_now};
pub(crate) use freeing::{free_memory, has_memory_to_free};
pub(crate) use held_value::{HeldValue, fetch_soon};
pub(crate) use read_ahead::{ReadAhead, is_store_behind, is_store_refusing};
pub(crate) use tiering::StoreTurns;
