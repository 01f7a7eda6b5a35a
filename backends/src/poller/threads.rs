//! I/O threads: a poller that wraps another poller, and lets several threads receive and send.
//!
//! Shape: one poller runs on the event loop's thread, as without this layer. Under load, I/O threads with their own
//! pollers take over its connections, and give them back when the load is gone. The event loop accepts new clients,
//! and keeps outgoing connections. Its table assigns all connection ids, so a connection keeps its id whichever
//! thread serves it.
//! Invariants: the events of a connection come from one thread at a time. Input received before a connection moves
//! is delivered before any later input.
//! Cost: while no I/O threads run, this layer only counts the received bytes.

mod balance;
mod batches;
mod exchange;
mod ids;
mod io_thread;
mod meter;
mod pool;
mod shutdown;
mod worker;

use super::ListenSocket;
use super::sockets::{Fill, Sockets, detach};
use super::tls::{Session, TlsState};
use crate::sys::eventfd::Waker;
use crate::sys::{clock, process};
use balance::{Balance, Load, Server};
use batches::IoRequest;
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_memory::prefetch;
use dovetail_resp::ReplyBuf;
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{
    CallCounts, Close, Event, Layers, OpenOptions, Poller, PollerStats, Reading, Share,
    SocketOptions, Switchable, SystemError, Target, ThreadLoad, Wake,
};
use exchange::Sleeper;
use io_thread::{DIRECT_BYTES, Delivery, IoThread, MailboxCheck, served};
use meter::{Meter, SpinTime};
use pool::IoThreadPool;
use std::sync::Arc;
use worker::{HANGS, Setup};

/// The locks and atomics that the threads communicate with. The model checker in `tests/model` replaces them.
mod sync {
    pub(super) use std::sync::atomic::{AtomicBool, Ordering};
    pub(super) use std::sync::{Mutex, MutexGuard};
}

/// The longest time that the event loop sleeps while I/O threads run. It then checks whether they are still needed.
const LONGEST_WAIT: Micros = Micros::from_millis(100);

/// How long the event loop skips polling its own sockets, if they were idle and the I/O threads bring it work.
const OWN_PAUSE: Micros = Micros(100);

/// A poller over real sockets, whose connections can move to another thread one by one. Input that arrives for a
/// paused connection is buffered, and [`Poller::fill`] uses that input first.
///
/// ```
/// use dovetail_backends::poller::{poll::Poll, threads::SystemPoller};
/// use dovetail_seam::poller::{Event, OpenOptions, Poller, Switchable, Wake};
///
/// let mut poller = Poll::open(OpenOptions::expecting(1))?;
/// // The waker belongs to the sockets, so it stays valid when they move to another poller.
/// let waker = poller.sockets().waker();
/// std::thread::spawn(move || waker.wake());
/// poller.wait(None)?;
/// assert!(matches!(poller.next(), Some(Event::Woken)));
/// # Ok::<(), dovetail_seam::poller::SystemError>(())
/// ```
pub trait SystemPoller: Switchable<ListenSocket = ListenSocket, Sockets = Sockets> {
    /// The sockets of this poller.
    fn sockets(&mut self) -> &mut Sockets;
    /// Starts serving a connection that the caller has just added to this poller's table.
    fn resume(&mut self, conn: ConnId);
    /// Whether the kernel has still not tried to send a reply that was passed to `send` before the last wait.
    fn is_sending(&self, _conn: ConnId) -> bool {
        false
    }
    /// The TLS state of all connections. `None` unless this poller is the TLS layer.
    fn encryption(&mut self) -> Option<&mut TlsState> {
        None
    }
}

/// A poller that can hand its connections to I/O threads, each with a poller of type `P`.
#[derive(Debug)]
pub struct Threads<P> {
    /// The poller of the event loop's own thread.
    own: P,
    /// When the event loop next polls its own sockets. It skips them for a while when I/O threads keep it busy.
    own_due: Micros,
    open_options: OpenOptions,
    options: SocketOptions,
    pool: IoThreadPool,
    /// The event loop's sleep flag and waker, with which the I/O threads wake it.
    event_loop: Arc<(Sleeper, Arc<Waker>)>,
    /// Holds input from the event loop's own poller while I/O threads run. The last event borrows these bytes.
    received: Vec<u8>,
    balance: Balance,
    /// The time that the event loop has spent inside the poller `own` while no I/O threads ran.
    waited: Micros,
    spin_time: SpinTime,
    /// The bytes that all connections have received since the start, including parts of incomplete large values.
    received_bytes: u64,
    /// The load of the event loop's own thread. `loads` has the loads of all threads.
    own_load: ThreadLoad,
    own_meter: Meter,
    loads: Vec<ThreadLoad>,
    /// The counts of system calls made by pollers that no longer exist.
    past_calls: CallCounts,
    /// The totals that those pollers have reported.
    past_counters: Counters,
}

/// The next event for the engine.
enum NextEvent {
    Event(Event<'static>),
    /// The connection has input: this many bytes, next in the I/O thread's batch.
    Bytes(ConnId, usize),
    /// The event loop's own poller has received the bytes in `received`.
    OwnBytes(ConnId),
    /// This iteration has no more events.
    End,
}

impl<P: SystemPoller> Threads<P> {
    /// How many connections the event loop serves itself.
    fn own_connections(&mut self) -> usize {
        let all = self.own.sockets().len();
        all.saturating_sub(self.pool.connections())
    }

    /// Assigns a client that `own` has just accepted to an I/O thread, or keeps it on the event loop. `session` is
    /// given if the TLS handshake of the client is still to come.
    fn place(&mut self, id: ConnId, session: Option<Box<Session>>) {
        let own_connections = self.own_connections();
        if self.pool.may_keep(own_connections) {
            if let (Some(session), Some(tls)) = (session, self.own.encryption()) {
                tls.put(id, session);
            }
            self.own.pause(id, Reading::On);
        } else if let Some(mut conn) = self.own.sockets().table.lend(id) {
            conn.reading = Reading::On;
            self.pool.give_away(conn, session);
        }
    }

    /// Assigns new TLS clients to threads before their handshakes begin.
    fn give_handshakes_away(&mut self) {
        while let Some((id, session)) = self.own.encryption().and_then(TlsState::next_for_others) {
            self.place(id, Some(session));
            if self.own.sockets().len() > self.options.connections_max {
                self.pool.make_room();
            }
        }
    }

    /// The maximum number of I/O threads, not counting the event loop's thread.
    fn io_threads_max(&self) -> usize {
        self.options.io_threads.max(2) as usize - 1
    }

    /// Starts the I/O threads and hands them the connections. Returns false, and changes nothing, if they cannot be
    /// started.
    fn try_start_threads(&mut self) -> Result<bool, SystemError> {
        let count = self.io_threads_max();
        let connections = self.own.sockets().len().max(self.open_options.expected);
        let setup = Setup {
            options: OpenOptions {
                expected: connections / count + 1,
                ..self.open_options
            },
            serve: worker::serve::<P>,
        };
        let tls = self.own.encryption();
        let pool = IoThreadPool::start(count, setup, tls.as_deref(), &self.event_loop);
        let (Ok(pool), Ok(own)) = (pool, P::open(self.open_options)) else {
            return Ok(false);
        };
        self.pool = pool;
        process::set_patient(true);
        let mut sockets = self.replace_own(own);
        self.pool.take_over(&mut sockets, P::LAYERS.tls);
        self.own.adopt(sockets)?;
        Ok(true)
    }

    /// Ends the I/O threads, and takes their connections back. Returns false if that is impossible now.
    fn try_end_threads(&mut self) -> Result<bool, SystemError> {
        let Ok(own) = P::open(self.open_options) else {
            return Ok(false);
        };
        process::set_patient(false);
        let threads = self.take_threads();
        let mut sockets = self.replace_own(own);
        threads.put_into(&mut sockets)?;
        self.own.adopt(sockets)?;
        Ok(true)
    }

    fn replace_own(&mut self, own: P) -> Sockets {
        let past = std::mem::replace(&mut self.own, own);
        self.past_calls = past.stats().calls.after(self.past_calls);
        past.report_counters(&mut self.past_counters);
        self.past_counters.keep_totals();
        past.release()
    }

    /// Removes the I/O threads and the state of their connections from `self`, so that the caller can end them.
    fn take_threads(&mut self) -> IoThreadPool {
        self.past_calls = self.pool.calls_after(self.past_calls);
        self.pool.report_counters(&mut self.past_counters);
        self.past_counters.keep_totals();
        std::mem::take(&mut self.pool)
    }

    /// Starts or ends the I/O threads if the measured load calls for it.
    fn rebalance(&mut self, now: Micros) -> Result<(), SystemError> {
        let load = Load {
            received: self.received_bytes,
            waited: self.waited,
            spun: self.spin_time.total(),
            busy: clock::thread_time(),
        };
        self.balance.measure(now, load);
        if self.own_meter.is_due(now) {
            self.measure_threads(now, load.busy);
        }

        if self.pool.io_threads.iter_mut().any(IoThread::hangs) {
            return Err(HANGS);
        }

        let wants_threads =
            self.options.io_threads_always || self.balance.server() == Server::Threads;
        let count = self.pool.io_threads.len();
        let must_end = count > 0 && (!wants_threads || count != self.io_threads_max());
        let end_failed = must_end && !self.try_end_threads()?;
        let start_failed =
            wants_threads && self.pool.io_threads.is_empty() && !self.try_start_threads()?;
        if start_failed || end_failed {
            // Starting or ending the I/O threads has failed, for lack of threads or descriptors: try again later.
            self.balance.postpone(now);
        }
        Ok(())
    }

    /// Measures the load of each thread, for INFO.
    fn measure_threads(&mut self, now: Micros, busy: Micros) {
        self.own_load.connections = self.own_connections();
        self.own_load.busy_percent = self.own_meter.read(now, busy);
        self.loads.clear();
        self.loads.push(self.own_load);
        let io_threads = self.pool.io_threads.iter_mut();
        self.loads
            .extend(io_threads.map(|io_thread| io_thread.load(now)));
    }

    /// Takes the next result: first from the I/O threads, and then from the event loop's own poller.
    fn step(&mut self) -> NextEvent {
        while let Some(delivery) = self.pool.next_completion() {
            match delivery {
                Delivery::Bytes(conn, len) => return NextEvent::Bytes(conn, len),
                Delivery::Event(event) => {
                    return NextEvent::Event(self.own.sockets().deliver(event));
                }
                Delivery::UnknownEnd(conn) => drop(self.own.sockets().table.remove(conn)),
            }
        }

        let Some(event) = self.own.next() else {
            self.give_handshakes_away();
            return NextEvent::End;
        };
        // The event loop's own sockets are active, so poll them in the next wait too.
        self.own_due = Micros(0);
        // `detach` ends the event's borrow of the poller. `Received` borrows its bytes, so it
        // comes back as `Err`, and the bytes are copied.
        let event = match detach(event) {
            Ok(event) => event,
            Err((conn, bytes)) => {
                self.received.clear();
                self.received.extend_from_slice(bytes);
                return NextEvent::OwnBytes(conn);
            }
        };

        match event {
            Event::Accepted { conn: id, .. } => {
                // If the event loop reads from the client already, it has done the TLS handshake, and keeps the client.
                let conn = self.own.sockets().table.get(id);
                if conn.is_some_and(|conn| conn.reading == Reading::Off) {
                    // Assign it to an I/O thread or keep it. `None`: no TLS handshake is due.
                    self.place(id, None);
                }
            }
            // Descriptors may have run out: drop a client that is still in its TLS handshake.
            Event::AcceptFailed { .. } => self.pool.make_room(),
            _ => {}
        }
        NextEvent::Event(event)
    }
}

impl<P: SystemPoller> Switchable for Threads<P> {
    const NAME: &'static str = P::NAME;
    const LAYERS: Layers = Layers {
        threads: true,
        ..P::LAYERS
    };
    type Sockets = Sockets;

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        let mut own = P::open(options)?;
        let waker = own.sockets().waker();
        Ok(Self {
            own,
            own_due: Micros(0),
            open_options: options,
            options: SocketOptions::default(),
            pool: IoThreadPool::default(),
            event_loop: Arc::new((Sleeper::default(), waker)),
            received: Vec::new(),
            balance: Balance::default(),
            waited: Micros(0),
            spin_time: SpinTime::default(),
            received_bytes: 0,
            own_load: ThreadLoad::default(),
            own_meter: Meter::default(),
            loads: Vec::new(),
            past_calls: CallCounts::default(),
            past_counters: Counters::default(),
        })
    }

    fn adopt(&mut self, sockets: Sockets) -> Result<(), SystemError> {
        self.options = sockets.options;
        self.event_loop = Arc::new((Sleeper::default(), sockets.waker()));
        self.own.adopt(sockets)
    }

    fn release(mut self) -> Sockets {
        process::set_patient(false);
        let returned = self.take_threads();
        let mut sockets = self.own.release();
        sockets.failure = returned.put_into(&mut sockets).err();
        sockets
    }
}

impl<P: SystemPoller> Poller for Threads<P> {
    type ListenSocket = ListenSocket;

    fn listen(&mut self, listener: ListenerId, socket: ListenSocket) -> Result<(), SystemError> {
        self.own.listen(listener, socket)
    }

    fn unlisten(&mut self, listener: ListenerId) {
        self.own.unlisten(listener);
    }

    fn set_options(&mut self, options: SocketOptions) {
        self.options = options;
        self.own.set_options(options);
    }

    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError> {
        self.own.connect(target)
    }

    fn wait(&mut self, timeout: Option<Micros>) -> Result<(), SystemError> {
        let now = clock::monotonic();
        if self.options.busy_poll > Micros(0) {
            self.spin_time.begin_wait(now, timeout, self.received_bytes);
        }
        if self.balance.is_due(now) {
            self.rebalance(now)?;
        }

        if self.pool.io_threads.is_empty() {
            self.own.wait(timeout)?;
            self.waited = self.waited.plus(clock::monotonic().minus(now));
            return Ok(());
        }

        for io_thread in &mut self.pool.io_threads {
            io_thread.hand_over();
        }
        if !self.pool.take_completions(MailboxCheck::Quick)? {
            // Announce the sleep before the last check, so that a thread that delivers later wakes the loop.
            self.event_loop.0.begin_sleep();
            let has_completions = self.pool.take_completions(MailboxCheck::Locked)?;
            if !has_completions {
                let timeout = Some(timeout.unwrap_or(LONGEST_WAIT).min(LONGEST_WAIT));
                self.own.wait(timeout)?;
            }
            self.event_loop.0.end_sleep();
            if !has_completions {
                self.pool.take_completions(MailboxCheck::Quick)?;
                return Ok(());
            }
        }

        // The threads have work for the loop. Poll its own sockets only now and then, to save system calls.
        if now < self.own_due {
            return Ok(());
        }
        self.own_due = now.plus(OWN_PAUSE);
        self.own.wait(Some(Micros(0)))
    }

    fn next(&mut self) -> Option<Event<'_>> {
        if self.pool.io_threads.is_empty() {
            let event = self.own.next();
            if let Some(Event::Received { bytes, .. }) = &event {
                self.received_bytes += bytes.len() as u64;
                self.own_load.reads += 1;
            }
            return event;
        }

        match self.step() {
            NextEvent::Event(event) => Some(event),
            NextEvent::Bytes(conn, len) => {
                self.past_calls.threaded_events += 1;
                self.received_bytes += len as u64;
                let bytes = self.pool.io_threads[self.pool.at].take_bytes(len);
                Some(Event::Received { conn, bytes })
            }
            NextEvent::OwnBytes(conn) => {
                self.own_load.reads += 1;
                self.received_bytes += self.received.len() as u64;
                let bytes = &mut self.received;
                Some(Event::Received { conn, bytes })
            }
            NextEvent::End => None,
        }
    }

    #[inline]
    fn coming(&mut self) -> Option<ConnId> {
        let conn = self.pool.io_threads.get_mut(self.pool.at)?.coming()?;
        if let Some(place) = self.pool.placements.get(conn.index()) {
            prefetch(place);
        }
        Some(conn)
    }

    fn send(&mut self, id: ConnId, reply: &mut ReplyBuf) {
        let Some(place) = served(&mut self.pool.placements, id) else {
            self.own_load.writes += u64::from(!reply.is_empty());
            self.own_due = Micros(0);
            return self.own.send(id, reply);
        };
        if reply.is_empty() {
            return;
        }
        self.past_calls.threaded_replies += 1;
        place.given += reply.len() as u64;
        if place.unsent > 0 {
            place.unsent += reply.len();
        }
        let io_thread = &mut self.pool.io_threads[place.io_thread];
        io_thread.writes += 1;
        io_thread.requests.send(id, reply);
    }

    fn unsent(&self, id: ConnId) -> usize {
        match self.pool.placements.get(id.index()) {
            Some(place) if place.served == Some(id.generation) => place.unsent,
            _ => self.own.unsent(id),
        }
    }

    /// Receives the rest of a large value into `buffer`, and reports `Filled` once it is complete.
    fn fill(&mut self, id: ConnId, buffer: Vec<u8>, wanted: usize) {
        // Count the bytes of the large value now: no `Received` event will report them.
        self.received_bytes += wanted.saturating_sub(buffer.len()) as u64;
        let Some(place) = served(&mut self.pool.placements, id) else {
            self.own.fill(id, buffer, wanted);
            return;
        };

        if place.has_input_ended {
            return;
        }

        assert!(place.fill.is_none(), "one value at a time is filled");
        let fill = Fill::new(buffer, wanted);
        if fill.missing() > 0 {
            if fill.missing() >= DIRECT_BYTES {
                // Ask the thread to pause, so that it can get the buffer and receive into it.
                self.pool.io_threads[place.io_thread].request(IoRequest::Hold(id));
            }
            place.fill = Some(Box::new(fill));
        } else {
            let conn = id;
            let buffer = fill.buffer;
            self.pool.pending.push_back(Event::Filled { conn, buffer });
        }
    }

    fn pause(&mut self, id: ConnId, reading: Reading) {
        match served(&mut self.pool.placements, id) {
            Some(place) => {
                self.pool.io_threads[place.io_thread].request(IoRequest::Pause(id, reading))
            }
            None => self.own.pause(id, reading),
        }
    }

    fn set_share(&mut self, id: ConnId, share: Share) {
        match served(&mut self.pool.placements, id) {
            Some(place) => {
                self.pool.io_threads[place.io_thread].request(IoRequest::SetShare(id, share))
            }
            None => self.own.set_share(id, share),
        }
    }

    fn close(&mut self, id: ConnId, how: Close) {
        match served(&mut self.pool.placements, id) {
            Some(place) => {
                place.has_input_ended = true;
                place.fill = None;
                self.pool.io_threads[place.io_thread].request(IoRequest::Close(id, how));
            }
            None => self.own.close(id, how),
        }
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.own.waker()
    }

    fn stats(&self) -> PollerStats<'_> {
        let own = self.own.stats().calls.after(self.past_calls);
        let mut calls = self.pool.calls_after(own);
        calls.io_threads = u32::try_from(self.pool.io_threads.len()).unwrap_or(u32::MAX);
        PollerStats {
            calls,
            threads: &self.loads,
        }
    }

    fn report_counters(&self, counters: &mut Counters) {
        self.own.report_counters(counters);
        self.pool.report_counters(counters);
        counters.add_all(&self.past_counters);
    }
}
