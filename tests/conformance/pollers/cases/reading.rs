//! Pausing reads, and receiving into buffers of the engine.

use crate::pollers::environment::{Environment, Peer};
use crate::pollers::fixture::{Arrived, Fixture, pattern};
use dovetail_base::ConnId;
use dovetail_seam::poller::{Close, PAUSE_OVERSHOOT_BYTES_MAX, Poller, Reading};

pub fn pausing_reads_loses_no_bytes<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let written = pattern(5, 200_000);
    for (round, part) in written.chunks(10_000).enumerate() {
        let reading = if round % 2 == 0 {
            Reading::Off
        } else {
            Reading::On
        };
        fixture.pause(conn, reading);
        fixture.peer_sends(&mut peer, part);
        fixture.tick(&mut |_, _, _| {});
        fixture.pause(conn, Reading::Off);
        fixture.pause(conn, reading);
    }
    fixture.pause(conn, Reading::On);
    fixture.until_received(conn, &written);
}

pub fn a_paused_peer_cannot_send_without_limit<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.pause(conn, Reading::Off);
    fixture.run_idle_iterations();
    let chunk = pattern(6, 1 << 16);
    let mut written = Vec::new();
    let mut refused = 0;
    fixture.until("the writer is held back", |_| {
        let taken = peer.write(&chunk);
        written.extend_from_slice(&chunk[..taken]);
        refused = if taken == 0 { refused + 1 } else { 0 };
        refused == 20
    });
    assert!(
        fixture.received(conn).is_empty(),
        "nothing is read while paused"
    );
    fixture.pause(conn, Reading::On);
    fixture.until_received(conn, &written);
}

/// The engine paces a long pipeline like this. If a pause lets too much through, it closes the client for its query buffer.
pub fn every_pause_limits_the_input_of_a_flooding_peer<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let flood = pattern(9, 4 * PAUSE_OVERSHOOT_BYTES_MAX);
    let mut written = 0;

    while fixture.received(conn).len() < flood.len() {
        let before = fixture.received(conn).len();
        fixture.pause(conn, Reading::On);

        // One more iteration follows the one with the pause, for the input that was under way.
        let mut iterations_with_input = 0;
        fixture.repeat_until("input has arrived", |fixture| {
            while let taken @ 1.. = peer.write(&flood[written..]) {
                written += taken;
            }
            fixture.tick(&mut |poller, from, _| poller.pause(from, Reading::Off));
            iterations_with_input += u32::from(fixture.received(conn).len() > before);
            iterations_with_input == 2
        });

        let overshoot = fixture.received(conn).len() - before;
        assert!(
            overshoot <= PAUSE_OVERSHOOT_BYTES_MAX,
            "{overshoot} bytes arrived despite the pause"
        );
    }
    assert!(fixture.received(conn) == flood, "no byte is lost");
}

pub fn a_paused_peer_that_disconnects_is_closed_after_its_bytes_were_read<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.pause(conn, Reading::Off);
    fixture.run_idle_iterations();
    fixture.peer_sends(&mut peer, b"last words");
    peer.finish();
    fixture.run_idle_iterations();
    fixture.pause(conn, Reading::On);
    fixture.until_closed(conn).unwrap();
    assert_eq!(fixture.received(conn), b"last words");
}

/// Asks the poller to receive the value after the first `head` bytes into a buffer, as the engine does.
fn fill_behind<S: Environment>(fixture: &mut Fixture<S>, conn: ConnId, head: usize, wanted: usize) {
    fixture.repeat_until("the head has arrived", |fixture| {
        let mut is_begun = false;
        let mut seen = fixture.received(conn).len();
        fixture.tick(&mut |poller, from, what| {
            if let Arrived::Bytes(bytes) = what
                && from == conn
                && !is_begun
            {
                let before = seen;
                seen += bytes.len();
                if seen >= head {
                    let start = bytes[head.saturating_sub(before)..].to_vec();
                    assert!(start.len() <= wanted, "the test keeps the value larger");
                    poller.fill(conn, start, wanted);
                    is_begun = true;
                }
            }
        });
        is_begun
    });
}

fn fills<S: Environment>(len: usize) {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let written = pattern(7, len);
    fixture.peer_sends(&mut peer, b"*head");
    fill_behind(&mut fixture, conn, 5, len);
    fixture.peer_sends(&mut peer, &written);
    fixture.until("the value is filled", |fixture| {
        !fixture.connections[&conn].filled.is_empty()
    });
    assert!(
        fixture.connections[&conn].filled == [written],
        "the value is what was sent"
    );
    assert_eq!(fixture.received(conn), b"*head");
    fixture.peer_sends(&mut peer, b"next");
    fixture.until_received(conn, b"*headnext");
}

pub fn a_small_value_is_received_into_a_given_buffer<S: Environment>() {
    fills::<S>(1000);
}

pub fn a_large_value_is_received_into_a_given_buffer<S: Environment>() {
    fills::<S>(5 << 20);
}

pub fn bytes_after_a_filled_value_arrive_after_it<S: Environment>() {
    for len in [3000, 70_000, 2 << 20] {
        let (mut fixture, at) = Fixture::<S>::new();
        let (mut peer, conn) = fixture.client(&at);
        let value = pattern(8, len);
        // All bytes are sent before the poller gets the buffer: the head, the value, and further bytes.
        let mut all = b"*".to_vec();
        all.extend_from_slice(&value);
        all.extend_from_slice(b"and then");
        let mut written = peer.write(&all[..1]);
        fill_behind(&mut fixture, conn, 1, len);
        fixture.until("everything is said", |_| {
            written += peer.write(&all[written..]);
            written == all.len()
        });
        fixture.until_received(conn, b"*and then");
        assert!(
            fixture.connections[&conn].filled == [value],
            "the value is what was sent"
        );
    }
}

pub fn a_full_buffer_is_returned_at_once<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.poller.fill(conn, b"whole".to_vec(), 5);
    fixture.until("the value is filled", |fixture| {
        !fixture.connections[&conn].filled.is_empty()
    });
    assert_eq!(fixture.connections[&conn].filled, [b"whole"]);
    fixture.peer_sends(&mut peer, b"next");
    fixture.until_received(conn, b"next");
}

pub fn values_are_filled_one_after_the_other<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let values: Vec<Vec<u8>> = (0..6).map(|seed| pattern(seed, 50_000 << seed)).collect();
    let mut written = values.concat();
    written.extend_from_slice(b"end");
    let mut at = 0;
    let mut next = 1;
    fixture.poller.fill(conn, Vec::new(), values[0].len());
    fixture.repeat_until("the values are filled", |fixture| {
        at += peer.write(&written[at..]);
        fixture.tick(&mut |poller, conn, seen| {
            if matches!(seen, Arrived::Filled(_)) && next < values.len() {
                poller.fill(conn, Vec::new(), values[next].len());
                next += 1;
            }
        });
        fixture.connections[&conn].filled.len() == values.len()
    });
    assert!(
        fixture.connections[&conn].filled == values,
        "values keep their order"
    );
    fixture.until("everything is said", |_| {
        at += peer.write(&written[at..]);
        at == written.len()
    });
    fixture.until_received(conn, b"end");
}

pub fn pausing_within_values_loses_no_bytes<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    for seed in 0..4 {
        let value = pattern(seed, 400_000);
        fixture.peer_sends(&mut peer, b"*");
        fill_behind(&mut fixture, conn, seed as usize + 1, value.len());
        for (round, part) in value.chunks(30_000).enumerate() {
            let reading = if round % 2 == 0 {
                Reading::Off
            } else {
                Reading::On
            };
            fixture.pause(conn, reading);
            fixture.peer_sends(&mut peer, part);
            for _ in 0..3 {
                fixture.tick(&mut |_, _, _| {});
            }
        }
        fixture.pause(conn, Reading::On);
        fixture.until("the value is filled", |fixture| {
            fixture.connections[&conn].filled.len() == seed as usize + 1
        });
        assert!(
            fixture.connections[&conn].filled.last() == Some(&value),
            "the value is what was sent"
        );
    }
    assert_eq!(fixture.received(conn), b"****");
}

pub fn a_peer_that_disconnects_within_a_value_is_closed<S: Environment>() {
    for len in [1000, 1 << 20] {
        let (mut fixture, at) = Fixture::<S>::new();
        let (mut peer, conn) = fixture.client(&at);
        fixture.poller.fill(conn, Vec::new(), len);
        fixture.peer_sends(&mut peer, b"only this");
        peer.finish();
        fixture.until_closed(conn).unwrap();
        assert!(fixture.connections[&conn].filled.is_empty());
    }
}

pub fn a_connection_can_be_closed_within_a_value<S: Environment>() {
    for how in [Close::Now, Close::Graceful] {
        for len in [1000, 1 << 20] {
            let (mut fixture, at) = Fixture::<S>::new();
            let (mut peer, conn) = fixture.client(&at);
            fixture.poller.fill(conn, Vec::new(), len);
            fixture.peer_sends(&mut peer, b"only this");
            fixture.run_idle_iterations();
            fixture.close(conn, how);
            fixture.until_closed(conn).unwrap();
            fixture.peer_receives_all(&mut peer);
        }
    }
}
