//! The backends of this crate are chosen by name in a running server, beside the built-in ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use dovetail_testkit::process::ReservedPort;
use dovetail_testkit::{Address, Client, Value, until};
use tempfile::TempDir;

/// An empty folder.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("plugins-server")
        .join(name);
    fs::remove_dir_all(&folder).ok();
    fs::create_dir_all(&folder).expect("the folder can be written");
    folder
}

fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    until(what, || Ok(attempt())).expect("the event comes")
}

/// A reply as text. The elements of an array are joined by spaces.
fn text_of(reply: &Value) -> String {
    match reply {
        Value::Array(items) => Vec::from_iter(items.iter().map(text_of)).join(" "),
        Value::Integer(number) => number.to_string(),
        _ => reply.text(),
    }
}

/// A path for a socket, with its temporary folder. A path in the target folder can be too long.
fn socket_path() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("the folder can be created");
    let path = folder.path().join("socket");
    (folder, path)
}

fn command(folder: &Path, socket: &Path, options: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dovetail-plugins"));
    command
        .current_dir(folder)
        .args(["serve", "--port", "0", "--save", "", "--logfile", "log"])
        .arg("--unixsocket")
        .arg(socket)
        .args(options.split_whitespace());
    command
}

/// Why the server does not start with these options.
fn refusal(folder: &Path, options: &str) -> String {
    let (_socket_folder, socket) = socket_path();
    let output = command(folder, &socket, options)
        .output()
        .expect("the program runs");
    assert!(!output.status.success());
    let log = fs::read_to_string(folder.join("log")).unwrap_or_default();
    log + &String::from_utf8_lossy(&output.stderr)
}

/// A server with one client. Dropping it kills the process.
struct Server {
    process: Child,
    socket: PathBuf,
    _socket_folder: TempDir,
    client: Client,
}

impl Server {
    fn start(folder: &Path, options: &str) -> Self {
        let (socket_folder, socket) = socket_path();
        let mut process = command(folder, &socket, options)
            .spawn()
            .expect("the program runs");
        let client = wait_for("the socket", || {
            let ended = process.try_wait().expect("it is a child");
            assert!(ended.is_none(), "the server has ended: see {folder:?}");
            Client::connect(&Address::Unix(socket.clone())).ok()
        });

        let mut server = Self {
            process,
            socket,
            _socket_folder: socket_folder,
            client,
        };
        server.await_info("loading", "0");
        server
    }

    fn call(&mut self, request: &str) -> String {
        text_of(&self.client.say(request).expect("the server replies"))
    }

    fn set(&mut self, pairs: &str) {
        assert_eq!(self.call(&format!("CONFIG SET {pairs}")), "OK", "{pairs}");
    }

    fn info(&mut self, field: &str) -> String {
        let info = self.call("INFO everything");
        let mut values = info.lines().filter_map(|line| line.split_once(':'));
        let found = values.find(|(name, _)| *name == field);
        found.expect(field).1.to_owned()
    }

    fn await_info(&mut self, field: &str, value: &str) {
        wait_for(field, || (self.info(field) == value).then_some(()));
    }

    /// Waits until `backend` is in use and its log is complete.
    fn await_backend(&mut self, backend: &str) {
        self.await_info("persistence", backend);
        self.await_info("aof_rewrite_scheduled", "0");
        self.await_info("aof_rewrite_in_progress", "0");
        assert_eq!(self.info("aof_last_bgrewrite_status"), "ok");
    }

    /// Lowers `maxmemory` so far that all keys must go.
    fn assert_evicts(&mut self, policy: &str) {
        assert_eq!(self.call("MSET a 1 b 2 c 3"), "OK");
        self.set(&format!("maxmemory-policy {policy} maxmemory 1"));
        assert_eq!(self.info("maxmemory_policy"), policy);
        wait_for("evictions", || (self.call("DBSIZE") == "0").then_some(()));
        self.set("maxmemory 0");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[test]
fn log_reports_its_counters_in_info() {
    let options = "--persistence-backend group-commit --appendfsync always";
    let mut server = Server::start(&folder("counters"), options);
    server.await_backend("group-commit");
    let batches = |server: &mut Server| -> u64 {
        server
            .info("backend_total_persistence_batches")
            .parse()
            .unwrap()
    };

    let before = batches(&mut server);
    for _ in 0..3 {
        assert_eq!(server.call("SET key value"), "OK");
    }

    assert!(batches(&mut server) >= before + 3);
    assert_eq!(server.info("backend_level_persistence_waiting_bytes"), "0");
}

#[test]
fn config_set_passes_a_parameter_to_the_running_log() {
    let folder = folder("window");
    let options = "--persistence-backend group-commit --appendfsync always";
    let error = refusal(
        &folder,
        &format!("{options} --backend-parameters window=0.5"),
    );
    assert!(
        error.contains("group-commit: 'window' must be an integer"),
        "{error}"
    );

    let mut server = Server::start(&folder, options);
    server.set("backend-parameters window=300000");
    let stored = server.call("CONFIG GET backend-parameters");
    assert_eq!(stored, "backend-parameters group-commit.window=300000");
    let begin = Instant::now();
    assert_eq!(server.call("INCR counter"), "1");
    assert!(begin.elapsed() >= Duration::from_millis(250));

    // The rewrite begins while the second increment waits for its window.
    let mut writer = Client::connect(&Address::Unix(server.socket.clone())).unwrap();
    let writing = std::thread::spawn(move || text_of(&writer.say("INCR counter").unwrap()));
    wait_for("the write", || {
        server
            .info("cmdstat_incr")
            .starts_with("calls=2,")
            .then_some(())
    });
    server.call("BGREWRITEAOF");
    assert_eq!(writing.join().unwrap(), "2");
    server.await_info("aof_rewrites", "1");
    server.await_info("aof_rewrite_in_progress", "0");
    drop(server);
    assert_eq!(Server::start(&folder, options).call("GET counter"), "2");
}

#[test]
fn config_set_chooses_backends_of_another_crate_and_built_in_ones_again() {
    let folder = folder("all");
    let mut server = Server::start(&folder, "--replication-copies 1 --repl-ack-timeout-ms 1");
    server.set("poller spinning persistence-backend one-file maxmemory-policy allkeys-two-choices");
    server.await_info("multiplexing_api", "spinning");
    server.await_backend("one-file");
    assert_eq!(server.call("CONFIG GET appendonly"), "appendonly yes");
    assert_eq!(server.call("SET logged here"), "OK");
    assert_eq!(server.call("WAITAOF 1 0 0"), "1 0");
    let log = fs::read(folder.join("one-file.log")).unwrap();
    assert!(log.windows(6).any(|bytes| bytes == b"logged"));
    server.assert_evicts("allkeys-two-choices");
    assert_eq!(server.info("evicted_keys"), "4");
    server.set("replication-mode first-replica");
    assert_eq!(server.info("replication_min_acks"), "1");
    // No replica confirms it. The first error comes until the shard is founded, and after the first timeout.
    // The server disconnects a client that it refuses for that reason.
    let mut refused = Client::connect(&Address::Unix(server.socket.clone())).unwrap();
    let reply = text_of(&refused.say("SET k v").unwrap());
    let errors = ["READONLY No majority", "UNCERTAIN "];
    assert!(
        errors.iter().any(|error| reply.starts_with(error)),
        "{reply}"
    );

    // A quorum of one copy needs no replica.
    server.set("poller poll persistence-backend hybrid replication-mode quorum");
    server.await_info("multiplexing_api", "poll");
    server.await_backend("hybrid");
    server.assert_evicts("allkeys-lru");
    server.set("persistence-backend rdb");
    assert_eq!(server.call("CONFIG GET appendonly"), "appendonly no");
    assert_eq!(server.info("aof_enabled"), "0");
}

#[test]
fn a_compressor_of_another_crate_trains_its_dictionary_and_hands_over_to_a_built_in_one() {
    let folder = folder("compressed");
    let mut server = Server::start(&folder, "--value-compression prefix");
    let value = |number| format!("{}{number}", "x".repeat(4000));
    for number in 0..100 {
        let set = format!("SET k{number} {}", value(number));
        assert_eq!(server.call(&set), "OK");
    }
    server.await_info("compression_values", "100");
    assert_eq!(server.info("compression_dictionary_bytes"), "4000");

    server.set("value-compression lz4");
    server.await_info("compression_sweep_in_progress", "0");
    assert_eq!(server.info("compression_values"), "100");
    assert_eq!(server.call("GET k7"), value(7));
}

/// The client has a unix socket, on which the kernel refuses zero-copy sends.
#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs io_uring"]
fn rings_of_another_crate_serve_a_client_in_turn() {
    let mut server = Server::start(&folder("rings"), "--poller sqpoll");
    let value = "x".repeat(100_000);
    assert_eq!(server.call(&format!("SET long {value}")), "OK");
    assert!(server.call("GET long") == value);

    server.set("poller zero-copy");
    server.await_info("multiplexing_api", "zero-copy");
    assert!(server.call("GET long") == value);
    assert_ne!(server.info("backend_total_poller_zero_copy_sends"), "0");

    server.set("poller io_uring");
    server.await_info("multiplexing_api", "io_uring");
    assert!(server.call("GET long") == value);
}

#[test]
fn unknown_names_and_contradictions_change_nothing() {
    let folder = folder("refused");
    let names = "one of the following: auto, rdb, aof, hybrid, checkpoint, one-file";
    assert!(refusal(&folder, "--persistence-backend x").contains(names));
    let contradiction = refusal(&folder, "--persistence-backend rdb --appendonly yes");
    assert!(contradiction.contains("persistence-backend rdb means appendonly no"));

    let mut server = Server::start(&folder, "--persistence-backend one-file");
    let error = server.call("CONFIG SET poller spinning persistence-backend x");
    assert!(error.contains(names), "{error}");
    let error = server.call("CONFIG SET poller spinning appendonly no");
    assert!(error.contains("one-file means appendonly yes"), "{error}");
    assert_eq!(
        server.call("CONFIG GET poller appendonly"),
        "appendonly yes poller auto"
    );
    let described = server.call("CONFIG INFO replication-mode");
    assert!(
        described.contains("values async quorum all first-replica "),
        "{described}"
    );
}

#[test]
fn a_restart_finds_the_log_that_config_set_has_chosen() {
    let folder = folder("switched");
    let mut server = Server::start(&folder, "--appendonly yes");
    assert_eq!(server.call("INCR n"), "1");
    server.set("persistence-backend one-file");
    server.await_backend("one-file");
    assert_eq!(server.call("INCR n"), "2");
    drop(server);
    // The options still name the first backend, whose log has only the first write.
    for count in ["3", "4"] {
        let mut server = Server::start(&folder, "--appendonly yes");
        server.await_backend("hybrid");
        assert_eq!(server.call("INCR n"), count);
    }
    fs::write(folder.join("appendonly.aof.backend"), "other\n").unwrap();
    let error = refusal(&folder, "--appendonly yes");
    assert!(error.contains("the persistence backend 'other'"), "{error}");
}

#[test]
fn an_added_backend_saves_without_a_fork() {
    let folder = folder("slices");
    let mut server = Server::start(&folder, "--snapshot-method slices");
    assert_eq!(server.call("INCR n"), "1");
    server.set("persistence-backend one-file");
    server.await_backend("one-file");
    assert_eq!(server.info("total_forks"), "0");
    drop(server);

    let mut server = Server::start(&folder, "--persistence-backend one-file");
    assert_eq!(server.call("INCR n"), "2");
}

#[test]
fn an_added_backend_may_use_the_disk_after_a_failed_save() {
    let folder = folder("failed-save");
    let mut server = Server::start(&folder, "--persistence-backend one-file");
    fs::create_dir(folder.join("dump.rdb")).unwrap();

    assert_ne!(server.call("SAVE"), "OK");
    assert_eq!(server.call("PING"), "PONG");
}

#[test]
fn a_kill_during_a_switch_loses_no_write() {
    for restart_with in ["one-file", "hybrid"] {
        let folder = folder(&format!("killed-{restart_with}"));
        // The base file of the new log is never finished.
        let options = "--persistence-backend one-file --snapshot-method slices";
        let mut server = Server::start(&folder, options);
        assert_eq!(server.call("INCR n"), "1");
        server.set("rdb-key-save-delay 2000000000 persistence-backend hybrid");
        assert_eq!(server.call("INCR n"), "2");
        assert_eq!(server.info("aof_rewrite_in_progress"), "1");
        drop(server);
        let mut server = Server::start(&folder, &format!("--persistence-backend {restart_with}"));
        server.await_backend(restart_with);
        assert_eq!(server.call("INCR n"), "3");
    }
}

#[test]
fn a_switch_that_fails_or_is_taken_back_leaves_the_old_log_complete() {
    let folder = folder("back");
    let mut server = Server::start(&folder, "--appendonly yes --snapshot-method slices");
    assert_eq!(server.call("INCR n"), "1");
    // A directory is in the place of the new base file.
    let base = format!("temp-{}-one-file.base", server.process.id());
    fs::create_dir(folder.join(base)).unwrap();
    let error = server.call("CONFIG SET persistence-backend one-file");
    assert!(
        error.contains("Unable to switch to the persistence backend one-file"),
        "{error}"
    );
    assert_eq!(
        server.call("CONFIG GET persistence-backend"),
        "persistence-backend auto"
    );
    assert_eq!(server.call("INCR n"), "2");
    // These two share their files, so they need no new base file.
    server.set("persistence-backend aof");
    assert_eq!(server.info("persistence"), "aof");
    assert_eq!(server.info("aof_rewrite_in_progress"), "0");
    assert_eq!(server.call("INCR n"), "3");
    drop(server);
    let mut server = Server::start(&folder, "--persistence-backend aof");
    assert_eq!(server.call("INCR n"), "4");
}

#[test]
fn directives_choose_a_link_and_a_cold_store_at_the_start() {
    let folder = folder("start");
    let options = "--replication-link to-file --tiered-store slots --tiered-policy two-choices";
    let mut server = Server::start(
        &folder,
        &format!("{options} --maxmemory 1gb --repl-diskless-sync-delay 0"),
    );
    assert_eq!(server.info("tiered_policy"), "two-choices");
    assert!(folder.join("tiered/values.slots").exists());
    assert_eq!(server.call("SET linked here"), "OK");
    wait_for("the change", || has_logged(&folder, "linked").then_some(()));
}

/// Whether a piece of the link `to-file` has this text.
fn has_logged(folder: &Path, text: &str) -> bool {
    (0..)
        .map_while(|number| fs::read(folder.join(format!("changes/{number}"))).ok())
        .any(|piece| String::from_utf8_lossy(&piece).contains(text))
}

#[test]
fn log_of_the_link_outlasts_a_server_that_restarts_without_data() {
    let folder = folder("restart");
    let options = "--replication-link to-file --replication-mode link --repl-diskless-sync-delay 0 \
        --repl-ack-timeout-ms 60000";
    assert_eq!(
        Server::start(&folder, options).call("SET greeting hello"),
        "OK"
    );

    let mut server = Server::start(&folder, options);
    server.await_info("replication_log_state", "refused");
    assert_eq!(server.call("REPLICAOF replication-log 0"), "OK");
    server.await_info("replication_log_state", "following");
    assert_eq!(server.call("REPLICAOF NO ONE"), "OK");
    assert_eq!(server.call("APPEND greeting !"), "6");
}

#[test]
fn a_second_link_is_refused() {
    let options = "--replication-link to-file --replication-log nats://127.0.0.1:1";
    let why = refusal(&folder("two-links"), options);
    assert!(why.contains("remove either replication-link or"), "{why}");
}

#[test]
fn write_is_in_the_file_of_the_link_when_its_reply_arrives() {
    let folder = folder("waiting");
    let options = "--replication-link to-file --replication-mode link --backend-parameters pause=20000 \
        --repl-diskless-sync-delay 0 --repl-ack-timeout-ms 60000";
    let mut server = Server::start(&folder, options);
    for number in 0..5 {
        let key = format!("key{number}");
        assert_eq!(server.call(&format!("SET {key} 1")), "OK");
        assert!(has_logged(&folder, &key));
    }
}

#[test]
fn waiting_for_a_link_is_refused_where_it_cannot_work() {
    let ports = [(); 2].map(|()| ReservedPort::new().unwrap());
    let [port, bus_port] = ports.each_ref().map(ReservedPort::number);
    for (options, reason) in [
        ("", "directive replication-link"),
        (
            "--replication-link to-file --cluster-enabled yes",
            "cluster mode",
        ),
        (
            "--replication-link to-file --quorum-members a:1 b:1 c:1",
            "quorum-members",
        ),
    ] {
        let options =
            format!("--replication-mode link --port {port} --cluster-port {bus_port} {options}");
        let why = refusal(&folder("no-waiting"), options.trim_end());
        assert!(why.contains(reason), "{why}");
    }

    let mut server = Server::start(&folder("no-link"), "--appendonly no");
    let why = server.call("CONFIG SET replication-mode link");
    assert!(why.contains("directive replication-link"), "{why}");
    assert_eq!(server.call("SET a 1"), "OK");
}
