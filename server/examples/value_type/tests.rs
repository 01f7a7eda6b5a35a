//! Shows that the type of the example survives a restart and reaches replicas, with and without its module.

use super::backends;
use dovetail_engine::config::{Config, DisklessLoad, SavePoints, SnapshotMethod, Text};
use dovetail_server::{Backends, Server};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The reply of STATS.GET after 1.5 and 4 were added.
const TWO_NUMBERS: &str = "*6 $5 count :2 $3 sum $3 5.5 $3 max $1 4";

/// A folder for the files of one server. Dropping the value removes it.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Starts a server that keeps its snapshot and its log in this folder.
    fn start(&self, backends: Backends) -> Server {
        let path = |name| Text::from(self.0.path().join(name).to_str().unwrap());
        let mut config = Config::default();
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        config.network.port = free.unwrap().port();
        config.logging.logfile = path("log");
        config.process.dir = path(".");
        config.persistence.save = SavePoints(Vec::new());
        // A process with several threads, such as this test, should not fork.
        config.persistence.snapshot_method = SnapshotMethod::Slices;
        config.replication.repl_diskless_sync_delay_secs = 0;
        config.replication.repl_diskless_load = DisklessLoad::SwapDb;
        Server::start_with(config, backends).unwrap()
    }

    fn await_log(&self, text: &str) {
        let log = || std::fs::read_to_string(self.0.path().join("log")).unwrap();
        until(text, || log().contains(text));
    }
}

/// Sends one command, and returns the lines of the reply, joined by spaces.
fn say(server: &Server, command: &str) -> String {
    let mut socket = TcpStream::connect(server.addresses()[0]).unwrap();
    write!(socket, "{command}\r\nQUIT\r\n").unwrap();
    let mut lines: Vec<String> = BufReader::new(socket).lines().map(Result::unwrap).collect();
    lines.pop();
    lines.join(" ")
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_so() {
        assert!(Instant::now() < deadline, "waited in vain for: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn await_reply(server: &Server, command: &str, reply: &str) {
    until(reply, || say(server, command) == reply);
}

fn follow(replica: &Server, primary: &Server) {
    let port = primary.addresses()[0].port();
    assert_eq!(say(replica, &format!("REPLICAOF 127.0.0.1 {port}")), "+OK");
}

#[test]
fn values_survive_restarts_even_without_their_module() {
    let folder = Folder::new();
    let server = folder.start(backends());
    for command in ["STATS.ADD k 1.5", "STATS.ADD k 4", "SAVE"] {
        await_reply(&server, command, "+OK");
    }
    server.stop().unwrap();

    let plain = folder.start(Backends::default());
    await_reply(&plain, "TYPE k", "+stats-run");
    assert_eq!(
        say(&plain, "STATS.GET k"),
        "-ERR unknown command 'STATS.GET', with args beginning with: 'k' (the key holds a value of the type \
         stats-run of a module that this server does not have)"
    );
    assert_eq!(say(&plain, "RENAME k renamed"), "+OK");
    assert_eq!(say(&plain, "SAVE"), "+OK");
    plain.stop().unwrap();

    await_reply(&folder.start(backends()), "STATS.GET renamed", TWO_NUMBERS);
}

#[test]
fn a_replica_gets_the_snapshot_and_then_the_changes() {
    let folders = [Folder::new(), Folder::new()];
    let [primary, replica] = folders.each_ref().map(|folder| folder.start(backends()));
    await_reply(&primary, "STATS.ADD k 1.5", "+OK");
    follow(&replica, &primary);
    await_reply(&replica, "TYPE k", "+stats-run");
    assert_eq!(say(&primary, "STATS.ADD k 4"), "+OK");
    await_reply(&replica, "STATS.GET k", TWO_NUMBERS);
    assert!(say(&primary, "INFO stats").contains("sync_full:1 "));
}

#[test]
fn both_operators_are_told_if_a_replica_lacks_the_module() {
    let [own, plain] = [Folder::new(), Folder::new()];
    let primary = own.start(backends());
    let replica = plain.start(Backends::default());
    await_reply(&primary, "STATS.ADD k 1.5", "+OK");
    follow(&replica, &primary);
    await_reply(&replica, "TYPE k", "+stats-run");
    own.await_log("lacks the modules for these types: stats-run (module 'stats')");
    assert_eq!(say(&primary, "STATS.ADD k 4"), "+OK");
    plain.await_log("the command 'STATS.ADD' of a module that this server does not have");
}
