//! Hash slots move key by key while replicas take over, as `redis-cli --cluster reshard` and `fix` do it.

use super::slot_moves::{KEYS, SAFE, count, draw, fill, outlive_fault};
use super::slot_servers::{SlotServers, ask};
use super::slot_takeovers::{ONE_REPLICA, disturb, ensure_clean, own_line, owners};
use super::{ensure_nothing_lost, run, run_more};
use dovetail_base::Micros;
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind};
use std::collections::BTreeSet;

const SECOND: Micros = Micros::from_secs(1);
const WRITERS: usize = 5;
/// The number of slots that move one after the other.
const SLOTS_PER_MOVE: usize = 4;

/// An operator, who gives up as soon as a command fails.
struct Operator<'a> {
    group: &'a SlotServers,
    /// After so many steps, a node is disturbed.
    steps_left: usize,
    victim: usize,
}

impl Operator<'_> {
    fn say(&mut self, cluster: &mut Cluster, node: usize, words: &str) -> Result<Value, String> {
        let node = self.group.nodes[node];
        let words: Vec<&str> = words.split(' ').collect();
        self.steps_left = self.steps_left.wrapping_sub(1);
        if self.steps_left == 0 {
            // The command is on its way, or the node executes it.
            let sent = cluster.post(node, &words);
            let span = Micros(cluster.rng().below(2_000));
            cluster.run_for(span);
            disturb(cluster, self.group, self.victim);
            drop(sent);
            return Err(format!("{words:?} is interrupted"));
        }
        match cluster.ask(node, &words) {
            Some(reply) if !reply.is_error() => Ok(reply),
            reply => Err(format!("{words:?} to {}: {reply:?}", cluster.name(node))),
        }
    }

    /// Moves a slot with its keys.
    fn reshard(
        &mut self,
        cluster: &mut Cluster,
        slot: u16,
        pair: [usize; 2],
    ) -> Result<(), String> {
        self.move_keys(cluster, slot, pair)?;
        let [from, to] = pair;
        let target = ask(cluster, self.group.nodes[to], "MYID");
        for node in [to, from] {
            self.say(
                cluster,
                node,
                &format!("CLUSTER SETSLOT {slot} NODE {target}"),
            )?;
        }
        Ok(())
    }

    /// Moves the keys of a slot, which still belongs to the same node.
    fn move_keys(
        &mut self,
        cluster: &mut Cluster,
        slot: u16,
        pair: [usize; 2],
    ) -> Result<(), String> {
        let [from, to] = pair;
        let [source, target] = pair.map(|node| ask(cluster, self.group.nodes[node], "MYID"));
        cluster.log_event(&format!("slot {slot} moves from n{from} to n{to}"));
        self.say(
            cluster,
            to,
            &format!("CLUSTER SETSLOT {slot} IMPORTING {source}"),
        )?;
        self.say(
            cluster,
            from,
            &format!("CLUSTER SETSLOT {slot} MIGRATING {target}"),
        )?;
        // An interrupted move may have left older values there.
        self.send_keys(cluster, slot, pair, "REPLACE ")
    }

    fn send_keys(
        &mut self,
        cluster: &mut Cluster,
        slot: u16,
        pair: [usize; 2],
        option: &str,
    ) -> Result<(), String> {
        let [from, to] = pair;
        let address = cluster.address(self.group.nodes[to]);
        loop {
            let keys = self.say(cluster, from, &format!("CLUSTER GETKEYSINSLOT {slot} 3"))?;
            let keys: Vec<String> = keys.items().iter().flatten().map(Value::text).collect();
            if keys.is_empty() {
                return Ok(());
            }
            let ip = address.ip();
            let port = address.port();
            let keys = keys.join(" ");
            let words = format!("MIGRATE {ip} {port}  0 2000 {option}KEYS {keys}");
            self.say(cluster, from, &words)?;
        }
    }

    /// Finishes the move of a slot that was interrupted, or brings its keys back to the owner. No client writes.
    fn fix(&mut self, cluster: &mut Cluster, slot: u16) -> Result<(), String> {
        let primaries = owners(cluster, self.group);
        let nodes = &self.group.nodes;
        let lines: Vec<String> = nodes.iter().map(|node| own_line(cluster, *node)).collect();
        let owner = primaries
            .iter()
            .copied()
            .find(|index| owns(&lines[*index], slot));
        let owner = owner.ok_or_else(|| format!("slot {slot} has no owner: {lines:#?}"))?;
        let leaving = lines[owner].split(&format!("[{slot}->-")).nth(1);
        let target = leaving.and_then(|rest| rest.split(']').next());
        let target = target.and_then(|id| lines.iter().position(|line| line.starts_with(id)));
        if let Some(target) = target {
            return self.reshard(cluster, slot, [owner, target]);
        }
        for other in primaries.into_iter().filter(|other| *other != owner) {
            if lines[other].contains(&format!("[{slot}-<-")) {
                self.send_keys(cluster, slot, [other, owner], "")?;
                self.say(cluster, other, &format!("CLUSTER SETSLOT {slot} STABLE"))?;
            }
        }
        Ok(())
    }
}

/// An operator whom nothing disturbs.
const fn operator(group: &SlotServers) -> Operator<'_> {
    Operator {
        group,
        steps_left: 0,
        victim: 0,
    }
}

/// Whether a line of CLUSTER NODES has this slot.
fn owns(line: &str, slot: u16) -> bool {
    let ranges = line
        .split(' ')
        .skip(8)
        .filter(|range| !range.starts_with('['));
    let mut ranges = ranges.map(|range| range.split_once('-').unwrap_or((range, range)));
    ranges.any(|(first, last)| {
        let [first, last] = [first, last].map(|slot| slot.parse().expect("a slot"));
        (first..=last).contains(&slot)
    })
}

/// The slots that have keys.
fn used_slots() -> BTreeSet<u16> {
    let writers = (0..WRITERS).map(|writer| format!("w{writer}"));
    let keys = (0..KEYS).map(|key| format!("k{key}"));
    writers
        .chain(keys)
        .map(|key| slot_of(key.as_bytes()))
        .collect()
}

/// Moves some slots. Something happens to one of the two nodes. Those whose move is interrupted stay as they are: before another
/// move, an operator would finish that one.
fn move_some(cluster: &mut Cluster, group: &SlotServers, whole: &mut BTreeSet<u16>) {
    let owners = owners(cluster, group);
    let pair = [0, 1].map(|_| owners[draw(cluster, owners.len())]);
    if pair[0] == pair[1] {
        return disturb(cluster, group, pair[0]);
    }
    let mut operator = Operator {
        group,
        steps_left: 1 + draw(cluster, 8 * SLOTS_PER_MOVE),
        victim: pair[draw(cluster, 2)],
    };
    let line = own_line(cluster, group.nodes[pair[0]]);
    // Those of the writers come first.
    let mut slots: Vec<u16> = whole
        .iter()
        .copied()
        .filter(|slot| owns(&line, *slot))
        .collect();
    let is_written =
        |slot: &u16| (0..WRITERS).any(|writer| slot_of(format!("w{writer}").as_bytes()) == *slot);
    slots.sort_by_key(|slot| !is_written(slot));
    for slot in slots.into_iter().take(SLOTS_PER_MOVE) {
        if let Err(why) = operator.reshard(cluster, slot, pair) {
            whole.remove(&slot);
            return cluster.log_event(&why);
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_write_is_lost_when_replicas_take_over_while_keys_move() {
    run_more(1, 1440, &|cluster| {
        let mut group = SlotServers::new(cluster, 3, 3, &[SAFE, ONE_REPLICA].concat());
        fill(cluster, &group.nodes);
        group.add_writers(cluster, WRITERS);
        let mut whole = used_slots();
        for _ in 0..by_depth(1, 4) {
            move_some(cluster, &group, &mut whole);
            outlive_fault(cluster);
        }
        group.come_to_rest(cluster)?;
        let mut operator = operator(&group);
        for slot in used_slots() {
            operator.fix(cluster, slot)?;
        }
        cluster.run_for(SECOND);
        ensure_nothing_lost(&group.lost_writes(cluster)?)?;
        ensure_clean(cluster, &group)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn keys_that_come_back_outlive_a_primary_whose_replica_has_heard_nothing_of_it() {
    run(2, &|cluster| {
        let group = SlotServers::new(cluster, 3, 3, &SAFE);
        fill(cluster, &group.nodes);
        cluster.run_for(SECOND);
        let mut operator = operator(&group);
        let line = own_line(cluster, group.nodes[0]);
        let slots: Vec<u16> = (0..KEYS)
            .map(|key| slot_of(format!("k{key}").as_bytes()))
            .filter(|slot| owns(&line, *slot))
            .take(SLOTS_PER_MOVE)
            .collect();
        // The replica hears only its primary, which says nothing of the slots of others.
        let others = [1, 2, 4, 5].map(|index: usize| group.nodes[index]);
        cluster.partition(&[group.nodes[3]], &others, Traffic::Held);
        for slot in &slots {
            operator.reshard(cluster, *slot, [0, 1])?;
            operator.move_keys(cluster, *slot, [1, 0])?;
        }
        assert_eq!(count(cluster, &group.nodes[..3]), KEYS);
        cluster.repair_all();
        cluster.run_for(SECOND);
        cluster.kill(group.nodes[0], CrashKind::Power);
        cluster.run_for(Micros::from_secs(5));
        assert!(own_line(cluster, group.nodes[3]).contains("master"));
        cluster.repair_all();
        cluster.run_for(Micros::from_secs(5));
        for slot in slots {
            operator.fix(cluster, slot)?;
        }
        ensure_clean(cluster, &group)
    });
}

/// All keys of a slot have moved from n0 to n1, whose replica is n4. Returns the slot.
fn move_one(cluster: &mut Cluster, group: &SlotServers) -> Result<u16, String> {
    fill(cluster, &group.nodes);
    cluster.run_for(SECOND);
    let line = own_line(cluster, group.nodes[0]);
    let slot = used_slots().into_iter().find(|slot| owns(&line, *slot));
    let slot = slot.ok_or("n0 has no keys")?;
    operator(group).move_keys(cluster, slot, [0, 1])?;
    Ok(slot)
}

#[test]
fn a_slot_that_has_arrived_outlives_a_primary_that_could_tell_only_its_replica() {
    run(2, &|cluster| {
        let group = SlotServers::new(cluster, 3, 3, &[SAFE, ONE_REPLICA].concat());
        let slot = move_one(cluster, &group)?;
        let [target, replica] = [group.nodes[1], group.nodes[4]];
        let others = [0, 2, 3, 5].map(|index: usize| group.nodes[index]);
        cluster.partition(&[target], &others, Traffic::Held);
        let id = ask(cluster, target, "MYID");
        operator(&group).say(cluster, 1, &format!("CLUSTER SETSLOT {slot} NODE {id}"))?;
        cluster.kill(target, CrashKind::Power);
        cluster.run_for(Micros::from_secs(5));
        let line = own_line(cluster, replica);
        assert!(owns(&line, slot), "n4 serves slot {slot}: {line}");
        cluster.repair_all();
        ensure_clean(cluster, &group)
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_could_tell_nobody_of_a_slot_follows_the_replica_that_has_replaced_it() {
    run(2, &|cluster| {
        let group = SlotServers::new(cluster, 3, 3, &[SAFE, ONE_REPLICA].concat());
        let slot = move_one(cluster, &group)?;
        let target = group.nodes[1];
        let others = [0, 2, 3, 4, 5].map(|index: usize| group.nodes[index]);
        cluster.partition(&[target], &others, Traffic::Held);
        let id = ask(cluster, target, "MYID");
        let order = format!("CLUSTER SETSLOT {slot} NODE {id}");
        let order: Vec<&str> = order.split(' ').collect();
        let sent = cluster.post(target, &order);
        cluster.run_for(Micros::from_secs(5));
        drop(sent);
        cluster.repair_all();
        cluster.run_for(Micros::from_secs(5));
        let line = own_line(cluster, target);
        assert!(line.contains("slave"), "n1 follows n4: {line}");
        operator(&group).fix(cluster, slot)?;
        ensure_clean(cluster, &group)
    });
}
