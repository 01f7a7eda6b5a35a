//! Sends requests when they are due, however many their connection has in flight.
//!
//! So a slow server gets a load in the background at the same rate as a fast one.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_base::Micros;

use super::connections::{Arrival, Connections, ensure_answers};
use super::replies::ReplyCounts;
use super::request::Requests;
use super::worker::Worker;

/// The timeout of each wait for replies. After it, the thread sends the requests that have become due.
const LONGEST_WAIT: Micros = Micros(1_000);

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
        let mut connections = Connections::open(addr, self.connections)?;
        Ok(Worker::start(move |stop| {
            let begin = Instant::now();
            let mut last_event = begin;
            let mut counts = ReplyCounts::default();
            let (mut batches, mut sent) = (0, 0);
            loop {
                if counts.replies >= sent {
                    last_event = Instant::now();
                }
                if !stop.load(Ordering::Relaxed) {
                    let due = self.batches_due(begin.elapsed())?;
                    for index in (batches..due).map(|batch| batch % self.connections) {
                        sent += requests.write_batch(connections.output_of(index));
                    }
                    (0..self.connections).for_each(|index| connections.send_output(index));
                    batches = due;
                } else if counts.replies >= sent {
                    return Ok(counts);
                }

                thread::sleep(self.pause);
                connections.await_events(LONGEST_WAIT)?;
                while let Some(arrival) = connections.arrival(&mut counts)? {
                    match arrival {
                        Arrival::Replies(..) => last_event = Instant::now(),
                        Arrival::End(index) => bail!("the server closed connection {index}"),
                    }
                }
                ensure_answers(last_event)?;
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
