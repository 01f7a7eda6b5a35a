//! A replica whose store takes no values stays within `maxmemory`: it falls behind, and catches up later.

use super::behaviour::{Rig, value};
use super::replica::Replica;
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::BlockFaults;

/// The number of values of the primary. Together they take 6 MB.
const VALUES: usize = 1_500;
/// The memory that the replica may use: `maxmemory`, the tolerated excess, and its buffers.
const USED_MAX: u64 = 4 << 20;
const CONDITION: &str = "tiered-replica-stopped";

/// Why the store of the replica takes no values.
#[derive(Clone, Copy, Debug)]
enum Cause {
    FailedDisk,
    FullDisk,
    Limit,
}

const CAUSES: [Cause; 3] = [Cause::FailedDisk, Cause::FullDisk, Cause::Limit];

/// A primary and its replica.
struct Pair {
    primary: Rig,
    replica: Replica,
    /// A client of the replica.
    conn: ConnId,
}

impl Pair {
    /// The replica does not connect before time passes.
    fn new(cause: Cause, lines: &str) -> Self {
        let primary = Rig::new("maxmemory 100mb\nrepl-diskless-sync-delay 0");
        let lines = format!("maxmemory 300kb\nrepl-backlog-size 16kb\n{lines}\n");
        let mut replica = Replica::with_config(&lines, 2, primary.node.now);
        let conn = replica.node.connect();
        let mut faults = BlockFaults::default();
        match cause {
            Cause::FailedDisk => faults.failed_writes = 256,
            Cause::FullDisk => faults.capacity = Some(200_000),
            Cause::Limit => drop(replica.node.ask(conn, "CONFIG SET tiered-max-disk 300kb")),
        }
        let mut pair = Self {
            primary,
            replica,
            conn,
        };
        pair.set_faults(faults);
        pair
    }

    fn set_faults(&mut self, faults: BlockFaults) {
        let cold = self.replica.node.disks.cold.as_ref();
        cold.expect("it is tiered").set_faults(faults);
    }

    fn ask(&mut self, command: &str) -> Value {
        self.replica.node.ask(self.conn, command)
    }

    /// Lets time pass, in which the replica must neither exceed its memory nor run without a pause.
    fn pass(&mut self, span: Micros) {
        let primary = &mut self.primary.node;
        let replica = &mut self.replica;
        let end = primary.now.max(replica.node.now).plus(span);
        for _ in 0..20_000 {
            let next = primary.next_event().min(replica.node.next_event());
            let now = next.max(primary.now).max(replica.node.now);
            primary.advance(now);
            replica.node.advance(now);
            replica.exchange(primary);
            let used = replica.node.meter.used();
            assert!(used < USED_MAX, "the replica uses {used} bytes");
            if now >= end {
                return;
            }
        }
        panic!("a server never sleeps");
    }

    /// Lets time pass until the reply of the replica to `command` contains `text`.
    fn until(&mut self, command: &str, text: &str) {
        let has_it = (0..200).any(|_| {
            self.pass(Micros::from_millis(100));
            self.ask(command).to_string().contains(text)
        });
        assert!(has_it, "{command} never says {text}");
    }

    /// Checks that the replica says why it has stopped, stays so for a while, and catches up after a repair.
    fn expect_stop_and_recovery(&mut self, span: Micros) {
        self.until("INFO conditions", CONDITION);
        self.pass(span);
        let lines = self.replica.node.process.take_lines();
        let count = |text: &str| lines.iter().filter(|it| it.1.contains(text)).count();
        let counts = (count(CONDITION), count("Full resync from"));
        assert_eq!(counts, (1, 1), "{lines:?}");

        self.set_faults(BlockFaults::default());
        self.ask("CONFIG SET tiered-max-disk 0");
        self.until("DBSIZE", &VALUES.to_string());
        for number in (0..VALUES).step_by(7) {
            assert!(self.ask(&format!("GET k{number}")).text() == value(number));
        }
        self.pass(Micros::from_secs(2));
        assert!(!self.ask("INFO conditions").text().contains(CONDITION));
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_without_room_stops_applying_changes_until_its_store_works_again() {
    for cause in cases_by_depth(1, CAUSES) {
        // With the short timeout, the connection ends meanwhile.
        for timeout in cases_by_depth(1, [60, 3]) {
            let mut pair = Pair::new(cause, &format!("repl-timeout {timeout}"));
            pair.primary.ask("CONFIG SET repl-ping-replica-period 1");
            pair.until("INFO replication", "master_link_status:up");
            pair.primary.fill(0..VALUES);
            pair.expect_stop_and_recovery(Micros::from_secs(10));
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_without_room_stops_loading_a_snapshot_until_its_store_works_again() {
    for cause in cases_by_depth(1, CAUSES) {
        let mut pair = Pair::new(cause, "");
        pair.primary.fill(0..VALUES);
        pair.expect_stop_and_recovery(Micros::from_secs(5));
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_without_room_asks_for_snapshots_more_and_more_seldom() {
    let mut pair = Pair::new(Cause::Limit, "repl-timeout 3");
    pair.primary.fill(0..VALUES);
    (0..15).for_each(|_| pair.pass(Micros::from_secs(10)));
    let lines = pair.replica.node.process.take_lines();
    let count = |text: &str| lines.iter().filter(|it| it.1.contains(text)).count();
    assert!(count("does not fit") > 0, "{lines:?}");
    assert!((2..=8).contains(&count("Full resync from")), "{lines:?}");
}

#[test]
fn a_replica_without_room_stops_loading_a_file_until_its_store_works_again() {
    let mut pair = Pair::new(Cause::FailedDisk, "");
    // A replica that has data receives the snapshot into a file.
    for command in [
        "REPLICAOF NO ONE",
        "SET own key",
        "REPLICAOF 127.0.0.1 6379",
    ] {
        assert_eq!(pair.ask(command), Value::ok());
    }
    pair.primary.fill(0..VALUES);
    pair.expect_stop_and_recovery(Micros::from_secs(5));
}
