//! Background jobs keep their speed while clients make every iteration long.

use super::replication::{follow_primary, rig_with};
use super::timers::{slow_stopwatch, with_running_clocks};
use super::{Rig, wire};
use crate::stats::Job;
use dovetail_base::DbIndex;
use dovetail_seam::machine::Machine as _;
use std::cell::Cell;

/// A monotonic clock that moves by ten microseconds with each reading.
fn working() -> u64 {
    thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
    NANOS.replace(NANOS.get() + 10_000)
}

fn rig() -> (Rig, usize) {
    let mut rig = Rig::new();
    rig.engine.server.clock_ns = working;
    let client = rig.connect();
    (rig, client)
}

impl Rig {
    /// Ends an iteration in which the clients have taken `millis`.
    fn end_busy_iteration(&mut self, millis: u64) {
        let begun = working();
        self.end_iteration();
        self.micros += (working() - begun) / 1000;
        self.millis += millis;
        self.engine.wait_timeout(self.now());
    }
}

#[test]
fn a_snapshot_gets_a_share_of_long_iterations() {
    let (mut rig, client) = rig();
    let set = "CONFIG SET snapshot-method slices repl-diskless-sync-delay 0";
    assert_eq!(rig.run(client, &[set]), "+OK\r\n");
    rig.run_many(client, (0..5000).map(|n| format!("SET k{n} v")), "+OK\r\n");
    let replica = rig.connect();
    rig.run(replica, &["REPLCONF capa eof capa psync2", "PSYNC ? -1"]);
    let is_saving = |rig: &Rig| rig.engine.server.persistence.running_save().is_some();

    (0..10).for_each(|_| rig.end_busy_iteration(0));
    assert!(is_saving(&rig), "the slices of a quiet server are short");

    (0..10).for_each(|_| rig.end_busy_iteration(10));
    assert!(!is_saving(&rig) && !rig.is_closed(replica));
}

#[test]
fn a_snapshot_goes_on_in_the_middle_of_a_long_iteration() {
    let (mut rig, client) = with_running_clocks(slow_stopwatch);
    let set = "CONFIG SET snapshot-method slices repl-diskless-sync-delay 0";
    assert_eq!(rig.run(client, &[set]), "+OK\r\n");
    rig.run_many(client, (0..200).map(|n| format!("SET k{n} v")), "+OK\r\n");
    let replica = rig.connect();
    rig.run(replica, &["REPLCONF capa eof capa psync2", "PSYNC ? -1"]);
    assert!(rig.engine.server.persistence.running_save().is_some());

    // Each request takes a millisecond, and the iteration does not end.
    let before = rig.engine.server.stats.job_nanos(Job::Snapshot);
    for _ in 0..250 {
        let client = rig.connect();
        rig.send(client, b"PING\r\n");
    }
    let millis = (rig.engine.server.stats.job_nanos(Job::Snapshot) - before) / 1_000_000;
    assert!(millis >= 50, "{millis}");
}

#[test]
fn expiry_keeps_up_with_pipelined_writes() {
    const KEYS_PER_ROUND: usize = 1000;
    let (mut rig, client) = rig();
    for round in 0..8 {
        for n in 0..KEYS_PER_ROUND {
            let key = format!("lock:{round}:{n}");
            rig.send(client, &wire(&[b"SET", key.as_bytes(), b"v", b"PX", b"1"]));
        }
        rig.end_busy_iteration(2);
    }

    let stored = rig.engine.server.keyspace.peek_db(DbIndex(0)).len();
    assert_eq!(stored, KEYS_PER_ROUND);
}

/// Sets the last bit of a string that takes two slices to read.
const LONG: [&[u8]; 4] = [b"SETBIT", b"long", b"8800000", b"1"];

/// Connects clients that each ask for `requests` different counts of the long string.
fn ask_for_counts(rig: &mut Rig, clients: usize, requests: usize) -> Vec<usize> {
    let ask = |nth| {
        let client = rig.connect();
        let request = format!("BITCOUNT long {nth} -1\r\n");
        rig.send(client, request.repeat(requests).as_bytes());
        client
    };
    (0..clients).map(ask).collect()
}

/// A replica whose clients keep it busy, with the long string. Returns a client and the primary too.
fn busy_replica() -> (Rig, usize, usize) {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.engine.server.clock_ns = working;
    rig.send(primary, &wire(&LONG));
    (0..3).for_each(|_| rig.end_busy_iteration(20));
    (rig, client, primary)
}

#[test]
fn computations_pass_their_lock_on_within_an_iteration() {
    let (mut rig, client) = rig();
    rig.send(client, &wire(&LONG));
    (0..3).for_each(|_| rig.end_busy_iteration(20));

    let clients = ask_for_counts(&mut rig, 10, 1);
    rig.end_busy_iteration(20);
    for client in clients {
        assert_eq!(rig.received(client), ":1\r\n");
    }
}

#[test]
fn a_replica_gives_the_computations_of_its_primary_a_share() {
    let (mut rig, client, primary) = busy_replica();
    rig.send(primary, &wire(&[b"BITOP", b"NOT", b"d", b"long"]).repeat(5));
    rig.send(primary, &wire(&[b"SET", b"k", b"v"]));
    rig.end_busy_iteration(20);
    assert_eq!(rig.run(client, &["EXISTS k"]), ":1\r\n");
}

#[test]
fn computations_that_never_cease_do_not_hold_back_the_changes_of_the_primary() {
    let (mut rig, _, primary) = busy_replica();
    ask_for_counts(&mut rig, 2, 200);
    for _ in 0..5 {
        rig.send(primary, &wire(&[b"INCR", b"n"]));
        (0..2).for_each(|_| rig.end_busy_iteration(2));
        assert!(!rig.engine.server.replication.has_unexecuted_changes());
    }
    assert!(rig.engine.is_busy());
}
