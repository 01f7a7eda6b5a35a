//! Random commands make up the tails and the changes during repairs, which random faults interrupt.

use super::members::{Kind, Members};
use crate::clusters::run_more;
use crate::linearizable::random::{any, one_in};
use dovetail_base::Micros;
use dovetail_tests::generate::{Command, Family, Plan, words};
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// The families whose commands a repair can undo, except for [`UNREPAIRABLE`].
const FAMILIES: [Family; 21] = [
    Family::Strings,
    Family::Bitmaps,
    Family::Conditions,
    Family::Keys,
    Family::Expiry,
    Family::Lists,
    Family::Hashes,
    Family::HyperLogLogs,
    Family::Sets,
    Family::SortedSets,
    Family::Streams,
    Family::Producers,
    Family::Newer,
    Family::Arrays,
    Family::Places,
    Family::Mixed,
    Family::Json,
    Family::Filters,
    Family::Counters,
    Family::Vectors,
    Family::Scripts,
];
const UNREPAIRABLE: [&str; 4] = ["FLUSHALL", "FLUSHDB", "SWAPDB", "SORT"];
const OTHER_FAMILIES: [Family; 5] = [
    Family::Sorting,
    Family::Series,
    Family::Suggestions,
    Family::ModuleKeys,
    Family::Functions,
];
/// These would stop the server or the connection, or give one member other encodings.
const LEFT_OUT: [&str; 5] = ["CONFIG", "DEBUG", "WAIT", "RESET", "HELLO"];

/// How many primaries a run deposes.
const FAILOVERS: usize = 3;
const COMMANDS_PER_CONNECTION: usize = 8;

/// What a run does besides deposing primaries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    /// Faults interrupt the repairs.
    Faults,
    /// Some commands need a full resync.
    OtherCommands,
}

struct Run<'c> {
    members: Members<'c>,
    /// The commands are sent in turns, again and again.
    commands: Vec<Command>,
    next: usize,
    trouble: Trouble,
}

impl<'c> Run<'c> {
    fn new(cluster: &'c mut Cluster, kind: Kind, trouble: Trouble) -> Self {
        // With few families, the commands meet at the same keys more often.
        let rng = cluster.rng();
        let mut families = Vec::from_iter((0..3).map(|_| any(rng, &FAMILIES)));
        families.push(Family::Mixed);
        let mut left_out = LEFT_OUT.to_vec();
        if trouble == Trouble::OtherCommands {
            families.push(any(rng, &OTHER_FAMILIES));
        } else {
            left_out.extend(UNREPAIRABLE);
        }

        let plan = Plan {
            seed: rng.bits(),
            families,
            commands: 3000,
            senders: 1,
            listeners: 0,
        };
        let mut commands = plan.commands();
        commands.retain(|command| {
            let is = |name: &&str| command[0].eq_ignore_ascii_case(name.as_bytes());
            !left_out.iter().any(is)
        });

        let preamble = any(
            rng,
            &["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no"],
        );
        Self {
            members: Members::start(cluster, kind, &[preamble]),
            commands,
            next: 0,
            trouble,
        }
    }

    /// Sends commands to `node` over up to `most` connections.
    fn write(&mut self, node: NodeId, most: u64) {
        for _ in 0..=self.members.cluster.rng().below(most) {
            let rng = self.members.cluster.rng();
            let mut commands = vec![words(any(rng, &["SELECT 0", "SELECT 0", "SELECT 1"]))];
            let all = self.commands.iter().cycle().skip(self.next);
            commands.extend(all.take(COMMANDS_PER_CONNECTION).cloned());
            self.next = (self.next + COMMANDS_PER_CONNECTION) % self.commands.len();

            if one_in(rng, 4) {
                commands.insert(0, words("MULTI"));
                commands.push(words("EXEC"));
            }
            self.members.send(node, &commands);
        }
    }

    /// Deposes the primary with a random tail, and lets it rejoin while its successor gets writes.
    fn fail_over(&mut self, may_crash: bool) {
        let old = self.members.await_equality();
        self.write(old, 30);
        self.members.isolate(old);
        self.members.say(old, "INCR tail");
        self.write(old, 6);
        if may_crash && one_in(self.members.cluster.rng(), 2) {
            self.members.cluster.kill(old, CrashKind::Process);
        }

        let new = self.members.primary_among(&self.members.others(old));
        self.write(new, 10);
        self.members.cluster.repair_all();
        if !self.members.cluster.is_alive(old) {
            self.members.cluster.start(old);
        }
        let delay = Micros::from_millis(5)..=Micros::from_millis(30);
        self.members.cluster.set_delay(old, new, delay);

        // A repair takes at least that delay, and a full resync ends with the new position.
        let position = |members: &mut Members<'_>| {
            let info = members.cluster.info(old, "replication")?;
            info.parse::<String>("quorum_position").ok()
        };
        let epoch = self.members.info(new, "replication", "quorum_epoch") + "@";
        self.members
            .until("it begins to rejoin", Micros::from_millis(4), &|members| {
                members.has_diverged(old)
                    || position(members).is_some_and(|it| it.starts_with(&epoch))
            });

        self.write(new, 6);
        if self.trouble == Trouble::Faults {
            self.interrupt(old, new);
        }
        self.write(new, 15);
        self.members.await_equality();

        // The data must also be right when they come from the AOF.
        if may_crash {
            self.members.cluster.kill(old, CrashKind::Process);
            self.members.await_equality();
        }
    }

    /// Causes a fault while `old` repairs its keys with the help of `new`, or shortly after that.
    fn interrupt(&mut self, old: NodeId, new: NodeId) {
        let mut others = self.members.others(old).into_iter();
        let third = others.find(|node| *node != new).expect("three members");
        let cluster = &mut *self.members.cluster;
        let crash = any(cluster.rng(), &[CrashKind::Process, CrashKind::Power]);

        match cluster.rng().below(6) {
            0 => cluster.kill(old, crash),
            1 => cluster.kill(new, crash),
            2 => cluster.reset_connections(old, new),
            3 => self.members.say(old, "BGREWRITEAOF"),
            // The repairing server gets changes that the third lacks. It then has a second tail, or serves a partial resync.
            _ => {
                cluster.partition(&[new], &[third], Traffic::Held);
                self.write(new, 10);
                self.members.cluster.kill(new, crash);
                let next = self.members.primary_among(&[old, third]);
                self.write(next, 10);
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn random_tails_are_undone_without_a_full_resync() {
    run_more(8, 100, &|cluster| {
        let kind = any(cluster.rng(), &[Kind::Plain, Kind::Plain, Kind::Tiered]);
        let mut run = Run::new(cluster, kind, Trouble::None);
        for node in run.members.nodes.clone() {
            run.members.say(node, "CONFIG RESETSTAT");
        }

        for _ in 0..FAILOVERS {
            run.fail_over(kind == Kind::Plain);
            if run.members.full_resyncs() > 0 {
                return Err("a member has needed a full resync".to_owned());
            }
        }
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn all_members_get_the_same_data_whatever_interrupts_a_repair() {
    run_more(8, 100, &|cluster| {
        let kind = any(cluster.rng(), &[Kind::Plain, Kind::Plain, Kind::InCluster]);
        let trouble = [Trouble::Faults, Trouble::Faults, Trouble::OtherCommands];
        let trouble = any(cluster.rng(), &trouble);
        let mut run = Run::new(cluster, kind, trouble);
        for _ in 0..FAILOVERS {
            run.fail_over(true);
        }
        Ok(())
    });
}
