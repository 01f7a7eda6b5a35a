//! A primary has started empty, and a replica offers the lost data long afterwards.

use super::migrate::ResolvingHost;
use super::replication::{HISTORY, attach_replica, greet, info, rig_with};
use super::*;

/// Like `rig_with`, and with `recover-from-replica yes`.
pub(super) fn recovering_rig(pairs: &[(&[u8], &[u8])]) -> (Rig, usize) {
    let mut parts = parts_with(pairs);
    parts.config.replication.recover_from_replica = true;
    parts.host = Box::new(ResolvingHost);
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    (rig, client)
}

/// Lets an hour pass, and offers data as a replica. Returns the reply.
fn offer_late(rig: &mut Rig) -> String {
    rig.advance_ms(3_600_000);
    let replica = rig.connect();
    rig.run(replica, &["REPLCONF listening-port 7001"]);
    rig.run(replica, &[&format!("REPLCONF keeps-data {HISTORY}:100")])
}

#[test]
fn a_primary_without_writes_tries_once_to_recover() {
    let (mut rig, client) = recovering_rig(&[(b"min-replicas-to-write", b"1")]);
    rig.run(client, &["GET k", "SET k refused", "PUBLISH news hello"]);
    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    rig.advance_ms(2000);
    assert_eq!(info(&mut rig, client, "master_port"), "7001");

    // The replica never answers.
    rig.advance_ms(60_000);
    assert!(offer_late(&mut rig).starts_with("-ERR"));
    assert_eq!(info(&mut rig, client, "role"), "master");
}

#[test]
fn a_failed_recovery_does_not_look_like_a_promotion() {
    let (mut rig, client) = recovering_rig(&[]);
    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    rig.advance_ms(2000);
    assert_eq!(info(&mut rig, client, "role"), "slave");

    // The replica never answers.
    rig.advance_ms(60_000);
    rig.advance_ms(3_600_000);
    assert_eq!(info(&mut rig, client, "master_role_origin"), "start");

    rig.run(client, &["REPLICAOF NO ONE"]);
    assert_eq!(info(&mut rig, client, "master_role_origin"), "");
}

#[test]
fn a_primary_waits_for_a_replica_that_is_busy() {
    let (mut rig, client) = recovering_rig(&[]);
    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    rig.advance_ms(2000);
    let (source, asked) = greet(&mut rig);
    assert!(asked.contains("PSYNC"), "{asked}");

    for _ in 0..120 {
        rig.send(source, b"\n");
        rig.advance_ms(1000);
    }
    assert!(rig.run(client, &["GET k"]).starts_with("-NOREPLICAS"));

    // One lost connection is no reason to give up, and neither is a replica that runs a script or loads its files.
    rig.closed(source);
    for error in ["-BUSY script\r\n", "-LOADING files\r\n"] {
        for _ in 0..10 {
            rig.advance_ms(1000);
            let source = rig.last_outbound_peer();
            rig.connected(source, Ok(()));
            rig.end_iteration();
            rig.send(source, error.as_bytes());
            rig.end_iteration();
        }
    }
    rig.advance_ms(1000);
    greet(&mut rig);
    assert!(rig.run(client, &["GET k"]).starts_with("-NOREPLICAS"));

    // The replica freezes, and `repl-timeout` passes.
    rig.advance_ms(61_000);
    rig.end_iteration();
    assert_eq!(rig.run(client, &["SET k v"]), "+OK\r\n");
}

#[test]
fn a_recovery_ends_if_its_transfers_keep_breaking() {
    let (mut rig, client) = recovering_rig(&[]);
    // With a sentinel, the primary waits for longer than the longest pause between two attempts.
    rig.run(client, &["CLIENT SETNAME sentinel-1-cmd"]);
    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    rig.advance_ms(2000);

    let mut attempts = 0;
    while info(&mut rig, client, "role") == "slave" {
        attempts += 1;
        assert!(attempts < 20, "the recovery never ends");
        let (source, asked) = greet(&mut rig);
        assert!(asked.contains("PSYNC"), "{asked}");
        rig.send(source, format!("+FULLRESYNC {HISTORY} 100\r\n").as_bytes());
        rig.end_iteration();
        rig.closed(source);
        rig.end_iteration();
        rig.advance_ms(8000);
    }
    assert!(attempts > 7, "Sentinel needs time to promote the replica");
    assert_eq!(rig.run(client, &["SET k v"]), "+OK\r\n");
}

#[test]
fn writes_wait_after_a_late_offer() {
    let (mut rig, client) = recovering_rig(&[]);
    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    assert_eq!(rig.run(client, &["SET k v"]), "");
}

#[test]
fn a_recovery_aborts_a_waiting_failover() {
    let (mut rig, client) = recovering_rig(&[]);
    let target = attach_replica(&mut rig, 7002);
    rig.run(client, &["PUBLISH news unacknowledged"]);
    assert!(rig.received(target).contains("unacknowledged"));
    assert_eq!(rig.run(client, &["FAILOVER"]), "+OK\r\n");

    assert_eq!(offer_late(&mut rig), "+OK\r\n");
    rig.advance_ms(2000);
    assert_eq!(info(&mut rig, client, "master_port"), "7001");
    let state = info(&mut rig, client, "master_failover_state");
    assert_eq!(state, "no-failover");
}

#[test]
fn a_write_or_an_operator_keeps_the_primary_empty() {
    for (requests, error) in [
        (["SET k v", "DEL k"].as_slice(), "-ERR"),
        (&["FLUSHALL"], "-ERR"),
        (&["BLPOP missing 1"], "-ERR"),
        (&["DEL missing"], "-ERR"),
        (&["MULTI", "SREM missing member", "EXEC"], "-ERR"),
        (&["EVAL \"redis.call('DEL', 'missing')\" 0"], "-ERR"),
        (&["DEL missing", "CONFIG RESETSTAT"], "-ERR"),
        (&["REPLICAOF NO ONE"], "-ERR"),
        (&["ACL SETUSER default -replicaof"], "-NOPERM"),
    ] {
        let (mut rig, client) = recovering_rig(&[]);
        rig.run(client, requests);
        assert!(offer_late(&mut rig).starts_with(error), "{requests:?}");
        rig.received(client);
        assert_eq!(rig.run(client, &["SET k v"]), "+OK\r\n");
    }
}

#[test]
fn a_write_command_ends_the_first_seconds_too() {
    let (mut rig, client) = recovering_rig(&[]);
    assert_eq!(rig.run(client, &["DEL missing"]), ":0\r\n");
    let replica = rig.connect();
    let reply = rig.run(replica, &[&format!("REPLCONF keeps-data {HISTORY}:100")]);
    assert!(reply.starts_with("-ERR"), "{reply}");
}

#[test]
fn a_primary_takes_no_data_back_by_default() {
    let (mut rig, client) = rig_with(&[]);
    assert!(offer_late(&mut rig).starts_with("-ERR"));
    assert_eq!(rig.run(client, &["SET k v"]), "+OK\r\n");
}
