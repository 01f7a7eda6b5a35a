//! A deposed primary undoes its unconfirmed writes by repairing keys (decision 0038).

mod members;
mod random_tails;

use super::script::say;
use dovetail_base::Micros;
use dovetail_simulator::parts::NetworkQuality;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};
use members::{Kind, Members};
use std::cell::Cell;

const MILLISECOND: Micros = Micros::from_millis(1);

/// Lets the primary run `setup` with the others and `tail` alone, and its successor run `news`. Returns the two.
fn depose(members: &mut Members<'_>, setup: &str, tail: &str, news: &str) -> [NodeId; 2] {
    let old = members.await_equality();
    members.say(old, setup);
    members.await_equality();

    members.isolate(old);
    members.say(old, tail);
    let new = members.primary_among(&members.others(old));
    members.say(new, news);
    [old, new]
}

/// Waits until all have the same data. Returns how many repairs and full resyncs that has taken.
fn rejoin(members: &mut Members<'_>) -> (u64, u64) {
    let (repairs, full_resyncs) = (members.repairs(), members.full_resyncs());
    members.await_equality();
    (
        members.repairs() - repairs,
        members.full_resyncs() - full_resyncs,
    )
}

/// Lets `old` begin its repair, and keeps its requests from arriving.
fn stall_repair(members: &mut Members<'_>, [old, new]: [NodeId; 2]) {
    let delay = Micros::from_millis(20);
    members.cluster.set_delay(old, new, delay..=delay);
    members.cluster.set_delay(new, old, delay..=delay);
    for other in members.others(old) {
        members.cluster.set_traffic(old, other, Traffic::Flows);
        members.cluster.set_traffic(other, old, Traffic::Flows);
    }
    members.until("the repair begins", MILLISECOND, &|members| {
        members.has_diverged(old)
    });
    members.cluster.set_traffic(old, new, Traffic::Held);
}

const SETUP: &str = "SET {k}count 5, RPUSH {k}a 1 2 3, HSET {k}gone f v, SET {k}ttl v EX 9999";
const TAIL: &str = "INCR {k}count, LPOP {k}a, DEL {k}gone, PERSIST {k}ttl, SADD {k}new m";
const NEWS: &str = "INCRBY {k}count 10, LMOVE {k}a {k}b LEFT LEFT, SET {k}other v";

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_was_cut_off_repairs_the_keys_of_its_tail() {
    for kind in [Kind::Plain, Kind::Tiered] {
        let cluster = &mut Cluster::new(0);
        let members = &mut Members::start(cluster, kind, &[]);
        let [old, _] = depose(members, SETUP, TAIL, NEWS);
        assert_eq!(rejoin(members), (1, 0));

        if kind == Kind::Plain {
            let read = "READONLY, GET {k}count, LRANGE {k}b 0 -1, EXISTS {k}gone, EXISTS {k}new";
            assert_eq!(say(members.cluster, old, read), "+OK $2 15 *1 $1 1 :1 :0");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_was_killed_finds_its_tail_in_the_aof() {
    for kind in [Kind::Plain, Kind::InCluster] {
        let cluster = &mut Cluster::new(0);
        let members = &mut Members::start(cluster, kind, &[]);
        let [old, _] = depose(members, SETUP, TAIL, NEWS);
        members.cluster.kill(old, CrashKind::Process);
        assert_eq!(rejoin(members), (1, 0));

        // Its AOF now has the repaired data, and their offset.
        members.cluster.kill(old, CrashKind::Power);
        assert_eq!(rejoin(members), (0, 0));
    }
}

#[test]
fn keys_are_repaired_in_all_databases() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let setup = "SET a 0, SELECT 1, SET b 1";
    let tail = "SELECT 1, MOVE b 2, SELECT 0, COPY a c DB 1";
    depose(members, setup, tail, "SELECT 1, INCR b, COPY b d DB 2");
    assert_eq!(rejoin(members), (1, 0));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_command_that_uses_more_than_its_keys_needs_a_full_resync() {
    let series = "TS.CREATE a, TS.CREATE b, TS.CREATERULE a b AGGREGATION sum 10, TS.ADD a 1 1";
    let list = "RPUSH list a, SET a 1";
    for (setup, tail, news) in [
        (list, "FLUSHALL", "SET b 1"),
        (list, "SWAPDB 0 1", "SET b 1"),
        (list, "INCR a", "SORT list BY nosort GET * STORE b"),
        (list, "FT.CREATE index SCHEMA f TEXT", "SET b 1"),
        (series, "TS.ADD a 20 1", "SET c 1"),
        (series, "RENAME a c", "SET d 1"),
    ] {
        let cluster = &mut Cluster::new(0);
        let members = &mut Members::start(cluster, Kind::Plain, &[]);
        depose(members, setup, tail, news);
        assert_eq!(rejoin(members), (0, 1), "{tail}, and then {news}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn keys_that_make_each_other_diverge_are_restated_together() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let [old, new] = depose(members, "RPUSH a 1 2 3", "LPOP a", "SET b0 1");
    stall_repair(members, [old, new]);
    members.cluster.set_traffic(old, new, Traffic::Flows);

    members.until("the repair ends", MILLISECOND, &|members| {
        members.say(new, "LMOVE a b LEFT LEFT, LMOVE b a LEFT RIGHT");
        !members.has_diverged(old)
    });
    assert_eq!(members.repairs(), 1);
    members.await_equality();
}

/// The size of a list that does not fit into one slice of restatements.
const QUEUE_BYTES: u64 = 1_500_000;

/// Repairs the large list `a` while the primary keeps running `work`, which gets the numbers from 1 on. Returns how often
/// the list was restated, and the number of full resyncs.
fn repair_busy_queue(work: fn(u64) -> String) -> (u64, u64) {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    members.cluster.set_quality(NetworkQuality {
        late: 0,
        whole: 256,
        pipe_bytes: 4 << 20,
        ..NetworkQuality::default()
    });
    let primary = members.await_equality();
    let jobs = QUEUE_BYTES / 100;
    let fill = format!("for i = 1, {jobs} do redis.call('RPUSH', 'a', ('x'):rep(100)) end");
    members.cluster.ask(primary, &["EVAL", &fill, "0"]);

    let [old, new] = depose(members, "SET c 1", "LMOVE a b LEFT LEFT", "SET c 2");
    let offset = |members: &mut Members<'_>| -> u64 {
        let offset = members.info(new, "replication", "master_repl_offset");
        offset.parse().expect("a number")
    };
    let (start, full_resyncs) = (offset(members), members.full_resyncs());
    stall_repair(members, [old, new]);
    members.cluster.set_traffic(old, new, Traffic::Flows);

    let job = Cell::new(1);
    members.until("it has rejoined", MILLISECOND, &|members| {
        members.say(new, &work(job.replace(job.get() + 1)));
        !members.has_diverged(old)
    });
    members.await_equality();
    let copies = (offset(members) - start) / QUEUE_BYTES;
    (copies, members.full_resyncs() - full_resyncs)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_busy_queue_is_restated_once() {
    let work = |_| "LMOVE a b LEFT LEFT, LMOVE b a LEFT RIGHT".to_owned();
    assert_eq!(repair_busy_queue(work), (1, 0));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_repair_gives_up_on_a_queue_that_keeps_diverging() {
    // Each job comes back from a list that is newer than the last request of the repair.
    let work = |job: u64| format!("LMOVE a b{job} LEFT LEFT, LMOVE b{} a LEFT RIGHT", job - 1);
    let (copies, full_resyncs) = repair_busy_queue(work);
    assert!(copies <= 3, "the list was restated {copies} times");
    assert_eq!(full_resyncs, 1);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_server_neither_shows_nor_confirms_anything_during_its_repair() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let [old, new] = depose(members, SETUP, TAIL, NEWS);
    let position = members.info(old, "replication", "quorum_position");
    stall_repair(members, [old, new]);
    members.cluster.run_for(Micros::from_millis(50));

    assert_eq!(
        members.info(old, "replication", "quorum_position"),
        position
    );
    assert_eq!(members.info(old, "replication", "quorum_has_vote"), "0");
    assert!(say(members.cluster, old, "READONLY, GET {k}count").starts_with("+OK -READONLY"));
    assert!(say(members.cluster, old, "PSYNC ? -1").starts_with("-NOMASTERLINK"));
    assert!(say(members.cluster, new, "REPLCONF RESTATE a").starts_with("-ERR Only a replica"));
    assert_eq!(rejoin(members), (1, 0));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_server_that_crashes_during_its_repair_keeps_its_vote_and_gets_a_full_resync() {
    for rewrites in [false, true] {
        let cluster = &mut Cluster::new(0);
        let members = &mut Members::start(cluster, Kind::Plain, &[]);
        let [old, new] = depose(members, SETUP, TAIL, NEWS);
        stall_repair(members, [old, new]);
        if rewrites {
            members.say(old, "BGREWRITEAOF");
        }
        members.cluster.run_for(Micros::from_millis(200));

        members.cluster.kill(new, CrashKind::Process);
        members.cluster.kill(old, CrashKind::Power);
        members.cluster.start(old);
        members.until("it has loaded its AOF", MILLISECOND, &|members| {
            members.has_diverged(old)
        });
        let third = members.primary_among(&members.others(new));
        assert_ne!(third, old);
        members.await_equality();
        assert_eq!(members.repairs(), 0);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_server_refuses_backups_during_its_repair() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let [old, new] = depose(members, SETUP, TAIL, NEWS);
    stall_repair(members, [old, new]);

    for (request, code) in [
        (&["SAVE"][..], "TRYAGAIN"),
        (&["BGSAVE"], "TRYAGAIN"),
        (&["HOTBACKUP", "monday"], "NOMASTERLINK"),
    ] {
        let reply = members.cluster.ask(old, request).expect("it answers");
        assert!(reply.text().starts_with(code), "{request:?}: {reply}");
    }

    let rule = ["CONFIG", "SET", "save", "1 1"];
    let reply = members.cluster.ask(old, &rule).expect("it answers");
    assert_eq!(reply.text(), "OK");
    members.cluster.run_for(Micros::from_secs(3));
    assert!(members.has_diverged(old) && !members.has_snapshot(old));
    members.cluster.ask(old, &["SHUTDOWN", "SAVE"]);
    assert!(!members.cluster.is_running(old) && !members.has_snapshot(old));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_next_primary_completes_a_repair() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let [old, new] = depose(members, SETUP, TAIL, NEWS);
    stall_repair(members, [old, new]);
    members.cluster.kill(new, CrashKind::Process);

    let third = members.primary_among(&members.others(new));
    members.until("the two confirm a write", MILLISECOND, &|members| {
        say(members.cluster, third, "SET probe 1") == "+OK"
    });
    assert_eq!(members.repairs(), 1);
    members.await_equality();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_repair_begins_while_the_primary_needs_these_data_for_a_majority() {
    let cluster = &mut Cluster::new(0);
    let members = &mut Members::start(cluster, Kind::Plain, &[]);
    let [old, new] = depose(members, SETUP, TAIL, NEWS);
    members.cluster.run_for(Micros::from_millis(50));
    members.cluster.kill(new, CrashKind::Process);
    for other in members.others(old) {
        members.cluster.set_traffic(old, other, Traffic::Flows);
        members.cluster.set_traffic(other, old, Traffic::Flows);
    }

    let third = members.primary_among(&members.others(old));
    members.until("the two confirm a write", MILLISECOND, &|members| {
        say(members.cluster, third, "SET probe 1") == "+OK"
    });
    assert_eq!(members.repairs(), 0);
    members.await_equality();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_rounds_of_reads_leave_no_gap_in_the_backlog_on_disk() {
    let cluster = &mut Cluster::new(0);
    let lines = ["repl-backlog-size 16kb", "repl-ping-replica-period 1000"];
    let members = &mut Members::start(cluster, Kind::Plain, &lines);
    let primary = members.await_equality();
    let absent = members.others(primary)[0];
    members.cluster.kill(absent, CrashKind::Process);

    // The backlog drops blocks of 64 KB, and each round adds 37 bytes.
    for _ in 0..2500 {
        say(members.cluster, primary, "GET key");
    }
    members.say(primary, "SET key 1");
    assert_eq!(rejoin(members), (0, 0));
}
