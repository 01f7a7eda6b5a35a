//! The state machine of the source of a slot migration.
//!
//! ```text
//! Connecting -> Copying -> Settling -> Settled -> Following -> Paused
//! Paused -> Granted [-> Undecided] -> Done                            the bus decides
//! Paused -> Queued -> Offered -> OfferGranted -> Released -> Done     the slot record decides
//! ```
//!
//! The *grant* is the permission for the target to take over. Before it, any failure ends the
//! export. A target that runs Dovetail has a lease, so its grant expires. Valkey uses a
//! grant whenever it reads it, even after it was frozen. Linearizable shards do not rely on
//! time at all: they record an *offer* (decision 0038).
//! Invariant: after the grant, this node accepts no write to the slots until it is certain that the
//! target has not taken over, and no longer can. Silence proves neither, so only an operator can
//! give up on a target.

use super::rule::Rule;
use super::{Failure, LEASE, Stage};
use dovetail_base::Micros;
use dovetail_base::node_id::NodeId;

/// After this time the target can no longer use its grant. The extra second allows for clocks that
/// differ in speed.
pub(super) const GRANT_EXPIRY: Micros = LEASE.plus(Micros::from_secs(1));
/// How long writes still wait after a lease has expired, so that the target can answer a PING.
const ANSWER_TIME: Micros = Micros::from_secs(1);
/// How long to wait for the target to process the last keys, before the snapshot ends anyway.
const SETTLING_MAX: Micros = Micros::from_millis(1_500);
/// How long to wait for the unsent changes to shrink, before writes are paused anyway.
const CATCH_UP_MAX: Micros = Micros::from_secs(1);
/// The longest time that writes stay paused until the target asks for the grant.
const PAUSE_MAX: Micros = Micros::from_secs(3);

/// The progress of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The target has not accepted the migration yet.
    #[default]
    Connecting,
    /// The source sends the keys, and the changes of keys that it has sent.
    Copying,
    /// The source has asked the target to confirm that it has processed all keys. Unprocessed keys
    /// would make the pause longer.
    Settling {
        /// When the source asked.
        since: Micros,
    },
    /// The target has confirmed that, so the snapshot can end.
    Settled,
    /// The snapshot has ended, and the target gets the changes.
    Following {
        /// When the target asked for the pause, if it has.
        pause_requested_at: Option<Micros>,
    },
    /// The last change is queued, and writes wait.
    Paused,
    /// The target has the grant. Writes wait for the outcome.
    Granted {
        /// When the source gave the grant.
        since: Micros,
        /// How long the target can use it.
        grant: Grant,
    },
    /// The target is late. Clients get TRYAGAIN until the outcome is known.
    Undecided(Grant),
    /// A linearizable target has asked for the grant. It keeps only one receipt for this shard, so
    /// an earlier offer to it must be settled first.
    Queued {
        /// The ID of the target's slot record.
        shard: NodeId,
    },
    /// The slot record has the offer, but a majority has not confirmed it.
    Offered {
        /// When the source recorded the offer.
        since: Micros,
        /// The replication offset that the majority must confirm.
        offset: u64,
    },
    /// The target has the grant for the offer. Clients wait for the new owner.
    OfferGranted {
        /// When the source recorded the offer.
        since: Micros,
    },
    /// Clients no longer wait. The slot record keeps the slots closed until the target answers.
    Released,
    /// The export has succeeded or failed.
    Done,
}

/// How long the target can use its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Grant {
    /// The target has no lease, and the connection that carries the grant is open.
    Unlimited,
    /// The target cannot use the grant after this time.
    Until(Micros),
    /// An operator has given up on the target, and this node has taken a config epoch that outbids
    /// any claim of it.
    Revoked {
        /// The version of `nodes.conf` that has this epoch.
        version: u64,
    },
}

/// How a view differs from one in which this node owns all slots of the export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotLoss {
    /// All slots belong to the target, or to a replica that has replaced it.
    ToTarget,
    /// This node has none of the slots, and the target's shard does not have them all.
    ToThirdNode,
    /// This node still has some of the slots.
    Partial,
}

/// The state of the slots and the target, as the cluster bus knows it.
#[derive(Clone, Copy, Debug)]
pub struct BusFacts {
    /// This node owns all the slots that the view gives it. The view may lag behind the bus.
    pub owns_slots: bool,
    /// When this node sent the latest PING that the target has answered.
    pub answered_ping: Option<Micros>,
    /// An operator has removed the target with CLUSTER FORGET.
    pub is_target_forgotten: bool,
    /// The cluster is up, so this node reaches a majority of the primaries.
    pub is_cluster_ok: bool,
    /// The version of `nodes.conf` that is on disk.
    pub saved_version: u64,
}

/// Something that has happened to an export.
#[derive(Clone, Debug)]
pub enum Event {
    /// The target has accepted the migration.
    Accepted {
        /// It uses a grant only during its [`LEASE`].
        has_lease: bool,
    },
    /// All keys are queued for the target. The server repeats this event in each iteration.
    KeysQueued,
    /// The target has answered an [`Action::RequestAck`] or a keepalive.
    Acked,
    /// The target has all keys, and asks for the last changes.
    PauseRequested,
    /// No key remains to be sent, and no command is still removing keys.
    ReadyToPause {
        /// So few bytes are unsent that the pause would be short.
        is_backlog_short: bool,
        /// `nodes.conf` on disk is up to date.
        is_saved: bool,
    },
    /// The target has stored the last change, and asks for the grant.
    GrantRequested,
    /// The same between linearizable shards.
    OfferRequested {
        /// The ID of the target's slot record.
        shard: NodeId,
    },
    /// This node may change its slot record, which has no other offer to the target.
    ReadyToOffer,
    /// The result of [`Action::RecordOffer`].
    OfferRecorded {
        /// The replication offset that a majority must confirm.
        offset: u64,
    },
    /// A majority has confirmed that offset.
    OfferConfirmed,
    /// The slot record has the answer of the target.
    OfferSettled {
        /// The target has taken the slots.
        is_taken: bool,
    },
    /// The present state of the bus.
    Bus(BusFacts),
    /// The result of [`Action::Revoke`].
    Revoked {
        /// The version of `nodes.conf` that will have the new epoch.
        version: u64,
    },
    /// A new view gives some of the slots to another node.
    SlotsMoved(SlotLoss),
    /// The connection to the target has ended, with this error.
    ConnectionLost(Option<String>),
    /// The target has sent an error, or something that this node cannot read.
    Fault(Failure),
    /// Time has passed.
    Tick {
        /// The target has sent nothing for `repl-timeout`.
        is_target_silent: bool,
        /// The configured limit of the pause.
        pause_timeout: Micros,
    },
}

/// An action that the server must perform for an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Ask the target to confirm that it has processed all that was sent.
    RequestAck,
    /// Tell the target that it has all keys, and record in `nodes.conf` that the slots may leave.
    EndSnapshot,
    /// Tell the target that no further change follows.
    AnnouncePause,
    /// Permit the target to take over.
    SendGrant,
    /// Add an offer to the slot record, and report [`Event::OfferRecorded`].
    RecordOffer {
        /// The ID of the target's slot record.
        shard: NodeId,
    },
    /// Send the target a PING on the bus, to learn the outcome before its next heartbeat. Do nothing
    /// if an earlier PING is unanswered.
    PingTarget,
    /// Answer TRYAGAIN for the slots.
    WithholdSlots,
    /// Take a config epoch that outbids any claim of the target, and report [`Event::Revoked`].
    Revoke,
    /// End the job as successful.
    Complete,
}

type Transition = Result<Option<Action>, Failure>;

/// The source of one slot migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ExportMachine {
    phase: Phase,
    /// The target uses a grant only during its [`LEASE`].
    has_lease: bool,
    /// When the pause began. It has no meaning before [`Phase::Paused`].
    paused_at: Micros,
}

impl ExportMachine {
    /// An export whose grant `nodes.conf` has recorded before a restart. Its connection has ended
    /// with the former process, but the target may have used the grant, or may still find it in its
    /// socket.
    #[must_use]
    pub fn restored(now: Micros) -> Self {
        Self {
            phase: Phase::Undecided(Grant::Until(now.plus(GRANT_EXPIRY))),
            ..Self::default()
        }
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
            Phase::Connecting => Stage::Connecting,
            Phase::Copying | Phase::Settling { .. } | Phase::Settled => Stage::Copying,
            Phase::Following { .. } => Stage::Following,
            Phase::Paused | Phase::Queued { .. } => Stage::Paused,
            Phase::Granted { .. }
            | Phase::Undecided(_)
            | Phase::Offered { .. }
            | Phase::OfferGranted { .. }
            | Phase::Released => Stage::Granted,
            Phase::Done => return None,
        })
    }

    /// When the source began to pause writes.
    #[must_use]
    pub const fn paused_at(&self) -> Micros {
        self.paused_at
    }

    /// Whether the target gets further keys and changes.
    #[must_use]
    pub const fn sends_changes(&self) -> bool {
        matches!(
            self.stage(),
            Some(Stage::Connecting | Stage::Copying | Stage::Following)
        )
    }

    /// Whether writes to the slots must wait for the outcome.
    #[must_use]
    pub fn pauses_writes(&self) -> bool {
        match self.phase {
            Phase::Paused | Phase::Queued { .. } => Rule::PauseHoldsWrites.holds(),
            Phase::Granted { .. } | Phase::Offered { .. } | Phase::OfferGranted { .. } => true,
            _ => false,
        }
    }

    /// Handles an event, and returns what the server must do. Ignores an event that means nothing
    /// in the present phase.
    ///
    /// # Errors
    /// When the export has failed. The phase is [`Phase::Done`] then.
    pub fn step(&mut self, event: Event, now: Micros) -> Result<Option<Action>, Failure> {
        let step = match self.phase {
            Phase::Done => Ok(None),
            Phase::Granted { grant, .. } | Phase::Undecided(grant) => {
                self.step_with_grant(grant, event, now)
            }
            Phase::Offered { .. } | Phase::OfferGranted { .. } | Phase::Released => {
                self.step_with_offer(event, now)
            }
            _ => self.step_before_grant(event, now),
        };
        if step.is_err() {
            self.phase = Phase::Done;
        }
        step
    }

    /// Enters `phase`, and asks the server for `action`.
    const fn enter(&mut self, phase: Phase, action: Action) -> Transition {
        self.phase = phase;
        Ok(Some(action))
    }

    /// Enters `phase`, which needs no action.
    const fn wait_in(&mut self, phase: Phase) -> Transition {
        self.phase = phase;
        Ok(None)
    }

    /// The transitions while the target cannot take over, so that the export may fail at any time.
    ///
    /// The grant is the permission for the target to take the slots; a linearizable shard first
    /// records it as an offer. `Rule::holds` is always true, except in tests that leave a rule out.
    fn step_before_grant(&mut self, event: Event, now: Micros) -> Transition {
        let is_paused = self.stage() == Some(Stage::Paused);
        match (self.phase, event) {
            (Phase::Connecting, Event::Accepted { has_lease }) => {
                self.has_lease = has_lease;
                // Valkey expects an `ACK` before the first key.
                self.enter(Phase::Copying, Action::RequestAck)
            }
            (_, Event::KeysQueued) => self.finish_copy(now),
            (Phase::Settling { .. }, Event::Acked) => self.wait_in(Phase::Settled),

            (Phase::Following { pause_requested_at }, Event::PauseRequested) => {
                let pause_requested_at = pause_requested_at.or(Some(now));
                self.wait_in(Phase::Following { pause_requested_at })
            }
            (_, Event::PauseRequested) if !is_paused => Err(Failure::UnexpectedFromTarget),
            (
                _,
                Event::ReadyToPause {
                    is_backlog_short,
                    is_saved,
                },
            ) => {
                // After a restart, this node must know that the target may take the slots.
                let is_recorded = is_saved || !Rule::GrantIsSavedFirst.holds();
                if !is_recorded {
                    return Ok(None);
                }
                self.pause_if_caught_up(is_backlog_short, now)
            }

            (_, Event::GrantRequested) if is_paused => {
                let grant = self.new_grant(now);
                self.enter(Phase::Granted { since: now, grant }, Action::SendGrant)
            }
            (_, Event::OfferRequested { shard }) if is_paused => {
                self.wait_in(Phase::Queued { shard })
            }
            (_, Event::GrantRequested | Event::OfferRequested { .. }) => {
                Err(Failure::UnexpectedFromTarget)
            }
            (Phase::Queued { shard }, Event::ReadyToOffer) => {
                Ok(Some(Action::RecordOffer { shard }))
            }
            (Phase::Queued { .. }, Event::OfferRecorded { offset }) => {
                if Rule::OfferIsConfirmedFirst.holds() {
                    self.wait_in(Phase::Offered { since: now, offset })
                } else {
                    self.enter(Phase::OfferGranted { since: now }, Action::SendGrant)
                }
            }

            (_, Event::SlotsMoved(_)) => Err(Failure::SlotsLost),
            (_, Event::ConnectionLost(error)) => Err(Failure::ConnectionLost(error)),
            (_, Event::Fault(failure)) => Err(failure),
            (
                _,
                Event::Tick {
                    is_target_silent,
                    pause_timeout,
                },
            ) => {
                if is_target_silent {
                    Err(Failure::TargetSilent)
                } else if is_paused && now.minus(self.paused_at) > PAUSE_MAX.min(pause_timeout) {
                    Err(Failure::PauseTimedOut)
                } else {
                    Ok(None)
                }
            }
            _ => Ok(None),
        }
    }

    /// Ends the snapshot once the target has processed the keys, or has had time for that.
    fn finish_copy(&mut self, now: Micros) -> Transition {
        match self.phase {
            Phase::Copying => self.enter(Phase::Settling { since: now }, Action::RequestAck),
            Phase::Settling { since } if now.minus(since) < SETTLING_MAX => Ok(None),
            Phase::Settling { .. } | Phase::Settled => {
                let pause_requested_at = None;
                self.enter(Phase::Following { pause_requested_at }, Action::EndSnapshot)
            }
            _ => Ok(None),
        }
    }

    /// Pauses writes if the target has asked for that, and the backlog is short or has had time to
    /// shrink.
    fn pause_if_caught_up(&mut self, is_backlog_short: bool, now: Micros) -> Transition {
        let Phase::Following {
            pause_requested_at: Some(requested_at),
        } = self.phase
        else {
            return Ok(None);
        };
        if !is_backlog_short && now.minus(requested_at) <= CATCH_UP_MAX {
            return Ok(None);
        }
        self.paused_at = now;
        self.enter(Phase::Paused, Action::AnnouncePause)
    }

    fn new_grant(&self, now: Micros) -> Grant {
        if !Rule::SourceWaitsForExpiry.holds() {
            Grant::Until(now)
        } else if self.has_lease || !Rule::OnlyLeasesExpire.holds() {
            Grant::Until(now.plus(GRANT_EXPIRY))
        } else {
            Grant::Unlimited
        }
    }

    /// The transitions while the target may take over. Only the bus can tell whether it has.
    ///
    /// `grant` says how long the target can use its permission to take the slots. A target with a
    /// lease has promised a time limit. `Rule::holds` is always true, except in tests that leave a
    /// rule out.
    fn step_with_grant(&mut self, grant: Grant, event: Event, now: Micros) -> Transition {
        match (self.phase, event) {
            (_, Event::SlotsMoved(loss)) => self.on_slots_moved(loss),
            (_, Event::Bus(bus)) => self.check_grant(grant, bus, now),
            (_, Event::Revoked { version }) => {
                self.replace_grant(Grant::Revoked { version });
                Ok(None)
            }

            (_, Event::ConnectionLost(error)) if !Rule::GrantOutlivesConnection.holds() => {
                Err(Failure::ConnectionLost(error))
            }
            (_, Event::ConnectionLost(_)) => {
                if grant == Grant::Unlimited {
                    self.replace_grant(Grant::Until(now.plus(GRANT_EXPIRY)));
                }
                // A target closes the connection when it has taken over.
                Ok(Some(Action::PingTarget))
            }
            (_, Event::Fault(failure)) if !Rule::GrantOutlivesFaults.holds() => Err(failure),

            (Phase::Granted { since, .. }, Event::Tick { .. })
                if self.is_target_late(since, now) =>
            {
                self.enter(Phase::Undecided(grant), Action::WithholdSlots)
            }
            _ => Ok(None),
        }
    }

    /// Ends the export if this node has lost all slots after the grant.
    fn on_slots_moved(&mut self, loss: SlotLoss) -> Transition {
        match loss {
            // The target can still take the remaining slots.
            SlotLoss::Partial if Rule::GrantOutlivesPartialLoss.holds() => Ok(None),
            SlotLoss::Partial | SlotLoss::ToThirdNode if Rule::SuccessNeedsTarget.holds() => {
                Err(Failure::SlotsLostToThirdNode)
            }
            _ => self.enter(Phase::Done, Action::Complete),
        }
    }

    /// Whether clients have waited long enough for the outcome of a grant.
    fn is_target_late(&self, granted_at: Micros, now: Micros) -> bool {
        let mut deadline = granted_at.plus(GRANT_EXPIRY);
        if self.has_lease {
            deadline = deadline.plus(ANSWER_TIME);
        }
        now > deadline
    }

    const fn replace_grant(&mut self, new: Grant) {
        if let Phase::Granted { grant, .. } | Phase::Undecided(grant) = &mut self.phase {
            *grant = new;
        }
    }

    /// Fails once it is certain that the target has not used its grant, and no longer can. Revokes
    /// the grant if an operator has given up on the target.
    ///
    /// The grant is the permission for the target to take the slots. `Rule::holds` is always true,
    /// except in tests that leave a rule out.
    fn check_grant(&self, grant: Grant, bus: BusFacts, now: Micros) -> Transition {
        let expires_at = match grant {
            Grant::Unlimited => Micros::NEVER,
            Grant::Until(expires_at) => expires_at,
            Grant::Revoked { version } => {
                // A revocation counts only once `nodes.conf` has it.
                if version > bus.saved_version && Rule::RevocationIsSavedFirst.holds() {
                    return Ok(None);
                }
                return Err(Failure::GrantRevoked);
            }
        };

        if !bus.owns_slots && Rule::ClaimIsRespected.holds() {
            // The target has taken over. The next view shows it.
            return Ok(None);
        }
        // If the target had taken over, its answer would have claimed the slots.
        if bus.answered_ping >= Some(expires_at) {
            return Err(Failure::GrantUnused);
        }

        // A silent target may have taken over unheard, and have acknowledged writes since. Without a
        // lease, it may also be frozen with the grant in its socket. So an operator must decide.
        let is_expired = now >= expires_at;
        let is_given_up =
            bus.is_target_forgotten || (is_expired && !Rule::SilentTargetIsAwaited.holds());
        let has_majority = bus.is_cluster_ok || !Rule::RevocationNeedsMajority.holds();
        if is_given_up && has_majority {
            Ok(Some(Action::Revoke))
        } else if is_expired {
            Ok(Some(Action::PingTarget))
        } else {
            Ok(None)
        }
    }

    /// The transitions while the slot record has the offer. The record keeps the slots closed even
    /// if the export fails, and only the answer of the target opens them again.
    ///
    /// The offer is this linearizable shard's replicated note that the target may take the slots.
    /// The permission itself (the grant) is sent only after the offer is confirmed.
    fn step_with_offer(&mut self, event: Event, now: Micros) -> Transition {
        match (self.phase, event) {
            (Phase::Offered { since, .. }, Event::OfferConfirmed) => {
                self.enter(Phase::OfferGranted { since }, Action::SendGrant)
            }
            (Phase::Offered { since, .. } | Phase::OfferGranted { since }, Event::Tick { .. })
                if now > since.plus(GRANT_EXPIRY) =>
            {
                self.wait_in(Phase::Released)
            }
            // The view is only a hint, but clients can follow it.
            (_, Event::SlotsMoved(_)) => self.wait_in(Phase::Released),

            (Phase::Released, Event::OfferSettled { is_taken: true }) => {
                self.enter(Phase::Done, Action::Complete)
            }
            (_, Event::OfferSettled { is_taken: false }) => Err(Failure::GrantUnused),

            (_, Event::ConnectionLost(_)) => Ok(Some(Action::PingTarget)),
            (_, Event::GrantRequested | Event::OfferRequested { .. }) => {
                Err(Failure::UnexpectedFromTarget)
            }
            (_, Event::Fault(failure)) => Err(failure),
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Micros = Micros(0);

    const READY: Event = Event::ReadyToPause {
        is_backlog_short: true,
        is_saved: true,
    };

    const TICK: Event = Event::Tick {
        is_target_silent: false,
        pause_timeout: Micros::NEVER,
    };

    /// An export to Valkey that has just paused writes.
    fn paused() -> ExportMachine {
        let mut export = ExportMachine::default();
        let accepted = Event::Accepted { has_lease: false };
        for event in [
            accepted,
            Event::KeysQueued,
            Event::Acked,
            Event::KeysQueued,
            Event::PauseRequested,
            READY,
        ] {
            export.step(event, START).unwrap();
        }
        assert_eq!(export.phase(), Phase::Paused);
        export
    }

    #[test]
    fn a_pause_without_a_grant_ends_after_its_limit() {
        let mut export = paused();
        assert_eq!(export.step(TICK, PAUSE_MAX), Ok(None));
        let late = PAUSE_MAX.plus(Micros(1));
        assert_eq!(export.step(TICK, late), Err(Failure::PauseTimedOut));
        assert!(!export.pauses_writes());
    }

    #[test]
    fn a_late_target_without_a_lease_makes_the_slots_undecided() {
        let mut export = paused();
        export.step(Event::GrantRequested, START).unwrap();
        let late = GRANT_EXPIRY.plus(Micros(1));
        assert_eq!(export.step(TICK, late), Ok(Some(Action::WithholdSlots)));

        let moved = Event::SlotsMoved(SlotLoss::ToThirdNode);
        assert_eq!(export.step(moved, late), Err(Failure::SlotsLostToThirdNode));
    }

    /// An export that has just sent the grant to a target with a lease.
    fn granted() -> ExportMachine {
        let mut export = ExportMachine {
            has_lease: true,
            ..paused()
        };
        export.step(Event::GrantRequested, START).unwrap();
        export
    }

    #[test]
    fn a_silent_target_with_a_lease_is_awaited_until_it_is_forgotten() {
        let bus = |is_target_forgotten| {
            Event::Bus(BusFacts {
                owns_slots: true,
                answered_ping: None,
                is_target_forgotten,
                is_cluster_ok: true,
                saved_version: 0,
            })
        };
        let mut export = granted();
        let late = Micros::from_secs(3_600);
        assert_eq!(export.step(TICK, late), Ok(Some(Action::WithholdSlots)));
        assert_eq!(export.step(bus(false), late), Ok(Some(Action::PingTarget)));
        assert_eq!(export.step(bus(true), late), Ok(Some(Action::Revoke)));
    }

    #[test]
    fn an_export_succeeds_only_if_the_shard_of_the_target_has_the_slots() {
        let after = |loss| granted().step(Event::SlotsMoved(loss), START);
        assert_eq!(after(SlotLoss::ToTarget), Ok(Some(Action::Complete)));
        assert_eq!(
            after(SlotLoss::ToThirdNode),
            Err(Failure::SlotsLostToThirdNode)
        );
        assert_eq!(after(SlotLoss::Partial), Ok(None));
    }

    #[test]
    fn the_grant_needs_a_pause() {
        let mut export = ExportMachine::default();
        let step = export.step(Event::GrantRequested, START);
        assert_eq!(step, Err(Failure::UnexpectedFromTarget));
    }

    #[test]
    fn an_error_of_the_target_ends_an_export_only_before_the_grant() {
        let fault = || Event::Fault(Failure::UnexpectedFromTarget);
        assert!(paused().step(fault(), START).is_err());

        let mut export = paused();
        export.step(Event::GrantRequested, START).unwrap();
        assert_eq!(export.step(fault(), START), Ok(None));
        assert!(export.pauses_writes());
    }
}
