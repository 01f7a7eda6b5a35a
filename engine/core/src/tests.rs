//! Tests of the engine with several connections, where the test plays the poller and the clients.

mod acl;
mod alerts;
mod broken_links;
mod budget;
mod busy_server;
mod client_memory;
mod clients;
mod cluster_commands;
mod cluster_replicas;
mod command_stats;
mod computations;
mod cross_client_batch;
mod defrag;
mod delayed_replies;
mod directives;
mod dormant_steps;
mod element_expire_times;
mod evict;
mod evict_by_database;
mod evict_expired;
mod evict_notices;
mod expiry;
mod flush;
mod framing;
mod http_clients;
mod import_mode;
mod key_trace;
mod large_changes;
mod late_offers;
mod links;
mod logins;
mod migrate;
mod migrate_in_units;
mod modules;
mod older_servers;
mod open_slots;
mod propagation;
mod readiness;
mod received;
mod received_files;
mod reconnecting;
mod redirects;
mod replication;
mod reply_limits;
mod restored_streams;
mod scan_cursors;
mod slices;
mod slow_replies;
mod snapshot_loading;
mod start_and_set;
mod stream_claims;
mod stream_copies;
mod streams;
mod timers;
mod tracking;
mod transactions;
mod turns;
mod units;
mod unsupported_changes;
mod waiting;
mod wakeups;

use crate::{Engine, EngineOptions};
use dovetail_base::{ConnId, ListenerId, Micros, Now};
use dovetail_commands::FAMILIES;
use dovetail_config::Locality;
use dovetail_resp::ReplyBuf;
use dovetail_seam::machine::{Action, Machine, Outbox};
use dovetail_seam::poller::{
    CertificateUsers, Close, Endpoint, Event, Reading, Share, SocketInfo, SystemError,
};

/// The other end of a connection: a client or another server.
struct Peer {
    id: ConnId,
    /// The large argument that is being received, and its full length.
    filling: Option<(Vec<u8>, usize)>,
    /// The bytes that the engine has sent to this peer since the test last read them.
    received: Vec<u8>,
    /// If set, the peer reads nothing, and this many bytes wait for it.
    unread_bytes: Option<usize>,
    /// The buffers of those bytes, which a poller keeps.
    unread: Vec<ReplyBuf>,
    /// Whether the engine has stopped reading from this peer. The rig delivers its input all the same.
    is_input_paused: bool,
    share: Share,
    closed: Option<Close>,
}

/// An engine with its peers. Time passes only when the test says so.
struct Rig {
    engine: Engine,
    out: Outbox,
    peers: Vec<Peer>,
    millis: u64,
    /// Microseconds that have passed in addition to `millis`.
    micros: u64,
    /// How far the wall clock was set back.
    behind_millis: u64,
    /// Closed connections stay: the engine gets no `Closed` event for them.
    keeps_closed_connections: bool,
    /// If set, every attempt to connect fails with this error.
    connect_error: Option<SystemError>,
}

impl Rig {
    fn new() -> Self {
        Self::with(EngineOptions::bare(FAMILIES, 1))
    }

    fn with(options: EngineOptions) -> Self {
        let mut rig = Self {
            engine: Engine::new(options).unwrap(),
            out: Outbox::default(),
            peers: Vec::new(),
            millis: 1_000_000,
            micros: 0,
            behind_millis: 0,
            keeps_closed_connections: false,
            connect_error: None,
        };
        rig.engine.start(rig.now(), "none", &mut rig.out);
        rig
    }

    const fn now(&self) -> Now {
        Now {
            monotonic: Micros(self.millis * 1000 + self.micros),
            unix_us: (self.millis - self.behind_millis) * 1000 + self.micros,
        }
    }

    /// Adds a peer that the engine does not know yet.
    fn add_peer(&mut self) -> ConnId {
        let id = ConnId {
            slot: u32::try_from(self.peers.len()).unwrap(),
            generation: 0,
        };
        self.peers.push(Peer {
            id,
            filling: None,
            received: Vec::new(),
            unread_bytes: None,
            unread: Vec::new(),
            is_input_paused: false,
            share: Share::Client,
            closed: None,
        });
        id
    }

    fn connect(&mut self) -> usize {
        self.connect_to(ListenerId::clients(0))
    }

    fn connect_to(&mut self, listener: ListenerId) -> usize {
        self.connect_with(listener, None)
    }

    /// Connects a client whose certificate names these users.
    fn connect_as(&mut self, users: &[&str]) -> usize {
        let names = users.iter().map(|name| name.as_bytes().into()).collect();
        let users = Box::new(CertificateUsers { names });
        self.connect_with(ListenerId::clients(0), Some(users))
    }

    fn connect_with(
        &mut self,
        listener: ListenerId,
        certificate_users: Option<Box<CertificateUsers>>,
    ) -> usize {
        let id = self.add_peer();
        let address = |port| Endpoint::Ip(([127, 0, 0, 1], port).into());
        let socket_info = Box::new(SocketInfo {
            peer: address(u16::try_from(id.slot).unwrap() + 1000),
            local: address(6379),
            descriptor: -1,
        });
        self.event(Event::Accepted {
            conn: id,
            listener,
            socket_info,
            certificate_users,
        });
        self.peers.len() - 1
    }

    fn event(&mut self, event: Event<'_>) {
        self.engine.on_event(self.now(), event, &mut self.out);
        self.act();
    }

    /// A peer sends bytes. The iteration continues.
    fn send(&mut self, peer: usize, bytes: &[u8]) {
        let mut rest = bytes;
        while !rest.is_empty() && self.peers[peer].closed.is_none() {
            let conn = self.peers[peer].id;
            let Some((mut buffer, wanted)) = self.peers[peer].filling.take() else {
                let mut bytes = rest.to_vec();
                return self.event(Event::Received {
                    conn,
                    bytes: &mut bytes,
                });
            };
            let (part, after) = rest.split_at((wanted - buffer.len()).min(rest.len()));
            buffer.extend_from_slice(part);
            rest = after;
            if buffer.len() < wanted {
                self.peers[peer].filling = Some((buffer, wanted));
            } else {
                self.event(Event::Filled { conn, buffer });
            }
        }
    }

    fn act(&mut self) {
        for action in std::mem::take(&mut self.out.actions) {
            match action {
                Action::Fill {
                    conn,
                    buffer,
                    wanted,
                } => {
                    let peer = &mut self.peers[conn.index()];
                    assert!(peer.filling.is_none(), "one word at a time is filled");
                    peer.filling = Some((buffer, wanted));
                }
                Action::Connect { ticket, .. } => {
                    let result = match self.connect_error {
                        Some(error) => Err(error),
                        None => Ok(self.add_peer()),
                    };
                    self.engine.on_connect_started(ticket, result);
                }
                Action::Close(conn, how) => self.peers[conn.index()].closed = Some(how),
                Action::SetShare(conn, share) => self.peers[conn.index()].share = share,
                Action::Pause(conn, reading) => {
                    self.peers[conn.index()].is_input_paused = reading == Reading::Off
                }
                _ => {}
            }
        }
    }

    /// Ends the iteration. Then the connections are gone that the engine has closed.
    fn end_iteration(&mut self) {
        let before: Vec<bool> = self.peers.iter().map(|p| p.closed.is_some()).collect();
        for peer in &mut self.peers {
            if peer.closed.is_some() || peer.unread_bytes.unwrap_or(0) == 0 {
                peer.unread.clear();
            }
        }
        self.engine.end_iteration(self.now(), &mut self.out);
        self.engine.check_deadlines();
        let peers = &mut self.peers;
        self.engine
            .drain_replies(&mut |conn, reply: &mut ReplyBuf| {
                let peer = &mut peers[conn.index()];
                assert!(
                    peer.closed.is_none(),
                    "nothing is sent to a closed connection"
                );
                match &mut peer.unread_bytes {
                    Some(waiting) => {
                        *waiting += reply.len();
                        peer.unread.push(std::mem::take(reply));
                    }
                    None => peer.received.extend(reply.to_vec()),
                }
                reply.clear(usize::MAX);
                peer.unread_bytes.unwrap_or(0)
            });
        self.engine.check();
        self.act();
        for (at, was_closed) in before.into_iter().enumerate() {
            if self.peers[at].closed.is_some() && !was_closed && !self.keeps_closed_connections {
                let conn = self.peers[at].id;
                self.event(Event::Closed {
                    conn,
                    result: Ok(()),
                });
            }
        }
    }

    /// Runs iterations until the engine would sleep.
    fn finish_work(&mut self) {
        while self.engine.is_busy() {
            self.end_iteration();
        }
    }

    /// Like [`Self::run`], for a peer that reads nothing. Time passes until the engine has stopped waiting for it.
    fn run_unread(&mut self, peer: usize, lines: &[&str]) {
        self.peers[peer].unread_bytes.get_or_insert(0);
        self.run(peer, lines);
        self.advance_ms(250);
        self.finish_work();
    }

    /// A peer that has read nothing catches up, and reads from now on.
    fn read_all(&mut self, peer: usize) {
        let peer = &mut self.peers[peer];
        if peer.unread_bytes.take().is_some() {
            for reply in peer.unread.drain(..) {
                peer.received.extend(reply.to_vec());
            }
            let conn = peer.id;
            self.event(Event::Drained { conn });
        }
    }

    /// Runs requests that must all get the same reply. A quick run sends them in batches, because
    /// the check after each iteration takes longer than a request.
    fn run_many(&mut self, peer: usize, requests: impl Iterator<Item = String>, reply: &str) {
        let requests: Vec<String> = requests.collect();
        for batch in requests.chunks(dovetail_test_depth::by_depth(50, 1)) {
            let batch: Vec<&str> = batch.iter().map(String::as_str).collect();
            assert_eq!(self.run(peer, &batch), reply.repeat(batch.len()));
        }
    }

    /// Takes what a peer has received since the last call.
    fn received(&mut self, peer: usize) -> String {
        let heard = std::mem::take(&mut self.peers[peer].received);
        String::from_utf8_lossy(&heard).into_owned()
    }

    /// Sends inline commands at once, and ends iterations until they have run or wait for more than their turn. Returns the replies.
    fn run(&mut self, peer: usize, lines: &[&str]) -> String {
        let replies = self.run_one_turn(peer, lines);
        while self.engine.server.clients.needs_turn(self.peers[peer].id) {
            self.end_iteration();
        }
        replies + &self.received(peer)
    }

    /// Like [`Self::run`], for one iteration.
    fn run_one_turn(&mut self, peer: usize, lines: &[&str]) -> String {
        let wire: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        self.send(peer, wire.as_bytes());
        self.end_iteration();
        self.received(peer)
    }

    /// A peer half-closes its connection, and the iteration ends.
    fn finish(&mut self, peer: usize) {
        let conn = self.peers[peer].id;
        self.event(Event::EndOfInput { conn });
        self.end_iteration();
    }

    fn advance_ms(&mut self, millis: u64) {
        self.millis += millis;
        self.end_iteration();
    }

    fn is_closed(&self, peer: usize) -> bool {
        self.peers[peer].closed.is_some()
    }
}

/// Encodes a request in RESP.
fn wire(argv: &[&[u8]]) -> Vec<u8> {
    let mut wire = format!("*{}\r\n", argv.len()).into_bytes();
    for word in argv {
        wire.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        wire.extend_from_slice(word);
        wire.extend_from_slice(b"\r\n");
    }
    wire
}

/// [`EngineOptions::bare`] with some directives set.
fn parts_with(pairs: &[(&[u8], &[u8])]) -> EngineOptions {
    let mut options = EngineOptions::bare(FAMILIES, 1);
    options.config.set(pairs, Locality::Local).unwrap();
    options
}
