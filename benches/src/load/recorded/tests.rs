//! Tests of the steps that a recording becomes. `benches/tests/record.rs` replays them on real servers.

use std::fs;

use dovetail_testkit::Value;

use super::*;
use crate::load::test_server::TestServer;
use crate::load::{Client, texts};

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
        "Write 4: PEXPIRE k 0 XX, LPUSH q job",
    ];
    assert_eq!(steps(&lines), expected);
}

#[test]
fn expired_keys_cost_no_request_and_are_gone_before_their_next_use() {
    let lines = [
        "1 a SET k 1 EX 1",
        "1 a SET last 1 EX 5",
        "4 a GET other",
        "4 a GET k",
        "9 a PING",
    ];
    let expected = [
        "Read 0: GET other",
        "Read 0: PEXPIRE k 0 XX, GET k",
        "Read 0: PING",
        "Upkeep 2: PEXPIRE last 0 XX",
    ];
    assert_eq!(steps(&lines)[2..], expected);
}

#[test]
fn requests_for_what_the_file_lacks_get_no_verdict() {
    let large = r#"1,\"large_keys\":[{\"db\":0,\"name\":[98],\"bytes\":9,\"ttl_ms\":0}],\"ordinary_bytes\":0,\"large_bytes\":9"#;
    for (left_out, commands, part) in [
        (large, "ZINCRBY b 1 ann", Some("too large to copy")),
        (large, "ZINCRBY c 1 ann", None),
        (large, "DEL b;ZINCRBY b 1 ann", None),
        ("1", "ZINCRBY b 1 ann", Some("does not say how large")),
        ("0", "ZINCRBY b 1 ann", None),
        ("0", "FT.SEARCH i word", Some("search index")),
        ("0", "FT.CREATE i SCHEMA t TEXT;FT.SEARCH i word", None),
    ] {
        let mut lines = vec![format!(
            r#"1 recorder ECHO {{\"start\":{{\"left_out\":{left_out}}}}}"#
        )];
        lines.extend(commands.split(';').map(|command| format!("2 a {command}")));
        let recording = recording(&lines.iter().map(String::as_str).collect::<Vec<_>>());
        match (recording.flaw(Plan::full_speed(&recording, 1)), part) {
            (Some(flaw), Some(part)) => assert!(flaw.contains(part), "{flaw}"),
            (flaw, part) => assert_eq!(flaw, part, "{commands}"),
        }
    }
}

#[test]
fn stored_recordings_replay_to_the_keys_that_their_server_had() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/stored")).unwrap();
    let releases: Vec<_> = releases
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .collect();
    assert!(releases.len() >= 2);

    for release in releases {
        let file = File::open(release.join("whole.txt")).unwrap();
        let recording = Arc::new(reader::read(file).unwrap());
        let server = dovetail_server::TestServer::start().unwrap();
        let plan = Plan::full_speed(&recording, 1);
        let mut replay = Replay::connect(&recording, server.address(), plan, Initial::All).unwrap();
        let replayed = replay.run_turn(1).unwrap();
        assert_eq!(replay.flaw(&replayed).unwrap(), None);

        let mut client = Client::connect(server.address()).unwrap();
        let replies = fs::read_to_string(release.join("whole.json")).unwrap();
        let replies: Vec<(String, String)> = serde_json::from_str(&replies).unwrap();
        for (command, expected) in replies {
            let args: Vec<_> = command.split(' ').collect();
            let reply = client.call(&args).unwrap().encode();
            assert_eq!(reply, expected.as_bytes(), "{release:?}: {command}");
        }
    }
}

#[test]
fn sample_is_the_first_part_that_is_typical() {
    let mut lines = vec!["0 a GET k"];
    lines.extend(["3 a DEL k"; 40]);
    lines.extend(["5 a DEL k"; 20]);
    lines.extend(["7 a DEL k"; 20]);
    lines.push("8 a GET k");
    let plan = Plan::sample(&recording(&lines), Duration::from_secs(2));
    assert_eq!((plan.first, plan.end, plan.is_typical), (41, 61, true));

    lines.drain(41..81);
    let recording = recording(&lines);
    let plan = Plan::sample(&recording, Duration::from_secs(2));
    let text = recording.description(plan);
    assert!(
        text.starts_with("2 s of the 8 s recording (15 reads per minute"),
        "{text}"
    );
    assert!(recording.flaw(plan).unwrap().contains("no part is typical"));
}

#[test]
fn only_a_recorded_pipeline_has_several_requests_in_flight() {
    let text = r#"1.000000 [0 a] "SET" "k" "1"
1.000002 [0 a] "SET" "k" "2"
1.000200 [0 a] "GET" "k"
"#;
    let recording = Arc::new(reader::read(text.as_bytes()).unwrap());
    let pipelined = recording.steps.iter().map(|step| step.is_pipelined);
    assert_eq!(Vec::from_iter(pipelined), [false, true, false]);

    const STALL: Duration = Duration::from_millis(200);
    let server = TestServer::start(2, |earlier| {
        if earlier == 0 {
            std::thread::sleep(STALL);
        }
    });
    let plan = Plan::sample(&recording, Duration::from_secs(1));
    let mut replay = Replay::connect(&recording, server.addr, plan, Initial::All).unwrap();
    let replayed = replay.run_turn(1).unwrap();

    // A read that was sent behind the writes would have waited for all of the run but 200 us.
    let read = Duration::from_secs_f64(
        replayed
            .latencies_of(|name| name != WRITES)
            .percentiles()
            .max
            / 1e6,
    );
    assert!(read + STALL / 2 < replayed.elapsed, "{replayed:?}");
}

#[test]
fn messages_need_their_subscribers() {
    let is_missing = |hidden: u32, others: usize| {
        let end = format!(
            r#"9 recorder ECHO {{\"end\":{{\"keys\":0,\"evicted\":0,\"hidden_deliveries\":{hidden}}}}}"#
        );
        let mut lines = vec!["1 a PUBLISH room hello"];
        lines.extend(vec!["2 a GET k"; others]);
        lines.push(&end);
        recording(&lines).missing_traffic().is_some()
    };
    assert_eq!(
        [(0, 0), (1, 0), (1, 9), (20, 9)].map(|(hidden, others)| is_missing(hidden, others)),
        [false, true, false, true]
    );

    let subscribed = recording(&["1 a PSUBSCRIBE room*", "2 a PING"]);
    let steps = subscribed.steps.iter();
    let steps = Vec::from_iter(steps.map(|step| (step.action, step.connection)));
    assert_eq!(steps, [(Action::Subscribe, 1), (Action::Read, 2)]);
}

#[test]
fn idle_clients_get_connections_too() {
    let start = r#"1 recorder ECHO {\"start\":{\"left_out\":0,\"connections\":40}}"#;
    assert_eq!(recording(&[start, "2 a GET k"]).connections, 40);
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
7.000070 [2 127.0.0.1:3] "wait" "1" "0"
7.000080 [2 127.0.0.1:1] "multi"
6.000000 [2 127.0.0.1:1] "JSON.GET" "d"
7.020010 [2 127.0.0.1:1] "exec"
7.020020 [2 127.0.0.1:1] "DEL" "a" "b"#;

#[test]
fn each_client_sends_its_commands_in_order_on_its_own_connection() {
    let recording = Arc::new(reader::read(MONITOR.as_bytes()).unwrap());
    for (plan, least_millis) in [
        (Plan::full_speed(&recording, 1).in_open_loop(2.0), 10),
        (Plan::full_speed(&recording, 1), 0),
    ] {
        let server = TestServer::start(3, |_| {});
        let replayed = Replay::connect(&recording, server.addr, plan, Initial::All)
            .unwrap()
            .run_turn(1)
            .unwrap();
        assert!(
            replayed.elapsed.as_millis() >= least_millis,
            "nothing is sent early"
        );
        assert_eq!(
            (
                replayed.latencies_of(|name| name != WRITES).count(),
                replayed.latencies_of(|name| name == WRITES).count()
            ),
            (3, 2)
        );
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
    let names = ["EXEC without MULTI", "WAIT", "lines without a request"];
    assert_eq!(skipped, names.map(|name| (name.to_owned(), 1)).into());
}

#[test]
fn compressed_file_from_powershell_has_the_same_steps() {
    let text = format!("\u{feff}Warning: Using a password\n{MONITOR}").replace('\n', "\r\n");
    let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let packed = flate2::read::GzEncoder::new(&bytes[..], flate2::Compression::fast());
    let [saved, clean] =
        [reader::read(packed), reader::read(MONITOR.as_bytes())].map(Result::unwrap);
    assert_eq!(format!("{:?}", saved.steps), format!("{:?}", clean.steps));
    assert_eq!(saved.skipped["lines without a request"], 2);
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
