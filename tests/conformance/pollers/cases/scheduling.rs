//! The scheduling contract under saturation. These cases count bytes and iterations, never time.

use crate::pollers::environment::{Environment, Peer, ReadResult};
use crate::pollers::fixture::{Fixture, pattern};
use dovetail_base::ConnId;
use dovetail_seam::poller::{
    CATCH_UP_BYTES, ITERATION_BYTES, Poller, Share, SocketOptions, Switchable,
};

const CLIENT_BYTES: usize = Share::Client.bytes();

/// The most input of a connection in one iteration: each layer may add a client's share.
fn input_max<S: Environment>(share: Share) -> usize {
    let layers = usize::from(S::P::LAYERS.tls) + usize::from(S::P::LAYERS.threads);
    share.bytes() + layers * CLIENT_BYTES
}

/// Whether the test's iterations are those that serve the sockets. I/O threads run at the pace of the system's scheduler.
fn runs_in_step<S: Environment>() -> bool {
    S::IS_EAGER && !S::P::LAYERS.threads
}

/// A client that keeps a number of bytes on their way to the poller.
struct Flooder<S: Environment> {
    peer: S::Peer,
    conn: ConnId,
    in_flight: usize,
    received: usize,
}

fn flooders<S: Environment>(count: usize) -> (Fixture<S>, Vec<Flooder<S>>) {
    let (mut fixture, at) = Fixture::<S>::new();
    let mut all = Vec::new();
    for _ in 0..count {
        let (peer, conn) = fixture.client(&at);
        all.push(Flooder {
            peer,
            conn,
            in_flight: 0,
            received: 0,
        });
    }
    (fixture, all)
}

/// Runs one iteration, with `ahead` bytes from each flooder on their way. Returns the input of each.
fn flood<S: Environment>(
    fixture: &mut Fixture<S>,
    all: &mut [Flooder<S>],
    ahead: usize,
) -> Vec<usize> {
    let bytes = vec![0; ahead];
    for flooder in all.iter_mut() {
        while flooder.in_flight < ahead
            && let written @ 1.. = flooder.peer.write(&bytes[flooder.in_flight..])
        {
            flooder.in_flight += written;
        }
    }
    fixture.tick(&mut |_, _, _| {});

    let mut inputs = Vec::new();
    for flooder in all {
        let record = fixture.connections.get_mut(&flooder.conn).unwrap();
        let len = std::mem::take(&mut record.received).len();
        flooder.in_flight -= len;
        flooder.received += len;
        inputs.push(len);
    }
    inputs
}

pub fn a_client_delivers_one_share_in_an_iteration<S: Environment>() {
    let (mut fixture, mut all) = flooders::<S>(2);
    fixture.repeat_until("both have sent a megabyte", |fixture| {
        for input in flood(fixture, &mut all, 16 * CLIENT_BYTES) {
            assert!(input <= input_max::<S>(Share::Client), "{input} bytes");
        }
        all.iter().all(|flooder| flooder.received >= 1 << 20)
    });
}

pub fn a_server_has_a_larger_share<S: Environment>() {
    expect_larger_share::<S>(Share::Server);
}

pub fn a_client_with_bulk_input_has_a_larger_share<S: Environment>() {
    expect_larger_share::<S>(Share::Bulk);
}

fn expect_larger_share<S: Environment>(share: Share) {
    let (mut fixture, mut all) = flooders::<S>(1);
    fixture.poller.set_share(all[0].conn, share);

    let mut largest = 0;
    fixture.repeat_until(
        "an iteration brings more than a client's share",
        |fixture| {
            largest = largest.max(flood(fixture, &mut all, 2 * ITERATION_BYTES)[0]);
            assert!(largest <= input_max::<S>(share), "{largest} bytes");
            largest > input_max::<S>(Share::Client) && all[0].received > 4 * ITERATION_BYTES
        },
    );
}

pub fn more_clients_than_an_iteration_holds_are_served_in_turn<S: Environment>() {
    const SHARES: usize = 8;
    let (mut fixture, mut all) = flooders::<S>(2 * ITERATION_BYTES / CLIENT_BYTES);

    let mut totals = Vec::new();
    fixture.repeat_until("the slowest client has had its shares", |fixture| {
        totals.push(
            flood(fixture, &mut all, 3 * CLIENT_BYTES)
                .iter()
                .sum::<usize>(),
        );
        all.iter()
            .all(|flooder| flooder.received >= SHARES * CLIENT_BYTES)
    });

    if runs_in_step::<S>() {
        let fastest = all.iter().map(|flooder| flooder.received).max().unwrap();
        assert!(fastest <= 3 * SHARES * CLIENT_BYTES, "{fastest} bytes");
        let largest = totals.into_iter().max().unwrap();
        assert!(
            largest <= (ITERATION_BYTES / CLIENT_BYTES + 1) * input_max::<S>(Share::Client),
            "{largest} bytes"
        );
    }
}

/// A poller must remember the sockets that a full iteration has left, because the kernel may not report them again.
pub fn a_backlog_of_input_and_output_ends_without_new_input<S: Environment>() {
    let (mut fixture, mut all) = flooders::<S>(ITERATION_BYTES / CLIENT_BYTES + 4);
    let burst = pattern(1, 2 * CLIENT_BYTES);
    let reply = pattern(2, 8 * CATCH_UP_BYTES);
    fixture.send(all[0].conn, &reply);

    let mut got = Vec::new();
    fixture.until("all bursts and the reply have arrived", |fixture| {
        for flooder in &mut all {
            flooder.in_flight += flooder.peer.write(&burst[flooder.in_flight..]);
        }
        while matches!(all[0].peer.read(&mut got), ReadResult::Bytes(_)) {}

        let has_arrived = |flooder: &Flooder<S>| fixture.received(flooder.conn) == burst;
        got.len() >= reply.len() && all.iter().all(has_arrived)
    });
    assert!(got == reply, "the reply is whole");
}

pub fn a_listener_accepts_one_share_in_an_iteration<S: Environment>() {
    let share = SocketOptions::default().accepts_per_iteration as usize;
    let (mut fixture, at) = Fixture::<S>::new();
    // I/O threads start in the first wait, which also brings the last event of the poller that they replace.
    fixture.run_idle_iterations();
    let peers: Vec<_> = (0..3 * share)
        .map(|_| fixture.environment.connect(&at).unwrap())
        .collect();

    fixture.repeat_until("all are accepted", |fixture| {
        let before = fixture.order.len();
        fixture.tick(&mut |_, _, _| {});
        let accepted = fixture.order.len() - before;
        // With TLS, `Accepted` marks the end of a handshake, whose time the client decides.
        assert!(
            accepted <= share || S::P::LAYERS.tls,
            "{accepted} connections"
        );
        fixture.order.len() == peers.len()
    });
}

pub fn a_reader_catches_up_while_replies_and_input_keep_coming<S: Environment>() {
    /// A poller that sends only as much as is queued never gets below the first lag.
    const FIRST_LAG: usize = 8 << 20;
    let (mut fixture, mut all) = flooders::<S>(3);
    let mut reader = all.pop().unwrap();
    let reply = vec![
        0;
        if runs_in_step::<S>() {
            2 * CLIENT_BYTES
        } else {
            64
        }
    ];
    for _ in 0..FIRST_LAG / (2 * CLIENT_BYTES) {
        fixture.send(reader.conn, &[0; 2 * CLIENT_BYTES]);
        flood(&mut fixture, &mut all, 64);
    }

    let mut got = Vec::new();
    fixture.repeat_until("the reader has caught up", |fixture| {
        while matches!(reader.peer.read(&mut got), ReadResult::Bytes(_)) {
            reader.received += std::mem::take(&mut got).len();
        }
        fixture.send(reader.conn, &reply);
        flood(fixture, &mut all, 2 * CLIENT_BYTES);
        reader.received >= FIRST_LAG && fixture.poller.unsent(reader.conn) == 0
    });
}

pub fn a_long_reply_is_sent_in_shares_and_reports_its_progress<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    let sent = fixture.fill_output(conn);
    fixture.run_idle_iterations();
    let at_first = fixture.poller.unsent(conn);

    // The kernel's buffers grow with a fast reader, so this one stops at the first sign of progress.
    let mut got = Vec::new();
    fixture.repeat_until("progress is reported", |fixture| {
        (0..16).all(|_| matches!(peer.read(&mut got), ReadResult::Bytes(_)));
        let before = fixture.poller.unsent(conn);
        fixture.tick(&mut |_, _, _| {});
        let step = before.saturating_sub(fixture.poller.unsent(conn));
        // The TLS layer has a queue of its own, which it serves before and after a wait.
        let step_max = (1 + 2 * usize::from(S::P::LAYERS.tls)) * CATCH_UP_BYTES;
        assert!(step <= step_max || !runs_in_step::<S>(), "{step} bytes");

        let stalled = fixture.connections[&conn].stalled;
        stalled.is_some_and(|unsent| unsent + 2 * CATCH_UP_BYTES < at_first)
    });
    assert!(sent.starts_with(&got));
}

pub fn a_large_value_reports_its_progress<S: Environment>() {
    let (mut fixture, at) = Fixture::<S>::new();
    let (mut peer, conn) = fixture.client(&at);
    fixture.poller.fill(conn, Vec::new(), 1 << 20);

    for _ in 0..3 {
        let before = fixture.connections[&conn].parts;
        fixture.peer_sends(&mut peer, &pattern(1, 1000));
        fixture.until("a part is reported", |fixture| {
            fixture.connections[&conn].parts > before
        });
    }
}
