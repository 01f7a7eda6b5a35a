//! Sends requests when they are due, however many their connection has in flight.
//!
//! The replay of a recording does that, and so does a load in the background, which a slow server gets at the same
//! rate as a fast one.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_base::Micros;

use super::connections::{Arrival, Connections, ensure_answers};
use super::endpoint::Endpoint;
use super::generator::Outcome;
use super::replies::ReplyCounts;
use super::request::Requests;
use super::worker::Worker;

/// The timeout of each wait for replies. After it, the thread sends the requests that have become due.
const LONGEST_WAIT: Micros = Micros(1_000);

/// Connections whose pipelines have no limit.
#[derive(Debug)]
pub(super) struct Pipelines {
    connections: Connections,
    /// For each request in flight on each connection, the time from which its latency counts; `None` if it is not
    /// measured.
    starts: Vec<VecDeque<Option<Instant>>>,
    in_flight: usize,
    /// The connections with requests that are written and not sent.
    unsent: Vec<usize>,
    /// The last reply, or the last request that found nothing in flight.
    last_event: Instant,
    outcome: Outcome,
}

impl Pipelines {
    pub(super) fn open(addr: impl Into<Endpoint>, count: usize) -> Result<Self> {
        Ok(Self {
            connections: Connections::open(addr, count)?,
            starts: vec![VecDeque::new(); count],
            in_flight: 0,
            unsent: Vec::new(),
            last_event: Instant::now(),
            outcome: Outcome::default(),
        })
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn in_flight_on(&self, index: usize) -> usize {
        self.starts[index].len()
    }

    /// Lets `write` append requests to a connection. It returns their number.
    pub(super) fn write(
        &mut self,
        index: usize,
        start: Option<Instant>,
        write: impl FnOnce(&mut Vec<u8>) -> u64,
    ) {
        if self.in_flight == 0 {
            self.last_event = Instant::now();
        }
        for _ in 0..write(self.connections.output_of(index)) {
            self.starts[index].push_back(start);
            self.in_flight += 1;
        }
        self.unsent.push(index);
    }

    /// Sends what has been written. [`Self::receive`] must be called before the next send.
    pub(super) fn send(&mut self) {
        self.unsent.sort_unstable();
        self.unsent.dedup();
        for index in self.unsent.drain(..) {
            self.connections.send_output(index);
        }
    }

    /// Waits for events once and counts the replies. Returns whether anything has arrived.
    pub(super) fn receive(&mut self, timeout: Micros) -> Result<bool> {
        self.connections.await_events(timeout)?;
        let mut has_arrived = false;
        while let Some(arrival) = self.connections.arrival(&mut self.outcome.counts)? {
            let (index, replies) = match arrival {
                Arrival::Replies(index, replies) => (index, usize::try_from(replies)?),
                Arrival::End(index) => bail!("the server closed connection {index}"),
            };
            ensure!(
                replies <= self.starts[index].len(),
                "the server sent more replies than there were requests"
            );

            has_arrived = true;
            self.last_event = Instant::now();
            self.in_flight -= replies;
            for start in self.starts[index].drain(..replies).flatten() {
                self.outcome.requests += 1;
                self.outcome.latencies.record(self.last_event - start, 1);
            }
        }

        if self.in_flight > 0 {
            ensure_answers(self.last_event)?;
        }
        Ok(has_arrived)
    }

    /// The result of a run that has begun at `begin`.
    pub(super) fn finish(mut self, begin: Instant) -> Outcome {
        self.outcome.elapsed = self.last_event.duration_since(begin);
        self.outcome
    }
}

/// A load in the background, at a fixed rate. Its connections take turns, and its latency is not measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenLoop {
    /// Batches per second.
    pub(crate) rate: u32,
    pub(crate) connections: usize,
    /// How long the thread sleeps in each iteration. The requests that become due meanwhile are sent together.
    pub(crate) pause: Duration,
}

impl OpenLoop {
    /// A load with one connection, which sends all due requests once per millisecond.
    pub(crate) fn of_one_writer(rate: u32) -> Self {
        Self {
            rate,
            connections: 1,
            pause: Duration::from_millis(1),
        }
    }

    /// Connects and starts a worker that sends the requests. When it is asked to stop, it waits for the outstanding
    /// replies.
    pub(crate) fn send_to(
        self,
        addr: SocketAddr,
        mut requests: Requests,
    ) -> Result<Worker<ReplyCounts>> {
        let mut pipelines = Pipelines::open(addr, self.connections)?;
        Ok(Worker::start(move |stop| {
            let begin = Instant::now();
            let mut batches = 0;
            loop {
                if !stop.load(Ordering::Relaxed) {
                    let due = self.batches_due(begin.elapsed())?;
                    for index in (batches..due).map(|batch| batch % self.connections) {
                        pipelines.write(index, None, |out| requests.write_batch(out));
                    }
                    pipelines.send();
                    batches = due;
                } else if pipelines.in_flight() == 0 {
                    return Ok(pipelines.finish(begin).counts);
                }

                thread::sleep(self.pause);
                pipelines.receive(LONGEST_WAIT)?;
            }
        }))
    }

    fn batches_due(&self, elapsed: Duration) -> Result<usize> {
        Ok(usize::try_from((elapsed * self.rate).as_secs())?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use super::*;

    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

    fn start(addr: SocketAddr, connections: usize) -> Worker<ReplyCounts> {
        let load = OpenLoop {
            connections,
            ..OpenLoop::of_one_writer(10_000)
        };
        assert_eq!(load.batches_due(Duration::from_millis(500)).unwrap(), 5_000);
        let pings = Requests::of_command("PING", 0, 1, 1, 1).unwrap();
        load.send_to(addr, pings).unwrap()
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
        while !load.is_finished() {
            thread::yield_now();
        }
        assert!(load.finish().is_err());
    }
}
