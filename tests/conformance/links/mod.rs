//! The suite for replication links. A simulated server runs the link, and another one loads what the link has stored.

#[cfg(test)]
#[path = "../../../engine/seam/src/replication/example.rs"]
mod example;
#[cfg(test)]
mod feed;

use crate::wait::Wait;
use dovetail_base::Micros;
use dovetail_seam::parameters::{ParameterTexts, ParameterValues};
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{LinkEntry, LinkSettings, OpenLink};
use dovetail_tests::process::TempDir;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::{Info, Value, until};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The simulated time between two checks of a condition.
const LOOK: Micros = Micros::from_millis(100);
const CONFIG: [&str; 2] = ["save \"\"", "repl-diskless-sync-delay 0"];

/// Reads what a link has stored, given its folder.
type ReadBack = fn(&Path) -> io::Result<Vec<u8>>;

/// Tests the `ReplicationLink` of a `LinkEntry`: `replication_link!(mine: MINE => |dir| std::fs::read(dir.join("copy")));`.
///
/// The function gets the link's folder, which is a new one in each test. It returns the last snapshot that the link has
/// stored, followed by the changes since then. The suite does not test an `Upstream`.
#[macro_export]
macro_rules! replication_link {
    ($($module:ident: $entry:expr => $read_back:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::replication_link!(@cases $entry, $read_back =>
                every_change_is_stored_once_and_in_order [3, 4],
                an_idle_link_stays_connected [1],
                a_closed_connection_is_resumed_without_a_snapshot [2, 3],
                a_gap_is_filled_by_a_snapshot [3],
                the_link_pauses_while_its_server_is_a_replica [2],
                the_link_goes_on_after_a_restart [2, 3],
            );
        }
    )* };
    (@cases $entry:expr, $read_back:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::REPLICATION_LINK.check(&$rules, || {
                $crate::links::$case($crate::links::Rig::of_entry($entry, $read_back));
            });
        }
    )* };
}

#[cfg(test)]
replication_link!(mirror: example::MIRROR => |dir| std::fs::read(dir.join("mirror.aof")));

/// A simulated server cannot be woken from outside. Its timers and the requests of the test cause its iterations.
struct NoWaker;

impl Wake for NoWaker {
    fn wake(&self) {}
}

/// A server with a link.
#[derive(Debug)]
pub struct Rig {
    cluster: Cluster,
    server: NodeId,
    dir: TempDir,
    read_back: ReadBack,
    writes: u32,
}

impl Rig {
    pub fn of_entry(entry: LinkEntry, read_back: ReadBack) -> Self {
        Self::new(move |settings| entry.start(settings).unwrap(), read_back)
    }

    /// Starts the server, and waits until the link has stored its first writes.
    fn new(open: impl Fn(LinkSettings) -> OpenLink + 'static, read_back: ReadBack) -> Self {
        let dir = TempDir::new().unwrap();
        let settings = LinkSettings {
            dir: dir.path().to_owned(),
            waker: Arc::new(NoWaker),
            parameters: ParameterValues::NONE,
            texts: ParameterTexts::default(),
        };
        let program = ServerProgram::new(1, &CONFIG).with_link(move || open(settings.clone()));
        let mut cluster = Cluster::new(1);
        let server = cluster.add("server", Box::new(program));

        let mut rig = Self {
            cluster,
            server,
            dir,
            read_back,
            writes: 0,
        };
        rig.write();
        rig.assert_copied();
        rig
    }

    /// Runs commands on one connection. Returns the text of the last reply.
    fn run(&mut self, lines: &[&str]) -> String {
        let commands = Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.split(' '))));
        let replies = self.cluster.ask_all(self.server, &commands).unwrap();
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
        Info::new(self.run(&["INFO replication stats"]))
    }

    fn field(&mut self, name: &str) -> String {
        self.info().parse(name).expect("the field exists")
    }

    /// With `None`, it waits until the field is gone. The deadline is in real time, because the link may have threads.
    fn await_field(&mut self, name: &str, value: Option<&str>) {
        let reached = until(&format!("{name}: {value:?}"), || {
            self.cluster.run_for(LOOK);
            Ok((self.info().get(name) == value).then_some(()))
        });
        assert!(reached.is_ok(), "{reached:?}\n{}", self.cluster.event_log());
    }

    /// Waits until the link has acknowledged everything. What it has stored must then be the dataset.
    fn assert_copied(&mut self) {
        let acknowledged = until("the link acknowledges all changes", || {
            self.cluster.run_for(LOOK);
            // A stream without bytes has nothing to acknowledge, even before the snapshot is stored.
            let has_stream = self.field("master_repl_offset") != "0";
            Ok(
                (has_stream && self.info().get("replication_log_behind_bytes") == Some("0"))
                    .then_some(()),
            )
        });
        assert!(
            acknowledged.is_ok(),
            "{acknowledged:?}\n{}",
            self.cluster.event_log()
        );

        let stored = (self.read_back)(self.dir.path()).unwrap();
        assert_eq!(
            digest_of(&stored),
            self.run(&["DEBUG DIGEST"]),
            "the link has stored other data"
        );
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
