//! The state of the simulated network: machines, listeners, and lines (connections) with two ends.
//!
//! Shape: an end holds only the bytes that have arrived there. Everything that its owner does becomes a
//! packet, which reaches the other end after the delay of that direction. Packets of one end arrive in
//! order. Without delays they arrive at once.

mod keepalive;

use super::NetworkQuality;
use crate::parts::meter::unmeasured;
use dovetail_base::rng::Rng;
use dovetail_base::{Endpoint, Micros};
use keepalive::Prober;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The result of reading or writing on a simulated line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    Bytes(usize),
    WouldBlock,
    End,
    Broken,
}

/// The two ends of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Initiator,
    Acceptor,
}

impl Side {
    const fn other(self) -> Self {
        match self {
            Self::Initiator => Self::Acceptor,
            Self::Acceptor => Self::Initiator,
        }
    }
}

/// Something that one end sends to the other.
#[derive(Debug)]
enum Packet {
    /// A request to connect to this address.
    ConnectRequest(Endpoint),
    /// The connection was accepted.
    ConnectAccepted,
    Bytes(Vec<u8>),
    /// The sender will send no more bytes.
    Finish,
    /// The connection was refused or has ended.
    Reset,
}

/// How packets travel from one machine to another.
#[derive(Clone, Debug)]
pub(super) struct Route {
    /// The range of random delays.
    pub(super) delay: RangeInclusive<Micros>,
    /// Packets wait, and neither side is notified.
    pub(super) is_held: bool,
    /// New connections are refused.
    pub(super) is_refused: bool,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            delay: Micros(0)..=Micros(0),
            is_held: false,
            is_refused: false,
        }
    }
}

/// The state of one end of a line.
#[derive(Debug, Default)]
struct End {
    machine: usize,
    /// The poller's number of the connection, once it has one.
    slot: Option<u32>,
    /// Bytes that have arrived and were not read yet.
    received: VecDeque<u8>,
    /// Packets that travel to the other end, with their arrival times.
    in_flight: VecDeque<(Micros, Packet)>,
    /// The number of bytes in these packets.
    in_flight_bytes: usize,
    is_open: bool,
    /// The other side will send no more bytes.
    is_finished: bool,
    /// The connection was reset or refused.
    is_broken: bool,
    /// This side has announced that it will send no more bytes.
    has_finished: bool,
    /// Its owner has closed it.
    is_closed: bool,
}

#[derive(Debug)]
struct Listener {
    machine: usize,
    at: Endpoint,
    is_open: bool,
    waiting: VecDeque<usize>,
}

#[derive(Debug)]
struct Machine {
    ip: IpAddr,
    /// It has no power: no packets reach or leave it.
    is_off: bool,
    /// Its listeners, also the closed ones.
    listeners: Vec<usize>,
    /// The connections of its poller at which something has arrived since the last `take_news`.
    news: Vec<u32>,
    /// The routes to all machines, by machine number.
    routes: Vec<Route>,
}

#[derive(Debug)]
pub(crate) struct NetworkState {
    pub(crate) rng: Rng,
    pub(super) quality: NetworkQuality,
    pub(super) now: Micros,
    machines: Vec<Machine>,
    by_ip: BTreeMap<IpAddr, usize>,
    /// Machines at which something has arrived since the last `take_activity`.
    active: BTreeSet<usize>,
    listeners: Vec<Listener>,
    lines: Vec<[End; 2]>,
    /// When the first packet of each end arrives.
    arrivals: BTreeSet<(Micros, usize, Side)>,
    /// The lines with TCP keepalive.
    probers: BTreeMap<usize, Prober>,
    /// When the keepalive timer of each such line expires.
    probes: BTreeSet<(Micros, usize)>,
    /// The lines on which keepalive has given up.
    timed_out: BTreeSet<usize>,
}

impl NetworkState {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            quality: NetworkQuality::default(),
            now: Micros(0),
            machines: Vec::new(),
            by_ip: BTreeMap::new(),
            active: BTreeSet::new(),
            listeners: Vec::new(),
            lines: Vec::new(),
            arrivals: BTreeSet::new(),
            probers: BTreeMap::new(),
            probes: BTreeSet::new(),
            timed_out: BTreeSet::new(),
        }
    }

    /// Adds a machine; returns its number.
    pub(super) fn add_machine(&mut self, ip: IpAddr) -> usize {
        let number = self.machines.len();
        for machine in &mut self.machines {
            machine.routes.push(Route::default());
        }
        self.machines.push(Machine {
            ip,
            is_off: false,
            listeners: Vec::new(),
            news: Vec::new(),
            routes: vec![Route::default(); number + 1],
        });
        self.by_ip.entry(ip).or_insert(number);
        number
    }

    pub(super) fn ip(&self, machine: usize) -> IpAddr {
        self.machines[machine].ip
    }

    /// A random length from 1 to `most`; short ones are more likely.
    pub(crate) fn length(&mut self, most: usize) -> usize {
        let most = most.min(self.quality.chunk_bytes).max(1);
        if self.quality.whole > 0 && self.rng.below(256) < self.quality.whole {
            return most;
        }
        let most = if self.rng.below(2) == 0 {
            most
        } else {
            1 + self.below(most)
        };
        1 + self.below(most)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("a number below a usize is one")
    }

    /// Randomly decides whether an event that could happen now happens later.
    pub(crate) fn is_late(&mut self) -> bool {
        self.quality.late > 0 && self.rng.below(256) < self.quality.late
    }

    fn end(&self, line: usize, side: Side) -> &End {
        &self.lines[line][side as usize]
    }

    fn end_mut(&mut self, line: usize, side: Side) -> &mut End {
        &mut self.lines[line][side as usize]
    }

    /// The number of readable bytes; `None` when a read would block.
    pub(crate) fn readable(&self, line: usize, side: Side) -> Option<usize> {
        let end = self.end(line, side);
        let has_activity = !end.received.is_empty() || end.is_finished || end.is_broken;
        has_activity.then_some(end.received.len())
    }

    /// Whether the connection was accepted; `None` while that is undecided.
    pub(crate) fn connect_result(&self, line: usize) -> Option<bool> {
        let end = self.end(line, Side::Initiator);
        (end.is_open || end.is_broken).then_some(!end.is_broken)
    }

    /// Like [`Self::connect_result`], but a later reset does not change the answer.
    pub(super) fn was_accepted(&self, line: usize) -> Option<bool> {
        let end = self.end(line, Side::Initiator);
        (end.is_open || end.is_broken).then_some(end.is_open)
    }

    /// How many more bytes this side can write.
    fn room(&self, line: usize, side: Side) -> usize {
        let there = self.end(line, side.other()).received.len();
        let held = self.end(line, side).in_flight_bytes + there;
        self.quality.pipe_bytes.saturating_sub(held)
    }

    /// Whether a write would not block.
    pub(crate) fn is_writable(&self, line: usize, side: Side) -> bool {
        self.end(line, side).is_broken || self.room(line, side) > 0
    }

    pub(crate) fn read(
        &mut self,
        line: usize,
        side: Side,
        most: usize,
        into: &mut Vec<u8>,
    ) -> Transfer {
        let _unmeasured = unmeasured();
        let was_full = self.room(line, side.other()) == 0;
        let end = self.end_mut(line, side);
        if end.is_broken && end.received.is_empty() {
            return Transfer::Broken;
        }
        if end.received.is_empty() {
            return if end.is_finished {
                Transfer::End
            } else {
                Transfer::WouldBlock
            };
        }

        let len = end.received.len().min(most);
        let (front, back) = end.received.as_slices();
        let from_front = len.min(front.len());
        into.extend_from_slice(&front[..from_front]);
        into.extend_from_slice(&back[..len - from_front]);
        end.received.drain(..len);
        if end.received.is_empty() {
            // A large cluster has a million connections, and most of them are idle.
            end.received = VecDeque::new();
        }

        if was_full {
            let machine = self.end(line, side.other()).machine;
            self.active.insert(machine);
        }
        Transfer::Bytes(len)
    }

    pub(crate) fn write(&mut self, line: usize, side: Side, bytes: &[u8]) -> Transfer {
        let _unmeasured = unmeasured();
        let len = bytes.len().min(self.room(line, side));
        let end = self.end_mut(line, side);
        if end.is_broken {
            return Transfer::Broken;
        }
        assert!(!end.has_finished, "a write after the end of the stream");
        if len == 0 {
            return Transfer::WouldBlock;
        }

        end.in_flight_bytes += len;
        self.send_packet(line, side, Packet::Bytes(bytes[..len].to_vec()));
        Transfer::Bytes(len)
    }

    pub(crate) fn finish(&mut self, line: usize, side: Side) {
        let end = self.end_mut(line, side);
        if !std::mem::replace(&mut end.has_finished, true) && !end.is_broken {
            self.send_packet(line, side, Packet::Finish);
        }
    }

    /// Closes one end of a line.
    pub(crate) fn close_end(&mut self, line: usize, side: Side) {
        self.finish(line, side);
        let end = self.end_mut(line, side);
        end.is_closed = true;
        end.received.clear();
    }

    /// Resets a line for both sides at once.
    pub(super) fn reset(&mut self, line: usize) {
        for side in [Side::Initiator, Side::Acceptor] {
            let end = self.end_mut(line, side);
            end.in_flight.clear();
            end.in_flight_bytes = 0;
            self.reset_end(line, side);
        }
    }

    fn reset_end(&mut self, line: usize, side: Side) {
        let end = self.end_mut(line, side);
        end.is_broken = true;
        end.received.clear();
        self.note_arrival(line, side);
    }

    /// Something has arrived at an end.
    fn note_arrival(&mut self, line: usize, side: Side) {
        let End { machine, slot, .. } = *self.end(line, side);
        self.active.insert(machine);
        self.machines[machine].news.extend(slot);
    }

    /// The poller of the machine calls this end `slot`.
    pub(crate) fn set_slot(&mut self, line: usize, side: Side, slot: u32) {
        self.end_mut(line, side).slot = Some(slot);
    }

    /// The connections at which something has arrived since the last call.
    pub(crate) fn take_news(&mut self, machine: usize) -> std::vec::Drain<'_, u32> {
        self.machines[machine].news.drain(..)
    }

    /// Connects a machine to a listener; `None` when that is refused at once.
    pub(crate) fn connect(&mut self, from: usize, to: &Endpoint) -> Option<usize> {
        let _unmeasured = unmeasured();
        let machine = match to {
            Endpoint::Ip(at) if !at.ip().is_loopback() => *self.by_ip.get(&at.ip())?,
            _ => from,
        };

        let line = self.lines.len();
        let end = |machine| End {
            machine,
            ..End::default()
        };
        self.lines.push([end(from), end(machine)]);
        self.send_packet(line, Side::Initiator, Packet::ConnectRequest(to.clone()));
        (self.connect_result(line) != Some(false)).then_some(line)
    }

    fn route(&self, line: usize, from: Side) -> &Route {
        let to = self.end(line, from.other()).machine;
        &self.machines[self.end(line, from).machine].routes[to]
    }

    fn is_held(&self, line: usize, from: Side) -> bool {
        let machines = [from, from.other()].map(|side| self.end(line, side).machine);
        let is_off = machines
            .into_iter()
            .any(|machine| self.machines[machine].is_off);
        is_off || self.route(line, from).is_held
    }

    /// Sends a packet to the other end.
    fn send_packet(&mut self, line: usize, side: Side, packet: Packet) {
        let _unmeasured = unmeasured();
        let delay = self.delay(line, side);
        let now = self.now;
        let end = self.end_mut(line, side);
        let before = end.in_flight.back().map_or(now, |(at, _)| *at);
        end.in_flight
            .push_back((now.plus(delay).max(before), packet));
        if end.in_flight.len() == 1 {
            self.deliver_due(line, side);
        }
    }

    fn delay(&mut self, line: usize, from: Side) -> Micros {
        let delay = &self.route(line, from).delay;
        let Micros(least) = *delay.start();
        let Micros(most) = *delay.end();
        let more = if most > least {
            self.rng.below(most - least + 1)
        } else {
            0
        };
        Micros(least + more)
    }

    /// Delivers all packets of an end whose time has come.
    fn deliver_due(&mut self, line: usize, from: Side) {
        while !self.is_held(line, from) {
            let now = self.now;
            let end = self.end_mut(line, from);
            match end.in_flight.front() {
                None => return,
                Some((at, _)) if *at > now => {
                    let at = *at;
                    self.arrivals.insert((at, line, from));
                    return;
                }
                Some(_) => {}
            }
            if let Some((_, packet)) = end.in_flight.pop_front() {
                self.deliver(line, from, packet);
            }
        }
    }

    fn deliver(&mut self, line: usize, from: Side, packet: Packet) {
        if let Packet::Bytes(bytes) = &packet {
            self.end_mut(line, from).in_flight_bytes -= bytes.len();
        }

        if let Some(prober) = self.probers.get_mut(&line) {
            prober.heard_at = self.now;
        }

        let to = from.other();
        let end = self.end_mut(line, to);
        if end.is_closed {
            if matches!(packet, Packet::Bytes(_) | Packet::ConnectAccepted) {
                self.send_packet(line, to, Packet::Reset);
            }
            return;
        }
        if end.is_broken {
            return;
        }

        match packet {
            Packet::ConnectRequest(at) => return self.on_connect_request(line, &at),
            Packet::ConnectAccepted => end.is_open = true,
            Packet::Bytes(bytes) if end.received.is_empty() => end.received = bytes.into(),
            Packet::Bytes(bytes) => end.received.extend(bytes),
            Packet::Finish => end.is_finished = true,
            // As on Linux, the bytes that have arrived can still be read.
            Packet::Reset => end.is_broken = true,
        }
        self.note_arrival(line, to);
    }

    fn on_connect_request(&mut self, line: usize, at: &Endpoint) {
        let machine = self.end(line, Side::Acceptor).machine;
        let is_refused = self.route(line, Side::Initiator).is_refused;
        let mut listeners = self.machines[machine].listeners.iter().copied();
        let listener = listeners.find(|listener| {
            let listener = &self.listeners[*listener];
            listener.is_open && is_same(&listener.at, at)
        });

        match listener {
            Some(listener) if !is_refused => {
                self.listeners[listener].waiting.push_back(line);
                self.active.insert(machine);
                self.end_mut(line, Side::Acceptor).is_open = true;
                self.send_packet(line, Side::Acceptor, Packet::ConnectAccepted);
            }
            _ => {
                self.end_mut(line, Side::Acceptor).is_closed = true;
                self.send_packet(line, Side::Acceptor, Packet::Reset);
            }
        }
    }

    pub(super) fn listen(&mut self, machine: usize, at: Endpoint) -> usize {
        self.listeners.push(Listener {
            machine,
            at,
            is_open: true,
            waiting: VecDeque::new(),
        });
        let listener = self.listeners.len() - 1;
        self.machines[machine].listeners.push(listener);
        listener
    }

    pub(super) fn listeners(&self) -> usize {
        self.listeners.len()
    }

    pub(crate) fn accept(&mut self, listener: usize) -> Option<usize> {
        self.listeners[listener].waiting.pop_front()
    }

    pub(crate) fn has_waiting(&self, listener: usize) -> bool {
        !self.listeners[listener].waiting.is_empty()
    }

    pub(crate) fn close_listener(&mut self, listener: usize) {
        let listener = &mut self.listeners[listener];
        listener.is_open = false;
        for line in std::mem::take(&mut listener.waiting) {
            self.end_mut(line, Side::Acceptor).is_closed = true;
            self.send_packet(line, Side::Acceptor, Packet::Reset);
        }
    }

    /// The address of a listener, and the IP address of the machine that has connected through this line.
    pub(crate) fn addresses(&self, listener: usize, line: usize) -> (Endpoint, IpAddr) {
        let from = self.end(line, Side::Initiator).machine;
        (self.listeners[listener].at.clone(), self.ip(from))
    }
}

/// Time, power failures, and changes of routes.
impl NetworkState {
    /// The time of the next arrival or keepalive probe.
    pub(super) fn next_arrival(&self) -> Option<Micros> {
        let packet = self.arrivals.first().map(|(at, ..)| *at);
        let probe = self.probes.first().map(|(at, _)| *at);
        packet.into_iter().chain(probe).min()
    }

    /// Advances the clock and delivers the packets that arrive until then.
    pub(super) fn advance(&mut self, now: Micros) {
        assert!(now >= self.now, "time does not go back");
        while let Some((at, line, side)) = self.arrivals.first().copied()
            && at <= now
        {
            self.arrivals.pop_first();
            self.now = self.now.max(at);
            self.deliver_due(line, side);
        }
        self.now = now;
        self.probe_due();
    }

    /// Whether something has arrived at a machine since the last call.
    pub(super) fn take_activity(&mut self, machine: usize) -> bool {
        self.active.remove(&machine)
    }

    /// The first machine from `first` on at which something has arrived.
    pub(super) fn next_active(&self, first: usize) -> Option<usize> {
        self.active.range(first..).next().copied()
    }

    pub(super) fn route_between(&self, from: usize, to: usize) -> &Route {
        &self.machines[from].routes[to]
    }

    /// Changes a route; packets that it no longer holds travel on.
    pub(super) fn change_route(
        &mut self,
        from: usize,
        to: usize,
        change: &mut dyn FnMut(&mut Route),
    ) {
        let route = &mut self.machines[from].routes[to];
        let was_held = route.is_held;
        change(route);
        if was_held && !route.is_held {
            self.resume();
        }
    }

    /// Cuts or restores a machine's power. Without power it forgets all its connections.
    pub(super) fn set_power(&mut self, machine: usize, is_on: bool) {
        self.machines[machine].is_off = !is_on;
        if is_on {
            return self.resume();
        }

        for end in self.lines.iter_mut().flatten() {
            // Connection requests that were not answered yet stay: they are repeated until the power is back.
            let was_known = end.is_open || !end.in_flight.is_empty();
            if end.machine == machine && was_known {
                end.in_flight.clear();
                end.in_flight_bytes = 0;
                end.received.clear();
                end.is_closed = true;
            }
        }

        for listener in &mut self.listeners {
            if listener.machine == machine {
                listener.is_open = false;
                listener.waiting.clear();
            }
        }
    }

    /// A machine's process has ended: closes its sockets as the operating system does.
    pub(super) fn end_process(&mut self, machine: usize) {
        for listener in 0..self.listeners.len() {
            if self.listeners[listener].machine == machine {
                self.close_listener(listener);
            }
        }

        for line in 0..self.lines.len() {
            for side in [Side::Initiator, Side::Acceptor] {
                let end = self.end(line, side);
                if end.machine != machine || end.is_closed {
                    continue;
                }
                if end.received.is_empty() {
                    self.close_end(line, side);
                } else {
                    // Unread bytes are lost, which the other side must notice: reset the connection.
                    self.end_mut(line, side).is_closed = true;
                    self.send_packet(line, side, Packet::Reset);
                }
            }
        }
    }

    /// Resets every connection between two machines.
    pub(super) fn reset_connections(&mut self, one: usize, other: usize) {
        for line in 0..self.lines.len() {
            let ends = [Side::Initiator, Side::Acceptor].map(|side| self.end(line, side));
            let machines = ends.map(|end| end.machine);
            let is_over = ends.iter().all(|end| end.is_closed);
            if !is_over && (machines == [one, other] || machines == [other, one]) {
                self.reset(line);
            }
        }
    }

    /// Delivers packets that were held, after a route or machine has changed.
    fn resume(&mut self) {
        for line in 0..self.lines.len() {
            for side in [Side::Initiator, Side::Acceptor] {
                if !self.end(line, side).in_flight.is_empty() {
                    self.deliver_due(line, side);
                }
            }
        }
    }
}

/// Whether a connection request to `at` is for this listener.
fn is_same(listener: &Endpoint, at: &Endpoint) -> bool {
    match (listener, at) {
        (Endpoint::Ip(listener), Endpoint::Ip(at)) => listener.port() == at.port(),
        _ => listener == at,
    }
}
