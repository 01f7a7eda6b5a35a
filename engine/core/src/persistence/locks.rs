//! Waits for another server to give up the AOF, and warns if nothing can keep a second server out.
//!
//! The backend claims the AOF too, before it changes a file, because its directory may not exist yet.

use super::state::{PersistenceState, folder};
use crate::StartError;
use dovetail_config::Config;
use dovetail_seam::disk::{Claim, DiskResult};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use std::path::PathBuf;

const RETRY_AFTER_MS: u32 = 20;

fn aof_folder(config: &Config) -> PathBuf {
    folder(config).join(config.persistence.appenddirname.to_text())
}

impl PersistenceState {
    fn claim_aof(&self, config: &Config) -> DiskResult<()> {
        let claim = Claim::of_aof(&config.persistence.appendfilename.to_text());
        self.disk()
            .borrow_mut()
            .claim_folder(&aof_folder(config), claim)
    }

    /// At the start, waits until no other server has the AOF. A server keeps its claim while it saves for its shutdown, and while
    /// the kernel frees its memory.
    ///
    /// # Errors
    /// If the time is over, or a signal asks this server to stop.
    pub(crate) fn await_aof_lock(
        &self,
        host: &mut dyn Host,
        config: &Config,
    ) -> Result<(), StartError> {
        let is_in_use = || {
            let claimed = self.claim_aof(config);
            claimed.is_err_and(|error| error.kind() == ErrorKind::Locked)
        };
        if !self.keeps_aof() || !is_in_use() {
            return Ok(());
        }

        let wait_ms = config.test_aids.aof_lock_wait_ms;
        let line = format!(
            "Another server uses the AOF in {}. Waiting up to {} seconds for it to end",
            aof_folder(config).display(),
            wait_ms.div_ceil(1000)
        );
        host.log(log_event::AOF_LOCK, &line);

        for _ in 0..wait_ms.div_ceil(RETRY_AFTER_MS) {
            host.sleep(u64::from(RETRY_AFTER_MS) * 1000);
            if !host.take_signals().is_empty() {
                break;
            }
            if !is_in_use() {
                return Ok(());
            }
        }
        Err(StartError::AofInUse(aof_folder(config)))
    }

    /// Warns if an AOF has begun where locks do not work.
    pub(super) fn check_aof_lock(&self, host: &mut dyn Host, config: &Config) {
        if self.keeps_aof()
            && let Err(error) = self.claim_aof(config)
            && error.kind() == ErrorKind::Unsupported
        {
            let line = format!(
                "The AOF cannot be locked: {error}. Make sure that no other server uses it, or both will lose writes"
            );
            host.log(log_event::AOF_LOCK, &line);
        }
    }

    /// Lets another server have the AOF, which has been turned off.
    pub(super) fn release_aof_lock(&self, config: &Config) {
        let disk = self.disk();
        // If the directory is gone, so is the AOF.
        drop(
            disk.borrow_mut()
                .claim_folder(&aof_folder(config), Claim::Shared),
        );
    }
}
