//! The definition of the command lines. `--help`, the manual pages and the completions for shells are made of it.
//!
//! | module | what it does |
//! | --- | --- |
//! | `server` | the options of `dovetail-server`, with one for each directive |
//! | `check` | the options of `dovetail-check` |
//!
//! Not here: how `dovetail-server` reads its arguments (`invocation.rs`), which has the rules of Redis.

pub mod check;
pub mod server;
