//! The index of a checkpoint, from which the next process gets all values back without reading them.
//!
//! `docs/internals/formats/cold-log.md` has the format.

mod read;
mod write;

pub use read::FileFault;
pub(super) use read::Index;
pub(super) use write::{IndexWriter, NotedFile};

/// The first bytes of an index. The last one is the version of the format, also that of the data files.
pub(super) const MAGIC: [u8; 8] = *b"DVTCOLD2";
