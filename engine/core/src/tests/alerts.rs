//! The alerts for a primary that is frozen or refuses the login, for a resync, and for a slow script.

use super::Rig;
use super::replication::{answers, attach_replica, follow_primary, greet, info, rig_with};
use crate::replication::Stage;
use dovetail_seam::machine::Machine as _;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";
const LOGIN_FAILED: &str = "primary-login-failed";

/// Lets `secs` seconds pass, and returns the text of the alert `name`. It is empty if the condition does not hold.
fn alert_after(rig: &mut Rig, client: usize, secs: u64, name: &str) -> String {
    (0..secs).for_each(|_| rig.advance_ms(1000));
    let info = rig.run(client, &["INFO conditions"]);
    let prefix = format!("{name}:");
    let text = info.lines().find_map(|line| line.strip_prefix(&prefix));
    text.unwrap_or_default().to_owned()
}

/// Accepts the engine's connection to its primary, and sends `replies`, after which the engine must give up.
fn refuse_login(rig: &mut Rig, replies: &str) {
    rig.end_iteration();
    let primary = rig.last_outbound_peer();
    rig.connected(primary, Ok(()));
    rig.end_iteration();
    rig.send(primary, replies.as_bytes());
    rig.end_iteration();
    assert!(rig.is_closed(primary));
}

#[test]
fn a_full_resync_raises_an_alert_but_a_backup_does_not() {
    for is_backup in [false, true] {
        let (mut rig, client) = rig_with(&[]);
        let replica = attach_replica(&mut rig, 7001);
        let conn = rig.peers[replica].id;
        let replication = &mut rig.engine.server.replication;
        replication.pretend_resync(conn, Stage::Loading, is_backup);

        let alert = alert_after(&mut rig, client, 1, "replica-behind");
        assert_eq!(alert.is_empty(), is_backup, "{alert}");
    }
}

#[test]
fn a_missing_password_is_named_until_a_login_succeeds() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    refuse_login(&mut rig, NOAUTH);

    let alert = alert_after(&mut rig, client, 1, LOGIN_FAILED);
    let expected = "This server could not log in to 127.0.0.1:7000: it requires a password, and masterauth is not set. \
        What to do: Set masterauth to";
    assert!(alert.starts_with(expected), "{alert}");

    let (primary, _) = greet(&mut rig);
    rig.send(primary, b"+CONTINUE\r\n");
    assert_eq!(alert_after(&mut rig, client, 1, LOGIN_FAILED), "");
}

#[test]
fn a_wrong_password_is_named_without_the_reply_that_may_quote_it() {
    let (mut rig, client) = rig_with(&[(b"masterauth", b"secret")]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    refuse_login(&mut rig, &format!("{NOAUTH}-ERR 'secret' is wrong\r\n"));

    let alert = alert_after(&mut rig, client, 1, LOGIN_FAILED);
    assert!(alert.contains("does not accept masterauth"), "{alert}");
    assert!(!alert.contains("secret"), "{alert}");
}

#[test]
fn a_wrong_password_is_named_if_redis_omits_its_reply() {
    let (mut rig, client) = rig_with(&[(b"masteruser", b"copier"), (b"masterauth", b"wrong")]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    rig.end_iteration();
    let primary = rig.last_outbound_peer();
    rig.connected(primary, Ok(()));
    rig.end_iteration();

    // `answers` has no reply to AUTH.
    let replies = answers(&rig.received(primary), "role:master");
    rig.send(primary, replies.as_bytes());
    rig.end_iteration();

    let alert = alert_after(&mut rig, client, 1, LOGIN_FAILED);
    assert!(alert.contains("does not accept masterauth"), "{alert}");
}

#[test]
fn a_missing_permission_is_named() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["REPLICAOF 127.0.0.1 7000"]);
    let (primary, _) = greet(&mut rig);
    rig.send(primary, b"-NOPERM no psync\r\n");
    rig.end_iteration();

    let alert = alert_after(&mut rig, client, 1, LOGIN_FAILED);
    assert!(alert.contains("its ACL rules do not allow"), "{alert}");
}

#[test]
fn a_failover_without_a_password_leaves_an_alert_for_a_minute() {
    let (mut rig, client) = rig_with(&[]);
    attach_replica(&mut rig, 7001);
    assert_eq!(rig.run(client, &["FAILOVER"]), "+OK\r\n");
    refuse_login(&mut rig, NOAUTH);
    assert_eq!(info(&mut rig, client, "role"), "master");

    let alert = alert_after(&mut rig, client, 59, LOGIN_FAILED);
    assert!(alert.contains(":7001: it requires a password"), "{alert}");
    assert_eq!(alert_after(&mut rig, client, 1, LOGIN_FAILED), "");
}

#[test]
fn the_silence_of_a_frozen_primary_counts_from_its_last_data() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    assert_eq!(alert_after(&mut rig, client, 15, "primary-silent"), "");
    let alert = alert_after(&mut rig, client, 1, "primary-silent");
    assert!(alert.contains("has sent nothing for 16 s"), "{alert}");

    rig.send(primary, b"*1\r\n$4\r\nPING\r\n");
    assert_eq!(alert_after(&mut rig, client, 1, "primary-silent"), "");

    // The kernel of a frozen process still accepts the connection that follows `repl-timeout`.
    assert_ne!(alert_after(&mut rig, client, 69, "primary-lost"), "");
    let again = rig.last_outbound_peer();
    rig.connected(again, Ok(()));
    let alert = alert_after(&mut rig, client, 1, "primary-lost");
    assert!(alert.contains("127.0.0.1:7000 for 71 s"), "{alert}");
}

#[test]
fn the_time_of_a_slow_script_counts_as_busy() {
    let (mut rig, scripter) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    let client = rig.connect();
    rig.send(scripter, b"EVAL \"while true do end\" 0\r\n");
    rig.end_iteration();
    rig.millis += 700;
    rig.engine.wait_timeout(rig.now());

    assert_eq!(rig.run(client, &["SCRIPT KILL"]), "+OK\r\n");
    rig.end_iteration();
    let stats = rig.run(client, &["INFO stats"]);
    assert!(
        stats.contains("eventloop_duration_sum:700000\r\n"),
        "{stats}"
    );
}
