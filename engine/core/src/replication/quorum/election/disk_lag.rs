//! Notices that the disk of the primary falls behind those of a majority, so that it hands over (decision 0065).
//!
//! Shape: the primary compares how long it and the others take to store the same write. The time for which it is far behind
//! adds up, and fades slowly. A disk that keeps stalling is thus noticed even if each fsync ends.

use super::peer::busy::DiskWait;
use super::{heartbeat_period, timeout};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_seam::log_event;

/// The primary is behind once it has waited this many times as long as the others. Equal disks can differ by a factor of
/// two, because a write may just miss an fsync.
const SLOWNESS_FACTOR: u64 = 4;
/// It hands over when it has been behind for this many election timeouts.
const LAG_TIMEOUTS_MAX: u64 = 3;
/// A delay is forgotten after this many times its length.
const FADING_FACTOR: u64 = 10;
/// A snapshot or a rewrite slows down a healthy disk too, so the primary is this many times as patient meanwhile.
const PATIENCE_WHILE_SAVING: u64 = 20;

/// How the disk of this server compares with those of the other members.
#[derive(Debug, Default)]
pub(super) struct DiskLag {
    observed_at: Micros,
    /// The longest time that the others have recently needed for a write.
    others_wait: Micros,
    /// For how long this server has recently been behind them.
    lag: Micros,
    is_excessive: bool,
}

impl DiskLag {
    /// Whether another member should take over.
    pub(super) const fn is_excessive(&self) -> bool {
        self.is_excessive
    }

    /// Accounts for the time since the last call. `wait` is the write that replies are waiting for.
    pub(super) fn observe(&mut self, server: &mut ServerState, wait: Option<DiskWait>) {
        let (now, timeout) = (server.now.monotonic, timeout(&server.config));
        // A long iteration says nothing about the disk.
        let elapsed = now
            .minus(self.observed_at)
            .min(heartbeat_period(&server.config));
        let faded = Micros(elapsed.0 / FADING_FACTOR);
        self.observed_at = now;

        let waited = wait.map_or(Micros(0), |wait| now.minus(wait.since));
        self.others_wait = self.others_wait.minus(faded);
        if wait.is_some_and(|wait| !server.replication.is_stored_by_others(wait.end)) {
            self.others_wait = self.others_wait.max(waited);
        }

        let is_behind = waited > timeout.max(self.others_wait.times(SLOWNESS_FACTOR));
        if !is_behind {
            self.lag = self.lag.minus(faded);
            self.is_excessive = false;
            return;
        }

        let counted = match server.persistence.running_save() {
            Some(_) => Micros(elapsed.0 / PATIENCE_WHILE_SAVING),
            None => elapsed,
        };
        let limit = timeout.times(LAG_TIMEOUTS_MAX);
        self.lag = self.lag.plus(counted).min(limit);

        if self.lag == limit && !self.is_excessive {
            self.is_excessive = true;
            let line = format!(
                "The disk of this primary is too slow: clients have waited {} ms for a write that a majority has already \
                 stored. It hands over if another member can lead. Check its disk",
                waited.as_millis()
            );
            server.host.log(log_event::QUORUM_PROBLEM, &line);
        }
    }
}
