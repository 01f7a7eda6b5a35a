//! CLIENT CAPA redirect outside of a cluster. The replies are those of Valkey 9.1.

use super::replication::{follow_primary, rig_with};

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
