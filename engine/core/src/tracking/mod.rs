//! Client-side caching: the keys that clients track, invalidation messages, and CLIENT TRACKING.
//!
//! Invariant: a client that caches a key is notified the next time the key changes.

mod broadcasts;
pub(crate) mod commands;
mod invalidate;
mod read_keys;
mod table;

pub(crate) use invalidate::{
    announce_change, announce_replaced, begin_tracked_request, forget_caching_client,
    note_read_keys, on_cron, prefetch_read_key, send_broadcasts, stop_tracking,
};
pub(crate) use table::{Tracking, check};
