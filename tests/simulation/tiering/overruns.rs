//! Full resyncs during which more changes are made than `client-output-buffer-limit` allows. The test plays a replica
//! that loads its snapshot slowly.

use super::node::{Disks, Node};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::sim::SimDisk;

struct Primary {
    node: Node,
    client: ConnId,
}

impl Primary {
    fn new() -> Self {
        Self::with("")
    }

    fn with(more_lines: &str) -> Self {
        let lines = "client-output-buffer-limit replica 50kb 0 0\nrepl-backlog-size 16kb\n\
            repl-diskless-sync-delay 0\nrepl-timeout 1000\n";
        let disks = Disks::untiered(SimDisk::new(1));
        let mut node = Node::start(
            &disks,
            &[lines, more_lines].concat(),
            1,
            Micros::from_secs(1),
        );
        node.process.set_available_memory(1 << 30);
        let client = node.connect();
        Self { node, client }
    }

    fn pass(&mut self, secs: u64) {
        let end = self.node.now.plus(Micros::from_secs(secs));
        self.node.until("time passes", |node| node.now >= end);
    }

    /// Connects the replica, which asks for a full resync.
    fn ask_for_snapshot(&mut self) -> ConnId {
        let replica = self.node.connect();
        let requests = ["REPLCONF listening-port 7001 capa eof", "PSYNC ? -1"];
        self.node.send(replica, &requests);
        self.pass(2);
        replica
    }

    fn has_snapshot(&mut self, replica: ConnId) -> bool {
        let bytes = self.node.take_bytes(replica).expect("the replica stays");
        String::from_utf8_lossy(&bytes).contains("+FULLRESYNC")
    }

    /// Makes 100 KB of changes. Returns whether the replica stays connected.
    fn write(&mut self, replica: ConnId) -> bool {
        let writes = vec![format!("SET key {}", "x".repeat(1000)); 100];
        self.node.ask_all(self.client, &writes);
        self.pass(2);
        self.node.take_bytes(replica).is_some()
    }
}

#[test]
fn a_full_resync_that_has_exceeded_the_output_limit_ends_at_the_second_attempt() {
    let mut primary = Primary::new();
    let first = primary.ask_for_snapshot();
    assert!(!primary.write(first));
    let second = primary.ask_for_snapshot();
    assert!(primary.has_snapshot(second) && primary.write(second));
    for _ in 0..2 {
        primary.node.send(second, &["REPLCONF ACK 1000000"]);
        primary.pass(2);
    }
    // The replica has caught up, so the limit holds again.
    primary.node.close(second);
    let third = primary.ask_for_snapshot();
    assert!(!primary.write(third));
}

#[test]
fn a_replica_may_use_free_memory_but_not_the_last_of_it() {
    const DEFAULT: &str = "client-output-buffer-limit replica 256mb 64mb 60\n";
    for (lines, stays) in [
        (DEFAULT, false),
        (&format!("{DEFAULT}appendonly yes\n"), true),
        (&format!("{DEFAULT}repl-backlog-size 10mb\n"), true),
        ("client-output-buffer-limit replica 10mb 0 0\n", true),
        ("client-output-buffer-limit replica 0 0 0\n", true),
    ] {
        let mut primary = Primary::with(lines);
        primary.node.process.set_available_memory(32 << 20);
        let replica = primary.ask_for_snapshot();
        for _ in 0..15 {
            assert!(primary.write(replica), "{lines}");
        }

        primary.node.process.set_used_memory(31 << 20);
        assert_eq!(primary.write(replica), stays, "{lines}");
    }
}

#[test]
fn full_resyncs_that_do_not_fit_into_memory_back_off() {
    let mut primary = Primary::with("client-output-buffer-limit replica 256mb 64mb 60\n");
    primary.node.process.set_available_memory(1 << 20);
    primary.node.process.set_used_memory(1 << 20);
    for _ in 0..2 {
        let replica = primary.ask_for_snapshot();
        assert!(primary.has_snapshot(replica) && !primary.write(replica));
    }

    let replica = primary.ask_for_snapshot();
    assert!(!primary.has_snapshot(replica));
}

#[test]
fn full_resyncs_that_cannot_end_become_rare() {
    let mut primary = Primary::new();
    primary.node.process.set_available_memory(0);
    for _ in 0..2 {
        let replica = primary.ask_for_snapshot();
        assert!(primary.has_snapshot(replica) && !primary.write(replica));
    }
    for pause in [60, 120] {
        let replica = primary.ask_for_snapshot();
        primary.pass(pause - 10);
        assert!(!primary.has_snapshot(replica));
        primary.pass(10);
        assert!(primary.has_snapshot(replica) && !primary.write(replica));
    }
}

#[test]
fn a_replica_gets_its_snapshot_at_once_when_the_limit_is_raised() {
    for setting in [
        "client-output-buffer-limit \"replica 0 0 0\"",
        "repl-backlog-size 1mb",
    ] {
        let mut primary = Primary::new();
        primary.node.process.set_available_memory(0);
        for _ in 0..2 {
            let replica = primary.ask_for_snapshot();
            assert!(!primary.write(replica));
        }
        let replica = primary.ask_for_snapshot();
        assert!(!primary.has_snapshot(replica));
        let mut request = format!("CONFIG SET {setting}\r\n").into_bytes();
        primary.node.deliver(primary.client, &mut request);
        primary.pass(2);
        assert!(primary.has_snapshot(replica) && primary.write(replica));
    }
}

#[test]
fn rewrites_wait_only_a_minute_for_a_replica_that_has_left_its_output_unread() {
    let mut primary = Primary::with("appendonly yes\n");
    let replica = primary.ask_for_snapshot();
    // More than the window of a connection, so that the replica cannot catch up.
    for _ in 0..20 {
        assert!(primary.write(replica));
    }
    primary.node.stop_reading(replica, 100);
    primary.node.send(replica, &["REPLCONF ACK 0"]);
    primary.pass(1);
    primary.node.half_close(replica);

    primary.node.ask(primary.client, "BGREWRITEAOF");
    for (secs, is_scheduled) in [(50, 1), (20, 0)] {
        primary.pass(secs);
        let scheduled = primary.node.metric(primary.client, "aof_rewrite_scheduled");
        assert_eq!(scheduled, is_scheduled);
    }
}
