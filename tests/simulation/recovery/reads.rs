//! Reads under `appendfsync always`: they need not wait for unrelated writes, and what they show survives a power cut.
//!
//! The check needs no model. After some changes, clients send every read of [`READS`]. Then the power fails, and each
//! read that was answered is sent again. Its reply must be the same, however much of the unsynced AOF was lost.

use super::server::{SimServer, at};
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_config::{AppendFsync, Config, Locality};
use dovetail_tests::sim::SimDisk;
use std::collections::BTreeMap;

/// Every process starts at this time. So a key comes back after a restart if only its expiry time had hidden it.
const START_US: u64 = 1_000_000;
const MAXMEMORY: u64 = 1 << 30;
/// A request without a reply after this many iterations counts as hanging.
const ITERATIONS_MAX: u32 = 1_000;

/// The requests that create the dataset. In all requests, `;` separates the commands of a pipeline.
const DATASET: &str = "FLUSHALL; MSET a 1 b 2 untouched 3 weight 4; SET volatile 5 PX 500; RPUSH list weight; \
    HSET hash text old brief 1; HPEXPIRE hash 500 FIELDS 1 brief; XADD stream 1 f v; XGROUP CREATE stream group 0; \
    GEOADD places 1 1 here; JSON.SET json $ 1; FT.CREATE index PREFIX 1 hash SCHEMA text TAG; \
    TS.CREATE series; TS.CREATE sums LABELS kind sum; TS.CREATERULE series sums AGGREGATION sum 10; TS.ADD series 1 1";

const READS: &[&str] = &[
    "GET untouched",
    "GET a",
    "GET b",
    "GET volatile",
    "PEXPIRETIME a",
    "TYPE new",
    "MGET untouched b",
    "EXISTS untouched new",
    "GET untouched; GET a; PING",
    "SELECT 1; GET a",
    "LRANGE list 0 -1",
    "HGETALL hash",
    "XREAD STREAMS stream 0",
    "XPENDING stream group",
    "JSON.GET json",
    "KEYS new",
    "SCAN 0 MATCH new COUNT 1000",
    "DBSIZE",
    "SELECT 1; DBSIZE",
    "SELECT 2; RANDOMKEY",
    "SORT_RO list BY nosort GET *",
    "FT.SEARCH index @text:{old} NOCONTENT",
    "TS.GET sums",
    "TS.GET sums LATEST",
    "TS.MRANGE - + FILTER kind=sum",
    "EVAL_RO \"return redis.call('GET', 'a')\" 1 untouched",
    "MULTI; GET a; EXEC",
];

#[derive(Clone, Copy, Debug)]
enum Change {
    Request(&'static str),
    Expiry,
    Eviction,
}

/// Changes whose keys the server knows, so that reads of other keys need not wait.
const CHANGES_OF_KEYS: &[Change] = &[
    Change::Request("INCR a"),
    Change::Request("MSET a 7 b 8"),
    Change::Request("DEL missing b"),
    Change::Request("PEXPIRE a 500"),
    Change::Request("INCR weight"),
    Change::Request("RENAME a new"),
    Change::Request("MOVE a 1"),
    Change::Request("COPY b only DB 2"),
    Change::Request("LMOVE list new LEFT LEFT"),
    Change::Request("GEORADIUS places 1 1 1 km STORE new"),
    Change::Request("HSET hash text new"),
    Change::Request("XREADGROUP GROUP group reader STREAMS stream >"),
    Change::Request("JSON.NUMINCRBY json $ 1"),
    Change::Request("MULTI; INCR a; PUBLISH news text; INCR b; EXEC"),
    Change::Request("EVAL \"redis.call('INCR', 'a') redis.call('INCR', 'b')\" 0"),
    Change::Expiry,
    Change::Eviction,
];

/// Changes that make all reads wait.
const OTHER_CHANGES: &[Change] = &[
    Change::Request("FLUSHALL"),
    Change::Request("FLUSHDB ASYNC"),
    Change::Request("SWAPDB 0 1"),
    Change::Request("SORT list BY nosort STORE new"),
    Change::Request("TS.ADD series 2 1"),
    Change::Request("TS.ADD series 25 1"),
    Change::Request("FT.DROPINDEX index DD"),
];

/// A server whose fsyncs end only when the test lets the disk work.
struct Rig {
    disk: SimDisk,
    server: SimServer,
    us: u64,
    /// All bytes that each connection has received.
    received: BTreeMap<usize, Vec<u8>>,
}

impl Rig {
    fn start(disk: SimDisk) -> Self {
        let mut config = Config::default();
        config.process.dir = SimDisk::HOME.into();
        config.persistence.appendonly = true;
        config.persistence.appendfsync = AppendFsync::Always;
        let limit = MAXMEMORY.to_string();
        let eviction: [(&[u8], &[u8]); 2] = [
            (b"maxmemory", limit.as_bytes()),
            (b"maxmemory-policy", b"volatile-ttl"),
        ];
        let applied = config.set(&eviction, Locality::Local);
        applied.expect("the directives are valid");

        let mut server = SimServer::begin(&disk, config, 100, at(START_US));
        server.load(at(START_US));
        Self {
            disk,
            server,
            us: START_US,
            received: BTreeMap::new(),
        }
    }

    /// Sends a pipeline over a new connection, and returns that connection.
    fn send(&mut self, pipeline: &str) -> usize {
        let conn = self.server.connect(at(self.us));
        self.send_on(conn, pipeline);
        conn
    }

    fn send_on(&mut self, conn: usize, pipeline: &str) {
        let lines = pipeline.replace("; ", "\r\n") + "\r\n";
        self.server.deliver(at(self.us), conn, lines.as_bytes());
    }

    /// Ends an iteration, in which the disk does nothing.
    fn tick(&mut self) {
        for (conn, bytes) in self.server.tick(at(self.us)) {
            self.received.entry(conn).or_default().extend(bytes);
        }
    }

    fn replies(&self, conn: usize) -> String {
        let bytes = self.received.get(&conn).map_or(&[][..], Vec::as_slice);
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// Runs iterations, in which the disk does nothing, until `conn` has received `len` bytes. Returns all of its replies.
    fn await_replies(&mut self, conn: usize, len: usize) -> String {
        for _ in 0..ITERATIONS_MAX {
            if self.replies(conn).len() >= len {
                break;
            }
            self.tick();
        }
        self.replies(conn)
    }

    /// Runs all requests, and lets the disk sync their changes.
    fn sync(&mut self) {
        self.tick();
        while self.server.engine.is_busy() || self.disk.is_busy() {
            self.disk.finish();
            self.tick();
        }
    }

    fn create_dataset(&mut self) {
        let conn = self.send(DATASET);
        self.sync();
        let replies = self.replies(conn);
        assert!(replies.ends_with(":1\r\n"), "{replies}");
        assert!(!replies.contains("\n-"), "{replies}");
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Request(pipeline) => drop(self.send(pipeline)),
            Change::Expiry => {
                self.us += 1_000_000;
                self.tick();
            }
            Change::Eviction => {
                self.server.process.set_used_memory(2 * MAXMEMORY);
                self.send("SET refused 1");
                self.tick();
                self.server.process.set_used_memory(0);
            }
        }
    }

    /// Sends each of [`READS`] over a connection of its own.
    fn send_reads(&mut self) -> Vec<usize> {
        // A read must not overtake a change that waits for a cold value.
        while self.server.engine.is_busy() {
            self.tick();
        }
        let conns = READS.iter().map(|read| self.send(read)).collect();
        self.tick();
        conns
    }

    /// Cuts the power, restarts the server, and checks that it confirms what `readers` have been told.
    fn cut_power_and_compare(self, readers: &[usize], history: &str) -> Self {
        let before: Vec<String> = readers.iter().map(|conn| self.replies(*conn)).collect();
        self.disk.crash_power();
        drop(self.server);

        let mut rig = Self::start(self.disk);
        let readers = rig.send_reads();
        rig.sync();
        for ((read, conn), before) in READS.iter().zip(readers).zip(before) {
            let after = rig.await_replies(conn, before.len());
            assert!(
                after.starts_with(&before),
                "after {history}, `{read}` showed {before:?}, but the power cut left {after:?}"
            );
        }
        rig
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_read_shows_a_change_before_its_fsync() {
    let mut rig = Rig::start(SimDisk::new(1));
    for change in [CHANGES_OF_KEYS, OTHER_CHANGES].concat() {
        rig.create_dataset();
        rig.change(change);
        let readers = rig.send_reads();
        rig = rig.cut_power_and_compare(&readers, &format!("{change:?}"));
    }
}

#[test]
fn what_a_client_has_read_survives_a_power_cut_at_any_moment() {
    let changes = [CHANGES_OF_KEYS, CHANGES_OF_KEYS, OTHER_CHANGES].concat();
    let run = |seed| {
        let mut rng = Rng::new(seed);
        let mut rig = Rig::start(SimDisk::new(seed));
        rig.create_dataset();

        // An fsync takes one to four ticks of the disk, so the changes are in all stages when the reads arrive.
        let mut history = Vec::new();
        for _ in 0..=rng.below(6) {
            let change = changes[usize::try_from(rng.below(changes.len() as u64)).unwrap()];
            history.push(change);
            rig.change(change);
            for _ in 0..rng.below(4) {
                rig.tick();
                rig.disk.tick();
            }
        }

        let readers = rig.send_reads();
        for _ in 0..rng.below(4) {
            rig.disk.tick();
            rig.tick();
        }
        rig.cut_power_and_compare(&readers, &format!("{history:?}"));
        Ok(())
    };
    seeds::hold(128, 3, &|seed| seeds::catch(|| run(seed)));
}

#[test]
fn reads_of_other_keys_are_answered_while_an_fsync_runs() {
    let mut rig = Rig::start(SimDisk::new(2));
    for change in CHANGES_OF_KEYS {
        rig.create_dataset();
        rig.change(*change);
        rig.tick();
        // With tiering, values are spilled instead of evicted.
        assert!(rig.disk.is_busy() || rig.server.is_tiered(), "{change:?}");

        let reader = rig.send("SELECT 0; GET untouched; EXISTS untouched; PING");
        let expected = "+OK\r\n$1\r\n3\r\n:1\r\n+PONG\r\n";
        let replies = rig.await_replies(reader, expected.len());
        assert_eq!(replies, expected, "{change:?}");
    }
}

#[test]
fn a_key_is_readable_again_after_its_fsync_and_replies_keep_their_order() {
    let mut rig = Rig::start(SimDisk::new(3));
    rig.create_dataset();
    rig.send("SET a 9");
    let reader = rig.send("GET a");
    rig.tick();
    rig.send_on(reader, "GET untouched");
    rig.tick();
    assert_eq!(rig.replies(reader), "");
    rig.sync();
    assert_eq!(rig.replies(reader), "$1\r\n9\r\n$1\r\n3\r\n");

    rig.send("SET b 9");
    let reader = rig.send("GET a");
    assert_eq!(rig.await_replies(reader, 1), "$1\r\n9\r\n");
}

#[test]
fn messages_and_blocked_clients_wait_for_the_fsync() {
    let mut rig = Rig::start(SimDisk::new(4));
    rig.create_dataset();
    let observers = [
        "HELLO 3; CONFIG SET notify-keyspace-events KA; SUBSCRIBE __keyspace@0__:a",
        "HELLO 3; SUBSCRIBE news",
        "HELLO 3; CLIENT TRACKING ON; GET a",
        "MONITOR",
        "BLPOP queue 0",
        "XREAD BLOCK 0 STREAMS stream $",
    ];
    let conns = observers.map(|pipeline| rig.send(pipeline));
    rig.sync();
    rig.received.clear();

    // A read in the same iteration must not take the other output with it.
    rig.send("SET a 9; PUBLISH news text; RPUSH queue job; XADD stream 2 f v");
    for conn in conns {
        rig.send_on(conn, "PING");
    }
    rig.tick();
    rig.tick();
    assert_eq!(rig.received, BTreeMap::new());

    rig.sync();
    let shown = ["set", "text", "invalidate", "SET", "job", "2-0"];
    for (conn, text) in conns.into_iter().zip(shown) {
        assert!(rig.replies(conn).contains(text), "{text}");
    }
}

#[test]
fn changes_from_before_the_switch_to_always_make_reads_wait() {
    let mut rig = Rig::start(SimDisk::new(5));
    rig.create_dataset();
    rig.send("CONFIG SET appendfsync no");
    rig.tick();
    rig.send("SET a 9; CONFIG SET appendfsync always");
    rig.tick();

    let readers = rig.send_reads();
    rig.cut_power_and_compare(&readers, "the switch");
}
