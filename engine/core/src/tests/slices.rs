//! Snapshots that the engine writes in slices, for a replica that reads slowly.

use super::evict::{FAR, LIMIT, MemoryHost, OOM, rig as rig_with_memory};
use super::replication::{follow_primary, rig_with};
use super::*;

const KEYS: usize = 800;
const VALUE_BYTES: usize = 10_000;

/// An engine with 8 MB of data, a client, and a replica that reads nothing of its snapshot.
fn rig() -> (Rig, usize, usize) {
    let (rig, client, replica, _) = rig_filled_by(&|rig, client| put(rig, client, b"x"));
    (rig, client, replica)
}

/// The same with other data, and the host that reports the memory in use.
fn rig_filled_by(fill: &dyn Fn(&mut Rig, usize)) -> (Rig, usize, usize, MemoryHost) {
    let (mut rig, client, host) = rig_with_memory("noeviction");
    let directives = "snapshot-method slices rdbcompression no repl-diskless-sync-delay 0";
    let set = rig.run(client, &[&format!("CONFIG SET {directives}")]);
    assert_eq!(set, "+OK\r\n");
    fill(&mut rig, client);
    let replica = attach_stalled_replica(&mut rig);
    (rig, client, replica, host)
}

/// Connects a replica that asks for a snapshot, and reads nothing of it.
fn attach_stalled_replica(rig: &mut Rig) -> usize {
    let replica = rig.connect();
    rig.run(replica, &["REPLCONF capa eof capa psync2"]);
    rig.peers[replica].unread_bytes = Some(0);
    rig.run(replica, &["PSYNC ? -1"]);
    (0..10).for_each(|_| rig.end_iteration());
    let save = rig.engine.server.persistence.running_save();
    assert!(save.is_some_and(|save| save.is_in_slices()));
    replica
}

/// Writes all keys. A running snapshot copies their old values.
fn put(rig: &mut Rig, client: usize, letter: &[u8]) {
    for key in 0..KEYS {
        let key = format!("key{key}");
        let value = letter.repeat(VALUE_BYTES);
        rig.send(client, &wire(&[b"SET", key.as_bytes(), &value]));
    }
    rig.end_iteration();
    assert_eq!(rig.received(client), "+OK\r\n".repeat(KEYS));
}

#[test]
fn what_waits_for_a_replica_does_not_count_towards_maxmemory() {
    let (mut rig, client, _) = rig();
    let before = rig.transient();
    put(&mut rig, client, b"y");
    let copied = rig.transient() - before;
    assert!(copied > 4_000_000, "{copied}");
}

#[test]
fn a_new_key_does_not_copy_its_large_neighbours() {
    let (mut rig, client, _) = rig();
    let before = rig.transient();
    for key in 0..KEYS {
        rig.run(client, &[&format!("SET new{key} v")]);
    }
    let copied = rig.transient() - before;
    assert!(copied < 1_000_000, "{copied}");
}

/// Flushes the database, of which the snapshot still needs 4 MB. Then there is room for these 4 MB beyond `maxmemory`,
/// and for no more.
fn check_flush(fill: &dyn Fn(&mut Rig, usize)) {
    let (mut rig, client, _, host) = rig_filled_by(fill);
    rig.limit(client, LIMIT);
    rig.set_excess(&host, 0);
    let before = host.held.get();
    assert_eq!(rig.run(client, &["FLUSHDB"]), "+OK\r\n");
    for (more, reply) in [(4_000_000, "+OK\r\n"), (FAR, OOM)] {
        host.held.set(before + more);
        assert_eq!(rig.run(client, &["SET a 1"]), reply, "{more} bytes more");
    }
}

#[test]
fn a_flushed_database_that_a_snapshot_needs_does_not_count_towards_maxmemory() {
    check_flush(&|rig, client| put(rig, client, b"x"));
    check_flush(&|rig, client| {
        let element = "e".repeat(1000);
        for key in 0..KEYS / 4 {
            let push = format!("RPUSH list{key}{}", format!(" {element}").repeat(40));
            rig.run(client, &[&push]);
        }
    });
}

#[test]
fn a_slow_replica_gets_small_pieces() {
    let (mut rig, client, replica) = rig();
    put(&mut rig, client, b"y");
    let conn = rig.peers[replica].id;
    let mut total = 0;
    while rig.engine.server.persistence.running_save().is_some() {
        let unread = rig.peers[replica].unread_bytes.replace(0).unwrap_or(0);
        assert!(unread < 3_000_000, "{unread} bytes at once");
        total += unread;
        rig.event(Event::Drained { conn });
        rig.end_iteration();
    }
    assert!(total > 5_000_000, "{total}");
}

#[test]
fn a_replica_that_keeps_writers_waiting_is_disconnected() {
    const LONG_KEYS: usize = 100;
    let (mut rig, client, replica, _) = rig_filled_by(&|rig, client| {
        for key in 0..LONG_KEYS {
            rig.run(client, &[&format!("SETRANGE key{key} 200000 x")]);
        }
    });
    for key in 0..LONG_KEYS {
        rig.send(client, &wire(&[b"DEL", format!("key{key}").as_bytes()]));
    }
    rig.end_iteration();
    let replies = rig.received(client);
    assert!(replies.lines().count() < LONG_KEYS && !rig.is_closed(replica));

    rig.advance_ms(3000);
    (0..10).for_each(|_| rig.end_iteration());
    assert!(rig.is_closed(replica));
    assert_eq!(replies + &rig.received(client), ":1\r\n".repeat(LONG_KEYS));
}

#[test]
fn changes_of_the_primary_that_arrive_together_wait_for_room_in_the_buffers() {
    let (mut rig, client) = rig_with(&[]);
    let set = "CONFIG SET snapshot-method slices rdbcompression no repl-diskless-sync-delay 0";
    assert_eq!(rig.run(client, &[set]), "+OK\r\n");
    let primary = follow_primary(&mut rig, client);
    let keys: Vec<_> = (0..100).map(|key| format!("key{key}")).collect();
    for key in &keys {
        rig.send(
            primary,
            &wire(&[b"SETRANGE", key.as_bytes(), b"200000", b"x"]),
        );
    }
    rig.end_iteration();
    attach_stalled_replica(&mut rig);

    let deletions = keys.iter().flat_map(|key| wire(&[b"DEL", key.as_bytes()]));
    rig.send(primary, &deletions.collect::<Vec<u8>>());
    rig.end_iteration();
    assert_ne!(rig.run(client, &["DBSIZE"]), ":0\r\n");

    rig.advance_ms(3000);
    (0..10).for_each(|_| rig.end_iteration());
    assert_eq!(rig.run(client, &["DBSIZE"]), ":0\r\n");
}

#[test]
fn changes_of_the_primary_wait_for_a_huge_value_and_keep_their_order() {
    let append: &[&[u8]] = &[b"APPEND", b"huge", b"x"];
    for held in [
        wire(append),
        [wire(&[b"MULTI"]), wire(append), wire(&[b"EXEC"])].concat(),
    ] {
        let (mut rig, client) = rig_with(&[]);
        let set = "CONFIG SET snapshot-method slices rdbcompression no repl-diskless-sync-delay 0";
        assert_eq!(rig.run(client, &[set]), "+OK\r\n");
        let primary = follow_primary(&mut rig, client);
        rig.send(primary, &wire(&[b"SETRANGE", b"huge", b"19999999", b"x"]));
        rig.end_iteration();
        let replica = attach_stalled_replica(&mut rig);

        let before = wire(&[b"SET", b"step", b"before"]);
        let after = wire(&[b"SET", b"step", b"after"]);
        let offset = |rig: &Rig| rig.engine.server.replication.position().unwrap().offset;
        let start = offset(&rig);
        rig.send(primary, &[&before[..], &held, &after].concat());
        rig.end_iteration();
        let state = ["STRLEN huge", "GET step"];
        assert_eq!(rig.run(client, &state), ":20000000\r\n$6\r\nbefore\r\n");
        assert_eq!(offset(&rig) - start, before.len() as u64);
        assert!(rig.transient() < 10_000_000);

        // The receiver is too slow, and is dropped.
        for _ in 0..50 {
            rig.advance_ms(100);
            rig.end_iteration();
        }
        assert!(rig.is_closed(replica));
        assert_eq!(rig.run(client, &state), ":20000001\r\n$5\r\nafter\r\n");
        let sent = before.len() + held.len() + after.len();
        assert_eq!(offset(&rig) - start, sent as u64);
    }
}
