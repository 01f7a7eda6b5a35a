//! Dovetail's engine as a library: a deterministic program that receives bytes and the time, and answers
//! with bytes, requests, and the next moment at which it wants to be woken.
//!
//! It makes no system call, reads no clock, draws no randomness of its own and starts no thread. This
//! package only joins the others; each of them may import those below it:
//!
//! | package | what it holds |
//! | --- | --- |
//! | [`MODULES`] | the packages in `modules/`: more types of values, with their commands; and `search`. Each is a cargo feature |
//! | [`mod@core`] | the single-threaded executor, with a folder for each feature of the server |
//! | [`commands`] | the data commands; they and `core` do not use each other |
//! | [`command`] | what a command is, and what its handler gets |
//! | [`dataset`] | the types of values, the databases, and the format of snapshots |
//! | [`seam`] | the traits that backends implement, and the event loop |
//! | [`config`], [`resp`] | the directives, and the Redis protocol |
//! | [`base`] | time, ids and numbers |
//! | [`memory`] | records and collections, byte by byte |

#![forbid(unsafe_code)]

pub use dovetail_base as base;
pub use dovetail_command as command;
pub use dovetail_commands as commands;
pub use dovetail_config as config;
pub use dovetail_core as core;
pub use dovetail_dataset as dataset;
pub use dovetail_memory as memory;
pub use dovetail_resp as resp;
pub use dovetail_seam as seam;
#[cfg(feature = "search")]
pub use dovetail_search as search;

pub use dovetail_core::{Engine, EngineOptions, StartError, embed};
#[cfg(feature = "search")]
pub use dovetail_search::INDEXES;

/// The built-in indexes: none without the feature `search`.
#[cfg(not(feature = "search"))]
pub static INDEXES: &[&seam::index::IndexType] = &[];

/// The modules that come with Dovetail, as far as their cargo features are on.
pub static MODULES: &[&command::Module] = &[
    #[cfg(feature = "json")]
    &dovetail_json::MODULE,
    #[cfg(feature = "bloom")]
    &dovetail_sketches::MODULE,
    #[cfg(feature = "timeseries")]
    &dovetail_timeseries::MODULE,
    #[cfg(feature = "vectorset")]
    &dovetail_vectorset::MODULE,
    #[cfg(feature = "search")]
    &dovetail_search::MODULE,
];

/// The parts of an engine with all commands, but without a disk and a server process; its memory
/// comes from the heap. `seed` determines all random choices. Replace the fields for which you have
/// an implementation.
#[must_use]
pub fn options(seed: u64) -> EngineOptions {
    EngineOptions {
        modules: MODULES,
        http_endpoints: dovetail_core::HTTP_ENDPOINTS,
        ..EngineOptions::bare(commands::FAMILIES, seed)
    }
}

#[cfg(test)]
mod tests;
