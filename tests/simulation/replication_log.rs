//! Servers with an AOF crash while their replication log is behind. The log must continue without a gap.

use crate::clusters::group::SOON;
use crate::clusters::run_more;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::sim::{SimDisk, SimLog};

/// The longest time for a step without faults.
const STEP: Micros = Micros::from_secs(30);
const LOOK: Micros = Micros::from_millis(50);
const DURABLE: [&str; 2] = ["appendonly yes", "appendfsync always"];
/// Requests for which the AOF and the replication stream differ, on the primary or on a replica, and some ordinary ones.
const REQUESTS: [&[&str]; 9] = [
    &["PUBLISH", "channel", "two\r\nlines\0\\"],
    &["XADD", "stream", "*", "field", "value"],
    &["XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">"],
    &["HPEXPIRE", "hash", "9000000", "FIELDS", "1", "field"],
    &["SET", "brief", "1", "PX", "1"],
    &[
        "EVAL",
        "redis.call('SELECT', 1) redis.call('INCR', 'n')",
        "0",
    ],
    &[
        "EVAL",
        "redis.call('INCR', 'a') redis.call('INCR', 'b')",
        "0",
    ],
    &[
        "EVAL",
        "redis.set_repl(redis.REPL_REPLICA) redis.call('INCR', 'replicas')",
        "0",
    ],
    &[
        "EVAL",
        "redis.call('INCR', 'a') redis.set_repl(redis.REPL_AOF) redis.call('INCR', 'aof')",
        "0",
    ],
];

/// A primary on its own, or the members of a linearizable shard, with their log. Each numbered write appends to one list.
struct Shard<'c> {
    cluster: &'c mut Cluster,
    servers: Vec<(NodeId, SimDisk)>,
    log: SimLog,
    writes: u32,
}

impl<'c> Shard<'c> {
    /// Starts `count` servers, and waits until the log has their first write.
    fn start(cluster: &'c mut Cluster, count: usize) -> Self {
        let addresses = cluster.next_addresses(count).map(|ip| format!("{ip}:6379"));
        let members = format!("quorum-members {}", addresses.collect::<Vec<_>>().join(" "));
        let mut lines = [&SOON[..], &DURABLE].concat();
        if count > 1 {
            lines.push(&members);
        }
        lines.push(match cluster.rng().below(3) {
            0 => "aof-use-rdb-preamble no",
            1 => "snapshot-method slices",
            _ => "aof-checksum no",
        });

        let log = SimLog::default();
        let mut add = |number| {
            let program = ServerProgram::new(cluster.rng().bits(), &lines).with_log(&log);
            let disk = program.disk();
            (cluster.add(&format!("s{number}"), Box::new(program)), disk)
        };
        let servers = (0..count).map(&mut add).collect();
        let mut shard = Self {
            cluster,
            servers,
            log,
            writes: 0,
        };

        shard.until("the first snapshot", |shard| shard.log.snapshots() > 0);
        shard.await_whole();
        let primary = shard.write_to_log();
        let setup: [&[&str]; 2] = [
            &["XGROUP", "CREATE", "stream", "g", "0", "MKSTREAM"],
            &["HSET", "hash", "field", "value"],
        ];
        shard.cluster.ask_all(primary, &setup).expect("it serves");
        shard
    }

    #[track_caller]
    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.cluster.now().plus(STEP);
        while !holds(self) {
            assert!(self.log.snapshots() <= 1, "the log has a gap");
            assert!(self.cluster.now() < deadline, "waited in vain for {what}");
            self.cluster.run_for(LOOK);
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        let number = self.cluster.rng().below(bound as u64);
        usize::try_from(number).expect("it is small")
    }

    fn field(&mut self, node: NodeId, name: &str) -> String {
        let info = self
            .cluster
            .ask(node, &["INFO", "replication", "persistence"]);
        let info = info.map(|info| info.text()).unwrap_or_default();
        let mut lines = info.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default().to_owned()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.servers.iter().map(|(node, _)| *node).collect()
    }

    /// Waits until each server is a member that keeps its vote in a crash.
    fn await_whole(&mut self) {
        let nodes = self.nodes();
        let is_member = |shard: &mut Self, node| {
            let id = shard.field(node, "quorum_id");
            let lists = |other: &NodeId| {
                // While the members change, the field has the old and the new ones, with `>` between them.
                let members = shard.field(*other, "quorum_members");
                members.contains(&id) && !members.contains('>')
            };
            !id.is_empty() && nodes.iter().all(lists) && shard.field(node, "quorum_durable") == "1"
        };
        if nodes.len() > 1 {
            self.until("all members", |shard| {
                nodes.iter().all(|node| is_member(shard, *node))
            });
        }
    }

    fn next_word(&mut self) -> String {
        self.writes += 1;
        format!("write-{}", self.writes)
    }

    /// Writes until a server acknowledges it. Returns that primary, and the word that it has appended.
    fn write(&mut self) -> (NodeId, String) {
        let mut done = None;
        self.until("a write", |shard| {
            done = shard.nodes().into_iter().find_map(|node| {
                let word = shard.next_word();
                let reply = shard.cluster.ask(node, &["RPUSH", "list", &word])?;
                reply.integer().map(|_| (node, word))
            });
            done.is_some()
        });
        done.expect("the wait has ended")
    }

    /// Writes, and lets the log catch up with that write. Returns the primary.
    fn write_to_log(&mut self) -> NodeId {
        let (primary, word) = self.write();
        self.until("the log", |shard| shard.log.store_through(&word));
        primary
    }

    /// Sends `primary` many requests, and stops as soon as a disk has reached its planned crash.
    fn keep_busy(&mut self, primary: NodeId) {
        let mut clients = Vec::new();
        for _ in 0..40 {
            for _ in 0..=self.below(4) {
                let (word, request) = (self.next_word(), REQUESTS[self.below(REQUESTS.len())]);
                clients.push(self.cluster.post(primary, request));
                clients.push(self.cluster.post(primary, &["RPUSH", "list", &word]));
            }
            self.cluster.run_for(Micros(500));
            if self.servers.iter().any(|(_, disk)| disk.is_dead()) {
                return;
            }
        }
    }

    fn rewrite(&mut self, node: NodeId) {
        self.cluster.ask(node, &["BGREWRITEAOF"]);
        self.until("the rewrite", |shard| {
            let fields = ["aof_rewrite_scheduled", "aof_rewrite_in_progress"];
            fields.iter().all(|name| shard.field(node, name) == "0")
        });
    }

    /// Replaces the disk of a replica, which then needs a full resync.
    fn wipe(&mut self, index: usize) {
        self.await_whole();
        let (node, disk) = self.servers[index].clone();
        self.cluster.kill(node, CrashKind::Process);
        ServerProgram::wipe(&disk);
        self.cluster.start(node);
        self.await_whole();
    }

    fn crash(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            let kind = [CrashKind::Process, CrashKind::Power][self.below(2)];
            self.cluster.kill(*node, kind);
        }
        for node in nodes {
            self.cluster.start(*node);
        }
    }

    /// Crashes one server or all of them, in the middle of writes and often of a rewrite.
    fn crash_at_random(&mut self) {
        let (primary, _) = self.write();
        let index = self.below(self.servers.len());
        let (victim, disk) = self.servers[index].clone();
        match self.below(4) {
            0 => self.rewrite(victim),
            1 => drop(self.cluster.ask(victim, &["BGREWRITEAOF"])),
            2 if victim != primary => self.wipe(index),
            _ => {}
        }

        let calls = self.below(40) as u64;
        disk.crash_at_call(Some(disk.stats().calls + 1 + calls));
        self.keep_busy(primary);
        if self.below(2) == 0 {
            self.crash(&self.nodes());
        } else {
            self.crash(&[victim]);
        }
    }

    /// Checks that the log has never started over, and has exactly the writes that the dataset has.
    fn verify(&mut self) -> Result<(), String> {
        let primary = self.write_to_log();
        let list = self.cluster.ask(primary, &["LRANGE", "list", "0", "-1"]);
        let list = list.ok_or("the primary does not answer")?;
        let in_dataset: Vec<_> = list.elements().iter().map(Value::text).collect();

        let commands = Value::decode_all(&self.log.changes());
        let commands = commands.map_err(|_| "the log has a damaged command")?;
        let pushed = commands
            .iter()
            .filter_map(|command| match command.elements() {
                [name, _, word] if name.text() == "RPUSH" => Some(word.text()),
                _ => None,
            });
        let in_log: Vec<_> = pushed.collect();

        assert_eq!(self.log.snapshots(), 1, "the log has a gap");
        assert_eq!(in_log, in_dataset);
        Ok(())
    }
}

fn crash_repeatedly(cluster: &mut Cluster, servers: usize) -> Result<(), String> {
    let mut shard = Shard::start(cluster, servers);
    for _ in 0..by_depth(2, 4) {
        for _ in 0..=shard.below(3) {
            shard.crash_at_random();
        }
        shard.verify()?;
    }
    Ok(())
}

#[test]
fn the_log_of_a_primary_has_no_gap_after_random_crashes() {
    run_more(64, 20, &|cluster| crash_repeatedly(cluster, 1));
}

#[test]
fn the_log_of_a_shard_has_no_gap_after_random_crashes() {
    run_more(32, 20, &|cluster| crash_repeatedly(cluster, 3));
}

#[test]
fn the_log_continues_after_all_servers_have_rewritten_their_aof_and_crashed() {
    for servers in [1, 3] {
        run_more(6, 20, &|cluster| {
            let mut shard = Shard::start(cluster, servers);
            let (primary, _) = shard.write();
            shard.keep_busy(primary);
            for node in shard.nodes() {
                shard.rewrite(node);
            }
            shard.crash(&shard.nodes());
            shard.verify()
        });
    }
}

#[test]
fn a_member_continues_the_log_after_a_full_resync() {
    run_more(6, 20, &|cluster| {
        let mut shard = Shard::start(cluster, 3);
        let (primary, _) = shard.write();
        shard.keep_busy(primary);
        for (index, node) in shard.nodes().into_iter().enumerate() {
            if node != primary {
                shard.wipe(index);
            }
        }

        shard.cluster.retire(primary);
        shard.servers.retain(|(node, _)| *node != primary);
        shard.verify()
    });
}

#[test]
fn a_primary_with_an_aof_does_not_give_up_on_an_unreachable_log() {
    run_more(1, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let (primary, word) = shard.write();
        shard.log.go_down();
        shard.crash(&[primary]);

        // A node of a cluster would serve its data after a minute.
        cluster.run_for(Micros::from_secs(65));
        let mut ask = |request: &[&str]| cluster.ask(primary, request).ok_or("no reply");
        let refusal = ask(&["RPUSH", "list", "late"])?.text();
        assert!(refusal.starts_with("LOADING "), "{refusal}");

        assert_eq!(ask(&["REPLICAOF", "NO", "ONE"])?, Value::ok());
        assert_eq!(ask(&["LINDEX", "list", "-1"])?.text(), word);
        Ok(())
    });
}
