//! The I/O thread pool: the running threads, and which of them serves each connection. This code does not depend on the
//! poller.

use super::batches::IoRequest;
use super::exchange::Sleeper;
use super::io_thread::{Delivery, IoThread, MailboxCheck, Placement, served};
use super::worker::{self, FAILED, Queues, Setup};
use crate::poller::sockets::{Conn, Pending, Phase, Sockets, conn_of};
use crate::poller::tls::{Session, TlsState};
use crate::sys::eventfd::Waker;
use dovetail_base::ConnId;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{CallCounts, Event, SystemError};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

/// The I/O threads, and everything that the event loop knows of their connections.
#[derive(Debug, Default)]
pub(super) struct IoThreadPool {
    /// Empty while the event loop serves all connections alone.
    pub(super) io_threads: Vec<IoThread>,
    /// For each connection slot: the thread that serves the connection, and the state of the connection.
    pub(super) placements: Vec<Placement>,
    /// Events that are delivered before all others.
    pub(super) pending: VecDeque<Event<'static>>,
    /// The index of the I/O thread whose reports are being delivered.
    pub(super) at: usize,
}

impl IoThreadPool {
    /// Starts `count` threads without connections. If `tls` is given, they encrypt with its certificates.
    pub(super) fn start(
        count: usize,
        setup: Setup,
        tls: Option<&TlsState>,
        event_loop: &Arc<(Sleeper, Arc<Waker>)>,
    ) -> Result<Self, SystemError> {
        let mut pool = Self::default();
        for number in 1..=count {
            let tls = tls.map(|tls| Box::new(tls.for_thread()));
            let queues = Queues::new(event_loop);
            let (thread, waker) = worker::start(number, setup, tls, Arc::clone(&queues))?;
            pool.io_threads.push(IoThread::new(thread, waker, queues));
        }
        Ok(pool)
    }

    /// How many connections the threads serve.
    pub(super) fn connections(&self) -> usize {
        self.io_threads
            .iter()
            .map(|io_thread| io_thread.connections)
            .sum()
    }

    /// Adds the system calls of the threads to `past`.
    pub(super) fn calls_after(&self, past: CallCounts) -> CallCounts {
        let io_threads = self.io_threads.iter();
        io_threads.fold(past, |sum, io_thread| io_thread.calls.after(sum))
    }

    /// Adds the counters of the threads' pollers to `counters`.
    pub(super) fn report_counters(&self, counters: &mut Counters) {
        for io_thread in &self.io_threads {
            counters.add_all(&io_thread.counters);
        }
    }

    /// Hands the connection to the I/O thread that has the fewest connections.
    pub(super) fn give_away(&mut self, conn: Conn, session: Option<Box<Session>>) {
        let io_threads = self.io_threads.iter_mut().enumerate();
        let (io_thread, fewest) = io_threads
            .min_by_key(|(_, io_thread)| io_thread.connections)
            .expect("there are threads");

        if self.placements.len() <= conn.id.index() {
            self.placements
                .resize_with(conn.id.index() + 1, Placement::default);
        }
        // A connection is unknown to the engine until its TLS handshake is complete.
        let (is_unknown, has_input_ended, not_encrypted) = match &session {
            Some(session) => (
                !session.is_known(),
                session.has_input_ended(),
                session.unsent(),
            ),
            None => (false, conn.phase != Phase::Open, 0),
        };
        self.placements[conn.id.index()] = Placement {
            served: Some(conn.id.generation),
            is_unknown,
            io_thread,
            has_input_ended,
            unsent: conn.output.unsent + not_encrypted,
            ..Placement::default()
        };

        fewest.connections += 1;
        fewest.request(IoRequest::Serve(Box::new(conn), session));
    }

    /// Whether the event loop, which serves `own` connections, may keep one more. With a single I/O thread it keeps
    /// a third of all connections, because that thread alone would be a bottleneck. With several I/O threads it
    /// keeps none.
    pub(super) fn may_keep(&self, own: usize) -> bool {
        matches!(self.io_threads.as_slice(), [only] if 2 * own <= only.connections)
    }

    /// Disconnects a client that has not finished its TLS handshake, to make room for new clients.
    pub(super) fn make_room(&mut self) {
        if let Some(busiest) = self
            .io_threads
            .iter_mut()
            .max_by_key(|io_thread| io_thread.connections)
        {
            busiest.request(IoRequest::MakeRoom);
        }
    }

    /// Hands the connections of `sockets` to the threads, and takes over their undelivered events. `encrypts` says
    /// whether the pollers have the TLS layer.
    pub(super) fn take_over(&mut self, sockets: &mut Sockets, encrypts: bool) {
        self.give_all_away(sockets, encrypts);
        for pending in std::mem::take(&mut sockets.pending) {
            let mut has_moved = |id| served(&mut self.placements, id).is_some();
            match pending {
                // The buffered input has moved with the connection, and the I/O thread delivers it.
                Pending::Resume(id) if has_moved(id) => {}
                Pending::Event(event) if conn_of(&event).is_some_and(has_moved) => {
                    self.pending.push_back(event);
                }
                _ => sockets.pending.push_back(pending),
            }
        }
        sockets.give_clients_away(true);
    }

    /// Hands the established connections to the threads. With TLS, a connection stays if it has events that the TLS
    /// layer of this thread must process first.
    fn give_all_away(&mut self, sockets: &mut Sockets, encrypts: bool) {
        let mut tls = if encrypts { sockets.tls.as_mut() } else { None };
        let mut with_events: HashSet<ConnId> = HashSet::new();
        if let Some(tls) = &tls {
            let of_sockets = sockets.pending.iter().filter_map(Pending::event_conn);
            with_events.extend(of_sockets.chain(tls.with_events()));
        }

        let mut kept = 0;
        for id in sockets.table.ids() {
            let phase = sockets.table.get(id).map(|conn| conn.phase);
            if matches!(phase, None | Some(Phase::Connecting | Phase::Ended)) {
                continue;
            }
            // With a single I/O thread, the event loop keeps a share of the connections.
            if self.may_keep(kept + 1) {
                kept += 1;
                continue;
            }
            if with_events.contains(&id) || tls.as_ref().is_some_and(|tls| !tls.may_move(id)) {
                continue;
            }

            let session = tls.as_mut().and_then(|tls| tls.take(id));
            if let Some(conn) = sockets.table.lend(id) {
                self.give_away(conn, session);
            }
        }
    }

    /// Collects the next batch of completions from each I/O thread. Returns whether there are events to deliver.
    pub(super) fn take_completions(&mut self, check: MailboxCheck) -> Result<bool, SystemError> {
        self.at = 0;
        let mut has_some = !self.pending.is_empty();
        for io_thread in &mut self.io_threads {
            has_some |= io_thread.take_completions(check);
            if io_thread.completions.is_last {
                return Err(io_thread.wait_for_end().err().unwrap_or(FAILED));
            }
        }
        Ok(has_some)
    }

    /// The next pending event, or else the next completion of a thread.
    #[inline]
    pub(super) fn next_completion(&mut self) -> Option<Delivery> {
        if let Some(event) = self.pending.pop_front() {
            return Some(Delivery::Event(event));
        }
        loop {
            match self
                .io_threads
                .get_mut(self.at)?
                .next_completion(&mut self.placements)
            {
                None => self.at += 1,
                delivery => return delivery,
            }
        }
    }
}
