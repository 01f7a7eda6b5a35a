//! Connections end while their requests wait, and no write is lost by accident.
//!
//! A run sends writes to cold values, cut off at a random byte: as a primary, or as a client. Meanwhile the server waits
//! for one or two other things, and the connection ends in some way. Then exactly the complete writes must have run.
//! Only a client that leaves during CLIENT PAUSE takes its writes with it.

use super::node::{Disks, Node};
use super::workload::pick;
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::value::request;

const CONFIG: &str = "appendonly yes\nbusy-reply-threshold 1\nrepl-timeout 2\n";
const KEYS: usize = 8;
/// A string that is so long that BITOP and BITCOUNT take several iterations.
const LONG: &str = "SETBIT long 8800000 1";

/// What holds the writes back, besides their cold values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    Nothing,
    StalledDisk,
    Pause,
    Computation,
    /// A slow script of another client. Only the primary's changes wait for it: clients get the error BUSY.
    Script,
}

/// Requests, and the lengths that the keys have after those that are complete.
struct Writes {
    bytes: Vec<u8>,
    lengths: [i64; KEYS],
    /// The number of bytes up to the end of the last complete command or transaction.
    complete: usize,
}

impl Writes {
    fn draw(rng: &mut Rng) -> Self {
        let mut bytes = Vec::new();
        let mut lengths = [100; KEYS];
        let mut ends = vec![(0, lengths)];
        for _ in 0..12 {
            let key = pick(rng, &[0, 1, 2, 3, 4, 5, 6, 7]);
            let append = format!("APPEND k{key} !");
            let lines = match rng.below(8) {
                0 => vec!["BITOP NOT other long", &append],
                1 | 2 => vec!["MULTI", &append, "PING", "EXEC"],
                _ => vec![append.as_str()],
            };
            for line in &lines {
                bytes.extend(request(&line.split(' ').collect::<Vec<_>>()));
                if line.starts_with("BITOP") {
                    ends.push((bytes.len(), lengths));
                }
            }
            lengths[key] += 1;
            ends.push((bytes.len(), lengths));
        }
        bytes.truncate(bytes.len() - usize::try_from(rng.below(150)).expect("few bytes"));
        let (complete, lengths) = *ends
            .iter()
            .rfind(|it| it.0 <= bytes.len())
            .expect("the stream begins at 0");
        Self {
            bytes,
            lengths,
            complete,
        }
    }
}

struct Run {
    rng: Rng,
    node: Node,
    admin: ConnId,
    waits: [Wait; 2],
    writes: Writes,
}

impl Run {
    /// A primary whose values are cold.
    fn new(seed: u64, waits: &[Wait]) -> Self {
        let mut rng = Rng::new(seed);
        let lines = format!("{CONFIG}tiered-spill-all yes\n");
        let mut node = Node::start(&Disks::tiered(seed), &lines, seed, Micros::from_secs(1));
        let admin = node.connect();
        for key in 0..KEYS {
            node.ask(admin, &format!("SET k{key} {}", "x".repeat(100)));
        }
        node.until("the values are on the disk", |node| node.is_idle());
        node.ask(admin, "CONFIG SET tiered-spill-all no");
        node.ask(admin, LONG);
        Self {
            waits: [pick(&mut rng, waits), pick(&mut rng, waits)],
            writes: Writes::draw(&mut rng),
            rng,
            node,
            admin,
        }
    }

    /// Makes the server a replica that continues at its offset, 0. Returns the connection of its primary.
    fn follow(&mut self) -> ConnId {
        self.node.ask(self.admin, "REPLICAOF 127.0.0.1 6379");
        self.node
            .until("the replica connects", |node| !node.dialled.is_empty());
        let ticket = self.node.dialled.remove(0);
        let conn = self.node.complete(ticket);
        let mut is_accepted = false;
        while !is_accepted {
            self.node.tick();
            let requests = self.node.take_bytes(conn).expect("the replica stays");
            assert!(!requests.is_empty(), "the handshake hangs");
            for word in String::from_utf8_lossy(&requests).split("\r\n") {
                is_accepted |= word == "PSYNC";
                let reply = match word {
                    "PING" => "+PONG\r\n",
                    "REPLCONF" => "+OK\r\n",
                    "INFO" => "-NOPERM no permissions\r\n",
                    "PSYNC" => "+CONTINUE\r\n",
                    _ => "",
                };
                self.node.deliver(conn, &mut reply.as_bytes().to_vec());
            }
        }
        self.node.tick();
        conn
    }

    /// Begins the waits, and sends the writes in two pieces. The last iteration may not be over.
    fn send_writes(&mut self, conn: ConnId) {
        for wait in [
            Wait::StalledDisk,
            Wait::Pause,
            Wait::Computation,
            Wait::Script,
        ] {
            if self.waits.contains(&wait) {
                self.begin_wait(wait);
            }
        }
        let mut first = self.writes.bytes.clone();
        let at = self.rng.below(first.len() as u64);
        let mut second = first.split_off(usize::try_from(at).expect("an index"));
        for piece in [&mut first, &mut second] {
            self.node.deliver(conn, piece);
            for _ in 0..self.rng.below(3) {
                self.node.tick();
            }
        }
    }

    fn begin_wait(&mut self, wait: Wait) {
        let words: &[&str] = match wait {
            Wait::Nothing => return,
            Wait::StalledDisk => {
                let disk = self.node.disks.cold.as_ref().expect("the server is tiered");
                return disk.stall(self.node.now.plus(Micros::from_secs(4)));
            }
            Wait::Pause => &["CLIENT", "PAUSE", "4000", "WRITE"],
            Wait::Computation => &["BITCOUNT", "long"],
            Wait::Script => &["EVAL_RO", "while true do end", "0"],
        };
        let other = self.node.connect();
        self.node.deliver(other, &mut request(words));
        self.node.tick();
    }

    fn end_script(&mut self) {
        if self.waits.contains(&Wait::Script) {
            self.node.ask(self.admin, "SCRIPT KILL");
            self.node.tick();
        }
    }

    /// Lets time pass until all waits are over.
    fn settle(&mut self) {
        let end = self.node.now.plus(Micros::from_secs(5));
        self.node
            .until("all waits end", |node| node.now >= end && node.is_idle());
    }

    fn expect_writes(&mut self, ending: &str) {
        let asked: Vec<_> = (0..KEYS).map(|key| format!("STRLEN k{key}")).collect();
        assert_eq!(
            self.node.ask_all(self.admin, &asked),
            self.writes.lengths.map(Value::Integer),
            "{ending} during {:?}",
            self.waits
        );
        self.node.engine.check();
    }
}

fn end_link_to_primary(seed: u64) {
    use Wait::{Computation, Nothing, Pause, Script, StalledDisk};
    let mut run = Run::new(seed, &[Nothing, StalledDisk, Pause, Computation, Script]);
    let primary = run.follow();
    run.send_writes(primary);
    let loss = pick(&mut run.rng, &["nothing", "close", "half-close"]);
    match loss {
        "close" => run.node.close(primary),
        "half-close" => run.node.half_close(primary),
        _ => {}
    }
    run.end_script();
    let orders: [&[&str]; 6] = [
        &[],
        &["CLIENT KILL TYPE master"],
        &["REPLICAOF NO ONE"],
        &["MULTI", "REPLICAOF NO ONE", "EXEC"],
        &["REPLICAOF 127.0.0.1 6380"],
        &["SHUTDOWN"],
    ];
    let order = pick(&mut run.rng, &orders);
    let ending = format!("{loss} and {order:?}");
    match order {
        // Without a loss, `repl-timeout` ends the connection.
        [] => run.settle(),
        ["CLIENT KILL TYPE master"] => {
            run.node.ask_all(run.admin, order);
            run.settle();
        }
        ["SHUTDOWN"] => {
            match run.rng.below(2) {
                0 => run.node.send(run.admin, order),
                _ => run.node.terminate(),
            }
            run.node
                .until("the server ends", |node| node.engine.is_finished());
            let disks = Disks::untiered(run.node.disks.files.clone());
            run.node = Node::start(&disks, CONFIG, seed, run.node.now);
            run.admin = run.node.connect();
            return run.expect_writes(&ending);
        }
        _ => drop(run.node.ask_all(run.admin, order)),
    }
    let info = Info::new(run.node.ask(run.admin, "INFO replication").text());
    let offset = info.parse("master_repl_offset").ok();
    assert_eq!(offset, Some(run.writes.complete), "{ending}: {info}");
    run.expect_writes(&ending);
}

fn end_client(seed: u64) {
    use Wait::{Computation, Nothing, Pause, StalledDisk};
    let mut run = Run::new(seed, &[Nothing, StalledDisk, Pause, Computation]);
    // The first request is a write or a transaction with one, so a pause holds back all of them.
    if run.waits.contains(&Pause) {
        run.writes.lengths = [100; KEYS];
    }
    let client = run.node.connect();
    run.send_writes(client);
    let ending = pick(&mut run.rng, &["close", "half-close", "both"]);
    if ending != "close" {
        run.node.half_close(client);
    }
    if ending != "half-close" {
        run.node.close(client);
    }
    // This client gets the slot of the one that has left, and none of its replies.
    let next = run.node.connect();
    run.settle();
    assert_eq!(run.node.take_bytes(next), Some(Vec::new()));
    assert_eq!(
        run.node.take_bytes(client),
        None,
        "the connection is closed"
    );
    run.expect_writes(ending);
    let list = run.node.ask(run.admin, "CLIENT LIST").text();
    assert!(!list.contains("cmd=append"), "{list}");
}

fn hold(runs: u64, run: fn(u64)) {
    seeds::hold(runs, 50, &|seed| {
        seeds::catch(|| {
            run(seed);
            Ok(())
        })
    });
}

#[test]
fn a_replica_executes_all_that_it_has_received_however_it_loses_its_primary() {
    hold(80, end_link_to_primary);
}

#[test]
fn the_writes_of_a_client_are_executed_unless_it_leaves_during_a_pause() {
    hold(30, end_client);
}
