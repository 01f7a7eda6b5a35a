//! Snapshots that a replica loads while it receives them. The test plays the primary.

use super::delayed_replies::rig_without_acknowledgements;
use super::migrate::ResolvingHost;
use super::replication::{HISTORY, follow_primary, greet, info, rig_with};
use super::*;
use crate::replication::roles::start_streaming;
use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::AfterVisit;
use dovetail_dataset::rdb::{Compression, Format, WriteChecksum, WriteOptions, Writer};

/// The snapshot of a primary that has run these commands.
pub(super) fn snapshot(lines: &[&str]) -> Vec<u8> {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.run(client, lines);
    snapshot_of(&mut rig)
}

/// The snapshot that a primary sends to a replica.
pub(super) fn snapshot_of(rig: &mut Rig) -> Vec<u8> {
    let options = WriteOptions {
        compression: Compression::Off,
        checksum: WriteChecksum::On,
    };
    let mut writer = Writer::new(Vec::new(), options);
    let keyspace = &mut rig.engine.server.keyspace;
    let format = keyspace.snapshot_format(Format::Redis7);
    writer.begin_format(format).unwrap();
    let count = keyspace.db(DbIndex(0)).len() as u64;
    writer.select(0, count, 0).unwrap();
    let mut write = |entry: dovetail_dataset::keyspace::Entry<'_>| writer.key(entry, None);
    keyspace
        .walk(DbIndex(0), AfterVisit::Keep, &mut write)
        .unwrap();
    writer.finish().unwrap().0
}

/// Lets a replica wait for a snapshot of `len` bytes at offset 1000. Returns the primary's connection.
pub(super) fn await_snapshot(rig: &mut Rig, client: usize, len: usize) -> usize {
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let (primary, _) = greet(rig);
    let line = format!("+FULLRESYNC {HISTORY} 1000\r\n${len}\r\n");
    rig.send(primary, line.as_bytes());
    rig.end_iteration();
    primary
}

/// Stores the key `old` as a part of a replication stream, so that a replica serves it.
pub(super) fn write_old_key(rig: &mut Rig, client: usize) {
    start_streaming(&mut rig.engine.server.ctx());
    rig.run(client, &["SET old 1"]);
}

fn ensure_lacks_data(rig: &mut Rig, client: usize) {
    let reply = rig.run(client, &["DBSIZE"]);
    assert!(
        reply.starts_with("-LOADING This replica has not"),
        "{reply}"
    );
}

fn info_line(rig: &mut Rig, peer: usize, line: &str) -> bool {
    let text = rig.run(peer, &["INFO persistence"]);
    text.lines().any(|known| known == line)
}

#[test]
fn an_empty_replica_loads_the_snapshot_while_receiving_and_shows_it_when_complete() {
    let bytes = snapshot(&["MSET a 1 b 2", "RPUSH l x y"]);
    let (mut rig, client) = rig_with(&[]);
    let primary = await_snapshot(&mut rig, client, bytes.len());
    let (first, last) = bytes.split_at(bytes.len() - 1);
    for piece in first.chunks(7) {
        rig.send(primary, piece);
        rig.end_iteration();
        ensure_lacks_data(&mut rig, client);
    }
    assert_eq!(info(&mut rig, client, "master_sync_in_progress"), "1");
    // The first change arrives together with the end of the snapshot.
    let change = wire(&[b"INCR", b"a"]);
    rig.send(primary, &[last, &change].concat());
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(rig.run(client, &["DBSIZE", "GET a"]), ":3\r\n$1\r\n2\r\n");
    let offset = (1000 + change.len()).to_string();
    assert_eq!(info(&mut rig, client, "slave_repl_offset"), offset);
}

#[test]
fn a_diskless_replica_asks_for_no_compression_and_accepts_a_refusal() {
    for (load, command, is_asked) in [
        ("disabled", "PING", false),
        ("on-empty-db", "PING", true),
        ("on-empty-db", "SET old 1", false),
        ("swapdb", "SET old 1", true),
        ("flushdb", "SET old 1", true),
    ] {
        let (mut rig, client) = rig_with(&[(b"repl-diskless-load", load.as_bytes())]);
        rig.run(client, &[command, "REPLICAOF 127.0.0.1 7000"]);
        rig.end_iteration();
        let primary = rig.last_outbound_peer();
        rig.connected(primary, Ok(()));
        rig.end_iteration();
        let requests = rig.received(primary);
        assert_eq!(requests.contains("rdb-no-compress"), is_asked, "{load}");

        let refusals = "-ERR unknown\r\n".repeat(requests.matches('*').count() - 1);
        rig.send(primary, format!("+PONG\r\n{refusals}").as_bytes());
        rig.end_iteration();
        assert!(rig.received(primary).contains("PSYNC"), "{load}");
    }
}

#[test]
fn swapdb_serves_the_old_data_until_the_new_data_is_complete() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"swapdb")]);
    let watching = rig.connect();
    write_old_key(&mut rig, client);
    rig.run(watching, &["WATCH old"]);
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(primary, &bytes[..20]);
    rig.end_iteration();
    assert!(info_line(&mut rig, client, "async_loading:1"));
    assert!(info_line(&mut rig, client, "loading:0"));
    assert_eq!(rig.run(client, &["GET old"]), "$1\r\n1\r\n");
    for words in [
        "REPLICAOF NO ONE",
        "CONFIG SET persistence-backend auto",
        "CONFIG SET repl-diskless-load disabled",
    ] {
        let refusal = rig.run(client, &[words]);
        assert!(refusal.starts_with("-LOADING "), "{words}: {refusal}");
    }
    assert_eq!(rig.run(client, &["CONFIG SET appendonly no"]), "+OK\r\n");
    rig.send(primary, &bytes[20..]);
    rig.end_iteration();
    rig.end_iteration();
    assert!(info_line(&mut rig, client, "async_loading:0"));
    assert_eq!(rig.run(client, &["GET old", "DBSIZE"]), "$-1\r\n:2\r\n");
    let discarded = "+OK\r\n+QUEUED\r\n*-1\r\n";
    assert_eq!(rig.run(watching, &["MULTI", "PING", "EXEC"]), discarded);
}

#[test]
fn flushdb_deletes_the_old_data_first_and_needs_no_disk() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    for load in ["flushdb", "flush-before-load"] {
        let (mut rig, client) = rig_with(&[(b"repl-diskless-load", load.as_bytes())]);
        rig.run(client, &["SET old 1"]);
        let primary = await_snapshot(&mut rig, client, bytes.len());
        assert!(rig.run(client, &["GET old"]).starts_with("-LOADING "));

        rig.send(primary, &[&bytes[..], &wire(&[b"INCR", b"a"])].concat());
        rig.end_iteration();
        rig.end_iteration();
        assert_eq!(rig.run(client, &["GET old", "GET a"]), "$-1\r\n$1\r\n2\r\n");
        assert_eq!(info(&mut rig, client, "master_link_status"), "up");
    }
}

#[test]
fn a_replica_that_has_flushed_for_a_broken_transfer_is_empty_and_has_no_offset() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"flushdb")]);
    let first = follow_primary(&mut rig, client);
    rig.send(first, &wire(&[b"SET", b"old", b"1"]));
    rig.end_iteration();
    rig.run(client, &["REPLICAOF NO ONE"]);

    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(primary, &bytes[..bytes.len() - 1]);
    rig.end_iteration();
    rig.closed(primary);
    rig.end_iteration();
    ensure_lacks_data(&mut rig, client);
    assert!(rig.engine.server.keyspace.peek_db(DbIndex(0)).is_empty());
    assert_eq!(info(&mut rig, client, "master_repl_offset"), "0");
    assert!(rig.engine.server.replication.position().is_none());
}

#[test]
fn flushdb_keeps_the_old_data_if_replies_wait_for_replicas() {
    let (mut rig, client) = rig_without_acknowledgements();
    rig.engine.server.host = Box::new(ResolvingHost);
    let other = rig.connect();
    rig.run(client, &["CONFIG SET repl-diskless-load flushdb"]);
    rig.run(other, &["SET old 1"]);

    await_snapshot(&mut rig, client, 100);
    assert!(info_line(&mut rig, client, "loading:0"));
    assert_eq!(rig.engine.server.keyspace.peek_db(DbIndex(0)).len(), 1);
}

#[test]
fn a_damaged_or_incomplete_snapshot_leaves_the_old_data() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig_with(&[(b"repl-diskless-load", b"swapdb")]);
    write_old_key(&mut rig, client);
    let mut damaged = bytes.clone();
    damaged[bytes.len() - 10] ^= 1;
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(primary, &damaged);
    rig.end_iteration();
    rig.end_iteration();
    assert!(rig.is_closed(primary));
    assert_eq!(rig.run(client, &["KEYS *"]), "*1\r\n$3\r\nold\r\n");
    assert!(info_line(&mut rig, client, "async_loading:0"));
    rig.run(client, &["REPLICAOF NO ONE"]);
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(primary, &bytes[..bytes.len() - 10]);
    rig.end_iteration();
    rig.closed(primary);
    rig.end_iteration();
    assert_eq!(rig.run(client, &["KEYS *"]), "*1\r\n$3\r\nold\r\n");
    assert!(info_line(&mut rig, client, "async_loading:0"));
}
