//! The replication backlog on disk: an optional ability of an AOF.

use std::path::PathBuf;
use std::task::Poll;

/// Keeps past records in files, so that a replica can resume from them (`repl-backlog-disk-size`).
///
/// A log offers it through [`AppendLog::backlog`](super::AppendLog::backlog).
pub trait Backlog {
    /// Asks the backend to keep the newest incremental files that rewrites replace, up to `bytes` in all, and to remove
    /// older ones. One more file stays for as long as it has any of the newest `bytes`. Before the first call, the backend
    /// adds none, and keeps those that it finds until a rewrite ends. Cheap if `bytes` has not changed.
    fn keep_backlog(&mut self, bytes: u64);

    /// The kept files and the incremental files of the AOF, oldest first. They have the appended records unchanged, and
    /// only the last one grows. `Pending` while a job renames files; its end wakes the event loop.
    fn backlog_files(&self) -> Poll<Vec<BacklogFile>>;
}

/// A file with the records of past changes, from which a replica can resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BacklogFile {
    /// Later files have higher numbers. A file keeps its number when it is renamed.
    pub seq: u64,
    /// The present path of the file.
    pub path: PathBuf,
}
