//! Dormant steps: an iteration that has only run data commands skips most steps of `before_sleep`.
//!
//! Asking all features for work takes more code than a lone request itself, and pushes it out of the instruction cache. So after
//! each iteration, the steps become *dormant*, except the jobs on the keyspace and the closing of clients. For a dormant step, it
//! is as if the event loop still slept. All of them wake together:
//!
//! - when the first of them is due, or an iteration runs no command;
//! - on any event but the input of a client;
//! - when a server command runs, a command has effects or needs all checks, or the server acts by itself (`ServerState::ctx`);
//! - when a change is propagated or waits to be announced, or a client is parked or ready.
//!
//! So a new step needs nothing but its deadline, unless data commands can give it work in yet another way. Then list its feature
//! in [`Engine::must_follow_requests`].
//!
//! Invariant: a dormant step has no work, and its deadline has not come closer. With debug assertions, each wait checks the
//! deadlines. [`Engine::check_deadlines`] also runs the steps that were skipped, and fails if they leave a trace.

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
}

impl DormantSteps {
    /// Lets all steps run in this iteration. A needless call costs only time.
    #[inline]
    pub(crate) const fn wake(&mut self) {
        self.0 = None;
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
            server.now.monotonic < dormancy.until
                && server.stats.counter(Counter::Commands) != dormancy.commands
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
        } else if !has_news(&self.server) && !self.must_follow_requests() {
            self.server.dormant_steps.0 = Some(Dormancy {
                since: self.server.now,
                until: self.other_steps_due(),
                records_end: self.server.propagation.end_offset(),
                commands,
            });
        }
    }

    /// Like [`Self::other_steps_due`], but asks no feature while the steps are dormant.
    #[inline]
    pub(super) fn dormant_steps_due(&self) -> Micros {
        let Some(dormancy) = undisturbed(&self.server) else {
            return self.other_steps_due();
        };
        debug_assert!(
            dormancy.until <= self.other_steps_due().max(self.server.now.monotonic),
            "a dormant step would miss its deadline"
        );
        dormancy.until
    }

    /// Whether a feature is in use whose steps must run in every iteration.
    fn must_follow_requests(&self) -> bool {
        let server = &self.server;
        let aof = server.persistence.progress();

        // These get work from reads, from writes that are not propagated, or from the input of a blocked client.
        let watches_clients = server.keyspace.tier().is_some()
            || server.stats.cdc().is_on()
            || server.replication.is_linearizable()
            || server.persistence.running_save().is_some()
            || !server.migrations.is_idle()
            || !server.debug_children.is_empty();
        // These are polled, so skipping them would delay their progress.
        let polls = server.is_unit_suspended()
            || server.is_loading()
            || server.replication.has_link()
            || server.outputs.has_delayed_replies()
            || aof.pending_syncs > 0
            || aof.buffered > 0
            || !server.is_cluster_settled();

        watches_clients || polls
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
    due: Micros,
    last_worker: Option<Job>,
}

/// The state of the dormant steps, unless commands or jobs have left work for them.
#[inline]
fn undisturbed(server: &ServerState) -> Option<&Dormancy> {
    let dormancy = server.dormant_steps.0.as_ref()?;
    let has_records = server.propagation.end_offset() != dormancy.records_end;
    (!has_records && !has_news(server)).then_some(dormancy)
}

/// Whether changed keys must be announced, or a client is parked or ready.
#[inline]
fn has_news(server: &ServerState) -> bool {
    server.keyspace.has_changes() || server.clients.has_parked_or_ready()
}
