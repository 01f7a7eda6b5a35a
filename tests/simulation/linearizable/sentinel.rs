//! A shard whose primary three sentinels nominate.

use super::liveness::{are_connected, subsets};
use super::options::Options;
use super::run::{Run, Setting};
use super::shard::{Server, Shard, field};
use crate::clusters::monitored_group::{MonitoredGroup, NAME};
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

const FAULTS: u32 = 8;
/// In this time, all sentinels learn of a new epoch.
const HELLO: Micros = Micros::from_millis(2500);

pub(super) fn judge(cluster: &mut Cluster, options: Options) -> Result<Verdict, String> {
    let copies = options.copies;
    let monitored =
        options.with_lines(|lines| MonitoredGroup::without_clients(cluster, copies, lines));
    let servers = Server::all(&monitored.group.servers, &monitored.group.disks);
    let shards = vec![Shard::new(servers, copies)];
    Run::new(cluster, options, shards).judge(&mut Sentinels(monitored), by_depth(2, FAULTS))
}

struct Sentinels(MonitoredGroup);

impl Setting for Sentinels {
    const PACE: Micros = Micros::from_secs(6);
    /// A sentinel that was frozen is in TILT for 30 seconds, and after a failed failover it waits for two timeouts.
    const RECOVERY: Micros = Micros::from_secs(180);
    /// A sentinel replaces a silent connection after 15 seconds, and gives up a primary that reports the role of a replica
    /// after 21. It may learn of that role 10 seconds late.
    const OUTAGE_MAX: Option<Micros> = Some(Micros::from_secs(40));

    fn disturb(&mut self, run: &mut Run<'_>) {
        let sentinel = run.any(&self.0.sentinels);
        match run.cluster.rng().below(8) {
            0 => run.cluster.kill(sentinel, CrashKind::Power),
            1 => run.cluster.freeze(sentinel),
            2 => self.0.plan_crash(run.cluster),
            3 | 4 if self.knows_all_servers(run) => run.change_servers(),
            _ => self.request_failover(run, sentinel),
        }
    }

    fn on_repair(&mut self, run: &mut Run<'_>) {
        // Sentinels learn of a replica only from its primary. So the operator tells a new one of a failover.
        let Some(newest) = run.servers().pop() else {
            return;
        };
        if !self.knows_all_servers(run)
            && let Some(primary) = MonitoredGroup::named(run.cluster, self.0.sentinels[0])
            && let Some((ip, port)) = primary.split_once(':')
            && primary != run.cluster.address(newest).to_string()
        {
            run.order(newest, &["REPLICAOF", ip, port]);
        }
    }

    /// A majority of the sentinels must know these servers, and reach them and each other.
    fn can_fail_over(&mut self, run: &mut Run<'_>, majority: &[NodeId]) -> bool {
        let mut sentinels = self.alert_sentinels(run.cluster);
        sentinels.retain(|sentinel| {
            let mut servers = majority.iter();
            servers.all(|server| knows(run.cluster, *sentinel, *server))
        });
        subsets(&sentinels).into_iter().any(|voters| {
            let machines = Vec::from_iter(voters.iter().copied().chain(majority).copied());
            voters.len() > self.0.sentinels.len() / 2 && are_connected(run.cluster, &machines)
        })
    }

    /// A client such as redis-py believes the first sentinel that calls its primary healthy.
    fn leads_clients_to(&mut self, run: &mut Run<'_>, primary: NodeId) -> bool {
        let sentinels = self.alert_sentinels(run.cluster).into_iter();
        let named: Vec<String> = sentinels
            .filter_map(|sentinel| MonitoredGroup::named_as_healthy(run.cluster, sentinel))
            .collect();
        let primary = run.cluster.address(primary).to_string();
        !named.is_empty() && named.iter().all(|address| *address == primary)
    }
}

impl Sentinels {
    /// Such a failover has no election. So it runs alone: otherwise two sentinels could use the same epoch.
    fn request_failover(&self, run: &mut Run<'_>, sentinel: NodeId) {
        run.cluster.repair_all();
        run.cluster.run_for(HELLO);
        if run.shards[0].serves(run.cluster) {
            run.order(sentinel, &["SENTINEL", "FAILOVER", NAME]);
            run.cluster.run_for(HELLO);
        }
    }

    /// Whether each sentinel knows the server that was added last.
    fn knows_all_servers(&self, run: &mut Run<'_>) -> bool {
        let newest = run.servers().pop().expect("a shard has servers");
        let mut sentinels = self.0.sentinels.iter();
        sentinels.all(|sentinel| knows(run.cluster, *sentinel, newest))
    }

    /// The sentinels that run, and are not in TILT mode.
    fn alert_sentinels(&self, cluster: &mut Cluster) -> Vec<NodeId> {
        let mut sentinels = self.0.sentinels.clone();
        sentinels.retain(|sentinel| cluster.is_running(*sentinel));
        sentinels.retain(|sentinel| {
            let info = cluster.ask(*sentinel, &["INFO", "sentinel"]);
            info.is_some_and(|info| field(&info.text(), "sentinel_tilt") == "0")
        });
        sentinels
    }
}

/// Whether a sentinel watches this server, in any role.
fn knows(cluster: &mut Cluster, sentinel: NodeId, server: NodeId) -> bool {
    let address = cluster.address(server).to_string();
    let replicas = cluster.ask(sentinel, &["SENTINEL", "REPLICAS", NAME]);
    let replicas = replicas.map(|reply| reply.encode()).unwrap_or_default();
    String::from_utf8_lossy(&replicas).contains(&address)
        || MonitoredGroup::named(cluster, sentinel) == Some(address)
}
