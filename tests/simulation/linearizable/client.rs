//! A client that records its operations, and that is slow to leave a deposed primary.
//!
//! Shape: each operation begins at the client's *home*, a random server, and follows redirections from there. Outside a
//! cluster the client checks `ROLE` when it connects, as the clients of Sentinel do, and never again.

use super::random::{any, one_in};
use super::recorder::{Attempt, Recorder};
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Endpoint, Micros, Now};
use dovetail_history::{Operation, Outcome, Reply};
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::{Action, ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Close, Event, SystemError};
use dovetail_tests::Value;
use dovetail_tests::sim::cluster::{Program, StartInfo};
use dovetail_tests::value::request;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

/// The client gives up a connection that is silent for this long.
const TIMEOUT: Micros = Micros::from_millis(1500);
/// The longest pause after an operation that has failed.
const REST_US_MAX: u64 = 150_000;
/// How many redirections one operation follows.
const HOPS_MAX: u32 = 4;

/// A program that runs such a client.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) number: u32,
    pub(super) recorder: Rc<RefCell<Recorder>>,
    /// Such a client does not notice that its server takes no writes.
    pub(super) only_reads: bool,
    pub(super) checks_role: bool,
    /// The average pause between two operations.
    pub(super) think_time: Micros,
}

impl Program for Client {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        Box::new(Running {
            client: self.clone(),
            rng: Rng::new(start.seed),
            home: None,
            conns: BTreeMap::new(),
            call: None,
            due: Micros(0),
            input: Vec::new(),
            output: ReplyBuf::new(),
        })
    }
}

/// What a call waits for.
#[derive(Clone, Copy, Debug)]
enum Awaited {
    Connection,
    Role,
    /// So many replies.
    Replies(Attempt, usize),
}

/// An operation on its way to one server.
#[derive(Debug)]
struct Call {
    operation: Operation,
    server: SocketAddr,
    is_asking: bool,
    hops: u32,
    awaited: Awaited,
    replies: Vec<Value>,
    /// The connection has failed, or leads to a replica.
    is_lost: bool,
}

impl Call {
    fn new(operation: Operation, server: SocketAddr) -> Self {
        Self {
            operation,
            server,
            is_asking: false,
            hops: 0,
            awaited: Awaited::Connection,
            replies: Vec::new(),
            is_lost: false,
        }
    }

    /// The same operation at the node to which a reply sends it.
    fn redirected(&self) -> Option<Self> {
        let error = self.replies.iter().find(|reply| reply.is_error())?.text();
        let [code @ ("MOVED" | "ASK"), _, node] = error.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let next = Self {
            is_asking: code == "ASK",
            hops: self.hops + 1,
            ..Self::new(self.operation.clone(), node.parse().ok()?)
        };
        (next.hops <= HOPS_MAX).then_some(next)
    }
}

struct Running {
    client: Client,
    rng: Rng,
    home: Option<SocketAddr>,
    conns: BTreeMap<SocketAddr, ConnId>,
    call: Option<Call>,
    /// When the next operation begins, or when the call times out.
    due: Micros,
    input: Vec<u8>,
    output: ReplyBuf,
}

impl Running {
    fn begin(&mut self, now: Micros, out: &mut Outbox) {
        let mut recorder = self.client.recorder.borrow_mut();
        let Some(operation) = recorder.next(self.client.number, self.client.only_reads) else {
            self.due = now.plus(TIMEOUT);
            return;
        };
        let any_server = || any(&mut self.rng, &recorder.servers);
        let home = *self.home.get_or_insert_with(any_server);
        drop(recorder);
        self.place(Call::new(operation, home), now, out);
    }

    fn place(&mut self, call: Call, now: Micros, out: &mut Outbox) {
        self.due = now.plus(TIMEOUT);
        let server = call.server;
        self.call = Some(call);
        if self.conns.contains_key(&server) {
            return self.send(now);
        }
        out.actions.push(Action::Connect {
            ticket: ConnectTicket(0),
            peer: Endpoint::Ip(server),
            tls_host: None,
        });
    }

    fn send(&mut self, now: Micros) {
        let call = self.call.as_mut().expect("there is a call");
        let mut commands = call.operation.commands();
        if call.is_asking {
            commands.insert(0, vec!["ASKING".to_owned()]);
        }
        for command in &commands {
            self.output.tail().extend(request(command));
        }
        let mut recorder = self.client.recorder.borrow_mut();
        let attempt = recorder.invoke(self.client.number, call.server, &call.operation, now);
        call.awaited = Awaited::Replies(attempt, commands.len());
    }

    fn on_connected(&mut self, now: Micros) {
        match &mut self.call {
            Some(call) if self.client.checks_role => {
                self.output.tail().extend(request(&["ROLE"]));
                call.awaited = Awaited::Role;
            }
            _ => self.send(now),
        }
    }

    fn on_received(&mut self, now: Micros, bytes: &[u8]) {
        self.input.extend(bytes);
        while let Some((reply, length)) = Value::decode(&self.input).expect("servers speak RESP") {
            self.input.drain(..length);
            let call = self.call.as_mut().expect("there is a call");
            match call.awaited {
                Awaited::Replies(..) => call.replies.push(reply),
                _ if reply.items().is_some_and(|role| role[0].text() == "master") => self.send(now),
                _ => call.is_lost = true,
            }
        }
    }

    fn finish(&mut self, call: &Call, now: Micros, out: &mut Outbox) {
        let mut outcome = Outcome::NotRun;
        if let Awaited::Replies(attempt, _) = call.awaited {
            let replies = call.replies.iter().skip(call.is_asking.into());
            let replies: Vec<Reply> = replies.map(Reply::from).collect();
            outcome = call.operation.outcome(&replies);
            let mut recorder = self.client.recorder.borrow_mut();
            recorder.complete(attempt, outcome.clone(), now);
        }
        if call.is_lost {
            self.disconnect(call.server, out);
        }
        let (pause_max, patience) = match outcome {
            Outcome::Ok(_) => (2 * self.client.think_time.0, 60),
            Outcome::NotRun if let Some(next) = call.redirected() => {
                return self.place(next, now, out);
            }
            _ if call.is_lost => (REST_US_MAX, 1),
            _ if self.client.only_reads => (REST_US_MAX, 12),
            _ => (REST_US_MAX, 2),
        };
        if one_in(&mut self.rng, patience)
            && let Some(home) = self.home.take()
        {
            self.disconnect(home, out);
        }
        self.due = now.plus(Micros(self.rng.below(pause_max)));
    }

    fn disconnect(&mut self, server: SocketAddr, out: &mut Outbox) {
        if let Some(conn) = self.conns.remove(&server) {
            out.actions.push(Action::Close(conn, Close::Now));
        }
        self.input.clear();
        self.output.clear(usize::MAX);
    }

    /// The connection of the call.
    fn conn(&self) -> Option<ConnId> {
        self.conns.get(&self.call.as_ref()?.server).copied()
    }

    fn on_lost(&mut self, conn: ConnId) {
        if self.conn() == Some(conn)
            && let Some(call) = &mut self.call
        {
            call.is_lost = true;
        }
        self.conns.retain(|_, other| *other != conn);
    }
}

impl Machine for Running {
    fn start(&mut self, now: Now, _poller: &'static str, _out: &mut Outbox) {
        self.due = now.monotonic;
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, out: &mut Outbox) {
        match event {
            Event::Connected { conn, result } if self.conn() == Some(conn) => match result {
                Ok(()) => self.on_connected(now.monotonic),
                Err(_) => self.on_lost(conn),
            },
            Event::Received { conn, bytes } if self.conn() == Some(conn) => {
                self.on_received(now.monotonic, bytes);
            }
            Event::EndOfInput { conn } if self.conns.values().any(|open| *open == conn) => {
                self.on_lost(conn);
                out.actions.push(Action::Close(conn, Close::Now));
            }
            Event::Closed { conn, .. } => self.on_lost(conn),
            _ => {}
        }
    }

    fn on_connect_started(&mut self, _ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        let call = self.call.as_mut().expect("only a call connects");
        call.is_lost = result.is_err();
        self.conns.extend(result.map(|conn| (call.server, conn)));
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        let now = now.monotonic;
        let is_due = self.due <= now;
        let Some(call) = &mut self.call else {
            if is_due {
                self.begin(now, out);
            }
            return;
        };
        call.is_lost |= is_due;
        let is_answered = matches!(call.awaited, Awaited::Replies(_, n) if n == call.replies.len());
        if let Some(call) = self.call.take_if(|call| call.is_lost || is_answered) {
            self.finish(&call, now, out);
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        if let Some(conn) = self.conn()
            && !self.output.is_empty()
        {
            send(conn, &mut self.output);
        }
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        Some(self.due.minus(now.monotonic))
    }

    fn is_finished(&self) -> bool {
        false
    }
}
