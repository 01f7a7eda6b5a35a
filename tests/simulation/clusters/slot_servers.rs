//! Whole servers that share the hash slots, and clients that follow their redirections.

use super::group::SOON;
use super::sentinel_failover::split;
use super::{Writers, ensure_nothing_lost, run, run_more};
use dovetail_base::Micros;
use dovetail_cluster::{SLOTS, Settings};
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{
    Cluster, CrashKind, Discovery, NodeId, ServerProgram, SlotHistory,
};
use dovetail_tests::sim::{SimBlocks, SimDisk};

const SECOND: Micros = Micros::from_secs(1);
/// The longest time until all nodes agree.
const AGREEMENT: Micros = Micros::from_secs(60);
const PACE: Micros = Micros::from_millis(100);

/// The nodes of a cluster, and clients that write to it.
pub(crate) struct SlotServers {
    /// The first ones begin as primaries, with equal parts of the slots.
    pub(crate) nodes: Vec<NodeId>,
    /// The disk of each node.
    pub(crate) disks: Vec<SimDisk>,
    pub(super) writers: Writers,
}

impl SlotServers {
    /// Creates a cluster as `redis-cli --cluster create` does.
    pub(crate) fn new(
        cluster: &mut Cluster,
        primaries: usize,
        replicas: usize,
        lines: &[&str],
    ) -> Self {
        Self::with_cold_disks(cluster, (primaries, replicas), lines, &[])
    }

    /// The same; each node that has a disk in `cold` keeps its cold values there.
    pub(super) fn with_cold_disks(
        cluster: &mut Cluster,
        (primaries, replicas): (usize, usize),
        lines: &[&str],
        cold: &[Option<SimBlocks>],
    ) -> Self {
        let is_linearizable =
            lines.contains(&"replication-mode quorum") || lines.contains(&"replication-mode all");
        let settings = Settings {
            node_timeout: SECOND,
            requires_full_coverage: !is_linearizable,
            ..Settings::default()
        };
        let history = SlotHistory::default();
        if is_linearizable {
            history.allow_unvoted_rivals();
        }
        let lines = [&SOON, lines].concat();
        let mut nodes = Vec::new();
        let mut disks = Vec::new();
        for number in 0..primaries + replicas {
            let server = ServerProgram::new(cluster.rng().bits(), &lines);
            disks.push(server.disk());
            let server = server.with_cold_disk(cold.get(number).cloned().flatten());
            let server = server.in_cluster(settings.clone(), &history);
            nodes.push(cluster.add(&format!("n{number}"), Box::new(server)));
        }
        let group = Self {
            nodes,
            disks,
            writers: Writers::default(),
        };
        group.join(cluster, primaries);
        group.await_agreement(cluster);
        group
    }

    fn join(&self, cluster: &mut Cluster, primaries: usize) {
        let per_node = usize::from(SLOTS).div_ceil(primaries);
        for (index, node) in self.nodes.iter().enumerate() {
            let epoch = (index + 1).to_string();
            order(cluster, *node, &["SET-CONFIG-EPOCH", &epoch]);
            if index < primaries {
                let first = index * per_node;
                let last = (first + per_node).min(usize::from(SLOTS)) - 1;
                let first = first.to_string();
                let last = last.to_string();
                order(cluster, *node, &["ADDSLOTSRANGE", &first, &last]);
            }

            // A quick run introduces all nodes to each other, and does not wait for gossip.
            for other in &self.nodes[..by_depth(index, index.min(1))] {
                let address = cluster.address(*other);
                let ip = address.ip().to_string();
                let port = address.port().to_string();
                order(cluster, *node, &["MEET", &ip, &port]);
            }
        }
        let nodes = self.nodes.iter();
        let ids: Vec<String> = nodes.map(|node| ask(cluster, *node, "MYID")).collect();
        let know_all = cluster.run_until(AGREEMENT, PACE, &mut |cluster| {
            let mut known = self.nodes.iter().map(|node| ask(cluster, *node, "NODES"));
            known.all(|known| ids.iter().all(|id| known.contains(id)))
        });
        assert!(know_all, "the nodes do not find each other");
        for (index, node) in self.nodes.iter().enumerate().skip(primaries) {
            let primary = &ids[(index - primaries) % primaries];
            order(cluster, *node, &["REPLICATE", primary]);
        }
    }

    /// Waits until all nodes work, name the same owners, and the replicas have their copies.
    fn await_agreement(&self, cluster: &mut Cluster) {
        let mut last = String::new();
        // The questions take more computing time than the idle nodes do.
        let pace = by_depth(Micros::from_millis(400), PACE);
        let agree = cluster.run_until(AGREEMENT, pace, &mut |cluster| {
            let mut owners: Vec<String> = Vec::new();
            let mut are_ready = true;
            for node in &self.nodes {
                are_ready &= ask(cluster, *node, "INFO").contains("cluster_state:ok");
                are_ready &= cluster.info(*node, "replication").is_some_and(|info| {
                    let has_role = info.get("role") == Some("master")
                        || info.get("master_link_status") == Some("up");
                    // A new linearizable shard refuses writes until all its founders have acknowledged.
                    has_role
                        && info
                            .get("quorum_members")
                            .is_none_or(|members| !members.starts_with('!'))
                });
                owners.push(owned_slots(&ask(cluster, *node, "NODES")));
            }
            last = format!("{owners:#?}");
            are_ready && owners.iter().all(|it| *it == owners[0])
        });
        assert!(agree, "the nodes do not agree: {last}");
    }

    pub(super) fn add_writers(&mut self, cluster: &mut Cluster, count: usize) {
        let nodes = self.nodes.iter();
        let addresses: Vec<_> = nodes.map(|node| cluster.address(*node)).collect();
        let think_time = Micros::from_millis(by_depth(100, 5));
        for _ in 0..count {
            let discovery = Discovery::Nodes(addresses.clone());
            self.writers.add(cluster, discovery, think_time);
        }
    }

    /// Ends all faults and the writing. Returns the acknowledged writes that are missing.
    pub(super) fn settle(&self, cluster: &mut Cluster) -> Result<Vec<String>, String> {
        self.come_to_rest(cluster)?;
        self.lost_writes(cluster)
    }

    /// Ends all faults, waits until all nodes agree, and ends the writing.
    pub(super) fn come_to_rest(&self, cluster: &mut Cluster) -> Result<(), String> {
        cluster.repair_all();
        self.await_agreement(cluster);
        cluster.run_for(SECOND);
        self.writers.stop();
        cluster.run_for(Micros::from_secs(4));
        self.await_agreement(cluster);
        match self.writers.acknowledged() {
            0 => Err("no write was acknowledged".to_owned()),
            _ => Ok(()),
        }
    }

    /// The acknowledged writes that are missing.
    pub(super) fn lost_writes(&self, cluster: &mut Cluster) -> Result<Vec<String>, String> {
        self.writers.compare(cluster, &self.nodes)
    }
}

/// The text of a CLUSTER subcommand without arguments; empty if the node does not answer.
pub(crate) fn ask(cluster: &mut Cluster, node: NodeId, subcommand: &str) -> String {
    let reply = cluster.ask(node, &["CLUSTER", subcommand]);
    reply.map(|reply| reply.text()).unwrap_or_default()
}

fn order(cluster: &mut Cluster, node: NodeId, words: &[&str]) {
    let reply = cluster.ask(node, &[&["CLUSTER"], words].concat());
    assert_eq!(reply, Some(Value::ok()), "CLUSTER {words:?}");
}

/// Of CLUSTER NODES: the names of the primaries with their slots.
pub(super) fn owned_slots(nodes: &str) -> String {
    let lines = nodes.lines().filter_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        // A node shows only its own open slots, such as `[5-<-id]`.
        let slots = words.iter().skip(8).filter(|slot| !slot.starts_with('['));
        let slots: Vec<&str> = slots.copied().collect();
        (!slots.is_empty()).then(|| format!("{} {}", words[0], slots.join(" ")))
    });
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines.join("\n")
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writes_that_all_replicas_have_outlive_killed_primaries() {
    run_more(1, 480, &|cluster| {
        let mut group = SlotServers::new(
            cluster,
            3,
            3,
            &["replication-mode all", "replication-copies 2"],
        );
        group.add_writers(cluster, 4);
        cluster.run_for(SECOND);
        for &primary in &group.nodes[..by_depth(1, 2)] {
            cluster.kill(primary, CrashKind::Power);
            cluster.run_for(Micros::from_secs(4));
        }
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

#[test]
fn a_manual_failover_loses_no_write_and_clients_go_on() {
    run(2, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 3, &[]);
        group.add_writers(cluster, 4);
        cluster.run_for(SECOND);
        for &replica in &group.nodes[3..by_depth(4, 6)] {
            order(cluster, replica, &["FAILOVER"]);
            let is_over = cluster.run_until(Micros::from_secs(3), PACE, &mut |cluster| {
                let nodes = ask(cluster, replica, "NODES");
                nodes.lines().any(|line| line.contains("myself,master"))
            });
            assert!(is_over, "the replica does not take over");
        }
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn servers_of_a_cluster_agree_again_after_any_faults() {
    run_more(1, 480, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 3, &[]);
        group.add_writers(cluster, 3);
        for _ in 0..by_depth(1, 5) {
            let span = Micros(cluster.rng().below(3 * SECOND.0));
            cluster.run_for(span);
            let at = cluster.rng().below(group.nodes.len() as u64);
            let node = group.nodes[usize::try_from(at).expect("small")];
            match cluster.rng().below(4) {
                0 => cluster.kill(node, CrashKind::Process),
                1 => cluster.kill(node, CrashKind::Power),
                _ => split(cluster),
            }
            let span = Micros(cluster.rng().below(4 * SECOND.0));
            cluster.run_for(span);
            cluster.repair_all();
        }
        // Replication is asynchronous, so a failover may lose the last writes.
        group.settle(cluster).map(drop)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writes_outlive_a_primary_that_restarts_without_them() {
    run_more(1, 480, &|cluster| {
        let lines = ["replication-mode all", "replication-copies 2"];
        let mut group = SlotServers::new(cluster, 3, 3, &lines);
        group.add_writers(cluster, 4);
        cluster.run_for(SECOND);
        // It has no files, and is back before the others notice that it was gone.
        cluster.kill(group.nodes[0], CrashKind::Process);
        cluster.start(group.nodes[0]);
        cluster.run_for(Micros::from_secs(8));
        ensure_nothing_lost(&group.settle(cluster)?)
    });
}
