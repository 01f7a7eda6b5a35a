//! Nodes that share the hash slots: creates them, and compares what they know.

use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, NodeAddress, SLOTS, Settings, SlotSet};
use dovetail_tests::sim::cluster::{BusProgram, Cluster, NodeId, SlotHistory};
use std::collections::BTreeMap;
use std::fmt::Write as _;

const SECOND: Micros = Micros::from_secs(1);
/// The time in which new nodes must have found each other.
const JOINING: Micros = Micros::from_secs(60);

/// A cluster in which `primaries` have equal parts of the slots.
#[derive(Debug)]
pub(super) struct SlotGroup {
    pub(super) nodes: Vec<NodeId>,
    pub(super) programs: Vec<BusProgram>,
    pub(super) history: SlotHistory,
}

impl SlotGroup {
    /// Settings with a short node timeout.
    pub(super) fn settings() -> Settings {
        Settings {
            node_timeout: SECOND,
            ..Settings::default()
        }
    }

    /// Creates a cluster as `redis-cli --cluster create` does, and waits until all nodes agree.
    pub(super) fn new(
        cluster: &mut Cluster,
        primaries: usize,
        replicas: usize,
        settings: &Settings,
    ) -> Self {
        let mut group = Self {
            nodes: Vec::new(),
            programs: Vec::new(),
            history: SlotHistory::default(),
        };
        for _ in 0..primaries + replicas {
            group.add(cluster, settings);
        }
        let per_node = usize::from(SLOTS) / primaries;
        for (index, program) in group.programs.iter().enumerate() {
            let epoch = u64::try_from(index + 1).expect("small");
            program
                .with(|bus| bus.set_config_epoch(epoch))
                .expect("a new node");
            let first = index * per_node;
            let last = if index + 1 == primaries {
                usize::from(SLOTS)
            } else {
                first + per_node
            };
            if index < primaries {
                let slots = (first..last).map(|slot| u16::try_from(slot).expect("a slot"));
                let slots: SlotSet = slots.collect();
                program
                    .with(|bus| bus.add_slots(&slots))
                    .expect("free slots");
            }
        }
        for index in 1..group.programs.len() {
            group.meet(cluster, index, 0);
        }
        group.await_members(cluster);
        for index in primaries..group.programs.len() {
            let primary = group.programs[(index - primaries) % primaries].id();
            let replicate = group.programs[index].with(|bus| bus.replicate(primary, false));
            replicate.expect("an empty node");
        }
        group.settle(cluster, JOINING).expect("a new cluster");
        group
    }

    /// Adds a machine with a new node, which has not joined yet.
    pub(super) fn add(&mut self, cluster: &mut Cluster, settings: &Settings) -> usize {
        let program = BusProgram::new(settings.clone(), &self.history);
        let name = format!("n{}", self.nodes.len());
        self.nodes
            .push(cluster.add(&name, Box::new(program.clone())));
        self.programs.push(program);
        self.nodes.len() - 1
    }

    /// Tells a node to join the cluster of another one.
    pub(super) fn meet(&self, cluster: &Cluster, node: usize, other: usize) {
        let address = cluster.address(self.nodes[other]);
        let address = NodeAddress {
            ip: Some(address.ip()),
            name: None,
            port: 6379,
            secondary_port: 0,
            bus_port: address.port(),
        };
        self.programs[node].with(|bus| bus.meet(address));
    }

    /// Waits until each node knows all others.
    fn await_members(&self, cluster: &mut Cluster) {
        let count = self.programs.len();
        let know_all = cluster.run_until(JOINING, Micros::from_millis(100), &mut |_| {
            self.programs
                .iter()
                .all(|it| it.view().nodes.len() == count)
        });
        assert!(know_all, "{}", self.describe(cluster));
    }

    /// The nodes that run.
    pub(super) fn alive(&self, cluster: &Cluster) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|index| cluster.is_alive(self.nodes[*index]))
            .collect()
    }

    /// The node that owns a slot, if all running nodes name the same one and can serve clients.
    pub(super) fn agreed_owner(&self, cluster: &Cluster, slot: u16) -> Option<usize> {
        let alive = self.alive(cluster);
        let owner = self.programs[*alive.first()?].view().owner(slot)?.id;
        let agrees = |index: &usize| {
            let view = self.programs[*index].view();
            view.is_ok && view.owner(slot).is_some_and(|node| node.id == owner)
        };
        let index = alive
            .iter()
            .find(|index| self.programs[**index].id() == owner);
        index.copied().filter(|_| alive.iter().all(agrees))
    }

    /// Whether all nodes run, can serve clients, and agree on all slots and roles.
    fn is_agreed(&self, cluster: &Cluster) -> bool {
        if self.alive(cluster).len() != self.nodes.len() {
            return false;
        }
        let views: Vec<_> = self.programs.iter().map(BusProgram::view).collect();
        let can_serve = |view: &ClusterView| {
            let has_all = view.nodes.len() == views.len();
            view.is_ok && has_all && view.nodes.iter().all(|node| !node.has_failed)
        };
        let roles = |view: &ClusterView| {
            let roles = view.nodes.iter().map(|node| (node.id, node.primary));
            roles.collect::<BTreeMap<_, _>>()
        };
        let owners = |view: &ClusterView| {
            let owners = (0..SLOTS).map(|slot| view.owner(slot).map(|node| node.id));
            owners.collect::<Vec<_>>()
        };
        // The slots are compared last, because that takes the most time.
        if !views
            .iter()
            .all(|view| can_serve(view) && roles(view) == roles(&views[0]))
        {
            return false;
        }
        let expected = owners(&views[0]);
        views.iter().all(|view| owners(view) == expected)
    }

    /// Waits until all nodes agree.
    ///
    /// # Errors
    /// When that takes longer than `limit`.
    pub(super) fn settle(&self, cluster: &mut Cluster, limit: Micros) -> Result<(), String> {
        let pace = Micros::from_millis(250);
        if cluster.run_until(limit, pace, &mut |it| self.is_agreed(it)) {
            Ok(())
        } else {
            Err(format!(
                "the nodes do not agree:\n{}",
                self.describe(cluster)
            ))
        }
    }

    /// What each node knows.
    pub(super) fn describe(&self, cluster: &Cluster) -> String {
        let mut text = String::new();
        for index in self.alive(cluster) {
            let (view, record) = self.programs[index].with(|bus| (bus.view(), bus.record()));
            let name = cluster.name(self.nodes[index]);
            let written = writeln!(text, "{name}, ok: {}\n{}", view.is_ok, record.write());
            written.expect("a string takes everything");
        }
        text
    }
}
