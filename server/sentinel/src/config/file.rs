//! Saves the configuration file, and tries again after a failure.

use super::Config;
use super::write::edit;
use crate::host::SentinelHost;
use dovetail_base::Micros;
use dovetail_config::rewrite_users;
use dovetail_seam::host::HostError;
use dovetail_seam::log_event;

/// The pause before the next attempt after the file could not be written.
const RETRY_PAUSE: Micros = Micros::from_secs(1);

/// Tracks the unsaved changes to the sentinel's configuration file, and failed attempts to write it.
#[derive(Debug, Default)]
pub(crate) struct ConfigFile {
    is_unsaved: bool,
    /// The `user` lines to write to the file; `None` until a client changes the ACL users.
    users: Option<Vec<Vec<u8>>>,
    /// Why the last attempt has failed, and the time of the next one.
    failure: Option<(HostError, Micros)>,
}

impl ConfigFile {
    /// Notes that the state has changed. The file is written at the end of the iteration.
    pub(crate) const fn note_change(&mut self) {
        self.is_unsaved = true;
    }

    /// Stores the `user` lines that the next save writes to the configuration file.
    pub(crate) fn note_users(&mut self, lines: Vec<Vec<u8>>) {
        self.users = Some(lines);
        self.is_unsaved = true;
    }

    /// Whether the state has changed since the file was written.
    pub(crate) const fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// Whether to write the configuration file now: it has unsaved changes, and any pause after a failed write is
    /// over.
    pub(crate) fn is_save_due(&self, now: Micros) -> bool {
        self.is_unsaved && self.failure.as_ref().is_none_or(|(_, at)| now >= *at)
    }

    /// Writes the file, syncs it, and logs the result; returns whether that succeeded. A repeated failure with the
    /// same reason is logged only once.
    pub(crate) fn store(
        &mut self,
        state: &Config,
        host: &mut dyn SentinelHost,
        now: Micros,
    ) -> bool {
        let saved = host.save(&mut |old| {
            let new = edit(old, state);
            match &self.users {
                Some(users) => rewrite_users(&new, users),
                None => new,
            }
        });

        match &saved {
            Ok(()) => {
                let line = "Sentinel new configuration saved on disk";
                host.log(log_event::CONFIG_REWRITTEN, line);
            }
            Err(why) if self.failure.as_ref().is_some_and(|(last, _)| last == why) => {}
            Err(why) => {
                let line = format!(
                    "WARNING: Sentinel was not able to save the new configuration on disk!!!: {why}. It goes on, \
                     but does not vote in elections until its configuration file can be written"
                );
                host.log(log_event::CONFIG_REWRITE_FAILED, &line);
            }
        }

        self.is_unsaved = saved.is_err();
        self.failure = saved.err().map(|why| (why, now.plus(RETRY_PAUSE)));
        !self.is_unsaved
    }
}
