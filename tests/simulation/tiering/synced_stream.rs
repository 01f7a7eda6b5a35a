//! Under `appendfsync always`, no replica gets a write that its primary could lose in a crash. The test plays the replica.

use super::node::{Disks, Node};
use dovetail_base::Micros;
use dovetail_tests::sim::SimDisk;

#[test]
fn a_replica_gets_a_write_only_after_its_sync() {
    let lines = "appendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n";
    let disks = Disks::untiered(SimDisk::new(1));
    let mut node = Node::start(&disks, lines, 1, Micros::from_secs(1));
    let (client, replica) = (node.connect(), node.connect());
    node.send(replica, &["REPLCONF capa eof", "PSYNC ? -1"]);
    let loaded = node.now.plus(Micros::from_secs(2));
    node.until("the snapshot is sent", |node| node.now >= loaded);
    node.send(replica, &["REPLCONF ACK 0"]);

    disks.files.set_sync_steps(20..=20);
    disks.files.set_job_steps(20..=20);
    let has = |bytes: &[u8], text: &str| String::from_utf8_lossy(bytes).contains(text);
    for round in 0..10 {
        let value = format!("value-{round}");
        node.send(client, &[format!("SET key {value}")]);
        node.until("the replica has the write", |node| {
            has(&node.take_bytes(replica).expect("it stays"), &value)
        });

        let reply = node.take_bytes(client).expect("it stays");
        assert_eq!(reply, b"+OK\r\n", "round {round}");
    }
}
