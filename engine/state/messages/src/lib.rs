//! The clients that get messages: subscribers, and clients that cache keys.

#![forbid(unsafe_code)]

pub mod pubsub;
pub mod tracking;
