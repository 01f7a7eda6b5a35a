//! The one way to wait: this module parks clients, bounds their input meanwhile, and resumes them.
//!
//! A feature only says what a request waits for, and whom to wake:
//!
//! ```text
//! // In a handler. `dispatch::apply_effects` turns each `Wait` into its `Awaited`.
//! return Err(ctx.server.wait(Wait::Nodes(fanout)).into());
//! // Or in `dispatch::checks`, before the handler runs.
//! return Err(Refusal::Postponed(Awaited::Changes));
//!
//! // Later, from anywhere. This runs no request.
//! server.clients.wake(conn, Awaited::Nodes);
//! server.clients.wake_all(Awaited::Changes);
//! ```
//!
//! The woken clients are *ready*, and one loop runs them in order before the event loop sleeps (`resume`). A *postponed*
//! request then runs again from its start, with all checks. So it must change nothing before it waits, and a needless wakeup is
//! harmless.
//!
//! A handler keeps its progress with `dovetail_command::module::keep` before each wait, and takes it back with `resume`. That
//! returns `None` in the first run, which is the time to start any work. Commands in transactions and scripts cannot wait. So if
//! `may_suspend` is false, the handler does its work at once, or refuses.
//!
//! A *blocked* client has a command such as BLPOP that has run, and that gets its reply later. Whoever writes that reply
//! calls [`Clients::unblock`], which makes the client ready too.
//!
//! To add a reason to wait:
//! 1. Add a variant to [`Awaited`]. The compiler asks for its rules.
//! 2. If a handler begins the wait, add a variant to `dovetail_command::Wait`, and its arm in `dispatch::apply_effects`.
//! 3. In `tests::waiting::scenes`, list it in `all`, begin the wait in `new`, and end it in `finish`.
//!
//! Disconnects, CLIENT KILL and changes of role need no code. Your feature is not told of them: `wake` just returns false for a
//! client that is gone.

mod resume;

pub(crate) use resume::{
    STEPS_PER_SLICE, end_turns, prepare_next_turns, run_ready_clients, run_slices_of_requests,
};

use super::connection::Conn;
use super::flags::SessionFlags;
use super::table::Clients;
use dovetail_base::ids::PRIMARY;
use dovetail_base::{ConnId, Micros};
use dovetail_config::Config;
use dovetail_dataset::keyspace::Lane;
use dovetail_seam::machine::{Action, Outbox};
use dovetail_seam::poller::Reading;
use std::collections::{BTreeMap, VecDeque};

/// The bound on a client's input during a wait that ends soon. Further requests stay in the kernel, and TCP slows the sender.
const SHORT_WAIT_INPUT_BYTES: usize = 128 << 10;
/// The bound during a wait in which the client may give up. It is about what a socket's buffers hold. So if the client could
/// send all its requests at once, the server gets them, and notices the disconnect behind them.
const LONG_WAIT_INPUT_BYTES: usize = 4 << 20;

/// What a parked client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    /// Its next turn, after the other clients have had theirs; see `turn`.
    Turn,
    /// The sending of its earlier replies, but only while it reads them; see `turn`.
    Output,
    /// The sending of all its earlier output, in the middle of a streamed reply.
    Drain,
    /// The time for the next slice of its own long work.
    Slice,
    /// The input lock of this lane.
    Lock(Lane),
    /// A key that the request would change, and that another client's input lock guards or a snapshot still needs.
    Keys,
    /// The store for cold values: it must read values for the request, or write others to make room.
    Store,
    /// The answers of other nodes of the cluster.
    Nodes,
    /// News of the primary from the other members of the shard, just after a start.
    Members,
    /// The changes that this replica has received, because the request may make it leave its primary.
    Changes,
    /// The end of a pause: CLIENT PAUSE, a pause of writes or of hash slots, or the script debugger.
    EndOfPause,
    /// Room in a buffer for which flow control holds back writes; see `Throttle`.
    FlowControl,
    /// The end of a delay that TEST.FAULT has injected.
    EndOfDelay,
}

impl Awaited {
    /// The server stops reading from a client that has more input than this, and goes on at half of it.
    pub(crate) fn input_bytes_max(self, config: &Config) -> usize {
        match self {
            Self::Turn
            | Self::Slice
            | Self::Store
            | Self::Nodes
            | Self::Members
            | Self::Changes
            | Self::FlowControl => SHORT_WAIT_INPUT_BYTES,
            Self::Output | Self::Lock(_) | Self::Keys | Self::EndOfPause | Self::EndOfDelay => {
                // The rest of the limit is for what the poller has read ahead.
                let share = usize::try_from(config.limits.client_query_buffer_limit / 8);
                share.unwrap_or(usize::MAX).min(LONG_WAIT_INPUT_BYTES)
            }
            // The client may read nothing until it has sent its whole pipeline, and nothing else ends this wait.
            Self::Drain => usize::MAX,
        }
    }

    /// Whether INFO and CLIENT LIST show the client as blocked.
    pub(super) const fn shows_as_blocked(self) -> bool {
        match self {
            // Any ordinary request can wait for these, so they would set off the alerts on `blocked_clients`.
            Self::Turn | Self::Output | Self::Store => false,
            Self::Drain
            | Self::Slice
            | Self::Lock(_)
            | Self::Keys
            | Self::Nodes
            | Self::Members
            | Self::Changes
            | Self::EndOfPause
            | Self::FlowControl
            | Self::EndOfDelay => true,
        }
    }
}

/// The clients that wait.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// The parked clients by reason and ticket. So each reason has a queue in the order of arrival.
    parked: BTreeMap<(Awaited, u64), ConnId>,
    last_ticket: u64,
    /// Whether a computation has held back the changes of a primary or of a slot migration in the last iteration. They run late in
    /// an iteration, and only while nobody computes, so the input locks then pass on only at its end.
    are_changes_overdue: bool,
    /// The woken clients, in the order in which they will run. Some may have disconnected.
    ready: VecDeque<ConnId>,
    /// The number of clients that INFO shows as blocked.
    blocked: usize,
    /// The number of blocked clients that have a timeout.
    with_timeout: usize,
    /// How many times a postponed or blocked request has run again.
    #[cfg(test)]
    pub(crate) reruns: std::cell::Cell<usize>,
}

impl Clients {
    /// Stops the requests of a client until it is woken for `awaited`.
    pub(crate) fn park(&mut self, id: ConnId, awaited: Awaited) {
        self.waiters.last_ticket += 1;
        let new_ticket = self.waiters.last_ticket;
        let Some(conn) = self.begin_wait(id, SessionFlags::POSTPONED, Some(awaited)) else {
            return;
        };

        // A lock goes by the order of arrival, also to a request that has waited for its keys first.
        let request = conn.session.commands;
        let has_waited = std::mem::replace(&mut conn.ticket_request, request) == request;
        if !(has_waited && matches!(awaited, Awaited::Lock(_))) {
            conn.ticket = new_ticket;
        }
        let place = (awaited, conn.ticket);
        self.waiters.parked.insert(place, id);
    }

    /// Makes a client ready if it is parked for `awaited`. Returns whether it was.
    pub(crate) fn wake(&mut self, id: ConnId, awaited: Awaited) -> bool {
        let place = self.get(id).map(|conn| (awaited, conn.ticket));
        let woken = place.and_then(|place| self.waiters.parked.remove(&place));
        self.waiters.ready.extend(woken);
        woken.is_some()
    }

    /// Makes the client ready that has waited longest for `awaited`, and returns it.
    #[inline]
    pub(crate) fn wake_first(&mut self, awaited: Awaited) -> Option<ConnId> {
        let id = self.first_awaiting(awaited)?;
        self.wake(id, awaited);
        Some(id)
    }

    /// Makes all clients ready that are parked for `awaited`.
    #[inline]
    pub(crate) fn wake_all(&mut self, awaited: Awaited) {
        while self.wake_first(awaited).is_some() {}
    }

    /// Stops the requests of a client until its present command has a reply. Its input is not bounded: the wait may never
    /// end, so the server must notice a disconnect.
    pub(crate) fn block(&mut self, id: ConnId) {
        self.begin_wait(id, SessionFlags::BLOCKED, None);
    }

    /// Like [`Self::block`], for a command that has a timeout.
    pub(crate) fn block_with_timeout(&mut self, id: ConnId) {
        self.begin_wait(id, SessionFlags::BLOCKED | SessionFlags::HAS_TIMEOUT, None);
    }

    /// Makes a client ready whose blocked command has got its reply.
    pub(crate) fn unblock(&mut self, id: ConnId) {
        let Some(session) = self.session_mut(id) else {
            return;
        };
        debug_assert!(session.awaited.is_none(), "{id:?} is parked, not blocked");

        // The command has ended now, which uses up CLIENT REPLY SKIP.
        session.clear_flags(SessionFlags::REPLY_SKIP | SessionFlags::UNBLOCKED);
        session.blocked_args_bytes = 0;
        self.end_wait(id);
        self.update_memory(id);
        self.make_ready(id);
    }

    /// Gives a client that does not wait a turn after the ready ones.
    pub(crate) fn make_ready(&mut self, id: ConnId) {
        self.begin_wait(id, SessionFlags::POSTPONED, Some(Awaited::Turn));
        self.waiters.ready.push_back(id);
    }

    /// Ends the primary's wait for its next slice, which the caller then runs. Returns whether it was waiting for one.
    pub(crate) fn end_slice_wait_of_primary(&mut self) -> bool {
        let place = self.get(PRIMARY).map(|conn| (Awaited::Slice, conn.ticket));
        let parked = place.and_then(|place| self.waiters.parked.remove(&place));
        parked.is_some() && self.end_wait(PRIMARY)
    }

    /// Ends the wait of a request that will not go on, and drops its progress.
    pub(crate) fn cancel_wait(&mut self, id: ConnId) {
        if let Some(conn) = self.get(id)
            && let Some(awaited) = conn.session.awaited
        {
            let place = (awaited, conn.ticket);
            self.waiters.parked.remove(&place);
        }
        self.continuations.drop_ended(id, u64::MAX);
        self.end_wait(id);
    }

    fn begin_wait(
        &mut self,
        id: ConnId,
        flags: SessionFlags,
        awaited: Option<Awaited>,
    ) -> Option<&mut Conn> {
        let session = self.session_mut(id)?;
        debug_assert!(!session.has(SessionFlags::WAITING), "{id:?} waits already");
        session.set_flags(flags);
        session.awaited = awaited;

        self.waiters.blocked += usize::from(session.shows_as_blocked());
        self.waiters.with_timeout += usize::from(flags.contains(SessionFlags::HAS_TIMEOUT));
        self.get_mut(id)
    }

    /// Removes the flags of a blocked or ready client, and takes it out of the counters. Returns whether it was waiting.
    pub(crate) fn end_wait(&mut self, id: ConnId) -> bool {
        let Some(session) = self.session_mut(id) else {
            return false;
        };
        let was_counted = session.shows_as_blocked();
        let was_waiting = session.take_flags(SessionFlags::WAITING);
        let had_timeout = session.take_flags(SessionFlags::HAS_TIMEOUT);
        session.awaited = None;

        self.waiters.blocked -= usize::from(was_counted);
        self.waiters.with_timeout -= usize::from(had_timeout);
        was_waiting
    }

    /// Takes the next ready client, with what it has waited for. `None` if its wait was cancelled after it was woken.
    fn take_ready(&mut self) -> Option<(ConnId, Awaited)> {
        let id = self.waiters.ready.pop_front()?;
        let awaited = self.session(id)?.awaited?;
        // The primary can begin another wait after a cancelled one.
        (!self.awaits(id, awaited)).then_some((id, awaited))
    }

    /// Whether a client is parked for `awaited`, and was not woken yet.
    #[must_use]
    pub(crate) fn awaits(&self, id: ConnId, awaited: Awaited) -> bool {
        let parked = &self.waiters.parked;
        self.get(id)
            .is_some_and(|conn| parked.contains_key(&(awaited, conn.ticket)))
    }

    /// The clients that are parked for `awaited`, in the order of arrival.
    pub(crate) fn awaiting(&self, awaited: Awaited) -> impl Iterator<Item = ConnId> {
        let queue = self.waiters.parked.range((awaited, 0)..(awaited, u64::MAX));
        queue.map(|(_, id)| *id)
    }

    /// The client that has waited longest for `awaited`.
    #[inline]
    pub(crate) fn first_awaiting(&self, awaited: Awaited) -> Option<ConnId> {
        // Each iteration asks several times, and usually nobody is parked.
        if self.waiters.parked.is_empty() {
            return None;
        }
        self.awaiting(awaited).next()
    }

    /// Whether any client is parked for `awaited`.
    #[inline]
    pub(crate) fn any_awaits(&self, awaited: Awaited) -> bool {
        self.first_awaiting(awaited).is_some()
    }

    /// Whether a woken client has not run yet.
    #[inline]
    pub(crate) fn has_ready(&self) -> bool {
        !self.waiters.ready.is_empty()
    }

    /// Whether any client is parked, or was woken and has not run yet.
    #[inline]
    pub(crate) fn has_parked_or_ready(&self) -> bool {
        !self.waiters.parked.is_empty() || self.has_ready()
    }

    /// Whether a client waits only for its next turn.
    #[cfg(test)]
    pub(crate) fn needs_turn(&self, id: ConnId) -> bool {
        self.session(id)
            .is_some_and(|session| session.awaited == Some(Awaited::Turn))
    }

    /// When [`run_ready_clients`] has work next.
    #[inline]
    pub(crate) fn next_turn_due(&self) -> Micros {
        if self.has_ready() {
            crate::AT_ONCE
        } else {
            self.next_output_timeout()
        }
    }

    /// The number of clients that show as blocked.
    pub(crate) const fn blocked(&self) -> usize {
        self.waiters.blocked
    }

    /// The number of blocked clients that have a timeout.
    pub(super) const fn blocked_with_timeout(&self) -> usize {
        self.waiters.with_timeout
    }

    /// Stops reading from a client whose requests pile up while it waits, and goes on when they have run.
    pub(super) fn pace_input(&mut self, id: ConnId, config: &Config, out: &mut Outbox) {
        let Some(Conn { session, input, .. }) = self.get_mut(id) else {
            return;
        };
        if session.has(SessionFlags::GONE) {
            return;
        }

        let most = session
            .awaited
            .map_or(usize::MAX, |awaited| awaited.input_bytes_max(config));
        let reading = match session.has(SessionFlags::INPUT_STOPPED) {
            false if input.len() > most => Reading::Off,
            true if input.len() <= most / 2 => Reading::On,
            _ => return,
        };
        session.put_flags(SessionFlags::INPUT_STOPPED, reading == Reading::Off);
        out.actions.push(Action::Pause(id, reading));

        // The client may read nothing until it can send again.
        if reading == Reading::Off {
            self.wake(id, Awaited::Output);
        }
    }

    /// Asserts that the counters and the queues agree with the connections.
    pub(super) fn check_waits(&self) {
        let waiters = &self.waiters;
        let blocked = self.all().filter(|conn| conn.session.shows_as_blocked());
        assert_eq!(
            [waiters.blocked, waiters.with_timeout],
            [
                blocked.count(),
                self.count_flagged(SessionFlags::HAS_TIMEOUT)
            ],
            "the numbers of blocked clients"
        );

        for conn in self.all() {
            let awaited = conn.session.awaited;
            let is_postponed = conn.session.has(SessionFlags::POSTPONED);
            assert_eq!(is_postponed, awaited.is_some(), "{conn:?}");

            let is_listed =
                |awaited| self.awaits(conn.id, awaited) || waiters.ready.contains(&conn.id);
            assert!(
                awaited.is_none_or(is_listed),
                "nothing will resume {conn:?}"
            );
        }
        for (&(awaited, _), &id) in &waiters.parked {
            let found = self.session(id).and_then(|session| session.awaited);
            assert_eq!(found, Some(awaited), "{id:?} is in the wrong queue");
        }

        // The primary's change can also wait in its stream.
        let may_go_on = |id| self.has_flag(id, SessionFlags::POSTPONED) || id == PRIMARY;
        assert!(
            self.continuations
                .clients()
                .all(|id| may_go_on(id) || self.is_closing(id)),
            "the progress of a request that has ended is kept"
        );
    }
}
