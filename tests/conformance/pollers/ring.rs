//! Checks that `io_uring` sleeps although its waits report more than was asked for.

use crate::pollers::environment::{Environment, KernelSockets, Peer as _};
use crate::pollers::fixture::Fixture;
use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};
use dovetail_seam::poller::Poller as _;

fn sleeps_beside_a_half_closed_peer_that_does_not_read<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.lingers = true;
    let (mut peer, conn) = fixture.client(&at);
    peer.finish();
    let sent = fixture.fill_output(conn);

    fixture.repeat_until("iterations pass without a completion", |fixture| {
        let before = fixture.poller.stats().calls.cqes;
        fixture.run_idle_iterations();
        fixture.poller.stats().calls.cqes == before
    });
    assert!(fixture.peer_receives(&mut peer, sent.len()) == sent);
}

#[test]
#[ignore = "needs io_uring"]
fn io_uring_sleeps_beside_a_half_closed_peer_that_does_not_read() {
    sleeps_beside_a_half_closed_peer_that_does_not_read::<KernelSockets<IoUring>>();
    sleeps_beside_a_half_closed_peer_that_does_not_read::<KernelSockets<MinimalUring>>();
}
