//! Waits that collect the events that are ready, without waiting for more. Group commit depends on them.

use crate::pollers::environment::{Environment, KernelSockets, Peer as _};
use crate::pollers::fixture::Fixture;
use dovetail_backends::poller::epoll::Epoll;
use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};
use dovetail_seam::poller::{Event, Poller as _};

/// More than the 20 requests that io_uring completes in one system call.
const CLIENTS: usize = 50;

fn one_wait_finds_the_input_of_all_clients<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let mut peers: Vec<_> = (0..CLIENTS).map(|_| fixture.client(&at).0).collect();
    fixture.run_idle_iterations();

    // A busy kernel can deliver bytes after the write has returned, so one round with a single wait is enough.
    fixture.repeat_until("one wait finds all input", |fixture| {
        for peer in &mut peers {
            assert_eq!(peer.write(b"x"), 1);
        }
        let mut waits = 0;
        let mut received = 0;
        while received < CLIENTS {
            fixture.poller.wait(None).unwrap();
            waits += 1;
            while let Some(event) = fixture.poller.next() {
                received += usize::from(matches!(event, Event::Received { .. }));
            }
        }
        waits == 1
    });
}

#[test]
fn epoll_finds_the_input_of_all_clients() {
    one_wait_finds_the_input_of_all_clients::<KernelSockets<Epoll>>();
}

#[test]
#[ignore = "needs io_uring"]
fn io_uring_finds_the_input_of_all_clients() {
    one_wait_finds_the_input_of_all_clients::<KernelSockets<IoUring>>();
    one_wait_finds_the_input_of_all_clients::<KernelSockets<MinimalUring>>();
}
