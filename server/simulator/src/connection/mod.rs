//! A client's socket on the simulated network.

#[cfg(feature = "redis")]
mod redis_rs;
mod tap;

#[cfg(feature = "redis")]
pub use redis_rs::RedisConnection;

use crate::error::{Error, ErrorKind, Result};
use crate::parts::SimPeer;
use crate::simulation::Simulation;
use crate::wire;
use crate::world::{Node, span};
use dovetail_base::Endpoint;
use dovetail_resp::{Value, ValueReader};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tap::{Fate, Tap};

/// What [`Simulation::wait`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// A read would not wait.
    Readable,
    /// The attempt to connect has ended, and a write would not wait.
    Writable,
}

/// The settings of TCP keepalive, for [`Connection::set_keepalive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// The silence before the first probe: `TCP_KEEPIDLE`.
    pub idle: Duration,
    /// The time between probes: `TCP_KEEPINTVL`.
    pub interval: Duration,
    /// How many unanswered probes break the connection: `TCP_KEEPCNT`.
    pub count: u32,
}

/// The state of a connection.
#[derive(Debug)]
enum State {
    Connecting(SimPeer),
    Open(SimPeer),
    /// The server has closed the connection in an orderly way.
    Ended,
    /// The connection was refused or reset.
    Failed(Error),
}

/// The kernel's side of a connection. It catches up with the network whenever the client uses or polls it.
#[derive(Debug)]
struct Socket {
    state: State,
    /// Bytes that the client can read.
    received: VecDeque<u8>,
    tap: Tap,
}

impl Socket {
    /// Learns whether the attempt to connect has ended.
    fn check_connect(&mut self) {
        let State::Connecting(peer) = &self.state else {
            return;
        };
        match peer.is_accepted() {
            None => {}
            Some(false) => self.refuse(),
            Some(true) => {
                if let State::Connecting(peer) = std::mem::replace(&mut self.state, State::Ended) {
                    self.state = State::Open(peer);
                }
            }
        }
    }

    /// Takes the bytes that have arrived.
    fn pull(&mut self) {
        self.check_connect();
        let State::Open(peer) = &mut self.state else {
            return;
        };

        let mut bytes = Vec::new();
        match peer.read(&mut bytes) {
            Some(0) => {}
            Some(_) => match self.tap.on_received(&bytes) {
                Fate::Delivered => self.received.extend(bytes),
                Fate::Dropped => {}
                Fate::Reset => {
                    if let State::Open(peer) = std::mem::replace(&mut self.state, State::Ended) {
                        peer.reset();
                    }
                    self.reset();
                }
            },
            None if peer.is_broken() => {
                let error = why_broken(peer);
                self.state = State::Failed(self.tap.fail(error));
            }
            None => {
                self.tap.note("the server has closed the connection");
                self.state = State::Ended;
            }
        }
    }

    fn refuse(&mut self) {
        self.state = State::Failed(
            self.tap
                .fail(Error::new(ErrorKind::Refused, "connection refused")),
        );
    }

    fn reset(&mut self) {
        self.state = State::Failed(
            self.tap
                .fail(Error::new(ErrorKind::Closed, "connection reset")),
        );
    }

    fn is_ready(&mut self, interest: Interest) -> bool {
        match interest {
            // Pulling only for an empty buffer keeps the pressure on a server whose client reads slowly.
            Interest::Readable if self.received.is_empty() => self.pull(),
            _ => self.check_connect(),
        }

        match (&self.state, interest) {
            (State::Connecting(_), _) => false,
            (State::Open(_), Interest::Readable) => !self.received.is_empty(),
            (State::Open(peer), Interest::Writable) => peer.is_writable(),
            (State::Ended | State::Failed(_), _) => true,
        }
    }
}

/// A TCP connection from a client's machine. Simulated time passes while it waits. Dropping it closes it.
///
/// Give it to a client library as [`io::Read`] and [`io::Write`], or send commands with [`Self::call`]. Do not mix the two: `call`
/// and `receive` may read ahead.
#[derive(Debug)]
pub struct Connection {
    simulation: Simulation,
    client: Node,
    /// How often the client had been killed when it opened this connection.
    crashes: u64,
    timeout: Option<Duration>,
    socket: RefCell<Socket>,
    replies: ValueReader,
    /// The push messages that arrived while `call` waited for a reply.
    pushes: VecDeque<Value>,
}

impl Connection {
    pub(crate) fn open(simulation: &Simulation, client: Node, to: SocketAddr) -> Result<Self> {
        let world = simulation.world();
        let crashes = world.running_client(client)?.crashes;
        let peer = world
            .machines
            .net(world.client(client)?)
            .connect(&Endpoint::Ip(to));
        let tap = Tap::new(simulation.clone(), client, world.describe(to));
        drop(world);

        let mut socket = Socket {
            state: peer.map_or(State::Ended, State::Connecting),
            received: VecDeque::new(),
            tap,
        };
        if matches!(socket.state, State::Ended) {
            socket.refuse();
        }
        Ok(Self {
            simulation: simulation.clone(),
            client,
            crashes,
            timeout: None,
            socket: RefCell::new(socket),
            replies: ValueReader::new(wire::VALUE_BYTES_MAX),
            pushes: VecDeque::new(),
        })
    }

    /// The client that opened the connection.
    #[must_use]
    pub const fn client(&self) -> Node {
        self.client
    }

    /// Sets how long each read or write may wait, in simulated time.
    ///
    /// With zero, they fail with `WouldBlock` instead of waiting. Such a failure takes 100 microseconds, so that time passes in a
    /// loop that polls. With `None`, they fail with `Stuck` after ten minutes.
    ///
    /// # Errors
    /// For more than 24 hours.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) -> Result<()> {
        timeout.map(span).transpose()?;
        self.timeout = timeout;
        Ok(())
    }

    /// Turns TCP keepalive on or off. When the probes are not answered, reads and writes fail with `Unreachable`.
    ///
    /// # Errors
    /// If a setting is zero, or a duration is longer than 24 hours.
    pub fn set_keepalive(&mut self, keepalive: Option<Keepalive>) -> Result<()> {
        let (State::Connecting(peer) | State::Open(peer)) = &self.socket.get_mut().state else {
            return Ok(());
        };
        let Some(Keepalive {
            idle,
            interval,
            count,
        }) = keepalive
        else {
            peer.stop_keepalive();
            return Ok(());
        };

        if idle.is_zero() || interval.is_zero() || count == 0 {
            return Err(Error::misuse(
                "the settings of keepalive must be above zero",
            ));
        }
        peer.start_keepalive(span(idle)?, span(interval)?, count);
        Ok(())
    }

    /// Fails unless the process that has opened this connection is running.
    pub(crate) fn check_client(&self) -> Result<()> {
        let world = self.simulation.world();
        if world.running_client(self.client)?.crashes != self.crashes {
            return Err(Error::misuse(format!(
                "{} has been killed since it opened this connection",
                world.name(self.client)?
            )));
        }
        Ok(())
    }

    /// Waits until the attempt of [`Simulation::start_connect`] has ended.
    ///
    /// # Errors
    /// `Refused` if no process listens at the address, or the error of the timeout.
    pub fn finish_connect(&mut self) -> Result<()> {
        self.wait_for("the connection", |socket| {
            socket.check_connect();
            !matches!(socket.state, State::Connecting(_))
        })?;
        match &self.socket.get_mut().state {
            State::Failed(error) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Sends a command and returns its reply. If push messages of RESP3 arrive first, it keeps them for [`Self::receive`].
    ///
    /// # Errors
    /// `Reply` if the reply is an error. After any other error, the command may or may not have run. The connection is then
    /// closed, so that the next command cannot get a late reply.
    pub fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Result<Value> {
        let Some(name) = command.first() else {
            return Err(Error::misuse("the command is empty"));
        };
        self.check_client()?;

        let reply = self
            .send_all(&wire::request(command))
            .and_then(|()| self.read_reply(name.as_ref(), command.get(1).map(A::as_ref)));
        if reply
            .as_ref()
            .is_err_and(|error| error.kind() != ErrorKind::Reply)
        {
            self.close();
        }
        reply
    }

    /// Waits for the next reply or message, for example after `SUBSCRIBE`.
    ///
    /// # Errors
    /// `Reply` if the reply is an error, `Closed`, or the error of the timeout.
    pub fn receive(&mut self) -> Result<Value> {
        self.check_client()?;
        match self.pushes.pop_front() {
            Some(message) => Ok(message),
            None => self.read_value(),
        }
    }

    /// Waits for the reply to the command `name`.
    fn read_reply(&mut self, name: &[u8], first_argument: Option<&[u8]>) -> Result<Value> {
        loop {
            let value = self.read_value()?;

            // An earlier SUBSCRIBE has a confirmation for each of its channels.
            let names_other_channel = match (&value, first_argument) {
                (Value::Push(items), Some(wanted)) => {
                    !matches!(items.get(1), Some(Value::Bulk(channel)) if channel == wanted)
                }
                _ => false,
            };
            if wire::can_answer(&value, name) && !names_other_channel {
                return Ok(value);
            }
            self.pushes.push_back(value);
        }
    }

    fn read_value(&mut self) -> Result<Value> {
        loop {
            match self.replies.pull() {
                Ok(Some(Value::Error(text))) => {
                    return Err(Error::new(ErrorKind::Reply, String::from_utf8_lossy(&text)));
                }
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) => {}
                Err(why) => return Err(Error::new(ErrorKind::Closed, why.to_string())),
            }

            let bytes = self.recv(usize::MAX)?;
            if bytes.is_empty() {
                return Err(closed_by_server());
            }
            self.replies.push(&bytes);
        }
    }

    /// Closes the connection. Later reads and writes fail.
    pub(crate) fn close(&mut self) {
        let socket = self.socket.get_mut();
        socket.state = State::Failed(Error::new(
            ErrorKind::Closed,
            "an earlier error has closed the connection",
        ));
        socket.received.clear();
        self.pushes.clear();
    }

    pub(crate) fn is_ready(&self, interest: Interest) -> bool {
        if matches!(interest, Interest::Readable) && !self.pushes.is_empty() {
            return true;
        }

        self.socket.borrow_mut().is_ready(interest)
    }

    /// Waits for bytes, and returns at most `most`. Returns none at the end of the stream.
    pub(crate) fn recv(&mut self, most: usize) -> Result<Vec<u8>> {
        self.wait_for("a reply", |socket| socket.is_ready(Interest::Readable))?;

        let socket = self.socket.get_mut();
        if let State::Failed(error) = &socket.state
            && socket.received.is_empty()
        {
            return Err(error.clone());
        }
        let count = most.min(socket.received.len());
        Ok(socket.received.drain(..count).collect())
    }

    /// Waits for room, and sends as many bytes as fit.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<usize> {
        self.wait_for("room to send", |socket| {
            // The server may wait for the client to read the replies of a long pipeline.
            if !socket.is_ready(Interest::Writable) {
                socket.pull();
            }
            socket.is_ready(Interest::Writable)
        })?;

        let socket = self.socket.get_mut();
        match &mut socket.state {
            State::Open(peer) if !peer.is_broken() => {
                let count = peer.write(bytes);
                socket.tap.on_sent(&bytes[..count]);
                Ok(count)
            }
            State::Open(peer) => Err(socket.tap.fail(why_broken(peer))),
            State::Failed(error) => Err(error.clone()),
            State::Connecting(_) | State::Ended => Err(closed_by_server()),
        }
    }

    pub(crate) fn send_all(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.send(bytes)?..];
        }
        Ok(())
    }

    /// Lets time pass until `is_done` holds, or the timeout has passed.
    fn wait_for(&mut self, what: &str, is_done: fn(&mut Socket) -> bool) -> Result<()> {
        self.check_client()?;
        let deadline = self.simulation.world().deadline(self.timeout)?;
        let socket = self.socket.get_mut();
        while !is_done(socket) {
            if !self.simulation.world().step_towards(deadline) {
                return Err(socket.tap.fail(deadline.error(what)));
            }
        }
        Ok(())
    }
}

fn why_broken(peer: &SimPeer) -> Error {
    if peer.has_timed_out() {
        return Error::new(
            ErrorKind::Unreachable,
            "the keepalive probes were not answered",
        );
    }
    Error::new(ErrorKind::Closed, "connection reset")
}

fn closed_by_server() -> Error {
    Error::new(ErrorKind::Closed, "the server has closed the connection")
}

impl io::Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let bytes = self.recv(buffer.len())?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

impl io::Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.send(bytes)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
