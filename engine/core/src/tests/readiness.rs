//! `HELLO READY`, with which `--check-ready` asks a server.

use super::replication::rig_with;

#[test]
fn a_probe_needs_no_login_and_gains_none() {
    let (mut rig, operator) = rig_with(&[]);
    rig.run(operator, &["ACL SETUSER default >word -hello"]);
    let probe = rig.connect();
    assert_eq!(rig.run(probe, &["HELLO READY"]), "+ready\r\n");
    assert!(rig.run(probe, &["GET k"]).starts_with("-NOAUTH"));

    rig.run(operator, &["REPLICAOF 127.0.0.1 7000"]);
    assert_eq!(rig.run(probe, &["HELLO READY"]), "+connecting\r\n");
}

#[test]
fn a_primary_that_refuses_writes_or_is_paused_stays_ready() {
    let (mut rig, client) = rig_with(&[(b"min-replicas-to-write", b"1")]);
    assert!(rig.run(client, &["SET k v"]).starts_with("-NOREPLICAS"));
    assert_eq!(rig.run(client, &["HELLO READY"]), "+ready\r\n");

    rig.run(client, &["CLIENT PAUSE 1000 ALL"]);
    assert_eq!(rig.run(client, &["HELLO READY"]), "+ready\r\n");
}
