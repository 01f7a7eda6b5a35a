//! What a client without a login gets, and what it costs. `tests/against_redis/differential/logins.rs` compares random logins with Redis.

use super::replication::rig_with;
use super::{Rig, parts_with};
use crate::client::Awaited;
use dovetail_config::Rename;
use dovetail_seam::poller::Event;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";

/// A server with the password `old` and room for three clients, and one client that has logged in.
fn with_password() -> (Rig, usize) {
    let (mut rig, admin) = rig_with(&[(b"maxclients", b"3"), (b"maxclients-reserved", b"0")]);
    assert_eq!(rig.run(admin, &["CONFIG SET requirepass old"]), "+OK\r\n");
    (rig, admin)
}

/// Connects a client that sends `first` and then several turns of requests, and is gone after its first turn. The
/// iteration continues.
fn hang_up_with_requests_left(rig: &mut Rig, first: &str) {
    let client = rig.connect();
    // A turn ends after 256 KiB of replies, and each of these errors quotes its argument.
    let unknown = format!("NOSUCH {}", "x".repeat(120));
    let mut requests = vec![first];
    requests.extend([&*unknown].repeat(9_000));
    requests.push("INCR ended");

    rig.send(client, (requests.join("\r\n") + "\r\n").as_bytes());
    let conn = rig.peers[client].id;
    assert!(rig.engine.server.clients.needs_turn(conn));
    let result = Ok(());
    rig.event(Event::Closed { conn, result });
}

fn has_room(rig: &mut Rig) -> bool {
    let client = rig.connect();
    let is_refused = rig.run_one_turn(client, &[]).contains("max number");
    if !is_refused {
        rig.closed(client);
    }
    !is_refused
}

#[test]
fn a_transaction_that_removes_and_sets_the_password_logs_nobody_in() {
    let (mut rig, admin) = with_password();
    let stranger = rig.connect();
    let change = [
        "MULTI",
        "CONFIG SET requirepass \"\"",
        "CONFIG SET requirepass new",
        "EXEC",
    ];
    assert!(rig.run(admin, &change).ends_with("*2\r\n+OK\r\n+OK\r\n"));

    let requests = ["GET salary", "ACL SETUSER mine on nopass +@all"];
    assert_eq!(rig.run(stranger, &requests), NOAUTH.repeat(2));
}

#[test]
fn only_a_connection_that_is_opened_without_a_password_stays_logged_in() {
    let (mut rig, admin) = with_password();
    let earlier = rig.connect();
    rig.run(admin, &["ACL SETUSER default nopass"]);
    let later = rig.connect();
    assert_eq!(rig.run(earlier, &["EXISTS k"]), ":0\r\n");

    rig.run(admin, &["ACL SETUSER default >new"]);
    assert_eq!(rig.run(earlier, &["EXISTS k"]), NOAUTH);
    assert_eq!(rig.run(later, &["EXISTS k"]), ":0\r\n");
}

#[test]
fn a_blocked_client_without_a_login_gets_no_element_once_the_password_is_back() {
    let (mut rig, admin) = with_password();
    let stranger = rig.connect();
    rig.run(admin, &["ACL SETUSER default nopass"]);
    assert_eq!(rig.run(stranger, &["BLPOP jobs 0"]), "");

    rig.run(admin, &["ACL SETUSER default >new", "RPUSH jobs secret"]);
    assert_eq!(rig.received(stranger), NOAUTH);
    assert_eq!(rig.run(admin, &["LLEN jobs"]), ":1\r\n");
}

#[test]
fn no_error_tells_the_new_name_of_a_command() {
    let mut options = parts_with(&[]);
    options.config.security.rename_command.0.push(Rename {
        from: "echo".into(),
        to: "echo-k7q2x".into(),
    });
    let mut rig = Rig::with(options);
    let admin = rig.connect();
    rig.run(admin, &["CONFIG SET requirepass old"]);
    let stranger = rig.connect();
    assert_eq!(rig.run(admin, &["echo-k7q2x hi"]), "$2\r\nhi\r\n");

    for client in [admin, stranger] {
        let reply = rig.run(client, &["echo-k7q2"]);
        assert_eq!(reply, "-ERR unknown command 'echo-k7q2'\r\n");
    }
}

#[test]
fn closed_clients_without_a_login_keep_their_places_while_their_requests_run() {
    let (mut rig, _admin) = with_password();
    for _ in 0..2 {
        hang_up_with_requests_left(&mut rig, "AUTH wrong");
    }
    assert!(!has_room(&mut rig));

    rig.finish_work();
    assert!(has_room(&mut rig));
}

#[test]
fn closed_clients_with_a_login_give_up_their_places() {
    let (mut rig, admin) = with_password();
    for _ in 0..2 {
        hang_up_with_requests_left(&mut rig, "AUTH old");
    }
    assert!(has_room(&mut rig));

    rig.finish_work();
    assert_eq!(rig.run(admin, &["GET ended"]), "$1\r\n2\r\n");
}

#[test]
fn retries_whose_login_waits_for_a_pause_lock_nobody_out() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, admin) = with_password();
        rig.run(admin, &["CLIENT PAUSE 1000 ALL"]);
        for _ in 0..9 {
            let client = rig.connect();
            assert_eq!(rig.run(client, &["AUTH old", "INCR n"]), "");
            leave(&mut rig, client);
        }
        assert!(has_room(&mut rig));

        rig.advance_ms(2000);
        assert_eq!(rig.run(admin, &["GET n"]), "$-1\r\n");
    }
}

#[test]
fn a_stranger_who_has_left_gets_only_a_few_requests() {
    let (mut rig, admin) = with_password();
    let client = rig.connect();
    let conn = rig.peers[client].id;
    rig.engine.server.clients.park(conn, Awaited::Turn);
    rig.send(client, &b"AUTH wrong\r\n".repeat(100));
    let result = Ok(());
    rig.event(Event::Closed { conn, result });

    rig.end_iteration();
    rig.finish_work();
    let stats = rig.run(admin, &["INFO stats"]);
    assert!(stats.contains("acl_access_denied_auth:8\r\n"), "{stats}");
}
