//! Many connections to one server, served by one thread. All loads with several connections use them.
//!
//! A connection to a cluster is a client with one socket to each primary. Its replies count in the order of its requests.

use std::io::{BufRead as _, ErrorKind, Write as _};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Error, Result, bail, ensure};
use dovetail_backends::poller::Standard;
use dovetail_backends::sys::process::{descriptors_in_use, raise_descriptor_limit};
use dovetail_backends::sys::socket::{enable_timestamps, last_arrival, take_departure};
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{self, Event, OpenOptions, Poller as _, Switchable as _};
use dovetail_testkit::value::write_request;
use rustls::ClientConnection;

use super::endpoint::{Endpoint, login_failure};
use super::replies::{ReplyCounts, Scanner};
use super::router::{InOrder, Router};
use crate::compare::interrupt;

/// A load fails if the server sends nothing for this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The usual timeout of a wait for events. The wait must end now and then, so that a silent server is noticed.
pub(super) const LONG_WAIT: Micros = Micros::from_secs(1);
/// The most connection attempts at the same time. It must stay below the listen backlog of every server.
const MAX_CONNECTING: usize = 100;
/// The files that this process may open while the connections last.
const SPARE_DESCRIPTORS: usize = 1_000;

/// An event on one connection. The first field is the index of the connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// Data has arrived and has completed this many replies, possibly 0.
    Replies(usize, u64),
    /// The server has closed the connection.
    End(usize),
}

/// When a send has left a socket, and when its unread input has arrived, as far as the system tells.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timestamps {
    pub(super) departure: Option<Instant>,
    pub(super) arrival: Option<Instant>,
}

/// The connections, numbered from 0.
#[derive(Debug)]
pub(super) struct Connections {
    poller: Standard,
    /// For each connection, one socket to each node.
    sockets: Vec<Socket>,
    socket_by_slot: Vec<usize>,
    cluster: Option<Box<Cluster>>,
    /// Why a send has failed. The next wait reports it.
    failure: Option<Error>,
}

#[derive(Debug)]
struct Socket {
    conn: ConnId,
    scanner: Scanner,
    /// The requests that wait to be sent, in plain text.
    output: ReplyBuf,
    tls: Option<Box<ClientConnection>>,
}

#[derive(Debug)]
struct Cluster {
    router: Router,
    nodes: usize,
    /// For each connection: the requests that are not routed yet, and the order of its replies.
    clients: Vec<(Vec<u8>, InOrder)>,
}

impl Connections {
    /// Opens `count` connections, a limited number at a time. All have finished their handshakes and logins.
    pub(super) fn open(endpoint: impl Into<Endpoint>, count: usize) -> Result<Self> {
        let endpoint = endpoint.into();
        // The reply proves that the server has finished the handshake, too.
        Self::open_with(&endpoint, count, endpoint.tls.is_some())
    }

    /// Like [`Self::open`], and each has got a reply. So the server has accepted them all, and its listen backlog never overflows.
    pub(super) fn open_accepted(endpoint: impl Into<Endpoint>, count: usize) -> Result<Self> {
        Self::open_with(&endpoint.into(), count, true)
    }

    fn open_with(endpoint: &Endpoint, count: usize, sends_ping: bool) -> Result<Self> {
        let mut greeting = endpoint.login.commands();
        greeting.extend(sends_ping.then(|| vec!["PING".to_owned()]));

        let nodes = endpoint.nodes.len();
        let total = count * nodes;
        raise_descriptor_limit((descriptors_in_use() + total + SPARE_DESCRIPTORS) as u64)?;
        let mut opened = Self {
            poller: Standard::open(OpenOptions::expecting(total))?,
            sockets: Vec::with_capacity(total),
            socket_by_slot: Vec::new(),
            cluster: None,
            failure: None,
        };

        for first in (0..total).step_by(MAX_CONNECTING) {
            for index in first..total.min(first + MAX_CONNECTING) {
                let node = &endpoint.nodes[index % nodes];
                let peer = poller::Endpoint::Ip(node.addr);
                let conn = opened.poller.connect(poller::Target::plain(&peer))?;
                let slots = opened.socket_by_slot.len().max(conn.index() + 1);
                opened.socket_by_slot.resize(slots, usize::MAX);
                opened.socket_by_slot[conn.index()] = index;
                opened.sockets.push(Socket {
                    conn,
                    scanner: Scanner::default(),
                    output: ReplyBuf::new(),
                    tls: endpoint.session(node)?.map(Box::new),
                });
            }
            opened.await_connected(opened.sockets.len() - first)?;
            opened.greet(&greeting, first)?;
        }

        opened.cluster = Router::of(endpoint)?.map(|router| {
            Box::new(Cluster {
                router,
                nodes,
                clients: vec![(Vec::new(), InOrder::new(nodes)); count],
            })
        });
        Ok(opened)
    }

    fn await_connected(&mut self, mut pending: usize) -> Result<()> {
        let begin = Instant::now();
        while pending > 0 {
            ensure_answers(begin)?;
            self.await_events(LONG_WAIT)?;
            while let Some(event) = self.poller.next() {
                match event {
                    Event::Connected { result, .. } => {
                        result?;
                        pending -= 1;
                    }
                    Event::Closed { .. } | Event::EndOfInput { .. } => bail!(self.refusal()),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Makes the TLS handshakes of the sockets from `first` on, and sends them the `commands`.
    fn greet(&mut self, commands: &[Vec<String>], first: usize) -> Result<()> {
        let sockets = first..self.sockets.len();
        for socket in &mut self.sockets[sockets.clone()] {
            for command in commands {
                write_request(command, socket.output.tail());
            }
        }

        let begin = Instant::now();
        let mut counts = ReplyCounts::default();
        while counts.replies < (commands.len() * sockets.len()) as u64 {
            ensure_answers(begin)?;
            for index in sockets.clone() {
                self.send_socket(index);
            }
            self.await_events(LONG_WAIT)?;
            while let Some(arrival) = self.arrival(&mut counts)? {
                match (&counts.first_error, arrival) {
                    (Some(error), _) if !error.starts_with("ERR max number of clients") => {
                        bail!(login_failure(error))
                    }
                    (Some(_), _) | (_, Arrival::End(_)) => bail!(self.refusal()),
                    (None, Arrival::Replies(..)) => {}
                }
            }
        }
        Ok(())
    }

    fn refusal(&self) -> String {
        format!(
            "the server closed a connection while {} were being opened. It may have reached `maxclients`, which its limit of open \
             files can lower",
            self.sockets.len()
        )
    }

    /// The buffer for the next requests of a connection.
    #[inline]
    pub(super) fn output_of(&mut self, index: usize) -> &mut Vec<u8> {
        match &mut self.cluster {
            None => self.sockets[index].output.tail(),
            Some(cluster) => &mut cluster.clients[index].0,
        }
    }

    /// Sends the output buffer of a connection. The poller accepts only one send per connection between two waits.
    #[inline]
    pub(super) fn send_output(&mut self, index: usize) {
        let Some(cluster) = &mut self.cluster else {
            return self.send_socket(index);
        };
        let sockets = index * cluster.nodes..(index + 1) * cluster.nodes;
        if let Err(error) = cluster.route(index, &mut self.sockets[sockets.clone()]) {
            self.failure = Some(error);
        }
        sockets.for_each(|at| self.send_socket(at));
    }

    #[inline]
    fn send_socket(&mut self, at: usize) {
        let socket = &mut self.sockets[at];
        if let Some(tls) = &mut socket.tls
            && let Err(error) = encrypt(tls, socket.output.tail())
        {
            self.failure = Some(error);
        } else if !socket.output.is_empty() {
            self.poller.send(socket.conn, &mut socket.output);
        }
    }

    /// Sleeps until something has arrived, but not for longer than `timeout`.
    pub(super) fn await_events(&mut self, timeout: Micros) -> Result<()> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        interrupt::ensure_none()?;
        Ok(self.poller.wait(Some(timeout))?)
    }

    /// Has the kernel note when bytes leave and arrive. The caller must take these [`Self::timestamps`] after each wait.
    pub(super) fn enable_timestamps(&self) -> Result<()> {
        let sockets = self.sockets.iter();
        let mut descriptors = sockets.filter_map(|socket| self.poller.socket(socket.conn));
        Ok(descriptors.try_for_each(enable_timestamps)?)
    }

    /// The timestamps of the sockets that the last wait has found ready, with their indexes. Take them before the events.
    pub(super) fn timestamps(&self) -> impl Iterator<Item = (usize, Timestamps)> {
        let instant = |time: SystemTime| {
            let age = time.elapsed().ok()?;
            Instant::now().checked_sub(age)
        };
        self.poller.ready_connections().filter_map(move |conn| {
            let socket = self.poller.socket(conn)?;
            let timestamps = Timestamps {
                departure: take_departure(socket).and_then(instant),
                arrival: last_arrival(socket).and_then(instant),
            };
            Some((self.socket_by_slot[conn.index()], timestamps))
        })
    }

    /// Takes the next event of the last wait, and adds the replies in it to `counts`. `None` if no event is left.
    #[inline]
    pub(super) fn arrival(&mut self, counts: &mut ReplyCounts) -> Result<Option<Arrival>> {
        self.arrival_with(counts, |_, _| {})
    }

    /// Like [`Self::arrival`]. `read` gets the index of the connection and the bytes that have arrived.
    #[inline]
    pub(super) fn arrival_with(
        &mut self,
        counts: &mut ReplyCounts,
        mut read: impl FnMut(usize, &[u8]),
    ) -> Result<Option<Arrival>> {
        while let Some(event) = self.poller.next() {
            match event {
                Event::Received { conn, bytes } => {
                    let index = self.socket_by_slot[conn.index()];
                    let Socket { scanner, tls, .. } = &mut self.sockets[index];
                    let nodes = self.cluster.as_ref().map_or(1, |cluster| cluster.nodes);
                    let mut feed = |plain: &[u8]| {
                        read(index / nodes, plain);
                        scanner.feed(plain, counts)
                    };
                    let replies = match tls {
                        None => feed(bytes)?,
                        Some(tls) => decrypt(tls, bytes, feed)?,
                    };

                    return Ok(Some(match &mut self.cluster {
                        None => Arrival::Replies(index, replies),
                        Some(cluster) => cluster.arrived(index, replies),
                    }));
                }
                Event::EndOfInput { conn } | Event::Closed { conn, .. } => {
                    let nodes = self.cluster.as_ref().map_or(1, |cluster| cluster.nodes);
                    return Ok(Some(Arrival::End(
                        self.socket_by_slot[conn.index()] / nodes,
                    )));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

impl Cluster {
    /// Moves the requests of a connection to its `sockets`. Those without a key always go to the same node.
    fn route(&mut self, index: usize, sockets: &mut [Socket]) -> Result<()> {
        let (requests, order) = &mut self.clients[index];
        let routed = self.router.split(requests, |node, request| {
            let node = node.unwrap_or(index % sockets.len());
            sockets[node].output.tail().extend_from_slice(request);
            order.sent_to(node);
        });
        requests.clear();
        routed
    }

    fn arrived(&mut self, socket: usize, replies: u64) -> Arrival {
        let index = socket / self.nodes;
        let order = &mut self.clients[index].1;
        Arrival::Replies(index, order.arrived(socket % self.nodes, replies))
    }
}

/// Replaces the plain text in `bytes` by the TLS records that are ready. During a handshake the session keeps the text.
fn encrypt(tls: &mut ClientConnection, bytes: &mut Vec<u8>) -> Result<()> {
    tls.set_buffer_limit(None);
    tls.writer().write_all(bytes)?;
    bytes.clear();
    while tls.wants_write() {
        tls.write_tls(bytes)?;
    }
    Ok(())
}

/// Passes the plain text of `records` to `feed`, and returns the sum of its results.
fn decrypt(
    tls: &mut ClientConnection,
    mut records: &[u8],
    mut feed: impl FnMut(&[u8]) -> Result<u64>,
) -> Result<u64> {
    let mut replies = 0;
    // After the server's close_notify, the session reads nothing.
    while !records.is_empty() && tls.read_tls(&mut records)? > 0 {
        tls.process_new_packets().context("TLS")?;
        let mut reader = tls.reader();
        loop {
            let plain = match reader.fill_buf() {
                Ok([]) => break,
                Ok(plain) => plain,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            };
            replies += feed(plain)?;
            let length = plain.len();
            reader.consume(length);
        }
    }
    Ok(replies)
}

/// Fails if the server has sent nothing for too long since `last`.
pub(super) fn ensure_answers(last: Instant) -> Result<()> {
    let seconds = REPLY_TIMEOUT.as_secs();
    ensure!(
        last.elapsed() < REPLY_TIMEOUT,
        "the server has not answered for {seconds} s"
    );
    Ok(())
}
