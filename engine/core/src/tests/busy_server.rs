//! Background jobs keep their speed while clients make every iteration long.

use super::{Rig, wire};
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
