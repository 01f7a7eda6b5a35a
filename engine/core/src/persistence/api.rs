//! What other features may read of persistence, and ask of it. They never write its fields.

use super::state::{LoadProgress, PersistenceState, SaveHistory};
use dovetail_config::ShutdownOptions;
use dovetail_dataset::rdb::VerifyChecksum;

impl PersistenceState {
    /// Whether the dataset is being loaded, so that there is none to serve.
    #[inline]
    pub(crate) const fn is_loading(&self) -> bool {
        self.load.is_some()
    }

    /// The progress of that load.
    pub(crate) const fn load(&self) -> Option<&LoadProgress> {
        self.load.as_ref()
    }

    /// Whether another dataset is being loaded while the old one is served.
    pub(crate) const fn is_async_loading(&self) -> bool {
        self.is_async_loading
    }

    /// The results of RDB snapshots.
    pub(crate) const fn snapshots(&self) -> &SaveHistory {
        &self.snapshots
    }

    /// The number of background saves that have begun. It also identifies the latest one.
    pub(crate) const fn saves_begun(&self) -> u64 {
        self.saves_begun
    }

    /// The number of forks since the start.
    pub(crate) const fn forks(&self) -> u64 {
        self.forks
    }

    /// How long the last fork blocked the process, in microseconds.
    pub(crate) const fn last_fork_us(&self) -> u64 {
        self.last_fork_us
    }

    /// Whether the AOF is switched at the end of this iteration, because a transaction has asked for that.
    #[inline]
    pub(crate) const fn is_switch_scheduled(&self) -> bool {
        self.switch_scheduled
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

    /// Keeps a shutdown until the first rewrite has made the AOF complete.
    pub(crate) const fn defer_shutdown(&mut self, options: ShutdownOptions) {
        self.shutdown_after_rewrite = Some(options);
    }

    /// Whether such a shutdown waits.
    pub(crate) const fn has_deferred_shutdown(&self) -> bool {
        self.shutdown_after_rewrite.is_some()
    }

    /// Takes that shutdown, to carry it out or to abort it.
    pub(crate) const fn take_deferred_shutdown(&mut self) -> Option<ShutdownOptions> {
        self.shutdown_after_rewrite.take()
    }
}
