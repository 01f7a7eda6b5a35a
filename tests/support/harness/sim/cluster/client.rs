//! A client as a program of a simulated cluster: it finds the right server, keeps a connection to it, and
//! sends the requests of its workload.

use super::{Program, StartInfo};
use crate::value::request;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Endpoint, Micros, Now};
use dovetail_resp::{ReplyBuf, Value, ValueReader};
use dovetail_seam::machine::{Action, ConnectTicket, Machine, Outbox};
use dovetail_seam::poller::{Close, Event, SystemError};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

/// A request without a reply fails after this time.
const ANSWER_US_MAX: u64 = 3_000_000;
/// The longest random pause before the next attempt.
const REST_US_MAX: u64 = 300_000;
/// The longest reply that is accepted.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Commands that are sent at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The commands in RESP.
    pub bytes: Vec<u8>,
    /// The number of expected replies.
    pub replies: usize,
    /// Where the last command begins.
    last: usize,
}

impl Request {
    /// Adds a command.
    pub fn push<A: AsRef<[u8]>>(&mut self, words: &[A]) {
        self.last = self.bytes.len();
        self.bytes.extend(request(words));
        self.replies += 1;
    }
}

/// Decides what a client sends, and receives the replies.
pub trait Workload: std::fmt::Debug {
    /// The next request, if there is one. `connection` counts the client's connections.
    fn next_request(&mut self, now: Micros, connection: u64) -> Option<Request>;
    /// The replies, in order. Some are missing if the connection was lost or timed out.
    fn on_replies(&mut self, now: Micros, replies: Vec<Value>);
}

/// How a client finds its server.
#[derive(Clone, Debug)]
pub enum Discovery {
    /// It always uses this server.
    Server(SocketAddr),
    /// It uses the one of these servers whose ROLE is master.
    Primary(Vec<SocketAddr>),
    /// It begins with one of these nodes of a cluster, and goes where they send it.
    Nodes(Vec<SocketAddr>),
    /// It asks these sentinels for the primary of this name.
    Sentinels(Vec<SocketAddr>, String),
}

/// A program that runs a client.
#[derive(Clone, Debug)]
pub struct ClientProgram {
    /// How it finds its server.
    pub discovery: Discovery,
    /// What it sends.
    pub workload: Rc<RefCell<dyn Workload>>,
    /// The average time between a reply and the next request.
    pub think_time: Micros,
}

impl Program for ClientProgram {
    fn start(&mut self, start: StartInfo) -> Box<dyn Machine> {
        Box::new(ClientMachine {
            client: self.clone(),
            rng: Rng::new(start.seed),
            state: ClientState::Idle,
            due: Micros(0),
            tickets: 0,
            conn: None,
            is_lost: false,
            server: None,
            redirected_to: None,
            request: Request::default(),
            asks: None,
            reader: ValueReader::new(REPLY_BYTES_MAX),
            output: ReplyBuf::new(),
            replies: Vec::new(),
            wanted: 0,
        })
    }
}

/// The state of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientState {
    /// Not connected; tries again when it is due.
    Idle,
    /// Waits for the connection.
    Connecting,
    /// Waits for the address of the primary from a sentinel.
    AskingSentinel,
    /// Waits for the reply to ROLE.
    CheckingRole,
    /// Connected; sends the next request when it is due.
    Ready,
    /// Waits for the replies to a request.
    Waiting,
}

/// The running client.
struct ClientMachine {
    client: ClientProgram,
    rng: Rng,
    state: ClientState,
    /// When it continues, or when the current wait times out.
    due: Micros,
    tickets: u64,
    conn: Option<ConnId>,
    /// The connection is useless: it has failed, timed out, or leads to the wrong server.
    is_lost: bool,
    /// The server to use, once it is known.
    server: Option<SocketAddr>,
    /// The node to which another one has sent the client.
    redirected_to: Option<SocketAddr>,
    /// The last request.
    request: Request,
    /// Another node must get it after ASKING. Afterwards, the client returns to this one.
    asks: Option<SocketAddr>,
    reader: ValueReader,
    output: ReplyBuf,
    replies: Vec<Value>,
    wanted: usize,
}

impl ClientMachine {
    fn one_of(&mut self, all: &[SocketAddr]) -> SocketAddr {
        let at = self.rng.below(all.len() as u64);
        all[usize::try_from(at).expect("a short list")]
    }

    fn connect(&mut self, now: Now, out: &mut Outbox) {
        let peer = match (self.server, self.client.discovery.clone()) {
            (Some(server), _) => server,
            (None, Discovery::Server(server)) => *self.server.insert(server),
            (None, Discovery::Primary(servers) | Discovery::Nodes(servers)) => {
                let server = self.one_of(&servers);
                *self.server.insert(server)
            }
            (None, Discovery::Sentinels(sentinels, _)) => self.one_of(&sentinels),
        };
        self.tickets += 1;
        out.actions.push(Action::Connect {
            ticket: ConnectTicket(self.tickets),
            peer: Endpoint::Ip(peer),
            tls_host: None,
        });
        self.reader = ValueReader::new(REPLY_BYTES_MAX);
        self.output.clear(usize::MAX);
        self.wait_in(ClientState::Connecting, now);
    }

    fn wait_in(&mut self, state: ClientState, now: Now) {
        self.state = state;
        self.due = now.monotonic.plus(Micros(ANSWER_US_MAX));
    }

    fn queue<A: AsRef<[u8]>>(&mut self, words: &[A]) {
        self.output.tail().extend(request(words));
    }

    /// The connection is open: finds out whether it leads to the right server.
    fn identify_server(&mut self, now: Now) {
        match (self.server, &self.client.discovery) {
            (Some(_), Discovery::Server(_) | Discovery::Nodes(_)) => self.become_ready(now),
            (None, Discovery::Sentinels(_, name)) => {
                let name = name.clone();
                self.queue(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &name]);
                self.wait_in(ClientState::AskingSentinel, now);
            }
            _ => {
                self.queue(&["ROLE"]);
                self.wait_in(ClientState::CheckingRole, now);
            }
        }
    }

    fn become_ready(&mut self, now: Now) {
        self.state = ClientState::Ready;
        let span = match self.asks {
            Some(_) => 0,
            None => self.rng.below(2 * self.client.think_time.0 + 1),
        };
        self.due = now.monotonic.plus(Micros(span));
    }

    fn send_request(&mut self, now: Now) {
        if self.asks.is_some() {
            // It takes the place of SELECT: a cluster has one database.
            self.queue(&["ASKING"]);
            self.output
                .tail()
                .extend(&self.request.bytes[self.request.last..]);
            return self.wait_in(ClientState::Waiting, now);
        }
        let mut workload = self.client.workload.borrow_mut();
        let asked = workload.next_request(now.monotonic, self.tickets);
        drop(workload);
        match asked {
            None => self.become_ready(now),
            Some(request) => {
                self.output.tail().extend(&request.bytes);
                self.wanted = request.replies;
                self.request = request;
                self.wait_in(ClientState::Waiting, now);
            }
        }
    }

    fn on_reply(&mut self, now: Now, value: Value) {
        match self.state {
            ClientState::AskingSentinel => {
                self.server = address(&value);
                self.is_lost = true;
            }
            ClientState::CheckingRole if is_primary(&value) => self.become_ready(now),
            ClientState::Waiting => {
                self.replies.push(value);
                if self.replies.len() == self.wanted {
                    self.deliver_replies(now);
                    self.become_ready(now);
                }
            }
            _ => self.is_lost = true,
        }
    }

    /// Gives the replies to the workload. If the server is no primary any more, leaves it.
    fn deliver_replies(&mut self, now: Now) {
        let replies = std::mem::take(&mut self.replies);
        // A single command after SELECT can be repeated. Of several, some may have been executed.
        let asks = replies.get(1).filter(|_| self.wanted == 2);
        if let Some(home) = self.asks.take() {
            self.redirected_to = Some(home);
        } else if let Some(node) = asks.and_then(|reply| target(reply, "ASK ")) {
            self.asks = self.server;
            self.redirected_to = Some(node);
            self.is_lost = true;
            return;
        }
        let is_refusal = |reply: &Value| {
            let Value::Error(line) = reply else {
                return false;
            };
            let refusals: [&[u8]; 4] = [b"READONLY", b"UNCERTAIN", b"NOREPLICAS", b"CLUSTERDOWN"];
            refusals.iter().any(|refusal| line.starts_with(refusal))
        };
        let moved = replies.iter().find_map(|it| target(it, "MOVED "));
        self.redirected_to = moved.or(self.redirected_to);
        self.is_lost |= self.redirected_to.is_some() || replies.iter().any(is_refusal);
        let mut workload = self.client.workload.borrow_mut();
        workload.on_replies(now.monotonic, replies);
    }

    /// Closes the connection, if there is one, and schedules the next attempt.
    fn disconnect(&mut self, now: Now, out: &mut Outbox) {
        if let Some(conn) = self.conn.take() {
            out.actions.push(Action::Close(conn, Close::Now));
        }
        // A sentinel has just named the server: connect to it without a pause.
        let is_led = self.state == ClientState::AskingSentinel && self.server.is_some();
        if self.state == ClientState::Waiting {
            self.deliver_replies(now);
        }
        let mut rest = Micros(0);
        if let Some(node) = self.redirected_to.take() {
            self.server = Some(node);
        } else if !is_led {
            // The move that has led it to the other node may be over by then.
            self.server = None;
            self.asks = None;
            rest = Micros(self.rng.below(REST_US_MAX));
        }
        self.state = ClientState::Idle;
        self.is_lost = false;
        self.due = now.monotonic.plus(rest);
    }
}

impl Machine for ClientMachine {
    fn start(&mut self, now: Now, _poller: &'static str, _out: &mut Outbox) {
        self.due = now.monotonic;
    }

    fn on_event(&mut self, now: Now, event: Event<'_>, _out: &mut Outbox) {
        match event {
            Event::Connected { conn, result } if self.conn == Some(conn) => match result {
                Ok(()) => self.identify_server(now),
                Err(_) => (self.conn, self.is_lost) = (None, true),
            },
            Event::Received { conn, bytes } if self.conn == Some(conn) => {
                self.reader.push(bytes);
                while let Some(value) = self.reader.pull().expect("servers speak the protocol") {
                    self.on_reply(now, value);
                }
            }
            Event::EndOfInput { conn } if self.conn == Some(conn) => self.is_lost = true,
            Event::Closed { conn, .. } if self.conn == Some(conn) => {
                self.conn = None;
                self.is_lost = true;
            }
            _ => {}
        }
    }

    fn on_connect_started(&mut self, ticket: ConnectTicket, result: Result<ConnId, SystemError>) {
        assert_eq!(ticket.0, self.tickets, "there is one attempt at a time");
        self.conn = result.ok();
        self.is_lost = self.conn.is_none();
    }

    fn end_iteration(&mut self, now: Now, out: &mut Outbox) {
        let is_due = self.due <= now.monotonic;
        match self.state {
            _ if self.is_lost => self.disconnect(now, out),
            ClientState::Idle if is_due => self.connect(now, out),
            ClientState::Ready if is_due => self.send_request(now),
            ClientState::Idle | ClientState::Ready => {}
            _ if is_due => self.disconnect(now, out),
            _ => {}
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        if let Some(conn) = self.conn
            && !self.output.is_empty()
        {
            send(conn, &mut self.output);
        }
    }

    fn wait_timeout(&mut self, now: Now) -> Option<Micros> {
        let sleep = if self.is_lost {
            Micros(0)
        } else {
            self.due.minus(now.monotonic)
        };
        Some(sleep)
    }

    fn is_finished(&self) -> bool {
        false
    }
}

/// The address in the reply of a sentinel.
fn address(value: &Value) -> Option<SocketAddr> {
    let Value::Array(items) = value else {
        return None;
    };
    let [Value::Bulk(ip), Value::Bulk(port)] = items.as_slice() else {
        return None;
    };
    let text = [ip.as_slice(), b":", port].concat();
    String::from_utf8(text).ok()?.parse().ok()
}

/// The node to which an error of this kind, `MOVED` or `ASK`, sends the client.
fn target(reply: &Value, kind: &str) -> Option<SocketAddr> {
    let Value::Error(line) = reply else {
        return None;
    };
    let line = String::from_utf8_lossy(line.strip_prefix(kind.as_bytes())?).into_owned();
    line.split(' ').nth(1)?.parse().ok()
}

/// Whether a reply to ROLE is that of a primary.
fn is_primary(role: &Value) -> bool {
    let Value::Array(items) = role else {
        return false;
    };
    items.first() == Some(&Value::Bulk(b"master".to_vec()))
}
