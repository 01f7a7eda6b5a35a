//! Switches from one poller to another under traffic: no byte may be lost, repeated or reordered.

use crate::pollers::cases::frames::Traffic;
use crate::pollers::environment::{Environment, Peer, ReadResult, SocketPoller};
use crate::pollers::fixture::{ConnectionRecord, Fixture, pattern};
use bytes::Bytes;
use dovetail_base::{ConnId, Micros};
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{
    Close, Endpoint, OpenOptions, Poller as _, Reading, Switchable as _, Wake,
};
use dovetail_tests::setup::by_depth;
use std::sync::Arc;

/// An environment whose sockets can move to the poller of another one.
pub trait MovableSockets: Environment<P: SocketPoller> {}
impl<S: Environment<P: SocketPoller>> MovableSockets for S {}

impl<A: MovableSockets> Fixture<A> {
    /// Moves all sockets to another poller.
    pub(crate) fn switch<B: MovableSockets>(self) -> Fixture<B> {
        let mut poller = B::P::open(OpenOptions::expecting(16)).unwrap();
        poller.adopt(self.poller.release()).unwrap();
        B::configure(&mut poller);
        Fixture {
            poller,
            environment: B::new(),
            connections: self.connections,
            order: self.order,
            woken: self.woken,
            refusals: self.refusals,
            lingers: self.lingers,
            listeners: self.listeners,
            stalls: self.stalls,
        }
    }
}

/// The peers of connections in every possible state, and the bytes that must still arrive.
struct Peers<P> {
    at: Endpoint,
    waker: Arc<dyn Wake>,
    idle: Client<P>,
    talking: Client<P>,
    paused: Client<P>,
    stalled: Client<P>,
    leaving: Client<P>,
    small: Client<P>,
    large: Client<P>,
    finished: Client<P>,
    listening: Client<P>,
    closed: Client<P>,
    out: ConnId,
    /// All bytes that are sent to the peer that does not read.
    sent: Vec<u8>,
    farewell: Vec<u8>,
    little: Vec<u8>,
    much: Vec<u8>,
    /// How much of the large value was sent.
    written: usize,
}

type Client<P> = (P, ConnId);

/// Creates a connection in every state. The last changes happen after the last iteration of the old poller.
fn prepare<S: MovableSockets>() -> (Fixture<S>, Peers<S::Peer>) {
    let (mut fixture, at) = Fixture::<S>::new();
    let mut next = || fixture.client(&at);
    let idle = next();
    let mut talking = next();
    let mut paused = next();
    let stalled = next();
    let leaving = next();
    let mut small = next();
    let mut large = next();
    let mut finished = next();
    let closed = next();
    let mut listening = next();
    let waker = fixture.poller.waker();
    fixture.lingers = true;
    listening.0.finish();
    fixture.until("a peer has finished", |fixture| {
        fixture.connections[&listening.1].finished
    });
    fixture.pause(paused.1, Reading::Off);
    fixture.run_idle_iterations();
    let mut sent = fixture.fill_output(stalled.1);
    let farewell = fixture.fill_output(leaving.1);
    fixture.close(leaving.1, Close::Graceful);
    let little = pattern(1, 2000);
    let much = pattern(2, 3 << 20);
    fixture.poller.fill(small.1, Vec::new(), little.len());
    fixture.poller.fill(large.1, Vec::new(), much.len());
    small.0.write(&little[..500]);
    let mut written = large.0.write(&much[..1 << 16]);
    fixture.run_idle_iterations();
    // The old poller does not see what happens from here on.
    talking.0.write(b"while switching");
    paused.0.write(b"while paused");
    written += large.0.write(&much[written..]);
    finished.0.write(b"last words");
    finished.0.finish();
    let out = fixture.connect(&at);
    waker.wake();
    fixture.close(closed.1, Close::Now);
    fixture.send(stalled.1, b"more");
    sent.extend_from_slice(b"more");
    let peers = Peers {
        at,
        waker,
        idle,
        talking,
        paused,
        stalled,
        leaving,
        small,
        large,
        finished,
        listening,
        closed,
        out,
        sent,
        farewell,
        little,
        much,
        written,
    };
    (fixture, peers)
}

/// Checks that all connections continue as if there had been no switch.
fn check_after_switch<S: MovableSockets>(fixture: &mut Fixture<S>, peers: &mut Peers<S::Peer>) {
    let woken = fixture.woken;
    fixture.until("the wake is seen", |fixture| fixture.woken > woken);
    fixture.until_received(peers.talking.1, b"while switching");
    assert!(fixture.received(peers.paused.1).is_empty());
    fixture.pause(peers.paused.1, Reading::On);
    fixture.until_received(peers.paused.1, b"while paused");
    let got = fixture.peer_receives(&mut peers.stalled.0, peers.sent.len());
    assert!(got == peers.sent, "the stalled reply is whole");
    fixture.until("it drains", |fixture| {
        fixture.connections[&peers.stalled.1].drained == 1
    });
    assert!(
        fixture.peer_receives_all(&mut peers.leaving.0) == peers.farewell,
        "the farewell is whole"
    );
    assert_eq!(fixture.until_closed(peers.leaving.1), Ok(()));
    check_values_after_switch(fixture, peers);
    fixture.until("the end of a stream is reported", |fixture| {
        fixture.connections[&peers.finished.1].finished
    });
    assert_eq!(fixture.received(peers.finished.1), b"last words");
    for (peer, conn) in [&mut peers.finished, &mut peers.listening] {
        assert_eq!(fixture.closed(*conn), None);
        fixture.send(*conn, b"answer");
        fixture.close(*conn, Close::Graceful);
        assert_eq!(fixture.peer_receives_all(peer), b"answer");
        fixture.until_closed(*conn).unwrap();
    }
    fixture.lingers = false;
    fixture.until_closed(peers.closed.1).unwrap();
    assert_eq!(fixture.peer_receives_all(&mut peers.closed.0), b"");
    fixture.until("the attempt succeeds", |fixture| {
        fixture.connections[&peers.out].connected == Some(Ok(()))
    });
    peers.waker.wake();
    let woken = fixture.woken;
    fixture.until("the waker still works", |fixture| fixture.woken > woken);
    fixture.peer_sends(&mut peers.idle.0, b"still here");
    fixture.until_received(peers.idle.1, b"still here");
    let before = fixture.order.len();
    let mut newcomer = fixture.environment.connect(&peers.at).unwrap();
    fixture.until("a client is accepted", |fixture| {
        fixture.order.len() > before
    });
    let conn = *fixture.order.last().unwrap();
    fixture.peer_sends(&mut newcomer, b"hello");
    fixture.until_received(conn, b"hello");
}

fn check_values_after_switch<S: MovableSockets>(
    fixture: &mut Fixture<S>,
    peers: &mut Peers<S::Peer>,
) {
    let Peers {
        small,
        large,
        little,
        much,
        written,
        ..
    } = peers;
    small.0.write(&little[500..]);
    fixture.until("the small value is filled", |fixture| {
        !fixture.connections[&small.1].filled.is_empty()
    });
    assert!(
        fixture.connections[&small.1].filled == [little.clone()],
        "the small value is whole"
    );
    fixture.until("the large value is filled", |fixture| {
        *written += large.0.write(&much[*written..]);
        !fixture.connections[&large.1].filled.is_empty()
    });
    assert!(
        fixture.connections[&large.1].filled == [much.clone()],
        "the large value is whole"
    );
}

/// Switches connections in every state from `A` to `B`.
pub fn connections_in_every_state_survive_a_switch<A, B>()
where
    A: MovableSockets,
    B: MovableSockets<Peer = A::Peer>,
{
    let (fixture, mut peers) = prepare::<A>();
    check_after_switch(&mut fixture.switch::<B>(), &mut peers);
}

/// After a zero-copy send, the kernel reads a reply when the peer has room for it. That may be long after a switch.
pub fn replies_that_wait_in_the_kernel_keep_their_bytes<A, B>()
where
    A: MovableSockets,
    B: MovableSockets<Peer = A::Peer>,
{
    const REPLIES: u8 = 32;
    const PIECE_BYTES: usize = 16 << 10;

    let (mut fixture, at) = Fixture::<A>::new();
    let (mut peer, conn) = fixture.client(&at);
    let shared = Bytes::from(pattern(REPLIES, PIECE_BYTES));
    let mut sent = Vec::new();
    for seed in 0..REPLIES {
        fixture.tick(&mut |_, _, _| {});
        let mut reply = ReplyBuf::new();
        reply.tail().extend(pattern(seed, PIECE_BYTES));
        if seed % 2 == 1 {
            reply.splice(shared.clone());
        }
        sent.extend(reply.to_vec());
        fixture.poller.send(conn, &mut reply);
    }

    let mut fixture = fixture.switch::<B>();
    // These allocations get the memory of any reply that was freed too early.
    let _overwriting = std::hint::black_box(vec![vec![0xee_u8; PIECE_BYTES]; REPLIES.into()]);
    assert!(
        fixture.peer_receives(&mut peer, sent.len()) == sent,
        "the peer receives what was sent"
    );
    fixture.until("all replies are freed", |_| shared.is_unique());
}

/// The new poller closes a connection whose reply the kernel may hold for the old one.
pub fn close_now_frees_a_reply_from_before_a_switch<A: MovableSockets, B: MovableSockets>() {
    let (mut fixture, at) = Fixture::<A>::new();
    let (_peer, conn) = fixture.client(&at);
    let value = fixture.fill_output_with_value(conn);

    let mut fixture = fixture.switch::<B>();
    fixture.close(conn, Close::Now);
    fixture.until("the reply is freed", |_| value.is_unique());
}

/// Switches pollers again and again while clients send and receive.
pub fn repeated_switches_lose_no_bytes<A, B>()
where
    A: MovableSockets,
    B: MovableSockets<Peer = A::Peer>,
{
    let (mut fixture, at) = Fixture::<A>::new();
    let mut clients: Vec<_> = (0..4).map(|_| fixture.client(&at)).collect();
    let written = pattern(3, by_depth(1 << 19, 2 << 20));
    let mut done = [0; 4];
    let mut got = vec![Vec::new(); 4];
    for _ in 0..by_depth(2, 10) {
        step(&mut fixture, &mut clients, &written, &mut done, &mut got);
        let mut other = fixture.switch::<B>();
        step(&mut other, &mut clients, &written, &mut done, &mut got);
        fixture = other.switch::<A>();
    }
    fixture.repeat_until("every echo is complete", |fixture| {
        step(fixture, &mut clients, &written, &mut done, &mut got);
        got.iter().all(|got| got.len() == written.len())
    });
    assert!(
        got.iter().all(|got| *got == written),
        "every echo is what was said"
    );
}

fn step<S: MovableSockets>(
    fixture: &mut Fixture<S>,
    clients: &mut [Client<S::Peer>],
    written: &[u8],
    done: &mut [usize; 4],
    got: &mut [Vec<u8>],
) {
    for (at, (peer, _)) in clients.iter_mut().enumerate() {
        done[at] += peer.write(&written[done[at]..written.len().min(done[at] + 150_000)]);
        while matches!(peer.read(&mut got[at]), ReadResult::Bytes(_)) {}
    }
    fixture.echo();
}

/// Switches pollers while clients send values of any length, also between the wait for events and the first of them.
pub fn values_keep_their_order_across_switches<A, B>()
where
    A: MovableSockets,
    B: MovableSockets<Peer = A::Peer>,
{
    for seed in 0..by_depth(1, A::SOAK_SEEDS.min(B::SOAK_SEEDS)) {
        let (mut fixture, at) = Fixture::<A>::new();
        let mut traffic = Traffic::new(&mut fixture, &at, seed);
        for _ in 0..by_depth(2, 10) {
            speak_and_read(&mut fixture, &mut traffic);
            let mut other = fixture.switch::<B>();
            speak_and_read(&mut other, &mut traffic);
            fixture = other.switch::<A>();
        }
        traffic.end(&mut fixture);
    }
}

fn speak_and_read<S: MovableSockets>(fixture: &mut Fixture<S>, traffic: &mut Traffic<S::Peer>) {
    for _ in 0..4 {
        traffic.speak();
        traffic.pause_some(fixture);
        traffic.tick(fixture);
    }
    traffic.speak();
    let max_wait = Some(Micros::from_millis(1));
    fixture.poller.wait(max_wait).unwrap();
}

/// A connection attempt that fails after the switch must give exactly one error.
pub fn a_refused_attempt_fails_after_a_switch<A: MovableSockets, B: MovableSockets>() {
    let (listen_socket, at) = crate::pollers::environment::tcp_listen_socket("127.0.0.1:0");
    drop(listen_socket);
    let mut fixture = Fixture::<A>::bare();
    let Ok(out) = A::connect_from(&mut fixture.poller, &at) else {
        return;
    };
    fixture
        .connections
        .insert(out, ConnectionRecord::outgoing());
    let mut fixture = fixture.switch::<B>();
    fixture.until("the attempt fails", |fixture| {
        fixture.connections[&out].connected.is_some()
    });
    assert!(fixture.connections[&out].connected.unwrap().is_err());
    fixture.run_idle_iterations();
}
