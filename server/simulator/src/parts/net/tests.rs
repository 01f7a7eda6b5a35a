//! Tests of the simulated network with delays and faults, between a client and a listener.

use super::state::{Side, Transfer};
use super::{SimNetwork, SimPeer, Traffic};
use dovetail_base::Micros;
use dovetail_seam::poller::Endpoint;

/// Two machines and a listener on the second.
struct Pair {
    here: SimNetwork,
    there: SimNetwork,
    listener: usize,
    at: Endpoint,
}

impl Pair {
    /// Packets take 10 us to the listener and 100 us back.
    fn new() -> Self {
        let net = SimNetwork::new(1);
        let [here, there] = [1, 2].map(|number| net.machine([10, 0, 0, number].into()));
        here.set_delay(&there, Micros(10)..=Micros(10));
        there.set_delay(&here, Micros(100)..=Micros(100));
        let (listen_socket, at) = there.listen_at(7);
        Self {
            here,
            there,
            listener: listen_socket.listener,
            at,
        }
    }

    fn connect(&self) -> SimPeer {
        self.here.connect(&self.at).unwrap()
    }

    /// Reads at the listener's end of a connection.
    fn read_there(&self, peer: &SimPeer) -> (Transfer, Vec<u8>) {
        let mut bytes = Vec::new();
        let mut state = self.there.state.borrow_mut();
        let moved = state.read(peer.line, Side::Acceptor, usize::MAX, &mut bytes);
        (moved, bytes)
    }

    fn answer(&self, peer: &SimPeer, bytes: &[u8]) {
        let mut state = self.there.state.borrow_mut();
        let moved = state.write(peer.line, Side::Acceptor, bytes);
        assert_eq!(moved, Transfer::Bytes(bytes.len()));
    }

    fn has_come(&self) -> bool {
        self.there.state.borrow().has_waiting(self.listener)
    }

    fn is_answered(&self, peer: &SimPeer) -> Option<bool> {
        self.here.state.borrow().connect_result(peer.line)
    }
}

fn read(peer: &mut SimPeer) -> (Option<usize>, Vec<u8>) {
    let mut bytes = Vec::new();
    (peer.read(&mut bytes), bytes)
}

#[test]
fn packets_arrive_after_the_delay_of_their_direction() {
    let pair = Pair::new();
    let mut peer = pair.connect();
    peer.write(b"one");
    assert_eq!(pair.here.next_arrival(), Some(Micros(10)));
    pair.here.advance(Micros(9));
    assert!(!pair.has_come());
    pair.here.advance(Micros(10));
    assert!(pair.has_come() && pair.there.take_activity());
    assert_eq!(
        pair.read_there(&peer),
        (Transfer::Bytes(3), b"one".to_vec())
    );
    pair.here.advance(Micros(109));
    assert_eq!(pair.is_answered(&peer), None);
    pair.here.advance(Micros(110));
    assert_eq!(pair.is_answered(&peer), Some(true));
}

#[test]
fn held_bytes_arrive_later_and_in_order() {
    let pair = Pair::new();
    let mut peer = pair.connect();
    pair.here.advance(Micros(200));
    pair.here.set_traffic(&pair.there, Traffic::Held);
    peer.write(b"one");
    peer.write(b"two");
    pair.answer(&peer, b"heard");
    pair.here.advance(Micros(1_000));
    assert_eq!(pair.read_there(&peer).0, Transfer::WouldBlock);
    assert_eq!(read(&mut peer), (Some(5), b"heard".to_vec()));
    pair.here.set_traffic(&pair.there, Traffic::Flows);
    assert_eq!(pair.read_there(&peer).1, b"onetwo");
}

#[test]
fn a_held_connection_request_succeeds_later() {
    let pair = Pair::new();
    pair.here.set_traffic(&pair.there, Traffic::Held);
    let peer = pair.connect();
    pair.here.advance(Micros(1_000));
    assert_eq!(pair.is_answered(&peer), None);
    pair.here.set_traffic(&pair.there, Traffic::Flows);
    pair.here.advance(Micros(2_000));
    assert_eq!(pair.is_answered(&peer), Some(true));
}

#[test]
fn a_refused_connection_request_fails() {
    let pair = Pair::new();
    pair.here.set_traffic(&pair.there, Traffic::Refused);
    let peer = pair.connect();
    pair.here.advance(Micros(1_000));
    assert_eq!(pair.is_answered(&peer), Some(false));
    assert!(!pair.has_come());
}

#[test]
fn resetting_connections_ends_them_for_both_sides() {
    let pair = Pair::new();
    let mut peer = pair.connect();
    pair.here.advance(Micros(200));
    pair.there.reset_connections(&pair.here);
    assert_eq!(read(&mut peer).0, None);
    assert_eq!(pair.read_there(&peer).0, Transfer::Broken);
}

#[test]
fn the_death_of_a_process_is_noticed_and_a_power_failure_is_not() {
    let pair = Pair::new();
    let mut first = pair.connect();
    let mut second = pair.connect();
    pair.here.advance(Micros(200));
    pair.there.set_power(false);
    pair.here.advance(Micros(1_000));
    assert_eq!(read(&mut first).0, Some(0));
    // With its power back, the machine does not know the connection and resets it at the next byte.
    pair.there.set_power(true);
    first.write(b"still there?");
    pair.here.advance(Micros(2_000));
    assert_eq!(read(&mut first).0, None);
    assert_eq!(read(&mut second).0, Some(0));

    let pair = Pair::new();
    let mut peer = pair.connect();
    pair.here.advance(Micros(200));
    pair.there.end_process();
    pair.here.advance(Micros(1_000));
    assert_eq!(read(&mut peer).0, None);
    assert_eq!(pair.is_answered(&pair.connect()), None);
}
