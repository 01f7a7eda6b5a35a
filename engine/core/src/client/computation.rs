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
    /// The client that has left the queue, while its request runs again. Only it may begin a computation ahead of the queue,
    /// or share the result of another client.
    turn: Option<ConnId>,
    /// Whether a computation has ended in this iteration. The next one then waits, so that the primary's changes and the
    /// writes to its strings can run first.
    has_just_ended: bool,
}

impl Clients {
    /// The computation that is running, or whose result was not used yet.
    #[must_use]
    pub(crate) fn computation(&self) -> Option<&Computation> {
        self.computations.running.as_deref()
    }

    /// The running computation, to continue it.
    pub(crate) fn computation_mut(&mut self) -> Option<&mut Computation> {
        self.computations.running.as_deref_mut()
    }

    /// Whether a computation is running, or clients wait because of one that has ended.
    #[must_use]
    #[inline]
    pub(crate) fn has_computation_work(&self) -> bool {
        self.computations.running.is_some()
            || !self.postponed.turns.is_empty()
            || !self.postponed.string_writers.is_empty()
    }

    /// Lets a new computation begin although one has ended. Call this once in each iteration.
    #[inline]
    pub(super) const fn allow_next_computation(&mut self) {
        self.computations.has_just_ended = false;
    }

    /// Whether the long computation that `client` waits for is complete.
    #[must_use]
    pub(crate) fn has_result_for(&self, client: ConnId) -> bool {
        let running = self.computation();
        running.is_some_and(|computation| computation.client == client && computation.is_complete)
    }

    /// Ends the complete computation of `client` and returns it. During the turn of another client, returns a copy if possible.
    pub(crate) fn take_result(&mut self, client: ConnId) -> Option<Box<Computation>> {
        if self.has_result_for(client) {
            return self.end_computation();
        }
        if self.computations.turn != Some(client) {
            return None;
        }
        self.computation()?.share_with(client).map(Box::new)
    }

    /// Whether the running computation waits for the cold store, which wakes the event loop.
    pub(crate) fn is_computation_waiting(&self) -> bool {
        let running = self.computation();
        running
            .is_some_and(|computation| !computation.is_complete && computation.steps.is_waiting())
    }

    /// Begins a computation. Returns false if another one is running or waiting: the client must then retry later.
    pub(crate) fn begin_computation(&mut self, computation: Box<Computation>) -> bool {
        let state = &mut self.computations;
        let has_turn = state.turn.take() == Some(computation.client);
        let is_first = (has_turn || self.postponed.turns.is_empty()) && !state.has_just_ended;
        // Two kinds of computation skip the queue: a restarted one, which has waited already, and one for a command
        // from the primary, which holds up the replication stream.
        let comes_first = computation.attempt > 1 || computation.client == PRIMARY;
        if state.running.is_none() && (is_first || comes_first) {
            state.running = Some(computation);
            self.delaying += 1;
            return true;
        }
        false
    }

    /// Takes the first client from the queue, if a computation may begin now. The caller must run its request again, and
    /// then call [`Self::end_turn`].
    pub(super) fn begin_turn(&mut self) -> Option<ConnId> {
        let state = &mut self.computations;
        if state.running.is_some() || state.has_just_ended {
            return None;
        }
        state.turn = self.postponed.turns.pop_front();
        state.turn
    }

    /// Like [`Self::begin_turn`], while a complete result exists that the client may share.
    pub(super) fn begin_shared_turn(&mut self) -> Option<ConnId> {
        let computation = self.computation()?;
        computation.steps.share()?;

        // A command that writes would have to wait for the strings, and lose its place in the queue each time.
        let owner = self.session(computation.client)?;
        let next = self.session(*self.postponed.turns.front()?)?;
        if next.last_command != owner.last_command {
            return None;
        }

        self.computations.turn = self.postponed.turns.pop_front();
        self.computations.turn
    }

    /// Gives a client its place at the front back, if it has just joined the queue again.
    pub(super) fn restore_turn(&mut self, client: ConnId) {
        if self.postponed.turns.back() == Some(&client) {
            self.postponed.turns.rotate_right(1);
        }
    }

    /// Ends the turn of a client, whose request may not have needed a computation any more.
    pub(super) const fn end_turn(&mut self) {
        self.computations.turn = None;
    }

    /// Takes the clients that wait to change the strings of a computation, if that has ended.
    pub(super) fn take_string_writers(&mut self) -> Vec<ConnId> {
        if self.computations.running.is_some() {
            return Vec::new();
        }
        std::mem::take(&mut self.postponed.string_writers)
    }

    /// Ends the running computation.
    pub(crate) fn end_computation(&mut self) -> Option<Box<Computation>> {
        let ended = self.computations.running.take()?;
        self.computations.has_just_ended = true;
        self.delaying -= 1;
        Some(ended)
    }
}
