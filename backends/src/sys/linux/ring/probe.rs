//! Finds out which `io_uring` features the kernel has, by trying them on a pair of sockets.

use super::{Completion, FinishedSend, Outcome, Ring, Shots};
use crate::sys::Fd;
use crate::sys::linux::process::survives;
use crate::sys::ring_source::Source;
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::{OpenOptions, RingFeatures, SystemError};
use rustix::net::sockopt::set_socket_send_buffer_size;
use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;

/// The send buffer of the test socket. It is small, because each start of a server has to overfill it.
const SEND_BUFFER_BYTES: usize = 16 << 10;
/// The size of a test send that must not fit into that buffer, although the kernel doubles it.
const LARGE: usize = 16 * SEND_BUFFER_BYTES;

/// A wait for a completion that should come at once.
const SOON: Option<Micros> = Some(Micros::from_millis(100));

const FORBIDDEN: SystemError =
    SystemError::unsupported("a system call filter (seccomp) would kill the server for using it");

/// The features of this kernel. The first call tries them, later calls return the same answer.
///
/// # Errors
/// When `io_uring` cannot be used at all.
pub(crate) fn features() -> Result<RingFeatures, SystemError> {
    static FOUND: OnceLock<Result<RingFeatures, SystemError>> = OnceLock::new();
    *FOUND.get_or_init(find)
}

fn find() -> Result<RingFeatures, SystemError> {
    if !survives(call_each_system_call) {
        return Err(FORBIDDEN);
    }

    let mut ring = open(RingFeatures::ALL)?;
    let (near, far) = pair()?;
    let is_multishot = has_multishot(&mut ring, &near, &far)?;
    let has_try_sends = has_try_sends(&mut ring, &near, &far)?;
    Ok(RingFeatures {
        is_multishot,
        has_try_sends,
        // `Source` sets this flag only together with deferred task work, which no method shows.
        is_deferred: ring.ring.params().is_setup_single_issuer(),
    })
}

fn open(features: RingFeatures) -> Result<Ring<Source>, SystemError> {
    Ring::open(OpenOptions {
        ring: features,
        ..OpenOptions::expecting(1)
    })
}

/// Makes the system calls of `io_uring` with invalid arguments. A forked child runs this, so it must not allocate.
fn call_each_system_call() {
    for call in [
        libc::SYS_io_uring_setup,
        libc::SYS_io_uring_register,
        libc::SYS_io_uring_enter,
    ] {
        // SAFETY: -1 is neither a size nor a descriptor, and all pointers are null, so each call fails without an effect.
        unsafe { libc::syscall(call, -1_isize, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize) };
    }
}

fn pair() -> Result<(Fd, Fd), SystemError> {
    let pair = UnixStream::pair().and_then(|(near, far)| {
        near.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        set_socket_send_buffer_size(&near, SEND_BUFFER_BYTES)?;
        Ok((near.into(), far.into()))
    });
    pair.map_err(|error| crate::sys::system_error("socketpair", &error))
}

/// Submits the queued requests, waits, and returns the completions.
fn tick(
    ring: &mut Ring<Source>,
    timeout: Option<Micros>,
) -> Result<(VecDeque<Completion>, Vec<FinishedSend>), SystemError> {
    let mut done = VecDeque::new();
    let mut sent = Vec::new();
    ring.check()?;
    ring.wait(timeout)?;
    ring.reap(&mut done, &mut sent)?;
    Ok((done, sent))
}

/// Tests whether the kernel has multishot receives: a request must stay active after its first message.
fn has_multishot(ring: &mut Ring<Source>, near: &Fd, far: &Fd) -> Result<bool, SystemError> {
    ring.receive(near.as_fd(), 1, Shots::Multi);
    crate::sys::socket::send(far.as_fd(), b"x")?;
    let mut has_more = false;
    for done in tick(ring, SOON)?.0 {
        has_more = done.has_more;
        if let Outcome::Bytes(lease) = done.outcome {
            ring.give_back(lease);
        }
    }
    ring.cancel(1);
    tick(ring, SOON)?;
    Ok(has_more)
}

/// Probes whether non-blocking sends work as needed: no completion if all was sent, and an immediate one if not.
fn has_try_sends(ring: &mut Ring<Source>, near: &Fd, far: &Fd) -> Result<bool, SystemError> {
    let mut reply = ReplyBuf::new();
    reply.tail().extend_from_slice(b"whole");
    ring.try_send(near.as_fd(), 2, &mut reply);
    let is_silent = tick(ring, Some(Micros(0)))?.1.is_empty();
    let mut arrived = [0; 8];
    let arrived = crate::sys::socket::recv(far.as_fd(), &mut arrived).is_ok_and(|got| got == 5);
    let mut sends = |token| {
        reply.clear(0);
        reply.tail().resize(LARGE, b'x');
        ring.try_send(near.as_fd(), token, &mut reply);
        let (_, mut unfinished) = tick(ring, Some(Micros(0)))?;
        Ok(unfinished.pop().map(|send| send.sent))
    };
    let is_short = sends(3)?.is_some_and(|sent| sent > 0 && sent < LARGE);
    let is_refused = sends(4)? == Some(0);
    Ok(is_silent && arrived && is_short && is_refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::eventfd::Waker;
    use crate::sys::linux::filter::kill_at;
    use crate::sys::process::{Exit, Forked, exit_now, fork, wait_for};

    #[test]
    fn filter_that_kills_at_io_uring_is_found_without_dying() {
        for deadly in [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter] {
            let Forked::Parent(pid) = fork().unwrap() else {
                kill_at(deadly);
                exit_now(i32::from(find() != Err(FORBIDDEN)))
            };
            assert_eq!(wait_for(pid), Ok(Exit::Code(0)));
        }
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn probe_returns_the_same_features_twice() {
        let found = features().unwrap();
        assert_eq!(features(), Ok(found));
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn each_write_to_a_watched_descriptor_is_reported_once_although_nobody_reads_it() {
        let found = features().unwrap();
        for features in [found, RingFeatures::MINIMUM] {
            let mut ring = open(features).unwrap();
            let waker = Waker::new().unwrap();
            ring.watch_readable(waker.as_fd(), 1);
            for _ in 0..3 {
                waker.nudge();
                let (done, _) = tick(&mut ring, SOON).unwrap();
                assert_eq!(done.len(), 1);
                assert!(done[0].has_more, "the request stays active");
                assert!(tick(&mut ring, Some(Micros(0))).unwrap().0.is_empty());
            }
        }
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn cancelled_accept_ends_although_its_listener_stays_open() {
        let mut ring = features().and_then(open).unwrap();
        let listener = crate::sys::socket::listen_tcp(([127, 0, 0, 1], 0).into(), 1).unwrap();
        ring.accept(listener.as_fd(), 1);
        tick(&mut ring, Some(Micros(0))).unwrap();
        ring.cancel_accept(1);
        let ended = (0..100).find_map(|_| tick(&mut ring, SOON).unwrap().0.pop_front());
        assert_eq!(
            ended.map(|done| (done.token, done.has_more)),
            Some((1, false))
        );
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn closed_ring_leaves_its_registration_to_the_next() {
        let index_of_new_ring = || open(RingFeatures::ALL).unwrap().registered;
        assert_eq!([index_of_new_ring(), index_of_new_ring()], [Some(0); 2]);
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn ring_can_be_dropped_with_requests_in_flight() {
        let mut ring = open(RingFeatures::ALL).unwrap();
        let (near, _far) = pair().unwrap();
        ring.receive(near.as_fd(), 1, Shots::Multi);
        ring.fill(near.as_fd(), 2, Vec::with_capacity(100), 100);
        tick(&mut ring, Some(Micros(0))).unwrap();
        assert_eq!(ring.requests_in_flight(), 2);
    }
}
