//! A load in the background: an open loop in a thread of its own, whose latency is not measured.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;

use super::connections::Connections;
use super::generator::{Generator, Waiting};
use super::request::Requests;
use super::schedule::{Arrivals, Schedule};
use super::worker::Worker;
use crate::measure::Recorder;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Background {
    /// Requests per second.
    pub(crate) rate: u32,
    pub(crate) connections: usize,
    /// See [`Waiting::Sleeps`].
    pub(crate) pause: Duration,
}

impl Background {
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
    ) -> Result<Worker<Recorder>> {
        let connections = Connections::open(addr, self.connections)?;
        let mut generator = Generator::over(connections, self.connections);
        generator.waiting = Waiting::Sleeps(self.pause);
        let schedule = Schedule::new(self.rate.into(), Arrivals::Uniform, Duration::MAX, 0);
        Ok(Worker::start(move |stop| {
            generator.run_open_until(&mut requests, schedule, stop)
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

    fn start(addr: SocketAddr, connections: usize) -> Worker<Recorder> {
        let load = Background {
            connections,
            ..Background::of_one_writer(10_000)
        };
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
        let run = load.finish().unwrap();
        assert_eq!(run.requests, server.join().unwrap() as u64);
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
