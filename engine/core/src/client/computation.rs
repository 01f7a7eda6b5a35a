//! The queue of clients for long computations; see [`dovetail_command::computation`].

use super::table::Clients;
use dovetail_base::ConnId;
use dovetail_base::ids::PRIMARY;
use dovetail_command::computation::Computation;
use std::fmt::Debug;

/// The state of long computations. Only one runs at a time, and clients take turns in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct Computations {
    running: Option<Box<Computation>>,
    /// Whether clients are waiting to begin a computation. If so, a new computation must queue behind theirs.
    has_queue: bool,
    /// Whether a computation has ended in this iteration. The next one then waits, so that the primary's changes can run
    /// first.
    has_just_ended: bool,
}

impl Clients {
    /// The computation that is running, or whose result was not used yet.
    #[must_use]
    pub(crate) fn computation(&self) -> Option<&Computation> {
        self.computations.running.as_deref()
    }

    /// The running computation, to continue it. Call this once in each iteration.
    pub(crate) fn continue_computation(&mut self) -> Option<&mut Computation> {
        self.computations.has_just_ended = false;
        self.computations.running.as_deref_mut()
    }

    /// Whether the long computation that `client` waits for is complete.
    #[must_use]
    pub(crate) fn has_result_for(&self, client: ConnId) -> bool {
        let running = self.computation();
        running.is_some_and(|it| it.client == client && it.is_complete)
    }

    /// Begins a computation. Returns false if another one is running or waiting: the client must then retry later.
    pub(crate) fn begin_computation(&mut self, computation: Box<Computation>) -> bool {
        let state = &mut self.computations;
        let is_first = !state.has_queue && !state.has_just_ended;
        // Two kinds of computation skip the queue: a restarted one, which has waited already, and one for a command
        // from the primary, which holds up the replication stream.
        let comes_first = computation.attempt > 1 || computation.client == PRIMARY;
        if state.running.is_none() && (is_first || comes_first) {
            state.running = Some(computation);
            self.delaying += 1;
            return true;
        }
        state.has_queue = true;
        false
    }

    /// Marks the queue for computations as empty. Called before the waiting clients retry in the order of their
    /// arrival.
    pub(super) const fn clear_computation_queue(&mut self) {
        self.computations.has_queue = false;
    }

    /// Ends the running computation.
    pub(crate) fn end_computation(&mut self) -> Option<Box<Computation>> {
        let ended = self.computations.running.take()?;
        self.computations.has_just_ended = true;
        self.delaying -= 1;
        Some(ended)
    }
}
