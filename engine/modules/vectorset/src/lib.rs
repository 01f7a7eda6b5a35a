//! Vector sets as a data type, with the commands `VADD`, `VSIM` and the others of Redis 8.
//!
//! From the bottom up: `vector` is the stored form. The graph of `dovetail-indexes` finds near vectors, and knows them
//! only by numbers. A `set` gives them names, which `order` sorts, and attributes, which a `filter` tests; its
//! `projection` shortens vectors. `saved` writes and reads a set. Only `commands` knows keys, clients and replies.

#![forbid(unsafe_code)]

mod commands;
mod filter;
mod order;
mod projection;
mod saved;
mod set;
mod vector;

use dovetail_command::Module;

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "vectorset",
    version: 1,
    types: &[&saved::TYPE],
    families: &[commands::SPECS],
    state: None,
};
