//! Time series as a type of values, with the commands `TS.*`.

#![forbid(unsafe_code)]

use dovetail_context::command::Module;

/// The module, under the name that clients look for.
pub static MODULE: Module = Module {
    name: "timeseries",
    version: 80200,
    types: &[],
    families: &[],
};
