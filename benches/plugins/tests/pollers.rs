//! The example pollers make as many system calls for a request as their tutorial says.

#![cfg(target_os = "linux")]

#[path = "../src/edge.rs"]
mod edge;
#[path = "../src/one_shot.rs"]
mod one_shot;

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use dovetail_bench::backends::poller::epoll;
use dovetail_bench::backends::poller::readiness::{Readiness, ReadySource};
use dovetail_bench::backends::sys::socket::listen_unix;
use dovetail_bench::base::ListenerId;
use dovetail_bench::resp::ReplyBuf;
use dovetail_bench::seam::poller::{Event, OpenOptions, Poller as _, Switchable as _};

/// The calls for each request of a lone client. A unix socket delivers at once, so the number is exact.
fn calls_per_request<S: ReadySource>() -> Result<u64, Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("socket");
    let mut poller = Readiness::<S>::open(OpenOptions::expecting(1))?;
    let listener = listen_unix(&path.to_string_lossy(), 0, 1)?;
    poller.listen(ListenerId::clients(0), listener)?;
    let mut client = UnixStream::connect(&path)?;

    // The first requests also pay for the accept.
    let mut totals = [0; 4];
    for total in &mut totals {
        client.write_all(b"?")?;
        let mut asking = None;
        let conn = loop {
            poller.wait(None)?;
            while let Some(event) = poller.next() {
                if let Event::Received { conn, .. } = event {
                    asking = Some(conn);
                }
            }
            if let Some(conn) = asking {
                break conn;
            }
        };

        let mut reply = ReplyBuf::new();
        reply.tail().push(b'!');
        poller.send(conn, &mut reply);
        client.read_exact(&mut [0])?;
        *total = poller.stats().calls.syscalls;
    }
    Ok(totals[3] - totals[2])
}

#[test]
fn edge_needs_no_more_calls_than_epoll_and_one_shot_needs_one_more() {
    assert_eq!(calls_per_request::<epoll::Source>().unwrap(), 3);
    assert_eq!(calls_per_request::<edge::Edge>().unwrap(), 3);
    assert_eq!(calls_per_request::<one_shot::OneShot>().unwrap(), 4);
}
