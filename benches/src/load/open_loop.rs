//! A load at a fixed rate that does not wait for replies.
//!
//! One thread sends every request when it is due, over many connections in turn, whether or not the
//! earlier requests are answered. So a slow server gets as many requests as a fast one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_backends::poller::epoll::Epoll;
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{Event, Poller as _, WaitOptions};

use super::background::{Worker, requests_due};
use super::generator::{REPLY_TIMEOUT, index_by_slot, open_connections};
use super::keys::KeyStream;
use super::replies::{ReplyCounts, Scanner};
use super::request::Ring;

/// The longest wait for replies before the thread sends the requests that are due by then.
const PAUSE: Micros = Micros(1_000);

/// A load that runs in the background.
#[derive(Debug)]
pub(crate) struct OpenLoop {
    thread: Worker<ReplyCounts>,
}

impl OpenLoop {
    /// Opens `connections` connections and starts to send `rate` batches of `ring` per second.
    ///
    /// # Errors
    /// If the server does not accept a connection.
    pub(crate) fn start(
        addr: SocketAddr,
        connections: usize,
        rate: u32,
        ring: Ring,
        keys: KeyStream,
    ) -> Result<Self> {
        let mut sender = Sender::connect(addr, connections.max(1), ring, keys)?;
        let rate = f64::from(rate);
        let thread = Worker::start(move |stop| sender.run(rate, stop));
        Ok(Self { thread })
    }

    /// Whether the load has ended because of an error, which [`Self::finish`] returns.
    pub(crate) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }

    /// Tells the load to stop, and does not wait for it.
    pub(crate) fn ask_to_stop(&self) {
        self.thread.ask_to_stop();
    }

    /// Stops the load, waits for the outstanding replies, and returns the counts of all replies.
    ///
    /// # Errors
    /// If the server closed a connection or stopped answering.
    pub(crate) fn finish(self) -> Result<ReplyCounts> {
        self.thread.finish()
    }
}

/// The connections, and what is sent over them.
#[derive(Debug)]
struct Sender {
    poller: Epoll,
    connections: Vec<Connection>,
    index_by_slot: Vec<usize>,
    /// The connection that sends the next batch.
    next: usize,
    ring: Ring,
    keys: KeyStream,
    sent: u64,
    counts: ReplyCounts,
}

#[derive(Debug)]
struct Connection {
    conn: ConnId,
    scanner: Scanner,
    output: ReplyBuf,
}

impl Sender {
    fn connect(addr: SocketAddr, connections: usize, ring: Ring, keys: KeyStream) -> Result<Self> {
        let mut poller = Epoll::open(connections)?;
        let conns = open_connections(&mut poller, addr, connections)?;
        let index_by_slot = index_by_slot(&conns);
        let connection = |conn| Connection {
            conn,
            scanner: Scanner::default(),
            output: ReplyBuf::new(),
        };
        Ok(Self {
            poller,
            connections: conns.into_iter().map(connection).collect(),
            index_by_slot,
            next: 0,
            ring,
            keys,
            sent: 0,
            counts: ReplyCounts::default(),
        })
    }

    fn run(&mut self, rate: f64, stop: &AtomicBool) -> Result<ReplyCounts> {
        let begin = Instant::now();
        let mut batches = 0;
        let mut last_reply = begin;
        loop {
            if !stop.load(Ordering::Relaxed) {
                let due = requests_due(begin.elapsed(), rate);
                self.send(due - batches);
                batches = due;
            } else if self.counts.replies >= self.sent {
                return Ok(std::mem::take(&mut self.counts));
            }
            self.poller.wait(WaitOptions {
                timeout: Some(PAUSE),
                min_events: 0,
                max_delay: Micros(0),
            })?;
            if self.receive()? || self.counts.replies >= self.sent {
                last_reply = Instant::now();
            }
            ensure_answers(last_reply.elapsed())?;
        }
    }

    /// Sends the next `batches` batches, each over the next connection.
    fn send(&mut self, batches: u64) {
        let first = self.next;
        for _ in 0..batches {
            let batch = self.ring.next();
            batch.write(&mut self.keys, self.connections[self.next].output.tail());
            self.sent += batch.requests();
            self.next = (self.next + 1) % self.connections.len();
        }
        // A poller takes the output of a connection once in a turn.
        let used = usize::try_from(batches).unwrap_or(usize::MAX);
        for offset in 0..used.min(self.connections.len()) {
            let index = (first + offset) % self.connections.len();
            let connection = &mut self.connections[index];
            self.poller.send(connection.conn, &mut connection.output);
        }
    }

    /// Counts the replies that have arrived. Returns whether there was any input.
    fn receive(&mut self) -> Result<bool> {
        let mut has_input = false;
        while let Some(event) = self.poller.next() {
            match event {
                Event::Received { conn, bytes } => {
                    let connection = &mut self.connections[self.index_by_slot[conn.index()]];
                    connection.scanner.feed(bytes, &mut self.counts)?;
                    has_input = true;
                }
                Event::Closed { result, .. } => bail!("a connection ended: {result:?}"),
                Event::EndOfInput { .. } => bail!("the server closed a connection"),
                _ => {}
            }
        }
        Ok(has_input)
    }
}

fn ensure_answers(silence: Duration) -> Result<()> {
    if silence > REPLY_TIMEOUT {
        bail!(
            "the server has not answered for {} s",
            REPLY_TIMEOUT.as_secs()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;
    use std::thread;

    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::load::keys::Distribution;
    use crate::load::request::{MixOrder, Request};

    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

    fn start(addr: SocketAddr, connections: usize) -> OpenLoop {
        let ping = [(Request::of(1).arg(b"PING"), 1)];
        let mut rng = SmallRng::seed_from_u64(1);
        let ring = Ring::new(&ping, 1, MixOrder::AsGiven, &mut rng);
        let keys = KeyStream::new(Distribution::Uniform, 1, 1);
        OpenLoop::start(addr, connections, 10_000, ring, keys).unwrap()
    }

    #[test]
    fn requests_are_sent_while_no_reply_comes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let (ready, many_came) = mpsc::channel();
        let server = thread::spawn(move || {
            let (mut silent, _) = listener.accept().unwrap();
            let mut requests = vec![0; 100 * PING.len()];
            silent.read_exact(&mut requests).unwrap();
            assert_eq!(requests, PING.repeat(100));
            ready.send(()).unwrap();
            // Answer everything, until the client has all replies and closes the connection.
            silent.write_all(&b"+PONG\r\n".repeat(100)).unwrap();
            let mut answered = 100;
            let mut bytes = requests.len();
            let mut chunk = [0; 4096];
            loop {
                let count = silent.read(&mut chunk).unwrap_or(0);
                if count == 0 {
                    return answered;
                }
                bytes += count;
                let complete = bytes / PING.len();
                let replies = b"+PONG\r\n".repeat(complete - answered);
                silent.write_all(&replies).unwrap();
                answered = complete;
            }
        });
        let load = start(addr, 1);
        many_came.recv().unwrap();
        let counts = load.finish().unwrap();
        assert_eq!(counts.replies, server.join().unwrap() as u64);
    }

    #[test]
    fn closed_connection_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let load = start(addr, 2);
        drop((listener.accept().unwrap(), listener.accept().unwrap()));
        while !load.has_failed() {
            thread::yield_now();
        }
        assert!(load.finish().is_err());
    }
}
