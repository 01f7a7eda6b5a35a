//! Small writes stay small: medium collections move in pages, changed pages are stored as deltas, and pushes leave cold nodes alone.

use super::behaviour::Rig;
use super::checkpoints::{CHECKPOINTS, rewrite};
use super::contents::{in_fixed_order, shortened};
use super::node::{Disks, Node};
use super::slices::untiered;
use super::workload::pick;
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;

/// With so many elements of 100 bytes, a collection is medium-sized.
const ELEMENTS: u64 = 500;
/// The first letter of a key, and the command and the arguments that add element `#`, which has the number `*`.
const TYPES: [(char, &str, &str); 4] = [
    ('h', "HSET", "* #"),
    ('e', "SADD", "#"),
    ('z', "ZADD", "* #"),
    ('l', "RPUSH", "#"),
];

/// An element of 100 bytes.
fn element(number: u64) -> String {
    format!("<{number:08}>").repeat(10)
}

fn with_element(template: &str, number: u64) -> String {
    let text = template.replace('*', &number.to_string());
    text.replace('#', &element(number))
}

/// The commands that give `key` this many elements. Its first letter names its type.
fn fill(key: &str, elements: u64) -> Vec<String> {
    let of_key = TYPES.iter().find(|(letter, ..)| key.starts_with(*letter));
    let (_, command, arguments) = of_key.expect("a known type");
    let arguments: Vec<_> = (0..elements)
        .map(|number| with_element(arguments, number))
        .collect();
    let commands = arguments
        .chunks(100)
        .map(|chunk| format!("{command} {key} {}", chunk.join(" ")));
    commands.collect()
}

/// A server with `keys` collections of one type, such as `h0` and `h1`.
fn with_collections(lines: &str, letter: char, keys: u64, elements: u64) -> Rig {
    let mut rig = Rig::new(lines);
    for command in (0..keys).flat_map(|key| fill(&format!("{letter}{key}"), elements)) {
        let reply = rig.ask(&command);
        assert!(
            !reply.is_error(),
            "{reply}: {}",
            rig.ask("INFO tiered").text()
        );
    }
    rig
}

/// Pushes all that can leave memory out of it, with strings that are deleted afterwards.
pub(super) fn push_out(rig: &mut Rig) {
    for _ in 0..3 {
        rig.fill(0..100);
    }
    (0..100).for_each(|number| drop(rig.ask(&format!("DEL k{number}"))));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_small_change_of_a_medium_collection_writes_a_fraction_of_a_page() {
    const KEYS: u64 = 16;
    let writes = by_depth(300, 2_000);
    // Moving a member changes two pages of 7 KB. The others have about 4 KB.
    for (letter, change, bytes_max) in [
        ('h', "HSET h@ * new#", 1_300),
        ('e', "SADD e@ new#", 1_500),
        ('z', "ZINCRBY z@ 211 #", 3_000),
    ] {
        let mut rig = with_collections("maxmemory 500kb", letter, KEYS, ELEMENTS);
        // The first round also pays for the elements that the load has left in memory.
        let mut rng = Rng::new(1);
        let mut written = 0;
        for count in [150, writes] {
            let before = rig.metric("tiered_total_stashed_bytes");
            for _ in 0..count {
                let command = change.replace('@', &rng.below(KEYS).to_string());
                let command = with_element(&command, rng.below(ELEMENTS));
                assert!(!rig.ask(&command).is_error(), "{change}");
            }
            written = rig.metric("tiered_total_stashed_bytes") - before;
        }

        assert!(
            written / writes < bytes_max,
            "{change}: {} bytes",
            written / writes
        );
        assert!(rig.metric("tiered_total_deltas") > writes / 4, "{change}");
        assert_eq!(rig.metric("tiered_entries"), 0, "{change}");
        // ZINCRBY reads one page after the other, and blocks if the first is spilled again meanwhile.
        if letter != 'z' {
            assert_eq!(rig.metric("tiered_blocking_reads"), 0, "{change}");
        }
    }
}

#[test]
fn a_push_reads_a_cold_end_only_if_it_is_short() {
    let mut rig = with_collections("", 'l', 1, ELEMENTS);
    // Each long element is followed by a short node.
    rig.ask(&format!("RPUSH l0 {} short", element(1).repeat(100)));
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_millis(200));
    rig.ask("CONFIG SET tiered-spill-all no");

    let fetches = rig.metric("tiered_total_fetches");
    rig.ask("LPUSH l0 first");
    assert_eq!(rig.metric("tiered_total_fetches"), fetches);
    rig.ask("RPUSH l0 last");
    assert_eq!(rig.metric("tiered_total_fetches"), fetches + 1);
    assert_eq!(
        rig.ask("LRANGE l0 0 1"),
        Value::bulks(&["first".to_owned(), element(0)])
    );
    assert_eq!(rig.ask("LRANGE l0 -2 -1"), Value::bulks(&["short", "last"]));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_directories_of_medium_collections_leave_room_for_writes_and_for_a_large_one() {
    const MAXMEMORY: i64 = 300 << 10;
    const KEYS: u64 = 130;
    let mut rig = with_collections("maxmemory 300kb", 'h', KEYS, 170);
    assert!(
        rig.metric("tiered_entries") > 0,
        "the last ones move as a whole"
    );

    let pages = rig.metric("tiered_pages");
    for command in fill("huge", 2_000) {
        let reply = rig.ask(&command);
        assert!(
            !reply.is_error(),
            "{reply}: {}",
            rig.ask("INFO tiered").text()
        );
    }
    assert!(rig.metric("tiered_pages") > pages);

    rig.ask("DEL huge");
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_millis(200));
    rig.ask("CONFIG SET tiered-spill-all no");
    let usage = |key| rig.ask(&format!("MEMORY USAGE h{key}")).integer();
    let kept: i64 = (0..KEYS).filter_map(usage).sum();
    assert!(kept < MAXMEMORY * 5 / 8, "{kept} bytes");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_damaged_delta_or_base_gives_an_error_for_only_its_page() {
    for damaged in ["<the-new-value>".to_owned(), element(7)] {
        let mut rig = with_collections(CHECKPOINTS, 'h', 1, 4 * ELEMENTS);
        push_out(&mut rig);
        rewrite(&mut rig);
        let deltas = rig.metric("tiered_total_deltas");
        rig.ask("HSET h0 7 <the-new-value>");
        rewrite(&mut rig);
        assert_eq!(rig.metric("tiered_total_deltas"), deltas + 1);

        rig.cold.damage(damaged.as_bytes());
        let mut rig = rig.after_power_failure(CHECKPOINTS);
        assert!(rig.ask("HGET h0 7").text().starts_with("IOERR"));
        let is_right =
            |number: &u64| rig.ask(&format!("HGET h0 {number}")).text() == element(*number);
        assert!((0..200).filter(is_right).count() > 150);
    }
}

/// `@h`, `@e`, `@z` and `@l` are keys, `*` is a number, and `#` an element.
const COMMANDS: &[&str] = &[
    "HSET @h * #",
    "HSET @h * *",
    "HSET @h * # * short * #",
    "HSETEX @h PXAT 9999999999999 FIELDS 1 * #",
    "HDEL @h * *",
    "HMGET @h * *",
    "SADD @e # *",
    "SREM @e # #",
    "SMOVE @e @e #",
    "ZADD @z * #",
    "ZADD @z * # * # * *",
    "ZINCRBY @z 1 #",
    "ZREM @z #",
    "ZPOPMIN @z 2",
    "ZREMRANGEBYRANK @z 60 66",
    "ZRANK @z # WITHSCORE",
    "LPUSH @l # #",
    "RPUSH @l #",
    "RPOP @l",
    "LSET @l -3 *",
];
const RARE_COMMANDS: &[&str] = &[
    "COPY @h @h REPLACE",
    "COPY @e @e REPLACE",
    "COPY @z @z REPLACE",
    "HGETALL @h",
    "SMEMBERS @e",
    "ZRANGE @z 0 -1 WITHSCORES",
    "LRANGE @l 0 -1",
];

/// A server with checkpoints and half the memory that its data need, and one without tiering. Both get the same commands.
struct Pair {
    rng: Rng,
    rig: Rig,
    plain: (Node, ConnId),
}

impl Pair {
    fn ask(&mut self, command: &str) {
        let found = in_fixed_order(command, &self.rig.ask(command));
        let expected = in_fixed_order(command, &self.plain.0.ask(self.plain.1, command));
        assert!(
            found == expected,
            "{}: {}",
            shortened(command),
            shortened(&found.to_string())
        );
    }

    fn step(&mut self) {
        let templates = match self.rng.below(40) {
            0 => RARE_COMMANDS,
            _ => COMMANDS,
        };
        let words =
            pick(&mut self.rng, templates)
                .split(' ')
                .map(|word| match word.strip_prefix('@') {
                    Some(letter) => format!("{letter}{}", self.rng.below(2)),
                    None => with_element(word, self.rng.below(ELEMENTS * 5 / 4)),
                });
        let command = words.collect::<Vec<_>>().join(" ");
        self.ask(&command);
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let page_size = pick(&mut rng, &[2_048, 4_096]);
    let lines = format!("{CHECKPOINTS}\ntiered-page-size {page_size}");
    let rig = Rig::start_with_seed(Disks::tiered(seed), &lines, Micros::from_secs(1), seed);
    let plain = untiered();
    let mut pair = Pair { rng, rig, plain };
    for key in ["h0", "h1", "e0", "e1", "z0", "z1", "l0", "l1"] {
        fill(key, ELEMENTS)
            .iter()
            .for_each(|command| pair.ask(command));
    }

    let mut deltas = 0;
    for round in 0..by_depth(2, 6) {
        (0..150).for_each(|_| pair.step());

        // Pages change and are spilled while the checkpoint or the snapshot is written.
        pair.rig.until("aof_rewrite_in_progress", 0);
        pair.rig.ask("CONFIG SET rdb-key-save-delay 2000");
        pair.rig.ask(["BGREWRITEAOF", "BGSAVE"][round % 2]);
        (0..50).for_each(|_| pair.step());
        pair.rig.until("aof_rewrite_in_progress", 0);
        pair.rig.until("rdb_bgsave_in_progress", 0);
        pair.rig.node.engine.check();

        deltas += pair.rig.metric("tiered_total_deltas");
        pair.rig = pair.rig.after_power_failure(&lines);
        pair.ask("DEBUG DIGEST");
    }
    assert!(deltas > 20, "only {deltas} deltas");

    pair.ask("DEBUG RELOAD");
    pair.ask("DEBUG DIGEST");
    pair.ask("FLUSHALL");
    pair.rig.until("tiered_pages", 0);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deltas_outlive_copies_snapshots_checkpoints_and_power_failures() {
    seeds::hold(8, 100, &|seed| {
        seeds::catch(|| {
            run(seed);
            Ok(())
        })
    });
}
