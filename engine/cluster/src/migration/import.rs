//! The state machine of the target of a slot migration.
//!
//! ```text
//! Copying -> CatchingUp -> Following -> Paused -> Requested -> Granted -> Done
//! ```
//!
//! Invariant: the target takes over only with a grant, during its lease, and when its replicas have
//! the last change.

use super::rule::Rule;
use super::{Failure, LEASE, Stage};
use dovetail_base::Micros;

/// How long the replicas have to acknowledge the last changes, while the source pauses writes.
const REPLICATION_TIME_MAX: Micros = Micros::from_millis(1_500);

/// The progress of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The keys arrive.
    #[default]
    Copying,
    /// All keys have arrived. The target waits for its replicas now, so that the pause is short.
    CatchingUp,
    /// The target has asked the source to pause writes.
    Following,
    /// The last change has arrived, and the target waits for its replicas.
    Paused {
        /// When that change arrived.
        since: Micros,
    },
    /// The target has asked for the grant.
    Requested {
        /// The end of the lease, which began with the request.
        lease_end: Micros,
    },
    /// The grant has arrived. The target takes over at the end of the iteration.
    Granted {
        /// The end of the lease.
        lease_end: Micros,
    },
    /// The import has succeeded or failed.
    Done,
}

/// Something that has happened to an import.
#[derive(Clone, Debug)]
pub enum Event {
    /// The target has executed the last key of the snapshot.
    SnapshotEnded,
    /// The target has executed the last change. The source pauses writes.
    ChangesEnded,
    /// The source permits the target to take over.
    Granted,
    /// All that came before [`Action::AwaitReplicas`] is as safe as any other write.
    Replicated,
    /// These replicas still lack some of it.
    ReplicasLag(String),
    /// The iteration ends, so all executed changes have reached the AOF and the replicas.
    Tick,
}

/// An action that the server must perform for an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Report [`Event::Replicated`] or [`Event::ReplicasLag`] in each iteration, until the next
    /// request to the source.
    AwaitReplicas,
    /// Ask the source to pause writes, and to send the last changes.
    RequestPause,
    /// Ask the source for the grant.
    RequestGrant,
    /// Claim the slots, and end the job.
    TakeOver,
}

type Transition = Result<Option<Action>, Failure>;

/// The target of one slot migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ImportMachine {
    phase: Phase,
}

impl ImportMachine {
    /// The present phase.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The stage that clients see. `None` after the end.
    #[must_use]
    pub const fn stage(&self) -> Option<Stage> {
        Some(match self.phase {
            Phase::Copying | Phase::CatchingUp => Stage::Copying,
            Phase::Following | Phase::Paused { .. } => Stage::Following,
            Phase::Requested { .. } | Phase::Granted { .. } => Stage::Paused,
            Phase::Done => return None,
        })
    }

    /// Handles an event, and returns what the server must do.
    ///
    /// # Errors
    /// When the import has failed. The phase is [`Phase::Done`] then.
    pub fn step(&mut self, event: Event, now: Micros) -> Result<Option<Action>, Failure> {
        let step = self.transition(event, now);
        if step.is_err() {
            self.phase = Phase::Done;
        }
        step
    }

    /// Moves to the next phase for `event`, and returns the action for the caller, if any.
    ///
    /// The grant is the source's permission to take the slots, and may be used only until
    /// `lease_end`. `Rule::holds` is always true, except in tests that leave a rule out.
    fn transition(&mut self, event: Event, now: Micros) -> Transition {
        match (self.phase, event) {
            (Phase::Done, _) => Ok(None),
            (Phase::Copying, Event::SnapshotEnded) => {
                self.enter(Phase::CatchingUp, Action::AwaitReplicas)
            }
            (Phase::CatchingUp, Event::Replicated) => {
                self.enter(Phase::Following, Action::RequestPause)
            }
            (Phase::Following, Event::ChangesEnded) => {
                self.enter(Phase::Paused { since: now }, Action::AwaitReplicas)
            }
            (Phase::Paused { .. }, Event::Replicated) => {
                let lease_end = now.plus(LEASE);
                self.enter(Phase::Requested { lease_end }, Action::RequestGrant)
            }
            (Phase::Requested { lease_end } | Phase::Granted { lease_end }, Event::Granted) => {
                self.phase = Phase::Granted { lease_end };
                Ok(None)
            }
            (Phase::Granted { lease_end }, Event::Tick) => self.take_over(lease_end, now),
            (Phase::Requested { lease_end }, Event::Tick) if !Rule::TargetNeedsGrant.holds() => {
                self.take_over(lease_end, now)
            }

            (Phase::Paused { since }, Event::ReplicasLag(replicas))
                if now.minus(since) > REPLICATION_TIME_MAX =>
            {
                Err(Failure::ReplicasLag(replicas))
            }
            (_, Event::SnapshotEnded | Event::ChangesEnded | Event::Granted) => {
                Err(Failure::UnexpectedFromSource)
            }
            _ => Ok(None),
        }
    }

    /// Enters `phase`, and asks the server for `action`.
    const fn enter(&mut self, phase: Phase, action: Action) -> Transition {
        self.phase = phase;
        Ok(Some(action))
    }

    /// Takes over, unless the lease has ended: the source may accept writes again after that.
    fn take_over(&mut self, lease_end: Micros, now: Micros) -> Transition {
        if now > lease_end && Rule::TargetKeepsLease.holds() {
            return Err(Failure::LeaseExpired);
        }
        self.enter(Phase::Done, Action::TakeOver)
    }
}
