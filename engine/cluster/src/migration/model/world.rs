//! The states of a migration from Dovetail: the two real machines, and the world around them.
//!
//! A frozen process needs no state: it is a node that takes no step while time passes. A lost
//! message is one that is never read. A target that is cut off needs none either: it serves its
//! clients, and no heartbeat happens.

use crate::migration::export::{self, BusFacts, ExportMachine, GRANT_EXPIRY, Phase, SlotLoss};
use crate::migration::import::{self, ImportMachine};
use crate::migration::{Failure, LEASE, Operation};
use dovetail_base::Micros;
use dovetail_base::node_id::{ID_DIGITS, NodeId};
use std::collections::VecDeque;

/// A lease is still valid after one step of the clock. After two, the grant has expired.
const TIME_STEP: Micros = LEASE;
const TIME_MAX: Micros = TIME_STEP.times(4);

/// The kind of server that the target runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Target {
    Dovetail,
    Valkey,
    /// Dovetail, and both shards are linearizable.
    Linearizable,
}

impl Target {
    const fn has_lease(self) -> bool {
        matches!(self, Self::Dovetail | Self::Linearizable)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ToTarget {
    Ack,
    SnapshotEnd,
    Paused,
    Grant,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ToSource {
    Ack,
    RequestPause,
    RequestGrant,
}

/// A change of `nodes.conf` or of the slot record. A restart loses it unless it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Absent,
    Pending,
    Durable,
}

impl Entry {
    fn save(&mut self) {
        if *self == Self::Pending {
            *self = Self::Durable;
        }
    }

    fn lose_if_pending(&mut self) {
        if *self == Self::Pending {
            *self = Self::Absent;
        }
    }
}

/// How far the source has learned of another node's claim to the slots.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Claim {
    Unheard,
    /// The bus has it, but the view, by which clients are served, does not show it yet.
    OnBus,
    InView,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Wait,
    /// The source queues the last key, or the last change.
    SourceSends,
    SourceReads,
    SourceReadsGarbage,
    SourceSeesClose,
    SourceTicks,
    SourceTimesOut,
    SourceChecksOutcome,
    /// The same, while the source reaches no other node.
    IsolatedSourceChecksOutcome,
    /// `nodes.conf` reaches the disk, or a majority confirms the slot record.
    SourceSaves,
    SourceAppliesView,
    /// In a linearizable shard, this is also a failover.
    SourceRestarts,
    /// The source asks a linearizable target for the outcome, and gets the answer.
    SourceInquires,
    ClientCancels,
    /// The target answers a PING of the source.
    Heartbeat,
    TargetReads,
    TargetTicks,
    ReplicasAcknowledge,
    ReplicasLag,
    /// The target sees the connection end, gives up for a reason of its own, or restarts.
    ImportEnds,
    OperatorForgetsTarget,
    ForgottenTargetReturns,
    /// A node outside the target's shard claims slots of the migration with a higher epoch.
    ThirdNodeTakesSomeSlots,
    ThirdNodeTakesAllSlots,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    target: Target,
    now: Micros,

    /// `None` when the job has ended.
    export: Option<ExportMachine>,
    /// In `nodes.conf`: the target may take the slots.
    open_grant: Entry,
    /// In `nodes.conf`: the epoch that outbids the target.
    revocation: Entry,
    /// The source was isolated when it chose that epoch, so the target's may be higher.
    is_revocation_stale: bool,
    /// In the slot record. It stays if the target has taken the slots.
    offer: Entry,
    claim: Claim,
    answered_ping: Option<Micros>,

    to_target: VecDeque<ToTarget>,
    to_source: VecDeque<ToSource>,
    /// When the source closed its end of the connection.
    closed_at: Option<Micros>,

    /// `None` when the job has ended.
    import: Option<ImportMachine>,
    /// An operator has stopped the target, and has sent the source CLUSTER FORGET.
    is_target_forgotten: bool,
    has_taken_over: bool,

    is_last_change_sent: bool,
    is_grant_sent: bool,
    /// The source has accepted a write after the last change. Clients write whenever they can.
    has_unsent_write: bool,
    /// The source refuses commands for the slots, because it does not know who owns them.
    withholds_slots: bool,
    /// The source has reported success, although the target had not taken over.
    has_false_success: bool,
}

impl World {
    /// The target has just accepted the migration.
    pub(super) fn new(target: Target) -> Self {
        let mut world = Self {
            target,
            now: Micros(0),
            export: Some(ExportMachine::default()),
            open_grant: Entry::Absent,
            revocation: Entry::Absent,
            is_revocation_stale: false,
            offer: Entry::Absent,
            claim: Claim::Unheard,
            answered_ping: None,
            to_target: VecDeque::new(),
            to_source: VecDeque::new(),
            closed_at: None,
            // Valkey behaves like this machine, too.
            import: Some(ImportMachine::default()),
            is_target_forgotten: false,
            has_taken_over: false,
            is_last_change_sent: false,
            is_grant_sent: false,
            has_unsent_write: false,
            withholds_slots: false,
            has_false_success: false,
        };
        let has_lease = target.has_lease();
        world.step_export(export::Event::Accepted { has_lease });
        world
    }

    fn source_accepts_writes(&self) -> bool {
        let is_paused = self.export.is_some_and(|export| export.pauses_writes());
        !is_paused
            && !self.withholds_slots
            && self.claim != Claim::InView
            && self.offer == Entry::Absent
    }

    fn target_accepts_writes(&self) -> bool {
        self.has_taken_over && !self.is_target_forgotten
    }

    /// Whether the migration has ended, and the target serves the slots.
    pub(super) fn has_moved(&self) -> bool {
        self.export.is_none() && self.target_accepts_writes() && self.claim == Claim::InView
    }

    /// Whether the source serves the slots again after a grant.
    pub(super) fn has_stayed(&self) -> bool {
        self.is_grant_sent && self.source_accepts_writes()
    }

    /// Gives an event to the source, and performs its action as the server does.
    fn step_export(&mut self, event: export::Event) {
        use export::Action;

        let Some(export) = &mut self.export else {
            return;
        };
        match export.step(event, self.now) {
            Ok(None | Some(Action::PingTarget)) => {}
            Ok(Some(Action::WithholdSlots)) => self.withholds_slots = true,
            Ok(Some(Action::RequestAck)) => self.send_to_target(ToTarget::Ack),
            Ok(Some(Action::EndSnapshot)) => {
                self.send_to_target(ToTarget::SnapshotEnd);
                if self.target != Target::Linearizable {
                    self.open_grant = Entry::Pending;
                }
            }
            Ok(Some(Action::AnnouncePause)) => {
                self.send_to_target(ToTarget::Paused);
                self.is_last_change_sent = true;
            }
            Ok(Some(Action::SendGrant)) => {
                self.send_to_target(ToTarget::Grant);
                self.is_grant_sent = true;
            }
            Ok(Some(Action::RecordOffer { .. })) => {
                self.offer = Entry::Pending;
                self.step_export(export::Event::OfferRecorded { offset: 1 });
            }
            Ok(Some(Action::Revoke)) => {
                self.revocation = Entry::Pending;
                self.step_export(export::Event::Revoked { version: 1 });
            }
            Ok(Some(Action::Complete)) => {
                self.has_false_success = !self.has_taken_over;
                self.end_export();
            }
            Err(_) => self.end_export(),
        }
    }

    fn send_to_target(&mut self, message: ToTarget) {
        if self.closed_at.is_none() && self.import.is_some() {
            self.to_target.push_back(message);
        }
    }

    fn send_to_source(&mut self, message: ToSource) {
        if self.closed_at.is_none() {
            self.to_source.push_back(message);
        }
    }

    /// Closes the source's end of the connection. The target can still read what was sent.
    fn close(&mut self) {
        self.closed_at.get_or_insert(self.now);
        self.to_source.clear();
    }

    fn end_export(&mut self) {
        self.withholds_slots = false;
        self.export = None;
        self.open_grant = Entry::Absent;
        self.close();
    }

    fn source_sends(&mut self) {
        self.step_export(export::Event::KeysQueued);
        self.step_export(export::Event::ReadyToPause {
            is_backlog_short: true,
            is_saved: self.open_grant != Entry::Pending,
        });
        self.step_export(export::Event::ReadyToOffer);
        if self.offer == Entry::Durable {
            self.step_export(export::Event::OfferConfirmed);
        }
    }

    fn source_reads(&mut self) {
        let event = match self.to_source.pop_front() {
            None => return,
            Some(ToSource::Ack) => export::Event::Acked,
            Some(ToSource::RequestPause) => export::Event::PauseRequested,
            Some(ToSource::RequestGrant) if self.target == Target::Linearizable => {
                let shard = NodeId::parse(&[b'0'; ID_DIGITS]).expect("only digits");
                export::Event::OfferRequested { shard }
            }
            Some(ToSource::RequestGrant) => export::Event::GrantRequested,
        };
        self.step_export(event);
    }

    fn source_ticks(&mut self, is_target_silent: bool) {
        self.step_export(export::Event::Tick {
            is_target_silent,
            pause_timeout: Micros::NEVER,
        });
    }

    /// The state of the bus of a source that reaches the other primaries.
    fn bus_facts(&self) -> BusFacts {
        BusFacts {
            owns_slots: self.claim == Claim::Unheard,
            answered_ping: self.answered_ping,
            is_target_forgotten: self.is_target_forgotten,
            is_cluster_ok: true,
            saved_version: u64::from(self.revocation == Entry::Durable),
        }
    }

    fn check_outcome_in_isolation(&mut self) {
        let before = self.revocation;
        self.step_export(export::Event::Bus(BusFacts {
            is_cluster_ok: false,
            ..self.bus_facts()
        }));
        self.is_revocation_stale |= self.revocation != before;
    }

    /// A view shows that the source has lost all slots.
    fn lose_slots(&mut self, loss: SlotLoss) {
        self.claim = Claim::InView;
        self.step_export(export::Event::SlotsMoved(loss));
    }

    /// The source keeps only what is durable.
    fn restart_source(&mut self) {
        let has_open_grant = self.open_grant == Entry::Durable && self.claim != Claim::InView;
        self.end_export();
        if has_open_grant {
            self.export = Some(ExportMachine::restored(self.now));
            self.withholds_slots = true;
            self.open_grant = Entry::Durable;
        }

        self.revocation.lose_if_pending();
        self.offer.lose_if_pending();
        self.answered_ping = None;
        if self.claim == Claim::OnBus {
            self.claim = Claim::Unheard;
        }
    }

    /// The question ends the import, so its answer stays true (assumption 8).
    fn inquire(&mut self) {
        self.end_import();
        let is_taken = self.has_taken_over;
        if !is_taken {
            self.offer = Entry::Absent;
        }
        self.step_export(export::Event::OfferSettled { is_taken });
    }

    fn heartbeat(&mut self) {
        // Assumption 4. Only a target without a lease needs it.
        let is_drained = self
            .closed_at
            .is_some_and(|closed_at| self.now >= closed_at.plus(GRANT_EXPIRY));
        if is_drained && !self.target.has_lease() {
            self.end_import();
        }

        self.answered_ping = Some(self.now);
        if self.has_taken_over && self.claim == Claim::Unheard {
            self.claim = Claim::OnBus;
        }
    }

    /// Gives an event to the target, and performs its action as the server does.
    fn step_import(&mut self, event: import::Event) {
        use import::Action;

        let Some(import) = &mut self.import else {
            return;
        };
        // A target without a lease behaves like one whose clock stands still.
        let now = if self.target.has_lease() {
            self.now
        } else {
            Micros(0)
        };
        match import.step(event, now) {
            Ok(None | Some(Action::AwaitReplicas)) => {}
            Ok(Some(Action::RequestPause)) => self.send_to_source(ToSource::RequestPause),
            Ok(Some(Action::RequestGrant)) => self.send_to_source(ToSource::RequestGrant),
            Ok(Some(Action::TakeOver)) => {
                self.has_taken_over = true;
                self.end_import();
            }
            Err(_) => self.end_import(),
        }
    }

    fn end_import(&mut self) {
        self.import = None;
        self.to_target.clear();
    }

    fn target_reads(&mut self) {
        match self.to_target.pop_front() {
            None => {}
            Some(ToTarget::Ack) => self.send_to_source(ToSource::Ack),
            Some(ToTarget::SnapshotEnd) => self.step_import(import::Event::SnapshotEnded),
            Some(ToTarget::Paused) => self.step_import(import::Event::ChangesEnded),
            Some(ToTarget::Grant) => self.step_import(import::Event::Granted),
        }
    }

    /// The target hears the source before it serves again (assumption 7). The bus sends nothing
    /// while a revocation is not on disk.
    fn target_returns(&mut self) {
        if !self.has_stayed() || self.revocation == Entry::Pending {
            return;
        }
        self.is_target_forgotten = false;
        if self.revocation == Entry::Durable && !self.is_revocation_stale {
            self.has_taken_over = false;
        }
    }

    /// Forgets times that nothing reads any more, so that states which differ only in them are equal.
    fn normalize(&mut self) {
        if self.import.is_none() && self.closed_at.is_some() {
            self.closed_at = Some(Micros(0));
        }
        let awaits_answer = self.export.is_some_and(|export| {
            matches!(export.phase(), Phase::Granted { .. } | Phase::Undecided(_))
        });
        if !awaits_answer {
            // A PING before the grant is always older than the expiry of the grant.
            self.answered_ping = None;
        }
    }

    /// All that can happen. A step that is impossible in a state leaves it unchanged.
    pub(super) const STEPS: &[Step] = &[
        Step::Wait,
        Step::SourceSends,
        Step::SourceReads,
        Step::SourceReadsGarbage,
        Step::SourceSeesClose,
        Step::SourceTicks,
        Step::SourceTimesOut,
        Step::SourceChecksOutcome,
        Step::IsolatedSourceChecksOutcome,
        Step::SourceSaves,
        Step::SourceAppliesView,
        Step::SourceRestarts,
        Step::SourceInquires,
        Step::ClientCancels,
        Step::Heartbeat,
        Step::TargetReads,
        Step::TargetTicks,
        Step::ReplicasAcknowledge,
        Step::ReplicasLag,
        Step::ImportEnds,
        Step::OperatorForgetsTarget,
        Step::ForgottenTargetReturns,
        Step::ThirdNodeTakesSomeSlots,
        Step::ThirdNodeTakesAllSlots,
    ];

    pub(super) fn apply(&mut self, step: Step) {
        let is_open = self.closed_at.is_none();
        let is_target_up = !self.is_target_forgotten;
        let stage = self.export.and_then(|export| export.stage());
        match step {
            Step::Wait if self.now < TIME_MAX => self.now = self.now.plus(TIME_STEP),

            Step::SourceSends => self.source_sends(),
            Step::SourceReads => self.source_reads(),
            Step::SourceReadsGarbage if is_open => {
                self.step_export(export::Event::Fault(Failure::UnexpectedFromTarget));
            }
            Step::SourceSeesClose if is_open => {
                self.close();
                self.step_export(export::Event::ConnectionLost(None));
            }
            Step::SourceTicks => self.source_ticks(false),
            Step::SourceTimesOut => self.source_ticks(true),
            Step::SourceChecksOutcome => self.step_export(export::Event::Bus(self.bus_facts())),
            Step::IsolatedSourceChecksOutcome => self.check_outcome_in_isolation(),
            Step::SourceSaves => {
                self.open_grant.save();
                self.revocation.save();
                self.offer.save();
            }
            Step::SourceAppliesView if self.claim == Claim::OnBus => {
                self.lose_slots(SlotLoss::ToTarget);
            }
            Step::SourceRestarts => self.restart_source(),
            Step::SourceInquires if self.offer != Entry::Absent && is_target_up => self.inquire(),
            Step::ClientCancels
                if stage.is_some_and(|stage| stage.may_cancel(Operation::Export)) =>
            {
                self.end_export();
            }

            Step::Heartbeat if is_target_up => self.heartbeat(),
            Step::TargetReads if is_target_up => self.target_reads(),
            Step::TargetTicks if is_target_up => self.step_import(import::Event::Tick),
            Step::ReplicasAcknowledge if is_target_up => {
                self.step_import(import::Event::Replicated)
            }
            Step::ReplicasLag if is_target_up => {
                self.step_import(import::Event::ReplicasLag(String::new()));
            }
            Step::ImportEnds => self.end_import(),

            Step::OperatorForgetsTarget => {
                self.is_target_forgotten = true;
                self.end_import();
            }
            Step::ForgottenTargetReturns if !is_target_up => self.target_returns(),
            // From here on, the model is about the slots that remain.
            Step::ThirdNodeTakesSomeSlots if self.claim == Claim::Unheard => {
                self.step_export(export::Event::SlotsMoved(SlotLoss::Partial));
            }
            Step::ThirdNodeTakesAllSlots if self.claim == Claim::Unheard => {
                self.lose_slots(SlotLoss::ToThirdNode);
            }
            _ => return,
        }

        self.has_unsent_write |= self.is_last_change_sent && self.source_accepts_writes();
        self.normalize();
    }

    /// Whether the claim of the model is false in this state.
    pub(super) fn breaks_claim(&self) -> bool {
        let has_source_written = self.source_accepts_writes() || self.has_unsent_write;
        self.has_false_success || (self.target_accepts_writes() && has_source_written)
    }
}
