//! A shard without automatic failover, in which an adversary nominates any server at any time by `REPLICAOF`.

use super::options::Options;
use super::run::{Run, Setting};
use super::shard::{Server, Shard};
use crate::clusters::group::{Group, Topology};
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

const FAULTS: u32 = 12;
/// The longest time between the commands of one nomination.
const HESITATION: Micros = Micros::from_millis(20);

pub(super) fn judge(cluster: &mut Cluster, options: Options) -> Result<Verdict, String> {
    create(cluster, options).judge(&mut Adversary, FAULTS)
}

pub(super) fn create(cluster: &mut Cluster, options: Options) -> Run<'_> {
    let copies = options.copies;
    let group = options.with_lines(|lines| Group::new(cluster, copies, Topology::Star, lines));
    let shard = Shard::new(Server::all(&group.servers, &group.disks), copies);
    Run::new(cluster, options, vec![shard])
}

pub(super) struct Adversary;

impl Setting for Adversary {
    const PACE: Micros = Micros::from_millis(1500);
    const RECOVERY: Micros = Micros::from_secs(30);
    /// A silent connection is given up after 3 seconds, and a nominee may first try to copy from a server that is cut off.
    const OUTAGE_MAX: Option<Micros> = Some(Micros::from_secs(10));

    fn disturb(&mut self, run: &mut Run<'_>) {
        let one = run.any(&run.servers());
        let other = run.any(&run.shards[0].others(one));
        match run.cluster.rng().below(8) {
            0 => point(run, one, None),
            1 => point(run, one, Some(other)),
            2 => request_failover(run),
            3 | 4 => run.change_servers(),
            _ => {
                let mut followers = run.shards[0].others(one);
                followers.retain(|_| !run.one_in(3));
                nominate(run, one, &followers);
            }
        }
    }

    /// The old primary is not told, and the new one may lack writes.
    fn on_primary_hit(&mut self, run: &mut Run<'_>) {
        if run.one_in(4) {
            return;
        }
        let mut others = run.shards[0].others(run.primary(0));
        let nominee = run.any(&others);
        others.retain(|other| *other != nominee);
        run.pause(Micros::from_millis(300));
        nominate(run, nominee, &others);
    }

    /// One nomination of any server must be enough.
    fn on_repair(&mut self, run: &mut Run<'_>) {
        abort_failovers(run, &run.servers());
        let nominee = run.any(&run.servers());
        let nominee = run.any(&[nominee, run.primary(0)]);
        nominate(run, nominee, &run.shards[0].others(nominee));
    }

    /// One nomination within the majority must be enough, whatever the other servers do.
    fn on_outage(&mut self, run: &mut Run<'_>, majority: &[NodeId]) {
        abort_failovers(run, majority);
        let nominee = run.any(majority);
        let mut followers = majority.to_vec();
        followers.retain(|follower| *follower != nominee);
        nominate(run, nominee, &followers);
    }
}

/// A server refuses `REPLICAOF` while it hands over its role.
fn abort_failovers(run: &mut Run<'_>, servers: &[NodeId]) {
    // Commands that were sent before must not run after these.
    run.cluster.run_for(Micros::from_millis(10));
    for node in servers {
        run.order(*node, &["FAILOVER", "ABORT"]);
    }
    run.cluster.run_for(Micros::from_millis(10));
}

pub(super) fn nominate(run: &mut Run<'_>, nominee: NodeId, followers: &[NodeId]) {
    point(run, nominee, None);
    for follower in followers {
        run.pause(HESITATION);
        point(run, *follower, Some(nominee));
    }
}

/// Makes a server a replica of `primary`, or a primary. A restart may undo that.
fn point(run: &mut Run<'_>, node: NodeId, primary: Option<NodeId>) {
    match primary.map(|primary| run.cluster.address(primary)) {
        Some(at) => {
            let (ip, port) = (at.ip().to_string(), at.port().to_string());
            run.order(node, &["REPLICAOF", &ip, &port]);
        }
        None => run.order(node, &["REPLICAOF", "NO", "ONE"]),
    }
    if run.one_in(2) {
        run.order(node, &["CONFIG", "REWRITE"]);
    }
}

fn request_failover(run: &mut Run<'_>) {
    let primary = run.primary(0);
    let target = run.any(&run.shards[0].others(primary));
    let at = run.cluster.address(target);
    let (ip, port) = (at.ip().to_string(), at.port().to_string());
    let words = ["FAILOVER", "TIMEOUT", "300", "TO", &ip, &port, "FORCE"];
    let length = run.any(&[3, 6, 7]);
    run.order(primary, &words[..length]);
}
