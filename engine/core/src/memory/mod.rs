//! Memory management: what counts towards `maxmemory`, the hard limit of a container, active defragmentation, lazy freeing, trimming, and the MEMORY command.

mod accounting;
pub(crate) mod commands;
mod defrag;
mod hard_limit;
pub(crate) mod info;
mod lazyfree;
mod trim;

pub(crate) use accounting::{
    facts, memory_of_keys, reason_to_stop_replica, snapshot_bytes, transient_bytes,
};
pub(crate) use commands::{Usage, bytes_of, string_capacity};
pub(crate) use defrag::Defrag;
pub(crate) use hard_limit::HardLimit;
pub(crate) use lazyfree::{
    free_all_now, free_discarded, free_memory, has_memory_to_free, is_worth_waiting_for,
};
pub(crate) use trim::Trimmer;
