//! Simulations from a seed: a server with scripted clients, crashes and recovery, and whole clusters.
//!
//! The tests in this file run a server with simulated sockets, which split reads and writes at random. Time
//! advances only when the event loop reads the clock.

mod building;
#[cfg(feature = "cdc")]
mod cdc;
mod clusters;
mod linearizable;
mod log;
mod recovery;
mod replication_log;
mod search;
mod search_rights;
mod seeds;
mod simulator;
mod sliced_queries;
mod snapshot_memory;
mod snapshots;
mod tiering;
mod value_log;

use dovetail_backends::sys::alloc::Counting;
use dovetail_base::{ListenerId, Micros, Now};
use dovetail_engine::{Engine, options};
use dovetail_seam::event_loop::{LoopEnd, run_event_loop};
use dovetail_seam::host::LoopHost;
use dovetail_seam::machine::LoopCounters;
use dovetail_seam::poller::{Endpoint, OpenOptions, SystemError};
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{SimListenSocket, SimNetwork, SimPeer, SimPoller, SimSockets};

/// The simulations of tiering measure the memory of each engine.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// A run with more iterations counts as hanging.
const ITERATIONS_MAX: u64 = 200_000;

/// A scripted client.
struct Client {
    peer: SimPeer,
    to_send: Vec<u8>,
    received: Vec<u8>,
    wanted: usize,
}

/// The `LoopHost` of one server. It also runs the clients.
struct ScriptedHost {
    net: SimNetwork,
    listen_socket: Option<SimListenSocket>,
    address: Endpoint,
    scripts: Vec<(Vec<u8>, usize)>,
    clients: Vec<Client>,
    /// The client that sends SHUTDOWN when all scripts have their replies.
    closer: Option<SimPeer>,
    iterations: u64,
}

impl ScriptedHost {
    /// Creates clients that send the first of each pair and expect as many bytes as the second has.
    fn new(seed: u64, scripts: Vec<(Vec<u8>, usize)>) -> Self {
        let net = SimNetwork::new(seed);
        let (listen_socket, address) = net.listen();
        let clients = Vec::new();
        let closer = None;
        Self {
            net,
            listen_socket: Some(listen_socket),
            address,
            scripts,
            clients,
            closer,
            iterations: 0,
        }
    }

    /// Lets every client write and read as much as possible.
    fn play(&mut self) {
        for (script, wanted) in std::mem::take(&mut self.scripts) {
            let peer = self.net.connect(&self.address).expect("the server listens");
            self.clients.push(Client {
                peer,
                to_send: script,
                received: Vec::new(),
                wanted,
            });
        }
        for client in &mut self.clients {
            let said = client.peer.write(&client.to_send);
            client.to_send.drain(..said);
            client.peer.read(&mut client.received);
        }
        let is_over = self
            .clients
            .iter()
            .all(|client| client.received.len() >= client.wanted);
        if is_over && self.closer.is_none() {
            let mut closer = self.net.connect(&self.address).expect("the server listens");
            assert_eq!(closer.write(b"SHUTDOWN\r\n"), 10, "a short line fits");
            self.closer = Some(closer);
        }
    }
}

impl LoopHost<SimListenSocket> for ScriptedHost {
    fn now(&mut self) -> Now {
        self.iterations += 1;
        assert!(self.iterations < ITERATIONS_MAX, "the run hangs");
        if self.listen_socket.is_none() {
            self.play();
        }
        let monotonic = Micros(self.iterations * 10);
        Now {
            monotonic,
            unix_us: 1_700_000_000_000_000 + monotonic.0,
        }
    }

    fn take_new_listeners(&mut self) -> Vec<(ListenerId, SimListenSocket)> {
        self.listen_socket
            .take()
            .map(|listen_socket| (ListenerId::clients(0), listen_socket))
            .into_iter()
            .collect()
    }

    fn on_listen_failed(&mut self, _listener: ListenerId, fault: SystemError) {
        panic!("a simulated listen socket is never refused: {fault}");
    }
}

/// Runs a server for clients with these scripts; returns the replies of each client.
fn run(seed: u64, scripts: &[(Vec<u8>, Vec<u8>)]) -> Vec<Vec<u8>> {
    let lens = scripts
        .iter()
        .map(|(requests, expected)| (requests.clone(), expected.len()))
        .collect();
    let mut host = ScriptedHost::new(seed, lens);
    let parts = dovetail_tests::tiered::apply(options(seed));
    let mut engine = Engine::new(parts).expect("the default configuration is valid");
    let sockets = SimSockets::over(&host.net);
    let counters = LoopCounters::default();
    let ended = run_event_loop::<SimPoller>(
        sockets,
        counters,
        OpenOptions::expecting(16),
        &mut engine,
        &mut host,
    )
    .expect("nothing fails");
    assert!(matches!(ended, LoopEnd::Finished));
    host.clients
        .into_iter()
        .map(|client| client.received)
        .collect()
}

fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut wire = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        wire.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        wire.extend_from_slice(word);
        wire.extend_from_slice(b"\r\n");
    }
    wire
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

/// Runs the scripts with many seeds: every client must get the expected replies, no matter how bytes are
/// split.
fn holds(scripts: &[(Vec<u8>, Vec<u8>)]) {
    for seed in 0..by_depth(2, 20) {
        let received = run(seed, scripts);
        for (index, (received, (_, wanted))) in received.iter().zip(scripts).enumerate() {
            assert!(
                received == wanted,
                "client {index} got other replies with seed {seed}"
            );
        }
    }
}

#[test]
fn every_echo_comes_back() {
    let messages: Vec<Vec<u8>> = (0..50_usize).map(|n| vec![b'a'; n * 37]).collect();
    let requests = messages
        .iter()
        .flat_map(|message| request(&[b"ECHO", message]))
        .collect();
    let expected = messages.iter().flat_map(|message| bulk(message)).collect();
    holds(&[(requests, expected)]);
}

#[test]
fn every_ping_is_answered_in_order() {
    let requests = [b"PING\r\n".repeat(500), request(&[b"PING", b"last"])].concat();
    let expected = [b"+PONG\r\n".repeat(500), bulk(b"last")].concat();
    holds(&[(requests.clone(), expected.clone()), (requests, expected)]);
}

#[test]
fn busy_polling_changes_no_reply() {
    let enable = b"CONFIG SET busy-poll-us 200\r\n".to_vec();
    let requests = [enable, b"PING\r\n".repeat(500)].concat();
    let expected = [b"+OK\r\n".to_vec(), b"+PONG\r\n".repeat(500)].concat();
    holds(&[(requests.clone(), expected.clone()), (requests, expected)]);
}

#[test]
fn every_client_reads_its_own_writes() {
    let script = |client: u32| {
        let mut requests = Vec::new();
        let mut expected = Vec::new();
        for n in 0..60_usize {
            let key = format!("key:{client}:{n}");
            // Some values are large enough to be received into a buffer of their own.
            let value = vec![b'0' + u8::try_from(n % 10).expect("a digit"); n * n * 20];
            requests.extend(request(&[b"SET", key.as_bytes(), &value]));
            requests.extend(request(&[b"GET", key.as_bytes()]));
            expected.extend_from_slice(b"+OK\r\n");
            expected.extend(bulk(&value));
        }
        (requests, expected)
    };
    holds(&[script(1), script(2), script(3)]);
}
