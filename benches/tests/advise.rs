//! `advise` watches a running server, or reads a recording, and its advice adds hits.

use std::fs;
use std::process::{Command, Output, Stdio};

use dovetail_testkit::process::{TempDir, free_port};
use dovetail_testkit::{Client, Server, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
/// These keys take about 5 MB, so they do not quite fit into the cache.
const LOOP_KEYS: usize = 500;
const VALUE_BYTES: usize = 10_000;

fn start(options: &str) -> (Server, Client) {
    let port = free_port().expect("a port is free");
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "--port", &port.to_string(), "--save", ""]);
    command.args(options.split(' '));
    let folder = TempDir::new().expect("a folder can be created");
    let server = Server::spawn(command, folder, port).expect("the server starts");
    let client = until("the server listens", || Ok(server.client().ok()));
    (server, client.expect("it listens"))
}

/// Reads all keys of the loop `passes` times, and stores those that are missing. Returns the hits of the last pass.
fn run_loop(client: &mut Client, passes: usize) -> usize {
    let value = "v".repeat(VALUE_BYTES);
    let mut hits = 0;
    for _ in 0..passes {
        hits = 0;
        for key in (0..LOOP_KEYS).map(|number| format!("secret-name:{number}")) {
            if client.call(&["GET", &key]).expect("a reply").is_null() {
                client.call(&["SET", &key, &value]).expect("a reply");
            } else {
                hits += 1;
            }
        }
    }
    hits
}

fn advise(folder: &TempDir, args: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.current_dir(folder.path()).arg("advise");
    command.args(args.split(' '));
    command
}

fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
fn advice_for_a_running_server_adds_hits() {
    let (server, mut client) = start("--maxmemory 4mb --maxmemory-policy allkeys-exact-lru");
    assert!(run_loop(&mut client, 2) < LOOP_KEYS / 10);

    let folder = TempDir::new().unwrap();
    let args = format!("redis://127.0.0.1:{} --minutes 60", server.port());
    let mut command = advise(&folder, &args);
    let watcher = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    until("the trace has begun", || {
        let calls = client.say("INFO commandstats")?.text();
        Ok(calls.contains("memory|trace").then_some(()))
    })
    .unwrap();
    run_loop(&mut client, 12);
    let interrupt = format!("kill -INT {}", watcher.id());
    assert!(
        Command::new("sh")
            .args(["-c", &interrupt])
            .status()
            .unwrap()
            .success()
    );

    let text = text_of(&watcher.wait_with_output().unwrap());
    let chart = fs::read_to_string(folder.path().join("advice.svg")).expect(&text);
    assert!(!text.contains("secret-name") && !chart.contains("secret-name"));
    assert!(text.contains("allkeys-exact-lru (now)"), "{text}");

    let line = text.lines().last().unwrap().trim();
    assert!(line.starts_with("CONFIG SET maxmemory-policy "), "{text}");
    client.expect(line, "+OK\r\n").unwrap();
    assert!(run_loop(&mut client, 10) > LOOP_KEYS / 3, "{text}");
}

#[test]
fn recording_gets_advice_and_a_miss_ratio() {
    let mut recording = "OK\n".to_owned();
    let value = "v".repeat(VALUE_BYTES);
    for (number, key) in (0..3000).zip((0..200).cycle()) {
        let origin = format!("{}.000000 [0 127.0.0.1:5000]", 1_700_000_000 + number);
        recording += &format!("{origin} \"GET\" \"page:{key}\"\n");
        if number < 200 {
            recording += &format!("{origin} \"SET\" \"page:{key}\" \"{value}\"\n");
        }
    }
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("traffic.txt"), recording).unwrap();

    let text = text_of(
        &advise(&folder, "traffic.txt --maxmemory 8mb")
            .output()
            .unwrap(),
    );
    let row = text
        .lines()
        .rfind(|line| line.starts_with("allkeys-lru (now)"));
    assert!(row.expect(&text).ends_with("100.0"), "{text}");

    let mut replay = Command::new(PROGRAM);
    let args =
        "miss-ratio policy=exact-lru baselines=none cache=100% trace=./traffic.txt --rounds 1";
    let text = text_of(
        &replay
            .current_dir(folder.path())
            .args(args.split(' '))
            .output()
            .unwrap(),
    );
    assert!(text.contains("6.67"), "{text}");
}

#[test]
fn options_that_would_have_no_effect_and_servers_that_cannot_be_simulated_are_refused() {
    let (server, mut client) =
        start("--maxmemory-policy allkeys-lfu --maxmemory-policy-db 1 allkeys-lru");
    for line in ["SET key value", "SELECT 1", "SET key value"] {
        client.expect(line, "+OK\r\n").unwrap();
    }
    let url = format!("redis://127.0.0.1:{}", server.port());
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("m.txt"), "OK\n").unwrap();
    for (args, part) in [
        (url.clone(), "maxmemory-policy-db"),
        (format!("{url}/3"), "leave the number out"),
        (format!("{url} --maxmemory 1gb"), "are for recordings"),
        (format!("{url} --minutes 0"), "positive number"),
        (format!("{url} --chart no/a.svg"), "no folder"),
        ("m.txt".to_owned(), "--maxmemory 4gb"),
        (
            "m.txt --maxmemory 1gb --minutes 1".to_owned(),
            "for servers",
        ),
        (
            "m.txt --maxmemory 1gb --policy lru".to_owned(),
            "must be one of",
        ),
        ("m.txt --maxmemory 1gb".to_owned(), "has no writes"),
        ("localhost:6379".to_owned(), "write redis://"),
    ] {
        let output = advise(&folder, &args).output().unwrap();
        let text = text_of(&output);
        assert!(
            !output.status.success() && text.contains(part),
            "{args}: {text}"
        );
    }
}
