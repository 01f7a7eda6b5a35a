//! The check of availability: while a majority of a shard is healthy and connected, the shard acknowledges writes.
//!
//! A [`Setting`] turns the check on with `OUTAGE_MAX`. The faults stay in place while the check waits.

use super::adversary::{Adversary, create};
use super::options::{Mode, Options};
use super::run::{Run, Setting};
use super::shard::takes_write;
use dovetail_base::Micros;
use dovetail_quorum::{Members, ServerId};
use dovetail_tests::sim::cluster::{Cluster, NodeId};

/// The pause between two attempts to write.
const ATTEMPT_PAUSE: Micros = Micros::from_millis(100);

/// A server that runs, and still has everything that it has acknowledged.
#[derive(Debug)]
struct Healthy {
    node: NodeId,
    id: ServerId,
    /// The members of the shard, as far as this server knows.
    members: Members,
}

impl Healthy {
    fn examine(cluster: &mut Cluster, node: NodeId) -> Option<Self> {
        if !cluster.is_running(node) {
            return None;
        }
        let info = cluster.info(node, "replication")?;
        if info.get("quorum_complete")? != "1" {
            return None;
        }
        Some(Self {
            node,
            id: ServerId::parse(info.get("quorum_id")?)?,
            members: Members::parse(info.get("quorum_members")?)?,
        })
    }
}

impl Run<'_> {
    /// Demands a write from each shard that has a healthy and connected majority, within `S::OUTAGE_MAX`.
    ///
    /// # Errors
    /// When such a shard acknowledges none, or clients are sent elsewhere.
    pub(super) fn check_liveness<S: Setting>(&mut self, setting: &mut S) -> Result<(), String> {
        let Some(bound) = S::OUTAGE_MAX else {
            return Ok(());
        };
        let deadline = self.cluster.now().plus(bound);

        for shard in 0..self.shards.len() {
            let Some(majority) = self.working_majority(shard) else {
                continue;
            };
            if self.is_serving(shard, setting) {
                continue;
            }

            let names = Vec::from_iter(majority.iter().map(|node| self.cluster.name(*node)));
            let names = names.join(", ");
            self.cluster.log_event(&format!("{names} must serve"));
            setting.on_outage(self, &majority);
            let mut is_serving = false;
            while !is_serving && self.cluster.now() < deadline {
                self.cluster.run_for(ATTEMPT_PAUSE);
                is_serving = self.is_serving(shard, setting);
            }

            // A planned crash may have taken the majority away meanwhile.
            let holds = is_serving || self.working_majority(shard).is_none();
            let millis = bound.as_millis();
            let complaint = format!("no service for {millis} ms, although {names} are healthy");
            self.ensure(holds, &complaint)?;
        }
        Ok(())
    }

    /// Whether a server of the shard acknowledges a write, and clients find that server.
    fn is_serving(&mut self, shard: usize, setting: &mut impl Setting) -> bool {
        let mut nodes = self.shards[shard].nodes().into_iter();
        let cluster = &mut *self.cluster;
        let primary = nodes.find(|node| cluster.is_running(*node) && takes_write(cluster, *node));
        primary.is_some_and(|primary| setting.leads_clients_to(self, primary))
    }

    /// The largest group of healthy servers that reach each other, and are enough to serve.
    fn working_majority(&mut self, shard: usize) -> Option<Vec<NodeId>> {
        let copies = self.shards[shard].copies;
        let needed = match self.options.mode {
            Mode::Async => return None,
            Mode::Quorum | Mode::Leases => copies / 2 + 1,
            Mode::All => copies,
        };
        let nodes = self.shards[shard].nodes().into_iter();
        let healthy = Vec::from_iter(nodes.filter_map(|node| Healthy::examine(self.cluster, node)));

        let mut groups = subsets(&healthy);
        groups.retain(|group| group.len() >= needed && is_majority(group));
        groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
        let mut groups = groups
            .iter()
            .map(|group| Vec::from_iter(group.iter().map(|server| server.node)));
        groups.find(|group| are_connected(self.cluster, group))
    }
}

/// Whether these servers are a majority of the members. During a change of the members, each may know other ones.
fn is_majority(group: &[&Healthy]) -> bool {
    let is_in_group = |id| group.iter().any(|server| server.id == id);
    let mut views = group.iter().map(|server| &server.members);
    views.all(|members| members.has_majority(is_in_group))
}

/// Whether each of these machines reaches all the others without a fault.
fn are_connected(cluster: &Cluster, nodes: &[NodeId]) -> bool {
    let reaches_all = |from: &NodeId| nodes.iter().all(|to| cluster.reaches(*from, *to));
    nodes.iter().all(reaches_all)
}

/// All selections of these few items.
fn subsets<T>(items: &[T]) -> Vec<Vec<&T>> {
    let mut subsets = vec![Vec::new()];
    for item in items {
        let mut with_item = subsets.clone();
        with_item.iter_mut().for_each(|subset| subset.push(item));
        subsets.extend(with_item);
    }
    subsets
}

/// Cuts the primary off, and nominates no other.
struct IdleOperator;

impl Setting for IdleOperator {
    const PACE: Micros = Adversary::PACE;
    const RECOVERY: Micros = Adversary::RECOVERY;
    const OUTAGE_MAX: Option<Micros> = Some(Micros::from_secs(2));
    const HAS_COMMON_FAULTS: bool = false;

    fn disturb(&mut self, run: &mut Run<'_>) {
        run.isolate(run.servers()[0]);
    }
}

#[test]
fn the_check_fails_if_no_primary_is_nominated_for_a_healthy_majority() {
    let mut cluster = Cluster::new(0);
    let mut options = Options::draw(cluster.rng());
    (options.mode, options.copies) = (Mode::Quorum, 3);
    let judged = create(&mut cluster, options).judge(&mut IdleOperator, 1);
    let why = judged.expect_err("the shard has no primary");
    assert!(why.contains("no service for 2000 ms"), "{why}");
}
