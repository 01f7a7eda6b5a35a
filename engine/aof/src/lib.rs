//! The format of the append-only file (AOF): file names, manifest, records and checksums.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`names`] | makes and recognizes the names of the files |
//! | [`manifest`] | reads and writes the manifest, the list of the files |
//! | [`write`](mod@write) | encodes commands and annotations |
//! | [`record`] | decodes commands and annotations from chunks of a file |
//! | [`unit`](mod@unit) | separates the optional commands of a transaction from its data |
//! | [`checksum`] | writes and verifies checksum lines after batches of commands |
//! | [`footer`] | finds the end of the data in a file with preallocated space |
//! | [`base`] | tells whether a base file is empty |
//! | [`history`] | makes and recognizes the names in a history directory |
//!
//! Source: the documented formats of Redis 7.0 to 8.0 and Valkey 9; `docs/internals/formats/aof.md`.

#![forbid(unsafe_code)]

pub mod base;
pub mod checksum;
pub mod footer;
pub mod history;
pub mod manifest;
pub mod names;
pub mod record;
#[cfg(test)]
mod tests;
pub mod unit;
pub mod write;

pub use checksum::{ChecksumWriter, FileChecksum};
pub use manifest::{Manifest, ManifestEntry, ManifestError};
pub use record::{AofError, AofItem, FormatError, Reader, Tail};
