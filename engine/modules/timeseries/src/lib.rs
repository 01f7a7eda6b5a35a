//! Time series as a data type, with the commands `TS.*`.
//!
//! From the bottom up: `chunk` encodes samples as Redis does in its files, and `samples` keeps a list of chunks.
//! `aggregate` computes one value from many samples. A `series` adds settings, `labels` and compaction rules
//! (`rule`, `fold`) to the samples, and `saved` writes and reads it. `range` evaluates a query on one series, and `table`
//! joins several results by time. With tiering, chunks leave memory as `pages`, and
//! a checkpoint has only their `directory`. Only `commands` knows keys, clients and replies.

#![forbid(unsafe_code)]

mod aggregate;
mod chunk;
mod commands;
mod directory;
mod fold;
mod labels;
mod number;
mod pages;
mod range;
mod rule;
mod samples;
mod saved;
mod series;
mod table;

use dovetail_command::Module;

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "timeseries",
    version: 80800,
    types: &[&saved::TYPE],
    families: &[commands::SPECS],
    state: None,
};
