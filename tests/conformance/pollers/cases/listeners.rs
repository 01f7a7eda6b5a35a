//! Listeners, outgoing connections, and wakes.

use crate::pollers::environment::Environment;
use crate::pollers::rig::Rig;
use dovetail_base::Micros;
use dovetail_seam::poller::{Close, Poller, WaitOptions};

pub fn a_closed_listener_refuses_new_clients_and_keeps_existing_ones<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let (mut peer, conn) = rig.client(&at);
    rig.run_idle_iterations();
    rig.poller.unlisten(S::listener(0));
    rig.poller.unlisten(S::listener(0));
    rig.run_idle_iterations();
    assert!(
        rig.environment.connect(&at).is_none(),
        "the listener is closed"
    );
    rig.peer_sends(&mut peer, b"alive");
    rig.until_received(conn, b"alive");
}

pub fn events_name_the_listener_of_a_client<S: Environment>() {
    let (mut rig, first) = Rig::<S>::new();
    let (_, second) = rig.listen();
    let (_a, a) = rig.client(&first);
    let (_b, b) = rig.client(&second);
    assert_eq!(rig.connections[&a].listener, Some(S::listener(0)));
    assert_eq!(rig.connections[&b].listener, Some(S::listener(1)));
}

pub fn outgoing_connections_succeed<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let out = rig.connect(&at);
    rig.until("both sides are there", |rig| {
        rig.connections[&out].connected.is_some() && !rig.order.is_empty()
    });
    assert_eq!(rig.connections[&out].connected, Some(Ok(())));
    let inward = rig.order[0];
    rig.send(out, b"question");
    rig.until_received(inward, b"question");
    rig.send(inward, b"answer");
    rig.until_received(out, b"answer");
    rig.close(inward, Close::Now);
    assert_eq!(rig.until_closed(out), Ok(()));
}

pub fn a_refused_outgoing_connection_gives_an_error<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    rig.poller.unlisten(S::listener(0));
    rig.run_idle_iterations();
    // The attempt fails at once, or its only event contains the error.
    if let Ok(out) = S::connect_from(&mut rig.poller, &at) {
        rig.connections
            .insert(out, crate::pollers::rig::ConnectionRecord::outgoing());
        rig.until("the attempt has ended", |rig| {
            rig.connections[&out].connected.is_some()
        });
        assert!(rig.connections[&out].connected.unwrap().is_err());
        rig.run_idle_iterations();
    }
}

pub fn a_cancelled_connection_attempt_gives_one_event<S: Environment>() {
    let (mut rig, at) = Rig::<S>::new();
    let out = rig.connect(&at);
    rig.close(out, Close::Now);
    rig.until("the attempt has ended", |rig| {
        rig.connections[&out].connected.is_some()
    });
    assert!(rig.connections[&out].connected.unwrap().is_err());
    rig.run_idle_iterations();
}

pub fn several_wakes_are_merged_and_a_later_wake_gives_a_new_event<S: Environment>() {
    let (mut rig, _) = Rig::<S>::new();
    let waker = rig.poller.waker();
    for _ in 0..3 {
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let waker = std::sync::Arc::clone(&waker);
                std::thread::spawn(move || (0..1000).for_each(|_| waker.wake()))
            })
            .collect();
        let before = rig.woken;
        rig.until("the wakes are seen", |rig| rig.woken > before);
        threads
            .into_iter()
            .for_each(|thread| thread.join().unwrap());
        // The last wakes may arrive after the last iteration.
        rig.run_idle_iterations();
        let before = rig.woken;
        rig.run_idle_iterations();
        assert_eq!(rig.woken, before, "there is no event without a wake");
        assert!(before <= 3 * 4000, "wakes are merged");
        // A wake ends a wait without a timeout.
        waker.wake();
        let patience = WaitOptions {
            timeout: None,
            min_events: 0,
            max_delay: Micros(0),
        };
        rig.poller.wait(patience).unwrap();
        rig.until("the wake is seen", |rig| rig.woken > before);
    }
}
