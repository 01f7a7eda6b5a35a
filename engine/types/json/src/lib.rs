//! JSON documents as a type of values, with the commands `JSON.*`.

#![forbid(unsafe_code)]

pub mod path;

use dovetail_context::command::Module;

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "ReJSON",
    version: 80200,
    types: &[],
    families: &[],
};
