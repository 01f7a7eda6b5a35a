//! While an index is built, a command that reads it waits or fails. It never sees a part of the documents.

use crate::recovery::server::{SimServer, at};
use dovetail_config::{Config, Permission, SavePoints};
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;

/// So many that a scan takes several iterations.
const DOCUMENTS: i64 = 700;
const MAXMEMORY: u64 = 1 << 30;
const CREATE: &str = "FT.CREATE i SCHEMA n TAG title TEXT";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";

/// A server with documents, but no index.
struct Rig {
    disk: SimDisk,
    server: SimServer,
    us: u64,
}

impl Rig {
    fn new() -> Self {
        let mut config = Config::default();
        config.process.dir = SimDisk::HOME.into();
        config.persistence.save = SavePoints(Vec::new());
        config.security.enable_debug_command = Permission::Yes;
        config.memory.maxmemory.bytes = MAXMEMORY;
        let disk = SimDisk::new(1);
        let us = 1_000_000;
        let mut server = SimServer::begin(&disk, config, 100, at(us));
        server.load(at(us));
        let mut rig = Self { disk, server, us };
        let fill = format!("for n=1,{DOCUMENTS} do redis.call('HSET',n,'n',n,'title','car') end");
        rig.last(&[&format!("EVAL \"{fill}\" 0")]);
        rig
    }

    /// Sends inline commands on a new connection.
    fn send(&mut self, commands: &[&str]) -> usize {
        let conn = self.server.connect(at(self.us));
        let lines = commands.join("\r\n") + "\r\n";
        self.server.deliver(at(self.us), conn, lines.as_bytes());
        conn
    }

    /// Lets time pass, and runs an iteration. Returns the replies that `conn` gets in it.
    fn tick(&mut self, conn: usize, us: u64) -> Vec<Value> {
        self.us += us;
        self.disk.tick();
        let replies = self.server.tick(at(self.us)).into_iter();
        let own = replies.filter(|it| it.0 == conn);
        own.flat_map(|it| Value::decode_all(&it.1).expect("replies"))
            .collect()
    }

    /// Sends commands together, so that no iteration ends between them. Returns the last reply.
    fn last(&mut self, commands: &[&str]) -> Value {
        let conn = self.send(commands);
        let mut replies = Vec::new();
        for _ in 0..crate::ITERATIONS_MAX {
            replies.extend(self.tick(conn, 0));
            if replies.len() == commands.len() {
                return replies.remove(commands.len() - 1);
            }
        }
        panic!("{commands:?} are not answered");
    }

    /// Begins a scan that cannot go on, and sends a query.
    fn wait_for_memory(&mut self, query: &str) -> usize {
        self.last(&[CREATE]);
        self.server.process.set_used_memory(2 * MAXMEMORY);
        let conn = self.send(&[query]);
        assert_eq!(self.tick(conn, 0), []);
        conn
    }
}

fn all_documents() -> Value {
    Value::Array(vec![Value::Integer(DOCUMENTS)])
}

fn is_error(replies: &[Value], start: &str) -> bool {
    matches!(replies, [only] if only.is_error() && only.text().starts_with(start))
}

#[test]
fn the_first_answer_after_any_scan_has_begun_is_whole() {
    let mut rig = Rig::new();
    assert_eq!(rig.last(&[CREATE, COUNT]), all_documents());
    for commands in [
        ["PING", "DEBUG RELOAD", COUNT],
        ["SWAPDB 0 1", "SWAPDB 0 1", COUNT],
        [
            "PING",
            "FT.ALTER i SCHEMA ADD n AS number NUMERIC",
            "FT.SEARCH i @number:[1,inf] LIMIT 0 0",
        ],
        [
            "PING",
            "FT.SYNUPDATE i group car auto",
            "FT.SEARCH i auto LIMIT 0 0",
        ],
    ] {
        assert_eq!(rig.last(&commands), all_documents(), "{commands:?}");
    }
}

#[test]
fn each_command_that_reads_an_index_waits_for_it() {
    let mut rig = Rig::new();
    rig.last(&[CREATE]);
    for query in [
        "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0",
        "FT.TAGVALS i n",
        "FT.SPELLCHECK i cat FULLSCOREINFO",
        "FT.PROFILE i SEARCH QUERY * LIMIT 0 0",
        "FT.PROFILE i AGGREGATE QUERY * GROUPBY 0 REDUCE COUNT 0",
    ] {
        let first = rig.last(&["SWAPDB 0 1", "SWAPDB 0 1", query]);
        assert_eq!(rig.last(&[COUNT]), all_documents());
        assert!(!first.is_error() && first == rig.last(&[query]), "{query}");
    }
}

#[test]
fn a_transaction_or_a_script_cannot_wait_and_gets_an_error() {
    let mut rig = Rig::new();
    rig.last(&["CONFIG SET command-max-steps 20000"]);
    for command in [COUNT, "FT.AGGREGATE i *", "FT.DROPINDEX i DD"] {
        let replies = rig.last(&["FT.DROPINDEX i", "MULTI", CREATE, command, "EXEC"]);
        let replies = replies.items().expect("the transaction has run");
        assert!(is_error(&replies[1..], "LOADING"), "{replies:?}");
    }
    let script = "EVAL \"return redis.call('FT.SEARCH','i','*')\" 0";
    let reply = rig.last(&["FT.DROPINDEX i", CREATE, script]);
    assert!(is_error(&[reply], "LOADING"));
    assert_eq!(rig.last(&[COUNT]), all_documents());
}

#[test]
fn a_wait_ends_at_its_timeout_or_when_memory_stays_full() {
    for (query, us, error) in [
        ("FT.SEARCH i * TIMEOUT 20", 20_000, "LOADING"),
        ("FT.AGGREGATE i * TIMEOUT 20", 20_000, "LOADING"),
        ("FT.SEARCH i * TIMEOUT 0", 1_000_000, "OOM"),
    ] {
        let mut rig = Rig::new();
        let conn = rig.wait_for_memory(query);
        assert_eq!(rig.tick(conn, us / 2), [], "{query}");
        assert!(is_error(&rig.tick(conn, us / 2), error), "{query}");
        rig.server.process.set_used_memory(0);
        assert_eq!(rig.last(&[COUNT]), all_documents());
    }
}

#[test]
fn search_timeout_limits_the_wait_too() {
    let mut rig = Rig::new();
    rig.last(&["CONFIG SET search-timeout 20"]);
    let conn = rig.wait_for_memory(COUNT);
    assert!(is_error(&rig.tick(conn, 20_000), "LOADING"));
}

#[test]
fn a_wait_ends_when_the_index_is_dropped() {
    let mut rig = Rig::new();
    let conn = rig.wait_for_memory(COUNT);
    rig.send(&["FT.DROPINDEX i"]);
    let replies = [rig.tick(conn, 0), rig.tick(conn, 0)].concat();
    assert!(is_error(&replies, "i: no such index"), "{replies:?}");
}

#[test]
fn a_temporary_index_ends_after_its_scan_and_leaves_no_document() {
    let mut rig = Rig::new();
    let conn = rig.send(&["FT.CREATE i TEMPORARY 1 SCHEMA n TAG"]);
    for _ in 0..30 {
        rig.tick(conn, 1_000_000);
    }
    assert_eq!(rig.last(&["DBSIZE"]), Value::Integer(0));
}
