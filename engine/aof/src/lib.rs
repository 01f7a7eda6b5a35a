//! The format of the append-only log (AOF): file names, manifest, records and checksums.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`names`] | makes and recognizes the names of the files |
//! | [`manifest`] | reads and writes the manifest, the list of the files |
//! | [`write`](mod@write) | encodes commands and annotations |
//! | [`record`] | decodes commands and annotations from chunks of a file |
//! | [`integrity`] | writes and verifies seals, which are checksum lines after batches of commands |
//!
//! Source: the documented formats of Redis 7.0 to 8.0 and Valkey 9; `docs/formats/aof.md`.

#![forbid(unsafe_code)]

pub mod integrity;
pub mod manifest;
pub mod names;
pub mod record;
#[cfg(test)]
mod tests;
pub mod write;

pub use integrity::Sealer;
pub use manifest::{Manifest, ManifestEntry, ManifestError};
pub use record::{FormatError, LogError, LogItem, Reader, Tail};

/// Advice for the operator when a log contains a command of a Redis module.
pub const MODULE_ADVICE: &str = "this server does not support modules; to load the other data, remove the keys and \
    indexes of this module on the server that wrote the log, and run BGREWRITEAOF there";

/// Whether `name` is a command of a Redis module, such as `JSON.SET`, or a vector set command of Redis 8.
#[must_use]
pub fn is_of_module(name: &[u8]) -> bool {
    let is_it = |other: &&str| name.eq_ignore_ascii_case(other.as_bytes());
    name.contains(&b'.') || ["VADD", "VREM", "VSETATTR"].iter().any(is_it)
}
