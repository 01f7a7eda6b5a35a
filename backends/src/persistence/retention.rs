//! Keeps the AOF files that rewrites have replaced, for replicas, the history or the operator (decisions 0055 and 0069).
//!
//! Shape: a kept file gets a name of its own and leaves the manifest, so no server ever loads it. Nothing here needs to be
//! durable: the engine checks what it reads from these files, and a missing one only costs a full resync or a new timeline.
//!
//! A file is kept or removed as a whole, and can be far larger than the limit. The file in which the newest bytes begin
//! therefore exceeds the limit for a while: until the later files, including those of the AOF, have enough bytes without it.

use super::files::Files;
use dovetail_aof::names;
use dovetail_seam::persistence::BacklogFile;
use std::path::Path;

/// The most files that are kept for replicas, however small they are. The engine may have to open each one to find an offset.
const FILES_MAX: usize = 256;

/// The reasons to keep the files that a rewrite has replaced. The backend removes a file once none of them applies.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retention {
    /// The operator needs all files, under their names and in the manifest (`aof-disable-auto-gc`).
    pub(super) keeps_all: bool,
    /// Replicas need this many of the newest bytes (`repl-backlog-disk-size`).
    pub(super) backlog_bytes: u64,
    /// The history has yet to archive the incremental files from this number on.
    pub(super) unarchived_seq: Option<u64>,
}

impl Retention {
    /// Whether anybody may need the incremental file `seq`, which has just been replaced.
    pub(super) fn wants(self, seq: u64) -> bool {
        self.backlog_bytes > 0 || self.is_unarchived(seq)
    }

    fn is_unarchived(self, seq: u64) -> bool {
        self.unarchived_seq.is_some_and(|first| seq >= first)
    }
}

/// The kept files in the directory of an AOF.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptFiles {
    /// Oldest first.
    kept: Vec<BacklogFile>,
    /// Set if the oldest file exceeds the limit: how many bytes the later ones lack to reach it.
    missing_bytes: Option<u64>,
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
        kept.sort_by_key(|file| file.seq);
        Self {
            kept,
            ..Self::default()
        }
    }

    pub(super) fn files(&self) -> &[BacklogFile] {
        &self.kept
    }

    /// Keeps the replaced incremental file `seq` at `path`. Returns false if the caller must remove it instead.
    pub(super) fn keep(&mut self, files: &Files, prefix: &str, path: &Path, seq: u64) -> bool {
        let kept_path = path.with_file_name(names::backlog(prefix, seq));
        if files.rename(path, &kept_path).is_err() {
            return false;
        }

        self.kept.retain(|file| file.seq != seq);
        self.kept.push(BacklogFile {
            seq,
            path: kept_path,
        });
        self.kept.sort_by_key(|file| file.seq);
        true
    }

    /// Removes the files that `retention` does not need.
    pub(super) fn trim(&mut self, files: &Files, retention: Retention) {
        self.missing_bytes = None;
        let mut room = retention.backlog_bytes;
        let mut needed = 0;
        for file in self.kept.iter().rev().take(FILES_MAX) {
            if room == 0 {
                break;
            }
            // The files before a missing one are of no use either.
            let Ok(Some(len)) = files.len_of(&file.path) else {
                break;
            };
            self.missing_bytes = (len > room).then_some(room);
            room = room.saturating_sub(len);
            needed += 1;
        }

        let mut excess = self.kept.len() - needed;
        let archived = self
            .kept
            .partition_point(|file| !retention.is_unarchived(file.seq));
        if archived <= excess {
            // The history needs the oldest file that stays, so that one is not spare.
            excess = archived;
            self.missing_bytes = None;
        }
        for file in self.kept.drain(..excess) {
            files.start_removal(&file.path);
        }
    }

    /// Whether the oldest file exceeds the limit, and is no longer needed because the AOF has `aof_bytes` of later changes.
    pub(super) fn has_spare_file(&self, aof_bytes: u64) -> bool {
        self.missing_bytes.is_some_and(|bytes| bytes <= aof_bytes)
    }

    /// Removes the oldest file if it exceeds the limit.
    pub(super) fn remove_spare_file(&mut self, files: &Files) {
        if self.missing_bytes.take().is_some() {
            files.start_removal(&self.kept.remove(0).path);
        }
    }
}
