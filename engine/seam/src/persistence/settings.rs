//! The directives that a persistence backend follows.

use super::Format;
use crate::parameters::ParameterValues;
use std::path::PathBuf;

/// The configuration of persistence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The absolute path of the working directory.
    pub dir: PathBuf,
    /// The process id, which is part of the names of unfinished files.
    pub pid: u32,
    /// The file name of the snapshot in `dir`.
    pub snapshot: String,
    /// The prefix of the names of the append-only files (`appendfilename`).
    pub log: String,
    /// The directory of the append-only files in `dir` (`appenddirname`).
    pub aof_folder: String,
    /// When the AOF is synced.
    pub fsync: Fsync,
    /// Suspends syncs of the AOF while a snapshot or base file is written (`no-appendfsync-on-rewrite`).
    pub no_fsync_on_rewrite: bool,
    /// The format of the AOF's base file.
    pub base_format: Format,
    /// Adds timestamp annotations to the AOF (`aof-timestamp-enabled`).
    pub timestamps: bool,
    /// Adds a checksum after each batch of changes in the AOF (`aof-checksum`).
    pub checksums: bool,
    /// Keeps the AOF files that a rewrite has replaced, instead of removing them (`aof-disable-auto-gc`).
    pub keeps_replaced_files: bool,
    /// Whether a start may drop an incomplete write at the end of the AOF (`aof-load-truncated`).
    pub drops_torn_tail: bool,
    /// Write a snapshot back to the disk each time this many bytes were written.
    pub snapshot_sync_bytes: Option<u64>,
    /// Write the base file of the AOF back to the disk each time this many bytes were written.
    pub base_sync_bytes: Option<u64>,
    /// If more bytes of changes than this wait for the disk, appending waits too. Clients that do not read their replies
    /// could otherwise fill the memory.
    pub waiting_bytes_max: u64,
    /// The values of the parameters that the backend's entry declares.
    pub parameters: ParameterValues,
}

/// When the AOF is synced, so that it survives a power failure (`appendfsync`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Before the reply to a write is sent.
    Always,
    /// Once a second.
    EverySec,
    /// Never; the operating system decides when it writes the data to disk.
    No,
}
