//! Switches from every poller to every other one under traffic: no byte may be lost, repeated or reordered.

use crate::pollers::cases::frames::Traffic;
use crate::pollers::encrypted::{ThreadedTlsSockets, TlsSockets};
use crate::pollers::environment::{
    Environment, KernelSockets, Peer, ReadResult, SocketPoller, ThreadedSockets,
};
use crate::pollers::fixture::{ConnectionRecord, Fixture, pattern};
use dovetail_backends::poller::epoll::Epoll;
use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};
use dovetail_backends::poller::poll::Poll;
use dovetail_backends::poller::select::Select;
use dovetail_backends::poller::threads::Threads;
use dovetail_backends::poller::tls::Tls;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::poller::{
    Close, Endpoint, OpenOptions, Poller as _, Reading, Switchable as _, Wake,
};
use dovetail_tests::setup::by_depth;
use std::sync::Arc;

/// An environment whose sockets can move to the poller of another one.
pub(crate) trait MovableSockets: Environment<P: SocketPoller> {}
impl<S: Environment<P: SocketPoller>> MovableSockets for S {}

impl<A: MovableSockets> Fixture<A> {
    /// Moves all sockets to another poller.
    fn switch<B: MovableSockets>(self) -> Fixture<B> {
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
fn connections_in_every_state_survive_a_switch<A, B>()
where
    A: MovableSockets,
    B: MovableSockets<Peer = A::Peer>,
{
    let (fixture, mut peers) = prepare::<A>();
    check_after_switch(&mut fixture.switch::<B>(), &mut peers);
}

/// Switches pollers again and again while clients send and receive.
fn repeated_switches_lose_no_bytes<A, B>()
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
fn values_keep_their_order<A, B>()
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
fn refused<A: MovableSockets, B: MovableSockets>() {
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

macro_rules! pairs {
    ($old:ident => $new:ident, $($(#[$needs:meta])? $name:ident: $from:ty => $to:ty;)*) => { $(
        #[test]
        $(#[$needs])?
        fn $name() {
            type From = $old<$from>;
            type To = $new<$to>;
            connections_in_every_state_survive_a_switch::<From, To>();
            repeated_switches_lose_no_bytes::<From, To>();
            values_keep_their_order::<From, To>();
            refused::<From, To>();
        }
    )* };
}

type Fallbacks = MinimalUring;

pairs! {
    KernelSockets => KernelSockets,
    from_epoll_to_epoll: Epoll => Epoll;
    from_epoll_to_poll: Epoll => Poll;
    from_epoll_to_select: Epoll => Select;
    #[ignore = "needs io_uring"]
    from_epoll_to_io_uring: Epoll => IoUring;
    #[ignore = "needs io_uring"]
    from_epoll_to_fallbacks: Epoll => Fallbacks;
    from_poll_to_epoll: Poll => Epoll;
    from_poll_to_poll: Poll => Poll;
    from_poll_to_select: Poll => Select;
    #[ignore = "needs io_uring"]
    from_poll_to_io_uring: Poll => IoUring;
    from_select_to_epoll: Select => Epoll;
    from_select_to_poll: Select => Poll;
    from_select_to_select: Select => Select;
    #[ignore = "needs io_uring"]
    from_select_to_io_uring: Select => IoUring;
    #[ignore = "needs io_uring"]
    from_io_uring_to_epoll: IoUring => Epoll;
    #[ignore = "needs io_uring"]
    from_io_uring_to_poll: IoUring => Poll;
    #[ignore = "needs io_uring"]
    from_io_uring_to_select: IoUring => Select;
    #[ignore = "needs io_uring"]
    from_io_uring_to_io_uring: IoUring => IoUring;
    #[ignore = "needs io_uring"]
    from_fallbacks_to_epoll: Fallbacks => Epoll;
    #[ignore = "needs io_uring"]
    from_fallbacks_to_io_uring: Fallbacks => IoUring;
    from_epoll_to_epoll_with_tls: Epoll => Tls<Epoll>;
    #[ignore = "needs io_uring"]
    from_io_uring_to_io_uring_with_tls: IoUring => Tls<IoUring>;
}

mod threads {
    use super::{
        Epoll, Fallbacks, IoUring, KernelSockets, MovableSockets, Poll, Select, ThreadedSockets,
        Threads, connections_in_every_state_survive_a_switch, refused,
        repeated_switches_lose_no_bytes, values_keep_their_order,
    };
    use crate::pollers::environment::SocketPeer;

    fn switch<A: MovableSockets<Peer = SocketPeer>, B: MovableSockets<Peer = SocketPeer>>() {
        connections_in_every_state_survive_a_switch::<A, B>();
        repeated_switches_lose_no_bytes::<A, B>();
        values_keep_their_order::<A, B>();
        refused::<A, B>();
    }

    macro_rules! threads_come_and_go {
        ($($(#[$needs:meta])? $name:ident: $one:ty => $other:ty;)*) => { $(
            #[test]
            $(#[$needs])?
            fn $name() {
                switch::<KernelSockets<$one>, ThreadedSockets<Threads<$other>>>();
                switch::<ThreadedSockets<Threads<$one>>, KernelSockets<$other>>();
                switch::<ThreadedSockets<Threads<$one>>, ThreadedSockets<Threads<$other>>>();
            }
        )* };
    }

    threads_come_and_go! {
        from_epoll_to_epoll: Epoll => Epoll;
        from_poll_to_select: Poll => Select;
        #[ignore = "needs io_uring"]
        from_select_to_io_uring: Select => IoUring;
        #[ignore = "needs io_uring"]
        from_io_uring_to_poll: IoUring => Poll;
        #[ignore = "needs io_uring"]
        from_io_uring_to_io_uring: IoUring => IoUring;
        #[ignore = "needs io_uring"]
        from_fallbacks_to_epoll: Fallbacks => Epoll;
    }
}

pairs! {
    TlsSockets => TlsSockets,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_epoll_to_io_uring: Tls<Epoll> => Tls<IoUring>;
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_io_uring_to_epoll: Tls<IoUring> => Tls<Epoll>;
    encrypted_from_poll_to_select: Tls<Poll> => Tls<Select>;
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_select_to_poll: Tls<Select> => Tls<Poll>;
}

pairs! {
    TlsSockets => ThreadedTlsSockets,
    encrypted_from_epoll_to_threads: Tls<Epoll> => Threads<Tls<Epoll>>;
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_io_uring_to_threads: Tls<IoUring> => Threads<Tls<IoUring>>;
}

pairs! {
    ThreadedTlsSockets => TlsSockets,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_threads_to_epoll: Threads<Tls<Epoll>> => Tls<Epoll>;
}

pairs! {
    ThreadedTlsSockets => ThreadedTlsSockets,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    encrypted_from_threads_to_threads: Threads<Tls<IoUring>> => Threads<Tls<Poll>>;
}

/// While output waits, epoll keeps adding ready clients to its queue. Its rounds must end all the same.
#[test]
#[ignore = "needs io_uring"]
fn input_from_io_uring_gets_its_turn_beside_a_flood_and_a_stalled_reader() {
    let (mut fixture, at) = Fixture::<KernelSockets<IoUring>>::new();
    let mut flooders: Vec<_> = (0..100).map(|_| fixture.client(&at)).collect();
    let (_reader, stalled) = fixture.client(&at);
    fixture.fill_output(stalled);

    // The ring reads ahead, so the connection moves with several shares in its buffer.
    let (mut peer, conn) = fixture.client(&at);
    let burst = pattern(1, 60 << 10);
    fixture.peer_sends(&mut peer, &burst);
    fixture.until("the first share arrives", |fixture| {
        !fixture.received(conn).is_empty()
    });
    let mut fixture = fixture.switch::<KernelSockets<Epoll>>();

    fixture.until("the rest arrives", |fixture| {
        for (flooder, id) in &mut flooders {
            flooder.write(&burst[..32 << 10]);
            fixture.connections.get_mut(id).unwrap().received.clear();
        }
        fixture.received(conn) == burst
    });
}

mod simulated {
    use crate::pollers::environment::{Environment, SimulatedSockets};
    use crate::pollers::fixture::Fixture;
    use dovetail_seam::poller::Switchable as _;

    #[test]
    fn the_simulated_poller_can_be_replaced_by_itself() {
        let (mut fixture, at) = Fixture::<SimulatedSockets>::new();
        let (mut peer, conn) = fixture.client(&at);
        let sent = fixture.fill_output(conn);
        peer.write(b"while switching");
        let Fixture {
            poller,
            mut environment,
            connections,
            order,
            woken,
            refusals,
            lingers,
            listeners,
            stalls,
        } = fixture;
        let sockets = poller.release();
        let mut poller = environment.open();
        poller.adopt(sockets).unwrap();
        let mut fixture = Fixture::<SimulatedSockets> {
            poller,
            environment,
            connections,
            order,
            woken,
            refusals,
            lingers,
            listeners,
            stalls,
        };
        fixture.until_received(conn, b"while switching");
        assert!(
            fixture.peer_receives(&mut peer, sent.len()) == sent,
            "the stalled reply is whole"
        );
        assert!(
            fixture.environment.connect(&at).is_some(),
            "the listener is still there"
        );
    }
}
