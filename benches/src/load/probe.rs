//! Latency probes without coordinated omission. Each has its own connection and thread, sends requests
//! at a fixed rate, and has one request in flight.
//!
//! The latency counts from when the request is due, not when it is sent. So if a reply comes late, the
//! requests that become due meanwhile have waited, too. Delays of the client itself do not count:
//! a late wake-up, and the time in which its thread had no core.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::client::Client;
use super::request::Requests;
use super::source::Source as _;
use super::worker::Worker;
use crate::measure::{Recorder, ThreadClock};

/// The longest sleep, so that a client soon notices that it must stop.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The times at which a client sends its requests, counted from its start. They are the times that the client would
/// have if it added no delay itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    /// The time from one request to the next.
    interval: Duration,
    /// When the next request is due.
    due: Duration,
    /// The time of the previous reply. The client cannot send its next request earlier.
    free: Duration,
    /// Whether the client drops the requests that become due while it waits for a reply.
    skips_overdue: bool,
}

impl Probe {
    /// A client that sends overdue requests late, one after the other. Many independent users would see its latencies.
    pub(crate) fn queuing(interval: Duration, first: Duration) -> Self {
        Self {
            interval,
            due: first,
            free: Duration::ZERO,
            skips_overdue: false,
        }
    }

    /// A client that drops overdue requests, so each latency is only the time that the server needed for one request.
    pub(crate) fn skipping(interval: Duration) -> Self {
        Self {
            skips_overdue: true,
            ..Self::queuing(interval, Duration::ZERO)
        }
    }

    /// Connects and starts a worker that sends one request at a time, all with the same command. When asked to stop, it first sends the overdue
    /// requests, so that their latencies count.
    pub(crate) fn send_to(
        mut self,
        addr: SocketAddr,
        mut requests: Requests,
    ) -> Result<Worker<Recorder>> {
        let mut client = Client::connect(addr)?;
        Ok(Worker::start(move |stop| {
            let clock = ThreadClock::of_this_thread()?;
            let mut recorder = requests.recorder();

            let mut request = Vec::new();
            let begin = Instant::now();
            let mut end = Duration::MAX;
            loop {
                if end == Duration::MAX && stop.load(Ordering::Relaxed) {
                    end = begin.elapsed();
                }
                if self.due >= end {
                    recorder.elapsed = begin.elapsed();
                    return Ok(recorder);
                }
                let early = self.due.saturating_sub(begin.elapsed());
                if !early.is_zero() {
                    thread::sleep(early.min(MAX_SLEEP));
                    continue;
                }
                request.clear();
                requests.write_batch(&mut request);
                let before = clock.times()?;
                let sent = Instant::now();
                client.send_requests(&request)?;
                client.count_replies(1, &mut recorder.counts)?;
                let took = sent.elapsed();
                let run_queue_wait = Duration::from_nanos(clock.times()?.since(before).wait_ns);
                let took = took.saturating_sub(run_queue_wait);
                let latency = if self.skips_overdue {
                    self.skip_until(begin.elapsed());
                    took
                } else {
                    self.answered(took)
                };
                recorder.requests += 1;
                recorder.record(0, latency, 1);
            }
        }))
    }

    /// Drops the current request and all overdue ones: the next request is due at `now` or later.
    fn skip_until(&mut self, now: Duration) {
        self.due = (self.due + self.interval).max(now);
    }

    /// Advances to the next request, after the server has answered the current one in `took`. Returns the time from
    /// when the request was due until its reply.
    fn answered(&mut self, took: Duration) -> Duration {
        self.free = self.due.max(self.free) + took;
        let latency = self.free - self.due;
        self.due += self.interval;
        latency
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn late_reply_delays_the_requests_that_are_due_meanwhile() {
        let mut schedule = Probe::queuing(MS(10), MS(3));
        let took = [1, 25, 1, 1, 1, 1];
        let samples = took.map(|took| schedule.answered(MS(took)));
        assert_eq!(samples, [1, 25, 16, 7, 1, 1].map(MS));
        assert_eq!(schedule.due, MS(63));
        schedule.skip_until(MS(70));
        assert_eq!(schedule.due, MS(73));
        schedule.skip_until(MS(90));
        assert_eq!(schedule.due, MS(90));
    }

    #[test]
    fn stopped_client_sends_all_requests_that_are_due() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let pings = Requests::of_command("PING", 0, 1, 1, 1).unwrap();
        let pace = Probe::queuing(Duration::from_micros(100), Duration::ZERO);
        let client = pace.send_to(listener.local_addr().unwrap(), pings).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let mut request = [0; b"*1\r\n$4\r\nPING\r\n".len()];
        server.read_exact(&mut request).unwrap();
        // The first reply comes when at least ten more requests are due.
        let first = Instant::now();
        while first.elapsed() < 10 * pace.interval {
            thread::yield_now();
        }
        client.ask_to_stop();
        server.write_all(b"+PONG\r\n").unwrap();
        let mut answered = 1;
        while server.read_exact(&mut request).is_ok() {
            server.write_all(b"+PONG\r\n").unwrap();
            answered += 1;
        }
        let run = client.finish().unwrap();
        assert!(answered > 10, "{answered}");
        assert_eq!(run.requests, answered);
    }
}
