//! How a replica in a cluster tracks the slots that migrate to and from its primary.
//! The test plays the primary.

use super::cluster_commands::restarted;
use super::replication::{HISTORY, answers, stream_position};
use super::snapshot_loading::snapshot;
use super::*;
use dovetail_cluster::ClusterRecord;
use dovetail_dataset::rdb::{Compression, Format, WriteChecksum, WriteOptions, Writer};
use std::fmt::Write as _;

/// The slots of these keys.
pub(super) const A: u16 = 15_495;
pub(super) const B: u16 = 3_300;

pub(super) fn id(number: usize) -> String {
    number.to_string().repeat(40)
}

/// Three primaries with these slots, and this node: the role in its line, and its own slots.
pub(super) fn record(own_role: &str, own_slots: &str, others: [&str; 3]) -> ClusterRecord {
    let mut text = format!(
        "{} 10.0.0.9:7000@17000 myself,{own_role} 0 0 9 connected {own_slots}\n",
        id(9)
    );
    for (index, slots) in others.into_iter().enumerate() {
        let number = index + 1;
        let line = format!("10.0.0.{number}:7000@17000 master - 0 0 {number} connected {slots}");
        writeln!(text, "{} {line}", id(number)).unwrap();
    }
    text.push_str("vars currentEpoch 9 lastVoteEpoch 0\n");
    ClusterRecord::read(text.as_bytes()).unwrap()
}

/// A replica of node 1, which owns slot B. Node 2 owns A. Returns a client, and the connection of the primary.
pub(super) fn replica() -> (Rig, usize, usize) {
    restarted_replica("", format!("+CONTINUE {HISTORY}\r\n").as_bytes())
}

/// The same after a restart with these `open` slots. The primary gives this `answer` to PSYNC.
fn restarted_replica(open: &str, answer: &[u8]) -> (Rig, usize, usize) {
    let role = format!("slave {}", id(1));
    let record = record(&role, open, ["0-5000", "10001-16383", "5001-10000"]);
    let mut rig = restarted(record, 1);
    // Those of the bus, and that to the primary.
    let outbound = 0..rig.peers.len();
    outbound
        .clone()
        .for_each(|peer| rig.connected(peer, Ok(())));
    rig.end_iteration();
    let is_greeted = |peer: &usize| rig.peers[*peer].received.starts_with(b"*1\r\n$4\r\nPING");
    let primary = outbound.clone().find(is_greeted).unwrap();
    let greetings = rig.received(primary);
    rig.send(primary, answers(&greetings, "").as_bytes());
    rig.end_iteration();
    rig.send(primary, answer);
    rig.end_iteration();
    rig.end_iteration();
    let client = rig.connect();
    assert_eq!(rig.run(client, &["readonly"]), "+OK\r\n");
    (rig, client, primary)
}

/// The primary sends a command. What it changes may be followed by the next iteration.
pub(super) fn hear(rig: &mut Rig, primary: usize, command: &str) {
    let argv: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    rig.send(primary, &wire(&argv));
    rig.end_iteration();
    rig.end_iteration();
}

/// The slots that the node shows as open.
pub(super) fn open_slots(rig: &mut Rig, client: usize) -> String {
    let nodes = rig.run(client, &["cluster nodes"]);
    let own = nodes.lines().find(|line| line.contains("myself")).unwrap();
    let open = own.split(' ').filter(|word| word.starts_with('['));
    open.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_client_that_waits_for_a_key_is_sent_to_the_primary_that_this_node_follows_now() {
    let record = record(
        "master -",
        &B.to_string(),
        ["0-3299 3301-5000", "5001-10000", "10001-16383"],
    );
    let mut rig = restarted(record, 1);
    let [waiting, operator] = [(); 2].map(|()| rig.connect());
    assert_eq!(rig.run(waiting, &["blpop b 0"]), "");
    // This was its last slot.
    let order = format!("cluster setslot {B} node {}", id(1));
    assert_eq!(rig.run(operator, &[&order]), "+OK\r\n");
    rig.advance_ms(1);
    assert!(rig.run(operator, &["role"]).contains("slave"));
    assert_eq!(
        rig.received(waiting),
        format!("-MOVED {B} 10.0.0.1:7000\r\n")
    );
    assert!(!rig.is_closed(waiting));
}

#[test]
fn a_replica_executes_the_waiting_changes_before_the_cluster_promotes_it() {
    let (mut rig, client, primary) = replica();
    rig.run(client, &["client pause 100000 write"]);
    hear(&mut rig, primary, "SET b 1");
    assert_eq!(rig.run(client, &["cluster failover takeover"]), "+OK\r\n");
    rig.advance_ms(1);
    assert!(rig.run(client, &["role"]).contains("master"));
    assert_eq!(rig.run(client, &["dbsize"]), ":1\r\n");
}

#[test]
fn open_slots_are_noted_although_the_replica_knows_other_owners() {
    let (mut rig, client, primary) = replica();
    // The primary has lost B, and got A. The replica has not heard it from their owners yet.
    hear(
        &mut rig,
        primary,
        &format!("CLUSTER SETSLOT {B} IMPORTING {}", id(2)),
    );
    hear(
        &mut rig,
        primary,
        &format!("CLUSTER SETSLOT {A} MIGRATING {}", id(2)),
    );
    let open = format!("[{A}->-{0}] [{B}-<-{0}]", id(2));
    assert_eq!(open_slots(&mut rig, client), open);
}

#[test]
fn open_slots_that_were_closed_meanwhile_are_forgotten() {
    let (mut rig, client, primary) = replica();
    hear(
        &mut rig,
        primary,
        &format!("CLUSTER SETSLOT {B} MIGRATING {}", id(2)),
    );
    assert_eq!(open_slots(&mut rig, client), format!("[{B}->-{}]", id(2)));
    let moves = format!(
        "CLUSTER SYNCSLOTS MOVES MIGRATING 7 {0} IMPORTING {A} {0}",
        id(2)
    );
    hear(&mut rig, primary, &moves);
    let open = format!("[7->-{0}] [{A}-<-{0}]", id(2));
    assert_eq!(open_slots(&mut rig, client), open);
    hear(&mut rig, primary, "CLUSTER SYNCSLOTS MOVES");
    assert_eq!(open_slots(&mut rig, client), "");
}

#[test]
fn a_full_resync_forgets_open_slots() {
    let snapshot = snapshot(&["SET b 1"]);
    let line = format!("+FULLRESYNC {HISTORY} 1000\r\n${}\r\n", snapshot.len());
    let answer = [line.as_bytes(), &snapshot].concat();
    let open = format!("[{B}->-{0}] [{A}-<-{0}]", id(2));
    let (mut rig, client, primary) = restarted_replica(&open, &answer);
    assert_eq!(rig.run(client, &["get b"]), "$1\r\n1\r\n");
    assert_eq!(open_slots(&mut rig, client), "");
    let order = format!("CLUSTER SETSLOT {B} MIGRATING {}", id(2));
    hear(&mut rig, primary, &order);
    assert_eq!(open_slots(&mut rig, client), format!("[{B}->-{}]", id(2)));
}

#[test]
fn a_snapshot_of_valkey_names_the_open_slots() {
    let options = WriteOptions {
        compression: Compression::Off,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    writer.begin_format(Format::Redis7).unwrap();
    let open = format!("{A}<{0},{B}>{0}", id(2));
    writer.aux(b"cluster-slot-states", open.as_bytes()).unwrap();
    let snapshot = writer.finish().unwrap().0;
    let line = format!("+FULLRESYNC {HISTORY} 1000\r\n${}\r\n", snapshot.len());
    let (mut rig, client, _) = restarted_replica("", &[line.as_bytes(), &snapshot].concat());
    let open = format!("[{B}->-{0}] [{A}-<-{0}]", id(2));
    assert_eq!(open_slots(&mut rig, client), open);
}

#[test]
fn a_replica_that_takes_over_owns_the_slot_that_its_primary_was_about_to_own() {
    let (mut rig, client, primary) = replica();
    for order in [
        format!("CLUSTER SETSLOT {A} IMPORTING {}", id(2)),
        "SET a 1".to_owned(),
        format!("CLUSTER SETSLOT {A} NODE {}", id(1)),
    ] {
        hear(&mut rig, primary, &order);
    }
    assert_eq!(rig.run(client, &["cluster failover takeover"]), "+OK\r\n");
    rig.advance_ms(1);
    let nodes = rig.run(client, &["cluster nodes"]);
    let own = nodes.lines().find(|line| line.contains("myself")).unwrap();
    assert!(own.ends_with(&format!(" 0-5000 {A}")), "{own}");
}

#[test]
fn keys_stay_visible_if_a_move_has_failed_because_the_primary_owns_the_slot() {
    let (mut rig, client, primary) = replica();
    hear(&mut rig, primary, "SET b 1");
    let [source, name] = [id(2), id(7)];
    let begin = format!("ESTABLISH SOURCE {source} NAME {name} SLOTSRANGE {B} {B} {A} {A}");
    hear(&mut rig, primary, &format!("CLUSTER SYNCSLOTS {begin}"));
    hear(&mut rig, primary, "SET a 1");
    assert_eq!(rig.run(client, &["keys *"]), "*0\r\n", "they arrive");
    hear(
        &mut rig,
        primary,
        &format!("CLUSTER SYNCSLOTS FINISH STATE FAILED NAME {name} MESSAGE why"),
    );
    assert_eq!(rig.run(client, &["keys *"]), "*1\r\n$1\r\nb\r\n");
    hear(&mut rig, primary, "DEL a");
    assert_eq!(rig.run(client, &["keys *"]), "*1\r\n$1\r\nb\r\n");
}

#[test]
fn keys_that_arrived_at_a_former_primary_are_kept_until_their_owner_claims_them() {
    let (mut rig, client, primary) = replica();
    let begin = format!(
        "ESTABLISH SOURCE {} NAME {} SLOTSRANGE {A} {A}",
        id(2),
        id(7)
    );
    hear(&mut rig, primary, &format!("CLUSTER SYNCSLOTS {begin}"));
    hear(&mut rig, primary, "SET a 1");
    // Another replica has replaced the primary, and this one replaces that. No other node answers.
    assert_eq!(
        rig.run(client, &[&format!("cluster replicate {}", id(3))]),
        "+OK\r\n"
    );
    rig.advance_ms(1);
    assert_eq!(rig.run(client, &["cluster failover takeover"]), "+OK\r\n");
    for _ in 0..100 {
        rig.advance_ms(10);
    }
    assert!(rig.run(client, &["role"]).contains("master"));
    let stored = format!("cluster countkeysinslot {A}");
    assert_eq!(rig.run(client, &[&stored, "keys *"]), ":1\r\n*0\r\n");
}

#[test]
fn a_primary_tells_new_replicas_what_is_left_of_moves() {
    let mut rig = restarted(
        record("master -", "0-5000", ["", "10001-16383", "5001-10000"]),
        1,
    );
    let client = rig.connect();
    let open = format!("cluster setslot {B} migrating {}", id(2));
    assert_eq!(rig.run(client, &[&open]), "+OK\r\n");
    let replica = rig.connect();
    let (history, end) = stream_position(&rig);
    rig.run(replica, &["REPLCONF capa psync2 capa element-deadlines"]);
    let psync = format!("PSYNC {history} {}", end + 1);
    let mut stream = rig.run(replica, &[&psync]);
    rig.advance_ms(1);
    stream.push_str(&rig.received(replica));
    let moves = format!("CLUSTER SYNCSLOTS MOVES MIGRATING {B} {}", id(2));
    let argv: Vec<&[u8]> = moves.split(' ').map(str::as_bytes).collect();
    let moves = String::from_utf8(wire(&argv)).unwrap();
    assert_eq!(stream, format!("+CONTINUE {history}\r\n{moves}"));
}

/// The text with which a Redis 8.8 primary describes its import of slot A.
fn task(state: &str) -> String {
    format!("{}:{}:{}:import:{state}:{A}-{A}", id(7), id(2), id(1))
}

fn hear_task(rig: &mut Rig, primary: usize, state: &str) {
    let command = format!("CLUSTER SYNCSLOTS CONF ASM-TASK {}", task(state));
    hear(rig, primary, &command);
}

/// How many keys of slot A are stored, and how many keys clients see.
fn stored_and_seen(rig: &mut Rig, client: usize) -> String {
    rig.run(client, &[&format!("cluster countkeysinslot {A}"), "dbsize"])
}

#[test]
fn a_replica_of_redis_follows_an_import_that_fails_and_is_tried_again() {
    let (mut rig, client, primary) = replica();
    hear_task(&mut rig, primary, "connecting");
    hear(
        &mut rig,
        primary,
        &format!("CLUSTER SYNCSLOTS CONF SLOT-INFO {A}:2:0"),
    );
    hear(&mut rig, primary, "SET {a}old 1");
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:0\r\n");
    hear_task(&mut rig, primary, "failed");
    hear(&mut rig, primary, &format!("TRIMSLOTS RANGES 1 {A} {A}"));
    assert_eq!(stored_and_seen(&mut rig, client), ":0\r\n:0\r\n");
    hear_task(&mut rig, primary, "connecting");
    // A small hash, with the checksum 0.
    let payload = b"\x10\r\r\0\0\0\x02\0\x81a\x02\x81b\x02\xff\x0e\0\0\0\0\0\0\0\0\0";
    rig.send(
        primary,
        &wire(&[b"RESTORE", b"a", b"0", payload, b"ABSTTL"]),
    );
    rig.advance_ms(200);
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:0\r\n");
    hear_task(&mut rig, primary, "completed");
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:1\r\n");
    assert!(!rig.is_closed(primary));
}

#[test]
fn a_replica_trims_slots_in_slices_and_before_the_next_change() {
    let (mut rig, client, primary) = replica();
    let keys: Vec<String> = (0..5_500).map(|it| format!("{{a}}{it} 1")).collect();
    hear(&mut rig, primary, &format!("MSET {}", keys.join(" ")));
    hear(&mut rig, primary, "SET b 1");
    let slot = A.to_string();
    let trim = wire(&[
        b"TRIMSLOTS",
        b"RANGES",
        b"1",
        slot.as_bytes(),
        slot.as_bytes(),
    ]);
    rig.send(primary, &[trim, wire(&[b"SET", b"a", b"new"])].concat());
    let mut sizes: Vec<String> = (0..10).map(|_| rig.run(client, &["dbsize"])).collect();
    sizes.dedup();
    assert!(sizes.len() > 2, "{sizes:?}");
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:2\r\n");
}

#[test]
fn a_replica_that_joins_redis_during_an_import_hides_the_keys_even_if_it_takes_over() {
    let options = WriteOptions {
        compression: Compression::Off,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    writer.begin_format(Format::Redis7).unwrap();
    let task = task("wait-stream-eof");
    writer.aux(b"cluster-asm-task", task.as_bytes()).unwrap();
    let snapshot = writer.finish().unwrap().0;
    let line = format!("+FULLRESYNC {HISTORY} 1000\r\n${}\r\n", snapshot.len());
    let (mut rig, client, primary) = restarted_replica("", &[line.as_bytes(), &snapshot].concat());
    hear(&mut rig, primary, "SET a 1");
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:0\r\n");
    assert_eq!(rig.run(client, &["cluster failover takeover"]), "+OK\r\n");
    for _ in 0..10 {
        rig.advance_ms(100);
    }
    assert!(rig.run(client, &["role"]).contains("master"));
    // The former primary may have taken the slot, and no other node has claimed it since.
    assert_eq!(stored_and_seen(&mut rig, client), ":1\r\n:0\r\n");
    assert_eq!(
        rig.run(client, &[&format!("trimslots ranges 1 {A} {A}")]),
        "+OK\r\n"
    );
    for _ in 0..10 {
        rig.advance_ms(100);
    }
    assert_eq!(stored_and_seen(&mut rig, client), ":0\r\n:0\r\n");
}

/// The errors are those of Redis 8.8.
#[test]
fn trimslots_refuses_wrong_ranges_and_slots_that_are_served() {
    let others = ["", "10001-16383", "5001-10000"];
    let mut rig = restarted(record("master -", "0-5000", others), 1);
    let client = rig.connect();
    rig.run(
        client,
        &[&format!("cluster setslot {A} importing {}", id(2))],
    );
    for (words, error) in [
        ("x 1 9000 9000", "missing ranges argument"),
        ("ranges 0 1 1", "invalid number of ranges"),
        ("ranges 2 9000 9000", "invalid number of ranges"),
        ("ranges x 1 1", "value is not an integer or out of range"),
        ("ranges 1 9000 99999", "Invalid or out of range slot"),
        (
            "ranges 1 9001 9000",
            "start slot number 9001 is greater than end slot number 9000",
        ),
        (
            "ranges 2 9000 9001 9001 9002",
            "Slot 9001 specified multiple times",
        ),
        ("ranges 1 4999 9000", "the slot 4999 is served by this node"),
        (
            "ranges 1 15000 16000",
            "the slot 15495 is served by this node",
        ),
    ] {
        let reply = rig.run(client, &[&format!("trimslots {words}")]);
        assert_eq!(reply, format!("-ERR {error}\r\n"));
    }
}

#[test]
fn a_replica_serves_the_shard_channels_of_its_primary_in_a_transaction() {
    let (mut rig, ..) = replica();
    let client = rig.connect();
    rig.run(client, &["multi", "spublish b hello", "ping"]);
    assert_eq!(rig.run(client, &["exec"]), "*2\r\n:0\r\n+PONG\r\n");

    rig.run(client, &["multi"]);
    let moved = format!("-MOVED {B} 10.0.0.1:7000\r\n");
    assert_eq!(rig.run(client, &["get b"]), moved);
}
