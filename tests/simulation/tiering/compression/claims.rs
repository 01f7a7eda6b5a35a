//! Single claims about compression: when dictionaries come and go, and what happens at the limit of memory.

use super::text;
use crate::tiering::node::{Disks, Node};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;
use std::ops::Range;

const LZ4: &str = "value-compression lz4\n";
/// With this limit, the server takes as few samples as for its first dictionary.
const FEW_SAMPLES: &str = "maxmemory 8mb\n";
const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always\n";
/// The length of each value.
const LEN: usize = 2000;
/// So many values are enough to train a dictionary.
const KEYS: u64 = 150;

struct Rig {
    node: Node,
    conn: ConnId,
}

impl Rig {
    fn new(lines: &str) -> Self {
        let disks = Disks::untiered(SimDisk::new(1));
        Self::on(&disks, lines, Micros::from_secs(1))
    }

    fn on(disks: &Disks, lines: &str, now: Micros) -> Self {
        let mut node = Node::start(disks, lines, 1, now);
        let conn = node.connect();
        Self { node, conn }
    }

    /// Kills the server, and starts another one on its files.
    fn restart(self, lines: &str) -> Self {
        let (disks, now) = (self.node.disks.clone(), self.node.now);
        self.node.kill();
        Self::on(&disks, lines, now)
    }

    fn ask(&mut self, command: &str) -> Value {
        self.node.ask(self.conn, command)
    }

    fn run(&mut self, command: &str) {
        let reply = self.ask(command);
        assert!(!reply.is_error(), "{command}: {reply}");
    }

    fn metric(&mut self, name: &str) -> u64 {
        self.node.metric(self.conn, name)
    }

    fn pass(&mut self, secs: u64) {
        let end = self.node.now.plus(Micros::from_secs(secs));
        self.node.until("time passes", |node| node.now >= end);
    }

    /// Writes texts of `family` to the keys with these numbers, and lets the background work finish.
    fn fill(&mut self, family: u64, numbers: Range<u64>) {
        for number in numbers {
            self.run(&format!("SET k{number} {}", text(family, number, LEN)));
        }
        self.pass(1);
    }

    /// Lets `secs` pass in one step, and then waits for the background work.
    fn skip(&mut self, secs: u64) {
        let end = self.node.now.plus(Micros::from_secs(secs));
        self.node.advance(end);
        self.pass(1);
    }

    /// Like [`Self::fill`], in one pipeline and without a wait.
    fn write(&mut self, family: u64, numbers: Range<u64>) {
        let set = |number| format!("SET k{number} {}", text(family, number, LEN));
        let replies = self
            .node
            .ask_all(self.conn, &Vec::from_iter(numbers.map(set)));
        assert!(replies.iter().all(|reply| *reply == Value::ok()));
    }

    fn spill_all(&mut self) {
        self.run("CONFIG SET tiered-spill-all yes");
        self.pass(1);
        self.run("CONFIG SET tiered-spill-all no");
    }

    fn expect_texts(&mut self, family: u64, numbers: Range<u64>) {
        for number in numbers {
            let got = self.ask(&format!("GET k{number}")).text();
            assert_eq!(got, text(family, number, LEN), "k{number}");
        }
    }

    /// Whether the key with this number takes less than half the length of its value.
    fn is_small(&mut self, number: u64) -> bool {
        let usage = self.ask(&format!("MEMORY USAGE k{number}"));
        matches!(usage, Value::Integer(..1000))
    }

    fn uses_compression(&self) -> bool {
        self.node.engine.keyspace().uses_compression()
    }
}

#[test]
fn existing_strings_are_compressed_and_decompressed_without_counting_as_changed() {
    let mut rig = Rig::new("");
    rig.fill(0, 0..KEYS);
    let changes = rig.metric("rdb_changes_since_last_save");
    let plain_memory = rig.metric("used_memory");
    rig.run("WATCH k1");

    rig.run("CONFIG SET value-compression lz4");
    rig.pass(5);
    assert_eq!(rig.metric("compression_values"), KEYS);
    assert_eq!(rig.metric("compression_raw_bytes"), KEYS * LEN as u64);
    assert_eq!(rig.metric("compression_dictionaries"), 1);
    assert!((0..KEYS).all(|number| rig.is_small(number)));
    assert!(matches!(rig.ask("OBJECT IDLETIME k1"), Value::Integer(5..)));

    rig.run("CONFIG SET value-compression none");
    rig.pass(1);
    assert!(!rig.is_small(0) && !rig.uses_compression());
    assert!(rig.metric("used_memory") < plain_memory + 50_000);

    assert_eq!(rig.metric("rdb_changes_since_last_save"), changes);
    rig.run("MULTI");
    assert_eq!(rig.ask("EXEC"), Value::Array(Vec::new()));
    rig.expect_texts(0, 0..KEYS);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn drifting_data_gets_a_new_dictionary_and_the_old_one_goes_with_its_last_string() {
    let mut rig = Rig::new(&format!("{LZ4}{FEW_SAMPLES}"));
    rig.fill(0, 0..KEYS);
    rig.fill(0, 0..KEYS);
    rig.pass(60);
    rig.fill(0, 0..700);
    rig.pass(60);
    assert_eq!(rig.metric("compression_trainings"), 2, "the data is alike");
    assert_eq!(rig.metric("compression_samples_memory"), 0);

    rig.fill(1, 1..700);
    assert!((200_000..=256 << 10).contains(&rig.metric("compression_samples_memory")));
    rig.pass(60);
    assert_eq!(rig.metric("compression_trainings"), 3);
    assert_eq!(rig.metric("compression_dictionaries"), 2);
    assert!(rig.metric("compression_dictionaries_memory") > 4 * 50_000);
    assert!((0..700).all(|number| rig.is_small(number)));
    rig.expect_texts(0, 0..1);

    rig.run("PEXPIRE k0 100");
    rig.pass(1);
    assert_eq!(rig.metric("compression_dictionaries"), 1);
    rig.expect_texts(1, 1..20);
}

#[test]
fn a_string_that_is_read_often_is_decompressed_only_twice_and_never_stale() {
    let mut rig = Rig::new(LZ4);
    rig.fill(0, 0..KEYS);
    for _ in 0..10 {
        rig.expect_texts(0, 0..1);
        assert_eq!(rig.ask("STRLEN k1"), Value::Integer(2000));
    }
    assert_eq!(rig.metric("compression_cache_misses"), 2);
    assert_eq!(rig.metric("compression_cache_hits"), 8);

    rig.run(&format!("SET k0 {}", text(0, 99, LEN)));
    assert_eq!(rig.ask("GET k0").text(), text(0, 99, LEN));
}

#[test]
fn more_strings_fit_under_maxmemory_and_switching_off_evicts_none() {
    let mut rig =
        Rig::new("maxmemory 1200kb\nmaxmemory-policy allkeys-lru\nvalue-compression lz4\n");
    rig.fill(0, 0..KEYS);
    rig.fill(0, KEYS..900);
    assert_eq!(rig.metric("evicted_keys"), 0);

    rig.run("CONFIG SET value-compression none");
    rig.pass(30);
    assert_eq!(rig.metric("evicted_keys"), 0);
    assert!(rig.metric("compression_values") > 0);

    rig.run("CONFIG SET maxmemory 0");
    rig.pass(1);
    assert!(!rig.uses_compression());
    rig.expect_texts(0, 880..900);
}

#[test]
fn a_backend_that_cannot_be_opened_changes_nothing() {
    let mut rig = Rig::new(LZ4);
    let refused = rig.ask("CONFIG SET value-compression unbuilt").text();
    assert!(refused.ends_with("it was not built"), "{refused}");
    rig.fill(0, 0..KEYS);
    assert!(rig.is_small(0));
}

/// A server with the strings `0..KEYS`, which are compressed and cold.
fn with_cold_strings(lines: &str) -> Rig {
    let lines = format!("{lines}{LZ4}");
    let mut rig = Rig::on(&Disks::tiered(1), &lines, Micros::from_secs(1));
    rig.fill(0, 0..KEYS);
    rig.run("CONFIG SET tiered-spill-all yes");
    rig.pass(2);
    rig.run("CONFIG SET tiered-spill-all no");
    assert_eq!(rig.metric("compression_cold_values"), KEYS);
    rig
}

#[test]
fn cold_strings_stay_compressed_and_a_checkpoint_keeps_their_dictionary() {
    let mut rig = with_cold_strings(CHECKPOINTS);
    assert!(rig.metric("tiered_entries_bytes") < KEYS * LEN as u64 / 2);
    rig.run("BGREWRITEAOF FAST");
    rig.pass(2);

    // The new process compresses nothing, but it still needs the dictionary.
    let mut rig = rig.restart(CHECKPOINTS);
    rig.pass(1);
    assert_eq!(rig.metric("compression_cold_values"), KEYS);
    rig.expect_texts(0, 0..KEYS);
    rig.pass(11);
    assert!(!rig.uses_compression());
    rig.expect_texts(0, 0..KEYS);
}

#[test]
fn a_snapshot_in_slices_keeps_the_dictionary_of_cold_strings_that_are_deleted_meanwhile() {
    let mut rig = with_cold_strings("snapshot-method slices\nrdb-key-save-delay 20000\n");
    rig.run("BGSAVE");
    for number in 0..KEYS {
        rig.run(&format!("DEL k{number}"));
    }
    rig.run("CONFIG SET value-compression none");
    rig.pass(10);
    assert_eq!(rig.metric("rdb_bgsave_in_progress"), 0);
    assert!(!rig.uses_compression());

    rig.restart("").expect_texts(0, 0..KEYS);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn data_that_has_drifted_during_a_restart_gets_a_new_dictionary() {
    let lines = format!("{CHECKPOINTS}{FEW_SAMPLES}");
    let mut rig = with_cold_strings(&lines);
    rig.run("BGREWRITEAOF FAST");
    rig.pass(2);

    let mut rig = rig.restart(&format!("{lines}{LZ4}"));
    rig.fill(1, KEYS..2 * KEYS);
    let trainings = rig.metric("compression_trainings");
    assert_eq!(trainings, 1, "it trains as early as a new server");
    rig.pass(3);
    assert!((KEYS..2 * KEYS).all(|number| rig.is_small(number)));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_dictionary_suits_all_strings_of_its_round_and_not_only_the_first() {
    let mut rig = Rig::new(&format!("{LZ4}{FEW_SAMPLES}"));
    rig.fill(0, 0..KEYS);
    rig.write(1, 0..2 * KEYS);
    rig.write(2, 2 * KEYS..4 * KEYS);
    rig.pass(3);
    assert_eq!(rig.metric("compression_trainings"), 2);
    assert!(rig.is_small(0) && rig.is_small(4 * KEYS - 1));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn cold_strings_do_not_use_up_the_dictionaries() {
    const KINDS: u64 = 70;
    const EACH: u64 = 12;
    let lines = format!("{CHECKPOINTS}value-compression-always yes\n");
    let mut rig = Rig::on(
        &Disks::tiered(1),
        &format!("{lines}{LZ4}"),
        Micros::from_secs(1),
    );
    for kind in 0..KINDS {
        rig.write(kind, kind * EACH..(kind + 1) * EACH);
        rig.pass(1);
        rig.spill_all();
        assert!(rig.metric("compression_dictionaries") <= 16);
    }
    assert_eq!(rig.metric("compression_trainings"), KINDS);

    rig.run("CONFIG SET value-compression inverted");
    rig.run("BGREWRITEAOF FAST");
    rig.pass(2);
    let mut rig = rig.restart(&format!("{lines}value-compression inverted\n"));
    for kind in 0..KINDS {
        rig.expect_texts(kind, kind * EACH..(kind + 1) * EACH);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_week_of_drifting_data_needs_few_dictionaries_and_few_writes() {
    const HOURS_PER_FAMILY: u64 = 2;
    const FAMILIES: u64 = 7 * 24 / HOURS_PER_FAMILY;
    let lines = format!("{LZ4}{FEW_SAMPLES}hz 2\n");
    let mut rig = Rig::on(&Disks::tiered(1), &lines, Micros::from_secs(1));
    for family in 0..FAMILIES {
        rig.write(family, family * KEYS..(family + 1) * KEYS);
        rig.skip(60);
        assert!(rig.is_small(family * KEYS), "family {family}");
        rig.spill_all();
        (0..HOURS_PER_FAMILY).for_each(|_| rig.skip(3600));
        assert!(rig.metric("compression_dictionaries") <= 16);
    }

    // Each string was spilled once, and rewritten at most once.
    assert!(rig.metric("tiered_total_stashes") <= 2 * FAMILIES * KEYS);
    assert_eq!(rig.metric("tiered_hot_entries"), 0);
    for family in 0..FAMILIES {
        rig.expect_texts(family, family * KEYS..family * KEYS + 3);
    }
}

#[test]
fn later_dictionaries_are_not_trained_on_the_strings_that_a_sweep_tries() {
    let mut rig = Rig::new(&format!("{LZ4}{FEW_SAMPLES}"));
    rig.fill(0, 0..KEYS);
    rig.fill(0, KEYS..2 * KEYS);
    rig.pass(3);
    // The next round begins.
    rig.skip(3600);

    rig.run("CONFIG SET value-compression-min-size 2kb");
    rig.fill(1, 2 * KEYS..3 * KEYS);
    let tried = rig.metric("compression_total_incompressible");
    rig.run("CONFIG SET value-compression-min-size 1kb");
    rig.pass(1);
    assert!(rig.metric("compression_total_incompressible") >= tried + KEYS);
    assert_eq!(rig.metric("compression_samples_memory"), 0);

    rig.fill(2, 0..1);
    assert!(rig.metric("compression_samples_memory") > 0);
}
