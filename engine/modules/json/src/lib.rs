//! JSON documents as a data type, with the commands `JSON.*`.
//!
//! | module | task |
//! | --- | --- |
//! | [`path`] | parses paths, and evaluates them on any [`path::Node`] |
//! | `document` | a document in memory: how it is stored, read and edited |
//! | `text` | parses and prints JSON text |
//! | `persist` | documents in snapshots, in rewritten AOFs and in digests |
//! | `commands` | the commands |
//!
//! Each module imports only those above it. Other packages can read documents with [`document_of`] and [`path`].

#![forbid(unsafe_code)]

mod commands;
mod document;
pub mod path;
mod persist;
mod text;

pub use commands::replies::reply_text_expanded;
pub use document::ValueRef;
pub use text::print;

use document::Document;
use dovetail_command::Module;
use dovetail_command::module::PlannedWrite;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::module;
use persist::JSON;

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "ReJSON",
    version: 80800,
    types: &[&JSON],
    families: &[commands::SPECS],
    state: None,
};

/// Returns the root of the document that a key holds, or `None` if the key holds another type.
#[must_use]
#[inline]
pub fn document_of(entry: Entry<'_>) -> Option<ValueRef<'_>> {
    let large = || module::boxed(entry).map(Document::root);
    module::packed(entry, &JSON)
        .map(ValueRef::packed)
        .or_else(large)
}

/// Returns the root of the document that `write` would store, or `None` if it is for another type.
#[must_use]
pub fn planned_document(write: PlannedWrite<'_>) -> Option<ValueRef<'_>> {
    match write {
        PlannedWrite::Json(packed) => Some(ValueRef::packed(packed)),
        PlannedWrite::Fields(_) => None,
    }
}
