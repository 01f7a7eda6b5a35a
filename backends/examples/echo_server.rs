//! A server that answers `+OK` to every command, for measuring the pollers without the engine.
//!
//! The difference to a real server is the cost of the engine. Usage:
//! `echo_server POLLER PORT [MIN-EVENTS-PERCENT MAX-DELAY-US]`.

use dovetail_backends::poller::{ListenSocket, POLLERS, Sockets, choose, run_machine};
use dovetail_backends::sys::{clock, socket};
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::{Action, Machine, Outbox};
use dovetail_seam::poller::{Close, Event, SystemError, WaitOptions};

/// A client: its unfinished input and its unsent replies.
#[derive(Default)]
struct Client {
    tail: Vec<u8>,
    reply: ReplyBuf,
    conn: Option<ConnId>,
}

struct EchoServer {
    clients: Vec<Client>,
    answered: Vec<u32>,
    /// The number of clients that have sent something in this iteration. The next field counts the previous iteration.
    active: u32,
    active_before: u32,
    tick_ends: Micros,
    last_active_tick: Vec<u64>,
    tick: u64,
    min_events_percent: u32,
    max_delay: Micros,
}

/// Length of the first command (an array of bulk strings) in `bytes`, if it is complete.
fn command_len(bytes: &[u8]) -> Option<usize> {
    let (count, mut at) = number(bytes, 0)?;
    for _ in 0..count {
        let (len, next) = number(bytes, at)?;
        at = next + len + 2;
    }
    (at <= bytes.len()).then_some(at)
}

/// Parses the number in the RESP header line (`*N` or `$N`) at `at`. Returns it and the start of the next line.
fn number(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let mut value = 0;
    let mut at = at + 1;
    loop {
        match *bytes.get(at)? {
            b'\r' => return Some((value, at + 2)),
            digit => value = value * 10 + usize::from(digit.wrapping_sub(b'0') & 15),
        }
        at += 1;
    }
}

impl EchoServer {
    fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let client = &mut self.clients[conn.index()];
        if self.last_active_tick[conn.index()] != self.tick {
            self.last_active_tick[conn.index()] = self.tick;
            self.active += 1;
        }
        let was_silent = client.reply.is_empty();
        let joined;
        let mut rest = if client.tail.is_empty() {
            bytes
        } else {
            client.tail.extend_from_slice(bytes);
            joined = std::mem::take(&mut client.tail);
            &joined
        };
        while let Some(len) = command_len(rest) {
            rest = &rest[len..];
            client.reply.tail().extend_from_slice(b"+OK\r\n");
        }
        client.tail.extend_from_slice(rest);
        if was_silent && !client.reply.is_empty() {
            self.answered.push(conn.slot);
        }
    }
}

impl Machine for EchoServer {
    fn start(&mut self, _now: Now, _poller: &'static str, _out: &mut Outbox) {}

    fn on_event(&mut self, _now: Now, event: Event<'_>, out: &mut Outbox) {
        match event {
            Event::Accepted { conn, .. } => {
                if self.clients.len() <= conn.index() {
                    self.clients.resize_with(conn.index() + 1, Client::default);
                    self.last_active_tick.resize(conn.index() + 1, u64::MAX);
                }
                self.clients[conn.index()] = Client {
                    conn: Some(conn),
                    ..Client::default()
                };
            }
            Event::Received { conn, bytes } => self.received(conn, bytes),
            Event::EndOfInput { conn } => out.actions.push(Action::Close(conn, Close::Graceful)),
            Event::Closed { conn, .. } => self.clients[conn.index()] = Client::default(),
            Event::Filled { conn, .. } => out.actions.push(Action::Close(conn, Close::Now)),
            _ => {}
        }
    }

    fn end_iteration(&mut self, now: Now, _out: &mut Outbox) {
        if now.monotonic >= self.tick_ends {
            self.tick_ends = now.monotonic.plus(Micros::from_millis(10));
            self.tick += 1;
            self.active_before = std::mem::take(&mut self.active);
        }
    }

    fn drain_replies(&mut self, send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {
        for slot in self.answered.drain(..) {
            let client = &mut self.clients[slot as usize];
            if let Some(conn) = client.conn {
                send(conn, &mut client.reply);
            }
        }
    }

    fn wait_options(&mut self, _now: Now) -> WaitOptions {
        let active = self.active_before.max(self.active);
        let min_events = if active >= 8 {
            active * self.min_events_percent / 100
        } else {
            0
        };
        WaitOptions {
            timeout: None,
            min_events,
            max_delay: self.max_delay,
        }
    }

    fn is_finished(&self) -> bool {
        false
    }
}

struct ExampleHost {
    listen_socket: Option<ListenSocket>,
}

impl LoopHost<ListenSocket> for ExampleHost {
    fn now(&mut self) -> Now {
        clock::now()
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, ListenSocket)> {
        self.listen_socket
            .take()
            .map(|listen_socket| (ListenerId::clients(0), listen_socket))
            .into_iter()
            .collect()
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, fault: SystemError) {
        panic!("{fault}");
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let number = |at: usize, otherwise: u32| {
        arguments
            .get(at)
            .map_or(otherwise, |text| text.parse().expect("a number"))
    };
    let name = arguments.get(1).map_or("auto", String::as_str);
    let port = u16::try_from(number(2, 7777)).expect("a port");
    let listen_socket =
        socket::listen_tcp(([127, 0, 0, 1], port).into(), 511).expect("a free port");
    let mut machine = EchoServer {
        clients: Vec::new(),
        answered: Vec::new(),
        active: 0,
        active_before: 0,
        tick_ends: Micros(0),
        last_active_tick: Vec::new(),
        tick: 0,
        min_events_percent: number(3, 0),
        max_delay: Micros(u64::from(number(4, 20))),
    };
    let entry = choose(POLLERS, name)
        .expect("a poller that works here")
        .entry;
    let sockets = Sockets::new().expect("a descriptor");
    let mut host = ExampleHost {
        listen_socket: Some(listen_socket),
    };
    run_machine(POLLERS, entry, sockets, 64, &mut machine, &mut host)
        .expect("a loop that never fails");
}
