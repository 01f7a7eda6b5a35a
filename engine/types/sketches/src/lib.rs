//! Bloom and cuckoo filters, count-min sketches, top-k and t-digests as types of values, with their commands.

#![forbid(unsafe_code)]

mod filters;
mod hash;
mod table;

use dovetail_context::command::Module;
use filters::{bloom, cuckoo};

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "bf",
    version: 80200,
    types: &[&bloom::REDIS_TYPE, &bloom::VALKEY_TYPE, &cuckoo::TYPE],
    families: &[bloom::SPECS, cuckoo::SPECS],
};
