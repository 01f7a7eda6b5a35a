//! The store `log`, which appends values to files of its own.
//!
//! `LogStore::new(io: Box<dyn BlockIo>, sizes: LogSizes)` makes a store on any implementation of [`BlockIo`].

#![expect(dead_code, reason = "the store that uses the buffers follows")]

mod buffer;
mod io;
mod sizes;

pub use buffer::Buffer;
pub use io::{BLOCK_BYTES, BlockIo, Completion, FileId, IoResult, Operation, Request};
pub use sizes::LogSizes;
