//! Waits that collect the events that are ready, without waiting for more. Group commit depends on them, and so do
//! clients that expect a short pipeline to run without a break.

use crate::pollers::environment::{Environment, KernelSockets, Peer as _};
use crate::pollers::fixture::{Arrived, Fixture};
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

/// The messages add up to more than all receive buffers, and their length divides no buffer's.
fn a_short_message_arrives_in_one_piece<S: Environment>() {
    const MESSAGES: usize = 1000;
    const MESSAGE: &[u8] = &[b'x'; 7001];

    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, _) = fixture.client(&at);
    for _ in 0..MESSAGES {
        assert_eq!(peer.write(MESSAGE), MESSAGE.len());

        let mut pieces = Vec::new();
        fixture.repeat_until("the message arrives", |fixture| {
            fixture.tick(&mut |_, _, arrived| {
                if let Arrived::Bytes(bytes) = arrived {
                    pieces.push(bytes.len());
                }
            });
            !pieces.is_empty()
        });
        assert_eq!(pieces, [MESSAGE.len()]);
    }
}

#[test]
fn epoll_delivers_a_short_message_in_one_piece() {
    a_short_message_arrives_in_one_piece::<KernelSockets<Epoll>>();
}

#[test]
#[ignore = "needs io_uring"]
fn io_uring_delivers_a_short_message_in_one_piece() {
    a_short_message_arrives_in_one_piece::<KernelSockets<IoUring>>();
    a_short_message_arrives_in_one_piece::<KernelSockets<MinimalUring>>();
}
