//! `record` writes the traffic of a running application to a file, whose replay ends with the same keys.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use dovetail_testkit::Server;
use dovetail_testkit::certificates::Certificates;
use dovetail_testkit::process::{TempDir, free_port};

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// Replays `recording` with `pollers`. Returns the screen, on one line.
fn replay(folder: &Path, recording: &str) -> String {
    fs::write(folder.join("replayed.txt"), recording).expect("a writable folder");
    let args = "pollers poller=poll workload=replayed.txt sample=600 cores=free --rounds 1";
    let output = Command::new(PROGRAM)
        .current_dir(folder)
        .args(args.split(' '))
        .output()
        .expect("the program runs");
    Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ")
}

fn start(options: &[&str]) -> Server {
    let port = free_port().expect("a port is free");
    let mut command = Command::new(PROGRAM);
    command
        .args(["serve", "--port", &port.to_string(), "--save", ""])
        .args(options);
    let folder = TempDir::new().expect("a folder can be created");
    let mut server = Server::spawn(command, folder, port).expect("the server starts");
    server.wait_ready().expect("it listens");
    server
}

/// Records the `traffic` into `app.txt` in the server's folder, if `record` begins. Returns all that it has printed.
fn record(server: &Server, args: &[&str], traffic: impl FnOnce()) -> String {
    record_into("app.txt", server, args, traffic)
}

fn record_into(file: &str, server: &Server, args: &[&str], traffic: impl FnOnce()) -> String {
    let mut recorder = Command::new(PROGRAM)
        .current_dir(server.dir())
        .arg("record")
        .args(args)
        .args([file, "--minutes", "10"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let mut output = BufReader::new(recorder.stdout.take().expect("it is piped"));
    let mut text = String::new();
    while !text.contains("Recording for") && output.read_line(&mut text).expect("text") > 0 {}
    if text.contains("Recording for") {
        traffic();
        // A recorder that obeys Ctrl-Z would never end.
        let stop = format!("kill -TSTP {0} && kill -TERM {0}", recorder.id());
        Command::new("sh")
            .args(["-c", &stop])
            .status()
            .expect("the shell runs");
    }
    output.read_to_string(&mut text).expect("text");
    text + &String::from_utf8_lossy(&recorder.wait_with_output().expect("it ends").stderr)
}

/// Sends commands that must succeed.
fn say(server: &Server, lines: &[&str]) {
    let mut client = server.client().expect("the server listens");
    for line in lines {
        assert!(!client.say(line).expect("a reply").is_error(), "{line}");
    }
}

#[test]
fn next_command_has_the_name_of_the_file_in_one_word() {
    let server = start(&[]);
    let url = format!("redis://127.0.0.1:{}", server.port());
    let text = record_into("my shop.txt", &server, &[&url], || {
        say(&server, &["SET key value"]);
    });
    assert!(text.contains("pollers 'workload=my shop.txt'`"), "{text}");
}

#[test]
fn self_signed_certificate_is_trusted_for_its_host_name() {
    let files = Certificates::new().unwrap();
    files.self_sign("own", "127.0.0.1").unwrap();
    let [own, key, other] = ["own.crt", "own.key", "ca.crt"].map(|name| files.text(name));
    let port = free_port().unwrap().to_string();
    #[rustfmt::skip]
    let server = start(&["--tls-port", &port, "--tls-cert-file", &own, "--tls-key-file", &key, "--tls-auth-clients", "no"]);

    let skip = "--skip-hostname-check";
    for (host, options, part) in [
        ("127.0.0.1", &[own.as_str()][..], "Recording for"),
        ("localhost", &[&own], "add --skip-hostname-check"),
        ("localhost", &[&own, skip], "Recording for"),
        ("127.0.0.1", &[&other, skip], "is not trusted"),
    ] {
        let url = format!("rediss://{host}:{port}");
        // A recording without traffic leaves no file.
        let text = record(&server, &[&[&url, "--cacert"], options].concat(), || {});
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn user_of_the_guide_can_record_and_a_missing_right_is_named() {
    let mut guide = include_str!("../../docs/benchmarks/recording.md").lines();
    let user = guide.find(|line| line.starts_with("ACL SETUSER")).unwrap();
    let (_, rights) = user.split_once(">secret ").unwrap();
    let server = start(&[]);
    say(&server, &["SELECT 2", "SET key value EX 9000"]);
    let url = format!("redis://advisor:secret@127.0.0.1:{}", server.port());

    for command in ["scan", "dump", "pttl", "monitor", "client|list"] {
        say(&server, &[&format!("{user} -{command}")]);
        let text = record(&server, &[&url], || {});
        assert!(
            text.contains(&format!("lacks the right +{command}.")),
            "{text}"
        );
        assert!(text.contains(rights), "{text}");
    }
    say(&server, &[user]);
    let text = record(&server, &[&url], || say(&server, &["GET key"]));
    assert!(text.contains("Wrote 1 commands"), "{text}");
}

fn url_of(server: &Server) -> String {
    format!("redis://127.0.0.1:{}", server.port())
}

/// Runs a comparison in the server's folder. Returns its screen, on one line.
fn compare(server: &Server, args: &str) -> String {
    let output = Command::new(PROGRAM)
        .current_dir(server.dir())
        .args(format!("{args} cores=free --rounds 1 --json out.json").split(' '))
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ")
}

#[test]
fn shard_and_replica_do_not_pass_for_the_whole_application() {
    let [bus, primary] = [(); 2].map(|()| free_port().unwrap().to_string());
    for (options, part) in [
        (
            &["--cluster-enabled", "yes", "--cluster-port", &bus][..],
            "one shard of a cluster",
        ),
        (&["--replicaof", "127.0.0.1", &primary], "is a replica"),
    ] {
        let server = start(options);
        let text = record(&server, &[&url_of(&server)], || say(&server, &["PING"]));
        assert!(text.contains(part), "{text}");
        let screen = compare(&server, "pollers poller=poll workload=app.txt");
        assert!(screen.contains(part), "{screen}");
    }
}

#[test]
fn snapshots_get_no_figures_without_the_largest_key() {
    // With so little free memory, 2 MB are too much for one reply.
    let server = start(&["--maxmemory", "9mb"]);
    say(&server, &["SETRANGE board 2000000 x", "SET name player"]);
    let text = record(&server, &[&url_of(&server)], || {
        say(&server, &["INCR games"])
    });
    assert!(text.contains("count only by their size"), "{text}");
    assert!(server.dir().join("app.txt").metadata().unwrap().len() < 10_000);

    let args = "persistence persistence=rdb,hybrid-no workload=app.txt uptime=0.1";
    let screen = compare(&server, args);
    assert!(screen.contains("no verdict on snapshots"), "{screen}");
    let json = fs::read_to_string(server.dir().join("out.json")).unwrap();
    assert_eq!(json.matches("written per period").count(), 1, "{json}");
}

#[test]
fn copies_are_a_sample_of_every_database() {
    let server = start(&[]);
    let fill = "for i=1,5000 do redis.call('SET',ARGV[1]..i,string.rep('x',ARGV[2]+0)) end";
    let mut client = server.client().unwrap();
    for (db, prefix, bytes) in [("0", "order:", "10"), ("1", "revoked:", "1000")] {
        client.call(&["SELECT", db]).unwrap();
        client.call(&["EVAL", fill, "0", prefix, bytes]).unwrap();
    }

    let text = record(&server, &[&url_of(&server), "--max-copy", "200kb"], || {
        say(&server, &["PING"]);
    });
    assert!(text.contains("serve as a sample"), "{text}");
    let file = fs::read_to_string(server.dir().join("app.txt")).unwrap();
    assert!(file.contains("order:") && file.contains("revoked:"));
}

#[test]
fn page_and_json_have_no_key_and_no_path() {
    let server = start(&[]);
    say(
        &server,
        &["XGROUP CREATE inbox:ann.private mailer $ MKSTREAM"],
    );
    // The replay lacks the stream, and its error quotes the key.
    record(&server, &[&url_of(&server), "--max-copy", "0"], || {
        say(
            &server,
            &["XREADGROUP GROUP mailer one STREAMS inbox:ann.private >"],
        );
    });

    let folder = server.dir().display();
    let args = format!("pollers poller=poll workload={folder}/app.txt --dir {folder}");
    let screen = compare(&server, &args);
    assert!(screen.contains("NOGROUP"), "{screen}");
    for file in ["pollers.html", "out.json"] {
        let text = fs::read_to_string(server.dir().join(file)).unwrap();
        for private in ["ann.private", "mailer", "app.txt", &folder.to_string()] {
            assert!(!text.contains(private), "{file} has {private}");
        }
    }
}

#[test]
fn job_queue_with_loaded_scripts_replays_faithfully() {
    let server = start(&[]);
    let port = server.port();
    let [mut producer, mut worker] = [(); 2].map(|()| server.client().unwrap());
    for client in [&mut producer, &mut worker] {
        client.call(&["SELECT", "3"]).unwrap();
    }
    let script = "redis.call('RENAME', KEYS[1], 'job') redis.call('LPUSH', 'queue', KEYS[1])";
    let hash = producer.call(&["SCRIPT", "LOAD", script]).unwrap().text();
    let jobs = Vec::from_iter((0..10).map(|job| format!("job \"{job}\"\n")));
    for job in &jobs {
        producer.call(&["SET", job, "data", "EX", "9000"]).unwrap();
    }

    let file = server.dir().join("app.txt");
    let mut record = Command::new(PROGRAM);
    record
        .args([
            "record",
            "--minutes",
            "10",
            &format!("redis://127.0.0.1:{port}"),
        ])
        .arg(&file);
    let mut recorder = record.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(recorder.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("Recording for")));

    // Each RENAME fails unless its key was restored, or the pop before it was served.
    for job in &jobs {
        worker.send_raw(b"BRPOPLPUSH queue taken 0\r\n").unwrap();
        producer.call(&["EVALSHA", &hash, "1", job]).unwrap();
        worker.read().unwrap();
        worker.call(&["RENAME", "taken", job]).unwrap();
    }
    worker.call(&["BRPOP", "queue", "0.001"]).unwrap();
    worker.call(&["GET", "job"]).unwrap();
    let interrupt = format!("kill -TERM {}", recorder.id());
    Command::new("sh")
        .args(["-c", &interrupt])
        .status()
        .unwrap();
    assert!(recorder.wait().unwrap().success());

    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    assert!(
        !record.output().unwrap().status.success(),
        "the file exists"
    );
    let recording = fs::read_to_string(&file).unwrap();
    assert!(recording.contains(r#"\"maxmemory-policy\":\"noeviction\""#));
    assert!(!recording.contains("requirepass"));
    let screen = replay(server.dir(), &recording);
    assert!(
        !screen.contains("Lua's CPU time") && screen.contains("median latency"),
        "{screen}"
    );

    // Redis does not return the text of a script.
    let lines = recording.lines().filter(|line| !line.contains(r#""LOAD""#));
    let of_redis = replay(server.dir(), &(Vec::from_iter(lines).join("\n") + "\n"));
    assert!(of_redis.contains("Lua's CPU time"), "{of_redis}");
    assert!(!of_redis.contains("not faithful"), "{of_redis}");
    assert!(!screen.contains("not faithful"), "{screen}");
    assert!(!screen.contains("truncated"), "{screen}");

    for (recorded, changed, reason) in [
        (
            r#"keys\":11"#,
            r#"keys\":20"#,
            "it ends with 11 keys, and the original with 20",
        ),
        ("[3 recorder]", "[4 recorder]", "no such key"),
    ] {
        let screen = replay(server.dir(), &recording.replace(recorded, changed));
        assert!(
            screen.contains("No verdict") && screen.contains(reason),
            "{screen}"
        );
    }
}

#[test]
fn messages_get_a_verdict_only_with_their_subscribers() {
    let folder = TempDir::new().unwrap();
    let publish = "2.000000 [0 a] \"PUBLISH\" \"room\" \"hello\"\n";
    let end = |hidden: u32| {
        let totals = format!(r#"\"keys\":0,\"evicted\":0,\"hidden_deliveries\":{hidden}"#);
        format!(r#"2.000000 [0 recorder] "ECHO" "{{\"end\":{{{totals}}}}}""#) + "\n"
    };
    assert_eq!(replay(folder.path(), &[publish, &end(20)].concat()), "");

    let subscribe = "1.900000 [0 b] \"PSUBSCRIBE\" \"r*\"\n";
    let screen = replay(folder.path(), &[subscribe, publish, &end(0)].concat());
    assert!(screen.contains("CPU time per request"), "{screen}");
}

#[test]
fn web_server_is_not_recorded() {
    let folder = TempDir::new().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            std::thread::spawn(move || {
                socket.write_all(b"<html>\r\n")?;
                std::io::copy(&mut socket, &mut std::io::sink())
            });
        }
    });

    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(["record", &url, "app.txt"])
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("not a Redis-compatible server"), "{errors}");
    assert!(
        output.stdout.is_empty() && !errors.contains("html"),
        "{output:?}"
    );
}

#[test]
fn missing_or_empty_recording_gives_one_error() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("empty.txt"), "").unwrap();

    for benchmark in ["pollers", "persistence", "eviction", "replication"] {
        for (file, reason) in [
            ("missing.txt", "No such file"),
            ("empty.txt", "it has no command"),
        ] {
            let output = Command::new(PROGRAM)
                .current_dir(folder.path())
                .args([benchmark, &format!("workload={file}"), "cores=free"])
                .output()
                .unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success(), "{output:?}");
            assert_eq!(errors.matches(reason).count(), 1, "{output:?}");
        }
    }
}
