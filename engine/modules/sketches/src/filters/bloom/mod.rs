//! Bloom filters in the formats of Redis and of Valkey, and the commands `BF.*`, which work on both.
//!
//! The two formats use different hash functions, so neither can be converted into the other. A filter keeps the
//! format in which it was created.
//!
//! Sources: Bloom, "Space/Time Trade-offs in Hash Coding with Allowable Errors", 1970. Filters grow as in Almeida,
//! Baquero, Preguica and Hutchison, "Scalable Bloom Filters", 2007.

mod commands;
mod info;
mod link;
mod redis;
mod request;
#[cfg(test)]
mod tests;
mod valkey;

pub(crate) use commands::SPECS;
pub(crate) use redis::TYPE as REDIS_TYPE;
pub(crate) use valkey::TYPE as VALKEY_TYPE;

/// The parameters of a new filter that both formats have.
#[derive(Clone, Copy, Debug)]
struct Shape {
    /// The number of items in the first table.
    capacity: u64,
    /// The rate of false positives.
    error: f64,
    /// The factor by which each new table holds more items than the one before.
    expansion: u32,
    /// Whether the filter adds a table when it is full.
    is_scaling: bool,
}
