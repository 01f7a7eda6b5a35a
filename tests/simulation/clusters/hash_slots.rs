//! Nodes that share the hash slots, under all kinds of faults.

use super::run;
use super::sentinel_failover::{any, split};
use super::slot_group::SlotGroup;
use dovetail_base::Micros;
use dovetail_cluster::{FailoverMode, SLOTS, SlotChange};
use dovetail_tests::setup::is_long;
use dovetail_tests::sim::cluster::{BusProgram, Cluster, CrashAtSave, CrashKind};

const SECOND: Micros = Micros::from_secs(1);
/// The longest time until all nodes agree after the last fault.
const AGREEMENT: Micros = Micros::from_secs(60);

fn draw(cluster: &mut Cluster, below: usize) -> usize {
    let number = cluster.rng().below(u64::try_from(below).expect("small"));
    usize::try_from(number).expect("small")
}

/// Moves a slot from its owner to another primary, as `redis-cli --cluster reshard` does.
fn move_slot(cluster: &mut Cluster, group: &SlotGroup) {
    let slot = u16::try_from(draw(cluster, usize::from(SLOTS))).expect("a slot");
    let to = draw(cluster, group.nodes.len());
    let Some(from) = group.agreed_owner(cluster, slot).filter(|from| *from != to) else {
        return;
    };
    if cluster.is_alive(group.nodes[to]) && group.programs[to].view().me().primary.is_none() {
        reassign(cluster, group, slot, [from, to]);
    }
}

/// Moves a slot. The operator gives up as soon as a node does not answer.
fn reassign(cluster: &mut Cluster, group: &SlotGroup, slot: u16, [from, to]: [usize; 2]) {
    cluster.log_event(&format!("slot {slot} moves from n{from} to n{to}"));
    let source = &group.programs[from];
    let target = &group.programs[to];
    let [from_id, to_id] = [source.id(), target.id()];
    let steps = [
        (to, SlotChange::Importing(from_id)),
        (from, SlotChange::Migrating(to_id)),
        (to, SlotChange::Owner(to_id)),
        (from, SlotChange::Owner(to_id)),
    ];
    for (node, change) in steps {
        if !cluster.is_alive(group.nodes[node]) {
            return;
        }
        // A failover may have made it a replica meanwhile.
        let done = group.programs[node].with(|bus| bus.set_slot(slot, change, false));
        if let Err(why) = done {
            cluster.log_event(&format!("n{node} refuses {change:?}: {why}"));
            return;
        }
        if !is_saved(cluster, group, node) {
            cluster.log_event(&format!("n{node} does not answer {change:?}"));
            return;
        }
        let span = Micros(cluster.rng().below(50_000));
        cluster.run_for(span);
    }
}

/// Waits until a node has all changes on disk. Operators get the reply to their commands only then.
fn is_saved(cluster: &mut Cluster, group: &SlotGroup, node: usize) -> bool {
    let program = &group.programs[node];
    let version = program.with(|bus| bus.next_version());
    let mut is_alive = true;
    let is_over = cluster.run_until(SECOND, Micros(200), &mut |cluster| {
        is_alive = cluster.is_alive(group.nodes[node]);
        !is_alive || program.with(|bus| bus.saved_version() >= version)
    });
    is_over && is_alive
}

fn disturb(cluster: &mut Cluster, group: &SlotGroup) {
    let index = draw(cluster, group.nodes.len());
    let node = group.nodes[index];
    let program = &group.programs[index];
    match cluster.rng().below(13) {
        0 => cluster.kill(node, CrashKind::Process),
        1 | 2 => cluster.kill(node, CrashKind::Power),
        3 => {
            cluster.freeze(node);
            let span = Micros(cluster.rng().below(4 * SECOND.0));
            cluster.run_for(span);
            cluster.unfreeze(node);
        }
        4 => {
            let ahead = i64::try_from(cluster.rng().below(6_000_000)).expect("small");
            cluster.set_clock(node, ahead - 3_000_000, ahead / 3_000 - 1_000);
        }
        5 | 6 if cluster.is_alive(node) => {
            let mode = match cluster.rng().below(3) {
                0 => FailoverMode::Force,
                _ => FailoverMode::Complete,
            };
            let answer = program.with(|bus| bus.failover(mode));
            cluster.log_event(&format!(
                "n{index} gets CLUSTER FAILOVER {mode:?}: {answer:?}"
            ));
        }
        7 => {
            let crash = CrashAtSave {
                saves_before: cluster.rng().below(8),
                is_written: cluster.rng().below(2) == 0,
            };
            cluster.log_event(&format!("n{index} will crash: {crash:?}"));
            program.plan_crash(crash);
        }
        12 => {
            cluster.log_event(&format!("n{index} cannot write its file"));
            program.protect_file();
        }
        8 => {
            let other = any(cluster, &group.nodes);
            if other != node {
                cluster.reset_connections(node, other);
            }
        }
        _ => split(cluster),
    }
}

/// Lets a cluster live through random faults. Then all nodes must agree again.
fn live(cluster: &mut Cluster, group: &SlotGroup, faults: usize) -> Result<(), String> {
    for _ in 0..faults {
        let span = Micros(cluster.rng().below(3 * SECOND.0));
        cluster.run_for(span);
        disturb(cluster, group);
        if cluster.rng().below(3) == 0 {
            move_slot(cluster, group);
        }
        let span = Micros(cluster.rng().below(4 * SECOND.0));
        cluster.run_for(span);
        if cluster.rng().below(3) > 0 {
            cluster.repair_all();
        }
    }
    cluster.repair_all();
    group.settle(cluster, AGREEMENT)
}

#[test]
fn small_clusters_agree_again_after_any_faults() {
    run(6, &|cluster| {
        let primaries = 3 + draw(cluster, 2);
        let replicas = draw(cluster, 6);
        let group = SlotGroup::new(cluster, primaries, replicas, &SlotGroup::settings());
        live(cluster, &group, 8)
    });
}

#[test]
fn a_slot_has_one_owner_whenever_a_node_crashes_while_it_moves() {
    run(1, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 0, &SlotGroup::settings());
        // Each version is written twice: to the journal, and to `nodes.conf`.
        for (slot, crashing) in (0..).zip([1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 0, 0]) {
            for is_written in [false, true] {
                group.programs[crashing].plan_crash(CrashAtSave {
                    saves_before: u64::from(slot % 6),
                    is_written,
                });
                let slot = 2 * slot + u16::from(is_written);
                reassign(cluster, &group, slot, [0, 1]);
                cluster.repair_all();
                group.settle(cluster, AGREEMENT)?;
            }
        }
        Ok(())
    });
}

#[test]
fn an_elected_replica_keeps_the_slots_although_its_former_primary_has_the_same_epoch() {
    run(2, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        let (alone, others) = group.nodes.split_at(1);
        cluster.partition(alone, others, dovetail_tests::sim::Traffic::Held);
        let [own, source] = [0, 1].map(|index: usize| group.programs[index].id());
        for change in [SlotChange::Importing(source), SlotChange::Owner(own)] {
            let done = group.programs[0].with(|bus| bus.set_slot(SLOTS / 2, change, false));
            done.map_err(|why| why.to_string())?;
            assert!(is_saved(cluster, &group, 0));
        }
        cluster.run_for(Micros::from_secs(4));
        let epoch = |index: usize| {
            let own = group.programs[index].with(|bus| bus.record().nodes.swap_remove(0));
            own.config_epoch
        };
        assert_eq!(epoch(0), epoch(3), "{}", group.describe(cluster));
        cluster.repair_all();
        group.settle(cluster, AGREEMENT)?;
        // The elected one has what clients have written meanwhile.
        assert_eq!(group.agreed_owner(cluster, 0), Some(3));
        Ok(())
    });
}

#[test]
fn a_cluster_of_50_nodes_agrees_again_after_any_faults() {
    // It takes minutes.
    if !is_long() {
        return;
    }
    run(1, &|cluster| {
        let group = SlotGroup::new(cluster, 20, 30, &SlotGroup::settings());
        cluster.check_data_after(1_000);
        live(cluster, &group, 4)
    });
}

#[test]
fn a_killed_primary_is_replaced_within_a_second_after_the_timeout() {
    run(3, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        cluster.run_for(SECOND);
        cluster.kill(group.nodes[0], CrashKind::Power);
        let limit = SlotGroup::settings().node_timeout.plus(SECOND);
        let pace = Micros::from_millis(10);
        if cluster.run_until(limit, pace, &mut |it| group.agreed_owner(it, 0) == Some(3)) {
            Ok(())
        } else {
            Err(format!("no new primary:\n{}", group.describe(cluster)))
        }
    });
}

#[test]
fn a_manual_failover_stops_writes_for_less_than_20_ms() {
    run(3, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        group.programs.iter().for_each(BusProgram::use_quick_disk);
        let primary = &group.programs[0];
        let replica = &group.programs[3];
        let answer = replica.with(|bus| bus.failover(FailoverMode::Complete));
        answer.map_err(|why| why.to_string())?;
        let limit = Micros::from_millis(200);
        let pace = Micros(100);
        let is_paused = cluster.run_until(limit, pace, &mut |_| primary.view().must_pause_writes);
        let paused_at = cluster.now();
        let is_over = cluster.run_until(limit, pace, &mut |it| {
            group.agreed_owner(it, 0) == Some(3) && !primary.view().must_pause_writes
        });
        let pause = cluster.now().minus(paused_at);
        if is_paused && is_over && pause < Micros::from_millis(20) {
            Ok(())
        } else {
            Err(format!("{pause:?}:\n{}", group.describe(cluster)))
        }
    });
}

#[test]
fn a_replica_moves_to_a_primary_that_has_lost_its_own() {
    run(2, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 4, &SlotGroup::settings());
        // n3 and n6 copy n0, n4 copies n1.
        cluster.kill(group.nodes[4], CrashKind::Power);
        let orphan = group.programs[1].id();
        let has_moved = cluster.run_until(Micros::from_secs(20), SECOND, &mut |_| {
            let movers = [3, 6].map(|index: usize| group.programs[index].view().me().primary);
            movers.contains(&Some(orphan))
        });
        if has_moved {
            Ok(())
        } else {
            Err(group.describe(cluster))
        }
    });
}

#[test]
fn a_former_primary_follows_its_successor_although_a_slot_has_moved_elsewhere() {
    run(4, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        let [source, target] = [0, 1].map(|index: usize| group.programs[index].id());
        cluster.kill(group.nodes[0], CrashKind::Power);
        for change in [SlotChange::Importing(source), SlotChange::Owner(target)] {
            let done = group.programs[1].with(|bus| bus.set_slot(0, change, false));
            done.map_err(|why| why.to_string())?;
            assert!(is_saved(cluster, &group, 1));
        }
        cluster.run_for(Micros::from_secs(5));
        cluster.repair_all();
        group.settle(cluster, AGREEMENT)?;
        assert_eq!(group.agreed_owner(cluster, 0), Some(1));
        let primary = group.programs[0].view().me().primary;
        assert_eq!(primary, Some(group.programs[3].id()));
        Ok(())
    });
}

#[test]
fn a_primary_without_the_majority_refuses_clients() {
    run(2, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        let (alone, others) = group.nodes.split_at(1);
        cluster.partition(alone, others, dovetail_tests::sim::Traffic::Held);
        cluster.run_for(Micros::from_secs(3));
        assert!(
            !group.programs[0].view().is_ok,
            "{}",
            group.describe(cluster)
        );
        assert!(
            group.programs[1].view().is_ok,
            "{}",
            group.describe(cluster)
        );
        cluster.repair_all();
        group.settle(cluster, AGREEMENT)?;
        assert_eq!(group.agreed_owner(cluster, 0), Some(3));
        Ok(())
    });
}

#[test]
fn a_node_with_an_old_file_does_not_get_its_old_slots_back() {
    run(2, &|cluster| {
        let group = SlotGroup::new(cluster, 3, 3, &SlotGroup::settings());
        let old = group.programs[0].file();
        cluster.kill(group.nodes[0], CrashKind::Power);
        cluster.run_for(Micros::from_secs(5));
        group.programs[0].restore_file(old);
        cluster.repair_all();
        group.settle(cluster, AGREEMENT)?;
        assert_eq!(group.agreed_owner(cluster, 0), Some(3));
        Ok(())
    });
}

#[test]
fn another_cluster_at_a_former_address_is_not_taken_in() {
    run(2, &|cluster| {
        let settings = SlotGroup::settings();
        let group = SlotGroup::new(cluster, 3, 1, &settings);
        // The machine of n3 gets a new node, which belongs to nobody.
        cluster.kill(group.nodes[3], CrashKind::Process);
        group.programs[3].restore_file(String::new());
        cluster.start(group.nodes[3]);
        cluster.run_for(Micros::from_secs(10));
        assert_eq!(group.programs[3].view().nodes.len(), 1);
        let newcomer = group.programs[3].id();
        let knows = |index: usize| {
            let view = group.programs[index].view();
            view.nodes.iter().any(|node| node.id == newcomer)
        };
        assert!(
            ![0, 1, 2].into_iter().any(knows),
            "{}",
            group.describe(cluster)
        );
        Ok(())
    });
}
