//! The benchmarks measure any server: over TLS, as a cluster, as a peer with directives, and one that runs elsewhere.

use std::fs;
use std::process::Command;

use dovetail_testkit::certificates::Certificates;
use dovetail_testkit::process::{TempDir, free_port};
use dovetail_testkit::{Client, Server, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
const PASSWORD: &str = "sesame";

/// Runs one short round of `requests`. Returns all that it has printed and written.
fn requests(params: &str, more: &[&str]) -> String {
    let folder = TempDir::new().expect("a folder can be created");
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args("requests keys=100 clients=2 requests=200 --rounds 1 --json record.json".split(' '))
        .args(params.split(' '))
        .args(more)
        .output()
        .expect("the program runs");
    let file = |name| fs::read(folder.path().join(name)).unwrap_or_default();
    let all = [
        output.stdout,
        output.stderr,
        file("record.json"),
        file("compare.html"),
    ];
    String::from_utf8_lossy(&all.concat()).into_owned()
}

/// Checks that each system has a valid row, and that every GET has found its key.
fn assert_measured(output: &str, systems: &[&str]) {
    for system in systems {
        assert!(
            output.contains(&format!("\"system\":\"{system}\"")),
            "{output}"
        );
    }
    assert!(
        !output.contains("\"invalid\"") && !output.contains("nil replies"),
        "{output}"
    );
}

/// Starts a server that asks for a password, and logs in.
fn start(options: &[&str]) -> (Server, Client) {
    let port = free_port().expect("a port is free");
    let mut command = Command::new(PROGRAM);
    command.args([
        "serve",
        "--port",
        &port.to_string(),
        "--requirepass",
        PASSWORD,
    ]);
    command.args(["--save", ""]).args(options);
    let folder = TempDir::new().expect("a folder can be created");
    let server = Server::spawn(command, folder, port).expect("the server starts");
    let connect = || Ok(server.client().ok());
    let mut client = until("the server listens", connect).expect("it listens");
    client
        .expect(&format!("AUTH {PASSWORD}"), "+OK\r\n")
        .expect("the password is right");
    (server, client)
}

#[test]
fn local_cluster_gets_each_request_at_its_node_over_tls() {
    let output = requests("server=dovetail tls=yes shards=2 pipeline=4 bytes=20k", &[]);
    assert_measured(&output, &["dovetail-tls-cluster2"]);
}

#[test]
fn deployment_without_a_meaning_is_refused_with_the_reason() {
    for (params, reason) in [
        ("ack=wait replicas=0", "WAIT needs a replica"),
        ("ack=wait shards=2", "would not reach the shard"),
        ("ack=log shards=2", "neither quorum-members nor links"),
        ("delay=1 shards=2", "would bypass the proxies"),
        ("ack=durable persistence=rdb", "needs an AOF"),
    ] {
        let output = requests(&format!("server=dovetail {params}"), &[]);
        assert!(output.contains(reason), "{params}: {output}");
    }
}

#[test]
fn keys_of_different_slots_make_the_row_invalid() {
    let output = requests("server=dovetail shards=1 workload=mget10", &[]);
    assert!(
        output.contains("\"invalid\":\"the server replied CROSSSLOT"),
        "{output}"
    );
}

#[test]
fn gets_that_all_miss_get_a_warning_in_the_terminal_and_on_the_page() {
    let warnings = |more: &[&str]| {
        let output = requests("server=dovetail", more);
        assert!(output.contains("\"rows\""), "{output}");
        output.matches("Warning: every GET missed").count()
    };
    let gets = "workload=GET other:__key__";
    assert_eq!(warnings(&[gets]), 2);
    assert_eq!(warnings(&[gets, "preload=SET other:__key__ 1"]), 0);
    assert_eq!(warnings(&["workload=SET other:__key__ 1 XX"]), 0);
}

#[test]
fn peer_gets_the_directives_that_it_has() {
    let peer = format!("other={PROGRAM} serve");
    let output = requests("server=other hz=20,30", &["--peer", &peer]);
    assert_measured(&output, &["other-20", "other-30"]);
}

#[test]
fn remote_server_is_left_as_it_was_and_its_password_is_not_shown() {
    let certificates = Certificates::new().unwrap();
    let [ca, cert, key] =
        ["ca.crt", "server.crt", "server.key"].map(|name| certificates.text(name));
    let port = free_port().unwrap().to_string();
    let files = [
        "--tls-ca-cert-file",
        &ca,
        "--tls-cert-file",
        &cert,
        "--tls-key-file",
        &key,
    ];
    let (_server, mut client) = start(&[&files[..], &["--tls-port", &port, "--hz", "11"]].concat());
    let url = format!("far=rediss://default:{PASSWORD}@localhost:{port}/2");
    let [cert, key] = ["client.crt", "client.key"].map(|name| certificates.text(name));
    let options = [
        "--remote",
        &url,
        "--cacert",
        &ca,
        "--cert",
        &cert,
        "--key",
        &key,
        "--flushall",
    ];
    let output = requests("hz=20,30", &options);
    assert_measured(&output, &["far-20", "far-30"]);
    assert!(
        !output.contains(PASSWORD) && !output.contains("ops/wakeup"),
        "{output}"
    );
    client
        .expect("CONFIG GET hz", "*2\r\n$2\r\nhz\r\n$2\r\n11\r\n")
        .unwrap();
    client.expect("SELECT 2", "+OK\r\n").unwrap();
    client.expect("DBSIZE", ":0\r\n").unwrap();
}
