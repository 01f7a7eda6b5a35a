//! Keeps the incremental AOF files that rewrites have replaced, so that replicas can resume from them (decision 0055).
//!
//! Shape: a kept file gets a name of its own and leaves the manifest, so no server ever loads it. Nothing here needs to be
//! durable: the engine checks what it reads from these files, and a missing one only costs a full resync.

use super::files::Files;
use dovetail_aof::names;
use dovetail_base::SharedSort;
use dovetail_seam::persistence::BacklogFile;
use std::path::Path;

/// The most files that are kept, however small they are. The engine may have to open each one to find an offset.
const FILES_MAX: usize = 256;

/// The kept files in the directory of an AOF.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptFiles {
    /// Oldest first.
    kept: Vec<BacklogFile>,
    /// The limit for their total size, in bytes.
    bytes_max: u64,
}

impl KeptFiles {
    /// Finds the kept files among the `found` names in `folder`.
    pub(super) fn find(folder: &Path, prefix: &str, found: &[String]) -> Self {
        let file = |name: &String| {
            let seq = names::backlog_seq(prefix, name)?;
            let path = folder.join(name);
            Some(BacklogFile { seq, path })
        };
        let mut kept: Vec<_> = found.iter().filter_map(file).collect();
        kept.shared_sort_by_key(|file| file.seq);
        Self { kept, bytes_max: 0 }
    }

    pub(super) fn files(&self) -> &[BacklogFile] {
        &self.kept
    }

    /// Sets the limit in bytes for later calls of [`Self::keep`] and [`Self::trim`].
    pub(super) const fn limit_to(&mut self, bytes: u64) {
        self.bytes_max = bytes;
    }

    /// Keeps the replaced incremental file `seq` at `path`. Returns false if the caller must remove it instead.
    pub(super) fn keep(&mut self, files: &Files, prefix: &str, path: &Path, seq: u64) -> bool {
        let kept_path = path.with_file_name(names::backlog(prefix, seq));
        if self.bytes_max == 0 || files.rename(path, &kept_path).is_err() {
            return false;
        }

        self.kept.retain(|file| file.seq != seq);
        self.kept.push(BacklogFile {
            seq,
            path: kept_path,
        });
        self.kept.shared_sort_by_key(|file| file.seq);
        true
    }

    /// Removes the oldest files until the rest is within the limit.
    pub(super) fn trim(&mut self, files: &Files) {
        let mut room = self.bytes_max;
        let mut fitting = 0;
        for file in self.kept.iter().rev().take(FILES_MAX) {
            match files.len_of(&file.path) {
                Ok(Some(len)) if len < room => room -= len,
                // The files before a missing one are of no use either.
                _ => break,
            }
            fitting += 1;
        }

        let excess = self.kept.len() - fitting;
        for file in self.kept.drain(..excess) {
            files.start_removal(&file.path);
        }
    }
}
