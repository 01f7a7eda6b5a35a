//! Listeners, outgoing connections, and wakes.

use crate::pollers::environment::Environment;
use crate::pollers::fixture::Fixture;
use dovetail_seam::poller::{Close, Poller};

pub fn a_closed_listener_refuses_new_clients_and_keeps_existing_ones<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.run_idle_iterations();
    fixture.poller.unlisten(S::listener(0));
    fixture.poller.unlisten(S::listener(0));
    fixture.run_idle_iterations();
    assert!(
        fixture.environment.connect(&at).is_none(),
        "the listener is closed"
    );
    fixture.peer_sends(&mut peer, b"alive");
    fixture.until_received(conn, b"alive");
}

pub fn events_name_the_listener_of_a_client<S: Environment>() {
    let (mut fixture, first) = Fixture::<S>::new();
    let (_, second) = fixture.listen();
    let (_a, a) = fixture.client(&first);
    let (_b, b) = fixture.client(&second);
    assert_eq!(fixture.connections[&a].listener, Some(S::listener(0)));
    assert_eq!(fixture.connections[&b].listener, Some(S::listener(1)));
}

pub fn outgoing_connections_succeed<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let out = fixture.connect(&at);
    fixture.until("both sides are there", |fixture| {
        fixture.connections[&out].connected.is_some() && !fixture.order.is_empty()
    });
    assert_eq!(fixture.connections[&out].connected, Some(Ok(())));
    let inward = fixture.order[0];
    fixture.send(out, b"question");
    fixture.until_received(inward, b"question");
    fixture.send(inward, b"answer");
    fixture.until_received(out, b"answer");
    fixture.close(inward, Close::Now);
    assert_eq!(fixture.until_closed(out), Ok(()));
}

pub fn a_refused_outgoing_connection_gives_an_error<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    fixture.poller.unlisten(S::listener(0));
    fixture.run_idle_iterations();
    // The attempt fails at once, or its only event contains the error.
    if let Ok(out) = S::connect_from(&mut fixture.poller, &at) {
        fixture
            .connections
            .insert(out, crate::pollers::fixture::ConnectionRecord::outgoing());
        fixture.until("the attempt has ended", |fixture| {
            fixture.connections[&out].connected.is_some()
        });
        assert!(fixture.connections[&out].connected.unwrap().is_err());
        fixture.run_idle_iterations();
    }
}

pub fn a_cancelled_connection_attempt_gives_one_event<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let out = fixture.connect(&at);
    fixture.close(out, Close::Now);
    fixture.until("the attempt has ended", |fixture| {
        fixture.connections[&out].connected.is_some()
    });
    assert!(fixture.connections[&out].connected.unwrap().is_err());
    fixture.run_idle_iterations();
}

pub fn several_wakes_are_merged_and_a_later_wake_gives_a_new_event<S: Environment>() {
    let (mut fixture, _) = Fixture::<S>::new();
    let waker = fixture.poller.waker();
    for _ in 0..3 {
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let waker = std::sync::Arc::clone(&waker);
                std::thread::spawn(move || (0..1000).for_each(|_| waker.wake()))
            })
            .collect();
        let before = fixture.woken;
        fixture.until("the wakes are seen", |fixture| fixture.woken > before);
        threads
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
        // The last wakes may arrive after the last iteration.
        fixture.run_idle_iterations();
        let before = fixture.woken;
        fixture.run_idle_iterations();
        assert_eq!(fixture.woken, before, "there is no event without a wake");
        assert!(before <= 3 * 4000, "wakes are merged");
        // If this wake is lost, the case fails early. The loss of the next one would block it.
        waker.wake();
        fixture.until("the wake is seen", |fixture| fixture.woken > before);
        let before = fixture.woken;
        // A wake ends a wait without a timeout.
        waker.wake();
        let max_wait = None;
        fixture.poller.wait(max_wait).unwrap();
        fixture.until("the wake is seen", |fixture| fixture.woken > before);
    }
}
