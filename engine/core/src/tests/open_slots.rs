//! What remains of a key-by-key slot migration that does not succeed, and of the statistics of a slot that moves.
//! The expected marks and figures are those of Valkey 9.1.

use super::cluster_commands::restarted;
use super::cluster_replicas::{A, B, hear, id, open_slots, record, replica};
use super::replication::attach_replica;
use super::*;

/// The primary 9, which owns slot B, and a client. Node 2 owns A.
fn primary() -> (Rig, usize) {
    let others = ["5001-6000", "10001-16383", "6001-10000"];
    let mut rig = restarted(record("master -", "0-5000", others), 1);
    let client = rig.connect();
    (rig, client)
}

fn setslot(slot: u16, action: &str, node: usize) -> String {
    format!("CLUSTER SETSLOT {slot} {action} {}", id(node))
}

fn run_all(rig: &mut Rig, client: usize, commands: &[&str]) {
    for command in commands {
        assert_eq!(rig.run(client, &[command]), "+OK\r\n", "{command}");
        rig.advance_ms(1);
    }
}

#[test]
fn a_source_without_keys_closes_the_slot_when_it_names_itself() {
    let (mut rig, client) = primary();
    run_all(
        &mut rig,
        client,
        &[&setslot(B, "MIGRATING", 2), &setslot(B, "NODE", 9)],
    );
    assert_eq!(open_slots(&mut rig, client), "");
    assert_eq!(rig.run(client, &["SET b 1"]), "+OK\r\n");

    // With keys, the migration goes on, because the target may have the others.
    run_all(
        &mut rig,
        client,
        &[&setslot(B, "MIGRATING", 2), &setslot(B, "NODE", 9)],
    );
    assert_eq!(open_slots(&mut rig, client), format!("[{B}->-{}]", id(2)));
}

#[test]
fn a_target_that_names_the_source_still_serves_the_clients_that_the_source_sends() {
    let (mut rig, client) = primary();
    run_all(
        &mut rig,
        client,
        &[&setslot(A, "IMPORTING", 2), &setslot(A, "NODE", 2)],
    );
    assert_eq!(rig.run(client, &["ASKING", "SET a 1"]), "+OK\r\n+OK\r\n");

    run_all(&mut rig, client, &[&setslot(A, "NODE", 3)]);
    assert_eq!(open_slots(&mut rig, client), "");
}

#[test]
fn a_replica_closes_the_same_slots_as_its_primary() {
    let (mut rig, client, primary) = replica();
    hear(&mut rig, primary, &setslot(B, "MIGRATING", 2));
    hear(&mut rig, primary, &setslot(B, "NODE", 1));
    assert_eq!(open_slots(&mut rig, client), "");

    hear(&mut rig, primary, "SET b 1");
    for (slot, action, owner) in [(B, "MIGRATING", 1), (A, "IMPORTING", 2)] {
        hear(&mut rig, primary, &setslot(slot, action, 2));
        hear(&mut rig, primary, &setslot(slot, "NODE", owner));
    }
    let open = format!("[{B}->-{0}] [{A}-<-{0}]", id(2));
    assert_eq!(open_slots(&mut rig, client), open);
}

#[test]
fn forgetting_a_node_closes_the_slots_that_move_to_or_from_it() {
    let (mut rig, client) = primary();
    let commands: [&str; 4] = [
        &setslot(B, "MIGRATING", 2),
        &setslot(A, "IMPORTING", 2),
        &setslot(7, "MIGRATING", 3),
        &format!("CLUSTER FORGET {}", id(2)),
    ];
    run_all(&mut rig, client, &commands);
    assert_eq!(open_slots(&mut rig, client), format!("[7->-{}]", id(3)));
}

#[test]
fn replicas_learn_that_a_removed_slot_no_longer_migrates() {
    for removal in [&format!("CLUSTER DELSLOTS {B}"), "CLUSTER FLUSHSLOTS"] {
        let (mut rig, client) = primary();
        run_all(&mut rig, client, &[&setslot(B, "MIGRATING", 2)]);
        rig.engine.set_recording(true);
        rig.send(
            client,
            format!("{removal}\r\nECHO {}\r\n", "x".repeat(300)).as_bytes(),
        );
        let records = rig.engine.propagation().complete_units().to_vec();
        let closing = wire(&[b"CLUSTER", b"SETSLOT", b"3300", b"STABLE"]);
        assert!(records.ends_with(&closing), "{removal}");
    }
}

/// The bytes that slot B has received and sent.
fn traffic(rig: &mut Rig, client: usize) -> [String; 2] {
    let reply = rig.run(client, &[&format!("CLUSTER SLOT-STATS SLOTSRANGE {B} {B}")]);
    ["network-bytes-in", "network-bytes-out"].map(|name| {
        let mut lines = reply.lines().skip_while(|line| *line != name);
        lines.nth(1).unwrap().to_owned()
    })
}

const COUNT_SLOTS: &str = "CONFIG SET cluster-slot-stats-enabled yes";

#[test]
fn the_statistics_of_a_slot_start_again_when_it_comes_back() {
    let (mut rig, client) = primary();
    run_all(&mut rig, client, &[COUNT_SLOTS]);
    rig.run(client, &["GET b"]);
    run_all(&mut rig, client, &[&setslot(7, "NODE", 2)]);
    assert_eq!(traffic(&mut rig, client), [":20", ":5"]);

    run_all(
        &mut rig,
        client,
        &[&setslot(B, "NODE", 2), &setslot(B, "NODE", 9)],
    );
    assert_eq!(traffic(&mut rig, client), [":0", ":0"]);
}

#[test]
fn a_replicated_write_is_output_of_the_primary_and_input_of_the_replica() {
    let (mut rig, client) = primary();
    attach_replica(&mut rig, 7001);
    run_all(&mut rig, client, &[COUNT_SLOTS, "SET b 1"]);
    assert_eq!(traffic(&mut rig, client), [":27", ":32"]);

    let (mut rig, client, primary) = replica();
    run_all(&mut rig, client, &[COUNT_SLOTS]);
    hear(&mut rig, primary, "SET b 1");
    assert_eq!(traffic(&mut rig, client), [":27", ":0"]);
}
