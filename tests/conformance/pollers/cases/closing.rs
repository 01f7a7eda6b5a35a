//! Closing connections in every state.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::fixture::Fixture;
use dovetail_base::ConnId;
use dovetail_seam::poller::{Close, Poller, Reading};
use dovetail_tests::setup::by_depth;

pub fn close_now_ends_an_idle_connection_at_once<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.run_idle_iterations();
    fixture.close(conn, Close::Now);
    // The peer must see the close at once, although a receive is pending.
    let mut got = Vec::new();
    fixture.until("the peer sees the end of the stream", |_| {
        peer.read(&mut got) == ReadResult::End
    });
    assert_eq!(fixture.until_closed(conn), Ok(()));
}

pub fn close_now_drops_unsent_output<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    fixture.close(conn, Close::Now);
    assert_eq!(fixture.until_closed(conn), Ok(()));
    assert!(
        fixture.peer_receives_all(&mut peer).len() < sent.len(),
        "the rest was dropped"
    );
}

pub fn close_now_frees_a_reply_that_the_peer_never_reads<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (_peer, conn) = fixture.client(&at);
    let value = fixture.fill_output_with_value(conn);
    fixture.close(conn, Close::Now);
    fixture.until("the reply is freed", |_| value.is_unique());
}

pub fn graceful_close_sends_unsent_output_first<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    fixture.close(conn, Close::Graceful);
    fixture.run_idle_iterations();
    assert_eq!(fixture.closed(conn), None);
    assert!(
        fixture.peer_receives_all(&mut peer) == sent,
        "everything was sent before the end"
    );
    assert_eq!(fixture.until_closed(conn), Ok(()));
}

pub fn graceful_close_sends_a_reply_of_the_same_iteration<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    for _ in 0..10 {
        let (mut peer, conn) = fixture.client(&at);
        peer.write(b"quit");
        fixture.repeat_until("the request is answered", |fixture| {
            let mut asked = Vec::new();
            fixture.tick(&mut |poller, conn, _| {
                poller.close(conn, Close::Graceful);
                asked.push(conn);
            });
            asked.iter().for_each(|conn| fixture.send(*conn, b"bye"));
            !asked.is_empty()
        });
        assert_eq!(fixture.peer_receives_all(&mut peer), b"bye");
        assert_eq!(fixture.until_closed(conn), Ok(()));
    }
}

pub fn close_now_overrides_a_graceful_close<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    fixture.close(conn, Close::Graceful);
    fixture.run_idle_iterations();
    fixture.close(conn, Close::Now);
    assert_eq!(fixture.until_closed(conn), Ok(()));
    assert!(
        fixture.peer_receives_all(&mut peer).len() < sent.len(),
        "the rest was dropped"
    );
}

pub fn closing_twice_gives_one_closed_event<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    for how in [Close::Now, Close::Graceful] {
        let (_peer, conn) = fixture.client(&at);
        fixture.close(conn, how);
        fixture.close(conn, how);
        fixture.until_closed(conn).unwrap();
        fixture.close(conn, how);
        fixture.run_idle_iterations();
    }
}

pub fn a_reset_gives_a_closed_event<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.peer_sends(&mut peer, b"hello");
    fixture.until_received(conn, b"hello");
    peer.reset();
    let _ = fixture.until_closed(conn);
}

pub fn a_reset_with_unsent_output_gives_a_closed_event<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    for reading in [Reading::On, Reading::Off] {
        let (peer, conn) = fixture.client(&at);
        fixture.pause(conn, reading);
        fixture.fill_output(conn);
        peer.reset();
        fixture.run_idle_iterations();
        fixture.pause(conn, Reading::On);
        assert!(
            fixture.until_closed(conn).is_err(),
            "a reset connection has an error"
        );
    }
}

pub fn a_failed_send_drops_no_input<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.pause(conn, Reading::Off);
    fixture.run_idle_iterations();
    fixture.peer_sends(&mut peer, b"last words");
    fixture.run_idle_iterations();
    drop(peer);
    // The first reply makes the peer's kernel reset the connection. The next ones fail.
    for _ in 0..3 {
        fixture.send(conn, b"for a closed connection");
        fixture.run_idle_iterations();
    }
    // A layer that has read to the end of the input may already have closed the connection.
    fixture.repeat_until("the failure is reported despite the pause", |fixture| {
        fixture.send(conn, b"for a closed connection");
        fixture.run_idle_iterations();
        let known = &fixture.connections[&conn];
        known.has_lost_output || known.closed.is_some()
    });
    fixture.pause(conn, Reading::On);
    let _ = fixture.until_closed(conn);
    assert_eq!(fixture.received(conn), b"last words");
}

pub fn replies_reach_a_half_closed_peer<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    for _ in 0..20 {
        let (mut peer, conn) = fixture.client(&at);
        peer.write(b"ping");
        peer.finish();
        fixture.repeat_until("the request is answered", |fixture| {
            fixture.echo();
            fixture.received(conn).len() == 4
        });
        assert_eq!(fixture.peer_receives_all(&mut peer), b"ping");
        assert_eq!(fixture.until_closed(conn), Ok(()));
    }
}

pub fn a_half_closed_peer_that_reads_late_gets_everything<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    peer.finish();
    fixture.run_idle_iterations();
    assert_eq!(fixture.closed(conn), None);
    assert!(
        fixture.peer_receives_all(&mut peer) == sent,
        "everything was sent before the end"
    );
    assert_eq!(fixture.until_closed(conn), Ok(()));
}

pub fn a_half_closed_peer_can_be_answered_in_a_later_iteration<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.lingers = true;
    for how in [Close::Graceful, Close::Now] {
        let (mut peer, conn) = fixture.client(&at);
        peer.write(b"ping");
        peer.finish();
        fixture.until("the peer has finished", |fixture| {
            fixture.connections[&conn].finished
        });
        assert_eq!(fixture.received(conn), b"ping");
        fixture.run_idle_iterations();
        assert_eq!(fixture.closed(conn), None);
        fixture.send(conn, b"late");
        assert_eq!(fixture.peer_receives(&mut peer, 4), b"late");
        fixture.run_idle_iterations();
        fixture.send(conn, b"later");
        if how == Close::Now {
            assert_eq!(fixture.peer_receives(&mut peer, 5), b"later");
        }
        fixture.close(conn, how);
        let rest: &[u8] = if how == Close::Now { b"" } else { b"later" };
        assert_eq!(fixture.peer_receives_all(&mut peer), rest);
        assert_eq!(fixture.until_closed(conn), Ok(()));
    }
}

pub fn unsent_output_for_a_half_closed_peer_drains_later<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.lingers = true;
    let (mut peer, conn) = fixture.client(&at);
    peer.finish();
    fixture.until("the peer has finished", |fixture| {
        fixture.connections[&conn].finished
    });
    let sent = fixture.fill_output(conn);
    assert!(
        fixture.peer_receives(&mut peer, sent.len()) == sent,
        "all of it arrives"
    );
    fixture.until("it drains", |fixture| {
        fixture.connections[&conn].drained == 1
    });
    assert_eq!(fixture.closed(conn), None);
    fixture.close(conn, Close::Graceful);
    assert_eq!(fixture.until_closed(conn), Ok(()));
}

pub fn a_half_closed_peer_that_disappears_is_no_error<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.lingers = true;
    let (mut peer, conn) = fixture.client(&at);
    peer.finish();
    fixture.until("the peer has finished", |fixture| {
        fixture.connections[&conn].finished
    });
    drop(peer);
    fixture.until("a reply is refused", |fixture| {
        fixture.send(conn, b"for a closed connection");
        fixture.closed(conn).is_some()
    });
    assert_eq!(fixture.closed(conn), Some(Ok(())));
}

pub fn filling_a_buffer_ends_when_the_peer_half_closes<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.lingers = true;
    let (mut peer, conn) = fixture.client(&at);
    fixture.poller.fill(conn, Vec::new(), 100_000);
    peer.write(b"not all of it");
    peer.finish();
    fixture.until("the peer has finished", |fixture| {
        fixture.connections[&conn].finished
    });
    assert!(fixture.connections[&conn].filled.is_empty());
    fixture.send(conn, b"so what");
    fixture.close(conn, Close::Graceful);
    assert_eq!(fixture.peer_receives_all(&mut peer), b"so what");
    assert_eq!(fixture.until_closed(conn), Ok(()));
}

pub fn nothing_arrives_after_a_graceful_close<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.fill_output(conn);
    fixture.close(conn, Close::Graceful);
    let before = fixture.received(conn).len();
    for _ in 0..20 {
        peer.write(b"more");
        fixture.tick(&mut |_, _, _| {});
    }
    assert_eq!(fixture.received(conn).len(), before);
}

pub fn a_reused_slot_has_a_new_generation<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    // Without its peer, it might be reset before it is closed.
    let (_first_peer, first) = fixture.client(&at);
    fixture.close(first, Close::Now);
    fixture.until_closed(first).unwrap();
    let (mut peer, second) = fixture.client(&at);
    assert_eq!(first.slot, second.slot);
    assert_ne!(first.generation, second.generation);
    // Calls for the closed connection must not affect the new one.
    fixture.send(first, b"for the dead");
    fixture.pause(first, Reading::Off);
    fixture.close(first, Close::Now);
    fixture.poller.fill(first, Vec::new(), 10);
    fixture.peer_sends(&mut peer, b"alive");
    fixture.until_received(second, b"alive");
    fixture.send(second, b"yes");
    assert_eq!(fixture.peer_receives(&mut peer, 3), b"yes");
}

pub fn calls_for_closed_connections_are_ignored<S: Environment>() {
    let (mut fixture, _) = Fixture::<S>::new();
    for conn in [
        ConnId {
            slot: 0,
            generation: 0,
        },
        ConnId {
            slot: 1000,
            generation: 3,
        },
    ] {
        fixture.send(conn, b"for a closed connection");
        fixture.pause(conn, Reading::Off);
        fixture.close(conn, Close::Graceful);
        fixture.poller.fill(conn, Vec::new(), 10);
        assert_eq!(fixture.poller.unsent(conn), 0);
    }
    fixture.run_idle_iterations();
}

pub fn many_clients_can_connect_and_disconnect<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    // More clients than receive buffers, so that the test notices if each client loses one.
    for round in 0..by_depth(40, 300) {
        let (mut peer, conn) = fixture.client(&at);
        fixture.peer_sends(&mut peer, b"hello");
        fixture.until_received(conn, b"hello");
        match round % 3 {
            0 => peer.finish(),
            1 => fixture.close(conn, Close::Now),
            _ => peer.reset(),
        }
        let _ = fixture.until_closed(conn);
    }
    let (mut peer, conn) = fixture.client(&at);
    let written = crate::pollers::fixture::pattern(9, 4 << 20);
    fixture.peer_sends(&mut peer, &written);
    fixture.until_received(conn, &written);
}
