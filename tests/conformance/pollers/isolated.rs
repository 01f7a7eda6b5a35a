//! Cases that affect their whole process: descriptor limits, forks, thousands of sockets. Each one starts
//! this test program again as a separate process that runs only this case.

use crate::pollers::environment::{Environment, KernelSockets, Peer, ReadResult, SocketPeer};
use crate::pollers::fixture::Fixture;
use dovetail_backends::poller::epoll::Epoll;
use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};
use dovetail_backends::poller::poll::Poll;
use dovetail_backends::poller::select::Select;
use dovetail_backends::poller::threads::SystemPoller;
use dovetail_backends::sys::process::{self, Forked};
use dovetail_backends::sys::{clock, select, socket};
use dovetail_base::{ListenerId, Micros};
use dovetail_seam::poller::{Close, Endpoint};

/// Set in the environment of the separate process.
const CHILD: &str = "DOVETAIL_ISOLATED";

/// Runs `case` in a separate process.
fn isolated(name: &str, case: fn()) {
    if std::env::var_os(CHILD).is_some() {
        case();
        return;
    }
    let program = std::env::current_exe().unwrap();
    let output = std::process::Command::new(program)
        .args(["--include-ignored", "--exact", name])
        .args(["--test-threads", "1", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let out = &output.stdout;
    let err = &output.stderr;
    let written = [out.as_slice(), err.as_slice()].concat();
    assert!(
        output.status.success() && String::from_utf8_lossy(out).contains(" 1 passed"),
        "{}",
        String::from_utf8_lossy(&written)
    );
}

macro_rules! isolated {
    ($($(#[$needs:meta])? $module:ident: $backend:ty;)*) => { $(
        mod $module {
            use super::*;
            isolated!(@cases [$(#[$needs])?] $module $backend:
                accepting_resumes_when_descriptors_are_free_again,
                thousands_of_clients_are_served_or_refused,
                a_forked_child_does_not_keep_connections_open,
                unix_and_ipv6_clients_are_served,
            );
        }
    )* };
    (@cases $needs:tt $module:ident $backend:ty: $($case:ident,)*) => {
        $(isolated!(@case $needs $module $backend: $case);)*
    };
    (@case [$(#[$needs:meta])?] $module:ident $backend:ty: $case:ident) => {
        #[test]
        $(#[$needs])?
        fn $case() {
            let name = concat!("pollers::isolated::", stringify!($module), "::", stringify!($case));
            isolated(name, super::$case::<$backend>);
        }
    };
}

isolated! {
    epoll: Epoll;
    poll: Poll;
    select_: Select;
    #[ignore = "needs io_uring"]
    io_uring: IoUring;
    #[ignore = "needs io_uring"]
    io_uring_with_fallbacks: MinimalUring;
}

fn accepting_resumes_when_descriptors_are_free_again<P: SystemPoller>() {
    const WAITING: usize = 12;
    const ROOM: usize = 4;
    const ITERATIONS: usize = 300;
    let (_, most) = process::descriptor_limit();
    // Lower the limit before the poller accepts, because io_uring uses the limit at the time of the request.
    process::set_descriptor_limit(100, most).unwrap();
    let (mut fixture, at) = Fixture::<KernelSockets<P>>::new();
    fixture.run_idle_iterations();
    let mut peers: Vec<SocketPeer> = (0..WAITING)
        .map(|_| fixture.environment.connect(&at).unwrap())
        .collect();
    let null = std::fs::File::open("/dev/null").unwrap();
    let mut hoard = Vec::new();
    while let Ok(another) = null.try_clone() {
        hoard.push(another);
    }
    hoard.truncate(hoard.len() - ROOM);
    fixture.until("accepting fails", |fixture| !fixture.refusals.is_empty());
    let accepted = fixture.order.len();
    let refused = fixture.refusals.len();
    assert!(accepted < WAITING, "descriptors have run out");
    assert_eq!(fixture.refusals[0].errno, libc::EMFILE);
    (0..ITERATIONS).for_each(|_| fixture.tick(&mut |_, _, _| {}));
    assert!(
        fixture.refusals.len() - refused < ITERATIONS / 10,
        "the listener rests in between"
    );
    // Connected clients are still served, and free a descriptor when they disconnect.
    let first = fixture.order[0];
    fixture.peer_sends(&mut peers[0], b"hello");
    fixture.until_received(first, b"hello");
    fixture.close(first, Close::Now);
    fixture.until("another is accepted", |fixture| {
        fixture.order.len() > accepted
    });
    drop(hoard);
    fixture.until("all clients are accepted", |fixture| {
        fixture.order.len() == WAITING
    });
}

fn thousands_of_clients_are_served_or_refused<P: SystemPoller>() {
    const CLIENTS: usize = 1500;
    const ABOVE: i32 = 4000;
    if process::raise_descriptor_limit(8000).unwrap() < 8000 {
        return;
    }
    let (mut fixture, at) = Fixture::<KernelSockets<P>>::new();
    let mut peers = Vec::new();
    while peers.len() < CLIENTS {
        // Move the descriptors of the clients up, so that the poller under test gets the low ones.
        let batch = (0..100).map(|_| {
            SocketPeer::connect(&at)
                .unwrap()
                .with_high_descriptor(ABOVE)
        });
        peers.extend(batch);
        (0..15).for_each(|_| fixture.tick(&mut |_, _, _| {}));
    }
    let is_limited = P::NAME == "select";
    fixture.until("all clients are accepted or refused", |fixture| {
        let settled = fixture.order.len() == CLIENTS || !fixture.refusals.is_empty();
        settled && (!is_limited || fixture.order.len() > 900)
    });
    if is_limited {
        assert!(
            fixture.order.len() < select::LIMIT,
            "descriptors beyond the set are refused"
        );
        assert!(!fixture.refusals.is_empty());
    } else {
        assert!(fixture.refusals.is_empty());
    }
    let served = fixture.order.len();
    for peer in &mut peers {
        // Refused clients cannot send.
        peer.write(b"hello");
    }
    let mut got = vec![Vec::new(); CLIENTS];
    fixture.repeat_until("all accepted clients are answered", |fixture| {
        fixture.echo();
        for (peer, got) in peers.iter_mut().zip(&mut got) {
            if got.is_empty() {
                peer.read(got);
            }
        }
        let answered = got.iter().filter(|got| *got == b"hello").count();
        assert!(got.iter().all(|got| got.is_empty() || got == b"hello"));
        answered == served
    });
}

fn a_forked_child_does_not_keep_connections_open<P: SystemPoller>() {
    let (mut fixture, at) = Fixture::<KernelSockets<P>>::new();
    let (mut peer, conn) = fixture.client(&at);
    let (mut other, other_id) = fixture.client(&at);
    fixture.run_idle_iterations();
    let child = match process::fork().unwrap() {
        Forked::Parent(child) => child,
        Forked::Child => {
            // The child keeps a copy of every descriptor and does not use them.
            (0..30).for_each(|_| clock::sleep_for(Micros::from_secs(1)));
            process::exit_now(0)
        }
    };
    fixture.peer_sends(&mut peer, b"hello");
    fixture.until_received(conn, b"hello");
    fixture.close(conn, Close::Now);
    assert_eq!(fixture.until_closed(conn), Ok(()));
    let mut got = Vec::new();
    fixture.until("the peer sees the end of the stream", |_| {
        peer.read(&mut got) == ReadResult::End
    });
    let (mut late, late_id) = fixture.client(&at);
    fixture.peer_sends(&mut late, b"late");
    fixture.until_received(late_id, b"late");
    fixture.poller.unlisten(ListenerId::clients(0));
    fixture.until("the listener is closed", |_| {
        SocketPeer::connect(&at).is_none()
    });
    fixture.peer_sends(&mut other, b"still here");
    fixture.until_received(other_id, b"still here");
    fixture.run_idle_iterations();
    process::kill(child).unwrap();
    fixture.until("the child has ended", |_| {
        process::reap(child).unwrap().is_some()
    });
}

fn unix_and_ipv6_clients_are_served<P: SystemPoller>() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let path = path.to_str().unwrap();
    let mut fixture = Fixture::<KernelSockets<P>>::bare();
    let listen_socket = socket::listen_unix(path, 0o700, 511).unwrap();
    fixture
        .poller
        .listen(ListenerId::clients(7), listen_socket)
        .unwrap();
    let mut places = vec![Endpoint::Unix(path.to_owned())];
    if let Ok(listen_socket) = socket::listen_tcp("[::1]:0".parse().unwrap(), 511) {
        use std::os::fd::AsFd;
        places.push(socket::local(listen_socket.as_fd()).unwrap());
        fixture
            .poller
            .listen(ListenerId::clients(8), listen_socket)
            .unwrap();
    }
    for (listener, at) in (7..).zip(&places) {
        let (mut peer, conn) = fixture.client(at);
        let socket_info = fixture.connections[&conn].socket_info.clone().unwrap();
        assert_eq!(
            fixture.connections[&conn].listener,
            Some(ListenerId::clients(listener))
        );
        assert_eq!(socket_info.local, *at);
        fixture.peer_sends(&mut peer, b"hello");
        fixture.until_received(conn, b"hello");
        let sent = fixture.fill_output(conn);
        fixture.close(conn, Close::Graceful);
        assert!(
            fixture.peer_receives_all(&mut peer) == sent,
            "everything was sent before the end"
        );
        assert_eq!(fixture.until_closed(conn), Ok(()));
        let out = fixture.connect(at);
        fixture.until("the attempt succeeds", |fixture| {
            fixture.connections[&out].connected == Some(Ok(()))
        });
    }
}
