//! Closing connections in every state.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::rig::Rig;
use dovetail_base::ConnId;
use dovetail_seam::poller::{Close, Poller, Reading};

pub fn close_now_ends_an_idle_connection_at_once<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    rig.run_idle_iterations();
    rig.close(conn, Close::Now);
    // The peer must see the close at once, although a receive is pending.
    let mut got = Vec::new();
    rig.until("the peer sees the end of the stream", |_| {
        peer.read(&mut got) == ReadResult::End
    });
    assert_eq!(rig.until_closed(conn), Ok(()));
}

pub fn close_now_drops_unsent_output<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    let sent = rig.fill_output(conn);
    rig.close(conn, Close::Now);
    assert_eq!(rig.until_closed(conn), Ok(()));
    assert!(
        rig.peer_receives_all(&mut peer).len() < sent.len(),
        "the rest was dropped"
    );
}

pub fn graceful_close_sends_unsent_output_first<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    let sent = rig.fill_output(conn);
    rig.close(conn, Close::Graceful);
    rig.run_idle_iterations();
    assert_eq!(rig.closed(conn), None);
    assert!(
        rig.peer_receives_all(&mut peer) == sent,
        "everything was sent before the end"
    );
    assert_eq!(rig.until_closed(conn), Ok(()));
}

pub fn graceful_close_sends_a_reply_of_the_same_iteration<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    for _ in 0..10 {
        let (mut peer, conn) = rig.client(&at);
        peer.write(b"quit");
        rig.repeat_until("the request is answered", |rig| {
            let mut asked = Vec::new();
            rig.tick(&mut |poller, conn, _| {
                poller.close(conn, Close::Graceful);
                asked.push(conn);
            });
            asked.iter().for_each(|conn| rig.send(*conn, b"bye"));
            !asked.is_empty()
        });
        assert_eq!(rig.peer_receives_all(&mut peer), b"bye");
        assert_eq!(rig.until_closed(conn), Ok(()));
    }
}

pub fn close_now_overrides_a_graceful_close<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    let sent = rig.fill_output(conn);
    rig.close(conn, Close::Graceful);
    rig.run_idle_iterations();
    rig.close(conn, Close::Now);
    assert_eq!(rig.until_closed(conn), Ok(()));
    assert!(
        rig.peer_receives_all(&mut peer).len() < sent.len(),
        "the rest was dropped"
    );
}

pub fn closing_twice_gives_one_closed_event<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    for how in [Close::Now, Close::Graceful] {
        let (_peer, conn) = rig.client(&at);
        rig.close(conn, how);
        rig.close(conn, how);
        rig.until_closed(conn).unwrap();
        rig.close(conn, how);
        rig.run_idle_iterations();
    }
}

pub fn a_reset_gives_a_closed_event<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    rig.peer_sends(&mut peer, b"hello");
    rig.until_received(conn, b"hello");
    peer.reset();
    let _ = rig.until_closed(conn);
}

pub fn a_reset_with_unsent_output_gives_a_closed_event<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    for reading in [Reading::On, Reading::Off] {
        let (peer, conn) = rig.client(&at);
        rig.pause(conn, reading);
        rig.fill_output(conn);
        peer.reset();
        rig.run_idle_iterations();
        rig.pause(conn, Reading::On);
        assert!(
            rig.until_closed(conn).is_err(),
            "a reset connection has an error"
        );
    }
}

pub fn a_failed_send_drops_no_input<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    rig.pause(conn, Reading::Off);
    rig.run_idle_iterations();
    rig.peer_sends(&mut peer, b"last words");
    rig.run_idle_iterations();
    drop(peer);
    // The first reply makes the peer's kernel reset the connection. The next ones fail.
    for _ in 0..3 {
        rig.send(conn, b"for a closed connection");
        rig.run_idle_iterations();
    }
    rig.pause(conn, Reading::On);
    let _ = rig.until_closed(conn);
    assert_eq!(rig.received(conn), b"last words");
}

pub fn replies_reach_a_half_closed_peer<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    for _ in 0..20 {
        let (mut peer, conn) = rig.client(&at);
        peer.write(b"ping");
        peer.finish();
        rig.repeat_until("the request is answered", |rig| {
            rig.echo();
            rig.received(conn).len() == 4
        });
        assert_eq!(rig.peer_receives_all(&mut peer), b"ping");
        assert_eq!(rig.until_closed(conn), Ok(()));
    }
}

pub fn a_half_closed_peer_that_reads_late_gets_everything<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    let sent = rig.fill_output(conn);
    peer.finish();
    rig.run_idle_iterations();
    assert_eq!(rig.closed(conn), None);
    assert!(
        rig.peer_receives_all(&mut peer) == sent,
        "everything was sent before the end"
    );
    assert_eq!(rig.until_closed(conn), Ok(()));
}

pub fn a_half_closed_peer_can_be_answered_in_a_later_iteration<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    rig.lingers = true;
    for how in [Close::Graceful, Close::Now] {
        let (mut peer, conn) = rig.client(&at);
        peer.write(b"ping");
        peer.finish();
        rig.until("the peer has finished", |rig| {
            rig.connections[&conn].finished
        });
        assert_eq!(rig.received(conn), b"ping");
        rig.run_idle_iterations();
        assert_eq!(rig.closed(conn), None);
        rig.send(conn, b"late");
        assert_eq!(rig.peer_receives(&mut peer, 4), b"late");
        rig.run_idle_iterations();
        rig.send(conn, b"later");
        if how == Close::Now {
            assert_eq!(rig.peer_receives(&mut peer, 5), b"later");
        }
        rig.close(conn, how);
        let rest: &[u8] = if how == Close::Now { b"" } else { b"later" };
        assert_eq!(rig.peer_receives_all(&mut peer), rest);
        assert_eq!(rig.until_closed(conn), Ok(()));
    }
}

pub fn unsent_output_for_a_half_closed_peer_drains_later<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    rig.lingers = true;
    let (mut peer, conn) = rig.client(&at);
    peer.finish();
    rig.until("the peer has finished", |rig| {
        rig.connections[&conn].finished
    });
    let sent = rig.fill_output(conn);
    assert!(
        rig.peer_receives(&mut peer, sent.len()) == sent,
        "all of it arrives"
    );
    rig.until("it drains", |rig| rig.connections[&conn].drained == 1);
    assert_eq!(rig.closed(conn), None);
    rig.close(conn, Close::Graceful);
    assert_eq!(rig.until_closed(conn), Ok(()));
}

pub fn a_half_closed_peer_that_disappears_is_no_error<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    rig.lingers = true;
    let (mut peer, conn) = rig.client(&at);
    peer.finish();
    rig.until("the peer has finished", |rig| {
        rig.connections[&conn].finished
    });
    drop(peer);
    rig.until("a reply is refused", |rig| {
        rig.send(conn, b"for a closed connection");
        rig.closed(conn).is_some()
    });
    assert_eq!(rig.closed(conn), Some(Ok(())));
}

pub fn filling_a_buffer_ends_when_the_peer_half_closes<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    rig.lingers = true;
    let (mut peer, conn) = rig.client(&at);
    rig.poller.fill(conn, Vec::new(), 100_000);
    peer.write(b"not all of it");
    peer.finish();
    rig.until("the peer has finished", |rig| {
        rig.connections[&conn].finished
    });
    assert!(rig.connections[&conn].filled.is_empty());
    rig.send(conn, b"so what");
    rig.close(conn, Close::Graceful);
    assert_eq!(rig.peer_receives_all(&mut peer), b"so what");
    assert_eq!(rig.until_closed(conn), Ok(()));
}

pub fn nothing_arrives_after_a_graceful_close<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    rig.fill_output(conn);
    rig.close(conn, Close::Graceful);
    let before = rig.received(conn).len();
    for _ in 0..20 {
        peer.write(b"more");
        rig.tick(&mut |_, _, _| {});
    }
    assert_eq!(rig.received(conn).len(), before);
}

pub fn a_reused_slot_has_a_new_generation<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    // Without its peer, it might be reset before it is closed.
    let (_first_peer, first) = rig.client(&at);
    rig.close(first, Close::Now);
    rig.until_closed(first).unwrap();
    let (mut peer, second) = rig.client(&at);
    assert_eq!(first.slot, second.slot);
    assert_ne!(first.generation, second.generation);
    // Calls for the closed connection must not affect the new one.
    rig.send(first, b"for the dead");
    rig.pause(first, Reading::Off);
    rig.close(first, Close::Now);
    rig.poller.fill(first, Vec::new(), 10);
    rig.peer_sends(&mut peer, b"alive");
    rig.until_received(second, b"alive");
    rig.send(second, b"yes");
    assert_eq!(rig.peer_receives(&mut peer, 3), b"yes");
}

pub fn calls_for_closed_connections_are_ignored<S: Environment>() {
    let (mut rig, _) = Rig::<S>::new();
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
        rig.send(conn, b"for a closed connection");
        rig.pause(conn, Reading::Off);
        rig.close(conn, Close::Graceful);
        rig.poller.fill(conn, Vec::new(), 10);
        assert_eq!(rig.poller.unsent(conn), 0);
    }
    rig.run_idle_iterations();
}

pub fn many_clients_can_connect_and_disconnect<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    // More clients than receive buffers, so that the test notices if each client loses one.
    for round in 0..300 {
        let (mut peer, conn) = rig.client(&at);
        rig.peer_sends(&mut peer, b"hello");
        rig.until_received(conn, b"hello");
        match round % 3 {
            0 => peer.finish(),
            1 => rig.close(conn, Close::Now),
            _ => peer.reset(),
        }
        let _ = rig.until_closed(conn);
    }
    let (mut peer, conn) = rig.client(&at);
    let written = crate::pollers::rig::pattern(9, 4 << 20);
    rig.peer_sends(&mut peer, &written);
    rig.until_received(conn, &written);
}
