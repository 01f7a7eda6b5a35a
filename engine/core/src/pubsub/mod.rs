//! Pub/sub: subscriptions, the delivery of messages, and keyspace notifications.

pub(crate) mod commands;
mod deliver;
mod notify;
mod subscriber;
pub(crate) mod subscriptions;

pub use deliver::Publication;
pub(crate) use deliver::{EncodedMessage, deliver, deliver_forwarded, send_own_messages};
pub(crate) use notify::pass_on_changes;
pub(crate) use subscriber::{
    Subscriptions, check, drop_subscriptions, subscribe_again, unsubscribe,
};
pub(crate) use subscriptions::{Pubsub, Topic};
