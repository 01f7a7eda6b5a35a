//! A poller over simulated sockets. Its behaviour follows from the network's seed.
//!
//! Shape: every `wait` makes a shuffled list of the events that could happen and postpones some of them.
//! Receives and sends move a random part of the available bytes. `wait` never sleeps: when nothing can
//! happen, the caller advances the clock.

use super::net::{Side, SimListenSocket, SimNetwork, Transfer};
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{
    CallCounts, Close, Endpoint, Event, ITERATION_BYTES, OpenOptions, Poller, PollerStats, Reading,
    Share, SocketInfo, Switchable, SystemError, Target, Wake,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The result of a refused connection attempt.
const REFUSED: SystemError = SystemError {
    op: "connect",
    errno: libc::ECONNREFUSED,
};

/// The waker of a simulated event loop.
#[derive(Debug, Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(&self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Connecting,
    Open,
    /// The peer has closed its sending direction. The engine may still write until it closes the connection.
    Finished,
    /// Closes once all output is sent.
    Ending,
    Gone,
}

#[derive(Debug)]
struct SimConn {
    line: usize,
    side: Side,
    phase: Phase,
    reading: Reading,
    share: Share,
    output: VecDeque<u8>,
    fill: Option<(Vec<u8>, usize)>,
    fault: Option<SystemError>,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u32,
    conn: Option<SimConn>,
}

/// An event that could happen this iteration.
#[derive(Clone, Copy, Debug)]
enum PossibleEvent {
    Accept(ListenerId, usize),
    Connect(ConnId),
    Receive(ConnId),
    Send(ConnId),
}

/// The sockets and their state, which move from one simulated poller to the next.
#[derive(Debug)]
pub struct SimSockets {
    net: SimNetwork,
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The connections at which something may happen. For all others, the network has news first.
    candidates: BTreeSet<u32>,
    listeners: BTreeMap<ListenerId, usize>,
    pending_events: VecDeque<Event<'static>>,
    wake: Arc<WakeFlag>,
}

impl SimSockets {
    /// An empty set of sockets on `net`.
    #[must_use]
    pub fn over(net: &SimNetwork) -> Self {
        Self {
            net: net.clone(),
            slots: Vec::new(),
            free: Vec::new(),
            candidates: BTreeSet::new(),
            listeners: BTreeMap::new(),
            pending_events: VecDeque::new(),
            wake: Arc::default(),
        }
    }

    fn insert(&mut self, line: usize, side: Side, phase: Phase, share: Share) -> ConnId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("a simulation has few connections")
        });
        let place = &mut self.slots[slot as usize];
        assert!(place.conn.is_none(), "a free slot has no connection");

        self.net.state.borrow_mut().set_slot(line, side, slot);
        self.candidates.insert(slot);
        place.conn = Some(SimConn {
            line,
            side,
            phase,
            reading: Reading::On,
            share,
            output: VecDeque::new(),
            fill: None,
            fault: None,
        });
        ConnId {
            slot,
            generation: place.generation,
        }
    }

    fn get(&self, id: ConnId) -> Option<&SimConn> {
        let slot = self.slots.get(id.index())?;
        if slot.generation == id.generation {
            slot.conn.as_ref()
        } else {
            None
        }
    }

    fn get_mut(&mut self, id: ConnId) -> Option<&mut SimConn> {
        let slot = self.slots.get_mut(id.index())?;
        if slot.generation == id.generation {
            slot.conn.as_mut()
        } else {
            None
        }
    }

    fn remove(&mut self, id: ConnId) {
        let slot = &mut self.slots[id.index()];
        assert_eq!(slot.generation, id.generation, "a connection ends once");
        slot.conn = None;
        slot.generation += 1;
        self.free.push(id.slot);
    }
}

/// The simulated poller.
#[derive(Debug)]
pub struct SimPoller {
    sockets: SimSockets,
    possible_events: Vec<PossibleEvent>,
    ending: Vec<ConnId>,
    scratch: Vec<u8>,
    calls: CallCounts,
}

impl SimPoller {
    /// A poller without sockets on `net`.
    #[must_use]
    pub fn over(net: &SimNetwork) -> Self {
        Self {
            sockets: SimSockets::over(net),
            possible_events: Vec::new(),
            ending: Vec::new(),
            scratch: Vec::new(),
            calls: CallCounts::default(),
        }
    }

    /// Whether nothing can happen until the clock advances.
    #[must_use]
    pub fn is_idle(&mut self) -> bool {
        let is_awake = self.sockets.wake.0.load(Ordering::SeqCst);
        let has_work = !self.sockets.pending_events.is_empty() || !self.ending.is_empty();
        !is_awake && !has_work && self.possible().is_empty()
    }

    /// All events that could happen now.
    fn possible(&mut self) -> Vec<PossibleEvent> {
        let SimSockets {
            net,
            slots,
            candidates,
            listeners,
            ..
        } = &mut self.sockets;
        let mut state = net.state.borrow_mut();
        candidates.extend(state.take_news(net.machine));

        let mut possible_events = Vec::new();
        for (listener, listen_socket) in &*listeners {
            if state.has_waiting(*listen_socket) {
                possible_events.push(PossibleEvent::Accept(*listener, *listen_socket));
            }
        }

        candidates.retain(|slot| {
            let place = slots.get(*slot as usize);
            let Some((place, conn)) = place.and_then(|place| Some((place, place.conn.as_ref()?)))
            else {
                return false;
            };
            let id = ConnId {
                slot: *slot,
                generation: place.generation,
            };

            let known_events = possible_events.len();
            let is_read = conn.phase == Phase::Open && conn.reading == Reading::On;
            if conn.phase == Phase::Connecting && state.connect_result(conn.line).is_some() {
                possible_events.push(PossibleEvent::Connect(id));
            }
            if is_read && state.readable(conn.line, conn.side).is_some() {
                possible_events.push(PossibleEvent::Receive(id));
            }

            let is_sending = matches!(conn.phase, Phase::Open | Phase::Finished | Phase::Ending);
            let has_output = !conn.output.is_empty();
            if is_sending && has_output && state.is_writable(conn.line, conn.side) {
                possible_events.push(PossibleEvent::Send(id));
            }

            // A connection stays a candidate while something can happen without news from the network.
            let has_event = possible_events.len() > known_events;
            has_event || has_output || conn.phase == Phase::Connecting
        });
        possible_events
    }

    fn close_now(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.get_mut(id) else {
            return;
        };
        if conn.phase == Phase::Gone {
            return;
        }

        let was_connecting = conn.phase == Phase::Connecting;
        if was_connecting {
            conn.fault.get_or_insert(SystemError {
                op: "connect",
                errno: libc::ECANCELED,
            });
        }
        conn.phase = Phase::Gone;
        conn.fill = None;
        conn.output.clear();

        let line = conn.line;
        let side = conn.side;
        let result = conn.fault.map_or(Ok(()), Err);
        self.sockets.net.state.borrow_mut().close_end(line, side);
        self.sockets.pending_events.push_back(if was_connecting {
            Event::Connected { conn: id, result }
        } else {
            Event::Closed { conn: id, result }
        });
    }

    fn fail(&mut self, id: ConnId, op: &'static str) {
        if let Some(conn) = self.sockets.get_mut(id) {
            if !matches!(conn.phase, Phase::Finished | Phase::Ending) {
                conn.fault.get_or_insert(SystemError {
                    op,
                    errno: libc::ECONNRESET,
                });
            }
            self.close_now(id);
        }
    }

    /// The other side has accepted or refused a connection attempt.
    fn connected(&mut self, id: ConnId) {
        let state = Rc::clone(&self.sockets.net.state);
        let Some(conn) = self.sockets.get_mut(id) else {
            return;
        };
        if conn.phase != Phase::Connecting {
            return;
        }

        let answer = state.borrow().connect_result(conn.line);
        if answer == Some(false) {
            conn.fault = Some(REFUSED);
            return self.close_now(id);
        }

        conn.phase = Phase::Open;
        let event = Event::Connected {
            conn: id,
            result: Ok(()),
        };
        self.sockets.pending_events.push_back(event);
    }

    /// The peer has closed its sending direction.
    fn finish(&mut self, id: ConnId) {
        if let Some(conn) = self.sockets.get_mut(id)
            && conn.phase == Phase::Open
        {
            conn.phase = Phase::Finished;
            conn.fill = None;
            self.sockets
                .pending_events
                .push_back(Event::EndOfInput { conn: id });
        }
    }

    fn end(&mut self, id: ConnId) {
        if let Some(conn) = self.sockets.get_mut(id)
            && matches!(conn.phase, Phase::Open | Phase::Finished)
        {
            conn.phase = Phase::Ending;
            conn.fill = None;
            self.ending.push(id);
        }
    }

    fn close_ended(&mut self) {
        for id in std::mem::take(&mut self.ending) {
            if self
                .sockets
                .get(id)
                .is_some_and(|conn| conn.output.is_empty())
            {
                self.close_now(id);
            }
        }
    }

    fn accept(&mut self, listener: ListenerId, listen_socket: usize) {
        let line = self.sockets.net.state.borrow_mut().accept(listen_socket);
        let Some(line) = line else { return };
        let share = Share::of(listener.purpose);
        let conn = self
            .sockets
            .insert(line, Side::Acceptor, Phase::Open, share);

        let port = u16::try_from(20_000 + line % 40_000).expect("below 60,000");
        let (local, ip) = self
            .sockets
            .net
            .state
            .borrow()
            .addresses(listen_socket, line);
        let peer = Endpoint::Ip(SocketAddr::new(ip, port));
        let descriptor = i32::try_from(conn.slot).unwrap_or(0) + 8;
        let socket_info = Box::new(SocketInfo {
            peer,
            local,
            descriptor,
        });

        self.sockets.pending_events.push_back(Event::Accepted {
            conn,
            listener,
            socket_info,
            certificate_users: None,
        });
    }

    /// Sends a random part of the output.
    fn transmit(&mut self, id: ConnId) {
        self.calls.syscalls += 1;
        let Some(conn) = self.sockets.get(id) else {
            return;
        };

        let moved = {
            let mut state = self.sockets.net.state.borrow_mut();
            let len = state.length(conn.output.len()).min(conn.output.len());
            // Copies only this part, and only if it is not in one piece: the output may be much longer.
            let (front, back) = conn.output.as_slices();
            match front.get(..len) {
                Some(part) => state.write(conn.line, conn.side, part),
                None => {
                    let part = [front, &back[..len - front.len()]].concat();
                    state.write(conn.line, conn.side, &part)
                }
            }
        };

        match moved {
            Transfer::Bytes(len) => {
                let Some(conn) = self.sockets.get_mut(id) else {
                    return;
                };
                conn.output.drain(..len);
                if conn.output.is_empty() {
                    conn.output = VecDeque::new();
                }
            }
            Transfer::WouldBlock => {}
            Transfer::End | Transfer::Broken => match self.sockets.get_mut(id) {
                // The connection fails when its input is read.
                Some(conn) if conn.phase == Phase::Open => {
                    conn.output = VecDeque::new();
                    let event = Event::OutputLost { conn: id };
                    self.sockets.pending_events.push_back(event);
                }
                _ => self.fail(id, "send"),
            },
        }
    }

    fn continue_output(&mut self, id: ConnId) {
        self.transmit(id);
        let Some(conn) = self.sockets.get(id) else {
            return;
        };
        let progress = match (conn.phase, conn.output.len()) {
            (Phase::Connecting | Phase::Gone, _) => return,
            (Phase::Ending, 0) => return self.close_now(id),
            (_, 0) => Event::Drained { conn: id },
            (_, unsent) => Event::Stalled { conn: id, unsent },
        };
        self.sockets.pending_events.push_back(progress);
    }

    /// Receives a random part of the available bytes; returns whether the scratch buffer holds some.
    fn receive(&mut self, id: ConnId) -> bool {
        self.calls.syscalls += 1;
        let Some(conn) = self.sockets.get_mut(id) else {
            return false;
        };
        if conn.phase != Phase::Open || conn.reading == Reading::Off {
            return false;
        }

        let line = conn.line;
        let side = conn.side;
        let missing = conn
            .fill
            .as_ref()
            .map(|(buffer, wanted)| wanted - buffer.len());
        let share = missing.map_or(conn.share.bytes(), |missing| missing.min(ITERATION_BYTES));
        self.scratch.clear();
        let moved = {
            let mut state = self.sockets.net.state.borrow_mut();
            let available = state.readable(line, side).unwrap_or(0);
            let len = state.length(available).min(share);
            state.read(line, side, len, &mut self.scratch)
        };

        match moved {
            Transfer::Bytes(_) if missing.is_some() => self.filled(id),
            Transfer::Bytes(_) => return true,
            Transfer::WouldBlock => {}
            Transfer::End => self.finish(id),
            Transfer::Broken => self.fail(id, "recv"),
        }
        false
    }

    /// Moves the received bytes to the buffer that the engine wants filled.
    fn filled(&mut self, id: ConnId) {
        let Some(conn) = self.sockets.get_mut(id) else {
            return;
        };
        let Some((mut buffer, wanted)) = conn.fill.take() else {
            return;
        };

        buffer.extend_from_slice(&self.scratch);
        if buffer.len() < wanted {
            conn.fill = Some((buffer, wanted));
            if !self.scratch.is_empty() {
                self.sockets
                    .pending_events
                    .push_back(Event::Filling { conn: id });
            }
        } else {
            self.sockets
                .pending_events
                .push_back(Event::Filled { conn: id, buffer });
        }
    }

    fn deliver(&mut self, event: Event<'static>) -> Event<'static> {
        match &event {
            Event::Closed { conn, .. }
            | Event::Connected {
                conn,
                result: Err(_),
            } => {
                self.sockets.remove(*conn);
            }
            _ => {}
        }
        event
    }
}

impl Switchable for SimPoller {
    const NAME: &'static str = "simulated";
    type Sockets = SimSockets;

    fn open(_options: OpenOptions) -> Result<Self, SystemError> {
        Ok(Self::over(&SimNetwork::new(0)))
    }

    fn adopt(&mut self, sockets: SimSockets) -> Result<(), SystemError> {
        self.sockets = sockets;
        for (slot, place) in (0..).zip(&self.sockets.slots) {
            if place
                .conn
                .as_ref()
                .is_some_and(|conn| conn.phase == Phase::Ending)
            {
                self.ending.push(ConnId {
                    slot,
                    generation: place.generation,
                });
            }
        }
        Ok(())
    }

    fn release(self) -> SimSockets {
        self.sockets
    }
}

impl Poller for SimPoller {
    type ListenSocket = SimListenSocket;

    fn listen(
        &mut self,
        listener: ListenerId,
        listen_socket: SimListenSocket,
    ) -> Result<(), SystemError> {
        self.sockets
            .listeners
            .insert(listener, listen_socket.listener);
        Ok(())
    }

    fn unlisten(&mut self, listener: ListenerId) {
        if let Some(listen_socket) = self.sockets.listeners.remove(&listener) {
            self.sockets
                .net
                .state
                .borrow_mut()
                .close_listener(listen_socket);
        }
    }

    fn connect(&mut self, target: Target<'_>) -> Result<ConnId, SystemError> {
        let net = &self.sockets.net;
        let line = net
            .state
            .borrow_mut()
            .connect(net.machine, target.plain_peer()?);
        let line = line.ok_or(REFUSED)?;
        Ok(self
            .sockets
            .insert(line, Side::Initiator, Phase::Connecting, Share::Server))
    }

    fn wait(&mut self, _timeout: Option<Micros>) -> Result<(), SystemError> {
        self.calls.syscalls += 1;
        self.close_ended();

        let mut possible_events = self.possible();
        let mut state = self.sockets.net.state.borrow_mut();
        // Shuffle the events, and postpone some of them.
        for last in (1..possible_events.len()).rev() {
            possible_events.swap(last, state.below(last + 1));
        }
        possible_events.retain(|_| !state.is_late());
        drop(state);
        self.possible_events = possible_events;
        Ok(())
    }

    fn next(&mut self) -> Option<Event<'_>> {
        if self.sockets.wake.0.swap(false, Ordering::SeqCst) {
            return Some(Event::Woken);
        }

        let conn = loop {
            if let Some(event) = self.sockets.pending_events.pop_front() {
                return Some(self.deliver(event));
            }
            match self.possible_events.pop()? {
                PossibleEvent::Accept(listener, listen_socket) => {
                    self.accept(listener, listen_socket)
                }
                PossibleEvent::Connect(id) => self.connected(id),
                PossibleEvent::Send(id) => self.continue_output(id),
                PossibleEvent::Receive(id) if self.receive(id) => break id,
                PossibleEvent::Receive(_) => {}
            }
        };
        Some(Event::Received {
            conn,
            bytes: &mut self.scratch,
        })
    }

    fn send(&mut self, id: ConnId, reply: &mut ReplyBuf) {
        if let Some(conn) = self.sockets.get_mut(id)
            && conn.phase != Phase::Gone
            && !reply.is_empty()
        {
            let had_none = conn.output.is_empty();
            if had_none {
                conn.output = reply.to_vec().into()
            } else {
                conn.output.extend(reply.to_vec())
            }

            let is_first = had_none && conn.phase != Phase::Connecting;
            self.sockets.candidates.insert(id.slot);
            if is_first {
                self.transmit(id);
            }
        }
        reply.clear(usize::MAX);
    }

    fn unsent(&self, id: ConnId) -> usize {
        self.sockets.get(id).map_or(0, |conn| conn.output.len())
    }

    fn fill(&mut self, id: ConnId, buffer: Vec<u8>, wanted: usize) {
        let Some(conn) = self.sockets.get_mut(id) else {
            return;
        };
        if conn.phase != Phase::Open {
            return;
        }

        assert!(conn.fill.is_none(), "one value at a time is filled");
        conn.fill = Some((buffer, wanted));
        self.scratch.clear();
        self.filled(id);
    }

    fn pause(&mut self, id: ConnId, reading: Reading) {
        if let Some(conn) = self.sockets.get_mut(id) {
            conn.reading = reading;
            self.sockets.candidates.insert(id.slot);
        }
    }

    fn set_share(&mut self, id: ConnId, share: Share) {
        if let Some(conn) = self.sockets.get_mut(id) {
            conn.share = share;
        }
    }

    fn close(&mut self, id: ConnId, how: Close) {
        let Some(conn) = self.sockets.get(id) else {
            return;
        };
        match (how, conn.phase) {
            (Close::Graceful, Phase::Open | Phase::Finished) => self.end(id),
            (Close::Graceful, Phase::Ending) => {}
            _ => self.close_now(id),
        }
    }

    fn waker(&self) -> Arc<dyn Wake> {
        Arc::clone(&self.sockets.wake) as Arc<dyn Wake>
    }

    fn stats(&self) -> PollerStats<'_> {
        self.calls.into()
    }
}
