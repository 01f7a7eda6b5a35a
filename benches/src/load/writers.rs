//! Clients that overwrite their own key with increasing numbers and remember the last acknowledged
//! number.
//!
//! Each connection has one write in flight. A write may be followed by WAIT; it then counts as
//! acknowledged when WAIT reports a replica. A server that closes a connection ends the run without
//! an error: the writes that it acknowledged before are the result.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_base::ConnId;
use dovetail_resp::{ReplyBuf, Value, ValueReader};
use dovetail_seam::poller::{Event, Poller};

use super::client::encode;
use super::generator::{REPLY_TIMEOUT, index_by_slot, open_connections, wait_options};
use super::keys::{DIGITS, write_digits};
use crate::measure::latency::Latencies;

/// The longest reply, in bytes.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// The timeout of WAIT, in milliseconds.
const WAIT_MS: &str = "1000";

/// When a write counts as acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acknowledged {
    /// When the server replies to it.
    ByReply,
    /// When the WAIT after it reports at least one replica.
    ByWait,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    /// The last acknowledged number of each writer; 0 if none was acknowledged.
    pub(crate) last: Vec<u32>,
    /// How many writes were acknowledged in this run.
    pub(crate) count: u64,
    /// From the send of a write to its acknowledgement.
    pub(crate) latencies: Latencies,
    /// From the start of the run to the last event of the server.
    pub(crate) elapsed: Duration,
    /// Writes that the server answered with an error, or that no replica confirmed in time.
    pub(crate) refused: u64,
    /// The error message of the first of these writes.
    pub(crate) first_refusal: Option<String>,
    /// Connections that the server closed.
    pub(crate) closed_connections: usize,
}

/// All writers of a run and their connections.
#[derive(Debug)]
pub(crate) struct Writers<P> {
    poller: P,
    writers: Vec<Writer>,
    index_by_slot: Vec<usize>,
}

#[derive(Debug)]
struct Writer {
    conn: ConnId,
    reader: ValueReader,
    /// The encoded SET, and the WAIT after it if there is one. Each write fills in the next number.
    request: Vec<u8>,
    number_at: usize,
    replies_per_write: u32,
    number: u32,
    last: u32,
    pending_replies: u32,
    refusal: Option<String>,
    is_open: bool,
    sent: Instant,
    batch: ReplyBuf,
}

/// The key that a writer overwrites.
pub(crate) fn key(writer: usize) -> String {
    format!("writer:{writer:09}")
}

impl<P: Poller> Writers<P> {
    /// Opens all connections.
    ///
    /// # Errors
    /// If the server does not accept a connection.
    pub(crate) fn connect(
        addr: SocketAddr,
        connections: usize,
        acknowledged: Acknowledged,
    ) -> Result<Self> {
        let mut poller = P::open(connections)?;
        let conns = open_connections(&mut poller, addr, connections)?;
        let index_by_slot = index_by_slot(&conns);
        let writers = conns.into_iter().enumerate();
        Ok(Self {
            poller,
            writers: writers
                .map(|(index, conn)| Writer::new(conn, &key(index), acknowledged))
                .collect(),
            index_by_slot,
        })
    }

    /// Writes until `is_over` returns true or the server closes a connection. Then waits for the
    /// outstanding replies, which do not count any more.
    ///
    /// # Errors
    /// If the server stops answering or sends something that is not RESP.
    pub(crate) fn run(&mut self, is_over: &dyn Fn() -> bool) -> Result<Written> {
        let begin = Instant::now();
        let mut written = Written {
            last: Vec::new(),
            count: 0,
            latencies: Latencies::new()?,
            elapsed: Duration::ZERO,
            refused: 0,
            first_refusal: None,
            closed_connections: 0,
        };
        let mut last_event = begin;
        let mut ready: Vec<usize> = (0..self.writers.len()).collect();
        let mut waiting = 0;
        loop {
            if written.closed_connections > 0 || is_over() {
                ready.clear();
            }
            for index in ready.drain(..) {
                let writer = &mut self.writers[index];
                writer.write();
                self.poller.send(writer.conn, &mut writer.batch);
                waiting += 1;
            }
            if waiting == 0 {
                break;
            }
            self.poller.wait(wait_options())?;
            while let Some(event) = self.poller.next() {
                last_event = Instant::now();
                let (conn, bytes) = match event {
                    Event::Received { conn, bytes } => (conn, Some(bytes)),
                    Event::EndOfInput { conn } | Event::Closed { conn, .. } => (conn, None),
                    _ => continue,
                };
                let index = self.index_by_slot[conn.index()];
                let writer = &mut self.writers[index];
                if let Some(bytes) = bytes {
                    if writer.read(bytes)? {
                        waiting -= 1;
                        ready.push(index);
                        if !is_over() {
                            written.record(writer, last_event);
                        }
                    }
                } else if std::mem::replace(&mut writer.is_open, false) {
                    written.closed_connections += 1;
                    waiting -= usize::from(writer.pending_replies > 0);
                }
            }
            if last_event.elapsed() > REPLY_TIMEOUT {
                bail!(
                    "the server has not answered for {} s",
                    REPLY_TIMEOUT.as_secs()
                );
            }
        }
        written.elapsed = last_event.duration_since(begin);
        written.last = self.writers.iter().map(|writer| writer.last).collect();
        Ok(written)
    }
}

impl Written {
    /// Counts a write that was answered.
    fn record(&mut self, writer: &mut Writer, now: Instant) {
        if let Some(refusal) = writer.refusal.take() {
            self.refused += 1;
            self.first_refusal.get_or_insert(refusal);
            return;
        }
        writer.last = writer.number;
        self.count += 1;
        self.latencies.record(now.duration_since(writer.sent), 1);
    }
}

impl Writer {
    fn new(conn: ConnId, key: &str, acknowledged: Acknowledged) -> Self {
        let mut request = Vec::new();
        encode(&["SET", key, &"0".repeat(DIGITS)], &mut request);
        let number_at = request.len() - DIGITS - 2;
        let replies_per_write = match acknowledged {
            Acknowledged::ByReply => 1,
            Acknowledged::ByWait => {
                encode(&["WAIT", "1", WAIT_MS], &mut request);
                2
            }
        };
        Self {
            conn,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            request,
            number_at,
            replies_per_write,
            number: 0,
            last: 0,
            pending_replies: 0,
            refusal: None,
            is_open: true,
            sent: Instant::now(),
            batch: ReplyBuf::new(),
        }
    }

    fn write(&mut self) {
        self.number += 1;
        self.pending_replies = self.replies_per_write;
        self.refusal = None;
        write_digits(&mut self.request[self.number_at..], self.number);
        self.batch.tail().extend_from_slice(&self.request);
        self.sent = Instant::now();
    }

    /// Reads received bytes. Returns whether the current write is now completely answered.
    fn read(&mut self, bytes: &[u8]) -> Result<bool> {
        self.reader.push(bytes);
        let was_missing = self.pending_replies > 0;
        while let Some(value) = self.reader.pull()? {
            if self.pending_replies == 0 {
                bail!("the server sent more replies than there were requests");
            }
            self.pending_replies -= 1;
            let refusal = match value {
                Value::Error(text) => Some(String::from_utf8_lossy(&text).into_owned()),
                Value::Integer(..=0) => Some("no replica confirmed the write in time".to_owned()),
                _ => None,
            };
            self.refusal = self.refusal.take().or(refusal);
        }
        Ok(was_missing && self.pending_replies == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use dovetail_backends::poller::epoll::Epoll;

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
        let mut writers = Writers::<Epoll>::connect(server(answers), 1, acknowledged).unwrap();
        writers.run(&|| false).unwrap()
    }

    #[test]
    fn writes_acknowledged_before_the_server_closed_the_connection_count() {
        let answers = &["+OK\r\n", "+OK\r\n", "-NOREPLICAS x\r\n"];
        let written = written(answers, Acknowledged::ByReply);
        assert_eq!((written.last, written.count), (vec![2], 2));
        assert_eq!((written.refused, written.closed_connections), (1, 1));
        assert_eq!(written.first_refusal.as_deref(), Some("NOREPLICAS x"));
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
            Writers::<Epoll>::connect(server(&["+OK\r\n", "+OK\r\n"]), 1, Acknowledged::ByReply)
                .unwrap();
        let looks = std::cell::Cell::new(0);
        let written = writers
            .run(&|| {
                looks.set(looks.get() + 1);
                looks.get() > 1
            })
            .unwrap();
        assert_eq!((written.last, written.count), (vec![0], 0));
    }
}
