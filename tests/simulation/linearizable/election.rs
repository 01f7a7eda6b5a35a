//! A shard whose members elect their own primary.

use super::options::{Durability, Mode, Options};
use super::run::{Run, Setting};
use super::shard::{Server, Shard};
use crate::clusters::run_more;
use crate::tiering::copy_files;
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_seam::disk::Disk as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::sim::{SimDisk, Traffic};
use std::path::Path;

const FAULTS: u32 = 12;
const LOOK: Micros = Micros::from_millis(10);
/// After a silent failure, the members need `quorum-election-timeout-ms` and some round trips and fsyncs.
const FAILOVER_MAX: Micros = Micros::from_millis(800);

pub(super) fn judge(cluster: &mut Cluster, options: Options) -> Result<Verdict, String> {
    let shard = Shard::new(start(cluster, &options), options.copies);
    Run::new(cluster, options, vec![shard]).judge(&mut Members, by_depth(4, FAULTS))
}

/// Starts servers that all have the same configuration.
pub(super) fn start(cluster: &mut Cluster, options: &Options) -> Vec<Server> {
    let addresses = cluster.next_addresses(options.copies);
    let addresses: Vec<_> = addresses.map(|ip| format!("{ip}:6379")).collect();
    let members = format!("quorum-members {}", addresses.join(" "));
    let no_aof = options.durability == Durability::NoAof;

    let mut add = |number| {
        let seed = cluster.rng().bits();
        let own = [members.as_str(), if no_aof { "appendonly no" } else { "" }];
        let program = options.with_lines(|lines| ServerProgram::new(seed, &[lines, &own].concat()));
        let disk = program.disk();
        let node = cluster.add(&format!("s{number}"), Box::new(program));
        Server { node, disk }
    };
    (0..options.copies).map(&mut add).collect()
}

pub(super) struct Members;

impl Setting for Members {
    const PACE: Micros = Micros::from_millis(1500);
    const RECOVERY: Micros = Micros::from_secs(15);
    const OUTAGE_MAX: Option<Micros> = Some(Micros::from_secs(5));
    const OWN_FAULTS: u64 = 4;

    fn disturb(&mut self, run: &mut Run<'_>) {
        let primary = run.primary(0);
        let replica = run.any(&run.shards[0].others(primary));
        match run.cluster.rng().below(4) {
            0 => run.order(primary, &["FAILOVER", "TIMEOUT", "300"]),
            1 => run.order(replica, &["SENTINEL", "FAILOVER", "mymaster"]),
            2 => run.order(primary, &["CLIENT", "KILL", "TYPE", "normal"]),
            _ => {
                let priority = run.any(&["1", "100", "200"]);
                run.order(replica, &["CONFIG", "SET", "replica-priority", priority]);
            }
        }
    }
}

/// Runs `test` on three durable members that serve. It gets the primary first.
pub(super) fn with_three(test: fn(&mut Cluster, [NodeId; 3]) -> Result<(), String>) {
    with_disks(|cluster, _, members| test(cluster, members));
}

fn with_disks(test: impl Fn(&mut Cluster, &Shard, [NodeId; 3]) -> Result<(), String> + Sync) {
    run_more(2, 20, &|cluster| {
        let mut options = Options::draw(cluster.rng());
        (options.mode, options.durability, options.copies) = (Mode::Quorum, Durability::Always, 3);
        let mut shard = Shard::new(start(cluster, &options), 3);
        if !cluster.run_until(Members::RECOVERY, LOOK, &mut |cluster| {
            shard.serves(cluster)
        }) {
            return Err("the shard does not start".to_owned());
        }

        let primary = await_write(cluster, &shard.nodes(), FAILOVER_MAX)?;
        let others = shard.others(primary);
        test(cluster, &shard, [primary, others[0], others[1]])
    });
}

/// The primary that `member` names to clients.
fn named_by(cluster: &mut Cluster, member: NodeId) -> Option<NodeId> {
    let reply = cluster.ask(member, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"])?;
    let is_named = |node: &NodeId| {
        let host = format!("\n{}\r", cluster.address(*node).ip());
        String::from_utf8_lossy(&reply.encode()).contains(&host)
    };
    cluster.nodes().find(is_named)
}

/// Waits until one of `members` names itself as the primary and acknowledges a write.
pub(super) fn await_write(
    cluster: &mut Cluster,
    members: &[NodeId],
    limit: Micros,
) -> Result<NodeId, String> {
    let deadline = cluster.now().plus(limit);
    while cluster.now() <= deadline {
        for &member in members {
            if named_by(cluster, member) == Some(member)
                && cluster.ask(member, &["SET", "key", "1"]) == Some(Value::ok())
            {
                return Ok(member);
            }
        }
        cluster.run_for(LOOK);
    }
    Err(format!("no write within {} ms", limit.as_millis()))
}

fn epoch(cluster: &mut Cluster, member: NodeId) -> String {
    cluster.field(member, "replication", "quorum_epoch")
}

#[test]
fn a_primary_whose_process_exits_is_replaced_without_waiting_for_the_timeout() {
    with_three(|cluster, [primary, one, other]| {
        cluster.kill(primary, CrashKind::Process);
        await_write(cluster, &[one, other], Micros::from_millis(300)).map(drop)
    });
}

#[test]
fn a_primary_that_is_cut_off_is_replaced_and_names_no_primary() {
    with_three(|cluster, [primary, one, other]| {
        cluster.partition(&[primary], &[one, other], Traffic::Held);
        let successor = await_write(cluster, &[one, other], FAILOVER_MAX)?;
        cluster.run_for(Micros::from_millis(200));
        assert_eq!(named_by(cluster, primary), None);

        cluster.repair_all();
        cluster.run_for(FAILOVER_MAX);
        assert_eq!(named_by(cluster, primary), Some(successor));
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_flapping_member_and_closed_connections_cause_no_new_epoch() {
    with_three(|cluster, [primary, one, other]| {
        let before = epoch(cluster, primary);
        for unreachable in [&[primary][..], &[primary, other], &[primary]] {
            cluster.partition(&[one], unreachable, Traffic::Held);
            cluster.run_for(Micros::from_secs(2));
            cluster.repair_all();
            cluster.run_for(Micros::from_secs(1));
            cluster.ask(primary, &["CLIENT", "KILL", "TYPE", "normal"]);
        }

        await_write(cluster, &[primary], LOOK)?;
        assert_eq!(
            [primary, one].map(|it| epoch(cluster, it)),
            [before.as_str(); 2]
        );
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn any_two_members_serve_after_a_power_failure_of_all() {
    with_three(|cluster, members| {
        for absent in members {
            members
                .iter()
                .for_each(|it| cluster.kill(*it, CrashKind::Power));
            let present: Vec<_> = members.into_iter().filter(|it| *it != absent).collect();
            present.iter().for_each(|it| cluster.start(*it));
            await_write(cluster, &present, Micros::from_secs(3))?;
            // A member that has just had a full resync keeps its vote only once it has rewritten its AOF.
            cluster.run_for(Micros::from_secs(2));
        }
        Ok(())
    });
}

/// Replaces the files on `disk` by those on `image`.
fn roll_back(disk: &SimDisk, image: &SimDisk) {
    let home = Path::new(SimDisk::HOME);
    for folder in [home, &home.join("appendonlydir")] {
        for name in image.clone().file_names(folder).unwrap_or_default() {
            let path = folder.join(name);
            if let Some(bytes) = image.peek(&path) {
                disk.put_file(&path, &bytes);
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_member_whose_files_were_rolled_back_has_no_vote() {
    with_disks(|cluster, shard, [primary, restored, other]| {
        cluster.run_for(Micros::from_secs(1));
        let image = copy_files(shard.disk(restored));

        // Only the primary and `restored` get the write, while `other` still hears the heartbeats of `restored`.
        cluster.partition(&[primary], &[other], Traffic::Held);
        assert_eq!(
            cluster.ask(primary, &["SET", "owner", "ann"]),
            Some(Value::ok())
        );
        cluster.run_for(Micros::from_millis(300));
        cluster.kill(restored, CrashKind::Power);
        cluster.kill(primary, CrashKind::Power);
        roll_back(shard.disk(restored), &image);

        cluster.start(restored);
        let served = await_write(cluster, &[restored, other], Micros::from_secs(2));
        assert!(served.is_err(), "the shard serves without the write");

        cluster.repair_all();
        let successor = await_write(cluster, &shard.nodes(), Members::RECOVERY)?;
        assert_eq!(
            cluster.ask(successor, &["GET", "owner"]),
            Some(Value::bulk("ann"))
        );
        Ok(())
    });
}
