//! The cold store `log`, a value log: it appends values to files of its own, and compacts the emptiest file.
//!
//! `docs/internals/formats/cold-log.md` describes the files. All modules but `system` are deterministic, and reach the files
//! only through [`BlockIo`].
//!
//! | module | task |
//! | --- | --- |
//! | `store` | implements the seam with the parts below |
//! | `checkpoint`, `index`, `marker` | sync the files of a checkpoint; describe them; protect them from other starts |
//! | `compaction` | chooses a file, and copies its live records |
//! | `scan` | shows all values |
//! | `reserve` | keeps room for compaction on a full disk |
//! | `reads`, `walk` | read single values; read whole files |
//! | `appender` | collects records in buffers, and writes them |
//! | `files`, `places`, `record` | what each file holds; where each value lies; the bytes of a record |
//! | `device`, `io`, `buffer` | requests to the disk, and their memory |
//! | `system` | real files, with `io_uring` or threads |

mod appender;
mod buffer;
mod checkpoint;
mod compaction;
mod device;
mod files;
mod index;
mod io;
mod marker;
mod places;
mod reads;
mod record;
mod reserve;
mod scan;
mod sizes;
mod store;
mod system;
mod walk;

pub use buffer::Buffer;
pub use index::FileFault;
pub use io::{BLOCK_BYTES, BlockIo, Completion, FileId, IoResult, Operation, Request};
pub use sizes::LogSizes;
pub use store::{DamagedFile, Inspection, LogStore};
pub use system::{ReadsBy, SystemIo, lock_folder};

use dovetail_seam::cold::{ColdResult, ColdSettings, ColdStore};

/// Opens the log with the default sizes. It reads with `io_uring` if the system allows that, and else with threads.
///
/// # Errors
/// When descriptors or threads have run out.
pub fn open(settings: ColdSettings) -> ColdResult<Box<dyn ColdStore>> {
    let io = SystemIo::new(settings.clone(), ReadsBy::IoUring)
        .or_else(|_| SystemIo::new(settings, ReadsBy::Threads))?;
    Ok(Box::new(LogStore::new(Box::new(io), LogSizes::DEFAULT)))
}

#[cfg(test)]
mod tests;
