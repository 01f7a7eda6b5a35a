//! Long strings move in pages, and commands go through those that are larger than memory.

use super::behaviour::Rig;
use super::slices::untiered;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;

const CONFIG: &str = "maxmemory 1mb\ntiered-page-size 1024\nappendfsync always";
const PAGE_BYTES: u64 = 1024;
const PAGES: u64 = 100;

/// Makes all values and pages cold. `tiered-spill-all` does not stay on, because it would make new pages tiny.
pub(super) fn spill(rig: &mut Rig) {
    rig.ask("CONFIG SET tiered-spill-all yes");
    // The search for hot values pauses for up to 16 iterations, and a long string leaves memory over many.
    let mut stashes = None;
    while stashes.replace(rig.metric("tiered_total_stashes")) != stashes {
        rig.pass(Micros::from_secs(2));
    }
    rig.ask("CONFIG SET tiered-spill-all no");
    rig.until("tiered_pending_stash_bytes", 0);
}

/// A server whose string `b` has `PAGES` cold pages of letters, followed by a megabyte of zeros and a bit.
fn with_bitmap(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    rig.ask(&format!("SET b {}", "a".repeat(102_400)));
    spill(&mut rig);
    assert_eq!(rig.ask("SETBIT b 9000000 1"), Value::Integer(0));
    spill(&mut rig);
    assert_eq!(rig.metric("tiered_pages"), PAGES + 1, "zeros have no pages");
    rig
}

#[test]
fn a_medium_string_that_is_only_used_as_a_whole_gets_no_pages() {
    let mut rig = Rig::new(CONFIG);
    let text = "a".repeat(102_400);
    rig.ask(&format!("SET b {text}"));
    for _ in 0..2 {
        spill(&mut rig);
        assert_eq!(rig.ask("STRLEN b"), Value::Integer(102_400));
        assert!(rig.ask("GET b").text() == text);
    }
    assert_eq!(rig.metric("tiered_pages"), 0);
    assert_eq!(rig.metric("tiered_total_fetches"), 2);
}

#[test]
fn a_command_on_a_part_of_a_string_moves_only_its_pages() {
    let mut rig = with_bitmap(CONFIG);
    for (command, reads, writes) in [
        ("STRLEN b", 0, 0),
        ("GETBIT b 80001", 1, 0),
        ("GETBIT b 4000000", 0, 0),
        ("SETBIT b 80001 1", 1, 0),
        ("SETBIT b 80000 1", 1, 1),
        ("SETBIT b 4000000 0", 0, 0),
        ("SETBIT b 4000000 1", 0, 1),
        ("SETBIT b 4000000 0", 1, 0),
        ("GETRANGE b 1020 1030", 2, 0),
        ("SETRANGE b 2047 xy", 2, 2),
        ("BITFIELD b GET u8 0 INCRBY u8 40000 1", 2, 1),
        ("APPEND b end", 1, 1),
    ] {
        let counters = ["tiered_total_fetches", "tiered_total_stashes"];
        let [fetches, stashes] = counters.map(|name| rig.metric(name));
        assert!(!rig.ask(command).is_error(), "{command}");
        spill(&mut rig);
        let after = counters.map(|name| rig.metric(name));
        assert_eq!(after, [fetches + reads, stashes + writes], "{command}");
    }
}

#[test]
fn each_kind_of_aof_base_restores_a_paged_string() {
    for backend in ["checkpoint", "hybrid", "aof"] {
        let lines = format!("{CONFIG}\nappendonly yes\npersistence-backend {backend}");
        let mut rig = with_bitmap(&lines);
        // The base file gets a changed page, a new one, and one that has only zeros again.
        for command in ["SETBIT b 0 1", "SETBIT b 5000000 1", "SETBIT b 9000000 0"] {
            rig.ask(command);
        }
        rig.until("aof_rewrite_in_progress", 0);
        assert!(!rig.ask("BGREWRITEAOF FAST").is_error());
        rig.until("aof_rewrite_in_progress", 0);
        if backend == "checkpoint" {
            assert!(rig.metric("aof_base_size") < 10 * PAGE_BYTES);
        }
        rig.ask("SETRANGE b 3000 later");
        let digest = rig.ask("DEBUG DIGEST");

        let mut rig = rig.after_power_failure(&lines);
        assert_eq!(rig.ask("DEBUG DIGEST"), digest, "{backend}");
        assert_eq!(rig.ask("STRLEN b"), Value::Integer(1_125_001), "{backend}");
    }
}

/// A SET of `len` letters.
fn set_letters(key: &str, len: usize, seed: u64) -> String {
    let mut rng = Rng::new(seed);
    let mut letter = || char::from(b'a' + u8::try_from(rng.below(26)).expect("a letter"));
    let pattern: String = (0..997).map(|_| letter()).collect();
    format!("SET {key} {}", &pattern.repeat(len / 997 + 1)[..len])
}

#[test]
fn the_first_small_change_of_a_long_string_reads_one_page_and_writes_a_delta() {
    let mut rig = Rig::new("maxmemory 4mb");
    rig.ask(&set_letters("b", 1 << 20, 1));
    spill(&mut rig);
    assert_eq!(rig.metric("tiered_pages"), 128);

    let written = rig.metric("tiered_total_stashed_bytes");
    assert_eq!(rig.ask("SETBIT b 4000000 1"), Value::Integer(0));
    spill(&mut rig);
    assert_eq!(rig.metric("tiered_total_fetches"), 1);
    assert!(rig.metric("tiered_total_stashed_bytes") < written + 32);

    // After a GET, the string is in memory once, and still has its pages in the store.
    let stashes = rig.metric("tiered_total_stashes");
    rig.ask("GETEX b");
    assert!(rig.ask("MEMORY USAGE b").integer() < Some(1_100_000));
    spill(&mut rig);
    assert_eq!(rig.metric("tiered_total_stashes"), stashes);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn long_strings_in_any_state_answer_like_those_of_a_server_without_tiering() {
    const OPERATORS: [&str; 7] = ["AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"];
    const KEYS: [&str; 3] = ["a", "b", "c"];
    let lines = "maxmemory 2mb\nappendonly yes\npersistence-backend checkpoint\nappendfsync always";

    for seed in 0..by_depth(1, 3) {
        let (mut rig, (mut plain, conn)) = (Rig::new(lines), untiered());
        let mut rng = Rng::new(seed);
        let mut commands = vec![set_letters("a", 1_100_000, seed), "SET b 17".to_owned()];
        for _ in 0..by_depth(50, 150) {
            let [key, other, third] =
                [(); 3].map(|()| KEYS[usize::try_from(rng.below(3)).unwrap()]);
            // Changes often meet in the same pages, and at their ends.
            let offset = rng.below(6) * 32 * 8192 + 8190 + rng.below(4);
            let (bit, end) = (offset * 8 + rng.below(8), rng.below(12_000_000));
            let operator = OPERATORS[usize::try_from(rng.below(7)).unwrap()];
            commands.push(match rng.below(16) {
                0..3 => format!("SETBIT {key} {bit} {}", rng.below(2)),
                3 => format!("SETRANGE {key} {offset} xyz"),
                4 => format!("BITFIELD {key} SET i64 {bit} 0"),
                5 => format!("APPEND {key} tail"),
                6 => format!("BITCOUNT {key} {bit} {end} BIT"),
                7 => format!("BITPOS {key} {} {bit} {end} BIT", rng.below(2)),
                8 => format!("BITPOS {key} {} {offset}", rng.below(2)),
                9 => format!("DIGEST {key}"),
                10 => format!("BITOP {operator} {key} {other} {third} a"),
                11 => format!("BITOP NOT c {key}"),
                12 => format!("COPY {key} c REPLACE"),
                13 => format!("GETEX {key}"),
                14 => "DEL c".to_owned(),
                _ => format!("EVAL return(redis.call('BITCOUNT',KEYS[1])) 1 {key}"),
            });
        }

        for (number, command) in commands.iter().enumerate() {
            let is_equal = rig.ask(command) == plain.ask(conn, command);
            assert!(is_equal, "seed {seed}, command {number}: {command:.60}");
            rig.node.engine.check();
            match rng.below(12) {
                0 => spill(&mut rig),
                1 => drop(rig.ask("BGREWRITEAOF")),
                _ => {}
            }
        }

        let mut rig = rig.after_power_failure(lines);
        assert_eq!(rig.ask("DEBUG DIGEST"), plain.ask(conn, "DEBUG DIGEST"));
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn bit_commands_go_through_a_string_larger_than_memory_while_others_are_served() {
    let (mut rig, (mut plain, conn)) = (Rig::new("maxmemory 1mb"), untiered());
    let set = set_letters("b", 7 << 20, 1);
    rig.ask(&set);
    plain.ask(conn, &set);
    spill(&mut rig);

    for command in ["BITCOUNT b", "DIGEST b", "BITOP NOT c b", "BITCOUNT c"] {
        let expected = plain.ask(conn, command);
        assert_eq!(rig.ask(command), expected, "{command}");
        if command.starts_with("BITOP") {
            let stored = rig.metric("tiered_pages_bytes");
            assert!(stored > 9 << 20, "the result is paged as it is built");
        }
    }
    assert_eq!(rig.metric("tiered_blocking_reads"), 0);
    assert!(rig.ask("MEMORY USAGE b").integer() < Some(100_000));
}

#[test]
fn a_scan_sees_the_string_of_its_start_and_bitop_that_of_its_end() {
    let mut rig = Rig::new("maxmemory 1mb");
    rig.ask(&format!("SET b {}", "a".repeat(2 << 20)));
    rig.ask("SETBIT b 20000000 0");
    spill(&mut rig);
    let ones = 3 * (2 << 20);

    rig.stall(true);
    let counting = rig.send(&["BITCOUNT b"]);
    let combining = rig.send(&["BITOP OR c b", "BITCOUNT c"]);
    assert!(rig.replies(counting).is_empty());
    let writing = rig.send(&["SETBIT b 19000001 1"]);
    assert!(rig.replies(writing).is_empty(), "it waits for BITOP");
    // Nothing holds back a script that does not declare its key.
    let undeclared = "EVAL return(redis.call('SETBIT','b',19000000,1)) 0";
    assert_eq!(rig.ask(undeclared), Value::Integer(0));
    rig.stall(false);

    rig.pass(Micros::from_secs(3));
    assert_eq!(rig.replies(counting), [ones.to_string()]);
    assert_eq!(rig.replies(combining)[1], (ones + 1).to_string());
    assert_eq!(rig.replies(writing), ["0"]);
}

#[test]
fn a_bitmap_that_grows_while_memory_is_short_is_not_copied() {
    // The bitmap would fit, but not with all the copies that it leaves behind.
    let mut rig = Rig::new("maxmemory 8mb");
    for step in 1..=40 {
        rig.ask(&format!("SETBIT b {} 1", step * 500_000));
    }
    assert!(rig.ask("MEMORY USAGE b").integer() < Some(2_000_000));
    assert_eq!(rig.ask("BITCOUNT b"), Value::Integer(40));
}

#[test]
fn a_huge_sparse_bitmap_is_never_joined() {
    let lines = "maxmemory 1mb\nappendonly yes\npersistence-backend checkpoint\nappendfsync always";
    let mut rig = Rig::new(lines);
    rig.ask("SET grown 1");
    for (command, expected) in [
        ("SETBIT new 4000000000 1", 0),
        ("SETBIT grown 3000000000 1", 0),
        ("BITPOS new 1", 4_000_000_000),
        ("BITPOS new 0 -1", 4_000_000_001),
        ("BITOP OR both new grown", 500_000_001),
        ("BITOP DIFF rest both new", 500_000_001),
        ("BITCOUNT both", 5),
        ("BITCOUNT rest", 4),
    ] {
        assert_eq!(rig.ask(command), Value::Integer(expected), "{command}");
    }

    for (command, error) in [
        ("LCS new grown", "OOM LCS needs"),
        ("GETEX new", "OOM this command needs 476 MB"),
        ("PFCOUNT new", "OOM this command needs 476 MB"),
        (
            "EVAL return(redis.call('GET',KEYS[1])) 1 new",
            "OOM this command needs 476 MB",
        ),
        (
            "BITOP ONE one new grown both",
            "OOM the AOF and the replicas",
        ),
        ("INCR new", "ERR value is not an integer"),
    ] {
        let reply = rig.ask(command).text();
        assert!(reply.starts_with(error), "{command}: {reply:.100}");
    }

    rig.until("aof_rewrite_in_progress", 0);
    rig.ask("BGREWRITEAOF FAST");
    rig.until("aof_rewrite_in_progress", 0);
    assert!(rig.metric("aof_base_size") < 100_000);
    let mut rig = rig.after_power_failure(lines);
    assert_eq!(rig.ask("BITCOUNT both"), Value::Integer(5));
    assert_eq!(rig.ask("EXISTS one"), Value::Integer(0));
}

#[test]
fn a_damaged_page_fails_a_scan_and_leaves_the_destination_of_bitop_alone() {
    let mut rig = Rig::new("maxmemory 1mb\ntiered-compression none");
    let half = "a".repeat(600_000);
    rig.ask(&format!("SET b {half}-marker-{half}"));
    spill(&mut rig);
    rig.ask("SET c old");
    rig.cold.damage(b"-marker-");

    for command in ["BITCOUNT b", "BITOP XOR c c b"] {
        let reply = rig.ask(command).text();
        assert!(
            reply.starts_with("IOERR the value of the key 'b'"),
            "{reply}"
        );
    }
    assert_eq!(rig.ask("GET c").text(), "old");
    rig.node.engine.check();
}
