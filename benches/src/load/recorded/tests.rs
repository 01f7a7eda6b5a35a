//! Tests of the steps that a recording becomes. `plugins/tests/record.rs` replays them on real servers.

use dovetail_testkit::Value;

use super::*;
use crate::load::test_server::TestServer;
use crate::load::texts;

/// Reads lines of the form `SECOND CLIENT COMMAND`.
fn recording(lines: &[&str]) -> Recording {
    let lines = lines.iter().map(|line| {
        let words = Vec::from_iter(line.split(' '));
        format!(
            "{}.000000 [0 {}] \"{}\"\n",
            words[0],
            words[1],
            words[2..].join("\" \"")
        )
    });
    reader::read(String::from_iter(lines).as_bytes()).unwrap()
}

/// The action, the number of awaited steps, and the commands of each step.
fn steps(lines: &[&str]) -> Vec<String> {
    let text = |step: &Step| {
        let commands = Value::decode_all(&step.bytes).unwrap();
        let commands = Vec::from_iter(commands.iter().map(|command| texts(command).join(" ")));
        format!("{:?} {}: {}", step.action, step.after, commands.join(", "))
    };
    recording(lines).steps.iter().map(text).collect()
}

#[test]
fn times_in_arguments_mean_what_they_meant() {
    for (recorded, replayed) in [
        ("EXPIREAT k 10 NX", "PEXPIRE k 3000 NX"),
        ("SET PXAT PXAT NX pxat 7010", "SET PXAT PXAT NX PX 10"),
        ("HSETEX k FIELDS 1 EXAT 10", "HSETEX k FIELDS 1 EXAT 10"),
        ("XADD s MINID ~ 1-0 * f *", "XADD s MINID ~ 1-0 7000-* f *"),
        ("XADD s 1-1 f *", "XADD s 1-1 f *"),
    ] {
        assert_eq!(
            steps(&[&format!("7 a {recorded}")]),
            [format!("Write 0: {replayed}")]
        );
    }
}

#[test]
fn only_conflicts_between_clients_wait() {
    let lines = [
        "1 a SET k 1",
        "1 b GET other",
        "1 b GET k",
        "1 a GET k",
        "1 a DEL k",
        "1 a FLUSHALL",
        "1 b PING",
    ];
    let awaited = Vec::from_iter(recording(&lines).steps.iter().map(|step| step.after));
    assert_eq!(awaited, [0, 0, 1, 0, 3, 5, 6]);
}

#[test]
fn unknown_script_becomes_a_transaction() {
    let known = format!("EVALSHA {} 0", sha1_smol::Sha1::from("text").digest());
    let call = format!("1 a {known}");
    let lines = [
        &call,
        "1 lua INCR n",
        "1 b SCRIPT LOAD text",
        &call,
        "1 lua GET n",
    ];
    let expected = [
        "Write 0: MULTI, INCR n, EXEC",
        "Read 1: SCRIPT LOAD text",
        &format!("Read 2: {known}"),
    ];
    assert_eq!(steps(&lines), expected);

    let nested = ["1 a MULTI", "1 a FCALL f 0", "1 lua INCR n", "1 a EXEC"];
    assert_eq!(steps(&nested), ["Write 0: MULTI, INCR n, EXEC"]);
}

#[test]
fn timeouts_and_ttls_end_at_their_recorded_places() {
    let lines = [
        "1 a BRPOP q 1",
        "1 b SET k 1 EX 2",
        "2 b SET k 1 NX EX 9",
        "4 b LPUSH q job",
    ];
    let expected = [
        "Block 0: PING, BRPOP q 0",
        "Write 0: SET k 1 EX 2",
        "Write 0: SET k 1 NX EX 9",
        "Unblock(1) 1: ",
        "Upkeep 3: PEXPIRE k 0 XX",
        "Write 4: LPUSH q job",
    ];
    assert_eq!(steps(&lines), expected);
}

#[test]
fn paced_plan_compresses_up_to_its_rate() {
    let recording = recording(&["0 a PING", "2 a PING", "4 a PING", "8 a PING"]);
    for (max_rate, requests, speed) in [(100.0, 4, 4.0), (1.0, 3, 2.0), (0.0, 2, 1.0)] {
        let plan = Plan::paced(&recording, Duration::from_secs(2), max_rate);
        assert_eq!((plan.requests, plan.speed), (requests, Some(speed)));
    }
}

#[test]
fn description_names_the_part_and_warns_if_it_is_not_typical() {
    let recording = recording(&["0 a DEL k", "2 a GET k", "4 a GET k", "8 a GET k"]);
    let [short, long] =
        [1, 3].map(|requests| recording.description(Plan::full_speed(&recording, requests)));

    assert!(short.starts_with("the first 2.00 of the 8.00 s"), "{short}");
    assert!(short.contains("100 % writes, against 25.0 %"), "{short}");
    assert!(!long.contains("not typical"), "{long}");
}

#[test]
fn file_with_a_start_mark_and_no_end_mark_is_called_truncated() {
    let lines = [
        r#"1 recorder ECHO {\"start\":{\"left_out\":0}}"#,
        "2 a GET k",
        r#"3 recorder ECHO {\"end\":{\"keys\":0,\"evicted\":0}}"#,
    ];
    for (part, is_truncated) in [(0..3, false), (0..2, true), (1..2, false)] {
        let recording = recording(&lines[part]);
        let text = recording.description(Plan::full_speed(&recording, 1));
        assert_eq!(text.contains(TRUNCATED), is_truncated, "{text}");
    }
}

const MONITOR: &str = r#"OK
7.000000 [0 127.0.0.1:1] "EXEC"
7.000010 [2 127.0.0.1:1] "SET" "a b" "] \"x"
7.000020 [0 [::1]:2] "hello" "3" "(redacted)" "(redacted)" "(redacted)"
7.000030 [5 [::1]:2] "select" "5"
7.000040 [5 [::1]:2] "EVAL" "redis.call('incr','n')" "0"
7.000050 [5 lua] "incr" "n"
7.000070 [2 127.0.0.1:3] "subscribe" "news"
7.000080 [2 127.0.0.1:1] "multi"
6.000000 [2 127.0.0.1:1] "JSON.GET" "d"
7.020010 [2 127.0.0.1:1] "exec"
7.020020 [2 127.0.0.1:1] "DEL" "a""#;

#[test]
fn each_client_sends_its_commands_in_order_on_its_own_connection() {
    let recording = Arc::new(reader::read(MONITOR.as_bytes()).unwrap());
    for (plan, least_millis) in [
        (Plan::open_loop(&recording, 2.0), 10),
        (Plan::full_speed(&recording, 99), 0),
    ] {
        let server = TestServer::start(3, |_| {});
        let replayed = Replay::prepare(&recording, server.addr, plan)
            .unwrap()
            .run()
            .unwrap();
        assert!(
            replayed.outcome.elapsed.as_millis() >= least_millis,
            "nothing is sent early"
        );
        assert_eq!((replayed.reads.count(), replayed.writes.count()), (3, 2));
        let expected = [
            vec![],
            vec!["SELECT 2", "SET a b ] \"x", "multi", "JSON.GET d", "exec"],
            vec!["hello 3", "select 5", "EVAL redis.call('incr','n') 0"],
        ];
        assert_eq!(server.commands(), expected);
    }
}

#[test]
fn skipped_commands_are_counted_by_name() {
    let skipped = reader::read(MONITOR.as_bytes()).unwrap().skipped;
    let names = ["EXEC without MULTI", "SUBSCRIBE", "an incomplete last line"];
    assert_eq!(skipped, names.map(|name| (name.to_owned(), 1)).into());
}

#[test]
fn file_that_is_no_recording_is_refused_with_its_line() {
    for (text, part) in [
        ("1.000000 [0 x:1] \"get\" \"a\"\nhello\n", "line 2: "),
        ("1.000000 [0 x:1] \"quit\"\n", "no command"),
    ] {
        let error = reader::read(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
    let error = Recording::shared("no/such/file").unwrap_err().to_string();
    assert!(error.contains("no/such/file"), "{error}");
}
