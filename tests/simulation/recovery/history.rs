//! The model of stored data: which writes were executed, which must survive a crash, and which datasets a
//! restarted server may therefore have.
//!
//! Shape: a [`Timeline`] is a dataset and the operations since then, in order. Moment `n` is the state after
//! the first `n` operations. [`StorageModel`] tracks what the log and the snapshot can contain: the log a
//! moment of the current timeline, or the state in which it was switched off; the snapshot one of a few
//! states.

use super::model::{Model, Op};
use std::collections::VecDeque;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process was killed.
    Process,
    /// The machine has lost its power.
    Power,
}

/// A dataset and the operations since then.
#[derive(Clone, Default)]
pub(crate) struct Timeline {
    start: Model,
    ops: Vec<(Op, u64)>,
    /// The current dataset.
    pub(crate) head: Model,
    /// All operations up to this moment were acknowledged.
    acked: usize,
    /// All operations up to this moment must survive a power loss.
    durable: usize,
    /// Older datasets that may return after a power loss, while not even the start of the timeline is
    /// durable.
    older: Vec<Model>,
    /// Acknowledged moments that become durable after a while, with the time of the reply.
    soon: VecDeque<(u64, usize)>,
}

impl Timeline {
    fn from(start: Model) -> Self {
        Self {
            head: start.clone(),
            start,
            ..Self::default()
        }
    }

    /// The present moment.
    pub(crate) fn now(&self) -> usize {
        self.ops.len()
    }

    /// The time of the operation before this moment, in unix milliseconds; 0 for the start.
    pub(crate) fn since(&self, moment: usize) -> u64 {
        let before = moment.checked_sub(1);
        before.map_or(0, |before| self.ops[before].1)
    }

    /// Applies an operation. Returns the reply, and the moment after it if the dataset has changed.
    pub(crate) fn apply(&mut self, op: &Op, now_ms: u64) -> (Vec<u8>, Option<usize>) {
        let (answer, has_changed) = self.head.apply(op, now_ms);
        if has_changed {
            self.ops.push((op.clone(), now_ms));
        }
        (answer, has_changed.then_some(self.ops.len()))
    }

    pub(crate) fn ack(&mut self, moment: usize, now_us: u64) {
        self.acked = self.acked.max(moment);
        self.soon.push_back((now_us, moment));
    }

    pub(crate) fn is_durable(&mut self, moment: usize) {
        self.durable = self.durable.max(moment);
    }

    /// Marks everything as durable that was acknowledged before this time.
    pub(crate) fn settle(&mut self, before_us: u64) {
        while let Some((_, moment)) = self.soon.pop_front_if(|(at, _)| *at <= before_us) {
            self.is_durable(moment);
        }
    }

    fn states(&self) -> impl Iterator<Item = Model> {
        let mut state = self.start.clone();
        let later = self.ops.iter().map(move |(op, now_ms)| {
            state.apply(op, *now_ms);
            state.clone()
        });
        std::iter::once(self.start.clone()).chain(later)
    }

    /// The moment since which `holds` has been true of the dataset. Moments that are durable already are not examined.
    pub(crate) fn true_since(&self, holds: &dyn Fn(&Model) -> bool) -> usize {
        let states = self.states().enumerate().skip(self.durable);
        let last_false = states.filter(|(_, state)| !holds(state)).last();
        last_false.map_or(self.durable, |(moment, _)| moment + 1)
    }

    /// The latest moment from `least` on whose dataset equals `seen` at `now_ms`.
    fn find(&self, least: usize, seen: &Model, now_ms: u64) -> Option<usize> {
        let alike = |state: &Model| state.at(now_ms) == *seen;
        let states = self.states().enumerate().skip(least);
        states
            .filter(|(_, state)| alike(state))
            .map(|(moment, _)| moment)
            .last()
    }

    fn go_back_to(&mut self, moment: usize) {
        let state = self.states().nth(moment).expect("a moment that was found");
        self.ops.truncate(moment);
        self.head = state;
        self.acked = moment;
        self.soon.clear();
        self.soon.push_back((0, moment));
    }

    fn floor(&self, crash: Crash) -> usize {
        match crash {
            Crash::Process => self.acked,
            Crash::Power => self.durable,
        }
    }
}

/// The possible contents of the log.
#[derive(Clone, Default)]
enum Log {
    /// There is no log.
    #[default]
    Absent,
    /// One of these datasets. If the log may not exist, also that of the snapshot.
    Left(Vec<Model>, Presence),
    /// A moment of the current timeline.
    Current,
}

/// Whether a file certainly exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Certain,
    Doubtful,
}

/// A log that is being switched on.
#[derive(Clone, Copy, Debug, Default)]
struct Live {
    /// The moment of its first base, once a child writes it.
    base: Option<usize>,
}

/// The possible contents of the log and the snapshot.
#[derive(Clone)]
pub(crate) struct StorageModel {
    pub(crate) timeline: Timeline,
    log: Log,
    live: Option<Live>,
    snapshot: Vec<Model>,
    /// The dataset of the snapshot that a child writes.
    saving: Option<Model>,
    /// The moment of the log's base that a child writes.
    rewriting: Option<usize>,
    /// The last moment that was acknowledged with `always` while the log was being switched on.
    held_live: usize,
}

/// The datasets that a restarted server may have.
pub(crate) struct Expected {
    /// Any moment of the timeline from this one on.
    since: Option<usize>,
    others: Vec<Model>,
}

impl StorageModel {
    pub(crate) fn new() -> Self {
        Self {
            timeline: Timeline::default(),
            log: Log::Absent,
            live: None,
            snapshot: vec![Model::default()],
            saving: None,
            rewriting: None,
            held_live: 0,
        }
    }

    /// Whether the log contains all acknowledged writes.
    pub(crate) fn is_logging(&self) -> bool {
        matches!(self.log, Log::Current)
    }

    /// The log is switched on.
    pub(crate) fn log_begins(&mut self) {
        self.live = Some(Live::default());
        self.held_live = 0;
    }

    /// The log is switched off. From now on its content does not change. `is_whole` tells whether closing it
    /// has succeeded.
    pub(crate) fn log_ends(&mut self, is_whole: bool) {
        if self.is_logging() && is_whole {
            self.log = Log::Left(vec![self.timeline.head.clone()], Presence::Certain);
        } else if self.is_logging() {
            self.leave_log();
        }
        self.live = None;
        self.rewriting = None;
    }

    /// A write was acknowledged with `appendfsync always`, so it is durable.
    pub(crate) fn always(&mut self, moment: usize) {
        if self.is_logging() {
            self.timeline.is_durable(moment);
        } else {
            self.held_live = self.held_live.max(moment);
        }
    }

    /// A child begins to write a base.
    pub(crate) fn rewrite_begins(&mut self) {
        let moment = self.timeline.now();
        self.rewriting = Some(moment);
        if let Some(live) = &mut self.live {
            live.base = Some(moment);
        }
    }

    /// The new base is part of the log.
    pub(crate) fn rewrite_done(&mut self) {
        let Some(moment) = self.rewriting.take() else {
            return;
        };
        if self.live.take().is_some() {
            self.log = Log::Current;
            self.timeline.durable = self.held_live;
            self.timeline.older.clear();
        }
        if self.is_logging() {
            self.timeline.is_durable(moment);
        }
    }

    /// A child begins to write a snapshot.
    pub(crate) fn save_begins(&mut self) {
        let state = self.timeline.head.clone();
        self.snapshot.push(state.clone());
        self.saving = Some(state);
    }

    /// The new snapshot is in place.
    pub(crate) fn save_done(&mut self) {
        if let Some(state) = self.saving.take() {
            self.snapshot = vec![state];
        }
    }

    /// A snapshot of this dataset may be written.
    pub(crate) fn may_be_saved(&mut self, state: Model) {
        self.snapshot.push(state);
    }

    /// A snapshot of the current dataset was written.
    pub(crate) fn is_saved(&mut self) {
        self.snapshot = vec![self.timeline.head.clone()];
    }

    /// The server has shut down properly, so everything is durable.
    pub(crate) fn closed(&mut self) {
        let now = self.timeline.now();
        self.timeline.ack(now, 0);
        self.timeline.is_durable(now);
    }

    /// The datasets that a new process may have, depending on `appendonly` and the kind of crash.
    pub(crate) fn expected(&self, appendonly: bool, crash: Crash) -> Expected {
        let floor = self.timeline.floor(crash);
        let live = self.live.and_then(|live| live.base);
        let since = live.map(|base| base.max(floor));
        let mut others = Vec::new();
        if !appendonly {
            return Expected {
                since: None,
                others: self.snapshot.clone(),
            };
        }
        let since = match &self.log {
            Log::Current => {
                if crash == Crash::Power && self.timeline.durable == 0 {
                    others.clone_from(&self.timeline.older);
                }
                Some(floor)
            }
            Log::Left(states, presence) => {
                others.clone_from(states);
                if *presence == Presence::Doubtful {
                    others.extend(self.snapshot.iter().cloned());
                }
                since
            }
            Log::Absent => {
                others.clone_from(&self.snapshot);
                since
            }
        };
        Expected { since, others }
    }

    /// Checks the dataset `seen` of a new process at `now_ms`, and continues the model from there.
    /// `is_synced` tells whether the process has synced the files that it found.
    ///
    /// # Errors
    /// When the process must not have this dataset. The error describes the differences.
    pub(crate) fn recovered(
        &mut self,
        (appendonly, crash): (bool, Crash),
        seen: &Model,
        now_ms: u64,
        is_synced: bool,
    ) -> Result<String, String> {
        let expected = self.expected(appendonly, crash);
        let is_safe = is_synced || crash == Crash::Power;
        let moment = expected
            .since
            .and_then(|least| self.timeline.find(least, seen, now_ms));
        let state = || expected.others.iter().find(|m| m.at(now_ms) == *seen);
        let told = match (moment, state()) {
            (Some(moment), _) => {
                let all = self.timeline.now();
                self.timeline.go_back_to(moment);
                if is_safe {
                    self.restart(self.timeline.head.clone());
                }
                format!("moment {moment} of {all}")
            }
            (None, Some(state)) => {
                let state = state.clone();
                if !appendonly {
                    self.leave_log();
                }
                let told = format!("a state of {} others", expected.others.len());
                self.restart(state);
                if !is_safe {
                    self.timeline.older.clone_from(&expected.others);
                }
                told
            }
            (None, None) => return Err(self.describe_mismatch(&expected, seen, now_ms)),
        };
        if appendonly {
            self.log = Log::Current;
        } else if crash == Crash::Power {
            self.snapshot = vec![self.timeline.head.clone()];
        }
        self.live = None;
        self.saving = None;
        self.rewriting = None;
        Ok(told)
    }

    fn restart(&mut self, state: Model) {
        self.timeline = Timeline::from(state);
    }

    /// The log is no longer written, so its possible contents stay the same.
    fn leave_log(&mut self) {
        let is_absent = matches!(self.log, Log::Absent);
        let may_be = self.live.is_some_and(|live| live.base.is_some());
        if is_absent && !may_be {
            return;
        }
        // Nothing will sync the log any more, so assume a power loss.
        let expected = self.expected(true, Crash::Power);
        let mut states = Vec::new();
        if let Some(least) = expected.since {
            states.extend(self.timeline.states().skip(least));
        }
        let presence = if is_absent {
            Presence::Doubtful
        } else {
            states.extend(expected.others);
            match self.log {
                Log::Left(_, presence) => presence,
                _ => Presence::Certain,
            }
        };
        self.log = Log::Left(states, presence);
    }

    fn describe_mismatch(&self, expected: &Expected, seen: &Model, now_ms: u64) -> String {
        let timeline = &self.timeline;
        let earlier = timeline.find(0, seen, now_ms);
        let acked = timeline.acked;
        let durable = timeline.durable;
        let latest = match (expected.since, expected.others.last()) {
            (None, Some(state)) => state,
            _ => &timeline.head,
        };
        format!(
            "expected moments from {:?} of {} (acked {acked}, durable {durable}) or {} others; found \
             {}.\n  found, and the latest:\n    {}",
            expected.since,
            timeline.now(),
            expected.others.len(),
            match earlier {
                Some(moment) => format!("moment {moment}"),
                None => "no moment".to_owned(),
            },
            seen.difference(&latest.at(now_ms)),
        )
    }
}
