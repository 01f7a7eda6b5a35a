//! Receiving and sending bytes in order.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::fixture::{Fixture, pattern};
use bytes::Bytes;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::Poller;

/// Sends all received bytes back until `peer` has received `len` bytes.
fn echo_until<S: Environment>(fixture: &mut Fixture<S>, peer: &mut S::Peer, len: usize) -> Vec<u8> {
    let mut got = Vec::new();
    fixture.repeat_until("the echo has come back", |fixture| {
        fixture.echo();
        while matches!(peer.read(&mut got), ReadResult::Bytes(_)) {}
        got.len() >= len
    });
    got
}

pub fn accepted_clients_get_their_bytes_back<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    for round in 0..5 {
        let written = format!("hello {round}");
        fixture.peer_sends(&mut peer, written.as_bytes());
        assert_eq!(
            echo_until(&mut fixture, &mut peer, written.len()),
            written.as_bytes()
        );
    }
    let socket_info = fixture.connections[&conn].socket_info.clone().unwrap();
    assert_eq!(socket_info.local, at);
}

pub fn single_bytes_arrive<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let written = pattern(1, 100);
    for (at, byte) in written.iter().enumerate() {
        fixture.peer_sends(&mut peer, std::slice::from_ref(byte));
        fixture.until_received(conn, &written[..=at]);
    }
}

pub fn a_burst_arrives_in_order<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let written = pattern(2, 3 << 20);
    fixture.peer_sends(&mut peer, &written);
    fixture.until_received(conn, &written);
}

pub fn a_client_that_sends_without_a_pause_keeps_no_other_waiting<S: Environment>() {
    /// The other client gets its turn long before so many bytes, even if another thread serves it.
    const TOO_LATE: usize = 512 << 20;
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut loud, loud_conn) = fixture.client(&at);
    let (mut quiet, quiet_conn) = fixture.client(&at);
    let part = vec![0; 64 << 10];
    for round in 0..5 {
        assert_eq!(quiet.write(b"x"), 1);
        let before = fixture.received(loud_conn).len();
        fixture.repeat_until("the quiet client is heard", |fixture| {
            // The kernel always has more than the poller takes.
            (0..128).all(|_| loud.write(&part) > 0);
            fixture.tick(&mut |_, _, _| {});
            let since = fixture.received(loud_conn).len() - before;
            assert!(since < TOO_LATE, "round {round}");
            fixture.received(quiet_conn).len() > round
        });
    }
}

pub fn the_bytes_of_several_clients_do_not_mix<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let mut clients: Vec<_> = (0..40).map(|_| fixture.client(&at)).collect();
    for round in 0..5 {
        for (seed, (peer, _)) in (0..).zip(&mut clients) {
            fixture.peer_sends(peer, &pattern(seed ^ (round << 4), 3000));
        }
    }
    for (seed, (_, conn)) in (0..).zip(&clients) {
        let written: Vec<u8> = (0..5_u8)
            .flat_map(|round| pattern(seed ^ (round << 4), 3000))
            .collect();
        fixture.until_received(*conn, &written);
    }
}

/// After a zero-copy send, the kernel reads a reply only when the peer has room for it. Its buffer must not be reused before.
pub fn waiting_replies_of_several_clients_do_not_mix<S: Environment>() {
    const CLIENTS: u8 = 3;
    const REPLIES: u8 = 32;

    let (mut fixture, at) = Fixture::<S>::new();
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| (fixture.client(&at), Vec::new())));
    for round in 0..REPLIES {
        for (number, ((_, conn), sent)) in (0..).zip(&mut clients) {
            let reply = pattern(round * CLIENTS + number, 16 << 10);
            fixture.send(*conn, &reply);
            fixture.tick(&mut |_, _, _| {});
            sent.extend(reply);
        }
    }

    for ((peer, _), sent) in &mut clients {
        assert!(
            fixture.peer_receives(peer, sent.len()) == *sent,
            "each peer receives its own replies"
        );
    }
}

pub fn a_large_reply_waits_until_the_peer_reads<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    // Encrypted bytes are a little more.
    assert!(fixture.poller.unsent(conn) <= sent.len() + sent.len() / 100);
    fixture.run_idle_iterations();
    assert_eq!(fixture.connections[&conn].drained, 0);
    assert!(
        fixture.peer_receives(&mut peer, sent.len()) == sent,
        "the peer receives all bytes"
    );
    fixture.until("the output has drained", |fixture| {
        fixture.connections[&conn].drained == 1
    });
    assert_eq!(fixture.poller.unsent(conn), 0);
    fixture.send(conn, b"after");
    assert_eq!(fixture.peer_receives(&mut peer, 5), b"after");
}

pub fn replies_after_a_stalled_one_keep_their_order<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let mut sent = fixture.fill_output(conn);
    for round in 0..200_u8 {
        let more = pattern(round, usize::from(round) * 100 + 1);
        fixture.send(conn, &more);
        sent.extend_from_slice(&more);
        fixture.tick(&mut |_, _, _| {});
    }
    assert!(
        fixture.peer_receives(&mut peer, sent.len()) == sent,
        "the peer receives all bytes in order"
    );
    fixture.until("the output has drained", |fixture| {
        fixture.connections[&conn].drained == 1
    });
}

pub fn replies_with_shared_values_are_sent_completely<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    for piece in [1, 1 << 10, 1 << 20, 8 << 20] {
        let shared = Bytes::from(pattern(3, piece));
        let mut reply = ReplyBuf::new();
        reply.tail().extend_from_slice(b"before ");
        reply.splice(shared.clone());
        reply.tail().extend_from_slice(b" between ");
        reply.splice(shared);
        let sent = reply.to_vec();
        fixture.poller.send(conn, &mut reply);
        assert!(reply.is_empty(), "send leaves the buffer empty");
        assert!(
            fixture.peer_receives(&mut peer, sent.len()) == sent,
            "the peer receives all bytes"
        );
    }
}

pub fn replies_of_many_small_pieces_are_sent_completely<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    for pieces in [63, 64, 65, 1000] {
        let mut reply = ReplyBuf::new();
        for piece in 0..pieces {
            reply.tail().extend_from_slice(b"x");
            reply.splice(Bytes::from(pattern(4, 1 + piece % 50)));
        }
        let sent = reply.to_vec();
        fixture.poller.send(conn, &mut reply);
        assert!(
            fixture.peer_receives(&mut peer, sent.len()) == sent,
            "the peer receives all bytes"
        );
        fixture.run_idle_iterations();
    }
}

pub fn an_empty_reply_sends_nothing<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.send(conn, b"");
    fixture.run_idle_iterations();
    fixture.send(conn, b"x");
    assert_eq!(fixture.peer_receives(&mut peer, 1), b"x");
}
