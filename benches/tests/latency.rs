//! The open loop, YCSB and recordings, against real servers.

use std::fs;
use std::process::Command;

use dovetail_testkit::Server;
use dovetail_testkit::process::{TempDir, free_port};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// Runs a benchmark in `folder`. Returns its record, without white space.
fn record(folder: &TempDir, line: &str) -> String {
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(line.split(' '))
        .args(["server=dovetail", "cores=free", "--json", "record.json"])
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    let text = fs::read_to_string(folder.path().join("record.json")).expect("a record");
    text.split_whitespace().collect()
}

#[test]
fn all_systems_and_rounds_get_one_ladder_of_rates() {
    let folder = TempDir::new().unwrap();
    let line = "latency keys=100 clients=2 seconds=0.02 poller=epoll,poll --rounds 2";
    let record = record(&folder, line);
    let rates = record.split("\"rate=").skip(1);
    let rates = Vec::from_iter(rates.filter_map(|rest| rest.split('"').next()));
    let mut distinct = rates.clone();
    distinct.sort_unstable();
    distinct.dedup();
    // A second ladder would add rates. On a busy machine, a measurement may fail and leave its row out.
    assert!((1..=12).contains(&distinct.len()), "{rates:?}");
    assert!(rates.len() > distinct.len(), "{rates:?}");
}

#[test]
fn ycsb_workloads_get_no_error_replies() {
    let folder = TempDir::new().unwrap();
    let workloads = "workload=ycsb-a,ycsb-b,ycsb-c,ycsb-d,ycsb-e,ycsb-f";
    let line = format!("requests {workloads} keys=50 clients=2 requests=50 --rounds 1");
    let record = record(&folder, &line);
    assert_eq!(record.matches("\"bytes=100\"").count(), 6, "{record}");
    assert!(!record.contains("\"invalid\""), "{record}");
}

#[test]
fn each_replay_starts_from_the_rdb_file() {
    let port = free_port().unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "--port", &port.to_string(), "--save", ""]);
    let mut server = Server::spawn(command, TempDir::new().unwrap(), port).unwrap();
    server.wait_ready().unwrap();
    let mut client = server.client().unwrap();
    for command in ["SELECT 3", "SET old 1", "SAVE"] {
        client.expect(command, "+OK\r\n").unwrap();
    }
    let folder = server.into_dir();
    // RENAME fails unless the key is in the selected database, and no earlier replay has renamed it.
    let recording = r#"OK
1.000000 [3 127.0.0.1:1] "MULTI"
1.000100 [0 127.0.0.1:2] "EVAL" "return redis.call('incr','n')" "0"
1.000200 [0 lua] "incr" "n"
1.000300 [3 127.0.0.1:1] "RENAME" "old" "new"
1.000400 [3 127.0.0.1:1] "EXEC"
1.000500 [0 127.0.0.1:2] "BLPOP" "queue" "0"
1.000600 [3 127.0.0.1:1] "WAIT" "1" "0"
"#;
    fs::write(folder.path().join("m.txt"), recording).unwrap();
    for benchmark in ["latency speed=1,2", "requests pipeline=1,2"] {
        let line = format!("{benchmark} workload=m.txt rdb=dump.rdb --rounds 1");
        let record = record(&folder, &line);
        let replayed = r#""label":"replayed","kind":"median","unit":"number","values":[3.0]"#;
        assert_eq!(record.matches(replayed).count(), 2, "{record}");
        assert!(record.contains("notreplayed:WAIT(1)"), "{record}");
        assert!(!record.contains("\"errors\""), "{record}");
    }
}
