//! The directives that the comparison `eviction` advises evict only the keys that the user has named.

#[path = "common/eviction.rs"]
mod common;

use std::fs;
use std::process::Command;

use dovetail_testkit::process::{TempDir, free_port};
use dovetail_testkit::{Client, Server};
use serde_json::{Value, json};

use common::{harm, run, run_in};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");
const TOKENS: usize = 100;
/// The pages take twice the `maxmemory` of the recorded server.
const PAGES: usize = 200;
const PAGE_BYTES: usize = 40_000;
const MAXMEMORY: usize = 4_000_000;

fn on_one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// The commands of an API that stores tokens with this `option`, and then caches pages. Both look like refills.
fn api(option: &str, page: &str) -> [Vec<String>; 2] {
    let log_out = |token| {
        [
            format!("GET revoked:{token}"),
            format!("SET revoked:{token} yes{option}"),
        ]
    };
    let show = |number| {
        let key = format!("page:{number}");
        [
            format!("GET {key}"),
            format!("SET {key} {page} EX 3600"),
            format!("MGET {key} {key} {key}"),
        ]
    };
    [
        (0..TOKENS).flat_map(log_out).collect(),
        (0..PAGES).flat_map(show).collect(),
    ]
}

/// A file as `record` writes it, for a server that began empty and has this value of a directive.
fn recording_of(commands: &[Vec<String>], name: &str, value: &str) -> String {
    let directives = format!(r#"{{"maxmemory":"{MAXMEMORY}","{name}":"{value}"}}"#);
    let start = format!(r#"{{"start":{{"left_out":0,"directives":{directives}}}}}"#);
    let line = |command: &String| format!("1.000000 [0 a] \"{}\"\n", command.replace(' ', "\" \""));
    format!("1.000000 [0 recorder] \"ECHO\" {start:?}\n")
        + &String::from_iter(commands.iter().flatten().map(line))
}

/// The screen of the run in `out.json` as if nothing had disturbed it, which other tests do. It also replaces the page.
fn undisturbed(folder: &TempDir) -> String {
    let path = folder.path().join("out.json");
    let text = fs::read_to_string(&path).expect("the run has written it");
    let mut record: Value = serde_json::from_str(&text).expect("it is JSON");
    record["sections"][0]["other_load"] = json!([]);
    fs::write(path, record.to_string()).expect("the folder can be written");

    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(["compare", "out.json", "--html", "eviction.html"])
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Starts a server whose configuration file has the lines `before`, and then the block of directives on the `screen`.
fn paste(before: &str, screen: &str) -> (Server, Client) {
    let block = screen
        .split("\n\n")
        .nth(1)
        .expect("it follows the conclusion");
    let folder = TempDir::new().expect("a folder can be made");
    fs::write(folder.path().join("conf"), format!("{before}\n{block}\n"))
        .expect("the folder can be written");
    let port = free_port().expect("a port is free");
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "conf", "--port", &port.to_string()]);
    let mut server = Server::spawn(command, folder, port).expect("the server starts");
    server.wait_ready().expect("it accepts the directives");
    let client = server.client().expect("it listens");
    (server, client)
}

#[test]
fn recorded_queue_must_not_be_evicted() {
    let jobs = (0..1000)
        .map(|job| format!("{job}.000000 [0 lua] \"HSET\" \"job:{job}\" \"data\" \"x\"\n"));
    let folder = TempDir::new().unwrap();
    let params = "workload=app.txt policy=noeviction,lru --json out.json";
    let measured = run_in(&folder, params, &String::from_iter(jobs));
    let text = undisturbed(&folder);

    assert!(text.contains("as in a job queue, use noeviction"), "{text}");
    assert!(
        text.contains("\n    maxmemory auto\n    maxmemory-policy noeviction\n"),
        "{text}"
    );
    let (_server, mut client) = paste("maxmemory-policy allkeys-lru", &text);
    client.expect("SET job 1 EX 3600", "+OK\r\n").unwrap();
    client.expect("CONFIG SET maxmemory 1", "+OK\r\n").unwrap();
    assert!(client.say("SET one more").unwrap().is_error());
    client.expect("EXISTS job", ":1\r\n").unwrap();
    assert!(!text.contains("permanent"), "{text}");
    assert!(measured.contains("written: eviction.html"), "{measured}");
    assert_eq!(harm(&text, "noeviction"), [true, false], "{text}");
    assert_eq!(harm(&text, "allkeys-lru"), [false, true], "{text}");
}

#[test]
fn recording_gets_no_directives_until_the_user_names_the_evictable_keys() {
    let recording = recording_of(&api(" EX 3600", "html"), "maxmemory-policy", "volatile-lru");
    let text = run("workload=app.txt policy=volatile-lru gets=2k", &recording);

    assert!(
        !text.contains("maxmemory-policy") && !text.contains("keys lost"),
        "{text}"
    );
    for part in [
        "too short to rank",
        "volatile-lru (present)",
        "revoked:* 100 7.49 KB 100 % no",
        "dovetail-bench eviction workload=app.txt evictable='PATTERN'",
    ] {
        assert!(on_one_line(&text).contains(part), "{text}");
    }
}

#[test]
fn pasted_directives_evict_the_named_keys_and_keep_the_revoked_tokens() {
    for (option, advised, database) in [
        (" EX 3600", "allkeys-lru in database 1", 1),
        ("", "volatile-lru", 0),
    ] {
        let folder = TempDir::new().unwrap();
        let params = "workload=app.txt evictable=page:* policy=volatile-lru,lru --json out.json";
        let text = run_in(
            &folder,
            params,
            &recording_of(
                &api(option, &"p".repeat(8000)),
                "maxmemory-policy-db",
                "0 allkeys-lru",
            ),
        );
        assert_eq!(harm(&text, advised), [false, false], "{text}");
        assert!(text.contains("%              yes\nrevoked:*"), "{text}");

        let [page, json] = ["eviction.html", "out.json"]
            .map(|name| fs::read_to_string(folder.path().join(name)).unwrap());
        for private in ["page:*", "revoked:", "app.txt"] {
            assert!(
                !page.contains(private) && !json.contains(private),
                "{private}"
            );
        }

        let text = undisturbed(&folder);
        assert!(text.contains("directives are for Dovetail"), "{text}");
        let page = fs::read_to_string(folder.path().join("eviction.html")).unwrap();
        let (_, chosen) = page.split_once("class=\"chosen\">").unwrap();
        assert!(chosen.split("</td>").next().unwrap().contains(advised));

        let (_server, mut client) = paste("maxmemory-policy-db 0 allkeys-lru", &text);
        let [logouts, pages] = api(option, &"p".repeat(PAGE_BYTES));
        let select = [format!("SELECT {database}")];
        for line in logouts.iter().chain(&select).chain(&pages) {
            assert!(!client.say(line).unwrap().is_error(), "{text}");
        }
        assert!(
            !client
                .say("INFO stats")
                .unwrap()
                .text()
                .contains("evicted_keys:0")
        );
        client.expect("SELECT 0", "+OK\r\n").unwrap();
        let revoked = client.say("KEYS revoked:*").unwrap();
        assert_eq!(revoked.elements().len(), TOKENS, "{text}");
    }
}

#[test]
fn screen_of_a_trace_file_comes_first_and_says_how_it_was_read() {
    let text = run(
        "trace=app.txt policy=lru share=10000",
        &"1\n2\n3\n".repeat(9),
    );

    assert!(text.starts_with("No verdict"), "{text}");
    assert_eq!(text.matches("as text").count(), 1, "{text}");
}
