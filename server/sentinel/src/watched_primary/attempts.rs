//! Begins, advances and ends this sentinel's attempts to replace a primary, and decides when the next may begin.

use super::WatchedPrimary;
use crate::address::Address;
use crate::election::Urgency;
use crate::failover::{Abort, Attempt, Cause, Retry, StageOutcome};
use crate::group::Occasion;
use crate::ids::ServerId;
use crate::peers::Peers;
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_seam::log_event;

/// The earliest time of the next automatic failover.
#[derive(Clone, Copy, Debug)]
pub(super) enum NextAttempt {
    /// This or another sentinel made an attempt at this time. The next failover may begin after twice
    /// `failover-timeout`.
    AfterAttempt(Micros),
    /// This sentinel found no replica to promote at this time. It waits as after any attempt, unless all servers answer.
    AfterNoReplica(Micros),
    /// A failover may begin at this time.
    At(Micros),
}

impl NextAttempt {
    pub(super) const NOW: Self = Self::At(Micros(0));
}

impl WatchedPrimary {
    /// Updates which servers and sentinels are down. Returns whether a failover must begin.
    pub(crate) fn detect_failure(&mut self, peers: &Peers, state: &mut SentinelState) -> bool {
        self.group.check_servers_down(state);
        self.election.check_voters_down(&self.group, peers, state);
        self.election.check_objectively_down(&self.group, state);
        self.election.odown_since.is_some() && self.attempt.is_none() && self.is_attempt_due(state)
    }

    fn is_attempt_due(&self, state: &SentinelState) -> bool {
        let group = &self.group;
        let has_waited = |then| state.since(then) > group.settings().failover_timeout.times(2);
        match self.next_attempt {
            NextAttempt::At(then) => state.time() >= then,
            NextAttempt::AfterAttempt(then) => has_waited(then),
            NextAttempt::AfterNoReplica(then) => {
                let has_candidate = || group.select(Occasion::PrimaryDown, state).best.is_some();
                has_waited(then) || (group.have_all_answered(state) && has_candidate())
            }
        }
    }

    /// Whether the sentinel that this one voted for may be running a failover right now.
    pub(super) fn may_run_elsewhere(&self, state: &SentinelState) -> bool {
        let timeout = self.group.settings().failover_timeout;
        matches!(self.next_attempt, NextAttempt::AfterAttempt(at) if state.since(at) <= timeout)
    }

    /// Begins a failover in a new epoch. This sentinel must then vote for itself, or call [`Self::end_attempt`].
    pub(crate) fn begin_attempt(&mut self, cause: Cause, state: &mut SentinelState) {
        self.election.forget_votes();
        self.next_attempt = NextAttempt::AfterAttempt(state.soon());
        self.attempt_epoch = state.epoch() + 1;
        self.attempt = Some(Attempt::new(self.attempt_epoch, cause, state.time()));
        state.adopt_epoch(self.attempt_epoch);
        let group = &mut self.group;
        group.emit(log_event::PLUS_TRY_FAILOVER, ServerId::Primary, state);
        // Request INFO now: the selection of a replica needs replies from after the start of the failover.
        group.request_all_infos(state);
    }

    /// Announces a vote that is saved in the configuration file. A vote for another sentinel delays this sentinel's
    /// next attempt, counted from `attempt_at`.
    pub(crate) fn announce_vote(
        &mut self,
        candidate: &str,
        attempt_at: Micros,
        state: &mut SentinelState,
    ) {
        let text = format!("{candidate} {}", self.election.own_vote.epoch);
        let event = log_event::PLUS_VOTE_FOR_LEADER;
        self.group.emit_text(event, text, state);
        if candidate != state.id {
            self.next_attempt = NextAttempt::AfterAttempt(attempt_at);
        }
    }

    /// Advances a failover as far as possible now.
    pub(crate) fn advance_failover(&mut self, peers: &Peers, state: &mut SentinelState) {
        while let Some(attempt) = &mut self.attempt {
            match attempt.step(&mut self.group, &self.election, peers, state) {
                Ok(StageOutcome::Wait) => return,
                Ok(StageOutcome::Next) => {}
                Ok(StageOutcome::Done) => self.complete_failover(state),
                Err(abort) => self.end_attempt(abort, state),
            }
        }
    }

    /// Announces the result of this sentinel's own failover.
    fn complete_failover(&mut self, state: &mut SentinelState) {
        // A primary that is down is demoted when it returns, which is after the announcement.
        let old = &self.group.primary;
        let demoted = old.is_up().then(|| old.address.clone());
        let run_id = old.server_info.run_id.clone();

        self.switch_primary(&self.current_address().clone(), state);
        if let Some(address) = demoted {
            self.group.note_demotion(&address, &run_id, state);
        }
    }

    /// Tells servers, scripts and other sentinels of a promotion that is in the configuration file.
    pub(crate) fn announce_promotion(&mut self, peers: &Peers, state: &mut SentinelState) {
        let primary = self.current_primary();
        let group = &mut self.group;
        if let Some(attempt) = &mut self.attempt {
            attempt.confirm_promotion(group, state);
        }
        group.send_hellos_now(primary, state);
        let about = group.announcement(primary, state);
        self.election
            .send_hellos(&about, Urgency::Now, peers, state);
    }

    /// Ends an attempt that has failed.
    pub(crate) fn end_attempt(&mut self, Abort(event, retry): Abort, state: &mut SentinelState) {
        self.group.emit(event, ServerId::Primary, state);
        self.attempt = None;
        match retry {
            Retry::Late => {}
            Retry::WhenAllAnswer => self.next_attempt = NextAttempt::AfterNoReplica(state.soon()),
            Retry::Soon => self.next_attempt = NextAttempt::At(state.soon()),
            Retry::AtOnce => self.next_attempt = NextAttempt::NOW,
        }
    }

    pub(super) fn switch_primary(&mut self, to: &Address, state: &mut SentinelState) {
        self.start_over();
        self.group.switch_to(to, state);
    }

    /// Forgets the failover and the reports about the old primary, so that a failover of the new one need not wait.
    pub(super) fn start_over(&mut self) {
        self.attempt = None;
        self.next_attempt = NextAttempt::NOW;
        self.election.forget_reports();
    }
}
