//! Which command the statistics charge with a piece of work, and what CONFIG RESETSTAT resets.
//!
//! The clock of these tests advances by a millisecond whenever it is read, so times count its reads.

use super::expiry::ticking;
use super::*;

/// Lua code that takes 500 ms.
const SLOW_LUA: &str = "for n = 1, 500 do os.clock() end";

fn rig_with(pairs: &[(&[u8], &[u8])]) -> (Rig, usize) {
    let mut parts = parts_with(pairs);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    (rig, client)
}

/// The value of a field of INFO.
fn field(rig: &mut Rig, client: usize, name: &str) -> String {
    let info = rig.run(client, &["INFO everything"]);
    let prefix = format!("{name}:");
    let value = info.lines().find_map(|line| line.strip_prefix(&prefix));
    value.unwrap().to_owned()
}

/// The time of all calls of a command, in milliseconds.
fn millis_of(rig: &mut Rig, client: usize, command: &str) -> u64 {
    let line = field(rig, client, &format!("cmdstat_{command}"));
    let micros = line.split(',').find_map(|pair| pair.strip_prefix("usec="));
    micros.unwrap().parse::<u64>().unwrap() / 1000
}

#[test]
fn the_lua_code_of_a_script_is_not_charged_to_its_commands() {
    let body = format!("{SLOW_LUA} return redis.call('GET', 'k')");
    let library = format!("#!lua name=l\\nredis.register_function('f', function() {body} end)");
    let eval = format!("EVAL \"{body}\" 0");

    for (name, request) in [("eval", eval.as_str()), ("fcall", "FCALL f 0")] {
        let (mut rig, client) = rig_with(&[(b"slowlog-log-slower-than", b"100000")]);
        rig.run(client, &[&format!("FUNCTION LOAD \"{library}\"")]);
        assert_eq!(rig.run(client, &[request]), "$-1\r\n");

        assert_eq!(millis_of(&mut rig, client, "get"), 1);
        assert!(millis_of(&mut rig, client, name) > 500);
        assert_eq!(rig.run(client, &["SLOWLOG LEN"]), ":1\r\n");
    }
}

#[test]
fn the_commands_of_scripts_and_transactions_count_once_in_the_total() {
    let (mut rig, client) = rig_with(&[]);
    let script = "EVAL \"for n = 1, 500 do redis.call('PING') end\" 0";
    rig.run(client, &["MULTI", script, "EXEC"]);

    let total = field(&mut rig, client, "eventloop_duration_cmd_sum");
    let beside_script = total.parse::<u64>().unwrap() / 1000 - millis_of(&mut rig, client, "eval");
    assert!(beside_script < 10, "{beside_script} ms");
}

#[test]
fn exec_has_the_time_of_its_commands_and_reports_it_as_latency() {
    let (mut rig, client) = rig_with(&[(b"latency-monitor-threshold", b"100")]);
    rig.run(client, &["MULTI"]);
    rig.run(client, &["PING"; 200]);
    rig.run(client, &["EXEC"]);

    assert_eq!(millis_of(&mut rig, client, "ping"), 200);
    assert!(millis_of(&mut rig, client, "exec") >= 200);
    let latest = rig.run(client, &["LATENCY LATEST"]);
    assert!(latest.contains("\r\ncommand\r\n"), "{latest}");
}

#[test]
fn exec_is_in_the_slow_log_if_no_entry_of_its_commands_explains_its_time() {
    let script = format!("EVAL \"{SLOW_LUA}\" 0");
    let many = ["PING"; 200];
    for (threshold, queue, has_exec) in [
        ("100000", many.to_vec(), true),
        ("100000", vec!["PING"], false),
        ("100000", vec![&script], false),
        ("100000", [&many[..], &[&script]].concat(), true),
        ("0", many.to_vec(), false),
        ("-1", many.to_vec(), false),
    ] {
        let (mut rig, client) = rig_with(&[(b"slowlog-log-slower-than", threshold.as_bytes())]);
        rig.run(client, &["MULTI"]);
        rig.run(client, &queue);
        rig.run(client, &["EXEC"]);

        let newest = rig.run(client, &["SLOWLOG GET 1"]);
        assert_eq!(newest.contains("EXEC"), has_exec, "{threshold}: {newest}");
    }
}

#[test]
fn client_list_shows_the_last_request() {
    let (mut rig, client) = rig_with(&[]);
    let operator = rig.connect();
    for (requests, shown) in [
        (&["MULTI", "GET k", "EXEC"][..], "exec"),
        (&["SET k"], "set"),
        (&["NOSUCH"], "NULL"),
    ] {
        rig.run(client, requests);
        let list = rig.run(operator, &["CLIENT LIST"]);
        assert!(list.contains(&format!(" cmd={shown} ")), "{list}");
    }

    let inside = rig.run(client, &["MULTI", "CLIENT INFO", "EXEC"]);
    assert!(inside.contains(" cmd=exec "), "{inside}");
}

#[test]
fn commandstats_has_the_totals_of_slow_calls() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["GET k"]);
    assert!(field(&mut rig, client, "cmdstat_get").ends_with(",failed_calls=0"));

    rig.run(client, &["CONFIG SET slowlog-log-slower-than 0"]);
    rig.run(client, &["GET k", "GET k"]);
    assert_eq!(
        field(&mut rig, client, "cmdstat_get"),
        "calls=3,usec=3000,usec_per_call=1000.00,rejected_calls=0,failed_calls=0,\
         slowlog_count=2,slowlog_time_ms_sum=2.00,slowlog_time_ms_max=1.00"
    );
}

#[test]
fn scripts_that_a_cluster_would_refuse_are_counted_once() {
    let (mut rig, client) = rig_with(&[(b"cluster-compatibility-sample-ratio", b"100")]);
    let three_slots = "redis.call('GET','a') redis.call('GET','b') redis.call('GET','c')";

    for (head, body, keys, count) in [
        ("", three_slots, "0", "0"),
        ("#!lua\\n", three_slots, "0", "1"),
        (
            "#!lua flags=allow-cross-slot-keys\\n",
            three_slots,
            "0",
            "0",
        ),
        ("#!lua\\n", "redis.call('GET','b')", "1 a", "1"),
        ("#!lua\\n", "redis.call('GET','{a}b')", "1 a", "0"),
        ("", "redis.call('MGET','a','b')", "0", "1"),
        ("#!lua flags=no-cluster\\n", "return 1", "0", "1"),
    ] {
        let request = format!("EVAL \"{head}{body}\" {keys}");
        rig.run(client, &["CONFIG RESETSTAT", &request]);
        let counted = field(&mut rig, client, "cluster_incompatible_ops");
        assert_eq!(counted, count, "{request}");
    }
}

#[test]
fn resetstat_resets_the_counters_of_scripts_forks_and_iterations() {
    let (mut rig, client) = rig_with(&[]);
    for number in 0..510 {
        rig.run(client, &[&format!("EVAL \"return {number}\" 0")]);
    }
    rig.engine.server.persistence.note_fork(7);
    assert_eq!(field(&mut rig, client, "evicted_scripts"), "10");

    rig.run(client, &["CONFIG RESETSTAT"]);
    let iterations = field(&mut rig, client, "eventloop_cycles");
    assert!(iterations.parse::<u64>().unwrap() <= 1, "{iterations}");
    for name in ["evicted_scripts", "total_forks", "latest_fork_usec"] {
        assert_eq!(field(&mut rig, client, name), "0", "{name}");
    }
}
