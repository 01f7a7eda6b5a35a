//! `history-retention`: what the history covers after rewrites, crashes and failures, and when it expires.

use super::node::{Disks, Node};
use crate::recovery::server::at;
use dovetail_aof::FileChecksum;
use dovetail_aof::history::{Base, Catalog, Segment};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::disk::Disk as _;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::value::request;
use std::collections::BTreeSet;
use std::path::Path;

const HISTORY: &str = "/data/history";
const CONFIG: &str = "persistence-backend aof\nappendfsync always\nhistory-retention 1h 1gb\nenable-protected-configs yes\n";

/// The names in the history directory.
fn names(disk: &SimDisk) -> Vec<String> {
    let names = disk.clone().file_names(Path::new(HISTORY));
    names.expect("the disk works")
}

pub(super) fn purge(disk: &SimDisk) {
    for name in names(disk) {
        disk.delete_file(&Path::new(HISTORY).join(name));
    }
}

/// A server whose client sets a new key `at:<second>` in the middle of some seconds.
struct Diary {
    node: Node,
    conn: ConnId,
    disk: SimDisk,
    /// The seconds with an acknowledged write.
    written: BTreeSet<u64>,
}

impl Diary {
    fn new(seed: u64) -> Self {
        Self::start(SimDisk::new(seed), Micros::from_secs(1), BTreeSet::new())
    }

    fn start(disk: SimDisk, now: Micros, written: BTreeSet<u64>) -> Self {
        let mut node = Node::start(&Disks::untiered(disk.clone()), CONFIG, 1, now);
        let conn = node.connect();
        Self {
            node,
            conn,
            disk,
            written,
        }
    }

    /// Kills the server, calls `meanwhile`, and starts the next one ten seconds later.
    fn restart(self, meanwhile: impl FnOnce(&SimDisk)) -> Self {
        let later = self.node.now.plus(Micros::from_secs(10));
        self.node.kill();
        meanwhile(&self.disk);
        Self::start(self.disk, later, self.written)
    }

    fn ask(&mut self, command: &str) -> Value {
        let reply = self.node.ask(self.conn, command);
        assert!(!reply.is_error(), "{command}: {reply}");
        reply
    }

    fn set_retention(&mut self, value: &str) {
        let mut bytes = request(&["CONFIG", "SET", "history-retention", value]);
        self.node.deliver(self.conn, &mut bytes);
        self.node.until("the directive is set", |node| {
            node.take_replies(self.conn) == [Value::ok()]
        });
    }

    fn second(&self) -> u64 {
        at(self.node.now.0).unix_secs()
    }

    fn idle(&mut self, secs: u64) {
        for _ in 0..secs {
            let middle_ms = (self.second() + 1) * 1000 + 500;
            let is_over =
                |node: &mut Node| self.disk.is_dead() || at(node.now.0).unix_ms() >= middle_ms;
            self.node.until("a second passes", is_over);
        }
    }

    fn write(&mut self, secs: u64) {
        for _ in 0..secs {
            self.idle(1);
            self.write_now();
        }
    }

    fn write_now(&mut self) {
        let second = self.second();
        self.ask(&format!("SET at:{second} x"));
        self.written.insert(second);
    }

    /// Writes and deletes a value of 10 kB, once a second.
    fn churn(&mut self, secs: u64) {
        for _ in 0..secs {
            self.ask(&format!("SET padding {}", "x".repeat(10_000)));
            self.ask("DEL padding");
            self.write(1);
        }
    }

    fn has_alert(&mut self, name: &str) -> bool {
        Info::new(self.ask("INFO everything").text())
            .get(name)
            .is_some()
    }

    fn catalog(&self) -> Catalog {
        Catalog::of(&names(&self.disk))
    }

    fn timelines(&self) -> usize {
        let bases = self.catalog().bases.into_iter();
        bases
            .map(|base| base.timeline)
            .collect::<BTreeSet<_>>()
            .len()
    }

    fn aof_files(&self) -> usize {
        let names = self
            .disk
            .clone()
            .file_names(Path::new("/data/appendonlydir"));
        let mut names = names.expect("the disk works");
        names.retain(|name| name != "appendonly.aof.owner");
        names.len()
    }

    fn read(&self, name: &impl ToString, checksum: u64) -> String {
        let bytes = self.disk.peek(&Path::new(HISTORY).join(name.to_string()));
        let bytes = bytes.expect("the file exists");
        assert_eq!(FileChecksum::of(&bytes), checksum, "{}", name.to_string());
        String::from_utf8(bytes).expect("the file has commands")
    }

    /// The keys at the end of `second`, by the steps in `docs/internals/formats/history.md`. `None` without a base.
    fn restore(&self, catalog: &Catalog, last: &Segment, second: u64) -> Option<BTreeSet<u64>> {
        let mut bases = catalog.bases.iter();
        let base = bases
            .rfind(|it| it.timeline == last.timeline && it.time <= second && it.seq <= last.seq)?;
        let mut text = self.read(base, base.checksum);
        let mut end = base.start;
        for segment in &catalog.segments {
            if segment.timeline == base.timeline
                && (base.start..last.end()).contains(&segment.start)
            {
                // Thinning removes a log up to the next base.
                let begins_here =
                    |it: &Base| (it.timeline, it.start) == (base.timeline, segment.start);
                if segment.start > end && catalog.bases.iter().any(begins_here) {
                    return None;
                }
                assert_eq!(segment.start, end, "the log has a gap or an overlap");
                text += &self.read(segment, segment.checksum);
                end = segment.end();
            }
        }

        if end < last.end() {
            assert_eq!(last.len, 0, "the log ends early");
            return None;
        }

        let number = |line: &str, prefix| line.strip_prefix(prefix)?.parse::<u64>().ok();
        let mut keys = BTreeSet::new();
        let mut pending = BTreeSet::new();
        let mut time = 0;
        for line in text.lines() {
            time = number(line, "#TS:").unwrap_or(time);
            pending.extend(number(line, "at:"));
            if time <= second {
                keys.append(&mut pending);
            }
        }
        Some(keys)
    }

    /// Restores each covered second, compares it with the writes, and returns those seconds.
    fn covered(&self) -> BTreeSet<u64> {
        let catalog = self.catalog();
        let mut covered = BTreeSet::new();
        for segment in &catalog.segments {
            for second in segment.covers.clone() {
                if let Some(keys) = self.restore(&catalog, segment, second) {
                    assert!(
                        keys.iter().eq(self.written.range(..=second)),
                        "{second}: {keys:?}"
                    );
                    covered.insert(second);
                }
            }
        }
        covered
    }

    /// Writes for some seconds, and expects that the last of them can soon be restored.
    fn expect_progress(&mut self) {
        self.write(6);
        let last = self.second();
        self.idle(5);
        assert!(self.covered().contains(&last), "{:?}", names(&self.disk));
    }
}

#[test]
fn each_second_survives_rewrites_in_files_that_never_change() {
    let mut diary = Diary::new(1);
    diary.disk.set_job_steps(0..=40);
    diary.ask("CONFIG SET aof-timestamp-enabled no");
    for secs in [6, 1, 1, 9] {
        diary.write(secs);
        diary.ask("BGREWRITEAOF");
    }
    diary.expect_progress();

    assert!(diary.covered().is_superset(&diary.written));
    assert_eq!(diary.timelines(), 1);
    assert_eq!(diary.aof_files(), 3, "archived files leave the AOF");
}

#[test]
fn an_idle_server_covers_its_time_with_few_files() {
    let mut diary = Diary::new(1);
    diary.idle(130);
    let newest = diary.node.metric(diary.conn, "history_newest_time");
    assert_eq!(diary.covered().last(), Some(&newest));
    assert!(diary.second() - newest < 70);
    assert!(diary.catalog().segments.len() <= 4);
}

#[test]
fn a_restart_continues_the_timeline_and_covers_the_downtime_of_a_lone_primary() {
    for is_alone in [true, false] {
        let mut diary = Diary::new(1);
        if !is_alone {
            let replica = diary.node.connect();
            diary.node.send(replica, &["PSYNC ? -1"]);
        }
        diary.write(7);
        let killed = diary.second();

        let mut diary = diary.restart(|_| {});
        diary.expect_progress();
        assert_eq!(diary.covered().is_superset(&diary.written), is_alone);
        assert_eq!(diary.covered().contains(&(killed + 1)), is_alone);
        assert_eq!(diary.timelines(), 1);
    }
}

#[test]
fn the_second_of_a_quick_restart_has_the_writes_after_it() {
    let mut diary = Diary::new(1);
    diary.write(6);
    diary.idle(1);
    diary.node.send(diary.conn, &["SHUTDOWN"]);
    diary.node.tick();
    let (stopped, now) = (diary.second(), diary.node.now);
    assert_eq!(diary.covered().last(), Some(&(stopped - 1)));
    diary.node.kill();

    let mut diary = Diary::start(diary.disk, now, diary.written);
    diary.write_now();
    assert_eq!(diary.second(), stopped);
    diary.expect_progress();
    assert!(diary.covered().is_superset(&diary.written));
    assert_eq!(diary.timelines(), 1);
}

#[test]
fn a_corrected_clock_begins_a_timeline_that_has_all_earlier_writes() {
    for restarts in [false, true] {
        let mut diary = Diary::new(1);
        diary.write(2);
        diary.node.clock_error = Micros::from_secs(100);
        diary.write(6);
        diary.node.clock_error = Micros(0);
        if restarts {
            diary = diary.restart(|_| {});
        }
        diary.idle(3);
        let idle = diary.second();
        diary.write(6);
        assert_eq!(diary.timelines(), 2);

        // The first timeline has the same seconds, by the wrong clock.
        let first = diary.catalog().bases[0].to_string();
        diary.disk.delete_file(&Path::new(HISTORY).join(first));
        assert!(diary.covered().contains(&idle));
    }
}

#[test]
fn another_log_or_a_purge_begins_a_new_timeline() {
    let mut diary = Diary::new(1);
    diary.expect_progress();
    let mut diary = diary.restart(|disk| {
        let path = Path::new("/data/appendonlydir/appendonly.aof.1.incr.aof");
        let bytes = disk.peek(path).expect("the file exists");
        let unchecked = String::from_utf8_lossy(&bytes).replace("#DT:", "#NO:");
        disk.put_file(path, unchecked.replace('x', "y").as_bytes());
    });
    diary.expect_progress();
    assert_eq!(diary.timelines(), 2);

    diary.ask("CONFIG SET persistence-backend rdb");
    diary.write(3);
    assert!(diary.has_alert("history-failed"));
    diary.ask("CONFIG SET persistence-backend aof");
    diary.expect_progress();
    assert_eq!(diary.timelines(), 3);

    diary.ask("CONFIG SET history-retention off");
    diary.write(1);
    diary.ask("BGREWRITEAOF");
    diary.write(1);
    diary.set_retention("1h 1gb");
    diary.expect_progress();
    assert_eq!(diary.timelines(), 4);

    purge(&diary.disk);
    diary.expect_progress();
    assert_eq!(diary.timelines(), 1);
}

#[test]
fn an_erasure_without_tiering_is_incomplete_until_the_purge() {
    for retention in ["1h 1gb", "off"] {
        let mut diary = Diary::new(1);
        diary.write(2);
        diary.set_retention(retention);
        diary.ask("BGREWRITEAOF");
        diary.idle(2);
        let info = Info::new(diary.ask("INFO persistence").text());
        assert_eq!(info.get("aof_last_erasure_status"), Some("incomplete"));

        purge(&diary.disk);
        let info = Info::new(diary.ask("INFO persistence").text());
        assert_eq!(info.get("aof_last_erasure_status"), Some("ok"));
    }
}

#[test]
fn old_history_expires_quietly() {
    let mut diary = Diary::new(1);
    diary.set_retention("20s 1gb");
    diary.write(60);
    let age = diary.second() - diary.covered().first().expect("there is a history");
    assert!((20..35).contains(&age), "{age}");
    assert!(!diary.has_alert("history-short"));
}

#[test]
fn history_that_exceeds_its_size_or_the_disk_is_dropped_with_an_alert() {
    const BYTES: u64 = 500_000;
    for (size, capacity) in [(BYTES, None), (BYTES * 100, Some(BYTES))] {
        let mut diary = Diary::new(1);
        diary.set_retention(&format!("1h {size}b"));
        diary.disk.set_capacity(capacity);
        diary.churn(80);
        diary.expect_progress();
        assert!(diary.node.metric(diary.conn, "history_bytes") <= BYTES);
        assert!(diary.has_alert("history-short"));

        diary.set_retention("1h 1gb");
        diary.disk.set_capacity(None);
        diary.idle(6);
        assert!(!diary.has_alert("history-short"));
    }
}

#[test]
fn a_flush_pins_the_seconds_before_it_across_crashes_and_later_flushes() {
    let mut diary = Diary::new(1);
    diary.churn(3);
    let good = diary.second();
    let mut pins = BTreeSet::new();
    for _ in 0..2 {
        diary.idle(6);
        // The keys of the diary stay, so that all seconds can be compared.
        for command in ["SELECT 1", "SET other x", "FLUSHDB"] {
            diary.ask(command);
        }
        diary = diary.restart(|_| {});
        diary.set_retention("1h 80kb");
        diary.churn(20);
        assert!(diary.has_alert("history-short"));
        assert!(diary.covered().contains(&good));
        pins.extend(
            names(&diary.disk)
                .into_iter()
                .filter(|name| name.starts_with("pin.")),
        );
    }
    assert_eq!(pins.len(), 1);

    diary.set_retention("7d 20kb");
    diary.write(6);
    assert!(diary.has_alert("history-failed"));
    diary.node.now = diary.node.now.plus(Micros::from_secs(24 * 3600));
    diary.write(6);
    diary.expect_progress();
    assert!(!diary.covered().contains(&good));
}

#[test]
fn removing_the_file_of_a_pin_releases_it() {
    let mut diary = Diary::new(1);
    diary.churn(3);
    for command in ["SELECT 1", "SET other x", "FLUSHDB", "SELECT 0"] {
        diary.ask(command);
    }
    diary.write(6);
    diary.set_retention("1h 20kb");
    diary.write(6);
    assert!(diary.has_alert("history-failed"));

    let mut names = names(&diary.disk).into_iter();
    let pin = names.find(|name| name.starts_with("pin."));
    let path = Path::new(HISTORY).join(pin.expect("the flush has a pin"));
    diary.disk.delete_file(&path);
    diary.write(10);
    diary.expect_progress();
    assert!(!diary.has_alert("history-failed"));
}

#[test]
fn five_restores_leave_the_seconds_before_the_first_one() {
    let mut diary = Diary::new(1);
    diary.churn(3);
    diary.expect_progress();
    let before = diary.catalog();
    for _ in 0..5 {
        diary = diary.restart(|disk| {
            let aof = Path::new("/data/appendonlydir");
            for name in disk.clone().file_names(aof).expect("the disk works") {
                disk.delete_file(&aof.join(name));
            }
        });
        diary.set_retention("1h 60kb");
        diary.churn(6);
    }
    assert!(diary.has_alert("history-short"));
    assert!(diary.catalog().bases.starts_with(&before.bases));
    assert!(diary.catalog().segments.starts_with(&before.segments));
}

#[test]
fn an_import_of_a_third_of_the_size_does_not_pause_a_new_history() {
    let mut diary = Diary::new(1);
    diary.set_retention("1h 200kb");
    diary.write(1);
    diary.ask(&format!("SET import {}", "x".repeat(70_000)));
    diary.write(10);
    diary.expect_progress();
    assert!(!diary.has_alert("history-failed"));
}

#[test]
fn the_data_from_before_the_history_outlast_a_runaway_writer() {
    let mut diary = Diary::new(1);
    diary.set_retention("off");
    // With one short key, the base is hardly larger than an empty one.
    diary.ask("SET precious x");
    diary.idle(1);
    purge(&diary.disk);

    diary.set_retention("1h 6kb");
    diary.write(2);
    diary.ask("DEL precious");
    diary.churn(31);
    let oldest = diary.catalog().bases.remove(0);
    assert!(diary.read(&oldest, oldest.checksum).contains("precious"));
    assert!(diary.has_alert("history-short") && !diary.has_alert("history-damaged"));
}

#[test]
fn a_disk_that_another_program_fills_pauses_the_history_and_deletes_nothing() {
    let mut diary = Diary::new(1);
    diary.disk.set_capacity(Some(1_000_000));
    diary.write(6);
    let download = Path::new("/data/download");
    diary.disk.put_file(download, &vec![0; 950_000]);
    diary.write(6);
    assert!(diary.has_alert("history-failed"));

    diary.disk.delete_file(download);
    diary.expect_progress();
    assert!(diary.covered().is_superset(&diary.written));
    assert!(!diary.has_alert("history-failed"));
}

#[test]
fn the_history_leaves_room_for_the_next_snapshot() {
    let mut diary = Diary::new(1);
    diary.disk.set_capacity(Some(550_000));
    diary.ask("CONFIG SET rdbcompression no auto-aof-rewrite-min-size 1");
    for turn in 0..40 {
        diary.ask(&format!("SET {} {}", turn % 10, "x".repeat(10_000)));
        diary.idle(1);
        diary.ask("SAVE");
    }
}

#[test]
fn a_missing_segment_raises_an_alert_and_brings_a_new_base() {
    let mut diary = Diary::new(1);
    diary.write(14);
    let segments = diary.catalog().segments;
    let lost = segments
        .iter()
        .find(|it| it.len > 0)
        .expect("it has writes");
    diary
        .disk
        .delete_file(&Path::new(HISTORY).join(lost.to_string()));
    diary.write(6);
    assert!(diary.has_alert("history-damaged"));
    assert_eq!(diary.catalog().bases.len(), 2);

    let mut diary = diary.restart(|_| {});
    diary.write(3);
    assert!(diary.has_alert("history-damaged"));
}

#[test]
fn a_failing_history_raises_an_alert_and_holds_up_nothing() {
    let mut diary = Diary::new(1);
    diary.write(2);
    // A directory with this name can be neither removed nor written.
    let obstacle = Path::new(HISTORY).join(dovetail_aof::history::TEMPORARY);
    diary.disk.make_folder(&obstacle).expect("the disk works");
    diary.write(6);
    assert!(diary.has_alert("history-failed"));
    diary.ask("BGREWRITEAOF");
    diary.write(6);
    assert_eq!(diary.aof_files(), 3);

    diary.disk.delete_file(&obstacle);
    diary.expect_progress();
    assert!(!diary.has_alert("history-failed"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_crash_at_any_call_leaves_a_correct_history_that_goes_on() {
    for call in (1..).step_by(by_depth(5, 1)) {
        let mut diary = Diary::new(call);
        diary.set_retention("8s 1gb");
        diary.disk.set_job_steps(0..=call % 3);
        diary.write(11);
        // These seconds have segments, a rewrite, a base and an expiry.
        diary
            .disk
            .crash_at_call(Some(diary.disk.stats().calls + call));
        diary.idle(5);
        if !diary.disk.is_dead() {
            assert!(call > 50, "the history makes more calls than {call}");
            break;
        }

        let mut diary = diary.restart(|disk| {
            if call % 2 == 0 {
                disk.crash_power();
            }
        });
        assert!(!diary.covered().is_empty(), "call {call}");
        diary.expect_progress();
    }
}
