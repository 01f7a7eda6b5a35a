//! The replication link between a server and the benchmark's [log](super::log), for both sides.
//!
//! A primary appends its changes and does not wait for the log, as with `replication-log`. A server with
//! `replicaof replication-log 0` gets an empty snapshot and then the whole log, so its offset is a position in the log.
//! The log has no snapshots: the primary must start without data.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::Wake as _;
use dovetail_seam::replication::{
    Boundary, ChangeBatch, LinkConnection, LinkEvent, LinkNotice, LinkRole, ReplicationLink,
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
    let mut system = system.with_options(["--replication-link", NAME]);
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

fn open(waker: Arc<Waker>) -> io::Result<Box<dyn ReplicationLink>> {
    let addr = std::env::var(ADDRESS).map_err(io::Error::other)?;
    let addr = addr.parse().map_err(io::Error::other)?;
    let (records, waiting) = channel();
    let producer = thread::Builder::new().spawn(move || produce(addr, &waiting))?;
    Ok(Box::new(LogLink {
        addr,
        waker,
        is_replica: false,
        records,
        producer: Some(producer),
    }))
}

fn connect_as(role: u8, addr: SocketAddr) -> io::Result<TcpStream> {
    let mut log = TcpStream::connect(addr)?;
    log.set_nodelay(true)?;
    log.write_all(&[role])?;
    Ok(log)
}

/// Appends the records to the log. It connects at the first one, so a replica never becomes a producer.
fn produce(addr: SocketAddr, records: &Receiver<Vec<u8>>) -> io::Result<()> {
    let Ok(first) = records.recv() else {
        return Ok(());
    };
    let mut log = connect_as(APPEND, addr)?;
    let mut all = std::iter::once(first).chain(records);
    all.try_for_each(|record| log.write_all(&record))
}

#[derive(Debug)]
struct LogLink {
    addr: SocketAddr,
    waker: Arc<Waker>,
    is_replica: bool,
    records: Sender<Vec<u8>>,
    producer: Option<JoinHandle<io::Result<()>>>,
}

impl ReplicationLink for LogLink {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_active(&self) -> bool {
        true
    }

    fn send(&mut self, changes: ChangeBatch<'_>) {
        if !self.is_replica && !changes.bytes.is_empty() {
            // This fails only if the producer has ended, which `take_notice` reports.
            self.records.send(record(changes.bytes)).ok();
        }
    }

    fn set_role(&mut self, role: LinkRole) {
        self.is_replica = role == LinkRole::Replica;
    }

    fn connect(&mut self) -> Option<Box<dyn LinkConnection>> {
        let (sender, events) = channel();
        let consumer = Consumer {
            addr: self.addr,
            waker: Arc::clone(&self.waker),
            sender,
        };
        Some(Box::new(Following {
            consumer: Some(consumer),
            requests: Vec::new(),
            events,
        }))
    }

    fn take_notice(&mut self) -> Option<LinkNotice> {
        let ended = self.producer.take_if(|thread| thread.is_finished())?;
        let error = ended.join().ok()?.err()?;
        Some(LinkNotice {
            is_problem: true,
            text: format!("Changes no longer reach the log: {error}"),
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
    waker: Arc<Waker>,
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
