//! Slots move between the shards of a cluster, and a fault hits the source or the target near the handover.

use super::cluster::{Bus, create};
use super::hold;
use super::options::Options;
use super::run::{Run, Setting};
use crate::clusters::slot_moves::{is_over, states};
use crate::clusters::slot_servers::ask;
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

const FAULTS: u32 = 10;
/// Only a shard with so many slots gives half of them away. So clients keep writing to each shard.
const SLOTS_MIN: usize = 5_000;
/// The states of the source's job in which a fault may begin.
const MOMENTS: [&str; 5] = [
    "snapshotting",
    "failover-paused",
    "failover-granted",
    "failover-granted",
    "success",
];

#[test]
fn histories_are_linearizable_while_slots_move() {
    hold(1, 400, judge);
}

fn judge(cluster: &mut Cluster, options: Options) -> Result<Verdict, String> {
    create(cluster, options).judge(&mut Moves, by_depth(2, FAULTS))
}

struct Moves;

impl Setting for Moves {
    const PACE: Micros = Bus::PACE;
    const RECOVERY: Micros = Bus::RECOVERY;
    const OUTAGE_MAX: Option<Micros> = Bus::OUTAGE_MAX;
    const REDIRECTS: bool = true;
    const OWN_FAULTS: u64 = 45;

    fn disturb(&mut self, run: &mut Run<'_>) {
        let from = run.any_shard();
        let to = (from + run.any(&[1, 2])) % run.shards.len();
        let [source, target] = [from, to].map(|shard| run.primary(shard));
        let shard = run.any(&[from, to]);
        let primary = run.primary(shard);
        let replica = run.any(&run.shards[shard].others(primary));
        if run.one_in(3) {
            // It hears nothing of the new owner, and may claim the old slots later.
            run.isolate(replica);
        }
        if !begin_move(run, source, target) {
            return Bus.disturb(run);
        }
        let moment = run.any(&MOMENTS);
        run.cluster
            .run_until(Micros::from_millis(300), Micros(50), &mut |cluster| {
                let latest = states(cluster, source).into_iter().next();
                latest.is_none_or(|state| state == moment || is_over(&state))
            });
        run.pause(Micros::from_millis(2));
        match run.cluster.rng().below(8) {
            0 | 1 => run.isolate(primary),
            2 => run.crash(shard, primary, Self::PACE),
            3 => run.freeze(primary, self, true),
            4 => run.cut(&[source], &[target]),
            5 => {
                // The primary goes on alone, and tells the other shards what no majority will confirm.
                let replicas = run.shards[shard].others(primary);
                run.cluster.partition(&[primary], &replicas, Traffic::Held);
            }
            _ => run.order(replica, &["CLUSTER", "FAILOVER", "TAKEOVER"]),
        }
        if run.one_in(4) {
            run.pause(Self::PACE);
            run.order(replica, &["CLUSTER", "FAILOVER", "TAKEOVER"]);
        }
    }
}

/// Asks `source` to give the first or the second half of its slots to `target`. Returns whether it has accepted.
fn begin_move(run: &mut Run<'_>, source: NodeId, target: NodeId) -> bool {
    let nodes = ask(run.cluster, source, "NODES");
    let own = nodes.lines().find(|line| line.contains("myself,master"));
    let ranges = own.into_iter().flat_map(|line| line.split(' ').skip(8));
    let slots = ranges.flat_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let [first, last] = [first, last].map(|slot| slot.parse::<u16>().expect("a slot"));
        first..=last
    });
    let slots: Vec<u16> = slots.collect();
    // The slots of an unfinished job may be gone already.
    let is_idle = states(run.cluster, source).iter().all(|it| is_over(it));
    if slots.len() < SLOTS_MIN || !is_idle {
        return false;
    }
    let half = run.any(&<[&[u16]; 2]>::from(slots.split_at(slots.len() / 2)));
    let ranges = half.chunk_by(|slot, next| slot + 1 == *next);
    let ranges = ranges.map(|range| format!("{} {}", range[0], range[range.len() - 1]));
    let ranges = ranges.collect::<Vec<_>>().join(" ");
    let id = ask(run.cluster, target, "MYID");
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {ranges} NODE {id}");
    let reply = run
        .cluster
        .ask(source, &request.split(' ').collect::<Vec<_>>());
    let [from, to] = [source, target].map(|node| run.cluster.name(node));
    let event = format!("slots {ranges} move from {from} to {to}: {reply:?}");
    run.cluster.log_event(&event);
    reply == Some(Value::ok())
}
