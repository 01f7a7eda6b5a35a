//! Switches from every built-in poller to every other one.

use crate::pollers::cases::switches::{self, MovableSockets};
use crate::pollers::encrypted::{ThreadedTlsSockets, TlsSockets};
use crate::pollers::environment::{KernelSockets, Peer as _};
use crate::pollers::fixture::{Fixture, pattern};
use dovetail_backends::poller::epoll::Epoll;
use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};
use dovetail_backends::poller::poll::Poll;
use dovetail_backends::poller::select::Select;
use dovetail_backends::poller::threads::Threads;
use dovetail_backends::poller::tls::Tls;

fn switch<A: MovableSockets, B: MovableSockets<Peer = A::Peer>>() {
    switches::connections_in_every_state_survive_a_switch::<A, B>();
    switches::replies_that_wait_in_the_kernel_keep_their_bytes::<A, B>();
    switches::close_now_frees_a_reply_from_before_a_switch::<A, B>();
    switches::repeated_switches_lose_no_bytes::<A, B>();
    switches::values_keep_their_order_across_switches::<A, B>();
    switches::a_refused_attempt_fails_after_a_switch::<A, B>();
}

macro_rules! pairs {
    ($old:ident => $new:ident, $($(#[$needs:meta])? $name:ident: $from:ty => $to:ty;)*) => { $(
        #[test]
        $(#[$needs])?
        fn $name() {
            switch::<$old<$from>, $new<$to>>();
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

/// No built-in poller has reported sends. `benches/plugins` runs the whole suite for its rings, but not with a sanitizer.
#[cfg(all(target_os = "linux", feature = "slow-tests"))]
mod io_uring_examples {
    use super::{KernelSockets, switch};
    use crate::pollers::example_rings::{SqPoll, ZeroCopy};
    use dovetail_backends::poller::io_uring::Uring;

    pairs! {
        KernelSockets => KernelSockets,
        #[ignore = "needs io_uring"]
        from_sqpoll_to_zero_copy: Uring<SqPoll> => Uring<ZeroCopy>;
        #[ignore = "needs io_uring"]
        from_zero_copy_to_sqpoll: Uring<ZeroCopy> => Uring<SqPoll>;
    }
}

mod threads {
    use super::{Epoll, Fallbacks, IoUring, KernelSockets, Poll, Select, Threads, switch};
    use crate::pollers::environment::ThreadedSockets;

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
