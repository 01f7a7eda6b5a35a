//! Sends messages about commands and changes to subscribers, MONITOR clients, and clients that cache keys.

mod changes;
mod deliver;
mod monitor;
mod tracking;

pub(crate) use changes::pass_on_changes;
pub(crate) use deliver::{deliver, drop_subscriptions, send_own_messages};
pub(crate) use monitor::{feed_monitors, show_script_to_monitors};
pub(crate) use tracking::{
    begin_tracked_request, forget_caching_client, limit_read_keys, note_read_keys,
    prefetch_read_key, send_broadcasts,
};
