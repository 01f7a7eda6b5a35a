//! Random traffic from a seed: all bytes must arrive, and come back.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::fixture::{Fixture, pattern};
use dovetail_base::ConnId;
use dovetail_base::rng::Rng;
use dovetail_seam::poller::{Close, Endpoint, Reading};
use dovetail_tests::setup::by_depth;

/// The number of iterations with traffic.
const ITERATIONS: u32 = 1500;
/// The largest number of clients.
const CLIENTS: usize = 30;

struct Client<P> {
    peer: P,
    conn: ConnId,
    written: Vec<u8>,
    got: Vec<u8>,
    is_paused: bool,
}

fn pick(rng: &mut Rng, below: usize) -> usize {
    usize::try_from(rng.below(below as u64)).unwrap()
}

/// One random action of a client or of the server. Clients send parts of `text`.
fn act<S: Environment>(
    fixture: &mut Fixture<S>,
    rng: &mut Rng,
    clients: &mut Vec<Client<S::Peer>>,
    text: &[u8],
) {
    let at = pick(rng, clients.len());
    let client = &mut clients[at];
    match rng.below(100) {
        0..50 => {
            let len = 1 << pick(rng, 17);
            let bytes = &text[pick(rng, text.len() - len)..][..pick(rng, len) + 1];
            let taken = client.peer.write(bytes);
            client.written.extend_from_slice(&bytes[..taken]);
        }
        50..90 => while matches!(client.peer.read(&mut client.got), ReadResult::Bytes(_)) {},
        90..96 => {
            client.is_paused = !client.is_paused;
            let reading = if client.is_paused {
                Reading::Off
            } else {
                Reading::On
            };
            fixture.pause(client.conn, reading);
        }
        how => {
            let client = clients.swap_remove(at);
            match how {
                96 => client.peer.reset(),
                97 => fixture.close(client.conn, Close::Now),
                98 => fixture.close(client.conn, Close::Graceful),
                _ => drop(client),
            }
        }
    }
}

fn traffic<S: Environment>(seed: u64) {
    let (mut fixture, at) = Fixture::<S>::new();
    let mut rng = Rng::new(seed);
    let text = pattern(rng.bits().to_le_bytes()[0], 1 << 18);
    let mut clients: Vec<Client<S::Peer>> = Vec::new();
    for _ in 0..by_depth(ITERATIONS / 15, ITERATIONS) {
        if clients.len() < CLIENTS && rng.below(4) == 0 || clients.is_empty() {
            clients.push(join(&mut fixture, &at));
        }
        for _ in 0..8 {
            if !clients.is_empty() {
                act(&mut fixture, &mut rng, &mut clients, &text);
            }
        }
        fixture.echo();
    }
    for client in &mut clients {
        fixture.pause(client.conn, Reading::On);
    }
    fixture.repeat_until("every echo has come back", |fixture| {
        fixture.echo();
        clients.iter_mut().all(|client| {
            while matches!(client.peer.read(&mut client.got), ReadResult::Bytes(_)) {}
            client.got.len() == client.written.len()
        })
    });
    for client in &clients {
        assert!(
            client.got == client.written,
            "seed {seed}: the echo is what was said"
        );
        assert!(
            fixture.received(client.conn) == client.written,
            "seed {seed}: what arrived was said"
        );
    }
}

fn join<S: Environment>(fixture: &mut Fixture<S>, at: &Endpoint) -> Client<S::Peer> {
    let before = fixture.order.len();
    let peer = fixture.environment.connect(at).unwrap();
    fixture.repeat_until("a client is accepted", |fixture| {
        fixture.echo();
        fixture.order.len() > before
    });
    let conn = fixture.order[before];
    Client {
        peer,
        conn,
        written: Vec::new(),
        got: Vec::new(),
        is_paused: false,
    }
}

pub fn random_traffic_is_echoed_exactly<S: Environment>() {
    for seed in 0..by_depth(1, S::SOAK_SEEDS) {
        traffic::<S>(seed);
    }
}
