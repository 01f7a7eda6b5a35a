//! The example pollers make as many system calls as their tutorial says, and the call that `edge` saves loses no input.

#![cfg(target_os = "linux")]

#[path = "../src/edge.rs"]
mod edge;
#[path = "../src/one_shot.rs"]
mod one_shot;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use dovetail_bench::backends::poller::epoll;
use dovetail_bench::backends::poller::readiness::{Readiness, ReadySource};
use dovetail_bench::backends::sys::socket::{self, listen_unix};
use dovetail_bench::base::{Endpoint, ListenerId, Micros};
use dovetail_bench::resp::ReplyBuf;
use dovetail_bench::seam::poller::{Event, OpenOptions, Poller as _, Switchable as _};
use dovetail_testkit::until;
use rustix::net::{SendFlags, send};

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

/// What the poller delivers of a stream with an urgent byte in the middle. All of it arrives with one edge.
fn input_around_urgent_data<S: ReadySource>() -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    let listener = socket::listen_tcp("127.0.0.1:0".parse()?, 1)?;
    let Endpoint::Ip(address) = socket::local(listener.as_fd())? else {
        return Err("a TCP listener has an IP address".into());
    };
    let mut poller = Readiness::<S>::open(OpenOptions::expecting(1))?;
    poller.listen(ListenerId::clients(0), listener)?;

    let mut client = TcpStream::connect(address)?;
    client.set_nodelay(true)?;
    client.write_all(b"before ")?;
    send(&client, b"!", SendFlags::OOB)?;
    client.write_all(b"after")?;

    let mut input = Vec::new();
    until("the bytes after the urgent one", || {
        poller.wait(Some(Micros(0)))?;
        while let Some(event) = poller.next() {
            if let Event::Received { bytes, .. } = event {
                input.extend_from_slice(bytes);
            }
        }
        Ok(input.ends_with(b"after").then_some(()))
    })?;
    Ok(input)
}

#[test]
fn input_after_urgent_data_arrives() {
    let all = b"before after";
    assert_eq!(input_around_urgent_data::<edge::Edge>().unwrap(), all);
    assert_eq!(
        input_around_urgent_data::<one_shot::OneShot>().unwrap(),
        all
    );
}
