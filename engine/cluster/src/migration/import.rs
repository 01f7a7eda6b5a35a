//! The state machine of the target of a slot migration.
//!
//! ```text
//! Copying -> CatchingUp -> Following -> Paused -> Requested -> Granted -> Done    Valkey's dialect
//! Copying -> CatchingUp -> Acknowledging -> Verifying -> Done                     Redis's dialect
//! ```
//!
//! Redis has no message that asks for the grant. Its last change is the grant, and it may resume
//! writes without saying so. So the target *inspects* it before each of its two decisions.
//! Invariant: the target takes over only with a grant, during its lease, and when its replicas have
//! the last change.

use super::rule::Rule;
use super::{Dialect, Failure, LEASE, REDIS_LEASE, Stage};
use dovetail_base::Micros;

/// How long the replicas have to acknowledge the last changes, while the source pauses writes.
const REPLICATION_TIME_MAX: Micros = Micros::from_millis(1_500);

/// The progress of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The keys arrive.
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
    /// The target acknowledges the changes of Redis. Any such `ACK` may begin the pause.
    Acknowledging {
        /// The end of the lease, which began with the first `ACK`.
        lease_end: Micros,
    },
    /// The last change of Redis has arrived. The target waits for its replicas and the inspection.
    Verifying {
        /// When that change arrived.
        since: Micros,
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
    /// The result of [`Action::InspectSource`].
    Inspected {
        /// The source has sent its last change, and still pauses writes.
        awaits_takeover: bool,
    },
    /// The iteration ends, so all executed changes have reached the AOF and the replicas.
    Tick,
}

/// An action that the server must perform for an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Report [`Event::Replicated`] or [`Event::ReplicasLag`] in each iteration, until the next
    /// request to the source.
    AwaitReplicas,
    /// Ask the source for its state, unless that question is open. Report [`Event::Inspected`] if
    /// the answer has arrived.
    InspectSource,
    /// Ask the source to pause writes, and to send the last changes.
    RequestPause,
    /// Ask the source for the grant.
    RequestGrant,
    /// Claim the slots, and end the job.
    TakeOver,
}

type Transition = Result<Option<Action>, Failure>;

/// The target of one slot migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ImportMachine {
    phase: Phase,
    dialect: Dialect,
}

impl ImportMachine {
    /// An import whose keys begin to arrive.
    #[must_use]
    pub const fn new(dialect: Dialect) -> Self {
        let phase = Phase::Copying;
        Self { phase, dialect }
    }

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
            Phase::Following
            | Phase::Paused { .. }
            | Phase::Acknowledging { .. }
            | Phase::Verifying { .. } => Stage::Following,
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

            // The dialect of Valkey.
            (Phase::CatchingUp, Event::Replicated) if self.dialect == Dialect::Valkey => {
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

            // The dialect of Redis.
            (Phase::CatchingUp | Phase::Verifying { .. }, Event::Replicated) => {
                Ok(Some(Action::InspectSource))
            }
            (Phase::CatchingUp, Event::Inspected { .. }) => {
                let lease_end = now.plus(REDIS_LEASE);
                self.enter(Phase::Acknowledging { lease_end }, Action::RequestPause)
            }
            (Phase::Acknowledging { lease_end }, Event::ChangesEnded) => {
                let since = now;
                self.enter(Phase::Verifying { since, lease_end }, Action::AwaitReplicas)
            }
            (Phase::Verifying { lease_end, .. }, Event::Inspected { awaits_takeover }) => {
                if !awaits_takeover && Rule::RedisSourceIsInspected.holds() {
                    return Err(Failure::SourceGaveUp);
                }
                self.take_over(lease_end, now)
            }

            (
                Phase::Paused { since } | Phase::Verifying { since, .. },
                Event::ReplicasLag(replicas),
            ) if now.minus(since) > REPLICATION_TIME_MAX => Err(Failure::ReplicasLag(replicas)),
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
