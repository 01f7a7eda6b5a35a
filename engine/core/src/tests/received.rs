//! What becomes of received requests when their connection ends; `client::close` has the rules.
//! `tests/simulation/tiering/endings.rs` crosses these at random, and with cold values.

use super::replication::{
    HISTORY, attach_replica, follow_primary, greet, info, rig_with, stream_position,
};
use super::*;
use crate::client::Throttle;

const SET: [&[u8]; 3] = [b"SET", b"a", b"1"];

#[test]
fn changes_that_arrive_in_the_iteration_of_a_promotion_are_executed() {
    let (mut rig, client) = rig_with(&[(b"replica-read-only", b"no")]);
    let primary = follow_primary(&mut rig, client);
    rig.send(primary, &wire(&SET));
    let replies = rig.run(client, &["REPLICAOF NO ONE", "GET a"]);
    assert_eq!(replies, "+OK\r\n$1\r\n1\r\n");
}

#[test]
fn a_paused_replica_reconnects_only_after_it_has_executed_what_it_has_received() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.run(client, &["CLIENT PAUSE 5000 WRITE"]);
    rig.send(primary, &wire(&SET));
    rig.closed(primary);
    let peers = rig.peers.len();
    rig.advance_ms(2000);
    assert_eq!(rig.run(client, &["EXISTS a"]), ":0\r\n");
    assert_eq!(info(&mut rig, client, "slave_repl_offset"), "0");
    assert_eq!(info(&mut rig, client, "slave_read_repl_offset"), "27");
    assert_eq!(rig.peers.len(), peers);
    assert_ne!(rig.engine.wait_timeout(rig.now()), Some(Micros(0)));
    rig.advance_ms(3000);
    assert_eq!(rig.run(client, &["EXISTS a"]), ":1\r\n");
    let (_, asked) = greet(&mut rig);
    assert!(
        asked.ends_with(&format!("{HISTORY}\r\n$2\r\n28\r\n")),
        "{asked}"
    );
}

#[test]
fn the_resync_of_a_sub_replica_does_not_end_a_pause() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.run(client, &["CLIENT PAUSE 5000 WRITE"]);
    rig.send(primary, &wire(&SET));
    let replica = rig.connect();
    let answer = rig.run(replica, &[&format!("PSYNC {HISTORY} 1")]);
    assert!(answer.starts_with("+CONTINUE"), "{answer}");
    assert_eq!(stream_position(&rig).1, 0);
}

#[test]
fn only_a_command_that_makes_a_replica_leave_its_primary_ends_its_pause() {
    let (mut rig, client) = rig_with(&[]);
    let primary = follow_primary(&mut rig, client);
    rig.run(client, &["CLIENT PAUSE 5000 WRITE"]);
    rig.send(primary, &wire(&SET));
    for request in [
        &["REPLICAOF x y"][..],
        &["REPLICAOF x 65536"],
        &["REPLICAOF 127.0.0.1 7000"],
        &["MULTI", "SLAVEOF x y", "EXEC"],
        &["FAILOVER"],
        &["FAILOVER ABORT"],
        &["PSYNC other 1 FAILOVER"],
        &["SHUTDOWN ABORT"],
        &["SHUTDOWN SAVE NOSAVE"],
    ] {
        assert_ne!(rig.run(client, request), "");
        assert_eq!(rig.run(client, &["EXISTS a"]), ":0\r\n", "{request:?}");
    }
    rig.run(client, &["MULTI", "REPLICAOF 127.0.0.1 7001", "EXEC"]);
    assert_eq!(rig.run(client, &["EXISTS a"]), ":1\r\n");
}

impl Rig {
    /// Makes writes wait for flow control, or lets them run.
    fn throttle(&mut self, is_throttled: bool) {
        let clients = &mut self.engine.server.clients;
        clients.set_throttled(Throttle::Replicas, is_throttled);
        self.end_iteration();
    }

    /// A send to a peer fails, and the iteration ends.
    fn lose_output(&mut self, peer: usize) {
        let conn = self.peers[peer].id;
        self.event(Event::OutputLost { conn });
        self.end_iteration();
    }
}

#[test]
fn a_client_that_leaves_during_a_pause_or_a_failover_takes_its_requests_with_it() {
    for (begin, end) in [
        ("CLIENT PAUSE 1000 WRITE", "CLIENT UNPAUSE"),
        ("FAILOVER", "FAILOVER ABORT"),
    ] {
        for leave in [Rig::finish, Rig::closed] {
            let (mut rig, admin) = rig_with(&[]);
            attach_replica(&mut rig, 7001);
            assert_eq!(rig.run(admin, &["SET n 0", begin]), "+OK\r\n+OK\r\n");

            let [first, retry] = [rig.connect(), rig.connect()];
            assert_eq!(rig.run(first, &["EXISTS n", "INCR n", "INCR n"]), ":1\r\n");
            let clients = rig.engine.server.clients.len();
            leave(&mut rig, first);
            rig.end_iteration();
            assert_eq!(rig.engine.server.clients.len(), clients - 1, "{begin}");

            rig.run(retry, &["INCR n"]);
            rig.run(admin, &[end]);
            assert_eq!(rig.received(retry), ":1\r\n", "{begin}");
        }
    }
}

#[test]
fn a_pause_also_drops_the_writes_that_reach_it_after_their_client_has_left() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, admin) = rig_with(&[]);
        rig.run(admin, &["CLIENT PAUSE 1000 WRITE"]);
        rig.engine.server.clock_ns = expiry::ticking;
        let client = rig.connect();
        rig.run_one_turn(client, &[&["PING"; 30][..], &["SET k v"]].concat());
        leave(&mut rig, client);
        rig.finish_work();

        rig.advance_ms(2000);
        assert_eq!(rig.run(admin, &["EXISTS k"]), ":0\r\n");
    }
}

#[test]
fn a_pause_that_begins_after_a_client_has_left_drops_none_of_its_writes() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, admin) = rig_with(&[]);
        rig.engine.server.clock_ns = expiry::ticking;
        let client = rig.connect();
        rig.run_one_turn(client, &["INCR n"; 100]);
        leave(&mut rig, client);
        rig.run(admin, &["CLIENT PAUSE 1000 WRITE"]);
        rig.finish_work();
        assert_ne!(rig.run(admin, &["GET n"]), "$3\r\n100\r\n");

        rig.advance_ms(2000);
        rig.finish_work();
        assert_eq!(rig.run(admin, &["GET n"]), "$3\r\n100\r\n");
    }
}

#[test]
fn a_pause_that_the_server_has_begun_itself_loses_no_write() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, admin, client) = migrate::rig_with(&[]);
        let target = migrate::begin(&mut rig, admin, "MIGRATE h 1 a 0 100");
        assert_eq!(rig.run(client, &["SET k v"]), "");
        leave(&mut rig, client);

        assert_eq!(rig.answer(target, "+OK\r\n+OK\r\n", admin), "+OK\r\n");
        rig.finish_work();
        assert_eq!(rig.run(admin, &["EXISTS k"]), ":1\r\n");
    }
}

#[test]
fn only_the_reads_of_a_client_that_can_get_no_reply_are_skipped() {
    let requests = [
        "INCR n",
        "GET n",
        "EVAL_RO \"return redis.call('GET', 'n')\" 0",
        "MULTI",
        "GET n",
        "EXEC",
        "SELECT 1",
        "MULTI",
        "STRLEN n",
        "INCR n",
        "EXEC",
        "INCR n",
    ];
    let endings = [
        (Rig::finish as fn(&mut Rig, usize), true),
        (Rig::closed, false),
        (Rig::lose_output, false),
    ];
    for (leave, runs_reads) in endings {
        let (mut rig, admin) = rig_with(&[]);
        let client = rig.connect();
        rig.throttle(true);
        rig.run(client, &requests);
        leave(&mut rig, client);
        rig.throttle(false);

        let stats = rig.run(admin, &["INFO commandstats"]);
        assert_eq!(stats.contains("cmdstat_get:"), runs_reads, "{stats}");
        assert!(stats.contains("cmdstat_incr:calls=3,"), "{stats}");
        let replies = rig.run(admin, &["SELECT 1", "GET n"]);
        assert_eq!(replies, "+OK\r\n$1\r\n2\r\n");
    }
}

#[test]
fn clients_that_have_left_during_a_wait_do_not_lock_out_new_ones() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, admin) = rig_with(&[(b"maxclients", b"3"), (b"maxclients-reserved", b"0")]);
        rig.throttle(true);
        for _ in 0..9 {
            let client = rig.connect();
            assert_eq!(rig.run(client, &["EXISTS n", "INCR n"]), ":0\r\n");
            leave(&mut rig, client);
        }
        for is_refused in [false, false, true] {
            let client = rig.connect();
            rig.end_iteration();
            assert_eq!(rig.is_closed(client), is_refused);
        }
        rig.throttle(false);
        assert_eq!(rig.run(admin, &["GET n"]), "$1\r\n9\r\n");
        assert_eq!(rig.engine.server.clients.counted(), 3);
    }
}

#[test]
fn a_blocking_command_takes_nothing_for_a_client_that_has_left_during_a_wait() {
    for leave in [Rig::finish, Rig::closed, Rig::lose_output] {
        let (mut rig, admin) = rig_with(&[]);
        let client = rig.connect();
        rig.run(admin, &["RPUSH l x"]);
        rig.throttle(true);
        rig.run(client, &["SET k v", "BLPOP l 0"]);
        leave(&mut rig, client);
        rig.throttle(false);
        assert_eq!(rig.run(admin, &["EXISTS k l"]), ":2\r\n");
        assert_eq!(rig.engine.server.clients.len(), 1);
    }
}

#[test]
fn a_blocked_client_gets_no_element_that_is_pushed_in_the_iteration_of_its_end() {
    let (mut rig, other) = rig_with(&[]);
    let client = rig.connect();
    rig.run(client, &["BLPOP l 0"]);
    let conn = rig.peers[client].id;
    rig.event(Event::EndOfInput { conn });
    assert_eq!(rig.run(other, &["RPUSH l x", "LLEN l"]), ":1\r\n:1\r\n");
}

#[test]
fn writes_behind_a_wait_for_replicas_outlive_their_connection() {
    for leave in [Rig::finish, Rig::closed] {
        let (mut rig, other) = rig_with(&[]);
        let client = rig.connect();
        rig.run(
            client,
            &["INCR n", "WAIT 1 0", "INCR n", "WAIT 1 0", "INCR n"],
        );
        leave(&mut rig, client);
        rig.end_iteration();
        rig.end_iteration();
        assert_eq!(rig.run(other, &["GET n"]), "$1\r\n3\r\n");
        assert_eq!(rig.engine.server.clients.len(), 1);
    }
}

#[test]
fn the_requests_of_a_client_that_has_left_end_with_its_user_or_by_client_kill() {
    for order in ["ACL DELUSER ann", "CLIENT KILL USER ann"] {
        let (mut rig, admin) = rig_with(&[]);
        let client = rig.connect();
        rig.run(admin, &["ACL SETUSER ann on nopass ~* +@all"]);
        rig.throttle(true);
        rig.run(client, &["AUTH ann any", "SET k v"]);
        rig.closed(client);
        assert_eq!(rig.run(admin, &[order]), ":1\r\n");
        rig.throttle(false);
        assert_eq!(rig.run(admin, &["EXISTS k"]), ":0\r\n", "{order}");
        assert_eq!(rig.engine.server.clients.len(), 1);
    }
}
