//! The environment of a poller test: real or simulated sockets.

use dovetail_backends::poller::due::Due;
use dovetail_backends::poller::threads::SystemPoller;
use dovetail_backends::poller::{ListenSocket, Sockets};
use dovetail_backends::sys::socket;
use dovetail_base::{ConnId, ListenerId};
use dovetail_seam::poller::{
    Endpoint, OpenOptions, Poller, SocketOptions, Switchable, SystemError, Target,
};
use dovetail_tests::sim::{SimNetwork, SimPeer, SimPoller};
use std::io::{ErrorKind, Read, Write};
use std::marker::PhantomData;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

/// The result of a non-blocking read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// This many bytes were read.
    Bytes(usize),
    /// No bytes are available yet.
    Nothing,
    /// The connection was closed or reset.
    End,
}

/// The other side of a connection. Its calls never block.
///
/// ```
/// use dovetail_backends::poller::epoll::Epoll;
/// use dovetail_conformance::pollers::environment::{Environment, KernelSockets, Peer, ReadResult};
///
/// let mut environment = KernelSockets::<Epoll>::new();
/// let (_listener, address) = environment.listen();
/// let mut peer = environment.connect(&address).unwrap();
/// assert_eq!(peer.write(b"PING\r\n"), 6);
/// // No poller serves the listener, so no reply comes.
/// assert_eq!(peer.read(&mut Vec::new()), ReadResult::Nothing);
/// ```
pub trait Peer {
    /// Writes bytes; returns how many were accepted.
    fn write(&mut self, bytes: &[u8]) -> usize;
    /// Appends all available bytes to `into`.
    fn read(&mut self, into: &mut Vec<u8>) -> ReadResult;
    /// Closes the sending direction.
    fn finish(&mut self);
    /// Resets the connection.
    fn reset(self);
}

/// Creates pollers of one kind, and peers that connect to them. [`poller!`](crate::poller) uses [`KernelSockets`].
///
/// ```
/// use dovetail_backends::poller::epoll::Epoll;
/// use dovetail_conformance::pollers::environment::{Environment, KernelSockets};
///
/// let mut environment = KernelSockets::<Epoll>::new();
/// let _poller: Epoll = environment.open();
/// let (_listener, address) = environment.listen();
/// assert!(environment.connect(&address).is_some());
/// ```
pub trait Environment {
    /// How many times random traffic is sent, each time with another seed.
    const SOAK_SEEDS: u64 = 3;
    /// Whether the poller transfers all that it may. The simulated one picks random lengths and connections instead.
    const IS_EAGER: bool = true;
    /// The poller.
    type P: Switchable;
    /// The other side of connections.
    type Peer: Peer;
    /// A new environment.
    fn new() -> Self;
    /// An open poller.
    fn open(&mut self) -> Self::P;
    /// Prepares a poller that is open and has its sockets.
    fn configure(_poller: &mut Self::P) {}
    /// A new listener and its address.
    fn listen(&mut self) -> (<Self::P as Poller>::ListenSocket, Endpoint);
    /// The id of a listener for this kind of clients.
    fn listener(number: u32) -> ListenerId {
        ListenerId::clients(number)
    }
    /// Connects to a listener; `None` when it refuses.
    fn connect(&mut self, to: &Endpoint) -> Option<Self::Peer>;
    /// Lets the poller connect to one of its own listeners.
    fn connect_from(poller: &mut Self::P, to: &Endpoint) -> Result<ConnId, SystemError> {
        poller.connect(Target::plain(to))
    }
    /// The work that the next waits of this thread must do, according to the kernel. A case fails early if they do not.
    fn due(_poller: &mut Self::P) -> Vec<Due> {
        Vec::new()
    }
}

/// A poller over the kernel's sockets. Each such poller implements this trait automatically.
///
/// ```
/// use dovetail_backends::poller::epoll::Epoll;
/// use dovetail_conformance::pollers::environment::SocketPoller;
///
/// fn fits_the_suite<P: SocketPoller>() {}
/// fits_the_suite::<Epoll>();
/// ```
pub trait SocketPoller: Switchable<ListenSocket = ListenSocket, Sockets = Sockets> {}
impl<P: Switchable<ListenSocket = ListenSocket, Sockets = Sockets>> SocketPoller for P {}

/// Real sockets with one of the pollers.
#[derive(Debug)]
pub struct KernelSockets<P>(PhantomData<P>);

impl<P: SystemPoller> Environment for KernelSockets<P> {
    type P = P;
    type Peer = SocketPeer;

    fn new() -> Self {
        Self(PhantomData)
    }

    fn open(&mut self) -> P {
        P::open(OpenOptions::expecting(16)).unwrap()
    }

    fn listen(&mut self) -> (ListenSocket, Endpoint) {
        tcp_listen_socket("127.0.0.1:0")
    }

    fn connect(&mut self, to: &Endpoint) -> Option<SocketPeer> {
        SocketPeer::connect(to)
    }

    fn due(poller: &mut P) -> Vec<Due> {
        poller.sockets().due().unwrap()
    }
}

/// Real sockets with threads over one of the pollers. `THREADS` includes that of the event loop. If there are others,
/// they serve the connections all the time.
#[derive(Debug)]
pub struct ThreadedSockets<P, const THREADS: u32 = 4>(PhantomData<P>);

impl<P: SocketPoller, const THREADS: u32> Environment for ThreadedSockets<P, THREADS> {
    type P = P;
    type Peer = SocketPeer;

    fn new() -> Self {
        Self(PhantomData)
    }

    fn open(&mut self) -> P {
        let mut poller = P::open(OpenOptions::expecting(16)).unwrap();
        Self::configure(&mut poller);
        poller
    }

    fn configure(poller: &mut P) {
        assert!(P::LAYERS.threads);
        poller.set_options(SocketOptions {
            io_threads: THREADS,
            io_threads_always: THREADS > 1,
            ..SocketOptions::default()
        });
    }

    fn listen(&mut self) -> (ListenSocket, Endpoint) {
        tcp_listen_socket("127.0.0.1:0")
    }

    fn connect(&mut self, to: &Endpoint) -> Option<SocketPeer> {
        SocketPeer::connect(to)
    }
}

/// A listener on `address`, with its actual address.
pub(crate) fn tcp_listen_socket(address: &str) -> (ListenSocket, Endpoint) {
    let listen_socket = socket::listen_tcp(address.parse().unwrap(), 511).unwrap();
    let at = socket::local(listen_socket.as_fd()).unwrap();
    (listen_socket, at)
}

/// A peer with a real socket.
#[derive(Debug)]
pub enum SocketPeer {
    /// Over TCP.
    Tcp(TcpStream),
    /// Over a unix socket.
    Unix(UnixStream),
}

impl SocketPeer {
    /// Connects; `None` when refused.
    pub(crate) fn connect(to: &Endpoint) -> Option<Self> {
        match to {
            Endpoint::Ip(addr) => {
                let line = TcpStream::connect(addr).ok()?;
                line.set_nonblocking(true).unwrap();
                line.set_nodelay(true).unwrap();
                Some(Self::Tcp(line))
            }
            Endpoint::Unix(path) => {
                let line = UnixStream::connect(path).ok()?;
                line.set_nonblocking(true).unwrap();
                Some(Self::Unix(line))
            }
        }
    }

    /// Moves the socket to a descriptor of at least `least`.
    pub(crate) fn with_high_descriptor(self, least: i32) -> Self {
        match self {
            Self::Tcp(line) => Self::Tcp(socket::duplicate(line.as_fd(), least).unwrap().into()),
            Self::Unix(line) => Self::Unix(socket::duplicate(line.as_fd(), least).unwrap().into()),
        }
    }
}

impl Peer for SocketPeer {
    fn write(&mut self, bytes: &[u8]) -> usize {
        let written = match self {
            Self::Tcp(line) => line.write(bytes),
            Self::Unix(line) => line.write(bytes),
        };
        // An error counts as 0 bytes: the peer notices the end of the connection when it reads.
        written.unwrap_or(0)
    }

    fn read(&mut self, into: &mut Vec<u8>) -> ReadResult {
        let mut chunk = vec![0; 64 * 1024];
        let got = match self {
            Self::Tcp(line) => line.read(&mut chunk),
            Self::Unix(line) => line.read(&mut chunk),
        };
        match got {
            Ok(0) => ReadResult::End,
            Ok(len) => {
                into.extend_from_slice(&chunk[..len]);
                ReadResult::Bytes(len)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => ReadResult::Nothing,
            Err(_) => ReadResult::End,
        }
    }

    fn finish(&mut self) {
        let done = match self {
            Self::Tcp(line) => line.shutdown(Shutdown::Write),
            Self::Unix(line) => line.shutdown(Shutdown::Write),
        };
        done.unwrap();
    }

    fn reset(self) {
        // Closing a TCP socket without lingering sends a reset. Unix sockets can only be closed.
        if let Self::Tcp(line) = &self {
            socket::set_abort_on_close(line.as_fd()).unwrap();
        }
    }
}

/// Simulated sockets with the simulated poller.
#[derive(Debug)]
pub(crate) struct SimulatedSockets {
    net: SimNetwork,
}

impl Environment for SimulatedSockets {
    const IS_EAGER: bool = false;
    type P = SimPoller;
    type Peer = SimPeer;

    fn new() -> Self {
        Self {
            net: SimNetwork::new(0x5eed),
        }
    }

    fn open(&mut self) -> SimPoller {
        SimPoller::over(&self.net)
    }

    fn listen(&mut self) -> (<SimPoller as Poller>::ListenSocket, Endpoint) {
        self.net.listen()
    }

    fn connect(&mut self, to: &Endpoint) -> Option<SimPeer> {
        self.net.connect(to)
    }
}

impl Peer for SimPeer {
    fn write(&mut self, bytes: &[u8]) -> usize {
        self.write(bytes)
    }

    fn read(&mut self, into: &mut Vec<u8>) -> ReadResult {
        match self.read(into) {
            Some(0) => ReadResult::Nothing,
            Some(len) => ReadResult::Bytes(len),
            None => ReadResult::End,
        }
    }

    fn finish(&mut self) {
        Self::finish(self);
    }

    fn reset(self) {
        Self::reset(self);
    }
}
