//! A simulated network in memory: machines with addresses, and connections of two bounded pipes.
//!
//! Shape: a [`SimNetwork`] is the network as one of its machines sees it. A new network has one machine and
//! no delays, so everything arrives at once. Simulated clusters add machines, delays and faults, and advance
//! the clock.

mod state;
#[cfg(test)]
mod tests;

use dovetail_base::Micros;
use dovetail_seam::poller::Endpoint;
pub(super) use state::{NetworkState, Side, Transfer};
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::rc::Rc;

/// How the network splits and delays the transfer of bytes.
#[derive(Clone, Copy, Debug)]
pub struct NetworkQuality {
    /// Of 256 possible events, this many happen in a later iteration.
    pub late: u64,
    /// Of 256 reads and writes, this many move all available bytes.
    pub whole: u64,
    /// The largest read or write. The actual size is random.
    pub chunk_bytes: usize,
    /// The capacity of a pipe.
    pub pipe_bytes: usize,
}

impl Default for NetworkQuality {
    fn default() -> Self {
        Self {
            late: 64,
            whole: 0,
            chunk_bytes: 64 * 1024,
            pipe_bytes: 256 * 1024,
        }
    }
}

/// What happens to packets from one machine to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// They arrive.
    Flows,
    /// They wait until the traffic flows again. Neither side is notified.
    Held,
    /// New connections are refused.
    Refused,
}

/// The simulated network as one of its machines sees it. Clones share the same network.
#[derive(Clone, Debug)]
pub struct SimNetwork {
    pub(super) state: Rc<RefCell<NetworkState>>,
    pub(super) machine: usize,
}

/// A simulated listen socket, for the simulated poller.
#[derive(Debug)]
pub struct SimListenSocket {
    pub(super) listener: usize,
}

impl SimNetwork {
    /// A network with one machine. All random choices follow from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut state = NetworkState::new(seed);
        let machine = state.add_machine(IpAddr::V4(Ipv4Addr::LOCALHOST));
        Self {
            state: Rc::new(RefCell::new(state)),
            machine,
        }
    }

    /// Adds a machine; returns the network as that machine sees it.
    #[must_use]
    pub fn machine(&self, ip: IpAddr) -> Self {
        Self {
            state: Rc::clone(&self.state),
            machine: self.state.borrow_mut().add_machine(ip),
        }
    }

    /// This machine's address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        self.state.borrow().ip(self.machine)
    }

    /// Changes how the network splits and delays transfers.
    pub fn set_quality(&self, quality: NetworkQuality) {
        self.state.borrow_mut().quality = quality;
    }

    /// Opens a listener on a free port; returns its socket and address.
    #[must_use]
    pub fn listen(&self) -> (SimListenSocket, Endpoint) {
        let listeners = self.state.borrow().listeners();
        self.listen_at(u16::try_from(1000 + listeners).unwrap_or(u16::MAX))
    }

    /// Opens a listener on this port; returns its socket and address.
    #[must_use]
    pub fn listen_at(&self, port: u16) -> (SimListenSocket, Endpoint) {
        let at = Endpoint::Ip(SocketAddr::new(self.ip(), port));
        let listener = self.state.borrow_mut().listen(self.machine, at.clone());
        (SimListenSocket { listener }, at)
    }

    /// Connects to a listener; `None` when that is refused at once.
    #[must_use]
    pub fn connect(&self, to: &Endpoint) -> Option<SimPeer> {
        let line = self.state.borrow_mut().connect(self.machine, to)?;
        Some(SimPeer {
            net: self.clone(),
            line,
        })
    }

    /// The time of the next arrival at any machine.
    #[must_use]
    pub fn next_arrival(&self) -> Option<Micros> {
        self.state.borrow().next_arrival()
    }

    /// Advances the clock and delivers everything that arrives until then.
    pub fn advance(&self, now: Micros) {
        self.state.borrow_mut().advance(now);
    }

    /// Whether something has arrived at this machine since the last call.
    #[must_use]
    pub fn take_activity(&self) -> bool {
        self.state.borrow_mut().take_activity(self.machine)
    }

    /// The number of the first machine from `first` on at which something has arrived. It stays until `take_activity`.
    pub(super) fn next_active(&self, first: usize) -> Option<usize> {
        self.state.borrow().next_active(first)
    }

    /// Sets the delay of packets from this machine to another.
    pub fn set_delay(&self, to: &Self, delay: RangeInclusive<Micros>) {
        let mut change = |route: &mut state::Route| route.delay = delay.clone();
        let mut state = self.state.borrow_mut();
        state.change_route(self.machine, to.machine, &mut change);
    }

    /// Sets what happens to packets from this machine to another.
    pub fn set_traffic(&self, to: &Self, traffic: Traffic) {
        let mut change = |route: &mut state::Route| {
            route.is_held = traffic == Traffic::Held;
            route.is_refused = traffic == Traffic::Refused;
        };
        let mut state = self.state.borrow_mut();
        state.change_route(self.machine, to.machine, &mut change);
    }

    /// Whether packets flow from this machine to another, with at most this delay.
    #[must_use]
    pub fn reaches_within(&self, to: &Self, delay_max: Micros) -> bool {
        let state = self.state.borrow();
        let route = state.route_between(self.machine, to.machine);
        !route.is_held && !route.is_refused && *route.delay.end() <= delay_max
    }

    /// Resets every connection between this machine and another.
    pub fn reset_connections(&self, other: &Self) {
        self.state
            .borrow_mut()
            .reset_connections(self.machine, other.machine);
    }

    /// The process on this machine has ended: closes its sockets as the operating system does.
    pub fn end_process(&self) {
        self.state.borrow_mut().end_process(self.machine);
    }

    /// Cuts or restores the power of this machine. It forgets its connections; the other sides notice that
    /// only when they send something.
    pub fn set_power(&self, is_on: bool) {
        self.state.borrow_mut().set_power(self.machine, is_on);
    }
}

/// The client side of a simulated connection. Dropping it closes the connection.
#[derive(Debug)]
pub struct SimPeer {
    net: SimNetwork,
    line: usize,
}

impl SimPeer {
    /// Writes bytes; returns how many were accepted.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        match self
            .net
            .state
            .borrow_mut()
            .write(self.line, Side::Initiator, bytes)
        {
            Transfer::Bytes(len) => len,
            _ => 0,
        }
    }

    /// Appends all available bytes to `into`; returns how many, or `None` at the end of the stream.
    pub fn read(&mut self, into: &mut Vec<u8>) -> Option<usize> {
        match self
            .net
            .state
            .borrow_mut()
            .read(self.line, Side::Initiator, usize::MAX, into)
        {
            Transfer::Bytes(len) => Some(len),
            Transfer::WouldBlock => Some(0),
            Transfer::End | Transfer::Broken => None,
        }
    }

    /// Whether the other side has accepted the connection; `None` while that is undecided.
    pub(crate) fn is_accepted(&self) -> Option<bool> {
        self.net.state.borrow().was_accepted(self.line)
    }

    /// Whether the connection was reset.
    pub(crate) fn is_broken(&self) -> bool {
        self.net.state.borrow().connect_result(self.line) == Some(false)
    }

    /// Turns on TCP keepalive.
    pub(crate) fn start_keepalive(&self, idle: Micros, interval: Micros, count: u32) {
        let mut state = self.net.state.borrow_mut();
        state.start_keepalive(self.line, idle, interval, count);
    }

    pub(crate) fn stop_keepalive(&self) {
        self.net.state.borrow_mut().stop_keepalive(self.line);
    }

    /// Whether the connection is broken because its keepalive probes were not answered.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.net.state.borrow().has_timed_out(self.line)
    }

    /// Whether a write would not block.
    pub(crate) fn is_writable(&self) -> bool {
        self.net
            .state
            .borrow()
            .is_writable(self.line, Side::Initiator)
    }

    /// Closes the sending direction.
    pub fn finish(&mut self) {
        self.net
            .state
            .borrow_mut()
            .finish(self.line, Side::Initiator);
    }

    /// Resets the connection.
    pub fn reset(self) {
        self.net.state.borrow_mut().reset(self.line);
    }
}

impl Drop for SimPeer {
    fn drop(&mut self) {
        self.net
            .state
            .borrow_mut()
            .close_end(self.line, Side::Initiator);
    }
}
