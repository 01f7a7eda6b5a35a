//! The interface of persistence for other features, which never write its fields.

use super::state::{PersistenceState, SaveHistory};
use dovetail_config::Config;
use dovetail_dataset::rdb::VerifyChecksum;
use dovetail_seam::persistence::BacklogFile;
use std::task::Poll;

impl PersistenceState {
    /// Keeps up to `bytes` of replaced AOF files for replicas. While the AOF or a save fails, all of them are removed,
    /// because they may be what fills the disk.
    pub(crate) fn keep_backlog(&mut self, bytes: u64, config: &Config) {
        // Without save points, nothing repeats a failed BGSAVE, so its failure would count forever.
        let retries_snapshot =
            self.snapshots.failure().is_some() && !self.save_points(config).is_empty();
        let is_failing = self.progress.failure.is_some()
            || self.rewrites.failure().is_some()
            || retries_snapshot;
        let bytes = if is_failing { 0 } else { bytes };
        self.store
            .with_backlog(|backlog| backlog.keep_backlog(bytes));
        self.recheck_unerased_backlog();
    }

    /// The files from which a replica can resume, oldest first. `Pending` while they are being renamed.
    pub(crate) fn backlog_files(&self) -> Poll<Vec<BacklogFile>> {
        let files = self.store.with_backlog(|backlog| backlog.backlog_files());
        files.unwrap_or(Poll::Ready(Vec::new()))
    }

    /// The results of RDB snapshots.
    pub(crate) const fn snapshots(&self) -> &SaveHistory {
        &self.snapshots
    }

    /// The number of background saves that have begun. It also identifies the latest one.
    pub(crate) const fn saves_begun(&self) -> u64 {
        self.saves_begun
    }

    /// Resets what CONFIG RESETSTAT resets. The failures in a row stay, because they decide about retries.
    pub(crate) const fn reset_stats(&mut self) {
        self.snapshots.count = 0;
        self.rewrites.count = 0;
        self.forks = 0;
        self.last_fork_us = 0;
    }

    /// The number of forks since the start or CONFIG RESETSTAT.
    pub(crate) const fn forks(&self) -> u64 {
        self.forks
    }

    /// How long the last fork blocked the process, in microseconds.
    pub(crate) const fn last_fork_us(&self) -> u64 {
        self.last_fork_us
    }

    /// Whether the checksums of snapshots and of RESTORE payloads are verified.
    pub(crate) const fn verify_checksums(&self) -> VerifyChecksum {
        self.verify_checksums
    }

    /// For DEBUG SET-SKIP-CHECKSUM-VALIDATION.
    pub(crate) const fn skip_checksums(&mut self, skips: bool) {
        self.verify_checksums = if skips {
            VerifyChecksum::No
        } else {
            VerifyChecksum::Yes
        };
    }

    /// For DEBUG AOF-FLUSH-SLEEP: how long to sleep before each write to the AOF.
    pub(crate) const fn set_flush_delay_us(&mut self, micros: u64) {
        self.flush_delay_us = micros;
    }
}
