//! Pub/sub: subscriptions, the delivery of messages, and keyspace notifications.

pub(crate) mod commands;
mod deliver;
mod notify;
pub(crate) mod subscriptions;

pub(crate) use deliver::{
    EncodedMessage, deliver, drop_subscriptions, send_message, send_own_messages,
};
pub(crate) use notify::pass_on_changes;
pub(crate) use subscriptions::{Pubsub, Topic};
