//! Dormant steps: an iteration that has only run data commands skips most steps of `before_sleep`.
//!
//! Asking all features for work takes more code than a lone request itself, and pushes it out of the instruction cache. So after
//! each iteration, the steps become *dormant*, except the jobs on the keyspace, the path of a change from the primary to the AOF and
//! the replicas, and the closing of clients. For a dormant step, it is as if the event loop still slept. All of them wake together:
//!
//! - when the first of them is due, or its [`Trigger`] has happened, or an iteration has had nothing to run;
//! - on any event but the input of a client and the stream of the primary;
//! - when a server command runs, a command has effects or needs all checks, or the server acts by itself (`ServerState::ctx`);
//! - when a change waits to be announced, or a client is parked or ready.
//!
//! Invariant: a dormant step has no work, and its deadline has not come closer. With debug assertions, each wait checks the
//! deadlines. [`Engine::check_deadlines`] also runs the steps that were skipped, and fails if they leave a trace.

use super::{Due, Trigger};
use crate::Engine;
use crate::client::Conn;
use crate::server_state::ServerState;
use crate::stats::{Counter, Job};
use dovetail_base::{Micros, Now};

/// Whether the steps are dormant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DormantSteps(Option<Dormancy>);

#[derive(Clone, Copy, Debug)]
struct Dormancy {
    /// When the steps have last run.
    since: Now,
    /// When the first of them is due.
    until: Micros,
    /// The end of the propagated changes that they have seen.
    records_end: u64,
    /// The number of commands at the end of the last iteration.
    commands: u64,
    /// Whether a change wakes them.
    follows_changes: bool,
    /// Whether the primary has sent changes that are not passed on yet.
    has_received_changes: bool,
}

impl DormantSteps {
    /// Lets all steps run in this iteration. A needless call costs only time.
    #[inline]
    pub(crate) const fn wake(&mut self) {
        self.0 = None;
    }

    /// Notes that a part of the primary's stream has arrived.
    #[inline]
    pub(crate) const fn note_received_changes(&mut self) {
        match &mut self.0 {
            Some(dormancy) if !dormancy.follows_changes => dormancy.has_received_changes = true,
            _ => self.wake(),
        }
    }

    /// Whether the steps are dormant, and the primary's changes must be executed.
    #[inline]
    pub(super) fn has_received_changes(&self) -> bool {
        self.0.is_some_and(|dormancy| dormancy.has_received_changes)
    }

    /// When the steps have last run, if they are dormant.
    #[cfg(test)]
    pub(crate) fn since(&self) -> Option<Now> {
        self.0.map(|dormancy| dormancy.since)
    }
}

impl Engine {
    /// Whether this iteration skips the dormant steps. If not, they stay awake until its end.
    #[inline]
    pub(super) fn skips_dormant_steps(&mut self) -> bool {
        let server = &mut self.server;
        // Whoever wakes the event loop without a request, such as the thread of a disk, has work for some step.
        let skips = undisturbed(server).is_some_and(|dormancy| {
            let has_run = server.stats.counter(Counter::Commands) != dormancy.commands;
            server.now.monotonic < dormancy.until && (has_run || dormancy.has_received_changes)
        });
        if !skips {
            server.dormant_steps.wake();
        }
        skips
    }

    /// Makes the steps dormant, or leaves them so. Call it after the output has left, because some deadlines depend on that.
    #[inline]
    pub(crate) fn make_steps_dormant(&mut self) {
        let commands = self.server.stats.counter(Counter::Commands);
        if let Some(dormancy) = &mut self.server.dormant_steps.0 {
            dormancy.commands = commands;
            return;
        }
        if has_news(&self.server) {
            return;
        }

        let due = self.other_steps_due();
        self.server.dormant_steps.0 = (due.trigger < Trigger::Request).then(|| Dormancy {
            since: self.server.now,
            until: due.at,
            records_end: self.server.propagation.end_offset(),
            commands,
            follows_changes: due.trigger == Trigger::Change,
            has_received_changes: false,
        });
    }

    /// Whether the steps are dormant, and changes have been made or received since the last iteration.
    #[inline]
    pub(super) fn has_changes_to_pass_on(&self) -> bool {
        let records_end = self.server.propagation.end_offset();
        let dormancy = self.server.dormant_steps.0.as_ref();
        dormancy.is_some_and(|it| it.has_received_changes || it.records_end != records_end)
    }

    /// Keeps the steps dormant after the changes were passed on, if `due` allows that. Returns whether they are.
    #[inline]
    pub(super) fn extend_dormancy(&mut self, due: Due) -> bool {
        let server = &mut self.server;
        let may_sleep = due.trigger == Trigger::Nothing && !has_news(server);
        let Some(dormancy) = server.dormant_steps.0.as_mut().filter(|_| may_sleep) else {
            server.dormant_steps.wake();
            return false;
        };

        dormancy.until = dormancy.until.min(due.at);
        dormancy.records_end = server.propagation.end_offset();
        dormancy.has_received_changes = false;
        true
    }

    /// Like [`Self::other_steps_due`], but asks no feature while the steps are dormant.
    #[inline]
    pub(super) fn dormant_steps_due(&self) -> Micros {
        let Some(dormancy) = undisturbed(&self.server) else {
            return self.other_steps_due().at;
        };
        debug_assert!(
            dormancy.until <= self.other_steps_due().at.max(self.server.now.monotonic),
            "a dormant step would miss its deadline"
        );
        dormancy.until
    }

    /// Runs the `skipped` steps of this iteration, if it has left them dormant, and asserts that they do nothing.
    pub(super) fn check_dormant_steps(&mut self, skipped: DormantSteps) {
        let Some(dormancy) = skipped.0 else {
            return;
        };

        // Some periodic work, such as the PING to replicas, has no exact deadline. It must not count as skipped.
        let now = std::mem::replace(&mut self.server.now, dormancy.since);
        self.server.budget.take_last_worker();
        let before = self.trace();
        self.server.dormant_steps.wake();
        self.run_steps();
        assert_eq!(before, self.trace(), "a dormant step has had work");

        self.server.now = now;
        self.server.dormant_steps = skipped;
    }

    fn trace(&mut self) -> Trace {
        let server = &self.server;
        let aof = server.persistence.progress();
        Trace {
            changes: server.keyspace.change_count(),
            records_end: server.propagation.end_offset(),
            stream_end: server.replication.backlog().end(),
            aof_bytes: aof.size + aof.buffered as u64,
            aof_released: aof.released,
            output_bytes: server.clients.all().map(Conn::output_bytes).sum(),
            blocked_clients: server.clients.blocked(),
            actions: server.out.actions.len(),
            due: self.other_steps_due(),
            last_worker: self.server.budget.take_last_worker(),
        }
    }
}

/// What the work of a step changes.
#[derive(Debug, PartialEq, Eq)]
struct Trace {
    changes: u64,
    records_end: u64,
    stream_end: u64,
    aof_bytes: u64,
    aof_released: u64,
    output_bytes: usize,
    blocked_clients: usize,
    actions: usize,
    due: Due,
    last_worker: Option<Job>,
}

/// The state of the dormant steps, unless commands or jobs have left work for them.
#[inline]
fn undisturbed(server: &ServerState) -> Option<&Dormancy> {
    let dormancy = server.dormant_steps.0.as_ref()?;
    let is_triggered =
        dormancy.follows_changes && server.propagation.end_offset() != dormancy.records_end;
    (!is_triggered && !has_news(server)).then_some(dormancy)
}

/// Whether changed keys must be announced, or a client is parked or ready.
#[inline]
fn has_news(server: &ServerState) -> bool {
    server.keyspace.has_changes() || server.clients.has_parked_or_ready()
}
