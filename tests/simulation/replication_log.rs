//! Servers with an AOF crash while their replication log is behind. The log must continue without a gap.

use crate::clusters::group::SOON;
use crate::clusters::run_more;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::sim::{SimDisk, SimLog};
use std::path::{Path, PathBuf};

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
            assert!(self.cluster.now() < deadline, "{what} took too long");
            self.cluster.run_for(LOOK);
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        let number = self.cluster.rng().below(bound as u64);
        usize::try_from(number).expect("it is small")
    }

    fn field(&mut self, node: NodeId, name: &str) -> String {
        self.cluster.field(node, "replication persistence", name)
    }

    fn shows(&mut self, node: NodeId, name: &str, value: &str) -> bool {
        self.cluster
            .shows(node, "replication persistence", name, value)
    }

    /// Adds a replica of the first server, with these lines in its configuration.
    fn add_replica(&mut self, lines: &[&str]) -> NodeId {
        let primary = self.servers[0].0;
        let replicaof = format!("replicaof {} 6379", self.cluster.address(primary).ip());
        let lines = [&SOON[..], &DURABLE, &[&replicaof], lines].concat();
        let program = ServerProgram::new(self.cluster.rng().bits(), &lines).with_log(&self.log);
        let disk = program.disk();
        let replica = self.cluster.add("replica", Box::new(program));
        self.servers.push((replica, disk));

        self.await_replica(replica);
        replica
    }

    /// Waits until `replica` has a new write and a complete AOF.
    fn await_replica(&mut self, replica: NodeId) {
        let (_, word) = self.write();
        self.until("the replica", |shard| {
            let last = shard.cluster.ask(replica, &["LINDEX", "list", "-1"]);
            last.is_some_and(|last| last.text() == word)
        });
        self.await_rewrite(replica);
    }

    #[track_caller]
    fn run(&mut self, node: NodeId, request: &[&str]) {
        let reply = self.cluster.ask(node, request).expect("it answers");
        assert!(!reply.is_error(), "{}: {}", request[0], reply.text());
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.servers.iter().map(|(node, _)| *node).collect()
    }

    /// Waits until each server is a member that keeps its vote in a crash.
    fn await_whole(&mut self) {
        let nodes = self.nodes();
        let is_member = |shard: &mut Self, node| {
            let mut read = |node, name| {
                shard
                    .cluster
                    .info(node, "replication")?
                    .parse::<String>(name)
                    .ok()
            };
            let Some(id) = read(node, "quorum_id") else {
                return false;
            };
            let lists = |other: &NodeId| {
                // While the members change, the field has the old and the new ones, with `>` between them.
                read(*other, "quorum_members")
                    .is_some_and(|members| members.contains(&id) && !members.contains('>'))
            };
            nodes.iter().all(lists) && shard.shows(node, "quorum_durable", "1")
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
        self.cluster.ask(node, &["BGREWRITEAOF", "FAST"]);
        self.await_rewrite(node);
    }

    fn erase(&mut self, node: NodeId) {
        self.run(node, &["BGREWRITEAOF"]);
        self.await_rewrite(node);
    }

    fn await_rewrite(&mut self, node: NodeId) {
        self.until("the rewrite", |shard| {
            let fields = ["aof_rewrite_scheduled", "aof_rewrite_in_progress"];
            fields.iter().all(|name| shard.shows(node, name, "0"))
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
            1 => drop(self.cluster.ask(victim, &["BGREWRITEAOF", "FAST"])),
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
        let (primary, word) = self.write();
        self.until("the log", |shard| shard.log.store_through(&word));
        let list = self.cluster.ask(primary, &["LRANGE", "list", "0", "-1"]);
        let list = list.ok_or("the primary does not answer")?;
        let in_dataset: Vec<_> = list.elements().iter().map(Value::text).collect();

        // A request of `keep_busy` can be so late that it comes after that write.
        let last = in_dataset.last().ok_or("the list is empty")?;
        if *last != word {
            self.until("the log", |shard| shard.log.store_through(last));
        }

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

/// The files of the AOF on `disk`, oldest first, each with its content.
fn aof_files(disk: &SimDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = Path::new(SimDisk::HOME).join("appendonlydir");
    let manifest = disk.peek(&folder.join("appendonly.aof.manifest"));
    let manifest = String::from_utf8(manifest.expect("there is an AOF")).expect("it is text");

    let names = manifest.lines().filter_map(|line| line.split(' ').nth(1));
    let paths = names.map(|name| folder.join(name));
    let files = paths.filter_map(|path| disk.peek(&path).map(|bytes| (path, bytes)));
    files.collect()
}

fn find(bytes: &[u8], text: &str) -> Option<usize> {
    let mut windows = bytes.windows(text.len());
    windows.position(|window| window == text.as_bytes())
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
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_log_of_a_shard_has_no_gap_after_random_crashes() {
    run_more(32, 20, &|cluster| crash_repeatedly(cluster, 3));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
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
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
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
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_member_continues_the_log_from_a_term_that_it_has_missed() {
    run_more(6, 20, &|cluster| {
        let mut shard = Shard::start(cluster, 3);
        let (primary, _) = shard.write();
        let mut present = shard.nodes();
        let index = present.iter().position(|node| *node != primary);
        let absent = present.remove(index.ok_or("no replica")?);
        shard.cluster.kill(absent, CrashKind::Process);

        // The log stops in the first of two terms.
        shard.crash(&present);
        shard.write_to_log();
        shard.crash(&present);
        let (primary, _) = shard.write();
        shard.cluster.start(absent);
        shard.until("the resync", |shard| {
            shard.shows(absent, "master_link_status", "up")
        });

        // Only the member that was absent has the last write, so it is elected.
        present.retain(|node| *node != primary);
        shard.cluster.kill(present[0], CrashKind::Process);
        shard.write();
        shard.cluster.retire(primary);
        shard.servers.retain(|(node, _)| *node != primary);
        shard.cluster.start(present[0]);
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

#[test]
fn a_primary_has_no_position_after_redis_has_appended_to_a_torn_batch() {
    let of_redis = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$2\r\nk3\r\n$1\r\nv\r\n";
    for appended in ["", of_redis] {
        run_more(2, 1, &|cluster| {
            let mut shard = Shard::start(cluster, 1);
            let (primary, disk) = shard.servers[0].clone();
            let id = shard.field(primary, "master_replid");
            shard.run(primary, &["SET", "k2", &"v".repeat(200)]);
            shard.log.go_down();
            shard.cluster.kill(primary, CrashKind::Process);

            let (path, bytes) = aof_files(&disk).pop().ok_or("no file")?;
            let cut = find(&bytes, "*3\r\n$3\r\nSET\r\n$2\r\nk2").ok_or("no record")?;
            disk.put_file(&path, &[&bytes[..cut], appended.as_bytes()].concat());
            shard.cluster.start(primary);
            shard.cluster.run_for(Micros::from_secs(1));

            let continues = shard.field(primary, "master_replid2") == id;
            assert_eq!(continues, appended.is_empty());
            Ok(())
        });
    }
}

#[test]
fn a_primary_keeps_its_previous_id_until_the_log_has_answered() {
    run_more(3, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let (primary, _) = shard.write();
        let id = shard.field(primary, "master_replid");
        shard.log.go_down();
        shard.crash(&[primary]);

        for rewrites in [false, true] {
            shard.cluster.run_for(Micros::from_secs(1));
            if rewrites {
                shard.rewrite(primary);
            }
            shard.cluster.ask(primary, &["SHUTDOWN"]);
            shard.until("the shutdown", |shard| !shard.cluster.is_alive(primary));

            // The first start finds the position file, and the second only the annotations.
            for _ in 0..2 {
                shard.cluster.start(primary);
                shard.cluster.run_for(Micros::from_secs(1));
                assert_eq!(shard.field(primary, "master_replid2"), id);
                shard.cluster.kill(primary, CrashKind::Process);
            }
            shard.cluster.start(primary);
        }
        Ok(())
    });
}

#[test]
fn published_messages_do_not_fill_the_buffer_of_a_failing_aof() {
    run_more(1, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let (primary, disk) = shard.servers[0].clone();
        shard.run(primary, &["CONFIG", "SET", "appendfsync", "everysec"]);
        disk.set_capacity(Some(disk.used()));
        shard
            .cluster
            .ask(primary, &["SET", "fails", &"v".repeat(10_000)]);
        shard.until("the failure", |shard| {
            shard.shows(primary, "aof_last_write_status", "err")
        });

        let buffered = shard.field(primary, "aof_buffer_length");
        for _ in 0..5 {
            shard.run(primary, &["PUBLISH", "channel", "message"]);
            shard.cluster.run_for(Micros::from_millis(200));
        }
        assert_eq!(shard.field(primary, "aof_buffer_length"), buffered);

        // The AOF gets the messages once it has room.
        disk.set_capacity(None);
        shard.write();
        shard.run(primary, &["CONFIG", "SET", "appendfsync", "always"]);
        shard.write();
        shard.crash(&[primary]);
        shard.verify()
    });
}

#[test]
fn a_replica_with_writes_of_its_own_needs_a_full_resync_after_a_crash() {
    let read: &[&str] = &["GET", "local"];
    let write: &[&str] = &["SET", "local", "1"];

    for (request, rewrites) in [(read, true), (write, false), (write, true)] {
        run_more(1, 1, &|cluster| {
            let mut shard = Shard::start(cluster, 1);
            let primary = shard.servers[0].0;
            let replica = shard.add_replica(&["replica-read-only no"]);
            shard.run(replica, request);
            shard.await_replica(replica);
            if rewrites {
                shard.rewrite(replica);
            }

            shard.crash(&[replica]);
            shard.await_replica(replica);
            let exists = shard.cluster.ask(replica, &["EXISTS", "local"]);
            assert_eq!(exists.and_then(|reply| reply.integer()), Some(0));

            // After a full resync, the position is exact again.
            shard.crash(&[replica]);
            shard.await_replica(replica);
            let partial = if request == read { 2 } else { 1 };
            assert_eq!(
                shard.cluster.field(primary, "stats", "sync_partial_ok"),
                partial.to_string()
            );
            Ok(())
        });
    }
}

#[test]
fn a_promoted_replica_with_writes_of_its_own_gives_the_log_a_snapshot() {
    run_more(1, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let replica = shard.add_replica(&["replica-read-only no"]);
        let primary = shard.write_to_log();
        shard.await_replica(replica);
        shard.run(replica, &["SET", "local", "1"]);

        shard.cluster.kill(primary, CrashKind::Process);
        shard.servers.remove(0);
        shard.run(replica, &["REPLICAOF", "NO", "ONE"]);
        shard.until("the next snapshot", |shard| shard.log.snapshots() == 2);
        shard.write_to_log();
        Ok(())
    });
}

#[test]
fn an_erasure_removes_a_deleted_value_from_the_aof_of_a_replica_for_good() {
    run_more(1, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let primary = shard.servers[0].0;
        let replica = shard.add_replica(&["rdbcompression no"]);
        let has = |shard: &Shard<'_>, text: &str| {
            let files = aof_files(&shard.servers[1].1);
            files.iter().any(|(_, bytes)| find(bytes, text).is_some())
        };
        let delete_and_rewrite = |shard: &mut Shard<'_>, value: &str| {
            shard.run(primary, &["SET", "secret", value]);
            shard.run(primary, &["DEL", "secret"]);
            shard.await_replica(replica);
            shard.rewrite(replica);
        };

        delete_and_rewrite(&mut shard, "hunter2");
        assert!(has(&shard, "hunter2"));
        shard.erase(replica);
        assert!(!has(&shard, "hunter2"));

        // The backlog in memory still has both values.
        delete_and_rewrite(&mut shard, "swordfish");
        assert!(has(&shard, "swordfish") && !has(&shard, "hunter2"));
        Ok(())
    });
}

#[test]
fn an_erasure_keeps_the_writes_that_a_connected_log_lacks() {
    run_more(2, 1, &|cluster| {
        let mut shard = Shard::start(cluster, 1);
        let (primary, _) = shard.write();
        shard.keep_busy(primary);
        shard.erase(primary);
        shard.crash(&[primary]);
        shard.verify()
    });
}
