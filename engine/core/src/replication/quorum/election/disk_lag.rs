//! Replaces a primary whose disk falls behind those of a majority (decision 0038).
//!
//! Shape: the primary's wait for its disk is compared with that of the others. The time for which it is far behind adds up, and
//! fades slowly. A disk that keeps stalling is thus noticed even if each call ends. While the primary's event loop runs, it
//! applies this rule itself. While a disk call blocks it, its notices say so, and the other members apply the rule.
//! Invariant: no wait of the primary counts as one of the others, or a bad disk would excuse itself.

use super::{Election, heartbeat_period, timeout};
use crate::replication::quorum::file;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_quorum::{Health, ServerId, Status};
use dovetail_seam::log_event;
use std::ops::Range;

/// The primary is behind once it has waited this many times as long as the others. Equal disks can differ by a factor of
/// two, because a write may just miss an fsync.
const SLOWNESS_FACTOR: u64 = 4;
/// It is replaced when it has been behind for this many election timeouts.
const LAG_TIMEOUTS_MAX: u64 = 3;
/// A delay is forgotten after this many times its length.
const FADING_FACTOR: u64 = 10;
/// A snapshot or a rewrite slows down a healthy disk too, so the primary is this many times as patient meanwhile.
const PATIENCE_WHILE_SAVING: u64 = 20;

/// How the primary's disk does at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Verdict {
    #[default]
    KeepsUp,
    Behind,
    TooSlow,
}

/// How the disk of one primary compares with those of the other members.
#[derive(Debug, Default)]
pub(super) struct DiskLag {
    primary: Option<ServerId>,
    observed_at: Micros,
    /// The longest time that the others have recently needed for a write.
    others_wait: Micros,
    /// For how long the primary has recently been behind them.
    lag: Micros,
    verdict: Verdict,
    /// When this server, as one of the others, last began to test its own disk.
    probed_at: Option<Micros>,
    /// The last time in which it was blocked itself for longer than the election timeout.
    own_pause: Range<Micros>,
}

impl DiskLag {
    /// Whether the member `id` is a primary from which another member should take over.
    pub(super) fn is_too_slow(&self, id: ServerId) -> bool {
        self.primary == Some(id) && self.verdict == Verdict::TooSlow
    }

    fn note_others_wait(&mut self, waited: Micros) {
        self.others_wait = self.others_wait.max(waited);
    }

    /// Accounts for the time since the last call. The primary has `waited` for its disk, and its lag grows `patience` times
    /// slower than the time.
    fn judge(&mut self, server: &ServerState, waited: Micros, patience: u64) -> Verdict {
        let (now, timeout) = (server.now.monotonic, timeout(&server.config));
        // This server has observed nothing during a long iteration.
        let elapsed = now
            .minus(self.observed_at)
            .min(heartbeat_period(&server.config));
        let faded = Micros(elapsed.0 / FADING_FACTOR);
        self.observed_at = now;
        self.others_wait = self.others_wait.minus(faded);

        if waited <= timeout.max(self.others_wait.times(SLOWNESS_FACTOR)) {
            self.lag = self.lag.minus(faded);
            return Verdict::KeepsUp;
        }

        let limit = timeout.times(LAG_TIMEOUTS_MAX);
        self.lag = self.lag.plus(Micros(elapsed.0 / patience)).min(limit);
        if self.lag < limit {
            Verdict::Behind
        } else {
            Verdict::TooSlow
        }
    }
}

impl Election {
    /// Compares the disk of the member that was last elected with those of the others.
    pub(super) fn compare_disks(&mut self, server: &mut ServerState) {
        let primary = self.elected().map(Status::id).or(self.disk_lag.primary);
        if primary != self.disk_lag.primary {
            self.disk_lag = DiskLag {
                primary,
                observed_at: server.now.monotonic,
                ..DiskLag::default()
            };
        }

        self.disk_lag.verdict = match primary {
            Some(id) if id == self.own.status.id() => self.judge_own_disk(server),
            Some(id) => self.judge_disk_of(server, id),
            None => Verdict::KeepsUp,
        };
    }

    /// Compares how long this primary and the others take to store the write that replies are waiting for.
    fn judge_own_disk(&mut self, server: &mut ServerState) -> Verdict {
        let (now, replication) = (server.now.monotonic, &server.replication);
        // The others get nothing to store before the term begins.
        let wait = replication.term().and(self.load.disk_wait());
        let waited = wait.map_or(Micros(0), |wait| now.minus(wait.since).minus(wait.excused));
        if wait.is_some_and(|wait| !replication.is_stored_by_others(wait.end)) {
            self.disk_lag.note_others_wait(waited);
        }

        let verdict = self.disk_lag.judge(server, waited, patience(server));
        if verdict == Verdict::TooSlow && self.disk_lag.verdict != verdict {
            let line = format!(
                "The disk of this primary is too slow: clients have waited {} ms for a write that a majority has already \
                 stored. It hands over if another member can lead. Check its disk",
                waited.as_millis()
            );
            server.host.log(log_event::QUORUM_PROBLEM, &line);
        }
        verdict
    }

    /// Compares the call that blocks the `primary` with a probe of the other disks. A blocked primary sends no writes, so without
    /// the probe, the others would not notice that their disks stall too.
    fn judge_disk_of(&mut self, server: &mut ServerState, primary: ServerId) -> Verdict {
        let (now, timeout) = (server.now.monotonic, timeout(&server.config));
        let waited = self
            .peer(primary)
            .map_or(Micros(0), |peer| peer.stalled_for(now));

        // A slow disk blocks the others too, in a probe or in an earlier write.
        if waited > Micros(0) && !self.do_others_answer(server, primary) {
            self.disk_lag.note_others_wait(waited);
        }
        let lag = &mut self.disk_lag;
        if now.minus(lag.observed_at) > timeout {
            lag.own_pause = lag.observed_at..now;
        }
        let Range { start, end } = lag.own_pause;
        let overlaps_stall =
            now.minus(end) < waited || (end == now && lag.verdict == Verdict::Behind);
        if overlaps_stall {
            lag.note_others_wait(end.minus(start));
        }

        // A primary that is saving has been patient before it has reported the stall.
        let verdict = lag.judge(server, waited, 1);
        match verdict {
            Verdict::Behind if lag.probed_at.is_none_or(|at| now.minus(at) >= timeout) => {
                lag.probed_at = Some(now);
                file::save_again(server);
            }
            Verdict::KeepsUp | Verdict::Behind => {}
            Verdict::TooSlow => {
                let why = "its disk stalls, while those of a majority work. Check its disk";
                for peer in &mut self.peers {
                    if peer.status().map(Status::id) == Some(primary) {
                        peer.fail(server, why);
                    }
                }
            }
        }
        verdict
    }

    /// Whether a majority without the `primary` answers heartbeats in time, and can write to its disks.
    fn do_others_answer(&self, server: &ServerState, primary: ServerId) -> bool {
        let (now, own) = (server.now.monotonic, &self.own.status);
        let answers = |id| {
            let peer = self.peer(id).filter(|_| id != primary);
            let status = match peer {
                _ if id == own.id() => Some(own),
                Some(peer) if peer.answers(now, &server.config) => peer.status(),
                _ => None,
            };
            status.is_some_and(|status| status.health != Health::DiskFailed)
        };
        let members = own.members.as_ref();
        members.is_some_and(|members| members.has_majority(answers))
    }
}

/// How many times as long as usual this server may wait for its disk.
pub(super) fn patience(server: &ServerState) -> u64 {
    match server.persistence.running_save() {
        Some(_) => PATIENCE_WHILE_SAVING,
        None => 1,
    }
}
