//! The replication link between a server and the benchmark's [log](super::log), for both sides.
//!
//! A primary appends its changes and does not wait for the log, as with `replication-log`. A server with
//! `replicaof replication-log 0` gets an empty snapshot and then the whole log, so its offset is a position in the log.
//! The log has no snapshots: the primary must have no data until its link is publishing.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_backends::replication::on_thread;
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{
    Boundary, Feed, LinkConnection, LinkEvent, LinkRole, LinkSettings, LinkStatus, LinkUpdate,
    Piece, ReplicationLink, Upstream,
};
use dovetail_server::{Backends, LinkEntry};
use dovetail_testkit::Value;

use super::log::{APPEND, READ, record};
use crate::parameters::owned;
use crate::server::System;

/// The value of `replication-link`.
const NAME: &str = "bench-log";
/// The environment variable with the address of the log. A link has no directives of its own.
const ADDRESS: &str = "DOVETAIL_BENCH_LOG";

/// The answer to PSYNC: a replication ID, offset 0, and an RDB file without keys whose checksum is turned off.
const EMPTY_RESYNC: &[u8] = b"+FULLRESYNC 1111111111111111111111111111111111111111 0\r\n\
    $18\r\nREDIS0009\xff\0\0\0\0\0\0\0\0";
/// After so long without changes, the link tells the engine that it is still connected.
const HEARTBEAT: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 64 * 1024;

/// A copy of `system` that this program serves, with a link to the log at `addr`.
pub(super) fn system_with_link(system: &System, addr: SocketAddr) -> Result<System> {
    let program = std::env::current_exe().context("finding this program")?;
    let variable = format!("{ADDRESS}={addr}");
    let mut system = system.with_options([
        "--replication-link",
        NAME,
        "--repl-diskless-sync-delay",
        "0",
    ]);
    system.command = owned(&["env", &variable, &program.to_string_lossy(), "serve"]);
    Ok(system)
}

/// Adds the link to `backends` if [`system_with_link`] has started this process.
pub(crate) fn add_if_asked(backends: Backends) -> Result<Backends> {
    if std::env::var_os(ADDRESS).is_none() {
        return Ok(backends);
    }
    Ok(backends.with_link(LinkEntry::new(NAME, open))?)
}

fn open(LinkSettings { waker, .. }: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let addr = std::env::var(ADDRESS).map_err(io::Error::other)?;
    let addr = addr.parse().map_err(io::Error::other)?;

    let mut producer = Producer {
        addr,
        log: None,
        has_begun: false,
    };
    let store = on_thread(Arc::clone(&waker), move |piece| producer.store(piece))?;
    Ok(Box::new(LogLink {
        addr,
        feed: Feed::new(Arc::clone(&waker), store),
        waker,
        has_followed: false,
    }))
}

fn connect_as(role: u8, addr: SocketAddr) -> io::Result<TcpStream> {
    let mut log = TcpStream::connect(addr)?;
    log.set_nodelay(true)?;
    log.write_all(&[role])?;
    Ok(log)
}

/// Appends the changes of the primary to the log.
struct Producer {
    addr: SocketAddr,
    /// Opened at the first change, so a replica never becomes a producer.
    log: Option<TcpStream>,
    /// Whether the first snapshot, which is empty, has passed.
    has_begun: bool,
}

impl Producer {
    fn store(&mut self, piece: &Piece) -> io::Result<()> {
        match piece {
            Piece::SnapshotStart if self.has_begun => {
                return Err(io::Error::other(
                    "the log cannot start over from a snapshot",
                ));
            }
            Piece::SnapshotEnd(_) => self.has_begun = true,
            Piece::Changes { commands, .. } if !commands.is_empty() => {
                let log = match &mut self.log {
                    Some(log) => log,
                    None => self.log.insert(connect_as(APPEND, self.addr)?),
                };
                log.write_all(&record(commands))?;
            }
            _ => {}
        }
        Ok(())
    }
}

#[derive(Debug)]
struct LogLink {
    addr: SocketAddr,
    waker: Arc<dyn Wake>,
    feed: Feed,
    has_followed: bool,
}

impl ReplicationLink for LogLink {
    fn set_role(&mut self, role: LinkRole) {
        // The log has one producer in its life. A follower is promoted only to count the writes that it has.
        if role == LinkRole::Replica || !self.has_followed {
            self.feed.set_role(role);
        }
    }

    fn next_update(&mut self, now: Micros) -> Option<LinkUpdate> {
        self.feed.next_update(now)
    }

    fn status(&self) -> LinkStatus {
        self.feed.status()
    }

    fn upstream(&mut self) -> Option<&mut dyn Upstream> {
        Some(self)
    }
}

impl Upstream for LogLink {
    fn connect(&mut self) -> Box<dyn LinkConnection> {
        self.has_followed = true;

        let (sender, events) = channel();
        let consumer = Consumer {
            addr: self.addr,
            waker: Arc::clone(&self.waker),
            sender,
        };
        Box::new(Following {
            consumer: Some(consumer),
            requests: Vec::new(),
            events,
        })
    }
}

/// The connection on which the link acts as the primary of its server.
#[derive(Debug)]
struct Following {
    /// Moves to its own thread at the end of the handshake.
    consumer: Option<Consumer>,
    /// The part of the handshake that has no answer yet.
    requests: Vec<u8>,
    events: Receiver<LinkEvent>,
}

impl LinkConnection for Following {
    fn next_event(&mut self) -> Option<LinkEvent> {
        self.events.try_recv().ok()
    }

    /// Answers the handshake. After it the engine sends only acknowledgements, which a log does not need.
    fn send(&mut self, output: &ReplyBuf, _: Option<Boundary>) {
        let Some(consumer) = self.consumer.take() else {
            return;
        };

        self.requests.extend(output.to_vec());
        while let Ok(Some((request, len))) = Value::decode(&self.requests) {
            self.requests.drain(..len);
            let answer: &[u8] = match request.elements().first().and_then(Value::bytes) {
                Some(b"PING") => b"+PONG\r\n",
                Some(b"PSYNC") => {
                    consumer.report(LinkEvent::Received(EMPTY_RESYNC.to_vec()));
                    thread::spawn(move || consumer.run());
                    return;
                }
                _ => b"+OK\r\n",
            };
            consumer.report(LinkEvent::Received(answer.to_vec()));
        }
        self.consumer = Some(consumer);
    }

    fn unsent(&self) -> usize {
        0
    }
}

/// Reads the log for the engine.
#[derive(Debug)]
struct Consumer {
    addr: SocketAddr,
    waker: Arc<dyn Wake>,
    sender: Sender<LinkEvent>,
}

impl Consumer {
    /// Passes an event to the engine. Returns false if the engine has closed the connection.
    fn report(&self, event: LinkEvent) -> bool {
        let is_open = self.sender.send(event).is_ok();
        self.waker.wake();
        is_open
    }

    fn run(self) {
        // The engine logs the end of the connection, whatever its cause.
        self.read_log().ok();
        self.report(LinkEvent::Closed);
    }

    fn read_log(&self) -> io::Result<()> {
        let mut log = connect_as(READ, self.addr)?;
        log.set_read_timeout(Some(HEARTBEAT))?;
        let mut bytes = vec![0; READ_BYTES];
        loop {
            let event = match log.read(&mut bytes) {
                Ok(0) => return Ok(()),
                Ok(len) => LinkEvent::Received(bytes[..len].to_vec()),
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::Interrupted => LinkEvent::Alive,
                    _ => return Err(error),
                },
            };
            if !self.report(event) {
                return Ok(());
            }
        }
    }
}
