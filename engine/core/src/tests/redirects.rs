//! CLIENT CAPA redirect outside of a cluster. The replies are those of Valkey 9.1.

use super::replication::{
    HISTORY, acknowledge, attach_replica, follow_primary, greet, rig_with, stream_position,
};
use super::{Rig, wire};

const REDIRECT: &str = "-REDIRECT 127.0.0.1:7000\r\n";

#[test]
fn a_replica_sends_capable_clients_to_its_primary() {
    let (mut rig, plain) = rig_with(&[]);
    let capable = rig.connect();
    assert_eq!(
        rig.run(capable, &["CLIENT CAPA redirect", "GET a"]),
        "+OK\r\n$-1\r\n"
    );
    follow_primary(&mut rig, plain);

    for request in ["GET a", "SET a 1", "DBSIZE", "FLUSHALL"] {
        assert_eq!(rig.run(capable, &[request]), REDIRECT, "{request}");
    }
    assert_eq!(
        rig.run(capable, &["PING", "EVAL \"return 1\" 0"]),
        "+PONG\r\n:1\r\n"
    );
    assert_eq!(rig.run(plain, &["GET a"]), "$-1\r\n");

    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    assert_eq!(
        rig.run(capable, &["MULTI", "GET a", "EXEC"]),
        format!("+OK\r\n{REDIRECT}{aborted}")
    );
    assert_eq!(
        rig.run(capable, &["READONLY", "GET a", "SET a 1"]),
        format!("+OK\r\n$-1\r\n{REDIRECT}")
    );
}

#[test]
fn a_demotion_redirects_a_blocked_client_and_keeps_it_connected() {
    let (mut rig, admin) = rig_with(&[]);
    let capable = rig.connect();
    rig.run(capable, &["CLIENT CAPA redirect", "BLPOP jobs 0"]);

    follow_primary(&mut rig, admin);
    assert_eq!(rig.received(capable), REDIRECT);
    assert!(!rig.is_closed(capable));
}

#[test]
fn a_reader_that_has_sent_readonly_stays_blocked_on_the_replica() {
    let (mut rig, admin) = rig_with(&[]);
    let reader = rig.connect();
    let read = "XREAD BLOCK 0 STREAMS events $";
    rig.run(reader, &["CLIENT CAPA redirect", "READONLY", read]);

    let primary = follow_primary(&mut rig, admin);
    assert_eq!(rig.received(reader), "");

    rig.send(primary, &wire(&[b"XADD", b"events", b"1-1", b"a", b"b"]));
    rig.end_iteration();
    assert!(rig.received(reader).contains("1-1"));
}

/// Runs a FAILOVER up to the request that the target become the primary. Returns the connection to the target.
fn ask_for_promotion(rig: &mut Rig, admin: usize) -> usize {
    let replica = attach_replica(rig, 7000);
    assert_eq!(rig.run(admin, &["FAILOVER"]), "+OK\r\n");
    let end = stream_position(rig).1;
    acknowledge(rig, replica, end);
    greet(rig).0
}

#[test]
fn a_failover_redirects_a_blocked_client_once_the_target_is_the_primary() {
    let (mut rig, admin) = rig_with(&[]);
    let capable = rig.connect();
    rig.run(capable, &["CLIENT CAPA redirect", "BLPOP jobs 0"]);

    let target = ask_for_promotion(&mut rig, admin);
    assert_eq!(rig.received(capable), "");

    // The element that arrives together with the reply is not for the clients of a replica.
    let accepted = format!("+CONTINUE {HISTORY}\r\n").into_bytes();
    rig.send(
        target,
        &[accepted, wire(&[b"RPUSH", b"jobs", b"a"])].concat(),
    );
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(rig.received(capable), REDIRECT);
    assert_eq!(rig.run(capable, &["PING"]), "+PONG\r\n");
    assert_eq!(rig.run(admin, &["LLEN jobs"]), ":1\r\n");
}

#[test]
fn a_blocked_client_that_follows_redirections_does_not_notice_an_aborted_failover() {
    let (mut rig, admin) = rig_with(&[]);
    let capable = rig.connect();
    rig.run(capable, &["CLIENT CAPA redirect", "BLPOP jobs 0"]);

    ask_for_promotion(&mut rig, admin);
    rig.run(admin, &["FAILOVER ABORT", "RPUSH jobs a"]);
    assert_eq!(rig.received(capable), "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}
