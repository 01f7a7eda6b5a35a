//! Three shards of a cluster, each of which elects its primary.

use super::options::Options;
use super::run::{Run, Setting};
use super::shard::{Server, Shard};
use crate::clusters::slot_servers::{SlotServers, ask};
use crate::clusters::slot_takeovers::own_line;
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

const FAULTS: u32 = 10;
const SHARDS: usize = 3;
const COPIES: usize = 3;

pub(super) fn judge(cluster: &mut Cluster, options: Options) -> Result<Verdict, String> {
    create(cluster, options).judge(&mut Bus, by_depth(2, FAULTS))
}

/// Creates the shards. The first one has a spare replica.
pub(super) fn create(cluster: &mut Cluster, mut options: Options) -> Run<'_> {
    options.copies = COPIES;
    let replicas = SHARDS * (COPIES - 1) + 1;
    let nodes = options.with_lines(|lines| SlotServers::new(cluster, SHARDS, replicas, lines));
    let servers = Server::all(&nodes.nodes, &nodes.disks);
    let shard = |first| {
        let servers = servers.iter().skip(first).step_by(SHARDS);
        Shard::new(servers.cloned().collect(), COPIES)
    };
    Run::new(cluster, options, (0..SHARDS).map(shard).collect())
}

/// The setting. Another one can add faults to it, such as moves of slots.
pub(super) struct Bus;

impl Setting for Bus {
    const PACE: Micros = Micros::from_secs(4);
    const RECOVERY: Micros = Micros::from_secs(90);
    const OUTAGE_MAX: Option<Micros> = Some(Micros::from_secs(5));
    const REDIRECTS: bool = true;

    /// No node of the shard keeps clients with another primary: each follows this one, or says that it is cut off.
    fn leads_clients_to(&mut self, run: &mut Run<'_>, primary: NodeId) -> bool {
        let id = ask(run.cluster, primary, "MYID");
        let shards = run.shards.iter().map(Shard::nodes);
        let mut nodes = shards.filter(|nodes| nodes.contains(&primary)).flatten();

        let cluster = &mut *run.cluster;
        nodes.all(|node| {
            // A node that has lost its data cannot know that its shard is linearizable.
            !cluster.is_running(node)
                || own_line(cluster, node).contains(&id)
                || ask(cluster, node, "INFO").contains("cluster_state:fail")
                || cluster.shows(node, "replication", "quorum_election", "off")
        })
    }

    fn disturb(&mut self, run: &mut Run<'_>) {
        let shard = run.any_shard();
        let replica = run.any(&run.shards[shard].others(run.primary(shard)));
        match run.cluster.rng().below(5) {
            0 => move_spare_replica(run, shard),
            1 => run.order(replica, &["CLUSTER", "FAILOVER", "FORCE"]),
            2 => run.order(replica, &["CLUSTER", "FAILOVER", "TAKEOVER"]),
            _ => run.order(replica, &["CLUSTER", "FAILOVER"]),
        }
    }
}

/// Gives a shard a replica that another one can spare. It comes with the data and the promises of its old shard.
fn move_spare_replica(run: &mut Run<'_>, to: usize) {
    let has_spare = |shard: &Shard| shard.servers.len() > shard.copies;
    let Some(from) = run.shards.iter().position(has_spare) else {
        return;
    };
    if from == to || !run.shards[from].take_loss() || !run.shards[to].take_loss() {
        return;
    }
    let replica = run.any(&run.shards[from].others(run.primary(from)));
    let primary = run.primary(to);
    let id = ask(run.cluster, primary, "MYID");
    let reply = run.cluster.ask(replica, &["CLUSTER", "REPLICATE", &id]);
    let event = format!(
        "{} moves to shard {to}: {reply:?}",
        run.cluster.name(replica)
    );
    run.cluster.log_event(&event);
    if reply == Some(Value::ok()) {
        let servers = &mut run.shards[from].servers;
        let moved: Vec<Server> = servers.extract_if(.., |it| it.node == replica).collect();
        run.shards[to].servers.extend(moved);
    }
}
