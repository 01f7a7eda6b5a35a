//! The faults that all settings have.

use super::options::Durability;
use super::run::{Run, Setting, WRITERS};
use super::shard::Server;
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{CrashKind, NodeId, ServerProgram};
use dovetail_tests::sim::{SimDisk, Traffic};
use std::path::Path;

/// A shard has at most so many servers.
const SERVERS_MAX: usize = 5;
/// In this time, clients write a few times.
const MOMENT: Micros = Micros::from_millis(200);
/// Wall clocks jump to these distances from the true time. The longest TTL is half a second.
const CLOCK_ERRORS_MS: [i64; 7] = [-60_000, -2_000, -200, 0, 200, 2_000, 60_000];

impl Run<'_> {
    /// Causes one random fault. It lasts until the next repair.
    pub(super) fn disturb<S: Setting>(&mut self, setting: &mut S) {
        if !S::HAS_COMMON_FAULTS {
            return setting.disturb(self);
        }
        let shard = self.any_shard();
        let primary = self.primary(shard);
        let any_server = self.any(&self.shards[shard].nodes());
        let victim = self.any(&[primary, any_server]);
        match self.cluster.rng().below(19 + S::OWN_FAULTS) {
            0 | 1 => self.isolate(victim),
            2 | 3 => self.strand_readers(victim),
            4 => self.cut_link(shard, victim),
            5 => self.split(),
            6 => self.slow_down(victim),
            7 | 8 => self.freeze(victim, setting, victim == primary),
            9..12 => self.crash(shard, victim, S::PACE),
            12 => self.crash_several(shard, S::PACE),
            13 => self.fail_disk(shard, victim, setting),
            14 => self.crash_after_change_of_aof(shard, victim),
            15 => return self.jump_clock(victim),
            16 => return self.change_copies(shard),
            17 => return self.hold_up_expiry(primary),
            18 => {
                let save = self.any(&["BGSAVE", "BGREWRITEAOF"]);
                return self.order(victim, &[save]);
            }
            _ => return setting.disturb(self),
        }
        if victim == primary {
            setting.on_primary_hit(self);
        }
    }

    /// All machines but this one and the clients.
    fn peers_of(&self, node: NodeId) -> Vec<NodeId> {
        let is_peer = |other: &NodeId| *other != node && !self.clients.contains(other);
        self.cluster.nodes().filter(is_peer).collect()
    }

    /// Cuts a server off. Its clients still reach it.
    pub(super) fn isolate(&mut self, node: NodeId) {
        self.cut(&[node], &self.peers_of(node));
    }

    /// Leaves a server alone with the clients that only read. A write that waits there would also hold back their replies.
    pub(super) fn strand_readers(&mut self, node: NodeId) {
        let writers = &self.clients[..WRITERS];
        self.cluster.partition(&[node], writers, Traffic::Refused);
        for writer in writers {
            self.cluster.reset_connections(node, *writer);
        }
        self.cluster.run_for(Micros::from_millis(5));
        self.isolate(node);
    }

    fn cut_link(&mut self, shard: usize, node: NodeId) {
        let other = self.any(&self.shards[shard].others(node));
        self.cut(&[node], &[other]);
    }

    /// Splits all machines, also the clients, into two sides.
    fn split(&mut self) {
        let (some, others): (Vec<_>, Vec<_>) = self.cluster.nodes().partition(|_| self.one_in(3));
        self.cut(&some, &others);
    }

    pub(super) fn cut(&mut self, some: &[NodeId], others: &[NodeId]) {
        let cluster = &mut *self.cluster;
        match cluster.rng().below(5) {
            0 => cluster.set_traffic_between(some, others, Traffic::Held),
            1 => cluster.set_traffic_between(others, some, Traffic::Held),
            2 => {
                cluster.partition(some, others, Traffic::Refused);
                for one in some {
                    for other in others {
                        cluster.reset_connections(*one, *other);
                    }
                }
            }
            _ => cluster.partition(some, others, Traffic::Held),
        }
    }

    /// Slow links make the moments long in which a message is on its way.
    fn slow_down(&mut self, node: NodeId) {
        let most = self.any(&[20, 150, 600].map(Micros::from_millis));
        let event = format!("{} has delays up to {} us", self.cluster.name(node), most.0);
        self.cluster.log_event(&event);
        for peer in self.peers_of(node) {
            let [from, to] = self.any(&[[node, peer], [peer, node]]);
            self.cluster.set_delay(from, to, Micros(0)..=most);
        }
    }

    /// Pauses a server, perhaps while it is replaced. When it continues, requests and old acknowledgements wait for it.
    pub(super) fn freeze<S: Setting>(&mut self, node: NodeId, setting: &mut S, is_primary: bool) {
        self.cluster.freeze(node);
        if is_primary {
            setting.on_primary_hit(self);
        }
        self.pause(Micros(2 * S::PACE.0));
        if self.one_in(3) {
            self.isolate(node);
        }
        self.cluster.unfreeze(node);
    }

    /// Crashes a server if the shard can afford that, and otherwise cuts it off.
    pub(super) fn crash(&mut self, shard: usize, node: NodeId, pace: Micros) {
        let loses_disk = self.one_in(4);
        let forgets = loses_disk || self.options.durability != Durability::Always;
        if forgets && !self.shards[shard].take_loss() {
            return self.isolate(node);
        }
        if self.one_in(5) {
            self.order(node, &["SHUTDOWN", "SAVE"]);
            self.cluster.run_for(MOMENT);
        }
        self.kill(node);
        if loses_disk {
            ServerProgram::wipe(self.shards[shard].disk(node));
            self.cluster.log_event("it loses all its data files");
        }
        if !self.one_in(3) {
            self.pause(pace);
            self.cluster.start(node);
        }
    }

    /// Under `appendfsync always`, any number of servers may crash at once.
    fn crash_several(&mut self, shard: usize, pace: Micros) {
        if self.options.durability != Durability::Always {
            return;
        }
        let mut nodes = self.shards[shard].nodes();
        nodes.retain(|_| !self.one_in(5));
        nodes.iter().for_each(|node| self.kill(*node));
        self.pause(pace);
        for node in nodes {
            if !self.one_in(4) {
                self.cluster.start(node);
            }
        }
    }

    /// A disk fails at one of its next calls, perhaps in a failover. The server goes on for a while, and then loses its power.
    fn fail_disk<S: Setting>(&mut self, shard: usize, node: NodeId, setting: &mut S) {
        if self.options.durability != Durability::Always || !self.cluster.is_alive(node) {
            return;
        }
        let disk = self.shards[shard].disk(node);
        disk.crash_at_call(Some(disk.stats().calls + 1 + self.cluster.rng().below(12)));
        let event = format!("the disk of {} will fail", self.cluster.name(node));
        self.cluster.log_event(&event);
        setting.on_primary_hit(self);
        self.pause(S::PACE);
        self.cluster.kill(node, CrashKind::Power);
        self.cluster.start(node);
    }

    /// A server must know after a restart whether its AOF had all that it has acknowledged.
    fn crash_after_change_of_aof(&mut self, shard: usize, node: NodeId) {
        if self.options.durability != Durability::Always || !self.shards[shard].take_loss() {
            return;
        }
        let [name, off, on] =
            self.any(&[["appendfsync", "no", "always"], ["appendonly", "no", "yes"]]);
        self.order(node, &["CONFIG", "SET", name, off]);
        self.cluster.run_for(MOMENT);
        if self.one_in(2) {
            self.order(node, &["CONFIG", "SET", name, on]);
            self.pause(MOMENT);
        }
        self.cluster.kill(node, CrashKind::Power);
        if name == "appendonly" {
            // If its configuration file says `appendonly no` by now, the server refuses to start from an older snapshot.
            let snapshot = Path::new(SimDisk::HOME).join("dump.rdb");
            self.shards[shard].disk(node).delete_file(&snapshot);
        }
        self.cluster.start(node);
        // A CONFIG REWRITE from a failover may have saved the change. Later crashes would then lose data, too.
        let repair = [&["CONFIG", "SET", name, on][..], &["CONFIG", "REWRITE"]];
        for words in repair {
            self.cluster.ask(node, words);
        }
    }

    fn kill(&mut self, node: NodeId) {
        let kind = self.any(&[CrashKind::Process, CrashKind::Power]);
        self.cluster.kill(node, kind);
    }

    /// No repair corrects a clock. Its speed stays well within what leases allow.
    fn jump_clock(&mut self, node: NodeId) {
        let ahead_ms = self.any(&CLOCK_ERRORS_MS);
        let fast_ppm = self.any(&[-20_000, 0, 20_000]);
        self.cluster.set_clock(node, ahead_ms * 1000, fast_ppm);
    }

    /// Keeps expired keys from being removed, and then makes them young again.
    fn hold_up_expiry(&mut self, node: NodeId) {
        let commands: [[&[&str]; 2]; 2] = [
            [
                &["CLIENT", "PAUSE", "1000", "WRITE"],
                &["CLIENT", "UNPAUSE"],
            ],
            [
                &["CONFIG", "SET", "import-mode", "yes"],
                &["CONFIG", "SET", "import-mode", "no"],
            ],
        ];
        let [begin, end] = self.any(&commands);
        self.order(node, begin);
        self.cluster.run_for(Micros::from_millis(600));
        self.jump_clock(node);
        self.order(node, end);
    }

    /// Some servers miss the change, and a restart may undo it.
    fn change_copies(&mut self, shard: usize) {
        let nodes = self.shards[shard].nodes();
        let copies = self.any(&(3..=nodes.len()).collect::<Vec<_>>());
        self.shards[shard].copies = self.shards[shard].copies.max(copies);
        for node in nodes {
            if !self.one_in(5) {
                let copies = copies.to_string();
                self.order(node, &["CONFIG", "SET", "replication-copies", &copies]);
            }
        }
    }

    /// Outside a cluster: adds a replica to the only shard, or removes a server for ever.
    pub(super) fn change_servers(&mut self) {
        let primary = self.primary(0);
        let shard = &mut self.shards[0];
        if !shard.take_loss() {
            return;
        }
        let count = shard.servers.len();
        if count > shard.copies {
            let node = self.any(&self.shards[0].nodes());
            self.shards[0].servers.retain(|server| server.node != node);
            self.cluster.retire(node);
        } else if count < SERVERS_MAX {
            let primary = self.cluster.address(primary);
            let follow = format!("replicaof {} {}", primary.ip(), primary.port());
            let seed = self.cluster.rng().bits();
            let create = |lines: &[&str]| ServerProgram::new(seed, &[lines, &[&follow]].concat());
            let program = self.options.with_lines(create);
            let disk = program.disk();
            let name = format!("s{}", self.cluster.nodes().count());
            let node = self.cluster.add(&name, Box::new(program));
            shard.servers.push(Server { node, disk });
        }
        self.tell_clients_the_servers();
    }
}
