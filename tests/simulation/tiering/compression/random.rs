//! A server that compresses gives the same replies as one that does not, whatever happens to it.
//!
//! Each run follows from a seed. Between the commands, the directives change, time passes, snapshots are written in both ways,
//! and the server is killed or shut down. In two runs of three it also spills values, with or without checkpoints.

use super::text;
use crate::seeds;
use crate::tiering::contents::contents;
use crate::tiering::node::{Disks, Node};
use crate::tiering::workload::pick;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::value::request;

const KEYS: u64 = 60;

/// The commands of a run. `K` and `L` stand for keys, `V` for a value, and `N` for a small number.
const COMMANDS: &[&str] = &[
    "SET K V",
    "SET K V",
    "SET K V",
    "SET K V",
    "MSET K V L V",
    "SET K V GET",
    "SET K V KEEPTTL",
    "SET K V PXAT 4102444800000",
    "SET K N",
    "SET K N.5",
    "SETNX K V",
    "GETSET K V",
    "GET K",
    "GET K",
    "MGET K L K K",
    "GETEX K PERSIST",
    "GETDEL K",
    "GETRANGE K N -7",
    "STRLEN K",
    "APPEND K V",
    "SETRANGE K N xyz",
    "SETBIT K N 1",
    "GETBIT K N",
    "BITCOUNT K",
    "BITFIELD K INCRBY u8 N 1",
    "BITOP XOR K K L",
    "INCR K",
    "INCRBYFLOAT K 1.5",
    "PFADD K N",
    "PFADD K",
    "PFCOUNT K",
    "DIGEST K",
    "RPUSH K a",
    "TYPE K",
    "RENAME K L",
    "COPY K L REPLACE",
    "MOVE K 1",
    "SELECT 0",
    "SELECT 1",
    "SWAPDB 0 1",
    "DEL K",
    "PEXPIREAT K 4102444800000",
    "PEXPIREAT K 1",
    "EVAL return(redis.call('GET',KEYS[1])) 1 K",
];

/// The changes of the compressing server that its clients must not notice.
const CHANGES: &[&str] = &[
    "CONFIG SET value-compression lz4",
    "CONFIG SET value-compression lz4",
    "CONFIG SET value-compression inverted",
    "CONFIG SET value-compression none",
    "CONFIG SET value-compression-always yes",
    "CONFIG SET value-compression-always yes",
    "CONFIG SET value-compression-always no",
    "CONFIG SET value-compression-max-size 2kb",
    "CONFIG SET value-compression-max-size 64kb",
    "CONFIG SET value-compression-cache-size 0",
    "CONFIG SET value-compression-cache-size 16kb",
    "CONFIG SET tiered-spill-all yes",
    "CONFIG SET tiered-spill-all no",
    "CONFIG SET snapshot-method fork",
    "CONFIG SET snapshot-method slices",
    "CONFIG SET aof-use-rdb-preamble no",
    "BGSAVE",
    "BGREWRITEAOF FAST",
    "BGREWRITEAOF",
];

/// A server with its only client.
struct Server {
    node: Node,
    conn: ConnId,
}

impl Server {
    fn start(disks: &Disks, lines: &str, seed: u64, now: Micros) -> Self {
        let mut node = Node::start(disks, lines, seed, now);
        let conn = node.connect();
        Self { node, conn }
    }

    fn ask(&mut self, command: &str) -> Value {
        self.node.ask(self.conn, command)
    }

    /// Copies the value of `from` to `to` by DUMP and RESTORE, and returns both replies.
    fn dump_and_restore(&mut self, from: &str, to: &str) -> Vec<Value> {
        let mut replies = vec![self.ask(&format!("DUMP {from}"))];
        if let Some(payload) = replies[0].bytes() {
            let words = [b"RESTORE", to.as_bytes(), b"0", payload, b"REPLACE"];
            self.node.deliver(self.conn, &mut request(&words));
            self.node.until("RESTORE replies", |node| {
                replies.append(&mut node.take_replies(self.conn));
                replies.len() == 2
            });
        }
        replies
    }
}

struct Run {
    rng: Rng,
    disks: Disks,
    /// The configuration for persistence and tiering, with which each process starts.
    lines: String,
    compressing: Server,
    plain: Server,
    /// The family of the texts that are written now.
    family: u64,
    /// The highest number of compressed strings that was seen.
    compressed_max: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let (disks, backend) = match seed % 3 {
            0 => (Disks::tiered(seed), "persistence-backend checkpoint"),
            1 => (Disks::tiered(seed), "appendonly yes"),
            _ => (Disks::untiered(SimDisk::new(seed)), "appendonly yes"),
        };
        let lines = format!(
            "{backend}\nappendfsync always\nrdb-key-save-delay 100\ntiered-min-value-size 0\nvalue-compression-always yes\n"
        );

        let now = Micros::from_secs(1);
        let first_lines = format!("{lines}value-compression lz4\n");
        let plain_disks = Disks::untiered(SimDisk::new(seed));
        Self {
            rng: Rng::new(seed),
            compressing: Server::start(&disks, &first_lines, seed, now),
            plain: Server::start(&plain_disks, "", seed, now),
            disks,
            lines,
            family: 0,
            compressed_max: 0,
        }
    }

    fn key(&mut self) -> String {
        format!("k{}", self.rng.below(KEYS))
    }

    fn command(&mut self) -> String {
        let template = pick(&mut self.rng, COMMANDS);
        let words = template.split(' ').map(|word| match word {
            "K" | "L" => self.key(),
            "N" => self.rng.below(300).to_string(),
            "N.5" => format!("{}.5", self.rng.below(300)),
            "V" => {
                let len = pick(&mut self.rng, &[1, 44, 45, 130, 700, 700, 2048, 2049]);
                text(self.family, self.rng.bits(), len)
            }
            _ => word.to_owned(),
        });
        Vec::from_iter(words).join(" ")
    }

    fn compare(&mut self, command: &str) {
        let (got, want) = (self.compressing.ask(command), self.plain.ask(command));
        assert_eq!(got, want, "{command}");
    }

    fn compare_datasets(&mut self) {
        self.compressing.node.engine.check();
        let report = self.compressing.node.engine.keyspace().compression_report();
        let compressed = (report.strings.hot + report.strings.cold) as u64;
        self.compressed_max = self.compressed_max.max(compressed);

        self.compare("DEBUG DIGEST");
    }

    fn pass_time(&mut self) {
        let node = &mut self.compressing.node;
        let end = node.now.plus(Micros::from_millis(self.rng.below(1500)));
        node.until("time passes", |node| node.now >= end);
    }

    /// Ends the compressing server, and starts it again, perhaps with another backend.
    fn restart(mut self) -> Self {
        let now = self.compressing.node.now;
        let shutdown = pick(&mut self.rng, &[None, Some("NOW")]);
        self.compressing.node.stop(shutdown);

        let backend = pick(&mut self.rng, &["lz4", "lz4", "inverted", "none"]);
        let lines = format!("{}value-compression {backend}\n", self.lines);
        self.compressing = Server::start(&self.disks, &lines, self.rng.bits(), now);
        self.compare("SELECT 0");
        self.compare_datasets();
        self
    }

    fn step(&mut self) {
        match self.rng.below(200) {
            0..8 => drop(self.compressing.ask(pick(&mut self.rng, CHANGES))),
            8..12 => self.pass_time(),
            12..14 => self.compare_datasets(),
            14 => self.family += 1,
            15 if self.rng.below(3) == 0 => self.compare("FLUSHDB ASYNC"),
            16..22 => {
                let (from, to) = (self.key(), self.key());
                let got = self.compressing.dump_and_restore(&from, &to);
                assert_eq!(got, self.plain.dump_and_restore(&from, &to));
            }
            22..30 => {
                // Loading a file forgets that a string was edited, so only a new string has the same encoding on both servers.
                let (key, len) = (self.key(), pick(&mut self.rng, &[30, 44, 45, 3000]));
                self.compare(&format!("SET {key} {}", text(self.family, 0, len)));
                self.compare(&format!("OBJECT ENCODING {key}"));
            }
            _ => {
                let command = self.command();
                self.compare(&command);
            }
        }
    }
}

fn run(seed: u64) {
    let mut run = Run::new(seed);
    for _ in 0..3 {
        for _ in 0..by_depth(150, 1500) {
            run.step();
        }
        run.compare_datasets();
        run = run.restart();
    }
    assert!(contents(&mut run.compressing.node) == contents(&mut run.plain.node));
    assert!(run.compressed_max > 0, "nothing was compressed");
}

#[test]
fn a_server_that_compresses_gives_the_same_replies_as_one_that_does_not() {
    for storage in 0..3 {
        seeds::hold(3, 100, &|seed| {
            let seed = seed.wrapping_mul(3).wrapping_add(storage);
            let ended = seeds::catch(|| {
                run(seed);
                Ok(())
            });
            ended.map_err(|why| format!("run {seed}\n{why}"))
        });
    }
}
