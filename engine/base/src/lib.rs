//! Basic types and algorithms: time, ids, numbers, patterns, checksums, compression, random numbers, hash maps.

#![forbid(unsafe_code)]

pub mod budget;
pub mod crc64;
pub mod double;
pub mod endpoint;
pub mod general;
pub mod geo;
pub mod glob;
mod grisu;
pub mod hash_slot;
pub mod ids;
pub mod long_double;
pub mod lz4;
pub mod lzf;
pub mod map;
pub mod murmur;
pub mod nearest;
pub mod node_id;
pub mod number;
pub mod rng;
pub mod slot_set;
pub mod time;
pub mod varint;

pub use endpoint::Endpoint;
pub use ids::{ConnId, DbIndex, ListenerId, ListenerPurpose};
pub use time::{Micros, Now};
