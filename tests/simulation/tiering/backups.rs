//! HOTBACKUP and the checkpoints that shorten a start, with a power failure at each call to the disk.

use super::behaviour::{Rig, value};
use super::node::{Disks, Node};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::disk::Disk as _;
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{Call, SimDisk};
use std::collections::BTreeMap;
use std::path::Path;

const BACKUP: &str = "/data/backups/first";
const NOW: Micros = Micros::from_secs(1);
/// A value of this length makes the AOF switch files for a backup. With a short one, the backup copies the file.
const LONG: usize = 300_000;
/// Checkpoints, with automatic rewrites on, but never because of the AOF's length.
const AUTOMATIC: &str =
    "persistence-backend checkpoint\nappendfsync always\nauto-aof-rewrite-percentage 1000000";

/// A server without tiering, and a client that counts in database 1.
struct Counting {
    node: Node,
    conn: ConnId,
    disk: SimDisk,
}

impl Counting {
    fn start(disk: &SimDisk, lines: &str) -> Self {
        let mut node = Node::start(
            &Disks::untiered(disk.clone()),
            &format!("{lines}\n"),
            1,
            NOW,
        );
        let conn = node.connect();
        node.ask(conn, "SELECT 1");
        let disk = disk.clone();
        Self { node, conn, disk }
    }

    /// A server that has counted to 1 on a slow disk, and has a value of `padding` bytes.
    fn new(seed: u64, lines: &str, padding: usize) -> Self {
        let mut server = Self::start(&SimDisk::new(seed), lines);
        server.ask(&format!("SET padding {}", "x".repeat(padding)));
        server.ask("INCR count");
        server.disk.set_job_steps(0..=3);
        server
    }

    fn ask(&mut self, command: &str) -> Value {
        self.node.ask(self.conn, command)
    }

    fn count(&mut self) -> u64 {
        self.ask("GET count")
            .text()
            .parse()
            .expect("it has counted")
    }

    fn lose_power(self) -> SimDisk {
        self.node.kill();
        self.disk.crash_power();
        self.disk
    }
}

/// The files of the AOF in `dir`, with their bytes.
fn aof_files(disk: &SimDisk, dir: &str) -> BTreeMap<String, Vec<u8>> {
    let folder = Path::new(dir).join("appendonlydir");
    let names = disk.clone().file_names(&folder).expect("the disk works");
    let with_bytes = |name: String| {
        let bytes = disk.peek(&folder.join(&name)).expect("it is a file");
        (name, bytes)
    };
    names.into_iter().map(with_bytes).collect()
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_power_failure_leaves_a_complete_backup_or_one_without_a_manifest() {
    for (backend, padding) in [("hybrid", LONG), ("aof", 1), ("checkpoint", LONG)] {
        let lines = format!("persistence-backend {backend}\nappendfsync always");
        for call in 1.. {
            let mut server = Counting::new(call, &lines, padding);
            let disk = server.disk.clone();
            disk.crash_at_call(Some(disk.stats().calls + call));

            // Another client keeps writing meanwhile.
            let operator = server.node.connect();
            server.node.send(operator, &["HOTBACKUP first"]);
            let mut acknowledged = 1;
            let mut replies = Vec::new();
            server.node.until("the backup ends", |node| {
                let counts = node.take_replies(server.conn);
                let last = counts.iter().filter_map(Value::integer).max();
                acknowledged = last.map_or(acknowledged, i64::cast_unsigned);
                node.send(server.conn, &["INCR count"]);
                replies = node.take_replies(operator);
                disk.is_dead() || !replies.is_empty()
            });
            let is_confirmed = replies.first().is_some_and(|reply| reply.text() == BACKUP);
            let has_crashed = disk.is_dead();
            assert!(has_crashed || is_confirmed, "{replies:?}");

            server.lose_power();
            let context = format!("{backend}, call {call}");
            let live = Counting::start(&disk, &lines).count();
            assert!(live >= acknowledged, "{context}");
            if aof_files(&disk, BACKUP).contains_key("appendonly.aof.manifest") {
                let strict = format!("{lines}\naof-load-truncated no\ndir {BACKUP}");
                let mut restored = Counting::start(&disk, &strict);
                assert!(restored.count() >= 1, "{context}");
                assert_eq!(restored.ask("GET padding").text().len(), padding);
            } else {
                assert!(!is_confirmed, "{context}");
            }

            if !has_crashed {
                assert!(call > 20, "{context}");
                break;
            }
        }
    }
}

#[test]
fn neither_the_running_server_nor_a_restored_one_changes_the_files_of_the_other() {
    for padding in [1, LONG] {
        let lines = "appendonly yes\nappendfsync always";
        let mut live = Counting::new(1, lines, padding);
        let disk = live.disk.clone();
        let replies = live
            .node
            .ask_all(live.conn, &["INCR count", "HOTBACKUP first", "INCR count"]);
        assert_eq!(replies[1].text(), BACKUP);
        let backup = aof_files(&disk, BACKUP);
        assert_eq!(backup.len(), if padding == LONG { 4 } else { 3 });

        // A clone of the backup shares even its last file.
        let mut files = disk.clone();
        let clone = Path::new("/data/clone/appendonlydir");
        files.make_folder(Path::new("/data/clone")).unwrap();
        files.make_folder(clone).unwrap();
        for name in backup.keys() {
            let from = Path::new(BACKUP).join("appendonlydir").join(name);
            files.link(&from, &clone.join(name)).unwrap();
        }
        let live_files = aof_files(&disk, "/data");
        live.node.kill();
        for dir in ["/data/clone", "/data"] {
            let mut server = Counting::start(&disk, &format!("{lines}\ndir {dir}"));
            assert_eq!(server.count(), if dir == "/data" { 3 } else { 2 });
            assert!(aof_files(&disk, "/data") == live_files);
            server.ask("INCR count");
            server.ask("BGREWRITEAOF FAST");
            server.node.until("the rewrite ends", |node| {
                node.metric(server.conn, "aof_rewrites") == 1
            });
            server.node.stop(Some("NOSAVE"));
            assert!(aof_files(&disk, BACKUP) == backup);
        }
    }
}

#[test]
fn a_backup_during_a_rewrite_does_not_wait_for_it_and_loses_nothing() {
    let lines = "appendonly yes\nappendfsync always\nsnapshot-method slices";
    let mut server = Counting::new(1, lines, LONG);
    server.ask("CONFIG SET rdb-key-save-delay 2000000");
    server.ask("BGREWRITEAOF FAST");
    server.ask(&format!("SET later {}", "x".repeat(LONG)));
    server.ask("INCR count");
    assert_eq!(server.ask("HOTBACKUP first").text(), BACKUP);
    assert_eq!(
        server.node.metric(server.conn, "aof_rewrite_in_progress"),
        1
    );
    server.ask("INCR count");

    let end = server.node.now.plus(Micros::from_secs(10));
    server.node.until("time passes", |node| node.now >= end);
    assert_eq!(
        server.node.metric(server.conn, "aof_rewrite_in_progress"),
        0
    );
    let disk = server.lose_power();
    assert_eq!(Counting::start(&disk, lines).count(), 3);
    let in_backup = format!("{lines}\ndir {BACKUP}");
    assert_eq!(Counting::start(&disk, &in_backup).count(), 2);
}

#[test]
fn a_file_that_cannot_be_linked_is_copied() {
    let lines = "appendonly yes";
    for errno in [libc::EXDEV, libc::EPERM, libc::EMLINK] {
        let mut server = Counting::new(1, lines, LONG);
        server.disk.fail_nth(Call::Link, 2, errno);
        assert_eq!(server.ask("HOTBACKUP first").text(), BACKUP);
        server.ask("INCR count");

        let disk = server.lose_power();
        let mut restored = Counting::start(&disk, &format!("{lines}\ndir {BACKUP}"));
        assert_eq!(restored.count(), 1);
    }
}

#[test]
fn a_failed_backup_names_the_cause_and_frees_its_name() {
    let mut server = Counting::new(1, "appendonly yes", LONG);
    server.disk.fail_nth(Call::Link, 2, libc::ENOSPC);
    let error = server.ask("HOTBACKUP first").text();
    assert!(error.contains("No space left"), "{error}");
    assert!(aof_files(&server.disk, BACKUP).is_empty());

    assert_eq!(server.ask("HOTBACKUP first").text(), BACKUP);
    let backup = aof_files(&server.disk, BACKUP);
    server.ask("INCR count");
    let error = server.ask("HOTBACKUP first").text();
    assert!(error.contains("already exists"), "{error}");
    assert!(aof_files(&server.disk, BACKUP) == backup);

    // A client that leaves does not stop its backup.
    let operator = server.node.connect();
    server.disk.set_job_steps(5..=5);
    server.node.send(operator, &["HOTBACKUP second"]);
    server.node.tick();
    assert!(server.ask("HOTBACKUP third").text().contains("in progress"));
    server.node.close(operator);
    server.node.until("the backup ends", |node| node.is_idle());
    server.node.engine.check();
    assert!(!aof_files(&server.disk, "/data/backups/second").is_empty());
}

#[test]
fn closing_the_aof_does_not_wait_for_the_copies_of_a_backup() {
    for command in [
        "CONFIG SET appendonly no",
        "SHUTDOWN NOSAVE",
        "DEBUG LOADAOF",
    ] {
        // The backup copies an incremental file of this length.
        const COPIED: usize = 200_000;
        let mut server = Counting::new(1, "appendonly yes", COPIED);
        server.node.until("the disk is idle", |node| node.is_idle());
        server.disk.set_job_steps(1_000..=1_000);
        let operator = server.node.connect();
        server.node.send(operator, &["HOTBACKUP first"]);
        server.node.tick();

        // The simulated disk does not move meanwhile, so only the event loop can run a job.
        let written = server.disk.stats().bytes;
        server.node.send(server.conn, &[command]);
        server.node.tick();
        let written = server.disk.stats().bytes - written;
        assert!(
            written < COPIED as u64,
            "{command} has waited for {written} bytes"
        );
        assert!(aof_files(&server.disk, BACKUP).is_empty(), "{command}");
        if server.node.engine.is_finished() {
            continue;
        }

        let mut replies = Vec::new();
        server.node.until("the backup ends", |node| {
            replies = node.take_replies(operator);
            !replies.is_empty()
        });
        let keeps_aof = command == "DEBUG LOADAOF";
        assert_eq!(replies[0].is_error(), !keeps_aof, "{command}: {replies:?}");
    }
}

/// The number of values in [`with_cold_writes`]. Few of them fit into memory.
const KEYS: usize = 150;

/// A server whose checkpoint is followed by `rounds` tiny writes to each cold value.
fn with_cold_writes(lines: &str, rounds: usize) -> Rig {
    let mut rig = Rig::new(lines);
    // Writes to more of the checkpoint's values would leave enough garbage to start the next checkpoint.
    let checkpointed = if rounds == 0 { KEYS } else { KEYS / 20 };
    rig.fill(0..checkpointed);
    rig.spill_all();
    rig.until("aof_rewrite_in_progress", 0);
    rig.ask("BGREWRITEAOF FAST");
    rig.until("aof_rewrite_in_progress", 0);
    rig.fill(checkpointed..KEYS);
    for number in (0..rounds * KEYS).map(|number| number % KEYS) {
        assert!(!rig.ask(&format!("APPEND k{number} !")).is_error());
    }
    rig
}

fn expect_cold_writes(rig: &mut Rig, rounds: usize) {
    for number in 0..KEYS {
        let expected = value(number) + &"!".repeat(rounds);
        assert!(rig.ask(&format!("GET k{number}")).text() == expected);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_start_after_a_shutdown_replays_nothing_unless_checkpoints_are_unwanted() {
    for (commands, replays) in [
        (&["SHUTDOWN"][..], false),
        (&["SHUTDOWN NOSAVE"], true),
        (
            &["CONFIG SET auto-aof-rewrite-percentage 0", "SHUTDOWN"],
            true,
        ),
    ] {
        let mut rig = with_cold_writes(AUTOMATIC, 2);
        rig.send(commands);
        let mut rig = rig.after_power_failure(AUTOMATIC);
        assert_eq!(
            rig.metric("tiered_total_fetches") > 0,
            replays,
            "{commands:?}"
        );
        expect_cold_writes(&mut rig, 2);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_power_failure_during_the_final_checkpoint_loses_nothing() {
    for call in (1..).step_by(by_depth(9, 1)) {
        let mut rig = with_cold_writes(AUTOMATIC, 2);
        let disk = rig.node.disks.files.clone();
        disk.set_job_steps(0..=call % 3);
        disk.crash_at_call(Some(disk.stats().calls + call));
        rig.send(&["SHUTDOWN"]);
        let has_crashed = disk.is_dead();

        expect_cold_writes(&mut rig.after_power_failure(AUTOMATIC), 2);
        if !has_crashed {
            assert!(call > 20, "a checkpoint makes more calls than {call}");
            break;
        }
    }
}

#[test]
fn cold_writes_start_a_checkpoint_although_the_aof_is_short_and_cold_reads_do_not() {
    let lines = format!("{AUTOMATIC}\nauto-aof-rewrite-min-size 1");
    let mut rig = with_cold_writes(&lines, 0);
    // The second checkpoint has nothing to write back, and so is cheap.
    rig.ask("BGREWRITEAOF FAST");
    rig.until("aof_rewrite_in_progress", 0);
    let rewrites = rig.metric("aof_rewrites");
    rig.expect_values(0..KEYS);
    rig.pass(Micros::from_secs(1));
    assert_eq!(rig.metric("aof_rewrites"), rewrites);

    // These writes leave too little garbage in the store to start a checkpoint.
    for number in 0..10 {
        rig.ask(&format!("APPEND k{number} !"));
    }
    rig.spill_all();
    rig.until("aof_rewrites", rewrites + 1);
    let log = rig.node.process.take_lines();
    assert!(
        log.iter()
            .any(|(_, line)| line.contains("replaying the AOF"))
    );
}
