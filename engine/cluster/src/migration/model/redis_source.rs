//! The states of an import from Redis: the real machine of the target, and what Redis does.

use super::State;
use crate::migration::import::{Action, Event, ImportMachine, Phase};
use crate::migration::{Dialect, REDIS_LEASE, REDIS_PAUSE_TIMEOUT_MIN};
use dovetail_base::Micros;

const TIME_STEP: Micros = Micros::from_secs(2);
const TIME_MAX: Micros = Micros::from_secs(16);

/// The source, which runs Redis.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Source {
    Serving,
    /// It has read an `ACK`, paused writes at this time, and sent `STREAM-EOF`.
    Paused(Micros),
    /// It accepts writes again, and keeps the connection open.
    GaveUp,
    /// It has heard of the takeover.
    Replaced,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Wait,
    TargetReadsSnapshot,
    TargetReadsLastChange,
    ReplicasAcknowledge,
    ReplicasLag,
    SourceReadsAck,
    /// A client cancels the migration at the source.
    SourceCancels,
    SourceTimesOut,
    SourceHearsClaim,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct RedisImport {
    now: Micros,
    source: Source,
    import: ImportMachine,
    is_ack_sent: bool,
    is_last_change_sent: bool,
    took_over_at: Option<Micros>,
}

impl RedisImport {
    pub(super) const fn new() -> Self {
        Self {
            now: Micros(0),
            source: Source::Serving,
            import: ImportMachine::new(Dialect::Redis),
            is_ack_sent: false,
            is_last_change_sent: false,
            took_over_at: None,
        }
    }

    pub(super) fn has_moved(&self) -> bool {
        self.source == Source::Replaced
    }

    fn step_import(&mut self, event: Event) {
        match self.import.step(event, self.now) {
            Ok(Some(Action::InspectSource)) => {
                let awaits_takeover = matches!(self.source, Source::Paused(_));
                self.step_import(Event::Inspected { awaits_takeover });
            }
            Ok(Some(Action::RequestPause)) => self.is_ack_sent = true,
            Ok(Some(Action::TakeOver)) => self.took_over_at = Some(self.now),
            _ => {}
        }
    }

    /// Whether time may pass: the claim of the target is not overdue (assumption 9).
    fn may_wait(&self) -> bool {
        let next = self.now.plus(TIME_STEP);
        let is_claim_due = self
            .took_over_at
            .is_some_and(|took_over_at| next > took_over_at.plus(REDIS_LEASE));
        next <= TIME_MAX && (!is_claim_due || self.has_moved())
    }
}

impl State for RedisImport {
    type Step = Step;

    const STEPS: &'static [Step] = &[
        Step::Wait,
        Step::TargetReadsSnapshot,
        Step::TargetReadsLastChange,
        Step::ReplicasAcknowledge,
        Step::ReplicasLag,
        Step::SourceReadsAck,
        Step::SourceCancels,
        Step::SourceTimesOut,
        Step::SourceHearsClaim,
    ];

    fn apply(&mut self, step: Step) {
        match (step, self.source) {
            (Step::Wait, _) if self.may_wait() => self.now = self.now.plus(TIME_STEP),
            (Step::TargetReadsSnapshot, _) if self.import.phase() == Phase::Copying => {
                self.step_import(Event::SnapshotEnded);
            }
            (Step::TargetReadsLastChange, _) if self.is_last_change_sent => {
                self.is_last_change_sent = false;
                self.step_import(Event::ChangesEnded);
            }
            (Step::ReplicasAcknowledge, _) => self.step_import(Event::Replicated),
            (Step::ReplicasLag, _) => self.step_import(Event::ReplicasLag(String::new())),

            (Step::SourceReadsAck, Source::Serving) if self.is_ack_sent => {
                self.source = Source::Paused(self.now);
                self.is_last_change_sent = true;
            }
            (Step::SourceCancels, _) if self.took_over_at.is_none() => self.source = Source::GaveUp,
            (Step::SourceTimesOut, Source::Paused(since))
                if self.now > since.plus(REDIS_PAUSE_TIMEOUT_MIN) =>
            {
                self.source = Source::GaveUp;
            }
            (Step::SourceHearsClaim, _) if self.took_over_at.is_some() => {
                self.source = Source::Replaced;
            }
            _ => {}
        }
    }

    fn breaks_claim(&self) -> bool {
        self.took_over_at.is_some() && matches!(self.source, Source::Serving | Source::GaveUp)
    }
}
