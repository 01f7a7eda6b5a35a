//! The null responder: it parses complete requests and answers them, and stores nothing.
//!
//! It shows the lowest cost that a server with the same poller can reach: a request without a
//! command table, a dictionary, expiry or memory accounting. The responder remembers only the
//! length of the last value of a SET, so that its GET replies are as long as the server's.

mod threads;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result};
use dovetail_backends::poller::{ListenSocket, Sockets, choose, run_machine};
use dovetail_backends::sys;
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_config::BackendParameters;
use dovetail_resp::{HeaderError, ReplyBuf, split_header};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{Action, LoopCounters, Machine, Outbox};
use dovetail_seam::poller::{Close, Event, OpenOptions, SystemError};
use dovetail_testkit::Value;

pub(crate) use self::threads::THREADS;
use crate::plugins;

/// Limits of a request: the number of arguments, and the bytes of one argument.
const ARGS_MAX: usize = 1 << 20;
const ARG_BYTES_MAX: usize = 512 << 20;

/// The most elements in the reply to a range command.
const ELEMENTS_MAX: usize = 1 << 16;

/// Reply buffers that have grown larger than this are freed after the reply, in bytes.
const REPLY_KEPT: usize = 1 << 20;

/// The length of the listen queue.
const BACKLOG: u32 = 511;

/// The poller reserves memory for this many clients at the start.
const EXPECTED: usize = 64;

/// The length of a value before the first SET.
const FIRST_VALUE_BYTES: usize = 16;

/// The request for the counters. It arrives alone, so the other requests need not be searched for it.
const INFO: &[u8] = b"*2\r\n$4\r\nINFO\r\n$10\r\neverything\r\n";

/// Serves on `port` of 127.0.0.1 until the process is killed.
pub(crate) fn serve(poller: &str, port: u16) -> Result<()> {
    let (_, most) = sys::process::descriptor_limit();
    sys::process::raise_descriptor_limit(most)?;
    if poller == THREADS {
        return threads::serve(port);
    }

    let poller = choose(plugins::backends().pollers(), poller)?;
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = sys::socket::listen_tcp(addr, BACKLOG).with_context(|| format!("on {addr}"))?;
    let mut host = ListenHost {
        listeners: vec![(ListenerId::clients(0), listener)],
    };
    let mut machine = NullResponder::default();
    run_machine(
        plugins::backends().pollers(),
        &poller,
        Sockets::new()?,
        OpenOptions::expecting(EXPECTED),
        &BackendParameters::default(),
        &mut machine,
        &mut host,
    )?;
    Ok(())
}

/// The host for the null responder's event loop. It provides only one listener and the clocks.
#[derive(Debug)]
struct ListenHost {
    listeners: Vec<(ListenerId, ListenSocket)>,
}

impl LoopHost<ListenSocket> for ListenHost {
    fn now(&mut self) -> Now {
        sys::clock::now()
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ListenSocket)> {
        std::mem::take(&mut self.listeners)
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, _error: SystemError) {
        // Ignore the error: the benchmark that started this process notices that it never answers.
    }
}

/// Answers every request without storing anything.
#[derive(Debug)]
pub(crate) struct NullResponder {
    connections: Vec<Connection>,
    ready: Vec<ConnId>,
    bulk: Vec<u8>,
}

#[derive(Debug, Default)]
struct Connection {
    tail: Vec<u8>,
    reply: ReplyBuf,
}

impl Default for NullResponder {
    fn default() -> Self {
        Self {
            connections: Vec::new(),
            ready: Vec::new(),
            bulk: bulk(FIRST_VALUE_BYTES),
        }
    }
}

impl NullResponder {
    /// Answers the complete requests in `bytes`, and keeps an incomplete one for the next call.
    fn receive(&mut self, conn: ConnId, bytes: &[u8], out: &mut Outbox) {
        let Some(Connection { tail, reply }) = self.connections.get_mut(conn.index()) else {
            return;
        };

        let was_empty = reply.is_empty();
        let outcome = if bytes == INFO && tail.is_empty() {
            let LoopCounters { calls, waits, .. } = out.counters;
            reply.tail().extend(info(calls.syscalls, waits));
            Ok(())
        } else if tail.is_empty() {
            let used = answer_all(bytes, &mut self.bulk, reply.tail());
            used.map(|used| tail.extend_from_slice(&bytes[used..]))
        } else {
            tail.extend_from_slice(bytes);
            answer_all(tail, &mut self.bulk, reply.tail()).map(|used| drop(tail.drain(..used)))
        };

        if outcome.is_err() {
            tail.clear();
            out.actions.push(Action::Close(conn, Close::Graceful));
        }
        if was_empty && !reply.is_empty() {
            self.ready.push(conn);
        }
    }
}

impl Machine for NullResponder {
    fn start(&mut self, _now: Now, _poller: &'static str, _out: &mut Outbox) {}

    fn on_event(&mut self, _now: Now, event: Event<'_>, out: &mut Outbox) {
        match event {
            Event::Received { conn, bytes } => self.receive(conn, bytes, out),
            Event::Accepted { conn, .. } => {
                let slots = self.connections.len().max(conn.index() + 1);
                self.connections.resize_with(slots, Connection::default);
                self.connections[conn.index()] = Connection::default();
            }
            Event::EndOfInput { conn } => out.actions.push(Action::Close(conn, Close::Graceful)),
            Event::Closed { conn, .. } => {
                self.ready.retain(|&ready| ready != conn);
                self.connections[conn.index()] = Connection::default();
            }
            _ => {}
        }
    }

    fn end_iteration(&mut self, _now: Now, _out: &mut Outbox) {}

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        for conn in self.ready.drain(..) {
            let reply = &mut self.connections[conn.index()].reply;
            send(conn, reply);
            reply.clear(REPLY_KEPT);
        }
    }

    fn wait_timeout(&mut self, _now: Now) -> Option<Micros> {
        None
    }

    fn is_finished(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MalformedRequest;

/// Answers every complete request in `bytes`. Returns how many bytes these requests take.
fn answer_all(
    bytes: &[u8],
    bulk: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<usize, MalformedRequest> {
    let mut used = 0;
    while let Some(length) = answer_one(&bytes[used..], bulk, out)? {
        used += length;
    }
    Ok(used)
}

/// Answers the first request if it is complete. Returns its length in bytes.
#[inline]
fn answer_one(
    bytes: &[u8],
    bulk_reply: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<Option<usize>, MalformedRequest> {
    let Some((arg_count, mut offset)) = header(bytes, b'*', ARGS_MAX)? else {
        return Ok(None);
    };

    let mut name = &bytes[..0];
    let mut last_len = 0;
    let mut last_args = [&bytes[..0]; 2];
    for index in 0..arg_count {
        let Some((length, head)) = header(&bytes[offset..], b'$', ARG_BYTES_MAX)? else {
            return Ok(None);
        };
        let from = offset + head;
        offset = from + length + 2;
        if offset > bytes.len() {
            return Ok(None);
        }
        if index == 0 {
            name = &bytes[from..from + length];
        }
        last_len = length;
        last_args = [last_args[1], &bytes[from..from + length]];
    }

    if name.eq_ignore_ascii_case(b"GET") {
        out.extend_from_slice(bulk_reply);
    } else if name.eq_ignore_ascii_case(b"SET") {
        // Later GETs get a value as long as the one of this SET.
        if arg_count == 3 && bulk_len(last_len) != bulk_reply.len() {
            *bulk_reply = bulk(last_len);
        }
        out.extend_from_slice(b"+OK\r\n");
    } else if name.eq_ignore_ascii_case(b"PING") {
        out.extend_from_slice(b"+PONG\r\n");
    } else if name.eq_ignore_ascii_case(b"INCR") {
        out.extend_from_slice(b":1\r\n");
    } else if name.eq_ignore_ascii_case(b"MGET") {
        out.extend_from_slice(format!("*{}\r\n", arg_count - 1).as_bytes());
        (1..arg_count).for_each(|_| out.extend_from_slice(bulk_reply));
    } else {
        answer_other(name, last_args, bulk_reply, out);
    }
    Ok(Some(offset))
}

/// Commands that are answered with one number.
const NUMBERS: [&[u8]; 11] = [
    b"LPUSH",
    b"RPUSH",
    b"SADD",
    b"HSET",
    b"HSETEX",
    b"ZADD",
    b"ZRANK",
    b"PFCOUNT",
    b"EVAL",
    b"ARSET",
    b"ARINSERT",
];

/// Answers the less frequent commands. `last_args` are the last two arguments.
fn answer_other(name: &[u8], last_args: [&[u8]; 2], bulk_reply: &[u8], out: &mut Vec<u8>) {
    let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
    let number = |arg: &[u8]| {
        let text = std::str::from_utf8(arg).ok();
        text.and_then(|text| text.parse::<usize>().ok())
    };
    let [first, last] = last_args.map(number);

    if NUMBERS.iter().any(|other| is(other)) {
        out.extend_from_slice(b":1\r\n");
    } else if is(b"HGET") || is(b"LPOP") || is(b"ARGET") {
        out.extend_from_slice(bulk_reply);
    } else if is(b"LRANGE") || is(b"ZRANGE") || is(b"ZRANGEBYSCORE") {
        // The last two arguments are a first and a last index, or an offset and a count after
        // LIMIT.
        let past = if is(b"ZRANGEBYSCORE") { 0 } else { 1 };
        let count = last.zip(first).map_or(0, |(last, first)| {
            (last + past).saturating_sub(first).min(ELEMENTS_MAX)
        });
        out.extend_from_slice(format!("*{count}\r\n").as_bytes());
        (0..count).for_each(|_| out.extend_from_slice(bulk_reply));
    } else {
        out.extend_from_slice(b"+OK\r\n");
    }
}

/// Whether the null responder can imitate this command, with a reply of the same shape and size as a real server's.
/// Its elements are as long as the last value of a SET.
pub(crate) fn can_answer(name: &[u8]) -> bool {
    let others = "GET SET PING INCR MSET MGET PUBLISH HGET LPOP ARGET LRANGE ZRANGE ZRANGEBYSCORE";
    let mut known = others.split(' ').map(str::as_bytes).chain(NUMBERS);
    known.any(|other| name.eq_ignore_ascii_case(other))
}

/// Parses a header line. Returns its number and the length of the line, or `None` if the line is
/// incomplete.
#[inline]
fn header(bytes: &[u8], kind: u8, max: usize) -> Result<Option<(usize, usize)>, MalformedRequest> {
    match split_header(bytes, kind) {
        Ok((number, rest)) if number <= max => Ok(Some((number, bytes.len() - rest.len()))),
        Err(HeaderError::Incomplete) => Ok(None),
        _ => Err(MalformedRequest),
    }
}

/// The reply to [`INFO`], with the same names as the server's.
fn info(syscalls: u64, waits: u64) -> Vec<u8> {
    let text = format!("poller_syscalls:{syscalls}\r\npoller_waits:{waits}\r\n");
    Value::bulk(&text).encode()
}

/// The reply to a GET: a value of `length` bytes.
fn bulk(length: usize) -> Vec<u8> {
    let mut reply = format!("${length}\r\n").into_bytes();
    reply.resize(reply.len() + length, b'x');
    reply.extend_from_slice(b"\r\n");
    reply
}

/// The length of the reply that `bulk(length)` makes.
fn bulk_len(length: usize) -> usize {
    let digits = length.checked_ilog10().unwrap_or(0) as usize + 1;
    1 + digits + 2 + length + 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer_text(bytes: &[u8]) -> (Result<usize, MalformedRequest>, String) {
        let mut bulk = bulk(3);
        let mut out = Vec::new();
        let used = answer_all(bytes, &mut bulk, &mut out);
        (used, String::from_utf8(out).unwrap())
    }

    const REQUESTS: &[u8] = b"*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nget\r\n$1\r\nk\r\n\
        *3\r\n$4\r\nMGET\r\n$1\r\na\r\n$1\r\nb\r\n*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n\
        *3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";

    const REPLIES: &str = "+PONG\r\n$3\r\nxxx\r\n*2\r\n$3\r\nxxx\r\n$3\r\nxxx\r\n:1\r\n+OK\r\n\
        $5\r\nxxxxx\r\n";

    #[test]
    fn each_command_gets_a_reply_of_its_type() {
        assert_eq!(
            answer_text(REQUESTS),
            (Ok(REQUESTS.len()), REPLIES.to_owned())
        );
    }

    #[test]
    fn incomplete_request_is_answered_when_the_rest_arrives() {
        for cut in 0..REQUESTS.len() {
            let mut bulk = bulk(3);
            let mut out = Vec::new();
            let used = answer_all(&REQUESTS[..cut], &mut bulk, &mut out).unwrap();
            answer_all(&REQUESTS[used..], &mut bulk, &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), REPLIES, "cut at {cut}");
        }
    }

    #[test]
    fn malformed_request_is_rejected() {
        for bytes in [
            &b"PING\r\n"[..],
            b"*x\r\n",
            b"*1\r\n+OK\r\n",
            b"*99999999\r\n",
            b"*\r\n",
        ] {
            assert_eq!(answer_text(bytes).0, Err(MalformedRequest), "{bytes:?}");
        }
    }

    #[test]
    fn computed_bulk_reply_length_matches_the_reply() {
        for length in [0, 1, 9, 10, 16, 99, 100, 65536] {
            assert_eq!(bulk(length).len(), bulk_len(length));
        }
    }
}
