//! Streams of values, read as the engine reads requests: what has not arrived of a large value goes into a buffer of its own.

use crate::pollers::environment::{Environment, Peer};
use crate::pollers::fixture::{Arrived, Fixture, pattern};
use dovetail_base::ConnId;
use dovetail_base::rng::Rng;
use dovetail_seam::poller::{Endpoint, Poller, Reading};
use dovetail_tests::setup::by_depth;

/// Longer values get a buffer of their own. The engine has a higher limit; this one finds more orders of events.
const LARGE: usize = 2000;
/// The number of clients.
const CLIENTS: usize = 8;

/// The input of a connection: values behind their length of four bytes.
#[derive(Debug, Default)]
struct Reader {
    /// Everything that was read, in order.
    read: Vec<u8>,
    /// The beginning of a value that is not complete.
    rest: Vec<u8>,
    is_filling: bool,
}

impl Reader {
    fn take<P: Poller>(&mut self, poller: &mut P, conn: ConnId, what: Arrived<'_>) {
        match what {
            Arrived::Bytes(bytes) => {
                assert!(!self.is_filling, "no bytes arrive before the value");
                self.rest.extend_from_slice(bytes);
            }
            Arrived::Filled(value) => {
                assert!(
                    std::mem::take(&mut self.is_filling),
                    "a value was asked for"
                );
                self.read.extend_from_slice(value);
            }
        }
        while let Some((head, value)) = self.rest.split_first_chunk::<4>() {
            let len = u32::from_be_bytes(*head) as usize;
            if value.len() >= len {
                self.read.extend(self.rest.drain(..4 + len));
            } else if len > LARGE {
                self.read.extend_from_slice(head);
                self.is_filling = true;
                // Spare capacity lets the poller read beyond the value.
                let mut buffer = Vec::with_capacity(len + len % 500);
                buffer.extend_from_slice(value);
                poller.fill(conn, buffer, len);
                self.rest.clear();
            } else {
                break;
            }
        }
    }
}

struct Client<P> {
    peer: P,
    conn: ConnId,
    /// The values that it sends, and how many of their bytes it has sent.
    stream: Vec<u8>,
    sent: usize,
    reader: Reader,
    is_paused: bool,
}

/// Clients that send values, and the machine that reads them.
pub(crate) struct Traffic<P> {
    seed: u64,
    rng: Rng,
    text: Vec<u8>,
    clients: Vec<Client<P>>,
}

impl<P: Peer> Traffic<P> {
    pub(crate) fn new<S: Environment<Peer = P>>(
        fixture: &mut Fixture<S>,
        at: &Endpoint,
        seed: u64,
    ) -> Self {
        let join = |_| {
            let (peer, conn) = fixture.client(at);
            Client {
                peer,
                conn,
                stream: Vec::new(),
                sent: 0,
                reader: Reader::default(),
                is_paused: false,
            }
        };
        Self {
            seed,
            rng: Rng::new(seed),
            text: pattern(seed.to_le_bytes()[0], 1 << 18),
            clients: (0..CLIENTS).map(join).collect(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap()
    }

    /// Lets all clients say something. Several values leave in one write.
    pub(crate) fn speak(&mut self) {
        for at in 0..self.clients.len() {
            for _ in 0..self.below(4) {
                let longest = 1 << self.below(18);
                let len = self.below(longest);
                let from = self.below(self.text.len() - len);
                let client = &mut self.clients[at];
                let head = u32::try_from(len).unwrap().to_be_bytes();
                client.stream.extend_from_slice(&head);
                client
                    .stream
                    .extend_from_slice(&self.text[from..from + len]);
            }
            let client = &mut self.clients[at];
            client.sent += client.peer.write(&client.stream[client.sent..]);
        }
    }

    /// Stops or resumes reading from some connections, now and then.
    pub(crate) fn pause_some<S: Environment<Peer = P>>(&mut self, fixture: &mut Fixture<S>) {
        let at = self.below(8 * CLIENTS);
        if let Some(client) = self.clients.get_mut(at) {
            client.is_paused = !client.is_paused;
            let reading = if client.is_paused {
                Reading::Off
            } else {
                Reading::On
            };
            fixture.pause(client.conn, reading);
        }
    }

    /// One iteration in which the machine reads.
    pub(crate) fn tick<S: Environment<Peer = P>>(&mut self, fixture: &mut Fixture<S>) {
        fixture.tick(&mut |poller, conn, what| {
            let client = self.clients.iter_mut().find(|client| client.conn == conn);
            let client = client.expect("a client of this test");
            client.reader.take(poller, conn, what);
        });
    }

    /// Waits until the machine has read everything, and compares.
    pub(crate) fn end<S: Environment<Peer = P>>(&mut self, fixture: &mut Fixture<S>) {
        for client in &mut self.clients {
            fixture.pause(client.conn, Reading::On);
        }
        fixture.repeat_until("everything is read", |fixture| {
            self.tick(fixture);
            self.clients.iter_mut().all(|client| {
                client.sent += client.peer.write(&client.stream[client.sent..]);
                client.reader.read.len() == client.stream.len()
            })
        });
        for client in &self.clients {
            assert!(
                client.reader.read == client.stream,
                "seed {}: the values of a client keep their order",
                self.seed
            );
        }
    }
}

pub fn values_of_any_length_keep_their_order<S: Environment>() {
    for seed in 0..by_depth(1, S::SOAK_SEEDS) {
        let (mut fixture, at) = Fixture::<S>::new();
        let mut traffic = Traffic::new(&mut fixture, &at, seed);
        for _ in 0..by_depth(40, 200) {
            traffic.speak();
            traffic.pause_some(&mut fixture);
            traffic.tick(&mut fixture);
        }
        traffic.end(&mut fixture);
    }
}
