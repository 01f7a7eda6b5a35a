//! Cases for the commands and options that are new in Redis 8.4 to 8.12 and Valkey 9.2.

pub(crate) mod collections;
pub(crate) mod events;
pub(crate) mod streams;
pub(crate) mod strings;
