//! The suite for replication links. A simulated server runs the link, and another one loads or follows what the link has stored.

#[cfg(test)]
#[path = "../../../engine/seam/src/replication/example.rs"]
mod example;
#[cfg(test)]
mod feed;
pub mod followers;
#[cfg(test)]
mod replay;

use crate::wait::Wait;
use dovetail_base::Micros;
use dovetail_seam::parameters::{Parameter, ParameterTexts, ParameterValues};
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{LinkEntry, LinkSettings, OpenLink};
use dovetail_tests::process::TempDir;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::{Info, Value};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The simulated time between two checks of a condition.
const LOOK: Micros = Micros::from_millis(100);
/// The real time between two checks, in which the threads of a link can work.
const PAUSE: Duration = Duration::from_millis(2);
/// A wait fails after so many checks, which take some seconds. Unlike a deadline, they take longer on a slow machine.
const LOOKS_MAX: u32 = 2000;
/// A wait syncs a file of its own after so many checks, so that it also takes longer on a slow disk.
const LOOKS_PER_SYNC: u32 = 10;
const CONFIG: [&str; 2] = ["save \"\"", "repl-diskless-sync-delay 0"];

/// Reads what a link has stored, given its folder.
type ReadBack = fn(&Path) -> io::Result<Vec<u8>>;

/// Tests the `ReplicationLink` of a `LinkEntry`: `replication_link!(mine: MINE => |dir| std::fs::read(dir.join("copy")));`.
///
/// The function gets the link's folder, which is a new one in each test. It returns the last snapshot that the link has
/// stored, followed by the changes since then. A link that servers can follow needs [`followed_link!`](crate::followed_link) instead.
#[macro_export]
macro_rules! replication_link {
    ($($module:ident: $entry:expr => $read_back:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::replication_link!(@all $crate::links::Rig::of_entry($entry, $read_back));
        }
    )* };
    (@all $rig:expr) => {
        $crate::replication_link!(@cases REPLICATION_LINK, $crate::links, $rig =>
            every_change_is_stored_once_and_in_order [3, 4],
            an_idle_link_stays_connected [1],
            a_closed_connection_is_resumed_without_a_snapshot [2, 3],
            a_gap_is_filled_by_a_snapshot [3],
            the_link_pauses_while_its_server_is_a_replica [2],
            the_link_goes_on_after_a_restart [2, 3],
        );
    };
    (@cases $contract:ident, $module:path, $rig:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            use $module as cases;
            $crate::rules::$contract.check(&$rules, || cases::$case($rig));
        }
    )* };
}

/// Tests a `LinkEntry` whose link has an `Upstream`: `followed_link!(mine: MINE);`.
///
/// It runs the cases of [`replication_link!`](crate::replication_link) with a follower in place of the function, and more for followers. All servers
/// of a test run in its process. They find their log through a parameter made by `Parameter::shared_folder`, whose value
/// is a new folder in each test.
#[macro_export]
macro_rules! followed_link {
    ($($module:ident: $entry:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::replication_link!(@all $crate::links::Rig::with_follower($entry));
            $crate::replication_link!(@cases UPSTREAM, $crate::links::followers, $crate::links::Rig::with_follower($entry) =>
                a_new_follower_gets_the_last_snapshot_and_the_changes_after_it [1, 2, 4],
                heartbeats_move_the_offset_of_a_follower [3],
                a_restarted_follower_continues_without_a_snapshot [2, 3],
                a_promoted_follower_continues_the_log [4, 5],
                a_replaced_primary_does_not_write_to_the_log [5],
                a_primary_that_restarts_without_data_leaves_the_log_as_it_is [5],
                a_former_primary_that_is_promoted_too_early_leaves_the_log_as_it_is [5],
            );
        }
    )* };
}

#[cfg(test)]
replication_link!(mirror: example::MIRROR => |dir| fs::read(dir.join("mirror.aof")));

/// A simulated server cannot be woken from outside. Its timers and the requests of the test cause its iterations.
struct NoWaker;

impl Wake for NoWaker {
    fn wake(&self) {}
}

/// How a test sees what a link has stored.
#[derive(Clone, Copy, Debug)]
enum Witness {
    Files(ReadBack),
    Follower(NodeId),
}

/// Opens the link of each server of a test.
struct Links {
    open: Rc<dyn Fn(LinkSettings) -> OpenLink>,
    settings: LinkSettings,
    dir: TempDir,
}

impl Links {
    fn new(
        open: impl Fn(LinkSettings) -> OpenLink + 'static,
        declared: &'static [Parameter],
    ) -> Self {
        let dir = TempDir::new().unwrap();
        let mut texts = ParameterTexts::default();
        for parameter in declared.iter().filter(|it| it.is_shared_folder()) {
            let folder = dir.path().join(parameter.name);
            fs::create_dir(&folder).unwrap();
            texts.set(*parameter, folder.to_str().unwrap());
        }

        let settings = LinkSettings {
            dir: dir.path().to_owned(),
            waker: Arc::new(NoWaker),
            parameters: ParameterValues::defaults(declared),
            texts,
        };
        let open = Rc::new(open);
        Self {
            open,
            settings,
            dir,
        }
    }

    fn of_entry(entry: LinkEntry) -> Self {
        Self::new(
            move |settings| entry.start(settings).unwrap(),
            entry.parameters,
        )
    }

    /// A server with a link and these directives. Its link gets the folder `dir` below that of the test.
    fn program(&self, seed: u64, dir: &str, directives: &[&str]) -> Box<ServerProgram> {
        let (open, mut settings) = (Rc::clone(&self.open), self.settings.clone());
        settings.dir.push(dir);
        fs::create_dir_all(&settings.dir).unwrap();

        let program = ServerProgram::new(seed, &[&CONFIG[..], directives].concat());
        Box::new(program.with_link(move || open(settings.clone())))
    }
}

impl std::fmt::Debug for Links {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(out)
    }
}

/// A primary with a link.
#[derive(Debug)]
pub struct Rig {
    cluster: Cluster,
    server: NodeId,
    /// `None` until the first follower has started.
    witness: Option<Witness>,
    writes: u32,
    followers: u64,
    /// The last field, so that the servers and their links end before the folder is removed.
    links: Links,
}

impl Rig {
    pub fn of_entry(entry: LinkEntry, read_back: ReadBack) -> Self {
        Self::with_files(Links::of_entry(entry), read_back)
    }

    /// Starts the server, and waits until the link has stored its first writes.
    fn with_files(links: Links, read_back: ReadBack) -> Self {
        let mut rig = Self::start(links, &[]);
        rig.witness = Some(Witness::Files(read_back));
        rig.write();
        rig.assert_copied();
        rig
    }

    fn start(links: Links, directives: &[&str]) -> Self {
        let mut cluster = Cluster::new(1);
        let server = cluster.add("server", links.program(1, "", directives));
        Self {
            cluster,
            server,
            witness: None,
            writes: 0,
            followers: 0,
            links,
        }
    }

    fn run(&mut self, lines: &[&str]) -> String {
        self.run_on(self.server, lines)
    }

    /// Runs commands on one connection. Returns the text of the last reply.
    fn run_on(&mut self, node: NodeId, lines: &[&str]) -> String {
        let commands = Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.split(' '))));
        let replies = self.cluster.ask_all(node, &commands).unwrap();
        let has_failed = replies.iter().any(|reply| matches!(reply, Value::Error(_)));
        assert!(!has_failed, "{lines:?}: {replies:?}");
        replies.last().unwrap().text()
    }

    /// Makes changes whose result differs if one is lost, repeated, out of order or in the wrong database.
    fn write(&mut self) {
        self.writes += 1;
        let push = &format!("RPUSH list {}", self.writes);
        self.run(&[
            "SELECT 3", push, "MULTI", "SELECT 0", push, "SELECT 3", push, "EXEC",
        ]);
    }

    /// Makes a transaction that is larger than what the engine sends at a time.
    fn write_much(&mut self) {
        let append = "redis.call('APPEND','large',string.rep('v',700000))";
        self.run(&[&format!("EVAL {append};{append};{append} 0")]);
    }

    /// Makes the engine close the link's connection, which CLIENT KILL does not reach.
    fn disconnect(&mut self) {
        let host = self.cluster.address(self.server).ip();
        self.run(&[&format!("REPLICAOF {host} 1")]);
        self.await_field("replication_log_behind_bytes", None);
        self.run(&["REPLICAOF NO ONE"]);
    }

    fn info(&mut self) -> Info {
        self.info_of(self.server)
    }

    fn info_of(&mut self, node: NodeId) -> Info {
        Info::new(self.run_on(node, &["INFO replication stats"]))
    }

    fn field(&mut self, name: &str) -> String {
        self.info().parse(name).expect("the field exists")
    }

    /// Lets simulated and real time pass until `holds`. The second is for the threads of a link.
    fn await_that(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        for look in 1..=LOOKS_MAX {
            self.cluster.run_for(LOOK);
            if holds(self) {
                return;
            }

            thread::sleep(PAUSE);
            if look.is_multiple_of(LOOKS_PER_SYNC) {
                let mut file = File::create(self.links.dir.path().join("conformance.tmp")).unwrap();
                file.write_all(b"waiting").unwrap();
                file.sync_all().unwrap();
            }
        }
        panic!("gave up waiting until {what}\n{}", self.cluster.event_log());
    }

    /// With `None`, it waits until the field is gone.
    fn await_field(&mut self, name: &str, value: Option<&str>) {
        self.await_that(&format!("{name} is {value:?}"), |rig| {
            rig.info().get(name) == value
        });
    }

    fn await_acknowledged(&mut self) {
        let what = "the link acknowledges all changes (rules 1 and 2 of `ReplicationLink`)";
        self.await_that(what, |rig| {
            let info = rig.info();
            // A stream without bytes has nothing to acknowledge, even before the snapshot is stored.
            info.get("master_repl_offset") != Some("0")
                && info.get("replication_log_behind_bytes") == Some("0")
        });
    }

    /// Waits until the link has acknowledged everything. What it has stored must then be the dataset.
    fn assert_copied(&mut self) {
        self.await_acknowledged();

        match self.witness.unwrap() {
            Witness::Files(read_back) => {
                let stored = read_back(self.links.dir.path()).unwrap();
                assert_eq!(
                    digest_of(&stored),
                    self.run(&["DEBUG DIGEST"]),
                    "the link has stored other data"
                );
            }
            Witness::Follower(follower) => self.assert_follows(follower),
        }
        assert_eq!(self.info().get("replication_log_problem"), None);
    }
}

/// The DEBUG DIGEST of a server that has loaded `aof`.
fn digest_of(aof: &[u8]) -> String {
    let program = ServerProgram::new(2, &["appendonly yes"]);
    program
        .disk()
        .put_file(&Path::new(SimDisk::HOME).join("appendonly.aof"), aof);
    let mut cluster = Cluster::new(2);
    let copy = cluster.add("copy", Box::new(program));

    let mut wait = Wait::until("the stored data are loaded");
    loop {
        wait.step();
        match cluster.ask(copy, &["DBSIZE"]) {
            Some(reply) if reply.text().starts_with("LOADING") => cluster.run_for(LOOK),
            Some(_) => return cluster.ask(copy, &["DEBUG", "DIGEST"]).unwrap().text(),
            None => panic!("the stored data do not load:\n{}", cluster.event_log()),
        }
    }
}

pub fn every_change_is_stored_once_and_in_order(mut rig: Rig) {
    rig.write();
    rig.write_much();
    rig.write();

    rig.assert_copied();
    assert_eq!(rig.field("sync_full"), "1");
}

pub fn an_idle_link_stays_connected(mut rig: Rig) {
    rig.run(&["CONFIG SET repl-ping-replica-period 3600"]);
    rig.cluster.run_for(Micros::from_secs(90));
    rig.write();

    rig.assert_copied();
    assert_eq!(rig.field("sync_full"), "1");
    assert_eq!(rig.field("sync_partial_ok"), "0");
}

pub fn a_closed_connection_is_resumed_without_a_snapshot(mut rig: Rig) {
    rig.write();
    rig.disconnect();
    rig.write();

    rig.await_field("sync_partial_ok", Some("1"));
    rig.assert_copied();
    assert_eq!(rig.field("sync_full"), "1");
}

pub fn a_gap_is_filled_by_a_snapshot(mut rig: Rig) {
    rig.write_much();

    // The two kinds of snapshot mark their ends in different ways.
    for (is_diskless, snapshots) in [("yes", "2"), ("no", "3")] {
        let config = format!("CONFIG SET rdbcompression no repl-diskless-sync {is_diskless}");
        rig.run(&[&config, "DEBUG CHANGE-REPL-ID"]);
        rig.disconnect();
        rig.write();
        rig.await_field("sync_full", Some(snapshots));
        rig.write();
        rig.assert_copied();
    }
}

pub fn the_link_pauses_while_its_server_is_a_replica(mut rig: Rig) {
    let primary = rig
        .cluster
        .add("primary", Box::new(ServerProgram::new(3, &CONFIG)));
    let fill = ["MSET", "a", "1", "b", "2", "c", "3"];
    rig.cluster.ask(primary, &fill).unwrap();
    let host = rig.cluster.address(primary).ip();

    rig.run(&[&format!("REPLICAOF {host} 6379")]);
    rig.await_field("master_link_status", Some("up"));
    rig.cluster.run_for(Micros::from_secs(10));
    assert_eq!(
        rig.info().get("replication_log_behind_bytes"),
        None,
        "the link is connected"
    );

    rig.run(&["REPLICAOF NO ONE"]);
    rig.write();
    rig.assert_copied();
}

pub fn the_link_goes_on_after_a_restart(mut rig: Rig) {
    rig.run(&["SAVE"]);
    rig.cluster.kill(rig.server, CrashKind::Process);
    rig.cluster.start(rig.server);
    rig.assert_copied();

    rig.write();
    rig.assert_copied();
}
