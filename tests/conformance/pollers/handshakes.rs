//! The TLS layer cuts handshakes that do not finish.

use crate::pollers::encrypted::{TestHost, open};
use crate::pollers::environment::{SocketPoller, tcp_listen_socket};
use dovetail_backends::poller::Standard;
use dovetail_backends::poller::io_uring::IoUring;
use dovetail_backends::poller::tls::Tls;
use dovetail_base::{ListenerId, Micros};
use dovetail_seam::poller::{Endpoint, SocketOptions, SystemError};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

/// The machine must not learn of such a client, and the poller must not wait for it for ever.
/// Opens connections that never finish their handshakes, and waits until the first one ends.
fn an_unfinished_handshake_is_cut<P: SocketPoller>(
    host: &Arc<TestHost>,
    connections: usize,
    connections_max: usize,
) {
    let mut poller = open::<P>(host);
    poller.set_options(SocketOptions {
        connections_max,
        ..SocketOptions::default()
    });
    let (listen_socket, at) = tcp_listen_socket("127.0.0.1:0");
    poller
        .listen(ListenerId::tls_clients(0), listen_socket)
        .unwrap();
    let Endpoint::Ip(address) = at else {
        panic!("a TCP listener has an IP address");
    };
    let mut client = TcpStream::connect(address).unwrap();
    // The beginning of a handshake record.
    client.write_all(&[0x16, 3, 1, 2]).unwrap();
    client.set_nonblocking(true).unwrap();
    let others = (1..connections).map(|_| TcpStream::connect(address).unwrap());
    let _others: Vec<TcpStream> = others.collect();
    let options = Some(Micros::from_secs(1));
    let is_open = |client: &mut TcpStream| {
        let got = client.read(&mut [0; 100]);
        matches!(got, Err(error) if error.kind() == ErrorKind::WouldBlock)
    };
    while is_open(&mut client) {
        poller.wait(options).unwrap();
        assert!(poller.next().is_none());
    }
    let failures = host.failures.lock().unwrap();
    let failures: Vec<String> = failures.iter().map(SystemError::to_string).collect();
    assert_eq!(
        failures,
        [match connections_max {
            usize::MAX => "the peer did not finish the TLS handshake in time",
            _ => "the peer had not finished the TLS handshake when another client needed its place",
        }]
    );
}

#[test]
fn unfinished_handshakes_are_cut_after_some_time() {
    let host = TestHost::new(Micros::from_millis(20));
    an_unfinished_handshake_is_cut::<Tls<Standard>>(&host, 1, usize::MAX);
}

#[test]
fn the_oldest_unfinished_handshake_is_cut_when_there_are_too_many() {
    let mut host = TestHost::new(Micros::from_secs(100_000));
    Arc::get_mut(&mut host).unwrap().handshakes_max = 2;
    an_unfinished_handshake_is_cut::<Tls<Standard>>(&host, 3, usize::MAX);
}

#[test]
fn the_oldest_unfinished_handshake_gives_way_when_there_are_too_many_connections() {
    let host = TestHost::new(Micros::from_secs(100_000));
    an_unfinished_handshake_is_cut::<Tls<Standard>>(&host, 3, 2);
}

#[test]
#[ignore = "needs io_uring"]
fn unfinished_handshakes_are_cut_over_io_uring_too() {
    let host = TestHost::new(Micros::from_millis(20));
    an_unfinished_handshake_is_cut::<Tls<IoUring>>(&host, 1, usize::MAX);
    let host = TestHost::new(Micros::from_secs(100_000));
    an_unfinished_handshake_is_cut::<Tls<IoUring>>(&host, 3, 2);
}
