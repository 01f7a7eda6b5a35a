//! A shard whose primary three sentinels nominate.

use super::options::Options;
use super::run::{Run, Setting};
use super::shard::{Server, Shard};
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
        let address = run.cluster.address(newest).to_string();
        self.0.sentinels.iter().all(|sentinel| {
            let replicas = run.cluster.ask(*sentinel, &["SENTINEL", "REPLICAS", NAME]);
            let replicas = replicas.map(|reply| reply.encode()).unwrap_or_default();
            String::from_utf8_lossy(&replicas).contains(&address)
                || MonitoredGroup::named(run.cluster, *sentinel).as_ref() == Some(&address)
        })
    }
}
