//! Clients whose next requests may not run yet, and what each of them waits for.
//!
//! A *postponed* request has no reply yet. It waits for one [`Awaited`] thing, and then runs again from its start. A
//! *blocked* client has a command such as BLPOP that has run, and that gets its reply later. A client in the middle of a
//! streamed reply waits in the same way as a postponed one, but its request has ended (`streamed_reply`).

use super::connection::Conn;
use super::flags::SessionFlags;
use super::table::Clients;
use dovetail_base::{ConnId, Micros};
use std::collections::VecDeque;

/// The event that a postponed request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The end of a pause: CLIENT PAUSE, a pause of writes or of hash slots, flow control, or the script debugger.
    EndOfPause,
    /// Its turn to begin a long computation.
    Turn,
    /// The result of its own long computation, which is running.
    Result,
    /// The end of another client's long computation, because the request would change one of its strings.
    Strings,
    /// The store for cold values: it must read values for the request, or write others to make room.
    Store,
    /// The answers of other nodes of the cluster.
    Nodes,
    /// The time for the next slice of its own long work.
    Slice,
    /// The changes that this replica has received, because the request may make it leave its primary.
    Changes,
    /// The sending of its earlier output, in the middle of a streamed reply.
    Output,
    /// The end of a delay that TEST.FAULT has injected.
    EndOfDelay,
}

/// The queues of postponed requests. The store and the fanouts to other nodes list their waiting clients themselves.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    /// The clients that wait for [`Awaited::EndOfPause`], in the order of arrival. When any pause ends, all their
    /// requests run again, and those that another pause still holds back are postponed again.
    paused: Vec<ConnId>,
    is_woken: bool,
    /// Why flow control holds back writes: a bit for each `Throttle`.
    pub(super) throttles: u8,
    /// The clients that wait for [`Awaited::Turn`], the next one first. The end of a computation wakes only that one.
    pub(super) turns: VecDeque<ConnId>,
    /// The clients that wait for [`Awaited::Strings`], in the order of arrival.
    pub(super) string_writers: Vec<ConnId>,
    /// The clients that wait for [`Awaited::Slice`], the next one first.
    slices: VecDeque<ConnId>,
    /// The clients that wait for [`Awaited::Changes`].
    after_changes: Vec<ConnId>,
    /// How many times a postponed or blocked request has run again.
    #[cfg(test)]
    pub(crate) reruns: std::cell::Cell<usize>,
}

impl Postponed {
    /// Makes the paused requests run again at the end of this iteration. Call it when a pause has ended.
    pub(crate) const fn wake(&mut self) {
        self.is_woken = true;
    }

    /// Whether [`Self::wake`] was called, so that the paused requests must run again.
    #[must_use]
    pub(crate) const fn is_woken(&self) -> bool {
        self.is_woken
    }

    /// Removes and returns all paused clients, so that the caller can run their requests again.
    pub(super) fn take_paused(&mut self) -> Vec<ConnId> {
        self.is_woken = false;
        std::mem::take(&mut self.paused)
    }

    /// Whether a request waits for its next slice.
    #[must_use]
    pub(crate) fn wants_slice(&self) -> bool {
        !self.slices.is_empty()
    }

    /// Removes and returns the client whose request gets the next slice.
    pub(super) fn take_next_slice(&mut self) -> Option<ConnId> {
        self.slices.pop_front()
    }

    /// Whether a request waits for the changes of the primary.
    #[must_use]
    pub(crate) const fn awaits_changes(&self) -> bool {
        !self.after_changes.is_empty()
    }

    /// Removes and returns the clients that wait for the changes of the primary.
    pub(super) fn take_after_changes(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.after_changes)
    }
}

impl Clients {
    /// Stops the requests of a client, because its present request must wait for `awaited`.
    pub(crate) fn postpone(&mut self, id: ConnId, awaited: Awaited) {
        self.begin_wait(id, SessionFlags::POSTPONED, Some(awaited));
        match awaited {
            Awaited::EndOfPause => self.postponed.paused.push(id),
            Awaited::Slice => self.postponed.slices.push_back(id),
            Awaited::Changes => self.postponed.after_changes.push(id),
            Awaited::Turn => self.postponed.turns.push_back(id),
            Awaited::Strings => self.postponed.string_writers.push(id),
            Awaited::Store
            | Awaited::Nodes
            | Awaited::Result
            | Awaited::Output
            | Awaited::EndOfDelay => {}
        }
    }

    /// Stops the requests of a client until its present command has a reply.
    pub(crate) fn block(&mut self, id: ConnId) {
        self.begin_wait(id, SessionFlags::BLOCKED, None);
    }

    /// Like [`Self::block`], for a command that has a timeout.
    pub(crate) fn block_with_timeout(&mut self, id: ConnId) {
        self.begin_wait(id, SessionFlags::BLOCKED | SessionFlags::HAS_TIMEOUT, None);
    }

    fn begin_wait(&mut self, id: ConnId, flags: SessionFlags, awaited: Option<Awaited>) {
        let Some(conn) = self.get_mut(id) else {
            return;
        };
        debug_assert!(
            !conn.session.flags.intersects(SessionFlags::WAITING),
            "a client that waits already would be counted as blocked twice"
        );
        conn.session.flags.insert(flags);
        conn.session.awaited = awaited;
        self.blocked += 1;
        self.with_timeout += usize::from(flags.intersects(SessionFlags::HAS_TIMEOUT));
        self.awaiting_store += usize::from(awaited == Some(Awaited::Store));
    }

    /// Whether the client has a postponed request that waits for `awaited`.
    #[must_use]
    pub(crate) fn awaits(&self, id: ConnId, awaited: Awaited) -> bool {
        self.get(id)
            .is_some_and(|conn| conn.session.awaited == Some(awaited))
    }

    /// Lets a request that waits for [`Awaited::Nodes`] go on in the next slice. Returns false if there is none.
    pub(crate) fn end_wait_for_nodes(&mut self, id: ConnId) -> bool {
        let is_waiting = self.awaits(id, Awaited::Nodes);
        if is_waiting {
            self.end_wait(id);
            self.postpone(id, Awaited::Slice);
        }
        is_waiting
    }

    /// Removes the flags of a waiting client, and takes it out of the counters. Returns whether it was waiting.
    pub(crate) fn end_wait(&mut self, id: ConnId) -> bool {
        let Some(Conn { session, .. }) = self.get_mut(id) else {
            return false;
        };
        let was_waiting = session.take_flags(SessionFlags::WAITING);
        let had_timeout = session.take_flags(SessionFlags::HAS_TIMEOUT);
        let awaited = session.awaited.take();
        self.blocked -= usize::from(was_waiting);
        self.with_timeout -= usize::from(had_timeout);
        self.awaiting_store -= usize::from(awaited == Some(Awaited::Store));
        was_waiting
    }

    /// Ends the wait of a blocked or postponed client, whose requests then go on.
    pub(crate) fn unblock(&mut self, id: ConnId, now: Micros) {
        let Some(Conn { session, .. }) = self.get_mut(id) else {
            return;
        };
        // A blocked command has ended now, which uses up CLIENT REPLY SKIP. A postponed command has not run yet, so it
        // keeps the flag.
        if session.flags.intersects(SessionFlags::BLOCKED) {
            session.flags.remove(SessionFlags::REPLY_SKIP);
        }
        session.flags.remove(SessionFlags::UNBLOCKED);
        session.last_active = now;
        session.blocked_args_bytes = 0;
        let was_waiting = self.end_wait(id);
        debug_assert!(was_waiting, "{id:?} is unblocked, but was not waiting");
        self.update_memory(id);
        self.close_if_half_closed(id);
    }

    /// Ends the wait of a client that disconnects, and drops the progress of its request.
    pub(super) fn cancel_wait(&mut self, id: ConnId) {
        // Search only the client's own queue: most clients that disconnect are in none.
        let awaited = self.get(id).and_then(|conn| conn.session.awaited);
        let is_other = |other: &ConnId| *other != id;
        match awaited {
            Some(Awaited::EndOfPause) => self.postponed.paused.retain(is_other),
            Some(Awaited::Slice) => self.postponed.slices.retain(is_other),
            Some(Awaited::Changes) => self.postponed.after_changes.retain(is_other),
            Some(Awaited::Turn) => self.postponed.turns.retain(is_other),
            Some(Awaited::Strings) => self.postponed.string_writers.retain(is_other),
            Some(
                Awaited::Store
                | Awaited::Nodes
                | Awaited::Result
                | Awaited::Output
                | Awaited::EndOfDelay,
            )
            | None => {}
        }

        self.continuations.drop_ended(id, u64::MAX);
        self.end_wait(id);
    }

    /// The clients whose postponed request waits for `awaited`. Cost: a pass over all connections.
    pub(crate) fn awaiting(&self, awaited: Awaited) -> impl Iterator<Item = ConnId> {
        let waiting = self.all();
        let waiting = waiting.filter(move |conn| conn.session.awaited == Some(awaited));
        waiting.map(|conn| conn.id)
    }

    /// Asserts that the counters and the queues agree with the connections.
    pub(super) fn check_waits(&self) {
        let counted = [self.blocked, self.with_timeout, self.awaiting_store];
        let found = [
            self.count_flagged(SessionFlags::WAITING),
            self.count_flagged(SessionFlags::HAS_TIMEOUT),
            self.awaiting(Awaited::Store).count(),
        ];
        assert_eq!(counted, found, "the numbers of waiting clients");

        for conn in self.all() {
            let is_postponed = conn.session.flags.intersects(SessionFlags::POSTPONED);
            assert_eq!(is_postponed, conn.session.awaited.is_some(), "{conn:?}");
        }

        let Postponed { paused, slices, .. } = &self.postponed;
        let slices = Vec::from(slices.clone());
        let turns = Vec::from(self.postponed.turns.clone());
        for (awaited, queue) in [
            (Awaited::Turn, &turns),
            (Awaited::Strings, &self.postponed.string_writers),
            (Awaited::EndOfPause, paused),
            (Awaited::Slice, &slices),
            (Awaited::Changes, &self.postponed.after_changes),
        ] {
            assert!(
                queue.iter().all(|id| self.awaits(*id, awaited))
                    && queue.len() == self.awaiting(awaited).count(),
                "{queue:?} are not the clients that wait for {awaited:?}"
            );
        }

        let waits_or_ends = |id| self.has_flag(id, SessionFlags::POSTPONED) || self.is_closing(id);
        assert!(
            self.continuations.clients().all(waits_or_ends),
            "the progress of a request that has ended is kept"
        );
    }
}
