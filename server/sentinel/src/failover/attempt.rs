//! One attempt of a failover, from the election of a leader to the new address of the primary.
//!
//! Shape: a sequence of stages. Each stage waits for one thing and has a timeout. After a crash every
//! stage can be repeated safely, because the epoch distinguishes the attempts.

use super::failover_to::{FailoverTo, FailoverToError};
use super::reconfigure::{Reconf, Reconfiguration};
use crate::connections::PendingRequest;
use crate::election::{Election, ElectionState};
use crate::group::{Group, Occasion};
use crate::ids::{ReplicaId, ServerId};
use crate::peers::Peers;
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event::{self, LogEvent};

/// How long replica selection waits for a fresh INFO from replicas whose last INFO predates the failover.
const INFO_WAIT_MAX: Micros = Micros::from_secs(1);
/// How long the sentinel keeps retrying FAILOVER TO on a primary that does not answer or that refuses it.
const PATIENCE: Micros = Micros::from_secs(10);
/// The pause before the next try after the primary has refused FAILOVER TO.
const REFUSAL_PAUSE: Micros = Micros::from_millis(200);

/// The stages of a failover, named after what they wait for.
#[derive(Debug)]
enum Stage {
    /// Waits for the votes of the other sentinels.
    Election,
    /// Waits for recent INFO from the replicas, to select one.
    SelectReplica,
    /// Waits for the primary to pass its role to the selected replica with FAILOVER TO.
    FailoverTo(ReplicaId, FailoverTo),
    /// Waits for a connection to the selected replica, to promote it.
    SendPromotion(ReplicaId),
    /// Waits until the INFO of the selected replica reports the role of a primary.
    AwaitPromotion(ReplicaId),
    /// Waits for the other servers to follow the promoted replica.
    ReconfigureReplicas(ReplicaId, Reconfiguration),
}

/// The reason for a failover: the primary is down, or a client has sent SENTINEL FAILOVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Enough sentinels see the primary as down.
    PrimaryDown,
    /// A client has sent SENTINEL FAILOVER.
    Request,
    /// A client has sent SENTINEL FAILOVER with COORDINATED: only the primary may pass on its role, with FAILOVER
    /// TO.
    CoordinatedRequest,
}

/// The result of running one stage of a failover.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StageOutcome {
    /// The attempt must wait.
    Wait,
    /// The attempt can take the next step at once.
    Next,
    /// The failover is complete.
    Done,
}

/// Ends a failed attempt: the event to emit, and when the next attempt may begin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Abort(pub(crate) LogEvent, pub(crate) Retry);

/// When an automatic failover may follow an attempt that has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retry {
    /// After twice `failover-timeout`.
    Late,
    /// Like `Late`, or as soon as all servers answer and a replica qualifies, because no better one can appear then.
    WhenAllAnswer,
    /// After a short random delay: the votes were split, so no other sentinel leads.
    Soon,
    /// Without a delay, as soon as the primary is down. Used if a client had requested the failed attempt.
    AtOnce,
}

/// The work that the monitor must do after a server's reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FollowUp {
    Nothing,
    /// At the end of the iteration, check again whether the primary is down and whether a failover can advance.
    Review,
    /// A replica has become the primary. Save the configuration file, call `WatchedPrimary::announce_promotion`, and then do
    /// as for `Review`.
    SavePromotion,
}

/// The state of a failover attempt.
#[derive(Debug)]
pub(crate) struct Attempt {
    epoch: u64,
    pub(crate) cause: Cause,
    started_at: Micros,
    stage: Stage,
    stage_since: Micros,
    /// When the primary last refused FAILOVER TO for a reason that may be temporary.
    refused_at: Option<Micros>,
    /// Whether the old primary has passed on its role itself, with FAILOVER TO.
    has_swapped_roles: bool,
}

impl Attempt {
    /// The replica that was selected for promotion, if there is one yet.
    pub(crate) const fn chosen(&self) -> Option<ReplicaId> {
        match self.stage {
            Stage::Election | Stage::SelectReplica => None,
            Stage::FailoverTo(id, _)
            | Stage::SendPromotion(id)
            | Stage::AwaitPromotion(id)
            | Stage::ReconfigureReplicas(id, _) => Some(id),
        }
    }

    /// The replica that has become the primary, if there is one yet.
    pub(crate) const fn promoted(&self) -> Option<ReplicaId> {
        match self.stage {
            Stage::ReconfigureReplicas(id, _) => Some(id),
            _ => None,
        }
    }

    /// The progress of a replica in switching to the new primary; `None` if it was not told yet.
    pub(crate) fn reconf(&self, replica: ReplicaId) -> Option<Reconf> {
        match &self.stage {
            Stage::ReconfigureReplicas(_, reconfiguration) => reconfiguration.progress_of(replica),
            _ => None,
        }
    }

    /// The name of the current stage, as Redis shows it in `failover-state`.
    pub(crate) const fn stage_name(&self) -> &'static str {
        match self.stage {
            Stage::Election => "wait_start",
            Stage::SelectReplica => "select_slave",
            Stage::SendPromotion(_) => "send_slaveof_noone",
            Stage::FailoverTo(..) | Stage::AwaitPromotion(_) => "wait_promotion",
            Stage::ReconfigureReplicas(..) => "reconf_slaves",
        }
    }
}

/// The stages, in their order.
impl Attempt {
    pub(crate) const fn new(epoch: u64, cause: Cause, now: Micros) -> Self {
        Self {
            epoch,
            cause,
            started_at: now,
            stage: Stage::Election,
            stage_since: now,
            refused_at: None,
            has_swapped_roles: false,
        }
    }

    fn enter(&mut self, stage: Stage, state: &SentinelState) {
        self.stage = stage;
        self.stage_since = state.time();
    }

    /// Whether a client started this failover with SENTINEL FAILOVER. Such a failover needs no votes.
    fn is_requested(&self) -> bool {
        self.cause != Cause::PrimaryDown
    }

    /// Runs the current stage once. An `Abort` ends the attempt: it has the event to emit, and says
    /// when an automatic failover may follow.
    pub(crate) fn step(
        &mut self,
        group: &mut Group,
        election: &Election,
        peers: &Peers,
        state: &mut SentinelState,
    ) -> Result<StageOutcome, Abort> {
        let waited = state.since(self.stage_since);
        let has_timed_out = waited > group.settings().failover_timeout;

        match &mut self.stage {
            Stage::Election => self.check_election(group, election, peers, state),
            Stage::SelectReplica => self.select_replica(group, state),
            Stage::FailoverTo(to, failover_to) => {
                match failover_to.poll_roles(*to, waited, group, state) {
                    Some(error) => {
                        self.on_failover_to_error(error, group, state)?;
                        Ok(StageOutcome::Next)
                    }
                    None => Ok(StageOutcome::Wait),
                }
            }
            &mut Stage::SendPromotion(id) => {
                let server = ServerId::Replica(id);
                // Without a target, this sends REPLICAOF NO ONE.
                if group.send_replicaof(server, None, state) {
                    self.enter(Stage::AwaitPromotion(id), state);
                    group.emit(log_event::PLUS_STATE_WAIT_PROMOTION, server, state);
                    return Ok(StageOutcome::Wait);
                }
                self.check_timeout(group, state)?;
                Ok(StageOutcome::Wait)
            }
            Stage::AwaitPromotion(_) => {
                self.check_timeout(group, state)?;
                Ok(StageOutcome::Wait)
            }
            Stage::ReconfigureReplicas(_, reconfiguration) => {
                let is_over = reconfiguration.proceed(has_timed_out, group, state);
                Ok(if is_over {
                    StageOutcome::Done
                } else {
                    StageOutcome::Wait
                })
            }
        }
    }

    /// The stage `Election`: goes on if this sentinel has won or a client has requested the failover,
    /// waits while the election is undecided, and otherwise aborts.
    fn check_election(
        &mut self,
        group: &mut Group,
        election: &Election,
        peers: &Peers,
        state: &mut SentinelState,
    ) -> Result<StageOutcome, Abort> {
        let tally = election.tally(self.epoch, group, peers, state);
        if self.is_requested() || matches!(&tally, ElectionState::Won(id) if *id == state.id) {
            group.emit(log_event::PLUS_ELECTED_LEADER, ServerId::Primary, state);
            if state.simulated.crash_after_election {
                state.host.crash();
            }
            self.enter(Stage::SelectReplica, state);
            group.emit(log_event::PLUS_STATE_SELECT_SLAVE, ServerId::Primary, state);
            return Ok(StageOutcome::Next);
        }

        let timeout = group.settings().failover_timeout;
        let has_time = state.since(self.started_at) <= timeout.min(state.timers.election_timeout);
        // `Late` is after twice `failover-timeout`. After split votes no sentinel leads, so the
        // next attempt comes `Soon`, after a short random delay.
        let retry = match tally {
            _ if state.epoch() > self.epoch => Retry::Late,
            ElectionState::Undecided if has_time => return Ok(StageOutcome::Wait),
            ElectionState::Split if election.is_possible(group, peers, state) => Retry::Soon,
            _ => Retry::Late,
        };
        Err(Abort(log_event::MINUS_ABORT_NOT_ELECTED, retry))
    }

    /// The stage `SelectReplica`: chooses the replica to promote, once the servers' INFO is fresh. If a
    /// client has requested the failover, also asks the primary to hand over by FAILOVER TO.
    fn select_replica(
        &mut self,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Result<StageOutcome, Abort> {
        if self.awaits_new_info(group, state) || self.awaits_primary(group, state) {
            return Ok(StageOutcome::Wait);
        }

        let is_requested = self.is_requested();
        let abort = |event, retry| Abort(event, if is_requested { Retry::AtOnce } else { retry });
        // Only the fresh INFO is sure to show a mode that an operator has just changed.
        if group.has_unsupported_mode() {
            return Err(abort(log_event::MINUS_ABORT_UNSUPPORTED_MODE, Retry::Late));
        }

        let occasion = if is_requested {
            Occasion::RequestedFailover
        } else {
            Occasion::PrimaryDown
        };
        let selection = group.select(occasion, state);
        // After a refused FAILOVER TO, retry: the replica may still be connecting to the primary.
        if selection.best.is_none() && self.refused_at.is_some() && self.has_patience(state) {
            self.select_again(group, state);
            return Ok(StageOutcome::Wait);
        }
        group.log_passed_over(&selection, state);
        let Some(best) = selection.best else {
            return Err(abort(
                log_event::MINUS_ABORT_NO_GOOD_SLAVE,
                Retry::WhenAllAnswer,
            ));
        };

        // This enters the stage `SendPromotion`. A requested failover tries FAILOVER TO instead,
        // which loses no writes.
        self.promote(best, group, state);
        if self.is_requested() {
            match FailoverTo::request(best, self.epoch, group, state) {
                Some(failover_to) => self.enter(Stage::FailoverTo(best, failover_to), state),
                None => self.on_failover_to_error(FailoverToError::Impossible, group, state)?,
            }
        }
        Ok(StageOutcome::Next)
    }

    /// Whether the selection of a replica must wait for fresh INFO. It waits briefly for connected servers that have
    /// sent none since the failover began, or since the primary last refused FAILOVER TO.
    fn awaits_new_info(&self, group: &Group, state: &SentinelState) -> bool {
        let needed_since = self.refused_at.unwrap_or(self.started_at);
        let mut reachable = group
            .nodes()
            .filter(|node| node.is_up() && node.is_connected(state));
        state.since(self.stage_since) <= INFO_WAIT_MAX
            && reachable.any(|node| node.info_received_at.is_none_or(|at| at < needed_since))
    }

    /// Whether a manual failover should wait until the primary is ready for FAILOVER TO. Promoting a replica without
    /// that command would lose the latest writes, and the primary may only be slow or newly connected.
    fn awaits_primary(&self, group: &Group, state: &SentinelState) -> bool {
        let may_recover = self.is_requested() && group.primary.is_up() && self.has_patience(state);
        let pauses = |refused_at| state.since(refused_at) < REFUSAL_PAUSE;
        may_recover && (!group.can_coordinate(state) || self.refused_at.is_some_and(pauses))
    }

    /// Whether there is still time to retry FAILOVER TO on the primary.
    fn has_patience(&self, state: &SentinelState) -> bool {
        state.since(self.started_at) <= PATIENCE
    }

    /// Returns to the selection of a replica, which continues after a pause and with new INFO.
    fn select_again(&mut self, group: &mut Group, state: &mut SentinelState) {
        self.refused_at = Some(state.time());
        group.request_all_infos(state);
        self.enter(Stage::SelectReplica, state);
    }

    /// Continues with the promotion of this replica.
    fn promote(&mut self, id: ReplicaId, group: &Group, state: &mut SentinelState) {
        let server = ServerId::Replica(id);
        group.emit(log_event::PLUS_SELECTED_SLAVE, server, state);
        self.enter(Stage::SendPromotion(id), state);
        group.emit(log_event::PLUS_STATE_SEND_SLAVEOF_NOONE, server, state);
    }

    /// Handles a failed FAILOVER TO. Retries it for some time, and then promotes the replica anyway, unless the
    /// client asked for a COORDINATED failover.
    fn on_failover_to_error(
        &mut self,
        error: FailoverToError,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Result<(), Abort> {
        match (error, self.chosen()) {
            (FailoverToError::NoResult, _) => {
                return Err(Abort(log_event::MINUS_ABORT_SLAVE_TIMEOUT, Retry::AtOnce));
            }
            (FailoverToError::Refused, _) if self.has_patience(state) => {
                self.select_again(group, state)
            }
            (_, Some(id)) if self.cause != Cause::CoordinatedRequest => {
                self.enter(Stage::SendPromotion(id), state);
            }
            _ => return Err(Abort(log_event::MINUS_ABORT_NO_HANDOVER, Retry::AtOnce)),
        }
        Ok(())
    }

    /// Aborts the attempt if the promotion takes too long.
    fn check_timeout(&self, group: &Group, state: &SentinelState) -> Result<(), Abort> {
        if state.since(self.stage_since) > group.settings().failover_timeout {
            Err(Abort(log_event::MINUS_ABORT_SLAVE_TIMEOUT, Retry::Late))
        } else {
            Ok(())
        }
    }

    /// Announces the promotion to the servers and the scripts. Call it once the configuration file names the
    /// promoted replica.
    pub(crate) fn confirm_promotion(&mut self, group: &mut Group, state: &mut SentinelState) {
        let Stage::ReconfigureReplicas(id, reconfiguration) = &mut self.stage else {
            return;
        };
        let server = ServerId::Replica(*id);
        group.emit(log_event::PLUS_PROMOTED_SLAVE, server, state);
        if state.simulated.crash_after_promotion {
            state.host.crash();
        }
        let event = log_event::PLUS_STATE_RECONF_SLAVES;
        group.emit(event, ServerId::Primary, state);
        if self.has_swapped_roles {
            // FAILOVER TO has promoted the replica, but it must still rewrite its configuration file and close its
            // clients.
            group.send_replicaof(server, None, state);
        }
        group.queue_reconfig_script("leader", &group.node(server).address, state);
        reconfiguration.tell_old_primary(group, state);
    }
}

/// Handlers for the replies of the servers.
impl Attempt {
    /// Advances the attempt after a server's reply to INFO. The result tells the monitor to check
    /// the primary again, and to save the configuration first if a replica has been promoted.
    pub(crate) fn follow_info(
        &mut self,
        server: ServerId,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Result<FollowUp, Abort> {
        match (&mut self.stage, server) {
            // The primary has accepted the handover, but then aborted it.
            (Stage::FailoverTo(_, failover_to), ServerId::Primary)
                if failover_to.is_given_up(group) =>
            {
                self.on_failover_to_error(FailoverToError::Refused, group, state)?;
            }
            (
                Stage::FailoverTo(chosen, _) | Stage::AwaitPromotion(chosen),
                ServerId::Replica(id),
            ) if *chosen == id && group.node(server).role == Role::Primary => {
                self.check_timeout(group, state)?;
                group.config_epoch = self.epoch;
                self.has_swapped_roles = matches!(self.stage, Stage::FailoverTo(..));
                let reconfiguration = Reconfiguration::new(server);
                self.enter(Stage::ReconfigureReplicas(id, reconfiguration), state);
                return Ok(FollowUp::SavePromotion);
            }
            (Stage::ReconfigureReplicas(_, reconfiguration), ServerId::Replica(id)) => {
                reconfiguration.note_progress(id, group, state);
            }
            _ => {}
        }
        Ok(FollowUp::Review)
    }

    /// Handles a reply to FAILOVER TO, if the current stage of this attempt waits for it.
    pub(crate) fn follow_reply(
        &mut self,
        request: PendingRequest,
        value: &Value,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> Result<FollowUp, Abort> {
        if let Stage::FailoverTo(_, failover_to) = &mut self.stage
            && request == PendingRequest::FailoverTo(self.epoch)
            && let Some(error) = failover_to.note_reply(value)
        {
            self.on_failover_to_error(error, group, state)?;
        }
        Ok(FollowUp::Nothing)
    }
}
