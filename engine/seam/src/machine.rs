//! The seam between the event loop and the program that it runs.
//!
//! A machine takes events and the time, and returns replies and requests. It does no I/O of its own, so the
//! simulation can repeat a run exactly.

use super::busy_poll::{BusyPoll, BusyPollCounts};
use super::counters::Counters;
use super::poller::{
    CallCounts, Close, Endpoint, Event, PeerName, Reading, Share, SocketOptions, SystemError,
    ThreadLoad,
};
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_resp::ReplyBuf;

/// Identifies an outgoing connection before it has a [`ConnId`]. The machine chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectTicket(pub u64);

/// Something that the machine asks its poller to do. Replies are sent separately.
#[derive(Debug)]
pub enum Action {
    /// See [`super::poller::Poller::fill`].
    Fill {
        /// The connection to read from.
        conn: ConnId,
        /// The buffer, with the bytes that have arrived already.
        buffer: Vec<u8>,
        /// The length of the full buffer, in bytes.
        wanted: usize,
    },
    /// See [`super::poller::Poller::connect`]. The loop answers at once with [`Machine::on_connect_started`].
    Connect {
        /// The machine's number for this attempt. `on_connect_started` gets it back.
        ticket: ConnectTicket,
        /// The address to connect to.
        peer: Endpoint,
        /// The name of the server for an encrypted connection; `None` connects without TLS.
        tls_host: Option<PeerName>,
    },
    /// See [`super::poller::Poller::pause`].
    Pause(ConnId, Reading),
    /// See [`super::poller::Poller::set_share`].
    SetShare(ConnId, Share),
    /// See [`super::poller::Poller::close`].
    Close(ConnId, Close),
    /// See [`super::poller::Poller::set_options`].
    Options(SocketOptions),
    /// See [`super::poller::Poller::unlisten`].
    Unlisten(ListenerId),
}

/// The requests of the machine to the event loop, and the counters that the loop gives to the machine.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The actions for the poller. The loop carries them out in order, before it takes the next event.
    pub actions: Vec<Action>,
    /// The name of the poller to continue with after this iteration.
    pub switch_to: Option<&'static str>,
    /// Set when the host has new listeners for the poller to take after this iteration. The loop then also checks whether
    /// it must restart the poller for TLS or I/O threads.
    pub listeners_changed: bool,
    /// Set by the loop if the last [`Action::Options`] asked for I/O threads. It then restarts a poller that has
    /// none.
    pub wants_threads: bool,
    /// The state of busy polling, which the loop sets up from the last [`Action::Options`].
    pub busy_poll: BusyPoll,
    /// The counters of the loop at the last wait.
    pub counters: LoopCounters,
    /// The load of each I/O thread. Empty with `io-threads 1`.
    pub thread_loads: Vec<ThreadLoad>,
    /// The poller's own counters. The loop replaces them after each wait, so the machine may take them.
    pub poller_counters: Counters,
}

/// The counters of the event loop. They are not reset when the poller changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopCounters {
    /// How many times the loop has waited.
    pub waits: u64,
    /// How many events the loop has received from its pollers.
    pub events: u64,
    /// System calls of all pollers so far.
    pub calls: CallCounts,
    /// The benefit and the cost of busy polling so far.
    pub busy_poll: BusyPollCounts,
}

/// The deterministic program that an event loop runs: the engine, Sentinel, or the null responder of the benchmarks.
///
/// An echo server:
///
/// ```
/// use dovetail_base::{ConnId, Micros, Now};
/// use dovetail_resp::ReplyBuf;
/// use dovetail_seam::machine::{Machine, Outbox};
/// use dovetail_seam::poller::Event;
/// use std::collections::BTreeMap;
///
/// #[derive(Default)]
/// struct Echo(BTreeMap<ConnId, ReplyBuf>);
///
/// impl Machine for Echo {
///     fn start(&mut self, _: Now, _poller: &'static str, _: &mut Outbox) {}
///     fn on_event(&mut self, _: Now, event: Event<'_>, _: &mut Outbox) {
///         if let Event::Received { conn, bytes } = event {
///             self.0.entry(conn).or_default().tail().extend_from_slice(bytes);
///         }
///     }
///     fn end_iteration(&mut self, _: Now, _: &mut Outbox) {}
///     fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
///         while let Some((conn, mut reply)) = self.0.pop_first() {
///             send(conn, &mut reply);
///         }
///     }
///     fn wait_timeout(&mut self, _: Now) -> Option<Micros> {
///         None
///     }
///     fn is_finished(&self) -> bool {
///         false
///     }
/// }
///
/// // A test needs no sockets: it plays the event loop itself.
/// let mut echo = Echo::default();
/// let event = Event::Received { conn: ConnId::from_bits(1), bytes: &mut b"hello".to_vec() };
/// echo.on_event(Now::default(), event, &mut Outbox::default());
/// let mut sent = Vec::new();
/// echo.drain_replies(&mut |_, reply| {
///     sent = reply.to_vec();
///     0
/// });
/// assert_eq!(sent, b"hello");
/// ```
pub trait Machine {
    /// Called before the first wait and after every switch of the poller, with the name of the poller.
    fn start(&mut self, now: Now, poller: &'static str, out: &mut Outbox);
    /// Called after each wait, before its events. The counters in `out` then include all I/O of the earlier iterations.
    fn begin_iteration(&mut self, _out: &mut Outbox) {}
    /// Handles one event. The machine keeps the replies until [`Self::drain_replies`].
    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox);
    /// Hints that an event of this connection follows soon: the machine may load its state into the CPU cache.
    fn expect(&self, _conn: ConnId) {}
    /// Reports the result of an [`Action::Connect`], before the next event: the id of the new connection, or why the
    /// attempt could not start. [`Event::Connected`] says later whether the attempt succeeded.
    fn on_connect_started(&mut self, _ticket: ConnectTicket, _result: Result<ConnId, SystemError>) {
    }
    /// Called after the last event of each wait.
    fn end_iteration(&mut self, now: Now, out: &mut Outbox);
    /// Gives every finished reply to `send`, which takes the whole buffer and returns how many bytes of
    /// this connection are still unsent.
    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize);
    /// How long the next wait may last; `None` sets no limit. Call it again after every event, which can change it.
    fn wait_timeout(&mut self, now: Now) -> Option<Micros>;
    /// Whether the program has ended. The loop returns after it has sent the replies of this iteration.
    fn is_finished(&self) -> bool;
    /// Asserts what must be true between two iterations. Tests call it after each iteration. The event loop does
    /// not: the checks walk over the whole state. The engine compiles its checks only with debug assertions.
    fn check(&self) {}
    /// The part of [`Self::check`] whose cost does not grow with the stored data. Simulations of whole
    /// clusters call it after most iterations, because a damaged dataset stays damaged until a later full check.
    fn check_without_data(&self) {
        self.check();
    }
}
