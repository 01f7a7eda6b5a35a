//! Three members that elect their primary, and the steps that give one of them a tail to undo.

use crate::clusters::group::{SOON, differences};
use crate::clusters::slot_servers::SlotServers;
use dovetail_aof::write;
use dovetail_base::Micros;
use dovetail_tests::Info;
use dovetail_tests::generate::{Command, words};
use dovetail_tests::sim::cluster::{Cluster, NodeId, ServerProgram};
use dovetail_tests::sim::{SimBlocks, SimDisk, Traffic};

/// The longest time for a step.
const STEP: Micros = Micros::from_secs(30);
const LOOK: Micros = Micros::from_millis(50);
/// An expired key is gone from all members after this time.
const EXPIRY: Micros = Micros::from_secs(2);
/// The time that a server gets for the commands of one connection.
const PAUSE: Micros = Micros::from_millis(2);

const DURABLE: [&str; 5] = [
    "replication-mode quorum",
    "appendonly yes",
    "appendfsync always",
    "databases 3",
    "proto-max-bulk-len 1mb",
];

/// How the members run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    /// All their values are cold. They must not crash.
    Tiered,
    /// They are the only shard of a cluster.
    InCluster,
}

pub(super) struct Members<'c> {
    pub(super) cluster: &'c mut Cluster,
    pub(super) nodes: Vec<NodeId>,
    /// The disk of each node; none in a cluster.
    disks: Vec<SimDisk>,
    cold_disks: Vec<SimBlocks>,
}

impl<'c> Members<'c> {
    /// Starts the members with these further `lines` of configuration, and waits until all have a vote.
    pub(super) fn start(cluster: &'c mut Cluster, kind: Kind, lines: &[&str]) -> Self {
        let mut lines = [&SOON, &DURABLE[..], lines].concat();
        let mut disks = Vec::new();
        let mut cold_disks = Vec::new();
        let nodes = if kind == Kind::InCluster {
            lines.retain(|line| !line.starts_with("databases"));
            SlotServers::new(cluster, 1, 2, &lines).nodes
        } else {
            let addresses = cluster.next_addresses(3).map(|ip| format!("{ip}:6379"));
            let listed = format!("quorum-members {}", Vec::from_iter(addresses).join(" "));
            let lines = [&lines[..], &[&listed]].concat();

            let mut add = |name| {
                let cold = (kind == Kind::Tiered).then(|| SimBlocks::new(cluster.rng().bits()));
                cold_disks.extend(cold.clone());
                let program = ServerProgram::new(cluster.rng().bits(), &lines);
                disks.push(program.disk());
                cluster.add(name, Box::new(program.with_cold_disk(cold)))
            };
            vec![add("s0"), add("s1"), add("s2")]
        };

        let mut members = Self {
            cluster,
            nodes,
            disks,
            cold_disks,
        };
        members.await_equality();
        if kind == Kind::Tiered {
            for node in members.nodes.clone() {
                members.say(
                    node,
                    "CONFIG SET tiered-spill-all yes tiered-min-value-size 0",
                );
            }
        }
        members
    }

    pub(super) fn has_snapshot(&self, node: NodeId) -> bool {
        let index = self.nodes.iter().position(|&other| other == node);
        let path = std::path::Path::new(SimDisk::HOME).join("dump.rdb");
        self.disks[index.expect("a member")].peek(&path).is_some()
    }

    /// A section of INFO. `None` if the server does not run.
    fn section(&mut self, node: NodeId, section: &str) -> Option<Info> {
        let is_running = self.cluster.is_running(node);
        is_running.then(|| self.cluster.info(node, section))?
    }

    pub(super) fn info(&mut self, node: NodeId, section: &str, name: &str) -> String {
        self.cluster.field(node, section, name)
    }

    fn shows(&mut self, node: NodeId, name: &str, value: &str) -> bool {
        self.cluster.is_running(node) && self.cluster.shows(node, "replication", name, value)
    }

    /// The sum of a counter over all members that run.
    fn total(&mut self, section: &str, name: &str) -> u64 {
        let nodes = self.nodes.clone().into_iter();
        nodes
            .filter_map(|node| self.section(node, section))
            .map(|info| info.number(name).expect("a counter"))
            .sum()
    }

    pub(super) fn full_resyncs(&mut self) -> u64 {
        self.total("stats", "sync_full")
    }

    pub(super) fn repairs(&mut self) -> u64 {
        self.total("replication", "quorum_repairs")
    }

    pub(super) fn has_diverged(&mut self, node: NodeId) -> bool {
        self.shows(node, "quorum_diverged", "1")
    }

    /// Sends commands over a new connection. It does not wait for replies, which a primary without a majority never sends.
    pub(super) fn send(&mut self, node: NodeId, commands: &[Command]) {
        let mut bytes = Vec::new();
        for command in commands {
            write::command(&mut bytes, command);
        }

        let mut peer = self.cluster.connect(node);
        if let Some(peer) = &mut peer {
            peer.write(&bytes);
        }
        self.run_for(PAUSE);
    }

    /// Like [`Self::send`], for commands that are separated by commas.
    pub(super) fn say(&mut self, node: NodeId, commands: &str) {
        self.send(node, &Vec::from_iter(commands.split(", ").map(words)));
    }

    fn run_for(&mut self, span: Micros) {
        self.cluster.run_for(span);
        for disk in &self.cold_disks {
            let _wakes = disk.advance(self.cluster.now());
        }
    }

    /// Lets time pass until `holds` returns true, which it is asked every `pace`.
    #[track_caller]
    pub(super) fn until(&mut self, what: &str, pace: Micros, holds: &dyn Fn(&mut Self) -> bool) {
        let deadline = self.cluster.now().plus(STEP);
        while !holds(self) {
            assert!(self.cluster.now() < deadline, "this never happens: {what}");
            self.run_for(pace);
        }
    }

    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        let nodes = self.nodes.iter().copied();
        nodes.filter(|other| *other != node).collect()
    }

    fn find_primary(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        let mut nodes = nodes.iter().copied();
        nodes.find(|node| self.shows(*node, "quorum_state", "primary"))
    }

    /// Waits until one of `nodes` is a primary.
    #[track_caller]
    pub(super) fn primary_among(&mut self, nodes: &[NodeId]) -> NodeId {
        self.until("a member leads", LOOK, &|members| {
            members.find_primary(nodes).is_some()
        });
        self.find_primary(nodes).expect("it has just been found")
    }

    /// Cuts `node` off from the others.
    pub(super) fn isolate(&mut self, node: NodeId) {
        let others = self.others(node);
        self.cluster.partition(&[node], &others, Traffic::Held);
    }

    /// Ends all faults. Waits until all members have a vote and the same data, and returns the primary.
    #[track_caller]
    pub(super) fn await_equality(&mut self) -> NodeId {
        self.cluster.repair_all();
        let nodes = self.nodes.clone();
        for &node in &nodes {
            if !self.cluster.is_alive(node) {
                self.cluster.start(node);
            }
        }

        self.until("all follow one primary", LOOK, &|members| {
            let states = nodes.iter().map(|node| {
                let info = members.section(*node, "replication")?;
                info.expect("quorum_has_vote", "1").ok()?;
                info.expect("quorum_durable", "1").ok()?;
                info.parse::<String>("quorum_position").ok()
            });
            let states: Vec<_> = states.collect();
            states[0].is_some() && states.iter().all(|state| *state == states[0])
        });

        // A key can expire between two of these questions, so a difference counts only if it lasts.
        for &other in &nodes[1..] {
            let pair = [nodes[0], other];
            let are_equal = self.cluster.run_until(EXPIRY, LOOK, &mut |cluster| {
                let [one, other] = pair.map(|node| cluster.ask(node, &["DEBUG", "DIGEST"]));
                one.is_some() && one == other
            });
            if !are_equal {
                for node in pair {
                    self.say(
                        node,
                        "CONFIG SET quorum-replica-reads yes tiered-spill-all no",
                    );
                }
                panic!("{}", differences(self.cluster, pair));
            }
        }
        self.primary_among(&nodes)
    }
}
