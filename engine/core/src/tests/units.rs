//! Transactions and scripts as units of work: whether they may write is decided once, and then they run whole.

use super::replication::{attach_replica, greet, rig_with, stream_position};
use super::*;
use dovetail_test_depth::by_depth;

const NO_REPLICAS: &str = "-NOREPLICAS Not enough good replicas to write.\r\n";

/// A script that writes, is suspended because it is slow, and goes on.
pub(super) fn slow_script(rest: &str) -> String {
    format!("redis.call('SET','a','1') local n = 0 while n < 1e6 do n = n + 1 end {rest}")
}

/// Ends iterations until no script is suspended. Time passes meanwhile.
pub(super) fn finish_scripts(rig: &mut Rig) {
    while rig.engine.is_busy() {
        rig.advance_ms(10);
    }
}

fn evaluate(rig: &mut Rig, client: usize, script: &str) -> String {
    rig.send(client, &wire(&[b"EVAL", script.as_bytes(), b"0"]));
    rig.end_iteration();
    finish_scripts(rig);
    rig.received(client)
}

#[test]
fn a_script_or_transaction_that_has_written_is_finished_without_its_replica() {
    let slow = slow_script("return redis.call('INCR','a')");
    let eval = wire(&[b"EVAL", slow.as_bytes(), b"0"]);
    let next = wire(&[b"EVAL", b"return redis.call('INCR','a')", b"0"]);
    let multi = wire(&[b"MULTI"]);
    let exec = wire(&[b"EXEC"]);
    let incr = wire(&[b"INCR", b"a"]);
    let queued = "+QUEUED\r\n";
    let whole = format!("+OK\r\n{queued}{queued}{queued}*3\r\n:2\r\n:3\r\n:4\r\n");
    for (requests, replies) in [
        (eval.clone(), ":2\r\n"),
        ([multi, eval, next, incr, exec].concat(), &whole),
    ] {
        let (mut rig, client) = rig_with(&[
            (b"busy-reply-threshold", b"1"),
            (b"min-replicas-to-write", b"1"),
        ]);
        let replica = attach_replica(&mut rig, 7001);
        rig.send(client, &requests);
        rig.end_iteration();
        assert!(rig.engine.is_busy(), "the script is suspended");
        rig.closed(replica);
        finish_scripts(&mut rig);
        assert_eq!(rig.received(client), replies);
        assert_eq!(rig.run(client, &["SET b 1"]), NO_REPLICAS);
        let refused = evaluate(&mut rig, client, "return redis.call('SET','b','1')");
        assert!(refused.starts_with(NO_REPLICAS.trim_end()), "{refused}");
    }
}

#[test]
fn a_transaction_runs_whole_although_it_makes_the_server_a_replica() {
    let read_only = "-READONLY You can't write against a read only replica.\r\n";
    for (last, reply, continues) in [
        ("SET b 1", "+OK\r\n", false),
        ("GET b", "$-1\r\n", true),
        ("PING", "+PONG\r\n", true),
    ] {
        let (mut rig, client) = rig_with(&[]);
        attach_replica(&mut rig, 7001);
        let history = stream_position(&rig).0;
        let requests = ["MULTI", "REPLICAOF 127.0.0.1 7000", last, "EXEC"];
        let whole = format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n{reply}");
        assert_eq!(rig.run(client, &requests), whole);
        assert_eq!(rig.run(client, &["SET c 1"]), read_only);
        // With a write that no primary has, it must not continue the history that it shares with others.
        let (_, asked) = greet(&mut rig);
        assert_eq!(asked.contains(&history), continues, "{last}: {asked}");
    }
}

#[test]
fn exec_is_refused_if_a_queued_command_would_show_stale_data() {
    let stale = "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.";
    let (mut rig, client) = rig_with(&[(b"replica-serve-stale-data", b"no")]);
    let messenger = rig.connect();
    let operator = rig.connect();
    rig.run(client, &["SET a 1", "MULTI", "TIME", "GET a"]);
    rig.run(messenger, &["MULTI", "PUBLISH a b"]);
    rig.run(operator, &["REPLICAOF 127.0.0.1 7000"]);
    let aborted = format!("-EXECABORT Transaction discarded because of: {stale}\r\n");
    assert_eq!(rig.run(client, &["EXEC"]), aborted);
    assert_eq!(rig.run(messenger, &["EXEC"]), "*1\r\n:0\r\n");
}

#[test]
fn the_commands_of_an_allow_stale_script_see_no_stale_data() {
    let (mut rig, client) = rig_with(&[(b"replica-serve-stale-data", b"no")]);
    rig.run(client, &["SET a 1", "REPLICAOF 127.0.0.1 7000"]);
    let flags = "#!lua flags=allow-stale,no-writes\n";
    let refused = "-ERR Can not execute the command on a stale replica script: ";
    for (call, wanted) in [
        ("redis.call('GET','a')", refused),
        (
            "redis.pcall('EXISTS','a').err",
            "$50\r\nERR Can not execute",
        ),
        ("#redis.call('TIME')", ":2\r\n"),
    ] {
        let reply = evaluate(&mut rig, client, &format!("{flags}return {call}"));
        assert!(reply.starts_with(wanted), "{call}: {reply}");
    }
}

#[test]
fn all_commands_of_a_script_see_the_same_time() {
    let (mut rig, client) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    rig.run(client, &["SET k v PX 50"]);
    let script = slow_script("return {redis.call('PTTL','k'), redis.call('EXISTS','k')}");
    assert_eq!(evaluate(&mut rig, client, &script), "*2\r\n:50\r\n:1\r\n");
    assert_eq!(rig.run(client, &["EXISTS k"]), ":0\r\n");
}

#[test]
fn a_script_can_wait_until_a_time() {
    let (mut rig, client) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    // The script waits for the next whole second. A quick run starts shortly before it.
    rig.millis += by_depth(950, 0);
    let script = "local function seconds() return tonumber(redis.call('TIME')[1]) end
        local last = seconds() + 1
        while seconds() < last do end
        return 1";
    assert_eq!(evaluate(&mut rig, client, script), ":1\r\n");
}

#[test]
fn a_message_of_a_script_reaches_replicas_only_if_its_changes_do() {
    let (mut rig, client) = rig_with(&[]);
    let replica = attach_replica(&mut rig, 7001);
    rig.received(replica);
    for (target, is_sent) in [
        ("NONE", false),
        ("AOF", false),
        ("REPLICA", true),
        ("ALL", true),
    ] {
        let script = format!("redis.set_repl(redis.REPL_{target}) redis.call('PUBLISH','c','m')");
        evaluate(&mut rig, client, &script);
        let seen = rig.received(replica);
        assert_eq!(seen.contains("PUBLISH"), is_sent, "{target}: {seen}");
    }
}
