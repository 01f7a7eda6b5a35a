//! Clients that overwrite their own key with increasing numbers and remember the last acknowledged
//! number.
//!
//! Each connection has at most one write in flight. At a fixed rate, a write that is due goes to an
//! idle connection; if there is none, its latency includes the wait for one. A write may be followed by WAIT; it then counts as
//! acknowledged when WAIT reports a replica. A server that closes a connection ends the run without
//! an error: the writes that it acknowledged before are the result.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_base::Micros;
use dovetail_testkit::value::write_request;

use super::connections::{Arrival, Connections, LONG_WAIT, ensure_answers};
use super::endpoint::Endpoint;
use super::keys::{DIGITS, write_digits};
use super::replies::ReplyCounts;
use crate::measure::{Offer, Recorder};

/// The timeout of WAIT, in milliseconds.
const WAIT_MS: &str = "1000";

/// Selects which reply makes a write count as acknowledged: its own, or that of a WAIT after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acknowledged {
    /// A write counts as acknowledged when the server replies to it.
    ByReply,
    /// A write counts as acknowledged when the WAIT after it reports at least one replica.
    ByWait,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Written {
    /// The last acknowledged number of each writer; 0 if none was acknowledged.
    pub(crate) last: Vec<u32>,
    /// How many writes were sent in this run.
    pub(crate) sent: u64,
    /// The acknowledged writes. The run ends when no more writes are sent.
    pub(crate) recorder: Recorder,
    /// Writes that the server answered with an error, or that no replica confirmed in time.
    pub(crate) refused: u64,
    /// The error message of the first refused write.
    pub(crate) first_refusal: Option<String>,
    pub(crate) closed_connections: usize,
}

#[derive(Debug)]
pub(crate) struct Writers {
    connections: Connections,
    writers: Vec<Writer>,
    replies_per_write: u64,
    /// Writes per second of all connections together; 0 for a closed loop.
    rate: u32,
    /// How many writes have had their replies in time to count, in all runs. Other threads may watch it.
    pub(crate) answered: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Writer {
    /// The encoded SET, and the WAIT after it if there is one. Each write fills in the next number.
    request: Vec<u8>,
    number_at: usize,
    number: u32,
    sent: Instant,
    /// The replies to the current write; `None` while no write is in flight.
    replies: Option<ReplyCounts>,
    is_open: bool,
}

/// The key that a writer overwrites.
pub(crate) fn writer_key(writer: usize) -> String {
    format!("writer:{writer:09}")
}

impl Writers {
    /// Connects the writers, and encodes the request of each. Only its number changes later.
    pub(crate) fn connect(
        endpoint: impl Into<Endpoint>,
        connections: usize,
        acknowledged: Acknowledged,
        rate: u32,
    ) -> Result<Self> {
        let sends_wait = acknowledged == Acknowledged::ByWait;
        let writer = |index| {
            let mut request = Vec::new();
            write_request(
                &["SET", &writer_key(index), &"0".repeat(DIGITS)],
                &mut request,
            );
            let number_at = request.len() - DIGITS - 2;
            if sends_wait {
                write_request(&["WAIT", "1", WAIT_MS], &mut request);
            }
            Writer {
                request,
                number_at,
                number: 0,
                sent: Instant::now(),
                replies: None,
                is_open: true,
            }
        };

        Ok(Self {
            connections: Connections::open(endpoint, connections)?,
            writers: (0..connections).map(writer).collect(),
            replies_per_write: 1 + u64::from(sends_wait),
            rate,
            answered: Arc::default(),
        })
    }

    /// Writes until `is_over` returns true or the server closes a connection. Then waits for the
    /// outstanding replies, which do not count any more.
    pub(crate) fn write_until(&mut self, is_over: &dyn Fn() -> bool) -> Result<Written> {
        let begin = Instant::now();
        let mut written = Written {
            last: vec![0; self.writers.len()],
            recorder: Recorder::of(["set"]),
            ..Written::default()
        };
        let mut last_event = begin;
        let mut waiting = 0_usize;
        // The connections without a write in flight, and since when they have none.
        let mut idle: VecDeque<_> = (0..self.writers.len())
            .map(|index| (index, begin))
            .collect();

        loop {
            let is_writing = written.closed_connections == 0 && !is_over();
            let mut timeout = LONG_WAIT;
            while is_writing && let Some(&(index, since)) = idle.front() {
                let now = Instant::now();
                let after = Duration::from_secs(written.sent).checked_div(self.rate);
                let due = after.map_or(now, |after| begin + after);
                if due > now {
                    timeout = Micros(u64::try_from((due - now).as_micros())? + 1);
                    break;
                }
                idle.pop_front();
                // A late wakeup of this thread is not the server's latency, but a wait for a connection is.
                self.send_write(index, if since > due { due } else { now });
                written.sent += 1;
                waiting += 1;
            }

            if !is_writing && written.recorder.elapsed.is_zero() {
                let length = begin.elapsed();
                written.recorder.elapsed = length;
                // The writes in flight will not count any more, so they are not missing either.
                written.recorder.offer = (self.rate > 0).then(|| Offer {
                    length,
                    requests: (length * self.rate)
                        .as_secs()
                        .saturating_sub(waiting as u64),
                    ..Offer::default()
                });
            }
            if waiting == 0 && !is_writing {
                return Ok(written);
            }

            self.connections.await_events(timeout)?;
            let mut arrived = ReplyCounts::default();
            while let Some(arrival) = self.connections.arrival(&mut arrived)? {
                last_event = Instant::now();
                let (Arrival::Replies(index, _) | Arrival::End(index)) = arrival;
                let writer = &mut self.writers[index];
                if let Arrival::End(_) = arrival {
                    written.closed_connections += usize::from(std::mem::take(&mut writer.is_open));
                    waiting -= usize::from(writer.replies.take().is_some());
                    continue;
                }

                let mut replies = std::mem::take(&mut arrived);
                let Some(earlier) = writer.replies.take() else {
                    bail!("the server sent more replies than there were requests");
                };
                replies.add(earlier);
                if replies.replies < self.replies_per_write {
                    writer.replies = Some(replies);
                    continue;
                }

                waiting -= 1;
                idle.push_back((index, last_event));
                if !is_over() {
                    written.count_write(index, writer, replies, last_event);
                    self.answered.fetch_add(1, Ordering::SeqCst);
                }
            }
            ensure_answers(last_event)?;
        }
    }

    /// Sends the next write of a connection. Its latency counts from `begin`.
    fn send_write(&mut self, index: usize, begin: Instant) {
        let writer = &mut self.writers[index];
        writer.number += 1;
        writer.replies = Some(ReplyCounts::default());
        write_digits(&mut writer.request[writer.number_at..], writer.number);
        let output = self.connections.output_of(index);
        output.extend_from_slice(&writer.request);
        writer.sent = begin;
        self.connections.send_output(index);
    }
}

impl Written {
    fn count_write(&mut self, index: usize, writer: &Writer, replies: ReplyCounts, now: Instant) {
        let unconfirmed =
            (replies.zeros > 0).then(|| "no replica confirmed the write in time".to_owned());
        if let Some(refusal) = replies.first_error.or(unconfirmed) {
            self.refused += 1;
            self.first_refusal.get_or_insert(refusal);
            return;
        }
        self.last[index] = writer.number;
        self.recorder.requests += 1;
        self.recorder.record(0, now - writer.sent, 1);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{SocketAddr, TcpListener};
    use std::thread;

    use super::*;

    /// A server that accepts one connection, sends one of `answers` per request, and then closes
    /// the connection.
    fn server(answers: &'static [&'static str]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            let mut chunk = [0; 4096];
            for answer in answers {
                assert!(peer.read(&mut chunk).unwrap() > 0);
                peer.write_all(answer.as_bytes()).unwrap();
            }
            assert!(peer.read(&mut chunk).unwrap() > 0);
        });
        addr
    }

    fn written(answers: &'static [&'static str], acknowledged: Acknowledged) -> Written {
        let mut writers = Writers::connect(server(answers), 1, acknowledged, 0).unwrap();
        writers.write_until(&|| false).unwrap()
    }

    #[test]
    fn writes_acknowledged_before_the_server_closed_the_connection_count() {
        let answers = &["+OK\r\n", "+OK\r\n", "-NOREPLICAS x\r\n"];
        let written = written(answers, Acknowledged::ByReply);
        assert_eq!((written.last, written.recorder.requests), (vec![2], 2));
        assert_eq!((written.refused, written.closed_connections), (1, 1));
        assert_eq!(written.first_refusal.as_deref(), Some("NOREPLICAS x"));
    }

    #[test]
    fn writes_at_a_fixed_rate_go_on_while_no_write_is_in_flight() {
        let addr = server(&["+OK\r\n"; 3]);
        let mut writers = Writers::connect(addr, 1, Acknowledged::ByReply, 200).unwrap();
        let written = writers.write_until(&|| false).unwrap();
        assert_eq!((written.last, written.recorder.requests), (vec![3], 3));
    }

    #[test]
    fn write_without_a_replica_is_not_acknowledged_by_wait() {
        let answers = &["+OK\r\n:1\r\n", "+OK\r\n:0\r\n"];
        let written = written(answers, Acknowledged::ByWait);
        assert_eq!((written.last, written.refused), (vec![1], 1));
    }

    #[test]
    fn write_answered_after_the_end_of_the_run_does_not_count() {
        let mut writers =
            Writers::connect(server(&["+OK\r\n", "+OK\r\n"]), 1, Acknowledged::ByReply, 0).unwrap();
        let looks = std::cell::Cell::new(0);
        let written = writers
            .write_until(&|| {
                looks.set(looks.get() + 1);
                looks.get() > 1
            })
            .unwrap();
        assert_eq!((written.last, written.recorder.requests), (vec![0], 0));
    }
}
